//! A switch is run on the live node. It has the mirror updated and verified while the program runs, then stops the
//! program, backs up the last changes, and moves only when the mirror has them.

use std::path::Path;
use std::time::{Duration, Instant};

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::{MemberState, Source, State};
use zoneward_model::sources::mirrors::{MirrorChange, MoveReason, VERIFY_LEVEL};
use zoneward_restore::mirror::MirrorTrees;
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sources::standby;
use zoneward_zone::home::mirrors::{MirrorLock, MirrorRecords};
use zoneward_zone::util::log::dropped;

use super::{MoveWaiter, MovedSource, answers, not_moved};
use crate::errors::Failure;
use crate::mirrors::program::{self, ProgramCommands};
use crate::mirrors::setup::refuse_overlap;
use crate::mirrors::update::newest;
use crate::mirrors::{MirrorObserver, change, images, known, path_of, portability, refused, word};
use crate::text::units::{plural, show_path};
use crate::{OpContext, OpOutcome};

/// After a verification of this length, the writes since are transferred before the program stops.
const LONG_VERIFICATION: Duration = Duration::from_secs(30);

/// A source that a switch moves off this node.
struct LiveFolder<'a> {
    source: &'a Source,
    id: SourceId,
    path: &'a Path,
    records: MirrorRecords,
}

/// Hands live sources of this node to their mirrors on another, with all their writes. Sources must be sorted.
pub fn switch(
    cx: &OpContext,
    (sources, to, how): (&[SourceId], NodeId, MoveReason),
    watch: &MirrorObserver,
) -> Result<OpOutcome<Vec<MovedSource>>, Failure> {
    let state = cx.confirmed_state()?;
    let waiter = MoveWaiter { cx, watch, sources, to };
    let mut folders = Vec::new();
    for id in sources {
        let source = known(&state, *id)?;
        let path = check_switch(cx, &state, source, to)?;
        folders.push(LiveFolder { source, id: *id, path, records: MirrorRecords::of(cx.home(), *id) });
    }
    let name = state.label(to);
    if !answers(cx, to) {
        return Err(not_moved(t!("{name} does not respond")));
    }
    let mut warnings = check_new_device(cx, &state, &folders, to)?;
    // The warnings come before the slow steps, so that a person can still interrupt the move.
    for warning in &warnings {
        (watch.say)(warning.clone());
    }
    // The slow steps come while the program still runs. Nobody can interrupt a daemon, so its switch has a timeout.
    let deadline = || if how == MoveReason::Check { Some(Instant::now() + program::LIMIT) } else { None };
    // A disk cannot be read while it is in use.
    let is_readable = |folder: &&LiveFolder<'_>| !folder.source.has_images() || standby::is_machine(folder.source);
    let readable = Vec::from_iter(folders.iter().filter(is_readable).map(|folder| folder.id));
    let catch_up = |deadline, warnings: &mut Vec<Text>| {
        (watch.say)(t!("bringing the mirror on {name} up to date"));
        if !readable.is_empty() {
            MoveWaiter { sources: &readable, ..waiter }.back_up(deadline)?;
        }
        request_trials(&waiter, &folders, warnings)?;
        waiter.judge(&cx.newest_state(), how)?;
        waiter.mirrors(deadline)
    };
    let is_verifying = waiter.request_verification()?;
    catch_up(deadline(), &mut warnings)?;
    let verifying = Instant::now();
    let unverified =
        t!("the mirror on {name} is not verified, because that needs feature level {VERIFY_LEVEL}: update all nodes");
    for warning in if is_verifying { waiter.verified()? } else { vec![unverified] } {
        (watch.say)(warning.clone());
        warnings.push(warning);
    }
    if verifying.elapsed() > LONG_VERIFICATION {
        catch_up(deadline(), &mut warnings)?;
    }

    // The daemon may still be deleting older versions. Wait for that before the program stops.
    waiter.lock_trees()?;
    // Once these locks are free, the daemon starts each program whose source is still live here.
    let mut programs = Vec::new();
    for folder in &folders {
        programs.push(watch.lock(|| folder.records.try_lock(MirrorLock::Program))?);
    }
    let moved = hand_over(&waiter, &folders, how, &mut warnings).map_err(|e| {
        e.help(
            "unless the source has moved, the daemon restarts the program on this node; zoneward mirror ls shows \
             the status",
        )
    })?;
    drop(programs);
    waiter.finish(&moved, &mut warnings)?;
    Ok(OpOutcome::with_warnings(moved, warnings))
}

