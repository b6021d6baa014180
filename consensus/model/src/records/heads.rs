//! After the loss of all nodes, a recovery must decide from the owner's key alone whether to trust a head on a target.
//! But nodes sign the heads, the set of voters changes, and a single node may be stolen.
//!
//! So trust is a chain (`docs/dev/format.md` §8). The owner signs the first voter of a *generation*. Each change of
//! voters is a *handover*: a head that a majority of the old voters and a majority of the new ones have signed. This
//! module records and checks that chain, and says when the owner must start a new one. A link without both majorities
//! must never be recorded.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_base::crypto::verify_ed25519;
use zoneward_base::ids::NodeId;

use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow};
use crate::commands::owner_approval;
use crate::limits::HANDOVERS_MAX;
use crate::planted::{Bug, planted};
use crate::records::{State, ZoneRecord};

/// The owner's statement that a node is the first voter of a generation of the zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FirstVoterVoucher {
    pub generation: u32,
    pub node: NodeId,
    /// Over [`crate::commands::owner_approval::first_voter_message`]; base64.
    pub signature: String,
}

/// A node's signature of a head, with the certificate that makes it a node of the zone; base64.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeadSignature {
    pub certificate: String,
    pub signature: String,
}

/// A head whose voters differ from those of the head before. A majority of both signed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Handover {
    /// The head's exact text.
    pub payload: String,
    pub signatures: Vec<HeadSignature>,
}

/// The voters that a head names. The rest of its text is of no use to the state.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Electorate {
    pub n: u64,
    pub generation: u32,
    pub voters: BTreeSet<NodeId>,
}

impl Electorate {
    /// Reads a head's text. `None` if it names no voters, like heads of older releases.
    pub fn of(payload: &str) -> Option<Self> {
        serde_json::from_str(payload).ok()
    }
}

pub fn is_majority(voters: &BTreeSet<NodeId>, of: &BTreeSet<NodeId>) -> bool {
    voters.intersection(of).count() * 2 > voters.len()
}

