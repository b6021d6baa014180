//! A request may ask for a checkpoint, for the newest state, or for a point in time. This file finds the sources that
//! such a request touches, and has [`moment`] show them at that time.
//!
//! A time fails if one of the sources has a gap there. So a source that the request does not need must be left out.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use serde::{Deserialize, Serialize};
use zoneward_model::records::{Checkpoint, Source, State};
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::is_within;

use crate::moment::{self, ZoneAtTime};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreTime {
    /// A checkpoint as it was made.
    #[default]
    Checkpoint,
    /// The newest checkpoint, with the newest recovery points of continuous sources.
    Newest,
    At(u64),
}

impl RestoreTime {
    pub fn at_ms(self) -> Option<u64> {
        if let Self::At(ms) = self { Some(ms) } else { None }
    }

    /// The sources in and around these names, as node `me` shows them. No name means all.
    pub fn sources<'s>(self, state: &'s State, me: NodeId, names: &[Vec<u8>]) -> Vec<&'s Source> {
        let is_touched = |source: &&Source| {
            let top = state.name_on(me, source);
            // The source `/` holds no database, and no file of another node.
            let is_in_source = |name: &[u8]| is_within(name, &top) && name.first() == top.first();
            names.is_empty() || names.iter().any(|name| is_within(&top, name) || is_in_source(name))
        };
        let holds = |c: &Checkpoint, source: &Source| c.tasks.iter().any(|task| task.source == source.id);
        let mut all: Vec<_> = state.sources_ever().filter(is_touched).collect();
        all.retain(|source| state.history().rev().any(|c| holds(c, source)));
        // A source that had been removed by then counts only if nothing else is meant.
        let checkpoint_then = match self {
            Self::At(ms) => state.history().rfind(|c| c.started_ms <= ms),
            Self::Checkpoint | Self::Newest => state.newest(),
        };
        let existed = |source: &&Source| match checkpoint_then {
            Some(checkpoint) => state.sources.contains_key(&source.id) || holds(checkpoint, source),
            None => true,
        };
        if all.iter().any(existed) {
            all.retain(existed);
        }
        if let Self::At(ms) = self
            && !names.is_empty()
        {
            // A source that was continuous by then decides for its files, even if one around it has a gap.
            let mut continuous_tops: Vec<Vec<u8>> = Vec::new();
            for source in &all {
                if source.continuous && had_base_by(state, source.id, ms) {
                    continuous_tops.push(state.name_on(me, source));
                }
            }
            all.retain(|outer| {
                let around = state.name_on(me, outer);
                let inner = || continuous_tops.iter().filter(|top| **top != around && is_within(top, &around));
                let is_covered_by_inner = names.iter().all(|name| inner().any(|top| is_within(name, top)));
                !is_covered_by_inner
            });
        }
        all
    }

    /// `None` if the zone's own checkpoint is the answer.
    pub fn view(
        self,
        zone: &Zone,
        sources: &[&Source],
        stop: &Arc<AtomicBool>,
    ) -> Result<Option<ZoneAtTime>, ZoneError> {
        let ids: Vec<SourceId> = sources.iter().map(|source| source.id).collect();
        match self {
            Self::Newest => moment::newest(zone, &ids, stop),
            Self::At(ms) if !ids.is_empty() => moment::at(zone, &ids, ms, stop).map(Some),
            _ => Ok(None),
        }
    }

    /// The view of these names. Without recovery points, that is the zone itself with this checkpoint.
    pub fn open(
        self,
        zone: Zone,
        checkpoint: CheckpointId,
        names: &[Vec<u8>],
        stop: &Arc<AtomicBool>,
    ) -> Result<ZoneAtTime, ZoneError> {
        let view = match self {
            Self::Checkpoint => None,
            _ => self.view(&zone, &self.sources(zone.state(), zone.node(), names), stop)?,
        };
        Ok(view.unwrap_or(ZoneAtTime { zone, checkpoint, taken: Vec::new(), doubts: Vec::new() }))
    }
}

/// Whether a backup that recovery points can build on had read the source by this time.
fn had_base_by(state: &State, source: SourceId, ms: u64) -> bool {
    state.bases(source).first().is_some_and(|(_, _, base)| base.read_ms <= ms)
}
