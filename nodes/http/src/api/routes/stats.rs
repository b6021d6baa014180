//! `/stats`: what takes the space. Names of files need `admin`, as below `/files`.

use actix_web::{get, web};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::api::queries::stats::{self as queries, PathStatsView, StatsView};
use crate::api::routes::files::{TIMEOUT, whole_or_later};
use crate::api::{Api, HttpResult};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct StatsPath {
    /// The path as answers show it; `/` by default.
    at: Option<String>,
}

/// The stored size, growth and cost of each source, and what deleting it would free.
#[utoipa::path(tag = "zone", security(("token" = ["status:read"])),
    responses((status = 200, body = StatsView), (status = 202, body = StatsView, description = "Still being read: repeat the request")))]
#[get("/api/v1/stats")]
pub async fn stats(api: web::Data<Api>) -> HttpResult {
    let view = queries::zone(&api, TIMEOUT).await?;
    whole_or_later(view.reading, &view)
}

/// The largest folders and files below a path, deleted ones included.
#[utoipa::path(tag = "files", security(("token" = ["admin"])), params(StatsPath),
    responses((status = 200, body = PathStatsView), (status = 202, body = PathStatsView, description = "Still being read: repeat the request")))]
#[get("/api/v1/stats/files")]
pub async fn path_stats(api: web::Data<Api>, q: web::Query<StatsPath>) -> HttpResult {
    let view = queries::path(&api, q.at.as_deref().unwrap_or("/"), TIMEOUT).await?;
    whole_or_later(view.reading, &view)
}
