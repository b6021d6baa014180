//! Requests to one folder of a WebDAV server.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::ops::Range;
use std::sync::atomic::AtomicBool;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use parking_lot::{Mutex, MutexGuard};
use quick_xml::events::Event;
use zoneward_base::message::Text;

use crate::adapters::rclone::Rclone;
use crate::credentials::Credentials;
use crate::errors::{Op, TargetError};
use crate::limits::{ANSWER_LEN_MAX, NAMES_MAX, PART_LEN};
use crate::provider::StorageProvider;
use crate::transfer::net::{HttpAnswer, Wire, WireError, WireRequest, object_names};
use crate::url::{RcloneUrl, ServerHost, WebDavUrl};

/// Bytes of a listing: a folder of 8,200 parts has about 3 MiB.
const LISTING_LEN_MAX: u64 = 4 * ANSWER_LEN_MAX;
const PAGES_MAX: usize = 2000;
/// Folders remembered as created.
const MADE_MAX: usize = 4096;
const DEPTH: header::HeaderName = header::HeaderName::from_static("depth");
const LIST: &str = "<?xml version=\"1.0\" encoding=\"utf-8\"?><propfind xmlns=\"DAV:\"><prop><resourcetype/>\
                    <getcontentlength/></prop></propfind>";

pub(crate) struct DavClient {
    pub(super) wire: Wire,
    /// URL of the folder, for requests.
    base: String,
    /// Names of the folder's path.
    root: Vec<String>,
    server: String,
    auth: Option<HeaderValue>,
    provider: Option<&'static StorageProvider>,
    url: String,
    /// Folders that this client knows to exist.
    made: Mutex<BTreeSet<String>>,
    /// The search for leftovers of earlier processes is done.
    pub swept: AtomicBool,
    /// Folders of it that the server does not remove.
    stuck: Mutex<BTreeSet<String>>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct DavEntry {
    pub name: String,
    pub folder: bool,
    pub len: u64,
}

impl fmt::Debug for DavClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Client({})", self.url)
    }
}

