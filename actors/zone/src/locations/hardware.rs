//! Lists the machine's physical disks with the folders on each, and computes the minimum size of a disk's replacement.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::disks::{Disks, entries, whole_id};
use super::folders::LocalMachine;
use super::{or_default, system_text};
use crate::mounts::mounts;

#[derive(Debug)]
pub struct HardwareDisk {
    /// Another disk in the same place has another id.
    pub id: String,
    /// As in `/dev/sda`.
    pub path: String,
    /// Those of the given folders that are on it.
    pub holds: BTreeSet<PathBuf>,
    len: u64,
}

pub fn disks_with(folders: &[PathBuf]) -> Vec<HardwareDisk> {
    let machine = LocalMachine::read(Default::default());
    let disk = |dir: PathBuf| {
        let id = whole_id(&dir)?;
        let is_physical = dir.join("device").exists();
        if !is_physical {
            return None;
        }
        let blocks: u64 = system_text(dir.join("size")).parse().ok()?;
        if blocks == 0 {
            return None;
        }
        let holds = folders.iter().filter(|folder| machine.disks_below(folder).contains(&id)).cloned().collect();
        Some(HardwareDisk {
            id,
            path: format!("/dev/{}", dir.file_name()?.display()),
            holds,
            len: blocks.saturating_mul(512),
        })
    };
    entries(Path::new("/sys/block")).into_iter().filter_map(disk).collect()
}

impl HardwareDisk {
    /// The size that a replacement needs: all but the free space of the file systems that are on this disk alone.
    pub fn least_bytes(&self) -> u64 {
        let mounts = or_default("list the mounts", mounts());
        let disks = Disks { sys: Path::new("/sys"), mounts: &mounts };
        let is_image = |device: &Path| device.to_string_lossy().starts_with("/dev/loop");
        let local = mounts.iter().filter(|mount| !mount.may_hang() && !is_image(&mount.device));
        let own = local.filter(|mount| disks.below(mount).iter().eq([&self.id]));
        let space = |point: &Path| rustix::fs::statvfs(point).map_or(0, |fs| fs.f_bavail.saturating_mul(fs.f_frsize));
        let free: BTreeMap<_, _> = own.map(|m| (&m.device, space(&m.point))).collect();
        // Thin volumes promise more than the disk has.
        self.len.checked_sub(free.values().sum()).unwrap_or(self.len)
    }
}
