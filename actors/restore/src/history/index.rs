//! The file format of the index of one catalog part. A part is too large to decode for one lookup or search. So the
//! index has its lines in small compressed blocks, and all file names in one more block that a search can scan.
//!
//! ```text
//! file    checksum  packed(names)  { bytes(first path)  packed(rows) }…
//! names   the last component of each path, and a zero byte
//! row     length shared with the path before, bytes(rest of the path), type (0: gone), then for an entry:
//!         its numbers as differences from the row before, bytes(link), attributes, the mark of a file's content
//! ```
//!
//! Numbers are LEB128, `bytes` have their length before them, and `packed` is a length and the bytes of a zstd frame.
//! Extents are left out, because they are most of a catalog. An entry from an index has one extent that only carries
//! the mark, a hash of the content. So such entries can be compared, but their content cannot be read. Any change of
//! the layout needs a new [`LAYOUT`], or old files would be misread.

use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::limits::CATALOG_PART_MAX;
use zoneward_sectors::tree::entry::{Entry, EntryKind, Extent, Meta, Stamp, path_cmp};

/// Lines in a block. Unit tests use few, so that small trees have many boundaries.
const ROWS: usize = if cfg!(test) { 3 } else { 256 };
/// Rows between two restart points of an unpacked block.
const STEP: usize = if cfg!(test) { 2 } else { 16 };
/// Part of the checksum. A new layout gets a new text, and old files are then made again.
const LAYOUT: &[u8] = b"zoneward history 1";
const SUM_LEN: usize = 32;
const KINDS: [EntryKind; 7] = [
    EntryKind::File,
    EntryKind::Dir,
    EntryKind::Symlink,
    EntryKind::HardLink,
    EntryKind::Fifo,
    EntryKind::CharDevice,
    EntryKind::BlockDevice,
];

type Numbers = [u64; 13];

thread_local! {
    /// Making one takes longer than unpacking a small block: zstd asks the processor for its features each time.
    static UNPACKER: RefCell<zstd::bulk::Decompressor<'static>> = RefCell::default();
    static PACKER: RefCell<zstd::bulk::Compressor<'static>> = RefCell::default();
}

pub(super) struct PartIndex {
    bytes: Vec<u8>,
    names: Packed,
    /// The first path of each block, and its rows.
    blocks: Vec<(Range<usize>, Packed)>,
}

struct Packed {
    plain_len: usize,
    frame: Range<usize>,
}

/// The mark that an entry from an index carries.
pub(super) fn mark_in(entry: &Entry) -> u64 {
    if let Some(Extent::Data { fingerprint, .. }) = entry.extents.first() { first_number(&fingerprint) } else { 0 }
}

/// A line as an index gives it back.
pub(super) fn as_indexed(line: CatalogLine) -> CatalogLine {
    match line {
        CatalogLine::Entry(entry) if !entry.extents.is_empty() => {
            let mut fingerprint = [0; 32];
            fingerprint[..8].copy_from_slice(&entry.extents.mark().to_le_bytes());
            let extent = Extent::Data { sector: u32::MAX, offset: 0, len: entry.meta.size, fingerprint };
            CatalogLine::Entry(Entry { extents: std::iter::once(extent).collect(), ..entry })
        }
        line => line,
    }
}

fn first_number(hash: &[u8; 32]) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|i| hash[i]))
}

fn checksum(identity: &str, body: &[u8]) -> [u8; SUM_LEN] {
    blake3::Hasher::new().update(LAYOUT).update(identity.as_bytes()).update(body).finalize().into()
}

fn unreadable() -> CatalogError {
    io::Error::other(t!("cannot decode an index: delete the files catalogs/*.idx in the state directory")).into()
}

impl PartIndex {
    /// Indexes the lines of the part that `identity` describes.
    pub fn build(
        identity: &str,
        lines: impl Iterator<Item = Result<CatalogLine, CatalogError>>,
    ) -> Result<Self, CatalogError> {
        PACKER.with_borrow_mut(|zstd| zstd.set_compression_level(1))?;
        let pack = |out: &mut Vec<u8>, plain: &[u8]| {
            put_number(out, plain.len() as u64);
            PACKER.with_borrow_mut(|zstd| zstd.compress(plain)).map(|frame| put_bytes(out, &frame))
        };
        let mut lines = lines.peekable();
        let mut names = Vec::new();
        let mut blocks = Vec::new();
        while lines.peek().is_some() {
            let mut rows = Vec::new();
            let mut last = PreviousRow::default();
            for line in lines.by_ref().take(ROWS) {
                let line = line?;
                if rows.is_empty() {
                    put_bytes(&mut blocks, line.path());
                }
                names.extend_from_slice(line.path().rsplit(|b| *b == b'/').next().unwrap_or_default());
                names.push(0);
                last.write(&mut rows, &line);
            }
            pack(&mut blocks, &rows)?;
        }
        let mut body = Vec::new();
        pack(&mut body, &names)?;
        body.extend(blocks);
        Self::parse([&checksum(identity, &body)[..], &body].concat()).ok_or_else(unreadable)
    }

