//! Workloads: the sources that are no folders, such as `postgres://main`, and the record of their drills.

use serde::{Deserialize, Serialize};
use zoneward_base::ids::NodeId;

use crate::model::{Source, State};
use crate::names::SourceName;

/// The feature level of workloads and drills.
pub const LEVEL: u32 = 3;
/// The feature level of [`Drills`].
pub const DRILLS_LEVEL: u32 = 4;

/// The `KIND` of a source `KIND://NAME`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Workload {
    Stream,
    Docker,
    Database(Family),
    Disk,
    Vm,
}

/// Database servers that share their tools and formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    Postgres,
    Mariadb,
    Mongodb,
    Redis,
}

/// Each scheme, without `://`.
pub const SCHEMES: [(&str, Workload); 10] = [
    ("stream", Workload::Stream),
    ("docker", Workload::Docker),
    ("postgres", Workload::Database(Family::Postgres)),
    ("mariadb", Workload::Database(Family::Mariadb)),
    ("mysql", Workload::Database(Family::Mariadb)),
    ("mongodb", Workload::Database(Family::Mongodb)),
    ("redis", Workload::Database(Family::Redis)),
    ("valkey", Workload::Database(Family::Redis)),
    ("disk", Workload::Disk),
    ("vm", Workload::Vm),
];

/// The last drill of a source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drill {
    pub at_ms: u64,
    pub node: NodeId,
    /// The number of the checkpoint that was started.
    pub seq: u64,
    /// `None` if it passed.
    pub failure: Option<String>,
    /// The time of the last drill that passed.
    pub proven_ms: Option<u64>,
}

/// The drills that a source's own device makes without being asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Drills {
    pub is_on: bool,
}

impl Drills {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum DrillsChange {
    Switch { on: bool },
}

/// The settings of a schedule that drills its sources instead of backing them up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillPlan {
    /// `None`: each source's own device.
    pub node: Option<NodeId>,
}

impl DrillPlan {
    /// The device that drills a source. If the named one has left the zone, the source's own does.
    pub fn node_for(self, state: &State, source: &Source) -> Option<NodeId> {
        self.node.filter(|id| state.nodes.contains_key(id)).or_else(|| state.readers(source).next())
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

    /// Whether it is stored as images of disks.
    pub fn has_images(&self) -> bool {
        matches!(self.workload(), Some(Workload::Disk | Workload::Vm))
    }

    /// Whether a drill can start and test its backups.
    pub fn takes_drills(&self) -> bool {
        self.is_database() || self.workload() == Some(Workload::Vm)
    }

    /// Whether a program writes all of its files anew for each backup.
    pub fn is_dumped(&self) -> bool {
        self.is_database() || self.workload() == Some(Workload::Stream)
    }

    /// Whether it comes from standard input. Only a backup that names it reads it.
    pub fn is_piped(&self) -> bool {
        self.workload() == Some(Workload::Stream) && self.reading.command.is_none()
    }
}
