//! The adapter of the target server: `zoneward://host:port/#fingerprint`.
//!
//! Calls come from any thread and block on one small runtime that the whole process shares. Every exchange has a
//! timeout and size limits for both bodies. Idempotent requests are retried a few times; appends resume at the offset
//! that the server acknowledged. A response that breaks the protocol is [`TargetError::Protocol`], and none of it is
//! used.

mod incoming;
mod journals;
mod link;
mod reader;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::{Method, StatusCode};
use parking_lot::Mutex;
use zoneward_base::crypto::fill_random;
use zoneward_base::ids::{CopyId, Digest, TargetId, ZoneAlias, hex};
use zoneward_base::message::Text;

use self::incoming::ServerIncoming;
use self::link::{LinkAnswer, LinkRequest, ServerLink, run};
use self::reader::ServerReader;
use crate::credentials::Credentials;
use crate::deleted_files::VersionedStore;
use crate::errors::{Op, TargetError};
use crate::limits::{ANSWER_LEN_MAX, PAGE_LEN, PROOF_TIME, REPLACED_MAX, REQUEST_TIME};
use crate::protocol::{
    BegunUploads, Challenge, KeptFile, KeptPage, ListingPage, ProblemCode, ProofDigest, ROOT, RemovedList,
    ReplacedList, STRIPES, SYSTEM, ScrubReport, ServerDocument, ServerProblem, TURN, TrashEntry, VERSION, WRITER,
    ZoneList,
};
use crate::target::{
    BeginOptions, Capabilities, Connection, IncomingSector, JournalSupport, Journals, ObjectName, OperatorOffer,
    ParityWork, Protection, RepairedFile, SectorListing, Target, TargetReader, Upkeep, Versioning, object_fits,
};
use crate::transfer::error_text::{after_colon, in_body, plain};
use crate::url::ServerUrl;

/// How long [`Target::capabilities`] are cached.
const FRESH: Duration = Duration::from_secs(2);
/// How long an unresponsive server is not asked for its description: each request may cost the whole timeout.
const SILENT: Duration = Duration::from_secs(60);
/// Pages of one listing: more than any zone has, so that a server cannot make one endless.
const PAGES_MAX: usize = 64;

/// The adapter's timeouts.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub connect: Duration,
    /// Idle timeout of a request without content.
    pub request: Duration,
    pub seal: Duration,
    /// A request's idle timeout grows by one second per this many bytes.
    pub rate_min: u64,
}

impl Default for Timing {
    fn default() -> Self {
        use crate::limits::{CONNECT_TIME, RATE_MIN, SEAL_TIME};
        Self { connect: CONNECT_TIME, request: REQUEST_TIME, seal: SEAL_TIME, rate_min: RATE_MIN }
    }
}

pub struct ServerTarget {
    shared: Arc<RemoteServer>,
}

struct RemoteServer {
    link: ServerLink,
    url: String,
    id: TargetId,
    known: Mutex<CachedServerDocument>,
}

/// The server's latest description of itself.
#[derive(Clone)]
struct CachedServerDocument {
    /// When it was asked.
    at: Instant,
    document: ServerDocument,
    /// Whether it answered then.
    answered: bool,
}

fn refused_login(what: &str, reason: &Text) -> TargetError {
    TargetError::Auth { op: Op::OpenTarget, what: what.to_owned(), reason: reason.to_owned() }
}

impl ServerTarget {
    /// Opens a target server. The credentials hold its `token`, and its `pin` if the URL does not.
    pub fn open(url: &ServerUrl, id: Option<TargetId>, credentials: Option<&Credentials>) -> Result<Self, TargetError> {
        Self::open_with(url, id, credentials, Timing::default())
    }

    /// Like `open`, with other time limits.
    pub fn open_with(
        url: &ServerUrl,
        id: Option<TargetId>,
        credentials: Option<&Credentials>,
        timing: Timing,
    ) -> Result<Self, TargetError> {
        let text = url.to_string();
        let get = |name| credentials.and_then(|c| c.get(name));
        let pin = match (url.pin, get("pin")) {
            (Some(pin), _) => pin,
            (None, Some(pin)) => {
                pin.parse().map_err(|_| refused_login(&text, &t!("the pin in the credentials is not 64 hex digits")))?
            }
            (None, None) => {
                let reason = "the server's fingerprint is missing: zoneward target serve prints it in its URL";
                return Err(TargetError::Untrusted { op: Op::OpenTarget, what: text, reason: reason.into() });
            }
        };
        Self::connect(url, id, get("token"), Some(pin), timing)
    }

