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
use super::kind::{HOUR_MS, HealthIssueArea, MINUTE_MS, Pace, PrivateText, Row, methods, table};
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
            text: "a backup was cut: zoneward backup resumes it";
            commands: ["zoneward backup"];
            notify: Pace::after(DAY_MS);
        }
        RecoveryUnfinished {} = ("recovery-unfinished", Error, Zone, is_local, explains_choice) {
            text: "the recovery is unfinished, so no new backups are made";
            full: t!(
                "{text}: put the files in their places with zoneward recover --in-place. If they are there already: \
                 zoneward recover --finish"
            );
            commands: ["zoneward recover --in-place", "zoneward recover --finish"];
            choice: either("put the files in their places", "end the recovery, if they are there already");
        }
        NotBack { part: PendingItemKind, name: String } = ("not-back", Warning, Zone) {
            text: "{}", not_back(*part, name);
            commands: [pending_recovery::command(*part, name)];
        }
        SecretStale { holders: u64, keepers: u64 } = ("secret-stale", Warning, Zone) {
            if (*keepers == 1) {
                text: "a device that knew the zone's secret was removed or lost: the next backup makes a new secret";
            }
            text: "a device that knew the zone's secret was removed: {holders} of {} have the new one, more than half \
                   are needed",
                plural(*keepers, "device", "devices");
            commands: [if *keepers == 1 { "zoneward backup" } else { "zoneward node ls" }];
            notify: Pace::after(DAY_MS);
        }
        DeviceRemoved { devices: Vec<String> } = ("device-removed", Error, Devices, is_local) {
            text: "this device was removed from the zone: its key is not accepted by {}; to come back, join again with \
                   a new, empty folder as --home",
                Text::join(devices, ", ");
            commands: ["zoneward --home DIR join CODE"];
        }
        ZoneForked { devices: Vec<String>, targets: Vec<String> } = ("zone-forked", Error, Devices) {
            text: "the zone has two histories, because a device was put back to an earlier state. The other one is on \
                   {}. Nothing is deleted until you keep the backups of both",
                Text::join(devices.iter().chain(targets), ", ");
            full: text + ": " + "zoneward zone reunite";
            commands: ["zoneward zone reunite"];
        }
        DeviceDoubled { running: bool } = ("device-doubled", Error, Devices) {
            if (*running) {
                text: "two machines run as {name}, and only one is backed up: switch the copy off, or let it join with \
                       an empty home";
            }
            text: "{name} was an old copy of itself twice. If two machines take turns as it, let one join with an \
                   empty home";
            commands: ["zoneward node invite"];
        }
        SideBackups { backups: u64 } = ("side-backups", Info, Devices, is_local) {
            text: "this device made {} without the other devices: they take that over by themselves",
                plural(*backups, "backup", "backups");
            commands: ["zoneward checkpoints"];
        }
        RosterMissing {} = ("roster-missing", Warning, Devices, is_advice) {
            text: "any device can let others in, until the owner signs the list of devices";
            full: text + ": " + "zoneward node confirm";
            commands: ["zoneward node confirm"];
            notify: Pace::monthly(2 * WEEK_MS).even_if_info();
        }
        RemovalUnconfirmed { devices: Vec<String> } = ("removal-unconfirmed", Warning, Devices) {
            text: "the owner has not confirmed the removal of {}", Text::join(devices, ", ");
            full: text + ": " + "zoneward node confirm";
            commands: ["zoneward node confirm"];
            notify: Pace::after(DAY_MS);
        }
        WipeUnconfirmed { devices: Vec<String> } = ("wipe-unconfirmed", Warning, Devices) {
            text: "the wipe of {} waits for the owner's signature", Text::join(devices, ", ");
            full: text + ": " + "zoneward node confirm";
            commands: ["zoneward node confirm"];
            notify: Pace::after(DAY_MS);
        }
        VotersUnconfirmed {} = ("voters-unconfirmed", Warning, Devices) {
            text: "the owner has not confirmed who votes now, so a recovery may stop and ask";
            full: text + ": " + "zoneward node confirm";
            commands: ["zoneward node confirm"];
            notify: Pace::after(DAY_MS);
        }
        FilesUnsteady { files: u64 } = ("files-unsteady", Info, Zone) {
            text: "{} changed while the last backup read them", plural(*files, "file", "files");
            commands: ["zoneward backup"];
        }
        NoRoom { checkpoint: u64 } = ("no-room", Warning, Zone) {
            text: "backup {checkpoint} waits, because its target is full: {MORE_SPACE:t}";
            commands: make_space();
            choice: make_space_choice();
        }
        RulesWait { checkpoints: u64, unchecked: bool } = ("rules-wait", Warning, Zone) {
            if (*unchecked) {
                text: "the zone's rules wait with forgetting {}: no newer one was checked and found whole",
                    plural(*checkpoints, "backup", "backups");
            }
            text: "the zone's rules wait with forgetting {}: only the owner may let so much go",
                plural(*checkpoints, "backup", "backups");
            commands: [if *unchecked { retention_holds::CHECK } else { retention_holds::CONFIRM }];
        }
        BackupsPushedOut { checkpoints: Vec<u64> } = ("backups-pushed-out", Warning, Zone) {
            text: "unusually many new backups have pushed out those of earlier days, which will be deleted unless you \
                   take them back";
            commands: [t!(
                "zoneward undelete {}",
                Vec::from_iter(checkpoints.iter().map(u64::to_string)).join(" ")
            )];
            notify: Pace::ONCE;
        }
        DeletingWaits { device: String, can_excuse: bool } = ("deleting-waits", Warning, Zone) {
            text: "rules and graces wait for {device} since {}, so old backups stay: switch it on, or go on without it",
                day(since_ms);
            commands: [t!("zoneward node excuse {}", typed(device))];
            notify: Pace::monthly(2 * DAY_MS);
        }
        StateLarge { bytes: u64, limit: u64 } = ("state-large", Warning, Zone) {
            text: "the zone's own records take {}, and at {} no backup can finish: delete old backups for good",
                size(*bytes), size(*limit);
            commands: [forget_and_prune()];
        }
        HandoversMany {} = ("handovers-many", Warning, Devices) {
            text: "votes have moved between devices so often that the owner must sign again";
            full: text + ": " + "zoneward node confirm";
            commands: ["zoneward node confirm"];
            notify: Pace::monthly(2 * DAY_MS);
        }
        TokenExpires { id: String, label: String, scopes: Vec<String>, life_days: u64, until_ms: u64 } =
        ("token-expires", Warning, Zone) {
            text: "the token {label} is valid only until {}: give its program a new one, or revoke it", day(*until_ms);
            commands: renew_token(id, label, scopes, *life_days);
        }
        TransfersPaused { until_ms: u64 } = ("transfers-paused", Info, Zone) {
            text: "transfers have been paused since {}: backups, copies and checks go on by themselves on {}",
                local_time(since_ms), local_time(*until_ms);
            commands: ["zoneward resume"];
        }
        WorkHeld { metered: bool, checkpoints: Vec<u64>, targets: Vec<String> } = ("work-held", Info, Devices) {
            text: "{}", work_held(name, *metered, checkpoints, targets);
            commands: [t!("zoneward schedule conditions --{} run", if *metered { "metered" } else { "battery" })];
        }
        PruneCut {} = ("prune-cut", Warning, Zone, is_local) {
            text: "a prune was cut, and no room is freed until it ends";
            full: text + ": " + prune_command(false);
            commands: [prune_command(false)];
            notify: Pace::after(DAY_MS);
        }
        PruneDue { bytes: u64, of: u64, needs_owner: bool } = ("prune-due", Info, Zone, is_advice) {
            text: "a prune is due: about {} of {} belong to forgotten backups", size(*bytes), size(*of);
            commands: [prune_command(*needs_owner)];
        }
        PruneWaits { same_place_as: Option<String> } = ("prune-waits", Info, Target) {
            if (let Some(other) = same_place_as) {
                text: "a prune cannot copy repacked data to target {name}, because target {other} has the same place \
                       and gets that copy. Give one of them another place with zoneward target set --domain, or remove \
                       one";
            }
            text: "a prune waits for target {name}: space is freed only after that target has the repacked data. \
                   Connect or resume the target, or remove it if it is gone for good. Rotating disks without a \
                   permanent target must be connected together";
        }
        ReplacedDataKept { is_needed: bool, devices: Vec<String> } = ("replaced-data-kept", Warning, Target) {
            if (!devices.is_empty()) {
                text: "target {name} has old data that backups may still need, and the older release on {} can delete \
                       it. Update or stop that device now",
                    Text::join(devices, ", ");
            }
            if (!is_needed) {
                text: "target {name} lacks data that an earlier prune has repacked. It keeps the old data, and frees \
                       no space, until it has the new data. If the target with the new data is lost, remove that one: \
                       the backups are then repaired from the old data";
            }
            text: "some backups have lost data that target {name} still has in its older form, and can be repaired";
            commands: is_needed.then_some("zoneward check --with-owner-key");
        }
        UpgradeBlocked { devices: Vec<String> } = ("upgrade-blocked", Warning, Zone, is_local) {
            text: "the upgrade waits for {}: install this release there and start it. Until then, an older release may \
                   prune data that a backup still needs, and you cannot repair backups from replaced data or delete \
                   unreferenced files. If a device is lost for good: zoneward node mark-faulty NAME",
                Text::join(devices, ", ");
            commands: ["zoneward node ls"];
            notify: Pace::after(DAY_MS);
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
                    either("go on with the rollback", "undo it, and bring the replaced files back")
                }
                RollbackPhase::Swapped => either(
                    "keep the rollback, and see how to delete the replaced files",
                    "undo it, and bring the replaced files back",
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
            text: "the rollback here is over, but it was cut before it told the zone, so backups still wait";
            full: text + ": " + "zoneward rollback";
            commands: ["zoneward rollback"];
        }
        Maintenance { reason: Text, whole_zone: bool } = ("maintenance", Warning, Zone) {
            text: "{}", rollback::maintenance(name, reason, since_ms);
            commands: ["zoneward rollback"];
            notify: Pace::after(DAY_MS);
            private: [reason];
        }

        ActorWaits { actor: Text, why: Text } = ("actor-waits", Warning, Service, is_local) {
            text: "the {actor} of this device tries again soon: {why}";
            commands: [t!("{}journalctl -e -t zoneward", sudo())];
            notify: Pace::after(DAY_MS);
            private: [why];
        }
        ChoreFails { chore: Text, why: Text } = ("chore-fails", Warning, Service, is_local) {
            text: "this device could not {chore}: {why}";
            commands: [t!("{}journalctl -e -t zoneward", sudo())];
            notify: Pace::after(DAY_MS);
            private: [why];
        }
        PortTaken { option: String, address: String } = ("port-taken", Warning, Service, is_local) {
            text: "the daemon could not use {address} (--{option}), and backs up without it: free it or set another \
                   address, and restart the daemon";
            commands: [t!("ss -tulpn sport = :{}", address.rsplit(':').next().unwrap_or_default())];
        }
        Searching {} = ("searching", Info, Devices, is_local) {
            text: "this device still looks for the others at new addresses: wait 30 s before you give them up";
            commands: ["zoneward status"];
        }
        ReleaseOlder { version: String } = ("release-older", Info, Devices, is_advice) {
            text: "{name} runs an older release ({version}) than another device: update it";
            commands: ["zoneward node ls"];
            notify: Pace::monthly(2 * WEEK_MS).even_if_info();
        }
        StateRepaired { what: Text } = ("state-repaired", Warning, Home, is_local) {
            text: "check this device's disk: {what}";
            commands: ["sudo smartctl -H DISK"];
            notify: Pace::ONCE;
            private: [what];
        }
        DiskFailing { disk: String, label: String, why: Text, holds: Vec<String>, least_bytes: u64 } =
        ("disk-failing", Warning, Devices) {
            if (holds.is_empty()) {
                text: "the disk {disk} ({label}) of {name} begins to fail: {why}. Replace it with one of at least {}",
                    size(*least_bytes);
            }
            text: "the disk {disk} ({label}) of {name} begins to fail: {why}. It holds {}. Replace it with one of at \
                   least {}",
                Text::join(holds, ", "), size(*least_bytes);
            commands: [t!("sudo smartctl -a {}", typed(disk))];
            private: [label, holds];
        }

        ClockWrong { ahead_ms: i64 } = ("clock-wrong", Warning, Clock) {
            if (*ahead_ms > 0) {
                text: "the clock of {name} is {} ahead of the zone's time; set it", age(ahead_ms.unsigned_abs());
            }
            text: "the clock of {name} is {} behind the zone's time; set it", age(ahead_ms.unsigned_abs());
            full: text + ": " + "sudo timedatectl set-ntp true";
            commands: ["sudo timedatectl set-ntp true"];
            notify: Pace::after(2 * HOUR_MS);
        }
        DatesAhead { ahead_ms: u64 } = ("dates-ahead", Warning, Clock, is_local) {
            text: "the zone's dates were {} ahead of this device's clock: the next change corrects them. If the clock \
                   is wrong, set it first",
                age(*ahead_ms);
            commands: ["sudo timedatectl set-ntp true"];
            notify: Pace::after(2 * HOUR_MS);
        }

        TargetUnusable { why: Text } = ("target-unusable", Warning, Target, is_local) {
            text: "target {name} cannot be used from here: {why}";
            commands: [t!("zoneward target test {}", typed(name))];
            notify: Pace::after(DAY_MS);
            private: [why];
        }
        TargetRolledBack { showed: Text } = ("target-rolled-back", Error, Target) {
            text: "target {name} showed {showed} on {}: the target was rolled back, or lost data", local_time(since_ms);
            commands: ["zoneward check"];
            notify: Pace::ONCE;
        }
        TargetArchived { sectors: u64 } = ("target-archived", Error, Target) {
            text: "the store of target {name} has moved the only copy of {} to its archive: thaw them there, and \
                   remove the rule that archives",
                plural(*sectors, "sector", "sectors");
            commands: ["zoneward check"];
        }
        TargetMended { files: u64 } = ("target-mended", Warning, Target, is_local) {
            text: "the disk of target {name} has damaged {}. Zoneward could mend that, but the disk may be failing: \
                   check all of it, and keep a copy on another one",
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
                text: "target {name} is evacuated";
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
            text: "target {name} is full in about {} at this rate, {} are left: {MORE_SPACE:t}",
                plural(*days, "day", "days"), size(*free_bytes);
            commands: make_space();
            choice: make_space_choice();
        }

        BackupLate { path: String, age_ms: u64, schedule: String } = ("backup-late", Warning, Source) {
            text: "{name} has had no backup for {}, and schedule {schedule} was due at least twice", age(*age_ms);
            commands: [t!("zoneward backup {}", typed(path))];
            notify: Pace::after(2 * HOUR_MS);
        }
        SourceLate { path: String, late_ms: u64, off: Option<String> } = ("source-late", Info, Source) {
            if (let Some(device) = off) {
                text: "the backup of {name} is {} late: {device} is off", age(*late_ms);
            }
            text: "the backup of {name} is {} late", age(*late_ms);
            commands: [t!("zoneward backup {}", typed(path))];
        }
        BacklogGrows { bytes: u64, before: u64 } = ("backlog-grows", Info, Zone, is_local) {
            text: "more is left without a backup each day: {} now, {} three days ago", size(*bytes), size(*before);
            commands: ["zoneward top"];
        }
        Backlog { path: String, bytes: u64, files: u64, age_ms: u64 } = ("backlog", Warning, Source) {
            text: "{} of new data in {} not backed up, the last backup of it is {} old",
                size(*bytes), plural(*files, "file is", "files are"), age(*age_ms);
            full: text + ": " + t!("zoneward backup {}", typed(path));
            commands: [t!("zoneward backup {}", typed(path))];
            notify: Pace::after(2 * HOUR_MS);
        }
        SourcePassed { node: String, why: Text } = ("source-passed", Info, Source) {
            text: "device {node} could not read {name} for the last backup, so another device did: {why}";
            commands: ["zoneward doctor"];
            private: [why];
        }
        SourceUnfed { path: String, age_ms: u64 } = ("source-unfed", Warning, Source) {
            text: "nothing new has come to {name} for {}: look at the phone or the program that should feed it",
                age(*age_ms);
            commands: [t!("zoneward backup {}", typed(path))];
        }
        SourceEmpty { path: String, excluded: u64 } = ("source-empty", Warning, Source) {
            if (*excluded == 0) {
                text: "the last backup of {name} has no file: check its path, and that its disk is mounted";
            }
            text: "the last backup of {name} has no file, because its settings exclude everything: check its patterns";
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
                text: "the backups of {outer} numbered {first} to {last} may contain copies of {name} that every \
                       device can read: to remove them, forget these backups and prune";
            }
            text: "the backups of {outer} numbered {first} to {last} may contain copies of {name} on targets that it \
                   has not chosen: to remove them, forget these backups and prune";
            // Whether to delete backups is the owner's decision.
            commands: ["zoneward checkpoints"];
        }
        CommandFailed { path: String, failures: u64 } = ("command-failed", Warning, Source) {
            if (path.starts_with("docker://")) {
                text: "after the last backup of {name}, a container did not start again, or a command failed";
            }
            text: "after the last backup of {name}, its command failed or its snapshot was not removed";
            commands: [t!("zoneward backup {}", typed(path))];
        }
        FileStuck { path: String, file: String, bytes: u64, tries: u32 } = ("file-stuck", Warning, Source, is_local) {
            text: "{file} ({}) of {name} was begun {tries} times and never arrived: keep its computer awake for one \
                   backup, or exclude it",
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
            text: "{name} has patterns of an earlier release, which also leave out notes, mail and saved games: \
                   replace them";
            commands: [replace_patterns(path, patterns)];
        }
        LogUnsafe { path: String } = ("log-unsafe", Warning, Source, is_advice) {
            text: "the log of {name} may replay to other rows: restart its server with binlog_format=ROW";
            commands: [t!("zoneward backup {}", typed(path))];
        }
        LoadCut { path: String, databases: Vec<String> } = ("load-cut", Error, Source, is_local) {
            text: "a load into {name} was cut, and left {} half loaded: drop that, and load it again",
                Text::join(databases, ", ");
            commands: [t!("zoneward backup {}", typed(path))];
            private: [databases];
        }
        DrillFailed { path: String, checkpoint: u64, why: Text } = ("drill-failed", Error, Source) {
            text: "the drill of {name} in backup {checkpoint} failed: {why}";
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
            text: "schedule {schedule} has come twice without a drill of {name}";
            commands: [t!("zoneward check --drill {}", typed(path))];
        }
        MirrorBehind { path: String, why: Text } = ("mirror-behind", Warning, Source) {
            text: "the mirror {path} lacks the newest backup of {name}: {why}";
            commands: [t!("zoneward mirror update {}", typed(path))];
            private: [why];
        }
        TakeoverWaits { path: String } = ("takeover-waits", Error, Source) {
            text: "the mirror {path} waits for you to take over, because the newest files are suspect";
            commands: [t!("zoneward mirror takeover {}", typed(path))];
        }
        MirrorApart { path: String } = ("mirror-apart", Warning, Source) {
            text: "another device has taken over from {path}, which may have work that is in no backup";
            commands: [t!("zoneward mirror rejoin {}", typed(path))];
        }
        MirrorPutAside { path: String, aside: String } = ("mirror-put-aside", Warning, Source) {
            text: "files of {path} were in no backup, and were put aside: take what you need from {aside}";
            commands: [
                t!("{}ls -lR {}", sudo(), typed(aside)),
                t!("{}rm -rI {} && zoneward mirror update {}", sudo(), typed(aside), typed(path)),
            ];
        }
        ProgramFailed { path: String, why: Text } = ("program-failed", Error, Source) {
            text: "the program that uses {path} does not work: {why}";
            commands: ["zoneward mirror ls"];
            private: [why];
        }
        MomentsNeedDaemon {} = ("moments-need-daemon", Warning, Source, is_local) {
            text: "{name} is continuous, but no daemon runs here to record its changes";
            commands: ["zoneward up"];
            notify: Pace::after(DAY_MS);
        }
        SourceUnfollowed { path: String, off: Option<String> } = ("source-unfollowed", Warning, Source) {
            if (let Some(device) = off) {
                text: "{device} is off or away, so no new moments of {name} are known";
            }
            text: "no device records the changes of {name} now";
            commands: [t!("zoneward backup {}", typed(path))];
            notify: Pace::after(if off.as_deref().is_some_and(sleeps) { DAY_MS } else { 2 * HOUR_MS });
        }
        MomentsStopped { path: String, why: Text } = ("moments-stopped", Warning, Source) {
            text: "the changes of {name} are not recorded: {why}";
            commands: [t!("zoneward backup {}", typed(path))];
            notify: Pace::after(2 * HOUR_MS);
            private: [why];
        }
        MomentsUnsent { why: Option<Text> } = ("moments-unsent", Warning, Source) {
            if (let Some(why) = why) {
                text: "no target has the changes of {name} since {}: {why}", local_time(since_ms);
            }
            text: "no target has the changes of {name} since {}", local_time(since_ms);
            commands: ["zoneward target ls"];
            notify: Pace::after(2 * HOUR_MS);
            private: [why];
        }
        SourcePolled { path: String, why: Text } = ("source-polled", Info, Source, is_advice) {
            text: "{name} is scanned each minute instead of watched: {why}";
            commands: [t!("zoneward versions {}", typed(path))];
            private: [why];
        }
        ChangesMissed { path: String, changes: u64 } = ("changes-missed", Info, Source) {
            text: "only a later scan found {} in {name}, so some moments show older content",
                plural(*changes, "change", "changes");
            commands: [t!("zoneward versions {}", typed(path))];
        }
        FilesLate { path: String, files: u64 } = ("files-late", Info, Source) {
            text: "the newest moment of {name} lacks the last change of {}", plural(*files, "file", "files");
            commands: [t!("zoneward backup {}", typed(path))];
        }
        DatabaseInFolder { folder: String, source: String, from: String } =
        ("database-in-folder", Warning, Source, is_advice, is_local) {
            text: "{name} holds the files of a running database, whose copy may not start: {folder}. The database \
                   needs a source of its own";
            commands: [t!("zoneward source add {} --from {}", typed(source), typed(from))];
            private: [folder, source, from];
        }
        MassChange { checkpoint: u64, before: Option<u64>, files: u64, of: u64, ruined: bool } =
        ("sudden-change", Error, Source) {
            if (*ruined) {
                text: "{files} of {of} files of {name} look ruined, as by ransomware. Their good versions are kept \
                       until you answer";
            }
            text: "{}: was that you? The earlier files are kept for at least 30 days, unless the owner forgets them",
                retention_holds::sudden_text(name, *checkpoint, *files, *of);
            commands: if *ruined {
                [t!("zoneward undo {}", typed(name)), t!("zoneward undo {} --that-was-me", typed(name))]
            } else {
                look_or_confirm(*checkpoint, *before)
            };
            choice: if *ruined {
                either("see the ruined files, and get them back", "end this alarm, if it was you")
            } else {
                look_or_confirm_choice()
            };
            notify: if *ruined { Pace::after(0) } else { Pace::ONCE };
        }
        MaybeOlder { checkpoint: u64, before: Option<u64> } = ("maybe-older", Warning, Source) {
            text: "{name} came to its new device without a restore, so backup {checkpoint} may have an older copy. The \
                   backup before is kept until you answer";
            commands: look_or_confirm(*checkpoint, *before);
            choice: look_or_confirm_choice();
            notify: Pace::ONCE;
        }

        StoreObjectsLost { objects: Vec<String> } = ("store-objects-lost", Error, Store) {
            text: "no device of the store has all of these objects: {}. Restore them; delete those that no backup has",
                Text::join(objects, ", ");
            commands: [t!(
                "zoneward restore latest {} --in-place --overwrite always",
                Vec::from_iter(objects.iter().map(|it| typed(it))).join(" ")
            )];
            private: [objects];
        }
        BucketEmptied { bucket: String, objects: u64 } = ("bucket-emptied", Error, Store) {
            text: "the store has made its bucket {bucket} again, which had {}: restore it",
                plural(*objects, "object", "objects");
            commands: [t!("zoneward restore latest {} --in-place", typed(&format!("dfs://{bucket}")))];
        }
        StoreLacksDisks { devices: u64 } = ("store-lacks-disks", Warning, Store) {
            text: "the store needs a disk on {}", plural(*devices, "more device", "more devices");
            commands: ["zoneward store disk add DIR --size SIZE"];
        }
        StoreFull { path: Option<String> } = ("store-full", Warning, Store) {
            if (let Some(path) = path) {
                text: "{path} on {name} has less than its reserve free, so the store takes nothing new: make room, or \
                       add a disk";
            }
            text: "the store is full, and takes nothing new: delete objects, or add a disk";
            commands: ["zoneward store disk add DIR --size SIZE"];
        }
        StoreDiskMissing { path: String, least_bytes: u64 } = ("store-disk-missing", Warning, Store) {
            text: "the store's disk {path} on {name} is missing: mount it. If it is dead, a new one needs at least {}",
                size(*least_bytes);
            commands: [t!("zoneward store disk replace {} DIR --apply", typed(path))];
        }
        StoreDeviceSilent {} = ("store-device-silent", Warning, Store) {
            text: "{name} has a copy of the store, and does not answer: switch it on, or replace it if it is dead";
            commands: [t!("zoneward node replace {} NEW", typed(name))];
        }
        StoreEngineFails { why: Text } = ("store-engine-fails", Warning, Store) {
            text: "the store does not work on {name}: {why}";
            commands: ["zoneward store ls"];
            private: [why];
        }
        StoreEngineApart { port: u16 } = ("store-engine-apart", Warning, Store) {
            text: "the store's other devices do not reach {name}: let TCP port {port} through its firewall";
            commands: ["zoneward store ls"];
        }
        GarageUnfit { found: Option<String>, tested: String } = ("garage-unfit", Warning, Store) {
            if (let Some(found) = found) {
                text: "garage on {name} is release {found}, and is refused: only release {tested} is tested";
            }
            text: "the store needs the program garage on {name}. Release {tested} is tested";
            commands: [t!(
                "sudo micromamba create -y -p /opt/garage -c conda-forge garage={} && sudo ln -sf \
                 /opt/garage/bin/garage /usr/local/bin/",
                typed(tested)
            )];
        }
        StoreCopyIncomplete { blocks: u64 } = ("store-copy-incomplete", Info, Store) {
            text: "the store's copy on {name} lacks {}. They are fetched if the other devices are on and its disks \
                   work",
                plural(*blocks, "block", "blocks");
            commands: ["zoneward store ls"];
        }
        StoreUnchecked {} = ("store-unchecked", Info, Store) {
            text: "the store's copies are being checked, and count once that has ended";
            commands: ["zoneward store ls"];
        }
        StoreFewCopies { copies: u64 } = ("store-few-copies", Info, Store, is_advice) {
            text: "the store keeps {} of each object, so it stops taking objects when one device fails",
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
            text: "the recovery kit still lies in this zone ({path}): print it, store it elsewhere, delete it";
            commands: open_kit(path);
            notify: Pace::monthly(2 * DAY_MS);
            private: [path];
        }
        KitUnproved {} = ("kit-unproved", Warning, Kit, is_advice, is_local) {
            text: "the recovery kit was not tried here since the keys were made or changed: type its 24 words";
            commands: ["zoneward key show-recovery --same-words"];
            // The list has waited two days already.
            notify: Pace::monthly(0);
        }
        KitOutdated {} = ("kit-outdated", Warning, Kit, is_advice, is_local) {
            text: "the targets have changed since the recovery kit was written: print it again";
            commands: ["zoneward key show-recovery --same-words"];
            notify: Pace::monthly(2 * DAY_MS);
        }

        NoticeUndelivered { channel: String } = ("notice-undelivered", Warning, Notices) {
            text: "notices do not arrive through channel {channel}";
            commands: [t!("zoneward notify test {}", typed(channel))];
            notify: Pace::after(2 * HOUR_MS);
        }
        ChannelsUnreadable { why: Text } = ("channels-unreadable", Warning, Notices, is_local) {
            text: "this device cannot send notices: {why}";
            commands: ["zoneward notify ls"];
            private: [why];
        }

        // Only a notice at the end of a backup without a daemon has this one: the state keeps no trace of it.
        BackupFailed { code: u16 } = ("backup-failed", Warning, Zone) {
            text: "the last backup failed (ZW-{code})";
            commands: ["zoneward backup"];
        }

        // Only a target server has this one.
        AccountSilent { account: String, age_ms: u64 } = ("account-silent", Warning, Target) {
            text: "account {account} has stored nothing for {}: ask its owner whether their backups still run. \
                   Removing its tokens ends these notices",
                age(*age_ms);
            commands: ["zoneward target token ls --data DIR"];
            notify: Pace::after(2 * HOUR_MS);
        }

        // Only `doctor` looks for the rest.
        ZoneUnopened { code: u16, why: Text } = ("zone-unopened", Error, Zone) {
            text: "the zone cannot be opened (ZW-{code}): {why}";
            private: [why];
        }
        NoService { user: bool, elsewhere: Option<String> } = ("no-service", Warning, Service) {
            text: "no systemd unit starts this zone's backups at boot. If the unit is not installed, see \
                   docs/install.md";
            commands: {
                let enable = systemctl(*user, "enable --now", "zoneward");
                [match elsewhere {
                    Some(home) => t!("{} && {enable}", link_home(*user, home)),
                    None => enable,
                }]
            };
        }
        ServiceStopped { unit: String, user: bool } = ("service-stopped", Error, Service) {
            text: "{unit} is enabled, but no daemon runs";
            commands: [systemctl(*user, "restart", unit)];
        }
        ServiceNeedsLogin { unit: String } = ("service-needs-login", Info, Service) {
            text: "{unit} runs only while you are logged in";
            commands: ["loginctl enable-linger"];
        }
        PortShared { port: u16, unit: String, user: bool, other_home: String } = ("port-shared", Error, Service) {
            text: "the service for {other_home} wants UDP port {port} too, so only one gets it: set ZONEWARD_LISTEN to \
                   another port";
            commands: [if !user && unit == "zoneward.service" {
                EDIT_SETTINGS.into()
            } else {
                systemctl(*user, "edit", unit)
            }];
        }
        DaemonDiffers { version: String, user: bool } = ("daemon-differs", Warning, Service) {
            text: "the daemon runs another release ({version}) than this program: restart it";
            commands: [systemctl(*user, "restart", "zoneward")];
        }
        DaemonSilent { unit: Option<String>, user: bool, pid: Option<u64> } = ("daemon-silent", Error, Service) {
            text: "the daemon does not answer, so it may make no backups: restart it";
            commands: match (unit, pid) {
                (Some(unit), _) => vec![systemctl(*user, "restart", unit)],
                (None, Some(pid)) => vec![t!("{}kill -KILL {pid}", sudo()), "zoneward up".into()],
                (None, None) => vec![t!("{}kill -KILL PID", sudo()), "zoneward up".into()],
            };
        }
        NoSchedule { schedule: String } = ("no-schedule", Warning, Service) {
            text: "no schedule is active, so no backup starts by itself";
            commands: [t!("zoneward schedule set {} --resume", typed(schedule))];
        }
        NobodyHeard { port: u16 } = ("nobody-heard", Warning, Devices) {
            text: "no other device is heard. If they run, a firewall may block UDP port {port}";
            commands: [t!("sudo ufw allow {port}/udp")];
        }
        AddressForeign { address: String } = ("address-foreign", Warning, Devices) {
            text: "other devices are told {address}, which is not this device's address on their network. Unless a \
                   router forwards it, correct --address or ZONEWARD_ADDRESS";
            commands: [EDIT_SETTINGS, "zoneward up --address HOST:PORT"];
            choice: either("correct the settings of the service", "start the daemon with the right address");
        }
        TargetFails { code: Option<u64>, why: Text, has_credentials: bool } = ("target-fails", Error, Target) {
            text: "target {name} failed a test of writing and reading: {why}";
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
            text: "no snapshot of {name} can be made: {tool} is not installed";
            commands: [t!("sudo apt install {package}")];
        }
        SnapshotNeedsRoot { path: String } = ("snapshot-needs-root", Warning, Source) {
            text: "a snapshot of {name} usually needs root: run Zoneward as root, or read the live files";
            commands: [t!("zoneward source set {} --snapshot off", typed(path))];
        }
        HomeFull { path: String, free_bytes: u64, largest: Vec<(String, u64)> } = ("home-full", Warning, Home) {
            text: "only {} are free on the home's disk: make room. Largest in the home: {}",
                size(*free_bytes), sizes(largest);
            commands: [t!("{}df -h {}", sudo(), typed(path))];
        }
        HomeOpen { path: String } = ("home-open", Warning, Home) {
            text: "other users of this device have access to {path}";
            commands: [t!("{}chmod 700 {}", sudo(), typed(path))];
        }
        HomeUnfit { file_system: String } = ("home-unfit", Warning, Home) {
            text: "the home lies on {file_system}, where permissions, locks or syncs may not hold: stop the daemon, \
                   and move the home to a local Linux disk";
            commands: ["zoneward --home DIR up"];
        }
        HomeUnchecked { why: Text } = ("home-unchecked", Warning, Home) {
            text: "the home cannot be examined, so check its disk and permissions: {why}";
            private: [why];
        }
        DisksUnwatched {} = ("disks-unwatched", Info, Devices) {
            text: "a failing disk of {name} would go unnoticed: asking disks needs smartctl and root";
            commands: ["sudo apt install smartmontools"];
        }
        NobodyTold {} = ("nobody-told", Warning, Notices) {
            text: "nobody is told when the backups need attention";
            commands: ["zoneward notify add mail ADDRESS --server HOST --user USER"];
        }
    }

    // The findings of the two levels. Their commands follow from `RatingCause::next`.
    levels {
        AllSurvives {} = ("all-survives", Info, Zone) {
            text: "every source has a whole copy outside the site, not older than a day";
        }
        AllWorks {} = ("all-works", Info, Zone) {
            text: "all needed devices and targets answer, with one device to spare";
        }
        NoSources {} = ("no-sources", Warning, Zone) {
            text: "no folder is chosen to be backed up";
            notify: Pace::after(DAY_MS);
        }
        NoTargets {} = ("no-targets", Warning, Zone) {
            text: "there is no target for backups";
            notify: Pace::after(DAY_MS);
        }
        NeverStored {} of source = ("never-stored", Warning, Source) {
            if (source.others == 0) {
                text: "{} is in no backup yet", sources(source);
            }
            text: "{} are in no backup yet", sources(source);
            notify: Pace::after(DAY_MS);
        }
        OnlyPart { files, bytes } of source = ("backup-in-parts", Warning, Source) {
            text: "only a part of {} is backed up so far; still to come: {}, {}",
                sources(source), plural(*files, "file", "files"), size(*bytes);
            notify: Pace::after(DAY_MS);
        }
        StoredInPart {} of source = ("stored-in-part", Error, Source) {
            text: "the backup of {} is not whole: copies are damaged or lost", sources(source);
        }
        // A daily backup is a little over a day old each night.
        Stale { age_ms } of source = ("backup-stale", if *age_ms > WEEK_MS { Warning } else { Info }, Source) {
            text: "the newest whole backup of {} is {} old", sources(source), age(*age_ms);
        }
        OneDisk { target } of source = ("one-disk", Warning, Zone) {
            if (source.others == 0) {
                text: "{} is no longer backed up, and all copies may be on one disk (target {target})", sources(source);
            }
            text: "{} are no longer backed up, and all copies may be on one disk (target {target})", sources(source);
        }
        SameDisk { target } of source = ("same-disk", Warning, Zone, is_advice) {
            text: "the files of {} are on the same disk as their recent copies (target {target})", sources(source);
            notify: Pace::monthly(2 * DAY_MS);
        }
        DiskUnknown { target } of source = ("disk-unknown", Warning, Zone, is_advice) {
            text: "the files of {} may be on the same disk as their recent copies (target {target})", sources(source);
            notify: Pace::monthly(2 * DAY_MS);
        }
        PlaceUnknown { target } of source = ("place-unknown", Info, Zone, is_advice) {
            text: "target {target} holds {}, but it may be in the same house", sources(source);
        }
        OneDevice { device } of source = ("one-device", Info, Zone, is_advice) {
            text: "one device ({device}) holds the files and all recent copies of {}", sources(source);
        }
        OneSite {} of source = ("one-site", Info, Zone, is_advice) {
            text: "no target outside the site has all of {}", sources(source);
        }
        Unread { paths, first } of source = ("files-unread", Warning, Source) {
            text: "{} of {} could not be read and so cannot be restored in the current state: {first}",
                plural(*paths, "path", "paths"), sources(source);
            private: [first];
        }
        Lost {} of source = ("source-lost", Error, Source) {
            text: "the device that held {} is gone, and the backup is incomplete", sources(source);
        }
        AllLost {} = ("all-lost", Error, Zone) {
            text: "all sources are gone, and none has a whole backup left";
        }
        CopiesMissing { copies, too_few_targets } = ("copies-missing", Info, Zone) {
            if (!too_few_targets) {
                text: "{} still to be made", plural(*copies, "copy is", "copies are");
            }
            text: "{} missing, and there are too few targets for them", plural(*copies, "copy is", "copies are");
        }
        CopiesDamaged { copies, targets } = ("copies-damaged", Error, Zone) {
            text: "{} damaged or lost and not replaced yet; on {}",
                plural(*copies, "copy is", "copies are"), Text::join(targets, ", ");
        }
        Unaudited { copies, target } = ("copies-unaudited", Warning, Zone) {
            text: "{} not been checked for a long time; the oldest check is on {target}",
                plural(*copies, "copy has", "copies have");
            notify: Pace::after(DAY_MS);
        }
        OlderDamaged { sectors } = ("older-damaged", Error, Zone) {
            text: "older backups cannot be restored in full: no readable copy is left of {}",
                plural(*sectors, "sector", "sectors");
        }
        OriginalGone { node } of source = ("original-gone", Warning, Source) {
            text: "device {node} is gone, and with it {}: only the backup is left", sources(source);
        }
        Refused { code, why } of source = ("source-refused", Warning, Source) {
            text: "the last backup could not update {} (ZW-{code}): {why}", sources(source);
            private: [why];
        }
        WrongTarget { target } = ("target-exchanged", Warning, Target) {
            text: "another store is at the address of target {target}, so its copies do not count";
        }
        TargetMissing { target } = ("target-missing", Warning, Target) {
            text: "target {target} may be lost, so its copies do not count until it answers";
            notify: Pace::after(DAY_MS);
        }
        LoginUnprinted { target } = ("login-unprinted", Warning, Kit, is_advice) {
            text: "the recovery kit lacks the login of target {target}: after a fire, nobody could get in";
            notify: Pace::monthly(2 * DAY_MS);
        }
        KitUnconfirmed { node } = ("kit-unconfirmed", Warning, Kit, is_advice) {
            text: "the recovery kit may exist only on {node}: if all devices were lost, nobody could read the backups";
            notify: Pace::monthly(2 * DAY_MS);
        }
        OneNode {} = ("one-node", Info, Devices, is_advice) {
            text: "the zone has only one device";
        }
        OneWay { node } = ("one-way", Info, Zone, is_advice) {
            text: "only {node} reaches a target by itself: backups stop if this device fails";
        }
        FewNodes { voters, working } = ("few-nodes", Info, Zone, is_advice) {
            if (*working == 1) {
                text: "only one device takes work";
            }
            text: "{}: too few to go on without one", plural(*voters as u64, "device votes", "devices vote");
        }
        NodeDown { node, standing } = ("device-silent", Warning, Devices) {
            text: "{}", down(node, *standing);
            notify: Pace::after(if sleeps(node) { WEEK_MS } else { DAY_MS });
        }
        SourceWaits { node, standing } of source = ("source-waits", Warning, Source) {
            if (*standing == Some(MemberState::Standby)) {
                text: "the backup of {} waits: device {node} is on standby", sources(source);
            }
            if (*standing == Some(MemberState::Draining)) {
                text: "the backup of {} waits: device {node} takes no work", sources(source);
            }
            if (*standing == Some(MemberState::Member)) {
                text: "the backup of {} waits: device {node} is not heard", sources(source);
            }
            text: "the backup of {} waits: no device is left to make it ({node})", sources(source);
            notify: Pace::after(DAY_MS);
        }
        Electing {} = ("electing", Info, Devices) {
            text: "the devices are choosing a leader";
        }
        NoDaemon {} = ("no-daemon", Warning, Service) {
            text: "the zone has several devices, and no daemon runs on this one: this status may be out of date";
        }
        UpgradeNeeded { node } = ("upgrade-needed", Error, Zone, is_local) {
            text: "{node} makes only offline backups until the zone is upgraded";
            // It passes while somebody updates one node after the other.
            notify: Pace::after(10 * MINUTE_MS);
        }
        NobodyWorks { node } = ("nobody-works", Warning, Devices) {
            text: "no device takes work: {node} was told not to";
            notify: Pace::after(DAY_MS);
        }
        NoMajority { heard, voters, node, standing } = ("no-majority", Error, Devices) {
            if (*heard == 1) {
                text: "1 of {} is heard: no majority; {}",
                    plural(*voters as u64, "voting device", "voting devices"), down(node, *standing);
            }
            text: "{heard} of {} are heard: no majority; {}",
                plural(*voters as u64, "voting device", "voting devices"), down(node, *standing);
            // A laptop that has left the house hears no majority either.
            notify: Pace::after(if sleeps(me) || sleeps(node) { DAY_MS } else { 10 * MINUTE_MS });
        }
        AllPaused { target } = ("all-paused", Warning, Zone) {
            text: "all targets are paused, including {target}";
            notify: Pace::after(DAY_MS);
        }
        TargetAway { target, all } = ("target-away", Warning, Target) {
            if (*all) {
                text: "no target that takes backups answers, including {target}";
            }
            text: "target {target} does not answer";
            notify: Pace::after(DAY_MS);
        }
        Unreadable { target, gone } of source = ("not-restorable", Error, Zone) {
            if (let Some(t) = target) {
                text: "{} cannot be restored in full while target {t} does not answer", sources(source);
            }
            text: "{} cannot be restored in full: no readable copy is left of a part", sources(source);
        }
        NothingWorks { node, standing } = ("nothing-works", Error, Zone) {
            text: "no majority of the devices is heard, and no target answers; {}", down(node, *standing);
        }
    }
}
