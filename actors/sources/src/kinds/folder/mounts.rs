//! The file systems of a source: that of its root, and those mounted inside it.
//!
//! An unmounted disk leaves an empty or outdated folder, and a backup would record its files as deleted. So each backup
//! compares the mounts with those of the last one, and the user decides. Restores and rollbacks check the same, because
//! they would write below the mount.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, statvfs};
use zoneward_base::message::Text;
use zoneward_model::limits::MOUNTS_MAX;
use zoneward_model::records::{InnerMount, RootMount, SourceMounts};
use zoneward_sectors::kernel;
use zoneward_sectors::scan::walk::{OWN_MOUNTS, Walk, WalkItem, WalkOptions};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::real;
use zoneward_zone::mounts::birth_time::birth_of;
use zoneward_zone::mounts::probe::silent_in;
use zoneward_zone::mounts::{Mount, mounts};

/// Names of block devices by the UUID of the file system on them.
const BY_UUID: &str = "/dev/disk/by-uuid";
/// File systems that only their mount points identify.
const IN_MEMORY: [&str; 2] = ["ramfs", "tmpfs"];
/// Separates the type of such a file system from its mount point.
const AT: &str = " at ";

/// A mount whose content survives a restart: not `tmpfs`, `proc` and the like, which are transient.
fn lasts(m: &Mount) -> bool {
    let from = m.device.as_os_str().as_bytes();
    from.starts_with(b"/") || from.contains(&b':') || matches!(&*m.fs_type, "zfs" | "9p" | "virtiofs")
}

/// A transient mount that may hold files: in memory, or served by a program. Container layers do not count.
fn passes(m: &Mount) -> bool {
    !lasts(m) && !m.is_made_up() && !matches!(&*m.fs_type, "autofs" | "devtmpfs" | "overlay")
}

/// It is identified by its origin, not by a device whose name may change.
fn is_remote(m: &Mount) -> bool {
    lasts(m) && !m.device.starts_with("/dev/")
}

pub fn mounts_of_path(path: &Path, one_file_system: bool) -> Result<SourceMounts, ZoneError> {
    // Without such a list (another system, a jail), file systems have no identity, and only their boundaries are
    // compared.
    let mounts = mounts().unwrap_or_default();
    let mut found = mount_of(path, &mounts)?;
    if !one_file_system {
        found.below = below(path, &mounts);
    }
    Ok(found)
}

/// The network share that a path is on, if any. Other nodes may see the same folder there.
pub fn share_of(path: &Path) -> Option<RootMount> {
    let mounts = mounts().ok()?;
    let here = kernel::mount_id(path, AtFlags::empty()).ok()??;
    let from = |m: &Mount| m.device.as_os_str().as_bytes().to_vec();
    let network = |m: &&Mount| m.id == here && (from(m).contains(&b':') || from(m).starts_with(b"//"));
    mounts.iter().find(network)?;
    mount_of(path, &mounts).ok()?.root
}

/// Whether a mount is on a share, as [`share_of`] names it.
pub(crate) fn is_on_share(ground: &SourceMounts, share: &RootMount) -> bool {
    share.identity.is_some() && ground.identity() == share.identity.as_deref()
}

/// All persistent mount points, as text.
pub(crate) fn lasting_points() -> BTreeSet<String> {
    let all = mounts().unwrap_or_default();
    all.iter().filter(|m| lasts(m) && !m.repeats(&all)).map(|m| text(&m.point)).collect()
}

/// Where something is mounted inside a directory, or on it if that is asked for.
pub fn mounts_in(dir: &Path, and_on: bool) -> io::Result<Vec<PathBuf>> {
    let all = mounts()?;
    let points = all.iter().map(|m| &m.point);
    Ok(points.filter(|p| p.starts_with(dir) && (and_on || *p != dir)).cloned().collect())
}