    /// Without encryption: only to measure what encryption costs.
    #[doc(hidden)]
    pub fn open_plain_to_measure(url: &ServerUrl, token: &str) -> Result<Self, TargetError> {
        Self::connect(url, None, Some(token), None, Timing::default())
    }

    fn connect(
        url: &ServerUrl,
        id: Option<TargetId>,
        token: Option<&str>,
        pin: Option<Digest>,
        timing: Timing,
    ) -> Result<Self, TargetError> {
        let op = Op::OpenTarget;
        let text = url.to_string();
        let token = token.ok_or_else(|| refused_login(&text, &t!("there is no token for it")))?;
        let link = ServerLink::new(url, pin, token, timing).map_err(|reason| refused_login(&text, &reason))?;
        let got = link.ask(LinkRequest::new(Method::GET, format!("{ROOT}/"))).map_err(|e| e.named(op, &text))?;
        let document: ServerDocument = got.json(op, &text)?;
        if document.protocol != VERSION {
            let how = t!("it uses protocol version {}, not {VERSION}", document.protocol);
            return Err(TargetError::Protocol { op, what: text, reason: how });
        }
        if let Some(id) = id.filter(|id| *id != document.target) {
            let reason = t!("the server holds target {}, not {id}", document.target);
            return Err(TargetError::Unplugged { op, what: text, reason });
        }
        let id = document.target;
        let known = Mutex::new(CachedServerDocument { at: Instant::now(), document, answered: true });
        Ok(Self { shared: Arc::new(RemoteServer { link, url: text, id, known }) })
    }

    pub fn document(&self) -> Result<ServerDocument, TargetError> {
        self.shared.fetch_document()
    }

    /// Lists removed sectors that the server still keeps.
    pub fn list_removed(&self, alias: ZoneAlias) -> Result<Vec<TrashEntry>, TargetError> {
        let what = format!("the removed sectors of zone {alias}");
        let ask = LinkRequest::new(Method::GET, format!("{ROOT}/zones/{alias}/removed"));
        Ok(self.shared.ask(Op::List, &what, ask)?.json::<RemovedList>(Op::List, &what)?.removed)
    }

    /// Restores a removed sector before its lock ends. Only tests of the server use this.
    #[cfg(test)]
    pub(crate) fn take_back(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        let ask = LinkRequest::new(Method::POST, format!("{ROOT}/zones/{alias}/removed/{copy}")).once();
        self.shared.ask(Op::TakeBack, &sector(copy), ask).map(drop)
    }

    /// Asks for a purge before the lock ends: a right server refuses with [`TargetError::Locked`].
    pub fn purge(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        let ask = LinkRequest::new(Method::DELETE, format!("{ROOT}/zones/{alias}/removed/{copy}"));
        self.shared.ask(Op::Remove, &sector(copy), ask).map(drop)
    }

    /// The result of the server's own scrub of a zone. A bad server can lie here, so it does not replace an audit.
    pub fn scrub_report(&self, alias: ZoneAlias) -> Result<ScrubReport, TargetError> {
        let what = format!("the scrub of zone {alias}");
        let ask = LinkRequest::new(Method::GET, format!("{ROOT}/zones/{alias}/scrub"));
        self.shared.ask(Op::Ask, &what, ask)?.json(Op::Ask, &what)
    }
}

fn sector(copy: CopyId) -> String {
    format!("sector {copy}")
}

/// A writer's id, by which it alone holds a sector.
fn writer_id() -> String {
    let mut id = [0u8; 16];
    fill_random(&mut id);
    hex(&id)
}

impl RemoteServer {
    fn fetch_document(&self) -> Result<ServerDocument, TargetError> {
        let document: ServerDocument = self
            .ask(Op::Ask, &self.url, LinkRequest::new(Method::GET, format!("{ROOT}/")))?
            .json(Op::Ask, &self.url)?;
        if document.target != self.id {
            let reason = t!("the server holds target {}, not {}", document.target, self.id);
            return Err(TargetError::Unplugged { op: Op::Ask, what: self.url.clone(), reason });
        }
        *self.known.lock() = CachedServerDocument { at: Instant::now(), document: document.clone(), answered: true };
        Ok(document)
    }

