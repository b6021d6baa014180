//! Turns inotify's events into paths of a source. Each folder that a scan enters has a watch.
//!
//! No folder is held open, so a disk can be unmounted at any time.
//!
//! fanotify would not replace this: a mark on a whole file system needs root, and names need Linux 5.9.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::fs::{FileType, Mode, OFlags, RawDir};
use rustix::io::Errno;
use zoneward_base::message::messages;
use zoneward_model::records::Source;
use zoneward_sectors::beneath::split;
use zoneward_sectors::scan::database::{SHARED, WAL};
use zoneward_sectors::scan::walk::{
    ExcludeFilter, OWN_MOUNTS, ScanScope, SkipReason, database_of, held_back_at, mark_of,
};
use zoneward_sectors::tree::entry::is_at_or_below;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::mounts::{Mount, mount_of, mounts};

use crate::ReadingDevice;
use crate::excludes::filters::FilterMatcher;
use crate::excludes::restricted::{self, RestrictedPaths};
use crate::excludes::{left_out, own};
use crate::link::follow;
use crate::lookup::place_of;

/// The events by which a name comes or goes.
const NAMES: WatchFlags = WatchFlags::CREATE.union(WatchFlags::DELETE).union(WatchFlags::MOVE);
/// The end of a memory map closes its file, so writes through the map are noticed then.
const CONTENT: WatchFlags = WatchFlags::MODIFY.union(WatchFlags::CLOSE_WRITE).union(WatchFlags::ATTRIB);
const ITSELF: WatchFlags = WatchFlags::MOVE_SELF.union(WatchFlags::DELETE_SELF);
/// Bytes of the shortest event.
const EVENT_LEN_MIN: u64 = 16;
/// The kernel's lowest default for the watches of a user.
const LIMIT_MIN: usize = 8192;

/// The watches of this process.
static USED: AtomicUsize = AtomicUsize::new(0);

/// Why there are no events. No text names a file, so each may go into the log.
#[messages]
#[derive(Debug, thiserror::Error)]
pub(super) enum NoEventsReason {
    #[error("a file system of type {0} can change without notifying this node")]
    Silent(String),
    #[error("it has too many folders to watch. To raise the limit: sudo sysctl fs.inotify.max_user_watches={0}")]
    Watches(usize),
    #[error("too many programs are watching files. To raise the limit: sudo sysctl fs.inotify.max_user_instances={0}")]
    Instances(usize),
    #[error("cannot watch its folders: {0}")]
    Io(#[from] io::Error),
    /// The source has moved, events were dropped, or the daemon stops.
    #[error("interrupted")]
    Lost,
}

fn setting(name: &str) -> Option<usize> {
    std::fs::read_to_string(Path::new("/proc/sys").join(name)).ok()?.trim().parse().ok()
}

/// The watches that all programs of this user may have together.
pub(super) fn limit() -> usize {
    ["fs/inotify/max_user_watches", "user/max_inotify_watches"]
        .into_iter()
        .filter_map(setting)
        .min()
        .unwrap_or(LIMIT_MIN)
}

/// All that decides which folders are watched.
#[derive(Clone, PartialEq)]
pub(super) struct WatchScope {
    /// With links not followed.
    place: PathBuf,
    /// Only its name and the settings that matter here.
    source: Source,
    stores: BTreeSet<Vec<u8>>,
    restricted: RestrictedPaths,
}

impl WatchScope {
    pub fn of(zone: &Zone, source: &Source) -> Result<Self, ZoneError> {
        let place = place_of(zone.state(), zone.node(), source)?;
        // The scan reports a link that cannot be followed.
        let live = follow(&place).map_or_else(|_| place.clone(), |led| led.path);
        let restricted = restricted::paths_in(ReadingDevice::of(zone), source, &live)?;
        let Source { id, path, excludes, exclude_caches, filters, one_file_system, continuous, .. } = source.clone();
        let source = Source {
            excludes,
            exclude_caches,
            filters,
            one_file_system,
            continuous,
            ..Source::new(id, path, Vec::new())
        };
        Ok(Self { place, source, stores: own::stores(zone), restricted })
    }
}

#[derive(Default)]
pub(super) struct ChangedPaths {
    pub paths: ScanScope,
    /// Databases that need a second look: SQLite writes its log first, and then commits in shared memory.
    pub twice: ScanScope,
}

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Folder,
    /// A folder whose content a scan skips.
    HeldBack(SkipReason),
    /// A file that raises no event in its folder: the source itself, or a mounted one.
    File,
}

