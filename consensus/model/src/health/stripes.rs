//! A target server can prove that it still has all bytes of a copy, without sending them, by answering a challenge
//! (`docs/dev/format.md` §3.4). The zone keeps a set of precomputed answers for such a copy, and counts the keys that
//! are used up.
//!
//! A key must never be sent twice, or the target could replay its answer. So a key counts as used before it is sent. If
//! the node stops in between, only that one key is lost.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_base::ids::CopyId;
use zoneward_base::stripes::{ANSWER_LEN, ROUNDS, StripeAnswer};

use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow, leases};
use crate::limits::CLAIM_AUDITS_MAX;
use crate::planning::work::Work;

/// The answers to one set of keys for one copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CopyStripes {
    /// The number of the first key.
    pub first: u32,
    /// The number of the first unused key.
    pub next: u32,
    /// The answers in the order of their keys: base64 of 16 bytes each.
    pub answers: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StripeSet {
    pub copy: CopyId,
    pub first: u32,
    pub answers: String,
}

impl StripeSet {
    pub fn new(copy: CopyId, first: u32, answers: &[StripeAnswer]) -> Self {
        Self { copy, first, answers: STANDARD.encode(answers.as_flattened()) }
    }
}

impl CopyStripes {
    /// The number of unused keys.
    pub fn left(&self) -> u32 {
        self.first.saturating_add(ROUNDS).saturating_sub(self.next)
    }

    pub fn answer(&self, j: u32) -> Option<StripeAnswer> {
        let bytes = STANDARD.decode(&self.answers).ok()?;
        let at = j.checked_sub(self.first)? as usize * ANSWER_LEN;
        bytes.get(at..at + ANSWER_LEN)?.try_into().ok()
    }

    /// The key that was used last, if it belongs to this set.
    pub fn told(&self) -> Option<(u32, StripeAnswer)> {
        let j = self.next.checked_sub(1)?;
        Some((j, self.answer(j)?))
    }
}

/// A [difference](crate::records::system_data) leaves out audits. So a state that was read from one skips the keys that
/// they may have used.
pub fn skip_unrecorded_keys(state: &mut crate::records::State) {
    // Audits come a little earlier than their period.
    let pause_ms = (u64::from(state.policy.audits.every_s) * 500).max(1);
    for copy in state.copies.select_mut(|copy| copy.stripes.is_some()) {
        let audits = state.last_time_ms.saturating_sub(copy.proved_ms()) / pause_ms;
        if let Some(stripes) = &mut copy.stripes {
            stripes.next = stripes.next.saturating_add(u16::try_from(audits).unwrap_or(u16::MAX).into());
        }
    }
}

/// Records new sets. A set that includes a used key is refused.
pub(crate) fn set(change: &mut StateChange<'_>, sets: &[StripeSet]) -> ApplyResult {
    for set in sets {
        let copy = change.state.copies.get(&set.copy).ok_or(Refusal::Unknown("the copy"))?;
        let has_all_answers =
            STANDARD.decode(&set.answers).is_ok_and(|bytes| bytes.len() == ROUNDS as usize * ANSWER_LEN);
        let numbers_overflow = set.first.checked_add(ROUNDS).is_none();
        if sets.len() > CLAIM_AUDITS_MAX || !has_all_answers || numbers_overflow {
            return Err(Refusal::Range("the set of precomputed audit answers for a copy"));
        }
        if !copy.is_stored() {
            return Err(Refusal::State("the copy"));
        }
        let reuses_a_key = copy.stripes.as_ref().is_some_and(|old| old.next > set.first);
        if reuses_a_key {
            return Err(Refusal::Differs("the number of the key"));
        }
    }
    for set in sets {
        if let Some(copy) = change.state.copies.get_mut(&set.copy) {
            copy.stripes = Some(CopyStripes { first: set.first, next: set.first, answers: set.answers.clone() });
            change.rows.insert(StateRow::Copy(set.copy));
        }
    }
    Ok(())
}

