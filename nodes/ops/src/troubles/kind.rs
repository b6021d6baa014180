//! The table of kinds. Their names and the names of their facts are public: programs and alerts rely on them.

use serde::Serialize;
use serde_json::{Value, json};
use zoneward_consensus::levels::LevelCause;
use zoneward_restore::recover::not_back::NotBackKind;
use zoneward_restore::rollback::RollbackPhase;

use super::{Severity, causes};

/// The check of `doctor` that a kind belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TroubleArea {
    Zone,
    Service,
    Devices,
    Clock,
    Target,
    Source,
    Store,
    Home,
    Kit,
    Notices,
}

macro_rules! kinds {
    ($($kind:ident { $($fact:ident: $type:ty),* } = $name:literal, $severity:ident, $area:ident;)*) => {
        /// The kind of a trouble, with its facts. The subject is not repeated here.
        #[derive(Clone, Debug, PartialEq)]
        pub enum TroubleKind {
            /// A finding of the reliability or availability level.
            Level(LevelCause),
            $($kind { $($fact: $type),* },)*
        }

        impl TroubleKind {
            fn row(&self) -> (&'static str, Severity, TroubleArea) {
                match self {
                    Self::Level(cause) => causes::row(cause),
                    $(Self::$kind { .. } => ($name, Severity::$severity, TroubleArea::$area),)*
                }
            }

            /// The facts as a JSON object.
            pub fn facts(&self) -> Value {
                match self {
                    Self::Level(cause) => causes::facts(cause),
                    $(Self::$kind { $($fact),* } => json!({ $((stringify!($fact)): $fact),* }),)*
                }
            }

            /// One of each kind in the table. Facts vary with `n`.
            #[cfg(any(test, feature = "fixtures"))]
            pub fn examples(n: usize) -> Vec<Self> {
                vec![$(Self::$kind { $($fact: super::fixtures::Example::example(n)),* }),*]
            }
        }
    };
}

