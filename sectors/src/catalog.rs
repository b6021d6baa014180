//! A backup must list every entry of a source and where its content is, without writing millions of unchanged entries
//! each time.
//!
//! So a catalog is a chain of layers. A layer has sorted JSON lines for the paths that changed, and is stored in parts
//! (`docs/dev/format.md` §5). [`CatalogPartWriter`] writes a part, [`PartReader`] and [`OpenPart`] read one, and
//! [`MergedEntries`] reads a chain as one tree. In memory, an extent names its sector by a number from a
//! [`SectorTable`]. These numbers mean nothing outside that table, so they must never be stored.

mod merge;
mod reader;
mod writer;

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::ids::SectorId;
use crate::tree::extents::{ExtentsBuilder, ExtentsSpill};

pub use merge::{MergedEntries, MergedLines};
pub use reader::{CatalogError, CatalogLine, EarlierPartOpener, OpenPart, PartReader, path_is_inside};
pub use writer::CatalogPartWriter;

pub use crate::tree::extents::{DATA_EXTENT_LEN, hole_len};

/// The sectors that extents refer to, numbered from 0 for this process. Shared by readers and writers.
#[derive(Clone, Debug, Default)]
pub struct SectorTable {
    table: Arc<RwLock<Table>>,
    /// Without it, all lists of extents stay in memory.
    overflow: Option<Arc<ExtentsSpill>>,
}

#[derive(Debug, Default)]
struct Table {
    ids: Vec<SectorId>,
    numbers: HashMap<SectorId, u32>,
}

impl SectorTable {
    pub fn new(overflow: ExtentsSpill) -> Self {
        Self { table: Arc::default(), overflow: Some(Arc::new(overflow)) }
    }

    /// Begins a list of extents that name these sectors.
    pub(crate) fn extents(&self) -> ExtentsBuilder {
        ExtentsBuilder::new(self.overflow.clone())
    }

    /// The number of a sector. An unknown sector gets the next one.
    pub fn number(&self, id: SectorId) -> u32 {
        let mut table = self.table.write();
        if let Some(number) = table.numbers.get(&id) {
            return *number;
        }
        let number = table.ids.len() as u32;
        table.ids.push(id);
        table.numbers.insert(id, number);
        number
    }

    pub fn id(&self, number: u32) -> Option<SectorId> {
        self.table.read().ids.get(number as usize).copied()
    }
}

#[cfg(test)]
mod tests;
