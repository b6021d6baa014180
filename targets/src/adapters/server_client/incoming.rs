//! A sector upload to a target server.
//!
//! Bytes are gathered into appends. Several short ones are in flight if the server puts them in order; otherwise it
//! gets one long one at a time. An append stays in memory until the server acknowledges it. After a broken connection
//! or a restart of the server, the client asks for the offset and sends the rest.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::Method;
use parking_lot::{Condvar, Mutex};
use tokio::task::AbortHandle;
use zoneward_base::ids::{CopyId, ZoneAlias};

use super::link::{LinkAnswer, LinkError, LinkRequest, ServerLink, start};
use super::{RemoteServer, SYSTEM, TURN, WRITER, writer_id};
use crate::errors::{Op, TargetError};
use crate::limits::{
    APPEND_LEN_MAX, APPEND_PAUSE_MAX, APPENDS_IN_FLIGHT, LINK_TRIES, REQUEST_TIME, SECTOR_LEN_MAX, SHORT_APPEND_LEN,
    SLOW_APPEND_LEN, TRY_PAUSE, WRITER_HOLD,
};
use crate::protocol::{AHEAD, PARTIAL_UPLOAD, ROOT, ServerDocument, UPLOAD_COMPLETE, UPLOAD_OFFSET};
use crate::target::IncomingSector;
use crate::transfer::net::{BufferPool, Cadence, wait_for_turn};
use crate::transfer::rate_limit::Flow;

/// Tries for an append that timed out.
const SLOW_TRIES: u32 = 2;
/// Appends overlap only while each takes less than this part of the request timeout. On a slow link the server would
/// not wait for earlier ones.
const QUICK_PART: u32 = APPENDS_IN_FLIGHT as u32 + 1;
/// Time to seal a sector, without that of its bytes.
const SEAL_TIME_MIN: Duration = Duration::from_secs(60);
/// Bytes a second at which a server makes a sector durable, at least.
const SEAL_RATE_MIN: u64 = 4 << 20;

pub(super) struct ServerIncoming {
    way: UploadContext,
    offset: u64,
    /// The server lets an append wait for those before it.
    overlaps: bool,
    state: Mutex<UploadState>,
    /// Notified when the end moves, or cannot.
    moved: Condvar,
    signs: Option<AbortHandle>,
}

/// The request context for this sector.
#[derive(Clone)]
struct UploadContext {
    shared: Arc<RemoteServer>,
    path: String,
    what: String,
    writer: String,
    epoch: Option<u64>,
    system: bool,
    /// An append failed after a long time. The server may have found it too slow.
    is_slow: Arc<AtomicBool>,
}

/// Bytes that are written and not yet acknowledged.
#[derive(Default)]
struct UploadState {
    /// Where the next byte belongs.
    end: u64,
    /// Bytes before `end` that are not sent yet.
    gathered: Vec<u8>,
    buffers: BufferPool,
    /// The oldest first.
    in_flight: VecDeque<Append>,
    cadence: Cadence,
    /// The last append was acknowledged quickly.
    quick: bool,
    /// A write failed: the sector cannot be sealed through this handle.
    failed: bool,
    /// The handle is being dropped: nobody waits for long.
    leaving: bool,
    /// Sealed or abandoned: nothing is left to send or release.
    over: bool,
}

/// An append in flight. Its task returns its duration.
struct Append {
    at: u64,
    bytes: Bytes,
    task: SpawnedTask<Result<Duration, AppendFailure>>,
}

/// Why an append was not acknowledged.
enum AppendFailure {
    /// It may be sent again from the offset that the server holds.
    Broken(TargetError),
    Slow(TargetError),
    Refused(TargetError),
}

/// Work on the shared runtime. Dropping this ends it.
struct SpawnedTask<T> {
    result: Receiver<T>,
    handle: AbortHandle,
}

