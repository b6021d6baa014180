//! HTTP requests with a limit on everything: idle time, tries, and response size, whatever the server says.
//!
//! All requests that are sent here are idempotent: they put a whole object, read, or remove. [`meaning`] classifies a
//! response, for all stores alike.

mod rclone;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use http::{HeaderMap, Method, StatusCode, header};
use parking_lot::Mutex;
use reqwest::{Certificate, Url};
use zoneward_base::message::{Text, messages};

use super::body::PacedBody;
use super::retry_policy::{Backoff, RetryPolicy};
use super::watchdog::{LastHeard, Watchdog};
use crate::adapters::rclone::Rclone;
use crate::credentials::Credentials;
use crate::errors::{Op, TargetError};
use crate::http_client::HttpRoute;
use crate::limits::{
    ANSWER_LEN_MAX, CONNECT_MS, HOPS_MAX, OPEN_TIME, PARTS_IN_FLIGHT, REQUEST_MS, SILENCE, SLOWEST_BYTES_PER_S, TRIES,
};
use crate::transfer::error_text::{self, after_colon};
use crate::transfer::rate_limit::{Flow, FlowStopped};
use crate::transfer::xml;

/// Bytes of an error's name in an answer.
const CODE_LEN_MAX: usize = 64;
/// Credentials to redact from a server's messages.
const SECRETS: [&str; 3] = ["password", "secret_access_key", "session_token"];
/// The header that names a bucket's own region.
pub(crate) const BUCKET_REGION: &str = "x-amz-bucket-region";

/// The meaning of a refusal, for all kinds of stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RefusalKind {
    /// Transient: a retry may succeed.
    Passes,
    /// Transient, and the client must slow down.
    Throttled,
    Full,
    /// The server takes no request of this length.
    TooLong,
    /// The resource is at another address.
    Elsewhere,
    /// The credentials are missing, or wrong.
    Unknown,
    /// It is not allowed: a person has to act.
    Refused,
    Missing,
    /// It is in an archive, and must be thawed first.
    Archived,
    /// The server failed, and will again.
    Failed,
    Nonsense,
}

/// The meanings of S3's error codes. They count before the status.
const CODES: [(RefusalKind, &[&str]); 5] = [
    (RefusalKind::Archived, &["InvalidObjectState", "BlobArchived"]),
    (
        RefusalKind::Passes,
        &["RequestTimeout", "InternalError", "OperationAborted", "ConditionalRequestConflict", "ConnectionClosed"],
    ),
    (
        RefusalKind::Throttled,
        &["SlowDown", "ServiceUnavailable", "Throttling", "RequestLimitExceeded", "TooManyRequests"],
    ),
    (
        RefusalKind::Full,
        &[
            "QuotaExceeded",
            "XMinioStorageFull",
            "StorageFull",
            "ServiceQuotaExceeded",
            "XMinioAdminBucketQuotaExceeded",
        ],
    ),
    (RefusalKind::TooLong, &["EntityTooLarge", "RequestEntityTooLarge"]),
];

/// Classifies an answer that is no success.
pub(crate) fn meaning(status: StatusCode, code: &str, said: &str) -> RefusalKind {
    if error_text::reports_no_space(said) {
        return RefusalKind::Full;
    }
    if let Some((meaning, _)) = CODES.iter().find(|(_, names)| names.contains(&code)) {
        return *meaning;
    }
    match status.as_u16() {
        // 423 is a brief lock, 425 asks for a retry; from 520 on, a proxy reports that its server is unreachable.
        408 | 423 | 425 | 500 | 502 | 504 | 520..=524 => RefusalKind::Passes,
        429 | 503 => RefusalKind::Throttled,
        402 | 507 => RefusalKind::Full,
        413 => RefusalKind::TooLong,
        300..=399 => RefusalKind::Elsewhere,
        401 | 407 => RefusalKind::Unknown,
        403 | 405 => RefusalKind::Refused,
        404 | 410 => RefusalKind::Missing,
        500..=599 => RefusalKind::Failed,
        _ => RefusalKind::Nonsense,
    }
}

