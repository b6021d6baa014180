//! Audits of a target in the house. Reading is free there, but each audit wakes a disk.
//!
//! So all copies are audited in one round when the first of them is due. A backup within half a day of that time begins
//! the round, because the disk is spinning then. No record says that a round is under way: the copy that began it is
//! audited last, and keeps it open until then.

use zoneward_base::ids::CopyId;

use super::Depth;
use crate::model::{Copy, State, Target};
use crate::work::Work;

/// A round moves by this part of its period to meet a backup: half a day of a week.
const SLACK_PART: u64 = 14;

pub(super) fn due(state: &State, target: &Target, copies: &[&Copy], now_ms: u64) -> Vec<(CopyId, Depth)> {
    let audits = &state.policy.audits;
    let every_ms = audits.samples().ms;
    let readings = audits.readings(target);
    let read_by_ms = |c: &Copy| readings.map_or(u64::MAX, |period| c.read_or_written_ms() + period.ms);
    let due_ms = |c: &Copy| read_by_ms(c).min(c.proved_ms() + every_ms);
    let slack_ms = every_ms / SLACK_PART;
    let audit =
        |c: &Copy, next_round_ms: u64| (c.id, if read_by_ms(c) < next_round_ms { Depth::WHOLE } else { Depth::Sample });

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
    round.retain(|c| {
        // `skip_unrecorded_keys` counts on half a period between two challenges.
        let rest_ms = if c.stripes.is_some() { every_ms / 2 } else { 0 };
        c.proved_ms() + rest_ms < opens_ms || read_by_ms(c) < next_round_ms || due_ms(c) <= now_ms
    });
    round.sort_by_key(|c| (due_ms(c), c.id));
    // A disk that is seldom attached may never see the end of a round.
    if now_ms < first_ms + every_ms && !round.is_empty() {
        round.rotate_left(1);
    }
    due.extend(round.into_iter().map(|c| audit(c, next_round_ms)));
    due
}

/// True while a backup may be writing to the target.
fn is_written_to(state: &State, target: &Target) -> bool {
    state.leases.values().flat_map(|lease| &lease.work).any(|work| match work {
        Work::Pack { .. } => true,
        Work::Audit { .. } => false,
        other => other.target() == Some(target.id),
    })
}
