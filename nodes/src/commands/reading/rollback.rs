//! `rollback`: puts this node's sources back to a checkpoint, undoes that, or releases the replaced files.
//!
//! A rollback replaces a person's present files, so it only shows its plan unless `--apply` is given. The replaced
//! files are kept, and are deleted only by `--release --apply`. `zoneward_restore::rollback` does the work and keeps an
//! intent log, so an interrupted run goes on from its phase.
//!
//! There is at most one rollback at a time, so that the replaced files of two are never mixed.

mod report;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use zoneward_base::message::Text;
use zoneward_ops::backups;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::health::alarms;
use zoneward_ops::i18n::rollback::{GO_ON, RELEASE, RELEASE_UNDONE, how_on};
use zoneward_ops::process::interrupt;
use zoneward_ops::text::units::{bytes, count, show_path, shown};
use zoneward_restore::rollback::{
    self, ComparisonDepth, RollbackError, RollbackLog, RollbackPhase, RollbackPreview, RollbackReport, SkipCause,
};
use zoneward_sectors::restore::RestoreProgress;
use zoneward_zone::Zone;
use zoneward_zone::util::log::chain;

use crate::cli::{GlobalArgs, RollbackArgs};
use crate::commands::{open, threads};
use crate::output::Out;
use crate::progress::{Meter, ProgressDisplay};

pub(crate) use report::maintenance;

pub fn rollback(g: &GlobalArgs, out: Out, a: &RollbackArgs) -> Result<i32, Failure> {
    zoneward_ops::zone::recover::refuse_while_pending(&crate::commands::home(g)?)?;
    let mut zone = open(g)?;
    let only_asks = a.checkpoint.is_none() && !a.apply && !a.undo && !a.release;
    if only_asks {
        settle(&mut zone)?;
        let intent_log = RollbackLog::read(&zone.home).map_err(failure)?;
        report::status(out, &zone, intent_log.as_ref());
        return Ok(0);
    }
    let _lock = rollback::lock(&zone.home).map_err(failure)?;
    rollback::settle(&mut zone).map_err(failure)?;
    let intent_log = RollbackLog::read(&zone.home).map_err(failure)?;
    match (intent_log, a) {
        (Some(mut log), a) if a.undo => undo(out, &mut zone, &mut log),
        (Some(mut log), a) if a.release => release(out, &mut zone, &mut log, a.apply),
        (None, a) if a.undo || a.release => Err(nothing("there is no rollback on this node")),
        (intent_log, RollbackArgs { checkpoint: Some(checkpoint), apply, .. }) => {
            to_checkpoint(g, out, &mut zone, intent_log, checkpoint, *apply)
        }
        (Some(mut log), _) => match log.phase {
            RollbackPhase::Staging | RollbackPhase::Swapping => go_on(g, out, &mut zone, &mut log, false),
            RollbackPhase::Undoing => undo(out, &mut zone, &mut log),
            RollbackPhase::Releasing => release(out, &mut zone, &mut log, true),
            RollbackPhase::Swapped => Err(nothing("the rollback is already complete").help(RELEASE)),
            RollbackPhase::Undone => Err(nothing("the rollback was undone").help(RELEASE_UNDONE)),
        },
        (None, _) => Err(nothing("there is no rollback to resume").help("to start one: zoneward rollback CP")),
    }
}

fn nothing(what: &'static str) -> Failure {
    Failure::new(table::NO_ROLLBACK, what)
}

/// Refuses a second rollback, so that the replaced files of two are never mixed.
fn refuse_second(log: &RollbackLog) -> Failure {
    let what = match log.phase.is_under_way() {
        true => t!("a rollback to checkpoint {} is in progress", log.seq),
        false => t!("files from a rollback to checkpoint {} are still kept", log.seq),
    };
    Failure::new(table::ROLLBACK_EXISTS, what).help(how_on(log.phase))
}