kinds! {
    BackupCut {} = "backup-cut", Warning, Zone;
    RecoveryUnfinished {} = "recovery-unfinished", Error, Zone;
    NotBack { part: NotBackKind, name: String } = "not-back", Warning, Zone;
    SecretStale { holders: u64, keepers: u64 } = "secret-stale", Warning, Zone;
    DeviceRemoved { devices: Vec<String> } = "device-removed", Error, Devices;
    ZoneForked { devices: Vec<String>, targets: Vec<String> } = "zone-forked", Error, Devices;
    DeviceDoubled { running: bool } = "device-doubled", Error, Devices;
    SideBackups { backups: u64 } = "side-backups", Info, Devices;
    RosterMissing {} = "roster-missing", Warning, Devices;
    RemovalUnconfirmed { devices: Vec<String> } = "removal-unconfirmed", Warning, Devices;
    WipeUnconfirmed { devices: Vec<String> } = "wipe-unconfirmed", Warning, Devices;
    VotersUnconfirmed {} = "voters-unconfirmed", Warning, Devices;
    FilesUnsteady { files: u64 } = "files-unsteady", Info, Zone;
    NoRoom { checkpoint: u64 } = "no-room", Warning, Zone;
    RulesWait { checkpoints: u64, unchecked: bool } = "rules-wait", Warning, Zone;
    BackupsPushedOut { checkpoints: Vec<u64> } = "backups-pushed-out", Warning, Zone;
    DeletingWaits { device: String, can_excuse: bool } = "deleting-waits", Warning, Zone;
    StateLarge { bytes: u64, limit: u64 } = "state-large", Warning, Zone;
    HandoversMany {} = "handovers-many", Warning, Devices;
    TokenExpires { id: String, label: String, scopes: Vec<String>, life_days: u64, until_ms: u64 } = "token-expires", Warning, Zone;
    TransfersPaused { until_ms: u64 } = "transfers-paused", Info, Zone;
    WorkHeld { metered: bool, checkpoints: Vec<u64>, targets: Vec<String> } = "work-held", Info, Devices;
    PruneCut {} = "prune-cut", Warning, Zone;
    PruneDue { bytes: u64, of: u64, needs_owner: bool } = "prune-due", Info, Zone;
    PruneWaits { same_place_as: Option<String> } = "prune-waits", Info, Target;
    ReplacedDataKept { is_needed: bool, devices: Vec<String> } = "replaced-data-kept", Warning, Target;
    UpgradeBlocked { devices: Vec<String> } = "upgrade-blocked", Warning, Zone;
    Rollback { checkpoint: u64, phase: RollbackPhase } = "rollback", Info, Zone;
    RollbackUnreadable { why: String } = "rollback-unreadable", Warning, Zone;
    RollbackUnreported {} = "rollback-unreported", Info, Zone;
    Maintenance { reason: String, whole_zone: bool } = "maintenance", Warning, Zone;

    ActorWaits { actor: String, why: String } = "actor-waits", Warning, Service;
    ChoreFails { chore: String, why: String } = "chore-fails", Warning, Service;
    PortTaken { option: String, address: String } = "port-taken", Warning, Service;
    Searching {} = "searching", Info, Devices;
    ReleaseOlder { version: String } = "release-older", Info, Devices;
    StateRepaired { what: String } = "state-repaired", Warning, Home;
    DiskFailing { disk: String, label: String, why: String, holds: Vec<String>, least_bytes: u64 } = "disk-failing", Warning, Devices;

    ClockWrong { ahead_ms: i64 } = "clock-wrong", Warning, Clock;
    DatesAhead { ahead_ms: u64 } = "dates-ahead", Warning, Clock;

    TargetUnusable { why: String } = "target-unusable", Warning, Target;
    TargetRolledBack { showed: String } = "target-rolled-back", Error, Target;
    TargetArchived { sectors: u64 } = "target-archived", Error, Target;
    TargetMended { files: u64 } = "target-mended", Warning, Target;
    TargetServerOlder {} = "target-server-older", Warning, Target;
    TargetLeaving { sectors: u64 } = "target-leaving", Info, Target;
    TargetExpires { until_ms: u64, days: i64, paid: bool } = "target-expires", Warning, Target;
    TargetFull { free_bytes: u64, days: u64 } = "target-full", Warning, Target;

    BackupLate { path: String, age_ms: u64, schedule: String } = "backup-late", Warning, Source;
    SourceLate { path: String, late_ms: u64, off: Option<String> } = "source-late", Info, Source;
    BacklogGrows { bytes: u64, before: u64 } = "backlog-grows", Info, Zone;
    Backlog { path: String, bytes: u64, files: u64, age_ms: u64 } = "backlog", Warning, Source;
    SourcePassed { node: String, why: String } = "source-passed", Info, Source;
    SourceUnfed { path: String, age_ms: u64 } = "source-unfed", Warning, Source;
    SourceEmpty { path: String, excluded: u64 } = "source-empty", Warning, Source;
    SourceUnscheduled { path: String, age_ms: u64, schedule: String, paused: bool } = "source-unscheduled", Warning, Source;
    MountUnsaved { path: String, mount: String } = "mount-unsaved", Warning, Source;
    UnrestrictedCopies { outer: String, first: u64, last: u64, readable: bool } = "unrestricted-copies", Warning, Source;
    CommandFailed { path: String, failures: u64 } = "command-failed", Warning, Source;
    FileStuck { path: String, file: String, bytes: u64, tries: u32 } = "file-stuck", Warning, Source;
    PatternsWide { path: String, patterns: Vec<String> } = "patterns-wide", Warning, Source;
    LogUnsafe { path: String } = "log-unsafe", Warning, Source;
    LoadCut { path: String, databases: Vec<String> } = "load-cut", Error, Source;
    DrillFailed { path: String, checkpoint: u64, why: String } = "drill-failed", Error, Source;
    DrillNotRun { path: String, why: String } = "drill-not-run", Warning, Source;
    DrillLate { path: String, schedule: String } = "drill-late", Warning, Source;
    MirrorBehind { path: String, why: String } = "mirror-behind", Warning, Source;
    TakeoverWaits { path: String } = "takeover-waits", Error, Source;
    MirrorApart { path: String } = "mirror-apart", Warning, Source;
    MirrorPutAside { path: String, aside: String } = "mirror-put-aside", Warning, Source;
    ProgramFailed { path: String, why: String } = "program-failed", Error, Source;
    MomentsNeedDaemon {} = "moments-need-daemon", Warning, Source;
    SourceUnfollowed { path: String, off: Option<String> } = "source-unfollowed", Warning, Source;
    MomentsStopped { path: String, why: String } = "moments-stopped", Warning, Source;
    MomentsUnsent { why: Option<String> } = "moments-unsent", Warning, Source;
    SourcePolled { path: String, why: String } = "source-polled", Info, Source;
    ChangesMissed { path: String, changes: u64 } = "changes-missed", Info, Source;
    FilesLate { path: String, files: u64 } = "files-late", Info, Source;
    DatabaseInFolder { folder: String, source: String, from: String } = "database-in-folder", Warning, Source;
    SuddenChange { checkpoint: u64, before: Option<u64>, files: u64, of: u64, ruined: bool } = "sudden-change", Error, Source;
    MaybeOlder { checkpoint: u64, before: Option<u64> } = "maybe-older", Warning, Source;

    StoreObjectsLost { objects: Vec<String> } = "store-objects-lost", Error, Store;
    BucketEmptied { bucket: String, objects: u64 } = "bucket-emptied", Error, Store;
    StoreLacksDisks { devices: u64 } = "store-lacks-disks", Warning, Store;
    StoreFull { path: Option<String> } = "store-full", Warning, Store;
    StoreDiskMissing { path: String, least_bytes: u64 } = "store-disk-missing", Warning, Store;
    StoreDeviceSilent {} = "store-device-silent", Warning, Store;
    StoreEngineFails { why: String } = "store-engine-fails", Warning, Store;
    StoreEngineApart { port: u16 } = "store-engine-apart", Warning, Store;
    GarageUnfit { found: Option<String>, tested: String } = "garage-unfit", Warning, Store;
    StoreCopyIncomplete { blocks: u64 } = "store-copy-incomplete", Info, Store;
    StoreUnchecked {} = "store-unchecked", Info, Store;
    StoreFewCopies { copies: u64 } = "store-few-copies", Info, Store;
    StoreEmpty {} = "store-empty", Info, Store;
    BucketUnsaved { bucket: String } = "bucket-unsaved", Warning, Store;

    KitInHome { path: String } = "kit-in-home", Warning, Kit;
    KitUnproved {} = "kit-unproved", Warning, Kit;
    KitOutdated {} = "kit-outdated", Warning, Kit;

    NoticeUndelivered { channel: String } = "notice-undelivered", Warning, Notices;
    ChannelsUnreadable { why: String } = "channels-unreadable", Warning, Notices;

    // Only a notice at the end of a backup without a daemon has this one: the state keeps no trace of it.
    BackupFailed { code: u16 } = "backup-failed", Warning, Zone;

    // Only a target server has this one.
    AccountSilent { account: String, age_ms: u64 } = "account-silent", Warning, Target;

    // Only `doctor` looks for the rest.
    ZoneUnopened { code: u16, why: String } = "zone-unopened", Error, Zone;
    NoService { user: bool, elsewhere: Option<String> } = "no-service", Warning, Service;
    ServiceStopped { unit: String, user: bool } = "service-stopped", Error, Service;
    ServiceNeedsLogin { unit: String } = "service-needs-login", Info, Service;
    PortShared { port: u16, unit: String, user: bool, other_home: String } = "port-shared", Error, Service;
    DaemonDiffers { version: String, user: bool } = "daemon-differs", Warning, Service;
    DaemonSilent { unit: Option<String>, user: bool, pid: Option<u64> } = "daemon-silent", Error, Service;
    NoSchedule { schedule: String } = "no-schedule", Warning, Service;
    NobodyHeard { port: u16 } = "nobody-heard", Warning, Devices;
    AddressForeign { address: String } = "address-foreign", Warning, Devices;
    TargetFails { code: Option<u64>, why: String, has_credentials: bool } = "target-fails", Error, Target;
    SourceUnopened { path: String, why: String } = "source-unopened", Error, Source;
    DatabaseUncovered { source: String, from: String } = "database-uncovered", Info, Source;
    ProjectUncovered { source: String } = "project-uncovered", Info, Source;
    MachineUncovered { source: String } = "machine-uncovered", Info, Source;
    SnapshotToolMissing { tool: String, package: String } = "snapshot-tool-missing", Warning, Source;
    SnapshotNeedsRoot { path: String } = "snapshot-needs-root", Warning, Source;
    HomeFull { path: String, free_bytes: u64, largest: Vec<(String, u64)> } = "home-full", Warning, Home;
    HomeOpen { path: String } = "home-open", Warning, Home;
    HomeUnfit { file_system: String } = "home-unfit", Warning, Home;
    HomeUnchecked { why: String } = "home-unchecked", Warning, Home;
    DisksUnwatched {} = "disks-unwatched", Info, Devices;
    NobodyTold {} = "nobody-told", Warning, Notices;
}

