//! The machine under a node: its wall clock, its release, and the clocks that it has heard since its start.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use zoneward_model::commands::{LEVEL, PREVIOUS_LEVEL};
use zoneward_model::records::time::{ClockAnswer, LocalClocks};

use super::voice::Reporter;
use crate::raft::{Consensus, ZoneClock};

/// The true time at the beginning of a run, in 2033. So a clock can be years behind and still look as if it was set.
pub const START_MS: u64 = 2_000_000_000_000;
/// A daemon's pause between two rounds of chores, and between two rounds of reports.
const CHORES_EVERY: Duration = Duration::from_secs(3);
pub const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// One start of a device.
pub struct Device {
    pub begun: Instant,
    /// How far its wall clock is ahead; below zero if it is behind.
    pub ahead_ms: AtomicI64,
    /// True if it runs the previous release.
    pub old: bool,
    /// Number of the start.
    pub life: u64,
    pub clock: ZoneClock,
}

impl Device {
    pub fn here(&self) -> LocalClocks {
        let steady_ms = self.begun.elapsed().as_millis() as u64;
        LocalClocks {
            wall_ms: (START_MS + steady_ms).saturating_add_signed(self.ahead_ms.load(Ordering::Relaxed)),
            steady_ms,
        }
    }

    /// The time for a command.
    pub fn stamp(&self, node: &Consensus) -> u64 {
        self.clock.stamp(node, self.here())
    }

    fn report(&self) -> ClockAnswer {
        let level = if self.old { PREVIOUS_LEVEL } else { LEVEL };
        ClockAnswer { clock_ms: self.here().wall_ms, level, incarnation: self.life }
    }
}

/// Asks the other nodes for their clocks and releases, as often as a daemon does.
pub async fn hear(voice: Reporter) {
    let Reporter { node, net, device, .. } = &voice;
    let mut asked: Option<Instant> = None;
    loop {
        if asked.is_none_or(|at| at.elapsed() >= POLL_INTERVAL) || device.clock.should_ask(node) {
            let others = node.known().into_keys().filter(|id| *id != voice.me() && net.answers(voice.me(), *id));
            let answers = others.filter_map(|id| Some((id, net.device(id)?.report()))).collect();
            device.clock.hear(&answers, device.here());
            asked = Some(Instant::now());
        }
        sleep(CHORES_EVERY).await;
    }
}
