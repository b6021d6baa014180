//! The kind of source that is a database server. Each family of servers has an [`DatabaseEngine`], which calls its own
//! tools.

#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod fuzz;
mod live_load;
pub mod load;
pub mod log_archive;
mod mariadb;
mod mongodb;
mod postgres;
pub mod private_copy;
mod redis;
pub(crate) mod restore;
mod server;
mod site;
mod sizes;
pub mod stored;
pub mod unfinished;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source};
use zoneward_model::sources::workloads::{DatabaseFamily, Workload};
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::util::log::chain;

use self::load::DatabaseLoad;
use self::server::DatabaseServer;
use self::site::{TestInstanceDir, ToolCall, ToolSite};
use crate::consent::admission::AdmissionChecks;
use crate::excludes::left_out;
use crate::facts::{ComparisonKind, SourceFacts};
use crate::kind::{Cleaning, CleaningDepth, LeavingSources, SourceKind};
use crate::kinds::database::log_archive::slots;
use crate::kinds::docker::pause::is_settling;
use crate::kinds::shapes::dump::{Dump, DumpFacts, DumpMember};
use crate::kinds::shared::server_address::ServerAddress;
use crate::kinds::shared::tool::WaitLimits;
use crate::kinds::shared::workload::{self, ABOUT, GUIDE};
use crate::preparation::begin_workload;
use crate::ready::{ReadySource, SourceShape};
use crate::survey::Survey;
use crate::{Admitted, Pass, PassPurpose};

/// Lists the tables that a drill must find. A server without any has no such file.
const TABLES: &str = "tables.json";
/// The server's settings, for the user to read. They name its paths and ports, so test instances take only a few.
const SETTINGS: &str = "settings.txt";
/// The pause between two calls of a server that is starting.
const RETRY: Duration = Duration::from_millis(500);
/// The startup timeout of a server, and the number of consecutive answers after which it counts as running.
const START_TIME: Duration = Duration::from_secs(180);
const STEADY_ANSWERS: u32 = 6;

type Result<T, E = WorkloadError> = std::result::Result<T, E>;
/// The names of tables, by database.
type Tables = BTreeMap<String, BTreeSet<String>>;

/// The content of `about.json`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct DatabaseAbout {
    version: String,
    /// The version of the program that made the dump.
    tool: String,
    time: String,
    /// The id and the name of the image, if the server ran in a container.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    image: Vec<String>,
    databases: BTreeMap<String, DatabaseInfo>,
    /// Facts that only the engine reads.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    facts: BTreeMap<String, String>,
    /// What the backup lacks or cannot promise.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Text>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct DatabaseInfo {
    /// The clauses that follow its name in `CREATE DATABASE`.
    #[serde(skip_serializing_if = "String::is_empty")]
    options: String,
    /// Statements for its settings and rights.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    statements: Vec<String>,
    /// The users that own something in it, or have rights in it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    users: BTreeSet<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    extensions: Vec<String>,
    /// The schemas in which its functions may expect each other.
    #[serde(skip_serializing_if = "Option::is_none")]
    search_path: Option<String>,
    /// The time zone of its sessions, by which views and checks turn times into dates.
    #[serde(skip_serializing_if = "Option::is_none")]
    time_zone: Option<String>,
}

struct ServerDefaults {
    /// The accounts of the system that such a server runs as.
    accounts: &'static [&'static str],
    /// The server's first user, if it has one.
    user: Option<&'static str>,
    sockets: &'static [&'static str],
    port: u16,
    /// The variables in which the official images take that user and their password.
    user_variables: &'static [&'static str],
    password_variables: &'static [&'static str],
    /// The name of a test instance's socket, and the signal that stops the instance cleanly.
    socket_name: &'static str,
    stop_signal: &'static str,
    guide: &'static str,
}

trait DatabaseEngine: Sync {
    fn defaults(&self) -> &'static ServerDefaults;

