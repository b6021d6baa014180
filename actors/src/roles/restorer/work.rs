//! Runs the oldest restore of the queue, and records its progress and its result.
//!
//! The restore may have waited across a reboot. So it first waits a while for its disk and its targets, and passes the
//! checks of `admit` again. It never writes below an empty mount point. Each run counts as a crash until it ends
//! cleanly, so a restore that crashes the daemon is abandoned after a few tries.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use parking_lot::Mutex;
use tracing::{debug, info, warn};
use zoneward_base::message::Text;
use zoneward_restore::moment::ZoneAtTime;
use zoneward_restore::planning::size::wanted_size;
use zoneward_restore::safeguards::remote_files::make_destination;
use zoneward_restore::{
    DryRunSink, EntryFilter, RestoreOptions, RestoreRequest, predict_checkpoint, restore_checkpoint,
};
use zoneward_sectors::restore::{RestoreError, RestoreProgress, RestoreReport};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::failure_log::{LoggedError, whole};
use zoneward_zone::util::log::{chain, millis};
use zoneward_zone::util::paths::is_within;

use super::new_folder::NewFolder;
use super::{FAILURES_MAX, PATHS_MAX, RestoreJob, RestoreOrder, RestoreStage, admit, next};
use crate::claim::METER_MS;
use crate::node::RunningNode;
use crate::node::running_steps::RunningStep;

/// How long after the node's start a restore waits for disks and networks, ms.
const BOOT_MS: u64 = 300_000;
/// A restore is abandoned after so many crashes, because it may be their cause.
const CRASHES_MAX: u32 = 5;
/// How often progress is saved, for the run after a crash.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// Does the restore that has waited longest. `false`: none can begin now.
pub(crate) fn run(node: &Arc<RunningNode>) -> Result<bool, ZoneError> {
    let queue = &node.restores;
    let Some(job) = next(&queue.jobs.lock()).cloned() else { return Ok(false) };
    if job.cancelled {
        return Ok(queue.change_and_save(job.id, |j| j.set_stage(RestoreStage::Stopped, None)));
    }
    let is_booting = now_ms().abs_diff(node.started_ms) < BOOT_MS;
    if is_booting && let Some(why) = missing_disk(&job).or_else(|| missing_target(node, &job)) {
        queue.change(job.id, |j| j.hindrance = Some(why));
        return Ok(false);
    }
    if let Some(why) = obstacle(node, &job) {
        warn!(restore = %job.id, "restore given up: the API tells why");
        return Ok(queue.change_and_save(job.id, |j| j.set_stage(RestoreStage::Failed, Some(why))));
    }
    let folder = match open_new_folder(node, &job) {
        Ok(folder) => folder,
        Err(e) => {
            warn!(restore = %job.id, error = %e.kind(), "restore given up: its folder cannot be made");
            let why = t!("cannot create the new folder: {e}");
            return Ok(queue.change_and_save(job.id, |j| j.set_stage(RestoreStage::Failed, Some(why))));
        }
    };
    // No lease has the epoch zero.
    let shown = node.board.show(RunningStep::new(0, "restore", Vec::new()));
    let begin = |j: &mut RestoreJob| {
        j.running = Some(shown.running.clone());
        j.hindrance = None;
        // A clean end reverts this.
        j.crashes += 1;
        j.has_folder = folder.is_some();
    };
    // A stop of the node before this line did not find the step on the board.
    if !node.stopping() && queue.change_and_save(job.id, begin) {
        run_and_record(node, &job, folder.as_ref(), &shown.running);
    }
    // A failed restore is no failure of the actor: the queue shows it, and the next one need not back off.
    Ok(true)
}

fn open_new_folder(node: &RunningNode, job: &RestoreJob) -> std::io::Result<Option<NewFolder>> {
    if job.ask.new_folder_for.is_none() {
        return Ok(None);
    }
    make_destination(&node.cluster.view(), &job.ask.paths, &job.ask.to)?;
    NewFolder::open(&job.ask.to, job.has_folder).map(Some)
}

fn obstacle(node: &RunningNode, job: &RestoreJob) -> Option<Text> {
    if job.crashes >= CRASHES_MAX {
        return Some(t!(
            "the daemon crashed {CRASHES_MAX} times during this restore: check its log, then start the restore again"
        ));
    }
    missing_disk(job).or_else(|| admit::check(node, &job.ask).err().map(|e| Text::of(&e)))
}

/// Names the destination's disk if it is gone. The files would fill the disk below its mount point.
fn missing_disk(job: &RestoreJob) -> Option<Text> {
    if admit::disk_of(&job.ask.to).starts_with(&job.disk) {
        return None;
    }
    Some(t!("the disk at {} is not mounted", job.disk.display()))
}

