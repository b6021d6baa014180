//! The way out when the moments that wait fit on no target (decision 0316).
//!
//! They keep their backup from being stored, and their journals take its room. After a prune by the owner, the backup
//! comes first: journals leave the freed room to it, and it gives up the moments if they still do not fit.

use std::collections::BTreeSet;

use zoneward_consensus::chosen::Choice;
use zoneward_consensus::continuous::Base;
use zoneward_consensus::model::{Checkpoint, State, TaskState};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, CopyId, SourceId, TargetId};
use zoneward_sectors::journal::Moment;
use zoneward_targets::{Journals, Op, Target, TargetError};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::io_at;
use zoneward_zone::log::dropped;

use super::files::{Journal, path_in};
use super::spool::Spool;
use super::timeline::Timeline;

/// For so long the owner's prune counts, in credited ms.
const WORD_MS: u64 = 24 * 3_600_000;
/// With less room no backup fits anyway, so nothing is given up. Bytes.
const ROOM_MIN: u64 = 1 << 20;
/// Journals are sent only to a target with so many times their bytes free: for them, their fold and the backup.
const ROOM_FACTOR: u64 = 3;

pub(crate) const GIVEN_UP: &str = "no target had room for them after the owner's prune, so they are given up";

fn owners_prunes(state: &State) -> impl Iterator<Item = &Checkpoint> {
    let now = state.zone.as_ref().map_or(0, |zone| zone.credit_ms);
    let is_owners = |c: &&Checkpoint| c.is_prune() && c.rewrite.as_ref().is_some_and(|rewrite| rewrite.much);
    let is_recent = move |c: &&Checkpoint| c.is_complete() && now.saturating_sub(c.credit_ms) < WORD_MS;
    state.checkpoints.values().filter(is_owners).filter(is_recent)
}

pub(super) fn has_owners_prune(state: &State) -> bool {
    owners_prunes(state).next().is_some()
}

/// When the owner last pruned while this base was its source's newest.
pub(crate) fn pruned_ms(state: &State, base: CheckpointId) -> Option<u64> {
    let has_base = |c: &&Checkpoint| c.tasks.iter().any(|task| task.base.as_ref().is_some_and(|b| b.id == base));
    owners_prunes(state).filter(has_base).filter_map(|c| c.finished_ms).max()
}

/// Whether the owner has pruned since a source was last read.
pub(crate) fn awaits_backup(state: &State, source: SourceId) -> bool {
    let task = state.newest().and_then(|c| c.tasks.iter().find(|task| task.source == source));
    task.and_then(|task| task.base.as_ref()).is_some_and(|base| pruned_ms(state, base.id).is_some())
}

/// Whether a journal's writer may be giving it up, and with it all that follow.
pub(super) fn may_go(state: &State, journal: &Journal) -> bool {
    let sources: BTreeSet<SourceId> = journal.notes.iter().map(|(_, note)| note.source).collect();
    sources.into_iter().any(|source| awaits_backup(state, source))
}

/// Whether a journal has a moment that was waiting when the owner pruned.
fn predates_prune(state: &State, journal: &Journal) -> bool {
    let mut firsts: Vec<&Moment> = journal.notes.iter().filter_map(|(_, note)| note.moment.as_ref()).collect();
    firsts.dedup_by_key(|moment| moment.run);
    firsts.iter().any(|moment| pruned_ms(state, moment.base).is_some_and(|ms| moment.at_ms <= ms))
}

/// Whether a moment builds on a backup that is deleted. One that the zone has not heard of yet is newer than its `bases`.
pub(super) fn has_lost_base<'a>(mut bases: impl Iterator<Item = &'a Base> + Clone, moment: &Moment) -> bool {
    bases.clone().all(|base| base.id != moment.base) && bases.any(|base| base.read_ms > moment.rank)
}

/// Refuses to send journals into the room that the owner has made for a backup.
pub(super) fn leave_to_backup(zone: &Zone, spool: &Spool, target: &dyn Target) -> Result<(), TargetError> {
    let state = zone.state();
    let journals = if has_owners_prune(state) { spool.journals() } else { Vec::new() };
    let awaited = journals.iter().find(|journal| journal.sources().into_iter().any(|id| awaits_backup(state, id)));
    if let Some(journal) = awaited
        && target.capabilities().free_bytes.is_some_and(|free| free / ROOM_FACTOR < spool.bytes())
    {
        let source = std::io::ErrorKind::StorageFull.into();
        return Err(TargetError::Full { op: Op::Write, what: format!("journal {}", journal.id), source });
    }
    Ok(())
}

/// The free bytes of a target, once the files that nothing needs are deleted.
fn room_on(state: &State, id: TargetId, target: &dyn Target) -> u64 {
    let going = state.copies.values().filter(|copy| copy.target == id && copy.unneeded.is_some());
    let going: u64 = going.map(|copy| copy.stored_len).sum();
    target.capabilities().free_bytes.map_or(u64::MAX, |free| free.saturating_add(going))
}

