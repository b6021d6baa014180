//! When a stored copy is audited next, and how much of it is read. Pure.
//!
//! An audit opens a copy (header, signature chain, commitment, trailer, index, leaf table) and reads random segments,
//! each checked by its tag and its leaf hash. Now and then it reads the whole copy. The node reports the result under
//! the lease of the audit ([`crate::command::Command::Audited`]). Wrong bytes count at once. A silent copy counts as
//! lost only after its third silence, [`Audits::silence_s`] after the first.

use serde::{Deserialize, Serialize};
use zoneward_base::ids::CopyId;

use crate::limits::{CLAIM_AUDITS_MAX, CLAIM_MAX, PLAN_AUDIT_MAX};
use crate::model::{Copy, State, Target};
use crate::plan::Shares;
use crate::work::Work;

/// How often stored copies are audited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audits {
    /// Seconds in which each copy is audited once.
    pub every_s: u32,
    /// Seconds in which each copy is read once as a whole; 0: never.
    pub read_s: u32,
    /// Like `read_s`, for targets where reading is paid for.
    pub paid_read_s: u32,
    /// Seconds after which a copy that never answered counts as lost, if it was asked at least three times.
    pub silence_s: u32,
}

/// Seconds of a day.
const DAY_S: u32 = 24 * 3600;
/// Silences after which a copy may count as lost.
pub const SILENT_MAX: u8 = 3;
/// Up to this length, a copy's commands cost more than reading it. Such copies are audited together.
const SMALL_LEN: u64 = 4 << 20;
/// Small copies are due only so many times in a period: every six hours by default.
const SMALL_ROUNDS: u64 = 28;

impl Default for Audits {
    fn default() -> Self {
        Self { every_s: 7 * DAY_S, read_s: 30 * DAY_S, paid_read_s: 180 * DAY_S, silence_s: DAY_S }
    }
}

impl Audits {
    /// True if the values make sense: at most ten years each.
    pub fn is_valid(&self) -> bool {
        let most = 3653 * DAY_S;
        let read = |s: u32| s == 0 || (s >= self.every_s && s <= most);
        (1..=most).contains(&self.every_s)
            && read(self.read_s)
            && read(self.paid_read_s)
            && (1..=most).contains(&self.silence_s)
    }
}

/// The result of auditing a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case", deny_unknown_fields)]
pub enum Found {
    /// All bytes that were read are right. `all`: the whole copy was read.
    Whole { all: bool },
    /// All bytes are right, but the target gave a wrong answer to a challenge about them.
    Misproved { why: String },
    /// Bytes are wrong.
    Wrong { why: String },
    /// The target says that it does not have the copy.
    Gone { why: String },
    /// No answer, or none that says anything about the copy.
    Silent { why: String },
}

/// A copy and its audit's result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Audited {
    pub copy: CopyId,
    pub found: Found,
}

/// When a copy is audited next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct When {
    pub at_ms: u64,
    /// The time from which on the whole copy is read.
    pub read_ms: Option<u64>,
}

/// True if people usually pay for reading from this target, as at most stores in a cloud.
fn is_paid(t: &Target) -> bool {
    t.url.starts_with("s3")
}

/// True if the target may be away for any time, like a disk in a drawer. Its silence says nothing about its copies.
pub fn may_be_away(t: &Target) -> bool {
    t.is_disk() || t.paused
}

/// Three to four fifths of `period_ms`, different for each copy. So copies that were stored together are not audited
/// together, and none is late.
fn spread(copy: CopyId, period_ms: u64) -> u64 {
    // Ids are random.
    let part = u64::from(copy.0[0]) << 8 | u64::from(copy.0[1]);
    period_ms * 3 / 5 + (u128::from(period_ms / 5) * u128::from(part) / 65_536) as u64
}

/// The next audit of a copy on this target.
pub fn when(audits: &Audits, copy: &Copy, target: &Target) -> When {
    let ms = |s: u32| u64::from(s) * 1000;
    let period = if is_paid(target) { audits.paid_read_s } else { audits.read_s };
    let read_ms = (period > 0).then(|| copy.read_or_written_ms() + spread(copy.id, ms(period)));
    let at_ms = match copy.silent {
        Some(s) => s.last_ms + ms(audits.silence_s) / u64::from(SILENT_MAX - 1),
        None => {
            let sampled_ms = copy.proved_ms() + spread(copy.id, ms(audits.every_s));
            let step_ms = if copy.stored_len <= SMALL_LEN { ms(audits.every_s) / SMALL_ROUNDS } else { 1 };
            sampled_ms.min(read_ms.unwrap_or(u64::MAX)).next_multiple_of(step_ms.max(1))
        }
    };
    When { at_ms, read_ms }
}

