//! One backup: did it take everything?

use maud::{Html, html};
use zoneward_http::api::queries::activity::{BackupDetails, RunningSource, RunningView};
use zoneward_http::api::queries::run_log::RunLogEvent;
use zoneward_http::api::views::{RefusedView, TaskView};
use zoneward_ops::health::activity_log::Outcome;
use zoneward_ops::text::units::{bytes, count};

use super::stop_button;
use crate::visit::encoded;
use crate::widgets::parts::{
    StatusColor, back, callout, english, english_sentence, heading, name, named, on_devices, state,
};
use crate::widgets::time::PointInTime;
use crate::widgets::work;
use crate::{MenuEntry, Page, PageRequest};

/// Lines about single paths, over all sources.
const WARNINGS_MAX: usize = 100;

pub fn page(v: &PageRequest, b: &BackupDetails) -> Page {
    let c = &b.checkpoint;
    let first = match b.outcome {
        _ if b.running.as_ref().is_some_and(work::is_waiting) => say!(v, "This backup is waiting"),
        _ if b.running.is_some() => say!(v, "This backup is running"),
        Some(Outcome::Done) => say!(v, "This backup is complete"),
        Some(Outcome::Partial) => say!(v, "This backup skipped some data"),
        Some(Outcome::Stopped) => say!(v, "This backup was stopped"),
        Some(Outcome::Failed) => say!(v, "This backup failed"),
        None => say!(v, "This backup read no files"),
    };
    let seq = c.seq;
    let at = v.when(&c.started);
    let second = match &c.finished {
        Some(end) if c.complete => {
            let took = v.span(end.ms().saturating_sub(c.started.ms()).div_ceil(1000));
            say!(v, "Checkpoint {seq}. The backup started {at} and took {took}.")
        }
        _ if b.running.is_some() => {
            say!(v, "Checkpoint {seq}. The backup started {at}. You can close this page.")
        }
        _ => say!(v, "Checkpoint {seq}. The backup started {at}. Earlier checkpoints are not affected."),
    };
    let read: Vec<_> = c.sources.iter().filter(|t| t.state == "done" && c.complete).collect();
    let body = html! {
        (back(v, "activity", say!(v, "Activity")))
        (heading(first, second))
        section #now data-live { @if let Some(running) = &b.running { (progress(v, running)) } }
        section #left-out data-live { (left_out(v, b)) }
        section #stored data-live { @if !read.is_empty() { (stored(v, b, &read)) } }
        section #log data-live { (log(v, &b.log)) }
        @if let Some(keeping) = &b.keeping { (super::retention::section(v, &c.id, keeping)) }
    };
    Page::new(MenuEntry::Activity, say!(v, "Checkpoint {seq}"), body).busy(b.running.is_some())
}

fn progress(v: &PageRequest, r: &RunningView) -> Html {
    html! {
        (work::backup(v, r, work::ReasonDetail::Whole, stop_button(v, &r.id)))
        table { tbody {
            @for source in &r.sources {
                tr {
                    th scope="row" { (name(&source.name)) (on_devices(v, &source.devices)) (figures(v, source)) }
                    td.nowrap { @match source.state {
                        "done" => (state(StatusColor::Good, say!(v, "Stored"))),
                        "reading" => (state(StatusColor::Plain, say!(v, "Being read"))),
                        "storing" => (state(StatusColor::Plain, say!(v, "Being stored"))),
                        _ => (state(StatusColor::Plain, say!(v, "Waiting"))),
                    } }
                }
            }
        } }
        p.hush { (say!(v, "Temporary space in use: {len} of at most {limit}",
            len = bytes(r.temporary_bytes), limit = bytes(r.temporary_limit_bytes))) }
    }
}

fn figures(v: &PageRequest, s: &RunningSource) -> Html {
    html! {
        @if let Some(total) = s.total_bytes { span.hush.number {
            (say!(v, "{done} of {total}", done = bytes(s.done_bytes), total = bytes(total)))
            @if s.bytes_per_second > 0 { " · " span.nowrap { (bytes(s.bytes_per_second)) "/s" } }
            @if let Some(left) = s.seconds_left { " · " (say!(v, "{left} left", left = v.span(left))) }
        } }
    }
}

/// The zone forgets the name of a removed source that no backup holds.
fn removed_source(v: &PageRequest) -> String {
    say!(v, "A removed source")
}

fn source_name(v: &PageRequest, known: Option<&String>) -> Html {
    html! { @match known { Some(path) => (name(path)), None => (removed_source(v)) } }
}

