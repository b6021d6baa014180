//! The table of a folder or a search. It ends where the page would grow too large.

use maud::{Html, html};
use zoneward_http::api::queries::files::{FileView, FilesView};
use zoneward_ops::errors::typed;
use zoneward_ops::text::units::bytes;
use zoneward_sectors::crypto::sha256;
use zoneward_sources::kinds::shared::image::inside::InnerPath;

use super::{FilesQuery, grid, parted, versions};
use crate::PageRequest;
use crate::visit::encoded;
use crate::widgets::addresses;
use crate::widgets::parts::{Icon, command, icon, name, on_devices};

/// Bytes of a page's content, so that it stays under 60 KB with its frame.
const CONTENT_MAX: usize = 52_000;

/// As many rows as fit beside `taken` bytes, and at least one.
pub fn fitting(rows: impl Iterator<Item = Html>, mut taken: usize) -> Vec<Html> {
    let fits = |(i, row): &(usize, Html)| {
        taken += html_len(row);
        *i == 0 || taken <= CONTENT_MAX
    };
    rows.enumerate().take_while(fits).map(|(_, row)| row).collect()
}

pub fn html_len(html: &Html) -> usize {
    html.clone().into_string().len()
}

pub fn list(v: &PageRequest, a: &FilesQuery, f: &FilesView, seq: u64, taken: usize) -> Html {
    let is_grid = grid::is_wanted(a, f);
    let is_shared = |on: &String| f.items.iter().all(|file| version(a, file, seq) == *on);
    let is_whole_loss = is_grid && a.only_deleted && !a.is_further;
    let before_loss =
        if is_whole_loss { f.items.first().map(|file| version(a, file, seq)).filter(is_shared) } else { None };
    let draw =
        |file| if is_grid { grid::tile(v, a, f, file, seq, before_loss.is_some()) } else { row(v, a, f, file, seq) };
    // The links around the table name the folder up to six times.
    let rows = fitting(f.items.iter().map(draw), taken + 6 * encoded(&a.at).len());
    let last_shown = if rows.len() < f.items.len() { f.items.get(rows.len().wrapping_sub(1)) } else { None };
    let next = last_shown.map(|file| &file.cursor).or(f.next.as_ref());
    let mut rows: Vec<_> = f.items.iter().zip(rows).collect();
    // Only a folder that fits on one page can be sorted as people expect it.
    if a.q.is_empty() && next.is_none() && !a.is_further {
        rows.sort_by_cached_key(|(file, _)| (!file.is_folder(), file.path.to_lowercase()));
    }
    let can_restore = (f.owner_only.is_empty() || !a.q.is_empty()) && !a.is_in_image();
    let on = before_loss.clone().unwrap_or_else(|| a.shown(seq));
    html! {
        @if rows.is_empty() { (nothing(v, a, f)) } @else {
            form.stack action=(v.to("restores/new")) {
                @if is_grid { ul.tiles { @for (_, tile) in &rows { (tile) } } (grid::lacking(v, f)) } @else { table.files {
                    thead { tr {
                        td {}
                        th scope="col" { (say!(v, "Name")) }
                        th scope="col" { (say!(v, "Size")) }
                        th.wide scope="col" { (say!(v, "Last modified")) }
                        th.wide scope="col" { (say!(v, "Versions")) }
                        td.wide {}
                    } }
                    tbody { @for (_, row) in &rows { (row) } }
                } }
                input type="hidden" name="on" value=(on);
                input type="hidden" name="in" value=(a.prefix());
                @if can_restore && rows.iter().any(|(file, _)| (file.last_seen.is_none() || before_loss.is_some()) && !file.owner_only) {
                    div.row.ticked {
                        button { (say!(v, "Restore selected")) }
                        @if a.q.is_empty() && a.at != "/" && before_loss.is_none() {
                            a.button.quiet href=(v.to(addresses::new_restore(a.shown(seq), &a.at))) { (say!(v, "Restore the whole folder")) }
                            a.button.quiet href=(v.to(addresses::of_version("parts", &a.at, a.shown(seq)))) { (say!(v, "Download folder as ZIP")) }
                        }
                    }
                }
            }
        }
        @if a.is_in_image() && !rows.is_empty() {
            @if InnerPath::below_image(a.at.as_bytes()).is_some() {
                p.hush { (say!(v, "These files are in a disk image. Download them one at a time, or restore the \
                     whole folder with this command:")) }
                (command(v, t!("zoneward restore {seq}:{} --to restored", typed(&a.at))))
            } @else {
                p.hush { (say!(v, "Each number is a partition of this disk. Open one to see its files.")) }
            }
        }
        @if !a.q.is_empty() && (f.more || next.is_some()) {
            p.hush { (say!(v, "Showing the first {n} results. Enter more of the name to find others.", n = rows.len())) }
        } @else if next.is_some() || a.is_further {
            @let here = (FilesQuery { on: (!a.moments).then_some(seq), is_grid: if is_grid { Some(true) } else { a.is_grid }, ..a.clone() }).address();
            nav.row aria-label=(say!(v, "Pages of this folder")) {
                @if a.is_further { a href=(v.to(&here)) { (say!(v, "‹ First page")) } }
                @if let Some(next) = next { a rel="next" href=(v.to(format!("{here}&after={}", encoded(next)))) { (say!(v, "Next page ›")) } }
            }
        }
    }
}

