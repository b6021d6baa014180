//! The work queue of a scan. One thread would spend most of its time waiting for the disk or the share, so several list
//! directories and stat names ahead of the consumer.
//!
//! There are two kinds of job: listing a directory, and a `stat` for each name of a batch. Threads prefer the jobs that
//! the consumer needs first. Any thread may try any job: a state under the directory's mutex makes sure that it runs
//! once. The threads pause when they are too far ahead, which bounds memory. A mount point may hang, so an excluded
//! directory is never opened.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::fs::{AtFlags, Mode, OFlags, RawDir};
use zoneward_base::message::Text;

use super::names::{NameBatch, NameSorter, NameSpill};
use super::{NameStat, PathSelection, ScanRoot, SkipReason, WalkOptions, data_of, kernel};
use crate::beneath::open_beneath;
use crate::fsx::{FileCall, gate};
use crate::kernel::status;
use crate::scan::database_files;
use crate::scan::state_dirs::{KEYS, MARKS, has_keys};
use crate::tree::attrs::meta_from;
use crate::tree::entry::EntryKind;

/// Threads list no further directory while this many names wait for the consumer (up to 200 bytes each).
const AHEAD_MAX: usize = 64 << 10;
/// Batches of the consumer's directory that threads stat ahead of it.
const BATCHES_AHEAD: usize = 4;
const CACHE_TAG: &[u8] = b"CACHEDIR.TAG";
const ALL_MARKS: [&[u8]; 4] = [MARKS[0], MARKS[1], KEYS, CACHE_TAG];
/// A scan of a selection stops listing after so many names, and looks the selected ones up instead. A listing is
/// better: it tells `a` from `A` on every file system.
const LISTED_MAX: usize = 4096;

/// Some names of a directory, each with the result of its `stat`.
type Batch = io::Result<Vec<(Vec<u8>, NameStat)>>;

enum BatchState {
    Todo(NameBatch),
    Busy,
    Done(Batch),
    Taken,
}

#[derive(Default)]
enum ListState {
    #[default]
    Todo,
    Busy,
    Done,
    Failed(Option<io::Error>),
}

#[derive(Default)]
struct Inner {
    list: ListState,
    /// The number of names that it adds to [`Jobs::ahead`].
    names: usize,
    batches: Vec<BatchState>,
    /// The names of possible databases, derived from the names of SQLite's logs. They are sorted.
    owners: Vec<Vec<u8>>,
    /// Why the directory's content is skipped, if it is.
    held_back: Option<SkipReason>,
}

pub(crate) struct DirJob {
    path: Vec<u8>,
    inner: Mutex<Inner>,
    changed: Condvar,
}

impl DirJob {
    pub fn new(path: Vec<u8>) -> Arc<Self> {
        Arc::new(Self { path, inner: Mutex::default(), changed: Condvar::new() })
    }

    /// A key that sorts in the order of the scan.
    fn order(&self) -> Vec<u8> {
        self.path.iter().map(|b| if *b == b'/' { 0 } else { *b }).collect()
    }

    /// Why the content of a listed directory is skipped. Of a cache only its tag is kept, and of a state directory
    /// nothing.
    pub fn held_back(&self) -> Option<SkipReason> {
        self.lock().held_back
    }

    /// Takes the sorted names of possible databases in use, once the directory is listed.
    pub fn take_owners(&self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.lock().owners)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    fn wait<'a>(&self, mut guard: MutexGuard<'a, Inner>) -> MutexGuard<'a, Inner> {
        self.changed.wait(&mut guard);
        guard
    }
}

/// Work that nobody has begun, in the order in which the consumer needs it.
#[derive(Default)]
struct Jobs {
    lists: BTreeMap<Vec<u8>, Arc<DirJob>>,
    batches: Vec<(Arc<DirJob>, usize)>,
    /// Names in directories that are listed and that the consumer has not entered.
    ahead: usize,
    /// Threads that wait for work.
    idle: usize,
    stopped: bool,
}

