//! Counts the bytes of a restore before it begins.

use std::sync::atomic::{AtomicBool, Ordering};

use zoneward_sectors::entry::Extent;

use super::plan::Plan;
use super::{Filter, RestoreRequest, by_name, entries_of};
use crate::zone::Zone;
use crate::zone::errors::ZoneError;

/// The bytes that a restore writes into an empty folder. Holes and further names of a file take none.
pub fn wanted_bytes(zone: &Zone, request: &RestoreRequest<'_>, stop: &AtomicBool) -> Result<u64, ZoneError> {
    let (opener, mut bytes) = (zone.opener(), 0);
    for branch in &Plan::to_look(zone, &opener, request)?.branches {
        let wanted = by_name(branch, request.wanted);
        let entries = entries_of(zone.catalogs(&opener), branch)?.take_while(|_| !stop.load(Ordering::Relaxed));
        for wish in Filter::new(entries, &branch.top, &wanted) {
            bytes +=
                wish?.entry.extents.iter().filter(|x| matches!(x, Extent::Data { .. })).map(Extent::len).sum::<u64>();
        }
    }
    if stop.load(Ordering::Relaxed) { Err(ZoneError::Interrupted) } else { Ok(bytes) }
}