    /// Opens a saved index; `None` if it is damaged, or belongs to another part or layout.
    pub fn open(identity: &str, bytes: Vec<u8>) -> Option<Self> {
        let (sum, body) = bytes.split_at_checked(SUM_LEN)?;
        let is_intact = sum == checksum(identity, body);
        if is_intact { Self::parse(bytes) } else { None }
    }

    fn parse(bytes: Vec<u8>) -> Option<Self> {
        let mut input = Input { bytes: &bytes, at: SUM_LEN };
        let names = input.packed()?;
        let mut blocks = Vec::new();
        while input.at < bytes.len() {
            blocks.push((input.range()?, input.packed()?));
        }
        Some(Self { bytes, names, blocks })
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn first_path(&self) -> Option<&[u8]> {
        self.blocks.first().map(|(path, _)| &self.bytes[path.clone()])
    }

    pub fn block_count(&self) -> usize {
        self.blocks.len()
    }

    /// The last block that begins at or before a path.
    pub fn block_of(&self, path: &[u8]) -> Option<usize> {
        self.blocks.partition_point(|(first, _)| path_cmp(&self.bytes[first.clone()], path).is_le()).checked_sub(1)
    }

    pub fn names(&self) -> Result<Vec<u8>, CatalogError> {
        self.unpack(&self.names).ok_or_else(unreadable)
    }

    pub fn block(&self, block: usize) -> Result<IndexBlock, CatalogError> {
        self.blocks.get(block).and_then(|(_, rows)| IndexBlock::of(self.unpack(rows)?)).ok_or_else(unreadable)
    }

    /// The lines at these rising positions of the part.
    pub fn lines_at(&self, positions: &[usize]) -> Result<Vec<CatalogLine>, CatalogError> {
        let mut all = Vec::with_capacity(positions.len());
        for near in positions.chunk_by(|a, b| a / ROWS == b / ROWS) {
            all.extend(self.decode(near[0] / ROWS, near.iter().map(|at| at % ROWS)).ok_or_else(unreadable)?);
        }
        Ok(all)
    }

    fn unpack(&self, packed: &Packed) -> Option<Vec<u8>> {
        UNPACKER.with_borrow_mut(|zstd| zstd.decompress(&self.bytes[packed.frame.clone()], packed.plain_len).ok())
    }

    fn decode(&self, block: usize, wanted: impl Iterator<Item = usize>) -> Option<Vec<CatalogLine>> {
        let rows = self.unpack(&self.blocks.get(block)?.1)?;
        let mut input = Input { bytes: &rows, at: 0 };
        let mut last = PreviousRow::default();
        let mut lines = Vec::new();
        let mut wanted = wanted.peekable();
        let mut row = 0;
        while input.at < rows.len() && wanted.peek().is_some() {
            lines.extend(last.read(&mut input, |_| wanted.next_if_eq(&row).is_some())?);
            row += 1;
        }
        Some(lines)
    }
}

/// The unpacked rows of a block. Only those that are asked for become lines: a page of folders needs few of each block.
#[derive(Default)]
pub(super) struct IndexBlock {
    rows: Vec<u8>,
    starts: Vec<(usize, PreviousRow)>,
}

impl IndexBlock {
    fn of(rows: Vec<u8>) -> Option<Self> {
        let mut input = Input { bytes: &rows, at: 0 };
        let mut last = PreviousRow::default();
        let mut starts = Vec::new();
        for row in 0.. {
            if input.at == rows.len() {
                break;
            }
            if row > 0 && row % STEP == 0 {
                starts.push((input.at, last.clone()));
            }
            last.read(&mut input, |_| false)?;
        }
        Some(Self { rows, starts })
    }

    pub fn weight(&self) -> usize {
        self.rows.len() + self.starts.iter().map(|start| size_of_val(start) + start.1.path.len()).sum::<usize>()
    }
}

/// Reads the lines of a block from a path on.
#[derive(Default)]
pub(super) struct BlockCursor {
    block: Arc<IndexBlock>,
    at: usize,
    last: PreviousRow,
}

impl BlockCursor {
    pub fn new(block: Arc<IndexBlock>, from: &[u8]) -> Self {
        let before = block.starts.partition_point(|(_, last)| path_cmp(&last.path, from).is_lt());
        let (at, last) = block.starts[..before].last().cloned().unwrap_or_default();
        Self { block, at, last }
    }

