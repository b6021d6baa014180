//! On a distant target, each byte that an audit downloads costs money or a friend's bandwidth. So audits are
//! rate-limited.
//!
//! The target has a monthly budget, half for samples and half for full readings. Each half serves a queue, the oldest
//! copy first. An audit is due only if its estimated cost fits beside the bytes in the [ledger](super::ledger). Nothing
//! overtakes the head of a queue, so a large copy cannot starve: it is read in pieces, or saved up for.

use zoneward_base::ids::CopyId;
use zoneward_base::limits::SEGMENT_LEN;

use super::ledger::MONTH_DAYS;
use super::{AuditDepth, AuditPace, AuditPeriod, SAMPLES};
use crate::health::safety_rating::DAY_MS;
use crate::planning::failure_domains::{host_of, is_on_lan, is_site_domain};
use crate::records::{Copy, CopyState, State, TargetRecord};

/// The default budget is this fraction of the stored bytes, and at least [`DEFAULT_MIN`].
const DEFAULT_PART: u64 = 12;
const DEFAULT_MIN: u64 = 1 << 30;
/// The least budget that can be set. Each half must hold a sample of the largest sector.
pub const BUDGET_MIN: u64 = 64 << 20;
/// The daily limit is this fraction of a half, and at least half of [`DEFAULT_MIN`]. No audit begins after it is
/// reached.
const DAY_PART: u64 = 8;
/// Copies fall due only so many times in a period, and share their commands: every six hours of a week.
const STEPS: u64 = 28;
const MONTH_MS: u64 = MONTH_DAYS * DAY_MS;
const SEGMENT: u64 = SEGMENT_LEN as u64;
/// A copy up to this length is read whole by each sample.
const SAMPLE_LEN: u64 = SAMPLES * SEGMENT;

/// True if a target has a budget. Only the records decide, so that all nodes agree.
pub fn applies_to(target: &TargetRecord) -> bool {
    if target.terms.audit_bytes.is_some() {
        return true;
    }
    if target.is_disk() {
        return false;
    }
    if let Some(domain) = &target.domain {
        return !is_site_domain(domain);
    }
    // The host in such a URL only names a remote.
    if target.url.starts_with("rclone:") {
        return true;
    }
    match host_of(&target.url) {
        Some(host) => !is_on_lan(&host),
        None => true,
    }
}

/// The bytes that an audit reads beside its segments: seek table and index, header and trailer, leaves and tags.
pub(super) fn opening_cost(copy: &Copy) -> u64 {
    2 * copy.stored_len.min(2 * SEGMENT) + (16 << 10) + copy.stored_len / 8192
}

pub(super) fn sample_cost(copy: &Copy) -> u64 {
    opening_cost(copy) + copy.stored_len.min(SAMPLE_LEN)
}

/// The cost of reading a copy from this segment to its end.
fn reading_cost(copy: &Copy, from: u64) -> u64 {
    opening_cost(copy) + copy.stored_len.saturating_sub(from.saturating_mul(SEGMENT))
}

/// The time in which `half` a month pays for `cost`.
fn time_to_pay_ms(cost: u64, half: u64) -> u64 {
    cost.saturating_mul(MONTH_DAYS).div_ceil(half).min(u32::MAX.into()) * DAY_MS
}

/// The part of one half that is still free.
struct Allowance {
    month: u64,
    today: u64,
}

impl Allowance {
    fn new(half: Option<u64>, month: u64, today: u64) -> Self {
        let Some(half) = half else { return Self { month: u64::MAX, today: u64::MAX } };
        let daily = (half / DAY_PART).max(DEFAULT_MIN / 2);
        Self { month: half.saturating_sub(month), today: daily.saturating_sub(today) }
    }

    fn left(&self) -> u64 {
        if self.today == 0 { 0 } else { self.month }
    }

    /// Takes a cost, if it fits. After one that does not, nothing fits.
    fn take(&mut self, cost: u64) -> bool {
        let fits = cost <= self.left();
        self.month = self.month.saturating_sub(cost);
        self.today = self.today.saturating_sub(cost);
        fits
    }
}

pub(super) struct AuditBudget<'a> {
    state: &'a State,
    target: &'a TargetRecord,
    copies: &'a [&'a Copy],
    bytes: u64,
}

