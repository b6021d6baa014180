//! Connections to one server: pinned TLS 1.3, HTTP/1.1, a few at a time, a timeout for each exchange.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderMap, HeaderValue};
use http::{Method, StatusCode};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme};
use tokio::sync::Semaphore;
use tower::util::MapFutureLayer;
use zoneward_base::ids::Digest;
use zoneward_base::message::{Text, messages};

use super::Timing;
use crate::errors::{Op, TargetError};
use crate::limits::{ANSWER_LEN_MAX, LINK_TRIES, LINKS_MAX, TRY_PAUSE};
use crate::transfer::net::{LastHeard, PacedBody, RetryPolicy, Watchdog, causes, reasons, wait};
use crate::transfer::rate_limit::{Flow, FlowStopped};
use crate::transfer::runtime::runtime;
use crate::transfer::tls::{fingerprint, provider};
use crate::url::ServerUrl;

/// Pieces of a body that are shorter are copied together.
const FRAME_LEN_MIN: usize = 16 << 10;

/// Each piece of a body costs CPU time. Beyond this many, they must have [`PIECE_LEN_MEAN`] bytes on average.
const PIECES_FREE: u64 = 1 << 16;
const PIECE_LEN_MEAN: u64 = 16;

#[derive(Debug, Clone)]
pub(super) enum LinkError {
    /// No connection, or it broke.
    Broken(Text),
    /// It made no progress for so long.
    Slow(Duration),
    /// Its flow ended it.
    Stopped,
    /// Another key than the pinned one.
    Stranger(Digest),
    /// More bytes than were asked for.
    Endless(u64),
    /// Very many pieces of a few bytes each.
    Crumbs,
}

impl LinkError {
    pub fn named(self, op: Op, what: &str) -> TargetError {
        let what = what.to_owned();
        match self {
            LinkError::Broken(reason) => TargetError::Unreachable { op, what, reason },
            LinkError::Stopped => FlowStopped.named(op, &what),
            LinkError::Slow(time) => {
                let reason = t!("no data was received for {:.1} s", time.as_secs_f32());
                TargetError::Unreachable { op, what, reason }
            }
            LinkError::Stranger(found) => TargetError::Untrusted { op, what, reason: t!("its fingerprint is {found}") },
            LinkError::Endless(limit) => {
                TargetError::Protocol { op, what, reason: t!("it sent more than the limit of {limit} bytes") }
            }
            LinkError::Crumbs => {
                TargetError::Protocol { op, what, reason: t!("it sends its response only a few bytes at a time") }
            }
        }
    }
}

#[derive(Clone)]
pub(super) struct LinkRequest {
    method: Method,
    path: String,
    fields: Vec<(&'static str, String)>,
    body: Bytes,
    limit: u64,
    carries: u64,
    time: Option<Duration>,
    tries: u32,
}

impl LinkRequest {
    pub fn new(method: Method, path: String) -> Self {
        let fields = Vec::new();
        let body = Bytes::new();
        Self { method, path, fields, body, limit: ANSWER_LEN_MAX, carries: 0, time: None, tries: LINK_TRIES }
    }

    /// Must not be sent twice.
    pub fn once(mut self) -> Self {
        self.tries = 1;
        self
    }

    pub fn field(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.fields.push((name, value.into()));
        self
    }

    pub fn body(mut self, body: Bytes) -> Self {
        self.body = body;
        self
    }

    /// Most bytes of the answer.
    pub fn limit(mut self, limit: u64) -> Self {
        self.limit = limit;
        self
    }

    /// Bytes that the server processes or returns, for the deadline.
    pub fn carries(mut self, bytes: u64) -> Self {
        self.carries = bytes;
        self
    }

    /// Overrides the default request timeout.
    pub fn time(mut self, time: Duration) -> Self {
        self.time = Some(time);
        self
    }
}

pub(super) struct LinkAnswer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub frames: Vec<Bytes>,
}

impl LinkAnswer {
    /// The body in one piece.
    pub fn body(&self) -> Bytes {
        match self.frames.as_slice() {
            [one] => one.clone(),
            all => all.concat().into(),
        }
    }

    pub fn len(&self) -> u64 {
        self.frames.iter().map(|f| f.len() as u64).sum()
    }
}

