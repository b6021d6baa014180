//! When backups run: the schedules in words, and a form for the usual ones. Other lines are kept as they are.

use actix_web::web::Data;
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_http::api::actions::schedules::{DrillPlan, NewSchedule};
use zoneward_http::api::actions::{self, ChangeBasis};
use zoneward_http::api::queries::setup::Setup;
use zoneward_http::api::routes::schedules::ScheduleView;
use zoneward_http::api::{Api, Problem, queries};
use zoneward_ops::Caller;

use super::up;
use crate::visit::encoded;
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{self, StatusColor, callout, heading, name, on_devices};
use crate::widgets::retry::{FormRetry, with_stored};
use crate::{MenuEntry, Page, PageRequest, PageResult};

/// The name of the schedule that a zone without one gets.
const FIRST: &str = "daily";

/// A cron line that the form can express.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Recurrence {
    Hourly {
        minute: u8,
    },
    Daily {
        hour: u8,
        minute: u8,
    },
    /// 0 is Sunday.
    Weekly {
        day: u8,
        hour: u8,
        minute: u8,
    },
}

impl Recurrence {
    fn of(cron: &str) -> Option<Self> {
        match cron.split_whitespace().collect::<Vec<_>>()[..] {
            [minute, "*", "*", "*", "*"] => Some(Self::Hourly { minute: minute.parse().ok()? }),
            [minute, hour, "*", "*", "*"] => {
                Some(Self::Daily { hour: hour.parse().ok()?, minute: minute.parse().ok()? })
            }
            [minute, hour, "*", "*", day] => {
                let day = day.parse().ok().filter(|day| *day < 7)?;
                Some(Self::Weekly { day, hour: hour.parse().ok()?, minute: minute.parse().ok()? })
            }
            _ => None,
        }
    }
}

fn weekly(v: &PageRequest, day: u8) -> String {
    let days = say!(v, "Sunday Monday Tuesday Wednesday Thursday Friday Saturday");
    say!(v, "Every {day}", day = days.split(' ').nth(day.into()).unwrap_or_default())
}

fn in_words(v: &PageRequest, s: &ScheduleView) -> Html {
    html! {
        @match Recurrence::of(&s.cron) {
            _ if s.paused => (say!(v, "Manual only")),
            Some(Recurrence::Hourly { .. }) => (say!(v, "Every hour")),
            Some(Recurrence::Daily { hour, minute }) => (say!(v, "Every day at {hour:02}:{minute:02}")),
            Some(Recurrence::Weekly { day, hour, minute }) => (say!(v, "{day} at {hour:02}:{minute:02}", day = weekly(v, day))),
            None => { (say!(v, "Cron expression ")) code translate="no" { (s.cron) } }
        }
    }
}

fn note(v: &PageRequest, s: &ScheduleView) -> Html {
    html! {
        @if s.drill.is_some() { (say!(v, "Drills only, no backups")) " · " }
        @if s.sources.is_empty() { (say!(v, "All sources")) } @else { (v.many(s.sources.len() as u64, "source", "sources")) }
        @if let Some(zone) = &s.time_zone { " · " (name(zone)) }
        @match (s.state.as_str(), &s.at) {
            ("next", Some(at)) => { " · " (say!(v, "next: {at}", at = v.when(at))) }
            ("waits", Some(at)) => { " · " (say!(v, "due since {at}", at = v.when(at))) }
            ("unreadable", _) => { " · " (say!(v, "this expression never triggers")) }
            _ => {}
        }
    }
}

