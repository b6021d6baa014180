//! Chinese.

use std::borrow::Cow;

use zoneward_consensus::levels::{AffectedSources, LevelCause, NextStep};
use zoneward_consensus::model::Standing;

use crate::units::{count, show_path};

/// Name and consequence, by number.
pub const RELIABILITY: [(&str, &str); 7] = [
    ("安全", "即使整个场所损毁（比如火灾），也不会丢失一天以前的数据"),
    ("部分安全", "整个场所损毁会丢失部分数据；可以承受单台设备损坏"),
    ("存在隐患", "单台设备损坏会导致数据丢失"),
    ("有风险", "单块磁盘损坏会导致数据丢失，但不会丢失重要数据"),
    ("警告", "单块磁盘损坏会导致重要数据丢失"),
    ("错误", "已经有数据丢失；剩余的数据还可以抢救"),
    ("失效", "就区域所知，全部数据已经丢失，无法自动修复"),
];

/// Name and consequence, by number.
pub const AVAILABILITY: [(&str, &str); 7] = [
    ("正常", "一切可用，任何一台设备失效后仍能继续"),
    ("乐观正常", "一切可用；最近备份的数据还在制作其余副本"),
    ("写风险", "最新的备份都可以恢复；再有一台设备失效，备份就会停止或等待"),
    ("系统异常", "暂时不能做新的决定，会自动恢复"),
    ("只读", "在有人处理之前，区域不会存入新的备份；已有的备份可以从能连上的备份目标恢复"),
    ("错误", "已存储的数据中有一部分现在不能恢复"),
    ("失效", "不能做任何决定，也不能恢复任何数据"),
];

/// A detail that another part of the program wrote in English.
pub fn told(english: &str) -> Cow<'_, str> {
    super::translated(super::Lang::Zh, english)
}

fn source(s: &AffectedSources) -> String {
    match s.others {
        0 => show_path(&s.path),
        n => format!("{} 等 {} 个备份源", show_path(&s.path), count(n as u64 + 1)),
    }
}

pub fn age(ms: u64) -> String {
    let hours = ms / 3_600_000;
    match hours {
        0..=1 => format!("{} 分钟", ms / 60_000),
        2..=47 => format!("{hours} 小时"),
        h => format!("{} 天", h / 24),
    }
}

fn down(node: &str, standing: Standing) -> String {
    match standing {
        Standing::Faulty => format!("设备 {node} 已标记为故障，但仍属于区域"),
        Standing::Witness => format!("见证设备 {node} 没有应答"),
        Standing::Draining => format!("不再接受新工作的设备 {node} 没有应答"),
        Standing::Standby => format!("待命的设备 {node} 没有应答"),
        Standing::Member => format!("设备 {node} 没有应答"),
    }
}

pub fn cause(c: &LevelCause) -> String {
    // A space follows a path, but not the Chinese words that stand for several.
    with_spaces(c).replace("个备份源 ", "个备份源")
}

