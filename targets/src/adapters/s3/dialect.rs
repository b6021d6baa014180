//! Detects a bucket's dialect from its own responses.
//!
//! Stores differ in whether the bucket's name goes in the host or in the path, in the region that requests are signed
//! for, and in whether a PUT may be conditional. Each says so when it gets a wrong request. So every request is built
//! in the usual path style, and gets its final form and its signature here.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use http_body_util::BodyExt;
use md5::{Digest as _, Md5};
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::limits::ANSWER_LEN_MAX;
use crate::transfer::net::{HttpAnswer, Wire, WireError, WireRequest, is_name};
use crate::url::S3Url;

const CONTENT_MD5: HeaderName = HeaderName::from_static("content-md5");
/// The most corrections that one request can learn from the store, one at a time.
const LESSONS_MAX: usize = 4;
/// Error codes meaning that the bucket's name belongs in the host.
const NAMED_HOST: [&str; 3] = ["SecondLevelDomainForbidden", "PathStyleDomainForbidden", "InvalidPathAccess"];
/// Hosts of a store that has one for each region.
const AMAZON: [&str; 2] = [".amazonaws.com", ".amazonaws.com.cn"];

/// How many bytes an answer may have, where the request does not show it.
#[derive(Clone, Copy)]
pub(super) struct AnswerMax(pub u64);

/// A bucket's request style.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Dialect {
    /// The server, perhaps with a port.
    host: String,
    region: String,
    /// Virtual-hosted style.
    named_host: bool,
    /// No conditional puts: check for existence first, then put plainly.
    plain_puts: bool,
}

/// A dialect that was learnt, and the URL that it is for.
#[derive(Serialize, Deserialize)]
struct SavedDialect {
    url: String,
    #[serde(rename = "ways")]
    dialect: Dialect,
}

#[derive(Debug)]
pub(super) struct BucketClient {
    pub wire: Wire,
    credential: AwsCredential,
    tls: bool,
    pub bucket: String,
    /// The host stands for the bucket, so no request names it.
    has_own_domain: bool,
    /// The dialect that the URL alone suggests.
    first: Dialect,
    dialect: Mutex<Dialect>,
}

pub(super) struct BucketRequest {
    pub method: Method,
    /// The text after the bucket's address: a key behind a slash, a query behind a question mark.
    pub rest: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub answer_max: u64,
}

impl BucketClient {
    pub fn new(url: &S3Url, wire: Wire, credential: AwsCredential) -> Self {
        let host = url.server.host.clone();
        let region = url.region().to_owned();
        let first = Dialect { host, region, named_host: false, plain_puts: false };
        let dialect = Mutex::new(first.clone());
        let has_own_domain = url.has_own_domain;
        Self { wire, credential, tls: url.server.tls, bucket: url.bucket.clone(), has_own_domain, first, dialect }
    }

    /// The dialect as a text, if the bucket corrected it.
    pub fn dialect(&self, url: &str) -> Option<String> {
        let dialect = Some(self.dialect.lock().clone()).filter(|dialect| *dialect != self.first)?;
        serde_json::to_string(&SavedDialect { url: url.to_owned(), dialect }).ok()
    }

    /// Loads such a text if it is for this URL. It cannot lead to a host that no response could lead to.
    pub fn recall(&self, url: &str, dialect: &str) -> bool {
        let may_be =
            |w: &Dialect| w.host == self.first.host || Some(&w.host) == host_in(&self.first.host, &w.region).as_ref();
        let known = serde_json::from_str::<SavedDialect>(dialect).ok();
        let known = known.filter(|l| l.url == url && is_name(&l.dialect.region) && may_be(&l.dialect));
        known.map(|l| *self.dialect.lock() = l.dialect).is_some()
    }

    /// Sends a request in the bucket's known dialect, or in another one if the bucket names it.
    pub async fn ask(&self, request: &BucketRequest) -> Result<HttpAnswer, WireError> {
        let mut left = LESSONS_MAX;
        loop {
            let dialect = self.dialect.lock().clone();
            let failed = match self.wire.ask(&self.shape(&dialect, request)?).await {
                Ok(answer) => return Ok(answer),
                Err(e) => e,
            };
            if left == 0 {
                return Err(failed);
            }
            let Some(better) = learn(&dialect, request, &failed) else { return Err(failed) };
            *self.dialect.lock() = better;
            left -= 1;
        }
    }

