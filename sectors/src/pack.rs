//! Packing turns the changes of a source into sealed sectors. It must keep disks and processors busy, in one pass over
//! the data and in bounded memory. So it is a pipeline of three stages:
//!
//! ```text
//! feed ─────────────────► work (n threads) ─────────► layout
//! reads and cuts large    reads small files,          in order: offsets, catalog and index;
//! files, batches small    fingerprints, finds         opens and seals sectors; hands segments
//! entries                 duplicates, compresses      back to the workers to be sealed
//! ```
//!
//! Each piece of work holds a permit until the last stage has placed it, so memory does not depend on the data. Pieces
//! are numbered, and the last stage restores their order, so the tar stream and the catalog are in path order.
//!
//! A file that cannot be read fails no backup: it is reported, and keeps its last version. After any other error the
//! sealed sectors stay valid, and the open one must be thrown away.

mod backpressure;
mod batch;
mod chunks;
mod comparison;
mod cutter;
mod disk;
mod effort;
mod feed;
mod flags;
mod image;
mod index_member;
mod layout;
mod links;
mod patch;
mod prefetch;
mod recent_writes;
mod repack;
mod spans;
mod stream;
mod tracking;
mod unit;
mod unreadable_xattrs;
mod work;

pub use disk::is_zero;
pub use image::CloneUse;
pub use index_member::{IndexAbove, IndexJson, IndexPart, IndexStarts, IndexSystem};
pub use repack::{LiveContent, LiveStretch, Overlaps};
pub use tracking::BlockHashMode;
pub use unreadable_xattrs::OmittedAttributes;

pub use crate::scan::diff::{DiskAsFile, DiskBlocks, DiskTally};

use std::collections::HashSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use crossbeam_channel::{bounded, unbounded};
use zoneward_base::message::{Text, messages};

use crate::catalog::{CatalogError, CatalogLine, SectorTable};
use crate::dedup::blocks::BlockHasher;
use crate::dedup::chunk::Chunker;
use crate::dedup::index::{ChunkIndex, RemoteIndex};
use crate::format::encryption::RecordKeys;
use crate::format::header::Header;
use crate::format::sector_writer::{FinishedSector, SectorFacts, SectorOut, SectorWriteError, SkippedHashing};
use crate::ids::{LayerId, SectorId, SourceId};
use crate::limits::{CATALOG_PART_MAX, CATALOG_PART_WRITTEN_MAX, FRAMES_MAX};
use crate::ransomware::content_profile::ContentProfile;
use crate::restore::{NoReadableCopy, OpenSectors};
use crate::scan::database::DatabaseCopier;
use crate::scan::diff::EntryChange;
use crate::system::current_item::CurrentPath;
use crate::system::priority::worker;
use crate::tree::entry::{Extent, Meta, Stamp};

