//! `login`: a code of `zoneward ui`, or a password, perhaps with a name. It is also the page of a locked browser.

use actix_web::http::StatusCode;
use actix_web::http::header::{LOCATION, SET_COOKIE};
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse, get, post};
use maud::{Html, html};
use zeroize::Zeroizing;
use zoneward_http::api::actions::browsers::{SignInRefusal, admit, sign_in};
use zoneward_http::api::queries::browsers::{LoginInfo, entrance};
use zoneward_http::api::{Api, OverTls};
use zoneward_http::console_auth::ConsoleAuth;
use zoneward_http::console_auth::browsers::{BrowserLabel, SignInStatus};
use zoneward_http::console_auth::codes::SpentCode;

use crate::access::signed_in::secrets;
use crate::visit::{encoded, header, own_page};
use crate::widgets::form::Fields;
use crate::widgets::frame;
use crate::widgets::parts::{StatusColor, callout, command, name};
use crate::{Page, PageRequest, PageResult};

/// The most that browsers allow: 400 days. The node expires an unused sign-in much earlier.
const COOKIE_S: u32 = 400 * 24 * 3600;
/// Bytes of a return address. It has to fit into another address.
const NEXT_LEN_MAX: usize = 2000;

#[derive(Default)]
pub struct LoginForm {
    /// From the link.
    code: String,
    /// As it was typed before a refusal.
    name: String,
    /// The page that was asked for.
    next: String,
    locked: bool,
    /// Another form was redirected here instead of being processed.
    unsent: bool,
    refusal: Option<SignInRefusal>,
    /// No daemon runs: `recover` prints the links.
    pub is_of_recovery: bool,
}

impl LoginForm {
    pub fn of(req: &HttpRequest, standing: &SignInStatus) -> Self {
        let query = Fields::parse(req.query_string().as_bytes());
        Self {
            code: query.text("code"),
            next: own_page(&query.text("next")).to_owned(),
            locked: matches!(standing, SignInStatus::Locked(_)),
            unsent: query.has("unsent"),
            ..Self::default()
        }
    }

    /// Reports at once if the link's code is spent.
    pub fn checked(self, console_auth: &ConsoleAuth, v: &PageRequest) -> Self {
        let spent = console_auth.codes().spent(&self.code, v.now_ms);
        if let Some(spent) = spent { self.refused(SignInRefusal::Spent(spent)) } else { self }
    }

    pub fn refused(self, refusal: SignInRefusal) -> Self {
        Self { code: String::new(), refusal: Some(refusal), ..self }
    }
}

/// Sends a browser here, and afterwards back to the page that it asked for.
pub fn ask_to_sign_in(v: &PageRequest) -> HttpResponse {
    match v.address() {
        _ if v.posted => v.redirect("login?unsent"),
        next if next.is_empty() || next.len() > NEXT_LEN_MAX => v.redirect("login"),
        next => v.redirect(format!("login?next={}", encoded(next))),
    }
}

/// It consumes no code, so a preview of the link does no harm.
#[get("/login")]
pub async fn show(api: Data<Api>, req: HttpRequest, v: PageRequest) -> HttpResponse {
    let standing = admit(&api, &secrets(&api, &req), false);
    let form = LoginForm::of(&req, &standing);
    if matches!(standing, SignInStatus::In(_)) {
        return v.redirect(form.next);
    }
    frame::respond(&v, None, page(&v, &entrance(&api), &form.checked(&api.console_auth, &v)))
}

#[post("/login")]
pub async fn enter(api: Data<Api>, req: HttpRequest, v: PageRequest, fields: Fields) -> PageResult {
    let old = secrets(&api, &req);
    let form = LoginForm { name: fields.text("name"), ..LoginForm::of(&req, &admit(&api, &old, false)) };
    let visitor =
        BrowserLabel::new(header(&req, "user-agent").unwrap_or_default(), req.peer_addr().map(|peer| peer.ip()));
    Ok(match sign_in(&api, (&fields.text("name"), Zeroizing::new(fields.text("secret"))), visitor, &old).await? {
        Ok(secret) => welcome(&req, &api.console_auth, &secret, v.to(form.next)),
        Err(refusal) => {
            let waits = matches!(refusal, SignInRefusal::Wait { .. });
            let status = if waits { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::FORBIDDEN };
            frame::respond(&v, None, page(&v, &entrance(&api), &form.refused(refusal)).status(status))
        }
    })
}

/// Sets a browser's cookie, and redirects it.
pub fn welcome(req: &HttpRequest, console_auth: &ConsoleAuth, secret: &str, to: String) -> HttpResponse {
    // Behind a proxy only the browser knows that it uses TLS.
    let by_origin = header(req, "origin").is_some_and(|origin| origin.starts_with("https:"));
    let secure = if by_origin || req.conn_data::<OverTls>().is_some() { "; Secure" } else { "" };
    let cookie = format!("{}={secret}; Max-Age={COOKIE_S}; HttpOnly; SameSite=Lax{secure}", console_auth.cookie);
    HttpResponse::SeeOther().insert_header((LOCATION, to)).insert_header((SET_COOKIE, cookie)).finish()
}

