//! Without its seek table, no offset in a sector's tar stream can be found. If the table is damaged in every copy, it
//! is rebuilt from the lengths in the headers of the zstd frames and their blocks. The walk ends at the first
//! unreadable segment or invalid frame, and keeps the frames before it.

use super::SectorReader;
use crate::format::frames::SeekTable;
use crate::limits::{FRAME_RAW_MAX, FRAME_TAR_MAX, FRAMES_MAX, SEGMENT_LEN};

const MAGIC: u64 = 0xFD2F_B528;

/// The table of all frames, or of those before the first segment that is damaged in every copy.
pub(super) fn frames(reader: &SectorReader) -> SeekTable {
    let mut raw = Raw { reader, held: None, segment: Vec::new(), scratch: Vec::new() };
    let mut table = SeekTable::new();
    while (table.frames() as u64) < FRAMES_MAX {
        let Some((raw_len, tar_len)) = frame(&mut raw, table.end().0) else { break };
        table.push(raw_len, tar_len);
    }
    table
}

/// How long the frame at `start` is, in the raw sector and in the tar stream (RFC 8878, section 3.1.1).
fn frame(raw: &mut Raw<'_>, start: u64) -> Option<(u32, u32)> {
    if raw.number(start, 4)? != MAGIC {
        return None;
    }
    let descriptor = raw.number(start + 4, 1)?;
    let is_single = descriptor & 0x20 != 0;
    let has_checksum = descriptor & 0x04 != 0;
    let dictionary = [0, 1, 2, 4][(descriptor & 3) as usize];
    let window_descriptor = if is_single { 0 } else { 1 };
    let size_at = start + 5 + window_descriptor + dictionary;
    let (size_len, more) = match descriptor >> 6 {
        // Zoneward writes no frame that does not state its length.
        0 if !is_single => return None,
        0 => (1, 0),
        1 => (2, 256),
        2 => (4, 0),
        _ => (8, 0),
    };
    let tar_len = raw.number(size_at, size_len)?.checked_add(more)?;
    let mut at = size_at + size_len;
    loop {
        let block = raw.number(at, 3)?;
        let is_repeated = block >> 1 & 3 == 1;
        at += 3 + if is_repeated { 1 } else { block >> 3 };
        if at - start > FRAME_RAW_MAX as u64 {
            return None;
        }
        let is_last = block & 1 == 1;
        if is_last {
            break;
        }
    }
    at += if has_checksum { 4 } else { 0 };
    let fits = (1..=FRAME_TAR_MAX as u64).contains(&tar_len) && at <= raw.reader.layout().raw_len();
    if !fits {
        return None;
    }
    Some(((at - start) as u32, tar_len as u32))
}

/// Reads bytes of the raw sector, with a cache of one segment.
struct Raw<'a> {
    reader: &'a SectorReader,
    held: Option<u64>,
    segment: Vec<u8>,
    scratch: Vec<u8>,
}

impl Raw<'_> {
    /// A little-endian number of `len` bytes.
    fn number(&mut self, at: u64, len: u64) -> Option<u64> {
        (0..len).try_fold(0, |sum, k| Some(sum | u64::from(self.byte(at + k)?) << (8 * k)))
    }

    fn byte(&mut self, at: u64) -> Option<u8> {
        let i = at / SEGMENT_LEN as u64;
        let inside = (at % SEGMENT_LEN as u64) as usize;
        if self.held != Some(i) {
            let layout = self.reader.layout();
            if i >= layout.segments() {
                return None;
            }
            self.held = None;
            self.segment.resize(layout.segment_len(i), 0);
            self.reader.read_segment(i, &mut self.scratch, &mut self.segment).ok()?;
            self.held = Some(i);
        }
        self.segment.get(inside).copied()
    }
}
