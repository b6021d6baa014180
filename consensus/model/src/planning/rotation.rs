//! Rotating disks are mostly unplugged, and after a disaster one of them may be all that is left.
//!
//! This module finds the backups that some targets restore without the others. From that it derives which checkpoints
//! retention must keep, and which sectors a new backup should not build on. A target that is behind must keep its last
//! complete backup of each source until it has a newer one. Swapped disks count as one location among the copies.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CheckpointId, CopyId, LayerId, SectorId, SourceId, TargetId};

use crate::planted::{Bug, planted};
use crate::records::{Checkpoint, Copy, CopyState, Layer, State, TargetRecord, Task};

impl TargetRecord {
    /// True for a folder: a disk, or a mounted share.
    pub fn is_disk(&self) -> bool {
        self.url.starts_with("file:")
    }

    /// True if the user marked the disk as rotating with others.
    pub fn is_swapped(&self) -> bool {
        self.swap_s.is_some()
    }
}

impl State {
    fn is_swapped(&self, target: TargetId) -> bool {
        self.targets.get(&target).is_some_and(TargetRecord::is_swapped)
    }

    /// True if one sector cannot have a copy on both: they are one target, or one failure domain. Swapped disks may
    /// share a domain, because each is to restore alone.
    pub fn exclude_each_other(&self, a: TargetId, b: TargetId) -> bool {
        if a == b {
            return true;
        }
        let domain = |id: TargetId| self.targets.get(&id).and_then(|target| target.domain.as_deref());
        let share_domain = domain(a).is_some() && domain(a) == domain(b);
        share_domain && !self.are_both_swapped(a, b)
    }

    fn are_both_swapped(&self, a: TargetId, b: TargetId) -> bool {
        self.is_swapped(a) && self.is_swapped(b)
    }

    /// True if a copy on `new` would count as one more, beside a copy on `old`.
    pub fn is_further_place(&self, new: TargetId, old: TargetId) -> bool {
        !self.exclude_each_other(new, old) && !self.are_both_swapped(new, old)
    }

    /// Counts copies on these targets. Those on swapped disks count as one.
    pub fn count_places(&self, targets: impl Iterator<Item = TargetId>) -> usize {
        let mut steady = 0;
        let mut has_swapped = false;
        for target in targets {
            if self.is_swapped(target) {
                has_swapped = true;
            } else {
                steady += 1;
            }
        }
        if has_swapped { steady + 1 } else { steady }
    }

    /// True for a swapped disk whose absence is no problem yet: it was seen within one rotation of all such disks, plus
    /// half a turn.
    pub fn is_excused(&self, target: &TargetRecord, now_ms: u64) -> bool {
        let Some(swap_s) = target.swap_s else { return false };
        let disks = self.targets.values().filter(|t| t.is_swapped()).count().max(2) as u64;
        let seen = |c: &Copy| c.proved_ms().max(c.verified_ms.unwrap_or(0));
        let seen_ms = self.copies.values().filter(|c| c.target == target.id).map(seen).max().unwrap_or(target.added_ms);
        let half_turn_ms = u64::from(swap_s) * 500;
        now_ms.saturating_sub(seen_ms) <= half_turn_ms * (2 * disks + 1)
    }

    /// The newest checkpoint that can be restored.
    pub fn newest(&self) -> Option<&Checkpoint> {
        self.history().next_back()
    }

    /// The targets that show a head of the newest checkpoint.
    pub fn up_to_date(&self) -> BTreeSet<TargetId> {
        let Some(head) = &self.head else { return BTreeSet::new() };
        if self.newest().map(|newest| newest.id) != Some(head.checkpoint) {
            return BTreeSet::new();
        }
        let shows_head = |target: &&TargetRecord| target.pointer.is_some_and(|pointer| pointer.n == head.n);
        self.targets.values().filter(shows_head).map(|target| target.id).collect()
    }

    /// The sectors that have a stored copy on one of some targets.
    pub fn sectors_on(&self, target: impl Fn(TargetId) -> bool) -> BTreeSet<SectorId> {
        self.copies.values().filter(|c| c.is_stored() && target(c.target)).map(|c| c.sector).collect()
    }

    /// The sectors that have stored copies, all of them on these targets.
    pub fn only_among(&self, targets: &BTreeSet<TargetId>) -> BTreeSet<SectorId> {
        if targets.is_empty() {
            return BTreeSet::new();
        }
        self.sectors_placed(|it| !it.stored_on.is_empty() && it.stored_on.iter().all(|t| targets.contains(t)))
    }

    /// The targets that have a stored copy of one of these sectors.
    pub fn targets_with(&self, sectors: &BTreeSet<SectorId>) -> Vec<&TargetRecord> {
        let copies = sectors.iter().flat_map(|id| self.copies.of(*id)).filter(|c| c.is_stored());
        let ids: BTreeSet<TargetId> = copies.map(|c| c.target).collect();
        ids.iter().filter_map(|id| self.targets.get(id)).collect()
    }
}

