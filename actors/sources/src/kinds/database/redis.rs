//! Redis and Valkey: the file that a new replica would get. Their databases have numbers as names.

mod modules;
mod replica;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};

use crc_fast::{CrcAlgorithm, Digest};
use zoneward_zone::errors::WorkloadError;

use super::load::{DatabaseLoad, bad_name};
use super::private_copy::TestInstance;
use super::server::DatabaseServer;
use super::site::{TestInstanceDir, ToolCall, ToolSite};
use super::stored::StoredDump;
use super::{DatabaseAbout, DatabaseEngine, DatabaseInfo, Result, SETTINGS, ServerDefaults, Tables};
use crate::facts::SourceFacts;
use crate::kinds::shapes::dump::{CheckedStream, DumpMember, EndCheck};
use crate::kinds::shared::joined::JoinedReader;
use crate::kinds::shared::scratch::Scratch;
use crate::kinds::shared::server_address::ServerAddress;
use crate::kinds::shared::tool::unexpected;

const DUMP: &str = "dump.rdb";
const USERS: &str = "users.acl";
/// The files beside the dump, and the commands that print them. A server may forbid these.
const EXTRAS: [(&str, &[&str]); 2] = [(SETTINGS, &["config", "get", "*"]), (USERS, &["acl", "list"])];
/// Stands in the list of tables for a database's keys that never expire.
const KEYS: &str = "keys";
/// Bytes below a server's limit that a load leaves free.
const SPARE_LEN: u64 = 1 << 20;
/// The settings up to which values are kept compact. Newer servers list the names with `ziplist` too.
const ENCODINGS: [&str; 7] = [
    "hash-max-ziplist-entries",
    "hash-max-ziplist-value",
    "zset-max-ziplist-entries",
    "zset-max-ziplist-value",
    "set-max-intset-entries",
    "set-max-listpack-entries",
    "set-max-listpack-value",
];

pub(super) struct Redis;

/// The client. It prints the server's errors like answers, unless it gets `-e`.
fn client(server: &DatabaseServer) -> Result<ToolCall> {
    let place = match &server.address {
        ServerAddress::Socket(path) => vec!["-s".into(), path.clone()],
        ServerAddress::Tcp(host, port) => vec!["-h".into(), host.clone(), "-p".into(), port.to_string()],
        ServerAddress::Container(_) => Vec::new(),
    };
    let call = server.site.find(&["redis-cli", "valkey-cli"])?.arg("--raw").args(place);
    Ok(call
        .args(server.user.iter().flat_map(|user| ["--user", user]))
        .password("REDISCLI_AUTH", server.password.as_ref()))
}

fn info(server: &DatabaseServer) -> Result<BTreeMap<String, String>> {
    let text = client(server)?.args(["-e", "info"]).text()?;
    let all = BTreeMap::from_iter(
        text.lines().filter_map(|line| line.split_once(':')).map(|(k, v)| (k.to_owned(), v.to_owned())),
    );
    match all.get("loading").map(String::as_str) {
        Some("0") => Ok(all),
        Some(_) => Err(WorkloadError::Failed(t!("the server is still loading its data"))),
        None => Err(unexpected("redis-cli")),
    }
}

fn bytes_in(info: &BTreeMap<String, String>, name: &str) -> Result<u64> {
    info.get(name).and_then(|len| len.parse().ok()).ok_or_else(|| unexpected("redis-cli"))
}

/// The settings of the stored server that decide how much memory its values take, as options.
fn encodings(stored: &StoredDump) -> Result<Vec<String>> {
    let all = if stored.has(SETTINGS) { stored.text(SETTINGS)? } else { String::new() };
    let lines = Vec::from_iter(all.lines());
    let is_one = |pair: &&[&str]| ENCODINGS.contains(&pair[0]) && pair[1].parse::<i64>().is_ok();
    Ok(lines.windows(2).filter(is_one).flat_map(|pair| [format!("--{}", pair[0]), pair[1].into()]).collect())
}

/// Bytes that a server needs while it receives the largest value of a test instance: as a request, unpacked, and for
/// its replicas.
fn passing_len(copy: &DatabaseServer) -> Result<u64> {
    let mut largest = 0;
    for name in keyspaces(copy)?.keys() {
        let len = client(copy)?.args(["-e", "-n", name, "eval", include_str!("redis/largest.lua"), "0"]).text()?;
        largest = len.trim().parse::<u64>().map_err(|_| unexpected("redis-cli"))?.max(largest);
    }
    Ok(3 * largest)
}

