//! Writes a sector through a lender. Writes are gathered into numbered batches, and several batches are in flight at
//! once. So a failure shows at a later write, or at the seal.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use zoneward_base::ids::{CopyId, ZoneAlias};

use super::wire::{LenderCall, LenderError, LenderRequest};
use super::{CALL_TIME, LentTarget};
use crate::errors::{Op, TargetError};
use crate::limits::{SEAL_TIME, SECTOR_LEN_MAX, TURN_TIME};
use crate::target::{IncomingSector, Target};
use crate::transfer::net::BufferPool;
use crate::transfer::rate_limit::Flow;

/// Bytes of a batch on a quick link.
pub(super) const BATCH_LEN: usize = 512 << 10;
/// Separate pieces in a batch.
const PIECES_MAX: usize = 1024;
/// Batches in flight: enough for 100 MB/s at 20 ms.
pub(super) const UNDER_WAY_MAX: usize = 4;
/// Tries for a timed-out batch. A slow disk may sync for minutes.
const TRIES: u64 = SEAL_TIME.as_secs() / CALL_TIME.as_secs();

struct Writer {
    target: LentTarget,
    alias: ZoneAlias,
    number: u64,
    offset: u64,
    queue: Mutex<Queue>,
    buffers: BufferPool,
    /// Wakes ranges that wait for earlier ones.
    turn: Condvar,
    /// The first failure.
    failed: Arc<OnceLock<LenderError>>,
    abandoned: bool,
}

#[derive(Default)]
struct Queue {
    pieces: Vec<(u64, usize)>,
    bytes: Vec<u8>,
    /// Where the last write ended.
    end: u64,
    next: u64,
    under_way: VecDeque<JoinHandle<()>>,
    /// Disconnects when the latest batch has ended.
    latest: Option<Receiver<()>>,
}

pub(super) fn open(
    target: &LentTarget,
    alias: ZoneAlias,
    copy: CopyId,
    epoch: Option<u64>,
    urgent: bool,
) -> Result<Box<dyn IncomingSector>, TargetError> {
    let number = RandomState::new().hash_one(copy);
    let offset = target.ask(Op::Open, alias, LenderRequest::Open { writer: number, copy, epoch, urgent })?;
    let queue = Mutex::new(Queue { end: offset, ..Queue::default() });
    let target = target.clone();
    let (buffers, turn, failed) = Default::default();
    Ok(Box::new(Writer { target, alias, number, offset, queue, buffers, turn, failed, abandoned: false }))
}

/// Brings one batch to the lender, or notes why not.
fn deliver(
    target: &LentTarget,
    call: &[Bytes; 2],
    seals: bool,
    before: Option<&Receiver<()>>,
    failed: &OnceLock<LenderError>,
) {
    for tries in 1..=TRIES {
        let begun = Instant::now();
        let answer = target.call::<()>(call);
        // A seal waits for the disk, which says nothing about the link.
        if !seals {
            target.write_len.note(call[1].len(), begun.elapsed());
        }
        if let (Err(LenderError::Late), Some(before)) = (&answer, before) {
            // Resent together, they would time out again.
            let _ = before.recv();
        }
        match answer {
            Ok(_) => return,
            Err(LenderError::Late) if tries < TRIES && failed.get().is_none() => {}
            Err(e) => {
                failed.get_or_init(|| e);
                return;
            }
        }
    }
}

impl Writer {
    /// Waits until at most `most` batches are in flight, or one has failed.
    fn settle(&self, queue: &mut Queue, most: usize) -> Result<(), LenderError> {
        while self.failed.get().is_none() && queue.under_way.len() > most {
            if queue.under_way.pop_front().is_some_and(|batch| batch.join().is_err()) {
                self.failed.get_or_init(|| LenderError::Lost(t!("a thread panicked: report this")));
            }
        }
        self.failed.get().map_or(Ok(()), |e| Err(e.again()))
    }

