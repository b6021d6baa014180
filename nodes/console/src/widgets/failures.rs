//! Failures as a visitor reads them.

use actix_web::http::StatusCode;
use maud::{Html, html};
use zoneward_http::api::Problem;
use zoneward_ops::errors::table;
use zoneward_ops::i18n::capital;

use crate::widgets::parts::{StatusColor, callout, english_sentence, told};
use crate::{MenuEntry, Page, PageRequest};

/// The failure in one line.
fn title(v: &PageRequest, problem: &Problem) -> String {
    let failure = &problem.failure;
    // These are worded for the callers of REST. A conflict may have a title of its own under the same number.
    match &failure.what {
        _ if failure.is(table::NO_SUCH_RESOURCE) => say!(v, "This was not found"),
        _ if failure.is(table::STALE_ETAG) => say!(v, "This was changed in the meantime"),
        what if *what == Problem::conflict("").failure.what => say!(v, "This cannot be done now"),
        what => capital(&v.shown(what)),
    }
}

fn details(v: &PageRequest, problem: &Problem) -> Html {
    let failure = &problem.failure;
    // That advice is about ETags, which no browser sends.
    let help = if problem.status == StatusCode::PRECONDITION_FAILED { None } else { failure.help.as_ref() };
    let lines = failure.why.iter().chain(problem.errors.iter().map(|e| &e.detail)).chain(help);
    html! {
        @for line in lines { p { (english_sentence(v, line)) } }
        p.hush translate="no" { "ZW-" (failure.code) }
    }
}

/// The failure of a form, above its fields.
pub fn notice(v: &PageRequest, problem: &Problem) -> Html {
    let title = told(v, &title(v, problem));
    html! { div role="alert" { (callout(StatusColor::Bad, html! { p { strong { (title) } } (details(v, problem)) })) } }
}

pub fn page(v: &PageRequest, problem: &Problem) -> Page {
    let title = title(v, problem);
    let body = html! {
        div.heading { h1 { (told(v, &title)) } (details(v, problem)) }
        p { a.button.quiet href=(v.to("")) { (say!(v, "Go to Overview")) } }
    };
    Page::new(MenuEntry::Home, title, body).status(problem.status)
}

#[cfg(test)]
pub fn examples() -> Vec<crate::Example> {
    vec![
        crate::Example { name: "failed-missing", draw: |v| page(v, &crate::widgets::addresses::no_page()) },
        crate::Example { name: "failed-busy", draw: |v| page(v, &Problem::conflict("this target is being tested")) },
    ]
}
