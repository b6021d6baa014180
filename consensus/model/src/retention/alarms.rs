//! A backup also stores files that ransomware has encrypted, and retention would then delete the good versions.
//!
//! So a suspect backup raises an alarm, which is a record of its own. The alarm keeps the source's last good backup
//! until a person answers, and for 30 days more. An intruder can answer too, so a claim without the owner's signature
//! ends no warning. For a backup of a release that kept no such records, an alarm is derived from its statistics
//! for 30 days.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, SourceId};

use crate::records::{Checkpoint, State, Task, TaskState};
use crate::retention::retention_policy::{MassChange, PINNED_MS, sudden};

/// The tag by which a person confirms that the changes in a checkpoint were their own.
pub const THAT_WAS_ME: &str = "that-was-me";

/// The feature level that [`AlarmFinding::Moved`] needs.
pub const MOVED_LEVEL: u32 = 6;

/// The reason for an alarm, the weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlarmCause {
    /// The source came to a new node without a restore, and may be an older copy.
    Unrestored,
    /// Most of the source has changed or gone at once.
    Changed,
    /// Files are no longer what their names say.
    Ruined,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmEvidence {
    pub cause: AlarmCause,
    /// The suspect files, and all files. A dump or an image has 100 in all: percent.
    pub files: u64,
    pub of: u64,
}

/// The packer's verdict on one source in one backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum AlarmFinding {
    /// Raises an alarm. Without `good`, the backup before is the last good one.
    Suspect { evidence: AlarmEvidence, good: Option<CheckpointId>, good_moment_ms: Option<u64> },
    /// Too few files were corrupted for an alarm. Those of a week add up.
    Hint { files: u64 },
    /// Further files were corrupted while an alarm was open.
    MoreRuin { files: u64 },
    /// Most files changed back to what they were before an alarm.
    Undone,
    /// Most files were moved or renamed, and their content is unchanged.
    Moved,
}

