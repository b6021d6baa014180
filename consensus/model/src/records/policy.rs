//! The zone's settings for unattended work: schedules, conditions, bandwidth limits, audits and retention. They are
//! replicated, so that any new leader goes on in the same way.
//!
//! These are plain values. The leader evaluates the cron lines, and the state only records the last due time that was
//! begun. The defaults are part of every new zone's state, so a replay of an old log depends on them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{NodeId, SourceId};
use zoneward_base::message::{Text, serialize_in_full};

use crate::health::audits::AuditPolicy;
use crate::records::bucket_store::BucketStore;
use crate::records::{CheckpointKind, Source};
use crate::retention::previous_policy::PreviousPolicy;
use crate::retention::retention_policy::{RetentionPolicy, SourceRetention};
use crate::sources::names::NameMapping;
use crate::sources::target_choice::TargetChoice;
use crate::sources::workloads::DrillSchedule;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    pub schedules: BTreeMap<String, Schedule>,
    pub conditions: Conditions,
    /// The last pause of all transfers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<crate::planning::pause::ZonePause>,
    /// Limits by hour. The first one that includes the hour counts.
    pub limits: Vec<WorkLimit>,
    #[serde(default)]
    pub audits: AuditPolicy,
    /// Locations of `dfs://` names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub names: BTreeMap<String, NameMapping>,
    /// The retention policy. `None` keeps all checkpoints.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionPolicy>,
    /// The sources that do not inherit that policy. A removed source keeps its own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub source_retention: BTreeMap<SourceId, SourceRetention>,
    /// A checkpoint that stays for a removed source keeps all others too, as below feature level 6. An upgrade sets
    /// this, so that it deletes nothing, and the user ends it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_whole_checkpoints: bool,
    /// The targets on which each source stays, if the zone has more targets than the source has copies.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub assigned_targets: BTreeMap<SourceId, TargetChoice>,
    /// Set by the upgrade to feature level 7: sources with default settings keep two copies until this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub third_copies_from_ms: Option<u64>,
    /// The zone frees the space of forgotten checkpoints automatically.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub auto_prune: bool,
    /// Seconds for which recovery points of continuous sources are kept. `None` is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_moments_s: Option<u32>,
    /// Settings that kept more, and still count.
    #[serde(default, skip_serializing_if = "PreviousPolicy::is_empty")]
    pub former: PreviousPolicy,
    /// The grace period, in seconds of trusted time, in which a forgotten checkpoint can be undeleted.
    #[serde(default = "grace_s")]
    pub grace_s: u32,
    /// Nodes that are changing their sources, and why. No checkpoint begins meanwhile.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub maintenance: BTreeMap<NodeId, Maintenance>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<Box<BucketStore>>,
}

/// Why a node's sources are not to be read now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Maintenance {
    #[serde(serialize_with = "serialize_in_full")]
    pub reason: Text,
    pub since_ms: u64,
}

/// The default grace period: a week.
fn grace_s() -> u32 {
    7 * 24 * 3600
}

/// A recurring backup or drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// Minute, hour, day of the month, month, day of the week.
    pub cron: String,
    /// An IANA time zone. `None` means the leader's own.
    pub time_zone: Option<String>,
    /// Hours in which a checkpoint may begin. `None` allows all.
    pub window: Option<DailyWindow>,
    /// The sources to back up. If empty, all.
    pub sources: Vec<SourceId>,
    pub checkpoint_kind: CheckpointKind,
    /// Minutes to wait until the nodes are idle; 0 does not wait.
    pub idle_wait_min: u32,
    pub paused: bool,
    /// When the schedule was made or last changed. Earlier due times are not caught up on.
    pub since_ms: u64,
    /// The last due time that was begun.
    pub begun_ms: u64,
    /// Set if the schedule makes drills, and no backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<DrillSchedule>,
    /// Sources of all priorities share a checkpoint ([`crate::planning::priority`]).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub together: bool,
}

