use super::*;
use crate::commands::Command;
use crate::commands::apply::apply;
use crate::commands::idempotency::took_effect;
use crate::commands::owner_approval::OwnerAction;
use crate::records::CheckpointKind;
use crate::retention::alarms::{AlarmCause, AlarmEvidence, AlarmFinding};
use crate::retention::previous_policy::ConfirmedChanges;
use crate::retention::retention_policy::RetentionPolicy;
use crate::samples::{self as s, all_done, forget_versions, refusal, two_histories, version};

const DAY_MS: u64 = 24 * 3_600_000;

fn day(n: u64) -> Command {
    Command::Credit { credit_ms: n * DAY_MS }
}

fn back_up(state: &mut State, n: u8, source: u8) {
    all_done(state, &s::backup(n, CheckpointKind::Full, source, true));
}

/// The numbers of a source's versions. Forgotten ones are negative.
fn numbers(state: &State, source: u8) -> Vec<i64> {
    let all = state.versions(s::source(source)).into_iter();
    all.map(|it| it.checkpoint.seq.cast_signed() * if it.forgotten().is_some() { -1 } else { 1 }).collect()
}

fn last(count: u32) -> RetentionPolicy {
    RetentionPolicy { last: count, ..RetentionPolicy::default() }
}

fn zone_keeps(count: u32) -> Command {
    Command::SetRetention { rules: Some(last(count)) }
}

fn source_keeps(count: u32) -> Command {
    Command::SetSourceRetention { source: s::source(1), retention: SourceRetention::Rules(last(count)) }
}

fn inherit() -> Command {
    Command::SetSourceRetention { source: s::source(1), retention: SourceRetention::Inherit }
}

fn rename(path: &str) -> Command {
    Command::RenameSource { source: s::source(1), path: path.into(), excludes: Vec::new() }
}

#[test]
fn a_version_leaves_all_its_checkpoints_after_the_grace_period_and_other_sources_stay() {
    let mut state = two_histories();
    all_done(&mut state, &[forget_versions(&[version(1, 1), version(1, 4)])]);
    all_done(&mut state, &[Command::Credit { credit_ms: 7 * DAY_MS - 1 }]);
    back_up(&mut state, 11, 2);
    assert_eq!(numbers(&state, 1), [-1, -3, 5, 7, 9]);

    let mut undeleted = state.clone();
    all_done(&mut undeleted, &[Command::RememberVersions { versions: vec![version(1, 3)] }, day(7)]);
    back_up(&mut undeleted, 12, 2);
    assert_eq!(numbers(&undeleted, 1), [3, 5, 7, 9]);
    assert!(undeleted.task_at(version(1, 4)).is_some());

    all_done(&mut state, &[day(7)]);
    back_up(&mut state, 12, 2);
    assert_eq!(numbers(&state, 1), [5, 7, 9]);
    assert_eq!(numbers(&state, 2), [2, 4, 6, 8, 10, 11, 12]);
    assert!(!state.checkpoints.contains_key(&s::checkpoint(1)), "it held nothing else");
    assert_eq!(state.checkpoints[&s::checkpoint(4)].forgotten_sources, [s::source(1)].into());
    assert_eq!([1, 2, 3, 4].map(|n| state.sectors.contains_key(&s::sector(n))), [false, true, false, true]);
}

#[test]
fn the_newest_version_stays_while_backups_build_on_it() {
    let mut state = two_histories();
    let newest = [version(1, 9)];
    let signed = s::forget_versions_by(&state, &s::owner(), &newest, true);
    assert_eq!(refusal(&state, &signed), Some(Refusal::State("the version")));

    all_done(&mut state, &[Command::RemoveSource { source: s::source(1) }, signed]);
    let mut added_again = state.clone();
    back_up(&mut state, 11, 2);
    assert_eq!(numbers(&state, 1), [1, 3, 5, 7]);

    all_done(&mut added_again, &[s::put_source(1, b"/home/ann", 0)]);
    back_up(&mut added_again, 11, 2);
    assert_eq!(added_again.base_chain(s::source(1), CheckpointKind::Incremental), [s::layer(9)]);
    all_done(&mut added_again, &s::backup(12, CheckpointKind::Incremental, 1, false));
    assert_eq!(numbers(&added_again, 1), [1, 3, 5, 7, 12]);
    assert!(added_again.sectors.contains_key(&s::sector(9)));
}

#[test]
fn unknown_versions_and_repeated_changes_are_refused() {
    let mut state = two_histories();
    all_done(&mut state, &[forget_versions(&[version(1, 3)])]);
    for (command, why) in [
        (forget_versions(&[]), Refusal::Range("the checkpoints")),
        (forget_versions(&[version(1, 1), version(2, 1)]), Refusal::Unknown("the version")),
        (forget_versions(&[version(1, 4)]), Refusal::State("the version")),
        (Command::RememberVersions { versions: vec![version(1, 3), version(1, 5)] }, Refusal::State("the version")),
        (source_keeps(0), Refusal::Range("a retention policy that keeps nothing")),
    ] {
        assert_eq!(refusal(&state, &command), Some(why), "{command:?}");
    }
}

