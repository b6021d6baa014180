//! Writes a sector into a directory target. A crash must never leave a partial file that looks complete.
//!
//! So the file grows in `incoming/`, under a file lock. The seal syncs its bytes, renames it into place, and syncs
//! every directory above it. A crash leaves the sector either in `incoming/`, or sealed and complete. A sealed sector
//! is never overwritten, and a file whose sync has failed is never sealed.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rustix::io::Errno;
use zoneward_base::ids::{CopyId, ZoneAlias};
use zoneward_base::{fsx, page_cache, planted};

use super::dir::{TakenFile, TargetDir, file_stat};
use super::disk_scheduling::{DiskScheduler, SHORT_LEN};
use super::parity::NewParity;
use super::{INCOMING, OpSubject, OpenDirectory, SECTORS, ZONES, sector_file, shard};
use crate::errors::{Op, TargetError};
use crate::limits::SECTOR_LEN_MAX;
use crate::target::IncomingSector;

/// Bytes that are handed to the disk together while a sector grows.
const WRITE_OUT_LEN: u64 = 16 << 20;
/// Bytes this far behind are on disk, and can leave the page cache.
const EVICT_BEHIND: u64 = 4 * WRITE_OUT_LEN;
/// Of a sector's header, which ends in zeros. All later bytes are encrypted.
const HEADER_LEN: u64 = 4096;
/// The smallest part of a file that a disk loses.
const BLOCK_LEN: usize = 512;

pub(super) struct DirectoryIncoming {
    shared: Arc<OpenDirectory>,
    alias: ZoneAlias,
    copy: CopyId,
    incoming: TargetDir,
    name: String,
    file: fsx::LockedFile,
    offset: u64,
    /// A write failed: what is there is unknown.
    failed: AtomicBool,
    /// It may take the reserve.
    urgent: bool,
    /// A file takes one writer at a time: here the others sleep, in the kernel they would spin. Holds the offset up to
    /// which writeback was started.
    writing: Mutex<u64>,
    /// `None` if parity is off or has failed. The sector never waits for it.
    parity: Mutex<Option<NewParity>>,
    spindle: Option<Arc<DiskScheduler>>,
}

/// The directories from a sealed sector up to the target's root.
struct AncestorDirs {
    shard: TargetDir,
    above: [TargetDir; 3],
}

impl AncestorDirs {
    /// Makes all names on the way durable. Always all of them: an earlier call may have made a directory and failed
    /// before it was synced.
    fn sync(&self, root: &TargetDir) -> io::Result<()> {
        self.shard.sync()?;
        for dir in self.above.iter().rev() {
            dir.sync()?;
        }
        root.sync()
    }
}

impl DirectoryIncoming {
    pub fn open(
        shared: &Arc<OpenDirectory>,
        alias: ZoneAlias,
        copy: CopyId,
        urgent: bool,
    ) -> Result<Self, TargetError> {
        let what = OpSubject::Incoming(copy);
        let io = |e| TargetError::from_io(Op::Open, &what, e);
        shared.check(Op::Open)?;
        let zone = shared.make_zone(alias).map_err(|(place, e)| TargetError::from_io(Op::Open, place, e))?;
        let incoming =
            zone.make(INCOMING).map_err(|e| TargetError::from_io(Op::Open, OpSubject::Dir(INCOMING, alias), e))?;
        let name = copy.to_string();
        let (file, st) = match incoming.take(&name).map_err(io)? {
            TakenFile::Held(file, st) => (file, st),
            TakenFile::Busy => return Err(TargetError::Busy { op: Op::Open, what: what.to_string() }),
            TakenFile::Foreign(reason) => {
                return Err(TargetError::Foreign { op: Op::Open, what: what.to_string(), reason });
            }
        };
        let mut offset = u64::try_from(st.st_size).unwrap_or(0);
        if planted::is("ResumedAtWrongByte") && offset > 0 {
            offset += 1;
            file.set_len(offset).map_err(io)?;
        }
        let shared = shared.clone();
        let failed = AtomicBool::new(false);
        let writing = Mutex::new(offset);
        let parity = Mutex::new(NewParity::begin(&shared, alias, copy));
        let spindle = DiskScheduler::below(&file);
        let new = Self { shared, alias, copy, incoming, name, file, offset, failed, urgent, writing, parity, spindle };
        // If the seal would fail for these directories, fail now: another target may still take the sector.
        new.chain(Op::Open)?;
        Ok(new)
    }

