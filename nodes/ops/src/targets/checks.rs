//! Tests a target step by step, and reports each step as it begins and ends.

use zoneward_base::message::Text;
use zoneward_sectors::ids::{TargetId, ZoneAlias};
use zoneward_targets::{Op, Target, TargetError, Url};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::init::{TargetAccess, credentials_of, try_target};
use zoneward_zone::util::log::chain;

use super::place::check_answers;
use super::probe::{ProbeFinding, ProbeStep, TargetProbe};
use super::{TargetCandidate, known};
use crate::OpContext;
use crate::errors::{Failure, table};

/// The extent of a test.
#[derive(Clone, Copy, Debug)]
pub struct TargetTest<'a> {
    /// The steps after the login: some or all of [`ProbeStep::OF_PROBE`].
    pub steps: &'a [ProbeStep],
    /// Bytes to write, and to read.
    pub size: u64,
    /// Opens a known target again. A daemon's own connection may be days old.
    pub logs_in_again: bool,
    /// Reports a failed step as [`TargetTestEvent::Failed`] and tries the rest. Otherwise its error ends the test.
    pub goes_on: bool,
}

/// The progress of a test. An error that ends the test belongs to the step that was begun last.
pub enum TargetTestEvent {
    Begun(ProbeStep),
    Passed(ProbeStep, ProbeFinding),
    Failed(ProbeStep, TargetError),
    /// Like `Begun(ProbeStep::Content)`, with the zones that occupy the location.
    Occupied(Vec<ZoneAlias>),
}

/// Tests a location as [`add`](super::add()) would create it, and adds nothing.
pub fn test_new(
    cx: &OpContext,
    new: &TargetCandidate,
    test: TargetTest<'_>,
    report: &dyn Fn(TargetTestEvent),
) -> Result<(), Failure> {
    let access = &new.address.access;
    let shared = new.address.shared;
    cx.read_zone(|zone| {
        let run = TargetTestRun { zone, test, report };
        let tried = try_target(zone.keys(), access, shared).inspect_err(|e| run.not_made(access, e))?;
        let target = &*tried.handle;
        run.opened(&access.url);
        run.step(ProbeStep::Content, || match shared {
            true => other_zones(zone, target).map(ProbeFinding::Zones),
            false => Ok(ProbeFinding::Nothing),
        })?;
        Ok(run.probe(target)?)
    })
}

/// Tests a target of the zone from this node.
pub fn test_known(
    cx: &OpContext,
    id: TargetId,
    test: TargetTest<'_>,
    report: &dyn Fn(TargetTestEvent),
) -> Result<(), Failure> {
    let state = cx.state();
    let record = known(&state, id)?;
    cx.read_zone(|zone| {
        let run = TargetTestRun { zone, test, report };
        match (zone.target(id), test.logs_in_again) {
            (Some(open), false) => Ok(run.probe(&**open)?),
            (None, false) => {
                let why = zone.unreachable().iter().find(|u| u.target == id).map(|u| chain(&u.error));
                Err(Failure::new(table::NO_USABLE_TARGET, t!("target {} cannot be reached", record.name))
                    .why(why.unwrap_or_default())
                    .help("zoneward target ls shows details"))
            }
            // Only the node that lends it can log in.
            (Some(lent), true) if lent.connection().through().is_some() => {
                run.step(ProbeStep::Reach, || lent.list_zones().map(|_| ProbeFinding::Nothing))?;
                Ok(run.probe(&**lent)?)
            }
            (_, true) => {
                let url = Url::parse_or_path(&record.url).map_err(|e| ZoneError::TargetUrl(Text::of(&e)))?;
                check_answers(cx, &url)?;
                let opened = zoneward_targets::open(&url, Some(id), credentials_of(zone, id)?.as_ref());
                let opened = opened.inspect_err(|e| run.unopened(&url, e)).map_err(ZoneError::from)?;
                run.opened(&url);
                Ok(run.probe(&*opened)?)
            }
        }
    })
}

fn other_zones(zone: &Zone, target: &dyn Target) -> Result<Vec<ZoneAlias>, TargetError> {
    let own = zone.keys().alias(target.id());
    Ok(target.list_zones()?.into_iter().filter(|alias| *alias != own).collect())
}

struct TargetTestRun<'a> {
    zone: &'a Zone,
    test: TargetTest<'a>,
    report: &'a dyn Fn(TargetTestEvent),
}

impl TargetTestRun<'_> {
    fn step(&self, step: ProbeStep, work: impl FnOnce() -> Result<ProbeFinding, TargetError>) -> Result<(), ZoneError> {
        (self.report)(TargetTestEvent::Begun(step));
        match work() {
            Ok(finding) => (self.report)(TargetTestEvent::Passed(step, finding)),
            Err(e) if self.test.goes_on => (self.report)(TargetTestEvent::Failed(step, e)),
            Err(e) => return Err(e.into()),
        }
        Ok(())
    }

    fn probe(&self, target: &dyn Target) -> Result<(), ZoneError> {
        let probe = TargetProbe::of(self.zone, target, self.test.size);
        for step in self.test.steps {
            // A recovery never goes through another node, which shows only this zone's files.
            if *step == ProbeStep::Recover && target.connection().through().is_some() {
                continue;
            }
            self.step(*step, || probe.run(*step))?;
        }
        Ok(())
    }

    /// Opening a target is one call, which passes these steps together.
    fn opened(&self, url: &Url) {
        let passed = |step| (self.report)(TargetTestEvent::Passed(step, ProbeFinding::Nothing));
        passed(ProbeStep::Reach);
        if matches!(url, Url::Server(_) | Url::Sftp(_)) {
            passed(ProbeStep::Fingerprint);
        }
        if url.needs_credentials() {
            passed(ProbeStep::Login);
        }
    }

    /// Names the step at which a new target failed, and the zones that occupy it.
    fn not_made(&self, TargetAccess { url, credentials }: &TargetAccess, e: &ZoneError) {
        let ZoneError::Target(e) = e else { return };
        self.unopened(url, e);
        // The test fails either way: without the names it only reports less.
        if matches!(e, TargetError::OtherTarget { .. })
            && let Ok(other) = zoneward_targets::open(url, None, credentials.as_ref())
            && let Ok(zones) = other_zones(self.zone, &*other)
        {
            (self.report)(TargetTestEvent::Occupied(zones));
        }
    }

    /// Names the step at which opening failed.
    fn unopened(&self, url: &Url, e: &TargetError) {
        let step = match e {
            _ if e.is_unverified_server() => ProbeStep::Fingerprint,
            TargetError::Auth { .. } | TargetError::Clock { .. } => ProbeStep::Login,
            TargetError::OtherTarget { .. } | TargetError::BadMarker { .. } | TargetError::Foreign { .. } => {
                self.opened(url);
                ProbeStep::Content
            }
            TargetError::Denied { op: Op::List, .. } => ProbeStep::List,
            TargetError::Denied { .. } | TargetError::Full { .. } => ProbeStep::Write,
            _ => ProbeStep::Reach,
        };
        (self.report)(TargetTestEvent::Begun(step));
    }
}
