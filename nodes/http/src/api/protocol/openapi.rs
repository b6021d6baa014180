//! The one list of what is served, and its description: OpenAPI 3.1, made from the handlers.

use std::sync::LazyLock;

use actix_web::http::Method;
use actix_web::web;
use serde_json::{Value, json};
use utoipa::OpenApi;
use zoneward_model::records::TokenScope;

use crate::api::routes::{
    activity, alarms, backups, browsers, event_stream, files, health_issues, history, jobs, liveness, nodes, pause,
    records, recovery, restores, retention, safety_rating, schedules, sources, stats, store, targets,
};
use crate::api::{PROBLEM, Problem, ProblemBody, metrics, steps};

/// Registers handlers and describes them.
macro_rules! endpoints {
    ($($module:ident::$name:ident),* $(,)?) => {
        pub fn configure(config: &mut web::ServiceConfig) {
            $(config.service($module::$name);)*
        }

        #[derive(OpenApi)]
        #[openapi(
            info(
                title = "Zoneward",
                version = "1",
                description = "The REST API of a node: docs/dev/api.md has the rules.",
                license(name = "Apache-2.0", identifier = "Apache-2.0"),
            ),
            paths($($module::$name),*),
            components(schemas(ProblemBody)),
        )]
        struct ApiDocument;
    };
}

endpoints!(
    liveness::livez,
    liveness::readyz,
    liveness::version,
    liveness::health,
    records::zone,
    safety_rating::levels,
    health_issues::troubles,
    store::store,
    stats::stats,
    stats::path_stats,
    recovery::recovery,
    activity::overview,
    activity::activity,
    records::nodes,
    records::node,
    records::sources,
    records::source,
    records::targets,
    records::target,
    records::checkpoints,
    records::checkpoint,
    steps::steps,
    steps::step,
    records::sectors,
    records::sector,
    backups::make_checkpoint,
    backups::stop_checkpoint,
    sources::add_source,
    sources::change_source,
    sources::remove_source,
    sources::move_source,
    sources::source_allowed,
    sources::source_covered,
    sources::allow_source,
    sources::folders,
    sources::estimate,
    sources::source_changes,
    sources::source_databases,
    sources::applications,
    sources::add_application,
    alarms::alarms,
    alarms::source_damage,
    alarms::good_versions,
    alarms::that_was_me,
    jobs::begin_job,
    jobs::jobs,
    jobs::job,
    jobs::stop_job,
    targets::add_target,
    targets::change_target,
    targets::remove_target,
    targets::test_target,
    targets::try_target,
    targets::target_test,
    nodes::change_node,
    retention::preview_forget,
    retention::forget,
    retention::undelete,
    retention::set_tags,
    retention::retention,
    retention::set_retention,
    retention::source_retention,
    retention::set_source_retention,
    history::source_history,
    history::version_changes,
    history::forget_source_version,
    history::undelete_source_version,
    history::erasures,
    files::folder,
    files::search,
    files::versions,
    files::content,
    files::archive,
    files::archive_parts,
    files::thumbnail,
    restores::preview_restore,
    restores::make_restore,
    restores::restores,
    restores::restore,
    restores::stop_restore,
    restores::retry_restore,
    schedules::schedules,
    schedules::schedule,
    schedules::put_schedule,
    schedules::remove_schedule,
    schedules::conditions,
    schedules::set_conditions,
    pause::pause,
    pause::begin_pause,
    pause::end_pause,
    schedules::audits,
    schedules::set_audits,
    schedules::limits,
    schedules::set_limits,
    browsers::browsers,
    browsers::sign_out,
    event_stream::events,
    metrics::metrics,
    own::openapi,
);

mod own {
    use actix_web::get;

    use crate::api::HttpResult;
    use crate::api::protocol::openapi::document;
    use crate::api::protocol::reply;

    /// This description.
    #[utoipa::path(tag = "health", security(("token" = [])), responses((status = 200, description = "OpenAPI 3.1", body = serde_json::Value)))]
    #[get("/api/v1/openapi.json")]
    pub async fn openapi() -> HttpResult {
        reply::of_now(document())
    }
}

static DOCUMENT: LazyLock<Value> = LazyLock::new(make);

pub fn document() -> &'static Value {
    &DOCUMENT
}

fn make() -> Value {
    // A description that cannot be made is an empty one, and the test that compares it fails.
    let mut doc = serde_json::to_value(ApiDocument::openapi()).unwrap_or_default();
    let failures = json!({
        "description": "It was not done: `zoneward explain` explains each result_code",
        "content": {PROBLEM: {"schema": {"$ref": "#/components/schemas/Problem"}}},
    });
    for item in doc["paths"].as_object_mut().into_iter().flat_map(|p| p.values_mut()) {
        for operation in item.as_object_mut().into_iter().flat_map(|i| i.values_mut()) {
            for answer in operation["responses"].as_object_mut().into_iter().flat_map(|r| r.values_mut()) {
                if answer["description"].is_null() {
                    answer["description"] = "As it is now".into();
                }
            }
            operation["responses"]["default"] = failures.clone();
        }
    }
    // utoipa could only say that this body may be `null`.
    doc["paths"]["/api/v1/checkpoints"]["post"]["requestBody"]["required"] = false.into();
    doc["components"]["securitySchemes"] = json!({"token": {
        "type": "http",
        "scheme": "bearer",
        "bearerFormat": "zwt_<id>_<secret>",
        "description": "zoneward token create makes one; the names beside it are the scopes that it needs",
    }});
    doc
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointNeed {
    Nothing,
    /// Any valid token.
    Token,
    Scope(TokenScope),
}

/// One path, and what each of its methods needs.
struct Route {
    path: &'static str,
    methods: Vec<(Method, EndpointNeed)>,
}

/// The paths that are served, as the description has them.
static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let paths = DOCUMENT["paths"].as_object();
    paths.into_iter().flatten().map(|(path, item)| Route { path, methods: methods(item) }).collect()
});