fn nothing(v: &PageRequest, a: &FilesQuery, f: &FilesView) -> Html {
    html! {
        @if a.q.contains(['*', '/']) {
            p.card { (say!(v, "A pattern must match the entire name. Try adding * at each end.")) }
        } @else if !a.q.is_empty() {
            p.card { (say!(v, "Try a shorter part of the name. The search ignores case and accents.")) }
        } @else if a.only_deleted {
            p.card { (say!(v, "No deleted files were found in this folder's backups. Files deleted after the last \
                 backup are still listed with the other files.")) }
        } @else if f.this.is_some() && f.owner_only.is_empty() {
            p.card { (say!(v, "This folder is empty.")) }
        } @else if f.owner_only.is_empty() {
            p.card { (say!(v, "This folder is not in this checkpoint.")) }
        }
    }
}

/// The page that an entry leads to.
pub fn address(a: &FilesQuery, file: &FileView, seq: u64) -> String {
    // A user who chose a time wants that version, not a list of all.
    let is_moment = a.time.is_some() && InnerPath::parse(file.path.as_bytes()).is_none();
    if is_moment && file.kind == "file" {
        addresses::of_version("preview", &file.path, a.shown(seq))
    } else if a.is_in_image() && file.kind == "file" {
        versions::download_address(&file.path, a.shown(seq))
    } else if file.is_folder() || (InnerPath::parse(file.path.as_bytes()).is_some() && !file.owner_only) {
        a.holding(file).folder(&file.path).address()
    } else {
        versions::address(&file.path)
    }
}

/// The parameter `on` for the content of an entry.
pub fn version(a: &FilesQuery, file: &FileView, seq: u64) -> String {
    a.holding(file).shown(file.last_seen.as_ref().map_or(seq, |seen| seen.seq))
}

fn row(v: &PageRequest, a: &FilesQuery, f: &FilesView, file: &FileView, seq: u64) -> Html {
    let inside = file.path.strip_prefix(&a.prefix()).unwrap_or(&file.path);
    let (above, last) = parted(&file.path);
    let then = a.holding(file);
    let address = address(a, file, seq);
    let is_open = !file.owner_only;
    let count_id = format!("n{:.8}", sha256(&[file.path.as_bytes()]).to_string());
    html! {
        tr class=[file.last_seen.as_ref().map(|_| "gone")] {
            td { @if is_open && file.last_seen.is_none() && !a.is_in_image() { input type="checkbox" name="path" value=(inside) aria-label=(inside) translate="no"; } }
            th scope="row" {
                a class=[file.is_folder().then_some("folder")] href=(v.to(&address)) translate="no" {
                    (icon(if file.is_folder() { Icon::Folder } else { Icon::File }))
                    span { (breakable(if a.q.is_empty() { inside } else { last })) }
                }
                @if !a.q.is_empty() { span.hush { a href=(v.to(then.folder(above).address())) translate="no" { (breakable(above)) } (on_devices(v, &file.devices)) } }
                @else if !file.devices.is_empty() { span.hush { (name(file.devices.join(", "))) } }
                @if let Some(link) = &file.link { span.hush { "→ " (name(link)) } }
                @if let Some(day) = file.last_seen.as_ref().map(|seen| v.day(file.last_moment.as_ref().unwrap_or(&seen.started))) {
                    span.hush {
                        @if file.left_out { (say!(v, "No longer backed up, last seen ")) }
                        @else { (say!(v, "Deleted, last seen ")) }
                        span.nowrap { (day) }
                        @if is_open { (say!(v, ". ")) a.nowrap href=(v.to(&address)) { (say!(v, "Restore options")) } }
                    }
                }
                @if file.owner_only && (f.owner_only.is_empty() || !a.q.is_empty()) { span.hush { (say!(v, "Requires the owner’s key")) } }
            }
            td { @if let Some(size) = file.size { (bytes(size)) } }
            td.wide { @if let Some(changed) = &file.changed { (v.moment(changed)) } }
            td.wide id=(count_id) data-live[f.counting] { @if let Some(n) = file.versions { (n) } @else if f.counting && !file.is_folder() { "…" } }
            td.wide { @if is_open && file.kind == "file" { (download(v, &file.path, &version(a, file, seq))) } }
        }
    }
}

/// A path that wraps at its slashes.
pub fn breakable(path: &str) -> Html {
    html! { @for part in path.split_inclusive('/') { (part) @if part.ends_with('/') { wbr; } } }
}

fn download(v: &PageRequest, path: &str, on: &str) -> Html {
    html! { a href=(v.to(versions::download_address(path, on))) { (say!(v, "Download")) } }
}
