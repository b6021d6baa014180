//! The routes of the browsers that are signed in to this node's console.

use actix_web::{delete, get, web};

use crate::api::protocol::reply;
use crate::api::queries::browsers::BrowsersView;
use crate::api::{Api, HttpResult, actions, queries};

/// The browsers that are signed in to the console of the node that answers.
#[utoipa::path(tag = "console", security(("token" = ["admin"])), responses((status = 200, body = BrowsersView)))]
#[get("/api/v1/browsers")]
pub async fn browsers(api: web::Data<Api>) -> HttpResult {
    reply::of_now(&queries::browsers::browsers(&api))
}

/// Signs a browser out.
#[utoipa::path(tag = "console", security(("token" = ["admin"])), params(("id" = String, Path)), responses((status = 204, description = "The browser is signed out")))]
#[delete("/api/v1/browsers/{id}")]
pub async fn sign_out(api: web::Data<Api>, id: web::Path<String>) -> HttpResult {
    actions::browsers::sign_out(&api, &id).await?;
    Ok(reply::gone(api.now().revision))
}