/// The job queue, and the state that all threads of a scan share.
pub(super) struct ScanPool {
    root: Arc<ScanRoot>,
    options: WalkOptions,
    spill: Option<NameSpill>,
    only: Option<Arc<PathSelection>>,
    kernel: kernel::VirtualDevices,
    jobs: Mutex<Jobs>,
    more: Condvar,
}

impl ScanPool {
    pub fn new(
        root: Arc<ScanRoot>,
        options: WalkOptions,
        spill: Option<NameSpill>,
        only: Option<Arc<PathSelection>>,
    ) -> Self {
        Self {
            root,
            options,
            spill,
            only,
            kernel: kernel::VirtualDevices::default(),
            jobs: Mutex::default(),
            more: Condvar::new(),
        }
    }

    /// Changes the jobs, and wakes the threads if they can go on.
    fn change(&self, change: impl FnOnce(&mut Jobs)) {
        let mut jobs = self.jobs.lock();
        change(&mut jobs);
        let may_list = jobs.ahead < AHEAD_MAX && !jobs.lists.is_empty();
        let has_work = may_list || !jobs.batches.is_empty();
        if jobs.idle > 0 && (has_work || jobs.stopped) {
            drop(jobs);
            self.more.notify_all();
        }
    }

    pub fn stop(&self) {
        self.change(|jobs| jobs.stopped = true);
    }

    /// Jobs and names that wait.
    #[cfg(test)]
    pub fn waiting(&self) -> usize {
        let jobs = self.jobs.lock();
        jobs.lists.len() + jobs.batches.len() + jobs.ahead
    }

    /// The loop of a scanning thread. Batches go first, because the consumer is in their directory.
    pub fn work(&self) {
        let mut jobs = self.jobs.lock();
        while !jobs.stopped {
            if !jobs.batches.is_empty() {
                let (dir, i) = jobs.batches.remove(0);
                drop(jobs);
                self.stat(&dir, i, None);
            } else if jobs.ahead < AHEAD_MAX
                && let Some((_, dir)) = jobs.lists.pop_first()
            {
                drop(jobs);
                self.list_if_todo(&dir);
            } else {
                jobs.idle += 1;
                self.more.wait(&mut jobs);
                jobs.idle -= 1;
                continue;
            }
            jobs = self.jobs.lock();
        }
    }

    /// Lists a directory, or waits for the thread that does.
    pub fn list(&self, dir: &Arc<DirJob>) -> io::Result<()> {
        self.jobs.lock().lists.remove(&dir.order());
        self.list_if_todo(dir);
        let mut inner = dir.lock();
        loop {
            match &mut inner.list {
                ListState::Done => break,
                ListState::Failed(e) => {
                    return Err(e.take().unwrap_or_else(|| io::Error::other(t!("it could not be listed before"))));
                }
                ListState::Todo | ListState::Busy => inner = dir.wait(inner),
            }
        }
        self.change(|jobs| jobs.ahead -= std::mem::take(&mut inner.names));
        Ok(())
    }

    /// Lists a directory and stats its first batch, unless another thread has begun to.
    fn list_if_todo(&self, dir: &Arc<DirJob>) {
        let mut inner = dir.lock();
        if !matches!(inner.list, ListState::Todo) {
            return;
        }
        inner.list = ListState::Busy;
        drop(inner);
        let (fd, listed) = match self.read_names(&dir.path) {
            Ok((fd, listed)) => (Some(fd), listed),
            Err(e) => (None, Inner { list: ListState::Failed(Some(e)), ..Inner::default() }),
        };
        self.jobs.lock().ahead += listed.names;
        *dir.lock() = listed;
        dir.changed.notify_all();
        self.stat(dir, 0, fd);
    }

    fn open(&self, path: &[u8]) -> io::Result<OwnedFd> {
        gate(FileCall::Open)?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NONBLOCK;
        open_beneath(self.root.fd.as_fd(), path, flags, Mode::empty())
    }

