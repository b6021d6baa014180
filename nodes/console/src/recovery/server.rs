//! The server of `zoneward recover`: one page and its sign-in. No daemon runs then, and nothing is written to the state
//! directory.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::{Method, StatusCode};
use actix_web::middleware::{Next, from_fn};
use actix_web::web::{self, Data};
use actix_web::{App, Error, HttpRequest, HttpResponse, get, post};
use parking_lot::{Condvar, Mutex};
use zoneward_http::api::actions::browsers::SignInRefusal;
use zoneward_http::api::protocol::connection::ServingGuard;
use zoneward_http::api::queries::browsers::LoginInfo;
use zoneward_http::api::{Listener, Problem, names_no_host, problem_of, start_small};
use zoneward_http::console_auth::ConsoleAuth;
use zoneward_http::console_auth::browsers::{BrowserLabel, SignInStatus};
use zoneward_http::server::RunningServer;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_ops::zone::recover::progress::RecoveryProgress;
use zoneward_zone::Zone;
use zoneward_zone::util::clock::now_ms;

use crate::access::login::{self, LoginForm};
use crate::access::signed_in::cookies;
use crate::middleware::{body_len_max, foreign_form, is_own_form, read_body, with_headers};
use crate::widgets::form::Fields;
use crate::widgets::{assets, failures, frame};
use crate::{PageRequest, live};

/// An open page polls within this time. The end of a recovery waits for that poll.
const LOOK: Duration = Duration::from_secs(5);

type CodePrinter = Box<dyn Fn(&str) + Send + Sync>;

struct RecoveryForm {
    console_auth: ConsoleAuth,
    course: Arc<RecoveryProgress>,
    invite: CodePrinter,
    /// The code that the terminal shows.
    code: Mutex<Option<String>>,
    /// When a page last polled, unless one has seen the end.
    looked: Mutex<Option<Instant>>,
    end_is_seen: Condvar,
}

impl RecoveryForm {
    /// Shows a new code unless the last one is still good. A recovery outlasts a code, and `zoneward ui` needs a
    /// daemon.
    fn offer_code(&self) {
        let mut shown = self.code.lock();
        if shown.as_ref().is_none_or(|code| self.console_auth.codes().spent(code, now_ms()).is_some()) {
            let code = self.console_auth.codes().make(now_ms());
            (self.invite)(shown.insert(code));
        }
    }

    fn is_in(&self, req: &HttpRequest) -> bool {
        matches!(
            self.console_auth.browsers().admit(cookies(req, &self.console_auth.cookie), now_ms(), true),
            SignInStatus::In(_)
        )
    }

    fn ask_for_code(&self, v: &PageRequest, mut form: LoginForm, status: StatusCode) -> HttpResponse {
        self.offer_code();
        form.is_of_recovery = true;
        let entrance = LoginInfo { zone: self.course.now().zone, password: false, people: false };
        frame::respond(v, None, login::page(v, &entrance, &form).status(status))
    }
}

/// Dropping it stops it.
pub struct RecoveryServer {
    desk: Data<RecoveryForm>,
    _running: RunningServer,
}

impl RecoveryServer {
    pub fn start(
        listener: Listener,
        zone: &Zone,
        course: Arc<RecoveryProgress>,
        invite: CodePrinter,
    ) -> io::Result<Self> {
        let console_auth = ConsoleAuth::open(zone.home.dir(), zone.node(), DAY_MS);
        let (code, looked) = Default::default();
        let desk = Data::new(RecoveryForm { console_auth, course, invite, code, looked, end_is_seen: Condvar::new() });
        let shared = desk.clone();
        let _running = start_small("page", listener, move || {
            let pages = App::new().app_data(shared.clone()).service((assets::asset, ask, enter, show, listen));
            pages.default_service(web::to(elsewhere)).wrap(from_fn(front))
        })?;
        desk.offer_code();
        Ok(Self { desk, _running })
    }
}

impl Drop for RecoveryServer {
    fn drop(&mut self) {
        let mut looked = self.desk.looked.lock();
        let timeouts = looked.map_or(Duration::ZERO, |at| LOOK.saturating_sub(at.elapsed()));
        self.desk.end_is_seen.wait_while_for(&mut looked, |looked| looked.is_some(), timeouts);
    }
}

/// `Some` replaces the handler's response.
async fn check(
    req: &mut ServiceRequest,
    desk: &RecoveryForm,
    v: &PageRequest,
) -> Result<Option<HttpResponse>, Problem> {
    if !names_no_host(req) {
        return Err(Problem::host());
    }
    match *req.method() {
        Method::POST if !is_own_form(req.request()) => return Err(foreign_form()),
        Method::POST => read_body(req, body_len_max("login")).await?,
        Method::GET => {}
        _ => return Err(Problem::method("GET, POST".into())),
    }
    let may_pass = v.path == "login" || v.path.starts_with("assets/") || desk.is_in(req.request());
    Ok((!may_pass).then(|| if v.path == "live" { live::out() } else { v.redirect("login") }))
}

async fn front(
    desk: Data<RecoveryForm>,
    mut req: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<BoxBody>, Error> {
    let v = PageRequest::of(req.request());
    let _serving = ServingGuard::begin(req.request());
    let mut res = match check(&mut req, &desk, &v).await {
        Ok(None) => next.call(req).await?.map_into_boxed_body(),
        Ok(Some(answer)) => req.into_response(answer),
        Err(problem) => req.error_response(problem),
    };
    if let Some(problem) = problem_of(&res) {
        res = res.into_response(frame::respond(&v, None, failures::page(&v, &problem)));
    }
    Ok(with_headers(res, &v))
}

#[get("/login")]
async fn ask(desk: Data<RecoveryForm>, req: HttpRequest, v: PageRequest) -> HttpResponse {
    if desk.is_in(&req) {
        return v.redirect("recovery");
    }
    desk.ask_for_code(&v, LoginForm::of(&req, &SignInStatus::Out).checked(&desk.console_auth, &v), StatusCode::OK)
}

#[post("/login")]
async fn enter(desk: Data<RecoveryForm>, req: HttpRequest, v: PageRequest, fields: Fields) -> HttpResponse {
    let taken = desk.console_auth.codes().take(&fields.text("secret"), v.now_ms);
    let refusal = match taken {
        Some(Ok(())) => {
            let secret = desk.console_auth.browsers().add(BrowserLabel::default(), [], v.now_ms);
            return login::welcome(&req, &desk.console_auth, &secret, v.to("recovery"));
        }
        Some(Err(spent)) => SignInRefusal::Spent(spent),
        None => SignInRefusal::Wrong,
    };
    desk.ask_for_code(&v, LoginForm::default().refused(refusal), StatusCode::FORBIDDEN)
}

#[get("/recovery")]
async fn show(desk: Data<RecoveryForm>, v: PageRequest) -> HttpResponse {
    let now = desk.course.now();
    *desk.looked.lock() = now.ended.is_none().then(Instant::now);
    desk.end_is_seen.notify_all();
    frame::respond(&v, None, super::running::page(&v, &now))
}

/// The figures change all the time, so the stream only makes the page refresh, and reconnect soon.
#[get("/live")]
async fn listen() -> HttpResponse {
    live::events().body("retry: 2000\ndata: look\n\n")
}

async fn elsewhere(v: PageRequest) -> HttpResponse {
    v.redirect("recovery")
}
