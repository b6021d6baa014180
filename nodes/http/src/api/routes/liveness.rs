//! Public routes: liveness, readiness and version. Cheap, and never touches a target.

use actix_web::http::StatusCode;
use actix_web::http::header::CACHE_CONTROL;
use actix_web::{HttpResponse, get, web};
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::node::{RunningNode, role_name};

use crate::api::protocol::reply;
use crate::api::{Api, HttpResult};

/// Which release answers.
#[derive(Debug, Serialize, ToSchema)]
pub struct Version {
    pub name: &'static str,
    pub version: &'static str,
    /// Versions of the API that it serves.
    pub api: [&'static str; 1],
}

/// The node's health.
#[derive(Debug, Serialize, ToSchema)]
pub struct Health {
    /// It takes part and reaches a quorum.
    pub ready: bool,
    /// Why not, in one word: `starting`, `quorum`, `refused`, `stopped`.
    #[schema(value_type = Option<String>)]
    pub reason: Option<&'static str>,
    /// `leader`, `follower`, `candidate`, `learner` or `stopped`.
    pub role: &'static str,
    pub revision: u64,
}

/// Why this node cannot serve now.
pub fn unready(node: &RunningNode) -> Option<&'static str> {
    let m = node.cluster.metrics();
    if m.stopped.is_some() || node.stopping() {
        return Some("stopped");
    }
    if node.refused().is_some() {
        return Some("refused");
    }
    if !node.cluster.takes_part() {
        return Some("quorum");
    }
    node.cluster.view().zone.is_none().then_some("starting")
}

fn plain(status: StatusCode, word: &'static str) -> HttpResponse {
    HttpResponse::build(status).insert_header((CACHE_CONTROL, "no-store")).content_type("text/plain").body(word)
}

/// 200 while the process runs.
#[utoipa::path(tag = "health", responses((status = 200, description = "The process is running", content_type = "text/plain", body = String)))]
#[get("/livez")]
pub async fn livez() -> HttpResponse {
    plain(StatusCode::OK, "ok")
}

/// 200 while the node takes part and reaches a quorum, else 503 with one word that says why.
#[utoipa::path(tag = "health", responses(
    (status = 200, description = "The node is ready", content_type = "text/plain", body = String),
    (status = 503, description = "The node is not ready: `starting`, `quorum`, `refused`, `stopped` or `full`", content_type = "text/plain", body = String),
))]
#[get("/readyz")]
pub async fn readyz(api: web::Data<Api>) -> HttpResponse {
    match unready(&api.node) {
        None => plain(StatusCode::OK, "ok"),
        Some(why) => plain(StatusCode::SERVICE_UNAVAILABLE, why),
    }
}

/// Which release answers.
#[utoipa::path(tag = "health", responses((status = 200, body = Version)))]
#[get("/api/v1/version")]
pub async fn version() -> HttpResult {
    reply::of_now(&Version { name: "zoneward", version: zoneward_ops::process::release::RELEASE, api: ["v1"] })
}

/// This node's health, in brief.
#[utoipa::path(tag = "health", responses((status = 200, body = Health)))]
#[get("/api/v1/health")]
pub async fn health(api: web::Data<Api>) -> HttpResult {
    let reason = unready(&api.node);
    let role = role_name(api.node.cluster.metrics().role);
    reply::of_now(&Health { ready: reason.is_none(), reason, role, revision: api.node.cluster.view().revision })
}
