//! Catalogs: what a source held, as layers of sorted JSON lines (`docs/dev/format.md` §5).

mod merge;
mod reader;
mod writer;

use std::collections::HashMap;
use std::sync::{Arc, RwLock};

use crate::extents::{Builder, Overflow};
use crate::ids::SectorId;

pub use merge::{Lines, Merge};
pub use reader::{CatalogError, Earlier, Line, OpenPart, PartReader, path_is_inside};
pub use writer::{DATA_EXTENT_LEN, PartWriter, hole_len};

/// The sectors that extents refer to, numbered from 0 for this process. Shared by readers and writers.
#[derive(Clone, Debug, Default)]
pub struct SectorTable {
    table: Arc<RwLock<Table>>,
    /// Without it, all lists of extents stay in memory.
    overflow: Option<Arc<Overflow>>,
}

#[derive(Debug, Default)]
struct Table {
    ids: Vec<SectorId>,
    numbers: HashMap<SectorId, u32>,
}

impl SectorTable {
    pub fn new(overflow: Overflow) -> Self {
        Self { table: Arc::default(), overflow: Some(Arc::new(overflow)) }
    }

    /// Begins a list of extents that name these sectors.
    pub(crate) fn extents(&self) -> Builder {
        Builder::new(self.overflow.clone())
    }

    /// The number of a sector, new or known.
    pub fn number(&self, id: SectorId) -> u32 {
        let mut t = self.table.write().unwrap_or_else(|e| e.into_inner());
        if let Some(n) = t.numbers.get(&id) {
            return *n;
        }
        let n = t.ids.len() as u32;
        t.ids.push(id);
        t.numbers.insert(id, n);
        n
    }

    /// The sector behind a number.
    pub fn id(&self, number: u32) -> Option<SectorId> {
        self.table.read().unwrap_or_else(|e| e.into_inner()).ids.get(number as usize).copied()
    }
}

#[cfg(test)]
mod tests;