fn with_spaces(c: &LevelCause) -> String {
    match c {
        LevelCause::AllSurvives => "每个备份源在别处都有一天之内的完整副本".into(),
        LevelCause::NoSources => "没有选择任何要备份的文件夹".into(),
        LevelCause::NoTargets => "没有备份目标".into(),
        LevelCause::NeverStored { source: s } => format!("{} 还没有备份过", source(s)),
        LevelCause::OnlyPart { source: s, files, bytes } => {
            format!(
                "{} 目前只备份了一部分，还剩 {} 个文件，共 {}",
                source(s),
                count(*files),
                crate::units::bytes(*bytes)
            )
        }
        LevelCause::StoredInPart { source: s } => format!("{} 的备份不完整：有副本损坏或丢失", source(s)),
        LevelCause::Stale { source: s, age_ms } => format!("{} 最近一次完整的备份是在 {}前", source(s), age(*age_ms)),
        LevelCause::OneDisk { source: s, target } => {
            format!("{} 已无法继续备份，而全部副本可能都在一块磁盘上（备份目标 {target}）", source(s))
        }
        LevelCause::OneDevice { source: s, device, .. } => {
            format!("{} 的文件和最近的全部副本都在同一台设备（{device}）上", source(s))
        }
        LevelCause::SameDisk { source: s, target, .. } => {
            format!("{} 的文件和最近的副本在同一块磁盘上（备份目标 {target}）", source(s))
        }
        LevelCause::DiskUnknown { source: s, target, .. } => {
            format!("{} 的文件和最近的副本可能在同一块磁盘上（备份目标 {target}）", source(s))
        }
        LevelCause::PlaceUnknown { source: s, target } => {
            format!("{} 的副本存放在备份目标 {target} 上，但它可能就在同一所房子里", source(s))
        }
        LevelCause::OneSite { source: s, .. } => format!("{} 在别处还没有完整的副本", source(s)),
        LevelCause::Unread { source: s, paths, first } => {
            format!("{} 中有 {} 个路径无法读取，因此不能按现在的样子恢复：{}", source(s), count(*paths), told(first))
        }
        LevelCause::Lost { source: s } => format!("{} 已随设备丢失，而且备份不完整", source(s)),
        LevelCause::AllLost => "全部备份源都已丢失，并且没有任何一个留有完整的备份".into(),
        LevelCause::CopiesMissing { copies, short: false } => format!("还有 {} 个副本待制作", count(*copies)),
        LevelCause::CopiesMissing { copies, short: true } => {
            format!("还缺 {} 个副本，而备份目标不够", count(*copies))
        }
        LevelCause::CopiesDamaged { copies, targets } => {
            format!("{} 个副本损坏或丢失，尚未重建；所在的备份目标：{}", count(*copies), targets.join("、"))
        }
        LevelCause::Unaudited { copies, target } => {
            format!("{} 个副本很久没有抽查，其中最久的在备份目标 {target} 上", count(*copies))
        }
        LevelCause::OlderDamaged { sectors } => {
            format!("较早的备份不能完整恢复：有 {} 个扇区已没有可读的副本", count(*sectors))
        }
        LevelCause::OriginalGone { source: s, node } => {
            format!("设备 {node} 已丢失，{} 也随之丢失：现在只剩下备份", source(s))
        }
        LevelCause::Refused { source: s, code, why } => {
            format!("上次备份未能更新 {}（ZW-{code}）：{}", source(s), told(why))
        }
        LevelCause::WrongTarget { target } => format!("备份目标 {target} 的地址上现在是另一份存储，因此它的副本不计入"),
        LevelCause::TargetMissing { target } => format!("备份目标 {target} 可能已经丢失，在它应答之前，它的副本不计入"),
        LevelCause::LoginUnprinted { target } => {
            format!("恢复套件上没有备份目标 {target} 的登录码：火灾之后将无法登录")
        }
        LevelCause::KitUnconfirmed { node } => {
            format!("恢复套件可能只存在于 {node} 上：如果所有设备都丢失，将没有人能读取备份")
        }
        LevelCause::AllWorks => "所需的设备和备份目标都有应答，而且有一台设备的余量".into(),
        LevelCause::OneWay { node } => format!("只有 {node} 能直接访问备份目标：这台设备一旦故障，备份就会停止"),
        LevelCause::OneNode => "区域只有一台设备".into(),
        LevelCause::FewNodes { working: 1, .. } => "只有一台设备接受工作".into(),
        LevelCause::FewNodes { voters, .. } => {
            format!("只有 {} 台设备有投票权，少一台就不能继续", count(*voters as u64))
        }
        LevelCause::NodeDown { node, standing } => down(node, *standing),
        LevelCause::SourceWaits { source: s, node, standing } => match standing {
            Some(Standing::Standby) => format!("{} 的备份正在等待：读取它的设备 {node} 处于待命状态", source(s)),
            Some(Standing::Draining) => format!("{} 的备份正在等待：读取它的设备 {node} 不接受工作", source(s)),
            Some(Standing::Member) => format!("{} 的备份正在等待：读取它的设备 {node} 没有应答", source(s)),
            _ => format!("{} 的备份正在等待：可以读取它的设备都不在了（{node}）", source(s)),
        },
        LevelCause::Electing => "各设备正在选举领导者".into(),
        LevelCause::UpgradeNeeded { node } => format!("区域升级之前，{node} 只能做离线备份"),
        LevelCause::NoDaemon => "区域有多台设备，而本设备没有运行守护进程：这里显示的状态可能已经过时".into(),
        LevelCause::NobodyWorks { node } => format!("没有设备接受工作：{node} 已设为不接受工作"),
        LevelCause::NoMajority { heard, voters, node, standing } => format!(
            "{} 台有投票权的设备中只有 {} 台应答，未过半数；{}",
            count(*voters as u64),
            count(*heard as u64),
            down(node, *standing)
        ),
        LevelCause::AllPaused { target } => format!("全部备份目标都已暂停，包括 {target}"),
        LevelCause::TargetAway { target, all: true } => format!("可写入的备份目标都没有应答，包括 {target}"),
        LevelCause::TargetAway { target, all: false } => format!("备份目标 {target} 没有应答"),
        LevelCause::Unreadable { source: s, target: Some(t), .. } => {
            format!("备份目标 {t} 没有应答，{} 现在不能完整恢复", source(s))
        }
        LevelCause::Unreadable { source: s, target: None, .. } => {
            format!("{} 不能完整恢复：有一部分已没有可读的副本", source(s))
        }
        LevelCause::NothingWorks { node, standing } => {
            format!("应答的设备未过半数，也没有备份目标应答；{}", down(node, *standing))
        }
    }
}

