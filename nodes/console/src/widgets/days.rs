//! The last days as a row of bars. Height and fill show the result, not colour alone.

use maud::{Html, html};
use zoneward_http::api::queries::activity::DayView;
use zoneward_ops::health::activity_log::Outcome;

use crate::PageRequest;

const STEP: usize = 20;
const HEIGHT: usize = 40;

/// The class of a day's bar, its height, and its result in words.
fn bar(v: &PageRequest, day: &DayView) -> (&'static str, usize, String) {
    match day.outcome {
        Some(Outcome::Done) => ("done", 24, say!(v, "backed up")),
        Some(Outcome::Partial) => ("partial", 32, say!(v, "some data was skipped")),
        Some(Outcome::Failed) => ("failed", 38, say!(v, "the backup failed")),
        Some(Outcome::Stopped) | None if day.due => ("none", 38, say!(v, "no backup")),
        Some(Outcome::Stopped) | None => ("before", 4, say!(v, "no backup was due yet")),
    }
}

/// The content of `section.days`.
pub fn strip(v: &PageRequest, days: &[DayView], with_link: bool) -> Html {
    let date = |day: &DayView| day.date.parse().map(|date| v.date(date)).unwrap_or_default();
    let count = |class| days.iter().filter(|day| bar(v, day).0 == class).count();
    let n = days.len();
    let done = count("done");
    let partial = count("partial");
    let missed = count("failed") + count("none");
    // Today counts once it has a backup.
    let counted = done + partial + missed;
    let sum = say!(
        v,
        "Of {days}: {done} backed up, {partial} with skipped data, {missed} without a backup",
        days = v.many(counted as u64, "day", "days")
    );
    html! {
        h2 {
            (say!(v, "Last {n} days"))
            @if with_link { a href=(v.to("activity#past")) { (say!(v, "All backups")) } }
        }
        svg viewBox=(format!("0 0 {} {HEIGHT}", n * STEP)) preserveAspectRatio="none" role="img" aria-label=(sum) {
            @for (i, day) in days.iter().enumerate() {
                @let (class, height, result) = bar(v, day);
                rect class=(class) x=(i * STEP + 2) y=(HEIGHT - 1 - height) width=(STEP - 4) height=(height) rx="2" {
                    title { (say!(v, "{date}: {result}", date = date(day))) }
                }
            }
        }
        p.hush { span { (days.first().map(date).unwrap_or_default()) } span { (say!(v, "today")) } }
        @if partial + missed > 0 { div.hush aria-hidden="true" { (sum) } }
    }
}
