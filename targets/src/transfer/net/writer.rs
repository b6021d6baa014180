//! A sector being uploaded to a store of parts.
//!
//! Bytes are gathered into parts of [`PART_LEN`]; each full one is sent while the next ones fill. Memory is bounded by
//! the open parts and those in flight. When a writer is dropped, the bytes that fill no part yet are stored beside the
//! parts, so that the next writer resumes at the exact byte; a writer that is killed loses only those.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use zoneward_base::ids::{CopyId, ZoneAlias};

use super::parts::{AssemblyError, PartStore, SectorKey, UploadNote, UploadedPart, discard};
use super::upload_pacing::Cadence;
use super::{BufferPool, RetryPolicy, SectorHold, wait};
use crate::errors::{Op, TargetError};
use crate::limits::{PART_LEN, PARTS_OPEN_MAX, SECTOR_LEN_MAX};
use crate::target::IncomingSector;
use crate::transfer::rate_limit::{Flow, TransferDirection};
use crate::transfer::runtime::runtime;

/// A part that is being filled.
struct PartBuffer {
    buf: Vec<u8>,
    /// The filled ranges, in order. They do not touch.
    filled: Vec<(usize, usize)>,
}

impl PartBuffer {
    fn new(start: Vec<u8>) -> Self {
        let filled = if start.is_empty() { Vec::new() } else { vec![(0, start.len())] };
        Self { buf: start, filled }
    }

    fn write(&mut self, at: usize, bytes: &[u8]) {
        let end = at + bytes.len();
        if self.buf.len() < end {
            // A part grows to its full length at once: memory is taken as planned.
            self.buf.reserve_exact((PART_LEN as usize).saturating_sub(self.buf.len()));
            self.buf.resize(end, 0);
        }
        if let Some(space) = self.buf.get_mut(at..end) {
            space.copy_from_slice(bytes);
        }
        let mut from = at;
        let mut to = end;
        self.filled.retain(|(a, b)| {
            let apart = *b < from || to < *a;
            if !apart {
                (from, to) = (from.min(*a), to.max(*b));
            }
            apart
        });
        let place = self.filled.partition_point(|(a, _)| *a < from);
        self.filled.insert(place, (from, to));
    }

    /// Bytes from its start that are there without a gap, if there are no others.
    fn whole(&self) -> Option<usize> {
        match self.filled.as_slice() {
            [(0, end)] => Some(*end),
            [] => Some(0),
            _ => None,
        }
    }
}

#[derive(Default)]
struct WriterState {
    open: BTreeMap<u64, PartBuffer>,
    sent: BTreeMap<u64, UploadedPart>,
    buffers: BufferPool,
    in_flight: usize,
    cadence: Cadence,
    upload: Option<String>,
    /// The end of what was written.
    end: u64,
    /// Sending a part failed: the first error is reported once.
    failed: bool,
    why: Option<TargetError>,
    /// Sealed or discarded: nothing is to be kept.
    done: bool,
}

struct PartUpload {
    store: Arc<dyn PartStore>,
    which: SectorKey,
    state: Mutex<WriterState>,
    moved: Condvar,
}

