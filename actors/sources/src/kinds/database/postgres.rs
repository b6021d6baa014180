//! PostgreSQL: the roles by `pg_dumpall`, and each database by `pg_dump`.

mod archive;
#[cfg(any(test, feature = "fuzz"))]
pub(super) mod fuzz;
mod locale;
mod log;
mod received;
mod roles;
mod wal;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use zoneward_zone::errors::WorkloadError;

use self::archive::ArchiveEdits;
use super::load::{DatabaseLoad, LoadErrors};
use super::server::DatabaseServer;
use super::site::{TestInstanceDir, ToolCall, ToolSite};
use super::stored::StoredDump;
use super::{DatabaseAbout, DatabaseEngine, DatabaseInfo, Result, SETTINGS, ServerDefaults, Tables, quoted};
use crate::facts::SourceFacts;
use crate::kinds::shapes::dump::DumpMember;
use crate::kinds::shared::server_address::ServerAddress;
use crate::kinds::shared::tool::{is_program, program_folders, unexpected};

const GLOBALS: &str = "globals.sql";
const BUILT_IN: &str = "postgres";
/// The fact that is set if the user may read passwords and access rules.
const SUPERUSER: &str = "superuser";
const CRON_DATABASE: &str = "cron.database_name";
const DROP: &str = r#"select pg_terminate_backend(pid) from pg_stat_activity
    where datname = :'name' and application_name = 'zoneward'; drop database :"name""#;
/// Bytes of a name. The server would truncate more.
const NAME_LEN_MAX: usize = 63;
/// The settings of a test instance: no network, and no background work that extensions or subscriptions could start.
const PRIVATE: [&str; 5] = [
    "listen_addresses=",
    "port=5432",
    "max_worker_processes=0",
    "max_locks_per_transaction=1024",
    "unix_socket_permissions=0700",
];

/// The server settings that decide whether a dump is accepted.
const OF_LOADS: [&str; 7] = [
    "DateStyle",
    "IntervalStyle",
    "array_nulls",
    "default_text_search_config",
    "lc_monetary",
    "temp_file_limit",
    "transform_null_equals",
];

pub(super) struct Postgres;

/// The file of a database. Characters that a file name cannot have are written as `%2F`.
fn file_of(database: &str) -> String {
    let sign = |c: char| if c.is_ascii_control() || "/%".contains(c) { format!("%{:02X}", c as u8) } else { c.into() };
    format!("databases/{}.dump", database.chars().map(sign).collect::<String>())
}

/// The first number in a text such as `pg_dump (PostgreSQL) 15.4`.
fn major(version: &str) -> u32 {
    version.split(|c: char| !c.is_ascii_digit()).find_map(|number| number.parse().ok()).unwrap_or(0)
}

/// The oldest installed version of a program that is not older than `version`. A newer one writes statements that the
/// server may not know.
fn program(site: &ToolSite, name: &str, version: &str) -> Result<ToolCall> {
    if site.container.is_some() {
        return site.find(&[name, &format!("/usr/lib/postgresql/{}/bin/{name}", major(version))]);
    }
    let wanted = major(version);
    let packaged =
        (wanted..wanted + 40).flat_map(|n| [format!("/usr/lib/postgresql/{n}/bin"), format!("/usr/pgsql-{n}/bin")]);
    let mut newer = Vec::new();
    for path in packaged.map(PathBuf::from).chain(program_folders()).map(|dir| dir.join(name)).filter(|p| is_program(p))
    {
        let call = site.call(&path.to_string_lossy());
        if wanted == 0 {
            return Ok(call);
        }
        match call.clone().version() {
            Ok(found) if major(&found) == wanted => return Ok(call.with_version(found)),
            Ok(found) if major(&found) > wanted => newer.push((major(&found), call.with_version(found))),
            Err(WorkloadError::Stopped) => return Err(WorkloadError::Stopped),
            _ => {}
        }
    }
    newer.into_iter().min_by_key(|(found, _)| *found).map(|(_, call)| call).ok_or_else(|| match wanted {
        0 => crate::kinds::shared::tool::not_installed(name),
        _ => WorkloadError::Missing(t!("this node needs {name} from PostgreSQL {wanted} or newer")),
    })
}

