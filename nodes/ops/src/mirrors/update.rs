//! A mirror is useful only while it equals a backup. This file updates this node's mirror to the newest one, and
//! reports to the zone which version it holds. A move relies on that report.

use zoneward_backup::repack::readers::ReaderLock;
use zoneward_base::message::Text;
use zoneward_model::limits::WHY_LEN_MAX;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::mirrors::{MirrorChange, MirrorReport, MirrorVersion, VERIFY_LEVEL};
use zoneward_restore::OwnerMapping;
use zoneward_restore::mirror::{MirrorTrees, MirrorUpdate, UpdateRequest, UpdateTrail, VersionRetention};
use zoneward_sectors::ids::SourceId;
use zoneward_sources::standby;
use zoneward_zone::Zone;
use zoneward_zone::home::mirrors::MirrorRecords;

use super::ransomware_check::last_good;
use super::{MirrorObserver, change, images, in_brief, known, own_mirror, path_of, verification};
use crate::errors::{Failure, exit, table};
use crate::health::alarms;
use crate::text::units::{count, show_path};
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
/// `None`, and only its list of files put aside is renewed. With `verify`, all its files are read too.
pub fn update(
    cx: &OpContext,
    id: SourceId,
    verify: bool,
    watch: &MirrorObserver,
) -> Result<OpOutcome<Option<(MirrorVersion, MirrorUpdate)>>, Failure> {
    let state = cx.newest_state();
    let source = known(&state, id)?;
    let is_live = source.is_live_on(cx.me()) && !source.mirrors.is_empty();
    if !is_live {
        own_mirror(&state, source, cx.me())?;
    }
    let mut trees = watch.lock_trees(cx.home(), id)?;
    if is_live {
        report_aside(cx, &trees, id)?;
        return Ok(OpOutcome::new(None));
    }
    standby::forget_trial(cx.home(), source)?;
    let mut brought = bring(cx, &mut trees, id, None, &mut UpdateTrail::default(), watch)?;
    if verify {
        // The daemon's unfinished verification may have begun long ago.
        trees.restart_verification()?;
        if verification::verify(cx, &mut trees, id, watch)? {
            let earlier = brought.1;
            brought = bring(cx, &mut trees, id, None, &mut UpdateTrail::default(), watch)?;
            brought.1.add_earlier(earlier);
        }
        let folder = show_path(&own_mirror(&state, source, cx.me())?.path);
        (watch.say)(t!("{}: {}", folder, verification::last_verified(trees.verified()?)));
    }
    let OpOutcome { value, mut warnings } = outcome(brought);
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
    let mut warnings = findings(&updated);
    if let Err(failure) = reported {
        warnings.push(t!("the update will be reported to the zone later: {}", failure.what));
    }
    if let Some(why) = &updated.untidy {
        warnings.push(t!("an older version has not been cleaned up yet: {why}"));
    }
    OpOutcome::with_warnings((version, updated), warnings)
}

/// The warnings of the safeguards, which a restore would give too.
fn findings(updated: &MirrorUpdate) -> Vec<Text> {
    const NAMED_MAX: usize = 10;
    let found = &updated.findings;
    let mut all = Vec::from_iter(found.owners.iter().cloned());
    for file in found.torn.iter().take(NAMED_MAX) {
        all.push(t!("{}: this file changed during its backup, and may be corrupt", show_path(&file.path)));
    }
    if found.torn.len() > NAMED_MAX {
        all.push(t!("files that changed during their backup, and may be corrupt: {}", count(found.torn.len() as u64)));
    }
    if found.restricted > 0 {
        all.push(t!(
            "the mirror is inaccessible to other users, like the original parent folder: --as-stored keeps its mode"
        ));
    }
    all
}

/// The warning about owners for a report. A focused update has seen only some of the files.
fn owners_warning(state: &State, before: &MirrorReport, updated: &MirrorUpdate) -> Option<Text> {
    let found = &updated.findings.owners;
    if state.feature_level() < VERIFY_LEVEL {
        None
    } else if updated.is_focused && before.owners.is_some() {
        before.owners.clone()
    } else if found.is_empty() {
        None
    } else {
        Some(Text::join(found.iter(), ". ").shortened(WHY_LEN_MAX - 4))
    }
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
    let owners = OwnerMapping::of_options(settings.owners_by_name, settings.numeric_owners);
    Ok(UpdateRequest { version, keep, as_stored: settings.as_stored, owners, threads })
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
    let own = MirrorReport { verified: verification::for_report(&state, trees.verified()?), ..trees.report() };
    let report = match &done {
        Err(e) if e.exit == exit::INTERRUPTED => return Err(e.clone()),
        // Without its disk, nothing is known of the files that were put aside.
        Err(e) => {
            let put_aside = before.put_aside.clone();
            let obstacle = before.obstacle.clone();
            MirrorReport { failure: Some(in_brief(e)), put_aside, obstacle, owners: before.owners.clone(), ..own }
        }
        Ok(updated) => {
            let obstacle = images::obstacle(cx, source, path_of(mirror))?;
            let owners = owners_warning(&state, before, updated);
            MirrorReport { checked: Some(source.mirrors.turn), obstacle, owners, ..own }
        }
    };
    let reported = if report == *before { Ok(()) } else { change(cx, id, MirrorChange::Report { report }).map(drop) };
    Ok((version, done?, reported))
}
