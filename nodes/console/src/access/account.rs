//! `account`: a person's own password, and signing out. With an expired password, it is the only page.

use actix_web::http::StatusCode;
use actix_web::web::{Data, ReqData};
use actix_web::{HttpRequest, get, post};
use maud::{Html, html};
use zeroize::Zeroizing;
use zoneward_http::api::actions::browsers::SignInRefusal;
use zoneward_http::api::actions::people::PersonFault;
use zoneward_http::api::queries::people::PersonView;
use zoneward_http::api::{Api, actions};
use zoneward_http::console_auth::password::{LENGTH, WeakPassword};

use crate::access::login;
use crate::access::signed_in::SignedIn;
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{self, StatusColor, heading, name, state};
use crate::{MenuEntry, Page, PageRequest, PageResult};

#[get("/account")]
pub async fn show(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    let Some(person) = &own.person else { return Ok(v.redirect("browsers")) };
    v.show(&api, page(&v, person, fields.has("saved").then_some(Ok(())))).await
}

#[post("/account")]
pub async fn change(
    api: Data<Api>,
    req: HttpRequest,
    v: PageRequest,
    own: ReqData<SignedIn>,
    fields: Fields,
) -> PageResult {
    let person = own.person.as_ref().ok_or_else(actions::people::no_person)?;
    let [old, new, again] = ["old", "password", "again"].map(|field| Zeroizing::new(fields.text(field)));
    let by = (own.id.as_str(), req.peer_addr().map(|peer| peer.ip()));
    let done = if new == again {
        actions::people::change_password(&api, &person.id, [old, new], by).await?
    } else {
        Err(PersonFault::Differs)
    };
    match done {
        Ok(()) => Ok(v.redirect("account?saved")),
        Err(fault) => v.show(&api, page(&v, person, Some(Err(&fault))).status(StatusCode::UNPROCESSABLE_ENTITY)).await,
    }
}

#[post("/account/out")]
pub async fn sign_out(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>) -> PageResult {
    actions::browsers::sign_out(&api, &own.id).await?;
    Ok(v.redirect("login"))
}

/// The fields `password` and `again`, each with its own error.
pub fn new_password_fields(v: &PageRequest, fault: Option<&PersonFault>) -> Html {
    let least = LENGTH.start();
    let most = LENGTH.end();
    let weak = match fault {
        Some(PersonFault::Weak(WeakPassword::Length)) => {
            Some(say!(v, "The password must have {least} to {most} characters."))
        }
        Some(PersonFault::Weak(WeakPassword::Guessable)) => {
            Some(say!(v, "This password is too easy to guess. Avoid names, common passwords and keyboard patterns."))
        }
        Some(PersonFault::Unchanged) => Some(say!(v, "This is the same as the old password.")),
        _ => None,
    };
    let differs = (fault == Some(&PersonFault::Differs)).then(|| html! { (say!(v, "The passwords do not match.")) });
    let hint = say!(v, "At least {least} characters. Five random words work well. Do not reuse the backup passphrase.");
    html! {
        (Field::new("password", say!(v, "New password")).hint(hint).fault(weak.map(|text| html! { (text) })).new_password())
        (Field::new("again", say!(v, "Enter it again")).fault(differs).new_password())
    }
}

fn page(v: &PageRequest, person: &PersonView, outcome: Option<Result<(), &PersonFault>>) -> Page {
    let fault = outcome.and_then(Result::err);
    let old = match fault {
        Some(PersonFault::Old(wait @ SignInRefusal::Wait { .. })) => Some(login::fault(v, *wait, true)),
        Some(PersonFault::Old(_)) => Some(say!(v, "The password is incorrect.")),
        _ => None,
    };
    let second = match &person.expires {
        _ if person.is_expired => {
            say!(v, "Your password has expired. Choose a new one to continue.")
        }
        Some(at) => say!(v, "Your password is valid until {day}.", day = v.day(at)),
        None => say!(v, "The console locks after 15 minutes of inactivity."),
    };
    let body = html! {
        (heading(html! { (say!(v, "You are signed in as ")) (name(&person.profile.name)) }, second))
        @if outcome == Some(Ok(())) { p role="status" { (state(StatusColor::Good, say!(v, "Password saved."))) } }
        div.row { (parts::post(v, "account/out", say!(v, "Sign out"), true, &[])) }
        form.card method="post" action=(v.to("account")) {
            (Field::new("old", say!(v, "Current password")).fault(old.map(|text| html! { (text) })).input("password", ""))
            (new_password_fields(v, fault))
            div { button { (say!(v, "Change the password")) } }
        }
    };
    Page::new(if v.is_owner() { MenuEntry::Setup } else { MenuEntry::Account }, say!(v, "My account"), body)
}

#[cfg(test)]
pub fn examples() -> Vec<crate::Example> {
    use crate::Example;
    use crate::access::people::ann;
    vec![
        Example { name: "account-member", draw: |v| page(v, &ann(), Some(Ok(()))) },
        Example {
            name: "account-expired-viewer",
            draw: |v| {
                page(
                    v,
                    &PersonView { is_expired: true, ..ann() },
                    Some(Err(&PersonFault::Weak(WeakPassword::Guessable))),
                )
            },
        },
    ]
}
