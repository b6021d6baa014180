//! Writes the sectors and layers of backups and rewrites, with the references that the product's packer gives them.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::crypto::sha256;
use zoneward_base::ids::{CheckpointId, LayerId, SectorId, SourceId, TargetId};
use zoneward_model::commands::Command;
use zoneward_model::planning::plan::Work;
use zoneward_model::planning::rotation::out_of_reach;
use zoneward_model::records::{LayerPart, RebasedChain, TaskState, TaskStats};
use zoneward_model::retention::retention_policy;
use zoneward_model::retention::versions::{self, VersionRef};
use zoneward_model::sources::target_choice::TargetChoice;

use super::worker::STORED_LEN;
use super::{Failure, Outcome, Zone};
use crate::sim::steps::{of_chain, open_sector, seal_sector};
use crate::sim::versions::erased_from;

/// The copies and targets of a sector. Sources with the same ones share sectors.
type Group = (u8, TargetChoice);
/// New layers, each with the other sectors that hold its content.
type Layers = BTreeMap<LayerId, BTreeSet<SectorId>>;

/// The running rewrite.
#[derive(Default)]
pub(super) struct RewriteProgress {
    /// The sectors to empty, once they are chosen.
    emptied: Option<BTreeSet<SectorId>>,
    /// The chains that are written, for each source that has had its turn.
    written: BTreeMap<SourceId, Vec<RebasedChain>>,
}

impl Zone {
    fn group_of(&self, source: SourceId) -> Group {
        let source = self.state.source_ever(source).expect("a checkpoint holds the source");
        (self.state.copies_wanted(source), source.targets.clone())
    }

    /// The unfinished tasks of a checkpoint that share sectors with this source.
    pub(super) fn packed_together(&self, checkpoint: CheckpointId, source: SourceId) -> Vec<Work> {
        let mut work = Vec::new();
        for task in self.state.checkpoints.get(&checkpoint).into_iter().flat_map(|it| &it.tasks) {
            if task.state == TaskState::Running && self.group_of(task.source) == self.group_of(source) {
                work.push(Work::Pack { checkpoint, source: task.source });
            }
        }
        work
    }

    pub(super) fn pack(&mut self, checkpoint: CheckpointId, work: &[Work]) -> Result<bool, Failure> {
        let mut sources = Vec::new();
        for piece in work {
            if let Work::Pack { source, .. } = piece {
                sources.push(*source);
            }
        }
        let group = self.group_of(sources[0]);
        let Some(target) = self.first_target(|id| self.state.is_chosen(&group.1, id) && !self.is_full(id)) else {
            self.note(format!("{checkpoint} fails, because no target takes its sectors"));
            return self.must(Command::AbandonCheckpoint { checkpoint }).map(|()| true);
        };
        if self.state.checkpoints[&checkpoint].rewrite.is_none() {
            self.read_sources(checkpoint, &sources, &group, target)?;
        } else if sources.iter().all(|source| self.rewrite.written.contains_key(source)) {
            self.finish_rewrite(checkpoint, &sources)?;
        } else {
            self.rewrite_chains(checkpoint, &sources, &group, target)?;
        }
        Ok(true)
    }

    /// Writes a sector with its first copy.
    fn write_sector(
        &mut self,
        checkpoint: CheckpointId,
        group: &Group,
        target: TargetId,
        layers: Layers,
    ) -> Result<SectorId, Failure> {
        let sector = SectorId(self.fresh_id());
        let mut open = open_sector(sector, checkpoint, false, group.0, 0);
        if let Command::OpenSector { targets, .. } = &mut open {
            targets.clone_from(&group.1);
        }
        self.must(open)?;
        let copy = self.open_copy(sector, target)?;
        self.oracle.store_file(target, copy, sector);
        self.note(format!("sector {sector} of {checkpoint} is written to {target}, and wants {} copies", group.0));
        let part = LayerPart { sector, part: 0, offset: 0, length: 100, entries: 3 };
        let parts = layers.keys().map(|layer| (*layer, part)).collect();
        self.must(seal_sector(sector, sha256(&[&sector.0]), copy, STORED_LEN, parts, layers))?;
        Ok(sector)
    }

