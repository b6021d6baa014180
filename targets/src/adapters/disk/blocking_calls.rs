//! Calls to a file system that may never respond. Each runs on its own thread, which the caller can abandon.
//!
//! A slow call is not a fault: a sync may take minutes. So a call is abandoned only if the file system does not respond
//! to a small probe either. From then on every call fails at once, until the abandoned calls have returned.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

use crate::errors::{Op, TargetError};
use crate::limits::SLOWEST_BYTES_PER_S;
use crate::target::{IncomingSector, TargetReader};

/// The wait before the first probe, and the timeout of each. A disk in a server needs some seconds to spin up.
const WAITS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));
/// A call is abandoned after this many answered probes: an hour.
const QUESTIONS_MAX: usize = 120;
/// Written bytes behind which a probe may have to wait: twice the SSH window.
const QUEUED_LEN_MAX: u64 = 4 << 20;

type LaneResult = Result<Box<dyn Any + Send>, TargetError>;

pub(super) struct DiskLane {
    url: String,
    question: Arc<dyn Fn() + Send + Sync>,
    waits: (Duration, Duration),
    /// Bytes written since the last seal. On a slow link they may still be in flight.
    unsynced: AtomicU64,
    /// The threads of calls that were abandoned.
    stuck: Mutex<Vec<JoinHandle<()>>>,
}

impl DiskLane {
    pub fn new(url: &str, question: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            url: url.to_owned(),
            question: Arc::new(question),
            waits: WAITS,
            unsynced: AtomicU64::new(0),
            stuck: Mutex::default(),
        }
    }

    fn silent(&self, op: Op) -> TargetError {
        TargetError::Unreachable { op, what: self.url.clone(), reason: t!("its file system returns no data") }
    }

    /// Extra time added to a probe's timeout.
    fn queue_time(&self) -> Duration {
        Duration::from_secs(self.unsynced.load(Ordering::Relaxed).min(QUEUED_LEN_MAX) / SLOWEST_BYTES_PER_S)
    }

    fn is_stuck(&self) -> bool {
        let mut stuck = self.stuck.lock();
        stuck.retain(|thread| !thread.is_finished());
        !stuck.is_empty()
    }

    fn spawn(&self, op: Op, work: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, TargetError> {
        Builder::new().name("share".into()).spawn(work).map_err(|e| TargetError::from_io(op, &self.url, e))
    }

    pub fn call<T: Send + 'static>(
        &self,
        op: Op,
        call: impl FnOnce() -> Result<T, TargetError> + Send + 'static,
    ) -> Result<T, TargetError> {
        let answer = self.call_boxed(op, Box::new(move || Ok(Box::new(call()?))))?;
        answer.downcast().map(|answer| *answer).map_err(|_| self.silent(op))
    }

    /// Not generic, or the compiler would build threads and a channel for each kind of call.
    fn call_boxed(&self, op: Op, call: Box<dyn FnOnce() -> LaneResult + Send>) -> LaneResult {
        if self.is_stuck() {
            // The call may own a file, and closing that would hang too.
            self.spawn(op, move || drop(call))?;
            return Err(self.silent(op));
        }
        let (done, result) = sync_channel(0);
        // Without a caller, the result is dropped on this thread.
        let thread = self.spawn(op, move || drop(done.send(call())))?;
        let mut question: Option<JoinHandle<()>> = None;
        let mut overdue = Duration::ZERO;
        for wait in std::iter::once(self.waits.0).chain(std::iter::repeat_n(self.waits.1, QUESTIONS_MAX)) {
            match result.recv_timeout(wait) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Disconnected) => {
                    return thread
                        .join()
                        .map_or_else(|panic| std::panic::resume_unwind(panic), |()| Err(self.silent(op)));
                }
                Err(RecvTimeoutError::Timeout) if question.as_ref().is_some_and(|asked| !asked.is_finished()) => {
                    overdue += wait;
                    if overdue > self.queue_time() {
                        break;
                    }
                    continue;
                }
                Err(RecvTimeoutError::Timeout) => overdue = Duration::ZERO,
            }
            let ask = self.question.clone();
            question = Some(self.spawn(op, move || ask())?);
        }
        self.stuck.lock().push(thread);
        Err(self.silent(op))
    }
}

