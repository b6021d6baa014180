use super::*;
use crate::commands::apply::{CommandOutcome, apply};
use crate::commands::idempotency::took_effect;
use crate::commands::owner_approval;
use crate::membership::mandate::{Mandate, OF_A_NODE_MAX, behind};
use crate::records::export;
use crate::records::heads::{FirstVoterVoucher, SignatureMode, assent, needs_word, speakers};
use crate::samples as s;

const WITNESS: u8 = 3;

fn n(i: u8) -> NodeId {
    u64::from(i).into()
}

fn stand(i: u8, standing: MemberState) -> Command {
    Command::SetNode { node: n(i), name: None, standing: Some(standing) }
}

fn say(state: &mut State, by: u8, command: &Command) -> Result<(), Refusal> {
    let before = state.clone();
    match apply(state, before.revision, before.last_time_ms, n(by), command).0 {
        CommandOutcome::Done => Ok(()),
        CommandOutcome::Refused(why) => {
            assert_eq!(*state, before, "a refusal changes nothing");
            Err(why)
        }
    }
}

fn signed(state: &State, command: Option<Command>) -> Command {
    by_owner(state, &s::owner(), n(1), command).unwrap()
}

fn sign(state: &mut State, command: Option<Command>) {
    let act = signed(state, command);
    say(state, 1, &act).unwrap();
}

/// Two members, a witness, a node on standby and an open invite, without a roster.
fn unsigned() -> State {
    let mut state = State::default();
    let invite = Command::OpenInvite { token: s::digest(1), expires_ms: 99_000, witness: false, name: None };
    s::all_done(&mut state, &s::owned_story());
    s::all_done(&mut state, &[2, WITNESS, 4].map(s::add_node));
    s::all_done(&mut state, &[stand(WITNESS, MemberState::Witness), stand(4, MemberState::Standby), invite]);
    state
}

fn zone() -> State {
    let mut state = unsigned();
    sign(&mut state, None);
    state
}

fn owners_commands() -> [Command; 6] {
    [
        s::add_node(5),
        Command::UseInvite { token: s::digest(1), node: n(6), public_key: s::public_key(6), certificate: "".into() },
        s::set_owner_key(7),
        Command::SetOwnerFile { before: s::digest(1), now: s::digest(2) },
        stand(WITNESS, MemberState::Member),
        stand(2, MemberState::Witness),
    ]
}

#[test]
fn each_command_of_the_owner_needs_a_fresh_signature_over_the_list_that_it_leaves() {
    for command in owners_commands() {
        assert_eq!(say(&mut unsigned(), 2, &command), Ok(()), "without a roster, as in the first release");
        let mut state = zone();
        assert_eq!(say(&mut state, 2, &command), Err(Refusal::Owner), "{command:?}");
        let of_another = by_owner(&state, &s::key(2), n(2), Some(command.clone())).unwrap();
        assert_eq!(say(&mut state, 2, &of_another), Err(Refusal::Signature));
        let Command::ByOwner { roster, .. } = signed(&state, None) else { panic!() };
        let other_list = Command::ByOwner { roster, command: Some(Box::new(command.clone())) };
        assert!(matches!(say(&mut state, 2, &other_list), Err(Refusal::Differs(_))), "{command:?}");
        let overtaken = signed(&state, Some(command.clone()));
        sign(&mut state, None);
        assert!(matches!(say(&mut state, 1, &overtaken), Err(Refusal::Differs(_))), "{command:?}");
        let act = signed(&state, Some(command.clone()));
        assert!(!took_effect(&state, n(1), &overtaken) && !took_effect(&state, n(1), &act));
        assert_eq!(say(&mut state, 1, &act), Ok(()));
        assert!(took_effect(&state, n(1), &act) && took_effect(&state, n(1), &command));
        assert_eq!((check(&state, true), follows(&zone(), &state)), (Ok(()), Ok(())));
        assert_eq!(follows(&state, &zone()), Err(Forgery::Older));
    }
}

#[test]
fn the_first_signature_makes_a_state_verifiable() {
    let (before, state) = (unsigned(), zone());
    assert_eq!((check(&before, false), check(&before, true)), (Ok(()), Err(Forgery::Missing)));
    let mut text = Vec::new();
    export::export_state(&state, &mut text).unwrap();
    assert_eq!(check(&export::import_state(&text[..]).unwrap(), true), Ok(()));
}

