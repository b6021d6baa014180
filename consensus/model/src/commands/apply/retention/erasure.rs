//! Records erasures and their progress ([`crate::retention::erasure`]).

use std::collections::BTreeMap;

use zoneward_base::ids::{CopyId, ErasureId, SourceId, TargetId};

use crate::commands::apply::authority::{check_owner_approval, use_owner_approval};
use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow, users};
use crate::commands::owner_approval::OwnerApproval;
use crate::limits::WARNINGS_MAX;
use crate::records::{CopyState, State};
use crate::retention::erasure::{
    Erasure, ErasureOrder, ErasureStep, LEVEL, OPEN_MAX, PATHS_MAX, TargetErasure, TargetFinding,
};

/// The number of finished erasures that stay on record.
const FINISHED_MAX: usize = 20;

pub fn step(change: &mut StateChange<'_>, step: &ErasureStep) -> ApplyResult {
    if change.state.feature_level() < LEVEL {
        return Err(Refusal::State("the zone"));
    }
    let state = &*change.state;
    let known = |id: &ErasureId| state.erasure(*id).cloned().ok_or(Refusal::Unknown("the erasure"));
    let changed = match step {
        ErasureStep::Order { order, owner } => return record_order(change, order, owner),
        ErasureStep::Cancel { id } => {
            if !known(id)?.can_be_cancelled(state) {
                return Err(Refusal::State("the erasure"));
            }
            edit(change, |all| all.retain(|erasure| erasure.order.id != *id));
            return Ok(());
        }
        ErasureStep::Waiting { id, waits_for } => {
            Erasure { waits_for: waits_for.iter().take(WARNINGS_MAX).cloned().collect(), ..known(id)? }
        }
        ErasureStep::Verified { id, newest } => {
            let mut erasure = known(id)?;
            if !erasure.is_due(state) || state.newest().map(|checkpoint| checkpoint.id) != *newest {
                return Err(Refusal::State("the erasure"));
            }
            erasure.verified_ms = Some(change.now);
            erasure.waits_for.clear();
            add_targets(state, &mut erasure.targets);
            erasure
        }
        ErasureStep::Found { id, target, finding } => {
            let mut erasure = known(id)?;
            let record = erasure.targets.get_mut(target).ok_or(Refusal::Unknown("the target"))?;
            if erasure.verified_ms.is_none() || record.copies.iter().any(|copy| state.copies.contains_key(copy)) {
                return Err(Refusal::State("the erasure"));
            }
            record.finding = Some(*finding);
            if matches!(finding, TargetFinding::Erased { .. }) {
                record.copies.clear();
            }
            erasure
        }
    };
    edit(change, |all| {
        if let Some(erasure) = all.iter_mut().find(|erasure| erasure.order.id == changed.order.id) {
            *erasure = changed;
        }
    });
    Ok(())
}

fn edit(change: &mut StateChange<'_>, edit: impl FnOnce(&mut Vec<Erasure>)) {
    if let Some(zone) = &mut change.state.zone {
        edit(&mut zone.erasures);
        change.rows.insert(StateRow::Zone);
    }
}

fn record_order(change: &mut StateChange<'_>, order: &ErasureOrder, owner: &OwnerApproval) -> ApplyResult {
    check_owner_approval(change, order.act(), owner)?;
    let state = &*change.state;
    if state.erasure(order.id).is_some() {
        return Err(Refusal::Exists("the erasure"));
    }
    let (finished, open): (Vec<&Erasure>, Vec<&Erasure>) = state.erasures().iter().partition(|e| e.is_finished(state));
    if order.paths.is_empty() || order.paths.len() > PATHS_MAX || open.len() >= OPEN_MAX {
        return Err(Refusal::Range("the number of paths to erase"));
    }
    for source in order.sources() {
        state.source_ever(source).ok_or(Refusal::Unknown("the source"))?;
        users::check_unlocked(change, source)?;
    }
    if order.whole_sources().any(|source| state.sources.contains_key(&source)) {
        return Err(Refusal::State("the source"));
    }
    let grace_ms = if order.now { 0 } else { u64::from(state.policy.grace_s) * 1000 };
    let mut erasure = Erasure {
        order: order.clone(),
        ordered_ms: change.now,
        due_credit_ms: state.credit_ms().saturating_add(grace_ms),
        waits_for: Vec::new(),
        verified_ms: None,
        targets: BTreeMap::new(),
    };
    if erasure.alarmed_source(state).is_some() {
        return Err(Refusal::State("the alarm"));
    }
    add_targets(state, &mut erasure.targets);
    let oldest = Vec::from_iter(finished.iter().rev().skip(FINISHED_MAX).map(|erasure| erasure.order.id));
    edit(change, |all| {
        all.retain(|erasure| !oldest.contains(&erasure.order.id));
        all.push(erasure);
    });
    use_owner_approval(change, order.act(), Some(owner));
    Ok(())
}

/// Adds the zone's targets, with the files that wait for their deletion there. Those can no longer be examined.
fn add_targets(state: &State, targets: &mut BTreeMap<TargetId, TargetErasure>) {
    for target in state.targets.values() {
        targets.entry(target.id).or_default().name.clone_from(&target.name);
    }
    for copy in state.copies.unsettled().filter(|copy| copy.state == CopyState::Abandoned) {
        if let Some(target) = targets.get_mut(&copy.target) {
            target.copies.insert(copy.id);
        }
    }
}

/// Runs before deleted copies leave the state. A bucket with versions may still have their files.
pub(crate) fn before_removal(change: &mut StateChange<'_>, copies: &[CopyId]) {
    if change.state.erasures().iter().all(|erasure| erasure.verified_ms.is_some()) {
        return;
    }
    let known = copies.iter().filter_map(|id| change.state.copies.get(id));
    let deleted = Vec::from_iter(known.map(|copy| (copy.target, copy.id)));
    edit(change, |all| {
        for erasure in all.iter_mut().filter(|erasure| erasure.verified_ms.is_none()) {
            for (target, copy) in &deleted {
                erasure.targets.entry(*target).or_default().copies.insert(*copy);
            }
        }
    });
}

/// Runs when an offline backup is imported. One from before an erasure was verified may bring its paths back.
pub(crate) fn reopen(change: &mut StateChange<'_>, source: SourceId, read_ms: u64) {
    let is_undone = |erasure: &Erasure| {
        erasure.verified_ms.is_some_and(|ms| read_ms <= ms) && erasure.order.sources().contains(&source)
    };
    if !change.state.erasures().iter().any(is_undone) {
        return;
    }
    edit(change, |all| {
        for erasure in all.iter_mut().filter(|erasure| is_undone(erasure)) {
            erasure.verified_ms = None;
            for target in erasure.targets.values_mut() {
                target.finding = None;
            }
        }
    });
}

#[cfg(test)]
mod tests;
