//! Checks that a browser has asked for. One runs at a time, and its result stays until the next.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use actix_web::web::Data;
use zoneward_backup::health::check::{CheckDepth, CheckProgress, CheckReport, check};
use zoneward_backup::health::drill::newest_of;
use zoneward_backup::repack::readers::ReaderLock;
use zoneward_base::message::Text;
use zoneward_model::commands::edit_conflicts::of_audits;
use zoneward_model::health::audits::AuditPolicy;
use zoneward_model::records::State;
use zoneward_ops::Caller;
use zoneward_ops::errors::Failure;
use zoneward_ops::health::activity_log::devices_of;
use zoneward_ops::process::machine::threads;
use zoneward_ops::schedules::settings;
use zoneward_ops::text::units::show_path;
use zoneward_ops::workloads::{self, DrillView};

use super::ChangeBasis;
use crate::api::changes::{aside, operate};
use crate::api::registry::{Job, JobKind};
use crate::api::{Api, Problem};

/// Findings and files that a result names.
const NAMED_MAX: usize = 20;

#[derive(Clone, Debug)]
pub enum CheckJobVerdict {
    Checked(CheckJobFindings),
    Stopped,
    Failed(Box<Failure>),
}

#[derive(Clone, Debug, Default)]
pub struct CheckJobFindings {
    pub bytes_read: u64,
    pub has_damage: bool,
    /// The first ones, each with its target's name.
    pub named: Vec<(Option<String>, Text)>,
    pub count: u64,
    /// The first damaged files, and whether another copy holds each.
    pub files: Vec<(String, bool)>,
    pub files_count: u64,
    /// Why the zone does not know them.
    pub unrecorded: Option<Text>,
}

#[derive(Clone, Debug)]
pub struct CheckJob {
    pub depth: CheckDepth,
    pub started_ms: u64,
    pub progress: Arc<CheckProgress>,
    /// `None` while it runs.
    pub verdict: Option<CheckJobVerdict>,
}

struct RunningCheck {
    depth: CheckDepth,
    progress: Arc<CheckProgress>,
}

impl JobKind for RunningCheck {
    type Output = CheckJobVerdict;
    const BUSY: &str = "another check is running";
    const KEPT_MAX: usize = 1;

    fn stop(&self) {
        self.progress.stop.store(true, Ordering::SeqCst);
    }
}

impl CheckJob {
    fn of(job: &Job<RunningCheck>) -> Self {
        let verdict = job.result().map(|done| done.unwrap_or_else(|e| CheckJobVerdict::Failed(e.failure)));
        Self { depth: job.kind.depth, started_ms: job.started_ms, progress: job.kind.progress.clone(), verdict }
    }
}

#[derive(Debug)]
pub struct DrillableSource {
    pub id: String,
    pub name: String,
    pub devices: Vec<String>,
    pub last: Option<DrillView>,
    pub is_stored: bool,
    /// This node has or allows it.
    pub is_here: bool,
}

#[derive(Debug, Default)]
pub struct ChecksView {
    pub last: Option<CheckJob>,
    pub audits: AuditPolicy,
    pub seen: String,
    pub drills: Vec<DrillableSource>,
}

pub async fn view(api: &Data<Api>) -> Result<ChecksView, Problem> {
    let state = api.now();
    let own = api.clone();
    // That fails only if there are none.
    let here =
        aside(move || workloads::to_drill(&own.context(Caller::Browser), Vec::new()).unwrap_or_default()).await?;
    let drills = state.sources.values().filter(|s| s.takes_drills()).map(|s| DrillableSource {
        id: s.id.to_string(),
        name: show_path(&s.path),
        devices: devices_of(&state, [s]),
        last: DrillView::of(&state, s),
        is_stored: newest_of(&state, s).is_some(),
        is_here: here.contains(&s.id),
    });
    let audits = state.policy.audits;
    let last = api.jobs.lock().all().next().map(|job| CheckJob::of(&job));
    Ok(ChecksView { last, audits, seen: of_audits(&audits).to_string(), drills: drills.collect() })
}

/// Begins it, unless the same runs already.
pub fn begin(api: &Data<Api>, depth: CheckDepth) -> Result<(), Problem> {
    let mut jobs = api.jobs.lock();
    if let Some(running) = jobs.running::<RunningCheck>().next() {
        return if running.kind.depth == depth { Ok(()) } else { Err(Problem::conflict(RunningCheck::BUSY)) };
    }
    let api = api.clone();
    let work = move |job: &Job<RunningCheck>| match examine(&api, depth, &job.kind.progress) {
        Err(_) if job.kind.progress.stop.load(Ordering::SeqCst) => Ok(CheckJobVerdict::Stopped),
        verdict => Ok(verdict?),
    };
    jobs.start(RunningCheck { depth, progress: Arc::default() }, work).map(drop)
}

pub fn stop(api: &Api) {
    for job in api.jobs.lock().running::<RunningCheck>() {
        job.kind.stop();
    }
}

fn examine(api: &Api, depth: CheckDepth, progress: &CheckProgress) -> Result<CheckJobVerdict, Failure> {
    let _reader = ReaderLock::in_home(&api.home);
    let mut zone = api.node.zone(None)?;
    let report = check(&zone, depth, threads(), progress)?;
    zone.refresh();
    let unrecorded = zoneward_ops::health::check::record(&mut zone, &report, depth).err().map(|failure| failure.what);
    Ok(CheckJobVerdict::Checked(CheckJobFindings { unrecorded, ..findings(zone.state(), &report) }))
}

fn findings(state: &State, report: &CheckReport) -> CheckJobFindings {
    let named = report.findings.iter().take(NAMED_MAX).map(|finding| {
        (finding.target.and_then(|id| state.targets.get(&id)).map(|t| t.name.clone()), finding.what.clone())
    });
    CheckJobFindings {
        bytes_read: report.bytes_read,
        has_damage: report.has_damage(),
        named: named.collect(),
        count: report.findings.len() as u64,
        files: report.files.iter().take(NAMED_MAX).map(|file| (show_path(&file.path), file.other_copy)).collect(),
        files_count: report.files_count,
        unrecorded: None,
    }
}

/// Changes how often the zone checks its copies automatically.
pub async fn set_audits(
    api: &Data<Api>,
    basis: ChangeBasis<'_>,
    change: impl FnOnce(AuditPolicy) -> AuditPolicy,
) -> Result<(), Problem> {
    let old = api.now().policy.audits;
    let seen = Some(basis.check(of_audits(&old))?);
    let new = change(old);
    operate(api, Caller::Browser, move |cx| settings::set_audits(cx, new, seen)).await.map(drop)
}
