use proptest::prelude::*;

use super::*;
use crate::commands::Command;
use crate::commands::apply::CommandOutcome;
use crate::records::{CheckpointId, CheckpointKind, CheckpointState};
use crate::samples::{self as s, all_done, hash, state_after as after};

/// Carries out planned work, except on targets that do not answer. `fresh` counts the ids of new records.
fn obey(state: &mut State, work: Work, fresh: &mut u8, dead: &[TargetId]) {
    *fresh += 1;
    let n = *fresh;
    let number = |t: TargetId| t.0[15];
    match work {
        Work::ResumeCheckpoint { .. } | Work::Pack { .. } | Work::StoreCheckpoint { .. } | Work::Stage { .. } => {}
        Work::Audit { .. } => panic!("audits are planned by themselves"),
        Work::RemoveCopy { target, .. } | Work::Copy { target, .. } | Work::Publish { target }
            if dead.contains(&target) => {}
        Work::RemoveCopy { copy, .. } => all_done(state, &[Command::AbandonCopy { copy }]),
        Work::Copy { sector, target } => {
            let store = Command::StoreCopy { copy: s::copy(n), stored_len: 1, stored_id: None };
            all_done(state, &[s::open_copy(n, sector.0[15], number(target)), store]);
        }
        Work::WriteSystem { checkpoint } => {
            let wanted = state.targets.len() as u8;
            let c = checkpoint.0[15];
            all_done(state, &[s::open_sector(n, c, true, wanted), s::open_copy(n, n, 1), s::seal(n, n, &[])]);
        }
        Work::Publish { target } => {
            let newest = newest_system(state).map(|n| (n.id, n.checkpoint)).unwrap();
            if state.head.as_ref().is_none_or(|h| h.sector != newest.0) {
                let next = state.head.as_ref().map_or(1, |h| h.n + 1);
                all_done(state, &[s::head(next, newest.0.0[15], newest.1.0[15])]);
            }
            let n = state.head.as_ref().map_or(0, |h| h.n);
            all_done(state, &[Command::PublishedPointer { target, n, hash: Default::default(), shown: None }]);
        }
        Work::FinishCheckpoint { checkpoint } => all_done(state, &[Command::FinishCheckpoint { checkpoint }]),
    }
}

/// Plans and works until nothing is left that can be done. Returns the number of rounds.
fn settle(state: &mut State, dead: &[TargetId]) -> usize {
    settle_for(state, dead, &TargetCapacities::default(), &mut 100, &mut |_, _| {})
}

/// Like [`settle`], where some targets do not take everything. `look` sees each piece of work before it is done.
fn settle_for(
    state: &mut State,
    dead: &[TargetId],
    takes: &TargetCapacities,
    fresh: &mut u8,
    look: &mut dyn FnMut(&State, Work),
) -> usize {
    for round in 0..20 {
        let before = hash(state);
        for work in plan_for(state, takes) {
            look(state, work);
            obey(state, work, fresh, dead);
        }
        if hash(state) == before {
            return round;
        }
    }
    panic!("planning does not end: {:?}", plan_for(state, takes));
}

fn backed_up() -> Vec<Command> {
    let mut v = s::begin();
    v.extend(s::backup(1, CheckpointKind::Full, 1, true));
    v
}

#[test]
fn a_zone_without_checkpoints_has_an_empty_plan() {
    assert_eq!(plan(&State::default()), []);
    assert_eq!(plan(&after(&s::begin())), []);
}

#[test]
fn a_stored_checkpoint_gets_copies_system_data_and_heads_until_the_plan_is_empty() {
    let mut state = after(&backed_up());
    assert_eq!(plan(&state), plan(&state));
    let first = plan(&state);
    assert!(first.contains(&Work::Copy { sector: s::sector(1), target: s::target(2) }), "{first:?}");
    assert!(first.contains(&Work::WriteSystem { checkpoint: s::checkpoint(1) }), "{first:?}");
    settle(&mut state, &[]);
    assert_eq!(plan(&state), []);
    assert_eq!(state.checkpoints[&s::checkpoint(1)].state, CheckpointState::Published);
    let stored = |sector| state.copies.values().filter(|c| c.sector == sector && c.is_stored()).count();
    assert_eq!(stored(s::sector(1)), 2);
    // Targets 2 and 3 share a domain, so only one of them has the system data.
    assert_eq!(newest_system(&state).map(|n| stored(n.id)), Some(2));
    assert_eq!(state.head.as_ref().map(|h| h.n), Some(1));
}

