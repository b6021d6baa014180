//! File calls that old kernels lack, and their fallbacks. Many NAS boxes run Linux 4.4.
//!
//! A call is tried only from the version that introduced it: makers of such boxes have given its number to calls of
//! their own. A newer kernel may lack it too, for example behind a container's filter.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;
use std::sync::OnceLock;

use rustix::fs::{
    AtFlags, CWD, FileType, MemfdFlags, Mode, OFlags, RenameFlags, ResolveFlags, Stat, Statx, StatxAttributes,
    StatxFlags, fstatfs, makedev, memfd_create, open, openat, openat2, renameat, renameat_with, statat, statx,
    unlinkat,
};
use rustix::io::{Errno, Result};
use rustix::path::Arg;

use crate::{crypto, ids};

type Version = (u32, u32);

const RENAMEAT2: Version = (3, 15);
const MEMFD_CREATE: Version = (3, 17);
const STATX: Version = (4, 11);
const OPENAT2: Version = (5, 6);

/// Folders that are in memory on most systems.
const IN_MEMORY: [&str; 3] = ["/dev/shm", "/run", "/tmp"];
const TMPFS: u64 = 0x0102_1994;

/// The first two numbers of a release such as `4.4.302+`.
fn version_of(release: &str) -> Option<Version> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Makes a call if the kernel is new enough for it.
fn since<T>(first: Version, call: impl FnOnce() -> Result<T>) -> Result<T> {
    static RUNNING: OnceLock<Option<Version>> = OnceLock::new();
    match RUNNING.get_or_init(|| version_of(&rustix::system::uname().release().to_string_lossy())) {
        Some(running) if *running < first => Err(Errno::NOSYS),
        _ => call(),
    }
}

