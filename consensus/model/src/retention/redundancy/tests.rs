use super::*;
use crate::commands::Command;
use crate::commands::apply::{CommandOutcome, apply};
use crate::planning::plan::{Work, plan};
use crate::records::{CheckpointKind, CopySilence, RebasedChain};
use crate::samples::{self as s, all_done};

/// The number of the prune, and of its layer and sector.
pub const PRUNE: u8 = 9;

pub fn copy_to(state: &mut State, sector: u8, target: u8) {
    let id = sector * 10 + target + 100;
    let store = Command::StoreCopy { copy: s::copy(id), stored_len: 9000, stored_id: None };
    all_done(state, &[s::open_copy(id, sector, target), store]);
}

/// Three targets without domains. Backups 1 and 2 form one chain, and are on target 1 and on these others.
pub fn zone(level: u32, first_on: &[u8], second_on: &[u8]) -> State {
    let mut state = s::state_after(&s::begin());
    state.zone.as_mut().unwrap().feature_level = level;
    for target in state.targets.values_mut() {
        target.domain = None;
    }
    for (n, targets) in [(1, first_on), (2, second_on)] {
        all_done(&mut state, &s::backup(n, CheckpointKind::Incremental, 1, n == 1));
        for target in targets {
            copy_to(&mut state, n, *target);
        }
    }
    state
}

/// Moves both backups into one new sector on target 1, and finishes the task.
pub fn repack(state: &mut State) {
    let rebased = |old: &[u8]| RebasedChain {
        source: s::source(1),
        old: old.iter().copied().map(s::layer).collect(),
        new: vec![s::layer(PRUNE)],
        erased: None,
    };
    let checkpoint = s::checkpoint(PRUNE);
    let commands = [
        Command::OpenRewrite { checkpoint, max_waste: Some(0), owner: None },
        s::open_layer(PRUNE, PRUNE, 1, true),
        s::open_sector(PRUNE, PRUNE, false, 2),
        s::open_copy(PRUNE, PRUNE, 1),
        s::seal(PRUNE, PRUNE, &[(PRUNE, s::part(PRUNE, 0))]),
        Command::Rebase { checkpoint, chains: vec![rebased(&[1]), rebased(&[1, 2])] },
        s::finish_task(PRUNE, 1),
    ];
    all_done(state, &commands);
}

fn awaited(state: &State) -> Vec<u8> {
    awaited_targets(state).iter().map(|target| target.0[15]).collect()
}

fn is_in_vain(state: &State, after_ms: u64) -> bool {
    waits_in_vain(state, &state.checkpoints[&s::checkpoint(PRUNE)], state.last_time_ms + after_ms)
}

#[test]
fn a_prune_is_stored_only_when_each_target_with_an_old_chain_has_the_new_one() {
    let mut state = zone(LEVEL, &[2, 3], &[2]);
    repack(&mut state);
    let store = Work::StoreCheckpoint { checkpoint: s::checkpoint(PRUNE) };
    for target in [2, 3] {
        let planned = plan(&state);
        assert!(planned.contains(&Work::Copy { sector: s::sector(PRUNE), target: s::target(target) }));
        assert!(!planned.contains(&store), "target {target} has backup 1 only in its old form");
        let outcome = apply(&mut state.clone(), 999, 0, s::node(), &s::store(PRUNE)).0;
        assert!(matches!(outcome, CommandOutcome::Refused(_)));
        copy_to(&mut state, PRUNE, target);
    }
    assert!(plan(&state).contains(&store));
    all_done(&mut state, &[s::store(PRUNE)]);
}

#[test]
fn level_5_applies_an_early_store_as_the_last_release_does() {
    let mut state = zone(LEVEL - 1, &[2], &[2]);
    repack(&mut state);
    assert_eq!(awaited(&state), [2]);
    all_done(&mut state, &[s::store(PRUNE)]);
    assert!(state.copies.values().all(|copy| !copy.is_release_checked));
}

#[test]
fn a_chain_with_two_copies_on_changing_targets_gets_two_again() {
    let mut state = zone(LEVEL, &[2], &[3]);
    state.checkpoints.remove(&s::checkpoint(1));
    repack(&mut state);
    let rewrite = state.checkpoints.get_mut(&s::checkpoint(PRUNE)).unwrap().rewrite.as_mut().unwrap();
    rewrite.chains.retain(|rebased| rebased.old.len() == 2);
    assert_eq!(awaited(&state), [2, 3], "either will do");
    copy_to(&mut state, PRUNE, 3);
    assert!(awaited(&state).is_empty());
}

