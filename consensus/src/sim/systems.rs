//! D6 for system data: a base and its difference give the writer's state, whichever nodes wrote them.

use std::collections::BTreeMap;

use zoneward_base::ids::{SectorId, TargetId};
use zoneward_model::records::State;
use zoneward_model::records::system_data::SystemForm;

use super::eyes::Found;
use zoneward_model::samples::rebuilds;

#[derive(Default)]
pub struct Systems {
    wholes: BTreeMap<SectorId, State>,
}

impl Systems {
    /// Chooses the form of a system sector and checks a difference. These zones are too young for one to pay.
    pub fn write(&mut self, state: &State, sector: SectorId, first: TargetId, found: &mut Found) -> Option<SystemForm> {
        let Some(next) = state.possible_difference(first, |target| !state.targets[&target].reached_by.is_empty())
        else {
            self.wholes.insert(sector, state.clone());
            return Some(SystemForm::Whole { revision: state.revision });
        };
        let base = next.base.id;
        found.demand(rebuilds(&self.wholes[&base], &next.changed, state), "D6", || {
            format!("the difference from {base} does not give the state at revision {}", state.revision)
        });
        Some(SystemForm::Difference { base })
    }
}
