//! Fetches pieces of a distant sector before they are needed.
//!
//! The caller announces the pieces that it will read, in their order. Nothing else is fetched, and nothing beyond a
//! window ahead of the last read. Neighbouring pieces share a request. A piece that could not be fetched is read by its
//! caller, who so gets the error of exactly this piece. But a caller that waited for an unreachable target does not
//! wait again.

use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use zoneward_base::message::Text;

use crate::errors::{Op, TargetError};
use crate::target::{ReadAccess, TargetReader};
use crate::transfer::net::BufferPool;

#[cfg(test)]
mod tests;

/// Pieces in one ordinary request. Longer runs are streamed where the store can.
const BATCH: usize = 2;
/// Threads read slightly out of order. A piece further than this from the last read is not served, and not kept.
const DISORDER: usize = 32;

/// A reader that can be told what will be read.
pub struct ReadAhead {
    reader: Arc<dyn TargetReader>,
    plans: Mutex<Vec<Weak<Plan>>>,
}

/// Announced pieces. Dropping this ends the fetching; it does not wait for requests in flight.
pub struct ReadAheadGuard(Arc<Plan>);

struct Plan {
    reader: Arc<dyn TargetReader>,
    window: usize,
    buffers: BufferPool,
    state: Mutex<ReadAheadState>,
    changed: Condvar,
}

struct ReadAheadState {
    /// Sorted by offset.
    pieces: Vec<Piece>,
    /// The piece after the furthest one that was requested.
    front: usize,
    /// No piece before this one waits for a request.
    next: usize,
    streams: bool,
    ended: bool,
}

struct Piece {
    range: Range<u64>,
    /// Announced reads that have not begun.
    reads: usize,
    /// Reads that wait for it.
    waiting: usize,
    content: Content,
}

enum Content {
    Wanted,
    Coming,
    Here(Bytes),
    /// The target did not answer while a read waited.
    Unreachable {
        what: String,
        reason: Text,
    },
    /// Used up, skipped or failed.
    Gone,
}

impl Piece {
    fn len(&self) -> usize {
        (self.range.end - self.range.start) as usize
    }

    fn free_if_unused(&mut self) {
        if self.reads + self.waiting == 0 {
            self.content = Content::Gone;
        }
    }
}

impl ReadAhead {
    pub fn new(reader: Box<dyn TargetReader>) -> Self {
        Self { reader: reader.into(), plans: Mutex::default() }
    }

    /// Announces reads, sorted by offset. A piece that is read twice is named twice, and fetched once. About `window`
    /// pieces are in memory or in flight. `None`: reading ahead does not help here.
    pub fn announce(&self, reads: &mut dyn Iterator<Item = Range<u64>>, window: usize) -> Option<ReadAheadGuard> {
        let access = Some(self.access()).filter(|access| *access != ReadAccess::Direct)?;
        let mut pieces: Vec<Piece> = Vec::new();
        for range in reads.filter(|range| !range.is_empty() && range.end <= self.len()) {
            if pieces.last().is_none_or(|last| last.range.end <= range.start) {
                pieces.push(Piece { range, reads: 1, waiting: 0, content: Content::Wanted });
            } else if let Some(again) = pieces.iter_mut().rev().take(DISORDER).find(|p| p.range == range) {
                again.reads += 1;
            }
        }
        let threads = (window / BATCH).max(1).min(pieces.len());
        let state = Mutex::new(ReadAheadState {
            pieces,
            front: 0,
            next: 0,
            streams: access == ReadAccess::Streams,
            ended: false,
        });
        let announced = ReadAheadGuard(Arc::new(Plan {
            reader: self.reader.clone(),
            window,
            buffers: BufferPool::default(),
            state,
            changed: Condvar::new(),
        }));
        for _ in 0..threads {
            let plan = announced.0.clone();
            let started = std::thread::Builder::new().name("read-ahead".into()).spawn(move || plan.fetch_all());
            started.inspect_err(|error| tracing::warn!(%error, "no thread to read ahead")).ok()?;
        }
        let mut plans = self.plans.lock();
        plans.retain(|plan| plan.strong_count() > 0);
        plans.push(Arc::downgrade(&announced.0));
        Some(announced)
    }

    /// Waits for an announced piece. Of two plans that have it, the one that is nearer to it serves it.
    fn fetched(&self, range: &Range<u64>) -> Option<Result<Bytes, TargetError>> {
        let plans = self.plans.lock();
        let offers = plans.iter().filter_map(Weak::upgrade).filter_map(|plan| Some((plan.find(range)?, plan)));
        let ((_, index), plan) = offers.min_by_key(|(place, _)| *place)?;
        drop(plans);
        plan.take(index)
    }
}

impl TargetReader for ReadAhead {
    fn len(&self) -> u64 {
        self.reader.len()
    }

    fn access(&self) -> ReadAccess {
        self.reader.access()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        match self.fetched(&(offset..offset.saturating_add(buf.len() as u64))) {
            Some(bytes) => buf.copy_from_slice(&bytes?),
            None => self.reader.read_at(buf, offset)?,
        }
        Ok(())
    }
}

impl Drop for ReadAheadGuard {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.ended = true;
        for piece in state.pieces.iter_mut() {
            if piece.waiting == 0 {
                piece.reads = 0;
                piece.content = Content::Gone;
            }
        }
        self.0.changed.notify_all();
    }
}

