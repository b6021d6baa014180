use super::*;
use crate::commands::Command;
use crate::commands::apply::{CommandOutcome, apply};
use crate::membership::roster::by_owner;
use crate::records::{CheckpointKind, Forgotten};
use crate::samples as s;

const DAY_MS: u64 = 24 * 3_600_000;

/// A zone with a roster and ten full checkpoints of the same size.
fn zone() -> State {
    let mut state = s::state_after(&s::owned_story()[..s::begin().len()]);
    s::all_done(&mut state, &[s::set_owner_key(0)]);
    let signed = by_owner(&state, &s::owner(), s::node(), None).unwrap();
    s::all_done(&mut state, &[signed, Command::Credit { credit_ms: 100 * DAY_MS }]);
    (1..=10).for_each(|n| s::all_done(&mut state, &s::backup(n, CheckpointKind::Full, 1, true)));
    state
}

fn mark(state: &mut State, numbers: &[u8], days_ago: u64) {
    let mark = Forgotten { at_ms: 0, credit_ms: state.credit_ms() - days_ago * DAY_MS, now: false };
    numbers.iter().for_each(|n| state.checkpoints.get_mut(&s::checkpoint(*n)).unwrap().forgotten = Some(mark));
}

fn forget(state: &State, n: u8, now: bool, by_owner: bool) -> Command {
    let checkpoints = vec![s::checkpoint(n)];
    let owner = by_owner.then(|| s::word(state, &s::owner(), OwnerAction::Forget { checkpoints: &checkpoints, now }));
    Command::Forget { checkpoints, now, owner }
}

fn grace(state: &State, grace_s: u32) -> Command {
    Command::SetGrace { grace_s, owner: Some(s::word(state, &s::owner(), OwnerAction::Grace { grace_s })) }
}

#[test]
fn a_snapshot_takes_nothing_away_that_only_the_owner_may_take() {
    let known = zone();
    let refused = |forge: &dyn Fn(&mut State)| {
        let mut new = known.clone();
        forge(&mut new);
        keeps_history(&known, &new, Some(101 * DAY_MS)).err()
    };
    let first = Some(Forgery::Checkpoint(1));
    assert_eq!(refused(&|new| drop(new.checkpoints.remove(&s::checkpoint(1)))), first);
    assert_eq!(refused(&|new| new.checkpoints.values_mut().for_each(|c| c.tasks.clear())), first);
    assert_eq!(refused(&|new| mark(new, &[1], 6)), first, "its grace began earlier");
    assert_eq!(refused(&|new| drop(new.layers.remove(&s::layer(1)))), Some(Forgery::Data));
    assert_eq!(refused(&|new| drop(new.sectors.remove(&s::sector(1)))), Some(Forgery::Data));
    assert_eq!(refused(&|new| new.policy.grace_s -= 1), Some(Forgery::Grace));
    assert_eq!(refused(&|new| mark(new, &[1, 2, 3], 0)), None);
    assert_eq!(refused(&|new| mark(new, &[1, 2, 3, 4], 0)), Some(Forgery::Limits));
    // The owner's approval covers its own act, and no other.
    let signed = |new: &mut State| s::all_done(new, &[forget(&known, 2, true, true)]);
    assert_eq!(refused(&|new| (signed(new), drop(new.checkpoints.remove(&s::checkpoint(2)))).1), None);
    assert_eq!(refused(&|new| (signed(new), drop(new.checkpoints.remove(&s::checkpoint(1)))).1), first);
    let counted_twice = |new: &mut State| {
        signed(new);
        new.zone.as_mut().unwrap().owner_words += 1;
    };
    assert_eq!(refused(&counted_twice), Some(Forgery::Word));
}

