//! When the zone backs itself up, and what it may use meanwhile: schedules, conditions, limits by the hour.

use actix_web::http::StatusCode;
use actix_web::http::header::IF_MATCH;
use actix_web::{HttpRequest, delete, get, put, web};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use zoneward_actors::roles::scheduler::calendar::ScheduleStatus;
use zoneward_base::message::Text;
use zoneward_model::commands::edit_conflicts;
use zoneward_model::health::audits::AuditPolicy;
use zoneward_model::records::policy::{Conditions, Schedule, WorkLimit};
use zoneward_model::records::{CheckpointKind, State};
use zoneward_ops::schedules as ops;
use zoneward_ops::schedules::limits::{NewLimit, SetLimits};
use zoneward_ops::schedules::settings;
use zoneward_ops::text::units::utc_time;
use zoneward_ops::text::window::{parse_window, show_window};

use crate::api::actions::backups::Kind;
use crate::api::actions::schedules::{DrillPlan, NewSchedule};
use crate::api::actions::sources::given;
use crate::api::actions::{self, ChangeBasis};
use crate::api::changes::operate;
use crate::api::protocol::caller::of_token;
use crate::api::protocol::names::segment;
use crate::api::protocol::pagination::{List, PageParams, ReadParams};
use crate::api::protocol::reply;
use crate::api::{Api, HttpResult, NodeReports, Problem};

/// A schedule and its status.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = Schedule)]
pub struct ScheduleView {
    pub name: String,
    /// Minute, hour, day of the month, month, day of the week.
    #[schema(min_length = 1, max_length = 200)]
    pub cron: String,
    /// `null`: that of the node that leads.
    pub time_zone: Option<String>,
    /// Hours in which it may begin, as in `22:00-06:00`; `null`: any.
    pub window: Option<String>,
    /// Ids; empty: all sources.
    pub sources: Vec<String>,
    pub kind: Kind,
    /// Set if it makes drills instead of backups.
    pub drill: Option<DrillPlan>,
    /// Sources with a priority below 0 get a later checkpoint of their own.
    pub important_first: bool,
    #[schema(minimum = 0, maximum = 10080)]
    pub idle_wait_minutes: u32,
    pub paused: bool,
    /// The scheduled time of its last run.
    #[schema(format = DateTime)]
    pub begun: Option<String>,
    /// `paused`, `next`, `waits`, `begins` or `unreadable`.
    pub state: String,
    /// When it is next, or since when it waits.
    #[schema(format = DateTime)]
    pub at: Option<String>,
    /// What it waits for, or what is wrong with its line.
    #[schema(value_type = Option<String>)]
    pub why: Option<Text>,
    /// The version of its settings, for a form. REST has it in the ETag.
    #[serde(skip)]
    pub seen: String,
}

/// When scheduled work is deferred, and what counts as idle. All of it is set at once.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Conditions)]
pub struct ConditionsView {
    /// Whether work may begin on a node that runs on battery.
    pub on_battery: bool,
    /// Whether work may begin on a node with a metered connection.
    pub on_metered: bool,
    /// Percent of a node's cores that other programs may use while it counts as idle.
    #[schema(minimum = 0, maximum = 100)]
    pub idle_load_percent: u8,
    /// Percent of the time in which something waits for its disks while it counts as idle.
    #[schema(minimum = 0, maximum = 100)]
    pub idle_io_percent: u8,
}

/// How stored copies are audited. All of it is set at once.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Audits)]
pub struct AuditsView {
    /// Seconds in which each copy is checked once, by random samples.
    #[schema(minimum = 1, maximum = 315619200)]
    pub every_seconds: u32,
    /// Seconds in which all of each copy is read once; 0: never. No shorter than `every_seconds`.
    #[schema(minimum = 0, maximum = 315619200)]
    pub read_seconds: u32,
    /// The same on s3:// targets, where reading is often paid for.
    #[schema(minimum = 0, maximum = 315619200)]
    pub s3_read_seconds: u32,
    /// A copy that was asked for three times and has not answered for so many seconds counts as lost.
    #[schema(minimum = 1, maximum = 315619200)]
    pub silence_seconds: u32,
}