/// A connection pool to one server, and what went over it.
pub(crate) struct Wire {
    /// A redirect may lead to another route than that of the target's URL.
    clients: Mutex<BTreeMap<HttpRoute, reqwest::Client>>,
    /// The certificates that the user trusts.
    ca: Vec<Certificate>,
    /// Takes the place of `clients`, for a drive.
    rclone: Option<Arc<Rclone>>,
    /// Checks each successful response.
    look: AnswerCheck,
    /// The target's URL, for people.
    url: String,
    sent: AtomicU64,
    received: AtomicU64,
    pauses: Backoff,
    heard: LastHeard,
    secrets: Vec<String>,
    /// Time for all tries of a request that opens the target.
    open_time: Duration,
}

/// Checks a successful response: some stores report failures in it.
pub(crate) type AnswerCheck = fn(&WireRequest, HttpAnswer) -> Result<HttpAnswer, WireError>;

impl fmt::Debug for Wire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Wire")
    }
}

/// A request, and how many bytes its answer may have.
pub(crate) struct WireRequest {
    pub method: Method,
    pub url: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub answer_max: u64,
}

impl WireRequest {
    /// A proxy or rclone may take a whole body at once, and pass it on beside others. A dead link shows sooner, in TCP.
    fn silence(&self) -> Duration {
        let answer_len = self.answer_max.saturating_mul(2).min(ANSWER_LEN_MAX).max(self.answer_max);
        request_ms(answer_len.saturating_add(self.body.len() as u64 * PARTS_IN_FLIGHT as u64))
    }
}

/// A whole answer of status 2xx.
pub(crate) struct HttpAnswer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// Why there is no answer to work with.
#[messages]
#[derive(Debug, thiserror::Error)]
pub(crate) enum WireError {
    #[error("{0}")]
    Unreachable(Text),
    #[error("it took longer than {} seconds", .0.as_secs())]
    TimedOut(Duration),
    #[error("its response is longer than the requested {0} bytes")]
    Endless(u64),
    #[error("its response was truncated")]
    Short,
    #[error("it returned {status}{}{code}{}", if .code.is_empty() { "" } else { " " }, after_colon(.said))]
    Status {
        status: StatusCode,
        code: String,
        /// The server's message, sanitised.
        said: String,
        wait: Option<Duration>,
        /// The region that it names.
        region: Option<String>,
    },
    /// A redirect of a request that is not a read.
    #[error("it redirects to {0}: if the target is there, use that address")]
    Elsewhere(String),
    #[error("{0}")]
    Nonsense(Text),
}

impl From<FlowStopped> for WireError {
    fn from(stopped: FlowStopped) -> Self {
        Self::Unreachable(Text::of(&stopped))
    }
}

impl WireError {
    /// An answer without more than its status and a name.
    pub fn status(status: StatusCode, code: String) -> Self {
        WireError::Status { status, code, said: String::new(), wait: None, region: None }
    }

    /// Whether the error is transient.
    pub fn passes(&self) -> bool {
        match self {
            WireError::Unreachable(_) | WireError::TimedOut(_) | WireError::Short => true,
            WireError::Endless(_) | WireError::Nonsense(_) | WireError::Elsewhere(_) => false,
            WireError::Status { status, code, said, .. } => {
                matches!(meaning(*status, code, said), RefusalKind::Passes | RefusalKind::Throttled)
            }
        }
    }

