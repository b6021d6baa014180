//! A file's history picks single entries of a compaction from an index, instead of replaying whole runs. These
//! functions decode such an entry. `folded` has the layout.

use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::ids::{LayerId, SourceId};
use zoneward_sectors::journal::RecoveryPoint;
use zoneward_sectors::tree::entry::Entry;

use super::compacted::{CompactedEntry, item_of};
use super::timeline::Timeline;

/// The last name of the entry that stands for a source's root.
pub const ROOT_NAME: &[u8] = b"files";

/// The recovery point folder that a compacted path belongs to.
pub fn moment_folder(path: &[u8]) -> &[u8] {
    let second_slash = path.iter().enumerate().filter(|(_, b)| **b == b'/').nth(1);
    second_slash.map_or(path, |(at, _)| &path[..at])
}

/// The change that an entry encodes. `None` for a recovery point's folder, and for entries of other runs.
pub fn folded_line(run: LayerId, entry: Entry) -> Result<Option<CatalogLine>, CatalogError> {
    Ok(if let Some(CompactedEntry::Line(line)) = item_of(run, entry)? { Some(line) } else { None })
}

/// The recovery point that its folder's entry encodes.
pub fn folded_moment(run: LayerId, entry: Entry) -> Result<RecoveryPoint, CatalogError> {
    if let Some(CompactedEntry::Moment(moment)) = item_of(run, entry)? { Ok(moment) } else { Err(CatalogError::Other) }
}

impl Timeline {
    /// Whether a reachable journal has records of a source.
    pub fn has_records_of(&self, source: SourceId) -> bool {
        self.journals.iter().flat_map(|journal| &journal.notes).any(|(_, note)| note.source == source)
    }
}
