//! The files that pages need, inside the program. Their addresses hold a hash, so browsers may keep them for ever.

use std::sync::LazyLock;

use actix_web::http::header::CACHE_CONTROL;
use actix_web::{HttpResponse, get, web};
use zoneward_sectors::crypto::sha256;

use crate::PageResult;
use crate::widgets::addresses;

pub struct Asset {
    name: String,
    media_type: &'static str,
    pub text: &'static str,
}

impl Asset {
    fn new(ending: &str, media_type: &'static str, text: &'static str) -> Self {
        Self { name: format!("app-{:.10}.{ending}", sha256(&[text.as_bytes()]).to_string()), media_type, text }
    }

    pub fn address(&self) -> String {
        format!("assets/{}", self.name)
    }
}

pub static STYLE: LazyLock<Asset> = LazyLock::new(|| {
    let text =
        concat!(include_str!("assets/app.css"), include_str!("assets/files.css"), include_str!("assets/setup.css"));
    Asset::new("css", "text/css; charset=utf-8", text)
});
pub static SCRIPT: LazyLock<Asset> = LazyLock::new(|| {
    let text = concat!(
        include_str!("assets/live.js"),
        include_str!("assets/copy.js"),
        include_str!("assets/once.js"),
        include_str!("assets/picture.js")
    );
    Asset::new("js", "text/javascript; charset=utf-8", text)
});
/// Only the page of files loads it.
pub static PHOTOS: LazyLock<Asset> =
    LazyLock::new(|| Asset::new("js", "text/javascript; charset=utf-8", include_str!("assets/photos.js")));
pub static MARK: LazyLock<Asset> =
    LazyLock::new(|| Asset::new("svg", "image/svg+xml", include_str!("assets/mark.svg")));

pub fn all() -> [&'static Asset; 4] {
    [&STYLE, &SCRIPT, &PHOTOS, &MARK]
}

#[get("/assets/{name}")]
pub async fn asset(name: web::Path<String>) -> PageResult {
    let found = all().into_iter().find(|asset| asset.name == *name).ok_or_else(addresses::no_page)?;
    let kept = (CACHE_CONTROL, "public, max-age=31536000, immutable");
    Ok(HttpResponse::Ok().content_type(found.media_type).insert_header(kept).body(found.text))
}
