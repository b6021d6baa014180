//! The reliability and availability levels with their findings, as text and as JSON.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::{Level, NextStep, RatingCause};

use super::HealthIssueKind;
use crate::i18n::{RatingKind, RatingText, alternatives, next, next_commands, rung};

/// A finding in words.
pub fn cause(cause: &RatingCause) -> Text {
    HealthIssueKind::Level(cause.clone()).text("", 0)
}

/// The advice, with the commands to type.
fn advice(what: &NextStep) -> Text {
    let between = if alternatives::of_next(what).is_some() { ", or else " } else { ", then " };
    next(what) + ": " + Text::join(next_commands::commands(what), between)
}

/// A level as lines for a person: number and consequence, why, what to do, what else there is.
pub fn lines(ladder: RatingKind, level: &Level) -> Vec<Text> {
    let number = level.number;
    let RatingText { name, consequence } = rung(ladder, number);
    let title = match ladder {
        RatingKind::Reliability => t!("reliability {number} of 7  {name}: {consequence}"),
        RatingKind::Availability => t!("availability {number} of 7  {name}: {consequence}"),
    };
    let mut out = vec![title, t!("  why   {}", cause(&level.reason)), t!("  do    {}", advice(&level.reason.next()))];
    for f in &level.also {
        out.push(t!("  also  {} → {}", cause(&f.cause), advice(&f.cause.next())));
    }
    out
}

/// A level as JSON; English, as all JSON.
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
