//! The interface of every Backup Target, whatever store is behind it.
//!
//! A sector is begun in `incoming`, written, and sealed; only then is it listed and read. Sealed sectors never change.
//! A store needs no more than writing from an offset, sealing, reading ranges, listing and deleting.

mod challenge;
mod optional;

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CopyId, TargetId, ZoneAlias};

pub use self::challenge::Challenge;
use self::optional::Unsupported;
pub use self::optional::{
    Connection, JournalSupport, Journals, OfferedPrice, OperatorOffer, ParityWork, Protection, ProtectionReport,
    RepairedFile, Upkeep, Versioning,
};
use crate::errors::{Op, TargetError};
use crate::limits::OBJECT_LEN_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capabilities {
    /// Every sector takes the space of its whole class, however little it holds.
    pub fixed_sectors: bool,
    /// Largest class of raw sectors that it takes, as log2 of bytes.
    pub max_class_log2: u8,
    /// Written bytes survive an interruption. [`IncomingSector::offset`] says how many.
    pub resume: bool,
    /// Incoming accepts writes at any offset, from many threads. The conformance suite then checks that.
    pub direct_write: bool,
    /// The packer may write straight into incoming from many threads that each hold one range, if together they leave
    /// no gap and each takes the first remaining range: a range waits for the earlier ones. A target that supports
    /// direct writes supports this too.
    pub ordered_write: bool,
    /// Bytes that can still be written, if reported.
    pub free_bytes: Option<u64>,
    /// It answers challenges ([`Upkeep::prove`]).
    pub proves: bool,
    /// As [`Journals::support`]. A lending node of an older release leaves it out.
    #[serde(default, skip_serializing_if = "JournalSupport::is_none")]
    pub journals: JournalSupport,
}

/// The objects that are beside the sectors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ObjectName {
    /// The head: locates the newest zone metadata.
    Pointer,
    /// The owner's sealed private keys.
    OwnerKey,
    /// A second copy of the owner's sealed keys, in case the first one is damaged or lost.
    SecondOwnerKey,
    /// The sealed addresses of nodes that look for each other. No backup depends on it, so it is never locked.
    Addresses,
}

impl ObjectName {
    pub const ALL: [ObjectName; 4] =
        [ObjectName::Pointer, ObjectName::OwnerKey, ObjectName::SecondOwnerKey, ObjectName::Addresses];
    /// Those that hold the owner's sealed keys, in write order: if a write is interrupted, one stays intact.
    pub const KEYS: [ObjectName; 2] = [ObjectName::SecondOwnerKey, ObjectName::OwnerKey];

    pub fn file_name(self) -> &'static str {
        match self {
            ObjectName::Pointer => "pointer.json",
            ObjectName::OwnerKey => "owner-key.json",
            ObjectName::SecondOwnerKey => "owner-key.2.json",
            ObjectName::Addresses => "where.json",
        }
    }

    /// Whether a target that can lock objects keeps this one from being lost.
    pub(crate) fn is_protected(self) -> bool {
        self != ObjectName::Addresses
    }
}

/// The sealed sectors of a zone.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct SectorListing {
    /// Copy and length in bytes, sorted by copy.
    pub sectors: Vec<(CopyId, u64)>,
    /// Things among them that are no sectors of ours. They are left alone; a target that has some deserves a look.
    pub foreign: u64,
}

/// Hints for [`Target::begin`]. A target may ignore all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BeginOptions {
    /// The epoch of the writer's lease. A higher one takes the sector over, if the target can tell who holds it.
    pub epoch: Option<u64>,
    /// The sector is zone metadata, which must be written before anything can be deleted. It may use a full target's
    /// reserve.
    pub urgent: bool,
    /// Nobody has begun or sealed this copy before, so the target need not ask its store about it. Without `probe`,
    /// [`Target::list_incoming`] may then name the copy only once the store holds some of it.
    pub is_new: bool,
    /// A target that takes no writes must fail at once, because the caller can still choose another one.
    pub probe: bool,
}

/// A store of backup sectors. Every method may be called from many threads at once.
///
/// A new kind of target implements the twelve required methods, and is done when it passes [`crate::conformance`].
pub trait Target: Send + Sync {
    /// The target's id: the same for as long as its content lives.
    fn id(&self) -> TargetId;

    /// Its URL, without secrets: for people.
    fn describe(&self) -> String;

    fn capabilities(&self) -> Capabilities;

    /// Begins a sector, or resumes an unsealed one. A sector has one writer at a time: a second one is
    /// [`TargetError::Busy`]. A sector that is sealed already may be begun again: sealing it with the same length then
    /// changes nothing.
    fn begin(&self, alias: ZoneAlias, copy: CopyId, how: BeginOptions) -> Result<Box<dyn IncomingSector>, TargetError>;

