//! A slow target may need weeks for its copies, and tonight's backup must not wait for them.
//!
//! So the upload queue is ordered by how soon a copy makes a source restorable on its target. And a target gets a head
//! ahead of its backlog if that head restores more of some source. Such a head must never restore less
//! of any source than the head that the target shows now. Both rules begin at feature level 5.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{LayerId, SectorId, SourceId, TargetId};

use super::publishing::{is_shown, is_shown_on};
use super::{TargetCapacities, Work, newest_system, stored_len};
use crate::health::restorable::{RestorableBackups, with_compactions};
use crate::planning::rotation::WholeBackupFinder;
use crate::records::{Checkpoint, State, TargetRecord, Task};
use crate::retention::deletion::keeps_replaced_sectors;

/// Fewer bytes are no backlog, and not worth an extra head: they take 8 seconds at 0.25 Mbit/s.
pub const BACKLOG_LEN_MIN: u64 = 256 << 10;
/// This many copies are a backlog, however short they are.
const BACKLOG_COPIES_MIN: usize = 8;
/// A source that lacks fewer bytes by this factor goes ahead of a more important one, which it hardly delays.
const OVERTAKE_FACTOR: u64 = 16;
/// The most concurrent uploads (*lanes*) from one node to one target. The last lane is reserved for system data.
pub const LANES_MAX: usize = 4;
/// A sector gets a lane of its own if each running upload is longer by this factor.
const LANE_FACTOR: u64 = 4;
/// The checkpoints that are searched for a backup whose copying has begun.
const BEGUN_SEARCH_MAX: usize = 256;

/// The urgency of a copy. The greatest goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Urgency {
    /// How much smaller the copy's goal is than the whole queue, in powers of [`OVERTAKE_FACTOR`].
    shortness: u32,
    priority: i32,
    bytes: Reverse<u64>,
}

/// Sorts copies of content. Those that only older backups need come last. Equal ones keep their order.
pub(super) fn sort(state: &State, copies: &mut [(SectorId, TargetId)]) {
    let Some(newest) = state.newest() else { return };
    if copies.len() < 2 {
        return;
    }
    let total: u64 = copies.iter().map(|(sector, _)| stored_len(state, *sector)).sum();
    let mut urgencies: BTreeMap<(SectorId, TargetId), Urgency> = BTreeMap::new();
    for target in state.targets.values().filter(|t| copies.iter().any(|(_, to)| *to == t.id)) {
        let within = WholeBackupFinder::target(state, target.id);
        let present = state.shown_by(target);
        for task in &newest.tasks {
            let priority = state.source_ever(task.source).map_or(0, |source| source.priority);
            for goal in goals(state, target.id, &within, &present, newest, task) {
                let bytes: u64 = goal.iter().map(|sector| stored_len(state, *sector)).sum();
                let shortness = (total / bytes.max(1)).max(1).ilog(OVERTAKE_FACTOR);
                let urgency = Urgency { shortness, priority, bytes: Reverse(bytes) };
                for sector in goal {
                    let known = urgencies.entry((sector, target.id)).or_insert(urgency);
                    *known = urgency.max(*known);
                }
            }
        }
    }
    copies.sort_by_cached_key(|copy| Reverse(urgencies.get(copy).copied()));
}

/// The sets of sectors that would each complete a backup of a source on a target. `task` is of the `newest` checkpoint.
fn goals(
    state: &State,
    target: TargetId,
    within: &WholeBackupFinder<'_>,
    present: &RestorableBackups,
    newest: &Checkpoint,
    task: &Task,
) -> Vec<BTreeSet<SectorId>> {
    let mut goals = Vec::new();
    let for_newest = within.lacks(&with_compactions(state, newest, task));
    if for_newest.is_empty() {
        return goals;
    }
    // After damage, no head comes until the present head's backup is intact again.
    if let Some(shown) = task_at(state, task.source, present.seq_of(task.source)) {
        goals.push(within.lacks(&shown.layers));
    }
    // A source that changes faster than it is uploaded would otherwise never be complete.
    if let Some(chain) = begun_chain(state, target, task.source) {
        let for_begun = within.lacks(chain);
        if !for_begun.is_subset(&for_newest) {
            goals.push(for_begun);
        }
    }
    goals.push(for_newest);
    goals
}