/// Finds the backups that are complete in some sectors, or on some targets.
#[derive(Debug)]
pub struct WholeBackupFinder<'a> {
    state: &'a State,
    sectors: BTreeSet<SectorId>,
    targets: BTreeSet<TargetId>,
    /// A cache of whether each layer is in them. Checkpoints share most of their layers.
    tried: BTreeMap<LayerId, bool>,
}

impl<'a> WholeBackupFinder<'a> {
    pub fn new(state: &'a State, sectors: BTreeSet<SectorId>) -> Self {
        Self { state, sectors, targets: BTreeSet::new(), tried: BTreeMap::new() }
    }

    pub fn target(state: &'a State, target: TargetId) -> Self {
        Self::on(state, |id| id == target)
    }

    pub fn on(state: &'a State, is_meant: impl Fn(TargetId) -> bool) -> Self {
        let targets = state.targets.keys().copied().filter(|id| is_meant(*id)).collect();
        Self { targets, ..Self::new(state, BTreeSet::new()) }
    }

    fn has(&self, sector: SectorId) -> bool {
        let is_there = |c: &Copy| c.is_stored() && self.targets.contains(&c.target);
        self.sectors.contains(&sector) || self.state.copies.of(sector).any(is_there)
    }

    /// The sectors that a chain needs besides these.
    pub fn lacks(&self, chain: &[LayerId]) -> BTreeSet<SectorId> {
        let mut needed = self.state.needed_by(chain).0;
        needed.retain(|id| !self.has(*id));
        needed
    }

    pub fn holds(&mut self, chain: &[LayerId]) -> bool {
        self.first_lacking(chain).is_none()
    }

    fn first_lacking(&mut self, chain: &[LayerId]) -> Option<&'a Layer> {
        let state = self.state;
        for layer in chain.iter().filter_map(|id| state.layers.get(id)) {
            let mut needed = layer.parts.iter().map(|part| part.sector).chain(layer.refs.iter().flatten().copied());
            let is_whole = self.tried.get(&layer.id).copied().unwrap_or_else(|| needed.all(|id| self.has(id)));
            self.tried.insert(layer.id, is_whole);
            if !is_whole {
                return Some(layer);
            }
        }
        None
    }

    /// The newest checkpoint up to a number in which a source is complete. The planner, `status` and `recover` all use
    /// this.
    pub fn newest(&mut self, source: SourceId, mut up_to: u64) -> Option<(&'a Checkpoint, &'a Task)> {
        let state = self.state;
        loop {
            let checkpoint = state.history_from(up_to).find(|c| !c.forgotten_sources.contains(&source))?;
            let task = checkpoint.task(source).filter(|task| !task.layers.is_empty())?;
            let Some(layer) = self.first_lacking(&task.layers) else { return Some((checkpoint, task)) };
            // The checkpoints since that layer was written need it too.
            let since = state.checkpoints.get(&layer.checkpoint).map_or(checkpoint.seq, |c| c.seq);
            up_to = since.min(checkpoint.seq).checked_sub(1)?;
        }
    }

    /// The last of these checkpoints in which a source is complete.
    pub fn last(&mut self, checkpoints: &[&'a Checkpoint], source: SourceId) -> Option<(&'a Checkpoint, &'a Task)> {
        for &checkpoint in checkpoints.iter().rev() {
            if let Some(task) = checkpoint.task(source)
                && !task.layers.is_empty()
                && task.forgotten.is_none()
                && self.holds(&task.layers)
            {
                return Some((checkpoint, task));
            }
        }
        None
    }
}

/// The backups that one target restores without any other.
#[derive(Clone, Debug, PartialEq)]
pub struct SoleTargetBackups<'a> {
    /// It has each source but the lacking ones as of this checkpoint, or a later one. `None` if it has no complete
    /// source.
    pub as_of: Option<&'a Checkpoint>,
    /// The newest checkpoint's sources of which it has no complete backup.
    pub lacks: Vec<SourceId>,
    /// The backup that it restores of each other source.
    pub whole: Vec<(&'a Checkpoint, &'a Task)>,
}

/// The sources that have content in the newest checkpoint.
fn newest_tasks<'a>(complete: &[&'a Checkpoint]) -> impl Iterator<Item = &'a Task> + use<'a> {
    complete.last().copied().into_iter().flat_map(|c| &c.tasks).filter(|t| !t.layers.is_empty())
}

