//! Activity: what runs now, what comes next, and what happened.

mod backup;
#[cfg(test)]
pub mod examples;
mod retention;

use actix_web::http::StatusCode;
use actix_web::web::{Data, Path, ServiceConfig};
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_base::message::Text;
use zoneward_http::api::actions::backups::NewCheckpoint;
use zoneward_http::api::queries::activity::{ActivityView, DAYS, PastView};
use zoneward_http::api::routes::schedules::ScheduleView;
use zoneward_http::api::{Api, actions, queries};
use zoneward_ops::Caller;
use zoneward_ops::health::activity_log::{ActivityEvent, Outcome};
use zoneward_ops::health::issues::{Headline, sentences};
use zoneward_ops::text::units::bytes;
use zoneward_sectors::ids::CheckpointId;

use super::{MenuEntry, Page, PageRequest, PageResult, pause};
use crate::widgets::form::Fields;
use crate::widgets::parts::{StatusColor, english, heading, name, named, on_devices, post, state};
use crate::widgets::work::ReasonDetail;
use crate::widgets::{days, work};

/// Cards for steps outside backups.
const STEPS_MAX: usize = 8;

pub fn configure(config: &mut ServiceConfig) {
    config.service(list).service(one).service(begin).service(stop).service(retention::change);
    config.service(pause::pause).service(pause::resume);
}

#[get("/activity")]
async fn list(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let activity = queries::activity::activity(&api, DAYS, fields.text("skip").parse().unwrap_or(0)).await?;
    v.show(&api, page(&v, &activity)).await
}

#[get("/activity/{id}")]
async fn one(api: Data<Api>, v: PageRequest, id: Path<String>) -> PageResult {
    v.show(&api, backup::page(&v, &queries::activity::backup(&api, &id).await?)).await
}

#[post("/backups")]
async fn begin(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let sources: Vec<_> = Some(fields.text("source")).into_iter().filter(|id| !id.is_empty()).collect();
    let back = if sources.is_empty() { "" } else { "activity" };
    match actions::backups::begin(
        &api,
        Caller::Browser,
        CheckpointId::random(),
        &NewCheckpoint { sources, ..NewCheckpoint::default() },
    )
    .await
    {
        Ok(_) => Ok(v.redirect(back)),
        // A second click, or a schedule that came first: the page shows the backup that is in the way.
        Err(problem) if problem.status == StatusCode::CONFLICT && api.node.cluster.view().running().is_some() => {
            Ok(v.redirect("activity"))
        }
        Err(problem) => Err(problem),
    }
}

#[post("/activity/{id}/stop")]
async fn stop(api: Data<Api>, v: PageRequest, id: Path<String>) -> PageResult {
    match actions::backups::stop(&api, Caller::Browser, &id).await {
        // It ended before the click arrived, and the list says how.
        Err(problem) if problem.status != StatusCode::CONFLICT => Err(problem),
        _ => Ok(v.redirect("activity")),
    }
}

fn stop_button(v: &PageRequest, id: &str) -> Html {
    html! { form method="post" action=(v.to(format!("activity/{id}/stop"))) { button.quiet.small { (say!(v, "Stop")) } } }
}

fn page(v: &PageRequest, a: &ActivityView) -> Page {
    let has_job = a.jobs.iter().any(|job| !job.state.is_over());
    let busy = has_job || !(a.running.is_empty() && a.restoring.is_empty() && a.other_steps.is_empty());
    let first = match (a.running.len(), a.restoring.len()) {
        (0, 0) if has_job => say!(v, "A job is running"),
        (0, 0) if busy => say!(v, "Maintenance of the copies is running"),
        (0, 0) => say!(v, "Nothing is running"),
        (0, _) => say!(v, "Files are being restored"),
        (1, _) if a.running.iter().all(work::is_waiting) => say!(v, "A backup is waiting"),
        (1, _) if a.running.iter().all(work::is_stalled) => say!(v, "A backup has stalled"),
        (1, _) => say!(v, "A backup is running"),
        (n, _) => say!(v, "{n} backups are running"),
    };
    let body = html! {
        (heading(first, next(v, &a.schedules)))
        section #now data-live {
            (pause::notes(v, &a.holds, "activity"))
            @for b in &a.running {
                (work::backup(v, b, ReasonDetail::Whole, html! { div.row { (work::details(v, &format!("activity/{}", b.id))) (stop_button(v, &b.id)) } }))
            }
            @for restore in &a.restoring { (work::restore(v, restore)) }
            (super::jobs::list(v, &a.jobs, None))
            @for step in a.other_steps.iter().take(STEPS_MAX) { (work::step(v, step)) }
            div.row {
                @if a.running.is_empty() {
                    (post(v, "backups", say!(v, "Back up now"), true, &[]))
                    a.button.quiet href=(v.to("checks")) { (say!(v, "Check the backups")) }
                }
                (pause::button(v, &a.holds, "activity"))
            }
        }
        section #days .days data-live { @if !a.past.is_empty() { (days::strip(v, &a.days, false)) } }
        section #past data-live {
            h2 { (say!(v, "History")) }
            @if a.past.is_empty() {
                p.hush { (say!(v, "Every backup, restore and repair is listed here for 400 days.")) }
            } @else {
                table {
                    thead { tr {
                        th scope="col" { (say!(v, "Event")) }
                        th.wide scope="col" { (say!(v, "Result")) }
                        th scope="col" { (say!(v, "When")) }
                    } }
                    tbody { @for line in &a.past { (row(v, line)) } }
                }
            }
            @if let Some(skip) = a.older { p { a href=(v.to(format!("activity?skip={skip}#past"))) { (say!(v, "Older")) } } }
        }
    };
    Page::new(MenuEntry::Activity, say!(v, "Activity"), body).busy(busy)
}

