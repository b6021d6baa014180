//! Whoever steals a bucket's credentials can delete the backups in it. S3 has two defences, and this file has their
//! requests. With versioning, a delete only adds a delete marker that hides the object. With object lock in compliance
//! mode, nobody can remove a version before its lock ends.
//!
//! Stores and credentials support these to different degrees. If credentials may write but not lock, the write must
//! still succeed; `protection.rs` reports the missing lock later. A lock is never shortened.

use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use jiff::civil::DateTime;
use serde::Deserialize;

use super::client::{S3Client, S3Request, encode, of_wire};
use super::old_versions::ObjectVersion;
use crate::errors::{Op, TargetError};
use crate::limits::{COPY_LEN_MAX, MARKS_MAX};
use crate::target::Protection;
use crate::transfer::net::{WireError, request_ms};
use crate::transfer::xml;

const MODE: HeaderName = HeaderName::from_static("x-amz-object-lock-mode");
const UNTIL: HeaderName = HeaderName::from_static("x-amz-object-lock-retain-until-date");
const COPY_SOURCE: HeaderName = HeaderName::from_static("x-amz-copy-source");
const COMPLIANCE: &str = "COMPLIANCE";
const ENABLED: &str = "Enabled";

/// Whether a new object gets a lock, if the bucket has locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObjectLocking {
    Locked,
    /// It is removed soon.
    Plain,
}

pub(super) fn is_denied(e: &WireError) -> bool {
    matches!(e, WireError::Status { code, .. } if code == "AccessDenied")
}

/// Whether a bucket refuses to delete a version. For a locked one, Amazon answers `AccessDenied`, and MinIO answers
/// `InvalidRequest` with "Object is WORM protected".
pub(super) fn is_protected(e: &WireError) -> bool {
    is_denied(e)
        || matches!(e, WireError::Status { code, said, .. } if code == "InvalidRequest" && said.contains("WORM"))
}

/// The end to which a lock must be extended; `None` if it is long enough. A lock made now would last `lock_s` seconds,
/// until `fresh_end_s`. Only a lock in compliance mode counts, because somebody could end any other sooner.
fn extended_end_s(end_s: Option<u64>, is_compliance: bool, fresh_end_s: u64, lock_s: u64) -> Option<u64> {
    // There is no lock, or these credentials may not see it.
    let Some(end_s) = end_s else { return Some(fresh_end_s) };
    let has_two_thirds_left = end_s >= fresh_end_s.saturating_sub(lock_s / 3);
    if is_compliance && has_two_thirds_left {
        return None;
    }
    Some(fresh_end_s.max(end_s))
}

impl S3Client {
    /// Whether it locks objects on request.
    pub async fn locks(&self, op: Op, what: &str) -> Result<bool, TargetError> {
        Ok(self.protection(op, what).await?.locks == Some(true))
    }

    /// How the bucket treats deleted objects. It is asked once.
    pub async fn protection(&self, op: Op, what: &str) -> Result<Protection, TargetError> {
        let ask = || async {
            let locks = self.setting(op, what, "object-lock", "ObjectLockEnabled").await?.map(|text| text == ENABLED);
            if locks == Some(true) {
                // A bucket that locks has versions.
                return Ok(Protection { versions: Some(true), locks, kept_days: None });
            }
            let status = self.setting(op, what, "versioning", "Status").await?;
            // Suspending versioning, as an intruder may do, keeps the versions that exist.
            if status.as_deref().is_some_and(|status| status != ENABLED && status != "Suspended") {
                self.has_no_versions.store(true, Ordering::Relaxed);
            }
            Ok(Protection { versions: status.map(|status| status == ENABLED), locks, kept_days: None })
        };
        self.protection.get_or_try_init(ask).await.copied()
    }

    /// An element of the bucket's configuration. It is empty if it is not set, and `None` if we may not ask.
    async fn setting(&self, op: Op, what: &str, about: &str, element: &str) -> Result<Option<String>, TargetError> {
        match self.ask(S3Request::get(None, about.to_owned())).await {
            Ok(answer) => Ok(Some(xml::text_of(&answer.body, element).unwrap_or_default())),
            Err(e) if is_denied(&e) => Ok(None),
            // A store that does not know the request lacks the feature.
            Err(WireError::Status { status, code, .. })
                if matches!(status.as_u16(), 400 | 404 | 405 | 501) && code != "NoSuchBucket" =>
            {
                Ok(Some(String::new()))
            }
            Err(e) => match of_wire(op, what, &e) {
                TargetError::Denied { .. } => Ok(None),
                e => Err(e),
            },
        }
    }

