//! Troubles in English.

use zoneward_actors::services::garage::engine::program::TESTED;
use zoneward_restore::recover::not_back::NotBackKind;
use zoneward_restore::rollback::RollbackPhase;

use crate::errors::typed;
use crate::terms::day;
use crate::troubles::{Trouble, TroubleArea, TroubleKind};
use crate::units::{bytes, local_time, plural};
use crate::words::en::{age, cause, next};
use crate::words::{holds, rollback};

/// In the order of `Headline`, and then by the level of reliability.
pub const HEADLINES: [&str; 12] = [
    "Nothing is backed up yet",
    "Nothing is backed up any more",
    "No backup can be taken now",
    "Some backups cannot be restored now",
    "Your backups need attention",
    "Your files are safe",
    "A fire in the house would lose some files",
    "One broken device would lose files",
    "One broken disk would lose files, none of them important",
    "One broken disk would lose important files",
    "Some files are lost. The rest can be saved",
    "Zoneward cannot repair this zone by itself",
];

pub const UNFINISHED: &str = "the recovery is unfinished, so no new backups are made";
const MORE_ROOM: &str = "give it more room, delete old backups for good, or add another target";

fn work_held(device: &str, metered: bool, checkpoints: &[u64], targets: &[String]) -> String {
    let mut work = Vec::from_iter(checkpoints.iter().map(|seq| format!("backup {seq}")));
    work.extend(targets.iter().map(|name| format!("copies to {name}")));
    work.push("scheduled backups and checks".into());
    let awaited = if metered { "a line that is not metered" } else { "mains power" };
    format!("work on {device} waits for {awaited}: {}", work.join(", "))
}

