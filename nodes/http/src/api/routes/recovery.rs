//! `/recovery`: the same facts as on the console's page of that name.

use actix_web::{get, web};

use crate::api::protocol::reply;
use crate::api::queries::recovery::RecoveryView;
use crate::api::{Api, HttpResult, queries};

/// Repairs under way, the kit's state, the targets at which a recovery can begin, and rollbacks.
#[utoipa::path(tag = "zone", security(("token" = ["status:read"])), responses((status = 200, body = RecoveryView)))]
#[get("/api/v1/recovery")]
pub async fn recovery(api: web::Data<Api>) -> HttpResult {
    reply::of_now(&queries::recovery::recovery(&api).await?)
}
