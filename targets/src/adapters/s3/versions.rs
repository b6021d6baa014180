//! Lists and reads all versions of a zone's objects, whatever delete markers or newer versions hide them.

use std::sync::Arc;

use zoneward_base::ids::{TargetId, ZoneAlias};

use super::client::S3Client;
use super::old_versions::{ObjectVersion, OldVersions};
use super::{S3Reader, S3Target, sector_key};
use crate::credentials::Credentials;
use crate::deleted_files::{DeletedFilesUnavailable, VersionedStore, sector_of};
use crate::errors::{Op, TargetError};
use crate::journal::JournalPiece;
use crate::limits::{MARKER_LEN_MAX, REPLACED_MAX};
use crate::marker;
use crate::protocol::KeptFile;
use crate::target::{ObjectName, TargetReader};
use crate::transfer::net::object_names::{self, MARKER};
use crate::transfer::net::run;
use crate::url::S3Url;

impl S3Target {
    /// Opens a bucket with versions, also if its marker was overwritten.
    pub(crate) fn open_kept(url: &S3Url, credentials: Option<&Credentials>) -> Result<Self, DeletedFilesUnavailable> {
        let op = Op::OpenTarget;
        let client = Arc::new(S3Client::new(url, credentials)?);
        let list = |c: Arc<S3Client>| async move { Ok(c.old_versions(op, c.url(), MARKER).await) };
        let markers = match run(&client, op, client.url(), list)? {
            OldVersions::None => return Err(DeletedFilesUnavailable::DeletesAtOnce),
            found => found.required()?.versions,
        };
        let id = marker::opened(client.url(), run(&client, op, client.url(), |c| first_marker(c, markers))?, None)?;
        Ok(Self { client, id })
    }
}

async fn first_marker(c: Arc<S3Client>, mut all: Vec<ObjectVersion>) -> Result<Option<TargetId>, TargetError> {
    let op = Op::OpenTarget;
    all.retain(|v| v.key == MARKER && (1..=MARKER_LEN_MAX).contains(&v.len));
    for version in all.into_iter().rev().take(REPLACED_MAX) {
        let bytes = c.range(op, c.url(), MARKER, 0..version.len, Some(version.id)).await?;
        if let Ok(id) = marker::parse(&bytes) {
            return Ok(Some(id));
        }
    }
    Ok(None)
}

/// The key of a sector, a piece of a journal or a key file.
fn key_of(alias: ZoneAlias, name: &str) -> Option<String> {
    if let Some(copy) = sector_of(name) {
        return Some(sector_key(alias, copy));
    }
    if let Some(piece) = JournalPiece::parse(alias, name) {
        return Some(piece.path());
    }
    let object = ObjectName::KEYS.into_iter().find(|key| key.file_name() == name)?;
    Some(object_names::object(alias, object))
}

impl VersionedStore for S3Target {
    fn kept_files(&self, alias: ZoneAlias) -> Result<Vec<KeptFile>, TargetError> {
        let folder = format!("{}/", object_names::zone(alias));
        let listed = self.run(Op::List, self.client.url(), |c| async move {
            c.old_versions(Op::List, c.url(), &folder).await.required()
        })?;
        let mut all = Vec::new();
        // The oldest first, because the times have only seconds.
        for v in listed.versions.into_iter().rev() {
            let name = v.key.rsplit('/').next().unwrap_or_default().to_owned();
            if key_of(alias, &name) == Some(v.key) {
                let stored_ms = v.put_s.unwrap_or(0).saturating_mul(1000);
                all.push(KeptFile { name, version: v.id, len: v.len, stored_ms, deleted: !v.latest });
            }
        }
        Ok(all)
    }

    fn kept_reader(&self, alias: ZoneAlias, file: &KeptFile) -> Result<Box<dyn TargetReader>, TargetError> {
        let what = file.name.clone();
        let Some(key) = key_of(alias, &what) else { return Err(TargetError::NotFound { op: Op::Read, what }) };
        let version = Some(file.version.clone());
        Ok(Box::new(S3Reader { client: self.client.clone(), key, what, len: file.len, version }))
    }
}
