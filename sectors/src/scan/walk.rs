//! Scans a source. It may have millions of entries on a slow disk, and the comparison with the catalog needs them in
//! path order and in bounded memory.
//!
//! Threads list directories and stat their names in batches, ahead of the consumer. The consumer takes the results in
//! order. It runs a job itself if no thread has started it, so it never waits for a thread that waits for it.
//!
//! The scan follows no symbolic link below its root. A path that it cannot examine comes as [`WalkItem::Problem`], so
//! that nobody takes it for deleted.

mod jobs;
mod kernel;
mod names;
mod posix_locks;
mod scanned_entry;
mod scope;
mod sqlite_files;

use std::collections::HashSet;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use jobs::{DirJob, ScanPool};
use sqlite_files::DirDatabases;
use zoneward_base::message::{Text, messages};

use crate::limits::WHOLE_PATH_LEN_MAX;
use crate::tree::entry::{EntryKind, Meta};
pub use jobs::{held_back_at, mark_of};
pub use kernel::OWN_MOUNTS;
pub use names::NameSpill;
pub use posix_locks::{FileClaim, OpenedFile};
pub use scanned_entry::{FallbackEntry, PreviousContent, ScannedEntry, SqliteRole};
pub use scope::{PathSelection, ScanScope, database_of};

/// Which entries are left out: path inside the source, and whether it is a directory.
pub type ExcludeFilter = Arc<dyn Fn(&[u8], bool) -> bool + Send + Sync>;

#[derive(Clone)]
pub struct WalkOptions {
    /// Threads besides the consumer's own.
    pub threads: usize,
    pub one_file_system: bool,
    pub excludes: Option<ExcludeFilter>,
    /// Directories marked by `CACHEDIR.TAG` keep only that file.
    pub skip_caches: bool,
    /// Mount points that may hang, as paths inside the root. An excluded one is never touched.
    pub silent: Arc<HashSet<Vec<u8>>>,
    /// Detect SQLite databases in use, and their logs. Off if all files are from one point in time, as in a snapshot.
    pub databases: bool,
}

impl WalkOptions {
    fn is_excluded(&self, path: &[u8], is_dir: bool) -> bool {
        match &self.excludes {
            Some(excludes) => excludes(path, is_dir),
            None => false,
        }
    }
}

impl std::fmt::Debug for WalkOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WalkOptions").field("threads", &self.threads).finish_non_exhaustive()
    }
}

/// The action named in a warning when a scan cannot even stat an entry.
pub const LOOK_AT: &str = "look at";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipReason {
    Excluded,
    /// It belongs to a source that is write-only, or restricted to fewer targets.
    Restricted,
    Socket,
    OtherFileSystem,
    /// A virtual file system of the kernel: `/proc`, `/sys` and the like.
    Kernel,
    Cache,
    /// SQLite's sidecar of a database that is complete without it.
    Database,
    /// The content of any zone's state directory.
    Own,
}

/// One result of a scan. Results come in path order.
#[derive(Debug)]
pub enum WalkItem {
    Entry(ScannedEntry),
    /// The entry or its children could not be examined.
    Problem {
        path: Vec<u8>,
        what: &'static str,
        error: io::Error,
        vanished: bool,
    },
    Skipped {
        path: Vec<u8>,
        why: SkipReason,
    },
}

impl WalkItem {
    /// The result as if its scan's root were at `top` in a larger tree.
    pub fn below(mut self, top: &[u8]) -> Self {
        let (Self::Entry(ScannedEntry { path, .. }) | Self::Problem { path, .. } | Self::Skipped { path, .. }) =
            &mut self;
        let prefix = [top, if path.is_empty() { b"" } else { b"/" }].concat();
        path.splice(..0, prefix.iter().copied());
        if let Self::Entry(seen) = &mut self {
            seen.added += prefix.len();
        }
        self
    }
}

#[messages]
#[derive(Debug, thiserror::Error)]
#[error("cannot {what} {path}")]
pub struct WalkError {
    pub what: &'static str,
    pub path: PathBuf,
    #[source]
    pub source: io::Error,
}

pub(crate) struct ScanRoot {
    /// The root itself, or for a single file the directory it is in.
    pub fd: OwnedFd,
    /// A single file's name.
    pub file: Option<Vec<u8>>,
    pub dev: u64,
    pub id: u64,
}

