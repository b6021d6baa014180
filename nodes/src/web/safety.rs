//! Safety: why the levels are as they are, and everything that can be done about it.

use actix_web::get;
use actix_web::web::Data;
use maud::{Markup, html};

use super::parts::{Icon, Tone, back, hero};
use super::{Answer, Entry, Page, Visit, frame, to_do};
use crate::api::ask::overview::Safety;
use crate::api::{Api, ask};
use crate::troubles::{Headline, Severity};
use crate::words::{self, Ladder, capital};

/// Troubles on the page, the worst first. `zoneward status --all` has all.
const SHOWN_MAX: usize = 30;

#[get("/safety")]
pub async fn safety(api: Data<Api>, v: Visit) -> Answer {
    let (safety, top) = ask::overview::safety(&api).await?;
    Ok(frame::show(&api, &v, &top, page(&v, &safety)))
}

fn page(v: &Visit, s: &Safety) -> Page {
    let level = s.levels.reliability.number;
    let shown = || s.troubles.iter().take(SHOWN_MAX);
    let (notes, alarms): (Vec<_>, Vec<_>) = shown().partition(|t| t.severity == Severity::Info);
    let reason = to_do::sentence(v, &words::cause(v.lang, &s.levels.reliability.cause), "");
    let body = html! {
        (back(v, "", say!(v, "Home", "首页")))
        (hero(Tone::of_level(level), Icon::of_level(level), words::headline(v.lang, Headline::Level(level)), reason, html! {}))
        section #alarms data-live {
            @if !alarms.is_empty() { h2 { (say!(v, "To do", "需要处理")) } }
            @for trouble in alarms { (to_do::full(v, trouble)) }
        }
        section #advice data-live {
            @if !notes.is_empty() { h2 { (say!(v, "Good to know", "供您了解")) } }
            @for trouble in notes { (to_do::full(v, trouble)) }
            @if s.troubles.len() > SHOWN_MAX { (super::parts::command(v, "zoneward status --all")) }
        }
        div #ladders .ladders data-live {
            (ladder(v, Ladder::Reliability, level))
            (ladder(v, Ladder::Availability, s.levels.availability.number))
        }
    };
    Page::new(Entry::Home, say!(v, "Safety", "安全状况"), body)
}

fn ladder(v: &Visit, which: Ladder, current: u8) -> Markup {
    let (title, letter) = match which {
        Ladder::Reliability => (say!(v, "Reliability: what a loss would cost", "可靠性：出了事会丢失什么"), 'R'),
        Ladder::Availability => (say!(v, "Availability: what works now", "可用性：现在能做什么"), 'A'),
    };
    // One device is at availability 3 for ever, and that is no warning.
    let tone = if which == Ladder::Availability && current == 3 { Tone::Plain } else { Tone::of_level(current) };
    html! {
        section {
            h2 { (title) }
            ol.card.ladder.(tone.class()) {
                @for number in 1..=7 {
                    @let rung = words::rung(v.lang, which, number);
                    li aria-current=[(number == current).then_some("step")] {
                        span translate="no" { (letter) (number) }
                        span {
                            (capital(rung.name))
                            @if number == current { (say!(v, " · now", " · 当前")) }
                            span.hush { (capital(rung.consequence)) }
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
pub fn examples() -> Vec<super::Example> {
    use std::collections::BTreeMap;

    use zoneward_consensus::levels::Cause;

    use super::home::examples::{level, stale, troubles_of_a_bad_day};
    use crate::api::levels::LevelsView;
    use crate::troubles::{Area, Kind, Subject, Trouble, TroubleView};

    fn draw(v: &Visit, r: (u8, Cause), a: (u8, Cause), troubles: Vec<TroubleView>) -> Page {
        let levels = LevelsView { reliability: level(r.0, r.1), availability: level(a.0, a.1) };
        page(v, &Safety { levels, troubles })
    }
    fn one(cause: Cause) -> Vec<TroubleView> {
        vec![TroubleView::from(&Trouble::new(Kind::Level(cause), Subject::Zone))]
    }
    /// A quarter of all kinds of trouble, with a real reason where they have one.
    fn kinds<const N: usize>(v: &Visit) -> Page {
        const WHY: &str = "the source /srv/photos cannot be read: Permission denied (os error 13)";
        let by_name: BTreeMap<_, _> = crate::troubles::tests::kinds().into_iter().map(|k| (k.name(), k)).collect();
        let view = |kind: Kind| {
            let trouble = Trouble::new(kind, Subject::Device("nas".into()));
            TroubleView::from(&if trouble.kind.area() == Area::Kit { trouble } else { trouble.without_details(WHY) })
        };
        let some: Vec<_> = by_name.into_values().skip(N).step_by(4).map(view).collect();
        assert!(some.len() <= SHOWN_MAX, "the kinds need a further page");
        draw(v, (5, stale()), (5, Cause::OneNode), some)
    }
    const MISSING: Cause = Cause::CopiesMissing { copies: 12, short: false };
    vec![
        super::Example {
            name: "safety-good",
            draw: |v| draw(v, (1, Cause::AllSurvives), (3, Cause::OneNode), one(Cause::OneNode)),
        },
        super::Example { name: "safety-busy", draw: |v| draw(v, (2, MISSING), (2, MISSING), one(MISSING)) },
        super::Example {
            name: "safety-bad",
            draw: |v| draw(v, (5, stale()), (5, Cause::OneNode), troubles_of_a_bad_day()),
        },
        super::Example { name: "safety-kinds-1-bad", draw: kinds::<0> },
        super::Example { name: "safety-kinds-2-bad", draw: kinds::<1> },
        super::Example { name: "safety-kinds-3-bad", draw: kinds::<2> },
        super::Example { name: "safety-kinds-4-bad", draw: kinds::<3> },
    ]
}
