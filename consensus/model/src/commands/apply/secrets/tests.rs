use zoneward_base::ids::NodeId;

use super::*;
use crate::commands::Command;
use crate::commands::apply::{CommandOutcome, apply};
use crate::membership::secrets::{SecretStep, holders, want};
use crate::records::{MemberState, State};
use crate::samples as s;

const NEW: Digest = Digest([7; 32]);
const OTHER: Digest = Digest([8; 32]);

fn n(id: u8) -> NodeId {
    NodeId([id; 16])
}

fn say(state: &mut State, by: u8, command: Command) -> CommandOutcome {
    let index = state.revision + 1;
    apply(state, index, 1000 + index, n(by), &command).0
}

fn offer(epoch: u32, check: Digest) -> Command {
    Command::OfferSecret { epoch, check }
}

fn hold(epoch: u32, check: Digest) -> Command {
    Command::HoldSecret { epoch, check }
}

/// A zone of this many nodes.
fn zone(nodes: u8) -> State {
    let mut state = s::state_after(&s::begin()[..1]);
    for id in 1..=nodes {
        let key = id.to_string();
        let add = Command::AddNode { node: n(id), name: key.clone(), public_key: key, certificate: "Y2Vy".into() };
        assert_eq!(say(&mut state, 1, add), CommandOutcome::Done);
    }
    state
}

fn remove(state: &mut State, id: u8) {
    assert_eq!(say(state, 1, Command::RemoveNode { node: n(id) }), CommandOutcome::Done);
}

fn of(state: &State) -> &ZoneRecord {
    state.zone.as_ref().unwrap()
}

#[test]
fn a_new_secret_is_used_once_a_majority_holds_it() {
    let mut state = zone(6);
    assert!(matches!(say(&mut state, 1, offer(2, NEW)), CommandOutcome::Refused(Refusal::State(_))), "nobody is gone");
    remove(&mut state, 6);
    assert!(of(&state).secret_stale);
    assert!(matches!(say(&mut state, 1, offer(1, NEW)), CommandOutcome::Refused(Refusal::Range(_))));
    assert!(matches!(say(&mut state, 9, offer(2, NEW)), CommandOutcome::Refused(Refusal::State(_))));
    assert_eq!(say(&mut state, 1, offer(2, NEW)), CommandOutcome::Done);
    assert!(matches!(say(&mut state, 2, offer(2, OTHER)), CommandOutcome::Refused(Refusal::Exists(_))));
    assert!(matches!(say(&mut state, 2, hold(2, OTHER)), CommandOutcome::Refused(Refusal::Differs(_))));
    assert!(matches!(say(&mut state, 2, hold(3, NEW)), CommandOutcome::Refused(Refusal::Differs(_))));
    assert_eq!(say(&mut state, 2, hold(2, NEW)), CommandOutcome::Done);
    // A repeated report counts once.
    assert_eq!(say(&mut state, 2, hold(2, NEW)), CommandOutcome::Done);
    assert_eq!((of(&state).secret_epoch, of(&state).secret_check), (1, None), "two of five");
    assert_eq!(say(&mut state, 3, hold(2, NEW)), CommandOutcome::Done);
    assert_eq!((of(&state).secret_epoch, of(&state).secret_check), (2, Some(NEW)));
    assert!(!of(&state).secret_stale && of(&state).secret_next.is_none());
}

#[test]
fn removing_a_node_discards_a_new_secret_that_is_not_in_use() {
    let mut state = zone(4);
    remove(&mut state, 4);
    assert_eq!(say(&mut state, 1, offer(2, NEW)), CommandOutcome::Done);
    remove(&mut state, 3);
    assert_eq!(of(&state).secret_next, None);
    assert!(matches!(say(&mut state, 2, hold(2, NEW)), CommandOutcome::Refused(Refusal::Unknown(_))));
    assert_eq!(say(&mut state, 2, offer(3, OTHER)), CommandOutcome::Done);
    assert_eq!(say(&mut state, 1, hold(3, OTHER)), CommandOutcome::Done);
    assert_eq!(of(&state).secret_epoch, 3);
}

