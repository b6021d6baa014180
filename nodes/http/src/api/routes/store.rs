//! `/store`: the zone's own store. Commands change it, on the node whose disk is meant.

use actix_web::{HttpRequest, get, web};
use zoneward_model::records::State;
use zoneward_ops::bucket_store::StoreView;
use zoneward_ops::health::observations;
use zoneward_zone::util::clock::now_ms;

use crate::api::protocol::pagination::ReadParams;
use crate::api::protocol::reply;
use crate::api::{Api, HttpResult, NodeReports, Problem};

/// `None` if the zone has no store.
pub fn view(api: &Api, state: &State, reports: &NodeReports) -> Option<StoreView> {
    let now = state.bucket_store().map(|_| now_ms())?;
    let mut view = StoreView::of(state, reports, &observations::of_node(&api.node, state, reports, now), now)?;
    for level in [&mut view.reliability, &mut view.availability] {
        level.reason = api.outside(&level.reason);
    }
    Some(view)
}

/// The zone's own store: its checked copies, its ratings, its disks and its buckets.
#[utoipa::path(tag = "zone", security(("token" = ["status:read"])), params(ReadParams), responses((status = 200, body = StoreView)))]
#[get("/api/v1/store")]
pub async fn store(api: web::Data<Api>, req: HttpRequest, q: web::Query<ReadParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let reports = api.reports().await?;
    let view = view(&api, &state, &reports).ok_or_else(|| Problem::not_found(&t!("the zone has no store")))?;
    reply::seen(&req, state.revision, None, &view)
}
