//! A prune ends only when each target that has a chain also has its replacement ([`redundancy`]). So it should not
//! begin with chains whose targets cannot accept new sectors now. This module chooses those, and ends a prune that a
//! target refuses.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::health::restorable::RestorableBackups;
use zoneward_model::records::{State, TargetRecord};
use zoneward_model::retention::redundancy::{self, RequiredCopies};
use zoneward_sectors::ids::{SectorId, SourceId, TargetId};
use zoneward_targets::TargetError;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;

use crate::copies::first_target::first_target;
use crate::copies::target_capacity::target_error;

/// The targets whose chains a prune leaves as they are.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct UnavailableTargets {
    all: BTreeSet<TargetId>,
    /// The rotating disks among them for whose return the prune waits instead.
    awaited: BTreeSet<TargetId>,
}

impl UnavailableTargets {
    /// Those that are offline, paused or still catching up, and those whose failure domain gets its copy elsewhere.
    pub fn of(zone: &Zone) -> Self {
        let state = zone.state();
        let mut out = Self::default();
        // Without any target no prune runs. Its preview then assumes that all targets are there.
        let Ok(first) = first_target(zone) else { return out };
        let mut available = vec![first];
        for target in state.targets.values().filter(|target| target.id != first && !target.leaving) {
            let is_catching_up = target.shown().is_some_and(RestorableBackups::is_catching_up);
            let shares_domain = available.iter().any(|other| state.exclude_each_other(target.id, *other));
            if zone.target(target.id).is_none() || target.paused || is_catching_up || shares_domain {
                out.all.insert(target.id);
            } else {
                available.push(target.id);
            }
        }
        out
    }

    pub fn contains(&self, target: TargetId) -> bool {
        self.all.contains(&target)
    }

    /// The same, for a prune that waits for the rotating disks which are offline as planned.
    pub fn awaiting_rotation(&self, state: &State) -> Self {
        let is_expected = |id: &TargetId| state.targets.get(id).is_some_and(|it| state.is_expected_back(it, now_ms()));
        Self { all: self.all.clone(), awaited: self.all.iter().copied().filter(is_expected).collect() }
    }

    /// The targets because of which a chain with these requirements must stay as it is.
    pub fn blocking(&self, state: &State, source: SourceId, required: &RequiredCopies) -> BTreeSet<TargetId> {
        let is_chosen = |id: TargetId| state.source_ever(source).is_none_or(|it| state.is_chosen(&it.targets, id));
        let is_available =
            |target: &&TargetRecord| !target.leaving && is_chosen(target.id) && !self.contains(target.id);
        let available = Vec::from_iter(state.targets.values().filter(is_available));
        let mut blocking = &required.targets & &self.all;
        // A returning disk gets the new sectors from a target that is always online.
        if available.iter().any(|target| !target.is_swapped() && required.targets.contains(&target.id)) {
            blocking = &blocking - &self.awaited;
        }
        if blocking.is_empty() && state.count_places(available.iter().map(|target| target.id)) < required.count {
            blocking.extend(self.all.iter().copied().filter(|id| is_chosen(*id)));
        }
        blocking
    }
}

/// Abandons the running prune if a target has no space for a copy that it waits for. Nothing is freed before it ends.
pub(crate) fn give_up_if_refused(zone: &mut Zone, sector: SectorId, target: TargetId, error: &ZoneError) {
    let is_refused = matches!(target_error(error), Some(TargetError::Full { .. } | TargetError::FilesEnd { .. }));
    if is_refused
        && redundancy::is_awaited(zone.state(), sector, target)
        && let Some(checkpoint) = zone.state().rewriting().map(|rewrite| rewrite.id)
    {
        dropped("abandon a backup", zone.propose(Command::AbandonCheckpoint { checkpoint }));
    }
}

pub fn waiting_message(state: &State) -> Option<Text> {
    let names = state.target_names(&redundancy::awaited_targets(state)).join(", ");
    if names.is_empty() {
        return None;
    }
    Some(t!("the prune is waiting until target {names} has the repacked data. The old data is kept until then"))
}

/// True if the running prune waits only for rotating disks that are offline as planned. That is no failure.
pub fn waits_as_planned(state: &State) -> bool {
    let awaited = redundancy::awaited_targets(state);
    let mut targets = awaited.iter().filter_map(|id| state.targets.get(id));
    !awaited.is_empty() && targets.all(|target| state.is_expected_back(target, now_ms()))
}
