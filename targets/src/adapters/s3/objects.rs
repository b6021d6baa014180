//! The objects of any bucket, for backing them up and restoring them. Unlike a target's, their keys may be any text.

mod download;
mod upload;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, header};
use percent_encoding::percent_decode_str;
use serde::Deserialize;

pub use self::download::{ObjectDownload, PIECE_LEN};
use super::client::{S3Client, encode, of_wire};
use super::dialect::BucketRequest;
use crate::credentials::Credentials;
use crate::errors::{Op, TargetError};
use crate::limits::ANSWER_LEN_MAX;
use crate::transfer::net::{HttpAnswer, RetryPolicy, WireError};
use crate::transfer::runtime::runtime;
use crate::url::S3Url;

/// The headers that belong to an object, besides user metadata.
const KEPT: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-website-redirect-location",
];
const OF_USER: &str = "x-amz-meta-";
const LOOK: Duration = Duration::from_millis(100);

/// The type and metadata of an object, sorted by name.
pub type Headers = Vec<(String, Vec<u8>)>;

/// A bucket, or a folder in one. Keys are relative to that folder.
#[derive(Clone, Debug)]
pub struct Objects {
    client: Arc<S3Client>,
    prefix: Arc<str>,
    stop: Arc<AtomicBool>,
}

/// An object without its content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Object {
    pub key: String,
    pub size: u64,
    /// Without its quotes.
    pub etag: String,
    pub modified_ms: i64,
    /// A listing has none.
    pub headers: Headers,
}

#[derive(Debug)]
pub struct ObjectPage {
    pub objects: Vec<Object>,
    /// The token of the next part; `None` only if the server said that this is the last.
    pub next: Option<String>,
}

/// A request in flight. Dropping it cancels the request.
pub struct PendingRequest<T> {
    op: Op,
    what: String,
    answer: mpsc::Receiver<Result<T, WireError>>,
    task: io::Result<tokio::task::JoinHandle<()>>,
    stop: Arc<AtomicBool>,
}

impl<T> PendingRequest<T> {
    pub fn wait(self) -> Result<T, TargetError> {
        let source = loop {
            match self.answer.recv_timeout(LOOK) {
                _ if self.stop.load(Ordering::Relaxed) => break io::Error::other(t!("interrupted")),
                Ok(answer) => return answer.map_err(|e| of_wire(self.op, &self.what, &e)),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break io::Error::other(t!("a request ended unexpectedly")),
            }
        };
        Err(TargetError::Io { op: self.op, what: self.what.clone(), source })
    }
}

impl<T> Drop for PendingRequest<T> {
    fn drop(&mut self) {
        if let Ok(task) = &self.task {
            task.abort();
        }
    }
}

impl Objects {
    /// Sends nothing yet. All waiting ends when `stop` is set.
    pub fn new(url: &S3Url, credentials: &Credentials, stop: Arc<AtomicBool>) -> Result<Self, TargetError> {
        let client = Arc::new(S3Client::new(&S3Url { folder: String::new(), ..url.clone() }, Some(credentials))?);
        let prefix = if url.folder.is_empty() { String::new() } else { format!("{}/", url.folder) };
        Ok(Self { client, prefix: prefix.into(), stop })
    }

    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn begin<T, F>(&self, op: Op, key: &str, request: impl FnOnce(Self, String) -> F) -> PendingRequest<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, WireError>> + Send + 'static,
    {
        let (send, answer) = mpsc::sync_channel(1);
        let work = RetryPolicy::Short.with(request(self.clone(), key.to_owned()));
        let task = runtime().map(|runtime| runtime.spawn(async move { drop(send.send(work.await)) }));
        // Errors reach the log, which has no names of files.
        PendingRequest { op, what: self.client.url().to_owned(), answer, task, stop: self.stop.clone() }
    }

    /// A request about an object.
    fn about(&self, method: Method, key: &str, query: &str) -> Result<BucketRequest, WireError> {
        let key = format!("{}{key}", self.prefix);
        let is_dots = |part: &str| matches!(part, "." | "..");
        if key.is_empty() || is_dots(&key) {
            return Err(WireError::Nonsense(t!("this key cannot be expressed as a URL")));
        }
        // URLs drop dot segments, which would name another object or bucket.
        let rest = format!("/{}{query}", encode(&key, !key.split('/').any(is_dots)));
        let mut headers = HeaderMap::new();
        if matches!(method, Method::GET | Method::HEAD) {
            // Without this, R2 and Google's storage unpack an object that was stored with `Content-Encoding`.
            headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        }
        Ok(BucketRequest { method, rest, headers, body: Bytes::new(), answer_max: ANSWER_LEN_MAX })
    }

    async fn ask(&self, request: BucketRequest) -> Result<HttpAnswer, WireError> {
        self.client.bucket_client.ask(&request).await
    }

    /// The first part of the listing, or the one of a token.
    pub fn list(&self, token: Option<&str>) -> PendingRequest<ObjectPage> {
        let token = token.map_or_else(String::new, |token| format!("continuation-token={}&", encode(token, false)));
        self.page(&token, "")
    }

