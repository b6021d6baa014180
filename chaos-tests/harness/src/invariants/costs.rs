//! The house has as much data and as much work in each year. So a cost that grows follows the age of the zone.

use super::{Invariant, Violation, broken};
use crate::history::{History, What};
use crate::years::{self, COSTS};

pub const IT: Invariant = Invariant {
    name: "costs",
    holds: "In a house's last year, a night's memory, CPU time, bytes and home are at most twice those of the second, if both have 24 nights.",
    check,
};

/// With fewer nights, raft's log still fills up in the second year, and one prune would decide a mean.
pub const NIGHTS_MIN: usize = 24;

fn check(history: &History) -> Result<(), Violation> {
    let Some(end) = history.events.iter().position(|event| matches!(event.what, What::Aged)) else { return Ok(()) };
    let years = years::of(history);
    let (Some(second), Some(last)) = (years.iter().find(|year| year.number == 2), years.last()) else { return Ok(()) };
    if second.nights.len().min(last.nights.len()) < NIGHTS_MIN {
        return Ok(());
    }
    for cost in COSTS {
        let young = (cost.of)(second);
        let old = (cost.of)(last);
        if old > 2.0 * young {
            return broken(
                &[end],
                format!("{}: {young:.2} in year 2, and {old:.2} in year {}", cost.name, last.number),
            );
        }
    }
    Ok(())
}
