//! Queries about stored files, run on their own threads.
//!
//! The first read of a catalog may take seconds, or wait for a target. A request waits only until its timeout. The work
//! continues, and the same query finds its result later.

use std::any::Any;
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::web::Data;
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};
use utoipa::ToSchema;
use zoneward_model::records::State;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::moments::RestoreTime;
use zoneward_restore::history::{History, QueryProgress, aside};
use zoneward_restore::moment::ZoneAtTime;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::dropped;

use super::registry::{Job, JobKind, JobRegistry};
use super::share::SourceShare;
use super::{Api, Problem};

/// Concurrent queries of one lane.
const AT_ONCE: usize = 2;
/// A query that nobody has repeated for this long yields its slot to a new one. A busy page polls every two seconds.
const LEFT: Duration = Duration::from_secs(3);

/// Slow queries of one kind block no other kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileJobLane {
    Folder,
    Search,
    /// Queries over all checkpoints.
    History,
    Size,
}

/// The answer is not there yet: ask again.
#[derive(Clone, Copy, Debug, Default, Serialize, ToSchema)]
#[schema(as = Reading)]
pub struct FileJobPending {
    /// `null` if the length of the work is not known.
    pub percent: Option<u8>,
}

struct FileJob {
    /// Identifies the query.
    key: String,
    lane: FileJobLane,
    watch: Arc<QueryProgress>,
}

impl JobKind for FileJob {
    type Output = Arc<dyn Any + Send + Sync>;
    /// A query waits for a slot in its lane instead.
    const RUNNING_MAX: usize = usize::MAX;
    const BUSY: &str = "";
    const KEPT: Duration = Duration::from_secs(60);

    fn stop(&self) {
        self.watch.stop.store(true, Relaxed);
    }

    fn spawn(work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
        aside(work)
    }
}

pub struct FileJobs {
    lanes: [Arc<Semaphore>; 4],
    /// The last checkpoint that [`prepare`] took up. It is locked while that works.
    prepared: Arc<tokio::sync::Mutex<Option<CheckpointId>>>,
}

impl Default for FileJobs {
    fn default() -> Self {
        let lanes = std::array::from_fn(|_| Arc::new(Semaphore::new(AT_ONCE)));
        Self { lanes, prepared: Arc::default() }
    }
}

impl FileJobs {
    /// Waits for a slot in a lane. The indexes that a stopped query has built are kept, so little is lost.
    async fn place(&self, jobs: &JobRegistry, lane: FileJobLane, until: Instant) -> Option<OwnedSemaphorePermit> {
        let places = self.lanes[lane as usize].clone();
        if places.available_permits() == 0 {
            for job in jobs.lock().running::<FileJob>() {
                if job.kind.lane == lane && !job.has_waiters() && job.asked.lock().elapsed() > LEFT {
                    job.forget();
                }
            }
        }
        timeout_at(until, places.acquire_owned()).await.ok()?.ok()
    }

    /// `is_kept`: the result may be reused for the same query.
    async fn ask<T: Clone + Send + Sync + 'static>(
        &self,
        jobs: &JobRegistry,
        (lane, timeouts): (FileJobLane, Duration),
        (key, is_kept): (String, bool),
        work: impl FnOnce(Arc<QueryProgress>) -> Result<T, Problem> + Send + 'static,
    ) -> Result<Result<T, FileJobPending>, Problem> {
        let until = Instant::now() + timeouts;
        let is_same = |job: &Job<FileJob>| job.kind.key == key;
        let known = jobs.lock().find(is_same);
        let job = match known {
            Some(job) => job,
            None => {
                let Some(place) = self.place(jobs, lane, until).await else {
                    return Ok(Err(FileJobPending::default()));
                };
                let mut jobs = jobs.lock();
                match jobs.find(is_same) {
                    Some(job) => job,
                    None => jobs.start(FileJob { key, lane, watch: Arc::default() }, move |job| {
                        let _place = place;
                        Ok(Arc::new(work(job.kind.watch.clone())?) as Arc<dyn Any + Send + Sync>)
                    })?,
                }
            }
        };
        let _ = timeout_at(until, job.ended()).await;
        *job.asked.lock() = std::time::Instant::now();
        let Some(found) = job.result() else {
            let watch = &job.kind.watch;
            let percent = (watch.done.load(Relaxed) * 100).checked_div(watch.total.load(Relaxed));
            return Ok(Err(FileJobPending { percent: percent.map(|n| n.min(99) as u8) }));
        };
        // A failure is reported once. The target may be back for the next try.
        if found.is_err() || !is_kept {
            job.forget();
        }
        let lost = || Problem::internal("reading the files ended without a result");
        found?.downcast_ref::<T>().cloned().map(Ok).ok_or_else(lost)
    }
}