/// Audits that are due, the longest overdue first. Every target gets the same share of a round.
pub fn due(state: &State, now_ms: u64) -> Vec<Work> {
    let replaced = state.replaced_systems();
    let audits = &state.policy.audits;
    let with_keys = std::collections::BTreeSet::from_iter(crate::keyless::with_keys(state));
    let mut due: Vec<(u64, &Copy)> = Vec::new();
    for c in state.copies.values().filter(|c| c.is_stored() && !replaced.contains(&c.sector)) {
        let Some(t) = state.targets.get(&c.target) else { continue };
        let is_urgent = with_keys.contains(&c.sector) && holds_up_keys(state, c) && c.silent.is_none();
        let at = if is_urgent { 0 } else { when(audits, c, t).at_ms };
        if at <= now_ms {
            due.push((at, c));
        }
    }
    due.sort_by_cached_key(|(at, c)| (*at, c.id));
    let mut shares = Shares::of(PLAN_AUDIT_MAX, state.targets.len());
    let taken = due.into_iter().filter(|(_, c)| shares.take(c.target));
    taken.map(|(_, c)| Work::Audit { target: c.target, copy: c.id }).collect()
}

/// True if its audit reads a copy for its stored id, which the owner waits for.
pub fn holds_up_keys(state: &State, copy: &Copy) -> bool {
    state.spares_hashes() && state.awaits_id(copy)
}

/// True if an audit at this time reads the whole copy.
pub fn reads_all(state: &State, copy: &Copy, now_ms: u64) -> bool {
    let target = state.targets.get(&copy.target);
    let read_ms = target.and_then(|t| when(&state.policy.audits, copy, t).read_ms);
    read_ms.is_some_and(|at| at <= now_ms) || holds_up_keys(state, copy)
}

