//! An entry that the scan saw is opened later, by another thread, and the tree may have changed by then.
//!
//! So a [`ScannedEntry`] holds the scan's root and a relative path, and is opened beneath that root without following
//! links. Each thread caches the last directory that it opened. Opening must never block on a fifo that took a file's
//! place. A caller that opens a file checks with [`ScannedEntry::is_still`] that it is the one that was scanned.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::fs::{AtFlags, CWD, Mode, OFlags, openat, readlinkat};

use super::{OpenedFile, ScanRoot};
use crate::beneath::{open_beneath, split};
use crate::fsx::{FileCall, gate};
use crate::kernel::{hold_unmounted, status};
use crate::medium::Medium;
use crate::tree::attrs::{self, PartialXattrs};
use crate::tree::entry::{Entry, EntryKind, Meta};
use crate::tree::extents::Extents;

/// The role of a file in an SQLite database that may be in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SqliteRole {
    /// The database itself. Its last commits may be in its log only, so its own size and times prove nothing.
    Database,
    /// Its log. A consistent copy of the database includes the log's changes.
    Log,
}

pub struct ScannedEntry {
    /// Path inside the source.
    pub path: Vec<u8>,
    pub meta: Meta,
    /// Estimated bytes of content outside holes.
    pub data: u64,
    /// The base has an entry with this path.
    pub had_base: bool,
    /// The entry of the last backup, if the new catalog needs no base. It is kept if the file cannot be read.
    pub line: Option<Arc<Entry>>,
    /// The content in the last backup, if the file may be stored as patches.
    pub former: Option<Box<PreviousContent>>,
    /// The entry of the last backup, if the file is unchanged and [lacks its form](Entry::lacks_form). Only the first
    /// bytes are read then, and the stored content is kept.
    pub formless: Option<Arc<Entry>>,
    pub in_use: Option<SqliteRole>,
    /// Bytes of it that a prefetch has brought into the page cache.
    pub(crate) prefetched: u64,
    dev: u64,
    place: Place,
    /// The bytes at the start of `path` that are not on the disk.
    pub(super) added: usize,
}

enum Place {
    Disk(Arc<ScanRoot>),
    /// On another computer, under this path.
    Remote(Vec<u8>),
}

/// The stored content of a file that has changed since.
#[derive(Debug)]
pub struct PreviousContent {
    pub extents: Extents,
    /// The numbers of lost sectors.
    pub gone: Arc<BTreeSet<u32>>,
}

/// The version that a checkpoint keeps of an unreadable entry.
#[derive(Clone, Debug, Default)]
pub struct FallbackEntry {
    /// Bytes of a file that the base does not have either: the checkpoint will hold nothing of it.
    pub lost: Option<u64>,
    /// The base's catalog line, to be written again.
    pub line: Option<Arc<Entry>>,
}

impl std::fmt::Debug for ScannedEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ScannedEntry({:?}, {:?})", String::from_utf8_lossy(&self.path), self.meta.kind)
    }
}

/// How long to wait for another program's file lease. The kernel breaks it after 45 s by default.
const LEASE_MAX: Duration = Duration::from_secs(60);
/// The pause between two attempts to open a leased file.
const LEASE_LOOK: Duration = Duration::from_millis(20);

static ROOTS: AtomicU64 = AtomicU64::new(1);

/// Opens the root of a scan: a directory, or the directory of a single file.
pub(super) fn open_root(path: &Path) -> io::Result<(ScanRoot, Meta, u64)> {
    gate(FileCall::Open)?;
    let found = status(CWD, path, AtFlags::empty())?;
    let meta = attrs::meta_from(&found).ok_or_else(|| io::Error::other(t!("it is a socket")))?;
    let dev = found.dev;
    let data = super::data_of(&found, &meta);
    let refuse_made_up = |fd: OwnedFd| match super::kernel::is_made_up(&fd) {
        Ok(true) => Err(io::Error::other(t!("it is on a virtual kernel file system, which stores no data"))),
        _ => Ok(fd),
    };
    let dir_flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let id = ROOTS.fetch_add(1, Ordering::Relaxed);
    if meta.kind == EntryKind::Dir {
        let fd = refuse_made_up(openat(CWD, path, dir_flags, Mode::empty())?)?;
        return Ok((ScanRoot { fd, file: None, dev, id }, meta, data));
    }
    let name = path.file_name().ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
    let parent = path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let fd = refuse_made_up(openat(CWD, parent, dir_flags, Mode::empty())?)?;
    let file = Some(std::os::unix::ffi::OsStrExt::as_bytes(name).to_vec());
    Ok((ScanRoot { fd, file, dev, id }, meta, data))
}

