//! A slow target may need weeks for its copies, and tonight's backup must not wait for them (decision 0422).
//!
//! So copies are ordered by how soon they make a source whole on their target. And the target gets a head ahead of its
//! backlog, if that head restores more of some source and less of none.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{LayerId, SectorId, SourceId, TargetId};

use super::{Takes, Work, newest_system, stored_len};
use crate::model::{Checkpoint, State, Target, Task};
use crate::rotation::Within;
use crate::shown::{LEVEL, Shown, with_folds};

/// Fewer bytes are sent sooner than a further head: in 8 seconds at 0.25 Mbit/s.
pub const BACKLOG_LEN_MIN: u64 = 256 << 10;
/// So many copies are a backlog, however short they are.
const BACKLOG_COPIES_MIN: usize = 8;
/// A source that lacks so many times fewer bytes goes ahead of a more important one, which it hardly delays.
const OVERTAKE_FACTOR: u64 = 16;
/// The copies that one node sends to one target at once. The last lane is for system data.
pub const LANES_MAX: usize = 4;
/// A sector gets a lane of its own if each running one is so many times longer.
const LANE_FACTOR: u64 = 4;
/// The checkpoints that are searched for a backup whose copying has begun.
const BEGUN_SEARCH_MAX: usize = 256;

/// The urgency of a copy. The greatest goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Urgency {
    shortness: u32,
    priority: i32,
    bytes: Reverse<u64>,
}

