//! Paths in a source whose state is unknown: a refused source is there, or a file system is no longer mounted. The
//! source keeps their stored versions, as it does for an unreadable folder.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use zoneward_base::message::Text;
use zoneward_model::records::{CheckpointKind, InnerMount, Source};
use zoneward_sectors::scan::walk::ExcludeFilter;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::mounts::probe::is_read;
use zoneward_zone::util::paths::typed;

use crate::kinds::folder::mounts::{away, holds, mounts_of_path};
use crate::link::as_led;
use crate::lookup::place_of;
use crate::{Pass, files_of, source_path};

/// How the user confirms that this source, and no other, is fine.
fn say_so(zone: &Zone, source: &Source) -> Text {
    let name = typed(&String::from_utf8_lossy(&zone.state().full_name(source)));
    t!("its last version is kept. If it was removed permanently, run: zoneward backup {name} --allow-empty")
}

/// A path whose state is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownPath {
    /// Inside the source.
    pub path: Vec<u8>,
    pub why: Text,
    /// Set if something was mounted there.
    pub mount: Option<InnerMount>,
}

/// The lost paths in a source that is at `live`.
pub fn lost_in(
    pass: Pass<'_>,
    source: &Source,
    live: &Path,
    left_out: &ExcludeFilter,
) -> Result<Vec<UnknownPath>, ZoneError> {
    let mut all = mounts_in(pass.zone, source, live, left_out)?;
    all.extend(sources_in(pass, source, live, left_out));
    all.sort_by(|a, b| a.path.cmp(&b.path));
    all.dedup_by(|b, a| a.path == b.path);
    Ok(all)
}

/// Former mount points that held files. A disk that leaves an empty folder is reported by the refusal; a folder that is
/// gone too was created for the mount alone.
fn mounts_in(
    zone: &Zone,
    source: &Source,
    live: &Path,
    left_out: &ExcludeFilter,
) -> Result<Vec<UnknownPath>, ZoneError> {
    let known = as_led(zone.state(), zone.node(), source);
    let Some(was) = known.grounds.get(&zone.node()).filter(|was| !was.below.is_empty()) else { return Ok(Vec::new()) };
    let now = mounts_of_path(live, source.one_file_system)?;
    let is_lost = |mount: &&InnerMount| {
        let at = live.join(&mount.path);
        let is_there = || std::fs::read_dir(&at).is_ok_and(|mut d| !mount.is_persistent || d.next().is_some());
        !source.one_file_system
            && !now.is_mounted(&mount.path)
            && is_read(live, &at, &|inside| left_out(inside, true))
            && is_there()
    };
    let lost = Vec::from_iter(was.below.iter().filter(is_lost));
    let stored = stored_in(zone, source, lost.iter().map(|mount| mount.path.clone()).collect());
    let lost = lost.into_iter().filter(|mount| stored.contains(&mount.path));
    let why = || t!("nothing is mounted there now: {}", say_so(zone, source));
    Ok(lost
        .map(|mount| UnknownPath { path: mount.path.clone().into(), why: why(), mount: Some(mount.clone()) })
        .collect())
}

/// Those of these folders in a source in which something was stored. All, if the catalog cannot be read here.
pub(super) fn stored_in(zone: &Zone, source: &Source, mut folders: BTreeSet<String>) -> BTreeSet<String> {
    if folders.is_empty() {
        return folders;
    }
    let newest = zone.state().base_chain(source.id, CheckpointKind::Incremental);
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    let entries = match catalogs.are_open(&newest) {
        true => catalogs.entries(&newest),
        false => return folders,
    };
    let Ok(entries) = entries else { return folders };
    let mut stored = BTreeSet::new();
    for entry in entries {
        let Ok(entry) = entry else { return folders.into_iter().chain(stored).collect() };
        let inside = |folder: &String| entry.path.strip_prefix(folder.as_bytes()).is_some_and(|r| r.starts_with(b"/"));
        while let Some(found) = folders.iter().find(|folder| inside(folder)).cloned() {
            folders.remove(&found);
            stored.insert(found);
        }
        if folders.is_empty() {
            break;
        }
    }
    stored
}

/// Other sources of this node that are in it, held files, and would be refused now.
fn sources_in(pass: Pass<'_>, source: &Source, live: &Path, left_out: &ExcludeFilter) -> Vec<UnknownPath> {
    let zone = pass.zone;
    let state = zone.state();
    let me = zone.node();
    let others = state.sources.values().filter(|s| s.id != source.id && state.can_read(me, s));
    let lost = |other: &Source| {
        // One that cannot be followed is elsewhere, or nowhere.
        let place = &pass.followed.follow(&place_of(state, me, other).ok()?)?.path;
        let path = place.strip_prefix(live).ok().filter(|p| !p.as_os_str().is_empty())?;
        let is_seen = is_read(live, place, &|inside| left_out(inside, true));
        (is_seen && is_odd(zone, other, place)).then(|| UnknownPath {
            path: path.as_os_str().as_bytes().to_vec(),
            why: t!(
                "the source {} is no longer the same as before: {}",
                source_path(other).display(),
                say_so(zone, source)
            ),
            mount: None,
        })
    };
    others.filter_map(lost).collect()
}

/// Whether a source held files, and has none now or is on another file system.
fn is_odd(zone: &Zone, source: &Source, place: &Path) -> bool {
    let state = zone.state();
    let me = zone.node();
    let files = files_of(state, source.id);
    if files == 0 && source.last_entries <= 1 {
        return false;
    }
    let moved = || {
        let known = as_led(state, me, source);
        let now = mounts_of_path(place, source.one_file_system).ok()?;
        away(place, known.grounds.get(&me)?, &now, files)
    };
    !holds(place, 1) || moved().is_some()
}
