//! Any node may audit a target, so a [budget](super::budget) holds only if the spent bytes are replicated.
//!
//! The ledger is a sliding window of one month, with the bytes that audits have read on each day. It also has a
//! bookmark, so that the full reading of a large copy can be resumed.

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CopyId, TargetId};

use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow};
use crate::health::safety_rating::DAY_MS;
use crate::records::Copy;

/// A budget holds for any window of this many days, and so for a month that begins on any day.
pub const MONTH_DAYS: u64 = 31;

/// Bytes that were read, for each half of a budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpentBudget {
    pub samples: u64,
    pub readings: u64,
}

impl SpentBudget {
    pub fn total(self) -> u64 {
        self.samples.saturating_add(self.readings)
    }

    fn add(&mut self, more: Self) {
        self.samples = self.samples.saturating_add(more.samples);
        self.readings = self.readings.saturating_add(more.readings);
    }
}

/// Where a full reading resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditBookmark {
    pub copy: CopyId,
    /// The first segment not yet verified.
    pub segment: u64,
    /// The copy's [`Copy::read_or_written_ms`]. When that changes, the bookmark is invalid.
    pub after_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditLedger {
    /// Days since 1970 with their bytes; at most [`MONTH_DAYS`].
    days: Vec<(u64, SpentBudget)>,
    bookmark: Option<AuditBookmark>,
}

impl AuditLedger {
    pub fn is_empty(&self) -> bool {
        self.days.is_empty()
    }

    /// The bytes of so many days, of which today is the last.
    pub(super) fn spent(&self, days: u64, now_ms: u64) -> SpentBudget {
        let mut sum = SpentBudget::default();
        for (day, spent) in &self.days {
            if day + days > now_ms / DAY_MS {
                sum.add(*spent);
            }
        }
        sum
    }

    /// The segment at which the full reading of this copy was left.
    pub(super) fn left_at(&self, copy: &Copy) -> Option<u64> {
        let mark = self.bookmark?;
        let is_current = mark.copy == copy.id && mark.after_ms == copy.read_or_written_ms();
        if is_current { Some(mark.segment) } else { None }
    }

    pub(super) fn add(&mut self, at_ms: u64, more: SpentBudget) {
        let today = at_ms / DAY_MS;
        self.days.retain(|(day, _)| day + MONTH_DAYS > today);
        match self.days.iter_mut().find(|(day, _)| *day == today) {
            Some((_, spent)) => spent.add(more),
            None => self.days.push((today, more)),
        }
    }

    /// Moves the bytes of later days to today, after a clock was ahead. True if there were any.
    pub(crate) fn redate(&mut self, now_ms: u64) -> bool {
        let ahead = Vec::from_iter(self.days.extract_if(.., |(day, _)| *day > now_ms / DAY_MS));
        for (_, spent) in &ahead {
            self.add(now_ms, *spent);
        }
        !ahead.is_empty()
    }
}

pub(crate) fn count(
    change: &mut StateChange<'_>,
    target: TargetId,
    spent: SpentBudget,
    bookmark: Option<AuditBookmark>,
) -> ApplyResult {
    let ledger = &mut change.state.targets.get_mut(&target).ok_or(Refusal::Unknown("the target"))?.audit_ledger;
    ledger.add(change.now, spent);
    ledger.bookmark = bookmark.or(ledger.bookmark);
    change.rows.insert(StateRow::Target(target));
    Ok(())
}
