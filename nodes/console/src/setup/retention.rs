//! `rules`: the retention policy of the zone, or with `source` of one source. A new policy is saved only after its effect was shown.

use actix_web::web::Data;
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_http::api::actions::{ChangeBasis, retention};
use zoneward_http::api::queries::retention::{FreedSpace, RetentionOverview, RulesChoice, rules, with_freed};
use zoneward_http::api::{Api, Problem};
use zoneward_model::retention::retention_policy::RetentionPolicy;
use zoneward_ops::Caller;
use zoneward_ops::retention::standard;
use zoneward_ops::text::units::bytes;

use super::up;
use crate::visit::TIMEOUT;
use crate::widgets::addresses;
use crate::widgets::form::{Field, Fields, exact};
use crate::widgets::parts::{
    self, StatusColor, callout, command, english_sentence, heading, name, named, on_devices, state,
};
use crate::widgets::retry::FormRetry;
use crate::{MenuEntry, Page, PageRequest, PageResult, history};

/// Backups that the preview names, and sources of each.
const ROWS_MAX: usize = 50;
const SOURCES_MAX: usize = 8;
const COUNTS: [&str; 6] = ["last", "hourly", "daily", "weekly", "monthly", "yearly"];

fn counts(r: &RetentionPolicy) -> [u32; 6] {
    [r.last, r.hourly, r.daily, r.weekly, r.monthly, r.yearly]
}

/// The choice of a form. Settings that it does not show stay.
fn typed(fields: &Fields, now: &RetentionOverview) -> Result<RulesChoice, Problem> {
    let auto_prune = if now.source.is_some() { now.set.auto_prune } else { fields.has("prune") };
    let inherits = now.source.is_some() && fields.text("keep") == "zone";
    if inherits || fields.text("keep") == "all" {
        return Ok(RulesChoice { rules: None, inherits, auto_prune });
    }
    let n = |field: &str| fields.text(field).parse().map_err(|_| Problem::value(&format!("/{field}"), ""));
    let [last, hourly, daily, weekly, monthly, yearly] = COUNTS.map(n);
    let last = last?;
    let hourly = hourly?;
    let daily = daily?;
    let weekly = weekly?;
    let monthly = monthly?;
    let yearly = yearly?;
    let rules =
        RetentionPolicy { last, hourly, daily, weekly, monthly, yearly, ..now.set.rules.clone().unwrap_or_default() };
    match rules.keep_something() {
        true => Ok(RulesChoice { rules: Some(rules), inherits, auto_prune }),
        false => Err(Problem::value("/keep", "")),
    }
}

/// The value of the field `keep`.
fn way(choice: &RulesChoice) -> &'static str {
    match choice.rules {
        Some(_) => "some",
        None if choice.inherits => "zone",
        None => "all",
    }
}

#[get("/rules")]
pub async fn show(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let source = exact(&fields, "source");
    let now = rules(&api, source.as_deref(), None).await?;
    let (view, retry) = match fields.has("keep").then(|| typed(&fields, &now)) {
        None => (now, FormRetry::default()),
        Some(Ok(tried)) => (rules(&api, source.as_deref(), Some(tried)).await?, FormRetry::default()),
        Some(Err(problem)) => (now, FormRetry::of(fields, problem)),
    };
    v.show(&api, page(&v, &with_freed(&api, view, TIMEOUT).await?, &retry)).await
}

#[post("/rules")]
pub async fn save(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let now = rules(&api, exact(&fields, "source").as_deref(), None).await?;
    let saved = async {
        let seen = fields.text("seen");
        let choice = typed(&fields, &now)?;
        let Some((id, _)) = &now.source else {
            return retention::set_rules(&api, ChangeBasis::Form(&seen), choice).await.map(|()| "rules?saved".into());
        };
        retention::set_of_source(&api, Caller::Browser, id, ChangeBasis::Form(&seen), choice.of_source()).await?;
        Ok(addresses::source_rules(id) + "&saved")
    };
    match saved.await {
        Ok(to) => Ok(v.redirect(to)),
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
        @if let Some((id, source)) = &r.source {
            (parts::back(v, &addresses::history(id), say!(v, "Version history")))
            (heading(named(say!(v, "Retention policy of @"), &[source]), match way(&r.set) {
                "zone" => say!(v, "This source uses the zone's retention policy."),
                "all" => say!(v, "All versions of this source are kept, regardless of the zone's retention policy."),
                _ => say!(v, "This source has its own retention policy. A version is kept if any setting below keeps it."),
            }))
        } @else { (up(v)) (heading(summary(v, r.set.rules.as_ref()), second)) }
        @if v.query.split('&').any(|pair| pair == "saved") { p role="status" { (state(StatusColor::Good, say!(v, "Saved"))) } }
        (retry.notice(v, &[&COUNTS[..], &["keep"]].concat()))
        (form(v, r, retry))
        @if r.source.is_none() && !r.exempt.is_empty() { section {
            p { (say!(v, "These sources have their own retention policy instead:")) }
            ul.paths { @for (id, source) in &r.exempt { li { a href=(v.to(addresses::source_rules(id))) { (name(source)) } } } }
        } }
        (effect(v, r))
    };
    let waits = !r.selection.is_empty() && r.freed.is_none();
    retry.finish(Page { still: !waits, busy: waits, ..Page::new(MenuEntry::Setup, say!(v, "Retention policy"), body) })
}

