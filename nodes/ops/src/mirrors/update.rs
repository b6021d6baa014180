//! A mirror is useful only while it equals a backup. This file updates this node's mirror to the newest one, and
//! reports to the zone which version it holds. A move relies on that report.

use zoneward_backup::repack::readers::ReaderLock;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::mirrors::{MirrorChange, MirrorReport, MirrorVersion};
use zoneward_restore::mirror::{MirrorTrees, MirrorUpdate, UpdateRequest, UpdateTrail, VersionRetention};
use zoneward_sectors::ids::SourceId;
use zoneward_sources::standby;
use zoneward_zone::Zone;
use zoneward_zone::home::mirrors::MirrorRecords;

use super::ransomware_check::last_good;
use super::{MirrorObserver, change, images, in_brief, known, own_mirror, path_of};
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
    standby::forget_trial(cx.home(), source)?;
    let OpOutcome { value, mut warnings } =
        outcome(bring(cx, &mut trees, id, None, &mut UpdateTrail::default(), watch)?);
    warnings.extend(alarms::warnings(&cx.state(), cx.me(), value.0.checkpoint, &[source]));
    warnings.extend(images::known_obstacle(&cx.newest_state(), id, cx.me()));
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
    let mirror = own_mirror(&state, source, cx.me())?;
    let before = &mirror.report;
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
            MirrorReport { failure: Some(in_brief(e)), put_aside, obstacle: before.obstacle.clone(), ..trees.report() }
        }
        Ok(_) => {
            let obstacle = images::obstacle(cx, source, path_of(mirror))?;
            MirrorReport { checked: Some(source.mirrors.turn), obstacle, ..trees.report() }
        }
    };
    let reported = if report == *before { Ok(()) } else { change(cx, id, MirrorChange::Report { report }).map(drop) };
    Ok((version, done?, reported))
}
