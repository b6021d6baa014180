//! Ransomware encrypts files, and the next backup stores them as they are. The zone then raises an *alarm* for that
//! source.
//!
//! This file warns whoever is about to get such files, and says how to get the good ones. It also runs `undo`, which
//! restores the last good versions of only the corrupted files. An undo clears the alarm only if no known or suspected
//! damage is left, because the alarm keeps the last good backup from being forgotten. The other answer to an alarm is
//! [`that_was_me`](crate::retention::that_was_me).

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zoneward_backup::ransomware::{CorruptedMoments, has_files};
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::{Source, State};
use zoneward_model::retention::alarms::{Alarm, AlarmCause, LastGood};
use zoneward_model::sources::workloads::Workload;
use zoneward_restore::recover::pending_items;
pub use zoneward_restore::undo::Undo;
use zoneward_sectors::extract::KEPT_PREFIX;
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_zone::Zone;

use crate::errors::{Failure, table};
use crate::i18n::next_commands;
use crate::text::time_input::exact;
use crate::text::units::{count, show_path, shown};
use crate::{OpContext, OpOutcome};

/// The warnings for whoever gets these sources from a checkpoint, which may stand for a recovery point.
pub fn warnings(state: &State, me: NodeId, checkpoint: CheckpointId, sources: &[&Source]) -> Vec<Text> {
    let Some(checkpoint) = state.checkpoints.get(&checkpoint) else { return Vec::new() };
    let mut all = Vec::new();
    for alarm in state.alarms_in(checkpoint) {
        if let Some(source) = sources.iter().find(|source| source.id == alarm.source) {
            all.extend(warning(state, me, source, &alarm));
        }
    }
    all
}

/// Names the suspect files, and how to get the good ones.
pub fn warning(state: &State, me: NodeId, source: &Source, alarm: &Alarm) -> Vec<Text> {
    let name = state.name_on(me, source);
    let shown = show_path(&name);
    let seq = alarm.seq;
    let mut lines = vec![match alarm.evidence.cause {
        AlarmCause::Ruined => {
            t!(
                "{shown} has files that look encrypted or damaged, possibly by ransomware: {} since checkpoint {seq}",
                count(alarm.evidence.files)
            )
        }
        AlarmCause::Changed => t!("{shown} looks suspicious: most of it changed at once in checkpoint {seq}"),
        AlarmCause::Unrestored => t!("{shown} may be an outdated copy since checkpoint {seq}"),
    }];
    if alarm.is_of_corruption() {
        lines.push(t!("to restore the last good versions: zoneward undo {}", next_commands::path(&name)));
    } else {
        lines.extend(rollback_advice(state, me, source, alarm));
    }
    lines
}

/// The warning for corrupted files that are in recovery points of the source `name`, but in no backup yet.
pub fn moments_warning(name: &[u8], ruin: &CorruptedMoments) -> Text {
    t!(
        "the recovery points of {} since {} have files that look encrypted or damaged, possibly by ransomware: {}",
        show_path(name),
        exact(ruin.since_ms),
        count(ruin.files)
    )
}

/// The last good state of an alarm, unless the owner has deleted it.
pub fn last_good(state: &State, alarm: &Alarm) -> Option<LastGood> {
    let good = alarm.good?;
    let is_stored = state.checkpoints.values().any(|c| c.seq == good.seq && c.is_complete());
    if is_stored { Some(good) } else { None }
}

/// The command that restores a whole source as it was before an alarm. Words in capitals are placeholders.
pub fn rollback_command(state: &State, me: NodeId, source: &Source, alarm: &Alarm) -> Option<Text> {
    let good = last_good(state, alarm)?;
    let backup = if good.is_moment { "latest".to_owned() } else { good.seq.to_string() };
    let stored = next_commands::path(&[backup.as_bytes(), b":", &state.name_on(me, source)].concat());
    let place = match source.workload() {
        None if source.is_on(me) => "--in-place --delete",
        None | Some(Workload::Remote(_) | Workload::Stream) => "--to DIR",
        Some(_) => "--into DESTINATION",
    };
    let time = if good.is_moment { format!(" --at {}", exact(good.at_ms)) } else { String::new() };
    let key = if source.write_only { " --with-owner-key" } else { "" };
    Some(t!("zoneward restore {stored}{time} {place}{key}"))
}

pub fn rollback_advice(state: &State, me: NodeId, source: &Source, alarm: &Alarm) -> Option<Text> {
    Some(t!("to restore all of it to its earlier state: {}", rollback_command(state, me, source, alarm)?))
}

