//! One immutable file of the chunk index: a header, the ids of its sectors, and records sorted by fingerprint.
//!
//! A lookup is an interpolation search on the file, so a run takes almost no memory. The file is not synced, and may be
//! damaged. So each record has a checksum, and a record that fails it is a miss.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use super::ChunkLocation;
use crate::catalog::SectorTable;
use crate::fsx;
use crate::ids::SectorId;
use crate::system::free_space;
use crate::system::scratch::FileSection;

pub(super) const RECORD: usize = 56;
const MAGIC: &[u8; 8] = b"ZWRUN\x01\0\0";
/// Records that a lookup reads at a time.
const BLOCK: usize = 64;
/// Reads that a lookup aims by the fingerprint's value. Later ones halve the range, so a damaged run stays cheap.
const GUESSES: u32 = 4;

pub(super) type Chunk = ([u8; 32], ChunkLocation);

pub(super) struct IndexRun {
    /// `None` for a temporary file.
    pub path: Option<PathBuf>,
    file: File,
    /// Maps a sector's number within the run to its process-wide number. `None` for a sector that is not alive: its
    /// records do not count.
    pub sectors: Vec<Option<u32>>,
    records_at: u64,
    pub records: u64,
}

/// The first bytes of a fingerprint, as a number that sorts like it.
pub(super) fn key(fp: &[u8]) -> u64 {
    match fp.first_chunk::<8>() {
        Some(first) => u64::from_be_bytes(*first),
        None => 0,
    }
}

fn checksum(fields: &[u8]) -> [u8; 8] {
    let mut out = [0u8; 8];
    out.copy_from_slice(&blake3::hash(fields).as_bytes()[..8]);
    out
}

fn encode(fp: &[u8; 32], sector: u32, place: &ChunkLocation) -> [u8; RECORD] {
    let mut record = [0u8; RECORD];
    record[..32].copy_from_slice(fp);
    record[32..36].copy_from_slice(&sector.to_le_bytes());
    record[36..40].copy_from_slice(&place.len.to_le_bytes());
    record[40..48].copy_from_slice(&place.offset.to_le_bytes());
    let sum = checksum(&record[..48]);
    record[48..].copy_from_slice(&sum);
    record
}

/// The fingerprint, the sector's number within the run, the length and the offset. `None` if the record is damaged.
fn decode(record: &[u8; RECORD]) -> Option<([u8; 32], u32, u32, u64)> {
    if checksum(&record[..48]) != record[48..] {
        return None;
    }
    let fp = *record.first_chunk::<32>()?;
    let sector = u32::from_le_bytes(*record[32..].first_chunk::<4>()?);
    let len = u32::from_le_bytes(*record[36..].first_chunk::<4>()?);
    let offset = u64::from_le_bytes(*record[40..].first_chunk::<8>()?);
    Some((fp, sector, len, offset))
}

impl IndexRun {
    /// `None` if the file is damaged.
    pub fn open(path: &Path, table: &SectorTable, alive: &dyn Fn(SectorId) -> bool) -> io::Result<Option<Self>> {
        let file = fsx::open_read(path)?;
        let len = file.metadata()?.len();
        let mut head = [0u8; 24];
        if len < 24 || fsx::read_full_at(&file, &mut head, 0)? < 24 || &head[..8] != MAGIC {
            return Ok(None);
        }
        let word = |i: usize| u64::from_le_bytes(head[i..i + 8].try_into().unwrap_or_default());
        let n_sectors = word(8);
        let records = word(16);
        let records_at = 24 + n_sectors.saturating_mul(16);
        let expected_len = records.checked_mul(RECORD as u64).and_then(|bytes| bytes.checked_add(records_at));
        if n_sectors > 1 << 20 || expected_len != Some(len) {
            return Ok(None);
        }
        let mut ids = vec![0u8; n_sectors as usize * 16];
        fsx::read_exact_at(&file, &mut ids, 24)?;
        let (ids, _) = ids.as_chunks::<16>();
        let mut sectors = Vec::new();
        for id in ids.iter().copied().map(SectorId) {
            sectors.push(if alive(id) { Some(table.number(id)) } else { None });
        }
        Ok(Some(Self { path: Some(path.to_owned()), file, sectors, records_at, records }))
    }

    /// Whether fewer than half of its sectors are alive.
    pub fn is_mostly_dead(&self) -> bool {
        self.sectors.iter().flatten().count() * 2 < self.sectors.len()
    }

