//! A target that another process has open and lends to this one. [`LentTarget`] asks, a [`Lender`] answers, and a
//! [`LenderConnection`] carries the bytes between them. Every call may be repeated.

mod call_len;
mod incoming;
mod lender;
#[cfg(test)]
mod tests;
mod wire;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use serde::de::DeserializeOwned;
use zoneward_base::ids::{CopyId, Digest, TargetId, ZoneAlias};
use zoneward_base::message::Text;

use self::call_len::CallLen;
use crate::errors::{Op, TargetError};
use crate::journal;
use crate::limits::NAMES_MAX;
use crate::protocol::Challenge;
use crate::target::{
    BeginOptions, Capabilities, Connection, IncomingSector, JournalSupport, Journals, ObjectName, ParityWork,
    Protection, ProtectionReport, ReadAccess, RepairedFile, SectorListing, Target, TargetReader, Upkeep, Versioning,
    in_range, object_fits,
};
use crate::transfer::rate_limit::{Flow, FlowStopped, TransferDirection};

pub use lender::Lender;
pub use wire::{LenderCall, LenderError, LenderRequest};

/// The timeout of one call.
pub const CALL_TIME: Duration = Duration::from_secs(45);
/// Bytes of one read: a segment with its tag fits.
const READ_LEN_MAX: usize = (1 << 20) + 4096;
/// Reads in flight: enough for 200 MB/s at 20 ms.
const READS_MAX: usize = 4;
/// Under an upload limit, so many calls share the bytes of a second.
const LIMITED_CALLS_PER_S: u64 = 10;
/// Sectors in one page of a listing.
const PAGE_LEN: usize = if cfg!(test) { 7 } else { crate::limits::PAGE_LEN };

pub trait LenderConnection: Send + Sync {
    /// Sends the parts of a call, and returns the lender's answer. It may abort with [`LenderError::Late`] when the
    /// current [`Flow`] is interrupted.
    fn call(&self, call: &[Bytes]) -> Result<Vec<u8>, LenderError>;
}

/// A target that is used through another node.
#[derive(Clone)]
pub struct LentTarget {
    id: TargetId,
    url: String,
    device: String,
    can: Capabilities,
    line: Arc<dyn LenderConnection>,
    reads: Arc<Reads>,
    read_len: Arc<CallLen>,
    write_len: Arc<CallLen>,
}

#[derive(Default)]
struct Reads {
    under_way: Mutex<usize>,
    ended: Condvar,
}

impl Reads {
    fn in_turn<T>(&self, read: impl FnOnce() -> T) -> T {
        let mut count = self.under_way.lock();
        self.ended.wait_while(&mut count, |count| *count == READS_MAX);
        *count += 1;
        drop(count);
        let result = read();
        *self.under_way.lock() -= 1;
        self.ended.notify_one();
        result
    }
}

impl From<FlowStopped> for LenderError {
    fn from(stopped: FlowStopped) -> Self {
        Self::Lost(Text::of(&stopped))
    }
}

impl LentTarget {
    /// Sends nothing yet. `can` is the target's capabilities when `device` last checked it.
    pub fn new(id: TargetId, url: &str, device: &str, can: Capabilities, line: Arc<dyn LenderConnection>) -> Self {
        let read_len = Arc::new(CallLen::for_url(url, READ_LEN_MAX));
        let write_len = Arc::new(CallLen::for_url(url, incoming::BATCH_LEN));
        Self {
            id,
            url: url.to_owned(),
            device: device.to_owned(),
            can,
            line,
            reads: Arc::default(),
            read_len,
            write_len,
        }
    }

    /// Bytes of content for the next call that writes.
    fn batch_len(&self) -> usize {
        let fitting = self.write_len.get();
        match Flow::current().rate(TransferDirection::Up) {
            Some(rate) => (rate / LIMITED_CALLS_PER_S).clamp(call_len::LEN_MIN as u64, fitting as u64) as usize,
            None => fitting,
        }
    }

    fn call<T: DeserializeOwned>(&self, call: &[Bytes]) -> Result<(T, Bytes), LenderError> {
        if Flow::current().is_interrupted() {
            return Err(FlowStopped.into());
        }
        wire::read_answer(self.line.call(call)?)
    }

    fn error(&self, op: Op, failed: LenderError) -> TargetError {
        let reason = match failed {
            LenderError::Target(e) => return e.on(&self.device),
            LenderError::Late => t!("{} or the connection to it is too slow", self.device),
            LenderError::Lost(why) => why,
        };
        TargetError::Unreachable { op, what: self.describe(), reason }
    }

