//! Refuses a new target in a folder whose disk is not mounted.
//!
//! Its backups would fill the disk that has the mount point, and vanish from sight once the right one is mounted.

use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_sectors::fsx;
use zoneward_zone::home::real;
use zoneward_zone::mounts::{mount_of, mounts};

use super::disks;
use crate::errors::{Failure, table};
use crate::text::units::shown;

/// The folders in which disks are usually mounted. Desktops use the last two, and never add a line to fstab.
const FOR_DISKS: [&str; 3] = ["/mnt", "/media", "/run/media"];
const FSTAB_LEN_MAX: u64 = 1 << 20;

#[derive(Debug, PartialEq, Eq)]
enum MissingDisk {
    /// `/etc/fstab` names this mount point above the folder, and nothing is mounted there.
    InFstab(PathBuf),
    /// The folder is in this mount directory, but on no disk that is mounted there.
    Removable(&'static str),
}

/// This may wait for the folder's disk.
pub fn refuse_unmounted(folder: &Path) -> Result<(), Failure> {
    let (why, help) = match missing_disk(&real(folder)) {
        None => return Ok(()),
        Some(MissingDisk::InFstab(point)) => (
            t!("/etc/fstab lists a disk for {point}, but it is not mounted", point = shown(&point)),
            t!("mount it, and try again. If that disk is no longer used, remove its line from /etc/fstab"),
        ),
        Some(MissingDisk::Removable(place)) => (
            t!("the folder is in {place}, but not on any disk mounted there"),
            t!("mount the disk, and try again. To store backups on the system disk, choose a folder outside {place}"),
        ),
    };
    Err(Failure::new(table::TARGET_NOT_MOUNTED, t!("the disk for the target {} is not mounted", shown(folder)))
        .why(Text::join(std::iter::once(why).chain(disks::not_mounted()), "; "))
        .help(help)
        .in_field("/address"))
}

fn missing_disk(folder: &Path) -> Option<MissingDisk> {
    // Accessing a folder triggers an automount. So the list of mounts is read afterwards.
    let _ = folder.ancestors().find(|above| above.join(".").exists());
    // Without these tables there is nothing to compare.
    let fstab = fsx::read_limited(Path::new("/etc/fstab"), FSTAB_LEN_MAX).unwrap_or_default();
    let mount = mount_of(&mounts().ok()?, folder)?;
    judge(folder, &mount.point, &mount.fs_type, &String::from_utf8_lossy(&fstab), &real)
}

/// The disk that is missing for a folder, which is in the file system that is mounted at `mounted`. `follow` follows
/// links.
fn judge(
    folder: &Path,
    mounted: &Path,
    fs_type: &str,
    fstab: &str,
    follow: &dyn Fn(&Path) -> PathBuf,
) -> Option<MissingDisk> {
    let is_missed = |point: &Path| folder.starts_with(point) && !mounted.starts_with(point);
    let entries = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
    let points = entries.filter_map(|line| Some(line.split_whitespace().nth(1)?.replace("\\040", " ")));
    // On some systems these directories are links. Other mount points are not followed: they may hang.
    let places = FOR_DISKS.map(|place| (place, follow(Path::new(place))));
    let followed = |point: String| {
        let inside = |(place, led): &(&str, PathBuf)| Some(led.join(Path::new(&point).strip_prefix(place).ok()?));
        places.iter().find_map(inside).unwrap_or_else(|| point.clone().into())
    };
    if let Some(point) = points.map(followed).filter(|point| is_missed(point)).max() {
        return Some(MissingDisk::InFstab(point));
    }
    for (place, led) in &places {
        // Some systems keep the mount points of removable disks in memory.
        let is_in_memory = *place != "/mnt" && mounted == led && fs_type == "tmpfs";
        if is_missed(led) || is_in_memory {
            return Some(MissingDisk::Removable(place));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_missed_where_fstab_or_custom_has_one() {
        let fstab = "UUID=1 / ext4 defaults 0 1\n# UUID=2 /old ext4\n/swap none swap sw\n\
                     LABEL=b /srv/my\\040disk/ xfs noauto\nnas:/a /mnt/nas nfs defaults\n";
        let in_fstab = |point: &str| Some(MissingDisk::InFstab(point.into()));
        let removable = |place| Some(MissingDisk::Removable(place));
        let follow = |path: &Path| if path == Path::new("/mnt") { "/var/mnt".into() } else { path.to_owned() };
        for (folder, mounted, fs_type, wanted) in [
            ("/srv/my disk/backup", "/", "ext4", in_fstab("/srv/my disk/")),
            ("/srv/my disk", "/srv", "ext4", in_fstab("/srv/my disk/")),
            ("/srv/my disk/backup", "/srv/my disk", "xfs", None),
            ("/srv/my disk/inner/backup", "/srv/my disk/inner", "xfs", None),
            ("/var/mnt/nas/backup", "/var", "ext4", in_fstab("/var/mnt/nas")),
            ("/var/mnt/usb", "/var", "ext4", removable("/mnt")),
            ("/var/mnt/backup", "/var/mnt", "ext4", None),
            ("/media/ann/usb/backup", "/", "ext4", removable("/media")),
            ("/media/ann/usb/backup", "/media", "tmpfs", removable("/media")),
            ("/media/backup", "/media", "ext4", None),
            ("/media/ann/usb/backup", "/media/ann/usb", "vfat", None),
            ("/run/media/ann/usb", "/run", "tmpfs", removable("/run/media")),
            ("/mediathek/backup", "/", "ext4", None),
            ("/old/backup", "/", "ext4", None),
        ] {
            assert_eq!(judge(Path::new(folder), Path::new(mounted), fs_type, fstab, &follow), wanted, "{folder}");
        }
    }
}
