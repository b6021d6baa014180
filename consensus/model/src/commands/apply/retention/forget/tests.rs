use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_base::crypto::{Secret32, Signer as _, SigningKey};
use zoneward_base::ids::NodeId;

use super::*;
use crate::commands::Command;
use crate::commands::apply::{CommandOutcome, apply};
use crate::commands::owner_approval::message;
use crate::planning::plan::{Work, plan};
use crate::records::{CheckpointKind, CopyState, MemberState, State, TaskState};
use crate::retention::retention_policy::RetentionHold;
use crate::samples::{self as s, all_done};

const DAY_MS: u64 = 24 * 3_600_000;

fn say(state: &mut State, command: Command) -> CommandOutcome {
    let index = state.revision + 1;
    apply(state, index, 1000 + index, s::node(), &command).0
}

fn forget(n: &[u8]) -> Command {
    Command::Forget { checkpoints: n.iter().map(|n| s::checkpoint(*n)).collect(), now: false, owner: None }
}

fn credit(ms: u64) -> Command {
    Command::Credit { credit_ms: ms }
}

/// Writes the system data of checkpoint `n` and shows its head on target 1. The sector and the copy have the id
/// `n + 20`.
fn publish(n: u8) -> Vec<Command> {
    vec![
        s::open_sector(20 + n, n, true, 1),
        s::open_copy(20 + n, 20 + n, 1),
        s::seal(20 + n, 20 + n, &[]),
        s::head(u64::from(n), 20 + n, n),
        Command::PublishedPointer { target: s::target(1), n: u64::from(n), hash: Default::default(), shown: None },
        Command::FinishCheckpoint { checkpoint: s::checkpoint(n) },
    ]
}

/// A zone with full checkpoints 1, 2, … of source 1. None of them needs another.
fn zone(checkpoints: u8) -> State {
    let mut state = s::state_after(&s::begin());
    for n in 1..=checkpoints {
        all_done(&mut state, &s::backup(n, CheckpointKind::Full, 1, true));
        all_done(&mut state, &publish(n));
    }
    state
}

#[test]
fn a_forgotten_checkpoint_can_be_taken_back_until_its_grace_is_over() {
    let mut state = zone(5);
    all_done(&mut state, &[forget(&[1]), credit(6 * DAY_MS)]);
    all_done(&mut state, &s::backup(6, CheckpointKind::Full, 1, true));
    assert!(state.checkpoints.contains_key(&s::checkpoint(1)), "its grace is not over");
    assert!(state.sectors.contains_key(&s::sector(1)));
    let mut kept = state.clone();
    all_done(&mut kept, &[Command::Remember { checkpoints: vec![s::checkpoint(1)] }, credit(60 * DAY_MS)]);
    all_done(&mut kept, &s::backup(7, CheckpointKind::Full, 1, true));
    assert!(kept.checkpoints.contains_key(&s::checkpoint(1)));
    all_done(&mut state, &[credit(7 * DAY_MS + 1)]);
    assert!(state.checkpoints.contains_key(&s::checkpoint(1)), "it leaves with the next one that is stored");
    all_done(&mut state, &s::backup(7, CheckpointKind::Full, 1, true));
    assert!(!state.checkpoints.contains_key(&s::checkpoint(1)));
    assert!(!state.sectors.contains_key(&s::sector(1)) && !state.layers.contains_key(&s::layer(1)));
    assert!(state.sectors.contains_key(&s::sector(2)), "what others need stays");
    let gone = &state.copies[&s::copy(1)];
    assert_eq!((gone.state, gone.unneeded), (CopyState::Abandoned, Some(7)));
    assert_eq!(say(&mut state, Command::Remember { checkpoints: vec![s::checkpoint(1)] }), unknown());
}

fn unknown() -> CommandOutcome {
    CommandOutcome::Refused(Refusal::Unknown("the checkpoint"))
}

