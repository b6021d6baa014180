//! A file's content is a list of extents, and a huge file has millions of them. Memory must not depend on a file's size.
//!
//! So a [`ExtentsBuilder`] spills the beginning of a long list to a temporary file. The totals, the content hash and
//! the set of sectors stay in memory, and only iterating reads the file. A spilled list must give the same answers as
//! one in memory. [`Extents::mark`] must not change, because it names cache files on disk.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::fsx;
use crate::limits::CHUNK_MIN;
use crate::system::{free_space, scratch};

/// Extents that stay in memory: 1.8 MB.
const MEMORY_MAX: usize = 32 << 10;
/// Extents that are read from a temporary file at once.
const READ_COUNT: usize = 1024;
/// Bytes of an extent in a temporary file: length, offset, sector and fingerprint.
const RECORD_LEN: usize = 8 + 8 + 4 + 32;
/// The sector of a hole's record.
const HOLE: u32 = u32::MAX;

/// The location of a range of a file's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Nothing is stored: the file has a hole of this many bytes here.
    Hole(u64),
    /// `len` bytes at `offset` of the tar stream of a sector.
    Data {
        /// Index into the table of sectors that the catalog's reader or writer keeps.
        sector: u32,
        offset: u64,
        len: u64,
        fingerprint: [u8; 32],
    },
}

