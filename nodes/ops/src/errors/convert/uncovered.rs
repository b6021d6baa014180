//! The failure for a time that no backup and no moment covers.

use zoneward_base::message::Text;

use super::doubt_text;
use crate::errors::{Failure, table};
use crate::text::time_input::exact;

/// The refusal of a time. `near` are the covered times before and after it, and `seq` is the last backup before it.
pub(super) fn not_covered(
    path: &str,
    at_ms: u64,
    near: [Option<u64>; 2],
    seq: Option<u64>,
    doubts: &[Text],
) -> Failure {
    let [before, after] = near.map(|ms| ms.map(exact));
    let why = match (&before, &after) {
        (Some(before), Some(after)) => t!("there is a gap from {before} to {after}"),
        (Some(before), None) => t!("it is covered only until {before}"),
        (None, Some(after)) => t!("it is covered only from {after}"),
        (None, None) => t!("no moment of it is recorded"),
    };
    let ways = [
        before.map(|time| t!("the nearest time before: --at {time}")),
        after.map(|time| t!("the nearest time after: --at {time}")),
        Some(match seq {
            Some(seq) => t!("for the last backup before, write {seq} in place of latest, without --at"),
            None => t!("zoneward checkpoints lists the backups"),
        }),
    ];
    Failure::new(table::NOT_COVERED, t!("{path} is not covered at {}", exact(at_ms)))
        .why(doubts.iter().take(3).fold(why, |all, doubt| t!("{all}; {}", doubt_text(doubt))))
        .help(Text::join(ways.into_iter().flatten(), "; "))
}
