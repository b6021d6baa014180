//! The list of problems behind `status`, `doctor`, notifications, `/api/v1/troubles` and the metric `zoneward_trouble`.
//!
//! [`troubles`] is pure. [`LocalObservations`] collects its inputs from this node, and `table.rs` has a row for every
//! kind of problem. `docs/dev/troubles.md` lists them for users of the JSON.

mod blockers;
mod causes;
mod continuous;
mod coverage;
mod deferred;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
mod kind;
mod local;
mod pending_recovery;
mod rules;
pub mod safety_rating;
pub mod sentences;
mod snoozed;
mod store;
mod summary;
mod table;
#[cfg(test)]
mod tests;
mod upkeep;
mod view;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::node::NodeReport;
use zoneward_model::health::safety_rating::{RatingCause, SafetyRatings};
use zoneward_model::membership::uptime::UptimeClass;
use zoneward_model::records::{Source, State};
use zoneward_sectors::ids::NodeId;

pub use self::blockers::note_hindrances;
pub use self::deferred::holds;
pub use self::kind::HealthIssueArea;
pub(crate) use self::kind::{HOUR_MS, MINUTE_MS};
pub use self::local::{LocalObservations, nobody_told};
pub use self::pending_recovery::{not_back_rows, of_row};
pub use self::rules::of_disk;
pub use self::snoozed::HealthIssueNotes;
pub use self::store::of_store;
pub(crate) use self::store::{garage_issue, unsaved_buckets};
pub use self::summary::{Headline, StatusSummary, brief};
pub use self::table::HealthIssueKind;
pub use self::view::TroubleView;
use crate::text::units::show_path;

/// From the end of a working day to the next morning.
const NIGHT_MS: u64 = 16 * 3_600_000;

/// How much a problem matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Nobody has to act.
    Info,
    Warning,
    /// Data is in danger, or backups cannot be made.
    Error,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

/// The subject of a problem, by the name that people use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(tag = "type", content = "name", rename_all = "snake_case")]
pub enum Subject {
    Zone,
    Device(String),
    Target(String),
    Source(String),
}

impl Subject {
    pub fn source(state: &State, source: &Source) -> Self {
        Self::Source(show_path(&state.full_name(source)))
    }

    /// The name; empty for the zone.
    pub fn name(&self) -> &str {
        match self {
            Self::Zone => "",
            Self::Device(name) | Self::Target(name) | Self::Source(name) => name,
        }
    }
}

/// One problem.
#[derive(Clone, Debug, PartialEq)]
pub struct HealthIssue {
    /// Unique in a list. It stays the same while the problem lasts, whichever node reports it.
    pub key: String,
    pub kind: HealthIssueKind,
    pub severity: Severity,
    pub subject: Subject,
    /// When it began, if that is recorded.
    pub since_ms: Option<u64>,
    /// The node on which to run the first command. `None` means any.
    pub device: Option<String>,
    /// The key of the problem that explains this one.
    pub because: Option<String>,
    /// A backup would repair it, and this is the key of the problem that blocks that backup.
    pub hindered_by: Option<String>,
}

impl HealthIssue {
    pub fn new(kind: HealthIssueKind, subject: Subject) -> Self {
        let key = match &subject {
            Subject::Zone => kind.name().to_owned(),
            named => format!("{}/{}", kind.name(), named.name()),
        };
        let device = matches!(subject, Subject::Device(_)).then(|| subject.name().to_owned());
        Self {
            key,
            severity: kind.row().severity,
            kind,
            subject,
            since_ms: None,
            device,
            because: None,
            hindered_by: None,
        }
    }

    /// Distinguishes it from other problems of the same kind and subject.
    pub fn part(self, part: impl std::fmt::Display) -> Self {
        Self { key: format!("{}#{part}", self.key), ..self }
    }

    pub fn since(self, ms: impl Into<Option<u64>>) -> Self {
        Self { since_ms: ms.into(), ..self }
    }

    pub fn on(self, device: impl Into<Option<String>>) -> Self {
        Self { device: device.into(), ..self }
    }

    /// The problem as it may be reported outside the zone: `instead` replaces error messages and file names.
    pub fn without_details(&self, instead: &'static str) -> Self {
        let mut reported = self.clone();
        reported.kind.replace_private(instead);
        reported
    }

    /// Replaces the usual severity of its kind if the condition holds.
    pub fn rated_if(self, condition: bool, severity: Severity) -> Self {
        if condition { Self { severity, ..self } } else { self }
    }
}

/// Everything that the list is made from.
#[derive(Clone, Copy)]
pub struct HealthInputs<'a> {
    pub state: &'a State,
    /// The last report of each node. Empty without a daemon.
    pub reports: &'a BTreeMap<NodeId, NodeReport>,
    pub levels: &'a SafetyRatings,
    pub here: &'a LocalObservations,
    pub now_ms: u64,
}

impl HealthInputs<'_> {
    /// Whether an unreachable node has been silent for less than a night. If it was not seen since this daemon started,
    /// its silence counts from then.
    fn is_off_for_the_night(&self, device: &str) -> bool {
        let last = self.reports.values().find(|r| device_name(self.state, r.node) == device).map(|r| r.at_ms);
        let since = last.or_else(|| self.reports.get(&self.here.me).map(|r| r.started_ms));
        since.is_some_and(|ms| self.now_ms.saturating_sub(ms) < NIGHT_MS)
    }
}

