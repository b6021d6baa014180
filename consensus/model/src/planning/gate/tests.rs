use super::*;
use crate::commands::Command;
use crate::planning::pause::ZonePause;
use crate::records::{CheckpointKind, Node};
use crate::samples as s;

const FREE: DeviceRestrictions = DeviceRestrictions { is_paused: false, is_metered: false, is_on_battery: false };
const PAUSED: DeviceRestrictions = DeviceRestrictions { is_paused: true, ..FREE };
const METERED: DeviceRestrictions = DeviceRestrictions { is_metered: true, ..FREE };
const BATTERY: DeviceRestrictions = DeviceRestrictions { is_on_battery: true, ..FREE };
const NAS: NodeId = NodeId([77; 16]);
const DISK: u8 = 2;
const CLOUD: u8 = 3;

/// A laptop with two disks and a cloud, which the NAS reaches too. Its running backup has a sector on the first disk.
fn zone() -> State {
    let mut state = s::state_after(&[
        s::create_zone(),
        Command::AddNode {
            node: s::node(),
            name: "laptop".into(),
            public_key: "cHVi".into(),
            certificate: "Y2Vy".into(),
        },
        s::add_target(1, None),
        s::add_target(DISK, None),
        s::add_target(CLOUD, None),
        s::put_source(1, b"/home/ann", 17),
        s::open_checkpoint(1, CheckpointKind::Full, &[1]),
        s::open_layer(1, 1, 1, true),
        s::open_sector(1, 1, false, 3),
        s::open_copy(1, 1, 1),
        s::seal(1, 1, &[(1, s::part(1, 0))]),
    ]);
    state.nodes.insert(NAS, Node { id: NAS, ..state.nodes[&s::node()].clone() });
    for target in state.targets.values_mut() {
        target.url = "file:///disk".into();
        target.reached_by = [s::node()].into();
    }
    let cloud = state.targets.get_mut(&s::target(CLOUD)).unwrap();
    cloud.url = "s3://bucket".into();
    cloud.reached_by.insert(NAS);
    state.sources.get_mut(&s::source(1)).unwrap().nodes = vec![s::node()];
    state
}

fn laptop<'a>(state: &'a State, own: DeviceRestrictions, requests: &[WorkRequest]) -> WorkGate<'a> {
    WorkGate { state, me: s::node(), own, others: [(NAS, FREE)].into(), requests: requests.to_vec() }
}

fn asked(on: NodeId, revision: u64) -> [WorkRequest; 1] {
    [WorkRequest { wanted: AwaitedWork::Checkpoint(s::checkpoint(1)), on, revision }]
}

fn pack() -> Work {
    Work::Pack { checkpoint: s::checkpoint(1), source: s::source(1) }
}

fn copy(to: u8) -> Work {
    Work::Copy { sector: s::sector(1), target: s::target(to) }
}

fn audit(on: u8) -> Work {
    Work::Audit { target: s::target(on), copy: s::copy(1) }
}

#[test]
fn each_restraint_holds_the_work_that_uses_its_resource() {
    let state = zone();
    for (work, expected) in [
        (pack(), [true, true, true]),
        (copy(CLOUD), [true, true, true]),
        (copy(DISK), [true, false, true]),
        (audit(CLOUD), [true, true, true]),
        (audit(DISK), [true, false, true]),
        (Work::WriteSystem { checkpoint: s::checkpoint(1) }, [true, false, false]),
        (Work::Publish { target: s::target(CLOUD) }, [false; 3]),
    ] {
        let is_held = |own| laptop(&state, own, &[]).hold(&work).is_some();
        assert_eq!([PAUSED, METERED, BATTERY].map(is_held), expected, "{work:?}");
        assert!(!is_held(FREE));
    }
}

#[test]
fn a_request_passes_with_its_copies_and_opens_the_gate_for_nothing_else() {
    let state = zone();
    let gate = laptop(&state, METERED, &asked(s::node(), 0));
    let other = Work::Pack { checkpoint: s::checkpoint(2), source: s::source(1) };
    assert_eq!([pack(), copy(CLOUD), audit(CLOUD), other].map(|w| gate.hold(&w).is_some()), [false, false, true, true]);
    assert_eq!(gate.hold_mirror(s::source(1)), Some(HoldReason::Metered));
}

#[test]
fn of_a_request_and_a_pause_the_later_one_counts() {
    let mut state = zone();
    state.policy.pause = Some(ZonePause { revision: 9, from_ms: 0, seconds: 60, since_ms: 0 });
    assert_eq!(
        [8, 9].map(|at| laptop(&state, PAUSED, &asked(s::node(), at)).hold(&pack())),
        [Some(HoldReason::Pause), None]
    );
}

#[test]
fn a_request_from_elsewhere_passes_only_if_no_free_device_can_do_the_work() {
    let mut state = zone();
    let held = |state: &State| [pack(), copy(CLOUD)].map(|w| laptop(state, METERED, &asked(NAS, 0)).hold(&w).is_some());
    assert_eq!(held(&state), [false, false]);
    state.sources.get_mut(&s::source(1)).unwrap().nodes.clear();
    state.targets.get_mut(&s::target(1)).unwrap().reached_by.insert(NAS);
    assert_eq!(held(&state), [true, true]);
}

#[test]
fn nobody_fetches_a_sector_over_the_hotspot_of_its_holder() {
    let state = zone();
    let nas =
        |laptop| WorkGate { state: &state, me: NAS, own: FREE, others: [(s::node(), laptop)].into(), requests: vec![] };
    for work in [Work::Stage { sector: s::sector(1) }, copy(CLOUD)] {
        assert_eq!([METERED, BATTERY].map(|laptop| nas(laptop).hold(&work)), [Some(HoldReason::Metered), None]);
    }
}

#[test]
fn a_mirror_is_updated_for_a_move_to_it_and_for_a_takeover() {
    let mut state = zone();
    let source = s::source(1);
    let move_to = |to| [WorkRequest { wanted: AwaitedWork::Move { source, to }, on: NAS, revision: 0 }];
    assert_eq!(
        [s::node(), NAS].map(|to| laptop(&state, PAUSED, &move_to(to)).hold_mirror(source)),
        [None, Some(HoldReason::Pause)]
    );
    state.sources.get_mut(&source).unwrap().mirrors.is_challenged = true;
    assert_eq!(laptop(&state, PAUSED, &[]).hold_mirror(source), None);
}
