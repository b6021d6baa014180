//! A node takes a source over after `recover`, `node replace`, `invite --as` or a move. The source may then be empty
//! there, half restored, or an older copy. Its first backup must not make that the newest version.
//!
//! So the first backup of a source on a node gets stricter checks. Files are compared with the last backup, and are
//! refused if they are missing or older. Where the age is unknown, [`backup_in_doubt`] names the backup that may be
//! newer. A restore relaxes the checks through [`note_back`].

use std::collections::BTreeSet;
use std::path::Path;

use zoneward_model::records::{Source, TaskState};
use zoneward_model::sources::workloads::Workload;
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::scan::diff::DiffCounts;
use zoneward_zone::Zone;
use zoneward_zone::device_records::{DeviceRecords, LostItem};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, files};

use super::{last_backup, refusal};
use crate::kinds::folder::mounts::holds;
use crate::survey::Survey;
use crate::{files_of, source_path};

pub(super) const UNRESTORED: &str = "most of its backed-up data is missing on its new node: restore it first";
const HALF_RESTORED: &str = "some of its backed-up files have not been restored on its new node: restore them first";
const OLDER_COPY: &str = "some of its files on its new node are older than the backed-up versions: restore them first";
const UNDATED_COPY: &str = "most of its files on its new node have lost their original timestamps, so they may be an outdated copy: restore \
     them first";
const CLOSED_BACKUP: &str = "it may be an outdated copy, and only the owner can compare it with its last checkpoint: \
     restore it first, with --with-owner-key";

/// Whether this node has never backed a source up. One that all nodes share is new only after a recovery.
pub(super) fn is_new_here(zone: &Zone, source: &Source) -> bool {
    // A backup records the mounts for the node that has read the source.
    let was_read_here = source.grounds.contains_key(&zone.node());
    let is_of_all_devices = source.nodes.is_empty();
    if was_read_here || (is_of_all_devices && !source.grounds.is_empty()) {
        return false;
    }
    !has_offline_backup(zone, source)
}

/// Whether this node has read a source in an offline backup. Such a backup records no mounts.
fn has_offline_backup(zone: &Zone, source: &Source) -> bool {
    let me = zone.node();
    for checkpoint in zone.state().checkpoints.values() {
        if checkpoint.node != me || checkpoint.rewrite.is_some() {
            continue;
        }
        for task in &checkpoint.tasks {
            let is_offline_backup = task.source == source.id && task.state == TaskState::Done && task.side.is_some();
            // This node may have compacted its predecessor's journal, without reading the source.
            let is_of_other_device = task.base.as_ref().is_some_and(|base| base.node != me);
            if is_offline_backup && !is_of_other_device {
                return true;
            }
        }
    }
    false
}

/// Whether a scan lacks most entries of the last backup.
pub(super) fn is_most_gone(zone: &Zone, source: &Source, scan: &Survey) -> bool {
    let files = files_of(zone.state(), source.id);
    files > 0 && scan.scanned.counts.gone > source.last_entries.max(files) / 2
}

fn list(home: &Path) -> HomeFile<BTreeSet<SourceId>> {
    HomeFile::of(&files::SOURCES_BACK, home)
}

/// The sources that were passed to [`note_back`], and that have had no backup since.
pub fn noted_back(home: &Path) -> BTreeSet<SourceId> {
    list(home).load_if_readable().unwrap_or_default()
}

/// Notes that the files of these sources are restored. A few may then be deleted before the first backup here.
pub fn note_back(zone: &Zone, sources: &[SourceId]) -> Result<(), ZoneError> {
    let awaits_first_backup = |id: &SourceId| match zone.state().sources.get(id) {
        Some(source) => is_new_here(zone, source),
        None => false,
    };
    if !sources.iter().any(awaits_first_backup) {
        return Ok(());
    }
    let mut all = noted_back(zone.home.dir());
    all.extend(sources);
    all.retain(awaits_first_backup);
    Ok(list(zone.home.dir()).store(&all)?)
}

/// The number of the backup that may be newer than a source which has passed the checks for its new node. The age of a
/// database or an image is unknown, and a clone of an older disk looks like a folder from which files were deleted.
pub fn backup_in_doubt(zone: &Zone, source: &Source, counts: &DiffCounts) -> Option<u64> {
    let state = zone.state();
    if !is_new_here(zone, source) || was_mirror(zone, source) || noted_back(zone.home.dir()).contains(&source.id) {
        return None;
    }
    let is_shared = source.nodes.iter().any(|id| *id != zone.node() && state.nodes.contains_key(id));
    let is_import = source.taken_ms.is_some();
    if is_shared || is_import || source.is_piped() {
        return None;
    }
    let may_be_older = match source.workload() {
        None if state.is_folder(source) => {
            let lacks_files = counts.gone > 0 || counts.files < files_of(state, source.id);
            lacks_files && counts.dropped.is_empty()
        }
        // A bucket outside the zone's store and a remote source are on another computer, which was not replaced.
        None if !state.is_in_store(source) => false,
        Some(Workload::Remote(_)) => false,
        _ => {
            let differs = counts.new + counts.changed + counts.gone > 0;
            differs && !is_settled(zone, source)
        }
    };
    if !may_be_older {
        return None;
    }
    Some(state.newest_version_or_part(source.id)?.seq)
}