    /// The names of the server's databases. It fails until the server is ready.
    fn databases(&self, server: &DatabaseServer) -> Result<BTreeSet<String>>;

    /// Describes a server with these of its databases. It fails if a tool for the dump is missing.
    fn about(&self, server: &DatabaseServer, databases: &BTreeSet<String>) -> Result<DatabaseAbout>;

    fn tables(&self, server: &DatabaseServer, databases: &BTreeSet<String>) -> Result<Tables>;

    /// The rough size of each table, under the names of `tables`. `None` if only the dump shows it: see `measured`.
    fn facts(&self, server: &DatabaseServer, databases: &BTreeSet<String>) -> Result<Option<SourceFacts>>;

    /// The group and the name of a table in the facts.
    fn part_of<'a>(&self, database: &'a str, table: &'a str) -> (&'a str, &'a str) {
        (database, table)
    }

    /// A file of the dump that sets the facts when it has been read.
    fn measured(&self, member: DumpMember, _: &DumpFacts) -> DumpMember {
        member
    }

    fn members(&self, server: &DatabaseServer, about: &DatabaseAbout) -> Result<Vec<DumpMember>>;

    /// Makes an empty data folder, and returns the call that serves it on the folder's socket alone.
    fn set_up(&self, site: &ToolSite, folder: &TestInstanceDir, stored: &stored::StoredDump) -> Result<ToolCall>;

    /// The stored settings that decide whether a dump loads, as further options for the call of `set_up`.
    fn load_settings(&self, _: &stored::StoredDump) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Gives a newly started test instance what the stored server had besides its data. Returns warnings.
    fn equip(&self, _copy: &DatabaseServer, _: &stored::StoredDump) -> Result<Vec<Text>> {
        Ok(Vec::new())
    }

    /// Loads stored databases under names that the server does not have.
    fn load(&self, load: &mut DatabaseLoad<'_>) -> Result<()>;

    /// `None` if its log cannot be followed.
    fn log(&self) -> Option<&'static dyn log_archive::EngineLog> {
        None
    }

    /// Whether `set_up` has put the data in place, so that a test instance needs no loading.
    fn starts_loaded(&self) -> bool {
        false
    }

    /// The database that every server has. It counts as missing while it has no tables.
    fn built_in(&self) -> Option<&'static str> {
        None
    }

    /// Removes a database that a failed load has made. Without `CREATE DATABASE`, nothing says that all its content is
    /// ours. Then this succeeds only if there is nothing to remove.
    fn remove(&self, server: &DatabaseServer, database: &str) -> Result<()> {
        if self.databases(server)?.contains(database) { Err(WorkloadError::Exists(database.into())) } else { Ok(()) }
    }

    /// Makes space for a stored database of this name.
    fn clear(&self, server: &DatabaseServer, database: &str) -> Result<()> {
        self.remove(server, database)
    }

    /// Removes the users that a failed load has made, if they can go only after their databases.
    fn remove_users(&self, _: &DatabaseServer, _: &[String]) -> Result<()> {
        Ok(())
    }
}

fn engine_of(source: &Source) -> Result<&'static dyn DatabaseEngine> {
    let Some(Workload::Database(family)) = source.workload() else {
        return Err(WorkloadError::Unfit(t!("it is not a database server")));
    };
    Ok(match family {
        DatabaseFamily::Postgres => &postgres::Postgres,
        DatabaseFamily::Mariadb => &mariadb::Mariadb,
        DatabaseFamily::Mongodb => &mongodb::Mongodb,
        DatabaseFamily::Redis => &redis::Redis,
    })
}

/// The address at which this node connects to a source's server.
pub fn address_of(source: &Source) -> Result<ServerAddress> {
    Ok(server::login_of(source, engine_of(source)?.defaults())?.address)
}

pub(crate) struct DatabaseKind;

impl AdmissionChecks for DatabaseKind {}

