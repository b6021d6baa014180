//! One target: its space, cost and test, and how to pause, evacuate and remove it.

use actix_web::web::{Data, Path};
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_http::api::actions::target_checks::{self, TargetCheck, TargetCheckOutcome};
use zoneward_http::api::actions::targets::TargetPatch;
use zoneward_http::api::actions::{self, ChangeBasis};
use zoneward_http::api::queries::setup::Setup;
use zoneward_http::api::views::TargetView;
use zoneward_http::api::{Api, Problem, queries};
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_ops::text::units::bytes;

use super::target_test::lines;
use super::{states, target_form, up};
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{self, StatusColor, back, callout, english, figure, heading, name, named};
use crate::widgets::retry::FormRetry;
use crate::{MenuEntry, Page, PageRequest, PageResult};

#[get("/targets/{id}")]
pub async fn show(api: Data<Api>, v: PageRequest, id: Path<String>) -> PageResult {
    draw(&api, &v, &id, FormRetry::default()).await
}

pub async fn draw(api: &Data<Api>, v: &PageRequest, id: &str, retry: FormRetry) -> PageResult {
    let setup = queries::setup::setup(api).await?;
    let days = queries::growth::by_day(api, id, v.now_ms);
    v.show(api, page(v, &setup, (setup.target(id)?, &days), target_checks::last_of(api, id).as_ref(), &retry)).await
}

#[post("/targets/{id}/test")]
pub async fn test(api: Data<Api>, v: PageRequest, id: Path<String>) -> PageResult {
    match target_checks::of_known(&api, &id) {
        Ok(_) => Ok(v.redirect(format!("targets/{id}#test"))),
        Err(problem) => draw(&api, &v, &id, FormRetry::of(Fields::default(), problem)).await,
    }
}

/// Pauses or evacuates a target, or ends that.
#[post("/targets/{id}/switch")]
pub async fn switch(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    let flag = |field| fields.text(field).parse().ok();
    let patch = TargetPatch { paused: flag("paused"), evacuating: flag("evacuating"), ..TargetPatch::default() };
    match actions::targets::change(&api, &id, ChangeBasis::Form(&fields.text("seen")), patch).await {
        Ok(_) => Ok(v.redirect(format!("targets/{id}"))),
        Err(problem) => draw(&api, &v, &id, FormRetry::of(fields, problem)).await,
    }
}

#[get("/targets/{id}/remove")]
pub async fn ask_remove(api: Data<Api>, v: PageRequest, id: Path<String>) -> PageResult {
    v.show(&api, removal_page(&v, queries::setup::setup(&api).await?.target(&id)?, &FormRetry::default())).await
}

#[post("/targets/{id}/remove")]
pub async fn remove(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    let setup = queries::setup::setup(&api).await?;
    let t = setup.target(&id)?;
    let removed = match fields.text("confirm") == t.name {
        true => actions::targets::remove(&api, &id, ChangeBasis::Form(&fields.text("seen"))).await,
        false => Err(Problem::value("/confirm", "the target's name is expected")),
    };
    match removed {
        Ok(state) if state.targets.keys().any(|left| left.to_string() == t.id) => {
            Ok(v.redirect(format!("targets/{id}")))
        }
        Ok(_) => Ok(v.redirect("setup")),
        Err(problem) => v.show(&api, removal_page(&v, t, &FormRetry::of(fields, problem))).await,
    }
}

pub fn place(v: &PageRequest, t: &TargetView) -> String {
    match t.place.as_str() {
        "device" => say!(v, "On one of your nodes"),
        "site" => say!(v, "On-site"),
        "elsewhere" => say!(v, "Off-site"),
        _ => say!(v, "Location unknown"),
    }
}