/// Why packing stopped. Sealed sectors stay; the open one is to be thrown away.
#[messages]
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    #[error("the base catalog cannot be read")]
    Catalog(#[from] CatalogError),
    #[error("writing a sector failed")]
    Sector(#[from] SectorWriteError),
    #[error("compression failed")]
    Compress(#[source] io::Error),
    #[error("the chunk index cannot be written")]
    Index(#[source] io::Error),
    #[error("{0}")]
    Provider(Text, #[source] Option<Box<dyn std::error::Error + Send + Sync>>),
    /// Content of another zone is unreadable. It cannot stay where it is, so the packing ends.
    #[error("the content of {path} cannot be read")]
    Content { path: String, source: NoReadableCopy },
    #[error("the catalog would need more than {CATALOG_PART_MAX} bytes for {0}")]
    TooLong(String),
    #[error("a packing thread ended unexpectedly")]
    Threads,
    #[error("interrupted")]
    Interrupted,
}

pub struct OpenedSector {
    pub facts: SectorFacts,
    pub header: Header,
    pub keys: RecordKeys,
    pub out: Arc<dyn SectorOut>,
    pub spare: SkippedHashing,
}

/// A part of a layer that now is in a sector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacedPart {
    pub source: SourceId,
    pub layer: LayerId,
    pub part: u32,
    /// Range of the tar stream.
    pub offset: u64,
    pub length: u64,
    pub entries: u64,
    /// The other sectors that its entries have content in.
    pub refs: Vec<SectorId>,
}

/// Opens and seals sectors: the control plane's side of packing.
pub trait SectorSupply {
    /// Opens a sector. About `estimate` bytes are still to come; it must take at least `at_least`.
    fn open(&mut self, estimate: u64, at_least: u64) -> Result<OpenedSector, PackError>;
    /// The number of a layer's next part. It is not 0 for a layer that resumes after an interruption.
    fn next_part(&self, _layer: LayerId) -> u32 {
        0
    }
    /// Whether the open sector, which has `len` bytes, has taken so long that it should end before it is full.
    fn is_due(&self, len: u64) -> bool;
    /// Whether the index of a sector gets [`IndexStarts`]. The records of a journal have none.
    fn lists_starts(&self) -> bool {
        false
    }
    /// Takes the zstd frames of a catalog part, for the local copy. The part counts only once its sector is sealed.
    fn cache_part(&mut self, part: &PlacedPart, frames: &[u8]) -> Result<(), PackError>;
    /// A complete sector: make it durable, then acknowledge it.
    fn seal(&mut self, sector: SectorId, done: FinishedSector, parts: Vec<PlacedPart>) -> Result<(), PackError>;
}

#[derive(Clone, Debug)]
pub struct PackTask {
    pub source: SourceId,
    pub layer: LayerId,
    /// Absolute path of the source, without the first `/`: the prefix of member names.
    pub prefix: Vec<u8>,
    pub root: PathBuf,
    /// The folders above the source, the nearest first.
    pub above: Vec<crate::tree::ancestors::ParentFolder>,
    /// The names of the owners in it.
    pub accounts: crate::tree::accounts::SystemAccounts,
    pub clones: CloneUse,
    /// The source is a snapshot, so no file can change.
    pub still: bool,
    /// Makes consistent copies of databases in use. `None` if all files show one moment, as in a snapshot.
    pub databases: Option<Arc<dyn DatabaseCopier>>,
    /// Bytes that the survey expects to read.
    pub estimate: u64,
}

/// The bounds that keep sectors and catalogs within the limits of their readers.
#[derive(Clone, Copy, Debug)]
pub struct PackBounds {
    /// Bytes of a catalog part.
    part_len: u64,
    /// A sector ends when it has so many frames, parts, or other sectors that its layers name.
    frames: usize,
    parts: usize,
    refs: usize,
    /// Extents of one file in a part, where it may have several. Their text takes 10 MB.
    listed: usize,
}

impl PackBounds {
    /// A whole member that begins at the last moment adds up to 150,000 frames. Parts and named sectors must fit the
    /// index, and the 2 MiB of the command that records the sector.
    const FORMAT: Self = Self {
        part_len: CATALOG_PART_WRITTEN_MAX,
        frames: FRAMES_MAX as usize - 200_000,
        parts: 2000,
        refs: 25_000,
        listed: 128 << 10,
    };
}

#[derive(Clone, Debug)]
pub struct PackSettings {
    pub threads: usize,
    pub zstd_level: i32,
    /// Entries whose ctime is not older than this are read again next time: a second change within one clock tick would
    /// not show.
    pub racy_after: Stamp,
    /// Like `racy_after`, for file systems whose times have steps of one or two seconds.
    pub racy_after_coarse: Stamp,
    /// Files that changed since then may have dirty pages in the page cache.
    pub fresh_after: Stamp,
    /// Files that were modified since then are likely to be modified again.
    pub recent_after: Stamp,
    /// Asked for the chunks that the local index lacks.
    pub remote_index: Option<Arc<dyn RemoteIndex>>,
    /// The numbers of sectors with too few copies for this data. No new entry is deduplicated against them.
    pub meagre: HashSet<u32>,
    /// A sector cannot end inside a whole member, even if it is due. So a file that is longer than this becomes one
    /// only if as many bytes went into a sector before it was due.
    pub whole_len: u64,
    pub bounds: PackBounds,
    /// The folder of block hashes, which has a folder for each source. Without it none are kept.
    pub blocks: Option<PathBuf>,
    pub hashing: BlockHashMode,
    /// Whether a file's extents may fill several catalog parts. A recovery point's parts are read one by one.
    pub splits_entries: bool,
    pub forms: ProfileMode,
    /// Verifies the formats of new files too. A full backup has no base, so any of its files may have replaced an
    /// earlier version. The files of a write-only source cannot be read again when a later version fails.
    pub verifies_all: bool,
}

/// What the catalog records of the [form](ContentProfile) of each file that is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProfileMode {
    None,
    /// Only what a node of the previous release can read.
    PreviousLevel,
    Complete,
}

impl PackSettings {
    /// For content that no program can change any more.
    pub fn of_stored(threads: usize, zstd_level: i32) -> Self {
        let never = Stamp { secs: i64::MAX, nanos: 0 };
        Self {
            threads,
            zstd_level,
            racy_after: never,
            racy_after_coarse: never,
            fresh_after: never,
            recent_after: never,
            remote_index: None,
            meagre: HashSet::new(),
            whole_len: u64::MAX,
            bounds: PackBounds::FORMAT,
            blocks: None,
            hashing: BlockHashMode::Kept,
            splits_entries: true,
            forms: ProfileMode::None,
            verifies_all: false,
        }
    }

    /// For live files, in a backup that began at this time, in milliseconds.
    pub fn of_live(threads: usize, zstd_level: i32, started_ms: u64, forms: ProfileMode) -> Self {
        let before = |ms: u64| {
            let at = started_ms.saturating_sub(ms);
            Stamp { secs: (at / 1000) as i64, nanos: (at % 1000) as u32 * 1_000_000 }
        };
        Self {
            racy_after: before(TICK_MS),
            racy_after_coarse: before(TICK_MS + COARSE_TICK_MS),
            fresh_after: before(recent_writes::waits_ms()),
            recent_after: before(RECENT_MS),
            // With this bug, tests get the catalogs of releases before 0.5.0.
            forms: if crate::planted::is("NoForms") { ProfileMode::None } else { forms },
            ..Self::of_stored(threads, zstd_level)
        }
    }

    /// The profile recorded for a file of this name.
    fn form(&self, name: &[u8], describe: impl FnOnce() -> ContentProfile) -> ContentProfile {
        match self.forms {
            ProfileMode::None => ContentProfile::default(),
            ProfileMode::PreviousLevel => describe().for_previous_level(name),
            ProfileMode::Complete => describe(),
        }
    }

    /// Whether the entry changed so recently that a second change could get the same ctime.
    fn is_racy(&self, meta: &Meta) -> bool {
        // A fine clock rarely shows a whole second. Then the entry is read once more than it had to be.
        let after = if meta.ctime.nanos == 0 { self.racy_after_coarse } else { self.racy_after };
        meta.ctime >= after
    }
}

#[derive(Debug, Default)]
pub struct PackProgress {
    /// Bytes of files read.
    pub read: AtomicU64,
    /// Entries placed.
    pub entries: AtomicU64,
    /// Bytes of new chunks.
    pub new_bytes: AtomicU64,
    /// Bytes of raw sectors written.
    pub stored: AtomicU64,
    /// The file that is read, as a path in its source.
    pub current: CurrentPath,
    /// Set it to stop at the next piece.
    pub stop: Arc<AtomicBool>,
    pub copies: Arc<CopyBytes>,
}

/// Live counters of all further copies that follow a pack.
#[derive(Debug, Default)]
pub struct CopyBytes {
    pub sent: AtomicU64,
    /// Bytes that the targets had already, from copies that were interrupted.
    pub skipped: AtomicU64,
    /// These two, and all that still waits.
    pub total: AtomicU64,
}

#[derive(Debug, Default)]
pub struct PackReport {
    pub entries: u64,
    pub new_bytes: u64,
    /// Attributes that could not be read or kept. Their entries are stored without them.
    pub untold: Vec<OmittedAttributes>,
    /// Files that changed while they were read.
    pub unsteady: Vec<Vec<u8>>,
    /// Paths that could not be read, with the reason. They keep their entries of the base.
    pub unread: Vec<(Vec<u8>, Text)>,
    pub unread_count: u64,
    pub unsteady_count: u64,
    /// Files that were read, and [may be damaged](crate::tree::entry::Entry::may_be_damaged).
    pub odd: u64,
    /// Paths that vanished between scan and reading.
    pub vanished: u64,
    /// All unreadable paths of which the layers hold no version, with the sizes of files.
    pub lacking: Vec<(Vec<u8>, Option<u64>)>,
    /// Files that were scanned and of which the checkpoint holds no version, and their bytes.
    pub absent: u64,
    pub absent_bytes: u64,
    /// Content that was to be moved and stays where it is, because it cannot be read; and why, for the first.
    pub unmoved_bytes: u64,
    pub unmoved_why: Option<Text>,
    /// The marks of the files whose block hashes were written.
    pub tracked: Vec<u64>,
    /// Why block hashes could not be written. The next backup of such a file stores more.
    pub untracked_why: Option<io::Error>,
}

/// One tick of the kernel's clock for file times, milliseconds.
const TICK_MS: u64 = 30;
/// The longest tick of a file system's own clock, milliseconds: that of FAT.
const COARSE_TICK_MS: u64 = 2000;
/// The time for which a modified file is expected to change again, milliseconds.
const RECENT_MS: u64 = 90 * 24 * 3_600_000;
/// Paths named in a report at most; all are counted.
const REPORT_MAX: usize = 1000;

/// A pool of buffers. Faulting in fresh pages costs as much as the copying that they are for.
struct Buffers {
    spare: parking_lot::Mutex<Vec<Vec<u8>>>,
    most: usize,
}

impl Buffers {
    fn new(most: usize) -> Self {
        Self { spare: Default::default(), most }
    }

    fn pop(&self) -> Option<Vec<u8>> {
        self.spare.lock().pop()
    }

    /// A buffer of exactly `len` bytes, of any content. All of one pool are of one length.
    fn take_full(&self, len: usize) -> Vec<u8> {
        match self.pop() {
            Some(buf) if buf.len() == len => buf,
            _ => vec![0; len],
        }
    }

    fn take(&self) -> Vec<u8> {
        let mut buf = self.pop().unwrap_or_default();
        buf.clear();
        buf
    }

    fn give(&self, buf: Vec<u8>) {
        let mut all = self.spare.lock();
        if buf.capacity() > 0 && all.len() < self.most {
            all.push(buf);
        }
    }
}

struct PackContext<'a> {
    settings: &'a PackSettings,
    index: &'a ChunkIndex,
    chunker: Chunker,
    fingerprint_key: [u8; 32],
    hasher: BlockHasher,
    /// The folder of this source's block hashes.
    blocks: Option<PathBuf>,
    /// Bytes of the subchunk lists of files that were not seen to change.
    guessed_lists: AtomicU64,
    idle: effort::IdleTime,
    progress: &'a PackProgress,
    buffers: Buffers,
    raws: Buffers,
    fresh: recent_writes::DirtyPageTracker,
    untold: unreadable_xattrs::MissingXattrs,
    flagged: flags::FlaggedEntries,
    /// Tar bytes that the first stage has sent, at most.
    fed: AtomicU64,
    /// The part of `fed` that the last stage has placed.
    placed: AtomicU64,
    /// Raw bytes that are free in the open sector.
    free: AtomicU64,
    /// The longest file that may become a whole member now.
    whole_len: AtomicU64,
    moving: Option<ContentMove<'a>>,
}

impl PackContext<'_> {
    /// The extent of a chunk that is stored already, in a sector with enough copies.
    fn known(&self, fingerprint: &[u8; 32], len: usize) -> Option<Extent> {
        let place = self.index.lookup(fingerprint, len as u64)?;
        if self.settings.meagre.contains(&place.sector) {
            return None;
        }
        let len = u64::from(place.len);
        Some(Extent::Data { sector: place.sector, offset: place.offset, len, fingerprint: *fingerprint })
    }

    /// Asks the other nodes for these new chunks, and adds those that they have to the index. Returns whether there
    /// were any.
    fn ask_other_nodes(&self, fingerprints: impl Iterator<Item = [u8; 32]>) -> bool {
        let Some(remote) = &self.settings.remote_index else { return false };
        let mut found = remote.find(&Vec::from_iter(fingerprints));
        found.retain(|(_, place)| !self.settings.meagre.contains(&place.sector));
        // If the index cannot be written, the last stage reports that.
        !found.is_empty() && found.into_iter().all(|(fingerprint, place)| self.index.insert(fingerprint, place).is_ok())
    }
}