/// The backups that a target restores alone. Only those count that its head describes.
pub fn alone<'a>(state: &'a State, target: &TargetRecord) -> SoleTargetBackups<'a> {
    let shown = state.shown_by(target);
    let readable = state.falls_back_to(target.id).unwrap_or(u64::MAX);
    let mut within = WholeBackupFinder::target(state, target.id);
    let mut out = SoleTargetBackups { as_of: None, lacks: Vec::new(), whole: Vec::new() };
    for task in newest_tasks(state.newest().as_slice()) {
        match within.newest(task.source, shown.seq_of(task.source).min(readable)) {
            Some(found) => out.whole.push(found),
            None => out.lacks.push(task.source),
        }
    }
    out.as_of = out.whole.iter().map(|(c, _)| *c).min_by_key(|c| c.seq);
    out
}

/// The checkpoints that every policy keeps: for each target, the last complete backup of each source, while the target
/// cannot get the newest one. That is so if the target is behind, or if only targets that are behind have the rest. The
/// checkpoint of an older head stays too. A target that is merely full holds nothing, or forgetting could never free
/// it.
pub fn held(state: &State) -> BTreeSet<CheckpointId> {
    let mut out = BTreeSet::new();
    if state.targets.len() <= 1 || planted(Bug::DiskHoldIgnored) {
        return out;
    }
    let kept = unforgotten(state);
    let current = state.up_to_date();
    let mut on_current = WholeBackupFinder::on(state, |id| current.contains(&id));
    for target in state.targets.values().filter(|target| !target.leaving) {
        let mut on_target = WholeBackupFinder::target(state, target.id);
        let lags = !current.contains(&target.id) || state.shown_by(target).is_catching_up();
        if lags && !current.is_empty() {
            out.extend(alone(state, target).whole.iter().map(|(checkpoint, _)| checkpoint.id));
        }
        for task in newest_tasks(&kept) {
            if let Some(source) = state.source_ever(task.source)
                && !state.is_chosen(&source.targets, target.id)
            {
                continue;
            }
            let can_get_newest = !lags && on_current.holds(&task.layers);
            if can_get_newest {
                continue;
            }
            let is_rest_elsewhere = !state.targets_with(&on_target.lacks(&task.layers)).is_empty();
            if is_rest_elsewhere && let Some((checkpoint, _)) = on_target.last(&kept, task.source) {
                out.insert(checkpoint.id);
            }
        }
    }
    out
}

/// The complete checkpoints without a mark, oldest first.
fn unforgotten(state: &State) -> Vec<&Checkpoint> {
    state.history().filter(|checkpoint| checkpoint.forgotten.is_none()).collect()
}

/// The sectors that a backup to `first` should not build on: only absent targets have them, and they lack copies, or a
/// disk takes the place of their disk.
pub fn out_of_reach(state: &State, absent: &BTreeSet<TargetId>, first: &TargetRecord) -> BTreeSet<SectorId> {
    let mut out = BTreeSet::new();
    if planted(Bug::BuildsOnAbsent) {
        return out;
    }
    for id in state.only_among(absent) {
        let stored = state.copies.of(id).filter(|copy| copy.is_stored());
        let holders: Vec<&TargetRecord> = stored.filter_map(|copy| state.targets.get(&copy.target)).collect();
        let places = state.count_places(holders.iter().map(|it| it.id).filter(|target| state.stays_on(id, *target)));
        let lacks_copies = state.sectors.get(&id).is_some_and(|sector| places < usize::from(sector.copies_wanted));
        let replaces_their_disk = first.is_disk() && holders.iter().any(|target| target.is_disk());
        if lacks_copies || replaces_their_disk {
            out.insert(id);
        }
    }
    out
}

/// A target's list of files, compared with the copies that the state has there.
#[derive(Debug, Default)]
pub struct TargetListing<'a> {
    pub whole: Vec<&'a Copy>,
    /// Stored copies that the list lacks, or has with another length.
    pub missing: Vec<&'a Copy>,
    /// Lost copies that the list has again.
    pub back: Vec<&'a Copy>,
}

/// Compares the lengths of a target's files with a state that is older than the list.
pub fn compare_list<'a>(state: &'a State, target: TargetId, files: &BTreeMap<CopyId, u64>) -> TargetListing<'a> {
    let mut out = TargetListing::default();
    for copy in state.copies.values().filter(|copy| copy.target == target) {
        let is_listed_whole = files.get(&copy.id) == Some(&copy.stored_len);
        match (copy.state, is_listed_whole) {
            (CopyState::Stored, true) => out.whole.push(copy),
            (CopyState::Stored, false) if !planted(Bug::OldTargetBelieved) => out.missing.push(copy),
            (CopyState::Lost, true) if !copy.is_unverifiable() => out.back.push(copy),
            _ => {}
        }
    }
    out
}

/// The bytes that a target with so much free space may be given unasked. The rest is left for the next backups.
pub fn spare_space(free_bytes: u64) -> u64 {
    free_bytes / 4 * 3
}

#[cfg(test)]
mod tests;