fn mount_of(path: &Path, mounts: &[Mount]) -> Result<SourceMounts, ZoneError> {
    let mount_id = |p: &Path| {
        let id = kernel::mount_id(p, AtFlags::empty());
        // Before Linux 3.15 only the mount list shows this.
        let listed = || zoneward_zone::mounts::mount_of(mounts, &real(p)).map(|m| m.id);
        id.map(|id| id.or_else(listed)).map_err(|e| ZoneError::Source { path: path.to_owned(), source: e.into() })
    };
    let here = mount_id(path)?;
    let mount = mounts.iter().find(|m| Some(m.id) == here);
    let is_mount_point = match path.parent() {
        Some(parent) => mount_id(parent)? != here && !mount.is_some_and(|m| m.repeats(mounts)),
        None => true,
    };
    let identity = mount.and_then(|m| identity(path, m, mounts));
    let birth = mount.and_then(|m| birth_of(path, m, mounts));
    Ok(SourceMounts { root: Some(RootMount { is_mount_point, identity }), birth, ..SourceMounts::default() })
}

/// Distinguishes a file system from any other that may be mounted there, and is stable across restarts.
fn identity(path: &Path, mount: &Mount, mounts: &[Mount]) -> Option<String> {
    if IN_MEMORY.contains(&&*mount.fs_type) {
        return Some(format!("{}{AT}{}", mount.fs_type, mount.outermost(mounts).point.display()));
    }
    if is_remote(mount) {
        return Some(format!("{} {}", mount.fs_type, mount.device.display()));
    }
    if let Some(uuid) = uuid_of_device(path) {
        return Some(format!("{} {uuid}", mount.fs_type));
    }
    // These make their id from their UUID; others from the number of the device, which may change.
    let own = matches!(&*mount.fs_type, "ext2" | "ext3" | "ext4" | "btrfs");
    let id = own.then(|| statvfs(path).ok()).flatten().map(|s| s.f_fsid).filter(|id| *id != 0);
    id.map(|id| format!("{} {id:016x}", mount.fs_type))
}

fn uuid_of_device(path: &Path) -> Option<String> {
    let device = std::fs::metadata(path).ok()?.dev();
    let names = std::fs::read_dir(BY_UUID).ok()?;
    let of = |e: &std::fs::DirEntry| std::fs::metadata(e.path()).is_ok_and(|m| m.rdev() == device);
    names.flatten().find(of).map(|e| e.file_name().to_string_lossy().into_owned())
}

/// Whether two identities are those of one file system. It is known by its UUID where `/dev/disk` is there, and else by
/// the id that the kernel makes from that.
fn is_same(a: &str, b: &str) -> bool {
    a == b || matches!((short_id(a), short_id(b)), (Some(a), Some(b)) if a == b)
}

/// The part of a file system's id that is the same in both forms.
fn short_id(identity: &str) -> Option<(&'static str, u64)> {
    let (kind, id) = identity.split_once(' ')?;
    let hex: String = id.chars().filter(|c| *c != '-').collect();
    let word = |i: usize| u64::from_str_radix(hex.get(i * 8..i * 8 + 8)?, 16).ok();
    let uuid = hex.len() == 32;
    if !uuid && id.len() != 16 {
        return None;
    }
    match kind {
        // Both halves of the UUID, as little-endian numbers, XORed.
        "ext2" | "ext3" | "ext4" if uuid => {
            let half = |i: usize| Some((word(i)? << 32 | word(i + 1)?).swap_bytes());
            Some(("ext", half(0)? ^ half(2)?))
        }
        "ext2" | "ext3" | "ext4" => Some(("ext", word(0)? << 32 | word(1)?)),
        // The upper half holds the number of the subvolume too, which is another one after a rollback.
        "btrfs" if uuid => Some(("btrfs", word(0)? ^ word(2)?)),
        "btrfs" => Some(("btrfs", word(1)?)),
        _ => None,
    }
}