impl SourceKind for DatabaseKind {
    fn probe(&self, _: &Path, source: &Source, timeouts: &WaitLimits) -> Result<Vec<Text>> {
        let described =
            if source.continuous { log_archive::describe(source, "", timeouts) } else { describe(source, timeouts) };
        let warnings = described?.1.warnings;
        match warnings.iter().any(|warning| *warning == log_archive::NEEDS_ROWS) {
            true => Err(WorkloadError::Failed(log_archive::NEEDS_ROWS.into())),
            false => Ok(warnings),
        }
    }

    fn prepare(&self, pass: Pass<'_>, source: &Source) -> Result<ReadySource, ZoneError> {
        let mut prepared = begin_workload(pass, source)?;
        prepared.notes.extend(unfinished_loads(pass, source).map_err(|e| e.of(&source.path))?);
        if source.continuous {
            return log_archive::backup::prepare(pass, source, prepared).map_err(|e| e.of(&source.path));
        }
        let timeouts = WaitLimits::of(source, pass.stop);
        let (members, warnings, facts) = members(source, &timeouts).map_err(|e| e.of(&source.path))?;
        let mut dump = Dump::new(pass, source, prepared, members);
        dump.facts = facts;
        for warning in &warnings {
            dump.note(warning);
        }
        Ok(Box::new(dump))
    }

    fn nature(&self, source: &Source) -> ComparisonKind {
        match source.workload() {
            _ if source.continuous => ComparisonKind::Log,
            Some(Workload::Database(DatabaseFamily::Redis)) => ComparisonKind::UnorderedDump,
            _ => ComparisonKind::Dump,
        }
    }

    fn stored_facts(
        &self,
        zone: &Zone,
        checkpoint: &Checkpoint,
        source: &Source,
    ) -> Result<Option<SourceFacts>, ZoneError> {
        let stored = stored::StoredDump::open(zone, checkpoint, source, Default::default())?;
        sizes::of_backup(&stored).map(Some).map_err(|e| e.of(&source.path))
    }

    fn check_place(&self, _: &Zone, _: &Source, _: &Survey) -> Result<(), ZoneError> {
        Ok(())
    }

    fn clean_up(&self, cleaning: Cleaning<'_>) -> Vec<ZoneError> {
        match cleaning.here {
            Some(here) if cleaning.depth >= CleaningDepth::Servers => Vec::from_iter(slots::release_left(here).err()),
            _ => Vec::new(),
        }
    }

    fn release(&self, leaving: LeavingSources<'_>) -> Vec<ZoneError> {
        let released = match leaving {
            LeavingSources::Source(here, before) => slots::release_former(here, before),
            LeavingSources::Device(home, _) => slots::release_all(home),
        };
        Vec::from_iter(released.err())
    }
}

/// Refuses or names a database that is half loaded. `--allow-empty` confirms it as it is.
fn unfinished_loads(pass: Pass<'_>, source: &Source) -> Result<Option<Text>> {
    unfinished::before_backup(pass.zone.home.dir(), source.id, || {
        if pass.allow_empty && pass.purpose == PassPurpose::Backup {
            return Ok(BTreeSet::new());
        }
        let engine = engine_of(source)?;
        engine.databases(&DatabaseServer::of(source, engine.defaults(), &WaitLimits::of(source, pass.stop))?)
    })
}

/// Waits until the server of a source answers, which has just been started.
pub fn await_answer(source: &Admitted, stop: &Arc<AtomicBool>) -> Result<()> {
    let engine = engine_of(source)?;
    let timeouts = WaitLimits::of(source, stop);
    let since = Instant::now();
    let server = DatabaseServer::of(source, engine.defaults(), &timeouts)?;
    let mut answers = 0;
    // The official images first start a server for a moment, to set it up.
    while answers < STEADY_ANSWERS {
        answers = match engine.databases(&server) {
            Err(WorkloadError::Failed(_)) if since.elapsed() < START_TIME => 0,
            answer => answer.map(|_| answers + 1)?,
        };
        std::thread::sleep(RETRY);
    }
    Ok(())
}

