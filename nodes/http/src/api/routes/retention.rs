//! Routes that forget checkpoints, undo that, and set tags and the retention policy. A request that needs the owner is
//! refused: the owner's key never goes over HTTP.

use std::collections::BTreeSet;

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, get, post, put, web};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;
use zoneward_backup::retention::{expired, kept_by_former, kept_since_upgrade, unkept};
use zoneward_base::message::Text;
use zoneward_model::commands::edit_conflicts;
use zoneward_model::records::State;
use zoneward_model::retention::retention_policy::{RetentionPolicy, SourceRetention, grace_is_over};
use zoneward_ops::errors::Failure;
use zoneward_ops::i18n::retention_holds::hold_text;
use zoneward_ops::retention::history::source_name;
use zoneward_ops::retention::previous_policy::left_s;
use zoneward_ops::retention::{ForgetRequest, ForgetSelection, SetRetention, TagChange};
use zoneward_ops::text::units::utc_time;
use zoneward_ops::{Caller, OpContext, retention as operations};
use zoneward_sectors::ids::{CheckpointId, Digest, SourceId};

use crate::api::actions::{self, ChangeBasis};
use crate::api::changes::operate;
use crate::api::protocol::caller::of_token;
use crate::api::protocol::pagination::ReadParams;
use crate::api::protocol::reply;
use crate::api::queries::alarms::ransomware::shared_source;
use crate::api::queries::history::LossView;
use crate::api::queries::retention::source_digest;
use crate::api::routes::records::find_checkpoint;
use crate::api::share::SourceShare;
use crate::api::views::CheckpointView;
use crate::api::{Api, HttpResult, Problem};

/// Tags of a checkpoint, all of them.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TagsView {
    /// At most 32, each 1 … 100 bytes without commas.
    #[schema(value_type = Vec<String>, max_items = 32)]
    pub tags: BTreeSet<String>,
}

/// Which checkpoints are kept: the newest of each of so many hours, days and so on. What one rule keeps is kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[schema(as = Rules)]
pub struct RulesView {
    pub last: u32,
    pub hourly: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
    /// All that are younger than so many seconds, counted from the newest.
    pub within_seconds: u64,
    /// All that carry one of these.
    #[schema(value_type = Vec<String>, max_items = 32)]
    pub tags: BTreeSet<String>,
}

/// Whether the zone frees the space of forgotten checkpoints automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Pruning {
    Auto,
    Off,
}

/// The retention policy, and its current effect.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Retention)]
pub struct RetentionView {
    /// `null`: every checkpoint is kept.
    pub rules: Option<RulesView>,
    /// How long a forgotten checkpoint can be recovered, in trusted time, which no clock change affects.
    #[schema(minimum = 0, maximum = 315619200)]
    pub grace_seconds: u32,
    pub prune: Pruning,
    /// How long every recovery point of a continuous source is kept.
    pub keep_moments_seconds: u32,
    /// Checkpoints that the policy no longer keeps; they are forgotten with the next backup.
    pub due: Vec<String>,
    /// Why they wait for the owner; `null` if they do not.
    #[schema(value_type = Option<String>)]
    pub needs_owner: Option<Text>,
    /// Checkpoints that only a former policy keeps. That applies for 30 days after a change that the owner has not
    /// signed.
    pub kept_by_former_rules: Vec<String>,
    /// Checkpoints that are forgotten.
    pub forgotten: Vec<ForgottenView>,
    /// The versions that are due to be forgotten, also those in checkpoints that stay.
    pub loses: Vec<LossView>,
    /// The zone's former policies that still apply, the oldest first.
    pub former: Vec<FormerView>,
    /// The sources that have a policy of their own, or a former one that still applies.
    pub sources: Vec<SourceRetentionView>,
    /// The number of versions that stay since an upgrade, until `zoneward forget --separate-sources` is confirmed.
    pub kept_since_upgrade: usize,
}

/// `"inherit"` the zone's policy, `"keep_all"` versions, or `{"rules": …}`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = RetentionChoice)]
pub enum RetentionChoice {
    Inherit,
    KeepAll,
    Rules(RulesView),
}

impl RetentionChoice {
    fn of(stored: &SourceRetention) -> Self {
        match stored {
            SourceRetention::Inherit => Self::Inherit,
            SourceRetention::KeepAll => Self::KeepAll,
            SourceRetention::Rules(rules) => Self::Rules(view_of(rules)),
        }
    }
}

