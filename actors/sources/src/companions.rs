//! Parts of a folder may be stored by other sources: a stricter source inside it, or a database server that was found
//! in it. Whoever backs up the folder expects those parts too, so these *companions* are backed up with it.

use zoneward_model::records::{Source, State};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::SourceId;

use crate::excludes::restricted;

/// The id of the source for a server that was found in a folder. It ties the two together without a field in the state.
pub(crate) fn database_id(folder: SourceId, name: &[u8]) -> SourceId {
    let hash = sha256(&[b"database-in-folder\0", &folder.0, name]);
    SourceId(hash.0.first_chunk().copied().unwrap_or_default())
}

pub fn was_found_in(database: &Source, folder: &Source) -> bool {
    database.is_database() && database.id == database_id(folder.id, &database.path)
}

/// The folder source in which a database server was found.
pub fn folder_of<'a>(state: &'a State, database: &Source) -> Option<&'a Source> {
    if !database.is_database() {
        return None;
    }
    state.sources.values().find(|folder| was_found_in(database, folder))
}

fn is_companion(state: &State, source: &Source, folder: &Source) -> bool {
    was_found_in(source, folder) || restricted::path_in(state, folder, source).is_some()
}

/// The companions of these sources that are not among them, with their own companions.
pub fn of<'a>(state: &'a State, sources: &[SourceId]) -> Vec<&'a Source> {
    let mut others = Vec::from_iter(state.sources.values().filter(|source| !sources.contains(&source.id)));
    let mut folders = Vec::from_iter(sources.iter().filter_map(|id| state.sources.get(id)));
    let mut found = Vec::new();
    while let Some(folder) = folders.pop() {
        for companion in others.extract_if(.., |source| is_companion(state, source, folder)) {
            found.push(companion);
            folders.push(companion);
        }
    }
    found
}

/// Whether a schedule names a source, or covers all sources.
pub fn has_own_schedule(state: &State, source: &Source) -> bool {
    state.policy.schedules.values().any(|schedule| schedule.backs_up(source))
}

/// Whether a schedule backs up a source, directly or as a companion.
pub fn is_scheduled(state: &State, source: &Source) -> bool {
    let mut active = state.policy.schedules.values().filter(|schedule| schedule.makes_backups());
    has_own_schedule(state, source)
        || active.any(|schedule| of(state, &schedule.sources).iter().any(|companion| companion.id == source.id))
}
