//! The records of a zone: plain values that only commands change.

mod queries;
mod stored;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::heads::{Handover, Vouched};
use crate::policy::Policy;
use crate::reading::Reading;
use crate::roster::Roster;
use crate::terms::Terms;
use crate::users::User;
use crate::work::Work;
pub use queries::{NoSuchCheckpoint, default_copies};
pub use stored::{Copy, CopyState, Misshown, RawSector, Relayed, SectorState, Silent};
pub(crate) use zoneward_base::ids::{
    CheckpointId, CopyId, Digest, LayerId, NodeId, SectorId, SourceId, TargetId, TokenId, UserId, ZoneAlias, ZoneId,
};

/// All records of a zone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    pub zone: Option<Zone>,
    pub nodes: BTreeMap<NodeId, Node>,
    pub targets: BTreeMap<TargetId, Target>,
    pub sources: BTreeMap<SourceId, Source>,
    /// Sources that are no longer backed up, while checkpoints still hold them.
    #[serde(default)]
    pub former: BTreeMap<SourceId, Source>,
    pub checkpoints: BTreeMap<CheckpointId, Checkpoint>,
    pub layers: BTreeMap<LayerId, Layer>,
    pub sectors: BTreeMap<SectorId, RawSector>,
    pub copies: BTreeMap<CopyId, Copy>,
    pub head: Option<Head>,
    /// Invites by the hash of their secret.
    pub invites: BTreeMap<Digest, Invite>,
    /// Tokens of programs that use the REST API.
    #[serde(default)]
    pub tokens: BTreeMap<TokenId, Token>,
    /// The users, each with their sources.
    #[serde(default)]
    pub users: BTreeMap<UserId, User>,
    /// Work that nodes hold, by the lease's epoch.
    pub leases: BTreeMap<u64, Lease>,
    /// When the zone backs itself up, and what it may use for that.
    pub policy: Policy,
    /// Index of the last entry applied.
    pub revision: u64,
    /// Number of the next checkpoint.
    pub next_seq: u64,
    /// Latest time that any command carried, in milliseconds since 1970.
    pub last_time_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Zone {
    pub id: ZoneId,
    pub name: String,
    pub created_ms: u64,
    pub owner_fingerprint: Digest,
    /// Base64 of the owner key's SubjectPublicKeyInfo (DER).
    pub owner_public: String,
    /// Base64 of the owner's Ed25519 public key.
    pub owner_sign_public: String,
    pub sector_min_log2: u8,
    pub sector_max_log2: u8,
    pub zstd_level: i32,
    /// The level that a program needs to understand the records.
    pub feature_level: u32,
    /// The epoch of the secret that is in use.
    pub secret_epoch: u32,
    /// A hash that identifies that secret; `None` for the zone's first one.
    #[serde(default)]
    pub secret_check: Option<Digest>,
    /// True if a node that knew the secret was removed, so that the secret has to be replaced.
    #[serde(default)]
    pub secret_stale: bool,
    /// The next secret, until enough nodes hold it.
    #[serde(default)]
    pub secret_next: Option<NextSecret>,
    /// Hashes of the owner's sealed key files that were in use, the newest last. Empty until the file is first changed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owner_files: Vec<Digest>,
    /// The node on which the newest key file was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner_file_by: Option<NodeId>,
    /// How often the owner named a first voter anew.
    #[serde(default)]
    pub generation: u32,
    /// The owner's signature for the first voter of this generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vouched: Option<Vouched>,
    /// Time that passed as a majority of the nodes saw it, ms. The grace of forgotten checkpoints runs on this clock.
    #[serde(default)]
    pub credit_ms: u64,
    /// How many signatures of the owner were used. Each counts once.
    #[serde(default)]
    pub owner_words: u64,
    /// Names of devices that are not in the zone, while sources still belong to them. Empty at feature level 1.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former_nodes: BTreeMap<NodeId, String>,
    /// Several checkpoints may run at once ([`crate::parallel`]).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub parallel: bool,
    /// Several devices may have sources of one path ([`crate::devices`]).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub separate: bool,
    /// The list of nodes and keys that the owner signed last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roster: Option<Roster>,
    /// Names of the nodes that were removed since that signature.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_off: Vec<String>,
}

