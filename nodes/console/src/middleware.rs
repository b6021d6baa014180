//! Every request for a page passes here before its handler, so that no handler has to check who asks.
//!
//! `zoneward_http` has checked the host and the size of the headers before. This middleware finds the browser's
//! sign-in, refuses forms from other sites (CSRF), and compares the sign-in with the route's row in `rights`. After the
//! handler it writes the audit log, turns a failure into a page, and adds the security headers.
//!
//! A body is read only after the request is allowed.

use std::rc::Rc;

use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::{Extensions, ServiceRequest, ServiceResponse};
use actix_web::http::header::{CACHE_CONTROL, HeaderName, HeaderValue, LOCATION, RETRY_AFTER, SET_COOKIE};
use actix_web::http::{Method, StatusCode};
use actix_web::middleware::Next;
use actix_web::web::{Data, PayloadConfig};
use actix_web::{Error, HttpMessage, HttpRequest, HttpResponse};
use zoneward_http::api::actions::browsers::{admit, note};
use zoneward_http::api::protocol::connection;
use zoneward_http::api::queries::people::PersonView;
use zoneward_http::api::{Api, BODY_LEN_MAX, Problem, problem_of, queries};
use zoneward_http::console_auth::audit_log::{AuditEntry, ConsoleAct};
use zoneward_http::console_auth::browsers::SignInStatus;
use zoneward_http::console_auth::people::PersonRole;
use zoneward_ops::errors::{Failure, table};

use super::visit::{asked_lang, header};
use super::{PageRequest, PageResult, language, live};
use crate::access::rights::{self, RouteNeed};
use crate::access::signed_in::{SignedIn, secrets};
use crate::access::{audit_log, login};
use crate::widgets::{addresses, failures, frame};

/// The tests in the browser read this file too.
const HEADERS: &str = include_str!("widgets/assets/headers.txt");

fn not_allowed() -> Problem {
    let failure =
        Failure::new(table::ROLE_TOO_LOW, "your account is not allowed to do this").help("ask an owner of the backups");
    Problem::from(failure)
}

/// Whether a form was sent by a page of the console. A page on another port of this host has the cookie sent too.
/// This needs the referrer policy `same-origin`: under `no-referrer`, forms send `Origin: null`.
pub fn is_own_form(req: &HttpRequest) -> bool {
    match (header(req, "sec-fetch-site"), header(req, "origin").and_then(|origin| origin.split_once("://"))) {
        (Some(site), _) => site == "same-origin",
        (None, Some((_, host))) => header(req, "host").is_some_and(|own| own.eq_ignore_ascii_case(host)),
        (None, None) => false,
    }
}

pub fn foreign_form() -> Problem {
    let failure = Failure::new(table::FOREIGN_FORM, "this form was not sent from the console")
        .why("the browser did not confirm that the request came from this address, so nothing was done")
        .help(
            "open the console and try again from there. A proxy must forward Sec-Fetch-Site, or else Origin and Host",
        );
    Problem::from(failure)
}

/// The largest body is the picture of `targets/picture`, 960 × 960 bytes. Strangers reach only `login`.
pub fn body_len_max(path: &str) -> usize {
    if path == "login" { 4 << 10 } else { BODY_LEN_MAX }
}

/// Reads the body for the handler, which has no time limit.
pub async fn read_body(req: &mut ServiceRequest, len_max: usize) -> Result<(), Problem> {
    let mut limit = Extensions::new();
    limit.insert(PayloadConfig::new(len_max));
    req.add_data_container(Rc::new(limit));
    let body = connection::body(req).await.map_err(|problem| match problem.status {
        StatusCode::PAYLOAD_TOO_LARGE => Problem::too_large(len_max),
        _ => problem,
    })?;
    req.set_payload(body.into());
    Ok(())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Granted,
    MustSignIn,
    MustChangePassword,
    RoleTooLow,
}

