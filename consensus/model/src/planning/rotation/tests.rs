use super::*;
use crate::commands::Command;
use crate::planning::plan::{TargetCapacities, Work, plan_for};
use crate::records::{CheckpointKind, HeadPointer};
use crate::samples::{self as s, all_done};

const WEEK_S: u32 = 7 * 24 * 3600;

/// Disks 1, 2 and 3, and one source.
fn zone() -> State {
    let mut state = s::state_after(&s::begin());
    state.targets.values_mut().for_each(|t| t.domain = None);
    state
}

fn store_on(state: &mut State, sector: u8, target: u8) {
    let copy = sector + 50 * target;
    let stored = Command::StoreCopy { copy: s::copy(copy), stored_len: 9000, stored_id: None };
    all_done(state, &[s::open_copy(copy, sector, target), stored]);
}

/// Backup `n` is in sector `n`, and its system data in sector `20 + n`. These disks have both, and show its head.
fn back_up(state: &mut State, n: u8, full: bool, disks: &[u8]) {
    let mut commands = s::backup(n, CheckpointKind::Incremental, 1, full);
    commands[3] = s::open_copy(n, n, disks[0]);
    let system = 20 + n;
    commands.extend([s::open_sector(system, n, true, 3), s::open_copy(system, system, disks[0])]);
    commands.extend([s::seal(system, system, &[]), s::head(n.into(), system, n)]);
    all_done(state, &commands);
    for disk in &disks[1..] {
        store_on(state, n, *disk);
        store_on(state, system, *disk);
    }
    for disk in disks {
        let record = state.targets.get_mut(&s::target(*disk)).unwrap();
        record.pointer = Some(HeadPointer { n: n.into(), hash: s::digest(n) });
        record.shown = Some(crate::health::restorable::RestorableBackups { seq: n.into(), ..Default::default() });
    }
}

fn swap(state: &mut State, disks: &[u8]) {
    for disk in disks {
        all_done(state, &[Command::SetSwap { target: s::target(*disk), swap_s: Some(WEEK_S) }]);
    }
}

fn targets(numbers: &[u8]) -> BTreeSet<TargetId> {
    numbers.iter().map(|n| s::target(*n)).collect()
}

/// The planned copies as sector and disk, while these disks are absent and the others have so much space.
fn copies(state: &State, absent: &[u8], free: u64) -> Vec<(u8, u8)> {
    let mut takes = TargetCapacities::default();
    (takes.absent, takes.free) = (Some(targets(absent)), state.targets.keys().map(|t| (*t, free)).collect());
    let copy = |w| if let Work::Copy { sector, target } = w { Some((sector.0[15], target.0[15])) } else { None };
    plan_for(state, &takes).into_iter().filter_map(copy).collect()
}

fn held_numbers(state: &State) -> Vec<u8> {
    held(state).iter().map(|c| c.0[15]).collect()
}

#[test]
fn a_copy_that_nobody_can_read_holds_back_no_system_data() {
    let mut state = zone();
    state.targets.remove(&s::target(3));
    back_up(&mut state, 1, true, &[1]);
    back_up(&mut state, 2, true, &[2]);
    assert_eq!(copies(&state, &[], 0), [(2, 1), (1, 2)], "data comes first while it can be read");
    let mut takes = TargetCapacities::default();
    takes.unreadable.insert(s::sector(2));
    assert!(plan_for(&state, &takes).contains(&Work::Copy { sector: s::sector(22), target: s::target(1) }));
    assert_eq!(copies(&state, &[1], 0), [(2, 1)]);
}

#[test]
fn a_disk_with_space_stands_in_for_one_that_missed_a_backup() {
    let mut state = zone();
    back_up(&mut state, 1, true, &[1, 2]);
    store_on(&mut state, 21, 3);
    state.targets.get_mut(&s::target(3)).unwrap().pointer = Some(HeadPointer { n: 1, hash: s::digest(1) });
    assert_eq!(copies(&state, &[2], 1 << 30), [], "nothing was missed yet");
    back_up(&mut state, 2, false, &[1, 3]);
    assert!(copies(&state, &[2], 1 << 30).contains(&(1, 3)));
    assert!(!copies(&state, &[2], 10_000).contains(&(1, 3)), "it would leave too little room");
    assert!(!copies(&state, &[], 1 << 30).contains(&(1, 3)));
    state.targets.get_mut(&s::target(3)).unwrap().url = "s3://bucket".into();
    assert!(!copies(&state, &[2], 1 << 30).contains(&(1, 3)), "a bucket costs money");
}

