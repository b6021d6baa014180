use proptest::prelude::*;

use super::*;
use crate::commands::apply::{CommandOutcome, apply};
use crate::planning::choose::{ChoosingNode, WorkKind, choose};
use crate::samples as s;

pub fn n(i: u8) -> NodeId {
    let mut id = [0; 16];
    id[15] = i;
    NodeId(id)
}

/// Applies a command of a node and asserts that it succeeds.
pub fn say(state: &mut State, node: NodeId, command: &Command) {
    let index = state.revision + 1;
    let (outcome, _) = apply(state, index, 1000 + index, node, command);
    assert_eq!(outcome, CommandOutcome::Done, "{command:?}");
}

/// A zone of three devices. Each reads its own sources; all can read those of number 9.
pub fn zone(sources: &[(u8, u8)]) -> State {
    let mut state = serial_zone(sources);
    say(&mut state, n(1), &Command::Upgrade { level: crate::commands::LEVEL, devices: 3 });
    state
}

/// Like [`zone`], as release 0.5.0 has left it.
pub fn serial_zone(sources: &[(u8, u8)]) -> State {
    let mut state = s::state_after(&[s::create_zone(), s::add_target(1, None)]);
    for i in 1..=3 {
        let (name, public_key) = (format!("n{i}"), i.to_string());
        say(&mut state, n(1), &Command::AddNode { node: n(i), name, public_key, certificate: String::new() });
        say(&mut state, n(i), &Command::StartNode { incarnation: 1, version: "1".into() });
    }
    for (source, node) in sources {
        let Command::PutSource { mut source } = s::put_source(*source, format!("/{source}").as_bytes(), 0) else {
            panic!()
        };
        source.nodes = if *node == 9 { Vec::new() } else { vec![n(*node)] };
        say(&mut state, n(1), &Command::PutSource { source });
    }
    state
}

pub fn but(off: &'static [u8]) -> impl Fn(NodeId) -> NodeReadiness {
    move |id| if off.contains(&id.0[15]) { NodeReadiness::Off } else { NodeReadiness::Able }
}

pub fn ids(of: &[u8]) -> Vec<SourceId> {
    of.iter().map(|i| s::source(*i)).collect()
}

/// Begins a checkpoint for a node, as all ways of asking for one do.
fn begin(state: &mut State, id: u8, sources: &[u8], node: NodeId, seen: FitnessLookup<'_>) {
    for (opening, id) in parallel::openings(state, &ids(sources), node, seen).into_iter().zip(id..) {
        say(state, node, &opening.open(s::checkpoint(id), CheckpointKind::Incremental, false));
        for c in opening.commands(s::checkpoint(id)) {
            say(state, node, &c);
        }
    }
}

fn finish(state: &mut State, id: u8, sources: &[u8]) {
    for source in sources {
        say(state, n(1), &s::finish_task(id, *source));
    }
    say(state, n(1), &s::store(id));
}

fn running(state: &State) -> Vec<SourceId> {
    state.running().into_iter().flat_map(open).map(|t| t.source).collect()
}

#[test]
fn sources_that_a_serial_zone_deferred_follow_and_absent_ones_when_they_are_back() {
    let mut state = serial_zone(&[(1, 1), (2, 2), (3, 3)]);
    let off = but(&[3]);
    say(&mut state, n(1), &s::open_checkpoint(1, CheckpointKind::Incremental, &[1, 2, 3]));
    for (source, code) in [(2, RefusedSource::NEXT), (3, RefusedSource::AWAY)] {
        let refused = RefusedSource { source: s::source(source), code, why: "it waits".into() };
        say(&mut state, n(1), &Command::RefuseTask { checkpoint: s::checkpoint(1), refused });
    }
    say(&mut state, n(1), &Command::SeparateBackups {});
    finish(&mut state, 1, &[1]);
    let next = following(&state, &off, false).unwrap();
    assert_eq!((next.sources, next.kind), (ids(&[2]), CheckpointKind::Incremental));
    say(&mut state, n(1), &s::open_checkpoint(2, CheckpointKind::Incremental, &[2]));
    finish(&mut state, 2, &[2]);
    assert_eq!(following(&state, &off, true), None, "the third is off");
    assert_eq!(following(&state, &but(&[]), false), None, "it was put off until it is back");
    assert_eq!(following(&state, &but(&[]), true).unwrap().sources, ids(&[3]));
    say(&mut state, n(1), &s::open_checkpoint(3, CheckpointKind::Incremental, &[3]));
    finish(&mut state, 3, &[3]);
    assert_eq!((following(&state, &but(&[]), true), put_off(&state).len()), (None, 0));
    // The newest checkpoint has the newest content of all sources.
    let newest = state.complete().pop().unwrap();
    assert_eq!((newest.seq, newest.tasks.len()), (3, 3));
}