    /// The request as it goes out.
    fn shape(&self, dialect: &Dialect, request: &BucketRequest) -> Result<WireRequest, WireError> {
        let nonsense = || WireError::Nonsense(t!("the request cannot be built"));
        let scheme = if self.tls { "https" } else { "http" };
        let server = format!("{scheme}://{}", dialect.host);
        let host = named_host(&self.bucket, &dialect.host);
        let slash = if request.rest.starts_with('/') { "" } else { "/" };
        let without_bucket = format!("{server}{slash}{}", request.rest);
        let signed = if self.has_own_domain {
            without_bucket.clone()
        } else if dialect.named_host {
            format!("{scheme}://{host}{slash}{}", request.rest)
        } else {
            format!("{server}/{}{}", self.bucket, request.rest)
        };
        // A server without a name is reached by its address.
        let url = if dialect.named_host && is_nameless(&dialect.host) { without_bucket } else { signed.clone() };
        let mut http = HttpRequest::new(HttpRequestBody::from(request.body.clone()));
        *http.method_mut() = request.method.clone();
        *http.uri_mut() = signed.parse().map_err(|_| nonsense())?;
        *http.headers_mut() = request.headers.clone();
        if request.method == Method::PUT {
            // An auto-locking bucket needs it; no store minds. Any other checksum would have to be declared when an
            // upload begins, and kept for the node that resumes it.
            let sum = HeaderValue::from_str(&STANDARD.encode(Md5::digest(&request.body))).map_err(|_| nonsense())?;
            http.headers_mut().insert(CONTENT_MD5, sum);
        }
        if dialect.plain_puts {
            http.headers_mut().remove(header::IF_NONE_MATCH);
        }
        let signer = AwsAuthorizer::new(&self.credential, "s3", &dialect.region);
        signer.try_authorize(&mut http, None).map_err(|_| nonsense())?;
        let mut headers = http.headers().clone();
        if url != signed {
            headers.insert(header::HOST, HeaderValue::from_str(&host).map_err(|_| nonsense())?);
        }
        let method = request.method.clone();
        let body = request.body.clone();
        let answer_max = request.answer_max;
        Ok(WireRequest { method, url, headers, body, answer_max })
    }

    /// A request in the bucket's known dialect, for a caller that sends it itself.
    pub fn signed(&self, request: &BucketRequest) -> Result<WireRequest, WireError> {
        let dialect = self.dialect.lock().clone();
        self.shape(&dialect, request)
    }

    /// The address that the storage library is given. Only what follows it counts.
    pub fn base(&self) -> String {
        format!("http://{}", self.dialect.lock().host)
    }
}

/// The host, and its port with the colon.
fn split(host: &str) -> (&str, &str) {
    match host.rfind(':') {
        Some(at) if !host.ends_with(']') => host.split_at(at),
        _ => (host, ""),
    }
}

/// Whether a host cannot have subdomains: it is an IP address, or this machine.
fn is_nameless(host: &str) -> bool {
    let (name, _) = split(host);
    name == "localhost" || name.starts_with('[') || name.parse::<std::net::Ipv4Addr>().is_ok()
}

fn named_host(bucket: &str, host: &str) -> String {
    let (_, port) = split(host);
    if is_nameless(host) { format!("{bucket}.localhost{port}") } else { format!("{bucket}.{host}") }
}

/// The store's host for a region, if it has one for each.
fn host_in(host: &str, region: &str) -> Option<String> {
    AMAZON.iter().find(|tail| split(host).0.ends_with(*tail)).map(|tail| format!("s3.{region}{tail}"))
}

/// Whether the store lacks a feature that the request needs.
pub(super) fn is_not_implemented(e: &WireError) -> bool {
    matches!(e, WireError::Status { status, code, .. } if status.as_u16() == 501 || code == "NotImplemented")
}

/// A better dialect, if an answer names one.
fn learn(dialect: &Dialect, request: &BucketRequest, e: &WireError) -> Option<Dialect> {
    let WireError::Status { status, code, region, .. } = e else { return None };
    let mut better = dialect.clone();
    // A missing object, or any other error, says nothing of signatures.
    let about_signatures = status.is_redirection() || matches!(status.as_u16(), 400 | 401 | 403);
    if about_signatures && let Some(region) = region {
        better.region.clone_from(region);
        // A mere refusal names the region too. It must not lead away from a private or an IPv6 endpoint.
        let elsewhere = status.is_redirection() || *region != dialect.region;
        if elsewhere && let Some(host) = host_in(&dialect.host, region) {
            better.host = host;
        }
    }
    better.named_host |= NAMED_HOST.contains(&code.as_str());
    better.plain_puts |= is_not_implemented(e) && request.headers.contains_key(header::IF_NONE_MATCH);
    (better != *dialect).then_some(better)
}

