//! The second step of a recovery: the files are restored, the most important source first.
//!
//! This step ends the recovery only if all of the newest backup was restored in place without a failure. After any
//! other run the zone stays read-only, and the user is shown the next command. The restore may take a night, so the
//! questions about the [pending items](mod@pending) and about corrupted files are asked before it.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use zoneward_backup::copies::keyless::closed;
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_restore::recover::pending_items::is_held_back;
use zoneward_restore::recover::{StaleStateReason, finish, note_restored, pending};
use zoneward_restore::{RestoreOptions, sources_of};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sources::{ReadingDevice, admit};
use zoneward_zone::Zone;
use zoneward_zone::device_records::DeviceRecords;

use super::pending::{self, PendingRestorePlan};
use super::progress::RecoveryProgress;
use super::{RecoveredStateDir, RecoveryUi, devices, exit_of, ransomware, state_trust};
use crate::Reporter;
use crate::errors::{Failure, exit, table};
use crate::moments;
use crate::paths::stored_names::{DeviceScope, touched, view_of};
use crate::restore::{CheckedRestore, FileSelection, RestorePlace, exit_code, missing, only_by_itself};
use crate::text::units::show_path;

pub struct FileRecovery<'a> {
    pub checkpoint: &'a str,
    /// Typed paths; everything if there are none.
    pub only: &'a [PathBuf],
    /// `None` restores them in place.
    pub to: Option<&'a Path>,
    pub options: RestoreOptions,
}

/// Returns the exit code. A resumed run asks for the owner's keys again if write-only sources need them.
pub fn files(
    recovered: RecoveredStateDir,
    request: &FileRecovery<'_>,
    person: &dyn RecoveryUi,
) -> Result<i32, Failure> {
    let mut own = person.open()?;
    let checkpoint = own.state().find_checkpoint(request.checkpoint)?.clone();
    let in_place = request.to.is_none();
    let fallbacks = match pending(own.home.dir())? {
        Some(recovery) if recovery.checkpoint == Some(checkpoint.seq) => recovery.fallbacks,
        _ => Vec::new(),
    };
    state_trust::report_fallbacks(person, own.state(), &fallbacks);
    // A skipped source blocks neither the end of the recovery nor the pending items.
    let lacks_sources = request.only.is_empty() && fallbacks.iter().any(|fallback| fallback.taken.is_none());
    let least_code = if lacks_sources { exit::INCOMPLETE } else { exit::OK };
    state_trust::report_gap(person, own.state(), &checkpoint, &own.targets().keys().copied().collect());
    let layers: Vec<_> = checkpoint.tasks.iter().flat_map(|t| t.layers.iter().copied()).collect();
    let owner = match recovered.owner {
        Some(keys) => OnceCell::from(keys),
        None => OnceCell::new(),
    };
    // Asks for the owner's keys at most once.
    let keys = |zone: &Zone| -> Result<Arc<OwnerKeys>, Failure> {
        if let Some(keys) = owner.get() {
            return Ok(keys.clone());
        }
        let keys = person.owner_keys(zone)?;
        Ok(owner.get_or_init(|| Arc::new(keys)).clone())
    };
    if !closed(&own, &layers).is_empty() {
        own.use_owner_keys(keys(&own)?);
    }
    if in_place && !person.wants_old_places() {
        return Err(Failure::new(table::DESTINATION_NEEDED, "no destination for the files was specified")
            .help("--to DIR, --in-place, or --state-only to browse the backups first"));
    }
    let is_newest = own.state().newest().is_some_and(|newest| newest.seq == checkpoint.seq);
    let is_all = request.only.is_empty() && is_newest;
    let can_finish = is_all && in_place;
    let mut rest = None;
    if can_finish && person.wants_the_rest() {
        let offered = PendingRestorePlan::of(&mut own, &[], keys)?;
        if !offered.is_empty() && person.agrees_to(&offered.wishes) {
            rest = Some(offered);
        }
    }
    // The files of lost nodes are restored too, so every source gets its newest recovery point.
    let when = moments::when(own.state(), request.checkpoint, None)?;
    let view = view_of(&own, checkpoint.id, when, request.only, DeviceScope::One, person)?;
    if let Some(view) = &view {
        person.report_recovery_point(&own, view);
    }
    let (zone, id) = match &view {
        Some(view) => (&view.zone, view.checkpoint),
        None => (&own, checkpoint.id),
    };
    let selection = FileSelection::of_paths(zone, id, request.only)?;
    if let Some(path) = missing(zone, id, &selection)? {
        let what = t!("checkpoint {} does not contain {}", checkpoint.seq, show_path(&path));
        return Err(Failure::new(table::NO_SUCH_PATH, what).help(
            "zoneward ls CP PATH and zoneward find PATTERN list the stored paths. The zone metadata is restored and \
             will be kept: to continue, run zoneward recover again without --target",
        ));
    }
    let mut wholly_wanted = Vec::new();
    for held in sources_of(zone, id) {
        if held.is_all_wanted(&|name, is_dir| selection.wants(name, is_dir)) {
            wholly_wanted.push(held.source);
        }
    }
    let place = match request.to {
        Some(folder) => RestorePlace::Below(folder),
        None => RestorePlace::Own,
    };
    let plan = CheckedRestore::new(
        zone,
        id,
        selection,
        place,
        RestoreOptions { other_disk: true, ..request.options },
        &SilentReporter,
    )?;
    if let Some(bucket) = plan.buckets.first() {
        return Err(Failure::new(table::WORKLOAD_UNFIT, only_by_itself(bucket)));
    }
    let reach = if in_place { DeviceScope::InPlace } else { DeviceScope::One };
    let mut sources = touched(&own, when, request.only, reach)?;
    if in_place && request.only.is_empty() {
        let records = DeviceRecords::read(own.home.dir());
        sources.retain(|source| !is_held_back(&records, own.node(), source.id));
    }
    if own.state().policy.limits.iter().any(|limit| limit.download_bytes_s.is_some()) {
        person.warn(&t!(
            "the zone's download limit is slowing this recovery. To remove it, stop the recovery, run zoneward \
                 schedule limit --clear, and run zoneward recover again without --target"
        ));
    }
    let mut to_undo = ransomware::announce(person, &own, checkpoint.id, view.as_ref(), &sources)?;
    let course = RecoveryProgress::of(zone, &plan, &to_undo);
    to_undo.retain(|source| can_finish && ransomware::wants_undo(person, &own, source));
    let restore_code = exit_code(&person.restore_files(zone, &plan, course)?);
    let code = moments::exit_code(view.as_ref(), restore_code);
    plan.warn_of_parts(zone, person);
    let is_short = !fallbacks.is_empty() || checkpoint.tasks.iter().any(|task| task.stats.is_part());
    // A recovery writes nothing to a target.
    crate::health::check::report_repaired(&own, zoneward_targets::ParityWork::Look, person);
    match recovered.doubt {
        Some(StaleStateReason::Older) => {
            person.warn(&t!("these files were restored using older zone metadata: the newest could not be read"))
        }
        Some(StaleStateReason::NoHead) => {
            person.warn(&t!(
                "this may not be the newest zone metadata. No valid head record refers to it, and newer data may be \
                 stored elsewhere"
            ));
        }
        None => {}
    }
    let code = if code == exit::OK { exit_of(recovered.doubt) } else { code };
    drop(view);
    if code != exit::OK || !can_finish {
        note_restored(own.home.dir(), &wholly_wanted, checkpoint.seq)?;
        report_next(person, own.home.dir(), request, is_all, is_short, code);
        for source in &to_undo {
            let name = crate::i18n::next_commands::path(&source.path);
            person.warn(&t!(
                "the encrypted or damaged files are not repaired yet. After the recovery: zoneward undo {name}"
            ));
        }
        drop(own);
        return Ok(person.begin(code)?.max(least_code));
    }
    Ok(finish_in_place(own, to_undo, rest, person)?.max(least_code))
}

