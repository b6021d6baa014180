//! `doctor`: the zone's problems, and the checks that only this node can make.

mod bundle;
mod home;
mod network;
mod probes;
mod service;
pub(crate) mod units;

use std::path::Path;

use serde::Serialize;
use serde_json::json;
use zoneward_backup::health::smart;
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::RatingCause;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::health::issues::{
    HealthIssue, HealthIssueArea, HealthIssueKind, Severity, Subject, TroubleView, device_name, nobody_told, of_disk,
    sentences,
};
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::i18n::local;
use zoneward_ops::sources::applications::{self, Application, ApplicationKind};
use zoneward_ops::text::escape::one_line;
use zoneward_zone::Zone;
use zoneward_zone::locations::Locations;
use zoneward_zone::util::clock::now_ms;

use crate::cli::GlobalArgs;
use crate::columns::left;
use crate::commands::daemon;
use crate::commands::health::status;
use crate::commands::open;
use crate::daemon::client::DaemonClient;
use crate::output::Out;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Verdict {
    Well,
    Note,
    Look,
    Broken,
}

impl Verdict {
    fn word(self) -> Text {
        match self {
            Self::Well => t!("ok"),
            Self::Note => t!("note"),
            Self::Look => t!("review"),
            Self::Broken => t!("broken"),
        }
    }
}

/// A problem, or a check that found none.
struct DoctorLine {
    area: HealthIssueArea,
    subject: Subject,
    trouble: Option<HealthIssue>,
}

impl DoctorLine {
    fn verdict(&self) -> Verdict {
        self.trouble.as_ref().map_or(Verdict::Well, |t| match t.severity {
            Severity::Info => Verdict::Note,
            Severity::Warning => Verdict::Look,
            Severity::Error => Verdict::Broken,
        })
    }

    fn text(&self) -> Text {
        self.trouble.as_ref().map_or_else(|| sentences::well(self.area, &self.subject), sentences::text)
    }

    fn json(&self) -> serde_json::Value {
        json!({
            "check": self.area, "subject": self.subject, "verdict": self.verdict(), "text": self.text().english(),
            "trouble": self.trouble.as_ref().map(TroubleView::from),
        })
    }
}

pub fn doctor(g: &GlobalArgs, out: Out, bundle: Option<&Path>) -> Result<i32, Failure> {
    let dir = zoneward_zone::home::real(&crate::commands::home(g)?);
    let silent =
        DaemonClient::connect(&dir).ok().filter(DaemonClient::hangs).map(|daemon| service::silent(&dir, &daemon));
    let opened = if silent.is_some() {
        out.warn("the daemon does not respond; checking what can be checked without it");
        Zone::read_only(&dir).map(|zone| (zone, None)).map_err(Failure::from)
    } else {
        open(g).and_then(|zone| Ok((zone, daemon::status(g)?)))
    };
    let (mut found, checks) = match &opened {
        Ok((zone, served)) => (examine(&dir, zone, served.as_ref()), checks(zone, served.as_ref())),
        Err(_) if silent.is_some() => (home::check(&dir, &Subject::Zone), vec![(HealthIssueArea::Home, Subject::Zone)]),
        Err(f) if f.is(table::NO_ZONE) || f.is(table::NODE_IS_WITNESS) || f.exit == exit::BUSY => return Err(f.clone()),
        // The state directory's disk may be the cause, and a bundle is needed most now.
        Err(f) => {
            let why = Text::join(std::iter::once(&f.what).chain(&f.why).chain(&f.help), "; ");
            let mut found = home::check(&dir, &Subject::Zone);
            found.push(HealthIssue::new(HealthIssueKind::ZoneUnopened { code: f.code, why }, Subject::Zone));
            (found, vec![(HealthIssueArea::Home, Subject::Zone)])
        }
    };
    let (zone, served) = opened.as_ref().map_or((None, None), |(zone, served)| (Some(zone), served.as_ref()));
    let me = zone.map(|z| device_name(z.state(), z.node())).unwrap_or_default();
    let may_ask = silent.is_none();
    if let Some(kind) = silent {
        found.retain(|t| {
            !matches!(t.kind, HealthIssueKind::ServiceStopped { .. } | HealthIssueKind::Level(RatingCause::NoDaemon))
        });
        found.push(HealthIssue::new(kind, zone.map_or(Subject::Zone, |_| Subject::Device(me.clone()))));
    }
    let lines = lines(found, checks);
    for line in lines.iter().filter(|l| !out.quiet || l.verdict() >= Verdict::Look) {
        out.answer(format!("{}  {}", left(&local(line.verdict().word()), 6), one_line(&local(line.text()))));
        for command in line.trouble.iter().flat_map(|t| sentences::commands(t, &me)) {
            out.answer(format!("          {}", one_line(&local(command))));
        }
    }
    let open = lines.iter().filter(|l| l.verdict() >= Verdict::Look).count();
    out.say(sentences::summary(open));
    if let Some(file) = bundle {
        let daemon = match DaemonClient::connect(&dir) {
            Ok(daemon) if may_ask => Some(daemon),
            _ => None,
        };
        bundle::write(file, &dir, zone, served, daemon.as_ref(), &lines)?;
        out.say(t!("wrote the diagnostic bundle to {}. You can review it before you share it", file.display()));
    }
    out.json(&json!({
        "schema": "zoneward.doctor/1", "well": open == 0, "bundle": bundle.map(zoneward_ops::text::units::shown),
        "checks": lines.iter().map(DoctorLine::json).collect::<Vec<_>>(),
    }));
    Ok(if open == 0 { exit::OK } else { exit::INCOMPLETE })
}