    /// As a target's error. A code that only one kind of server has is for its adapter to look at first.
    pub fn to_target(&self, op: Op, what: &str) -> TargetError {
        let what = what.to_owned();
        let reason = Text::of(self);
        let other = || io::Error::other(reason.clone());
        let (meaning, wait) = match self {
            WireError::Unreachable(_) | WireError::TimedOut(_) | WireError::Short => {
                return TargetError::Unreachable { op, what, reason };
            }
            WireError::Endless(_) | WireError::Nonsense(_) | WireError::Elsewhere(_) => {
                return TargetError::Protocol { op, what, reason };
            }
            WireError::Status { status, code, said, wait, .. } => (meaning(*status, code, said), wait),
        };
        match meaning {
            RefusalKind::Passes | RefusalKind::Failed => TargetError::Io { op, what, source: other() },
            RefusalKind::Throttled => {
                let wait_ms = wait.map(|w| w.as_millis().min(u64::MAX.into()) as u64);
                TargetError::Throttled { op, what, wait_ms }
            }
            RefusalKind::Full => TargetError::Full { op, what, source: other() },
            RefusalKind::TooLong => TargetError::TakesLess { op, what },
            RefusalKind::Unknown => TargetError::Auth { op, what, reason },
            RefusalKind::Refused => TargetError::Denied { op, what, source: other() },
            RefusalKind::Archived => TargetError::Archived { op, what, reason },
            RefusalKind::Missing => TargetError::NotFound { op, what },
            RefusalKind::Elsewhere | RefusalKind::Nonsense => TargetError::Protocol { op, what, reason },
        }
    }
}

/// The idle timeout of a request while this many bytes move where this process cannot see them.
pub(crate) fn request_ms(bytes: u64) -> Duration {
    Duration::from_millis(REQUEST_MS + bytes.saturating_mul(1000) / SLOWEST_BYTES_PER_S)
}

impl Wire {
    /// A pool without connections.
    pub fn new(credentials: Option<&Credentials>, what: &str, look: AnswerCheck) -> Result<Self, TargetError> {
        let pem = credentials.and_then(|c| c.get("ca")).unwrap_or_default();
        let ca = Certificate::from_pem_bundle(pem.as_bytes()).map_err(|_| TargetError::Auth {
            op: Op::OpenTarget,
            what: what.to_owned(),
            reason: t!("its ca is not a certificate in PEM format"),
        })?;
        let sent = AtomicU64::new(0);
        let received = AtomicU64::new(0);
        let secrets = SECRETS.iter().filter_map(|name| Some(credentials?.get(name)?.to_owned())).collect();
        let url = what.to_owned();
        let pauses = Backoff::default();
        Ok(Self {
            clients: Mutex::default(),
            ca,
            rclone: None,
            look,
            url,
            sent,
            received,
            pauses,
            heard: LastHeard::default(),
            secrets,
            open_time: OPEN_TIME,
        })
    }

    fn client_for(&self, url: &Url) -> Result<reqwest::Client, WireError> {
        let route = HttpRoute::to(url);
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(&route) {
            return Ok(client.clone());
        }
        let builder = route
            .client(self.ca.clone())
            .http1_only()
            .connect_timeout(Duration::from_millis(CONNECT_MS))
            // A restarted router has forgotten this connection, and stays silent.
            .tcp_user_timeout(SILENCE)
            .tcp_keepalive(SILENCE / 4)
            .tcp_keepalive_interval(SILENCE / 4)
            .tcp_keepalive_retries(3)
            .pool_idle_timeout(Duration::from_secs(30));
        let client = builder.build().map_err(|e| WireError::Unreachable(reasons(&e)))?;
        clients.insert(route, client.clone());
        Ok(client)
    }

    pub fn through(self, rclone: Arc<Rclone>) -> Self {
        Self { rclone: Some(rclone), ..self }
    }

    pub fn leads_to_drive(&self) -> bool {
        self.rclone.is_some()
    }

    /// Bytes of content that went out and came in.
    pub fn moved(&self) -> (u64, u64) {
        (self.sent.load(Ordering::Relaxed), self.received.load(Ordering::Relaxed))
    }

    /// Sends a request until it is answered or times out.
    pub async fn ask(&self, ask: &WireRequest) -> Result<HttpAnswer, WireError> {
        self.ask_doubting(ask, None).await
    }

    /// Like [`Self::ask`], but the status `doubted` gets only a few tries: the caller knows a lasting cause of it.
    pub async fn ask_doubting(&self, ask: &WireRequest, doubted: Option<StatusCode>) -> Result<HttpAnswer, WireError> {
        let all_tries = self.try_often(ask, doubted);
        if RetryPolicy::now() != RetryPolicy::Opening {
            return Flow::current().run(Box::pin(all_tries)).await?;
        }
        tokio::time::timeout(self.open_time, all_tries).await.unwrap_or(Err(WireError::TimedOut(self.open_time)))
    }