/// All limits; the first that matches the hour applies.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Limits)]
pub struct LimitsView {
    #[schema(max_items = 24)]
    pub limits: Vec<LimitView>,
}

/// What work may use on each node in some hours.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Limit)]
pub struct LimitView {
    /// As in `08:00-18:00`; `00:00-24:00` is the whole day.
    pub window: String,
    #[serde(default)]
    #[schema(minimum = 1)]
    pub upload_bytes_per_second: Option<u64>,
    /// Holds for restores too.  An answer leaves it out if there is no such limit. If a request
    /// leaves it out, the same window keeps its limit; `null` removes it.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>, minimum = 1)]
    pub download_bytes_per_second: Option<Option<u64>>,
    /// 1 … 100, of a node's cores.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 100)]
    pub cpu_percent: Option<u8>,
}

/// All schedules, by name.
pub fn all(api: &Api, state: &State, reports: &NodeReports) -> Vec<ScheduleView> {
    let stands = ops::stands(&api.home, state, Some(reports));
    state.policy.schedules.iter().map(|(name, s)| view(name, s, stands.get(name))).collect()
}

pub fn view(name: &str, s: &Schedule, stands: Option<&ScheduleStatus>) -> ScheduleView {
    let (state, at, why) = ops::state_fields(stands);
    ScheduleView {
        name: name.into(),
        cron: s.cron.clone(),
        time_zone: s.time_zone.clone(),
        window: s.window.map(show_window),
        sources: s.sources.iter().map(ToString::to_string).collect(),
        kind: match s.checkpoint_kind {
            CheckpointKind::Full => Kind::Full,
            // A schedule cannot ask for a synthetic one.
            CheckpointKind::Incremental | CheckpointKind::Synthetic => Kind::Incremental,
            CheckpointKind::Differential => Kind::Differential,
        },
        important_first: !s.together,
        drill: s.drill.map(|plan| DrillPlan { node: plan.node.map(|id| id.to_string()) }),
        idle_wait_minutes: s.idle_wait_min,
        paused: s.paused,
        begun: (s.begun_ms > 0).then(|| utc_time(s.begun_ms)),
        state: state.into(),
        at: at.map(utc_time),
        why,
        seen: edit_conflicts::of_schedule(name, Some(s)).to_string(),
    }
}

/// The schedules, by name.
#[utoipa::path(tag = "schedules", security(("token" = ["status:read"])), params(PageParams), responses((status = 200, body = List<ScheduleView>)))]
#[get("/api/v1/schedules")]
pub async fn schedules(api: web::Data<Api>, req: HttpRequest, q: web::Query<PageParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let reports = api.reports().await?;
    let stands = ops::stands(&api.home, &state, Some(&reports));
    let all = &state.policy.schedules;
    let (names, next) = q.of(|after: Option<String>| {
        all.keys().filter(move |n| after.as_ref().is_none_or(|a| *n > a)).map(|n| (n.clone(), n))
    })?;
    let items = names.into_iter().filter_map(|n| Some(view(n, all.get(n)?, stands.get(n)))).collect();
    reply::seen(&req, state.revision, None, &List { items, next })
}

/// One schedule.
#[utoipa::path(tag = "schedules", security(("token" = ["status:read"])), params(("name" = String, Path, description = "The schedule's name"), ReadParams), responses((status = 200, body = ScheduleView)))]
#[get("/api/v1/schedules/{name}")]
pub async fn schedule(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    q: web::Query<ReadParams>,
) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let reports = api.reports().await?;
    show(&api, &req, &state, &reports, &path, StatusCode::OK)
}

fn show(
    api: &Api,
    req: &HttpRequest,
    state: &State,
    reports: &NodeReports,
    name: &str,
    status: StatusCode,
) -> HttpResult {
    let s = known(state, name)?;
    let view = view(name, s, ops::stands(&api.home, state, Some(reports)).get(name));
    let location = (status == StatusCode::CREATED).then(|| format!("/api/v1/schedules/{}", segment(name)));
    reply::with_status(req, status, state.revision, Some(&edit_conflicts::of_schedule(name, Some(s))), &view, location)
}

