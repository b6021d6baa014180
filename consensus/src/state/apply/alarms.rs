//! Raises, answers and ends the alarms of [`crate::alarms`].

use zoneward_base::ids::{CheckpointId, SourceId};

use super::forget::{owner_says, used_word};
use super::{Applied, Change, Refusal, Row};
use crate::alarms::{Alarm, AlarmAnswer, AlarmCause, Evidence, Finding, LEVEL, LastGood, THAT_WAS_ME, Verdict};
use crate::continuous::FOLD;
use crate::model::TaskState;
use crate::owner::{Act, OwnerWord};
use crate::retention_rules::sudden;

const DAY_MS: u64 = 24 * 3_600_000;

/// Runs when a checkpoint has been stored, before anything is deleted.
pub(super) fn judge(c: &mut Change<'_>, stored: CheckpointId) {
    if c.state.feature_level() < LEVEL {
        return;
    }
    let Some(checkpoint) = c.state.checkpoints.get(&stored) else { return };
    let seq = checkpoint.seq;
    let read = checkpoint.tasks.iter().filter(|task| task.state == TaskState::Done);
    let findings = Vec::from_iter(read.filter_map(|task| Some((task.source, *task.stats.finding.as_deref()?))));
    expire(c);
    for (source, finding) in findings {
        match finding {
            Finding::Suspect { evidence, good, good_moment_ms } => {
                let mut alarm = Alarm::new(c.state, source, seq, evidence, good);
                if let (Some(good), Some(at_ms)) = (&mut alarm.good, good_moment_ms) {
                    *good = LastGood { seq: good.seq, at_ms, is_moment: true };
                }
                raise(c, alarm);
            }
            Finding::MoreRuin { files } => {
                if c.state.alarm_records().any(|alarm| alarm.source == source && alarm.is_open() && alarm.is_of_ruin())
                {
                    let evidence = Evidence { cause: AlarmCause::Ruined, files, of: 0 };
                    raise(c, Alarm::new(c.state, source, seq, evidence, None));
                }
            }
            Finding::Hint { .. } | Finding::Undone => {}
        }
    }
    // These include the changes from before the zone had this level.
    for change in c.state.unanswered_changes() {
        let open = c.state.alarm_records().find(|alarm| alarm.source == change.source && alarm.is_open());
        if open.is_none_or(|alarm| alarm.evidence.cause < AlarmCause::Changed) {
            raise(c, Alarm::of_change(c.state, change));
        }
    }
    follow_tag(c, stored);
}

/// Opens an alarm, or adds it to the one that is open.
fn raise(c: &mut Change<'_>, mut new: Alarm) {
    let Some(zone) = &mut c.state.zone else { return };
    let held = new.held.clone();
    match zone.alarms.iter_mut().find(|alarm| alarm.source == new.source && alarm.is_open()) {
        None => zone.alarms.push(new),
        Some(open) if open.evidence.cause < new.evidence.cause => {
            new.held.append(&mut open.held);
            *open = new;
        }
        Some(open) if new.is_of_ruin() => {
            open.evidence.files = open.evidence.files.saturating_add(new.evidence.files);
            open.evidence.of = open.evidence.of.max(open.evidence.files);
            open.held.append(&mut new.held);
        }
        Some(open) if new.evidence.cause == AlarmCause::Unrestored => open.held.append(&mut new.held),
        // A source that changes all over each hour would otherwise keep every backup.
        Some(_) => return,
    }
    c.rows.insert(Row::Zone);
    // Slow ruin shows only after days. By then the rules may have forgotten the last good backup.
    for id in held {
        if let Some(checkpoint) = c.state.checkpoints.get_mut(&id)
            && checkpoint.forgotten.take_if(|mark| !mark.now).is_some()
        {
            c.rows.insert(Row::Checkpoint(id));
        }
    }
}

/// Drops the alarms that were answered long enough ago, and those of a source that no backup has any more.
fn expire(c: &mut Change<'_>) {
    let mut left = Vec::from_iter(c.state.alarm_records().cloned());
    left.retain(|alarm| c.state.source_ever(alarm.source).is_some());
    for alarm in &mut left {
        alarm.held.retain(|id| c.state.checkpoints.contains_key(id));
    }
    if let Some(zone) = &mut c.state.zone
        && zone.alarms != left
    {
        zone.alarms = left;
        c.rows.insert(Row::Zone);
    }
}