/// Ends the recovery, undoes the corruption, restores the pending items, and starts the service. Returns the exit code.
fn finish_in_place(
    mut own: Zone,
    to_undo: Vec<Source>,
    rest: Option<PendingRestorePlan>,
    person: &dyn RecoveryUi,
) -> Result<i32, Failure> {
    finish(own.home.dir())?;
    // Applications start on the good files. But a folder with commands may be read only once the pending step has
    // allowed them.
    let (first, last): (Vec<_>, Vec<_>) =
        to_undo.into_iter().partition(|it| admit(ReadingDevice::of(&own), it).is_ok());
    let mut code = ransomware::undo(person, &mut own, &first)?;
    if let Some(rest) = &rest {
        code = code.max(pending::run(&mut own, rest, person)?);
    }
    code = code.max(ransomware::undo(person, &mut own, &last)?);
    drop(own);
    let mut code = person.begin(code)?;
    let mut own = person.open()?;
    // Buckets need the zone's own store, which runs only in the daemon.
    if let Some(rest) = rest
        && person.daemon().is_some()
    {
        code = code.max(pending::run(&mut own, &rest.buckets(), person)?);
    }
    devices::report_steps(person, &own);
    Ok(code)
}

/// Drops the remarks of a plan. All that a restore in place skips is on the pending recovery list.
pub(super) struct SilentReporter;

impl Reporter for SilentReporter {
    fn say(&self, _: &Text) {}

    fn warn(&self, _: &Text) {}
}

/// The next step of a recovery that is not finished. It `is_short` if a source is left out, older, or only a part.
fn report_next(
    reporter: &dyn RecoveryUi,
    dir: &Path,
    request: &FileRecovery<'_>,
    is_all: bool,
    is_short: bool,
    code: i32,
) {
    match (code, is_all) {
        (exit::OK, true) => {
            reporter.say(&match is_short {
                true => t!("the files are restored to the folder you named, except for those in the warnings"),
                false => t!("all files are restored to the folder you named"),
            });
            reporter.say(&t!(
                "if this was a test, you are done: the original zone is unchanged. Delete the test's state directory, {}",
                dir.display()
            ));
            reporter.say(&t!(
                "if the zone is really lost, move the files to their original paths. Backups resume after: zoneward \
                 recover --finish"
            ));
        }
        (exit::OK, false) if request.only.is_empty() => reporter.say(&t!(
            "an older checkpoint was restored. If no target has a newer one: move the files to their original paths, \
             then zoneward recover --finish"
        )),
        (exit::OK, false) => {
            reporter.say(&t!("part of the data was restored; for the rest, run zoneward recover again, without --only"))
        }
        _ => reporter.say(&t!(
            "not everything was restored: run the recovery again when more targets are reachable. If there are no \
             other targets: zoneward recover --finish"
        )),
    }
}