    async fn try_often(&self, ask: &WireRequest, doubted: Option<StatusCode>) -> Result<HttpAnswer, WireError> {
        let mut doubts = 0;
        let mut trial = self.pauses.begin(RetryPolicy::now());
        loop {
            let failed = match self.ask_once(ask).await {
                Ok(answer) => {
                    self.pauses.answered();
                    return Ok(answer);
                }
                Err(e) => e,
            };
            let asked = match &failed {
                WireError::Status { status, wait, .. } => {
                    doubts += u32::from(Some(*status) == doubted);
                    *wait
                }
                WireError::TimedOut(time) => {
                    trial.was_silent(*time);
                    None
                }
                _ => None,
            };
            if !failed.passes() {
                self.pauses.answered();
                return Err(failed);
            }
            match trial.again(asked) {
                Some(wait) if doubts < TRIES => self.pauses.wait(wait).await,
                _ => return Err(failed),
            }
        }
    }

    async fn ask_once(&self, ask: &WireRequest) -> Result<HttpAnswer, WireError> {
        let answer = match &self.rclone {
            Some(rclone) => Box::pin(self.ask_rclone(rclone, ask)).await,
            None => self.exchange(None, ask).await,
        };
        if let (Err(WireError::TimedOut(_)), Some(rclone)) = (&answer, self.rclone.clone()) {
            // Without a thread, the old server is tried again.
            let _ = tokio::task::spawn_blocking(move || rclone.end()).await;
        }
        answer.and_then(|answer| (self.look)(ask, answer))
    }

    /// `socket` is the client of a server that is not reached by its URL.
    async fn exchange(&self, socket: Option<&reqwest::Client>, ask: &WireRequest) -> Result<HttpAnswer, WireError> {
        let mut url: Url = ask.url.parse().map_err(|_| WireError::Nonsense(t!("the URL cannot be used")))?;
        let mut headers = ask.headers.clone();
        if ask.method == Method::PUT || ask.method == Method::POST {
            // Also of nothing: without it some servers refuse, and others wait for more.
            headers.insert(header::CONTENT_LENGTH, ask.body.len().into());
        }
        for _ in 0..=HOPS_MAX {
            let client = match socket {
                Some(client) => client.clone(),
                None => self.client_for(&url)?,
            };
            let mut request = reqwest::Request::new(ask.method.clone(), url.clone());
            request.headers_mut().clone_from(&headers);
            let watchdog = Watchdog::new(&self.heard);
            *request.body_mut() = Some(reqwest::Body::wrap(PacedBody::new(ask.body.clone(), &watchdog)));
            // The answer to a read may be long, but it begins soon. Other requests may take work first.
            let is_read = ask.method == Method::GET || ask.method == Method::HEAD;
            let silence = if is_read { request_ms(0) } else { ask.silence() };
            let response =
                watchdog.watch(silence, client.execute(request)).await.ok_or(WireError::TimedOut(silence))?;
            let response = response.map_err(|e| self.unreachable(&e, &url))?;
            self.sent.fetch_add(ask.body.len() as u64, Ordering::Relaxed);
            watchdog.answered();
            let Some(next) = elsewhere(&response, &url) else {
                let answer = watchdog.watch(ask.silence(), self.take(ask, response, &watchdog)).await;
                return answer.ok_or(WireError::TimedOut(ask.silence()))?;
            };
            if !is_read {
                return Err(WireError::Elsewhere(next.origin().ascii_serialization()));
            }
            if !same_server(&url, &next) {
                // Another host must not get our credentials.
                let range = headers.remove(header::RANGE);
                headers = range.map(|range| (header::RANGE, range)).into_iter().collect();
            }
            url = next;
        }
        Err(WireError::Nonsense(t!("it redirects too many times")))
    }

