//! `phones`: a QR code that signs a phone in.

use actix_web::web::{Data, ReqData};
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_base::message::Text;
use zoneward_http::api::actions::phones::{self, PhonePass};
use zoneward_http::api::queries::people::{PersonView, people};
use zoneward_http::api::{Api, Problem};

use crate::access::signed_in::SignedIn;
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{self, back, heading, name};
use crate::{MenuEntry, Page, PageRequest, PageResult};

/// The choice of one's own phone.
const OWNER: &str = "owner";

#[get("/phones")]
pub async fn show(api: Data<Api>, v: PageRequest) -> PageResult {
    let is_open = api.console_auth.browsers().lets_phones_in();
    v.show(&api, page(&v, &people(&api, v.now_ms).people, is_open)).await
}

#[post("/phones")]
pub async fn let_in(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    let whose = Some(fields.text("whose")).filter(|whose| !whose.is_empty());
    let whose = whose.ok_or_else(|| Problem::value("/whose", "choose one of the options on the page"))?;
    // A person's phone must lose access with that person.
    let person = if whose == OWNER { own.person.as_ref().map(|person| person.id.clone()) } else { Some(whose) };
    v.show(&api, code_page(&v, &phones::let_in(&api, person).await?)).await
}

#[post("/phones/close")]
pub async fn close(api: Data<Api>, v: PageRequest) -> PageResult {
    phones::shut_out(&api).await?;
    Ok(v.redirect("phones"))
}

fn page(v: &PageRequest, people: &[PersonView], is_open: bool) -> Page {
    let title = say!(v, "Connect a phone");
    let second = say!(
        v,
        "This computer will then serve its sign-in page on every network it connects to. Choose a computer that \
         stays at home."
    );
    let mut whose: Vec<_> = people.iter().map(|person| (person.id.clone(), person.profile.name.clone())).collect();
    whose.push((OWNER.into(), say!(v, "Mine: full access")));
    let body = html! {
        (back(v, "setup", say!(v, "Setup")))
        (heading(&title, second))
        form.card method="post" action=(v.to("phones")) {
            (Field::new("whose", say!(v, "Whose phone?"))
                .hint(html! { a href=(v.to("people/new")) { (say!(v, "Add a person who sees only their own files")) } })
                .select(&whose, ""))
            div { button { (say!(v, "Show the code")) } }
        }
        @if is_open { div.card.last {
            p { (say!(v, "Phones can reach this computer now.")) }
            (parts::post(v, "phones/close", say!(v, "Block all phones"), true, &[]))
        } }
    };
    Page::new(MenuEntry::Setup, title, body)
}

fn qr(v: &PageRequest, text: &str) -> Html {
    html! {
        @if let Some((side, squares)) = zoneward_http::qr::path(text) {
            svg.qr viewBox=(format!("0 0 {side} {side}")) role="img" aria-label=(say!(v, "QR code")) { path d=(squares) {} }
        }
    }
}

fn code_page(v: &PageRequest, pass: &PhonePass) -> Page {
    let title = say!(v, "Scan this with the phone's camera");
    let second = say!(v, "The phone must be on the same network. The code works once and expires after 10 minutes.");
    let body = html! {
        (back(v, "phones", say!(v, "Another phone")))
        (heading(&title, second))
        div.card { (qr(v, &pass.link)) (parts::command(v, Text::plain(&pass.link))) }
        div.card { ol.steps {
            @if let Some(print) = pass.fingerprint { li {
                p { (say!(v, "The phone will warn that it does not trust this computer. Open the certificate \
                     details, and continue only if they show this fingerprint:")) }
                p { code.print translate="no" { (print.0.map(|byte| format!("{byte:02X}")).join(" ")) } }
            } }
            li { (say!(v, "Press “Sign in”.")) }
            li { (say!(v, "Bookmark ")) (name(&pass.url)) }
        } }
    };
    Page::new(MenuEntry::Setup, title, body)
}

#[cfg(test)]
pub fn examples() -> Vec<crate::Example> {
    use crate::Example;
    fn pass() -> PhonePass {
        let url = "https://192.168.1.5:7446/".to_owned();
        PhonePass {
            link: format!("{url}login?code=K7QF-2M9X-PT4C"),
            url,
            fingerprint: Some(zoneward_sectors::crypto::sha256(&[])),
        }
    }
    vec![
        Example { name: "phones-good", draw: |v| page(v, &[], true) },
        Example { name: "phones-code", draw: |v| code_page(v, &pass()) },
    ]
}
