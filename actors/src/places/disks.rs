//! Finds the whole disks below a file system: through partitions, LUKS, LVM, RAID, btrfs and image files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::system_text;
use crate::mounts::{Mount, mount_of};

/// How many block devices may lie on top of each other.
const DEPTH_MAX: usize = 12;

/// The kernel's view of block devices.
pub(super) struct Disks<'a> {
    /// Where sysfs is mounted.
    pub sys: &'a Path,
    pub mounts: &'a [Mount],
}

impl Disks<'_> {
    /// Names that are unique until the machine restarts; none if the disks cannot be found.
    pub fn below(&self, mount: &Mount) -> BTreeSet<String> {
        self.of_mount(mount, DEPTH_MAX).unwrap_or_default().into_iter().collect()
    }

    fn of_mount(&self, mount: &Mount, depth: usize) -> Option<Vec<String>> {
        match &*mount.fs_type {
            "tmpfs" | "ramfs" => Some(vec![format!("memory {}", mount.number)]),
            // The kernel does not list the disks of a pool.
            "zfs" => Some(vec![format!("pool {}", mount.device.iter().next()?.display())]),
            "btrfs" => {
                let device = mount.device.canonicalize().unwrap_or_else(|_| mount.device.clone());
                let mut all = entries(&self.sys.join("fs/btrfs")).into_iter().map(|fs| entries(&fs.join("devices")));
                self.of_all(&all.find(|parts| parts.iter().any(|p| p.file_name() == device.file_name()))?, depth)
            }
            _ => self.of_device(&self.sys.join("dev/block").join(&mount.number), depth),
        }
    }

    fn of_all(&self, devices: &[PathBuf], depth: usize) -> Option<Vec<String>> {
        Some(devices.iter().map(|d| self.of_device(d, depth)).collect::<Option<Vec<_>>>()?.concat())
    }

    fn of_device(&self, device: &Path, depth: usize) -> Option<Vec<String>> {
        let (device, depth) = (device.canonicalize().ok()?, depth.checked_sub(1)?);
        if device.join("partition").exists() {
            return self.of_device(device.parent()?, depth);
        }
        let parts = entries(&device.join("slaves"));
        if !parts.is_empty() {
            return self.of_all(&parts, depth);
        }
        let image = system_text(device.join("loop/backing_file"));
        if !image.is_empty() {
            return self.of_mount(&mount_of(self.mounts, Path::new(&image))?, depth);
        }
        // Two disks that are plugged in one after the other get the same name, but not the same sequence number.
        Some(vec![format!("{}#{}", device.file_name()?.display(), system_text(device.join("diskseq")))])
    }
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.path()).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn each_kind_of_volume_leads_to_its_whole_disks() {
        let sys = tempfile::tempdir().unwrap();
        let at = |path: &str| {
            let path = sys.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            path
        };
        for (file, text) in [
            ("sda/diskseq", "1"),
            ("sdb/diskseq", "2"),
            ("sda/sda1/partition", "1"),
            ("sda/sda2/partition", "2"),
            ("loop0/loop/backing_file", "/0/image\n"),
            ("loop1/loop/backing_file", "/4/image\n"),
        ] {
            fs::write(at(file), text).unwrap();
        }
        for (link, to) in [
            ("md0/slaves/sda2", "sda/sda2"),
            ("md0/slaves/sdb", "sdb"),
            ("dm-0/slaves/md0", "md0"),
            ("fs/btrfs/id/devices/sda1", "sda/sda1"),
            ("fs/btrfs/id/devices/sdb", "sdb"),
            ("dev/block/8:1", "sda/sda1"),
            ("dev/block/8:16", "sdb"),
            ("dev/block/253:0", "dm-0"),
            ("dev/block/7:0", "loop0"),
            ("dev/block/7:1", "loop1"),
        ] {
            std::os::unix::fs::symlink(at(to), at(link)).unwrap();
        }
        let table = [
            ("8:1", "ext4 /dev/sda1", "sda#1"),
            ("8:16", "fuseblk /dev/sdb", "sdb#2"),
            ("253:0", "xfs /dev/mapper/crypt", "sda#1, sdb#2"),
            ("7:0", "ext4 /dev/loop0", "sda#1"),
            // This one is mounted over its own image.
            ("7:1", "ext4 /dev/loop1", ""),
            ("0:31", "btrfs /dev/sdb", "sda#1, sdb#2"),
            ("0:32", "zfs tank/home", "pool tank"),
            ("0:33", "overlay overlay", ""),
        ];
        let lines = table.iter().enumerate().map(|(i, (number, fs, _))| format!("{i} 0 {number} / /{i} rw - {fs} rw"));
        let mounts: Vec<Mount> = lines.map(|l| crate::mounts::parse(l.as_bytes()).unwrap()).collect();
        for (mount, (_, fs, wanted)) in mounts.iter().zip(table) {
            let found = Disks { sys: sys.path(), mounts: &mounts }.below(mount);
            assert_eq!(Vec::from_iter(found).join(", "), wanted, "{fs}");
        }
    }
}
