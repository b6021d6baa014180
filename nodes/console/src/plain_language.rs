//! The words of the first page, for people who did not set the zone up. Safety has each problem in full.
//!
//! A problem keeps its usual sentence only if it is listed here. So a new kind cannot bring its terms onto that page.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::{NextStep, RatingCause};
use zoneward_ops::health::issues::{HealthIssue, HealthIssueArea, HealthIssueKind, sentences};

/// `None`: the usual sentence is plain.
pub fn cause(cause: &RatingCause) -> Option<Text> {
    Some(match cause {
        RatingCause::OlderDamaged { .. } => t!("some older checkpoints are damaged"),
        RatingCause::FewNodes { .. } => {
            t!("backups stop while one of the computers is off")
        }
        RatingCause::NodeDown { node, .. } => {
            t!("the computer {node} is off or not connected")
        }
        RatingCause::NoMajority { node, .. } | RatingCause::NothingWorks { node, .. } => {
            t!("too few computers are on: {node} is off or not connected")
        }
        RatingCause::UpgradeNeeded { .. } => t!("the update is not finished"),
        RatingCause::Electing => t!("the computers are connecting to each other"),
        RatingCause::NoDaemon => t!("Zoneward is not running on this computer"),
        _ => return None,
    })
}

/// `None`: the usual advice is plain.
fn advice(next: &NextStep) -> Option<Text> {
    Some(match next {
        NextStep::StartNode { .. } | NextStep::StartVoter { .. } | NextStep::StartWitness { .. } => {
            t!("turn it on and check its network connection")
        }
        NextStep::InviteNode => t!("add another computer"),
        NextStep::NamePlace { .. } => t!("set the location of that target"),
        NextStep::AttachTarget { .. } => t!("plug it in, or check its network connection"),
        NextStep::StartDaemon
        | NextStep::UpgradeZone
        | NextStep::ReplaceTarget { .. }
        | NextStep::ChangeReader { .. }
        | NextStep::FixSource { .. } => ask(),
        _ => return None,
    })
}

fn ask() -> Text {
    t!("show this to the person who set up the backups")
}

/// A problem's usual sentence and advice. Behind a page a daemon runs, so the advice for a zone without one is
/// left out.
pub fn said(trouble: &HealthIssue) -> (Text, Option<Text>) {
    let what = sentences::without_commands(trouble);
    let advice = sentences::parts(trouble).1;
    if trouble.hindered_by.is_some() {
        return (what, Some(sentences::hindered()));
    }
    let HealthIssueKind::Level(cause) = &trouble.kind else { return (what, advice) };
    let advice = match cause.next() {
        NextStep::MakeCopies => t!("Zoneward creates the copies automatically"),
        NextStep::StoreAgain => {
            t!("Zoneward backs up the source again automatically")
        }
        NextStep::LookAtCopies => {
            t!("Zoneward automatically checks a sample of every copy")
        }
        _ => return (what, advice),
    };
    (what, Some(advice))
}

