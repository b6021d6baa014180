//! `checks`: can the backups be read? A check or a drill now, and how often the zone checks automatically.

use std::sync::atomic::Ordering;

use actix_web::web::Data;
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_backup::health::check::CheckDepth;
use zoneward_base::message::Text;
use zoneward_http::api::actions::ChangeBasis;
use zoneward_http::api::actions::check_jobs::{
    self, CheckJob, CheckJobFindings, CheckJobVerdict, ChecksView, DrillableSource,
};
use zoneward_http::api::{Api, Problem};
use zoneward_model::health::audits::AuditPolicy;
use zoneward_ops::text::units::bytes;

use super::{MenuEntry, Page, PageRequest, PageResult};
use crate::widgets::addresses;
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{
    self, ByteProgress, Icon, StatusColor, back, callout, english_sentence, hero, name, named, on_devices, state,
};
use crate::widgets::retry::{self, FormRetry, with_stored};

/// The percentage of all bytes that a quick check reads.
const SAMPLE: f64 = 1.0;
const DAY_S: u32 = 86_400;

#[get("/checks")]
pub async fn show(api: Data<Api>, v: PageRequest) -> PageResult {
    v.show(&api, page(&v, &check_jobs::view(&api).await?, &FormRetry::default())).await
}

#[post("/checks")]
pub async fn act(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    match fields.text("do").as_str() {
        "quick" => check_jobs::begin(&api, CheckDepth::Part(SAMPLE))?,
        "all" => check_jobs::begin(&api, CheckDepth::Everything)?,
        "stop" => check_jobs::stop(&api),
        _ => return Err(Problem::value("/do", "choose one of the options on the page")),
    }
    Ok(v.redirect("checks"))
}

#[post("/checks/audits")]
pub async fn set_audits(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let seconds = |field: &str| {
        fields.text(field).parse().map_err(|_| Problem::value(field, "choose one of the options on the page"))
    };
    let saved = async {
        let every_s = seconds("every_seconds")?;
        let read_s = seconds("read")?;
        let paid_read_s = seconds("paid")?;
        let change = |old| AuditPolicy { every_s, read_s, paid_read_s, ..old };
        check_jobs::set_audits(&api, ChangeBasis::Form(&fields.text("seen")), change).await
    };
    match saved.await {
        Ok(()) => Ok(v.redirect("checks?saved#audits")),
        Err(problem) => v.show(&api, page(&v, &check_jobs::view(&api).await?, &FormRetry::of(fields, problem))).await,
    }
}

fn page(v: &PageRequest, c: &ChecksView, retry: &FormRetry) -> Page {
    let running = c.last.as_ref().filter(|last| last.verdict.is_none());
    let button = |what, label: String, quiet| parts::post(v, "checks", label, quiet, &[("do", what)]);
    let body = html! {
        (back(v, "setup", say!(v, "Setup")))
        (top(v, c.last.as_ref()))
        (retry.notice(v, &["every_seconds"]))
        section #now data-live {
            @if let Some(last) = running {
                @let done = last.progress.done.load(Ordering::Relaxed);
                @let total = last.progress.total.load(Ordering::Relaxed);
                @let progress = ByteProgress { done, total: Some(total).filter(|n| *n > 0), bytes_per_second: 0, seconds_left: None };
                (parts::running(v, "running", html! { (say!(v, "Reading the backups")) }, &progress, button("stop", say!(v, "Stop"), true)))
            } @else {
                @if let Some(verdict) = c.last.as_ref().and_then(|last| last.verdict.as_ref()) { (details(v, verdict)) }
                div.row { (button("quick", say!(v, "Check now"), false)) (button("all", say!(v, "Read all data"), true)) }
                p.hush { (say!(v, "A check confirms that all data is present and reads 1% of it. Reading all data \
                     takes as long as a full restore, and online storage providers may charge for it.")) }
            }
        }
        section #drills data-live { @if !c.drills.is_empty() {
            h2 { (say!(v, "Drills")) a href=(v.to("schedule?new=drills")) { (say!(v, "Schedule drills")) } }
            p.hush { (say!(v, "A drill starts a test instance of a database or virtual machine from its newest \
                 checkpoint, and checks that it works.")) }
            @for source in &c.drills { (drill(v, source)) }
        } }
        section #audits { h2 { (say!(v, "Automatic checks")) } (audits(v, c, retry)) }
    };
    retry.finish(Page::new(MenuEntry::Setup, say!(v, "Checks"), body).busy(running.is_some()))
}

