//! Routes for the versions of one source, and for erasures. Names of files need `admin`, as below `/files`.

use std::collections::BTreeMap;

use actix_web::{HttpRequest, get, post, web};

use crate::api::actions::retention::{forget_version, undelete_version};
use crate::api::protocol::caller::of_token;
use crate::api::protocol::pagination::{List, PageParams};
use crate::api::protocol::reply;
use crate::api::queries::erasures::ErasureView;
use crate::api::queries::history::{HistoryView, SourceVersionView, VersionChangesView};
use crate::api::routes::files::{TIMEOUT, whole_or_later};
use crate::api::share::SourceShare;
use crate::api::{Api, HttpResult, queries};

/// The id of a source, and a checkpoint that holds the version.
type VersionPath = web::Path<(String, String)>;

/// The versions of a source, the newest first. A removed source has them too.
#[utoipa::path(tag = "sources", security(("token" = ["status:read"])),
    params(("id" = String, Path, description = "The source's id"), PageParams), responses((status = 200, body = HistoryView)))]
#[get("/api/v1/sources/{id}/history")]
pub async fn source_history(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    q: web::Query<PageParams>,
) -> HttpResult {
    let view = queries::history::versions((&api, &SourceShare::All), &path, q.into_inner()).await?;
    reply::seen(&req, view.revision, None, &view)
}

/// The files that are new, changed or gone since the source's version before. A folder whose metadata alone has changed
/// is not listed, and neither are the files of sources inside this one.
#[utoipa::path(tag = "files", security(("token" = ["admin"])),
    params(("id" = String, Path, description = "The source's id"), ("version" = String, Path, description = "A checkpoint that holds it: id, number or `latest`"), PageParams),
    responses((status = 200, body = VersionChangesView), (status = 202, body = VersionChangesView, description = "Still being read: repeat the request")))]
#[get("/api/v1/sources/{id}/history/{version}/changes")]
pub async fn version_changes(api: web::Data<Api>, path: VersionPath, q: web::Query<PageParams>) -> HttpResult {
    let (id, version) = path.into_inner();
    let view = queries::history::changes((&api, &SourceShare::All), (&id, &version), q.into_inner(), TIMEOUT).await?;
    whole_or_later(view.reading, &view)
}

/// Marks one version of a source: it is deleted after the grace period, and all other sources keep theirs. The newest
/// version of a source that is still backed up stays.
#[utoipa::path(tag = "sources", security(("token" = ["delete"])),
    params(("id" = String, Path, description = "The source's id"), ("version" = String, Path, description = "A checkpoint that holds it: id, number or `latest`")),
    responses((status = 200, body = SourceVersionView), (status = 403, description = "Only the owner may do this: `detail` has the command")))]
#[post("/api/v1/sources/{id}/history/{version}/forget")]
pub async fn forget_source_version(api: web::Data<Api>, req: HttpRequest, path: VersionPath) -> HttpResult {
    let version = forget_version(&api, of_token(&api, &req), &path.0, &path.1).await?;
    let state = api.now();
    reply::seen(&req, state.revision, None, &SourceVersionView::held_by(&state, version.source, version.checkpoint)?)
}

/// Removes the mark of one version. If a retention policy would forget it again, its checkpoint gets the tag
/// `undeleted`.
#[utoipa::path(tag = "sources", security(("token" = ["delete"])),
    params(("id" = String, Path, description = "The source's id"), ("version" = String, Path, description = "A checkpoint that holds it: id, number or `latest`")),
    responses((status = 200, body = SourceVersionView)))]
#[post("/api/v1/sources/{id}/history/{version}/undelete")]
pub async fn undelete_source_version(api: web::Data<Api>, req: HttpRequest, path: VersionPath) -> HttpResult {
    let version = undelete_version(&api, of_token(&api, &req), &path.0, &path.1).await?;
    let state = api.now();
    reply::seen(&req, state.revision, None, &SourceVersionView::held_by(&state, version.source, version.checkpoint)?)
}

/// The erasures, with their stage on each target. Only `zoneward erase` orders one, because it needs the owner's key.
#[utoipa::path(tag = "files", security(("token" = ["admin"])), params(PageParams), responses((status = 200, body = List<ErasureView>)))]
#[get("/api/v1/erasures")]
pub async fn erasures(api: web::Data<Api>, req: HttpRequest, q: web::Query<PageParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let targets = queries::setup::targets(&api, &state, &api.reports().await?);
    let by_id = BTreeMap::from_iter(state.erasures().iter().map(|erasure| (erasure.order.id, erasure)));
    let (page, next) = q.of_map(&by_id)?;
    let items = page.into_iter().map(|erasure| ErasureView::of(&state, erasure, &targets)).collect();
    reply::seen(&req, state.revision, None, &List { items, next })
}
