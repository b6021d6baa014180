//! Problems that a backup would repair, while another problem blocks that backup.

use zoneward_model::health::safety_rating::{AffectedSources, RatingCause, SpareTarget};
use zoneward_model::records::RefusedSource;

use super::{HealthIssue, HealthIssueKind};

/// Sets [`HealthIssue::hindered_by`]. A blocker that follows from another problem is replaced by that one.
pub fn note_hindrances(all: &mut [HealthIssue]) {
    let of =
        |t: &HealthIssue| all.iter().find(|by| hinders(by, t)).map(|by| by.because.as_ref().unwrap_or(&by.key).clone());
    let keys: Vec<_> = all.iter().map(of).collect();
    for (issue, key) in all.iter_mut().zip(keys) {
        issue.hindered_by = key;
    }
}

fn hinders(by: &HealthIssue, issue: &HealthIssue) -> bool {
    use HealthIssueKind::Level;
    use RatingCause::{NeverStored, OneDisk, Refused, SourceWaits, Stale, StoredInPart, Unreadable};
    let covers = |by: &AffectedSources, source: &AffectedSources| by.path == source.path && by.others >= source.others;
    match &issue.kind {
        Level(
            NeverStored { source }
            | Stale { source, .. }
            | StoredInPart { source }
            | RatingCause::OnlyPart { source, .. }
            | Unreadable { source, target: None, gone: false },
        ) => {
            stops_all(&by.kind)
                || matches!(&by.kind, Level(Refused { source: own, .. } | SourceWaits { source: own, .. }) if covers(own, source))
        }
        // A skipped source counts as suspect. If its files are still there, they need no restore.
        Level(OneDisk { source, .. }) => {
            matches!(&by.kind, Level(Refused { source: own, code, .. }) if covers(own, source) && !may_be_gone(*code))
        }
        Level(
            RatingCause::CopiesMissing { too_few_targets: false, .. }
            | RatingCause::OneSite { spare: Some(SpareTarget::NextBackup), .. },
        ) => matches!(by.kind, HealthIssueKind::ThirdCopiesLackSpace { .. }),
        HealthIssueKind::BackupCut {} => stops_all(&by.kind),
        HealthIssueKind::Backlog { .. } => {
            stops_all(&by.kind) || matches!(by.kind, Level(Refused { .. })) && by.subject == issue.subject
        }
        _ => false,
    }
}

fn stops_all(kind: &HealthIssueKind) -> bool {
    use RatingCause::{AllPaused, NoMajority, NoTargets, NobodyWorks, NothingWorks, TargetAway};
    match kind {
        HealthIssueKind::Level(cause) => matches!(
            cause,
            NoTargets
                | AllPaused { .. }
                | TargetAway { all: true, .. }
                | NobodyWorks { .. }
                | NoMajority { .. }
                | NothingWorks { .. }
        ),
        other => {
            matches!(other, HealthIssueKind::RecoveryUnfinished {})
        }
    }
}

/// Whether a refusal leaves open that the source's files are lost.
fn may_be_gone(code: u16) -> bool {
    [RefusedSource::EMPTY, RefusedSource::MOVED, RefusedSource::GONE, RefusedSource::SILENT].contains(&code)
}
