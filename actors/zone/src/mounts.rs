//! The kernel's mount table (`proc_pid_mountinfo(5)`).
//!
//! A backup has to know which file system a path is on: whether it may hang, whether its inode numbers last, and
//! which mounts are inside a source. Asking the file system itself could hang, so these answers come from the table
//! alone. A type that is not listed here counts as one that may hang.

pub mod birth_time;
pub mod probe;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use zoneward_sectors::fsx;

/// The most bytes that are read of the mount table.
const LIST_LEN_MAX: u64 = 8 << 20;
/// The kernel does not signal that a folder above a mount point was renamed, so the cached table also expires.
const TABLE_TTL: Duration = Duration::from_millis(100);
/// File systems on this machine's own disks and in its memory. A call to any other may block for ever.
const LOCAL: [&str; 18] = [
    "bcachefs", "btrfs", "devtmpfs", "exfat", "ext2", "ext3", "ext4", "f2fs", "iso9660", "jfs", "ntfs3", "overlay",
    "ramfs", "squashfs", "tmpfs", "vfat", "xfs", "zfs",
];
/// The kernel's pseudo file systems. No scan enters them, nor the mounts inside them.
const PSEUDO: [&str; 22] = [
    "binfmt_misc",
    "bpf",
    "cgroup",
    "cgroup2",
    "configfs",
    "debugfs",
    "devpts",
    "efivarfs",
    "fusectl",
    "hugetlbfs",
    "mqueue",
    "nfsd",
    "nsfs",
    "proc",
    "pstore",
    "resctrl",
    "rpc_pipefs",
    "securityfs",
    "selinuxfs",
    "smackfs",
    "sysfs",
    "tracefs",
];

/// File systems that may give a file another inode number with each mount. So may all that run through FUSE.
/// A scan ignores their inode numbers, so it misses an exchange of folders whose files have equal sizes and times.
const RENUMBERING: [&str; 8] = ["vfat", "msdos", "exfat", "cifs", "smb3", "9p", "vboxsf", "virtiofs"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    pub id: u64,
    /// The mount that it is in.
    pub parent: u64,
    /// Number of the file system's device: the same for all mounts of it.
    pub number: String,
    /// The folder of the file system that is mounted: `/`, or another one for a bind mount or a subvolume.
    pub root: PathBuf,
    pub point: PathBuf,
    pub fs_type: String,
    /// The underlying device, as the file system reports it.
    pub device: PathBuf,
}

impl Mount {
    /// Whether its file events name each changed file. Where case is ignored, they have only the writer's spelling.
    pub fn reports_changes(&self) -> bool {
        !self.may_hang() && !matches!(&*self.fs_type, "vfat" | "exfat")
    }

    /// Whether calls depend on a server or on a FUSE program, which may never answer.
    pub fn may_hang(&self) -> bool {
        !LOCAL.contains(&&*self.fs_type) && !self.is_made_up()
    }

    /// Its device, if its inode numbers may change with each mount.
    pub fn renumbering_device(&self) -> Option<u64> {
        let renumbers = self.fs_type.starts_with("fuse") || RENUMBERING.contains(&&*self.fs_type);
        if !renumbers {
            return None;
        }
        let (major, minor) = self.number.split_once(':')?;
        Some(rustix::fs::makedev(major.parse().ok()?, minor.parse().ok()?))
    }

    /// Whether it is a pseudo file system, such as `proc`.
    pub fn is_made_up(&self) -> bool {
        PSEUDO.contains(&&*self.fs_type)
    }

    /// Of the mounts of the same file system that this one is in, the outermost; or itself.
    pub fn outermost<'m>(&'m self, all: &'m [Self]) -> &'m Self {
        let mut at = self;
        // The count of mounts bounds the steps, even if the table has a cycle.
        for _ in all {
            match all.iter().find(|m| m.id == at.parent && m.id != at.id && m.number == at.number) {
                Some(around) => at = around,
                None => break,
            }
        }
        at
    }

