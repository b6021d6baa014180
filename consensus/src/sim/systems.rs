//! D6 for system data: a base and its difference give the writer's state, whichever nodes wrote them.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{SectorId, TargetId};

use super::eyes::Found;
use crate::apply::StateRow;
use crate::export::{export_difference, export_state, import_difference, import_state};
use crate::model::State;
use crate::system_data::SystemForm;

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

/// True if a reader of `base` and these changes gets what a reader of the whole `state` gets, but for audits.
pub fn rebuilds(base: &State, changed: &BTreeSet<StateRow>, state: &State) -> bool {
    let mut json = Vec::new();
    export_difference(state, changed, &mut json).unwrap();
    import_difference(read_back(base), &json).is_ok_and(|read| without_audits(read) == without_audits(read_back(state)))
}

fn read_back(state: &State) -> State {
    let mut json = Vec::new();
    export_state(state, &mut json).unwrap();
    import_state(&json).unwrap()
}

fn without_audits(mut state: State) -> State {
    for copy in state.copies.select_mut(|copy| copy.is_stored()) {
        copy.verified_ms = None;
        copy.audited_ms = None;
        copy.read_ms = None;
        copy.silent = None;
        copy.trouble = None;
        copy.stripes = None;
    }
    state
}
