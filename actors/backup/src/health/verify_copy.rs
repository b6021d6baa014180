//! Audits and `check` both need to verify the bytes of one copy, with or without its key. This module opens a copy,
//! which verifies its identity and its tables, and then verifies it in *units* that the caller chooses. With the key a
//! unit is a segment. Without it, a unit is a piece of the stored bytes, checked by its hash.
//!
//! A full read also yields the checksum that a target needs to create missing parity. It is handed over only if every
//! byte was verified, so that parity never preserves damage.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use zoneward_model::records::Copy as BackupCopy;
use zoneward_sectors::format::encryption::SectorLayout;
use zoneward_sectors::format::sector_reader::{
    PrefetchGuard, SEGMENTS_AHEAD, SectorReadError, SectorReader, SectorRecords,
};
use zoneward_sectors::ids::SectorId;
use zoneward_sectors::limits::SEGMENT_LEN;
use zoneward_sectors::pack::IndexJson;
use zoneward_sectors::parity::{crc, crc_of_both};
use zoneward_targets::ParityWork;
use zoneward_zone::Zone;
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::log::dropped;

use crate::copies::keyless::{CopyReadProgress, SealedCopy, keep};

/// An open copy. With a key, its header, certificate chain, key commitment, trailer, seek table, leaf table and index
/// are valid. Without one, its header, chain and length are. Only [`Self::rest`] opens a copy that fails this.
pub(crate) struct ExaminedCopy<'a> {
    access: Access,
    opener: &'a SectorOpener,
    /// Its target wants the checksum of all bytes, to make their parity.
    lacks_parity: AtomicBool,
    /// The length and checksum of each verified range of stored bytes, by offset.
    verified: Mutex<BTreeMap<u64, (u64, u32)>>,
}

enum Access {
    Open(Box<SectorReader>),
    /// A part other than its segments is damaged.
    Torn(SectorRecords),
    /// There is no key, so only the stored bytes can be compared with their hashes.
    Sealed(SealedCopy),
}

pub(crate) struct SegmentBuffers {
    sealed: Vec<u8>,
    plain: Vec<u8>,
}

impl SegmentBuffers {
    pub fn new() -> Self {
        Self { sealed: Vec::new(), plain: Vec::with_capacity(SEGMENT_LEN) }
    }

    /// The segment that was read last, as it is stored.
    pub fn sealed(&self) -> &[u8] {
        &self.sealed
    }
}

impl<'a> ExaminedCopy<'a> {
    pub fn of(opener: &'a SectorOpener, copy: &BackupCopy) -> Result<Self, SectorReadError> {
        if copy.is_keyless() && !opener.has_owner() {
            return Ok(Self::new(Access::Sealed(SealedCopy::of(opener, copy)?), opener));
        }
        let (header, reader) = opener.copy(copy)?;
        if reader.layout().file_len() != copy.stored_len {
            return Err(SectorReadError::Length(reader.layout().file_len()));
        }
        let comparing = reader.comparing(opener.fingerprint_key())?;
        let index: IndexJson = serde_json::from_slice(&reader.index_json()?)
            .map_err(|_| SectorReadError::Other("its index is not the expected JSON"))?;
        if index.sector != copy.sector {
            return Err(SectorReadError::Other("its index belongs to a different sector"));
        }
        let examined = Self::new(Access::Open(Box::new(comparing)), opener);
        examined.verified.lock().insert(0, (header.bytes().len() as u64, crc(header.bytes())));
        Ok(examined)
    }

    fn new(access: Access, opener: &'a SectorOpener) -> Self {
        Self { access, opener, lacks_parity: false.into(), verified: Mutex::default() }
    }

    fn note(&self, at: u64, stored: &[u8]) {
        if self.lacks_parity.load(Ordering::Relaxed) {
            let sum = crc(stored);
            self.verified.lock().insert(at, (stored.len() as u64, sum));
        }
    }

    /// Precedes the reading of all units, so that [`Self::protect`] can follow it.
    pub fn begin_full_read(&self, zone: &Zone, copy: &BackupCopy) {
        let Some(target) = zone.target(copy.target) else { return };
        // If the query fails, the reads or `protect` report why.
        self.lacks_parity.store(target.upkeep().lacks_parity(copy.alias, copy.id).unwrap_or(true), Ordering::Relaxed);
    }

    /// Has the target create the copy's parity, if that is missing and every byte was verified. A failure harms no
    /// backup.
    pub fn protect(&self, zone: &Zone, copy: &BackupCopy) {
        if !self.lacks_parity.load(Ordering::Relaxed) {
            return;
        }
        let Some(target) = zone.target(copy.target) else { return };
        if let Some(reader) = self.reader() {
            let has_header_and_all_segments = self.verified.lock().len() as u64 > self.units();
            if has_header_and_all_segments && let Ok(end) = reader.sealed_end() {
                self.note(reader.layout().leaves_at(), &end);
            }
        }
        if let Some(crc) = self.crc_of_all(copy.stored_len) {
            dropped(
                "compute the parity of a sector",
                target.upkeep().parity(copy.alias, ParityWork::Protect { copy: copy.id, crc }),
            );
        }
    }

    /// The checksum of the whole copy. `None` unless the verified ranges cover it without a gap.
    fn crc_of_all(&self, stored_len: u64) -> Option<u32> {
        let mut end: u64 = 0;
        let mut joined = crc(&[]);
        for (at, (len, sum)) in self.verified.lock().iter() {
            if *at != end {
                return None;
            }
            joined = crc_of_both(joined, *sum, *len);
            end += *len;
        }
        if end == stored_len { Some(joined) } else { None }
    }

