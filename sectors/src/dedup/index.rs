//! Deduplication must know, for each fingerprint, whether and where that chunk is stored. There are too many chunks for
//! memory. The chunk index is a local cache of these locations, which can be thrown away at any time.
//!
//! It is a log-structured merge tree. A bounded table in memory takes new chunks, and becomes a sorted *run* file when
//! it is full. Runs of similar size are merged, so their number grows with the logarithm of the chunks.
//!
//! A miss only costs a chunk that is stored twice, but a wrong hit would lose data. So records have checksums, and a
//! damaged one is a miss. A run names the sectors of its chunks: chunks in sectors that the zone does not hold are
//! ignored, and merges drop them.

mod filter;
mod run;

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io;
use std::io::ErrorKind::{QuotaExceeded, StorageFull};
use std::path::{Path, PathBuf};

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::catalog::SectorTable;
use crate::fsx;
use crate::ids::{SectorId, SourceId};
use crate::system::scratch;
use filter::BloomFilter;
use run::IndexRun;

/// Chunks kept in memory before they become a run: about 12 MiB.
const MEMORY_MAX: usize = 200_000;
/// A run is merged with all newer ones once these hold this many times its chunks.
const MERGE_RATIO: u64 = 7;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChunkLocation {
    /// Number in the process-wide [`SectorTable`].
    pub sector: u32,
    pub offset: u64,
    pub len: u32,
}

/// The chunk indexes of the zone's other nodes.
pub trait RemoteIndex: std::fmt::Debug + Send + Sync {
    /// The locations of some of these chunks.
    fn find(&self, fingerprints: &[[u8; 32]]) -> Vec<([u8; 32], ChunkLocation)>;
}

#[derive(Default)]
struct Chunks {
    memory: HashMap<[u8; 32], ChunkLocation>,
    /// The oldest first.
    runs: Vec<IndexRun>,
    coverage: Coverage,
    /// The disk had no space for a run, and the memory is full. Further chunks are not remembered.
    is_full: bool,
    /// Covers all runs. It is made when the memory is full for the first time, so small backups never pay for it.
    filter: Option<BloomFilter>,
}

impl Chunks {
    /// The newest location of a fingerprint.
    fn find(&self, fingerprint: &[u8; 32]) -> Option<ChunkLocation> {
        if let Some(found) = self.memory.get(fingerprint) {
            return Some(*found);
        }
        if let Some(filter) = &self.filter
            && !filter.may_hold(fingerprint)
        {
            return None;
        }
        self.runs.iter().rev().find_map(|run| run.lookup(fingerprint))
    }
}

/// The index, shared by all packing threads.
pub struct ChunkIndex {
    dir: PathBuf,
    /// Its runs are unnamed files, which vanish with it.
    temporary: bool,
    table: SectorTable,
    chunks: RwLock<Chunks>,
    memory_max: usize,
    is_best_effort: bool,
}

impl std::fmt::Debug for ChunkIndex {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ChunkIndex")
    }
}

/// A run's name begins with a number that is higher for newer runs. Those of release 0.1.0 have none.
fn serial(run: &IndexRun) -> u64 {
    let number = || run.path.as_ref()?.file_name()?.to_str()?.split_once('-')?.0.parse().ok();
    number().unwrap_or(0)
}

impl ChunkIndex {
    /// Opens the runs in `dir`. Those that are damaged, or name no `alive` sector, are removed.
    pub fn open(dir: &Path, table: &SectorTable, alive: &dyn Fn(SectorId) -> bool) -> io::Result<Self> {
        let mut runs = Vec::new();
        for name in fsx::list(dir)?.into_iter().filter(|name| name != Path::new(FILE)) {
            let path = dir.join(name);
            match IndexRun::open(&path, table, alive) {
                Ok(Some(run)) if run.sectors.iter().any(Option::is_some) => runs.push(run),
                Ok(Some(_)) => fsx::remove_file(&path)?,
                _ => {
                    // The sources whose chunks it had are unknown, so all coverage is void.
                    fsx::remove_file(&dir.join(FILE))?;
                    fsx::remove_file(&path)?;
                }
            }
        }
        runs.sort_by_key(serial);
        let chunks = RwLock::new(Chunks { runs, coverage: Coverage::load(dir, alive), ..Chunks::default() });
        Ok(Self { temporary: false, chunks, ..Self::temporary(dir, table) })
    }