    /// Runs work that needs disk space. An urgent sector may use the reserve.
    fn with_space<T>(&self, work: impl Fn() -> Result<T, TargetError>) -> Result<T, TargetError> {
        if self.urgent { self.shared.with_space(work) } else { work() }
    }

    fn io(&self, op: Op) -> impl Fn(io::Error) -> TargetError {
        let what = OpSubject::Incoming(self.copy);
        move |e| TargetError::from_io(op, &what, e)
    }

    /// The error of a write up to `end`. If the file is too long for this disk, the target learns that limit.
    fn write_error(&self, e: io::Error, end: u64) -> TargetError {
        let is_too_long = e.raw_os_error() == Some(Errno::FBIG.raw_os_error());
        if is_too_long && let Some(class_log2) = self.shared.learn_end(end) {
            let what = OpSubject::Incoming(self.copy).to_string();
            return TargetError::FilesEnd { op: Op::Write, what, class_log2 };
        }
        self.io(Op::Write)(e)
    }

    /// Starts writeback of a range. Otherwise the disk idles until gigabytes are dirty, and the sync waits for them.
    fn write_out(&self, from: u64) {
        let _turn = self.spindle.as_deref().map(DiskScheduler::turn);
        page_cache::evict(&self.file, from..from + WRITE_OUT_LEN);
        page_cache::evict(&self.file, 0..from.saturating_sub(EVICT_BEHIND));
    }

    fn add_to_parity(&self, bytes: &[u8], offset: u64) {
        let mut parity = self.parity.lock();
        if let Some(new) = &mut *parity
            && !new.add(bytes, offset)
        {
            *parity = None;
        }
    }

    /// Opens the directories that the sealed sector goes to, creating missing ones.
    fn chain(&self, op: Op) -> Result<AncestorDirs, TargetError> {
        let at = |place: OpSubject, r: io::Result<TargetDir>| r.map_err(|e| TargetError::from_io(op, place, e));
        let zones = at(OpSubject::Zones, self.shared.root.make(ZONES))?;
        let zone = at(OpSubject::Zone(self.alias), zones.make(&self.alias.to_string()))?;
        let sectors = at(OpSubject::Dir(SECTORS, self.alias), zone.make(SECTORS))?;
        let shard = at(OpSubject::Shard(self.copy), sectors.make(&shard(self.copy)))?;
        Ok(AncestorDirs { shard, above: [zones, zone, sectors] })
    }

    /// Removes our file from incoming, if the name still refers to it.
    fn remove(&self) -> io::Result<()> {
        if self.incoming.holds(&self.name, &self.file)? {
            self.incoming.remove(&self.name)?;
        }
        Ok(())
    }

    /// True if the sector is sealed already with this length.
    fn sealed(&self, chain: &AncestorDirs, len: u64) -> Result<bool, TargetError> {
        let what = OpSubject::Sector(self.copy).to_string();
        match chain.shard.file_len(&sector_file(self.copy)).map_err(self.io(Op::Seal))? {
            None => Ok(false),
            Some(Ok(found)) if found == len => Ok(true),
            Some(Ok(found)) => Err(TargetError::WrongLength { op: Op::Seal, what, expected: len, found }),
            Some(Err(reason)) => Err(TargetError::Foreign { op: Op::Seal, what, reason }),
        }
    }

    /// Whether bytes that the file had when it was opened are lost. After a loss of power its length may cover blocks
    /// that never reached the disk, or did before they were full. Those end in zeros. The parity gets them on the way.
    /// This misses a file system that shows old bytes instead of zeros.
    fn has_gap(&self) -> io::Result<bool> {
        let mut piece = vec![0; self.offset.min(1 << 20) as usize];
        for at in (0..self.offset).step_by(1 << 20) {
            let piece = &mut piece[..(self.offset - at).min(1 << 20) as usize];
            fsx::read_exact_at(&self.file, piece, at)?;
            let mut blocks = piece.chunks(BLOCK_LEN).skip(HEADER_LEN.saturating_sub(at) as usize / BLOCK_LEN);
            let is_header_lost = at == 0 && piece.starts_with(&[0; 8]);
            if is_header_lost || blocks.any(|block| block.ends_with(&[0; 8])) {
                return Ok(true);
            }
            self.add_to_parity(piece, at);
        }
        Ok(false)
    }

