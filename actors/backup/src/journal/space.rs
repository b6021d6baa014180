//! A journal can fill a target, and its compaction needs that space again. Then no backup can be stored, and forgetting
//! old ones does not help: the pending recovery points build on the newest. This module resolves that.
//!
//! A prune with the owner's consent also allows abandoning those points, for one day of trusted time and until the
//! source is read again. The backup then comes first: senders leave the freed space to it, and it deletes its node's
//! journals if they still do not fit. Nothing is abandoned while part of a source is unreadable, because the journal
//! may be its only copy.
//!
//! This needs a target that reports its free space, which S3 and WebDAV do not.

use std::collections::BTreeSet;

use zoneward_model::records::{Checkpoint, State, TaskState};
use zoneward_model::sources::continuous::RecoveryPointBase;
use zoneward_model::sources::target_choice::TargetChoice;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, CopyId, SourceId, TargetId, ZoneAlias};
use zoneward_sectors::journal::RecoveryPoint;
use zoneward_targets::{JournalSupport, Op, Target, TargetError};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::io_at;
use zoneward_zone::util::log::dropped;

use super::files::{StoredJournal, path_in};
use super::spool::JournalSpool;
use super::timeline::Timeline;

/// The owner's prune counts for this long, in trusted time.
const CONSENT_MS: u64 = 24 * 3_600_000;
/// With less space no backup fits anyway, so nothing is abandoned. Bytes.
const SPACE_MIN: u64 = 1 << 20;
/// While a backup is awaited, journals are sent only to a target with this many times their bytes free: for them, their
/// compaction and the backup.
const SPACE_FACTOR: u64 = 3;

pub(crate) const GIVEN_UP: &str = "no target had space for them even after the owner's prune, so they were discarded";

/// The complete prunes with the owner's consent that still count.
fn owners_prunes(state: &State) -> impl Iterator<Item = &Checkpoint> {
    let credit_ms = state.zone.as_ref().map_or(0, |zone| zone.credit_ms);
    state.checkpoints.values().filter(move |checkpoint| {
        let Some(rewrite) = &checkpoint.rewrite else { return false };
        let is_owners_prune = checkpoint.is_prune() && rewrite.much;
        let is_recent = credit_ms.saturating_sub(checkpoint.credit_ms) < CONSENT_MS;
        is_owners_prune && checkpoint.is_complete() && is_recent
    })
}

pub(super) fn has_owners_prune(state: &State) -> bool {
    owners_prunes(state).next().is_some()
}

/// When the owner last pruned while this base was its source's newest.
pub(crate) fn pruned_ms(state: &State, base: CheckpointId) -> Option<u64> {
    let has_base = |c: &&Checkpoint| c.tasks.iter().filter_map(|task| task.base.as_ref()).any(|held| held.id == base);
    owners_prunes(state).filter(has_base).filter_map(|c| c.finished_ms).max()
}

/// Whether the owner has pruned since a source was last read.
pub(crate) fn awaits_backup(state: &State, source: SourceId) -> bool {
    let Some(newest) = state.newest() else { return false };
    let Some(task) = newest.tasks.iter().find(|task| task.source == source) else { return false };
    let Some(base) = &task.base else { return false };
    pruned_ms(state, base.id).is_some()
}

/// Whether a journal's writer may be abandoning it, and all that follow.
pub(super) fn may_go(state: &State, journal: &StoredJournal) -> bool {
    let sources: BTreeSet<SourceId> = journal.notes.iter().map(|(_, note)| note.source).collect();
    sources.into_iter().any(|source| awaits_backup(state, source))
}

/// Whether a journal has a recovery point that was pending when the owner pruned.
fn predates_prune(state: &State, journal: &StoredJournal) -> bool {
    let mut first_of_each_run: Vec<&RecoveryPoint> = journal.moments().map(|(_, moment)| moment).collect();
    first_of_each_run.dedup_by_key(|moment| moment.run);
    for moment in first_of_each_run {
        if let Some(pruned_ms) = pruned_ms(state, moment.base)
            && moment.at_ms <= pruned_ms
        {
            return true;
        }
    }
    false
}

/// Whether a recovery point builds on a deleted backup. Its base may also be unknown because it has not reached the
/// zone yet. But then no known base was read after the run began, as the run's rank shows.
pub(super) fn has_lost_base(bases: &[RecoveryPointBase], moment: &RecoveryPoint) -> bool {
    let is_known = bases.iter().any(|base| base.id == moment.base);
    let has_later_base = bases.iter().any(|base| base.read_ms > moment.rank);
    !is_known && has_later_base
}

/// Refuses to send journals into the space that the owner has freed for a backup.
pub(super) fn leave_to_backup(zone: &Zone, spool: &JournalSpool, target: &dyn Target) -> Result<(), TargetError> {
    let state = zone.state();
    if !has_owners_prune(state) {
        return Ok(());
    }
    let journals = spool.journals();
    let blocking = journals.iter().find(|journal| journal.sources().into_iter().any(|id| awaits_backup(state, id)));
    let Some(journal) = blocking else { return Ok(()) };
    let Some(free) = target.capabilities().free_bytes else { return Ok(()) };
    if free / SPACE_FACTOR < spool.bytes() {
        let source = std::io::ErrorKind::StorageFull.into();
        return Err(TargetError::Full { op: Op::Write, what: format!("journal {}", journal.id), source });
    }
    Ok(())
}