    /// Looks up chunks in the runs in `dir` without changing anything there, so a backup may be using them. Runs that
    /// are damaged, unfinished or just being merged are misses.
    pub fn peek(
        dir: &Path,
        table: &SectorTable,
        alive: &dyn Fn(SectorId) -> bool,
        fingerprints: &[[u8; 32]],
    ) -> io::Result<Vec<Option<ChunkLocation>>> {
        let open = |name: PathBuf| IndexRun::open(&dir.join(name), table, alive).ok().flatten();
        let mut runs = Vec::from_iter(fsx::list(dir)?.into_iter().filter_map(open));
        runs.sort_by_key(serial);
        let chunks = Chunks { runs, ..Chunks::default() };
        Ok(fingerprints.iter().map(|fingerprint| chunks.find(fingerprint)).collect())
    }

    /// An index that knows nothing at first and leaves nothing behind. It borrows space in `dir`.
    pub fn temporary(dir: &Path, table: &SectorTable) -> Self {
        let dir = dir.to_owned();
        let table = table.clone();
        Self { dir, temporary: true, table, chunks: RwLock::default(), memory_max: MEMORY_MAX, is_best_effort: false }
    }

    /// On a full disk, this index takes no more chunks instead of failing.
    #[must_use]
    pub fn best_effort(self) -> Self {
        Self { is_best_effort: true, ..self }
    }

    fn read(&self) -> RwLockReadGuard<'_, Chunks> {
        self.chunks.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, Chunks> {
        self.chunks.write()
    }

    /// Whether the index has the chunks that a source has in a sector.
    pub fn covers(&self, source: SourceId, sector: SectorId) -> bool {
        self.read().coverage.contains(source, sector)
    }

    /// Notes that all chunks of a source in these sectors were inserted. The next commit saves that.
    pub fn cover(&self, source: SourceId, sectors: &BTreeSet<SectorId>) {
        let mut chunks = self.write();
        if !chunks.is_full {
            for sector in sectors {
                chunks.coverage.insert(source, *sector);
            }
        }
    }

    /// The location of a chunk of this fingerprint and length, if known.
    pub fn lookup(&self, fp: &[u8; 32], len: u64) -> Option<ChunkLocation> {
        let chunks = self.read();
        let found = chunks.find(fp)?;
        if u64::from(found.len) == len { Some(found) } else { None }
    }

    /// Remembers a chunk that was just placed.
    pub fn insert(&self, fp: [u8; 32], place: ChunkLocation) -> io::Result<()> {
        let mut chunks = self.write();
        if chunks.is_full {
            return Ok(());
        }
        chunks.memory.insert(fp, place);
        if chunks.memory.len() < self.memory_max {
            return Ok(());
        }
        if chunks.filter.is_none() {
            let mut filter = BloomFilter::new();
            for chunk in chunks.runs.iter().flat_map(IndexRun::chunks) {
                filter.insert(&chunk?.0);
            }
            chunks.filter = Some(filter);
        }
        let saved = self.save(&mut chunks);
        // Chunks that are still in memory could not be written.
        chunks.is_full = !chunks.memory.is_empty();
        saved
    }

    /// Writes the chunks in memory as a run, and merges runs when there are many.
    pub fn commit(&self) -> io::Result<()> {
        self.save(&mut self.write())
    }

    fn save(&self, chunks: &mut Chunks) -> io::Result<()> {
        let mut steps = || {
            self.flush(chunks)?;
            if !self.temporary {
                chunks.coverage.save(&self.dir)?;
            }
            self.merge(&mut chunks.runs)
        };
        match steps() {
            Err(e) if self.is_best_effort && matches!(e.kind(), StorageFull | QuotaExceeded) => Ok(()),
            saved => saved,
        }
    }

    /// Whether chunks were not remembered, because the disk is full.
    pub fn is_full(&self) -> bool {
        self.read().is_full
    }

    /// Has `fill` write the file of a run that is newer than `runs`. A failure leaves no file.
    fn create(&self, runs: &[IndexRun], fill: impl FnOnce(File) -> io::Result<IndexRun>) -> io::Result<IndexRun> {
        if self.temporary {
            return fill(scratch::file(&self.dir)?);
        }
        fsx::create_dir_all(&self.dir, 0o700)?;
        let serial = match runs.last() {
            Some(newest) => serial(newest).saturating_add(1),
            None => 1,
        };
        let path = self.dir.join(format!("{serial}-{}.run", scratch::unique_name()));
        let mut filled = fill(fsx::create_new(&path, 0o600)?);
        match &mut filled {
            Ok(run) => run.path = Some(path),
            Err(_) => fsx::remove_file(&path)?,
        }
        filled
    }

