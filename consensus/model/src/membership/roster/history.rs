//! A raft snapshot replaces a node's state without the commands that led to it. So a stolen leader could use one to
//! delete backups that only the owner may delete (`docs/dev/state.md`).
//!
//! The node therefore compares the snapshot with its own state. It refuses only a state that no valid commands can have
//! led to. If it cannot tell, it accepts: a node that was offline for long must be able to catch up.

use std::collections::BTreeSet;

use super::Forgery;
use crate::commands::owner_approval::{OwnerAction, UsedApproval};
use crate::planted::{Bug, planted};
use crate::records::heads::owner_said;
use crate::records::{Checkpoint, CheckpointId, CopyState, State, ZoneRecord};
use crate::retention::retention_policy::{much, needed, pinned};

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
    let transition = Transition { known, new, act, grace_ms: u64::from(grace_s) * 1000, credit_ms };
    transition.check_prunes()?;
    transition.check_excuses()?;
    transition.check_unreferenced()?;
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

    /// The longest time for which a known checkpoint can have been forgotten.
    fn forgotten_ms_max(&self, checkpoint: &Checkpoint) -> u64 {
        let earliest_mark_ms = match checkpoint.forgotten {
            Some(mark) => mark.credit_ms,
            None => self.known.credit_ms(),
        };
        self.credit_ms.saturating_sub(earliest_mark_ms)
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
        self.new.checkpoints.values().any(is_new_rewrite) || !self.dropped().is_empty()
    }

    /// Each known checkpoint stays intact until its grace period can be over.
    fn check_checkpoints(&self) -> Result<(), Forgery> {
        let dropped: BTreeSet<&CheckpointId> = self.dropped().iter().collect();
        let is_rewritten = self.is_rewritten();
        let mut kept = Vec::new();
        for old in self.known.checkpoints.values().filter(|checkpoint| checkpoint.is_complete()) {
            let has_no_grace = dropped.contains(&old.id) || old.forgotten.is_some_and(|mark| mark.now);
            if has_no_grace || self.forgotten_ms_max(old) >= self.grace_ms {
                continue;
            }
            let new = self.new.checkpoints.get(&old.id).ok_or(Forgery::Checkpoint(old.seq))?;
            let has_right_chains = is_rewritten || has_same_chains(old, new);
            if !new.is_complete() || self.is_grace_cut(old, new) || !has_right_chains {
                return Err(Forgery::Checkpoint(old.seq));
            }
            kept.push((old, new));
        }
        self.check_data(&kept)
    }

    /// True if a checkpoint's new mark skips the grace period, or is dated earlier than it can have been made.
    fn is_grace_cut(&self, old: &Checkpoint, new: &Checkpoint) -> bool {
        let Some(mark) = new.forgotten else { return false };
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
        if newly_marked.is_empty() || !is_recent || matches!(self.act, Some(OwnerAction::Forget { .. })) {
            return Ok(());
        }
        // These pins held all the time, whichever marks were removed meanwhile.
        let mut loosest = self.known.clone();
        loosest.checkpoints.retain(|id, _| self.new.checkpoints.contains_key(id));
        for checkpoint in loosest.checkpoints.select_mut(|c| c.forgotten.is_some()) {
            checkpoint.forgotten = None;
        }
        if let Some(zone) = &mut loosest.zone {
            zone.credit_ms = self.credit_ms;
        }
        let pins = pinned(&loosest);
        let stays: Vec<&Checkpoint> = self.new.complete().into_iter().filter(|c| c.forgotten.is_none()).collect();
        // The marked share only falls after the last mark, unless a prune frees bytes of the others.
        let is_much = !self.is_rewritten() && much(self.new, &stays).is_some();
        if is_much || newly_marked.iter().any(|id| pins.contains_key(id)) { Err(Forgery::Limits) } else { Ok(()) }
    }
}

fn has_same_chains(old: &Checkpoint, new: &Checkpoint) -> bool {
    old.tasks.len() == new.tasks.len()
        && old.tasks.iter().zip(&new.tasks).all(|(old, new)| old.source == new.source && old.layers == new.layers)
}

#[cfg(test)]
mod tests;
