//! The parity file of a stored sector (`docs/dev/format.md` §3.6): a checksum of each block, and the XOR of each group.
//!
//! It needs no key. A checksum only locates damage; the sector's tags still authenticate every byte.

mod builder;
#[cfg(test)]
mod tests;

use std::io;
use std::ops::Range;

pub use crc_fast::crc32_iso_hdlc as crc;
use crc32fast::Hasher;
use rustix::io::Errno;

pub use self::builder::ParityBuilder;
use crate::ids::CopyId;

/// The unit in which disks fail.
pub const BLOCK_LEN: usize = 4096;
const BLOCK: u64 = BLOCK_LEN as u64;
/// Blocks that share one block of parity.
const GROUP_LEN: u64 = 32;
/// A burst of 1 MiB touches so many blocks.
const GROUPS_MAX: u64 = 257;
const MAGIC: [u8; 12] = *b"\x89ZWP\r\n\x1a\n\x01\0\0\0";
const HEADER_LEN: u64 = 40;
const SUM_LEN: u64 = 4;
/// Beyond every sector, and small enough for no offset to overflow.
const LEN_MAX: u64 = 1 << 40;
/// Failed block rebuilds per read. Without a bound, a destroyed table would turn each read into 33.
const FAILURES_MAX: u64 = 4;

/// Fills a buffer from an offset of a file, or fails.
pub type ReadAt<'a> = &'a dyn Fn(&mut [u8], u64) -> io::Result<()>;
pub type WriteAt<'a> = &'a mut dyn FnMut(&[u8], u64) -> io::Result<()>;

/// The layout of the parity file of a sector of one length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParityLayout {
    /// Bytes of the sector.
    pub len: u64,
    blocks: u64,
    groups: u64,
}

/// The blocks of a read that differed from their checksums, or could not be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockDamage {
    pub mended: u64,
    /// These are returned as they are on disk.
    pub left: u64,
}

/// The blocks that share groups, and the place of their record.
struct Window {
    blocks: Range<u64>,
    at: u64,
}

fn xor(into: &mut [u8], bytes: &[u8]) {
    let (words, _) = into.as_chunks_mut::<8>();
    let (others, rest) = bytes.as_chunks::<8>();
    for (word, other) in words.iter_mut().zip(others) {
        *word = (u64::from_ne_bytes(*word) ^ u64::from_ne_bytes(*other)).to_ne_bytes();
    }
    for (byte, other) in into[others.len() * 8..].iter_mut().zip(rest) {
        *byte ^= other;
    }
}

/// The checksum of two concatenated byte runs.
pub fn crc_of_both(first: u32, second: u32, second_len: u64) -> u32 {
    let mut both = Hasher::new_with_initial(first);
    both.combine(&Hasher::new_with_initial_len(second, second_len));
    both.finalize()
}

/// Whether a read failed for the requested range only, and not for the whole disk.
pub fn is_bad_place(e: &io::Error) -> bool {
    // File systems with checksums return the last two.
    let numbers = [Errno::IO, Errno::BADMSG, Errno::UCLEAN].map(Errno::raw_os_error);
    e.kind() == io::ErrorKind::UnexpectedEof || e.raw_os_error().is_some_and(|number| numbers.contains(&number))
}

impl ParityLayout {
    pub fn new(len: u64) -> Option<Self> {
        let blocks = len.div_ceil(BLOCK);
        let groups = blocks.min(blocks.div_ceil(GROUP_LEN) + 1).min(GROUPS_MAX);
        (1..=LEN_MAX).contains(&len).then_some(Self { len, blocks, groups })
    }

    /// From whichever end of a parity file is intact. `None` if neither is, or it is another copy's.
    pub fn of_file(parity: ReadAt<'_>, parity_len: u64, copy: CopyId) -> Option<Self> {
        [0, parity_len.checked_sub(HEADER_LEN)?].into_iter().find_map(|at| Self::at(parity, at, copy))
    }

    fn at(parity: ReadAt<'_>, at: u64, copy: CopyId) -> Option<Self> {
        let mut header = [0; HEADER_LEN as usize];
        parity(&mut header, at).ok()?;
        Self::new(u64::from_le_bytes(header[28..36].try_into().ok()?)).filter(|layout| layout.header(copy) == header)
    }

    fn header(self, copy: CopyId) -> Vec<u8> {
        let text = [&MAGIC[..], &copy.0, &self.len.to_le_bytes()].concat();
        [&text[..], &crc(&text).to_le_bytes()].concat()
    }

    /// Blocks of each window but the last, which also has those that are left over.
    fn span(self) -> u64 {
        self.groups * GROUP_LEN
    }

    fn last_window(self) -> u64 {
        (self.blocks / self.span()).max(1) - 1
    }

    fn record_len(self, blocks: u64) -> u64 {
        2 * SUM_LEN * blocks + self.groups * BLOCK + SUM_LEN
    }

    fn window(self, number: u64) -> Window {
        let first = number * self.span();
        let end = if number == self.last_window() { self.blocks } else { first + self.span() };
        Window { blocks: first..end, at: HEADER_LEN + number * self.record_len(self.span()) }
    }

