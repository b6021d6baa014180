//! The part that all pages share: head, menu, language, and the work that runs now.

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use actix_web::web::Data;
use maud::{DOCTYPE, Html, html};
use zoneward_http::api::queries::top::TopBar;
use zoneward_http::api::{Api, queries};
use zoneward_ops::i18n::Lang;

use crate::access::rights;
use crate::widgets::assets;
use crate::widgets::parts::{Icon, StatusColor, icon};
use crate::{PageRequest, PageResult};

/// Seconds after which a browser without script loads a busy page again.
const RELOAD_S: u32 = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MenuEntry {
    Home,
    Files,
    Activity,
    Setup,
    Recovery,
    /// Owners reach it through Setup.
    Account,
}

impl MenuEntry {
    const ALL: [Self; 6] = [Self::Home, Self::Files, Self::Activity, Self::Setup, Self::Recovery, Self::Account];

    fn link(self, v: &PageRequest) -> (&'static str, String) {
        match self {
            Self::Home => ("", say!(v, "Overview")),
            Self::Files => ("files", say!(v, "Files")),
            Self::Activity => ("activity", say!(v, "Activity")),
            Self::Setup => ("setup", say!(v, "Setup")),
            Self::Recovery => ("recovery", say!(v, "Recovery")),
            Self::Account => ("account", say!(v, "My account")),
        }
    }
}

/// A page without its frame.
pub struct Page {
    /// The entry of the menu that it belongs to. Without one there is no menu.
    pub entry: Option<MenuEntry>,
    pub title: String,
    /// It has one `h1`. Elements with an `id` and `data-live` follow the zone; input fields must be outside them.
    pub body: Html,
    pub status: StatusCode,
    /// Something on it changes by itself, so it is refreshed every second and a half.
    pub busy: bool,
    /// It is live although no daemon serves it.
    pub alone: bool,
    /// It is never refreshed automatically, because that would read from a target.
    pub still: bool,
}

impl Page {
    pub fn new(entry: impl Into<Option<MenuEntry>>, title: impl Into<String>, body: Html) -> Self {
        Self {
            entry: entry.into(),
            title: title.into(),
            body,
            status: StatusCode::OK,
            busy: false,
            alone: false,
            still: false,
        }
    }

    pub fn busy(self, busy: bool) -> Self {
        Self { busy, ..self }
    }

    /// A page with any status but 200 is not live, nor is the response to a POST. Give one to a form that is shown
    /// again with its error.
    pub fn status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }
}

impl PageRequest {
    pub async fn show(&self, api: &Data<Api>, page: Page) -> PageResult {
        let top = queries::top::top(api).await?;
        Ok(show(api, self, &top, page))
    }
}

/// Answers a visitor who is signed in.
pub fn show(api: &Api, v: &PageRequest, top: &TopBar, page: Page) -> HttpResponse {
    api.marks.visit();
    zoneward_http::api::file_jobs::prepare(api);
    respond(v, Some(top), page)
}

/// `top` is `None` where the zone must not or cannot be shown.
pub fn respond(v: &PageRequest, top: Option<&TopBar>, page: Page) -> HttpResponse {
    HttpResponse::build(page.status).content_type("text/html; charset=utf-8").body(draw(v, top, &page).into_string())
}

pub fn draw(v: &PageRequest, top: Option<&TopBar>, page: &Page) -> Html {
    let listens = top.is_some() || page.alone;
    let live = listens && page.status == StatusCode::OK && !v.posted && !page.still;
    let zone = top.map(|top| format!(" · {}", top.name)).unwrap_or_default();
    html! {
        (DOCTYPE)
        html lang=(v.lang.tag()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (page.title) (zone) " · Zoneward" }
                link rel="icon" href=(v.to(assets::MARK.address()));
                link rel="stylesheet" href=(v.to(assets::STYLE.address()));
                script defer src=(v.to(assets::SCRIPT.address())) {}
                @if live && page.busy { noscript { meta http-equiv="refresh" content={ (RELOAD_S) "; url=?auto&" (v.query) }; } }
            }
            body data-stream=[listens.then(|| v.to("live"))] data-follow[live] data-busy[live && page.busy] data-copied=(say!(v, "Copied")) {
                header.top {
                    a.skip href="#main" { (say!(v, "Skip to content")) }
                    div {
                        (name(v, top))
                        @if page.entry.is_some() { (menu(v, page.entry)) }
                        (languages(v))
                    }
                    p.lost role="status" { (say!(v, "This computer is not responding. This page may be out of date.")) }
                    @if let Some(top) = top { (notes(v, top, page.entry)) }
                }
                main #main { (page.body) }
            }
        }
    }
}

fn name(v: &PageRequest, top: Option<&TopBar>) -> Html {
    let level = top.map(|top| top.level);
    html! {
        a #zone .zone.(level.map_or(StatusColor::Plain, StatusColor::of_level).class()) data-live href=(v.to("")) {
            (icon(level.map_or(Icon::Shield, Icon::of_level)))
            span translate="no" { (top.map_or("Zoneward", |top| &top.name)) }
            @if let Some(level) = level { span.unseen { (say!(v, ", rating {level} of 7")) } }
        }
    }
}

fn menu(v: &PageRequest, current: Option<MenuEntry>) -> Html {
    html! {
        nav aria-label=(say!(v, "Pages")) { ul {
            @for entry in MenuEntry::ALL {
                @let (address, label) = entry.link(v);
                @if rights::may_open(v.role, address) && !(entry == MenuEntry::Account && v.is_owner()) {
                    li { a href=(v.to(address)) aria-current=[(Some(entry) == current).then_some("page")] { (label) } }
                }
            }
        } }
    }
}

fn languages(v: &PageRequest) -> Html {
    let query = if v.query.is_empty() { String::new() } else { format!("{}&", v.query) };
    html! {
        @for lang in Lang::ALL.iter().filter(|lang| **lang != v.lang) {
            @let tag = lang.tag();
            a.lang href={ "?" (query) "lang=" (tag) } lang=(tag) hreflang=(tag) { (lang.name()) }
        }
    }
}

/// One line under the menu, for work that the page itself does not show.
fn notes(v: &PageRequest, top: &TopBar, entry: Option<MenuEntry>) -> Html {
    let shown = v.is_owner()
        && top.restoring > 0
        && !matches!(entry, Some(MenuEntry::Home | MenuEntry::Activity))
        && !v.path.starts_with("restores");
    html! {
        div #notes data-live {
            @if shown { p.note { a href=(v.to("activity")) { (say!(v, "Files are being restored")) } } }
        }
    }
}
