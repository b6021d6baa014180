//! Errors of the crates below as failures with a code, an exit code and a next step.

mod files;
mod uncovered;
mod unreached;

use std::path::Path;

use files::{ANEW, with_help};
use rustix::io::Errno;
use uncovered::not_covered;
use zoneward_backup::copies::target_capacity::target_error;
use zoneward_base::message::Text;
use zoneward_consensus::store::StoreError;
use zoneward_model::RefusalCode;
use zoneward_model::commands::apply::Refusal;
use zoneward_model::records::NoSuchCheckpoint;
use zoneward_sectors::restore::RestoreError;
use zoneward_targets::server::{ServeError, TokenError};
use zoneward_targets::{Op, TargetError, TargetRetry};
use zoneward_transport::identity::IdentityError;
use zoneward_zone::errors::{CommandError, WorkloadError, ZoneError};
use zoneward_zone::home::StateDirError;
use zoneward_zone::util::log::chain;

use crate::errors::{Failure, RequestFault, exit, table, typed};

impl From<StateDirError> for Failure {
    fn from(e: StateDirError) -> Self {
        Self::from(&e)
    }
}

impl From<&StateDirError> for Failure {
    fn from(e: &StateDirError) -> Self {
        match e {
            StateDirError::NoZone(home) => {
                Failure::new(table::NO_ZONE, t!("there is no zone in {}", home.display())).help(no_zone(home))
            }
            StateDirError::Exists(home) => {
                Failure::new(table::ZONE_EXISTS, t!("{} already contains a zone", home.display())).help(
                    "zoneward status --all shows it, and zoneward backup PATH backs up into it. To create another \
                     zone, use a different --home",
                )
            }
            StateDirError::Busy { pid, .. } if pid.is_empty() => {
                Failure::new(table::HOME_BUSY, Text::of(e)).help("wait until it is done; there is no lock to remove")
            }
            StateDirError::Busy { pid, .. } => Failure::new(table::HOME_BUSY, Text::of(e))
                .help(t!("wait until it is done (ps -p {pid} shows it); there is no lock to remove")),
            StateDirError::OnlySeen(_) => Failure::new(table::HOME_BUSY, Text::of(e))
                .help("try again when the state directory is no longer in use"),
            StateDirError::Wiping(_) => Failure::new(table::HOME_BEING_WIPED, Text::of(e)).help(
                "zoneward up finishes the wipe; then you can remove the folder, or use it to join a zone as a new node",
            ),
            StateDirError::NoModes(_) => Failure::new(table::SECRET_EXPOSED, Text::of(e)).help(
                "choose a --home on a disk of this computer; a FAT-formatted USB stick can still be used as a \
                     target",
            ),
            StateDirError::Io { path, source, .. } => with_help(Failure::new(table::HOME_IO, chain(e)), path, source),
        }
    }
}

pub fn no_zone(home: &std::path::Path) -> Text {
    let help = "if the state directory was lost and other nodes remain: zoneward join. If no other node remains: \
         zoneward recover --target URL. To create a new zone: zoneward init --target URL. If the state directory is \
         elsewhere, specify it: --home DIR";
    if crate::process::state_dirs::may_mean_service(home) {
        return t!("the zone of this node's service requires root: run the command with sudo. Otherwise: {help:t}");
    }
    if std::env::var_os("SUDO_USER").is_some() && rustix::process::geteuid().is_root() {
        return t!(
            "sudo does not look in your home directory; to use the zone there: sudo zoneward --home ~/.zoneward. \
             Otherwise: {help:t}"
        );
    }
    Text::from(help)
}

pub fn number(e: &ZoneError) -> u16 {
    Failure::from(e).code
}

impl From<ZoneError> for Failure {
    fn from(e: ZoneError) -> Self {
        Self::from(&e).with_fault(RequestFault::Zone(e.into()))
    }
}

