//! Counts the files and bytes of a restore before it begins. Only catalogs are read.

use std::sync::atomic::{AtomicBool, Ordering};

use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::RestoreRequest;
use crate::planning::filter::{RequestedPart, WantedEntries};
use crate::planning::plan::RestorePlan;

/// The size of a restore into an empty folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// Entries that are no folders.
    pub files: u64,
    /// Holes and further hard links take none.
    pub bytes: u64,
}

pub fn wanted_size(zone: &Zone, request: &RestoreRequest<'_>, stop: &AtomicBool) -> Result<Size, ZoneError> {
    let opener = zone.opener();
    let mut size = Size::default();
    for branch in &RestorePlan::to_look(zone, &opener, request)?.branches {
        let asked = RequestedPart::new(request, branch);
        let entries = asked.entries(zone.catalogs(&opener))?.take_while(|_| !stop.load(Ordering::Relaxed));
        for wish in WantedEntries::new(entries, |path, is_dir| asked.wants(path, is_dir)) {
            let entry = wish?.entry;
            if entry.meta.kind != EntryKind::Dir {
                size.files += 1;
            }
            size.bytes += entry.extents.sums().data_len;
        }
    }
    if stop.load(Ordering::Relaxed) { Err(ZoneError::Interrupted) } else { Ok(size) }
}
