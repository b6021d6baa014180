//! Every kind of problems, in one row each. The names of kinds and of their facts are public: programs and alerts rely
//! on them.
//!
//! A row begins with `Kind { facts } = (name, usual severity, area, flags)`. [`super::kind::Row`] explains the flags.
//!
//! | field | content |
//! | --- | --- |
//! | `text` | the sentence, as for `t!`. It may use the facts, the subject's `name`, and `since_ms` |
//! | `if (…)` | another sentence for a special case |
//! | `full` | `text` with its commands appended, for places that do not show the commands separately |
//! | `commands` | the commands that fix it or show more, the most likely first. None if the sentence says what to do |
//! | `choice` | for two commands of which a person types only one: what each is for |
//! | `notify` | how long it may last before a notification is sent. The default is at once, with reminders |
//! | `private` | the facts that are free text or names of files, and never leave the zone |
//!
//! A wait of a day is for problems that usually pass by themselves, or while somebody sets the zone up. Two hours let a
//! device that has just woken up make its backup and set its clock.

mod commands;
mod phrases;

use serde_json::{Value, json};
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::{DAY_MS, RatingCause, WEEK_MS};
use zoneward_model::records::MemberState;
use zoneward_restore::recover::pending_items::PendingItemKind;
use zoneward_restore::rollback::RollbackPhase;

use self::commands::*;
use self::phrases::*;
use super::Severity::{Error, Info, Warning};
use super::kind::{AlertTiming, HOUR_MS, HealthIssueArea, MINUTE_MS, PrivateText, Row, methods, table};
use super::pending_recovery;
use crate::errors::typed;
use crate::health::quotas::day;
use crate::i18n::alternatives::{CommandLeadIns, either};
use crate::i18n::{age, retention_holds, rollback};
use crate::paths::patterns::escaped;
use crate::text::space_advice::prune_command;
use crate::text::units::{bytes as size, local_time, plural, show_path};

