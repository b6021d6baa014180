//! Work under way as cards, for Home and Activity.

use std::collections::BTreeSet;

use maud::{Html, html};
use zoneward_actors::node::running_steps::STALLED_S;
use zoneward_http::api::queries::activity::RunningView;
use zoneward_http::api::queries::restores::RestoreView;
use zoneward_http::api::steps::StepView;
use zoneward_http::api::waits::WaitView;

use crate::PageRequest;
use crate::widgets::parts::{ByteProgress, StatusColor, callout, english, english_sentence, name, on_devices, running};
use crate::widgets::time::PointInTime;

/// The last component of a path.
pub fn short_name(path: &str) -> &str {
    path.rsplit('/').find(|part| !part.is_empty()).unwrap_or(path)
}

/// `photos, music and 2 more`
pub fn names<'a>(v: &PageRequest, paths: impl Iterator<Item = &'a String>, others: u64) -> Html {
    let all: Vec<_> = paths.map(|path| short_name(path)).collect();
    let (shown, rest) = all.split_at(all.len().min(3));
    let more = others + rest.len() as u64;
    html! { (name(shown.join(&say!(v, ", ")))) @if more > 0 { (say!(v, " and {more} more")) } }
}

pub fn details(v: &PageRequest, page: &str) -> Html {
    html! { a.hush href=(v.to(page)) { (say!(v, "Details")) } }
}

pub fn is_stalled(b: &RunningView) -> bool {
    b.still_seconds > STALLED_S
}

/// The reasons that are worth a line.
fn waits(b: &RunningView) -> Vec<&WaitView> {
    b.waits_for.iter().filter(|w| w.reason != "turn" && !w.is_explained).collect()
}

/// It has a reason to wait, and no other source of it moves meanwhile.
pub fn is_waiting(b: &RunningView) -> bool {
    !waits(b).is_empty() && (b.bytes_per_second == 0 || is_stalled(b))
}

/// How much a card shows of why its backup waits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ReasonDetail {
    /// Without the messages of the nodes and targets themselves.
    Plain,
    Whole,
}

/// A backup's card, and the reasons why it waits.
pub fn backup(v: &PageRequest, b: &RunningView, reasons: ReasonDetail, action: Html) -> Html {
    let devices: BTreeSet<_> = b.sources.iter().flat_map(|s| s.devices.clone()).collect();
    let sources = names(v, b.sources.iter().map(|s| &s.name), 0);
    let label = html! {
        @if b.prunes { (say!(v, "Freeing space on the targets")) }
        @else if is_waiting(b) { (say!(v, "Waiting to back up ")) strong { (sources) } }
        @else { (say!(v, "Backing up ")) strong { (sources) } }
        (on_devices(v, &Vec::from_iter(devices)))
    };
    let stalled = is_stalled(b);
    let (bytes_per_second, seconds_left) = if stalled { (0, None) } else { (b.bytes_per_second, b.seconds_left) };
    let progress = ByteProgress { done: b.done_bytes, total: b.total_bytes, bytes_per_second, seconds_left };
    let waits = waits(b);
    let is_dated = waits.iter().any(|w| w.since.is_some());
    html! {
        (running(v, &format!("backup-{}", b.id), label, &progress, action))
        @if stalled || !waits.is_empty() {
            (callout(StatusColor::Warn, html! {
                @if stalled && !is_dated { p { (say!(v, "No progress for {span}.", span = v.span(b.still_seconds))) } }
                @for reason in waits { (wait(v, reason, reasons)) }
                p.hush { (say!(v, "The backup resumes automatically as soon as possible.")) }
            }))
        }
    }
}

/// The end of a sentence about something that is tried again.
fn next_try(v: &PageRequest, at: &impl PointInTime) -> String {
    match at.ms().saturating_sub(v.now_ms).div_ceil(1000) {
        0 => say!(v, "; retrying now."),
        seconds => say!(v, "; retrying in {span}.", span = v.span(seconds)),
    }
}

