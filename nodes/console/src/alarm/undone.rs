//! The result of an undo, on the page of its job.

use maud::{Html, html};
use zoneward_http::api::actions::jobs::{JobState, JobView, UndoneView};

use super::address;
use crate::PageRequest;
use crate::widgets::parts::{self, StatusColor, named};

/// The first line of an undo that has run to its end, and the sentence under it.
pub fn verdict(v: &PageRequest, job: &JobView, to: Option<&str>) -> (StatusColor, Html, String) {
    let undone = job.undone.clone().unwrap_or_default();
    let files = v.many(undone.restored, "good file was", "good files were");
    let ended = if undone.alarm_ended { say!(v, " The alarm was cleared.") } else { String::new() };
    match to {
        _ if job.state == JobState::Incomplete => (
            StatusColor::Bad,
            html! { (say!(v, "Some files may still be encrypted or damaged")) },
            say!(v, "{files} restored. Scan again to find the rest."),
        ),
        _ if undone.restored == 0 => (
            StatusColor::Good,
            html! { (say!(v, "Nothing was left to undo")) },
            say!(v, "No files were changed.{ended}"),
        ),
        Some(to) => (
            StatusColor::Good,
            named(say!(v, "{files} saved to @"), &[to]),
            say!(
                v,
                "Copy them to their original locations, remove the damaged files, and run a backup. Then scan again \
                 and clear the alarm."
            ),
        ),
        None => {
            (StatusColor::Good, html! { (say!(v, "{files} restored")) }, say!(v, "No other files were changed.{ended}"))
        }
    }
}

/// Where the corrupted files are, and how many stay.
pub fn notes(v: &PageRequest, undone: &UndoneView) -> Html {
    html! {
        @for folder in &undone.kept_in { p { (named(say!(v, "The damaged files are kept in @"), &[folder])) } }
        @if undone.unjudged > 0 {
            p { (say!(v, "{files} could not be checked, and may also be encrypted or damaged.", files = v.many(undone.unjudged, "file", "files"))) }
        }
    }
}

/// The remaining warnings and steps.
pub fn next(v: &PageRequest, job: &JobView, to: Option<&str>) -> Html {
    let undone = job.undone.clone().unwrap_or_default();
    html! {
        (notes(v, &undone))
        div.row {
            @if job.state == JobState::Done && to.is_none() && undone.restored > 0 {
                (parts::post(v, "backups", say!(v, "Back up now"), false, &[("source", &job.source)]))
            }
            a.button.quiet href=(v.to(address(&job.source))) { (say!(v, "Scan again")) }
        }
    }
}
