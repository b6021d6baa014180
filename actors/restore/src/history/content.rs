//! The content of stored files, piece by piece.

use std::sync::Arc;

use zoneward_consensus::names;
use zoneward_sectors::entry::{Entry, Kind, Meta, is_at_or_below};
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::restore::InOrder;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::paths::absolute;

use super::History;
use crate::tree::{Subtrees, tree_of};

/// The pieces of a file from [`super::History::entry`]. About `ahead` bytes are read before they are asked for.
pub fn content(zone: &Zone, file: Entry, ahead: u64) -> InOrder {
    InOrder::new(Arc::new(zone.opener()), *zone.keys().fingerprint_key(), file.extents, ahead)
}

/// Hands out each entry below a folder: its path from there on, its facts, and the pieces of a file. A hard link comes as its file.
pub fn each_below<E: From<ZoneError>>(
    zone: &Zone,
    (checkpoint, folder): (CheckpointId, &[u8]),
    ahead: u64,
    mut each: impl FnMut(&[u8], Meta, Option<InOrder>) -> Result<(), E>,
) -> Result<(), E> {
    let (opener, at, history) =
        (Arc::new(zone.opener()), names::inside(folder), History::watched(zone, Arc::default()));
    let tree = tree_of(zone.state(), zone.node(), checkpoint);
    for branch in tree.iter().filter(|branch| branch.holds(&at) || is_at_or_below(&branch.top, &at)) {
        for told in branch
            .entries_to_restore(&at, &Subtrees::all(), |_| true, zone.catalogs(&opener))
            .map_err(ZoneError::from)?
        {
            let mut entry = told.map_err(ZoneError::from)?.entry;
            let path = std::mem::take(&mut entry.path);
            if entry.meta.kind == Kind::HardLink {
                entry = history.entry(checkpoint, &absolute(folder, &path))?.unwrap_or(entry);
            }
            if !path.is_empty() {
                let (meta, key) = (entry.meta, *zone.keys().fingerprint_key());
                let pieces = (meta.kind == Kind::File).then(|| InOrder::new(opener.clone(), key, entry.extents, ahead));
                each(&path, meta, pieces)?;
            }
        }
    }
    Ok(())
}