/// The last state of a source before the suspect changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastGood {
    pub seq: u64,
    pub at_ms: u64,
    /// `at_ms` is a recovery point after that backup.
    pub is_moment: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlarmVerdict {
    /// "That was me", by the tag. Taking the tag off opens the alarm again.
    Tagged,
    /// "That was me", without a signature.
    Claimed,
    /// "That was me", signed by the owner.
    Signed,
    /// The corrupted files have their good versions again.
    Undone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmAnswer {
    pub verdict: AlarmVerdict,
    /// The answer covers the backups up to this number.
    pub until_seq: u64,
    pub at_ms: u64,
    pub credit_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    pub source: SourceId,
    pub evidence: AlarmEvidence,
    /// The number and the time of the backup that raised it.
    pub seq: u64,
    pub since_ms: u64,
    /// `None` if no earlier backup was left.
    pub good: Option<LastGood>,
    /// Only the owner may forget these; their recovery points stay.
    pub held: BTreeSet<CheckpointId>,
    pub answer: Option<AlarmAnswer>,
}

impl Alarm {
    /// The alarm that backup `seq` raises. It holds the source's backups from the last good one until that one.
    pub(crate) fn new(
        state: &State,
        source: SourceId,
        seq: u64,
        evidence: AlarmEvidence,
        good: Option<CheckpointId>,
    ) -> Self {
        let mut earlier = state.readings(source);
        earlier.retain(|(c, _)| c.seq < seq);
        let named_good = earlier.iter().position(|(c, _)| Some(c.id) == good);
        let good_at = named_good.unwrap_or(earlier.len().saturating_sub(1));
        let mut held: BTreeSet<CheckpointId> = earlier.iter().skip(good_at).map(|(c, _)| c.id).collect();
        let mut since_ms = 0;
        if let Some(suspect) = state.checkpoints.of(seq).next() {
            held.insert(suspect.id);
            since_ms = suspect.started_ms;
        }
        Self {
            source,
            evidence,
            seq,
            since_ms,
            good: earlier.get(good_at).map(|(c, task)| LastGood { seq: c.seq, at_ms: task.as_of_ms, is_moment: false }),
            held,
            answer: None,
        }
    }

    pub(crate) fn of_change(state: &State, change: MassChange) -> Self {
        let evidence = AlarmEvidence { cause: AlarmCause::Changed, files: change.files, of: change.of };
        Self::new(state, change.source, change.seq, evidence, None)
    }

    /// The backup whose tag answers it: its own, or the next one if the owner has deleted that.
    pub fn seq_to_tag(&self, state: &State) -> u64 {
        let later = state.checkpoints.values().filter(|c| c.is_complete() && c.seq >= self.seq);
        later.map(|c| c.seq).min().unwrap_or(self.seq)
    }

    pub fn is_open(&self) -> bool {
        self.answer.is_none()
    }

    pub fn is_of_corruption(&self) -> bool {
        self.evidence.cause == AlarmCause::Ruined
    }

    /// Whether the source may still have the suspect files. Anybody can say "that was me".
    pub fn stands(&self) -> bool {
        let Some(answer) = self.answer else { return true };
        match answer.verdict {
            AlarmVerdict::Tagged | AlarmVerdict::Claimed => true,
            AlarmVerdict::Signed | AlarmVerdict::Undone => false,
        }
    }

    pub(crate) fn has_expired(&self, credit_ms: u64) -> bool {
        let Some(answer) = self.answer else { return false };
        credit_ms.saturating_sub(answer.credit_ms) >= PINNED_MS
    }

    /// Whether the source's content of this time, in or after backup `seq`, may have suspect files.
    fn doubts(&self, seq: u64, as_of_ms: u64) -> bool {
        let is_cleared = match self.answer {
            Some(AlarmAnswer { verdict: AlarmVerdict::Signed, .. }) => true,
            Some(AlarmAnswer { verdict: AlarmVerdict::Undone, at_ms, .. }) => as_of_ms > at_ms,
            _ => false,
        };
        if is_cleared {
            return false;
        }
        if seq >= self.seq {
            return true;
        }
        // Between the last good state and the suspect backup, the damage may have begun.
        let Some(good) = self.good else { return false };
        seq >= good.seq && as_of_ms > good.at_ms
    }
}

impl State {
    /// The different contents of a source, oldest first, each in the first checkpoint that holds it.
    pub fn readings(&self, source: SourceId) -> Vec<(&Checkpoint, &Task)> {
        let mut all = Vec::from_iter(self.readings_back(source));
        all.reverse();
        all
    }

    /// Like [`Self::readings`], newest first. The iterator is lazy.
    pub fn readings_back(&self, source: SourceId) -> impl Iterator<Item = (&Checkpoint, &Task)> {
        let tasks = self.history().rev().filter_map(move |c| Some((c, c.task(source)?)));
        without_repeats(tasks.filter(|(_, task)| !task.layers.is_empty()))
    }

    /// The records that still hold backups, oldest first.
    pub fn alarm_records(&self) -> impl DoubleEndedIterator<Item = &Alarm> {
        self.zone.iter().flat_map(|zone| zone.alarms.iter().filter(|alarm| !alarm.has_expired(zone.credit_ms)))
    }

    /// The mass changes of the last 30 days that nobody has answered, oldest first.
    pub fn unanswered_changes(&self) -> Vec<MassChange> {
        let mut all = sudden(self);
        all.retain(|change| !self.is_answered(change));
        all
    }

    pub fn is_answered(&self, change: &MassChange) -> bool {
        let mut answers = self.alarm_records().filter(|it| it.source == change.source).filter_map(|it| it.answer);
        answers.any(|answer| answer.until_seq >= change.seq)
            || self.checkpoints.values().any(|c| c.seq == change.seq && c.tags.contains(THAT_WAS_ME))
    }

    /// All alarms, recorded or derived. A source has at most one that is open.
    pub fn alarms(&self) -> Vec<Alarm> {
        let mut all = Vec::from_iter(self.alarm_records().cloned());
        for change in self.unanswered_changes() {
            if !all.iter().any(|alarm| alarm.source == change.source && alarm.is_open()) {
                all.push(Alarm::of_change(self, change));
            }
        }
        all
    }

    /// The worst alarm of a source that [stands](Alarm::stands). Of two such, the older one has the better backup.
    pub fn alarm_of(&self, source: SourceId) -> Option<Alarm> {
        gravest(self.alarms().iter().filter(|alarm| alarm.source == source && alarm.stands()))
    }

    /// For each source that may have suspect files in this checkpoint, its worst alarm. Each kind of restore uses this.
    pub fn alarms_in(&self, checkpoint: &Checkpoint) -> Vec<Alarm> {
        let all = self.alarms();
        let of_task = |task: &Task| {
            gravest(all.iter().filter(|it| it.source == task.source && it.doubts(checkpoint.seq, task.as_of_ms)))
        };
        checkpoint.tasks.iter().filter_map(of_task).collect()
    }

    /// Whether a source in a checkpoint has files that look encrypted by ransomware. The backup that found them keeps
    /// this mark after its alarm has expired.
    pub fn has_encrypted_files(&self, checkpoint: &Checkpoint, task: &Task) -> bool {
        let alarms = || self.alarm_records().filter(|alarm| alarm.source == task.source && alarm.is_of_corruption());
        let has_found_some = match task.stats.finding.as_deref() {
            Some(AlarmFinding::Suspect { evidence, .. }) => evidence.cause == AlarmCause::Ruined,
            Some(AlarmFinding::MoreRuin { files }) => *files > 0,
            _ => false,
        };
        alarms().any(|alarm| alarm.doubts(checkpoint.seq, task.as_of_ms))
            || (has_found_some && !alarms().any(|alarm| alarm.seq <= checkpoint.seq))
    }
}

/// Of one source's tasks, newest first, leaves out those that only carry the one before them.
pub(crate) fn without_repeats<'a>(
    tasks: impl Iterator<Item = (&'a Checkpoint, &'a Task)>,
) -> impl Iterator<Item = (&'a Checkpoint, &'a Task)> {
    let mut tasks = tasks.peekable();
    std::iter::from_fn(move || {
        loop {
            let (checkpoint, task) = tasks.next()?;
            let is_as_before = tasks.peek().is_some_and(|(_, before)| before.as_of_ms == task.as_of_ms);
            if task.state != TaskState::Carried || !is_as_before {
                return Some((checkpoint, task));
            }
        }
    })
}

