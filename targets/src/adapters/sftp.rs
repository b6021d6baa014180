//! The `sftp://` adapter: a directory on an SSH server, laid out as in `docs/dev/format.md` section 1.
//!
//! The system's `ssh` provides the connection; SFTP is implemented here. A server must be able to rename over a file,
//! and should be able to sync files, as OpenSSH's can. No server can sync directories for us: after a power loss during
//! a seal, the sector may be back in `incoming/`, complete, and the zone seals it again.

mod connection;
pub(crate) mod files;
mod folder;
mod gaps;
mod handles;
mod incoming;
mod login;
mod packet;
mod pieces;
mod session;
pub(crate) mod setup;
#[cfg(test)]
pub(crate) mod tests;
mod wire;

use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_base::ids::{CopyId, TargetId, ZoneAlias};
use zoneward_base::limits::CLASS_LOG2_MAX;

use self::connection::{SshConnection, give_up};
use self::folder::{RemoteDisk, RemoteFolder};
use self::handles::Handles;
use self::incoming::SftpIncoming;
use self::packet::SftpError;
use self::wire::{READ, SftpEntries};
use crate::credentials::Credentials;
use crate::errors::{Op, TargetError};
use crate::marker;
use crate::marker::ExistingTargetPolicy;
use crate::target::{
    BeginOptions, Capabilities, Connection, IncomingSector, Journals, ObjectName, ReadAccess, SectorListing, Target,
    TargetReader, Upkeep, in_range, object_fits,
};
use crate::transfer::net::SectorHold;
use crate::transfer::net::object_names;
use crate::transfer::net::parts::SectorKey;
use crate::url::SftpUrl;

/// Directories that are listed concurrently. Each takes one of the server's handles.
const LISTED_AT_ONCE: usize = 32;

pub struct SftpTarget {
    place: Arc<RemoteFolder>,
    id: TargetId,
    can_append: bool,
}

/// A warning about a usable server that lacks a feature.
pub(crate) fn caveat(url: &SftpUrl, credentials: Option<&Credentials>) -> Option<&'static str> {
    let line = SshConnection::new(url, credentials).ok()?;
    let syncs = line.with(Op::OpenTarget, line.url(), |s| Ok(s.can_sync())).ok()?;
    let lacks =
        "its server does not support fsync@openssh.com: written data is not guaranteed to survive a power failure";
    (!syncs).then_some(lacks)
}

impl SftpTarget {
    /// Makes the directory a target. One that already has this id is opened; one with another id is handled according
    /// to `existing`.
    pub fn create(
        url: &SftpUrl,
        id: TargetId,
        existing: ExistingTargetPolicy,
        credentials: Option<&Credentials>,
    ) -> Result<Self, TargetError> {
        let op = Op::CreateTarget;
        let place = Arc::new(RemoteFolder::new(url, credentials)?);
        let what = place.line.url().to_owned();
        if place.read_marker(op)?.is_none() {
            place.line.with(op, &what, |s| {
                // Create nothing on a server that is unusable.
                s.can_replace()?;
                place.make_root(s)
            })?;
            let path = place.path(marker::NAME);
            let put = place.put(op, &what, &path, &path, marker::render(id).as_bytes(), false);
            // In a race, the first marker wins.
            if place.read_marker(op)?.is_none() {
                put?;
            }
        }
        let id = marker::created(what, place.read_marker(op)?, id, existing)?;
        Self::at(place, id)
    }

    /// Opens a target. With an id, another target's marker is refused; without, the marker gives the id.
    pub fn open(url: &SftpUrl, id: Option<TargetId>, credentials: Option<&Credentials>) -> Result<Self, TargetError> {
        let place = Arc::new(RemoteFolder::new(url, credentials)?);
        let id = marker::opened(place.line.url(), place.read_marker(Op::OpenTarget)?, id)?;
        Self::at(place, id)
    }

    fn at(place: Arc<RemoteFolder>, id: TargetId) -> Result<Self, TargetError> {
        // A server in front of an object store cannot append.
        let can_append = place.line.with(Op::OpenTarget, place.line.url(), |s| Ok(s.can_sync()))?;
        Ok(Self { place, id, can_append })
    }

    fn names(&self, folder: &str) -> Result<SftpEntries, TargetError> {
        let paths = [self.place.path(folder)];
        Ok(self.place.line.with(Op::List, folder, |s| s.list(&paths))?.pop().unwrap_or_default())
    }
}

impl Target for SftpTarget {
    fn id(&self) -> TargetId {
        self.id
    }

    fn describe(&self) -> String {
        self.place.line.url().to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        let RemoteDisk { real_files, free_bytes } = self.place.disk();
        Capabilities {
            fixed_sectors: false,
            max_class_log2: CLASS_LOG2_MAX,
            resume: real_files,
            direct_write: real_files,
            ordered_write: true,
            free_bytes,
            proves: false,
            journals: self.support(),
        }
    }

    fn begin(&self, alias: ZoneAlias, copy: CopyId, _: BeginOptions) -> Result<Box<dyn IncomingSector>, TargetError> {
        Ok(Box::new(SftpIncoming::open(&self.place, SectorKey { alias, copy })?))
    }