    fn read_names(&self, path: &[u8]) -> io::Result<(OwnedFd, Inner)> {
        let fd = self.open(path)?;
        gate(FileCall::List)?;
        let mut listed = Inner { list: ListState::Done, ..Inner::default() };
        let mut sorter = NameSorter::new(self.spill.as_ref());
        let mut marks = Vec::new();
        let only = self.only.as_ref().and_then(|only| only.names_in(path));
        let is_selected = |name: &[u8]| match &only {
            Some(only) => only.binary_search(&name).is_ok(),
            None => true,
        };
        let mut take = |name: &[u8]| {
            if let Some(mark) = ALL_MARKS.into_iter().find(|mark| *mark == name) {
                marks.push(mark);
            }
            if name == b"." || name == b".." || !is_selected(name) {
                return Ok(());
            }
            listed.names += 1;
            if self.options.databases
                && let Some((owner, _)) = database_files::owner(name)
            {
                listed.owners.push(owner.to_vec());
            }
            sorter.push(name)
        };
        let mut buf = Vec::with_capacity(64 << 10);
        let mut raw = RawDir::new(&fd, buf.spare_capacity_mut());
        let mut count = 0;
        while let Some(entry) = raw.next() {
            take(entry?.file_name().to_bytes())?;
            count += 1;
            // The sorter drops duplicate names.
            if let Some(only) = &only
                && count > LISTED_MAX
                && is_there(&fd, b".") == Some(true)
            {
                for name in only.iter().copied().chain(ALL_MARKS) {
                    if is_there(&fd, name) != Some(false) {
                        take(name)?;
                    }
                }
                break;
            }
        }
        listed.owners.sort_unstable();
        let held_back = held_back(&fd, self.options.skip_caches, |wanted| marks.contains(&wanted));
        let names = match held_back {
            Some(SkipReason::Cache) if is_selected(CACHE_TAG) => vec![NameBatch::Memory([CACHE_TAG, b"\0"].concat())],
            Some(_) => Vec::new(),
            None => sorter.finish()?,
        };
        Ok((fd, Inner { held_back, batches: names.into_iter().map(BatchState::Todo).collect(), ..listed }))
    }

    /// Batch `i` of a listed directory; `None` past the last. It waits if another thread is at that batch.
    pub fn batch(&self, dir: &Arc<DirJob>, i: usize) -> Option<Batch> {
        let total = dir.lock().batches.len();
        if i >= total {
            return None;
        }
        if total > 1 {
            self.change(|jobs| jobs.batches = (i + 1..total).take(BATCHES_AHEAD).map(|k| (dir.clone(), k)).collect());
        }
        self.stat(dir, i, None);
        let mut inner = dir.lock();
        loop {
            match std::mem::replace(&mut inner.batches[i], BatchState::Taken) {
                BatchState::Done(batch) => return Some(batch),
                other => inner.batches[i] = other,
            }
            inner = dir.wait(inner);
        }
    }

    /// Stats the names of a batch, unless another thread has begun to. The result waits in the directory's job.
    fn stat(&self, dir: &Arc<DirJob>, i: usize, fd: Option<OwnedFd>) {
        let mut inner = dir.lock();
        let Some(state @ BatchState::Todo(_)) = inner.batches.get_mut(i) else { return };
        let BatchState::Todo(names) = std::mem::replace(state, BatchState::Busy) else { return };
        drop(inner);
        let fd = match fd {
            Some(fd) => Ok(fd),
            None => self.open(&dir.path),
        };
        let mut children = Vec::new();
        let look = |name: Vec<u8>| {
            let stat = match &fd {
                Ok(fd) => self.stat_name(fd, &dir.path, &name, &mut children),
                Err(e) => NameStat::Failed(io::Error::new(e.kind(), Text::of(e))),
            };
            (name, stat)
        };
        let batch = names.read().map(|names| names.into_iter().map(look).collect());
        self.change(|jobs| jobs.lists.extend(children.into_iter().map(|child| (child.order(), child))));
        dir.lock().batches[i] = BatchState::Done(batch);
        dir.changed.notify_all();
    }

