//! D7: once a target alone restores a source of a checkpoint, it does so until it is damaged or the user ends that: by
//! deleting the checkpoint or that version, erasing the whole source, evacuating the target, or lowering the source's
//! copies or targets. Erasing a path ends nothing: the rest of each backup must stay on each target.
//!
//! This oracle uses none of the product's planning or reporting code, and none of its records of copies and heads. It
//! keeps the files of each target, and follows them as a recovery does: from the head to the system data, from there to
//! a checkpoint's chain of layers, and from the layers to their sectors.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CheckpointId, CopyId, ErasureId, LayerId, SectorId, SourceId, TargetId};
use zoneward_model::commands::Command;
use zoneward_model::records::{Source, State, TaskState};
use zoneward_model::retention::erasure::ErasureStep;
use zoneward_model::retention::versions::VersionRef;

/// One source in one checkpoint.
type Backup = (CheckpointId, SourceId);

/// An error describes a backup that a target no longer restores.
pub type Verdict = Result<(), String>;

/// What a packer wrote into a layer.
#[derive(Default)]
struct Catalog {
    /// The sectors with its parts, and those with the content that it lists.
    sectors: BTreeSet<SectorId>,
    /// The content of a chain that ends with this layer, named by the checkpoint that read the source.
    content: Option<CheckpointId>,
}

/// What a recovery finds in a system sector.
struct SystemData {
    /// The sector itself, and its base if it is a difference.
    sectors: Vec<SectorId>,
    /// The sectors of each chain, and the backups whose content that chain gives.
    chains: Vec<(BTreeSet<SectorId>, Vec<Backup>)>,
}

#[derive(Default)]
struct TargetFiles {
    files: BTreeMap<CopyId, SectorId>,
    /// The head's number, and the system sector that it points to.
    head: Option<(u64, SectorId)>,
    /// Sectors whose file was destroyed here, and has not been replaced.
    damaged: BTreeSet<SectorId>,
    is_evacuated: bool,
    /// The backups from before the end of an evacuation that the user cancelled. The zone was free to move them away.
    evacuated: BTreeSet<Backup>,
    /// The backups that it restored after its last change.
    restorable: BTreeSet<Backup>,
}

#[derive(Default)]
pub struct Redundancy {
    targets: BTreeMap<TargetId, TargetFiles>,
    catalogs: BTreeMap<LayerId, Catalog>,
    systems: BTreeMap<SectorId, SystemData>,
    synthetic: BTreeSet<CheckpointId>,
    /// The content of each backup when its checkpoint was stored.
    contents: BTreeMap<Backup, CheckpointId>,
    /// The sectors of each backup's present chain.
    chains: BTreeMap<Backup, BTreeSet<SectorId>>,
    /// Chains that a rewrite has replaced, each with the targets that then had all the sectors which it dropped.
    /// Another target can get those later for other backups, under an older head. That copy was never one of this
    /// backup.
    replaced: BTreeMap<BTreeSet<SectorId>, BTreeSet<TargetId>>,
    numbers: BTreeMap<CheckpointId, u64>,
    forgotten: BTreeSet<CheckpointId>,
    /// The version in each backup, named by the backup that read it.
    versions: BTreeMap<Backup, Backup>,
    newest_versions: BTreeMap<SourceId, Backup>,
    /// The forgotten versions and the erased sources, each with the trusted time at which its grace period ends.
    forgotten_versions: BTreeMap<Backup, u64>,
    erased: BTreeMap<(ErasureId, SourceId), u64>,
    /// The backups that the user deleted, or whose copies the user lowered.
    released: BTreeSet<Backup>,
    /// For each source whose copies the user lowered, the sectors of that time. Later backups may still build on them.
    lowered: BTreeMap<SourceId, BTreeSet<SectorId>>,
    /// The settings that the user gave each source last.
    sources: BTreeMap<SourceId, Source>,
    /// How often a target was found to still restore a backup after a change that could have lost it.
    pub confirmed: u64,
}