/// A source's task in the newest complete checkpoint up to number `seq`.
fn task_at(state: &State, source: SourceId, seq: u64) -> Option<&Task> {
    state.history_from(seq).next()?.task(source)
}

/// A source's newest chain whose upload has begun: the target has a copy, finished or not, of a sector of its last
/// layer.
fn begun_chain(state: &State, target: TargetId, source: SourceId) -> Option<&[LayerId]> {
    let mut last_tried = None;
    for task in state.history().rev().take(BEGUN_SEARCH_MAX).filter_map(|c| c.task(source)) {
        let layer = state.layers.get(task.layers.last()?)?;
        if last_tried == Some(layer.id) {
            continue;
        }
        last_tried = Some(layer.id);
        let needed = state.needed_by([&layer.id]).0;
        let own_sectors = state.sectors.of(layer.checkpoint).filter(|sector| needed.contains(&sector.id));
        if own_sectors.flat_map(|sector| state.copies.of(sector.id)).any(|copy| copy.target == target) {
            return Some(&task.layers);
        }
    }
    None
}

#[derive(PartialEq)]
enum HeadEffect {
    Loses,
    Same,
    Gains,
}

fn compare(state: &State, target: &TargetRecord, checkpoint: &Checkpoint, takes: &TargetCapacities) -> HeadEffect {
    let present = state.shown_by(target);
    let next = RestorableBackups::of(state, target.id, checkpoint, takes);
    if restores_less(state, target, &present, &next) {
        HeadEffect::Loses
    } else if restores_more(state, target, checkpoint, &present, &next) {
        HeadEffect::Gains
    } else {
        HeadEffect::Same
    }
}

/// True if the `next` head may restore an older backup of some source than the `present` one.
fn restores_less(state: &State, target: &TargetRecord, present: &RestorableBackups, next: &RestorableBackups) -> bool {
    let is_present_unknown = present.seq == 0 && target.pointer.is_some();
    if is_present_unknown {
        return !next.behind.is_empty();
    }
    if target.pointer.is_none() {
        return false;
    }
    for (source, next_seq) in &next.behind {
        let was_backed_up = match state.checkpoints.of(present.seq).next() {
            Some(checkpoint) => checkpoint.task(*source).is_some(),
            None => true,
        };
        let is_restorable_now = was_backed_up && !present.incomplete.contains(source);
        if is_restorable_now && *next_seq < present.seq_of(*source) {
            return true;
        }
    }
    false
}

/// True if the `next` head, of this checkpoint, leads to other content of some source, and that is complete on the
/// target.
fn restores_more(
    state: &State,
    target: &TargetRecord,
    checkpoint: &Checkpoint,
    present: &RestorableBackups,
    next: &RestorableBackups,
) -> bool {
    let mut within = WholeBackupFinder::target(state, target.id);
    for source in checkpoint.tasks.iter().map(|task| task.source) {
        let Some(next_task) = task_at(state, source, next.seq_of(source)) else { continue };
        let is_new = match task_at(state, source, present.seq_of(source)) {
            Some(present_task) => !present_task.has_content_of(next_task),
            None => true,
        };
        if is_new && within.holds(&next_task.layers) {
            return true;
        }
    }
    false
}

/// The decisions about heads for targets with a backlog.
#[derive(Default)]
pub(super) struct EarlyHeads {
    /// The targets that get the newest system data now.
    pub ahead: BTreeSet<TargetId>,
    /// The targets that must not show it yet, even if they have it.
    pub barred: BTreeSet<TargetId>,
    /// The targets that show the newest head, and have caught up with a source since, or turned out to be full.
    pub renewed: BTreeSet<TargetId>,
    /// System data and heads go before the copies of content.
    pub come_first: bool,
}

