//! A target's growth as a chart, and the day on which it is full.

use maud::{Markup, html};
use zoneward_http::api::views::TargetView;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_ops::text::units::bytes;

use crate::PageRequest;

const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 100.0;
/// The chart looks so many days ahead at most.
const AHEAD_MAX: u64 = 365;
/// Nobody plans beyond so many days.
const PREDICTED_MAX: u64 = 3650;

/// `days` has the bytes of each day until today.
pub fn chart(v: &PageRequest, t: &TargetView, days: &[u64]) -> Markup {
    let &[_, .., today] = days else { return html! {} };
    let past = days.len() as u64 - 1;
    let is_filling = !t.paused && !t.evacuating;
    let full = if is_filling { t.full_in_days } else { None };
    let rate = if is_filling { t.growth_bytes_per_day.unwrap_or(0) } else { 0 };
    let ahead = if rate == 0 { 0 } else { full.unwrap_or(past).min(AHEAD_MAX) };
    let reaches_top = full.is_some_and(|days| days <= AHEAD_MAX);
    let end = match t.free_bytes {
        Some(free) if reaches_top => today.saturating_add(free),
        _ => today.saturating_add(rate.saturating_mul(ahead)),
    };
    let point = |day: u64, len: u64| {
        format!(
            "{:.1},{:.1}",
            day as f64 * WIDTH / (past + ahead) as f64,
            HEIGHT * (1.0 - len as f64 / end.max(1) as f64)
        )
    };
    let stored: Vec<_> = (0..).zip(days).map(|(day, len)| point(day, *len)).collect();
    let day_in = |days: u64| v.day(&(v.now_ms + days * DAY_MS));
    let verdict = match full {
        Some(days @ ..=PREDICTED_MAX) => {
            say!(v, "At this rate, it will be full on {day}.", day = day_in(days))
        }
        Some(_) => say!(v, "At this rate, it has enough space for more than ten years."),
        None if !is_filling || t.growth_bytes_per_day == Some(0) => {
            say!(v, "Usage is not growing at present.")
        }
        None if t.free_bytes.is_none() => {
            say!(v, "Its capacity is unknown. Enter its size below to see when it will be full.")
        }
        None => {
            say!(v, "A forecast of when it will be full appears after four days of backups.")
        }
    };
    let first = v.day(&v.now_ms.saturating_sub(past * DAY_MS));
    let sum = say!(
        v,
        "From {old} on {first} to {new} today",
        old = bytes(days.first().copied().unwrap_or(0)),
        new = bytes(today)
    );
    html! {
        h2 { (say!(v, "Growth")) }
        div.card.growth {
            p { strong { (verdict) } }
            p.hush { (bytes(end)) @if reaches_top { (say!(v, ": full")) } }
            svg viewBox=(format!("0 0 {WIDTH} {HEIGHT}")) preserveAspectRatio="none" role="img" aria-label=(sum) {
                polygon points=(format!("{} {} {}", point(0, 0), stored.join(" "), point(past, 0))) {}
                @if ahead > 0 { polyline points=(format!("{} {}", point(past, today), point(past + ahead, end))) {} }
            }
            p.hush { span { (first) } span { @if ahead > 0 { (day_in(ahead)) } @else { (say!(v, "today")) } } }
            p.hush { (say!(v, "The shaded area shows the data that is stored today, by the date on which it was added.")) }
        }
    }
}
