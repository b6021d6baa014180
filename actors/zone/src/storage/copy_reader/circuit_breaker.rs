//! A circuit breaker for unresponsive targets.
//!
//! Each request to such a target costs a timeout, and a restore makes many thousands. So after one slow failure, or
//! many quick ones in a row, the target counts as unresponsive: it is tried last, and for a while not at all. "Not
//! found" is a response and no failure. A disk may fail at one block and read all others, so such errors count only in
//! large numbers.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;
use zoneward_base::message::Text;
use zoneward_sectors::format::sector_reader::{PrefetchGuard, SectorIn};
use zoneward_targets::TargetError;

use super::{chain, says_archived};

/// A request that takes this long to fail trips the breaker.
const SILENCE: Duration = Duration::from_secs(1);
/// Consecutive failures that trip the breaker, however fast they came.
const FAILURES_MAX: u32 = 64;
/// An unresponsive target is skipped for as long as the failed request took, and at least this long.
const PAUSE: Duration = Duration::from_secs(2);

/// Whether to try an unresponsive target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AskPolicy {
    /// For checks and audits, which want to know whether the target answers.
    Always,
    /// For the first attempt, when other copies may do.
    UnlessSilent,
    /// For the last resort, when no other copy did.
    AfterPause,
}

#[derive(Debug, Default)]
pub(super) struct CircuitBreaker {
    /// Consecutive failures without a response.
    failures: AtomicU32,
    is_silent: AtomicBool,
    pause: Mutex<Pause>,
}

#[derive(Debug, Default)]
struct Pause {
    until: Option<Instant>,
    why: Text,
}

impl CircuitBreaker {
    fn pause(&self) -> MutexGuard<'_, Pause> {
        self.pause.lock()
    }

    /// Whether the breaker has tripped, with no response from the target since.
    pub fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }

    /// Sends the request, unless the target is skipped.
    pub fn ask<T>(&self, policy: AskPolicy, question: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if policy == AskPolicy::Always {
            return question();
        }
        if self.is_silent() {
            let pause = self.pause();
            let is_paused = pause.until.is_some_and(|until| until > Instant::now());
            if policy == AskPolicy::UnlessSilent || is_paused {
                return Err(io::Error::other(pause.why.clone()));
            }
        }
        let begun = Instant::now();
        let answer = question();
        match &answer {
            Err(e) if !is_answer(e) => self.failed(e, begun.elapsed()),
            _ => self.answered(),
        }
        answer
    }

    fn failed(&self, e: &io::Error, took: Duration) {
        let failures = self.failures.fetch_add(1, Ordering::Relaxed) + 1;
        let timed_out = took >= SILENCE && !is_bad_block(e);
        if timed_out || failures >= FAILURES_MAX {
            *self.pause() = Pause { until: Some(Instant::now() + took.max(PAUSE)), why: chain(e) };
            self.is_silent.store(true, Ordering::Relaxed);
        }
    }

    fn answered(&self) {
        if self.failures.load(Ordering::Relaxed) > 0 {
            self.failures.store(0, Ordering::Relaxed);
            self.is_silent.store(false, Ordering::Relaxed);
        }
    }
}

/// Whether an error is a proper answer: the file is missing, too short, or archived.
fn is_answer(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) || says_archived(e)
}

/// Whether a disk failed to read one block. That says nothing about the others, however long it tried.
fn is_bad_block(e: &io::Error) -> bool {
    let errno = match e.get_ref().and_then(|e| e.downcast_ref::<TargetError>()) {
        Some(TargetError::Io { source, .. }) => source.raw_os_error(),
        Some(_) => None,
        None => e.raw_os_error(),
    };
    matches!(errno.map(Errno::from_raw_os_error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN))
}

/// An input whose reads pass the circuit breaker of its target.
pub(super) struct BreakerInput<S> {
    pub input: S,
    pub timeouts: Arc<CircuitBreaker>,
    pub policy: AskPolicy,
}

impl<S: SectorIn> SectorIn for BreakerInput<S> {
    fn len(&self) -> io::Result<u64> {
        self.input.len()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.timeouts.ask(self.policy, || self.input.read_at(buf, offset))
    }

    fn is_distant(&self) -> bool {
        self.input.is_distant()
    }

    fn announce(&self, reads: &mut dyn Iterator<Item = Range<u64>>, window: usize) -> PrefetchGuard {
        if self.timeouts.is_silent() { None } else { self.input.announce(reads, window) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fails(p: &CircuitBreaker, policy: AskPolicy, e: io::Error) -> bool {
        let mut asked = false;
        let answer = p.ask(policy, || {
            asked = true;
            Err::<(), _>(e)
        });
        assert!(answer.is_err());
        asked
    }

    #[test]
    fn a_disk_that_cannot_read_some_places_is_asked_for_the_others() {
        let p = CircuitBreaker::default();
        for _ in 0..10 {
            for _ in 1..FAILURES_MAX {
                assert!(fails(&p, AskPolicy::UnlessSilent, Errno::IO.into()));
            }
            assert!(p.ask(AskPolicy::UnlessSilent, || Ok(())).is_ok() && !p.is_silent());
        }
    }

    #[test]
    fn a_target_that_is_gone_is_not_asked_for_each_file() {
        let p = CircuitBreaker::default();
        let asked = (0..100_000).filter(|_| fails(&p, AskPolicy::UnlessSilent, io::Error::other("gone"))).count();
        assert!(asked <= FAILURES_MAX as usize, "{asked}");
        p.pause().until = Some(Instant::now() + Duration::from_secs(3600));
        assert!(!fails(&p, AskPolicy::AfterPause, io::Error::other("gone")), "it is left alone");
        assert!(fails(&p, AskPolicy::Always, io::Error::other("gone")));
        p.pause().until = None;
        assert!(p.ask(AskPolicy::AfterPause, || Ok(())).is_ok());
        assert!(p.ask(AskPolicy::UnlessSilent, || Ok(())).is_ok(), "it answered");
    }

    #[test]
    fn silence_pauses_a_target_at_once_and_a_missing_file_never_does() {
        let p = CircuitBreaker::default();
        for _ in 0..2 * FAILURES_MAX {
            assert!(fails(&p, AskPolicy::UnlessSilent, io::ErrorKind::NotFound.into()));
        }
        assert!(!p.is_silent());
        p.failed(&Errno::IO.into(), SILENCE);
        assert!(!p.is_silent(), "a disk tries for long");
        p.failed(&io::Error::other("no answer"), SILENCE);
        assert!(p.is_silent());
    }
}