    /// Discards an unsealed sector. Succeeds if there is none; a live writer is [`TargetError::Busy`].
    fn discard_incoming(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError>;

    /// Lists unsealed sectors, sorted. A live writer may hold some of them.
    fn list_incoming(&self, alias: ZoneAlias) -> Result<Vec<CopyId>, TargetError>;

    /// Opens a sealed sector for reading. One that is not there is [`TargetError::NotFound`].
    fn reader(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn TargetReader>, TargetError>;

    /// The sealed sectors. A zone that the target never saw has none.
    fn list(&self, alias: ZoneAlias) -> Result<SectorListing, TargetError>;

    /// The zones that have something here, sorted. A restore that has only a URL and an owner key starts with this.
    fn list_zones(&self) -> Result<Vec<ZoneAlias>, TargetError>;

    /// Removes a sealed sector. Succeeds if missing.
    fn remove(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError>;

    /// Replaces an object durably and atomically: readers see the old or the new bytes. At most
    /// [`crate::limits::OBJECT_LEN_MAX`] bytes.
    fn put_object(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError>;

    /// Reads an object of at most `limit` bytes; a longer one is [`TargetError::TooLarge`].
    fn get_object(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<u8>, TargetError>;

    // Shorthands. A target overrides one only if it has a cheaper or more exact way.

    /// Like [`Target::begin`], without hints.
    fn open(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn IncomingSector>, TargetError> {
        self.begin(alias, copy, BeginOptions::default())
    }

    /// Bytes of a sealed sector; `None` if it is not there.
    fn len(&self, alias: ZoneAlias, copy: CopyId) -> Result<Option<u64>, TargetError> {
        match self.reader(alias, copy) {
            Ok(reader) => Ok(Some(reader.len())),
            Err(e) if e.is_not_found() => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Fills `buf` from `offset` of a sealed sector, or fails: for a single range. More than one: [`Target::reader`].
    fn read_at(&self, alias: ZoneAlias, copy: CopyId, offset: u64, buf: &mut [u8]) -> Result<(), TargetError> {
        self.reader(alias, copy)?.read_at(buf, offset)
    }

    /// Removes several sealed sectors. A directory syncs once for those with neighbouring ids.
    fn remove_all(&self, alias: ZoneAlias, copies: &[CopyId]) -> Result<(), TargetError> {
        copies.iter().try_for_each(|copy| self.remove(alias, *copy))
    }

    // Optional features. A target that has one implements its trait, and returns `self` here.

    fn journals(&self) -> &dyn Journals {
        &Unsupported
    }

    fn upkeep(&self) -> &dyn Upkeep {
        &Unsupported
    }

    fn versioning(&self) -> &dyn Versioning {
        &Unsupported
    }

    fn connection(&self) -> &dyn Connection {
        &Unsupported
    }
}

/// A sector that is being written. Dropping it keeps what was written, for a later [`Target::open`] to resume.
pub trait IncomingSector: Send + Sync {
    /// Bytes that were held when it was opened. They can be trusted only if they were written in order: who wrote at
    /// many offsets at once and was interrupted discards the sector and begins again.
    fn offset(&self) -> u64;

    /// Promises that nobody resumes this sector if its writer dies. The target may then store its bytes in any order.
    fn never_resumed(&self) {}

    /// Writes bytes at an offset, from any thread. Not durable before the seal. After a failure the sector cannot be
    /// sealed through this handle ([`TargetError::Poisoned`]).
    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError>;

    /// Makes the sector durable and final, if it is exactly `len` bytes long. When this returns `Ok`, the sector
    /// survives a power loss. Succeeds if already sealed with this length; with another length it is
    /// [`TargetError::WrongLength`], and the sealed sector is unchanged. If the length is wrong, or the target is
    /// unreachable, what was written is kept. If the store failed to make it durable, it is discarded: nobody can know
    /// which part was stored.
    fn seal(self: Box<Self>, len: u64) -> Result<(), TargetError>;

    fn abandon(self: Box<Self>) -> Result<(), TargetError>;
}

/// A sealed sector that is open for reading, from many threads.
pub trait TargetReader: Send + Sync {
    /// Bytes of the sector.
    fn len(&self) -> u64;

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Fills `buf` from `offset`, or fails. A range that crosses the end is [`TargetError::Truncated`], and `buf` then
    /// holds nothing to rely on.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError>;

    /// The best way to read much of it.
    fn access(&self) -> ReadAccess {
        ReadAccess::Direct
    }

    /// Begins to read a long range with one request, which is not repeated if it fails. `None`: the store has no
    /// streams.
    fn stream(&self, _range: Range<u64>) -> Result<Option<RangeStream>, TargetError> {
        Ok(None)
    }
}

/// The best way to read much of a sector. [`crate::ReadAhead`] follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAccess {
    /// Each range when it is needed.
    Direct,
    /// Several ranges at once, ahead of their use: each costs a round trip.
    Ranges,
    /// Like `Ranges`, and long ones with [`TargetReader::stream`]: each request has a price.
    Streams,
}

/// Returns exactly this many of a range's next bytes.
pub type RangeStream = Box<dyn FnMut(usize) -> Result<Bytes, TargetError>>;

/// Refuses an object that is longer than targets take.
pub(crate) fn object_fits(what: &str, len: u64) -> Result<(), TargetError> {
    if len > OBJECT_LEN_MAX {
        return Err(TargetError::TooLarge { op: Op::PutObject, what: what.to_owned(), len, limit: OBJECT_LEN_MAX });
    }
    Ok(())
}

/// Refuses a range that crosses the end of a sector of `have` bytes.
pub(crate) fn in_range(what: &str, offset: u64, wanted: u64, have: u64) -> Result<(), TargetError> {
    if offset.checked_add(wanted).is_none_or(|end| end > have) {
        return Err(TargetError::Truncated { op: Op::Read, what: what.to_owned(), offset, wanted, have });
    }
    Ok(())
}
