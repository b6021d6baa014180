//! Limits on bandwidth and cores, by the time of day.
//!
//! A transfer may run for hours, while the hour and the settings change. So the rates are recomputed each second, and a
//! command beside a daemon asks that for new settings. The target adapters enforce the rates through each handle's
//! [`Flow`]. Their threads serve sockets, so asking for the rates must never wait for the daemon.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_model::records::policy::{Policy, WorkLimit};
use zoneward_targets::{Bandwidth, Flow, TransferRates};

use crate::Authority;
use crate::util::clock::{minute_of_day, now_ms};

/// The interval at which the rates are recomputed during a transfer.
const RATES_EVERY: Duration = Duration::from_secs(1);

/// The limits of one process, shared by all its transfers.
pub struct SpeedLimiter {
    settings: Arc<Mutex<Settings>>,
    bandwidth: Arc<Bandwidth>,
}

struct Settings {
    limits: Vec<WorkLimit>,
    rates: TransferRates,
    updated: Instant,
    /// The daemon that serves the state directory, if this process is its client. `None` also while it is being polled.
    daemon: Option<Weak<dyn Authority>>,
    /// Set when the process ends: no transfer is slowed down any more.
    is_lifted: bool,
}

impl Default for SpeedLimiter {
    fn default() -> Self {
        let settings = Settings {
            limits: Vec::new(),
            rates: TransferRates::default(),
            updated: Instant::now(),
            daemon: None,
            is_lifted: false,
        };
        let settings = Arc::new(Mutex::new(settings));
        let shared = settings.clone();
        Self { settings, bandwidth: Arc::new(Bandwidth::new(move || rates_now(&shared))) }
    }
}

fn limit_now(limits: &[WorkLimit]) -> Option<WorkLimit> {
    if limits.is_empty() {
        return None;
    }
    limit_at(limits, minute_of_day(now_ms(), None))
}

/// The first limit whose window holds this minute of the day.
fn limit_at(limits: &[WorkLimit], minute: u16) -> Option<WorkLimit> {
    limits.iter().find(|l| l.window.holds(minute)).copied()
}

impl Settings {
    fn update_rates(&mut self) {
        self.rates = match limit_now(&self.limits) {
            Some(limit) if !self.is_lifted => {
                TransferRates { upload: limit.upload_bytes_s, download: limit.download_bytes_s }
            }
            _ => TransferRates::default(),
        };
        self.updated = Instant::now();
    }

    fn set(&mut self, policy: &Policy) {
        if self.limits != policy.limits {
            self.limits.clone_from(&policy.limits);
            self.update_rates();
        }
    }
}

fn rates_now(shared: &Arc<Mutex<Settings>>) -> TransferRates {
    let mut settings = shared.lock();
    if settings.updated.elapsed() >= RATES_EVERY {
        settings.update_rates();
        if let Some(daemon) = settings.daemon.take() {
            let shared = shared.clone();
            // The caller may be a thread that serves sockets, and must not wait.
            let asking = std::thread::Builder::new().name("limits".into()).spawn(move || ask_daemon(daemon, &shared));
            crate::util::log::dropped("ask the daemon for the limits", asking);
        }
    }
    settings.rates
}

fn ask_daemon(daemon: Weak<dyn Authority>, settings: &Mutex<Settings>) {
    let Some(state) = daemon.upgrade().map(|daemon| daemon.view()) else { return };
    let mut settings = settings.lock();
    settings.set(&state.policy);
    settings.daemon = Some(daemon);
}

impl SpeedLimiter {
    pub fn set(&self, policy: &Policy) {
        self.settings.lock().set(policy);
    }

    /// Polls a daemon for changed settings, while transfers run.
    pub(crate) fn follow(&self, daemon: &Arc<dyn Authority>) {
        self.settings.lock().daemon = Some(Arc::downgrade(daemon));
    }

    /// A flow under these limits, with a stop signal of its own.
    pub fn flow(&self) -> Flow {
        Flow::new(self.bandwidth.clone())
    }

    /// How many of `cores` work may use now; at least one.
    pub fn threads(&self, cores: usize) -> usize {
        let percent = limit_now(&self.settings.lock().limits).and_then(|l| l.cpu_percent).unwrap_or(100);
        (cores * usize::from(percent) / 100).max(1)
    }

    /// Lifts the limits on bandwidth, because the process ends.
    pub fn open(&self) {
        let mut settings = self.settings.lock();
        settings.is_lifted = true;
        settings.update_rates();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zoneward_model::records::policy::{DAY_MIN, DailyWindow};

    fn limit(from_min: u16, to_min: u16, rate: u64) -> WorkLimit {
        let window = DailyWindow { from_min, to_min };
        WorkLimit { window, upload_bytes_s: Some(rate), download_bytes_s: Some(2 * rate), cpu_percent: Some(30) }
    }

    #[test]
    fn the_first_limit_that_fits_counts() {
        let limits = [limit(480, 1080, 1), limit(0, 1440, 2)];
        assert_eq!(limit_at(&limits, 500), Some(limits[0]));
        assert_eq!(limit_at(&limits, 1080), Some(limits[1]));
        assert_eq!(limit_at(&Policy::default().limits, 500), None);
    }

    #[test]
    fn settings_take_effect_at_once_and_an_end_waits_for_nobody() {
        let pace = SpeedLimiter::default();
        assert_eq!((rates_now(&pace.settings), pace.threads(8)), (TransferRates::default(), 8));
        pace.set(&Policy { limits: vec![limit(0, DAY_MIN, 1)], ..Policy::default() });
        assert_eq!((pace.threads(8), pace.threads(2)), (2, 1));
        assert_eq!(rates_now(&pace.settings), TransferRates { upload: Some(1), download: Some(2) });
        pace.open();
        assert_eq!(rates_now(&pace.settings), TransferRates::default());
    }
}