#[test]
fn an_unneeded_file_stays_until_its_target_shows_a_head_that_does_not_need_it() {
    let mut state = zone(5);
    all_done(&mut state, &[forget(&[1]), credit(8 * DAY_MS)]);
    all_done(&mut state, &s::backup(6, CheckpointKind::Full, 1, true));
    let removes = |state: &State| {
        let all = plan(state).into_iter();
        all.filter_map(|w| match w {
            Work::RemoveCopy { copy, .. } => Some(copy),
            _ => None,
        })
        .collect::<Vec<_>>()
    };
    assert!(!removes(&state).contains(&s::copy(1)), "target 1 shows the head of checkpoint 5, which leads to it");
    all_done(&mut state, &publish(6));
    let gone = removes(&state);
    assert!(gone.contains(&s::copy(1)) && !gone.contains(&s::copy(2)), "{gone:?}");
    // Replaced system sectors are deleted too, all but the newest two.
    assert!(gone.contains(&s::copy(23)) && !gone.contains(&s::copy(25)) && !gone.contains(&s::copy(26)), "{gone:?}");
    all_done(&mut state, &[Command::AbandonCopy { copy: s::copy(1) }]);
    assert!(!state.copies.contains_key(&s::copy(1)));
}

#[test]
fn forgetting_keeps_sectors_that_later_layers_build_on_or_name() {
    let mut state = s::state_after(&s::begin());
    all_done(&mut state, &s::backup(1, CheckpointKind::Full, 1, true));
    all_done(&mut state, &s::backup(2, CheckpointKind::Incremental, 1, false));
    // A layer of source 1 names content in sector 3, where none of its own parts are.
    all_done(&mut state, &s::backup(3, CheckpointKind::Full, 2, true));
    let mut last = s::backup(4, CheckpointKind::Full, 1, true);
    for c in &mut last {
        if let Command::SealSector { refs, .. } = c {
            refs.insert(s::layer(4), [s::sector(3)].into());
        }
    }
    all_done(&mut state, &[Command::RemoveSource { source: s::source(2) }]);
    all_done(&mut state, &last);
    all_done(&mut state, &s::backup(5, CheckpointKind::Incremental, 1, false));
    all_done(&mut state, &[forget(&[1]), forget(&[3])]);
    all_done(&mut state, &[credit(8 * DAY_MS)]);
    all_done(&mut state, &s::backup(6, CheckpointKind::Incremental, 1, false));
    assert!(!state.checkpoints.contains_key(&s::checkpoint(1)) && !state.checkpoints.contains_key(&s::checkpoint(3)));
    assert!(state.sectors.contains_key(&s::sector(1)), "checkpoint 2 builds on it");
    assert!(state.sectors.contains_key(&s::sector(3)), "layer 4 names content in it");
    assert!(!state.layers.contains_key(&s::layer(3)));
    assert!(state.former.is_empty(), "no checkpoint holds the source any more");
    // A layer without a list of references keeps all sectors.
    state.layers.get_mut(&s::layer(5)).unwrap().refs = None;
    let before = state.sectors.len();
    assert_eq!(say(&mut state, forget(&[2])), CommandOutcome::Done);
    all_done(&mut state, &[credit(30 * DAY_MS)]);
    all_done(&mut state, &s::backup(7, CheckpointKind::Incremental, 1, false));
    assert_eq!(state.sectors.len(), before + 1);
}

#[test]
fn forgetting_the_newest_an_unknown_or_a_marked_checkpoint_is_refused() {
    let mut state = zone(4);
    assert_eq!(say(&mut state, forget(&[4])), CommandOutcome::Refused(Refusal::State("the newest checkpoint")));
    assert_eq!(say(&mut state, forget(&[9])), unknown());
    for bad in [&[][..], &[1, 1]] {
        assert_eq!(say(&mut state, forget(bad)), CommandOutcome::Refused(Refusal::Range("the checkpoints")));
    }
    all_done(&mut state, &[forget(&[1])]);
    assert_eq!(say(&mut state, forget(&[1])), CommandOutcome::Refused(Refusal::State("the checkpoint")));
    let not_marked = Command::Remember { checkpoints: vec![s::checkpoint(2)] };
    assert_eq!(say(&mut state, not_marked), CommandOutcome::Refused(Refusal::State("the checkpoint")));
}