/// Answers the alarms that a checkpoint has raised, or opens them again, as its tags say.
pub(super) fn follow_tag(c: &mut Change<'_>, id: CheckpointId) {
    let Some(checkpoint) = c.state.checkpoints.get(&id) else { return };
    let is_tagged = checkpoint.tags.contains(THAT_WAS_ME);
    let newest_seq = c.state.newest().map_or(0, |newest| newest.seq);
    let with_open = Vec::from_iter(c.state.alarm_records().filter(|it| it.is_open()).map(|it| it.source));
    let is_ruined = |source| c.state.alarm_records().any(|it| it.source == source && it.is_of_ruin() && it.stands());
    let has_other_question = || {
        sudden(c.state).iter().any(|change| change.seq == checkpoint.seq && !is_ruined(change.source))
            || c.state.alarm_records().any(|it| it.seq == checkpoint.seq && !it.is_of_ruin())
    };
    let is_meant = |alarm: &&Alarm| {
        // A person who has sorted their photos says nothing of the ruin in another source.
        if alarm.is_of_ruin() && has_other_question() {
            return false;
        }
        // The sudden changes in the hourly folds of one day are one trouble.
        let is_later_fold = checkpoint.tags.contains(FOLD) && checkpoint.seq > alarm.seq && !alarm.is_of_ruin();
        alarm.seq_to_tag(c.state) == checkpoint.seq
            || (is_later_fold && checkpoint.started_ms / DAY_MS == alarm.since_ms / DAY_MS)
    };
    let meant = Vec::from_iter(c.state.alarm_records().filter(is_meant).map(|alarm| (alarm.source, alarm.seq)));
    let Some(zone) = &mut c.state.zone else { return };
    for alarm in zone.alarms.iter_mut().filter(|alarm| meant.contains(&(alarm.source, alarm.seq))) {
        let may_reopen = alarm.seq == checkpoint.seq && !with_open.contains(&alarm.source);
        match alarm.answer.map(|answer| answer.verdict) {
            None if is_tagged => {
                // Each sudden change is a trouble of its own. Ruin is one trouble, however long it went on.
                let until_seq = if alarm.is_of_ruin() { newest_seq } else { checkpoint.seq };
                alarm.answer =
                    Some(AlarmAnswer { verdict: Verdict::Tagged, until_seq, at_ms: c.now, credit_ms: zone.credit_ms });
            }
            Some(Verdict::Tagged) if !is_tagged && may_reopen => alarm.answer = None,
            _ => continue,
        }
        c.rows.insert(Row::Zone);
    }
}

/// Answers the alarms that the backups up to `until_seq` have raised for a source. A later one stays open.
pub fn answer(
    c: &mut Change<'_>,
    source: SourceId,
    until_seq: u64,
    is_undone: bool,
    owner: Option<&OwnerWord>,
) -> Applied {
    if c.state.feature_level() < LEVEL || until_seq > c.state.next_seq {
        return Err(Refusal::State("the alarm"));
    }
    let act = Act::Alarm { source, until_seq };
    if let Some(word) = owner {
        owner_says(c, act, word)?;
    }
    let verdict = match owner {
        _ if is_undone => Verdict::Undone,
        Some(_) => Verdict::Signed,
        None => Verdict::Claimed,
    };
    let mut all = c.state.alarms();
    let zone = c.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    for alarm in all.iter_mut().filter(|alarm| alarm.source == source && alarm.seq <= until_seq) {
        let is_news = match verdict {
            Verdict::Undone => alarm.stands() && alarm.is_of_ruin(),
            Verdict::Signed => alarm.stands(),
            Verdict::Claimed | Verdict::Tagged => alarm.is_open(),
        };
        if is_news {
            alarm.answer = Some(AlarmAnswer { verdict, until_seq, at_ms: c.now, credit_ms: zone.credit_ms });
        }
    }
    zone.alarms = all;
    c.rows.insert(Row::Zone);
    used_word(c, act, owner);
    Ok(())
}

#[cfg(test)]
mod tests;