    fn finish_task(&mut self, checkpoint: CheckpointId, source: SourceId) -> Outcome {
        let stats = TaskStats::default();
        self.must(Command::FinishTask { checkpoint, source, stats, warnings: Vec::new(), ground: None, entries: 0 })
    }

    /// Backs up sources. Content that is lost, or that only absent targets have, is stored again.
    fn read_sources(&mut self, checkpoint: CheckpointId, sources: &[SourceId], group: &Group, to: TargetId) -> Outcome {
        let mut unusable = out_of_reach(&self.state, &self.absent(), &self.state.targets[&to]);
        unusable.extend(self.state.gone());
        let mut layers = Layers::new();
        for &source in sources {
            let base = self.state.checkpoints[&checkpoint].task(source).map(|task| task.layers.clone());
            let base = of_chain(&self.state, &base.unwrap_or_default());
            let is_stored_again = !base.is_disjoint(&unusable);
            if is_stored_again {
                self.count_work("backups that stored content again");
            }
            let full = base.is_empty() || is_stored_again || self.one_in(6);
            let is_unchanged = !full && self.one_in(5);
            if is_unchanged {
                continue;
            }
            // A full catalog lists the files that still exist. Any catalog may list a duplicate of a stored file.
            let mut refs = if full { base.clone() } else { BTreeSet::new() };
            refs.retain(|_| self.one_in(2));
            if self.one_in(4) {
                let known = self.state.sectors.values().filter(|it| !it.system && it.targets == group.1);
                let is_stored = |id: CheckpointId| self.state.checkpoints.get(&id).is_none_or(|it| it.is_complete());
                refs.extend(self.pick(&Vec::from_iter(known.filter(|it| is_stored(it.checkpoint)).map(|it| it.id))));
            }
            refs.retain(|sector| !unusable.contains(sector));
            self.must(Command::RaiseCopies { sectors: refs.iter().copied().collect(), copies: group.0 })?;
            let layer = LayerId(self.fresh_id());
            self.must(Command::OpenLayer { layer, checkpoint, source, full })?;
            layers.insert(layer, refs);
        }
        if !layers.is_empty() {
            self.write_sector(checkpoint, group, to, layers)?;
        }
        sources.iter().try_for_each(|source| self.finish_task(checkpoint, *source))
    }

    /// The chains of a source in the checkpoints that stay.
    fn kept_chains(&self, source: SourceId) -> BTreeSet<Vec<LayerId>> {
        let expired = retention_policy::over(&self.state);
        let leaving = versions::over(&self.state);
        let stays =
            |checkpoint| !expired.contains(&checkpoint) && !leaving.contains(&VersionRef { source, checkpoint });
        let kept = self.state.history().filter(|checkpoint| stays(checkpoint.id));
        let chains = kept.filter_map(|checkpoint| checkpoint.task(source)).map(|task| task.layers.clone());
        chains.filter(|chain| !chain.is_empty()).collect()
    }

    /// The layers of the chains that cannot be read now. The product's prune spares more, but only to avoid waiting.
    fn unreadable_layers(&mut self, source: SourceId) -> BTreeSet<LayerId> {
        let mut unreadable = BTreeSet::new();
        for chain in self.kept_chains(source) {
            if !self.read_chain(&chain) {
                unreadable.extend(chain);
            }
        }
        unreadable
    }

    fn read_chain(&mut self, chain: &[LayerId]) -> bool {
        of_chain(&self.state, chain).into_iter().all(|sector| self.read(sector))
    }

    /// A merge empties all sectors, because all are small. A prune empties those that happen to have much dead content,
    /// and those with erased data.
    fn sectors_to_empty(&mut self, max_waste: u8) -> BTreeSet<SectorId> {
        if self.rewrite.emptied.is_none() {
            let content = self.state.sectors.values().filter(|it| !it.system && (max_waste > 50 || self.one_in(3)));
            self.rewrite.emptied = Some(content.map(|sector| sector.id).chain(self.due_sectors()).collect());
        }
        self.rewrite.emptied.clone().unwrap_or_default()
    }

