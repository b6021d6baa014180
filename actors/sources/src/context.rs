//! The context of work on a source: the node that reads it, and the reason for reading.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zoneward_model::records::State;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;

use crate::link::FollowedPaths;

/// The node that is to read a source. Checks need neither keys nor targets.
#[derive(Clone, Copy, Debug)]
pub struct ReadingDevice<'a> {
    pub home: &'a Path,
    pub state: &'a State,
    pub node: NodeId,
}

impl<'a> ReadingDevice<'a> {
    pub fn of(zone: &'a Zone) -> Self {
        Self { home: zone.home.dir(), state: zone.state(), node: zone.node() }
    }
}

/// One pass over a source.
#[derive(Clone, Copy)]
pub struct Pass<'a> {
    pub zone: &'a Zone,
    pub purpose: PassPurpose,
    /// The user has confirmed that missing content is permanently gone.
    pub allow_empty: bool,
    pub stop: &'a Arc<AtomicBool>,
    /// Shared by the passes over all sources of one backup.
    pub followed: &'a FollowedPaths,
}

/// The reason for a pass. Only a backup runs commands and makes snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassPurpose {
    Backup,
    /// Also measures how much each pattern excludes.
    DryRun,
    /// Only counts the changes since the last backup.
    Backlog,
}