#[derive(Clone, Copy)]
pub struct ContentMove<'a> {
    /// The sectors from which it is read.
    pub sectors: &'a dyn OpenSectors,
    /// The sectors that it leaves, by their number.
    pub leaves: &'a HashSet<u32>,
    /// Stretches that several extents share. Without them, each extent is moved by itself.
    pub overlaps: Option<&'a Overlaps>,
    /// The fingerprint key of another zone, if the lines come from there. Then all content is moved and fingerprinted
    /// anew, and unreadable content ends the packing.
    pub foreign: Option<&'a [u8; 32]>,
}

impl std::fmt::Debug for ContentMove<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ContentMove({} sectors)", self.leaves.len())
    }
}

/// Packs sectors for several tasks, one after another; small tasks share sectors.
pub struct Packer<'a, S: SectorSupply> {
    settings: &'a PackSettings,
    index: &'a ChunkIndex,
    gear: &'a [u64; 256],
    fingerprint_key: [u8; 32],
    place: layout::SectorFiller<'a, S>,
}

impl<S: SectorSupply> std::fmt::Debug for Packer<'_, S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Packer")
    }
}

impl<'a, S: SectorSupply> Packer<'a, S> {
    pub fn new(
        settings: &'a PackSettings,
        index: &'a ChunkIndex,
        table: &SectorTable,
        gear: &'a [u64; 256],
        fingerprint_key: [u8; 32],
        sectors: &'a mut S,
    ) -> Result<Self, PackError> {
        let place = layout::SectorFiller::new(sectors, table, settings, fingerprint_key)?;
        Ok(Self { settings, index, gear, fingerprint_key, place })
    }