    /// One call with bytes in both directions. Retried once on timeout: a disk may have been asleep.
    fn exchange<T: DeserializeOwned>(&self, op: Op, call: &LenderCall<'_>) -> Result<(T, Bytes), TargetError> {
        let call = [call.to_bytes().into()];
        let once = || self.call(&call);
        once().or_else(|e| if matches!(e, LenderError::Late) { once() } else { Err(e) }).map_err(|e| self.error(op, e))
    }

    fn ask<T: DeserializeOwned>(&self, op: Op, alias: ZoneAlias, ask: LenderRequest) -> Result<T, TargetError> {
        Ok(self.exchange(op, &LenderCall { alias, ask, bytes: &[] })?.0)
    }

    fn fetch(&self, op: Op, alias: ZoneAlias, ask: LenderRequest) -> Result<Bytes, TargetError> {
        Ok(self.exchange::<()>(op, &LenderCall { alias, ask, bytes: &[] })?.1)
    }

    /// Reads in as many calls as it takes.
    fn fill(
        &self,
        what: &str,
        alias: ZoneAlias,
        mut buf: &mut [u8],
        mut offset: u64,
        ask: impl Fn(u64, usize) -> LenderRequest,
    ) -> Result<(), TargetError> {
        let mut was_late = false;
        while !buf.is_empty() {
            let (len, answer) = self.reads.in_turn(|| {
                let len = buf.len().min(self.read_len.get());
                let begun = Instant::now();
                let answer =
                    self.call::<()>(&[LenderCall { alias, ask: ask(offset, len), bytes: &[] }.to_bytes().into()]);
                self.read_len.note(len, begun.elapsed());
                (len, answer)
            });
            let bytes = match answer {
                Ok(((), bytes)) => bytes,
                // The next call is shorter.
                Err(LenderError::Late) if !was_late => {
                    was_late = true;
                    continue;
                }
                Err(e) => return Err(self.error(Op::Read, e)),
            };
            let (part, rest) = buf.split_at_mut(len);
            if bytes.len() != part.len() {
                let reason = t!("received {} bytes instead of {}", bytes.len(), part.len());
                return Err(TargetError::Protocol { op: Op::Read, what: what.to_owned(), reason });
            }
            part.copy_from_slice(&bytes);
            offset += part.len() as u64;
            buf = rest;
            was_late = false;
        }
        Ok(())
    }
}

impl Target for LentTarget {
    fn id(&self) -> TargetId {
        self.id
    }

    fn describe(&self) -> String {
        format!("{} through {}", self.url, self.device)
    }

    fn capabilities(&self) -> Capabilities {
        self.can
    }

    fn begin(&self, alias: ZoneAlias, copy: CopyId, how: BeginOptions) -> Result<Box<dyn IncomingSector>, TargetError> {
        incoming::open(self, alias, copy, how.epoch, how.urgent)
    }

    fn discard_incoming(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        self.ask(Op::Discard, alias, LenderRequest::Discard { copy })
    }

    fn list_incoming(&self, alias: ZoneAlias) -> Result<Vec<CopyId>, TargetError> {
        self.ask(Op::List, alias, LenderRequest::ListIncoming)
    }

    fn len(&self, alias: ZoneAlias, copy: CopyId) -> Result<Option<u64>, TargetError> {
        self.ask(Op::Read, alias, LenderRequest::Len { copy })
    }

