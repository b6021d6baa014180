//! Work on one source that outlasts its request: drills, private copies, loads, undos, and the changes of mirrors (decision 0361).

mod databases;
mod mirrors;
mod shapes;
mod undo;

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use actix_web::web::Data;
use parking_lot::{Condvar, Mutex};
use zoneward_consensus::model::Source;
use zoneward_ops::errors::{Failure, exit};
use zoneward_ops::mirrors::Takeover;
use zoneward_ops::units::{show_path, utc_time};
use zoneward_ops::workloads::WorkloadProgress;
use zoneward_ops::{Asker, OpContext, OpOutcome};
use zoneward_sectors::ids::CopyId;
use zoneward_zone::clock::now_ms;

pub use self::shapes::{JobAction, JobFailure, JobResult, JobState, JobView, UndoneView};
use crate::api::changes::operate;
use crate::api::queries::alarms::ruin::shared_source;
use crate::api::queries::setup::known_source;
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

/// Jobs that run at once, and that are kept.
const RUNNING_MAX: usize = 4;
const KEPT_MAX: usize = 32;
/// Steps and warnings that a job keeps.
const LINES_MAX: usize = 30;
/// A daemon that stops waits so long for its jobs to drop what they have half loaded.
const END_WAIT: Duration = Duration::from_secs(120);

/// The work of a job whose request was found in order.
type JobWork = Box<dyn FnOnce(&OpContext, &SourceJob) -> Result<JobResult, Failure> + Send>;

struct SourceJob {
    source: Source,
    view: Mutex<JobView>,
    ended: Condvar,
    watch: WorkloadProgress,
}

impl SourceJob {
    fn view(&self) -> JobView {
        let bytes = self.watch.read.load(Ordering::Relaxed) + self.watch.files.bytes.load(Ordering::Relaxed);
        JobView { bytes, ..self.view.lock().clone() }
    }

    fn is_over(&self) -> bool {
        self.view.lock().state.is_over()
    }

    fn stop(&self) {
        self.watch.files.stop.store(true, Ordering::SeqCst);
    }

    fn note_step(&self, step: String) {
        let steps = &mut self.view.lock().steps;
        if steps.len() < LINES_MAX {
            steps.push(step);
        }
    }

    /// Keeps the warnings of an operation.
    fn value<T>(&self, outcome: OpOutcome<T>) -> T {
        let warnings = &mut self.view.lock().warnings;
        warnings.extend(outcome.warnings);
        warnings.truncate(LINES_MAX);
        outcome.value
    }

    fn end(&self, api: &Api, done: Result<JobResult, Failure>) {
        let mut view = self.view.lock();
        view.state = match &done {
            Ok(_) if view.undone.as_ref().is_some_and(|it| it.failed + it.unjudged > 0 || it.more) => {
                JobState::Incomplete
            }
            Ok(_) => JobState::Done,
            Err(e) if e.exit == exit::INTERRUPTED => JobState::Stopped,
            Err(_) => JobState::Failed,
        };
        let failure = if view.state == JobState::Failed { done.as_ref().err() } else { None };
        view.failure = failure.map(|e| JobFailure {
            result_code: e.code,
            what: api.outside(&e.what),
            why: e.why.as_deref().map(|why| api.outside(why)),
            help: e.help.clone(),
        });
        view.result = done.unwrap_or_default();
        self.ended.notify_all();
    }
}

/// The newest first.
#[derive(Default)]
pub struct Jobs(Mutex<VecDeque<Arc<SourceJob>>>);

impl Jobs {
    /// Stops all jobs, and waits for them.
    pub fn end(&self) {
        let all = self.0.lock().clone();
        for job in &all {
            job.stop();
        }
        let until = Instant::now() + END_WAIT;
        for job in all {
            job.ended.wait_while_until(&mut job.view.lock(), |view| !view.state.is_over(), until);
        }
    }

    fn find(&self, id: &str) -> Result<Arc<SourceJob>, Problem> {
        let found = self.0.lock().iter().find(|job| job.view.lock().id == id).cloned();
        found.ok_or_else(|| Problem::not_found("no job has this id; a daemon keeps its last 32, until it stops"))
    }
}