fn top(v: &PageRequest, last: Option<&CheckJob>) -> Html {
    let Some(last) = last else {
        let second =
            say!(v, "Zoneward checks them automatically and repairs what it can. You can also run a check now.");
        return hero(StatusColor::Plain, Icon::Shield, say!(v, "Verify your backups"), second, html! {});
    };
    let (tone, first) = match &last.verdict {
        None => (StatusColor::Plain, say!(v, "Checking the backups")),
        Some(CheckJobVerdict::Checked(found)) if found.has_damage => {
            (StatusColor::Bad, say!(v, "The check found damage"))
        }
        Some(CheckJobVerdict::Checked(found)) if found.count > 0 => {
            (StatusColor::Warn, say!(v, "The check found unresolved issues"))
        }
        Some(CheckJobVerdict::Checked(_)) => (StatusColor::Good, say!(v, "The check found no damage")),
        Some(CheckJobVerdict::Stopped) => (StatusColor::Plain, say!(v, "The check was stopped before it finished")),
        Some(CheckJobVerdict::Failed(_)) => (StatusColor::Bad, say!(v, "The check could not be run")),
    };
    let at = v.when(&last.started_ms);
    let second = match &last.verdict {
        None => say!(v, "Started {at}. You can close this page."),
        Some(CheckJobVerdict::Checked(found)) => {
            say!(v, "Started {at}. Read {n}.", n = bytes(found.bytes_read))
        }
        Some(_) => say!(v, "Started {at}."),
    };
    hero(tone, tone.icon(), first, second, html! {})
}

fn details(v: &PageRequest, verdict: &CheckJobVerdict) -> Html {
    let why = |lines: Vec<&Text>| {
        callout(StatusColor::Bad, html! { @for line in lines { p { (english_sentence(v, line)) } } })
    };
    match verdict {
        CheckJobVerdict::Checked(found) if found.count > 0 || found.unrecorded.is_some() => findings(v, found),
        CheckJobVerdict::Failed(failure) => why([&failure.what].into_iter().chain(&failure.why).collect()),
        _ => html! {},
    }
}

fn findings(v: &PageRequest, found: &CheckJobFindings) -> Html {
    let more = |all: u64, named: usize| html! { @if all > named as u64 { p.hush { (say!(v, "and {n} more", n = all - named as u64)) } } };
    callout(
        if found.has_damage { StatusColor::Bad } else { StatusColor::Warn },
        html! {
            @for (target, what) in &found.named { p { @if let Some(target) = target { strong { (name(target)) } (say!(v, ": ")) } (english_sentence(v, what)) } }
            (more(found.count, found.named.len()))
            @for (path, has_other) in &found.files { p { (named(match has_other {
                true => say!(v, "@ is affected, but another copy is intact."),
                false => say!(v, "@ is affected, and has no other copy."),
            }, &[path])) } }
            (more(found.files_count, found.files.len()))
            @if let Some(why) = &found.unrecorded { p { (say!(v, "The result could not be saved. Run the check again later. ")) (english_sentence(v, why)) } }
            @else if found.has_damage { p { a href=(v.to("recovery#repairs")) { (say!(v, "View repairs")) } } }
        },
    )
}

