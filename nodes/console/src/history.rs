//! The versions of one source, and the files that changed in one of them.

use actix_web::web::{Data, Path, ReqData};
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_http::api::Api;
use zoneward_http::api::actions::retention::undelete_version;
use zoneward_http::api::protocol::pagination::PageParams;
use zoneward_http::api::queries::history::{
    self as queries, ChangedFileView, HistoryView, LossView, SourceVersionView, VersionChangesView,
};
use zoneward_ops::Caller;
use zoneward_ops::text::units::{bytes, count};

use crate::access::signed_in::SignedIn;
use crate::files::{being_read, breakable, fitting, html_len, versions};
use crate::visit::{TIMEOUT, encoded};
use crate::widgets::addresses;
use crate::widgets::form::{Fields, exact};
use crate::widgets::parts::{self, StatusColor, back, heading, name, named, state};
use crate::{MenuEntry, Page, PageRequest, PageResult};

/// Versions on one page, and sources in a list of losses.
const ROWS_MAX: usize = 40;

#[get("/sources/{id}/history")]
pub async fn show(
    api: Data<Api>,
    v: PageRequest,
    own: ReqData<SignedIn>,
    id: Path<String>,
    fields: Fields,
) -> PageResult {
    let share = own.share();
    let paging = PageParams { cursor: exact(&fields, "after"), ..PageParams::default() };
    let page = match exact(&fields, "version") {
        Some(version) => changes_page(&v, &queries::changes((&api, &share), (&id, &version), paging, TIMEOUT).await?),
        None => {
            page(&v, &queries::versions((&api, &share), &id, PageParams { limit: Some(ROWS_MAX), ..paging }).await?)
        }
    };
    v.show(&api, page).await
}

#[post("/sources/{id}/history")]
pub async fn undelete(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    undelete_version(&api, Caller::Browser, &id, &fields.text("version")).await?;
    Ok(v.redirect(addresses::history(&id)))
}

fn changes_address(source: &str, seq: u64) -> String {
    format!("{}?version={seq}", addresses::history(source))
}

fn page(v: &PageRequest, h: &HistoryView) -> Page {
    let second = match (h.items.is_empty(), h.removed) {
        (true, _) => say!(v, "This source has not been backed up yet."),
        (_, true) => say!(v, "This source is no longer backed up. Open a version to see which files changed."),
        _ => say!(v, "Each backup of this source is a version. Open one to see which files changed."),
    };
    let body = html! {
        (back(v, &format!("files?at={}", encoded(&h.name)), say!(v, "Browse its files")))
        (heading(named(say!(v, "Versions of @"), &[&h.name]), second))
        section #list data-live {
            @if !h.items.is_empty() { table {
                thead { tr {
                    th scope="col" { (say!(v, "Version")) }
                    th.wide scope="col" { (say!(v, "New")) }
                    th.wide scope="col" { (say!(v, "Modified")) }
                    th.wide scope="col" { (say!(v, "Deleted")) }
                    th scope="col" { (say!(v, "Data added")) }
                } }
                tbody { @for version in &h.items { (row(v, &h.source, version)) } }
            } }
            @if let Some(next) = &h.next {
                p { a rel="next" href=(v.to(format!("{}?after={next}", addresses::history(&h.source)))) { (say!(v, "Older versions ›")) } }
            }
        }
    };
    Page::new(MenuEntry::Files, say!(v, "Version history"), body)
}

fn row(v: &PageRequest, source: &str, version: &SourceVersionView) -> Html {
    let figures = [version.new_files, version.changed_files, version.removed].map(count);
    html! { tr {
        th scope="row" {
            a href=(v.to(changes_address(source, version.seq))) { (v.moment(&version.time)) }
            span.hush { (say!(v, "Version {n}", n = version.seq)) " · " (v.many(version.files, "file", "files")) " · " span.nowrap { (bytes(version.bytes)) } }
            span.hush.narrow { (say!(v, "{new} new, {changed} changed, {deleted} deleted", new = figures[0], changed = figures[1], deleted = figures[2])) }
            (keeping(v, source, version))
        }
        @for figure in &figures { td.wide.number { (figure) } }
        td.number { (bytes(version.new_bytes)) }
    } }
}

fn keeping(v: &PageRequest, source: &str, version: &SourceVersionView) -> Html {
    html! {
        @if version.forgotten.is_some() { div.row {
            (state(StatusColor::Warn, say!(v, "Marked for deletion")))
            @if v.is_owner() { (parts::post(v, &addresses::history(source), say!(v, "Undelete"), true, &[("version", &version.checkpoint)])) }
        } } @else if version.reasons.is_empty() {
            span.hush { (say!(v, "The retention policy no longer keeps it")) }
        }
    }
}

