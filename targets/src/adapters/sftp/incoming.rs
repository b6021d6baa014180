//! A sector being uploaded to a directory over SSH.
//!
//! A write returns when its bytes are sent. They stay in memory until the server acknowledges them, and are sent again
//! if their session breaks. The next writer resumes at the file's length, so writes go through the main session, in the
//! order in which they come. Only a sector that is never resumed is spread over several sessions.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use super::connection::give_up;
use super::folder::{Parents, RemoteDisk, RemoteFolder, file_len};
use super::gaps::{self, AcknowledgedWrite};
use super::handles::Handles;
use super::packet::{Attrs, NO_SUCH_FILE, SftpError};
use super::session::{SftpAnswer, SftpSession};
use super::wire::{CREATE, SftpHandle, TRUNCATE, WRITE, unless, wait_all};
use crate::errors::{Op, TargetError};
use crate::limits::{SECTOR_LEN_MAX, SSH_WINDOW};
use crate::target::IncomingSector;
use crate::transfer::net::parts::SectorKey;
use crate::transfer::net::{SectorHold, wait_for_turn};

/// Bytes that go through one session together.
const CHUNK_LEN: usize = 512 << 10;
/// Bytes in flight for each session: its window, and enough to refill it.
pub(super) const IN_FLIGHT: u64 = SSH_WINDOW * 3 / 2;
const LOST: &str = "it lost bytes that it had acknowledged";

pub(super) struct SftpIncoming {
    place: Arc<RemoteFolder>,
    which: SectorKey,
    path: String,
    offset: u64,
    /// The server writes to real files. Others turn a file into one stream: they need its bytes in order, and cannot
    /// resume.
    real_files: bool,
    state: Mutex<SftpUploadState>,
    /// Notified when the end moves, or cannot.
    moved: Condvar,
    _held: SectorHold,
}

#[derive(Default)]
struct SftpUploadState {
    handles: Handles,
    in_flight: VecDeque<Chunk>,
    /// The end of what was written.
    end: u64,
    /// The end of what the server acknowledged.
    acknowledged: u64,
    /// Extra sessions may be used.
    spread: bool,
    /// An extra session was used, so the file did not grow in order.
    scattered: bool,
    /// The acknowledged writes of a sector that may be spread.
    written: Vec<AcknowledgedWrite>,
    /// So many of them came before the last break. The seal reads them back.
    in_doubt: usize,
    /// A write failed: the sector cannot be sealed through this handle.
    failed: bool,
}

struct Chunk {
    offset: u64,
    bytes: Vec<u8>,
    sent: Option<(Arc<SftpSession>, Vec<SftpAnswer<()>>)>,
}

impl SftpUploadState {
    /// Waits for the writes in flight and closes the file, whatever the server answers.
    fn close(&mut self) {
        let writes = self.in_flight.drain(..).filter_map(|chunk| chunk.sent).flat_map(|(_, answers)| answers);
        let closed: Vec<_> = self.handles.take().map(|(s, handle)| s.close(&handle)).collect();
        let _ = wait_all(writes.chain(closed));
    }
}

/// What a seal found.
enum SealOutcome {
    Sealed(Option<u64>),
    SealedBefore(u64),
    Incoming(u64),
    Poisoned,
}

/// The first round trip of a seal.
struct PendingSealRequests<'a> {
    sealed: SftpAnswer<Option<Attrs>>,
    parents: Parents<'a>,
    unsealed: SftpAnswer<Option<Attrs>>,
    /// The file's sync and close in each session.
    synced: Result<Vec<SftpAnswer<()>>, SftpError>,
}

