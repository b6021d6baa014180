//! `restores/new`: the chosen files, their size, and their destination.

use actix_web::web::{Data, ReqData};
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_actors::node::RunningNode;
use zoneward_actors::roles::restorer::RestoreOrder;
use zoneward_http::api::queries::files::preview::{PreviewView, into_new_folder, preview};
use zoneward_http::api::share::SourceShare;
use zoneward_http::api::{Api, Problem, actions};
use zoneward_ops::i18n::capital;
use zoneward_ops::text::units::bytes;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::RestoreId;

use super::paths;
use crate::access::signed_in::SignedIn;
use crate::files::{owner_only, parted, restore_command};
use crate::visit::{TIMEOUT, encoded};
use crate::widgets::failures;
use crate::widgets::form::{Field, Fields, exact};
use crate::widgets::parts::{StatusColor, back, callout, heading, moment_warnings, name, named, told};
use crate::{MenuEntry, Page, PageRequest, PageResult};

/// The choice, which stays in the address also when the form is sent.
#[derive(Clone)]
struct Chosen {
    on: Option<String>,
    paths: Vec<String>,
    share: SourceShare,
}

impl Chosen {
    fn of(v: &PageRequest, own: &SignedIn) -> Self {
        let query = Fields::parse(v.query.as_bytes());
        let prefix = exact(&query, "in").unwrap_or_default();
        let paths = query.all("path").map(|path| format!("{prefix}{}", String::from_utf8_lossy(path))).collect();
        Self { on: exact(&query, "on"), paths, share: own.share() }
    }

    fn ask(&self, node: &RunningNode, to: Option<&str>) -> Result<RestoreOrder, Problem> {
        into_new_folder(node, self.on.as_deref(), &self.paths, to)
    }

    async fn preview(self, api: &Data<Api>, to: Option<String>) -> Result<PreviewView, Problem> {
        let share = self.share.clone();
        preview((api, &share), move |node| self.ask(node, to.as_deref()), TIMEOUT).await
    }
}

#[get("/restores/new")]
pub async fn show(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>) -> PageResult {
    let chosen = Chosen::of(&v, &own);
    let page = if chosen.paths.is_empty() { nothing(&v) } else { page(&v, &chosen.preview(&api, None).await?, None) };
    v.show(&api, page).await
}

#[post("/restores/new")]
pub async fn start(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    let chosen = Chosen::of(&v, &own);
    let to = fields.text("to");
    // The form brings the id, so a second click starts nothing.
    let id = fields.text("id").parse().unwrap_or_else(|_| RestoreId::random());
    let sent = (chosen.clone(), to.clone());
    match actions::restores::start(&api, id, move |node| sent.0.ask(node, Some(&sent.1))).await {
        Ok(restore) => Ok(v.redirect(format!("restores/{}", restore.id))),
        Err(problem) => {
            let view = chosen.preview(&api, Some(to)).await?;
            v.show(&api, page(&v, &view, Some(&problem)).status(problem.status)).await
        }
    }
}

#[post("/restores/back")]
pub async fn put_back(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    let chosen = Chosen::of(&v, &own);
    let on = fields.text("on");
    // A second click starts nothing. Another button of the same page does.
    let form = fields.text("id").parse().unwrap_or_else(|_| RestoreId::random());
    let hash = sha256(&[b"zoneward put back\0", &form.0, on.as_bytes(), b"\0", v.query.as_bytes()]);
    let id = RestoreId(std::array::from_fn(|i| hash.0[i]));
    let restore = actions::restores::put_back((&api, &chosen.share), id, Some(&on), &chosen.paths).await?;
    let device = restore.elsewhere.map(|device| format!("?device={device}")).unwrap_or_default();
    Ok(v.redirect(format!("restores/{id}{device}")))
}

/// The form of a page's buttons that restore files in place. `query` names the files. It is outside the live parts, so
/// that its id stays.
pub fn put_back_form(v: &PageRequest, query: &str) -> Html {
    html! {
        form #put-back hidden method="post" action=(v.to(format!("restores/back?{query}"))) {
            input type="hidden" name="id" value=(RestoreId::random());
        }
    }
}

pub fn put_back_button(v: &PageRequest, on: impl ToString, is_small: bool) -> Html {
    html! { button.small[is_small] form="put-back" name="on" value=(on.to_string()) { (say!(v, "Restore in place")) } }
}

