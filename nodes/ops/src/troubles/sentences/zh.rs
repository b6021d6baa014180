//! Troubles in Chinese. Their details are English texts of the program, and come from the catalog.

use zoneward_actors::services::garage::engine::program::TESTED;
use zoneward_restore::recover::not_back::NotBackKind;
use zoneward_restore::rollback::RollbackPhase;

use crate::terms::day;
use crate::troubles::{Trouble, TroubleArea, TroubleKind};
use crate::units::{bytes, local_time};
use crate::words::rollback::how_on;
use crate::words::zh::{age, cause, next, told};

/// In the order of `Headline`, and then by the level of reliability.
pub const HEADLINES: [&str; 12] = [
    "还没有任何备份",
    "已不再备份任何文件",
    "现在无法进行备份",
    "有些备份现在无法恢复",
    "您的备份需要处理",
    "您的文件是安全的",
    "家中失火会丢失部分文件",
    "损坏一台设备就会丢失文件",
    "损坏一块磁盘会丢失文件，但不包括重要文件",
    "损坏一块磁盘就会丢失重要文件",
    "已有文件丢失，其余的还可以抢救",
    "系统已无法自动修复",
];

pub const UNFINISHED: &str = "灾难恢复尚未完成，因此不会做任何备份";
const MORE_ROOM: &str = "请扩容、永久删除旧备份，或添加其他备份目标";

fn work_held(device: &str, metered: bool, checkpoints: &[u64], targets: &[String]) -> String {
    let mut work = Vec::from_iter(checkpoints.iter().map(|seq| format!("备份 {seq}")));
    work.extend(targets.iter().map(|name| format!("发往 {name} 的副本")));
    work.push("定时备份和检查".into());
    let awaited = if metered { "不按流量计费的网络" } else { "接通电源" };
    format!("{device} 上的工作正在等待{awaited}：{}", work.join("、"))
}