/// Forwards the storage library's requests.
#[derive(Debug, Clone)]
pub(super) struct StoreConnector(pub std::sync::Arc<BucketClient>);

#[async_trait::async_trait]
impl HttpService for StoreConnector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let answer_max = parts.extensions.get::<AnswerMax>().map_or(ANSWER_LEN_MAX, |m| m.0);
        let path = parts.uri.path_and_query().map_or("", |p| p.as_str());
        let rest = path.strip_prefix('/').and_then(|p| p.strip_prefix(self.0.bucket.as_str())).unwrap_or(path);
        let request =
            BucketRequest { method: parts.method, rest: rest.to_owned(), headers: parts.headers, body, answer_max };
        // Only the wire layer counts retries: what it abandons is not sent again.
        let answer = self.0.ask(&request).await.map_err(|e| HttpError::new(HttpErrorKind::Decode, e))?;
        let mut response = HttpResponse::new(answer.body.into());
        *response.status_mut() = answer.status;
        *response.headers_mut() = answer.headers;
        Ok(response)
    }
}

impl HttpConnector for StoreConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[cfg(test)]
mod checks {
    use http::StatusCode;

    use super::*;

    fn said(status: u16, code: &str, region: Option<&str>) -> WireError {
        let status = StatusCode::from_u16(status).unwrap();
        let (code, region) = (code.to_owned(), region.map(str::to_owned));
        WireError::Status { status, code, said: String::new(), wait: None, region }
    }

    #[test]
    fn only_an_answer_that_names_another_way_changes_how_the_bucket_is_asked() {
        let dialect = |host: &str, region: &str, named_host, plain_puts| Dialect {
            host: host.to_owned(),
            region: region.to_owned(),
            named_host,
            plain_puts,
        };
        let first = dialect("s3.amazonaws.com", "us-east-1", false, false);
        let mut request = BucketRequest {
            method: Method::PUT,
            rest: "/x".into(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            answer_max: 1,
        };
        let moved = dialect("s3.eu-west-1.amazonaws.com", "eu-west-1", false, false);
        assert_eq!(learn(&first, &request, &said(301, "PermanentRedirect", Some("eu-west-1"))), Some(moved.clone()));
        assert_eq!(learn(&moved, &request, &said(403, "AccessDenied", Some("eu-west-1"))), None);
        assert_eq!(learn(&first, &request, &said(404, "NoSuchKey", Some("eu-west-1"))), None);
        let dual = dialect("s3.dualstack.eu-west-1.amazonaws.com", "eu-west-1", false, false);
        assert_eq!(learn(&dual, &request, &said(403, "AccessDenied", Some("eu-west-1"))), None);
        let with_port = dialect("s3.amazonaws.com:443", "us-east-1", false, false);
        assert_eq!(learn(&with_port, &request, &said(301, "PermanentRedirect", Some("eu-west-1"))), Some(moved));
        let named = learn(&first, &request, &said(403, "SecondLevelDomainForbidden", None));
        assert_eq!(named, Some(dialect("s3.amazonaws.com", "us-east-1", true, false)));
        assert_eq!(learn(&first, &request, &said(501, "NotImplemented", None)), None);
        request.headers.insert(header::IF_NONE_MATCH, HeaderValue::from_static("*"));
        assert!(learn(&first, &request, &said(501, "NotImplemented", None)).unwrap().plain_puts);
        assert!(learn(&first, &request, &said(400, "NotImplemented", None)).unwrap().plain_puts);
        assert_eq!(learn(&first, &request, &said(403, "AccessDenied", None)), None);
    }

    #[test]
    fn buckets_get_a_host_below_the_servers_name_or_this_machines() {
        for (host, wanted) in [
            ("oss-cn-hangzhou.aliyuncs.com", "b.oss-cn-hangzhou.aliyuncs.com"),
            ("nas.home:9000", "b.nas.home:9000"),
            ("127.0.0.1:9000", "b.localhost:9000"),
            ("[::1]:9000", "b.localhost:9000"),
            ("[::1]", "b.localhost"),
            ("localhost", "b.localhost"),
        ] {
            assert_eq!(named_host("b", host), wanted);
        }
    }
}