/// A directory that the consumer has entered and not finished.
struct OpenLevel {
    dir: Arc<DirJob>,
    next_batch: usize,
    batch: std::vec::IntoIter<(Vec<u8>, NameStat)>,
    path: Vec<u8>,
    id: (u64, u64),
    beside: DirDatabases,
}

/// Estimates a file's bytes outside holes. A file of which less than a quarter is allocated counts as sparse. A smaller
/// difference may come from a compressing file system.
pub(crate) fn data_of(status: &crate::kernel::FileStatus, meta: &Meta) -> u64 {
    let allocated = status.blocks.saturating_mul(512);
    if allocated < meta.size / 4 { allocated } else { meta.size }
}

pub(crate) enum NameStat {
    Known {
        meta: Meta,
        dev: u64,
        child: Option<Arc<DirJob>>,
        data: u64,
    },
    /// The mount point of a virtual file system of the kernel.
    Kernel {
        meta: Meta,
        dev: u64,
    },
    Socket,
    /// It is excluded, and got no `stat`.
    Excluded,
    Failed(io::Error),
}

pub struct Walk {
    root: Arc<ScanRoot>,
    options: WalkOptions,
    pool: Arc<ScanPool>,
    threads: Vec<JoinHandle<()>>,
    levels: Vec<OpenLevel>,
    /// The root's metadata, device and bytes of data, until its entry is returned.
    first: Option<(Meta, u64, u64)>,
    /// A problem or skip that is returned right after the entry it belongs to.
    pending: Option<WalkItem>,
}

impl std::fmt::Debug for Walk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Walk(depth {})", self.levels.len())
    }
}

impl Walk {
    /// Begins to scan a directory, or a single file. The names of each directory are sorted in memory.
    pub fn start(root: &Path, options: WalkOptions) -> Result<Self, WalkError> {
        Self::start_with(root, options, None)
    }

    /// Begins a scan. With `spill`, its memory does not depend on the size of a directory.
    pub fn start_with(root: &Path, options: WalkOptions, spill: Option<NameSpill>) -> Result<Self, WalkError> {
        Self::start_in(root, options, spill, None)
    }

    /// With `only`, the scan gives those results of a whole scan whose paths are selected.
    pub fn start_in(
        root: &Path,
        options: WalkOptions,
        spill: Option<NameSpill>,
        only: Option<Arc<PathSelection>>,
    ) -> Result<Self, WalkError> {
        let fail = |what| {
            let path = root.to_owned();
            move |source| WalkError { what, path, source }
        };
        let (root_handle, meta, data) = scanned_entry::open_root(root).map_err(fail("open"))?;
        let dev = root_handle.dev;
        let root_handle = Arc::new(root_handle);
        let pool = Arc::new(ScanPool::new(root_handle.clone(), options.clone(), spill, only));
        let mut threads = Vec::new();
        if meta.kind == EntryKind::Dir {
            for i in 0..options.threads {
                let pool = pool.clone();
                let builder = std::thread::Builder::new().name(format!("scan-{i}"));
                let spawned = builder.spawn(crate::system::priority::worker(move || pool.work()));
                threads.push(spawned.map_err(fail("start a thread for"))?);
            }
        }
        let first = Some((meta, dev, data));
        Ok(Self { root: root_handle, options, pool, threads, levels: Vec::new(), first, pending: None })
    }

    /// Enters a directory. If it must not or cannot be entered, the reason becomes the pending result.
    fn descend(&mut self, path: &[u8], meta: &Meta, dev: u64, child: Arc<DirJob>) {
        if self.options.one_file_system && dev != self.root.dev {
            self.pending = Some(WalkItem::Skipped { path: path.to_vec(), why: SkipReason::OtherFileSystem });
            return;
        }
        let id = (dev, meta.ino);
        let problem = |what, text: &Text| {
            Some(WalkItem::Problem {
                path: path.to_vec(),
                what,
                error: io::Error::other(text.to_owned()),
                vanished: false,
            })
        };
        if self.levels.iter().any(|level| level.id == id) {
            self.pending = problem("enter", &t!("it contains itself: a directory loop"));
            return;
        }
        if path.len() > WHOLE_PATH_LEN_MAX {
            self.pending = problem("enter", &t!("its path is longer than {WHOLE_PATH_LEN_MAX} bytes"));
            return;
        }
        if let Err(error) = self.pool.list(&child) {
            let vanished = error.kind() == io::ErrorKind::NotFound;
            self.pending = Some(WalkItem::Problem { path: path.to_vec(), what: "list", error, vanished });
            return;
        }
        self.pending = child.held_back().map(|why| WalkItem::Skipped { path: path.to_vec(), why });
        let batch = Vec::new().into_iter();
        let beside = DirDatabases::new(child.take_owners());
        self.levels.push(OpenLevel { dir: child, next_batch: 0, batch, path: path.to_vec(), id, beside });
    }

