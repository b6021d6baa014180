//! MariaDB and MySQL: all databases in one dump, which is one transaction.

mod exact_dump;
mod failures;
mod filter;
mod floats;
#[cfg(any(test, feature = "fuzz"))]
pub(super) mod fuzz;
mod log;
mod plugins;
mod rename;
mod settings;
mod sizes;
mod time_zone;
mod users;

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};

use serde::de::DeserializeOwned;
use zoneward_base::message::Text;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::dropped;

use self::filter::DumpFilter;
use self::rename::Rename;
use super::load::{DatabaseLoad, LoadErrors, bad_name};
use super::server::DatabaseServer;
use super::site::{TestInstanceDir, ToolCall, ToolSite};
use super::stored::StoredDump;
use super::{DatabaseAbout, DatabaseEngine, DatabaseInfo, Result, SETTINGS, ServerDefaults, Tables, quoted, some};
use crate::facts::SourceFacts;
use crate::kinds::shapes::dump::{CheckedStream, DumpMember};
use crate::kinds::shared::server_address::ServerAddress;
use crate::kinds::shared::tool::unexpected;

const DUMP: &str = "databases.sql";
const USERS: &str = "users.sql";
const OF_THE_SYSTEM: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];
/// The fact that is set if the users could be read.
const HAS_USERS: &str = "users";
/// The setting that says whether table names are case-sensitive.
const CASE: &str = "lower-case-table-names";
const LONG_ROWS: &str = "--max-allowed-packet=1G";
/// A wide table may have been created without the check, and an index may exceed the server's statement timeout.
const LAX: &str = r"--init-command=set @a = 0 /*M! , innodb_strict_mode = 0, max_statement_time = 0 */";
const DUMP_RIGHTS: [&str; 4] = [r"SELECT", r"SHOW VIEW", r"TRIGGER", r"EVENT"];

pub(super) struct Mariadb;

fn is_mariadb(version: &str) -> bool {
    version.contains("MariaDB")
}

/// Points a tool at a server. Option files are not read: they could name another server, or hide errors.
fn led_to(call: ToolCall, server: &DatabaseServer) -> ToolCall {
    let place = match &server.address {
        ServerAddress::Socket(path) => vec!["--protocol=socket".into(), format!("--socket={path}")],
        ServerAddress::Tcp(host, port) => {
            vec!["--protocol=tcp".into(), format!("--host={host}"), format!("--port={port}")]
        }
        ServerAddress::Container(_) => Vec::new(),
    };
    // Only a container's own options know its socket.
    call.args((!place.is_empty()).then_some("--no-defaults"))
        .args(place)
        .args(server.user.iter().map(|user| format!("--user={user}")))
        .password("MYSQL_PWD", server.password.as_ref())
}

fn connected(call: ToolCall, server: &DatabaseServer) -> ToolCall {
    led_to(call, server).args(["--default-character-set=utf8mb4", "--skip-force", LONG_ROWS])
}

/// The client. In binary mode it runs no local commands that a dump might hold.
fn client(server: &DatabaseServer) -> Result<ToolCall> {
    let options = ["--batch", "--raw", "--skip-column-names", "--binary-mode", "--comments", "--local-infile=0"];
    Ok(connected(server.site.find(&["mariadb", "mysql"])?, server).args(options))
}

fn sql(server: &DatabaseServer, script: &str) -> Result<String> {
    client(server)?.feed(script.as_bytes())
}

/// The answer to a query that gives one JSON value in each row.
fn rows<T: DeserializeOwned>(server: &DatabaseServer, query: &str) -> Result<Vec<T>> {
    sql(server, query)?.lines().map(|row| serde_json::from_str(row).map_err(|_| unexpected("mariadb"))).collect()
}

fn dump_program(site: &ToolSite, version: &str) -> Result<ToolCall> {
    site.find(if is_mariadb(version) { &["mariadb-dump", "mysqldump"] } else { &["mysqldump"] })
}

fn dump_call(server: &DatabaseServer, about: &DatabaseAbout) -> Result<ToolCall> {
    Ok(connected(dump_program(&server.site, &about.version)?, server)
        .args(["--single-transaction", "--routines", "--events", "--hex-blob", "--no-tablespaces", "--comments"])
        // A locked table could not reach its sequence.
        .arg("--skip-add-locks")
        .args((!is_mariadb(&about.version)).then_some("--set-gtid-purged=OFF")))
}

fn is_whole(tail: &[u8]) -> Result<()> {
    match String::from_utf8_lossy(tail).lines().next_back() {
        Some(last) if last.starts_with(r"-- Dump completed") => Ok(()),
        _ => Err(unexpected("mariadb-dump")),
    }
}

