//! Makes a further copy of a sealed sector on another target, without a temporary file.
//!
//! Each copy has its own key. So worker threads decrypt the segments of a stored copy, check them against their leaf
//! hashes, encrypt them again and send them in order. An interrupted copy is resumed where the target's bytes end.
//!
//! A resumed copy uses the same key and nonces again. Other plaintext under those would break the cipher, so a segment
//! that does not match its leaf must never be encrypted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex, MutexGuard};
use zoneward_model::commands::Command;
use zoneward_model::records::{Copy as BackupCopy, CopyState};
use zoneward_sectors::format::encryption::{Leaf, PieceHash, SectorLayout, stored_id};
use zoneward_sectors::format::sector_reader::{SEGMENTS_AHEAD, SectorReadError, SectorReader};
use zoneward_sectors::format::sector_writer::{SectorOut, first_piece, last_piece};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CopyId, SectorId, TargetId};
use zoneward_sectors::limits::SEGMENT_LEN;
use zoneward_sectors::pack::CopyBytes;
use zoneward_sectors::system::priority::worker;
use zoneward_targets::TargetError;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::SectorOpener;

use crate::copies::hashing;
use crate::copies::new_copy::{MintedCopy, TargetOut, mint_copy, record_stripes, resume_copy};
use crate::copies::relay::relay_sector;

/// The progress of a copy, and the flag that stops it.
#[derive(Debug, Default)]
pub struct CopyProgress {
    pub done: AtomicU64,
    pub total: AtomicU64,
    pub stop: Arc<AtomicBool>,
    pub all: Arc<CopyBytes>,
}

impl CopyProgress {
    pub(super) fn begin_at(&self, offset: u64) {
        self.all.skipped.fetch_add(offset, Ordering::Relaxed);
        self.done.store(offset, Ordering::Relaxed);
    }

    pub(super) fn count_sent(&self, len: usize) {
        self.all.sent.fetch_add(len as u64, Ordering::Relaxed);
        self.done.fetch_add(len as u64, Ordering::Relaxed);
    }
}

/// What happens to a copy whose sending fails. On a full target it is always deleted: its bytes would take the space
/// that system data and a prune need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnfinishedCopyPolicy {
    /// The bytes that were sent stay, and the next holder of the work sends the rest.
    Keep,
    /// The same after a stop or a lost connection. Any other failure deletes the copy, because no retry follows soon.
    KeepIfCut,
}

impl UnfinishedCopyPolicy {
    fn deletes_after(self, e: &ZoneError) -> bool {
        let cause = crate::copies::target_capacity::target_error(e);
        if self == Self::Keep {
            return matches!(cause, Some(TargetError::Full { .. }));
        }
        let is_stopped = matches!(e, ZoneError::Interrupted);
        let is_away = matches!(
            cause,
            Some(TargetError::Unreachable { .. } | TargetError::Throttled { .. } | TargetError::Unplugged { .. })
        );
        !is_stopped && !is_away
    }

    pub(crate) fn apply(self, zone: &mut Zone, copy: CopyId, out: &TargetOut, e: &ZoneError) -> Result<(), ZoneError> {
        if self.deletes_after(e) {
            out.abandon();
            zone.propose(Command::AbandonCopy { copy })?;
        }
        Ok(())
    }
}

/// Makes or resumes a copy of a sector on `target`. Returns the bytes sent.
///
/// Bytes go out in order, so the target always holds a prefix, and any node can send the rest. The bytes depend only on
/// the raw sector and on the copy's record in the state, so two attempts never differ.
///
/// Each segment is read from whichever copy has it intact, so a good copy can be made from several that are damaged in
/// different places. Those are then marked, so that they are rebuilt too.
pub(crate) fn copy_sector(
    zone: &mut Zone,
    sector: SectorId,
    target: TargetId,
    threads: usize,
    progress: &CopyProgress,
    unfinished: UnfinishedCopyPolicy,
) -> Result<u64, ZoneError> {
    if let Some(opened) = zone.target(target) {
        crate::copies::target_capacity::refuse_long(zone.state(), opened.as_ref(), sector)?;
    }
    let interrupted = zone.state().copies.of(sector).find(|c| c.target == target && c.is_open()).map(|c| c.id);
    let done = if zone.state().is_keyless(sector) {
        relay_sector(zone, sector, target, progress, unfinished)
    } else {
        copy_and_mark(zone, sector, target, threads, progress, unfinished)
    };
    // If the target refuses to reopen or seal an interrupted copy, each later run would fail on it, and copy nothing
    // else to that target.
    if let Some(copy) = interrupted
        && let Err(e @ ZoneError::Target(refusal)) = &done
    {
        let is_busy = matches!(refusal, TargetError::Busy { .. });
        let is_still_open = zone.state().copies.get(&copy).is_some_and(BackupCopy::is_open);
        if !is_busy && is_still_open && unfinished.deletes_after(e) {
            zone.propose(Command::AbandonCopy { copy })?;
        }
    }
    done
}

