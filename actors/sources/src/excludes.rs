//! The paths that a source excludes: those that its patterns match, Zoneward's own files, and restricted sources inside
//! it. For a database or a machine, the patterns match the names of its databases or disks.

pub mod filters;
pub mod own;
pub mod restricted;

use std::sync::Arc;

use zoneward_model::records::{Source, State, Task};
use zoneward_sectors::scan::glob::Excludes;
use zoneward_sectors::scan::walk::{ExcludeFilter, database_of};
use zoneward_zone::errors::ZoneError;

use self::own::is_own;
use self::restricted::RecordedPaths;
use crate::source_path;

pub(crate) fn patterns_of(source: &Source) -> Result<Excludes, ZoneError> {
    Excludes::with_negation(&source.excludes).map_err(|e| ZoneError::Pattern { path: source_path(source), source: e })
}

/// The filter of a source: its patterns, and Zoneward's own files.
pub fn left_out(source: &Source) -> Result<ExcludeFilter, ZoneError> {
    let patterns = patterns_of(source)?;
    let top = source.path.clone();
    Ok(Arc::new(move |path: &[u8], is_dir| is_own(path, is_dir) || fits(&patterns, &top, path, is_dir)))
}

/// Like [`left_out`], with the restricted folders that one backup of the source excluded, and the current ones. It
/// also covers the logs of an excluded SQLite database, by their names.
pub fn left_out_by(state: &State, source: &Source, task: &Task) -> Result<ExcludeFilter, ZoneError> {
    let is_left_out = left_out(source)?;
    let recorded = RecordedPaths::of(task);
    let present = state.sources.values().filter_map(|inner| restricted::path_in(state, source, inner)).collect();
    Ok(Arc::new(move |path: &[u8], is_dir| {
        let is_excluded_log = !is_dir && database_of(path).is_some_and(|database| is_left_out(database, false));
        is_left_out(path, is_dir) || is_excluded_log || recorded.may_cover(path) || restricted::is_among(&present, path)
    }))
}

pub(crate) fn fits(patterns: &Excludes, top: &[u8], path: &[u8], is_dir: bool) -> bool {
    !patterns.is_empty() && patterns.matches(path, &[top, b"/", path].concat(), is_dir)
}
