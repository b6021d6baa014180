//! The state that a request asks for, and the sources that it touches.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use serde::{Deserialize, Serialize};
use zoneward_consensus::model::{Checkpoint, Source, State};
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::paths::is_within;

use super::moment::{self, View};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum When {
    /// A checkpoint as it was made.
    #[default]
    Checkpoint,
    /// The newest checkpoint, with the newest moments of continuous sources.
    Newest,
    At(u64),
}

impl When {
    pub fn at_ms(self) -> Option<u64> {
        if let Self::At(ms) = self { Some(ms) } else { None }
    }

    /// The sources in and around these names, as device `me` shows them. No name means all.
    pub fn sources<'s>(self, state: &'s State, me: NodeId, names: &[Vec<u8>]) -> Vec<&'s Source> {
        let is_touched = |source: &&Source| {
            let top = state.name_on(me, source);
            // The source `/` holds no database, and no file of another device.
            let meets =
                |name: &Vec<u8>| is_within(&top, name) || (is_within(name, &top) && name.first() == top.first());
            names.is_empty() || names.iter().any(meets)
        };
        let holds = |c: &Checkpoint, source: &Source| c.tasks.iter().any(|task| task.source == source.id);
        let mut all: Vec<_> = state.sources_ever().filter(is_touched).collect();
        all.retain(|source| state.history().rev().any(|c| holds(c, source)));
        // A source that had been removed by then counts only if nothing else is meant.
        let then = state.history().rfind(|c| self.at_ms().is_none_or(|ms| c.started_ms <= ms));
        let existed = |s: &&Source| state.sources.contains_key(&s.id) || then.is_none_or(|c| holds(c, s));
        if all.iter().any(existed) {
            all.retain(existed);
        }
        if let Some(ms) = self.at_ms().filter(|_| !names.is_empty()) {
            // A source that was continuous by then speaks for its files, also if one around it has a gap.
            let is_followed = |s: &&&Source| state.bases(s.id).first().is_some_and(|first| first.2.read_ms <= ms);
            let tops: Vec<_> =
                all.iter().filter(|s| s.continuous).filter(is_followed).map(|s| state.name_on(me, s)).collect();
            all.retain(|outer| {
                let around = state.name_on(me, outer);
                let inner = || tops.iter().filter(|top| **top != around && is_within(top, &around));
                !names.iter().all(|name| inner().any(|top| is_within(name, top)))
            });
        }
        all
    }

    /// `None` if the zone's own checkpoint is the answer.
    pub fn view(self, zone: &Zone, sources: &[&Source], stop: &Arc<AtomicBool>) -> Result<Option<View>, ZoneError> {
        let ids: Vec<SourceId> = sources.iter().map(|source| source.id).collect();
        match self {
            Self::Newest => moment::newest(zone, &ids, stop),
            Self::At(ms) if !ids.is_empty() => moment::at(zone, &ids, ms, stop).map(Some),
            _ => Ok(None),
        }
    }

    /// The view of these names. Without moments, that is the zone itself with this checkpoint.
    pub fn open(
        self,
        zone: Zone,
        checkpoint: CheckpointId,
        names: &[Vec<u8>],
        stop: &Arc<AtomicBool>,
    ) -> Result<View, ZoneError> {
        let view = match self {
            Self::Checkpoint => None,
            _ => self.view(&zone, &self.sources(zone.state(), zone.node(), names), stop)?,
        };
        Ok(view.unwrap_or(View { zone, checkpoint, taken: Vec::new(), doubts: Vec::new() }))
    }
}