    /// Refuses a change on a server of a release before 0.5.0. Such a server is only read from.
    fn check_writable(&self, op: Op, what: &str) -> Result<(), TargetError> {
        let is_current = self.known.lock().document.kept;
        // It may have been updated since it was opened.
        if is_current || self.fetch_document()?.kept {
            return Ok(());
        }
        Err(TargetError::Outdated { op, what: what.to_owned() })
    }

    /// One exchange; a refusal is its error.
    fn ask(&self, op: Op, what: &str, ask: LinkRequest) -> Result<LinkAnswer, TargetError> {
        let got = self.link.ask(ask).map_err(|e| e.named(op, what))?;
        if got.status.is_success() { Ok(got) } else { Err(got.refusal(op, what)) }
    }
}

impl LinkAnswer {
    fn misbehaves(op: Op, what: &str, how: impl Into<Text>) -> TargetError {
        TargetError::Protocol { op, what: what.to_owned(), reason: how.into() }
    }

    fn json<T: serde::de::DeserializeOwned>(&self, op: Op, what: &str) -> Result<T, TargetError> {
        if !self.status.is_success() {
            return Err(self.refusal(op, what));
        }
        let bytes = self.body();
        serde_json::from_slice(&bytes)
            .map_err(|e| Self::misbehaves(op, what, t!("its JSON cannot be parsed: {}", plain(&e.to_string()))))
    }

    /// A number in a field of the answer.
    fn number(&self, op: Op, what: &str, field: &str) -> Result<u64, TargetError> {
        let text = self.headers.get(field).and_then(|v| v.to_str().ok());
        let number = text.filter(|t| t.bytes().all(|b| b.is_ascii_digit())).and_then(|t| t.parse().ok());
        number.ok_or_else(|| Self::misbehaves(op, what, t!("its response has no {field}")))
    }

    /// Why the server did not do it.
    fn refusal(&self, op: Op, what: &str) -> TargetError {
        let what = what.to_owned();
        let Ok(p) = serde_json::from_slice::<ServerProblem>(&self.body()) else {
            // A proxy, or another server.
            let said = after_colon(in_body(&self.body(), []));
            return match self.status {
                StatusCode::NOT_FOUND => TargetError::NotFound { op, what },
                StatusCode::UNAUTHORIZED => TargetError::Auth { op, what, reason: t!("401{said}") },
                // The answer to HEAD has no body.
                StatusCode::FORBIDDEN => TargetError::Auth { op, what, reason: t!("403{said}") },
                StatusCode::CONFLICT => TargetError::Busy { op, what },
                status => Self::misbehaves(op, &what, t!("status {}", status.as_u16()) + &said),
            };
        };
        let title = plain(p.title.english());
        let full = |title| TargetError::Full { op, what: what.clone(), source: std::io::Error::other(title) };
        match p.code {
            ProblemCode::Unauthorized | ProblemCode::Forbidden => {
                TargetError::Auth { op, what, reason: Text::words(title) }
            }
            ProblemCode::NotFound => TargetError::NotFound { op, what },
            ProblemCode::Busy => TargetError::Busy { op, what },
            ProblemCode::NotHeld => TargetError::Poisoned { op, what },
            ProblemCode::MismatchingOffset => match (p.provided_offset, p.expected_offset) {
                (Some(expected), Some(found)) => TargetError::WrongLength { op, what, expected, found },
                _ => Self::misbehaves(op, &what, "it rejected the offset without giving the correct one"),
            },
            ProblemCode::TooLarge => TargetError::TooLarge { op, what, len: 0, limit: p.limit.unwrap_or(0) },
            ProblemCode::Quota | ProblemCode::Full => full(title),
            ProblemCode::Locked => TargetError::Locked { op, what, left_s: p.locked_s.unwrap_or(0) },
            ProblemCode::Foreign => TargetError::Foreign { op, what, reason: "an unexpected item" },
            ProblemCode::Away => TargetError::Unplugged { op, what, reason: Text::words(title) },
            ProblemCode::BadRequest => {
                Self::misbehaves(op, &what, t!("it rejected the request: {}", Text::words(title)))
            }
            ProblemCode::Store => TargetError::Io { op, what, source: std::io::Error::other(title) },
        }
    }
}

impl Target for ServerTarget {
    fn id(&self) -> TargetId {
        self.shared.id
    }

