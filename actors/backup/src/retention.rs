//! Backups pile up, and the owner's retention policies say which to keep. This module applies them: [`judge()`] gives each
//! checkpoint and each version its reasons to stay, and one without any is due to be forgotten. Only [`apply`] changes
//! anything.

pub mod flood;
mod judge;
mod series;
mod torn;

use std::collections::BTreeSet;

use zoneward_model::commands::Command;
use zoneward_model::limits::FORGET_MAX;
use zoneward_model::records::State;
pub use zoneward_model::retention::previous_policy::{REPAIR, UNDELETED};
use zoneward_model::retention::retention_policy::{RetentionHold, RetentionPolicy, held_back_with};
use zoneward_model::retention::versions::VersionRef;
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Authority;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::time_zone;

pub use self::judge::{IMPORTED, JudgedCheckpoint, NO_POLICY, Policies, REMOVED, judge, judge_versions};
use self::judge::{as_applied, is_only_a_compaction};

/// The reason of a checkpoint that stays only because the owner has not confirmed a shorter policy.
pub const FORMER: &str = "former rules";
/// The most items that [`within_limits`] skips because only the owner may forget them.
const PASSED_MAX: usize = 8;

/// The zone's own policy, with the tag that keeps an undeleted checkpoint.
pub fn own_rules(state: &State) -> Option<RetentionPolicy> {
    state.policy.retention.as_ref().map(as_applied)
}

/// Checkpoints, and versions of single sources.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    pub checkpoints: Vec<CheckpointId>,
    pub versions: Vec<VersionRef>,
}

impl Selection {
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn len(&self) -> usize {
        self.checkpoints.len() + self.versions.len()
    }

    /// All that these verdicts do not keep. The checkpoints come newest first.
    pub fn unkept(state: &State, policies: &Policies, judged: &[JudgedCheckpoint]) -> Self {
        let checkpoints =
            judged.iter().filter(|verdict| verdict.reasons.is_empty()).map(|verdict| verdict.id).collect();
        let mut versions = judge_versions(state, policies, judged);
        versions.retain(|(_, reasons)| reasons.is_empty());
        Self { checkpoints, versions: versions.iter().map(|(version, _)| version.reference()).collect() }
    }

    /// Leaves out the versions that go with the selected checkpoints anyway.
    pub fn without_implied(mut self, state: &State) -> Self {
        let going = BTreeSet::from_iter(&self.checkpoints);
        let mut versions = state.versions_named(&self.versions);
        versions.retain(|version| version.holders.iter().any(|c| c.forgotten.is_none() && !going.contains(&c.id)));
        versions.sort_by_key(|version| version.checkpoint.seq);
        self.versions = versions.iter().map(|version| version.reference()).collect();
        self
    }

    /// Why only the owner may forget it.
    pub fn hold(&self, state: &State) -> Option<RetentionHold> {
        if self.is_empty() {
            return None;
        }
        held_back_with(state, &self.checkpoints, &state.in_all_holders(&self.versions))
    }

    /// The state after it is undeleted.
    pub fn undeleted_in(&self, state: &State) -> State {
        let ids = BTreeSet::from_iter(&self.checkpoints);
        let tasks = state.in_all_holders(&self.versions);
        let mut undeleted = state.clone();
        for checkpoint in undeleted.checkpoints.values_mut() {
            if ids.contains(&checkpoint.id) {
                checkpoint.forgotten = None;
            }
            let id = checkpoint.id;
            for task in &mut checkpoint.tasks {
                if tasks.contains(&VersionRef { source: task.source, checkpoint: id }) {
                    task.forgotten = None;
                }
            }
        }
        undeleted
    }

    /// The part of it that is forgotten, and that these policies would not keep if it were undeleted.
    pub fn unkept_if_undeleted(&self, state: &State, policies: &Policies) -> Self {
        let undeleted = self.undeleted_in(state);
        let mut unkept = unkept_by(&undeleted, policies);
        let ids = BTreeSet::from_iter(&self.checkpoints);
        let tasks = state.in_all_holders(&self.versions);
        unkept.checkpoints.retain(|id| ids.contains(id));
        unkept.versions.retain(|version| tasks.contains(version) || ids.contains(&version.checkpoint));
        unkept
    }

    fn keep_common(&mut self, other: &Self) {
        let checkpoints = BTreeSet::from_iter(&other.checkpoints);
        let versions = BTreeSet::from_iter(&other.versions);
        self.checkpoints.retain(|id| checkpoints.contains(id));
        self.versions.retain(|version| versions.contains(version));
    }
}

/// All that these policies do not keep.
pub fn unkept_by(state: &State, policies: &Policies) -> Selection {
    if !policies.has_rules() && !state.checkpoints.values().any(is_only_a_compaction) {
        return Selection::default();
    }
    Selection::unkept(state, policies, &judge(state, policies, &time_zone()))
}

/// The zone's policies first, and then each combination with the former ones that still apply. Sources do not depend on
/// each other's own policies, so one combination has a former one of each.
fn policies_in_force(state: &State) -> Vec<Policies> {
    let former = &state.policy.former;
    let mut of_sources = vec![Policies::of(&state.policy)];
    for at in 0..former.sources.values().map(Vec::len).max().unwrap_or(0) {
        let mut policies = Policies::of(&state.policy);
        for (source, settings) in &former.sources {
            if let Some(setting) = settings.get(at) {
                policies.set(*source, &setting.value);
            }
        }
        of_sources.push(policies);
    }
    let mut all = of_sources.clone();
    for setting in &former.rules {
        let zone = setting.value.as_ref().map(as_applied);
        all.extend(of_sources.iter().map(|policies| Policies { zone: zone.clone(), ..policies.clone() }));
    }
    all
}