impl TroubleKind {
    pub fn name(&self) -> &'static str {
        self.row().0
    }

    /// The usual severity.
    pub(super) fn severity(&self) -> Severity {
        self.row().1
    }

    /// Whether it is advice on how the zone is set up, which may stand for months. All other kinds tell of something that
    /// has happened.
    pub fn is_advice(&self) -> bool {
        if let Self::Level(cause) = self {
            return causes::is_advice(cause);
        }
        matches!(
            self,
            Self::RosterMissing {}
                | Self::PruneDue { .. }
                | Self::ReleaseOlder { .. }
                | Self::LogUnsafe { .. }
                | Self::PatternsWide { .. }
                | Self::UnrestrictedCopies { .. }
                | Self::SourcePolled { .. }
                | Self::DatabaseInFolder { .. }
                | Self::StoreFewCopies { .. }
                | Self::BucketUnsaved { .. }
                | Self::KitInHome { .. }
                | Self::KitUnproved {}
                | Self::KitOutdated {}
        )
    }

    /// Whether only the device that has this trouble lists it. That includes the troubles about an upgrade, which the
    /// nodes of an earlier release do not know.
    pub fn is_local(&self) -> bool {
        matches!(
            self,
            Self::BackupCut {}
                | Self::PruneCut {}
                | Self::RecoveryUnfinished {}
                | Self::Rollback { .. }
                | Self::RollbackUnreadable { .. }
                | Self::RollbackUnreported {}
                | Self::ActorWaits { .. }
                | Self::ChoreFails { .. }
                | Self::BacklogGrows { .. }
                | Self::Searching {}
                | Self::MomentsNeedDaemon {}
                | Self::PortTaken { .. }
                | Self::DeviceRemoved { .. }
                | Self::Level(LevelCause::UpgradeNeeded { .. })
                | Self::UpgradeBlocked { .. }
                | Self::SideBackups { .. }
                | Self::LoadCut { .. }
                | Self::FileStuck { .. }
                | Self::DatabaseInFolder { .. }
                | Self::StateRepaired { .. }
                | Self::DatesAhead { .. }
                | Self::TargetUnusable { .. }
                | Self::TargetMended { .. }
                | Self::KitInHome { .. }
                | Self::KitUnproved {}
                | Self::KitOutdated {}
                | Self::ChannelsUnreadable { .. }
        )
    }

    /// The facts that are free text or names of files.
    pub(super) fn details(&mut self) -> Vec<&mut String> {
        match self {
            Self::Level(LevelCause::Unread { first: text, .. } | LevelCause::Refused { why: text, .. })
            | Self::RollbackUnreadable { why: text }
            | Self::Maintenance { reason: text, .. }
            | Self::ActorWaits { why: text, .. }
            | Self::ChoreFails { why: text, .. }
            | Self::StateRepaired { what: text }
            | Self::TargetUnusable { why: text }
            | Self::SourcePassed { why: text, .. }
            | Self::KitInHome { path: text }
            | Self::FileStuck { file: text, .. }
            | Self::MountUnsaved { mount: text, .. }
            | Self::DrillFailed { why: text, .. }
            | Self::DrillNotRun { why: text, .. }
            | Self::MirrorBehind { why: text, .. }
            | Self::MomentsStopped { why: text, .. }
            | Self::MomentsUnsent { why: Some(text) }
            | Self::SourcePolled { why: text, .. }
            | Self::ProgramFailed { why: text, .. }
            | Self::StoreEngineFails { why: text }
            | Self::ChannelsUnreadable { why: text }
            | Self::ZoneUnopened { why: text, .. }
            | Self::TargetFails { why: text, .. }
            | Self::SourceUnopened { why: text, .. }
            | Self::HomeUnchecked { why: text } => vec![text],
            Self::StoreObjectsLost { objects: names } | Self::LoadCut { databases: names, .. } => {
                names.iter_mut().collect()
            }
            Self::DiskFailing { label, holds, .. } => holds.iter_mut().chain([label]).collect(),
            Self::DatabaseInFolder { folder, source, from } => vec![folder, source, from],
            _ => Vec::new(),
        }
    }

    pub fn area(&self) -> TroubleArea {
        self.row().2
    }
}
