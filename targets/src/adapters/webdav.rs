//! The `webdav://` adapter: a folder of a WebDAV server (RFC 4918), which need know no more than `GET` with ranges,
//! `PUT` of whole files, `DELETE`, `MKCOL` and `PROPFIND`.
//!
//! WebDAV cannot write a part of a file, so a sector is a folder of part files of [`PART_LEN`] bytes each, and a small
//! file beside it that is put last: its name is the seal, and tells the length.
//!
//! ```text
//! zones/<zone alias>/sectors/<ab>/<copy id>.<upload>/<part, five digits>   8 MiB each, the last one shorter
//! zones/<zone alias>/sectors/<ab>/<copy id>.<length>.<upload>.zws          the seal
//! zones/<zone alias>/incoming/<copy id>                                    what is on the way: its upload, and the bytes that fill no part yet
//! zones/<zone alias>/pointer.json.<number>.<SHA-256>                       an object: the highest number whose bytes fit counts
//! ```

mod client;
mod objects;
pub(crate) mod setup;
mod store;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use zoneward_base::ids::{CopyId, TargetId, ZoneAlias};

pub(crate) use self::client::DavClient;
use self::store::DavSeal;
use crate::credentials::Credentials;
use crate::errors::{Op, TargetError};
use crate::journal::{self, JournalPiece, PieceStore};
use crate::limits::{MARKER_LEN_MAX, NAMES_MAX, PART_LEN};
use crate::marker;
use crate::marker::ExistingTargetPolicy;
use crate::target::{
    BeginOptions, Capabilities, IncomingSector, Journals, ObjectName, SectorListing, Target, TargetReader, Upkeep,
    Versioning, in_range, object_fits,
};
use crate::transfer::net::object_names;
use crate::transfer::net::parts::{self, SectorKey};
use crate::transfer::net::{MultipartWriter, WriterStart, run};
use crate::url::WebDavUrl;

pub struct WebDavTarget {
    client: Arc<DavClient>,
    id: TargetId,
}

fn read_marker(client: &Arc<DavClient>, op: Op) -> Result<Option<TargetId>, TargetError> {
    let get = |c: Arc<DavClient>| async move { c.get(op, c.url(), object_names::MARKER, MARKER_LEN_MAX).await };
    marker::found(op, client.url(), run(client, op, client.url(), get))
}

impl WebDavTarget {
    /// Makes the folder a target. One that already has this id is opened; one with another id is handled according to
    /// `existing`.
    pub fn create(
        url: &WebDavUrl,
        id: TargetId,
        existing: ExistingTargetPolicy,
        credentials: Option<&Credentials>,
    ) -> Result<Self, TargetError> {
        Self::create_with(DavClient::new(url, credentials)?, id, existing)
    }

    pub(crate) fn create_with(
        client: DavClient,
        id: TargetId,
        existing: ExistingTargetPolicy,
    ) -> Result<Self, TargetError> {
        let op = Op::CreateTarget;
        let client = Arc::new(client);
        let what = client.url().to_owned();
        if read_marker(&client, op)?.is_none() {
            let text = what.clone();
            run(&client, op, &what, |c| async move {
                c.must_list(op, &text).await?;
                c.make_root(op, &text).await?;
                c.must_list_root().await?;
                // In a race, the first marker wins.
                c.put_new(op, &text, object_names::MARKER, marker::render(id).into()).await
            })?;
        }
        let id = marker::created(what, read_marker(&client, op)?, id, existing)?;
        Ok(Self { client, id })
    }

    /// Opens a target. With an id, another target's marker is refused; without, the marker gives the id.
    pub fn open(url: &WebDavUrl, id: Option<TargetId>, credentials: Option<&Credentials>) -> Result<Self, TargetError> {
        Self::open_with(DavClient::new(url, credentials)?, id)
    }

    pub(crate) fn open_with(client: DavClient, id: Option<TargetId>) -> Result<Self, TargetError> {
        let client = Arc::new(client);
        let id = marker::opened(client.url(), read_marker(&client, Op::OpenTarget)?, id)?;
        Ok(Self { client, id })
    }

    fn run<T: Send + 'static, F>(
        &self,
        op: Op,
        what: &str,
        f: impl FnOnce(Arc<DavClient>) -> F,
    ) -> Result<T, TargetError>
    where
        F: Future<Output = Result<T, TargetError>> + Send + 'static,
    {
        run(&self.client, op, what, f)
    }

    fn sealed(&self, op: Op, which: SectorKey) -> Result<Option<DavSeal>, TargetError> {
        self.run(op, &which.sector(), |c| async move { store::sealed(&c, op, which).await })
    }
}