fn gravest<'a>(all: impl Iterator<Item = &'a Alarm>) -> Option<Alarm> {
    all.min_by_key(|alarm| (std::cmp::Reverse(alarm.evidence.cause), alarm.seq)).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_doubts_all_content_after_the_last_good_state_unless_it_is_cleared() {
        for (verdict, seq, as_of_ms, is_doubted) in [
            (None, 4, 400, false),
            (None, 5, 500, false),
            (None, 5, 501, true),
            (None, 7, 500, true),
            (Some(AlarmVerdict::Tagged), 9, 900, true),
            (Some(AlarmVerdict::Claimed), 9, 900, true),
            (Some(AlarmVerdict::Signed), 7, 700, false),
            (Some(AlarmVerdict::Undone), 8, 800, true),
            (Some(AlarmVerdict::Undone), 8, 801, false),
        ] {
            let alarm = Alarm {
                source: crate::samples::source(1),
                evidence: AlarmEvidence { cause: AlarmCause::Ruined, files: 9, of: 10 },
                seq: 7,
                since_ms: 700,
                good: Some(LastGood { seq: 5, at_ms: 500, is_moment: false }),
                held: BTreeSet::new(),
                answer: verdict.map(|verdict| AlarmAnswer { verdict, until_seq: 8, at_ms: 800, credit_ms: 0 }),
            };
            assert_eq!(alarm.doubts(seq, as_of_ms), is_doubted, "{verdict:?} {seq} {as_of_ms}");
        }
    }
}