/// Opens a file without blocking: a fifo that replaced it would block forever.
fn open_now(dir: &OwnedFd, name: &[u8]) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    // A backup should not change the atime, but only the owner of a file may ask for that.
    match openat(dir, name, flags | OFlags::NOATIME, Mode::empty()) {
        Err(rustix::io::Errno::PERM) => Ok(openat(dir, name, flags, Mode::empty())?),
        fd => Ok(fd?),
    }
}

/// The directory that was used last: most entries are beside the one before.
struct LastDir {
    root: u64,
    path: Vec<u8>,
    fd: OwnedFd,
}

thread_local! {
    static LAST_DIR: RefCell<Option<LastDir>> = const { RefCell::new(None) };
}

/// Closes this thread's cached directory, which would keep the disk from being unmounted.
pub(super) fn close_last_dir() {
    LAST_DIR.set(None);
}

impl ScannedEntry {
    pub(super) fn new(root: &Arc<ScanRoot>, path: Vec<u8>, meta: Meta, dev: u64, data: u64) -> Self {
        Self::at(Place::Disk(root.clone()), path, meta, dev, data)
    }

    /// An entry of another computer. It cannot be opened: its kind of source fetches it from `remote_path`.
    pub fn remote(path: Vec<u8>, remote_path: Vec<u8>, meta: Meta) -> Self {
        Self::at(Place::Remote(remote_path), path, meta, 0, meta.size)
    }

    fn at(place: Place, path: Vec<u8>, meta: Meta, dev: u64, data: u64) -> Self {
        Self {
            path,
            meta,
            data,
            had_base: false,
            line: None,
            former: None,
            formless: None,
            in_use: None,
            prefetched: 0,
            dev,
            place,
            added: 0,
        }
    }

    pub fn remote_path(&self) -> Option<&[u8]> {
        if let Place::Remote(path) = &self.place { Some(path) } else { None }
    }

    /// Device and inode, which are equal for hard links of one file.
    pub fn file_key(&self) -> (u64, u64) {
        (self.dev, self.meta.ino)
    }

    /// Runs `f` with the directory that holds the entry, and its name there.
    pub(super) fn with_dir<T>(&self, f: impl FnOnce(&OwnedFd, &[u8]) -> io::Result<T>) -> io::Result<T> {
        let Place::Disk(root) = &self.place else { return Err(io::ErrorKind::Unsupported.into()) };
        if let Some(name) = &root.file {
            return f(&root.fd, name);
        }
        let path = &self.path[self.added..];
        if path.is_empty() {
            return f(&root.fd, b".");
        }
        let (dir, name) = split(path);
        LAST_DIR.with_borrow_mut(|last| {
            let is_cached = matches!(&*last, Some(cached) if cached.root == root.id && cached.path == dir);
            if !is_cached {
                let flags = OFlags::PATH | OFlags::DIRECTORY;
                let fd = open_beneath(root.fd.as_fd(), dir, flags, Mode::empty())?;
                *last = Some(LastDir { root: root.id, path: dir.to_vec(), fd });
            }
            match last {
                Some(cached) => f(&cached.fd, name),
                None => Err(io::Error::from(io::ErrorKind::NotFound)),
            }
        })
    }