/// Points a tool at a database. A bare name with `=` in it would count as a connection string.
fn connected(call: ToolCall, server: &DatabaseServer, database: &str) -> ToolCall {
    let place = match &server.address {
        ServerAddress::Socket(path) if Path::new(path).is_dir() => Some((&**path, "5432".into())),
        ServerAddress::Socket(path) => {
            Some(path.rsplit_once("/.s.PGSQL.").map_or((&**path, "5432".into()), |(dir, port)| (dir, port.into())))
        }
        ServerAddress::Tcp(host, port) => Some((&**host, port.to_string())),
        ServerAddress::Container(_) => None,
    };
    call.args(place.iter().flat_map(|(host, port)| [format!("--host={host}"), format!("--port={port}")]))
        .args(server.user.iter().map(|user| format!("--username={user}")))
        .args(["--no-password", &format!("--dbname=dbname='{}'", database.replace('\\', r"\\").replace('\'', r"\'"))])
        .env("PGAPPNAME", "zoneward")
        .env("PGCONNECT_TIMEOUT", "60")
        .password("PGPASSWORD", server.password.as_ref())
}

/// Runs a script, which gets `name` as the variable of that name.
fn psql(server: &DatabaseServer, database: &str, name: &str, script: &str) -> Result<String> {
    // The owner of a database could otherwise put functions of their own before those of the system.
    let script = [r"set search_path = pg_catalog; set standard_conforming_strings = on;", script].join("\n");
    client(server, database)?.arg(format!("--set=name={name}")).feed(script.as_bytes())
}

fn client(server: &DatabaseServer, database: &str) -> Result<ToolCall> {
    Ok(connected(program(&server.site, "psql", "")?, server, database)
        .args(["-XAtq", "--set=ON_ERROR_STOP=1", "--set=VERBOSITY=terse"])
        .env("PGCLIENTENCODING", "UTF8"))
}

fn has_cron(database: &DatabaseInfo) -> bool {
    database.extensions.iter().any(|extension| extension.split(' ').next() == Some("pg_cron"))
}

/// Has the server's program run a test instance.
fn serve(postgres: ToolCall, folder: &TestInstanceDir, about: &DatabaseAbout) -> ToolCall {
    let libraries = about.facts.get("libraries").map(|names| format!("shared_preload_libraries={names}"));
    // The extension can be made only in the database that this setting names.
    let cron = about.databases.iter().find(|(_, database)| has_cron(database));
    let cron = cron.map(|(name, _)| format!("{CRON_DATABASE}={name}"));
    let settings = PRIVATE.map(String::from).into_iter().chain(libraries).chain(cron);
    postgres.args(["-D", &folder.data, "-k", &folder.top]).args(settings.map(|s| format!("--{s}")))
}

fn ask<T: DeserializeOwned>(server: &DatabaseServer, database: &str, query: &str) -> Result<T> {
    serde_json::from_str(&psql(server, database, "", query)?).map_err(|_| unexpected("psql"))
}

