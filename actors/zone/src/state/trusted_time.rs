//! Measures time that has passed for certain.
//!
//! A forgotten checkpoint is deleted when its grace period ends, and a wrong clock must not end that early. So the wall
//! clock and the steady clock both measure the time between two readings, and the smaller value counts. The steady
//! clock runs during sleep, but not while the machine is off. Across a reboot only the wall clock is used, and at most
//! one day counts. No interval may count twice; a lost one only makes the grace period longer.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use zoneward_consensus::raft::OwnClock;
use zoneward_model::commands::Command;
use zoneward_model::records::State;
use zoneward_sectors::ids::NodeId;

use crate::Authority;
use crate::errors::ZoneError;
use crate::home::{HomeFile, StateDir, files, io_at};
use crate::util::clock::now_ms;

/// The most trusted time added across a restart, ms.
const RESTART_MS_MAX: u64 = 24 * 3_600_000;
/// The longest time between two reports of a node, ms.
pub const IDLE_REPORT_MS: u64 = 6 * 3_600_000;
/// Time that other nodes may not have reported yet, ms. It also covers clocks that drift.
const UNREPORTED_MS: u64 = IDLE_REPORT_MS + zoneward_model::records::time::SLACK_MS;

/// A reading of both clocks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReading {
    format: u32,
    /// The kernel's boot id. Steady times of different boots cannot be compared.
    boot: String,
    steady_ms: u64,
    wall_ms: u64,
}

impl ClockReading {
    pub fn now() -> std::io::Result<Self> {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned();
        #[cfg(feature = "faults")]
        if let Some(ms) = crate::util::clock::simulated::tick() {
            return Ok(Self { format: 1, boot, steady_ms: ms, wall_ms: ms });
        }
        // Seconds since the machine started, sleep included.
        let uptime = std::fs::read_to_string("/proc/uptime")?;
        let seconds = uptime.split_whitespace().next().and_then(|s| s.parse::<f64>().ok());
        let steady_ms = seconds.map(|s| (s * 1000.0) as u64).ok_or_else(|| std::io::Error::other("/proc/uptime"))?;
        Ok(Self { format: 1, boot, steady_ms, wall_ms: now_ms() })
    }

    /// The time since an earlier reading, by the steady clock. Only across a reboot does the wall clock count.
    pub fn steadily_since(&self, before: &ClockReading) -> u64 {
        if self.boot == before.boot { self.steady_ms.saturating_sub(before.steady_ms) } else { self.since(before) }
    }

    /// How much time surely passed since an earlier reading.
    fn since(&self, before: &ClockReading) -> u64 {
        let wall = self.wall_ms.saturating_sub(before.wall_ms);
        let most =
            if self.boot == before.boot { self.steady_ms.saturating_sub(before.steady_ms) } else { RESTART_MS_MAX };
        wall.min(most)
    }
}

/// The time since this state directory's last reading. The new reading is stored first, so that no time counts twice.
fn step(home: &StateDir) -> Result<u64, ZoneError> {
    let file = HomeFile::<ClockReading>::of(&files::CREDITED, home.dir());
    let now = ClockReading::now().map_err(io_at("read the clocks of", home.dir()))?;
    // A state directory whose last reading is missing or unreadable begins to count now.
    let before = file.load_if_readable();
    file.store(&now)?;
    match before {
        Some(before) => Ok(now.since(&before)),
        None => Ok(0),
    }
}

/// Reports how much time this node saw pass. Time whose report fails is lost, which only makes a grace period longer.
pub fn report(authority: &dyn Authority, home: &StateDir, node: NodeId) -> Result<(), ZoneError> {
    let passed = step(home)?;
    let state = authority.view();
    let Some(known) = state.nodes.get(&node) else { return Ok(()) };
    let credit_ms = state.next_credit_ms(known, passed);
    if credit_ms > known.credit_ms {
        let look = ClockReading::now().map_err(io_at("read the clocks of", home.dir()))?;
        if authority.offer(Command::Credit { credit_ms })? {
            note_in_step(home.dir(), look, &authority.view())?;
        }
    }
    Ok(())
}

/// The last moment at which this node knew the zone's newest state.
#[derive(Serialize, Deserialize)]
struct LastSync {
    look: ClockReading,
    /// The highest trusted time of any node then. The zone's trusted time may jump to it.
    credit_ms: u64,
}

