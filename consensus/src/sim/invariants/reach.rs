//! D6: everything that a checkpoint needs exists. And no target loses anything that its own head leads to.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CopyId, SectorId};
use zoneward_model::commands::Command;
use zoneward_model::records::State;
use zoneward_model::retention::retention_policy::{self, ReferencedData};

use crate::sim::eyes::{First, Found, inner};

#[derive(Default)]
pub struct Reach {
    /// For each system sector: its base, and the sectors that its checkpoints needed.
    told: BTreeMap<SectorId, BTreeSet<SectorId>>,
    /// The system sector of each head.
    heads: BTreeMap<u64, SectorId>,
}

impl Reach {
    pub fn entry(&mut self, e: &First<'_>, found: &mut Found) {
        match inner(e.command).1 {
            Command::StoreCheckpoint { .. } | Command::AbandonCheckpoint { .. } | Command::SealSector { .. } => {
                whole(e.state, found);
            }
            Command::OpenSector { sector, system: true, .. } => {
                let mut needed = complete(e.state).sectors;
                needed.extend(e.state.sectors.get(sector).and_then(|system| system.base));
                self.told.insert(*sector, needed);
            }
            Command::PublishHead { n, sector, .. } => drop(self.heads.insert(*n, *sector)),
            _ => {}
        }
    }

    /// Checks a copy whose file is deleted.
    pub fn removes(&self, state: &State, copy: CopyId, found: &mut Found) {
        let Some(c) = state.copies.get(&copy).filter(|c| c.unneeded.is_some()) else { return };
        let shown = state.targets.get(&c.target).and_then(|t| t.pointer).map(|p| p.n);
        let told = shown.and_then(|n| self.heads.get(&n)).and_then(|s| self.told.get(s));
        found.demand(told.is_some_and(|t| !t.contains(&c.sector)), "D6", || {
            format!("the copy {copy} goes and the head that its target shows, {shown:?}, leads to it")
        });
    }
}

fn complete(state: &State) -> ReferencedData {
    retention_policy::needed(state, state.checkpoints.values().filter(|c| c.is_complete()))
}

fn whole(state: &State, found: &mut Found) {
    let needed = complete(state);
    let layers = needed.layers.iter().all(|l| state.layers.contains_key(l));
    found.demand(layers, "D6", || "a checkpoint needs a layer that is not there".into());
    let sectors = needed.sectors.iter().all(|s| state.sectors.get(s).is_some_and(|s| s.is_sealed()));
    found.demand(sectors, "D6", || "a checkpoint needs a sector that is not there".into());
}