fn check_evictions(server: &DatabaseServer, before: u64) -> Result<()> {
    match bytes_in(&info(server)?, "evicted_keys")?.saturating_sub(before) {
        0 => Ok(()),
        count => Err(WorkloadError::Failed(t!(
            "the server has reached maxmemory and evicted {count} keys, possibly including live ones: raise that limit"
        ))),
    }
}

/// Fails unless the keys that are left in a test instance fit below a server's limit, with `passing_len` bytes more. At
/// its limit, a server drops live keys or refuses writes.
fn check_space(copy: &DatabaseServer, server: &DatabaseServer, passing_len: u64) -> Result<()> {
    let live = info(server)?;
    let limit = bytes_in(&live, "maxmemory")?;
    let own = info(copy)?;
    let keys = bytes_in(&own, "used_memory")?.saturating_sub(bytes_in(&own, "used_memory_startup")?);
    // Tables grow by doubling, and the server's own programs write meanwhile.
    let needed = bytes_in(&live, "used_memory")? + keys + keys / 4 + passing_len + SPARE_LEN;
    if needed > limit {
        return Err(WorkloadError::Unfit(t!(
            "there is not enough memory for both the restored and the live keys, so the server might evict live \
             ones. In redis-cli, run: config set maxmemory {}mb",
            (needed + keys / 4).div_ceil(1 << 20) + 1
        )));
    }
    Ok(())
}

/// The databases that have keys, and whether some of those never expire.
fn keyspaces(server: &DatabaseServer) -> Result<BTreeMap<String, bool>> {
    let keyspace = |(name, counts): (String, String)| {
        let count = |of: &str| counts.split(',').find_map(|field| field.strip_prefix(of));
        Some((name.strip_prefix("db")?.parse::<u32>().ok()?.to_string(), count("keys=") != count("expires=")))
    };
    Ok(info(server)?.into_iter().filter_map(keyspace).collect())
}

/// The answer to a command; `None` if the server forbids it, or does not know it.
fn if_permitted(server: &DatabaseServer, command: &[&str]) -> Result<Option<String>> {
    Ok(Some(client(server)?.args(command).text()?)
        .filter(|text| !text.starts_with("ERR ") && !text.starts_with("NOPERM ")))
}

fn libraries(server: &DatabaseServer) -> Result<BTreeSet<String>> {
    let list = if_permitted(server, &["function", "list"])?.unwrap_or_default();
    let lines = Vec::from_iter(list.lines());
    Ok(lines.windows(3).filter(|l| l[0] == "library_name" && l[2] == "engine").map(|l| l[1].to_owned()).collect())
}

/// Removes from a test instance the libraries that a server has: they outlive its keys. Returns whether any are left.
fn keep_missing_libraries(copy: &DatabaseServer, server: &DatabaseServer) -> Result<bool> {
    let stored = libraries(copy)?;
    let there = libraries(server)?;
    for name in stored.intersection(&there) {
        client(copy)?.args(["-e", "function", "delete"]).arg(name).text()?;
    }
    Ok(!stored.is_subset(&there))
}

fn encoded<'a>(words: impl Iterator<Item = &'a str> + Clone) -> String {
    format!("*{}\r\n", words.clone().count())
        + &String::from_iter(words.map(|word| format!("${}\r\n{word}\r\n", word.len())))
}

/// A dump ends with the byte 255 and its checksum, which is 0 if the server makes none. The client may add the 40 bytes
/// that end the transfer.
struct Checksum(Digest);

impl EndCheck for Checksum {
    fn pass(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn judge(&mut self, tail: &[u8]) -> Result<()> {
        let ends_before = |extra: usize| {
            let Some(end) = tail.len().checked_sub(extra) else { return false };
            let Some((last, sum)) = tail[..end].split_last_chunk() else { return false };
            let mut digest = self.0;
            digest.update(last);
            last.ends_with(&[0xff]) && [0, digest.finalize()].contains(&u64::from_le_bytes(*sum))
        };
        if ends_before(0) || ends_before(40) { Ok(()) } else { Err(unexpected("redis-cli")) }
    }
}

impl DatabaseEngine for Redis {
    fn defaults(&self) -> &'static ServerDefaults {
        &ServerDefaults {
            accounts: &["redis", "valkey"],
            user: None,
            sockets: &[],
            port: 6379,
            user_variables: &[],
            password_variables: &[],
            socket_name: "redis.sock",
            stop_signal: "TERM",
            guide: include_str!("redis/RESTORE.txt"),
        }
    }

