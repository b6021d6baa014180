//! A node may stop responding in the middle of its work, and resume after another has taken over.
//!
//! So work is claimed under a lease, whose epoch is the number of the log entry that granted it. The epoch is a fencing
//! token: a report counts only while its sender holds that lease. If two nodes do the same work by mistake, only one
//! result counts. Ending a lease abandons its unsealed sectors and empty layers, and keeps all that is sealed.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CheckpointId, SectorId, SourceId};

use super::{ApplyResult, Refusal, StateChange, StateRow, checkpoints, dispatch, sectors};
use crate::commands::Command;
use crate::limits::{CLAIM_MAX, LEASES_MAX};
use crate::planning::work::Work;
use crate::planted::{Bug, planted};
use crate::records::{CheckpointState, Copy, CopyState, Lease, MemberState, TaskState};

pub fn claim(change: &mut StateChange<'_>, incarnation: u64, work: &[Work]) -> ApplyResult {
    may_claim(change, incarnation)?;
    let distinct: BTreeSet<&Work> = work.iter().collect();
    if work.is_empty() || work.len() > CLAIM_MAX || distinct.len() != work.len() {
        return Err(Refusal::Range("the requested work"));
    }
    if change.state.leases.len() >= LEASES_MAX {
        return Err(Refusal::Range("the number of leases"));
    }
    for piece in work {
        if change.state.lease_of(piece).is_some() && !planted(Bug::GrantedTwice) {
            return Err(Refusal::Held);
        }
        if !is_open(change, piece) {
            return Err(Refusal::State("the work"));
        }
    }
    let epoch = change.index;
    let lease = Lease { epoch, node: change.node, incarnation, work: work.to_vec(), since_ms: change.now };
    change.state.leases.insert(epoch, lease);
    change.rows.insert(StateRow::Lease(epoch));
    if planted(Bug::OpenHandedOn) {
        hand_on(change, epoch);
    }
    // Another node may have begun this copy. It continues under the new lease.
    for piece in work {
        let Work::Copy { sector, target } = *piece else { continue };
        let is_begun = |copy: &Copy| copy.sector == sector && copy.target == target && copy.state == CopyState::Open;
        change.state.copies.edit_unsettled(is_begun, |copy| {
            copy.lease = Some(epoch);
            change.rows.insert(StateRow::Copy(copy.id));
        });
    }
    Ok(())
}

fn may_claim(change: &StateChange<'_>, incarnation: u64) -> ApplyResult {
    let Some(node) = change.state.nodes.get(&change.node) else {
        return if planted(Bug::RemovedClaims) { Ok(()) } else { Err(Refusal::Unknown("the node")) };
    };
    if node.standing != MemberState::Member {
        return Err(Refusal::State("the node"));
    }
    if node.incarnation != incarnation && !planted(Bug::OldStartClaims) {
        return Err(Refusal::Differs("the node's start counter"));
    }
    Ok(())
}

/// Gives sectors that were left open to the next lease. Only an injected fault does this.
fn hand_on(change: &mut StateChange<'_>, epoch: u64) {
    let left: BTreeSet<_> =
        change.state.sectors.values().filter(|s| !s.is_sealed() && s.lease.is_none()).map(|s| s.id).collect();
    for id in &left {
        set_sector_lease(change, *id, Some(epoch));
    }
    for copy in change.state.copies.select_mut(|copy| left.contains(&copy.sector) && copy.state == CopyState::Open) {
        copy.lease = Some(epoch);
        change.rows.insert(StateRow::Copy(copy.id));
    }
}

fn set_sector_lease(change: &mut StateChange<'_>, id: SectorId, lease: Option<u64>) {
    if let Some(sector) = change.state.sectors.get_mut(&id) {
        sector.lease = lease;
    }
    change.rows.insert(StateRow::Sector(id));
}

