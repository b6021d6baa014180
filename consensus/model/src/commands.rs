//! The state changes only by commands, and this is the list of all of them.
//!
//! Commands are stored in the log as JSON, and other releases read and replay them. So a released command never changes
//! its name, its fields or its meaning: a change needs a new feature level. The proposer chooses all ids and times, so
//! that applying a command needs no clock and no random number.

pub mod apply;
pub mod edit_conflicts;
mod entry;
pub mod idempotency;
mod kind;
mod level;
pub mod owner_approval;
pub mod refusal_code;
pub(crate) mod valid_ranges;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{
    CheckpointId, CopyId, Digest, LayerId, NodeId, SectorId, SourceId, TargetId, TokenId, UserId, ZoneAlias, ZoneId,
};
use zoneward_base::message::Text;

use crate::commands::owner_approval::OwnerApproval;
use crate::health::audits::ledger::{AuditBookmark, SpentBudget};
use crate::health::audits::{AuditPolicy, AuditedCopy};
use crate::health::quotas::TargetTerms;
use crate::health::stripes::StripeSet;
use crate::membership::roster::Roster;
use crate::planning::offline_backup::import::OfflineImportBatch;
use crate::planning::work::Work;
use crate::records::heads::FirstVoterVoucher;
use crate::records::policy::{Conditions, Schedule, WorkLimit};
use crate::records::users::{User, UserKey};
use crate::records::{
    CheckpointKind, CopyState, LayerPart, MemberState, RebasedChain, RefusedSource, RelayOrigin, Source, SourceMounts,
    TaskStats, TokenScope,
};
use crate::retention::retention_policy::{RetentionPolicy, SourceRetention};
use crate::retention::versions::VersionRef;
use crate::sources::consistency::ReadOptions;
use crate::sources::mirrors;
use crate::sources::target_choice::TargetChoice;
pub use entry::{CommandEntry, DecodeError};
pub use level::{BASE_LEVEL, LEVEL, PREVIOUS_LEVEL};