/// A policy that was replaced without the owner's signature. It applies beside the new one.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = FormerRetention)]
pub struct FormerView {
    pub retention: RetentionChoice,
    /// In trusted time, rounded up to whole days.
    pub seconds_left: u64,
}

/// The retention policy of one source.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = SourceRetention)]
pub struct SourceRetentionView {
    /// The source's id and name.
    pub id: String,
    pub name: String,
    pub retention: RetentionChoice,
    /// Its former policies that still apply, the oldest first.
    pub former: Vec<FormerView>,
}

impl SourceRetentionView {
    fn of(state: &State, source: SourceId) -> Self {
        let former = state.policy.former.sources.get(&source).into_iter().flatten().map(|former| FormerView {
            retention: RetentionChoice::of(&former.value),
            seconds_left: left_s(state, former.until_ms),
        });
        Self {
            id: source.to_string(),
            name: source_name(state, source),
            retention: RetentionChoice::of(state.policy.retention_of(source)),
            former: former.collect(),
        }
    }
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSourceRetention {
    pub retention: RetentionChoice,
}

/// The effect that forgetting a checkpoint would have.
#[derive(Debug, Serialize, ToSchema)]
pub struct ForgetPreview {
    /// The sources that have a version only in this checkpoint.
    pub loses: Vec<LossView>,
    /// Why only the owner may forget it; `null` if a token may.
    #[schema(value_type = Option<String>)]
    pub needs_owner: Option<Text>,
}

/// A checkpoint that was forgotten.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Forgotten)]
pub struct ForgottenView {
    pub id: String,
    pub seq: u64,
    #[schema(format = DateTime)]
    pub forgotten: String,
    /// The grace period is over: the next backup deletes it.
    pub leaves: bool,
}

/// The complete retention settings.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRetention {
    /// `null`: every checkpoint is kept.
    #[serde(deserialize_with = "said")]
    #[schema(required = true)]
    pub rules: Option<RulesView>,
    /// 0 … ten years; shortening it needs the owner's approval, on the command line.
    #[schema(minimum = 0, maximum = 315619200)]
    pub grace_seconds: u32,
    /// Unchanged if omitted. `auto` needs this release on every node.
    pub prune: Option<Pruning>,
    /// Unchanged if omitted. A change needs this release on every node.
    #[schema(minimum = 3600, maximum = 7776000)]
    pub keep_moments_seconds: Option<u32>,
}

/// `null` must be explicit: omitting the field by mistake would stop all forgetting.
fn said<'de, D: Deserializer<'de>>(d: D) -> Result<Option<RulesView>, D::Error> {
    Option::deserialize(d)
}

/// Runs an operation on the checkpoint that a path names, if it is as `If-Match` saw it. Answers with the checkpoint.
async fn change_checkpoint<T: Send + 'static>(
    api: &web::Data<Api>,
    req: &HttpRequest,
    name: &str,
    operation: impl FnOnce(&OpContext, CheckpointId, Option<Digest>) -> Result<T, Failure> + Send + 'static,
) -> HttpResult {
    let (id, seen) = find_checkpoint(&api.now(), name).map(|c| (c.id, edit_conflicts::of_checkpoint(c)))?;
    reply::if_match(req, &seen)?;
    operate(api, Caller::Token(None), move |cx| operation(cx, id, Some(seen))).await?;
    let state = api.now();
    let c = state.checkpoints.get(&id).ok_or_else(|| Problem::conflict("the backup was deleted meanwhile"))?;
    let mut view = CheckpointView::of(api, &state, c, true).await?;
    view.loses = c.forgotten.map(|_| LossView::of_checkpoint(&state, id));
    reply::seen(req, state.revision, Some(&edit_conflicts::of_checkpoint(c)), &view)
}

/// The sources that would lose a version if a checkpoint were forgotten. This changes nothing.
#[utoipa::path(tag = "checkpoints", security(("token" = ["status:read"])),
    params(("id" = String, Path, description = "Id or number")), responses((status = 200, body = ForgetPreview)))]
#[get("/api/v1/checkpoints/{id}/forget")]
pub async fn preview_forget(api: web::Data<Api>, path: web::Path<String>) -> HttpResult {
    let named = ForgetSelection::Named(vec![find_checkpoint(&api.now(), &path)?.id]);
    let preview = operate(&api, Caller::Token(None), |cx| {
        let plan = operations::plan(cx, named, None, false)?.value;
        Ok(ForgetPreview { loses: LossView::all(&cx.state(), &plan.selection), needs_owner: plan.needs_owner })
    });
    reply::of_now(&preview.await?)
}

