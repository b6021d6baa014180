//! Troubles that a backup would mend, while another trouble keeps that backup from being made.

use zoneward_consensus::levels::{AffectedSources, LevelCause};
use zoneward_consensus::model::RefusedSource;

use super::{Trouble, TroubleKind};

/// Sets [`Trouble::hindered_by`]. A hindrance that follows from another trouble gives way to that one.
pub fn note_hindrances(all: &mut [Trouble]) {
    let of =
        |t: &Trouble| all.iter().find(|by| hinders(by, t)).map(|by| by.because.as_ref().unwrap_or(&by.key).clone());
    let keys: Vec<_> = all.iter().map(of).collect();
    for (trouble, key) in all.iter_mut().zip(keys) {
        trouble.hindered_by = key;
    }
}

fn hinders(by: &Trouble, trouble: &Trouble) -> bool {
    use LevelCause::{NeverStored, OneDisk, Refused, SourceWaits, Stale, StoredInPart, Unreadable};
    use TroubleKind::Level;
    let covers = |by: &AffectedSources, source: &AffectedSources| by.path == source.path && by.others >= source.others;
    match &trouble.kind {
        Level(
            NeverStored { source }
            | Stale { source, .. }
            | StoredInPart { source }
            | LevelCause::OnlyPart { source, .. }
            | Unreadable { source, target: None, gone: false },
        ) => {
            stops_all(&by.kind)
                || matches!(&by.kind, Level(Refused { source: own, .. } | SourceWaits { source: own, .. }) if covers(own, source))
        }
        // A source that was left out counts as doubtful. If its files are still there, they need no restore.
        Level(OneDisk { source, .. }) => {
            matches!(&by.kind, Level(Refused { source: own, code, .. }) if covers(own, source) && !may_be_gone(*code))
        }
        TroubleKind::BackupCut {} => stops_all(&by.kind),
        TroubleKind::Backlog { .. } => {
            stops_all(&by.kind) || matches!(by.kind, Level(Refused { .. })) && by.subject == trouble.subject
        }
        _ => false,
    }
}

fn stops_all(kind: &TroubleKind) -> bool {
    use LevelCause::{AllPaused, NoMajority, NoTargets, NobodyWorks, NothingWorks, TargetAway};
    match kind {
        TroubleKind::Level(cause) => matches!(
            cause,
            NoTargets
                | AllPaused { .. }
                | TargetAway { all: true, .. }
                | NobodyWorks { .. }
                | NoMajority { .. }
                | NothingWorks { .. }
        ),
        other => {
            matches!(other, TroubleKind::RecoveryUnfinished {})
        }
    }
}

/// Whether a refusal leaves open that the source's files are lost.
fn may_be_gone(code: u16) -> bool {
    [RefusedSource::EMPTY, RefusedSource::MOVED, RefusedSource::GONE, RefusedSource::SILENT].contains(&code)
}
