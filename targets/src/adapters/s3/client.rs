//! Requests to one bucket: the storage library makes them, [`BucketClient`] gives them the shape that the bucket wants.

use std::error::Error;
use std::fmt::{self, Write as _};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsCredential};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectStore, ObjectStoreExt, PutMode, PutOptions, PutPayload, RetryConfig};
use percent_encoding::utf8_percent_encode;
use serde::Deserialize;
use zoneward_base::message::Text;

use super::dialect::{AnswerMax, BucketClient, BucketRequest, StoreConnector};
use super::lock::ObjectLocking;
use crate::credentials::Credentials;
use crate::errors::{NO_BUCKET, Op, TargetError, TargetRetry};
use crate::limits::{ANSWER_LEN_MAX, NAMES_MAX, PAGES_MAX};
use crate::target::Protection;
use crate::transfer::error_text;
use crate::transfer::net::parts::{AssemblyError, UploadedPart};
use crate::transfer::net::{HttpAnswer, Wire, WireError, WireRequest, code_of};
use crate::url::S3Url;
use crate::url::{IN_NAME, IN_PATH};

/// Parts in one answer of a store, and answers of one question.
const PARTS_PAGES_MAX: usize = 32;

/// Error codes for parts that can never be assembled.
const NEVER: [&str; 4] = ["NoSuchUpload", "InvalidPart", "InvalidPartOrder", "EntityTooSmall"];

/// One bucket, or a folder in it.
pub(super) struct S3Client {
    store: AmazonS3,
    pub(super) bucket_client: Arc<BucketClient>,
    /// The folder in the bucket, with a slash at the end unless it is empty.
    pub(super) folder: String,
    url: String,
    /// How the bucket treats deleted objects, once it was asked.
    pub(super) protection: tokio::sync::OnceCell<Protection>,
    /// The bucket has shown that it has no old versions.
    pub(super) has_no_versions: AtomicBool,
    /// Lock duration of new objects, in seconds; 0: no lock.
    pub(super) lock_s: AtomicU64,
}

/// A page of a listing: names with their lengths, and where the next one begins.
struct KeyPage {
    names: Vec<(String, u64)>,
    next: Option<String>,
}

/// A request that is made here.
pub(super) struct S3Request<'k> {
    pub method: Method,
    /// If absent, it is for the bucket.
    pub key: Option<&'k str>,
    pub query: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub answer_max: u64,
}

impl<'k> S3Request<'k> {
    pub fn new(method: Method, key: Option<&'k str>, query: String) -> Self {
        Self { method, key, query, headers: HeaderMap::new(), body: Bytes::new(), answer_max: ANSWER_LEN_MAX }
    }

    pub fn get(key: Option<&'k str>, query: String) -> Self {
        Self::new(Method::GET, key, query)
    }
}