#[test]
fn only_the_owner_forgets_much_at_once_or_the_last_verified_checkpoint() {
    let mut state = zone(5);
    let owner = CommandOutcome::Refused(Refusal::Owner);
    assert_eq!(say(&mut state, forget(&[1, 2])), owner, "two of five");
    all_done(&mut state, &[forget(&[1])]);
    assert_eq!(say(&mut state, forget(&[2])), owner, "many small steps are one large one");
    let mut state = zone(5);
    let read = Command::Verified { copies: vec![s::copy(2)], read: true, sampled: false };
    all_done(&mut state, &[read]);
    let held = crate::retention::retention_policy::held_back(&state, &[s::checkpoint(2)]);
    assert_eq!(held, Some(RetentionHold::LastVerified(s::source(1))));
    assert_eq!(say(&mut state, forget(&[2])), owner);
    all_done(&mut state, &[Command::Verified { copies: vec![s::copy(4)], read: false, sampled: true }]);
    assert_eq!(say(&mut state, forget(&[2])), CommandOutcome::Done);
}

#[test]
fn only_the_owner_forgets_checkpoints_before_a_sudden_change() {
    // Of 100 files: changed, gone, new.
    for (changed, removed, new, sudden) in [
        (50, 0, 0, false),
        (51, 0, 0, true),
        (0, 100, 100, true),
        (30, 25, 25, true),
        (0, 100, 0, false),
        (0, 0, 500, false),
    ] {
        let mut state = zone(7);
        all_done(&mut state, &[Command::Verified { copies: vec![s::copy(7)], read: true, sampled: false }]);
        let stats = &mut state.checkpoints.get_mut(&s::checkpoint(6)).unwrap().tasks[0].stats;
        (stats.files, stats.changed_files, stats.removed, stats.new_files) =
            (100 - removed + new, changed, removed, new);
        let pinned: Vec<_> = crate::retention::retention_policy::pinned(&state).keys().copied().collect();
        let three = [s::checkpoint(3), s::checkpoint(4), s::checkpoint(5)];
        assert_eq!(pinned == three, sudden, "{changed} changed, {removed} gone, {new} new: {pinned:?}");
        let outcome = say(&mut state.clone(), forget(&[4]));
        assert_eq!(outcome == CommandOutcome::Refused(Refusal::Owner), sudden);
        assert_eq!(say(&mut state.clone(), forget(&[2])), CommandOutcome::Done, "what lies further back is not pinned");
        // The pin lasts for 30 days of trusted time.
        all_done(&mut state, &[credit(29 * DAY_MS)]);
        assert_eq!(crate::retention::retention_policy::pinned(&state).len(), if sudden { 3 } else { 0 });
        all_done(&mut state, &[credit(30 * DAY_MS)]);
        assert_eq!(crate::retention::retention_policy::pinned(&state).len(), 0);
    }
    // With few files, a share says nothing.
    let mut state = zone(3);
    let stats = &mut state.checkpoints.get_mut(&s::checkpoint(3)).unwrap().tasks[0].stats;
    (stats.files, stats.changed_files) = (19, 19);
    assert!(crate::retention::retention_policy::pinned(&state).is_empty());
}

struct Owner(SigningKey);

impl Owner {
    /// Makes a known key the zone's owner.
    fn of(state: &mut State) -> Self {
        let pair = SigningKey::from_seed(&Secret32([7; 32]));
        state.zone.as_mut().unwrap().owner_sign_public = STANDARD.encode(pair.public_key());
        Self(pair)
    }

    fn word(&self, state: &State, act: OwnerAction<'_>, expires_ms: u64) -> OwnerApproval {
        let text = message(state.zone.as_ref().unwrap(), act, expires_ms);
        OwnerApproval { expires_ms, signature: STANDARD.encode(self.0.sign(&text)) }
    }
}