table! {
    (name, since_ms, text, me, sleeps)

    kinds {
        BackupCut {} = ("backup-cut", Warning, Zone, is_local) {
            text: "a backup was interrupted: zoneward backup resumes it";
            commands: ["zoneward backup"];
            notify: AlertTiming::after(DAY_MS);
        }
        RecoveryUnfinished {} = ("recovery-unfinished", Error, Zone, is_local, explains_choice) {
            text: "the recovery is unfinished, so no new backups run";
            full: t!(
                "{text}. If it was only a test, delete this state directory and do nothing else. If the original \
                 zone is lost, restore the files to their original locations with zoneward recover --in-place. If \
                 they are already there: zoneward recover --finish"
            );
            commands: ["zoneward recover --in-place", "zoneward recover --finish"];
            choice: either("restore the files to their original locations", "finish the recovery, if they are already there");
        }
        NotBack { part: PendingItemKind, name: String } = ("not-back", Warning, Zone) {
            text: "{}", not_back(*part, name);
            commands: [pending_recovery::command(*part, name)];
        }
        SecretStale { holders: u64, keepers: u64 } = ("secret-stale", Warning, Zone) {
            if (*keepers == 1) {
                text: "a node that knew the zone's secret was removed or lost: the next backup creates a new secret";
            }
            text: "a node that knew the zone's secret was removed: {holders} of {} have the new secret, but more \
                 than half must have it",
                plural(*keepers, "node", "nodes");
            commands: [if *keepers == 1 { "zoneward backup" } else { "zoneward node ls" }];
            notify: AlertTiming::after(DAY_MS);
        }
        DeviceRemoved { devices: Vec<String> } = ("device-removed", Error, Devices, is_local) {
            text: "this node was removed from the zone: its key is not accepted by {}; to rejoin, join with a new, \
                 empty folder as --home",
                Text::join(devices, ", ");
            commands: ["zoneward --home DIR join CODE"];
        }
        ZoneForked { devices: Vec<String>, targets: Vec<String> } = ("zone-forked", Error, Devices) {
            text: "the zone's history has diverged, because a node was reverted to an earlier state. The other \
                 history is on {}. Nothing is deleted until you merge the two histories",
                Text::join(devices.iter().chain(targets), ", ");
            full: text + ": " + "zoneward zone reunite";
            commands: ["zoneward zone reunite"];
        }
        DeviceDoubled { running: bool } = ("device-doubled", Error, Devices) {
            if (*running) {
                text: "two machines are running as node {name}, and only one is backed up: shut down the clone, or \
                     let it join with an empty state directory";
            }
            text: "{name} was found running from an outdated copy of its state twice. If two machines share this \
                 identity, let one join with an empty state directory";
            commands: ["zoneward node invite"];
        }
        SideBackups { backups: u64 } = ("side-backups", Info, Devices, is_local) {
            text: "this node created {} while the other nodes were unreachable: they import offline backups \
                 automatically",
                plural(*backups, "offline backup", "offline backups");
            commands: ["zoneward checkpoints"];
        }
        RosterMissing {} = ("roster-missing", Warning, Devices, is_advice) {
            text: "any node can add other nodes until the owner signs the node list";
            full: text + ": " + "zoneward node confirm";
            commands: ["zoneward node confirm"];
            notify: AlertTiming::monthly(2 * WEEK_MS).even_if_info();
        }
        RemovalUnconfirmed { devices: Vec<String> } = ("removal-unconfirmed", Warning, Devices) {
            text: "the owner has not confirmed the removal of {}", Text::join(devices, ", ");
            full: text + ": " + "zoneward node confirm";
            commands: ["zoneward node confirm"];
            notify: AlertTiming::after(DAY_MS);
        }
        WipeUnconfirmed { devices: Vec<String> } = ("wipe-unconfirmed", Warning, Devices) {
            text: "wiping {} requires the owner's signature", Text::join(devices, ", ");
            full: text + ": " + "zoneward node confirm";
            commands: ["zoneward node confirm"];
            notify: AlertTiming::after(DAY_MS);
        }
        VotersUnconfirmed {} = ("voters-unconfirmed", Warning, Devices) {
            text: "the owner has not confirmed the current voting nodes, so a recovery may stop and ask for confirmation";
            full: text + ": " + "zoneward node confirm";
            commands: ["zoneward node confirm"];
            notify: AlertTiming::after(DAY_MS);
        }
        FilesUnsteady { files: u64 } = ("files-unsteady", Info, Zone) {
            text: "{} changed while being read by the last backup", plural(*files, "file", "files");
            commands: ["zoneward backup"];
        }
        NoRoom { checkpoint: u64 } = ("no-room", Warning, Zone) {
            text: "the backup for checkpoint {checkpoint} is blocked, because its target is full: {MORE_SPACE:t}";
            commands: make_space();
            choice: make_space_choice();
        }
        RulesWait { checkpoints: u64, unchecked: bool } = ("rules-wait", Warning, Zone) {
            if (*unchecked) {
                text: "the retention policy cannot delete {} yet: no newer checkpoint has been verified as intact",
                    plural(*checkpoints, "checkpoint", "checkpoints");
            }
            text: "the retention policy cannot delete {} yet: deleting this much data needs the owner's confirmation",
                plural(*checkpoints, "checkpoint", "checkpoints");
            commands: [if *unchecked { retention_holds::CHECK } else { retention_holds::CONFIRM }];
        }
        BackupsPushedOut { checkpoints: Vec<u64> } = ("backups-pushed-out", Warning, Zone) {
            text: "an unusually large number of new checkpoints has displaced those of earlier days, which will be \
                 deleted unless you undelete them";
            commands: [t!(
                "zoneward undelete {}",
                Vec::from_iter(checkpoints.iter().map(u64::to_string)).join(" ")
            )];
            notify: AlertTiming::ONCE;
        }
        DeletingWaits { device: String, can_excuse: bool } = ("deleting-waits", Warning, Zone) {
            text: "retention and grace periods have been waiting for {device} since {}, so old checkpoints are not \
                 deleted: start that node, or continue without it",
                day(since_ms);
            commands: [t!("zoneward node excuse {}", typed(device))];
            notify: AlertTiming::monthly(2 * DAY_MS);
        }
        StateLarge { bytes: u64, limit: u64 } = ("state-large", Warning, Zone) {
            text: "the zone metadata takes up {}, and at {} backups can no longer finish: permanently delete old \
                 checkpoints",
                size(*bytes), size(*limit);
            commands: [forget_and_prune()];
        }
        ThirdCopiesAnnounced { bytes: u64, from_ms: u64, paths: Vec<String> } =
        ("third-copies-announced", Info, Zone, is_advice) {
            text: "sources with default settings now get a copy on each of three targets. The first backup after {} \
                 will begin to upload {} for that. If you do not want this, set those sources to two copies",
                local_time(*from_ms), size(*bytes);
            commands: Vec::from_iter(paths.iter().map(|path| t!("zoneward source set {} --copies 2", typed(path))));
            notify: AlertTiming::ONCE.even_if_info();
        }
        ThirdCopiesLackSpace { bytes: u64, spare_bytes: u64 } = ("third-copies-lack-space", Warning, Target) {
            text: "target {name} cannot restore everything by itself, because it lacks space: third copies need {}, \
                 and may use {}. Give it more space, or give large sources two copies with zoneward source set PATH \
                 --copies 2",
                size(*bytes), size(*spare_bytes);
            commands: ["zoneward target ls"];
            notify: AlertTiming::monthly(DAY_MS);
        }
        HandoversMany {} = ("handovers-many", Warning, Devices) {
            text: "the voting nodes have changed so often that the owner must sign the node list again";
            full: text + ": " + "zoneward node confirm";
            commands: ["zoneward node confirm"];
            notify: AlertTiming::monthly(2 * DAY_MS);
        }
        TokenExpires { id: String, label: String, scopes: Vec<String>, life_days: u64, until_ms: u64 } =
        ("token-expires", Warning, Zone) {
            text: "the token {label} is valid only until {}: give the program that uses it a new token, or revoke it", day(*until_ms);
            commands: renew_token(id, label, scopes, *life_days);
        }
        TransfersPaused { until_ms: u64 } = ("transfers-paused", Info, Zone) {
            text: "transfers have been paused since {}: backups, copying and checks resume automatically on {}",
                local_time(since_ms), local_time(*until_ms);
            commands: ["zoneward resume"];
        }
        WorkHeld { metered: bool, checkpoints: Vec<u64>, targets: Vec<String> } = ("work-held", Info, Devices) {
            text: "{}", work_held(name, *metered, checkpoints, targets);
            commands: [t!("zoneward schedule conditions --{} run", if *metered { "metered" } else { "battery" })];
        }
        PruneCut {} = ("prune-cut", Warning, Zone, is_local) {
            text: "a prune was interrupted, and no space is freed until it finishes";
            full: text + ": " + prune_command(false);
            commands: [prune_command(false)];
            notify: AlertTiming::after(DAY_MS);
        }
        PruneDue { bytes: u64, of: u64, needs_owner: bool } = ("prune-due", Info, Zone, is_advice) {
            text: "a prune is due: about {} of {} belong to deleted checkpoints", size(*bytes), size(*of);
            commands: [prune_command(*needs_owner)];
        }
        PruneWaits { same_place_as: Option<String> } = ("prune-waits", Info, Target) {
            if (let Some(other) = same_place_as) {
                text: "a prune cannot copy repacked data to target {name}, because target {other} has the same \
                     location and gets that copy. Give one of them another location with zoneward target set \
                     --domain, or remove one";
            }
            text: "a prune is waiting for target {name}: space is freed only after that target has the repacked \
                 data. Connect or resume the target, or remove it if it is permanently lost. Rotating disks without \
                 a permanent target must be connected together";
        }
        ReplacedDataKept { is_needed: bool, devices: Vec<String> } = ("replaced-data-kept", Warning, Target) {
            if (!devices.is_empty()) {
                text: "target {name} has old data that checkpoints may still need, and the older release on {} can \
                     delete it. Update or stop that node now",
                    Text::join(devices, ", ");
            }
            if (!is_needed) {
                text: "target {name} lacks data that an earlier prune has repacked. It keeps the old data, and frees \
                     no space, until it has the new data. If the target with the new data is lost, remove that \
                     target: the checkpoints are then repaired from the old data";
            }
            text: "some checkpoints have lost data, but can be repaired: target {name} still has that data in its \
                 older form";
            commands: is_needed.then_some("zoneward check --with-owner-key");
        }
        UpgradeBlocked { devices: Vec<String> } = ("upgrade-blocked", Warning, Zone, is_local) {
            text: "the upgrade is waiting for {}: install this release there and start it. Until then, an older \
                 release may prune data that a checkpoint still needs, and you cannot repair checkpoints from \
                 replaced data or delete unreferenced files. If a node is permanently lost: zoneward node \
                 mark-faulty NAME",
                Text::join(devices, ", ");
            commands: ["zoneward node ls"];
            notify: AlertTiming::after(DAY_MS);
        }
        Rollback { checkpoint: u64, phase: RollbackPhase } = ("rollback", Info, Zone, is_local) {
            text: "{}", of_rollback(*checkpoint, *phase);
            full: text + ": " + rollback::how_on(*phase);
            commands: [match phase {
                RollbackPhase::Staging | RollbackPhase::Swapping => "zoneward rollback --apply",
                RollbackPhase::Undoing => "zoneward rollback --undo",
                _ => "zoneward rollback --release",
            }];
            choice: match phase {
                RollbackPhase::Staging | RollbackPhase::Swapping => {
                    either("continue the rollback", "undo it, and restore the replaced files")
                }
                RollbackPhase::Swapped => either(
                    "keep the rollback, and see how to delete the replaced files",
                    "undo it, and restore the replaced files",
                ),
                _ => None,
            };
        }
        RollbackUnreadable { why: Text } = ("rollback-unreadable", Warning, Zone, is_local) {
            text: "the state of a rollback is unknown: {why}";
            commands: ["zoneward rollback"];
            private: [why];
        }
        RollbackUnreported {} = ("rollback-unreported", Info, Zone, is_local) {
            text: "the rollback on this node has finished, but was interrupted before it informed the zone, so \
                 backups are still paused";
            full: text + ": " + "zoneward rollback";
            commands: ["zoneward rollback"];
        }
        Maintenance { reason: Text, whole_zone: bool } = ("maintenance", Warning, Zone) {
            text: "{}", rollback::maintenance(name, reason, since_ms);
            commands: ["zoneward rollback"];
            notify: AlertTiming::after(DAY_MS);
            private: [reason];
        }

        ActorWaits { actor: Text, why: Text } = ("actor-waits", Warning, Service, is_local) {
            text: "the {actor} of this node will retry soon: {why}";
            commands: [t!("{}journalctl -e -t zoneward", sudo())];
            notify: AlertTiming::after(DAY_MS);
            private: [why];
        }
        ChoreFails { chore: Text, why: Text } = ("chore-fails", Warning, Service, is_local) {
            text: "this node could not {chore}: {why}";
            commands: [t!("{}journalctl -e -t zoneward", sudo())];
            notify: AlertTiming::after(DAY_MS);
            private: [why];
        }
        PortTaken { option: String, address: String } = ("port-taken", Warning, Service, is_local) {
            text: "the daemon could not use {address} (--{option}), but backups continue: free that port or set \
                 another address, and restart the daemon";
            commands: [t!("ss -tulpn sport = :{}", address.rsplit(':').next().unwrap_or_default())];
        }
        Searching {} = ("searching", Info, Devices, is_local) {
            text: "this node is still looking for the other nodes at new addresses: wait 30 s before you treat them \
                 as lost";
            commands: ["zoneward status"];
        }
        ReleaseOlder { version: String } = ("release-older", Info, Devices, is_advice) {
            text: "{name} runs an older release ({version}) than another node: update it";
            commands: ["zoneward node ls"];
            notify: AlertTiming::monthly(2 * WEEK_MS).even_if_info();
        }
        StateRepaired { what: Text } = ("state-repaired", Warning, Home, is_local) {
            text: "check this node's disk: {what}";
            commands: ["sudo smartctl -H DISK"];
            notify: AlertTiming::ONCE;
            private: [what];
        }
        DiskFailing { disk: String, label: String, why: Text, holds: Vec<String>, least_bytes: u64 } =
        ("disk-failing", Warning, Devices) {
            if (holds.is_empty()) {
                text: "the disk {disk} ({label}) of {name} is starting to fail: {why}. Replace it with one of at \
                     least {}",
                    size(*least_bytes);
            }
            text: "the disk {disk} ({label}) of {name} is starting to fail: {why}. It holds {}. Replace it with one \
                 of at least {}",
                Text::join(holds, ", "), size(*least_bytes);
            commands: [t!("sudo smartctl -a {}", typed(disk))];
            private: [label, holds];
        }

        ClockWrong { ahead_ms: i64 } = ("clock-wrong", Warning, Clock) {
            if (*ahead_ms > 0) {
                text: "the clock of {name} is {} ahead of the zone's time; correct it", age(ahead_ms.unsigned_abs());
            }
            text: "the clock of {name} is {} behind the zone's time; correct it", age(ahead_ms.unsigned_abs());
            full: text + ": " + "sudo timedatectl set-ntp true";
            commands: ["sudo timedatectl set-ntp true"];
            notify: AlertTiming::after(2 * HOUR_MS);
        }
        DatesAhead { ahead_ms: u64 } = ("dates-ahead", Warning, Clock, is_local) {
            text: "the zone's timestamps were {} ahead of this node's clock: the next change corrects them. If the \
                 clock is wrong, correct it first",
                age(*ahead_ms);
            commands: ["sudo timedatectl set-ntp true"];
            notify: AlertTiming::after(2 * HOUR_MS);
        }

        TargetUnusable { why: Text } = ("target-unusable", Warning, Target, is_local) {
            text: "target {name} cannot be used from this node: {why}";
            commands: [t!("zoneward target test {}", typed(name))];
            notify: AlertTiming::after(DAY_MS);
            private: [why];
        }
        TargetRolledBack { showed: Text } = ("target-rolled-back", Error, Target) {
            text: "target {name} showed {showed} on {}: the target was rolled back, or lost data", local_time(since_ms);
            commands: ["zoneward check"];
            notify: AlertTiming::ONCE;
        }
        TargetArchived { sectors: u64 } = ("target-archived", Error, Target) {
            text: "the storage service of target {name} has moved the only copy of {} to archive storage: retrieve \
                 the data from the archive, and remove the archiving rule",
                plural(*sectors, "sector", "sectors");
            commands: ["zoneward check"];
        }
        TargetMended { files: u64 } = ("target-mended", Warning, Target, is_local) {
            text: "the disk of target {name} has corrupted {}. Zoneward repaired the damage, but the disk may be \
                 failing: run a full check, and keep a copy on another disk",
                plural(*files, "file", "files");
            commands: ["zoneward check --read-data"];
        }
        TargetServerOlder {} = ("target-server-older", Warning, Target) {
            text: "target {name} gets no new backups, because its server runs a release older than 0.5.0: update \
                   zoneward on that server";
            commands: ["zoneward target ls"];
        }
        TargetLeaving { sectors: u64 } = ("target-leaving", Info, Target) {
            if (*sectors == 0) {
                text: "target {name} has been evacuated and can be removed";
            }
            text: "target {name} is being evacuated: {} left", plural(*sectors, "sector is", "sectors are");
            full: if *sectors == 0 { text + ": " + t!("zoneward target remove {}", typed(name)) } else { text };
            commands: [if *sectors == 0 {
                t!("zoneward target remove {}", typed(name))
            } else {
                "zoneward target ls".into()
            }];
        }
        TargetExpires { until_ms: u64, days: i64, paid: bool } = ("target-expires", Warning, Target) {
            text: "{}", expires(name, *until_ms, *days, *paid);
            full: text + ", then " + renewal(name, *paid);
            commands: [renewal(name, *paid)];
        }
        TargetFull { free_bytes: u64, days: u64 } = ("target-full", Warning, Target) {
            if (*free_bytes == 0) {
                text: "target {name} is full: {MORE_SPACE:t}";
            }
            text: "target {name} will be full in about {} at this rate ({} free): {MORE_SPACE:t}",
                plural(*days, "day", "days"), size(*free_bytes);
            commands: make_space();
            choice: make_space_choice();
        }

        BackupLate { path: String, age_ms: u64, schedule: String } = ("backup-late", Warning, Source) {
            text: "{name} has not been backed up for {}, although schedule {schedule} was due at least twice", age(*age_ms);
            commands: [t!("zoneward backup {}", typed(path))];
            notify: AlertTiming::after(2 * HOUR_MS);
        }
        SourceLate { path: String, late_ms: u64, off: Option<String> } = ("source-late", Info, Source) {
            if (let Some(device) = off) {
                text: "the backup of {name} is {} overdue: {device} is offline", age(*late_ms);
            }
            text: "the backup of {name} is {} overdue", age(*late_ms);
            commands: [t!("zoneward backup {}", typed(path))];
        }
        BacklogGrows { bytes: u64, before: u64 } = ("backlog-grows", Info, Zone, is_local) {
            text: "the amount of data that is not backed up grows every day: {} now, {} three days ago", size(*bytes), size(*before);
            commands: ["zoneward top"];
        }
        Backlog { path: String, bytes: u64, files: u64, age_ms: u64 } = ("backlog", Warning, Source) {
            text: "{} of new data in {} not backed up; the last backup was {} ago",
                size(*bytes), plural(*files, "file is", "files are"), age(*age_ms);
            full: text + ": " + t!("zoneward backup {}", typed(path));
            commands: [t!("zoneward backup {}", typed(path))];
            notify: AlertTiming::after(2 * HOUR_MS);
        }
        SourcePassed { node: String, why: Text } = ("source-passed", Info, Source) {
            text: "node {node} could not read {name} for the last backup, so another node read it: {why}";
            commands: ["zoneward doctor"];
            private: [why];
        }
        SourceUnfed { path: String, age_ms: u64 } = ("source-unfed", Warning, Source) {
            text: "{name} has received no new files for {}: check the phone or program that should send them",
                age(*age_ms);
            commands: [t!("zoneward backup {}", typed(path))];
        }
        SourceEmpty { path: String, excluded: u64 } = ("source-empty", Warning, Source) {
            if (*excluded == 0) {
                text: "the last backup of {name} contains no files: check its path, and that its disk is mounted";
            }
            text: "the last backup of {name} contains no files, because its settings exclude everything: check its \
                 patterns";
            commands: [
                t!("zoneward backup -n {}", typed(path)),
                t!("zoneward source remove {}", typed(path)),
            ];
        }
        SourceUnscheduled { path: String, age_ms: u64, schedule: String, paused: bool } =
        ("source-unscheduled", Warning, Source) {
            text: "no schedule backs up {name}, and its last backup is more than two days old";
            commands: {
                let path = typed(path);
                let settings =
                    if *paused { "--resume".to_owned() } else { format!("--cron '0 3 * * *' --source {path}") };
                [t!("zoneward schedule set {} {settings}", typed(schedule)), t!("zoneward backup {path}")]
            };
        }
        MountUnsaved { path: String, mount: String } = ("mount-unsaved", Warning, Source) {
            text: "{name} writes to {mount}, which is not backed up: add it as a source, or exclude it";
            commands: [
                t!("zoneward source add {}", typed(mount)),
                t!("zoneward source set {} --also-exclude {}", typed(path), typed(&escaped(mount))),
            ];
            private: [mount];
        }
        UnrestrictedCopies { outer: String, first: u64, last: u64, readable: bool } =
        ("unrestricted-copies", Warning, Source, is_advice) {
            if (*readable) {
                text: "checkpoints {first} to {last} of {outer} may contain copies of {name} that every node can \
                     read: to remove them, forget these checkpoints and prune";
            }
            text: "checkpoints {first} to {last} of {outer} may contain copies of {name} on targets that are not \
                 selected for it: to remove them, forget these checkpoints and prune";
            // Whether to delete backups is the owner's decision.
            commands: ["zoneward checkpoints"];
        }
        CommandFailed { path: String, failures: u64 } = ("command-failed", Warning, Source) {
            if (path.starts_with("docker://")) {
                text: "after the last backup of {name}, a container did not restart, or a command failed";
            }
            text: "after the last backup of {name}, its command failed or its snapshot was not removed";
            commands: [t!("zoneward backup {}", typed(path))];
        }
        FileStuck { path: String, file: String, bytes: u64, tries: u32 } = ("file-stuck", Warning, Source, is_local) {
            text: "the upload of {file} ({}) in {name} was started {tries} times and never finished: keep that \
                 computer awake for a full backup run, or exclude the file",
                size(*bytes);
            commands: [
                t!("zoneward backup {}", typed(path)),
                t!(
                    "zoneward source set {} --also-exclude {}",
                    typed(path),
                    typed(&format!("**/{}", escaped(file)))
                ),
            ];
            private: [file];
        }
        PatternsWide { path: String, patterns: Vec<String> } = ("patterns-wide", Warning, Source, is_advice) {
            text: "{name} uses patterns from an earlier release, which also exclude notes, mail and saved games: \
                 replace them";
            commands: [replace_patterns(path, patterns)];
        }
        LogUnsafe { path: String } = ("log-unsafe", Warning, Source, is_advice) {
            text: "replaying the log of {name} may produce different rows: restart its server with binlog_format=ROW";
            commands: [t!("zoneward backup {}", typed(path))];
        }
        LoadCut { path: String, databases: Vec<String> } = ("load-cut", Error, Source, is_local) {
            text: "loading into {name} was interrupted, and left {} partly loaded: drop the partial data, and load \
                 it again",
                Text::join(databases, ", ");
            commands: [t!("zoneward backup {}", typed(path))];
            private: [databases];
        }
        DrillFailed { path: String, checkpoint: u64, why: Text } = ("drill-failed", Error, Source) {
            text: "the drill of {name} in checkpoint {checkpoint} failed: {why}";
            commands: [t!("zoneward check --drill {}", typed(path))];
            private: [why];
        }
        DrillNotRun { path: String, why: Text } = ("drill-not-run", Warning, Source) {
            text: "the drill of {name} was not run: {why}";
            commands: [
                t!("zoneward check --drill {}", typed(path)),
                t!("zoneward source set {} --auto-drill=no", typed(path)),
            ];
            private: [why];
        }
        DrillLate { path: String, schedule: String } = ("drill-late", Warning, Source) {
            text: "schedule {schedule} was due twice, but no drill of {name} ran";
            commands: [t!("zoneward check --drill {}", typed(path))];
        }
        MirrorBehind { path: String, why: Text } = ("mirror-behind", Warning, Source) {
            text: "the mirror {path} does not have the newest checkpoint of {name}: {why}";
            commands: [t!("zoneward mirror update {}", typed(path))];
            private: [why];
        }
        TakeoverWaits { path: String } = ("takeover-waits", Error, Source) {
            text: "the mirror {path} needs a manual takeover, because the newest files look suspicious";
            commands: [t!("zoneward mirror takeover {}", typed(path))];
        }
        MirrorApart { path: String } = ("mirror-apart", Warning, Source) {
            text: "{path} has been replaced by a mirror, and is not used until it rejoins. After a takeover it may contain \
                changes that were not backed up";
            commands: [t!("zoneward mirror rejoin {}", typed(path))];
        }
        MirrorCannotStart { path: String, why: Text } = ("mirror-cannot-start", Warning, Source) {
            text: "the virtual machine in the mirror {path} could not start after a takeover: {why}";
            commands: [t!("zoneward mirror update {}", typed(path))];
            private: [why];
        }
        MirrorPutAside { path: String, aside: String } = ("mirror-put-aside", Warning, Source) {
            text: "some files in {path} were not backed up, and were moved aside: copy what you need from {aside}";
            commands: [
                t!("{}ls -lR {}", sudo(), typed(aside)),
                t!("{}rm -rI {} && zoneward mirror update {}", sudo(), typed(aside), typed(path)),
            ];
        }
        ProgramFailed { path: String, why: Text } = ("program-failed", Error, Source) {
            text: "the program that uses {path} is not working: {why}";
            commands: ["zoneward mirror ls"];
            private: [why];
        }
        MomentsNeedDaemon {} = ("moments-need-daemon", Warning, Source, is_local) {
            text: "{name} is a continuous source, but no daemon is running on this node to record its changes";
            commands: ["zoneward up"];
            notify: AlertTiming::after(DAY_MS);
        }
        SourceUnfollowed { path: String, off: Option<String> } = ("source-unfollowed", Warning, Source) {
            if (let Some(device) = off) {
                text: "{device} is offline, so no new recovery points of {name} are known";
            }
            text: "no node is recording the changes of {name}";
            commands: [t!("zoneward backup {}", typed(path))];
            notify: AlertTiming::after(if off.as_deref().is_some_and(sleeps) { DAY_MS } else { 2 * HOUR_MS });
        }
        MomentsStopped { path: String, why: Text } = ("moments-stopped", Warning, Source) {
            text: "the changes of {name} are not being recorded: {why}";
            commands: [t!("zoneward backup {}", typed(path))];
            notify: AlertTiming::after(2 * HOUR_MS);
            private: [why];
        }
        MomentsUnsent { why: Option<Text> } = ("moments-unsent", Warning, Source) {
            if (let Some(why) = why) {
                text: "changes to {name} since {} are not stored on any target: {why}", local_time(since_ms);
            }
            text: "changes to {name} since {} are not stored on any target", local_time(since_ms);
            commands: ["zoneward target ls"];
            notify: AlertTiming::after(2 * HOUR_MS);
            private: [why];
        }
        SourcePolled { path: String, why: Text } = ("source-polled", Info, Source, is_advice) {
            text: "{name} is scanned every minute instead of being watched for changes: {why}";
            commands: [t!("zoneward versions {}", typed(path))];
            private: [why];
        }
        ChangesMissed { path: String, changes: u64 } = ("changes-missed", Info, Source) {
            text: "{} in {name} went unnoticed until a later scan, so some recovery points have outdated content",
                plural(*changes, "change", "changes");
            commands: [t!("zoneward versions {}", typed(path))];
        }
        FilesLate { path: String, files: u64 } = ("files-late", Info, Source) {
            text: "the newest recovery point of {name} is missing the latest change to {}", plural(*files, "file", "files");
            commands: [t!("zoneward backup {}", typed(path))];
        }
        DatabaseInFolder { folder: String, source: String, from: String } =
        ("database-in-folder", Warning, Source, is_advice, is_local) {
            text: "{name} contains the files of a running database, which may not start after a restore: {folder}. \
                 Add the database as a separate source";
            commands: [t!("zoneward source add {} --from {}", typed(source), typed(from))];
            private: [folder, source, from];
        }
        MassChange { checkpoint: u64, before: Option<u64>, files: u64, of: u64, ruined: bool } =
        ("sudden-change", Error, Source) {
            if (*ruined) {
                text: "{files} of {of} files in {name} look encrypted or damaged, possibly by ransomware. Their good \
                     versions are kept until you respond to this alarm";
            }
            text: "{}: was that you? The earlier versions are kept for at least 30 days, unless the owner deletes them",
                retention_holds::mass_change_text(name, *checkpoint, *files, *of);
            commands: if *ruined {
                [t!("zoneward undo {}", typed(name)), t!("zoneward undo {} --that-was-me", typed(name))]
            } else {
                look_or_confirm(*checkpoint, *before)
            };
            choice: if *ruined {
                either("list the encrypted or damaged files, and restore them", "clear this alarm, if you made the change")
            } else {
                look_or_confirm_choice()
            };
            notify: if *ruined { AlertTiming::after(0) } else { AlertTiming::ONCE };
        }
        MaybeOlder { checkpoint: u64, before: Option<u64> } = ("maybe-older", Warning, Source) {
            text: "{name} moved to a new node without being restored, so checkpoint {checkpoint} may contain an \
                 outdated copy. The previous checkpoint is kept until you respond to this alarm";
            commands: look_or_confirm(*checkpoint, *before);
            choice: look_or_confirm_choice();
            notify: AlertTiming::ONCE;
        }

        StoreObjectsLost { objects: Vec<String> } = ("store-objects-lost", Error, Store) {
            text: "no node of the store has a complete copy of these objects: {}. Restore them, and delete those \
                 that were not backed up",
                Text::join(objects, ", ");
            commands: [t!(
                "zoneward restore latest {} --in-place --overwrite always",
                Vec::from_iter(objects.iter().map(|it| typed(it))).join(" ")
            )];
            private: [objects];
        }
        BucketEmptied { bucket: String, objects: u64 } = ("bucket-emptied", Error, Store) {
            text: "the store has recreated its bucket {bucket}, which contained {}: restore the bucket",
                plural(*objects, "object", "objects");
            commands: [t!("zoneward restore latest {} --in-place", typed(&format!("dfs://{bucket}")))];
        }
        StoreLacksDisks { devices: u64 } = ("store-lacks-disks", Warning, Store) {
            text: "the store needs a disk on {}", plural(*devices, "more node", "more nodes");
            commands: ["zoneward store disk add DIR --size SIZE"];
        }
        StoreFull { path: Option<String> } = ("store-full", Warning, Store) {
            if (let Some(path) = path) {
                text: "the free space of {path} on {name} is below its reserve, so the store accepts no new data: \
                     free up space, or add a disk";
            }
            text: "the store is full, and accepts no new data: delete objects, or add a disk";
            commands: ["zoneward store disk add DIR --size SIZE"];
        }
        StoreDiskMissing { path: String, least_bytes: u64 } = ("store-disk-missing", Warning, Store) {
            text: "the store's disk {path} on {name} is missing: mount it. If it has failed, replace it with one of \
                 at least {}",
                size(*least_bytes);
            commands: [t!("zoneward store disk replace {} DIR --apply", typed(path))];
        }
        StoreDeviceSilent {} = ("store-device-silent", Warning, Store) {
            text: "{name} has a copy of the store, but does not respond: start it, or replace it if it has failed";
            commands: [t!("zoneward node replace {} NEW", typed(name))];
        }
        StoreEngineFails { why: Text } = ("store-engine-fails", Warning, Store) {
            text: "the store is not working on {name}: {why}";
            commands: ["zoneward store ls"];
            private: [why];
        }
        StoreEngineApart { port: u16 } = ("store-engine-apart", Warning, Store) {
            text: "the store's other nodes cannot reach {name}: open TCP port {port} in its firewall";
            commands: ["zoneward store ls"];
        }
        GarageUnfit { found: Option<String>, tested: String } = ("garage-unfit", Warning, Store) {
            if (let Some(found) = found) {
                text: "garage on {name} is release {found}, which is not supported: only release {tested} is tested";
            }
            text: "the store needs the program garage on {name}. Release {tested} is tested";
            commands: [t!(
                "sudo micromamba create -y -p /opt/garage -c conda-forge garage={} && sudo ln -sf \
                 /opt/garage/bin/garage /usr/local/bin/",
                typed(tested)
            )];
        }
        StoreCopyIncomplete { blocks: u64 } = ("store-copy-incomplete", Info, Store) {
            text: "the store's copy on {name} is missing {}. Missing blocks are fetched automatically if the other \
                 nodes are online and its disks work",
                plural(*blocks, "block", "blocks");
            commands: ["zoneward store ls"];
        }
        StoreUnchecked {} = ("store-unchecked", Info, Store) {
            text: "the store's copies are being verified, and are not counted until that has finished";
            commands: ["zoneward store ls"];
        }
        StoreFewCopies { copies: u64 } = ("store-few-copies", Info, Store, is_advice) {
            text: "the store keeps {} of each object, so it stops accepting objects if one node fails",
                plural(*copies, "copy", "copies");
            commands: ["zoneward store set --copies 3"];
        }
        StoreEmpty {} = ("store-empty", Info, Store) {
            text: "the store has no bucket yet";
            commands: ["zoneward store bucket add NAME --credentials-file FILE"];
        }
        BucketUnsaved { bucket: String } = ("bucket-unsaved", Warning, Store, is_advice) {
            text: "no source backs up the store's bucket {bucket}";
            commands: [t!("zoneward source add {}", typed(&format!("dfs://{bucket}")))];
        }

        KitInHome { path: String } = ("kit-in-home", Warning, Kit, is_advice, is_local) {
            text: "the recovery kit is still on this node ({path}): print it, keep it elsewhere, and delete the file";
            commands: open_kit(path);
            notify: AlertTiming::monthly(2 * DAY_MS);
            private: [path];
        }
        KitUnproved {} = ("kit-unproved", Warning, Kit, is_advice, is_local) {
            text: "the recovery kit has not been tested on this node since the keys were created or changed: enter \
                 its 24 recovery words";
            commands: ["zoneward key show-recovery --same-words"];
            // The list has waited two days already.
            notify: AlertTiming::monthly(0);
        }
        KitOutdated {} = ("kit-outdated", Warning, Kit, is_advice, is_local) {
            text: "the targets have changed since the recovery kit was written: print it again";
            commands: ["zoneward key show-recovery --same-words"];
            notify: AlertTiming::monthly(2 * DAY_MS);
        }

        NoticeUndelivered { channel: String } = ("notice-undelivered", Warning, Notices) {
            text: "notifications cannot be delivered through channel {channel}";
            commands: [t!("zoneward notify test {}", typed(channel))];
            notify: AlertTiming::after(2 * HOUR_MS);
        }
        ChannelsUnreadable { why: Text } = ("channels-unreadable", Warning, Notices, is_local) {
            text: "this node cannot send notifications: {why}";
            commands: ["zoneward notify ls"];
            private: [why];
        }

        // Only used in the notification after a backup without a daemon: the state keeps no trace of it.
        BackupFailed { code: u16 } = ("backup-failed", Warning, Zone) {
            text: "the last backup failed (ZW-{code})";
            commands: ["zoneward backup"];
        }

        // Only a target server has this one.
        AccountSilent { account: String, age_ms: u64 } = ("account-silent", Warning, Target) {
            text: "account {account} has stored nothing for {}: ask its owner whether their backups still run. To \
                 stop these notifications, remove its tokens",
                age(*age_ms);
            commands: ["zoneward target token ls --data DIR"];
            notify: AlertTiming::after(2 * HOUR_MS);
        }

        // Only `doctor` looks for the rest.
        ZoneUnopened { code: u16, why: Text } = ("zone-unopened", Error, Zone) {
            text: "the zone cannot be opened (ZW-{code}): {why}";
            private: [why];
        }
        NoService { user: bool, elsewhere: Option<String> } = ("no-service", Warning, Service) {
            text: "no systemd unit starts this zone's backups at boot. If the unit is not installed, see \
                   docs/getting-started/install.md";
            commands: {
                let enable = systemctl(*user, "enable --now", "zoneward");
                [match elsewhere {
                    Some(home) => t!("{} && {enable}", link_home(*user, home)),
                    None => enable,
                }]
            };
        }
        ServiceStopped { unit: String, user: bool } = ("service-stopped", Error, Service) {
            text: "{unit} is enabled, but the daemon is not running";
            commands: [systemctl(*user, "restart", unit)];
        }
        ServiceNeedsLogin { unit: String } = ("service-needs-login", Info, Service) {
            text: "{unit} runs only while you are logged in";
            commands: ["loginctl enable-linger"];
        }
        PortShared { port: u16, unit: String, user: bool, other_home: String } = ("port-shared", Error, Service) {
            text: "the service for {other_home} also uses UDP port {port}, and only one can bind it: set \
                 ZONEWARD_LISTEN to another port";
            commands: [if !user && unit == "zoneward.service" {
                EDIT_SETTINGS.into()
            } else {
                systemctl(*user, "edit", unit)
            }];
        }
        DaemonDiffers { version: String, user: bool } = ("daemon-differs", Warning, Service) {
            text: "the daemon runs a different release ({version}) from this program: restart it";
            commands: [systemctl(*user, "restart", "zoneward")];
        }
        DaemonSilent { unit: Option<String>, user: bool, pid: Option<u64> } = ("daemon-silent", Error, Service) {
            text: "the daemon does not respond, so backups may not run: restart it";
            commands: match (unit, pid) {
                (Some(unit), _) => vec![systemctl(*user, "restart", unit)],
                (None, Some(pid)) => vec![t!("{}kill -KILL {pid}", sudo()), "zoneward up".into()],
                (None, None) => vec![t!("{}kill -KILL PID", sudo()), "zoneward up".into()],
            };
        }
        NoSchedule { schedule: String } = ("no-schedule", Warning, Service) {
            text: "no schedule is active, so backups do not start automatically";
            commands: [t!("zoneward schedule set {} --resume", typed(schedule))];
        }
        NobodyHeard { port: u16 } = ("nobody-heard", Warning, Devices) {
            text: "no other node is reachable. If they are running, a firewall may be blocking UDP port {port}";
            commands: [t!("sudo ufw allow {port}/udp")];
        }
        AddressForeign { address: String } = ("address-foreign", Warning, Devices) {
            text: "this node advertises {address}, which is not its address on the other nodes' network. Unless a \
                 router forwards it, correct --address or ZONEWARD_ADDRESS";
            commands: [EDIT_SETTINGS, "zoneward up --address HOST:PORT"];
            choice: either("correct the settings of the service", "start the daemon with the right address");
        }
        TargetFails { code: Option<u64>, why: Text, has_credentials: bool } = ("target-fails", Error, Target) {
            text: "target {name} failed a read/write test: {why}";
            commands: {
                let mut all = vec![t!("zoneward target test {}", typed(name))];
                if *has_credentials {
                    all.push(renewal(name, false));
                }
                all
            };
            private: [why];
        }
        SourceUnopened { path: String, why: Text } = ("source-unopened", Error, Source) {
            text: "{name} cannot be opened: {why}";
            commands: [t!("zoneward backup {}", typed(path))];
            private: [why];
        }
        DatabaseUncovered { source: String, from: String } = ("database-uncovered", Info, Source) {
            text: "no source covers the database server at {from}";
            commands: [t!("zoneward source add {} --from {}", typed(source), typed(from))];
        }
        ProjectUncovered { source: String } = ("project-uncovered", Info, Source) {
            text: "no source covers the Compose project {source}";
            commands: [t!("zoneward source add {}", typed(source))];
        }
        MachineUncovered { source: String } = ("machine-uncovered", Info, Source) {
            text: "no source covers the virtual machine {source}";
            commands: [t!("zoneward source add {}", typed(source))];
        }
        SnapshotToolMissing { tool: String, package: String } = ("snapshot-tool-missing", Warning, Source) {
            text: "cannot create a snapshot of {name}: {tool} is not installed";
            commands: [t!("sudo apt install {package}")];
        }
        SnapshotNeedsRoot { path: String } = ("snapshot-needs-root", Warning, Source) {
            text: "a snapshot of {name} usually needs root: run Zoneward as root, or back up without a snapshot";
            commands: [t!("zoneward source set {} --snapshot off", typed(path))];
        }
        HomeFull { path: String, free_bytes: u64, largest: Vec<(String, u64)> } = ("home-full", Warning, Home) {
            text: "only {} are free on the disk of the state directory: free up space. Largest items in the state \
                 directory: {}",
                size(*free_bytes), sizes(largest);
            commands: [t!("{}df -h {}", sudo(), typed(path))];
        }
        HomeOpen { path: String } = ("home-open", Warning, Home) {
            text: "other users on this node have access to {path}";
            commands: [t!("{}chmod 700 {}", sudo(), typed(path))];
        }
        HomeUnfit { file_system: String } = ("home-unfit", Warning, Home) {
            text: "the state directory is on {file_system}, where permissions, locks or syncs may be unreliable: \
                 stop the daemon, and move the directory to a local Linux disk";
            commands: ["zoneward --home DIR up"];
        }
        HomeUnchecked { why: Text } = ("home-unchecked", Warning, Home) {
            text: "cannot inspect the state directory, so check its disk and permissions: {why}";
            private: [why];
        }
        DisksUnwatched {} = ("disks-unwatched", Info, Devices) {
            text: "a failing disk on {name} would go unnoticed: monitoring disk health needs smartctl and root";
            commands: ["sudo apt install smartmontools"];
        }
        NobodyTold {} = ("nobody-told", Warning, Notices) {
            text: "no notifications are set up, so nobody is alerted when the backups need attention";
            commands: ["zoneward notify add mail ADDRESS --server HOST --user USER"];
        }
    }

    // The findings of the two ratings. Their commands follow from `RatingCause::next`.
    levels {
        AllSurvives {} = ("all-survives", Info, Zone) {
            text: "every source has a complete off-site copy that is at most a day old";
        }
        AllWorks {} = ("all-works", Info, Zone) {
            text: "all required nodes and targets respond, with one node to spare";
        }
        NoSources {} = ("no-sources", Warning, Zone) {
            text: "no folders are selected for backup";
            notify: AlertTiming::after(DAY_MS);
        }
        NoTargets {} = ("no-targets", Warning, Zone) {
            text: "no targets are configured";
            notify: AlertTiming::after(DAY_MS);
        }
        NeverStored {} of source = ("never-stored", Warning, Source) {
            if (source.others == 0) {
                text: "{} has not been backed up yet", sources(source);
            }
            text: "{} have not been backed up yet", sources(source);
            notify: AlertTiming::after(DAY_MS);
        }
        OnlyPart { files, bytes } of source = ("backup-in-parts", Warning, Source) {
            text: "only part of {} is backed up so far; remaining: {}, {}",
                sources(source), plural(*files, "file", "files"), size(*bytes);
            notify: AlertTiming::after(DAY_MS);
        }
        StoredInPart {} of source = ("stored-in-part", Error, Source) {
            text: "the backup of {} is incomplete: copies are damaged or lost", sources(source);
        }
        // A daily backup is a little over a day old each night.
        Stale { age_ms } of source = ("backup-stale", if *age_ms > WEEK_MS { Warning } else { Info }, Source) {
            text: "the newest complete checkpoint of {} is {} old", sources(source), age(*age_ms);
        }
        OneDisk { target } of source = ("one-disk", Warning, Zone) {
            if (source.others == 0) {
                text: "{} is no longer backed up, and all copies may be on one disk (target {target})", sources(source);
            }
            text: "{} are no longer backed up, and all copies may be on one disk (target {target})", sources(source);
        }
        SameDisk { target } of source = ("same-disk", Warning, Zone, is_advice) {
            text: "the files of {} are on the same disk as their recent copies (target {target})", sources(source);
            notify: AlertTiming::monthly(2 * DAY_MS);
        }
        DiskUnknown { target } of source = ("disk-unknown", Warning, Zone, is_advice) {
            text: "the files of {} may be on the same disk as their recent copies (target {target})", sources(source);
            notify: AlertTiming::monthly(2 * DAY_MS);
        }
        PlaceUnknown { target } of source = ("place-unknown", Info, Zone, is_advice) {
            text: "target {target} holds {}, but it may be at the same site", sources(source);
        }
        OneDevice { device } of source = ("one-device", Info, Zone, is_advice) {
            text: "one node ({device}) holds the files and all recent copies of {}", sources(source);
        }
        OneSite {} of source = ("one-site", Info, Zone, is_advice) {
            text: "no off-site target has a complete copy of {}", sources(source);
        }
        Unread { paths, first } of source = ("files-unread", Warning, Source) {
            text: "{} of {} could not be read, so the current version cannot be restored: {first}",
                plural(*paths, "path", "paths"), sources(source);
            private: [first];
        }
        Lost {} of source = ("source-lost", Error, Source) {
            text: "the node that held {} is lost, and the backup is incomplete", sources(source);
        }
        AllLost {} = ("all-lost", Error, Zone) {
            text: "all sources are lost, and none has a complete checkpoint left";
        }
        CopiesMissing { copies, too_few_targets } = ("copies-missing", Info, Zone) {
            if (!too_few_targets) {
                text: "{} still to be created", plural(*copies, "copy is", "copies are");
            }
            text: "{} missing, because there are too few targets", plural(*copies, "copy is", "copies are");
        }
        CopiesDamaged { copies, targets } = ("copies-damaged", Error, Zone) {
            text: "{} damaged or lost and not replaced yet (target {})",
                plural(*copies, "copy is", "copies are"), Text::join(targets, ", ");
        }
        Unaudited { copies, target } = ("copies-unaudited", Warning, Zone) {
            text: "{} not been checked for a long time; the longest unchecked is on {target}",
                plural(*copies, "copy has", "copies have");
            notify: AlertTiming::after(DAY_MS);
        }
        OlderDamaged { sectors } = ("older-damaged", Error, Zone) {
            text: "older checkpoints cannot be fully restored: no readable copy of {} is left",
                plural(*sectors, "sector", "sectors");
        }
        OriginalGone { node } of source = ("original-gone", Warning, Source) {
            text: "node {node} is lost, and with it {}: only the backup is left", sources(source);
        }
        Refused { code, why } of source = ("source-refused", Warning, Source) {
            text: "the last backup could not update {} (ZW-{code}): {why}", sources(source);
            private: [why];
        }
        WrongTarget { target } = ("target-exchanged", Warning, Target) {
            text: "the address of target {target} now points to different storage, so its copies are not counted";
        }
        TargetMissing { target } = ("target-missing", Warning, Target) {
            text: "target {target} may be lost, so its copies are not counted until it responds";
            notify: AlertTiming::after(DAY_MS);
        }
        LoginUnprinted { target } = ("login-unprinted", Warning, Kit, is_advice) {
            text: "the recovery kit lacks the credentials of target {target}: in a disaster recovery, nobody could \
                 access it";
            notify: AlertTiming::monthly(2 * DAY_MS);
        }
        KitUnconfirmed { node } = ("kit-unconfirmed", Warning, Kit, is_advice) {
            text: "the recovery kit may exist only on {node}: if all nodes were lost, nobody could read the backups";
            notify: AlertTiming::monthly(2 * DAY_MS);
        }
        OneNode {} = ("one-node", Info, Devices, is_advice) {
            text: "the zone has only one node";
        }
        OneWay { node } = ("one-way", Info, Zone, is_advice) {
            text: "only {node} has direct access to a target: backups stop if this node fails";
        }
        FewNodes { voters, working } = ("few-nodes", Info, Zone, is_advice) {
            if (*working == 1) {
                text: "only one node accepts work";
            }
            text: "{}: too few to keep a quorum if one fails", plural(*voters as u64, "node votes", "nodes vote");
        }
        NodeDown { node, standing } = ("device-silent", Warning, Devices) {
            text: "{}", down(node, *standing);
            notify: AlertTiming::after(if sleeps(node) { WEEK_MS } else { DAY_MS });
        }
        SourceWaits { node, standing } of source = ("source-waits", Warning, Source) {
            if (*standing == Some(MemberState::Standby)) {
                text: "the backup of {} is waiting: node {node} is on standby", sources(source);
            }
            if (*standing == Some(MemberState::Draining)) {
                text: "the backup of {} is waiting: node {node} accepts no work", sources(source);
            }
            if (*standing == Some(MemberState::Member)) {
                text: "the backup of {} is waiting: node {node} is unreachable", sources(source);
            }
            text: "the backup of {} is waiting: no node is left that can run it ({node})", sources(source);
            notify: AlertTiming::after(DAY_MS);
        }
        Electing {} = ("electing", Info, Devices) {
            text: "the nodes are electing a leader";
        }
        NoDaemon {} = ("no-daemon", Warning, Service) {
            text: "the zone has several nodes, and no daemon is running on this one: this status may be out of date";
        }
        UpgradeNeeded { node } = ("upgrade-needed", Error, Zone, is_local) {
            text: "{node} makes only offline backups until the zone is upgraded";
            // This is temporary during a rolling upgrade.
            notify: AlertTiming::after(10 * MINUTE_MS);
        }
        NobodyWorks { node } = ("nobody-works", Warning, Devices) {
            text: "no node accepts work: {node} is set not to accept any";
            notify: AlertTiming::after(DAY_MS);
        }
        NoMajority { heard, voters, node, standing } = ("no-majority", Error, Devices) {
            if (*heard == 1) {
                text: "1 of {} is reachable: no quorum; {}",
                    plural(*voters as u64, "voting node", "voting nodes"), down(node, *standing);
            }
            text: "{heard} of {} are reachable: no quorum; {}",
                plural(*voters as u64, "voting node", "voting nodes"), down(node, *standing);
            // A laptop that is off site reaches no quorum either.
            notify: AlertTiming::after(if sleeps(me) || sleeps(node) { DAY_MS } else { 10 * MINUTE_MS });
        }
        AllPaused { target } = ("all-paused", Warning, Zone) {
            text: "all targets are paused, including {target}";
            notify: AlertTiming::after(DAY_MS);
        }
        TargetAway { target, all } = ("target-away", Warning, Target) {
            if (*all) {
                text: "no writable target responds, including {target}";
            }
            text: "target {target} does not respond";
            notify: AlertTiming::after(DAY_MS);
        }
        Unreadable { target, gone } of source = ("not-restorable", Error, Zone) {
            if (let Some(t) = target) {
                text: "{} cannot be fully restored while target {t} is unreachable", sources(source);
            }
            text: "{} cannot be fully restored: some of the data has no readable copy left", sources(source);
        }
        NothingWorks { node, standing } = ("nothing-works", Error, Zone) {
            text: "there is no quorum, and no target responds; {}", down(node, *standing);
        }
    }
}