/// Whether disaster recovery has restored a source, or the user has abandoned its content.
fn is_settled(zone: &Zone, source: &Source) -> bool {
    let content = LostItem::Content(source.id);
    let records = DeviceRecords::read(zone.home.dir());
    records.losses().any(|(_, loss)| loss.heir == Some(zone.node()) && loss.settled.contains(&content))
}

/// Whether a switch or a takeover has made this node's mirror the live folder.
pub(super) fn was_mirror(zone: &Zone, source: &Source) -> bool {
    source.mirrors.moves.last().is_some_and(|last| last.to == zone.node())
}

/// Whether this node's mirror took a source over, and the newest backup was made from the old node's journal. The
/// takeover has reported the recovery points that it skipped.
fn lacks_only_moments(zone: &Zone, source: &Source) -> bool {
    if !was_mirror(zone, source) {
        return false;
    }
    let Some((_, task)) = last_backup(zone, source) else { return false };
    task.base.as_ref().is_some_and(|base| base.taken.is_some())
}

/// Whether a folder has moved to this node, and neither a restore nor a mirror has put its files there.
pub fn may_be_older_copy(zone: &Zone, source: &Source) -> bool {
    zone.state().is_folder(source)
        && is_new_here(zone, source)
        && !was_mirror(zone, source)
        && !noted_back(zone.home.dir()).contains(&source.id)
}

/// Refuses a node's first backup of a source that it took over, if stored files are missing or older there.
pub(super) fn refuse_missing_files(zone: &Zone, source: &Source, scan: &Survey) -> Result<(), ZoneError> {
    if !is_new_here(zone, source) {
        return Ok(());
    }
    let files = files_of(zone.state(), source.id);
    let is_most_gone = is_most_gone(zone, source, scan) && !lacks_only_moments(zone, source);
    if !zone.state().is_folder(source) {
        return if is_most_gone { Err(refusal(source, UNRESTORED)) } else { Ok(()) };
    }
    // A backup without a base finds nothing gone, so the files are counted too.
    if is_most_gone || (files > 0 && !holds(&scan.live, files.div_ceil(2))) {
        return Err(ZoneError::SourceUnrestored { path: source_path(source) });
    }
    if !may_be_older_copy(zone, source) {
        return Ok(());
    }
    if needs_owner_key(zone, source) {
        return Err(refusal(source, CLOSED_BACKUP));
    }
    match flaw_of_copy(&scan.scanned.counts, files, has_later_moments(zone, source)) {
        Some(why) => Err(refusal(source, why)),
        None => Ok(()),
    }
}

/// Whether the last backup is intact, but this node cannot open its catalog.
fn needs_owner_key(zone: &Zone, source: &Source) -> bool {
    let Some((_, last)) = last_backup(zone, source) else { return false };
    let is_open = zone.catalogs(&zone.opener()).are_open(&last.layers);
    !is_open && zone.state().gone_under(&last.layers).is_empty()
}

/// The reason why a folder that no restore has filled may be older than its last backup, if there is one. `counts` are
/// those of its scan against that backup.
fn flaw_of_copy(counts: &DiffCounts, stored_files: u64, has_later_moments: bool) -> Option<&'static str> {
    if counts.older > 0 {
        return Some(OLDER_COPY);
    }
    // No copy can set an entry's ctime. So if any entry is unchanged, this is the stored folder itself.
    let entries = counts.files + counts.dirs + counts.others;
    let is_original = counts.new + counts.changed < entries;
    if is_original {
        return None;
    }
    if counts.gone > 0 && counts.dropped.is_empty() {
        return Some(HALF_RESTORED);
    }
    if has_later_moments {
        return Some(OLDER_COPY);
    }
    if counts.remade > stored_files / 2 {
        return Some(UNDATED_COPY);
    }
    None
}

/// Whether another node's journal has changes of a source that no backup holds, so that no scan can see them.
fn has_later_moments(zone: &Zone, source: &Source) -> bool {
    let state = zone.state();
    for (_, journal) in state.journals() {
        let is_of_other_device = journal.node != zone.node();
        let is_stored = !journal.on.is_empty();
        if is_of_other_device && is_stored && state.waiting_in(journal).any(|waiting| waiting.id == source.id) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_and_dated_copy_or_the_folder_itself_passes() {
        let copy = || DiffCounts { files: 10, dirs: 1, changed: 11, ..DiffCounts::default() };
        let original = || DiffCounts { changed: 10, ..copy() };
        for (counts, has_later_moments, wanted) in [
            (copy(), false, None),
            (copy(), true, Some(OLDER_COPY)),
            (DiffCounts { older: 1, ..copy() }, false, Some(OLDER_COPY)),
            (DiffCounts { gone: 1, ..copy() }, true, Some(HALF_RESTORED)),
            (DiffCounts { remade: 5, ..copy() }, false, None),
            (DiffCounts { remade: 6, ..copy() }, false, Some(UNDATED_COPY)),
            (DiffCounts { gone: 1, remade: 6, ..original() }, true, None),
            (DiffCounts { older: 1, ..original() }, false, Some(OLDER_COPY)),
        ] {
            assert_eq!(flaw_of_copy(&counts, 10, has_later_moments), wanted, "{counts:?} {has_later_moments}");
        }
    }
}