impl From<&ZoneError> for Failure {
    fn from(e: &ZoneError) -> Self {
        let text = chain(e);
        match e {
            ZoneError::Home(e) => e.into(),
            ZoneError::Store(StoreError::Busy) => {
                Failure::new(table::HOME_BUSY, text).help("wait until the other process is done")
            }
            ZoneError::Store(StoreError::AwaitsUpgrade) => awaits_upgrade(),
            ZoneError::Store(StoreError::Clustered(_)) => Failure::new(table::DAEMON_NEEDED, text)
                .help("the nodes must agree on every change: start zoneward up, then run this command again"),
            ZoneError::Store(StoreError::Refused(Refusal::Maintenance)) => in_maintenance(text),
            ZoneError::Store(StoreError::Refused(_)) => refused(text),
            ZoneError::Store(StoreError::Damaged(_)) => Failure::new(table::STATE_DAMAGED, text).help_elsewhere(ANEW),
            ZoneError::Store(StoreError::Open { path, source }) => {
                with_help(Failure::new(table::STATE_IO, text), path, source)
            }
            ZoneError::Store(_) => Failure::new(table::STATE_IO, text),
            ZoneError::Witness => Failure::new(table::NODE_IS_WITNESS, text)
                .help_elsewhere("run this on another node: zoneward node ls there lists all nodes"),
            ZoneError::Forged(_) => Failure::new(table::STATE_FORGED, text).help(
                "the node that sent it cannot be trusted: switch that node off, then join again with an empty \
                     state directory",
            ),
            ZoneError::Served => Failure::new(table::DAEMON_RUNNING, text)
                .help("stop zoneward up (Ctrl-C, or systemctl stop zoneward), then run this command again"),
            ZoneError::Command(e) => of_command(e),
            ZoneError::Cluster(_) => Failure::new(table::CLUSTER_NOT_STARTED, text).help(
                "if another program is listening on that address, choose a different one: zoneward up --listen \
                     ADDR",
            ),
            ZoneError::SecretAway { .. } => Failure::new(table::NEWEST_SECRET_MISSING, text).help(
                "start another node of the zone: zoneward node ls shows which nodes are online. Nothing was \
                     changed",
            ),
            ZoneError::Unsigned { .. } => Failure::new(table::HEAD_UNSIGNED, text).help(
                "start the zone's daemons: zoneward node ls shows which nodes are online. The daemons then \
                     publish the head record",
            ),
            ZoneError::LeaseEnded => Failure::new(table::LEASE_ENDED, text)
                .help("no action is needed: zoneward status --all shows the progress"),
            ZoneError::Target(t) => from_target(t),
            ZoneError::NoTarget(_) => Failure::new(table::NO_USABLE_TARGET, text).help(
                "is the target mounted and switched on? zoneward target ls shows the reason; zoneward target \
                     resume resumes a paused target",
            ),
            ZoneError::TargetUrl(_) => Failure::new(table::BAD_TARGET_URL, text)
                .help("zoneward target set NAME --url URL changes the target's URL"),
            ZoneError::Destination { why, .. } => Failure::new(table::RESTORE_INTO_TARGET_OR_HOME, Text::of(e))
                .why(Text::of(why))
                .help("choose another destination"),
            ZoneError::SourceEmpty { .. }
            | ZoneError::SourceUnrestored { .. }
            | ZoneError::SourceMoved { .. }
            | ZoneError::DiskChanged { .. }
            | ZoneError::Source { .. } => of_source(e),
            ZoneError::Hook { .. }
            | ZoneError::Workload { .. }
            | ZoneError::Snapshot { .. }
            | ZoneError::NotAllowed { .. }
            | ZoneError::PathNotAllowed { .. }
            | ZoneError::WasWriteOnly { .. }
            | ZoneError::Pattern { .. }
            | ZoneError::OwnSource { .. }
            | ZoneError::InMirror { .. }
            | ZoneError::Elsewhere { .. }
            | ZoneError::Unmapped { .. }
            | ZoneError::ChosenAway { .. }
            | ZoneError::NoBase { .. }
            | ZoneError::SourceSilent { .. } => of_source(e),
            ZoneError::OnlyPart(_) => Failure::new(table::ONLY_PART, text)
                .help("restore without --delete, or choose a complete checkpoint: zoneward checkpoints"),
            ZoneError::OwnerOnly(_) => Failure::new(table::OWNER_KEY_NEEDED, text).help(OWNER_KEY),
            ZoneError::Sealed(_) => Failure::new(table::SEALED_ELSEWHERE, text).help(
                "no backups run until this is fixed. This user must be able to open /dev/tpmrm0. If the motherboard \
                 or its TPM was replaced: zoneward key unseal",
            ),
            ZoneError::NotCovered { path, at_ms, before_ms, after_ms, seq, doubts } => {
                not_covered(&crate::text::units::shown(path), *at_ms, [*before_ms, *after_ms], *seq, doubts)
            }
            ZoneError::NoTpm(_) => Failure::new(table::NO_TPM, text).help(
                "nothing was changed. Sealing requires systemd 250, a TPM 2.0, and permission to open /dev/tpmrm0",
            ),
            ZoneError::Exposed(_) => Failure::new(table::SECRET_EXPOSED, text),
            ZoneError::OlderHome { .. } => Failure::new(table::OLDER_HOME, text).help(
                "nothing was changed on the target. To keep the checkpoints of both states: zoneward zone reunite. \
                 To continue with only this older state: zoneward backup --allow-older-home. If you ran zoneward \
                 zone recover-quorum, run it again",
            ),
            ZoneError::Forked => Failure::new(table::HISTORIES_DIFFER, text)
                .why("a voting node was reverted to an earlier state")
                .help("stop the daemon on the node that stays on, and run this there: zoneward zone reunite"),
            ZoneError::KeysWithoutState(_) => Failure::new(table::KEYS_WITHOUT_STATE, text).help_elsewhere(ANEW),
            ZoneError::Unfinished => Failure::new(table::ZONE_UNFINISHED, text)
                .help("otherwise recover the zone from a target: zoneward --home DIR recover --target URL"),
            ZoneError::Identity(IdentityError::Io { path, source, .. }) => {
                with_help(Failure::new(table::HOME_IO, text), path, source)
            }
            ZoneError::Identity(IdentityError::Readable { .. }) => Failure::new(table::SECRET_EXPOSED, text),
            ZoneError::Secret(_) | ZoneError::Identity(_) | ZoneError::State { .. } => {
                Failure::new(table::SECRET_DAMAGED, text).help_elsewhere(ANEW)
            }
            ZoneError::Interrupted => Failure::new(table::INTERRUPTED, "interrupted")
                .help("run the command again: it resumes after the last completed sector"),
            ZoneError::Restore(RestoreError::Interrupted) => ZoneError::Interrupted.into(),
            e if e.is_damage() => Failure::new(table::DATA_DAMAGED, text).help(
                "zoneward check --read-data lists what is affected. To extract all intact files, even without \
                     a file list: zoneward sector salvage --to DIR",
            ),
            ZoneError::Catalogs(_) | ZoneError::Read(_) | ZoneError::NoCopy(_) if e.needs_owner_key() => {
                Failure::new(table::OWNER_KEY_NEEDED, text).help(OWNER_KEY)
            }
            ZoneError::Catalogs(_) | ZoneError::Read(_) | ZoneError::NoCopy(_) => {
                Failure::new(table::DATA_UNREACHABLE, text).help(
                    "no damage has been detected: try again when the target or its disk is readable. If the \
                         disk has bad blocks: zoneward sector salvage --to DIR",
                )
            }
            e => match target_error(e) {
                Some(t) => from_target(t),
                None => Failure::new(table::WORK_FAILED, text)
                    .help("no data that was confirmed as stored is lost; fix the cause and run the command again"),
            },
        }
    }
}