/// Changes whenever the same query may get another result.
fn edition(state: &State) -> u64 {
    let mut hash = DefaultHasher::new();
    for c in state.checkpoints.values().filter(|c| c.is_complete()) {
        (c.id, &c.tags, c.forgotten.map(|f| (f.at_ms, f.now))).hash(&mut hash);
        for task in &c.tasks {
            task.forgotten.map(|f| (f.at_ms, f.now)).hash(&mut hash);
        }
    }
    for s in state.sources_ever() {
        (s.id, &s.path, &s.nodes, s.write_only, &s.excludes).hash(&mut hash);
    }
    for n in state.nodes.values() {
        n.name.hash(&mut hash);
    }
    let keyless = state.copies.values().filter(|c| c.is_keyless()).count();
    (state.layers.len(), state.policy.grace_s, keyless).hash(&mut hash);
    for erasure in state.erasures() {
        erasure.verified_ms.hash(&mut hash);
    }
    format!("{:?}", (&state.policy.retention, &state.policy.source_retention)).hash(&mut hash);
    hash.finish()
}

/// Indexes the newest checkpoint in the background, once, because a person who opens a page may search next.
pub fn prepare(api: &Api) {
    let Ok(mut prepared) = api.file_jobs.prepared.clone().try_lock_owned() else { return };
    let newest = api.node.cluster.view().checkpoints.values().filter(|c| c.is_complete()).map(|c| (c.seq, c.id)).max();
    let Some((_, newest)) = newest.filter(|(_, id)| *prepared != Some(*id)) else { return };
    let node = api.node.clone();
    let work = move || {
        *prepared = Some(newest);
        let done = node.zone(None).map(|zone| History::watched(&zone, Arc::default()).prepare(newest));
        dropped("index the newest checkpoint", done);
    };
    dropped("start a thread for an index", aside(work));
}

/// The result of a query, or its progress after `patience`. `question` has everything that `work` depends on. The
/// history has the recovery points of the `followed` folders. If there are any, the result is not cached.
pub async fn run_job<Q: Debug + Send + 'static, T: Clone + Send + Sync + 'static>(
    (api, share): (&Data<Api>, &SourceShare),
    (lane, timeouts): (FileJobLane, Duration),
    followed: Vec<SourceId>,
    question: Q,
    work: fn(&Zone, &History, Q) -> Result<T, ZoneError>,
) -> Result<Result<T, FileJobPending>, Problem> {
    let key = key_of::<T>(api, lane, &(share, &followed, &question));
    let has_moments = !followed.is_empty();
    let own = api.clone();
    let share = share.clone();
    let work = move |watch: Arc<QueryProgress>| {
        let answer = share.zone(&own.node).and_then(|zone| {
            let history = History::watched(&zone, watch).with_moments(&zone, &followed)?;
            work(&zone, &history, question)
        });
        answer.map_err(|e| unread(&own, e))
    };
    api.file_jobs.ask(&api.jobs, (lane, timeouts), (key, !has_moments), work).await
}

/// Like [`run_job`], for the sources around some names in a checkpoint or recovery point. A result about the newest
/// recovery point is not cached.
pub async fn run_job_at<Q: Debug + Send + 'static, T: Clone + Send + Sync + 'static>(
    (api, share): (&Data<Api>, &SourceShare),
    (lane, timeouts): (FileJobLane, Duration),
    (checkpoint, when, names): (CheckpointId, RestoreTime, Vec<Vec<u8>>),
    question: Q,
    work: fn(&ZoneAtTime, &History, Q) -> Result<T, ZoneError>,
) -> Result<Result<T, FileJobPending>, Problem> {
    let key = key_of::<T>(api, lane, &(share, checkpoint, when, &names, &question));
    let own = api.clone();
    let share = share.clone();
    let work = move |watch: Arc<QueryProgress>| {
        let view = share.zone(&own.node).and_then(|zone| when.open(zone, checkpoint, &names, &watch.stop));
        view.and_then(|view| work(&view, &History::watched(&view.zone, watch), question)).map_err(|e| unread(&own, e))
    };
    api.file_jobs.ask(&api.jobs, (lane, timeouts), (key, when != RestoreTime::Newest), work).await
}