impl SftpIncoming {
    pub fn open(place: &Arc<RemoteFolder>, which: SectorKey) -> Result<Self, TargetError> {
        let op = Op::Open;
        let what = which.incoming();
        let held = SectorHold::take(place.line.url(), which.alias, which.copy);
        let held = held.ok_or_else(|| TargetError::Busy { op, what: what.clone() })?;
        let path = place.incoming(which);
        let mut handles = Handles::default();
        let sealed = place.sector(which);
        let opened = place.line.with(op, &what, |s| {
            let there = s.stat(&path);
            let for_seal = place.parents(s, &sealed);
            place.parents(s, &path).make()?;
            for_seal.make_ahead();
            let found = file_len(there)?;
            let begun = if s.can_sync() { found } else { None };
            if let Some(len) = begun {
                // The last writer may have died between a refused write and its cut-back.
                gaps::cut_at_gap(s, &path, len, IN_FLIGHT + CHUNK_LEN as u64)?;
            }
            let handle = handles.open(s, &path, WRITE | CREATE | if s.can_sync() { 0 } else { TRUNCATE })?;
            Ok((if begun.is_some() { s.stat_open(&handle).wait()?.len } else { 0 }, s.can_sync()))
        });
        let (offset, real_files) = opened.map_err(|e| place.or_full(e))?;
        let state =
            Mutex::new(SftpUploadState { handles, end: offset, acknowledged: offset, ..SftpUploadState::default() });
        Ok(Self { place: place.clone(), which, path, offset, real_files, state, moved: Condvar::new(), _held: held })
    }

    /// The file in the main session. After a break it must still hold what was acknowledged: a server that lost power
    /// has less, and further writes would hide the gap.
    fn main_handle(&self, main: &Arc<SftpSession>, state: &mut SftpUploadState) -> Result<SftpHandle, SftpError> {
        if let Some(handle) = state.handles.get(main) {
            return Ok(handle);
        }
        if state.scattered {
            state.in_doubt = state.written.len();
        }
        let handle = state.handles.open(main, &self.path, WRITE)?;
        if main.stat_open(&handle).wait()?.len < state.acknowledged {
            return Err(SftpError::Nonsense(LOST));
        }
        Ok(handle)
    }

    /// The session for the chunk at `offset`, and the file's handle in it. A small sector stays in one session, where
    /// its seal takes fewer round trips.
    fn route(
        &self,
        main: &Arc<SftpSession>,
        state: &mut SftpUploadState,
        offset: u64,
    ) -> Result<(Arc<SftpSession>, SftpHandle), SftpError> {
        let in_main = self.main_handle(main, state)?;
        if state.spread
            && offset >= SSH_WINDOW
            && let Some(extra) = state.handles.less_busy(&self.place.line, main, &self.path, WRITE)
        {
            state.scattered = true;
            return Ok(extra);
        }
        Ok((main.clone(), in_main))
    }

    /// Sends the chunks not yet in flight, and waits until at most `keep` bytes are in flight.
    fn pump(&self, main: &Arc<SftpSession>, state: &mut SftpUploadState, keep: u64) -> Result<(), SftpError> {
        loop {
            for i in 0..state.in_flight.len() {
                if state.in_flight[i].sent.as_ref().is_none_or(|(session, _)| session.is_broken()) {
                    let offset = state.in_flight[i].offset;
                    let (session, handle) = self.route(main, state, offset)?;
                    let chunk = &mut state.in_flight[i];
                    let answers = session.write(&handle, chunk.offset, &chunk.bytes);
                    chunk.sent = Some((session, answers));
                }
            }
            let in_flight: u64 = state.in_flight.iter().map(|chunk| chunk.bytes.len() as u64).sum();
            if in_flight <= keep {
                return Ok(());
            }
            let Some(oldest) = state.in_flight.front_mut() else { return Ok(()) };
            let Some((session, answers)) = oldest.sent.take() else { continue };
            match wait_all(answers) {
                Ok(()) => {
                    state.acknowledged = state.acknowledged.max(oldest.offset + oldest.bytes.len() as u64);
                    if state.spread {
                        state.written.push(AcknowledgedWrite::new(oldest.offset, &oldest.bytes));
                    }
                    state.in_flight.pop_front();
                }
                Err(e) if Arc::ptr_eq(&session, main) => return Err(e),
                Err(e) => give_up(&session, e),
            }
        }
    }