    /// The end of a lock that is set now; `None` if locking is off.
    fn lock_until(&self) -> Option<u64> {
        let lock_s = self.lock_s.load(Ordering::Relaxed);
        if lock_s > 0 { Some(now_s().saturating_add(lock_s)) } else { None }
    }

    fn lock_headers(&self, keep: ObjectLocking) -> Option<HeaderMap> {
        let has_locks = self.protection.get()?.locks == Some(true);
        if !has_locks || keep != ObjectLocking::Locked {
            return None;
        }
        let until = self.lock_until()?;
        let until = HeaderValue::from_str(&utc(until)).ok()?;
        Some(HeaderMap::from_iter([(MODE, HeaderValue::from_static(COMPLIANCE)), (UNTIL, until)]))
    }

    /// Sends a request with a lock, and again without one if that is denied. [`S3Client::lengthen`] finds the missing
    /// lock later.
    async fn locked(
        &self,
        own: S3Request<'_>,
        keep: ObjectLocking,
    ) -> Result<crate::transfer::net::HttpAnswer, WireError> {
        if let Some(lock) = self.lock_headers(keep) {
            let mut with = own.headers.clone();
            with.extend(lock);
            let locked = S3Request {
                headers: with,
                query: own.query.clone(),
                body: own.body.clone(),
                method: own.method.clone(),
                ..own
            };
            match self.ask(locked).await {
                Err(e) if is_denied(&e) => {}
                other => return other,
            }
        }
        self.ask(own).await
    }

    pub async fn put_locked(
        &self,
        op: Op,
        what: &str,
        key: &str,
        bytes: Bytes,
        keep: ObjectLocking,
        new: bool,
    ) -> Result<(), TargetError> {
        let mut own = S3Request::new(Method::PUT, Some(key), String::new());
        own.body = bytes;
        if new {
            own.headers.insert(http::header::IF_NONE_MATCH, HeaderValue::from_static("*"));
        }
        match self.locked(own, keep).await {
            Ok(_) => Ok(()),
            Err(e) if new => self.unless_present(op, what, key, &e).await,
            Err(e) => Err(of_wire(op, what, &e)),
        }
    }

    pub async fn begin_locked(&self, what: &str, key: &str) -> Result<String, TargetError> {
        let own = S3Request::new(Method::POST, Some(key), "uploads=".to_owned());
        let answer = self.locked(own, ObjectLocking::Locked).await.map_err(|e| of_wire(Op::Write, what, &e))?;
        let begun: Begun = quick_xml::de::from_reader(&*answer.body).map_err(|_| nonsense(Op::Write, what))?;
        Ok(begun.upload)
    }

    /// Locks a just completed upload, if it has no lock. After a failure the next [`S3Client::lengthen`] does it.
    pub async fn locked_now(&self, key: &str) {
        if self.lock_until().is_some() && self.locks(Op::Seal, key).await.unwrap_or(false) {
            let _ = self.lengthen(key, None).await;
        }
    }

    /// Renews the lock of a version, by default the visible one, if a third of it is over. Returns whether it did.
    pub async fn lengthen(&self, key: &str, version: Option<&str>) -> Result<bool, WireError> {
        let Some(fresh_end_s) = self.lock_until() else { return Ok(false) };
        let lock_s = self.lock_s.load(Ordering::Relaxed);
        let version = version.map(|id| format!("versionId={}", encode(id, false)));
        let query = version.clone().unwrap_or_default();
        let head = self.ask(S3Request::new(Method::HEAD, Some(key), query)).await?;
        let text = |name| head.headers.get(name).and_then(|v| v.to_str().ok());
        let end_s = text(UNTIL).and_then(parse_utc);
        let is_compliance = text(MODE) == Some(COMPLIANCE);
        let Some(new_end_s) = extended_end_s(end_s, is_compliance, fresh_end_s, lock_s) else { return Ok(false) };
        let text = format!(
            "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{COMPLIANCE}</Mode>\
             <RetainUntilDate>{}</RetainUntilDate></Retention>",
            utc(new_end_s)
        );
        let query = match version {
            Some(version) => format!("retention=&{version}"),
            None => "retention=".to_owned(),
        };
        let mut own = S3Request::new(Method::PUT, Some(key), query);
        own.body = text.into();
        self.locked(own, ObjectLocking::Plain).await.map(|_| true)
    }

