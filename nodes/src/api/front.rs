//! The outermost middleware, which every request and answer passes.

use std::time::Instant;

use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderName, HeaderValue};
use actix_web::middleware::Next;
use actix_web::web::{Bytes, Data};
use actix_web::{Error, HttpMessage};
use tracing::{Instrument, debug, error_span, warn};
use zoneward_actors::clock::now_ms;
use zoneward_actors::log::{again, millis};
use zoneward_consensus::model::Scope;
use zoneward_sectors::ids::TokenId;
use zoneward_sectors::repeats::count;

use super::connection::{self, Serving};
use super::document::{self, Need};
use super::rate::{BURST, PER_SECOND, Rate};
use super::token::{self, Secret};
use super::{Api, HEADERS_LEN_MAX, Problem};
use crate::log::{REQUEST_ID, request_id};

/// Milliseconds since this node last knew that it was up to date with a leader.
const HEARD: &str = "x-zoneward-heard-ms";

/// Headers by which a proxy shows that it asks for somebody else.
const FORWARDED: [&str; 6] =
    ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip", "via"];

/// A browser may be led here by a name that somebody else owns; it then says that name.
fn host_ok(req: &ServiceRequest) -> bool {
    let Some(host) = req.headers().get(HOST) else { return true };
    let Ok(host) = host.to_str() else { return false };
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
        _ => host,
    };
    let address = name.strip_prefix('[').and_then(|n| n.strip_suffix(']')).unwrap_or(name);
    name.eq_ignore_ascii_case("localhost") || address.parse::<std::net::IpAddr>().is_ok()
}

fn headers_len(req: &ServiceRequest) -> usize {
    req.uri().to_string().len() + req.headers().iter().map(|(k, v)| k.as_str().len() + v.len() + 4).sum::<usize>()
}

/// Who asks, and what it may still ask.
#[derive(Clone, Debug)]
pub struct Login {
    pub token: TokenId,
    pub rate: Rate,
}

/// The token in `Authorization: Bearer …`.
fn bearer(req: &ServiceRequest) -> Result<Option<&str>, Problem> {
    let Some(value) = req.headers().get(AUTHORIZATION) else { return Ok(None) };
    let text = value.to_str().ok().and_then(|t| t.split_once(' ')).filter(|(s, _)| s.eq_ignore_ascii_case("bearer"));
    text.map(|(_, t)| Some(t.trim())).ok_or_else(|| Problem::unauthorized("Authorization is not Bearer zwt_…"))
}

/// Who asks: needed where a scope is.
async fn login(req: &ServiceRequest, api: &Api, need: Need) -> Result<Option<Login>, Problem> {
    // A public route is open even with an expired token.
    let open = matches!(need, Need::Nothing);
    let text = match bearer(req) {
        Err(_) if open => return Ok(None),
        other => other?,
    };
    let Some(text) = text else {
        let free = open || (need == Need::Scope(Scope::MetricsRead) && from_here(req));
        return if free { Ok(None) } else { Err(Problem::unauthorized("there is none")) };
    };
    let state = api.node.cluster.view();
    let found = Secret::parse(text).and_then(|s| token::find(&state, &s, now_ms()));
    let Some(found) = found else {
        if open {
            return Ok(None);
        }
        return Err(api.failures.slow(Problem::unauthorized("it is unknown, revoked or expired")).await);
    };
    let rate = api.rates.take(found.id, Instant::now())?;
    match need {
        Need::Scope(scope) if !found.scopes.contains(&scope) && !found.scopes.contains(&Scope::Admin) => {
            Err(Problem::forbidden(scope.name()))
        }
        _ => Ok(Some(Login { token: found.id, rate })),
    }
}

/// Whether the request comes from this device, and not only from a proxy on it.
fn from_here(req: &ServiceRequest) -> bool {
    req.peer_addr().is_some_and(|a| a.ip().is_loopback())
        && !FORWARDED.iter().any(|name| req.headers().contains_key(*name))
}

/// The checks that every request must pass.
async fn check(req: &mut ServiceRequest) -> Result<Option<Login>, Problem> {
    if !host_ok(req) {
        return Err(Problem::host());
    }
    if headers_len(req) > HEADERS_LEN_MAX {
        return Err(Problem::headers(HEADERS_LEN_MAX));
    }
    // A path that is not in the table never reaches the router, so the two cannot read it differently.
    let need = document::need(req.method(), req.path())?;
    let api = req.app_data::<Data<Api>>().ok_or_else(|| Problem::internal("the node stops"))?.clone();
    let login = login(req, &api, need).await?;
    if req.method() != Method::GET {
        read_body(req).await?;
    }
    Ok(login)
}

/// Reads the body for the handler, which has no time limit. An optional body that is missing counts as `{}`.
async fn read_body(req: &mut ServiceRequest) -> Result<(), Problem> {
    let mut body = connection::body(req).await?;
    if body.is_empty() && document::body_is_optional(req.method(), req.path()) {
        req.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        body = Bytes::from_static(b"{}");
    }
    req.set_payload(body.into());
    Ok(())
}

/// The first and the last of every request. Its id is there before anything is done: all that is logged meanwhile has it.
pub async fn front(
    req: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<BoxBody>, Error> {
    let id = request_id();
    // Lines of every level are to have it.
    let span = error_span!("request", request = id);
    answer(req, next, id).instrument(span).await
}

async fn answer(
    mut req: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
    id: String,
) -> Result<ServiceResponse<BoxBody>, Error> {
    let begun = Instant::now();
    let _serving = Serving::begin(req.request());
    // The server sends no body in answer to HEAD, whoever made one. A stream would have nothing else to send.
    if req.method() == Method::HEAD && req.path() != super::stream::PATH {
        req.head_mut().method = Method::GET;
    }
    let (method, route) = (req.method().clone(), document::route(req.path()));
    let api = req.app_data::<Data<Api>>().cloned();
    let (res, rate) = match check(&mut req).await {
        Ok(login) => {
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
    let (status, ms) = (res.status().as_u16(), millis(begun.elapsed()));
    debug!(method = method.as_str(), route, status, ms, "answered");
    if let Some(api) = api {
        // An answer made from the state tells how old that may be.
        let heard = api.node.cluster.heard().filter(|_| res.headers().contains_key(super::reply::REVISION));
        if let Some(value) = heard.and_then(|age| HeaderValue::from_str(&age.as_millis().to_string()).ok()) {
            res.headers_mut().insert(HeaderName::from_static(HEARD), value);
        }
        api.times.count(route, &method, res.status().as_u16(), begun.elapsed());
    }
    Ok(res)
}

/// Failures become problems; every answer gets the headers that all have.
fn finish(res: ServiceResponse<BoxBody>, rate: Option<Rate>, id: String) -> ServiceResponse<BoxBody> {
    if let Some(e) = res.response().error().filter(|_| res.status().is_server_error()) {
        // Outside no more than the number is told.
        debug!(error = %e, "request failed");
        let code = Problem::of(e).failure.code;
        // A program may ask each second.
        if let Some(more) = again("request", code) {
            warn!(error = %format_args!("ZW-{code}"), more = count(more), "request failed");
        }
    }
    let mut res = match res.response().error().map(Problem::of) {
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
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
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
        let ok = |host: &'static str| host_ok(&TestRequest::default().insert_header((HOST, host)).to_srv_request());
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
