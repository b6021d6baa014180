//! Protects backups against somebody who has a target's credentials, on targets with object locks or versions.
//!
//! Locks expire, and a deletion in a versioned bucket hides a file behind a delete marker. So a periodic round extends
//! the locks of live copies and undeletes hidden ones. Nothing is remembered: each round queries the target. A lock
//! lasts twice the zone's grace period and is extended after a third of that time. So live data outlasts the grace
//! period, whatever happens to the nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::records::{CopyState, State};
use zoneward_sectors::ids::{CopyId, TargetId};
use zoneward_targets::{Protection, ProtectionReport, Target, TargetError};

/// Seconds for which a new object is locked.
pub fn lock_s(state: &State) -> u64 {
    u64::from(state.policy.grace_s) * 2
}

/// A target's protection against deletion, as shown to the user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProtectionStatus {
    /// A deletion only hides the object. `None`: the target refuses the query.
    pub versions: Option<bool>,
    /// The target refuses to delete locked objects.
    pub locks: Option<bool>,
    /// Days for which the target itself retains deleted objects.
    #[serde(default)]
    pub kept_days: Option<u32>,
    /// Objects that could not be locked.
    pub unlocked: u64,
    /// Hidden sectors that could not be undeleted.
    pub hidden: u64,
    /// Hidden sectors that were undeleted since the first round.
    pub brought_back: u64,
    /// Objects that the zone removed and the target still keeps.
    pub kept: u64,
}

impl ProtectionStatus {
    /// True for a target that simply deletes, so that there is nothing to report.
    pub fn is_plain(&self) -> bool {
        *self == ProtectionStatus { versions: Some(false), locks: Some(false), ..ProtectionStatus::default() }
    }

    /// Messages about changes that somebody else made in the bucket.
    pub fn alarms(&self) -> Vec<Text> {
        let mut out = Vec::new();
        if self.hidden > 0 {
            out.push(t!(
                "{} of its sectors are hidden by delete markers: they still exist and can be read, but a user with \
                 s3:DeleteObjectVersion must remove the markers",
                self.hidden
            ));
        }
        if self.brought_back > 0 {
            out.push(t!(
                "{} of its sectors were hidden by delete markers and have been restored: someone else is using its \
                 credentials",
                self.brought_back
            ));
        }
        out
    }

    /// Messages about all problems, the alarms included.
    pub fn concerns(&self) -> Vec<Text> {
        let mut out = self.alarms();
        if self.unlocked > 0 {
            out.push(t!(
                "{} objects on it could not be protected from deletion: these credentials need \
                 s3:ListBucketVersions, s3:GetObjectRetention and s3:PutObjectRetention",
                self.unlocked
            ));
        }
        out
    }

    fn take(&mut self, found: &ProtectionReport) {
        self.unlocked = found.unlocked;
        self.hidden = found.hidden.len() as u64;
        self.brought_back += found.brought_back.len() as u64;
        self.kept = found.kept;
    }
}

pub fn known(target: &dyn Target) -> Result<ProtectionStatus, TargetError> {
    let Protection { versions, locks, kept_days } = target.versioning().protection()?;
    Ok(ProtectionStatus { versions, locks, kept_days, ..ProtectionStatus::default() })
}

#[derive(Debug, Default)]
pub struct ProtectionRound {
    pub guard: ProtectionStatus,
    pub hidden: Vec<CopyId>,
    pub pause: Duration,
}

/// The longest pause, of at most a day, with which each lock is checked within a sixth of its length. So half of it is
/// always left. Only divisors of a day let the rounds reach every object.
fn pause(lock_s: u64, rounds: u64) -> Duration {
    let hours = [24, 12, 8, 6, 4, 3, 2].into_iter().find(|hours| hours * 3600 * rounds <= lock_s / 6);
    Duration::from_secs(hours.unwrap_or(1) * 3600)
}

/// Makes one round at one target. `before` is the result of earlier rounds.
pub fn protect(
    state: &State,
    id: TargetId,
    target: &dyn Target,
    purge: bool,
    before: Option<ProtectionStatus>,
) -> Result<ProtectionRound, TargetError> {
    let Some(record) = state.targets.get(&id) else { return Ok(ProtectionRound::default()) };
    let asked = known(target)?;
    let mut report = ProtectionStatus {
        versions: asked.versions,
        locks: asked.locks,
        kept_days: asked.kept_days,
        ..before.unwrap_or_default()
    };
    target.versioning().lock_for(lock_s(state));
    // Copies that are abandoned or no longer needed must not be undeleted.
    let keeps_replaced = zoneward_model::retention::deletion::keeps_replaced_sectors(state, id);
    let is_live = |c: &&zoneward_model::records::Copy| {
        c.target == id && if c.unneeded.is_some() { keeps_replaced } else { c.state != CopyState::Abandoned }
    };
    let live: BTreeSet<CopyId> = state.copies.values().filter(is_live).map(|c| c.id).collect();
    let found = target.versioning().protect(record.alias, &live, purge)?;
    report.take(&found);
    Ok(ProtectionRound { guard: report, hidden: found.hidden, pause: pause(lock_s(state), found.rounds) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_are_daily_unless_locks_are_short_or_many() {
        let hours = |lock_days: u64, rounds| pause(lock_days * 86_400, rounds).as_secs() / 3600;
        assert_eq!([hours(14, 0), hours(0, 0), hours(14, 1)], [24; 3]);
        assert_eq!([hours(14, 5), hours(14, 25), hours(14, 100), hours(2, 1), hours(0, 1)], [8, 2, 1, 8, 1]);
    }
}
