//! The interface of every Backup Target, whatever store lies behind it.
//!
//! A sector is begun in `incoming`, written, and sealed; only then is it listed and read. Sealed sectors never change.
//! A store needs no more than writing from an offset, sealing, reading ranges, listing and deleting.

mod challenge;

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CopyId, Digest, TargetId, ZoneAlias};

pub use self::challenge::Challenge;
use crate::errors::{Op, TargetError};
use crate::limits::OBJECT_LEN_MAX;

/// The current capabilities of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capabilities {
    /// Every sector takes the room of its whole class, however little it holds.
    pub fixed_sectors: bool,
    /// Largest class of raw sectors that it takes, as log2 of bytes.
    pub max_class_log2: u8,
    /// Written bytes survive an interruption. [`IncomingSector::offset`] says how many.
    pub resume: bool,
    /// Incoming accepts writes at any offset, from many threads. The conformance suite then checks that.
    pub direct_write: bool,
    /// The packer may write straight into incoming from many threads that each hold one stretch, if together they leave
    /// no gap and each takes the first stretch that is left: a stretch waits for those before it. What can be written
    /// directly can be written so too.
    pub ordered_write: bool,
    /// Bytes that can still be written, if the target tells.
    pub free_bytes: Option<u64>,
    /// It answers challenges ([`Target::prove`]).
    pub proves: bool,
    /// As [`Target::journals`]. A lending node of an older release leaves it out.
    #[serde(default, skip_serializing_if = "JournalSupport::is_none")]
    pub journals: JournalSupport,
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
    fn is_none(&self) -> bool {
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
    /// It can be told to refuse every removal until a moment ([`Target::lock_for`]).
    pub locks: Option<bool>,
    /// Days that it keeps what is removed by itself, if it says so.
    pub kept_days: Option<u32>,
}

impl Default for Protection {
    fn default() -> Self {
        Self { versions: Some(false), locks: Some(false), kept_days: None }
    }
}

/// The result of [`Target::protect`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProtectionReport {
    /// The number of rounds in which each lock is looked at once; 0 if the target has no locks.
    #[serde(default)]
    pub rounds: u64,
    /// Sectors and objects whose lock was made longer.
    pub extended: u64,
    /// Objects whose lock is missing or ends soon, because the target refused to extend it.
    pub unlocked: u64,
    /// Sectors that somebody had hidden, and that are to be seen again.
    pub brought_back: Vec<CopyId>,
    /// Sectors that somebody has hidden: their bytes are still there and can be read, but the mark could not be taken away.
    pub hidden: Vec<CopyId>,
    /// Objects that the zone removed and the target still keeps: they are locked, or only others may purge them.
    pub kept: u64,
    /// Objects that the zone removed earlier and that are now deleted for good.
    pub purged: u64,
}

/// The objects that lie beside the sectors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ObjectName {
    /// The head: where the newest system data lies.
    Pointer,
    /// The owner's sealed private keys.
    OwnerKey,
    /// A second copy of the owner's sealed keys, in case the first one is damaged or lost.
    SecondOwnerKey,
    /// The sealed addresses of nodes that look for each other. No backup depends on it, so it is never locked.
    Addresses,
}

impl ObjectName {
    /// All of them.
    pub const ALL: [ObjectName; 4] =
        [ObjectName::Pointer, ObjectName::OwnerKey, ObjectName::SecondOwnerKey, ObjectName::Addresses];
    /// Those that hold the owner's sealed keys, in the order in which they are written: of a write that is cut, one is whole.
    pub const KEYS: [ObjectName; 2] = [ObjectName::SecondOwnerKey, ObjectName::OwnerKey];

    /// Its name in a zone's folder.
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

/// How a copy is begun whose id was just drawn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NewCopy {
    /// As in [`Target::open_with_epoch`].
    pub epoch: Option<u64>,
    /// As in [`Target::open_urgent`].
    pub urgent: bool,
    /// A target that takes no writes must fail at once, because the caller can still choose another one.
    pub probe: bool,
}

/// Work on the parity that a folder or a target server keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParityWork {
    /// Changes nothing.
    Look,
    /// Writes the mended files anew. A server or a lending node does that in its own time.
    Rewrite,
    /// Deletes parity that has no sector.
    Sweep,
    /// Makes the parity of a sector unless it is whole. `crc` is that of all its bytes, which the caller has verified. A
    /// server does this in its scrub instead.
    Protect { copy: CopyId, crc: u32 },
}

/// A file in which a read met damage, and mended it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MendedFile {
    /// `None`: the target's marker.
    pub copy: Option<CopyId>,
    /// The last time, by the clock of the reading process.
    pub met_ms: u64,
    /// The disk has the right bytes again.
    pub is_rewritten: bool,
}

/// A store of backup sectors. Every method may be called from many threads at once.
pub trait Target: Send + Sync {
    /// The target's id: the same for as long as its content lives.
    fn id(&self) -> TargetId;