    /// Our file becomes the sealed sector.
    fn place(&self, chain: &AncestorDirs, len: u64) -> Result<(), TargetError> {
        let what = || OpSubject::Incoming(self.copy).to_string();
        if self.failed.load(Ordering::SeqCst) {
            return Err(TargetError::Poisoned { op: Op::Seal, what: what() });
        }
        let found = u64::try_from(file_stat(&self.file).map_err(self.io(Op::Seal))?.st_size).unwrap_or(0);
        if found != len {
            return Err(TargetError::WrongLength { op: Op::Seal, what: what(), expected: len, found });
        }
        if !self.incoming.holds(&self.name, &self.file).map_err(self.io(Op::Seal))? {
            return Err(TargetError::NotFound { op: Op::Seal, what: what() });
        }
        if self.has_gap().map_err(self.io(Op::Seal))? {
            self.remove().and_then(|()| self.incoming.sync()).map_err(self.io(Op::Seal))?;
            return Err(self.io(Op::Seal)(io::Error::other(t!("a power failure left a gap in it"))));
        }
        fsx::point("target-seal:before");
        // Written before the sector's sync, so that one commit of the file system's journal serves both.
        let mut parity = self.parity.lock().take();
        if let Some(new) = &mut parity
            && !new.complete_or_report(&self.file, len)
        {
            parity = None;
        }
        if !(planted::is("HeadBeforeSector") && self.urgent)
            && let Err(e) = fsx::sync(&self.file)
        {
            // After a failed sync the kernel forgets which bytes were lost, and the next sync would succeed: nobody may
            // resume this file. If it cannot be removed either, the first error is more useful.
            let _ = self.remove().and_then(|()| self.incoming.sync());
            return Err(self.io(Op::Seal)(e));
        }
        if let Some(parity) = parity {
            parity.place_or_report();
        }
        // A short one, such as zone metadata, is often reread at once.
        if len > SHORT_LEN {
            page_cache::evict_from(&self.file, 0);
        }
        fsx::point("target-seal:synced");
        match self.incoming.rename_new(&self.name, &chain.shard, &sector_file(self.copy)) {
            // Somebody sealed it since we looked. Only a writer outside this target's locks can.
            Err(e) if e.raw_os_error() == Some(Errno::EXIST.raw_os_error()) => {
                Err(TargetError::Busy { op: Op::Seal, what: what() })
            }
            renamed => renamed.map_err(self.io(Op::Seal)),
        }
    }
}

impl IncomingSector for DirectoryIncoming {
    fn offset(&self) -> u64 {
        self.offset
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        let end = offset.saturating_add(bytes.len() as u64);
        if end > SECTOR_LEN_MAX {
            let what = OpSubject::Incoming(self.copy).to_string();
            return Err(TargetError::TooLarge { op: Op::Write, what, len: end, limit: SECTOR_LEN_MAX });
        }
        self.add_to_parity(bytes, offset);
        let mut handed = self.writing.lock();
        let write = || fsx::write_all_at(&self.file, bytes, offset).map_err(|e| self.write_error(e, end));
        if let Err(e) = self.with_space(write) {
            self.failed.store(true, Ordering::SeqCst);
            return Err(e);
        }
        // Threads write slightly out of order, so the newest range waits.
        let from = *handed;
        if end >= from + WRITE_OUT_LEN * 3 / 2 {
            *handed += WRITE_OUT_LEN;
            drop(handed);
            self.write_out(from);
        }
        Ok(())
    }

    fn seal(self: Box<Self>, len: u64) -> Result<(), TargetError> {
        self.shared.check(Op::Seal)?;
        let chain = self.with_space(|| self.chain(Op::Seal))?;
        if self.sealed(&chain, len)? {
            self.remove().map_err(self.io(Op::Seal))?;
        } else {
            self.place(&chain, len)?;
        }
        fsx::point("target-seal:renamed");
        self.shared.keep_reserve();
        if planted::is("RenameNotSynced") {
            return Ok(());
        }
        self.incoming.sync().map_err(self.io(Op::Seal))?;
        chain.sync(&self.shared.root).map_err(self.io(Op::Seal))
    }

    fn abandon(self: Box<Self>) -> Result<(), TargetError> {
        drop(self.parity.lock().take());
        self.remove().and_then(|()| self.incoming.sync()).map_err(self.io(Op::Abandon))?;
        self.shared.keep_reserve();
        Ok(())
    }
}