fn left_out(v: &PageRequest, b: &BackupDetails) -> Html {
    let c = &b.checkpoint;
    let source = |r: &RefusedView, tone, effect: String| {
        let named = source_name(v, b.names.get(&r.source));
        let page = v.to(format!("sources/{}", r.source));
        let link = if b.removed.contains(&r.source) {
            named
        } else {
            html! { a href=(page) { (named) } }
        };
        callout(tone, html! { p { strong { (link) } " " (effect) } p { (english_sentence(v, &r.why)) } })
    };
    let read = c.sources.iter().filter(|t| t.state == "done");
    let warnings: Vec<_> = read.clone().flat_map(|t| t.warnings.iter().flatten()).collect();
    let unread: u64 = read.map(|t| t.unread).sum();
    html! {
        @for t in c.sources.iter().filter(|t| t.encrypted_files) {
            (callout(StatusColor::Bad, html! {
                p { strong { (source_name(v, t.name.as_ref())) " " (say!(v, "has files in this checkpoint that appear to be encrypted by ransomware.")) } }
                p { a href=(v.to(crate::alarm::address(&t.source))) { (say!(v, "Find their intact versions")) } }
            }))
        }
        @for r in &c.refused { (source(r, StatusColor::Warn, say!(v, "was skipped. Earlier checkpoints are not affected."))) }
        @for r in &c.waiting { (source(r, StatusColor::Plain, say!(v, "will be backed up separately."))) }
        @for t in c.sources.iter().filter(|t| t.rest_files > 0) {
            (crate::widgets::work::only_part(v, &t.name.clone().unwrap_or_else(|| removed_source(v)), t.rest_files))
        }
        @if unread > 0 || !warnings.is_empty() {
            (callout(if unread > 0 { StatusColor::Warn } else { StatusColor::Plain }, html! {
                @if unread > 0 {
                    p { strong { (say!(v, "{n} could not be read.", n = v.many(unread, "path", "paths"))) } }
                }
                @for warning in warnings.iter().take(WARNINGS_MAX) { p translate="no" { (english(v, *warning)) } }
                @if warnings.len() > WARNINGS_MAX { p.hush { (say!(v, "and {n} more", n = warnings.len() - WARNINGS_MAX)) } }
            }))
        }
    }
}

fn stored(v: &PageRequest, b: &BackupDetails, tasks: &[&TaskView]) -> Html {
    let checkpoint = &b.checkpoint.id;
    html! {
        h2 { (say!(v, "Contents")) }
        table {
            thead { tr {
                th scope="col" { (say!(v, "Source")) }
                th.wide scope="col" { (say!(v, "New")) }
                th.wide scope="col" { (say!(v, "Modified")) }
                th.wide scope="col" { (say!(v, "Deleted")) }
                th scope="col" { (say!(v, "Data added")) }
            } }
            tbody {
                @for t in tasks {
                    tr {
                        th scope="row" {
                            @match &t.name {
                                Some(path) => a href=(v.to(format!("files?at={}&on={checkpoint}", encoded(path)))) { (name(path)) },
                                None => (removed_source(v)),
                            }
                            @if let Some(devices) = b.devices.get(&t.source) { (on_devices(v, devices)) }
                            span.hush { (v.many(t.files, "file", "files")) " · " (bytes(t.bytes)) }
                            span.hush.narrow { (say!(v, "{new} new, {changed} changed, {deleted} deleted",
                                new = count(t.new_files), changed = count(t.changed_files), deleted = count(t.removed))) }
                        }
                        @for n in [t.new_files, t.changed_files, t.removed] { td.wide.number { (count(n)) } }
                        td.number { (bytes(t.new_bytes)) }
                    }
                }
            }
        }
    }
}

fn log(v: &PageRequest, lines: &[(u64, RunLogEvent)]) -> Html {
    let device_name = |known: &Option<String>| known.clone().unwrap_or_else(|| say!(v, "A former node"));
    let text = |happening: &RunLogEvent| match happening {
        RunLogEvent::Begun { device } => named(say!(v, "@ started the backup."), &[&device_name(device)]),
        RunLogEvent::Read { source, devices, files, new_bytes } => html! {
            (source_name(v, source.as_ref())) (on_devices(v, devices))
            (say!(v, " was read: {n}, {new} of new data.", n = v.many(*files, "file", "files"), new = bytes(*new_bytes)))
        },
        RunLogEvent::Passed { source, device, why } => {
            let source = source.clone().unwrap_or_else(|| removed_source(v).to_lowercase());
            html! { (named(say!(v, "@ could not read @. "), &[&device_name(device), &source])) (english_sentence(v, why)) }
        }
        RunLogEvent::Stored { target, bytes: len } => named(say!(v, "@ has received {n}.", n = bytes(*len)), &[target]),
        RunLogEvent::Ended { is_complete: true } => html! { (say!(v, "The backup finished.")) },
        RunLogEvent::Ended { is_complete: false } => html! { (say!(v, "The backup was cancelled.")) },
        RunLogEvent::Forgotten => html! { (say!(v, "The checkpoint was marked for deletion.")) },
    };
    html! {
        h2 { (say!(v, "Log")) }
        table.log { tbody { @for (at_ms, happening) in lines { tr {
            td.wide.nowrap.hush { (v.second(at_ms)) }
            td { span.hush.narrow { (v.second(at_ms)) } (text(happening)) }
        } } } }
    }
}
