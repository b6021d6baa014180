//! `jobs/ID`: a drill, a test instance, a load, an undo or the change of a mirror, while it runs and afterwards.

use actix_web::web::{Data, Path};
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_base::message::Text;
use zoneward_http::api::actions::jobs::{self, JobAction, JobState, JobView};
use zoneward_http::api::{Api, Problem};
use zoneward_ops::Caller;
use zoneward_ops::errors::typed;

use super::alarm::{self, undone};
use super::{MenuEntry, Page, PageRequest, PageResult};
use crate::widgets::addresses;
use crate::widgets::form::{Fields, exact};
use crate::widgets::parts::{
    self, ByteProgress, StatusColor, back, callout, command, english_sentence, hero, name, named, state,
};

#[post("/sources/{id}/jobs")]
pub async fn begin(api: Data<Api>, v: PageRequest, source: Path<String>, fields: Fields) -> PageResult {
    let given = |field| exact(&fields, field);
    let with = fields.all("with").map(|id| String::from_utf8_lossy(id).into_owned()).collect();
    let apply = fields.has("apply");
    let action = match fields.text("action").as_str() {
        "drill" => JobAction::Drill {},
        "start" => JobAction::Start { on: given("on") },
        "load" => JobAction::Load {
            on: given("on"),
            database: given("database"),
            table: given("table"),
            server: given("server"),
            new_name: Some(fields.text("new_name")).filter(|name| !name.is_empty()),
        },
        // An empty name of a folder must not mean "in place".
        "undo" => JobAction::Undo { to: fields.has("to").then(|| fields.text("to")) },
        "add_mirror" => JobAction::AddMirror { to: fields.text("to") },
        "remove_mirror" => JobAction::RemoveMirror {},
        "switch" => JobAction::Switch { to: fields.text("to"), with },
        "takeover" => {
            JobAction::Takeover { with, apply, checkpoint: given("checkpoint"), newest: fields.has("newest") }
        }
        "rejoin" => JobAction::Rejoin { to: Some(fields.text("to")).filter(|to| !to.is_empty()), apply },
        _ => return Err(Problem::value("/action", "choose one of the options on the page")),
    };
    Ok(v.redirect(format!("jobs/{}", jobs::begin(&api, Caller::Browser, &source, action).await?.id)))
}

#[get("/jobs/{id}")]
pub async fn show(api: Data<Api>, v: PageRequest, id: Path<String>) -> PageResult {
    v.show(&api, page(&v, &jobs::job(&api, &id)?)).await
}

#[post("/jobs/{id}/stop")]
pub async fn stop(api: Data<Api>, v: PageRequest, id: Path<String>) -> PageResult {
    Ok(v.redirect(format!("jobs/{}", jobs::stop(&api, Caller::Browser, &id).await?.id)))
}

fn title(v: &PageRequest, action: &JobAction) -> String {
    match action {
        JobAction::Drill {} => say!(v, "Drill"),
        JobAction::Start { .. } => say!(v, "Test instance"),
        JobAction::Load { .. } => say!(v, "Data restore"),
        JobAction::Undo { .. } => say!(v, "Undo"),
        JobAction::AddMirror { .. } => say!(v, "New mirror"),
        JobAction::RemoveMirror {} => say!(v, "Mirror removal"),
        JobAction::Switch { .. } => say!(v, "Switch"),
        JobAction::Takeover { .. } => say!(v, "Takeover"),
        JobAction::Rejoin { .. } => say!(v, "Mirror resync"),
    }
}