/// One change of the zone, with the ids and times that its proposer chose.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    CreateZone {
        zone: ZoneId,
        name: String,
        owner_fingerprint: Digest,
        owner_public: String,
        owner_sign_public: String,
        sector_min_log2: u8,
        sector_max_log2: u8,
        zstd_level: i32,
        secret_epoch: u32,
    },
    SetZone {
        name: Option<String>,
        sector_min_log2: Option<u8>,
        zstd_level: Option<i32>,
    },
    SetOwnerKey {
        fingerprint: Digest,
        public: String,
    },
    AddNode {
        node: NodeId,
        name: String,
        public_key: String,
        certificate: String,
    },
    AddTarget {
        target: TargetId,
        name: String,
        url: String,
        alias: ZoneAlias,
        domain: Option<String>,
        /// The target's credentials, sealed under the zone's secret; base64.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        credentials: Option<String>,
    },
    SetTarget {
        target: TargetId,
        paused: Option<bool>,
        owner_key_hash: Option<Digest>,
    },
    /// Changes a target's settings. An empty domain removes the domain.
    EditTarget {
        target: TargetId,
        name: Option<String>,
        url: Option<String>,
        domain: Option<String>,
        leaving: Option<bool>,
    },
    /// Removes a target and its copies from the state. Without `lose`, this is refused while anything needed is on no
    /// other target.
    RemoveTarget {
        target: TargetId,
        lose: bool,
    },
    /// Replaces a target's credentials, sealed under the zone's secret; base64.
    SetCredentials {
        target: TargetId,
        credentials: String,
    },
    /// Sets a target's price, its space, and until when it is paid for, all at once.
    SetTerms {
        target: TargetId,
        terms: TargetTerms,
    },
    /// Sets how often a disk is swapped with others; `None` if it stays.
    SetSwap {
        target: TargetId,
        swap_s: Option<u32>,
    },
    PutSource {
        source: Source,
    },
    RemoveSource {
        source: SourceId,
    },
    /// Gives a folder source another path, with the patterns that it has there.
    RenameSource {
        source: SourceId,
        #[serde(with = "crate::records::path_text")]
        path: Vec<u8>,
        excludes: Vec<String>,
    },
    /// Lets several nodes have sources of one path ([`crate::sources::path_clashes`]).
    SeparateDevices {
        /// Names of nodes outside the zone that sources may belong to. An export has such sources.
        former_nodes: Vec<(NodeId, String)>,
    },
    /// Lets checkpoints of different sources run at once ([`crate::planning::parallel`]).
    SeparateBackups {},
    /// Only earlier releases send it, to raise a zone to level 2.
    RaiseLevel {},
    /// Only earlier releases send it, to raise a zone to level 3.
    AllowPatches {
        /// The number of nodes that its proposer knew to support that level.
        devices: u32,
    },
    /// Raises a zone to a level from 4 on, and needs that level.
    Upgrade {
        level: u32,
        /// The number of nodes that its proposer knew to support that level.
        devices: u32,
    },
    /// Sets how a source is read. [`Command::PutSource`] does so for a new source only.
    SetReading {
        source: SourceId,
        reading: ReadOptions,
    },
    /// Begins a checkpoint of these sources. All others are carried over from the previous one.
    OpenCheckpoint {
        checkpoint: CheckpointId,
        checkpoint_kind: CheckpointKind,
        sources: Vec<SourceId>,
        /// Accepts sources that held files and are empty now, and sources whose mount changed.
        #[serde(default)]
        allow_empty: bool,
    },
    /// Continues a checkpoint that was interrupted. Sectors that are not sealed are abandoned.
    ResumeCheckpoint {
        checkpoint: CheckpointId,
    },
    AbandonCheckpoint {
        checkpoint: CheckpointId,
    },
    /// Begins a synthetic checkpoint: it holds the same as the newest one, and is made of stored data. With
    /// `max_waste`, the live content of mostly dead sectors moves to new ones. `owner` allows much to be dropped by
    /// that.
    OpenRewrite {
        checkpoint: CheckpointId,
        max_waste: Option<u8>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        owner: Option<OwnerApproval>,
    },
    /// Names the chains that replace others once the synthetic checkpoint is stored.
    Rebase {
        checkpoint: CheckpointId,
        chains: Vec<RebasedChain>,
    },
    /// Marks checkpoints, which are deleted when the grace period is over. With `now` there is no grace period; only
    /// the owner may request that.
    Forget {
        checkpoints: Vec<CheckpointId>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        now: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        owner: Option<OwnerApproval>,
    },
    /// Removes the marks of forgotten checkpoints.
    Remember {
        checkpoints: Vec<CheckpointId>,
    },
    /// Like [`Command::Forget`], for versions of single sources ([`crate::retention::versions`]).
    ForgetVersions {
        versions: Vec<VersionRef>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        now: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        owner: Option<OwnerApproval>,
    },
    /// Removes the marks of forgotten versions.
    RememberVersions {
        versions: Vec<VersionRef>,
    },
    SetSourceRetention {
        source: SourceId,
        retention: SourceRetention,
    },
    /// Ends [`crate::records::policy::Policy::keeps_whole_checkpoints`].
    SeparateHistories {},
    /// Orders or cancels an erasure, or reports its progress ([`crate::retention::erasure`]).
    Erase {
        step: crate::retention::erasure::ErasureStep,
    },
    SetTags {
        checkpoint: CheckpointId,
        tags: BTreeSet<String>,
    },
    /// Sets the retention policy. Without one, the zone keeps all checkpoints.
    SetRetention {
        rules: Option<RetentionPolicy>,
    },
    SetAutoPrune {
        on: bool,
    },
    /// Sets for how long a forgotten checkpoint can be undeleted. A shorter time needs the owner's signature.
    SetGrace {
        grace_s: u32,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        owner: Option<OwnerApproval>,
    },
    /// All the time that passed by the sender's steady clock, ms.
    Credit {
        credit_ms: u64,
    },
    /// Lets trusted time go on without a node, until it reports again.
    Excuse {
        node: NodeId,
        owner: OwnerApproval,
    },
    OpenLayer {
        layer: LayerId,
        checkpoint: CheckpointId,
        source: SourceId,
        full: bool,
    },
    /// Opens a layer that is in no chain yet.
    OpenMerge {
        layer: LayerId,
        checkpoint: CheckpointId,
        source: SourceId,
    },
    /// Replaces consecutive layers of its task's chain with that layer, which is equivalent to them.
    FinishMerge {
        layer: LayerId,
        replaces: Vec<LayerId>,
    },
    OpenSector {
        sector: SectorId,
        checkpoint: CheckpointId,
        class_log2: u8,
        system: bool,
        copies_wanted: u8,
        #[serde(default, skip_serializing_if = "TargetChoice::is_empty")]
        targets: TargetChoice,
        /// The assigned targets of its sources. Needs level 7.
        #[serde(default, skip_serializing_if = "TargetChoice::is_empty")]
        assigned: TargetChoice,
        min_priority: i32,
        /// The zone deletes the sector's keys once all copies are made.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        write_only: bool,
        /// Only for system data.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        form: Option<crate::records::system_data::SystemForm>,
    },
    /// Records a copy's header and sealed key, before its first byte is written. A relayed copy has the header of the
    /// copy whose bytes it repeats, and no key.
    OpenCopy {
        copy: CopyId,
        sector: SectorId,
        target: TargetId,
        alias: ZoneAlias,
        header: String,
        header_hash: Digest,
        sealed_dek: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        relayed: Option<RelayOrigin>,
    },
    /// Records that a raw sector is complete, and its first copy too.
    SealSector {
        sector: SectorId,
        raw_id: Digest,
        raw_len: u64,
        tar_len: u64,
        index: (u64, u64),
        seek_table: (u64, u64),
        entries: u64,
        parts: Vec<(LayerId, LayerPart)>,
        /// By layer: the sectors that hold content of the entries in these parts.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        refs: BTreeMap<LayerId, BTreeSet<SectorId>>,
        copy: CopyId,
        stored_len: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        stored_id: Option<Digest>,
    },
    AbandonSector {
        sector: SectorId,
    },
    StoreCopy {
        copy: CopyId,
        stored_len: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        stored_id: Option<Digest>,
    },
    /// Records the stored id of a copy that was stored without one.
    IdentifyCopy {
        copy: CopyId,
        stored_id: Digest,
    },
    /// Deletes the keys of these sectors' copies from the state. From then on, only the owner's key opens them.
    ForgetKeys {
        sectors: Vec<SectorId>,
    },
    /// Sets whether only the owner's key opens a source's future backups. With `older` this applies to earlier backups
    /// too, except for sectors that another source needs.
    SetWriteOnly {
        source: SourceId,
        write_only: bool,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        older: bool,
    },
    /// Abandons an open copy. Sent again once the copy's file is deleted, it removes the copy from the state.
    AbandonCopy {
        copy: CopyId,
    },
    /// The files of these abandoned copies are deleted, so they leave the state.
    RemovedCopies {
        copies: Vec<CopyId>,
    },
    /// Replaces chains that have lost sectors by the ones that they had before a prune.
    RevertPrune {
        /// The layers of the new chains that the state lacks.
        layers: Vec<crate::records::Layer>,
        chains: Vec<RebasedChain>,
        /// The targets that have kept the replaced sectors.
        targets: Vec<TargetId>,
        /// Their other replaced sectors are of no use, and can be deleted after the next checkpoint.
        is_last: bool,
    },
    MarkCopy {
        copy: CopyId,
        state: CopyState,
    },
    /// Reports copies that were found intact. Their metadata was always checked; with `sampled` also some segments,
    /// with `read` all.
    Verified {
        copies: Vec<CopyId>,
        read: bool,
        #[serde(default)]
        sampled: bool,
    },
    /// Reports the results of an audit. Only the holder of that work may send this.
    Audited {
        results: Vec<AuditedCopy>,
    },
    /// Records the answers that the targets of these copies must give to challenges about all bytes.
    SetStripes {
        sets: Vec<StripeSet>,
    },
    /// Marks one challenge key of each of these copies as used, before it is sent to the target. Only the holder of the
    /// audit may send this.
    SpendStripes {
        copies: Vec<CopyId>,
    },
    /// Adds the bytes that audits have read to a target's ledger.
    CountAudits {
        target: TargetId,
        spent: SpentBudget,
        bookmark: Option<AuditBookmark>,
    },
    SetAudits {
        audits: AuditPolicy,
    },
    /// Raises the number of copies of sectors that a source relies on by now.
    RaiseCopies {
        sectors: Vec<SectorId>,
        copies: u8,
    },
    FinishTask {
        checkpoint: CheckpointId,
        source: SourceId,
        stats: TaskStats,
        warnings: Vec<Text>,
        ground: Option<SourceMounts>,
        entries: u64,
    },
    StoreCheckpoint {
        checkpoint: CheckpointId,
    },
    PublishHead {
        n: u64,
        payload: String,
        payload_hash: Digest,
        sector: SectorId,
        checkpoint: CheckpointId,
    },
    /// Reports that a target shows another head than the one that was written. `wrote` is the hash of the written one.
    Misshown {
        target: TargetId,
        wrote: Digest,
        what: Text,
    },
    /// Records the owner's signature for the first voter of the zone's generation.
    Vouch {
        word: FirstVoterVoucher,
    },
    /// Begins the next generation with the first voter that the owner signed for. All nodes stay.
    VouchAnew {
        word: FirstVoterVoucher,
    },
    /// Records the sender's signed consent to the voters that a removal without the owner leaves.
    GiveMandate {
        mandate: crate::membership::mandate::Mandate,
    },
    /// Records that the newest head has other voters than the last handover. A majority of both signed it. Base64.
    HandOver {
        n: u64,
        signatures: Vec<(NodeId, String)>,
    },
    PublishedPointer {
        target: TargetId,
        n: u64,
        hash: Digest,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        shown: Option<crate::health::restorable::RestorableBackups>,
    },
    FinishCheckpoint {
        checkpoint: CheckpointId,
    },
    /// Reports that a node started. Its earlier starts hold no work any more.
    StartNode {
        incarnation: u64,
        version: String,
    },
    SetNode {
        node: NodeId,
        name: Option<String>,
        standing: Option<MemberState>,
    },
    /// Sets the site of a node; `None` for the zone's main site.
    SetNodeDomain {
        node: NodeId,
        domain: Option<String>,
    },
    /// Tells a node on standby, or a broken one, to delete everything that it has of the zone. With a roster, the
    /// node does that only once the owner has signed.
    WipeNode {
        node: NodeId,
    },
    /// Reports that the sender deleted the zone's secret and everything that it kept.
    Wiped {},
    /// Removes a node that is no longer in the membership.
    RemoveNode {
        node: NodeId,
    },
    /// Wraps a command with the owner's signature over the roster after it. Without a command, it confirms the roster
    /// as the records have it.
    ByOwner {
        roster: Roster,
        command: Option<Box<Command>>,
    },
    /// Reports that the sender has a new sealed key file of the owner, which all nodes are to copy.
    SetOwnerFile {
        before: Digest,
        now: Digest,
    },
    /// Reports that the sender made the zone's next secret and holds it. Epochs only grow, and may skip numbers.
    OfferSecret {
        epoch: u32,
        check: Digest,
    },
    /// Reports that the sender holds the next secret too.
    HoldSecret {
        epoch: u32,
        check: Digest,
    },
    /// Opens an invite, by which one node can join the zone.
    OpenInvite {
        token: Digest,
        expires_ms: u64,
        witness: bool,
        name: Option<String>,
    },
    CloseInvite {
        token: Digest,
    },
    /// Adds the node that proved an invite's secret. The owner has certified its key.
    UseInvite {
        token: Digest,
        node: NodeId,
        public_key: String,
        certificate: String,
    },
    /// Asks for work: all of it or none. The number of this entry becomes the lease's epoch.
    Claim {
        incarnation: u64,
        work: Vec<Work>,
    },
    /// Ends a lease, because its holder is done or the leader lost contact with it. Sectors that are not sealed are
    /// abandoned.
    EndLease {
        epoch: u64,
    },
    /// Wraps a command that counts only while its sender holds this lease.
    Under {
        epoch: u64,
        command: Box<Command>,
    },
    /// Lists all targets that the sender can use now.
    Reach {
        targets: Vec<TargetId>,
    },
    /// Reports that the sender holds the stored bytes of this copy.
    Staged {
        sector: SectorId,
        copy: CopyId,
    },
    /// Reports that the sender no longer holds staged bytes of a sector.
    Unstaged {
        sector: SectorId,
    },
    /// Reports that a source cannot be backed up now. The checkpoint keeps the source's content from the checkpoint
    /// before.
    RefuseTask {
        checkpoint: CheckpointId,
        refused: RefusedSource,
    },
    /// Reports that the sender cannot read a source now. Another node may.
    PassTask {
        checkpoint: CheckpointId,
        refused: RefusedSource,
    },
    /// Lets the owner continue with the sender alone, because the quorum is permanently lost.
    RecoverQuorum {
        generation: u32,
        /// Base64 of the owner's signature over [`crate::commands::owner_approval::first_voter_message`].
        signature: String,
    },
    PutSchedule {
        name: String,
        schedule: Schedule,
    },
    RemoveSchedule {
        name: String,
    },
    SetConditions {
        conditions: Conditions,
    },
    /// Pauses all transfers from now on. Zero ends the pause.
    Pause {
        seconds: u32,
    },
    /// Replaces all limits by hour.
    SetLimits {
        limits: Vec<WorkLimit>,
    },
    /// Maps a dfs name to a path, on one node or on all nodes that have no path of their own. Without a path, it is
    /// unset.
    MapName {
        name: String,
        node: Option<NodeId>,
        path: Option<String>,
    },
    /// Lets a dfs name stand for a bucket, on all nodes. `MapName` unsets it.
    MapBucket {
        name: String,
        bucket: crate::sources::names::NamedBucket,
    },
    /// Begins the checkpoint for this occurrence of a schedule. Without `checkpoint`, the occurrence only counts as
    /// done.
    RunSchedule {
        name: String,
        /// The last occurrence begun, as the proposer saw it.
        after_ms: u64,
        due_ms: u64,
        checkpoint: Option<CheckpointId>,
        /// Those of the schedule's sources that can be backed up now.
        sources: Vec<SourceId>,
    },
    /// Reports that the sender is changing its sources. No checkpoint begins until it sends this again without a
    /// reason.
    SetMaintenance {
        reason: Option<Text>,
    },
    /// Lets a program use the REST API. The zone gets a hash of the secret, never the secret.
    PutToken {
        token: TokenId,
        hash: Digest,
        label: String,
        scopes: BTreeSet<TokenScope>,
        expires_ms: u64,
    },
    RemoveToken {
        token: TokenId,
    },
    /// Adds a user, or changes their settings. [`Command::SetUserKey`] changes their key.
    PutUser {
        user: User,
    },
    /// Gives a user a key of their own, or another one.
    SetUserKey {
        user: UserId,
        key: UserKey,
    },
    /// Removes a user. Their sources stay.
    RemoveUser {
        user: UserId,
    },
    /// Wraps a change that counts only while its record is as its sender saw it ([`crate::commands::edit_conflicts`]).
    IfSeen {
        seen: Digest,
        command: Box<Command>,
    },
    /// Sets the zone's time back to this one, after it was ahead of all clocks ([`crate::records::time`]).
    Redate {
        to_ms: u64,
    },
    /// Imports a backup that was made outside the log ([`crate::planning::offline_backup`]).
    Adopt {
        parcel: Box<OfflineImportBatch>,
    },
    /// Records a drill of a database in the checkpoint of this number.
    Drilled {
        source: SourceId,
        seq: u64,
        failure: Option<Text>,
    },
    /// Changes a source's automatic drills.
    Drills {
        source: SourceId,
        change: crate::sources::workloads::DrillsChange,
    },
    /// Ends the waiting period of a policy that keeps less ([`crate::retention::previous_policy`]).
    ConfirmRetention {
        confirmed: crate::retention::previous_policy::ConfirmedChanges,
        owner: OwnerApproval,
    },
    /// Marks a source's alarms as intended changes, or its corruption as undone.
    AnswerAlarm {
        source: SourceId,
        until_seq: u64,
        is_undone: bool,
        owner: Option<OwnerApproval>,
    },
    /// Marks or releases files on a target that nothing refers to. Needs level 6, and a zone that has it.
    Unreferenced {
        target: TargetId,
        change: crate::retention::unreferenced::MarkChange,
        owner: Option<OwnerApproval>,
    },
    /// Changes the records of journals, or compacts some ([`crate::sources::journals`]).
    Journals {
        change: crate::sources::journals::JournalChange,
    },
    /// Changes the folders of a source ([`crate::sources::mirrors`]).
    Mirror {
        source: SourceId,
        change: mirrors::MirrorChange,
    },
    /// Makes the mirrors on one node live. Each source has the turn in which that was decided.
    MoveSources {
        sources: Vec<(SourceId, u64)>,
        to: NodeId,
        how: mirrors::MoveReason,
    },
    /// Changes the zone's own store.
    Store {
        change: crate::records::bucket_store::StoreChange,
    },
    /// A step of the packer of a continuous source.
    Continuous {
        checkpoint: CheckpointId,
        source: SourceId,
        step: crate::sources::continuous::ContinuousStep,
    },
    /// Sets how long recovery points are kept.
    KeepMoments {
        seconds: u32,
    },
}