/// A secret that some nodes hold and that is not in use yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextSecret {
    pub epoch: u32,
    pub check: Digest,
    pub holders: BTreeSet<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    pub name: String,
    pub public_key: String,
    pub certificate: String,
    pub joined_ms: u64,
    /// The number of the node's latest start. A process with a lower number runs on an old copy of the disk.
    #[serde(default)]
    pub incarnation: u64,
    #[serde(default)]
    pub standing: Standing,
    /// The release that the node runs.
    #[serde(default)]
    pub version: String,
    /// Time that passed by the node's own steady clock, as the node reports it, ms.
    #[serde(default)]
    pub credit_ms: u64,
    /// Whether the node is to delete what it has of the zone, or did so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wipe: Option<Wipe>,
}

/// An invite. The zone keeps the hash of its secret; only the bearer has the secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invite {
    pub token: Digest,
    pub expires_ms: u64,
    /// The invite is for a witness, which has a vote and no data.
    pub witness: bool,
    /// The new node's name.
    pub name: Option<String>,
    /// The node that opened the invite.
    pub by: NodeId,
    pub used_by: Option<NodeId>,
}

/// A token of the REST API. The zone keeps the hash of its secret; only the bearer has the secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub id: TokenId,
    pub label: String,
    /// SHA-256 of the secret's random bytes.
    pub hash: Digest,
    pub scopes: BTreeSet<Scope>,
    pub created_ms: u64,
    pub expires_ms: u64,
    /// The node on which the token was made.
    pub by: NodeId,
}

/// The permissions that a token can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    #[serde(rename = "status:read")]
    StatusRead,
    #[serde(rename = "config:write")]
    ConfigWrite,
    #[serde(rename = "backup:run")]
    BackupRun,
    #[serde(rename = "node:write")]
    NodeWrite,
    #[serde(rename = "target:write")]
    TargetWrite,
    #[serde(rename = "metrics:read")]
    MetricsRead,
    /// To forget checkpoints, and to undo that. Acts that need the owner are not included.
    #[serde(rename = "delete")]
    Delete,
    /// Everything.
    #[serde(rename = "admin")]
    Admin,
}

impl Scope {
    pub const ALL: [Self; 8] = [
        Self::StatusRead,
        Self::ConfigWrite,
        Self::BackupRun,
        Self::NodeWrite,
        Self::TargetWrite,
        Self::MetricsRead,
        Self::Delete,
        Self::Admin,
    ];

    /// The name as people type it.
    pub fn name(self) -> &'static str {
        match self {
            Self::StatusRead => "status:read",
            Self::ConfigWrite => "config:write",
            Self::BackupRun => "backup:run",
            Self::NodeWrite => "node:write",
            Self::TargetWrite => "target:write",
            Self::MetricsRead => "metrics:read",
            Self::Delete => "delete",
            Self::Admin => "admin",
        }
    }
}

/// The place of a node in the zone, as an operator decided it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    /// The node takes part.
    #[default]
    Member,
    /// The node finishes the work that it holds, and claims nothing new.
    Draining,
    /// A person confirmed that the node is broken. It claims nothing, and nobody waits for it.
    Faulty,
    /// The node has a vote and no data, and claims nothing.
    Witness,
    /// Another node replaced this one. It finishes its work, claims nothing new, and keeps its data until it is wiped.
    Standby,
}

/// How far a node is with deleting the zone's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Wipe {
    /// A person asked for it.
    Asked,
    /// The node reports that it deleted the zone's secret and everything but its own key.
    Done,
}

/// Work that one node holds. Its reports count only while it does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Number of the log entry that granted the lease, so no other lease ever has it.
    pub epoch: u64,
    pub node: NodeId,
    /// The start of the holder. A process that was started again holds nothing of the process before it.
    pub incarnation: u64,
    pub work: Vec<Work>,
    pub since_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Target {
    pub id: TargetId,
    pub name: String,
    pub url: String,
    pub alias: ZoneAlias,
    /// Failure domain. Copies of one sector never share one, where domains are named.
    pub domain: Option<String>,
    pub added_ms: u64,
    pub paused: bool,
    /// The target is being emptied: its copies no longer count, and others are made.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaving: bool,
    /// SHA-256 of the target's `owner-key.json`.
    pub owner_key_hash: Option<Digest>,
    pub pointer: Option<Pointer>,
    /// The last time that the target showed another head than the one written to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub misshown: Option<Misshown>,
    /// Nodes that report that they can use the target.
    #[serde(default)]
    pub reached_by: BTreeSet<NodeId>,
    /// The target's credentials, sealed under the zone's secret; base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<String>,
    /// The price, the room, and until when the target is paid for, as a person entered them.
    #[serde(default, skip_serializing_if = "Terms::is_empty")]
    pub terms: Terms,
}