/// For each new checkpoint, the publisher gets one step. Heads must keep up, and system data must not fill the target.
#[test]
fn heads_are_published_even_if_checkpoints_come_faster_than_system_data_is_written() {
    let (mut state, mut fresh, mut written) = (after(&s::begin()), 100, 0);
    let number = |state: &State, c: &CheckpointId| state.checkpoints[c].seq;
    for c in 1..=40u8 {
        all_done(&mut state, &s::backup(c, CheckpointKind::Full, 1, true));
        let publishes = |w: &Work| matches!(w, Work::WriteSystem { .. } | Work::Publish { .. });
        let next = plan(&state).into_iter().find(publishes);
        let next = next.expect("there is always a newer one");
        written += u32::from(matches!(next, Work::WriteSystem { .. }));
        obey(&mut state, next, &mut fresh, &[]);
        for work in plan(&state).into_iter().filter(|w| matches!(w, Work::FinishCheckpoint { .. })) {
            obey(&mut state, work, &mut fresh, &[]);
        }
        let shown = state.head.as_ref().map_or(0, |h| number(&state, &h.checkpoint));
        assert!(shown + 3 > u64::from(c), "checkpoint {c} is made, {shown} is shown");
        let waits = state.checkpoints.values().filter(|c| c.state == CheckpointState::Stored).count();
        assert!(waits < 3, "{waits} are not published");
    }
    assert_eq!(written, 20, "each second step shows what the one before wrote");
}

#[test]
fn the_newest_checkpoint_gets_a_head_after_the_heads_own_was_forgotten() {
    let mut state = after(&backed_up());
    settle(&mut state, &[]);
    all_done(&mut state, &s::backup(2, CheckpointKind::Full, 1, true));
    state.checkpoints.remove(&s::checkpoint(1));
    let planned = plan(&state);
    assert!(planned.contains(&Work::WriteSystem { checkpoint: s::checkpoint(2) }), "{planned:?}");
    assert!(!planned.iter().any(|w| matches!(w, Work::Publish { .. })), "{planned:?}");
}

#[test]
fn system_data_without_a_reachable_copy_is_written_again_elsewhere() {
    let mut state = after(&backed_up());
    let write = Work::WriteSystem { checkpoint: s::checkpoint(1) };
    obey(&mut state, write, &mut 100, &[]);
    all_done(&mut state, &s::backup(2, CheckpointKind::Full, 1, true));
    let next = Work::WriteSystem { checkpoint: s::checkpoint(2) };
    assert!(!plan(&state).contains(&next), "the first is to be shown before");
    state.targets.get_mut(&s::target(2)).unwrap().reached_by.insert(s::node());
    assert!(plan(&state).contains(&next), "the disk that has it is away");
}

#[test]
fn a_cut_run_is_resumed_and_its_leftovers_are_deleted() {
    let mut v = s::begin();
    v.extend([s::open_checkpoint(1, CheckpointKind::Full, &[1]), s::open_sector(1, 1, false, 1)]);
    v.push(s::open_copy(1, 1, 1));
    let (checkpoint, source) = (s::checkpoint(1), s::source(1));
    assert_eq!(plan(&after(&v)), [Work::ResumeCheckpoint { checkpoint }, Work::Pack { checkpoint, source }]);
    v.push(Command::AbandonCheckpoint { checkpoint: s::checkpoint(1) });
    assert_eq!(plan(&after(&v)), [Work::RemoveCopy { target: s::target(1), copy: s::copy(1) }]);
}

#[test]
fn paused_targets_get_nothing_and_lost_copies_are_made_again() {
    let mut v = backed_up();
    v.push(Command::SetTarget { target: s::target(2), paused: Some(true), owner_key_hash: None });
    let mut state = after(&v);
    settle(&mut state, &[]);
    assert!(state.copies.values().all(|c| c.target != s::target(2)));
    let copy = state.copies.values().find(|c| c.sector == s::sector(1) && c.target == s::target(3)).unwrap().id;
    all_done(&mut state, &[Command::MarkCopy { copy, state: CopyState::Lost }]);
    assert_eq!(plan(&state), [Work::Copy { sector: s::sector(1), target: s::target(3) }]);
    // Without any copy left, there is nothing to copy from.
    for copy in state.copies.values().filter(|c| c.is_stored()).map(|c| c.id).collect::<Vec<_>>() {
        all_done(&mut state, &[Command::MarkCopy { copy, state: CopyState::Damaged }]);
    }
    assert!(!plan(&state).iter().any(|w| matches!(w, Work::Copy { .. })));
}