#[test]
fn an_owners_signature_counts_once_for_its_act_before_it_expires() {
    let mut state = zone(5);
    let owner = Owner::of(&mut state);
    let ids = [s::checkpoint(1), s::checkpoint(2)];
    let act = OwnerAction::Forget { checkpoints: &ids, now: true };
    let say_so = |ids: &[CheckpointId], word: OwnerApproval| Command::Forget {
        checkpoints: ids.to_vec(),
        now: true,
        owner: Some(word),
    };
    let not = CommandOutcome::Refused(Refusal::Signature);
    let word = owner.word(&state, act, 1_000_000);
    assert_eq!(say(&mut state, say_so(&[s::checkpoint(1), s::checkpoint(3)], word.clone())), not, "of others");
    assert_eq!(say(&mut state, say_so(&ids, OwnerApproval { expires_ms: 2_000_000, ..word.clone() })), not);
    let late = owner.word(&state, act, 1_000);
    assert_eq!(say(&mut state, say_so(&ids, late)), not, "its time is over");
    let mut other = state.clone();
    other.zone.as_mut().unwrap().generation += 1;
    assert_eq!(say(&mut other, say_so(&ids, word.clone())), not, "of a zone that went on otherwise");
    let grace = owner.word(&state, OwnerAction::Grace { grace_s: 5 }, 1_000_000);
    assert_eq!(say(&mut state, say_so(&ids, grace)), not, "for something else");
    assert_eq!(say(&mut state, say_so(&ids, word.clone())), CommandOutcome::Done);
    all_done(&mut state, &[Command::Remember { checkpoints: ids.to_vec() }]);
    assert_eq!(say(&mut state, say_so(&ids, word)), not, "it was used");
    let again = owner.word(&state, act, 1_000_000);
    assert_eq!(say(&mut state, say_so(&ids, again)), CommandOutcome::Done);
    all_done(&mut state, &s::backup(6, CheckpointKind::Full, 1, true));
    assert!(!state.checkpoints.contains_key(&s::checkpoint(1)), "without grace");
    assert_eq!(say(&mut state, Command::Forget { checkpoints: vec![s::checkpoint(3)], now: true, owner: None }), {
        CommandOutcome::Refused(Refusal::Owner)
    });
}

#[test]
fn anybody_lengthens_the_grace_and_only_the_owner_shortens_it() {
    let mut state = zone(1);
    let owner = Owner::of(&mut state);
    let set = |grace_s, owner| Command::SetGrace { grace_s, owner };
    assert_eq!(say(&mut state, set(30 * 86_400, None)), CommandOutcome::Done);
    assert_eq!(say(&mut state, set(86_400, None)), CommandOutcome::Refused(Refusal::Owner));
    let word = owner.word(&state, OwnerAction::Grace { grace_s: 86_400 }, 1_000_000);
    assert_eq!(say(&mut state, set(5, Some(word.clone()))), CommandOutcome::Refused(Refusal::Signature));
    assert_eq!(say(&mut state, set(86_400, Some(word))), CommandOutcome::Done);
    assert_eq!(state.policy.grace_s, 86_400);
    assert_eq!(say(&mut state, set(u32::MAX, None)), CommandOutcome::Refused(Refusal::Range("the grace period")));
}

#[test]
fn a_published_prune_frees_the_system_data_that_it_replaced() {
    let mut state = zone(2);
    let prune = Command::OpenRewrite { checkpoint: s::checkpoint(3), max_waste: Some(10), owner: None };
    all_done(&mut state, &[prune, s::finish_task(3, 1), s::store(3)]);
    all_done(&mut state, &publish(3));
    assert!(state.sectors.keys().copied().eq([1, 2, 22, 23].map(s::sector)));
}

#[test]
fn credited_time_is_the_time_that_a_majority_saw() {
    let mut state = zone(1);
    for n in [2u8, 3] {
        let add = Command::AddNode {
            node: NodeId([n; 16]),
            name: format!("n{n}"),
            public_key: format!("k{n}"),
            certificate: "Y2Vy".into(),
        };
        all_done(&mut state, &[add]);
    }
    let tell = |state: &mut State, n: u8, ms: u64| {
        let index = state.revision + 1;
        let node = if n == 1 { s::node() } else { NodeId([n; 16]) };
        apply(state, index, 1000 + index, node, &credit(ms)).0
    };
    let now = |state: &State| state.zone.as_ref().unwrap().credit_ms;
    assert_eq!(tell(&mut state, 1, 1_000_000), CommandOutcome::Done);
    assert_eq!(now(&state), 0, "one node may say what it likes");
    assert_eq!(tell(&mut state, 2, 700), CommandOutcome::Done);
    assert_eq!(now(&state), 700);
    assert_eq!(tell(&mut state, 2, 600), CommandOutcome::Refused(Refusal::Range("the elapsed time")));
    assert_eq!(tell(&mut state, 3, 900), CommandOutcome::Done);
    assert_eq!(now(&state), 900);
    // Nobody waits for a broken node. A new node starts with the zone's trusted time.
    let faulty = Command::SetNode { node: NodeId([3; 16]), name: None, standing: Some(MemberState::Faulty) };
    all_done(&mut state, &[faulty]);
    assert_eq!(tell(&mut state, 2, 950), CommandOutcome::Done);
    assert_eq!(now(&state), 950);
    let add = Command::AddNode {
        node: NodeId([4; 16]),
        name: "n4".into(),
        public_key: "k4".into(),
        certificate: "Y2Vy".into(),
    };
    all_done(&mut state, &[add]);
    assert_eq!(state.nodes[&NodeId([4; 16])].credit_ms, 950);
    // A witness reports no time, and nobody waits for it.
    let witness = Command::SetNode { node: NodeId([4; 16]), name: None, standing: Some(MemberState::Witness) };
    all_done(&mut state, &[witness]);
    assert_eq!(tell(&mut state, 2, 990), CommandOutcome::Done);
    assert_eq!(now(&state), 990);
}