/// Starts work on the shared runtime; it ends when the handle is aborted or the work does.
pub(super) fn start<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> Result<tokio::task::JoinHandle<T>, LinkError> {
    Ok(runtime().map_err(|e| LinkError::Broken(Text::of(&e)))?.spawn(Flow::inherit(work)))
}

/// Runs work on the shared runtime and waits for it: from any thread, also one of another runtime.
pub(super) fn run<T: Send + 'static>(
    work: impl Future<Output = Result<T, LinkError>> + Send + 'static,
) -> Result<T, LinkError> {
    wait(RetryPolicy::of(Op::Ask), work).map_err(|e| LinkError::Broken(Text::of(&e)))?
}

struct Inner {
    client: reqwest::Client,
    /// The URL that paths are appended to.
    origin: String,
    timing: Timing,
    room: Semaphore,
    heard: LastHeard,
}

/// A link to one server.
#[derive(Clone)]
pub(super) struct ServerLink(Arc<Inner>);

impl ServerLink {
    pub fn new(url: &ServerUrl, pin: Option<Digest>, token: &str, timing: Timing) -> Result<Self, Text> {
        let mut token =
            HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| t!("the token is not a line of text"))?;
        token.set_sensitive(true);
        let heard = LastHeard::default();
        let server = heard.clone();
        // A fixed timeout would end a handshake that only waits behind our own uploads in a router's queue.
        let watched = MapFutureLayer::new(move |connecting| watch_connect(Watchdog::new(&server), timing, connecting));
        let client = crate::http_client::pinned_client(pinned_config(pin.unwrap_or_default())?)
            .default_headers(HeaderMap::from_iter([(AUTHORIZATION, token)]))
            .http1_only()
            // The watchdog decides when to give up. By default, the kernel would do so after 30 s.
            .tcp_user_timeout(None)
            .tcp_keepalive(None)
            .pool_max_idle_per_host(LINKS_MAX)
            .connector_layer(watched)
            .build()
            .map_err(|e| reasons(&e))?;
        let origin = format!("{}://{}", if pin.is_some() { "https" } else { "http" }, url.authority());
        Ok(Self(Arc::new(Inner { client, origin, timing, room: Semaphore::new(LINKS_MAX), heard })))
    }

    pub fn timing(&self) -> Timing {
        self.0.timing
    }

    /// One exchange, from any thread.
    pub fn ask(&self, ask: LinkRequest) -> Result<LinkAnswer, LinkError> {
        let link = self.clone();
        run(async move { link.exchange(ask).await })
    }

    /// One exchange, retried while no answer comes, if that is safe.
    pub async fn exchange(&self, ask: LinkRequest) -> Result<LinkAnswer, LinkError> {
        let mut pause = TRY_PAUSE;
        for _ in 1..ask.tries {
            match self.once(&ask).await {
                // A slow server is not retried at once: a retry would not be any faster.
                Err(LinkError::Broken(_)) => {}
                done => return done,
            }
            tokio::time::sleep(pause).await;
            pause *= 2;
        }
        self.once(&ask).await
    }

    pub async fn once(&self, ask: &LinkRequest) -> Result<LinkAnswer, LinkError> {
        Flow::current().run(Box::pin(self.until_silent(ask))).await.map_err(|_| LinkError::Stopped)?
    }

    async fn until_silent(&self, ask: &LinkRequest) -> Result<LinkAnswer, LinkError> {
        let t = &self.0.timing;
        let bytes = ask.carries.saturating_add(ask.body.len() as u64);
        let time = ask.time.unwrap_or(t.request) + Duration::from_secs(bytes / t.rate_min.max(1));
        let closed = |_| LinkError::Broken(t!("it is closed"));
        // Waiting for this process's other exchanges is not part of the timeout.
        let _space = self.0.room.acquire().await.map_err(closed)?;
        let watchdog = Watchdog::new(&self.0.heard);
        watchdog.watch(time, self.talk(ask, &watchdog)).await.ok_or(LinkError::Slow(time))?
    }

    async fn talk(&self, ask: &LinkRequest, watchdog: &Watchdog) -> Result<LinkAnswer, LinkError> {
        let mut request = self.0.client.request(ask.method.clone(), format!("{}{}", self.0.origin, ask.path));
        for (name, value) in &ask.fields {
            request = request.header(*name, value);
        }
        if ask.method != Method::GET && ask.method != Method::HEAD {
            let body = reqwest::Body::wrap(PacedBody::new(ask.body.clone(), watchdog));
            request = request.header(CONTENT_LENGTH, ask.body.len()).body(body);
        }
        let answer = request.send().await?;
        watchdog.answered();
        let status = answer.status();
        let headers = answer.headers().clone();
        Ok(LinkAnswer { status, headers, frames: collect(answer, ask.limit, watchdog).await? })
    }
}