#[test]
fn a_member_cuts_a_node_off_for_good_and_the_next_signature_confirms_it() {
    let (mut state, remove) = (zone(), Command::RemoveNode { node: n(2) });
    assert_eq!(say(&mut state, WITNESS, &remove), Err(Refusal::Member));
    assert_eq!(say(&mut state, 1, &remove), Ok(()));
    assert_eq!(state.zone.as_ref().unwrap().cut_off, ["n2"]);
    assert_eq!(say(&mut state, 2, &Command::RemoveNode { node: n(1) }), Err(Refusal::Member));
    assert_eq!((check(&state, true), follows(&state, &zone())), (Ok(()), Err(Forgery::Node(n(2)))));
    sign(&mut state, Some(s::set_owner_key(1)));
    assert!(state.zone.as_ref().unwrap().cut_off.is_empty() && state.roster().unwrap().seat(n(2)).is_none());
}

#[test]
fn a_wipe_that_a_member_asks_for_waits_for_a_signature_on_another_node() {
    let (mut state, wipe) = (zone(), Command::WipeNode { node: n(4) });
    assert_eq!(say(&mut state, WITNESS, &wipe), Err(Refusal::Member));
    say(&mut state, 2, &wipe).unwrap();
    assert!(state.awaits_signature(n(4)) && !state.must_wipe(n(4)));
    say(&mut state, 2, &stand(4, MemberState::Faulty)).unwrap();
    assert!(state.zone.as_ref().unwrap().secret_stale);
    assert_eq!(follows(&zone(), &state), Ok(()));

    let mut spared = state.clone();
    say(&mut spared, 4, &by_owner(&state, &s::owner(), n(4), None).unwrap()).unwrap();
    assert_eq!((spared.nodes[&n(4)].wipe, check(&spared, true)), (None, Ok(())));

    sign(&mut state, Some(s::set_owner_key(1)));
    assert!(state.must_wipe(n(4)) && !state.awaits_signature(n(4)));
    say(&mut state, 2, &Command::RemoveNode { node: n(4) }).unwrap();
    assert!(state.zone.as_ref().unwrap().cut_off.is_empty(), "the owner is not asked twice");
}

#[test]
fn a_witness_that_was_marked_as_broken_comes_back_as_a_witness_only() {
    let mut state = zone();
    assert_eq!(say(&mut state, 1, &stand(WITNESS, MemberState::Faulty)), Ok(()));
    sign(&mut state, None);
    assert_eq!(say(&mut state, 1, &stand(WITNESS, MemberState::Member)), Err(Refusal::Owner));
    assert_eq!(say(&mut state, 1, &stand(WITNESS, MemberState::Witness)), Ok(()));
    assert_eq!(check(&state, true), Ok(()));
}

#[test]
fn a_mandate_counts_if_its_node_signed_it_and_until_the_owners_next_signature() {
    let mut state = zone();
    let given =
        |state: &State, of: u8, key: u8, to: u8| Mandate::new(state, n(of), &s::key(key), [n(to)].into()).unwrap();
    let give = |mandate: &Mandate| Command::GiveMandate { mandate: mandate.clone() };
    let (first, second, forged) = (given(&state, 1, 1, 2), given(&state, 2, 2, 4), given(&state, WITNESS, 4, 4));
    for (by, mandate) in [(2, &first), (WITNESS, &forged), (1, &given(&zone(), 1, 1, 9))] {
        assert!(say(&mut state, by, &give(mandate)).is_err(), "{mandate:?}");
    }
    say(&mut state, 1, &give(&first)).unwrap();
    say(&mut state, 1, &give(&first)).unwrap();
    say(&mut state, 2, &give(&second)).unwrap();
    assert_eq!(state.mandates(), [first.clone(), second.clone()], "twice is as good as once");
    assert_eq!(speakers(&state), speakers(&zone()), "no vote is handed over");

    let bent = Mandate { voters: [n(WITNESS)].into(), ..first.clone() };
    let all = [first.clone(), second, forged, bent];
    assert_eq!(behind(&state, &all, [n(4)].into()), [1, 2, 4].map(n).into(), "one leads to the next");
    assert_eq!(behind(&state, &all, [n(WITNESS)].into()), [n(WITNESS)].into());

    let mut many = state.clone();
    for some in 1..16u8 {
        let voters = (1..=4).filter(|i| some >> (i - 1) & 1 == 1).map(n).collect();
        say(&mut many, 2, &give(&Mandate::new(&state, n(2), &s::key(2), voters).unwrap())).unwrap();
    }
    assert_eq!((many.mandates().len(), &many.mandates()[0]), (1 + OF_A_NODE_MAX, &first));

    let signature = STANDARD.encode(s::owner().sign(&owner_approval::first_voter_message(s::zone(), 1, n(1))));
    for word in
        [signed(&state, None), Command::VouchAnew { word: FirstVoterVoucher { generation: 1, node: n(1), signature } }]
    {
        let mut state = state.clone();
        say(&mut state, 1, &word).unwrap();
        assert!(state.mandates().is_empty() && say(&mut state, 1, &give(&first)).is_err());
        assert_eq!(behind(&state, &all, [n(4)].into()), [n(4)].into());
    }
}