#[test]
fn a_snapshot_excuses_a_node_only_with_the_owners_word() {
    let known = zone();
    let node = s::node();
    let mut forged = known.clone();
    forged.nodes.get_mut(&node).unwrap().is_excused = true;
    assert_eq!(keeps_history(&known, &forged, None), Err(Forgery::Word));
    let mut signed = known.clone();
    s::all_done(
        &mut signed,
        &[Command::Excuse { node, owner: s::word(&known, &s::owner(), OwnerAction::Excuse { node }) }],
    );
    assert_eq!(keeps_history(&known, &signed, None), Ok(()));
    assert_eq!(keeps_history(&signed, &signed, None), Ok(()));
}

#[test]
fn a_snapshot_marks_unreferenced_files_only_with_the_owners_signature_and_never_backdated() {
    let known = zone();
    let target = s::target(1);
    let change = crate::retention::unreferenced::MarkChange::Mark(vec![s::copy(99)]);
    let owner = Some(s::word(&known, &s::owner(), change.act(target)));
    let mut signed = known.clone();
    s::all_done(&mut signed, &[Command::Unreferenced { target, change, owner }]);
    assert_eq!(keeps_history(&known, &signed, None), Ok(()));
    assert_eq!(keeps_history(&signed, &signed, None), Ok(()));

    let unsigned = State { targets: signed.targets.clone(), ..known.clone() };
    assert_eq!(keeps_history(&known, &unsigned, None), Err(Forgery::Word));
    signed.targets.get_mut(&target).unwrap().unreferenced.insert(s::copy(99), known.credit_ms() - 1);
    assert_eq!(keeps_history(&known, &signed, None), Err(Forgery::Word));
}

#[test]
fn a_snapshot_forgets_no_pinned_checkpoint() {
    let mut known = zone();
    let stats = &mut known.checkpoints.get_mut(&s::checkpoint(10)).unwrap().tasks[0].stats;
    (stats.files, stats.changed_files) = (100, 100);
    for (n, refused) in [(6, None), (7, Some(Forgery::Limits))] {
        let mut new = known.clone();
        mark(&mut new, &[n], 0);
        assert_eq!(keeps_history(&known, &new, None).err(), refused);
    }
}

#[test]
fn time_in_a_snapshot_counts_as_far_as_the_own_clock_allows_and_wholly_without_one() {
    let (known, mut new) = (zone(), zone());
    s::all_done(&mut new, &[forget(&known, 1, false, false), Command::Credit { credit_ms: 200 * DAY_MS }]);
    s::all_done(&mut new, &s::backup(11, CheckpointKind::Full, 1, true));
    assert_eq!(keeps_history(&known, &new, Some(107 * DAY_MS - 1)), Err(Forgery::Checkpoint(1)));
    assert_eq!(keeps_history(&known, &new, Some(107 * DAY_MS)), Ok(()));
    assert_eq!(keeps_history(&known, &new, None), Ok(()));
}

/// A prune that gives one checkpoint another layer.
fn prune(state: &State, n: u8, of: u8, by_owner: bool) -> Vec<Command> {
    let checkpoint = s::checkpoint(n);
    let owner = by_owner.then(|| s::word(state, &s::owner(), OwnerAction::Prune { checkpoint }));
    let mut all = s::backup(n, CheckpointKind::Full, 1, true);
    all[0] = Command::OpenRewrite { checkpoint, max_waste: Some(0), owner };
    all.insert(all.len() - 2, s::rebase(n, 1, &[of], &[n]));
    all
}