/// Sorts copies of content. Those that only older backups need come last. Equal ones keep their order.
pub(super) fn sort(state: &State, copies: &mut [(SectorId, TargetId)]) {
    let Some(newest) = state.newest() else { return };
    if state.feature_level() < LEVEL || copies.len() < 2 {
        return;
    }
    let total: u64 = copies.iter().map(|(sector, _)| stored_len(state, *sector)).sum();
    let mut urgencies: BTreeMap<(SectorId, TargetId), Urgency> = BTreeMap::new();
    for target in state.targets.values().filter(|t| copies.iter().any(|(_, to)| *to == t.id)) {
        let within = Within::target(state, target.id);
        let present = state.shown_by(target);
        for task in &newest.tasks {
            let priority = state.source_ever(task.source).map_or(0, |source| source.priority);
            let for_newest = within.lacks(&with_folds(state, newest, task));
            if for_newest.is_empty() {
                continue;
            }
            // After a prune or damage, no head comes until the present one's backup is whole again.
            let shown = task_at(state, task.source, present.seq_of(task.source));
            let for_present = shown.map(|task| within.lacks(&task.layers));
            // A source that changes faster than the line would otherwise never be whole.
            let begun = begun_chain(state, target.id, task.source).map(|chain| within.lacks(chain));
            let for_begun = begun.filter(|lacks| !lacks.is_subset(&for_newest));
            for goal in [Some(for_newest), for_present, for_begun].into_iter().flatten() {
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

fn task_at(state: &State, source: SourceId, seq: u64) -> Option<&Task> {
    state.history_from(seq).next()?.task(source)
}

/// The newest chain of a source of whose last layer a target has a copy, or the beginning of one.
fn begun_chain(state: &State, target: TargetId, source: SourceId) -> Option<&[LayerId]> {
    let mut tried = None;
    for task in state.history().rev().take(BEGUN_SEARCH_MAX).filter_map(|c| c.task(source)) {
        let layer = state.layers.get(task.layers.last()?)?;
        if tried.replace(layer.id) == Some(layer.id) {
            continue;
        }
        let needed = state.needed_by([&layer.id]).0;
        let own = state.sectors.of(layer.checkpoint).filter(|s| needed.contains(&s.id));
        if own.flat_map(|s| state.copies.of(s.id)).any(|copy| copy.target == target) {
            return Some(&task.layers);
        }
    }
    None
}

/// How a new head compares with the one that a target shows.
#[derive(PartialEq)]
enum Outcome {
    Loses,
    Same,
    Gains,
}

fn compare(state: &State, target: &Target, checkpoint: &Checkpoint, takes: &Takes) -> Outcome {
    let present = state.shown_by(target);
    let next = Shown::of(state, target.id, checkpoint, takes);
    let was_there = |source: SourceId| match state.checkpoints.of(present.seq).next() {
        Some(c) => c.task(source).is_some(),
        None => true,
    };
    let is_unknown = present.seq == 0 && target.pointer.is_some();
    // A recovery forgets where the head says that it is behind. It restores no more than is whole there, but for a prune.
    let may_lose = target.pointer.is_some() || has_pruned_sectors(state, target.id);
    for (source, seq) in &next.behind {
        let is_older = *seq < present.seq_of(*source) && was_there(*source) && !present.incomplete.contains(source);
        if is_unknown || (may_lose && is_older) {
            return Outcome::Loses;
        }
    }
    let mut within = Within::target(state, target.id);
    for source in checkpoint.tasks.iter().map(|task| task.source) {
        let Some(then) = task_at(state, source, next.seq_of(source)) else { continue };
        let now = task_at(state, source, present.seq_of(source));
        if now.is_none_or(|now| !now.has_content_of(then)) && within.holds(&then.layers) {
            return Outcome::Gains;
        }
    }
    Outcome::Same
}

/// True if a target may still have sectors that a prune has replaced. Only an older head leads to them.
fn has_pruned_sectors(state: &State, target: TargetId) -> bool {
    let mut releases = state.copies.unsettled().filter(|copy| copy.target == target).filter_map(|copy| copy.unneeded);
    releases.any(|seq| state.checkpoints.of(seq).next().is_none_or(Checkpoint::is_prune))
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
    pub fn of(state: &State, busy: &BTreeSet<TargetId>, planned: &[Work], takes: &Takes) -> Self {
        let mut out = Self::default();
        let Some(newest) = state.newest() else { return out };
        if state.feature_level() < LEVEL {
            return out;
        }
        let system = newest_system(state);
        let described = system.and_then(|system| state.checkpoints.get(&system.checkpoint));
        let head = state.head.as_ref().filter(|head| Some(head.sector) == system.map(|s| s.id));
        for target in state.usable_targets() {
            let has_backlog = busy.contains(&target.id) && is_long(state, target.id, planned);
            if has_backlog && !out.come_first {
                out.come_first = target.shown().is_some_and(Shown::is_catching_up)
                    || planned.iter().any(|work| work.target() == Some(target.id) && is_left_over(state, work, newest))
                    || compare(state, target, newest, takes) == Outcome::Gains;
            }
            let Some(described) = described else { continue };
            // A later prune has changed the chains, so the state no longer tells what this system data needs.
            let is_outdated = state.checkpoints.after(described.seq, described.id).any(Checkpoint::is_prune);
            if head.zip(target.pointer).is_some_and(|(head, pointer)| head.n == pointer.n) {
                let is_worthwhile = !is_outdated && (has_backlog || !busy.contains(&target.id));
                if is_worthwhile && is_stale(state, target, described, takes) {
                    out.renewed.insert(target.id);
                }
            } else if is_outdated && system.is_some_and(|system| super::is_shown(state, system)) {
                out.barred.insert(target.id);
            } else if busy.contains(&target.id) {
                let outcome = compare(state, target, described, takes);
                // New system data of the same checkpoint has changed settings.
                let is_news = outcome == Outcome::Gains || target.shown().is_some_and(|it| it.seq == described.seq);
                if outcome == Outcome::Loses {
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

/// True for a copy that an earlier backup has left. The heads of other targets do not wait for it.
fn is_left_over(state: &State, work: &Work, newest: &Checkpoint) -> bool {
    let Work::Copy { sector, .. } = work else { return false };
    state.sectors.get(sector).is_some_and(|sector| sector.checkpoint != newest.id)
}

fn is_long(state: &State, target: TargetId, planned: &[Work]) -> bool {
    let mut lengths = Vec::new();
    for work in planned.iter().chain(state.leases.values().flat_map(|lease| &lease.work)) {
        if work.target() == Some(target) {
            lengths.extend(content_len(state, work));
        }
    }
    lengths.len() >= BACKLOG_COPIES_MIN || lengths.iter().sum::<u64>() >= BACKLOG_LEN_MIN
}

/// The bytes of a copy of content. `None` for system data and all other work.
pub fn content_len(state: &State, work: &Work) -> Option<u64> {
    match *work {
        Work::Copy { sector, .. } if !state.sectors.get(&sector)?.system => Some(stored_len(state, sector)),
        _ => None,
    }
}

/// True if a copy may begin beside those that run to its target. Stopping them instead would waste the parts in flight.
pub fn may_overtake(state: &State, work: &Work, running: &[Work]) -> bool {
    let mut lengths = running.iter().map(|other| content_len(state, other));
    match content_len(state, work) {
        None => lengths.all(|other| other.is_some()),
        Some(len) => {
            let least = len.saturating_mul(LANE_FACTOR).max(BACKLOG_LEN_MIN);
            running.len() < LANES_MAX - 1 && lengths.all(|other| other >= Some(least))
        }
    }
}

fn is_stale(state: &State, target: &Target, checkpoint: &Checkpoint, takes: &Takes) -> bool {
    let Some(present) = target.shown().filter(|shown| !shown.behind.is_empty()) else { return false };
    let next = Shown::of(state, target.id, checkpoint, takes);
    let has_gained = |(source, seq)| next.behind.get(source).is_none_or(|newer| newer > seq);
    (next.is_full && !present.is_full) || present.behind.iter().any(has_gained)
}