#[test]
fn only_damage_or_the_user_ends_the_claim_of_a_target() {
    let on_second = |state: &mut State, change: fn(&mut Copy)| {
        for copy in state.copies.select_mut(|copy| copy.target == s::target(2)) {
            change(copy);
        }
    };
    type Change<'a> = &'a dyn Fn(&mut State);
    let changes: [(&str, Change<'_>, bool); 6] = [
        ("paused", &|state| state.targets.get_mut(&s::target(2)).unwrap().paused = true, true),
        ("emptied", &|state| state.targets.get_mut(&s::target(2)).unwrap().leaving = true, false),
        ("fewer copies", &|state| state.sources.get_mut(&s::source(1)).unwrap().copies = Some(1), true),
        ("other target", &|state| state.sources.get_mut(&s::source(1)).unwrap().targets = [s::target(1)].into(), false),
        ("damaged", &|state| on_second(state, |copy| copy.state = CopyState::Damaged), false),
        (
            "silent for long",
            &|state| {
                on_second(state, |copy| {
                    copy.state = CopyState::Lost;
                    copy.silent = Some(CopySilence { tries: 3, first_ms: 0, last_ms: 0 });
                })
            },
            true,
        ),
    ];
    for (what, change, is_awaited) in changes {
        let mut state = zone(LEVEL, &[2], &[2]);
        change(&mut state);
        repack(&mut state);
        assert_eq!(awaited(&state) == [2], is_awaited, "{what}");
    }
}

#[test]
fn a_prune_waits_for_a_day_and_for_a_rotating_disk_until_that_is_overdue() {
    let mut state = zone(LEVEL, &[2], &[2]);
    repack(&mut state);
    assert_eq!([DAY_MS / 2, 2 * DAY_MS].map(|ms| is_in_vain(&state, ms)), [false, true]);
    state.targets.get_mut(&s::target(2)).unwrap().swap_s = Some(7 * 24 * 3600);
    assert_eq!([8 * DAY_MS, 30 * DAY_MS].map(|ms| is_in_vain(&state, ms)), [false, true]);
    state.targets.get_mut(&s::target(1)).unwrap().swap_s = Some(7 * 24 * 3600);
    assert!(is_in_vain(&state, 2 * DAY_MS), "the disks are never there together");
}

#[test]
fn a_prune_that_has_lost_a_sector_is_given_up_at_once() {
    let mut state = zone(LEVEL, &[], &[]);
    repack(&mut state);
    assert!(!is_in_vain(&state, 9 * DAY_MS));
    state.copies.get_mut(&s::copy(PRUNE)).unwrap().state = CopyState::Lost;
    assert!(is_in_vain(&state, 0));
}

#[test]
fn forgotten_checkpoints_leave_while_a_prune_only_waits() {
    for (level, leaves) in [(LEVEL - 1, false), (LEVEL, true)] {
        let mut state = zone(level, &[2], &[2]);
        all_done(&mut state, &[Command::SeparateBackups {}]);
        repack(&mut state);
        let mark = crate::records::Forgotten { at_ms: 0, credit_ms: 0, now: true };
        state.checkpoints.get_mut(&s::checkpoint(1)).unwrap().forgotten = Some(mark);
        all_done(&mut state, &s::backup(3, CheckpointKind::Incremental, 1, false));
        assert_eq!(state.checkpoints.contains_key(&s::checkpoint(1)), !leaves);
        assert_eq!(awaited(&state), [2]);
    }
}

#[test]
fn a_target_that_has_all_dropped_sectors_of_a_chain_gets_their_replacement() {
    let mut state = zone(LEVEL, &[2], &[]);
    repack(&mut state);
    let chains = &mut state.checkpoints.get_mut(&s::checkpoint(PRUNE)).unwrap().rewrite.as_mut().unwrap().chains;
    chains.retain(|rebased| rebased.old.len() == 2);
    assert!(awaited(&state).is_empty(), "it can never have this chain");
    let chains = &mut state.checkpoints.get_mut(&s::checkpoint(PRUNE)).unwrap().rewrite.as_mut().unwrap().chains;
    chains[0].new.push(s::layer(2));
    assert_eq!(awaited(&state), [2], "the sector of the second layer can still arrive");
}
