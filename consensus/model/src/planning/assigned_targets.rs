//! The targets on which a source stays, in a zone with more targets than the source has copies.
//!
//! Copies that go to whichever target suits at the time leave no target that restores the source alone. So such a source
//! is *assigned* one target for each copy. Every sector that its versions need is to be stored on all of those, also if
//! another target stood in during an outage, and even if that makes more copies than configured.
//!
//! `apply` makes the assignments with these functions, so their answers must not change between releases.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use zoneward_base::ids::{SectorId, SourceId, TargetId};

use crate::planning::failure_domains::{SharedPlace, is_off_site, shared};
use crate::planning::plan::stored_len;
use crate::records::{Source, State, TargetRecord};
use crate::sources::target_choice::TargetChoice;

impl State {
    /// The targets of a choice that stay in the zone. A paused one does.
    fn staying_of<'a>(&'a self, choice: &'a TargetChoice) -> impl Iterator<Item = &'a TargetRecord> {
        self.targets.values().filter(|target| !target.leaving && self.is_chosen(choice, target.id))
    }

    /// Leaves out each target whose copy would not count beside those on the ones before it.
    fn distinct(&self, targets: impl Iterator<Item = TargetId>) -> TargetChoice {
        let mut distinct = TargetChoice::new();
        for target in targets {
            if distinct.iter().all(|other| self.is_further_place(target, *other)) {
                distinct.insert(target);
            }
        }
        distinct
    }

    /// The number of copies that the targets of a choice can hold.
    pub fn locations_of(&self, choice: &TargetChoice) -> usize {
        self.distinct(self.staying_of(choice).map(|target| target.id)).len()
    }

    /// The sectors that any version of a source needs.
    pub(crate) fn sectors_of_source(&self, source: &Source) -> BTreeSet<SectorId> {
        let layers = self.layers.values().filter(|layer| layer.source == source.id);
        let (mut needed, is_known) = self.needed_by(layers.map(|layer| &layer.id));
        // A layer of the first release does not list its sectors, and may need any.
        if !is_known {
            needed.extend(self.sectors_placed(|placement| placement.is_content && placement.targets == source.targets));
        }
        needed
    }

    /// The targets on which a source stays. Empty if it has none assigned.
    pub fn assigned_to(&self, source: SourceId) -> TargetChoice {
        self.policy.assigned_targets.get(&source).cloned().unwrap_or_default()
    }

    /// True if a copy on this target counts for one of the `assigned`. A swapped disk stands for the other ones.
    pub fn is_assigned(&self, assigned: &TargetChoice, target: TargetId) -> bool {
        assigned.iter().any(|id| !self.is_further_place(target, *id))
    }

    /// True if a target is assigned to a sector, and none of the copies on `holders` counts for it.
    pub(crate) fn is_owed(&self, assigned: &TargetChoice, target: TargetId, holders: &[TargetId]) -> bool {
        let is_swapped = |id: &TargetId| self.targets.get(id).is_some_and(TargetRecord::is_swapped);
        let is_meant = assigned.contains(&target) || (is_swapped(&target) && assigned.iter().any(is_swapped));
        is_meant && holders.iter().all(|holder| self.is_further_place(target, *holder))
    }
}

/// Chooses the targets of one source.
pub(crate) struct Assigner<'a> {
    state: &'a State,
    source: &'a Source,
    sectors: BTreeSet<SectorId>,
}

impl<'a> Assigner<'a> {
    pub fn new(state: &'a State, source: &'a Source) -> Self {
        Self { state, source, sectors: state.sectors_of_source(source) }
    }

    /// Those of some targets that may still hold the source.
    pub fn still_valid(&self, assigned: &TargetChoice) -> TargetChoice {
        let staying = self.state.staying_of(&self.source.targets).map(|target| target.id);
        self.state.distinct(staying.filter(|id| assigned.contains(id)))
    }

    /// Up to `count` targets that have all of the source already.
    pub fn complete(&self, count: usize) -> TargetChoice {
        self.fill_from(TargetChoice::new(), count, |target| self.lacking_bytes(target) == 0)
    }

    /// Adds targets until there are `count`.
    pub fn fill(&self, assigned: TargetChoice, count: usize) -> TargetChoice {
        self.fill_from(assigned, count, |_| true)
    }

    /// True if the loss of one site cannot take all of these targets.
    pub fn spans_sites(&self, targets: &TargetChoice) -> bool {
        let records = || targets.iter().filter_map(|id| self.state.targets.get(id));
        records().any(|a| records().any(|b| a.id < b.id && shared(self.state, a, b) == SharedPlace::Nothing))
    }

    /// A second site comes first, then the target that needs the least upload.
    fn fill_from(&self, mut assigned: TargetChoice, count: usize, fits: impl Fn(TargetId) -> bool) -> TargetChoice {
        let state = self.state;
        while assigned.len() < count {
            let needs_site = !self.spans_sites(&assigned);
            let is_free = |id: TargetId| assigned.iter().all(|other| state.is_further_place(id, *other));
            let candidates = state.staying_of(&self.source.targets).filter(|t| is_free(t.id) && fits(t.id));
            let best = candidates.min_by_key(|target| {
                let others = assigned.iter().filter_map(|id| state.targets.get(id));
                let sharing = Vec::from_iter(others.map(|other| shared(state, target, other)));
                let adds_site = needs_site && !target.paused && sharing.contains(&SharedPlace::Nothing);
                let most_shared = sharing.into_iter().max();
                let lacking = self.lacking_bytes(target.id);
                (Reverse(adds_site), lacking, target.paused, most_shared, is_off_site(target), target.added_ms)
            });
            let Some(best) = best else { break };
            assigned.insert(best.id);
        }
        assigned
    }

    /// The bytes of the source that a target has not got, and is not getting.
    fn lacking_bytes(&self, target: TargetId) -> u64 {
        let is_there = |id: SectorId| {
            self.state.copies.of(id).any(|copy| copy.target == target && (copy.is_stored() || copy.is_open()))
        };
        self.sectors.iter().filter(|id| !is_there(**id)).map(|id| stored_len(self.state, *id)).sum()
    }
}
