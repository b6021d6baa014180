//! Versions and erasures during the outages.
//!
//! The erased data is taken to be in some sectors of its source. Prunes empty those, and the erasure is verified once
//! the zone has none of them. The story then reports each target as erased, and only the state decides when that counts.

use std::collections::BTreeSet;

use zoneward_base::ids::{ErasureId, SectorId, SourceId};
use zoneward_model::commands::Command;
use zoneward_model::records::Source;
use zoneward_model::retention::erasure::{Erasure, ErasureStep, LEVEL, TargetFinding};
use zoneward_model::samples as s;

use super::{Outcome, Zone};
use crate::sim::steps::of_chain;
use crate::sim::{eyes, versions};

impl Zone {
    pub(super) fn change_a_history(&mut self) {
        let fresh = self.fresh_id();
        if let Some(command) = versions::draw(&self.state, &self.dice, fresh) {
            self.ask_of_history(command);
        }
    }

    fn ask_of_history(&mut self, command: Command) {
        if !self.ask(command.clone()) {
            return;
        }
        match command {
            Command::Erase { step: ErasureStep::Order { order, .. } } => {
                let mut holding = BTreeSet::new();
                for version in order.sources().into_iter().flat_map(|source| self.state.versions(source)) {
                    holding.extend(of_chain(&self.state, &version.task.layers));
                }
                holding.retain(|_| self.one_in(2));
                self.note(format!("{:?} is to be erased from the sectors {holding:?}", order.paths));
                self.holding_erased.insert(order.id, holding);
            }
            Command::ForgetVersions { versions, now, .. } => self.note(format!("{versions:?} forgotten, now: {now}")),
            other => self.note(eyes::kind(&other).into()),
        }
    }

    /// Removes a source, adds another one, and perhaps erases the first.
    pub(super) fn replace_a_source(&mut self) -> Outcome {
        let Some(old) = self.pick(&Vec::from_iter(self.state.sources.keys().copied())) else { return Ok(()) };
        // The simulated packer needs the settings of the source that it reads.
        if self.state.feature_level() < LEVEL || self.state.reading(old).is_some() {
            return Ok(());
        }
        let new = SourceId(self.fresh_id());
        let source = Source { id: new, path: format!("/srv/{new}").into(), ..self.state.sources[&old].clone() };
        self.must(Command::PutSource { source })?;
        self.must(Command::RemoveSource { source: old })?;
        self.note(format!("source {old} is replaced by {new}"));
        if !self.one_in(3) {
            let order = s::erasure_order(ErasureId(self.fresh_id()), old, "", self.one_in(2));
            self.ask_of_history(s::erase_by(&self.state, &s::owner(), order));
        }
        Ok(())
    }

    /// The sectors that a prune has to empty for the erasures that are due.
    pub(super) fn due_sectors(&self) -> BTreeSet<SectorId> {
        let due = self.state.erasures().iter().filter(|erasure| erasure.is_due(&self.state));
        due.flat_map(|erasure| &self.holding_erased[&erasure.order.id]).copied().collect()
    }

    pub(super) fn advance_erasures(&mut self) -> Outcome {
        for erasure in self.state.erasures().to_vec() {
            if erasure.is_due(&self.state) {
                self.verify(&erasure)?;
            } else if erasure.verified_ms.is_some() {
                self.confirm_targets(&erasure)?;
            }
        }
        Ok(())
    }

    fn verify(&mut self, erasure: &Erasure) -> Outcome {
        let id = erasure.order.id;
        let has_sectors = self.holding_erased[&id].iter().any(|sector| self.state.sectors.contains_key(sector));
        let has_versions = erasure.order.whole_sources().any(|source| !self.state.versions(source).is_empty());
        if has_sectors || has_versions {
            let waits_for = vec!["a prune".into()];
            return self.must(Command::Erase { step: ErasureStep::Waiting { id, waits_for } });
        }
        let newest = self.state.newest().map(|newest| newest.id);
        self.note(format!("erasure {id} is verified"));
        self.must(Command::Erase { step: ErasureStep::Verified { id, newest } })
    }

    /// Checks D8.
    fn confirm_targets(&mut self, erasure: &Erasure) -> Outcome {
        let id = erasure.order.id;
        for target in Vec::from_iter(erasure.open_targets(&self.state).map(|(target, _)| target)) {
            let finding = TargetFinding::Erased { at_ms: self.state.last_time_ms };
            if !self.answers(target) || !self.ask(Command::Erase { step: ErasureStep::Found { id, target, finding } }) {
                continue;
            }
            if let Some((_, sector)) = self.oracle.files(target).find(|it| self.holding_erased[&id].contains(&it.1)) {
                return Err(("D8", format!("erasure {id} is complete on target {target}, which has sector {sector}")));
            }
        }
        Ok(())
    }
}