    fn discard_incoming(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        let op = Op::Discard;
        let which = SectorKey { alias, copy };
        let what = which.incoming();
        let Some(_held) = SectorHold::take(self.place.line.url(), alias, copy) else {
            return Err(TargetError::Busy { op, what });
        };
        self.place.remove(op, &what, &self.place.incoming(which))
    }

    fn list_incoming(&self, alias: ZoneAlias) -> Result<Vec<CopyId>, TargetError> {
        let names = self.names(&object_names::incoming(alias))?;
        Ok(object_names::ids(names.iter().map(|(name, _)| name)))
    }

    fn reader(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn TargetReader>, TargetError> {
        let which = SectorKey { alias, copy };
        match self.place.sealed_len(Op::Read, which)? {
            Some(len) => Ok(Box::new(SftpReader { place: self.place.clone(), which, len, open: Mutex::default() })),
            None => Err(TargetError::NotFound { op: Op::Read, what: which.sector() }),
        }
    }

    fn list(&self, alias: ZoneAlias) -> Result<SectorListing, TargetError> {
        let folder = object_names::sectors(alias);
        let hex = |b: u8| b.is_ascii_digit() || (b'a'..=b'f').contains(&b);
        let all = self.names(&folder)?.into_iter();
        let (shards, others): (SftpEntries, SftpEntries) =
            all.partition(|(name, attrs)| attrs.is_dir() && name.len() == 2 && name.bytes().all(hex));
        let mut out = SectorListing { sectors: Vec::new(), foreign: others.len() as u64 };
        for some in shards.chunks(LISTED_AT_ONCE) {
            let paths: Vec<_> = some.iter().map(|(shard, _)| self.place.path(&format!("{folder}/{shard}"))).collect();
            for ((shard, _), entries) in some.iter().zip(self.place.line.with(Op::List, &folder, |s| s.list(&paths))?) {
                for (name, attrs) in entries {
                    match object_names::sector_of(&format!("{shard}/{name}")) {
                        Some(copy) if attrs.is_file() => out.sectors.push((copy, attrs.len)),
                        _ => out.foreign += 1,
                    }
                }
            }
        }
        out.sectors.sort_unstable();
        Ok(out)
    }

    fn list_zones(&self) -> Result<Vec<ZoneAlias>, TargetError> {
        let names = self.names(object_names::ZONES)?;
        Ok(object_names::ids(names.iter().map(|(name, _)| name)))
    }

    fn remove(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        let which = SectorKey { alias, copy };
        self.place.remove(Op::Remove, &which.sector(), &self.place.sector(which))
    }

    fn put_object(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError> {
        let op = Op::PutObject;
        let what = object_names::object(alias, name);
        let len = bytes.len() as u64;
        object_fits(&what, len)?;
        let incoming = object_names::incoming(alias);
        let near = self.place.path(&format!("{incoming}/{}", name.file_name()));
        self.place.put(op, &what, &near, &self.place.path(&what), bytes, true)
    }

    fn get_object(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<u8>, TargetError> {
        let what = object_names::object(alias, name);
        self.place.get(Op::GetObject, &what, &self.place.path(&what), limit)
    }

    fn journals(&self) -> &dyn Journals {
        self
    }

    fn upkeep(&self) -> &dyn Upkeep {
        self
    }

    fn connection(&self) -> &dyn Connection {
        self
    }
}

impl Upkeep for SftpTarget {
    fn repair(&self) -> Result<bool, TargetError> {
        marker::opened(self.place.line.url(), self.place.read_marker(Op::OpenTarget)?, Some(self.id)).map(|_| false)
    }
}

impl Connection for SftpTarget {
    fn prepare_for(&self, bytes: u64) {
        self.place.line.prepare_for(bytes);
    }
}

struct SftpReader {
    place: Arc<RemoteFolder>,
    which: SectorKey,
    len: u64,
    open: Mutex<Handles>,
}

impl TargetReader for SftpReader {
    fn len(&self) -> u64 {
        self.len
    }

    fn access(&self) -> ReadAccess {
        ReadAccess::Ranges
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        let op = Op::Read;
        let wanted = buf.len() as u64;
        let have = self.len;
        let what = self.which.sector();
        in_range(&what, offset, wanted, have)?;
        if buf.is_empty() {
            return Ok(());
        }
        let path = self.place.sector(self.which);
        let read = self.place.line.with(op, &what, |main| {
            let other = self.open.lock().less_busy(&self.place.line, main, &path, READ);
            if let Some((extra, handle)) = other {
                match extra.read(&handle, offset, buf) {
                    done @ (Ok(()) | Err(SftpError::End(_))) => return done,
                    Err(e) => give_up(&extra, e),
                }
            }
            let handle = self.open.lock().open(main, &path, READ)?;
            main.read(&handle, offset, buf)
        });
        read.map_err(|e| match e {
            TargetError::Truncated { have, .. } => TargetError::Truncated { op, what, offset, wanted, have },
            e => e,
        })
    }
}