/// Like [`run_job`], for a query whose result depends on a disk too. So it is not cached.
pub async fn run_job_once<Q: Debug + Send + 'static, T: Clone + Send + Sync + 'static>(
    api: &Data<Api>,
    (lane, timeouts): (FileJobLane, Duration),
    question: Q,
    work: fn(&Api, &Arc<QueryProgress>, Q) -> Result<T, ZoneError>,
) -> Result<Result<T, FileJobPending>, Problem> {
    let key = key_of::<T>(api, lane, &question);
    let own = api.clone();
    let work = move |watch: Arc<QueryProgress>| work(&own, &watch, question).map_err(|e| unread(&own, e));
    api.file_jobs.ask(&api.jobs, (lane, timeouts), (key, false), work).await
}

fn key_of<T>(api: &Api, lane: FileJobLane, question: &impl Debug) -> String {
    let whole = format!("{} {lane:?} {} {question:?}", edition(&api.node.cluster.view()), std::any::type_name::<T>());
    sha256(&[whole.as_bytes()]).to_string()
}

/// Stored names or bytes that cannot be read, with the CLI's error code for that.
pub fn unread(api: &Api, e: ZoneError) -> Problem {
    let status = match &e {
        ZoneError::Witness => StatusCode::CONFLICT,
        ZoneError::NotCovered { .. } => StatusCode::UNPROCESSABLE_ENTITY,
        e if e.needs_owner_key() => StatusCode::FORBIDDEN,
        e if e.is_damage() => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    let failure = Failure::from(e);
    let what = api.outside(&failure.what);
    let why = failure.why.as_ref().map(|why| api.outside(why));
    // That advice is about an option of the command line. The reason names the same times.
    let help = if failure.is(table::NOT_COVERED) { None } else { failure.help.clone() };
    Problem::new(status, Failure { what, why, help, ..failure })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    const LONG: Duration = Duration::from_secs(120);

    #[test]
    fn a_slow_answer_is_found_later_holds_up_no_other_lane_and_gives_way_once_it_is_left() {
        actix_web::rt::System::new().block_on(async {
            let (file_jobs, (go, wait)) = (FileJobs::default(), channel::<()>());
            let jobs = &JobRegistry::default();
            let never = |_| -> Result<u8, Problem> { panic!("it is worked on already") };
            let slow = move |_| Ok(wait.recv().map_or(0, |()| 7u8));
            assert!(
                file_jobs
                    .ask(jobs, (FileJobLane::Search, Duration::ZERO), ("slow".into(), true), slow)
                    .await
                    .unwrap()
                    .is_err()
            );
            let endless = |watch: Arc<QueryProgress>| {
                while !watch.stop.load(Relaxed) {
                    std::thread::yield_now();
                }
                Ok(0u8)
            };
            assert!(
                file_jobs
                    .ask(jobs, (FileJobLane::Search, Duration::ZERO), ("left".into(), true), endless)
                    .await
                    .unwrap()
                    .is_err()
            );
            assert_eq!(
                file_jobs.ask(jobs, (FileJobLane::Folder, LONG), ("other".into(), true), |_| Ok(1)).await.unwrap().ok(),
                Some(1)
            );

            let now = std::time::Instant::now();
            for (key, at) in [("left", now - LEFT * 2), ("slow", now + LONG)] {
                *jobs.lock().find::<FileJob>(|job| job.kind.key == key).unwrap().asked.lock() = at;
            }
            assert_eq!(
                file_jobs.ask(jobs, (FileJobLane::Search, LONG), ("new".into(), true), |_| Ok(2)).await.unwrap().ok(),
                Some(2)
            );
            go.send(()).unwrap();
            assert_eq!(
                file_jobs.ask(jobs, (FileJobLane::Search, LONG), ("slow".into(), true), never).await.unwrap().ok(),
                Some(7)
            );

            assert!(
                file_jobs
                    .ask(jobs, (FileJobLane::Size, LONG), ("fails".into(), true), |_| Err::<u8, _>(Problem::stale()))
                    .await
                    .is_err()
            );
            assert_eq!(
                file_jobs.ask(jobs, (FileJobLane::Size, LONG), ("fails".into(), true), |_| Ok(3u8)).await.unwrap().ok(),
                Some(3)
            );
        });
    }
}