fn examine(dir: &Path, zone: &Zone, served: Option<&NodeStatus>) -> Vec<HealthIssue> {
    let me = Subject::Device(device_name(zone.state(), zone.node()));
    // These two come first, while the reports of the other nodes are fresh.
    let now = now_ms();
    let mut all = status::look(zone, served, &Locations::load(dir)).troubles;
    all.extend(served.into_iter().flat_map(|status| network::check(status, now, &me)));
    all.extend(service::check(dir, zone.state(), served, &me));
    all.extend(home::check(dir, &me));
    disks(dir, zone, &me, &mut all);
    all.extend(nobody_told(dir, zone.state()));
    all.extend(uncovered(zone, &me));
    // A daemon that runs the engine has found its own Garage.
    let runs = served.and_then(|s| s.reports.get(&s.node)).is_some_and(|report| report.store.is_some());
    if zone.state().bucket_store().is_some_and(|store| store.lacks() > 0 || store.engines.contains_key(&zone.node()))
        && !runs
    {
        all.extend(zoneward_ops::bucket_store::garage_lack(me.name().to_owned()));
    }
    all.extend(probes::check(zone).into_iter().map(|t| t.part(me.name()).on(me.name().to_owned())));
    all
}

/// Asks the disks now. The daemon's last answer may be a day old.
fn disks(dir: &Path, zone: &Zone, device: &Subject, all: &mut Vec<HealthIssue>) {
    let watch = smart::DiskWatch::default();
    watch.look(zone.state(), zone.node(), Some(dir));
    for found in watch.failing().into_iter().map(|disk| of_disk(device.name().to_owned(), disk)) {
        all.retain(|known| known.key != found.key);
        all.push(found);
    }
    if smart::is_unwatched() {
        all.push(HealthIssue::new(HealthIssueKind::DisksUnwatched {}, device.clone()));
    }
}

/// The applications of this node that no source covers.
fn uncovered(zone: &Zone, device: &Subject) -> Vec<HealthIssue> {
    let trouble = |Application { id, kind, path: source, .. }| {
        let kind = match kind {
            ApplicationKind::Database => HealthIssueKind::DatabaseUncovered { source, from: id.clone() },
            ApplicationKind::Project => HealthIssueKind::ProjectUncovered { source },
            ApplicationKind::Machine => HealthIssueKind::MachineUncovered { source },
        };
        HealthIssue::new(kind, device.clone()).part(id)
    };
    // A server whose files are in a source is safe, or has a problem already.
    applications::find(zone.state(), zone.node())
        .into_iter()
        .filter(|found| !found.in_other_source)
        .map(trouble)
        .collect()
}

/// The checks that can pass. Clocks cannot be compared without another node, for example.
fn checks(zone: &Zone, served: Option<&NodeStatus>) -> Vec<(HealthIssueArea, Subject)> {
    let state = zone.state();
    let mut areas = vec![
        HealthIssueArea::Zone,
        HealthIssueArea::Service,
        HealthIssueArea::Home,
        HealthIssueArea::Kit,
        HealthIssueArea::Notices,
    ];
    if served.is_some_and(|s| s.reports.len() > 1) {
        areas.extend([HealthIssueArea::Devices, HealthIssueArea::Clock]);
    }
    areas.extend(state.bucket_store().and(served).map(|_| HealthIssueArea::Store));
    // A swapped disk that is offline is no problem, but it was not tested either.
    let tested = state.targets.values().filter(|t| !t.is_swapped() || zone.target(t.id).is_some());
    let targets = tested.map(|t| (HealthIssueArea::Target, Subject::Target(t.name.clone())));
    let complete = state.complete();
    let stored = state.sources.values().filter(|s| complete.iter().flat_map(|c| &c.tasks).any(|t| t.source == s.id));
    let sources = stored.map(|s| (HealthIssueArea::Source, Subject::source(state, s)));
    areas.into_iter().map(|area| (area, Subject::Zone)).chain(targets).chain(sources).collect()
}

/// One line for each problem, and one for each check that no problem concerns.
fn lines(troubles: Vec<HealthIssue>, mut checks: Vec<(HealthIssueArea, Subject)>) -> Vec<DoctorLine> {
    checks.retain(|(area, subject)| {
        let concerns =
            |t: &HealthIssue| t.subject == *subject || t.subject == Subject::Zone || *subject == Subject::Zone;
        !troubles.iter().any(|t| t.kind.area() == *area && concerns(t))
    });
    let found =
        troubles.into_iter().map(|t| DoctorLine { area: t.kind.area(), subject: t.subject.clone(), trouble: Some(t) });
    let passed = checks.into_iter().map(|(area, subject)| DoctorLine { area, subject, trouble: None });
    let mut all: Vec<DoctorLine> = found.chain(passed).collect();
    all.sort_by_key(|line| (line.area, std::cmp::Reverse(line.verdict())));
    all
}
