//! The queue of restores that REST and the console request. A restore can take days, so it must outlive both the
//! request and a restart of the daemon.
//!
//! The restores of a node run one after another, into a folder or in place. A restore does not change the zone, so it
//! needs no lease and no command. The queue is kept in the state directory. A restore that a restart interrupts runs
//! again, and keeps the files that are already correct. Two requests with the same id start only one.
//!
//! Limits: [`WAITING_MAX`] may wait, and the last [`ENDED_MAX`] finished ones are remembered.

mod admit;
mod files;
mod new_folder;
pub mod put_back;
mod work;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_model::sources::names::inside;
use zoneward_restore::held_by;
use zoneward_restore::moment::{TakenState, ZoneAtTime};
use zoneward_restore::planning::point_in_time::RestoreTime;
use zoneward_restore::tree::{below, join};
use zoneward_sectors::extract::Overwrite;
use zoneward_sectors::ids::{CheckpointId, NodeId, RestoreId};
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::restore::RestoreReport;
use zoneward_sectors::tree::entry::is_at_or_below;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::paths::{absolute, is_within};

use super::{ActorRole, without_lease};
use crate::node::RunningNode;
use crate::node::running_steps::{RunningStep, StepReport};
pub use admit::{RestoreRefusal, check_new};
use files::QueueFiles;
pub use work::{held_paths, predict};

pub(super) const ROLE: ActorRole = ActorRole {
    name: "restorer",
    width: 1,
    choose: |_, node, _| without_lease(node.restores.waits()),
    run: |node, _| work::run(node),
};

pub const WAITING_MAX: usize = 16;
pub const PATHS_MAX: usize = 1000;
pub const ENDED_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOrder {
    pub checkpoint: CheckpointId,
    /// With a recovery point, `checkpoint` is only resolved when the restore runs.
    #[serde(default)]
    pub when: RestoreTime,
    /// Names as this node shows them, and what is below them; all if there are none.
    pub paths: Vec<Vec<u8>>,
    /// An absolute path: everything is restored below it.
    #[serde(with = "files::path")]
    pub to: PathBuf,
    #[serde(with = "files::StoredOverwrite")]
    pub overwrite: Overwrite,
    /// Moves aside what is in the requested folders, but not in the checkpoint.
    #[serde(default)]
    pub delete: bool,
    /// Reads everything back and compares.
    pub verify: bool,
    /// Files of other nodes keep their special permissions too.
    #[serde(default)]
    pub as_stored: bool,
    /// All owners and groups are matched by name, or none. Without both, the personal ones are.
    #[serde(default)]
    pub owners_by_name: bool,
    #[serde(default)]
    pub numeric_owners: bool,
    /// The restore makes `to` itself, and `to` stands for this stored folder: see [`folder_around`].
    #[serde(default)]
    pub new_folder_for: Option<Vec<u8>>,
    /// The files go to their original location, and all that they replace is moved aside. `to` is their enclosing
    /// folder.
    #[serde(default)]
    pub in_place: bool,
    /// Requested by another node, or by a token that was created on one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_foreign: bool,
}

/// The deepest folder that holds all of these names, as a path of the checkpoint's one tree.
pub fn folder_around(names: &[Vec<u8>]) -> Vec<u8> {
    let places: Vec<Vec<u8>> = names.iter().map(|name| inside(name)).collect();
    let is_above_all = |folder: &[u8]| places.iter().all(|place| place != folder && is_at_or_below(place, folder));
    let mut folder = places.first().map(Vec::as_slice).unwrap_or_default();
    while !folder.is_empty() && !is_above_all(folder) {
        folder = &folder[..folder.iter().rposition(|b| *b == b'/').unwrap_or(0)];
    }
    absolute(b"/", folder)
}

impl RestoreOrder {
    /// The zone and the checkpoint to read. This may wait for targets.
    pub fn view(&self, node: &Arc<RunningNode>, stop: &Arc<AtomicBool>) -> Result<ZoneAtTime, ZoneError> {
        self.when.open(node.zone(None)?, self.checkpoint, &self.paths, stop)
    }

    fn wants(&self, name: &[u8]) -> bool {
        self.paths.is_empty() || self.paths.iter().any(|path| is_within(name, path))
    }

