//! Routes that change sources, and those that help to choose one.

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, delete, get, patch, post, web};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use zoneward_model::commands::edit_conflicts;
use zoneward_model::records::State;
use zoneward_model::sources::continuous::TimeSpan;
use zoneward_ops::sources::applications::Application;
use zoneward_sectors::ids::SourceId;

use crate::api::actions::sources::{NewSource, SourceMove, SourcePatch};
use crate::api::actions::{self, ChangeBasis};
use crate::api::changes::{EarlierRequest, IdempotentId};
use crate::api::protocol::caller::{need_setup, of_token};
use crate::api::protocol::reply;
use crate::api::queries::covered::CoveredView;
use crate::api::queries::databases::DatabasesView;
use crate::api::queries::estimate::Estimate;
use crate::api::queries::folders::Folders;
use crate::api::queries::setup::Allowed;
use crate::api::routes::files;
use crate::api::routes::records::id;
use crate::api::share::SourceShare;
use crate::api::views::{SourceView, StoredBackups};
use crate::api::{Api, HttpResult, Problem, queries};

/// Adds a source; the next backup includes it.
#[utoipa::path(tag = "sources", security(("token" = ["config:write"])), request_body = NewSource,
    params(("Idempotency-Key" = Option<String>, Header, description = "Repeating the request with the same key does not create a duplicate")),
    responses((status = 201, body = SourceView, headers(("Location" = String)))))]
#[post("/api/v1/sources")]
pub async fn add_source(api: web::Data<Api>, req: HttpRequest, body: web::Json<NewSource>) -> HttpResult {
    let once = IdempotentId::of(&req, &*body)?;
    let state = api.now();
    let made = SourceId(once.id(|| SourceId::random().0));
    let state = match once.before(state.sources.keys().map(|id| id.0)) {
        EarlierRequest::Other => return Err(Problem::key_reused()),
        EarlierRequest::Same => state,
        EarlierRequest::Nothing => actions::sources::add(&api, of_token(&api, &req), made, body.into_inner()).await?,
    };
    show(&api, &req, &state, made, StatusCode::CREATED)
}

fn show(api: &Api, req: &HttpRequest, state: &State, id: SourceId, status: StatusCode) -> HttpResult {
    let s = state.sources.get(&id).ok_or_else(|| Problem::conflict("the source was removed meanwhile"))?;
    let view = SourceView::of(api, state, s, &StoredBackups::of(state));
    let location = (status == StatusCode::CREATED).then(|| format!("/api/v1/sources/{id}"));
    reply::with_status(req, status, state.revision, Some(&edit_conflicts::of_source(s)), &view, location)
}

/// Changes the settings of a source.
#[utoipa::path(tag = "sources", security(("token" = ["config:write"])), request_body = SourcePatch,
    params(("id" = String, Path, description = "The source's id"), ("If-Match" = String, Header, description = "ETag of the source as it was read")),
    responses((status = 200, body = SourceView)))]
#[patch("/api/v1/sources/{id}")]
pub async fn change_source(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    body: web::Json<SourcePatch>,
) -> HttpResult {
    let by = of_token(&api, &req);
    let state = actions::sources::change(&api, by, &path, ChangeBasis::IfMatch(&req), body.into_inner()).await?;
    show(&api, &req, &state, id(&path)?, StatusCode::OK)
}

/// Tells the zone that a source's folder was moved. The source keeps its versions and settings, and the sources inside
/// it move too. Its node must allow the new path, like that of a new source.
#[utoipa::path(tag = "sources", security(("token" = ["config:write"])), request_body = SourceMove,
    params(("id" = String, Path, description = "The source's id"), ("If-Match" = String, Header, description = "ETag of the source as it was read")),
    responses((status = 200, body = SourceView)))]
#[post("/api/v1/sources/{id}/move")]
pub async fn move_source(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    body: web::Json<SourceMove>,
) -> HttpResult {
    let by = of_token(&api, &req);
    let state = actions::sources::relocate(&api, by, &path, ChangeBasis::IfMatch(&req), body.into_inner()).await?;
    show(&api, &req, &state, id(&path)?, StatusCode::OK)
}

/// Stops backing a source up; what is stored stays.
#[utoipa::path(tag = "sources", security(("token" = ["config:write"])),
    params(("id" = String, Path, description = "The source's id"), ("If-Match" = String, Header, description = "ETag of the source as it was read")),
    responses((status = 204, description = "The source is no longer backed up")))]
#[delete("/api/v1/sources/{id}")]
pub async fn remove_source(api: web::Data<Api>, req: HttpRequest, path: web::Path<String>) -> HttpResult {
    Ok(reply::gone(
        actions::sources::remove(&api, of_token(&api, &req), &path, ChangeBasis::IfMatch(&req)).await?.revision,
    ))
}

/// The times at which a continuous source can be restored. This asks the targets.
#[utoipa::path(tag = "sources", security(("token" = ["status:read"])), params(("id" = String, Path, description = "The source's id")),
    responses((status = 200, body = CoveredView), (status = 202, body = CoveredView, description = "Still being read: repeat the request")))]
#[get("/api/v1/sources/{id}/covered")]
pub async fn source_covered(api: web::Data<Api>, path: web::Path<String>) -> HttpResult {
    let view = queries::covered::covered((&api, &SourceShare::All), &path, None, files::TIMEOUT).await?;
    files::whole_or_later(view.reading, &view)
}

