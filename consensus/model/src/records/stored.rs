//! The records that say which data is on which target, so that the zone can plan without listing its targets.
//!
//! A [`RawSector`] is a unit of packed content. Each [`Copy`](struct@Copy) is one encrypted file of it on one target.
//! Only a copy in the state [`CopyState::Stored`] is known to be complete.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use zoneward_base::message::{Text, serialize_in_full};

use super::{CheckpointId, CopyId, Digest, NodeId, SectorId, TargetId, ZoneAlias};
use crate::health::stripes::CopyStripes;
use crate::records::table::TableRecord;
use crate::sources::target_choice::TargetChoice;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SectorState {
    Open,
    Sealed,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RawSector {
    pub id: SectorId,
    pub checkpoint: CheckpointId,
    pub class_log2: u8,
    pub system: bool,
    pub state: SectorState,
    pub raw_id: Option<Digest>,
    pub raw_len: u64,
    pub tar_len: u64,
    pub index: (u64, u64),
    pub seek_table: (u64, u64),
    pub entries: u64,
    pub min_priority: i32,
    pub copies_wanted: u8,
    #[serde(default, skip_serializing_if = "TargetChoice::is_empty")]
    pub targets: TargetChoice,
    /// Each of these targets is to have a copy ([`crate::planning::assigned_targets`]).
    #[serde(default, skip_serializing_if = "TargetChoice::is_empty")]
    pub assigned: TargetChoice,
    pub created_ms: u64,
    /// Nodes that hold the stored bytes of one of the sector's copies, and the id of that copy.
    #[serde(default)]
    pub staged: BTreeMap<NodeId, CopyId>,
    /// The lease under which the sector was opened. If the lease ends before the sector is sealed, the sector is
    /// abandoned.
    #[serde(default)]
    pub lease: Option<u64>,
    /// The zone deletes the keys of the copies once all are made ([`crate::sources::write_only`]).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub write_only: bool,
    /// The system sector from which this one is a [difference](crate::records::system_data).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<SectorId>,
}

impl TableRecord for RawSector {
    type Group = CheckpointId;

    fn group(&self) -> Option<CheckpointId> {
        Some(self.checkpoint)
    }

    fn is_unsettled(&self) -> bool {
        !self.is_sealed() || self.system || !self.staged.is_empty() || self.lease.is_some()
    }
}

impl RawSector {
    pub fn is_sealed(&self) -> bool {
        self.state == SectorState::Sealed
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyState {
    Open,
    Stored,
    /// Its file is still to be deleted.
    Abandoned,
    /// Its bytes are wrong.
    Damaged,
    Lost,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrongHead {
    pub at_ms: u64,
    #[serde(serialize_with = "serialize_in_full")]
    pub what: Text,
}

/// Since when, and how often, a copy did not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopySilence {
    pub tries: u8,
    pub first_ms: u64,
    pub last_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Text", into = "Text")]
pub enum CopyFault {
    /// Its provider has moved it to cold storage.
    Archived,
    /// Any other fault, in words.
    Other(Text),
}

impl fmt::Display for CopyFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Text::from(self.clone()).fmt(f)
    }
}

/// The copy whose stored bytes a relayed copy repeats, and the target for which that one was made. The header names
/// both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RelayOrigin {
    pub copy: CopyId,
    pub alias: ZoneAlias,
}

/// A backup sector: one encrypted copy of a raw sector.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Copy {
    pub id: CopyId,
    pub sector: SectorId,
    pub target: TargetId,
    pub alias: ZoneAlias,
    pub state: CopyState,
    /// Base64 of the used bytes of its header.
    pub header: String,
    pub header_hash: Digest,
    /// Base64 of the data key, sealed to the zone. Empty once the zone deleted it.
    pub sealed_dek: String,
    pub stored_len: u64,
    /// A hash of all stored bytes: SHA-256 over the BLAKE3 hashes of their pieces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_id: Option<Digest>,
    /// Set if the copy repeats the bytes of another one, whose header it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relayed: Option<RelayOrigin>,
    pub opened_ms: u64,
    pub stored_ms: u64,
    /// When the metadata, or the whole copy, was last found intact.
    pub verified_ms: Option<u64>,
    pub read_ms: Option<u64>,
    /// When segments of the copy were last read and found intact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audited_ms: Option<u64>,
    /// Set while the copy does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent: Option<CopySilence>,
    /// The damage that was found.
    #[serde(default, skip_serializing_if = "Option::is_none", serialize_with = "serialize_in_full")]
    pub trouble: Option<CopyFault>,
    /// The answers that the target must give to challenges about all bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stripes: Option<CopyStripes>,
    /// The lease under which the copy is being written.
    #[serde(default)]
    pub lease: Option<u64>,
    /// Number of the checkpoint that no longer needed the copy. The file stays until its target shows that checkpoint's
    /// head.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unneeded: Option<u64>,
    /// The copy became unneeded at a feature level that checks [the redundancy](crate::retention::redundancy) of each
    /// prune.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_release_checked: bool,
}

impl TableRecord for Copy {
    type Group = SectorId;

    fn group(&self) -> Option<SectorId> {
        Some(self.sector)
    }

    fn is_unsettled(&self) -> bool {
        !self.is_stored() || self.lease.is_some()
    }
}

impl Copy {
    /// An open copy without a key, of which only the location and header are known.
    pub fn new(id: CopyId, sector: SectorId, (target, alias): (TargetId, ZoneAlias), header: (String, Digest)) -> Self {
        Self {
            id,
            sector,
            target,
            alias,
            state: CopyState::Open,
            header: header.0,
            header_hash: header.1,
            sealed_dek: String::new(),
            stored_len: 0,
            stored_id: None,
            relayed: None,
            opened_ms: 0,
            stored_ms: 0,
            verified_ms: None,
            read_ms: None,
            audited_ms: None,
            silent: None,
            trouble: None,
            stripes: None,
            lease: None,
            unneeded: None,
            is_release_checked: false,
        }
    }

    pub fn is_stored(&self) -> bool {
        self.state == CopyState::Stored
    }

    pub fn is_damaged_or_lost(&self) -> bool {
        matches!(self.state, CopyState::Damaged | CopyState::Lost)
    }

    /// True if the zone has no key for the copy, so that only the owner's key opens it.
    pub fn is_keyless(&self) -> bool {
        self.sealed_dek.is_empty()
    }

    /// True if the zone has neither a key nor a hash to verify the copy with.
    pub fn is_unverifiable(&self) -> bool {
        self.is_keyless() && self.stored_id.is_none()
    }

    /// The copy that the header names: this one, or the one whose bytes it repeats.
    pub fn named(&self) -> RelayOrigin {
        self.relayed.unwrap_or(RelayOrigin { copy: self.id, alias: self.alias })
    }

    /// When the copy was last read in full, or written.
    pub fn read_or_written_ms(&self) -> u64 {
        self.read_ms.unwrap_or(0).max(self.stored_ms)
    }

    /// The last evidence that the copy exists: when it was written, or read at least in part.
    pub fn proved_ms(&self) -> u64 {
        self.audited_ms.unwrap_or(0).max(self.read_or_written_ms())
    }

    /// True while there is nothing to check: the copy is still being written, or was abandoned.
    pub fn is_open(&self) -> bool {
        matches!(self.state, CopyState::Open | CopyState::Abandoned)
    }
}