    /// The stored name of an entry that a report gives as the path `at` below `to`. `None` unless this restore asked
    /// for it.
    fn name_at(&self, state: &State, me: NodeId, at: &[u8]) -> Option<Vec<u8>> {
        let place = join(&self.new_folder_for.as_deref().map(inside).unwrap_or_default(), at);
        let held = held_by(state, me, self.checkpoint);
        let (source, top) = held.iter().map(|h| (h, inside(&h.name))).find(|(_, top)| is_at_or_below(&place, top))?;
        let name = absolute(&source.name, below(&place, &top));
        if self.wants(&name) { Some(name) } else { None }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreStage {
    #[default]
    Waiting,
    Running,
    /// Everything was restored.
    Done,
    /// Partly restored; the statistics say what is missing.
    Incomplete,
    Failed,
    Stopped,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreStats {
    pub files: u64,
    pub dirs: u64,
    pub others: u64,
    pub bytes: u64,
    /// Files that were already correct.
    pub kept: u64,
    pub failed: u64,
    pub damaged: u64,
    pub unreachable: u64,
    pub warnings: u64,
    /// Number of existing entries that were moved aside because no checkpoint holds them.
    pub put_aside: u64,
    /// Number of existing entries that were left as they are.
    pub stayed: u64,
    /// Number of entries from other nodes that lost special permissions, or were skipped.
    pub withheld: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RestoreJob {
    pub id: RestoreId,
    pub ask: RestoreOrder,
    pub stage: RestoreStage,
    pub asked_ms: u64,
    pub ended_ms: Option<u64>,
    /// Bytes of the requested files. Until they are counted, those of the whole checkpoint.
    pub total_bytes: u64,
    /// Requested entries other than folders, once they are counted.
    #[serde(default)]
    pub total_files: Option<u64>,
    pub figures: RestoreStats,
    /// Paths that could not be restored, and why; the first ones.
    pub failures: Vec<Text>,
    /// The same, with the path and the reason apart.
    #[serde(default)]
    pub failed_paths: Vec<(String, Text)>,
    /// The first paths that were moved aside, each with its new location.
    pub put_aside: Vec<(String, String)>,
    /// The first warnings about users and groups whose files did not get their name.
    #[serde(default)]
    pub owner_warnings: Vec<Text>,
    /// The first files that changed during their backup, each with its warning.
    #[serde(default)]
    pub torn: Vec<(String, Text)>,
    /// The recovery points that its last run used, and why later ones may exist.
    #[serde(default)]
    pub taken: Vec<TakenState>,
    #[serde(default)]
    pub doubts: Vec<Text>,
    pub why: Option<Text>,
    /// The files and bytes that all runs have written so far. Interrupted runs count too, so that progress never goes
    /// back.
    #[serde(default)]
    reached: (u64, u64),
    /// The paths that a repeat has to restore: all that failed. Empty if not all are known.
    #[serde(default)]
    again: Vec<Vec<u8>>,
    /// Its new folder was made, by itself or by the restore that it repeats.
    #[serde(default)]
    has_folder: bool,
    /// The reason why it waits, if it is the next one.
    #[serde(skip)]
    hindrance: Option<Text>,
    #[serde(skip)]
    running: Option<Arc<RunningStep>>,
    /// It was queued before the daemon's last start.
    #[serde(skip)]
    inherited: bool,
    /// Somebody asked to stop it.
    cancelled: bool,
    /// Runs that began and never came to an orderly end.
    crashes: u32,
    /// The mount point of the destination when the restore was asked for.
    #[serde(with = "files::path")]
    disk: PathBuf,
    order: u64,
}

impl RestoreJob {
    /// Bytes restored so far. Files that were already correct count once the restore is done.
    pub fn done_bytes(&self) -> u64 {
        match self.stage {
            RestoreStage::Done => self.total_bytes,
            RestoreStage::Waiting | RestoreStage::Running => self.reached.1.min(self.total_bytes),
            _ => self.figures.bytes.min(self.total_bytes),
        }
    }

    /// Entries other than folders restored so far.
    pub fn done_files(&self) -> u64 {
        let total = self.total_files.unwrap_or(0);
        if self.stage == RestoreStage::Done { total } else { self.reached.0.min(total) }
    }

    /// Whether it was asked to stop, and still waits for a target's answer.
    pub fn is_stopping(&self) -> bool {
        self.cancelled && !self.ended()
    }

    /// Its speed and time left, while it runs.
    pub fn step(&self) -> Option<StepReport> {
        self.running.as_ref().map(|running| running.report(Instant::now()))
    }

    fn ended(&self) -> bool {
        !matches!(self.stage, RestoreStage::Waiting | RestoreStage::Running)
    }

    fn set_stage(&mut self, stage: RestoreStage, why: Option<Text>) {
        self.stage = stage;
        self.why = why;
        self.running = None;
        self.hindrance = None;
        self.ended_ms = if self.ended() { Some(now_ms()) } else { None };
    }

    /// Takes the result of a run. The bytes that earlier runs wrote, and the files that they put aside, still count.
    fn record(&mut self, run: &RestoreReport) {
        let put_aside = self.figures.put_aside + run.put_aside_count + run.left_by_cut.len() as u64;
        self.figures = RestoreStats { bytes: self.figures.bytes + run.bytes, put_aside, ..figures(run) };
        let moved = run.put_aside.iter().map(|m| (&m.from, &m.to));
        let all = run.left_by_cut.iter().map(|folder| (folder, folder)).chain(moved);
        self.put_aside.extend(all.map(|(from, to)| (show_path(from), show_path(to))));
        self.put_aside.truncate(FAILURES_MAX);
        self.owner_warnings = run.owners.iter().take(FAILURES_MAX).cloned().collect();
        self.torn = run.torn.iter().take(FAILURES_MAX).map(|file| (show_path(&file.path), file.warning())).collect();
        let apart = |(path, why): &(Vec<u8>, Text)| (show_path(path), why.clone());
        self.failed_paths = run.failed.iter().take(FAILURES_MAX).map(apart).collect();
        self.failures = self.failed_paths.iter().map(|(path, why)| t!("{path}: {why}")).collect();
    }
}

const FAILURES_MAX: usize = 100;

type RestoreJobs = BTreeMap<RestoreId, RestoreJob>;

#[derive(Debug, Default)]
pub struct Restores {
    jobs: Mutex<RestoreJobs>,
    /// A witness has none. They have their own lock, so that no reader waits for the disk.
    files: Option<Mutex<QueueFiles>>,
}

impl Restores {
    pub(crate) fn load(home: &Path) -> Self {
        let files = QueueFiles::of(home);
        let mut jobs = files.read();
        for job in jobs.values_mut().filter(|j| !j.ended()) {
            job.stage = RestoreStage::Waiting;
            job.inherited = true;
        }
        Self { jobs: Mutex::new(jobs), files: Some(Mutex::new(files)) }
    }

    pub fn all(&self) -> RestoreJobs {
        self.jobs.lock().clone()
    }

    pub fn get(&self, id: RestoreId) -> Option<RestoreJob> {
        self.jobs.lock().get(&id).cloned()
    }

    /// Checks a restore and queues it. The same id again changes nothing. This waits for disks.
    pub fn ask(&self, node: &RunningNode, id: RestoreId, ask: RestoreOrder) -> Result<RestoreJob, RestoreRefusal> {
        let total_bytes = admit::check_new(node, &ask)?;
        let disk = admit::disk_of(&ask.to);
        self.take(RestoreJob { id, ask, total_bytes, disk, ..RestoreJob::default() })
    }

    /// Queues the rest of a restore that has ended: the paths that failed if all are known, or else all of it. Correct
    /// files are kept. This waits for disks.
    pub fn again(
        &self,
        node: &RunningNode,
        id: RestoreId,
        before: RestoreJob,
        is_foreign: bool,
    ) -> Result<RestoreJob, RestoreRefusal> {
        if !before.ended() || before.stage == RestoreStage::Done {
            return Err(RestoreRefusal::NothingLeft);
        }
        let RestoreJob { mut ask, again, disk, has_folder, .. } = before;
        ask.is_foreign = is_foreign;
        if !again.is_empty() {
            ask.paths = again;
        }
        let total_bytes = admit::check(node, &ask)?;
        self.take(RestoreJob { id, ask, total_bytes, disk, has_folder, ..RestoreJob::default() })
    }

    fn take(&self, job: RestoreJob) -> Result<RestoreJob, RestoreRefusal> {
        let id = job.id;
        let mut jobs = self.jobs.lock();
        if let Some(known) = jobs.get(&id) {
            return Ok(known.clone());
        }
        if jobs.values().filter(|j| j.stage == RestoreStage::Waiting).count() >= WAITING_MAX {
            return Err(RestoreRefusal::Full);
        }
        let needs_new_folder = job.ask.new_folder_for.is_some() && !job.has_folder;
        let has_same_folder = |other: &RestoreJob| !other.ended() && other.ask.to == job.ask.to;
        if needs_new_folder && jobs.values().any(has_same_folder) {
            return Err(RestoreRefusal::NotNew);
        }
        let forgotten = forget_oldest(&mut jobs);
        let order = match jobs.values().map(|other| other.order).max() {
            Some(last) => last + 1,
            None => 0,
        };
        let job = RestoreJob { asked_ms: now_ms(), order, ..job };
        jobs.insert(id, job.clone());
        drop(jobs);
        // Saving a restore that is no longer in the queue deletes its file.
        for old in forgotten {
            self.save(old);
        }
        self.save(id);
        Ok(job)
    }

    /// Stops a restore, waiting or running. The files that it wrote stay. Returns false if there is none, or it has
    /// ended.
    pub fn stop(&self, id: RestoreId) -> bool {
        self.change_and_save(id, |job| {
            job.cancelled = true;
            match &job.running {
                Some(running) => running.stop.store(true, Ordering::SeqCst),
                None => job.set_stage(RestoreStage::Stopped, None),
            }
        })
    }

    /// The number of those that have not ended.
    pub fn open(&self) -> usize {
        self.jobs.lock().values().filter(|j| !j.ended()).count()
    }

    /// Whether one has not ended.
    pub fn waits(&self) -> bool {
        self.open() > 0
    }

    /// The reason why a restore waits; `None` if it does not.
    pub fn waits_for(&self, job: &RestoreJob) -> Option<Text> {
        if job.stage != RestoreStage::Waiting {
            return None;
        }
        if let Some(first) = next(&self.jobs.lock())
            && first.order < job.order
        {
            return Some(t!("restore {} is ahead in the queue", first.id));
        }
        Some(job.hindrance.clone().unwrap_or_else(|| t!("its files are being counted")))
    }

    /// Changes a restore in memory. `false`: there is none, or it has ended.
    fn change(&self, id: RestoreId, change: impl FnOnce(&mut RestoreJob)) -> bool {
        let mut jobs = self.jobs.lock();
        let Some(job) = jobs.get_mut(&id) else { return false };
        if job.ended() {
            return false;
        }
        change(job);
        true
    }

    fn change_and_save(&self, id: RestoreId, change: impl FnOnce(&mut RestoreJob)) -> bool {
        let is_changed = self.change(id, change);
        if is_changed {
            self.save(id);
        }
        is_changed
    }

    fn save(&self, id: RestoreId) {
        if let Some(files) = &self.files {
            // The job is read under the lock of the files, so the last write has its newest form.
            files.lock().write(id, self.get(id).as_ref());
        }
    }
}

/// The oldest restore that has not ended.
fn next(jobs: &RestoreJobs) -> Option<&RestoreJob> {
    jobs.values().filter(|j| !j.ended()).min_by_key(|j| j.order)
}

/// Makes space for one more ended restore, and returns those that it dropped.
fn forget_oldest(jobs: &mut RestoreJobs) -> Vec<RestoreId> {
    let mut ended: Vec<_> = jobs.values().filter(|j| j.ended()).map(|j| (j.order, j.id)).collect();
    ended.sort();
    let oldest: Vec<_> = ended.into_iter().rev().skip(ENDED_MAX - 1).map(|(_, id)| id).collect();
    jobs.retain(|id, _| !oldest.contains(id));
    oldest
}

fn figures(r: &RestoreReport) -> RestoreStats {
    RestoreStats {
        files: r.files,
        dirs: r.dirs,
        others: r.others,
        bytes: r.bytes,
        kept: r.kept,
        failed: r.failed_count,
        damaged: r.damage_count,
        unreachable: r.unreachable_count,
        warnings: r.warnings_count,
        put_aside: r.put_aside_count,
        stayed: r.stayed,
        withheld: r.limits.withheld(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_folder_stands_for_the_folder_around_all_names() {
        let around = |names: &[&str]| folder_around(&names.iter().map(|n| n.as_bytes().to_vec()).collect::<Vec<_>>());
        assert_eq!(around(&["/home/ann/a.txt"]), b"/home/ann");
        assert_eq!(around(&["/home/ann/a", "/home/anna/b"]), b"/home");
        assert_eq!(around(&["/home/ann/a/b", "/home/ann/a"]), b"/home/ann");
        assert_eq!(around(&["laptop:/home/ann", "laptop:/home/bo"]), b"/laptop:/home");
        assert_eq!(around(&["dfs://pool/a"]), b"/dfs:/pool");
        for apart in [&[][..], &["/"], &["/etc"], &["/home/ann", "laptop:/home/ann"]] {
            assert_eq!(around(apart), b"/");
        }
    }
}