    fn describe(&self) -> String {
        self.shared.url.clone()
    }

    fn capabilities(&self) -> Capabilities {
        let mut known = self.shared.known.lock().clone();
        if known.at.elapsed() >= if known.answered { FRESH } else { SILENT } {
            known.answered = self.document().is_ok();
            let mut last = self.shared.known.lock();
            (last.at, last.answered) = (Instant::now(), known.answered);
            known.document = last.document.clone();
        }
        let d = known.document;
        let free = known.answered.then_some(d.free_bytes);
        Capabilities {
            fixed_sectors: d.fixed_sectors,
            max_class_log2: d.max_class_log2.clamp(12, zoneward_base::limits::CLASS_LOG2_MAX),
            resume: d.resume,
            direct_write: false,
            ordered_write: true,
            free_bytes: free,
            proves: d.proofs.iter().any(|p| p == STRIPES),
            journals: self.support(),
        }
    }

    fn begin(&self, alias: ZoneAlias, copy: CopyId, how: BeginOptions) -> Result<Box<dyn IncomingSector>, TargetError> {
        Ok(Box::new(ServerIncoming::begin(&self.shared, alias, copy, how.epoch, how.urgent)?))
    }

    fn discard_incoming(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        let ask = LinkRequest::new(Method::DELETE, format!("{ROOT}/zones/{alias}/incoming/{copy}"));
        self.shared.ask(Op::Discard, &format!("incoming sector {copy}"), ask).map(drop)
    }

    fn list_incoming(&self, alias: ZoneAlias) -> Result<Vec<CopyId>, TargetError> {
        let what = format!("the incoming sectors of zone {alias}");
        let mut out: Vec<CopyId> = Vec::new();
        for _ in 0..PAGES_MAX {
            let path = paged(format!("{ROOT}/zones/{alias}/incoming"), out.last());
            let page: BegunUploads =
                self.shared.ask(Op::List, &what, LinkRequest::new(Method::GET, path))?.json(Op::List, &what)?;
            fits_a_page(&what, page.incoming.len())?;
            let empty = page.incoming.is_empty();
            out.extend(page.incoming);
            in_order(&what, &out, |c| *c)?;
            if !page.more || empty {
                return Ok(out);
            }
        }
        Err(LinkAnswer::misbehaves(Op::List, &what, "its listing never ends"))
    }

