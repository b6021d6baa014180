//! The current state of a source may no longer show all corruption. A user or a virus scanner deletes leftovers, and an
//! undo can be interrupted. Those files would then never get their good versions.
//!
//! So the backups that found corruption are searched too, and their corrupted files are added. A file whose old name
//! has other content by now is left alone, because that may be new work.

use std::collections::{BTreeSet, HashSet};
use std::path::Path;

use zoneward_backup::journal::changes::of_catalog;
use zoneward_backup::ransomware::{self, CorruptedFile, RansomwareDamage, StoredSource, StoredVersions};
use zoneward_model::retention::alarms::Alarm;
use zoneward_sectors::tree::entry::Entry;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::ransomware_leftovers::OldName;

const GONE_MAX: usize = 10_000;

/// Adds the corrupted files of the backups that found corruption, unless they are repaired. `folder` is the live one.
pub(super) fn add_stored(
    zone: &Zone,
    alarm: &Alarm,
    backups: &[StoredSource<'_>],
    versions: &StoredVersions<'_>,
    folder: Option<&Path>,
    found: &mut RansomwareDamage,
) -> Result<(), ZoneError> {
    let mut known: HashSet<Vec<u8>> = found.files.iter().map(|file| file.good.path.clone()).collect();
    let mut unjudged: HashSet<Vec<u8>> = found.left_alone().cloned().collect();
    unjudged.extend(found.unrelated.iter().map(|(path, _)| path.clone()));
    // Each stretch of backups ends just before one that found corruption.
    let mut start = 0;
    let mut stretches = Vec::new();
    for (at, (checkpoint, task)) in backups.iter().enumerate() {
        if checkpoint.seq >= alarm.seq && task.stats.finding.is_some() {
            stretches.push(start..at);
            start = at;
        }
    }
    for stretch in stretches.into_iter().rev() {
        let mut then = zone.catalogs(&zone.opener()).entries(&backups[stretch.end].1.layers)?;
        let stored = ransomware::in_history(versions, &backups[stretch.clone()], &mut then)?;
        for mut file in stored.files {
            let is_cleared = file.remains.as_ref().is_some_and(|remains| found.cleared.contains(remains));
            if is_cleared || file.good.looks_odd() || known.contains(&file.good.path) {
                continue;
            }
            // Leftovers count only if they still exist, under a name of their own.
            if let Some(remains) = &file.remains
                && (*remains == file.good.path || !unjudged.contains(remains))
            {
                file.remains = None;
            }
            if is_unmended(&file, folder, found) {
                known.insert(file.good.path.clone());
                if let Some(remains) = &file.remains {
                    unjudged.remove(remains);
                }
                unjudged.remove(&file.good.path);
                file.good_at.backup += stretch.start;
                found.files.push(file);
            } else if is_excluded(&file.good, folder, found) && !unjudged.contains(&file.good.path) {
                unjudged.insert(file.good.path.clone());
                found.unjudged.push(file.good.path);
            }
        }
        for (path, entry) in stored.folders {
            found.folders.entry(path).or_insert(entry);
        }
    }
    found.unjudged.retain(|path| unjudged.contains(path));
    found.without_backup.retain(|path| unjudged.contains(path));
    found.unrelated.retain(|(path, _)| unjudged.contains(path));
    Ok(())
}

/// Whether a file is on the disk, and the scan has excluded it.
fn is_excluded(file: &Entry, folder: Option<&Path>, found: &RansomwareDamage) -> bool {
    let Some(folder) = folder else { return false };
    !found.is_present(&file.path) && OldName::of(folder, file) != OldName::Free
}

/// Whether a file that was corrupted earlier still needs its good version, or its leftover moved aside.
fn is_unmended(file: &CorruptedFile, folder: Option<&Path>, found: &RansomwareDamage) -> bool {
    let Some(folder) = folder else { return !found.is_present(&file.good.path) };
    match OldName::of(folder, &file.good) {
        OldName::Free => true,
        OldName::Restored => file.remains.is_some(),
        OldName::Taken => false,
    }
}

/// The first files of the last good backup that are gone without a leftover. It is unknown who deleted them.
///
/// If several new files of random data have their sizes, those may be the leftovers in another folder, and count as
/// unchecked.
pub(super) fn gone(
    zone: &Zone,
    alarm: &Alarm,
    backups: &[StoredSource<'_>],
    folder: Option<&Path>,
    found: &mut RansomwareDamage,
) -> Result<Vec<Vec<u8>>, ZoneError> {
    let good_seq = alarm.good.map_or(0, |good| good.seq);
    let Some((_, good)) = backups.iter().rfind(|(checkpoint, _)| checkpoint.seq <= good_seq) else {
        return Ok(Vec::new());
    };
    let coming: HashSet<&[u8]> = found.files.iter().map(|file| &file.good.path[..]).collect();
    let mut all = Vec::new();
    let mut sizes = BTreeSet::new();
    for entry in zone.catalogs(&zone.opener()).entries(&good.layers)? {
        let entry = entry.map_err(of_catalog)?;
        let stays_missing = found.misses(&entry) && !coming.contains(&entry.path[..]);
        if stays_missing && all.len() < GONE_MAX && !is_excluded(&entry, folder, found) {
            sizes.insert(entry.meta.size);
            all.push(entry.path);
        }
    }
    let fits = |size: u64| sizes.range(size.saturating_sub(1024 + size / 256)..=size).next().is_some();
    let remains = Vec::from_iter(found.unrelated.iter().filter(|(_, size)| fits(*size)).map(|(path, _)| path.clone()));
    if remains.len().min(all.len()) as u64 >= ransomware::alarm_threshold(0) {
        found.unjudged.extend(remains);
    }
    Ok(all)
}
