//! The responses of rclone's WebDAV server. It reports a failure of its drive as a missing file, as a refusal, or as a
//! truncated listing. None of them is authoritative.
//!
//! A drive may also list a new file only after some seconds, and rclone finds files by listings alone. So a read waits
//! until the drive lists what this process has written there.
//!
//! A drive that lists a file, and later hides it for a while, still counts as having lost it.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use zoneward_base::message::Text;

use super::{HttpAnswer, Wire, WireError, WireRequest};
use crate::adapters::rclone::{Rclone, RcloneSockets, TRASH};
use crate::limits::ANSWER_LEN_MAX;
use crate::transfer::rate_limit::{Flow, FlowStopped, POLL};
use crate::url::IN_PATH;

/// A shorter body makes no burst, and is paced like any other.
const UPLOAD_LEN_MIN: usize = 128 << 10;
/// The address of the drive's top folder.
const TOP: &str = "http://rclone/";
/// The pause between two listings of a folder that lags.
const LIST_AGAIN: Duration = Duration::from_millis(500);

fn is_missing(e: &WireError) -> bool {
    matches!(e, WireError::Status { status: StatusCode::NOT_FOUND, .. })
}

impl Wire {
    pub(super) async fn ask_rclone(&self, rclone: &Arc<Rclone>, ask: &WireRequest) -> Result<HttpAnswer, WireError> {
        let flow = Flow::current();
        let exchange = Box::pin(self.exchange_with_rclone(rclone, ask));
        let Some(rates) = flow.rates() else { return exchange.await };
        rclone.limit(rates);
        if ask.body.len() < UPLOAD_LEN_MIN {
            return exchange.await;
        }
        let _upload = rclone.begin_upload();
        let limits_change = async {
            while flow.rates() == Some(rates) {
                tokio::time::sleep(POLL).await;
            }
        };
        tokio::select! {
            answer = flow.delegate(ask.body.len(), exchange) => answer,
            // It is tried again under the new ones.
            () = limits_change => Err(FlowStopped.into()),
        }
    }

    async fn exchange_with_rclone(&self, rclone: &Arc<Rclone>, ask: &WireRequest) -> Result<HttpAnswer, WireError> {
        let server = rclone.clone();
        let started = tokio::task::spawn_blocking(move || server.sockets()).await;
        let sockets = started.unwrap_or_else(|e| Err(Text::of(&e))).map_err(WireError::Unreachable)?;
        let path = ask.url.strip_prefix(TOP).and_then(crate::url::decode).unwrap_or_default();
        let drive = Drive { wire: self, rclone, sockets };
        let path = Path::new(path.trim_matches('/'));
        if ask.method == Method::PUT || ask.method == "MKCOL" {
            drive.write(ask, path).await
        } else {
            drive.read(ask, path).await
        }
    }
}

/// One try of a request.
struct Drive<'a> {
    wire: &'a Wire,
    rclone: &'a Rclone,
    sockets: RcloneSockets,
}

impl Drive<'_> {
    /// Mimics a proxy whose server is unreachable, so that the request is retried.
    fn failed(&self) -> WireError {
        refusal(StatusCode::BAD_GATEWAY, self.rclone.last_error())
    }

    /// A request that needs the drive's listing: it reads, lists or deletes.
    async fn read(&self, ask: &WireRequest, path: &Path) -> Result<HttpAnswer, WireError> {
        self.await_listing(path).await?;
        match self.wire.exchange(Some(&self.sockets.files), ask).await {
            Ok(answer) if answer.status == StatusCode::MULTI_STATUS && !is_whole(&answer.body) => Err(self.failed()),
            Err(e) if is_missing(&e) && ask.method == Method::GET => {
                Err(if self.is_listed(path).await? { self.failed() } else { e })
            }
            Err(WireError::Status { status: StatusCode::METHOD_NOT_ALLOWED, .. }) => Err(self.failed()),
            answer => answer,
        }
    }

    async fn write(&self, ask: &WireRequest, path: &Path) -> Result<HttpAnswer, WireError> {
        let e = match self.wire.exchange(Some(&self.sockets.files), ask).await {
            Ok(answer) => {
                self.rclone.unlisted.add(path, Instant::now());
                return Ok(answer);
            }
            Err(e) => e,
        };
        // If its log is slower than its answer, the next try finds the line.
        if let Some(said) = self.rclone.take_no_space(path) {
            return Err(refusal(StatusCode::INSUFFICIENT_STORAGE, format!("{said}; {TRASH}")));
        }
        let WireError::Status { status, .. } = e else { return Err(e) };
        let is_passing = match status {
            // To `MKCOL`, this also says that the folder is there.
            StatusCode::METHOD_NOT_ALLOWED => ask.method == Method::PUT || !self.is_listed(path).await?,
            // rclone has lost sight of a new folder on the way.
            StatusCode::NOT_FOUND | StatusCode::CONFLICT => self.await_listing(path).await?,
            _ => false,
        };
        Err(if is_passing { self.failed() } else { e })
    }

    /// Waits until the drive lists what we have written around a path, or the time is up. Returns whether there was
    /// any.
    async fn await_listing(&self, path: &Path) -> Result<bool, WireError> {
        let unlisted = &self.rclone.unlisted;
        let all = unlisted.around(path, Instant::now());
        // One new listing does for all in a folder.
        let mut fresh_folder = None;
        for written in &all {
            while unlisted.has(written, Instant::now()) {
                if fresh_folder != written.parent() {
                    self.drop_cached_listing(written).await?;
                    fresh_folder = written.parent();
                }
                if self.is_listed(written).await? {
                    unlisted.remove(written);
                } else {
                    fresh_folder = None;
                    tokio::time::sleep(LIST_AGAIN).await;
                }
            }
        }
        Ok(!all.is_empty())
    }

    /// Has rclone ask the drive anew for the folder that holds a path. It adds its own writes to a cached listing.
    async fn drop_cached_listing(&self, path: &Path) -> Result<(), WireError> {
        let file = percent_encode(path.as_os_str().as_encoded_bytes(), NON_ALPHANUMERIC).to_string();
        let forget = bare(Method::POST, format!("{TOP}vfs/forget?file={file}"));
        self.wire.exchange(Some(&self.sockets.control), &forget).await.map(drop).map_err(|e| self.unless_silent(e))
    }

    async fn is_listed(&self, path: &Path) -> Result<bool, WireError> {
        let url = format!("{TOP}{}", percent_encode(path.as_os_str().as_encoded_bytes(), IN_PATH));
        let mut look = bare(Method::from_bytes(b"PROPFIND").unwrap_or_default(), url);
        look.headers.insert(HeaderName::from_static("depth"), HeaderValue::from_static("0"));
        match self.wire.exchange(Some(&self.sockets.files), &look).await {
            Ok(_) => Ok(true),
            Err(e) if is_missing(&e) => Ok(false),
            Err(e) => Err(self.unless_silent(e)),
        }
    }

    /// The failure of a side request. Only silence is passed on as it is, because it has rclone started anew.
    fn unless_silent(&self, e: WireError) -> WireError {
        if matches!(e, WireError::TimedOut(_)) { e } else { self.failed() }
    }
}

fn bare(method: Method, url: String) -> WireRequest {
    WireRequest { method, url, headers: HeaderMap::new(), body: Bytes::new(), answer_max: ANSWER_LEN_MAX }
}

fn refusal(status: StatusCode, said: String) -> WireError {
    WireError::Status { status, code: String::new(), said, wait: None, region: None }
}

fn is_whole(listing: &[u8]) -> bool {
    listing.trim_ascii_end().ends_with(b"multistatus>")
}
