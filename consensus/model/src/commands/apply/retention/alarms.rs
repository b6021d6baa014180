//! A backup also stores files that ransomware has corrupted, and retention would then delete their good versions.
//!
//! So a suspect backup raises an alarm ([`crate::retention::alarms`]), which holds the last good checkpoints of its
//! source. This module raises alarms, records the answers to them, and lets them expire. Further findings are merged
//! into the open alarm of their source. Alarms must be raised before the garbage collection of the same command.

use zoneward_base::ids::{CheckpointId, SourceId};

use crate::commands::apply::authority::{check_owner_approval, use_owner_approval};
use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow};
use crate::commands::owner_approval::{OwnerAction, OwnerApproval};
use crate::records::{Checkpoint, State, TaskState};
use crate::retention::alarms::{
    Alarm, AlarmAnswer, AlarmCause, AlarmEvidence, AlarmFinding, AlarmVerdict, LastGood, THAT_WAS_ME,
};
use crate::retention::retention_policy::sudden;
use crate::retention::versions::VersionRef;
use crate::sources::continuous::FOLD;

const DAY_MS: u64 = 24 * 3_600_000;

/// Raises the alarms that a checkpoint calls for. Runs when it has been stored, before anything is deleted.
pub(crate) fn judge(change: &mut StateChange<'_>, stored: CheckpointId) {
    let Some(checkpoint) = change.state.checkpoints.get(&stored) else { return };
    let seq = checkpoint.seq;
    let read = checkpoint.tasks.iter().filter(|task| task.state == TaskState::Done);
    let findings = Vec::from_iter(read.filter_map(|task| Some((task.source, *task.stats.finding.as_deref()?))));
    expire(change);
    for (source, finding) in findings {
        match finding {
            AlarmFinding::Suspect { evidence, good, good_moment_ms } => {
                let mut alarm = Alarm::new(change.state, source, seq, evidence, good);
                if let Some(good) = &mut alarm.good
                    && let Some(at_ms) = good_moment_ms
                {
                    *good = LastGood { seq: good.seq, at_ms, is_moment: true };
                }
                raise(change, alarm);
            }
            AlarmFinding::MoreRuin { files } => {
                let is_open_corruption =
                    |alarm: &Alarm| alarm.source == source && alarm.is_open() && alarm.is_of_corruption();
                if change.state.alarm_records().any(is_open_corruption) {
                    let evidence = AlarmEvidence { cause: AlarmCause::Ruined, files, of: 0 };
                    raise(change, Alarm::new(change.state, source, seq, evidence, None));
                }
            }
            AlarmFinding::Hint { .. } | AlarmFinding::Undone | AlarmFinding::Moved => {}
        }
    }
    // These include the changes from before the zone had this level.
    for mass_change in change.state.unanswered_changes() {
        let open = change.state.alarm_records().find(|alarm| alarm.source == mass_change.source && alarm.is_open());
        let is_covered = open.is_some_and(|alarm| alarm.evidence.cause >= AlarmCause::Changed);
        if !is_covered {
            raise(change, Alarm::of_change(change.state, mass_change));
        }
    }
    follow_tag(change, stored);
}

/// Opens an alarm, or merges it into the source's open one. The worse cause wins.
fn raise(change: &mut StateChange<'_>, mut new: Alarm) {
    let Some(zone) = &mut change.state.zone else { return };
    let held = new.held.clone();
    let source = new.source;
    match zone.alarms.iter_mut().find(|alarm| alarm.source == new.source && alarm.is_open()) {
        None => zone.alarms.push(new),
        Some(open) if open.evidence.cause < new.evidence.cause => {
            new.held.append(&mut open.held);
            *open = new;
        }
        Some(open) if new.is_of_corruption() => {
            open.evidence.files = open.evidence.files.saturating_add(new.evidence.files);
            open.evidence.of = open.evidence.of.max(open.evidence.files);
            open.held.append(&mut new.held);
        }
        Some(open) if new.evidence.cause == AlarmCause::Unrestored => open.held.append(&mut new.held),
        // A source with a mass change each hour would otherwise keep every backup.
        Some(_) => return,
    }
    change.rows.insert(StateRow::Zone);
    // Slow corruption shows only after days. By then retention may have forgotten the last good backup.
    let mut marked = Vec::from_iter(held.iter().map(|id| VersionRef { source, checkpoint: *id }));
    marked.retain(|version| change.state.task_at(*version).is_some_and(|task| task.forgotten.is_some_and(|m| !m.now)));
    let tasks = change.state.in_all_holders(&marked);
    super::versions::set_marks(change, &tasks, None);
    for id in held {
        if let Some(checkpoint) = change.state.checkpoints.get_mut(&id)
            && let Some(mark) = checkpoint.forgotten
            && !mark.now
        {
            checkpoint.forgotten = None;
            change.rows.insert(StateRow::Checkpoint(id));
        }
    }
}