impl PartUpload {
    fn lock(&self) -> MutexGuard<'_, WriterState> {
        self.state.lock()
    }

    fn wait_until<'a>(
        &'a self,
        mut state: MutexGuard<'a, WriterState>,
        fits: impl Fn(&WriterState) -> bool,
    ) -> MutexGuard<'a, WriterState> {
        while !fits(&state) {
            self.moved.wait(&mut state);
        }
        state
    }

    fn io(&self, op: Op) -> impl Fn(std::io::Error) -> TargetError {
        let what = self.which.incoming();
        move |source| TargetError::Io { op, what: what.clone(), source }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriterStart {
    /// It asks the store what earlier writers left, or sealed.
    Resume,
    /// There were none. The note is written at once.
    Noted,
    /// There were none. The note is written only if an upload of parts begins.
    Unnoted,
}

pub(crate) struct MultipartWriter {
    shared: Arc<PartUpload>,
    start: WriterStart,
    offset: u64,
    /// Let go last.
    _held: SectorHold,
}

impl MultipartWriter {
    pub fn open(
        store: Arc<dyn PartStore>,
        alias: ZoneAlias,
        copy: CopyId,
        start: WriterStart,
    ) -> Result<Self, TargetError> {
        let op = Op::Open;
        let which = SectorKey { alias, copy };
        let busy = || TargetError::Busy { op, what: which.incoming() };
        let held = SectorHold::take(store.url(), alias, copy).ok_or_else(busy)?;
        let shared = PartUpload { store, which, state: Mutex::default(), moved: Condvar::new() };
        let store = shared.store.clone();
        let state =
            wait(RetryPolicy::of(op), async move { find(&*store, which, start).await }).map_err(shared.io(op))??;
        let offset = state.end;
        let shared = Arc::new(PartUpload { state: Mutex::new(state), ..shared });
        Ok(Self { shared, start, offset, _held: held })
    }

    /// Sends a full part, once there is a free slot among those in flight.
    fn send(&self, index: u64, bytes: Bytes) -> Result<(), TargetError> {
        let shared = &self.shared;
        let upload = self.upload()?;
        let flow = Flow::current();
        let mut state =
            shared.wait_until(shared.lock(), |s| s.in_flight < s.cadence.width_at(flow.rate(TransferDirection::Up)));
        state.in_flight += 1;
        let width = state.cadence.width();
        let start = state.cadence.next_start(Instant::now(), width);
        drop(state);
        let task = shared.clone();
        let spawned = runtime().map(|runtime| {
            runtime.spawn(Flow::inherit(async move {
                tokio::time::sleep_until(start.into()).await;
                let sent = RetryPolicy::Long.with(task.store.put_part(task.which, &upload, index, bytes)).await;
                let mut state = task.lock();
                state.in_flight -= 1;
                state.cadence.finished(start.elapsed());
                match sent {
                    Ok(part) => {
                        state.sent.insert(index, part);
                    }
                    Err(e) => {
                        state.failed = true;
                        state.why.get_or_insert(e);
                    }
                }
                drop(state);
                task.moved.notify_all();
            }));
        });
        spawned.map_err(|e| {
            shared.lock().in_flight -= 1;
            shared.io(Op::Write)(e)
        })
    }

    /// The store's name for this upload. The upload begins with the first part, and is noted before that is sent.
    fn upload(&self) -> Result<String, TargetError> {
        let mut state = self.shared.lock();
        if let Some(upload) = &state.upload {
            return Ok(upload.clone());
        }
        let store = self.shared.store.clone();
        let which = self.shared.which;
        let begun = wait(RetryPolicy::Long, async move {
            let upload = store.begin(which).await?;
            let noted = UploadNote::new(Some(upload.clone())).write(&*store, Op::Write, which).await;
            if noted.is_err() {
                // Nobody would ever know of it. The first error matters more.
                let _ = store.throw_away(Op::Write, which, &upload).await;
            }
            noted.map(|()| upload)
        });
        let upload = begun.map_err(self.shared.io(Op::Write))??;
        state.upload = Some(upload.clone());
        Ok(upload)
    }

    /// Puts bytes into the parts they belong to; returns the parts that are full now.
    fn fill(&self, offset: u64, bytes: &[u8]) -> Result<Vec<(u64, Bytes)>, TargetError> {
        let mut state = self.shared.lock();
        let state = &mut *state;
        let mut at = offset;
        let mut rest = bytes;
        let mut full = Vec::new();
        while !rest.is_empty() {
            let index = at / PART_LEN;
            let inside = at % PART_LEN;
            let (now, later) = rest.split_at(rest.len().min((PART_LEN - inside) as usize));
            // A part that was sent holds these very bytes: those of a copy are decided before its first one leaves.
            if !state.sent.contains_key(&index) {
                let scattered = !state.open.contains_key(&index) && state.open.len() >= PARTS_OPEN_MAX;
                if scattered {
                    let e = std::io::Error::new(
                        std::io::ErrorKind::InvalidInput,
                        t!("the write offsets are too far apart"),
                    );
                    return Err(self.shared.io(Op::Write)(e));
                }
                let filling = state.open.entry(index).or_insert_with(|| PartBuffer::new(state.buffers.take()));
                filling.write(inside as usize, now);
                if filling.whole() == Some(PART_LEN as usize)
                    && let Some(part) = state.open.remove(&index)
                {
                    full.push((index, state.buffers.share(part.buf)));
                }
            }
            at += now.len() as u64;
            state.end = state.end.max(at);
            rest = later;
        }
        Ok(full)
    }

    fn fill_and_send(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        for (index, part) in self.fill(offset, bytes)? {
            self.send(index, part)?;
        }
        Ok(())
    }

    /// Sends the short last part alongside those still in flight. It stays here too, in case the seal fails.
    fn send_last(&self, len: u64) -> Result<(), TargetError> {
        let index = len / PART_LEN;
        let state = self.shared.lock();
        let complete = state.upload.is_some() && !state.failed && state.end == len;
        let last = state.open.get(&index).filter(|last| complete && last.whole().is_some());
        let last = last.map(|last| Bytes::copy_from_slice(&last.buf));
        drop(state);
        if let Some(bytes) = last {
            self.send(index, bytes)?;
        }
        Ok(())
    }

    fn poisoned(&self, op: Op) -> TargetError {
        TargetError::Poisoned { op, what: self.shared.which.incoming() }
    }

    /// Waits until nothing is in flight.
    fn settle(&self) -> MutexGuard<'_, WriterState> {
        self.shared.wait_until(self.shared.lock(), |s| s.in_flight == 0)
    }

    /// The parts that make the sector, and the bytes of the last one if it is still here.
    fn gather(&self, state: &mut WriterState, len: u64) -> Result<(Vec<UploadedPart>, Option<Bytes>), TargetError> {
        let wrong =
            |found| TargetError::WrongLength { op: Op::Seal, what: self.shared.which.incoming(), expected: len, found };
        if state.end != len {
            return Err(wrong(state.end));
        }
        let whole_parts = len / PART_LEN;
        let rest = (len % PART_LEN) as usize;
        let mut parts = Vec::new();
        for index in 0..whole_parts {
            // A gap: only the bytes before it count.
            parts.push(state.sent.get(&index).cloned().ok_or_else(|| wrong(index * PART_LEN))?);
        }
        if rest == 0 {
            return Ok((parts, None));
        }
        if let Some(last) = state.sent.remove(&whole_parts).filter(|p| p.len == rest as u64) {
            parts.push(last);
            return Ok((parts, None));
        }
        match state.open.get(&whole_parts) {
            Some(last) if last.whole() == Some(rest) => Ok((parts, Some(Bytes::copy_from_slice(&last.buf)))),
            _ => Err(wrong(whole_parts * PART_LEN)),
        }
    }
}

