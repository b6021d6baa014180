//! A source on a device that has taken it over, after `recover`, `node replace`, `invite --as` or a move.

use std::collections::BTreeSet;
use std::path::Path;

use zoneward_consensus::model::{Source, Task, TaskState};
use zoneward_consensus::workloads::Workload;
use zoneward_sectors::diff::Counts;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::Zone;
use zoneward_zone::device_records::{DeviceRecords, Item};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, files};

use super::{last_backup, refusal};
use crate::folder::mounts::holds;
use crate::survey::Survey;
use crate::{files_of, source_path};

pub(super) const UNRESTORED: &str = "it lacks most of its stored data on its new device: restore it first";
const HALF_RESTORED: &str = "some of its stored files are not back on its new device: restore them first";
const OLDER_COPY: &str = "some of its files on its new device are older than the stored ones: restore them first";
const UNDATED_COPY: &str =
    "most of its files on its new device have lost their times, so they may be an older copy: restore them first";
const CLOSED_BACKUP: &str = "only the owner can compare it with its last backup, so it may be an older copy: restore it first, with --with-owner-key";

/// Whether this device has never backed a source up. One that all devices share is new only after a recovery.
pub(super) fn is_new_here(zone: &Zone, source: &Source) -> bool {
    let me = zone.node();
    let has_ground = source.grounds.contains_key(&me) || (source.nodes.is_empty() && !source.grounds.is_empty());
    // The zone takes no ground from a side backup.
    let is_read_aside = |task: &Task| {
        // This device may have folded the journal of the one before it.
        let is_own = task.base.as_ref().is_none_or(|base| base.node == me);
        task.source == source.id && task.state == TaskState::Done && task.side.is_some() && is_own
    };
    let mut own = zone.state().checkpoints.values().filter(|c| c.node == me && c.rewrite.is_none());
    !has_ground && !own.any(|c| c.tasks.iter().any(is_read_aside))
}

/// Whether a scan lacks most entries of the last backup.
pub(super) fn is_most_gone(zone: &Zone, source: &Source, scan: &Survey) -> bool {
    let files = files_of(zone.state(), source.id);
    files > 0 && scan.scanned.counts.gone > source.last_entries.max(files) / 2
}

fn list(home: &Path) -> HomeFile<BTreeSet<SourceId>> {
    HomeFile::of(&files::SOURCES_BACK, home)
}

/// The sources that [`note_back`] was told of, and that have had no backup since.
pub fn noted_back(home: &Path) -> BTreeSet<SourceId> {
    list(home).load_if_readable().unwrap_or_default()
}

/// Notes that the files of these sources are in their places. A few may then go before the first backup here.
pub fn note_back(zone: &Zone, sources: &[SourceId]) -> Result<(), ZoneError> {
    let waits = |id: &SourceId| zone.state().sources.get(id).is_some_and(|source| is_new_here(zone, source));
    if !sources.iter().any(waits) {
        return Ok(());
    }
    let mut all = noted_back(zone.home.dir());
    all.extend(sources);
    all.retain(waits);
    Ok(list(zone.home.dir()).store(&all)?)
}

/// The number of the backup that may be newer than a source which has passed the checks for its new device. Nothing tells
/// the age of a database or an image, and a clone of an older disk looks like a folder from which files were deleted.
pub fn backup_in_doubt(zone: &Zone, source: &Source, counts: &Counts) -> Option<u64> {
    let state = zone.state();
    if !is_new_here(zone, source) || was_mirror(zone, source) || noted_back(zone.home.dir()).contains(&source.id) {
        return None;
    }
    let is_shared = source.nodes.iter().any(|id| *id != zone.node() && state.nodes.contains_key(id));
    let may_be_older = match source.workload() {
        _ if is_shared || source.is_piped() || source.taken_ms.is_some() => false,
        None if state.is_folder(source) => {
            let lacks_files = counts.gone > 0 || counts.files < files_of(state, source.id);
            lacks_files && counts.dropped.is_empty()
        }
        // These lie on another computer, which was not replaced.
        None if !state.is_in_store(source) => false,
        Some(Workload::Remote(_)) => false,
        _ => counts.new + counts.changed + counts.gone > 0 && !is_settled(zone, source),
    };
    if may_be_older { Some(state.newest_version_or_part(source.id)?.seq) } else { None }
}

/// Whether the list after a loss has brought a source back, or a person has given its content up.
fn is_settled(zone: &Zone, source: &Source) -> bool {
    let content = Item::Content(source.id);
    let records = DeviceRecords::read(zone.home.dir());
    records.losses().any(|(_, loss)| loss.heir == Some(zone.node()) && loss.settled.contains(&content))
}

/// Whether a switch or a takeover has made this device's mirror the live folder.
fn was_mirror(zone: &Zone, source: &Source) -> bool {
    source.mirrors.moves.last().is_some_and(|last| last.to == zone.node())
}

/// Whether this device's mirror took a source over, and the newest backup was made of the old device's journal. The
/// takeover has said which of those moments it left out.
fn lacks_only_moments(zone: &Zone, source: &Source) -> bool {
    let is_of_journal = |task: &Task| task.base.as_ref().is_some_and(|base| base.taken.is_some());
    was_mirror(zone, source) && last_backup(zone, source).is_some_and(|(_, task)| is_of_journal(task))
}

/// Whether a folder has come to this device, and neither a restore nor a mirror has put its files there.
pub fn may_be_older_copy(zone: &Zone, source: &Source) -> bool {
    zone.state().is_folder(source)
        && is_new_here(zone, source)
        && !was_mirror(zone, source)
        && !noted_back(zone.home.dir()).contains(&source.id)
}

/// Refuses a device's first backup of a source that it took over, if stored files are missing or older there.
pub(super) fn refuse_missing_files(zone: &Zone, source: &Source, scan: &Survey) -> Result<(), ZoneError> {
    if !is_new_here(zone, source) {
        return Ok(());
    }
    let counts = &scan.scanned.counts;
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
    if let Some((_, last)) = last_backup(zone, source)
        && !zone.catalogs(&zone.opener()).are_open(&last.layers)
        && zone.state().gone_under(&last.layers).is_empty()
    {
        return Err(refusal(source, CLOSED_BACKUP));
    }
    if counts.older > 0 {
        return Err(refusal(source, OLDER_COPY));
    }
    // A restore cannot set an entry's time of change. If one has its stored time, this is the stored folder itself.
    let is_copy = counts.new + counts.changed >= counts.files + counts.dirs + counts.others;
    if !is_copy {
        return Ok(());
    }
    if counts.gone > 0 && counts.dropped.is_empty() {
        return Err(refusal(source, HALF_RESTORED));
    }
    if has_later_moments(zone, source) {
        return Err(refusal(source, OLDER_COPY));
    }
    if counts.remade > files / 2 {
        return Err(refusal(source, UNDATED_COPY));
    }
    Ok(())
}

/// Whether another device's journal has changes of a source that no backup holds, so that no scan can see them.
fn has_later_moments(zone: &Zone, source: &Source) -> bool {
    let state = zone.state();
    let mut of_others = state.journals().map(|(_, journal)| journal).filter(|journal| journal.node != zone.node());
    of_others.any(|journal| !journal.on.is_empty() && state.waiting_in(journal).any(|waiting| waiting.id == source.id))
}
