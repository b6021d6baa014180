//! Home: is all safe?

use actix_web::web::{Data, ReqData};
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_http::api::queries::alarms::ransomware::shared_source;
use zoneward_http::api::queries::overview::OverviewView;
use zoneward_http::api::views::SourceView;
use zoneward_http::api::{Api, actions, queries};
use zoneward_http::console_auth::people::PersonRole;
use zoneward_model::health::safety_rating::RatingCause;
use zoneward_ops::health::issues::{Headline, HealthIssueKind, TroubleView, sentences};
use zoneward_ops::i18n::{self, RatingKind};
use zoneward_ops::text::units::bytes;

use super::visit::encoded;
use super::{MenuEntry, Page, PageRequest, PageResult, alarm, pause, plain_language, to_do};
use crate::access::signed_in::SignedIn;
use crate::widgets::form::Fields;
use crate::widgets::parts::{StatusColor, callout, figure, gap, name, on_devices, post, sentence, state, verdict};
use crate::widgets::{days, frame, work};

/// Sources that Home lists. Setup has all.
const SOURCES_MAX: usize = 12;
/// A paid period that ends within this many days matters more than space.
const PAID_DAYS: i64 = 120;

#[get("/")]
pub async fn home(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>) -> PageResult {
    let (mut overview, top) = queries::overview::overview(&api).await?;
    let state = api.node.cluster.view();
    let share = own.share();
    let is_shared = |id: &str| shared_source(&state, &share, id).is_ok();
    overview.sources.retain(|source| is_shared(&source.id));
    overview.alarms.retain(|alarm| alarm.answer.is_none() && is_shared(&alarm.source));
    Ok(frame::show(&api, &v, &top, if v.is_owner() { page(&v, &overview) } else { family_page(&v, &overview) }))
}

#[post("/later")]
pub async fn later(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    actions::snooze::put_off(&api, fields.text("key")).await?;
    Ok(v.redirect(""))
}

/// The cause of the rating that the first line shows.
fn finding(o: &OverviewView) -> Option<&RatingCause> {
    o.headline.reason(&o.reliability.cause, &o.availability.as_ref().unwrap_or(&o.reliability).cause)
}

/// On a bad day, and while nothing is backed up, the cause and its fix are in the first lines, and not again below.
fn cured(o: &OverviewView) -> Option<&TroubleView> {
    let finding = finding(o)?;
    let first = o.to_do.first()?;
    let is_urgent = first.trouble.is_finding(finding) && !o.may_put_off;
    if o.begins_with_cause || is_urgent { Some(first) } else { None }
}

fn action(v: &PageRequest, o: &OverviewView) -> Html {
    let Some(cured) = cured(o) else {
        let is_idle =
            o.can_back_up && o.running.is_empty() && !o.empty && o.availability.as_ref().is_none_or(|a| a.number < 5);
        return html! { @if is_idle { (post(v, "backups", say!(v, "Back up now"), true, &[])) } };
    };
    // No backup helps while none can be made. The button is then that of the blocking problem.
    let first = o.to_do.iter().find(|t| Some(&t.key) == cured.trouble.hindered_by.as_ref()).unwrap_or(cured);
    let details = || html! { a.button href=(v.to("safety")) { (say!(v, "See what to do")) } };
    html! { div.stack { (to_do::button(v, first, false).unwrap_or_else(details)) @if o.may_put_off { (to_do::later(v, first)) } } }
}

fn page(v: &PageRequest, o: &OverviewView) -> Page {
    let level = o.reliability.number;
    let title = v.shown(sentences::headline(o.headline));
    let second = html! {
        (reason(v, o)) (gap(v))
        a href=(v.to("safety")) { (say!(v, "Safety rating {level} of 7 (1 is best)")) }
    };
    let body = html! {
        (verdict(v, o.headline, second, action(v, o)))
        section #not-back data-live { @if !o.not_back.is_empty() { (not_back(v, &o.not_back)) } }
        div #to-do .stack data-live { (things_to_do(v, o)) }
        div #running .stack data-live {
            (pause::notes(v, &o.holds, ""))
            @for backup in &o.running { (work::backup(v, backup, work::ReasonDetail::Plain, work::details(v, &format!("activity/{}", backup.id)))) }
            @for restore in &o.restoring { (work::restore(v, restore)) }
            @if o.holds.is_busy { (pause::button(v, &o.holds, "")) }
        }
        div #find data-live {
            @if !o.empty { (search(v)) }
        }
        div #figures data-live { @if !o.empty { (figures(v, o)) } }
        section #days .days data-live { @if !o.empty { (days::strip(v, &o.days, true)) } }
        section #sources data-live { @if !o.sources.is_empty() { (sources(v, &o.sources)) } }
    };
    Page::new(MenuEntry::Home, title, body).busy(!o.running.is_empty() || !o.restoring.is_empty())
}

