//! `files/versions`: each content that one file has had.

use actix_web::get;
use actix_web::web::{Data, ReqData};
use maud::{Html, html};
use zoneward_http::api::queries::files::versions::{self as queries, VersionView, VersionsView};
use zoneward_http::api::{Api, PAGE};
use zoneward_ops::errors::typed;
use zoneward_ops::text::units::bytes;

use super::rows::{fitting, html_len};
use super::{being_read, owner_only, parted, restore_command};
use crate::access::signed_in::SignedIn;
use crate::restores::new::{put_back_button, put_back_effect, put_back_form};
use crate::visit::{TIMEOUT, encoded};
use crate::widgets::addresses::{self, of_version};
use crate::widgets::form::{Fields, exact};
use crate::widgets::parts::{StatusColor, back, command, heading, moment_warnings, name, state};
use crate::{MenuEntry, Page, PageRequest, PageResult};

pub fn address(path: &str) -> String {
    format!("files/versions?of={}", encoded(path))
}

pub fn download_address(path: &str, on: impl ToString) -> String {
    of_version("content", path, on)
}

#[get("/files/versions")]
pub async fn versions(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    let of = exact(&fields, "of").unwrap_or_default();
    let cursor = exact(&fields, "before");
    let view = queries::versions((&api, &own.share()), (of.as_str(), true), (cursor.as_deref(), PAGE), TIMEOUT).await?;
    v.show(&api, page(&v, &view)).await
}