pub(super) struct LanedSector<T: ?Sized + Send + Sync + 'static> {
    lane: Arc<DiskLane>,
    /// `None` once it was handed to its last call.
    open: Option<Arc<Box<T>>>,
}

impl<T: ?Sized + Send + Sync + 'static> LanedSector<T> {
    pub fn new(lane: &Arc<DiskLane>, open: Box<T>) -> Self {
        Self { lane: lane.clone(), open: Some(Arc::new(open)) }
    }

    fn call<V: Send + 'static>(
        &self,
        op: Op,
        call: impl FnOnce(&T) -> Result<V, TargetError> + Send + 'static,
    ) -> Result<V, TargetError> {
        let open = self.open.clone().ok_or_else(|| self.lane.silent(op))?;
        self.lane.call(op, move || call(&open))
    }

    /// The last call. It fails while a call that was abandoned still has the sector.
    fn end(
        &mut self,
        op: Op,
        call: impl FnOnce(Box<T>) -> Result<(), TargetError> + Send + 'static,
    ) -> Result<(), TargetError> {
        let open = self.open.take().and_then(Arc::into_inner).ok_or_else(|| self.lane.silent(op))?;
        self.lane.call(op, move || call(open))
    }
}

impl<T: ?Sized + Send + Sync + 'static> Drop for LanedSector<T> {
    fn drop(&mut self) {
        // A file that cannot be closed now is closed when its file system answers again.
        let _ = self.end(Op::Abandon, |_| Ok(()));
    }
}

impl IncomingSector for LanedSector<dyn IncomingSector> {
    fn offset(&self) -> u64 {
        self.open.as_ref().map_or(0, |open| open.offset())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError> {
        self.lane.unsynced.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        let bytes = bytes.to_vec();
        self.call(Op::Write, move |open| open.write_at(offset, &bytes))
    }

    fn seal(mut self: Box<Self>, len: u64) -> Result<(), TargetError> {
        self.end(Op::Seal, move |open| open.seal(len))?;
        self.lane.unsynced.store(0, Ordering::Relaxed);
        Ok(())
    }

    fn abandon(mut self: Box<Self>) -> Result<(), TargetError> {
        self.end(Op::Abandon, |open| open.abandon())
    }
}

impl TargetReader for LanedSector<dyn TargetReader> {
    fn len(&self) -> u64 {
        self.open.as_ref().map_or(0, |open| open.len())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        let mut own = vec![0; buf.len()];
        buf.copy_from_slice(&self.call(Op::Read, move |open| open.read_at(&mut own, offset).map(|()| own))?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::RwLock;
    use std::sync::mpsc::channel;

    use super::*;

    fn lane(answer_within: Duration, question: impl Fn() + Send + Sync + 'static) -> DiskLane {
        DiskLane { waits: (Duration::from_millis(1), answer_within), ..DiskLane::new("file:///share", question) }
    }

    #[test]
    fn a_slow_call_goes_on_while_the_file_system_answers() {
        let (asked, questions) = channel();
        let lane = lane(Duration::from_secs(60), move || asked.send(()).unwrap());
        assert!(lane.call(Op::Seal, move || Ok(questions.recv().is_ok())).unwrap());
    }

    #[test]
    fn after_a_call_that_hangs_none_is_made_until_it_returns() {
        let server = Arc::new(RwLock::new(()));
        let reach = || {
            let server = server.clone();
            move || drop(server.read())
        };
        let (lane, stopped, call) = (lane(Duration::from_millis(20), reach()), server.write(), reach());
        let hangs = move || {
            call();
            Ok(())
        };
        assert!(matches!(lane.call(Op::Write, hangs), Err(TargetError::Unreachable { .. })));
        assert!(matches!(lane.call(Op::List, || Ok(())), Err(TargetError::Unreachable { .. })));
        drop(stopped);
        while lane.is_stuck() {
            std::thread::yield_now();
        }
        let patient = DiskLane { waits: WAITS, ..lane };
        assert_eq!(patient.call(Op::List, || Ok(7)).unwrap(), 7);
    }
}