/// Advice for data that only the owner's key opens.
pub const OWNER_KEY: &str =
    "add --with-owner-key: it asks for the passphrase, or the 24 recovery words from the recovery kit";

pub fn doubt_text(why: &Text) -> Text {
    t!("some versions may be missing: {why}")
}

/// Sources in an inconsistent, partly changed state are not backed up.
pub fn in_maintenance(why: Text) -> Failure {
    Failure::new(table::IN_MAINTENANCE, "cannot run a backup now")
        .why(why)
        .help_elsewhere("zoneward rollback on that node shows the state of the rollback and how to end it")
}

/// A change that the zone's state refuses.
fn refused(text: Text) -> Failure {
    if text.english().contains(zoneward_model::sources::mirrors::MIRRORED) {
        return Failure::new(table::CHANGE_REFUSED, text).help(
            "zoneward mirror ls lists the mirrors; zoneward mirror switch or takeover moves the source, and zoneward \
             mirror remove removes a mirror",
        );
    }
    Failure::new(table::CHANGE_REFUSED, text).help("nothing was changed; zoneward status shows the zone's state")
}

/// Too few voters respond. `sent`: they went offline while the command was in flight.
pub fn no_majority(text: Text, sent: bool) -> Failure {
    let cure = "switch these nodes on and start zoneward up on them. If they are permanently lost: zoneward zone \
         recover-quorum";
    match sent {
        false => Failure::new(table::NO_LEADER, text).help(cure),
        true => Failure::new(table::OUTCOME_UNKNOWN, text)
            .why("the command was already in progress, and may still take effect when the nodes are back online")
            .help(cure),
    }
}