/// Finds the corrupted files of a source, with or without an alarm. Changes nothing.
pub fn examine(zone: &Zone, source: &Source, stop: &Arc<AtomicBool>) -> Result<Undo, Failure> {
    if has_files(source) {
        return Ok(Undo::examine(zone, source, stop)?);
    }
    let state = zone.state();
    let advice = state.alarm_of(source.id).and_then(|alarm| rollback_advice(state, zone.node(), source, &alarm));
    let name = show_path(&state.name_on(zone.node(), source));
    Err(Failure::new(table::WORKLOAD_UNFIT, t!("{name} can only be restored as a whole"))
        .why("it is not stored file by file")
        .help(advice.unwrap_or_else(|| t!("zoneward checkpoints lists the checkpoints"))))
}

/// Restores the good versions, in place or into a folder. The report is filled also if that fails. Returns whether this
/// has ended an alarm.
pub fn undo(
    cx: &OpContext,
    found: &Undo,
    to: Option<&Path>,
    progress: &RestoreProgress,
    report: &mut RestoreReport,
) -> Result<OpOutcome<bool>, Failure> {
    let ruin = &found.ruin;
    if !ruin.files.is_empty() {
        let folder = to.map(crate::paths::stored_names::absolute).transpose()?;
        found.run(folder, crate::process::machine::threads(), progress, report)?;
    }
    let is_restored_in_place = to.is_none() && report.failed_count == 0;
    let is_repaired = ruin.files.is_empty() || is_restored_in_place;
    let is_damage_left = !is_repaired || ruin.is_cut || found.other_change.is_some();
    let is_in_doubt = !ruin.unjudged.is_empty() || !ruin.doubts.is_empty();
    if !is_damage_left && !is_in_doubt {
        note_undone(cx.home(), found.source.id);
    }
    let state = cx.state();
    let mut outcome = OpOutcome::new(false);
    let Some(alarm) = state.alarm_of(found.source.id) else { return Ok(outcome) };
    let is_later_alarm = alarm.seq > found.until_seq;
    if !alarm.is_of_corruption() || is_later_alarm {
        return Ok(outcome);
    }
    if !found.gone.is_empty() {
        outcome.warnings.push(t!(
            "files that were deleted since the last good checkpoint and are not restored: {}",
            count(found.gone.len() as u64)
        ));
    }
    outcome.warnings.extend(other_change_warnings(&state, cx.me(), found));
    if is_damage_left {
        return Ok(outcome);
    }
    // Without the last good backup, corrupted files look as if they had always been encrypted.
    if is_in_doubt || last_good(&state, &alarm).is_none() {
        outcome.warnings.push(t!(
            "the alarm stays open, because not all files could be checked. If they are intact: zoneward undo {} \
             --that-was-me",
            next_commands::path(&found.name)
        ));
        return Ok(outcome);
    }
    if found.is_offline() {
        outcome
            .warnings
            .push(t!("an alarm can be cleared only while the other nodes are reachable. Run this command again when \
                 they are"));
        return Ok(outcome);
    }
    let answer =
        Command::AnswerAlarm { source: found.source.id, until_seq: found.until_seq, is_undone: true, owner: None };
    // The files are restored, even if the other nodes are still off.
    match cx.propose(answer) {
        Ok(_) => outcome.value = true,
        Err(failure) => outcome.warnings.push(t!("the alarm stays open: {}", failure.what)),
    }
    Ok(outcome)
}

/// Removes the row of a source's corrupted files from the pending recovery list.
pub fn note_undone(home: &Path, source: SourceId) {
    zoneward_zone::util::log::dropped("record that a source was restored", pending_items::note_undone(home, source));
}

/// Warns of a mass change that an undo does not revert, with the commands for both cases: damage, or the person's work.
pub fn other_change_warnings(state: &State, me: NodeId, found: &Undo) -> Vec<Text> {
    let Some(change) = found.other_change else { return Vec::new() };
    let Some(alarm) = state.alarm_of(found.source.id) else { return Vec::new() };
    let name = next_commands::path(&found.name);
    let mut lines = vec![t!(
        "the alarm stays open, because most other files have changed too, and may be damaged beyond their first \
         bytes: {}",
        count(change.files)
    )];
    lines.extend(rollback_advice(state, me, &found.source, &Alarm { good: Some(change.before), ..alarm }));
    lines.push(t!("after that, run a backup and clear the alarm: zoneward undo {name} --apply"));
    lines.push(t!("if they are intact: zoneward undo {name} --that-was-me"));
    lines
}

pub fn kept_folders(report: &RestoreReport) -> BTreeSet<String> {
    let mut all = BTreeSet::from_iter(report.left_by_cut.iter().map(|folder| show_path(folder)));
    for moved in &report.put_aside {
        let path = Path::new(OsStr::from_bytes(&moved.to));
        if let Some(folder) = path.ancestors().find(|folder| is_kept_folder(folder)) {
            all.insert(shown(folder));
        }
    }
    all
}

fn is_kept_folder(folder: &Path) -> bool {
    let Some(name) = folder.file_name() else { return false };
    name.as_bytes().starts_with(KEPT_PREFIX.as_bytes())
}