    fn window_of(self, block: u64) -> Window {
        self.window((block / self.span()).min(self.last_window()))
    }

    pub fn file_len(self) -> u64 {
        let Window { blocks, at } = self.window(self.last_window());
        at + self.record_len(blocks.end - blocks.start) + HEADER_LEN
    }

    fn block_len(self, block: u64) -> usize {
        (self.len - block * BLOCK).min(BLOCK) as usize
    }

    /// Whether a parity file is intact. It reads nothing of the sector.
    pub fn is_whole(self, parity: ReadAt<'_>, parity_len: u64, copy: CopyId) -> bool {
        let has_record = |number| {
            let Window { blocks, at } = self.window(number);
            let mut record = vec![0; self.record_len(blocks.end - blocks.start) as usize];
            parity(&mut record, at).is_ok()
                && record.split_last_chunk().is_some_and(|(text, sum)| crc(text) == u32::from_le_bytes(*sum))
        };
        parity_len == self.file_len()
            && [0, parity_len - HEADER_LEN].into_iter().all(|at| Self::at(parity, at, copy) == Some(self))
            && (0..=self.last_window()).all(has_record)
    }

    /// The checksums of some blocks of one window, from its first or second table. None if that cannot be read.
    fn sums(self, parity: ReadAt<'_>, blocks: Range<u64>, table: u64) -> Vec<u32> {
        let window = self.window_of(blocks.start);
        let table_at = window.at + table * (SUM_LEN * (window.blocks.end - window.blocks.start) + self.groups * BLOCK);
        let mut bytes = vec![0; (SUM_LEN * (blocks.end - blocks.start)) as usize];
        if parity(&mut bytes, table_at + SUM_LEN * (blocks.start - window.blocks.start)).is_err() {
            return Vec::new();
        }
        bytes.as_chunks().0.iter().map(|sum| u32::from_le_bytes(*sum)).collect()
    }

    /// A block, from its group's parity and its other blocks.
    fn rebuild(self, sector: ReadAt<'_>, parity: ReadAt<'_>, block: u64) -> io::Result<Vec<u8>> {
        let Window { blocks, at } = self.window_of(block);
        let group = block % self.groups;
        let mut made = vec![0; BLOCK_LEN];
        let mut bytes = [0; BLOCK_LEN];
        parity(&mut made, at + SUM_LEN * (blocks.end - blocks.start) + group * BLOCK)?;
        for other in (blocks.start + group..blocks.end).step_by(self.groups as usize).filter(|other| *other != block) {
            let bytes = &mut bytes[..self.block_len(other)];
            sector(bytes, other * BLOCK)?;
            xor(&mut made, bytes);
        }
        made.truncate(self.block_len(block));
        Ok(made)
    }

    /// Reads a range of the sector, and repairs what it can. It fails only for a block that can be neither read nor
    /// rebuilt.
    pub fn read(self, sector: ReadAt<'_>, parity: ReadAt<'_>, buf: &mut [u8], offset: u64) -> io::Result<BlockDamage> {
        let end = offset.checked_add(buf.len() as u64).filter(|end| *end <= self.len);
        let end = end.ok_or(io::ErrorKind::UnexpectedEof)?;
        let mut harm = BlockDamage::default();
        let is_read = match sector(buf, offset) {
            Err(e) if !is_bad_place(&e) => return Err(e),
            read => read.is_ok(),
        };
        let mut next = offset / BLOCK;
        let after = end.div_ceil(BLOCK);
        let mut own = [0; BLOCK_LEN];
        while next < after {
            let some = next..after.min(self.window_of(next).blocks.end);
            let sums = self.sums(parity, some.clone(), 0);
            for (n, block) in some.clone().enumerate() {
                let at = block * BLOCK;
                let own = &mut own[..self.block_len(block)];
                let sum = sums.get(n).copied();
                let from = at.max(offset);
                let to = (at + own.len() as u64).min(end);
                let part = &mut buf[(from - offset) as usize..(to - offset) as usize];
                if is_read && part.len() == own.len() && Some(crc(part)) == sum {
                    continue;
                }
                let read = sector(own, at);
                let is_right =
                    |bytes: &[u8]| Some(crc(bytes)) == sum || self.sums(parity, block..block + 1, 1) == [crc(bytes)];
                if read.is_err() || !is_right(own) {
                    let may_try = match &read {
                        Ok(()) => harm.left < FAILURES_MAX,
                        Err(e) => is_bad_place(e),
                    };
                    let rebuilt = if may_try { self.rebuild(sector, parity, block).ok() } else { None };
                    match rebuilt {
                        Some(made) if is_right(&made) => {
                            own.copy_from_slice(&made);
                            harm.mended += 1;
                        }
                        _ if is_read => {
                            harm.left += 1;
                            continue;
                        }
                        _ => {
                            read?;
                            harm.left += 1;
                        }
                    }
                }
                part.copy_from_slice(&own[(from - at) as usize..(to - at) as usize]);
            }
            next = some.end;
        }
        Ok(harm)
    }
}