    /// Reads an answer to its end.
    async fn take(
        &self,
        ask: &WireRequest,
        response: reqwest::Response,
        watchdog: &Watchdog,
    ) -> Result<HttpAnswer, WireError> {
        let status = response.status();
        let headers = response.headers().clone();
        // Only the body of an error may be cut short.
        let max = if status.is_success() { ask.answer_max } else { 4096 };
        let promised = response.content_length();
        if status.is_success() && ask.method != Method::HEAD && promised.is_some_and(|n| n > max) {
            return Err(WireError::Endless(max));
        }
        let mut body = BytesMut::with_capacity(promised.unwrap_or(0).min(max) as usize);
        let mut stream = response.bytes_stream();
        while let Some(piece) = stream.next().await {
            let piece = match piece {
                Ok(piece) => piece,
                Err(_) if !status.is_success() => break,
                Err(e) if e.is_timeout() || e.is_connect() => return Err(WireError::Unreachable(reasons(&e))),
                Err(_) => return Err(WireError::Short),
            };
            self.received.fetch_add(piece.len() as u64, Ordering::Relaxed);
            watchdog.received(piece.len());
            let room = max.saturating_sub(body.len() as u64) as usize;
            body.extend_from_slice(piece.get(..room).unwrap_or(&piece));
            if piece.len() > room {
                if status.is_success() {
                    return Err(WireError::Endless(max));
                }
                break;
            }
        }
        if status.is_success() {
            // Some servers send a range with the status of a whole file.
            let status = if is_range(&ask.headers, &headers) { StatusCode::PARTIAL_CONTENT } else { status };
            return Ok(HttpAnswer { status, headers, body: body.freeze() });
        }
        let region = headers.get(BUCKET_REGION).and_then(|v| v.to_str().ok()).map(str::to_owned);
        let region = region.or_else(|| xml::text_of(&body, "Region")).filter(|r| is_name(r));
        let login = ask.headers.get(header::AUTHORIZATION).and_then(|v| v.to_str().ok()?.rsplit(' ').next());
        let said = error_text::in_body(&body, self.secrets.iter().map(String::as_str).chain(login));
        // Many servers only repeat the status.
        let said = Some(said).filter(|said| !status.to_string().to_lowercase().ends_with(&said.to_lowercase()));
        let wait = wait_of(&headers, SystemTime::now());
        Err(WireError::Status { status, code: code_of(&body), said: said.unwrap_or_default(), wait, region })
    }

    fn unreachable(&self, e: &reqwest::Error, url: &Url) -> WireError {
        let tls = url.scheme() == "https";
        if tls && causes(e).any(speaks_no_tls) {
            let plain = self.url.replacen("://", "+http://", 1);
            return WireError::Nonsense(t!("it does not support TLS; its URL without TLS is {plain}"));
        }
        if let Some(rustls::Error::InvalidCertificate(why)) = causes(e).find_map(|e| e.downcast_ref()) {
            // This may be transient: a hotel's captive portal looks the same.
            let anew = how_to_certify(&reasons(e), url.host_str().unwrap_or_default());
            return WireError::Unreachable(anew.unwrap_or_else(|| t!("{}; {:t}", reasons(e), certificate_advice(why))));
        }
        let no_http = |e: &(dyn std::error::Error + 'static)| {
            e.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse)
        };
        if !tls && causes(e).any(no_http) {
            let secure = self.url.replacen("+http://", "://", 1);
            return WireError::Unreachable(t!("{}; if it uses TLS, its URL is {secure}", reasons(e)));
        }
        WireError::Unreachable(reasons(e))
    }
}

/// Whether an answer names exactly the range that was asked for.
fn is_range(asked: &HeaderMap, answer: &HeaderMap) -> bool {
    let asked = asked.get(header::RANGE).and_then(|v| v.to_str().ok()?.strip_prefix("bytes="));
    let named =
        answer.get(header::CONTENT_RANGE).and_then(|v| v.to_str().ok()?.strip_prefix("bytes ")?.split_once('/'));
    named.is_some_and(|(range, _)| asked == Some(range))
}

