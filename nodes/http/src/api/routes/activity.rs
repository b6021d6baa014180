//! `/zone/overview` and `/activity`: the structs of the console's Home and Activity.

use actix_web::{get, web};
use serde::Deserialize;
use utoipa::IntoParams;
use zoneward_ops::health::activity_log::DAYS_MAX;

use crate::api::protocol::pagination::ReadParams;
use crate::api::protocol::reply;
use crate::api::queries::activity::{ActivityView, DAYS};
use crate::api::queries::overview::OverviewView;
use crate::api::{Api, HttpResult, Problem, queries};

/// The zone at a glance: how safe it is, at most three things to do, the backlog, space, the last 30 days.
#[utoipa::path(tag = "zone", security(("token" = ["status:read"])), params(ReadParams), responses((status = 200, body = OverviewView)))]
#[get("/api/v1/zone/overview")]
pub async fn overview(api: web::Data<Api>, q: web::Query<ReadParams>) -> HttpResult {
    api.view(q.min_revision).await?;
    reply::of_now(&queries::overview::overview(&api).await?.0)
}

/// How much history.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Span {
    /// Days to sum up.
    #[param(minimum = 1, maximum = 400, default = 30)]
    pub days: Option<u64>,
    /// Lines of `past` to leave out, counted from the newest: `older` of the answer before.
    pub skip: Option<usize>,
}

/// The backups that run, with progress and time left; the next ones; and what this node saw in the last 400 days.
#[utoipa::path(tag = "steps", security(("token" = ["status:read"])), params(Span), responses((status = 200, body = ActivityView)))]
#[get("/api/v1/activity")]
pub async fn activity(api: web::Data<Api>, q: web::Query<Span>) -> HttpResult {
    let days = q.days.unwrap_or(DAYS);
    if !(1..=DAYS_MAX).contains(&days) {
        return Err(Problem::malformed("the number of days is out of range").at("days", t!("1 … {DAYS_MAX}")));
    }
    reply::of_now(&queries::activity::activity(&api, days, q.skip.unwrap_or(0)).await?)
}
