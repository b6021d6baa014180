//! A disk that is not mounted leaves an empty or outdated folder, and a backup would record its files as deleted.
//!
//! So a folder's file systems and its number of files are compared with those of its last backup. A folder that is
//! empty, is on another disk, or is wholly excluded now is refused. The user then decides whether its files are gone.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use zoneward_model::records::{Source, SourceMounts};
use zoneward_sectors::scan::diff::{DiffCounts, DropReason};
use zoneward_sectors::scan::walk::{ExcludeFilter, SkipReason};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::mounts::probe::is_read;

use super::exclude_rules::all_left_out;
use super::unknown_paths::stored_in;
use crate::excludes::left_out;
use crate::kinds::folder::mounts::{away, emptied, holds, mounts_of_path};
use crate::link::as_led;
use crate::survey::Survey;
use crate::{files_of, source_path};

/// Refuses a folder whose scan shows that it was emptied, exchanged or wholly excluded.
pub(super) fn check(zone: &Zone, source: &Source, scan: &Survey) -> Result<(), ZoneError> {
    let live = &scan.live;
    let counts = &scan.scanned.counts;
    if let Some(path) = &scan.newly_out
        && counts.files == 0
        && files_of(zone.state(), source.id) > 0
    {
        return Err(all_left_out(source, path));
    }
    let known = as_led(zone.state(), zone.node(), source);
    LastBackup::of(zone, &known, live, &scan.ground, &left_out(source)?).refuse_suspicious(live, &scan.ground, counts)
}

/// Fails if a folder lacks the files of its last backup as a disk that is not mounted does. A program must not start
/// there.
pub fn require_present(zone: &Zone, source: &Source, live: &Path) -> Result<(), ZoneError> {
    let now = mounts_of_path(live, source.one_file_system)?;
    let last = LastBackup::of(zone, &as_led(zone.state(), zone.node(), source), live, &now, &left_out(source)?);
    // There is no scan, so one file stands for all.
    let lacks_all_files = last.files > 0 && !holds(live, 1);
    let files = if lacks_all_files { 0 } else { 1 };
    last.refuse_suspicious(live, &now, &DiffCounts { files, ..DiffCounts::default() })
}

#[derive(Debug)]
struct LastBackup {
    path: PathBuf,
    /// The disk that it was on, if this node read it.
    ground: Option<SourceMounts>,
    /// Files and entries that it held.
    files: u64,
    entries: u64,
}

impl LastBackup {
    /// A mount inside counts if it is persistent, is read now and held something. All others may come and go.
    fn of(zone: &Zone, source: &Source, live: &Path, now: &SourceMounts, left_out: &ExcludeFilter) -> Self {
        let ground = source.grounds.get(&zone.node()).map(|was| {
            let was = was.keeping(|mount| is_read(live, &live.join(&mount.path), &|inside| left_out(inside, true)));
            let lost: BTreeSet<String> = emptied(live, &was, now).map(|mount| mount.path.clone()).collect();
            let bare = &lost - &stored_in(zone, source, lost.clone());
            was.keeping(|mount| mount.is_persistent && !bare.contains(&mount.path))
        });
        let files = files_of(zone.state(), source.id);
        Self { path: source_path(source), ground, files, entries: source.last_entries }
    }

    /// Refuses a source that held files and is empty now, or is elsewhere.
    fn refuse_suspicious(self, live: &Path, now: &SourceMounts, counts: &DiffCounts) -> Result<(), ZoneError> {
        if let Some(ground) = &self.ground
            && let Some((at, was, now)) = away(live, ground, now, self.files)
        {
            return Err(ZoneError::DiskChanged { path: self.path, at, was, now });
        }
        // Directories and links alone are what is left of a mount, or of a deletion.
        let has_no_files = counts.files == 0 && counts.unread == 0;
        let handed_over =
            counts.dropped.iter().find(|dropped| dropped.why == DropReason::Skipped(SkipReason::Restricted));
        if counts.restricted > 0 && self.files <= handed_over.map_or(0, |dropped| dropped.files) {
            // All its files belong to stricter sources.
            return Ok(());
        }
        let has_lost_all_entries = counts.files + counts.dirs + counts.others <= 1 && self.entries > 1;
        if has_no_files && (self.files > 0 || has_lost_all_entries) {
            return Err(ZoneError::SourceEmpty { path: self.path, held: self.entries });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ground(mount: &str) -> SourceMounts {
        serde_json::from_value(serde_json::json!({"mount": mount})).unwrap()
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
            let counts = DiffCounts { files: 1, dirs: 1, ..DiffCounts::default() };
            let refused = before.refuse_suspicious(dir.path(), &now, &counts);
            let is_asked = matches!(refused, Err(ZoneError::DiskChanged { .. }));
            assert_eq!((is_asked, refused.is_err()), (asked, asked), "{was} → {now:?}: {files} → {left}");
        }
    }
}
