//! Reads a sector from whichever of its copies is reachable and intact.
//!
//! Any copy may be damaged, or be on a target that is down, and a restore must still continue. [`SectorOpener`] tries
//! the nearest copy first, takes a bad segment from another copy, and caches open sectors. It decrypts with the zone's
//! key, or with the owner's where the zone has none. It changes no state: damaged copies are only noted as
//! [`SuspectCopies`].

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use circuit_breaker::AskPolicy;
use copies::SectorCopies;
use parking_lot::{Mutex, MutexGuard};
use zoneward_base::message::Text;
use zoneward_model::records::{Copy as BackupCopy, State};
use zoneward_sectors::catalog::SectorTable;
use zoneward_sectors::format::header::Header;
use zoneward_sectors::format::sector_reader::{PrefetchGuard, SectorIn, SectorReadError, SectorReader, SectorRecords};
use zoneward_sectors::format::sector_writer::SectorOut;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CopyId, SectorId, TargetId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::keys::zone_keys::ZoneKeys;
use zoneward_sectors::restore::{NoReadableCopy, OpenSectors};
use zoneward_sectors::system::free_space;
use zoneward_targets::{ReadAccess, ReadAhead, Target, TargetError, TargetReader as _};

use crate::home::StateDir;
use crate::util::log::chain;

mod circuit_breaker;
mod copies;
mod suspects;

pub use suspects::SuspectCopies;

/// The targets of the zone that are open.
pub type Targets = HashMap<TargetId, Arc<dyn Target>>;

/// A copy on a target, as the input of a sector's reader.
pub struct CopyInput {
    reader: ReadAhead,
    read_bytes: Arc<AtomicU64>,
}

impl CopyInput {
    pub fn new(reader: Box<dyn zoneward_targets::TargetReader>) -> Self {
        Self::counting(reader, Arc::default())
    }

    /// Adds the length of each read to `read_bytes`.
    fn counting(reader: Box<dyn zoneward_targets::TargetReader>, read_bytes: Arc<AtomicU64>) -> Self {
        Self { reader: ReadAhead::new(reader), read_bytes }
    }
}

pub fn to_io(e: TargetError) -> io::Error {
    let kind = match &e {
        TargetError::NotFound { .. } => io::ErrorKind::NotFound,
        TargetError::Truncated { .. } => io::ErrorKind::UnexpectedEof,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, e)
}

fn says_archived(e: &io::Error) -> bool {
    matches!(e.get_ref().and_then(|e| e.downcast_ref()), Some(TargetError::Archived { .. }))
}

pub(crate) fn is_archived(e: &SectorReadError) -> bool {
    matches!(e, SectorReadError::Io(e) if says_archived(e))
}

impl SectorIn for CopyInput {
    fn len(&self) -> io::Result<u64> {
        Ok(self.reader.len())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_bytes.fetch_add(buf.len() as u64, Ordering::Relaxed);
        self.reader.read_at(buf, offset).map_err(to_io)
    }

    fn is_distant(&self) -> bool {
        self.reader.access() != ReadAccess::Direct
    }

    fn announce(&self, reads: &mut dyn Iterator<Item = Range<u64>>, window: usize) -> PrefetchGuard {
        Some(Box::new(self.reader.announce(reads, window)?))
    }
}

/// The copy's stored bytes, if this node holds them for another.
pub fn staged(home: &StateDir, copy: CopyId) -> Option<StagedFile> {
    // A file that cannot be opened counts as absent: another copy may do.
    fsx::open_read(&home.staged(copy)).ok().map(StagedFile)
}

/// Copies in temporary files, which hold a continuous source's recovery point while it is read.
pub(crate) type PrivateCopies = Arc<HashMap<CopyId, Arc<StagedFile>>>;

/// A local file with stored bytes.
pub struct StagedFile(pub std::fs::File);

impl SectorOut for StagedFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        free_space::write_at(&self.0, bytes, offset)
    }
}

impl SectorIn for StagedFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        fsx::read_exact_at(&self.0, buf, offset)
    }
}

/// All that an opener needs besides a state and targets.
#[derive(Clone)]
pub(crate) struct OpenerContext {
    pub node: zoneward_sectors::ids::NodeId,
    /// Where copies are staged.
    pub home: Arc<StateDir>,
    pub keys: Arc<ZoneKeys>,
    pub owner_sign_public: [u8; 32],
    /// The owner's keys, if available: they decrypt what the zone cannot.
    pub owner: Option<Arc<OwnerKeys>>,
    pub table: SectorTable,
    pub private: PrivateCopies,
    pub suspects: Arc<SuspectCopies>,
}

struct Inner {
    copies: Arc<SectorCopies>,
    table: SectorTable,
    open: Mutex<HashMap<u32, Arc<SectorReader>>>,
    /// A lock for each sector, held while it is opened.
    opening: Mutex<HashMap<u32, Arc<Mutex<()>>>>,
}

/// Opens sectors and keeps them open. Cheap to clone.
#[derive(Clone)]
pub struct SectorOpener(Arc<Inner>);

impl std::fmt::Debug for SectorOpener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SectorOpener")
    }
}

/// The limit on open sectors, and that on open fallback copies. Each holds a file descriptor.
const OPEN_MAX: usize = 64;

impl SectorOpener {
    pub(crate) fn new(state: &Arc<State>, targets: Targets, context: OpenerContext) -> Self {
        let table = context.table.clone();
        let copies = Arc::new(SectorCopies::new(state, targets, context));
        Self(Arc::new(Inner { copies, table, open: Mutex::default(), opening: Mutex::default() }))
    }