/// True if this work is still to be done.
fn is_open(change: &StateChange<'_>, work: &Work) -> bool {
    let state = &*change.state;
    match *work {
        Work::Pack { checkpoint, source } => {
            let Some(checkpoint) = state.checkpoints.get(&checkpoint) else { return false };
            checkpoint.is_running()
                && checkpoint.tasks.iter().any(|task| task.source == source && task.state == TaskState::Running)
        }
        Work::Stage { sector } => {
            let Some(sector) = state.sectors.get(&sector) else { return false };
            sector.is_sealed() && !sector.staged.contains_key(&change.node)
        }
        Work::Copy { sector, target } => {
            if !sectors::is_sealed(state, sector) || !state.targets.contains_key(&target) {
                return false;
            }
            let begun = state.copies.of(sector).find(|copy| copy.target == target && copy.state == CopyState::Open);
            sectors::place_free(change, sector, target, begun.map(|copy| copy.id)).is_ok()
        }
        Work::WriteSystem { checkpoint } => {
            state.checkpoints.get(&checkpoint).is_some_and(|record| record.state == CheckpointState::Stored)
        }
        Work::Audit { target, copy } => {
            let Some(copy) = state.copies.get(&copy) else { return false };
            copy.is_stored() && copy.target == target
        }
        Work::Publish { target } => state.targets.contains_key(&target),
        Work::RemoveCopy { copy, .. } => state.copies.get(&copy).is_some_and(|copy| copy.state == CopyState::Abandoned),
        Work::ResumeCheckpoint { .. } | Work::StoreCheckpoint { .. } | Work::FinishCheckpoint { .. } => false,
    }
}

pub fn end(change: &mut StateChange<'_>, epoch: u64) -> ApplyResult {
    if !change.state.leases.contains_key(&epoch) {
        return Err(Refusal::Unknown("the lease"));
    }
    end_all(change, |lease| lease.epoch == epoch);
    Ok(())
}

/// Ends leases and abandons the unsealed sectors begun under them. An additional copy stays as it is: its bytes are
/// always the same, so the next holder continues it.
pub(super) fn end_all(change: &mut StateChange<'_>, is_meant: impl Fn(&Lease) -> bool) {
    let ended: Vec<Lease> = change.state.leases.values().filter(|lease| is_meant(lease)).cloned().collect();
    for lease in ended {
        change.state.leases.remove(&lease.epoch);
        change.rows.insert(StateRow::Lease(lease.epoch));
        give_up_open_sectors(change, lease.epoch);
        let is_held = |copy: &Copy| copy.lease == Some(lease.epoch);
        change.state.copies.edit_unsettled(is_held, |copy| {
            copy.lease = None;
            change.rows.insert(StateRow::Copy(copy.id));
        });
        stop_packing(change, &lease);
    }
}

fn give_up_open_sectors(change: &mut StateChange<'_>, epoch: u64) {
    let open: Vec<SectorId> =
        change.state.sectors.unsettled().filter(|s| s.lease == Some(epoch) && !s.is_sealed()).map(|s| s.id).collect();
    for sector in open {
        if planted(Bug::OpenHandedOn) {
            set_sector_lease(change, sector, None);
        } else {
            sectors::give_up(change, sector);
        }
    }
}

/// Drops the empty layers of the tasks that an ended lease held. A parallel zone also notes if one is unfinished.
fn stop_packing(change: &mut StateChange<'_>, lease: &Lease) {
    let mut sources_by_checkpoint: BTreeMap<CheckpointId, BTreeSet<SourceId>> = BTreeMap::new();
    for work in &lease.work {
        if let Work::Pack { checkpoint, source } = *work {
            sources_by_checkpoint.entry(checkpoint).or_default().insert(source);
        }
    }
    for (id, sources) in sources_by_checkpoint {
        if change.state.is_parallel()
            && let Some(checkpoint) = change.state.checkpoints.get_mut(&id)
        {
            checkpoint.interrupted |=
                checkpoint.tasks.iter().any(|task| task.state == TaskState::Running && sources.contains(&task.source));
        }
        checkpoints::drop_empty_layers(change, id, |source| sources.contains(&source));
        change.rows.insert(StateRow::Checkpoint(id));
    }
}