pub fn text(t: &Trouble) -> String {
    let name = t.subject.name();
    let since_ms = t.since_ms.unwrap_or(0);
    match &t.kind {
        TroubleKind::Level(c) => format!("{}; {}", cause(c), next(&c.next())),
        TroubleKind::TransfersPaused { until_ms } => format!(
            "transfers have been paused since {}: backups, copies and checks go on by themselves on {}",
            local_time(since_ms),
            local_time(*until_ms)
        ),
        TroubleKind::WorkHeld { metered, checkpoints, targets } => work_held(name, *metered, checkpoints, targets),
        TroubleKind::PruneCut {} => "a prune was cut, and no room is freed until it ends: zoneward prune --apply".into(),
        TroubleKind::BackupCut {} => "a backup was cut: zoneward backup resumes it".into(),
        TroubleKind::RecoveryUnfinished {} => format!(
            "{UNFINISHED}: put the files in their places with zoneward recover --in-place. If they are there already: \
             zoneward recover --finish"
        ),
        TroubleKind::NotBack { part, name } => not_back(*part, name),
        TroubleKind::SecretStale { keepers: 1, .. } => {
            "a device that knew the zone's secret was removed or lost: the next backup makes a new secret".into()
        }
        TroubleKind::SecretStale { holders, keepers } => format!(
            "a device that knew the zone's secret was removed: {holders} of {} have the new one, more than half are \
             needed",
            plural(*keepers, "device", "devices")
        ),
        TroubleKind::DeviceRemoved { devices } => format!(
            "this device was removed from the zone: its key is not accepted by {}; to come back, join again with a \
             new, empty folder as --home",
            devices.join(", ")
        ),
        TroubleKind::ZoneForked { devices, targets } => format!(
            "the zone has two histories, because a device was put back to an earlier state. The other one is on {}. \
             Nothing is deleted until you keep the backups of both: zoneward zone reunite",
            [&devices[..], &targets[..]].concat().join(", ")
        ),
        TroubleKind::DeviceDoubled { running: true } => format!(
            "two machines run as {name}, and only one is backed up: switch the copy off, or let it join with an empty home"
        ),
        TroubleKind::DeviceDoubled { running: false } => format!(
            "{name} was an old copy of itself twice. If two machines take turns as it, let one join with an empty home"
        ),
        TroubleKind::SideBackups { backups } => format!(
            "this device made {} without the other devices: they take that over by themselves",
            plural(*backups, "backup", "backups")
        ),
        TroubleKind::RosterMissing {} => {
            "any device can let others in, until the owner signs the list of devices: zoneward node confirm".into()
        }
        TroubleKind::RemovalUnconfirmed { devices } => {
            format!("the owner has not confirmed the removal of {}: zoneward node confirm", devices.join(", "))
        }
        TroubleKind::WipeUnconfirmed { devices } => {
            format!("the wipe of {} waits for the owner's signature: zoneward node confirm", devices.join(", "))
        }
        TroubleKind::VotersUnconfirmed {} => {
            "the owner has not confirmed who votes now, so a recovery may stop and ask: zoneward node confirm".into()
        }
        TroubleKind::FilesUnsteady { files } => {
            format!("{} changed while the last backup read them", plural(*files, "file", "files"))
        }
        TroubleKind::NoRoom { checkpoint } => {
            format!("backup {checkpoint} waits, because its target is full: {MORE_ROOM}")
        }
        TroubleKind::RulesWait { checkpoints, unchecked } => format!(
            "the zone's rules wait with forgetting {}: {}",
            plural(*checkpoints, "backup", "backups"),
            if *unchecked { "no newer one was checked and found whole" } else { "only the owner may let so much go" }
        ),
        TroubleKind::BackupsPushedOut { .. } => {
            "unusually many new backups have pushed out those of earlier days, which will be deleted unless you take them back".into()
        }
        TroubleKind::DeletingWaits { device, .. } => format!(
            "rules and graces wait for {device} since {}, so old backups stay: switch it on, or go on without it",
day(since_ms)
        ),
        TroubleKind::StateLarge { bytes: len, limit } => format!(
            "the zone's own records take {}, and at {} no backup can finish: delete old backups for good",
            bytes(*len),
            bytes(*limit)
        ),
        TroubleKind::HandoversMany {} => {
            "votes have moved between devices so often that the owner must sign again: zoneward node confirm".into()
        }
        TroubleKind::TokenExpires { label, until_ms, .. } => {
            format!("the token {label} is valid only until {}: give its program a new one, or revoke it", day(*until_ms))
        }
        TroubleKind::PruneWaits { same_place_as: Some(other) } => format!(
            "a prune cannot copy repacked data to target {name}, because target {other} has the same place and gets \
             that copy. Give one of them another place with zoneward target set --domain, or remove one"
        ),
        TroubleKind::PruneWaits { same_place_as: None } => format!(
            "a prune waits for target {name}: space is freed only after that target has the repacked data. Connect or \
             resume the target, or remove it if it is gone for good. Rotating disks without a permanent target must be \
             connected together"
        ),
        TroubleKind::ReplacedDataKept { devices, .. } if !devices.is_empty() => format!(
            "target {name} has old data that backups may still need, and the older release on {} can delete it. Update \
             or stop that device now",
            devices.join(", ")
        ),
        TroubleKind::ReplacedDataKept { is_needed: false, .. } => format!(
            "target {name} lacks data that an earlier prune has repacked. It keeps the old data, and frees no space, \
             until it has the new data. If the target with the new data is lost, remove that one: the backups are then \
             repaired from the old data"
        ),
        TroubleKind::ReplacedDataKept { is_needed: true, .. } => {
            format!("some backups have lost data that target {name} still has in its older form, and can be repaired")
        }
        TroubleKind::PruneDue { bytes: len, of, .. } => {
            format!("a prune is due: about {} of {} belong to forgotten backups", bytes(*len), bytes(*of))
        }
        TroubleKind::Rollback { checkpoint, phase } => {
            format!("{}: {}", of_rollback(*checkpoint, *phase), rollback::how_on(*phase))
        }
        TroubleKind::RollbackUnreadable { why } => format!("the state of a rollback is unknown: {why}"),
        TroubleKind::RollbackUnreported {} => "the rollback here is over, but it was cut before it told the zone, so \
            backups still wait: zoneward rollback"
            .into(),
        TroubleKind::Maintenance { reason, .. } => rollback::maintenance(name, reason, since_ms),
        TroubleKind::ActorWaits { actor, why } => format!("the {actor} of this device tries again soon: {why}"),
        TroubleKind::ChoreFails { chore, why } => format!("this device could not {chore}: {why}"),
        TroubleKind::Searching {} => {
            "this device still looks for the others at new addresses: wait 30 s before you give them up".into()
        }
        TroubleKind::UpgradeBlocked { devices } => format!(
            "the upgrade waits for {}: install this release there and start it. Until then, an older release may prune \
             data that a backup still needs, and you cannot repair backups from replaced data or delete unreferenced \
             files. If a device is lost for good: zoneward node mark-faulty NAME",
            devices.join(", ")
        ),
        TroubleKind::ReleaseOlder { version } => {
            format!("{name} runs an older release ({version}) than another device: update it")
        }
        TroubleKind::DiskFailing { disk, label, why, holds, least_bytes } => {
            let holds = if holds.is_empty() { String::new() } else { format!(". It holds {}", holds.join(", ")) };
            format!(
                "the disk {disk} ({label}) of {name} begins to fail: {why}{holds}. Replace it with one of at least {}",
                bytes(*least_bytes)
            )
        }
        TroubleKind::DisksUnwatched {} => {
            format!("a failing disk of {name} would go unnoticed: asking disks needs smartctl and root")
        }
        TroubleKind::StateRepaired { what } => format!("check this device's disk: {what}"),
        TroubleKind::ClockWrong { ahead_ms } => format!(
            "the clock of {name} is {} {} the zone's time; set it: sudo timedatectl set-ntp true",
            age(ahead_ms.unsigned_abs()),
            if *ahead_ms > 0 { "ahead of" } else { "behind" }
        ),
        TroubleKind::DatesAhead { ahead_ms } => format!(
            "the zone's dates were {} ahead of this device's clock: the next change corrects them. If the clock is \
             wrong, set it first",
            age(*ahead_ms)
        ),
        TroubleKind::TargetUnusable { why } => format!("target {name} cannot be used from here: {why}"),
        TroubleKind::TargetRolledBack { showed } => format!(
            "target {name} showed {showed} on {}: the target was rolled back, or lost data",
            local_time(since_ms)
        ),
        TroubleKind::TargetArchived { sectors } => format!(
            "the store of target {name} has moved the only copy of {} to its archive: thaw them there, and remove the rule \
             that archives",
            plural(*sectors, "sector", "sectors")
        ),
        TroubleKind::PortTaken { option, address } => format!(
            "the daemon could not use {address} (--{option}), and backs up without it: free it or set another address, and \
             restart the daemon"
        ),
        TroubleKind::TargetMended { files } => format!(
            "the disk of target {name} has damaged {}. Zoneward could mend that, but the disk may be failing: check all \
             of it, and keep a copy on another one",
            plural(*files, "file", "files")
        ),
        TroubleKind::TargetServerOlder {} => format!(
            "target {name} gets no new backups, because its server runs a release older than 0.5.0: update zoneward on that server"
        ),
        TroubleKind::TargetLeaving { sectors: 0 } => {
            format!("target {name} is evacuated: zoneward target remove {}", typed(name))
        }
        TroubleKind::TargetLeaving { sectors } => {
            format!("target {name} is being evacuated: {} left", plural(*sectors, "sector is", "sectors are"))
        }
        TroubleKind::TargetExpires { until_ms, days, paid } => {
            format!("target {name} {}, then {}", expires(*until_ms, *days, *paid), t.commands().concat())
        }
        TroubleKind::TargetFull { free_bytes: 0, .. } => format!("target {name} is full: {MORE_ROOM}"),
        TroubleKind::TargetFull { free_bytes, days } => format!(
            "target {name} is full in about {} at this rate, {} are left: {MORE_ROOM}",
            plural(*days, "day", "days"),
            bytes(*free_bytes)
        ),
        TroubleKind::BackupLate { age_ms, schedule, .. } => {
            format!("{name} has had no backup for {}, and schedule {schedule} was due at least twice", age(*age_ms))
        }
        TroubleKind::SourceLate { late_ms, off, .. } => {
            let why = off.as_ref().map(|device| format!(": {device} is off")).unwrap_or_default();
            format!("the backup of {name} is {} late{why}", age(*late_ms))
        }
        TroubleKind::SourceUnfed { age_ms, .. } => {
            format!(
                "nothing new has come to {name} for {}: look at the phone or the program that should feed it",
                age(*age_ms)
            )
        }
        TroubleKind::BacklogGrows { bytes: len, before } => {
            format!("more is left without a backup each day: {} now, {} three days ago", bytes(*len), bytes(*before))
        }
        TroubleKind::Backlog { path, bytes: len, files, age_ms } => format!(
            "{} of new data in {} not backed up, the last backup of it is {} old: zoneward backup {}",
            bytes(*len),
            plural(*files, "file is", "files are"),
            age(*age_ms),
            typed(path)
        ),
        TroubleKind::SourcePassed { node, why } => {
            format!("device {node} could not read {name} for the last backup, so another device did: {why}")
        }
        TroubleKind::CommandFailed { path, .. } if path.starts_with("docker://") => {
            format!("after the last backup of {name}, a container did not start again, or a command failed")
        }
        TroubleKind::CommandFailed { .. } => {
            format!("after the last backup of {name}, its command failed or its snapshot was not removed")
        }
        TroubleKind::LogUnsafe { .. } => {
            format!("the log of {name} may replay to other rows: restart its server with binlog_format=ROW")
        }
        TroubleKind::FileStuck { file, bytes: len, tries, .. } => format!(
            "{file} ({}) of {name} was begun {tries} times and never arrived: keep its computer awake for one backup, or exclude it",
            bytes(*len)
        ),
        TroubleKind::SourceEmpty { excluded: 0, .. } => {
            format!("the last backup of {name} has no file: check its path, and that its disk is mounted")
        }
        TroubleKind::SourceEmpty { .. } => {
            format!("the last backup of {name} has no file, because its settings exclude everything: check its patterns")
        }
        TroubleKind::SourceUnscheduled { .. } => {
            format!("no schedule backs up {name}, and its last backup is more than two days old")
        }
        TroubleKind::MountUnsaved { mount, .. } => {
            format!("{name} writes to {mount}, which is not backed up: add it as a source, or exclude it")
        }
        TroubleKind::UnrestrictedCopies { outer, first, last, readable } => {
            let exposure = if *readable { "that every device can read" } else { "on targets that it has not chosen" };
            format!(
                "the backups of {outer} numbered {first} to {last} may contain copies of {name} {exposure}: to remove them, forget these backups and prune"
            )
        }
        TroubleKind::PatternsWide { .. } => {
            format!("{name} has patterns of an earlier release, which also leave out notes, mail and saved games: replace them")
        }
        TroubleKind::LoadCut { databases, .. } => {
            format!(
                "a load into {name} was cut, and left {} half loaded: drop that, and load it again",
                databases.join(", ")
            )
        }
        TroubleKind::DrillFailed { checkpoint, why, .. } => {
            format!("the drill of {name} in backup {checkpoint} failed: {why}")
        }
        TroubleKind::DrillNotRun { why, .. } => format!("the drill of {name} was not run: {why}"),
        TroubleKind::DrillLate { schedule, .. } => format!("schedule {schedule} has come twice without a drill of {name}"),
        TroubleKind::MirrorBehind { path, why } => format!("the mirror {path} lacks the newest backup of {name}: {why}"),
        TroubleKind::MomentsNeedDaemon {} => format!("{name} is continuous, but no daemon runs here to record its changes"),
        TroubleKind::SourceUnfollowed { off: Some(device), .. } => {
            format!("{device} is off or away, so no new moments of {name} are known")
        }
        TroubleKind::SourceUnfollowed { .. } => format!("no device records the changes of {name} now"),
        TroubleKind::MomentsStopped { why, .. } => format!("the changes of {name} are not recorded: {why}"),
        TroubleKind::MomentsUnsent { why } => {
            let why = why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            format!("no target has the changes of {name} since {}{why}", local_time(since_ms))
        }
        TroubleKind::SourcePolled { why, .. } => format!("{name} is scanned each minute instead of watched: {why}"),
        TroubleKind::ChangesMissed { changes, .. } => {
            format!(
                "only a later scan found {} in {name}, so some moments show older content",
                plural(*changes, "change", "changes")
            )
        }
        TroubleKind::FilesLate { files, .. } => {
            format!("the newest moment of {name} lacks the last change of {}", plural(*files, "file", "files"))
        }
        TroubleKind::TakeoverWaits { path } => {
            format!("the mirror {path} waits for you to take over, because the newest files are suspect")
        }
        TroubleKind::MirrorApart { path } => {
            format!("another device has taken over from {path}, which may have work that is in no backup")
        }
        TroubleKind::MirrorPutAside { path, aside } => {
            format!("files of {path} were in no backup, and were put aside: take what you need from {aside}")
        }
        TroubleKind::StoreObjectsLost { objects } => {
            format!(
                "no device of the store has all of these objects: {}. Restore them; delete those that no backup has",
                objects.join(", ")
            )
        }
        TroubleKind::BucketEmptied { bucket, objects } => {
            format!(
                "the store has made its bucket {bucket} again, which had {}: restore it",
                plural(*objects, "object", "objects")
            )
        }
        TroubleKind::StoreLacksDisks { devices } => {
            format!("the store needs a disk on {}", plural(*devices, "more device", "more devices"))
        }
        TroubleKind::StoreFull { path: None } => {
            "the store is full, and takes nothing new: delete objects, or add a disk".into()
        }
        TroubleKind::StoreFull { path: Some(path) } => {
            format!(
                "{path} on {name} has less than its reserve free, so the store takes nothing new: make room, or add a disk"
            )
        }
        TroubleKind::StoreDiskMissing { path, least_bytes } => format!(
            "the store's disk {path} on {name} is missing: mount it. If it is dead, a new one needs at least {}",
            bytes(*least_bytes)
        ),
        TroubleKind::StoreDeviceSilent {} => {
            format!("{name} has a copy of the store, and does not answer: switch it on, or replace it if it is dead")
        }
        TroubleKind::StoreEngineFails { why } => format!("the store does not work on {name}: {why}"),
        TroubleKind::StoreEngineApart { port } => {
            format!("the store's other devices do not reach {name}: let TCP port {port} through its firewall")
        }
        TroubleKind::GarageUnfit { found: None, tested } => {
            format!("the store needs the program garage on {name}. Release {tested} is tested")
        }
        TroubleKind::GarageUnfit { found: Some(found), tested } => {
            format!("garage on {name} is release {found}, and is refused: only release {tested} is tested")
        }
        TroubleKind::StoreCopyIncomplete { blocks } => format!(
            "the store's copy on {name} lacks {}. They are fetched if the other devices are on and its disks work",
            plural(*blocks, "block", "blocks")
        ),
        TroubleKind::StoreUnchecked {} => "the store's copies are being checked, and count once that has ended".into(),
        TroubleKind::StoreFewCopies { copies } => format!(
            "the store keeps {} of each object, so it stops taking objects when one device fails",
            plural(*copies, "copy", "copies")
        ),
        TroubleKind::StoreEmpty {} => "the store has no bucket yet".into(),
        TroubleKind::BucketUnsaved { bucket } => format!("no source backs up the store's bucket {bucket}"),
        TroubleKind::ProgramFailed { path, why } => format!("the program that uses {path} does not work: {why}"),
        TroubleKind::DatabaseInFolder { folder, .. } => {
            format!(
                "{name} holds the files of a running database, whose copy may not start: {folder}. The database needs a source of its own"
            )
        }
        TroubleKind::DatabaseUncovered { from, .. } => format!("no source covers the database server at {from}"),
        TroubleKind::MachineUncovered { source } => format!("no source covers the virtual machine {source}"),
        TroubleKind::ProjectUncovered { source } => format!("no source covers the Compose project {source}"),
        TroubleKind::SuddenChange { files, of, ruined: true, .. } => format!(
            "{files} of {of} files of {name} look ruined, as by ransomware. Their good versions are kept until you answer"
        ),
        TroubleKind::MaybeOlder { checkpoint, .. } => format!(
            "{name} came to its new device without a restore, so backup {checkpoint} may have an older copy. The backup before is kept until you answer"
        ),
        TroubleKind::SuddenChange { checkpoint, files, of, .. } => format!(
            "{}: was that you? The earlier files are kept for at least 30 days, unless the owner forgets them",
            holds::sudden_text(name, *checkpoint, *files, *of)
        ),
        TroubleKind::KitInHome { path } => {
            format!("the recovery kit still lies in this zone ({path}): print it, store it elsewhere, delete it")
        }
        TroubleKind::KitUnproved {} => {
            "the recovery kit was not tried here since the keys were made or changed: type its 24 words".into()
        }
        TroubleKind::KitOutdated {} => "the targets have changed since the recovery kit was written: print it again".into(),
        TroubleKind::NoticeUndelivered { channel } => format!("notices do not arrive through channel {channel}"),
        TroubleKind::ChannelsUnreadable { why } => format!("this device cannot send notices: {why}"),
        TroubleKind::BackupFailed { code } => format!("the last backup failed (ZW-{code})"),
        TroubleKind::AccountSilent { account, age_ms } => format!(
            "account {account} has stored nothing for {}: ask its owner whether their backups still run. Removing its \
             tokens ends these notices",
            age(*age_ms)
        ),
        TroubleKind::NobodyTold {} => "nobody is told when the backups need attention".into(),
        TroubleKind::ZoneUnopened { code, why } => format!("the zone cannot be opened (ZW-{code}): {why}"),
        TroubleKind::NoService { .. } => {
            "no systemd unit starts this zone's backups at boot. If the unit is not installed, see docs/install.md"
                .into()
        }
        TroubleKind::ServiceStopped { unit, .. } => format!("{unit} is enabled, but no daemon runs"),
        TroubleKind::DaemonSilent { .. } => "the daemon does not answer, so it may make no backups: restart it".into(),
        TroubleKind::ServiceNeedsLogin { unit } => format!("{unit} runs only while you are logged in"),
        TroubleKind::PortShared { port, other_home, .. } => format!(
            "the service for {other_home} wants UDP port {port} too, so only one gets it: set ZONEWARD_LISTEN to \
             another port"
        ),
        TroubleKind::DaemonDiffers { version, .. } => {
            format!("the daemon runs another release ({version}) than this program: restart it")
        }
        TroubleKind::NoSchedule { .. } => "no schedule is active, so no backup starts by itself".into(),
        TroubleKind::NobodyHeard { port } => {
            format!("no other device is heard. If they run, a firewall may block UDP port {port}")
        }
        TroubleKind::AddressForeign { address } => format!(
            "other devices are told {address}, which is not this device's address on their network. Unless a router \
             forwards it, correct --address or ZONEWARD_ADDRESS"
        ),
        TroubleKind::TargetFails { why, .. } => format!("target {name} failed a test of writing and reading: {why}"),
        TroubleKind::SourceUnopened { why, .. } => format!("{name} cannot be opened: {why}"),
        TroubleKind::SnapshotToolMissing { tool, .. } => format!("no snapshot of {name} can be made: {tool} is not installed"),
        TroubleKind::SnapshotNeedsRoot { .. } => {
            format!("a snapshot of {name} usually needs root: run Zoneward as root, or read the live files")
        }
        TroubleKind::HomeFull { free_bytes, largest, .. } => format!(
            "only {} are free on the home's disk: make room. Largest in the home: {}",
            bytes(*free_bytes),
            super::sizes(largest)
        ),
        TroubleKind::HomeOpen { path } => format!("other users of this device have access to {path}"),
        TroubleKind::HomeUnfit { file_system } => format!(
            "the home lies on {file_system}, where permissions, locks or syncs may not hold: stop the daemon, and move \
             the home to a local Linux disk"
        ),
        TroubleKind::HomeUnchecked { why } => format!("the home cannot be examined, so check its disk and permissions: {why}"),
    }
}

