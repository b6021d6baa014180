//! Keeps the state directory's caches from filling the disk.
//!
//! Each backup adds catalog parts to `catalogs/`, and searches add their indexes. So the caches have a budget.
//! [`store`] is the only writer of that folder, and [`trim`] evicts from it. The chunk index and the block hashes count
//! towards the budget, but only catalogs are evicted. Readers must expect any file to be missing.
//!
//! An old zone has tens of thousands of these files, so a ledger keeps their sum. It takes no lock between processes:
//! the next listing corrects a lost update, and free space is always read from the disk.

mod eviction;
mod stats;

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zoneward_model::records::{Layer, LayerPart, State};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{SourceId, TargetId};
use zoneward_sectors::system::free_space::{self, DiskSpace};

pub use self::eviction::{TrimEffort, sweep_indexes, trim};
pub use self::stats::{load_stats, store_stats, sweep_stats};
use crate::home::{HomeFile, StateDir, files, is_being_wiped};
use crate::util::log::dropped;

/// The budget is a quarter of the disk, up to these bytes.
const BUDGET_MAX: u64 = 4 << 30;
/// The usual block of a file system. The shortest file takes one.
const BLOCK_LEN: u64 = 4096;
/// Listing this many files takes a few milliseconds.
const FEW_FILES: u64 = 1000;

pub const INDEX_EXTENSION: &str = "idx";

/// The totals of `catalogs/`, and the facts at its last listing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct CacheLedger {
    bytes: u64,
    files: u64,
    /// 0 if the folder was never listed.
    listed_ms: u64,
    revision: u64,
    newest_seq: u64,
    deleted_backups: u64,
    write_only: BTreeSet<SourceId>,
    /// When the last erasure was verified.
    #[serde(default)]
    erased_ms: Option<u64>,
    /// The excess that could not be evicted while only `targets` were open.
    stuck_bytes: u64,
    targets: BTreeSet<TargetId>,
}

impl CacheLedger {
    fn load(home: &StateDir) -> Self {
        HomeFile::of(&files::CACHE_LEDGER, home.dir()).load_if_readable().unwrap_or_default()
    }

    fn update(home: &StateDir, change: impl FnOnce(&mut Self)) {
        static TURN: Mutex<()> = Mutex::new(());
        let _turn = TURN.lock();
        let mut ledger = Self::load(home);
        change(&mut ledger);
        if !is_wiped(home) {
            dropped("record the size of the cache", HomeFile::of(&files::CACHE_LEDGER, home.dir()).store(&ledger));
        }
    }
}

/// The bytes that the caches take, may take, and leave free on their disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct CacheUsage {
    pub used_bytes: u64,
    pub budget_bytes: u64,
    pub reserve_bytes: u64,
}

impl CacheUsage {
    pub fn of(home: &StateDir) -> Self {
        let ledger = CacheLedger::load(home);
        let was_never_listed = ledger.listed_ms == 0;
        if was_never_listed || ledger.files <= FEW_FILES {
            return Self::with_catalogs(home, folder_bytes(&home.catalogs()));
        }
        Self::with_catalogs(home, ledger.bytes)
    }

    fn with_catalogs(home: &StateDir, bytes: u64) -> Self {
        let others = folder_bytes(&home.index()) + folder_bytes(&files::BLOCKS.path(home.dir()));
        Self::on(DiskSpace::at(home.dir()), bytes.saturating_add(others))
    }

    /// The budget shrinks when other programs fill the disk.
    fn on(disk: DiskSpace, used_bytes: u64) -> Self {
        let available = disk.free.saturating_add(used_bytes).saturating_sub(disk.reserve());
        Self { used_bytes, budget_bytes: (disk.size / 4).min(BUDGET_MAX).min(available), reserve_bytes: disk.reserve() }
    }

    /// The bytes to evict. A quarter of the budget is kept for new files.
    fn excess(self) -> u64 {
        self.used_bytes.saturating_sub(self.budget_bytes / 4 * 3)
    }
}

fn bytes_on_disk(metadata: &fs::Metadata) -> u64 {
    metadata.size().next_multiple_of(BLOCK_LEN)
}

