//! The route that changes a node.

use actix_web::{HttpRequest, patch, web};
use zoneward_model::commands::edit_conflicts;

use crate::api::actions::nodes::NodePatch;
use crate::api::actions::{self, ChangeBasis};
use crate::api::protocol::caller::of_token;
use crate::api::protocol::reply;
use crate::api::routes::records::id;
use crate::api::views::NodeView;
use crate::api::{Api, HttpResult, Problem};

/// Renames a node, drains it, or gives it work again.
#[utoipa::path(tag = "nodes", security(("token" = ["node:write"])), request_body = NodePatch,
    params(("id" = String, Path, description = "The node's id"), ("If-Match" = String, Header, description = "ETag of the node as it was read")),
    responses((status = 200, body = NodeView)))]
#[patch("/api/v1/nodes/{id}")]
pub async fn change_node(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    body: web::Json<NodePatch>,
) -> HttpResult {
    let state =
        actions::nodes::change(&api, of_token(&api, &req), &path, ChangeBasis::IfMatch(&req), body.into_inner())
            .await?;
    let n = state.nodes.get(&id(&path)?).ok_or_else(|| Problem::conflict("the device was removed meanwhile"))?;
    let reports = api.reports().await?;
    reply::seen(&req, state.revision, Some(&edit_conflicts::of_node(n)), &NodeView::of(&api, n, &reports))
}