impl S3Client {
    /// A client without connections: nothing is sent yet.
    pub fn new(url: &S3Url, credentials: Option<&Credentials>) -> Result<Self, TargetError> {
        let op = Op::OpenTarget;
        let what = url.to_string();
        let given = |name: &str| credentials.and_then(|c| c.get(name)).filter(|value| !value.is_empty());
        let refusal = |reason: Text| TargetError::Auth { op, what: what.clone(), reason };
        // The secret is only used for signing, so it may have any characters.
        for name in ["access_key_id", "session_token"] {
            if given(name).is_some_and(|value| !is_plain(value)) {
                return Err(refusal(t!(
                    "{name} contains a space or another character that is not allowed in a request"
                )));
            }
        }
        let needed =
            |name: &str| given(name).map(str::to_owned).ok_or_else(|| refusal(t!("it needs credentials with {name}")));
        let key_id = needed("access_key_id")?;
        let secret_key = needed("secret_access_key")?;
        let token = given("session_token").map(str::to_owned);
        let credential = AwsCredential { key_id, secret_key, token };
        let bucket_client = Arc::new(BucketClient::new(url, Wire::new(credentials, &what, checked)?, credential));
        let builder = AmazonS3Builder::new()
            .with_endpoint(bucket_client.base())
            .with_bucket_name(&url.bucket)
            .with_region("none")
            .with_skip_signature(true)
            .with_allow_http(true)
            // Not every store supports bulk deletes.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(StoreConnector(bucket_client.clone()));
        let bad = |_| TargetError::Protocol { op, what: what.clone(), reason: t!("the URL cannot be used") };
        let store = builder.build().map_err(bad)?;
        let folder = if url.folder.is_empty() { String::new() } else { format!("{}/", url.folder) };
        Path::parse(&folder).map_err(|_| TargetError::Protocol {
            op,
            what: what.clone(),
            reason: t!("the folder's name has characters that are not safe in a bucket"),
        })?;
        Ok(Self {
            store,
            bucket_client,
            folder,
            url: what,
            protection: tokio::sync::OnceCell::new(),
            has_no_versions: AtomicBool::new(false),
            lock_s: AtomicU64::new(0),
        })
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn moved(&self) -> (u64, u64) {
        self.bucket_client.wire.moved()
    }

    pub(super) fn path(&self, key: &str) -> Path {
        // The folder was parsed when the client was made, and every key below it is letters, digits, dots and slashes.
        Path::parse(format!("{}{key}", self.folder)).unwrap_or_default()
    }

    /// Bytes of an object; `None` if it is not there.
    pub async fn len(&self, op: Op, what: &str, key: &str) -> Result<Option<u64>, TargetError> {
        match self.store.head(&self.path(key)).await {
            Ok(meta) => Ok(Some(meta.size)),
            Err(e) => match failed(op, what, &e) {
                e if e.is_not_found() => Ok(None),
                // The answer to HEAD has no body. A GET shows the cause.
                denied @ TargetError::Denied { .. } => match self.get_plain(op, what, key, 1).await {
                    Err(e) if e.retry() == TargetRetry::Operator => Err(e),
                    _ => Err(denied),
                },
                e => Err(e),
            },
        }
    }

    /// A whole object of at most `limit` bytes; one that somebody has hidden is read anyway.
    pub async fn get(&self, op: Op, what: &str, key: &str, limit: u64) -> Result<Bytes, TargetError> {
        match self.get_plain(op, what, key, limit).await {
            Err(e) if e.is_not_found() => match self.newest(op, what, key).await? {
                Some(hidden) => match self.get_version(op, what, key, limit, Some(hidden.id)).await {
                    // A key may list versions and not read them. That must not stop a search for visible zones.
                    Err(TargetError::Denied { .. } | TargetError::Archived { .. }) => Err(e),
                    read => read,
                },
                None => Err(e),
            },
            other => other,
        }
    }

    /// Like [`Self::get`], but a hidden object counts as missing.
    pub async fn get_plain(&self, op: Op, what: &str, key: &str, limit: u64) -> Result<Bytes, TargetError> {
        self.get_version(op, what, key, limit, None).await
    }

    async fn get_version(
        &self,
        op: Op,
        what: &str,
        key: &str,
        limit: u64,
        version: Option<String>,
    ) -> Result<Bytes, TargetError> {
        let too_large = || TargetError::TooLarge { op, what: what.to_owned(), len: limit.saturating_add(1), limit };
        let bytes = self.fetch(key, None, limit, version).await;
        bytes.map_err(
            |e| if matches!(find(&e), Some(WireError::Endless(_))) { too_large() } else { failed(op, what, &e) },
        )
    }

    /// Exactly these bytes of an object.
    pub async fn range(
        &self,
        op: Op,
        what: &str,
        key: &str,
        range: Range<u64>,
        version: Option<String>,
    ) -> Result<Bytes, TargetError> {
        let wanted = range.end - range.start;
        let got = self.fetch(key, Some(range.clone()), wanted, version).await;
        let bytes = got.map_err(|e| match find(&e) {
            // It was longer when it was opened.
            Some(WireError::Status { status, .. }) if status.as_u16() == 416 => {
                TargetError::Truncated { op, what: what.to_owned(), offset: range.start, wanted, have: range.start }
            }
            _ => failed(op, what, &e),
        })?;
        let have = range.start + bytes.len() as u64;
        if have == range.end {
            return Ok(bytes);
        }
        Err(TargetError::Truncated { op, what: what.to_owned(), offset: range.start, wanted, have })
    }

    async fn fetch(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        max: u64,
        version: Option<String>,
    ) -> object_store::Result<Bytes> {
        let mut options = GetOptions { range: range.map(GetRange::Bounded), version, ..GetOptions::default() };
        options.extensions.insert(AnswerMax(max));
        self.store.get_opts(&self.path(key), options).await?.bytes().await
    }

    /// Puts a whole object, replacing any old one.
    pub async fn put(
        &self,
        op: Op,
        what: &str,
        key: &str,
        bytes: Bytes,
        keep: ObjectLocking,
    ) -> Result<(), TargetError> {
        if self.locks(op, what).await? {
            return self.put_locked(op, what, key, bytes, keep, false).await;
        }
        let put = self.store.put(&self.path(key), PutPayload::from(bytes)).await;
        put.map(|_| ()).map_err(|e| failed(op, what, &e))
    }

    /// Puts an object if absent; an existing one stays, unless the store lacks conditional puts.
    pub async fn put_new(&self, op: Op, what: &str, key: &str, bytes: Bytes) -> Result<(), TargetError> {
        if self.locks(op, what).await? {
            return self.put_locked(op, what, key, bytes, ObjectLocking::Locked, true).await;
        }
        let options = PutOptions { mode: PutMode::Create, ..PutOptions::default() };
        match self.store.put_opts(&self.path(key), PutPayload::from(bytes), options).await {
            Ok(_) => Ok(()),
            Err(e) => match find(&e) {
                Some(refusal) => self.unless_present(op, what, key, refusal).await,
                None => Err(failed(op, what, &e)),
            },
        }
    }

    /// The result of a conditional put that was refused. Only 412 proves that the object exists. Stores answer 409
    /// both for that and for a put that collided with another request.
    pub(super) async fn unless_present(&self, op: Op, what: &str, key: &str, e: &WireError) -> Result<(), TargetError> {
        let is_present = match e {
            WireError::Status { status: StatusCode::PRECONDITION_FAILED, .. } => true,
            WireError::Status { status: StatusCode::CONFLICT, .. } => self.len(op, what, key).await?.is_some(),
            _ => false,
        };
        if is_present { Ok(()) } else { Err(of_wire(op, what, e)) }
    }

    /// Removes an object; succeeds if missing.
    pub async fn delete(&self, op: Op, what: &str, key: &str) -> Result<(), TargetError> {
        match self.store.delete(&self.path(key)).await {
            Ok(()) => Ok(()),
            Err(e) => Some(failed(op, what, &e)).filter(|e| !e.is_not_found()).map_or(Ok(()), Err),
        }
    }

    /// Begins an upload of an object; returns its id.
    pub async fn begin_upload(&self, what: &str, key: &str) -> Result<String, TargetError> {
        if self.locks(Op::Write, what).await? {
            return self.begin_locked(what, key).await;
        }
        self.store.create_multipart(&self.path(key)).await.map_err(|e| failed(Op::Write, what, &e))
    }

    pub async fn put_part(
        &self,
        what: &str,
        key: &str,
        upload: &str,
        index: u64,
        bytes: Bytes,
    ) -> Result<UploadedPart, TargetError> {
        let len = bytes.len() as u64;
        let sent =
            self.store.put_part(&self.path(key), &upload.to_owned(), index as usize, PutPayload::from(bytes)).await;
        let etag = sent.map_err(|e| failed(Op::Write, what, &e))?.content_id;
        Ok(UploadedPart { index, len, tag: etag })
    }

    /// Makes the parts one object. They are all parts from the first, in order.
    pub async fn complete(&self, what: &str, key: &str, upload: &str, etags: Vec<String>) -> Result<(), AssemblyError> {
        let parts = etags.into_iter().map(|content_id| PartId { content_id }).collect();
        let done = self.store.complete_multipart(&self.path(key), &upload.to_owned(), parts).await;
        done.map_err(|e| {
            let code = match find(&e) {
                Some(WireError::Status { code, .. }) => code.as_str(),
                _ => "",
            };
            AssemblyError { why: failed(Op::Seal, what, &e), never: NEVER.contains(&code) }
        })?;
        // Not every store heeds what was said when the upload began.
        self.locked_now(key).await;
        Ok(())
    }

    /// Aborts an upload; succeeds if it is missing.
    pub async fn abort(&self, op: Op, what: &str, key: &str, upload: &str) -> Result<(), TargetError> {
        match self.store.abort_multipart(&self.path(key), &upload.to_owned()).await {
            Ok(()) => Ok(()),
            Err(e) => Some(failed(op, what, &e)).filter(|e| !e.is_not_found()).map_or(Ok(()), Err),
        }
    }

    /// The parts that the store holds of an upload; `None` if it knows no such upload. The storage library lacks this
    /// request, so it only signs it.
    pub async fn parts(
        &self,
        op: Op,
        what: &str,
        key: &str,
        upload: &str,
    ) -> Result<Option<Vec<UploadedPart>>, TargetError> {
        let nonsense = || TargetError::Protocol { op, what: what.to_owned(), reason: t!("its list of parts") };
        let mut all = Vec::new();
        let mut marker = 0u64;
        for _ in 0..PARTS_PAGES_MAX {
            let mut query = format!("max-parts=1000&uploadId={}", encode(upload, false));
            if marker > 0 {
                let _ = write!(query, "&part-number-marker={marker}");
            }
            let answer = match self.ask(S3Request::get(Some(key), query)).await {
                Ok(answer) => answer,
                Err(e) => match of_wire(op, what, &e) {
                    TargetError::NotFound { .. } => return Ok(None),
                    e => return Err(e),
                },
            };
            let page: PartsPage = quick_xml::de::from_reader(&*answer.body).map_err(|_| nonsense())?;
            for p in page.parts {
                let index = p.number.checked_sub(1).filter(|i| *i < 10_000).ok_or_else(nonsense)?;
                all.push(UploadedPart { index, len: p.size, tag: p.etag.unwrap_or_default() });
            }
            match page.next.filter(|next| page.truncated && *next > marker) {
                Some(next) => marker = next,
                None => return Ok(Some(all)),
            }
        }
        Err(nonsense())
    }

    /// Sends a request that the storage library does not know, or not with these headers.
    pub(super) async fn ask(&self, own: S3Request<'_>) -> Result<HttpAnswer, WireError> {
        let path = own.key.map(|key| format!("/{}", encode(self.path(key).as_ref(), true))).unwrap_or_default();
        let query = if own.query.is_empty() { String::new() } else { format!("?{}", own.query) };
        let S3Request { method, headers, body, answer_max, .. } = own;
        self.bucket_client
            .ask(&BucketRequest { method, rest: format!("{path}{query}"), headers, body, answer_max })
            .await
    }

    /// All that is below a folder, by names relative to it; with `folders`, the folders directly in it instead. The
    /// names begin with `start`.
    pub async fn names(&self, folder: &str, start: &str, folders: bool) -> Result<Vec<(String, u64)>, TargetError> {
        let what = folder.to_owned();
        let mut all = Vec::new();
        let mut token = None;
        for _ in 0..PAGES_MAX {
            let KeyPage { mut names, next } = self.page(folder, start, folders, token).await?;
            all.append(&mut names);
            let len = all.len() as u64;
            if all.len() > NAMES_MAX {
                return Err(TargetError::TooLarge { op: Op::List, what, len, limit: NAMES_MAX as u64 });
            }
            match next {
                Some(next) => token = Some(next),
                None => return Ok(all),
            }
        }
        // An endless series of empty pages.
        let reason = t!("the server returns an endless listing");
        Err(TargetError::Protocol { op: Op::List, what, reason })
    }

    async fn page(
        &self,
        folder: &str,
        start: &str,
        folders: bool,
        token: Option<String>,
    ) -> Result<KeyPage, TargetError> {
        let prefix = format!("{}{folder}/", self.folder);
        let options = PaginatedListOptions {
            delimiter: folders.then_some("/".into()),
            page_token: token,
            ..PaginatedListOptions::default()
        };
        let page = self.store.list_paginated(Some(&format!("{prefix}{start}")), options).await;
        let page = page.map_err(|e| failed(Op::List, folder, &e))?;
        // A name that is not below the folder is the server's invention.
        let name = |p: &Path| p.as_ref().strip_prefix(&prefix).map(str::to_owned);
        let names = if folders {
            page.result.common_prefixes.iter().filter_map(|p| Some((name(p)?, 0))).collect()
        } else {
            page.result.objects.iter().filter_map(|o| Some((name(&o.location)?, o.size))).collect()
        };
        Ok(KeyPage { names, next: page.page_token })
    }
}

impl fmt::Debug for S3Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Client({})", self.url)
    }
}