/// Whether a statement of `about.json` makes a setting that checks and materialized views may read while a dump loads:
/// the time zone, the language of searches, or one of an application.
fn shapes_rows(statement: &str) -> bool {
    let name = statement.strip_prefix(r#"alter  database :"name" set "#).and_then(|rest| rest.split(' ').next());
    name.is_some_and(|name| name.contains('.') || ["\"TimeZone\"", "default_text_search_config"].contains(&name))
}

/// Loads one database. `restore` is the call of `pg_restore`.
fn load_one(load: &mut DatabaseLoad<'_>, mut restore: ToolCall, old: &str, new: &str) -> Result<()> {
    let server = load.server;
    let database = &load.stored.about.databases[old];
    let is_new = new != BUILT_IN || server.is_private;
    // Nobody can drop the database that they are in.
    let beside = if new == BUILT_IN { "template1" } else { BUILT_IN };
    let mut options = database.options.clone();
    if is_new {
        if new == BUILT_IN {
            psql(server, beside, new, DROP)?;
        }
        options = locale::create(load, beside, new, &options)?;
    } else if load.stored.tables()?.get(old).is_some_and(|tables| !tables.is_empty()) {
        load.done.warnings.extend(locale::difference(server, new, &options)?);
    }
    let early =
        Vec::from_iter(database.statements.iter().map(String::as_str).filter(|s| is_new && shapes_rows(s))).join(";\n");
    if !early.is_empty() {
        psql(server, beside, new, &early)?;
    }
    if let Some(zone) = &database.time_zone {
        match psql(server, beside, zone, r"select set_config('TimeZone', :'name', false)") {
            Err(WorkloadError::Failed(why)) => load.done.warnings.push(why),
            known => restore = known.map(|_| restore.env("PGTZ", zone))?,
        }
    }
    let mut edits = ArchiveEdits::default();
    let cron = format!(r"select current_setting('{CRON_DATABASE}', true) = :'name'");
    if has_cron(database) && psql(server, BUILT_IN, new, &cron)?.trim() != "t" {
        edits.is_without_cron = true;
        restore = restore.arg("--exclude-schema=cron");
        load.done.warnings.push(t!("the pg_cron jobs were skipped, because {CRON_DATABASE} is not {new}"));
    }
    // Dropping the subscription of a copy would drop the live one's slot.
    let restore = connected(restore.args((old != new).then_some("--no-subscriptions")), server, new);
    let strict = restore.clone().arg(if is_new { "--exit-on-error" } else { "--single-transaction" });
    match strict.clone().feed(edits.apply(load.stored.read(&file_of(old))?)?) {
        // A dump is loaded with an empty path, in which a function may not find another. A path could also let a name
        // mean something else, so it comes second.
        Err(WorkloadError::Failed(_)) => {
            edits.search_path = Some(database.search_path.clone().unwrap_or_else(|| "public".into()));
            if is_new {
                // A subscription that was loaded would keep the database from being dropped.
                psql(server, new, "", include_str!("postgres/unsubscribe.sql"))?;
                psql(
                    server,
                    beside,
                    new,
                    &format!(r"{DROP}; create database {} {options}; {early}", quoted(new, "\"")),
                )?;
            }
            let second = if load.errors == LoadErrors::Skip { restore } else { strict };
            load.feed(second, edits.apply(load.stored.read(&file_of(old))?)?)?;
        }
        done => drop(done?),
    }
    if let Some(table) = &load.table {
        let script = [include_str!("postgres/tables.sql"), include_str!("postgres/keep_one.sql")].concat();
        psql(server, new, table, &script)?;
    }
    if is_new {
        psql(server, beside, new, &database.statements.join(";\n"))?;
    }
    Ok(())
}

impl DatabaseEngine for Postgres {
    fn defaults(&self) -> &'static ServerDefaults {
        &ServerDefaults {
            accounts: &["postgres"],
            user: Some("postgres"),
            sockets: &["/run/postgresql/.s.PGSQL.5432"],
            port: 5432,
            user_variables: &["POSTGRES_USER"],
            password_variables: &["POSTGRES_PASSWORD"],
            socket_name: ".s.PGSQL.5432",
            stop_signal: "INT",
            guide: include_str!("postgres/RESTORE.txt"),
        }
    }

    fn databases(&self, server: &DatabaseServer) -> Result<BTreeSet<String>> {
        ask(
            server,
            BUILT_IN,
            r"select json_agg(datname) from pg_database where datname !~ '^template[01]$' and datconnlimit <> -2",
        )
    }

    fn about(&self, server: &DatabaseServer, databases: &BTreeSet<String>) -> Result<DatabaseAbout> {
        let mut about: DatabaseAbout = ask(server, BUILT_IN, include_str!("postgres/server.sql"))?;
        about.tool = program(&server.site, "pg_dump", &about.version)?.version()?;
        for name in databases {
            about.databases.insert(name.clone(), ask(server, name, include_str!("postgres/database.sql"))?);
        }
        if !about.facts.contains_key(SUPERUSER) {
            about
                .warnings
                .push(t!("the passwords of its users are not backed up, because only a superuser can read them"));
        }
        if major(&about.tool) > major(&about.version) {
            let wanted = major(&about.version);
            about.warnings.push(t!(
                "pg_dump is newer than the server, which may be unable to load its dumps: install pg_dump from \
                 PostgreSQL {wanted}"
            ));
        }
        Ok(about)
    }

    fn tables(&self, server: &DatabaseServer, databases: &BTreeSet<String>) -> Result<Tables> {
        let query = [include_str!("postgres/tables.sql"), r"select coalesce(json_agg(name), '[]') from own"].concat();
        databases.iter().map(|name| Ok((name.clone(), ask(server, name, &query)?))).collect()
    }

    fn facts(&self, server: &DatabaseServer, databases: &BTreeSet<String>) -> Result<Option<SourceFacts>> {
        let query = [include_str!("postgres/tables.sql"), include_str!("postgres/sizes.sql")].concat();
        let mut facts = SourceFacts::default();
        for database in databases {
            facts.add_group(database);
            for (table, birth, rows) in ask::<Vec<(String, String, Option<u64>)>>(server, database, &query)? {
                facts.add(database, &table, rows, Some(birth.as_str()));
            }
        }
        Ok(Some(facts))
    }

    fn members(&self, server: &DatabaseServer, about: &DatabaseAbout) -> Result<Vec<DumpMember>> {
        let globals = connected(program(&server.site, "pg_dumpall", &about.version)?, server, BUILT_IN)
            .args(["--globals-only", "--no-tablespaces"])
            .args((!about.facts.contains_key(SUPERUSER)).then_some("--no-role-passwords"))
            .env("PGCLIENTENCODING", "UTF8");
        let settings = psql(server, BUILT_IN, "", include_str!("postgres/settings.sql"))?;
        let mut all = vec![
            DumpMember::folder("databases"),
            DumpMember::file(GLOBALS, || globals.output()),
            DumpMember::text(SETTINGS, settings),
        ];
        // A session that waits for a lock does not notice that its client has gone.
        let wait = format!("--lock-wait-timeout={}s", server.site.timeouts.silence.as_secs());
        let dump = program(&server.site, "pg_dump", &about.version)?.args(["--format=custom", "--compress=0", &wait]);
        for name in about.databases.keys() {
            let dump = connected(dump.clone(), server, name);
            all.push(DumpMember::file(&file_of(name), || dump.output()));
        }
        Ok(all)
    }

    fn set_up(&self, site: &ToolSite, folder: &TestInstanceDir, stored: &StoredDump) -> Result<ToolCall> {
        let about = &stored.about;
        let data = ["-D", &folder.data];
        let fact = |name: &str, option: &str| about.facts.get(name).map(|value| format!("{option}={value}"));
        program(site, "initdb", &about.tool)?
            .args(data)
            .args(["--username=postgres", "--auth-local=trust", "--auth-host=reject", "--no-locale"])
            .args(fact("encoding", "--encoding"))
            .text()?;
        Ok(serve(program(site, "postgres", &about.tool)?, folder, about))
    }

    fn load_settings(&self, stored: &StoredDump) -> Result<Vec<String>> {
        let option = |line: &str| {
            let (name, value) = line.strip_suffix('\'')?.split_once(" = '")?;
            OF_LOADS.contains(&name).then(|| format!("--{name}={}", value.replace("''", "'")))
        };
        Ok(stored.text(SETTINGS)?.lines().filter_map(option).collect())
    }

    fn load(&self, load: &mut DatabaseLoad<'_>) -> Result<()> {
        let server = load.server;
        let about = &load.stored.about;
        if let Some(name) = load.names.values().find(|name| name.len() > NAME_LEN_MAX) {
            return Err(super::load::bad_name(name));
        }
        let restore = program(&server.site, "pg_restore", &about.tool)?.arg("--no-tablespaces");
        let there: BTreeSet<String> = ask(server, BUILT_IN, r"select json_agg(rolname) from pg_roles")?;
        let (script, users) = roles::missing(&load.stored.text(GLOBALS)?, &there, |role| load.needs_user(role));
        psql(server, BUILT_IN, "", &script)?;
        load.done.users = users;
        // The built-in database of a live server cannot be removed after a failure. So it comes last, and in one
        // transaction.
        let mut names = Vec::from_iter(load.names.clone());
        names.sort_by_key(|(_, new)| *new == BUILT_IN);
        names.into_iter().try_for_each(|(old, new)| load_one(load, restore.clone(), old, new))
    }

    fn built_in(&self) -> Option<&'static str> {
        Some(BUILT_IN)
    }

    fn log(&self) -> Option<&'static dyn super::log_archive::EngineLog> {
        Some(&Self)
    }

    fn remove(&self, server: &DatabaseServer, database: &str) -> Result<()> {
        psql(server, BUILT_IN, database, DROP).map(drop)
    }

    fn clear(&self, server: &DatabaseServer, database: &str) -> Result<()> {
        if database != BUILT_IN {
            return self.remove(server, database);
        }
        psql(server, "template1", database, &[DROP, r#"create database :"name""#].join(";")).map(drop)
    }

    fn remove_users(&self, server: &DatabaseServer, users: &[String]) -> Result<()> {
        let names = Vec::from_iter(users.iter().map(|name| quoted(name, "\"")));
        psql(server, BUILT_IN, "", &format!(r"drop role {}", names.join(","))).map(drop)
    }
}