pub fn list(v: &PageRequest, setup: &Setup) -> Html {
    let change = |schedule: &str| {
        html! {
            td { a href=(v.to(format!("schedule?name={}", encoded(schedule)))) { (say!(v, "Change")) span.unseen { " " (name(schedule)) } } }
        }
    };
    let backups: Vec<_> = setup.schedules.iter().filter(|s| !s.paused && s.drill.is_none()).collect();
    let is_left_out =
        |id| !backups.is_empty() && backups.iter().all(|s| !s.sources.is_empty() && !s.sources.contains(id));
    let left_out: Vec<_> = setup.sources.iter().filter(|s| is_left_out(&s.id)).map(|s| s.path.as_str()).collect();
    html! {
        section #schedules data-live {
            h2 { (say!(v, "Backup schedules")) a href=(v.to("schedule?new")) { (say!(v, "Add a schedule")) } }
            table.entries { tbody {
                @for s in &setup.schedules { tr { th scope="row" { strong { (in_words(v, s)) } span.hush { (note(v, s)) } } (change(&s.name)) } }
                @if setup.schedules.is_empty() { tr { th scope="row" { strong { (say!(v, "Manual only")) } } (change(FIRST)) } }
            } }
            @if !left_out.is_empty() { (callout(StatusColor::Warn, html! {
                p { (say!(v, "These sources have no schedule, so they are only backed up manually: ")) (name(left_out.join(", "))) }
            })) }
        }
    }
}

#[get("/schedule")]
pub async fn show(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let setup = queries::setup::setup(&api).await?;
    let is_free = |name: &String| setup.schedules.iter().all(|s| s.name != *name);
    let new = if fields.has("new") { (2..).map(|n| format!("schedule-{n}")).find(is_free) } else { None };
    let schedule = new.unwrap_or_else(|| schedule_name(&fields));
    v.show(&api, page(&v, &setup, &schedule, fields.text("new") == "drills", &FormRetry::default())).await
}

#[post("/schedule/remove")]
pub async fn remove(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    actions::schedules::remove(&api, Caller::Browser, &schedule_name(&fields), ChangeBasis::Form(&fields.text("seen")))
        .await?;
    Ok(v.redirect("setup#schedules"))
}

fn schedule_name(fields: &Fields) -> String {
    Some(crate::widgets::retry::untrimmed(fields, "name"))
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| FIRST.into())
}

#[post("/schedule")]
pub async fn save(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let schedule = schedule_name(&fields);
    let seen = fields.text("seen");
    let saved = async {
        let old = queries::setup::setup(&api).await?.schedules.into_iter().find(|s| s.name == schedule);
        let basis = (!seen.is_empty()).then_some(ChangeBasis::Form(&seen));
        actions::schedules::put(&api, Caller::Browser, &schedule, basis, typed(&fields, old)?).await
    };
    match saved.await {
        Ok(_) => Ok(v.redirect("setup#schedules")),
        Err(problem) => {
            let setup = queries::setup::setup(&api).await?;
            v.show(&api, page(&v, &setup, &schedule, false, &FormRetry::of(fields, problem))).await
        }
    }
}

/// The schedule that a form asks for. Settings that it does not show stay.
fn typed(fields: &Fields, old: Option<ScheduleView>) -> Result<NewSchedule, Problem> {
    let at = fields.text("at").parse::<jiff::civil::Time>().map_err(|_| Problem::value("/at", "a time such as 01:30"));
    let every = fields.text("every");
    let cron = match (every.as_str(), &old) {
        ("hour", Some(old)) if matches!(Recurrence::of(&old.cron), Some(Recurrence::Hourly { .. })) => old.cron.clone(),
        ("hour", _) => "0 * * * *".into(),
        (day @ ("0" | "1" | "2" | "3" | "4" | "5" | "6"), _) => {
            at.map(|at| format!("{} {} * * {day}", at.minute(), at.hour()))?
        }
        ("day", _) | (_, None) => at.map(|at| format!("{} {} * * *", at.minute(), at.hour()))?,
        (_, Some(old)) => old.cron.clone(),
    };
    let idle_wait_minutes = fields.text("idle").parse().map_err(|_| Problem::value("/idle_wait_minutes", "minutes"))?;
    let (time_zone, window, sources, kind, drill) =
        old.map(|s| (s.time_zone, s.window, s.sources, s.kind, s.drill)).unwrap_or_default();
    let ticked = || fields.all("source").map(|id| String::from_utf8_lossy(id).into_owned()).collect::<Vec<_>>();
    let sources = if fields.has("lists_sources") { ticked() } else { sources };
    let drill = match fields.text("does").as_str() {
        "drills" => drill.or(Some(DrillPlan { node: None })),
        "backups" => None,
        _ => drill,
    };
    Ok(NewSchedule {
        cron,
        time_zone,
        window,
        sources,
        kind,
        drill,
        important_first: None,
        idle_wait_minutes,
        paused: every == "never",
    })
}