/// When the next backup runs, or what it waits for.
fn next(v: &PageRequest, schedules: &[ScheduleView]) -> Html {
    let first = |state: &str| schedules.iter().filter(|s| s.state == state && s.drill.is_none()).min_by_key(|s| &s.at);
    let when = |s: &ScheduleView| s.at.as_ref().map(|at| v.when(at)).unwrap_or_default();
    html! {
        @if let Some(s) = first("unreadable") {
            (say!(v, "A schedule cannot be read: ")) (english(v, s.why.clone().unwrap_or_default()))
        } @else if let Some(s) = first("waits") {
            (say!(v, "The next backup was due {at}. It is waiting {why}.", at = when(s), why = waits_for(v, s)))
        } @else if first("begins").is_some() {
            (say!(v, "The next backup is about to start."))
        } @else if let Some(s) = first("next") {
            (say!(v, "The next scheduled backup starts {at}.", at = when(s)))
        } @else {
            (say!(v, "No backup is scheduled. ")) a href=(v.to("setup")) { (say!(v, "Set a time")) }
        }
    }
}

fn waits_for(v: &PageRequest, s: &ScheduleView) -> String {
    match s.why.as_ref().map(Text::english).unwrap_or_default() {
        "running" => say!(v, "for the current backup to finish"),
        "maintenance" => say!(v, "for a rollback to finish"),
        "window" => say!(v, "for its time window"),
        "sources" => say!(v, "for a folder to back up"),
        "pause" => say!(v, "for the end of the pause"),
        "idle" => say!(v, "for the nodes to be idle"),
        _ => say!(v, "for a node that is online, can reach a target, and is not on battery or a metered connection"),
    }
}

fn outcome(v: &PageRequest, outcome: Outcome) -> Html {
    match outcome {
        Outcome::Done => state(StatusColor::Good, say!(v, "Done")),
        Outcome::Partial => state(StatusColor::Warn, say!(v, "Incomplete")),
        Outcome::Stopped => state(StatusColor::Plain, say!(v, "Stopped")),
        Outcome::Failed => state(StatusColor::Bad, say!(v, "Failed")),
    }
}

fn row(v: &PageRequest, line: &PastView) -> Html {
    let files = |n: u64| v.many(n, "file", "files");
    let (what, note, result, page) = match &line.event {
        ActivityEvent::Backup {
            id,
            outcome: ended,
            sources,
            others,
            devices,
            files: n,
            bytes: len,
            unread,
            refused,
            ..
        } => {
            let note = match (ended, unread, refused) {
                (Outcome::Stopped, ..) => String::new(),
                (_, 0, 0) if *n == 0 && *len > 0 => {
                    say!(v, "no new files, {len} stored again", len = bytes(*len))
                }
                (_, 0, 0) if *n == 0 => say!(v, "no new files"),
                (_, 0, 0) => {
                    let n = v.many(*n, "file or folder", "files and folders");
                    say!(v, "{n} new or changed, {len}", n = n, len = bytes(*len))
                }
                (_, _, 0) => say!(v, "{n} could not be read", n = files(*unread)),
                _ => say!(v, "{n} skipped", n = v.many(*refused, "source", "sources")),
            };
            let what =
                html! { (say!(v, "Backup of ")) (work::names(v, sources.iter(), *others)) (on_devices(v, devices)) };
            let result = match line.encrypted_files {
                true => state(StatusColor::Bad, say!(v, "Has encrypted files")),
                false => outcome(v, *ended),
            };
            (what, html! { (note) }, result, Some(format!("activity/{id}")))
        }
        ActivityEvent::Restore { id, outcome: ended, files: n, bytes: len } => {
            let note = say!(v, "{n}, {len}", n = files(*n), len = bytes(*len));
            (html! { (say!(v, "Restore")) }, html! { (note) }, outcome(v, *ended), Some(format!("restores/{id}")))
        }
        ActivityEvent::Repair { target, target_name, copies } => {
            let what = named(say!(v, "Damage on @"), &[target_name]);
            let note = say!(v, "{n} recreated", n = v.many(*copies, "copy", "copies"));
            (what, html! { (note) }, state(StatusColor::Good, say!(v, "Repaired")), Some(format!("targets/{target}")))
        }
        ActivityEvent::Level { to, .. } => {
            let what = html! { (say!(v, "Safety rating changed")) };
            let result = state(StatusColor::of_level(*to), say!(v, "Rating {to}"));
            (what, html! { (v.shown(sentences::headline(Headline::Level(*to)))) }, result, None)
        }
        ActivityEvent::SignIn { browser } => {
            (html! { (say!(v, "A browser signed in")) }, name(browser), html! {}, None)
        }
        ActivityEvent::Lock { browser } => (html! { (say!(v, "A browser was locked")) }, name(browser), html! {}, None),
    };
    let page = if line.kept { page } else { None };
    html! {
        tr {
            th scope="row" {
                @match page { Some(page) => a href=(v.to(page)) { (what) }, None => (what) }
                span.hush { (note) }
                span.narrow { (result) }
            }
            td.wide { (result) }
            td { (v.moment(&line.at)) }
        }
    }
}