/// The voters at the end of the chain of trust. `None` if the owner has not vouched for this generation.
pub fn speakers(state: &State) -> Option<BTreeSet<NodeId>> {
    let zone = state.zone.as_ref()?;
    let vouched = zone.vouched.as_ref()?;
    if vouched.generation != zone.generation {
        return None;
    }
    match state.head.as_ref().and_then(|head| head.handovers.last()) {
        Some(last) => Some(Electorate::of(&last.payload)?.voters),
        None => Some(BTreeSet::from([vouched.node])),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignatureMode {
    /// The head is true, and its voters may sign for the zone.
    Full,
    /// The head is true. That gives no vote away, and counts for no other head.
    Second,
}

impl SignatureMode {
    pub fn message(self, payload: &str) -> Vec<u8> {
        let domain: &[u8] = match self {
            Self::Full => b"zoneward/1 head",
            Self::Second => b"zoneward/1 seconded head",
        };
        [domain, payload.as_bytes()].concat()
    }
}

/// How the node `me` may sign a head in the name of these voters. Any member can take votes away, so a node helps
/// another become the sole voter only if it `sleeps`, by its own record. Otherwise the owner has to vouch for it.
pub fn assent(state: &State, me: NodeId, voters: &BTreeSet<NodeId>, sleeps: bool) -> Option<SignatureMode> {
    let Some(roster) = state.roster() else { return Some(SignatureMode::Full) };
    let are_all_seated = voters.iter().all(|id| roster.seat(*id).is_some()) || planted(Bug::StrangerVotes);
    if !are_all_seated {
        return None;
    }
    let lets_another_speak_alone = voters.len() == 1 && !voters.contains(&me);
    let may_give_vote_away = sleeps || planted(Bug::VoteSignedAway);
    if lets_another_speak_alone && !may_give_vote_away {
        Some(SignatureMode::Second)
    } else {
        Some(SignatureMode::Full)
    }
}

/// True if a target shows a head of voters to whom nobody handed over. `recover` may stop at such a head.
pub fn is_unvouched(state: &State) -> bool {
    let Some(zone) = &state.zone else { return false };
    let Some(head) = &state.head else { return false };
    // A handover is recorded before its head is written.
    let is_shown = state.targets.values().any(|target| target.points_to(head));
    if zone.roster.is_none() || !is_shown {
        return false;
    }
    let Some(named) = Electorate::of(&head.payload) else { return false };
    named.generation == zone.generation && speakers(state) != Some(named.voters)
}

/// True if the list of handovers is half full. Only the owner can begin a new one.
pub fn has_many_handovers(state: &State) -> bool {
    state.head.as_ref().is_some_and(|head| head.handovers.len() >= HANDOVERS_MAX / 2)
}

/// The node that the owner has to vouch for anew, because the last voters cannot hand over to these voters, or will
/// not, or the list of handovers fills up. Among several voters that is the node `here`.
pub fn needs_word(state: &State, voters: &BTreeSet<NodeId>, here: NodeId) -> Option<NodeId> {
    let last_speakers = if has_many_handovers(state) { None } else { speakers(state) };
    if voters.len() == 1 {
        let speaks_already = last_speakers.as_ref() == Some(voters);
        return if speaks_already { None } else { voters.first().copied() };
    }
    let Some(last_speakers) = last_speakers else { return Some(here) };
    let remaining: BTreeSet<NodeId> = state.nodes.values().filter(|n| n.wipe.is_none()).map(|n| n.id).collect();
    let can_hand_over = is_majority(&last_speakers, &remaining);
    if can_hand_over && !is_unvouched(state) { None } else { Some(here) }
}

pub fn head_message(payload: &str) -> Vec<u8> {
    SignatureMode::Full.message(payload)
}

/// Those of these nodes whose signature of the head is valid.
pub fn signers(state: &State, payload: &str, signatures: &[(NodeId, String)]) -> BTreeSet<NodeId> {
    assenting(state, SignatureMode::Full, payload, signatures)
}

/// Those of these nodes that signed the head in this way.
pub fn assenting(
    state: &State,
    how: SignatureMode,
    payload: &str,
    signatures: &[(NodeId, String)],
) -> BTreeSet<NodeId> {
    let message = how.message(payload);
    let mut valid = BTreeSet::new();
    for (node, signature) in signatures {
        let Some(key) = public_key_of(state, *node) else { continue };
        let signature = STANDARD.decode(signature).unwrap_or_default();
        if verify_ed25519(&key, &message, &signature) {
            valid.insert(*node);
        }
    }
    valid
}

fn public_key_of(state: &State, node: NodeId) -> Option<[u8; 32]> {
    let bytes = STANDARD.decode(&state.nodes.get(&node)?.public_key).ok()?;
    <[u8; 32]>::try_from(bytes).ok()
}

pub(crate) fn owner_said(zone: &ZoneRecord, word: &FirstVoterVoucher) -> bool {
    owner_approval::is_owners(
        zone,
        &owner_approval::first_voter_message(zone.id, word.generation, word.node),
        &word.signature,
    )
}

/// Records the owner's signature for the zone's current generation. There is one for each generation.
pub(crate) fn vouch(change: &mut StateChange<'_>, word: &FirstVoterVoucher) -> ApplyResult {
    let zone = change.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    if word.generation != zone.generation {
        return Err(Refusal::Range("the generation"));
    }
    if let Some(known) = &zone.vouched
        && known.generation == word.generation
        && known.node != word.node
    {
        return Err(Refusal::Exists("the owner's signature for this generation"));
    }
    if !owner_said(zone, word) {
        return Err(Refusal::Signature);
    }
    zone.vouched = Some(word.clone());
    change.rows.insert(StateRow::Zone);
    Ok(())
}

/// Begins the next generation. Its heads overrule those of all earlier voters.
pub(crate) fn vouch_anew(change: &mut StateChange<'_>, word: &FirstVoterVoucher) -> ApplyResult {
    let zone = change.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    if zone.generation.checked_add(1) != Some(word.generation) {
        return Err(Refusal::Range("the generation"));
    }
    if !owner_said(zone, word) {
        return Err(Refusal::Signature);
    }
    zone.generation = word.generation;
    zone.vouched = Some(word.clone());
    zone.mandates = Vec::new();
    change.rows.insert(StateRow::Zone);
    if let Some(head) = change.state.head.as_mut() {
        head.handovers.clear();
        change.rows.insert(StateRow::Head);
    }
    // The new generation may continue another history, so the owner has to judge unreferenced files again.
    for target in change.state.targets.values_mut().filter(|target| !target.unreferenced.is_empty()) {
        target.unreferenced.clear();
        change.rows.insert(StateRow::Target(target.id));
    }
    Ok(())
}

/// Records the newest head as one that changed the voters.
pub(crate) fn hand_over(change: &mut StateChange<'_>, n: u64, signatures: &[(NodeId, String)]) -> ApplyResult {
    let old_voters = speakers(change.state).ok_or(Refusal::State("the owner's approval of the voting nodes"))?;
    let generation = change.state.zone.as_ref().map_or(0, |z| z.generation);
    let head = change.state.head.as_ref().filter(|h| h.n == n).ok_or(Refusal::Unknown("the head record"))?;
    let is_recorded = head.handovers.last().is_some_and(|last| last.payload == head.payload);
    if is_recorded {
        return Ok(());
    }
    let named = Electorate::of(&head.payload).ok_or(Refusal::State("the head record"))?;
    if named.n != n || named.generation != generation || named.voters == old_voters {
        return Err(Refusal::State("the head record"));
    }
    let signed = signers(change.state, &head.payload, signatures);
    if !is_majority(&old_voters, &signed) || !is_majority(&named.voters, &signed) {
        return Err(Refusal::Signature);
    }
    if head.handovers.len() >= HANDOVERS_MAX {
        return Err(Refusal::Range("the number of changes to the voting nodes"));
    }
    let mut handover = Handover { payload: head.payload.clone(), signatures: Vec::new() };
    for (node, signature) in signatures {
        if signed.contains(node)
            && let Some(signer) = change.state.nodes.get(node)
        {
            let certificate = signer.certificate.clone();
            handover.signatures.push(HeadSignature { certificate, signature: signature.clone() });
        }
    }
    if let Some(head) = change.state.head.as_mut() {
        head.handovers.push(handover);
        change.rows.insert(StateRow::Head);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use zoneward_base::crypto::{Secret32, Signer, SigningKey};

    use super::*;
    use crate::commands::Command;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::samples as s;

    fn key(n: u8) -> SigningKey {
        SigningKey::from_seed(&Secret32([n; 32]))
    }

    fn node(n: u8) -> NodeId {
        NodeId([n; 16])
    }

    fn say(state: &mut State, command: Command) -> CommandOutcome {
        let index = state.revision + 1;
        apply(state, index, 1, s::node(), &command).0
    }

    /// A zone with a head. The owner has key 99, and each node from 1 to 5 has the key of its number.
    fn zone(voters: &[u8]) -> State {
        let mut state = s::state();
        state.zone.as_mut().unwrap().owner_sign_public = STANDARD.encode(key(99).public_key());
        for n in 1..=5 {
            let mut record = state.nodes.values().next().unwrap().clone();
            (record.id, record.name) = (node(n), format!("n{n}"));
            record.public_key = STANDARD.encode(key(n).public_key());
            record.certificate = format!("cert{n}");
            state.nodes.insert(node(n), record);
        }
        next_head(&mut state, voters);
        state
    }

    fn next_head(state: &mut State, voters: &[u8]) {
        let head = state.head.as_mut().unwrap();
        head.n += 1;
        let voters: Vec<NodeId> = voters.iter().map(|n| node(*n)).collect();
        let generation = state.zone.as_ref().unwrap().generation;
        head.payload =
            serde_json::json!({"n": head.n, "generation": generation, "voters": voters, "more": 1}).to_string();
    }

    fn signed(state: &State, by: &[u8]) -> Command {
        let head = state.head.as_ref().unwrap();
        let sign = |n: &u8| (node(*n), STANDARD.encode(key(*n).sign(&head_message(&head.payload))));
        Command::HandOver { n: head.n, signatures: by.iter().map(sign).collect() }
    }

    fn vouched(state: &State, n: u8, owner: u8) -> Command {
        let zone = state.zone.as_ref().unwrap();
        let message = crate::commands::owner_approval::first_voter_message(zone.id, zone.generation, node(n));
        let signature = STANDARD.encode(key(owner).sign(&message));
        Command::Vouch { word: FirstVoterVoucher { generation: zone.generation, node: node(n), signature } }
    }

    #[test]
    fn only_the_owner_can_vouch_and_once_for_each_generation() {
        let mut state = zone(&[1]);
        let command = vouched(&state, 1, 98);
        assert_eq!(say(&mut state, command), CommandOutcome::Refused(Refusal::Signature));
        let command = signed(&state, &[1]);
        assert!(matches!(say(&mut state, command), CommandOutcome::Refused(Refusal::State(_))), "nobody vouched yet");
        let command = vouched(&state, 1, 99);
        assert_eq!(say(&mut state, command.clone()), CommandOutcome::Done);
        assert_eq!(say(&mut state, command), CommandOutcome::Done, "said again");
        let command = vouched(&state, 2, 99);
        assert!(matches!(say(&mut state, command), CommandOutcome::Refused(Refusal::Exists(_))));
        assert_eq!(speakers(&state), Some([node(1)].into()));
        // The signature does not count for another generation.
        state.zone.as_mut().unwrap().generation += 1;
        assert_eq!(speakers(&state), None);
    }

    #[test]
    fn the_owner_is_asked_before_the_list_of_handovers_is_full() {
        let mut state = zone(&[1]);
        let command = vouched(&state, 1, 99);
        say(&mut state, command);
        for voters in [[1, 2, 3], [1, 2, 4]].iter().cycle().take(HANDOVERS_MAX / 2) {
            assert_eq!(needs_word(&state, &speakers(&state).unwrap(), node(1)), None);
            next_head(&mut state, voters);
            let command = signed(&state, &[1, 2]);
            assert_eq!(say(&mut state, command), CommandOutcome::Done);
        }
        assert_eq!(needs_word(&state, &speakers(&state).unwrap(), node(1)), Some(node(1)));
    }

    #[test]
    fn a_handover_needs_a_majority_of_the_old_and_the_new_voters() {
        let mut state = zone(&[1, 2, 3]);
        let command = vouched(&state, 1, 99);
        say(&mut state, command);
        let refused = CommandOutcome::Refused(Refusal::Signature);
        for few in [&[2, 3][..], &[1], &[1, 4], &[1, 1], &[]] {
            let command = signed(&state, few);
            assert_eq!(say(&mut state, command), refused, "{few:?}");
        }
        // One signature is for another text.
        let Command::HandOver { n, mut signatures } = signed(&state, &[1, 2]) else { panic!() };
        signatures[1].1 = STANDARD.encode(key(2).sign(b"zoneward/1 head{}"));
        assert_eq!(say(&mut state, Command::HandOver { n, signatures }), refused);
        let command = signed(&state, &[1, 3]);
        assert_eq!(say(&mut state, command.clone()), CommandOutcome::Done);
        assert_eq!(say(&mut state, command), CommandOutcome::Done, "said again");
        assert_eq!(state.head.as_ref().unwrap().handovers.len(), 1);
        assert_eq!(speakers(&state), Some([node(1), node(2), node(3)].into()));
        // The same voters need no handover. Other voters need the signatures of two of the three.
        next_head(&mut state, &[1, 2, 3]);
        let command = signed(&state, &[1, 2, 3]);
        assert!(matches!(say(&mut state, command), CommandOutcome::Refused(Refusal::State(_))));
        next_head(&mut state, &[3, 4, 5]);
        for (by, done) in [(&[3, 4, 5][..], false), (&[1, 2, 3], false), (&[2, 3, 5], true)] {
            let command = signed(&state, by);
            assert_eq!(say(&mut state, command) == CommandOutcome::Done, done, "{by:?}");
        }
        assert_eq!(state.head.as_ref().unwrap().handovers.len(), 2);
        let certificates: Vec<_> =
            state.head.as_ref().unwrap().handovers[1].signatures.iter().map(|s| s.certificate.clone()).collect();
        assert_eq!(certificates, ["cert2", "cert3", "cert5"]);
    }
}