    /// Stats one name of the directory `top`. A subdirectory that threads may list ahead is added to `children`.
    fn stat_name(&self, fd: &OwnedFd, top: &[u8], name: &[u8], children: &mut Vec<Arc<DirJob>>) -> NameStat {
        // A `stat` alone must not trigger an automount.
        let mut flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT;
        if !self.options.silent.is_empty() {
            let path = below(top, name);
            if self.options.silent.contains(&path) {
                if self.options.is_excluded(&path, true) {
                    return NameStat::Excluded;
                }
                // Cached attributes are enough for a mount point that the scan will not enter.
                flags.set(AtFlags::STATX_DONT_SYNC, self.options.one_file_system);
            }
        }
        let look = |flags| gate(FileCall::Stat).and_then(|()| Ok(status(fd, name, flags)?));
        let mut found = match look(flags) {
            Ok(found) => found,
            Err(e) => return NameStat::Failed(e),
        };
        let Some(mut meta) = meta_from(&found) else { return NameStat::Socket };
        let mut child = None;
        if meta.kind == EntryKind::Dir {
            let path = below(top, name);
            let is_on_other_device = found.dev != self.root.dev;
            let is_out_of_bounds = is_on_other_device && self.options.one_file_system;
            let will_enter = !is_out_of_bounds && !self.options.is_excluded(&path, true);
            // An excluded path is not touched: it may be a mount that hangs.
            if will_enter && is_on_other_device {
                if self.kernel.is_made_up(found.dev, fd, name) {
                    return NameStat::Kernel { meta, dev: found.dev };
                }
                // An automount that the walk will enter is mounted by now.
                if let Ok(mounted) = look(AtFlags::SYMLINK_NOFOLLOW)
                    && let Some(mounted_meta) = meta_from(&mounted)
                {
                    found = mounted;
                    meta = mounted_meta;
                }
            }
            let job = DirJob::new(path);
            if will_enter {
                children.push(job.clone());
            }
            child = Some(job);
        }
        NameStat::Known { meta, dev: found.dev, child, data: data_of(&found, &meta) }
    }
}

fn below(top: &[u8], name: &[u8]) -> Vec<u8> {
    if top.is_empty() { name.to_vec() } else { [top, b"/", name].concat() }
}

/// Whether a directory has this name; `None` if unknown.
fn is_there(dir: &OwnedFd, name: &[u8]) -> Option<bool> {
    match status(dir, name, AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT | AtFlags::STATX_DONT_SYNC) {
        Ok(_) => Some(true),
        Err(rustix::io::Errno::NOENT | rustix::io::Errno::NAMETOOLONG) => Some(false),
        Err(_) => None,
    }
}

fn held_back(dir: &OwnedFd, skip_caches: bool, holds: impl Fn(&[u8]) -> bool) -> Option<SkipReason> {
    if has_keys(&holds) {
        return Some(SkipReason::Own);
    }
    if skip_caches && holds(CACHE_TAG) && has_tag(dir) {
        return Some(SkipReason::Cache);
    }
    None
}

/// Why a scan skips the content of a directory, if it does.
pub fn held_back_at(dir: &OwnedFd, skip_caches: bool) -> Option<SkipReason> {
    held_back(dir, skip_caches, |name| is_there(dir, name) == Some(true))
}

/// The reason why an entry of this name may make a scan skip its siblings.
pub fn mark_of(name: &[u8]) -> Option<SkipReason> {
    if name == CACHE_TAG {
        Some(SkipReason::Cache)
    } else if ALL_MARKS.contains(&name) {
        Some(SkipReason::Own)
    } else {
        None
    }
}

/// Whether the directory's `CACHEDIR.TAG` begins as the convention says.
fn has_tag(dir: &OwnedFd) -> bool {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let Ok(fd) = rustix::fs::openat(dir, CACHE_TAG, flags, Mode::empty()) else { return false };
    let mut head = [0u8; 64];
    let n = crate::fsx::read_full_at(&std::fs::File::from(fd), &mut head, 0).unwrap_or(0);
    crate::scan::glob::is_cachedir_tag(&head[..n])
}
