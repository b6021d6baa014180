use super::*;
use crate::commands::Command;
use crate::planning::plan::{Work, plan};
use crate::records::{CheckpointKind, Source};
use crate::retention::redundancy::LEVEL;
use crate::retention::redundancy::tests::{PRUNE, copy_to, repack, zone};
use crate::samples::{self as s, all_done};
use crate::sources::continuous::CompactedRun;

const SECOND: u8 = 2;

/// Writes head `n` of a checkpoint, and shows it on these targets.
fn publish(state: &mut State, n: u8, checkpoint: u8, targets: &[u8]) {
    let id = 50 + n;
    let system = [s::open_sector(id, checkpoint, true, 1), s::open_copy(id, id, 1), s::seal(id, id, &[])];
    all_done(state, &system);
    all_done(state, &[s::head(n.into(), id, checkpoint)]);
    for target in targets.iter().copied().map(s::target) {
        all_done(state, &[Command::PublishedPointer { target, n: n.into(), hash: s::digest(n), shown: None }]);
    }
}

/// The sectors whose copies on the second target may be deleted.
fn deletable(state: &State) -> Vec<u8> {
    let mut rule = DeletionRule::new(state);
    let copies = state.copies.values().filter(|copy| copy.target == s::target(SECOND) && rule.may_delete(copy));
    copies.map(|copy| copy.sector.0[15]).collect()
}

/// A prune of release 0.5.0 has moved all content of the first two targets to the first alone.
fn after_an_early_prune() -> State {
    let mut state = zone(LEVEL - 1, &[SECOND], &[SECOND]);
    repack(&mut state);
    all_done(&mut state, &[s::store(PRUNE)]);
    publish(&mut state, 1, PRUNE, &[1, SECOND]);
    state
}

#[test]
fn a_released_copy_stays_until_its_target_shows_a_head_without_it() {
    let mut state = zone(LEVEL, &[SECOND], &[SECOND]);
    publish(&mut state, 1, 2, &[1, SECOND]);
    repack(&mut state);
    copy_to(&mut state, PRUNE, SECOND);
    assert!(deletable(&state).is_empty());
    all_done(&mut state, &[s::store(PRUNE)]);
    assert!(deletable(&state).is_empty(), "the newest head is older than the prune");
    publish(&mut state, 2, PRUNE, &[1]);
    assert!(deletable(&state).is_empty(), "this target shows the older head");
    publish(&mut state, 3, PRUNE, &[SECOND]);
    assert_eq!(deletable(&state), [1, 2]);
}

#[test]
fn sectors_that_an_early_prune_replaced_stay_until_the_moved_data_has_its_copies() {
    let mut state = after_an_early_prune();
    // Neither an upgrade nor a newer backup changes that.
    state.zone.as_mut().unwrap().feature_level = LEVEL;
    all_done(&mut state, &s::backup(10, CheckpointKind::Full, 1, true));
    publish(&mut state, 2, 10, &[1, SECOND]);
    assert!(deletable(&state).is_empty() && targets_to_revert_to(&state).is_empty());

    let mut chosen = state.clone();
    let source = Source { targets: [s::target(SECOND)].into(), ..state.sources[&s::source(1)].clone() };
    all_done(&mut chosen, &[Command::PutSource { source }]);
    assert!(deletable(&chosen).is_empty(), "the one copy that it wants now is not on the chosen target");

    let mut with_third = state.clone();
    copy_to(&mut with_third, PRUNE, 3);
    assert!(deletable(&with_third).is_empty(), "two copies elsewhere do not make up for this one");
    assert!(plan(&with_third).contains(&Work::Copy { sector: s::sector(PRUNE), target: s::target(SECOND) }));

    let mut after_loss = state.clone();
    all_done(&mut after_loss, &[Command::RemoveTarget { target: s::target(1), lose: true }]);
    assert!(deletable(&after_loss).is_empty());
    assert_eq!(targets_to_revert_to(&after_loss), [s::target(SECOND)].into());

    copy_to(&mut state, PRUNE, SECOND);
    assert_eq!(deletable(&state), [1, 2]);
}

#[test]
fn a_full_target_that_had_no_complete_chain_frees_its_space_after_a_checked_prune() {
    for (level, freed) in [(LEVEL - 1, &[][..]), (LEVEL, &[2])] {
        let mut state = zone(level, &[], &[SECOND]);
        repack(&mut state);
        all_done(&mut state, &[s::store(PRUNE)]);
        publish(&mut state, 1, PRUNE, &[1, SECOND]);
        assert_eq!(deletable(&state), freed);
    }
}

#[test]
fn a_journal_stays_on_a_target_that_lacks_a_fold_of_its_moments() {
    let mut state = zone(LEVEL, &[SECOND], &[]);
    let run = s::layer(77);
    let base = s::checkpoint(1);
    let folded = CompactedRun { run, base, rank: 0, first: 0, next: 1, last: run, changed_ms: 1, spans: Vec::new() };
    let fold = SourceCompaction { source: s::source(1), layers: vec![s::layer(2)], runs: vec![folded] };
    state.checkpoints.get_mut(&s::checkpoint(2)).unwrap().folds.push(fold);
    let may_delete = |state: &State, run: LayerId| {
        may_delete_journal(state, &state.targets[&s::target(SECOND)], &[(s::source(1), run)].into())
    };
    publish(&mut state, 1, 2, &[1]);
    assert!(!may_delete(&state, s::layer(78)), "the target lacks the head");
    publish(&mut state, 2, 2, &[SECOND]);
    assert!(may_delete(&state, s::layer(78)) && !may_delete(&state, run));
    copy_to(&mut state, 2, SECOND);
    assert!(may_delete(&state, run));
}