impl<'a> AuditBudget<'a> {
    pub fn new(state: &'a State, target: &'a TargetRecord, copies: &'a [&'a Copy]) -> Self {
        let stored: u64 = copies.iter().map(|c| c.stored_len).sum();
        let bytes = target.terms.audit_bytes.unwrap_or((stored / DEFAULT_PART).max(DEFAULT_MIN));
        Self { state, target, copies, bytes }
    }

    /// The bytes a month for audits of this period. `None`: the period wins, because a person has set it and no budget.
    fn half(&self, period: AuditPeriod) -> Option<u64> {
        let period_wins = period.is_set && self.target.terms.audit_bytes.is_none();
        if period_wins { None } else { Some((self.bytes / 2).max(1)) }
    }

    /// The real period of audits that cost so much for all copies.
    fn stretched_ms(&self, period: AuditPeriod, cost: u64) -> u64 {
        match self.half(period) {
            Some(half) => period.ms.max(time_to_pay_ms(cost, half)),
            None => period.ms,
        }
    }

    fn is_server(&self) -> bool {
        self.target.url.starts_with("zoneward:")
    }

    /// True if the target can prove that it has the copy by answering a challenge, which costs almost no bytes.
    fn is_provable(&self, copy: &Copy) -> bool {
        let has_unused_challenge = copy.stripes.as_ref().is_some_and(|stripes| stripes.left() > 0);
        self.is_server() && !copy.is_keyless() && has_unused_challenge
    }

    /// The real period of samples, if those copies get them.
    fn sample_every_ms(&self, is_sampled: impl Fn(&Copy) -> bool) -> u64 {
        let cost = self.copies.iter().filter(|c| is_sampled(c)).map(|c| sample_cost(c)).sum();
        self.stretched_ms(self.state.policy.audits.samples(), cost)
    }

    /// The audits that are due and paid for. A copy may come twice; then the first counts.
    pub fn due(&self, now_ms: u64) -> Vec<(CopyId, AuditDepth)> {
        let audits = &self.state.policy.audits;
        let ledger = &self.target.audit_ledger;
        let month = ledger.spent(MONTH_DAYS, now_ms);
        let today = ledger.spent(1, now_ms);
        let mut due = Vec::new();
        if let Some(period) = audits.readings(self.target) {
            let for_readings = Allowance::new(self.half(period), month.readings, today.readings);
            due = self.readings(period, for_readings, now_ms);
        }
        let for_samples = Allowance::new(self.half(audits.samples()), month.samples, today.samples);
        due.extend(self.samples(for_samples, now_ms));
        due
    }

    /// True if a period since `last_ms` is over. Its end is rounded down to one of the [`STEPS`].
    fn is_past(&self, last_ms: u64, period_ms: u64, now_ms: u64) -> bool {
        let step_ms = (self.state.policy.audits.samples().ms / STEPS).max(1);
        (last_ms + period_ms) / step_ms * step_ms <= now_ms
    }

    fn readings(&self, period: AuditPeriod, mut allowance: Allowance, now_ms: u64) -> Vec<(CopyId, AuditDepth)> {
        let half = self.half(period);
        let mut queue = self.copies.to_vec();
        queue.retain(|c| self.is_past(c.read_or_written_ms(), period.ms, now_ms));
        queue.sort_by_key(|c| (c.read_or_written_ms(), c.id));
        // A later reading would move the bookmark off the position that failed.
        let has_failed_midway =
            |copy: &&Copy| copy.silent.is_some() && self.target.audit_ledger.left_at(copy).is_some();
        if let Some(at) = queue.iter().position(has_failed_midway) {
            queue.truncate(at + 1);
        }
        let mut due = Vec::new();
        for copy in queue {
            let from = self.target.audit_ledger.left_at(copy).unwrap_or(0);
            let left = allowance.left();
            let fits = allowance.take(reading_cost(copy, from));
            let awaits_retry = self.state.policy.audits.retry_ms(copy).is_some_and(|at_ms| now_ms < at_ms);
            if awaits_retry {
                continue;
            }
            if !fits && let Some(half) = half {
                if let Some(depth) = self.oversized(copy, left, half, now_ms) {
                    due.push((copy.id, depth));
                }
                break;
            }
            due.push((copy.id, AuditDepth::Full { from, to: u64::MAX }));
        }
        due
    }

    /// The reading of a copy that costs more than is `left`, unless it has to wait.
    fn oversized(&self, copy: &Copy, left: u64, half: u64, now_ms: u64) -> Option<AuditDepth> {
        let begun = self.target.audit_ledger.left_at(copy);
        let from = begun.unwrap_or(0);
        let piece = |segments: u64| AuditDepth::Full { from, to: from.saturating_add(segments) };
        if begun.is_some() && copy.silent.is_some() {
            // Only rereading the failed part can clear the copy.
            return Some(piece(1));
        }
        let cost = reading_cost(copy, from);
        // A node may be able to verify a copy without a key only as a whole.
        if copy.is_keyless() {
            let large = self.copies.iter().filter(|c| c.stored_len > SAMPLE_LEN);
            let saving_since_ms = large.filter_map(|c| c.read_ms).fold(copy.stored_ms, u64::max);
            let is_saved = left == half && saving_since_ms + time_to_pay_ms(cost, half) <= now_ms;
            return if is_saved { Some(piece(u64::MAX)) } else { None };
        }
        // Only a reading in one go yields new answers for proofs.
        if self.is_server() && from == 0 && cost <= half {
            return None;
        }
        let segments = left.saturating_sub(opening_cost(copy)) / SEGMENT;
        if segments >= SAMPLES { Some(piece(segments)) } else { None }
    }

    fn samples(&self, mut allowance: Allowance, now_ms: u64) -> Vec<(CopyId, AuditDepth)> {
        let audits = &self.state.policy.audits;
        let wanted_ms = audits.samples().ms;
        let is_ample = self.sample_every_ms(|_| true) == wanted_ms;
        let every_ms = self.sample_every_ms(|c| !self.is_provable(c));
        let is_unreached = self.target.reached_by.is_empty();
        let is_dead = is_unreached && self.has_lost_by_silence();
        let mut queue = self.copies.to_vec();
        queue.retain(|c| match audits.retry_ms(c) {
            Some(at_ms) => at_ms <= now_ms,
            None => self.is_past(c.proved_ms(), wanted_ms, now_ms),
        });
        queue.sort_by_key(|c| (c.proved_ms(), c.id));
        // Whatever the budget, one copy finds out whether a target is gone for good. Then all follow.
        let mut needs_probe = is_unreached && self.copies.iter().all(|c| c.silent.is_none());
        let mut due = Vec::new();
        for copy in queue {
            let is_silent = copy.silent.is_some();
            let is_provable = self.is_provable(copy);
            let has_turn = if is_provable { is_ample } else { self.is_past(copy.proved_ms(), every_ms, now_ms) };
            let is_in_repair = is_silent && self.state.copies.of(copy.sector).any(|c| c.state == CopyState::Damaged);
            // The sample of a sector in repair is not limited by the budget, and takes nothing from the allowance.
            let is_paid_for = !is_in_repair && has_turn && allowance.take(sample_cost(copy));
            if is_in_repair || is_paid_for {
                due.push((copy.id, AuditDepth::Sample));
            } else if is_provable || is_silent || is_dead || needs_probe {
                due.push((copy.id, AuditDepth::Header));
            }
            needs_probe = false;
        }
        due
    }

    /// True if a copy was abandoned as unresponsive, and the target has served no other since.
    fn has_lost_by_silence(&self) -> bool {
        let proved_ms = self.copies.iter().map(|c| c.proved_ms()).max().unwrap_or(0);
        let lost = self.state.copies.unsettled().filter(|c| c.target == self.target.id && c.state == CopyState::Lost);
        lost.filter_map(|c| c.silent).any(|silent| silent.last_ms > proved_ms)
    }

    /// Stretches the configured periods to fit the budget.
    pub fn slow_down(&self, pace: &mut AuditPace, now_ms: u64) {
        let audits = &self.state.policy.audits;
        let spent = self.target.audit_ledger.spent(MONTH_DAYS, now_ms);
        pace.budget_bytes = Some(self.bytes);
        pace.spent_bytes = Some(spent.total());
        pace.sample_every_ms = self.sample_every_ms(|c| !self.is_provable(c));
        pace.overdue_ms = 2 * pace.sample_every_ms;
        match self.half(audits.samples()) {
            // A sample may have to wait until earlier ones have left the ledger.
            Some(half) if spent.samples > half / 2 || pace.sample_every_ms > audits.samples().ms => {
                pace.overdue_ms += MONTH_MS;
            }
            Some(_) => {}
            None => pace.is_overruled = true,
        }
        if let Some(period) = audits.readings(self.target) {
            let cost = self.copies.iter().map(|c| reading_cost(c, 0)).sum();
            pace.read_every_ms = Some(self.stretched_ms(period, cost));
            if self.half(period).is_none() {
                pace.is_overruled = true;
            }
        }
    }
}