impl Extent {
    /// Bytes of the file it covers.
    pub fn len(&self) -> u64 {
        match *self {
            Extent::Hole(n) => n,
            Extent::Data { len, .. } => len,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Catalog bytes that an extent with data takes at most, wherever its content is moved: five digits for its sector, 13
/// for its offset, seven for its length, and its fingerprint.
pub const DATA_EXTENT_LEN: u64 = 5 + 13 + 7 + 45 + 6;

/// Catalog bytes that the extent of a hole takes.
pub const fn hole_len(hole: u64) -> u64 {
    (hole | 1).ilog10() as u64 + 4
}

#[derive(Clone, Debug)]
pub struct ExtentsSpill {
    pub(crate) dir: PathBuf,
    pub(crate) memory_max: usize,
}

impl ExtentsSpill {
    pub fn to(dir: PathBuf) -> Self {
        Self { dir, memory_max: MEMORY_MAX }
    }
}

/// The totals of some extents. Sums saturate at `u64::MAX`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExtentTotals {
    /// Bytes of the file, with holes.
    pub len: u64,
    /// The data extents (not holes), and their bytes.
    pub data_count: u64,
    pub data_len: u64,
    /// Bytes in a catalog, at most.
    pub catalog_len: u64,
}

impl ExtentTotals {
    fn with(mut self, extent: &Extent) -> Self {
        self.len = self.len.saturating_add(extent.len());
        match *extent {
            Extent::Hole(len) => self.catalog_len += hole_len(len),
            Extent::Data { len, .. } => {
                self.data_count += 1;
                self.data_len = self.data_len.saturating_add(len);
                self.catalog_len += DATA_EXTENT_LEN;
            }
        }
        self
    }
}

/// The beginning of a long list in a temporary file, with a summary that saves reading it.
#[derive(Clone, Debug)]
struct Spilled {
    file: Arc<File>,
    count: usize,
    first: Option<Extent>,
    sums: ExtentTotals,
    content: blake3::Hasher,
    sectors: BTreeSet<u32>,
}

/// The extents of a file, in its order. Clones share the temporary file.
#[derive(Clone, Debug, Default)]
pub struct Extents {
    spilled: Option<Arc<Spilled>>,
    rest: Vec<Extent>,
    /// The catalog has them in several parts.
    pub(crate) is_split: bool,
}

fn hash_content(hash: &mut blake3::Hasher, extent: &Extent) {
    hash.update(&extent.len().to_le_bytes());
    hash.update(if let Extent::Data { fingerprint, .. } = extent { fingerprint } else { &[0; 32] });
}

fn sector_of(extent: &Extent) -> Option<u32> {
    if let Extent::Data { sector, .. } = extent { Some(*sector) } else { None }
}

impl Extents {
    fn spilled_count(&self) -> usize {
        match &self.spilled {
            Some(spilled) => spilled.count,
            None => 0,
        }
    }

    pub fn len(&self) -> usize {
        self.spilled_count() + self.rest.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn first(&self) -> Option<Extent> {
        self.spilled.as_ref().and_then(|spilled| spilled.first).or(self.rest.first().copied())
    }

    pub fn sums(&self) -> ExtentTotals {
        let spilled = self.spilled.as_ref().map(|spilled| spilled.sums).unwrap_or_default();
        self.rest.iter().fold(spilled, ExtentTotals::with)
    }

    /// The sectors that hold the content, possibly with duplicates.
    pub fn sectors(&self) -> impl Iterator<Item = u32> {
        let spilled = self.spilled.iter().flat_map(|spilled| &spilled.sectors).copied();
        spilled.chain(self.rest.iter().filter_map(sector_of))
    }

    pub(crate) fn content_hash(&self) -> blake3::Hash {
        let mut hash = self.spilled.as_ref().map(|spilled| spilled.content.clone()).unwrap_or_default();
        for extent in &self.rest {
            hash_content(&mut hash, extent);
        }
        hash.finalize()
    }

    /// Whether both describe the same content in the same pieces, wherever it is stored.
    pub fn has_content_of(&self, other: &Self) -> bool {
        self.len() == other.len() && (self.is_empty() || self.content_hash() == other.content_hash())
    }

    /// A 64-bit hash of the content, wherever it is stored. Caches on disk are keyed by it.
    pub fn mark(&self) -> u64 {
        if self.is_empty() {
            return 0;
        }
        let hash = self.content_hash();
        u64::from_le_bytes(std::array::from_fn(|i| hash.as_bytes()[i]))
    }

    /// Whether the content is divided at other places than the chunker would choose. That cuts a short chunk only where
    /// data ends. A spilled list is not read, and counts as patched.
    pub fn has_patches(&self) -> bool {
        let is_patch = |pair: &[Extent; 2]| match pair {
            [Extent::Data { len, .. }, Extent::Data { .. }] => *len < CHUNK_MIN as u64,
            _ => false,
        };
        self.spilled.is_some() || self.rest.array_windows().any(is_patch)
    }

    pub(crate) fn count_in_memory(&self) -> usize {
        self.rest.len()
    }

    /// All extents, unless some were spilled.
    pub fn as_slice(&self) -> Option<&[Extent]> {
        if self.spilled.is_some() { None } else { Some(&self.rest[..]) }
    }

    /// The extents that were not spilled. A list that was made from a vector has no others.
    pub(crate) fn in_memory(&mut self) -> &mut Vec<Extent> {
        &mut self.rest
    }

    pub fn to_vec(&self) -> io::Result<Vec<Extent>> {
        self.iter().collect()
    }

    pub fn iter(&self) -> ExtentsIter<&Self> {
        ExtentsIter::of(self)
    }

    pub fn iter_from(&self, next: usize) -> ExtentsIter<&Self> {
        ExtentsIter { next, ..ExtentsIter::of(self) }
    }

    /// The offset in the file of the first extent, and of every `stride`th after it.
    pub fn starts(&self, stride: usize) -> io::Result<Vec<u64>> {
        let mut starts = Vec::new();
        let mut at = 0;
        for (i, extent) in self.iter().enumerate() {
            if i.is_multiple_of(stride) {
                starts.push(at);
            }
            at += extent?.len();
        }
        Ok(starts)
    }

    /// The extents in vectors of `count`. The last one may be shorter.
    pub fn batches(&self, count: usize) -> impl Iterator<Item = io::Result<Vec<Extent>>> {
        let mut all = self.iter();
        (0..self.len().div_ceil(count)).map(move |_| all.by_ref().take(count).collect())
    }
}

impl From<Vec<Extent>> for Extents {
    fn from(rest: Vec<Extent>) -> Self {
        Self { rest, ..Self::default() }
    }
}

impl FromIterator<Extent> for Extents {
    fn from_iter<I: IntoIterator<Item = Extent>>(all: I) -> Self {
        Vec::from_iter(all).into()
    }
}

/// A list that cannot be read equals no other.
impl PartialEq for Extents {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().zip(other).all(|pair| matches!(pair, (Ok(a), Ok(b)) if a == b))
    }
}

impl Eq for Extents {}

impl IntoIterator for Extents {
    type Item = io::Result<Extent>;
    type IntoIter = ExtentsIter<Self>;

    fn into_iter(self) -> Self::IntoIter {
        ExtentsIter::of(self)
    }
}

impl IntoIterator for &Extents {
    type Item = io::Result<Extent>;
    type IntoIter = ExtentsIter<Self>;

    fn into_iter(self) -> Self::IntoIter {
        ExtentsIter::of(self)
    }
}

/// Reads a list. It ends after an error.
#[derive(Debug)]
pub struct ExtentsIter<E> {
    of: E,
    next: usize,
    read: std::vec::IntoIter<Extent>,
}

impl<E> ExtentsIter<E> {
    fn of(of: E) -> Self {
        Self { of, next: 0, read: Default::default() }
    }
}

impl<E: Borrow<Extents>> Iterator for ExtentsIter<E> {
    type Item = io::Result<Extent>;

    fn next(&mut self) -> Option<Self::Item> {
        let all = self.of.borrow();
        let extent = match &all.spilled {
            Some(spilled) if self.next < spilled.count => {
                if self.read.len() == 0 {
                    match spilled.read(self.next) {
                        Ok(some) => self.read = some.into_iter(),
                        Err(e) => {
                            self.next = all.len();
                            return Some(Err(e));
                        }
                    }
                }
                self.read.next()?
            }
            _ => *all.rest.get(self.next - all.spilled_count())?,
        };
        self.next += 1;
        Some(Ok(extent))
    }
}

impl Spilled {
    fn new(file: File) -> Self {
        Self {
            file: Arc::new(file),
            count: 0,
            first: None,
            sums: ExtentTotals::default(),
            content: blake3::Hasher::new(),
            sectors: BTreeSet::new(),
        }
    }

    fn append(&mut self, extents: &[Extent]) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(extents.len() * RECORD_LEN);
        for extent in extents {
            let (sector, offset, fingerprint) = match *extent {
                Extent::Hole(_) => (HOLE, 0, [0; 32]),
                Extent::Data { sector, offset, fingerprint, .. } => (sector, offset, fingerprint),
            };
            for field in [&extent.len().to_le_bytes()[..], &offset.to_le_bytes(), &sector.to_le_bytes(), &fingerprint] {
                bytes.extend_from_slice(field);
            }
        }
        free_space::write_at(&self.file, &bytes, (self.count * RECORD_LEN) as u64)?;
        self.count += extents.len();
        self.first = self.first.or(extents.first().copied());
        self.sums = extents.iter().fold(self.sums, ExtentTotals::with);
        self.sectors.extend(extents.iter().filter_map(sector_of));
        for extent in extents {
            hash_content(&mut self.content, extent);
        }
        Ok(())
    }

    /// Up to [`READ_COUNT`] extents, from the index `from` on.
    fn read(&self, from: usize) -> io::Result<Vec<Extent>> {
        fn field<const N: usize>(record: &[u8], at: usize) -> [u8; N] {
            std::array::from_fn(|i| record[at + i])
        }
        let mut bytes = vec![0; READ_COUNT.min(self.count - from) * RECORD_LEN];
        let failed = |e: io::Error| io::Error::other(t!("cannot read a temporary file in the state directory: {e}"));
        fsx::read_exact_at(&self.file, &mut bytes, (from * RECORD_LEN) as u64).map_err(failed)?;
        let extent = |record: &[u8; RECORD_LEN]| {
            let len = u64::from_le_bytes(field(record, 0));
            let offset = u64::from_le_bytes(field(record, 8));
            match u32::from_le_bytes(field(record, 16)) {
                HOLE => Extent::Hole(len),
                sector => Extent::Data { sector, offset, len, fingerprint: field(record, 20) },
            }
        };
        Ok(bytes.as_chunks::<RECORD_LEN>().0.iter().map(extent).collect())
    }
}

/// Builds a list. If no temporary file can be written, the list stays in memory: a restore must work on a full disk.
#[derive(Debug, Default)]
pub struct ExtentsBuilder {
    overflow: Option<Arc<ExtentsSpill>>,
    spilled: Option<Box<Spilled>>,
    rest: Vec<Extent>,
}

impl ExtentsBuilder {
    pub fn new(overflow: Option<Arc<ExtentsSpill>>) -> Self {
        Self { overflow, ..Self::default() }
    }

