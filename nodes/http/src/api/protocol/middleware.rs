//! The outermost middleware, which every request and answer passes.

use std::time::Instant;

use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, COOKIE, HOST, HeaderName, HeaderValue};
use actix_web::middleware::Next;
use actix_web::web::{Bytes, Data};
use actix_web::{Error, HttpMessage};
use tracing::{Instrument, debug, error_span, warn};
use zoneward_model::records::TokenScope;
use zoneward_ops::access::tokens::{self, TokenSecret};
use zoneward_ops::process::request_id::{REQUEST_ID, request_id};
use zoneward_sectors::ids::TokenId;
use zoneward_sectors::log_throttle::count;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::{again, millis};

use crate::api::protocol::connection::{self, ServedBody, ServingGuard};
use crate::api::protocol::openapi::{self, EndpointNeed};
use crate::api::protocol::rate_limit::{BURST, PER_SECOND, RateAllowance};
use crate::api::protocol::tls::PortOpener;
use crate::api::{Api, HEADERS_LEN_MAX, Problem};
use crate::console_auth::ConsoleAddresses;

/// Milliseconds since this node last knew that it was up to date with a leader.
const HEARD: &str = "x-zoneward-heard-ms";

/// Headers by which a proxy shows that it asks for somebody else.
const FORWARDED: [&str; 6] =
    ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip", "via"];

/// Marks a request for a page of the console. Its own checks follow, and no token counts there.
pub struct ForPage;

/// The host that a request names, without its port.
fn host(req: &ServiceRequest) -> &str {
    let Some(host) = req.headers().get(HOST) else { return "localhost" };
    let host = host.to_str().unwrap_or_default();
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
        _ => host,
    }
}

/// DNS rebinding: a browser may be led here by somebody else's name, and then sends that name.
fn is_nobodys(name: &str) -> bool {
    let address = name.strip_prefix('[').and_then(|n| n.strip_suffix(']')).unwrap_or(name);
    name.eq_ignore_ascii_case("localhost") || address.parse::<std::net::IpAddr>().is_ok()
}

/// Whether a request names `localhost` or an address.
pub fn names_no_host(req: &ServiceRequest) -> bool {
    is_nobodys(host(req))
}

fn host_ok(name: &str, api: &Api) -> bool {
    let is_named = |places: &ConsoleAddresses| places.hosts.iter().any(|host| host.eq_ignore_ascii_case(name));
    is_nobodys(name) || api.console_auth.places.borrow().as_ref().is_some_and(is_named)
}

/// Whether a browser asks for a page. A program that asks outside the API gets the API's 404, as it always did.
fn is_for_page(req: &ServiceRequest, api: &Api) -> bool {
    let has = |name, part: &str| req.headers().get_all(name).any(|v| v.to_str().is_ok_and(|v| v.contains(part)));
    match req.path().split('/').nth(1).unwrap_or_default() {
        "api" | "metrics" | "livez" | "readyz" => false,
        "login" | "assets" => true,
        _ => has(ACCEPT, "text/html") || has(COOKIE, &api.console_auth.cookie),
    }
}

fn headers_len(req: &ServiceRequest) -> usize {
    req.uri().to_string().len() + req.headers().iter().map(|(k, v)| k.as_str().len() + v.len() + 4).sum::<usize>()
}

/// The caller, and its remaining allowance.
#[derive(Clone, Debug)]
pub struct TokenLogin {
    pub token: TokenId,
    pub rate: RateAllowance,
}

/// The token in `Authorization: Bearer …`.
fn bearer(req: &ServiceRequest) -> Result<Option<&str>, Problem> {
    let Some(value) = req.headers().get(AUTHORIZATION) else { return Ok(None) };
    let text = value.to_str().ok().and_then(|t| t.split_once(' ')).filter(|(s, _)| s.eq_ignore_ascii_case("bearer"));
    text.map(|(_, t)| Some(t.trim())).ok_or_else(|| Problem::unauthorized("Authorization is not Bearer zwt_…"))
}

