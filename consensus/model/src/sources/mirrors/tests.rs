use super::*;
use crate::commands::Command;
use crate::commands::apply::{CommandOutcome, Refusal, apply};
use crate::records::CheckpointKind;
use crate::samples as s;

const UNFIT: CommandOutcome = CommandOutcome::Refused(Refusal::State("the mirror"));

/// The source `/srv/cloud` on `nas` with one backup, and a mirror of it at `/srv/copy` on `attic`.
struct Two {
    state: State,
    nas: NodeId,
    attic: NodeId,
}

impl Two {
    fn new() -> Self {
        Self::of(b"/srv/cloud", None)
    }

    fn of(path: &[u8], from: Option<&str>) -> Self {
        let mut state = s::state_after(&[s::create_zone(), s::add_node(1), s::add_node(2), s::add_target(1, None)]);
        let [nas, attic] = ["n1", "n2"].map(|name| state.device_called(name).unwrap());
        let mut source = Source::new(s::source(1), path.to_vec(), vec![nas]);
        source.reading.from = from.map(Into::into);
        let upgrade = state.upgrade(crate::commands::LEVEL);
        s::all_done(&mut state, &[upgrade, Command::PutSource { source }]);
        let mut two = Self { state, nas, attic };
        two.back_up(1);
        assert_eq!(
            two.change(attic, MirrorChange::Put { path: b"/srv/copy".to_vec(), auto_s: None }),
            CommandOutcome::Done
        );
        two
    }

    fn back_up(&mut self, n: u8) {
        s::all_done(&mut self.state, &s::backup(n, CheckpointKind::Incremental, 1, n == 1));
    }

    fn say(&mut self, node: NodeId, command: Command) -> CommandOutcome {
        let index = self.state.revision + 1;
        let outcome = apply(&mut self.state, index, 1000 + index, node, &command).0;
        let stored = serde_json::to_string(self.source()).unwrap();
        assert_eq!(&serde_json::from_str::<Source>(&stored).unwrap(), self.source(), "after {command:?}");
        outcome
    }

    fn change(&mut self, node: NodeId, change: MirrorChange) -> CommandOutcome {
        self.say(node, Command::Mirror { source: s::source(1), change })
    }

    fn source(&self) -> &Source {
        self.state.source_ever(s::source(1)).unwrap()
    }

    fn update(&mut self, node: NodeId) {
        let (holds, checked) = (self.state.newest_version(s::source(1)), Some(self.source().mirrors.turn));
        let report = MirrorReport { holds, checked, ..MirrorReport::default() };
        assert_eq!(self.change(node, MirrorChange::Report { report }), CommandOutcome::Done);
    }

    fn move_in(&mut self, turn: u64, by: NodeId, how: MoveReason) -> CommandOutcome {
        self.say(by, Command::MoveSources { sources: vec![(s::source(1), turn)], to: self.attic, how })
    }
}

#[test]
fn only_a_report_for_the_last_request_settles_a_verification() {
    let mut two = Two::new();
    let Two { nas, attic, .. } = two;
    let verify = |node, request| MirrorChange::Verify { node, request };
    assert_eq!([two.change(attic, verify(attic, 1)), two.change(nas, verify(nas, 1))], [UNFIT; 2]);
    let owes = |two: &Two| two.source().mirrors.folders[&attic].owes_verification();
    assert!(!owes(&two));
    assert_eq!(two.change(nas, verify(attic, 2)), CommandOutcome::Done);
    for (request, still_owes) in [(None, true), (Some(3), true), (Some(2), false)] {
        let verified = Some(Verification { began_ms: 9, request, damaged: 0 });
        let change = MirrorChange::Report { report: MirrorReport { verified, ..MirrorReport::default() } };
        assert_eq!(Command::Mirror { source: s::source(1), change: change.clone() }.level(), VERIFY_LEVEL);
        assert_eq!(two.change(attic, change), CommandOutcome::Done);
        assert_eq!(owes(&two), still_owes, "{request:?}");
    }
    assert_eq!(Command::Mirror { source: s::source(1), change: verify(attic, 1) }.level(), VERIFY_LEVEL);
}

