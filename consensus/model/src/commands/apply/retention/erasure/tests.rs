use super::*;
use crate::commands::Command;
use crate::records::CheckpointKind;
use crate::retention::erasure::ErasedTotals;
use crate::samples::{self as s, all_done, refusal, two_histories, version};

const GRACE_MS: u64 = 7 * 24 * 3_600_000;
const TOO_EARLY_OR_LATE: Option<Refusal> = Some(Refusal::State("the erasure"));

fn order(state: &State, path: &str, now: bool) -> Command {
    s::erase_by(state, &s::owner(), s::erasure_order(s::erasure(1), s::source(1), path, now))
}

fn ordered(path: &str, now: bool) -> State {
    let mut state = two_histories();
    if path.is_empty() {
        all_done(&mut state, &[Command::RemoveSource { source: s::source(1) }]);
    }
    let order = order(&state, path, now);
    all_done(&mut state, &[order]);
    state
}

fn cancel() -> Command {
    Command::Erase { step: ErasureStep::Cancel { id: s::erasure(1) } }
}

fn verified(newest: u8) -> Command {
    Command::Erase { step: ErasureStep::Verified { id: s::erasure(1), newest: Some(s::checkpoint(newest)) } }
}

fn erased_on(target: u8) -> Command {
    let finding = TargetFinding::Erased { at_ms: 1 };
    Command::Erase { step: ErasureStep::Found { id: s::erasure(1), target: s::target(target), finding } }
}

fn raise_alarm(state: &mut State) {
    let stats = &mut state.checkpoints.get_mut(&s::checkpoint(9)).unwrap().tasks[0].stats;
    (stats.files, stats.changed_files) = (100, 100);
}

#[test]
fn only_the_owners_signature_for_this_order_counts_and_only_once() {
    let mut state = two_histories();
    let wished = s::erasure_order(s::erasure(1), s::source(1), "a", false);
    let owner = s::word(&state, &s::owner(), wished.act());
    for order in [s::erasure_order(wished.id, s::source(1), "b", false), ErasureOrder { now: true, ..wished.clone() }] {
        let bent = Command::Erase { step: ErasureStep::Order { order, owner: owner.clone() } };
        assert_eq!(refusal(&state, &bent), Some(Refusal::Signature));
    }
    assert_eq!(refusal(&state, &s::erase_by(&state, &s::key(9), wished)), Some(Refusal::Signature));
    let signed = order(&state, "a", false);
    all_done(&mut state, &[signed.clone(), cancel()]);
    assert_eq!(refusal(&state, &signed), Some(Refusal::Signature));
}

#[test]
fn it_can_be_cancelled_during_the_grace_period_and_verified_only_afterwards() {
    let mut state = ordered("a", false);
    all_done(&mut state, &[Command::Credit { credit_ms: GRACE_MS - 1 }]);
    assert_eq!(refusal(&state, &cancel()), None);
    assert_eq!(refusal(&state, &verified(10)), TOO_EARLY_OR_LATE);
    all_done(&mut state, &[Command::Credit { credit_ms: GRACE_MS }]);
    assert_eq!(refusal(&state, &cancel()), TOO_EARLY_OR_LATE);
    assert_eq!(refusal(&state, &verified(9)), TOO_EARLY_OR_LATE, "a checkpoint was stored after the examination");
    assert_eq!(refusal(&state, &erased_on(2)), TOO_EARLY_OR_LATE);
    assert_eq!(refusal(&state, &verified(10)), None);
}

#[test]
fn an_alarm_refuses_an_order_and_holds_up_one_that_is_due() {
    let mut state = two_histories();
    raise_alarm(&mut state);
    assert_eq!(refusal(&state, &order(&state, "a", true)), Some(Refusal::State("the alarm")));

    let mut state = ordered("", true);
    raise_alarm(&mut state);
    all_done(&mut state, &s::backup(11, CheckpointKind::Full, 2, true));
    assert_eq!(state.versions(s::source(1)).len(), 5);
    assert_eq!(refusal(&state, &verified(11)), TOO_EARLY_OR_LATE);
    assert_eq!(refusal(&state, &cancel()), None);
}

#[test]
fn an_erased_source_is_removed_first_and_leaves_every_checkpoint_after_the_grace_period() {
    let state = two_histories();
    assert_eq!(refusal(&state, &order(&state, "", true)), Some(Refusal::State("the source")));

    let mut state = ordered("", false);
    assert_eq!(refusal(&state, &s::put_source(1, b"/home/ann", 0)), Some(Refusal::State("the source")));
    all_done(&mut state, &s::backup(11, CheckpointKind::Full, 2, true));
    assert_eq!(state.versions(s::source(1)).len(), 5);
    all_done(&mut state, &[Command::Credit { credit_ms: GRACE_MS }]);
    all_done(&mut state, &s::backup(12, CheckpointKind::Full, 2, true));
    assert!(state.source_ever(s::source(1)).is_none());
    assert_eq!(Vec::from_iter(state.sectors.keys().copied()), [2, 4, 6, 8, 10, 11, 12].map(s::sector));
    assert_eq!(state.versions(s::source(2)).len(), 7);
}

#[test]
fn a_target_is_confirmed_only_after_its_files_are_deleted_and_the_record_names_them_all() {
    let mut state = ordered("", true);
    all_done(&mut state, &s::backup(11, CheckpointKind::Full, 2, true));
    let deleted = |all: &[u8]| Command::RemovedCopies { copies: all.iter().copied().map(s::copy).collect() };
    all_done(&mut state, &[deleted(&[1]), Command::AbandonCopy { copy: s::copy(3) }, verified(11)]);
    assert_eq!(state.erasures()[0].targets[&s::target(1)].copies, [1, 3, 5, 7, 9].map(s::copy).into());
    all_done(&mut state, &[erased_on(2), erased_on(3), deleted(&[5, 7])]);
    assert_eq!(refusal(&state, &erased_on(1)), TOO_EARLY_OR_LATE);
    all_done(&mut state, &[deleted(&[9])]);
    assert!(!state.erasures()[0].is_finished(&state));
    all_done(&mut state, &[erased_on(1)]);
    assert!(state.erasures()[0].is_finished(&state));
}

#[test]
fn a_prune_takes_the_erased_entries_out_of_the_figures_of_each_holder() {
    let mut state = ordered("a", true);
    let mut rebase = s::rebase(11, 1, &[3], &[11]);
    if let Command::Rebase { chains, .. } = &mut rebase {
        chains[0].erased = Some(ErasedTotals { files: 1, bytes: 10, ..ErasedTotals::default() });
    }
    assert_eq!(rebase.level(), LEVEL);
    let mut prune = s::backup(11, CheckpointKind::Full, 1, true);
    prune[0] = Command::OpenRewrite { checkpoint: s::checkpoint(11), max_waste: Some(0), owner: None };
    prune.splice(5..5, [rebase, s::finish_task(11, 2)]);
    all_done(&mut state, &prune);
    let figures = |n| state.task_at(version(1, n)).map(|task| (task.stats.files, task.stats.bytes)).unwrap();
    assert_eq!([2, 3, 4, 5].map(figures), [(7, 70), (6, 60), (6, 60), (7, 70)]);
}
