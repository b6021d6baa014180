//! Finds the physical disks below a file system, and whether it is encrypted on its way there.
//!
//! Two file systems may look independent and still share one disk. So this follows sysfs down through partitions, LUKS,
//! LVM, RAID, btrfs and image files. If one step is unknown, it names no disks rather than some.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::system_text;
use crate::mounts::{Mount, mount_of};

/// The maximum depth of stacked block devices.
const DEPTH_MAX: usize = 12;

/// The prefixes of the ids of cryptsetup's volumes that encrypt. Its other volumes only check integrity.
const CIPHERS: [&str; 4] = ["CRYPT-LUKS", "CRYPT-PLAIN", "CRYPT-TCRYPT", "CRYPT-BITLK"];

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
            _ => self.of_all(&self.devices(mount)?, depth),
        }
    }

    /// The block devices that a file system is on directly.
    fn devices(&self, mount: &Mount) -> Option<Vec<PathBuf>> {
        if mount.fs_type != "btrfs" {
            return Some(vec![self.sys.join("dev/block").join(&mount.number)]);
        }
        let device = mount.device.canonicalize().unwrap_or_else(|_| mount.device.clone());
        let mut all = entries(&self.sys.join("fs/btrfs")).into_iter().map(|fs| entries(&fs.join("devices")));
        all.find(|parts| parts.iter().any(|p| p.file_name() == device.file_name()))
    }

    /// Whether a file system is fully encrypted on its way to the disks; `None` if the kernel does not report it.
    pub fn is_encrypted(&self, mount: &Mount) -> Option<bool> {
        self.encrypts(mount, DEPTH_MAX)
    }

    fn encrypts(&self, mount: &Mount, depth: usize) -> Option<bool> {
        match &*mount.fs_type {
            "ecryptfs" | "fuse.gocryptfs" | "fuse.encfs" | "fuse.cryfs" => Some(true),
            // It may encrypt by itself.
            "bcachefs" => None,
            _ => self.all_encrypt(&self.devices(mount)?, depth),
        }
    }

    /// One unencrypted device decides. Otherwise one unknown device leaves the answer unknown.
    fn all_encrypt(&self, devices: &[PathBuf], depth: usize) -> Option<bool> {
        let each: Vec<Option<bool>> = devices.iter().map(|device| self.device_encrypts(device, depth)).collect();
        if each.contains(&Some(false)) {
            Some(false)
        } else if each.contains(&None) {
            None
        } else {
            Some(true)
        }
    }

    fn device_encrypts(&self, device: &Path, depth: usize) -> Option<bool> {
        let device = device.canonicalize().ok()?;
        let depth = depth.checked_sub(1)?;
        let uuid = system_text(device.join("dm/uuid"));
        let image = system_text(device.join("loop/backing_file"));
        let parts = entries(&device.join("slaves"));
        if CIPHERS.iter().any(|kind| uuid.starts_with(kind)) {
            Some(true)
        } else if device.join("partition").exists() {
            self.device_encrypts(device.parent()?, depth)
        } else if !parts.is_empty() {
            self.all_encrypt(&parts, depth)
        } else if !image.is_empty() {
            self.encrypts(&mount_of(self.mounts, Path::new(&image))?, depth)
        } else {
            Some(false)
        }
    }

    fn of_all(&self, devices: &[PathBuf], depth: usize) -> Option<Vec<String>> {
        Some(devices.iter().map(|d| self.of_device(d, depth)).collect::<Option<Vec<_>>>()?.concat())
    }

    fn of_device(&self, device: &Path, depth: usize) -> Option<Vec<String>> {
        let device = device.canonicalize().ok()?;
        let depth = depth.checked_sub(1)?;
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
        Some(vec![whole_id(&device)?])
    }
}

/// Two disks that are plugged in one after the other get the same name, but not the same sequence number.
pub(super) fn whole_id(device: &Path) -> Option<String> {
    Some(format!("{}#{}", device.file_name()?.display(), system_text(device.join("diskseq"))))
}

pub(super) fn entries(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.path()).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn each_kind_of_volume_leads_to_its_whole_disks_and_tells_if_it_is_encrypted() {
        let sys = tempfile::tempdir().unwrap();
        let at = |path: &str| {
            let path = sys.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            path
        };
        for (file, text) in [
            ("sda/diskseq", "1"),
            ("sdb/diskseq", "2"),
            ("dm-0/dm/uuid", "CRYPT-LUKS2-0123-crypt"),
            ("dm-1/dm/uuid", "LVM-0123"),
            ("dm-2/dm/uuid", "CRYPT-INTEGRITY-sum"),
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
            ("dm-1/slaves/dm-0", "dm-0"),
            ("dm-2/slaves/dm-0", "dm-0"),
            ("dm-2/slaves/sda1", "sda/sda1"),
            ("dev/block/253:1", "dm-1"),
            ("dev/block/253:2", "dm-2"),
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
            ("253:1", "ext4 /dev/mapper/in-crypt", "sda#1, sdb#2"),
            ("253:2", "ext4 /dev/mapper/half", "sda#1, sdb#2"),
        ];
        let lines = table.iter().enumerate().map(|(i, (number, fs, _))| format!("{i} 0 {number} / /{i} rw - {fs} rw"));
        let mounts: Vec<Mount> = lines.map(|l| crate::mounts::parse(l.as_bytes()).unwrap()).collect();
        for (mount, (_, fs, wanted)) in mounts.iter().zip(table) {
            let found = Disks { sys: sys.path(), mounts: &mounts }.below(mount);
            assert_eq!(Vec::from_iter(found).join(", "), wanted, "{fs}");
        }
        let disks = Disks { sys: sys.path(), mounts: &mounts };
        let (yes, no) = (Some(true), Some(false));
        let found: Vec<_> = mounts.iter().map(|mount| disks.is_encrypted(mount)).collect();
        assert_eq!(found, [no, no, yes, no, None, no, None, None, yes, no]);
    }
}
