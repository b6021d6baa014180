//! Anybody at a node can shorten the retention policy, and so can an intruder.
//!
//! So the settings from before such a change stay in force for 30 days of trusted time, beside the new ones. The same
//! holds for the retention of recovery points, and for a tag that kept a checkpoint. Only the owner's signature ends
//! such a wait sooner. No later change shortens the wait of an earlier one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, Digest, SourceId};

use crate::commands::edit_conflicts::{digest, of_retention};
use crate::records::State;
use crate::records::policy::Policy;
use crate::retention::retention_policy::{RetentionPolicy, SourceRetention};
use crate::sources::continuous::FOLD;

pub const WAIT_MS: u64 = 30 * 24 * 3_600_000;
/// The tag by which the retention policy keeps a checkpoint that a person undeleted.
pub const UNDELETED: &str = "undeleted";
/// The tag of a backup that the zone began automatically, to store lost content again.
pub const REPAIR: &str = "zoneward-repair";
/// The most former policies kept. Each costs a pass over all checkpoints. With more, every backup is kept.
pub(crate) const RULES_MAX: usize = 4;

/// A former setting, and the trusted time at which it stops counting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousSetting<T> {
    pub value: T,
    pub until_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PreviousPolicy {
    /// Oldest first. `None` keeps every backup.
    pub rules: Vec<PreviousSetting<Option<RetentionPolicy>>>,
    pub moments_s: Option<PreviousSetting<u32>>,
    /// Checkpoints that have lost a tag which kept them, and the trusted time until which they stay.
    pub untagged: BTreeMap<CheckpointId, u64>,
    /// The former retention of single sources, oldest first.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sources: BTreeMap<SourceId, Vec<PreviousSetting<SourceRetention>>>,
}

/// The changes that one signature confirms. The owner may not know of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConfirmedChanges {
    pub rules: bool,
    pub moments: bool,
    pub untagged: BTreeSet<CheckpointId>,
    /// The sources whose own retention is confirmed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub sources: BTreeSet<SourceId>,
}

impl ConfirmedChanges {
    /// The hash that the owner signs. It covers the settings, so it confirms no change that came in between.
    pub fn digest(&self, policy: &Policy) -> Digest {
        let of_zone = digest(&("confirmed", self, of_retention(policy)));
        if self.sources.is_empty() {
            return of_zone;
        }
        digest(&(of_zone, Vec::from_iter(self.sources.iter().map(|source| policy.retention_of(*source)))))
    }
}

impl Policy {
    pub fn retention_of(&self, source: SourceId) -> &SourceRetention {
        self.source_retention.get(&source).unwrap_or(&SourceRetention::Inherit)
    }

    /// The rules that a source has with this retention. `None` keeps every version.
    pub fn rules_with<'a>(&'a self, retention: &'a SourceRetention) -> Option<&'a RetentionPolicy> {
        match retention {
            SourceRetention::Inherit => self.retention.as_ref(),
            SourceRetention::KeepAll => None,
            SourceRetention::Rules(rules) => Some(rules),
        }
    }

    /// All rules that keep a source's versions with this retention. Those of the zone include its former ones.
    fn rules_in_force_with<'a>(&'a self, retention: &'a SourceRetention) -> Vec<Option<&'a RetentionPolicy>> {
        let mut all = vec![self.rules_with(retention)];
        if *retention == SourceRetention::Inherit {
            all.extend(self.former.rules.iter().map(|former| former.value.as_ref()));
        }
        all
    }

    /// All rules that keep a source's versions, the former ones included.
    pub fn rules_in_force(&self, source: SourceId) -> Vec<Option<&RetentionPolicy>> {
        let former = self.former.sources.get(&source).into_iter().flatten().map(|former| &former.value);
        [self.retention_of(source)].into_iter().chain(former).flat_map(|it| self.rules_in_force_with(it)).collect()
    }

    /// Whether a source may lose a version with the `new` retention that it keeps with the `old` one.
    pub fn keeps_less(&self, new: &SourceRetention, old: &SourceRetention) -> bool {
        new != old && self.rules_in_force_with(old).into_iter().any(|old| is_shorter(self.rules_with(new), old))
    }
}

impl PreviousPolicy {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether this signature would end a wait.
    pub fn waits_for(&self, confirmed: &ConfirmedChanges) -> bool {
        (confirmed.rules && !self.rules.is_empty())
            || (confirmed.moments && self.moments_s.is_some())
            || confirmed.sources.iter().any(|source| self.sources.contains_key(source))
            || confirmed.untagged.iter().any(|id| self.untagged.contains_key(id))
    }
}

/// Whether the `new` policy may drop a backup that the `old` one keeps.
pub fn is_shorter(new: Option<&RetentionPolicy>, old: Option<&RetentionPolicy>) -> bool {
    let Some(new) = new else { return false };
    let Some(RetentionPolicy { last, hourly, daily, weekly, monthly, yearly, within_s, tags }) = old else {
        return true;
    };
    new.last < *last
        || new.hourly < *hourly
        || new.daily < *daily
        || new.weekly < *weekly
        || new.monthly < *monthly
        || new.yearly < *yearly
        || new.within_s < *within_s
        || !new.tags.is_superset(tags)
}

impl State {
    /// Seconds that recovery points are kept: the setting, or a longer one still in force.
    pub fn moments_stay_s(&self) -> u32 {
        match &self.policy.former.moments_s {
            Some(former) => former.value.max(self.keep_moments_s()),
            None => self.keep_moments_s(),
        }
    }

    /// Whether some policy may drop a checkpoint sooner with these tags.
    pub fn loses_kept_tag(&self, id: CheckpointId, tags: &BTreeSet<String>) -> bool {
        let Some(checkpoint) = self.checkpoints.get(&id) else { return false };
        // The zone tags compactions and repairs as they begin. They go first, and mere compactions even without a
        // policy.
        let gets_own_tag = tags.difference(&checkpoint.tags).any(|tag| tag == FOLD || tag == REPAIR);
        let has_only_compaction_tag = tags.iter().eq([FOLD]);
        let becomes_only_a_compaction =
            self.policy.retention.is_none() && has_only_compaction_tag && *tags != checkpoint.tags;
        if checkpoint.is_complete() && (gets_own_tag || becomes_only_a_compaction) {
            return true;
        }
        let keeps = |rules: &RetentionPolicy, tags: &BTreeSet<String>| {
            tags.contains(UNDELETED) || !tags.is_disjoint(&rules.tags)
        };
        let former = self.policy.former.rules.iter().flat_map(|former| &former.value);
        let sources = self.policy.source_retention.keys().chain(self.policy.former.sources.keys());
        let of_sources = sources.flat_map(|source| self.policy.rules_in_force(*source)).flatten();
        let mut in_force = self.policy.retention.iter().chain(former).chain(of_sources);
        in_force.any(|rules| keeps(rules, &checkpoint.tags) && !keeps(rules, tags))
    }
}