fn methods(item: &'static Value) -> Vec<(Method, EndpointNeed)> {
    let all = item.as_object().into_iter().flatten();
    let named = all.filter_map(|(m, operation)| Some((m.to_uppercase().parse().ok()?, need_of(operation))));
    named.collect()
}

/// A scope that is not known is one that only `admin` has.
fn need_of(operation: &Value) -> EndpointNeed {
    let Some(scopes) = operation["security"][0]["token"].as_array() else { return EndpointNeed::Nothing };
    match scopes.first().and_then(Value::as_str) {
        None => EndpointNeed::Token,
        Some(name) => {
            EndpointNeed::Scope(TokenScope::ALL.into_iter().find(|s| s.name() == name).unwrap_or(TokenScope::Admin))
        }
    }
}

fn fits(pattern: &str, path: &str) -> bool {
    let mut parts = path.split('/');
    pattern.split('/').all(|p| parts.next().is_some_and(|x| p == x || (p.starts_with('{') && !x.is_empty())))
        && parts.next().is_none()
}

/// Finds a route. Only its parameters may have escapes.
fn find(path: &str) -> Option<&'static Route> {
    percent_encoding::percent_decode_str(path).decode_utf8().ok()?;
    ROUTES.iter().find(|r| fits(r.path, path))
}

pub fn route(path: &str) -> Option<&'static str> {
    find(path).map(|r| r.path)
}

/// Whether a request has a body that may be left out.
pub fn body_is_optional(method: &Method, path: &str) -> bool {
    route(path)
        .is_some_and(|r| DOCUMENT["paths"][r][method.as_str().to_lowercase()]["requestBody"]["required"] == false)
}

/// The authorization that a request needs; an error if its route is not served.
pub fn need(method: &Method, path: &str) -> Result<EndpointNeed, Problem> {
    let route = find(path).ok_or_else(|| Problem::not_found(&t!("nothing is served under this path")))?;
    let of = route.methods.iter().find(|(m, _)| m == method).map(|(_, need)| *need);
    of.ok_or_else(|| Problem::method(route.methods.iter().map(|(m, _)| m.as_str()).collect::<Vec<_>>().join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_known_with_their_methods_and_scopes() {
        let need = |path| need(&Method::GET, path);
        assert_eq!(need("/api/v1/zone").unwrap(), EndpointNeed::Scope(TokenScope::StatusRead));
        assert_eq!(need("/api/v1/nodes/17").unwrap(), EndpointNeed::Scope(TokenScope::StatusRead));
        for nothing in ["/", "/api/v1/nodes/17/x", "/api/v1/nodes/", "/api/v1", "/api/v2/zone", "//", "/api/v1/%7Aone"]
        {
            assert_eq!(need(nothing).unwrap_err().status.as_u16(), 404, "{nothing}");
        }
        let wrong = super::need(&Method::PUT, "/api/v1/zone").unwrap_err();
        assert_eq!((wrong.status.as_u16(), wrong.allow.as_deref()), (405, Some("GET")));
    }

    /// The router decodes escapes, and could otherwise choose another route than the one whose scope was checked.
    #[test]
    fn no_parameter_can_spell_another_route() {
        for route in ROUTES.iter() {
            assert_eq!(ROUTES.iter().filter(|r| fits(r.path, route.path)).count(), 1, "{}", route.path);
        }
    }

    #[test]
    fn only_routes_without_zone_data_need_no_token() {
        let open = |r: &Route| r.methods.iter().any(|(_, n)| *n == EndpointNeed::Nothing);
        let open: Vec<_> = ROUTES.iter().filter(|r| open(r)).map(|r| r.path).collect();
        assert_eq!(open, ["/api/v1/health", "/api/v1/version", "/livez", "/readyz"]);
    }

    #[test]
    fn checked_in_openapi_matches_the_code() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/openapi.json");
        let now = serde_json::to_string_pretty(document()).unwrap() + "\n";
        if std::env::var_os("ZONEWARD_WRITE").is_some() {
            std::fs::write(path, &now).unwrap();
        }
        let kept = std::fs::read_to_string(path).unwrap_or_default();
        assert!(kept == now, "it is old: ZONEWARD_WRITE=1 cargo test -p zoneward-http --lib checked_in writes it");
    }

    #[test]
    fn every_operation_says_how_it_fails() {
        let doc = document();
        assert_eq!(doc["openapi"], "3.1.0");
        let paths = doc["paths"].as_object().unwrap();
        assert!(paths.len() >= 15, "{}", paths.len());
        for (path, item) in paths {
            for (method, operation) in item.as_object().unwrap() {
                assert!(operation["responses"]["default"].is_object(), "{method} {path}");
                assert!(operation["summary"].is_string(), "{method} {path}");
            }
        }
    }
}