    /// Fills an empty file with up to `most` sorted chunks that are in `sectors`.
    /// The header comes last, so an interrupted run is invalid.
    pub fn write(
        file: File,
        table: &SectorTable,
        sectors: BTreeSet<u32>,
        most: u64,
        chunks: impl Iterator<Item = io::Result<Chunk>>,
    ) -> io::Result<Self> {
        let sectors = Vec::from_iter(sectors);
        free_space::check(&file, most * RECORD as u64)?;
        fsx::gate(fsx::FileCall::Write)?;
        let mut out = BufWriter::with_capacity(1 << 16, &file);
        out.write_all(&[0; 24])?;
        for sector in &sectors {
            out.write_all(&table.id(*sector).unwrap_or_default().0)?;
        }
        let mut records = 0u64;
        for chunk in chunks {
            let (fp, place) = chunk?;
            out.write_all(&encode(&fp, sectors.partition_point(|s| *s < place.sector) as u32, &place))?;
            records += 1;
        }
        out.flush()?;
        drop(out);
        let count = sectors.len() as u64;
        fsx::write_all_at(&file, [*MAGIC, count.to_le_bytes(), records.to_le_bytes()].as_flattened(), 0)?;
        let sectors = sectors.into_iter().map(Some).collect();
        Ok(Self { path: None, file, sectors, records_at: 24 + 16 * count, records })
    }

    fn offset(&self, record: u64) -> u64 {
        self.records_at + record * RECORD as u64
    }

    fn chunk(&self, record: &[u8; RECORD]) -> Option<Chunk> {
        let (fp, number, len, offset) = decode(record)?;
        let sector = self.sectors.get(number as usize).copied().flatten()?;
        Some((fp, ChunkLocation { sector, offset, len }))
    }

    /// All chunks in order, without those whose records are damaged or whose sectors are not alive.
    pub fn chunks(&self) -> impl Iterator<Item = io::Result<Chunk>> {
        let mut input = FileSection::buffered(&self.file, self.offset(0)..self.offset(self.records));
        (0..self.records).filter_map(move |_| {
            let mut record = [0; RECORD];
            input.read_exact(&mut record).map(|()| self.chunk(&record)).transpose()
        })
    }

    /// Fingerprints are uniform, so the difference of two shows how far apart they are. Two reads usually suffice.
    pub fn lookup(&self, fp: &[u8; 32]) -> Option<ChunkLocation> {
        let distance = |from: u64| ((u128::from(key(fp).abs_diff(from)) * u128::from(self.records)) >> 64) as u64;
        let mut lo = 0;
        let mut hi = self.records;
        let mut guess = distance(0);
        let mut reads = 0;
        let mut space = [[0; RECORD]; BLOCK];
        while lo < hi {
            let len = (hi - lo).min(BLOCK as u64);
            let middle = if reads < GUESSES { guess } else { lo.midpoint(hi) };
            let start = middle.saturating_sub(len / 2).clamp(lo, hi - len);
            let block = &mut space[..len as usize];
            fsx::read_exact_at(&self.file, block.as_flattened_mut(), self.offset(start)).ok()?;
            reads += 1;
            match block.binary_search_by(|record| record[..32].cmp(fp)) {
                Ok(i) => return self.chunk(&block[i]).map(|(_, place)| place),
                Err(0) => {
                    hi = start;
                    guess = start.saturating_sub(distance(key(&block[0])));
                }
                Err(i) if i == block.len() => {
                    lo = start + len;
                    guess = lo + distance(key(&block[i - 1]));
                }
                // It would be inside this block.
                Err(_) => break,
            }
        }
        None
    }
}

/// The chunks of several runs in one order. Of equal fingerprints, the one of the last run counts.
pub(super) fn merged(runs: &[IndexRun]) -> io::Result<impl Iterator<Item = io::Result<Chunk>>> {
    let mut inputs: Vec<_> = runs.iter().rev().map(IndexRun::chunks).collect();
    let mut head = move |i: usize| inputs[i].next().transpose().map(|c| c.map(|(fp, place)| Reverse((fp, i, place))));
    let mut heads = BinaryHeap::new();
    for i in 0..runs.len() {
        heads.extend(head(i)?);
    }
    let mut last = None;
    Ok(std::iter::from_fn(move || {
        loop {
            let Reverse((fp, i, place)) = heads.pop()?;
            match head(i) {
                Ok(next) => heads.extend(next),
                Err(e) => return Some(Err(e)),
            }
            if last.replace(fp) != Some(fp) {
                return Some(Ok((fp, place)));
            }
        }
    }))
}
