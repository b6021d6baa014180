use proptest::prelude::*;

use super::*;
use crate::commands::Command;
use crate::commands::apply::{CommandOutcome, Refusal, apply};
use crate::planning::backup_queue::tests::{but, ids, n, say, serial_zone};
use crate::planning::choose::{ChoosingNode, WorkKind, choose};
use crate::planning::plan::{Work, plan};
use crate::records::CheckpointKind::Incremental;
use crate::records::LayerId;
use crate::retention::retention_policy::{live, needed};
use crate::samples as s;

/// Three devices with a source each, a second source of the first, and a shared one.
fn household() -> State {
    serial_zone(&[(1, 1), (2, 2), (3, 3), (4, 1), (5, 9)])
}

fn parallel() -> State {
    let mut state = household();
    s::all_done(&mut state, &[Command::SeparateBackups {}]);
    state
}

fn open(id: u8, source: u8) -> Command {
    s::open_checkpoint(id, Incremental, &[source])
}

fn rewrite(id: u8) -> Command {
    Command::OpenRewrite { checkpoint: s::checkpoint(id), max_waste: Some(0), owner: None }
}

fn abandon(id: u8) -> Command {
    Command::AbandonCheckpoint { checkpoint: s::checkpoint(id) }
}

/// Seals a layer in a sector, both with the checkpoint's number. The layer names content in the sectors `named`.
fn pack(state: &mut State, id: u8, source: u8, full: bool, named: &[SectorId]) {
    let mut seal = s::seal(id, id, &[(id, s::part(id, 0))]);
    if let Command::SealSector { refs, .. } = &mut seal {
        refs.insert(s::layer(id), named.iter().copied().collect());
    }
    let layer = s::open_layer(id, id, source, full);
    s::all_done(state, &[layer, s::open_sector(id, id, false, 2), s::open_copy(id, id, 1), seal]);
}

fn begin(state: &mut State, id: u8, source: u8, full: bool) {
    s::all_done(state, &[open(id, source)]);
    pack(state, id, source, full, &[]);
}

fn end(state: &mut State, id: u8, source: u8) {
    s::all_done(state, &[s::finish_task(id, source), s::store(id)]);
}

fn refusal(state: &State, node: u8, command: &Command) -> Option<Refusal> {
    match apply(&mut state.clone(), state.revision + 1, 0, n(node), command).0 {
        CommandOutcome::Done => None,
        CommandOutcome::Refused(why) => Some(why),
    }
}

/// Marks all checkpoints but the newest, as the owner can without a grace period.
fn forget_older(state: &mut State) {
    let newest = state.complete().last().map(|c| c.id);
    for c in state.checkpoints.values_mut().filter(|c| c.is_complete() && Some(c.id) != newest) {
        c.forgotten = Some(crate::records::Forgotten { at_ms: 0, credit_ms: 0, now: true });
    }
}

fn newest(state: &State) -> BTreeMap<SourceId, Vec<LayerId>> {
    state.complete().pop().into_iter().flat_map(|c| &c.tasks).map(|t| (t.source, t.layers.clone())).collect()
}

#[test]
fn a_serial_zone_runs_one_checkpoint_until_its_separation() {
    let mut state = household();
    // Separate devices alone change nothing, so older logs give the same records.
    s::all_done(&mut state, &[Command::SeparateDevices { former_nodes: Vec::new() }, open(1, 1)]);
    assert!(refusal(&state, 2, &open(2, 2)).is_some());
    let text = serde_json::to_string(&state).unwrap();
    assert!(!text.contains("parallel") && !text.contains("interrupted"));
    let separation = state.separation().unwrap();
    s::all_done(&mut state, &[separation, open(2, 2)]);
    assert_eq!(state.separation(), None);
    assert!(refusal(&state, 1, &open(3, 1)).is_some(), "a source is read by one checkpoint at a time");
}

#[test]
fn each_device_gets_a_checkpoint_and_an_absent_one_is_begun_once() {
    let mut state = parallel();
    let all = openings(&state, &ids(&[1, 2, 3, 4, 5]), n(2), &but(&[3]));
    assert_eq!(all.iter().map(|o| o.sources.clone()).collect::<Vec<_>>(), [ids(&[2, 3]), ids(&[5]), ids(&[1, 4])]);
    for (id, o) in (1..).zip(all) {
        let sources: Vec<u8> = o.sources.iter().map(|s| s.0[15]).collect();
        say(&mut state, n(2), &s::open_checkpoint(id, Incremental, &sources));
        s::all_done(&mut state, &o.commands(s::checkpoint(id)));
    }
    assert_eq!(openings(&state, &ids(&[1, 2]), n(1), &but(&[])), []);
    assert_eq!(backup_queue::following(&state, &but(&[]), true).unwrap().sources, ids(&[3]));
    begin(&mut state, 4, 3, true);
    end(&mut state, 4, 3);
    end(&mut state, 1, 2);
    assert_eq!((state.checkpoints[&s::checkpoint(1)].seq, backup_queue::following(&state, &but(&[]), true)), (5, None));
}

