//! Time limits for retrying a request after a transient failure.
//!
//! A router takes minutes to restart, and a growing store may throttle for as long. A transfer that has begun waits,
//! because aborting would cost more. Opening a target or asking for its state does not wait.

use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::errors::Op;
use crate::limits::{PAUSE_MS, PAUSE_MS_MAX, PAUSE_MS_MOST, TIMEOUT, TRIES};
use crate::transfer::rate_limit::{Flow, POLL};

tokio::task_local! {
    static OF_TASK: RetryPolicy;
}

/// The retry policy of a request. It is task-local, because the storage library cannot pass it on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryPolicy {
    /// A few tries, and little time for them: it is not known yet whether the server works at all.
    Opening,
    /// A few tries.
    Short,
    /// As long as a router takes to start.
    Long,
}

impl RetryPolicy {
    /// An op's policy.
    pub fn of(op: Op) -> RetryPolicy {
        match op {
            Op::Open | Op::Write | Op::Seal | Op::Read | Op::Remove | Op::PutObject | Op::GetObject => {
                RetryPolicy::Long
            }
            Op::CreateTarget | Op::OpenTarget => RetryPolicy::Opening,
            Op::Abandon | Op::Discard | Op::List | Op::Prove | Op::TakeBack | Op::Ask => RetryPolicy::Short,
        }
    }

    /// The current task's policy.
    pub fn now() -> RetryPolicy {
        OF_TASK.try_with(|p| *p).unwrap_or(RetryPolicy::Short)
    }

    /// Runs work under this policy.
    pub async fn with<T>(self, work: impl Future<Output = T>) -> T {
        OF_TASK.scope(self, work).await
    }
}

/// The backoff between retries to one server.
#[derive(Default)]
pub(crate) struct Backoff {
    clock: Clock,
    /// A request used up the longest timeout, and nothing was answered since: later ones need not wait too.
    away: AtomicBool,
}

impl Backoff {
    /// Starts tracking a new request.
    pub fn begin(&self, timeouts: RetryPolicy) -> RetryState<'_> {
        let pause = Duration::from_millis(PAUSE_MS);
        RetryState { all: self, timeouts, tries: 1, since: None, silence: Duration::ZERO, pause }
    }

    /// The server is responding again.
    pub fn answered(&self) {
        self.away.store(false, Ordering::Relaxed);
    }

    pub async fn wait(&self, time: Duration) {
        match cfg!(test) {
            true => self.clock.skip(time),
            false => tokio::time::sleep(time).await,
        }
    }

    /// Waits by blocking the thread. A stop ends the wait.
    pub fn block(&self, time: Duration) {
        if cfg!(test) {
            return self.clock.skip(time);
        }
        let begun = Instant::now();
        while begun.elapsed() < time && !Flow::current().must_stop() {
            std::thread::sleep(POLL);
        }
    }

    /// Time that a test did not wait.
    #[cfg(test)]
    pub fn skipped(&self) -> Duration {
        self.clock.skipped()
    }
}

/// The retry state of one request.
pub(crate) struct RetryState<'p> {
    all: &'p Backoff,
    pub timeouts: RetryPolicy,
    tries: u32,
    /// When it failed first.
    since: Option<Duration>,
    /// How long it was waited for before that.
    silence: Duration,
    pause: Duration,
}

impl RetryState<'_> {
    /// Records that the last try timed out after this long. That counts as waiting, and uses up a few tries.
    pub fn was_silent(&mut self, time: Duration) {
        if self.since.is_none() {
            self.silence = time;
        }
        self.tries = TRIES;
    }

    /// After a transient failure: how long to wait before the next try; `None` if the retries are used up. The server
    /// may have `asked` for a pause.
    pub fn again(&mut self, asked: Option<Duration>) -> Option<Duration> {
        let wait = asked.unwrap_or_default().max(self.pause);
        let now = self.all.clock.now();
        let waits = now.saturating_sub(*self.since.get_or_insert(now)) + self.silence + wait;
        let patient = self.timeouts == RetryPolicy::Long && !self.all.away.load(Ordering::Relaxed);
        let enough = match patient {
            true => waits > TIMEOUT,
            false => self.tries >= TRIES || wait > Duration::from_millis(PAUSE_MS_MAX),
        };
        if enough {
            self.all.away.fetch_or(patient, Ordering::Relaxed);
            return None;
        }
        self.tries += 1;
        self.pause = (self.pause * 4).min(Duration::from_millis(PAUSE_MS_MOST));
        Some(wait)
    }
}

/// The clock that pauses are counted by. In this crate's own tests it jumps over them.
struct Clock {
    begun: Instant,
    skipped_ms: AtomicU64,
}

impl Default for Clock {
    fn default() -> Self {
        Self { begun: Instant::now(), skipped_ms: AtomicU64::new(0) }
    }
}

impl Clock {
    fn now(&self) -> Duration {
        self.begun.elapsed() + self.skipped()
    }

    fn skip(&self, time: Duration) {
        self.skipped_ms.fetch_add(time.as_millis() as u64, Ordering::Relaxed);
    }

    fn skipped(&self) -> Duration {
        Duration::from_millis(self.skipped_ms.load(Ordering::Relaxed))
    }
}