/// A change on a node that waits for `zone upgrade`. It has no leader until then.
pub fn awaits_upgrade() -> Failure {
    Failure::new(table::NO_LEADER, Text::of(&StoreError::AwaitsUpgrade))
        .help("update and start all nodes, then run on one of them: zoneward zone upgrade")
}

/// A command that did not come through.
fn of_command(e: &CommandError) -> Failure {
    let text = chain(e);
    match e {
        CommandError::Refused { code: RefusalCode::Maintenance, .. } => in_maintenance(text),
        CommandError::Refused { code: RefusalCode::Member, .. } => Failure::new(table::NOT_A_MEMBER, text)
            .help_elsewhere(
                "zoneward node ls on another node lists the zone's nodes. To rejoin, join again with an empty state \
                 directory",
            ),
        CommandError::Refused { code: RefusalCode::Upgrade, .. } => awaits_upgrade(),
        CommandError::Refused { .. } => refused(text),
        CommandError::NoLeader => Failure::new(table::NO_LEADER, text).help(
            "start zoneward up on the other nodes. If more than half of them are lost: zoneward zone \
                 recover-quorum",
        ),
        CommandError::NoMajority { sent, .. } => no_majority(text, *sent),
        CommandError::Unknown => Failure::new(table::OUTCOME_UNKNOWN, text)
            .help("zoneward status --all shows whether the command took effect"),
        CommandError::Busy | CommandError::Decode(_) | CommandError::Stopped(_) => {
            Failure::new(table::COMMAND_NOT_DELIVERED, text).help("zoneward status --all shows this node's state")
        }
    }
}

