//! The list of troubles behind `status`, `doctor`, notices, `/api/v1/troubles` and the metric `zoneward_trouble`.
//!
//! [`troubles`] is pure. [`LocalObservations`] collects what it needs from this device, and [`sentences`] puts a
//! trouble into words. `docs/dev/troubles.md` lists every kind.

mod brief;
mod causes;
mod commands;
mod continuous;
mod coverage;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
mod held;
mod here;
mod hindrances;
mod kind;
mod not_back;
mod notes;
mod rules;
pub mod sentences;
mod store;
#[cfg(test)]
mod tests;
mod upkeep;
mod view;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::node::NodeReport;
use zoneward_consensus::habit::Habit;
use zoneward_consensus::levels::{LevelCause, Levels};
use zoneward_consensus::model::{Source, State};
use zoneward_sectors::ids::NodeId;

pub use self::brief::{Brief, Headline, brief};
pub use self::held::holds;
pub use self::here::{LocalObservations, nobody_told};
pub use self::hindrances::note_hindrances;
pub use self::kind::{TroubleArea, TroubleKind};
pub use self::not_back::{not_back_rows, of_row};
pub use self::notes::TroubleNotes;
pub use self::rules::of_disk;
pub use self::store::of_store;
pub(crate) use self::store::{garage_trouble, unsaved_buckets};
pub use self::view::TroubleView;
use crate::units::show_path;

/// From the end of a working day to the next morning.
const NIGHT_MS: u64 = 16 * 3_600_000;

/// How much a trouble matters.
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

/// The subject of a trouble, by the name that people use.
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

/// One thing that is not as it should be.
#[derive(Clone, Debug, PartialEq)]
pub struct Trouble {
    /// Unique in a list. It stays the same while the trouble lasts, whichever node reports it.
    pub key: String,
    pub kind: TroubleKind,
    pub severity: Severity,
    pub subject: Subject,
    /// When it began, if that is recorded.
    pub since_ms: Option<u64>,
    /// The device on which to type the first command. `None` means any.
    pub device: Option<String>,
    /// The key of the trouble that explains this one.
    pub because: Option<String>,
    /// A backup would mend it, and this is the key of the trouble that keeps that backup from being made.
    pub hindered_by: Option<String>,
}

impl Trouble {
    pub fn new(kind: TroubleKind, subject: Subject) -> Self {
        let key = match &subject {
            Subject::Zone => kind.name().to_owned(),
            named => format!("{}/{}", kind.name(), named.name()),
        };
        let device = matches!(subject, Subject::Device(_)).then(|| subject.name().to_owned());
        Self { key, severity: kind.severity(), kind, subject, since_ms: None, device, because: None, hindered_by: None }
    }

    /// Tells it apart from other troubles of the same kind and subject.
    pub fn part(self, part: impl std::fmt::Display) -> Self {
        Self { key: format!("{}#{part}", self.key), ..self }
    }

    pub fn since(self, ms: impl Into<Option<u64>>) -> Self {
        Self { since_ms: ms.into(), ..self }
    }

    pub fn on(self, device: impl Into<Option<String>>) -> Self {
        Self { device: device.into(), ..self }
    }

    /// The trouble as it may be told outside the zone: `instead` replaces the words of errors and the names of files.
    pub fn without_details(&self, instead: &str) -> Self {
        let mut told = self.clone();
        for text in told.kind.details() {
            instead.clone_into(text);
        }
        told
    }

    /// Replaces the usual severity of its kind if the condition holds.
    pub fn rated_if(self, condition: bool, severity: Severity) -> Self {
        if condition { Self { severity, ..self } } else { self }
    }
}

/// Everything that the list is made from.
#[derive(Clone, Copy)]
pub struct TroubleInputs<'a> {
    pub state: &'a State,
    /// The last report of each node. Empty without a daemon.
    pub reports: &'a BTreeMap<NodeId, NodeReport>,
    pub levels: &'a Levels,
    pub here: &'a LocalObservations,
    pub now_ms: u64,
}

impl TroubleInputs<'_> {
    /// Whether a device that is not heard has been silent for less than a night. If nobody heard it since this daemon
    /// started, its silence counts from then.
    fn is_off_for_the_night(&self, device: &str) -> bool {
        let last = self.reports.values().find(|r| device_name(self.state, r.node) == device).map(|r| r.at_ms);
        let since = last.or_else(|| self.reports.get(&self.here.me).map(|r| r.started_ms));
        since.is_some_and(|ms| self.now_ms.saturating_sub(ms) < NIGHT_MS)
    }
}

