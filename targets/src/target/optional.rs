//! The features that only some targets have. A zone works without each of them.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CopyId, Digest, ZoneAlias};

use super::{Challenge, ObjectName};
use crate::errors::{Op, TargetError};

/// The journals of continuous sources. A store of plain files gets this by implementing `PieceStore`.
pub trait Journals: Sync {
    /// Sends no request.
    fn support(&self) -> JournalSupport;

    /// Adds at most [`crate::limits::JOURNAL_APPEND_MAX`] bytes to a journal, durably. Offset 0 begins one. Unless the
    /// journal is `offset` long, this is [`TargetError::WrongLength`]. A failed call may leave any prefix of the bytes.
    fn append(&self, alias: ZoneAlias, id: CopyId, offset: u64, bytes: &[u8]) -> Result<(), TargetError>;

    /// The journals with their lengths, sorted. A journal ends at its first missing piece, so a length may be 0.
    fn lengths(&self, alias: ZoneAlias) -> Result<Vec<(CopyId, u64)>, TargetError>;

    /// Fills `buf` from `offset` of a journal, or fails.
    fn read(&self, alias: ZoneAlias, id: CopyId, offset: u64, buf: &mut [u8]) -> Result<(), TargetError>;

    /// Deletes a journal with all its pieces. Succeeds if missing.
    fn delete(&self, alias: ZoneAlias, id: CopyId) -> Result<(), TargetError>;
}

/// A target's self-maintenance: its marker, reserved space, parity and proofs.
pub trait Upkeep: Sync {
    /// Restores the target's marker, if its store lost it and the location is surely the same. Returns whether it was
    /// missing. A store that may be another disk at the same address never does, because an empty mount point is not a
    /// target: it fails if its marker is missing.
    fn repair(&self) -> Result<bool, TargetError> {
        Ok(false)
    }

    /// Reserves space for zone metadata of this length from now on, if there is a reserve.
    fn reserve_for(&self, _: ZoneAlias, _system_len: u64) -> Result<(), TargetError> {
        Ok(())
    }

    /// Reads the space that the target keeps in reserve, if it keeps any. `false`: its disk has changed bytes of it.
    fn reserve_is_whole(&self) -> Result<bool, TargetError> {
        Ok(true)
    }

    /// Does the work, and lists the files that were repaired since the process at its disk began.
    fn parity(&self, _: ZoneAlias, _: ParityWork) -> Result<Vec<RepairedFile>, TargetError> {
        Ok(Vec::new())
    }

    /// Whether [`ParityWork::Protect`] has work for a sector. Only then does a full read need to compute its checksum.
    fn lacks_parity(&self, _: ZoneAlias, _: CopyId) -> Result<bool, TargetError> {
        Ok(false)
    }

    /// The target's own answer to a challenge about a sealed sector, without moving its bytes; `None` if it cannot
    /// compute. The right answer is [`Challenge::answer`] over the right bytes.
    fn prove(&self, _: ZoneAlias, _: CopyId, _: &Challenge) -> Result<Option<Digest>, TargetError> {
        Ok(None)
    }
}

/// Protection against deletion: old versions and locks.
pub trait Versioning: Sync {
    /// How it keeps what somebody removes. The target is asked once for each handle.
    fn protection(&self) -> Result<Protection, TargetError> {
        Ok(Protection::default())
    }

    /// Locks new objects for this many seconds from now on, if the target supports locks; 0: no lock.
    fn lock_for(&self, _seconds: u64) {}

    /// Where removal only hides: restores `living` sectors that somebody hid, extends locks that end soon, and, with
    /// `purge`, permanently deletes what the zone removed and no lock keeps. Each call does a bounded amount; the next
    /// one continues.
    fn protect(&self, _: ZoneAlias, _living: &BTreeSet<CopyId>, _purge: bool) -> Result<ProtectionReport, TargetError> {
        Ok(ProtectionReport::default())
    }

    /// The kept earlier versions of an object, the newest first: at most [`crate::limits::REPLACED_MAX`], and none
    /// longer than `limit`.
    fn replaced_objects(&self, _: ZoneAlias, _: ObjectName, _limit: u64) -> Result<Vec<Vec<u8>>, TargetError> {
        Ok(Vec::new())
    }
}

/// What an open target knows about its server. None of these calls waits for the network.
pub trait Connection: Sync {
    /// The name of the node through which it is used; `None` if used directly.
    fn through(&self) -> Option<&str> {
        None
    }