#[test]
fn a_node_catches_up_from_any_moment_of_an_honest_zone() {
    let mut gone = 0;
    for seed in 1..=12_u64 {
        let mut dice = seed;
        let mut roll = |below: u8| {
            dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            ((dice >> 33) % u64::from(below)) as u8
        };
        let mut state = zone();
        let mut past = vec![state.clone()];
        for n in 11..50 {
            let some = 1 + roll(n);
            let commands = match roll(16) {
                0..=2 => {
                    s::backup(n, [CheckpointKind::Full, CheckpointKind::Incremental][usize::from(n % 2)], 1, n % 2 == 0)
                }
                3..=7 => vec![forget(&state, some, false, false)],
                8 => vec![forget(&state, some, roll(2) == 0, true)],
                9 => vec![Command::Remember { checkpoints: vec![s::checkpoint(some)] }],
                10 => vec![grace(&state, u32::from(roll(9)) * 24 * 3600)],
                11 | 12 => prune(&state, n, some, roll(4) == 0),
                _ => vec![Command::Credit { credit_ms: state.credit_ms() + u64::from(roll(5)) * DAY_MS }],
            };
            for command in commands {
                let index = state.revision + 1;
                if apply(&mut state, index, 1000 + index, s::node(), &command).0 == CommandOutcome::Done && roll(3) == 0
                {
                    past.push(state.clone());
                }
            }
            for (i, known) in past.iter().enumerate().filter(|(i, _)| i % 3 == usize::from(n % 3)) {
                assert_eq!(keeps_history(known, &state, Some(state.credit_ms())), Ok(()), "seed {seed}: {i} to {n}");
            }
        }
        gone += (1..=10).filter(|n| !state.checkpoints.contains_key(&s::checkpoint(*n))).count();
    }
    assert!(gone > 10, "only {gone} checkpoints left the zones");
}

fn two_histories() -> State {
    let mut state = s::two_histories();
    s::all_done(&mut state, &[s::set_owner_key(0)]);
    let signed = by_owner(&state, &s::owner(), s::node(), None).unwrap();
    s::all_done(&mut state, &[signed, Command::Credit { credit_ms: 10 * DAY_MS }]);
    state
}

fn after(state: &State, commands: &[Command]) -> State {
    let mut state = state.clone();
    s::all_done(&mut state, commands);
    state
}

/// Marks the versions of source 1 that these checkpoints read, whatever the rules say.
fn with_marks(state: &State, numbers: &[u8], credit_ms: u64, now: bool) -> State {
    let mut state = state.clone();
    for holder in numbers.iter().flat_map(|n| [*n, n + 1]) {
        let task = &mut state.checkpoints.get_mut(&s::checkpoint(holder)).unwrap().tasks[0];
        task.forgotten = Some(Forgotten { at_ms: 0, credit_ms, now });
    }
    state
}

fn with_mass_change(mut state: State, n: u8) -> State {
    let stats = &mut state.checkpoints.get_mut(&s::checkpoint(n)).unwrap().tasks[0].stats;
    (stats.files, stats.changed_files) = (100, 100);
    state
}

fn erase_source(state: &State, source: u8, now: bool) -> Vec<Command> {
    let order = s::erasure_order(s::erasure(1), s::source(source), "", now);
    vec![Command::RemoveSource { source: s::source(source) }, s::erase_by(state, &s::owner(), order)]
}

#[test]
fn a_snapshot_forgets_versions_only_with_their_grace_period_and_within_the_limits() {
    let known = two_histories();
    let today_ms = known.credit_ms();
    let mut dropped = known.clone();
    dropped.remove_tasks(&[s::version(1, 3), s::version(1, 4)].into());
    for (new, refused) in [
        (dropped, Some(Forgery::Checkpoint(3))),
        (with_marks(&known, &[3], today_ms - 1, false), Some(Forgery::Checkpoint(3))),
        (with_marks(&known, &[3], today_ms, true), Some(Forgery::Checkpoint(3))),
        (with_marks(&known, &[1, 3, 5], today_ms, false), None),
        (with_marks(&known, &[1, 3, 5, 7], today_ms, false), Some(Forgery::Limits)),
    ] {
        assert_eq!(keeps_history(&known, &new, None).err(), refused);
    }
    let known = with_mass_change(known, 9);
    assert_eq!(keeps_history(&known, &with_marks(&known, &[3], today_ms, false), None), Ok(()));
    assert_eq!(keeps_history(&known, &with_marks(&known, &[5], today_ms, false), None), Err(Forgery::Limits));
}

