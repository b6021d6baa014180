//! The [plan](crate::planning::plan) is the same on all nodes, and nobody assigns its work. Each node must pick the
//! pieces that it can do: it reaches only some targets, and reads only some sources.
//!
//! A node has one claimant for each [`WorkKind`] of work, and each asks [`choose`] for its next batch. If two nodes
//! choose the same work, the claim that is applied first wins. Work that failed recently goes to the end of the queue,
//! so that one broken target does not starve the others.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use zoneward_base::ids::{CheckpointId, NodeId, SourceId, TargetId};

use crate::health::audits::{due, may_be_away, together};
use crate::limits::{CLAIM_MAX, STAGED_MAX};
use crate::planning::backup_queue::is_turn;
use crate::planning::plan::{Work, newest_system, plan};
use crate::records::{MemberState, State};

/// Kinds of work that nodes claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkKind {
    Pack,
    /// Making further copies.
    Upload,
    /// Holding sectors for another node.
    Stage,
    /// Replacing lost or damaged copies.
    Rebuild,
    /// Writing system data and heads, and deleting leftovers.
    Publish,
    Audit,
}

impl WorkKind {
    pub const ALL: [Self; 6] = [Self::Pack, Self::Upload, Self::Stage, Self::Rebuild, Self::Publish, Self::Audit];
}

pub struct ChoosingNode<'a> {
    pub id: NodeId,
    /// True if the node can use this target now.
    pub reaches: &'a dyn Fn(TargetId) -> bool,
    /// True if this work, or other work for its target, failed on this node recently. All other work comes first.
    pub rests: &'a dyn Fn(&Work) -> bool,
    /// True if the node is to report that no node reaches this target: it leads, and may audit the target now.
    pub reports_silence: &'a dyn Fn(TargetId) -> bool,
}

/// Work of one kind that this node should claim together.
pub fn choose(kind: WorkKind, state: &State, me: &ChoosingNode<'_>, now_ms: u64) -> Vec<Work> {
    let plan = if kind == WorkKind::Audit { Vec::new() } else { plan(state) };
    choose_of(kind, state, me, now_ms, &plan)
}

/// Like [`choose`], for kinds of work that come from the plan. Several kinds can share one plan.
pub fn choose_of(kind: WorkKind, state: &State, me: &ChoosingNode<'_>, now_ms: u64, plan: &[Work]) -> Vec<Work> {
    if !state.takes_work(me.id) {
        return Vec::new();
    }
    let is_in_reach = |work: &Work| match work.target() {
        Some(target) => (me.reaches)(target),
        None => true,
    };
    let open = plan.iter().copied().filter(|work| state.lease_of(work).is_none() && is_in_reach(work));
    match kind {
        WorkKind::Pack => packs(state, me, &open.collect::<Vec<_>>(), now_ms),
        WorkKind::Stage => stages(state, me, open),
        WorkKind::Upload => copies(state, me, open, false),
        WorkKind::Rebuild => copies(state, me, open, true),
        WorkKind::Publish => publishes(state, me, open, now_ms),
        WorkKind::Audit => audits(state, me, now_ms),
    }
}

/// Copies that this node should audit. If no node reaches a server, the leader reports that. An unreachable removable
/// disk proves nothing.
fn audits(state: &State, me: &ChoosingNode<'_>, now_ms: u64) -> Vec<Work> {
    let must_report_silence = |id: TargetId| {
        let Some(target) = state.targets.get(&id) else { return false };
        (me.reports_silence)(id) && target.reached_by.is_empty() && !may_be_away(target)
    };
    let is_for_me = |work: &Work| {
        let Some(target) = work.target() else { return false };
        (me.reaches)(target) || must_report_silence(target)
    };
    let free = due(state, now_ms).into_iter().filter(|(work, _)| state.lease_of(work).is_none() && is_for_me(work));
    together(state, free)
}

/// The sources of one checkpoint that this node should pack next: of the oldest, unless that one is minor or just
/// failed.
fn packs(state: &State, me: &ChoosingNode<'_>, open: &[Work], now_ms: u64) -> Vec<Work> {
    let mut running = state.running_all();
    running.sort_by_key(|c| state.is_minor(c));
    let claims = running.into_iter().map(|c| {
        let of_checkpoint = open.iter().filter(|w| matches!(w, Work::Pack { checkpoint, .. } if *checkpoint == c.id));
        pack_together(state, me, of_checkpoint.copied().collect(), now_ms)
    });
    claims.filter(|work| !work.is_empty()).min_by_key(|work| work.iter().any(me.rests)).unwrap_or_default()
}