/// Finds an earlier writer's progress on a sector, or begins a new one.
async fn find(store: &dyn PartStore, which: SectorKey, start: WriterStart) -> Result<WriterState, TargetError> {
    let op = Op::Open;
    let mut state = WriterState::default();
    let note = if start == WriterStart::Resume { UploadNote::read(store, op, which).await? } else { None };
    let Some(note) = note else {
        if start != WriterStart::Unnoted {
            UploadNote::new(None).write(store, op, which).await?;
        }
        return Ok(state);
    };
    let mut parts = BTreeMap::new();
    if let Some(upload) = note.upload
        && let Some(held) = store.list_parts(op, which, &upload).await?
    {
        state.upload = Some(upload);
        parts = held.into_iter().map(|p| (p.index, p)).collect();
    }
    // Complete parts count up to the first gap; those after it are sent again.
    while let Some(part) = parts.remove(&(state.sent.len() as u64)).filter(|p| p.len == PART_LEN) {
        state.sent.insert(part.index, part);
    }
    let next = state.sent.len() as u64;
    state.end = next * PART_LEN;
    if note.tail_at == state.end && !note.tail.is_empty() && (note.tail.len() as u64) < PART_LEN {
        state.end += note.tail.len() as u64;
        state.open.insert(next, PartBuffer::new(note.tail));
    }
    Ok(state)
}

impl IncomingSector for MultipartWriter {
    fn offset(&self) -> u64 {
        self.offset
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        let op = Op::Write;
        let end = offset.saturating_add(bytes.len() as u64);
        if end > SECTOR_LEN_MAX {
            let what = self.shared.which.incoming();
            return Err(TargetError::TooLarge { op, what, len: end, limit: SECTOR_LEN_MAX });
        }
        let mut state = self.shared.lock();
        if state.failed {
            return Err(state.why.take().unwrap_or_else(|| self.poisoned(op)));
        }
        drop(state);
        let sent = self.fill_and_send(offset, bytes);
        if sent.is_err() {
            self.shared.lock().failed = true;
        }
        sent
    }