/// `role` is `None` for a browser that is not signed in. `is_expired`: the password of its person has expired.
fn access(need: RouteNeed, role: Option<PersonRole>, is_expired: bool) -> Access {
    match (need, role) {
        (RouteNeed::Anybody, _) => Access::Granted,
        (_, None) => Access::MustSignIn,
        (RouteNeed::AnySignIn, Some(_)) => Access::Granted,
        (RouteNeed::Least(_), Some(_)) if is_expired => Access::MustChangePassword,
        (RouteNeed::Least(least), Some(role)) if role < least => Access::RoleTooLow,
        (RouteNeed::Least(_), Some(_)) => Access::Granted,
    }
}

/// The sign-in that a request's cookie stands for. `None` if it has none, is locked, or its person was removed.
fn signed_in(api: &Data<Api>, req: &HttpRequest, v: &PageRequest, is_use: bool) -> Option<SignedIn> {
    let SignInStatus::In(id) = admit(api, &secrets(api, req), is_use) else { return None };
    let browsers = api.console_auth.browsers();
    let person = browsers.person_of(&id)?.map(|person| PersonView::of(person, v.now_ms));
    Some(SignedIn { id, person })
}

/// Decides whether the handler may run. `Some` replaces the handler's response.
async fn check(
    req: &mut ServiceRequest,
    api: &Data<Api>,
    v: &PageRequest,
    need: RouteNeed,
) -> Result<Option<HttpResponse>, Problem> {
    let is_open = need == RouteNeed::Anybody;
    let is_stream = v.path == "live" && !v.posted;
    // Another page can make a browser send this, and must not defer the lock by that.
    let is_foreign = matches!(header(req.request(), "sec-fetch-site"), Some("same-site" | "cross-site"));
    let is_use = !is_stream && !v.is_automatic && !is_foreign;
    if !is_open && let Some(own) = signed_in(api, req.request(), v, is_use) {
        req.extensions_mut().insert(own);
    }
    if !req.resource_map().has_resource(req.path()) {
        return Err(addresses::no_page());
    }
    match *req.method() {
        Method::POST if !is_own_form(req.request()) => return Err(foreign_form()),
        Method::GET | Method::POST => {}
        // A download or a stream would be made for nobody, so only these take HEAD.
        Method::HEAD if is_open => req.head_mut().method = Method::GET,
        _ => return Err(Problem::method("GET, POST".into())),
    }
    let own = req.extensions().get::<SignedIn>().cloned();
    let is_expired = own.as_ref().is_some_and(SignedIn::is_expired);
    match access(need, own.as_ref().map(SignedIn::role), is_expired) {
        Access::Granted => {}
        Access::MustSignIn if is_stream => return Ok(Some(live::out())),
        Access::MustSignIn => return Ok(Some(login::ask_to_sign_in(v))),
        Access::MustChangePassword => return Ok(Some(v.redirect("account"))),
        Access::RoleTooLow => return Err(not_allowed()),
    }
    if v.posted {
        read_body(req, body_len_max(&v.path)).await?;
    }
    if chooses_language(req.request(), v) {
        return Ok(language::detour(v));
    }
    Ok(None)
}

fn chooses_language(req: &HttpRequest, v: &PageRequest) -> bool {
    asked_lang(req).is_some() && !v.is_automatic && !v.posted
}

