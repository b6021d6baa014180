//! Reading from an on-site target is free, but each audit spins up a disk. Audits that are spread over the week would
//! never let it sleep.
//!
//! So all copies are audited in one round when the first of them is due. A backup within half a day of that time begins
//! the round, because the disk is spinning then. No record says that a round is under way: the copy that began it is
//! audited last, and keeps it open until then.

use zoneward_base::ids::CopyId;

use super::AuditDepth;
use crate::planning::work::Work;
use crate::records::{Copy, State, TargetRecord};

/// A round moves by this part of its period to meet a backup: half a day of a week.
const SLACK_PART: u64 = 14;

pub(super) fn due(state: &State, target: &TargetRecord, copies: &[&Copy], now_ms: u64) -> Vec<(CopyId, AuditDepth)> {
    let audits = &state.policy.audits;
    let every_ms = audits.samples().ms;
    let readings = audits.readings(target);
    let slack_ms = every_ms / SLACK_PART;
    let read_by_ms = |copy: &Copy| match readings {
        Some(period) => copy.read_or_written_ms() + period.ms,
        None => u64::MAX,
    };
    let due_ms = |copy: &Copy| read_by_ms(copy).min(copy.proved_ms() + every_ms);
    // A copy is read in full now if that cannot wait for the next round.
    let audit = |copy: &Copy, next_round_ms: u64| {
        let depth = if read_by_ms(copy) < next_round_ms { AuditDepth::WHOLE } else { AuditDepth::Sample };
        (copy.id, depth)
    };

    let mut due = Vec::new();
    let mut round = Vec::new();
    for &copy in copies {
        match audits.retry_ms(copy) {
            Some(at_ms) if at_ms <= now_ms => due.push(audit(copy, now_ms + every_ms)),
            Some(_) => {}
            None => round.push(copy),
        }
    }
    let Some(first_ms) = round.iter().map(|c| due_ms(c)).min() else { return due };
    let opens_ms = first_ms - slack_ms;
    let written_ms = copies.iter().map(|c| c.stored_ms).max().unwrap_or(0);
    let begins_ms = if is_written_to(state, target) {
        first_ms + slack_ms
    } else if written_ms >= opens_ms {
        opens_ms
    } else if written_ms + 2 * slack_ms >= opens_ms {
        // It had a backup the day before, so another one is likely.
        first_ms + slack_ms
    } else {
        first_ms
    };
    if now_ms < begins_ms {
        return due;
    }
    let next_round_ms = (opens_ms + every_ms).max(now_ms);
    round.retain(|copy| {
        // `skip_unrecorded_keys` counts on half a period between two challenges.
        let rest_ms = if copy.stripes.is_some() { every_ms / 2 } else { 0 };
        let was_not_yet_in_round = copy.proved_ms() + rest_ms < opens_ms;
        let needs_full_reading = read_by_ms(copy) < next_round_ms;
        was_not_yet_in_round || needs_full_reading || due_ms(copy) <= now_ms
    });
    round.sort_by_key(|c| (due_ms(c), c.id));
    // The first copy goes last, unless it is a whole period late: a disk that is seldom attached may never finish a
    // round.
    let is_far_overdue = now_ms >= first_ms + every_ms;
    if !is_far_overdue && !round.is_empty() {
        round.rotate_left(1);
    }
    due.extend(round.into_iter().map(|c| audit(c, next_round_ms)));
    due
}

/// True while a backup may be writing to the target.
fn is_written_to(state: &State, target: &TargetRecord) -> bool {
    state.leases.values().flat_map(|lease| &lease.work).any(|work| match work {
        Work::Pack { .. } => true,
        Work::Audit { .. } => false,
        other => other.target() == Some(target.id),
    })
}