impl DavClient {
    /// A client without connections: nothing is sent yet.
    pub fn new(url: &WebDavUrl, credentials: Option<&Credentials>) -> Result<Self, TargetError> {
        let what = url.to_string();
        let user = credentials.and_then(|c| c.get("user"));
        let auth = match (user, credentials.and_then(|c| c.get("password"))) {
            (Some(user), Some(password)) => {
                let text = zeroize::Zeroizing::new(format!("{user}:{password}"));
                let mut value = HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(text.as_bytes()))).ok();
                if let Some(value) = &mut value {
                    value.set_sensitive(true);
                }
                value
            }
            // Some servers need no authentication.
            (None, None) => None,
            _ => {
                let reason = t!("it needs credentials with user and password");
                return Err(TargetError::Auth { op: Op::OpenTarget, what, reason });
            }
        };
        let wire = Wire::new(credentials, &what, looked_at)?;
        let server = url.server.base();
        let root: Vec<String> = url.folder.split('/').filter(|n| !n.is_empty()).map(str::to_owned).collect();
        let base = format!("{server}/{}", encode(&root.join("/")));
        let made = Mutex::default();
        let swept = AtomicBool::new(false);
        let stuck = Mutex::default();
        let provider = StorageProvider::at(&url.server.host);
        Ok(Self { wire, base, root, server, auth, provider, url: what, made, swept, stuck })
    }

    /// A client of an rclone that serves a remote. It waits for rclone's start.
    pub fn of_rclone(url: &RcloneUrl, op: Op) -> Result<Self, TargetError> {
        let rclone = Rclone::webdav(url);
        let what = url.to_string();
        rclone.sockets().map_err(|reason| TargetError::Unreachable { op, what: what.clone(), reason })?;
        let server = ServerHost { tls: false, host: "rclone".into() };
        let plain = Self::new(&WebDavUrl { server, folder: url.below_top().into() }, None)?;
        Ok(Self { wire: Wire::new(None, &what, looked_at)?.through(rclone), url: what, ..plain })
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn stuck(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.stuck.lock()
    }

    async fn ask(
        &self,
        method: &str,
        path: &str,
        headers: &[(header::HeaderName, &str)],
        body: Bytes,
        answer_max: u64,
    ) -> Result<HttpAnswer, WireError> {
        self.send(&self.request(method, path, headers, body, answer_max)?).await
    }

    async fn send(&self, ask: &WireRequest) -> Result<HttpAnswer, WireError> {
        self.keep_pace().await;
        let is_read = matches!(ask.method.as_str(), "GET" | "PROPFIND");
        match self.wire.ask(ask).await {
            // Jianguoyun answers so if the parent folder is missing too.
            Err(WireError::Status { status: StatusCode::CONFLICT, code, .. }) if is_read => {
                Err(WireError::status(StatusCode::NOT_FOUND, code))
            }
            answer => answer,
        }
    }

    async fn keep_pace(&self) {
        if let Some(provider) = self.provider {
            tokio::time::sleep(provider.wait(std::time::Instant::now())).await;
        }
    }

    fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(header::HeaderName, &str)],
        body: Bytes,
        answer_max: u64,
    ) -> Result<WireRequest, WireError> {
        let nonsense = || WireError::Nonsense(t!("the request cannot be built"));
        let mut all = HeaderMap::new();
        if let Some(auth) = &self.auth {
            all.insert(header::AUTHORIZATION, auth.clone());
        }
        for (name, value) in headers {
            all.insert(name, HeaderValue::from_str(value).map_err(|_| nonsense())?);
        }
        let method = Method::from_bytes(method.as_bytes()).map_err(|_| nonsense())?;
        let url =
            if path.is_empty() { self.base.clone() } else { format!("{}/{path}", self.base.trim_end_matches('/')) };
        Ok(WireRequest { method, url, headers: all, body, answer_max })
    }

    /// A whole file of at most `limit` bytes.
    pub async fn get(&self, op: Op, what: &str, path: &str, limit: u64) -> Result<Bytes, TargetError> {
        match self.ask("GET", path, &[], Bytes::new(), limit).await {
            Ok(answer) => Ok(answer.body),
            Err(WireError::Endless(_)) => {
                Err(TargetError::TooLarge { op, what: what.to_owned(), len: limit.saturating_add(1), limit })
            }
            Err(e) => Err(e.to_target(op, what)),
        }
    }

    /// Exactly these bytes of a part file. A server that knows no ranges sends all of it.
    pub async fn range(&self, op: Op, what: &str, path: &str, range: Range<u64>) -> Result<Bytes, TargetError> {
        let cut = |have| TargetError::Truncated {
            op,
            what: what.to_owned(),
            offset: range.start,
            wanted: range.end - range.start,
            have,
        };
        // sabre/dav takes `0-0` for the whole file, so the first byte is asked for with the second.
        let asked = format!("bytes={}-{}", range.start, range.end.max(2) - 1);
        let answer = match self.ask("GET", path, &[(header::RANGE, &asked)], Bytes::new(), PART_LEN).await {
            Ok(answer) => answer,
            Err(WireError::Status { status, .. }) if status.as_u16() == 416 => return Err(cut(range.start)),
            Err(e) => return Err(e.to_target(op, what)),
        };
        let bytes = if answer.status.as_u16() == 206 && range.end > 1 {
            answer.body
        } else {
            let have = answer.body.len();
            let from = (range.start as usize).min(have);
            let to = (range.end as usize).min(have);
            answer.body.slice(from..to)
        };
        let have = range.start + bytes.len() as u64;
        match have.cmp(&range.end) {
            std::cmp::Ordering::Equal => Ok(bytes),
            std::cmp::Ordering::Less => Err(cut(have)),
            std::cmp::Ordering::Greater => Err(WireError::Endless(range.end - range.start).to_target(op, what)),
        }
    }

    /// Puts a whole file, replacing any old one. Creates parent folders.
    pub async fn put(&self, op: Op, what: &str, path: &str, bytes: Bytes) -> Result<(), TargetError> {
        let put = self.request("PUT", path, &[], bytes, ANSWER_LEN_MAX).map_err(|e| e.to_target(op, what))?;
        if let Some((folder, _)) = path.rsplit_once('/') {
            self.make(op, what, folder).await?;
            self.keep_pace().await;
            // If the folder was deleted, nginx returns 500, which looks transient.
            match self.wire.ask_doubting(&put, Some(StatusCode::INTERNAL_SERVER_ERROR)).await {
                Ok(_) => return Ok(()),
                // Nextcloud returns 400 if a proxy truncated the body.
                Err(WireError::Status { status, .. }) if matches!(status.as_u16(), 400 | 404 | 409 | 500) => {}
                Err(e) => return Err(e.to_target(op, what)),
            }
            self.made.lock().clear();
            self.make(op, what, folder).await?;
        }
        self.send(&put).await.map(|_| ()).map_err(|e| e.to_target(op, what))
    }

    /// Returns once a file that was put is listed, so that every other process finds it. Only a drive needs time for
    /// that.
    pub async fn await_listed(&self, op: Op, what: &str, path: &str) -> Result<(), TargetError> {
        if !self.wire.leads_to_drive() {
            return Ok(());
        }
        let depth = [(DEPTH, "0")];
        let answer = self.ask("PROPFIND", path, &depth, Bytes::new(), ANSWER_LEN_MAX).await;
        match answer.map_err(|e| e.to_target(op, what)) {
            Err(TargetError::NotFound { op, what }) => {
                Err(TargetError::Protocol { op, what, reason: t!("it accepted a file but does not list it") })
            }
            answer => answer.map(drop),
        }
    }

    /// Puts a file if absent; an existing one stays.
    pub async fn put_new(&self, op: Op, what: &str, path: &str, bytes: Bytes) -> Result<(), TargetError> {
        match self.ask("PUT", path, &[(header::IF_NONE_MATCH, "*")], bytes, ANSWER_LEN_MAX).await {
            Ok(_) => Ok(()),
            Err(WireError::Status { status, .. }) if status.as_u16() == 412 => Ok(()),
            Err(e) => Err(e.to_target(op, what)),
        }
    }

    /// Removes a file; succeeds if missing.
    pub async fn delete(&self, op: Op, what: &str, path: &str) -> Result<(), TargetError> {
        match self.ask("DELETE", path, &[], Bytes::new(), ANSWER_LEN_MAX).await {
            Ok(_) => Ok(()),
            Err(e) => self.unless_missing(op, what, path, &e).await,
        }
    }

    /// The result of a removal that was refused. A 409 may mean that a parent folder is missing, or a real conflict.
    async fn unless_missing(&self, op: Op, what: &str, path: &str, e: &WireError) -> Result<(), TargetError> {
        let failure = e.to_target(op, what);
        let is_missing = match e {
            WireError::Status { status: StatusCode::CONFLICT, .. } => {
                let answer = self.ask("PROPFIND", path, &[(DEPTH, "0")], Bytes::new(), ANSWER_LEN_MAX).await;
                answer.is_err_and(|e| e.to_target(op, what).is_not_found())
            }
            _ => failure.is_not_found(),
        };
        if is_missing { Ok(()) } else { Err(failure) }
    }

    /// Removes a folder recursively; succeeds if it is missing. Its URL ends with a slash, which some servers require.
    pub async fn delete_folder(&self, op: Op, what: &str, path: &str) -> Result<(), TargetError> {
        self.made.lock().retain(|m| m != path && !m.starts_with(&format!("{path}/")));
        match self.ask("DELETE", &format!("{path}/"), &[], Bytes::new(), ANSWER_LEN_MAX).await {
            // 207 reports what could not be removed.
            Ok(answer) if answer.status == StatusCode::MULTI_STATUS => {
                let reason = t!("it deleted only part of what was requested");
                Err(TargetError::Protocol { op, what: what.to_owned(), reason })
            }
            Ok(_) => Ok(()),
            Err(e) => self.unless_missing(op, what, &format!("{path}/"), &e).await,
        }
    }

    /// Creates a folder and its parents, below the target's own.
    pub async fn make(&self, op: Op, what: &str, folder: &str) -> Result<(), TargetError> {
        if self.made.lock().contains(folder) {
            return Ok(());
        }
        let mut path = String::new();
        for name in folder.split('/') {
            if !path.is_empty() {
                path.push('/');
            }
            path.push_str(name);
            if self.made.lock().contains(&path) {
                continue;
            }
            let one = self.make_one(op, what, &format!("{}/{path}/", self.base.trim_end_matches('/'))).await;
            // If two clients create it at once, Apache refuses one of them.
            if one.is_err() && self.try_list(op, &path).await?.is_none() {
                one?;
            }
            let mut made = self.made.lock();
            if made.len() >= MADE_MAX {
                made.clear();
            }
            made.insert(path.clone());
        }
        Ok(())
    }

    /// Refuses a web server that takes files but cannot list them.
    pub async fn must_list(&self, op: Op, what: &str) -> Result<(), TargetError> {
        match self.propfind(object_names::ZONES, "").await {
            Err(WireError::Status { status, .. }) if matches!(status.as_u16(), 405 | 501) => {
                let reason =
                    "it cannot list files: WebDAV is disabled for this folder, or nginx lacks dav_ext_methods PROPFIND";
                Err(TargetError::Protocol { op, what: what.to_owned(), reason: reason.into() })
            }
            // Servers answer in many ways about a folder that is not there yet.
            _ => Ok(()),
        }
    }

    /// Refuses credentials that may not list the target's own folder. They could neither find nor remove a backup.
    pub async fn must_list_root(&self) -> Result<(), TargetError> {
        match self.ask_root("PROPFIND", 0, &[(DEPTH, "1")]).await {
            // It may have many other files, and a drive may list a new folder late.
            Ok(_) | Err(WireError::Endless(_) | WireError::Status { status: StatusCode::NOT_FOUND, .. }) => Ok(()),
            Err(e) => Err(e.to_target(Op::List, &self.url)),
        }
    }

    /// `page` is empty, or the query of a further page.
    async fn propfind(&self, folder: &str, page: &str) -> Result<HttpAnswer, WireError> {
        let headers = [(DEPTH, "1"), (header::CONTENT_TYPE, "application/xml; charset=utf-8")];
        self.ask(
            "PROPFIND",
            &format!("{folder}/{page}"),
            &headers,
            Bytes::from_static(LIST.as_bytes()),
            LISTING_LEN_MAX,
        )
        .await
    }

    /// Creates the target's own folder and its parents, as far as the server allows.
    pub async fn make_root(&self, op: Op, what: &str) -> Result<(), TargetError> {
        let mut url = self.server.clone();
        let mut last = Ok(());
        for name in &self.root {
            let _ = write!(url, "/{}", encode(name));
            // Above what belongs to the user, servers refuse; only the last answer counts.
            last = self.make_one(op, what, &format!("{url}/")).await;
        }
        last
    }

    /// The number of folders at the end of the target's path that the server reports as missing. `None` if it does not
    /// say whether the target's own folder exists.
    pub async fn missing_root_folders(&self, op: Op) -> Option<usize> {
        for up in 0..self.root.len() {
            match self.ask_root("PROPFIND", up, &[(DEPTH, "0")]).await.map_err(|e| e.to_target(op, &self.url)) {
                Err(e) if e.is_not_found() => {}
                Err(_) if up == 0 => return None,
                _ => return Some(up),
            }
        }
        Some(self.root.len())
    }

    /// Removes the folder that is `up` levels above the target's own, if it is empty. Returns whether it is gone.
    pub async fn remove_empty_root_folder(&self, op: Op, up: usize) -> Result<bool, TargetError> {
        let Some(name) = self.root.iter().nth_back(up) else { return Ok(false) };
        let failed = |e: WireError| e.to_target(op, &self.url);
        let listing = match self.ask_root("PROPFIND", up, &[(DEPTH, "1")]).await.map_err(failed) {
            Err(e) if e.is_not_found() => return Ok(true),
            listing => listing?,
        };
        if !read_listing(&listing.body, name).is_some_and(|entries| entries.is_empty()) {
            return Ok(false);
        }
        self.ask_root("DELETE", up, &[]).await.map(|_| true).map_err(failed)
    }

    /// A request about the folder that is `up` levels above the target's own.
    async fn ask_root(
        &self,
        method: &str,
        up: usize,
        headers: &[(header::HeaderName, &str)],
    ) -> Result<HttpAnswer, WireError> {
        let mut url = format!("{}/", self.server);
        for name in self.root.iter().take(self.root.len().saturating_sub(up)) {
            let _ = write!(url, "{}/", encode(name));
        }
        let ask = WireRequest { url, ..self.request(method, "", headers, Bytes::new(), LISTING_LEN_MAX)? };
        self.send(&ask).await
    }

    async fn make_one(&self, op: Op, what: &str, url: &str) -> Result<(), TargetError> {
        let mut headers = HeaderMap::new();
        if let Some(auth) = &self.auth {
            headers.insert(header::AUTHORIZATION, auth.clone());
        }
        let method = Method::from_bytes(b"MKCOL").unwrap_or_default();
        let ask = WireRequest { method, url: url.to_owned(), headers, body: Bytes::new(), answer_max: ANSWER_LEN_MAX };
        match self.send(&ask).await {
            Ok(_) => Ok(()),
            // It is there already.
            Err(WireError::Status { status, .. }) if status.as_u16() == 405 => Ok(()),
            Err(e) => Err(e.to_target(op, what)),
        }
    }

    /// The entries of a folder; none if it is missing.
    pub async fn list(&self, op: Op, folder: &str) -> Result<Vec<DavEntry>, TargetError> {
        self.try_list(op, folder).await.map(Option::unwrap_or_default)
    }

    /// The entries of a folder; `None` if it is missing.
    pub async fn try_list(&self, op: Op, folder: &str) -> Result<Option<Vec<DavEntry>>, TargetError> {
        let nonsense = |reason: &Text| TargetError::Protocol { op, what: folder.to_owned(), reason: reason.to_owned() };
        let unclear = || nonsense(&t!("its listing cannot be parsed"));
        let mut all = Vec::new();
        let mut page = String::new();
        for _ in 0..PAGES_MAX {
            let answer = match self.propfind(folder, &page).await.map_err(|e| e.to_target(op, folder)) {
                Err(TargetError::NotFound { .. }) if page.is_empty() => return Ok(None),
                Err(TargetError::NotFound { .. }) => return Err(unclear()),
                answer => answer?,
            };
            if answer.status.as_u16() != 207 {
                return Err(nonsense(&t!("its response is not a valid WebDAV response")));
            }
            all.extend(read_listing(&answer.body, folder).ok_or_else(unclear)?);
            let Some(next) = next_page(&answer.headers) else { return Ok(Some(all)) };
            // Only the query is taken, so no link redirects the credentials.
            let query = next.find('?').map(|at| &next[at..]).filter(|query| *query != page && all.len() <= NAMES_MAX);
            page = query.ok_or_else(unclear)?.to_owned();
        }
        Err(unclear())
    }
}

