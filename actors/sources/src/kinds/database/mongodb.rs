//! MongoDB: one archive by `mongodump`. No shell is needed, because the start of an archive describes the server.

mod document_counts;
pub(super) mod prelude;

use std::collections::BTreeSet;
use std::io::Read;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use zeroize::Zeroizing;
use zoneward_zone::errors::WorkloadError;

use self::document_counts::DocumentCounter;
use self::prelude::Prelude;
use super::load::{DatabaseLoad, LoadErrors, bad_name};
use super::server::DatabaseServer;
use super::site::{TestInstanceDir, ToolCall, ToolSite};
use super::stored::StoredDump;
use super::{DatabaseAbout, DatabaseEngine, DatabaseInfo, Result, ServerDefaults, Tables};
use crate::facts::SourceFacts;
use crate::kinds::shapes::dump::{CheckedStream, DumpFacts, DumpMember};
use crate::kinds::shared::server_address::ServerAddress;
use crate::kinds::shared::tool::unexpected;

const ARCHIVE: &str = "dump.archive";
/// The fact that is set if the archive has the changes that were made while it was written.
const OPLOG: &str = "oplog";
/// The tools take no password from a variable, only from an options file, which can be a pipe.
const WITH_PASSWORD: &str = r#"exec "$@" --config=/dev/fd/4 4<<END
password: $MONGO_PASSWORD
END"#;
/// The tools lowercase a socket's path. So they find it through their working directory.
const IN_FOLDER: &str = r#"cd "$0" && exec "$@""#;

pub(super) struct Mongodb;

fn tool(server: &DatabaseServer, name: &str) -> Result<ToolCall> {
    let mut call = server.site.find(&[name])?;
    let host = match &server.address {
        ServerAddress::Socket(path) => {
            let (dir, name) = path.split_at(path.rfind('/').map_or(0, |at| at + 1));
            call = call.through(IN_FOLDER, dir);
            utf8_percent_encode(&format!("/proc/self/cwd/{name}"), const { &NON_ALPHANUMERIC.remove(b'.') }).to_string()
        }
        ServerAddress::Tcp(..) => server.address.to_string(),
        ServerAddress::Container(_) => "127.0.0.1".into(),
    };
    call = call.arg(format!("--uri=mongodb://{host}/?directConnection=true&serverSelectionTimeoutMS=10000"));
    match (&server.user, &server.password) {
        (None, None) => Ok(call),
        (Some(user), Some(password)) => {
            let password = Zeroizing::new(super::quoted(password, "'"));
            let call = call.args([&format!("--username={user}"), "--authenticationDatabase=admin"]);
            Ok(call.through(WITH_PASSWORD, "sh").password("MONGO_PASSWORD", Some(&password)))
        }
        _ => Err(WorkloadError::Unfit(t!("MongoDB needs both a user in --from and --password-file, or neither"))),
    }
}

/// One collection at a time, so that an unchanged one gives the same bytes.
fn dump(server: &DatabaseServer) -> Result<ToolCall> {
    Ok(tool(server, "mongodump")?.args(["--archive", "--numParallelCollections=1"]))
}

fn prelude(server: &DatabaseServer) -> Result<Prelude> {
    Prelude::read(dump(server)?.output()?)
}

/// Whether the server keeps the log of a replica set. One that has left its set still has that log, and writes no more.
fn has_oplog(server: &DatabaseServer) -> Result<bool> {
    let log = tool(server, "mongodump")?.args(["--db=local", "--collection=oplog.rs", "--out=-"]).output()?;
    if log.take(1).read_to_end(&mut Vec::new())? == 0 {
        return Ok(false);
    }
    match Prelude::read(dump(server)?.arg("--oplog").output()?) {
        // The option is the cause only if the server answers without it.
        Err(WorkloadError::Failed(_)) => prelude(server).map(|_| false),
        begun => begun.map(|_| true),
    }
}

fn escaped(name: &str) -> String {
    name.replace('\\', r"\\").replace('*', r"\*")
}