fn form(v: &PageRequest, r: &RetentionOverview, retry: &FormRetry) -> Html {
    let choice = &r.tried;
    let shown = choice.rules.clone().unwrap_or_else(standard);
    let labels = [
        say!(v, "Most recent"),
        say!(v, "Hourly"),
        say!(v, "Daily"),
        say!(v, "Weekly"),
        say!(v, "Monthly"),
        say!(v, "Yearly"),
    ];
    let mut ways = match r.source {
        Some(_) => vec![("zone".into(), say!(v, "As in the zone's policy")), ("all".into(), say!(v, "All versions"))],
        None => vec![("all".into(), say!(v, "All checkpoints"))],
    };
    ways.push(("some".into(), say!(v, "The numbers set below")));
    html! {
        form.card method="get" action=(v.to("rules#effect")) {
            (Field::new("keep", say!(v, "Keep"))
                .fault(retry.plain_fault("keep", say!(v, "This retention policy would keep no checkpoints.")))
                .select(&ways, &retry.value("keep", way(choice))))
            div.fields { @for ((field, label), n) in COUNTS.into_iter().zip(labels).zip(counts(&shown)) {
                (Field::new(field, label).fault(retry.plain_fault(field, say!(v, "Enter a number, or 0."))).input("number", &retry.value(field, n)))
            } }
            @if shown.within_s > 0 { p { (say!(v, "All checkpoints from the last {span} are also kept.", span = v.span(shown.within_s))) } }
            @if !shown.tags.is_empty() { p { (say!(v, "Checkpoints with these tags are also kept: ")) (name(Vec::from_iter(shown.tags.iter().cloned()).join(", "))) } }
            @if let Some((id, _)) = &r.source { input type="hidden" name="source" value=(id); } @else { label.tick {
                input type="checkbox" name="prune" checked[retry.is_ticked("prune", "keep", choice.auto_prune)];
                (say!(v, "Prune automatically. This frees all space used by deleted checkpoints, and rewrites some \
                     data on the targets."))
            } }
            div { button.quiet { (say!(v, "Preview deletions")) } }
        }
    }
}

fn effect(v: &PageRequest, r: &RetentionOverview) -> Html {
    let backups = |n: u64| v.many(n, "checkpoint", "checkpoints");
    let numbers = counts(&r.tried.rules.clone().unwrap_or_default()).map(|n| n.to_string());
    let mut hidden = vec![("seen", r.seen.as_str()), ("keep", way(&r.tried))];
    hidden.extend(r.source.as_ref().map(|(id, _)| ("source", id.as_str())));
    let lost = r.loses.iter().map(|loss| loss.versions.len() as u64).sum();
    hidden.extend(
        COUNTS.into_iter().zip(numbers.iter().map(String::as_str)).chain(r.tried.auto_prune.then_some(("prune", "on"))),
    );
    html! {
        section #effect {
            h2 {
                @if r.going.is_empty() && lost > 0 { (say!(v, "Would delete {versions}.", versions = v.many(lost, "version", "versions"))) }
                @else { (say!(v, "Would delete {going} and keep {staying}.", going = backups(r.going.len() as u64), staying = backups(r.staying))) }
            }
            @if r.former_s > 0 && !r.selection.is_empty() { (callout(StatusColor::Plain, html! {
                p { (say!(v, "The previous retention policy still applies for {span}, in case an intruder made the \
                     change. To skip the wait, run this command and enter the passphrase:", span = v.span(r.former_s))) }
                (command(v, t!("{} --owner", r.command)))
            })) } @else if let Some((n, why)) = &r.waiting { (callout(StatusColor::Warn, html! {
                p { (say!(v, "Without the owner's passphrase, {n} cannot be deleted.", n = v.many(*n, "backup", "backups"))) }
                p { (english_sentence(v, why)) }
                (command(v, "zoneward forget --apply --owner"))
            })) }
            @if !r.selection.is_empty() { p #freed data-live[r.freed.is_none()] { (freed(v, r)) } }
            (history::losses(v, &r.loses))
            @if !r.going.is_empty() {
                p { (say!(v, "These checkpoints would be deleted:")) }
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
        @if r.source.is_none() && !r.tried.auto_prune && r.freed.is_some_and(|freed| freed.bytes > 0) {
            (say!(v, " Select “Prune automatically” to free all of it."))
        }
    }
}