impl Plan {
    /// Waits until something holds, or the plan ends.
    fn wait_until(&self, mut holds: impl FnMut(&mut ReadAheadState) -> bool) -> MutexGuard<'_, ReadAheadState> {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |s| !s.ended && !holds(s));
        state
    }

    /// How far ahead a piece is, and its index.
    fn find(&self, range: &Range<u64>) -> Option<(usize, usize)> {
        let state = self.state.lock();
        let index = state.pieces.binary_search_by_key(&range.start, |p| p.range.start).ok()?;
        let piece = &state.pieces[index];
        let ahead = index.saturating_sub(state.front);
        (piece.range == *range && piece.reads > 0 && ahead < DISORDER).then_some((ahead, index))
    }

    fn take(&self, index: usize) -> Option<Result<Bytes, TargetError>> {
        let mut state = self.state.lock();
        let piece = &mut state.pieces[index];
        piece.reads = piece.reads.checked_sub(1)?;
        piece.waiting += 1;
        let before = state.front;
        let front = state.front.max(index + 1);
        state.front = front;
        for skipped in &mut state.pieces[before.saturating_sub(DISORDER)..front.saturating_sub(DISORDER)] {
            skipped.reads = 0;
            skipped.free_if_unused();
        }
        drop(state);
        self.changed.notify_all();
        let mut state = self.wait_until(|s| !matches!(s.pieces[index].content, Content::Wanted | Content::Coming));
        let piece = &mut state.pieces[index];
        let bytes = match &piece.content {
            Content::Here(bytes) => Some(Ok(bytes.clone())),
            Content::Unreachable { what, reason } => {
                Some(Err(TargetError::Unreachable { op: Op::Read, what: what.clone(), reason: reason.clone() }))
            }
            _ => None,
        };
        piece.waiting -= 1;
        if piece.waiting == 0 && matches!(bytes, Some(Err(_))) {
            // A later read asks the target again.
            piece.content = Content::Gone;
        }
        piece.free_if_unused();
        bytes
    }

    fn fetch_all(&self) {
        while let Some((run, range)) = self.claim() {
            let streamed = run.len() > BATCH;
            let fetched = if streamed { self.stream(run.clone(), range) } else { self.batch(run.clone(), range) };
            if let Err(error) = &fetched {
                tracing::debug!(%error, streamed, "reading ahead failed; smaller requests follow");
            }
            // What a stream did not bring is fetched in batches, and what a batch did not bring is left to its reader.
            let mut state = self.state.lock();
            for index in run {
                if matches!(state.pieces[index].content, Content::Coming) {
                    state.pieces[index].content = match &fetched {
                        _ if streamed => Content::Wanted,
                        Err(TargetError::Unreachable { what, reason, .. }) if state.pieces[index].waiting > 0 => {
                            Content::Unreachable { what: what.clone(), reason: reason.clone() }
                        }
                        _ => Content::Gone,
                    };
                    (state.next, state.streams) = (state.next.min(index), false);
                }
            }
            self.changed.notify_all();
        }
    }

    /// Waits until a wanted piece is in the window. Returns the run of neighbours that begins with it, and their bytes.
    fn claim(&self) -> Option<(Range<usize>, Range<u64>)> {
        let wanted = |piece: &Piece| matches!(piece.content, Content::Wanted);
        let mut state = self.wait_until(|s| {
            s.next += s.pieces[s.next..].iter().take_while(|p| !wanted(p)).count();
            s.next < s.pieces.len().min(s.front + self.window)
        });
        if state.ended {
            return None;
        }
        let first = state.next;
        let most = if state.streams { usize::MAX } else { BATCH };
        let start = state.pieces[first].range.start;
        let mut run = first..first;
        let mut range = start..start;
        for piece in state.pieces[first..].iter_mut().take(most) {
            if !wanted(piece) || piece.range.start != range.end {
                break;
            }
            piece.content = Content::Coming;
            (run.end, range.end) = (run.end + 1, piece.range.end);
        }
        Some((run, range))
    }

    fn batch(&self, run: Range<usize>, range: Range<u64>) -> Result<(), TargetError> {
        let mut bytes = self.buffers.take();
        bytes.resize((range.end - range.start) as usize, 0);
        self.reader.read_at(&mut bytes, range.start)?;
        let mut bytes = self.buffers.share(bytes);
        for index in run {
            let len = self.state.lock().pieces[index].len();
            self.deliver(index, bytes.split_to(len));
        }
        Ok(())
    }

    fn stream(&self, run: Range<usize>, range: Range<u64>) -> Result<(), TargetError> {
        let Some(mut next) = self.reader.stream(range)? else { return Ok(()) };
        for index in run {
            let state = self.wait_until(|s| index < s.front + self.window);
            if state.ended {
                break;
            }
            let len = state.pieces[index].len();
            drop(state);
            self.deliver(index, next(len)?);
        }
        Ok(())
    }

    fn deliver(&self, index: usize, bytes: Bytes) {
        let piece = &mut self.state.lock().pieces[index];
        piece.content = Content::Here(bytes);
        piece.free_if_unused();
        self.changed.notify_all();
    }
}