pub fn next(n: &NextStep) -> &'static str {
    match n {
        NextStep::Prove => "无需处理；建议偶尔检查一下全部备份是否都能读取",
        NextStep::Wait => "请稍等片刻再看",
        NextStep::AddSource => "请选择要备份的文件夹",
        NextStep::AddTarget => "请添加一个备份目标",
        NextStep::AddTargetElsewhere => "请添加一个位于别处的备份目标，并写明位置",
        NextStep::AddTargetOnOtherDevice => "请添加一个不连在这台设备上的备份目标",
        NextStep::AddTargetOnOtherDisk => "请在另一块磁盘上添加备份目标",
        NextStep::FillTarget => "区域里的另一个备份目标可以解决这个问题：下次备份会把副本存进去",
        NextStep::ChooseTargets { .. } => "区域里的另一个备份目标可以解决这个问题：请允许该备份源使用它",
        NextStep::AttachChosen { .. } => "请接回该备份源选定的某个备份目标，再重新备份",
        NextStep::RaiseCopies { .. } => "区域里的另一个备份目标可以解决这个问题：请多要求一个副本",
        NextStep::ConfirmKit => "请打印恢复套件，并输入上面的单词加以确认",
        NextStep::PrintKit => "请重新打印恢复套件；单词不变",
        NextStep::DropTarget { .. } => "请接上它；如果它已损毁，请移除它，以便在别处重新制作副本",
        NextStep::InviteHeir { .. } => "请让一台新设备接替丢失的设备",
        NextStep::NameDisk { .. } => "请在另一块磁盘上添加备份目标；如果现有的备份目标已在单独的磁盘上，请写明那块磁盘",
        NextStep::NamePlace { .. } => "如果它在另一栋建筑里，请写明位置；否则把位置写成 site/NAME",
        NextStep::ResumeTarget { .. } => "请让这个备份目标继续接收备份",
        NextStep::AttachTarget { .. } => "请接上该备份目标的磁盘，或恢复它的网络连接",
        NextStep::ReplaceTarget { .. } => "请挂载正确的磁盘；如果磁盘已丢失，请更换备份目标",
        NextStep::Backup => "请立即备份",
        NextStep::MakeCopies => "运行中的守护进程会自动制作这些副本；没有守护进程时，备份一次即可",
        NextStep::StoreAgain => "请重新备份该备份源；运行中的守护进程会自动进行",
        NextStep::FixPaths { .. } => "请允许设备读取这些路径，或者排除它们，然后再备份一次",
        NextStep::FixSource { .. } => "请先排除故障，再重新备份",
        NextStep::LookAtCopies => "读取每个副本的一部分；运行中的守护进程会自动进行",
        NextStep::NameDamage => "请查看涉及哪些备份的哪些文件；最新的备份不受影响",
        NextStep::Restore { .. } => "如果文件已丢失，请把它们恢复到完好的磁盘上，再备份新的位置",
        NextStep::SaveWhatIsLeft { .. } => "请尽量找回该设备；否则请查看丢失了什么，抢救剩余内容，再移除这个备份源",
        NextStep::SaveAllThatIsLeft => "请查看还能读取什么并抢救出来，然后求助于专业的数据恢复服务",
        NextStep::UpgradeZone => "请更新并启动所有设备，然后在其中一台上升级区域",
        NextStep::StartDaemon => "运行守护进程",
        NextStep::InviteNode => "可以增加一台设备或见证设备（--witness）：有三台投票设备时，坏掉一台也能继续工作",
        NextStep::StartNode { .. } => "请启动该设备；如果它坏了，请标记为故障",
        NextStep::StartVoter { .. } => "请启动该设备；如果过半的投票设备已永久丢失，所有者可以让区域不再等待它们",
        NextStep::StartWitness { .. } => "请启动该见证设备；如果它坏了，请移除它并另外邀请一台",
        NextStep::ReplaceNode { .. } => "请用新设备替换它",
        NextStep::Undrain { .. } => "请让该设备重新接受工作，或者让另一台设备读取它的备份源",
        NextStep::ChangeReader { .. } => "请另选一个能读取该备份源的设备，并在那里输入命令",
    }
}
