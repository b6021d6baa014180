//! Renaming a large folder makes all its files look new, which may be too much to read for one recovery point. This
//! module recognizes them by inode, size and mtime. They keep their stored content until the next backup reads them.

use std::collections::HashMap;

use zoneward_sectors::ids::LayerId;
use zoneward_sectors::scan::diff::EntryChange;
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::journal::changes::of_catalog;

/// Gives each new file the content of the base's file with the same inode, size and time.
pub(super) fn take_from_base(zone: &Zone, base: &[LayerId], changes: &mut [EntryChange]) -> Result<(), ZoneError> {
    if !changes.iter().any(|change| matches!(change, EntryChange::Gone(_))) {
        return Ok(());
    }
    let identity = |meta: &Meta| (meta.ino, meta.size, meta.mtime);
    let mut new_files = HashMap::new();
    for change in changes {
        if let EntryChange::Put(seen) = &*change
            && seen.meta.kind == EntryKind::File
            && !seen.had_base
            && seen.in_use.is_none()
        {
            new_files.insert(identity(&seen.meta), (seen.meta, change));
        }
    }
    for entry in zone.catalogs(&zone.opener()).entries(base)? {
        let entry = entry.map_err(of_catalog)?;
        if entry.meta.kind == EntryKind::File
            && let Some((meta, change)) = new_files.remove(&identity(&entry.meta))
        {
            *change = EntryChange::Keep(Entry { path: change.path().to_vec(), meta, ..entry });
        }
    }
    Ok(())
}