pub fn of_rollback(checkpoint: u64, phase: RollbackPhase) -> String {
    let it = format!("a rollback to backup {checkpoint}");
    match phase {
        RollbackPhase::Staging | RollbackPhase::Swapping => {
            format!("{it} is under way, nothing is backed up meanwhile")
        }
        RollbackPhase::Undoing => format!("{it} is being undone, nothing is backed up meanwhile"),
        RollbackPhase::Swapped | RollbackPhase::Undone => format!("{it} is {}", rollback::phase(phase)),
        RollbackPhase::Releasing => format!("the files that {it} kept are being deleted"),
    }
}

fn expires(until_ms: u64, left: i64, paid: bool) -> String {
    let at = day(until_ms);
    let days = plural(left.unsigned_abs(), "day", "days");
    match (paid, left >= 0) {
        (true, true) => format!("is paid until {at}: renew it in {days}"),
        (true, false) => format!("was paid until {at}, {days} ago: renew it"),
        (false, true) => format!("lets this zone in until {at}, {days} from now: ask its operator for a new token"),
        (false, false) => format!("let this zone in until {at}: ask its operator for a new token"),
    }
}

fn not_back(part: NotBackKind, name: &str) -> String {
    match part {
        NotBackKind::People => format!("the people who signed in on {name} cannot sign in yet"),
        NotBackKind::Folder => format!("the files of {name} are not back yet"),
        NotBackKind::Consent => format!("{name} has no new backups until you agree again"),
        NotBackKind::NewConsent => format!("{name} has no new backups: its new device has not allowed it"),
        NotBackKind::UnsignedSource => {
            format!("{name} is not back, and no lost device has signed for it. Allow it only if you know it")
        }
        NotBackKind::UnsignedMirror => {
            format!("no lost device has signed for the mirror in {name}. Add it only if you know it")
        }
        NotBackKind::UnsignedStoreDisk => {
            format!("no lost device has signed for the store's disk in {name}. Add it only if you know it")
        }
        NotBackKind::Project => format!("the application {name} is not back yet"),
        NotBackKind::Database => format!("the database {name} is not back yet"),
        NotBackKind::Machine | NotBackKind::QemuMachine => format!("the machine {name} is not back yet"),
        NotBackKind::StoreDisk => format!("the store has no disk in the place of {name} yet"),
        NotBackKind::Bucket => format!("the objects of {name} are not back yet"),
        NotBackKind::Program => format!("the program of the mirrored folder {name} is not set up again yet"),
        NotBackKind::Mirror => format!("the mirror in {name} is not back yet"),
        NotBackKind::Disk => format!("the stored disk {name} is on no disk or machine yet"),
        NotBackKind::Ruined => format!("{name} came back with files that look ruined, as by ransomware"),
        NotBackKind::Stream => format!("the stored output {name} is not back yet"),
        NotBackKind::Takeover => format!("the live folder is lost, and its mirror {name} has not taken over yet"),
        NotBackKind::Device => {
            format!("the device {name} is not back yet, nor are any folders, mirrors or people that it had")
        }
        NotBackKind::Target => format!("target {name} does not answer. Attach it, or remove it if it was destroyed"),
    }
}

pub fn well(area: TroubleArea, name: &str) -> String {
    match area {
        TroubleArea::Zone => "no copy is known to be missing or damaged".into(),
        TroubleArea::Service => "a service starts at boot, and backups are scheduled".into(),
        TroubleArea::Devices => "all devices are heard".into(),
        TroubleArea::Clock => "the clocks of the devices agree".into(),
        TroubleArea::Target => format!("target {name} passed its test"),
        TroubleArea::Source => format!("{name} has a backup"),
        TroubleArea::Store => format!("the store's copies are checked, with Garage {TESTED}"),
        TroubleArea::Home => "the home is private, and has room on a local disk".into(),
        TroubleArea::Notices => "somebody is told of troubles".into(),
        TroubleArea::Kit => "the recovery kit is not in the home".into(),
    }
}