pub fn text(t: &Trouble) -> String {
    let name = t.subject.name();
    let since = local_time(t.since_ms.unwrap_or(0));
    match &t.kind {
        TroubleKind::Level(c) => format!("{}；{}", cause(c), next(&c.next())),
        TroubleKind::TransfersPaused { until_ms } => {
            format!("传输自 {since} 起已暂停：备份、复制和检查将于 {} 自动继续", local_time(*until_ms))
        }
        TroubleKind::WorkHeld { metered, checkpoints, targets } => work_held(name, *metered, checkpoints, targets),
        TroubleKind::PruneCut {} => "有一次清理被中断，它结束之前不会释放任何空间".into(),
        TroubleKind::BackupCut {} => "有一次备份被中断，再次备份即可继续".into(),
        TroubleKind::RecoveryUnfinished {} => format!(
            "{UNFINISHED}：请用 zoneward recover --in-place 把文件放回原处。如果文件已在原处：zoneward recover --finish"
        ),
        TroubleKind::NotBack { part, name } => not_back(*part, name),
        TroubleKind::SecretStale { keepers: 1, .. } => {
            "知道区域密钥的设备已被移除或丢失：下一次备份会生成新密钥".into()
        }
        TroubleKind::SecretStale { holders, keepers } => {
            format!("知道区域密钥的设备已被移除：{keepers} 台设备中 {holders} 台已有新密钥，需要过半")
        }
        TroubleKind::DeviceRemoved { devices } => {
            format!(
                "本设备已被移出区域：{} 不再接受它的密钥；要回到区域，请用一个新建的空文件夹作为 --home 重新加入",
                devices.join("、")
            )
        }
        TroubleKind::ZoneForked { devices, targets } => format!(
            "有设备被还原到了较早的状态，区域因此有两段历史。另一段在 {} 上。在您保留两边的备份之前，不会删除任何数据：zoneward zone reunite",
            [&devices[..], &targets[..]].concat().join("、")
        ),
        TroubleKind::DeviceDoubled { running: true } => {
            format!("有两台机器以 {name} 的身份运行，只有一台得到备份：请关闭复制出的那台，或让它用空的主目录重新加入")
        }
        TroubleKind::DeviceDoubled { running: false } => format!(
            "{name} 已两次被发现是自己的旧副本。如果有两台机器轮流使用这个身份，请让其中一台用空的主目录重新加入"
        ),
        TroubleKind::SideBackups { backups } => {
            format!("本设备在联系不上其他设备时做了 {backups} 次备份：其他设备会自行接收")
        }
        TroubleKind::RosterMissing {} => {
            "所有者签署设备名单之前，任何设备都能让其他设备加入：zoneward node confirm".into()
        }
        TroubleKind::RemovalUnconfirmed { devices } => {
            format!("所有者尚未确认移除 {}：zoneward node confirm", devices.join("、"))
        }
        TroubleKind::WipeUnconfirmed { devices } => {
            format!("抹除 {} 还在等待所有者签名：zoneward node confirm", devices.join("、"))
        }
        TroubleKind::VotersUnconfirmed {} => {
            "所有者尚未确认现在由谁投票，恢复时可能会停下来询问：zoneward node confirm".into()
        }
        TroubleKind::FilesUnsteady { files } => format!("上次备份时有 {files} 个文件在读取过程中发生了变化"),
        TroubleKind::NoRoom { checkpoint } => format!("备份 {checkpoint} 正在等待，因为备份目标已满：{MORE_ROOM}"),
        TroubleKind::RulesWait { checkpoints, unchecked } => format!(
            "保留规则暂时无法遗忘 {checkpoints} 个备份：{}",
            if *unchecked {
                "还没有更新的备份经检查确认完好"
            } else {
                "一次删除这么多数据需要所有者确认"
            }
        ),
        TroubleKind::BackupsPushedOut { .. } => {
            "异常多的新备份挤掉了之前几天的备份；如果不取回，那些备份将被删除".into()
        }
        TroubleKind::DeletingWaits { device, .. } => {
            format!("保留规则和宽限期从 {since} 起一直在等 {device}，旧备份因此不会删除：请把它开机，或者不再等它")
        }
        TroubleKind::StateLarge { bytes: len, limit } => {
            format!("区域自身的记录已有 {}，达到 {} 后备份将无法完成：请永久删除旧备份", bytes(*len), bytes(*limit))
        }
        TroubleKind::HandoversMany {} => {
            "投票权在设备之间转移的次数太多，所有者需要重新签名：zoneward node confirm".into()
        }
        TroubleKind::TokenExpires { label, until_ms, .. } => {
            format!("令牌 {label} 的有效期只到 {}：请给使用它的程序换一个新令牌，或者吊销它", day(*until_ms))
        }
        TroubleKind::PruneWaits { same_place_as: Some(other) } => format!(
            "清理无法把重新打包的数据复制到备份目标 {name}，因为备份目标 {other} 与它位置相同，副本已存放在那里。请用 zoneward target set --domain 给其中一个指定别的位置，或者移除其中一个"
        ),
        TroubleKind::PruneWaits { same_place_as: None } => format!(
            "清理正在等待备份目标 {name}：该目标得到重新打包的数据之后才会释放空间。请连接或恢复该目标；如果它已永久丢失，请将其移除。没有常驻备份目标时，轮换的磁盘必须同时连接"
        ),
        TroubleKind::ReplacedDataKept { devices, .. } if !devices.is_empty() => format!(
            "备份目标 {name} 上有备份可能仍需要的旧数据，而 {} 上的旧版本可能会删除它。请立即更新或停止该设备",
            devices.join("、")
        ),
        TroubleKind::ReplacedDataKept { is_needed: false, .. } => {
            format!(
                "备份目标 {name} 还缺少早先的清理重新打包的数据。得到新数据之前，它会保留旧数据，不释放空间。如果存有新数据的备份目标已丢失，请将其移除，之后即可用旧数据修复备份"
            )
        }
        TroubleKind::ReplacedDataKept { is_needed: true, .. } => {
            format!("有些备份丢失了数据，但备份目标 {name} 上仍有这些数据的旧形式，可以修复")
        }
        TroubleKind::PruneDue { bytes: len, of, .. } => {
            format!("该清理空间了：{} 中约有 {} 属于已遗忘的备份", bytes(*of), bytes(*len))
        }
        TroubleKind::Rollback { checkpoint, phase } => {
            format!("{}：{}", of_rollback(*checkpoint, *phase), told(how_on(*phase)))
        }
        TroubleKind::RollbackUnreadable { why } => format!("无法读取回滚记录：{why}", why = told(why)),
        TroubleKind::RollbackUnreported {} => "本机的回滚已结束，但在通知区域之前被中断，备份仍处于暂停状态".into(),
        TroubleKind::Maintenance { reason, .. } => {
            format!("{name} 正在维护（{reason}），它的备份自 {since} 起暂停", reason = told(reason))
        }
        TroubleKind::ActorWaits { actor, why } => {
            format!("本设备的后台任务（{actor}）稍后会重试：{why}", actor = told(actor), why = told(why))
        }
        TroubleKind::ChoreFails { chore, why } => {
            format!("本设备的例行任务失败（{chore}）：{why}", chore = told(chore), why = told(why))
        }
        TroubleKind::Searching {} => "本设备仍在新地址上寻找其他设备：请先等待 30 秒".into(),
        TroubleKind::UpgradeBlocked { devices } => format!(
            "升级正在等待 {}：请在那里安装并启动本版本。在此之前，旧版本可能清理掉备份仍然需要的数据，\
             也无法用被替换的数据修复备份或删除未被引用的文件。如果设备已永久丢失：zoneward node mark-faulty NAME",
            devices.join("、")
        ),
        TroubleKind::ReleaseOlder { version } => format!("{name} 的版本（{version}）比其他设备旧：请升级"),
        TroubleKind::DiskFailing { disk, label, why, holds, least_bytes } => {
            let holds = if holds.is_empty() { String::new() } else { format!("。其中存有 {}", holds.join("、")) };
            format!(
                "{name} 的磁盘 {disk}（{label}）开始损坏：{}{holds}。请换一块至少 {} 的磁盘",
                told(why),
                bytes(*least_bytes)
            )
        }
        TroubleKind::DisksUnwatched {} => {
            format!("{name} 的磁盘即使开始损坏也不会被发现：查询磁盘需要 smartctl 和 root 权限")
        }
        TroubleKind::StateRepaired { what } => format!("请检查本设备的磁盘：{what}", what = told(what)),
        TroubleKind::ClockWrong { ahead_ms } => {
            let way = if *ahead_ms > 0 { "快" } else { "慢" };
            format!("{name} 的时钟比区域时间{way} {}：请校准", age(ahead_ms.unsigned_abs()))
        }
        TroubleKind::DatesAhead { ahead_ms } => {
            format!("区域的日期比本机时钟快 {}，下次变更时会纠正。若时钟有误，请先校准", age(*ahead_ms))
        }
        TroubleKind::TargetUnusable { why } => format!("本机无法使用备份目标 {name}：{why}", why = told(why)),
        TroubleKind::TargetRolledBack { showed } => {
            format!("备份目标 {name} 被回退或丢失了数据（{since}：{showed}）", showed = told(showed))
        }
        TroubleKind::TargetArchived { sectors } => {
            format!("备份目标 {name} 的存储服务已把 {sectors} 个扇区的唯一副本转入归档：请在那里解冻，并删除归档规则")
        }
        TroubleKind::PortTaken { option, address } => {
            format!("守护进程无法使用 {address}（--{option}），备份照常进行：请腾出该端口或另设地址，再重启守护进程")
        }
        TroubleKind::TargetMended { files } => format!(
            "备份目标 {name} 的磁盘损坏了 {files} 个文件。Zoneward 已将其修复，但磁盘可能快坏了：请完整检查一遍，并在另一块磁盘上保留副本"
        ),
        TroubleKind::TargetServerOlder {} => {
            format!("备份目标 {name} 收不到新的备份，因为其服务器的版本低于 0.5.0：请升级该服务器上的 zoneward")
        }
        TroubleKind::TargetLeaving { sectors: 0 } => format!("备份目标 {name} 已迁空，可以移除"),
        TroubleKind::TargetLeaving { sectors } => format!("备份目标 {name} 正在迁空：还剩 {sectors} 个扇区"),
        TroubleKind::TargetExpires { until_ms, days, paid } => {
            let advice = if *paid { "请续费并更新日期" } else { "请向运营者索取新令牌" };
            format!("备份目标 {name} {}于 {} 到期：{advice}", if *days < 0 { "已" } else { "将" }, day(*until_ms))
        }
        TroubleKind::TargetFull { free_bytes: 0, .. } => format!("备份目标 {name} 已满：{MORE_ROOM}"),
        TroubleKind::TargetFull { free_bytes, days } => {
            format!("备份目标 {name} 还剩 {}，照此速度约 {days} 天后写满：{MORE_ROOM}", bytes(*free_bytes))
        }
        TroubleKind::BackupLate { age_ms, schedule, .. } => {
            format!("{name} 已有 {}没有备份，计划 {schedule} 至少错过了两次", age(*age_ms))
        }
        TroubleKind::SourceLate { late_ms, off, .. } => {
            let why = off.as_ref().map(|device| format!("：{device} 没有开机")).unwrap_or_default();
            format!("{name} 的备份已经晚了 {}{why}", age(*late_ms))
        }
        TroubleKind::SourceUnfed { age_ms, .. } => {
            format!("{name} 已经 {} 没有新内容了：请检查应当向它发送文件的手机或程序", age(*age_ms))
        }
        TroubleKind::BacklogGrows { bytes: len, before } => {
            format!("尚未备份的数据每天都在增加：现在是 {}，三天前是 {}", bytes(*len), bytes(*before))
        }
        TroubleKind::Backlog { bytes: len, files, age_ms, .. } => {
            format!("{name} 有 {files} 个文件共 {} 新数据尚未备份，上次备份在 {}前", bytes(*len), age(*age_ms))
        }
        TroubleKind::SourcePassed { node, why } => {
            format!("上次备份时 {node} 无法读取 {name}，已由其他设备代为读取：{why}", why = told(why))
        }
        TroubleKind::CommandFailed { path, .. } if path.starts_with("docker://") => {
            format!("上次备份 {name} 之后，有容器未能重新启动，或命令执行失败")
        }
        TroubleKind::CommandFailed { .. } => format!("上次备份 {name} 之后，命令执行失败或快照未能删除"),
        TroubleKind::FileStuck { file, bytes: len, tries, .. } => {
            format!(
                "{name} 的 {file}（{}）已开始传输 {tries} 次，始终没有传完：请让那台电脑在一次备份期间保持唤醒，或排除该文件",
                bytes(*len)
            )
        }
        TroubleKind::SourceEmpty { excluded: 0, .. } => {
            format!("{name} 的上一次备份中没有任何文件：请检查它的路径，以及磁盘是否已挂载")
        }
        TroubleKind::SourceEmpty { .. } => {
            format!("{name} 的上一次备份中没有任何文件，因为它的设置排除了全部内容：请检查它的匹配模式")
        }
        TroubleKind::SourceUnscheduled { .. } => format!("没有计划会备份 {name}，而它的上一次备份已超过两天"),
        TroubleKind::MountUnsaved { mount, .. } => {
            format!("{name} 会写入 {mount}，但该路径没有备份：请把它添加为备份源，或将它排除")
        }
        TroubleKind::UnrestrictedCopies { outer, first, last, readable } => {
            let exposure =
                if *readable { "每台设备都能读取" } else { "存放在它没有选择的备份目标上" };
            format!(
                "{outer} 的第 {first} 至 {last} 号备份可能含有 {name} 的副本，{exposure}：若要移除，请遗忘这些备份并清理"
            )
        }
        TroubleKind::PatternsWide { .. } => {
            format!("{name} 仍在使用旧版本的匹配模式，便笺、邮件和游戏存档也被排除了：请替换这些模式")
        }
        TroubleKind::LoadCut { databases, .. } => {
            format!("向 {name} 的载入被中断，{} 只载入了一部分：请删除，然后重新载入", databases.join("、"))
        }
        TroubleKind::LogUnsafe { .. } => {
            format!("{name} 的日志重放后可能得到不同的数据：请以 binlog_format=ROW 重启其服务器")
        }
        TroubleKind::DrillFailed { checkpoint, why, .. } => {
            format!("备份 {checkpoint} 中 {name} 的演练失败：{}", told(why))
        }
        TroubleKind::DrillNotRun { why, .. } => format!("{name} 的演练未能进行：{}", told(why)),
        TroubleKind::DrillLate { schedule, .. } => format!("计划 {schedule} 已两次到期，但 {name} 仍未演练"),
        TroubleKind::MirrorBehind { path, why } => format!("镜像 {path} 还没有 {name} 的最新备份：{}", told(why)),
        TroubleKind::MomentsNeedDaemon {} => format!("{name} 已启用持续保护，但本设备没有运行守护进程来记录它的更改"),
        TroubleKind::SourceUnfollowed { off: Some(device), .. } => {
            format!("{device} 已关机或不在线，因此无法得知 {name} 的新时刻")
        }
        TroubleKind::SourceUnfollowed { .. } => format!("目前没有设备在记录 {name} 的更改"),
        TroubleKind::MomentsStopped { why, .. } => format!("{name} 的更改没有被记录：{}", told(why)),
        TroubleKind::MomentsUnsent { why } => {
            let why = why.as_ref().map(|why| format!("：{}", told(why))).unwrap_or_default();
            format!("{name} 自 {since} 以来的更改还没有存到任何备份目标{why}")
        }
        TroubleKind::SourcePolled { why, .. } => format!("{name} 无法实时监视，改为每分钟扫描一次：{}", told(why)),
        TroubleKind::ChangesMissed { changes, .. } => {
            format!("{name} 中有 {changes} 处更改是事后扫描才发现的，因此部分时刻的内容偏旧")
        }
        TroubleKind::FilesLate { files, .. } => format!("{name} 的最新时刻缺少 {files} 个文件的最近更改"),
        TroubleKind::TakeoverWaits { path } => format!("最新的文件可疑，因此镜像 {path} 在等您来接管"),
        TroubleKind::MirrorApart { path } => format!("另一台设备已接管 {path}，其中可能有尚未备份的内容"),
        TroubleKind::MirrorPutAside { path, aside } => {
            format!("{path} 中有文件不在任何备份里，已被移到一旁：请从 {aside} 取回需要的内容")
        }
        TroubleKind::StoreObjectsLost { objects } => {
            format!(
                "自有存储的任何设备上都没有这些对象的完整内容：{}。请从备份恢复；备份中没有的，请删除",
                objects.join("、")
            )
        }
        TroubleKind::BucketEmptied { bucket, objects } => {
            format!("自有存储重新创建了存储桶 {bucket}，其中原有 {objects} 个对象：请从备份恢复")
        }
        TroubleKind::StoreLacksDisks { devices } => format!("自有存储还需要 {devices} 台设备各添加一块磁盘"),
        TroubleKind::StoreFull { path: None } => "自有存储已满，不再接收新内容：请删除对象，或添加磁盘".into(),
        TroubleKind::StoreFull { path: Some(path) } => {
            format!("{name} 上 {path} 的剩余空间已低于保留量，自有存储不再接收新内容：请腾出空间，或添加磁盘")
        }
        TroubleKind::StoreDiskMissing { path, least_bytes } => {
            format!(
                "{name} 上自有存储的磁盘 {path} 不在：请挂载它。如果它已损坏，新磁盘至少需要 {}",
                bytes(*least_bytes)
            )
        }
        TroubleKind::StoreDeviceSilent {} => {
            format!("{name} 存有自有存储的副本，但没有应答：请开机；如果它已损坏，请更换")
        }
        TroubleKind::StoreEngineFails { why } => format!("自有存储在 {name} 上无法工作：{}", told(why)),
        TroubleKind::StoreEngineApart { port } => {
            format!("自有存储的其他设备连不上 {name}：请在它的防火墙中放行 TCP 端口 {port}")
        }
        TroubleKind::GarageUnfit { found: None, tested } => {
            format!("自有存储需要 {name} 上装有 garage 程序。经过测试的是 {tested} 版")
        }
        TroubleKind::GarageUnfit { found: Some(found), tested } => {
            format!("{name} 上的 garage 是 {found} 版，不予使用：只有 {tested} 版经过测试")
        }
        TroubleKind::StoreCopyIncomplete { blocks } => {
            format!("{name} 上自有存储的副本缺少 {blocks} 个数据块。只要其他设备在线、它的磁盘正常，就会自动补齐")
        }
        TroubleKind::StoreUnchecked {} => "正在核实自有存储的副本，核实完毕才会计入".into(),
        TroubleKind::StoreFewCopies { copies } => {
            format!("自有存储的每个对象只有 {copies} 份副本，任何一台设备故障都会使它无法写入")
        }
        TroubleKind::StoreEmpty {} => "自有存储还没有存储桶".into(),
        TroubleKind::BucketUnsaved { bucket } => format!("自有存储的存储桶 {bucket} 不属于任何备份源"),
        TroubleKind::ProgramFailed { path, why } => format!("使用 {path} 的程序无法工作：{}", told(why)),
        TroubleKind::DatabaseInFolder { folder, .. } => {
            format!("{name} 中有正在运行的数据库的文件，其副本可能无法启动：{folder}。该数据库需要单独的备份源")
        }
        TroubleKind::DatabaseUncovered { from, .. } => format!("位于 {from} 的数据库服务器不在任何备份源中"),
        TroubleKind::MachineUncovered { source } => format!("虚拟机 {source} 不在任何备份源中"),
        TroubleKind::ProjectUncovered { source } => format!("Compose 项目 {source} 不在任何备份源中"),
        TroubleKind::SuddenChange { files, of, ruined: true, .. } => {
            format!(
                "{name} 的 {of} 个文件里有 {files} 个看起来已被毁坏，像是勒索软件所为。在您答复之前，它们完好的版本会一直保留"
            )
        }
        TroubleKind::MaybeOlder { checkpoint, .. } => {
            format!(
                "{name} 未经恢复就到了新设备上，所以备份 {checkpoint} 里可能是较旧的副本。在您答复之前，先前的备份会一直保留"
            )
        }
        TroubleKind::SuddenChange { checkpoint, files, .. } if crate::words::holds::is_measured_in_percent(name) => {
            format!(
                "在备份 {checkpoint} 中，{name} 有 {files}% 的数据同时改变或消失：是您本人操作的吗？\
             之前的数据至少保留 30 天，除非所有者将其删除"
            )
        }
        TroubleKind::SuddenChange { checkpoint, files, of, .. } => format!(
            "在备份 {checkpoint} 中，{name} 的 {of} 个文件里有 {files} 个同时改变或消失：是您本人操作的吗？\
             之前的文件至少保留 30 天，除非所有者将其删除"
        ),
        TroubleKind::KitInHome { path } => format!("恢复套件仍在本机（{path}）：请打印并存放到别处，然后删除文件"),
        TroubleKind::KitUnproved {} => {
            "密钥生成或更改后，还没有在本机验证过恢复套件：请输入套件上的 24 个恢复单词".into()
        }
        TroubleKind::KitOutdated {} => "生成恢复套件之后备份目标有变化：请重新打印".into(),
        TroubleKind::NoticeUndelivered { channel } => format!("通知无法通过渠道 {channel} 送达"),
        TroubleKind::ChannelsUnreadable { why } => format!("本机无法发送通知：{why}", why = told(why)),
        TroubleKind::BackupFailed { code } => format!("上次备份失败（ZW-{code}）"),
        TroubleKind::AccountSilent { account, age_ms } => format!(
            "账户 {account} 已有 {}没有存入任何数据：请询问其所有者备份是否仍在运行。删除它的令牌即可停止这些通知",
            age(*age_ms)
        ),
        TroubleKind::NobodyTold {} => "备份需要处理时，没有人会收到通知".into(),
        TroubleKind::ZoneUnopened { code, why } => format!("无法打开区域（ZW-{code}）：{why}", why = told(why)),
        TroubleKind::NoService { .. } => {
            "没有 systemd 单元在开机时启动本区域的备份。如果尚未安装该单元，请看 docs/install.md".into()
        }
        TroubleKind::ServiceStopped { unit, .. } => format!("{unit} 已启用，但守护进程没有运行"),
        TroubleKind::DaemonSilent { .. } => "守护进程没有响应，可能不会进行备份：请重启它".into(),
        TroubleKind::ServiceNeedsLogin { unit } => format!("{unit} 只在您登录期间运行"),
        TroubleKind::PortShared { port, other_home, .. } => {
            format!("{other_home} 的服务也要用 UDP 端口 {port}，只有一个能用上：请用 ZONEWARD_LISTEN 换端口")
        }
        TroubleKind::DaemonDiffers { version, .. } => format!("守护进程的版本（{version}）与本程序不同：请重启它"),
        TroubleKind::NoSchedule { .. } => "没有生效的计划，备份不会自动开始".into(),
        TroubleKind::NobodyHeard { port } => {
            format!("其他设备都没有应答。如果它们在运行，可能是防火墙拦截了 UDP 端口 {port}")
        }
        TroubleKind::AddressForeign { address } => format!(
            "告知其他设备的地址 {address} 不是本机在其网络中的地址。\
             若没有路由器转发，请修改 --address 或 ZONEWARD_ADDRESS"
        ),
        TroubleKind::TargetFails { why, .. } => format!("备份目标 {name} 未通过读写测试：{why}", why = told(why)),
        TroubleKind::SourceUnopened { why, .. } => format!("无法打开 {name}：{why}", why = told(why)),
        TroubleKind::SnapshotToolMissing { tool, .. } => format!("无法为 {name} 创建快照：没有安装 {tool}"),
        TroubleKind::SnapshotNeedsRoot { .. } => {
            format!("为 {name} 创建快照通常需要 root：请以 root 运行 Zoneward，或关闭快照")
        }
        TroubleKind::HomeFull { free_bytes, largest, .. } => format!(
            "主目录所在磁盘只剩 {}：请腾出空间。主目录中最大的是：{}",
            bytes(*free_bytes),
            super::sizes(largest)
        ),
        TroubleKind::HomeOpen { path } => format!("本机的其他用户可以访问 {path}"),
        TroubleKind::HomeUnfit { file_system } => {
            format!("主目录位于 {file_system}，权限、锁或同步可能不可靠：请停止守护进程，把它移到本地 Linux 磁盘")
        }
        TroubleKind::HomeUnchecked { why } => format!("无法检查主目录，请检查磁盘和权限：{why}", why = told(why)),
    }
}