    /// Like `pump`, but survives disconnects. After a failure nothing is in flight.
    fn flush(&self, op: Op, state: &mut SftpUploadState, keep: u64) -> Result<(), TargetError> {
        if state.in_flight.is_empty() {
            return Ok(());
        }
        let line = &self.place.line;
        let what = self.which.incoming();
        let Err(e) = line.with(op, &what, |main| self.pump(main, state, keep)) else { return Ok(()) };
        let e = self.place.or_full(e);
        state.failed = true;
        state.close();
        if !matches!(e, TargetError::Unreachable { .. }) {
            // A write after the refused one may have succeeded. Nobody may resume past that gap.
            let cut = line.with(Op::Abandon, &what, |s| match file_len(s.stat(&self.path))? {
                Some(len) if len > state.acknowledged => gaps::cut(s, &self.path, state.acknowledged),
                _ => Ok(()),
            });
            if let Err(error) = cut {
                tracing::warn!(%error, "an unfinished sector could not be cut back after a failed write");
            }
        }
        Err(e)
    }

    /// Asks to make the file durable and to close it, in all sessions.
    fn sync(&self, main: &Arc<SftpSession>, state: &mut SftpUploadState) -> Result<Vec<SftpAnswer<()>>, SftpError> {
        // Without a sync there is no reason to open it again.
        let own = if self.real_files { Some(self.main_handle(main, state)?) } else { state.handles.get(main) };
        let own = own.map(|handle| main.sync_and_close(&handle, state.end));
        let extra = state.handles.take().filter(|(s, _)| !Arc::ptr_eq(s, main));
        let extra = extra.flat_map(|(s, handle)| s.sync_and_close(&handle, state.end));
        Ok(own.into_iter().flatten().chain(extra).collect())
    }

    /// Waits until the file is durable. If the server fails to make it so, the file is removed.
    fn wait_durable(
        &self,
        main: &SftpSession,
        synced: Result<Vec<SftpAnswer<()>>, SftpError>,
    ) -> Result<(), SftpError> {
        let synced = wait_all(synced?);
        if let Err(SftpError::Status(..)) = synced {
            // The first error matters more.
            let _ = main.remove(&self.path).wait();
        }
        synced
    }

    fn ask<'a>(&self, s: &'a Arc<SftpSession>, state: &mut SftpUploadState, to: &'a str) -> PendingSealRequests<'a> {
        let sealed = s.stat(to);
        let parents = self.place.parents(s, to);
        let unsealed = s.stat(&self.path);
        PendingSealRequests {
            sealed,
            parents,
            unsealed,
            synced: if state.failed { Ok(Vec::new()) } else { self.sync(s, state) },
        }
    }

    /// The session that carries all writes in flight, if no other one had any. Its sync may follow them without a wait:
    /// a server keeps the order of requests about one file.
    fn only_session(&self, state: &SftpUploadState) -> Option<Arc<SftpSession>> {
        let (session, _) = state.in_flight.front()?.sent.as_ref()?;
        let all = state.in_flight.iter().all(|c| c.sent.as_ref().is_some_and(|(s, _)| Arc::ptr_eq(s, session)));
        (all && self.real_files && !state.scattered && !session.is_broken()).then(|| session.clone())
    }

    fn seal_in(
        &self,
        s: &Arc<SftpSession>,
        state: &mut SftpUploadState,
        asked: PendingSealRequests<'_>,
        len: u64,
    ) -> Result<SealOutcome, SftpError> {
        let to = self.place.sector(self.which);
        let PendingSealRequests { sealed: before, parents, unsealed: early, synced } = asked;
        let durable = self.wait_durable(s, synced);
        parents.make()?;
        // This also finds a seal of our own whose answer was lost.
        if let Some(found) = file_len(before)? {
            if found == len {
                unless(NO_SUCH_FILE, s.remove(&self.path).wait())?;
            }
            return Ok(SealOutcome::SealedBefore(found));
        }
        if state.failed {
            return Ok(SealOutcome::Poisoned);
        }
        durable?;
        // All writes were acknowledged, so a real file had its length before it was closed.
        let written = match file_len(early) {
            Ok(Some(found)) if found == len && self.real_files => found,
            _ => file_len(s.stat(&self.path))?.ok_or(SftpError::Status(NO_SUCH_FILE, String::new()))?,
        };
        if written != len {
            return Ok(SealOutcome::Incoming(written));
        }
        if !gaps::holds(s, &self.path, &state.written[..state.in_doubt])? {
            s.remove(&self.path).wait()?;
            return Err(SftpError::Nonsense(LOST));
        }
        let renamed = s.rename_new(&self.path, &to);
        let after = s.stat(&to);
        let free = s.free(&self.place.root);
        let renamed = renamed.wait();
        let mut after = file_len(after)?;
        // Whoever places the next sector asks for the space.
        if let Some(Ok(free)) = free.map(SftpAnswer::wait) {
            self.place.note(RemoteDisk { real_files: self.real_files, free_bytes: Some(free) });
        }
        if after != Some(len) {
            renamed?;
            // The server may have looked before it renamed.
            after = file_len(s.stat(&to))?;
        }
        Ok(SealOutcome::Sealed(after))
    }
}