#[test]
fn a_switch_needs_the_live_device_the_newest_backup_and_the_present_turn() {
    let mut two = Two::new();
    let Two { nas, attic, .. } = two;
    assert!(two.state.is_parallel());
    assert_eq!(two.move_in(0, nas, MoveReason::Switch), UNFIT, "it is still filling");
    two.update(attic);
    two.back_up(2);
    assert_eq!(two.move_in(0, nas, MoveReason::Switch), UNFIT, "it lacks the last backup");
    two.update(attic);
    assert_eq!(two.move_in(0, attic, MoveReason::Switch), UNFIT, "only the live device hands over");
    assert_eq!(
        [two.change(attic, MirrorChange::Hold {}), two.change(nas, MirrorChange::Hold {})],
        [UNFIT, CommandOutcome::Done]
    );
    assert_eq!(
        [0, 1].map(|turn| two.move_in(turn, nas, MoveReason::Switch)),
        [UNFIT; 2],
        "nobody has looked in this turn"
    );
    two.update(attic);
    assert_eq!(two.move_in(1, nas, MoveReason::Switch), CommandOutcome::Done);
    let source = two.source();
    assert!(source.is_live_on(attic) && source.path == b"/srv/copy");
    let old = source.mirror_on(nas).unwrap();
    assert!(old.path == b"/srv/cloud" && two.state.is_current(source, old) && !two.state.is_ready(source, old));
}

#[test]
fn a_takeover_sets_the_old_folder_apart_and_ends_its_backup() {
    let mut two = Two::new();
    let Two { nas, attic, .. } = two;
    two.update(attic);
    two.back_up(2);
    let work = vec![crate::planning::work::Work::Pack { checkpoint: s::checkpoint(3), source: s::source(1) }];
    assert_eq!(two.say(nas, s::open_checkpoint(3, CheckpointKind::Incremental, &[1])), CommandOutcome::Done);
    assert_eq!(two.say(nas, Command::Claim { incarnation: 0, work }), CommandOutcome::Done);
    assert_eq!([two.move_in(0, nas, MoveReason::Takeover), two.move_in(0, attic, MoveReason::Auto)], [UNFIT; 2]);
    assert_eq!(two.move_in(0, attic, MoveReason::Takeover), CommandOutcome::Done);
    assert!(two.state.leases.is_empty() && two.source().mirror_on(nas).is_none());
    assert_eq!(two.source().mirrors.moves[0].seq, 1);
    // The old device's own work is judged against its last backup, whatever it reports.
    assert_eq!(two.change(nas, MirrorChange::Report { report: MirrorReport::default() }), CommandOutcome::Done);
    assert_eq!(two.state.mirrored().collect::<Vec<_>>(), [s::checkpoint(2)]);
    assert_eq!(
        [two.change(nas, MirrorChange::Hold {}), two.change(nas, MirrorChange::Rejoin {})],
        [UNFIT, CommandOutcome::Done]
    );
    assert!(two.source().mirror_on(nas).is_some());
}

#[test]
fn a_mirror_takes_over_by_itself_only_after_the_permit_has_long_ended() {
    let mut two = Two::new();
    let Two { nas, attic, .. } = two;
    let auto = |path: &[u8], seconds| MirrorChange::Put { path: path.to_vec(), auto_s: Some(seconds) };
    two.update(attic);
    assert!(matches!(two.change(attic, auto(b"/srv/copy", 9)), CommandOutcome::Refused(Refusal::Range(_))));
    two.change(attic, auto(b"/srv/copy", 10));
    assert_eq!(two.change(attic, MirrorChange::Challenge {}), UNFIT, "the live device has not agreed");
    two.change(nas, auto(b"/srv/cloud", 60));
    let (mut permit, mut vigil) = (ProgramPermit::default(), ChallengeWait::default());
    permit.renew(1000, two.source(), nas);
    assert_eq!(two.change(attic, MirrorChange::Challenge {}), CommandOutcome::Done);
    permit.renew(2000, two.source(), nas);
    assert_eq!([30_999, 31_000].map(|now_ms| permit.lasts(60, now_ms)), [true, false]);
    assert_eq!([5, 60_004, 60_005].map(|now_ms| vigil.is_over(two.source(), attic, now_ms)), [false, false, true]);
    two.change(nas, MirrorChange::Hold {});
    assert_eq!(two.move_in(1, attic, MoveReason::Auto), UNFIT, "the answer came first");
    two.change(attic, MirrorChange::Challenge {});
    assert!(!vigil.is_over(two.source(), attic, 70_000), "the wait begins anew");
    assert_eq!(two.move_in(3, attic, MoveReason::Auto), CommandOutcome::Done);
}

