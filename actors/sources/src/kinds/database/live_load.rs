//! Loads a backup into the live server of a source, which may hold the only copy of newer data.
//!
//! A dump is loaded directly. The history of a continuous database is first replayed in a test instance, which is then
//! dumped into the live server. A database that exists there is dropped only if the caller's [`DroppableDatabases`]
//! allows it, and only after all of them were checked. Otherwise the load fails, and changes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zoneward_zone::errors::WorkloadError;

use super::load::{DatabasePart, LiveServer, LoadErrors, LoadReport, has_tables, into_server};
use super::log_archive::replay::ReplayFlaw;
use super::private_copy::TestInstance;
use super::server::DatabaseServer;
use super::stored::StoredDump;
use super::{Result, Tables, unfinished};
use crate::kinds::shared::scratch::Scratch;
use crate::kinds::shared::tool::WaitLimits;
use crate::restore_request::DroppableDatabases;

/// Loads one part, or else everything, into the server of a source of the same family.
pub fn into_source(
    stored: &StoredDump,
    part: Option<DatabasePart<'_>>,
    to: LiveServer<'_>,
    stop: &Arc<AtomicBool>,
) -> Result<LoadReport> {
    match load_live(stored, part, to, stop) {
        Err(WorkloadError::Exists(name)) if unfinished::is_half_loaded(to.home, to.source.id, &name) => {
            Err(WorkloadError::Unfit(t!(
                "the database {name} is only partly loaded, because loading was interrupted: drop it and load it again"
            )))
        }
        loaded => loaded,
    }
}

fn load_live(
    stored: &StoredDump,
    part: Option<DatabasePart<'_>>,
    to: LiveServer<'_>,
    stop: &Arc<AtomicBool>,
) -> Result<LoadReport> {
    let server = DatabaseServer::of(to.source, stored.engine.defaults(), &WaitLimits::of(to.source, stop))?;
    if stored.layout.bases.is_empty() {
        make_space(stored, &server, to.room)?;
        return into_server(stored, part, &server, LoadErrors::Fail, Some(to));
    }
    // Only a server of its own can replay a history. That may take hours, so the live one is asked first.
    let existing = stored.engine.databases(&server)?;
    if let Some(part) = part
        && existing.contains(part.new_name)
    {
        return Err(WorkloadError::Exists(part.new_name.into()));
    }
    let scratch = Scratch::new(stored.node)?;
    let copy = TestInstance::temporary(stored, &scratch, LoadErrors::Skip, stop)?;
    if let Some(flaw) = copy.replayed.flaws.iter().find(|flaw| spoils(flaw, part)) {
        return Err(WorkloadError::Failed(flaw.why.clone()));
    }
    let mut databases = stored.engine.databases(&copy.server)?;
    if let Some(part) = part
        && databases.contains(part.database)
    {
        databases.retain(|name| name == part.database);
    }
    let replayed = stored.dump_of(&copy.server, &databases)?;
    make_space(&replayed, &server, to.room)?;
    let mut loaded = into_server(&replayed, part, &server, LoadErrors::Fail, Some(to))?;
    loaded.warnings.extend(copy.replayed.doubts.iter().cloned());
    Ok(loaded)
}

/// Whether a failed statement of a replay may have harmed the data that is wanted. One that names no database may have
/// harmed any.
fn spoils(flaw: &ReplayFlaw, part: Option<DatabasePart<'_>>) -> bool {
    match part {
        Some(part) => flaw.databases.is_empty() || flaw.databases.contains(part.database),
        None => true,
    }
}

/// Drops the live databases that are in the way of stored ones, as far as `room` allows.
fn make_space(stored: &StoredDump, server: &DatabaseServer, room: DroppableDatabases) -> Result<()> {
    if room == DroppableDatabases::None {
        return Ok(());
    }
    let engine = stored.engine;
    let mut in_the_way = engine.databases(server)?;
    in_the_way.retain(|name| stored.about.databases.contains_key(name));
    let live_tables = engine.tables(server, &in_the_way)?;
    let stored_tables = stored.tables()?;
    for name in databases_to_drop(room, in_the_way, engine.built_in(), &live_tables, &stored_tables)? {
        engine.clear(server, &name)?;
    }
    Ok(())
}

/// Chooses among the databases that both the server and the backup have. With [`DroppableDatabases::Empty`], one that
/// has tables fails the whole choice, so that nothing is dropped for a load that cannot succeed.
fn databases_to_drop(
    room: DroppableDatabases,
    in_the_way: BTreeSet<String>,
    built_in: Option<&str>,
    live_tables: &Tables,
    stored_tables: &Tables,
) -> Result<Vec<String>> {
    let mut to_drop = Vec::new();
    for name in in_the_way {
        let is_used = has_tables(live_tables, &name);
        // Every server has the built-in database. It is in the way only if it has tables on both sides.
        let both_have_tables = is_used && has_tables(stored_tables, &name);
        if built_in == Some(name.as_str()) && !both_have_tables {
            continue;
        }
        match room {
            DroppableDatabases::None => {}
            DroppableDatabases::Empty if is_used => return Err(WorkloadError::Exists(name)),
            DroppableDatabases::Empty | DroppableDatabases::All => to_drop.push(name),
        }
    }
    Ok(to_drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One table in each of these databases.
    fn tables(databases: &str) -> Tables {
        databases.split_whitespace().map(|name| (name.to_owned(), BTreeSet::from(["t".to_owned()]))).collect()
    }

    #[test]
    fn a_database_with_tables_is_dropped_only_if_all_may_go() {
        // The live and the stored databases that have tables, and those that are dropped. `None` is a refusal.
        for (room, live, stored, wanted) in [
            (DroppableDatabases::None, "", "shop wiki", Some("")),
            (DroppableDatabases::Empty, "", "shop wiki", Some("shop wiki")),
            (DroppableDatabases::Empty, "wiki", "shop wiki", None),
            (DroppableDatabases::Empty, "wiki", "shop", None),
            (DroppableDatabases::All, "wiki", "shop wiki", Some("shop wiki")),
            (DroppableDatabases::Empty, "postgres", "shop", Some("shop wiki")),
            (DroppableDatabases::Empty, "postgres", "postgres", None),
            (DroppableDatabases::All, "postgres", "shop", Some("shop wiki")),
            (DroppableDatabases::All, "", "postgres", Some("shop wiki")),
            (DroppableDatabases::All, "postgres", "postgres", Some("postgres shop wiki")),
        ] {
            let in_the_way = BTreeSet::from(["postgres", "shop", "wiki"].map(String::from));
            let chosen = databases_to_drop(room, in_the_way, Some("postgres"), &tables(live), &tables(stored));
            let chosen = chosen.ok().map(|names| names.join(" "));
            assert_eq!(chosen.as_deref(), wanted, "{room:?}: {live} / {stored}");
        }
    }
}