impl Target for WebDavTarget {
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
        // Even a short sector has a part and a seal. Only the note keeps others from sweeping the part away between
        // them.
        let start = if how.is_new { WriterStart::Noted } else { WriterStart::Resume };
        Ok(Box::new(MultipartWriter::open(self.client.clone(), alias, copy, start)?))
    }

    fn discard_incoming(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        parts::discard_unless_held(&self.client, SectorKey { alias, copy })
    }

    fn list_incoming(&self, alias: ZoneAlias) -> Result<Vec<CopyId>, TargetError> {
        let folder = object_names::incoming(alias);
        let entries = self.run(Op::List, &folder.clone(), |c| async move { c.list(Op::List, &folder).await })?;
        Ok(object_names::ids(entries.iter().filter(|e| !e.folder).map(|e| &e.name)))
    }

    fn reader(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn TargetReader>, TargetError> {
        let which = SectorKey { alias, copy };
        match self.sealed(Op::Read, which)? {
            Some(sealed) => Ok(Box::new(WebDavReader {
                client: self.client.clone(),
                folder: store::parts_folder(which, &sealed.upload),
                what: which.sector(),
                len: sealed.len,
            })),
            None => Err(TargetError::NotFound { op: Op::Read, what: which.sector() }),
        }
    }

    fn list(&self, alias: ZoneAlias) -> Result<SectorListing, TargetError> {
        let folder = object_names::sectors(alias);
        self.run(Op::List, &folder.clone(), |c| async move {
            let mut out = SectorListing::default();
            for shard in c.list(Op::List, &folder).await? {
                let hex = |b: u8| b.is_ascii_digit() || (b'a'..=b'f').contains(&b);
                if !shard.folder || shard.name.len() != 2 || !shard.name.bytes().all(hex) {
                    out.foreign += 1;
                    continue;
                }
                let entries = c.list(Op::List, &format!("{folder}/{}", shard.name)).await?;
                store::sort(&shard.name, entries, &mut out);
                let len = out.sectors.len() as u64;
                if out.sectors.len() > NAMES_MAX {
                    return Err(TargetError::TooLarge { op: Op::List, what: folder, len, limit: NAMES_MAX as u64 });
                }
            }
            out.sectors.sort_unstable();
            out.sectors.dedup_by_key(|(copy, _)| *copy);
            Ok(out)
        })
    }

    fn list_zones(&self) -> Result<Vec<ZoneAlias>, TargetError> {
        let entries =
            self.run(Op::List, object_names::ZONES, |c| async move { c.list(Op::List, object_names::ZONES).await })?;
        Ok(object_names::ids(entries.iter().filter(|e| e.folder).map(|e| &e.name)))
    }

    fn remove(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        let which = SectorKey { alias, copy };
        self.run(Op::Remove, &which.sector(), |c| async move { store::remove(&c, which).await })
    }

    fn put_object(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError> {
        let op = Op::PutObject;
        let what = object_names::object(alias, name);
        let len = bytes.len() as u64;
        object_fits(&what, len)?;
        let bytes = bytes.to_vec();
        self.run(op, &what, |c| async move { objects::put(&c, alias, name, bytes.into()).await })
    }

    fn get_object(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<u8>, TargetError> {
        let op = Op::GetObject;
        let what = object_names::object(alias, name);
        self.run(op, &what, |c| async move { Ok(objects::get(&c, alias, name, limit).await?.to_vec()) })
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
}

impl Upkeep for WebDavTarget {
    fn repair(&self) -> Result<bool, TargetError> {
        marker::opened(self.client.url(), read_marker(&self.client, Op::OpenTarget)?, Some(self.id)).map(|_| false)
    }
}

impl Versioning for WebDavTarget {
    fn replaced_objects(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<Vec<u8>>, TargetError> {
        self.run(Op::GetObject, &object_names::object(alias, name), |c| async move {
            objects::replaced(&c, alias, name, limit).await
        })
    }
}

impl PieceStore for WebDavTarget {
    fn journal_files(&self, alias: ZoneAlias, _: &str) -> Result<Vec<(String, u64)>, TargetError> {
        let folder = journal::folder(alias);
        let entries = self.run(Op::List, &folder.clone(), |c| async move { c.list(Op::List, &folder).await })?;
        Ok(entries.into_iter().filter(|e| !e.folder).map(|e| (e.name, e.len)).collect())
    }

    fn write_piece(&self, piece: JournalPiece, _: u64, bytes: &[u8]) -> Result<(), TargetError> {
        let op = Op::Write;
        let what = journal::subject(piece.id);
        let bytes = bytes.to_vec();
        self.run(op, &what.clone(), |c| async move {
            c.put(op, &what, &piece.path(), bytes.into()).await?;
            c.await_listed(op, &what, &piece.path()).await
        })
    }

    fn read_piece(&self, piece: JournalPiece, at: u64, buf: &mut [u8]) -> Result<(), TargetError> {
        let op = Op::Read;
        let what = journal::subject(piece.id);
        let range = at..at + buf.len() as u64;
        let read = self.run(op, &what.clone(), |c| async move { c.range(op, &what, &piece.path(), range).await });
        read.map(|bytes| buf.copy_from_slice(&bytes))
    }

    fn remove_piece(&self, piece: JournalPiece) -> Result<(), TargetError> {
        let op = Op::Remove;
        let what = journal::subject(piece.id);
        self.run(op, &what.clone(), |c| async move { c.delete(op, &what, &piece.path()).await })
    }
}

struct WebDavReader {
    client: Arc<DavClient>,
    folder: String,
    what: String,
    len: u64,
}

impl TargetReader for WebDavReader {
    fn len(&self) -> u64 {
        self.len
    }

    fn access(&self) -> crate::ReadAccess {
        crate::ReadAccess::Ranges
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        let op = Op::Read;
        let wanted = buf.len() as u64;
        let have = self.len;
        in_range(&self.what, offset, wanted, have)?;
        let mut at = offset;
        let mut rest = buf;
        while !rest.is_empty() {
            let inside = at % PART_LEN;
            let n = rest.len().min((PART_LEN - inside) as usize);
            let (now, later) = rest.split_at_mut(n);
            let path = format!("{}/{}", self.folder, store::part_name(at / PART_LEN));
            let what = self.what.clone();
            let range = inside..inside + n as u64;
            let got = run(&self.client, op, &self.what, |c| async move { c.range(op, &what, &path, range).await });
            let bytes = got.map_err(|e| match e {
                TargetError::Truncated { have, .. } => {
                    let have = at - inside + have;
                    TargetError::Truncated { op, what: self.what.clone(), offset, wanted, have }
                }
                e => e,
            })?;
            now.copy_from_slice(&bytes);
            at += n as u64;
            rest = later;
        }
        Ok(())
    }
}