/// The free bytes of a target, once the files that nothing needs are deleted.
fn space_on(state: &State, id: TargetId, target: &dyn Target) -> u64 {
    let Some(free) = target.capabilities().free_bytes else { return u64::MAX };
    let unneeded = state.copies.values().filter(|copy| copy.target == id && copy.unneeded.is_some());
    free.saturating_add(unneeded.map(|copy| copy.stored_len).sum())
}

/// The journals with pending recovery points of these sources.
fn waiting<'t>(timeline: &'t Timeline, sources: &BTreeSet<SourceId>) -> Vec<&'t StoredJournal> {
    let runs = timeline.runs.iter().filter(|run| sources.contains(&run.source));
    let places: BTreeSet<usize> = runs.flat_map(|run| &run.unfolded).map(|(at, _)| *at).collect();
    places.into_iter().filter_map(|at| timeline.journals.get(at)).collect()
}

/// True if no available chosen target can compact these journals and keep a quarter of its space, and one has space
/// without them.
fn are_in_the_way(zone: &Zone, journals: &[&StoredJournal], choice: &TargetChoice) -> bool {
    let len: u64 = journals.iter().filter_map(|journal| journal.copies.iter().map(|copy| copy.len).max()).sum();
    let mut would_help = false;
    for known in zone.state().usable_of(choice) {
        let Some(target) = zone.target(known.id) else { continue };
        let space = space_on(zone.state(), known.id, &**target);
        let compaction_fits = len <= space / 4 * 3;
        if compaction_fits {
            return false;
        }
        let copies = journals.iter().flat_map(|journal| &journal.copies).filter(|copy| copy.place == known.id);
        let space_without_them = space.saturating_add(copies.map(|copy| copy.len).sum());
        if space_without_them >= SPACE_MIN {
            would_help = true;
        }
    }
    would_help
}

/// Whether some source's pending recovery points fit on none of its targets, as far as this node knows.
pub fn is_short(zone: &Zone) -> bool {
    let timeline = Timeline::read(zone);
    let mut sources = zone.state().sources.values();
    sources.any(|source| are_in_the_way(zone, &waiting(&timeline, &[source.id].into()), &source.targets))
}

/// Deletes this node's journals of the sources that a backup has `read`, if the owner's prune left no space for their
/// recovery points. Each source comes with whether all of it was seen. True if they are gone.
pub(crate) fn give_up(zone: &Zone, checkpoint: CheckpointId, read: &[(SourceId, bool)]) -> Result<bool, ZoneError> {
    let state = zone.state();
    let mut awaited = read.iter().filter(|(source, _)| awaits_backup(state, *source));
    let Some(first) = awaited.find_map(|(source, _)| state.sources.get(source)) else { return Ok(false) };
    let sources: BTreeSet<SourceId> = read.iter().map(|(source, _)| *source).collect();
    let timeline = Timeline::with_marks(zone, &[]);
    let is_own = |journal: &&StoredJournal| journal.writer() == Some(zone.node());
    let unfolded: Vec<&StoredJournal> = waiting(&timeline, &sources).into_iter().filter(is_own).collect();
    let has_consent = unfolded.iter().any(|journal| predates_prune(state, journal));
    if !has_consent || !are_in_the_way(zone, &unfolded, &first.targets) {
        return Ok(false);
    }
    let has_source = |journal: &&StoredJournal| journal.notes.iter().any(|(_, note)| sources.contains(&note.source));
    let going: Vec<&StoredJournal> = timeline.journals.iter().filter(is_own).filter(has_source).collect();
    // Other sources may share these journals, and lose their recovery points too.
    let affected: BTreeSet<SourceId> = going.iter().flat_map(|j| &j.notes).map(|(_, note)| note.source).collect();
    for source in affected {
        if !is_stored_again(zone, checkpoint, read, source) {
            return Ok(false);
        }
    }
    let mut ids: BTreeSet<CopyId> = going.iter().map(|journal| journal.id).collect();
    ids.extend(zone.give_up_journals(&sources));
    for id in &ids {
        let path = path_in(zone.home.dir(), *id);
        if path.exists() {
            fsx::remove_file(&path).map_err(io_at("remove", &path))?;
        }
    }
    for (id, target) in zone.targets().iter().filter(|(_, target)| target.journals().support() != JournalSupport::None)
    {
        // A failing target must not block the backup. The next try finds its copies again.
        dropped("remove a journal", remove_from(&**target, zone.keys().alias(*id), &ids));
    }
    tracing::warn!(journals = ids.len(), "moments are given up, because no target has room for them");
    Ok(true)
}

fn remove_from(target: &dyn Target, alias: ZoneAlias, journals: &BTreeSet<CopyId>) -> Result<(), TargetError> {
    for (id, _) in target.journals().lengths(alias)? {
        if journals.contains(&id) {
            target.journals().delete(alias, id)?;
        }
    }
    Ok(())
}

/// Whether a source's last changes will be stored without its journal. They will not if a part of it cannot be read.
fn is_stored_again(zone: &Zone, checkpoint: CheckpointId, read: &[(SourceId, bool)], source: SourceId) -> bool {
    if let Some((_, is_whole)) = read.iter().find(|(id, _)| *id == source) {
        return *is_whole;
    }
    let is_removed = !zone.state().sources.contains_key(&source);
    let mut tasks = zone.state().checkpoints.get(&checkpoint).into_iter().flat_map(|c| &c.tasks);
    let has_own_task = tasks.any(|task| task.source == source && task.state != TaskState::Carried);
    if is_removed || has_own_task {
        return true;
    }
    // A healthy follower records them again in a new run.
    zone.following().iter().any(|following| following.source == source && following.trouble.is_none())
}