#[test]
fn only_the_owners_signature_for_these_versions_skips_the_grace_period_and_only_once() {
    let mut state = two_histories();
    let versions = [version(1, 3)];
    let at_once = |owner| Command::ForgetVersions { versions: versions.to_vec(), now: true, owner };
    assert_eq!(refusal(&state, &at_once(None)), Some(Refusal::Owner));
    for (key, act) in [
        (s::key(9), forget_act(&versions, true)),
        (s::owner(), forget_act(&versions, false)),
        (s::owner(), forget_act(&[version(1, 5)], true)),
    ] {
        assert_eq!(refusal(&state, &at_once(Some(s::word(&state, &key, act)))), Some(Refusal::Signature));
    }
    let signed = s::forget_versions_by(&state, &s::owner(), &versions, true);
    all_done(&mut state, &[signed.clone(), Command::RememberVersions { versions: versions.to_vec() }]);
    assert_eq!(refusal(&state, &signed), Some(Refusal::Signature));

    let again = s::forget_versions_by(&state, &s::owner(), &versions, true);
    all_done(&mut state, &[forget_versions(&versions), again]);
    back_up(&mut state, 11, 2);
    assert_eq!(numbers(&state, 1), [1, 5, 7, 9]);
}

#[test]
fn forgotten_versions_and_checkpoints_count_together_towards_the_limit() {
    let forget_first =
        Command::Forget { checkpoints: vec![s::checkpoint(1), s::checkpoint(2)], now: false, owner: None };
    let two = forget_versions(&[version(1, 3), version(2, 4)]);
    let third = forget_versions(&[version(1, 5)]);
    for [allowed, too_much] in [[&forget_first, &third], [&third, &forget_first]] {
        let mut state = two_histories();
        all_done(&mut state, &[two.clone(), allowed.clone()]);
        assert_eq!(refusal(&state, too_much), Some(Refusal::Owner));
        assert_eq!(refusal(&state, &s::forget_versions_by(&state, &s::owner(), &[version(1, 7)], false)), None);
    }
}

#[test]
fn only_the_owner_forgets_the_last_verified_version() {
    let mut state = two_histories();
    let verify = |n| Command::Verified { copies: vec![s::copy(n)], read: true, sampled: false };
    all_done(&mut state, &[verify(3), verify(4)]);
    assert_eq!(refusal(&state, &forget_versions(&[version(1, 3)])), Some(Refusal::Owner));
    all_done(&mut state, &[verify(5), forget_versions(&[version(1, 3)])]);
    assert_eq!(refusal(&state, &forget_versions(&[version(1, 5)])), Some(Refusal::Owner));
}

#[test]
fn a_mass_change_pins_the_versions_of_its_source_only() {
    let mut state = two_histories();
    let stats = &mut state.checkpoints.get_mut(&s::checkpoint(9)).unwrap().tasks[0].stats;
    (stats.files, stats.changed_files) = (100, 100);
    let is_pinned = |version| refusal(&state, &forget_versions(&[version])) == Some(Refusal::Owner);
    assert_eq!([3, 5, 7].map(|n| is_pinned(version(1, n))), [false, true, true]);
    assert!(!is_pinned(version(2, 8)));
}

#[test]
fn an_alarm_undeletes_the_last_good_version_and_holds_it() {
    let mut state = two_histories();
    all_done(&mut state, &[forget_versions(&[version(1, 1), version(1, 5)]), day(8)]);
    let mut ruined = s::backup(11, CheckpointKind::Full, 1, true);
    for command in &mut ruined {
        if let Command::FinishTask { stats, .. } = command {
            let evidence = AlarmEvidence { cause: AlarmCause::Ruined, files: 9, of: 10 };
            let good = Some(s::checkpoint(5));
            stats.finding = Some(Box::new(AlarmFinding::Suspect { evidence, good, good_moment_ms: None }));
        }
    }
    all_done(&mut state, &ruined);
    assert_eq!(numbers(&state, 1), [3, 5, 7, 9, 11]);
    assert_eq!(refusal(&state, &forget_versions(&[version(1, 6)])), Some(Refusal::Owner));
    assert_eq!(refusal(&state, &forget_versions(&[version(2, 6)])), None);
}

/// The most versions that any policy in force keeps of source 1, after these commands.
fn kept_after(state: &mut State, commands: &[Command]) -> u32 {
    all_done(state, commands);
    let in_force = state.policy.rules_in_force(s::source(1)).into_iter();
    in_force.map(|rules| rules.map_or(u32::MAX, |rules| rules.last)).max().unwrap()
}

#[test]
fn a_shorter_policy_of_a_source_waits_thirty_days_by_whatever_steps_it_comes() {
    for steps in [
        vec![source_keeps(1)],
        vec![source_keeps(50), source_keeps(1)],
        vec![source_keeps(100), source_keeps(1)],
        vec![zone_keeps(1), source_keeps(1)],
        vec![source_keeps(1), zone_keeps(1), source_keeps(1)],
        vec![source_keeps(100), zone_keeps(1), inherit()],
        vec![source_keeps(1), inherit(), zone_keeps(1)],
        (1..100).rev().map(source_keeps).collect(),
    ] {
        let mut state = two_histories();
        assert_eq!(kept_after(&mut state, &[zone_keeps(100), day(30)]), 100);
        all_done(&mut state, &steps);
        assert!(kept_after(&mut state, &[day(59)]) >= 100, "{steps:?}");
        assert_eq!(kept_after(&mut state, &[day(60)]), 1, "{steps:?}");
    }
}