impl EarlyHeads {
    /// `busy` are the targets that lack content, and `planned` has their next copies.
    pub fn of(state: &State, busy: &BTreeSet<TargetId>, planned: &[Work], takes: &TargetCapacities) -> Self {
        let mut out = Self::default();
        let Some(newest) = state.newest() else { return out };
        for work in planned.iter().chain(state.leases.values().flat_map(|lease| &lease.work)) {
            if let Work::Copy { sector, target } = *work
                && state.has_lost_since_head(target, sector)
            {
                out.barred.insert(target);
            }
        }
        let system = newest_system(state);
        for target in state.usable_targets() {
            let is_busy = busy.contains(&target.id);
            let has_backlog = is_busy && is_long(state, target.id, planned);
            if has_backlog && !out.come_first {
                out.come_first = puts_heads_first(state, target, newest, planned, takes);
            }
            let Some(system) = system else { continue };
            let Some(described) = state.checkpoints.get(&system.checkpoint) else { continue };
            // A later prune has changed the chains, so the state no longer tells what this system data needs.
            let is_outdated = state.checkpoints.after(described.seq, described.id).any(Checkpoint::is_prune);
            if is_shown_on(state, system, target) {
                let is_about_to_finish = is_busy && !has_backlog;
                if !is_outdated && !is_about_to_finish && is_stale(state, target, described, takes) {
                    out.renewed.insert(target.id);
                }
            } else if is_outdated && is_shown(state, system) {
                out.barred.insert(target.id);
            } else if is_busy {
                let effect = compare(state, target, described, takes);
                // New system data of the same checkpoint has changed settings.
                let has_new_settings = target.shown().is_some_and(|shown| shown.seq == described.seq);
                let is_news = effect == HeadEffect::Gains || has_new_settings;
                if effect == HeadEffect::Loses || keeps_replaced_sectors(state, target.id) {
                    out.barred.insert(target.id);
                } else if has_backlog && is_news && !is_outdated {
                    out.ahead.insert(target.id);
                    out.come_first = true;
                }
            }
        }
        out
    }
}

/// True if system data and heads must not wait for this target's backlog.
fn puts_heads_first(
    state: &State,
    target: &TargetRecord,
    newest: &Checkpoint,
    planned: &[Work],
    takes: &TargetCapacities,
) -> bool {
    if target.shown().is_some_and(RestorableBackups::is_catching_up) {
        return true;
    }
    let mut for_target = planned.iter().filter(|work| work.target() == Some(target.id));
    if for_target.any(|work| is_left_over(state, work, newest)) {
        return true;
    }
    compare(state, target, newest, takes) == HeadEffect::Gains
}

/// True for a copy that an earlier backup has left. The heads of other targets do not wait for it.
fn is_left_over(state: &State, work: &Work, newest: &Checkpoint) -> bool {
    let Work::Copy { sector, .. } = work else { return false };
    state.sectors.get(sector).is_some_and(|sector| sector.checkpoint != newest.id)
}

/// True if the copies of content that a target waits for, planned or running, are enough to be a backlog.
fn is_long(state: &State, target: TargetId, planned: &[Work]) -> bool {
    let mut lengths = Vec::new();
    for work in planned.iter().chain(state.leases.values().flat_map(|lease| &lease.work)) {
        if work.target() == Some(target)
            && let Some(len) = content_len(state, work)
        {
            lengths.push(len);
        }
    }
    lengths.len() >= BACKLOG_COPIES_MIN || lengths.iter().sum::<u64>() >= BACKLOG_LEN_MIN
}

/// The bytes of a copy of content. `None` for system data and all other work.
pub fn content_len(state: &State, work: &Work) -> Option<u64> {
    let Work::Copy { sector, .. } = *work else { return None };
    if state.sectors.get(&sector)?.system {
        return None;
    }
    Some(stored_len(state, sector))
}

/// True if a copy may begin beside those that run to its target. Stopping them instead would waste the parts in flight.
pub fn may_overtake(state: &State, work: &Work, running: &[Work]) -> bool {
    let Some(len) = content_len(state, work) else {
        // System data has its own lane.
        return running.iter().all(|other| content_len(state, other).is_some());
    };
    let has_free_lane = running.len() < LANES_MAX - 1;
    let long_from = len.saturating_mul(LANE_FACTOR).max(BACKLOG_LEN_MIN);
    let is_long_upload = |other: &Work| content_len(state, other).is_some_and(|other_len| other_len >= long_from);
    has_free_lane && running.iter().all(is_long_upload)
}

/// True if the target's head should be written again: the target has caught up with a source, or has become full.
fn is_stale(state: &State, target: &TargetRecord, checkpoint: &Checkpoint, takes: &TargetCapacities) -> bool {
    let Some(present) = target.shown() else { return false };
    if present.behind.is_empty() {
        return false;
    }
    let next = RestorableBackups::of(state, target.id, checkpoint, takes);
    if next.is_full && !present.is_full {
        return true;
    }
    present.behind.iter().any(|(source, present_seq)| match next.behind.get(source) {
        Some(next_seq) => next_seq > present_seq,
        None => true,
    })
}