fn search(v: &PageRequest) -> Html {
    html! {
        form.find role="search" action=(v.to("files")) {
            input name="q" type="search" required aria-label=(say!(v, "Search all backups for a file"))
                placeholder=(say!(v, "Search files, including deleted ones"));
            input type="hidden" name="deleted" value="1";
            button { (say!(v, "Search")) }
        }
    }
}

/// For members and viewers. Problems name other people's files, so it has none. `o` has only their own sources and
/// alarms.
fn family_page(v: &PageRequest, o: &OverviewView) -> Page {
    let second = match o.headline {
        Headline::Level(..=2) => say!(v, "No action is needed."),
        _ => say!(v, "Contact the person who set up the backups."),
    };
    let body = html! {
        (verdict(v, o.headline, second, html! {}))
        div #alarms .stack data-live { (alarm::notices(v, &o.alarms)) }
        div #find data-live { @if v.role == PersonRole::Member && !o.empty { (search(v)) } }
        section #days .days data-live {
            @if let Some(at) = &o.last_backup { (days::strip(v, &o.days, false)) div { (say!(v, "Last backup: ")) (v.moment(at)) } }
        }
        @if v.role == PersonRole::Member {
            section #sources data-live {
                h2 { (say!(v, "Your folders")) }
                @if o.sources.is_empty() { p.card { (say!(v, "None of your folders are backed up. Ask the owner to add one.")) } }
                @else { (table(v, &o.sources)) }
            }
        }
    };
    Page::new(MenuEntry::Home, v.shown(sentences::headline(o.headline)), body)
}

/// The reason for the first line, unless a box below gives it.
fn why(v: &PageRequest, o: &OverviewView) -> Html {
    let Some(finding) = finding(o) else {
        return html! { @if o.needs_attention { (to_do::reason(v, None)) } };
    };
    match cured(o) {
        Some(cause) if !cause.trouble.is_finding(finding) => {
            let (what, advice) = plain_language::trouble(&cause.trouble);
            let effect = o.effect.as_ref().map(|t| sentences::meanwhile(&plain_language::trouble(t).0));
            html! {
                (sentence(v, &what, cause.subject.name()))
                @for text in advice.iter().chain(&effect) { (gap(v)) (sentence(v, text, "")) }
            }
        }
        None if o.to_do.iter().any(|t| t.trouble.is_finding(finding)) => html! {},
        _ => match plain_language::cause(finding) {
            Some(text) => sentence(v, &text, ""),
            None => to_do::reason(v, Some(finding)),
        },
    }
}

fn reason(v: &PageRequest, o: &OverviewView) -> Html {
    html! {
        span #reason { (why(v, o)) }
        @if o.empty && !o.running.is_empty() {
            (gap(v)) (say!(v, "The first backup is running."))
        } @else if o.empty && !o.can_back_up {
            (gap(v)) (say!(v, "To run backups, you need a source folder and a target."))
        } @else if o.no_sources {
            (gap(v)) (say!(v, "Earlier backups can still be restored."))
        } @else if !o.empty && !o.on_trust.is_empty() {
            (gap(v)) (say!(v, "Marked as off-site by you (not verified): "))
            a href=(v.to("setup#targets")) { (name(o.on_trust.join(", "))) }
            (say!(v, "."))
        }
    }
}

/// The daemon has neither the 24 words nor a person's consent, so the buttons are the assistant's.
fn not_back(v: &PageRequest, rows: &[TroubleView]) -> Html {
    html! {
        h2 { (say!(v, "Not yet restored")) }
        div.card.stack {
            ul.stack { @for row in rows { li { (sentence(v, plain_language::said(&row.trouble).0, row.subject.name())) @if let Some(button) = to_do::button(v, row, true) { div { (button) } } } } }
            p.hush { (say!(v, "To restore each item with a button, open the assistant from the applications menu.")) }
            div { a.button.quiet href=(v.to("safety")) { (say!(v, "Show the commands")) } }
        }
    }
}

