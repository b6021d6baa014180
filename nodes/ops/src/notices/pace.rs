//! For each kind of trouble: how long it may last before it is told, and how often it is repeated.

use zoneward_consensus::levels::{DAY_MS, LevelCause, WEEK_MS};

use super::clock::{HOUR_MS, MINUTE_MS};
use crate::channels::delivery_state::CaseRepeat;
use crate::troubles::{Severity, Trouble, TroubleKind};

/// The wait and the reminders of a trouble; `None` if it is not told. `sleeps` knows the devices that are often off.
pub fn of(t: &Trouble, me: &str, sleeps: impl Fn(&str) -> bool) -> Option<(u64, CaseRepeat)> {
    use CaseRepeat::{Event, Monthly, Often};
    use TroubleKind::Level;
    Some(match &t.kind {
        TroubleKind::ReleaseOlder { .. } | TroubleKind::RosterMissing {} => (2 * WEEK_MS, Monthly),
        _ if t.severity == Severity::Info => return None,

        // Both pass while somebody updates one node after the other.
        Level(LevelCause::UpgradeNeeded { .. }) => (10 * MINUTE_MS, Often),
        TroubleKind::UpgradeBlocked { .. } => (DAY_MS, Often),

        // A laptop that has left the house hears no majority either.
        Level(LevelCause::NoMajority { node, .. }) if sleeps(me) || sleeps(node) => (DAY_MS, Often),
        Level(LevelCause::NoMajority { .. }) => (10 * MINUTE_MS, Often),
        Level(LevelCause::NodeDown { node, .. }) if sleeps(node) => (WEEK_MS, Often),
        TroubleKind::SourceUnfollowed { off: Some(node), .. } if sleeps(node) => (DAY_MS, Often),

        // These usually pass by themselves, or while somebody sets the zone up.
        Level(
            LevelCause::NodeDown { .. }
            | LevelCause::TargetAway { .. }
            | LevelCause::TargetMissing { .. }
            | LevelCause::SourceWaits { .. }
            | LevelCause::NobodyWorks { .. }
            | LevelCause::AllPaused { .. }
            | LevelCause::NeverStored { .. }
            | LevelCause::OnlyPart { .. }
            | LevelCause::Unaudited { .. }
            | LevelCause::NoSources
            | LevelCause::NoTargets,
        )
        | TroubleKind::TargetUnusable { .. }
        | TroubleKind::ActorWaits { .. }
        | TroubleKind::ChoreFails { .. }
        | TroubleKind::BackupCut {}
        | TroubleKind::PruneCut {}
        | TroubleKind::MomentsNeedDaemon {}
        | TroubleKind::SecretStale { .. }
        | TroubleKind::RemovalUnconfirmed { .. }
        | TroubleKind::WipeUnconfirmed { .. }
        | TroubleKind::VotersUnconfirmed {}
        | TroubleKind::Maintenance { .. } => (DAY_MS, Often),
        // A device that has just woken up needs time for its backup and its clock.
        TroubleKind::BackupLate { .. }
        | TroubleKind::AccountSilent { .. }
        | TroubleKind::Backlog { .. }
        | TroubleKind::SourceUnfollowed { .. }
        | TroubleKind::MomentsStopped { .. }
        | TroubleKind::MomentsUnsent { .. }
        | TroubleKind::ClockWrong { .. }
        | TroubleKind::DatesAhead { .. }
        | TroubleKind::NoticeUndelivered { .. } => (2 * HOUR_MS, Often),

        Level(LevelCause::SameDisk { .. } | LevelCause::DiskUnknown { .. } | LevelCause::LoginUnprinted { .. })
        | Level(LevelCause::KitUnconfirmed { .. })
        | TroubleKind::KitInHome { .. }
        | TroubleKind::DeletingWaits { .. }
        | TroubleKind::HandoversMany {}
        | TroubleKind::KitOutdated {} => (2 * DAY_MS, Monthly),
        // The list has waited two days already.
        TroubleKind::KitUnproved {} => (0, Monthly),

        TroubleKind::SuddenChange { ruined: false, .. }
        | TroubleKind::MaybeOlder { .. }
        | TroubleKind::BackupsPushedOut { .. }
        | TroubleKind::TargetRolledBack { .. }
        | TroubleKind::StateRepaired { .. } => (0, Event),
        _ => (0, Often),
    })
}
