//! The commands that mend a trouble, or that show more where no command can mend it.

use zoneward_consensus::alarms::THAT_WAS_ME;
use zoneward_consensus::levels::DAY_MS;
use zoneward_consensus::limits::TOKEN_MS_MAX;
use zoneward_consensus::model::TokenScope;
use zoneward_restore::rollback::RollbackPhase;
use zoneward_sources::remote::WINDOWS_CACHES;

use super::{Trouble, TroubleKind};
use crate::errors::typed;
use crate::homes::{OWN, SERVICE};
use crate::patterns::escaped;
use crate::room_advice::{FORGET_NOW, prune_command};
use crate::words::holds;

fn systemctl(user: bool, verb: &str, unit: &str) -> String {
    format!("{} {verb} {}", if user { "systemctl --user" } else { "sudo systemctl" }, typed(unit))
}

/// Changes the settings of the system's service.
const EDIT_SETTINGS: &str = "sudoedit /etc/default/zoneward && sudo systemctl restart zoneward";

/// Puts a link to a home where the shipped unit looks. It fails if another zone is there.
fn link_home(user: bool, home: &str) -> String {
    let home = typed(home);
    if user { format!("ln -sT {home} ~/{OWN}") } else { format!("sudo rmdir {SERVICE}; sudo ln -sT {home} {SERVICE}") }
}

