//! One request for a page: its language, its time, and relative links to all other pages.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::time::Duration;

use actix_web::dev::Payload;
use actix_web::http::Method;
use actix_web::http::header::LOCATION;
use actix_web::{FromRequest, HttpMessage, HttpRequest, HttpResponse};
use jiff::tz::TimeZone;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use zoneward_base::message::Text;
use zoneward_http::console_auth::people::PersonRole;
use zoneward_ops::i18n::{self, Lang};
use zoneward_ops::text::units::plural;
use zoneward_zone::util::clock::now_ms;

use crate::access::signed_in::{SignedIn, cookies};

/// How long a page waits for its list, before it says that this is being read.
pub const TIMEOUT: Duration = Duration::from_millis(1000);
pub const LANG_COOKIE: &str = "zoneward-lang";

/// Everything about a request that a page is drawn by.
#[derive(Clone, Debug)]
pub struct PageRequest {
    pub lang: Lang,
    /// The time of the request. Pages read no clock.
    pub now_ms: u64,
    /// The time zone of this node.
    pub time_zone: TimeZone,
    /// The path below the console's own address, without a leading slash.
    pub path: String,
    /// The query as it came, without `lang` and `auto`.
    pub query: String,
    pub posted: bool,
    /// An automatic refresh, marked with `auto`. That does not count as use.
    pub is_automatic: bool,
    /// It decides what a page offers. What is allowed is decided before, by `rights`.
    pub role: PersonRole,
}

impl PageRequest {
    pub fn of(req: &HttpRequest) -> Self {
        let pairs = || req.query_string().split('&');
        let others = pairs().filter(|pair| !["", "auto"].contains(pair) && !pair.starts_with("lang="));
        let kept = || cookies(req, LANG_COOKIE).find_map(|value| Lang::parse(value).ok());
        let accepted = || header(req, "accept-language").and_then(preferred);
        Self {
            lang: asked_lang(req).or_else(kept).or_else(accepted).unwrap_or_default(),
            now_ms: now_ms(),
            time_zone: TimeZone::system(),
            path: req.path().strip_prefix('/').unwrap_or(req.path()).to_owned(),
            query: others.collect::<Vec<_>>().join("&"),
            posted: req.method() == Method::POST,
            is_automatic: pairs().any(|pair| pair == "auto"),
            role: req.extensions().get::<SignedIn>().map_or(PersonRole::Owner, SignedIn::role),
        }
    }

    pub fn is_owner(&self) -> bool {
        self.role == PersonRole::Owner
    }

    /// This page with its query, for [`Self::to`].
    pub fn address(&self) -> String {
        if self.query.is_empty() { self.path.clone() } else { format!("{}?{}", self.path, self.query) }
    }

    /// The address of another page, such as `sources/new`; `""` is Home. It is relative, so it holds behind any proxy.
    pub fn to(&self, page: impl AsRef<str>) -> String {
        match self.path.matches('/').count() {
            0 => format!("./{}", page.as_ref()),
            depth => format!("{}{}", "../".repeat(depth), page.as_ref()),
        }
    }

    /// Redirects to another page, as after every form.
    pub fn redirect(&self, page: impl AsRef<str>) -> HttpResponse {
        HttpResponse::SeeOther().insert_header((LOCATION, self.to(page))).finish()
    }

    /// A message in the visitor's language, with its commands as the visitor types them.
    pub fn shown(&self, text: impl Into<Text>) -> String {
        i18n::shown(self.lang, text)
    }

    /// A number of things: `2 files`.
    pub fn many(&self, n: u64, one: &'static str, several: &'static str) -> String {
        self.shown(plural(n, one, several))
    }
}

impl FromRequest for PageRequest {
    type Error = Infallible;
    type Future = Ready<Result<Self, Infallible>>;

    fn from_request(req: &HttpRequest, _: &mut Payload) -> Self::Future {
        ready(Ok(Self::of(req)))
    }
}

/// An address that a request gives, if it is that of a page of the console. Any other becomes Home.
pub fn own_page(address: &str) -> &str {
    let path = address.split('?').next().unwrap_or_default();
    let is_plain = !path.starts_with('/') && path.bytes().all(|b| b.is_ascii_alphanumeric() || b"/-_".contains(&b));
    if is_plain && address.bytes().all(|b| b.is_ascii_graphic()) { address } else { "" }
}

pub fn header<'a>(req: &'a HttpRequest, name: &str) -> Option<&'a str> {
    req.headers().get(name)?.to_str().ok()
}

pub fn asked_lang(req: &HttpRequest) -> Option<Lang> {
    req.query_string().split('&').find_map(|pair| Lang::parse(pair.strip_prefix("lang=")?).ok())
}

/// The supported language with the highest weight in `Accept-Language`.
fn preferred(header: &str) -> Option<Lang> {
    let weighed = header.split(',').filter_map(|entry| {
        let (name, weight) = entry.split_once(';').unwrap_or((entry, "q=1"));
        let weight: f32 = weight.trim().strip_prefix("q=")?.parse().ok()?;
        let lang = Lang::parse(name.trim()).ok()?;
        if weight > 0.0 { Some((lang, weight)) } else { None }
    });
    weighed.reduce(|best, next| if next.1 > best.1 { next } else { best }).map(|(lang, _)| lang)
}

/// Bytes as the value of a parameter.
pub fn encoded(value: impl AsRef<[u8]>) -> String {
    const KEPT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');
    percent_encode(value.as_ref(), KEPT).to_string()
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    fn visit(uri: &str, headers: &[(&'static str, &'static str)]) -> PageRequest {
        let with = headers.iter().fold(TestRequest::with_uri(uri), |req, header| req.append_header(*header));
        PageRequest::of(&with.to_http_request())
    }

    #[test]
    fn the_address_goes_before_the_last_choice_and_that_before_the_browser() {
        let (browser, kept) = (("accept-language", "de, en;q=0.5, zh-TW;q=0.8"), ("cookie", "a=b; zoneward-lang=en"));
        assert_eq!(visit("/", &[]).lang, Lang::En);
        assert_eq!(visit("/", &[browser]).lang, Lang::Zh);
        assert_eq!(visit("/", &[("accept-language", "zh;q=0, fr")]).lang, Lang::En);
        assert_eq!(visit("/", &[browser, kept]).lang, Lang::En);
        assert_eq!(visit("/?lang=zh-CN", &[kept]).lang, Lang::Zh);
    }

    #[test]
    fn nobody_is_led_out_of_the_console() {
        assert_eq!(own_page("files/versions?of=/a/..%FF"), "files/versions?of=/a/..%FF");
        for bad in ["//other.example", "https://other.example", "../up", "%2e%2e/up", "\\other", "a?b\r\nc: d"] {
            assert_eq!(own_page(bad), "", "{bad}");
        }
    }

    #[test]
    fn addresses_are_relative_at_every_depth() {
        assert_eq!(visit("/", &[]).to("files"), "./files");
        assert_eq!(visit("/setup", &[]).to(""), "./");
        assert_eq!(visit("/targets/1/test?a=/b", &[]).to("setup"), "../../setup");
    }
}
