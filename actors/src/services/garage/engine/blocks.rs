//! Finds the blocks that an engine lacks: those that its records need, and that none of its disks has.
//!
//! Garage has no call for this. Its own repair writes two synced records for each block, and reports no result. So this
//! file opens Garage's SQLite database read-only, and looks for each block's file. Its only change is to delete an
//! empty block file, so that Garage fetches the block again.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use rusqlite::{Connection, OpenFlags, OptionalExtension};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::Digest;

use super::{GarageError, io_at};

/// The value of a block that is needed is a count of 8 bytes. That of a block that may be deleted is longer.
const NEXT: &str = r"SELECT k FROM tree_block_local_rc WHERE k > ?1 AND length(v) = 8 ORDER BY k LIMIT 1000";
const ONE: &str = r"SELECT 1 FROM tree_block_local_rc WHERE k = ?1 AND length(v) = 8";
/// Missing blocks that are remembered by one count.
const NAMED_MAX: usize = 100_000;

pub(crate) struct GarageBlocks {
    records: Connection,
    disks: Vec<PathBuf>,
}

#[derive(Debug, Default)]
pub(crate) struct MissingBlocks {
    pub named: BTreeSet<Digest>,
    pub more: u64,
}

impl GarageBlocks {
    pub fn open(records: &Path, disks: Vec<PathBuf>) -> Result<Self, GarageError> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        Ok(Self { records: Connection::open_with_flags(records, flags)?, disks })
    }

    /// Looks for every block. `go_on` is asked between two batches, while no read holds up the engine's log.
    pub fn count(&self, go_on: impl Fn() -> Result<(), GarageError>) -> Result<MissingBlocks, GarageError> {
        let mut missing = MissingBlocks::default();
        let mut after = Vec::new();
        loop {
            go_on()?;
            let batch = self.records.prepare(NEXT)?.query_map([&after], |row| row.get(0).map(Digest))?.collect();
            let batch: Vec<Digest> = Result::map_err(batch, GarageError::Records)?;
            let Some(last) = batch.last() else { return Ok(missing) };
            after = last.0.to_vec();
            for block in batch {
                if self.has(block)? {
                    continue;
                }
                if missing.named.len() < NAMED_MAX {
                    missing.named.insert(block);
                } else {
                    missing.more += 1;
                }
            }
        }
    }

    /// Whether a block is still needed, and still not there.
    pub fn lacks(&self, block: Digest) -> Result<bool, GarageError> {
        Ok(!self.has(block)? && self.records.query_row(ONE, [block.0], |_| Ok(())).optional()?.is_some())
    }

    fn has(&self, block: Digest) -> Result<bool, GarageError> {
        let name = block.to_string();
        for disk in &self.disks {
            let plain = disk.join(&name[..2]).join(&name[2..4]).join(&name);
            for file in [plain.with_extension("zst"), plain] {
                match fsx::size(&file) {
                    // Garage would mistake the empty file for the block, and never fetch it.
                    Ok(Some(0)) => fsx::remove_file(&file).map_err(io_at(disk))?,
                    Ok(Some(_)) => return Ok(true),
                    Err(e) if e.kind() != io::ErrorKind::NotADirectory => return Err(io_at(disk)(e)),
                    _ => {}
                }
            }
        }
        Ok(false)
    }
}