fn drill(v: &PageRequest, s: &DrillableSource) -> Html {
    html! {
        div.card.last {
            div {
                p { strong { (name(&s.name)) } (on_devices(v, &s.devices)) }
                p { @match &s.last {
                    Some(last) if last.passed => (state(StatusColor::Good, say!(v, "Passed {at}", at = v.when(&last.time)))),
                    Some(last) => (state(StatusColor::Bad, say!(v, "Failed {at}", at = v.when(&last.time)))),
                    None if s.is_stored => (state(StatusColor::Plain, say!(v, "Stored, not yet verified"))),
                    None => (state(StatusColor::Plain, say!(v, "No drill yet"))),
                } }
            }
            @if !s.is_here { p.hush { (say!(v, "To run a drill, open the console on this source's node.")) } }
            @else if s.is_stored {
                (parts::post(v, &addresses::new_job(&s.id), html! { (say!(v, "Run a drill now")) span.unseen { " " (name(&s.name)) } }, true, &[("action", "drill")]))
            }
        }
    }
}

fn audits(v: &PageRequest, c: &ChecksView, retry: &FormRetry) -> Html {
    let every = |seconds: u32| match seconds {
        0 => say!(v, "Never"),
        DAY_S => say!(v, "Every day"),
        _ => say!(v, "Every {span}", span = v.span(seconds.into())),
    };
    let select = |field: Field, name, days: &[u32], set: u32| {
        let options = days.iter().map(|days| ((days * DAY_S).to_string(), every(days * DAY_S))).collect();
        field.select(&with_stored(options, &set.to_string(), every(set)), &retry.value(name, set))
    };
    let fault = retry.plain_fault("every_seconds", say!(v, "Samples must be read at least as often as all data."));
    html! {
        form.card method="post" action=(v.to("checks/audits")) {
            (retry.seen(&c.seen))
            (select(Field::new("every_seconds", say!(v, "Read samples")).fault(fault), "every_seconds", &[1, 7, 30], c.audits.every_s))
            (select(Field::new("read", say!(v, "Read all data on disks and servers")), "read", &[7, 30, 180, 0], c.audits.read_s))
            (select(Field::new("paid", say!(v, "Read all data in S3 buckets")), "paid", &[30, 180, 365, 0], c.audits.paid_read_s))
            p { (say!(v, "A remote target's audit budget can lengthen the intervals that you have not changed. The \
                 target's page shows the actual intervals.")) }
            (retry::save(v))
        }
    }
}

#[cfg(test)]
pub fn examples() -> Vec<super::Example> {
    use zoneward_backup::health::check::CheckProgress;

    use super::Example;
    fn draw(v: &PageRequest, verdict: Option<Option<CheckJobVerdict>>) -> Page {
        let progress = CheckProgress { done: (3 << 30).into(), total: (8 << 30).into(), ..Default::default() };
        let started_ms = v.now_ms - 600_000;
        let source = |is_here| DrillableSource {
            id: "1".into(),
            name: "postgres://shop".into(),
            devices: vec!["nas".into()],
            last: None,
            is_stored: is_here,
            is_here,
        };
        let last = verdict.map(|verdict| CheckJob {
            depth: CheckDepth::Everything,
            started_ms,
            progress: progress.into(),
            verdict,
        });
        let drills = if last.is_none() { vec![source(true), source(false)] } else { Vec::new() };
        page(v, &ChecksView { last, drills, ..Default::default() }, &FormRetry::default())
    }
    fn found(count: u64) -> Option<Option<CheckJobVerdict>> {
        let named = (0..count).map(|_| (Some("usb".into()), "the grace period".into())).collect();
        let files = (0..count).map(|_| ("/srv/photos/lake.jpg".into(), true)).collect();
        let found = CheckJobFindings {
            bytes_read: 8 << 30,
            has_damage: count > 0,
            named,
            count,
            files,
            files_count: 9 * count,
            unrecorded: None,
        };
        Some(Some(CheckJobVerdict::Checked(found)))
    }
    vec![
        Example { name: "checks-empty", draw: |v| draw(v, None) },
        Example { name: "checks-busy", draw: |v| draw(v, Some(None)) },
        Example { name: "checks-good", draw: |v| draw(v, found(0)) },
        Example { name: "checks-bad", draw: |v| draw(v, found(1)) },
    ]
}