/// Makes the copy, and marks the copies that turned out to be damaged.
fn copy_and_mark(
    zone: &mut Zone,
    sector: SectorId,
    target: TargetId,
    threads: usize,
    progress: &CopyProgress,
    unfinished: UnfinishedCopyPolicy,
) -> Result<u64, ZoneError> {
    let opener = zone.opener();
    let done = copy_from(zone, &opener, sector, target, threads, progress, unfinished);
    for copy in opener.wrong(sector) {
        if zone.state().copies.get(&copy).is_some_and(BackupCopy::is_stored) {
            zone.propose(Command::MarkCopy { copy, state: CopyState::Damaged })?;
        }
    }
    done
}

/// Makes the copy from the intact segments of the stored ones.
fn copy_from(
    zone: &mut Zone,
    opener: &SectorOpener,
    sector: SectorId,
    target: TargetId,
    threads: usize,
    progress: &CopyProgress,
    unfinished: UnfinishedCopyPolicy,
) -> Result<u64, ZoneError> {
    // This reader fails on a segment that does not match its leaf, so no second plaintext meets the same key and nonce.
    let reader = opener.sector(zone.table().number(sector))?.comparing(zone.keys().fingerprint_key())?;
    let leaves = reader.leaves()?;
    reader.sealed_trailer()?;
    let (class, write_only) = match zone.state().sectors.get(&sector) {
        Some(known) => (known.class_log2, known.write_only),
        None => (36, false),
    };
    let is_begun = |c: &&BackupCopy| c.target == target && c.state == CopyState::Open;
    let mut begun = zone.state().copies.of(sector).find(is_begun).cloned();
    if let Some(relayed) = &begun
        && relayed.is_keyless()
    {
        // It was begun as a relay, but the zone can read the sector again.
        zone.propose(Command::AbandonCopy { copy: relayed.id })?;
        begun = None;
    }
    let (minted, held) = match &begun {
        Some(known) => resume_copy(zone, known)?,
        None => (mint_copy(zone, sector, class, target)?, 0),
    };
    let len = reader.layout().file_len();
    progress.total.store(len, Ordering::Relaxed);
    // Hashing the pieces needs all bytes. A resumed copy reads its beginning again only if it will lose its key.
    let starts_at_first_segment = held < SectorLayout::segment_at(1);
    let hashed = write_only || (starts_at_first_segment && !hashing::spare(zone.state(), sector).pieces);
    if zoneward_sectors::planted::is("CopyBeforeSeal") {
        zone.propose(Command::StoreCopy { copy: minted.copy, stored_len: len, stored_id: None })?;
        send(&reader, &leaves, &minted, held, hashed, threads, progress)?;
        minted.out.seal(len)?;
        return Ok(len);
    }
    let (sent, pieces) = match send(&reader, &leaves, &minted, held, hashed, threads, progress) {
        Ok(sent) => sent,
        Err(e) => {
            unfinished.apply(zone, minted.copy, &minted.out, &e)?;
            return Err(e);
        }
    };
    fsx::point("copy-seal:before");
    minted.out.seal(len)?;
    fsx::point("copy-seal:after");
    let stored_id = pieces.as_deref().map(stored_id);
    zone.propose(Command::StoreCopy { copy: minted.copy, stored_len: len, stored_id })?;
    if write_only && let Some(pieces) = pieces {
        crate::copies::keyless::keep(&zone.home, &pieces);
    }
    fsx::point("copy-recorded:after");
    record_stripes(zone, minted.copy, &minted.out, len)?;
    Ok(sent)
}

/// Keeps the writes in order: a thread that has encrypted a segment waits for its turn.
struct SendOrder {
    next: Mutex<u64>,
    moved: Condvar,
    failed: Mutex<Option<ZoneError>>,
}

/// The value of `next` after a failure. It is past every segment, so no thread waits any longer.
const NEVER: u64 = u64::MAX;

impl SendOrder {
    fn lock(&self) -> MutexGuard<'_, u64> {
        self.next.lock()
    }

    /// Runs `write` once all earlier segments are written. Returns false if this or any other segment has failed.
    fn take(&self, segment: u64, write: impl FnOnce() -> Result<(), ZoneError>) -> bool {
        let mut next = self.lock();
        while *next < segment {
            self.moved.wait(&mut next);
        }
        if *next == NEVER {
            return false;
        }
        match write() {
            Ok(()) => *next = segment + 1,
            Err(e) => {
                *next = NEVER;
                self.fail(e);
            }
        }
        self.moved.notify_all();
        *next != NEVER
    }

    fn give_up(&self, e: ZoneError) {
        *self.lock() = NEVER;
        self.fail(e);
        self.moved.notify_all();
    }

    fn fail(&self, e: ZoneError) {
        self.failed.lock().get_or_insert(e);
    }
}

