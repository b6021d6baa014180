//! Tests of targets that run in the background, and are read line by line. A new target is added if it passes.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::clock::now_ms;
use zoneward_actors::health::suspects::unlisted;
use zoneward_actors::mounts::probe::refuse_silent;
use zoneward_actors::zone::Zone;
use zoneward_actors::zone::errors::ZoneError;
use zoneward_actors::zone::init::{TargetAccess, add_target, credentials_of, try_target};
use zoneward_ops::errors::Failure;
use zoneward_ops::targets::folder::{self, Doubt};
use zoneward_ops::targets::probe::{self, Finding, Probe};
use zoneward_ops::units::utc_time;
use zoneward_sectors::ids::{CopyId, TargetId};
use zoneward_targets::{Target, TargetError, Url};

use super::targets::Candidate;
use crate::api::queries::setup::known_target;
use crate::api::{Api, Problem};

/// Tests that run at once.
const RUNNING_MAX: usize = 4;
/// Tests that are kept.
const KEPT_MAX: usize = 32;
/// Bytes that are written, and read.
const SIZE: u64 = 4 << 20;
/// Other zones that a line names.
const ZONES_MAX: usize = 8;

/// The test of a target.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = TargetTest)]
pub struct Check {
    pub id: String,
    pub url: String,
    /// The target's id, once the zone has it.
    pub target: Option<String>,
    /// `running`, `passed` or `failed`.
    pub state: Outcome,
    #[schema(format = DateTime)]
    pub started: String,
    /// The steps that have begun, in their order. A test ends at the first that fails.
    pub lines: Vec<Line>,
    /// A warning about a server that works, but lacks something.
    pub caveat: Option<String>,
    /// Doubts about a new folder: it is missing, its disk does not seem to be mounted, or it shares one with a source.
    pub warnings: Vec<String>,
}

/// How a test or one of its steps stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = TargetTestState)]
pub enum Outcome {
    #[default]
    Running,
    Passed,
    Failed,
}

/// One thing that is tried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = TargetTestStep)]
pub enum Step {
    #[default]
    Reach,
    /// The server has the key that it is known by.
    Fingerprint,
    Login,
    /// Whether other zones use the place.
    Content,
    Room,
    List,
    /// Whether it keeps what is deleted.
    Keep,
    Write,
    /// A piece from the middle of a sector comes back right.
    Range,
    Read,
    Add,
}

/// One step and what it found. A figure that the step does not measure is `null`.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = TargetTestLine)]
pub struct Line {
    pub step: Step,
    pub state: Outcome,
    /// `content`: other zones that have a folder there.
    pub other_zones: Option<u64>,
    /// `content`: the beginnings of their folders' names, at most 8. A zone's own name is encrypted.
    pub zones: Vec<String>,
    /// `range`: `false` if there was no sector to read, and none could be stored and removed again.
    pub tried: Option<bool>,
    /// `room`, where the target tells.
    pub free_bytes: Option<u64>,
    /// `list`: sectors of this zone.
    pub sectors: Option<u64>,
    /// `keep`: deleted data can be brought back; `null` if the credentials may not ask.
    pub keeps: Option<bool>,
    /// `write`, and `read` if there is a sector to read.
    pub bytes_per_second: Option<u64>,
    /// Of a step that failed: `zoneward explain` explains it.
    pub result_code: Option<u16>,
    pub why: Option<String>,
}

impl Line {
    pub fn passed(step: Step) -> Self {
        Self { step, state: Outcome::Passed, ..Self::default() }
    }
}

/// The newest first.
#[derive(Default)]
pub struct Checks(Mutex<VecDeque<Check>>);

impl Checks {
    fn all(&self) -> MutexGuard<'_, VecDeque<Check>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub fn check(api: &Api, id: &str) -> Result<Check, Problem> {
    let found = api.checks.all().iter().find(|c| c.id == id).cloned();
    found.ok_or_else(|| Problem::not_found("no test has this id; a node keeps its last 32, until it stops"))
}

/// The newest test of one of the zone's targets on this node.
pub fn last_of(api: &Api, target: &str) -> Option<Check> {
    api.checks.all().iter().find(|c| c.target.as_deref() == Some(target)).cloned()
}

/// Tests a new target, and adds it if that is asked for and it passes.
pub fn of_new(api: &Data<Api>, new: Candidate, add: bool) -> Result<Check, Problem> {
    begin(api, new.access.url.to_string(), None, move |run| {
        let (zone, url) = (run.api.node.zone(None)?, &new.access.url);
        let warnings = doubts(&run.api, url)?.iter().map(Doubt::text).collect();
        run.edit(|check| check.warnings = warnings);
        let tried = try_target(zone.keys(), &new.access, new.shared, |target| {
            run.opened(url);
            run.step(Step::Content, || {
                if new.shared { content(&zone, &**target) } else { Ok(Line::passed(Step::Content)) }
            })?;
            run.probe(&zone, &**target)
        });
        tried.inspect_err(|e| run.not_made(&zone, &new.access, e))??;
        let caveat = zoneward_targets::caveat(url, new.access.credentials.as_ref());
        run.edit(|check| check.caveat = caveat.map(str::to_owned));
        if add { run.step(Step::Add, || run.add(new)) } else { Ok(()) }
    })
}

