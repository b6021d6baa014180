//! A source that is write-only, or restricted to some targets, may be inside another source that is not. The outer
//! source must not store the same files under its wider settings, so it excludes that folder.
//!
//! Each backup lists the folders that it excluded in its notes. A restore reads those notes, because it must not treat
//! the folders as deleted, whatever the settings are by then.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_model::records::migrate::text_fields::RESTRICTED_NOTE;
use zoneward_model::records::{Source, State, Task};
use zoneward_sectors::extract::KEPT_PREFIX;
use zoneward_sectors::path_display::show_path;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::allowlist::Consent;
use zoneward_zone::mounts::probe::is_read;
use zoneward_zone::util::path_warnings::told;

use super::left_out;
use crate::ReadingDevice;
use crate::link::follow;

/// The most folders that a backup names. A note with an empty path stands for the others.
const NAMED_MAX: usize = 50;

/// Paths relative to a source.
pub type RestrictedPaths = BTreeSet<Vec<u8>>;

/// Whether a path is one of these, or the path to which a restore has moved one of them aside.
pub fn is_among(paths: &RestrictedPaths, path: &[u8]) -> bool {
    if paths.is_empty() {
        return false;
    }
    let names = path.split(|byte| *byte == b'/').filter(|name| !name.starts_with(KEPT_PREFIX.as_bytes()));
    paths.contains(path) || paths.contains(&Vec::from_iter(names).join(&b'/'))
}

/// Whether `outer` would break a setting of `inner` if it stored the same files.
pub fn is_stricter(inner: &Source, outer: &Source) -> bool {
    let goes_further = outer.targets.is_empty() || !outer.targets.is_subset(&inner.targets);
    (inner.write_only && !outer.write_only) || (!inner.targets.is_empty() && goes_further)
}

/// `path` relative to `top`, if it is below that and `source` has no pattern that excludes it.
fn read_below(source: &Source, top: &Path, path: &Path) -> Option<Vec<u8>> {
    let inside = path.strip_prefix(top).ok()?.as_os_str().as_bytes();
    let is_excluded = left_out(source).is_ok_and(|is_left_out| !is_read(top, path, &|at| is_left_out(at, true)));
    if inside.is_empty() || is_excluded { None } else { Some(inside.to_vec()) }
}

/// The path of `inner` in `outer`, if `outer` has to exclude it.
pub fn path_in(state: &State, outer: &Source, inner: &Source) -> Option<Vec<u8>> {
    if is_stricter(inner, outer) { place_in(state, outer, inner) } else { None }
}

/// The path of `inner` in `outer`, unless a pattern excludes it. It goes by the names, and touches no disk.
pub fn place_in(state: &State, outer: &Source, inner: &Source) -> Option<Vec<u8>> {
    state
        .nodes
        .keys()
        .find_map(|node| read_below(outer, &state.folder_read_by(*node, outer)?, &state.folder_read_by(*node, inner)?))
}

/// The sources of this node that are stricter than `source`, each with its path after following links.
fn stricter_places<'a>(here: ReadingDevice<'a>, source: &Source) -> Vec<(&'a Source, PathBuf)> {
    let mut all = Vec::new();
    for other in here.state.sources.values().filter(|other| is_stricter(other, source)) {
        if let Some(folder) = here.state.folder_read_by(here.node, other) {
            all.push((other, follow(&folder).map_or(folder, |led| led.path)));
        }
    }
    all
}

/// The paths that a source excludes when this node reads it at `live`.
pub fn paths_in(here: ReadingDevice<'_>, source: &Source, live: &Path) -> Result<RestrictedPaths, ZoneError> {
    let mut places = Vec::from_iter(stricter_places(here, source).into_iter().map(|(_, place)| place));
    if !source.write_only {
        // Another node may have removed a write-only source, or made it readable.
        places.extend(Consent { home: here.home, state: here.state, me: here.node }.write_only_places()?);
    }
    let by_name = here.state.sources.values().filter_map(|inner| path_in(here.state, source, inner));
    Ok(places.iter().filter_map(|place| read_below(source, live, place)).chain(by_name).collect())
}

/// A stricter source that is the very folder at `live`, under another name.
pub(crate) fn twin_of<'a>(here: ReadingDevice<'a>, source: &Source, live: &Path) -> Option<&'a Source> {
    let mut twins = stricter_places(here, source).into_iter().filter(|(_, place)| place == live).map(|(twin, _)| twin);
    twins.find(|twin| !is_stricter(source, twin))
}

