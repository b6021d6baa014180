use super::*;
use crate::planning::leader::tests::{facts, n, state};
use crate::records::heads::{FirstVoterVoucher, Handover};
use crate::samples as s;

const HOUR: Duration = Duration::from_secs(3600);

/// A zone with a letter for each node: Steady, Between, Z sleeps, New, a new Witness, Old release, ? has not reported.
/// The first nodes vote, and node 1 leads.
fn zone(letters: &str, voters: u8) -> (State, LeaderFacts) {
    let (mut state, mut facts) = (state(letters.len() as u8), facts(voters, letters.len() as u8));
    (facts.uptime_classes.day, facts.leading) = (HOUR * 24, HOUR * 100);
    facts.silence.insert(n(1), Some(Duration::ZERO));
    facts.lag.insert(n(1), Some(0));
    for (letter, id) in letters.chars().zip((1..8).map(n)) {
        let uptime_class = match letter {
            'S' => Some(UptimeClass::Steady),
            'B' => Some(UptimeClass::Between),
            'Z' => Some(UptimeClass::Sleeps),
            'N' | 'W' => Some(UptimeClass::New),
            'O' => None,
            _ => continue,
        };
        facts.uptime_classes.said.insert(id, uptime_class);
        if letter == 'W' {
            state.nodes.get_mut(&id).unwrap().standing = MemberState::Witness;
        }
    }
    (state, facts)
}

/// The voters after all steps.
fn at_rest(state: &State, mut facts: LeaderFacts) -> Vec<u8> {
    for _ in 0..8 {
        match next(state, &facts) {
            None => return facts.voters.iter().map(|id| id.0[0]).collect(),
            Some(LeaderAction::Promote(id)) => drop(facts.voters.insert(id)),
            Some(LeaderAction::Move(VoteMove::Lead(id))) => facts.me = id,
            Some(LeaderAction::Move(VoteMove::Votes { to, .. })) => facts.voters = to,
            Some(other) => panic!("{other:?}"),
        }
        assert!(facts.voters.contains(&facts.me), "{facts:?}");
    }
    panic!("the votes do not come to rest: {facts:?}");
}

#[test]
fn the_majority_lies_with_devices_that_stay_on() {
    for (letters, voters, after) in [
        ("SZZ", 3, &[1][..]),
        ("ZZS", 3, &[3]),
        ("ZS", 1, &[2]),
        ("SZZS", 3, &[1, 2, 4]),
        ("ZZZSS", 5, &[1, 4, 5]),
        ("SZZW", 1, &[1, 2, 4]),
        ("SSZ", 1, &[1, 2, 3]),
        // Nothing would be gained, or too little is known.
        ("SSZ", 3, &[1, 2, 3]),
        ("SNZ", 3, &[1, 2, 3]),
        ("ZZW", 3, &[1, 2, 3]),
        ("BZZ", 3, &[1, 2, 3]),
        ("BZZ", 1, &[1]),
        ("SBB", 1, &[1]),
        ("SZZN", 1, &[1]),
        ("S??", 1, &[1]),
        ("Z??ZZ", 3, &[1, 2, 3]),
        // Habits do not count.
        ("N??", 1, &[1, 2, 3]),
        ("SNN", 1, &[1, 2, 3]),
        ("ZZZ", 1, &[1, 2, 3]),
        ("SZZO", 3, &[1, 2, 3]),
    ] {
        let (state, facts) = zone(letters, voters);
        assert_eq!(at_rest(&state, facts), after, "{letters} with {voters} votes");
    }
}

#[test]
fn all_zones_of_up_to_five_come_to_rest_with_an_odd_number_of_votes() {
    for nodes in 1..=5 {
        for pick in 0..5usize.pow(nodes) {
            let letters: String = (0..nodes).map(|i| ['S', 'B', 'Z', 'N', 'W'][pick / 5usize.pow(i) % 5]).collect();
            for voters in (1..=nodes as u8).step_by(2) {
                let (state, facts) = zone(&letters, voters);
                assert_eq!(at_rest(&state, facts).len() % 2, 1, "{letters} with {voters} votes");
            }
        }
    }
}

#[test]
fn only_a_long_silence_counts_as_sleep_and_no_vote_moves_to_a_silent_node() {
    for (letters, hours, votes) in [("SZN", 3, 3), ("SZN", 5, 1), ("SZS", 23, 3), ("SZS", 25, 1), ("ZZS", 1, 3)] {
        let (state, mut facts) = zone(letters, 3);
        facts.silence.insert(n(3), Some(HOUR * hours));
        assert_eq!(at_rest(&state, facts).len(), votes, "{letters} after {hours} h");
    }
}

#[test]
fn votes_move_only_while_the_head_can_be_handed_over() {
    let (plain, facts) = zone("SZZ", 3);
    let mut state = s::state();
    state.nodes = plain.nodes;
    let record = state.zone.as_mut().unwrap();
    record.vouched = Some(FirstVoterVoucher { generation: record.generation, node: n(3), signature: String::new() });
    state.head.as_mut().unwrap().handovers.clear();
    state.targets.values_mut().for_each(|t| t.reached_by.clear());
    assert_eq!(next(&state, &facts), None, "no target is there");
    state.targets.values_mut().for_each(|t| t.reached_by.extend([n(1)]));
    assert_eq!(at_rest(&state, facts.clone()), [1]);
    let mut away = facts.clone();
    away.silence.insert(n(3), Some(HOUR));
    assert_eq!(next(&state, &away), None, "the node that signed last is away");
    let handover = Handover { payload: String::new(), signatures: Vec::new() };
    state.head.as_mut().unwrap().handovers = vec![handover; HANDOVERS_FOR_UPTIME_CLASSES];
    assert_eq!(next(&state, &facts), None, "the other handovers are for people");
}
