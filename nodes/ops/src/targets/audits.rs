//! Parses a target's budget for audits, and shows how the target is audited.

use zoneward_base::message::Text;
use zoneward_model::health::audits::AuditPace;
use zoneward_model::health::audits::budget::BUDGET_MIN;
use zoneward_model::health::safety_rating::DAY_MS;

use crate::health::quotas::TermInput;
use crate::text::units::{bytes, parse_size, plural, span, utc_time};

pub fn parse_budget(text: &str) -> Result<TermInput<u64>, Text> {
    if text.is_empty() {
        return Ok(TermInput(None));
    }
    match parse_size(text)? {
        ..BUDGET_MIN => Err(t!("audits need at least {} a month", bytes(BUDGET_MIN))),
        budget => Ok(TermInput(Some(budget))),
    }
}

/// The lines for `target ls`. A target without a budget has none.
pub fn lines(pace: &AuditPace, now_ms: u64) -> Vec<Text> {
    let Some(budget) = pace.budget_bytes.map(bytes) else { return Vec::new() };
    let spent = bytes(pace.spent_bytes.unwrap_or(0));
    let mut lines = vec![t!("audits read {spent} in the last 31 days; the budget is {budget}")];
    if pace.is_overruled {
        lines.push(t!("the audit intervals that you set override this budget"));
    }
    let mut times = vec![t!("each copy is sampled every {}", span(pace.sample_every_ms / 1000))];
    if let Some(every_ms) = pace.read_every_ms {
        times.push(t!("read in full about every {}", span(every_ms / 1000)));
    }
    if let Some(at_ms) = pace.oldest_read_ms {
        let age = plural(now_ms.saturating_sub(at_ms) / DAY_MS, "day", "days");
        times.push(t!("the oldest full read or upload was {age} ago"));
    }
    lines.push(Text::join(times.iter(), "; "));
    lines
}

pub fn json(pace: &AuditPace, is_set: bool) -> serde_json::Value {
    serde_json::json!({
        "budget_bytes": pace.budget_bytes,
        "budget_is_set": is_set,
        "budget_is_overruled": pace.is_overruled,
        "month_bytes": pace.spent_bytes,
        "sample_every_seconds": pace.sample_every_ms / 1000,
        "read_every_seconds": pace.read_every_ms.map(|ms| ms / 1000),
        "oldest_read": pace.oldest_read_ms.map(utc_time),
    })
}
