//! A raft snapshot replaces a node's state without the commands that led to it. So a stolen leader could use one to
//! delete backups that only the owner may delete (`docs/dev/state.md`).
//!
//! The node therefore compares the snapshot with its own state. It refuses only a state that no valid commands can have
//! led to. If it cannot tell, it accepts: a node that was offline for long must be able to catch up.

use std::borrow::Cow;
use std::collections::BTreeSet;

use zoneward_base::ids::SourceId;

use super::Forgery;
use crate::commands::owner_approval::{OwnerAction, UsedApproval};
use crate::planted::{Bug, planted};
use crate::records::heads::owner_said;
use crate::records::{Checkpoint, CheckpointId, CopyState, Forgotten, State, Task, ZoneRecord};
use crate::retention::retention_policy::{much, needed, pinned, pinned_tasks};
use crate::retention::versions::VersionRef;

/// Checks a state that is to replace the `known` one. `credit_max_ms` is the most trusted time that the zone can have
/// by now, if the node's own clock tells that.
pub fn keeps_history(known: &State, new: &State, credit_max_ms: Option<u64>) -> Result<(), Forgery> {
    let Some(old) = &known.zone else { return Ok(()) };
    let Some(zone) = &new.zone else { return Ok(()) };
    if old.roster.is_none() || planted(Bug::SnapshotDropsBackups) {
        return Ok(());
    }
    if !has_owners_voter(old, zone) {
        return Err(Forgery::Word);
    }
    let act = match zone.owner_words.checked_sub(old.owner_words).ok_or(Forgery::Word)? {
        0 => None,
        1 => Some(proven_last_word(old, zone)?.act()),
        _ => {
            // The owner approved acts unknown to this node.
            proven_last_word(old, zone)?;
            return Ok(());
        }
    };
    let grace_s = match act {
        Some(OwnerAction::Grace { grace_s }) => grace_s.min(known.policy.grace_s),
        _ => known.policy.grace_s,
    };
    if new.policy.grace_s < grace_s {
        return Err(Forgery::Grace);
    }
    let most_ms = if planted(Bug::SnapshotTimeBelieved) { u64::MAX } else { credit_max_ms.unwrap_or(u64::MAX) };
    let credit_ms = zone.credit_ms.min(most_ms).max(old.credit_ms);
    let erased = erased_between(known, new, credit_ms);
    let transition = Transition { known, new, act, grace_ms: u64::from(grace_s) * 1000, credit_ms, erased };
    transition.check_prunes()?;
    transition.check_excuses()?;
    transition.check_unreferenced()?;
    transition.check_erasures()?;
    transition.check_checkpoints()?;
    transition.check_limits()
}

/// True if the first voter is the known one, or one that the owner named since.
fn has_owners_voter(old: &ZoneRecord, zone: &ZoneRecord) -> bool {
    if zone.generation == old.generation && zone.vouched == old.vouched {
        return true;
    }
    let Some(word) = &zone.vouched else { return false };
    zone.generation >= old.generation && word.generation == zone.generation && owner_said(zone, word)
}

/// The last signature that the new state has used, if it is the owner's and not of an earlier generation.
fn proven_last_word<'a>(old: &ZoneRecord, zone: &'a ZoneRecord) -> Result<&'a UsedApproval, Forgery> {
    let word = zone.last_word.as_ref().ok_or(Forgery::Word)?;
    let is_proven = word.generation >= old.generation && word.is_last_of(zone);
    if is_proven || planted(Bug::LastWordUnchecked) { Ok(word) } else { Err(Forgery::Word) }
}

/// The sources that an erasure can have taken out of the checkpoints between two states.
fn erased_between(known: &State, new: &State, credit_ms: u64) -> BTreeSet<SourceId> {
    let mut sources = BTreeSet::new();
    for erasure in new.erasures().iter().filter(|erasure| erasure.due_credit_ms <= credit_ms) {
        if known.erasure(erasure.order.id).is_none_or(|old| old.verified_ms.is_none()) {
            sources.extend(erasure.order.whole_sources());
        }
    }
    sources
}