    fn databases(&self, server: &DatabaseServer) -> Result<BTreeSet<String>> {
        Ok(keyspaces(server)?.into_keys().collect())
    }

    fn about(&self, server: &DatabaseServer, databases: &BTreeSet<String>) -> Result<DatabaseAbout> {
        let info = info(server)?;
        let version = ["valkey", "redis"]
            .iter()
            .find_map(|name| Some(format!("{name} {}", info.get(&format!("{name}_version"))?)));
        let databases = databases.iter().map(|name| (name.clone(), DatabaseInfo::default())).collect();
        let mut about = DatabaseAbout {
            version: version.unwrap_or_default(),
            tool: client(server)?.version()?,
            databases,
            ..DatabaseAbout::default()
        };
        for (file, command) in EXTRAS {
            if if_permitted(server, command)?.is_none() {
                about
                    .warnings
                    .push(t!("{file} is not backed up, because the server rejects the command {}", command[0]));
            }
        }
        modules::describe(server, &mut about)?;
        if info.get("cluster_enabled").is_some_and(|flag| flag == "1") {
            about.warnings.push(t!("it is part of a cluster, and only its own keys are backed up"));
        }
        Ok(about)
    }

    fn tables(&self, server: &DatabaseServer, _: &BTreeSet<String>) -> Result<Tables> {
        Ok(keyspaces(server)?
            .into_iter()
            .filter(|(_, lasts)| *lasts)
            .map(|(name, _)| (name, [KEYS.into()].into()))
            .collect())
    }

    /// Keys that expire do not count.
    fn facts(&self, server: &DatabaseServer, _: &BTreeSet<String>) -> Result<Option<SourceFacts>> {
        let info = info(server)?;
        if info.get("maxmemory_policy").is_some_and(|policy| policy.starts_with("allkeys-")) {
            return Ok(Some(SourceFacts::of_cache()));
        }
        let mut facts = SourceFacts::default();
        for (name, counts) in &info {
            let count = |of: &str| counts.split(',').find_map(|field| field.strip_prefix(of)?.parse::<u64>().ok());
            if let Some((name, keys)) = name.strip_prefix("db").zip(count("keys=")) {
                let lasting = keys.saturating_sub(count("expires=").unwrap_or(0));
                let (group, part) = self.part_of(name, KEYS);
                facts.add(group, part, Some(lasting), info.get("run_id").map(String::as_str));
            }
        }
        Ok(Some(facts))
    }