/// A source's error.
pub fn of_source(e: &ZoneError) -> Failure {
    let text = chain(e);
    match e {
        ZoneError::SourceEmpty { path, .. } => Failure::new(table::SOURCE_EMPTY, text).help(t!(
            "is its disk mounted? Existing backups are kept. If the source is meant to be empty: zoneward backup {} \
             --allow-empty",
            named(path)
        )),
        ZoneError::SourceUnrestored { .. } => Failure::new(table::SOURCE_EMPTY, text)
            .help("zoneward restore latest --in-place restores the files. Existing backups are kept"),
        ZoneError::SourceMoved { .. } => Failure::new(table::SOURCE_MOVED, text),
        ZoneError::DiskChanged { path, .. } => Failure::new(table::SOURCE_MOVED, text).help(t!(
            "mount the correct disk. Existing backups are kept. If this is the correct disk: zoneward backup {} \
             --allow-empty",
            named(path)
        )),
        ZoneError::Hook { what: "before", .. } => Failure::new(table::HOOK_FAILED, text).help(
            "fix the command, or set another one: zoneward source set PATH --before CMD. Existing backups are kept",
        ),
        ZoneError::Hook { .. } => Failure::new(table::HOOK_FAILED, text).help(
            "fix the command, or set another one: zoneward source set PATH --snapshot-command CMD. Existing backups \
             are kept",
        ),
        ZoneError::Workload { path, source } => match source {
            WorkloadError::Empty(_) => Failure::new(table::SOURCE_EMPTY, text).help(t!(
                "its stored backups are untouched. If this is intended: zoneward backup {} --allow-empty",
                named(path)
            )),
            WorkloadError::Exists(_) => {
                Failure::new(table::DESTINATION_EXISTS, text).help("choose a new name. Nothing was changed")
            }
            WorkloadError::Unfit(_) => Failure::new(table::WORKLOAD_UNFIT, text),
            WorkloadError::Unreached(protocol, why) => {
                Failure::new(table::TOOL_FAILED, text).help(unreached::advice(*protocol, why))
            }
            WorkloadError::Asleep(_) => Failure::new(table::TOOL_FAILED, text)
                .help("its stored backups are untouched. It will be backed up when it responds again"),
            _ => Failure::new(table::TOOL_FAILED, text).help(t!(
                "its stored backups are untouched; zoneward explain ZW-{} says what to do",
                table::TOOL_FAILED.number
            )),
        },
        ZoneError::Snapshot { .. } => Failure::new(table::SNAPSHOT_FAILED, text)
            .help("to read the live files when no snapshot can be created: zoneward source set PATH --snapshot auto"),
        ZoneError::ChosenAway { path, .. } => Failure::new(table::NO_USABLE_TARGET, text).help(t!(
            "make one of these targets available, or let the source use any target: zoneward source set {} --target \
             all",
            named(path)
        )),
        ZoneError::NoBase { path, source } => {
            let kind = if source.is_damage() { table::DATA_DAMAGED } else { table::DATA_UNREACHABLE };
            Failure::new(kind, text).help(t!(
                "try again when its target is readable, or run a full backup of the source: zoneward backup --full {}",
                named(path)
            ))
        }
        ZoneError::SourceSilent { .. } => Failure::new(table::SOURCE_SILENT, text).help(
            "is its server running? Unmount it with umount -l to stop waiting, or exclude it with --exclude. \
                 Existing backups are kept",
        ),
        ZoneError::Unmapped { .. } => {
            Failure::new(table::DFS_UNMAPPED, text).help("set its path: zoneward dfs map NAME PATH --node NODE")
        }
        ZoneError::OwnSource { path, .. } => Failure::new(table::SOURCE_IS_HOME_OR_KIT, text).help(t!(
            "every checkpoint already includes what is needed from it; remove the source: zoneward source remove {}",
            named(path)
        )),
        ZoneError::InMirror { .. } => {
            Failure::new(table::SOURCE_IN_MIRROR, text).help("zoneward mirror ls shows which folder is live")
        }
        ZoneError::Pattern { path, .. } => Failure::new(table::SOURCE_PATTERN_UNUSABLE, text)
            .help(t!("remove the pattern: zoneward source set {} --no-exclude PATTERN", named(path))),
        ZoneError::Elsewhere { .. } => Failure::new(table::SOURCE_NEEDS_DAEMON, text)
            .help("the node that has this source backs it up; zoneward up lets the nodes communicate"),
        ZoneError::PathNotAllowed { path, .. } => Failure::new(table::SOURCE_NOT_ALLOWED, text).help(t!(
            "another node added this source. To allow the zone to read it: zoneward source allow {}",
            named(path)
        )),
        ZoneError::WasWriteOnly { path, .. } => Failure::new(table::SOURCE_WAS_WRITE_ONLY, text)
            .help(t!("to keep other nodes from reading it: zoneward source set {} --write-only", named(path))),
        ZoneError::NotAllowed { path, .. } => Failure::new(table::HOOK_NOT_ALLOWED, text).help_elsewhere(t!(
            "review the command, then allow it on that node: zoneward source allow {}",
            named(path)
        )),
        ZoneError::Source { path, .. } => Failure::new(table::SOURCE_UNREADABLE, text).help(t!(
            "is its disk mounted, and does this user have permission to read it? To stop backing it up: zoneward \
             source remove {}",
            named(path)
        )),
        _ => Failure::new(table::SOURCE_UNREADABLE, text).help("zoneward source ls shows what is backed up, and how"),
    }
}

/// A path as it is typed.
fn named(path: &Path) -> String {
    crate::text::escape::typed_path(path.as_os_str().as_encoded_bytes())
}

