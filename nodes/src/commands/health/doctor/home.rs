//! Checks the state directory's space, permissions and file system.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use zoneward_base::message::Text;
use zoneward_ops::health::issues::{HealthIssue, HealthIssueKind, Subject};
use zoneward_zone::mounts::{mount_of, mounts};

const FREE_MIN: u64 = 1 << 30;
const FREE_PERCENT_MIN: u64 = 5;
/// How many entries of a full state directory are named.
const LARGEST: usize = 3;
/// How deep folders are counted.
const DEPTH_MAX: usize = 8;
/// File systems without permissions, and network shares.
const UNFIT: [&str; 15] = [
    "vfat",
    "msdos",
    "exfat",
    "fuseblk",
    "nfs",
    "nfs4",
    "cifs",
    "smb3",
    "9p",
    "vboxsf",
    "ceph",
    "afs",
    "fuse.sshfs",
    "fuse.rclone",
    "fuse.glusterfs",
];

pub fn check(dir: &Path, me: &Subject) -> Vec<HealthIssue> {
    let unchecked = |e: io::Error| Some(HealthIssueKind::HomeUnchecked { why: Text::of(&e) });
    let found = [room(dir), permissions(dir), file_system(dir)].into_iter().filter_map(|k| k.unwrap_or_else(unchecked));
    found.map(|kind| HealthIssue::new(kind, me.clone())).collect()
}

fn is_short(free: u64, total: u64) -> bool {
    // Some file systems report no size.
    total > 0 && free < FREE_MIN.max(total / 100 * FREE_PERCENT_MIN)
}

fn room(dir: &Path) -> io::Result<Option<HealthIssueKind>> {
    let disk = rustix::fs::statvfs(dir)?;
    let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
    if !is_short(free_bytes, disk.f_blocks.saturating_mul(disk.f_frsize)) {
        return Ok(None);
    }
    let device = fs::metadata(dir)?.dev();
    let sized = |e: fs::DirEntry| (e.file_name().to_string_lossy().into_owned(), size(&e.path(), device, DEPTH_MAX));
    let mut largest: Vec<_> = fs::read_dir(dir)?.flatten().map(sized).collect();
    largest.sort_by_key(|(_, len)| std::cmp::Reverse(*len));
    largest.truncate(LARGEST);
    Ok(Some(HealthIssueKind::HomeFull { path: dir.display().to_string(), free_bytes, largest }))
}

/// The space that a tree takes on this device. Files may vanish meanwhile, and snapshots may be mounted inside.
fn size(path: &Path, device: u64, depth: usize) -> u64 {
    match fs::symlink_metadata(path) {
        Ok(m) if m.is_dir() && m.dev() == device && depth > 0 => {
            fs::read_dir(path).into_iter().flatten().flatten().map(|e| size(&e.path(), device, depth - 1)).sum()
        }
        Ok(m) => m.blocks() * 512,
        Err(_) => 0,
    }
}

/// A private state directory protects all it holds, so only its own mode counts.
fn permissions(dir: &Path) -> io::Result<Option<HealthIssueKind>> {
    Ok((fs::metadata(dir)?.mode() & 0o077 != 0).then(|| HealthIssueKind::HomeOpen { path: dir.display().to_string() }))
}

fn file_system(dir: &Path) -> io::Result<Option<HealthIssueKind>> {
    let unfit = mount_of(&mounts()?, dir).filter(|m| UNFIT.contains(&m.fs_type.as_str()));
    Ok(unfit.map(|m| HealthIssueKind::HomeUnfit { file_system: m.fs_type }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_home_needs_a_gibibyte_and_a_twentieth_of_its_disk() {
        let short = [(1023, 2048), (1024, 2048), (4900, 100_000), (5100, 100_000), (0, 0)];
        assert_eq!(short.map(|(free, total)| is_short(free << 20, total << 20)), [true, false, true, false, false]);
    }
}
