//! `undo`: after ransomware, restores good versions of only the corrupted files of a source, so that later work stays.
//!
//! It lists the files and changes nothing, unless `--apply` restores them in place or `--to` into another folder.
//! `--that-was-me` ends the alarm instead.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde_json::{Value, json};
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_ops::errors::convert::doubt_text;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::health::alarms::{self, Undo};
use zoneward_ops::i18n::next_commands;
use zoneward_ops::process::interrupt::stop;
use zoneward_ops::restore::exit_code;
use zoneward_ops::retention::{self, OwnerKeyPrompt};
use zoneward_ops::text::units::{bytes, count, local_time, show_path, shown, utc_time};
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_zone::Zone;
use zoneward_zone::util::paths::absolute;

use crate::cli::{GlobalArgs, UndoArgs};
use crate::commands::access::keys;
use crate::commands::cluster::node;
use crate::commands::source::find_source_ever;
use crate::commands::{ZoneUse, open_for, operate};
use crate::output::Out;
use crate::passphrase;
use crate::progress::{Meter, ProgressDisplay};

/// Files shown per list without `--all`.
const SHOWN_MAX: usize = 10;

pub fn undo(g: &GlobalArgs, out: Out, a: &UndoArgs) -> Result<i32, Failure> {
    let mut zone = open_for(g, if a.apply || a.that_was_me { ZoneUse::Change } else { ZoneUse::Read })?;
    if a.apply {
        zone = zone.with_offline_backups()?;
    }
    let source = chosen(&zone, a)?;
    if a.that_was_me {
        return that_was_me(g, out, &mut zone, &source);
    }
    let name = zone.state().name_on(zone.node(), &source);
    out.say(t!("searching {} for encrypted or damaged files …", show_path(&name)));
    let found = alarms::examine(&zone, &source, &stop())?;
    list(out, &found, if a.all { usize::MAX } else { SHOWN_MAX });
    let alarm = zone.state().alarm_of(source.id);
    if let Some(alarm) = &alarm
        && found.other_change.is_none()
    {
        match alarms::rollback_advice(zone.state(), zone.node(), &source, alarm) {
            Some(advice) => out.say(advice),
            None => {
                out.warn("the last good checkpoint was deleted, so some encrypted or damaged files may not be found")
            }
        }
    }
    if a.apply || a.to.is_some() {
        return give_back(g, out, &mut zone, &found, a.to.as_deref());
    }
    for line in alarms::other_change_warnings(zone.state(), zone.node(), &found) {
        out.warn(line);
    }
    out.json(&summary(&found, None));
    let name = next_commands::path(&name);
    if !found.ruin.files.is_empty() {
        let mut option = if found.is_live { "--apply" } else { "--to DIR" }.to_owned();
        if source.write_only {
            option += " --with-owner-key";
        }
        out.say(t!("nothing was changed. To restore these files: zoneward undo {name} {option}"));
    } else if let Some(alarm) = alarm
        && found.other_change.is_none()
    {
        let option = if alarm.is_of_corruption() { "--apply" } else { "--that-was-me" };
        out.say(t!("if nothing is wrong, clear the alarm: zoneward undo {name} {option}"));
    }
    Ok(exit::OK)
}

fn chosen(zone: &Zone, a: &UndoArgs) -> Result<Source, Failure> {
    let state = zone.state();
    let ids: BTreeSet<_> = match &a.source {
        Some(text) => [find_source_ever(zone, text)?].into(),
        None => state.alarms().iter().filter(|alarm| alarm.is_open()).map(|alarm| alarm.source).collect(),
    };
    let sources = Vec::from_iter(ids.into_iter().filter_map(|id| state.source_ever(id)));
    match sources[..] {
        [source] => Ok(source.clone()),
        [] => Err(Failure::new(table::BAD_COMMAND_LINE, "no source has an alarm")
            .help("to search a source for encrypted or damaged files anyway: zoneward undo PATH")),
        _ => {
            let command =
                |source: &&Source| t!("zoneward undo {}", next_commands::path(&state.name_on(zone.node(), source)));
            Err(Failure::new(table::BAD_COMMAND_LINE, "several sources have an alarm: specify one")
                .help(Text::join(sources.iter().map(command), "; ")))
        }
    }
}

fn that_was_me(g: &GlobalArgs, out: Out, zone: &mut Zone, source: &Source) -> Result<i32, Failure> {
    let name = show_path(&zone.state().name_on(zone.node(), source));
    let had_alarm = zone.state().alarm_of(source.id).is_some();
    if had_alarm {
        let until_seq = zone.state().newest().map_or(0, |newest| newest.seq);
        let can_sign = node::is_watched(out) || passphrase::is_given(g.passphrase_file.as_deref(), keys::VARIABLE);
        let unlock: OwnerKeyPrompt<'_> = &|zone| Ok(keys::unlock(g, zone)?.keys);
        let owner = if can_sign { Some(unlock) } else { None };
        operate(g, zone, |cx| retention::that_was_me(cx, source.id, until_seq, owner))?;
        out.say("cleared the alarm");
    } else {
        out.say(t!("{name} has no alarm"));
    }
    // After a recovery, damage only in recovery points is listed, with no alarm.
    zoneward_ops::health::alarms::note_undone(zone.home.dir(), source.id);
    let still_warns = zone.state().alarm_of(source.id).is_some();
    if still_warns {
        out.say("no passphrase was given, so restores will show a warning for 30 more days");
    }
    out.json(
        &json!({"schema": "zoneward.alarm/1", "source": name, "alarm_ended": had_alarm, "still_warns": still_warns}),
    );
    Ok(exit::OK)
}