/// Sources that this node should pack together. They may share sectors, so they must want the same number of copies. If
/// several nodes can read the sources, each takes its share.
fn pack_together(state: &State, me: &ChoosingNode<'_>, open: Vec<Work>, now_ms: u64) -> Vec<Work> {
    // Packing writes the first copy at the same time, so it needs a target.
    if !reaches_any_target(state, me) {
        return Vec::new();
    }
    let mut groups: BTreeMap<PackGroup, Vec<Work>> = BTreeMap::new();
    for work in open {
        if let Work::Pack { checkpoint, source } = work
            && let Some(group) = pack_group(state, me.id, checkpoint, source, now_ms)
        {
            groups.entry(group).or_default().push(work);
        }
    }
    let Some((group, mut batch)) = groups.pop_first() else { return Vec::new() };
    if group.is_shared {
        let members = state.nodes.values().filter(|node| node.standing == MemberState::Member).count().max(1);
        batch.truncate(batch.len().div_ceil(members));
    }
    batch.truncate(CLAIM_MAX);
    batch
}

/// Sources that may be packed together. The least goes first: a node's own before shared ones, then the most copies.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PackGroup {
    is_shared: bool,
    copies: Reverse<u8>,
}

/// `None` if this node should not pack the source now.
fn pack_group(state: &State, me: NodeId, id: CheckpointId, source: SourceId, now_ms: u64) -> Option<PackGroup> {
    let checkpoint = state.checkpoints.get(&id);
    // A synthetic checkpoint reads no source. Its tasks are claimed together, because only a node that looks at all
    // of them can tell what is dead.
    if checkpoint.is_some_and(|c| c.rewrite.is_some()) {
        return Some(PackGroup { is_shared: false, copies: Reverse(0) });
    }
    // The node that claims a source that was removed meanwhile refuses it.
    let Some(source) = state.sources.get(&source) else {
        return Some(PackGroup { is_shared: false, copies: Reverse(1) });
    };
    if !state.should_read(me, id, source, now_ms) {
        return None;
    }
    if let Some(checkpoint) = checkpoint
        && !is_turn(state, checkpoint, source)
    {
        return None;
    }
    Some(PackGroup { is_shared: source.nodes.len() != 1, copies: Reverse(state.copies_wanted(source)) })
}

fn reaches_any_target(state: &State, me: &ChoosingNode<'_>) -> bool {
    state.usable_targets().any(|target| (me.reaches)(target.id))
}

/// One copy that this node can make, from a sector that it can read. With `rebuild` the sector has a damaged or lost
/// copy, and otherwise it has none.
fn copies(state: &State, me: &ChoosingNode<'_>, open: impl Iterator<Item = Work>, rebuild: bool) -> Vec<Work> {
    let fits = |work: &Work| {
        let Work::Copy { sector, .. } = *work else { return false };
        let is_repair = state.copies.of(sector).any(|copy| copy.is_damaged_or_lost());
        if is_repair != rebuild {
            return false;
        }
        let staged_here = state.sectors.get(&sector).and_then(|s| s.staged.get(&me.id));
        let mut stored = state.copies.of(sector).filter(|copy| copy.is_stored());
        stored.any(|copy| (me.reaches)(copy.target) || staged_here == Some(&copy.id))
    };
    open.filter(fits).min_by_key(me.rests).into_iter().collect()
}

/// One sector that this node should stage, while its spool has space.
fn stages(state: &State, me: &ChoosingNode<'_>, open: impl Iterator<Item = Work>) -> Vec<Work> {
    if state.sectors.unsettled().filter(|s| s.staged.contains_key(&me.id)).count() >= STAGED_MAX {
        return Vec::new();
    }
    let is_for_me = |w: &Work| matches!(w, Work::Stage { sector } if crate::planning::plan::stagers(state, *sector).contains(&me.id));
    open.filter(is_for_me).min_by_key(me.rests).into_iter().collect()
}

/// After writing system data, the node pauses for this multiple of the time that writing took.
const REST: u64 = 3;
/// Longest pause, ms: users wait for the head.
const REST_MS_MAX: u64 = 5_000;