/// True if every sector that a checkpoint needs is in the state.
fn whole(state: &State) -> bool {
    retention_policy::live(state).flat_map(|c| &c.tasks).flat_map(|t| &t.layers).all(|l| {
        state.layers.get(l).is_some_and(|l| {
            let parts = l.parts.iter().map(|p| p.sector);
            parts.chain(l.refs.iter().flatten().copied()).all(|s| state.sectors.contains_key(&s))
        })
    })
}

#[test]
fn storing_a_synthetic_checkpoint_replaces_the_chains_of_all_checkpoints() {
    let mut state = s::state_after(&s::begin());
    all_done(&mut state, &s::backup(1, CheckpointKind::Full, 1, true));
    for n in 2..=4 {
        all_done(&mut state, &s::backup(n, CheckpointKind::Incremental, 1, false));
    }
    let open = Command::OpenRewrite { checkpoint: s::checkpoint(6), max_waste: Some(10), owner: None };
    all_done(&mut state, std::slice::from_ref(&open));
    assert_eq!(state.checkpoints[&s::checkpoint(6)].tasks[0].layers.len(), 4);
    all_done(&mut state, &[s::open_layer(6, 6, 1, true), s::open_layer(7, 6, 1, false), s::open_layer(8, 6, 1, false)]);
    all_done(&mut state, &[s::open_sector(6, 6, false, 2), s::open_copy(6, 6, 1)]);
    // Layer 8 stays empty.
    all_done(&mut state, &[s::seal(6, 6, &[(6, s::part(6, 0)), (7, s::part(6, 0))])]);
    for bad in [
        s::rebase(6, 2, &[1], &[6]),
        s::rebase(6, 1, &[1], &[]),
        s::rebase(6, 1, &[1], &[7]),
        s::rebase(6, 1, &[1], &[9]),
    ] {
        assert!(matches!(say(&mut state, bad.clone()), CommandOutcome::Refused(_)), "{bad:?}");
    }
    all_done(&mut state, &[s::rebase(6, 1, &[1, 2], &[6]), s::rebase(6, 1, &[1, 2, 3], &[6, 8])]);
    all_done(&mut state, &[s::rebase(6, 1, &[1, 2, 3, 4], &[6, 7])]);
    let chain = |state: &State, n: u8| state.checkpoints[&s::checkpoint(n)].tasks[0].layers.clone();
    assert_eq!(chain(&state, 2), [s::layer(1), s::layer(2)], "nothing counts before it is stored");
    // If the run is cut here and given up, the state is as before.
    let mut cut = state.clone();
    all_done(&mut cut, &[Command::AbandonCheckpoint { checkpoint: s::checkpoint(6) }]);
    assert!(whole(&cut) && !cut.sectors.contains_key(&s::sector(6)) && cut.sectors.contains_key(&s::sector(1)));
    all_done(&mut state, &[s::finish_task(6, 1), s::store(6)]);
    assert!(whole(&state));
    assert_eq!(chain(&state, 1), [s::layer(1)], "no chain was given for it");
    assert_eq!(chain(&state, 2), [s::layer(6)]);
    assert_eq!(chain(&state, 3), [s::layer(6)], "what holds nothing is left out");
    assert_eq!((chain(&state, 4), chain(&state, 6)), (vec![s::layer(6), s::layer(7)], vec![s::layer(6), s::layer(7)]));
    for (n, there) in [(1, true), (2, false), (3, false), (4, false), (6, true)] {
        assert_eq!(state.sectors.contains_key(&s::sector(n)), there, "{n}");
    }
    let task = &state.checkpoints[&s::checkpoint(6)].tasks[0];
    assert_eq!(task.state, TaskState::Carried, "no source was looked at");
    assert_eq!((task.stats.files, task.as_of_ms), (7, state.checkpoints[&s::checkpoint(4)].started_ms));
    assert!(matches!(say(&mut state, open), CommandOutcome::Refused(Refusal::Exists(_))));
}