    /// The operator's latest terms, if there are any.
    fn offer(&self) -> OperatorOffer {
        OperatorOffer::default()
    }

    /// The store's request style, as a text for [`crate::open_knowing`]; `None` if it is the usual one.
    fn dialect(&self) -> Option<String> {
        None
    }

    /// Whether it is a target server that only serves reads, because its release is too old.
    fn is_outdated(&self) -> bool {
        false
    }

    /// Hints that first copies of roughly this size are about to be written.
    fn prepare_for(&self, _bytes: u64) {}
}

/// Stands in for each feature that a target lacks.
pub(super) struct Unsupported;

impl Upkeep for Unsupported {}
impl Versioning for Unsupported {}
impl Connection for Unsupported {}

impl Journals for Unsupported {
    fn support(&self) -> JournalSupport {
        JournalSupport::None
    }

    fn append(&self, _: ZoneAlias, id: CopyId, _: u64, _: &[u8]) -> Result<(), TargetError> {
        Err(TargetError::Denied { op: Op::Write, what: format!("journal {id}"), source: ErrorKind::Unsupported.into() })
    }

    fn lengths(&self, _: ZoneAlias) -> Result<Vec<(CopyId, u64)>, TargetError> {
        Ok(Vec::new())
    }

    fn read(&self, _: ZoneAlias, id: CopyId, _: u64, _: &mut [u8]) -> Result<(), TargetError> {
        Err(TargetError::NotFound { op: Op::Read, what: format!("journal {id}") })
    }

    fn delete(&self, _: ZoneAlias, _: CopyId) -> Result<(), TargetError> {
        Ok(())
    }
}

/// How a target keeps the journals of continuous sources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JournalSupport {
    #[default]
    None,
    /// One file grows.
    Appends,
    /// Each append is one more object, so appends should be few.
    Pieces,
}

impl JournalSupport {
    pub(super) fn is_none(&self) -> bool {
        *self == Self::None
    }
}

/// The operator's terms for this account. They are untrusted text, and are checked before they are shown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperatorOffer {
    /// Bytes that it may keep.
    pub quota_bytes: Option<u64>,
    pub price: Option<OfferedPrice>,
    /// Milliseconds since 1970 at which the token ends.
    pub ends_ms: Option<u64>,
}

/// A price as the operator states it. Text, because nothing is computed from it here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedPrice {
    /// ISO 4217.
    pub currency: String,
    /// Decimal number, for a GiB and month.
    pub gib_month: String,
}

/// How a target keeps what somebody removes. `None`: it does not let us ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protection {
    /// Removing an object only hides it behind a marker.
    pub versions: Option<bool>,
    /// It can refuse every removal until a given time ([`Versioning::lock_for`]).
    pub locks: Option<bool>,
    /// Days that it automatically keeps removed data, if reported.
    pub kept_days: Option<u32>,
}

impl Default for Protection {
    fn default() -> Self {
        Self { versions: Some(false), locks: Some(false), kept_days: None }
    }
}

/// The result of [`Versioning::protect`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProtectionReport {
    /// The number of rounds needed to check each lock once; 0 if the target has no locks.
    #[serde(default)]
    pub rounds: u64,
    /// Sectors and objects whose lock was extended.
    pub extended: u64,
    /// Objects whose lock is missing or ends soon, because the target refused to extend it.
    pub unlocked: u64,
    /// Sectors that somebody had hidden, and that are visible again.
    pub brought_back: Vec<CopyId>,
    /// Sectors that somebody has hidden: their bytes are still readable, but the delete marker could not be removed.
    pub hidden: Vec<CopyId>,
    /// Objects that the zone removed and the target still keeps: they are locked, or only others may purge them.
    pub kept: u64,
    /// Objects that the zone removed earlier and that are now deleted for good.
    pub purged: u64,
}

/// Work on the parity that a folder or a target server keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParityWork {
    /// Changes nothing.
    Look,
    /// Rewrites the repaired files. A server or a lending node does that in its own time.
    Rewrite,
    /// Deletes parity that has no sector.
    Sweep,
    /// Creates a sector's parity unless it is intact. `crc` is that of all its bytes, which the caller has verified. A
    /// server does this in its scrub instead.
    Protect { copy: CopyId, crc: u32 },
}

/// A file that a read found damaged, and repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RepairedFile {
    /// `None`: the target's marker.
    pub copy: Option<CopyId>,
    /// The last time, by the clock of the reading process.
    pub met_ms: u64,
    /// The disk has the right bytes again.
    pub is_rewritten: bool,
}