/// Seconds since 1970, and nanoseconds.
pub type KernelTime = (i64, u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileStatus {
    /// With the bits of its type.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub dev: u64,
    pub ino: u64,
    pub nlink: u32,
    pub size: u64,
    /// Of 512 bytes.
    pub blocks: u64,
    pub rdev: (u32, u32),
    pub mtime: KernelTime,
    pub ctime: KernelTime,
    /// Empty before Linux 4.11.
    pub attributes: StatxAttributes,
}

impl FileStatus {
    pub fn file_type(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }

    /// Whether `chattr` has locked it against changes, if the kernel reports that.
    pub fn is_locked(&self) -> bool {
        self.attributes.intersects(StatxAttributes::IMMUTABLE | StatxAttributes::APPEND)
    }

    fn of_statx(s: &Statx) -> Self {
        Self {
            mode: s.stx_mode.into(),
            uid: s.stx_uid,
            gid: s.stx_gid,
            dev: makedev(s.stx_dev_major, s.stx_dev_minor),
            ino: s.stx_ino,
            nlink: s.stx_nlink,
            size: s.stx_size,
            blocks: s.stx_blocks,
            rdev: (s.stx_rdev_major, s.stx_rdev_minor),
            mtime: (s.stx_mtime.tv_sec, s.stx_mtime.tv_nsec),
            ctime: (s.stx_ctime.tv_sec, s.stx_ctime.tv_nsec),
            attributes: s.stx_attributes,
        }
    }

    // The types of these fields differ between processors.
    #[allow(clippy::unnecessary_cast)]
    fn of_stat(s: &Stat) -> Self {
        Self {
            mode: s.st_mode,
            uid: s.st_uid,
            gid: s.st_gid,
            dev: s.st_dev,
            ino: s.st_ino,
            nlink: s.st_nlink as u32,
            size: s.st_size as u64,
            blocks: s.st_blocks as u64,
            rdev: (rustix::fs::major(s.st_rdev), rustix::fs::minor(s.st_rdev)),
            mtime: (s.st_mtime as i64, s.st_mtime_nsec as u32),
            ctime: (s.st_ctime as i64, s.st_ctime_nsec as u32),
            attributes: StatxAttributes::empty(),
        }
    }
}

pub fn status(dir: impl AsFd, name: impl Arg + Copy, flags: AtFlags) -> Result<FileStatus> {
    match since(STATX, || statx(&dir, name, flags, StatxFlags::BASIC_STATS)) {
        Ok(s) => Ok(FileStatus::of_statx(&s)),
        Err(Errno::NOSYS) => statat(dir, name, flags - AtFlags::STATX_DONT_SYNC).map(|s| FileStatus::of_stat(&s)),
        Err(e) => Err(e),
    }
}

pub fn status_of(fd: impl AsFd) -> Result<FileStatus> {
    status(fd, c"", AtFlags::EMPTY_PATH)
}

/// Creation time; `None` if the kernel or the disk does not report it.
pub fn birth(path: &Path, flags: AtFlags) -> Option<KernelTime> {
    let s = since(STATX, || statx(CWD, path, flags, StatxFlags::BTIME)).ok()?;
    let is_reported = s.stx_mask & StatxFlags::BTIME.bits() != 0 && s.stx_btime.tv_sec != 0;
    is_reported.then_some((s.stx_btime.tv_sec, s.stx_btime.tv_nsec))
}

fn mount_by_statx(dir: impl AsFd, path: impl Arg, flags: AtFlags) -> Result<Option<u64>> {
    match since(STATX, || statx(dir, path, flags, StatxFlags::MNT_ID)) {
        Ok(s) => Ok((s.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(s.stx_mnt_id)),
        Err(Errno::NOSYS) => Ok(None),
        Err(e) => Err(e),
    }
}

/// Whether `statx` reports a file's mount, as it does since Linux 5.8.
pub fn statx_tells_mounts() -> bool {
    matches!(mount_by_statx(CWD, c"/", AtFlags::empty()), Ok(Some(_)))
}

fn mount_by_proc(fd: impl AsFd) -> Option<u64> {
    let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", fd.as_fd().as_raw_fd())).ok()?;
    info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim().parse().ok()
}

/// The number that the mount of a path has in `/proc/self/mountinfo`; `None` before Linux 3.15.
pub fn mount_id(path: &Path, flags: AtFlags) -> Result<Option<u64>> {
    if let Some(id) = mount_by_statx(CWD, path, flags)? {
        return Ok(Some(id));
    }
    let mut hold = OFlags::PATH | OFlags::CLOEXEC;
    hold.set(OFlags::NOFOLLOW, flags.contains(AtFlags::SYMLINK_NOFOLLOW));
    // Only asking for a directory triggers an automount.
    if !flags.contains(AtFlags::NO_AUTOMOUNT) {
        match open(path, hold | OFlags::DIRECTORY, Mode::empty()) {
            Err(Errno::NOTDIR) => {}
            opened => return opened.map(mount_by_proc),
        }
    }
    open(path, hold, Mode::empty()).map(mount_by_proc)
}

/// Whether something is mounted on a name in `dir`. An old kernel shows that only for another device.
pub fn is_mount_point(dir: impl AsFd, name: &[u8], found: &FileStatus, dir_dev: u64) -> bool {
    let hold = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    // A subvolume has a device of its own too.
    let is_other = || openat(&dir, name, hold, Mode::empty()).is_ok_and(|fd| mount_by_proc(fd) != mount_by_proc(&dir));
    found.attributes.contains(StatxAttributes::MOUNT_ROOT) || (found.dev != dir_dev && is_other())
}

/// `openat2`. Callers have a fallback for `ENOSYS`, which also stands for a container's refusal.
pub fn open_resolving(dir: impl AsFd, path: &[u8], flags: OFlags, mode: Mode, how: ResolveFlags) -> Result<OwnedFd> {
    since(OPENAT2, || openat2(dir, path, flags, mode, how)).map_err(|e| if e == Errno::PERM { Errno::NOSYS } else { e })
}

/// Opens a name in `dir` as a path-only descriptor, unless something is mounted on it. Triggers no automount.
pub fn hold_unmounted(dir: impl AsFd, name: &[u8]) -> Result<OwnedFd> {
    let hold = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match open_resolving(&dir, name, hold, Mode::empty(), ResolveFlags::NO_XDEV) {
        Err(Errno::NOSYS) => {
            let held = openat(&dir, name, hold, Mode::empty())?;
            // The mount itself is not queried: it may hang.
            let mount = mount_by_proc(&held).ok_or(Errno::NOSYS)?;
            if Some(mount) == mount_by_proc(dir) { Ok(held) } else { Err(Errno::XDEV) }
        }
        held => held,
    }
}

/// Renames to an unused name. If the kernel or the disk cannot guarantee that, it checks first.
pub fn rename_free(from: impl AsFd, name: impl Arg + Copy, to: impl AsFd, new: impl Arg + Copy) -> Result<()> {
    match since(RENAMEAT2, || renameat_with(&from, name, &to, new, RenameFlags::NOREPLACE)) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => match statat(&to, new, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => renameat(from, name, to, new),
            Ok(_) => Err(Errno::EXIST),
            Err(e) => Err(e),
        },
        done => done,
    }
}

/// An anonymous in-memory file. `label` shows in `/proc`.
pub fn memory_file(label: &str) -> io::Result<File> {
    match since(MEMFD_CREATE, || memfd_create(label, MemfdFlags::CLOEXEC)) {
        Err(Errno::NOSYS) => IN_MEMORY.iter().find_map(|dir| nameless_in_memory(dir, label)).ok_or_else(|| {
            io::Error::other(t!("this kernel cannot create in-memory files: mount a world-writable tmpfs on /dev/shm"))
        }),
        made => Ok(made?.into()),
    }
}

fn nameless_in_memory(dir: &str, label: &str) -> Option<File> {
    let dir = open(dir, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).ok()?;
    if fstatfs(&dir).ok()?.f_type as u64 != TMPFS {
        return None;
    }
    let mut random = [0; 12];
    crypto::fill_random(&mut random);
    let name = format!("zoneward-{label}-{}", ids::hex(&random));
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let file = openat(&dir, &name, flags, Mode::RUSR | Mode::WUSR).ok()?;
    unlinkat(&dir, &name, AtFlags::empty()).ok()?;
    Some(file.into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_call_is_not_made_before_the_version_that_brought_it() {
        let all = ["4.4.302+", "3.10.108", "6.1-rc1", "5.10.0-28-amd64", "odd"].map(version_of);
        assert_eq!(all, [Some((4, 4)), Some((3, 10)), Some((6, 1)), Some((5, 10)), None]);
        assert_eq!((since((999, 0), || Ok(1)), since((2, 6), || Ok(1))), (Err(Errno::NOSYS), Ok(1)));
    }

    #[test]
    fn the_old_calls_tell_what_the_new_ones_do() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, [1; 5000]).unwrap();
        for path in [&*file, dir.path(), Path::new("/dev/null")] {
            let new = status(CWD, path, AtFlags::empty()).unwrap();
            let old = FileStatus::of_stat(&rustix::fs::stat(path).unwrap());
            assert_eq!(old, FileStatus { attributes: StatxAttributes::empty(), ..new }, "{path:?}");
            let held = open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).unwrap();
            assert_eq!(mount_by_proc(held), mount_id(path, AtFlags::empty()).unwrap());
        }
    }

    #[test]
    fn a_file_in_memory_has_no_name_and_lies_on_no_disk() {
        let made = nameless_in_memory("/dev/shm", "test").unwrap().metadata().unwrap();
        assert_eq!((made.nlink(), made.mode() & 0o777), (0, 0o600));
        let sources = env!("CARGO_MANIFEST_DIR");
        let on_disk = rustix::fs::statfs(sources).unwrap().f_type as u64 != TMPFS;
        assert!(!on_disk || nameless_in_memory(sources, "test").is_none());
    }
}