#[test]
fn one_node_speaks_alone_only_by_the_owners_word_or_for_nodes_that_sleep() {
    let (mut state, alone) = (zone(), [n(2)].into());
    assert_eq!(assent(&state, n(1), &alone, false), Some(SignatureMode::Second));
    for (state, me, sleeps) in [(&state, 1, true), (&state, 2, false), (&unsigned(), 1, false)] {
        assert_eq!(assent(state, n(me), &alone, sleeps), Some(SignatureMode::Full));
    }
    assert_eq!(needs_word(&state, &alone, n(1)), Some(n(2)));
    let word = |by: u8| {
        let signature = STANDARD.encode(s::key(by).sign(&owner_approval::first_voter_message(s::zone(), 1, n(2))));
        Command::VouchAnew { word: FirstVoterVoucher { generation: 1, node: n(2), signature } }
    };
    assert_eq!(say(&mut state, 2, &word(2)), Err(Refusal::Signature));
    assert_eq!(say(&mut state, 1, &word(200)), Ok(()));
    assert_eq!(say(&mut state, 1, &word(200)), Err(Refusal::Range("the generation")), "it counts once");
    assert_eq!((needs_word(&state, &alone, n(1)), speakers(&state)), (None, Some(alone)));
    let others = [1, WITNESS, 4].map(n).into();
    assert_eq!(needs_word(&state, &others, n(1)), None, "it can still hand over");
    say(&mut state, 1, &Command::RemoveNode { node: n(2) }).unwrap();
    assert_eq!(needs_word(&state, &others, n(1)), Some(n(1)));
}

/// `sectors/tests/make/make_golden_roster.py` made these files from `docs/dev/format.md`.
#[test]
fn golden_rosters_are_read_as_their_file_says() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../sectors/tests/golden/v2/roster.json");
    let golden: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let zone: ZoneId = serde_json::from_value(golden["zone"].clone()).unwrap();
    let owner = key_of(golden["owner_sign_public"].as_str().unwrap()).unwrap();
    let read = |value: &serde_json::Value| serde_json::from_value::<Roster>(value.clone());
    let roster = read(&golden["roster"]).unwrap();
    assert_eq!(zoneward_base::ids::hex(&roster.message(zone).unwrap()), golden["message"]);
    assert!(roster.is_signed(zone, &owner));
    assert_eq!(serde_json::to_value(&roster).unwrap(), golden["roster"]);
    for (name, bad) in golden["bad"].as_object().unwrap() {
        assert!(!read(bad).is_ok_and(|roster| roster.is_signed(zone, &owner)), "{name}");
    }
}

#[test]
fn a_record_fits_its_signed_role_or_a_wipe_that_a_member_asked_for() {
    let state = s::state_after(&s::begin());
    let asked = Some(crate::records::WipeState::Asked);
    // The results are for a signed role of full member, witness, and wipe.
    for (standing, wipe, expected) in [
        (MemberState::Member, None, [true, false, false]),
        (MemberState::Witness, None, [false, true, false]),
        (MemberState::Standby, asked, [true, false, true]),
        (MemberState::Faulty, asked, [true, true, true]),
        (MemberState::Member, asked, [false, false, false]),
        (MemberState::Witness, asked, [false, false, false]),
    ] {
        let node = Node { standing, wipe, ..state.nodes[&s::node()].clone() };
        let claimed = state.role_by_record(&node);
        let fits =
            [RosterRole::Full, RosterRole::Witness, RosterRole::Wipe].map(|signed| fits_role(&node, claimed, signed));
        assert_eq!(fits, expected, "{standing:?} {wipe:?}");
    }
}
