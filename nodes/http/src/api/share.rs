//! The part of the backups that a request may read.
//!
//! Answers are not filtered afterwards. A member's query runs on a zone whose checkpoints hold only their sources, so
//! no list, count or error can reveal another's. That holds for recovery points too: one counts only on a backup of
//! that zone.

use std::collections::BTreeSet;
use std::sync::Arc;

use zoneward_actors::node::RunningNode;
use zoneward_actors::roles::restorer::{RestoreJob, RestoreOrder};
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::path_clashes::meet;
use zoneward_ops::moments::RestoreTime;
use zoneward_ops::retention::history::deleted_versions;
use zoneward_restore::history::followed;
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::is_within;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceShare {
    All,
    /// These sources, and those that are in them on the same node.
    Only(BTreeSet<SourceId>),
}

impl SourceShare {
    pub fn covers(&self, state: &State, source: &Source) -> bool {
        let Self::Only(given) = self else { return true };
        let is_under = |outer: &Source| {
            source.path.starts_with(b"/") && is_within(&source.path, &outer.path) && !source.clashes(outer)
        };
        given.contains(&source.id) || given.iter().filter_map(|id| state.source_ever(*id)).any(is_under)
    }

    pub fn sources<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Source> {
        state.sources_ever().filter(|source| self.covers(state, source))
    }

    /// Whether all at and below a name may be read. The name is as node `me` shows it.
    pub fn holds(&self, state: &State, me: NodeId, name: &[u8]) -> bool {
        *self == Self::All || self.sources(state).any(|source| is_within(name, &state.name_on(me, source)))
    }

    /// Whether a restore on this node is about nothing else.
    pub fn has_restore(&self, state: &State, device: NodeId, ask: &RestoreOrder) -> bool {
        let is_own = |path: &Vec<u8>| self.sources(state).any(|s| s.is_on(device) && is_within(path, &s.path));
        *self == Self::All || (ask.in_place && ask.paths.iter().all(is_own))
    }

    /// The zone to read from.
    pub fn zone(&self, node: &Arc<RunningNode>) -> Result<Zone, ZoneError> {
        let zone = node.zone(None)?;
        if *self == Self::All {
            return Ok(zone);
        }
        let own: BTreeSet<SourceId> = self.sources(zone.state()).map(|source| source.id).collect();
        zone.with_only(|source| own.contains(&source))
    }

    /// Its folders that may have recovery points, in and around a name.
    pub fn followed<'a>(&self, state: &'a State, me: NodeId, name: &[u8]) -> Vec<&'a Source> {
        followed(state, me, name).into_iter().filter(|source| self.covers(state, source)).collect()
    }

    /// Warns of its sources in and around these names whose versions a checkpoint has lost. No name means all. A time
    /// chooses among the versions that exist, and so needs no warning.
    pub fn deleted_versions(
        &self,
        state: &State,
        me: NodeId,
        (checkpoint, when): (CheckpointId, RestoreTime),
        names: &[Vec<u8>],
    ) -> Vec<Text> {
        if when.at_ms().is_some() {
            return Vec::new();
        }
        let is_meant = |source: &&Source| {
            names.is_empty() || names.iter().any(|name| name == b"/" || meet(name, &state.name_on(me, source)))
        };
        deleted_versions(state, checkpoint, self.sources(state).filter(is_meant))
    }

    /// A restore without its details on other sources. It takes those around its paths too, and names their late files.
    pub fn narrowed(&self, state: &State, mut job: RestoreJob) -> RestoreJob {
        let is_own = |id: SourceId| state.source_ever(id).is_some_and(|source| self.covers(state, source));
        job.taken.retain(|taken| *self == Self::All || is_own(taken.source));
        job
    }
}

/// Like [`SourceShare::deleted_versions`], for one name in a zone that is limited to a share already.
pub fn deleted_around(zone: &Zone, checkpoint: CheckpointId, name: &[u8]) -> Vec<Text> {
    SourceShare::All.deleted_versions(
        zone.state(),
        zone.node(),
        (checkpoint, RestoreTime::Checkpoint),
        &[name.to_vec()],
    )
}