/// The head that a target shows.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Pointer {
    pub n: u64,
    /// SHA-256 of the target's `pointer.json`.
    pub hash: Digest,
}

/// The file system of a source's root, and others mounted inside the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ground {
    /// `a mounted file system` or `a plain directory`. If the file system has an identity that outlives a restart, that
    /// follows: `a mounted file system (ext4 0e1f…)`.
    pub mount: String,
    /// Folders in the source on which other file systems are mounted, as text, sorted.
    #[serde(default)]
    pub below: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Source {
    pub id: SourceId,
    /// Absolute path, or `dfs://name/…`. Bytes, written as text where they are UTF-8.
    #[serde(with = "path_text")]
    pub path: Vec<u8>,
    pub priority: i32,
    /// Copies that a person asked for; `None` leaves it to the priority.
    pub copies: Option<u8>,
    pub excludes: Vec<String>,
    pub exclude_caches: bool,
    pub one_file_system: bool,
    pub added_ms: u64,
    /// File systems of the source at the last backup, as each node that backs it up sees them.
    #[serde(default)]
    pub grounds: BTreeMap<NodeId, Ground>,
    /// Number of entries at the last backup.
    pub last_entries: u64,
    /// Nodes that can read the source. If empty, all can: it is a shared mount.
    #[serde(default)]
    pub nodes: Vec<NodeId>,
    /// Commands before and after reading, and the snapshot to read from.
    #[serde(default)]
    pub reading: Reading,
    /// Only the owner's key opens this source's backups, once their copies are made.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub write_only: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckpointKind {
    Full,
    Incremental,
    Differential,
    /// Made of stored data, without reading a source.
    Synthetic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckpointState {
    /// Being packed.
    Running,
    /// All data is sealed; the system data is still to be written and published.
    Stored,
    /// Complete. Any target that holds its head leads to it.
    Published,
    Abandoned,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Checkpoint {
    pub id: CheckpointId,
    pub seq: u64,
    pub kind: CheckpointKind,
    pub state: CheckpointState,
    pub node: NodeId,
    pub started_ms: u64,
    pub finished_ms: Option<u64>,
    pub tasks: Vec<Task>,
    /// Sources that were not backed up, and why. They keep their content of the checkpoint before.
    #[serde(default)]
    pub refused: Vec<RefusedSource>,
    #[serde(default)]
    pub allow_empty: bool,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub tags: BTreeSet<String>,
    /// Set once the checkpoint is marked for deletion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forgotten: Option<Forgotten>,
    /// The zone's credited time when the checkpoint began.
    #[serde(default)]
    pub credit_ms: u64,
    /// The time by which the checkpoint began, if that clock was ahead. Its dates were corrected afterwards, and may be
    /// off by some days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamped_ms: Option<u64>,
    /// How a synthetic checkpoint changes the chains of all checkpoints.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rewrite: Option<Rewrite>,
    /// A packer stopped before its sources were done. Only recorded where several checkpoints may run at once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub interrupted: bool,
}

/// When a checkpoint was forgotten. Until the grace is over, that can be undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forgotten {
    pub at_ms: u64,
    /// The zone's credited time when the checkpoint was forgotten.
    pub credit_ms: u64,
    /// The owner asked for no grace.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub now: bool,
}

/// Catalogs and content that a synthetic checkpoint writes again from stored data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewrite {
    /// Percent of the kept bytes that may be dead. `None` leaves all content where it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_waste: Option<u8>,
    /// The owner allowed that much is dropped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub much: bool,
    /// The chains to replace once the checkpoint is stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub chains: Vec<Rebased>,
}

/// A source's chain of layers, and another one with the same content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rebased {
    pub source: SourceId,
    pub old: Vec<LayerId>,
    pub new: Vec<LayerId>,
}

/// A source that a checkpoint could not back up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedSource {
    pub source: SourceId,
    /// Number of the error in `docs/errors.md`: one of the constants of this type.
    pub code: u16,
    pub why: String,
}