#[test]
fn the_owner_confirms_only_the_policy_of_a_source_that_was_signed() {
    let mut state = two_histories();
    assert_eq!(kept_after(&mut state, &[source_keeps(50)]), u32::MAX);
    let confirmed = ConfirmedChanges { sources: [s::source(1)].into(), ..ConfirmedChanges::default() };
    let owner = s::word(&state, &s::owner(), OwnerAction::KeepLess { digest: confirmed.digest(&state.policy) });
    let confirm = Command::ConfirmRetention { confirmed, owner };
    assert_eq!(confirm.level(), LEVEL);
    let mut changed = state.clone();
    all_done(&mut changed, &[source_keeps(1)]);
    assert_eq!(refusal(&changed, &confirm), Some(Refusal::Signature));
    assert_eq!(kept_after(&mut state, &[confirm]), 50);
}

/// A zone of the previous level, after these commands.
fn old_zone(commands: &[Command]) -> State {
    let mut begin = s::owned_story()[..s::begin().len()].to_vec();
    begin.retain(|command| command.level() < LEVEL);
    s::state_after(&[&begin, commands].concat())
}

#[test]
fn an_upgrade_keeps_whole_checkpoints_only_if_a_policy_could_delete_more() {
    let backup = s::backup(1, CheckpointKind::Full, 1, true);
    let policy = vec![zone_keeps(5)];
    for (before, separates) in [([policy.clone(), backup.clone()].concat(), false), (policy, true), (backup, true)] {
        let mut state = old_zone(&before);
        assert!(!state.separates_histories());
        let upgrade = state.upgrade(LEVEL);
        all_done(&mut state, std::slice::from_ref(&upgrade));
        assert_eq!(state.separates_histories(), separates);
        all_done(&mut state, &[Command::SeparateHistories {}, upgrade]);
        assert!(state.separates_histories());
    }
}

#[test]
fn the_previous_level_refuses_each_command_and_a_proposer_sees_whether_it_took_effect() {
    let backups = Vec::from_iter((1..=5).flat_map(|n| s::backup(n, CheckpointKind::Full, 1, true)));
    let old = old_zone(&[backups, vec![zone_keeps(5)]].concat());
    let mut state = old.clone();
    all_done(&mut state, &[old.upgrade(LEVEL)]);
    for command in [
        forget_versions(&[version(1, 1)]),
        Command::RememberVersions { versions: vec![version(1, 1)] },
        source_keeps(1),
        Command::SeparateHistories {},
        rename("/home/anne"),
        s::erase_by(&old, &s::owner(), s::erasure_order(s::erasure(1), s::source(1), "a", false)),
    ] {
        assert_eq!((command.level(), refusal(&old, &command)), (LEVEL, Some(Refusal::State("the zone"))));
        assert!(!took_effect(&state, s::node(), &command), "{command:?}");
        all_done(&mut state, std::slice::from_ref(&command));
        assert!(took_effect(&state, s::node(), &command), "{command:?}");
    }
}

#[test]
fn a_source_moves_with_its_versions_unless_it_is_being_read_or_the_path_is_taken() {
    let mut state = two_histories();
    let onto_other = Command::RenameSource { source: s::source(1), path: b"/h/\xff".to_vec(), excludes: Vec::new() };
    all_done(&mut state, &[Command::RemoveSource { source: s::source(2) }]);
    assert_eq!(refusal(&state, &onto_other), Some(Refusal::Exists("a source with this path")));
    assert_eq!(refusal(&state, &rename("relative")), Some(Refusal::Range("the source's path")));
    all_done(&mut state, &[rename("/home/anne"), s::open_checkpoint(11, CheckpointKind::Incremental, &[1])]);
    assert_eq!(state.sources[&s::source(1)].path, b"/home/anne");
    assert_eq!(state.task_at(version(1, 11)).unwrap().layers, [s::layer(9)]);
    assert_eq!(refusal(&state, &rename("/a")), Some(Refusal::State("another checkpoint that is still running")));
}

#[test]
fn a_difference_of_system_data_has_the_marks_and_lacks_the_versions_that_left() {
    let mut state = two_histories();
    let forget = forget_versions(&[version(1, 1), version(2, 4)]);
    for command in [vec![forget, source_keeps(1), day(7)], s::backup(11, CheckpointKind::Full, 1, true)].concat() {
        let base = state.clone();
        let rows = apply(&mut state, base.revision + 1, 2000, s::node(), &command).1;
        assert!(s::rebuilds(&base, &BTreeSet::from_iter(rows), &state), "{command:?}");
    }
    assert_eq!(numbers(&state, 2), [2, 6, 8, 10]);
}
