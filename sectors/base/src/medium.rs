//! Tells whether a file is on a spinning disk, where a seek costs as much as reading a megabyte or two.
//!
//! The answer only chooses the order of reads. A wrong one costs time, and never changes what is read.

use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use rustix::fs::{fstat, fstatfs, fstatvfs, major, minor};

const BTRFS: u32 = 0x9123_683e;
const ZFS: u32 = 0x2fc1_2fc1;
/// overlayfs and eCryptfs, which are on another file system.
const STACKED: [u32; 2] = [0x794c_7630, 0xf15f];
/// Parts of the sysfs path of a disk of KVM, Xen or Hyper-V.
const VIRTUAL_BUSES: [&str; 3] = ["/virtio", "/vbd-", "/VMBUS"];
/// Model name prefixes of emulated disks.
const VIRTUAL_MODELS: [&str; 4] = ["QEMU", "VBOX", "VMware", "Virtual"];
/// How many block devices may be stacked.
const DEPTH_MAX: usize = 12;

/// The storage below a file system. Of several disks, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Medium {
    /// Flash, memory or a network: parallel reads in any order are best.
    Quick,
    /// It may spin. Most virtual disks claim that, and some file systems do not name their disks.
    Unsure,
    /// ZFS in a machine with a disk that may spin. It bypasses the page cache, and prefetches within a file by itself.
    Zfs,
    Spinning,
}

impl Medium {
    /// The medium of an open file or directory; `Quick` if unknown to the kernel.
    pub fn of(fd: impl AsFd) -> Self {
        let sys = Path::new("/sys");
        let Ok(stat) = fstat(&fd) else { return Self::Quick };
        if is_block_device(stat.st_dev) {
            return of_device(&sys.join(format!("dev/block/{}:{}", major(stat.st_dev), minor(stat.st_dev))), DEPTH_MAX);
        }
        match fstatfs(&fd).map(|fs| fs.f_type as u32) {
            Ok(BTRFS) => of_btrfs(sys, fstatvfs(&fd).map_or(0, |fs| fs.f_fsid as u32)),
            Ok(ZFS) if of_machine(sys) != Self::Quick => Self::Zfs,
            Ok(kind) if STACKED.contains(&kind) => of_machine(sys),
            _ => Self::Quick,
        }
    }
}

/// Whether a file's device number is that of one block device, and not made up by its file system.
pub fn is_block_device(dev: u64) -> bool {
    major(dev) != 0
}

fn text(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Follows partitions, LVM, md and dm-crypt down to the disks.
fn of_device(device: &Path, depth: usize) -> Medium {
    let disk = if device.join("partition").exists() { device.join("..") } else { device.to_owned() };
    if depth > 0
        && let Some(below) = entries(&disk.join("slaves")).map(|part| of_device(&part, depth - 1)).max()
    {
        return below;
    }
    if text(&disk.join("queue/rotational")).trim() != "1" {
        return Medium::Quick;
    }
    let path = disk.canonicalize().unwrap_or_default();
    let model = text(&disk.join("device/model"));
    let is_virtual = VIRTUAL_BUSES.iter().any(|bus| path.to_string_lossy().contains(bus))
        || VIRTUAL_MODELS.iter().any(|name| model.starts_with(name));
    if is_virtual { Medium::Unsure } else { Medium::Spinning }
}

/// sysfs lists btrfs by UUID. The first word of the id in `statfs` is the XOR of the UUID's first and third word.
fn of_btrfs(sys: &Path, id: u32) -> Medium {
    for dir in entries(&sys.join("fs/btrfs")) {
        let digits = dir.file_name().unwrap_or_default().to_string_lossy().replace('-', "");
        if let Ok(uuid) = u128::from_str_radix(&digits, 16)
            && ((uuid >> 96) ^ (uuid >> 32)) as u32 == id
            && let Some(medium) = entries(&dir.join("devices")).map(|part| of_device(&part, DEPTH_MAX)).max()
        {
            return medium;
        }
    }
    of_machine(sys)
}

/// For a file system that may be on any of the machine's disks.
fn of_machine(sys: &Path) -> Medium {
    for disk in entries(&sys.join("block")) {
        // Loop devices, card readers and optical drives claim to spin too.
        let is_fixed = disk.join("device").exists() && text(&disk.join("removable")).trim() != "1";
        if is_fixed && of_device(&disk, 0) != Medium::Quick {
            return Medium::Unsure;
        }
    }
    Medium::Quick
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sysfs(files: &[(&str, &str)], links: &[(&str, &str)]) -> tempfile::TempDir {
        let sys = tempfile::tempdir().unwrap();
        let place = |name: &str| {
            std::fs::create_dir_all(sys.path().join(name).parent().unwrap()).unwrap();
            sys.path().join(name)
        };
        for (name, text) in files {
            std::fs::write(place(name), text).unwrap();
        }
        for (name, to) in links {
            std::os::unix::fs::symlink(sys.path().join(to), place(name)).unwrap();
        }
        sys
    }

    #[test]
    fn the_disks_at_the_bottom_decide_and_virtual_ones_are_doubted() {
        let files = [
            ("sda/queue/rotational", "1\n"),
            ("sda/sda1/partition", "1\n"),
            ("nvme/queue/rotational", "0\n"),
            ("virtio1/vda/queue/rotational", "1\n"),
            ("sdb/queue/rotational", "1\n"),
            ("sdb/device/model", "QEMU HARDDISK\n"),
            ("md1/queue/rotational", "1\n"),
        ];
        let links = [
            ("md0/slaves/sda1", "sda/sda1"),
            ("md0/slaves/nvme", "nvme"),
            ("crypt/slaves/md0", "md0"),
            ("md1/slaves/nvme", "nvme"),
            ("lvm/slaves/vda", "virtio1/vda"),
            ("fs/btrfs/00000003-aaaa-aaaa-0000-0005bbbbbbbb/devices/crypt", "crypt"),
            ("fs/btrfs/00000001-aaaa-aaaa-0000-0005bbbbbbbb/devices/nvme", "nvme"),
            ("block/sdb", "sdb"),
        ];
        let sys = sysfs(&files, &links);
        let of = |name: &str| of_device(&sys.path().join(name), DEPTH_MAX);
        assert_eq!(["sda", "sda/sda1", "md0", "crypt"].map(of), [Medium::Spinning; 4]);
        assert_eq!(["nvme", "md1", "none"].map(of), [Medium::Quick; 3]);
        assert_eq!(["lvm", "sdb"].map(of), [Medium::Unsure; 2]);
        assert_eq!([6, 4, 9].map(|id| of_btrfs(sys.path(), id)), [Medium::Spinning, Medium::Quick, Medium::Unsure]);
    }

    #[test]
    fn a_loop_device_or_an_optical_drive_is_no_spinning_disk_of_the_machine() {
        let files = [
            ("block/loop0/queue/rotational", "1\n"),
            ("block/sr0/queue/rotational", "1\n"),
            ("block/sr0/device/model", "DVD\n"),
            ("block/sr0/removable", "1\n"),
        ];
        assert_eq!(of_machine(sysfs(&files, &[]).path()), Medium::Quick);
    }
}