/// The mount points inside a path. Persistent ones come first if not all fit.
fn below(path: &Path, mounts: &[Mount]) -> BTreeSet<InnerMount> {
    // Other mounts may hang: only those inside the path, and on a local disk, are accessed.
    let is_dir = |m: &Mount| m.may_hang() || m.point.is_dir();
    let inside = |m: &&Mount| m.point.starts_with(path) && m.point != path;
    let of = |counts: &dyn Fn(&Mount) -> bool| {
        let all = mounts.iter().filter(inside).filter(|m| counts(m) && !m.repeats(mounts) && is_dir(m));
        all.filter_map(|m| m.point.strip_prefix(path).ok().map(text)).collect::<BTreeSet<String>>()
    };
    let lasting = of(&lasts);
    let passing = of(&|m| passes(m) && m.device != Path::new(OWN_MOUNTS));
    let all = lasting.iter().chain(passing.difference(&lasting)).take(MOUNTS_MAX);
    all.map(|path| InnerMount { path: path.clone(), is_persistent: lasting.contains(path) }).collect()
}

fn text(path: &Path) -> String {
    String::from_utf8_lossy(path.as_os_str().as_bytes()).into_owned()
}

/// Whether a mount record may be meaningless: before Linux 5.8, older releases took every path for a plain directory
/// without an identity.
pub fn is_blind(was: &SourceMounts) -> bool {
    !was.is_mount_point() && was.identity().is_none() && !kernel::statx_tells_mounts()
}

pub fn has_mount_point(ground: &SourceMounts) -> bool {
    ground.is_mount_point() || !ground.below.is_empty()
}

/// Whether a root has become a mount point, or has ceased to be one.
fn has_other_edge(was: &SourceMounts, now: &SourceMounts) -> bool {
    was.is_mount_point() != now.is_mount_point() && !is_blind(was)
}

/// Whether two mounts are on one file system; `None` if that is unknown.
pub fn is_same_disk(a: &SourceMounts, b: &SourceMounts) -> Option<bool> {
    match ((a.identity(), a.birth), (b.identity(), b.birth)) {
        ((Some(a), _), (Some(b), _)) => Some(is_same(a, b)),
        ((_, Some(a)), (_, Some(b))) => a.is_same_disk(b),
        // Only XFS has a birth time.
        ((Some(identity), None), (None, Some(_))) | ((None, Some(_)), (Some(identity), None)) => {
            (!identity.starts_with("xfs ")).then_some(false)
        }
        _ => None,
    }
}

/// Whether the file system is another one. One that has no identity is taken for the same.
pub fn on_other(was: &SourceMounts, now: &SourceMounts) -> bool {
    is_same_disk(was, now) == Some(false)
}

/// The mount point of the in-memory file system that a source was on.
pub fn memory_at(was: &SourceMounts) -> Option<&Path> {
    let (kind, at) = was.identity()?.split_once(AT)?;
    IN_MEMORY.contains(&kind).then_some(Path::new(at))
}

/// How two mounts differ: before, and now.
pub fn in_words(was: &SourceMounts, now: &SourceMounts) -> (Text, Text) {
    if was.is_mount_point() != now.is_mount_point() {
        let root = |mounts: &SourceMounts| Text::of(mounts.root.clone().unwrap_or_default());
        return (root(was), root(now));
    }
    let on = |identity: Option<&str>| identity.map_or_else(|| t!("on another file system"), |i| t!("on {i}"));
    match (was.identity(), now.identity()) {
        (None, None) if on_other(was, now) => (on(None), on(Some("xfs"))),
        (None, None) => (on(None), t!("on the parent file system")),
        (was, now) => (on(was), on(now)),
    }
}

/// Finds a file system that changed: its path, and descriptions of before and now. One without an identity counts as
/// unchanged.
pub fn moved(path: &Path, was: &SourceMounts, now: &SourceMounts) -> Option<(PathBuf, Text, Text)> {
    // The same disk may be mounted whole or in parts: a service sees it differently than a user does.
    if !is_same_disk(was, now).unwrap_or_else(|| !has_other_edge(was, now)) {
        let (was, now) = in_words(was, now);
        return Some((path.to_owned(), was, now));
    }
    // A user who confirms the change abandons all of them, so all are named.
    let places = emptied(path, was, now).map(|below| path.join(&below.path).into_os_string());
    let place = places.reduce(|mut all, next| {
        all.extend([", ".as_ref(), next.as_os_str()]);
        all
    });
    let place = PathBuf::from(place?);
    Some((place, t!("a mounted file system"), t!("an empty directory")))
}

