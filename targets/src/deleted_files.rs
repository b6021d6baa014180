//! Reads a target together with the deleted and overwritten files that it still keeps.
//!
//! A target server and a bucket with versions list each version of a zone's files. Sectors and pieces of journals never
//! change, so the version that was stored first is the true one. [`UndeletedTarget`] shows those, and refuses every
//! write.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_base::ids::{CopyId, TargetId, ZoneAlias};

use crate::errors::{Op, TargetError};
use crate::journal::{JournalPiece, PieceStore};
use crate::limits::REPLACED_MAX;
use crate::protocol::KeptFile;
use crate::target::{
    BeginOptions, Capabilities, IncomingSector, Journals, ObjectName, SectorListing, Target, TargetReader, Versioning,
};
use crate::transfer::net::object_names::exact;

/// A store that keeps deleted files.
pub(crate) trait VersionedStore: Target {
    /// All versions of a zone's sectors, journals and key files.
    fn kept_files(&self, alias: ZoneAlias) -> Result<Vec<KeptFile>, TargetError>;

    fn kept_reader(&self, alias: ZoneAlias, file: &KeptFile) -> Result<Box<dyn TargetReader>, TargetError>;
}

/// The sector that a file of this name holds.
pub(crate) fn sector_of(name: &str) -> Option<CopyId> {
    exact(name.strip_suffix(".zws")?)
}

/// Why the deleted files of a target cannot be read.
#[derive(Debug)]
pub enum DeletedFilesUnavailable {
    Target(TargetError),
    DeletesAtOnce,
    /// It keeps them, but has no request to read them.
    OlderServer,
}

impl From<TargetError> for DeletedFilesUnavailable {
    fn from(e: TargetError) -> Self {
        Self::Target(e)
    }
}

/// A sector that a target has or keeps.
#[derive(Clone, Copy, Debug)]
pub struct KeptSector {
    pub copy: CopyId,
    pub len: u64,
    /// By the target's clock, which no login can set.
    pub stored_ms: u64,
    pub is_deleted: bool,
}

/// The versions of each name, the oldest first.
type Versions = BTreeMap<String, Vec<KeptFile>>;

/// A read-only target that has its deleted files back. It shows no head.
pub struct UndeletedTarget {
    store: Box<dyn VersionedStore>,
    /// Each zone is listed once.
    zones: Mutex<BTreeMap<ZoneAlias, Arc<Versions>>>,
}

impl UndeletedTarget {
    pub(crate) fn new(store: Box<dyn VersionedStore>) -> Self {
        Self { store, zones: Mutex::default() }
    }

    /// The sectors of a zone, sorted by copy.
    pub fn sectors(&self, alias: ZoneAlias) -> Result<Vec<KeptSector>, TargetError> {
        let mut all = Vec::new();
        for file in self.versions(alias)?.values().filter_map(|versions| versions.first()) {
            if let Some(copy) = sector_of(&file.name) {
                all.push(KeptSector { copy, len: file.len, stored_ms: file.stored_ms, is_deleted: file.deleted });
            }
        }
        Ok(all)
    }

    fn versions(&self, alias: ZoneAlias) -> Result<Arc<Versions>, TargetError> {
        let mut zones = self.zones.lock();
        if let Some(known) = zones.get(&alias) {
            return Ok(known.clone());
        }
        let mut files = self.store.kept_files(alias)?;
        files.sort_by_key(|file| (file.stored_ms, !file.deleted));
        let mut versions = Versions::new();
        for file in files {
            versions.entry(file.name.clone()).or_default().push(file);
        }
        Ok(zones.entry(alias).or_insert(Arc::new(versions)).clone())
    }

    fn versions_of(&self, alias: ZoneAlias, name: &str) -> Result<Vec<KeptFile>, TargetError> {
        Ok(self.versions(alias)?.get(name).cloned().unwrap_or_default())
    }

    fn open_first(&self, alias: ZoneAlias, name: String) -> Result<Box<dyn TargetReader>, TargetError> {
        match self.versions_of(alias, &name)?.first() {
            Some(file) => self.store.kept_reader(alias, file),
            None => Err(TargetError::NotFound { op: Op::Read, what: name }),
        }
    }