/// Tests a target of the zone, with a new login.
pub fn of_known(api: &Data<Api>, id: &str) -> Result<Check, Problem> {
    let target = known_target(&api.now(), id)?.clone();
    begin(api, target.url.clone(), Some(target.id), move |run| {
        let url = Url::parse_or_path(&target.url).map_err(|e| ZoneError::TargetUrl(e.to_string()))?;
        let zone = run.api.node.zone(None)?;
        if let Some(lent) = zone.target(target.id).filter(|t| t.through().is_some()) {
            run.step(Step::Reach, || Ok(lent.list_zones().map(|_| Line::passed(Step::Reach))?))?;
            return run.probe(&zone, &**lent);
        }
        answers(&run.api, &url)?;
        let opened = zoneward_targets::open(&url, Some(target.id), credentials_of(&zone, target.id)?.as_ref());
        let opened = opened.map_err(ZoneError::from).inspect_err(|e| run.unopened(&url, e))?;
        run.opened(&url);
        run.probe(&zone, &*opened)
    })
}

/// Fails if a stored copy is gone. The daemon then examines all that the target does not list.
fn holds_all(zone: &Zone, target: &dyn Target) -> Result<(), ZoneError> {
    let alias = zone.keys().alias(target.id());
    let missing: Vec<_> = unlisted(zone, target.id(), &target.list(alias)?).collect();
    missing.iter().for_each(|copy| zone.suspects().unlisted(*copy));
    Ok(missing.first().map(|copy| target.reader(alias, *copy)).transpose().map(drop)?)
}

/// The other zones on a target.
fn content(zone: &Zone, target: &dyn Target) -> Result<Line, ZoneError> {
    let (own, mut others) = (zone.keys().alias(target.id()), target.list_zones()?);
    others.retain(|alias| *alias != own);
    let zones = others.iter().take(ZONES_MAX).map(|alias| format!("{:.8}", alias.to_string())).collect();
    Ok(Line { other_zones: Some(others.len() as u64), zones, ..Line::passed(Step::Content) })
}

/// The doubts about a new target, if it is a folder. This may wait for a disk.
pub(super) fn doubts(api: &Api, url: &Url) -> Result<Vec<Doubt>, ZoneError> {
    let Url::File(at) = url else { return Ok(Vec::new()) };
    answers(api, url)?;
    Ok(folder::doubts(at, &api.home, &api.now(), api.node.id()))
}

/// Refuses a folder on a share that does not answer: whoever touched it would wait for ever.
pub(super) fn answers(api: &Api, url: &Url) -> Result<(), ZoneError> {
    let Url::File(folder) = url else { return Ok(()) };
    Ok(refuse_silent(folder, &|_| true, true, &api.node.stop)?)
}

fn begin(
    api: &Data<Api>,
    url: String,
    target: Option<TargetId>,
    work: impl FnOnce(&Run) -> Result<(), ZoneError> + Send + 'static,
) -> Result<Check, Problem> {
    let mut all = api.checks.all();
    let running: Vec<_> = all.iter().filter(|c| c.state == Outcome::Running).collect();
    if running.iter().any(|c| c.url == url) {
        return Err(Problem::conflict("this target is being tested"));
    }
    if running.len() >= RUNNING_MAX {
        return Err(Problem::too_many("other targets are being tested", 5));
    }
    let (id, target, started) = (CopyId::random().to_string(), target.map(|t| t.to_string()), utc_time(now_ms()));
    let (state, lines) = (Outcome::Running, vec![Line::default()]);
    let check = Check { id, url, target, state, started, lines, caveat: None, warnings: Vec::new() };
    let run = Run { api: api.clone(), id: check.id.clone() };
    let thread = std::thread::Builder::new().name("target-test".into()).spawn(move || run.end(work(&run)));
    thread.map_err(|e| Problem::internal(e.to_string()))?;
    all.push_front(check.clone());
    if let Some(oldest) = all.iter().rposition(|c| c.state != Outcome::Running).filter(|_| all.len() > KEPT_MAX) {
        all.remove(oldest);
    }
    Ok(check)
}

/// The thread of one test.
struct Run {
    api: Data<Api>,
    id: String,
}

impl Run {
    fn edit(&self, change: impl FnOnce(&mut Check)) {
        self.api.checks.all().iter_mut().find(|c| c.id == self.id).map(change);
    }

