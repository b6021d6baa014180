//! Warnings about a folder that is to become a target. It may pass every test, and yet be on the wrong disk.

use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::NodeId;
use zoneward_targets::Url;
use zoneward_zone::home::real;
use zoneward_zone::locations::on_disk_of;
use zoneward_zone::mounts::{mount_of, mounts};

use super::disks;
use crate::Reporter;
use crate::errors::{Failure, table};
use crate::text::units::shown;

/// The folders in which disks are usually mounted.
const FOR_DISKS: [&str; 3] = ["/mnt", "/media", "/run/media"];
const FSTAB_LEN_MAX: u64 = 1 << 20;

/// One thing that was found, with the path that it is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FolderWarning {
    /// `/etc/fstab` names this mount point above the folder, and nothing is mounted there.
    NotMounted(String),
    /// The folder is in this mount directory, but on no disk that is mounted there.
    NoDisk(String),
    /// This folder above it is missing too.
    NoParent(String),
    InSource(String),
    DiskOfSource(String),
    DiskOfHome,
    /// Only the folder itself is missing.
    Missing,
}

impl FolderWarning {
    /// Whether a person has to confirm it.
    pub fn is_grave(&self) -> bool {
        *self != Self::Missing
    }

    pub fn text(&self) -> Text {
        match self {
            Self::NotMounted(point) => t!("/etc/fstab lists a disk for {point}, but it is not mounted"),
            Self::NoDisk(place) => t!("the folder is in {place}, but not on any disk mounted there"),
            Self::NoParent(parent) => t!("neither the folder nor its parent {parent} exists: both will be created"),
            Self::InSource(source) => {
                t!("the folder is inside the source {source}: one failure would destroy both")
            }
            Self::DiskOfSource(source) => {
                t!("the folder is on the same disk as the source {source}: one failure would destroy both")
            }
            Self::DiskOfHome => t!("the folder is on the same disk as Zoneward's state directory"),
            Self::Missing => t!("the folder does not exist, and will be created"),
        }
    }
}

/// The warnings about a folder's own location. This may wait for its disk.
pub fn of_place(folder: &Path) -> Vec<FolderWarning> {
    let folder = real(folder);
    // Without these tables there is nothing to compare.
    let fstab = fsx::read_limited(Path::new("/etc/fstab"), FSTAB_LEN_MAX).unwrap_or_default();
    // Accessing a folder triggers an automount. So the list of mounts is read afterwards.
    let missing = folder.ancestors().take_while(|above| !above.join(".").exists()).last();
    let mounted = mounts().ok().and_then(|all| mount_of(&all, &folder)).map(|mount| mount.point);
    let unmounted = mounted.and_then(|point| unmounted(&folder, &point, &String::from_utf8_lossy(&fstab), &real));
    let missing = missing
        .map(|first| if first == folder { FolderWarning::Missing } else { FolderWarning::NoParent(shown(first)) });
    unmounted.into_iter().chain(missing).collect()
}

/// All warnings about a folder of the node `me`, the worst first.
pub fn doubts(folder: &Path, home: &Path, state: &State, me: NodeId) -> Vec<FolderWarning> {
    let mut all = of_place(folder);
    let folder = real(folder);
    let sources: Vec<PathBuf> = state.sources.values().filter_map(|s| state.folder_read_by(me, s)).collect();
    let there = folder.ancestors().find(|above| above.exists()).unwrap_or(&folder);
    let near = on_disk_of(there, &sources);
    // Only a source on the folder's own disk is touched: another may be a share that does not answer.
    all.extend(match near.iter().find(|source| folder.starts_with(real(source))) {
        Some(source) => Some(FolderWarning::InSource(shown(source))),
        None if near.is_empty() => on_disk_of(there, &[real(home)]).first().map(|_| FolderWarning::DiskOfHome),
        None => near.first().map(|source| FolderWarning::DiskOfSource(shown(source))),
    });
    all.sort_by_key(|doubt| !doubt.is_grave());
    all
}

/// The disk that is missing for a folder, which is in the file system that is mounted at `mounted`. `follow` follows
/// links.
fn unmounted(folder: &Path, mounted: &Path, fstab: &str, follow: &dyn Fn(&Path) -> PathBuf) -> Option<FolderWarning> {
    let is_missed = |point: &Path| folder.starts_with(point) && !mounted.starts_with(point);
    let entries = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
    let points = entries.filter_map(|line| Some(line.split_whitespace().nth(1)?.replace("\\040", " ")));
    // On some systems these directories are links. Other mount points are not followed: they may hang.
    let places = FOR_DISKS.map(|place| (Path::new(place), follow(Path::new(place))));
    let followed = |point: String| {
        let inside = |(place, led): &(&Path, PathBuf)| Some(led.join(Path::new(&point).strip_prefix(place).ok()?));
        places.iter().find_map(inside).unwrap_or_else(|| point.clone().into())
    };
    match points.map(followed).filter(|point| is_missed(point)).max() {
        Some(point) => Some(FolderWarning::NotMounted(shown(&point))),
        None => places.iter().find(|(_, led)| is_missed(led)).map(|(place, _)| FolderWarning::NoDisk(shown(place))),
    }
}