    fn content(&self, alias: ZoneAlias, file: &KeptFile) -> Result<Vec<u8>, TargetError> {
        let mut bytes = vec![0; file.len as usize];
        self.store.kept_reader(alias, file)?.read_at(&mut bytes, 0)?;
        Ok(bytes)
    }

    fn refuse<T>(&self, op: Op) -> Result<T, TargetError> {
        Err(TargetError::Denied { op, what: self.describe(), source: std::io::ErrorKind::ReadOnlyFilesystem.into() })
    }
}

impl Target for UndeletedTarget {
    fn id(&self) -> TargetId {
        self.store.id()
    }

    fn describe(&self) -> String {
        self.store.describe()
    }

    fn capabilities(&self) -> Capabilities {
        self.store.capabilities()
    }

    fn begin(&self, _: ZoneAlias, _: CopyId, _: BeginOptions) -> Result<Box<dyn IncomingSector>, TargetError> {
        self.refuse(Op::Open)
    }

    fn discard_incoming(&self, _: ZoneAlias, _: CopyId) -> Result<(), TargetError> {
        self.refuse(Op::Discard)
    }

    fn list_incoming(&self, _: ZoneAlias) -> Result<Vec<CopyId>, TargetError> {
        Ok(Vec::new())
    }

    fn len(&self, alias: ZoneAlias, copy: CopyId) -> Result<Option<u64>, TargetError> {
        Ok(self.versions_of(alias, &format!("{copy}.zws"))?.first().map(|file| file.len))
    }

    fn reader(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn TargetReader>, TargetError> {
        self.open_first(alias, format!("{copy}.zws"))
    }

    fn list(&self, alias: ZoneAlias) -> Result<SectorListing, TargetError> {
        Ok(SectorListing { sectors: self.sectors(alias)?.iter().map(|it| (it.copy, it.len)).collect(), foreign: 0 })
    }

    fn list_zones(&self) -> Result<Vec<ZoneAlias>, TargetError> {
        self.store.list_zones()
    }

    fn remove(&self, _: ZoneAlias, _: CopyId) -> Result<(), TargetError> {
        self.refuse(Op::Remove)
    }

    fn put_object(&self, _: ZoneAlias, _: ObjectName, _: &[u8]) -> Result<(), TargetError> {
        self.refuse(Op::PutObject)
    }

    fn get_object(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<u8>, TargetError> {
        match self.versions_of(alias, name.file_name())?.iter().rfind(|file| file.len <= limit) {
            Some(file) => self.content(alias, file),
            None => Err(TargetError::NotFound { op: Op::GetObject, what: name.file_name().to_owned() }),
        }
    }

    fn journals(&self) -> &dyn Journals {
        self
    }

    fn versioning(&self) -> &dyn Versioning {
        self
    }
}

impl Versioning for UndeletedTarget {
    /// If there are too many, the oldest count: new puts cannot push a key out.
    fn replaced_objects(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<Vec<u8>>, TargetError> {
        let mut files = self.versions_of(alias, name.file_name())?;
        files.retain(|file| file.len <= limit);
        files.truncate(REPLACED_MAX);
        files.iter().rev().map(|file| self.content(alias, file)).collect()
    }
}

impl PieceStore for UndeletedTarget {
    fn journal_files(&self, alias: ZoneAlias, prefix: &str) -> Result<Vec<(String, u64)>, TargetError> {
        let all = self.versions(alias)?;
        let fitting = all.range(prefix.to_owned()..).take_while(|(name, _)| name.starts_with(prefix));
        Ok(fitting.filter_map(|(name, versions)| Some((name.clone(), versions.first()?.len))).collect())
    }

    fn write_piece(&self, _: JournalPiece, _: u64, _: &[u8]) -> Result<(), TargetError> {
        self.refuse(Op::Write)
    }

    fn read_piece(&self, piece: JournalPiece, at: u64, buf: &mut [u8]) -> Result<(), TargetError> {
        self.open_first(piece.alias, piece.name())?.read_at(buf, at)
    }

    fn remove_piece(&self, _: JournalPiece) -> Result<(), TargetError> {
        self.refuse(Op::Remove)
    }
}