#[test]
fn other_commands_neither_move_a_mirrored_source_nor_lose_its_folders() {
    let mut two = Two::new();
    let Two { nas, attic, .. } = two;
    let plain = |node| Command::PutSource { source: Source::new(s::source(1), b"/srv/cloud".to_vec(), vec![node]) };
    let mirrored = CommandOutcome::Refused(Refusal::State("a source that has mirrors"));
    assert_eq!([two.say(nas, plain(nas)), two.say(nas, plain(attic))], [CommandOutcome::Done, mirrored.clone()]);
    assert_eq!(two.say(nas, Command::SetWriteOnly { source: s::source(1), write_only: true, older: false }), mirrored);
    assert_eq!(two.change(nas, MirrorChange::Remove { node: nas }), UNFIT);
    two.change(nas, MirrorChange::Hold {});
    assert_eq!(two.say(nas, Command::RemoveNode { node: attic }), CommandOutcome::Done);
    assert_eq!(two.change(nas, MirrorChange::Remove { node: nas }), CommandOutcome::Done);
    assert_eq!(*two.source().mirrors, Mirrors::default());
}

#[test]
fn a_recovered_zone_has_no_mirrors() {
    let two = Two::new();
    let state = crate::records::takeover::taken_over(two.state.clone(), s::node(), Some(two.attic), None);
    assert!(!two.source().mirrors.is_empty() && *state.sources[&s::source(1)].mirrors == Mirrors::default());
}

#[test]
fn a_mirror_takes_over_from_a_device_that_was_removed() {
    let mut two = Two::new();
    two.update(two.attic);
    assert_eq!(two.say(two.attic, Command::RemoveNode { node: two.nas }), CommandOutcome::Done);
    assert_eq!(two.move_in(0, two.attic, MoveReason::Takeover), CommandOutcome::Done);
    assert_eq!(Vec::from_iter(two.source().mirrors.folders.keys()), [&two.attic]);
}

#[test]
fn a_disk_keeps_its_name_when_it_moves_and_cannot_be_pointed_back_at_its_original() {
    let mut two = Two::of(b"disk://data", Some("/dev/sdb"));
    let Two { nas, attic, .. } = two;
    let put = |path: &[u8], auto_s| MirrorChange::Put { path: path.to_vec(), auto_s };
    assert_eq!(
        two.change(attic, put(b"/srv/copy", Some(60))),
        CommandOutcome::Refused(Refusal::Range("the time for --auto"))
    );
    assert_eq!(two.change(nas, put(b"/dev/sdb", None)), CommandOutcome::Done);
    assert_eq!(two.change(nas, put(b"/srv/new", None)), CommandOutcome::Refused(Refusal::Exists("the mirror")));
    let reading = two.source().reading.clone();
    two.update(attic);
    assert_eq!(two.move_in(0, nas, MoveReason::Switch), CommandOutcome::Done);
    assert_eq!(two.source().path, b"disk://data");
    assert_eq!(two.source().reading.from.as_deref(), Some("/srv/copy/disk.raw"));
    assert!(two.source().mirror_on(nas).is_none(), "the original is apart after a switch too");
    let back = two.say(nas, Command::SetReading { source: s::source(1), reading });
    assert_eq!(back, CommandOutcome::Refused(Refusal::State(MIRRORED)));
    assert_eq!(two.change(nas, put(b"/srv/new", None)), CommandOutcome::Done);
    assert_eq!(two.change(nas, MirrorChange::Rejoin {}), CommandOutcome::Done);
    assert_eq!(two.source().mirror_on(nas).unwrap().path, b"/srv/new");
}