fn to_checkpoint(
    g: &GlobalArgs,
    out: Out,
    zone: &mut Zone,
    intent_log: Option<RollbackLog>,
    checkpoint: &str,
    apply: bool,
) -> Result<i32, Failure> {
    let id = zone.state().find_checkpoint(checkpoint)?.id;
    if let Some(mut log) = intent_log {
        let is_same_and_unfinished =
            log.checkpoint == id && matches!(log.phase, RollbackPhase::Staging | RollbackPhase::Swapping);
        if is_same_and_unfinished && apply {
            return go_on(g, out, zone, &mut log, false);
        }
        return Err(refuse_second(&log));
    }
    let depth = if apply { ComparisonDepth::AllContent } else { ComparisonDepth::Preview };
    let compare = |progress: &RestoreProgress| rollback::outlook(zone, id, depth, progress);
    let seen = with_progress(g, t!("compared with the checkpoint"), 0, compare).map_err(failure)?;
    let sources = Vec::from_iter(seen.planned.iter().filter_map(|it| zone.state().source_ever(it.swap.source)));
    for line in alarms::warnings(zone.state(), zone.node(), id, &sources) {
        out.warn(line);
    }
    if !apply {
        report::outlook(out, zone, &seen);
        return Ok(0);
    }
    if seen.planned.is_empty() {
        report::left(out, zone, seen.seq, &seen.left);
        return Err(Failure::new(
            table::NOTHING_TO_ROLL_BACK,
            t!("no source on this node can be rolled back to checkpoint {}", seen.seq),
        )
        .why("the reason for each source is shown above; nothing was changed")
        .help("zoneward rollback CP shows it again; zoneward restore CP --to DIR restores into another folder"));
    }
    refuse_short(&seen)?;
    let partly = seen.left.iter().any(|l| matches!(l.why, SkipCause::Here(_)));
    report::left(out, zone, seen.seq, &seen.left);
    backups::separate(&crate::commands::context(g, zone))?;
    let mut intent_log = rollback::begin(zone, seen).map_err(failure)?;
    go_on(g, out, zone, &mut intent_log, partly)
}

fn refuse_short(seen: &RollbackPreview) -> Result<(), Failure> {
    let Some(s) = seen.short.first() else { return Ok(()) };
    let why = match s.needs.bytes > s.free.bytes || s.needs.entries <= s.free.entries {
        true => t!("about {} are needed and {} are free", bytes(s.needs.bytes), bytes(s.free.bytes)),
        false => {
            t!("space for {} files is needed, and there is space for {}", count(s.needs.entries), count(s.free.entries))
        }
    };
    let what = t!("there is not enough space on the disk that holds {}", s.place.display());
    Err(Failure::new(table::ROLLBACK_NO_SPACE, what)
        .why(t!("{why}: the current files are kept until you release them"))
        .help(
            "free up space, or restore only the files you need: zoneward restore CP PATH --in-place. Nothing was \
             changed",
        ))
}

fn go_on(
    g: &GlobalArgs,
    out: Out,
    zone: &mut Zone,
    intent_log: &mut RollbackLog,
    partly: bool,
) -> Result<i32, Failure> {
    let started = Instant::now();
    let total = intent_log.changed_bytes();
    let stage = |progress: &RestoreProgress| rollback::go_on(zone, intent_log, threads(), progress);
    let done = with_progress(g, t!("next to the current files"), total, stage);
    let done = done.map_err(|e| explained(out, zone, e))?;
    report::done(out, intent_log, &done, started.elapsed().as_secs_f64());
    Ok(code_of(&done, partly))
}

/// The exit code: incomplete if the user should look at something.
fn code_of(done: &RollbackReport, partly: bool) -> i32 {
    if done.is_fine() && !partly { 0 } else { exit::INCOMPLETE }
}