#[test]
fn a_forgotten_backup_does_not_make_a_device_due_again() {
    let mut state = zone(&[(1, 1), (3, 3)]);
    begin(&mut state, 1, &[1, 3], n(1), &but(&[3]));
    finish(&mut state, 1, &[1]);
    assert_eq!(put_off(&state).len(), 1);
    for (checkpoint, source) in [(2, 3), (3, 1)] {
        say(&mut state, n(1), &s::open_checkpoint(checkpoint, CheckpointKind::Incremental, &[source]));
        finish(&mut state, checkpoint, &[source]);
    }
    // The third checkpoint has that content too, and the first is kept for longer.
    state.checkpoints.remove(&s::checkpoint(2));
    assert_eq!((put_off(&state).len(), following(&state, &but(&[]), true)), (0, None));
    // If the device is away again, its sources are asked for again.
    begin(&mut state, 4, &[1, 3], n(1), &but(&[3]));
    finish(&mut state, 4, &[1]);
    assert_eq!(following(&state, &but(&[]), true).unwrap().sources, ids(&[3]));
}

#[test]
fn a_request_that_no_device_can_serve_is_remembered_without_a_checkpoint() {
    let mut state = zone(&[(2, 2), (3, 3)]);
    begin(&mut state, 1, &[2, 3], n(1), &but(&[2, 3]));
    assert_eq!(state.checkpoints[&s::checkpoint(1)].state, CheckpointState::Abandoned);
    assert_eq!(following(&state, &but(&[2]), true).unwrap().sources, ids(&[3]));
    // A removed source is not asked for again.
    say(&mut state, n(1), &Command::RemoveSource { source: s::source(3) });
    assert_eq!(following(&state, &but(&[2]), true), None);
}

#[test]
fn a_device_that_fails_at_work_does_not_delay_the_others() {
    let mut state = zone(&[(1, 1), (2, 2)]);
    let gone = |state: &State| let_go(state, state.running().unwrap(), &but(&[2]));
    // Work that other devices stored for the same checkpoint stays.
    say(&mut state, n(1), &s::open_checkpoint(2, CheckpointKind::Incremental, &[1, 2]));
    say(&mut state, n(1), &s::finish_task(2, 1));
    let mut at_work = state.clone();
    let work = vec![Work::Pack { checkpoint: s::checkpoint(2), source: s::source(2) }];
    say(&mut at_work, n(2), &Command::Claim { incarnation: 1, work });
    assert_eq!(gone(&at_work), [], "it holds its work");
    assert_eq!(let_go(&state, state.running().unwrap(), &but(&[])), [], "it will go on");
    assert_eq!(gone(&state).len(), 1, "it is stored, not given up");
    for c in gone(&state) {
        say(&mut state, n(1), &c);
    }
    say(&mut state, n(1), &s::store(2));
    assert_eq!(state.complete().len(), 1);
    assert_eq!(following(&state, &but(&[]), true).unwrap().sources, ids(&[2]));
}

#[test]
fn nobody_waits_for_a_device_that_was_removed() {
    use crate::records::MemberState::{Draining, Faulty, Standby};
    for out in [Some(Faulty), Some(Standby), Some(Draining), None] {
        let mut state = zone(&[(1, 1), (2, 2), (5, 9)]);
        say(&mut state, n(1), &s::open_checkpoint(1, CheckpointKind::Full, &[1, 2, 5]));
        assert_eq!(forsaken(&state, state.running().unwrap()), []);
        let command = match out {
            Some(standing) => Command::SetNode { node: n(2), name: None, standing: Some(standing) },
            None => Command::RemoveNode { node: n(2) },
        };
        say(&mut state, n(1), &command);
        let commands = forsaken(&state, state.running().unwrap());
        assert_eq!(commands.len(), 1, "{out:?}");
        say(&mut state, n(1), &commands[0]);
        assert_eq!(running(&state), ids(&[1, 5]));
        finish(&mut state, 1, &[1, 5]);
    }
}