/// A problem's plain sentence and advice.
pub fn trouble(t: &HealthIssue) -> (Text, Option<Text>) {
    let usual = said(t);
    let name = t.subject.name();
    let what = match &t.kind {
        HealthIssueKind::Level(c) => {
            let plain = if t.hindered_by.is_none() { advice(&c.next()) } else { None };
            return (cause(c).unwrap_or(usual.0), plain.or(usual.1));
        }
        HealthIssueKind::BackupCut {} | HealthIssueKind::Backlog { .. } => {
            let what = t!("some changes are not backed up yet");
            let advice = if t.hindered_by.is_none() { Some(t!("back up now")) } else { usual.1 };
            return (what, advice);
        }
        HealthIssueKind::BacklogGrows { .. }
        | HealthIssueKind::BackupFailed { .. }
        | HealthIssueKind::BackupLate { .. }
        | HealthIssueKind::BackupsPushedOut { .. }
        | HealthIssueKind::DiskFailing { .. }
        | HealthIssueKind::FilesUnsteady { .. }
        | HealthIssueKind::KitInHome { .. }
        | HealthIssueKind::KitOutdated {}
        | HealthIssueKind::KitUnproved {}
        | HealthIssueKind::MaybeOlder { .. }
        | HealthIssueKind::NobodyTold {}
        | HealthIssueKind::NoRoom { .. }
        | HealthIssueKind::NoSchedule { .. }
        | HealthIssueKind::NotBack { .. }
        | HealthIssueKind::NoticeUndelivered { .. }
        | HealthIssueKind::ReleaseOlder { .. }
        | HealthIssueKind::SourceEmpty { .. }
        | HealthIssueKind::SourceLate { .. }
        | HealthIssueKind::SourceUnscheduled { .. }
        | HealthIssueKind::MassChange { .. }
        | HealthIssueKind::TargetExpires { paid: true, .. }
        | HealthIssueKind::TargetMended { .. }
        | HealthIssueKind::TargetFull { .. } => return usual,
        HealthIssueKind::ClockWrong { .. } => {
            let what = t!("the clock of {name} is wrong");
            return (what, Some(t!("set its date and time")));
        }
        HealthIssueKind::HomeFull { .. } => {
            let what = t!("the disk of this computer is nearly full");
            return (what, Some(t!("free up space on it")));
        }
        HealthIssueKind::TargetUnusable { .. } | HealthIssueKind::TargetFails { .. } => {
            let what = t!("backups cannot be stored on {name}");
            return (what, Some(t!("check that it is plugged in and turned on")));
        }
        HealthIssueKind::TargetRolledBack { .. } => {
            t!("{name} may have lost some backups")
        }
        HealthIssueKind::TargetExpires { .. } => {
            t!("{name} accepts backups only for a limited time")
        }
        HealthIssueKind::DeletingWaits { device, .. } => {
            let what = t!("old checkpoints are not deleted while {device} is off");
            return (what, Some(t!("turn it on")));
        }
        HealthIssueKind::TransfersPaused { .. } => {
            t!("backups are paused for more than a day")
        }
        HealthIssueKind::StateLarge { .. } => t!("there are too many old checkpoints"),
        HealthIssueKind::TokenExpires { label, .. } => {
            t!("the access token of the program {label} is expiring")
        }
        HealthIssueKind::PruneDue { .. } | HealthIssueKind::PruneCut {} | HealthIssueKind::PruneWaits { .. } => {
            t!("old checkpoints use space that could be freed")
        }
        HealthIssueKind::UpgradeBlocked { .. } => {
            t!("another computer needs the update too")
        }
        HealthIssueKind::DeviceRemoved { .. } => t!("this computer is no longer backed up"),
        HealthIssueKind::RecoveryUnfinished {}
        | HealthIssueKind::Rollback { .. }
        | HealthIssueKind::RollbackUnreported {} => {
            t!("someone started restoring older files and has not finished")
        }
        HealthIssueKind::RosterMissing {}
        | HealthIssueKind::RemovalUnconfirmed { .. }
        | HealthIssueKind::WipeUnconfirmed { .. }
        | HealthIssueKind::HandoversMany {}
        | HealthIssueKind::VotersUnconfirmed {} => {
            t!("the list of computers is waiting for the owner's approval")
        }
        kind => match kind.area() {
            HealthIssueArea::Target if !name.is_empty() => {
                t!("the backups on {name} need attention")
            }
            HealthIssueArea::Source if !name.is_empty() => {
                t!("the backup of {name} needs attention")
            }
            HealthIssueArea::Devices => {
                t!("the computers are not working together correctly")
            }
            HealthIssueArea::Clock => t!("the dates of the backups may be wrong"),
            HealthIssueArea::Service => t!("backups may not start automatically"),
            HealthIssueArea::Notices => t!("alerts may not reach you"),
            _ => t!("Zoneward needs attention"),
        },
    };
    (what, Some(ask()))
}