/// Names a target that the checkpoint needs and that may still become available. A restore requested since the start
/// waits only until each target has been tried once.
fn missing_target(node: &RunningNode, job: &RestoreJob) -> Option<Text> {
    let state = node.cluster.view();
    let away = node.away();
    let tasks = &state.checkpoints.get(&job.ask.checkpoint)?.tasks;
    let (mut lacking, _) = state.needed_by(tasks.iter().flat_map(|t| &t.layers));
    let stored = || state.copies.values().filter(|c| c.is_stored());
    for copy in stored().filter(|c| node.reaches(c.target) || node.lender(c.target).is_some()) {
        lacking.remove(&copy.sector);
    }
    let may_come = |target| job.inherited || !away.contains_key(&target);
    let copy = stored().find(|c| lacking.contains(&c.sector) && may_come(c.target))?;
    Some(t!("target {} has not been reached yet", state.targets.get(&copy.target)?.name))
}

fn run_and_record(node: &Arc<RunningNode>, job: &RestoreJob, folder: Option<&NewFolder>, running: &RunningStep) {
    let checkpoint = node.cluster.view().checkpoints.get(&job.ask.checkpoint).map(|c| c.seq);
    let begun = Instant::now();
    info!(restore = %job.id, checkpoint, "restore begun");
    let mut total = RestoreReport::default();
    let done = restore(node, job, folder, running, &mut total);
    if let Some(folder) = folder {
        folder.name_in(&mut total);
    }
    let met = total.files + total.dirs + total.others + total.kept + total.stayed + total.failed_count;
    let found_nothing = met == 0 && !job.ask.paths.is_empty();
    let faults = total.failed_count + total.torn.len() as u64;
    let (stage, why) = stage_after(&done, found_nothing, faults, node.stopping());
    let restore = job.id;
    let files = total.files;
    let bytes = total.bytes;
    let failed = total.failed_count;
    let ms = millis(begun.elapsed());
    match &done {
        Err(e) if stage == RestoreStage::Failed => {
            debug!(%restore, error = %whole(e), "restore failed");
            warn!(%restore, checkpoint, error = %LoggedError(e), files, bytes, ms, "restore failed");
        }
        _ => info!(%restore, checkpoint, ?stage, files, bytes, failed, ms, "restore ended"),
    }
    let again = if stage == RestoreStage::Incomplete { failed_names(node, &job.ask, &total) } else { None };
    node.restores.change_and_save(job.id, |j| {
        j.crashes = job.crashes;
        j.again = again.unwrap_or_default();
        j.record(&total);
        j.set_stage(stage, why);
    });
}

/// The stage of a restore after a run, with the reason if it has failed.
fn stage_after(
    done: &Result<(), ZoneError>,
    found_nothing: bool,
    failed_count: u64,
    is_node_stopping: bool,
) -> (RestoreStage, Option<Text>) {
    match done {
        Ok(()) if found_nothing => (RestoreStage::Failed, Some(t!("the checkpoint contains none of these paths"))),
        Ok(()) if failed_count == 0 => (RestoreStage::Done, None),
        // A node that stops also loses its links, so any failure may come from that.
        _ if is_node_stopping => (RestoreStage::Waiting, None),
        Ok(()) => (RestoreStage::Incomplete, None),
        Err(ZoneError::Interrupted | ZoneError::Restore(RestoreError::Interrupted)) => (RestoreStage::Stopped, None),
        Err(e) => (RestoreStage::Failed, Some(chain(e))),
    }
}

/// The names of all entries that failed. `None` if the report does not list each of them.
fn failed_names(node: &RunningNode, ask: &RestoreOrder, report: &RestoreReport) -> Option<Vec<Vec<u8>>> {
    let state = node.cluster.view();
    let is_whole = report.failed.len() as u64 == report.failed_count;
    let is_short = report.failed.len() <= PATHS_MAX;
    if !is_whole || !is_short {
        return None;
    }
    report.failed.iter().map(|(at, _)| ask.name_at(&state, node.id(), at)).collect()
}

fn request<'a>(
    node: &RunningNode,
    view: &ZoneAtTime,
    ask: &'a RestoreOrder,
    wanted: EntryFilter<'a>,
) -> RestoreRequest<'a> {
    RestoreRequest {
        checkpoint: view.checkpoint,
        to: if ask.in_place { None } else { Some(ask.to.clone()) },
        base: ask.new_folder_for.as_deref(),
        within: &ask.paths,
        wanted,
        options: RestoreOptions {
            overwrite: ask.overwrite,
            keep_replaced: ask.in_place,
            delete: ask.delete,
            as_stored: ask.as_stored,
            owners: zoneward_restore::OwnerMapping::of_options(ask.owners_by_name, ask.numeric_owners),
            other_disk: false,
            verify: ask.verify,
        },
        threads: node.threads_now(),
    }
}

