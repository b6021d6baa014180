//! `/jobs`: drills, test instances, loads, undos, and the changes of mirrors. Each node knows only its own.

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, delete, get, post, web};
use serde::Serialize;
use utoipa::ToSchema;

use crate::api::actions::jobs::{self as actions, JobAction, JobView};
use crate::api::protocol::caller::of_token;
use crate::api::protocol::reply;
use crate::api::{Api, HttpResult};

#[derive(Serialize, ToSchema)]
pub struct Jobs {
    /// The newest first.
    items: Vec<JobView>,
}

/// Begins a job on the answering node, or returns the same one that runs. The token must be made there with `--setup`.
#[utoipa::path(tag = "jobs", security(("token" = ["admin"])), request_body = JobAction,
    params(("id" = String, Path, description = "The source's id")),
    responses((status = 202, body = JobView, headers(("Location" = String)))))]
#[post("/api/v1/sources/{id}/jobs")]
pub async fn begin_job(
    api: web::Data<Api>,
    req: HttpRequest,
    id: web::Path<String>,
    body: web::Json<JobAction>,
) -> HttpResult {
    let view = actions::begin(&api, of_token(&api, &req), &id, body.into_inner()).await?;
    reply::with_status(
        &req,
        StatusCode::ACCEPTED,
        api.now().revision,
        None,
        &view,
        Some(format!("/api/v1/jobs/{}", view.id)),
    )
}

/// The last 32 jobs since this node has started.
#[utoipa::path(tag = "jobs", security(("token" = ["admin"])), responses((status = 200, body = Jobs)))]
#[get("/api/v1/jobs")]
pub async fn jobs(api: web::Data<Api>) -> HttpResult {
    reply::of_now(&Jobs { items: actions::all(&api) })
}

/// One job.
#[utoipa::path(tag = "jobs", security(("token" = ["admin"])), params(("id" = String, Path, description = "The job's id")),
    responses((status = 200, body = JobView)))]
#[get("/api/v1/jobs/{id}")]
pub async fn job(api: web::Data<Api>, id: web::Path<String>) -> HttpResult {
    reply::of_now(&actions::job(&api, &id)?)
}

/// Asks a job to stop. Its state changes once it has cleaned up. The token must be made on this node with `--setup`.
#[utoipa::path(tag = "jobs", security(("token" = ["admin"])), params(("id" = String, Path, description = "The job's id")),
    responses((status = 200, body = JobView)))]
#[delete("/api/v1/jobs/{id}")]
pub async fn stop_job(api: web::Data<Api>, req: HttpRequest, id: web::Path<String>) -> HttpResult {
    reply::of_now(&actions::stop(&api, of_token(&api, &req), &id).await?)
}
