//! Ruin that the present state no longer shows. A person or a virus scanner deletes remains, and an undo can be cut.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use zoneward_backup::journal::changes::{Changes, of_catalog};
use zoneward_backup::ruin::{self, Ruin, RuinedFile, StoredSource};
use zoneward_consensus::alarms::Alarm;
use zoneward_sectors::entry::Entry;
use zoneward_sectors::extract::UNDER_WAY;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

/// The missing files that are named.
const GONE_MAX: usize = 10_000;

/// The present use of a ruined file's old name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OldName {
    /// Nothing, or what a cut restore leaves.
    Free,
    Restored,
    Taken,
}

impl OldName {
    /// Asks the disk, because a scan leaves excluded files out.
    pub fn of(folder: &Path, good: &Entry) -> Self {
        match folder.join(OsStr::from_bytes(&good.path)).symlink_metadata() {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Self::Free,
            Ok(meta) if meta.is_file() && (meta.len() == 0 || meta.mode() & 0o7777 == UNDER_WAY) => Self::Free,
            // FAT keeps only even seconds.
            Ok(meta) if meta.len() == good.meta.size && meta.mtime().abs_diff(good.meta.mtime.secs) <= 2 => {
                Self::Restored
            }
            _ => Self::Taken,
        }
    }
}

/// Adds the files of the backups that found ruin, unless they are mended. `folder` is the live one.
pub(super) fn add_stored(
    zone: &Zone,
    alarm: &Alarm,
    backups: &[StoredSource<'_>],
    moments: &Changes,
    folder: Option<&Path>,
    found: &mut Ruin,
) -> Result<(), ZoneError> {
    let mut known: HashSet<Vec<u8>> = found.files.iter().map(|file| file.good.path.clone()).collect();
    let mut unjudged: HashSet<Vec<u8>> = found.unjudged.iter().cloned().collect();
    let mut start = 0;
    let mut stretches = Vec::new();
    for (at, (c, task)) in backups.iter().enumerate() {
        if c.seq >= alarm.seq && task.stats.finding.is_some() {
            stretches.push(start..at);
            start = at;
        }
    }
    for stretch in stretches.into_iter().rev() {
        let mut then = zone.catalogs(&zone.opener()).entries(&backups[stretch.end].1.layers)?;
        let stored = ruin::in_history(zone, &backups[stretch.clone()], Some(moments), &mut then)?;
        for mut file in stored.files.into_iter().filter(|file| !file.good.looks_odd()) {
            file.remains.take_if(|path| *path == file.good.path || !unjudged.contains(path));
            if is_unmended(&file, folder, found) && known.insert(file.good.path.clone()) {
                if let Some(remains) = &file.remains {
                    unjudged.remove(remains);
                }
                unjudged.remove(&file.good.path);
                file.good_at.backup += stretch.start;
                found.files.push(file);
            } else if is_excluded(&file.good, folder, found)
                && !known.contains(&file.good.path)
                && unjudged.insert(file.good.path.clone())
            {
                found.unjudged.push(file.good.path);
            }
        }
        for (path, entry) in stored.folders {
            found.folders.entry(path).or_insert(entry);
        }
    }
    found.unjudged.retain(|path| unjudged.contains(path));
    Ok(())
}

/// Whether a file is on the disk, and the scan has left it out.
fn is_excluded(file: &Entry, folder: Option<&Path>, found: &Ruin) -> bool {
    !found.is_present(&file.path) && folder.is_some_and(|folder| OldName::of(folder, file) != OldName::Free)
}

fn is_unmended(file: &RuinedFile, folder: Option<&Path>, found: &Ruin) -> bool {
    match folder.map(|folder| OldName::of(folder, &file.good)) {
        Some(OldName::Free) => true,
        Some(OldName::Restored) => file.remains.is_some(),
        Some(OldName::Taken) => false,
        None => !found.is_present(&file.good.path),
    }
}

/// The first files of the last good backup that have gone without remains. Nobody can tell who has deleted them.
pub(super) fn gone(
    zone: &Zone,
    alarm: &Alarm,
    backups: &[StoredSource<'_>],
    folder: Option<&Path>,
    found: &Ruin,
) -> Result<Vec<Vec<u8>>, ZoneError> {
    let good_seq = alarm.good.map_or(0, |good| good.seq);
    let Some((_, good)) = backups.iter().rfind(|(c, _)| c.seq <= good_seq) else { return Ok(Vec::new()) };
    let coming: HashSet<&[u8]> = found.files.iter().map(|file| &file.good.path[..]).collect();
    let mut all = Vec::new();
    for entry in zone.catalogs(&zone.opener()).entries(&good.layers)? {
        let entry = entry.map_err(of_catalog)?;
        if found.misses(&entry)
            && !coming.contains(&entry.path[..])
            && all.len() < GONE_MAX
            && !is_excluded(&entry, folder, found)
        {
            all.push(entry.path);
        }
    }
    Ok(all)
}
