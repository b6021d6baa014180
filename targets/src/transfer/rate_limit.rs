//! Rate limits and cancellation for the content that goes to and from targets.
//!
//! An adapter buffers many MiB, so a limit on its input leaves bursts on the wire, and a stop waits for the buffers.
//! Both must act where the bytes leave. But one open target serves many steps, and each step stops separately.
//!
//! So a step uses its targets through [`Flow::govern`], which makes its flow current during each call that moves
//! content. An adapter asks [`Flow::current`] before it sends a piece, and hands the flow to the tasks that it starts.
//! Without a current flow nothing is limited: that keeps listings and heads out of the queue.

mod bandwidth;
mod governed;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

pub(crate) use bandwidth::TransferDirection;
pub use bandwidth::{Bandwidth, TransferRates};
pub(crate) use governed::{GovernedIncoming, GovernedReader, PacedFile, read_paced};

use parking_lot::{Mutex, MutexGuard};
use zoneward_base::message::{Text, messages};

use crate::errors::{Op, TargetError};

/// How often a waiting transfer looks at its stop flag and at the limits.
pub(crate) const POLL: Duration = Duration::from_millis(200);
/// A transfer continues this long after a stop. On a fast link it ends by then, and nothing is sent twice.
const GRACE: Duration = Duration::from_secs(1);

tokio::task_local! {
    static CURRENT: Flow;
}

/// The limits and the stop flag of some transfers. The default has neither.
#[derive(Clone, Default)]
pub struct Flow {
    shared: Option<Arc<Shared>>,
    /// A download that began without a limit. It ends when one comes, and is repeated in pieces.
    yields_to_limit: bool,
}

struct Shared {
    bandwidth: Arc<Bandwidth>,
    stop: Mutex<Stop>,
}

#[derive(Default)]
struct Stop {
    flag: Arc<AtomicBool>,
    noticed: Option<Instant>,
    has_cut: bool,
}

#[messages]
#[derive(Debug, thiserror::Error)]
#[error("the transfer was stopped")]
pub(crate) struct FlowStopped;

impl FlowStopped {
    /// Callers treat it as a disconnect: the target is not to blame, and the sector can be resumed.
    pub fn named(self, op: Op, what: &str) -> TargetError {
        TargetError::Unreachable { op, what: what.to_owned(), reason: Text::of(&self) }
    }
}

impl Flow {
    pub fn new(bandwidth: Arc<Bandwidth>) -> Self {
        Self { shared: Some(Arc::new(Shared { bandwidth, stop: Mutex::default() })), yields_to_limit: false }
    }

    /// The flow of the call that this thread or task works for.
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    fn stop(&self) -> Option<MutexGuard<'_, Stop>> {
        Some(self.shared.as_ref()?.stop.lock())
    }

    /// Transfers fail soon after this flag is set. Returns the flag that counted so far.
    pub fn stop_on(&self, flag: Arc<AtomicBool>) -> Arc<AtomicBool> {
        let Some(mut stop) = self.stop() else { return Arc::default() };
        std::mem::replace(&mut *stop, Stop { flag, noticed: None, has_cut: false }).flag
    }

    /// Whether the present flag has made a transfer fail.
    pub fn was_cut(&self) -> bool {
        self.stop().is_some_and(|stop| stop.has_cut)
    }

    /// Whether the asking transfer must fail now.
    pub(crate) fn must_stop(&self) -> bool {
        let Some(mut stop) = self.stop() else { return false };
        if stop.flag.load(Ordering::Relaxed) {
            stop.has_cut = stop.noticed.get_or_insert_with(Instant::now).elapsed() >= GRACE;
        }
        stop.has_cut
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.must_stop() || (self.yields_to_limit && self.rate(TransferDirection::Down).is_some())
    }

    /// Ends when a request in flight must be dropped.
    pub async fn interrupted(&self) {
        if self.shared.is_none() {
            return std::future::pending().await;
        }
        while !self.is_interrupted() {
            tokio::time::sleep(POLL).await;
        }
    }

    /// Runs a request, unless it is interrupted first.
    pub(crate) async fn run<T>(&self, request: impl Future<Output = T>) -> Result<T, FlowStopped> {
        tokio::select! {
            biased;
            () = self.interrupted() => Err(FlowStopped),
            done = request => Ok(done),
        }
    }

    /// Makes this the current flow during a blocking call, unless there is one.
    pub(crate) fn enter<T>(&self, call: impl FnOnce() -> T) -> T {
        if self.gives_way() { call() } else { CURRENT.sync_scope(self.clone(), call) }
    }

    fn gives_way(&self) -> bool {
        self.shared.is_none() || Self::current().shared.is_some()
    }

    /// Makes a cleanup call, which must work after a stop too.
    pub(crate) fn exempt<T>(call: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(Self::default(), call)
    }

    /// Hands the current flow to a task that is about to be spawned.
    pub(crate) fn inherit<F: Future>(task: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(Self::current(), task)
    }

    /// `None` outside of any flow.
    pub(crate) fn rates(&self) -> Option<TransferRates> {
        Some((self.shared.as_ref()?.bandwidth.rates)())
    }

    /// Runs an upload that another program paces. Its bytes still take their turns, so that all uploads share the
    /// limit.
    pub(crate) async fn delegate<T, E>(
        &self,
        mut len: usize,
        upload: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let turns = async {
            while len > 0 {
                len -= self.clone().next_frame(len).await;
            }
            Ok(())
        };
        let (done, ()) = futures_util::future::try_join(CURRENT.scope(Self::default(), upload), turns).await?;
        Ok(done)
    }

    /// Bytes a second; `None` without a limit.
    pub(crate) fn rate(&self, direction: TransferDirection) -> Option<u64> {
        self.shared.as_ref()?.bandwidth.rate(direction)
    }

    /// Blocks until the next piece of `wanted` bytes may pass, and returns its length.
    pub(crate) fn next_piece(&self, direction: TransferDirection, wanted: usize) -> Result<usize, FlowStopped> {
        let Some(shared) = &self.shared else { return Ok(wanted) };
        let Some(slot) = shared.bandwidth.reserve(direction, wanted, Instant::now()) else { return Ok(wanted) };
        while !self.must_stop() {
            match shared.bandwidth.time_until(&slot, Instant::now()) {
                Some(wait) => std::thread::sleep(wait.min(POLL)),
                None => return Ok(slot.len),
            }
        }
        Err(FlowStopped)
    }

    /// Blocks until a message of this length may be sent.
    pub(crate) fn wait_to_send(&self, mut len: usize) -> Result<(), FlowStopped> {
        while len > 0 {
            len -= self.next_piece(TransferDirection::Up, len)?;
        }
        Ok(())
    }

    /// Like [`Self::next_piece`], for an upload within [`Self::run`].
    pub(crate) async fn next_frame(self, wanted: usize) -> usize {
        let Some(shared) = &self.shared else { return wanted };
        let Some(slot) = shared.bandwidth.reserve(TransferDirection::Up, wanted, Instant::now()) else { return wanted };
        while let Some(wait) = shared.bandwidth.time_until(&slot, Instant::now()) {
            tokio::time::sleep(wait.min(POLL)).await;
        }
        slot.len
    }
}