/// A time range. An omitted end is open.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TimeRange {
    #[param(format = DateTime)]
    from: Option<String>,
    #[param(format = DateTime)]
    until: Option<String>,
}

/// Like `covered`, with the times at which the source changed.
#[utoipa::path(tag = "sources", security(("token" = ["admin"])), params(("id" = String, Path, description = "The source's id"), TimeRange),
    responses((status = 200, body = CoveredView), (status = 202, body = CoveredView, description = "Still being read: repeat the request")))]
#[get("/api/v1/sources/{id}/changes")]
pub async fn source_changes(api: web::Data<Api>, path: web::Path<String>, q: web::Query<TimeRange>) -> HttpResult {
    let from_ms = files::time_ms("from", q.from.as_deref())?.unwrap_or(0);
    let until_ms = files::time_ms("until", q.until.as_deref())?.unwrap_or(u64::MAX);
    let view = queries::covered::covered(
        (&api, &SourceShare::All),
        &path,
        Some(TimeSpan { from_ms, until_ms }),
        files::TIMEOUT,
    )
    .await?;
    files::whole_or_later(view.reading, &view)
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct On {
    /// A checkpoint's number or id, or a time as for `--at`. Without it: the newest state.
    on: Option<String>,
}

/// The databases and tables in a backup of a database server.
#[utoipa::path(tag = "sources", security(("token" = ["admin"])), params(("id" = String, Path, description = "The source's id"), On),
    responses((status = 200, body = DatabasesView), (status = 202, body = DatabasesView, description = "Still being read: repeat the request")))]
#[get("/api/v1/sources/{id}/databases")]
pub async fn source_databases(api: web::Data<Api>, path: web::Path<String>, q: web::Query<On>) -> HttpResult {
    let view = queries::databases::databases(&api, &path, q.on.as_deref(), files::TIMEOUT).await?;
    files::whole_or_later(view.reading, &view)
}

#[derive(Serialize, ToSchema)]
pub struct Applications {
    items: Vec<Application>,
}

/// The database servers, Compose projects and machines that run on the answering node and are not sources. The token
/// must be made there with `--setup`.
#[utoipa::path(tag = "sources", security(("token" = ["config:write"])), responses((status = 200, body = Applications)))]
#[get("/api/v1/applications")]
pub async fn applications(api: web::Data<Api>, req: HttpRequest) -> HttpResult {
    reply::of_now(&Applications { items: queries::setup::applications(&api, of_token(&api, &req)).await? })
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChosenApplication {
    id: String,
}

/// Tries one of those, allows it, and makes it a source. The token must be made on the answering node with `--setup`.
#[utoipa::path(tag = "sources", security(("token" = ["config:write"])), request_body = ChosenApplication,
    responses((status = 201, body = SourceView, headers(("Location" = String)))))]
#[post("/api/v1/applications")]
pub async fn add_application(api: web::Data<Api>, req: HttpRequest, body: web::Json<ChosenApplication>) -> HttpResult {
    let made = actions::sources::add_application(&api, of_token(&api, &req), body.into_inner().id).await?;
    show(&api, &req, &api.now(), made, StatusCode::CREATED)
}

/// Whether the answering node may read a source.
#[utoipa::path(tag = "sources", security(("token" = ["status:read"])),
    params(("id" = String, Path, description = "The source's id")), responses((status = 200, body = Allowed)))]
#[get("/api/v1/sources/{id}/allowed")]
pub async fn source_allowed(api: web::Data<Api>, path: web::Path<String>) -> HttpResult {
    reply::of_now(&queries::setup::allowed(&api, &path).await?)
}

/// Lets the answering node read a source's path, but not run its commands. The token must be made there with `--setup`.
#[utoipa::path(tag = "sources", security(("token" = ["config:write"])),
    params(("id" = String, Path, description = "The source's id"), ("If-Match" = String, Header, description = "ETag of the source as it was read")),
    responses((status = 200, body = Allowed)))]
#[post("/api/v1/sources/{id}/allow")]
pub async fn allow_source(api: web::Data<Api>, req: HttpRequest, path: web::Path<String>) -> HttpResult {
    need_setup(&api, &req).await?;
    actions::sources::allow(&api, of_token(&api, &req), &path, ChangeBasis::IfMatch(&req)).await?;
    reply::of_now(&queries::setup::allowed(&api, &path).await?)
}

/// A path on the answering node.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct At {
    /// An absolute path on the answering node.
    pub at: String,
}

/// The folders in a folder of the answering node, by name. The token must be made there with `--setup`.
#[utoipa::path(tag = "sources", security(("token" = ["config:write"])), params(At), responses((status = 200, body = Folders)))]
#[get("/api/v1/folders")]
pub async fn folders(api: web::Data<Api>, req: HttpRequest, q: web::Query<At>) -> HttpResult {
    need_setup(&api, &req).await?;
    reply::of_now(&queries::folders::folders(&api, &q.at).await?)
}

/// Counts the files of a folder in the background: ask again while it is `running`. The token must be made on the
/// answering node with `--setup`.
#[utoipa::path(tag = "sources", security(("token" = ["config:write"])), params(At), responses((status = 200, body = Estimate)))]
#[get("/api/v1/folders/estimate")]
pub async fn estimate(api: web::Data<Api>, req: HttpRequest, q: web::Query<At>) -> HttpResult {
    need_setup(&api, &req).await?;
    reply::of_now(&queries::estimate::estimate(&api, &q.at).await?)
}
