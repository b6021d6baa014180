//! The history of a file picks single entries of a fold out of an index, instead of replaying whole runs. These
//! functions tell it what such an entry stands for. `folded` has the layout.

use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::ids::{LayerId, SourceId};
use zoneward_sectors::journal::RecoveryPoint;
use zoneward_sectors::tree::entry::Entry;

use super::compacted::{CompactedEntry, item_of};
use super::timeline::Timeline;

/// The last name of the entry that stands for a source's root.
pub const ROOT_NAME: &[u8] = b"files";

/// The folder of the moment that a path of a fold belongs to.
pub fn moment_folder(path: &[u8]) -> &[u8] {
    let second_slash = path.iter().enumerate().filter(|(_, b)| **b == b'/').nth(1);
    second_slash.map_or(path, |(at, _)| &path[..at])
}

/// The change that an entry stands for. `None` for a moment's folder, and for the entries of other runs.
pub fn folded_line(run: LayerId, entry: Entry) -> Result<Option<CatalogLine>, CatalogError> {
    Ok(if let Some(CompactedEntry::Line(line)) = item_of(run, entry)? { Some(line) } else { None })
}

/// The moment that the entry of its folder stands for.
pub fn folded_moment(run: LayerId, entry: Entry) -> Result<RecoveryPoint, CatalogError> {
    if let Some(CompactedEntry::Moment(moment)) = item_of(run, entry)? { Ok(moment) } else { Err(CatalogError::Other) }
}

impl Timeline {
    /// Whether a journal within reach has records of a source.
    pub fn has_records_of(&self, source: SourceId) -> bool {
        self.journals.iter().flat_map(|journal| &journal.notes).any(|(_, note)| note.source == source)
    }
}
