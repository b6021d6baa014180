//! A form that is drawn again because it failed: with what was typed, and the error at its field.

use actix_web::http::StatusCode;
use maud::{Html, html};
use zoneward_base::message::Text;
use zoneward_http::api::Problem;
use zoneward_ops::i18n::capital;

use crate::widgets::failures;
use crate::widgets::form::Fields;
use crate::widgets::parts::{StatusColor, callout, english};
use crate::{Page, PageRequest};

/// The last try of a form on the page, if there was one.
#[derive(Default)]
pub struct FormRetry {
    typed: Fields,
    problem: Option<Problem>,
}

impl FormRetry {
    /// If somebody else was faster, the form shows their values instead of the typed ones.
    pub fn of(typed: Fields, problem: Problem) -> Self {
        let typed = if problem.status == StatusCode::PRECONDITION_FAILED { Fields::default() } else { typed };
        Self { typed, problem: Some(problem) }
    }

    /// The value of a field: as it was typed, else `stored`. Never call this for a secret.
    pub fn value(&self, field: &str, stored: impl ToString) -> String {
        if self.typed.has(field) { self.typed.text(field) } else { stored.to_string() }
    }

    /// A browser leaves an empty box out, so `beside` names another field of its form.
    pub fn is_ticked(&self, field: &str, beside: &str, stored: bool) -> bool {
        if self.typed.has(beside) { self.typed.has(field) } else { stored }
    }

    /// The same for one of several boxes with one name.
    pub fn has_value(&self, field: &str, value: &str, beside: &str, stored: bool) -> bool {
        if self.typed.has(beside) { self.typed.all(field).any(|typed| typed == value.as_bytes()) } else { stored }
    }

    fn detail(&self, field: &str) -> Option<&Text> {
        let mut errors = self.problem.iter().flat_map(|p| &p.errors);
        errors.find(|e| e.pointer.trim_start_matches('/') == field).map(|e| &e.detail)
    }

    /// The error of a field: `advice` in the visitor's language, then the program's own message.
    pub fn fault(&self, v: &PageRequest, field: &str, advice: String) -> Option<Html> {
        self.detail(field).map(|detail| html! { (advice) " " span.hush { (english(v, detail)) } })
    }

    /// The error of a field whose `advice` says all.
    pub fn plain_fault(&self, field: &str, advice: String) -> Option<Html> {
        self.detail(field).map(|_| html! { (capital(&advice)) })
    }

    /// The failure above the forms, unless one of these fields shows it.
    pub fn notice(&self, v: &PageRequest, fields: &[&str]) -> Html {
        let stale = say!(
            v,
            "Someone changed these settings in the meantime, so your changes were not saved. The \
             page shows the current settings."
        );
        html! {
            @match &self.problem {
                Some(p) if p.status == StatusCode::PRECONDITION_FAILED => {
                    div role="alert" { (callout(StatusColor::Warn, html! { p { (stale) } })) }
                }
                Some(p) if fields.iter().all(|field| self.detail(field).is_none()) => { (failures::notice(v, p)) }
                _ => {}
            }
        }
    }

    /// The version that a form carries: the one that it was first drawn from.
    pub fn seen(&self, now: &str) -> Html {
        html! { input type="hidden" name="seen" value=(self.value("seen", now)); }
    }

    /// Gives the page the status of the failure.
    pub fn finish(&self, page: Page) -> Page {
        match &self.problem {
            Some(problem) => page.status(problem.status),
            None => page,
        }
    }
}

/// A field as it was typed, spaces too, with the line ends of a file.
pub fn untrimmed(fields: &Fields, name: &str) -> String {
    String::from_utf8_lossy(fields.all(name).next().unwrap_or_default()).replace("\r\n", "\n")
}

/// The options of a select, with the stored value at the end if it is none of them.
pub fn with_stored(mut options: Vec<(String, String)>, stored: &str, label: String) -> Vec<(String, String)> {
    if options.iter().all(|(value, _)| value != stored) {
        options.push((stored.to_owned(), label));
    }
    options
}

/// The button of a form, and the note that its last values were saved.
pub fn save(v: &PageRequest) -> Html {
    let saved = v.query.split('&').any(|pair| pair == "saved");
    html! {
        div.row {
            button { (say!(v, "Save")) }
            @if saved { span role="status" { (crate::widgets::parts::state(StatusColor::Good, say!(v, "Saved"))) } }
        }
    }
}
