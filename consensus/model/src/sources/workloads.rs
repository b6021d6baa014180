//! Databases, containers, disks and remote machines cannot be read like a folder. Such a source is a *workload*, and
//! the scheme of its name says which kind it is, as in `postgres://main`. This module lists the kinds and what each
//! supports.
//!
//! A dump or an image is of use only if it starts. So the state also records each source's *drills* (test restores),
//! and this module says when the next one is due. A new kind needs a new feature level, because older releases refuse
//! its name.

use serde::{Deserialize, Serialize};
use zoneward_base::ids::NodeId;
use zoneward_base::message::{Text, serialize_in_full};

use crate::health::safety_rating::{DAY_MS, WEEK_MS};
use crate::records::{Source, State};
use crate::sources::names::SourceName;

/// A drill ends after its backup began, so a week or a day later the backup at that hour comes a little early.
const EARLY_MS: u64 = DAY_MS / 2;

/// The `KIND` of a source `KIND://NAME`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Workload {
    Stream,
    Docker,
    Database(DatabaseFamily),
    Disk,
    Vm,
    /// The files of another computer or of a cloud drive, which a node fetches.
    Remote(Protocol),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    Smb,
    Sftp,
    Rclone,
}

/// Database servers that share their tools and formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DatabaseFamily {
    Postgres,
    Mariadb,
    Mongodb,
    Redis,
}

/// Each scheme, without `://`.
pub const SCHEMES: [(&str, Workload); 13] = [
    ("stream", Workload::Stream),
    ("docker", Workload::Docker),
    ("postgres", Workload::Database(DatabaseFamily::Postgres)),
    ("mariadb", Workload::Database(DatabaseFamily::Mariadb)),
    ("mysql", Workload::Database(DatabaseFamily::Mariadb)),
    ("mongodb", Workload::Database(DatabaseFamily::Mongodb)),
    ("redis", Workload::Database(DatabaseFamily::Redis)),
    ("valkey", Workload::Database(DatabaseFamily::Redis)),
    ("disk", Workload::Disk),
    ("vm", Workload::Vm),
    ("smb", Workload::Remote(Protocol::Smb)),
    ("sftp", Workload::Remote(Protocol::Sftp)),
    ("rclone", Workload::Remote(Protocol::Rclone)),
];

/// The last drill of a source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillRecord {
    pub at_ms: u64,
    pub node: NodeId,
    /// The number of the checkpoint that was started.
    pub seq: u64,
    /// `None` if it passed.
    #[serde(serialize_with = "serialize_in_full")]
    pub failure: Option<Text>,
    /// The time of the last drill that passed.
    pub proven_ms: Option<u64>,
}

/// The drills that a source's own node runs automatically.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AutomaticDrills {
    /// `None` until somebody has chosen. They are off then.
    pub is_on: Option<bool>,
    /// Consecutive drills that failed or were not run.
    pub misses: u8,
    /// Set if the last one was not run.
    pub put_off: Option<DeferredDrill>,
}

/// A drill that its node could not run. That says nothing about the backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeferredDrill {
    pub at_ms: u64,
    pub seq: u64,
    #[serde(serialize_with = "serialize_in_full")]
    pub why: Text,
}

impl AutomaticDrills {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum DrillsChange {
    Switch { on: bool },
    PutOff { seq: u64, why: Text },
}

impl State {
    /// Whether [`AutomaticDrills`] can apply to a source. A drill schedule replaces them, even while it is paused.
    pub fn may_drill_unasked(&self, source: &Source) -> bool {
        let is_scheduled = || self.policy.schedules.values().any(|s| s.drill.is_some() && s.covers(source));
        source.is_database() && !source.write_only && !is_scheduled()
    }

    pub fn drills_unasked(&self, source: &Source) -> bool {
        source.has_auto_drill() && self.may_drill_unasked(source)
    }
}

/// The settings of a schedule that drills its sources instead of backing them up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillSchedule {
    /// `None`: each source's own node.
    pub node: Option<NodeId>,
}

