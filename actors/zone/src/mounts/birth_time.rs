//! Identifies XFS file systems whose UUID is unavailable.
//!
//! A backup must detect another disk at a source's mount point. But XFS derives its `f_fsid` from the device number,
//! and services and containers may see no `/dev/disk`. Any process can read a folder's creation time, to the
//! nanosecond, and no call can set it. The root folder is as old as its file system, so that time identifies the file
//! system.
//!
//! The UUID's `ioctl` would need unsafe code, and reading the superblock would need root. A folder with another birth
//! time does not prove another disk, because a restore creates it again.

use std::path::Path;

use rustix::fs::AtFlags;
use zoneward_model::records::FolderBirthTime;
use zoneward_sectors::kernel::{birth, mount_id};

use super::Mount;

/// `None` if another mount hides the path, or the kernel or the file system is too old to know.
fn born(path: &Path, mount: &Mount) -> Option<i128> {
    if mount_id(path, AtFlags::NO_AUTOMOUNT).ok()? != Some(mount.id) {
        return None;
    }
    birth(path, AtFlags::NO_AUTOMOUNT).map(|(secs, nanos)| i128::from(secs) * 1_000_000_000 + i128::from(nanos))
}

/// The birth time of a path in a mount; `None` unless it is on XFS.
pub fn birth_of(path: &Path, mount: &Mount, all: &[Mount]) -> Option<FolderBirthTime> {
    if mount.fs_type != "xfs" {
        return None;
    }
    // Only a root on the way to the path is queried: another one may be behind a share that hangs.
    let is_root = |m: &&Mount| m.number == mount.number && m.root == Path::new("/") && path.starts_with(&m.point);
    Some(FolderBirthTime {
        folder: born(path, mount),
        root: all.iter().filter(is_root).find_map(|m| born(&m.point, m)),
    })
}
