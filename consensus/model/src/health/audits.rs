//! Stored files rot or vanish unnoticed, and the day of a restore is too late to find out. So the zone scrubs its
//! copies. This module decides when a copy is audited next, and how much of it is read.
//!
//! An audit opens a copy (header, signature chain, commitment, trailer, index, leaf table) and reads random segments,
//! each checked by its tag and its leaf hash. Now and then it reads the whole copy. An on-site target is audited in
//! rounds, so that its disk sleeps in between (`rounds`). A remote one is audited within a [`budget`] of bytes.
//!
//! The node reports the result under the audit's lease ([`crate::commands::Command::Audited`]). Wrong bytes count at
//! once. A timeout is no proof: an unresponsive copy counts as lost only after its third timeout,
//! [`AuditPolicy::silence_s`] after the first.

pub mod budget;
pub mod ledger;
mod rounds;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CopyId, TargetId};
use zoneward_base::message::Text;

use crate::limits::{CLAIM_AUDITS_MAX, CLAIM_MAX, PLAN_AUDIT_MAX};
use crate::planning::plan::TargetShares;
use crate::planning::work::Work;
use crate::records::{Copy, CopyFault, State, TargetRecord};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditPolicy {
    /// Seconds in which each copy is audited once.
    pub every_s: u32,
    /// Seconds in which each copy is read once as a whole; 0: never.
    pub read_s: u32,
    /// Like `read_s`, for targets where reading is paid for.
    pub paid_read_s: u32,
    /// Seconds after which a copy that never answered counts as lost, if it was asked at least three times.
    pub silence_s: u32,
    #[serde(default, skip_serializing_if = "PinnedPeriods::is_empty")]
    pub pinned: PinnedPeriods,
}

/// The periods that a person has set to their initial values. Any other value shows by itself that it was set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedPeriods {
    pub every: bool,
    pub read: bool,
    pub paid_read: bool,
}

impl PinnedPeriods {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Segments in one sample.
pub const SAMPLES: u64 = 16;

const DAY_S: u32 = 24 * 3600;
/// Failed tries until a copy may count as lost.
pub const SILENT_MAX: u8 = 3;
/// Up to this length, a copy's commands cost more than reading it. Such copies are audited together.
const SMALL_LEN: u64 = 4 << 20;

impl Default for AuditPolicy {
    fn default() -> Self {
        Self {
            every_s: 7 * DAY_S,
            read_s: 30 * DAY_S,
            paid_read_s: 180 * DAY_S,
            silence_s: DAY_S,
            pinned: PinnedPeriods::default(),
        }
    }
}

impl AuditPolicy {
    /// Drops the pins of periods that do not have their initial values.
    pub fn normalized(mut self) -> Self {
        let initial = Self::default();
        self.pinned.every &= self.every_s == initial.every_s;
        self.pinned.read &= self.read_s == initial.read_s;
        self.pinned.paid_read &= self.paid_read_s == initial.paid_read_s;
        self
    }

    fn samples(&self) -> AuditPeriod {
        AuditPeriod::new(self.every_s, Self::default().every_s, self.pinned.every)
    }

    /// The period of full readings on a target, unless they are switched off.
    fn readings(&self, target: &TargetRecord) -> Option<AuditPeriod> {
        let period = if is_paid(target) {
            AuditPeriod::new(self.paid_read_s, Self::default().paid_read_s, self.pinned.paid_read)
        } else {
            AuditPeriod::new(self.read_s, Self::default().read_s, self.pinned.read)
        };
        if period.ms == 0 { None } else { Some(period) }
    }

    /// When an unresponsive copy is retried.
    fn retry_ms(&self, copy: &Copy) -> Option<u64> {
        let silent = copy.silent?;
        let interval_ms = u64::from(self.silence_s) * 1000 / u64::from(SILENT_MAX - 1);
        Some(silent.last_ms + interval_ms)
    }