/// `drills`: a new schedule is meant for drills.
pub fn page(v: &PageRequest, setup: &Setup, schedule: &str, drills: bool, retry: &FormRetry) -> Page {
    let old = setup.schedules.iter().find(|s| s.name == schedule);
    let title = say!(v, "When should backups run?");
    let (every, at) = match old.map(|s| Recurrence::of(&s.cron)) {
        None => ("day".to_owned(), (1, 0)),
        Some(Some(Recurrence::Daily { hour, minute })) => ("day".into(), (hour, minute)),
        Some(Some(Recurrence::Weekly { day, hour, minute })) => (day.to_string(), (hour, minute)),
        Some(Some(Recurrence::Hourly { .. })) => ("hour".into(), (1, 0)),
        Some(None) => ("line".into(), (1, 0)),
    };
    let every = if old.is_some_and(|s| s.paused) { "never".into() } else { every };
    let mut everies = vec![("hour".into(), say!(v, "Every hour")), ("day".into(), say!(v, "Every day"))];
    everies.extend([1, 2, 3, 4, 5, 6, 0].map(|day| (day.to_string(), weekly(v, day))));
    everies.push(("never".into(), say!(v, "Manual only")));
    let drills = old.map_or(drills, |s| s.drill.is_some());
    let works = [
        ("backups".into(), say!(v, "Backups")),
        ("drills".into(), say!(v, "Drills of databases and virtual machines")),
    ];
    let has = |id: &String| retry.has_value("source", id, "lists_sources", old.is_some_and(|s| s.sources.contains(id)));
    let own = old.filter(|s| Recurrence::of(&s.cron).is_none());
    everies.extend(own.map(|s| ("line".into(), say!(v, "Keep current setting: {line}", line = s.cron))));
    let idle = old.map_or(0, |s| s.idle_wait_minutes);
    let wait = |minutes: u32| say!(v, "For up to {span}", span = v.span(u64::from(minutes) * 60));
    let waits =
        vec![("0".into(), say!(v, "No, start immediately")), ("30".into(), wait(30)), ("360".into(), wait(360))];
    let body = html! {
        (up(v))
        (heading(&title, say!(v, "A node that is off at the scheduled time catches up when it is back online.")))
        (retry.notice(v, &["at"]))
        form.card method="post" action=(v.to("schedule")) {
            input type="hidden" name="name" value=(schedule);
            (retry.seen(old.map_or("", |s| &s.seen)))
            (Field::new("every", say!(v, "How often")).select(&everies, &retry.value("every", every)))
            (Field::new("at", say!(v, "Time of day"))
                .fault(retry.plain_fault("at", say!(v, "Enter a time, such as 01:30.")))
                .input("time", &retry.value("at", format!("{:02}:{:02}", at.0, at.1))))
            (Field::new("idle", say!(v, "Wait while a node is busy"))
                .select(&with_stored(waits, &idle.to_string(), wait(idle)), &retry.value("idle", idle)))
            @if setup.can_drill || drills {
                (Field::new("does", say!(v, "What to run")).select(&works, &retry.value("does", if drills { "drills" } else { "backups" })))
            }
            @if setup.sources.len() > 1 { fieldset.stack {
                legend { (say!(v, "Only these sources")) }
                input type="hidden" name="lists_sources";
                p.hush { (say!(v, "If none are selected, all sources are included, even those that you add later.")) }
                @for s in &setup.sources { label.tick {
                    input type="checkbox" name="source" value=(s.id) checked[has(&s.id)];
                    span { (name(&s.path)) (on_devices(v, &s.devices)) }
                } }
            } }
            div { button { (say!(v, "Save")) } }
        }
        @if setup.schedules.len() > 1 { @if let Some(s) = old {
            (parts::post(v, "schedule/remove", say!(v, "Remove this schedule"), true, &[("name", &s.name), ("seen", &s.seen)]))
        } }
    };
    retry.finish(Page::new(MenuEntry::Setup, title, body))
}