#[test]
fn of_two_competing_key_files_the_first_counts() {
    let mut state = zone(3);
    let d = |n| Digest([n; 32]);
    let change = |before, now| Command::SetOwnerFile { before: d(before), now: d(now) };
    assert_eq!(say(&mut state, 1, change(1, 2)), CommandOutcome::Done);
    assert_eq!(say(&mut state, 1, change(1, 2)), CommandOutcome::Done, "said twice");
    assert!(matches!(say(&mut state, 2, change(1, 3)), CommandOutcome::Refused(Refusal::Differs(_))));
    assert_eq!(say(&mut state, 2, change(2, 3)), CommandOutcome::Done);
    assert_eq!(of(&state).owner_files, [d(1), d(2), d(3)]);
    // A node that was interrupted before the file was on its disk tries again. Others may do so once that node is gone.
    assert_eq!(say(&mut state, 2, change(2, 4)), CommandOutcome::Done);
    assert!(matches!(say(&mut state, 3, change(2, 5)), CommandOutcome::Refused(Refusal::Differs(_))));
    remove(&mut state, 2);
    assert_eq!(say(&mut state, 3, change(2, 5)), CommandOutcome::Done);
    assert_eq!(of(&state).owner_files, [d(1), d(3), d(4), d(2), d(5)]);
}

#[test]
fn a_witness_gets_no_secret_and_removing_it_causes_no_new_one() {
    let mut state = zone(4);
    let witness = Command::SetNode { node: n(4), name: None, standing: Some(MemberState::Witness) };
    assert_eq!(say(&mut state, 1, witness), CommandOutcome::Done);
    let mut without = state.clone();
    remove(&mut without, 4);
    assert!(!of(&without).secret_stale);
    remove(&mut state, 3);
    assert!(matches!(say(&mut state, 4, offer(2, NEW)), CommandOutcome::Refused(Refusal::State(_))));
    assert_eq!(want(&state, n(4), true, &|_, _| false), SecretStep::Nothing);
    assert_eq!(say(&mut state, 1, offer(2, NEW)), CommandOutcome::Done);
    assert_eq!(say(&mut state, 2, hold(2, NEW)), CommandOutcome::Done);
    assert_eq!(of(&state).secret_epoch, 2);
}

#[test]
fn the_steps_of_all_nodes_bring_a_new_secret_into_use() {
    let mut state = zone(4);
    let none = |_: u32, _: Digest| false;
    assert_eq!(want(&state, n(1), true, &none), SecretStep::Nothing);
    remove(&mut state, 4);
    assert_eq!(want(&state, n(2), false, &none), SecretStep::Nothing, "the leader makes it");
    assert_eq!(want(&state, n(1), true, &none), SecretStep::Make);
    assert_eq!(say(&mut state, 1, offer(2, NEW)), CommandOutcome::Done);
    let held = |epoch: u32, check: Digest| (epoch, check) == (2, NEW);
    assert_eq!(want(&state, n(1), true, &held), SecretStep::Nothing);
    // A node that lost the secret that it offered makes another one.
    assert_eq!(want(&state, n(1), false, &none), SecretStep::Make);
    assert_eq!(want(&state, n(2), false, &none), SecretStep::Fetch { epoch: 2, check: NEW });
    assert_eq!(holders(&state, n(2), 2), [n(1)]);
    assert_eq!(want(&state, n(2), false, &held), SecretStep::Tell { epoch: 2, check: NEW });
    // The two other nodes break. The remaining ones are enough.
    let mut broken = state.clone();
    for id in [2, 3] {
        let faulty = Command::SetNode { node: n(id), name: None, standing: Some(MemberState::Faulty) };
        assert_eq!(say(&mut broken, 1, faulty), CommandOutcome::Done);
    }
    assert_eq!(want(&broken, n(1), true, &held), SecretStep::Tell { epoch: 2, check: NEW });
    assert_eq!(say(&mut broken, 1, hold(2, NEW)), CommandOutcome::Done);
    assert_eq!(of(&broken).secret_epoch, 2);
    assert_eq!(say(&mut state, 2, hold(2, NEW)), CommandOutcome::Done);
    assert_eq!(of(&state).secret_epoch, 2);
    // The third node comes late.
    assert_eq!(want(&state, n(3), false, &none), SecretStep::Fetch { epoch: 2, check: NEW });
    assert_eq!(holders(&state, n(3), 2), [n(1), n(2)]);
    assert_eq!(want(&state, n(3), false, &held), SecretStep::Nothing);
    // A secret whose holders are all gone is replaced.
    remove(&mut state, 3);
    assert_eq!(say(&mut state, 1, offer(4, OTHER)), CommandOutcome::Done);
    assert_eq!(want(&state, n(2), true, &held), SecretStep::Fetch { epoch: 4, check: OTHER });
}
