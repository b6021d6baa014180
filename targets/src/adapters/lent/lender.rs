//! Serves the calls of [`super::LentTarget`] from a target that is open here. Its caller does the authorisation.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use zoneward_base::ids::NodeId;

use super::wire::{LenderCall, LenderError, LenderRequest, answer, unreadable};
use super::{CALL_TIME, PAGE_LEN, READ_LEN_MAX};
use crate::errors::{Op, TargetError};
use crate::limits::OBJECT_LEN_MAX;
use crate::target::{BeginOptions, IncomingSector, Target};

/// Sectors that one node may write at once.
pub(super) const WRITERS_MAX: usize = 16;
/// A writer without a lease is closed after this long without a call.
const IDLE: Duration = Duration::from_secs(600);

/// Holds the sectors that other nodes are writing.
#[derive(Default)]
pub struct Lender {
    writers: Mutex<HashMap<(NodeId, u64), Arc<Writer>>>,
}

struct Writer {
    epoch: Option<u64>,
    offset: u64,
    progress: Mutex<Progress>,
    /// Wakes batches that overtook an earlier one.
    turn: Condvar,
}

struct Progress {
    /// `None` once the sector is sealed or closed.
    incoming: Option<Box<dyn IncomingSector>>,
    next: u64,
    failed: Option<LenderError>,
    used: Instant,
}

fn closed() -> LenderError {
    LenderError::Lost(t!("the node with the target no longer has this sector open, so the upload must be restarted"))
}

impl Lender {
    /// Does what the node `from` asks of a target. Blocks as long as the target does.
    pub fn answer(&self, target: &dyn Target, from: NodeId, call: LenderCall<'_>) -> Result<Vec<u8>, LenderError> {
        let LenderCall { alias, ask, bytes } = call;
        let done = |()| answer((), &[]);
        let read_journal = |id, offset, len| {
            let mut read = vec![0; len];
            target.journals().read(alias, id, offset, &mut read).map(|()| read)
        };
        Ok(match ask {
            LenderRequest::Open { writer, copy, epoch, urgent } => {
                let open = || target.begin(alias, copy, BeginOptions { epoch, urgent, ..BeginOptions::default() });
                answer(self.open((from, writer), epoch, open)?, &[])
            }
            LenderRequest::Write { writer, n, pieces, seal } => {
                let writer = self.writers.lock().get(&(from, writer)).cloned().ok_or_else(closed)?;
                writer.write(n, &pieces, bytes, seal).map(done)?
            }
            LenderRequest::Close { writer, abandon } => {
                let writer = self.writers.lock().remove(&(from, writer));
                let incoming = writer.and_then(|w| w.close());
                if abandon && let Some(incoming) = incoming {
                    incoming.abandon()?;
                }
                done(())
            }
            LenderRequest::Discard { copy } => target.discard_incoming(alias, copy).map(done)?,
            LenderRequest::ListIncoming => answer(target.list_incoming(alias)?, &[]),
            LenderRequest::Len { copy } => answer(target.len(alias, copy)?, &[]),
            LenderRequest::Reader { copy } => answer(target.reader(alias, copy)?.len(), &[]),
            LenderRequest::Read { len, .. } | LenderRequest::ReadJournal { len, .. } if len > READ_LEN_MAX => {
                return Err(unreadable());
            }
            LenderRequest::Read { copy, offset, len } => {
                let mut all = answer((), &[]);
                let head_len = all.len();
                all.resize(head_len + len, 0);
                target.read_at(alias, copy, offset, &mut all[head_len..])?;
                all
            }
            LenderRequest::List { after } => {
                let all = target.list(alias)?;
                let page: Vec<_> = all.sectors.iter().filter(|(copy, _)| Some(*copy) > after).take(PAGE_LEN).collect();
                answer((page, all.foreign), &[])
            }
            LenderRequest::ListZones => answer(target.list_zones()?, &[]),
            LenderRequest::Remove { copy } => target.remove(alias, copy).map(done)?,
            LenderRequest::PutObject { name } => target.put_object(alias, name, bytes).map(done)?,
            LenderRequest::GetObject { name, limit } => {
                answer((), &target.get_object(alias, name, limit.min(OBJECT_LEN_MAX))?)
            }
            LenderRequest::AppendJournal { id, offset } => match target.journals().append(alias, id, offset, bytes) {
                // The call was repeated.
                Err(TargetError::WrongLength { found, .. })
                    if found.checked_sub(offset) == Some(bytes.len() as u64)
                        && read_journal(id, offset, bytes.len())? == bytes =>
                {
                    done(())
                }
                appended => appended.map(done)?,
            },
            LenderRequest::ListJournals => answer(target.journals().lengths(alias)?, &[]),
            LenderRequest::ReadJournal { id, offset, len } => answer((), &read_journal(id, offset, len)?),
            LenderRequest::RemoveJournal { id } => target.journals().delete(alias, id).map(done)?,
            LenderRequest::Reserve => answer(target.upkeep().reserve_is_whole()?, &[]),
            LenderRequest::Mended { sweep } => answer(
                target
                    .upkeep()
                    .parity(alias, if sweep { crate::ParityWork::Sweep } else { crate::ParityWork::Look })?,
                &[],
            ),
            LenderRequest::Protection => answer(target.versioning().protection()?, &[]),
            LenderRequest::Guard { living, purge } => answer(target.versioning().protect(alias, &living, purge)?, &[]),
            LenderRequest::Prove { copy, challenge } => answer(target.upkeep().prove(alias, copy, &challenge)?, &[]),
        })
    }