pub fn page(
    v: &PageRequest,
    setup: &Setup,
    (t, days): (&TargetView, &[u64]),
    check: Option<&TargetCheck>,
    retry: &FormRetry,
) -> Page {
    let testing = check.is_some_and(|c| c.state == TargetCheckOutcome::Running);
    let has_failed = check.is_some_and(|c| c.state == TargetCheckOutcome::Failed);
    let body = html! {
        (up(v))
        (states::target(v, setup, t).unless_failed(v, has_failed).hero(&t.name, action(v, t, testing)))
        (retry.notice(v, &["name", "price", "paid_until", "quota", "audit_budget", "swap_every", "place", "credentials"]))
        div #asks .stack data-live { (away(v, t)) (on_trust(v, t)) (states::troubles(v, setup, &t.id)) }
        section #test data-live {
            @if let Some(check) = check { h2 { (say!(v, "Test")) span.hush { (v.moment(&check.started)) } } (lines(v, check)) }
        }
        section #facts data-live { (figures(v, t)) (facts(v, t)) }
        section #growth data-live { (growth_chart(v, t, days)) }
        section #settings { h2 { (say!(v, "Settings")) } (target_form::settings(v, t, retry)) }
        (target_form::new_secrets(v, t, retry))
        section #leaving data-live { h2 { (say!(v, "Pause or remove")) } (pause(v, t)) (leaving(v, setup, t)) }
    };
    retry.finish(Page::new(MenuEntry::Setup, &t.name, body).busy(testing || t.left_to_copy.is_some_and(|n| n > 0)))
}

fn action(v: &PageRequest, t: &TargetView, testing: bool) -> Html {
    html! {
        @if t.left_to_copy == Some(0) { a.button href=(v.to(format!("targets/{}/remove", t.id))) { (say!(v, "Remove the target")) } }
        @else if testing { button disabled { (say!(v, "Testing…")) } }
        @else { (parts::post(v, &format!("targets/{}/test", t.id), say!(v, "Run a test"), t.up, &[])) }
    }
}

fn away(v: &PageRequest, t: &TargetView) -> Html {
    html! {
        @if !t.away.is_empty() && !t.swapped_out {
            (callout(StatusColor::Bad, html! { @for away in &t.away { p { strong { (name(&away.device)) } (say!(v, ": ")) (english(v, &away.why)) } } }))
        }
    }
}

fn on_trust(v: &PageRequest, t: &TargetView) -> Html {
    let text = say!(
        v,
        "You set this target to “Off-site”, but it was detected on-site. If it stays here, change its location below."
    );
    let is_said = target_form::place_of(t.domain.as_deref()) == "elsewhere";
    html! { @if t.is_found_near() && is_said { (callout(StatusColor::Warn, html! { p { (text) } })) } }
}

fn figures(v: &PageRequest, t: &TargetView) -> Html {
    let unknown = || say!(v, "Unknown");
    let growth = t.growth_bytes_per_day.filter(|n| *n > 0).map(|n| say!(v, "Grows by {n} a day", n = bytes(n)));
    let full = t.free_bytes.and(t.full_in_days).map(|n| say!(v, "Full in about {n}", n = v.many(n, "day", "days")));
    // Nothing new goes to it.
    let (growth, full) = if t.evacuating || t.paused { (None, None) } else { (growth, full) };
    let paid = t.paid_until.as_deref().and_then(|at| at.split('T').next()?.parse().ok()).map(|day| v.date(day));
    let cost = t.cost_per_month.as_ref().map(|c| name(format!("{} {}", c.amount, c.currency)));
    html! {
        dl.figures {
            (figure(say!(v, "Stored"), bytes(t.used_bytes), growth.unwrap_or_default()))
            (figure(say!(v, "Free"), t.free_bytes.map_or_else(unknown, bytes), full.unwrap_or_default()))
            @match (cost, paid) {
                (Some(cost), paid) => (figure(say!(v, "Monthly cost"), cost, paid.map(|day| say!(v, "Paid until {day}")).unwrap_or_default())),
                (None, Some(day)) => (figure(say!(v, "Paid until"), day, "")),
                (None, None) => {}
            }
        }
    }
}