fn wait(v: &PageRequest, w: &WaitView, reasons: ReasonDetail) -> Html {
    if w.reason == "held" {
        return html! { p { (english_sentence(v, &w.why)) } };
    }
    if let Some(at) = &w.next_try {
        let what = html! {
            @if let (Some(target), Some(id), Some(since)) = (&w.target_name, &w.id, &w.since) {
                @let span = v.span((v.now_ms.saturating_sub(since.ms()) / 1000).max(1));
                a href=(v.to(format!("targets/{id}"))) { (name(target)) }
                (say!(v, " has not responded for {span}"))
            } @else {
                (say!(v, "The last attempt failed"))
            }
        };
        return html! { p { strong { (what) (next_try(v, at)) } } @if reasons == ReasonDetail::Whole { p.hush { (english_sentence(v, &w.why)) } } };
    }
    if reasons == ReasonDetail::Plain {
        return html! { p { @match w.reason {
            "target" => (say!(v, "Waiting for a target. Check that your backup disks are plugged in.")),
            "device" | "majority" => (say!(v, "Waiting for another computer. Turn on your computers.")),
            _ => (say!(v, "Waiting in the queue.")),
        } } };
    }
    let (lead, folder) = match w.reason {
        "target" => (say!(v, "Waiting for a target: "), Some("targets")),
        "device" => (say!(v, "Waiting for a node: "), Some("devices")),
        "majority" => (say!(v, "Too few nodes are online: "), None),
        "retry" => (say!(v, "Will retry: "), None),
        _ => (say!(v, "Waiting in the queue: "), None),
    };
    html! {
        p {
            (lead)
            @match folder.zip(w.id.as_ref()) {
                Some((folder, id)) => a href=(v.to(format!("{folder}/{id}"))) { (english(v, &w.why)) },
                None => (english(v, &w.why)),
            }
        }
    }
}

pub fn restore(v: &PageRequest, r: &RestoreView) -> Html {
    let label = html! { (say!(v, "Restoring to ")) strong { (name(&r.to)) } };
    let total = (r.state == "running").then_some(r.total_bytes);
    let progress =
        ByteProgress { done: r.done_bytes, total, bytes_per_second: r.bytes_per_second, seconds_left: r.seconds_left };
    running(v, &format!("restore-{}", r.id), label, &progress, details(v, &format!("restores/{}", r.id)))
}

/// Says that a backup is a part of a long one.
pub fn only_part(v: &PageRequest, source: &str, files: u64) -> Html {
    let n = v.many(files, "file", "files");
    let text = say!(v, "is incomplete in this checkpoint, which is missing {n}.", n = n);
    callout(StatusColor::Warn, html! { p { strong { (name(source)) } " " (text) } })
}

/// A step outside a backup.
pub fn step(v: &PageRequest, s: &StepView) -> Html {
    let doing = match s.kind.as_str() {
        "upload" | "stage" => say!(v, "Creating another copy"),
        "rebuild" => say!(v, "Replacing a damaged copy"),
        "audit" => say!(v, "Checking a stored copy"),
        "tidy" => say!(v, "Removing data that is no longer needed"),
        _ => say!(v, "Finishing a backup"),
    };
    let label = html! { (doing) @if let Some(target) = &s.target_name { " · " strong { (name(target)) } } };
    let total = (s.total_bytes > 0).then_some(s.total_bytes);
    let progress =
        ByteProgress { done: s.done_bytes, total, bytes_per_second: s.bytes_per_second, seconds_left: s.seconds_left };
    let behind = html! {
        @if s.waiting_bytes > 0 {
            @let len = zoneward_ops::text::units::bytes(s.waiting_bytes);
            p.hush { (say!(v, "Another {len} is queued for this target, and is included in the time left.", len = len)) }
        }
    };
    running(v, &format!("step-{}", s.id), label, &progress, behind)
}