pub(super) struct FileEvents {
    aim: WatchScope,
    left_out: ExcludeFilter,
    queue: Arc<OwnedFd>,
    /// With links followed, and its device and inode.
    root: PathBuf,
    identity: (u64, u64),
    mounts: Arc<[Mount]>,
    /// The value that [`USED`] may reach for this source.
    budget: usize,
    /// The watch of each path; `None` if this user may not read it.
    watched: BTreeMap<Vec<u8>, Option<(i32, Role)>>,
    /// Mounts may show one folder at several paths.
    paths: HashMap<i32, Vec<Vec<u8>>>,
    /// The watch on the folder around a source that is one file.
    around: Option<i32>,
}

fn identity_of(path: &Path) -> Option<(u64, u64)> {
    path.symlink_metadata().ok().map(|meta| (meta.dev(), meta.ino()))
}

fn join(dir: &[u8], name: &[u8]) -> Vec<u8> {
    if dir.is_empty() { name.to_vec() } else { [dir, name].join(&b'/') }
}

impl FileEvents {
    pub fn begin(aim: WatchScope, stop: &AtomicBool) -> Result<Self, NoEventsReason> {
        let root = follow(&aim.place).map_err(|_| NoEventsReason::Lost)?.path;
        let mounts = mounts()?;
        if let Some(mount) = mount_of(&mounts, &root).filter(|mount| !mount.reports_changes()) {
            return Err(NoEventsReason::Silent(mount.fs_type));
        }
        let queue =
            Arc::new(inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).map_err(|e| {
                match setting("fs/inotify/max_user_instances") {
                    Some(limit) if e == Errno::MFILE => NoEventsReason::Instances(2 * limit),
                    _ => NoEventsReason::Io(e.into()),
                }
            })?);
        let (identity, left_out) = identity_of(&root).zip(left_out(&aim.source).ok()).ok_or(NoEventsReason::Lost)?;
        let paths = aim.restricted.clone();
        let left_out: ExcludeFilter =
            Arc::new(move |path, is_dir| restricted::is_among(&paths, path) || left_out(path, is_dir));
        // Other programs need watches too, and a continuous source needs them more than a scheduled one.
        let budget = limit() / 4 * if aim.source.continuous { 3 } else { 2 };
        let (watched, paths, around) = Default::default();
        let mut events = Self { aim, left_out, queue, root, identity, mounts, budget, watched, paths, around };
        if let Some(folder) = events.root.parent()
            && !events.root.is_dir()
        {
            let around = inotify::add_watch(&events.queue, folder, NAMES | CONTENT);
            events.around = Some(around.map_err(|e| events.failure(e, 1))?);
        }
        events.watch_below(b"", stop)?;
        if events.role_of(b"").is_some() { Ok(events) } else { Err(NoEventsReason::Lost) }
    }

    pub fn queue(&self) -> Weak<OwnedFd> {
        Arc::downgrade(&self.queue)
    }

    /// Whether the source's name still leads to the watched folders. A new mount or link raises no event in them.
    pub fn is_in_place(&self) -> bool {
        let is_scanned = |m: &&Mount| match m.point.strip_prefix(&self.root).map(|path| path.as_os_str().as_bytes()) {
            Ok(path) if !path.is_empty() => self.role_of(split(path).0) == Some(Role::Folder) && !self.is_out(path),
            _ => self.root.starts_with(&m.point),
        };
        mounts().is_ok_and(|now| now.iter().filter(is_scanned).eq(self.mounts.iter().filter(is_scanned)))
            && follow(&self.aim.place).is_ok_and(|led| led.path == self.root)
            && identity_of(&self.root) == Some(self.identity)
    }

    /// The events that are queued now. `None` if some were lost, or will be.
    pub fn read(&mut self, stop: &AtomicBool) -> Option<ChangedPaths> {
        let queue = self.queue.clone();
        let mut buffer = [MaybeUninit::uninit(); 16 << 10];
        let mut reader = inotify::Reader::new(&queue, &mut buffer);
        let mut heard = ChangedPaths::default();
        // Busy programs must not keep this loop going.
        let mut left = rustix::io::ioctl_fionread(&queue).ok()? / EVENT_LEN_MIN;
        let mut folders = BTreeSet::new();
        while left > 0 || !reader.is_buffer_empty() {
            left = left.saturating_sub(1);
            let event = match reader.next() {
                Err(Errno::AGAIN) => break,
                event => event.ok()?,
            };
            if event.events().intersects(ReadFlags::QUEUE_OVERFLOW | ReadFlags::UNMOUNT) {
                return None;
            }
            let what = WatchFlags::from_bits_retain(event.events().bits());
            let name = event.file_name().map_or(&[][..], |name| name.to_bytes());
            if self.around == Some(event.wd()) {
                self.hear_around(name, what, &mut heard);
            }
            for path in self.paths.get(&event.wd()).into_iter().flatten() {
                if path.is_empty() && what.intersects(ITSELF) {
                    return None;
                }
                folders.extend(self.hear(path, name, what, event.events().contains(ReadFlags::ISDIR), &mut heard));
            }
        }
        // A folder that has moved gives its watches back before it takes new ones.
        for folder in &folders {
            self.forget_below(folder);
        }
        for folder in &folders {
            heard.paths.add_below(folder);
            if folder.is_empty() {
                return None;
            }
            if self.role_of(split(folder).0) == Some(Role::Folder) && !self.watched.contains_key(folder) {
                self.watch_below(folder, stop).ok()?;
            }
        }
        Some(heard)
    }

    /// Notes an event for a name in the watched path `dir`. Returns a folder that must be watched and scanned anew.
    fn hear(
        &self,
        dir: &[u8],
        name: &[u8],
        what: WatchFlags,
        is_dir: bool,
        heard: &mut ChangedPaths,
    ) -> Option<Vec<u8>> {
        let role = self.role_of(dir)?;
        let is_renamed = what.intersects(NAMES);
        if name.is_empty() {
            if what.intersects(CONTENT) && role != Role::HeldBack(SkipReason::Own) {
                heard.paths.add(dir);
            }
            return (what.contains(WatchFlags::ATTRIB) && self.is_denied_below(dir)).then(|| dir.to_vec());
        }
        if role == Role::Folder && self.aim.source.filters.rule_files().any(|file| file.as_bytes() == name) {
            return Some(dir.to_vec());
        }
        match (mark_of(name), role) {
            (Some(SkipReason::Cache), _) if self.aim.source.exclude_caches => return Some(dir.to_vec()),
            (Some(SkipReason::Own), _) if is_renamed => return Some(dir.to_vec()),
            (_, Role::HeldBack(why)) => {
                // Only the folder's time changes. That of a state directory changes with each record of ours.
                if is_renamed && why != SkipReason::Own {
                    heard.paths.add(dir);
                }
                return None;
            }
            _ => {}
        }
        let path = join(dir, name);
        if is_dir && (is_renamed || self.watched.get(&path) == Some(&None)) {
            return Some(path);
        }
        let is_stored = |file: &[u8]| !(self.left_out)(file, false);
        let is_open =
            |owner: &&[u8]| [WAL, SHARED].iter().all(|end| identity_of(&self.at(&[*owner, *end].concat())).is_some());
        let open_database = if is_dir || is_renamed { None } else { database_of(&path).filter(is_open) };
        match open_database {
            // Each reader opens the files beside a database for writing. So does our own copy.
            Some(_) if !what.contains(WatchFlags::MODIFY) => {}
            Some(owner) if is_stored(owner) => {
                heard.paths.add(&path);
                heard.twice.add(&path);
            }
            _ if is_renamed || is_dir || database_of(&path).into_iter().chain([&path[..]]).any(is_stored) => {
                heard.paths.add(&path)
            }
            _ => {}
        }
        None
    }

    /// Notes the writes to the log of a source that is one database.
    fn hear_around(&self, name: &[u8], what: WatchFlags, heard: &mut ChangedPaths) {
        if database_of(name).map(OsStr::from_bytes) == self.root.file_name()
            && what.intersects(NAMES | WatchFlags::MODIFY)
        {
            heard.paths.add(b"");
            heard.twice.add(b"");
        }
    }

    fn at(&self, path: &[u8]) -> PathBuf {
        if path.is_empty() { self.root.clone() } else { self.root.join(OsStr::from_bytes(path)) }
    }

    fn role_of(&self, path: &[u8]) -> Option<Role> {
        self.watched.get(path)?.map(|(_, role)| role)
    }

    /// Whether a scan skips a folder.
    fn is_out(&self, path: &[u8]) -> bool {
        self.aim.stores.contains(split(path).1)
            || ((self.left_out)(path, true) && !own::only_looks_so(&self.root, path))
    }

    fn below<'a>(&'a self, top: &'a [u8]) -> impl Iterator<Item = (&'a Vec<u8>, &'a Option<(i32, Role)>)> {
        let alike = self.watched.range(top.to_vec()..).take_while(move |(path, _)| path.starts_with(top));
        alike.filter(move |(path, _)| is_at_or_below(path, top))
    }

    /// Whether changed permissions of a folder may open a folder in it.
    fn is_denied_below(&self, dir: &[u8]) -> bool {
        self.below(dir).any(|(path, watch)| watch.is_none() && self.at(path).read_dir().is_ok())
    }

    fn forget_below(&mut self, top: &[u8]) {
        for path in self.below(top).map(|(path, _)| path.clone()).collect::<Vec<_>>() {
            let Some((watch, _)) = self.watched.remove(&path).flatten() else { continue };
            USED.fetch_sub(1, Ordering::Relaxed);
            let paths = self.paths.entry(watch).or_default();
            paths.retain(|other| *other != path);
            if paths.is_empty() {
                self.paths.remove(&watch);
                // The watch of a deleted folder has ended already.
                let _ = inotify::remove_watch(&self.queue, watch);
            }
        }
    }

    fn failure(&self, error: Errno, lacking: usize) -> NoEventsReason {
        let enough = (2 * (USED.load(Ordering::Relaxed) + lacking)).max(2 * limit()).next_power_of_two();
        if error == Errno::NOSPC { NoEventsReason::Watches(enough) } else { NoEventsReason::Io(error.into()) }
    }

    /// Watches a folder and all in it. Each is listed after it has its watch, so no new one is missed.
    fn watch_below(&mut self, top: &[u8], stop: &AtomicBool) -> Result<(), NoEventsReason> {
        let inside =
            |m: &Mount| Some((m.point.strip_prefix(&self.root).ok()?.as_os_str().as_bytes().to_vec(), m.clone()));
        // The old list does not know a mount that came along with a moved folder.
        let mounted: HashMap<Vec<u8>, Mount> = mounts()?.iter().filter_map(inside).collect();
        let filters = FilterMatcher::new(&self.aim.source.filters, &self.root);
        let mut todo = vec![top.to_vec()];
        let mut lacking = 0;
        while let Some(path) = todo.pop() {
            if stop.load(Ordering::Relaxed) {
                return Err(NoEventsReason::Lost);
            }
            match mounted.get(&path) {
                _ if path.is_empty() => {}
                _ if self.is_out(&path) => continue,
                // A mount point may be a file, which patterns for folders do not exclude.
                None if filters.is_ignored(&path, true) => continue,
                Some(m) if m.is_made_up() || m.device == Path::new(OWN_MOUNTS) => continue,
                Some(m) if m.may_hang() && self.aim.source.one_file_system => continue,
                Some(m) if !m.reports_changes() => return Err(NoEventsReason::Silent(m.fs_type.clone())),
                _ => {}
            }
            match self.watch_one(&path, &mounted, &mut todo, &mut lacking) {
                Ok(()) => {}
                Err(Errno::ACCESS | Errno::PERM) => drop(self.watched.entry(path).or_insert(None)),
                // It is gone or moved. An event reports that, unless the whole source has moved.
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) if identity_of(&self.root) == Some(self.identity) => {}
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Err(NoEventsReason::Lost),
                Err(e) => return Err(self.failure(e, lacking)),
            }
        }
        if lacking == 0 { Ok(()) } else { Err(self.failure(Errno::NOSPC, lacking)) }
    }

    /// Folders beyond the budget are only counted, so that the advice names a limit that is enough.
    fn watch_one(
        &mut self,
        path: &[u8],
        mounted: &HashMap<Vec<u8>, Mount>,
        todo: &mut Vec<Vec<u8>>,
        lacking: &mut usize,
    ) -> Result<(), Errno> {
        let place = self.at(path);
        let found = rustix::fs::lstat(&place)?;
        let is_dir = FileType::from_raw_mode(found.st_mode) == FileType::Directory;
        if !is_dir && !path.is_empty() && !mounted.contains_key(path) {
            return Ok(());
        }
        let mut watch = None;
        if USED.load(Ordering::Relaxed) < self.budget {
            let flags = NAMES | CONTENT | ITSELF | WatchFlags::DONT_FOLLOW;
            let added = *watch.insert(inotify::add_watch(&self.queue, &place, flags)?);
            USED.fetch_add(1, Ordering::Relaxed);
            self.paths.entry(added).or_default().push(path.to_vec());
            self.watched.insert(path.to_vec(), Some((added, if is_dir { Role::Folder } else { Role::File })));
        }
        *lacking += usize::from(watch.is_none());
        if !is_dir {
            return Ok(());
        }
        let dir = rustix::fs::open(&place, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
        let is_other = self.aim.source.one_file_system && found.st_dev != self.identity.0;
        if let Some(why) = is_other
            .then_some(SkipReason::OtherFileSystem)
            .or_else(|| held_back_at(&dir, self.aim.source.exclude_caches))
        {
            self.watched.extend(watch.map(|watch| (path.to_vec(), Some((watch, Role::HeldBack(why))))));
            return Ok(());
        }
        let files: Vec<_> = mounted.keys().map(|point| split(point)).filter(|(above, _)| *above == path).collect();
        let mut buffer = Vec::with_capacity(64 << 10);
        let mut names = RawDir::new(&dir, buffer.spare_capacity_mut());
        while let Some(entry) = names.next() {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            let may_be_dir = matches!(entry.file_type(), FileType::Directory | FileType::Unknown);
            if (may_be_dir || files.contains(&(path, name))) && name != b"." && name != b".." {
                todo.push(join(path, name));
            }
        }
        Ok(())
    }
}

impl Drop for FileEvents {
    /// The listening thread may hold the queue a little longer, and a new watch needs the space now.
    fn drop(&mut self) {
        self.forget_below(b"");
    }
}
