//! The rows of the pending recovery list, as problems.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::RatingCause;
use zoneward_model::records::State;
use zoneward_restore::recover::pending_items::{self, PendingItem, PendingItemKind};
use zoneward_sources::ReadingDevice;
use zoneward_zone::Zone;
use zoneward_zone::device_records::LostItem;

use super::{HealthIssue, HealthIssueKind, Subject, device_name};
use crate::errors::typed;
use crate::text::units::show_path;

/// The list of what is not yet restored.
pub fn not_back_rows(zone: &Zone) -> Vec<PendingItem> {
    pending_items::rows(ReadingDevice::of(zone), |target| zone.target(target).is_some())
}

pub fn of_row(state: &State, row: &PendingItem) -> HealthIssue {
    let name = show_path(&row.name);
    let subject = match row.part {
        PendingItemKind::People | PendingItemKind::Device => Subject::Device(name.clone()),
        PendingItemKind::Target => Subject::Target(name.clone()),
        _ => Subject::Source(name.clone()),
    };
    let kind = HealthIssueKind::NotBack { part: row.part, name };
    let part = kind.facts()["part"].as_str().unwrap_or_default().to_owned();
    HealthIssue::new(kind, subject).part(part).on(row.device.map(|id| device_name(state, id)))
}

/// Whether the problem of an open alarm says the same as a row. That one stays, because it is an error and has both
/// answers.
pub(super) fn repeats_alarm(state: &State, row: &PendingItem) -> bool {
    state
        .alarm_records()
        .any(|alarm| row.item == LostItem::Ruin(alarm.source) && alarm.is_open() && alarm.is_of_corruption())
}

/// The one command of a row.
pub(super) fn command(part: PendingItemKind, name: &str) -> Text {
    let stored = typed(&format!("latest:{name}"));
    let name = typed(name);
    match part {
        PendingItemKind::NewConsent | PendingItemKind::UnsignedSource => t!("zoneward source allow {name}"),
        PendingItemKind::Ruined => t!("zoneward undo {name}"),
        PendingItemKind::UnsignedMirror => t!("zoneward mirror add SOURCE --to {name}"),
        PendingItemKind::UnsignedStoreDisk => t!("zoneward store disk add {name} --size SIZE"),
        PendingItemKind::QemuMachine => t!("zoneward restore {stored} --into vm://NAME"),
        PendingItemKind::Disk => t!("zoneward restore {stored} --into DEVICE"),
        PendingItemKind::Stream => t!("zoneward restore {stored} --to DIR"),
        PendingItemKind::Takeover => t!("zoneward mirror takeover {name} --apply"),
        PendingItemKind::Device => t!("zoneward node invite --as {name}"),
        PendingItemKind::Target => t!("zoneward target remove {name} --lose-copies"),
        _ => t!("zoneward recover --rest {name}"),
    }
}

/// Whether a problem only follows from a row.
pub(super) fn explains(row: &HealthIssue, effect: &HealthIssue) -> bool {
    if matches!(row.kind, HealthIssueKind::NotBack { part: PendingItemKind::Ruined, .. }) {
        return false;
    }
    match &effect.kind {
        HealthIssueKind::Level(RatingCause::OriginalGone { node, .. } | RatingCause::SourceWaits { node, .. })
            if row.subject == Subject::Device(node.clone()) =>
        {
            matches!(row.kind, HealthIssueKind::NotBack { part: PendingItemKind::Device, .. })
        }
        HealthIssueKind::Level(
            RatingCause::Refused { .. }
            | RatingCause::TargetMissing { .. }
            | RatingCause::TargetAway { all: false, .. },
        )
        | HealthIssueKind::TargetUnusable { .. }
        | HealthIssueKind::BackupLate { .. }
        | HealthIssueKind::SourceLate { .. }
        | HealthIssueKind::SourceUnfollowed { .. }
        | HealthIssueKind::SourceUnopened { .. }
        | HealthIssueKind::MomentsStopped { .. }
        | HealthIssueKind::DrillLate { .. } => row.subject == effect.subject,
        _ => false,
    }
}

impl HealthIssue {
    /// Whether it is a row of the pending recovery list.
    pub fn is_pending_item(&self) -> bool {
        matches!(self.kind, HealthIssueKind::NotBack { .. })
    }
}