/// Each table and view of these databases: its database, name and type, and whether it has transactions.
fn all_tables(server: &DatabaseServer, databases: &BTreeSet<String>) -> Result<Vec<[String; 4]>> {
    let query = r"select json_array(table_schema, table_name, table_type, coalesce(transactions, 'YES'))
        from information_schema.tables left join information_schema.engines using (engine)";
    Ok(rows::<[String; 4]>(server, query)?.into_iter().filter(|row| databases.contains(&row[0])).collect())
}

/// The needed rights that these grants do not give on all databases. One on a single database says nothing of the
/// others.
fn lacking(needed: &[&'static str], grants: &str) -> Vec<&'static str> {
    let on_all = grants.lines().filter_map(|line| line.strip_prefix(r"GRANT ")?.split_once(r" ON *.* TO "));
    let given = BTreeSet::from_iter(on_all.flat_map(|(rights, _)| rights.split(',')).map(str::trim));
    needed.iter().copied().filter(|right| !given.contains(right) && !given.contains(r"ALL PRIVILEGES")).collect()
}

impl DatabaseEngine for Mariadb {
    fn defaults(&self) -> &'static ServerDefaults {
        &ServerDefaults {
            accounts: &["mysql"],
            user: Some("root"),
            sockets: &["/run/mysqld/mysqld.sock", "/var/lib/mysql/mysql.sock"],
            port: 3306,
            user_variables: &[],
            password_variables: &["MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD"],
            socket_name: "mysqld.sock",
            stop_signal: "TERM",
            guide: include_str!("mariadb/RESTORE.txt"),
        }
    }

    fn databases(&self, server: &DatabaseServer) -> Result<BTreeSet<String>> {
        let all: Vec<[String; 1]> = rows(server, r"select json_array(schema_name) from information_schema.schemata")?;
        // The server takes each folder for a database, also `lost+found`.
        Ok(all
            .into_iter()
            .flatten()
            .filter(|name| !OF_THE_SYSTEM.contains(&&**name) && !name.starts_with("#mysql50#"))
            .collect())
    }

    fn about(&self, server: &DatabaseServer, databases: &BTreeSet<String>) -> Result<DatabaseAbout> {
        let query = r"select json_array(version(), @@lower_case_table_names, if(@@skip_name_resolve, 1, 0))";
        let facts: Vec<(String, u8, u8)> = rows(server, query)?;
        let (version, case, skips_names) = facts.into_iter().next().ok_or_else(|| unexpected("mariadb"))?;
        let tool = dump_program(&server.site, &version)?.version()?;
        if is_mariadb(&tool) != is_mariadb(&version) {
            return Err(WorkloadError::Missing(t!(
                "the MariaDB and MySQL tools are not interchangeable: install the tools for {version}"
            )));
        }
        let mut about = DatabaseAbout {
            version,
            tool,
            facts: [(CASE.into(), case.to_string())].into(),
            ..DatabaseAbout::default()
        };
        let query = r"select json_array(schema_name, default_collation_name) from information_schema.schemata";
        for [name, collation] in
            rows::<[String; 2]>(server, query)?.into_iter().filter(|row| databases.contains(&row[0]))
        {
            about
                .databases
                .insert(name, DatabaseInfo { options: format!(r"collate {collation}"), ..DatabaseInfo::default() });
        }
        let mut own_users = rows::<[String; 2]>(server, include_str!("mariadb/users_of.sql"))?;
        if users::are_readable(server)? {
            let query = r"select json_array(db, concat(user, '@', host)) from mysql.procs_priv";
            own_users.extend(rows::<[String; 2]>(server, query)?);
            about.facts.insert(HAS_USERS.into(), USERS.into());
            if skips_names == 1 {
                about.warnings.extend(users::warning_of_ignored(server, is_mariadb(&about.version))?);
            }
        } else {
            about.warnings.push(t!(
                "this user cannot read mysql.user, so no users are backed up, and only the databases visible to this \
                 user are"
            ));
        }
        for [database, user] in own_users {
            about.databases.entry(database).and_modify(|database| database.users.extend([user]));
        }
        plugins::describe(server, &mut about)?;
        let tables = all_tables(server, databases)?;
        let named = |column: usize, value: &str| {
            let names = tables.iter().filter(|row| row[column] == value).map(|row| format!("{}.{}", row[0], row[1]));
            Some(some(names)).filter(|names| !names.is_empty())
        };
        about.warnings.extend(
            named(3, "NO").map(|names| {
                t!("these tables are non-transactional and may be from different points in time: {names}")
            }),
        );
        about.warnings.extend(
            named(2, "SYSTEM VERSIONED").map(|names| t!("these tables are backed up without their history: {names}")),
        );
        let lacking = lacking(&DUMP_RIGHTS, &sql(server, r"show grants")?).join(", ");
        if !lacking.is_empty() {
            about.warnings.push(t!(
                "the server may hide databases, tables or triggers from this user, who lacks these privileges on \
                 *.*: {lacking}"
            ));
        }
        Ok(about)
    }

    fn tables(&self, server: &DatabaseServer, databases: &BTreeSet<String>) -> Result<Tables> {
        let mut tables = Tables::new();
        for [database, name, ..] in all_tables(server, databases)?.into_iter().filter(|row| row[2] != "VIEW") {
            tables.entry(database).or_default().insert(name);
        }
        Ok(tables)
    }

    fn facts(&self, server: &DatabaseServer, databases: &BTreeSet<String>) -> Result<Option<SourceFacts>> {
        sizes::facts(server, databases).map(Some)
    }

    fn members(&self, server: &DatabaseServer, about: &DatabaseAbout) -> Result<Vec<DumpMember>> {
        let mut all = vec![DumpMember::text(SETTINGS, sql(server, r"show global variables")?)];
        if about.facts.contains_key(HAS_USERS) {
            all.push(DumpMember::text(USERS, users::script(server, is_mariadb(&about.version))?));
        }
        let dump = dump_call(server, about)?.arg("--skip-add-drop-table");
        let databases = Vec::from_iter(about.databases.keys().cloned());
        all.push(if databases.is_empty() {
            DumpMember::text(DUMP, String::new())
        } else if floats::tables(server, about)?.is_empty() {
            let dump = dump.args(["--databases", "--"]).args(databases);
            DumpMember::file(DUMP, move || Ok(CheckedStream::new(dump.output()?, is_whole)))
        } else {
            let server = server.clone();
            DumpMember::file(DUMP, move || exact_dump::start(&server, dump, &databases))
        });
        Ok(all)
    }

    fn set_up(&self, site: &ToolSite, folder: &TestInstanceDir, stored: &StoredDump) -> Result<ToolCall> {
        let case = stored.about.facts.get(CASE).map(|value| format!("--{CASE}={value}"));
        let own = |call: ToolCall| {
            call.args(["--no-defaults", &format!("--datadir={}", folder.data), &format!("--tmpdir={}", folder.top)])
                .args(&case)
        };
        let server = if is_mariadb(&stored.about.version) {
            let install = own(site.find(&["mariadb-install-db", "mysql_install_db"])?);
            install
                .args(["--auth-root-authentication-method=normal", "--skip-test-db", "--skip-name-resolve"])
                .text()?;
            // A logged statement may name a folder of the live server.
            let inside = ["--skip-symbolic-links".into(), format!("--secure-file-priv={}", folder.top)];
            own(site.find(&["mariadbd", "mysqld"])?).args(inside)
        } else {
            let program = site.find(&["mysqld"])?;
            if is_mariadb(&program.clone().version()?) {
                return Err(crate::kinds::shared::tool::not_installed("mysqld (MySQL)"));
            }
            own(program.clone()).arg("--initialize-insecure").text()?;
            own(program).args(["--loose-mysqlx=OFF", "--skip-log-bin", "--secure-file-priv=NULL"])
        };
        Ok(server.args([
            "--skip-networking",
            "--event-scheduler=OFF",
            LONG_ROWS,
            &format!("--socket={}", folder.socket),
        ]))
    }

    fn load_settings(&self, stored: &StoredDump) -> Result<Vec<String>> {
        settings::of_loads(stored)
    }

    fn equip(&self, copy: &DatabaseServer, stored: &StoredDump) -> Result<Vec<Text>> {
        plugins::give(copy, stored)
    }

    fn load(&self, load: &mut DatabaseLoad<'_>) -> Result<()> {
        let server = load.server;
        let stored = load.stored;
        // The parts of the dump are found by their lines.
        if let Some(name) =
            load.names.iter().flat_map(|(old, new)| [old, new]).find(|name| !load.is_whole && name.contains('\n'))
        {
            return Err(bad_name(name));
        }
        for (old, new) in &load.names {
            sql(server, &format!(r"create database {} {}", quoted(new, "`"), stored.about.databases[*old].options))?;
            load.done.made.push((*new).into());
        }
        let script = if stored.has(USERS) { stored.text(USERS)? } else { String::new() };
        users::around(load, &script, |load| {
            let dump = BufReader::new(stored.read(DUMP)?);
            let limits = MariadbLimits::of(server)?;
            let renamed = if load.is_whole { None } else { load.names.first_key_value() };
            let Some((old, new)) = renamed else {
                let force = (load.errors == LoadErrors::Skip).then_some("--force");
                return limits.lifted_for(dump, |client, dump| load.feed(client.args(force), dump));
            };
            let tables = stored.tables()?.remove(*old).unwrap_or_default();
            let rename = Rename { old, new, tables, with_views: load.table.is_none() };
            let all = Vec::from_iter(stored.about.databases.keys());
            limits.lifted_for(BufReader::new(rename.apply(dump, &all)), |client, dump| load.feed(client, dump))?;
            load.table.as_ref().map_or(Ok(()), |table| keep_one(server, new, table))
        })
    }

    fn log(&self) -> Option<&'static dyn super::log_archive::EngineLog> {
        Some(&Self)
    }

    fn remove(&self, server: &DatabaseServer, database: &str) -> Result<()> {
        sql(server, &format!(r"drop database {}", quoted(database, "`"))).map(drop)
    }
}