fn with_progress<T>(g: &GlobalArgs, label: Text, total: u64, run: impl FnOnce(&RestoreProgress) -> T) -> T {
    let progress = Arc::new(RestoreProgress { stop: interrupt::stop(), ..RestoreProgress::default() });
    let meter = Arc::new(Meter::default());
    meter.bytes.store(true, Ordering::Relaxed);
    meter.total.store(total, Ordering::Relaxed);
    meter.label(label);
    let _shown = {
        let progress = progress.clone();
        ProgressDisplay::start(g, meter, move |m| {
            m.done.store(progress.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
            m.file(&progress.current.ask());
        })
    };
    run(&progress)
}

fn undo(out: Out, zone: &mut Zone, intent_log: &mut RollbackLog) -> Result<i32, Failure> {
    if matches!(intent_log.phase, RollbackPhase::Undone | RollbackPhase::Releasing) {
        return Err(nothing("there is nothing left to restore").help(RELEASE_UNDONE));
    }
    let progress = RestoreProgress { stop: interrupt::stop(), ..RestoreProgress::default() };
    let done = rollback::undo(zone, intent_log, threads(), &progress).map_err(|e| match e {
        RollbackError::Incomplete(_) => explained(out, zone, e).help(
            "files that were edited after the rollback are taken from its checkpoint. Connect a target that has it, \
             and try again. Without one, move the files in .zoneward-rollback-…/old back manually",
        ),
        e => explained(out, zone, e),
    })?;
    report::undone(out, intent_log, done.as_ref());
    match done {
        Some(done) => Ok(code_of(&done, false)),
        None => Ok(0),
    }
}

fn release(out: Out, zone: &mut Zone, intent_log: &mut RollbackLog, apply: bool) -> Result<i32, Failure> {
    if intent_log.phase.is_under_way() {
        return Err(refuse_second(intent_log));
    }
    if !apply {
        rollback::refuse_release(zone, intent_log).map_err(|e| explained(out, zone, e))?;
        report::kept(out, intent_log);
        return Ok(0);
    }
    rollback::release(zone, intent_log).map_err(|e| explained(out, zone, e))?;
    report::released(out, intent_log);
    Ok(0)
}

/// Finishes a run that was interrupted just before it reported its end. If another process holds the lock, that one
/// does it.
fn settle(zone: &mut Zone) -> Result<(), Failure> {
    match rollback::lock(&zone.home) {
        Ok(_lock) => rollback::settle(zone).map_err(failure),
        Err(_) => Ok(()),
    }
}

/// Refuses to read sources while a rollback has changed only a part of them.
pub(crate) fn refuse_in_maintenance(zone: &mut Zone) -> Result<(), Failure> {
    settle(zone)?;
    backups::refuse_in_maintenance(zone.state(), zone.node())
}

/// A step's error, with help for the phase in which it ended.
fn explained(out: Out, zone: &Zone, e: RollbackError) -> Failure {
    if let RollbackError::Incomplete(r) = &e {
        out.warn_some(r.failed.iter().map(|(p, why)| t!("{}: {why}", show_path(p))), r.failed_count);
    }
    if let RollbackError::NotBackedUp(paths) = &e {
        out.warn_some(paths.iter().map(|path| t!("not in any checkpoint: {}", shown(path))), paths.len() as u64);
    }
    let help = match RollbackLog::read(&zone.home) {
        Ok(None) => t!("nothing was changed"),
        Ok(Some(log)) => how_on(log.phase),
        Err(e) => return failure(e),
    };
    let stop = e.is_interrupt();
    let f = failure(e);
    match f.help {
        Some(_) if !stop => f,
        _ => f.help(help),
    }
}

fn failure(e: RollbackError) -> Failure {
    if e.is_interrupt() {
        return Failure::new(table::INTERRUPTED, "interrupted").help(GO_ON);
    }
    let text = chain(&e);
    match e {
        RollbackError::Zone(e) => e.into(),
        RollbackError::IntentLog { .. } | RollbackError::WrongStep => {
            Failure::new(table::ROLLBACK_JOURNAL_DAMAGED, text).help(
                "this run changed nothing. All replaced files are in the .zoneward-rollback-… folders next to or \
                 inside the sources: docs/everyday/restore.md explains how to move them back manually",
            )
        }
        RollbackError::Incomplete(r) => {
            let code = match (r.damage_count, r.unreachable_count) {
                (0, 0) => exit::FAILED,
                (0, _) => exit::TARGET,
                _ => exit::DAMAGE,
            };
            let why = r.failed.first().map(|(p, why)| t!("{}: {why}", show_path(p)));
            Failure::new(table::ROLLBACK_INCOMPLETE.with_exit(code), text).why(why.unwrap_or_default())
        }
        RollbackError::NotBackedUp(_) => Failure::new(table::ROLLBACK_EXISTS, text)
            .help("move or delete the paths above, and run the command again. Nothing was deleted"),
        RollbackError::NoCheckpoint(_) => Failure::new(table::ROLLBACK_INCOMPLETE.with_exit(exit::FAILED), text),
        RollbackError::Running(_) => Failure::new(table::CHECKPOINT_RUNNING, text)
            .why("its sources are being read")
            .help("wait until zoneward status shows that it has finished. Nothing was changed"),
        RollbackError::Move { .. } | RollbackError::Gone { .. } => Failure::new(table::ROLLBACK_MOVE_FAILED, text),
    }
}