    pub fn table(&self) -> &SectorTable {
        &self.0.table
    }

    /// Opens one copy, and verifies its header, key and trailer against the state. There is no fallback to others.
    pub fn copy(&self, copy: &BackupCopy) -> Result<(Header, SectorReader), SectorReadError> {
        let copies = &self.0.copies;
        copies.open(&copies.known(copy)?, AskPolicy::Always)
    }

    /// Opens one copy, with a fallback to the others for its damaged parts.
    pub(crate) fn copy_or_others(&self, copy: &BackupCopy) -> Result<SectorReader, SectorReadError> {
        let copies = &self.0.copies;
        copies.with_others(copy.sector, &copies.known(copy)?)
    }

    /// The readable records of one copy, even if others are damaged.
    pub fn records(&self, copy: &BackupCopy) -> Result<SectorRecords, SectorReadError> {
        let copies = &self.0.copies;
        copies.records(&copies.known(copy)?, AskPolicy::Always)
    }

    pub fn home(&self) -> &Arc<StateDir> {
        &self.0.copies.context.home
    }

    pub fn fingerprint_key(&self) -> &[u8; 32] {
        self.0.copies.context.keys.fingerprint_key()
    }

    pub fn has_owner(&self) -> bool {
        self.0.copies.context.owner.is_some()
    }

    /// False if a sector has copies, but only the owner's key opens them, and that is unavailable.
    pub fn has_key(&self, sector: SectorId) -> bool {
        let all = self.0.copies.of(sector);
        let zone_has_key = all.iter().any(|copy| !copy.is_keyless());
        self.has_owner() || all.is_empty() || zone_has_key
    }

    /// The encrypted bytes of one copy. Only its header is verified.
    pub fn sealed(&self, copy: &BackupCopy) -> Result<Arc<dyn SectorIn>, SectorReadError> {
        let copies = &self.0.copies;
        copies.sealed(&copies.known(copy)?)
    }

    /// The bytes that were read from targets since the last call.
    pub fn take_read_bytes(&self) -> u64 {
        self.0.copies.read_bytes.swap(0, Ordering::Relaxed)
    }

    fn open_sectors(&self) -> MutexGuard<'_, HashMap<u32, Arc<SectorReader>>> {
        self.0.open.lock()
    }

    fn id(&self, number: u32) -> Result<SectorId, NoReadableCopy> {
        let unknown =
            || NoReadableCopy { why: t!("the catalog refers to an unknown sector"), damage: true, owner_only: false };
        self.0.table.id(number).ok_or_else(unknown)
    }

    /// A reader for a raw sector: each segment comes from the first copy that has it intact.
    pub fn sector(&self, number: u32) -> Result<Arc<SectorReader>, NoReadableCopy> {
        // Threads that want the same sector wait for each other. Other sectors are opened meanwhile.
        let turn = self.0.opening.lock().entry(number).or_default().clone();
        let _turn = turn.lock();
        if let Some(reader) = self.open_sectors().get(&number) {
            return Ok(reader.clone());
        }
        let reader = Arc::new(self.0.copies.any(self.id(number)?)?);
        let mut open = self.open_sectors();
        if open.len() >= OPEN_MAX {
            open.clear();
        }
        open.insert(number, reader.clone());
        Ok(reader)
    }

    /// Messages about the copies that have failed since the last call. Each copy is named once.
    pub fn take_reported(&self) -> Vec<Text> {
        self.0.copies.take_reported()
    }

    /// Copies of a sector of which wrong bytes were read.
    pub fn wrong(&self, sector: SectorId) -> Vec<CopyId> {
        self.0.copies.wrong(sector)
    }

    /// Returns a stricter reader, if there is one, after `reader` failed or gave wrong content. All copies were tried
    /// already, but one may hold other bytes under a valid tag: leaf hashes detect that.
    pub fn next_copy(
        &self,
        number: u32,
        reader: &Arc<SectorReader>,
        failure: &SectorReadError,
    ) -> Result<Arc<SectorReader>, NoReadableCopy> {
        let is_wrong_content = matches!(failure, SectorReadError::Fingerprint | SectorReadError::Frame(_));
        if !is_wrong_content {
            return Err(self.0.copies.nothing(self.id(number)?, Some(failure)));
        }
        if !reader.compares() {
            let mut open = self.open_sectors();
            if let Some(stricter) = open.get(&number)
                && stricter.compares()
            {
                return Ok(stricter.clone());
            }
            if let Ok(stricter) = reader.comparing(self.fingerprint_key()).map(Arc::new) {
                open.insert(number, stricter.clone());
                return Ok(stricter);
            }
        }
        Err(NoReadableCopy { why: chain(failure), damage: true, owner_only: false })
    }
}

impl OpenSectors for SectorOpener {
    fn open(&self, sector: u32) -> Result<Arc<SectorReader>, NoReadableCopy> {
        self.sector(sector)
    }

    fn open_comparing(&self, sector: u32, key: &[u8; 32]) -> Result<Arc<SectorReader>, NoReadableCopy> {
        let reader = self.sector(sector)?;
        if reader.compares() {
            return Ok(reader);
        }
        let id = self.id(sector)?;
        let stricter = Arc::new(reader.comparing(key).map_err(|e| self.0.copies.nothing(id, Some(&e)))?);
        self.open_sectors().insert(sector, stricter.clone());
        Ok(stricter)
    }

    fn after_failure(
        &self,
        sector: u32,
        failed: &Arc<SectorReader>,
        why: &SectorReadError,
    ) -> Result<Arc<SectorReader>, NoReadableCopy> {
        self.next_copy(sector, failed, why)
    }
}