fn known<'a>(state: &'a State, name: &str) -> Result<&'a Schedule, Problem> {
    state.policy.schedules.get(name).ok_or_else(|| Problem::not_found(&t!("no schedule has this name")))
}

/// Adds a schedule, or replaces one: then `If-Match` says what it was made from.
#[utoipa::path(tag = "schedules", security(("token" = ["config:write"])), request_body = NewSchedule,
    params(("name" = String, Path, description = "At most 200 bytes without control characters"), ("If-Match" = Option<String>, Header, description = "ETag of the schedule as it was read; none for a new one")),
    responses((status = 200, body = ScheduleView), (status = 201, body = ScheduleView, headers(("Location" = String)))))]
#[put("/api/v1/schedules/{name}")]
pub async fn put_schedule(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    body: web::Json<NewSchedule>,
) -> HttpResult {
    let name = path.into_inner();
    let is_known = api.now().policy.schedules.contains_key(&name);
    let basis = (is_known || req.headers().contains_key(IF_MATCH)).then_some(ChangeBasis::IfMatch(&req));
    let state = actions::schedules::put(&api, of_token(&api, &req), &name, basis, body.into_inner()).await?;
    let status = if is_known { StatusCode::OK } else { StatusCode::CREATED };
    show(&api, &req, &state, &api.reports().await?, &name, status)
}

/// Removes a schedule; its backups stay.
#[utoipa::path(tag = "schedules", security(("token" = ["config:write"])),
    params(("name" = String, Path, description = "The schedule's name"), ("If-Match" = String, Header, description = "ETag of the schedule as it was read")),
    responses((status = 204, description = "The schedule is deleted")))]
#[delete("/api/v1/schedules/{name}")]
pub async fn remove_schedule(api: web::Data<Api>, req: HttpRequest, path: web::Path<String>) -> HttpResult {
    actions::schedules::remove(&api, of_token(&api, &req), &path, ChangeBasis::IfMatch(&req)).await?;
    Ok(reply::gone(api.now().revision))
}

/// When scheduled work is deferred, and what counts as idle.
#[utoipa::path(tag = "schedules", security(("token" = ["status:read"])), params(ReadParams), responses((status = 200, body = ConditionsView)))]
#[get("/api/v1/conditions")]
pub async fn conditions(api: web::Data<Api>, req: HttpRequest, q: web::Query<ReadParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    show_conditions(&req, &state)
}

fn show_conditions(req: &HttpRequest, state: &State) -> HttpResult {
    let c = &state.policy.conditions;
    let Conditions { on_battery, on_metered, idle_load_percent, idle_io_percent } = *c;
    let view = ConditionsView { on_battery, on_metered, idle_load_percent, idle_io_percent };
    reply::seen(req, state.revision, Some(&edit_conflicts::of_conditions(c)), &view)
}

/// Sets all conditions.
#[utoipa::path(tag = "schedules", security(("token" = ["config:write"])), request_body = ConditionsView,
    params(("If-Match" = String, Header, description = "ETag of the conditions as they were read")),
    responses((status = 200, body = ConditionsView)))]
#[put("/api/v1/conditions")]
pub async fn set_conditions(api: web::Data<Api>, req: HttpRequest, body: web::Json<ConditionsView>) -> HttpResult {
    let state = api.view(None).await?;
    let digest = edit_conflicts::of_conditions(&state.policy.conditions);
    reply::if_match(&req, &digest)?;
    let ConditionsView { on_battery, on_metered, idle_load_percent, idle_io_percent } = body.into_inner();
    let wanted = Conditions { on_battery, on_metered, idle_load_percent, idle_io_percent };
    operate(&api, of_token(&api, &req), move |cx| settings::set_conditions(cx, wanted, Some(digest))).await?;
    show_conditions(&req, &api.now())
}

