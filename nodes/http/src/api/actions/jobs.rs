//! Work on one source that outlasts its request: drills, test instances, loads, undos, and the changes of mirrors.

mod databases;
mod mirrors;
mod shapes;
mod undo;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix_web::web::Data;
use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_ops::errors::{Failure, exit};
use zoneward_ops::mirrors::Takeover;
use zoneward_ops::text::units::{show_path, utc_time};
use zoneward_ops::workloads::WorkloadProgress;
use zoneward_ops::{Caller, OpContext, OpOutcome};

pub use self::shapes::{JobAction, JobFailure, JobResult, JobState, JobView, UndoneView};
use crate::api::changes::operate;
use crate::api::queries::alarms::ransomware::shared_source;
use crate::api::queries::setup::known_source;
use crate::api::registry::{Job, JobKind};
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

/// Steps and warnings that a job keeps.
const LINES_MAX: usize = 30;

/// The work of a job whose request is valid.
type JobWork = Box<dyn FnOnce(&OpContext, &SourceJob) -> Result<JobResult, Failure> + Send>;

struct SourceJob {
    source: Source,
    view: Mutex<JobView>,
    watch: WorkloadProgress,
}

impl JobKind for SourceJob {
    type Output = JobResult;
    const BUSY: &str = "other jobs or test instances are running";
    /// Time to drop a database that is half loaded.
    const END_WAIT: Duration = Duration::from_secs(120);

    fn stop(&self) {
        self.watch.files.stop.store(true, Ordering::SeqCst);
    }
}

impl SourceJob {
    fn note_step(&self, step: Text) {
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
}

fn view(api: &Api, job: &Job<SourceJob>) -> JobView {
    // The result is read first, so that the rest is complete if there is one.
    let result = job.result();
    let SourceJob { view, watch, .. } = &job.kind;
    let bytes = watch.read.load(Ordering::Relaxed) + watch.files.bytes.load(Ordering::Relaxed);
    let view = JobView { id: job.id.clone(), started: utc_time(job.started_ms), bytes, ..view.lock().clone() };
    let is_incomplete = view.undone.as_ref().is_some_and(|it| it.failed + it.unjudged > 0 || it.more);
    match result {
        None => view,
        Some(Ok(result)) if is_incomplete => JobView { state: JobState::Incomplete, result, ..view },
        Some(Ok(result)) => JobView { state: JobState::Done, result, ..view },
        Some(Err(Problem { failure, .. })) if failure.exit == exit::INTERRUPTED => {
            JobView { state: JobState::Stopped, result: JobResult::default(), ..view }
        }
        Some(Err(Problem { failure: e, .. })) => {
            let why = e.why.as_ref().map(|why| api.outside(why));
            let failure = Some(JobFailure { result_code: e.code, what: api.outside(&e.what), why, help: e.help });
            JobView { state: JobState::Failed, result: JobResult::default(), failure, ..view }
        }
    }
}

fn find(api: &Api, id: &str) -> Result<Arc<Job<SourceJob>>, Problem> {
    let found = api.jobs.lock().find(|job| job.id == id);
    found.ok_or_else(|| {
        Problem::not_found(&t!("no job has this id; the daemon keeps only the last 32 jobs, and none after a restart"))
    })
}

pub fn all(api: &Api) -> Vec<JobView> {
    api.jobs.lock().all().map(|job| view(api, &job)).collect()
}

pub fn job(api: &Api, id: &str) -> Result<JobView, Problem> {
    find(api, id).map(|job| view(api, &job))
}

pub async fn stop(api: &Data<Api>, by: Caller, id: &str) -> Result<JobView, Problem> {
    operate(api, by, |cx| cx.require_setup()).await?;
    find(api, id)?.kind.stop();
    job(api, id)
}

/// Begins a job, or returns the same one that runs already.
pub async fn begin(api: &Data<Api>, by: Caller, source: &str, action: JobAction) -> Result<JobView, Problem> {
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
            let checkpoint = found.map_err(|e| Problem::value("/checkpoint", Text::of(&e)))?.map(|c| c.id);
            mirrors::takeover(Takeover {
                sources: mirrors::together(&state, source, &with)?,
                checkpoint,
                newest,
                apply,
            })
        }
        JobAction::Rejoin { to, apply } => mirrors::rejoin(to.as_deref(), apply),
    }?;
    let mut jobs = api.jobs.lock();
    let of_source = jobs.running::<SourceJob>().filter(|job| job.kind.source.id == source.id);
    let of_source = Vec::from_iter(of_source.map(|job| view(api, &job)));
    if let Some(same) = of_source.iter().find(|view| view.request == action) {
        return Ok(same.clone());
    }
    if of_source.iter().any(|view| view.state == JobState::Running) {
        return Err(Problem::conflict("another job is running on this source"));
    }
    let first = JobView { source: source.id.to_string(), name: show_path(&source.path), ..JobView::of(action) };
    let new = SourceJob { source: source.clone(), view: first.into(), watch: WorkloadProgress::default() };
    let own = api.clone();
    let job = jobs.start(new, move |job| Ok(work(&own.context(by), &job.kind)?))?;
    Ok(view(api, &job))
}