impl DrillSchedule {
    /// The node that drills a source. If the named one has left the zone, the source's own does.
    pub fn node_for(self, state: &State, source: &Source) -> Option<NodeId> {
        match self.node {
            Some(named) if state.nodes.contains_key(&named) => Some(named),
            _ => state.readers(source).next(),
        }
    }
}

impl Source {
    /// `None` for a folder.
    pub fn workload(&self) -> Option<Workload> {
        self.name().workload()
    }

    /// The scheme of a workload, or `folder`.
    pub fn kind_name(&self) -> &'static str {
        if let SourceName::Workload { scheme, .. } = self.name() { scheme } else { "folder" }
    }

    pub fn is_database(&self) -> bool {
        matches!(self.workload(), Some(Workload::Database(_)))
    }

    pub fn is_remote(&self) -> bool {
        matches!(self.workload(), Some(Workload::Remote(_)))
    }

    /// Whether only a backup that names it reads it.
    pub fn is_read_on_request(&self) -> bool {
        self.is_piped() || self.taken_ms.is_some()
    }

    /// Whether it is stored as images of disks.
    pub fn has_images(&self) -> bool {
        matches!(self.workload(), Some(Workload::Disk | Workload::Vm))
    }

    /// Whether a drill can start and test its backups.
    pub fn takes_drills(&self) -> bool {
        self.is_database() || self.workload() == Some(Workload::Vm)
    }

    pub fn has_auto_drill(&self) -> bool {
        self.drills.is_on == Some(true)
    }

    /// Whether the backup of this number, which read the source at this time, is to be drilled.
    pub fn awaits_drill(&self, seq: u64, read_ms: u64) -> bool {
        let (tried_seq, tried_ms) = match (&self.drills.put_off, &self.drill) {
            (Some(put_off), _) => (put_off.seq, put_off.at_ms),
            (None, Some(drill)) => (drill.seq, drill.at_ms),
            (None, None) => return true,
        };
        let pause_ms = match self.drills.misses {
            0 => WEEK_MS - EARLY_MS,
            1 => 0,
            _ => DAY_MS - EARLY_MS,
        };
        // The distance counts in both directions: a drill that a wrong clock has dated ahead must not stop all drills.
        seq > tried_seq && read_ms.abs_diff(tried_ms) >= pause_ms
    }

    /// Whether a program writes all of its files anew for each backup.
    pub fn is_dumped(&self) -> bool {
        self.is_database() || self.workload() == Some(Workload::Stream)
    }

    /// Whether it comes from standard input.
    pub fn is_piped(&self) -> bool {
        self.workload() == Some(Workload::Stream) && self.reading.command.is_none()
    }
}

#[cfg(test)]
mod tests {
    use zoneward_base::ids::SourceId;

    use super::*;

    #[test]
    fn a_drill_follows_the_first_backup_then_one_in_a_week_and_after_misses_one_in_a_day() {
        let mut source = Source::new(SourceId([1; 16]), "postgres://main".into(), Vec::new());
        assert!(source.awaits_drill(1, 0));
        let at_ms = 100 * DAY_MS + 600_000;
        source.drill =
            Some(DrillRecord { at_ms, node: NodeId([1; 16]), seq: 5, failure: None, proven_ms: Some(at_ms) });
        // The last one was made after a wrong clock was put right.
        let backups = [(5, 107), (6, 100), (6, 101), (6, 106), (6, 107), (6, 1)];
        let due = |source: &Source| backups.map(|(seq, day)| source.awaits_drill(seq, day * DAY_MS));
        assert_eq!(due(&source), [false, false, false, false, true, true]);
        source.drills.misses = 1;
        assert_eq!(due(&source), [false, true, true, true, true, true]);
        source.drills.misses = 2;
        assert_eq!(due(&source), [false, false, true, true, true, true]);
        source.drills.put_off = Some(DeferredDrill { at_ms, seq: 6, why: Text::default() });
        assert_eq!(due(&source), [false; 6]);
    }
}
