//! The sizes of a server's tables, for the sanity checks. Each backup stores them, so that a new node knows them too.

use std::io::Cursor;

use zoneward_zone::errors::WorkloadError;

use super::server::DatabaseServer;
use super::stored::StoredDump;
use super::{DatabaseAbout, DatabaseEngine, Result};
use crate::facts::SourceFacts;
use crate::kinds::shapes::dump::{DumpFacts, DumpMember};
use crate::kinds::shared::workload;

/// Its path comes after those of the data.
const SIZES: &str = "sizes.json";

/// A server that refuses the query is still backed up, with a warning.
pub(super) fn measure(
    engine: &dyn DatabaseEngine,
    server: &DatabaseServer,
    about: &mut DatabaseAbout,
) -> Result<DumpFacts> {
    let measured = DumpFacts::default();
    match engine.facts(server, &about.databases.keys().cloned().collect()) {
        Ok(Some(facts)) => _ = measured.set(facts),
        Ok(None) => {}
        Err(WorkloadError::Failed(why)) => {
            about
                .warnings
                .push(t!("cannot measure its tables, so it is not possible to detect whether it was emptied: {why}"));
        }
        Err(e) => return Err(e),
    }
    Ok(measured)
}

pub(super) fn member(measured: &DumpFacts) -> DumpMember {
    let measured = measured.clone();
    DumpMember::file(SIZES, move || Ok(Cursor::new(workload::json(&measured.get().map(SourceFacts::largest)))))
}

/// The backups of older releases have only the names of the tables.
pub(super) fn of_backup(stored: &StoredDump) -> Result<SourceFacts> {
    if stored.has(SIZES)
        && let Ok(facts) = serde_json::from_str(&stored.text(SIZES)?)
    {
        return Ok(facts);
    }
    let mut facts = SourceFacts::default();
    for (database, tables) in stored.tables()? {
        for (group, part) in tables.iter().map(|table| stored.engine.part_of(&database, table)) {
            facts.add(group, part, None, None);
        }
    }
    Ok(facts)
}