fn changes_page(v: &PageRequest, c: &VersionChangesView) -> Page {
    let seq = c.version.seq;
    let title = say!(v, "Changes in version {seq}");
    let when = v.when(&c.version.time);
    let second = match &c.previous {
        Some(previous) => say!(v, "@ was backed up {when}. It is compared with version {n}.", n = previous.seq),
        None => say!(v, "@ was backed up {when}. This is its oldest version, so everything is listed as new."),
    };
    let top = html! {
        (back(v, &addresses::history(&c.source), say!(v, "Version history")))
        (heading(&title, named(second, &[&c.name])))
        p { a.button.quiet href=(v.to(format!("files?at={}&on={seq}", encoded(&c.name)))) { (say!(v, "Browse this version")) } }
    };
    let rows = fitting(c.items.iter().map(|file| change_row(v, c, file)), html_len(&top));
    let last_shown = if rows.len() < c.items.len() { c.items.get(rows.len().wrapping_sub(1)) } else { None };
    let next = last_shown.map(|file| &file.path).or(c.next.as_ref());
    let is_reading = c.reading.is_some();
    let body = html! {
        (top)
        section #list data-live[is_reading] {
            @if let Some(reading) = c.reading { (being_read(v, reading)) }
            @else if rows.is_empty() { p.card { (say!(v, "No files changed.")) } }
            @else { table {
                thead { tr { th scope="col" { (say!(v, "Name")) } th scope="col" { (say!(v, "Size")) } } }
                tbody { @for row in &rows { (row) } }
            } }
            @if let Some(next) = next {
                p { a rel="next" href=(v.to(format!("{}&after={}", changes_address(&c.source, seq), encoded(next)))) { (say!(v, "Next page ›")) } }
            }
        }
    };
    Page { still: !is_reading, ..Page::new(MenuEntry::Files, title, body).busy(is_reading) }
}

fn change_row(v: &PageRequest, c: &VersionChangesView, file: &ChangedFileView) -> Html {
    let inside = file.path.strip_prefix(&c.name).map(|rest| rest.trim_start_matches('/'));
    let shown = inside.filter(|rest| !rest.is_empty()).unwrap_or(&file.path);
    html! { tr {
        th scope="row" {
            @if file.kind == "dir" { (name(breakable(&format!("{shown}/")))) } @else { a href=(v.to(versions::address(&file.path))) { (name(breakable(shown))) } }
            span.hush { @match file.change {
                "new" => (say!(v, "New")),
                "gone" => (say!(v, "Deleted")),
                "metadata" => (say!(v, "Only its time, owner or permissions changed")),
                _ => (say!(v, "Modified")),
            } }
        }
        td.number { @if let Some(size) = file.size { (bytes(size)) } }
    } }
}

/// The sources that lose versions.
pub fn losses(v: &PageRequest, all: &[LossView]) -> Html {
    html! { @if !all.is_empty() {
        table { tbody { @for loss in all.iter().take(ROWS_MAX) { tr { th scope="row" {
            a href=(v.to(addresses::history(&loss.id))) { (name(breakable(&loss.name))) }
            span.hush { (say!(v, "Loses {versions}, keeps {left}", versions = v.many(loss.versions.len() as u64, "version", "versions"), left = loss.left)) }
        } } } } }
        @if all.len() > ROWS_MAX { p.hush { (say!(v, "and {n} more", n = all.len() - ROWS_MAX)) } }
    } }
}

#[cfg(test)]
pub fn examples() -> Vec<crate::Example> {
    use zoneward_http::api::queries::files::CheckpointLabel;

    use crate::tests::hours_ago;

    const NAME: &str = "/home/ann/Documents";

    fn version(seq: u64) -> SourceVersionView {
        SourceVersionView {
            seq,
            checkpoint: format!("{seq:032}"),
            time: hours_ago(7.5 + 24.0 * (50 - seq) as f64),
            files: 12_000 + seq,
            bytes: 412 << 20,
            new_files: seq % 7,
            changed_files: seq % 4,
            removed: seq % 3,
            new_bytes: (seq % 9) << 19,
            reasons: if matches!(seq, 47 | 48) { Vec::new() } else { vec!["daily"] },
            forgotten: (seq == 47).then(|| hours_ago(2.0)),
            ..SourceVersionView::default()
        }
    }
    fn list(v: &PageRequest, len: usize) -> Page {
        let items = (1..=50).rev().take(len).map(version).collect();
        let next = (len > 0).then(|| (51 - len).to_string());
        page(v, &HistoryView { source: "1".repeat(32), name: NAME.into(), items, next, ..HistoryView::default() })
    }
    fn changes() -> VersionChangesView {
        let file = |inside: &str, change, size: Option<u64>| ChangedFileView {
            path: format!("{NAME}/{inside}"),
            change,
            kind: if size.is_some() { "file" } else { "dir" },
            size,
        };
        VersionChangesView {
            source: "1".into(),
            name: NAME.into(),
            version: version(50),
            previous: Some(CheckpointLabel { seq: 49, ..CheckpointLabel::default() }),
            items: vec![
                file("Scans/2026/December", "new", None),
                file("Scans/2026/December/insurance-contract-signed-by-both.pdf", "new", Some(2_950_000)),
                file("budget 2027.ods", "metadata", Some(48_211)),
                file("thesis.odt", "content", Some(3_412_880)),
                file("旅行计划.md", "gone", Some(2_113)),
            ],
            ..VersionChangesView::default()
        }
    }
    let one = |name, draw| crate::Example { name, draw };
    vec![
        one("history-good", |v| list(v, 6)),
        one("history-long", |v| list(v, ROWS_MAX)),
        one("history-member", |v| list(v, 6)),
        one("history-empty", |v| list(v, 0)),
        one("history-changes", |v| changes_page(v, &changes())),
        one("history-changes-busy", |v| {
            let reading = Some(Default::default());
            changes_page(v, &VersionChangesView { reading, previous: None, items: Vec::new(), ..changes() })
        }),
    ]
}
