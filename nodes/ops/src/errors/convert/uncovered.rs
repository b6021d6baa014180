//! The failure for a time that no backup or recovery point covers.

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
        (Some(before), Some(after)) => t!("there are no recovery points between {before} and {after}"),
        (Some(before), None) => t!("its recovery points end at {before}"),
        (None, Some(after)) => t!("its recovery points begin at {after}"),
        (None, None) => t!("it has no recovery points"),
    };
    let ways = [
        before.map(|time| t!("nearest earlier time: --at {time}")),
        after.map(|time| t!("nearest later time: --at {time}")),
        Some(match seq {
            Some(seq) => {
                t!("to use the last checkpoint before that time, specify {seq} instead of latest, without --at")
            }
            None => t!("zoneward checkpoints lists the checkpoints"),
        }),
    ];
    Failure::new(table::NOT_COVERED, t!("{path} has no recovery point for {}", exact(at_ms)))
        .why(doubts.iter().take(3).fold(why, |all, doubt| t!("{all}; {}", doubt_text(doubt))))
        .help(Text::join(ways.into_iter().flatten(), "; "))
}