    /// Puts a line in the place of the one that runs.
    fn put(&self, line: Line) {
        self.edit(|check| {
            check.lines.retain(|l| l.state != Outcome::Running);
            check.lines.push(line);
        });
    }

    /// A step that fails stays as running, until [`Self::end`] gives it the error.
    fn step(&self, step: Step, work: impl FnOnce() -> Result<Line, ZoneError>) -> Result<(), ZoneError> {
        self.put(Line { step, ..Line::default() });
        work().map(|line| self.put(line))
    }

    fn end(&self, done: Result<(), ZoneError>) {
        let failure = done.err().map(Failure::from);
        self.edit(|check| {
            check.state = if failure.is_some() { Outcome::Failed } else { Outcome::Passed };
            if let (Some(failure), Some(line)) = (failure, check.lines.last_mut()) {
                let why = [Some(failure.what), failure.why].into_iter().flatten().collect::<Vec<_>>().join("\n");
                (line.state, line.result_code) = (Outcome::Failed, Some(failure.code));
                line.why = Some(self.api.outside(&why));
            }
        });
    }

    /// Opening a target is one call, which passes these steps together.
    fn opened(&self, url: &Url) {
        self.put(Line::passed(Step::Reach));
        if matches!(url, Url::Server(_) | Url::Sftp(_)) {
            self.put(Line::passed(Step::Fingerprint));
        }
        if !matches!(url, Url::File(_)) {
            self.put(Line::passed(Step::Login));
        }
    }

    /// Names the step at which a new target failed, and the zones that are in its way.
    fn not_made(&self, zone: &Zone, TargetAccess { url, credentials }: &TargetAccess, e: &ZoneError) {
        self.unopened(url, e);
        // The test fails either way: without the names it only says less.
        if matches!(e, ZoneError::Target(TargetError::OtherTarget { .. }))
            && let Ok(other) = zoneward_targets::open(url, None, credentials.as_ref())
            && let Ok(line) = content(zone, &*other)
        {
            self.put(Line { state: Outcome::Running, ..line });
        }
    }

    /// Names the step at which opening failed.
    fn unopened(&self, url: &Url, e: &ZoneError) {
        let ZoneError::Target(e) = e else { return };
        let step = match e {
            TargetError::Untrusted { .. } => Step::Fingerprint,
            TargetError::Auth { reason, .. } if reason.contains("host key") || reason.contains("host_key") => {
                Step::Fingerprint
            }
            TargetError::Auth { .. } | TargetError::Clock { .. } => Step::Login,
            TargetError::OtherTarget { .. } | TargetError::BadMarker { .. } | TargetError::Foreign { .. } => {
                self.opened(url);
                Step::Content
            }
            TargetError::Denied { .. } | TargetError::Full { .. } => Step::Write,
            _ => Step::Reach,
        };
        self.put(Line { step, ..Line::default() });
    }

    fn probe(&self, zone: &Zone, target: &dyn Target) -> Result<(), ZoneError> {
        let probe = Probe::of(zone, target, SIZE);
        probe::Step::ALL.into_iter().try_for_each(|tried| {
            let step = match tried {
                probe::Step::Can => Step::Room,
                probe::Step::Answers => Step::List,
                probe::Step::Keeps => Step::Keep,
                probe::Step::Writes => Step::Write,
                probe::Step::Reads => Step::Read,
            };
            if step == Step::Read {
                self.step(Step::Range, || Ok(Line { tried: Some(probe.range()?), ..Line::passed(Step::Range) }))?;
            }
            self.step(step, || {
                let finding = probe.run(tried)?;
                if step == Step::List {
                    holds_all(zone, target)?;
                }
                Ok(line(step, finding))
            })
        })
    }

    fn add(&self, new: Candidate) -> Result<Line, ZoneError> {
        let Candidate { access, shared, name, domain } = new;
        let node = Arc::clone(&self.api.node);
        let id = node.with_majority(move |node| add_target(&mut node.zone(None)?, &access, &name, domain, shared))?;
        self.edit(|check| check.target = Some(id.to_string()));
        Ok(Line::passed(Step::Add))
    }
}

fn line(step: Step, finding: Finding) -> Line {
    let line = Line::passed(step);
    match finding {
        Finding::Can(can) => Line { free_bytes: can.free_bytes, ..line },
        Finding::Listed { sectors, .. } => Line { sectors: Some(sectors as u64), ..line },
        Finding::Keeps(g)
            if g.kept_days.is_some_and(|days| days > 0) || [g.locks, g.versions].contains(&Some(true)) =>
        {
            Line { keeps: Some(true), ..line }
        }
        Finding::Keeps(g) => Line { keeps: g.locks.and(g.versions), ..line },
        Finding::Moved(moved) => Line { bytes_per_second: Some(moved.per_second()), ..line },
        Finding::NothingToRead => line,
    }
}
