//! The content of one stored file, piece by piece.

use std::sync::Arc;

use zoneward_sectors::entry::Entry;
use zoneward_sectors::restore::InOrder;

use crate::zone::Zone;

/// The pieces of a file from [`super::History::entry`]. About `ahead` bytes are read before they are asked for.
pub fn content(zone: &Zone, file: Entry, ahead: u64) -> InOrder {
    InOrder::new(Arc::new(zone.opener()), *zone.keys().fingerprint_key(), file.extents, ahead)
}