pub fn of_rollback(checkpoint: u64, phase: RollbackPhase) -> String {
    let state = match phase {
        RollbackPhase::Staging | RollbackPhase::Swapping => "尚未完成，备份已暂停",
        RollbackPhase::Swapped => "已完成，被替换的文件仍保留着",
        RollbackPhase::Undoing => "正在撤销，备份已暂停",
        RollbackPhase::Undone => "已撤销，恢复出的文件仍保留着",
        RollbackPhase::Releasing => "已结束，正在删除保留的文件",
    };
    format!("到备份 {checkpoint} 的回滚{state}")
}

fn not_back(part: NotBackKind, name: &str) -> String {
    match part {
        NotBackKind::People => format!("原先在 {name} 上登录的人还不能登录"),
        NotBackKind::Folder => format!("{name} 的文件尚未找回"),
        NotBackKind::Consent => format!("在您再次同意之前，{name} 不会有新的备份"),
        NotBackKind::NewConsent => format!("{name} 不会有新的备份：它的新设备尚未允许"),
        NotBackKind::UnsignedSource => format!("{name} 尚未找回，丢失的设备也没有为它签名。只有在您认得它时才允许"),
        NotBackKind::UnsignedMirror => format!("丢失的设备没有为 {name} 中的镜像签名。只有在您认得它时才添加"),
        NotBackKind::UnsignedStoreDisk => format!("丢失的设备没有为 {name} 中的存储磁盘签名。只有在您认得它时才添加"),
        NotBackKind::Project => format!("应用 {name} 尚未找回"),
        NotBackKind::Database => format!("数据库 {name} 尚未找回"),
        NotBackKind::Machine | NotBackKind::QemuMachine => format!("虚拟机 {name} 尚未找回"),
        NotBackKind::StoreDisk => format!("存储还没有接替 {name} 的磁盘"),
        NotBackKind::Bucket => format!("{name} 的对象尚未找回"),
        NotBackKind::Program => format!("带镜像的文件夹 {name} 的程序尚未重新设置"),
        NotBackKind::Mirror => format!("{name} 中的镜像尚未找回"),
        NotBackKind::Disk => format!("已备份的磁盘 {name} 还没有写到任何磁盘或虚拟机上"),
        NotBackKind::Ruined => format!("找回的 {name} 中有文件看起来已被毁坏，像是勒索软件所为"),
        NotBackKind::Stream => format!("已备份的输出 {name} 尚未找回"),
        NotBackKind::Takeover => format!("正本文件夹已丢失，它的镜像 {name} 尚未接管"),
        NotBackKind::Device => format!("设备 {name} 尚未找回，它原有的文件夹、镜像和人员也是如此"),
        NotBackKind::Target => format!("备份目标 {name} 没有响应。请接上它；如果它已损毁，请移除它"),
    }
}

pub fn well(area: TroubleArea, name: &str) -> String {
    match area {
        TroubleArea::Zone => "没有发现缺失或损坏的副本".into(),
        TroubleArea::Service => "服务会在开机时启动，备份已有计划".into(),
        TroubleArea::Devices => "所有设备都有应答".into(),
        TroubleArea::Clock => "各设备的时钟一致".into(),
        TroubleArea::Target => format!("备份目标 {name} 通过了测试"),
        TroubleArea::Source => format!("{name} 已有备份"),
        TroubleArea::Store => format!("自有存储的副本均已核实，使用 Garage {TESTED}"),
        TroubleArea::Home => "主目录位于本地磁盘，空间充足，其他用户无法访问".into(),
        TroubleArea::Notices => "出现问题时有人会收到通知".into(),
        TroubleArea::Kit => "恢复套件不在主目录中".into(),
    }
}