/// Drops the alarms that were answered long enough ago, and those of a source that no backup has any more.
fn expire(change: &mut StateChange<'_>) {
    let mut left = Vec::from_iter(change.state.alarm_records().cloned());
    left.retain(|alarm| change.state.source_ever(alarm.source).is_some());
    for alarm in &mut left {
        alarm.held.retain(|id| change.state.checkpoints.contains_key(id));
    }
    if let Some(zone) = &mut change.state.zone
        && zone.alarms != left
    {
        zone.alarms = left;
        change.rows.insert(StateRow::Zone);
    }
}

/// Answers the alarms of a checkpoint that has the tag [`THAT_WAS_ME`], and opens them again when it loses the tag.
pub(crate) fn follow_tag(change: &mut StateChange<'_>, id: CheckpointId) {
    let Some(checkpoint) = change.state.checkpoints.get(&id) else { return };
    let is_tagged = checkpoint.tags.contains(THAT_WAS_ME);
    let newest_seq = change.state.newest().map_or(0, |newest| newest.seq);
    let with_open = Vec::from_iter(change.state.alarm_records().filter(|it| it.is_open()).map(|it| it.source));
    let meant = change.state.alarm_records().filter(|alarm| is_tag_meant_for(change.state, checkpoint, alarm));
    let meant = Vec::from_iter(meant.map(|alarm| (alarm.source, alarm.seq)));
    let Some(zone) = &mut change.state.zone else { return };
    for alarm in zone.alarms.iter_mut().filter(|alarm| meant.contains(&(alarm.source, alarm.seq))) {
        let may_reopen = alarm.seq == checkpoint.seq && !with_open.contains(&alarm.source);
        match alarm.answer.map(|answer| answer.verdict) {
            None if is_tagged => {
                // Each mass change is a separate problem. Ransomware damage is one, however long it lasted.
                let until_seq = if alarm.is_of_corruption() { newest_seq } else { checkpoint.seq };
                alarm.answer = Some(AlarmAnswer {
                    verdict: AlarmVerdict::Tagged,
                    until_seq,
                    at_ms: change.now,
                    credit_ms: zone.credit_ms,
                });
            }
            Some(AlarmVerdict::Tagged) if !is_tagged && may_reopen => alarm.answer = None,
            _ => continue,
        }
        change.rows.insert(StateRow::Zone);
    }
}

/// True if the tag on this checkpoint would be an answer to this alarm.
fn is_tag_meant_for(state: &State, checkpoint: &Checkpoint, alarm: &Alarm) -> bool {
    // Confirming a reorganised photo folder says nothing about corruption in another source.
    if alarm.is_of_corruption() && is_suspect_without_corruption(state, checkpoint.seq) {
        return false;
    }
    if alarm.seq_to_tag(state) == checkpoint.seq {
        return true;
    }
    // The mass changes in one day's hourly compactions are one problem.
    let is_later_compaction = checkpoint.tags.contains(FOLD) && checkpoint.seq > alarm.seq;
    let is_same_day = checkpoint.started_ms / DAY_MS == alarm.since_ms / DAY_MS;
    is_later_compaction && is_same_day && !alarm.is_of_corruption()
}

/// True if the checkpoint of this number has a mass change or an alarm that no corruption explains.
fn is_suspect_without_corruption(state: &State, seq: u64) -> bool {
    let is_corrupted = |source: SourceId| {
        state.alarm_records().any(|alarm| alarm.source == source && alarm.is_of_corruption() && alarm.stands())
    };
    sudden(state).iter().any(|found| found.seq == seq && !is_corrupted(found.source))
        || state.alarm_records().any(|alarm| alarm.seq == seq && !alarm.is_of_corruption())
}

/// Answers the alarms that the backups up to `until_seq` have raised for a source. A later one stays open.
pub fn answer(
    change: &mut StateChange<'_>,
    source: SourceId,
    until_seq: u64,
    is_undone: bool,
    owner: Option<&OwnerApproval>,
) -> ApplyResult {
    if until_seq > change.state.next_seq {
        return Err(Refusal::State("the alarm"));
    }
    let act = OwnerAction::Alarm { source, until_seq };
    if let Some(word) = owner {
        check_owner_approval(change, act, word)?;
    }
    let verdict = if is_undone {
        AlarmVerdict::Undone
    } else if owner.is_some() {
        AlarmVerdict::Signed
    } else {
        AlarmVerdict::Claimed
    };
    let mut all = change.state.alarms();
    let zone = change.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    for alarm in all.iter_mut().filter(|alarm| alarm.source == source && alarm.seq <= until_seq) {
        let takes_verdict = match verdict {
            AlarmVerdict::Undone => alarm.stands() && alarm.is_of_corruption(),
            AlarmVerdict::Signed => alarm.stands(),
            AlarmVerdict::Claimed | AlarmVerdict::Tagged => alarm.is_open(),
        };
        if takes_verdict {
            alarm.answer = Some(AlarmAnswer { verdict, until_seq, at_ms: change.now, credit_ms: zone.credit_ms });
        }
    }
    zone.alarms = all;
    change.rows.insert(StateRow::Zone);
    use_owner_approval(change, act, owner);
    Ok(())
}

#[cfg(test)]
mod tests;