/// The address of the rest of a listing (RFC 8288). Jianguoyun gives 750 entries at a time.
fn next_page(headers: &HeaderMap) -> Option<&str> {
    let is_next =
        |rest: &str| rest.split([';', ',']).any(|part| part.trim().replace('"', "").eq_ignore_ascii_case("rel=next"));
    let links = headers.get_all(header::LINK).iter().filter_map(|value| value.to_str().ok());
    let mut links = links.flat_map(|all| all.split('<')).filter_map(|link| link.split_once('>'));
    links.find(|(_, rest)| is_next(rest)).map(|(address, _)| address)
}

/// Finds failures that only the text of an answer shows: a locked file in a removal, and a listing that broke off.
fn looked_at(ask: &WireRequest, answer: HttpAnswer) -> Result<HttpAnswer, WireError> {
    let locked = |body: &[u8]| body.windows(5).any(|w| w == b" 423 ");
    if ask.method == Method::DELETE && answer.status == StatusCode::MULTI_STATUS && locked(&answer.body) {
        return Err(WireError::status(StatusCode::LOCKED, String::new()));
    }
    // If a file vanishes meanwhile, servers built on Go's library close the XML in good form and append the error.
    if answer.status == StatusCode::MULTI_STATUS && answer.body.trim_ascii_end().ends_with(b"Internal Server Error") {
        return Err(WireError::Short);
    }
    Ok(answer)
}