#[test]
fn a_sector_without_any_copy_is_listed_under_its_source_and_not_copied() {
    let mut state = after(&backed_up());
    settle(&mut state, &[]);
    assert_eq!((state.gone().len(), state.lacking()), (0, Vec::new()));
    let held: Vec<_> = state.copies.values().filter(|c| c.sector == s::sector(1)).map(|c| c.id).collect();
    all_done(&mut state, &[Command::MarkCopy { copy: held[0], state: CopyState::Lost }]);
    assert!(state.gone().is_empty(), "another copy is left");
    let place = state.copies[&held[0]].target.0[15];
    all_done(&mut state, &[s::open_copy(90, 1, place)]);
    for copy in &held[1..] {
        all_done(&mut state, &[Command::MarkCopy { copy: *copy, state: CopyState::Damaged }]);
    }
    assert_eq!(state.lacking(), [(s::source(1), [s::sector(1)].into())]);
    assert!(!plan(&state).iter().any(|w| matches!(w, Work::Copy { sector, .. } if *sector == s::sector(1))));
    // A full backup does not need the lost sector.
    all_done(&mut state, &s::backup(50, CheckpointKind::Full, 1, true));
    assert_eq!((state.gone().len(), state.lacking()), (1, Vec::new()));
    // The content of a removed source is not read again.
    let mut gone = state.clone();
    let lost: Vec<_> = gone.copies.values().filter(|c| c.sector == s::sector(50)).map(|c| c.id).collect();
    for copy in lost {
        all_done(&mut gone, &[Command::MarkCopy { copy, state: CopyState::Lost }]);
    }
    assert_eq!(gone.lacking().len(), 1);
    all_done(&mut gone, &[Command::RemoveSource { source: s::source(1) }]);
    assert!(gone.lacking().is_empty());
}

#[test]
fn copies_go_first_to_targets_that_a_node_reaches() {
    let mut state = after(&backed_up());
    let to = |state: &State| {
        let plan = plan(state);
        let copy = plan.iter().find_map(|w| match w {
            Work::Copy { sector, target } if *sector == s::sector(1) => Some(target.0[15]),
            _ => None,
        });
        copy.unwrap()
    };
    assert_eq!(to(&state), 2, "by number where nobody says what is reached");
    for reached in [1, 3] {
        state.targets.get_mut(&s::target(reached)).unwrap().reached_by.insert(s::node());
    }
    assert_eq!(to(&state), 3);
}

#[test]
fn a_copy_under_way_is_planned_again_only_after_its_lease_ended() {
    let mut v = backed_up();
    let (sector, target) = (s::sector(1), s::target(2));
    let copies = |state: &State| {
        let all = plan(state);
        all.into_iter().filter(|w| matches!(w, Work::Copy { .. })).collect::<Vec<_>>()
    };
    assert_eq!(copies(&after(&v)), [Work::Copy { sector, target }]);
    v.push(Command::StartNode { incarnation: 1, version: "1".into() });
    v.push(Command::Claim { incarnation: 1, work: vec![Work::Copy { sector, target }] });
    let epoch = after(&v).revision;
    v.push(Command::Under { epoch, command: Box::new(s::open_copy(2, 1, 2)) });
    assert_eq!(copies(&after(&v)), []);
    v.push(Command::EndLease { epoch });
    assert_eq!(copies(&after(&v)), [Work::Copy { sector, target }], "the next holder goes on with it");
}

/// A target that does not answer must keep nothing from the others.
#[test]
fn a_dead_target_does_not_delay_system_data_on_the_others() {
    let mut v = s::begin();
    v.push(s::add_target(4, None));
    v.extend(s::backup(1, CheckpointKind::Full, 1, true));
    let mut state = after(&v);
    let dead = [s::target(2)];
    settle(&mut state, &dead);
    let system = newest_system(&state).map(|n| n.id).unwrap();
    let has = |t| state.copies.values().any(|c| c.sector == system && c.target == t && c.is_stored());
    assert!(has(s::target(1)) && has(s::target(4)), "{:?}", plan(&state));
    assert_eq!(state.targets[&s::target(4)].pointer.map(|p| p.n), Some(1));
}

/// Targets that are full to the last byte.
fn full(targets: &[u8]) -> TargetCapacities {
    let mut takes = TargetCapacities::default();
    targets.iter().for_each(|t| takes.at_most(s::target(*t), 0));
    takes
}

fn forget(state: &mut State, n: u8) {
    let mark = crate::records::Forgotten { at_ms: 0, credit_ms: 0, now: true };
    state.checkpoints.get_mut(&s::checkpoint(n)).unwrap().forgotten = Some(mark);
}