impl Schedule {
    /// Whether the schedule's kind of work is done for a source, unless it is paused.
    pub fn covers(&self, source: &Source) -> bool {
        let kind_fits = if self.drill.is_some() { source.takes_drills() } else { !source.is_read_on_request() };
        let is_listed = self.sources.is_empty() || self.sources.contains(&source.id);
        kind_fits && is_listed
    }

    pub fn makes_backups(&self) -> bool {
        !self.paused && self.drill.is_none()
    }

    pub fn backs_up(&self, source: &Source) -> bool {
        self.makes_backups() && self.covers(source)
    }
}

/// Minutes of a day, from `from_min` to before `to_min`. If `to_min` is smaller, the window goes over midnight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DailyWindow {
    pub from_min: u16,
    pub to_min: u16,
}

pub const DAY_MIN: u16 = 24 * 60;

impl DailyWindow {
    pub fn holds(self, minute: u16) -> bool {
        if self.from_min <= self.to_min {
            (self.from_min..self.to_min).contains(&minute)
        } else {
            minute >= self.from_min || minute < self.to_min
        }
    }

    pub fn is_valid(self) -> bool {
        self.from_min < DAY_MIN && self.to_min <= DAY_MIN && self.from_min != self.to_min
    }
}

/// When scheduled work has to wait, and when a node counts as idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conditions {
    /// True if work may begin on a node that runs on battery.
    pub on_battery: bool,
    /// True if work may begin on a node whose connection is metered.
    pub on_metered: bool,
    /// Percent of a node's cores that other programs may use while the node counts as idle.
    pub idle_load_percent: u8,
    /// Percent of the time in which programs may wait for the node's disks while it counts as idle.
    pub idle_io_percent: u8,
}

impl Default for Conditions {
    fn default() -> Self {
        Self { on_battery: false, on_metered: false, idle_load_percent: 50, idle_io_percent: 20 }
    }
}

/// Limits for the zone's work on each node, in some hours of the day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkLimit {
    pub window: DailyWindow,
    /// Bytes a second that a node may send to targets.
    pub upload_bytes_s: Option<u64>,
    /// Bytes a second that a node may read from targets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub download_bytes_s: Option<u64>,
    /// Percent of a node's cores that the work may use.
    pub cpu_percent: Option<u8>,
}

impl Default for Policy {
    /// Once a day, at night, when the nodes are idle, and at most six hours late.
    fn default() -> Self {
        let daily = Schedule {
            cron: "0 1 * * *".into(),
            time_zone: None,
            window: None,
            sources: Vec::new(),
            checkpoint_kind: CheckpointKind::Incremental,
            idle_wait_min: 360,
            paused: false,
            since_ms: 0,
            begun_ms: 0,
            drill: None,
            together: false,
        };
        Self {
            schedules: BTreeMap::from([("daily".to_owned(), daily)]),
            conditions: Conditions::default(),
            pause: None,
            limits: Vec::new(),
            audits: AuditPolicy::default(),
            names: BTreeMap::new(),
            retention: None,
            source_retention: BTreeMap::new(),
            keeps_whole_checkpoints: false,
            assigned_targets: BTreeMap::new(),
            third_copies_from_ms: None,
            auto_prune: false,
            keep_moments_s: None,
            former: PreviousPolicy::default(),
            grace_s: grace_s(),
            maintenance: BTreeMap::new(),
            store: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_with_a_smaller_end_goes_over_midnight() {
        let w = |from_min, to_min| DailyWindow { from_min, to_min };
        for (window, minute, holds) in [
            (w(60, 120), 59, false),
            (w(60, 120), 60, true),
            (w(60, 120), 119, true),
            (w(60, 120), 120, false),
            (w(1320, 360), 1320, true),
            (w(1320, 360), 0, true),
            (w(1320, 360), 359, true),
            (w(1320, 360), 360, false),
            (w(1320, 360), 1319, false),
            (w(0, 1440), 1439, true),
        ] {
            assert_eq!(window.holds(minute), holds, "{window:?} {minute}");
        }
        assert!(w(0, 1440).is_valid() && w(1439, 0).is_valid());
        assert!(!w(1440, 0).is_valid() && !w(0, 1441).is_valid() && !w(5, 5).is_valid());
    }
}
