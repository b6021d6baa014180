//! Finds where a folder is stored: on disks of this machine, or on a server.
//!
//! A path may lead through links onto a share whose server is gone. So links are resolved here one by one, and a file
//! system that may hang is never touched. Disks and machines are reported as hashes that mean nothing outside the zone.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use zoneward_model::health::safety_rating::{FoundLocation, PlaceDistance};
use zoneward_model::planning::failure_domains::host_of;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::ZoneId;

use super::disks::Disks;
use super::network::Network;
use super::{or_default, system_text};
use crate::mounts::{Mount, mount_of, mounts};

/// Links that are followed in one path.
const LINKS_MAX: usize = 40;

/// A snapshot of this machine's mounts and network.
pub(super) struct LocalMachine {
    pub network: Network,
    mounts: Arc<[Mount]>,
    zone: ZoneId,
    /// The kernel's boot id. All containers on a machine share it.
    boot: String,
}

impl LocalMachine {
    pub fn read(zone: ZoneId) -> Self {
        let mounts = or_default("list the mounts", mounts());
        Self { network: Network::read(), mounts, zone, boot: system_text("/proc/sys/kernel/random/boot_id") }
    }

    /// Hashes that identify the machine. They mean nothing outside the zone.
    pub fn hashes(&self) -> BTreeSet<String> {
        [&system_text("/etc/machine-id"), &self.boot]
            .iter()
            .filter(|id| !id.is_empty())
            .map(|id| self.hash(id))
            .collect()
    }

    fn hash(&self, text: &str) -> String {
        format!("{:.16}", sha256(&[&self.zone.0, text.as_bytes()]).to_string())
    }

    /// The location of a folder; `None` if it is missing.
    pub fn folder(&self, path: &Path) -> Option<FoundLocation> {
        let mount = mount_of(&self.mounts, &self.resolved(path, LINKS_MAX)?)?;
        if mount.fs_type == "autofs" {
            return None;
        }
        if let Some(host) = server_of(&mount) {
            let address = address_of(&mount, &system_text("/proc/self/mountinfo")).or(host.parse().ok());
            let spot = self.network.server(&host, address.as_slice());
            let spot = spot.unwrap_or_else(|| FoundLocation { hosts: [host].into(), ..FoundLocation::default() });
            // A mounted share never counts as elsewhere.
            return Some(FoundLocation { distance: spot.distance.min(PlaceDistance::Unknown), ..spot });
        }
        let disks = Disks { sys: Path::new("/sys"), mounts: &self.mounts }.below(&mount);
        let disks = disks.iter().map(|d| self.hash(&format!("{} {d}", self.boot))).collect();
        Some(FoundLocation { distance: PlaceDistance::Device, disks, ..FoundLocation::default() })
    }

    pub fn disks_below(&self, path: &Path) -> BTreeSet<String> {
        let mount = self.resolved(path, LINKS_MAX).and_then(|real| mount_of(&self.mounts, &real));
        mount.map(|mount| Disks { sys: Path::new("/sys"), mounts: &self.mounts }.below(&mount)).unwrap_or_default()
    }

    /// Whether two folders are in one file system, or on one disk.
    pub fn share_a_disk(&self, a: &Path, b: &Path) -> bool {
        let number = |path| Some(mount_of(&self.mounts, &self.resolved(path, LINKS_MAX)?)?.number);
        let disks = |path| self.folder(path).map(|spot| spot.disks).unwrap_or_default();
        if let Some(own) = number(a)
            && number(b) == Some(own)
        {
            return true;
        }
        !disks(a).is_disjoint(&disks(b))
    }

    /// A path with its links followed, except those on file systems that may hang.
    fn resolved(&self, path: &Path, links: usize) -> Option<PathBuf> {
        let mut real = PathBuf::new();
        let mut rest = path.components();
        while let Some(part) = rest.next() {
            if part == Component::ParentDir {
                real.pop();
                continue;
            }
            real.push(part);
            if mount_of(&self.mounts, &real).is_some_and(|mount| mount.may_hang()) {
                continue;
            }
            match std::fs::read_link(&real) {
                Ok(to) => return self.resolved(&real.parent()?.join(to).join(rest), links.checked_sub(1)?),
                // It is no link.
                Err(e) if e.kind() == ErrorKind::InvalidInput => {}
                Err(_) => return None,
            }
        }
        Some(real)
    }
}

/// The server of a share: `nas:/export`, `//nas/share`, `ann@nas:folder` or `https://nas/dav`.
fn server_of(mount: &Mount) -> Option<String> {
    // mergerfs joins the names of its local folders with colons.
    if !mount.may_hang() || mount.fs_type == "fuse.mergerfs" {
        return None;
    }
    let from = mount.device.to_str()?;
    if from.starts_with("//") {
        return host_of(&format!("share:{from}"));
    }
    let is_local = from.starts_with('/') || !from.contains(':');
    if is_local {
        return None;
    }
    host_of(from).or_else(|| host_of(&format!("share://{from}")))
}

/// The server's address, which NFS and SMB show among the options in the kernel's list of mounts.
fn address_of(mount: &Mount, list: &str) -> Option<IpAddr> {
    let line = list.lines().find(|l| l.starts_with(&format!("{} ", mount.id)))?;
    line.rsplit(' ').next()?.split(',').find_map(|option| option.strip_prefix("addr=")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_names_its_server_and_a_local_file_system_names_none() {
        for (fs, host, address) in [
            ("nfs4 NAS:/export rw,clientaddr=10.0.0.2,addr=10.0.0.9", Some("nas"), "10.0.0.9"),
            ("nfs [fd00::9]:/export rw,addr=fd00::9", Some("fd00::9"), "fd00::9"),
            ("cifs //nas.local/share rw,addr=10.0.0.9,soft", Some("nas.local"), "10.0.0.9"),
            ("fuse.sshfs ann@nas:backup rw", Some("nas"), ""),
            ("fuse https://nas:8443/dav rw", Some("nas"), ""),
            ("fuse.mergerfs 1:2 rw", None, ""),
            ("fuseblk /dev/disk/by-id/usb-0:0 rw", None, ""),
            ("zfs tank/a:b rw", None, ""),
        ] {
            let line = format!("7 1 0:50 / /mnt rw - {fs}");
            let mount = crate::mounts::parse(line.as_bytes()).unwrap();
            assert_eq!((server_of(&mount).as_deref(), address_of(&mount, &line)), (host, address.parse().ok()), "{fs}");
        }
    }

    #[test]
    fn links_are_followed_and_a_missing_folder_has_no_place() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().canonicalize().unwrap().join(name);
        std::fs::create_dir_all(at("a/b")).unwrap();
        std::os::unix::fs::symlink("a/../a", at("link")).unwrap();
        std::os::unix::fs::symlink("circle", at("circle")).unwrap();
        let machine = LocalMachine { mounts: Arc::default(), ..LocalMachine::read(ZoneId::default()) };
        let found = ["link/b", "link/c", "circle"].map(|name| machine.resolved(&at(name), LINKS_MAX));
        assert_eq!(found, [Some(at("a/b")), None, None]);
    }
}