/// The redirect target, if any. S3's region hints are left to its adapter.
fn elsewhere(response: &reqwest::Response, from: &Url) -> Option<Url> {
    if !response.status().is_redirection() {
        return None;
    }
    let to = response.headers().get(header::LOCATION)?;
    let next = from.join(to.to_str().ok()?).ok()?;
    let web = matches!(next.scheme(), "http" | "https") && !response.headers().contains_key(BUCKET_REGION);
    web.then_some(next)
}

/// Whether both are one server, or the second is the first behind TLS.
fn same_server(from: &Url, to: &Url) -> bool {
    let usual = |url: &Url| url.port().is_none();
    from.origin() == to.origin()
        || from.host() == to.host() && from.scheme() == "http" && to.scheme() == "https" && usual(from) && usual(to)
}

/// How long a server asks to wait: in seconds, or until a time by its own clock.
fn wait_of(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = |name| headers.get(name).and_then(|v| v.to_str().ok()).map(str::trim);
    let date = |text: &str| text.parse::<actix_http::header::HttpDate>().ok().map(SystemTime::from);
    let asked = text(header::RETRY_AFTER)?;
    if let Ok(seconds) = asked.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let now = text(header::DATE).and_then(date).unwrap_or(now);
    date(asked).map(|until| until.duration_since(now).unwrap_or_default())
}

pub(crate) fn is_name(text: &str) -> bool {
    (1..=CODE_LEN_MAX).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
}

/// The name that an XML answer gives an error, in letters and digits alone; empty if it has none.
pub(crate) fn code_of(body: &[u8]) -> String {
    let code = xml::text_of(body, "Code").unwrap_or_default();
    code.chars().filter(char::is_ascii_alphanumeric).take(CODE_LEN_MAX).collect()
}

/// An error and all that caused it, also what an error of the operating system wraps.
pub(crate) fn causes<'e>(e: &'e reqwest::Error) -> impl Iterator<Item = &'e (dyn std::error::Error + 'static)> {
    let first: &'e (dyn std::error::Error + 'static) = e;
    std::iter::successors(Some(first), |e| {
        let wrapped = e.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        wrapped.map(|w| w as &(dyn std::error::Error + 'static)).or_else(|| e.source())
    })
}

/// How to make a certificate for `host`, if a connection failed for these reasons because its own can never be trusted.
/// `openssl req -x509` makes such ones unless it is told otherwise.
pub fn how_to_certify(reasons: &Text, host: &str) -> Option<Text> {
    // The verifier's cause is known to rustls only as a text.
    if !["CaUsedAsEndEntity", "not valid for any names"].iter().any(|words| reasons.english().contains(words)) {
        return None;
    }
    let host = host.trim_matches(['[', ']']);
    let kind = if host.parse::<std::net::IpAddr>().is_ok() { "IP" } else { "DNS" };
    Some(t!(
        "the server's certificate is marked CA:TRUE or has no host name. Create a new one: openssl req -x509 -nodes \
         -days 3650 -keyout key.pem -out cert.pem -subj /CN=server -addext basicConstraints=CA:FALSE -addext \
         subjectAltName={kind}:{host}"
    ))
}

fn certificate_advice(why: &rustls::CertificateError) -> &'static str {
    use rustls::CertificateError as E;
    match why {
        E::Expired | E::ExpiredContext { .. } | E::NotValidYet | E::NotValidYetContext { .. } => {
            "check this node's clock, or renew the server's certificate"
        }
        E::NotValidForName | E::NotValidForNameContext { .. } => "the host name in the URL must match the certificate",
        _ => {
            "to use your own certificate, put its issuer's PEM text in the credentials as ca: see docs/targets/targets.md"
        }
    }
}

fn speaks_no_tls(e: &(dyn std::error::Error + 'static)) -> bool {
    let other = rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType);
    e.downcast_ref::<rustls::Error>().is_some_and(|e| *e == other)
}

/// An error's causes without the URL, whose query could be long.
pub(crate) fn reasons(e: &reqwest::Error) -> Text {
    let all = Text::join(std::iter::successors(std::error::Error::source(e), |e| (*e).source()), ": ");
    if all.is_empty() { t!("the request failed") } else { all }
}

mod stream;
#[cfg(test)]
mod tests;