    /// Sends what was gathered, and does not wait for the answer.
    fn send(&self, queue: &mut Queue, seal: Option<u64>) -> Result<(), LenderError> {
        self.settle(queue, UNDER_WAY_MAX - 1)?;
        let flow = Flow::current();
        flow.wait_to_send(queue.bytes.len()).map_err(|e| self.failed.get_or_init(|| e.into()).again())?;
        let ask = LenderRequest::Write {
            writer: self.number,
            n: queue.next,
            pieces: std::mem::take(&mut queue.pieces),
            seal,
        };
        let bytes = self.buffers.share(std::mem::replace(&mut queue.bytes, self.buffers.take()));
        let call = [LenderCall { alias: self.alias, ask, bytes: &[] }.to_bytes().into(), bytes];
        queue.next += 1;
        let target = self.target.clone();
        let failed = self.failed.clone();
        let (running, ended) = channel();
        let before = queue.latest.replace(ended);
        let batch = std::thread::Builder::new().name("through".into()).spawn(move || {
            flow.enter(|| deliver(&target, &call, seal.is_some(), before.as_ref(), &failed));
            drop(running);
        });
        let no_thread = |e| self.failed.get_or_init(|| LenderError::Lost(t!("could not start a thread: {e}"))).again();
        queue.under_way.push_back(batch.map_err(no_thread)?);
        Ok(())
    }

    fn gather(&self, queue: &mut Queue, offset: u64, mut bytes: &[u8]) -> Result<(), LenderError> {
        self.settle(queue, UNDER_WAY_MAX)?;
        if !self.target.can.direct_write && offset != queue.end {
            return Err(
                TargetError::NotAtEnd { op: Op::Write, what: self.target.describe(), offset, end: queue.end }.into()
            );
        }
        queue.end = offset;
        while !bytes.is_empty() {
            // Batches may have become shorter than this one is already.
            let batch_len = self.target.batch_len().max(queue.bytes.len() + 1);
            let (part, rest) = bytes.split_at(bytes.len().min(batch_len - queue.bytes.len()));
            match queue.pieces.last_mut() {
                Some((at, len)) if *at + *len as u64 == queue.end => *len += part.len(),
                _ => queue.pieces.push((queue.end, part.len())),
            }
            queue.bytes.extend_from_slice(part);
            queue.end += part.len() as u64;
            bytes = rest;
            if queue.bytes.len() == batch_len || queue.pieces.len() == PIECES_MAX {
                self.send(queue, None)?;
            }
        }
        Ok(())
    }

    /// Sends the rest, and waits for all answers.
    fn flush(&self, seal: Option<u64>) -> Result<(), LenderError> {
        let mut queue = self.queue.lock();
        if seal.is_some() || !queue.bytes.is_empty() {
            self.send(&mut queue, seal)?;
        }
        self.settle(&mut queue, 0)
    }

    fn close(&self) -> Result<(), TargetError> {
        self.target.ask(Op::Abandon, self.alias, LenderRequest::Close { writer: self.number, abandon: self.abandoned })
    }
}

impl IncomingSector for Writer {
    fn offset(&self) -> u64 {
        self.offset
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        let len = offset.saturating_add(bytes.len() as u64);
        if len > SECTOR_LEN_MAX {
            return Err(TargetError::TooLarge {
                op: Op::Write,
                what: self.target.describe(),
                len,
                limit: SECTOR_LEN_MAX,
            });
        }
        // The lender writes one batch after another. For an append-only target, writes are ordered here.
        let early = |q: &mut Queue| !self.target.can.direct_write && q.end < offset && self.failed.get().is_none();
        let mut queue = self.queue.lock();
        self.turn.wait_while_for(&mut queue, early, TURN_TIME);
        let done = self.gather(&mut queue, offset, bytes);
        self.turn.notify_all();
        done.map_err(|e| self.target.error(Op::Write, e))
    }

    fn seal(self: Box<Self>, len: u64) -> Result<(), TargetError> {
        self.flush(Some(len)).map_err(|e| self.target.error(Op::Seal, e))
    }

    fn abandon(mut self: Box<Self>) -> Result<(), TargetError> {
        self.abandoned = true;
        self.close()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if self.abandoned {
            return;
        }
        // The next writer asks how much has arrived.
        let _ = self.flush(None);
        if let Err(e) = Flow::exempt(|| self.close()) {
            tracing::debug!(error = %e, "the lender will close this writer by itself");
        }
    }
}