/// Marks a checkpoint: it is deleted after the grace period, and until then this can be undone. The newest one stays,
/// and what waits for the owner is refused.
#[utoipa::path(tag = "checkpoints", security(("token" = ["delete"])),
    params(("id" = String, Path, description = "Id, number or `latest`"), ("If-Match" = String, Header, description = "ETag of the checkpoint as it was read")),
    responses((status = 200, body = CheckpointView), (status = 403, description = "Only the owner may do this: `detail` has the command")))]
#[post("/api/v1/checkpoints/{id}/forget")]
pub async fn forget(api: web::Data<Api>, req: HttpRequest, path: web::Path<String>) -> HttpResult {
    let run = |cx: &OpContext, id, seen| {
        operations::forget(cx, ForgetRequest { checkpoints: vec![id], seen, ..ForgetRequest::default() })
    };
    change_checkpoint(&api, &req, &path, run).await
}

/// Removes the mark: the checkpoint is kept again. If the retention policy would forget it again, it gets the tag
/// `undeleted`, which it keeps.
#[utoipa::path(tag = "checkpoints", security(("token" = ["delete"])),
    params(("id" = String, Path, description = "Id or number"), ("If-Match" = String, Header, description = "ETag of the checkpoint as it was read")),
    responses((status = 200, body = CheckpointView)))]
#[post("/api/v1/checkpoints/{id}/undelete")]
pub async fn undelete(api: web::Data<Api>, req: HttpRequest, path: web::Path<String>) -> HttpResult {
    change_checkpoint(&api, &req, &path, |cx, id, seen| operations::undelete(cx, &[id], None, seen)).await
}

/// Sets all tags of a checkpoint. A new tag that the retention policy keeps undeletes a forgotten checkpoint.
#[utoipa::path(tag = "checkpoints", security(("token" = ["config:write"])), request_body = TagsView,
    params(("id" = String, Path, description = "Id, number or `latest`"), ("If-Match" = String, Header, description = "ETag of the checkpoint as it was read")),
    responses((status = 200, body = CheckpointView)))]
#[put("/api/v1/checkpoints/{id}/tags")]
pub async fn set_tags(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    body: web::Json<TagsView>,
) -> HttpResult {
    let tags = TagChange::Exactly(body.into_inner().tags);
    change_checkpoint(&api, &req, &path, move |cx, id, seen| operations::tag(cx, &[id], &tags, seen)).await
}

/// The zone's retention policy.
#[utoipa::path(tag = "checkpoints", security(("token" = ["status:read"])), params(ReadParams), responses((status = 200, body = RetentionView)))]
#[get("/api/v1/retention")]
pub async fn retention(api: web::Data<Api>, req: HttpRequest, q: web::Query<ReadParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    show_retention(&req, &state)
}

fn show_retention(req: &HttpRequest, state: &State) -> HttpResult {
    let rules = state.policy.retention.as_ref();
    let gone = state.complete().into_iter().filter_map(|c| Some((c, c.forgotten?)));
    let due = expired(state);
    let former = state.policy.former.rules.iter().map(|former| FormerView {
        retention: former.value.as_ref().map(view_of).map_or(RetentionChoice::KeepAll, RetentionChoice::Rules),
        seconds_left: left_s(state, former.until_ms),
    });
    let sources = BTreeSet::from_iter(state.policy.source_retention.keys().chain(state.policy.former.sources.keys()));
    let view = RetentionView {
        loses: LossView::all(state, &due),
        former: former.collect(),
        sources: sources.into_iter().map(|source| SourceRetentionView::of(state, *source)).collect(),
        kept_since_upgrade: kept_since_upgrade(state).len(),
        rules: rules.map(view_of),
        grace_seconds: state.policy.grace_s,
        prune: if state.policy.auto_prune { Pruning::Auto } else { Pruning::Off },
        keep_moments_seconds: state.keep_moments_s(),
        due: due.checkpoints.iter().map(ToString::to_string).collect(),
        needs_owner: unkept(state).waits.map(|(_, hold)| hold_text(state, &hold)),
        kept_by_former_rules: kept_by_former(state).iter().map(ToString::to_string).collect(),
        forgotten: gone
            .map(|(c, f)| ForgottenView {
                id: c.id.to_string(),
                seq: c.seq,
                forgotten: utc_time(f.at_ms),
                leaves: grace_is_over(state, c),
            })
            .collect(),
    };
    reply::with_status(
        req,
        StatusCode::OK,
        state.revision,
        Some(&edit_conflicts::of_retention(&state.policy)),
        &view,
        None,
    )
}