/// Lists the troubles of a zone, the worst first. Among equals, what has happened comes before advice.
pub fn troubles(sight: TroubleInputs<'_>) -> Vec<Trouble> {
    let mut all = causes::of_levels(sight);
    if !sight.here.refused_by.is_empty()
        || sight.reports.get(&sight.here.me).is_some_and(|r| r.signs.forked.contains(&r.node))
    {
        // The zone has not lost its majority, and `recover-quorum` here would make a second one.
        all.retain(|t| {
            !matches!(t.kind, TroubleKind::Level(LevelCause::NoMajority { .. } | LevelCause::NodeDown { .. }))
        });
    }
    all.extend(rules::find(sight));
    all.sort_by_key(|t| Reverse(t.severity));
    // Both levels may name the same cause.
    let mut keys = BTreeSet::new();
    all.retain(|t| keys.insert(t.key.clone()));
    let cause_of = |t| all.iter().find(|cause| explains(sight.state, cause, t)).map(|cause| cause.key.clone());
    let causes: Vec<_> = all.iter().map(cause_of).collect();
    for (trouble, cause) in all.iter_mut().zip(causes).filter(|(_, cause)| cause.is_some()) {
        trouble.because = cause;
        trouble.severity = Severity::Info;
    }
    all.sort_by_key(|t| (Reverse(t.severity), t.kind.is_advice()));
    note_hindrances(&mut all);
    all
}

/// Whether `effect` follows from `cause`, so that only the cause should raise an alarm.
fn explains(state: &State, cause: &Trouble, effect: &Trouble) -> bool {
    use LevelCause::{NoMajority, NodeDown, NothingWorks, Refused, SourceWaits, TargetAway, Unreadable, WrongTarget};
    use TroubleKind::Level;
    match (&cause.kind, &effect.kind) {
        (TroubleKind::NotBack { .. }, _) => not_back::explains(cause, effect),
        (Level(NodeDown { node, .. }), Level(SourceWaits { node: reader, .. })) => node == reader,
        (Level(NodeDown { node, .. }), Level(TargetAway { target, .. })) => {
            // A laptop that sleeps is no alarm, and must not hide that the others have lost a target.
            cause.severity > Severity::Info && holder(state, target).as_ref() == Some(node)
        }
        (Level(TargetAway { target, .. } | WrongTarget { target }), Level(Unreadable { target: Some(needed), .. })) => {
            cause.severity > Severity::Info && target == needed
        }
        (Level(LevelCause::TargetMissing { .. }), Level(TargetAway { all: false, .. })) => {
            cause.subject == effect.subject
        }
        (
            TroubleKind::TargetArchived { .. },
            Level(LevelCause::CopiesDamaged { .. } | LevelCause::OlderDamaged { .. } | Unreadable { target: None, .. }),
        ) => zoneward_zone::archived::is_all_harm(state),
        (TroubleKind::TransfersPaused { .. }, TroubleKind::MomentsUnsent { .. }) => true,
        (TroubleKind::NoRoom { .. }, TroubleKind::ActorWaits { actor, .. }) => actor == "packer",
        (Level(Refused { .. }), TroubleKind::MomentsStopped { .. }) => cause.subject == effect.subject,
        (Level(NoMajority { .. } | LevelCause::UpgradeNeeded { .. }), Level(NothingWorks { .. })) => true,
        (Level(LevelCause::UpgradeNeeded { .. }), TroubleKind::ActorWaits { .. }) => true,
        (Level(TargetAway { .. } | WrongTarget { .. }), TroubleKind::TargetUnusable { .. })
        | (Level(Refused { .. }), TroubleKind::BackupLate { .. })
        | (Level(Refused { .. }) | TroubleKind::BackupLate { .. }, TroubleKind::SourceLate { .. })
        | (TroubleKind::BackupLate { .. }, TroubleKind::Backlog { .. }) => cause.subject == effect.subject,
        _ => false,
    }
}

/// A node's name, or its id if the zone no longer knows it.
pub fn device_name(state: &State, id: NodeId) -> String {
    state.device_name(id).map_or_else(|| id.to_string(), str::to_owned)
}

/// Whether a device is of the kind that sleeps, as a laptop is.
pub(crate) fn sleeps(report: &NodeReport) -> bool {
    // A battery tells it before the habit does.
    let is_new = matches!(report.habit, None | Some(Habit::New));
    matches!(report.habit, Some(Habit::Sleeps | Habit::Between)) || (is_new && report.machine_load.on_battery.is_some())
}

/// The device that a target is attached to: the only one that could open it last.
fn holder(state: &State, target: &str) -> Option<String> {
    let by = &state.targets.values().find(|t| t.name == target)?.reached_by;
    if by.len() != 1 {
        return None;
    }
    by.first().map(|id| device_name(state, *id))
}

/// The device that reads a source, if there is only one.
fn reader(state: &State, source: &Source) -> Option<String> {
    let [only] = source.nodes[..] else { return None };
    Some(device_name(state, only))
}