pub fn all(api: &Api) -> Vec<JobView> {
    api.jobs.0.lock().iter().map(|job| job.view()).collect()
}

pub fn job(api: &Api, id: &str) -> Result<JobView, Problem> {
    Ok(api.jobs.find(id)?.view())
}

pub async fn stop(api: &Data<Api>, by: Asker, id: &str) -> Result<JobView, Problem> {
    operate(api, by, |cx| cx.require_setup()).await?;
    Ok(api.jobs.find(id).inspect(|job| job.stop())?.view())
}

/// Begins a job, or returns the same one that runs already.
pub async fn begin(api: &Data<Api>, by: Asker, source: &str, action: JobAction) -> Result<JobView, Problem> {
    operate(api, by, |cx| cx.require_setup()).await?;
    let state = api.now();
    let source = match action {
        JobAction::Undo { .. } => shared_source(&state, &SourceShare::All, source)?,
        _ => known_source(&state, source)?,
    };
    let work = match action.clone() {
        JobAction::Drill {} => databases::drill(source),
        JobAction::Start { on } => databases::start(api, source, on),
        JobAction::Load { on, database, table, server, new_name } => {
            databases::load(api, source, on, databases::Load { database, table, server, new_name })
        }
        JobAction::Undo { to } => Ok(undo::undo(api, to)),
        JobAction::AddMirror { to } => mirrors::add(&to),
        JobAction::RemoveMirror {} => Ok(mirrors::remove()),
        JobAction::Switch { to, with } => mirrors::switch(&state, mirrors::together(&state, source, &with)?, &to),
        JobAction::Takeover { with, apply, checkpoint, newest } => {
            let found = checkpoint.map(|text| state.find_checkpoint(&text)).transpose();
            let checkpoint = found.map_err(|e| Problem::value("/checkpoint", e.to_string()))?.map(|c| c.id);
            mirrors::takeover(Takeover {
                sources: mirrors::together(&state, source, &with)?,
                checkpoint,
                newest,
                apply,
            })
        }
        JobAction::Rejoin { apply } => Ok(mirrors::rejoin(apply)),
    }?;
    let mut all = api.jobs.0.lock();
    let running: Vec<JobView> = all.iter().map(|job| job.view()).filter(|view| !view.state.is_over()).collect();
    let of_source = || running.iter().filter(|view| view.source == source.id.to_string());
    if let Some(same) = of_source().find(|view| view.request == action) {
        return Ok(same.clone());
    }
    if of_source().any(|view| view.state == JobState::Running) {
        return Err(Problem::conflict("another job works on this source"));
    }
    if running.len() >= RUNNING_MAX {
        return Err(Problem::too_many("other jobs or private copies are running", 5));
    }
    let view = JobView {
        id: CopyId::random().to_string(),
        source: source.id.to_string(),
        name: show_path(&source.path),
        started: utc_time(now_ms()),
        ..JobView::of(action)
    };
    let job = Arc::new(SourceJob {
        source: source.clone(),
        view: view.clone().into(),
        ended: Condvar::new(),
        watch: WorkloadProgress::default(),
    });
    spawn(api.clone(), by, job.clone(), work)?;
    all.push_front(job);
    if all.len() > KEPT_MAX
        && let Some(oldest) = all.iter().rposition(|job| job.is_over())
    {
        all.remove(oldest);
    }
    Ok(view)
}

fn spawn(api: Data<Api>, by: Asker, job: Arc<SourceJob>, work: JobWork) -> Result<(), Problem> {
    let run = move || {
        let done = catch_unwind(AssertUnwindSafe(|| work(&api.context(by), &job)));
        job.end(&api, done.unwrap_or_else(|_| Err(*Problem::internal("the job ended without a result").failure)));
    };
    std::thread::Builder::new().name("job".into()).spawn(run).map(drop).map_err(|e| Problem::internal(e.to_string()))
}