/// Sends all that follows the `held` bytes. Returns the bytes sent and, if the copy is to be `hashed`, the hashes of
/// all its pieces. For those, the segments that the target has already are encrypted again.
fn send(
    reader: &SectorReader,
    leaves: &[Leaf],
    minted: &MintedCopy,
    held: u64,
    hashed: bool,
    threads: usize,
    progress: &CopyProgress,
) -> Result<(u64, Option<Vec<PieceHash>>), ZoneError> {
    let layout = reader.layout();
    // Complete segments only: a partial one is sent again.
    let first = (0..layout.segments()).find(|i| SectorLayout::segment_at(i + 1).min(layout.leaves_at()) > held);
    let first = first.unwrap_or(layout.segments());
    let from =
        if held < SectorLayout::segment_at(0) { 0 } else { SectorLayout::segment_at(first).min(layout.leaves_at()) };
    progress.begin_at(from);
    if from == 0 {
        minted.out.write_at(0, minted.header.bytes()).map_err(write_error)?;
    }
    let begin = if hashed { 0 } else { first };
    let _ahead = reader.announce(begin..layout.segments(), SEGMENTS_AHEAD);
    let claimed = AtomicU64::new(begin);
    let turn = SendOrder { next: Mutex::new(begin), moved: Condvar::new(), failed: Mutex::default() };
    let pieces = Mutex::new(vec![first_piece(&minted.header)]);
    let work = || {
        let mut scratch = Vec::new();
        let mut buf = Vec::with_capacity(SEGMENT_LEN + 16);
        loop {
            let segment = claimed.fetch_add(1, Ordering::SeqCst);
            if segment >= layout.segments() {
                return;
            }
            if progress.stop.load(Ordering::Relaxed) {
                return turn.give_up(ZoneError::Interrupted);
            }
            if let Err(e) = seal_one(reader, minted, segment, &mut scratch, &mut buf) {
                return turn.give_up(e);
            }
            let piece = if hashed { Some(PieceHash::from(blake3::hash(&buf))) } else { None };
            let write = || {
                pieces.lock().extend(piece);
                if segment < first {
                    return Ok(());
                }
                fsx::point("copy-segment:before");
                minted.out.write_at(SectorLayout::segment_at(segment), &buf).map_err(write_error)?;
                progress.count_sent(buf.len());
                Ok(())
            };
            if !turn.take(segment, write) {
                return;
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(worker(work));
        }
    });
    if let Some(e) = turn.failed.into_inner() {
        return Err(e);
    }
    let leaves = minted.keys.seal_leaves(leaves);
    minted.out.write_at(layout.leaves_at(), &leaves).map_err(write_error)?;
    let trailer = minted.keys.seal_trailer(reader.sealed_trailer()?).map_err(SectorReadError::from)?;
    minted.out.write_at(layout.trailer_at(), &trailer).map_err(write_error)?;
    let mut pieces = pieces.into_inner();
    pieces.push(last_piece(&leaves, &trailer));
    let pieces = if hashed { Some(pieces) } else { None };
    Ok((layout.file_len() - from, pieces))
}

fn write_error(e: std::io::Error) -> ZoneError {
    ZoneError::Write(e.into())
}

/// Reads a segment, which the reader checks against its leaf hash, and encrypts it under the new copy's key.
fn seal_one(
    reader: &SectorReader,
    minted: &MintedCopy,
    segment: u64,
    scratch: &mut Vec<u8>,
    buf: &mut Vec<u8>,
) -> Result<(), ZoneError> {
    let layout = reader.layout();
    buf.resize(layout.segment_len(segment), 0);
    reader.read_segment(segment, scratch, buf)?;
    minted.keys.seal_segment(segment as u32, layout.is_last(segment), buf);
    Ok(())
}

#[cfg(test)]
mod tests {
    use zoneward_targets::Op;

    use zoneward_base::message::Text;

    use super::*;

    #[test]
    fn an_unfinished_copy_is_deleted_only_if_nobody_retries_it_soon() {
        let op = Op::Write;
        let unreachable = TargetError::Unreachable { op, what: String::new(), reason: Text::default() };
        let throttled = TargetError::Throttled { op, what: String::new(), wait_ms: None };
        let unplugged = TargetError::Unplugged { op, what: String::new(), reason: Text::default() };
        let too_long = TargetError::FilesEnd { op, what: String::new(), class_log2: 20 };
        for (error, is_deleted) in [
            (ZoneError::Interrupted, false),
            (ZoneError::Target(unreachable), false),
            (ZoneError::Target(throttled), false),
            (ZoneError::Target(unplugged), false),
            (ZoneError::Target(too_long), true),
            (ZoneError::Sector(Text::default()), true),
        ] {
            assert_eq!(UnfinishedCopyPolicy::KeepIfCut.deletes_after(&error), is_deleted, "{error:?}");
            assert!(!UnfinishedCopyPolicy::Keep.deletes_after(&error), "{error:?}");
        }
        let full = TargetError::Full { op, what: String::new(), source: std::io::ErrorKind::StorageFull.into() };
        assert!(UnfinishedCopyPolicy::Keep.deletes_after(&full.into()));
    }
}