impl Redundancy {
    /// Observes a command that took effect. `state` is the state after it.
    pub fn command(&mut self, command: &Command, state: &State) {
        match command {
            Command::OpenRewrite { checkpoint, .. } => drop(self.synthetic.insert(*checkpoint)),
            Command::OpenLayer { layer, checkpoint, .. } if !self.synthetic.contains(checkpoint) => {
                self.catalogs.entry(*layer).or_default().content = Some(*checkpoint);
            }
            Command::SealSector { sector, parts, refs, .. } => {
                for (layer, _) in parts {
                    let sectors = &mut self.catalogs.entry(*layer).or_default().sectors;
                    sectors.insert(*sector);
                    sectors.extend(refs.get(layer).into_iter().flatten());
                }
            }
            Command::Rebase { chains, .. } => {
                for chain in chains {
                    if let Some(last) = chain.new.last() {
                        self.catalogs.entry(*last).or_default().content = self.content_of(&chain.old);
                    }
                }
            }
            Command::StoreCheckpoint { checkpoint } => {
                self.note_stored(*checkpoint, state);
                self.note_chains(state);
            }
            Command::Forget { checkpoints, .. } => self.forgotten.extend(checkpoints),
            Command::Remember { checkpoints } => self.forgotten.retain(|id| !checkpoints.contains(id)),
            Command::ForgetVersions { versions, now, .. } => {
                for version in self.versions_at(versions) {
                    self.forgotten_versions.insert(version, end_of_grace(state, *now));
                }
            }
            Command::RememberVersions { versions } => {
                for version in self.versions_at(versions) {
                    self.forgotten_versions.remove(&version);
                }
            }
            Command::Erase { step: ErasureStep::Order { order, .. } } => {
                for whole in order.paths.iter().filter(|erased| erased.path.is_empty()) {
                    self.erased.insert((order.id, whole.source), end_of_grace(state, order.now));
                }
            }
            Command::Erase { step: ErasureStep::Cancel { id } } => self.erased.retain(|(of, _), _| of != id),
            Command::PutSource { source } => self.note_settings(source),
            Command::EditTarget { target, leaving: Some(leaving), .. } => {
                let files = self.targets.entry(*target).or_default();
                if std::mem::replace(&mut files.is_evacuated, *leaving) {
                    files.evacuated.extend(self.contents.keys());
                }
            }
            Command::RemoveTarget { target, .. } => self.destroy(*target),
            _ => {}
        }
    }

    fn versions_at(&self, references: &[VersionRef]) -> Vec<Backup> {
        references.iter().filter_map(|it| self.versions.get(&(it.checkpoint, it.source))).copied().collect()
    }

    /// True if the user has forgotten a backup's version or erased its source, and the grace period is over.
    fn may_leave(&self, backup: Backup, credit_ms: u64) -> bool {
        let as_version = self.versions.get(&backup).and_then(|version| self.forgotten_versions.get(version));
        let with_source = self.erased.iter().filter(|((_, source), _)| *source == backup.1).map(|(_, due_ms)| due_ms);
        with_source.chain(as_version).any(|due_ms| *due_ms <= credit_ms)
    }

    fn content_of(&self, chain: &[LayerId]) -> Option<CheckpointId> {
        self.catalogs.get(chain.last()?)?.content
    }

    fn sectors_of(&self, chain: &[LayerId]) -> BTreeSet<SectorId> {
        chain.iter().filter_map(|layer| self.catalogs.get(layer)).flat_map(|it| &it.sectors).copied().collect()
    }

    /// Records the content of a new checkpoint, and the forgotten backups that were deleted with it.
    fn note_stored(&mut self, id: CheckpointId, state: &State) {
        if let Some(checkpoint) = state.checkpoints.get(&id) {
            self.numbers.insert(id, checkpoint.seq);
            for task in &checkpoint.tasks {
                if task.state == TaskState::Done {
                    self.newest_versions.insert(task.source, (id, task.source));
                }
                if let Some(version) = self.newest_versions.get(&task.source) {
                    self.versions.insert((id, task.source), *version);
                }
                if let Some(content) = self.content_of(&task.layers) {
                    self.contents.insert((id, task.source), content);
                }
                if self.lowered.get(&task.source).is_some_and(|old| !old.is_disjoint(&self.sectors_of(&task.layers))) {
                    self.released.insert((id, task.source));
                }
            }
        }
        for backup in self.contents.keys() {
            let checkpoint = state.checkpoints.get(&backup.0);
            if checkpoint.is_some_and(|checkpoint| checkpoint.task(backup.1).is_some()) {
                continue;
            }
            let left_with_checkpoint = checkpoint.is_none() && self.forgotten.contains(&backup.0);
            if left_with_checkpoint || self.may_leave(*backup, state.credit_ms()) {
                self.released.insert(*backup);
            }
        }
    }