#[derive(Deserialize)]
struct PartsPage {
    #[serde(rename = "IsTruncated", default)]
    truncated: bool,
    #[serde(rename = "NextPartNumberMarker")]
    next: Option<u64>,
    #[serde(rename = "Part", default)]
    parts: Vec<PartRow>,
}

#[derive(Deserialize)]
struct PartRow {
    #[serde(rename = "PartNumber")]
    number: u64,
    #[serde(rename = "Size")]
    size: u64,
    #[serde(rename = "ETag")]
    etag: Option<String>,
}

/// Checks that an XML response is the expected document, and complete. The library would take any other page for an
/// empty listing, which would indicate lost sectors.
fn checked(ask: &WireRequest, answer: HttpAnswer) -> Result<HttpAnswer, WireError> {
    let query = ask.url.split_once('?').map_or("", |(_, query)| query);
    let roots: &[&str] = match ask.method {
        Method::GET if query.contains("list-type=2") => &["ListBucketResult"],
        Method::GET if query.starts_with("versions") => &["ListVersionsResult"],
        // Some servers use the second name.
        Method::GET if query.contains("max-parts=") => &["ListPartsResult", "ListPartsResponse"],
        Method::POST if query.contains("uploadId=") => &["CompleteMultipartUploadResult"],
        Method::POST if query.contains("uploads") => &["InitiateMultipartUploadResult", "InitiateMultipartUpload"],
        _ => return Ok(answer),
    };
    if crate::transfer::xml::is_whole(&answer.body, roots) {
        return Ok(answer);
    }
    // An error can come with the status of a success.
    let code = code_of(&answer.body);
    if !code.is_empty() {
        let lasting = ["NoSuch", "Invalid", "Access", "Entity", "Malformed"].iter().any(|word| code.starts_with(word));
        let status = if lasting { StatusCode::BAD_REQUEST } else { StatusCode::INTERNAL_SERVER_ERROR };
        let said = error_text::in_body(&answer.body, []);
        return Err(WireError::Status { status, code, said, wait: None, region: None });
    }
    Err(WireError::Nonsense(t!("its response is not a valid S3 response")))
}

