//! `files`: a folder at one point in time, or search hits.
//!
//! The list is live only until it has loaded. A new backup must not clear what a person has ticked.

pub mod archive;
pub mod content_preview;
#[cfg(test)]
mod examples;
mod grid;
mod rows;
pub mod versions;

use std::time::Duration;

use actix_web::get;
use actix_web::web::{Data, ReqData};
use maud::{Html, html};
use zoneward_http::api::download::download;
use zoneward_http::api::queries::files as queries;
use zoneward_http::api::queries::files::{BrowseOptions, FileJobPending, FileView, FilesView};
use zoneward_http::api::{Api, PAGE, Problem};
use zoneward_model::sources::names::SourceName;
use zoneward_ops::errors::typed;
use zoneward_sources::kinds::shared::image::inside::InnerPath;

use super::visit::{TIMEOUT, encoded};
use super::{MenuEntry, Page, PageRequest, PageResult};
use crate::access::signed_in::SignedIn;
use crate::widgets::addresses;
use crate::widgets::form::{Fields, exact};
use crate::widgets::parts::{StatusColor, callout, command, english_sentence, moment_warnings, name, warnings};

#[cfg(test)]
pub use self::examples::examples;

pub use self::rows::{breakable, fitting, html_len};

/// How long a page waits for the numbers of versions. Later ones are filled in.
const COUNT_TIMEOUT: Duration = Duration::from_millis(25);
/// Folders above this one that are linked.
const CRUMBS_MAX: usize = 6;

#[derive(Clone, Debug, Default)]
struct FilesQuery {
    /// The folder; `/` is the top.
    at: String,
    /// The text of a search.
    q: String,
    /// The number of a chosen checkpoint. Without one, links lead to the newest.
    on: Option<u64>,
    /// A chosen time, in RFC 3339. It overrides `on`.
    time: Option<String>,
    deleted: bool,
    only_deleted: bool,
    /// The visitor's choice between the grid and the table.
    is_grid: Option<bool>,
    /// Continuous folders are shown at their newest recovery point.
    moments: bool,
    /// It is not the first page of its folder.
    is_further: bool,
}

impl FilesQuery {
    /// The parameter `on` of links.
    fn chosen(&self) -> Option<String> {
        self.time.clone().or(self.on.map(|seq| seq.to_string()))
    }

    /// The same for a page that shows this checkpoint.
    fn shown(&self, seq: u64) -> String {
        self.time.clone().unwrap_or_else(|| if self.moments { "latest".into() } else { seq.to_string() })
    }

    fn address(&self) -> String {
        let place =
            if self.q.is_empty() { format!("at={}", encoded(&self.at)) } else { format!("q={}", encoded(&self.q)) };
        let on = self.chosen().map(|on| format!("&on={}", encoded(on))).unwrap_or_default();
        let deleted = match self.deleted {
            true if self.only_deleted => "&deleted=only",
            true => "&deleted",
            false => "",
        };
        let view = self.is_grid.map_or("", |is_grid| if is_grid { "&view=grid" } else { "&view=list" });
        format!("files?{place}{on}{deleted}{view}")
    }

    fn folder(&self, at: &str) -> Self {
        let deleted = self.deleted && self.q.is_empty();
        Self { at: at.to_owned(), q: String::new(), deleted, only_deleted: false, is_grid: None, ..self.clone() }
    }

    fn with_on(&self, on: Option<u64>) -> Self {
        Self { on, time: None, moments: false, ..self.clone() }
    }

    /// The state in which an entry of this page is there.
    fn holding(&self, file: &FileView) -> Self {
        match (&file.last_moment, &file.last_seen) {
            (Some(time), _) => Self { time: Some(time.clone()), deleted: false, ..self.with_on(None) },
            (None, Some(seen)) => self.with_on(Some(seen.seq)),
            (None, None) => self.clone(),
        }
    }

    /// The folder is a stored image, or is in one. No catalog knows the files there.
    fn is_in_image(&self) -> bool {
        self.q.is_empty() && InnerPath::parse(self.at.as_bytes()).is_some()
    }