    fn note_chains(&mut self, state: &State) {
        for checkpoint in state.checkpoints.values().filter(|checkpoint| checkpoint.is_complete()) {
            for task in &checkpoint.tasks {
                let new = self.sectors_of(&task.layers);
                self.replaced.remove(&new);
                if let Some(old) = self.chains.insert((checkpoint.id, task.source), new.clone())
                    && old != new
                {
                    let has_dropped = |target: &TargetId| {
                        old.difference(&new).all(|dropped| self.files(*target).any(|(_, sector)| sector == *dropped))
                    };
                    let holders = self.targets.keys().copied().filter(has_dropped).collect();
                    self.replaced.insert(old, holders);
                }
            }
        }
    }

    fn note_settings(&mut self, source: &Source) {
        if let Some(before) = self.sources.insert(source.id, source.clone())
            && source.copies < before.copies
        {
            self.released.extend(self.contents.keys().filter(|backup| backup.1 == source.id));
            self.lowered.insert(source.id, self.catalogs.values().flat_map(|it| &it.sectors).copied().collect());
        }
    }

    /// Records the state that a system sector holds.
    pub fn write_system(&mut self, sector: SectorId, base: Option<SectorId>, state: &State) {
        let mut by_chain: BTreeMap<&[LayerId], Vec<Backup>> = BTreeMap::new();
        for checkpoint in state.checkpoints.values().filter(|checkpoint| checkpoint.is_complete()) {
            for task in &checkpoint.tasks {
                let backup = (checkpoint.id, task.source);
                let is_readable = task.layers.iter().all(|layer| state.layers.contains_key(layer));
                if let Some(content) = self.content_of(&task.layers)
                    && self.contents.get(&backup) == Some(&content)
                    && is_readable
                {
                    by_chain.entry(&task.layers).or_default().push(backup);
                }
            }
        }
        let chains = by_chain.into_iter().map(|(chain, backups)| (self.sectors_of(chain), backups)).collect();
        self.systems.insert(sector, SystemData { sectors: base.into_iter().chain([sector]).collect(), chains });
    }

    /// The files that a target has now, each with its sector.
    pub fn files(&self, target: TargetId) -> impl Iterator<Item = (CopyId, SectorId)> {
        self.targets.get(&target).into_iter().flat_map(|it| &it.files).map(|(copy, sector)| (*copy, *sector))
    }

    pub fn has_file(&self, target: TargetId, copy: CopyId) -> bool {
        self.targets.get(&target).is_some_and(|it| it.files.contains_key(&copy))
    }

    pub fn is_system(&self, sector: SectorId) -> bool {
        self.systems.contains_key(&sector)
    }

    /// The number of the head that a target has now.
    pub fn head(&self, target: TargetId) -> Option<u64> {
        Some(self.targets.get(&target)?.head?.0)
    }

    pub fn store_file(&mut self, target: TargetId, copy: CopyId, sector: SectorId) {
        let files = self.targets.entry(target).or_default();
        files.files.insert(copy, sector);
        files.damaged.remove(&sector);
        if self.head_leads_to(target, sector) {
            self.refresh(target);
        }
    }

    pub fn delete_file(&mut self, target: TargetId, copy: CopyId) -> Verdict {
        match self.targets.entry(target).or_default().files.remove(&copy) {
            Some(sector) if self.head_leads_to(target, sector) => self.check(target, "a file is deleted"),
            _ => Ok(()),
        }
    }

    pub fn write_head(&mut self, target: TargetId, n: u64, system: SectorId) -> Verdict {
        self.targets.entry(target).or_default().head = Some((n, system));
        self.check(target, "its head is replaced")
    }

    /// A file is lost through no fault of the zone.
    pub fn damage_file(&mut self, target: TargetId, copy: CopyId) {
        let files = self.targets.entry(target).or_default();
        if let Some(sector) = files.files.remove(&copy) {
            files.damaged.insert(sector);
            self.refresh(target);
        }
    }

    /// A target is lost with all its files.
    pub fn destroy(&mut self, target: TargetId) {
        self.targets.remove(&target);
    }

    fn system_of(&self, target: TargetId) -> Option<&SystemData> {
        self.systems.get(&self.targets.get(&target)?.head?.1)
    }

    fn head_leads_to(&self, target: TargetId, sector: SectorId) -> bool {
        let Some(system) = self.system_of(target) else { return false };
        system.sectors.contains(&sector) || system.chains.iter().any(|(sectors, _)| sectors.contains(&sector))
    }

