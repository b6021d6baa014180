//! Any node must be able to take over from another, so all that the zone knows is in one replicated value: [`State`].
//!
//! This module defines its records: plain data that only [commands](crate::commands::Command) change. They are
//! serialized into the store, raft snapshots and the system data on targets, where other releases read them. So a field
//! keeps its name, and a new field has a default and is omitted while it is empty (`docs/dev/compatibility.md`).

pub mod bucket_store;
mod checkpoints;
pub mod export;
pub mod heads;
pub(crate) mod indexes;
pub mod migrate;
mod mounts;
pub mod policy;
mod queries;
mod stored;
pub mod system_data;
pub mod table;
pub mod takeover;
pub mod task_encoding;
mod tasks;
pub mod time;
pub mod users;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::commands::owner_approval::UsedApproval;
use crate::health::audits::ledger::AuditLedger;
use crate::health::quotas::TargetTerms;
use crate::membership::fork_merge::ForkMerge;
use crate::membership::mandate::Mandate;
use crate::membership::roster::Roster;
use crate::planning::offline_backup::ForkPoint;
use crate::planning::work::Work;
use crate::records::heads::{FirstVoterVoucher, Handover};
pub use crate::records::indexes::{DerivedIndexes, SectorPlacement};
use crate::records::policy::Policy;
use crate::records::system_data::changes::RecordChanges;
use crate::records::table::RecordTable;
use crate::records::users::User;
use crate::sources::consistency::ReadOptions;
use crate::sources::exclude_filters::ExcludeFilters;
use crate::sources::journals::ZoneJournals;
use crate::sources::mirrors::Mirrors;
use crate::sources::target_choice::TargetChoice;
pub use checkpoints::{
    Checkpoint, CheckpointKind, CheckpointState, Forgotten, Layer, LayerPart, RebasedChain, RefusedSource, Rewrite,
};
pub use mounts::{FolderBirthTime, InnerMount, RootMount, SourceMounts};
pub use queries::{NoSuchCheckpoint, default_copies};
pub use stored::{Copy, CopyFault, CopySilence, CopyState, RawSector, RelayOrigin, SectorState, WrongHead};
pub(crate) use tasks::TaskPool;
pub use tasks::{SourceSkip, Task, TaskContent, TaskState, TaskStats};
pub(crate) use zoneward_base::ids::{
    CheckpointId, CopyId, Digest, LayerId, NodeId, SectorId, SourceId, TargetId, TokenId, UserId, ZoneAlias, ZoneId,
};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    pub zone: Option<ZoneRecord>,
    pub nodes: BTreeMap<NodeId, Node>,
    pub targets: BTreeMap<TargetId, TargetRecord>,
    pub sources: BTreeMap<SourceId, Source>,
    /// Sources that are no longer backed up, while checkpoints still hold them.
    #[serde(default)]
    pub former: BTreeMap<SourceId, Source>,
    pub checkpoints: RecordTable<CheckpointId, Checkpoint>,
    pub layers: RecordTable<LayerId, Layer>,
    pub sectors: RecordTable<SectorId, RawSector>,
    pub copies: RecordTable<CopyId, Copy>,
    pub head: Option<Head>,
    /// Invites by the hash of their secret.
    pub invites: BTreeMap<Digest, Invite>,
    /// Tokens of programs that use the REST API.
    #[serde(default)]
    pub tokens: BTreeMap<TokenId, Token>,
    #[serde(default)]
    pub users: BTreeMap<UserId, User>,
    /// Work that nodes hold, by the lease's epoch.
    pub leases: BTreeMap<u64, Lease>,
    /// When the zone backs itself up, and what it may use for that.
    pub policy: Policy,
    /// Index of the last entry applied.
    pub revision: u64,
    pub next_seq: u64,
    /// Latest time that any command carried, in milliseconds since 1970.
    pub last_time_ms: u64,
    /// The records that changed since the whole system sectors.
    #[serde(default, skip_serializing_if = "RecordChanges::is_empty")]
    pub changes: RecordChanges,
    #[serde(skip)]
    pub derived: DerivedIndexes,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ZoneRecord {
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
    /// See [`State::awaits_upgrade`]. It is set in memory only, and sent to the command line.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_upgrade: bool,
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
    /// Rises each time the owner names a new first voter, as in a recovery.
    #[serde(default)]
    pub generation: u32,
    /// The owner's signature for the first voter of this generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vouched: Option<FirstVoterVoucher>,
    /// Time that passed as a majority of the nodes saw it, ms. The grace period of forgotten checkpoints runs on this
    /// clock.
    #[serde(default)]
    pub credit_ms: u64,
    /// How many signatures of the owner were used. Each counts once.
    #[serde(default)]
    pub owner_words: u64,
    /// The last of them, in a zone with a roster. It proves the act to a node that gets a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_word: Option<UsedApproval>,
    /// Names of nodes that are not in the zone, while sources still belong to them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former_nodes: BTreeMap<NodeId, String>,
    /// Several checkpoints may run at once ([`crate::planning::parallel`]).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub parallel: bool,
    /// Several nodes may have sources of one path ([`crate::sources::path_clashes`]).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub separate: bool,
    /// The list of nodes and keys that the owner signed last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roster: Option<Roster>,
    /// Names of the nodes that were removed since that signature.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_off: Vec<String>,
    /// The nodes' mandates since that signature.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mandates: Vec<Mandate>,
    /// Sectors of a backup that is being imported. They stay although no checkpoint needs them yet.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub awaited: BTreeSet<SectorId>,
    /// Backups not imported yet, although a later one has brought some of their sectors.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub overtaken: BTreeSet<CheckpointId>,
    /// Set in the private state of a node that backs up without its zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub departure: Option<ForkPoint>,
    /// The owner's last signed decision that ended a fork.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reunion: Option<ForkMerge>,
    /// The journals of continuous sources.
    #[serde(default, skip_serializing_if = "ZoneJournals::is_empty")]
    pub journals: ZoneJournals,
    /// Oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alarms: Vec<crate::retention::alarms::Alarm>,
    /// Oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub erasures: Vec<crate::retention::erasure::Erasure>,
    /// The sources whose next part is not begun yet, each with its last one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parts_due: BTreeMap<SourceId, CheckpointId>,
    /// The number of abandoned checkpoints that have left the state.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub given_up: u64,
}

