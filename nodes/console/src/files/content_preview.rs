//! `files/preview`: a photo or the beginning of a text, before it is fetched. Stored bytes reach the page only as
//! escaped text.

use actix_web::web::{Data, ReqData};
use actix_web::{HttpResponse, get};
use maud::html;
use zoneward_http::api::queries::files::content_preview::{ContentPreview, PreviewedContent, content_preview};
use zoneward_http::api::{Api, download};
use zoneward_ops::errors::table;
use zoneward_ops::text::units::bytes;

use super::parted;
use super::versions;
use crate::access::signed_in::SignedIn;
use crate::restores::new::{put_back_button, put_back_effect, put_back_form};
use crate::visit::encoded;
use crate::widgets::addresses::of_version;
use crate::widgets::form::{Fields, exact};
use crate::widgets::parts::{back, english_sentence, heading, name};
use crate::{MenuEntry, Page, PageRequest, PageResult};

#[get("/files/preview")]
pub async fn show(api: Data<Api>, v: PageRequest, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    let view = content_preview(
        (&api, &own.share()),
        &exact(&fields, "of").unwrap_or_default(),
        exact(&fields, "on").as_deref(),
    )
    .await?;
    v.show(&api, page(&v, &view, &v.to(of_version("picture", &view.path, &view.on)))).await
}

#[get("/files/picture")]
pub async fn picture(api: Data<Api>, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    download::picture((&api, &own.share()), &exact(&fields, "of").unwrap_or_default(), exact(&fields, "on").as_deref())
        .await
}

#[get("/files/thumbnail")]
pub async fn thumbnail(api: Data<Api>, own: ReqData<SignedIn>, fields: Fields) -> PageResult {
    let of = exact(&fields, "of").unwrap_or_default();
    match download::thumbnail((&api, &own.share()), &of, exact(&fields, "on").as_deref()).await {
        // A browser shows this despite the status, instead of its broken-image icon.
        Err(e) if e.failure.is(table::NO_PREVIEW) => Ok(HttpResponse::build(e.status)
            .content_type("image/svg+xml")
            .body(include_str!("../widgets/assets/no-picture.svg"))),
        answer => answer,
    }
}

/// `source` is the address of its picture.
pub fn page(v: &PageRequest, g: &ContentPreview, source: &str) -> Page {
    let last = parted(&g.path).1;
    let second = say!(v, "{size}, backed up {when}.", size = bytes(g.size), when = v.when(&g.at));
    let body = html! {
        (back(v, &versions::address(&g.path), say!(v, "All versions")))
        (heading(name(last), second))
        (put_back_form(v, &format!("path={}", encoded(&g.path))))
        div.stack {
            (crate::alarm::notices(v, &g.alarms))
            div.row {
                @if g.put_back_on.is_some() { (put_back_button(v, &g.on, false)) }
                a.button.quiet href=(v.to(versions::download_address(&g.path, &g.on))) { (say!(v, "Download")) }
            }
            @if let Some(device) = &g.put_back_on { p.hush { (put_back_effect(v, device)) } }
        }
        @match &g.content {
            PreviewedContent::Picture => { img.content-preview src=(source) alt=(say!(v, "The stored photo, or the first page or frame")); },
            PreviewedContent::Text { text, .. } if text.is_empty() => p.card { (say!(v, "This file is empty.")) },
            PreviewedContent::Text { text, is_cut } => {
                // A browser drops the first line break of the element.
                pre.card.content-preview translate="no" { "\n" (text) }
                @if *is_cut { p.hush { (say!(v, "Only the beginning is shown. Download the file to read all of it.")) } }
            },
            PreviewedContent::Unshown(why) => div.card {
                p { (say!(v, "This file has no preview. Download it to open it.")) }
                p.hush { (english_sentence(v, why)) }
            },
            PreviewedContent::Other => p.card { (say!(v, "Previews are available only for photos, videos, PDF files and plain text. Download the file to open \
                 it.")) },
        }
    };
    Page { still: true, ..Page::new(MenuEntry::Files, last, body) }
}
