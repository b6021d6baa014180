//! The jobs that start or load a stored database.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use actix_web::web::Data;
use zoneward_backup::health::drill::DrillChooser;
use zoneward_backup::repack::readers::ReaderLock;
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source};
use zoneward_ops::errors::convert::doubt_text;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::moments::{RestoreTime, TakenView};
use zoneward_ops::text::units::{show_path, utc_time};
use zoneward_ops::workloads::{self, DroppableDatabases, RestoreInto, RestoredWorkload, RunningCopy};
use zoneward_ops::zone::recover::pending::note_restored;
use zoneward_ops::{OpContext, OpOutcome};
use zoneward_sectors::ids::CheckpointId;
use zoneward_sources::kinds::shared::abort_watch::with_lookout;
use zoneward_zone::errors::WorkloadError;

use super::{JobResult, JobState, JobWork, SourceJob};
use crate::api::queries::alarms;
use crate::api::queries::databases::{no_database, state_of};
use crate::api::queries::setup::known_source;
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

/// A test instance that nobody has stopped is removed after this time: it is on a disk, unencrypted.
const COPY_LIFE: Duration = Duration::from_secs(24 * 3600);

fn as_of(checkpoint: Option<&Checkpoint>, source: &Source) -> Option<String> {
    Some(utc_time(checkpoint?.content_of(source.id)?.as_of_ms))
}

pub fn drill(source: &Source) -> Result<JobWork, Problem> {
    if !source.takes_drills() {
        return Err(Problem::value("/action", "drills are only available for database servers and virtual machines"));
    }
    Ok(Box::new(|cx, job| {
        let _reader = ReaderLock::in_home(cx.home());
        let (seq, finding) = job.value(workloads::drill(cx, job.source.id, DrillChooser::Zone, &job.watch)?);
        let name = show_path(&job.source.path);
        let failed =
            |why| Failure::new(table::DRILL_FAILED, t!("the drill of {name} in checkpoint {seq} failed")).why(why);
        let as_of = as_of(cx.state().checkpoints.values().find(|c| c.seq == seq), &job.source);
        Ok(JobResult { as_of, count: finding.map_err(failed)? as u64, ..JobResult::default() })
    }))
}

/// Runs an operation on the zone as it was then. Returns the time of that data too.
fn then<T>(
    (api, cx, job): (&Api, &OpContext, &SourceJob),
    (checkpoint, when): (CheckpointId, RestoreTime),
    operation: impl FnOnce(&OpContext, CheckpointId) -> Result<T, Failure>,
) -> Result<(T, Option<String>), Failure> {
    let _reader = ReaderLock::in_home(cx.home());
    let names = [cx.state().name_on(cx.me(), &job.source)];
    let mut view = when.open(api.node.zone(None)?, checkpoint, &names, &job.watch.files.stop)?;
    let taken = TakenView::all(view.zone.state(), cx.me(), &view.taken);
    job.view.lock().alarms = alarms::around((api, &SourceShare::All), (checkpoint, when), &taken, &names);
    job.value(OpOutcome::with_warnings((), view.doubts.iter().map(|doubt| doubt_text(&doubt.why)).collect()));
    let as_of = as_of(view.zone.state().checkpoints.get(&view.checkpoint), &job.source);
    let mut earlier = OpContext::of_zone(&mut view.zone, || None);
    earlier.caller = cx.caller;
    Ok((operation(&earlier, view.checkpoint)?, as_of))
}

pub fn start(api: &Data<Api>, source: &Source, on: Option<String>) -> Result<JobWork, Problem> {
    let state = state_of(&api.now(), source, on.as_deref())?;
    let api = api.clone();
    Ok(Box::new(move |cx, job| {
        let name = show_path(&job.source.path);
        let start = |cx: &OpContext, checkpoint| workloads::start_temporary(cx, checkpoint, &name, &job.watch);
        let ((started, _folder), as_of) = then((&api, cx, job), state, start)?;
        let RunningCopy::Server(copy) = job.value(started) else { return Err(*no_database().failure) };
        {
            let mut view = job.view.lock();
            view.result = JobResult { as_of: as_of.clone(), names: vec![copy.socket().into()], ..JobResult::default() };
            view.state = JobState::Ready;
        }
        let since = Instant::now();
        let is_over = || job.watch.files.stop.load(Ordering::Relaxed) || since.elapsed() > COPY_LIFE;
        let (served, _) = with_lookout(|| is_over().then_some(WorkloadError::Stopped), |stop| copy.serve(stop));
        served.map_err(|e| e.of(&job.source.path))?;
        Ok(JobResult { as_of, ..JobResult::default() })
    }))
}

pub struct Load {
    pub database: Option<String>,
    pub table: Option<String>,
    pub server: Option<String>,
    pub new_name: Option<String>,
}

pub fn load(api: &Data<Api>, source: &Source, on: Option<String>, load: Load) -> Result<JobWork, Problem> {
    let now = api.now();
    let state = state_of(&now, source, on.as_deref())?;
    let server = load.server.map_or(Ok(source), |id| known_source(&now, &id))?;
    if server.workload() != source.workload() || !server.is_on(api.node.id()) {
        return Err(Problem::value("/server", "a server of the same type is required on this node"));
    }
    let inside = |server: &Source, database: Option<String>| {
        show_path(&server.path) + &database.map(|name| format!("/{name}")).unwrap_or_default()
    };
    let is_whole_in_place = load.database.is_none() && server.id == source.id;
    let stored = inside(source, load.database);
    let into = inside(server, load.new_name);
    let api = api.clone();
    Ok(Box::new(move |cx, job| {
        let (restored, as_of) = then((&api, cx, job), state, |cx, checkpoint| {
            let table = load.table.as_deref();
            let request = RestoreInto {
                checkpoint,
                stored: &stored,
                into: &into,
                table,
                as_stored: false,
                overwrite: false,
                room: DroppableDatabases::None,
            };
            workloads::restore_into(cx, &request, &job.watch)
        })?;
        let RestoredWorkload::Databases(loaded) = job.value(restored) else { return Err(*no_database().failure) };
        let users = (!loaded.users.is_empty())
            .then(|| t!("restored these missing users: {}", Text::join(loaded.users.iter(), ", ")));
        note_restored(cx.home(), is_whole_in_place.then_some(job.source.id));
        Ok(job.value(OpOutcome::with_warnings(
            JobResult { as_of, names: loaded.made, ..JobResult::default() },
            users.into_iter().collect(),
        )))
    }))
}