fn view_of(r: &RetentionPolicy) -> RulesView {
    let RetentionPolicy { last, hourly, daily, weekly, monthly, yearly, within_s, tags } = r.clone();
    RulesView { last, hourly, daily, weekly, monthly, yearly, within_seconds: within_s, tags }
}

fn rules_of(v: RulesView) -> RetentionPolicy {
    let RulesView { last, hourly, daily, weekly, monthly, yearly, within_seconds, tags } = v;
    RetentionPolicy { last, hourly, daily, weekly, monthly, yearly, within_s: within_seconds, tags }
}

/// Sets the zone's retention policy. Only the owner may shorten the grace period.
#[utoipa::path(tag = "checkpoints", security(("token" = ["config:write"])), request_body = NewRetention,
    params(("If-Match" = String, Header, description = "ETag of the retention policy as it was read")),
    responses((status = 200, body = RetentionView), (status = 403, description = "Only the owner may do this: `detail` has the command")))]
#[put("/api/v1/retention")]
pub async fn set_retention(api: web::Data<Api>, req: HttpRequest, body: web::Json<NewRetention>) -> HttpResult {
    let state = api.now();
    let seen = edit_conflicts::of_retention(&state.policy);
    reply::if_match(&req, &seen)?;
    // The body names every setting. Only those that differ are proposed.
    let NewRetention { rules, grace_seconds, prune, keep_moments_seconds: keep_moments_s } = body.into_inner();
    let rules = Some(rules.map(rules_of)).filter(|rules| *rules != state.policy.retention);
    let grace_s = Some(grace_seconds).filter(|grace_s| *grace_s != state.policy.grace_s);
    let auto_prune = prune.map(|prune| prune == Pruning::Auto);
    let set = move |cx: &OpContext| {
        operations::set(
            cx,
            SetRetention { rules, grace_s, auto_prune, keep_moments_s, seen: Some(seen), ..Default::default() },
        )
    };
    operate(&api, Caller::Token(None), set).await?;
    show_retention(&req, &api.now())
}

/// The retention policy of one source. A removed source has one too.
#[utoipa::path(tag = "sources", security(("token" = ["status:read"])),
    params(("id" = String, Path, description = "The source's id"), ReadParams), responses((status = 200, body = SourceRetentionView)))]
#[get("/api/v1/sources/{id}/retention")]
pub async fn source_retention(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    q: web::Query<ReadParams>,
) -> HttpResult {
    show_source_retention(&req, &*api.view(q.min_revision).await?, &path)
}

fn show_source_retention(req: &HttpRequest, state: &State, id: &str) -> HttpResult {
    let source = shared_source(state, &SourceShare::All, id)?.id;
    reply::seen(req, state.revision, Some(&source_digest(state, source)), &SourceRetentionView::of(state, source))
}

/// Sets the retention policy of one source. If it keeps less, the former one also applies for 30 days.
#[utoipa::path(tag = "sources", security(("token" = ["config:write"])), request_body = NewSourceRetention,
    params(("id" = String, Path, description = "The source's id"), ("If-Match" = String, Header, description = "ETag of the source's retention policy as it was read")),
    responses((status = 200, body = SourceRetentionView)))]
#[put("/api/v1/sources/{id}/retention")]
pub async fn set_source_retention(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    body: web::Json<NewSourceRetention>,
) -> HttpResult {
    let new = match body.into_inner().retention {
        RetentionChoice::Inherit => SourceRetention::Inherit,
        RetentionChoice::KeepAll => SourceRetention::KeepAll,
        RetentionChoice::Rules(rules) => SourceRetention::Rules(rules_of(rules)),
    };
    let set = actions::retention::set_of_source(&api, of_token(&api, &req), &path, ChangeBasis::IfMatch(&req), new);
    set.await.map_err(|mut problem| {
        // The operation names the fields of the zone's request.
        for error in problem.errors.iter_mut().filter(|error| error.pointer.starts_with("/rules")) {
            error.pointer.insert_str(0, "/retention");
        }
        problem
    })?;
    show_source_retention(&req, &api.now(), &path)
}