#[test]
fn other_devices_wait_until_the_asking_one_has_begun() {
    let mut state = zone(&[(1, 1), (2, 2), (5, 9)]);
    state.targets.get_mut(&s::target(1)).unwrap().reached_by = [n(1), n(2), n(3)].into();
    say(&mut state, n(1), &s::open_checkpoint(1, CheckpointKind::Full, &[1, 2, 5]));
    let mine = |state: &State, i| {
        let me = ChoosingNode { id: n(i), reaches: &|_| true, rests: &|_| false, reports_silence: &|_| false };
        let work = choose(WorkKind::Pack, state, &me, 0);
        work.into_iter().map(|w| if let Work::Pack { source, .. } = w { source } else { panic!() }).collect::<Vec<_>>()
    };
    assert_eq!((mine(&state, 1), mine(&state, 2)), (ids(&[1]), ids(&[5])));
    for source in [1, 5] {
        say(&mut state, n(1), &s::finish_task(1, source));
    }
    assert_eq!(mine(&state, 2), ids(&[2]), "an older program opened it, and puts nothing off");
    // If the device that asked fails first, its own turn ends.
    let mut state = zone(&[(1, 1), (2, 2)]);
    say(&mut state, n(1), &s::open_checkpoint(1, CheckpointKind::Full, &[1, 2]));
    let commands = let_go(&state, state.running().unwrap(), &but(&[1]));
    assert_eq!(commands.len(), 1);
    say(&mut state, n(2), &commands[0]);
    assert_eq!(mine(&state, 2), ids(&[2]));
}

proptest! {
    /// Whatever devices come and go, each that stays awake gets all its sources read, in a bounded number of steps.
    #[test]
    fn devices_that_stay_awake_are_backed_up_whatever_the_others_do(
        sources in prop::collection::btree_map(1u8..8, prop::sample::select(vec![1u8, 2, 3, 9]), 1..7),
        asks in 1u8..4,
        awake in prop::collection::vec(prop::collection::btree_set(1u8..4, 0..4), 1..6),
        stays in 1u8..4,
    ) {
        let mut state = zone(&sources.iter().map(|(s, n)| (*s, *n)).collect::<Vec<_>>());
        let all: Vec<u8> = sources.keys().copied().collect();
        let up = |step: usize| {
            let awake = awake[step % awake.len()].clone();
            move |node: NodeId| if node.0[15] == stays || awake.contains(&node.0[15]) { NodeReadiness::Able } else { NodeReadiness::Off }
        };
        begin(&mut state, 1, &all, n(asks), &up(0));
        for step in 1..60 {
            let seen = up(step);
            for c in Vec::from_iter(state.running_all().into_iter().cloned()) {
                let id = c.id.0[15];
                let me = |s: &SourceId| state.sources.get(s).is_some_and(|s| {
                    is_turn(&state, &c, s) && state.readers(s).any(|n| seen(n) == NodeReadiness::Able)
                });
                let next = open(&c).map(|t| t.source).find(me);
                let done = next.map(|s| s::finish_task(id, s.0[15]));
                let commands = match (done, open(&c).next()) {
                    (Some(done), _) => vec![done],
                    (None, Some(_)) => let_go(&state, &c, &seen),
                    (None, None) => vec![s::store(id)],
                };
                for command in &commands {
                    say(&mut state, n(stays), command);
                }
            }
            if let Some(next) = following(&state, &seen, true) {
                let of: Vec<u8> = next.sources.iter().map(|s| s.0[15]).collect();
                say(&mut state, n(stays), &s::open_checkpoint(10 + step as u8, next.kind, &of));
            }
        }
        let read = |source: &u8| state.complete().iter().any(|c| {
            c.tasks.iter().any(|t| t.source == s::source(*source) && t.state == TaskState::Done)
        });
        for (source, node) in &sources {
            prop_assert!(read(source) || ![stays, 9].contains(node), "source {source} of {node} was not read");
        }
    }
}
