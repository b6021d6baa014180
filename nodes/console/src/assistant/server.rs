//! The assistant's server. It serves one person on this computer, and nobody else.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, LOCATION, SET_COOKIE};
use actix_web::middleware::{Next, from_fn};
use actix_web::web::{self, Data, ServiceConfig};
use actix_web::{App, Error, HttpResponse};
use parking_lot::Mutex;
use zoneward_http::api::protocol::connection::ServingGuard;
use zoneward_http::api::{Listener, Problem, names_no_host, problem_of, start_small};
use zoneward_http::server::RunningServer;
use zoneward_sectors::crypto::{Secret32, sha256};
use zoneward_sectors::ids::{Digest, hex};

use super::{Fields, PageRequest, gate, respond, stranger};
use crate::access::signed_in::cookies;
use crate::live;
use crate::middleware::{foreign_form, is_own_form, read_body, with_headers};
use crate::widgets::{assets, failures};

/// The longest text is a credentials code with a private key.
const BODY_LEN_MAX: usize = 64 << 10;

struct Door {
    address: SocketAddr,
    /// Of the secret in the link and the cookie.
    hash: Digest,
    users: Vec<u32>,
    used: Mutex<Instant>,
}

/// Dropping it stops it.
pub struct AssistantServer {
    /// Signs in the person who started the assistant.
    pub link: String,
    door: Data<Door>,
    _running: RunningServer,
}

impl AssistantServer {
    pub fn start(listener: Listener, pages: impl Fn(&mut ServiceConfig) + Clone + Send + 'static) -> io::Result<Self> {
        let secret = hex(&Secret32::random().0[..16]);
        let address = listener.address;
        let used = Mutex::new(Instant::now());
        let door = Data::new(Door { address, hash: sha256(&[secret.as_bytes()]), users: gate::users(), used });
        let shared = door.clone();
        let _running = start_small("assistant", listener, move || {
            let app = App::new().app_data(shared.clone()).service(assets::asset).configure(pages.clone());
            // Work progresses without events, so the stream only makes a page refresh, and reconnect soon.
            let look = || async { live::events().body("retry: 2000\ndata: look\n\n") };
            app.route("/live", web::to(look)).default_service(web::to(crate::middleware::nothing)).wrap(from_fn(front))
        })?;
        Ok(Self { link: format!("http://{address}/?key={secret}"), door, _running })
    }

    /// The time since the person last did something.
    pub fn unused(&self) -> Duration {
        self.door.used.lock().elapsed()
    }
}

/// A standalone page, which has its style inline and loads nothing.
pub fn sheets(html: String) -> HttpResponse {
    HttpResponse::Ok()
        .content_type("text/html; charset=utf-8")
        .insert_header((
            CONTENT_SECURITY_POLICY,
            "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'",
        ))
        .insert_header(("cross-origin-resource-policy", "same-origin"))
        .insert_header((CACHE_CONTROL, "no-store"))
        .body(html)
}

/// `Some` replaces the handler's response.
async fn check(req: &mut ServiceRequest, door: &Door, v: &PageRequest) -> Result<Option<HttpResponse>, Problem> {
    if !names_no_host(req) {
        return Err(Problem::host());
    }
    if v.path.starts_with("assets/") {
        return Ok(None);
    }
    let cookie = format!("zoneward-assistant-{}", door.address.port());
    let is_right = |secret: &str| sha256(&[secret.as_bytes()]) == door.hash;
    let key = Some(Fields::parse(v.query.as_bytes()).text("key")).filter(|key| is_right(key));
    let user = || gate::user_of(req.peer_addr()?, door.address);
    if !(key.is_some() || cookies(req.request(), &cookie).any(is_right))
        || !user().is_some_and(|user| door.users.contains(&user))
    {
        return Ok(Some(respond(v, stranger(v))));
    }
    if let Some(key) = key {
        let cookie = (SET_COOKIE, format!("{cookie}={key}; HttpOnly; SameSite=Lax"));
        return Ok(Some(HttpResponse::SeeOther().insert_header((LOCATION, v.to(""))).insert_header(cookie).finish()));
    }
    match *req.method() {
        Method::POST if !is_own_form(req.request()) => return Err(foreign_form()),
        Method::POST => read_body(req, BODY_LEN_MAX).await?,
        Method::GET => {}
        _ => return Err(Problem::method("GET, POST".into())),
    }
    if !v.is_automatic && (v.path != "live" || v.posted) {
        *door.used.lock() = Instant::now();
    }
    Ok(None)
}

async fn front(
    door: Data<Door>,
    mut req: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<BoxBody>, Error> {
    let v = PageRequest::of(req.request());
    let _serving = ServingGuard::begin(req.request());
    let mut res = match check(&mut req, &door, &v).await {
        Ok(None) => next.call(req).await?.map_into_boxed_body(),
        Ok(Some(answer)) => req.into_response(answer),
        Err(problem) => req.error_response(problem),
    };
    if let Some(problem) = problem_of(&res) {
        res = res.into_response(respond(&v, super::Page { entry: None, ..failures::page(&v, &problem) }));
    }
    Ok(if res.headers().contains_key(CONTENT_SECURITY_POLICY) { res } else { with_headers(res, &v) })
}
