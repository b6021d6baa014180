//! A mirror is useful only while it equals a backup. This file updates this node's mirror to the newest one, and
//! reports to the zone which version it holds. A move relies on that report.
//!
//! It also lets a folder *rejoin* that was live until another node took over. Such a folder may have writes that are in
//! no backup. Those are moved aside, never deleted, and its program is stopped first.

use std::path::Path;

use zoneward_backup::repack::readers::ReaderLock;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::mirrors::{MirrorChange, MirrorFolder, MirrorReport, MirrorVersion};
use zoneward_restore::mirror::{
    self, Divergence, MirrorTrees, MirrorUpdate, UpdateRequest, UpdateTrail, VersionRetention,
};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_zone::Zone;
use zoneward_zone::home::mirrors::{MirrorLock, MirrorRecords, ProgramState};

use super::program::ProgramCommands;
use super::ransomware_check::last_good;
use super::setup::refuse_overlap;
use super::{MirrorObserver, change, in_brief, known, own_mirror, path_of, refused, require_folder, word};
use crate::errors::{Failure, exit, table};
use crate::health::alarms;
use crate::text::units::show_path;
use crate::{OpContext, OpOutcome};

pub(super) fn newest(state: &State, source: &Source) -> Result<MirrorVersion, Failure> {
    state.newest_version(source.id).ok_or_else(|| {
        Failure::new(table::NO_SUCH_CHECKPOINT, t!("{} has no backup yet", show_path(&source.path)))
            .help("the mirror is filled after the first backup: zoneward backup")
    })
}

/// The number of the first checkpoint that an alarm covers; 0 if there is none.
fn first_mass_change(state: &State, source: SourceId) -> u64 {
    let Some(alarm) = state.alarm_of(source) else { return 0 };
    match alarm.good {
        Some(good) => good.seq + 1,
        None => alarm.seq,
    }
}

/// Brings the mirror to the newest backup, and repairs what somebody changed in it. For the live folder the result is
/// `None`, and only its list of files put aside is renewed.
pub fn update(
    cx: &OpContext,
    id: SourceId,
    watch: &MirrorObserver,
) -> Result<OpOutcome<Option<(MirrorVersion, MirrorUpdate)>>, Failure> {
    let state = cx.newest_state();
    let source = known(&state, id)?;
    let is_live = source.is_live_on(cx.me()) && !source.mirrors.is_empty();
    if !is_live {
        own_mirror(&state, source, cx.me())?;
    }
    let mut trees = watch.lock(|| MirrorTrees::try_lock(cx.home(), id))?;
    if is_live {
        report_aside(cx, &trees, id)?;
        return Ok(OpOutcome::new(None));
    }
    let OpOutcome { value, mut warnings } =
        outcome(bring(cx, &mut trees, id, None, &mut UpdateTrail::default(), watch)?);
    warnings.extend(alarms::warnings(&cx.state(), cx.me(), value.0.checkpoint, &[source]));
    match keep_good(cx, &mut trees, id, watch) {
        Err(e) if e.exit == exit::INTERRUPTED => return Err(e),
        Err(e) => {
            warnings.push(t!("the last intact version may not have been saved next to the mirror: {}", in_brief(&e)))
        }
        Ok(()) => {}
    }
    Ok(OpOutcome::with_warnings(Some(value), warnings))
}

/// Puts the last good version beside the mirror, if an alarm is open. A move does not do this, because it may take
/// long.
pub(super) fn keep_good(
    cx: &OpContext,
    trees: &mut MirrorTrees,
    id: SourceId,
    watch: &MirrorObserver,
) -> Result<(), Failure> {
    let _reader = ReaderLock::in_home(cx.home());
    let Some(good) = last_good(&cx.newest_state(), id) else { return Ok(()) };
    let kept = cx.read_zone(|zone| Ok(trees.keep_beside(zone, &request(cx, zone, id, good)?, watch.progress)?));
    // Report to the zone even if that failed.
    let reported = report_aside(cx, trees, id);
    kept?;
    reported
}

/// Reports the older versions and the put-aside files that are beside the folder.
pub(super) fn report_aside(cx: &OpContext, trees: &MirrorTrees, id: SourceId) -> Result<(), Failure> {
    let state = cx.newest_state();
    let Some(own) = known(&state, id)?.mirrors.folders.get(&cx.me()) else { return Ok(()) };
    let MirrorReport { kept, put_aside, .. } = trees.report();
    let report = MirrorReport { kept, put_aside, ..own.report.clone() };
    if report != own.report {
        change(cx, id, MirrorChange::Report { report })?;
    }
    Ok(())
}

/// A finished update, and whether it could be reported to the zone.
type Brought = (MirrorVersion, MirrorUpdate, Result<(), Failure>);

pub(super) fn outcome((version, updated, reported): Brought) -> OpOutcome<(MirrorVersion, MirrorUpdate)> {
    let mut warnings = Vec::new();
    if let Err(failure) = reported {
        warnings.push(t!("the update will be reported to the zone later: {}", failure.what));
    }
    if let Some(why) = &updated.untidy {
        warnings.push(t!("an older version has not been cleaned up yet: {why}"));
    }
    OpOutcome::with_warnings((version, updated), warnings)
}

