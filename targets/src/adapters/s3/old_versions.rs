//! The one operation that lists a bucket's old versions and delete markers.
//!
//! Many stores have no versions, and many keys may not ask about them. So the search never fails: it answers that it
//! cannot tell, and each caller decides what that means. It must never keep visible data from being read.

use std::sync::atomic::Ordering;

use serde::Deserialize;
use zoneward_base::message::Text;

use super::client::{S3Client, S3Request, encode, of_wire};
use super::dialect::is_not_implemented;
use super::lock::{nonsense, parse_utc};
use crate::errors::{Op, TargetError, TargetRetry};
use crate::limits::{NAMES_MAX, PAGES_MAX};
use crate::transfer::net::RetryPolicy;

pub(super) enum OldVersions {
    Listed(VersionListing),
    /// The bucket has never had versioning, or its store lacks the feature.
    None,
    /// There may be some, and this is why they cannot be listed.
    Unknown(TargetError),
}

impl OldVersions {
    /// For work that cannot be done without the answer.
    pub fn required(self) -> Result<VersionListing, TargetError> {
        match self {
            Self::Listed(all) => Ok(all),
            Self::None => Ok(VersionListing::default()),
            Self::Unknown(why) => Err(why),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct ObjectVersion {
    /// Name below the target's folder.
    pub key: String,
    pub id: String,
    pub len: u64,
    /// The newest entry of its key. If that is a delete marker, the object is hidden.
    pub latest: bool,
    /// When it was put, in seconds since 1970.
    pub put_s: Option<u64>,
}

/// Versions and delete markers; the newest of each key comes first.
#[derive(Debug, Default)]
pub(super) struct VersionListing {
    pub versions: Vec<ObjectVersion>,
    pub markers: Vec<ObjectVersion>,
}

impl S3Client {
    /// The versions and delete markers below a prefix, by names below the target's folder.
    pub async fn old_versions(&self, op: Op, what: &str, prefix: &str) -> OldVersions {
        // Visible data may be waiting behind this search.
        let retries = match RetryPolicy::now() {
            RetryPolicy::Long => RetryPolicy::Short,
            shorter => shorter,
        };
        retries.with(self.list_versions(op, what, prefix)).await.unwrap_or_else(OldVersions::Unknown)
    }

    /// The versions that a read can fall back on. It fails only if a later try may find some, because data that an
    /// intruder has hidden must not be taken for lost.
    pub async fn readable_versions(&self, op: Op, what: &str, prefix: &str) -> Result<VersionListing, TargetError> {
        match self.old_versions(op, what, prefix).await {
            OldVersions::Listed(all) => Ok(all),
            OldVersions::None => Ok(VersionListing::default()),
            OldVersions::Unknown(why) => {
                let may_be_versioned = self.protection.get().is_none_or(|known| known.versions.is_some());
                if may_be_versioned && why.retry() == TargetRetry::Later {
                    return Err(why);
                }
                Ok(VersionListing::default())
            }
        }
    }

    /// The newest version of an object that a delete marker hides.
    pub async fn newest(&self, op: Op, what: &str, key: &str) -> Result<Option<ObjectVersion>, TargetError> {
        Ok(self.readable_versions(op, what, key).await?.versions.into_iter().find(|v| v.key == key))
    }

    async fn list_versions(&self, op: Op, what: &str, prefix: &str) -> Result<OldVersions, TargetError> {
        let protection = self.protection(op, what).await?;
        if self.has_no_versions.load(Ordering::Relaxed) {
            return Ok(OldVersions::None);
        }
        let mut all = VersionListing::default();
        let mut from = String::new();
        let full = format!("{}{prefix}", self.folder);
        for _ in 0..PAGES_MAX {
            let query = format!("versions=&max-keys=1000&prefix={}{from}", encode(&full, false));
            let answer = match self.ask(S3Request::get(None, query)).await {
                Ok(answer) => answer,
                Err(e) if !is_not_implemented(&e) => return Err(of_wire(op, what, &e)),
                // Its settings say that versioning is or was on.
                Err(e) if protection.versions.is_some() => {
                    return Err(TargetError::Protocol { op, what: what.to_owned(), reason: Text::of(&e) });
                }
                Err(_) => {
                    self.has_no_versions.store(true, Ordering::Relaxed);
                    return Ok(OldVersions::None);
                }
            };
            let page: VersionsPage = quick_xml::de::from_reader(&*answer.body).map_err(|_| nonsense(op, what))?;
            let mine = |row: VersionRow| {
                let key = row.key.strip_prefix(&self.folder).filter(|k| k.starts_with(prefix))?.to_owned();
                Some(ObjectVersion {
                    key,
                    id: row.id,
                    len: row.size,
                    latest: row.latest,
                    put_s: parse_utc(&row.modified),
                })
            };
            all.versions.extend(page.versions.into_iter().filter_map(mine));
            all.markers.extend(page.markers.into_iter().filter_map(mine));
            let len = (all.versions.len() + all.markers.len()) as u64;
            if len > NAMES_MAX as u64 {
                return Err(TargetError::TooLarge { op, what: what.to_owned(), len, limit: NAMES_MAX as u64 });
            }
            if !page.truncated {
                return Ok(OldVersions::Listed(all));
            }
            let key = page.next_key.ok_or_else(|| nonsense(op, what))?;
            from = format!("&key-marker={}", encode(&key, false));
            if let Some(id) = page.next_id.filter(|id| !id.is_empty()) {
                from = format!("{from}&version-id-marker={}", encode(&id, false));
            }
        }
        Err(nonsense(op, what))
    }
}

#[derive(Deserialize)]
struct VersionsPage {
    #[serde(rename = "IsTruncated", default)]
    truncated: bool,
    #[serde(rename = "NextKeyMarker")]
    next_key: Option<String>,
    #[serde(rename = "NextVersionIdMarker")]
    next_id: Option<String>,
    #[serde(rename = "Version", default)]
    versions: Vec<VersionRow>,
    #[serde(rename = "DeleteMarker", default)]
    markers: Vec<VersionRow>,
}

#[derive(Deserialize)]
struct VersionRow {
    #[serde(rename = "Key")]
    key: String,
    #[serde(rename = "VersionId")]
    id: String,
    #[serde(rename = "IsLatest")]
    latest: bool,
    #[serde(rename = "Size", default)]
    size: u64,
    #[serde(rename = "LastModified", default)]
    modified: String,
}
