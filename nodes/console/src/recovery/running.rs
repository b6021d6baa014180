//! Recovery while `zoneward recover` works: which files can be used already?

use maud::{Html, html};
use zoneward_ops::text::units::bytes;
use zoneward_ops::zone::recover::progress::{RecoveringSource, RecoveryStatus};
use zoneward_restore::GroupStage;

use crate::widgets::parts::{ByteProgress, Icon, StatusColor, callout, hero, name, running, state};
use crate::widgets::work;
use crate::{Page, PageRequest};

/// Sources in the table, beginning a little before those that are being restored.
const ROWS_MAX: usize = 100;

pub fn page(v: &PageRequest, r: &RecoveryStatus) -> Page {
    let back = r.sources.iter().filter(|s| s.stage == Some(GroupStage::Ended { failed: 0 })).count();
    let all = v.many(r.sources.len() as u64, "source", "sources");
    let terminal = || say!(v, "See the terminal for the next step.");
    let (tone, shape, first, second) = match r.ended {
        Some(true) if r.sources.iter().any(|s| s.is_corrupted) => (
            StatusColor::Warn,
            StatusColor::Warn.icon(),
            say!(v, "Some restored files are encrypted or damaged"),
            terminal(),
        ),
        Some(true) if r.is_part => {
            (StatusColor::Plain, Icon::Tick, say!(v, "Only the selected files were restored"), terminal())
        }
        Some(true) => (StatusColor::Good, Icon::Tick, say!(v, "Your files were restored"), terminal()),
        Some(false) => (StatusColor::Bad, Icon::Octagon, say!(v, "Some data could not be restored"), terminal()),
        None => (
            StatusColor::Plain,
            Icon::Clock,
            say!(v, "Recovering: {back} of {all} restored"),
            say!(
                v,
                "The most important files are restored first. You can close this page, but keep the terminal open."
            ),
        ),
    };
    let body = html! {
        (hero(tone, shape, first, second, html! {}))
        div #read-only data-live { @if r.ended.is_none() { (callout(StatusColor::Warn, html! {
            p { (say!(v, "The zone ")) (name(&r.zone)) (say!(v, " is read-only until the recovery is finished. No backups run until then.")) }
        })) } }
        div #running data-live { @if r.ended.is_none() { (card(v, r)) } }
        section #sources data-live { (sources(v, r)) }
    };
    Page { alone: r.ended.is_none(), ..Page::new(None, say!(v, "Recovery"), body).busy(r.ended.is_none()) }
}

pub fn card(v: &PageRequest, r: &RecoveryStatus) -> Html {
    let begun: Vec<_> = r.sources.iter().filter(|s| s.stage == Some(GroupStage::Begun)).map(|s| &s.name).collect();
    let label = html! {
        @if begun.is_empty() { (say!(v, "Reading the list of files")) }
        @else { (say!(v, "Restoring ")) strong { (work::names(v, begun.iter().copied(), 0)) } }
    };
    let RecoveryStatus { done_bytes: done, total_bytes: total, bytes_per_second, seconds_left, .. } = *r;
    running(v, "recovering", label, &ByteProgress { done, total, bytes_per_second, seconds_left }, html! {})
}

pub fn sources(v: &PageRequest, r: &RecoveryStatus) -> Html {
    let first_open = r.sources.iter().position(|s| !matches!(s.stage, Some(GroupStage::Ended { .. }))).unwrap_or(0);
    let skipped = first_open.saturating_sub(ROWS_MAX / 2).min(r.sources.len().saturating_sub(ROWS_MAX));
    let others = r.sources.len().saturating_sub(ROWS_MAX);
    html! {
        h2 { span { @match &r.to {
            Some(to) => { (say!(v, "To ")) (name(to)) }
            None => (say!(v, "To their original locations")),
        } } }
        table { tbody { @for source in r.sources.iter().skip(skipped).take(ROWS_MAX) {
            tr {
                th scope="row" {
                    (name(html! { @for part in source.name.split_inclusive('/') { (part) wbr; } }))
                    span.hush {
                        (say!(v, "Priority {n}", n = source.priority))
                        @if let Some(len) = source.bytes { " · " (bytes(len)) }
                        @if source.is_corrupted {
                            " · " (say!(v, "Some files look encrypted or damaged, possibly by ransomware. You can \
                                 undo the damage afterwards."))
                        }
                    }
                }
                td { (standing(v, source, r.ended.is_some())) }
            }
        } } }
        @if others > 0 { p.hush { (say!(v, "and {others} more")) } }
    }
}

fn standing(v: &PageRequest, source: &RecoveringSource, is_over: bool) -> Html {
    match source.stage {
        Some(GroupStage::Ended { failed: 0 }) if source.is_corrupted => {
            state(StatusColor::Warn, say!(v, "Partly damaged"))
        }
        Some(GroupStage::Ended { failed: 0 }) if source.bytes.is_none() => {
            state(StatusColor::Good, say!(v, "Partly restored"))
        }
        Some(GroupStage::Ended { failed: 0 }) => state(StatusColor::Good, say!(v, "Ready to use")),
        Some(GroupStage::Ended { .. }) => state(StatusColor::Warn, say!(v, "Incomplete")),
        _ if is_over => state(StatusColor::Bad, say!(v, "Not restored")),
        Some(GroupStage::Begun) => state(StatusColor::Plain, say!(v, "Being restored")),
        None => state(StatusColor::Plain, say!(v, "Waiting")),
    }
}
