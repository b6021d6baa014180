//! Makes and opens the access keys of the store's buckets, and helps to delete a bucket safely.
//!
//! [`BucketContent`] lists a bucket once, and counts the objects that the newest backup lacks. It then deletes only the
//! listed objects, and only those whose ETag is still the same.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zeroize::Zeroizing;
use zoneward_model::records::{CheckpointKind, Source, State};
use zoneward_model::sources::names::{NamedBucket, dfs_path};
use zoneward_sectors::crypto::Secret32;
use zoneward_sectors::ids::{SourceId, hex};
use zoneward_sectors::keys::zone_keys::ZoneKeys;
use zoneward_sectors::tree::entry::path_cmp;
use zoneward_sources::kinds::bucket::listing::BucketListing;
use zoneward_sources::kinds::bucket::members::has_etag_of;
use zoneward_sources::kinds::bucket::{failed, open, seal_id};
use zoneward_targets::Credentials;
use zoneward_targets::objects::Objects;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::{Zone, open_credentials, seal_credentials};

pub(crate) const KEY: &str = "access_key_id";
pub(crate) const SECRET: &str = "secret_access_key";

/// A new key in the form that Garage takes, and the same key sealed for the state.
pub fn new_key(zone: &Zone, name: &str) -> (Credentials, String) {
    let key = format!("GK{:.24}", hex(&Secret32::random().0));
    let secret = Zeroizing::new(hex(&Secret32::random().0));
    let credentials = Credentials::of([(KEY, key.as_str()), (SECRET, secret.as_str())]);
    let sealed = seal_credentials(zone.keys(), seal_id(&NamedBucket::store_url(name)), &credentials);
    (credentials, sealed)
}

pub fn key_of(state: &State, keys: &ZoneKeys, name: &str) -> Result<Credentials, ZoneError> {
    let path = dfs_path(name);
    let bucket = state.bucket_of(path.as_bytes()).ok_or_else(|| ZoneError::Unmapped { path: path.into() })?;
    open_credentials(keys, seal_id(&NamedBucket::store_url(name)), &bucket.credentials)
}

/// All objects of a bucket at one listing.
pub struct BucketContent {
    /// The objects that the newest backup lacks, or has in another version.
    pub unsaved: u64,
    pub objects: u64,
    bucket: Objects,
    listing: BucketListing,
    path: Vec<u8>,
}

impl BucketContent {
    pub fn of(zone: &Zone, name: &str, stop: Arc<AtomicBool>) -> Result<Self, ZoneError> {
        let state = zone.state();
        let path = dfs_path(name).into_bytes();
        let bucket = open(zone, &path, stop)?;
        // The patterns of its source must hide nothing here.
        let whole = Source::new(SourceId::default(), path.clone(), Vec::new());
        let listing = BucketListing::of(&bucket, &whole, zone).map_err(|e| e.of(&path))?;
        let layers = state.source_of_bucket(name).map(|s| state.base_chain(s.id, CheckpointKind::Incremental));
        let layers = layers.filter(|layers| state.gone_under(layers).is_empty()).unwrap_or_default();
        let opener = Arc::new(zone.opener());
        let catalogs = zone.catalogs(&opener);
        let mut stored = catalogs.entries(&layers)?.map_while(Result::ok).peekable();
        let mut objects = 0;
        let mut unsaved = 0;
        for row in listing.rows() {
            let row = row.map_err(|e| WorkloadError::from(e).of(&path))?;
            while stored.next_if(|entry| path_cmp(&entry.path, &row.path).is_lt()).is_some() {}
            let entry = stored.next_if(|entry| entry.path == row.path);
            let Some(object) = row.object else { continue };
            objects += 1;
            let is_saved = entry.is_some_and(|entry| has_etag_of(&object, &entry));
            if !is_saved {
                unsaved += 1;
            }
        }
        drop(stored);
        Ok(Self { unsaved, objects, bucket, listing, path })
    }

    /// Deletes the listed objects, but none that was written since. False if such a one is left.
    pub fn delete(&self) -> Result<bool, ZoneError> {
        let failed = |e| failed(&self.bucket, &e).of(&self.path);
        for row in self.listing.rows() {
            let Some(listed) = row.map_err(|e| WorkloadError::from(e).of(&self.path))?.object else { continue };
            let Some(now) = self.bucket.head(&listed.key).map_err(failed)? else { continue };
            if now.etag == listed.etag {
                self.bucket.delete(&listed.key).map_err(failed)?;
            }
        }
        let left = self.bucket.list(None).wait().map_err(failed)?;
        Ok(left.objects.is_empty() && left.next.is_none())
    }
}