impl IncomingSector for SftpIncoming {
    fn offset(&self) -> u64 {
        self.offset
    }

    fn never_resumed(&self) {
        self.state.lock().spread = self.real_files;
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        let op = Op::Write;
        let what = self.which.incoming();
        let end = offset.saturating_add(bytes.len() as u64);
        if end > SECTOR_LEN_MAX {
            return Err(TargetError::TooLarge { op, what, len: end, limit: SECTOR_LEN_MAX });
        }
        let turn = if self.real_files { 0 } else { offset };
        let mut state = wait_for_turn(self.state.lock(), &self.moved, turn, |s| (!s.failed).then_some(s.end));
        if state.failed {
            return Err(TargetError::Poisoned { op, what });
        }
        if turn > state.end {
            return Err(TargetError::NotAtEnd { op, what, offset, end: state.end });
        }
        let sessions = 1 + if state.spread { self.place.line.extra_sessions().len() as u64 } else { 0 };
        let mut sent = Ok(());
        for (bytes, offset) in bytes.chunks(CHUNK_LEN).zip((offset..).step_by(CHUNK_LEN)) {
            state.in_flight.push_back(Chunk { offset, bytes: bytes.to_vec(), sent: None });
            sent = self.flush(op, &mut state, sessions * IN_FLIGHT);
            if sent.is_err() {
                break;
            }
        }
        state.end = state.end.max(end);
        self.moved.notify_all();
        sent
    }

    fn seal(self: Box<Self>, len: u64) -> Result<(), TargetError> {
        let op = Op::Seal;
        let what = self.which.incoming();
        let mut state = self.state.lock();
        let to = self.place.sector(self.which);
        let only = self.only_session(&state);
        let mut ahead = only.as_ref().map(|s| (s, self.ask(s, &mut state, &to)));
        if let Err(e) = self.flush(Op::Write, &mut state, 0) {
            // A disk reports a failed sync only once, so the next writer must not find this file. Report the write's
            // error.
            let _ = ahead.map(|(s, asked)| self.wait_durable(s, asked.synced));
            return Err(e);
        }
        let found = self.place.line.with(op, &what, |s| {
            // After a break the writes were sent again, and need another sync.
            let ahead = ahead.take().filter(|(only, _)| Arc::ptr_eq(only, s));
            let asked = ahead.map_or_else(|| self.ask(s, &mut state, &to), |(_, asked)| asked);
            self.seal_in(s, &mut state, asked, len)
        });
        match found.map_err(|e| self.place.or_full(e))? {
            SealOutcome::Sealed(Some(found)) | SealOutcome::SealedBefore(found) if found == len => Ok(()),
            SealOutcome::Sealed(found) => {
                Err(TargetError::Protocol { op, what, reason: t!("it stored {len} bytes but reports {found:?}") })
            }
            SealOutcome::SealedBefore(found) => {
                Err(TargetError::WrongLength { op, what: self.which.sector(), expected: len, found })
            }
            SealOutcome::Incoming(found) => Err(TargetError::WrongLength { op, what, expected: len, found }),
            SealOutcome::Poisoned => Err(TargetError::Poisoned { op, what }),
        }
    }

    fn abandon(self: Box<Self>) -> Result<(), TargetError> {
        self.state.lock().close();
        self.place.remove(Op::Abandon, &self.which.incoming(), &self.path)
    }
}

impl Drop for SftpIncoming {
    /// Waits for pending writes, so that the next writer resumes where this one ended.
    fn drop(&mut self) {
        let mut state = self.state.lock();
        // Nobody to report to: the next writer asks for the offset.
        let _ = self.flush(Op::Abandon, &mut state, 0);
        state.close();
    }
}