/// The journals in which moments of these sources wait.
fn waiting<'t>(timeline: &'t Timeline, sources: &BTreeSet<SourceId>) -> Vec<&'t Journal> {
    let runs = timeline.runs.iter().filter(|run| sources.contains(&run.source));
    let places: BTreeSet<usize> = runs.flat_map(|run| &run.unfolded).map(|(at, _)| *at).collect();
    places.into_iter().filter_map(|at| timeline.journals.get(at)).collect()
}

/// True if no chosen target at hand can fold these journals and keep a quarter of its room, and one has room without them.
fn are_in_the_way(zone: &Zone, journals: &[&Journal], choice: &Choice) -> bool {
    let len: u64 = journals.iter().filter_map(|journal| journal.copies.iter().map(|copy| copy.len).max()).sum();
    let mut has_room = false;
    for known in zone.state().usable_of(choice) {
        let Some(target) = zone.target(known.id) else { continue };
        let room = room_on(zone.state(), known.id, &**target);
        if len <= room / 4 * 3 {
            return false;
        }
        let copies = journals.iter().flat_map(|journal| &journal.copies).filter(|copy| copy.place == known.id);
        has_room |= room.saturating_add(copies.map(|copy| copy.len).sum()) >= ROOM_MIN;
    }
    has_room
}

/// Whether the waiting moments of some source fit on none of its targets, as far as this device sees them.
pub fn is_short(zone: &Zone) -> bool {
    let timeline = Timeline::read(zone);
    let mut sources = zone.state().sources.values();
    sources.any(|source| are_in_the_way(zone, &waiting(&timeline, &[source.id].into()), &source.targets))
}

/// Deletes this device's journals of the sources that a backup has `read`, if the owner's prune has left no room for their
/// moments. Each source comes with whether all of it was seen. True if they are gone.
pub(crate) fn give_up(zone: &Zone, checkpoint: CheckpointId, read: &[(SourceId, bool)]) -> Result<bool, ZoneError> {
    let state = zone.state();
    let mut awaited = read.iter().filter(|(source, _)| awaits_backup(state, *source));
    let Some(first) = awaited.find_map(|(source, _)| state.sources.get(source)) else { return Ok(false) };
    let sources: BTreeSet<SourceId> = read.iter().map(|(source, _)| *source).collect();
    let timeline = Timeline::with_marks(zone, &[]);
    let is_own = |journal: &&Journal| journal.opened.as_ref().is_some_and(|opened| opened.device == zone.node());
    let journals: Vec<&Journal> = waiting(&timeline, &sources).into_iter().filter(is_own).collect();
    if !journals.iter().any(|j| predates_prune(state, j)) || !are_in_the_way(zone, &journals, &first.targets) {
        return Ok(false);
    }
    let has_source = |journal: &&Journal| journal.notes.iter().any(|(_, note)| sources.contains(&note.source));
    let going: Vec<&Journal> = timeline.journals.iter().filter(is_own).filter(has_source).collect();
    let sharing: BTreeSet<SourceId> = going.iter().flat_map(|j| &j.notes).map(|(_, note)| note.source).collect();
    if !sharing.into_iter().all(|source| is_stored_again(zone, checkpoint, read, source)) {
        return Ok(false);
    }
    let mut ids: BTreeSet<CopyId> = going.iter().map(|journal| journal.id).collect();
    ids.extend(zone.give_up_journals(&sources));
    for id in &ids {
        let path = path_in(zone.home.dir(), *id);
        if path.exists() {
            fsx::remove_file(&path).map_err(io_at("remove", &path))?;
        }
    }
    for (id, target) in zone.targets().iter().filter(|(_, target)| target.journals() != Journals::None) {
        let alias = zone.keys().alias(*id);
        let removed = target.list_journals(alias).and_then(|listed| {
            let mut here = listed.into_iter().map(|(journal, _)| journal).filter(|journal| ids.contains(journal));
            here.try_for_each(|journal| target.remove_journal(alias, journal))
        });
        // A target that fails must not hold up the backup. The next try finds its copies again.
        dropped("remove a journal", removed);
    }
    tracing::warn!(journals = ids.len(), "moments are given up, because no target has room for them");
    Ok(true)
}

/// Whether a source's last changes need no journal. It has the only copy of what cannot be read any more.
fn is_stored_again(zone: &Zone, checkpoint: CheckpointId, read: &[(SourceId, bool)], source: SourceId) -> bool {
    if let Some((_, is_whole)) = read.iter().find(|(id, _)| *id == source) {
        return *is_whole;
    }
    let mut tasks = zone.state().checkpoints.get(&checkpoint).into_iter().flat_map(|c| &c.tasks);
    !zone.state().sources.contains_key(&source)
        || tasks.any(|task| task.source == source && task.state != TaskState::Carried)
        || zone.following().iter().any(|told| told.source == source && told.trouble.is_none())
}