impl LastSync {
    /// The most trusted time that the zone can have by now. Either clock may have stood still, so the larger
    /// difference counts. `None` after a reboot: then only the wall clock is left, and that may be wrong.
    fn credit_max_ms(&self, now: &ClockReading) -> Option<u64> {
        if now.boot != self.look.boot {
            return None;
        }
        let by_steady_clock = now.steadily_since(&self.look);
        let by_wall_clock = now.wall_ms.saturating_sub(self.look.wall_ms);
        let passed = by_steady_clock.max(by_wall_clock);
        Some(self.credit_ms.saturating_add(passed).saturating_add(UNREPORTED_MS))
    }
}

fn note_in_step(home: &Path, look: ClockReading, state: &State) -> Result<(), ZoneError> {
    let Some(zone) = &state.zone else { return Ok(()) };
    if zone.roster.is_none() {
        return Ok(());
    }
    let credit_ms = state.nodes.values().map(|n| n.credit_ms).fold(zone.credit_ms, u64::max);
    Ok(HomeFile::of(&files::IN_STEP, home).store(&LastSync { look, credit_ms })?)
}

/// Limits the trusted time that another node's snapshot may claim, by the clocks of this state directory's machine.
#[derive(Debug)]
pub struct TrustedTimeLimit(pub PathBuf);

impl OwnClock for TrustedTimeLimit {
    fn credit_max_ms(&self) -> Option<u64> {
        let in_step = HomeFile::<LastSync>::of(&files::IN_STEP, &self.0).load_if_readable()?;
        in_step.credit_max_ms(&ClockReading::now().ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look(boot: &str, steady_ms: u64, wall_ms: u64) -> ClockReading {
        ClockReading { format: 1, boot: boot.into(), steady_ms, wall_ms }
    }

    #[test]
    fn only_time_that_both_clocks_saw_is_credited() {
        let before = look("a", 1_000, 50_000);
        for (now, passed) in [
            (look("a", 2_000, 51_000), 1_000),
            // The wall clock jumps ten years forward, or back.
            (look("a", 2_000, 315_360_000_000), 1_000),
            (look("a", 2_000, 10), 0),
            // The steady clock stands still.
            (look("a", 1_000, 51_000), 0),
            (look("a", 0, 51_000), 0),
            // Over a restart: the wall clock, up to a day.
            (look("b", 5, 51_000), 1_000),
            (look("b", 5, 315_360_000_000), RESTART_MS_MAX),
            (look("b", 9_000_000, 10), 0),
        ] {
            assert_eq!(now.since(&before), passed, "{now:?}");
        }
    }

    #[test]
    fn a_wrong_clock_never_makes_a_node_doubt_time_that_passed() {
        let then = LastSync { look: look("a", 1_000, 50_000), credit_ms: 7 };
        for (now, passed) in [
            (look("a", 2_000, 51_000), Some(1_000)),
            // The wall clock was set back, or a paused machine's steady clock stood still.
            (look("a", 9_000_001_000, 10), Some(9_000_000_000)),
            (look("a", 1_000, 9_000_050_000), Some(9_000_000_000)),
            // It was off for months, and its clock goes on where it stopped.
            (look("b", 5, 50_005), None),
        ] {
            assert_eq!(then.credit_max_ms(&now), passed.map(|ms| 7 + ms + UNREPORTED_MS), "{now:?}");
        }
    }

    #[test]
    fn a_home_counts_each_moment_once() {
        let dir = tempfile::tempdir().unwrap();
        let home = StateDir::create(&dir.path().join("home")).unwrap();
        assert_eq!(step(&home).unwrap(), 0, "it begins now");
        let mut early = ClockReading::now().unwrap();
        early.steady_ms -= 500;
        early.wall_ms -= 700;
        std::fs::write(files::CREDITED.path(home.dir()), serde_json::to_vec(&early).unwrap()).unwrap();
        let passed = step(&home).unwrap();
        assert!((500..60_000).contains(&passed), "{passed}");
        assert!(step(&home).unwrap() < 60_000);
        std::fs::write(files::CREDITED.path(home.dir()), b"{").unwrap();
        assert_eq!(step(&home).unwrap(), 0);
    }
}