    pub fn push(&mut self, extent: Extent) {
        if self.is_memory_full() && self.spill().is_err() {
            self.overflow = None;
        }
        self.rest.push(extent);
    }

    fn is_memory_full(&self) -> bool {
        match &self.overflow {
            Some(overflow) => self.rest.len() >= overflow.memory_max,
            None => false,
        }
    }

    fn spill(&mut self) -> io::Result<()> {
        let Some(overflow) = &self.overflow else { return Ok(()) };
        let spilled = match &mut self.spilled {
            Some(spilled) => spilled,
            none => none.insert(Box::new(Spilled::new(scratch::file(&overflow.dir)?))),
        };
        spilled.append(&self.rest)?;
        self.rest.clear();
        Ok(())
    }

    pub fn last_mut(&mut self) -> Option<&mut Extent> {
        self.rest.last_mut()
    }

    pub fn finish(self) -> Extents {
        Extents { spilled: self.spilled.map(Arc::from), rest: self.rest, is_split: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some(count: u64) -> Vec<Extent> {
        let data =
            |i: u64| Extent::Data { sector: i as u32 / 700, offset: i << 33, len: i + 1, fingerprint: [i as u8; 32] };
        (0..count).map(|i| if i % 3 == 1 { Extent::Hole(i << 20) } else { data(i) }).collect()
    }

    fn built(dir: PathBuf, all: &[Extent]) -> Extents {
        let mut builder = ExtentsBuilder::new(Some(Arc::new(ExtentsSpill { dir, memory_max: 100 })));
        all.iter().for_each(|extent| builder.push(*extent));
        builder.finish()
    }

    #[test]
    fn a_list_in_a_temporary_file_tells_the_same_as_one_in_memory() {
        let dir = tempfile::tempdir().unwrap();
        for count in [0, 100, 101, 200, 2500] {
            let (all, plain) = (some(count), Extents::from(some(count)));
            let list = built(dir.path().into(), &all);
            assert!(list.rest.len() <= 100 && list.as_slice().is_some() == (count <= 100));
            assert_eq!(list.batches(999).map(Result::unwrap).collect::<Vec<_>>().concat(), all);
            let told = |list: &Extents| (list.first(), list.sums(), list.mark(), BTreeSet::from_iter(list.sectors()));
            assert_eq!(told(&list), told(&plain));
            assert!(list == plain && list.has_content_of(&plain));
            assert!(count == 0 || !list.has_content_of(&all.iter().rev().copied().collect()));
        }
        assert_eq!(fsx::list(dir.path()).unwrap().len(), 0);
    }

    #[test]
    fn a_list_stays_in_memory_where_no_file_can_be_made() {
        assert_eq!(built("/dev/null/none".into(), &some(500)).as_slice(), Some(&some(500)[..]));
    }

    #[test]
    fn a_file_that_cannot_be_read_ends_the_list_with_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let list = built(dir.path().into(), &some(2500));
        list.spilled.as_ref().unwrap().file.set_len(1500 * RECORD_LEN as u64).unwrap();
        let read: Vec<bool> = list.iter().map(|extent| extent.is_ok()).collect();
        assert_eq!(read, [&[true; READ_COUNT][..], &[false]].concat());
    }
}
