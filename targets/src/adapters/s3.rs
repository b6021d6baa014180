//! The `s3://` adapter: a bucket, or a folder in one, with the names of `docs/dev/format.md` section 1 as keys.
//!
//! A sector grows as a multipart upload under its final key and appears atomically when the upload is completed. An
//! object `incoming/<copy>` names the upload in progress, so that any node that opens the sector can ask the store for
//! its parts and resume after them. A bucket's lifecycle rule that aborts unfinished uploads after some days cleans up
//! what no node resumes.

mod client;
mod dialect;
mod lock;
pub mod objects;
mod old_versions;
mod protection;
pub(crate) mod setup;
mod store;
mod stream;
#[cfg(test)]
pub(crate) mod tests;
mod versions;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use zoneward_base::ids::{CopyId, TargetId, ZoneAlias};

use self::client::S3Client;
use self::lock::ObjectLocking;
use crate::credentials::Credentials;
use crate::errors::{Op, TargetError};
use crate::journal::{self, JournalPiece, PieceStore};
use crate::limits::MARKER_LEN_MAX;
use crate::marker;
use crate::marker::ExistingTargetPolicy;
use crate::target::{
    BeginOptions, Capabilities, Connection, IncomingSector, Journals, ObjectName, Protection, ProtectionReport,
    SectorListing, Target, TargetReader, Upkeep, Versioning, in_range, object_fits,
};
use crate::transfer::net::object_names::{self, exact};
use crate::transfer::net::parts::{self, SectorKey};
use crate::transfer::net::{MultipartWriter, WriterStart, run};
use crate::url::S3Url;

pub struct S3Target {
    client: Arc<S3Client>,
    id: TargetId,
}

fn sector_key(alias: ZoneAlias, copy: CopyId) -> String {
    format!("{}/{}", object_names::sectors(alias), object_names::sector_name(copy))
}

fn incoming_key(alias: ZoneAlias, copy: CopyId) -> String {
    format!("{}/{copy}", object_names::incoming(alias))
}

impl S3Target {
    /// Makes the folder a target. One that already has this id is opened; one with another id is handled according to
    /// `existing`.
    pub fn create(
        url: &S3Url,
        id: TargetId,
        existing: ExistingTargetPolicy,
        credentials: Option<&Credentials>,
    ) -> Result<Self, TargetError> {
        let op = Op::CreateTarget;
        let client = Arc::new(S3Client::new(url, credentials)?);
        let what = client.url().to_owned();
        let is_missing = match read_marker(&client, op)? {
            // A lifecycle rule would delete a hidden marker.
            Some(found) => found == id && read_visible_marker(&client, op)?.is_none(),
            None => true,
        };
        if is_missing {
            put_marker(&client, op, id)?;
        }
        let id = marker::created(what, read_marker(&client, op)?, id, existing)?;
        Ok(Self { client, id })
    }

    /// Opens a target. With an id, another target's marker is refused; without, the marker gives the id.
    pub fn open(url: &S3Url, id: Option<TargetId>, credentials: Option<&Credentials>) -> Result<Self, TargetError> {
        Self::open_by(S3Client::new(url, credentials)?, id)
    }

    /// Like [`Self::open`], with the [`dialect`](crate::Connection::dialect) of an earlier handle. If the bucket
    /// refuses them, it is asked anew.
    pub(crate) fn open_knowing(
        url: &S3Url,
        id: Option<TargetId>,
        credentials: Option<&Credentials>,
        dialect: &str,
    ) -> Result<Self, TargetError> {
        let client = S3Client::new(url, credentials)?;
        let recalled = client.bucket_client.recall(client.url(), dialect);
        match Self::open_by(client, id) {
            // Waiting twice for a silent server would double the time to open a zone.
            Err(e) if recalled && !matches!(e, TargetError::Unreachable { .. }) => Self::open(url, id, credentials),
            opened => opened,
        }
    }

    fn open_by(client: S3Client, id: Option<TargetId>) -> Result<Self, TargetError> {
        let client = Arc::new(client);
        let id = marker::opened(client.url(), read_marker(&client, Op::OpenTarget)?, id)?;
        Ok(Self { client, id })
    }