#[test]
fn a_full_target_gets_the_newest_head_and_then_frees_forgotten_data() {
    let (mut state, mut fresh, on) = (after(&backed_up()), 100, s::target(2));
    let has = |state: &State, n| state.copies.values().any(|c| c.sector == s::sector(n) && c.target == on);
    settle_for(&mut state, &[], &TargetCapacities::default(), &mut fresh, &mut |_, _| {});
    assert!(has(&state, 1));
    forget(&mut state, 1);
    all_done(&mut state, &s::backup(2, CheckpointKind::Full, 1, true));
    let full = full(&[2, 3]);
    assert!(!plan_for(&state, &full).contains(&Work::Copy { sector: s::sector(2), target: on }));
    settle_for(&mut state, &[], &full, &mut fresh, &mut |_, _| {});
    let shown = state.targets[&on].pointer.map(|p| p.n);
    assert_eq!((shown, has(&state, 1), has(&state, 2)), (state.head.as_ref().map(|h| h.n), false, false));
    // The targets have space again.
    settle_for(&mut state, &[], &TargetCapacities::default(), &mut fresh, &mut |_, _| {});
    assert!(has(&state, 2));
}

#[test]
fn a_sector_too_long_for_one_target_goes_to_another() {
    let mut v = backed_up();
    v.push(s::add_target(4, None));
    let state = after(&v);
    let to = |takes: &TargetCapacities| {
        let of = |w: &Work| matches!(w, Work::Copy { .. });
        plan_for(&state, takes).into_iter().filter(of).filter_map(|w| w.target()).collect::<Vec<_>>()
    };
    let (sector, mut short) = (s::sector(1), TargetCapacities::default());
    short.at_most(s::target(2), stored_len(&state, sector));
    assert_eq!(to(&short), [s::target(2)]);
    short.at_most(s::target(2), stored_len(&state, sector) - 1);
    assert_eq!(to(&short), [s::target(3)]);
    short.at_most(s::target(3), 0);
    assert_eq!(to(&short), [s::target(4)]);
}

#[test]
fn a_round_is_bounded_and_every_target_has_a_share() {
    let mut state = after(&backed_up());
    let (sector, copy) = (state.sectors[&s::sector(1)].clone(), state.copies[&s::copy(1)].clone());
    for n in 0..2000u32 {
        let (mut s1, mut c1) = (sector.clone(), copy.clone());
        s1.id.0[..4].copy_from_slice(&(n + 1).to_be_bytes());
        c1.id.0[..4].copy_from_slice(&(n + 1).to_be_bytes());
        (c1.sector, s1.copies_wanted) = (s1.id, 3);
        state.sectors.insert(s1.id, s1);
        let mut gone = c1.clone();
        gone.id.0[4] = 1;
        (gone.state, gone.target) = (CopyState::Abandoned, s::target(2));
        state.copies.extend([(c1.id, c1), (gone.id, gone)]);
    }
    all_done(&mut state, &[s::add_target(4, None)]);
    let work = plan(&state);
    assert!(work.len() <= PLAN_MAX, "{}", work.len());
    let to = |t| work.iter().filter(|w| matches!(w, Work::Copy { target, .. } if *target == t)).count();
    assert!(to(s::target(2)) > 0 && to(s::target(4)) > 0);
    assert!(work.contains(&Work::WriteSystem { checkpoint: s::checkpoint(1) }));
}

/// Work of packers and of the daemons' leader.
fn of_packing(w: &Work) -> bool {
    matches!(w, Work::ResumeCheckpoint { .. } | Work::Pack { .. } | Work::StoreCheckpoint { .. })
}