/// Like [`moved`], for a path that will be written to or was not compared. Also detects an unmounted part of the disk,
/// such as a btrfs subvolume. `files` describes the source's last backup.
pub fn away(path: &Path, was: &SourceMounts, now: &SourceMounts, files: u64) -> Option<(PathBuf, Text, Text)> {
    moved(path, was, now).or_else(|| {
        let part = shows_otherwise(was, now) && !holds(path, files.div_ceil(2));
        let (was, now) = in_words(was, now);
        part.then(|| (path.to_owned(), was, now))
    })
}

/// Whether at least this many files are at a path. If it cannot be read, they count as present.
pub(crate) fn holds(path: &Path, files: u64) -> bool {
    let silent = Arc::new(silent_in(path));
    let unasked = silent.clone();
    let options = WalkOptions {
        threads: 0,
        one_file_system: false,
        excludes: Some(Arc::new(move |inside: &[u8], _| unasked.contains(inside))),
        skip_caches: false,
        silent,
        databases: false,
    };
    let walk = match Walk::start(path, options) {
        Ok(walk) => walk,
        Err(e) => return files == 0 || e.source.kind() != io::ErrorKind::NotFound,
    };
    let mut left = files;
    for found in walk {
        match found {
            _ if left == 0 => return true,
            WalkItem::Entry(seen) if seen.meta.kind == EntryKind::File => left -= 1,
            WalkItem::Problem { vanished: false, .. } => return true,
            _ => {}
        }
    }
    left == 0
}

/// Former mount points in a source, where an empty folder is left.
pub(crate) fn emptied<'a>(
    path: &'a Path,
    was: &'a SourceMounts,
    now: &'a SourceMounts,
) -> impl Iterator<Item = &'a InnerMount> {
    // A mount point that is gone too was created for the mount alone, as for an unplugged USB drive.
    let empty = |p: &Path| std::fs::read_dir(p).is_ok_and(|mut d| d.next().is_none());
    was.below.difference(&now.below).filter(move |mount| empty(&path.join(&mount.path)))
}

/// Whether the same disk appears differently: as services see it and after a btrfs rollback, but also if a part of it
/// is no longer mounted there.
pub(crate) fn shows_otherwise(was: &SourceMounts, now: &SourceMounts) -> bool {
    let identities = (was.identity(), now.identity());
    // An identity has two forms, which cannot be compared fully.
    let other = matches!(identities, (Some(a), Some(b)) if a != b && a.len() == b.len());
    has_other_edge(was, now) || other
}

#[cfg(test)]
mod tests {
    use super::*;

    // One UUID, as `/dev/disk` and as the kernel tell it.
    const EXT_BY_UUID: &str = "a plain directory (ext4 3f9a1c57-62d8-4e0b-9c41-d27e85b60fa3)";
    const EXT_BY_ID: &str = "a mounted file system (ext4 a8416ee729cedba3)";
    const BTRFS_BY_UUID: &str = "a plain directory (btrfs 3f9a1c57-62d8-4e0b-9c41-d27e85b60fa3)";
    const BTRFS_BY_ID: &str = "a plain directory (btrfs e76e41ada3dbce29)";
    const BTRFS_OTHER_SUBVOLUME: &str = "a mounted file system (btrfs e76e40a8a3dbce29)";

    fn ground(mount: &str, below: &[&str]) -> SourceMounts {
        serde_json::from_value(serde_json::json!({"mount": mount, "below": below})).unwrap()
    }