    fn reader(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn TargetReader>, TargetError> {
        let what = sector(copy);
        let ask = LinkRequest::new(Method::HEAD, format!("{ROOT}/zones/{alias}/sectors/{copy}"));
        let len = self.shared.ask(Op::Read, &what, ask)?.number(Op::Read, &what, "zoneward-length")?;
        Ok(Box::new(ServerReader::new(&self.shared, alias, copy, len)))
    }

    fn list(&self, alias: ZoneAlias) -> Result<SectorListing, TargetError> {
        let what = format!("the sectors of zone {alias}");
        let mut out = SectorListing::default();
        for _ in 0..PAGES_MAX {
            let path = paged(format!("{ROOT}/zones/{alias}/sectors"), out.sectors.last().map(|(c, _)| c));
            let page: ListingPage =
                self.shared.ask(Op::List, &what, LinkRequest::new(Method::GET, path))?.json(Op::List, &what)?;
            fits_a_page(&what, page.sectors.len())?;
            let empty = page.sectors.is_empty();
            out.sectors.extend(page.sectors);
            in_order(&what, &out.sectors, |(c, _)| *c)?;
            out.foreign = page.foreign;
            if !page.more || empty {
                return Ok(out);
            }
        }
        Err(LinkAnswer::misbehaves(Op::List, &what, "its listing never ends"))
    }

    fn list_zones(&self) -> Result<Vec<ZoneAlias>, TargetError> {
        let what = "the zones";
        let ask = LinkRequest::new(Method::GET, format!("{ROOT}/zones"));
        let mut zones = self.shared.ask(Op::List, what, ask)?.json::<ZoneList>(Op::List, what)?.zones;
        zones.sort_unstable();
        Ok(zones)
    }

    fn remove(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        self.shared.check_writable(Op::Remove, &sector(copy))?;
        let ask = LinkRequest::new(Method::DELETE, format!("{ROOT}/zones/{alias}/sectors/{copy}"));
        self.shared.ask(Op::Remove, &sector(copy), ask).map(drop)
    }

    fn put_object(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError> {
        let what = object(alias, name);
        object_fits(&what, bytes.len() as u64)?;
        self.shared.check_writable(Op::PutObject, &what)?;
        let path = format!("{ROOT}/zones/{alias}/objects/{}", name.file_name());
        let ask = LinkRequest::new(Method::PUT, path).body(Bytes::copy_from_slice(bytes));
        self.shared.ask(Op::PutObject, &what, ask).map(drop)
    }

    fn get_object(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<u8>, TargetError> {
        let op = Op::GetObject;
        let what = object(alias, name);
        let path = format!("{ROOT}/zones/{alias}/objects/{}", name.file_name());
        let ask = LinkRequest::new(Method::GET, path).limit(limit.max(ANSWER_LEN_MAX));
        let bytes = self.shared.ask(op, &what, ask)?.body();
        if bytes.len() as u64 > limit {
            return Err(TargetError::TooLarge { op, what, len: bytes.len() as u64, limit });
        }
        Ok(bytes.into())
    }

    fn journals(&self) -> &dyn Journals {
        self
    }

    fn upkeep(&self) -> &dyn Upkeep {
        self
    }

    fn versioning(&self) -> &dyn Versioning {
        self
    }

    fn connection(&self) -> &dyn Connection {
        self
    }
}

impl Journals for ServerTarget {
    fn support(&self) -> JournalSupport {
        if self.shared.known.lock().document.journals { JournalSupport::Appends } else { JournalSupport::None }
    }

    fn append(&self, alias: ZoneAlias, id: CopyId, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        journals::append(&self.shared, alias, id, offset, bytes)
    }

    fn lengths(&self, alias: ZoneAlias) -> Result<Vec<(CopyId, u64)>, TargetError> {
        journals::list(&self.shared, alias)
    }

    fn read(&self, alias: ZoneAlias, id: CopyId, offset: u64, buf: &mut [u8]) -> Result<(), TargetError> {
        journals::read(&self.shared, alias, id, offset, buf)
    }

    fn delete(&self, alias: ZoneAlias, id: CopyId) -> Result<(), TargetError> {
        self.shared.check_writable(Op::Remove, &crate::journal::subject(id))?;
        journals::remove(&self.shared, alias, id)
    }
}

impl Upkeep for ServerTarget {
    fn reserve_for(&self, alias: ZoneAlias, system_len: u64) -> Result<(), TargetError> {
        // Each server has space for short zone metadata. Whole MiB save requests.
        let is_short = system_len <= crate::limits::SYSTEM_LEN_MAX / 2;
        let len = if is_short { 0 } else { system_len.next_multiple_of(1 << 20) };
        let announced = self.shared.known.lock().document.system_bytes;
        if announced.is_some_and(|announced| announced != len) {
            let ask = LinkRequest::new(Method::PUT, format!("{ROOT}/zones/{alias}/reserve/{len}"));
            self.shared.ask(Op::Ask, &self.shared.url, ask)?;
            self.document()?;
        }
        Ok(())
    }

    fn parity(&self, alias: ZoneAlias, work: ParityWork) -> Result<Vec<RepairedFile>, TargetError> {
        match work {
            ParityWork::Look | ParityWork::Rewrite => Ok(self.scrub_report(alias)?.mended),
            ParityWork::Sweep | ParityWork::Protect { .. } => Ok(Vec::new()),
        }
    }

    fn prove(&self, alias: ZoneAlias, copy: CopyId, challenge: &Challenge) -> Result<Option<Digest>, TargetError> {
        if !self.shared.known.lock().document.proofs.iter().any(|p| p == STRIPES) {
            return Ok(None);
        }
        let op = Op::Prove;
        let what = sector(copy);
        let body = serde_json::to_vec(challenge).map_err(|e| TargetError::Io {
            op,
            what: what.clone(),
            source: std::io::Error::other(e),
        })?;
        let ask = LinkRequest::new(Method::POST, format!("{ROOT}/zones/{alias}/sectors/{copy}/prove"))
            .body(body.into())
            .carries(challenge.bytes())
            .time(PROOF_TIME);
        Ok(Some(self.shared.ask(op, &what, ask)?.json::<ProofDigest>(op, &what)?.digest))
    }
}

impl Versioning for ServerTarget {
    fn protection(&self) -> Result<Protection, TargetError> {
        let kept_days = self.shared.known.lock().document.lock_days;
        Ok(Protection { kept_days: (kept_days > 0).then_some(kept_days), ..Protection::default() })
    }

    fn replaced_objects(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<Vec<u8>>, TargetError> {
        let op = Op::GetObject;
        let what = object(alias, name);
        let path = format!("{ROOT}/zones/{alias}/objects/{}/replaced", name.file_name());
        let list = match self.shared.ask(op, &what, LinkRequest::new(Method::GET, path.clone())) {
            Ok(got) => got.json::<ReplacedList>(op, &what)?.replaced,
            // A server of the first release keeps none.
            Err(e) if e.is_not_found() => return Ok(Vec::new()),
            Err(e) => return Err(e),
        };
        let mut out: Vec<Vec<u8>> = Vec::new();
        for one in list.iter().filter(|r| r.len <= limit && r.mark.bytes().all(|b| b.is_ascii_hexdigit())) {
            let ask = LinkRequest::new(Method::GET, format!("{path}/{}", one.mark)).limit(limit.max(ANSWER_LEN_MAX));
            match self.shared.ask(op, &what, ask) {
                Ok(got) => out.push(got.body().into()),
                // Its lock ended meanwhile.
                Err(e) if e.is_not_found() => {}
                Err(e) => return Err(e),
            }
            if out.len() == REPLACED_MAX {
                break;
            }
        }
        out.retain(|bytes| bytes.len() as u64 <= limit);
        Ok(out)
    }
}

impl Connection for ServerTarget {
    fn offer(&self) -> OperatorOffer {
        let d = self.shared.known.lock().document.clone();
        OperatorOffer { quota_bytes: d.quota_bytes, price: d.price, ends_ms: d.expires_ms }
    }

    fn is_outdated(&self) -> bool {
        !self.shared.known.lock().document.kept
    }
}

impl VersionedStore for ServerTarget {
    fn kept_files(&self, alias: ZoneAlias) -> Result<Vec<KeptFile>, TargetError> {
        let what = format!("the removed sectors of zone {alias}");
        // The names go into requests and messages.
        let is_plain =
            |text: &str| text.len() <= 64 && text.bytes().all(|b| b.is_ascii_alphanumeric() || b".-".contains(&b));
        let mut all: Vec<KeptFile> = Vec::new();
        for _ in 0..PAGES_MAX {
            let path = paged(format!("{ROOT}/zones/{alias}/kept"), all.last().map(KeptFile::path));
            let page: KeptPage =
                self.shared.ask(Op::List, &what, LinkRequest::new(Method::GET, path))?.json(Op::List, &what)?;
            fits_a_page(&what, page.files.len())?;
            all.extend(page.files.into_iter().filter(|file| is_plain(&file.name) && is_plain(&file.version)));
            if !page.more {
                return Ok(all);
            }
        }
        Err(LinkAnswer::misbehaves(Op::List, &what, "its listing never ends"))
    }

    fn kept_reader(&self, alias: ZoneAlias, file: &KeptFile) -> Result<Box<dyn TargetReader>, TargetError> {
        Ok(Box::new(ServerReader::of_kept(&self.shared, alias, file)))
    }
}

fn object(alias: ZoneAlias, name: ObjectName) -> String {
    format!("zones/{alias}/{}", name.file_name())
}

fn paged(path: String, last: Option<impl std::fmt::Display>) -> String {
    match last {
        Some(last) => format!("{path}?after={last}"),
        None => path,
    }
}

/// Rejects a page that is longer than the protocol allows: with the page limit, this bounds the memory for a list.
fn fits_a_page(what: &str, len: usize) -> Result<(), TargetError> {
    let how = || t!("it listed {len} entries on one page, more than {PAGE_LEN}");
    if len > PAGE_LEN { Err(LinkAnswer::misbehaves(Op::List, what, how())) } else { Ok(()) }
}

/// Rejects a list that is unsorted or has duplicates.
fn in_order<T>(what: &str, all: &[T], copy: impl Fn(&T) -> CopyId) -> Result<(), TargetError> {
    let sorted = all.windows(2).all(|w| matches!(w, [a, b] if copy(a) < copy(b)));
    if sorted { Ok(()) } else { Err(LinkAnswer::misbehaves(Op::List, what, "its list is not in order")) }
}