impl<T: Send + 'static> SpawnedTask<T> {
    fn start(work: impl Future<Output = T> + Send + 'static) -> Result<Self, LinkError> {
        let (tell, result) = sync_channel(1);
        Ok(Self { result, handle: start(async move { drop(tell.send(work.await)) })?.abort_handle() })
    }

    fn wait(&self, timeout: Duration) -> Result<T, LinkError> {
        self.result.recv_timeout(timeout).map_err(|_| LinkError::Broken(t!("the append did not finish")))
    }
}

impl<T> Drop for SpawnedTask<T> {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl UploadContext {
    fn ask(&self, method: Method) -> LinkRequest {
        LinkRequest::new(method, self.path.clone()).field(WRITER, self.writer.clone())
    }

    fn link(&self) -> &ServerLink {
        &self.shared.link
    }

    /// Begins or resumes the sector. Returns what the server holds, and whether appends may overlap. Idempotent: the
    /// server recognises the writer.
    async fn begin(&self, op: Op) -> Result<(u64, bool), TargetError> {
        let mut ask = self.ask(Method::PUT).field(UPLOAD_COMPLETE, "?0");
        if let Some(epoch) = self.epoch {
            ask = ask.field(TURN, epoch.to_string());
        }
        if self.system {
            ask = ask.field(SYSTEM, "?1");
        }
        let got = self.link().exchange(ask).await.map_err(|e| e.named(op, &self.what))?;
        if !got.status.is_success() {
            return Err(got.refusal(op, &self.what));
        }
        let offset = got.number(op, &self.what, UPLOAD_OFFSET)?;
        if offset > SECTOR_LEN_MAX {
            return Err(LinkAnswer::misbehaves(
                op,
                &self.what,
                t!("it holds {offset} bytes, more than the maximum sector size"),
            ));
        }
        Ok((offset, got.headers.get(AHEAD).is_some_and(|v| v == "?1")))
    }

    /// Whether this many bytes exceed the free space. A full server may hang up before it has received them all, and
    /// then its refusal is lost.
    async fn no_room(&self, bytes: u64) -> Option<TargetError> {
        let op = Op::Write;
        let what = self.what.clone();
        let got = self.link().exchange(LinkRequest::new(Method::GET, format!("{ROOT}/"))).await.ok()?;
        let document: ServerDocument = got.json(op, &what).ok()?;
        let source = std::io::Error::other(t!("it closed the connection, and has no free space"));
        (document.free_bytes < bytes).then_some(TargetError::Full { op, what, source })
    }

    /// The request for an append. With `complete`, the sector is sealed where it ends.
    fn patch(&self, at: u64, complete: bool) -> LinkRequest {
        let ask = self.ask(Method::PATCH).field("content-type", PARTIAL_UPLOAD).field(UPLOAD_OFFSET, at.to_string());
        ask.field(UPLOAD_COMPLETE, if complete { "?1" } else { "?0" })
    }

    /// Sends one append once. With `ahead`, the server waits for the appends before it.
    async fn append(&self, mut at: u64, mut bytes: Bytes, ahead: bool) -> Result<(), AppendFailure> {
        if self.is_slow.load(Ordering::Relaxed) {
            while !bytes.is_empty() {
                let len = bytes.len().min(SLOW_APPEND_LEN);
                self.append_whole(at, bytes.split_to(len), ahead).await?;
                at += len as u64;
            }
            return Ok(());
        }
        let begun = Instant::now();
        match self.append_whole(at, bytes, ahead).await {
            Err(AppendFailure::Broken(e) | AppendFailure::Refused(e)) if begun.elapsed() >= APPEND_PAUSE_MAX => {
                self.is_slow.store(true, Ordering::Relaxed);
                Err(AppendFailure::Broken(e))
            }
            done => done,
        }
    }