pub fn fault(v: &PageRequest, refusal: SignInRefusal, password: bool) -> String {
    match refusal {
        SignInRefusal::Spent(SpentCode::Used) => say!(v, "This code was already used."),
        SignInRefusal::Spent(SpentCode::Expired) => say!(v, "This code has expired."),
        SignInRefusal::Wrong if password => {
            say!(v, "The password or code is incorrect.")
        }
        SignInRefusal::Wrong => {
            say!(v, "This node does not recognise this code. It may have restarted since the code was created.")
        }
        SignInRefusal::Wait { seconds } => {
            say!(v, "Too many wrong passwords. Try again in {span}, or use a code.", span = v.span(seconds))
        }
    }
}

fn field(v: &PageRequest, entrance: &LoginInfo, form: &LoginForm) -> Html {
    let hidden = entrance.password && form.code.is_empty();
    let asks_name = entrance.people && form.code.is_empty();
    html! {
        @if asks_name {
            div.field {
                label for="name" { (say!(v, "Your name")) }
                input #name name="name" value=(form.name) autocomplete="username" autocapitalize="none" spellcheck="false"
                    autofocus[form.name.is_empty()] aria-describedby="no-name";
                p #no-name .hush { (say!(v, "Leave this empty if you use a code or the node's own password.")) }
            }
        }
        div.field {
            label for="secret" { @if hidden { (say!(v, "Password or code")) } @else { (say!(v, "Code")) } }
            input #secret name="secret" type=(if hidden { "password" } else { "text" }) value=(form.code) required autofocus[!asks_name || !form.name.is_empty()]
                autocomplete=(if hidden { "current-password" } else { "one-time-code" }) autocapitalize="none" spellcheck="false"
                aria-invalid=[form.refusal.map(|_| "true")] aria-describedby=[form.refusal.map(|_| "fault")];
            @if let Some(refusal) = form.refusal { p #fault .fault role="alert" { (fault(v, refusal, entrance.password)) } }
        }
    }
}

pub fn page(v: &PageRequest, entrance: &LoginInfo, form: &LoginForm) -> Page {
    let zone = name(&entrance.zone);
    let title = if form.locked { say!(v, "Locked") } else { say!(v, "Sign in") };
    let action = if form.next.is_empty() { "login".to_owned() } else { format!("login?next={}", encoded(&form.next)) };
    let body = html! {
        div.entrance {
            div.heading {
                @if form.locked {
                    h1 { (zone) (say!(v, " is locked")) }
                    p { (say!(v, "Backups and restores keep running.")) }
                } @else {
                    h1 { (say!(v, "Sign in to ")) (zone) }
                }
            }
            @if form.unsent {
                (callout(StatusColor::Warn, html! { p { (say!(v, "Your last action was not carried out. Repeat it after you sign in.")) } }))
            }
            form.card method="post" action=(v.to(action)) {
                (field(v, entrance, form))
                button { @if form.locked { (say!(v, "Unlock")) } @else { (title) } }
            }
            @if form.code.is_empty() && form.is_of_recovery {
                p.hush { (say!(v, "The terminal that runs the recovery shows a new link.")) }
            } @else if form.code.is_empty() {
                div.stack {
                    p.hush { (say!(v, "If you have no code, open “Zoneward Assistant” from that computer's \
                         application menu, or run this there:")) }
                    (command(v, "zoneward ui"))
                }
            }
        }
    };
    Page::new(None, title, body)
}

#[cfg(test)]
pub fn examples() -> Vec<crate::Example> {
    use crate::Example;
    fn draw(v: &PageRequest, password: bool, form: LoginForm) -> Page {
        page(v, &LoginInfo { zone: "home".into(), password, people: !form.name.is_empty() }, &form)
    }
    fn refused(refusal: SignInRefusal) -> LoginForm {
        LoginForm { refusal: Some(refusal), ..LoginForm::default() }
    }
    vec![
        Example { name: "login-empty", draw: |v| draw(v, false, LoginForm::default()) },
        Example {
            name: "login-good",
            draw: |v| draw(v, false, LoginForm { code: "K7QF-2M9X-PT4C".into(), ..LoginForm::default() }),
        },
        Example { name: "login-bad", draw: |v| draw(v, false, refused(SignInRefusal::Spent(SpentCode::Used))) },
        Example {
            name: "login-locked",
            draw: |v| draw(v, true, LoginForm { locked: true, unsent: true, ..LoginForm::default() }),
        },
        Example {
            name: "login-people",
            draw: |v| draw(v, true, LoginForm { name: "Ann".into(), ..refused(SignInRefusal::Wrong) }),
        },
        Example { name: "login-wait", draw: |v| draw(v, true, refused(SignInRefusal::Wait { seconds: 240 })) },
    ]
}
