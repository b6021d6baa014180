//! Keeps the language that was chosen.
//!
//! The console does not know its own address behind a proxy, so its cookies have no `Path`. A browser then confines
//! each to the folder of the page that set it. So only pages at the top set one.

use actix_web::http::header::HeaderValue;
use actix_web::{HttpResponse, get};

use super::PageRequest;
use super::visit::{LANG_COOKIE, encoded, own_page};
use crate::widgets::form::Fields;

/// The value of `Set-Cookie`, for a page at the top.
pub fn cookie(v: &PageRequest) -> Option<HeaderValue> {
    let cookie = format!("{LANG_COOKIE}={}; Max-Age=34560000; HttpOnly; SameSite=Lax", v.lang.tag());
    if v.path.contains('/') { None } else { cookie.parse().ok() }
}

/// Redirects a deeper page via the top, and back.
pub fn detour(v: &PageRequest) -> Option<HttpResponse> {
    let by = || format!("language?lang={}&next={}", v.lang.tag(), encoded(v.address()));
    (v.path.contains('/') && !v.path.starts_with("assets/")).then(|| v.redirect(by()))
}

#[get("/language")]
pub async fn chosen(v: PageRequest, fields: Fields) -> HttpResponse {
    v.redirect(own_page(&fields.text("next")))
}