impl RefusedSource {
    /// The source held files and is empty now.
    pub const EMPTY: u16 = 1401;
    /// The source is on another file system than before.
    pub const MOVED: u16 = 1402;
    /// The source cannot be read, or no longer exists.
    pub const GONE: u16 = 1403;
    /// A command of the source failed or took too long.
    pub const HOOK: u16 = 1410;
    /// A snapshot of the source could not be made.
    pub const SNAPSHOT: u16 = 1411;
    /// A command of the source is not allowed on the node.
    pub const NOT_ALLOWED: u16 = 1412;
    /// The source's dfs name has no path on the node.
    pub const UNMAPPED: u16 = 1415;
    /// A pattern of the source is invalid, or excludes every stored file.
    pub const PATTERN: u16 = 1416;
    /// The source is the home of a zone, is inside one, or is a recovery kit.
    pub const OWN: u16 = 1417;
    /// The source, or a share mounted inside it, does not answer.
    pub const SILENT: u16 = 1420;
    /// Another device reads the source, and no daemon runs that could ask it.
    pub const ELSEWHERE: u16 = 1423;
    /// No node looked at the source: all devices that have it were away.
    pub const AWAY: u16 = 1630;
    /// No node looked at the source yet: its device comes after the one that this checkpoint reads.
    pub const NEXT: u16 = 1631;

    /// True if nobody looked at the source, so that it is still due.
    pub fn was_away(&self) -> bool {
        matches!(self.code, Self::AWAY | Self::NEXT)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    Running,
    Done,
    /// Taken over unchanged from an earlier checkpoint, because this one did not look at the source.
    Carried,
}

/// The content of one source in a checkpoint.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Task {
    pub source: SourceId,
    pub state: TaskState,
    /// The layers of the catalog, oldest first.
    pub layers: Vec<LayerId>,
    /// The time at which the source had this content.
    pub as_of_ms: u64,
    pub stats: TaskStats,
    pub warnings: Vec<String>,
    /// Nodes that could not read the source for this checkpoint, and why. Other nodes try.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub passed: BTreeMap<NodeId, Passed>,
}

/// When and why a node could not read a source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Passed {
    pub at_ms: u64,
    pub why: String,
}

/// Figures of one task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskStats {
    pub files: u64,
    pub dirs: u64,
    pub others: u64,
    pub bytes: u64,
    pub new_files: u64,
    pub changed_files: u64,
    pub removed: u64,
    /// Bytes of content that no earlier checkpoint had stored.
    pub new_bytes: u64,
    /// Paths that could not be read.
    pub unread: u64,
    pub sockets: u64,
    pub excluded: u64,
    /// Files that changed while they were read.
    pub unsteady: u64,
    pub vanished: u64,
    /// Commands after the source that failed, and snapshots that could not be removed.
    pub hooks_failed: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Layer {
    pub id: LayerId,
    pub source: SourceId,
    pub checkpoint: CheckpointId,
    /// The layer needs none before it.
    pub full: bool,
    pub parts: Vec<Part>,
    /// Other sectors that hold content of the layer's entries, besides those with its parts. `None` if that was not
    /// recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refs: Option<BTreeSet<SectorId>>,
}

/// A part of a layer: a range of a sector's tar stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub sector: SectorId,
    pub part: u32,
    pub offset: u64,
    pub length: u64,
    pub entries: u64,
}

/// The newest head.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Head {
    pub n: u64,
    /// The head's exact text.
    pub payload: String,
    pub payload_hash: Digest,
    pub sector: SectorId,
    pub checkpoint: CheckpointId,
    pub time_ms: u64,
    /// The heads by which voters of this generation handed over to others, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub handovers: Vec<Handover>,
}

/// Paths as text where they are UTF-8, else as `{"b64": …}`.
pub mod path_text {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Text {
        Utf8(String),
        Bytes { b64: String },
    }

    pub fn serialize<S: Serializer>(path: &[u8], s: S) -> Result<S::Ok, S::Error> {
        match std::str::from_utf8(path) {
            Ok(t) => Text::Utf8(t.to_owned()),
            Err(_) => Text::Bytes { b64: STANDARD.encode(path) },
        }
        .serialize(s)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<u8>, D::Error> {
        match Text::deserialize(d)? {
            Text::Utf8(t) => Ok(t.into_bytes()),
            Text::Bytes { b64 } => STANDARD.decode(b64).map_err(D::Error::custom),
        }
    }
}