    #[test]
    fn the_list_of_mounts_is_read_with_its_escapes() {
        let list = br"22 27 0:21 / /proc rw,relatime - proc proc rw
40 27 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
41 40 8:17 / /home/a\040b/disk rw master:3 shared:9 - xfs /dev/sdb1 rw
42 40 0:50 / /home/a\040b/net rw - nfs4 server:/export rw
43 40 0:51 / /home/a\040b/tmp rw - tmpfs tmpfs rw
broken line
44 40 0:52
";
        let mounts: Vec<Mount> = list.split(|b| *b == b'\n').filter_map(zoneward_zone::mounts::parse).collect();
        assert_eq!(mounts.iter().map(|m| m.id).collect::<Vec<_>>(), [22, 40, 41, 42, 43]);
        assert_eq!(mounts[2].point, Path::new("/home/a b/disk"));
        assert_eq!((&*mounts[3].fs_type, mounts[3].device.to_str()), ("nfs4", Some("server:/export")));
        assert_eq!(mounts.iter().map(lasts).collect::<Vec<_>>(), [false, true, true, true, false]);
        assert!(is_remote(&mounts[3]) && !is_remote(&mounts[2]));
    }

    #[test]
    fn another_file_system_in_the_same_place_is_seen() {
        let at = Path::new("/nowhere");
        let cases = [
            ("a plain directory", "a plain directory", false),
            ("a mounted file system", "a plain directory", true),
            ("a plain directory", "a mounted file system", true),
            ("a mounted file system (ext4 1)", "a mounted file system (ext4 1)", false),
            ("a mounted file system (ext4 1)", "a mounted file system (ext4 2)", true),
            ("a plain directory (ext4 1)", "a plain directory (btrfs 1)", true),
            // Seen without an identity, by an older release or without a list of mounts.
            ("a plain directory", "a plain directory (ext4 1)", false),
            ("a plain directory (ext4 1)", "a plain directory", false),
            // One disk: in a unit, without /dev/disk, after a rollback of btrfs.
            ("a plain directory (xfs 1)", "a mounted file system (xfs 1)", false),
            (EXT_BY_UUID, EXT_BY_ID, false),
            (EXT_BY_ID, EXT_BY_UUID, false),
            (EXT_BY_UUID, "a plain directory (ext4 7a1d0e5f3c2b4a69)", true),
            (BTRFS_BY_ID, BTRFS_BY_UUID, false),
            (BTRFS_BY_ID, BTRFS_OTHER_SUBVOLUME, false),
            (BTRFS_BY_ID, "a plain directory (btrfs 00000105cdef0123)", true),
            // In memory only the place tells; an older release wrote down none.
            ("a plain directory (tmpfs at /dev/shm/disk)", "a plain directory (tmpfs at /dev/shm)", true),
            ("a plain directory", "a plain directory (tmpfs at /dev/shm)", false),
        ];
        for (was, now, is_moved) in cases {
            let reported = moved(at, &ground(was, &[]), &ground(now, &[]));
            assert_eq!(reported.is_some(), is_moved, "{was} → {now}");
            assert!(reported.is_none_or(|(_, was, now)| was != now), "{was} → {now}: the words say what differs");
        }
    }

    #[test]
    fn xfs_is_known_by_the_birth_of_its_folders_where_its_uuid_is_not_seen() {
        let (uuid, plain, mounted) = ("a plain directory (xfs 1)", "a plain directory", "a mounted file system");
        let (person, service) = (ground(uuid, &["/born 7 5/"]), ground(plain, &["/born 7 5/"]));
        let container = ground(mounted, &["/born 7 -/"]);
        for (a, b, same) in [
            (&person, service.clone(), Some(true)),
            (&person, container.clone(), Some(true)),
            // The folder was made anew; another disk has such a folder; a clone has a UUID of its own.
            (&service, ground(plain, &["/born 8 5/"]), Some(true)),
            (&service, ground(plain, &["/born 7 6/"]), Some(false)),
            (&person, ground("a plain directory (xfs 2)", &["/born 7 5/"]), Some(false)),
            (&container, ground(mounted, &["/born 8 -/"]), None),
            (&container, ground(EXT_BY_ID, &[]), Some(false)),
            // As an older release saw it.
            (&service, ground(uuid, &[]), None),
            (&service, ground(plain, &[]), None),
        ] {
            assert_eq!((is_same_disk(a, &b), is_same_disk(&b, a)), (same, same), "{a:?}, {b:?}");
            let reported = moved(Path::new("/nowhere"), &a.keeping(|_| false), &b);
            assert_eq!(reported.is_some_and(|(_, was, now)| was != now), same == Some(false), "{a:?}, {b:?}");
        }
    }