    /// The beginning of each path in the list.
    fn prefix(&self) -> String {
        if self.at == "/" || !self.q.is_empty() { String::new() } else { format!("{}/", self.at) }
    }
}

/// The parent folder of a path, and its last component.
pub fn parted(path: &str) -> (&str, &str) {
    let is_scheme = |above: &str| SourceName::parse(path.as_bytes()).has_scheme() && !above.contains("//");
    match path.rsplit_once('/') {
        Some(("", last)) if !last.is_empty() => ("/", last),
        Some((above, last)) if !is_scheme(above) && !last.is_empty() => (above, last),
        _ => ("/", path),
    }
}

fn manner(v: &PageRequest, own: &SignedIn, fields: &Fields) -> Result<BrowseOptions, Problem> {
    let end_of = |day: String| day.parse::<jiff::civil::Date>()?.tomorrow()?.to_zoned_datetime(v.time_zone.clone());
    let end =
        exact(fields, "day").map(end_of).transpose().map_err(|_| Problem::value("day", "a date such as 2026-12-18"))?;
    let before_ms = end.map(|end| end.timestamp().as_millisecond().max(0).unsigned_abs());
    Ok(BrowseOptions {
        share: own.share(),
        // Without `on`, the page has the newest recovery points too, and reads only their names.
        on: exact(fields, "on").filter(|on| on != "latest"),
        before_ms,
        deleted: fields.has("deleted"),
        only_deleted: fields.text("deleted") == "only",
        moments: true,
        timeouts: (TIMEOUT, COUNT_TIMEOUT),
    })
}

#[get("/files")]
pub async fn files(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    let mut manner = manner(&v, &own, &fields)?;
    let q = fields.text("q");
    let cursor = exact(&fields, "after");
    let at = queries::shown_here(&api, &exact(&fields, "at").unwrap_or_else(|| "/".into()))?;
    let view = match q.as_str() {
        "" => queries::folder(&api, &at, (cursor.as_deref(), PAGE), &manner).await?,
        q if q.bytes().all(|b| b == b'/') => return Ok(v.redirect("files")),
        q => match search(&api, q, &mut manner).await {
            Err(problem) if problem.errors.iter().any(|e| e.pointer == "q") => {
                let asked = FilesQuery { q: q.to_owned(), ..FilesQuery::default() };
                return v.show(&api, unsearchable(&v, &asked, &problem).status(problem.status)).await;
            }
            view => view?,
        },
    };
    if view.this.as_ref().is_some_and(|this| !this.is_folder()) {
        let around = FilesQuery { on: view.on.map(|on| on.seq), ..FilesQuery::default() }.folder(parted(&at).0);
        return Ok(v.redirect(if around.is_in_image() { around.address() } else { versions::address(&at) }));
    }
    let is_chosen = manner.on.is_some() || manner.before_ms.is_some();
    let on = if is_chosen { view.on.as_ref().map(|on| on.seq) } else { None };
    let time = view.time.clone();
    let asked = FilesQuery {
        at,
        q,
        on,
        time,
        deleted: manner.deleted,
        only_deleted: manner.only_deleted,
        is_grid: exact(&fields, "view").map(|view| view == "grid"),
        moments: view.moments,
        is_further: cursor.is_some(),
    };
    v.show(&api, page(&v, &asked, &view)).await
}

/// A name that the backup lacks is probably that of a deleted file, so the search goes on in earlier ones.
async fn search(api: &Data<Api>, q: &str, manner: &mut BrowseOptions) -> Result<FilesView, Problem> {
    let view = queries::search(api, q, manner).await?;
    if manner.deleted || view.time.is_some() || view.reading.is_some() || !view.items.is_empty() {
        return Ok(view);
    }
    manner.deleted = true;
    queries::search(api, q, manner).await
}

