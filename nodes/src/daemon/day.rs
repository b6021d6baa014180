//! The length of a day, which tests shorten.

use zoneward_model::membership::uptime::DAY_MS;
use zoneward_ops::errors::{Failure, table};

/// The day by which a node judges whether it stays on, and compares its mirrors.
pub(crate) const OF_UPTIME_CLASSES: &str = "ZONEWARD_TEST_DAY_MS";
pub(crate) const OF_NOTICES: &str = "ZONEWARD_TEST_NOTICE_DAY_MS";
/// The console's lock waits 1/96 of this day.
pub(super) const OF_LOCK: &str = "ZONEWARD_TEST_LOCK_DAY_MS";
const DAY_MS_MIN: u64 = 1_000;

pub(crate) fn length_ms(variable: &str) -> Result<u64, Failure> {
    let Some(text) = zoneward_zone::util::test_switch::read(variable) else { return Ok(DAY_MS) };
    text.to_str().and_then(|t| t.parse().ok()).filter(|ms| (DAY_MS_MIN..=DAY_MS).contains(ms)).ok_or_else(|| {
        Failure::new(table::ACTORS_NOT_STARTED, t!("{variable} is not a number between {DAY_MS_MIN} and {DAY_MS}"))
            .help("it is only for tests: unset it")
    })
}
