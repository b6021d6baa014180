//! The button that pauses all transfers, and the notes on work that is deferred.

use actix_web::post;
use actix_web::web::Data;
use maud::{Html, html};
use zoneward_http::api::Api;
use zoneward_http::api::changes::operate;
use zoneward_http::api::queries::activity::WorkHolds;
use zoneward_ops::Caller;
use zoneward_ops::health::issues::{HealthIssueKind, sentences};
use zoneward_ops::zone::pause::{self as ops, DEFAULT_HOURS};

use super::{PageRequest, PageResult};
use crate::widgets::form::Fields;
use crate::widgets::parts::{StatusColor, callout, post, sentence};

#[post("/pause")]
pub async fn pause(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    operate(&api, Caller::Browser, |cx| ops::pause(cx, None)).await?;
    Ok(v.redirect(back(&fields)))
}

#[post("/resume")]
pub async fn resume(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    operate(&api, Caller::Browser, ops::resume).await?;
    Ok(v.redirect(back(&fields)))
}

fn back(fields: &Fields) -> &'static str {
    if fields.text("back") == "activity" { "activity" } else { "" }
}

/// `page` is the one that shows it.
pub fn button(v: &PageRequest, holds: &WorkHolds, page: &str) -> Html {
    let label = say!(v, "Pause transfers for {n} hours", n = DEFAULT_HOURS);
    html! { @if holds.can_pause { (post(v, "pause", label, true, &[("back", page)])) } }
}

pub fn notes(v: &PageRequest, holds: &WorkHolds, page: &str) -> Html {
    html! { @for issue in &holds.troubles { (callout(StatusColor::Plain, html! {
        @if let HealthIssueKind::TransfersPaused { until_ms } = &issue.kind {
            p { strong { (say!(v, "Transfers are paused.")) } }
            p { (say!(v, "Backups, copying and checks resume automatically {at}.", at = v.when(until_ms))) }
            (post(v, "resume", say!(v, "Resume now"), true, &[("back", page)]))
        } @else {
            p { (sentence(v, sentences::text(issue), issue.subject.name())) }
            @if matches!(&issue.kind, HealthIssueKind::WorkHeld { checkpoints, .. } if !checkpoints.is_empty()) {
                (post(v, "backups", say!(v, "Back up anyway"), true, &[]))
            }
        }
    })) } }
}