pub fn put_back_effect(v: &PageRequest, device: &str) -> Html {
    html! {
        (say!(v, "“Restore in place” restores it to its original location on ")) (name(device))
        (say!(v, ". If a newer file is there, that file is kept too."))
    }
}

pub fn nothing(v: &PageRequest) -> Page {
    let first = say!(v, "Nothing is selected");
    let second = say!(v, "Go back and select the files and folders that you want to restore.");
    let query = Fields::parse(v.query.as_bytes());
    let on = exact(&query, "on").map(|on| format!("&on={}", encoded(on))).unwrap_or_default();
    let folder = format!("files?at={}{on}", encoded(exact(&query, "in").unwrap_or_default()));
    let body = html! { (heading(&first, second)) p { a.button href=(v.to(folder)) { (say!(v, "Choose files")) } } };
    Page::new(MenuEntry::Files, first, body)
}

pub fn page(v: &PageRequest, p: &PreviewView, problem: Option<&Problem>) -> Page {
    let files = v.many(p.files, "file", "files");
    let size = if p.reading.is_some() { String::new() } else { say!(v, "{n} in total. ", n = bytes(p.bytes)) };
    let first = match p.reading {
        Some(_) => say!(v, "Counting the files …"),
        None if p.files + p.dirs == 0 => say!(v, "There is nothing here to restore"),
        None => say!(v, "Restore {files}"),
    };
    let moment = p.taken.iter().filter(|taken| taken.moment).map(|taken| &taken.at).max();
    let asked_moment = if p.reading.is_some() { p.at.as_ref() } else { None };
    let origin = match moment.or(asked_moment) {
        Some(at) => say!(v, "recovery point of {when}", when = v.second(at)),
        None => say!(v, "checkpoint of {when}", when = v.when(&p.on.started)),
    };
    let on = p.at.clone().unwrap_or_else(|| if p.is_newest { "latest".into() } else { p.on.seq.to_string() });
    let second = say!(v, "{size}Restores from the {origin}. No files on your disk will be lost.");
    let fault = problem.and_then(|p| p.errors.iter().find(|e| e.pointer == "/to"));
    let fault = fault.map(|e| told(v, &capital(&v.shown(&e.detail))));
    let hint = html! {
        (say!(v, "The folder is created on ")) (name(&p.device))
        (say!(v, ", and must not already exist."))
    };
    let above = parted(p.paths.first().map_or("/", String::as_str)).0;
    let body = html! {
        (back(v, &format!("files?at={}&on={}", encoded(above), encoded(&on)), name(above)))
        (heading(first, second))
        @if fault.is_none() { @if let Some(problem) = problem { (failures::notice(v, problem)) } }
        div #warnings .stack data-live { (warnings(v, p)) (moment_warnings(v, &p.taken, &[])) }
        div.card {
            div.field { strong { (say!(v, "Files and folders")) } (paths(v, &p.paths)) }
            @if let Some(device) = &p.put_back_on {
                p { (put_back_effect(v, device)) }
                div { (put_back_button(v, &on, false)) }
                (put_back_form(v, &v.query))
            } @else if !v.is_owner() {
                p { (say!(v, "These items cannot be restored in place together. Select files within one of your \
                     folders, or download them.")) }
            }
        }
        @if v.is_owner() {
            form.card method="post" {
                (Field::new("to", say!(v, "New folder")).hint(hint).fault(fault).input("text", &p.to))
                input type="hidden" name="id" value=(RestoreId::random());
                div { button.quiet[p.put_back_on.is_some()] { (say!(v, "Start the restore")) } }
            }
        }
    };
    Page::new(MenuEntry::Files, say!(v, "Restore files"), body).busy(p.reading.is_some())
}

fn warnings(v: &PageRequest, p: &PreviewView) -> Html {
    html! {
        (crate::alarm::notices(v, &p.alarms)) (crate::widgets::parts::warnings(v, &p.deleted_versions))
        @for (source, files) in &p.parts { (crate::widgets::work::only_part(v, source, *files)) }
        @if let Some(free) = p.free_bytes.filter(|free| *free < p.bytes && v.is_owner()) {
            @let text = say!(v, "The disk of @ has only {free} free. Choose a folder on another disk.",
                free = bytes(free));
            (callout(StatusColor::Warn, html! { p { (named(text, &[parted(&p.to).0])) } }))
        }
        @if let Some(source) = p.owner_only.first() {
            @let first = html! { (say!(v, "The owner’s key is required to open ")) (name(p.owner_only.join(", "))) };
            (owner_only(v, first, restore_command(v, p.on.seq, source)))
        }
    }
}