    /// All its databases are restored together, so one that was cleared is like one emptied table.
    fn part_of<'a>(&self, database: &'a str, table: &'a str) -> (&'a str, &'a str) {
        (table, database)
    }

    fn members(&self, server: &DatabaseServer, about: &DatabaseAbout) -> Result<Vec<DumpMember>> {
        let checksum = Checksum(Digest::new(CrcAlgorithm::Crc64Redis));
        let mut all = vec![match replica::version_to_announce(&about.version) {
            Some(version) => {
                let server = server.clone();
                DumpMember::file(DUMP, move || Ok(CheckedStream::new(replica::dump(&server, &version)?, checksum)))
            }
            None => {
                let dump = client(server)?.args(["--rdb", "-"]);
                DumpMember::file(DUMP, || Ok(CheckedStream::new(dump.output()?, checksum)))
            }
        }];
        for (file, command) in EXTRAS {
            all.extend(if_permitted(server, command)?.map(|text| DumpMember::text(file, text)));
        }
        Ok(all)
    }

    fn set_up(&self, site: &ToolSite, folder: &TestInstanceDir, stored: &StoredDump) -> Result<ToolCall> {
        // Newer versions of the two cannot read each other's files.
        let server =
            site.find(&[if stored.about.version.starts_with("valkey") { "valkey-server" } else { "redis-server" }])?;
        site.call("sh").args(["-c", r#"cat >"$0""#, &format!("{}/{DUMP}", folder.data)]).feed(stored.read(DUMP)?)?;
        let count = stored.about.databases.keys().filter_map(|name| name.parse::<u64>().ok()).fold(15, u64::max) + 1;
        Ok(server.args(encodings(stored)?).args(modules::options(site, stored)?).args([
            "--port",
            "0",
            "--unixsocket",
            &folder.socket,
            "--dir",
            &folder.data,
            "--databases",
            &count.to_string(),
        ]))
    }

    fn starts_loaded(&self) -> bool {
        true
    }

    /// No command gives a running server a dump. So a test instance loads it, and hands its keys over.
    fn load(&self, load: &mut DatabaseLoad<'_>) -> Result<()> {
        let to = client(load.server)?.arg("-e");
        for new in load.names.values() {
            // The client goes on in database 0 if it cannot have the one that is asked for.
            if !new.parse::<u32>().is_ok_and(|n| n.to_string() == **new)
                || if_permitted(load.server, &["select", new])?.is_none()
            {
                return Err(bad_name(new));
            }
        }
        let scratch = Scratch::new(load.stored.node)?;
        let copy = TestInstance::temporary(load.stored, &scratch, load.errors, &load.server.site.timeouts.stop)?;
        let from = client(&copy.server)?.arg("-e");
        for unwanted in keyspaces(&copy.server)?.keys().filter(|name| !load.names.contains_key(name.as_str())) {
            from.clone().args(["-n", unwanted, "flushdb"]).text()?;
        }
        load.done.warnings.extend(modules::warning_of_indexes(&copy.server, load.server)?);
        let before = info(load.server)?;
        let has_limit = bytes_in(&before, "maxmemory")? > 0;
        let check_live_keys =
            || if has_limit { check_evictions(load.server, bytes_in(&before, "evicted_keys")?) } else { Ok(()) };
        if has_limit {
            check_space(&copy.server, load.server, passing_len(&copy.server)?)?;
        }
        for (old, new) in &load.names {
            load.done.made.push((*new).into());
            let mut cursor = Some("0".to_owned());
            let pages = std::iter::from_fn(|| {
                let call = from.clone().args(["-n", old, "eval", include_str!("redis/page.lua"), "0", &cursor.take()?]);
                let space = if has_limit { check_space(&copy.server, load.server, 0) } else { Ok(()) };
                Some(check_live_keys().and(space).and_then(|()| call.output()).map(BufReader::new).and_then(
                    |mut page| {
                        let mut next = String::new();
                        page.read_line(&mut next)?;
                        cursor = Some(next.trim().to_owned()).filter(|next| next != "0");
                        Ok(page)
                    },
                ))
            });
            to.clone().args(["-n", new, "--pipe", "--pipe-timeout", "0"]).feed(JoinedReader::new(pages))?;
        }
        check_live_keys()?;
        if load.is_whole && keep_missing_libraries(&copy.server, load.server)? {
            let functions = from.args(["function", "dump"]).output()?.bytes()?;
            to.clone().args(["-x", "function", "restore"]).feed(functions.strip_suffix(b"\n").unwrap_or(&functions))?;
        }
        if load.is_whole && load.stored.has(USERS) {
            let there = to.clone().args(["acl", "users"]).text()?;
            for line in load.stored.text(USERS)?.lines() {
                let rules = line.split(' ').skip(1);
                if let Some(name) = rules.clone().next().filter(|name| !there.lines().any(|user| user == *name)) {
                    to.clone().arg("--pipe").feed(encoded(["acl", "setuser"].into_iter().chain(rules)).as_bytes())?;
                    load.done.users.push(name.into());
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn only_a_dump_with_its_checksum_is_whole() {
        let body = [&[7; 1000][..], &[0xff]].concat();
        let dump = [&body[..], &crc_fast::checksum(CrcAlgorithm::Crc64Redis, &body).to_le_bytes()].concat();
        let is_whole = |bytes: &[u8]| {
            CheckedStream::new(bytes, Checksum(Digest::new(CrcAlgorithm::Crc64Redis)))
                .read_to_end(&mut Vec::new())
                .is_ok()
        };
        assert!(is_whole(&dump) && is_whole(&[&dump[..], &[b'a'; 40]].concat()));
        assert!(!is_whole(&dump[1..]) && (0..dump.len()).all(|len| !is_whole(&dump[..len])));
    }
}
