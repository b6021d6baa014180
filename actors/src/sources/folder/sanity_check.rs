//! Detects a source that has changed suspiciously. A person decides whether its files are gone or only their disk.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use zoneward_consensus::model::{CheckpointKind, Source, SourceMounts};
use zoneward_sectors::diff::Counts;
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::walk::Filter;

use crate::sources::folder::mounts::{away, emptied, files_of, holds, with_mounts};
use crate::sources::{source_path};
use crate::mounts::probe::is_read;
use crate::zone::Zone;
use crate::zone::errors::ZoneError;

/// A source as it was at its last backup.
#[derive(Debug)]
pub(super) struct LastBackup {
    path: PathBuf,
    /// The disk that it lay on, if this node read it.
    ground: Option<SourceMounts>,
    /// Files and entries that it held.
    files: u64,
    entries: u64,
}

impl LastBackup {
    /// A mount inside counts if it is read now and held something. All others may come and go.
    pub fn of(zone: &Zone, source: &Source, live: &Path, now: &SourceMounts, left_out: &Filter) -> Self {
        let ground = source.grounds.get(&zone.node()).map(|was| {
            let was = with_mounts(was, |b| is_read(live, &live.join(b), &|inside| left_out(inside, true)));
            let lost: BTreeSet<String> = emptied(live, &was, now).cloned().collect();
            let bare = bare(zone, source.id, lost);
            with_mounts(&was, |b| !bare.contains(b))
        });
        let files = files_of(zone.state(), source.id);
        Self { path: source_path(source), ground, files, entries: source.last_entries }
    }

    /// Refuses a source that held files and is empty now, or lies elsewhere.
    pub fn refuse_suspicious(self, live: &Path, now: &SourceMounts, c: &Counts) -> Result<(), ZoneError> {
        if let Some((at, was, now)) = self.ground.and_then(|was| away(live, &was, now, self.files)) {
            return Err(ZoneError::DiskChanged { path: self.path, at, was, now });
        }
        let nothing = c.files + c.dirs + c.others <= 1 && self.entries > 1;
        // Directories and links alone are what is left of a mount, or of a deletion.
        if c.files == 0 && c.unread == 0 && (nothing || self.files > 0) {
            return Err(ZoneError::SourceEmpty { path: self.path, held: self.entries });
        }
        Ok(())
    }
}

/// Refuses a device's first backup of a source that it took over, if most of the stored files are missing there.
pub(super) fn refuse_unrestored(zone: &Zone, source: &Source, live: &Path, c: &Counts) -> Result<(), ZoneError> {
    if source.nodes.is_empty() || source.grounds.contains_key(&zone.node()) {
        return Ok(());
    }
    let files = files_of(zone.state(), source.id);
    // A backup without a base finds nothing gone, so the files are counted too.
    if files > 0 && (c.gone > source.last_entries.max(files) / 2 || !holds(live, files.div_ceil(2))) {
        return Err(ZoneError::SourceUnrestored { path: source_path(source) });
    }
    Ok(())
}

/// Those of these folders in a source in which nothing was stored. None, if what was stored cannot be read here.
fn bare(zone: &Zone, source: SourceId, mut folders: BTreeSet<String>) -> BTreeSet<String> {
    let newest = zone.state().base_chain(source, CheckpointKind::Incremental);
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    if folders.is_empty() || !catalogs.are_open(&newest) {
        return BTreeSet::new();
    }
    let Ok(entries) = catalogs.entries(&newest) else { return BTreeSet::new() };
    for e in entries {
        let Ok(e) = e else { return BTreeSet::new() };
        let holds = |folder: &String| e.path.strip_prefix(folder.as_bytes()).is_some_and(|rest| rest.starts_with(b"/"));
        folders.retain(|folder| !holds(folder));
        if folders.is_empty() {
            break;
        }
    }
    folders
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ground(mount: &str) -> SourceMounts {
        SourceMounts { mount: mount.into(), below: Vec::new() }
    }

    #[test]
    fn a_part_of_a_disk_that_is_not_mounted_is_told_from_another_view_of_it() {
        let subvolume = "a plain directory (btrfs e76e41ada3dbce29)";
        let around = "a plain directory (btrfs e76e40a8a3dbce29)";
        let (bound, bare) = ("a mounted file system (xfs 1)", "a plain directory (xfs 1)");
        // Files before and now, and whether a person is asked.
        for (was, now, files, left, asked) in [
            (subvolume, around, 10, 4, true),
            (subvolume, around, 10, 5, false),
            (subvolume, subvolume, 10, 1, false),
            (bound, bare, 3, 1, true),
            (bound, bare, 3, 2, false),
            (bare, bound, 1, 1, false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            (0..left).for_each(|i| std::fs::write(dir.path().join(i.to_string()), "f").unwrap());
            let (path, ground, now) = (PathBuf::from("/s"), Some(ground(was)), ground(now));
            let before = LastBackup { path, ground, files, entries: files + 1 };
            // Files that a new pattern excludes still exist.
            let counts = Counts { files: 1, dirs: 1, ..Counts::default() };
            let refused = before.refuse_suspicious(dir.path(), &now, &counts);
            let is_asked = matches!(refused, Err(ZoneError::DiskChanged { .. }));
            assert_eq!((is_asked, refused.is_err()), (asked, asked), "{was} → {}: {files} → {left}", now.mount);
        }
    }
}
