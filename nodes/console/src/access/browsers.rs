//! `browsers`: who is signed in to this node's console, and its password.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Path, ReqData};
use actix_web::{get, post};
use maud::{Html, html};
use zeroize::Zeroizing;
use zoneward_http::api::actions::people::PersonFault;
use zoneward_http::api::queries::browsers::{BrowserView, BrowsersView, browsers};
use zoneward_http::api::{Api, actions};

use crate::access::account::new_password_fields;
use crate::access::signed_in::SignedIn;
use crate::widgets::form::Fields;
use crate::widgets::parts::{self, back, heading, name};
use crate::{MenuEntry, Page, PageRequest, PageResult};

type Outcome<'a> = Option<Result<(), &'a PersonFault>>;

#[get("/browsers")]
pub async fn show(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    v.show(&api, page(&v, &browsers(&api), &own.id, fields.has("saved").then_some(Ok(())))).await
}

#[post("/browsers")]
pub async fn set_password(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    let [text, again] = ["password", "again"].map(|field| Zeroizing::new(fields.text(field)));
    let fault = match text == again {
        false => PersonFault::Differs,
        true => match actions::browsers::set_password(&api, Some(text), &own.id).await? {
            Ok(()) => return Ok(v.redirect("browsers?saved")),
            Err(weak) => PersonFault::Weak(weak),
        },
    };
    v.show(&api, page(&v, &browsers(&api), &own.id, Some(Err(&fault))).status(StatusCode::UNPROCESSABLE_ENTITY)).await
}

#[post("/browsers/no-password")]
pub async fn remove_password(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>) -> PageResult {
    // Only a new password can be weak.
    let _ = actions::browsers::set_password(&api, None, &own.id).await?;
    Ok(v.redirect("browsers"))
}

#[post("/browsers/lock")]
pub async fn lock(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>) -> PageResult {
    actions::browsers::lock(&api, &own.id).await?;
    Ok(v.redirect(""))
}

#[post("/browsers/{id}/out")]
pub async fn sign_out(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, id: Path<String>) -> PageResult {
    actions::browsers::sign_out(&api, &id).await?;
    Ok(v.redirect(if *id == own.id { "login" } else { "browsers" }))
}

fn row(v: &PageRequest, browser: &BrowserView, is_own: bool) -> Html {
    let used = match (is_own, browser.locked) {
        (true, _) => say!(v, "This browser"),
        (false, true) => say!(v, "Locked, used {ago}", ago = v.ago(&browser.used)),
        (false, false) => say!(v, "Used {ago}", ago = v.ago(&browser.used)),
    };
    let label = format!("browser-{}", browser.id);
    html! {
        tr {
            th scope="row" {
                strong id=(label) { @if browser.name.is_empty() { (say!(v, "Unknown browser")) } @else { (name(&browser.name)) } }
                span.hush { @if let Some(person) = &browser.person { (name(person)) " · " } (used) }
            }
            td.wide {
                (v.moment(&browser.since))
                @if let Some(address) = &browser.address { span.hush { (name(address)) } }
            }
            td {
                form method="post" action=(v.to(format!("browsers/{}/out", browser.id))) {
                    button.quiet.small aria-describedby=(label) { (say!(v, "Sign out")) }
                }
            }
        }
    }
}

fn password_form(v: &PageRequest, is_set: bool, outcome: Outcome) -> Html {
    html! {
        form.card method="post" action=(v.to("browsers")) {
            (new_password_fields(v, outcome.and_then(Result::err)))
            div { button { @if is_set { (say!(v, "Change the password")) } @else { (say!(v, "Set the password")) } } }
        }
    }
}

fn password(v: &PageRequest, is_set: bool, outcome: Outcome) -> Html {
    html! {
        section {
            h2 { (say!(v, "Password")) }
            @if is_set {
                @if outcome == Some(Ok(())) { p role="status" { (parts::state(parts::StatusColor::Good, say!(v, "Password saved."))) } }
                p { (say!(v, "A password is set for this node. The console locks after 15 minutes of inactivity.")) }
                div.row { (parts::post(v, "browsers/lock", say!(v, "Lock now"), true, &[])) }
                details open[matches!(outcome, Some(Err(_)))] {
                    summary { (say!(v, "Change or remove the password")) }
                    p.hush { (say!(v, "Changing or removing it signs out all other browsers, except those signed in \
                         to a personal account.")) }
                    (password_form(v, true, outcome))
                    form method="post" action=(v.to("browsers/no-password")) { button.quiet.danger { (say!(v, "Remove the password")) } }
                }
            } @else {
                p { (say!(v, "With a password you can sign in without a terminal, and the console locks after 15 \
                     minutes of inactivity.")) }
                (password_form(v, false, outcome))
            }
        }
    }
}

fn page(v: &PageRequest, all: &BrowsersView, own: &str, outcome: Outcome) -> Page {
    let first = match all.items.len() {
        ..=1 => say!(v, "Only this browser is signed in"),
        n => say!(v, "{n} browsers are signed in"),
    };
    let second = say!(
        v,
        "An owner's browser can read all backed-up files through this node. A session expires after 30 days of \
         inactivity."
    );
    let body = html! {
        (back(v, "setup", say!(v, "Setup")))
        (heading(first, second))
        table #browsers data-live {
            thead { tr {
                th scope="col" { (say!(v, "Browser")) }
                th.wide scope="col" { (say!(v, "Signed in")) }
                th scope="col" { span.unseen { (say!(v, "Action")) } }
            } }
            tbody { @for browser in &all.items { (row(v, browser, browser.id == own)) } }
        }
        (password(v, all.password, outcome))
        p { a href=(v.to("phones")) { (say!(v, "Connect a phone")) } }
    };
    Page::new(MenuEntry::Setup, say!(v, "Browsers"), body)
}

#[cfg(test)]
pub fn examples() -> Vec<crate::Example> {
    use crate::Example;
    use crate::tests::hours_ago;
    fn some(n: usize) -> BrowsersView {
        let all = [
            ("Firefox, Linux", "127.0.0.1", 0.0),
            ("Safari, iPhone", "192.168.1.23", 5.0),
            ("", "2001:db8:4f2a:1c00:8d3e:77b1:2c9f:a410", 400.0),
        ];
        let view = |(n, (name, address, hours)): (usize, (&str, &str, f64))| BrowserView {
            id: n.to_string(),
            name: name.into(),
            address: Some(address.into()),
            since: hours_ago(hours + 2.0),
            used: hours_ago(hours),
            locked: n > 0,
            person: (n == 1).then(|| "Ann".into()),
        };
        let items = all.into_iter().take(n).enumerate().map(view).collect();
        BrowsersView { items, password: n > 1, tls: (n > 1).then(|| "0.0.0.0:7446".into()) }
    }
    vec![
        Example { name: "browsers-empty", draw: |v| page(v, &some(1), "0", None) },
        Example { name: "browsers-good", draw: |v| page(v, &some(3), "0", Some(Ok(()))) },
        Example { name: "browsers-fault", draw: |v| page(v, &some(2), "0", Some(Err(&PersonFault::Differs))) },
    ]
}