    pub fn lists(&self, key: &str) -> Result<bool, TargetError> {
        // No key that begins with this one comes before it.
        Ok(self.page("max-keys=1&", key).wait()?.objects.first().is_some_and(|first| first.key == key))
    }

    fn page(&self, options: &str, start: &str) -> PendingRequest<ObjectPage> {
        let rest = format!(
            "?{options}encoding-type=url&list-type=2&prefix={}",
            encode(&format!("{}{start}", self.prefix), false)
        );
        self.begin(Op::List, "", |all, _| async move {
            let (headers, body) = Default::default();
            let answer =
                all.ask(BucketRequest { method: Method::GET, rest, headers, body, answer_max: ANSWER_LEN_MAX }).await?;
            page(&answer.body, &all.prefix).ok_or_else(|| WireError::Nonsense(t!("its listing is incomplete")))
        })
    }

    /// `None` if there is no such object.
    pub fn head(&self, key: &str) -> Result<Option<Object>, TargetError> {
        let asked = self.begin(Op::Read, key, |all, key| async move {
            let answer = all.ask(all.about(Method::HEAD, &key, "")?).await?;
            let size = text(&answer.headers, header::CONTENT_LENGTH).parse().map_err(|_| unclear())?;
            Ok(described(key, size, &answer.headers))
        });
        asked.wait().map(Some).or_else(|e| if e.is_not_found() { Ok(None) } else { Err(e) })
    }

    pub fn delete(&self, key: &str) -> Result<(), TargetError> {
        self.begin(
            Op::Remove,
            key,
            |all, key| async move { all.ask(all.about(Method::DELETE, &key, "")?).await.map(drop) },
        )
        .wait()
    }
}

fn unclear() -> WireError {
    WireError::Nonsense(t!("its response cannot be parsed"))
}

fn text(headers: &HeaderMap, name: header::HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn is_kept(name: &str) -> bool {
    KEPT.contains(&name) || name.starts_with(OF_USER)
}

fn described(key: String, size: u64, answer: &HeaderMap) -> Object {
    let joined = |name| answer.get_all(name).iter().map(|value| value.as_bytes()).collect::<Vec<_>>().join(&b',');
    let mut headers: Headers =
        answer.keys().filter(|name| is_kept(name.as_str())).map(|name| (name.to_string(), joined(name))).collect();
    headers.sort();
    let modified = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text(answer, header::LAST_MODIFIED));
    let etag = text(answer, header::ETAG).trim_matches('"').to_owned();
    Object { key, size, etag, modified_ms: modified.map_or(0, |at| at.as_millisecond()), headers }
}

/// `None` for an answer that might hide objects.
fn page(xml: &[u8], prefix: &str) -> Option<ObjectPage> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct ListAnswer {
        is_truncated: bool,
        next_continuation_token: Option<String>,
        encoding_type: Option<String>,
        key_count: Option<usize>,
        #[serde(default)]
        contents: Vec<Row>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Row {
        key: String,
        size: u64,
        #[serde(default)]
        e_tag: String,
        last_modified: String,
    }
    let answer: ListAnswer = quick_xml::de::from_reader(xml).ok()?;
    let next = if answer.is_truncated {
        Some(answer.next_continuation_token.filter(|token| !token.is_empty())?)
    } else {
        None
    };
    if answer.key_count.is_some_and(|count| count > answer.contents.len()) {
        return None;
    }
    let object = |row: Row| {
        let key = match answer.encoding_type.as_deref() {
            Some("url") => percent_decode_str(&row.key.replace('+', " ")).decode_utf8().ok()?.into_owned(),
            _ => row.key,
        };
        Some(Object {
            key: key.strip_prefix(prefix)?.to_owned(),
            size: row.size,
            etag: row.e_tag.trim_matches('"').to_owned(),
            modified_ms: row.last_modified.parse::<jiff::Timestamp>().ok()?.as_millisecond(),
            headers: Vec::new(),
        })
    };
    Some(ObjectPage { objects: answer.contents.into_iter().map(object).collect::<Option<_>>()?, next })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_that_may_hide_objects_is_no_page() {
        let keys = |more: &str, prefix| {
            let row = "<Contents><Key>in/a+b%2B</Key><Size>1</Size><LastModified>2026-01-01T00:00:00.000Z</LastModified></Contents>";
            let found = page(format!("<ListBucketResult>{row}{more}</ListBucketResult>").as_bytes(), prefix)?;
            Some(found.objects.into_iter().map(|object| object.key).collect::<String>())
        };
        let last = "<IsTruncated>false</IsTruncated>";
        assert_eq!(keys(last, "in/").unwrap(), "a+b%2B");
        assert_eq!(keys(&format!("{last}<EncodingType>url</EncodingType>"), "").unwrap(), "in/a b+");
        assert_eq!(keys(last, "other/"), None);
        for doubtful in ["", "<IsTruncated>true</IsTruncated>", &format!("{last}<KeyCount>2</KeyCount>")] {
            assert_eq!(keys(doubtful, ""), None, "{doubtful}");
        }
    }
}