/// Refuses a new target on a disk that `/etc/fstab` names and that is not mounted. Its backups would fill the disk that
/// has the mount point, and vanish from sight once the right one is mounted.
pub fn refuse_unmounted(folder: &Path) -> Result<(), Failure> {
    let doubts = of_place(folder);
    let Some(doubt) = doubts.iter().find(|doubt| matches!(doubt, FolderWarning::NotMounted(_))) else { return Ok(()) };
    Err(Failure::new(table::TARGET_NOT_MOUNTED, t!("the disk for the target {} is not mounted", shown(folder)))
        .why(doubt.text())
        .help("mount it, and try again. If that disk is no longer used, remove its line from /etc/fstab")
        .in_field("/address"))
}

/// Reports the serious warnings about a folder that is about to become a target.
pub fn warn_of_doubts(reporter: &dyn Reporter, url: &Url, doubts: &[FolderWarning]) {
    for doubt in doubts.iter().filter(|doubt| doubt.is_grave()) {
        reporter.warn(&t!("target {url}: {}", doubt.text()));
    }
    if doubts.iter().any(|doubt| matches!(doubt, FolderWarning::NoDisk(_))) {
        for line in disks::not_mounted() {
            reporter.warn(&line);
        }
    }
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::ids::SourceId;

    use super::*;
    use crate::health::issues::fixtures::{node, source};

    #[test]
    fn a_disk_is_missed_where_fstab_or_custom_has_one() {
        let fstab = "UUID=1 / ext4 defaults 0 1\n# UUID=2 /old ext4\n/swap none swap sw\n\
                     LABEL=b /srv/my\\040disk/ xfs noauto\nnas:/a /mnt/nas nfs defaults\n";
        let not_mounted = |point: &str| Some(FolderWarning::NotMounted(point.into()));
        let no_disk = |place: &str| Some(FolderWarning::NoDisk(place.into()));
        let follow = |path: &Path| if path == Path::new("/mnt") { "/var/mnt".into() } else { path.to_owned() };
        for (folder, mounted, wanted) in [
            ("/srv/my disk/backup", "/", not_mounted("/srv/my disk/")),
            ("/srv/my disk", "/srv", not_mounted("/srv/my disk/")),
            ("/srv/my disk/backup", "/srv/my disk", None),
            ("/srv/my disk/inner/backup", "/srv/my disk/inner", None),
            ("/var/mnt/nas/backup", "/var", not_mounted("/var/mnt/nas")),
            ("/var/mnt/usb", "/var", no_disk("/mnt")),
            ("/var/mnt/backup", "/var/mnt", None),
            ("/media/ann/usb/backup", "/", no_disk("/media")),
            ("/media/ann/usb/backup", "/media/ann/usb", None),
            ("/run/media/ann/usb", "/run", no_disk("/run/media")),
            ("/mediathek/backup", "/", None),
            ("/old/backup", "/", None),
        ] {
            assert_eq!(unmounted(Path::new(folder), Path::new(mounted), fstab, &follow), wanted, "{folder}");
        }
    }

    #[test]
    fn missing_folders_and_shared_disks_are_found_and_nothing_is_made() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| real(dir.path()).join(name);
        ["home", "photos", "usb"].iter().for_each(|name| std::fs::create_dir(at(name)).unwrap());
        let mut state = State::default();
        let found = |name, state: &State| doubts(&at(name), &at("home"), state, node(2));
        assert_eq!(found("usb", &state), [FolderWarning::DiskOfHome]);
        assert_eq!(found("usb/backup", &state), [FolderWarning::DiskOfHome, FolderWarning::Missing]);
        assert_eq!(found("ubs/a/b", &state), [FolderWarning::NoParent(shown(&at("ubs"))), FolderWarning::DiskOfHome]);
        assert_eq!(doubts(&at("usb"), Path::new("/proc"), &state, node(2)), []);

        let photos = shown(&at("photos"));
        state.sources.insert(SourceId([2; 16]), source(2, &photos));
        assert_eq!(found("usb", &state), [FolderWarning::DiskOfSource(photos.clone())]);
        assert_eq!(found("photos/backup", &state), [FolderWarning::InSource(photos), FolderWarning::Missing]);
        assert!(!at("ubs").exists() && !at("usb/backup").exists());
    }
}