    async fn append_whole(&self, at: u64, bytes: Bytes, ahead: bool) -> Result<(), AppendFailure> {
        let op = Op::Write;
        let end = at + bytes.len() as u64;
        let ask = self.patch(at, false).once().body(bytes);
        let ask = if ahead { ask.field(AHEAD, "?1") } else { ask };
        Err(match self.link().once(&ask).await {
            Ok(got) if got.status.is_success() => {
                let now = got.number(op, &self.what, UPLOAD_OFFSET).map_err(AppendFailure::Refused)?;
                if now == end {
                    return Ok(());
                }
                let how = t!("it holds {now} bytes after an append to {end}");
                AppendFailure::Refused(LinkAnswer::misbehaves(op, &self.what, how))
            }
            Ok(got) => match got.refusal(op, &self.what) {
                // A restarted server does not know its writers.
                e @ (TargetError::Poisoned { .. } | TargetError::Busy { .. }) => AppendFailure::Broken(e),
                e @ TargetError::WrongLength { .. } => AppendFailure::Broken(e),
                e => AppendFailure::Refused(e),
            },
            Err(e @ LinkError::Broken(_)) => AppendFailure::Broken(e.named(op, &self.what)),
            Err(e @ LinkError::Slow(_)) => AppendFailure::Slow(e.named(op, &self.what)),
            Err(e) => AppendFailure::Refused(e.named(op, &self.what)),
        })
    }

    /// After a failure, sends what the server lacks of the appends that were in flight, one at a time.
    async fn recover(&self, mut appends: VecDeque<(u64, Bytes)>, mut failed: AppendFailure) -> Result<(), TargetError> {
        let op = Op::Write;
        let mut acknowledged = appends.front().map_or(0, |(at, _)| *at);
        let end = appends.back().map_or(0, |(at, bytes)| at + bytes.len() as u64);
        let mut held = acknowledged;
        let mut tries = 0;
        let mut slow = 0;
        loop {
            slow += u32::from(matches!(failed, AppendFailure::Slow(_)));
            let error = match failed {
                AppendFailure::Refused(e) => return Err(e),
                // One timeout may be the connection; two mean a slow server.
                AppendFailure::Slow(e) if slow == SLOW_TRIES => return Err(e),
                AppendFailure::Slow(e) | AppendFailure::Broken(e) => e,
            };
            tokio::time::sleep(TRY_PAUSE * (1 << tries)).await;
            tries += 1;
            match self.begin(op).await {
                Ok((now, _)) if now == end => return Ok(()),
                Ok((now, _)) if (acknowledged..end).contains(&now) => {
                    held = now;
                    if let Some(full) = self.no_room(end - now).await {
                        return Err(full);
                    }
                }
                Ok((now, _)) => {
                    let how = t!("it acknowledged {acknowledged} bytes but holds {now}");
                    return Err(LinkAnswer::misbehaves(op, &self.what, how));
                }
                Err(TargetError::Busy { .. } | TargetError::Unreachable { .. }) => {}
                Err(e) => return Err(e),
            }
            if tries == LINK_TRIES {
                return Err(error);
            }
            failed = loop {
                let Some((at, bytes)) = appends.front() else { return Ok(()) };
                let next = at + bytes.len() as u64;
                if held < next
                    && let Err(e) = self.append(held, bytes.slice((held - at) as usize..), false).await
                {
                    break e;
                }
                (held, acknowledged) = (held.max(next), next);
                appends.pop_front();
            };
        }
    }
}

impl ServerIncoming {
    pub fn begin(
        shared: &Arc<RemoteServer>,
        alias: ZoneAlias,
        copy: CopyId,
        epoch: Option<u64>,
        system: bool,
    ) -> Result<Self, TargetError> {
        let way = UploadContext {
            shared: shared.clone(),
            path: format!("{ROOT}/zones/{alias}/incoming/{copy}"),
            what: format!("incoming sector {copy}"),
            writer: writer_id(),
            epoch,
            system,
            is_slow: Arc::default(),
        };
        shared.check_writable(Op::Open, &way.what)?;
        let (offset, overlaps) = wait(&way, {
            let way = way.clone();
            async move { way.begin(Op::Open).await }
        })?;
        let signs = start(signs_of_life(way.clone())).ok().map(|task| task.abort_handle());
        let state = UploadState { end: offset, ..UploadState::default() };
        Ok(Self { way, offset, overlaps, state: Mutex::new(state), moved: Condvar::new(), signs })
    }