/// Uses up one key of each of these copies, for the holder of their audit. A copy without unused keys stays as it is.
pub(crate) fn spend(change: &mut StateChange<'_>, copies: &[CopyId]) -> ApplyResult {
    for id in copies {
        let target = change.state.copies.get(id).ok_or(Refusal::Unknown("the copy"))?.target;
        let audit_epoch = change.state.lease_of(&Work::Audit { target, copy: *id }).map(|lease| lease.epoch);
        leases::held(change, audit_epoch)?;
    }
    for id in copies {
        if let Some(copy) = change.state.copies.get_mut(id)
            && let Some(stripes) = &mut copy.stripes
            && stripes.left() > 0
        {
            stripes.next += 1;
            change.rows.insert(StateRow::Copy(*id));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::records::State;
    use crate::samples as s;

    fn say(state: &mut State, command: Command) -> CommandOutcome {
        let index = state.revision + 1;
        apply(state, index, 1, s::node(), &command).0
    }

    fn sets(first: u32) -> Command {
        let answers: Vec<StripeAnswer> = (0..64).map(|i| [first as u8 + i; 16]).collect();
        Command::SetStripes { sets: vec![StripeSet::new(s::copy(1), first, &answers)] }
    }

    fn zone() -> State {
        let mut all = s::begin();
        all.extend(s::backup(1, crate::records::CheckpointKind::Incremental, 1, true));
        all.push(Command::StartNode { incarnation: 1, version: "1".into() });
        s::state_after(&all)
    }

    #[test]
    fn keys_that_unrecorded_audits_may_have_used_are_skipped() {
        let mut state = zone();
        assert_eq!(say(&mut state, sets(0)), CommandOutcome::Done);
        state.last_time_ms += 3 * u64::from(state.policy.audits.every_s) * 1000;
        skip_unrecorded_keys(&mut state);
        assert_eq!(state.copies[&s::copy(1)].stripes.as_ref().unwrap().next, 6);
    }

    #[test]
    fn a_challenge_key_is_used_only_once() {
        let mut state = zone();
        assert_eq!(say(&mut state, sets(0)), CommandOutcome::Done);
        let audit = Work::Audit { target: s::target(1), copy: s::copy(1) };
        let spend = Command::SpendStripes { copies: vec![s::copy(1)] };
        assert_eq!(say(&mut state, Command::Claim { incarnation: 1, work: vec![audit] }), CommandOutcome::Done);
        let epoch = state.revision;
        assert_eq!(say(&mut state, spend.clone()), CommandOutcome::Refused(Refusal::Lease), "only who looks at it");
        let under = |command: Command| Command::Under { epoch, command: Box::new(command) };
        for told in 0..64 {
            assert_eq!(say(&mut state, under(spend.clone())), CommandOutcome::Done);
            let stripes = state.copies[&s::copy(1)].stripes.clone().unwrap();
            assert_eq!(stripes.told(), Some((told, [told as u8; 16])));
            assert_eq!(stripes.left(), 63 - told);
        }
        let before = state.copies[&s::copy(1)].clone();
        assert_eq!(say(&mut state, under(spend)), CommandOutcome::Done);
        assert_eq!(state.copies[&s::copy(1)], before, "there are no more");
        // A set with a used key is refused. A set that begins with the next key is accepted.
        assert_eq!(say(&mut state, sets(63)), CommandOutcome::Refused(Refusal::Differs("the number of the key")));
        assert_eq!(say(&mut state, sets(64)), CommandOutcome::Done);
        assert_eq!(state.copies[&s::copy(1)].stripes.as_ref().unwrap().left(), 64);
        assert_eq!(state.copies[&s::copy(1)].stripes.as_ref().unwrap().told(), None);
    }

    #[test]
    fn invalid_sets_of_stripes_are_refused() {
        let mut state = zone();
        let bad =
            |answers: String, first| Command::SetStripes { sets: vec![StripeSet { copy: s::copy(1), first, answers }] };
        let right = "A".repeat(1366) + "==";
        for command in [bad(String::new(), 0), bad("?".repeat(1368), 0), bad(right.clone(), u32::MAX - 3)] {
            assert_eq!(
                say(&mut state, command),
                CommandOutcome::Refused(Refusal::Range("the set of precomputed audit answers for a copy"))
            );
        }
        let unknown = Command::SetStripes { sets: vec![StripeSet { copy: s::copy(99), first: 0, answers: right }] };
        assert_eq!(say(&mut state, unknown), CommandOutcome::Refused(Refusal::Unknown("the copy")));
        assert_eq!(state.copies[&s::copy(1)].stripes, None);
    }
}