    /// Whether it is mounted inside a pseudo file system, as in `/proc`.
    pub fn is_in_made_up(&self, all: &[Self]) -> bool {
        let mut pseudo = all.iter().filter(|other| other.is_made_up());
        pseudo.any(|other| self.point.starts_with(&other.point) && self.id != other.id)
    }

    /// Whether it is a bind mount of a folder onto itself. Services and containers get their permissions that way.
    pub fn repeats(&self, all: &[Self]) -> bool {
        let Some(parent) = all.iter().find(|m| m.id == self.parent && m.id != self.id) else { return false };
        parent.number == self.number && inside(parent, &self.point) == inside(self, &self.point)
    }
}

/// The mount table as it was last read.
struct MountTable {
    /// The kernel signals each later mount and unmount on this file.
    file: File,
    read_at: Instant,
    mounts: Arc<[Mount]>,
}

impl MountTable {
    fn read() -> io::Result<Self> {
        let read_at = Instant::now();
        let file = fsx::open_read(Path::new("/proc/self/mountinfo"))?;
        let mut text = Vec::new();
        // A procfs file does not report its length.
        (&file).take(LIST_LEN_MAX).read_to_end(&mut text)?;
        Ok(Self { file, read_at, mounts: text.split(|b| *b == b'\n').filter_map(parse).collect() })
    }

    fn is_current(&self) -> bool {
        let mut changes = [PollFd::new(&self.file, PollFlags::PRI)];
        self.read_at.elapsed() < TABLE_TTL && poll(&mut changes, Some(&Timespec::default())) == Ok(0)
    }
}

/// All mounts, in the order in which they were made. The table is parsed again only when it has changed.
pub fn mounts() -> io::Result<Arc<[Mount]>> {
    static CACHED: Mutex<Option<MountTable>> = Mutex::new(None);
    let mut cached = CACHED.lock();
    let table = match cached.take() {
        Some(table) if table.is_current() => table,
        _ => MountTable::read()?,
    };
    Ok(cached.insert(table).mounts.clone())
}

/// The mount that a path is on: that with the longest mount point above it, and of several there the last.
pub fn mount_of(all: &[Mount], path: &Path) -> Option<Mount> {
    let above = all.iter().filter(|m| path.starts_with(&m.point));
    above.max_by_key(|m| m.point.components().count()).cloned()
}

pub fn first_below(all: &[Mount], path: &Path) -> Option<PathBuf> {
    all.iter().map(|m| &m.point).find(|p| p.starts_with(path) && *p != path).cloned()
}

pub fn parse(line: &[u8]) -> Option<Mount> {
    let mut fields = line.split(|b| *b == b' ');
    let mut text = || str::from_utf8(fields.next()?).ok();
    let id = text()?.parse().ok()?;
    let parent = text()?.parse().ok()?;
    let number = text()?.to_owned();
    let root = unescape(fields.next()?);
    let point = unescape(fields.next()?);
    let mut fields = fields.skip_while(|f| *f != b"-").skip(1);
    let fs_type = String::from_utf8_lossy(fields.next()?).into_owned();
    Some(Mount { id, parent, number, root, point, fs_type, device: unescape(fields.next()?) })
}

/// The kernel writes blanks and the like as `\040`.
fn unescape(field: &[u8]) -> PathBuf {
    let mut out = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((first, after_first)) = rest.split_first() {
        let (byte, after) = split_escape(rest).unwrap_or((*first, after_first));
        out.push(byte);
        rest = after;
    }
    PathBuf::from(OsString::from_vec(out))
}

/// If a text begins with an octal escape: its byte, and the text after it.
fn split_escape(text: &[u8]) -> Option<(u8, &[u8])> {
    let [b'\\', after_backslash @ ..] = text else { return None };
    let (digits, rest) = after_backslash.split_at_checked(3)?;
    if !digits.iter().all(|digit| (b'0'..=b'7').contains(digit)) {
        return None;
    }
    let value = digits.iter().fold(0u32, |value, digit| value * 8 + u32::from(digit - b'0'));
    Some((u8::try_from(value).ok()?, rest))
}

