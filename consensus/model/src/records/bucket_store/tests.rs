use super::*;
use crate::commands::Command;
use crate::commands::apply::{CommandOutcome, Refusal, apply};
use crate::commands::idempotency::took_effect;
use crate::samples as s;

const GIB: u64 = 1 << 30;

fn device(n: u8) -> NodeId {
    NodeId([100 + n; 16])
}

fn disk(path: &str, gib: u64) -> StoreDisk {
    StoreDisk { path: path.into(), size: gib * GIB, reserve: 0, mark: s::digest(1), is_leaving: false }
}

fn say(state: &mut State, node: NodeId, command: &Command) -> CommandOutcome {
    let (before, index) = (state.policy.clone(), state.revision + 1);
    let (outcome, _) = apply(state, index, 1, node, command);
    assert!(
        outcome == CommandOutcome::Done || state.policy == before,
        "{command:?} was refused, and changed something"
    );
    outcome
}

#[track_caller]
fn done(state: &mut State, n: u8, change: StoreChange) {
    let command = Command::Store { change };
    assert_eq!(say(state, device(n), &command), CommandOutcome::Done);
    assert!(
        took_effect(state, device(n), &command)
            || matches!(command, Command::Store { change: StoreChange::Check { .. } })
    );
}

#[track_caller]
fn refusal(state: &mut State, n: u8, change: StoreChange) -> Refusal {
    let CommandOutcome::Refused(why) = say(state, device(n), &Command::Store { change }) else {
        panic!("it was taken")
    };
    why
}

/// Five devices. The first ones have a disk `/d` of these sizes, and the bucket `photos` is made.
fn zone(copies: u8, sizes: &[u64]) -> State {
    let mut state = s::state();
    for n in 0..5 {
        let (name, certificate) = (format!("device-{n}"), "Y2Vy".into());
        let add = Command::AddNode { node: device(n), public_key: name.clone(), name, certificate };
        assert_eq!(say(&mut state, s::node(), &add), CommandOutcome::Done);
    }
    done(&mut state, 0, StoreChange::Init { copies });
    for (n, gib) in (0..).zip(sizes) {
        done(&mut state, n, StoreChange::PutDisk { disk: disk("/d", *gib), instead: None });
    }
    done(&mut state, 0, StoreChange::PutBucket { name: "photos".into(), credentials: String::new() });
    done(&mut state, 0, StoreChange::Made { name: "photos".into(), before: None, id: s::digest(7) });
    state
}

fn store(state: &State) -> &BucketStore {
    state.bucket_store().unwrap()
}

fn exit(is_lost: bool) -> DiskRemoval {
    DiskRemoval { path: "/d".into(), is_lost }
}

#[test]
fn the_usable_space_is_what_the_copies_can_share() {
    for (copies, sizes, usable) in [
        (3, &[1, 2, 9][..], 1),
        (3, &[9, 9, 1, 2], 3),
        (3, &[3, 3, 3, 3, 3], 5),
        (2, &[9, 1, 1], 2),
        (1, &[1, 2], 3),
        (3, &[9, 9], 0),
    ] {
        assert_eq!(store(&zone(copies, sizes)).usable(), usable * GIB, "{copies} {sizes:?}");
    }
}

#[test]
fn a_readable_disk_leaves_only_while_enough_devices_stay_and_goes_only_in_the_checked_turn() {
    let mut state = zone(3, &[1, 1, 1, 1]);
    done(&mut state, 0, StoreChange::RemoveDisk { exit: exit(false) });
    let too_few = Refusal::Range("the number of nodes with a disk");
    assert_eq!(refusal(&mut state, 1, StoreChange::RemoveDisk { exit: exit(false) }), too_few);
    assert_eq!(refusal(&mut state, 0, StoreChange::Drain { node: device(1) }), too_few);

    let checked = store(&state).turn;
    done(&mut state, 1, StoreChange::RemoveDisk { exit: exit(true) });
    assert_eq!(refusal(&mut state, 2, StoreChange::Release { turn: checked }), Refusal::Differs("the store"));
    let turn = store(&state).turn;
    assert_eq!(
        refusal(&mut state, 2, StoreChange::Release { turn }),
        Refusal::Differs("the store"),
        "it is needed again"
    );

    done(&mut state, 4, StoreChange::PutDisk { disk: disk("/d", 1), instead: None });
    let turn = store(&state).turn;
    done(&mut state, 2, StoreChange::Release { turn });
    assert_eq!(Vec::from_iter(store(&state).engines.keys().copied()), [2, 3, 4].map(device));
}