    /// Waits until at most `keep` appends are in flight. After a failure none is.
    fn settle(&self, state: &mut UploadState, keep: usize) -> Result<(), TargetError> {
        let timeout = if state.leaving { REQUEST_TIME } else { Duration::MAX };
        let named = |e: LinkError| e.named(Op::Write, &self.way.what);
        while state.in_flight.len() > keep
            && let Some(oldest) = state.in_flight.front()
        {
            let sent = oldest.task.wait(timeout).unwrap_or_else(|e| Err(AppendFailure::Refused(named(e))));
            state.quick = sent.as_ref().is_ok_and(|took| *took < self.way.link().timing().request / QUICK_PART);
            if let Ok(took) = &sent {
                state.cadence.finished(*took);
            }
            if let Err(failed) = sent {
                let way = self.way.clone();
                let appends = state.in_flight.drain(..).map(|a| (a.at, a.bytes)).collect();
                let again = SpawnedTask::start(async move { way.recover(appends, failed).await });
                let done = again.and_then(|task| task.wait(timeout)).map_err(named).flatten();
                state.failed |= done.is_err();
                return done;
            }
            state.in_flight.pop_front();
            if state.quick {
                self.way.is_slow.store(false, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    /// Sends what was gathered, when there is space among the appends in flight.
    fn send(&self, state: &mut UploadState) -> Result<(), TargetError> {
        if state.gathered.is_empty() {
            return Ok(());
        }
        self.settle(state, if self.overlaps && state.quick { APPENDS_IN_FLIGHT - 1 } else { 0 })?;
        let bytes = state.buffers.share(std::mem::replace(&mut state.gathered, state.buffers.take()));
        let at = state.end - bytes.len() as u64;
        let way = self.way.clone();
        let body = bytes.clone();
        let ahead = !state.in_flight.is_empty();
        let now = Instant::now();
        let begun = if ahead { state.cadence.next_start(now, APPENDS_IN_FLIGHT) } else { now };
        let task = SpawnedTask::start(async move {
            if begun > now {
                tokio::time::sleep_until(begun.into()).await;
            }
            way.append(at, body, ahead).await.map(|()| begun.elapsed())
        });
        state.in_flight.push_back(Append { at, bytes, task: task.map_err(|e| e.named(Op::Write, &self.way.what))? });
        Ok(())
    }

    fn flush(&self, state: &mut UploadState) -> Result<(), TargetError> {
        self.send(state)?;
        self.settle(state, 0)
    }

    /// Sends and seals a short sector with one request, if none of it was sent yet. `None`: it needs an append and a
    /// seal. Those also repair or report whatever went wrong here.
    fn seal_whole(&self, state: &mut UploadState, len: u64, time: Duration) -> Option<Result<LinkAnswer, TargetError>> {
        if len == 0 || (state.end, state.gathered.len() as u64) != (len, len) {
            return None;
        }
        let ask = self.way.patch(0, true).once().body(Bytes::copy_from_slice(&state.gathered)).time(time);
        match self.way.link().ask(ask) {
            Ok(got) => got.status.is_success().then_some(Ok(got)),
            Err(LinkError::Broken(_)) => None,
            Err(e) => {
                state.failed = true;
                Some(Err(e.named(Op::Seal, &self.way.what)))
            }
        }
    }

    #[cfg(test)]
    pub fn seal_unheard(&self, len: u64) {
        self.seal_whole(&mut self.state.lock(), len, REQUEST_TIME).unwrap().unwrap();
    }

    fn gather(&self, state: &mut UploadState, mut bytes: &[u8]) -> Result<(), TargetError> {
        let append_len = if self.overlaps { SHORT_APPEND_LEN } else { APPEND_LEN_MAX } as usize;
        while !bytes.is_empty() {
            let space = append_len - state.gathered.len();
            let (now, later) = bytes.split_at(bytes.len().min(space));
            if state.gathered.capacity() < append_len && now.len() + state.gathered.len() > (1 << 16) {
                // Small sectors get small buffers; one that grows gets the whole of it at once.
                state.gathered.reserve(append_len - state.gathered.len());
            }
            state.gathered.extend_from_slice(now);
            state.end += now.len() as u64;
            if state.gathered.len() == append_len {
                self.send(state)?;
            }
            bytes = later;
        }
        Ok(())
    }
}

/// Waits for work that returns target errors.
fn wait<T: Send + 'static>(
    way: &UploadContext,
    work: impl Future<Output = Result<T, TargetError>> + Send + 'static,
) -> Result<T, TargetError> {
    super::run(async move { Ok(work.await) }).map_err(|e| e.named(Op::Open, &way.what))?
}

/// Sends keep-alives while the writer has nothing to send. Ends with its writer, or when the server does not know it.
async fn signs_of_life(way: UploadContext) {
    loop {
        tokio::time::sleep(WRITER_HOLD / 3).await;
        let _ = way.link().once(&way.ask(Method::HEAD)).await;
    }
}

impl IncomingSector for ServerIncoming {
    fn offset(&self) -> u64 {
        self.offset
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        let op = Op::Write;
        let what = || self.way.what.clone();
        let end = offset.saturating_add(bytes.len() as u64);
        if end > SECTOR_LEN_MAX {
            return Err(TargetError::TooLarge { op, what: what(), len: end, limit: SECTOR_LEN_MAX });
        }
        let mut state = wait_for_turn(self.state.lock(), &self.moved, offset, |s| (!s.failed).then_some(s.end));
        if state.failed {
            return Err(TargetError::Poisoned { op, what: what() });
        }
        if offset > state.end {
            return Err(TargetError::NotAtEnd { op, what: what(), offset, end: state.end });
        }
        // A copy has the same bytes whoever makes it: what the server holds already is not sent again.
        let held = (state.end - offset).min(bytes.len() as u64) as usize;
        let done = self.gather(&mut state, bytes.get(held..).unwrap_or_default());
        state.failed |= done.is_err();
        drop(state);
        self.moved.notify_all();
        done
    }

    fn seal(self: Box<Self>, len: u64) -> Result<(), TargetError> {
        let op = Op::Seal;
        let what = self.way.what.clone();
        let mut state = self.state.lock();
        if state.failed {
            return Err(TargetError::Poisoned { op, what });
        }
        let time = self.way.link().timing().seal.min(SEAL_TIME_MIN + Duration::from_secs(len / SEAL_RATE_MIN));
        let got = match self.seal_whole(&mut state, len, time) {
            Some(got) => got,
            None => {
                self.flush(&mut state)?;
                // Idempotent: succeeds if already sealed with this length.
                self.way.shared.ask(op, &what, self.way.patch(len, true).time(time))
            }
        };
        state.over = got.is_ok();
        drop(state);
        let told = got?.number(op, &what, UPLOAD_OFFSET)?;
        if told != len {
            return Err(LinkAnswer::misbehaves(op, &what, t!("it stored {told} bytes instead of {len}")));
        }
        Ok(())
    }

    fn abandon(self: Box<Self>) -> Result<(), TargetError> {
        let mut state = self.state.lock();
        // An append in flight must not arrive after the sector was discarded.
        let _ = self.settle(&mut state, 0);
        state.over = true;
        drop(state);
        self.way.shared.ask(Op::Abandon, &self.way.what, self.way.ask(Method::DELETE)).map(drop)
    }
}

impl Drop for ServerIncoming {
    /// Flushes and releases the sector, so that the next writer resumes where this one ended.
    fn drop(&mut self) {
        if let Some(signs) = self.signs.take() {
            signs.abort();
        }
        let mut state = self.state.lock();
        if state.over {
            return;
        }
        state.leaving = true;
        // Nobody to report to: the next writer asks for the offset.
        let _ = if state.failed { self.settle(&mut state, 0) } else { self.flush(&mut state) };
        let path = format!("{}/hold", self.way.path);
        let ask = LinkRequest::new(Method::DELETE, path).field(WRITER, self.way.writer.clone()).once();
        let _ = Flow::exempt(|| self.way.link().ask(ask.time(Duration::from_secs(5))));
    }
}