/// A path that is on a mount, relative to the root of that mount's file system.
pub fn inside(mount: &Mount, path: &Path) -> PathBuf {
    let below = path.strip_prefix(&mount.point).unwrap_or(Path::new(""));
    let root = mount.root.strip_prefix("/").unwrap_or(&mount.root);
    if below.as_os_str().as_bytes().is_empty() { root.to_owned() } else { root.join(below) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_escapes_stay_and_nothing_is_unescaped_twice() {
        assert_eq!(unescape(br"a\134040\9z\04"), Path::new(r"a\040\9z\04"));
    }

    #[test]
    fn the_kernels_list_is_understood() {
        let line = br"36 35 98:0 /mnt1 /my\040mount\134x rw,noatime master:1 shared:7 - ext4 /dev/mapper/vg-lv rw,errors=continue";
        let m = parse(line).unwrap();
        assert_eq!((m.root.to_str(), m.point.to_str()), (Some("/mnt1"), Some(r"/my mount\x")));
        assert_eq!((m.fs_type.as_str(), m.device.to_str()), ("ext4", Some("/dev/mapper/vg-lv")));
        assert_eq!(inside(&m, Path::new(r"/my mount\x/a/b")), Path::new("mnt1/a/b"));
        assert_eq!(inside(&m, Path::new(r"/my mount\x")), Path::new("mnt1"));
        assert_eq!((m.id, m.parent, &*m.number), (36, 35, "98:0"));
        for bad in [&b""[..], b"x 35 98:0 / /x rw - ext4 d", b"36 35 98:0 /", b"36 35 98:0 / /x rw - ext4"] {
            assert_eq!(parse(bad), None);
        }
        assert!(mounts().unwrap().iter().any(|m| m.point == Path::new("/proc")));
    }

    #[test]
    fn the_nearest_mount_shows_a_path() {
        let at = |p: &str, d: &str| {
            let (root, fs_type, number) = ("/".into(), "ext4".into(), d.into());
            Mount { id: 1, parent: 0, number, root, point: p.into(), fs_type, device: d.into() }
        };
        let all = [at("/", "a"), at("/srv", "b"), at("/srv/x", "c"), at("/srv", "d"), at("/srv2", "e")];
        let device = |p: &str| mount_of(&all, Path::new(p)).unwrap().device;
        assert_eq!(device("/etc"), Path::new("a"));
        assert_eq!(device("/srv/y"), Path::new("d"), "the last mount hides what was there");
        assert_eq!(device("/srv/x/z"), Path::new("c"));
        assert_eq!(first_below(&all, Path::new("/srv")), Some("/srv/x".into()));
        assert_eq!(first_below(&all, Path::new("/srv/x")), None);
    }

    #[test]
    fn a_directory_mounted_over_itself_shows_what_lies_there_anyway() {
        let list = br"1 0 8:1 /@ / rw - btrfs /dev/a rw
2 1 8:1 /@/home /home ro - btrfs /dev/a rw
3 2 8:1 /@/home/ann /home/ann rw - btrfs /dev/a rw
4 1 8:1 /@var /var rw - btrfs /dev/a rw
5 1 8:1 /@/tmp/private /tmp rw - btrfs /dev/a rw
6 1 8:2 /@/srv /srv rw - btrfs /dev/b rw
7 1 0:50 / /net rw - nfs4 nas:/export rw";
        let all: Vec<Mount> = list.split(|b| *b == b'\n').filter_map(parse).collect();
        let ids = |f: &dyn Fn(&Mount) -> bool| all.iter().filter(|m| f(m)).map(|m| m.id).collect::<Vec<_>>();
        assert_eq!(ids(&|m| m.repeats(&all)), [2, 3]);
        assert_eq!(ids(&Mount::may_hang), [7]);
    }

    #[test]
    fn inode_numbers_last_except_on_fat_and_through_fuse() {
        let of =
            |kind| parse(format!("36 35 0:52 / /mnt rw - {kind} disk rw").as_bytes()).unwrap().renumbering_device();
        let device = Some(rustix::fs::makedev(0, 52));
        assert_eq!(["ext4", "nfs4", "vfat", "fuse.sshfs"].map(of), [None, None, device, device]);
    }
}