pub(super) fn request(
    cx: &OpContext,
    zone: &Zone,
    id: SourceId,
    version: MirrorVersion,
) -> Result<UpdateRequest, Failure> {
    let settings = MirrorRecords::of(cx.home(), id).settings()?;
    let good = last_good(zone.state(), id).map(|good| good.layer);
    let keep = VersionRetention { newest: settings.keep.into(), before_seq: first_mass_change(zone.state(), id), good };
    let threads = zone.pace().threads(crate::process::machine::threads());
    Ok(UpdateRequest { version, keep, as_stored: settings.as_stored, threads })
}

/// Updates the mirror to a version, or else to the newest, and reports the outcome to the zone.
pub(super) fn bring(
    cx: &OpContext,
    trees: &mut MirrorTrees,
    id: SourceId,
    version: Option<MirrorVersion>,
    trail: &mut UpdateTrail,
    watch: &MirrorObserver,
) -> Result<Brought, Failure> {
    let _reader = ReaderLock::in_home(cx.home());
    let state = cx.newest_state();
    let source = known(&state, id)?;
    let before = &own_mirror(&state, source, cx.me())?.report;
    let version = match version {
        Some(version) => version,
        None => newest(&state, source)?,
    };
    // Each move begins a turn, and relies on a comparison of all files in it.
    if before.checked != Some(source.mirrors.turn) {
        *trail = UpdateTrail::default();
    }
    let done = cx.read_zone(|zone| Ok(trees.update(zone, &request(cx, zone, id, version)?, trail, watch.progress)?));
    let report = match &done {
        Err(e) if e.exit == exit::INTERRUPTED => return Err(e.clone()),
        // Without its disk, nothing is known of the files that were put aside.
        Err(e) => {
            let put_aside = before.put_aside.clone();
            MirrorReport { failure: Some(in_brief(e)), put_aside, ..trees.report() }
        }
        Ok(_) => MirrorReport { checked: Some(source.mirrors.turn), ..trees.report() },
    };
    let reported = if report == *before { Ok(()) } else { change(cx, id, MirrorChange::Report { report }).map(drop) };
    Ok((version, done?, reported))
}

/// This node's folder, if it was live when another node took over.
fn apart(source: &Source, me: NodeId) -> Result<&MirrorFolder, Failure> {
    match source.mirrors.folders.get(&me) {
        Some(folder) if folder.is_apart => Ok(folder),
        _ => Err(refused(t!("no other node has taken over {} from this one", show_path(&source.path)))
            .help("zoneward mirror ls shows each folder")),
    }
}

/// The backup that the takeover from a node continued with. Later backups of that node are not part of the live folder.
fn parted_at(state: &State, source: &Source, me: NodeId) -> Option<MirrorVersion> {
    let seq = source.mirrors.moves.iter().rfind(|moved| moved.from == me)?.seq;
    state.version_at(source.id, seq)
}

/// Fails if a diverged folder cannot become a mirror.
fn check_rejoin(cx: &OpContext, state: &State, source: &Source, path: &Path) -> Result<(), Failure> {
    refuse_overlap(cx, state, source, path)?;
    MirrorTrees::check_place(path).map_err(|e| {
        let name = word(&state.full_name(source));
        let inside = word(path.join("mirror").as_os_str().as_encoded_bytes());
        Failure::from(e).help(t!(
            "its files are kept. To create a new mirror next to them: zoneward mirror remove {name} && zoneward \
             mirror add {name} --to {inside}"
        ))
    })
}

/// The files that [`rejoin`] would put aside or replace.
pub fn divergence(cx: &OpContext, id: SourceId, watch: &MirrorObserver) -> Result<OpOutcome<Divergence>, Failure> {
    let _reader = ReaderLock::in_home(cx.home());
    let state = cx.confirmed_state()?;
    let source = known(&state, id)?;
    let folder = apart(source, cx.me())?;
    let newest = newest(&state, source)?;
    check_rejoin(cx, &state, source, path_of(folder))?;
    let versions = (parted_at(&state, source, cx.me()).unwrap_or(newest), newest);
    let found = cx.read_zone(|zone| Ok(mirror::divergence(zone, id, path_of(folder), versions, watch.progress)?))?;
    Ok(OpOutcome::with_warnings(found, alarms::warnings(&state, cx.me(), newest.checkpoint, &[source])))
}

/// Makes a diverged folder a mirror. Its own changes are moved aside.
pub fn rejoin(
    cx: &OpContext,
    id: SourceId,
    watch: &MirrorObserver,
) -> Result<OpOutcome<(MirrorVersion, MirrorUpdate)>, Failure> {
    let state = cx.confirmed_state()?;
    let source = known(&state, id)?;
    let folder = apart(source, cx.me())?;
    let records = MirrorRecords::of(cx.home(), id);
    let path = path_of(folder);
    check_rejoin(cx, &state, source, path)?;
    require_folder(path)
        .map_err(|e| e.help("if its disk was replaced, create the folder and run this command again"))?;
    let _program = watch.lock(|| records.try_lock(MirrorLock::Program))?;
    if records.program()? != Some(ProgramState::Stopped) {
        ProgramCommands { records: &records, settings: &records.settings()?, folder: path }.stop()?;
    }
    let mut trees = watch.lock(|| MirrorTrees::try_lock(cx.home(), id))?;
    trees.follow(path, parted_at(&state, source, cx.me()))?;
    change(cx, id, MirrorChange::Rejoin {})?;
    let mut done = outcome(bring(cx, &mut trees, id, None, &mut UpdateTrail::default(), watch)?);
    done.warnings.extend(alarms::warnings(&cx.state(), cx.me(), done.value.0.checkpoint, &[source]));
    Ok(done)
}