fn facts(v: &PageRequest, t: &TargetView) -> Html {
    html! {
        div.card { dl.facts {
            dt { (say!(v, "Address")) } dd { (name(&t.url)) }
            dt { (say!(v, "Location")) } dd { (place(v, t)) }
            @if t.restores.iter().any(|it| it.behind || it.part) {
                dt { (say!(v, "Restorable from this target alone")) }
                dd { @for it in &t.restores {
                    div {
                        (name(&it.source)) " · "
                        @match &it.as_of { Some(at) => (v.moment(at)), None => (say!(v, "No complete checkpoint")) }
                        @if it.part { " · " (say!(v, "Partial")) }
                    }
                } }
            } @else if let Some(at) = &t.whole_as_of {
                dt { (say!(v, "Newest complete checkpoint")) } dd { (v.moment(at)) }
            }
            dt { (say!(v, "Last audit")) }
            dd { @match &t.last_audit { Some(at) => (v.moment(at)), None => (say!(v, "None yet")) } }
            @if let Some(at) = &t.audits.oldest_read {
                dt { (say!(v, "All data written or verified since")) } dd { (v.moment(at)) }
            }
            @if let Some(budget) = t.audits.budget_bytes {
                dt { (say!(v, "Monthly audit budget")) }
                dd {
                    (bytes(budget))
                    @if t.audits.budget_is_overruled { " " (say!(v, "(your configured intervals take precedence)")) }
                }
                @if let Some(spent) = t.audits.month_bytes {
                    dt { (say!(v, "Used in the last 31 days")) } dd { (bytes(spent)) }
                }
                dt { (say!(v, "Sampled every")) } dd { (v.span(t.audits.sample_every_seconds)) }
                @if let Some(seconds) = t.audits.read_every_seconds {
                    dt { (say!(v, "Fully read about every")) } dd { (v.span(seconds)) }
                }
            }
            dt { (say!(v, "Added")) } dd { (v.moment(&t.added)) }
        } }
    }
}

fn set(v: &PageRequest, t: &TargetView, field: &str, on: bool, label: String) -> Html {
    parts::post(v, &format!("targets/{}/switch", t.id), label, true, &[("seen", &t.seen), (field, &on.to_string())])
}

fn pause(v: &PageRequest, t: &TargetView) -> Html {
    let label = if t.paused { say!(v, "Resume") } else { say!(v, "Pause") };
    html! {
        div.card.last {
            p { (say!(v, "No new data is written to a paused target. Its checkpoints are kept.")) }
            (set(v, t, "paused", !t.paused, label))
        }
    }
}

fn leaving(v: &PageRequest, setup: &Setup, t: &TargetView) -> Html {
    let has_other = setup.targets.iter().any(|other| other.id != t.id && !other.paused && !other.evacuating);
    html! {
        div.card.last {
            @if t.evacuating {
                p { (say!(v, "It can be removed once all its copies are on other targets.")) }
                (set(v, t, "evacuating", false, say!(v, "Cancel evacuation")))
            } @else if has_other {
                p { (say!(v, "To remove this target, evacuate it first. This rebuilds its copies on the other targets.")) }
                (set(v, t, "evacuating", true, say!(v, "Evacuate")))
            } @else {
                p { (say!(v, "This target cannot be removed, because no other target can store its copies.")) }
                a.button.quiet href=(v.to("targets/new")) { (say!(v, "Add a target")) }
            }
        }
    }
}

pub fn removal_page(v: &PageRequest, t: &TargetView, retry: &FormRetry) -> Page {
    let effect = say!(
        v,
        "The zone stops tracking the {n} on this target. This cannot be undone. The encrypted files remain there \
         until you delete them.",
        n = bytes(t.used_bytes)
    );
    let effect = match t.left_to_copy {
        Some(0) => say!(v, "All its checkpoints are also on other targets. {effect}"),
        _ => effect,
    };
    let body = html! {
        (back(v, &format!("targets/{}", t.id), name(&t.name)))
        (heading(named(say!(v, "Remove @?"), &[&t.name]), effect))
        (retry.notice(v, &["confirm"]))
        form.card method="post" action=(v.to(format!("targets/{}/remove", t.id))) autocomplete="off" {
            (retry.seen(&t.seen))
            (Field::new("confirm", say!(v, "Enter the target's name to confirm"))
                .fault(retry.plain_fault("confirm", say!(v, "The name does not match.")))
                .input("text", &retry.value("confirm", "")))
            div { button.quiet.danger { (say!(v, "Remove this target")) } }
        }
    };
    retry.finish(Page::new(MenuEntry::Setup, &t.name, body))
}

const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 100.0;
/// The chart looks so many days ahead at most.
const AHEAD_MAX: u64 = 365;
/// Nobody plans beyond so many days.
const PREDICTED_MAX: u64 = 3650;

/// `days` has the bytes of each day until today.
pub fn growth_chart(v: &PageRequest, t: &TargetView, days: &[u64]) -> Html {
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