    /// True if the values make sense: at most ten years each.
    pub fn is_valid(&self) -> bool {
        let longest_s = 3653 * DAY_S;
        let is_period = |seconds: u32| (1..=longest_s).contains(&seconds);
        let is_off_or_rarer = |seconds: u32| seconds == 0 || (self.every_s..=longest_s).contains(&seconds);
        is_period(self.every_s)
            && is_off_or_rarer(self.read_s)
            && is_off_or_rarer(self.paid_read_s)
            && is_period(self.silence_s)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case", deny_unknown_fields)]
pub enum AuditResult {
    /// All bytes that were read are right. `all`: the whole copy was read.
    Whole { all: bool },
    /// All bytes are right, but the target gave a wrong answer to a challenge about them.
    Misproved { why: Text },
    /// Bytes are wrong.
    Wrong { why: Text },
    /// The target says that it does not have the copy.
    Gone { why: CopyFault },
    /// No answer, or none that says anything about the copy.
    Silent { why: Text },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditedCopy {
    pub copy: CopyId,
    pub found: AuditResult,
}

#[derive(Clone, Copy)]
struct AuditPeriod {
    ms: u64,
    /// A person chose it.
    is_set: bool,
}

impl AuditPeriod {
    fn new(seconds: u32, initial_s: u32, is_pinned: bool) -> Self {
        Self { ms: u64::from(seconds) * 1000, is_set: is_pinned || seconds != initial_s }
    }
}

/// How much of a copy an audit reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditDepth {
    /// Its header and length. A target that can must also prove that it has the rest.
    Header,
    Sample,
    /// The segments in order, from `from` to before `to` or to the end.
    Full {
        from: u64,
        to: u64,
    },
}

impl AuditDepth {
    pub const WHOLE: Self = Self::Full { from: 0, to: u64::MAX };

    pub fn is_full(self) -> bool {
        matches!(self, Self::Full { .. })
    }
}

/// True if people usually pay for reading from this target, as at most stores in a cloud.
fn is_paid(target: &TargetRecord) -> bool {
    target.url.starts_with("s3")
}

/// True if the target may stay offline for any time, like a detached disk. That says nothing about its copies.
pub fn may_be_away(target: &TargetRecord) -> bool {
    target.is_disk() || target.paused
}

/// The copies on a target that are audited: all stored ones, except those of replaced system data.
fn copies_on(state: &State, target: TargetId) -> Vec<&Copy> {
    let replaced = state.replaced_systems();
    state.copies.values().filter(|c| c.target == target && c.is_stored() && !replaced.contains(&c.sector)).collect()
}

/// All audits that are due on a target, in the order in which they are to be made.
pub fn due_on(state: &State, target: &TargetRecord, now_ms: u64) -> Vec<(CopyId, AuditDepth)> {
    let copies = copies_on(state, target.id);
    let with_keys = BTreeSet::from_iter(crate::sources::write_only::with_keys(state));
    let mut due = Vec::new();
    for copy in &copies {
        if with_keys.contains(&copy.sector) && holds_up_keys(state, copy) && copy.silent.is_none() {
            due.push((copy.id, AuditDepth::WHOLE));
        }
    }
    if budget::applies_to(target) {
        due.extend(budget::AuditBudget::new(state, target, &copies).due(now_ms));
    } else {
        due.extend(rounds::due(state, target, &copies, now_ms));
    }
    let mut seen = BTreeSet::new();
    due.retain(|(copy, _)| seen.insert(*copy));
    due
}

/// The next audits of all targets. Every target gets the same share, and the one that was audited longest ago is first.
pub fn due(state: &State, now_ms: u64) -> Vec<(Work, AuditDepth)> {
    let mut shares = TargetShares::of(PLAN_AUDIT_MAX, state.targets.len());
    // A target that was never audited has `None` in its key, and so comes first.
    let mut by_turn = BTreeMap::new();
    for target in state.targets.values() {
        let mut next = Vec::new();
        for (copy, depth) in due_on(state, target, now_ms) {
            if shares.take(target.id) {
                next.push((Work::Audit { target: target.id, copy }, depth));
            }
        }
        if !next.is_empty() {
            let last_ms = copies_on(state, target.id).iter().filter_map(|c| c.audited_ms).max();
            by_turn.insert((last_ms, target.id), next);
        }
    }
    by_turn.into_values().flatten().collect()
}

/// How one target is audited: the effective periods, and their cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditPace {
    /// Bytes for a month. An on-site target has no budget.
    pub budget_bytes: Option<u64>,
    /// A period that a person has set wins over this budget.
    pub is_overruled: bool,
    /// Bytes that audits have read in the last month, if they are counted.
    pub spent_bytes: Option<u64>,
    pub sample_every_ms: u64,
    pub read_every_ms: Option<u64>,
    /// A copy that was neither written nor audited for so long is overdue.
    pub overdue_ms: u64,
    /// Every copy was written or read in full at this time or later.
    pub oldest_read_ms: Option<u64>,
}

pub fn pace(state: &State, target: &TargetRecord, now_ms: u64) -> AuditPace {
    let copies = copies_on(state, target.id);
    let audits = &state.policy.audits;
    let mut pace = AuditPace {
        budget_bytes: None,
        is_overruled: false,
        spent_bytes: None,
        sample_every_ms: audits.samples().ms,
        read_every_ms: audits.readings(target).map(|period| period.ms),
        overdue_ms: 2 * audits.samples().ms,
        oldest_read_ms: copies.iter().map(|c| c.read_or_written_ms()).min(),
    };
    if budget::applies_to(target) {
        budget::AuditBudget::new(state, target, &copies).slow_down(&mut pace, now_ms);
    }
    pace
}

/// True if a write-only copy must be read in full, to learn its stored id, before the zone can delete its keys.
pub fn holds_up_keys(state: &State, copy: &Copy) -> bool {
    state.awaits_id(copy)
}

/// The audits that one node claims together, out of those that are due and free: all on one target. A large copy that
/// is read whole is claimed alone.
pub(crate) fn together(state: &State, free: impl Iterator<Item = (Work, AuditDepth)>) -> Vec<Work> {
    let mut batch: Vec<Work> = Vec::new();
    let mut large_count = 0;
    for (work, depth) in free {
        let Work::Audit { target, copy } = work else { continue };
        let is_on_another_target = batch.first().is_some_and(|first| first.target() != Some(target));
        if batch.len() == CLAIM_MAX || is_on_another_target {
            continue;
        }
        match state.copies.get(&copy) {
            Some(copy) if copy.stored_len <= SMALL_LEN => batch.push(work),
            Some(_) if depth.is_full() && batch.is_empty() => return vec![work],
            Some(_) if !depth.is_full() && large_count < CLAIM_AUDITS_MAX => {
                large_count += 1;
                batch.push(work);
            }
            // The last audit of a round ends it, so none may overtake another.
            _ => break,
        }
    }
    batch
}

#[cfg(test)]
mod years_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::commands::apply::{CommandOutcome, Refusal, apply};
    use crate::planning::choose::{ChoosingNode, WorkKind, choose};
    use crate::records::{CopySilence, CopyState};
    use crate::samples as s;