/// Prints the first files of each list. JSON has all.
fn list(out: Out, found: &Undo, shown_max: usize) {
    let ruin = &found.ruin;
    let whole = |path: &[u8]| show_path(&absolute(&found.name, path));
    out.say(t!(
        "encrypted or damaged files that have a good version: {} ({})",
        count(ruin.files.len() as u64),
        bytes(found.bytes())
    ));
    for (n, file) in ruin.files.iter().enumerate() {
        let origin = found.origin(file);
        let path = whole(&file.good.path);
        out.json(&json!({
            "type": "item", "path": path, "harm": file.harm, "remains": file.remains.as_deref().map(whole),
            "size": file.good.meta.size, "checkpoint": origin.seq, "at": utc_time(origin.at_ms), "moment": origin.is_moment,
        }));
        if n < shown_max {
            out.answer(format!("  {}  {path}", local_time(origin.at_ms)));
        }
    }
    let left_alone = Vec::from_iter(ruin.left_alone().cloned());
    let unjudged = t!("files that cannot be assessed and are left unchanged: {}", count(left_alone.len() as u64));
    let gone = t!(
        "files that were deleted since the last good checkpoint and are not restored: {}",
        count(found.gone.len() as u64)
    );
    for (kind, heading, paths) in [("unjudged", unjudged, &left_alone), ("gone", gone, &found.gone)] {
        if !paths.is_empty() {
            out.say(heading);
        }
        for (n, path) in paths.iter().enumerate() {
            out.json(&json!({"type": "left", "why": kind, "path": whole(path)}));
            if n < shown_max {
                out.answer(format!("  {}", whole(path)));
            }
        }
    }
    if ruin.files.len().max(left_alone.len()).max(found.gone.len()) > shown_max {
        out.say("--all lists every file");
    }
    out.warn_some(ruin.doubts.iter().map(doubt_text), ruin.doubts.len() as u64);
    if ruin.is_cut {
        out.warn(
            "this is only the first batch of files. Once they are restored in place, run the same command to find \
             the next batch",
        );
    }
}

/// Runs an undo, showing progress and result. Returns the exit code.
pub(crate) fn give_back(
    g: &GlobalArgs,
    out: Out,
    zone: &mut Zone,
    found: &Undo,
    to: Option<&Path>,
) -> Result<i32, Failure> {
    let progress = Arc::new(RestoreProgress { stop: stop(), ..RestoreProgress::default() });
    let meter = Arc::new(Meter::default());
    meter.bytes.store(true, Ordering::Relaxed);
    meter.total.store(found.bytes(), Ordering::Relaxed);
    let watched = progress.clone();
    let display = ProgressDisplay::start(g, meter, move |meter| {
        meter.done.store(watched.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
        meter.file(&watched.current.ask());
    });
    let mut report = RestoreReport::default();
    let done = operate(g, zone, |cx| alarms::undo(cx, found, to, &progress, &mut report));
    drop(display);
    let faults = report
        .failed
        .iter()
        .chain(&report.flaws)
        .map(|(path, why)| t!("{}: {why}", crate::commands::reading::restore::shown(path, to.is_none())));
    out.warn_some(faults, report.failed_count + report.flaws_count);
    crate::commands::reading::restore::limits::tell(out, &report, to.is_none());
    for folder in alarms::kept_folders(&report) {
        out.say(t!("the files that were replaced are kept in {folder}"));
    }
    report.is_reported();
    let has_ended = done?;
    let mut line = summary(found, Some(&report));
    line["alarm_ended"] = json!(has_ended);
    line["to"] = json!(to.map(shown));
    out.json(&line);
    out.say(t!("files restored: {}", count(report.files + report.others)));
    if has_ended {
        out.say("cleared the alarm");
    }
    if report.failed_count > 0 {
        out.say("next: fix the cause, and run the command again");
    } else if report.files > 0 && to.is_none() {
        out.say("next: zoneward backup");
    } else if report.files > 0 {
        let name = next_commands::path(&found.name);
        out.say(t!(
            "next: replace the encrypted or damaged files with them, run a backup, and clear the alarm: zoneward \
             undo {name} --apply"
        ));
    }
    let stays_open =
        to.is_none() && zone.state().alarm_of(found.source.id).is_some_and(|alarm| alarm.is_of_corruption());
    let is_partial = stays_open || found.is_incomplete();
    Ok(exit_code(&report).max(if is_partial { exit::INCOMPLETE } else { exit::OK }))
}

fn summary(found: &Undo, report: Option<&RestoreReport>) -> Value {
    let ruin = &found.ruin;
    json!({
        "type": "summary", "schema": "zoneward.undo/1", "source": show_path(&found.name), "dry_run": report.is_none(),
        "ruined": ruin.files.len(), "bytes": found.bytes(), "unjudged": ruin.left_alone().count(), "gone": found.gone.len(),
        "more": ruin.is_cut, "doubts": ruin.doubts, "restored": report.map_or(0, |it| it.files + it.others),
        "failed": report.map_or(0, |it| it.failed_count), "kept_in": report.map(alarms::kept_folders).unwrap_or_default(),
        "alarm_ended": false, "to": null,
    })
}
