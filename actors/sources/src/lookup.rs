//! Looks up simple facts of a source in the zone's state: its name, its path on a node, its nodes, its number of files.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use zoneward_model::records::{Source, State};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_zone::errors::ZoneError;

/// The path of a source's name on a node, with links not followed. `None` if the name has no folder there: then it has
/// no restore in place and no rollback.
pub fn live_path(state: &State, node: NodeId, name: &[u8]) -> Option<PathBuf> {
    state.place_on(node, name).map(|path| OsString::from_vec(path).into())
}

/// A source's name, as errors and reports take it. It may have a scheme.
pub fn source_path(source: &Source) -> PathBuf {
    OsString::from_vec(source.path.clone()).into()
}

/// The names of the nodes that read a source.
pub fn devices_of(state: &State, source: &Source) -> String {
    let name = |id: &NodeId| state.device_name(*id).unwrap_or("a node that has left the zone");
    source.nodes.iter().map(name).collect::<Vec<_>>().join(" and ")
}

/// Files that the newest checkpoint holds of a source.
pub fn files_of(state: &State, source: SourceId) -> u64 {
    let task = state.history().rev().find_map(|c| c.tasks.iter().find(|t| t.source == source));
    task.map_or(0, |t| t.stats.files)
}

/// The path of a source on a node, with links not followed. An import's name is not a path.
pub(crate) fn place_of(state: &State, node: NodeId, source: &Source) -> Result<PathBuf, ZoneError> {
    match live_path(state, node, &source.path) {
        Some(place) if source.taken_ms.is_none() => Ok(place),
        _ => Err(ZoneError::Unmapped { path: source_path(source) }),
    }
}