/// The first line, and the sentence under it.
fn verdict(v: &PageRequest, job: &JobView) -> (StatusColor, Html, String) {
    let title = title(v, &job.request);
    let began = say!(v, "Started {at}.", at = v.when(&job.started));
    let time = job.result.as_of.as_ref().map(|at| v.when(at)).unwrap_or_default();
    let own = |text| named(text, &[&job.name]);
    let made = |text| named(text, &[&job.result.names.join(", ")]);
    let plain = |text: String| html! { (text) };
    let good = |first, second| (StatusColor::Good, first, second);
    match (job.state, &job.request) {
        (JobState::Running, _) => {
            (StatusColor::Plain, plain(say!(v, "{title}: in progress")), say!(v, "{began} You can close this page."))
        }
        (JobState::Stopped, _) => (StatusColor::Plain, plain(say!(v, "{title}: stopped before it finished")), began),
        (JobState::Failed, _) => (StatusColor::Bad, plain(say!(v, "{title}: failed")), began),
        (JobState::Ready, _) => good(
            own(say!(v, "A test instance of @ is running")),
            say!(v, "It has the data from {time}. It is removed when you stop it, or after one day."),
        ),
        (_, JobAction::Drill {}) => {
            good(own(say!(v, "@ passed its drill")), say!(v, "Its checkpoint from {time} started successfully."))
        }
        (_, JobAction::Start { .. }) => (StatusColor::Plain, plain(say!(v, "The test instance was removed")), began),
        (_, JobAction::Load { table, .. }) => good(
            match table {
                Some(table) => {
                    named(say!(v, "Restored @ to the new database @"), &[table, &job.result.names.join(", ")])
                }
                None => made(say!(v, "Restored the data to @")),
            },
            say!(
                v,
                "It contains the rows as of {time}. No other database was changed, so copy what you need from \
                 this one."
            ),
        ),
        (_, JobAction::Undo { to }) => undone::verdict(v, job, to.as_deref()),
        (_, JobAction::AddMirror { .. }) => good(
            made(say!(v, "@ is now a mirror")),
            say!(v, "The initial sync runs in the background. The mirror is then updated after each backup."),
        ),
        (_, JobAction::RemoveMirror {}) => {
            good(made(say!(v, "@ is no longer a mirror")), say!(v, "Its files are kept."))
        }
        (_, JobAction::Switch { to, .. }) => good(
            named(say!(v, "@ is live on @"), &[&job.result.names.join(", "), to]),
            say!(v, "Work there from now on. The list of mirrors shows whether this node follows it."),
        ),
        (_, JobAction::Takeover { apply: false, .. }) => (
            StatusColor::Warn,
            if job.result.suspect.is_empty() {
                plain(say!(v, "Take over with the files from {time}?"))
            } else {
                plain(say!(v, "The newest files may be damaged. Which version do you want to use?"))
            },
            say!(
                v,
                "The takeover has not started yet. Later changes remain on the other node. Make sure that node is off."
            ),
        ),
        (_, JobAction::Takeover { .. }) => {
            good(made(say!(v, "@ is live on this node")), say!(v, "It has the files from {time}."))
        }
        (_, JobAction::Rejoin { to: Some(to), apply: false }) => (
            StatusColor::Warn,
            named(say!(v, "Create a mirror in @?"), &[to]),
            say!(v, "It is filled from the old disks, which are not changed."),
        ),
        (_, JobAction::Rejoin { apply: false, .. }) => (
            StatusColor::Warn,
            plain(say!(v, "Make this folder a mirror of the live folder again?")),
            say!(
                v,
                "Changed on this node: {files}. Changed files are moved aside, not merged.",
                files = v.many(job.result.count, "file", "files")
            ),
        ),
        (_, JobAction::Rejoin { .. }) => good(
            plain(say!(v, "The folder on this node is a mirror again")),
            say!(v, "Moved aside: {files}.", files = v.many(job.result.count, "file", "files")),
        ),
    }
}

/// The command that connects to a test instance.
fn client(source: &str, socket: &str) -> String {
    match source.split_once("://").unwrap_or_default().0 {
        "postgres" | "postgresql" => {
            format!("sudo psql -U postgres -h {}", typed(socket.rsplit_once('/').unwrap_or_default().0))
        }
        "mongodb" => format!("sudo mongosh mongodb://{}", socket.replace('/', "%2F")),
        kind @ ("redis" | "valkey") => format!("sudo {kind}-cli -s {}", typed(socket)),
        kind => format!("sudo {kind} -S {}", typed(socket)),
    }
}