#[messages]
#[derive(Debug, thiserror::Error)]
#[error("the connection attempt timed out")]
struct ConnectTimeout(Duration);

async fn watch_connect<T>(
    watchdog: Watchdog,
    timing: Timing,
    connecting: impl Future<Output = Result<T, tower::BoxError>>,
) -> Result<T, tower::BoxError> {
    watchdog.watch(timing.connect, connecting).await.ok_or(ConnectTimeout(timing.connect))?
}

impl From<reqwest::Error> for LinkError {
    fn from(e: reqwest::Error) -> Self {
        for cause in causes(&e) {
            if let Some(ConnectTimeout(time)) = cause.downcast_ref() {
                return Self::Slow(*time);
            }
            if let Some(rustls::Error::InvalidCertificate(CertificateError::Other(other))) = cause.downcast_ref()
                && let Some(UnknownCertificate(found)) = other.0.downcast_ref()
            {
                return Self::Stranger(*found);
            }
        }
        // The outer causes only name the layers of the library.
        Self::Broken(Text::plain(causes(&e).last().map(ToString::to_string).unwrap_or_default()))
    }
}

/// A body of at most `limit` bytes. Short pieces are gathered: each costs its place in the list and the buffer that it
/// is in, so a body sent byte by byte would take many times its length.
async fn collect(mut body: reqwest::Response, limit: u64, watchdog: &Watchdog) -> Result<Vec<Bytes>, LinkError> {
    let mut frames = Vec::new();
    let mut gathered = BytesMut::new();
    let mut len = 0u64;
    let mut pieces = 0;
    while let Some(data) = body.chunk().await? {
        len += data.len() as u64;
        watchdog.received(data.len());
        if len > limit {
            return Err(LinkError::Endless(limit));
        }
        pieces += 1;
        if pieces > PIECES_FREE + len / PIECE_LEN_MEAN {
            return Err(LinkError::Crumbs);
        }
        if data.len() < FRAME_LEN_MIN {
            gathered.extend_from_slice(&data);
            if gathered.len() < 4 * FRAME_LEN_MIN {
                continue;
            }
        }
        if !gathered.is_empty() {
            frames.push(gathered.split().freeze());
        }
        if data.len() >= FRAME_LEN_MIN {
            frames.push(data);
        }
    }
    if !gathered.is_empty() {
        frames.push(gathered.freeze());
    }
    Ok(frames)
}

#[messages]
#[derive(Debug, thiserror::Error)]
#[error("the server's fingerprint is {0}")]
pub(super) struct UnknownCertificate(pub Digest);

/// Trusts one key, whatever names and dates its certificate shows.
#[derive(Debug)]
struct Pinned {
    pin: Digest,
    provider: Arc<CryptoProvider>,
}

pub(super) fn pinned_config(pin: Digest) -> Result<rustls::ClientConfig, Text> {
    let provider = provider();
    let pinned = Arc::new(Pinned { pin, provider: provider.clone() });
    let mut tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|e| Text::of(&e))?
        .dangerous() // The name of rustls for a verifier of one's own.
        .with_custom_certificate_verifier(pinned)
        .with_no_client_auth();
    // A resumed session would skip the key check.
    tls.resumption = rustls::client::Resumption::disabled();
    Ok(tls)
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let found =
            fingerprint(end_entity).map_err(|_| rustls::Error::InvalidCertificate(CertificateError::BadEncoding))?;
        if found == self.pin {
            return Ok(ServerCertVerified::assertion());
        }
        Err(rustls::Error::InvalidCertificate(CertificateError::Other(rustls::OtherError(Arc::new(
            UnknownCertificate(found),
        )))))
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("TLS 1.2 is not supported".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