/// Files that vanish meanwhile count as empty. Links are not followed.
fn folder_bytes(dir: &Path) -> u64 {
    let mut sum = 0;
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => sum += folder_bytes(&entry.path()),
            Ok(metadata) => sum += bytes_on_disk(&metadata),
            Err(_) => {}
        }
    }
    sum
}

/// How much space a new file may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheLimit {
    /// For a file that only saves time.
    Budget,
    /// For a part that each backup would have to download. It may exceed the budget.
    Floor,
    /// For a part that this node can never fetch.
    Essential,
}

/// Writes a file into `catalogs/`, or nothing of it. Beyond the limit, it fails like a full disk.
pub fn store(home: &StateDir, path: &Path, bytes: &[u8], limit: CacheLimit) -> io::Result<()> {
    if is_wiped(home) {
        return Ok(());
    }
    // Resumed work may write a part again with other content, so the old file must not outlive a refusal.
    fsx::remove_file(path)?;
    let len = (bytes.len() as u64).next_multiple_of(BLOCK_LEN);
    let disk = DiskSpace::at(home.dir());
    match limit {
        CacheLimit::Budget | CacheLimit::Floor => disk.check(len)?,
        CacheLimit::Essential => disk.check_essential(len, len)?,
    }
    if limit == CacheLimit::Budget {
        let usage = CacheUsage::with_catalogs(home, CacheLedger::load(home).bytes);
        if usage.used_bytes.saturating_add(len) > usage.budget_bytes {
            return Err(free_space::full());
        }
    }
    fsx::create_dir_all(&home.catalogs(), 0o700)?;
    // Each file has a checksum, so it need not be durable.
    let written = fsx::write_plainly(path, bytes, 0o600);
    // A wipe may have emptied the folder meanwhile, and would miss this file.
    if written.is_err() || is_wiped(home) {
        return written.and(fsx::remove_file(path));
    }
    CacheLedger::update(home, |ledger| {
        ledger.bytes = ledger.bytes.saturating_add(len);
        ledger.files = ledger.files.saturating_add(1);
    });
    Ok(())
}

/// Whether the state directory is being wiped. A guest holds no lock, so a whole wipe may also have run beside it.
fn is_wiped(home: &StateDir) -> bool {
    if is_being_wiped(home.dir()) {
        return true;
    }
    home.is_guest() && !home.state().exists()
}

pub fn is_local(home: &StateDir, layer: &Layer, part: &LayerPart) -> bool {
    home.catalog_part(layer.id, part.part).exists()
}

/// Whether a part has the names of a write-only source, or is in a write-only sector.
pub fn is_write_only(state: &State, layer: &Layer, part: &LayerPart) -> bool {
    if let Some(source) = state.source_ever(layer.source)
        && source.write_only
    {
        return true;
    }
    state.sectors.get(&part.sector).is_some_and(|sector| sector.write_only)
}

/// Names of a write-only source are indexed only in a state directory that has them anyway.
pub fn may_keep_index(home: &StateDir, state: &State, layer: &Layer, part: &LayerPart) -> bool {
    !is_write_only(state, layer, part) || is_local(home, layer, part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_is_a_quarter_of_the_disk_and_gives_way_to_other_programs() {
        // Size, free, used and budget, in MiB.
        for [size, free, used, budget] in
            [[4000, 3000, 500, 1000], [4000, 300, 500, 400], [4000, 100, 200, 0], [1_000_000, 500_000, 0, 4096]]
        {
            assert_eq!(CacheUsage::on(DiskSpace::new(size << 20, free << 20), used << 20).budget_bytes, budget << 20);
        }
    }

    #[test]
    fn only_needed_parts_pass_the_budget() {
        let dir = tempfile::tempdir().unwrap();
        let home = StateDir::create(dir.path()).unwrap();
        let path = home.catalogs().join("part");
        CacheLedger::update(&home, |ledger| ledger.bytes = BUDGET_MAX);
        assert_eq!(store(&home, &path, b"x", CacheLimit::Budget).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert!(!path.exists());
        store(&home, &path, b"x", CacheLimit::Floor).unwrap();
        assert_eq!(CacheLedger::load(&home).bytes, BUDGET_MAX + BLOCK_LEN);
    }
}