    pub fn next_from(&mut self, from: &[u8]) -> Result<Option<CatalogLine>, CatalogError> {
        let mut input = Input { bytes: &self.block.rows, at: self.at };
        let mut line = None;
        while line.is_none() && input.at < input.bytes.len() {
            line = self.last.read(&mut input, |path| path_cmp(path, from).is_ge()).ok_or_else(unreadable)?;
        }
        self.at = input.at;
        Ok(line)
    }
}

/// The row before, against which the next one is coded.
#[derive(Clone, Default)]
struct PreviousRow {
    path: Vec<u8>,
    numbers: Numbers,
}

impl PreviousRow {
    fn write(&mut self, out: &mut Vec<u8>, line: &CatalogLine) {
        let shared = self.path.iter().zip(line.path()).take_while(|(a, b)| a == b).count();
        put_number(out, shared as u64);
        put_bytes(out, &line.path()[shared..]);
        line.path().clone_into(&mut self.path);
        let CatalogLine::Entry(entry) = line else { return put_number(out, 0) };
        put_number(out, 1 + KINDS.iter().take_while(|kind| **kind != entry.meta.kind).count() as u64);
        for (last, now) in self.numbers.iter_mut().zip(numbers_of(entry)) {
            // Zigzag coding keeps small steps back short.
            let step = now.wrapping_sub(std::mem::replace(last, now)) as i64;
            put_number(out, ((step << 1) ^ (step >> 63)) as u64);
        }
        put_bytes(out, &entry.link);
        put_number(out, entry.xattrs.len() as u64);
        for (name, value) in &entry.xattrs {
            put_bytes(out, name);
            put_bytes(out, value);
        }
        let mark = entry.extents.mark().to_le_bytes();
        put_bytes(out, if entry.extents.is_empty() { &[] } else { &mark });
    }

    /// Reads past one row, and returns its line if its path is wanted. The outer `None`: the row cannot be decoded.
    fn read(&mut self, input: &mut Input<'_>, is_wanted: impl FnOnce(&[u8]) -> bool) -> Option<Option<CatalogLine>> {
        self.path.truncate(input.size()?);
        self.path.extend_from_slice(input.slice()?);
        let Some(kind) = input.size()?.checked_sub(1) else {
            let line = if is_wanted(&self.path) { Some(CatalogLine::Gone(self.path.clone())) } else { None };
            return Some(line);
        };
        for last in &mut self.numbers {
            let step = input.number()?;
            *last = last.wrapping_add((step >> 1) ^ (step & 1).wrapping_neg());
        }
        let link = input.slice()?;
        let mut xattrs = Vec::new();
        for _ in 0..input.size()? {
            xattrs.push((input.slice()?.to_vec(), input.slice()?.to_vec()));
        }
        let mark = input.slice()?;
        if !is_wanted(&self.path) {
            return Some(None);
        }
        let (meta, unsteady) = meta_of(*KINDS.get(kind)?, self.numbers);
        let mut fingerprint = [0; 32];
        fingerprint.get_mut(..mark.len())?.copy_from_slice(mark);
        let extent = Extent::Data { sector: u32::MAX, offset: 0, len: meta.size, fingerprint };
        let extent = if mark.is_empty() { None } else { Some(extent) };
        let extents = extent.into_iter().collect();
        Some(Some(CatalogLine::Entry(Entry {
            path: self.path.clone(),
            meta,
            xattrs,
            link: link.to_vec(),
            extents,
            unsteady,
            form: Default::default(),
        })))
    }
}

fn numbers_of(entry: &Entry) -> Numbers {
    let Meta { kind: _, mode, uid, gid, mtime, ctime, ino, nlink, size, rdev } = entry.meta;
    let short = [mode, uid, gid, nlink, rdev.0, rdev.1, entry.unsteady.into(), mtime.nanos, ctime.nanos];
    let [mode, uid, gid, nlink, major, minor, unsteady, m_ns, c_ns] = short.map(u64::from);
    [mode, uid, gid, nlink, major, minor, unsteady, m_ns, c_ns, mtime.secs as u64, ctime.secs as u64, ino, size]
}

fn meta_of(kind: EntryKind, [short @ .., m_secs, c_secs, ino, size]: Numbers) -> (Meta, bool) {
    let [mode, uid, gid, nlink, major, minor, unsteady, m_ns, c_ns] = short.map(|n| n as u32);
    let mtime = Stamp { secs: m_secs as i64, nanos: m_ns };
    let ctime = Stamp { secs: c_secs as i64, nanos: c_ns };
    (Meta { kind, mode, uid, gid, mtime, ctime, ino, nlink, size, rdev: (major, minor) }, unsteady != 0)
}

fn put_number(out: &mut Vec<u8>, mut n: u64) {
    while n >= 0x80 {
        out.push(n as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

struct Input<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Input<'a> {
    fn number(&mut self) -> Option<u64> {
        let mut n = 0;
        let mut shift = 0;
        loop {
            let byte = *self.bytes.get(self.at)?;
            self.at += 1;
            n |= u64::from(byte & 0x7f).checked_shl(shift)?;
            if byte < 0x80 {
                return Some(n);
            }
            shift += 7;
        }
    }

    /// A length or a count. None is larger than a part.
    fn size(&mut self) -> Option<usize> {
        self.number().filter(|n| *n <= CATALOG_PART_MAX).map(|n| n as usize)
    }

    fn range(&mut self) -> Option<Range<usize>> {
        let len = self.size()?;
        self.at += len;
        if self.at > self.bytes.len() {
            return None;
        }
        Some(self.at - len..self.at)
    }

    fn slice(&mut self) -> Option<&'a [u8]> {
        self.bytes.get(self.range()?)
    }

    fn packed(&mut self) -> Option<Packed> {
        Some(Packed { plain_len: self.size()?, frame: self.range()? })
    }
}
