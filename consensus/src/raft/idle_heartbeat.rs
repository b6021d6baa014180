//! An idle leader sends heartbeats rarely, and announces that.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use zoneward_base::ids::NodeId;
use zoneward_model::limits::{REST_AFTER_MS, REST_BEAT_MS};

/// The things that stay the same while nothing happens.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct IdleSnapshot {
    pub last_log: Option<u64>,
    pub answering: BTreeSet<NodeId>,
    /// How often a leader was needed.
    pub calls: u64,
}

#[derive(Debug, Default)]
pub(super) struct HeartbeatPace {
    /// The scene, and since when it is unchanged.
    still: Option<(IdleSnapshot, Instant)>,
    beaten: Option<Instant>,
}

impl HeartbeatPace {
    /// True if the leader may idle. `scene` is `None` while it cannot.
    pub fn look(&mut self, scene: Option<IdleSnapshot>) -> bool {
        let since = self.still.take().filter(|(before, _)| Some(before) == scene.as_ref()).map(|(_, since)| since);
        self.still = scene.map(|scene| (scene, since.unwrap_or_else(Instant::now)));
        let rests = since.is_some_and(|since| since.elapsed() >= Duration::from_millis(REST_AFTER_MS));
        if !rests {
            self.beaten = None;
        }
        rests
    }

    /// When the next heartbeat is due; `None` unless idle.
    pub fn next_beat(&self) -> Option<Instant> {
        self.beaten.map(|at| at + Duration::from_millis(REST_BEAT_MS))
    }

    /// True if an idle leader's next heartbeat is due. It then counts as sent.
    pub fn beats(&mut self) -> bool {
        let is_due = self.next_beat().is_none_or(|at| at <= Instant::now());
        self.beaten = if is_due { Some(Instant::now()) } else { self.beaten };
        is_due
    }
}