    /// Moves the chunks in memory to a new run.
    fn flush(&self, chunks: &mut Chunks) -> io::Result<()> {
        if chunks.memory.is_empty() {
            return Ok(());
        }
        let mut sorted: Vec<_> = chunks.memory.iter().map(|(fp, place)| (run::key(fp), fp, place)).collect();
        sorted.sort_unstable();
        if let Some(filter) = &mut chunks.filter {
            for (_, fp, _) in &sorted {
                filter.insert(fp);
            }
        }
        let sectors = chunks.memory.values().map(|place| place.sector).collect();
        let sorted = sorted.into_iter().map(|(_, fp, place)| Ok((*fp, *place)));
        let count = chunks.memory.len() as u64;
        let run = self.create(&chunks.runs, |file| IndexRun::write(file, &self.table, sectors, count, sorted))?;
        chunks.runs.push(run);
        chunks.memory.clear();
        Ok(())
    }

    /// Merges the newest runs, from the oldest one on that is mostly dead or is outgrown by those after it.
    fn merge(&self, runs: &mut Vec<IndexRun>) -> io::Result<()> {
        let records_from = |i: usize| runs[i..].iter().map(|run| run.records).sum::<u64>();
        let is_due = |i: &usize| runs[*i].is_mostly_dead() || runs[*i].records * MERGE_RATIO <= records_from(i + 1);
        let Some(first) = (0..runs.len().saturating_sub(1)).find(is_due) else { return Ok(()) };
        let sectors = runs[first..].iter().flat_map(|run| &run.sectors).flatten().copied().collect();
        let chunks = run::merged(&runs[first..])?;
        let merged =
            self.create(runs, |file| IndexRun::write(file, &self.table, sectors, records_from(first), chunks))?;
        for path in runs.splice(first.., [merged]).filter_map(|old| old.path) {
            fsx::remove_file(&path)?;
        }
        Ok(())
    }
}

// The index can be refilled from catalogs, but reading them is slow. So this records for which sectors the index has a
// source's chunks, and no catalog is read twice for them.
//
// The file holds pairs of ids. It needs no checksum: a damaged pair names nothing, so its sector is learned again.

const FILE: &str = "coverage";
/// A million pairs.
const LEN_MAX: u64 = 32 << 20;

#[derive(Default)]
struct Coverage {
    pairs: BTreeSet<(SourceId, SectorId)>,
    is_dirty: bool,
}

impl Coverage {
    /// A file that is missing or unreadable covers nothing.
    pub fn load(dir: &Path, alive: &dyn Fn(SectorId) -> bool) -> Self {
        let bytes = fsx::read_limited(&dir.join(FILE), LEN_MAX).unwrap_or_default();
        let ids = bytes.as_chunks::<16>().0;
        let mut coverage = Self::default();
        for [source, sector] in ids.as_chunks::<2>().0 {
            if alive(SectorId(*sector)) {
                coverage.pairs.insert((SourceId(*source), SectorId(*sector)));
            } else {
                coverage.is_dirty = true;
            }
        }
        coverage
    }

    pub fn contains(&self, source: SourceId, sector: SectorId) -> bool {
        self.pairs.contains(&(source, sector))
    }

    pub fn insert(&mut self, source: SourceId, sector: SectorId) {
        if self.pairs.insert((source, sector)) {
            self.is_dirty = true;
        }
    }

