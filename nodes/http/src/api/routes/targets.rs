//! Routes that add, test, change and remove targets.

use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, LOCATION};
use actix_web::{HttpRequest, HttpResponse, delete, get, patch, post, web};
use zoneward_model::commands::edit_conflicts;
use zoneward_model::records::State;

use crate::api::actions::target_checks::{self, TargetCheck};
use crate::api::actions::targets::{NewTarget, TargetPatch, candidate};
use crate::api::actions::{self, ChangeBasis};
use crate::api::protocol::caller::need_setup;
use crate::api::protocol::reply;
use crate::api::routes::records::id;
use crate::api::views::TargetView;
use crate::api::{Api, HttpResult, Problem};

fn begun(check: &TargetCheck) -> HttpResponse {
    let location = (LOCATION, format!("/api/v1/target-tests/{}", check.id));
    HttpResponse::Accepted().insert_header(location).insert_header((CACHE_CONTROL, "no-store")).json(check)
}

/// Tests a location, and adds it as a target if it passes. The token must be made on the answering node with `--setup`.
#[utoipa::path(tag = "targets", security(("token" = ["target:write"])), request_body = NewTarget,
    responses((status = 202, body = TargetCheck, description = "Started; Location has the URL of the test", headers(("Location" = String)))))]
#[post("/api/v1/targets")]
pub async fn add_target(api: web::Data<Api>, req: HttpRequest, body: web::Json<NewTarget>) -> HttpResult {
    need_setup(&api, &req).await?;
    Ok(begun(&target_checks::of_new(&api, candidate(&api, body.into_inner()).await?, true)?))
}

/// Tests a location without adding it. The token must be made on the answering node with `--setup`.
#[utoipa::path(tag = "targets", security(("token" = ["target:write"])), request_body = NewTarget,
    responses((status = 202, body = TargetCheck, description = "Started; Location has the URL of the test", headers(("Location" = String)))))]
#[post("/api/v1/target-tests")]
pub async fn try_target(api: web::Data<Api>, req: HttpRequest, body: web::Json<NewTarget>) -> HttpResult {
    need_setup(&api, &req).await?;
    Ok(begun(&target_checks::of_new(&api, candidate(&api, body.into_inner()).await?, false)?))
}

/// Tests a target of the zone from the answering node.
#[utoipa::path(tag = "targets", security(("token" = ["target:write"])), params(("id" = String, Path, description = "The target's id")),
    responses((status = 202, body = TargetCheck, description = "Started; Location has the URL of the test", headers(("Location" = String)))))]
#[post("/api/v1/targets/{id}/test")]
pub async fn test_target(api: web::Data<Api>, path: web::Path<String>) -> HttpResult {
    Ok(begun(&target_checks::of_known(&api, &path)?))
}

/// A test that the answering node runs or ran, line by line.
#[utoipa::path(tag = "targets", security(("token" = ["target:write"])), params(("id" = String, Path, description = "The test's id")),
    responses((status = 200, body = TargetCheck)))]
#[get("/api/v1/target-tests/{id}")]
pub async fn target_test(api: web::Data<Api>, path: web::Path<String>) -> HttpResult {
    reply::of_now(&target_checks::check(&api, &path)?)
}

/// Changes the settings of a target.
#[utoipa::path(tag = "targets", security(("token" = ["target:write"])), request_body = TargetPatch,
    params(("id" = String, Path, description = "The target's id"), ("If-Match" = String, Header, description = "ETag of the target as it was read")),
    responses((status = 200, body = TargetView)))]
#[patch("/api/v1/targets/{id}")]
pub async fn change_target(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    body: web::Json<TargetPatch>,
) -> HttpResult {
    if body.credentials.is_some() || body.evacuating == Some(true) {
        need_setup(&api, &req).await?;
    }
    let state = actions::targets::change(&api, &path, ChangeBasis::IfMatch(&req), body.into_inner()).await?;
    show(&api, &req, &state, &path, StatusCode::OK).await
}

/// Removes a target once its copies are made elsewhere; its files stay. The token must be made on the answering node
/// with `--setup`.
#[utoipa::path(tag = "targets", security(("token" = ["target:write"])),
    params(("id" = String, Path, description = "The target's id"), ("If-Match" = String, Header, description = "ETag of the target as it was read")),
    responses((status = 204, description = "The target is removed"),
        (status = 202, body = TargetView, description = "The target is being evacuated: repeat the request when left_to_copy is 0")))]
#[delete("/api/v1/targets/{id}")]
pub async fn remove_target(api: web::Data<Api>, req: HttpRequest, path: web::Path<String>) -> HttpResult {
    need_setup(&api, &req).await?;
    let state = actions::targets::remove(&api, &path, ChangeBasis::IfMatch(&req)).await?;
    match state.targets.contains_key(&id(&path)?) {
        true => show(&api, &req, &state, &path, StatusCode::ACCEPTED).await,
        false => Ok(reply::gone(state.revision)),
    }
}

async fn show(api: &web::Data<Api>, req: &HttpRequest, state: &State, target: &str, status: StatusCode) -> HttpResult {
    let t = state.targets.get(&id(target)?).ok_or_else(|| Problem::conflict("the target was removed meanwhile"))?;
    let view = TargetView::of(api, state, t, &api.reports().await?);
    reply::with_status(req, status, state.revision, Some(&edit_conflicts::of_target(t)), &view, None)
}
