//! The pause of all transfers.

use actix_web::{HttpRequest, delete, get, post, web};
use serde::Deserialize;
use utoipa::ToSchema;
use zoneward_ops::zone::pause::{self as ops, PauseView};

use crate::api::changes::operate;
use crate::api::protocol::caller::of_token;
use crate::api::protocol::pagination::ReadParams;
use crate::api::protocol::reply;
use crate::api::{Api, HttpResult};

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPause {
    /// Counted from now. The default is three hours.
    #[schema(minimum = 1, maximum = 86400)]
    pub seconds: Option<u32>,
}

/// Until when all transfers are paused.
#[utoipa::path(tag = "schedules", security(("token" = ["status:read"])), params(ReadParams), responses((status = 200, body = PauseView)))]
#[get("/api/v1/pause")]
pub async fn pause(api: web::Data<Api>, req: HttpRequest, q: web::Query<ReadParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    reply::seen(&req, state.revision, None, &PauseView::of(&state))
}

/// Pauses all transfers, or replaces the pause.
#[utoipa::path(tag = "schedules", security(("token" = ["config:write"])), request_body = NewPause, responses((status = 200, body = PauseView)))]
#[post("/api/v1/pause")]
pub async fn begin_pause(api: web::Data<Api>, req: HttpRequest, body: web::Json<NewPause>) -> HttpResult {
    operate(&api, of_token(&api, &req), move |cx| ops::pause(cx, body.seconds)).await?;
    let state = api.now();
    reply::seen(&req, state.revision, None, &PauseView::of(&state))
}

/// Ends the pause, if there is one.
#[utoipa::path(tag = "schedules", security(("token" = ["config:write"])), responses((status = 204, description = "No pause is in effect")))]
#[delete("/api/v1/pause")]
pub async fn end_pause(api: web::Data<Api>, req: HttpRequest) -> HttpResult {
    operate(&api, of_token(&api, &req), ops::resume).await?;
    Ok(reply::gone(api.now().revision))
}