    /// Finds the backups that a target restores now. Returns those that it restored before.
    fn refresh(&mut self, target: TargetId) -> BTreeSet<Backup> {
        let present: BTreeSet<SectorId> = self.files(target).map(|(_, sector)| sector).collect();
        let mut restorable = BTreeSet::new();
        if let Some(system) = self.system_of(target)
            && system.sectors.iter().all(|sector| present.contains(sector))
        {
            for (sectors, backups) in &system.chains {
                let counts = self.replaced.get(sectors).is_none_or(|holders| holders.contains(&target));
                if counts && sectors.is_subset(&present) {
                    restorable.extend(backups);
                }
            }
        }
        std::mem::replace(&mut self.targets.entry(target).or_default().restorable, restorable)
    }

    /// The sectors that a recovery of this backup needs, and that the target lacks.
    fn missing(&self, target: TargetId, backup: Backup) -> BTreeSet<SectorId> {
        let Some(system) = self.system_of(target) else { return BTreeSet::new() };
        let chain = system.chains.iter().filter(|(_, backups)| backups.contains(&backup));
        let mut missing: BTreeSet<SectorId> =
            chain.flat_map(|(sectors, _)| sectors).chain(&system.sectors).copied().collect();
        for (_, sector) in self.files(target) {
            missing.remove(&sector);
        }
        missing
    }

    /// True unless the user has ended this target's duty to keep the backup.
    fn is_owed(&self, target: TargetId, backup: Backup) -> bool {
        let is_chosen =
            self.sources.get(&backup.1).is_none_or(|it| it.targets.is_empty() || it.targets.contains(&target));
        let files = &self.targets[&target];
        is_chosen && !files.is_evacuated && !files.evacuated.contains(&backup) && !self.released.contains(&backup)
    }

    fn check(&mut self, target: TargetId, change: &str) -> Verdict {
        for backup in self.refresh(target) {
            if !self.is_owed(target, backup) {
                continue;
            }
            if self.targets[&target].restorable.contains(&backup) {
                self.confirmed += 1;
                continue;
            }
            let missing = self.missing(target, backup);
            if missing.is_disjoint(&self.targets[&target].damaged) {
                return Err(self.describe_loss(target, backup, &missing, change));
            }
        }
        Ok(())
    }

    fn describe_loss(&self, target: TargetId, backup: Backup, missing: &BTreeSet<SectorId>, change: &str) -> String {
        let is_somewhere = |sector| self.targets.values().any(|it| it.files.values().any(|found| found == sector));
        let cause = if missing.is_empty() {
            "The system data does not lead to that content".to_owned()
        } else if missing.iter().all(is_somewhere) {
            format!("It lacks the sectors {missing:?}, which other targets have")
        } else {
            format!("It lacks the sectors {missing:?}, and no target has them all")
        };
        let number = self.numbers[&backup.0];
        format!("target {target} no longer restores source {} of checkpoint {number} after {change}. {cause}", backup.1)
    }
}

