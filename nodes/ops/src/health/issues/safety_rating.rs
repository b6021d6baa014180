//! The safety and availability ratings with their findings, as text and as JSON.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::{Level, RatingCause};

use super::HealthIssueKind;
use crate::i18n::{RatingKind, RatingText, next, next_commands, rung};

pub fn cause(cause: &RatingCause) -> Text {
    HealthIssueKind::Level(cause.clone()).text("", 0)
}

/// A rating's number, name and consequence.
pub fn title(ladder: RatingKind, level: &Level) -> Text {
    let number = level.number;
    let RatingText { name, consequence } = rung(ladder, number);
    match ladder {
        RatingKind::Reliability => t!("safety rating {number} of 7 (1 is best)  {name}: {consequence}"),
        RatingKind::Availability => t!("availability rating {number} of 7  {name}: {consequence}"),
    }
}

/// A rating as JSON, which is always in English.
pub fn json(ladder: RatingKind, level: &Level) -> serde_json::Value {
    let r = rung(ladder, level.number);
    let act = |c: &RatingCause| next(&c.next());
    let also = level.also.iter().map(|f| {
        serde_json::json!({
            "number": f.number, "reason": cause(&f.cause), "next_action": act(&f.cause),
            "commands": next_commands::commands(&f.cause.next()),
        })
    });
    serde_json::json!({
        "number": level.number, "name": r.name, "consequence": r.consequence, "reason": cause(&level.reason),
        "next_action": act(&level.reason), "commands": next_commands::commands(&level.reason.next()),
        "also": also.collect::<Vec<_>>(),
    })
}