/// Drops all views of a new database, and all tables but one.
fn keep_one(server: &DatabaseServer, database: &str, table: &str) -> Result<()> {
    let mut script = String::from(r"set foreign_key_checks = 0;");
    for [_, name, kind, _] in all_tables(server, &[database.to_owned()].into())? {
        if name != table && kind != "SEQUENCE" {
            let kind = if kind == "VIEW" { "view" } else { "table" };
            script += &format!(r"drop {kind} {}.{};", quoted(database, "`"), quoted(&name, "`"));
        }
    }
    sql(server, &script).map(drop)
}

// The settings of a running server that refuse its own dump. No session can change them for itself, so each is lifted
// for an instant.

/// Bytes of the longest statement that any server takes.
const PACKET_LEN_MAX: u64 = 1 << 30;
const TRUST: [&str; 2] = [
    concat!(r"set global log_bin_trust_function_creators = 1;", "\n"),
    concat!(r"set global log_bin_trust_function_creators = 0;", "\n"),
];

struct MariadbLimits<'a> {
    server: &'a DatabaseServer,
    /// A dump writes each byte of a blob as two digits, so a row that fitted may not fit again.
    packet_len: u64,
    /// With a binary log, the server refuses functions that were made without one.
    distrusts: bool,
}

impl<'a> MariadbLimits<'a> {
    pub fn of(server: &'a DatabaseServer) -> Result<Self> {
        let query = r"select json_array(@@global.max_allowed_packet,
            if(@@log_bin and not @@global.log_bin_trust_function_creators, 1, 0))";
        let (packet_len, distrusts): (u64, u8) = rows(server, query)?.pop().ok_or_else(|| unexpected("mariadb"))?;
        Ok(Self { server, packet_len, distrusts: distrusts == 1 })
    }

    /// Whether this user may run a statement.
    fn may(&self, statement: &str) -> Result<bool> {
        match sql(self.server, statement) {
            Err(WorkloadError::Failed(_)) => Ok(false),
            done => done.map(|_| true),
        }
    }

    /// Gives `feed` a client and a dump that get past the limits, as far as this user's rights go.
    pub fn lifted_for(
        &self,
        dump: impl BufRead + Send,
        feed: impl FnOnce(ToolCall, &mut (dyn Read + Send)) -> Result<()>,
    ) -> Result<()> {
        let client = client(self.server)?;
        let trusts = self.distrusts && self.may(TRUST[1])?;
        let mut dump = DumpFilter::new(dump, if trusts { TRUST } else { ["", ""] });
        let back = format!(r"global max_allowed_packet = {}", self.packet_len);
        let raise = format!(r"set global max_allowed_packet = {PACKET_LEN_MAX}");
        let is_raised = self.packet_len < PACKET_LEN_MAX && self.may(&raise)?;
        // A session keeps the limit that it began with, so its first statement sets the server's back.
        let fed = feed(client.arg(if is_raised { format!("{LAX}, {back}") } else { LAX.into() }), &mut dump);
        if fed.is_err() {
            let undo = [is_raised.then(|| format!(r"set {back};")), trusts.then(|| TRUST[1].into())];
            let undo = String::from_iter(undo.into_iter().flatten());
            dropped("reset a server's limits", sql(&self.server.to_clean_up(), &undo));
        }
        fed.map_err(|e| match e {
            WorkloadError::Failed(why) if !is_raised && dump.longest > self.packet_len => {
                let mib = (dump.longest >> 20) * 2 + 2;
                WorkloadError::Failed(t!(
                    "a row is too large for the server: set its max_allowed_packet to {mib}M or more; {why}"
                ))
            }
            e => e,
        })
    }
}
