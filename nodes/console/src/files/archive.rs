//! `files/archive` and `files/parts`: a folder as a ZIP file. A small one comes at once, and a large one as a list of
//! parts.

use std::time::Duration;

use actix_web::get;
use actix_web::web::{Data, ReqData};
use maud::{Html, html};
use zoneward_http::api::download::{self, ArchiveRequest, PART_SIZE, PartView, PartsView};
use zoneward_http::api::{Api, Problem};
use zoneward_ops::text::units::bytes;

use super::rows::fitting;
use super::{being_read, parted};
use crate::access::signed_in::SignedIn;
use crate::visit::encoded;
use crate::widgets::addresses::of_version;
use crate::widgets::form::{Fields, exact};
use crate::widgets::parts::{back, name, named};
use crate::{MenuEntry, Page, PageRequest, PageResult, alarm};

/// How long the button waits for the count, so that a small folder comes without a page in between.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The sizes of parts that the page offers.
const SIZES: [(u64, &str); 4] =
    [(500 << 20, "500 MiB"), (PART_SIZE, "2 GiB"), (10 << 30, "10 GiB"), (50 << 30, "50 GiB")];

fn number(fields: &Fields, key: &str) -> Result<Option<u64>, Problem> {
    exact(fields, key).map(|text| text.parse()).transpose().map_err(|_| Problem::value(key, "a whole number"))
}

#[get("/files/archive")]
pub async fn send(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    let of = exact(&fields, "of").unwrap_or_default();
    let on = exact(&fields, "on");
    let part = number(&fields, "part")?;
    let part_size = number(&fields, "part_size")?;
    let request = ArchiveRequest { of: &of, on: on.as_deref(), part, part_size, lang: v.lang };
    download::archive((&api, &own.share()), request).await
}

#[get("/files/parts")]
pub async fn show(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    let of = exact(&fields, "of").unwrap_or_default();
    let on = exact(&fields, "on");
    let size = number(&fields, "part_size")?;
    let view = download::parts((&api, &own.share()), &of, on.as_deref(), size, TIMEOUT).await?;
    // An automatic refresh cannot save a file, and whoever has chosen a size wants to see the result.
    if view.parts.len() == 1 && size.is_none() && !v.is_automatic {
        return Ok(v.redirect(of_version("archive", &view.of, &view.on)));
    }
    // The address must give the same parts tomorrow.
    if view.parts.len() > 1 && on.as_ref() != Some(&view.on) {
        return Ok(v.redirect(address("parts", &view, view.part_size)));
    }
    let after = number(&fields, "after")?.unwrap_or(0);
    v.show(&api, page(&v, &view, after)).await
}

fn address(page: &str, view: &PartsView, part_size: u64) -> String {
    format!("{}&part_size={part_size}", of_version(page, &view.of, &view.on))
}

/// It lists the parts after the one with the number `after`.
pub fn page(v: &PageRequest, view: &PartsView, after: u64) -> Page {
    let folder = parted(&view.of).1;
    let count = view.parts.len();
    let first = match count {
        0 | 1 => say!(v, "Download @ as ZIP"),
        _ => say!(v, "@ is split into {count} parts"),
    };
    let files = v.many(view.parts.iter().map(|part| part.files).sum(), "file", "files");
    let size = bytes(view.parts.iter().fold(0, |sum, part| part.bytes.saturating_add(sum)));
    let waits = view.reading.is_some();
    let body = html! {
        (back(v, &format!("files?at={}&on={}", encoded(&view.of), encoded(&view.on)), name(folder)))
        div #heading .heading data-live[waits] {
            h1 { (named(first, &[folder])) }
            p { @if !waits { (say!(v, "{files}, {size}, as of {when}.", when = v.when(&view.at))) } }
        }
        section #list data-live[waits] {
            @match view.reading {
                Some(reading) => (being_read(v, reading)),
                None => (list(v, view, after)),
            }
        }
    };
    Page { still: !waits, busy: waits, ..Page::new(MenuEntry::Files, folder, body) }
}

fn list(v: &PageRequest, view: &PartsView, after: u64) -> Html {
    let later = view.parts.iter().filter(|part| part.number > after);
    // The links around the table name the folder up to eight times.
    let rows = fitting(later.map(|part| row(v, view, part)), 4000 + 8 * encoded(&view.of).len());
    let last = after.saturating_add(rows.len() as u64);
    let here = address("parts", view, view.part_size);
    html! {
        (alarm::notices(v, &view.alarms))
        @if view.parts.len() > 1 {
            p { (say!(v, "Each part is a separate ZIP file. Extract them all into one folder. If a download is \
                 interrupted, download only that part again. You can download up to four at a time.")) }
        }
        table.parts {
            thead { tr {
                th scope="col" { (say!(v, "Download")) }
                th.wide scope="col" { (say!(v, "Files")) }
                th scope="col" { (say!(v, "Size")) }
            } }
            tbody { @for row in &rows { (row) } }
        }
        @if after > 0 || last < view.parts.len() as u64 {
            nav.row aria-label=(say!(v, "Pages of this list")) {
                @if after > 0 { a href=(v.to(&here)) { (say!(v, "‹ First page")) } }
                @if last < view.parts.len() as u64 { a rel="next" href=(v.to(format!("{here}&after={last}"))) { (say!(v, "Next page ›")) } }
            }
        }
        p.hush { (say!(v, "If any files are missing or were renamed, a text file next to the folder lists them.")) }
        div.row {
            span.hush { (say!(v, "Other part sizes:")) }
            @for (size, label) in SIZES {
                @if size != view.part_size { a.button.quiet.small href=(v.to(address("parts", view, size))) { (label) } }
            }
            a.button.quiet.small href=(v.to(of_version("archive", &view.of, &view.on))) { (say!(v, "All in one ZIP")) }
        }
    }
}

fn row(v: &PageRequest, view: &PartsView, part: &PartView) -> Html {
    let number = part.number;
    html! {
        tr {
            th scope="row" {
                a href=(v.to(format!("{}&part={number}", address("archive", view, view.part_size)))) { (say!(v, "Part {number}")) }
                @if part.files > 0 { span.hush { (named(say!(v, "Starts with @"), &[&part.first])) } }
            }
            td.wide.number { (zoneward_ops::text::units::count(part.files)) }
            td.number { (bytes(part.bytes)) }
        }
    }
}