/// The step from the known state to the new one.
struct Transition<'a> {
    known: &'a State,
    new: &'a State,
    /// The owner's act in between.
    act: Option<OwnerAction<'a>>,
    /// The shortest grace period in between.
    grace_ms: u64,
    /// The new state's trusted time, as far as it is accepted.
    credit_ms: u64,
    /// The sources that can have been erased in between.
    erased: BTreeSet<SourceId>,
}

impl Transition<'_> {
    /// A prune that may drop much needs the owner's signature.
    fn check_prunes(&self) -> Result<(), Forgery> {
        let drops_much = |checkpoint: &Checkpoint| checkpoint.rewrite.as_ref().is_some_and(|rewrite| rewrite.much);
        for prune in self.new.checkpoints.values().filter(|checkpoint| drops_much(checkpoint)) {
            let was_known = self.known.checkpoints.get(&prune.id).is_some_and(drops_much);
            let is_signed = matches!(self.act, Some(OwnerAction::Prune { checkpoint }) if checkpoint == prune.id);
            if !was_known && !is_signed {
                return Err(Forgery::Word);
            }
        }
        Ok(())
    }

    /// Excusing a node needs the owner's signature. With all others excused, one node could speed up trusted time.
    fn check_excuses(&self) -> Result<(), Forgery> {
        for new in self.new.nodes.values().filter(|node| node.is_excused) {
            let was_excused = self.known.nodes.get(&new.id).is_some_and(|node| node.is_excused);
            let is_signed = matches!(self.act, Some(OwnerAction::Excuse { node }) if node == new.id);
            if !was_excused && !is_signed {
                return Err(Forgery::Word);
            }
        }
        Ok(())
    }

    /// A new mark on an unreferenced file needs the owner's signature, and its grace period begins no earlier.
    fn check_unreferenced(&self) -> Result<(), Forgery> {
        let is_signed = matches!(self.act, Some(OwnerAction::Unreferenced { .. }));
        let passed_ms = self.credit_ms - self.known.credit_ms();
        for target in self.new.targets.values() {
            let known = self.known.targets.get(&target.id);
            for (copy, marked_ms) in &target.unreferenced {
                if known.and_then(|known| known.unreferenced.get(copy)) == Some(marked_ms) {
                    continue;
                }
                let is_backdated = self.new.credit_ms().saturating_sub(*marked_ms) > passed_ms;
                if !is_signed || is_backdated {
                    return Err(Forgery::Word);
                }
            }
        }
        Ok(())
    }

    /// A new erasure needs the owner's signature, and no grace period of one ends earlier than it can.
    fn check_erasures(&self) -> Result<(), Forgery> {
        for new in self.new.erasures() {
            if let Some(old) = self.known.erasure(new.order.id)
                && old.order == new.order
                && old.due_credit_ms == new.due_credit_ms
            {
                continue;
            }
            let is_signed = matches!(
                (self.act, new.order.act()),
                (Some(OwnerAction::Erase { digest }), OwnerAction::Erase { digest: of_order }) if digest == of_order
            );
            let is_hastened = !new.order.now && new.due_credit_ms < self.known.credit_ms() + self.grace_ms;
            if !is_signed || is_hastened {
                return Err(Forgery::Word);
            }
        }
        Ok(())
    }

    /// The longest time for which something that had this mark in the known state can have been forgotten.
    fn forgotten_ms_max(&self, known_mark: Option<Forgotten>) -> u64 {
        let earliest_mark_ms = match known_mark {
            Some(mark) => mark.credit_ms,
            None => self.known.credit_ms(),
        };
        self.credit_ms.saturating_sub(earliest_mark_ms)
    }

    /// True if the grace period of something that had this mark in the known state can be over.
    fn can_be_over(&self, known_mark: Option<Forgotten>) -> bool {
        known_mark.is_some_and(|mark| mark.now) || self.forgotten_ms_max(known_mark) >= self.grace_ms
    }

    /// True if a known task can have left its checkpoint. The signature has only a hash of the versions that it names.
    fn can_have_left(&self, task: &Task) -> bool {
        let is_signed = matches!(self.act, Some(OwnerAction::ForgetVersions { now: true, .. }));
        self.erased.contains(&task.source) || is_signed || self.can_be_over(task.forgotten)
    }

    /// The checkpoints that the owner forgot without a grace period.
    fn dropped(&self) -> &[CheckpointId] {
        match self.act {
            Some(OwnerAction::Forget { checkpoints, now: true }) => checkpoints,
            _ => &[],
        }
    }

    /// True if a prune may have given the checkpoints other layers.
    fn is_rewritten(&self) -> bool {
        let is_new_rewrite = |checkpoint: &Checkpoint| {
            if checkpoint.rewrite.is_none() || !checkpoint.is_complete() {
                return false;
            }
            let was_complete = self.known.checkpoints.get(&checkpoint.id).is_some_and(Checkpoint::is_complete);
            !was_complete
        };
        // A prune's own checkpoint leaves with the last source that it holds, which must be a removed one.
        let mut tasks = self.known.history().flat_map(|checkpoint| &checkpoint.tasks);
        let can_prune_have_left = !self.erased.is_empty()
            || tasks.any(|task| !self.new.sources.contains_key(&task.source) && self.can_have_left(task));
        self.new.checkpoints.values().any(is_new_rewrite) || !self.dropped().is_empty() || can_prune_have_left
    }

    /// Each known checkpoint stays intact until its grace period can be over.
    fn check_checkpoints(&self) -> Result<(), Forgery> {
        let dropped: BTreeSet<&CheckpointId> = self.dropped().iter().collect();
        let is_rewritten = self.is_rewritten();
        let mut kept = Vec::new();
        for old in self.known.checkpoints.values().filter(|checkpoint| checkpoint.is_complete()) {
            if dropped.contains(&old.id) || self.can_be_over(old.forgotten) {
                continue;
            }
            let may_lack = |task: &Task| old.task(task.source).is_some_and(|task| self.can_have_left(task));
            let old_rest = old.without(may_lack);
            if old_rest.tasks.is_empty() && !old.tasks.is_empty() {
                continue;
            }
            let new = self.new.checkpoints.get(&old.id).ok_or(Forgery::Checkpoint(old.seq))?.without(may_lack);
            let keeps_task = |old: &Task| match new.task(old.source) {
                Some(new) => {
                    (is_rewritten || old.layers == new.layers) && !self.is_grace_cut(old.forgotten, new.forgotten)
                }
                None => false,
            };
            let keeps_tasks = old_rest.tasks.len() == new.tasks.len() && old_rest.tasks.iter().all(keeps_task);
            if !new.is_complete() || self.is_grace_cut(old.forgotten, new.forgotten) || !keeps_tasks {
                return Err(Forgery::Checkpoint(old.seq));
            }
            kept.push((old_rest, new));
        }
        self.check_data(&Vec::from_iter(kept.iter().map(|(old, new)| (old.as_ref(), new.as_ref()))))
    }

    /// True if a new mark skips the grace period, or is dated earlier than it can have been made.
    fn is_grace_cut(&self, old: Option<Forgotten>, new: Option<Forgotten>) -> bool {
        let Some(mark) = new else { return false };
        let forgotten_ms = self.new.credit_ms().saturating_sub(mark.credit_ms);
        mark.now || forgotten_ms > self.forgotten_ms_max(old)
    }

    /// The checkpoints that stay, each in its old and its new form, must keep their layers, sectors and copies.
    fn check_data(&self, kept: &[(&Checkpoint, &Checkpoint)]) -> Result<(), Forgery> {
        let before = needed(self.known, kept.iter().map(|(old, _)| *old));
        let after = needed(self.new, kept.iter().map(|(_, new)| *new));
        for layer in before.layers.intersection(&after.layers) {
            if self.known.layers.get(layer) != self.new.layers.get(layer) {
                return Err(Forgery::Data);
            }
        }
        for sector in &after.sectors {
            if self.known.sectors.contains_key(sector) && !self.new.sectors.contains_key(sector) {
                return Err(Forgery::Data);
            }
        }
        // The file of an abandoned copy is deleted.
        for old in self.known.copies.values().filter(|copy| !copy.is_open() && after.sectors.contains(&copy.sector)) {
            if let Some(new) = self.new.copies.get(&old.id)
                && new.state == CopyState::Abandoned
            {
                return Err(Forgery::Data);
            }
        }
        Ok(())
    }

    /// New marks without the owner must keep to the limits of forgetting. That can be checked only while none of their
    /// checkpoints can have left.
    fn check_limits(&self) -> Result<(), Forgery> {
        let had_no_mark = |id: &CheckpointId| self.known.checkpoints.get(id).and_then(|old| old.forgotten).is_none();
        let marked = self.new.checkpoints.values().filter(|c| c.forgotten.is_some());
        let newly_marked: Vec<CheckpointId> = marked.map(|c| c.id).filter(had_no_mark).collect();
        let is_recent = self.credit_ms - self.known.credit_ms() < self.grace_ms;
        let mut newly_marked_tasks = Vec::new();
        for checkpoint in self.new.history() {
            let marked = checkpoint.tasks.iter().filter(|task| task.forgotten.is_some());
            newly_marked_tasks.extend(marked.map(|task| VersionRef { source: task.source, checkpoint: checkpoint.id }));
        }
        newly_marked_tasks.retain(|task| self.known.task_at(*task).is_some_and(|old| old.forgotten.is_none()));
        let is_signed = matches!(self.act, Some(OwnerAction::Forget { .. } | OwnerAction::ForgetVersions { .. }));
        if (newly_marked.is_empty() && newly_marked_tasks.is_empty()) || !is_recent || is_signed {
            return Ok(());
        }
        // These pins held all the time, whichever marks were removed meanwhile.
        let mut loosest = self.known.clone();
        loosest.checkpoints.retain(|id, _| self.new.checkpoints.contains_key(id));
        let mut gone = BTreeSet::new();
        for new in self.new.history() {
            gone.extend(new.forgotten_sources.iter().map(|source| VersionRef { source: *source, checkpoint: new.id }));
        }
        gone.retain(|task| self.new.task_at(*task).is_none());
        loosest.remove_tasks(&gone);
        for checkpoint in loosest.checkpoints.select_mut(Checkpoint::has_forgotten) {
            checkpoint.forgotten = None;
            for task in checkpoint.tasks.iter_mut().filter(|task| task.forgotten.is_some()) {
                task.forgotten = None;
            }
        }
        if let Some(zone) = &mut loosest.zone {
            zone.credit_ms = self.credit_ms;
        }
        let pins = pinned(&loosest);
        let task_pins = pinned_tasks(&loosest);
        let is_pinned = newly_marked.iter().any(|id| pins.contains_key(id))
            || newly_marked_tasks.iter().any(|task| task_pins.contains_key(task));
        let unmarked = self.new.history().filter(|c| c.forgotten.is_none());
        let stays = Vec::from_iter(unmarked.map(|c| c.without(|task| task.forgotten.is_some())));
        // The marked share only falls after the last mark, unless a prune or an erasure frees bytes of the others.
        let is_much = !self.is_rewritten() && much(self.new, &Vec::from_iter(stays.iter().map(Cow::as_ref))).is_some();
        if is_much || is_pinned { Err(Forgery::Limits) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests;