/// Reads a multistatus answer: the entries directly in `folder`. `None` if it makes no sense.
fn read_listing(body: &[u8], folder: &str) -> Option<Vec<DavEntry>> {
    let mut xml = quick_xml::Reader::from_reader(body);
    let mut out = Vec::new();
    let mut whole = false;
    let mut text = String::new();
    let mut href = String::new();
    let mut is_folder = false;
    let mut len = 0;
    loop {
        match xml.read_event().ok()? {
            Event::Start(e) => {
                text.clear();
                match e.local_name().as_ref() {
                    "response" => (href, is_folder, len) = (String::new(), false, 0),
                    "collection" => is_folder = true,
                    _ => {}
                }
            }
            Event::Empty(e) if e.local_name().as_ref() == "collection" => is_folder = true,
            Event::Text(t) => text.push_str(&t),
            Event::CData(t) => text.push_str(&t),
            Event::GeneralRef(r) => text.push(match &*r {
                "amp" => '&',
                // Our own names need no others.
                _ => return None,
            }),
            Event::End(e) => match e.local_name().as_ref() {
                "href" => text.trim().clone_into(&mut href),
                "getcontentlength" if !text.trim().is_empty() => len = text.trim().parse().ok()?,
                "response" => {
                    if let Some(name) = name_in(&href, folder) {
                        out.push(DavEntry { name, folder: is_folder, len });
                        if out.len() > NAMES_MAX {
                            return None;
                        }
                    }
                }
                "multistatus" => whole = true,
                _ => {}
            },
            Event::Eof => return whole.then_some(out),
            _ => {}
        }
    }
}