/// True if system data was written so recently that heads on all targets come first.
fn is_fresh(state: &State, now_ms: u64) -> bool {
    let Some(system) = newest_system(state) else { return false };
    let stored = state.copies.of(system.id).filter(|copy| copy.is_stored());
    let Some(written_ms) = stored.map(|copy| copy.stored_ms).min() else { return false };
    let rest_ms = written_ms.saturating_sub(system.created_ms).saturating_mul(REST).min(REST_MS_MAX);
    // If this clock is behind the writer's, there is no pause.
    (written_ms..written_ms.saturating_add(rest_ms)).contains(&now_ms)
}

/// System data, a head, or leftovers: one kind at a time.
fn publishes(state: &State, me: &ChoosingNode<'_>, open: impl Iterator<Item = Work>, now_ms: u64) -> Vec<Work> {
    let mut leftovers = Vec::new();
    let mut others = Vec::new();
    for work in open {
        match work {
            Work::RemoveCopy { .. } => leftovers.push(work),
            Work::WriteSystem { .. } if is_fresh(state, now_ms) => {}
            Work::Publish { .. } => others.push(work),
            Work::WriteSystem { .. } if reaches_any_target(state, me) => others.push(work),
            _ => {}
        }
    }
    if let Some(first) = others.into_iter().min_by_key(me.rests) {
        return vec![first];
    }
    // Leftovers of one target only, so that a problem with one target does not keep others from freeing space.
    let target = leftovers.iter().min_by_key(|work| (me.rests)(work)).and_then(Work::target);
    leftovers.retain(|work| work.target() == target);
    leftovers.truncate(CLAIM_MAX);
    leftovers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::records::CheckpointKind;
    use crate::samples as s;

    /// A sector that wants a copy on each of three targets and has the first.
    fn zone() -> State {
        let (name, public_key, certificate) = ("node".into(), "cHVi".into(), "Y2Vy".into());
        let mut v = vec![s::create_zone(), Command::AddNode { node: s::node(), name, public_key, certificate }];
        v.extend([1, 2, 3].map(|t| s::add_target(t, None)));
        v.extend([s::put_source(1, b"/home/ann", 17), s::open_checkpoint(1, CheckpointKind::Full, &[1])]);
        v.extend([s::open_layer(1, 1, 1, true), s::open_sector(1, 1, false, 3), s::open_copy(1, 1, 1)]);
        v.push(s::seal(1, 1, &[(1, s::part(1, 0))]));
        s::state_after(&v)
    }

    fn chosen(state: &State, kind: WorkKind, rests: &dyn Fn(&Work) -> bool) -> Vec<Work> {
        choose(kind, state, &ChoosingNode { id: s::node(), reaches: &|_| true, rests, reports_silence: &|_| false }, 0)
    }

    fn of(targets: &'static [u8]) -> impl Fn(&Work) -> bool {
        move |w| targets.iter().any(|t| w.target() == Some(s::target(*t)))
    }

    #[test]
    fn a_copy_that_keeps_failing_comes_after_those_to_other_targets() {
        let state = zone();
        let copy = |t| vec![Work::Copy { sector: s::sector(1), target: s::target(t) }];
        assert_eq!(chosen(&state, WorkKind::Upload, &of(&[])), copy(2));
        assert_eq!(chosen(&state, WorkKind::Upload, &of(&[2])), copy(3));
        assert_eq!(chosen(&state, WorkKind::Upload, &of(&[2, 3])), copy(2), "it is tried again all the same");
    }

    #[test]
    fn leftovers_on_a_failing_target_do_not_delay_those_on_others() {
        let mut state = zone();
        for (copy, target) in [(12, 2), (22, 2), (13, 3)] {
            s::all_done(&mut state, &[s::open_copy(copy, 1, target), Command::AbandonCopy { copy: s::copy(copy) }]);
        }
        let left = |t, copies: &[u8]| {
            let remove = |c: &u8| Work::RemoveCopy { target: s::target(t), copy: s::copy(*c) };
            copies.iter().map(remove).collect::<Vec<_>>()
        };
        assert_eq!(chosen(&state, WorkKind::Publish, &of(&[])), left(2, &[12, 22]));
        assert_eq!(chosen(&state, WorkKind::Publish, &of(&[2])), left(3, &[13]));
    }
}