pub fn page(v: &PageRequest, f: &VersionsView) -> Page {
    let (above, last) = parted(&f.path);
    let first = html! {
        (name(last))
        @match (f.reading, f.versions) {
            (Some(_), _) | (_, 0) => {},
            (_, 1) => (say!(v, " has one version")),
            (_, n) => (say!(v, " has {n} versions")),
        }
    };
    let second = match &f.put_back_on {
        Some(device) => put_back_effect(v, device),
        None => {
            html! { (say!(v, "Download a version, or restore it to a new folder. Nothing is overwritten.")) }
        }
    };
    let top = html! {
        (back(v, &format!("files?at={}", encoded(above)), name(above))) (heading(first, second))
        (put_back_form(v, &format!("path={}", encoded(&f.path))))
    };
    let list = f.reading.map_or_else(|| list(v, f, html_len(&top)), |reading| being_read(v, reading));
    // Listing recovery points queries the targets, so such a page is live only until it has its answer.
    let is_live = f.reading.is_some() || f.moments_kept_s.is_none();
    let body = html! { (top) section #list data-live[is_live] { (list) } };
    Page::new(MenuEntry::Files, last, body).busy(f.reading.is_some())
}

fn list(v: &PageRequest, f: &VersionsView, taken: usize) -> Html {
    let rows = fitting(f.items.iter().map(|version| row(v, f, version)), taken + 2 * encoded(&f.path).len());
    let last_shown = if rows.len() < f.items.len() { f.items.get(rows.len().wrapping_sub(1)) } else { None };
    let next = last_shown.map(|version| version.cursor.clone()).or_else(|| f.next.clone());
    let shut = f.items.iter().find(|version| version.hindrance == Some("owner_only"));
    html! {
        @if let Some(version) = shut {
            (owner_only(v, say!(v, "The owner’s key is required to open this file"), restore_command(v, version.last.seq, &f.path)))
        } @else if f.closed > 0 {
            @let backups = v.many(f.closed as u64, "checkpoint", "checkpoints");
            (owner_only(v, say!(v, "The owner’s key is required to view the file names in {backups}"),
                command(v, t!("zoneward --with-owner-key versions {}", typed(&f.path)))))
        }
        (crate::alarm::notices(v, &f.alarms))
        (moment_warnings(v, &[], &f.doubts))
        @if !rows.is_empty() {
            table.versions {
                thead { tr {
                    th scope="col" { (say!(v, "Last modified")) }
                    th.wide scope="col" { (say!(v, "In backups")) }
                    th.wide scope="col" { (say!(v, "Size")) }
                    td {}
                } }
                tbody { @for row in rows { (row) } }
            }
        }
        @if let Some(next) = next { p { a href=(v.to(format!("{}&before={next}", address(&f.path)))) { (say!(v, "Older versions ›")) } } }
    }
}

fn row(v: &PageRequest, f: &VersionsView, version: &VersionView) -> Html {
    let from = v.when(&version.first.started);
    let to = v.when(&version.last.started);
    let span = if let Some(moment) = &version.moment {
        say!(v, "Recovery point from {time}", time = v.second(&moment.at))
    } else if from == to {
        zoneward_ops::i18n::capital(&from)
    } else {
        say!(v, "From {from} to {to}")
    };
    let Some(file) = &version.file else {
        let why = if version.left_out { say!(v, "Not backed up") } else { say!(v, "The file was deleted") };
        return html! { tr.gone { th scope="row" { (why) span.hush.narrow { (span) } } td.wide { (span) } td.wide {} td {} } };
    };
    let size = match (file.size, &file.link) {
        (Some(size), _) => html! { (bytes(size)) },
        (_, Some(link)) => html! { "→ " (name(link)) },
        _ if file.is_folder() => html! { (say!(v, "Folder")) },
        _ => html! {},
    };
    html! {
        tr {
            th scope="row" {
                @if version.hindrance.is_none() { @if let Some(picture) = super::grid::thumbnail(v, file, &on(version)) { (picture) } }
                @if let Some(changed) = &file.changed { strong { (v.moment(changed)) } }
                span.hush.narrow { (size) }
                span.hush.narrow { (say!(v, "In backups: ")) (span) }
                span.hush.narrow { (kept(v, f, version)) }
                (earlier(v, f, version))
                @if version.suspect { div { (state(StatusColor::Warn, say!(v, "Newer than the last known good state"))) } }
                @if version.unsteady { span.hush { (say!(v, "The file changed during the backup and may be incomplete")) } }
            }
            td.wide { (span) div.hush { (kept(v, f, version)) } }
            td.wide.number[file.size.is_some()] { (size) }
            td { (actions(v, f, version, file.kind == "file")) }
        }
    }
}

/// The link to the versions that share a row.
fn earlier(v: &PageRequest, f: &VersionsView, version: &VersionView) -> Html {
    let Some(moment) = &version.moment else { return html! {} };
    let Some(cursor) = &moment.earlier_cursor else { return html! {} };
    let count = v.many(moment.earlier as u64, "earlier version", "earlier versions");
    let label = say!(v, "{count} since {time}", time = v.when(&moment.since));
    html! { div.hush { a href=(v.to(format!("{}&before={cursor}", address(&f.path)))) { (label) } } }
}

fn kept(v: &PageRequest, f: &VersionsView, version: &VersionView) -> String {
    if version.moment.is_some()
        && let Some(seconds) = f.moments_kept_s
    {
        return say!(v, "Recovery points are kept for {long}", long = v.span(seconds.into()));
    }
    match (version.kept, version.kept_until.as_ref().map(|until| v.day(until))) {
        (Some("forgotten"), Some(day)) => say!(v, "Marked for deletion, kept until {day}"),
        (_, Some(day)) => say!(v, "Kept at least until {day}"),
        (Some("until_replaced"), _) => say!(v, "Kept until newer checkpoints replace it"),
        (Some("while_newest"), _) => say!(v, "Kept as long as it is the newest"),
        _ => say!(v, "Kept indefinitely"),
    }
}

fn on(version: &VersionView) -> String {
    version.moment.as_ref().map_or_else(|| version.last.seq.to_string(), |moment| moment.at.clone())
}

fn actions(v: &PageRequest, f: &VersionsView, version: &VersionView, is_file: bool) -> Html {
    let on = on(version);
    let path = &f.path;
    let buttons = html! {
        div.row {
            @if f.put_back_on.is_some() { (put_back_button(v, &on, true)) }
            @if is_file { a.button.quiet.small href=(v.to(of_version("preview", path, &on))) { (say!(v, "Preview")) } }
            @if is_file { a.button.quiet.small href=(v.to(download_address(path, &on))) { (say!(v, "Download")) } }
            @if v.is_owner() { a.button.quiet.small href=(v.to(addresses::new_restore(&on, path))) { (say!(v, "Restore")) } }
        }
    };
    match version.hindrance {
        Some("away") => state(
            StatusColor::Warn,
            html! {
                (say!(v, "This version is unavailable: "))
                (name(version.targets.join(", ")))
                @if version.targets.len() == 1 { (say!(v, " is offline")) } @else { (say!(v, " are offline")) }
            },
        ),
        // One wrong byte damages a copy, but only the files next to it.
        Some("lost") => html! {
            (state(StatusColor::Bad, say!(v, "Its copies are damaged or lost, so a restore may fail")))
            (buttons)
        },
        Some(_) => html! {},
        None => buttons,
    }
}