/// Sleeps between two polls for a quarter of the time since `begun`. So a short wait ends soon after its event, and a
/// long one costs ten polls a second.
fn back_off(begun: Instant) {
    std::thread::sleep((begun.elapsed() / 4).clamp(Duration::from_millis(2), Duration::from_millis(100)));
}

/// Gives a server time to start, if it may be in a container that this very backup has stopped.
fn await_start(engine: &dyn DatabaseEngine, server: &DatabaseServer) -> Result<()> {
    while is_settling() {
        match engine.databases(server) {
            Err(WorkloadError::Failed(_)) => std::thread::sleep(RETRY),
            answer => return answer.map(drop),
        }
    }
    Ok(())
}

fn describe(source: &Source, timeouts: &WaitLimits) -> Result<(DatabaseServer, DatabaseAbout)> {
    let engine = engine_of(source)?;
    let is_left_out = left_out(source).map_err(|e| WorkloadError::Unfit(chain(&e)))?;
    let server = DatabaseServer::of(source, engine.defaults(), timeouts)?;
    await_start(engine, &server)?;
    let mut databases = engine.databases(&server)?;
    databases.retain(|name| !is_left_out(name.as_bytes(), false));
    let time = format!("{:.0}", jiff::Timestamp::now());
    let image = server.image.clone();
    let about = DatabaseAbout { time, image, ..engine.about(&server, &databases)? };
    Ok((server, about))
}

/// All files of a backup, its warnings, and its facts.
fn members(source: &Source, timeouts: &WaitLimits) -> Result<(Vec<DumpMember>, Vec<Text>, DumpFacts)> {
    let engine = engine_of(source)?;
    let (server, mut about) = describe(source, timeouts)?;
    let facts = sizes::measure(engine, &server, &mut about)?;
    let once_started = |member: DumpMember| {
        let server = server.clone();
        engine.measured(member, &facts).after(move || await_start(engine, &server))
    };
    let mut all = Vec::from_iter(engine.members(&server, &about)?.into_iter().map(once_started));
    all.extend([
        sizes::member(&facts),
        DumpMember::folder(""),
        DumpMember::text(GUIDE, engine.defaults().guide.into()),
        DumpMember::text(ABOUT, workload::json(&about)),
    ]);
    all.extend(tables_member(engine, &server, &about)?);
    Ok((all, about.warnings, facts))
}

/// The list of tables, if there are any. Its path comes after those of the data. Only a table that was there before and
/// after is surely in the backup.
fn tables_member(
    engine: &'static dyn DatabaseEngine,
    server: &DatabaseServer,
    about: &DatabaseAbout,
) -> Result<Option<DumpMember>> {
    let server = server.clone();
    let databases = about.databases.keys().cloned().collect();
    let mut tables = engine.tables(&server, &databases)?;
    if tables.values().all(BTreeSet::is_empty) {
        return Ok(None);
    }
    Ok(Some(DumpMember::file(TABLES, move || {
        await_start(engine, &server)?;
        let after = engine.tables(&server, &(&databases & &engine.databases(&server)?))?;
        for (database, names) in &mut tables {
            names.retain(|name| after.get(database).is_some_and(|now| now.contains(name)));
        }
        Ok(Cursor::new(workload::json(&tables)))
    })))
}

fn quoted(name: &str, mark: &str) -> String {
    [mark, &name.replace(mark, &mark.repeat(2)), mark].concat()
}

/// The first names of a list, for a message.
fn some(mut names: impl Iterator<Item = impl AsRef<str>>) -> String {
    let mut first: Vec<String> = names.by_ref().take(8).map(|name| name.as_ref().to_owned()).collect();
    if names.next().is_some() {
        first.push("…".into());
    }
    first.join(", ")
}