    fn reader(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn TargetReader>, TargetError> {
        let len = self.ask(Op::Read, alias, LenderRequest::Reader { copy })?;
        Ok(Box::new(Reader { target: self.clone(), alias, copy, len }))
    }

    fn list(&self, alias: ZoneAlias) -> Result<SectorListing, TargetError> {
        let mut sectors: Vec<(CopyId, u64)> = Vec::new();
        while sectors.len() <= NAMES_MAX {
            let after = sectors.last().map(|(copy, _)| *copy);
            let (page, foreign): (Vec<(CopyId, u64)>, u64) =
                self.ask(Op::List, alias, LenderRequest::List { after })?;
            sectors.extend(&page);
            if page.len() < PAGE_LEN {
                return Ok(SectorListing { sectors, foreign });
            }
        }
        let len = sectors.len() as u64;
        let limit = NAMES_MAX as u64;
        Err(TargetError::TooLarge { op: Op::List, what: self.describe(), len, limit })
    }

    fn list_zones(&self) -> Result<Vec<ZoneAlias>, TargetError> {
        self.ask(Op::List, ZoneAlias::default(), LenderRequest::ListZones)
    }

    fn remove(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        self.ask(Op::Remove, alias, LenderRequest::Remove { copy })
    }

    fn put_object(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError> {
        object_fits(name.file_name(), bytes.len() as u64)?;
        self.exchange::<()>(Op::PutObject, &LenderCall { alias, ask: LenderRequest::PutObject { name }, bytes })
            .map(drop)
    }

    fn get_object(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<u8>, TargetError> {
        self.fetch(Op::GetObject, alias, LenderRequest::GetObject { name, limit }).map(Vec::from)
    }

    fn journals(&self) -> &dyn Journals {
        self
    }

    fn upkeep(&self) -> &dyn Upkeep {
        self
    }

    fn versioning(&self) -> &dyn Versioning {
        self
    }

    fn connection(&self) -> &dyn Connection {
        self
    }
}

impl Journals for LentTarget {
    fn support(&self) -> JournalSupport {
        self.can.journals
    }

    fn append(&self, alias: ZoneAlias, id: CopyId, mut offset: u64, mut bytes: &[u8]) -> Result<(), TargetError> {
        journal::append_fits(id, bytes)?;
        while !bytes.is_empty() {
            let (piece, rest) = bytes.split_at(bytes.len().min(self.batch_len()));
            Flow::current().wait_to_send(piece.len()).map_err(|e| self.error(Op::Write, e.into()))?;
            let begun = Instant::now();
            self.exchange::<()>(
                Op::Write,
                &LenderCall { alias, ask: LenderRequest::AppendJournal { id, offset }, bytes: piece },
            )?;
            self.write_len.note(piece.len(), begun.elapsed());
            offset = offset.saturating_add(piece.len() as u64);
            bytes = rest;
        }
        Ok(())
    }

    fn lengths(&self, alias: ZoneAlias) -> Result<Vec<(CopyId, u64)>, TargetError> {
        self.ask(Op::List, alias, LenderRequest::ListJournals)
    }

    fn read(&self, alias: ZoneAlias, id: CopyId, offset: u64, buf: &mut [u8]) -> Result<(), TargetError> {
        self.fill(&journal::subject(id), alias, buf, offset, |offset, len| LenderRequest::ReadJournal {
            id,
            offset,
            len,
        })
    }

    fn delete(&self, alias: ZoneAlias, id: CopyId) -> Result<(), TargetError> {
        self.ask(Op::Remove, alias, LenderRequest::RemoveJournal { id })
    }
}

impl Upkeep for LentTarget {
    fn parity(&self, alias: ZoneAlias, work: ParityWork) -> Result<Vec<RepairedFile>, TargetError> {
        match work {
            ParityWork::Protect { .. } => Ok(Vec::new()),
            _ => self.ask(Op::Ask, alias, LenderRequest::Mended { sweep: work == ParityWork::Sweep }),
        }
    }

    fn reserve_is_whole(&self) -> Result<bool, TargetError> {
        self.ask(Op::Read, ZoneAlias::default(), LenderRequest::Reserve)
    }

    fn prove(&self, alias: ZoneAlias, copy: CopyId, challenge: &Challenge) -> Result<Option<Digest>, TargetError> {
        self.ask(Op::Prove, alias, LenderRequest::Prove { copy, challenge: challenge.clone() })
    }
}

impl Versioning for LentTarget {
    fn protection(&self) -> Result<Protection, TargetError> {
        self.ask(Op::Ask, ZoneAlias::default(), LenderRequest::Protection)
    }

    fn protect(
        &self,
        alias: ZoneAlias,
        living: &BTreeSet<CopyId>,
        purge: bool,
    ) -> Result<ProtectionReport, TargetError> {
        // The list may be long, and a target without versions hides nothing.
        if self.protection()?.versions == Some(false) {
            return Ok(ProtectionReport::default());
        }
        self.ask(Op::Ask, alias, LenderRequest::Guard { living: living.clone(), purge })
    }
}

impl Connection for LentTarget {
    fn through(&self) -> Option<&str> {
        Some(&self.device)
    }
}

/// The lender keeps nothing for a reader. So reading goes on after a restart, or through another lender.
struct Reader {
    target: LentTarget,
    alias: ZoneAlias,
    copy: CopyId,
    len: u64,
}

impl TargetReader for Reader {
    fn len(&self) -> u64 {
        self.len
    }

    fn access(&self) -> ReadAccess {
        ReadAccess::Ranges
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        let what = format!("sector {} on {}", self.copy, self.target.describe());
        in_range(&what, offset, buf.len() as u64, self.len)?;
        self.target.fill(&what, self.alias, buf, offset, |offset, len| LenderRequest::Read {
            copy: self.copy,
            offset,
            len,
        })
    }
}