/// The audits that one node claims together, out of those that are due and free: all on one target. A large copy that is
/// read whole is claimed alone.
pub(crate) fn together(state: &State, free: impl Iterator<Item = Work>, now_ms: u64) -> Vec<Work> {
    let mut some: Vec<Work> = Vec::new();
    let mut large = 0;
    for w in free {
        let Work::Audit { target, copy } = w else { continue };
        if some.len() == CLAIM_MAX || some.first().is_some_and(|first| first.target() != Some(target)) {
            continue;
        }
        match state.copies.get(&copy) {
            Some(c) if c.stored_len <= SMALL_LEN => some.push(w),
            Some(c) if reads_all(state, c, now_ms) && some.is_empty() => return vec![w],
            Some(c) if !reads_all(state, c, now_ms) && large < CLAIM_AUDITS_MAX => {
                large += 1;
                some.push(w);
            }
            _ => {}
        }
    }
    some
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::{Outcome, Refusal, apply};
    use crate::choose::{Kind, Me, choose};
    use crate::command::Command;
    use crate::model::{CopyState, Silent};
    use crate::samples as s;

    const DAY: u64 = 24 * 3_600_000;

    /// A zone with copies 1 (target 1) and 11 (target 2) of one sector, both stored soon after time 0.
    fn zone() -> State {
        let mut state = State::default();
        let mut all = s::begin();
        all.extend(s::backup(1, crate::model::CheckpointKind::Incremental, 1, true));
        all.extend([
            s::open_copy(11, 1, 2),
            Command::StoreCopy { copy: s::copy(11), stored_len: 9000, stored_id: None },
        ]);
        all.push(Command::StartNode { incarnation: 1, version: "1".into() });
        s::all_done(&mut state, &all);
        state
    }

    fn audit(t: u8, c: u8) -> Work {
        Work::Audit { target: s::target(t), copy: s::copy(c) }
    }

    /// Applies a command at a given time.
    fn say(state: &mut State, at_ms: u64, command: Command) -> Outcome {
        let index = state.revision + 1;
        apply(state, index, at_ms, s::node(), &command).0
    }

    /// Claims an audit, reports its result, and ends the lease.
    fn report(state: &mut State, at_ms: u64, t: u8, c: u8, found: Found) -> Outcome {
        let claim = Command::Claim { incarnation: 1, work: vec![audit(t, c)] };
        assert_eq!(say(state, at_ms, claim), Outcome::Done);
        let epoch = state.revision;
        let results = vec![Audited { copy: s::copy(c), found }];
        let told = Command::Under { epoch, command: Box::new(Command::Audited { results }) };
        let outcome = say(state, at_ms, told);
        assert_eq!(say(state, at_ms, Command::EndLease { epoch }), Outcome::Done);
        outcome
    }

    fn silent() -> Found {
        Found::Silent { why: "it does not answer".into() }
    }

    #[test]
    fn each_copy_is_audited_once_a_period_at_its_own_time() {
        let mut state = zone();
        assert_eq!(due(&state, 2 * DAY), vec![]);
        assert_eq!(due(&state, 7 * DAY), vec![audit(1, 1), audit(2, 11)], "late");
        let at = 7 * DAY;
        assert_eq!(report(&mut state, at, 1, 1, Found::Whole { all: false }), Outcome::Done);
        assert_eq!(due(&state, at + 2 * DAY), vec![audit(2, 11)]);
        assert_eq!(state.copies[&s::copy(1)].audited_ms, Some(at));
        assert_eq!(state.copies[&s::copy(1)].read_ms, None);
        // Each id gives another moment, between three and four fifths of the period.
        let moments: std::collections::BTreeSet<u64> = (0..=255).map(|n| spread(CopyId([n; 16]), 7 * DAY)).collect();
        assert_eq!(moments.len(), 256);
        assert!(moments.iter().all(|m| (7 * DAY * 3 / 5..7 * DAY * 4 / 5).contains(m)));
    }

    #[test]
    fn whole_copies_are_read_rarely_and_claimed_alone() {
        let mut state = zone();
        let at = 20 * DAY;
        assert!(reads_all(&state, &state.copies[&s::copy(1)], at));
        let me = Me { id: s::node(), reaches: &|_| true, rests: &|_| false, leads: false };
        assert_eq!(choose(Kind::Audit, &state, &me, at), vec![audit(1, 1)], "not together with others");
        assert_eq!(report(&mut state, at, 1, 1, Found::Whole { all: true }), Outcome::Done);
        assert_eq!(state.copies[&s::copy(1)].read_ms, Some(at));
        assert!(!reads_all(&state, &state.copies[&s::copy(1)], at + 10 * DAY));
        // Copies are read less often where reading costs money, and never if that is switched off.
        state.targets.get_mut(&s::target(2)).unwrap().url = "s3://bucket".into();
        assert!(!reads_all(&state, &state.copies[&s::copy(11)], at));
        assert!(reads_all(&state, &state.copies[&s::copy(11)], 180 * DAY));
        state.policy.audits.paid_read_s = 0;
        assert!(!reads_all(&state, &state.copies[&s::copy(11)], 3000 * DAY));
    }

    #[test]
    fn small_copies_are_due_together_and_share_a_lease_also_when_they_are_read_whole() {
        let me = Me { id: s::node(), reaches: &|_| true, rests: &|_| false, leads: false };
        for (stored_len, moments, sampled, read) in
            [(SMALL_LEN, 7, CLAIM_MAX, CLAIM_MAX), (SMALL_LEN + 1, 256, CLAIM_AUDITS_MAX, 1)]
        {
            let mut state = zone();
            let like = Copy { stored_len, ..state.copies[&s::copy(1)].clone() };
            state.copies = (0..=255).map(|n| CopyId([n; 16])).map(|id| (id, Copy { id, ..like.clone() })).collect();
            let at_ms = |c: &Copy| when(&state.policy.audits, c, &state.targets[&c.target]).at_ms;
            let times = std::collections::BTreeSet::from_iter(state.copies.values().map(at_ms));
            assert_eq!(times.len(), moments);
            assert!(times.last() < Some(&(6 * DAY)));
            assert_eq!(choose(Kind::Audit, &state, &me, 7 * DAY).len(), sampled);
            assert_eq!(choose(Kind::Audit, &state, &me, 30 * DAY).len(), read);
        }
    }

    #[test]
    fn a_copy_is_lost_after_three_silences_over_a_day() {
        let mut state = zone();
        let state_of = |s: &State| s.copies[&s::copy(1)].state;
        let at = 7 * DAY;
        assert_eq!(report(&mut state, at, 1, 1, silent()), Outcome::Done);
        assert!(!due(&state, at + DAY / 2 - 1).contains(&audit(1, 1)), "asked again too soon");
        assert!(due(&state, at + DAY / 2).contains(&audit(1, 1)));
        // Asking more often does not make a copy count as lost any earlier.
        for more in 1..6 {
            assert_eq!(report(&mut state, at + more, 1, 1, silent()), Outcome::Done);
            assert_eq!(state_of(&state), CopyState::Stored);
        }
        assert_eq!(report(&mut state, at + DAY, 1, 1, silent()), Outcome::Done);
        assert_eq!(state_of(&state), CopyState::Lost);
        assert_eq!(state.copies[&s::copy(1)].trouble.as_deref(), Some("it does not answer"));
        // An answer in between ends the silence. Two silences, a day apart, are not enough.
        let mut state = zone();
        for (after, found) in
            [(0, silent()), (DAY / 2, Found::Whole { all: false }), (DAY, silent()), (2 * DAY, silent())]
        {
            assert_eq!(report(&mut state, at + after, 1, 1, found), Outcome::Done);
            assert_eq!(state_of(&state), CopyState::Stored);
        }
        let first = Silent { tries: 2, first_ms: at + DAY, last_ms: at + 2 * DAY };
        assert_eq!(state.copies[&s::copy(1)].silent, Some(first));
    }

    #[test]
    fn a_wrong_or_missing_copy_counts_at_once_and_is_replaced() {
        for (found, becomes) in [
            (Found::Wrong { why: "segment 3 is damaged".into() }, CopyState::Damaged),
            (Found::Gone { why: "not found".into() }, CopyState::Lost),
        ] {
            let mut state = zone();
            assert_eq!(report(&mut state, 7 * DAY, 1, 1, found), Outcome::Done);
            assert_eq!(state.copies[&s::copy(1)].state, becomes);
            assert!(state.copies[&s::copy(1)].trouble.is_some());
            let plan = crate::plan::plan(&state);
            assert!(plan.contains(&Work::Copy { sector: s::sector(1), target: s::target(1) }), "{plan:?}");
            assert!(!due(&state, 99 * DAY).contains(&audit(1, 1)), "it is known to be bad");
            // Once the copy is found again it counts again, without any record of the trouble.
            let mark = Command::MarkCopy { copy: s::copy(1), state: CopyState::Stored };
            assert_eq!(say(&mut state, 8 * DAY, mark), Outcome::Done);
            assert_eq!(state.copies[&s::copy(1)].trouble, None);
        }
    }

    #[test]
    fn only_the_holder_of_an_audit_can_report_its_result() {
        let mut state = zone();
        let results = vec![Audited { copy: s::copy(1), found: Found::Gone { why: String::new() } }];
        let claim = Command::Claim { incarnation: 1, work: vec![audit(1, 1)] };
        assert_eq!(say(&mut state, 7 * DAY, claim), Outcome::Done);
        let stray = say(&mut state, 7 * DAY, Command::Audited { results: results.clone() });
        assert_eq!(stray, Outcome::Refused(Refusal::Lease));
        let long = vec![Audited { copy: s::copy(1), found: Found::Gone { why: "x".repeat(3000) } }];
        let epoch = state.revision - 1;
        let long = Command::Under { epoch, command: Box::new(Command::Audited { results: long }) };
        assert!(matches!(say(&mut state, 7 * DAY, long), Outcome::Refused(Refusal::Range(_))));
        assert_eq!(state.copies[&s::copy(1)].state, CopyState::Stored);
    }

    #[test]
    fn nodes_audit_only_targets_that_they_reach_and_the_leader_reports_silent_servers() {
        let mut state = zone();
        let at = 7 * DAY;
        let ask = |state: &State, leads, reaches: &dyn Fn(zoneward_base::ids::TargetId) -> bool| {
            choose(Kind::Audit, state, &Me { id: s::node(), reaches, rests: &|_| false, leads }, at)
        };
        assert_eq!(ask(&state, true, &|t| t == s::target(2)), vec![audit(2, 11)]);
        assert_eq!(ask(&state, true, &|_| false), vec![], "a disk in a drawer is no news");
        state.targets.get_mut(&s::target(1)).unwrap().url = "https://server".into();
        assert_eq!(ask(&state, false, &|_| false), vec![]);
        assert_eq!(ask(&state, true, &|_| false), vec![audit(1, 1)]);
        state.targets.get_mut(&s::target(1)).unwrap().reached_by.insert(zoneward_base::ids::NodeId([7; 16]));
        assert_eq!(ask(&state, true, &|_| false), vec![], "another node can look");
    }
}