/// How stored copies are audited.
#[utoipa::path(tag = "schedules", security(("token" = ["status:read"])), params(ReadParams), responses((status = 200, body = AuditsView)))]
#[get("/api/v1/audits")]
pub async fn audits(api: web::Data<Api>, req: HttpRequest, q: web::Query<ReadParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    show_audits(&req, &state)
}

fn show_audits(req: &HttpRequest, state: &State) -> HttpResult {
    let a = &state.policy.audits;
    let view = AuditsView {
        every_seconds: a.every_s,
        read_seconds: a.read_s,
        s3_read_seconds: a.paid_read_s,
        silence_seconds: a.silence_s,
    };
    reply::seen(req, state.revision, Some(&edit_conflicts::of_audits(a)), &view)
}

/// Sets how stored copies are audited.
#[utoipa::path(tag = "schedules", security(("token" = ["config:write"])), request_body = AuditsView,
    params(("If-Match" = String, Header, description = "ETag of the audits as they were read")),
    responses((status = 200, body = AuditsView)))]
#[put("/api/v1/audits")]
pub async fn set_audits(api: web::Data<Api>, req: HttpRequest, body: web::Json<AuditsView>) -> HttpResult {
    let state = api.view(None).await?;
    let digest = edit_conflicts::of_audits(&state.policy.audits);
    reply::if_match(&req, &digest)?;
    let v = body.into_inner();
    let wanted = AuditPolicy {
        every_s: v.every_seconds,
        read_s: v.read_seconds,
        paid_read_s: v.s3_read_seconds,
        silence_s: v.silence_seconds,
        pinned: state.policy.audits.pinned,
    };
    operate(&api, of_token(&api, &req), move |cx| settings::set_audits(cx, wanted, Some(digest))).await?;
    show_audits(&req, &api.now())
}

/// What work may use in some hours of the day.
#[utoipa::path(tag = "schedules", security(("token" = ["status:read"])), params(ReadParams), responses((status = 200, body = LimitsView)))]
#[get("/api/v1/limits")]
pub async fn limits(api: web::Data<Api>, req: HttpRequest, q: web::Query<ReadParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    show_limits(&req, &state)
}

fn show_limits(req: &HttpRequest, state: &State) -> HttpResult {
    let all = &state.policy.limits;
    let view = |l: &WorkLimit| LimitView {
        window: show_window(l.window),
        upload_bytes_per_second: l.upload_bytes_s,
        download_bytes_per_second: l.download_bytes_s.map(Some),
        cpu_percent: l.cpu_percent,
    };
    let view = LimitsView { limits: all.iter().map(view).collect() };
    reply::seen(req, state.revision, Some(&edit_conflicts::of_limits(all)), &view)
}

/// The limit on downloads that exactly this window has.
fn download_limit(state: &State, window: &str) -> Option<u64> {
    let window = parse_window(window).ok()?;
    state.policy.limits.iter().find(|limit| limit.window == window)?.download_bytes_s
}

/// Sets all limits; every node applies them within seconds.
#[utoipa::path(tag = "schedules", security(("token" = ["config:write"])), request_body = LimitsView,
    params(("If-Match" = String, Header, description = "ETag of the limits as they were read")),
    responses((status = 200, body = LimitsView)))]
#[put("/api/v1/limits")]
pub async fn set_limits(api: web::Data<Api>, req: HttpRequest, body: web::Json<LimitsView>) -> HttpResult {
    let state = api.view(None).await?;
    let digest = edit_conflicts::of_limits(&state.policy.limits);
    reply::if_match(&req, &digest)?;
    let limit = |l: LimitView| NewLimit {
        // A program that is older than this field must not remove its limit.
        download_bytes_s: l.download_bytes_per_second.unwrap_or_else(|| download_limit(&state, &l.window)),
        window: l.window,
        upload_bytes_s: l.upload_bytes_per_second,
        cpu_percent: l.cpu_percent,
    };
    let request = SetLimits::All(body.into_inner().limits.into_iter().map(limit).collect());
    operate(&api, of_token(&api, &req), move |cx| ops::limits::set(cx, &request, Some(digest))).await?;
    show_limits(&req, &api.now())
}