    /// Packs the changes of one source. `estimate_after` is the bytes that later tasks will bring, for the choice of
    /// classes.
    pub fn run<I>(
        &mut self,
        task: &PackTask,
        changes: I,
        estimate_after: u64,
        progress: &PackProgress,
    ) -> Result<PackReport, PackError>
    where
        I: Iterator<Item = Result<EntryChange, CatalogError>> + Send,
    {
        self.run_with(task, estimate_after, progress, None, |shared, out| feed::run(shared, task, changes, out))
    }

    /// Writes the lines of a layer anew, and moves their content as `moving` says. The index knows the chunks that
    /// moved before.
    pub fn run_moving<I>(
        &mut self,
        task: &PackTask,
        lines: I,
        moving: ContentMove<'a>,
        estimate_after: u64,
        progress: &PackProgress,
    ) -> Result<PackReport, PackError>
    where
        I: Iterator<Item = Result<CatalogLine, CatalogError>> + Send,
    {
        self.run_with(task, estimate_after, progress, Some(moving), |shared, out| repack::feed(shared, lines, out))
    }

    fn run_with(
        &mut self,
        task: &PackTask,
        estimate_after: u64,
        progress: &PackProgress,
        moving: Option<ContentMove<'_>>,
        feed: impl FnOnce(&PackContext<'_>, backpressure::PieceSender<'_>) -> Result<(), PackError> + Send,
    ) -> Result<PackReport, PackError> {
        let threads = self.settings.threads.max(1);
        let permits = threads * 2 + 1;
        let shared = PackContext {
            moving,
            settings: self.settings,
            index: self.index,
            chunker: Chunker::new(self.gear),
            fingerprint_key: self.fingerprint_key,
            hasher: BlockHasher::new(&self.fingerprint_key),
            blocks: self.settings.blocks.as_ref().map(|all| all.join(task.source.to_string())),
            guessed_lists: AtomicU64::new(0),
            idle: effort::IdleTime::default(),
            progress,
            // The first stage holds two more while it waits for a permit.
            buffers: Buffers::new(permits + 2),
            raws: Buffers::new(permits),
            fresh: recent_writes::DirtyPageTracker::new(self.settings.fresh_after, task.still),
            untold: unreadable_xattrs::MissingXattrs::default(),
            flagged: flags::FlaggedEntries::default(),
            fed: AtomicU64::new(0),
            placed: AtomicU64::new(0),
            free: AtomicU64::new(0),
            whole_len: AtomicU64::new(0),
        };
        let (work_tx, work_rx) = bounded::<work::WorkPiece>(permits);
        let (done_tx, done_rx) = bounded::<work::DonePiece>(permits);
        let (permit_tx, permit_rx) = bounded::<()>(permits);
        let (seal_tx, seal_rx) = unbounded();
        for _ in 0..permits {
            permit_tx.send(()).map_err(|_| PackError::Threads)?;
        }
        let shared = &shared;
        self.place.begin_task(task, estimate_after, shared, &seal_tx)?;
        std::thread::scope(|scope| {
            for i in 0..threads {
                let work_rx = work_rx.clone();
                let seal_rx = seal_rx.clone();
                let done_tx = done_tx.clone();
                std::thread::Builder::new()
                    .name(format!("pack-{i}"))
                    .spawn_scoped(scope, worker(move || work::run(shared, task, &work_rx, &seal_rx, done_tx)))
                    .map_err(|_| PackError::Threads)?;
            }
            drop((work_rx, seal_rx, done_tx));
            let feed_done = std::thread::Builder::new()
                .name("feed".into())
                .spawn_scoped(
                    scope,
                    worker(move || feed(shared, backpressure::PieceSender::new(shared, &permit_rx, &work_tx))),
                )
                .map_err(|_| PackError::Threads)?;
            let placed = self.place.run(shared, &done_rx, &permit_tx);
            // Whatever happened, the other threads end once their queues are gone.
            drop((done_rx, permit_tx));
            self.place.end_task_threads();
            drop(seal_tx);
            let fed = feed_done.join().map_err(|_| PackError::Threads)?;
            let mut report = placed?;
            fed?;
            report.untold = shared.untold.all();
            report.untold.extend(shared.flagged.report());
            Ok(report)
        })
    }

    /// Seals the sector that is still open.
    pub fn finish(mut self) -> Result<(), PackError> {
        self.place.finish()
    }
}

#[cfg(test)]
mod tests;