#[test]
fn a_claim_has_one_checkpoint_and_a_failing_one_comes_last() {
    let mut state = parallel();
    s::all_done(&mut state, &[open(1, 1), open(2, 4), open(3, 2)]);
    let work = |id, source| Work::Pack { checkpoint: s::checkpoint(id), source: s::source(source) };
    let chosen = |rests: &dyn Fn(&Work) -> bool| {
        choose(
            WorkKind::Pack,
            &state,
            &ChoosingNode { id: n(1), reaches: &|_| true, rests, reports_silence: &|_| false },
            0,
        )
    };
    assert_eq!((chosen(&|_| false), chosen(&|w| *w == work(1, 1))), (vec![work(1, 1)], vec![work(2, 4)]));
}

#[test]
fn an_absent_device_keeps_its_checkpoint_unless_it_is_removed_or_shares_it() {
    let mut state = parallel();
    begin(&mut state, 1, 2, true);
    s::all_done(&mut state, &[s::open_checkpoint(2, Incremental, &[1, 3]), s::finish_task(2, 1)]);
    let let_go = |c: &&Checkpoint| backup_queue::let_go(&state, c, &but(&[2, 3])).len();
    assert_eq!(state.running_all().iter().map(let_go).collect::<Vec<_>>(), [0, 1]);
    s::all_done(&mut state, &[Command::RemoveNode { node: n(2) }]);
    let commands = backup_queue::forsaken(&state, state.running().unwrap());
    s::all_done(&mut state, &commands);
    assert!(state.reading(s::source(2)).is_none() && state.sectors.is_empty());
}

#[test]
fn content_is_dated_by_the_lease_that_finished_it() {
    let mut state = parallel();
    let checkpoint = s::checkpoint(1);
    let claim = Command::Claim { incarnation: 1, work: vec![Work::Pack { checkpoint, source: s::source(1) }] };
    s::all_done(&mut state, &[open(1, 1), claim.clone()]);
    let epoch = state.revision;
    s::all_done(&mut state, &[Command::EndLease { epoch }, claim]);
    let (epoch, back_ms) = (state.revision, state.last_time_ms);
    s::all_done(&mut state, &[Command::Under { epoch, command: Box::new(s::finish_task(1, 1)) }]);
    let c = &state.checkpoints[&checkpoint];
    assert!(c.interrupted && c.started_ms < back_ms && c.tasks[0].as_of_ms == back_ms);
}

#[test]
fn a_rollback_excludes_only_backups_of_its_own_device() {
    let mut state = parallel();
    let rollback = Command::SetMaintenance { reason: Some("a rollback".into()) };
    s::all_done(&mut state, &[open(1, 2), rollback.clone(), open(2, 3)]);
    assert!(refusal(&state, 2, &rollback).is_some());
    for command in [open(3, 1), open(3, 5)] {
        assert_eq!(refusal(&state, 2, &command), Some(Refusal::Maintenance));
    }
}

#[test]
fn backups_of_other_devices_free_nothing_during_a_rollback() {
    let mut state = parallel();
    for id in [1, 2] {
        begin(&mut state, id, 1, true);
        end(&mut state, id, 1);
    }
    forget_older(&mut state);
    for (id, rolls_back) in [(3, true), (4, false)] {
        s::all_done(&mut state, &[Command::SetMaintenance { reason: rolls_back.then(|| "a rollback".into()) }]);
        begin(&mut state, id, 2, true);
        end(&mut state, id, 2);
        assert_eq!(state.checkpoints.contains_key(&s::checkpoint(1)), rolls_back);
        assert_eq!(state.sectors.contains_key(&s::sector(1)), rolls_back);
    }
}

#[test]
fn forgetting_and_pruning_free_space_beside_an_open_checkpoint() {
    let mut state = parallel();
    for (id, source) in [(1, 1), (2, 2)] {
        begin(&mut state, id, source, true);
        end(&mut state, id, source);
    }
    begin(&mut state, 3, 2, false);
    s::all_done(&mut state, &[rewrite(4)]);
    assert!(refusal(&state, 1, &rewrite(9)).is_some());
    pack(&mut state, 4, 2, true, &[]);
    // A backup ends in the middle of the prune.
    begin(&mut state, 5, 1, true);
    end(&mut state, 5, 1);
    forget_older(&mut state);
    s::all_done(&mut state, &[s::rebase(4, 2, &[2], &[4]), s::finish_task(4, 1)]);
    end(&mut state, 4, 2);
    assert_eq!(state.sectors.keys().copied().collect::<Vec<_>>(), [3, 4, 5].map(s::sector));
    end(&mut state, 3, 2);
    assert_eq!(newest(&state).into_values().collect::<Vec<_>>(), [vec![s::layer(5)], vec![s::layer(4), s::layer(3)]]);
}