    /// The segments of a copy that [`ExaminedCopy::of`] refuses.
    pub fn rest(opener: &'a SectorOpener, copy: &BackupCopy) -> Result<Self, SectorReadError> {
        Ok(Self::new(Access::Torn(opener.records(copy)?), opener))
    }

    /// Whether a non-segment part is damaged.
    pub fn is_torn(&self) -> bool {
        matches!(self.access, Access::Torn(_))
    }

    /// Its reader, if there is a key and the copy is not torn.
    pub fn reader(&self) -> Option<&SectorReader> {
        match &self.access {
            Access::Open(reader) => Some(reader),
            Access::Torn(_) | Access::Sealed(_) => None,
        }
    }

    /// The number of parts that can be verified alone: segments or pieces. It is 1 without a key and without hashes of
    /// pieces.
    pub fn units(&self) -> u64 {
        match &self.access {
            Access::Open(reader) => reader.layout().segments(),
            Access::Torn(records) => records.layout().segments(),
            Access::Sealed(sealed) if sealed.has_table() => sealed.layout().pieces(),
            Access::Sealed(_) => 1,
        }
    }

    pub fn len(&self, unit: u64) -> u64 {
        match &self.access {
            Access::Open(reader) => reader.layout().segment_len(unit) as u64,
            Access::Torn(records) => records.layout().segment_len(unit) as u64,
            Access::Sealed(sealed) if sealed.has_table() => {
                sealed.layout().piece(unit).end - sealed.layout().piece(unit).start
            }
            Access::Sealed(sealed) => sealed.layout().file_len(),
        }
    }

    /// Announces that these units will be read, in this order.
    pub fn announce(&self, units: impl Iterator<Item = u64>) -> PrefetchGuard {
        match &self.access {
            Access::Open(reader) if self.units() > 1 => reader.announce(units, SEGMENTS_AHEAD),
            Access::Torn(records) => records.announce(units, SEGMENTS_AHEAD),
            Access::Sealed(sealed) if sealed.has_table() => sealed.announce(units),
            Access::Open(_) | Access::Sealed(_) => None,
        }
    }

    /// Verifies a unit: a segment by its tag and its leaf hash, stored bytes by their hash. Returns its length; `None`
    /// if it was stopped.
    pub fn read(
        &self,
        unit: u64,
        buffers: &mut SegmentBuffers,
        stop: &AtomicBool,
    ) -> Result<Option<u64>, SectorReadError> {
        if stop.load(Ordering::Relaxed) {
            return Ok(None);
        }
        match &self.access {
            Access::Open(reader) => {
                buffers.plain.resize(reader.layout().segment_len(unit), 0);
                reader.read_segment(unit, &mut buffers.sealed, &mut buffers.plain)?;
                self.note(SectorLayout::segment_at(unit), &buffers.sealed);
            }
            Access::Torn(records) => {
                buffers.plain.resize(records.layout().segment_len(unit), 0);
                records.segment(unit, &mut buffers.sealed, &mut buffers.plain)?;
            }
            Access::Sealed(sealed) if sealed.has_table() => {
                sealed.read(unit, &mut buffers.sealed)?;
                self.note(sealed.layout().piece(unit).start, &buffers.sealed);
            }
            Access::Sealed(sealed) => {
                let reading = CopyReadProgress { done: None, stop: Some(stop) };
                let Some(pieces) = sealed.read_all(&mut buffers.sealed, &reading)? else { return Ok(None) };
                // From now on parts of it can be verified.
                keep(self.opener.home(), &pieces);
            }
        }
        Ok(Some(self.len(unit)))
    }

    /// The segments that are in a unit.
    pub fn segments(&self, unit: u64) -> Range<u64> {
        match &self.access {
            Access::Open(_) | Access::Torn(_) => unit..unit + 1,
            // Piece 0 is the header, and the last piece has the tables and the trailer. Neither holds a segment.
            Access::Sealed(sealed) if sealed.has_table() => {
                unit.saturating_sub(1)..unit.min(sealed.layout().segments())
            }
            Access::Sealed(sealed) => 0..sealed.layout().segments(),
        }
    }
}

/// Whether a sector's copies together have all its data: each segment is read from whichever has it intact. `None`: it
/// was stopped.
pub(crate) fn are_whole_together(zone: &Zone, sector: SectorId, stop: &AtomicBool) -> Option<bool> {
    let opener = zone.opener();
    let Ok(opened) = opener.sector(zone.table().number(sector)) else { return Some(false) };
    let Ok(reader) = opened.comparing(opener.fingerprint_key()) else { return Some(false) };
    drop(opened);
    if reader.sealed_trailer().is_err() {
        return Some(false);
    }
    let layout = reader.layout();
    let mut buffers = SegmentBuffers::new();
    let _ahead = reader.announce(0..layout.segments(), SEGMENTS_AHEAD);
    for i in 0..layout.segments() {
        if stop.load(Ordering::Relaxed) {
            return None;
        }
        buffers.plain.resize(layout.segment_len(i), 0);
        if reader.read_segment(i, &mut buffers.sealed, &mut buffers.plain).is_err() {
            return Some(false);
        }
    }
    Some(true)
}