fn is_zero(n: &u64) -> bool {
    *n == 0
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
    pub standing: MemberState,
    #[serde(default)]
    pub version: String,
    /// Time that passed by the node's own steady clock, as the node reports it, ms.
    #[serde(default)]
    pub credit_ms: u64,
    /// The owner signed that the zone need not wait for this node's time, until the node reports again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_excused: bool,
    /// Whether the node is to delete what it has of the zone, or did so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wipe: Option<WipeState>,
    /// The node's site, if that is not the zone's main site. Targets of this domain are there too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
}

/// An invite. The zone keeps the hash of its secret; only the bearer has the secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invite {
    pub token: Digest,
    pub expires_ms: u64,
    /// The invite is for a witness, which has a vote and no data.
    pub witness: bool,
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
    pub scopes: BTreeSet<TokenScope>,
    pub created_ms: u64,
    pub expires_ms: u64,
    /// The node on which the token was made.
    pub by: NodeId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TokenScope {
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
    #[serde(rename = "admin")]
    Admin,
}

impl TokenScope {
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

/// The role of a node in the zone, as an operator set it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WipeState {
    /// A person asked for it. In a zone with a roster, the node waits for the owner's signature.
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
    /// The holder's [`Node::incarnation`]. A restarted process inherits no lease.
    pub incarnation: u64,
    pub work: Vec<Work>,
    pub since_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TargetRecord {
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
    pub pointer: Option<HeadPointer>,
    /// Written with `pointer`, and invalid without it: read it through [`TargetRecord::shown`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shown: Option<crate::health::restorable::RestorableBackups>,
    /// The last time that the target showed another head than the one written to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub misshown: Option<WrongHead>,
    /// Nodes that report that they can use the target.
    #[serde(default)]
    pub reached_by: BTreeSet<NodeId>,
    /// The target's credentials, sealed under the zone's secret; base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<String>,
    /// The price, the space, and until when the target is paid for, as a person entered them.
    #[serde(default, skip_serializing_if = "TargetTerms::is_empty")]
    pub terms: TargetTerms,
    /// Set if the disk rotates with others: the seconds between two swaps ([`crate::planning::rotation`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub swap_s: Option<u32>,
    #[serde(default, skip_serializing_if = "AuditLedger::is_empty")]
    pub audit_ledger: AuditLedger,
    /// The files that the owner marked for deletion, each with the trusted time of its mark. Empty below feature level
    /// 6.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unreferenced: BTreeMap<CopyId, u64>,
}

impl TargetRecord {
    pub fn new(id: TargetId, alias: ZoneAlias, name: String, url: String, added_ms: u64) -> Self {
        Self {
            id,
            name,
            url,
            alias,
            domain: None,
            added_ms,
            paused: false,
            leaving: false,
            owner_key_hash: None,
            pointer: None,
            shown: None,
            misshown: None,
            reached_by: BTreeSet::new(),
            credentials: None,
            terms: TargetTerms::default(),
            swap_s: None,
            audit_ledger: AuditLedger::default(),
            unreferenced: BTreeMap::new(),
        }
    }

