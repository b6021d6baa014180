//! The words of the first page, for people who did not set the zone up. Safety has each trouble in full.
//!
//! A trouble keeps its usual sentence only if it is listed here. So a new kind cannot bring its terms onto that page.

use zoneward_consensus::levels::{LevelCause, NextStep};
use zoneward_ops::troubles::{Trouble, TroubleArea, TroubleKind, sentences};
use zoneward_ops::words;

use super::Visit;

/// `None`: the usual sentence is plain.
pub fn cause(v: &Visit, cause: &LevelCause) -> Option<String> {
    Some(match cause {
        LevelCause::OlderDamaged { .. } => say!(v, "some older backups are damaged", "一些较早的备份已损坏"),
        LevelCause::FewNodes { .. } => {
            say!(v, "backups stop while one of the computers is off", "只要有一台电脑关机，备份就会暂停")
        }
        LevelCause::NodeDown { node, .. } => {
            say!(v, "the computer {node} is off or not connected", "电脑 {node} 已关机或未联网")
        }
        LevelCause::NoMajority { node, .. } | LevelCause::NothingWorks { node, .. } => {
            say!(v, "too few computers are on: {node} is off or not connected", "开着的电脑太少：{node} 已关机或未联网")
        }
        LevelCause::UpgradeNeeded { .. } => say!(v, "the update is not finished", "更新尚未完成"),
        LevelCause::Electing => say!(v, "the computers are finding each other", "各台电脑正在互相联系"),
        LevelCause::NoDaemon => say!(v, "Zoneward is not running on this computer", "这台电脑上的 Zoneward 没有运行"),
        _ => return None,
    })
}

/// `None`: the usual advice is plain.
fn advice(v: &Visit, next: &NextStep) -> Option<String> {
    Some(match next {
        NextStep::StartNode { .. } | NextStep::StartVoter { .. } | NextStep::StartWitness { .. } => {
            say!(v, "switch it on, and check its network", "请打开它，并检查它的网络")
        }
        NextStep::InviteNode => say!(v, "add another computer", "请再添加一台电脑"),
        NextStep::NamePlace { .. } => say!(v, "say where that target is kept", "请说明该备份目标放在哪里"),
        NextStep::AttachTarget { .. } => say!(v, "plug it in, or check its network", "请把它插好，或检查它的网络"),
        NextStep::StartDaemon
        | NextStep::UpgradeZone
        | NextStep::ReplaceTarget { .. }
        | NextStep::ChangeReader { .. }
        | NextStep::FixSource { .. } => ask(v),
        _ => return None,
    })
}

fn ask(v: &Visit) -> String {
    say!(v, "show this to the person who set up the backups", "请告诉设置备份的人")
}

/// A trouble's usual sentence and advice. Behind a page a daemon runs, so the advice for a zone without one is
/// left out.
pub fn said(v: &Visit, trouble: &Trouble) -> (String, Option<String>) {
    let what = sentences::without_commands(v.lang, trouble);
    let advice = sentences::parts(v.lang, trouble).1;
    if trouble.hindered_by.is_some() {
        return (what, Some(words::capital(sentences::hindered(v.lang))));
    }
    let TroubleKind::Level(cause) = &trouble.kind else { return (what, advice) };
    let advice = match cause.next() {
        NextStep::MakeCopies => say!(v, "Zoneward makes the copies by itself", "Zoneward 会自动制作这些副本"),
        NextStep::StoreAgain => {
            say!(v, "Zoneward backs the source up again by itself", "Zoneward 会自动重新备份该备份源")
        }
        NextStep::LookAtCopies => {
            say!(v, "Zoneward reads a part of every copy by itself", "Zoneward 会自动抽查每个副本")
        }
        _ => return (what, advice),
    };
    (what, Some(advice))
}