impl DatabaseEngine for Mongodb {
    fn defaults(&self) -> &'static ServerDefaults {
        &ServerDefaults {
            accounts: &["mongodb", "mongod"],
            user: None,
            sockets: &[],
            port: 27017,
            user_variables: &["MONGO_INITDB_ROOT_USERNAME"],
            password_variables: &["MONGO_INITDB_ROOT_PASSWORD"],
            socket_name: "mongodb.sock",
            stop_signal: "TERM",
            guide: include_str!("mongodb/RESTORE.txt"),
        }
    }

    fn databases(&self, server: &DatabaseServer) -> Result<BTreeSet<String>> {
        Ok(prelude(server)?.collections.into_keys().collect())
    }

    fn about(&self, server: &DatabaseServer, databases: &BTreeSet<String>) -> Result<DatabaseAbout> {
        let Prelude { version, tool, .. } = prelude(server)?;
        let databases = databases.iter().map(|name| (name.clone(), DatabaseInfo::default())).collect();
        let mut about = DatabaseAbout { version, tool, databases, ..DatabaseAbout::default() };
        match has_oplog(server)? {
            true => drop(about.facts.insert(OPLOG.into(), "yes".into())),
            false => about
                .warnings
                .push(t!("it is not a replica set, so its collections may be from different points in time")),
        }
        Ok(about)
    }

    fn tables(&self, server: &DatabaseServer, _: &BTreeSet<String>) -> Result<Tables> {
        Ok(prelude(server)?.collections)
    }

    fn facts(&self, _: &DatabaseServer, _: &BTreeSet<String>) -> Result<Option<SourceFacts>> {
        Ok(None)
    }

    fn measured(&self, archive: DumpMember, facts: &DumpFacts) -> DumpMember {
        let census = DocumentCounter::new(facts.clone());
        DumpMember::file(ARCHIVE, move || {
            Ok(CheckedStream::new(archive.content()?.ok_or_else(|| unexpected("mongodump"))?, census))
        })
    }

    fn members(&self, server: &DatabaseServer, about: &DatabaseAbout) -> Result<Vec<DumpMember>> {
        let dump = dump(server)?.args(about.facts.contains_key(OPLOG).then_some("--oplog"));
        let is_whole = |tail: &[u8]| if tail.ends_with(&prelude::END) { Ok(()) } else { Err(unexpected("mongodump")) };
        Ok(vec![DumpMember::file(ARCHIVE, move || Ok(CheckedStream::new(dump.output()?, is_whole)))])
    }

    fn set_up(&self, site: &ToolSite, folder: &TestInstanceDir, _: &StoredDump) -> Result<ToolCall> {
        let paths = ["--dbpath", &folder.data, "--bind_ip", &folder.socket, "--unixSocketPrefix", &folder.top];
        // Documents with an expiry would vanish from an old backup at once.
        Ok(site
            .find(&["mongod"])?
            .args(paths)
            .args(["--setParameter=ttlMonitorEnabled=false", "--wiredTigerCacheSizeGB=0.5"]))
    }

    fn load(&self, load: &mut DatabaseLoad<'_>) -> Result<()> {
        let has_oplog = load.stored.about.facts.contains_key(OPLOG);
        // A dump meets a document twice if that is deleted and stored again meanwhile. Without `--stopOnError` the tool
        // passes over such a second one, and over nothing else.
        let mut restore = tool(load.server, "mongorestore")?.args(["--archive", "--bypassDocumentValidation"]);
        if !load.is_whole
            && let Some((old, new)) = load.names.first_key_value()
        {
            if new.len() > 63 || new.contains(['/', '\\', '.', ' ', '"', '$']) || prelude::OF_THE_SYSTEM.contains(new) {
                return Err(bad_name(new));
            }
            let old = escaped(old);
            let new = escaped(new);
            let table = load.table.as_deref().map_or_else(|| "*".into(), escaped);
            restore = restore.args([
                format!("--nsInclude={old}.{table}"),
                format!("--nsFrom={old}.*"),
                format!("--nsTo={new}.*"),
            ]);
            if has_oplog {
                load.done
                    .warnings
                    .push(t!("the data is consistent to one point in time only if the entire server is restored"));
            }
        } else if has_oplog {
            restore = restore.arg("--oplogReplay");
        }
        load.done.made.extend(load.names.values().map(|name| (*name).into()));
        match restore.clone().feed(load.stored.read(ARCHIVE)?) {
            // Documents from different times may break a unique index.
            Err(WorkloadError::Failed(why)) if load.errors != LoadErrors::Fail && load.server.is_private => {
                restore.args(["--drop", "--noIndexRestore"]).feed(load.stored.read(ARCHIVE)?)?;
                load.done
                    .warnings
                    .push(t!("the restored copy has no indexes, because loading failed with them: {why}"));
                Ok(())
            }
            done => done.map(drop),
        }
    }
}