    /// A hash of the target's URL and credentials. `None` if it needs no credentials.
    pub fn login(&self) -> Option<Digest> {
        let credentials = self.credentials.as_ref()?;
        Some(zoneward_base::crypto::sha256(&[self.url.as_bytes(), credentials.as_bytes()]))
    }

    /// True if this head is the last one that was published on the target.
    pub(crate) fn points_to(&self, head: &Head) -> bool {
        self.pointer.is_some_and(|pointer| pointer.n == head.n)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct HeadPointer {
    pub n: u64,
    /// SHA-256 of the target's `pointer.json`.
    pub hash: Digest,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Source {
    pub id: SourceId,
    /// Absolute path, `dfs://name/…`, or `KIND://NAME`. Bytes, written as text where they are UTF-8.
    #[serde(with = "path_text")]
    pub path: Vec<u8>,
    pub priority: i32,
    /// Copies that a person asked for; `None` leaves it to the priority.
    pub copies: Option<u8>,
    #[serde(default, skip_serializing_if = "TargetChoice::is_empty")]
    pub targets: TargetChoice,
    pub excludes: Vec<String>,
    pub exclude_caches: bool,
    #[serde(default, skip_serializing_if = "ExcludeFilters::is_empty")]
    pub filters: Box<ExcludeFilters>,
    pub one_file_system: bool,
    pub added_ms: u64,
    /// File systems of the source at the last backup, as each node that backs it up sees them.
    #[serde(default)]
    pub grounds: BTreeMap<NodeId, SourceMounts>,
    /// Number of entries at the last backup.
    pub last_entries: u64,
    /// Nodes that can read the source. If empty, all can: it is a shared mount.
    #[serde(default)]
    pub nodes: Vec<NodeId>,
    /// Commands before and after reading, and the snapshot to read from.
    #[serde(default)]
    pub reading: ReadOptions,
    /// Only the owner's key opens this source's backups, once their copies are made.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub write_only: bool,
    /// A daemon records its changes as they happen ([`crate::sources::continuous`]).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub continuous: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<crate::sources::workloads::DrillRecord>,
    /// The drills that the source's node runs automatically.
    #[serde(default, skip_serializing_if = "crate::sources::workloads::AutomaticDrills::is_empty")]
    pub drills: Box<crate::sources::workloads::AutomaticDrills>,
    #[serde(default, skip_serializing_if = "Mirrors::is_empty")]
    pub mirrors: Box<Mirrors>,
    /// A warning is raised if no backup finds a new or changed file for so many seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect_every_s: Option<u32>,
    /// When a backup last found a new or changed file, or when `expect_every_s` was set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fed_ms: Option<u64>,
    /// Set if the source imports another program's backups: the date of the backup that is being read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_ms: Option<u64>,
}

impl Source {
    /// A source with the default settings that no backup has read. Without `nodes`, all nodes may read it.
    pub fn new(id: SourceId, path: Vec<u8>, nodes: Vec<NodeId>) -> Self {
        Self {
            id,
            path,
            priority: 0,
            copies: None,
            targets: TargetChoice::new(),
            excludes: Vec::new(),
            exclude_caches: false,
            filters: Box::default(),
            one_file_system: false,
            added_ms: 0,
            grounds: BTreeMap::new(),
            last_entries: 0,
            nodes,
            reading: ReadOptions::default(),
            write_only: false,
            continuous: false,
            drill: None,
            drills: Box::default(),
            mirrors: Box::default(),
            expect_every_s: None,
            fed_ms: None,
            taken_ms: None,
        }
    }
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