#[get("/files/content")]
pub async fn content(api: Data<Api>, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    download((&api, &own.share()), &exact(&fields, "of").unwrap_or_default(), exact(&fields, "on").as_deref()).await
}

fn page(v: &PageRequest, a: &FilesQuery, f: &FilesView) -> Page {
    let waits = f.on.is_none() || f.reading.is_some();
    let top = html! {
        @if a.q.is_empty() && a.at != "/" { (crumbs(v, a)) }
        @if !a.q.is_empty() { (crate::widgets::parts::back(v, &a.folder("/").address(), say!(v, "All files"))) }
        div #heading .heading data-live[waits] { (heading(v, a, f)) }
        div #find data-live[f.on.is_none()] { @if f.on.is_some() { (search_field(v, a)) } }
    };
    let list = match (&f.on, f.reading) {
        (None, _) if f.backing_up && v.is_owner() => {
            html! { p { a.button.quiet href=(v.to("activity")) { (say!(v, "View backup progress")) } } }
        }
        (None, _) => html! { p { a.button.quiet href=(v.to("")) { (say!(v, "Go to Overview")) } } },
        (_, Some(reading)) => being_read(v, reading),
        (Some(on), None) => {
            let above = html! {
                (super::alarm::notices(v, &f.alarms)) (warnings(v, &f.deleted_versions))
                @if v.is_owner() { @if let Some(id) = &f.database {
                    p { a.button href=(v.to(format!("sources/{id}/load"))) { (say!(v, "Restore a table or database")) } }
                } }
                div.row.views { (moments(v, a, f)) (grid::other_view(v, a, f)) }
                (continuous(v, a, f)) (closed(v, a, f, on.seq))
            };
            let below = html! { @if let Some(source) = &f.source {
                p { a href=(v.to(addresses::history(&source.id))) { (say!(v, "Version history of this source")) } }
            } };
            html! { (above) (rows::list(v, a, f, on.seq, html_len(&top) + html_len(&above) + html_len(&below))) (below) }
        }
    };
    let title = match (a.q.as_str(), a.at.as_str()) {
        ("", "/") => say!(v, "Files"),
        ("", at) => parted(at).1.to_owned(),
        (q, _) => say!(v, "Search: {q}"),
    };
    let body = html! { (top) section #list data-live[waits] { (list) } (grid::viewer(v)) };
    Page::new(MenuEntry::Files, title, body).busy(f.reading.is_some() || f.counting || (waits && f.backing_up))
}

/// A search that is too long, or whose pattern has a mistake. The field keeps the text.
fn unsearchable(v: &PageRequest, a: &FilesQuery, problem: &Problem) -> Page {
    let first = say!(v, "This search is not valid");
    let second = say!(v, "Enter words from the file name, or a pattern such as ");
    let body = html! {
        (crate::widgets::parts::back(v, "files", say!(v, "All files")))
        (crate::widgets::parts::heading(&first, html! { (second) (name("*.jpg")) }))
        (search_field(v, a))
        @for e in &problem.errors { p.card { (english_sentence(v, &e.detail)) } }
    };
    Page::new(MenuEntry::Files, first, body)
}

fn heading(v: &PageRequest, a: &FilesQuery, f: &FilesView) -> Html {
    let Some(on) = &f.on else {
        return html! {
            h1 { @if f.backing_up { (say!(v, "The first backup is running")) } @else { (say!(v, "Nothing is backed up yet")) } }
            p { (say!(v, "Your files appear here as soon as a backup finishes.")) }
        };
    };
    let when = v.when(&on.started);
    let hits = f.items.len() as u64;
    html! {
        h1 { @match (a.q.as_str(), a.at.as_str()) {
            ("", "/") => (say!(v, "Your files")),
            ("", at) => (name(parted(at).1)),
            (q, _) => {
                @if f.reading.is_some() { (say!(v, "Searching for “")) }
                @else if f.more { (say!(v, "More than {hits} names match “")) }
                @else if hits == 0 { (say!(v, "No name matches “")) }
                @else { (v.many(hits, "name matches", "names match")) (say!(v, " “")) }
                (name(q)) "”"
            },
        } }
        p { @match (a.deleted, f.later.is_none()) {
            _ if f.taken.iter().any(|taken| taken.moment) || (a.time.is_some() && f.reading.is_some()) => {
                (say!(v, "Showing the recovery point from {time}.", time = v.second(a.time.as_ref().unwrap_or(&on.started))))
                @if f.taken.iter().any(|taken| !taken.moment) { (say!(v, " Sources that are not continuous show their last checkpoint before that time.")) }
            },
            _ if a.only_deleted => (say!(v, "Showing only files that were deleted from this folder.")),
            (true, _) if a.moments => (say!(v, "Showing the latest saved state, plus deleted files from all checkpoints and recovery points.")),
            _ if a.moments => (say!(v, "Showing the latest saved state: the newest checkpoint, created {when}, plus \
                 the changes recorded since.")),
            _ if f.too_early => (say!(v, "No checkpoint is that old. Showing the oldest one, created {when}.")),
            (true, _) => (say!(v, "Showing the backup from {when}, plus deleted files from all earlier backups.")),
            (false, true) => (say!(v, "Newest backup: {when}.")),
            (false, false) => (say!(v, "Showing the backup from {when}. There are newer ones.")),
        } }
    }
}

fn crumbs(v: &PageRequest, a: &FilesQuery) -> Html {
    let above = std::iter::successors(Some(parted(&a.at).0), |at| Some(parted(at).0)).take_while(|at| *at != "/");
    let above: Vec<&str> = above.take(CRUMBS_MAX + 1).collect();
    html! {
        nav.back.crumbs aria-label=(say!(v, "Parent folders")) {
            a href=(v.to(a.folder("/").address())) { (say!(v, "All files")) }
            @if above.len() > CRUMBS_MAX { span { "…" } }
            @for at in above.iter().take(CRUMBS_MAX).rev() { a href=(v.to(a.folder(at).address())) { (name(parted(at).1)) } }
        }
    }
}

fn search_field(v: &PageRequest, a: &FilesQuery) -> Html {
    let label = say!(v, "Search by file name");
    html! {
        form.find role="search" action=(v.to("files")) {
            input type="search" name="q" value=(a.q) aria-label=(label) placeholder=(label) maxlength="80" autocapitalize="none" spellcheck="false";
            @if let Some(on) = a.chosen() { input type="hidden" name="on" value=(on); }
            button.quiet { (say!(v, "Search")) }
        }
    }
}

/// The links to other times, and to deleted files.
fn moments(v: &PageRequest, a: &FilesQuery, f: &FilesView) -> Html {
    let link = |to: FilesQuery, label: String| html! { a.button.quiet.small href=(v.to(to.address())) { (label) } };
    let toggle = if a.deleted { say!(v, "Hide deleted files") } else { say!(v, "Show deleted files") };
    let started = f.on.as_ref().and_then(|on| on.started.parse::<jiff::Timestamp>().ok());
    let day = started.map(|at| at.to_zoned_datetime(v.time_zone.clone()).date().to_string());
    // A search without hits in this backup would go on in the earlier ones again.
    let may_toggle = !a.deleted || a.q.is_empty() || f.items.iter().any(|file| file.last_seen.is_none());
    let (earlier, later) = f.source.as_ref().map_or((&f.earlier, &f.later), |source| (&source.earlier, &source.later));
    // The newest backup precedes the newest recovery point.
    let earlier = if a.moments { &f.on } else { earlier };
    let has_newer = f.later.is_some() || (a.on.is_some() && !f.continuous.is_empty());
    html! {
        @if a.time.is_some() {
            div.row { (link(a.with_on(None), say!(v, "Newest"))) }
        } @else if earlier.is_some() || f.earlier.is_some() || has_newer {
            div.row.moments {
                @if let Some(earlier) = earlier { (link(a.with_on(Some(earlier.seq)), say!(v, "‹ Earlier"))) }
                @if let Some(later) = later { (link(a.with_on(Some(later.seq)), say!(v, "Later ›"))) }
                @if has_newer { (link(a.with_on(None), say!(v, "Newest"))) }
                form.row action=(v.to("files")) {
                    @if a.q.is_empty() { input type="hidden" name="at" value=(a.at); } @else { input type="hidden" name="q" value=(a.q); }
                    @if a.deleted { input type="hidden" name="deleted"; }
                    input.small type="date" name="day" value=[day] required aria-label=(say!(v, "Day"));
                    button.quiet.small { (say!(v, "Go to date")) }
                }
                @if may_toggle && !a.is_in_image() { div.row {
                    @let is_folder = a.q.is_empty() && a.at != "/";
                    @if is_folder && a.deleted && !a.only_deleted { (link(FilesQuery { deleted: true, only_deleted: true, ..a.clone() }, say!(v, "Only deleted files"))) }
                    @if a.only_deleted { (link(FilesQuery { only_deleted: false, ..a.clone() }, say!(v, "Show other files too"))) }
                    // Among hundreds of tiles, nobody finds the deleted ones.
                    @else { (link(FilesQuery { deleted: !a.deleted, only_deleted: is_folder && !f.items.is_empty() && grid::is_wanted(a, f), ..a.clone() }, toggle)) }
                } }
            }
        }
    }
}

/// The links to recovery points between backups.
fn continuous(v: &PageRequest, a: &FilesQuery, f: &FilesView) -> Html {
    let time = a.time.as_ref().map(|time| format!("?time={}", encoded(time))).unwrap_or_default();
    html! {
        @for (id, source) in f.continuous.iter().take(CRUMBS_MAX) {
            p {
                (name(source)) (say!(v, " also has recovery points between checkpoints. "))
                a href=(v.to(addresses::moments(id) + &time)) { (say!(v, "Choose a recovery point")) }
            }
        }
        (moment_warnings(v, &f.taken, &f.doubts))
    }
}

fn closed(v: &PageRequest, a: &FilesQuery, f: &FilesView, seq: u64) -> Html {
    html! {
        @if !f.owner_only.is_empty() && a.q.is_empty() {
            @let first = match f.items.is_empty() {
                true => say!(v, "The owner’s key is required to view these file names"),
                false => say!(v, "The owner’s key is required to open these files"),
            };
            (owner_only(v, first, restore_command(v, seq, &a.at)))
        } @else if !f.owner_only.is_empty() {
            @let first = html! { (say!(v, "Not searched: ")) (name(f.owner_only.join(", "))) };
            @let pattern = if a.q.contains(['*', '/']) { a.q.clone() } else { format!("*{}*", a.q) };
            (owner_only(v, first, command(v, t!("zoneward --with-owner-key find {}", typed(&pattern)))))
        }
    }
}

pub fn restore_command(v: &PageRequest, seq: u64, path: &str) -> Html {
    html! {
        (command(v, t!("zoneward --with-owner-key restore {seq}:{} --to DIR", typed(path))))
        p.hush { (name("DIR")) (say!(v, " is the folder to restore into.")) }
    }
}

/// A note on a write-only source, with the command that opens it.
pub fn owner_only(v: &PageRequest, first: impl maud::ToHtml, command: Html) -> Html {
    callout(
        StatusColor::Warn,
        html! {
            p { strong { (first) } }
            p { (say!(v, "This source is write-only, so it needs the passphrase, which is never sent through a \
                 browser. Run this on any node of the zone:")) }
            (command)
        },
    )
}

pub fn being_read(v: &PageRequest, reading: FileJobPending) -> Html {
    html! {
        div.running {
            span #reading { (say!(v, "Loading the file list")) }
            span.number { @if let Some(percent) = reading.percent { (percent) " %" } }
            progress max="100" value=[reading.percent] aria-labelledby="reading" {}
            span.hush { (say!(v, "This is slow only the first time. This page updates automatically.")) }
            div {}
        }
    }
}