/// The name that an address refers to, if it is directly in `folder`.
fn name_in(href: &str, folder: &str) -> Option<String> {
    let decoded = crate::url::decode(href)?;
    let path = decoded.trim_end_matches('/');
    let (above, name) = path.rsplit_once('/')?;
    (above == folder || above.ends_with(&format!("/{folder}"))).then(|| name.to_owned())
}

fn encode(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, crate::url::IN_PATH).to_string()
}

#[cfg(test)]
mod checks {
    use super::*;

    #[test]
    fn listings_of_several_servers_are_read_and_nonsense_is_not() {
        let apache = br#"<?xml version="1.0" encoding="utf-8"?>
<D:multistatus xmlns:D="DAV:" xmlns:ns0="DAV:"><D:response xmlns:lp1="DAV:"><D:href>/dav/zones/ab/</D:href><D:propstat><D:prop>
<lp1:resourcetype><D:collection/></lp1:resourcetype></D:prop></D:propstat></D:response><D:response><D:href>/dav/zones/ab/x%20y&amp;z</D:href>
<D:propstat><D:prop><lp1:resourcetype/><lp1:getcontentlength>42</lp1:getcontentlength></D:prop></D:propstat></D:response></D:multistatus>"#;
        let file = DavEntry { name: "x y&z".into(), folder: false, len: 42 };
        assert_eq!(read_listing(apache, "zones/ab"), Some(vec![file]));
        let other = br#"<multistatus xmlns="DAV:"><response><href>https://h/p/zones/ab/c/</href><propstat><prop><resourcetype>
<collection></collection></resourcetype><getcontentlength/></prop></propstat></response><response><href>/elsewhere/c</href></response></multistatus>"#;
        assert_eq!(read_listing(other, "zones/ab"), Some(vec![DavEntry { name: "c".into(), folder: true, len: 0 }]));
        let cut = apache.len() - 5;
        for bad in [&apache[..cut], &apache[..300], b"", b"<html/>", b"<a>&bomb;</a>", b"\xff\xfe<"] {
            assert_eq!(read_listing(bad, "zones/ab"), None);
        }
    }
}
