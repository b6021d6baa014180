//! A command's wait for a restarting daemon: its own, or the one voter that it needs. Its requests share the timeouts.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_actors::node::requests::RESTART;
use zoneward_base::message::Text;
use zoneward_ops::text::escape::on_one_line;

use super::client::{ClientError, WAIT};
use crate::output::tell;

/// How long a command looks for its daemon.
pub const LIMIT: Duration = Duration::from_secs(90);
/// A longer wait is explained on standard error.
pub const UNNOTICED: Duration = Duration::from_secs(4);
const LOOK: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub struct ClientTimeouts {
    quiet: bool,
    /// When the daemon was first unreachable, and whether that was reported.
    missed: Mutex<Option<(Instant, bool)>>,
    /// When the voter was first unreachable.
    voter_missed: Mutex<Option<Instant>>,
    /// The command has asked for a quorum. Others can do without it, and wait for no voter.
    pub(super) needs_majority: AtomicBool,
    /// The daemon's silence has been reported.
    told_of_silence: AtomicBool,
}

impl ClientTimeouts {
    pub fn new(quiet: bool) -> Self {
        let needs_majority = false.into();
        let told_of_silence = quiet.into();
        Self { quiet, missed: Mutex::default(), voter_missed: Mutex::default(), needs_majority, told_of_silence }
    }

    /// Reports once that the daemon runs but does not respond.
    pub fn report_silence(&self) {
        if !self.told_of_silence.swap(true, Ordering::Relaxed) {
            let wait = WAIT.as_secs();
            tell(t!("the daemon does not respond; waiting up to {wait} s. zoneward doctor shows how to restart it"));
        }
    }

    /// Waits before the next try. Fails on timeout, or after Ctrl-C.
    pub fn pause(&self) -> Result<(), ClientError> {
        self.miss(Instant::now())?;
        blink()
    }

    /// Whether to ask for a quorum again. The first time it prints `why`, even under `--quiet`: a missing quorum is
    /// always reported at once.
    pub fn waits_for_voter(&self, why: &Text, now: Instant) -> bool {
        let mut missed = self.voter_missed.lock();
        let since = missed.get_or_insert_with(|| {
            tell(t!("{}; waiting up to {} s in case it restarts", on_one_line(why), RESTART.as_secs()));
            now
        });
        now.saturating_duration_since(*since) < RESTART
    }

    /// A quorum has responded, so the voter's next restart gets the full timeout.
    pub fn renew_for_voter(&self) {
        *self.voter_missed.lock() = None;
    }

    fn miss(&self, now: Instant) -> Result<(), ClientError> {
        let mut missed = self.missed.lock();
        let (since, reported) = missed.get_or_insert((now, self.quiet));
        let away = now.saturating_duration_since(*since);
        if away > UNNOTICED && !std::mem::replace(reported, true) {
            tell(t!("waiting up to {} s for the daemon to start", LIMIT.as_secs()));
        }
        if away < LIMIT { Ok(()) } else { Err(ClientError::Gone) }
    }

    /// The daemon responded, so its next restart gets the full timeout.
    pub fn renew(&self) {
        *self.missed.lock() = None;
    }
}

/// The pause between two tries. Fails after Ctrl-C.
pub fn blink() -> Result<(), ClientError> {
    std::thread::sleep(LOOK);
    if zoneward_ops::process::interrupt::is_set() { Err(ClientError::Interrupted) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_a_voter_ends_and_is_not_repeated_until_it_was_heard() {
        let (timeouts, start) = (ClientTimeouts::new(true), Instant::now());
        let waits = |s| timeouts.waits_for_voter(&t!("no answer"), start + Duration::from_secs(s));
        assert_eq!([0, 29, 30, 40].map(waits), [true, true, false, false]);
        timeouts.renew_for_voter();
        assert_eq!([50, 80].map(waits), [true, false]);
    }

    #[test]
    fn one_absence_is_waited_for_once_and_the_next_one_again() {
        let (timeouts, start) = (ClientTimeouts::new(true), Instant::now());
        let waits = |s| timeouts.miss(start + Duration::from_secs(s)).is_ok();
        assert_eq!([0, 89, 90, 91].map(waits), [true, true, false, false]);
        timeouts.renew();
        assert_eq!([100, 189, 190].map(waits), [true, true, false]);
    }
}
