//! Frames do not end where segments do, so a range of a raw sector usually begins in the segment in which the last
//! range ended. A reused buffer caches that plaintext, so the segment is not fetched and decrypted again.
//!
//! Cached bytes serve only a reader of the same copy that checks as strictly: with leaf hashes, or without.

use std::ops::Range;
use std::sync::{Arc, Weak};

use super::{SectorReadError, SectorReader, SectorRecords};
use crate::limits::SEGMENT_LEN;

/// The buffer for [`SectorReader::read_raw_into`], with the plaintext that it read last.
#[derive(Default)]
pub struct RawBuffer {
    sealed: Vec<u8>,
    /// It never shrinks, because growing again would fill it with zeros.
    plain: Vec<u8>,
    /// The range of the raw sector at the start of `plain`. It ends with a segment.
    held: Range<u64>,
    /// The copy that it was read through.
    copy: Weak<SectorRecords>,
    /// It was compared with its leaf hashes.
    compared: bool,
}

impl RawBuffer {
    /// Makes the next range read all its segments.
    pub(crate) fn forget(&mut self) {
        self.held = 0..0;
    }
}

/// Works like [`SectorReader::read_segment`].
type ReadSegment<'a> = dyn Fn(u64, &mut Vec<u8>, &mut [u8]) -> Result<(), SectorReadError> + 'a;

impl SectorReader {
    /// Any range of the raw sector. Whole segments are read, which an outsider can observe.
    pub fn read_raw_into<'b>(&self, range: Range<u64>, buffer: &'b mut RawBuffer) -> Result<&'b [u8], SectorReadError> {
        self.read_raw_with(range, buffer, &|segment, scratch, out| self.read_segment(segment, scratch, out))
    }

    /// The same, with another way to a segment's plaintext.
    pub(crate) fn read_raw_with<'b>(
        &self,
        range: Range<u64>,
        buffer: &'b mut RawBuffer,
        read_segment: &ReadSegment<'_>,
    ) -> Result<&'b [u8], SectorReadError> {
        if range.start > range.end || range.end > self.layout().raw_len() {
            return Err(SectorReadError::Range);
        }
        if range.is_empty() {
            return Ok(&[]);
        }
        let RawBuffer { sealed, plain, held, copy, compared } = buffer;
        let same_reader = copy.as_ptr() == Arc::as_ptr(&self.own) && *compared == self.compares();
        if !same_reader || !held.contains(&range.start) {
            let start = range.start - range.start % SEGMENT_LEN as u64;
            *held = start..start;
            *copy = Arc::downgrade(&self.own);
            *compared = self.compares();
        } else if range.end > held.end {
            plain.copy_within((range.start - held.start) as usize..(held.end - held.start) as usize, 0);
            held.start = range.start;
        }
        while held.end < range.end {
            let segment = held.end / SEGMENT_LEN as u64;
            let at = (held.end - held.start) as usize;
            let len = self.layout().segment_len(segment);
            plain.resize(plain.len().max(at + len), 0);
            read_segment(segment, sealed, &mut plain[at..at + len])?;
            held.end += len as u64;
        }
        Ok(&plain[(range.start - held.start) as usize..(range.end - held.start) as usize])
    }
}