/// Applies a command that counts only while its sender holds the lease of this epoch.
pub fn under(change: &mut StateChange<'_>, epoch: u64, command: &Command) -> ApplyResult {
    let holder = change.state.leases.get(&epoch).map(|l| l.node);
    if holder != Some(change.node) && !planted(Bug::LeaseUnchecked) {
        return Err(Refusal::Lease);
    }
    if matches!(command, Command::Under { .. }) {
        return Err(Refusal::State("a command under two leases"));
    }
    change.lease = Some(epoch);
    dispatch(change, command)
}

/// Refuses a report unless it was sent under exactly this lease. Work without a lease takes only reports without one.
pub(crate) fn held(change: &StateChange<'_>, lease: Option<u64>) -> ApplyResult {
    if lease == change.lease || planted(Bug::ReportUnfenced) { Ok(()) } else { Err(Refusal::Lease) }
}

/// Refuses a report on a task unless it comes under the lease that holds the task's work.
pub(super) fn holds_pack(change: &StateChange<'_>, checkpoint: CheckpointId, source: SourceId) -> ApplyResult {
    held(change, change.state.lease_of(&Work::Pack { checkpoint, source }).map(|lease| lease.epoch))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::records::{CheckpointKind, State};
    use crate::samples as s;
    use zoneward_base::ids::NodeId;

    const OTHER: NodeId = NodeId([2; 16]);

    fn say(state: &mut State, node: NodeId, command: Command) -> CommandOutcome {
        let index = state.revision + 1;
        apply(state, index, 1000 + index, node, &command).0
    }

    fn claim(work: &[Work]) -> Command {
        Command::Claim { incarnation: 1, work: work.to_vec() }
    }

    fn under(epoch: u64, command: Command) -> Command {
        Command::Under { epoch, command: Box::new(command) }
    }

    /// A zone of two nodes with a running checkpoint of two sources.
    fn begun() -> State {
        let mut state = s::state_after(&s::begin());
        let other = Command::AddNode {
            node: OTHER,
            name: "other".into(),
            public_key: "b3Ro".into(),
            certificate: "Y2Vy".into(),
        };
        s::all_done(&mut state, &[other, s::open_checkpoint(1, CheckpointKind::Incremental, &[1, 2])]);
        for node in [s::node(), OTHER] {
            let start = Command::StartNode { incarnation: 1, version: "1".into() };
            assert_eq!(say(&mut state, node, start), CommandOutcome::Done);
        }
        state
    }

    fn pack(source: u8) -> Work {
        Work::Pack { checkpoint: s::checkpoint(1), source: s::source(source) }
    }

    #[test]
    fn only_the_holder_of_work_can_report_on_it() {
        let mut state = begun();
        assert_eq!(say(&mut state, s::node(), claim(&[pack(1)])), CommandOutcome::Done);
        let mine = state.revision;
        assert_eq!(say(&mut state, OTHER, claim(&[pack(2), pack(1)])), CommandOutcome::Refused(Refusal::Held));
        assert_eq!(say(&mut state, OTHER, claim(&[pack(2)])), CommandOutcome::Done);
        let theirs = state.revision;
        let steps = [s::open_layer(1, 1, 1, true), s::open_sector(1, 1, false, 2), s::open_copy(1, 1, 1)];
        for step in &steps {
            assert_eq!(say(&mut state, s::node(), under(mine, step.clone())), CommandOutcome::Done, "{step:?}");
        }
        let seal = s::seal(1, 1, &[(1, s::part(1, 0))]);
        // Without the lease, under another one, or from another node, nothing counts.
        for (node, command) in [
            (s::node(), seal.clone()),
            (OTHER, under(mine, seal.clone())),
            (OTHER, under(theirs, seal.clone())),
            (s::node(), under(theirs, seal.clone())),
            (s::node(), under(mine + 100, seal.clone())),
            (OTHER, under(theirs, s::finish_task(1, 1))),
            (s::node(), s::finish_task(1, 1)),
            (OTHER, under(theirs, s::open_layer(5, 1, 1, true))),
            (OTHER, under(theirs, s::open_copy(5, 1, 2))),
        ] {
            let outcome = say(&mut state, node, command.clone());
            assert_eq!(outcome, CommandOutcome::Refused(Refusal::Lease), "{command:?} by {node}");
        }
        assert_eq!(say(&mut state, s::node(), under(mine, seal)), CommandOutcome::Done);
        assert_eq!(say(&mut state, s::node(), under(mine, s::finish_task(1, 1))), CommandOutcome::Done);
        assert_eq!(say(&mut state, s::node(), Command::EndLease { epoch: mine }), CommandOutcome::Done);
        assert!(state.sectors[&s::sector(1)].is_sealed());
    }

    #[test]
    fn ending_a_lease_keeps_sealed_sectors_and_gives_up_open_ones() {
        let mut state = begun();
        say(&mut state, s::node(), claim(&[pack(1)]));
        let mine = state.revision;
        say(&mut state, OTHER, claim(&[pack(2)]));
        let theirs = state.revision;
        for step in [
            s::open_layer(1, 1, 1, true),
            s::open_sector(1, 1, false, 2),
            s::open_copy(1, 1, 1),
            s::seal(1, 1, &[(1, s::part(1, 0))]),
            s::open_sector(2, 1, false, 2),
            s::open_copy(2, 2, 1),
        ] {
            assert_eq!(say(&mut state, s::node(), under(mine, step.clone())), CommandOutcome::Done, "{step:?}");
        }
        for step in [s::open_layer(7, 1, 2, true), s::open_sector(7, 1, false, 1), s::open_copy(7, 7, 1)] {
            assert_eq!(say(&mut state, OTHER, under(theirs, step.clone())), CommandOutcome::Done, "{step:?}");
        }
        // The first holder fell silent. Any leader may end its lease.
        assert_eq!(say(&mut state, OTHER, Command::EndLease { epoch: mine }), CommandOutcome::Done);
        assert!(state.sectors.contains_key(&s::sector(1)) && !state.sectors.contains_key(&s::sector(2)));
        assert_eq!(state.copies[&s::copy(2)].state, CopyState::Abandoned);
        assert!(state.layers.contains_key(&s::layer(7)), "the other's empty layer is not touched");
        assert!(state.sectors.contains_key(&s::sector(7)));
        // The first holder wakes up. Nothing that it reports counts.
        let late = under(mine, s::seal(2, 2, &[(1, s::part(2, 1))]));
        assert_eq!(say(&mut state, s::node(), late), CommandOutcome::Refused(Refusal::Lease));
        // Another node continues after the sealed sector.
        assert_eq!(say(&mut state, OTHER, claim(&[pack(1)])), CommandOutcome::Done);
        let task = state.checkpoints[&s::checkpoint(1)].tasks.iter().find(|t| t.source == s::source(1));
        assert_eq!(task.map(|t| t.layers.clone()), Some(vec![s::layer(1)]));
    }

    #[test]
    fn a_restarted_or_faulty_node_loses_its_leases() {
        let mut state = begun();
        say(&mut state, OTHER, claim(&[pack(1)]));
        let start = Command::StartNode { incarnation: 2, version: "1".into() };
        assert_eq!(say(&mut state, OTHER, start), CommandOutcome::Done);
        assert!(state.leases.is_empty());
        assert!(matches!(say(&mut state, OTHER, claim(&[pack(1)])), CommandOutcome::Refused(Refusal::Differs(_))));
        let again = Command::Claim { incarnation: 2, work: vec![pack(1)] };
        assert_eq!(say(&mut state, OTHER, again.clone()), CommandOutcome::Done);
        let faulty = Command::SetNode { node: OTHER, name: None, standing: Some(MemberState::Faulty) };
        assert_eq!(say(&mut state, s::node(), faulty), CommandOutcome::Done);
        assert!(state.leases.is_empty());
        assert!(matches!(say(&mut state, OTHER, again), CommandOutcome::Refused(Refusal::State(_))));
    }

    #[test]
    fn claims_of_too_much_or_of_finished_work_are_refused() {
        let mut state = begun();
        let unknown = Work::Pack { checkpoint: s::checkpoint(9), source: s::source(1) };
        for bad in [vec![], vec![pack(1), pack(1)], vec![pack(1); CLAIM_MAX + 1]] {
            assert!(matches!(say(&mut state, OTHER, claim(&bad)), CommandOutcome::Refused(Refusal::Range(_))));
        }
        for not_there in [unknown, Work::WriteSystem { checkpoint: s::checkpoint(1) }] {
            assert!(matches!(say(&mut state, OTHER, claim(&[not_there])), CommandOutcome::Refused(Refusal::State(_))));
        }
        // A command under a lease cannot wrap another such command.
        say(&mut state, OTHER, claim(&[pack(1)]));
        let epoch = state.revision;
        let nested = under(epoch, under(epoch, s::store(1)));
        assert!(matches!(say(&mut state, OTHER, nested), CommandOutcome::Refused(Refusal::State(_))));
    }

    #[test]
    fn a_source_that_one_node_cannot_read_is_left_to_the_others() {
        let mut state = begun();
        let refused = crate::records::RefusedSource {
            source: s::source(1),
            code: crate::records::RefusedSource::NOT_ALLOWED,
            why: "not allowed here".into(),
        };
        let pass = Command::PassTask { checkpoint: s::checkpoint(1), refused };
        let source = state.sources[&s::source(1)].clone();
        let should = |state: &State, node, now| state.should_read(node, s::checkpoint(1), &source, now);
        assert!(should(&state, s::node(), 2_000) && should(&state, OTHER, 2_000));
        assert_eq!(say(&mut state, s::node(), pass.clone()), CommandOutcome::Done);
        let at = state.last_time_ms;
        assert!(!should(&state, s::node(), at + 1) && should(&state, OTHER, at + 1));
        // After a while the node tries again, because nobody else could read the source either.
        assert!(should(&state, s::node(), at + 300_000));
        // All nodes failed. The next one that tries gives the source up.
        assert_eq!(say(&mut state, OTHER, pass.clone()), CommandOutcome::Done);
        let at = state.last_time_ms;
        assert!(should(&state, s::node(), at + 1) && should(&state, OTHER, at + 1));
        assert!(state.left_to(s::checkpoint(1), &source, at + 1).is_empty());
        assert_eq!(state.checkpoints[&s::checkpoint(1)].tasks[0].passed[&OTHER].why, "not allowed here");
        // While another node holds the work, this one cannot pass it on.
        assert_eq!(say(&mut state, OTHER, claim(&[pack(1)])), CommandOutcome::Done);
        assert!(matches!(say(&mut state, s::node(), pass), CommandOutcome::Refused(_)));
    }

    #[test]
    fn a_refused_source_keeps_its_content_of_the_checkpoint_before() {
        let mut state = s::state_after(&s::begin());
        s::all_done(&mut state, &s::backup(1, CheckpointKind::Incremental, 1, true));
        s::all_done(&mut state, &[s::open_checkpoint(2, CheckpointKind::Incremental, &[1, 2])]);
        let refuse = |n| Command::RefuseTask {
            checkpoint: s::checkpoint(2),
            refused: crate::records::RefusedSource {
                source: s::source(n),
                code: crate::records::RefusedSource::EMPTY,
                why: "it is empty now".into(),
            },
        };
        s::all_done(&mut state, &[refuse(1), refuse(2), s::store(2)]);
        let c = &state.checkpoints[&s::checkpoint(2)];
        assert_eq!(c.tasks.len(), 1, "there was nothing of the second source");
        assert_eq!((c.tasks[0].state, c.tasks[0].layers.clone()), (TaskState::Carried, vec![s::layer(1)]));
        assert_eq!(c.refused.len(), 2);
    }
}