    /// Opens a regular file for reading. Another file may have replaced it: see [`Self::is_still`].
    pub fn open(&self) -> io::Result<OpenedFile> {
        gate(FileCall::Open)?;
        let begun = Instant::now();
        loop {
            match self.with_dir(open_now) {
                // Another program has a lease on it, as a file server does for its clients. The attempt has asked that
                // program to release it.
                Err(e) if e.kind() == io::ErrorKind::WouldBlock && begun.elapsed() < LEASE_MAX => {
                    std::thread::sleep(LEASE_LOOK);
                }
                fd => return Ok(OpenedFile::new(File::from(fd?), self.file_key())),
            }
        }
    }

    /// Like [`Self::open`], without waiting for another program's lease.
    pub(crate) fn open_at_once(&self) -> io::Result<OpenedFile> {
        Ok(OpenedFile::new(self.with_dir(open_now)?.into(), self.file_key()))
    }

    /// The storage below the entry's directory.
    pub(crate) fn medium(&self) -> io::Result<Medium> {
        self.with_dir(|dir, _| Ok(Medium::of(dir)))
    }

    /// Opens a directory for reading. A mount point is left alone, because the scan may have no need to enter it.
    pub fn open_dir(&self) -> Option<OwnedFd> {
        if self.meta.kind != EntryKind::Dir {
            return None;
        }
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let open = |dir: &OwnedFd, name: &[u8]| {
            // A path-only descriptor triggers no automount, and neither does "." below it.
            Ok(openat(hold_unmounted(dir, name)?, c".", flags, Mode::empty())?)
        };
        self.with_dir(open).ok()
    }

    /// A clone (reflink) of an opened file, with the metadata of its content. `None` if cloning fails. Writes wait for
    /// the kernel to finish the clone, so it shows one point in time however often the file changes.
    pub fn image(&self, file: &File) -> Option<(File, Meta)> {
        let before = attrs::meta_of(file).ok()?;
        let clone = self.with_dir(|dir, _| crate::system::reflink::clone_in(dir, file)).ok()?;
        let after = attrs::meta_of(file).ok()?;
        if before.has_size_and_times_of(&after) {
            return Some((clone, after));
        }
        // The times may be those of a later write. The inode 0 makes the next backup read the file again.
        let size = attrs::meta_of(&clone).ok()?.size;
        Some((clone, Meta { size, ino: 0, ..after }))
    }

    /// Whether an opened file may be stored for this entry. Editors replace a file by a new inode, which is fine. With
    /// hard links it is not, because the scan has grouped the names by their inode.
    pub fn is_still(&self, now: &Meta) -> bool {
        let is_same_inode = now.ino == self.meta.ino;
        let has_hard_links = now.nlink != 1 || self.meta.nlink != 1;
        now.kind == self.meta.kind && (is_same_inode || !has_hard_links)
    }

    /// The number of bytes that a backup reads of it.
    pub fn len_to_read(&self) -> u64 {
        match (&self.formless, &self.place) {
            (None, _) => self.meta.size,
            (Some(_), Place::Disk(_)) => self.meta.size.min(crate::ransomware::content_profile::BEGINNING_LEN),
            (Some(_), Place::Remote(_)) => self.meta.size.min(crate::ransomware::content_profile::HEAD_LEN as u64),
        }
    }

    /// The version that the checkpoint keeps if this entry cannot be read.
    pub fn fallback(&self) -> FallbackEntry {
        // A log was not counted: it goes with its database.
        let counted = self.meta.kind == EntryKind::File && self.in_use != Some(SqliteRole::Log);
        let lost = if counted && !self.had_base { Some(self.meta.size) } else { None };
        FallbackEntry { lost, line: self.line.clone() }
    }

    pub fn read_link(&self) -> io::Result<Vec<u8>> {
        gate(FileCall::Read)?;
        self.with_dir(|dir, name| Ok(readlinkat(dir, name, Vec::new())?.into_bytes()))
    }

    /// Extended attributes of something that is not a regular file.
    pub fn xattrs(&self) -> io::Result<PartialXattrs> {
        gate(FileCall::Open)?;
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = self.with_dir(|dir, name| Ok(openat(dir, name, flags, Mode::empty())?))?;
        Ok(attrs::told_xattrs_of_path(fd))
    }
}