    /// Returns the bytes that the sector had already.
    fn open(
        &self,
        key: (NodeId, u64),
        epoch: Option<u64>,
        open: impl FnOnce() -> Result<Box<dyn IncomingSector>, TargetError>,
    ) -> Result<u64, TargetError> {
        if let Some(known) = self.writers.lock().get(&key) {
            return Ok(known.offset);
        }
        if self.writers.lock().keys().filter(|(node, _)| *node == key.0).count() >= WRITERS_MAX {
            return Err(TargetError::Throttled { op: Op::Open, what: "one more sector".into(), wait_ms: None });
        }
        let incoming = open()?;
        let offset = incoming.offset();
        let progress = Mutex::new(Progress { incoming: Some(incoming), next: 0, failed: None, used: Instant::now() });
        self.writers.lock().insert(key, Arc::new(Writer { epoch, offset, progress, turn: Condvar::new() }));
        Ok(offset)
    }

    /// Closes abandoned writers. `has_ended` returns whether a lease's epoch is over.
    pub fn sweep(&self, has_ended: impl Fn(u64) -> bool) {
        // A writer that waits for its disk is left for the next time.
        let is_left = |w: &Writer| {
            w.progress.try_lock().is_some_and(|p| w.epoch.map_or_else(|| p.used.elapsed() > IDLE, &has_ended))
        };
        let left: Vec<_> = self.writers.lock().extract_if(|_, w| is_left(w)).collect();
        for (_, writer) in left {
            drop(writer.close());
        }
    }
}

impl Writer {
    /// Writes each batch once, and in order. So an interruption leaves no gap.
    fn write(&self, n: u64, pieces: &[(u64, usize)], bytes: &[u8], seal: Option<u64>) -> Result<(), LenderError> {
        let early = |p: &mut Progress| p.next < n && p.failed.is_none() && p.incoming.is_some();
        let mut p = self.progress.lock();
        if self.turn.wait_while_for(&mut p, early, CALL_TIME).timed_out() {
            return Err(LenderError::Late);
        }
        if n >= p.next && p.failed.is_none() {
            p.failed = p.write(pieces, bytes, seal).err();
            p.next += 1;
            self.turn.notify_all();
        }
        p.used = Instant::now();
        p.failed.as_ref().map_or(Ok(()), |e| Err(e.again()))
    }

    fn close(&self) -> Option<Box<dyn IncomingSector>> {
        let incoming = self.progress.lock().incoming.take();
        self.turn.notify_all();
        incoming
    }
}

impl Progress {
    fn write(&mut self, pieces: &[(u64, usize)], mut bytes: &[u8], seal: Option<u64>) -> Result<(), LenderError> {
        let incoming = self.incoming.as_ref().ok_or_else(closed)?;
        for (offset, len) in pieces {
            let (piece, rest) = bytes.split_at_checked(*len).ok_or_else(unreadable)?;
            incoming.write_at(*offset, piece)?;
            bytes = rest;
        }
        if let Some(len) = seal {
            self.incoming.take().ok_or_else(closed)?.seal(len)?;
        }
        Ok(())
    }
}