    #[test]
    fn old_and_new_file_system_are_described_differently() {
        let plain = "a plain directory";
        for (was, now, want) in [
            (plain, plain, ("on another file system", "on the parent file system")),
            ("a plain directory (vfat 1A2B-3C4D)", plain, ("on vfat 1A2B-3C4D", "on another file system")),
            ("a mounted file system", plain, ("a mounted file system", plain)),
        ] {
            let (was, now) = in_words(&ground(was, &[]), &ground(now, &[]));
            assert_eq!((was.english(), now.english()), want);
        }
    }

    #[test]
    fn a_part_of_the_disk_that_is_not_mounted_leaves_few_files() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["1", "2", "3"] {
            std::fs::write(dir.path().join(name), name).unwrap();
        }
        let (was, now) = (ground(BTRFS_BY_ID, &[]), ground(BTRFS_OTHER_SUBVOLUME, &[]));
        let is_away = |now: &SourceMounts, files| away(dir.path(), &was, now, files).is_some();
        assert!(is_away(&now, 7) && !is_away(&now, 6) && !is_away(&was, 1000));
        assert!(holds(dir.path(), 3) && !holds(dir.path(), 4) && !holds(&dir.path().join("none"), 1));
    }

    #[test]
    fn mounts_that_last_and_others_are_told_apart() {
        let now = ground("a plain directory", &["disk", "ram/"]);
        assert!(now.is_mounted("disk") && now.is_mounted("ram") && !now.is_mounted("other"));
        let was = ground("a plain directory (tmpfs at /dev/shm/x)", &[]);
        assert_eq!((memory_at(&was), memory_at(&now)), (Some(Path::new("/dev/shm/x")), None));
    }

    #[test]
    fn one_disk_may_show_itself_in_several_ways() {
        let plain = "a plain directory (ext4 a8416ee729cedba3)";
        let cases = [
            (plain, plain, false),
            (plain, EXT_BY_ID, true),
            ("a plain directory (ext4 3f9a1c57-62d8-4e0b-9c41-d27e85b60fa3)", plain, false),
            (BTRFS_BY_ID, BTRFS_BY_ID, false),
            (BTRFS_BY_ID, BTRFS_BY_UUID, false),
            (BTRFS_BY_ID, "a plain directory (btrfs e76e40a8a3dbce29)", true),
        ];
        for (was, now, otherwise) in cases {
            assert_eq!(shows_otherwise(&ground(was, &[]), &ground(now, &[])), otherwise, "{was} → {now}");
        }
    }

    #[test]
    fn a_mount_point_that_is_left_empty_is_seen() {
        let dir = tempfile::tempdir().unwrap();
        for d in ["empty", "full/x"] {
            std::fs::create_dir_all(dir.path().join(d)).unwrap();
        }
        let now = ground("a plain directory", &["there"]);
        let lost = |below: &[&str]| moved(dir.path(), &ground("a plain directory", below), &now);
        assert_eq!(lost(&["there"]), None);
        assert_eq!(lost(&["full", "gone", "there"]), None, "its files are in it now, or it was made for the mount");
        let (place, was, is) = lost(&["empty", "there"]).unwrap();
        assert_eq!(
            (place, was.english(), is.english()),
            (dir.path().join("empty"), "a mounted file system", "an empty directory")
        );
    }
}
