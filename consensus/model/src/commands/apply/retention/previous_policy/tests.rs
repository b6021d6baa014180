use super::*;
use crate::commands::Command;
use crate::commands::apply::{CommandOutcome, apply};
use crate::records::{CheckpointKind, State};
use crate::retention::previous_policy::UNDELETED;
use crate::samples::{self as s, all_done};
use crate::sources::continuous::KEEP_S;

const DAY_MS: u64 = 24 * 3_600_000;

fn keep(last: u32) -> Command {
    Command::SetRetention { rules: Some(RetentionPolicy { last, ..RetentionPolicy::default() }) }
}

fn day(n: u64) -> Command {
    Command::Credit { credit_ms: n * DAY_MS }
}

fn tags(all: &[&str]) -> Command {
    Command::SetTags { checkpoint: s::checkpoint(1), tags: all.iter().map(|tag| (*tag).to_owned()).collect() }
}

/// It got its rules before its first backup.
fn zone() -> State {
    let mut state = s::state_after(&s::begin());
    state.zone.as_mut().unwrap().owner_sign_public = s::state_after(&s::owned_story()).zone.unwrap().owner_sign_public;
    all_done(&mut state, &[keep(100)]);
    all_done(&mut state, &s::backup(1, CheckpointKind::Incremental, 1, true));
    assert!(state.policy.former.is_empty());
    state
}

/// The count of each former rule, and its last day.
fn after(state: &mut State, commands: &[Command]) -> Vec<(Option<u32>, u64)> {
    all_done(state, commands);
    let all = state.policy.former.rules.iter();
    all.map(|former| (former.value.as_ref().map(|rules| rules.last), former.until_ms / DAY_MS)).collect()
}

#[test]
fn each_of_several_changes_waits_its_own_thirty_days() {
    let mut state = zone();
    assert_eq!(after(&mut state, &[keep(50), day(10), keep(1), day(29), keep(1)]), [(Some(100), 30), (Some(50), 40)]);
    assert_eq!(after(&mut state, &[day(30)]), [(Some(50), 40)]);
    assert_eq!(after(&mut state, &[keep(50)]), [], "the change is undone");
    assert_eq!(after(&mut state, &[Command::SetRetention { rules: None }, keep(1)]), [(None, 60)]);
}

#[test]
fn a_flood_of_changes_pushes_no_rules_out() {
    let all = after(&mut zone(), &Vec::from_iter((1..100).rev().map(keep)));
    assert_eq!(all, [(Some(100), 30), (Some(99), 30), (Some(98), 30), (None, 30)]);
}

#[test]
fn moments_and_a_backup_that_lost_its_tag_stay_as_long() {
    let mut state = zone();
    all_done(&mut state, &[tags(&["other"]), tags(&[UNDELETED])]);
    assert!(state.policy.former.is_empty());
    all_done(&mut state, &[7200, 3600].map(|seconds| Command::KeepMoments { seconds }));
    all_done(&mut state, &[tags(&[]), day(29)]);
    assert_eq!((state.moments_stay_s(), state.policy.former.untagged.len()), (KEEP_S, 1));
    all_done(&mut state, &[day(30)]);
    assert_eq!((state.moments_stay_s(), state.policy.former.untagged.len()), (3600, 0));
}

#[test]
fn the_owner_confirms_only_the_change_that_was_signed() {
    let mut state = zone();
    all_done(&mut state, &[keep(50), Command::KeepMoments { seconds: 3600 }]);
    let confirmed = ConfirmedChanges { rules: true, ..ConfirmedChanges::default() };
    let act = OwnerAction::KeepLess { digest: confirmed.digest(&state.policy) };
    let [owners, strangers] = [s::owner(), s::key(9)]
        .map(|key| Command::ConfirmRetention { confirmed: confirmed.clone(), owner: s::word(&state, &key, act) });
    let tried = |state: &State, command| apply(&mut state.clone(), state.revision + 1, 0, s::node(), command).0;
    let refused = CommandOutcome::Refused(Refusal::Signature);
    assert_eq!(tried(&state, &strangers), refused);
    let mut changed = state.clone();
    all_done(&mut changed, &[keep(1)]);
    assert_eq!(tried(&changed, &owners), refused);

    assert_eq!(after(&mut state, std::slice::from_ref(&owners)), []);
    assert_eq!(state.moments_stay_s(), KEEP_S);
    assert_eq!(tried(&state, &owners), refused, "it counts once");
}

#[test]
fn a_backup_that_is_passed_off_as_the_zones_own_stays_too() {
    for tag in [crate::sources::continuous::FOLD, crate::retention::previous_policy::REPAIR] {
        let mut state = zone();
        all_done(&mut state, &[tags(&[tag])]);
        assert_eq!(state.policy.former.untagged.len(), 1);
    }
}
