//! `/alarms`, the corrupted files of a source, and the answer "that was me". The other answer is the job `undo`.

use actix_web::{HttpRequest, get, post, web};
use serde::Deserialize;
use utoipa::ToSchema;
use zoneward_ops::i18n::Lang;

use crate::api::protocol::caller::of_token;
use crate::api::protocol::pagination::{List, PageParams};
use crate::api::protocol::reply;
use crate::api::queries::alarms::ransomware::{RuinView, ruin};
use crate::api::queries::alarms::{AlarmView, standing};
use crate::api::routes::files::{TIMEOUT, whole_or_later};
use crate::api::share::SourceShare;
use crate::api::{Api, HttpResult, actions, download};

/// The sources that may still have suspect files. An answer without the owner's signature stays listed for 30 days.
#[utoipa::path(tag = "alarms", security(("token" = ["status:read"])), params(PageParams), responses((status = 200, body = List<AlarmView>)))]
#[get("/api/v1/alarms")]
pub async fn alarms(api: web::Data<Api>, req: HttpRequest, q: web::Query<PageParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let all = standing(&state, api.node.id()).into_iter().map(|alarm| (alarm.source.clone(), alarm));
    let (items, next) = q.of(|after: Option<String>| all.filter(move |(id, _)| Some(id) > after.as_ref()))?;
    reply::seen(&req, state.revision, None, &List { items, next })
}

/// The corrupted files of a source, with or without an alarm. Nothing is changed. Each page is a new search.
#[utoipa::path(tag = "alarms", security(("token" = ["admin"])), params(("id" = String, Path, description = "The source's id"), PageParams),
    responses((status = 200, body = RuinView), (status = 202, body = RuinView, description = "The search is still running: repeat the request")))]
#[get("/api/v1/sources/{id}/ruin")]
pub async fn source_damage(api: web::Data<Api>, id: web::Path<String>, q: web::Query<PageParams>) -> HttpResult {
    api.view(q.min_revision).await?;
    let view = ruin((&api, &SourceShare::All), &id, (q.cursor.as_deref(), q.limit()?), TIMEOUT).await?;
    whole_or_later(view.reading, &view)
}

/// The good versions of a source's corrupted files, and no other file.
#[utoipa::path(tag = "alarms", security(("token" = ["admin"])), params(("id" = String, Path, description = "The source's id")),
    responses((status = 200, description = "An attachment", content_type = "application/zip", body = String)))]
#[get("/api/v1/sources/{id}/ruin/archive")]
pub async fn good_versions(api: web::Data<Api>, id: web::Path<String>) -> HttpResult {
    download::good_versions((&api, &SourceShare::All), &id, Lang::En).await
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ThatWasMe {
    /// The number of the newest backup that the person has seen. An alarm of a later one stays open.
    checkpoint: u64,
}

/// Says that the suspect changes were a person's own. The problem ends. The backups and the warnings stay for 30 days.
#[utoipa::path(tag = "alarms", security(("token" = ["config:write"])), request_body = ThatWasMe,
    params(("id" = String, Path, description = "The source's id")), responses((status = 204, description = "The changes are confirmed")))]
#[post("/api/v1/sources/{id}/that-was-me")]
pub async fn that_was_me(
    api: web::Data<Api>,
    req: HttpRequest,
    id: web::Path<String>,
    body: web::Json<ThatWasMe>,
) -> HttpResult {
    actions::retention::that_was_me(&api, of_token(&api, &req), &id, body.checkpoint).await?;
    Ok(reply::gone(api.now().revision))
}