/// Whether a header can carry this text.
fn is_plain(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_graphic())
}

/// Percent-encodes all but what S3's signatures leave as it is.
pub(super) fn encode(text: &str, slashes: bool) -> String {
    utf8_percent_encode(text, if slashes { IN_PATH } else { IN_NAME }).to_string()
}

/// The wire error in the library error's source chain.
fn find<'e>(e: &'e (dyn Error + 'static)) -> Option<&'e WireError> {
    let mut next = Some(e);
    while let Some(e) = next {
        if let Some(found) = e.downcast_ref::<WireError>() {
            return Some(found);
        }
        next = e.source();
    }
    None
}

fn failed(op: Op, what: &str, e: &object_store::Error) -> TargetError {
    match find(e) {
        Some(wire) => of_wire(op, what, wire),
        // The library's message may hold what the server sent, so it is not passed on.
        None => {
            let reason = t!("its response cannot be parsed");
            TargetError::Protocol { op, what: what.to_owned(), reason }
        }
    }
}

/// S3's own codes first, then what HTTP says.
pub(super) fn of_wire(op: Op, what: &str, e: &WireError) -> TargetError {
    let owned = what.to_owned();
    let reason = Text::of(e);
    let WireError::Status { status, code, said, .. } = e else { return e.to_target(op, what) };
    let auth = |why: &'static str| TargetError::Auth { op, what: what.to_owned(), reason: t!("{why:t}; {reason}") };
    match code.as_str() {
        _ if error_text::reports_no_space(said) => e.to_target(op, what),
        "NoSuchBucket" => TargetError::Unplugged { op, what: owned, reason: Text::from(NO_BUCKET) },
        // Which of them is wrong; the name is that of the credentials.
        "InvalidAccessKeyId" => auth("the server does not know this access_key_id"),
        "SignatureDoesNotMatch" => auth("secret_access_key does not match"),
        "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired" => auth("session_token has expired"),
        "RequestTimeTooSkewed" | "RequestExpired" => TargetError::Clock { op, what: owned, reason },
        "AccountProblem" | "NotSignedUp" => TargetError::Auth { op, what: owned, reason },
        // Some return this with a success status.
        "AccessDenied" => TargetError::Denied { op, what: owned, source: std::io::Error::other(reason) },
        "PublicEndpointForbidden" => {
            let reason = t!("{reason}: bind a domain of your own to the bucket, and use the URL \
                 s3://DOMAIN/BUCKET?addressing=domain");
            TargetError::Protocol { op, what: owned, reason }
        }
        "NoSuchKey" | "NoSuchUpload" => TargetError::NotFound { op, what: owned },
        // Wasabi reports a broken connection so, and the answer to a HEAD has no code that says it.
        _ if *status == StatusCode::GONE => TargetError::Unreachable { op, what: owned, reason },
        _ if status.is_redirection() || code == "AuthorizationHeaderMalformed" => {
            let reason = t!("{reason}: is the bucket in another region? Add ?region=NAME to the URL");
            TargetError::Protocol { op, what: owned, reason }
        }
        _ => e.to_target(op, what),
    }
}

const _: () = assert!(ANSWER_LEN_MAX >= crate::limits::OBJECT_LEN_MAX);

#[cfg(test)]
mod checks {
    use super::*;

    #[test]
    fn keys_are_encoded_as_signatures_want_it() {
        assert_eq!(encode("a b/ä~+=", true), "a%20b/%C3%A4~%2B%3D");
        assert_eq!(encode("a/b", false), "a%2Fb");
    }
}
