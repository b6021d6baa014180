//! The folders that hold the store's blocks. Garage writes wherever it is pointed, and deletes blocks that it does not
//! know.
//!
//! So a folder must be unused before it becomes a disk of the store, and then gets a marker file. An empty mount point
//! has no marker, so the engine is not run on it while its disk is unmounted.

use std::path::Path;

use zoneward_model::records::bucket_store::StoreDisk;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::Digest;
use zoneward_zone::storage::store_mark::MARK;
pub use zoneward_zone::storage::store_mark::{is_there, mark_in};

use super::{GarageError, io_at};

/// With less free, a disk may have been too full for a block. Garage 2.2 silently keeps what it could write.
pub const NEARLY_FULL: u64 = 8 << 20;

/// Whether a folder holds nothing but perhaps a marker. The engine deletes blocks that it does not know.
///
/// `was_disk`: a disk has gone from this path. The engine may have written blocks here just before it was stopped.
pub fn is_unused(folder: &Path, was_disk: bool) -> Result<bool, GarageError> {
    let may_have_strays = was_disk && !folder.join(MARK).exists();
    let has_blocks = |name: &[u8]| name.len() == 2 && name.iter().all(u8::is_ascii_hexdigit);
    let harmless = [MARK.into(), "lost+found".into(), fsx::left_beside(Path::new(MARK))];
    for name in fsx::list(folder).map_err(io_at(folder))? {
        let is_stray = may_have_strays && has_blocks(name.as_os_str().as_encoded_bytes());
        if !harmless.contains(&name) && !is_stray {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Makes the folder if it is missing, closes it to other users, and marks it.
pub fn prepare(folder: &Path, mark: Digest) -> Result<(), GarageError> {
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    fsx::create_dir_all(folder, 0o700).map_err(io_at(folder))?;
    std::fs::set_permissions(folder, private).map_err(io_at(folder))?;
    fsx::write_durably(&folder.join(MARK), mark.to_string().as_bytes(), 0o600).map_err(io_at(folder))?;
    if let Some(parent) = folder.parent() {
        fsx::sync_dir(parent).map_err(io_at(folder))?;
    }
    Ok(())
}

pub fn free_bytes(folder: &Path) -> Option<u64> {
    rustix::fs::statvfs(folder).ok().map(|space| space.f_bavail.saturating_mul(space.f_frsize))
}

pub(crate) fn require_writable(disk: &StoreDisk) -> Result<(), GarageError> {
    let folder = Path::new(&disk.path);
    rustix::fs::access(folder, rustix::fs::Access::WRITE_OK).map_err(|e| io_at(folder)(e.into()))
}
