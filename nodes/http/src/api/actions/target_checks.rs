//! Tests of targets that run in the background, and are read line by line. A new target is added if it passes.

use actix_web::web::Data;
use parking_lot::Mutex;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;
use zoneward_ops::targets::checks::{TargetTest, TargetTestEvent, test_known, test_new};
use zoneward_ops::targets::folder::FolderWarning;
use zoneward_ops::targets::probe::{ProbeFinding, ProbeStep};
use zoneward_ops::targets::{self, TargetCandidate};
use zoneward_ops::text::units::utc_time;
use zoneward_ops::{Caller, OpContext};
use zoneward_sectors::ids::TargetId;

use crate::api::queries::setup::known_target;
use crate::api::registry::{Job, JobKind};
use crate::api::{Api, Problem};

const TEST: TargetTest<'static> =
    TargetTest { steps: &ProbeStep::OF_PROBE, size: 4 << 20, logs_in_again: true, goes_on: false };
/// Other zones that a line names.
const ZONES_MAX: usize = 8;

/// The test of a target.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = TargetTest)]
pub struct TargetCheck {
    pub id: String,
    pub url: String,
    /// The target's id, once the zone has it.
    pub target: Option<String>,
    /// `running`, `passed` or `failed`.
    pub state: TargetCheckOutcome,
    #[schema(format = DateTime)]
    pub started: String,
    /// The steps that have begun, in their order. A test ends at the first that fails.
    pub lines: Vec<TargetCheckLine>,
    /// A warning about a server that works, but lacks something.
    #[schema(value_type = Option<String>)]
    pub caveat: Option<Text>,
    /// Warnings about a new folder: it is missing, its disk does not seem to be mounted, or it shares one with a
    /// source.
    #[schema(value_type = Vec<String>)]
    pub warnings: Vec<Text>,
}

/// The state of a test or one of its steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = TargetTestState)]
pub enum TargetCheckOutcome {
    #[default]
    Running,
    Passed,
    Failed,
}

/// One step and what it found. A figure that the step does not measure is `null`.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = TargetTestLine)]
pub struct TargetCheckLine {
    pub step: ProbeStep,
    pub state: TargetCheckOutcome,
    /// `content`: other zones that have a folder there.
    pub other_zones: Option<u64>,
    /// `content`: the prefixes of their folders' names, at most 8. A zone's own name is encrypted.
    pub zones: Vec<String>,
    /// `range`: `false` if there was no sector to read, and none could be stored and removed again.
    pub tried: Option<bool>,
    /// `room`, if the target reports it.
    pub free_bytes: Option<u64>,
    /// `list`: sectors of this zone.
    pub sectors: Option<u64>,
    /// `keep`: deleted data can be recovered; `null` if the credentials may not ask.
    pub keeps: Option<bool>,
    /// `write`, and `read` if there is a sector to read.
    pub bytes_per_second: Option<u64>,
    /// Of a step that failed: `zoneward explain` explains it.
    pub result_code: Option<u16>,
    #[schema(value_type = Option<String>)]
    pub why: Option<Text>,
}

impl TargetCheckLine {
    pub fn passed(step: ProbeStep) -> Self {
        Self { step, state: TargetCheckOutcome::Passed, ..Self::default() }
    }
}

/// A test, with its findings so far.
struct RunningTest(Mutex<TargetCheck>);

impl JobKind for RunningTest {
    type Output = ();
    const BUSY: &str = "other targets are being tested";
}

fn view(api: &Api, job: &Job<RunningTest>) -> TargetCheck {
    let result = job.result();
    let mut check = TargetCheck { id: job.id.clone(), started: utc_time(job.started_ms), ..job.kind.0.lock().clone() };
    check.state = match &result {
        None => TargetCheckOutcome::Running,
        Some(Ok(())) => TargetCheckOutcome::Passed,
        Some(Err(_)) => TargetCheckOutcome::Failed,
    };
    if let (Some(Err(Problem { failure, .. })), Some(line)) = (result, check.lines.last_mut()) {
        let why = Text::join([Some(failure.what), failure.why].into_iter().flatten(), "\n");
        line.state = TargetCheckOutcome::Failed;
        line.result_code = Some(failure.code);
        line.why = Some(api.outside(&why));
    }
    check
}

pub fn check(api: &Api, id: &str) -> Result<TargetCheck, Problem> {
    let found = api.jobs.lock().find(|job| job.id == id).map(|job| view(api, &job));
    found.ok_or_else(|| {
        Problem::not_found(&t!(
            "no test has this id; the daemon keeps only the last 32 tests, and none after a restart"
        ))
    })
}