fn end_of_grace(state: &State, is_skipped: bool) -> u64 {
    if is_skipped { 0 } else { state.credit_ms() + u64::from(state.policy.grace_s) * 1000 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zoneward_model::records::CheckpointKind;
    use zoneward_model::samples as s;

    fn apply(oracle: &mut Redundancy, state: &mut State, commands: &[Command]) {
        for command in commands {
            s::all_done(state, std::slice::from_ref(command));
            oracle.command(command, state);
        }
    }

    /// Target 2 restores checkpoint 1 from sector 1, under system sector 20. A prune has moved that content to sector
    /// 2, as system sector 21 says. The target has both system sectors, and lacks sector 2.
    fn pruned() -> (Redundancy, State) {
        let mut oracle = Redundancy::default();
        let mut state = State::default();
        apply(&mut oracle, &mut state, &[s::begin(), s::backup(1, CheckpointKind::Full, 1, true)].concat());
        oracle.write_system(s::sector(20), None, &state);
        oracle.store_file(s::target(2), s::copy(1), s::sector(1));
        let prune = [
            Command::OpenRewrite { checkpoint: s::checkpoint(2), max_waste: Some(10), owner: None },
            s::open_layer(2, 2, 1, true),
            s::open_sector(2, 2, false, 2),
            s::open_copy(2, 2, 1),
            s::seal(2, 2, &[(2, s::part(2, 0))]),
            s::rebase(2, 1, &[1], &[2]),
            s::finish_task(2, 1),
            s::store(2),
        ];
        apply(&mut oracle, &mut state, &prune);
        oracle.write_system(s::sector(21), None, &state);
        for n in [20, 21] {
            oracle.store_file(s::target(2), s::copy(n), s::sector(n));
        }
        oracle.write_head(s::target(2), 1, s::sector(20)).unwrap();
        (oracle, state)
    }

    #[test]
    fn old_sectors_may_go_only_after_the_new_ones_and_their_head_have_arrived() {
        let target = s::target(2);
        assert!(pruned().0.delete_file(target, s::copy(1)).is_err());
        assert!(pruned().0.delete_file(target, s::copy(20)).is_err());
        assert!(pruned().0.write_head(target, 2, s::sector(21)).is_err());
        let mut oracle = pruned().0;
        oracle.store_file(target, s::copy(2), s::sector(2));
        assert_eq!(oracle.write_head(target, 2, s::sector(21)), Ok(()));
        assert_eq!(oracle.delete_file(target, s::copy(1)), Ok(()));
        assert!(oracle.delete_file(target, s::copy(2)).is_err());
    }

    #[test]
    fn a_version_may_leave_only_if_it_is_forgotten_or_its_source_erased_and_the_grace_period_is_over() {
        let mut history = s::owned_story()[..s::begin().len()].to_vec();
        history.extend((1..=4).flat_map(|n| s::backup(n, CheckpointKind::Full, 2 - n % 2, true)));
        let state = s::state_after(&history);
        let forget = |source, now| s::forget_versions_by(&state, &s::owner(), &[s::version(source, 2)], now);
        let erase =
            |path, now| s::erase_by(&state, &s::owner(), s::erasure_order(s::erasure(1), s::source(1), path, now));
        let remember = Command::RememberVersions { versions: vec![s::version(1, 1)] };
        let remove = || Command::RemoveSource { source: s::source(1) };
        let cancel = Command::Erase { step: ErasureStep::Cancel { id: s::erasure(1) } };
        let week = || Command::Credit { credit_ms: 7 * 24 * 3_600_000 };
        for (commands, is_excused) in [
            (vec![forget(1, true)], true),
            (vec![forget(1, false), week()], true),
            (vec![forget(1, false)], false),
            (vec![forget(1, true), remember], false),
            (vec![forget(2, true)], false),
            (vec![remove(), erase("", true)], true),
            (vec![remove(), erase("", false)], false),
            (vec![remove(), erase("", false), cancel, week()], false),
            (vec![erase("a", true)], false),
        ] {
            let mut oracle = Redundancy::default();
            let mut state = State::default();
            apply(&mut oracle, &mut state, &[history.clone(), commands.clone()].concat());
            oracle.write_system(s::sector(20), None, &state);
            for n in [1, 2, 3, 4, 20] {
                oracle.store_file(s::target(1), s::copy(n), s::sector(n));
            }
            oracle.write_head(s::target(1), 1, s::sector(20)).unwrap();
            // The zone drops the version, whether or not it may.
            state.remove_tasks(&[s::version(1, 1), s::version(1, 2)].into());
            apply(&mut oracle, &mut state, &s::backup(5, CheckpointKind::Full, 2, true));
            assert_eq!(oracle.delete_file(s::target(1), s::copy(1)).is_ok(), is_excused, "{commands:?}");
        }
    }

    #[test]
    fn only_damage_and_the_user_excuse_a_loss() {
        let target = s::target(2);
        let mut oracle = pruned().0;
        oracle.store_file(target, s::copy(2), s::sector(2));
        oracle.damage_file(target, s::copy(2));
        assert_eq!(oracle.write_head(target, 2, s::sector(21)), Ok(()));

        let pause = Command::SetTarget { target, paused: Some(true), owner_key_hash: None };
        let source = pruned().1.sources[&s::source(1)].clone();
        let choose = |n| Command::PutSource { source: Source { targets: [s::target(n)].into(), ..source.clone() } };
        let copies = |n| Command::PutSource { source: Source { copies: Some(n), ..source.clone() } };
        for (commands, is_excused) in [
            (vec![s::edit_target(2, Some(true))], true),
            (vec![s::edit_target(1, Some(true))], false),
            (vec![pause], false),
            (vec![choose(1)], true),
            (vec![choose(2)], false),
            (vec![copies(2), copies(1)], true),
            (vec![copies(1), copies(2)], false),
        ] {
            let (mut oracle, mut state) = pruned();
            apply(&mut oracle, &mut state, &commands);
            assert_eq!(oracle.delete_file(target, s::copy(1)).is_ok(), is_excused, "{commands:?}");
        }
    }
}