#[test]
fn a_prune_is_stored_between_two_tries_of_a_backup_that_lacks_space() {
    let mut state = parallel();
    let upgrade = state.upgrade(RETRY_LEVEL);
    s::all_done(&mut state, &[upgrade]);
    begin(&mut state, 1, 1, true);
    end(&mut state, 1, 1);
    let work = vec![Work::Pack { checkpoint: s::checkpoint(2), source: s::source(1) }];
    let claim = Command::Claim { incarnation: 1, work };
    s::all_done(&mut state, &[open(2, 1), claim.clone()]);
    let epoch = state.revision;
    s::all_done(&mut state, &[Command::EndLease { epoch }, rewrite(3)]);
    pack(&mut state, 3, 1, true, &[]);
    s::all_done(&mut state, &[s::rebase(3, 1, &[1], &[3]), s::finish_task(3, 1), claim]);
    let store = Work::StoreCheckpoint { checkpoint: s::checkpoint(3) };
    assert!(!plan(&state).contains(&store) && refusal(&state, 1, &s::store(3)).is_some());

    let epoch = state.revision;
    s::all_done(&mut state, &[Command::EndLease { epoch }]);
    assert!(plan(&state).contains(&store));
    s::all_done(&mut state, &[s::store(3)]);
    assert!(!state.sectors.contains_key(&s::sector(1)));
}

#[test]
fn the_files_of_an_overtaken_checkpoint_that_is_given_up_wait_for_the_newest_head() {
    for (is_overtaken, waits_for) in [(false, None), (true, Some(2))] {
        let mut state = crate::planning::backup_queue::tests::zone(&[(1, 1), (2, 2)]);
        begin(&mut state, 1, 1, true);
        if is_overtaken {
            begin(&mut state, 2, 2, true);
            end(&mut state, 2, 2);
        }
        s::all_done(&mut state, &[abandon(1)]);
        assert_eq!(state.copies[&s::copy(1)].unneeded, waits_for);
    }
}

#[test]
fn copies_of_an_open_checkpoint_come_after_the_system_data() {
    let mut state = parallel();
    begin(&mut state, 1, 2, true);
    s::all_done(&mut state, &[s::add_target(2, None), open(2, 1)]);
    end(&mut state, 2, 1);
    s::all_done(&mut state, &[s::open_sector(9, 2, true, 2), s::open_copy(9, 9, 1), s::seal(9, 9, &[])]);
    let copies: Vec<Work> = plan(&state).into_iter().filter(|w| matches!(w, Work::Copy { .. })).collect();
    assert_eq!(copies, [9, 1].map(|id| Work::Copy { sector: s::sector(id), target: s::target(2) }));
}

#[test]
fn a_recovered_zone_has_no_open_checkpoint_and_deletes_nothing_yet() {
    let mut state = parallel();
    begin(&mut state, 1, 2, true);
    begin(&mut state, 2, 1, true);
    end(&mut state, 2, 1);
    let recovered = crate::records::takeover::taken_over(state.clone(), n(7), None, None);
    assert_eq!((recovered.running(), newest(&recovered)), (None, newest(&state)));
    assert!(!plan(&recovered).iter().any(|w| matches!(w, Work::RemoveCopy { .. })));
}

proptest! {
    /// Checkpoints begin, build on each other's sectors, end, are abandoned and are forgotten in any order.
    #[test]
    fn the_highest_number_holds_the_newest_of_every_source(
        steps in prop::collection::vec((1u8..6, 0u8..6, any::<prop::sample::Index>()), 1..60),
    ) {
        let mut state = parallel();
        let mut expected: BTreeMap<SourceId, Vec<LayerId>> = BTreeMap::new();
        for (next, (source, choice, pick)) in (1..).zip(steps) {
            match (state.reading(s::source(source)).map(|c| c.id.0[15]), choice) {
                (_, 0) => forget_older(&mut state),
                (None, _) => {
                    let named = state.sectors.keys().nth(pick.index(state.sectors.len() + 1)).copied();
                    s::all_done(&mut state, &[open(next, source)]);
                    pack(&mut state, next, source, choice < 3, named.as_slice());
                }
                (Some(id), 1) => s::all_done(&mut state, &[abandon(id)]),
                (Some(id), _) => {
                    let chain = expected.entry(s::source(source)).or_default();
                    chain.retain(|_| !state.layers[&s::layer(id)].full);
                    chain.push(s::layer(id));
                    end(&mut state, id, source);
                    prop_assert!(needed(&state, live(&state)).sectors.iter().eq(state.sectors.keys()));
                }
            }
            prop_assert_eq!(&newest(&state), &expected);
            prop_assert!(state.complete().is_sorted_by(|a, b| a.seq < b.seq && a.started_ms <= b.started_ms));
            let needed = needed(&state, live(&state));
            prop_assert!(needed.layers.iter().all(|l| state.layers.contains_key(l)));
            prop_assert!(needed.sectors.iter().all(|s| state.sectors.contains_key(s)));
        }
    }
}
