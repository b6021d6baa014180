//! `rules`: the retention policy. A new policy is saved only after its effect was shown.

use actix_web::web::Data;
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_http::api::actions::{ChangeBasis, retention};
use zoneward_http::api::queries::retention::{FreedSpace, RetentionOverview, RulesChoice, rules, with_freed};
use zoneward_http::api::{Api, Problem};
use zoneward_model::retention::retention_policy::RetentionPolicy;
use zoneward_ops::retention::previous_policy::rules_command;
use zoneward_ops::retention::standard;
use zoneward_ops::text::units::bytes;

use super::up;
use crate::visit::TIMEOUT;
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{self, StatusColor, callout, command, english_sentence, heading, name, on_devices, state};
use crate::widgets::retry::FormRetry;
use crate::{MenuEntry, Page, PageRequest, PageResult};

/// Backups that the preview names, and sources of each.
const ROWS_MAX: usize = 50;
const SOURCES_MAX: usize = 8;
const COUNTS: [&str; 6] = ["last", "hourly", "daily", "weekly", "monthly", "yearly"];

fn counts(r: &RetentionPolicy) -> [u32; 6] {
    [r.last, r.hourly, r.daily, r.weekly, r.monthly, r.yearly]
}

/// The choice of a form. Settings that it does not show stay.
fn typed(fields: &Fields, old: Option<RetentionPolicy>) -> Result<RulesChoice, Problem> {
    if fields.text("keep") == "all" {
        return Ok(RulesChoice { rules: None, auto_prune: fields.has("prune") });
    }
    let n = |field: &str| fields.text(field).parse().map_err(|_| Problem::value(&format!("/{field}"), ""));
    let [last, hourly, daily, weekly, monthly, yearly] = COUNTS.map(n);
    let last = last?;
    let hourly = hourly?;
    let daily = daily?;
    let weekly = weekly?;
    let monthly = monthly?;
    let yearly = yearly?;
    let rules = RetentionPolicy { last, hourly, daily, weekly, monthly, yearly, ..old.unwrap_or_default() };
    match rules.keep_something() {
        true => Ok(RulesChoice { rules: Some(rules), auto_prune: fields.has("prune") }),
        false => Err(Problem::value("/keep", "")),
    }
}

#[get("/rules")]
pub async fn show(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let now = rules(&api, None).await?;
    let (view, retry) = match fields.has("keep").then(|| typed(&fields, now.set.rules.clone())) {
        None => (now, FormRetry::default()),
        Some(Ok(tried)) => (rules(&api, Some(tried)).await?, FormRetry::default()),
        Some(Err(problem)) => (now, FormRetry::of(fields, problem)),
    };
    v.show(&api, page(&v, &with_freed(&api, view, TIMEOUT).await?, &retry)).await
}

#[post("/rules")]
pub async fn save(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let now = rules(&api, None).await?;
    let saved = async {
        retention::set_rules(&api, ChangeBasis::Form(&fields.text("seen")), typed(&fields, now.set.rules.clone())?)
            .await
    };
    match saved.await {
        Ok(()) => Ok(v.redirect("rules?saved")),
        Err(problem) => v.show(&api, page(&v, &now, &FormRetry::of(fields, problem))).await,
    }
}

pub fn summary(v: &PageRequest, rules: Option<&RetentionPolicy>) -> String {
    match rules {
        None => say!(v, "All checkpoints are kept"),
        Some(_) => say!(v, "Only some older checkpoints are kept"),
    }
}

pub fn page(v: &PageRequest, r: &RetentionOverview, retry: &FormRetry) -> Page {
    let second = say!(
        v,
        "A checkpoint is kept if any setting below keeps it. You can undelete a deleted checkpoint for {span}.",
        span = v.span(r.grace_s.into())
    );
    let body = html! {
        (up(v))
        (heading(summary(v, r.set.rules.as_ref()), second))
        @if v.query == "saved" { p role="status" { (state(StatusColor::Good, say!(v, "Saved"))) } }
        (retry.notice(v, &[&COUNTS[..], &["keep"]].concat()))
        (form(v, &r.tried, retry))
        (effect(v, r))
    };
    let waits = !r.going.is_empty() && r.freed.is_none();
    retry.finish(Page { still: !waits, busy: waits, ..Page::new(MenuEntry::Setup, say!(v, "Retention policy"), body) })
}