#[test]
fn a_new_disk_takes_the_place_of_the_old_one_and_ends_only_its_own_devices_count() {
    let mut state = zone(2, &[1, 1]);
    done(&mut state, 0, StoreChange::PutDisk { disk: disk("/e", 1), instead: None });
    let others_due = store(&state).engines[&device(1)].due;
    let emptied = StoreDisk { mark: s::digest(2), ..disk("/d", 1) };
    assert_eq!(
        refusal(&mut state, 0, StoreChange::PutDisk { disk: emptied.clone(), instead: None }),
        Refusal::Exists("the disk")
    );
    done(&mut state, 0, StoreChange::PutDisk { disk: emptied, instead: Some(exit(true)) });
    done(&mut state, 0, StoreChange::PutDisk { disk: disk("/f", 2), instead: Some(exit(false)) });
    assert_eq!(Vec::from_iter(state.store_folders(device(0))), ["/f", "/d", "/e"]);
    let engines = &store(&state).engines;
    assert_eq!((engines[&device(0)].size(), engines[&device(0)].due), (3 * GIB, store(&state).turn));
    assert_eq!(engines[&device(1)].due, others_due);
}

#[test]
fn a_reading_that_began_before_a_check_does_not_answer_it() {
    let mut state = zone(1, &[1]);
    let early = store(&state).turn;
    done(&mut state, 0, StoreChange::Check { read_data: true });
    done(&mut state, 0, StoreChange::Check { read_data: false });
    assert_eq!(refusal(&mut state, 0, StoreChange::Read { turn: early }), Refusal::Differs("the store"));
    assert!(store(&state).engines[&device(0)].must_read);
    let turn = store(&state).turn;
    done(&mut state, 0, StoreChange::Read { turn });
}

#[test]
fn a_bucket_keeps_its_name_and_first_id_until_no_engine_is_left() {
    let mut state = zone(1, &[1]);
    let second = StoreChange::Made { name: "photos".into(), before: None, id: s::digest(8) };
    assert_eq!(refusal(&mut state, 1, second.clone()), Refusal::Differs("the bucket"));
    let elsewhere = NamedBucket { url: "s3://host/photos".into(), credentials: String::new() };
    for command in [
        Command::MapName { name: "photos".into(), node: None, path: None },
        Command::MapBucket { name: "photos".into(), bucket: elsewhere },
    ] {
        assert_eq!(
            say(&mut state, device(0), &command),
            CommandOutcome::Refused(Refusal::State("a bucket of the store"))
        );
    }
    assert_eq!(say(&mut state, device(0), &s::put_source(8, b"dfs://photos", 1)), CommandOutcome::Done);
    let source = state.source_of_bucket("photos").unwrap().clone();
    assert_eq!(Vec::from_iter(state.readers(&source)), [device(0)]);
    assert!(matches!(refusal(&mut state, 0, StoreChange::RemoveBucket { name: "photos".into() }), Refusal::State(_)));

    assert_eq!(say(&mut state, device(1), &Command::RemoveNode { node: device(0) }), CommandOutcome::Done);
    assert!(state.is_in_store(&source) && !store(&state).may_hold_objects());
    done(&mut state, 1, second);
}

#[test]
fn names_of_buckets_are_those_that_every_client_takes() {
    assert!(["abc", "my-photos-2", &"a".repeat(63)].into_iter().all(is_bucket_name));
    let bad = ["ab", "Photos", "a.b.c", "-ab", "ab-", "a_b", "xn--ab", "ab-s3alias", "äbc", &"a".repeat(64)];
    assert!(!bad.into_iter().any(is_bucket_name));
}