/// The newest test of one of the zone's targets on this node.
pub fn last_of(api: &Api, target: &str) -> Option<TargetCheck> {
    api.jobs.lock().all().map(|job| view(api, &job)).find(|check| check.target.as_deref() == Some(target))
}

/// Tests a new target, and adds it if that is asked for and it passes.
pub fn of_new(api: &Data<Api>, new: TargetCandidate, add: bool) -> Result<TargetCheck, Problem> {
    begin(api, new.url().to_string(), None, move |cx, run| {
        let warnings = targets::doubts(cx, new.url())?.iter().map(FolderWarning::text).collect();
        run.0.lock().warnings = warnings;
        test_new(cx, &new, TEST, &|event| run.note(event))?;
        let caveat = zoneward_targets::caveat(new.url(), new.address.access.credentials.as_ref());
        run.0.lock().caveat = caveat.map(Text::from);
        if add {
            run.note(TargetTestEvent::Begun(ProbeStep::Add));
            let targets::AddedTarget { id, has_old_copies } = targets::add(cx, new)?.value;
            if has_old_copies {
                run.0.lock().warnings.push(targets::OLD_COPIES_WAIT.into());
            }
            run.0.lock().target = Some(id.to_string());
            run.put(TargetCheckLine::passed(ProbeStep::Add));
        }
        Ok(())
    })
}

/// Tests a target of the zone, with a new login.
pub fn of_known(api: &Data<Api>, id: &str) -> Result<TargetCheck, Problem> {
    let (id, url) = known_target(&api.now(), id).map(|t| (t.id, t.url.clone()))?;
    begin(api, url, Some(id), move |cx, run| test_known(cx, id, TEST, &|event| run.note(event)))
}

fn begin(
    api: &Data<Api>,
    url: String,
    target: Option<TargetId>,
    work: impl FnOnce(&OpContext, &RunningTest) -> Result<(), Failure> + Send + 'static,
) -> Result<TargetCheck, Problem> {
    let mut jobs = api.jobs.lock();
    if jobs.running::<RunningTest>().any(|job| job.kind.0.lock().url == url) {
        return Err(Problem::conflict("this target is being tested"));
    }
    let target = target.map(|t| t.to_string());
    let check = TargetCheck { url, target, lines: vec![TargetCheckLine::default()], ..TargetCheck::default() };
    let own = api.clone();
    let job =
        jobs.start(RunningTest(check.into()), move |job| Ok(work(&own.context(Caller::Token(None)), &job.kind)?))?;
    Ok(view(api, &job))
}

impl RunningTest {
    /// Replaces the line of the running step.
    fn put(&self, line: TargetCheckLine) {
        let lines = &mut self.0.lock().lines;
        lines.retain(|l| l.state != TargetCheckOutcome::Running);
        lines.push(line);
    }

    /// A step that fails stays as running, until [`view`] gives it the error.
    fn note(&self, event: TargetTestEvent) {
        self.put(match event {
            TargetTestEvent::Begun(step) | TargetTestEvent::Failed(step, _) => {
                TargetCheckLine { step, ..TargetCheckLine::default() }
            }
            TargetTestEvent::Passed(step, finding) => line(step, finding),
            TargetTestEvent::Occupied(zones) => TargetCheckLine {
                state: TargetCheckOutcome::Running,
                ..line(ProbeStep::Content, ProbeFinding::Zones(zones))
            },
        });
    }
}

fn line(step: ProbeStep, finding: ProbeFinding) -> TargetCheckLine {
    let line = TargetCheckLine::passed(step);
    match finding {
        ProbeFinding::Can(can) => TargetCheckLine { free_bytes: can.free_bytes, ..line },
        ProbeFinding::Listed { sectors, .. } => TargetCheckLine { sectors: Some(sectors as u64), ..line },
        ProbeFinding::Keeps(g)
            if g.kept_days.is_some_and(|days| days > 0) || [g.locks, g.versions].contains(&Some(true)) =>
        {
            TargetCheckLine { keeps: Some(true), ..line }
        }
        ProbeFinding::Keeps(g) => TargetCheckLine { keeps: g.locks.and(g.versions), ..line },
        ProbeFinding::Moved(moved) => TargetCheckLine { bytes_per_second: Some(moved.per_second()), ..line },
        ProbeFinding::Zones(others) => {
            let zones = others.iter().take(ZONES_MAX).map(|alias| format!("{:.8}", alias.to_string())).collect();
            TargetCheckLine { other_zones: Some(others.len() as u64), zones, ..line }
        }
        ProbeFinding::Range(tried) => TargetCheckLine { tried: Some(tried), ..line },
        ProbeFinding::Recoverable | ProbeFinding::Nothing => line,
    }
}