/// The caller: required where a scope is.
async fn login(req: &ServiceRequest, api: &Api, need: EndpointNeed) -> Result<Option<TokenLogin>, Problem> {
    // A public route is open even with an expired token.
    let open = matches!(need, EndpointNeed::Nothing);
    let text = match bearer(req) {
        Err(_) if open => return Ok(None),
        other => other?,
    };
    let Some(text) = text else {
        let free = open || (need == EndpointNeed::Scope(TokenScope::MetricsRead) && from_here(req));
        return if free { Ok(None) } else { Err(Problem::unauthorized("there is none")) };
    };
    let state = api.node.cluster.view();
    let found = TokenSecret::parse(text).and_then(|s| tokens::find(&state, &s, now_ms()));
    let Some(found) = found else {
        if open {
            return Ok(None);
        }
        return Err(api.failures.slow(Problem::unauthorized("it is unknown, revoked or expired")).await);
    };
    let rate = api.rates.take(found.id, Instant::now())?;
    match need {
        EndpointNeed::Scope(scope) if !found.scopes.contains(&scope) && !found.scopes.contains(&TokenScope::Admin) => {
            Err(Problem::forbidden(scope.name()))
        }
        _ => Ok(Some(TokenLogin { token: found.id, rate })),
    }
}

/// Whether the request comes from this machine, and not only from a proxy on it.
fn from_here(req: &ServiceRequest) -> bool {
    req.peer_addr().is_some_and(|a| a.ip().is_loopback())
        && names_no_host(req)
        && !FORWARDED.iter().any(|name| req.headers().contains_key(*name))
}

/// The checks that every request must pass.
async fn check(req: &mut ServiceRequest, api: &Api, for_page: bool) -> Result<Option<TokenLogin>, Problem> {
    if !host_ok(host(req), api) {
        return Err(Problem::host());
    }
    if headers_len(req) > HEADERS_LEN_MAX {
        return Err(Problem::headers(HEADERS_LEN_MAX));
    }
    if for_page {
        req.extensions_mut().insert(ForPage);
        return Ok(None);
    }
    if req.conn_data::<PortOpener>() == Some(&PortOpener::Console) {
        return Err(Problem::not_found(&t!(
            "this port serves only the console. To serve the REST API too, use: zoneward up --tls"
        )));
    }
    // A path that is not in the table never reaches the router, so the two cannot read it differently.
    let need = openapi::need(req.method(), req.path())?;
    let login = login(req, api, need).await?;
    if req.method() != Method::GET {
        read_body(req).await?;
    }
    Ok(login)
}

/// Reads the body for the handler, which has no time limit. An optional body that is missing counts as `{}`.
async fn read_body(req: &mut ServiceRequest) -> Result<(), Problem> {
    let mut body = connection::body(req).await?;
    if body.is_empty() && openapi::body_is_optional(req.method(), req.path()) {
        req.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        body = Bytes::from_static(b"{}");
    }
    req.set_payload(body.into());
    Ok(())
}