/// Fails if the new node could not back a source up. Returns warnings of what will not work there.
fn check_new_device(
    cx: &OpContext,
    state: &State,
    folders: &[LiveFolder<'_>],
    to: NodeId,
) -> Result<Vec<Text>, Failure> {
    let name = state.label(to);
    let mut warnings = Vec::new();
    let theirs = cx.reports().and_then(|reports| Some(reports.get(&to)?.mirrors.clone()));
    for &LiveFolder { source, id, path, ref records } in folders {
        let ready = theirs.as_ref().and_then(|all| all.get(&id).copied());
        if let Some(ready) = ready
            && let Some(why) = portability::obstacle(state, source, to, ready)
        {
            return Err(not_moved(why));
        }
        let own = records.settings()?;
        // If the node has not reported on this mirror, assume the best.
        let (keeps_rights, starts) = match ready {
            Some(ready) => (ready.as_stored, ready.starts),
            None => (true, true),
        };
        warnings.extend(if source.has_images() {
            images::losses(cx, source, keeps_rights)
        } else {
            portability::losses(cx, source, to, own.as_stored && keeps_rights, Some(path))
        });
        if own.start.is_some() && !starts {
            warnings.push(t!("{name} has no --start command for {}, so no program runs there", path.display()));
        }
    }
    Ok(warnings)
}

/// Begins a new turn for each machine of libvirt, in which the other node tries to start it again and reports the result.
/// Adds the warnings about a definition that only the newest backup has.
fn request_trials(
    waiter: &MoveWaiter<'_, '_>,
    folders: &[LiveFolder<'_>],
    warnings: &mut Vec<Text>,
) -> Result<(), Failure> {
    let cx = waiter.cx;
    for folder in folders.iter().filter(|folder| standby::is_of_libvirt(folder.source)) {
        let state = change(cx, folder.id, MirrorChange::Hold {})?;
        for warning in check_new_device(cx, &state, std::slice::from_ref(folder), waiter.to)? {
            if !warnings.contains(&warning) {
                (waiter.watch.say)(warning.clone());
                warnings.push(warning);
            }
        }
    }
    Ok(())
}

/// The part of a switch in which the programs are stopped. The caller holds their locks.
fn hand_over(
    waiter: &MoveWaiter<'_, '_>,
    folders: &[LiveFolder<'_>],
    how: MoveReason,
    warnings: &mut Vec<Text>,
) -> Result<Vec<MovedSource>, Failure> {
    let cx = waiter.cx;
    (waiter.watch.say)(t!("stopping the program and transferring its last changes"));
    for folder in folders {
        let settings = folder.records.settings()?;
        if settings.stop.is_none() && !standby::is_of_libvirt(folder.source) {
            warnings.push(t!("{} has no --stop command, so nothing was stopped", folder.path.display()));
        }
        ProgramCommands { records: &folder.records, settings: &settings, folder: folder.path.to_owned() }.stop()?;
        standby::shut_down(images::here(cx, &cx.state()), folder.source)?;
    }
    let images = || folders.iter().filter(|folder| folder.source.has_images());
    let require_unused = |folder: &LiveFolder<'_>| match standby::is_in_use(folder.source, &cx.stop())? {
        true => Err(not_moved(t!("{} is still in use", show_path(&folder.source.path)))),
        false => Ok(()),
    };
    images().try_for_each(require_unused)?;
    // Disks are read in full now, because a shutdown loses QEMU's bitmap of the changes.
    let deadline = images().next().is_none().then(|| Instant::now() + program::LIMIT);
    let mut trees = waiter.lock_trees()?;
    // This begins a new turn, in which the mirror compares all its files. So an edit there does not become live.
    for folder in folders {
        change(cx, folder.id, MirrorChange::Hold {})?;
    }
    let (state, checkpoint) = waiter.back_up(deadline)?;
    for (folder, trees) in folders.iter().zip(&mut trees) {
        let Some(task) = state.checkpoints.get(&checkpoint).and_then(|c| c.content_of(folder.id)) else { continue };
        if trees.has_images_in(folder.path) {
            let version = newest(&state, folder.source)?;
            // Without the note, the images are only read and compared when they rejoin.
            cx.read_zone(|zone| {
                dropped(
                    "note that a mirror's images are backed up",
                    trees.note_backed_up(zone, version, waiter.watch.progress),
                );
                Ok(())
            })?;
        }
        let path = folder.path.display();
        if task.stats.unsteady > 0 {
            return Err(not_moved(t!("something is still writing to {path}")));
        }
        let left = task.stats.excluded + task.stats.unread;
        if left > 0 {
            let left = plural(left, "path", "paths");
            warnings.push(t!("excluded or unreadable, and therefore moved aside on this node: {left} in {path}"));
        }
    }
    let state = waiter.mirrors(deadline)?;
    images().try_for_each(require_unused)?;
    let mut turns = Vec::new();
    for (folder, trees) in folders.iter().zip(&mut trees) {
        if !folder.source.has_images() {
            trees.follow(folder.path, state.newest_version(folder.id))?;
        }
        turns.push((folder.id, known(&state, folder.id)?.mirrors.turn));
    }
    cx.propose(Command::MoveSources { sources: turns, to: waiter.to, how })?;
    Ok(waiter.moved(&state))
}

/// Returns the live folder, if it can become a mirror and the other one can become live.
fn check_switch<'s>(cx: &OpContext, state: &State, source: &'s Source, to: NodeId) -> Result<&'s Path, Failure> {
    let shown = show_path(&source.path);
    if !source.is_live_on(cx.me()) {
        return Err(refused(t!("{shown} is not live on this node")).help(t!(
            "run this command on the live node. If that node has failed: zoneward mirror takeover {}",
            word(&source.path)
        )));
    }
    let takes_work = state.nodes.get(&to).is_some_and(|node| node.standing == MemberState::Member);
    let none = || refused(t!("{} has no mirror of {shown}", state.label(to))).help("zoneward mirror ls lists them");
    if !takes_work || source.mirror_on(to).is_none() {
        return Err(none());
    }
    let path = path_of(source.mirrors.folders.get(&cx.me()).ok_or_else(none)?);
    if source.has_images() {
        // The disks become a mirror only when they rejoin.
        return Ok(path);
    }
    refuse_overlap(cx, state, source, path)?;
    if path.is_symlink() || !path.is_dir() {
        return Err(refused(t!("{shown} cannot be a mirror")).why("it is a link, or is missing"));
    }
    MirrorTrees::prepare(path)?;
    Ok(path)
}
