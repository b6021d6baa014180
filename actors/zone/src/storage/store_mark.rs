//! The marker file in each folder of the zone's own store.
//!
//! Any node can name any folder as a disk in the state, and that alone must not let the store write there. So a folder
//! counts only with its marker, which only a command on the folder's own node writes.

use std::path::Path;

use zoneward_model::records::bucket_store::StoreDisk;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::Digest;

/// Garage keeps a marker that it finds, and would make its own in any folder without one.
pub const MARK: &str = "garage-marker";

/// The mark in a folder, if it has one of Zoneward's.
pub fn mark_in(folder: &Path) -> Option<Digest> {
    let bytes = fsx::read_limited(&folder.join(MARK), 64).ok()?;
    String::from_utf8(bytes).ok()?.parse().ok()
}

/// Whether a disk's folder has the marker that the state records for it.
pub fn is_there(disk: &StoreDisk) -> bool {
    mark_in(Path::new(&disk.path)) == Some(disk.mark)
}
