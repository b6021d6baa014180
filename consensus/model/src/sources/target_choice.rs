//! A user may restrict a source to some targets, for example to keep it out of a cloud. But copies are made of sectors,
//! not of sources.
//!
//! So a sector carries the [`TargetChoice`] of the sources whose content it holds, and gets copies only there. A backup
//! must never deduplicate against a sector of another choice. Zone metadata goes to all targets.

use std::collections::BTreeSet;

use zoneward_base::ids::{SectorId, SourceId, TargetId};

use crate::records::{Source, State, TargetRecord};

/// The targets that may hold some content. Empty: all, also later ones.
pub type TargetChoice = BTreeSet<TargetId>;

/// Limits a number of copies to the number of chosen targets.
pub(crate) fn copies_within(choice: &TargetChoice, copies: u8) -> u8 {
    if choice.is_empty() { copies } else { copies.min(u8::try_from(choice.len()).unwrap_or(u8::MAX)) }
}

impl State {
    /// True if a choice includes a target. If none of its targets stays in the zone, it includes all: its content must
    /// not be lost.
    pub fn is_chosen(&self, choice: &TargetChoice, target: TargetId) -> bool {
        if choice.contains(&target) {
            return true;
        }
        !choice.iter().any(|id| self.is_staying_target(*id))
    }

    /// The targets of a choice that may get new copies.
    pub fn usable_of<'a>(&'a self, choice: &'a TargetChoice) -> impl Iterator<Item = &'a TargetRecord> {
        self.usable_targets().filter(|t| self.is_chosen(choice, t.id))
    }

    /// True if a source has chosen targets, and no node reaches any of them.
    pub fn awaits_target(&self, source: &Source) -> bool {
        !source.targets.is_empty() && self.usable_of(&source.targets).all(|t| t.reached_by.is_empty())
    }

    /// True if no other target of a choice stays in the zone.
    pub fn is_last_of(&self, choice: &TargetChoice, target: TargetId) -> bool {
        let stays = |id: &TargetId| *id != target && self.is_staying_target(*id);
        choice.contains(&target) && !choice.iter().any(stays)
    }

    /// A name for a target that was given none. After a removal, the next number may be in use.
    pub fn free_target_name(&self) -> String {
        let count = self.targets.len();
        let mut names = (count + 1..=2 * count + 1).map(|n| format!("target-{n}"));
        names.find(|name| self.targets.values().all(|t| t.name != *name)).unwrap_or_default()
    }

    /// The names of a choice's targets, sorted.
    pub fn target_names(&self, choice: &TargetChoice) -> Vec<&str> {
        let names: BTreeSet<&str> = choice.iter().filter_map(|id| Some(&*self.targets.get(id)?.name)).collect();
        names.into_iter().collect()
    }

    /// The sectors that a source's backups must not build on.
    pub fn of_other_choice(&self, source: &Source) -> BTreeSet<SectorId> {
        let mut other = self.sectors_placed(|placement| placement.targets != source.targets);
        other.retain(|id| self.sectors.get(id).is_some_and(|s| !s.system));
        other
    }

    /// The sectors that follow a source's new choice: its own, unless a source of another choice needs them too.
    pub(crate) fn following_choice(&self, source: &Source) -> BTreeSet<SectorId> {
        let has_same_choice = |id: SourceId| self.source_ever(id).is_some_and(|other| other.targets == source.targets);
        let other_layers = self.layers.values().filter(|layer| !has_same_choice(layer.source));
        let (needed_by_others, is_known) = self.needed_by(other_layers.map(|layer| &layer.id));
        if !is_known {
            return BTreeSet::new();
        }
        let own_layers = self.layers.values().filter(|layer| layer.source == source.id);
        let (own, _) = self.needed_by(own_layers.map(|layer| &layer.id));
        // A running backup has not named all sectors of its sources yet.
        let is_of_running_backup = |id: &SectorId| {
            let Some(sector) = self.sectors.get(id) else { return false };
            self.checkpoints.get(&sector.checkpoint).is_some_and(|checkpoint| checkpoint.is_running())
        };
        own.difference(&needed_by_others).copied().filter(|id| !is_of_running_backup(id)).collect()
    }
}