    fn seal(self: Box<Self>, len: u64) -> Result<(), TargetError> {
        let op = Op::Seal;
        let store = self.shared.store.clone();
        let which = self.shared.which;
        let sealed = if self.start == WriterStart::Resume {
            let store = store.clone();
            wait(RetryPolicy::Long, async move { store.sealed_len(op, which).await }).map_err(self.shared.io(op))??
        } else {
            None
        };
        if sealed.is_none() {
            self.send_last(len)?;
        }
        let mut state = self.settle();
        let finish = match sealed {
            Some(found) if found == len => None,
            Some(found) => {
                let what = which.sector();
                return Err(TargetError::WrongLength { op, what, expected: len, found });
            }
            None if state.failed => return Err(state.why.take().unwrap_or_else(|| self.poisoned(op))),
            None => Some(self.gather(&mut state, len)?),
        };
        let upload = state.upload.clone();
        drop(state);
        let noted = self.start != WriterStart::Unnoted || upload.is_some();
        let task = async move {
            match (finish, &upload) {
                // Sealed before, or by another: what was begun again is not needed.
                (None, Some(upload)) => store.throw_away(op, which, upload).await?,
                (None, None) => {}
                (Some((_, last)), None) => store.put_whole(which, last.unwrap_or_default()).await?,
                (Some((parts, _)), Some(upload)) => {
                    let done = store.finish(which, upload, parts, len).await;
                    // A lost answer is no failure; and what says it is sealed must be there.
                    match (store.sealed_len(op, which).await?, done) {
                        (Some(found), _) if found == len => {}
                        (_, Err(e)) => return Err(e),
                        (found, Ok(())) => {
                            let reason = t!("it stored {len} bytes but reports {found:?}");
                            return Err(TargetError::Protocol { op, what: which.incoming(), reason }.into());
                        }
                    }
                }
            }
            if noted {
                store.remove_note(op, which).await?;
            }
            Ok(())
        };
        let sealed: Result<(), AssemblyError> = wait(RetryPolicy::Long, task).map_err(self.shared.io(op))?;
        let never = sealed.as_ref().is_err_and(|e| e.never);
        if never {
            // Nobody should resume them.
            let store = self.shared.store.clone();
            let _ = wait(RetryPolicy::Short, async move { discard(store, op, which).await });
        }
        self.shared.lock().done = never || sealed.is_ok();
        sealed.map_err(|e| e.why)
    }

    fn abandon(self: Box<Self>) -> Result<(), TargetError> {
        let store = self.shared.store.clone();
        let which = self.shared.which;
        self.settle().done = true;
        let done = wait(RetryPolicy::Short, async move { discard(store, Op::Abandon, which).await });
        done.map_err(self.shared.io(Op::Abandon))?
    }
}

impl Drop for MultipartWriter {
    /// Puts what fills no part beside the parts. What cannot be put now is sent again by the next writer.
    fn drop(&mut self) {
        let mut state = self.settle();
        if state.done || state.failed {
            return;
        }
        let next = state.sent.len() as u64;
        let in_order = state.sent.keys().copied().eq(0..next) && state.open.keys().all(|i| *i == next);
        let Some(tail) = state.open.remove(&next).filter(|f| in_order && f.whole().is_some_and(|n| n > 0)) else {
            return;
        };
        let note = UploadNote::new(state.upload.clone()).with_tail(next * PART_LEN, tail.buf);
        drop(state);
        let store = self.shared.store.clone();
        let which = self.shared.which;
        // The process may be about to end.
        let _ = wait(RetryPolicy::Short, async move { note.write(&*store, Op::Write, which).await });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_tracks_its_filled_ranges() {
        let mut f = PartBuffer::new(Vec::new());
        assert_eq!(f.whole(), Some(0));
        f.write(10, b"abc");
        assert_eq!((f.whole(), f.filled.len()), (None, 1));
        f.write(20, b"xyz");
        f.write(13, b"1234567");
        assert_eq!(f.filled, [(10, 23)]);
        f.write(0, b"0123456789ab");
        assert_eq!(f.whole(), Some(23));
        assert_eq!(f.buf, b"0123456789abc1234567xyz");
    }
}