#[test]
fn a_synthetic_checkpoint_needs_an_earlier_one_and_excludes_only_another() {
    let mut state = s::state_after(&s::begin());
    let open = |n| Command::OpenRewrite { checkpoint: s::checkpoint(n), max_waste: None, owner: None };
    assert!(matches!(say(&mut state, open(1)), CommandOutcome::Refused(Refusal::Unknown(_))));
    all_done(&mut state, &s::backup(1, CheckpointKind::Full, 1, true));
    all_done(&mut state, &[s::open_checkpoint(2, CheckpointKind::Full, &[1])]);
    let manual = s::open_checkpoint(3, CheckpointKind::Synthetic, &[1]);
    assert!(matches!(say(&mut state, manual), CommandOutcome::Refused(Refusal::Range(_))));
    all_done(&mut state, &[open(3)]);
    assert!(matches!(say(&mut state, open(4)), CommandOutcome::Refused(Refusal::State(_))));
}

#[test]
fn rules_that_keep_nothing_and_odd_tags_are_refused() {
    let mut state = zone(1);
    let set = |rules| Command::SetRetention { rules };
    assert!(matches!(
        say(&mut state, set(Some(RetentionPolicy::default()))),
        CommandOutcome::Refused(Refusal::Range(_))
    ));
    for bad in ["", "a,b", "a\nb"] {
        let tags: BTreeSet<String> = [bad.to_owned()].into();
        let rules = RetentionPolicy { tags: tags.clone(), ..RetentionPolicy::default() };
        assert!(matches!(say(&mut state, set(Some(rules))), CommandOutcome::Refused(Refusal::Range(_))), "{bad:?}");
        let tag = Command::SetTags { checkpoint: s::checkpoint(1), tags };
        assert!(matches!(say(&mut state, tag), CommandOutcome::Refused(Refusal::Range(_))), "{bad:?}");
    }
    assert_eq!(
        say(&mut state, set(Some(RetentionPolicy { last: 3, ..RetentionPolicy::default() }))),
        CommandOutcome::Done
    );
    assert_eq!(say(&mut state, set(None)), CommandOutcome::Done);
}

#[test]
fn pruning_by_itself_is_a_setting_that_leaves_no_trace_when_off() {
    let mut state = zone(1);
    let (policy, seen) =
        (serde_json::to_string(&state.policy).unwrap(), crate::commands::edit_conflicts::of_retention(&state.policy));
    assert!(!policy.contains("prune"), "{policy}");
    let set = |on| Command::SetAutoPrune { on };
    assert_eq!(say(&mut state, set(true)), CommandOutcome::Done);
    assert!(state.policy.auto_prune);
    assert_ne!(crate::commands::edit_conflicts::of_retention(&state.policy), seen);
    all_done(&mut state, &[set(false)]);
    assert_eq!(serde_json::to_string(&state.policy).unwrap(), policy);
}

#[test]
fn a_prune_takes_the_place_of_no_pinned_checkpoint() {
    let mut state = zone(6);
    let prune = crate::records::Rewrite { max_waste: Some(10), ..Default::default() };
    state.checkpoints.get_mut(&s::checkpoint(5)).unwrap().rewrite = Some(prune);
    let stats = &mut state.checkpoints.get_mut(&s::checkpoint(6)).unwrap().tasks[0].stats;
    (stats.files, stats.changed_files, stats.new_files) = (100, 90, 0);
    let pinned = |state: &State| retention_policy::pinned(state).into_keys().collect::<Vec<_>>();
    assert_eq!(pinned(&state), [2, 3, 4, 5].map(s::checkpoint));
}

#[test]
fn a_marked_checkpoint_is_forgotten_again_only_to_cut_its_grace_short() {
    let mark = |now: bool| Some(Forgotten { at_ms: 0, credit_ms: 0, now });
    for (earlier, skips_grace, expected) in [
        (None, false, true),
        (None, true, true),
        (mark(false), false, false),
        (mark(false), true, true),
        (mark(true), false, false),
        (mark(true), true, false),
    ] {
        assert_eq!(may_mark(earlier, skips_grace), expected, "{earlier:?} {skips_grace}");
    }
}
