//! The job that restores good versions of corrupted files.

use std::path::PathBuf;

use actix_web::web::Data;
use zoneward_actors::roles::restorer::check_new;
use zoneward_backup::repack::readers::ReaderLock;
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::health::alarms;
use zoneward_ops::text::units::show_path;
use zoneward_ops::{OpContext, OpOutcome};
use zoneward_sectors::restore::RestoreReport;

use super::{JobResult, JobWork, SourceJob, UndoneView};
use crate::api::Api;
use crate::api::queries::files::preview::into_new_folder;

pub fn undo(api: &Data<Api>, to: Option<String>) -> JobWork {
    let api = api.clone();
    Box::new(move |cx, job| {
        let to = to.map(|to| new_folder(&api, &job.source, &to)).transpose()?;
        run(&api, cx, job, to)
    })
}

/// Refuses a folder that a restore into a new folder would refuse.
fn new_folder(api: &Api, source: &Source, to: &str) -> Result<PathBuf, Failure> {
    let state = api.now();
    let on = state.readings(source.id).last().map(|(checkpoint, _)| checkpoint.seq.to_string());
    let name = show_path(&state.name_on(api.node.id(), source));
    let ask = into_new_folder(&api.node, on.as_deref(), &[name], Some(to)).map_err(|problem| *problem.failure)?;
    match check_new(&api.node, &ask) {
        Ok(_) => Ok(ask.to),
        Err(why) => Err(Failure::new(table::BAD_VALUE, "cannot restore the files to this folder").why(Text::of(&why))),
    }
}

fn run(api: &Api, cx: &OpContext, job: &SourceJob, to: Option<PathBuf>) -> Result<JobResult, Failure> {
    let _reader = ReaderLock::in_home(cx.home());
    let progress = &job.watch.files;
    let found = cx.read_zone(|zone| alarms::examine(zone, &job.source, &progress.stop))?;
    job.view.lock().total_bytes = Some(found.bytes());
    let mut report = RestoreReport::default();
    let has_ended = alarms::undo(cx, &found, to.as_deref(), progress, &mut report).map(|ended| job.value(ended));
    let (undone, warnings) = UndoneView::of(&found, &report, matches!(has_ended, Ok(true)));
    job.value(OpOutcome::with_warnings((), warnings.iter().map(|line| api.outside(line)).collect()));
    job.view.lock().undone = Some(undone);
    report.is_reported();
    has_ended?;
    Ok(JobResult::default())
}