/// A target's error.
pub fn from_target(e: &TargetError) -> Failure {
    let kind = match e {
        TargetError::Unplugged { .. } => table::TARGET_UNPLUGGED,
        TargetError::Full { .. } => table::TARGET_FULL,
        TargetError::Denied { .. } | TargetError::Archived { .. } | TargetError::Outdated { .. } => {
            table::TARGET_DENIED
        }
        TargetError::Busy { .. } => table::TARGET_BUSY,
        TargetError::Auth { .. } => table::CREDENTIALS_REFUSED,
        TargetError::Clock { .. } => table::CLOCK_WRONG,
        TargetError::Throttled { .. } => table::TARGET_THROTTLED,
        TargetError::Unreachable { .. } => table::TARGET_UNREACHABLE,
        TargetError::Protocol { .. } => table::TARGET_PROTOCOL,
        TargetError::OtherTarget { .. } | TargetError::Foreign { .. } => table::OTHER_TARGET,
        TargetError::BadMarker { .. } => table::OTHER_TARGET.with_exit(exit::TARGET),
        TargetError::Untrusted { .. } => table::TARGET_UNTRUSTED,
        TargetError::Locked { .. } => table::TARGET_LOCKED,
        TargetError::TakesLess { .. } => table::TARGET_UPLOAD_LIMIT,
        TargetError::FilesEnd { .. } => table::TARGET_FILE_SIZE_LIMIT,
        _ => table::TARGET_FAILED,
    };
    let f = Failure::new(kind, chain(e));
    match (e, e.retry()) {
        (TargetError::Auth { .. }, _) => f.help(
            "fix the credentials file; if the zone already has this target, run: zoneward target credentials NAME \
             --credentials-file FILE",
        ),
        (TargetError::FilesEnd { .. }, _) => f.help("run the command again"),
        (TargetError::OtherTarget { op: Op::CreateTarget, what, .. }, _) => f.help(taken(what)),
        (TargetError::Full { .. }, _) => f.help(crate::text::space_advice::make_space()),
        (TargetError::Denied { source, .. }, _) if source.raw_os_error() == Some(Errno::ROFS.raw_os_error()) => {
            f.help("its disk is read-only, perhaps after a disk error (see dmesg): remount it read-write")
        }
        (TargetError::Denied { source, .. }, _) if source.raw_os_error().is_none() => f.help(
            "check the target's URL, and the permissions of this user or key on the server (docs/targets/targets.md lists \
             them)",
        ),
        (TargetError::Denied { .. }, _) => {
            f.help("if the folder is yours: sudo chown -R \"$(id -u):$(id -g)\" FOLDER; then run the command again")
        }
        (_, TargetRetry::Later) => f.help("try again when the target is reachable"),
        (_, TargetRetry::Operator) => f.help("fix the cause, then run the command again"),
        (_, TargetRetry::Never) => f,
    }
}

/// A location that was to become a target holds existing backups, perhaps of a zone whose state directory was lost.
fn taken(place: &str) -> Text {
    let place = typed(place);
    t!("if these backups are yours and their zone's state directory is lost: zoneward recover --target {place}. \
         Otherwise choose another target")
}

impl From<NoSuchCheckpoint> for Failure {
    fn from(e: NoSuchCheckpoint) -> Self {
        let help = match e {
            NoSuchCheckpoint::Unknown(_) => {
                "zoneward checkpoints lists them. A target server or a locked bucket may still have a deleted \
                 checkpoint: zoneward recover --kept"
            }
            _ => "zoneward checkpoints lists them",
        };
        Failure::new(table::NO_SUCH_CHECKPOINT, Text::of(&e)).help(help)
    }
}

impl From<ServeError> for Failure {
    fn from(e: ServeError) -> Self {
        match &e {
            ServeError::Busy(_) => Failure::new(table::TARGET_SERVER_FAILED.with_exit(exit::BUSY), chain(&e))
                .help("a server is already running for these zones; to restart it, stop it first"),
            ServeError::Io { source, .. } if source.kind() == std::io::ErrorKind::PermissionDenied => {
                Failure::new(table::TARGET_SERVER_FAILED, chain(&e)).help(
                    "run the command as the owner of this file, or make the current user the folder's owner \
                         with chown -R",
                )
            }
            _ => Failure::new(table::TARGET_SERVER_FAILED, chain(&e)),
        }
    }
}

impl From<TokenError> for Failure {
    fn from(e: TokenError) -> Self {
        match &e {
            TokenError::BadName => Failure::new(table::TARGET_TOKENS_UNUSABLE.with_exit(exit::USAGE), Text::of(&e))
                .help("for example, --account ann"),
            TokenError::NoSuchToken(_) => {
                Failure::new(table::TARGET_TOKENS_UNUSABLE, Text::of(&e)).help("zoneward target token ls lists them")
            }
            _ => Failure::new(table::TARGET_TOKENS_UNUSABLE, chain(&e)).help(
                "run the command as the user who runs the server, or as root; --data specifies the server's folder",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_for_a_failed_command_names_the_option_that_sets_it() {
        let help = |what| of_source(&ZoneError::Hook { path: "/a".into(), what, why: Text::default() }).help.unwrap();
        assert!(help("before").english().contains("--before CMD"));
        assert!(help("that makes a snapshot of").english().contains("--snapshot-command CMD"));
    }
}