#[test]
fn swapped_disks_are_one_place_and_each_gets_the_newest_backup() {
    let mut state = zone();
    swap(&mut state, &[2, 3]);
    [2, 3].iter().for_each(|t| state.targets.get_mut(&s::target(*t)).unwrap().domain = Some("office".into()));
    back_up(&mut state, 1, true, &[2]);
    back_up(&mut state, 2, true, &[2]);
    assert_eq!(copies(&state, &[], 0), [(2, 1), (1, 1), (2, 3)], "history is not copied between them");
    store_on(&mut state, 2, 3);
    assert_eq!(state.count_places(targets(&[1, 2, 3]).into_iter()), 2);
    assert!(copies(&state, &[3], 0).iter().all(|(_, disk)| *disk == 1), "nothing waits for the absent one");
}

#[test]
fn each_disk_holds_its_last_whole_backup_until_it_has_a_newer_one() {
    let mut state = zone();
    back_up(&mut state, 1, true, &[1]);
    back_up(&mut state, 2, false, &[1]);
    back_up(&mut state, 3, true, &[2]);
    assert_eq!(held_numbers(&state), [2]);
    let as_of = |state: &State, disk| alone(state, &state.targets[&s::target(disk)]).as_of.map(|c| c.id.0[15]);
    assert_eq!([1, 2, 3].map(|disk| as_of(&state, disk)), [Some(2), Some(3), None]);
    // Disk 1 is back and has the newest head, but the newest content is on disk 2.
    back_up(&mut state, 4, false, &[1]);
    assert_eq!(held_numbers(&state), [2, 3]);
    back_up(&mut state, 5, true, &[1]);
    assert_eq!(held_numbers(&state), [3]);
}

#[test]
fn a_full_disk_that_shows_the_newest_head_holds_nothing() {
    let mut state = zone();
    back_up(&mut state, 1, true, &[1, 2]);
    back_up(&mut state, 2, true, &[1]);
    assert_eq!(held_numbers(&state), [1]);
    state.targets.get_mut(&s::target(2)).unwrap().pointer = Some(HeadPointer { n: 2, hash: s::digest(2) });
    assert_eq!(held_numbers(&state), [0; 0]);
}

#[test]
fn a_server_takes_the_place_of_absent_targets_only_for_copies_that_are_owed() {
    let mut state = zone();
    back_up(&mut state, 1, true, &[1, 2]);
    back_up(&mut state, 2, false, &[1]);
    let far = |state: &State, absent: &[u8]| {
        let all = out_of_reach(state, &targets(absent), &state.targets[&s::target(3)]);
        all.iter().map(|s| s.0[15]).filter(|n| *n < 20).collect::<Vec<_>>()
    };
    assert_eq!([far(&state, &[2]), far(&state, &[1]), far(&state, &[1, 2])], [vec![], vec![2], vec![1, 2]]);
    state.targets.get_mut(&s::target(3)).unwrap().url = "s3://bucket".into();
    assert_eq!(far(&state, &[1, 2]), [2]);
}

#[test]
fn a_swapped_disk_is_excused_for_a_round_and_half_a_turn() {
    let mut state = zone();
    back_up(&mut state, 1, true, &[1]);
    let is_excused = |state: &State, days: u64| state.is_excused(&state.targets[&s::target(1)], days * 86_400_000);
    assert!(!is_excused(&state, 1));
    swap(&mut state, &[1, 2]);
    assert_eq!([17, 18].map(|days| is_excused(&state, days)), [true, false]);
    swap(&mut state, &[3]);
    assert_eq!([24, 25].map(|days| is_excused(&state, days)), [true, false]);
}
