//! The result of an undo, on the page of its job.

use maud::{Markup, html};
use zoneward_http::api::actions::jobs::{JobState, JobView, UndoneView};

use super::address;
use crate::Visit;
use crate::widgets::parts::{self, StatusColor, named};

/// The first line of an undo that has run to its end, and the sentence under it.
pub fn verdict(v: &Visit, job: &JobView, to: Option<&str>) -> (StatusColor, Markup, String) {
    let undone = job.undone.clone().unwrap_or_default();
    let files = v.many(undone.restored, "good file is", "good files are");
    let ended = if undone.alarm_ended { say!(v, " The alarm has ended.") } else { String::new() };
    match to {
        _ if job.state == JobState::Incomplete => (
            StatusColor::Bad,
            html! { (say!(v, "Some files may still be ruined")) },
            say!(v, "{files} back. Look again to find the others."),
        ),
        _ if undone.restored == 0 => {
            (StatusColor::Good, html! { (say!(v, "Nothing was left to undo")) }, say!(v, "No file was changed.{ended}"))
        }
        Some(to) => (
            StatusColor::Good,
            named(say!(v, "{files} in @"), &[to]),
            say!(
                v,
                "Copy them to their places, take the ruined ones out, and make a backup. Then look again, and end the alarm."
            ),
        ),
        None => (
            StatusColor::Good,
            html! { (say!(v, "{files} back")) },
            say!(v, "All other files are as they were.{ended}"),
        ),
    }
}

/// Where the corrupted files are, and how many stay.
pub fn notes(v: &Visit, undone: &UndoneView) -> Markup {
    html! {
        @for folder in &undone.kept_in { p { (named(say!(v, "The ruined files are kept in @"), &[folder])) } }
        @if undone.unjudged > 0 {
            p { (say!(v, "{files} could not be judged, and may be ruined too.", files = v.many(undone.unjudged, "file", "files"))) }
        }
    }
}

/// The remaining warnings and steps.
pub fn next(v: &Visit, job: &JobView, to: Option<&str>) -> Markup {
    let undone = job.undone.clone().unwrap_or_default();
    html! {
        (notes(v, &undone))
        div.row {
            @if job.state == JobState::Done && to.is_none() && undone.restored > 0 {
                (parts::post(v, "backups", say!(v, "Back up now"), false, &[("source", &job.source)]))
            }
            a.button.quiet href=(v.to(address(&job.source))) { (say!(v, "Look again")) }
        }
    }
}