fn restore(
    node: &Arc<RunningNode>,
    job: &RestoreJob,
    folder: Option<&NewFolder>,
    running: &RunningStep,
    total: &mut RestoreReport,
) -> Result<(), ZoneError> {
    let view = job.ask.view(node, &running.stop)?;
    let doubts = view.doubts.iter().take(FAILURES_MAX).map(|doubt| doubt.why.clone()).collect();
    let taken = view.taken.iter().take(FAILURES_MAX).cloned().collect();
    node.restores.change(job.id, |j| {
        j.ask.checkpoint = view.checkpoint;
        j.taken = taken;
        j.doubts = doubts;
    });
    let zone = &view.zone;
    let wanted = |name: &[u8], _| job.ask.wants(name);
    let mut request = request(node, &view, &job.ask, &wanted);
    if let Some(folder) = folder {
        request.to = Some(folder.path());
    }
    running.say(t!("restoring to {}", job.ask.to.display()));
    // If a catalog cannot be read, the restore writes what comes before it, and then reports the same error.
    let size = wanted_size(zone, &request, &running.stop).ok();
    let bytes = size.map_or(job.total_bytes, |s| s.bytes);
    let files = size.map(|s| s.files);
    running.total.store(bytes.saturating_sub(job.reached.1), Ordering::Relaxed);
    node.restores.change(job.id, |j| {
        j.stage = RestoreStage::Running;
        j.total_bytes = bytes;
        j.total_files = files;
    });
    let progress = RestoreProgress { stop: running.stop.clone(), ..RestoreProgress::default() };
    let (end, ended) = crossbeam_channel::bounded::<()>(0);
    std::thread::scope(|scope| {
        let _end = end;
        scope.spawn(|| meter(node, job, running, &progress, &ended));
        restore_checkpoint(zone, &request, &progress, &mut |r| total.add(r))
    })
}

/// Copies a run's progress to the board and to the queue, until the run has ended.
fn meter(
    node: &RunningNode,
    job: &RestoreJob,
    running: &RunningStep,
    progress: &RestoreProgress,
    ended: &Receiver<()>,
) {
    let mut saved = Instant::now();
    let mut goes_on = true;
    while goes_on {
        goes_on = ended.recv_timeout(Duration::from_millis(METER_MS)).is_err_and(|e| e.is_timeout());
        let files = progress.entries.load(Ordering::Relaxed);
        let bytes = progress.bytes.load(Ordering::Relaxed);
        running.done.store(bytes, Ordering::Relaxed);
        node.restores.change(job.id, |j| j.reached = (job.reached.0 + files, job.reached.1 + bytes));
        if saved.elapsed() >= SAVE_EVERY {
            node.restores.save(job.id);
            saved = Instant::now();
        }
    }
}

/// Reports what a restore would do with each path, and changes nothing. Returns the folders in which an earlier,
/// interrupted restore has moved files aside.
pub fn predict(
    node: &Arc<RunningNode>,
    view: &ZoneAtTime,
    ask: &RestoreOrder,
    stop: Arc<AtomicBool>,
    each: &mut DryRunSink<'_>,
) -> Result<BTreeSet<Vec<u8>>, ZoneError> {
    let wanted = |name: &[u8], _| ask.wants(name);
    let progress = RestoreProgress { stop, ..RestoreProgress::default() };
    predict_checkpoint(&view.zone, &request(node, view, ask, &wanted), &progress, each)
        .map(|reported| reported.left_by_cut)
}

/// Those of a request's paths under which its checkpoint holds something. This reads catalogs.
pub fn held_paths(node: &Arc<RunningNode>, ask: &RestoreOrder) -> Result<BTreeSet<Vec<u8>>, ZoneError> {
    let held = Mutex::new(BTreeSet::new());
    let note = |path: &[u8], _| {
        held.lock().extend(ask.paths.iter().filter(|p| is_within(path, p)));
        false
    };
    let view = ask.view(node, &node.stop)?;
    wanted_size(&view.zone, &request(node, &view, ask, &note), &node.stop)?;
    Ok(held.lock().iter().map(|path| path.to_vec()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_is_done_only_without_failures_and_waits_again_if_its_node_stops() {
        let cases = [
            (Ok(()), false, 0, [RestoreStage::Done, RestoreStage::Done]),
            (Ok(()), true, 0, [RestoreStage::Failed, RestoreStage::Failed]),
            (Ok(()), false, 1, [RestoreStage::Incomplete, RestoreStage::Waiting]),
            (Err(ZoneError::Interrupted), false, 0, [RestoreStage::Stopped, RestoreStage::Waiting]),
            (Err(ZoneError::Witness), true, 0, [RestoreStage::Failed, RestoreStage::Waiting]),
        ];
        for (done, found_nothing, failed_count, expected) in cases {
            let stages =
                [false, true].map(|is_stopping| stage_after(&done, found_nothing, failed_count, is_stopping).0);
            assert_eq!(stages, expected);
        }
    }
}