    /// Bytes of content that this handle sent and received.
    pub fn moved(&self) -> (u64, u64) {
        self.client.moved()
    }

    fn run<T: Send + 'static, F>(
        &self,
        op: Op,
        what: &str,
        f: impl FnOnce(Arc<S3Client>) -> F,
    ) -> Result<T, TargetError>
    where
        F: Future<Output = Result<T, TargetError>> + Send + 'static,
    {
        run(&self.client, op, what, f)
    }

    /// All names below a folder, relative to it; with `folders`, the folders directly in it instead.
    fn names(&self, folder: String, folders: bool) -> Result<Vec<(String, u64)>, TargetError> {
        self.names_from(folder, String::new(), folders)
    }

    /// Like [`Self::names`], for those that begin with `start`.
    fn names_from(&self, folder: String, start: String, folders: bool) -> Result<Vec<(String, u64)>, TargetError> {
        let what = folder.clone();
        self.run(Op::List, &what, |c| async move { c.names(&folder, &start, folders).await })
    }

    /// Zones of which somebody has hidden everything.
    fn hidden_zones(&self) -> Result<Vec<ZoneAlias>, TargetError> {
        let op = Op::List;
        let what = object_names::ZONES.to_owned();
        self.run(op, &what, |c| async move {
            let prefix = format!("{}/", object_names::ZONES);
            let all = c.readable_versions(op, object_names::ZONES, &prefix).await?;
            let alias = |key: &str| exact(key.strip_prefix(&prefix)?.split_once('/')?.0);
            Ok(all.versions.iter().filter_map(|v| alias(&v.key)).collect::<BTreeSet<_>>().into_iter().collect())
        })
    }

    fn sealed_len(&self, op: Op, alias: ZoneAlias, copy: CopyId) -> Result<Option<u64>, TargetError> {
        let what = format!("sector {copy}");
        let text = what.clone();
        self.run(op, &what, |c| async move { c.len(op, &text, &sector_key(alias, copy)).await })
    }
}

/// Writes a marker. In a race, the first one wins.
fn put_marker(client: &Arc<S3Client>, op: Op, id: TargetId) -> Result<(), TargetError> {
    let bytes = marker::render(id);
    let what = client.url().to_owned();
    let text = what.clone();
    run(client, op, &what, |c| async move { c.put_new(op, &text, object_names::MARKER, bytes.into()).await })?;
    Ok(())
}

fn read_marker(client: &Arc<S3Client>, op: Op) -> Result<Option<TargetId>, TargetError> {
    let get = |c: Arc<S3Client>| async move { c.get(op, c.url(), object_names::MARKER, MARKER_LEN_MAX).await };
    marker::found(op, client.url(), run(client, op, client.url(), get))
}

fn read_visible_marker(client: &Arc<S3Client>, op: Op) -> Result<Option<TargetId>, TargetError> {
    let get = |c: Arc<S3Client>| async move { c.get_plain(op, c.url(), object_names::MARKER, MARKER_LEN_MAX).await };
    marker::found(op, client.url(), run(client, op, client.url(), get))
}

impl Target for S3Target {
    fn id(&self) -> TargetId {
        self.id
    }

    fn describe(&self) -> String {
        self.client.url().to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        parts::CAPABILITIES
    }

    fn begin(&self, alias: ZoneAlias, copy: CopyId, how: BeginOptions) -> Result<Box<dyn IncomingSector>, TargetError> {
        let start = match how {
            BeginOptions { is_new: false, .. } => WriterStart::Resume,
            BeginOptions { probe: true, .. } => WriterStart::Noted,
            // A short sector is one PUT. It leaves nothing unfinished, and needs no note.
            BeginOptions { .. } => WriterStart::Unnoted,
        };
        Ok(Box::new(MultipartWriter::open(self.client.clone(), alias, copy, start)?))
    }

    fn discard_incoming(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        parts::discard_unless_held(&self.client, SectorKey { alias, copy })
    }

    fn list_incoming(&self, alias: ZoneAlias) -> Result<Vec<CopyId>, TargetError> {
        let names = self.names(object_names::incoming(alias), false)?;
        Ok(object_names::ids(names.iter().map(|(name, _)| name)))
    }

