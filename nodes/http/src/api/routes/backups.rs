//! Routes that begin and stop backups.

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, post, web};
use zoneward_model::commands::edit_conflicts;
use zoneward_sectors::ids::CheckpointId;

use crate::api::actions::backups::{self, NewCheckpoint};
use crate::api::changes::{EarlierRequest, IdempotentId};
use crate::api::protocol::caller::of_token;
use crate::api::protocol::reply;
use crate::api::views::CheckpointView;
use crate::api::{Api, HttpResult, Problem};

/// Makes a backup now. The answer comes at once; the checkpoint shows how far it is.
#[utoipa::path(tag = "checkpoints", security(("token" = ["backup:run"])), request_body = NewCheckpoint,
    params(("Idempotency-Key" = Option<String>, Header, description = "Repeating the request with the same key does not create a duplicate")),
    responses((status = 202, body = CheckpointView, description = "Started; Location has the URL of the checkpoint", headers(("Location" = String)))))]
#[post("/api/v1/checkpoints")]
pub async fn make_checkpoint(api: web::Data<Api>, req: HttpRequest, body: web::Json<NewCheckpoint>) -> HttpResult {
    let once = IdempotentId::of(&req, &*body)?;
    let mut state = api.view(None).await?;
    let made = CheckpointId(once.id(|| CheckpointId::random().0));
    match once.before(state.checkpoints.keys().map(|id| id.0)) {
        EarlierRequest::Other => return Err(Problem::key_reused()),
        EarlierRequest::Same => {}
        EarlierRequest::Nothing => state = backups::begin(&api, of_token(&api, &req), made, &body).await?,
    }
    let c = state.checkpoints.get(&made).ok_or_else(|| Problem::internal("the checkpoint no longer exists"))?;
    let checkpoint = CheckpointView::of(&api, &state, c, true).await?;
    let view = CheckpointView { with: Some(backups::companions(&state, made)), ..checkpoint };
    let location = Some(format!("/api/v1/checkpoints/{made}"));
    let digest = edit_conflicts::of_checkpoint(c);
    reply::with_status(&req, StatusCode::ACCEPTED, state.revision, Some(&digest), &view, location)
}

/// Stops a backup that is being made. Earlier backups are untouched.
#[utoipa::path(tag = "checkpoints", security(("token" = ["delete"])),
    params(("id" = String, Path, description = "The checkpoint's id or number")),
    responses((status = 204, description = "The backup is cancelled")))]
#[post("/api/v1/checkpoints/{id}/stop")]
pub async fn stop_checkpoint(api: web::Data<Api>, req: HttpRequest, named: web::Path<String>) -> HttpResult {
    backups::stop(&api, of_token(&api, &req), &named).await?;
    Ok(reply::gone(api.now().revision))
}