/// Wraps every request. Its id is assigned first, so all that is logged meanwhile has it.
pub async fn front(
    api: Data<Api>,
    req: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<BoxBody>, Error> {
    let id = request_id();
    // Log lines of every level must have it.
    let span = error_span!("request", request = id);
    answer(&api, req, next, id).instrument(span).await
}

async fn answer(
    api: &Api,
    mut req: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
    id: String,
) -> Result<ServiceResponse<BoxBody>, Error> {
    let begun = Instant::now();
    let _serving = ServingGuard::begin(req.request());
    let for_page = is_for_page(&req, api);
    // The server sends no body in answer to HEAD, whoever made one. A stream would have nothing else to send.
    if req.method() == Method::HEAD && req.path() != crate::api::routes::event_stream::PATH && !for_page {
        req.head_mut().method = Method::GET;
    }
    let method = req.method().clone();
    let route = if for_page { Some("console") } else { openapi::route(req.path()) };
    let (res, rate) = match check(&mut req, api, for_page).await {
        Ok(login) => {
            // A program that only reads, such as a monitor, lets the node idle.
            if !method.is_safe() || (for_page && !api.marks.is_visited()) {
                api.node.cluster.rouse();
            }
            let rate = login.as_ref().map(|l| l.rate);
            if let Some(login) = login {
                req.extensions_mut().insert(login);
            }
            (next.call(req).await?.map_into_boxed_body(), rate)
        }
        Err(problem) => {
            let (req, _) = req.into_parts();
            (ServiceResponse::from_err(problem, req), None)
        }
    };
    let mut res = finish(res, rate, id);
    // The path may hold names: the route has none.
    let status = res.status().as_u16();
    let ms = millis(begun.elapsed());
    debug!(method = method.as_str(), route, status, ms, "answered");
    // A response made from the state reports how stale that may be.
    if res.headers().contains_key(crate::api::protocol::reply::REVISION)
        && let Some(age) = api.node.cluster.heard()
        && let Ok(value) = HeaderValue::from_str(&age.as_millis().to_string())
    {
        res.headers_mut().insert(HeaderName::from_static(HEARD), value);
    }
    api.times.count(route, &method, status, begun.elapsed());
    if !method.is_safe() && status < 400 {
        api.console_auth.watchers.changed();
        api.node.cluster.rouse();
    }
    Ok(res.map_body(|_, body| BoxBody::new(ServedBody { body, _serving })))
}

/// The failure of a response. An internal one is logged.
pub fn problem_of(res: &ServiceResponse<BoxBody>) -> Option<Problem> {
    if res.status().is_server_error()
        && let Some(e) = res.response().error()
    {
        // Clients get only the error code.
        debug!(error = %e, "request failed");
        let code = Problem::of(e).failure.code;
        // A program may ask each second.
        if let Some(more) = again("request", code) {
            warn!(error = %format_args!("ZW-{code}"), more = count(more), "request failed");
        }
    }
    res.response().error().map(Problem::of)
}

/// Failures become problems; every response gets the common headers, unless it has its own.
fn finish(res: ServiceResponse<BoxBody>, rate: Option<RateAllowance>, id: String) -> ServiceResponse<BoxBody> {
    let mut res = match problem_of(&res) {
        Some(problem) => {
            let (req, _) = res.into_parts();
            let answer = problem.response(req.path(), &id);
            ServiceResponse::new(req, answer)
        }
        None => res,
    };
    let headers = res.headers_mut();
    for (name, value) in [
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
        ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    ] {
        if !headers.contains_key(name) {
            headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
    }
    let mut put = |name: &'static str, value: String| {
        if let Ok(value) = HeaderValue::from_str(&value) {
            headers.insert(HeaderName::from_static(name), value);
        }
    };
    put(REQUEST_ID, id);
    if let Some(rate) = rate {
        put("ratelimit-policy", format!("\"token\";q={BURST};w={}", BURST / PER_SECOND));
        put("ratelimit", format!("\"token\";r={};t={}", rate.remaining, rate.reset_s));
    }
    res
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::test::TestRequest;

    #[test]
    fn host_must_be_localhost_or_an_address() {
        let ok =
            |name: &'static str| is_nobodys(host(&TestRequest::default().insert_header((HOST, name)).to_srv_request()));
        for good in ["localhost", "LOCALHOST:7440", "127.0.0.1:7440", "127.0.0.1", "[::1]:7440", "[::1]"] {
            assert!(ok(good), "{good}");
        }
        for bad in
            ["evil.example", "evil.example:7440", "localhost.evil.example", "", "127.0.0.1.nip.io", "localhost:x"]
        {
            assert!(!ok(bad), "{bad}");
        }
    }
}