#[test]
fn a_version_may_be_gone_once_the_own_clock_allows_its_grace_period_to_be_over() {
    let known = after(&two_histories(), &[s::forget_versions(&[s::version(1, 3)])]);
    let known = after(&known, &[Command::Credit { credit_ms: 16 * DAY_MS }]);
    let new = after(&known, &[Command::Credit { credit_ms: 17 * DAY_MS }]);
    let new = after(&new, &s::backup(11, CheckpointKind::Full, 1, true));
    assert_eq!(keeps_history(&known, &new, Some(17 * DAY_MS - 1)), Err(Forgery::Checkpoint(3)));
    assert_eq!(keeps_history(&known, &new, Some(17 * DAY_MS)), Ok(()));
}

#[test]
fn a_snapshot_neither_invents_nor_changes_nor_hastens_an_erasure() {
    let known = two_histories();
    let signed = after(&known, &erase_source(&known, 1, false));
    assert_eq!(keeps_history(&known, &signed, None), Ok(()));
    assert_eq!(keeps_history(&signed, &signed, None), Ok(()));

    let mut invented = known.clone();
    invented.zone.as_mut().unwrap().erasures = signed.erasures().to_vec();
    assert_eq!(keeps_history(&known, &invented, None), Err(Forgery::Word));

    let mut hastened = signed.clone();
    hastened.zone.as_mut().unwrap().erasures[0].due_credit_ms -= 1;
    let mut changed = signed.clone();
    changed.zone.as_mut().unwrap().erasures[0].order = s::erasure_order(s::erasure(1), s::source(2), "", false);
    let mut carried_out = signed.clone();
    carried_out.remove_tasks(&[s::version(1, 3)].into());
    for known in [&known, &signed] {
        assert_eq!(keeps_history(known, &hastened, None), Err(Forgery::Word));
        assert_eq!(keeps_history(known, &changed, None), Err(Forgery::Word));
        assert_eq!(keeps_history(known, &carried_out, None), Err(Forgery::Checkpoint(3)));
    }
}

#[test]
fn an_erased_source_may_be_gone_and_raise_the_share_of_forgotten_bytes() {
    let known = two_histories();
    let marked = after(&known, &[s::forget_versions(&[1, 3, 5].map(|n| s::version(1, n)))]);
    let mut new =
        after(&marked, &[erase_source(&known, 2, true), s::backup(11, CheckpointKind::Full, 1, true)].concat());
    assert!(new.versions(s::source(2)).is_empty());
    assert_eq!(keeps_history(&known, &new, None), Ok(()));
    new.remove_tasks(&[s::version(1, 7)].into());
    assert_eq!(keeps_history(&known, &new, None), Err(Forgery::Checkpoint(7)), "it excuses no other source");
}

#[test]
fn a_prune_may_have_left_with_the_only_source_that_it_held() {
    let mut known = after(&two_histories(), &[Command::RemoveSource { source: s::source(1) }]);
    s::all_done(&mut known, &s::backup(11, CheckpointKind::Full, 2, true));
    let mut pruned = prune(&known, 12, 3, false);
    pruned.insert(pruned.len() - 1, s::finish_task(12, 2));
    let next = [vec![s::put_source(3, b"/srv", 0)], s::backup(13, CheckpointKind::Full, 3, true)].concat();
    let new = after(&known, &[pruned, erase_source(&known, 2, true), next].concat());
    assert!(!new.checkpoints.contains_key(&s::checkpoint(12)));
    assert_eq!(keeps_history(&known, &new, None), Ok(()));
}

#[test]
fn a_pin_ends_with_the_version_that_had_the_mass_change() {
    let known = two_histories();
    let known = with_marks(&with_mass_change(known.clone(), 7), &[7], known.credit_ms(), true);
    let mut new = known.clone();
    new.remove_tasks(&[s::version(1, 7), s::version(1, 8)].into());
    assert_eq!(keeps_history(&known, &after(&new, &[s::forget_versions(&[s::version(1, 5)])]), None), Ok(()));
}