pub async fn front(
    api: Data<Api>,
    mut req: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<BoxBody>, Error> {
    let v = PageRequest::of(req.request());
    let (need, act) = rights::of(v.posted, req.match_info().as_str());
    // After the handler, the thing may be gone.
    let object = if act.is_some() { audit_log::object(&api, &v.address()) } else { None };
    let (mut res, is_handled) = match check(&mut req, &api, &v, need).await {
        Ok(None) => (next.call(req).await?.map_into_boxed_body(), true),
        Ok(Some(answer)) => (req.into_response(answer), false),
        Err(problem) => (req.error_response(problem), false),
    };
    let own = res.request().extensions().get::<SignedIn>().cloned();
    let problem = problem_of(&res);
    let refused = problem.as_ref().is_some_and(|problem| problem.failure.is(table::ROLE_TOO_LOW));
    let is_done = is_handled && (res.status().is_success() || res.status().is_redirection());
    let logged_act = if refused {
        Some(act.unwrap_or(ConsoleAct::Open))
    } else if is_done {
        act
    } else {
        None
    };
    if let Some(own) = &own
        && let Some(act) = logged_act
    {
        let made =
            || audit_log::object(&api, res.headers().get(LOCATION)?.to_str().ok()?.trim_start_matches(['.', '/']));
        let object = if act == ConsoleAct::Open {
            audit_log::page_name(&api, &v.path)
        } else {
            object.or_else(made).unwrap_or_default()
        };
        let person = own.person.as_ref().map(|person| person.profile.name.clone());
        note(&api, AuditEntry { at_ms: v.now_ms, person, act, object, refused }).await;
    }
    if let Some(problem) = problem {
        let page = failure(&api, &PageRequest::of(res.request()), &problem, own.is_some()).await;
        res = res.into_response(page);
    }
    Ok(with_headers(res, &v))
}

pub fn with_headers(mut res: ServiceResponse<BoxBody>, v: &PageRequest) -> ServiceResponse<BoxBody> {
    if chooses_language(res.request(), v)
        && let Some(cookie) = language::cookie(v)
    {
        res.headers_mut().append(SET_COOKIE, cookie);
    }
    let headers = res.headers_mut();
    for (name, value) in HEADERS.lines().filter_map(|line| line.split_once(": ")) {
        // A browser obeys all policies of a response, so one that a handler has set only narrows ours.
        headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    if !headers.contains_key(CACHE_CONTROL) {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    res
}

async fn failure(api: &Data<Api>, v: &PageRequest, problem: &Problem, is_in: bool) -> HttpResponse {
    // The page names the first failure, also if the zone cannot be asked.
    let top = if is_in { queries::top::top(api).await.ok() } else { None };
    let mut answer = frame::respond(v, top.as_ref(), failures::page(v, problem));
    if let Some(seconds) = problem.retry_after_s {
        answer.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    answer
}

/// The response if no handler matches.
pub async fn nothing() -> PageResult {
    Err(addresses::no_page())
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    #[test]
    fn a_route_is_granted_by_sign_in_then_password_then_role() {
        let member = RouteNeed::Least(PersonRole::Member);
        for (need, role, is_expired, expected) in [
            (RouteNeed::Anybody, None, false, Access::Granted),
            (RouteNeed::AnySignIn, None, false, Access::MustSignIn),
            (RouteNeed::AnySignIn, Some(PersonRole::Viewer), true, Access::Granted),
            (member, None, false, Access::MustSignIn),
            (member, Some(PersonRole::Viewer), false, Access::RoleTooLow),
            (member, Some(PersonRole::Viewer), true, Access::MustChangePassword),
            (member, Some(PersonRole::Member), false, Access::Granted),
            (member, Some(PersonRole::Owner), false, Access::Granted),
            (member, Some(PersonRole::Owner), true, Access::MustChangePassword),
        ] {
            assert_eq!(access(need, role, is_expired), expected, "{need:?} {role:?} {is_expired}");
        }
    }

    #[test]
    fn a_form_counts_only_if_the_browser_says_that_it_is_from_this_address() {
        let own = |headers: &[(&'static str, &'static str)]| {
            let req = TestRequest::post().insert_header(("host", "127.0.0.1:7440"));
            is_own_form(&headers.iter().fold(req, |req, header| req.insert_header(*header)).to_http_request())
        };
        assert!(own(&[("sec-fetch-site", "same-origin"), ("origin", "https://proxy.example")]));
        assert!(own(&[("origin", "http://127.0.0.1:7440")]));
        for site in ["same-site", "cross-site", "none"] {
            assert!(!own(&[("sec-fetch-site", site), ("origin", "http://127.0.0.1:7440")]), "{site}");
        }
        assert!(!own(&[("origin", "http://127.0.0.1:7441")]) && !own(&[("origin", "null")]) && !own(&[]));
    }
}