/// A trouble's plain sentence and advice.
pub fn trouble(v: &Visit, t: &Trouble) -> (String, Option<String>) {
    let usual = said(v, t);
    let name = t.subject.name();
    let what = match &t.kind {
        TroubleKind::Level(c) => {
            let plain = if t.hindered_by.is_none() { advice(v, &c.next()) } else { None };
            return (cause(v, c).unwrap_or(usual.0), plain.or(usual.1));
        }
        TroubleKind::BackupCut {} | TroubleKind::Backlog { .. } => {
            let what = say!(v, "some changes are in no backup yet", "有些改动还没有备份");
            let advice =
                if t.hindered_by.is_none() { Some(say!(v, "back up now", "请立即备份")) } else { usual.1 };
            return (what, advice);
        }
        TroubleKind::BacklogGrows { .. }
        | TroubleKind::BackupFailed { .. }
        | TroubleKind::BackupLate { .. }
        | TroubleKind::BackupsPushedOut { .. }
        | TroubleKind::DiskFailing { .. }
        | TroubleKind::FilesUnsteady { .. }
        | TroubleKind::KitInHome { .. }
        | TroubleKind::KitOutdated {}
        | TroubleKind::KitUnproved {}
        | TroubleKind::MaybeOlder { .. }
        | TroubleKind::NobodyTold {}
        | TroubleKind::NoRoom { .. }
        | TroubleKind::NoSchedule { .. }
        | TroubleKind::NotBack { .. }
        | TroubleKind::NoticeUndelivered { .. }
        | TroubleKind::ReleaseOlder { .. }
        | TroubleKind::SourceEmpty { .. }
        | TroubleKind::SourceLate { .. }
        | TroubleKind::SourceUnscheduled { .. }
        | TroubleKind::SuddenChange { .. }
        | TroubleKind::TargetExpires { paid: true, .. }
        | TroubleKind::TargetMended { .. }
        | TroubleKind::TargetFull { .. } => return usual,
        TroubleKind::ClockWrong { .. } => {
            let what = say!(v, "the clock of {name} is wrong", "{name} 的时钟不准");
            return (what, Some(say!(v, "set its date and time", "请校准它的日期和时间")));
        }
        TroubleKind::HomeFull { .. } => {
            let what = say!(v, "the disk of this computer is nearly full", "这台电脑的磁盘快满了");
            return (what, Some(say!(v, "make room on it", "请腾出一些空间")));
        }
        TroubleKind::TargetUnusable { .. } | TroubleKind::TargetFails { .. } => {
            let what = say!(v, "no backup can be stored on {name}", "备份无法存到 {name}");
            return (what, Some(say!(v, "check that it is plugged in and switched on", "请检查它是否已插好并已开机")));
        }
        TroubleKind::TargetRolledBack { .. } => {
            say!(v, "{name} may have lost some backups", "{name} 可能丢失了一些备份")
        }
        TroubleKind::TargetExpires { .. } => {
            say!(v, "{name} takes backups only for a limited time", "{name} 只在有限的期限内接收备份")
        }
        TroubleKind::DeletingWaits { device, .. } => {
            let what =
                say!(v, "old backups are not deleted while {device} is off", "{device} 关机期间，旧备份不会被删除");
            return (what, Some(say!(v, "switch it on", "请把它开机")));
        }
        TroubleKind::TransfersPaused { .. } => say!(v, "backups are paused for more than a day", "备份暂停超过一天"),
        TroubleKind::StateLarge { .. } => say!(v, "there are too many old backups", "旧备份太多了"),
        TroubleKind::TokenExpires { label, .. } => {
            say!(v, "the access of the program {label} runs out", "程序 {label} 的访问权限到期")
        }
        TroubleKind::PruneDue { .. } | TroubleKind::PruneCut {} | TroubleKind::PruneWaits { .. } => {
            say!(v, "old backups take room that could be freed", "旧备份占用的空间可以释放")
        }
        TroubleKind::UpgradeBlocked { .. } => say!(v, "another computer needs the update too", "另一台电脑也需要更新"),
        TroubleKind::DeviceRemoved { .. } => say!(v, "this computer is no longer backed up", "这台电脑已不再备份"),
        TroubleKind::RecoveryUnfinished {} | TroubleKind::Rollback { .. } | TroubleKind::RollbackUnreported {} => {
            say!(
                v,
                "somebody began to bring older files back, and has not finished",
                "有人开始恢复较早的文件，但尚未完成"
            )
        }
        TroubleKind::RosterMissing {}
        | TroubleKind::RemovalUnconfirmed { .. }
        | TroubleKind::WipeUnconfirmed { .. }
        | TroubleKind::HandoversMany {}
        | TroubleKind::VotersUnconfirmed {} => {
            say!(v, "the list of computers waits for the owner's approval", "电脑名单正在等待所有者确认")
        }
        kind => match kind.area() {
            TroubleArea::Target if !name.is_empty() => {
                say!(v, "the backups on {name} need a look", "{name} 上的备份需要查看")
            }
            TroubleArea::Source if !name.is_empty() => {
                say!(v, "the backup of {name} needs a look", "{name} 的备份需要查看")
            }
            TroubleArea::Devices => {
                say!(v, "the computers do not work together as they should", "各台电脑之间的配合出了问题")
            }
            TroubleArea::Clock => say!(v, "the dates of the backups may be wrong", "备份的日期可能不对"),
            TroubleArea::Service => say!(v, "backups may not start by themselves", "备份可能不会自动开始"),
            TroubleArea::Notices => say!(v, "warnings may not reach you", "警告可能无法送达"),
            _ => say!(v, "Zoneward needs a look", "Zoneward 需要查看"),
        },
    };
    (what, Some(ask(v)))
}