    /// Writes the new layers of some sources. The chains change only when the checkpoint is stored.
    fn rewrite_chains(
        &mut self,
        checkpoint: CheckpointId,
        sources: &[SourceId],
        group: &Group,
        to: TargetId,
    ) -> Outcome {
        let max_waste = self.state.checkpoints[&checkpoint].rewrite.as_ref().and_then(|rewrite| rewrite.max_waste);
        let mut layers = Layers::new();
        for &source in sources {
            let chains = match max_waste {
                Some(max_waste) => self.move_content(checkpoint, source, max_waste, &mut layers)?,
                None => self.merge_newest_chain(checkpoint, source, &mut layers)?,
            };
            self.rewrite.written.insert(source, chains);
        }
        if layers.is_empty() {
            return Ok(());
        }
        if max_waste.is_some() && self.one_in(2) {
            // The moved content fills a sector of its own.
            let moved = self.write_sector(checkpoint, group, to, Layers::new())?;
            for refs in layers.values_mut() {
                refs.insert(moved);
            }
        }
        self.write_sector(checkpoint, group, to, layers).map(drop)
    }

    /// Replaces each layer that needs a sector to be emptied.
    fn move_content(
        &mut self,
        checkpoint: CheckpointId,
        source: SourceId,
        max_waste: u8,
        layers: &mut Layers,
    ) -> Result<Vec<RebasedChain>, Failure> {
        let emptied = self.sectors_to_empty(max_waste);
        let fixed = self.unreadable_layers(source);
        let mut replacements: BTreeMap<LayerId, LayerId> = BTreeMap::new();
        let mut chains = Vec::new();
        for old in self.kept_chains(source) {
            for layer in &old {
                let sectors = of_chain(&self.state, &[*layer]);
                if fixed.contains(layer) || replacements.contains_key(layer) || sectors.is_disjoint(&emptied) {
                    continue;
                }
                let new = LayerId(self.fresh_id());
                let full = self.state.layers[layer].full;
                self.must(Command::OpenLayer { layer: new, checkpoint, source, full })?;
                layers.insert(new, &sectors - &emptied);
                replacements.insert(*layer, new);
            }
            let new: Vec<LayerId> = old.iter().map(|layer| *replacements.get(layer).unwrap_or(layer)).collect();
            if new != old {
                chains.push(RebasedChain { source, old, new, erased: erased_from(&self.state, source) });
            }
        }
        Ok(chains)
    }

    /// Writes the newest chain as one layer, as a synthetic backup does. Its content stays where it is.
    fn merge_newest_chain(
        &mut self,
        checkpoint: CheckpointId,
        source: SourceId,
        layers: &mut Layers,
    ) -> Result<Vec<RebasedChain>, Failure> {
        let old = self.state.newest_task(source).map(|task| task.layers.clone()).unwrap_or_default();
        if old.len() < 2 || !self.read_chain(&old) {
            return Ok(Vec::new());
        }
        let layer = LayerId(self.fresh_id());
        self.must(Command::OpenLayer { layer, checkpoint, source, full: true })?;
        layers.insert(layer, of_chain(&self.state, &old));
        Ok(vec![RebasedChain { source, old, new: vec![layer], erased: None }])
    }

    fn finish_rewrite(&mut self, checkpoint: CheckpointId, sources: &[SourceId]) -> Outcome {
        let own = Vec::from_iter(self.state.sectors.of(checkpoint).map(|sector| sector.id));
        if !own.into_iter().all(|sector| self.state.copies.of(sector).any(|copy| copy.is_stored())) {
            self.note(format!("{checkpoint} fails, because one of its sectors is lost"));
            return self.must(Command::AbandonCheckpoint { checkpoint });
        }
        for source in sources {
            let chains = self.rewrite.written[source].clone();
            if !chains.is_empty() {
                self.must(Command::Rebase { checkpoint, chains })?;
            }
            self.finish_task(checkpoint, *source)?;
        }
        Ok(())
    }
}