    const DAY: u64 = 24 * 3_600_000;

    /// A zone with copies 1 (target 1) and 11 (target 2) of one sector, both stored soon after time 0.
    fn zone() -> State {
        let mut state = State::default();
        let mut all = s::begin();
        all.extend(s::backup(1, crate::records::CheckpointKind::Incremental, 1, true));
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

    fn due(state: &State, now_ms: u64) -> Vec<Work> {
        super::due(state, now_ms).into_iter().map(|(work, _)| work).collect()
    }

    /// Applies a command at a given time.
    fn say(state: &mut State, at_ms: u64, command: Command) -> CommandOutcome {
        let index = state.revision + 1;
        apply(state, index, at_ms, s::node(), &command).0
    }

    /// Claims an audit, reports its result, and ends the lease.
    fn report(state: &mut State, at_ms: u64, t: u8, c: u8, found: AuditResult) -> CommandOutcome {
        let claim = Command::Claim { incarnation: 1, work: vec![audit(t, c)] };
        assert_eq!(say(state, at_ms, claim), CommandOutcome::Done);
        let epoch = state.revision;
        let results = vec![AuditedCopy { copy: s::copy(c), found }];
        let reported = Command::Under { epoch, command: Box::new(Command::Audited { results }) };
        let outcome = say(state, at_ms, reported);
        assert_eq!(say(state, at_ms, Command::EndLease { epoch }), CommandOutcome::Done);
        outcome
    }

    fn silent() -> AuditResult {
        AuditResult::Silent { why: "it does not answer".into() }
    }

    #[test]
    fn each_copy_is_audited_once_a_period() {
        let mut state = zone();
        assert_eq!(due(&state, 6 * DAY), vec![]);
        assert_eq!(due(&state, 8 * DAY), vec![audit(1, 1), audit(2, 11)], "late");
        let at = 8 * DAY;
        assert_eq!(report(&mut state, at, 1, 1, AuditResult::Whole { all: false }), CommandOutcome::Done);
        assert_eq!(due(&state, at + 2 * DAY), vec![audit(2, 11)]);
        assert_eq!(state.copies[&s::copy(1)].audited_ms, Some(at));
        assert_eq!(state.copies[&s::copy(1)].read_ms, None);
    }

    #[test]
    fn small_copies_share_a_lease_also_when_they_are_read_whole() {
        let me = ChoosingNode { id: s::node(), reaches: &|_| true, rests: &|_| false, reports_silence: &|_| false };
        for (stored_len, sampled, read) in [(SMALL_LEN, CLAIM_MAX, CLAIM_MAX), (SMALL_LEN + 1, CLAIM_AUDITS_MAX, 1)] {
            let mut state = zone();
            let like = Copy { stored_len, ..state.copies[&s::copy(1)].clone() };
            state.copies = (0..=255).map(|n| CopyId([n; 16])).map(|id| (id, Copy { id, ..like.clone() })).collect();
            assert_eq!(choose(WorkKind::Audit, &state, &me, 8 * DAY).len(), sampled);
            assert_eq!(choose(WorkKind::Audit, &state, &me, 31 * DAY).len(), read);
        }
    }

    #[test]
    fn a_copy_is_lost_after_three_silences_over_a_day() {
        let mut state = zone();
        let state_of = |s: &State| s.copies[&s::copy(1)].state;
        let at = 8 * DAY;
        assert_eq!(report(&mut state, at, 1, 1, silent()), CommandOutcome::Done);
        assert!(!due(&state, at + DAY / 2 - 1).contains(&audit(1, 1)), "asked again too soon");
        assert!(due(&state, at + DAY / 2).contains(&audit(1, 1)));
        // Asking more often does not make a copy count as lost any earlier.
        for more in 1..6 {
            assert_eq!(report(&mut state, at + more, 1, 1, silent()), CommandOutcome::Done);
            assert_eq!(state_of(&state), CopyState::Stored);
        }
        assert_eq!(report(&mut state, at + DAY, 1, 1, silent()), CommandOutcome::Done);
        assert_eq!(state_of(&state), CopyState::Lost);
        assert_eq!(state.copies[&s::copy(1)].trouble, Some(CopyFault::Other("it does not answer".into())));
        // An answer in between ends the silence. Two silences, a day apart, are not enough.
        let mut state = zone();
        for (after, found) in
            [(0, silent()), (DAY / 2, AuditResult::Whole { all: false }), (DAY, silent()), (2 * DAY, silent())]
        {
            assert_eq!(report(&mut state, at + after, 1, 1, found), CommandOutcome::Done);
            assert_eq!(state_of(&state), CopyState::Stored);
        }
        let first = CopySilence { tries: 2, first_ms: at + DAY, last_ms: at + 2 * DAY };
        assert_eq!(state.copies[&s::copy(1)].silent, Some(first));
    }

    #[test]
    fn a_wrong_or_missing_copy_counts_at_once_and_is_replaced() {
        for (found, becomes) in [
            (AuditResult::Wrong { why: "segment 3 is damaged".into() }, CopyState::Damaged),
            (AuditResult::Gone { why: CopyFault::Other("not found".into()) }, CopyState::Lost),
        ] {
            let mut state = zone();
            assert_eq!(report(&mut state, 8 * DAY, 1, 1, found), CommandOutcome::Done);
            assert_eq!(state.copies[&s::copy(1)].state, becomes);
            assert!(state.copies[&s::copy(1)].trouble.is_some());
            let plan = crate::planning::plan::plan(&state);
            assert!(plan.contains(&Work::Copy { sector: s::sector(1), target: s::target(1) }), "{plan:?}");
            assert!(!due(&state, 99 * DAY).contains(&audit(1, 1)), "it is known to be bad");
            // Once the copy is found again it counts again, without any record of the problem.
            let mark = Command::MarkCopy { copy: s::copy(1), state: CopyState::Stored };
            assert_eq!(say(&mut state, 8 * DAY, mark), CommandOutcome::Done);
            assert_eq!(state.copies[&s::copy(1)].trouble, None);
        }
    }

    #[test]
    fn only_the_holder_of_an_audit_can_report_its_result() {
        let mut state = zone();
        let results = vec![AuditedCopy { copy: s::copy(1), found: AuditResult::Gone { why: Text::default().into() } }];
        let claim = Command::Claim { incarnation: 1, work: vec![audit(1, 1)] };
        assert_eq!(say(&mut state, 8 * DAY, claim), CommandOutcome::Done);
        let stray = say(&mut state, 8 * DAY, Command::Audited { results: results.clone() });
        assert_eq!(stray, CommandOutcome::Refused(Refusal::Lease));
        let long = vec![AuditedCopy {
            copy: s::copy(1),
            found: AuditResult::Gone { why: Text::plain("x".repeat(3000)).into() },
        }];
        let epoch = state.revision - 1;
        let long = Command::Under { epoch, command: Box::new(Command::Audited { results: long }) };
        assert!(matches!(say(&mut state, 8 * DAY, long), CommandOutcome::Refused(Refusal::Range(_))));
        assert_eq!(state.copies[&s::copy(1)].state, CopyState::Stored);
    }

    #[test]
    fn nodes_audit_only_targets_that_they_reach_and_the_leader_reports_silent_servers() {
        let mut state = zone();
        let at = 8 * DAY;
        let ask = |state: &State, leads: bool, reaches: &dyn Fn(zoneward_base::ids::TargetId) -> bool| {
            choose(
                WorkKind::Audit,
                state,
                &ChoosingNode { id: s::node(), reaches, rests: &|_| false, reports_silence: &|_| leads },
                at,
            )
        };
        assert_eq!(ask(&state, true, &|t| t == s::target(2)), vec![audit(2, 11)]);
        assert_eq!(ask(&state, true, &|_| false), vec![], "a disk in a drawer is no news");
        state.targets.get_mut(&s::target(1)).unwrap().url = "https://server".into();
        assert_eq!(ask(&state, false, &|_| false), vec![]);
        assert_eq!(ask(&state, true, &|_| false), vec![audit(1, 1)]);
        // On a metered line, the silent server must not keep the leader from its own disk.
        let disk = |t| t == s::target(2);
        let metered = ChoosingNode { id: s::node(), reaches: &disk, rests: &|_| false, reports_silence: &disk };
        assert_eq!(ask(&state, true, &disk), vec![audit(1, 1)]);
        assert_eq!(choose(WorkKind::Audit, &state, &metered, at), vec![audit(2, 11)]);
        state.targets.get_mut(&s::target(1)).unwrap().reached_by.insert(zoneward_base::ids::NodeId([7; 16]));
        assert_eq!(ask(&state, true, &|_| false), vec![], "another node can look");
    }
}