proptest! {
    /// Whichever targets are full from night to night: everything that a target's own head leads to stays there.
    #[ignore = "slow"]
    #[test]
    fn no_target_loses_what_its_own_head_leads_to(nights in prop::collection::vec((0u8..8, any::<bool>()), 1..6)) {
        let (mut state, mut fresh) = (after(&s::begin()), 100);
        // The system sector of each head, and the sectors that its checkpoints needed.
        let (mut heads, mut told) = (BTreeMap::new(), BTreeMap::new());
        for (n, (mask, forgets)) in (1u8..).zip(nights) {
            if forgets && n > 2 && state.checkpoints.contains_key(&s::checkpoint(n - 2)) {
                forget(&mut state, n - 2);
            }
            all_done(&mut state, &s::backup(n, CheckpointKind::Full, 1, true));
            let full = full(&(1..=3).filter(|t| mask >> (t - 1) & 1 == 1).collect::<Vec<u8>>());
            let mut lost = None;
            settle_for(&mut state, &[], &full, &mut fresh, &mut |state, work| {
                heads.extend(state.head.as_ref().map(|h| (h.n, h.sector)));
                let newest = newest_system(state).map(|s| s.id);
                let needed = || crate::retention::retention_policy::needed(state, crate::retention::retention_policy::live(state)).sectors;
                newest.into_iter().for_each(|s| _ = told.entry(s).or_insert_with(needed));
                let Work::RemoveCopy { target, copy } = work else { return };
                let Some(sector) = state.copies.get(&copy).filter(|c| c.unneeded.is_some()).map(|c| c.sector) else { return };
                let shown = state.targets[&target].pointer.and_then(|p| told.get(heads.get(&p.n)?));
                if shown.is_none_or(|needed| needed.contains(&sector)) {
                    lost = Some(work);
                }
            });
            prop_assert_eq!(lost, None);
        }
        settle_for(&mut state, &[], &TargetCapacities::default(), &mut fresh, &mut |_, _| {});
        let data = |s: &&RawSector| !s.system;
        for s in state.sectors.values().filter(data) {
            let stored = state.copies.values().filter(|c| c.sector == s.id && c.is_stored()).count();
            prop_assert_eq!(stored, 2);
        }
    }

    #[ignore = "slow"]
    #[test]
    fn any_plan_can_be_carried_out_and_ends(story in s::any_story()) {
        let mut state = State::default();
        for command in &story {
            let index = state.revision + 1;
            let (outcome, _) = crate::commands::apply::apply(&mut state, index, 1000, s::node(), command);
            let _: CommandOutcome = outcome;
        }
        // Leftovers of an interrupted run are all that this state still has to clean up.
        let open: Vec<_> = state.copies.values().filter(|c| c.state == CopyState::Open).map(|c| c.id).collect();
        for copy in open {
            all_done(&mut state, &[Command::AbandonCopy { copy }]);
        }
        if state.targets.contains_key(&s::target(1)) {
            settle(&mut state, &[]);
            let left: Vec<Work> = plan(&state).into_iter().filter(|w| !of_packing(w)).collect();
            prop_assert!(left.is_empty(), "{left:?}");
        }
    }
}

proptest! {
    #[test]
    fn the_unfinished_sectors_give_the_same_copies_as_all_sectors(
        targets in proptest::array::uniform4((proptest::option::of("[ab]"), 0..8)),
        sectors in proptest::collection::vec((1u8..4, 0u8..8, proptest::array::uniform4(0usize..6)), 1..12),
    ) {
        let mut state = after(&s::begin());
        all_done(&mut state, &[s::add_target(4, None)]);
        all_done(&mut state, &s::backup(1, CheckpointKind::Full, 1, true));
        let mut takes = TargetCapacities::default();
        for (target, (domain, kind)) in state.targets.values_mut().zip(targets) {
            target.domain = domain;
            match kind {
                0 => target.leaving = true,
                1 => target.paused = true,
                2 | 3 => target.swap_s = Some(1),
                4 => takes.at_most(target.id, 0),
                5 => takes.absent = Some([target.id].into()),
                _ => {}
            }
        }
        for (n, (copies_wanted, choice, states)) in (2u8..).zip(sectors) {
            let targets = (choice + 1..=4).map(s::target).collect();
            let sector = RawSector { id: s::sector(n), copies_wanted, targets, ..state.sectors[&s::sector(1)].clone() };
            state.sectors.insert(sector.id, sector);
            for (t, at) in (1u8..).zip(states) {
                if let Some(is) = [CopyState::Stored, CopyState::Stored, CopyState::Open, CopyState::Lost].get(at) {
                    let id = s::copy(n * 5 + t);
                    let like = state.copies[&s::copy(1)].clone();
                    state.copies.insert(id, Copy { id, sector: s::sector(n), target: s::target(t), state: *is, ..like });
                }
            }
        }
        let placed = PlacementView::new(&state, &takes);
        let planned = |sectors: Vec<&RawSector>| {
            let mut out = Vec::new();
            (copies(&state, sectors, &placed, &BTreeSet::new(), &mut out), out)
        };
        prop_assert_eq!(planned(placed.unfinished()), planned(state.sectors.values().collect()));
    }
}

#[test]
fn a_sector_that_wants_more_copies_than_there_are_targets_is_not_planned_for() {
    let mut state = after(&s::begin());
    all_done(&mut state, &s::backup(1, CheckpointKind::Full, 1, true));
    let takes = TargetCapacities::default();
    assert_eq!(PlacementView::new(&state, &takes).unfinished().len(), 1);
    state.targets.retain(|id, _| *id == s::target(1));
    let placed = PlacementView::new(&state, &takes);
    assert!(placed.unfinished().is_empty());
}