/// All that is kept neither by the zone's policies nor by former ones that still apply.
pub fn expired(state: &State) -> Selection {
    let all = policies_in_force(state);
    let Some((present, former)) = all.split_first() else { return Selection::default() };
    let mut expired = unkept_by(state, present);
    for policies in former {
        if !expired.is_empty() {
            expired.keep_common(&unkept_by(state, policies));
        }
    }
    let untagged = &state.policy.former.untagged;
    expired.checkpoints.retain(|id| !untagged.contains_key(id));
    if !untagged.is_empty() {
        let mut versions = state.versions_named(&expired.versions);
        versions.retain(|version| !version.holders.iter().any(|holder| untagged.contains_key(&holder.id)));
        expired.versions = versions.iter().map(|version| version.reference()).collect();
    }
    expired
}

/// The [`expired`] checkpoints, newest first.
pub fn due(state: &State) -> Vec<CheckpointId> {
    expired(state).checkpoints
}

/// Checkpoints that only former policies keep, newest first.
pub fn kept_by_former(state: &State) -> Vec<CheckpointId> {
    if state.policy.former.is_empty() {
        return Vec::new();
    }
    let due = BTreeSet::from_iter(due(state));
    let mut kept = unkept_by(state, &Policies::of(&state.policy)).checkpoints;
    kept.retain(|id| !due.contains(id));
    kept
}

/// The versions that stay only because the zone still keeps whole checkpoints, as it did before its upgrade.
pub fn kept_since_upgrade(state: &State) -> Vec<VersionRef> {
    if !state.policy.keeps_whole_checkpoints {
        return Vec::new();
    }
    let mut separated = state.clone();
    separated.policy.keeps_whole_checkpoints = false;
    expired(&separated).without_implied(state).versions
}

/// The checkpoints and versions that the zone's policies no longer keep.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiredCheckpoints {
    /// Any node may forget these.
    pub goes: Selection,
    /// How many wait for the user, and why.
    pub waits: Option<(usize, RetentionHold)>,
}

/// Divides all that has [`expired`] into what goes now and what waits for the owner. If forgetting all of it needs the
/// owner, all waits. But a zone that prunes automatically, or only thins its compactions, goes as far as any node may.
pub fn unkept(state: &State) -> ExpiredCheckpoints {
    let mut due = expired(state).without_implied(state);
    due.checkpoints.reverse();
    let Some(why) = due.hold(state) else { return ExpiredCheckpoints { goes: due, waits: None } };
    let goes_as_far_as_allowed = state.policy.auto_prune || !Policies::of(&state.policy).has_rules();
    if goes_as_far_as_allowed {
        within_limits(&due, &|selection| selection.hold(state))
    } else {
        ExpiredCheckpoints { goes: Selection::default(), waits: Some((due.len(), why)) }
    }
}

/// Takes as many checkpoints and then versions as `hold` allows, oldest first, and skips each one that causes a hold.
/// Further ones never lift a hold, so a binary search finds the first such one.
fn within_limits(due: &Selection, hold: &dyn Fn(&Selection) -> Option<RetentionHold>) -> ExpiredCheckpoints {
    let add = |selection: &mut Selection, positions: std::ops::Range<usize>| {
        for at in positions {
            match at.checked_sub(due.checkpoints.len()) {
                None => selection.checkpoints.extend(due.checkpoints.get(at)),
                Some(at) => selection.versions.extend(due.versions.get(at)),
            }
        }
    };
    let mut goes = Selection::default();
    let mut next = 0;
    let mut reason: Option<RetentionHold> = None;
    for _ in 0..PASSED_MAX {
        let hold_with = |end: usize| {
            let mut more = goes.clone();
            add(&mut more, next..end);
            hold(&more)
        };
        let end = next + Vec::from_iter(next + 1..=due.len()).partition_point(|end| hold_with(*end).is_none());
        if end < due.len() && reason.is_none() {
            reason = match hold_with(end + 1) {
                // The last checkpoint that was verified as intact simply stays, without asking anybody.
                Some(RetentionHold::LastVerified(_)) => None,
                other => other,
            };
        }
        add(&mut goes, next..end);
        next = end + 1;
    }
    ExpiredCheckpoints { waits: reason.map(|why| (due.len() - goes.len(), why)), goes }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppliedRetention {
    pub forgotten: usize,
    pub forgotten_versions: usize,
}

/// Forgets the checkpoints and versions that the zone's policies no longer keep.
pub fn apply(authority: &dyn Authority) -> Result<AppliedRetention, ZoneError> {
    let Selection { checkpoints, versions } = unkept(&authority.view()).goes;
    let mut applied = AppliedRetention::default();
    for batch in checkpoints.chunks(FORGET_MAX) {
        if !authority.offer(Command::Forget { checkpoints: batch.to_vec(), now: false, owner: None })? {
            return Ok(applied);
        }
        applied.forgotten += batch.len();
    }
    for batch in versions.chunks(FORGET_MAX) {
        if !authority.offer(Command::ForgetVersions { versions: batch.to_vec(), now: false, owner: None })? {
            break;
        }
        applied.forgotten_versions += batch.len();
    }
    Ok(applied)
}

#[cfg(test)]
mod tests;
