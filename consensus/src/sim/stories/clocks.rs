//! Clocks that are off by years.
//!
//! T1: the zone's time stays right while one clock is. T2: after all clocks were ahead and are right again, no date
//! stays in the future. Backups go on all the while.

use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::Value;
use zoneward_model::records::time::SLACK_MS;

use crate::sim::device::{POLL_INTERVAL, START_MS};
use crate::sim::eyes;
use crate::sim::net::n;
use crate::sim::world::World;

pub const DAY_MS: i64 = 86_400_000;
const YEAR_MS: i64 = 365 * DAY_MS;
/// All nodes have heard a changed clock after this time.
const HEARD: Duration = Duration::from_secs(POLL_INTERVAL.as_secs() + 5);
/// The time of a zone that was ahead has gone back after this time.
pub const HEALED: Duration = Duration::from_secs(170);

impl World {
    pub fn set_clock(&self, id: u64, ahead_ms: i64) {
        if let Some(device) = self.net().device(n(id)) {
            device.ahead_ms.store(ahead_ms, Ordering::Relaxed);
        }
    }

    fn set_clocks(&self, ahead_ms: i64) {
        self.nodes.iter().for_each(|id| self.set_clock(*id, ahead_ms));
    }

    /// Sets a clock years ahead, years back, or to 1970.
    pub fn spoil_clock(&mut self, id: u64) {
        let years = [1, 10, 70, -1, -5, -100][self.net().roll(6) as usize];
        self.set_clock(id, years * YEAR_MS);
        self.count("clock off by years");
    }

    /// Goes through each problem with clocks once.
    pub async fn clock_round(&mut self) {
        self.one_right_clock().await;
        self.wrong_clock_starts_first().await;
        self.visit_the_future().await;
        self.comes_back().await;
    }

    async fn one_right_clock(&mut self) {
        let right = self.any_node();
        self.split().0.into_iter().filter(|id| *id != right).for_each(|id| self.spoil_clock(id));
        self.stays_right(HEARD).await;
        self.restart_leader().await;
        self.backs_up("T1").await;
        self.set_clocks(0);
        self.stays_right(HEARD).await;
    }

    /// After a power cut the leader is up first, with a wrong clock and nobody to ask.
    async fn wrong_clock_starts_first(&mut self) {
        let Some(first) = self.leader(&self.split().0) else { return };
        self.crash_all().await;
        self.spoil_clock(first);
        self.start(first).await;
        self.stays_right(Duration::from_secs([5, 40, 130][self.net().roll(3) as usize])).await;
        self.start_all().await;
        self.stays_right(HEARD).await;
        self.backs_up("T1").await;
        self.set_clocks(0);
        self.stays_right(HEARD).await;
    }

    /// Makes a backup while all clocks are years ahead. Then it sets them right.
    pub async fn visit_the_future(&mut self) {
        self.set_clocks((1 + self.net().roll(10) as i64) * YEAR_MS);
        self.count("all clocks ahead");
        self.watch(HEARD, |_| false).await;
        self.backs_up("T2").await;
        self.set_clocks(0);
    }

    /// Demands that the zone's time goes back, with all dates.
    pub async fn comes_back(&mut self) {
        self.watch(HEALED, Self::time_is_right).await;
        let state = serde_json::to_value(&*self.newest()).unwrap();
        if let Some(field) = later_than(self.true_ms() + SLACK_MS, "", &state) {
            eyes::broke("T2", format!("all clocks are right again, and {field} stays in the future"));
        }
        self.backs_up("T2").await;
        self.stays_right(HEARD).await;
    }

    async fn stays_right(&mut self, time: Duration) {
        if self.watch(time, |world| !world.time_is_right()).await {
            eyes::broke("T1", format!("the zone's time is {} at {}", self.newest().last_time_ms, self.true_ms()));
        }
    }

    fn true_ms(&self) -> u64 {
        START_MS + self.begun.elapsed().as_millis() as u64
    }

    fn time_is_right(&self) -> bool {
        self.newest().last_time_ms.abs_diff(self.true_ms()) <= SLACK_MS
    }
}

/// The path of a date after `latest`. It goes by the names of fields, so it also finds one that is added later.
fn later_than(latest: u64, name: &str, value: &Value) -> Option<String> {
    let inner = match value {
        Value::Object(fields) => fields.iter().find_map(|(name, value)| later_than(latest, name, value)),
        Value::Array(items) => return items.iter().find_map(|item| later_than(latest, name, item)),
        // `stamped_ms` keeps the wrong date on purpose.
        _ => return (name.ends_with("_ms") && name != "stamped_ms" && value.as_u64()? > latest).then(|| name.into()),
    };
    Some(format!("{name}/{}", inner?))
}
