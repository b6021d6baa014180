//! Renamed files that are too much to read for one moment. They keep their stored content until the next backup reads them.

use std::collections::HashMap;

use zoneward_sectors::diff::Change;
use zoneward_sectors::entry::{Entry, Kind, Meta};
use zoneward_sectors::ids::LayerId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::journal::changes::of_catalog;

/// Gives each new file the content of the base's file with the same inode, size and time.
pub(super) fn take_from_base(zone: &Zone, base: &[LayerId], changes: &mut [Change]) -> Result<(), ZoneError> {
    if !changes.iter().any(|change| matches!(change, Change::Gone(_))) {
        return Ok(());
    }
    let key = |meta: &Meta| (meta.kind == Kind::File).then_some((meta.ino, meta.size, meta.mtime));
    let mut new = HashMap::new();
    for change in changes {
        if let Change::Put(seen) = &*change
            && let Some(key) = key(&seen.meta).filter(|_| !seen.had_base && seen.in_use.is_none())
        {
            new.insert(key, (seen.meta, change));
        }
    }
    for entry in zone.catalogs(&zone.opener()).entries(base)? {
        let entry = entry.map_err(of_catalog)?;
        if let Some((meta, change)) = key(&entry.meta).and_then(|key| new.remove(&key)) {
            *change = Change::Keep(Entry { path: change.path().to_vec(), meta, ..entry });
        }
    }
    Ok(())
}
