//! The errors of work on a zone, and their classes.
//!
//! Callers must distinguish damaged data from data that is only unreachable, and one refused source from a failed
//! backup. They use the methods of [`ZoneError`], and never parse a message. So check each new variant against those
//! methods.

use std::path::PathBuf;

use zoneward_base::message::{Text, messages};
use zoneward_consensus::raft::{ProposeError, StartError};
use zoneward_consensus::store::StoreError;
use zoneward_model::RefusalCode;
use zoneward_model::commands::DecodeError;
use zoneward_model::records::RefusedSource;
use zoneward_model::sources::workloads::Protocol;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::format::sector_reader::SectorReadError;
use zoneward_sectors::format::sector_writer::SectorWriteError;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::keys::zone_keys::ZoneSecretError;
use zoneward_sectors::pack::PackError;
use zoneward_sectors::restore::{NoReadableCopy, RestoreError};
use zoneward_targets::TargetError;
use zoneward_targets::remote::ConnectFailure;
use zoneward_transport::identity::IdentityError;
use zoneward_transport::{BindError, MembersError};

use crate::home::StateDirError;
use crate::mounts::probe::ProbeError;

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum ZoneError {
    #[error(transparent)]
    Home(#[from] StateDirError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "the zone in this state directory is incomplete: if it was never used for a backup, remove the directory \
         and start again"
    )]
    Unfinished,
    #[error(
        "target {target} has version {theirs} of the zone metadata, which is unknown to this state directory: was \
         the directory restored from an older copy?"
    )]
    OlderHome { target: String, theirs: u64 },
    #[error("the zone's history has diverged: this node's history differs from the leader's")]
    Forked,
    #[error("the keys of a zone are present, but its state is missing: {0}")]
    KeysWithoutState(PathBuf),
    #[error("{0} is readable by other users: run chmod 600 on it, and consider who may have read it")]
    Exposed(PathBuf),
    #[error("the zone's state is damaged: {what}")]
    State { what: &'static str },
    #[error("this node's state does not match what the owner signed: {0}")]
    Forged(#[from] zoneward_model::membership::roster::Forgery),
    /// Nothing was done. The secret arrives when another node answers.
    #[error("this node does not have the zone secret for epoch {epoch} yet, and no node that has it responds")]
    SecretAway { epoch: u32 },
    #[error("this node's secrets are sealed to a TPM and cannot be unsealed: {0}")]
    Sealed(Text),
    #[error("cannot seal secrets to this machine: {0}")]
    NoTpm(Text),
    /// `before_ms` and `after_ms` are the nearest times that can be restored. `seq` is the last backup before it.
    #[error("{} has no recovery point for that time", path.display())]
    NotCovered {
        path: PathBuf,
        at_ms: u64,
        before_ms: Option<u64>,
        after_ms: Option<u64>,
        seq: Option<u64>,
        doubts: Vec<Text>,
    },
    #[error("the zone secret is damaged")]
    Secret(#[from] ZoneSecretError),
    #[error("this node's identity cannot be used")]
    Identity(#[from] IdentityError),
    #[error("{0}")]
    TargetUrl(Text),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Pack(#[from] PackError),
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(transparent)]
    Catalogs(#[from] CatalogsError),
    #[error("cannot read a sector")]
    Read(#[from] SectorReadError),
    #[error("cannot write a sector")]
    Write(#[from] SectorWriteError),
    #[error("cannot read the source {path}")]
    Source { path: PathBuf, source: std::io::Error },
    #[error("{path} previously had {held} entries, but is now empty")]
    SourceEmpty { path: PathBuf, held: u64 },
    #[error(
        "{path} is missing most of its backed-up files on its new node: restore them first, or back it up by name \
         with --allow-empty"
    )]
    SourceUnrestored { path: PathBuf },
    #[error("{path} does not respond{}", if what.is_empty() { Text::default() } else { t!(": it is on {what}") })]
    SourceSilent { path: PathBuf, what: String },
    #[error("{path} was {was}, but is now {now}: is the right disk mounted?")]
    SourceMoved { path: PathBuf, was: Text, now: Text },
    /// A backup finds another disk `at` a source, or at a folder in it.
    #[error("{at} was {was}, but is now {now}: is the right disk mounted?")]
    DiskChanged { path: PathBuf, at: PathBuf, was: Text, now: Text },
    #[error("the command {what} {path} failed: {why}")]
    Hook { path: PathBuf, what: &'static str, why: Text },
    #[error("{path}")]
    Workload { path: PathBuf, source: WorkloadError },
    #[error("this checkpoint contains only part of {0}, so the files to delete cannot be determined")]
    OnlyPart(String),
    #[error("cannot restore to {to}")]
    Destination {
        to: PathBuf,
        #[source]
        why: BadDestination,
    },
    #[error("could not create a snapshot of {path}: {why}")]
    Snapshot { path: PathBuf, why: Text },
    #[error("the {what} command of {path} has not been allowed on this node")]
    NotAllowed { path: PathBuf, what: &'static str },
    #[error("backing up {path} has not been allowed on {device}: run zoneward source allow on that node")]
    PathNotAllowed { path: PathBuf, device: String },
    #[error(
        "{path} was write-only and has not been made readable on {device}: run zoneward source set --zone-readable \
         on that node"
    )]
    WasWriteOnly { path: PathBuf, device: String },
    #[error("{path} is not backed up")]
    Pattern { path: PathBuf, source: zoneward_sectors::scan::glob::PatternError },
    #[error("{path} is not backed up: {why}")]
    OwnSource { path: PathBuf, why: Text },
    #[error("{path} is not backed up here: {mirror} is a mirror, or is no longer the live folder")]
    InMirror { path: PathBuf, mirror: PathBuf },
    #[error("{path} has no local path on this node")]
    Unmapped { path: PathBuf },
    #[error("{path} is a source on {devices}: this node reads only its own sources")]
    Elsewhere { path: PathBuf, devices: String },
    #[error("{path} is restricted to targets that are not writable at present: {targets}")]
    ChosenAway { path: PathBuf, targets: String },
    #[error("cannot read the last checkpoint of {path}")]
    NoBase { path: PathBuf, source: Box<ZoneError> },
    #[error("{} can be read only with the owner's key: the zone has discarded its own key", .0.join(", "))]
    OwnerOnly(Vec<String>),
    #[error("no target can store a sector: {0}")]
    NoTarget(Text),
    #[error(transparent)]
    NoCopy(#[from] NoReadableCopy),
    #[error("{0}")]
    Sector(Text),
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("{by} of {of} voting nodes have signed head record {n}: more than half are required")]
    Unsigned { n: u64, by: usize, of: usize },
    #[error("this node is a witness: it votes, but has no key to the zone's data")]
    Witness,
    #[error("a daemon is using this state directory: stop it first")]
    Served,
    /// Work begun under the lease no longer counts. Acknowledged work is untouched.
    #[error("the lease on this task has expired: another node continues it")]
    LeaseEnded,
    #[error("interrupted")]
    Interrupted,
}

impl ZoneError {
    /// The number of [`Self::PathNotAllowed`] among refused sources.
    pub const PATH_NOT_ALLOWED: u16 = 1418;
    /// The number of [`Self::WasWriteOnly`].
    pub const WAS_WRITE_ONLY: u16 = 1419;
    /// The number of [`Self::InMirror`].
    pub const IN_MIRROR: u16 = 1440;

    /// The numbers of [`Self::NoBase`]: stored data is damaged, or unreachable.
    pub const DAMAGED: u16 = 1501;
    pub const OUT_OF_REACH: u16 = 1503;

    /// The number under which `zoneward explain` describes why a source was refused.
    pub fn source_code(&self) -> u16 {
        match self {
            Self::SourceEmpty { .. } | Self::SourceUnrestored { .. } => RefusedSource::EMPTY,
            Self::SourceMoved { .. } | Self::DiskChanged { .. } => RefusedSource::MOVED,
            Self::Hook { .. } => RefusedSource::HOOK,
            Self::Workload { source: WorkloadError::Empty(_), .. } => RefusedSource::EMPTY,
            Self::Workload { source: WorkloadError::Asleep(_), .. } => RefusedSource::SILENT,
            Self::Workload { .. } => RefusedSource::TOOL,
            Self::Snapshot { .. } => RefusedSource::SNAPSHOT,
            Self::NotAllowed { .. } => RefusedSource::NOT_ALLOWED,
            Self::PathNotAllowed { .. } => Self::PATH_NOT_ALLOWED,
            Self::WasWriteOnly { .. } => Self::WAS_WRITE_ONLY,
            Self::Unmapped { .. } => RefusedSource::UNMAPPED,
            Self::SourceSilent { .. } => RefusedSource::SILENT,
            Self::Pattern { .. } => RefusedSource::PATTERN,
            Self::OwnSource { .. } => RefusedSource::OWN,
            Self::InMirror { .. } => Self::IN_MIRROR,
            Self::ChosenAway { .. } => RefusedSource::NO_TARGET,
            Self::Elsewhere { .. } => RefusedSource::ELSEWHERE,
            Self::NoBase { source, .. } if source.is_damage() => Self::DAMAGED,
            Self::NoBase { .. } => Self::OUT_OF_REACH,
            _ => RefusedSource::GONE,
        }
    }

    /// Whether the error concerns only one source.
    pub fn is_about_the_source(&self) -> bool {
        matches!(
            self,
            Self::Source { .. }
                | Self::SourceEmpty { .. }
                | Self::SourceUnrestored { .. }
                | Self::SourceMoved { .. }
                | Self::DiskChanged { .. }
                | Self::Hook { .. }
                | Self::Workload { .. }
                | Self::Snapshot { .. }
                | Self::NotAllowed { .. }
                | Self::PathNotAllowed { .. }
                | Self::WasWriteOnly { .. }
                | Self::Unmapped { .. }
                | Self::SourceSilent { .. }
                | Self::Pattern { .. }
                | Self::OwnSource { .. }
                | Self::InMirror { .. }
                | Self::Elsewhere { .. }
                | Self::ChosenAway { .. }
                | Self::NoBase { .. }
        )
    }

    /// Whether the zone refused a command. Nothing was changed then.
    pub fn is_refusal(&self) -> bool {
        self.refusal().is_some()
    }

    /// The kind of refusal, whichever authority gave it.
    pub fn refusal(&self) -> Option<RefusalCode> {
        match self {
            Self::Store(StoreError::Refused(refusal)) => Some(refusal.code()),
            Self::Command(CommandError::Refused { code, .. }) => Some(code.clone()),
            _ => None,
        }
    }

    /// True if a read failed, and only the owner's key opens one of the copies that were tried.
    pub fn needs_owner_key(&self) -> bool {
        match self {
            Self::OwnerOnly(_) => true,
            Self::Read(e) => e.is_owner_only(),
            Self::NoCopy(e) | Self::Pack(PackError::Content { source: e, .. }) => e.owner_only,
            // A part of a catalog that is fetched from a sector wraps the reason in an I/O error.
            Self::Catalogs(CatalogsError::Catalog(CatalogError::Io(e))) => {
                let cause = e.get_ref().and_then(|cause| cause.downcast_ref::<NoReadableCopy>());
                cause.is_some_and(|no_copy| no_copy.owner_only)
            }
            _ => false,
        }
    }

    /// True if stored bytes could not be read, for whatever reason.
    pub fn is_unreadable(&self) -> bool {
        self.is_damage() || matches!(self, Self::Read(_) | Self::NoCopy(_))
    }

    /// True if stored bytes are wrong or gone; false if they are unreachable, or something else failed.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Read(e) => e.is_damage(),
            Self::NoCopy(e) | Self::Pack(PackError::Content { source: e, .. }) => e.damage,
            Self::Catalogs(CatalogsError::Catalog(e)) | Self::Restore(RestoreError::Catalog(e)) => e.is_damage(),
            Self::Catalogs(CatalogsError::UnknownLayer(_)) | Self::Secret(_) | Self::State { .. } => true,
            Self::Store(StoreError::Damaged(_)) => true,
            _ => false,
        }
    }
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum CatalogsError {
    #[error("a catalog layer is not recorded in the zone's state ({0})")]
    UnknownLayer(LayerId),
    #[error(transparent)]
    Catalog(#[from] CatalogError),
}

// So that `?` works on the items of a catalog's iterator.
impl From<CatalogError> for ZoneError {
    fn from(e: CatalogError) -> Self {
        Self::Catalogs(e.into())
    }
}

/// Why a workload could not be read, loaded or started.
#[messages]
#[derive(Clone, Debug, thiserror::Error)]
pub enum WorkloadError {
    #[error("{0}")]
    Failed(Text),
    /// This node lacks a program or an image.
    #[error("{0}")]
    Missing(Text),
    /// The computer of a remote source is off, asleep or unreachable.
    #[error("{0}")]
    Asleep(String),
    /// A computer that the user has just named cannot be reached.
    #[error("{1}")]
    Unreached(Protocol, ConnectFailure),
    #[error("{0}")]
    Empty(&'static str),
    #[error("{0} already exists and will not be overwritten")]
    Exists(String),
    /// The request does not fit the source or its backup.
    #[error("{0}")]
    Unfit(Text),
    #[error(transparent)]
    Stored(#[from] NoReadableCopy),
    #[error("interrupted")]
    Stopped,
}

impl WorkloadError {
    /// The error of the source with this name.
    pub fn of(self, name: &[u8]) -> ZoneError {
        match self {
            Self::Stopped => ZoneError::Interrupted,
            Self::Stored(e) => e.into(),
            source => ZoneError::Workload { path: String::from_utf8_lossy(name).into_owned().into(), source },
        }
    }

    pub fn at(path: &std::path::Path) -> impl Fn(std::io::Error) -> Self {
        move |e| Self::Failed(t!("{}: {e}", path.display()))
    }
}

/// Unwraps an error that has passed through a reader.
impl From<std::io::Error> for WorkloadError {
    fn from(e: std::io::Error) -> Self {
        e.downcast().unwrap_or_else(|e| Self::Failed(crate::util::log::chain(&e)))
    }
}

impl From<WorkloadError> for std::io::Error {
    fn from(e: WorkloadError) -> Self {
        Self::other(e)
    }
}

/// Why nothing is restored to a place.
#[messages]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadDestination {
    #[error("it exists and is not a directory")]
    NoFolder,
    #[error("anyone with access to the target {0} could read it")]
    InTarget(PathBuf),
    #[error("the zone's own files are stored there")]
    InHome,
    #[error("the files of a zone are stored there")]
    InOtherHome,
    #[error("an earlier restore created the symlink {0}, which points elsewhere")]
    BehindLink(PathBuf),
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("could not start the consensus threads")]
    Threads(#[source] std::io::Error),
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("the zone's membership list cannot be used")]
    Members(#[from] MembersError),
}

/// Why a command was not committed, or is not known to be.
#[messages]
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("the zone refuses: {text}")]
    Refused { code: RefusalCode, text: Text },
    /// Nothing was done.
    #[error("no leader was found: is a majority of the zone's nodes running? `zoneward node ls` lists them")]
    NoLeader,
    /// Too few voters answer; the text names the others. A command that was `sent` before may still take effect.
    #[error("{text}")]
    NoMajority { text: Text, sent: bool },
    /// It may take effect now, later, or never.
    #[error("no response from a quorum of the zone's nodes: check whether the command took effect before trying again")]
    Unknown,
    /// Nothing was done.
    #[error("too many commands are in progress: try again shortly")]
    Busy,
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("{0}")]
    Stopped(Text),
}

impl From<ProbeError> for ZoneError {
    fn from(e: ProbeError) -> Self {
        match e {
            ProbeError::Silent { path, what } => Self::SourceSilent { path, what },
            ProbeError::Interrupted => Self::Interrupted,
        }
    }
}

impl From<ProposeError> for CommandError {
    fn from(e: ProposeError) -> Self {
        match e {
            ProposeError::NotLeader { .. } => Self::NoLeader,
            ProposeError::Unknown => Self::Unknown,
            ProposeError::Busy => Self::Busy,
            ProposeError::Decode(e) => Self::Decode(e),
            ProposeError::Members(text) => Self::Refused { code: RefusalCode::Members, text },
            ProposeError::Stopped(text) => Self::Stopped(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_need_for_the_owners_key_survives_wrapping_and_is_not_read_from_text() {
        assert!(ZoneError::Read(SectorReadError::OwnerOnly).needs_owner_key());
        assert!(!ZoneError::Read(SectorReadError::Key).needs_owner_key());
        for owner_only in [true, false] {
            let no = || NoReadableCopy { why: Text::of(SectorReadError::OwnerOnly), damage: false, owner_only };
            let wrapped: [ZoneError; 3] = [
                no().into(),
                CatalogError::Io(std::io::Error::other(no())).into(),
                PackError::Content { path: "a".into(), source: no() }.into(),
            ];
            assert_eq!(wrapped.map(|e| e.needs_owner_key()), [owner_only; 3]);
        }
    }
}