    pub fn save(&mut self, dir: &Path) -> io::Result<()> {
        if self.is_dirty {
            let ids = Vec::from_iter(self.pairs.iter().flat_map(|(source, sector)| [source.0, sector.0]));
            fsx::create_dir_all(dir, 0o700)?;
            fsx::write_plainly(&dir.join(FILE), ids.as_flattened(), 0o600)?;
            self.is_dirty = false;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fp(i: u32) -> [u8; 32] {
        *blake3::hash(&i.to_le_bytes()).as_bytes()
    }

    #[test]
    fn runs_are_found_again_and_bad_ones_are_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let table = SectorTable::default();
        let id = SectorId([5; 16]);
        let sector = table.number(id);
        let index = ChunkIndex::open(dir.path(), &table, &|_| true).unwrap();
        let place = |i: u32| ChunkLocation { sector, offset: u64::from(i) * 10, len: 10 };
        for round in 0..12u32 {
            for i in 0..500 {
                index.insert(fp(round * 500 + i), place(round * 500 + i)).unwrap();
            }
            index.commit().unwrap();
        }
        for open in 0..2 {
            let other = SectorTable::default();
            other.number(SectorId([6; 16]));
            let again =
                if open == 0 { None } else { Some(ChunkIndex::open(dir.path(), &other, &|s| s == id).unwrap()) };
            let (ix, number) = again.as_ref().map_or((&index, sector), |a| (a, 1));
            for i in 0..6000 {
                assert_eq!(ix.lookup(&fp(i), 10), Some(ChunkLocation { sector: number, ..place(i) }), "{i}");
            }
            assert_eq!(ix.lookup(&fp(7000), 10), None);
            assert_eq!(ix.lookup(&fp(7), 11), None);
        }
        assert!(fsx::list(dir.path()).unwrap().len() <= MERGE_RATIO as usize);
        let one = dir.path().join(&fsx::list(dir.path()).unwrap()[0]);
        let mut bytes = std::fs::read(&one).unwrap();
        let at = bytes.len() - 500 * run::RECORD + 45;
        bytes[at] ^= 1; // an offset inside a record
        std::fs::write(&one, &bytes).unwrap();
        let damaged = ChunkIndex::open(dir.path(), &table, &|_| true).unwrap();
        for i in 0..6000 {
            let got = damaged.lookup(&fp(i), 10);
            assert!(got.is_none() || got == Some(place(i)));
        }
        bytes.truncate(bytes.len() - 1);
        std::fs::write(&one, &bytes).unwrap();
        ChunkIndex::open(dir.path(), &table, &|_| true).unwrap();
        assert!(!one.exists());
        let none = ChunkIndex::open(dir.path(), &table, &|_| false).unwrap();
        assert!(none.lookup(&fp(1), 10).is_none() && fsx::list(dir.path()).unwrap().is_empty());
    }

    #[test]
    fn deleted_sectors_cost_only_their_own_chunks() {
        let dir = tempfile::tempdir().unwrap();
        let table = SectorTable::default();
        let source = SourceId([9; 16]);
        let sector = |i: u32| SectorId([i as u8; 16]);
        let place = |i: u32| ChunkLocation { sector: table.number(sector(i)), offset: 0, len: 1 };
        let index = ChunkIndex::open(dir.path(), &table, &|_| true).unwrap();
        for i in 0..3 {
            index.insert(fp(i), place(i)).unwrap();
        }
        index.cover(source, &(0..3).map(sector).collect());
        index.commit().unwrap();

        let open = || ChunkIndex::open(dir.path(), &table, &|s| s == sector(1)).unwrap();
        let index = open();
        assert_eq!([0, 1, 2].map(|i| index.lookup(&fp(i), 1)), [None, Some(place(1)), None]);
        assert_eq!([0, 1, 2].map(|i| index.covers(source, sector(i))), [false, true, false]);
        assert!(!index.covers(SourceId([8; 16]), sector(1)));
        index.insert(fp(3), place(1)).unwrap();
        index.commit().unwrap();
        assert_eq!(Vec::from_iter(index.read().runs.iter().map(|run| run.records)), [2], "dead records leave");

        std::fs::write(index.read().runs[0].path.as_ref().unwrap(), "damaged").unwrap();
        assert!(!open().covers(source, sector(1)));
    }

    #[test]
    fn many_chunks_take_bounded_memory_and_few_runs() {
        let (dir, table) = (tempfile::tempdir().unwrap(), SectorTable::default());
        let place =
            |i: u32| ChunkLocation { sector: table.number(SectorId([i as u8 % 3; 16])), offset: i.into(), len: 1 };
        let index = ChunkIndex { memory_max: 100, ..ChunkIndex::temporary(dir.path(), &table) };
        for i in 0..20_000 {
            index.insert(fp(i), place(i)).unwrap();
            let chunks = index.read();
            assert!(chunks.memory.len() < 100 && chunks.runs.len() <= 3 * MERGE_RATIO as usize);
        }
        assert!((0..20_000).all(|i| index.lookup(&fp(i), 1) == Some(place(i))));
        assert!(!(20_000..21_000).any(|i| index.read().filter.as_ref().unwrap().may_hold(&fp(i))));
        assert!(fsx::list(dir.path()).unwrap().is_empty());
    }

    #[test]
    fn the_newest_place_counts_and_a_cut_backup_loses_only_its_own_chunks() {
        let (dir, table) = (tempfile::tempdir().unwrap(), SectorTable::default());
        let (sealed, unsealed) = (SectorId([1; 16]), SectorId([2; 16]));
        let open = || ChunkIndex { memory_max: 10, ..ChunkIndex::open(dir.path(), &table, &|s| s == sealed).unwrap() };
        let place = |sector, offset| ChunkLocation { sector: table.number(sector), offset, len: 1 };
        for offset in 0..=20 {
            let index = open();
            index.insert(fp(0), place(sealed, offset)).unwrap();
            index.commit().unwrap();
            assert_eq!(open().lookup(&fp(0), 1), Some(place(sealed, offset)));
        }
        let cut = open();
        (1..200).for_each(|i| cut.insert(fp(i), place(unsealed, 0)).unwrap());
        assert_eq!(cut.lookup(&fp(0), 1), Some(place(sealed, 20)));
        assert_eq!([0, 1].map(|i| open().lookup(&fp(i), 1)), [Some(place(sealed, 20)), None]);
    }
}