    fn len(&self, alias: ZoneAlias, copy: CopyId) -> Result<Option<u64>, TargetError> {
        self.sealed_len(Op::Read, alias, copy)
    }

    fn reader(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn TargetReader>, TargetError> {
        let what = format!("sector {copy}");
        let key = sector_key(alias, copy);
        let op = Op::Read;
        let (len, version) = match self.sealed_len(op, alias, copy)? {
            Some(len) => (len, None),
            // Somebody may have hidden it: what it held is as good.
            None => {
                let k = key.clone();
                let w = what.clone();
                match self.run(op, &what, |c| async move { c.newest(op, &w, &k).await })? {
                    Some(hidden) => (hidden.len, Some(hidden.id)),
                    None => return Err(TargetError::NotFound { op, what }),
                }
            }
        };
        Ok(Box::new(S3Reader { client: self.client.clone(), key, what, len, version }))
    }

    fn list(&self, alias: ZoneAlias) -> Result<SectorListing, TargetError> {
        let mut out = SectorListing::default();
        for (name, len) in self.names(object_names::sectors(alias), false)? {
            match object_names::sector_of(&name) {
                Some(copy) => out.sectors.push((copy, len)),
                None => out.foreign += 1,
            }
        }
        out.sectors.sort_unstable();
        out.sectors.dedup();
        Ok(out)
    }

    fn list_zones(&self) -> Result<Vec<ZoneAlias>, TargetError> {
        let names = self.names(object_names::ZONES.to_owned(), true)?;
        let mut zones: BTreeSet<ZoneAlias> = names.iter().filter_map(|(n, _)| exact(n)).collect();
        match self.hidden_zones() {
            Ok(hidden) => zones.extend(hidden),
            // The bucket must not be taken for empty.
            Err(e) if zones.is_empty() => return Err(e),
            Err(e) => tracing::warn!(error = %e, "could not search the bucket for hidden zones"),
        }
        Ok(zones.into_iter().collect())
    }

    fn remove(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        let what = format!("sector {copy}");
        let text = what.clone();
        self.run(Op::Remove, &what, |c| async move { c.delete(Op::Remove, &text, &sector_key(alias, copy)).await })
    }

    fn put_object(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError> {
        let op = Op::PutObject;
        let what = object_names::object(alias, name);
        let len = bytes.len() as u64;
        object_fits(&what, len)?;
        let key = what.clone();
        let bytes = bytes.to_vec();
        let keep = if name.is_protected() { ObjectLocking::Locked } else { ObjectLocking::Plain };
        self.run(op, &what, |c| async move { c.put(op, &key, &key, bytes.into(), keep).await })
    }

    fn get_object(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<u8>, TargetError> {
        let op = Op::GetObject;
        let what = object_names::object(alias, name);
        let key = what.clone();
        self.run(op, &what, |c| async move { Ok(c.get(op, &key, &key, limit).await?.to_vec()) })
    }

    fn journals(&self) -> &dyn Journals {
        self
    }

    fn upkeep(&self) -> &dyn Upkeep {
        self
    }

    fn versioning(&self) -> &dyn Versioning {
        self
    }

    fn connection(&self) -> &dyn Connection {
        self
    }
}

impl Upkeep for S3Target {
    /// A bucket is not a mount point: with these credentials it is the same location, even when empty.
    fn repair(&self) -> Result<bool, TargetError> {
        let op = Op::OpenTarget;
        if read_marker(&self.client, op)?.is_some() {
            return Ok(false);
        }
        put_marker(&self.client, op, self.id)?;
        marker::opened(self.client.url(), read_marker(&self.client, op)?, Some(self.id)).map(|_| true)
    }
}

impl Versioning for S3Target {
    fn protection(&self) -> Result<Protection, TargetError> {
        let op = Op::Ask;
        let what = self.describe();
        let text = what.clone();
        self.run(op, &what, |c| async move { c.protection(op, &text).await })
    }

    fn lock_for(&self, seconds: u64) {
        self.client.lock_s.store(seconds, Ordering::Relaxed);
    }

    fn protect(
        &self,
        alias: ZoneAlias,
        living: &BTreeSet<CopyId>,
        purge: bool,
    ) -> Result<ProtectionReport, TargetError> {
        let op = Op::Ask;
        let what = self.describe();
        let living = living.clone();
        self.run(op, &what, |c| async move { protection::protect(&c, alias, &living, purge).await })
    }

    fn replaced_objects(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<Vec<u8>>, TargetError> {
        let op = Op::GetObject;
        let what = object_names::object(alias, name);
        let key = what.clone();
        self.run(op, &what, |c| async move { protection::replaced(&c, op, &key, limit).await })
    }
}

impl Connection for S3Target {
    fn dialect(&self) -> Option<String> {
        self.client.bucket_client.dialect(self.client.url())
    }
}

impl PieceStore for S3Target {
    fn journal_files(&self, alias: ZoneAlias, prefix: &str) -> Result<Vec<(String, u64)>, TargetError> {
        let folder = journal::folder(alias);
        let prefix = prefix.to_owned();
        let mut all = self.names_from(folder.clone(), prefix.clone(), false)?;
        // One journal whose first piece is seen needs no further request.
        if all.iter().any(|(name, _)| name.strip_suffix(".zwj") == Some(&prefix)) {
            return Ok(all);
        }
        let is_one_journal = !prefix.is_empty();
        match self.run(Op::List, &folder, |c| async move { protection::hidden_pieces(&c, alias, &prefix).await }) {
            Ok(hidden) => all.extend(hidden),
            // Without its first piece, nothing of it can be read.
            Err(e) if is_one_journal => return Err(e),
            Err(e) => tracing::warn!(error = %e, "could not search the bucket for hidden journals"),
        }
        Ok(all)
    }

    fn write_piece(&self, piece: JournalPiece, _: u64, bytes: &[u8]) -> Result<(), TargetError> {
        let op = Op::Write;
        let what = journal::subject(piece.id);
        let bytes = bytes.to_vec();
        self.run(op, &what.clone(), |c| async move { c.put_new(op, &what, &piece.path(), bytes.into()).await })
    }

    fn read_piece(&self, piece: JournalPiece, at: u64, buf: &mut [u8]) -> Result<(), TargetError> {
        let op = Op::Read;
        let what = journal::subject(piece.id);
        let range = at..at + buf.len() as u64;
        let read = self.run(op, &what.clone(), |c| async move {
            match c.range(op, &what, &piece.path(), range.clone(), None).await {
                Err(e) if e.is_not_found() => {
                    let hidden = c.newest(op, &what, &piece.path()).await?.ok_or(e)?;
                    c.range(op, &what, &piece.path(), range, Some(hidden.id)).await
                }
                read => read,
            }
        });
        read.map(|bytes| buf.copy_from_slice(&bytes))
    }

    fn remove_piece(&self, piece: JournalPiece) -> Result<(), TargetError> {
        let op = Op::Remove;
        let what = journal::subject(piece.id);
        self.run(op, &what.clone(), |c| async move { c.delete(op, &what, &piece.path()).await })
    }
}

struct S3Reader {
    client: Arc<S3Client>,
    key: String,
    what: String,
    len: u64,
    /// The version to read, if not the visible one.
    version: Option<String>,
}

impl TargetReader for S3Reader {
    fn len(&self) -> u64 {
        self.len
    }

    fn stream(&self, range: std::ops::Range<u64>) -> Result<Option<crate::RangeStream>, TargetError> {
        stream::open(self, range).map(Some)
    }

    fn access(&self) -> crate::ReadAccess {
        crate::ReadAccess::Streams
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        let op = Op::Read;
        let wanted = buf.len() as u64;
        let have = self.len;
        in_range(&self.what, offset, wanted, have)?;
        if buf.is_empty() {
            return Ok(());
        }
        let key = self.key.clone();
        let what = self.what.clone();
        let version = self.version.clone();
        let bytes = run(&self.client, op, &self.what, |c| async move {
            c.range(op, &what, &key, offset..offset + wanted, version).await
        })?;
        buf.copy_from_slice(&bytes);
        Ok(())
    }
}
