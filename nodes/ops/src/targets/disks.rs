//! The disks that are attached to this node, as `lsblk` lists them. Those of the running system are omitted.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde::Deserialize;
use zoneward_base::message::Text;
use zoneward_sectors::child;
use zoneward_zone::util::log::chain;

use crate::text::units::bytes;

/// The folder on a disk that holds its backups.
const FOLDER: &str = "zoneward";
/// A disk with one of these mount points runs the system. A container has its host's disk at the last.
const OF_SYSTEM: [&str; 6] = ["/", "/boot", "/boot/efi", "/usr", "/home", "/etc/hosts"];
/// Content types that cannot hold files.
const UNFIT: [&str; 6] = ["swap", "squashfs", "iso9660", "LVM2_member", "linux_raid_member", "zfs_member"];
/// Smaller partitions are for firmware and boot loaders.
const PARTITION_LEN_MIN: u64 = 1 << 30;
/// The timeout of `lsblk`, which waits for a disk that fails.
const LIMIT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedDisk {
    /// Its label, else its model, else its device.
    pub name: String,
    pub size_bytes: u64,
    pub state: MountState,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountState {
    Mounted {
        point: PathBuf,
        free_bytes: Option<u64>,
    },
    /// Or it is encrypted, and locked.
    NotMounted,
    /// It has no file system.
    Blank,
}

impl AttachedDisk {
    /// The folder for a target on it.
    pub fn folder(&self) -> Option<PathBuf> {
        self.point().map(|point| point.join(FOLDER))
    }

    pub fn point(&self) -> Option<&PathBuf> {
        if let MountState::Mounted { point, .. } = &self.state { Some(point) } else { None }
    }

    pub fn target_name(&self) -> String {
        let words: Vec<_> = self.name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).collect();
        Some(words.join("-")).filter(|name| (1..=64).contains(&name.len())).unwrap_or_else(|| "disk".into())
    }
}

#[derive(Deserialize)]
struct Listing {
    blockdevices: Vec<Device>,
}

#[derive(Deserialize)]
struct Device {
    path: String,
    #[serde(rename = "type")]
    kind: String,
    label: Option<String>,
    model: Option<String>,
    fstype: Option<String>,
    size: Option<u64>,
    fsavail: Option<u64>,
    mountpoints: Vec<Option<String>>,
    ro: bool,
    hotplug: bool,
    #[serde(default)]
    children: Vec<Device>,
}

impl Device {
    fn points(&self) -> impl Iterator<Item = &str> {
        self.mountpoints.iter().flatten().map(String::as_str).filter(|point| point.starts_with('/'))
    }

    fn runs_system(&self) -> bool {
        self.points().any(|point| OF_SYSTEM.contains(&point)) || self.children.iter().any(Self::runs_system)
    }

    fn collect(&self, model: Option<&str>, all: &mut Vec<AttachedDisk>) {
        let model = self.model.as_deref().or(model);
        let size_bytes = self.size.unwrap_or(0);
        for child in &self.children {
            child.collect(model, all);
        }
        let is_unfit = self.fstype.as_deref().is_some_and(|kind| UNFIT.contains(&kind));
        let is_small = size_bytes < if self.kind == "part" { PARTITION_LEN_MIN } else { 1 };
        let state = match self.points().min_by_key(|point| point.len()) {
            _ if self.ro || is_unfit || is_small || !self.children.is_empty() => return,
            Some(point) => MountState::Mounted { point: point.into(), free_bytes: self.fsavail },
            None if self.fstype.is_some() => MountState::NotMounted,
            None if self.hotplug && self.kind == "disk" => MountState::Blank,
            None => return,
        };
        let disk = AttachedDisk {
            name: self.label.as_deref().or(model).unwrap_or(&self.path).trim().into(),
            size_bytes,
            state,
        };
        // The members of an array each show it.
        if !all.contains(&disk) {
            all.push(disk);
        }
    }
}

fn parse(json: &[u8]) -> Result<Vec<AttachedDisk>, Text> {
    let listing = serde_json::from_slice::<Listing>(json).map_err(|e| Text::of(&e))?;
    let mut all = Vec::new();
    for disk in listing.blockdevices.iter().filter(|disk| !disk.runs_system()) {
        disk.collect(None, &mut all);
    }
    all.sort_by_key(|disk| disk.point().is_none());
    Ok(all)
}

/// All of them, the mounted ones first. It may wait for a disk.
pub fn all() -> Result<Vec<AttachedDisk>, Text> {
    let columns = "PATH,TYPE,LABEL,MODEL,FSTYPE,SIZE,FSAVAIL,MOUNTPOINTS,RO,HOTPLUG";
    let mut lsblk = Command::new("lsblk");
    lsblk.args(["--json", "--bytes", "--tree", "--output", columns]);
    // In other locales, lsblk escapes the letters of labels and mount points.
    lsblk.env("LC_ALL", "C.UTF-8");
    let done = child::output(&mut lsblk, Stdio::null(), LIMIT, None).map_err(|e| chain(&e))?;
    match done.status.success() {
        true => parse(&done.stdout),
        false => Err(t!("lsblk failed with {}: {}", done.status, String::from_utf8_lossy(&done.stderr).trim())),
    }
}

/// A line for each disk that is not mounted. These are hints, so there are none if the disks cannot be listed.
pub fn not_mounted() -> Vec<Text> {
    let waiting = all().unwrap_or_default().into_iter().filter(|disk| disk.state == MountState::NotMounted);
    waiting
        .map(|disk| t!("the disk {} ({}) is plugged in, but not mounted", disk.name, bytes(disk.size_bytes)))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn device(kind: &str, more: Value) -> Value {
        let mut device = json!({
            "path": "/dev/sdx", "type": kind, "size": 1u64 << 40, "mountpoints": [null], "ro": false, "hotplug": false,
        });
        device.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        device
    }

    #[test]
    fn only_disks_that_could_take_backups_are_listed() {
        let part = |more| device("part", more);
        let root = device("crypt", json!({"mountpoints": ["/"]}));
        let array = device("raid1", json!({"label": "array", "mountpoints": ["/srv/a/b", "/srv/a"]}));
        let member = device("disk", json!({"fstype": "linux_raid_member", "children": [array]}));
        let listing = json!({"blockdevices": [
            device("disk", json!({"children": [part(json!({"fstype": "ntfs"})), part(json!({"children": [root]}))]})),
            device("loop", json!({"fstype": "squashfs", "ro": true, "mountpoints": ["/snap/a"]})),
            device("disk", json!({"mountpoints": ["[SWAP]"]})),
            device("disk", json!({"size": 0, "hotplug": true})),
            device("disk", json!({"model": "Elements  ", "children": [
                part(json!({"fstype": "vfat", "size": 200 << 20})), part(json!({"fstype": "crypto_LUKS"})),
            ]})),
            device("disk", json!({"hotplug": true})),
            device("disk", json!({"label": "My 备份!", "fsavail": 7, "mountpoints": ["/media/ann/My 备份!"]})),
            member, member,
        ]});
        let all = parse(listing.to_string().as_bytes()).unwrap();
        let mounted = |point: &str, free_bytes| MountState::Mounted { point: point.into(), free_bytes };
        assert_eq!(
            Vec::from_iter(all.iter().map(|disk| (disk.target_name(), disk.state.clone()))),
            [
                ("My-备份".into(), mounted("/media/ann/My 备份!", Some(7))),
                ("array".into(), mounted("/srv/a", None)),
                ("Elements".into(), MountState::NotMounted),
                ("dev-sdx".into(), MountState::Blank),
            ]
        );
    }
}