    fn begin(&mut self) -> Option<WalkItem> {
        let (meta, dev, data) = self.first.take()?;
        if meta.kind == EntryKind::Dir {
            let job = DirJob::new(Vec::new());
            self.descend(b"", &meta, dev, job);
        }
        let mut seen = ScannedEntry::new(&self.root, Vec::new(), meta, dev, data);
        if self.options.databases && seen.is_database() {
            seen.detect_sqlite_log();
        }
        Some(WalkItem::Entry(seen))
    }

    /// The next name of the innermost directory; `None` if that is done.
    fn next_name(&mut self) -> Option<io::Result<(Vec<u8>, NameStat)>> {
        let level = self.levels.last_mut()?;
        loop {
            if let Some(next) = level.batch.next() {
                return Some(Ok(next));
            }
            match self.pool.batch(&level.dir, level.next_batch)? {
                Ok(names) => level.batch = names.into_iter(),
                Err(e) => return Some(Err(e)),
            }
            level.next_batch += 1;
        }
    }

    /// The result for one name of the innermost directory. A directory is entered.
    fn visit(&mut self, path: Vec<u8>, stat: NameStat) -> WalkItem {
        let is_excluded = match &stat {
            NameStat::Failed(_) | NameStat::Excluded => false,
            NameStat::Socket => self.options.is_excluded(&path, false),
            NameStat::Kernel { .. } => self.options.is_excluded(&path, true),
            NameStat::Known { meta, .. } => self.options.is_excluded(&path, meta.kind == EntryKind::Dir),
        };
        if is_excluded {
            return WalkItem::Skipped { path, why: SkipReason::Excluded };
        }
        match stat {
            NameStat::Failed(error) => {
                let vanished = error.kind() == io::ErrorKind::NotFound;
                WalkItem::Problem { path, what: LOOK_AT, error, vanished }
            }
            NameStat::Excluded => WalkItem::Skipped { path, why: SkipReason::Excluded },
            NameStat::Socket => WalkItem::Skipped { path, why: SkipReason::Socket },
            NameStat::Kernel { meta, dev } => {
                self.pending = Some(WalkItem::Skipped { path: path.clone(), why: SkipReason::Kernel });
                WalkItem::Entry(ScannedEntry::new(&self.root, path, meta, dev, 0))
            }
            NameStat::Known { meta, dev, child, data } => {
                if let Some(child) = child {
                    self.descend(&path, &meta, dev, child);
                }
                let mut seen = ScannedEntry::new(&self.root, path, meta, dev, data);
                if meta.kind != EntryKind::Dir
                    && let Some(level) = self.levels.last_mut()
                    && level.beside.is_needless(&mut seen)
                {
                    return WalkItem::Skipped { path: seen.path, why: SkipReason::Database };
                }
                WalkItem::Entry(seen)
            }
        }
    }
}

impl Iterator for Walk {
    type Item = WalkItem;

    fn next(&mut self) -> Option<WalkItem> {
        if let Some(pending) = self.pending.take() {
            return Some(pending);
        }
        if self.first.is_some() {
            return self.begin();
        }
        loop {
            let (name, stat) = match self.next_name() {
                Some(Ok(next)) => next,
                // The remaining names are unknown, and must not count as deleted.
                Some(Err(error)) => {
                    return Some(WalkItem::Problem {
                        path: self.levels.pop()?.path,
                        what: "list",
                        error,
                        vanished: false,
                    });
                }
                None => {
                    self.levels.pop()?;
                    continue;
                }
            };
            let top = &self.levels.last()?.path;
            let path = if top.is_empty() { name } else { [top, &b"/"[..], &name].concat() };
            return Some(self.visit(path, stat));
        }
    }
}

impl Drop for Walk {
    fn drop(&mut self) {
        self.pool.stop();
        scanned_entry::close_last_dir();
        for thread in self.threads.drain(..) {
            // A scanning thread that panicked left its jobs to the consumer.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests;