/// The buttons after the preview of a takeover. Suspect files leave a choice.
fn takeover_buttons(v: &PageRequest, job: &JobView, with: &[String], chosen: Option<(&str, &str)>) -> Html {
    let confirm = |label: String, quiet: bool, version: Option<(&str, &str)>| {
        let mut fields = vec![("action", "takeover"), ("apply", "on")];
        fields.extend(with.iter().map(|id| ("with", id.as_str())));
        fields.extend(version);
        parts::post(v, &addresses::new_job(&job.source), label, quiet, &fields)
    };
    if job.result.suspect.is_empty() {
        return confirm(say!(v, "Take over now"), false, chosen);
    }
    html! {
        @if let Some(good) = &job.result.last_good { div.card {
            p { (say!(v, "The last good checkpoint was created {at}. It does not include later changes.", at = v.when(&good.at))) }
            (confirm(say!(v, "Take over with the last good files"), false, Some(("checkpoint", &good.on))))
        } }
        div.card {
            p { (say!(v, "The newest files include your later work, but also the suspicious changes. You can undo \
                 the damage afterwards.")) }
            (confirm(say!(v, "Take over with the newest files"), true, Some(("newest", "on"))))
        }
    }
}

/// The buttons after a job.
fn next(v: &PageRequest, job: &JobView) -> Html {
    let link = |to: String, label: String| html! { p { a.button.quiet href=(v.to(to)) { (label) } } };
    match (job.state, &job.request) {
        (JobState::Done, JobAction::Takeover { with, apply: false, checkpoint, .. }) => {
            takeover_buttons(v, job, with, checkpoint.as_deref().map(|number| ("checkpoint", number)))
        }
        (JobState::Done, JobAction::Takeover { checkpoint: None, .. }) if !job.result.suspect.is_empty() => {
            html! { @for source in &job.result.suspect { (link(alarm::address(source), alarm::label(v, false))) } }
        }
        (JobState::Done, JobAction::Rejoin { to, apply: false }) => {
            let mut fields = vec![("action", "rejoin"), ("apply", "on")];
            fields.extend(to.as_deref().map(|to| ("to", to)));
            let label =
                if to.is_some() { say!(v, "Fill the new folder") } else { say!(v, "Move them aside and resync") };
            parts::post(v, &addresses::new_job(&job.source), label, false, &fields)
        }
        (JobState::Failed, JobAction::Load { on: Some(on), .. }) => {
            link(addresses::load(&job.source, on), say!(v, "Choose again"))
        }
        (_, JobAction::Undo { to }) => undone::next(v, job, to.as_deref()),
        (_, JobAction::Drill {} | JobAction::Start { .. } | JobAction::Load { .. }) => html! {},
        _ => link(addresses::mirrors(&job.source), say!(v, "Show the mirrors")),
    }
}

fn page(v: &PageRequest, job: &JobView) -> Page {
    let (tone, first, second) = verdict(v, job);
    let end = |label: String| parts::post(v, &format!("jobs/{}/stop", job.id), label, true, &[]);
    let body = html! {
        // An undo may be of a source that was removed, and has no page.
        @if let JobAction::Undo { .. } = job.request { (back(v, "", say!(v, "Overview"))) }
        @else { (back(v, &format!("sources/{}", job.source), name(&job.name))) }
        (hero(tone, tone.icon(), first, second, html! {}))
        section #job data-live {
            @if let Some(failure) = &job.failure { (callout(StatusColor::Bad, html! {
                @for line in [&failure.what].into_iter().chain(&failure.why).chain(&failure.help) { p { (english_sentence(v, line)) } }
                p.hush translate="no" { "ZW-" (failure.result_code) }
            })) }
            (alarm::notices(v, &job.alarms))
            @for warning in &job.warnings { (callout(StatusColor::Warn, html! { p { (english_sentence(v, warning)) } })) }
            @if matches!(job.request, JobAction::Rejoin { .. }) && job.result.count > 0 {
                ul.card.paths { @for path in &job.result.names { li { (name(path)) } } }
            }
            @match job.state {
                JobState::Running => {
                    @for step in &job.steps { p { (english_sentence(v, step)) } }
                    @if let JobAction::Load { .. } = job.request {
                        p.hush { (say!(v, "If this node crashes during the restore, the new database is left partly \
                             loaded, and the Overview page reports it.")) }
                    }
                    @let progress = ByteProgress { done: job.bytes, total: job.total_bytes, bytes_per_second: 0, seconds_left: None };
                    (parts::running(v, "running", name(&job.name), &progress, end(say!(v, "Stop"))))
                },
                JobState::Ready => {
                    p { (say!(v, "The test instance is reachable only from this node. The live server is not \
                         affected. To connect to the instance:")) }
                    @for socket in &job.result.names { (command(v, Text::plain(client(&job.name, socket)))) }
                    (end(say!(v, "Stop and remove the instance")))
                },
                _ => (next(v, job)),
            }
        }
    };
    Page::new(MenuEntry::Setup, title(v, &job.request), body).busy(!job.state.is_over())
}