    /// Permanently removes one version or delete marker.
    pub async fn remove_version(&self, v: &ObjectVersion) -> Result<(), WireError> {
        let query = format!("versionId={}", encode(&v.id, false));
        self.ask(S3Request::new(Method::DELETE, Some(&v.key), query)).await.map(|_| ())
    }

    /// Makes a hidden version visible by removing its delete markers. If that is denied, or they are too many, the
    /// store copies the version onto its own key, with a new lock. Returns whether it is visible now.
    pub async fn show(&self, version: &ObjectVersion, markers: &[&ObjectVersion]) -> Result<bool, WireError> {
        if markers.len() <= MARKS_MAX {
            let mut are_all_removed = true;
            for marker in markers {
                match self.remove_version(marker).await {
                    Ok(()) => {}
                    Err(e) if is_denied(&e) => are_all_removed = false,
                    Err(e) => return Err(e),
                }
            }
            if are_all_removed {
                return Ok(true);
            }
        }
        if version.len > COPY_LEN_MAX {
            return Ok(false);
        }
        let path = encode(self.path(&version.key).as_ref(), true);
        let source = format!("/{}/{path}?versionId={}", self.bucket_client.bucket, encode(&version.id, false));
        let mut own = S3Request::new(Method::PUT, Some(&version.key), String::new());
        let Ok(source) = HeaderValue::from_str(&source) else { return Ok(false) };
        own.headers.insert(COPY_SOURCE, source);
        match tokio::time::timeout(request_ms(version.len), self.locked(own, ObjectLocking::Locked)).await {
            Ok(Ok(answer)) => Ok(xml::is_whole(&answer.body, &["CopyObjectResult"])),
            Ok(Err(e)) if is_denied(&e) => Ok(false),
            Ok(Err(e)) => Err(e),
            Err(_) => Err(WireError::TimedOut(request_ms(version.len))),
        }
    }
}

pub(super) fn nonsense(op: Op, what: &str) -> TargetError {
    TargetError::Protocol { op, what: what.to_owned(), reason: t!("its response cannot be parsed") }
}

#[derive(Deserialize)]
struct Begun {
    #[serde(rename = "UploadId")]
    upload: String,
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs()
}

/// A civil time, because jiff's timestamps end a day before S3's.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Seconds since 1970 as S3 writes them, up to the year 9999.
fn utc(s: u64) -> String {
    EPOCH.saturating_add(Duration::from_secs(s)).strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// The inverse of [`utc`]. Fractions of a second are cut off.
pub(super) fn parse_utc(text: &str) -> Option<u64> {
    let time: DateTime = text.strip_suffix('Z')?.parse().ok()?;
    u64::try_from(time.duration_since(EPOCH).as_secs()).ok()
}

#[cfg(test)]
mod checks {
    use super::*;

    #[test]
    fn a_lock_is_renewed_after_a_third_and_never_shortened() {
        // A fresh lock would last 300 seconds, until 1000.
        for (end_s, is_compliance, wanted) in [
            (None, false, Some(1000)),
            (None, true, Some(1000)),
            (Some(899), true, Some(1000)),
            (Some(900), true, None),
            (Some(2000), true, None),
            (Some(950), false, Some(1000)),
            (Some(2000), false, Some(2000)),
        ] {
            assert_eq!(extended_end_s(end_s, is_compliance, 1000, 300), wanted, "{end_s:?} {is_compliance}");
        }
    }

    #[test]
    fn moments_are_written_and_read_as_s3_does() {
        for (s, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_399, "2000-02-28T23:59:59Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (1_709_251_199, "2024-02-29T23:59:59Z"),
            (4_102_444_800, "2100-01-01T00:00:00Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
            (253_402_300_799, "9999-12-31T23:59:59Z"),
        ] {
            assert_eq!((utc(s).as_str(), parse_utc(text)), (text, Some(s)));
        }
        assert_eq!(parse_utc("2100-01-01T00:00:00.123Z"), Some(4_102_444_800));
        for bad in ["", "2100-01-01", "2100-01-01T00:00:00+01:00", "2100-13-01T00:00:00Z", "\u{e9}100-01-01T00:00:00Z"]
        {
            assert_eq!(parse_utc(bad), None, "{bad}");
        }
        assert_eq!(utc(u64::MAX), "9999-12-31T23:59:59Z");
    }
}