/// The notes by which a backup records the paths that it excluded.
pub(crate) fn notes(paths: impl Iterator<Item = Vec<u8>>) -> Vec<Text> {
    let mut notes = Vec::from_iter(paths.take(NAMED_MAX + 1).map(|path| told(&path, RESTRICTED_NOTE)));
    if let Some(further) = notes.get_mut(NAMED_MAX) {
        *further = told(b"", RESTRICTED_NOTE);
    }
    notes
}

pub fn is_note(warning: &str) -> bool {
    warning.ends_with(RESTRICTED_NOTE)
}

/// The paths that one backup excluded, read from its notes.
#[derive(Clone, Debug, Default)]
pub struct RecordedPaths {
    shown: BTreeSet<String>,
    /// Some were not named in full, so any path may be one.
    is_incomplete: bool,
}

impl RecordedPaths {
    pub fn of(task: &Task) -> Self {
        let mut recorded = Self::default();
        for path in task.restricted_paths() {
            recorded.is_incomplete |= path.is_empty() || path.contains('…');
            recorded.shown.insert(path.to_owned());
        }
        recorded
    }

    pub fn count(&self) -> u64 {
        self.shown.len() as u64
    }

    /// Whether the backup may have excluded this path, or a folder above it.
    pub fn may_cover(&self, path: &[u8]) -> bool {
        if self.shown.is_empty() {
            return false;
        }
        let path = show_path(path);
        let mut above = path.match_indices('/').map(|(end, _)| &path[..end]);
        self.is_incomplete || self.shown.contains(&path) || above.any(|folder| self.shown.contains(folder))
    }
}

/// Checkpoints in which an outer source did not exclude a stricter one.
#[derive(Debug)]
pub struct EarlierCopies<'a> {
    pub outer: &'a Source,
    /// The numbers of the oldest and the newest of them.
    pub first: u64,
    pub last: u64,
}

/// The checkpoints that may have files of `inner` against its settings, in backups of other sources since `since_ms`.
/// `holds` looks a path up in the catalog of a backup. Where it cannot tell, the backup's figures decide.
pub fn earlier_copies<'a>(
    state: &'a State,
    inner: &Source,
    since_ms: u64,
    holds: &dyn Fn(&Task, &[u8]) -> Option<bool>,
) -> Vec<EarlierCopies<'a>> {
    let mut all = Vec::new();
    if !inner.write_only && inner.targets.is_empty() {
        return all;
    }
    for outer in state.sources_ever().filter(|outer| is_stricter(inner, outer)) {
        // The patterns may be newer than a backup.
        let Some(path) = place_in(state, &Source { excludes: Vec::new(), ..outer.clone() }, inner) else { continue };
        let is_excluded_now = place_in(state, outer, inner).is_none();
        let is_unwanted = |target| state.is_chosen(&outer.targets, target) && !state.is_chosen(&inner.targets, target);
        let is_readable = inner.write_only && !outer.write_only;
        if !is_readable && !state.targets.keys().copied().any(is_unwanted) {
            continue;
        }
        if outer.one_file_system && is_on_other_disk(inner, outer) {
            continue;
        }
        let has_copy = |task: &Task| {
            let was_left_out = RecordedPaths::of(task).may_cover(&path);
            let may_be_excluded = is_excluded_now && task.stats.excluded > 0;
            task.as_of_ms >= since_ms
                && task.stats.files > 0
                && !was_left_out
                && holds(task, &path).unwrap_or(!may_be_excluded)
        };
        let kept = state.history().filter(|c| c.forgotten.is_none());
        let mut numbers = kept.filter(|c| c.task(outer.id).is_some_and(has_copy)).map(|c| c.seq);
        if let Some(first) = numbers.next() {
            all.push(EarlierCopies { outer, first, last: numbers.next_back().unwrap_or(first) });
        }
    }
    all
}

/// Whether a node has found the two sources on different file systems.
fn is_on_other_disk(inner: &Source, outer: &Source) -> bool {
    inner.grounds.iter().any(|(node, own)| {
        let other = outer.grounds.get(node).and_then(|mounts| mounts.identity());
        own.identity().zip(other).is_some_and(|(own, other)| own != other)
    })
}