/// The jobs that run, and the last few: of one source, or of all.
pub fn list(v: &PageRequest, all: &[JobView], source: Option<&str>) -> Html {
    let own = all.iter().filter(|job| source.is_none_or(|id| job.source == id)).enumerate();
    html! { @for (_, job) in own.filter(|(n, job)| *n < if source.is_some() { 1 } else { 5 } || !job.state.is_over()) {
        @let (tone, first, _) = verdict(v, job);
        p { (state(tone, html! { a href=(v.to(format!("jobs/{}", job.id))) { (first) } " · " (v.moment(&job.started)) })) }
    } }
}

#[cfg(test)]
pub fn examples() -> Vec<super::Example> {
    use zoneward_http::api::actions::jobs::{JobFailure, JobResult, UndoneView};

    use super::tests::hours_ago;

    fn job(source: &str, action: JobAction, state: JobState, made: &str) -> JobView {
        let result =
            JobResult { as_of: Some(hours_ago(32.5)), names: vec![made.into()], count: 1, ..JobResult::default() };
        JobView {
            id: "1".into(),
            source: "2".into(),
            name: source.into(),
            state,
            started: hours_ago(0.1),
            bytes: 48 << 20,
            result,
            ..JobView::of(action)
        }
    }
    fn load(state: JobState) -> JobView {
        let action = JobAction::Load {
            on: Some("83".into()),
            database: None,
            table: Some("public.orders".into()),
            server: None,
            new_name: None,
        };
        job("postgres://main", action, state, "shop_20261217")
    }
    fn moved(action: JobAction) -> JobView {
        job("/srv/shop", action, JobState::Done, "/srv/shop")
    }
    fn takeover() -> JobView {
        moved(JobAction::Takeover { with: Vec::new(), apply: false, checkpoint: None, newest: false })
    }
    type Draw = fn(&PageRequest) -> Page;
    let all: [(_, Draw); _] = [
        ("job-busy", |v| page(v, &load(JobState::Running))),
        ("job-loaded", |v| page(v, &load(JobState::Done))),
        ("job-copy", |v| {
            page(
                v,
                &job(
                    "postgres://main",
                    JobAction::Start { on: None },
                    JobState::Ready,
                    "/var/tmp/zoneward-5f2c91d0-77ab03e1/copy/.s.PGSQL.5432",
                ),
            )
        }),
        ("job-takeover", |v| page(v, &takeover())),
        ("job-takeover-suspect", |v| {
            let mut job = takeover();
            job.result.suspect.push("2".into());
            job.result.last_good = alarm::examples::alarm().last_good;
            page(v, &job)
        }),
        ("job-undone", |v| {
            let kept_in = vec!["/srv/zoneward-kept-2026-12-18".into()];
            let undone = UndoneView { restored: 412, unjudged: 1, kept_in, alarm_ended: true, ..UndoneView::default() };
            page(v, &JobView { undone: Some(undone), ..moved(JobAction::Undo { to: None }) })
        }),
        ("job-rejoin", |v| {
            page(v, &job("/srv/shop", JobAction::Rejoin { to: None, apply: false }, JobState::Done, "orders/1042.json"))
        }),
        ("job-bad", |v| {
            let failure = JobFailure {
                result_code: zoneward_ops::errors::table::NOT_MOVED.number,
                what: "the source was not moved".into(),
                why: Some(t!("{name} does not respond", name = "attic")),
                help: None,
            };
            page(
                v,
                &JobView {
                    state: JobState::Failed,
                    failure: Some(failure),
                    ..moved(JobAction::Switch { to: "attic".into(), with: Vec::new() })
                },
            )
        }),
    ];
    all.into_iter().map(|(name, draw)| super::Example { name, draw }).collect()
}