/// Lists the problems of a zone, the worst first. Among equals, events come before advice.
pub fn troubles(sight: HealthInputs<'_>) -> Vec<HealthIssue> {
    let mut all = causes::of_levels(sight);
    if !sight.here.refused_by.is_empty()
        || sight.reports.get(&sight.here.me).is_some_and(|r| r.signs.forked.contains(&r.node))
    {
        // The zone has not lost its quorum, and `recover-quorum` here would create a second one.
        all.retain(|t| {
            !matches!(t.kind, HealthIssueKind::Level(RatingCause::NoMajority { .. } | RatingCause::NodeDown { .. }))
        });
    }
    all.extend(rules::find(sight));
    all.sort_by_key(|t| Reverse(t.severity));
    // Both ratings may name the same cause.
    let mut keys = BTreeSet::new();
    all.retain(|t| keys.insert(t.key.clone()));
    let cause_of = |t| all.iter().find(|cause| explains(sight.state, cause, t)).map(|cause| cause.key.clone());
    let causes: Vec<_> = all.iter().map(cause_of).collect();
    for (issue, cause) in all.iter_mut().zip(causes).filter(|(_, cause)| cause.is_some()) {
        issue.because = cause;
        issue.severity = Severity::Info;
    }
    all.sort_by_key(|t| (Reverse(t.severity), t.kind.is_advice()));
    note_hindrances(&mut all);
    all
}

/// Whether `effect` follows from `cause`, so that only the cause should raise an alarm.
fn explains(state: &State, cause: &HealthIssue, effect: &HealthIssue) -> bool {
    use HealthIssueKind::Level;
    use RatingCause::{NoMajority, NodeDown, NothingWorks, Refused, SourceWaits, TargetAway, Unreadable, WrongTarget};
    match (&cause.kind, &effect.kind) {
        (HealthIssueKind::NotBack { .. }, _) => pending_recovery::explains(cause, effect),
        (Level(NodeDown { node, .. }), Level(SourceWaits { node: reader, .. })) => node == reader,
        (Level(NodeDown { node, .. }), Level(TargetAway { target, .. })) => {
            // A sleeping laptop raises no alarm, and must not hide that the other nodes have lost a target.
            cause.severity > Severity::Info && holder(state, target).as_ref() == Some(node)
        }
        (Level(TargetAway { target, .. } | WrongTarget { target }), Level(Unreadable { target: Some(needed), .. })) => {
            cause.severity > Severity::Info && target == needed
        }
        (Level(RatingCause::TargetMissing { .. }), Level(TargetAway { all: false, .. })) => {
            cause.subject == effect.subject
        }
        (
            HealthIssueKind::TargetArchived { .. },
            Level(
                RatingCause::CopiesDamaged { .. } | RatingCause::OlderDamaged { .. } | Unreadable { target: None, .. },
            ),
        ) => zoneward_zone::storage::archived::is_all_harm(state),
        (HealthIssueKind::TransfersPaused { .. }, HealthIssueKind::MomentsUnsent { .. }) => true,
        (HealthIssueKind::NoRoom { .. }, HealthIssueKind::ActorWaits { actor, .. }) => *actor == "packer",
        (Level(Refused { .. }), HealthIssueKind::MomentsStopped { .. }) => cause.subject == effect.subject,
        (Level(NoMajority { .. } | RatingCause::UpgradeNeeded { .. }), Level(NothingWorks { .. })) => true,
        (Level(RatingCause::UpgradeNeeded { .. }), HealthIssueKind::ActorWaits { .. }) => true,
        (Level(TargetAway { .. } | WrongTarget { .. }), HealthIssueKind::TargetUnusable { .. })
        | (Level(Refused { .. }), HealthIssueKind::BackupLate { .. })
        | (Level(Refused { .. }) | HealthIssueKind::BackupLate { .. }, HealthIssueKind::SourceLate { .. })
        | (HealthIssueKind::BackupLate { .. }, HealthIssueKind::Backlog { .. }) => cause.subject == effect.subject,
        _ => false,
    }
}

/// A node's name, or its id if the zone no longer knows it.
pub fn device_name(state: &State, id: NodeId) -> String {
    state.device_name(id).map_or_else(|| id.to_string(), str::to_owned)
}

/// Whether a node often sleeps, as a laptop does.
pub(crate) fn sleeps(report: &NodeReport) -> bool {
    // A battery shows this before the uptime class does.
    let is_new = matches!(report.habit, None | Some(UptimeClass::New));
    matches!(report.habit, Some(UptimeClass::Sleeps | UptimeClass::Between))
        || (is_new && report.machine_load.on_battery.is_some())
}

/// The node that a target is attached to: the only one that could open it last.
fn holder(state: &State, target: &str) -> Option<String> {
    let by = &state.targets.values().find(|t| t.name == target)?.reached_by;
    if by.len() != 1 {
        return None;
    }
    by.first().map(|id| device_name(state, *id))
}

/// The node that reads a source, if there is only one.
fn reader(state: &State, source: &Source) -> Option<String> {
    let [only] = source.nodes[..] else { return None };
    Some(device_name(state, only))
}