fn things_to_do(v: &PageRequest, o: &OverviewView) -> Html {
    // Before the first backup, the first lines ask for a target too.
    let is_reported = |t: &TroubleView| {
        if matches!(t.trouble.kind, HealthIssueKind::MassChange { .. } | HealthIssueKind::MaybeOlder { .. }) {
            return o.alarms.iter().any(|alarm| Some(&alarm.source) == t.subject_id.as_ref());
        }
        cured(o).is_some_and(|cured| {
            cured.key == t.key || o.empty && t.trouble.kind == HealthIssueKind::Level(RatingCause::NoTargets)
        })
    };
    let is_availability_told = o.empty || matches!(o.headline, Headline::Stopped | Headline::Unreadable);
    html! {
        @if let (Some(level), false) = (&o.availability, is_availability_told) {
            @let rung = i18n::rung(RatingKind::Availability, level.number);
            (callout(StatusColor::of_level(level.number), html! { p { strong { (sentence(v, rung.consequence, "")) } } }))
        }
        // An open alarm is shown also if it was deferred, or if other things come first.
        (alarm::notices(v, &o.alarms))
        @for trouble in o.to_do.iter().filter(|t| !is_reported(t)) { (to_do::short(v, trouble, o.may_put_off)) }
        @if o.more_to_do > 0 {
            @let more = v.many(o.more_to_do as u64, "more issue", "more issues");
            p.hush { a href=(v.to("safety")) { (say!(v, "{more} to review")) } }
        }
    }
}

fn figures(v: &PageRequest, o: &OverviewView) -> Html {
    let unknown = || html! { (say!(v, "Unknown")) };
    let b = &o.backlog;
    let since = b.since.as_ref().map(|at| v.when(at)).unwrap_or_default();
    let (waiting, note) = match (b.files, b.unmeasured) {
        _ if o.no_sources => (say!(v, "All changes"), say!(v, "no folders are selected")),
        (0, _) if b.never_stored > 0 => (v.many(b.never_stored, "folder", "folders"), say!(v, "never backed up")),
        (0, 0) if b.since.is_none() => (say!(v, "None overdue"), String::new()),
        (0, 0) => (say!(v, "None overdue"), say!(v, "only changes since {since}")),
        (0, _) => (say!(v, "Not measured"), say!(v, "changes since {since}")),
        (n, _) => {
            let files = v.many(n, "file", "files");
            (bytes(b.bytes), say!(v, "{files} since {since}"))
        }
    };
    let last = o.last_backup.as_ref();
    html! {
        dl.figures {
            (figure(say!(v, "Last backup"), last.map_or_else(unknown, |at| v.moment(at)), last.map(|at| v.ago(at)).unwrap_or_default()))
            (figure(say!(v, "Not backed up yet"), waiting, note))
            @match (o.paid.as_ref().filter(|paid| paid.days <= PAID_DAYS || o.room.is_none()), &o.room) {
                (Some(paid), _) => {
                    @let left = if paid.days < 0 { say!(v, "Expired") } else { v.many(paid.days.unsigned_abs(), "day", "days") };
                    @let note = html! { (name(&paid.target)) (say!(v, ", until {day}", day = v.day(&paid.until))) };
                    (figure(say!(v, "Paid time left"), left, note))
                }
                (None, Some(room)) => {
                    @let note = html! { (say!(v, "free on ")) (name(&room.target)) (say!(v, ", the fullest target")) };
                    (figure(say!(v, "Backup space"), bytes(room.free_bytes), note))
                }
                (None, None) => (figure(say!(v, "Backup space"), unknown(), say!(v, "no target reports its free space"))),
            }
        }
    }
}

fn sources(v: &PageRequest, all: &[SourceView]) -> Html {
    html! {
        h2 { (say!(v, "Backup sources")) a href=(v.to("setup")) { (say!(v, "Change")) } }
        (table(v, all))
        @if all.len() > SOURCES_MAX {
            p.hush { a href=(v.to("setup")) { (say!(v, "All {n} sources", n = all.len())) } }
        }
    }
}

fn table(v: &PageRequest, all: &[SourceView]) -> Html {
    html! {
        table {
            thead { tr {
                th scope="col" { (say!(v, "Source")) }
                th.wide scope="col" { (say!(v, "Last backup")) }
                th.wide scope="col" { (say!(v, "Copies")) }
                th scope="col" { (say!(v, "Size")) }
            } }
            tbody { @for source in all.iter().take(SOURCES_MAX) { (row(v, source)) } }
        }
    }
}

fn row(v: &PageRequest, s: &SourceView) -> Html {
    let last = html! {
        @match &s.last_success {
            Some(at) if s.refused.is_some() => (state(StatusColor::Warn, v.moment(at))),
            Some(at) => (v.moment(at)),
            None => (say!(v, "No backup yet")),
        }
    };
    html! {
        tr {
            th scope="row" {
                a href=(v.to(format!("files?at={}", encoded(&s.name)))) { (name(work::short_name(&s.name))) }
                (on_devices(v, &s.devices))
                span.hush { (name(&s.name)) }
                span.hush.narrow { (last) }
            }
            td.wide.number { (last) }
            td.wide.number { (say!(v, "{n} of {of}", n = s.copies_present.unwrap_or(0), of = s.copies_wanted)) }
            td.number { @if let Some(len) = s.bytes { (bytes(len)) } @else { "–" } }
        }
    }
}

#[cfg(test)]
pub mod examples;