    /// Its URL, without secrets: for people.
    fn describe(&self) -> String;

    /// The name of the device through which it is used; `None` if it is at hand.
    fn through(&self) -> Option<&str> {
        None
    }

    /// The target's current capabilities.
    fn capabilities(&self) -> Capabilities;

    /// The operator's latest terms, if there are any. Sends no request.
    fn offer(&self) -> OperatorOffer {
        OperatorOffer::default()
    }

    /// Says that first copies of about so many bytes are about to be written. It does not wait.
    fn prepare_for(&self, _bytes: u64) {}

    /// The way in which the store wants to be asked, as a text for [`crate::open_knowing`]; `None` if it is the usual one.
    fn dialect(&self) -> Option<String> {
        None
    }

    /// Begins a sector, or goes on with one that was begun and not sealed. There is one writer of a sector at a time:
    /// a second one is [`TargetError::Busy`]. A sector that is sealed already may be begun again: sealing it with the
    /// same length then changes nothing.
    fn open(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn IncomingSector>, TargetError>;

    /// Like [`Target::open`], for the holder of a lease. A higher epoch takes the sector over, if the target can tell
    /// who holds it.
    fn open_with_epoch(
        &self,
        alias: ZoneAlias,
        copy: CopyId,
        epoch: Option<u64>,
    ) -> Result<Box<dyn IncomingSector>, TargetError> {
        let _ = epoch;
        self.open(alias, copy)
    }

    /// Like [`Target::open_with_epoch`], for system data, which must be written before anything can be deleted. It may
    /// use the room that a full target reserves.
    fn open_urgent(
        &self,
        alias: ZoneAlias,
        copy: CopyId,
        epoch: Option<u64>,
    ) -> Result<Box<dyn IncomingSector>, TargetError> {
        self.open_with_epoch(alias, copy, epoch)
    }

    /// Begins a copy that nobody has begun or sealed before, so the target need not ask its store about it. Without a
    /// probe, [`Target::list_incoming`] may name the copy only once the store holds some of it.
    fn open_new(&self, alias: ZoneAlias, copy: CopyId, new: NewCopy) -> Result<Box<dyn IncomingSector>, TargetError> {
        if new.urgent { self.open_urgent(alias, copy, new.epoch) } else { self.open_with_epoch(alias, copy, new.epoch) }
    }

    /// Throws away what was begun and not sealed. Nothing there is fine; a live writer is [`TargetError::Busy`].
    fn discard_incoming(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError>;

    /// Lists unsealed sectors, sorted. A live writer may hold some of them.
    fn list_incoming(&self, alias: ZoneAlias) -> Result<Vec<CopyId>, TargetError>;

    /// Bytes of a sealed sector; `None` if it is not there.
    fn len(&self, alias: ZoneAlias, copy: CopyId) -> Result<Option<u64>, TargetError>;

    /// Opens a sealed sector for reading.
    fn reader(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn TargetReader>, TargetError>;

    /// Fills `buf` from `offset` of a sealed sector, or fails: for a single range. More than one: [`Target::reader`].
    fn read_at(&self, alias: ZoneAlias, copy: CopyId, offset: u64, buf: &mut [u8]) -> Result<(), TargetError> {
        self.reader(alias, copy)?.read_at(buf, offset)
    }

    /// The sealed sectors. A zone that the target never saw has none.
    fn list(&self, alias: ZoneAlias) -> Result<SectorListing, TargetError>;

    /// The zones that have something here, sorted. A restore that has only a URL and an owner key starts with this.
    fn list_zones(&self) -> Result<Vec<ZoneAlias>, TargetError>;

    /// Removes a sealed sector. Nothing there is fine.
    fn remove(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError>;

    /// Removes several sealed sectors. A directory syncs once for those with neighbouring ids.
    fn remove_all(&self, alias: ZoneAlias, copies: &[CopyId]) -> Result<(), TargetError> {
        for copy in copies {
            self.remove(alias, *copy)?;
        }
        Ok(())
    }

    /// How it keeps journals. Sends no request.
    fn journals(&self) -> JournalSupport;

    /// Adds at most [`crate::limits::JOURNAL_APPEND_MAX`] bytes to a journal, durably. Offset 0 begins one. Unless the journal
    /// is `offset` long, this is [`TargetError::WrongLength`]. A failed call may leave any prefix of the bytes.
    fn append_journal(&self, alias: ZoneAlias, id: CopyId, offset: u64, bytes: &[u8]) -> Result<(), TargetError>;

    /// The journals with their lengths, sorted. A journal ends at its first missing piece, so a length may be 0.
    fn list_journals(&self, alias: ZoneAlias) -> Result<Vec<(CopyId, u64)>, TargetError>;

    /// Fills `buf` from `offset` of a journal, or fails.
    fn read_journal(&self, alias: ZoneAlias, id: CopyId, offset: u64, buf: &mut [u8]) -> Result<(), TargetError>;

    /// Removes a journal with all its pieces. Nothing there is fine.
    fn remove_journal(&self, alias: ZoneAlias, id: CopyId) -> Result<(), TargetError>;

    /// Replaces an object durably and whole: a reader sees the old bytes or the new ones. At most
    /// [`crate::limits::OBJECT_LEN_MAX`] bytes.
    fn put_object(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError>;

    /// Reads an object of at most `limit` bytes; a longer one is [`TargetError::TooLarge`].
    fn get_object(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<u8>, TargetError>;

    /// Whether it is a target server that only serves reads, because its release is too old. Asks nobody.
    fn is_outdated(&self) -> bool {
        false
    }

    /// The kept earlier versions of an object, the newest first: at most [`crate::limits::REPLACED_MAX`], and none
    /// longer than `limit`.
    fn replaced_objects(&self, _: ZoneAlias, _: ObjectName, _limit: u64) -> Result<Vec<Vec<u8>>, TargetError> {
        Ok(Vec::new())
    }

    /// Puts back what makes the place this target, if its store lost it and the place is surely the same. Answers whether
    /// it was gone. A store that may be another disk at the same address never does, for an empty mount point is no target:
    /// where its marker is gone, it fails.
    fn mend(&self) -> Result<bool, TargetError> {
        Ok(false)
    }

    /// Keeps room for system data of this length from now on, if the target keeps a reserve.
    fn reserve_for(&self, _: ZoneAlias, _system_len: u64) -> Result<(), TargetError> {
        Ok(())
    }

    /// Reads the room that the target keeps in reserve, if it keeps any. `false`: its disk has changed bytes of it.
    fn reserve_is_whole(&self) -> Result<bool, TargetError> {
        Ok(true)
    }

    /// Does the work, and lists the files that were mended since the process at its disk began.
    fn parity(&self, _: ZoneAlias, _: ParityWork) -> Result<Vec<MendedFile>, TargetError> {
        Ok(Vec::new())
    }

    /// Whether [`ParityWork::Protect`] has work for a sector. Only then does a full read need to compute its checksum.
    fn lacks_parity(&self, _: ZoneAlias, _: CopyId) -> Result<bool, TargetError> {
        Ok(false)
    }

    /// How it keeps what somebody removes. The target is asked once for each handle.
    fn protection(&self) -> Result<Protection, TargetError> {
        Ok(Protection::default())
    }

    /// From now on, what is put here is locked for so many seconds where the target can lock; 0: not at all.
    fn lock_for(&self, _seconds: u64) {}

    /// Where removing only hides: brings back what somebody hid of the `living` sectors, makes locks longer that end soon,
    /// and, with `purge`, removes for good what the zone removed and no lock keeps. A bounded amount each time; said again, it goes on.
    fn protect(
        &self,
        _alias: ZoneAlias,
        _living: &BTreeSet<CopyId>,
        _purge: bool,
    ) -> Result<ProtectionReport, TargetError> {
        Ok(ProtectionReport::default())
    }

    /// The target's own answer to a challenge about a sealed sector, without moving its bytes; `None` if it cannot
    /// compute. The right answer is [`Challenge::answer`] over the right bytes.
    fn prove(&self, _: ZoneAlias, _: CopyId, _: &Challenge) -> Result<Option<Digest>, TargetError> {
        Ok(None)
    }
}

/// A sector that is being written. Dropping it keeps what was written, for a later [`Target::open`] to go on with.
pub trait IncomingSector: Send + Sync {
    /// Bytes that were held when it was opened. They can be trusted only if they were written in order: who wrote at
    /// many offsets at once and was interrupted discards the sector and begins again.
    fn offset(&self) -> u64;

    /// Promises that nobody goes on with this sector if its writer dies. The target may then store its bytes in any order.
    fn never_resumed(&self) {}

    /// Writes bytes at an offset, from any thread. Not durable before the seal. After a failure the sector cannot be
    /// sealed through this handle ([`TargetError::Poisoned`]).
    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), TargetError>;

    /// Makes the sector durable and final, if it is exactly `len` bytes long. When this returns `Ok`, the sector
    /// survives a loss of power. What is already sealed with this length is fine; with another length it is
    /// [`TargetError::WrongLength`], and the sealed sector stays as it is. If the length is wrong, or the target is
    /// away, what was written is kept. If the store failed to make it durable, what was written is thrown away:
    /// nobody can know which of it is there.
    fn seal(self: Box<Self>, len: u64) -> Result<(), TargetError>;

    /// Throws away what was written.
    fn abandon(self: Box<Self>) -> Result<(), TargetError>;
}

/// A sealed sector that is open for reading, from many threads.
pub trait TargetReader: Send + Sync {
    /// Bytes of the sector.
    fn len(&self) -> u64;

    /// True if it has none.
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

    /// Begins to read a long range with one request, which is not repeated if it fails. `None`: the store has no streams.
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

/// Returns exactly so many of the next bytes of a range.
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
