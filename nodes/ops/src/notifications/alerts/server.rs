//! The rounds of a target server. It alerts its operator to accounts that have gone silent: a destroyed site cannot
//! report itself.

use std::error::Error;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use tracing::warn;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_targets::server::TargetServer;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::{again, chain};

use super::clock::AlertClock;
use super::message::AlertSender;
use super::notifier::{ROUND_MS, SHORTEST_MS};
use super::round;
use crate::health::issues::{HealthIssue, HealthIssueKind, Subject};
use crate::notifications::channels::delivery_state::DeliveryFile;

pub struct ServerNotifier {
    shelf: DeliveryFile,
    host: String,
    silent_ms: u64,
    day_ms: u64,
    next: Instant,
}

impl ServerNotifier {
    pub fn new(shelf: DeliveryFile, host: String, silent_days: u32, day_ms: u64) -> Self {
        Self { shelf, host, silent_ms: u64::from(silent_days) * DAY_MS, day_ms, next: Instant::now() }
    }

    /// Runs a round if one is due.
    pub fn look(&mut self, server: &TargetServer, stop: &AtomicBool) {
        if Instant::now() < self.next {
            return;
        }
        let clock = AlertClock { day_ms: self.day_ms, ..AlertClock::at(now_ms()) };
        if let Err(error) = self.round(server, &clock, stop).map_err(|e| chain(&*e))
            && again("notices", &error).is_some()
        {
            warn!(%error, "this server cannot send notices");
        }
        self.next = Instant::now() + Duration::from_millis(clock.span(ROUND_MS).max(SHORTEST_MS.0));
    }

    fn round(&self, server: &TargetServer, clock: &AlertClock, stop: &AtomicBool) -> Result<(), Box<dyn Error>> {
        if self.shelf.read()?.live().next().is_none() {
            return Ok(());
        }
        let accounts = server.last_stored()?;
        let silent = |(account, ms): (&String, &u64)| {
            let kind =
                HealthIssueKind::AccountSilent { account: account.clone(), age_ms: clock.now_ms.saturating_sub(*ms) };
            clock.passed(*ms, self.silent_ms).then(|| HealthIssue::new(kind, Subject::Zone).part(account).since(*ms))
        };
        let troubles: Vec<_> = accounts.iter().filter_map(silent).collect();
        // A channel that fails is in the log.
        round::alone(
            &self.shelf,
            AlertSender::Server { host: &self.host, accounts: &accounts },
            &troubles,
            clock,
            stop,
        )?;
        Ok(())
    }
}