fn form(v: &PageRequest, choice: &RulesChoice, retry: &FormRetry) -> Html {
    let shown = choice.rules.clone().unwrap_or_else(standard);
    let labels = [
        say!(v, "Most recent"),
        say!(v, "Hourly"),
        say!(v, "Daily"),
        say!(v, "Weekly"),
        say!(v, "Monthly"),
        say!(v, "Yearly"),
    ];
    let ways = [("all".into(), say!(v, "All checkpoints")), ("some".into(), say!(v, "The numbers set below"))];
    html! {
        form.card method="get" action=(v.to("rules#effect")) {
            (Field::new("keep", say!(v, "Keep"))
                .fault(retry.plain_fault("keep", say!(v, "This retention policy would keep no checkpoints.")))
                .select(&ways, &retry.value("keep", if choice.rules.is_some() { "some" } else { "all" })))
            div.fields { @for ((field, label), n) in COUNTS.into_iter().zip(labels).zip(counts(&shown)) {
                (Field::new(field, label).fault(retry.plain_fault(field, say!(v, "Enter a number, or 0."))).input("number", &retry.value(field, n)))
            } }
            @if shown.within_s > 0 { p { (say!(v, "All checkpoints from the last {span} are also kept.", span = v.span(shown.within_s))) } }
            @if !shown.tags.is_empty() { p { (say!(v, "Checkpoints with these tags are also kept: ")) (name(Vec::from_iter(shown.tags.iter().cloned()).join(", "))) } }
            label.tick {
                input type="checkbox" name="prune" checked[retry.is_ticked("prune", "keep", choice.auto_prune)];
                (say!(v, "Prune automatically. This frees all space used by deleted checkpoints, and rewrites some \
                     data on the targets."))
            }
            div { button.quiet { (say!(v, "Preview deletions")) } }
        }
    }
}

fn effect(v: &PageRequest, r: &RetentionOverview) -> Html {
    let backups = |n: u64| v.many(n, "checkpoint", "checkpoints");
    let numbers = counts(&r.tried.rules.clone().unwrap_or_default()).map(|n| n.to_string());
    let mut hidden = vec![("seen", r.seen.as_str()), ("keep", if r.tried.rules.is_some() { "some" } else { "all" })];
    hidden.extend(
        COUNTS.into_iter().zip(numbers.iter().map(String::as_str)).chain(r.tried.auto_prune.then_some(("prune", "on"))),
    );
    html! {
        section #effect {
            h2 { (say!(v, "Would delete {going} and keep {staying}.", going = backups(r.going.len() as u64), staying = backups(r.staying))) }
            @if r.former_s > 0 && !r.going.is_empty() { (callout(StatusColor::Plain, html! {
                p { (say!(v, "The previous retention policy still applies for {span}, in case an intruder made the \
                     change. To skip the wait, run this command and enter the passphrase:", span = v.span(r.former_s))) }
                (command(v, t!("{} --owner", rules_command(r.tried.rules.as_ref()))))
            })) } @else if let Some((n, why)) = &r.waiting { (callout(StatusColor::Warn, html! {
                p { (say!(v, "Without the owner's passphrase, {n} cannot be deleted.", n = backups(*n))) }
                p { (english_sentence(v, why)) }
                (command(v, "zoneward forget --apply --owner"))
            })) }
            @if !r.going.is_empty() {
                p #freed data-live[r.freed.is_none()] { (freed(v, r)) }
                table { tbody { @for b in r.going.iter().take(ROWS_MAX) { tr { th scope="row" {
                    a href=(v.to(format!("activity/{}", b.id))) { (v.moment(&b.started_ms)) } (on_devices(v, &b.devices))
                    span.hush { (name(b.sources[..b.sources.len().min(SOURCES_MAX)].join(", "))) @if b.sources.len() > SOURCES_MAX { ", …" } }
                } } } } }
                @if r.going.len() > ROWS_MAX { p.hush { (say!(v, "and {n} older ones", n = r.going.len() - ROWS_MAX)) } }
            }
            @if r.tried != r.set { div.row {
                (parts::post(v, "rules", say!(v, "Save this policy"), false, &hidden))
                span.hush { (say!(v, "Your changes are not saved yet.")) }
            } }
        }
    }
}

fn freed(v: &PageRequest, r: &RetentionOverview) -> Html {
    let grace = v.span(r.former_s + u64::from(r.grace_s));
    let space = bytes(r.freed.map_or(0, |freed| freed.bytes));
    html! {
        @match r.freed {
            None => (say!(v, "Calculating how much space this frees.")),
            Some(FreedSpace { bytes: 0, may_be_more: true }) => (say!(v, "This node cannot calculate how much space this frees.")),
            Some(FreedSpace { bytes: 0, .. }) => (say!(v, "This frees almost no space, because the remaining checkpoints use the same data.")),
            Some(FreedSpace { may_be_more: true, .. }) => (say!(v, "After {grace}, this frees at least {space} on the targets.")),
            Some(_) => (say!(v, "After {grace}, this frees about {space} on the targets.")),
        }
        @if !r.tried.auto_prune && r.freed.is_some_and(|freed| freed.bytes > 0) {
            (say!(v, " Select “Prune automatically” to free all of it."))
        }
    }
}