impl Trouble {
    /// The commands, the most likely first. Words in capitals are for the reader to fill in.
    pub fn commands(&self) -> Vec<String> {
        let name = typed(self.subject.name());
        let sudo = if crate::advice::needs_sudo() { "sudo " } else { "" };
        let one = match &self.kind {
            TroubleKind::Level(cause) => return crate::words::next::commands(&cause.next()),
            TroubleKind::TargetFull { .. } | TroubleKind::NoRoom { .. } => {
                return vec![format!("{FORGET_NOW} && {}", prune_command(true)), "zoneward target add URL".into()];
            }
            TroubleKind::RulesWait { unchecked: true, .. } => holds::CHECK.into(),
            TroubleKind::RulesWait { .. } => holds::CONFIRM.into(),
            TroubleKind::BackupsPushedOut { checkpoints } => {
                format!("zoneward undelete {}", Vec::from_iter(checkpoints.iter().map(u64::to_string)).join(" "))
            }
            TroubleKind::UpgradeBlocked { .. } => "zoneward node ls".into(),
            TroubleKind::DeletingWaits { device, .. } => {
                format!("zoneward node excuse {}", typed(device))
            }
            TroubleKind::StateLarge { .. } => format!("{FORGET_NOW} && {}", prune_command(true)),
            TroubleKind::TokenExpires { id, label, scopes, life_days, .. } => {
                let known = TokenScope::ALL.into_iter().filter(|scope| scopes.iter().any(|name| name == scope.name()));
                let scopes = String::from_iter(known.flat_map(|scope| [" --scope ", scope.name()]));
                let days = (*life_days).clamp(1, TOKEN_MS_MAX / DAY_MS);
                return vec![
                    format!("zoneward token create --label={}{scopes} --days {days}", typed(label)),
                    format!("zoneward token revoke {}", typed(id)),
                ];
            }
            TroubleKind::TransfersPaused { .. } => "zoneward resume".into(),
            TroubleKind::WorkHeld { metered: true, .. } => "zoneward schedule conditions --metered run".into(),
            TroubleKind::WorkHeld { .. } => "zoneward schedule conditions --battery run".into(),
            TroubleKind::ReplacedDataKept { is_needed: true, .. } => "zoneward check --with-owner-key".into(),
            TroubleKind::PruneCut {} => prune_command(false).into(),
            TroubleKind::PruneDue { needs_owner, .. } => prune_command(*needs_owner).into(),
            TroubleKind::TargetFails { has_credentials: true, .. } => {
                return vec![
                    format!("zoneward target test {name}"),
                    format!("zoneward target credentials {name} --credentials-file FILE"),
                ];
            }
            TroubleKind::RecoveryUnfinished {} => {
                return vec!["zoneward recover --in-place".into(), "zoneward recover --finish".into()];
            }
            TroubleKind::NotBack { part, name } => super::not_back::command(*part, name),
            // Their sentences say what to do.
            TroubleKind::ZoneUnopened { .. }
            | TroubleKind::HomeUnchecked { .. }
            | TroubleKind::PruneWaits { .. }
            | TroubleKind::ReplacedDataKept { .. } => return Vec::new(),
            TroubleKind::BackupCut {} | TroubleKind::BackupFailed { .. } | TroubleKind::FilesUnsteady { .. } => {
                "zoneward backup".into()
            }
            TroubleKind::SecretStale { keepers: 1, .. } => "zoneward backup".into(),
            TroubleKind::SecretStale { .. } | TroubleKind::ReleaseOlder { .. } => "zoneward node ls".into(),
            TroubleKind::ZoneForked { .. } => "zoneward zone reunite".into(),
            TroubleKind::DeviceDoubled { .. } => "zoneward node invite".into(),
            TroubleKind::SideBackups { .. } => "zoneward checkpoints".into(),
            TroubleKind::DeviceRemoved { .. } => "zoneward --home DIR join CODE".into(),
            TroubleKind::RosterMissing {}
            | TroubleKind::RemovalUnconfirmed { .. }
            | TroubleKind::WipeUnconfirmed { .. }
            | TroubleKind::HandoversMany {}
            | TroubleKind::VotersUnconfirmed {} => "zoneward node confirm".into(),
            TroubleKind::Rollback { phase: RollbackPhase::Staging | RollbackPhase::Swapping, .. } => {
                "zoneward rollback --apply".into()
            }
            TroubleKind::Rollback { phase: RollbackPhase::Undoing, .. } => "zoneward rollback --undo".into(),
            TroubleKind::Rollback { .. } => "zoneward rollback --release".into(),
            TroubleKind::RollbackUnreadable { .. }
            | TroubleKind::RollbackUnreported {}
            | TroubleKind::Maintenance { .. } => "zoneward rollback".into(),
            TroubleKind::ActorWaits { .. } | TroubleKind::ChoreFails { .. } => {
                format!("{sudo}journalctl -e -t zoneward")
            }
            TroubleKind::SourcePassed { .. } => "zoneward doctor".into(),
            TroubleKind::BacklogGrows { .. } => "zoneward top".into(),
            TroubleKind::Searching {} => "zoneward status".into(),
            TroubleKind::DiskFailing { disk, .. } => format!("sudo smartctl -a {}", typed(disk)),
            TroubleKind::DisksUnwatched {} => "sudo apt install smartmontools".into(),
            TroubleKind::StateRepaired { .. } => "sudo smartctl -H DISK".into(),
            TroubleKind::ClockWrong { .. } | TroubleKind::DatesAhead { .. } => "sudo timedatectl set-ntp true".into(),
            TroubleKind::TargetUnusable { .. } | TroubleKind::TargetFails { .. } => {
                format!("zoneward target test {name}")
            }
            TroubleKind::TargetRolledBack { .. } | TroubleKind::TargetArchived { .. } => "zoneward check".into(),
            TroubleKind::TargetMended { .. } => "zoneward check --read-data".into(),
            TroubleKind::PortTaken { address, .. } => {
                format!("ss -tulpn sport = :{}", address.rsplit(':').next().unwrap_or_default())
            }
            TroubleKind::TargetLeaving { sectors: 0 } => format!("zoneward target remove {name}"),
            TroubleKind::TargetLeaving { .. } | TroubleKind::TargetServerOlder {} => "zoneward target ls".into(),
            TroubleKind::TargetExpires { paid: true, .. } => format!("zoneward target set {name} --paid-until DATE"),
            TroubleKind::TargetExpires { .. } => format!("zoneward target credentials {name} --credentials-file FILE"),
            TroubleKind::BackupLate { path, .. }
            | TroubleKind::SourceLate { path, .. }
            | TroubleKind::Backlog { path, .. }
            | TroubleKind::SourceUnfollowed { path, .. }
            | TroubleKind::MomentsStopped { path, .. }
            | TroubleKind::FilesLate { path, .. }
            | TroubleKind::CommandFailed { path, .. }
            | TroubleKind::SourceUnfed { path, .. }
            | TroubleKind::LogUnsafe { path }
            | TroubleKind::LoadCut { path, .. }
            | TroubleKind::SourceUnopened { path, .. } => format!("zoneward backup {}", typed(path)),
            TroubleKind::DrillFailed { path, .. } | TroubleKind::DrillLate { path, .. } => {
                format!("zoneward check --drill {}", typed(path))
            }
            TroubleKind::FileStuck { path, file, .. } => {
                let path = typed(path);
                let pattern = typed(&format!("**/{}", escaped(file)));
                return vec![
                    format!("zoneward backup {path}"),
                    format!("zoneward source set {path} --also-exclude {pattern}"),
                ];
            }
            TroubleKind::SourceEmpty { path, .. } => {
                let path = typed(path);
                return vec![format!("zoneward backup -n {path}"), format!("zoneward source remove {path}")];
            }
            TroubleKind::SourceUnscheduled { path, schedule, paused, .. } => {
                let path = typed(path);
                let settings =
                    if *paused { "--resume".to_owned() } else { format!("--cron '0 3 * * *' --source {path}") };
                return vec![
                    format!("zoneward schedule set {} {settings}", typed(schedule)),
                    format!("zoneward backup {path}"),
                ];
            }
            TroubleKind::MountUnsaved { path, mount } => {
                return vec![
                    format!("zoneward source add {}", typed(mount)),
                    format!("zoneward source set {} --also-exclude {}", typed(path), typed(&escaped(mount))),
                ];
            }
            // Whether to delete backups is the owner's decision.
            TroubleKind::UnrestrictedCopies { .. } => "zoneward checkpoints".into(),
            TroubleKind::PatternsWide { path, patterns } => {
                let mut words = vec![format!("zoneward source set {}", typed(path))];
                words.extend(patterns.iter().map(|old| format!("--no-exclude {}", typed(old))));
                words.extend(WINDOWS_CACHES.map(|new| format!("--also-exclude {}", typed(new))));
                words.join(" ")
            }
            TroubleKind::DrillNotRun { path, .. } => {
                let path = typed(path);
                return vec![
                    format!("zoneward check --drill {path}"),
                    format!("zoneward source set {path} --auto-drill=no"),
                ];
            }
            TroubleKind::MirrorBehind { path, .. } => format!("zoneward mirror update {}", typed(path)),
            TroubleKind::TakeoverWaits { path } => format!("zoneward mirror takeover {}", typed(path)),
            TroubleKind::MirrorApart { path } => format!("zoneward mirror rejoin {}", typed(path)),
            TroubleKind::MomentsNeedDaemon {} => "zoneward up".into(),
            TroubleKind::MomentsUnsent { .. } => "zoneward target ls".into(),
            TroubleKind::SourcePolled { path, .. } | TroubleKind::ChangesMissed { path, .. } => {
                format!("zoneward versions {}", typed(path))
            }
            TroubleKind::MirrorPutAside { path, aside } => {
                let path = typed(path);
                let aside = typed(aside);
                return vec![
                    format!("{sudo}ls -lR {aside}"),
                    format!("{sudo}rm -rI {aside} && zoneward mirror update {path}"),
                ];
            }
            TroubleKind::StoreObjectsLost { objects } => {
                let names: Vec<_> = objects.iter().map(|name| typed(name)).collect();
                format!("zoneward restore latest {} --in-place --overwrite always", names.join(" "))
            }
            TroubleKind::BucketEmptied { bucket, .. } => {
                format!("zoneward restore latest {} --in-place", typed(&format!("dfs://{bucket}")))
            }
            TroubleKind::StoreLacksDisks { .. } | TroubleKind::StoreFull { .. } => {
                "zoneward store disk add DIR --size SIZE".into()
            }
            TroubleKind::StoreDiskMissing { path, .. } => {
                format!("zoneward store disk replace {} DIR --apply", typed(path))
            }
            TroubleKind::StoreDeviceSilent {} => format!("zoneward node replace {name} NEW"),
            TroubleKind::StoreEngineFails { .. } | TroubleKind::StoreEngineApart { .. } => "zoneward store ls".into(),
            TroubleKind::GarageUnfit { tested, .. } => format!(
                "sudo micromamba create -y -p /opt/garage -c conda-forge garage={} && sudo ln -sf /opt/garage/bin/garage /usr/local/bin/",
                typed(tested)
            ),
            TroubleKind::StoreCopyIncomplete { .. } | TroubleKind::StoreUnchecked {} => "zoneward store ls".into(),
            TroubleKind::StoreFewCopies { .. } => "zoneward store set --copies 3".into(),
            TroubleKind::StoreEmpty {} => "zoneward store bucket add NAME --credentials-file FILE".into(),
            TroubleKind::BucketUnsaved { bucket } => {
                format!("zoneward source add {}", typed(&format!("dfs://{bucket}")))
            }
            TroubleKind::ProgramFailed { .. } => "zoneward mirror ls".into(),
            TroubleKind::DatabaseInFolder { source, from, .. } | TroubleKind::DatabaseUncovered { source, from } => {
                format!("zoneward source add {} --from {}", typed(source), typed(from))
            }
            TroubleKind::ProjectUncovered { source } | TroubleKind::MachineUncovered { source } => {
                format!("zoneward source add {}", typed(source))
            }
            TroubleKind::SuddenChange { ruined: true, .. } => {
                return vec![format!("zoneward undo {name}"), format!("zoneward undo {name} --that-was-me")];
            }
            TroubleKind::SuddenChange { checkpoint, before, .. } | TroubleKind::MaybeOlder { checkpoint, before } => {
                let look = match before {
                    Some(before) => format!("zoneward diff {before} {checkpoint}"),
                    None => format!("zoneward ls {checkpoint}"),
                };
                return vec![look, format!("zoneward tag {checkpoint} --add {THAT_WAS_ME}")];
            }
            // No plain `rm`: the file may be the only place where the words are.
            TroubleKind::KitInHome { path } if crate::advice::needs_sudo() => {
                return vec![
                    format!("sudo install -m 600 -o \"$USER\" {} ~/recovery-kit.html", typed(path)),
                    "xdg-open ~/recovery-kit.html".into(),
                    format!("sudo rm -i {} ~/recovery-kit.html", typed(path)),
                ];
            }
            TroubleKind::KitInHome { path } => format!("xdg-open {}", typed(path)),
            TroubleKind::KitUnproved {} | TroubleKind::KitOutdated {} => {
                "zoneward key show-recovery --same-words".into()
            }
            TroubleKind::NoService { user, elsewhere: None } => systemctl(*user, "enable --now", "zoneward"),
            TroubleKind::NoService { user, elsewhere: Some(home) } => {
                format!("{} && {}", link_home(*user, home), systemctl(*user, "enable --now", "zoneward"))
            }
            TroubleKind::NoticeUndelivered { channel } => format!("zoneward notify test {}", typed(channel)),
            TroubleKind::ChannelsUnreadable { .. } => "zoneward notify ls".into(),
            TroubleKind::AccountSilent { .. } => "zoneward target token ls --data DIR".into(),
            TroubleKind::NobodyTold {} => "zoneward notify add mail ADDRESS --server HOST --user USER".into(),
            TroubleKind::ServiceStopped { unit, user } => systemctl(*user, "restart", unit),
            TroubleKind::ServiceNeedsLogin { .. } => "loginctl enable-linger".into(),
            TroubleKind::PortShared { unit, user: false, .. } if unit == "zoneward.service" => EDIT_SETTINGS.into(),
            TroubleKind::PortShared { unit, user, .. } => systemctl(*user, "edit", unit),
            TroubleKind::DaemonDiffers { user, .. } => systemctl(*user, "restart", "zoneward"),
            TroubleKind::DaemonSilent { unit: Some(unit), user, .. } => systemctl(*user, "restart", unit),
            TroubleKind::DaemonSilent { unit: None, pid, .. } => {
                let pid = pid.map_or_else(|| "PID".to_owned(), |pid| pid.to_string());
                return vec![format!("{sudo}kill -KILL {pid}"), "zoneward up".into()];
            }
            TroubleKind::NoSchedule { schedule } => format!("zoneward schedule set {} --resume", typed(schedule)),
            TroubleKind::NobodyHeard { port } => format!("sudo ufw allow {port}/udp"),
            TroubleKind::AddressForeign { .. } => {
                return vec![EDIT_SETTINGS.into(), "zoneward up --address HOST:PORT".into()];
            }
            TroubleKind::SnapshotToolMissing { package, .. } => format!("sudo apt install {package}"),
            TroubleKind::SnapshotNeedsRoot { path } => format!("zoneward source set {} --snapshot off", typed(path)),
            TroubleKind::HomeFull { path, .. } => format!("{sudo}df -h {}", typed(path)),
            TroubleKind::HomeOpen { path } => format!("{sudo}chmod 700 {}", typed(path)),
            TroubleKind::HomeUnfit { .. } => "zoneward --home DIR up".into(),
        };
        vec![one]
    }
}
