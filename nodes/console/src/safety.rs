//! Safety: the reasons for the ratings, and everything that can be done about them.

#[cfg(test)]
mod examples;

use actix_web::get;
use actix_web::web::Data;
use maud::{Html, html};
use zoneward_http::api::queries::overview::Safety;
use zoneward_http::api::{Api, queries};
use zoneward_ops::health::issues::Severity;
use zoneward_ops::i18n::{self, RatingKind, capital};

#[cfg(test)]
pub use self::examples::examples;
use super::{MenuEntry, Page, PageRequest, PageResult, to_do};
use crate::widgets::frame;
use crate::widgets::parts::{StatusColor, back, verdict};

/// Problems on the page, the worst first. `zoneward status --all` has all.
const SHOWN_MAX: usize = 30;

#[get("/safety")]
pub async fn safety(api: Data<Api>, v: PageRequest) -> PageResult {
    let (safety, top) = queries::overview::safety(&api).await?;
    Ok(frame::show(&api, &v, &top, page(&v, &safety)))
}

fn page(v: &PageRequest, s: &Safety) -> Page {
    let level = s.levels.reliability.number;
    let shown = || s.troubles.iter().take(SHOWN_MAX);
    let (notes, alarms): (Vec<_>, Vec<_>) = shown().partition(|t| t.severity == Severity::Info);
    let cause = s.headline.reason(&s.levels.reliability.cause, &s.levels.availability.cause);
    let is_grave = s.troubles.iter().any(|t| t.trouble.needs_attention());
    let reason = html! { @if cause.is_some() || is_grave { (to_do::reason(v, cause)) } };
    let body = html! {
        (back(v, "", say!(v, "Overview")))
        (verdict(v, s.headline, reason, html! {}))
        section #alarms data-live {
            @if !alarms.is_empty() { h2 { (say!(v, "To do")) } }
            @for trouble in alarms { (to_do::full(v, trouble)) }
        }
        section #advice data-live {
            @if !notes.is_empty() { h2 { (say!(v, "Good to know")) } }
            @for trouble in notes { (to_do::full(v, trouble)) }
            @if s.troubles.len() > SHOWN_MAX { (crate::widgets::parts::command(v, "zoneward status --all")) }
        }
        div #ladders .ladders data-live {
            (ladder(v, RatingKind::Reliability, level))
            (ladder(v, RatingKind::Availability, s.levels.availability.number))
        }
    };
    Page::new(MenuEntry::Home, say!(v, "Safety"), body)
}

fn ladder(v: &PageRequest, which: RatingKind, current: u8) -> Html {
    let (title, letter) = match which {
        RatingKind::Reliability => (say!(v, "Safety rating: what you could lose"), 'R'),
        RatingKind::Availability => (say!(v, "Availability rating: what works now"), 'A'),
    };
    // A single node always has availability 3, and that is no warning.
    let tone = if which == RatingKind::Availability && current == 3 {
        StatusColor::Plain
    } else {
        StatusColor::of_level(current)
    };
    html! {
        section {
            h2 { (title) }
            ol.card.ladder.(tone.class()) {
                @for number in 1..=7 {
                    @let rung = i18n::rung(which, number);
                    li aria-current=[(number == current).then_some("step")] {
                        span translate="no" { (letter) (number) }
                        span {
                            (capital(&v.shown(rung.name)))
                            @if number == current { (say!(v, " · current")) }
                            span.hush { (capital(&v.shown(rung.consequence))) }
                        }
                    }
                }
            }
        }
    }
}
