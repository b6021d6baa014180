//! Creates restored files, directories and links below one directory, the root. The catalog may be hostile, and other
//! users may change the tree during the restore. Neither may make it write outside the root.
//!
//! Paths are validated first (no `..`, nothing absolute). Then the kernel resolves each one beneath the root without
//! following symlinks ([`crate::beneath`]); `indirect_dirs` has the checked exceptions. Owner, mode and times are set
//! through open descriptors, never through a name that could mean another file by now. One gap remains: if someone
//! moves a directory away while a worker has it open, the worker keeps writing to it. So whoever may rename directories
//! inside the tree may move restored files with them.
//!
//! An existing file is never overwritten in place. A new file replaces it, so its hard links keep their content. With
//! an [`DisplacedFolders`], the old file is kept unless it is *stored*, that is, known to be in a checkpoint.
//!
//! Crash rule: a file whose name is free is written under that name, and gets its mtime last. So the mtime reveals a
//! file that a power cut interrupted, and a later run compares the content before it trusts a file.

mod dirs;
mod extractor;
mod file;
mod folders;
mod groups;
mod indirect_dirs;
mod link_policy;
mod metadata;
mod move_aside;
mod names;
mod overwrite;
mod protected_dirs;
mod state_dirs;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustix::fs::{Mode, OFlags, openat};
use zoneward_base::message::{Text, messages};

use crate::fsx::{FileCall, gate};
use crate::tree::ancestors::ParentFolder;
use crate::tree::entry::{Meta, Stamp};

pub use extractor::Extractor;
pub use file::PlacedFile;
pub use folders::{EnteredFolder, FolderPresence};
pub use link_policy::{LinkPolicy, StoredPathLookup};
pub use metadata::UNDER_WAY;
pub use metadata::{MissingProperty, MissingPropertyWarning};
pub use move_aside::{DisplacedEntry, DisplacedFolders, DisplacedReport, KEPT_PREFIX};
pub use overwrite::NEW_PREFIX;

/// Why an entry cannot be created. A plain retry helps with none of these.
#[messages]
#[derive(Debug, thiserror::Error)]
pub enum ExtractError {
    #[error("the catalog contains a path that leads outside the destination: refused")]
    Outside,
    #[error("a parent directory is a link or a file: it is not followed")]
    NotADirectory,
    #[error("something other than a file already exists at this path")]
    InTheWay,
    #[error("it was not moved: the zone uses {0}")]
    Needed(String),
    #[error("it was not restored, because anyone with access to target {0} could read it there")]
    InTarget(String),
    #[error("it was not moved: it contains files that were restored through the link {0}")]
    LedTo(String),
    #[error("{0} is using this database, and would keep using the old one: stop it first")]
    InUse(Text),
    #[error("it is an SQLite log, and would damage the database next to it, which is not being restored")]
    LoneLog,
    #[error("skipped, because another restore is also writing it: run this restore again afterwards")]
    Raced,
    #[error("something already exists there, and must be kept")]
    Exists,
    #[error("cannot {what}: this user lacks permission ({source})")]
    NotPermitted { what: &'static str, source: io::Error },
    #[error("cannot {what}: {source}")]
    Io { what: &'static str, source: io::Error },
}

impl ExtractError {
    /// Wraps an I/O error with the action that failed.
    fn of<E: Into<io::Error>>(what: &'static str) -> impl FnOnce(E) -> Self {
        move |e| {
            let source = e.into();
            match source.kind() {
                io::ErrorKind::PermissionDenied => Self::NotPermitted { what, source },
                _ => Self::Io { what, source },
            }
        }
    }
}

/// The result of creating an entry, with a warning for each property that could not be set.
pub type ExtractResult = Result<Vec<MissingPropertyWarning>, ExtractError>;

/// The rule for a file that is in the way of an entry. An existing directory is always used where one belongs. A
/// directory with content is never removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Overwrite {
    /// It stays, and the entry is skipped.
    Never,
    /// It stays, unless the entry has the later time.
    IfNewer,
    /// It is replaced, unless it has the same size and time: nothing is read.
    IfChanged,
    /// It is replaced, unless it is the same already: links are compared here, the content of files by the caller
    /// ([`Extractor::existing`]).
    #[default]
    IfDifferent,
    /// It is replaced, and not put aside.
    Always,
}

impl Overwrite {
    /// Whether an entry with this `mtime` may replace the existing one, whose metadata is `now`.
    pub fn allows(self, mtime: Option<Stamp>, now: &Meta) -> bool {
        match self {
            Self::Never => false,
            Self::IfNewer => match mtime {
                Some(stored) => stored > now.mtime,
                None => true,
            },
            Self::IfChanged | Self::IfDifferent | Self::Always => true,
        }
    }
}

/// The destination directory of a restore, and the state that its workers share.
#[derive(Debug)]
pub struct ExtractRoot {
    fd: OwnedFd,
    /// The owner and group that new files get from this process.
    uid: u32,
    gid: u32,
    overwrite: Overwrite,
    /// Keeps replaced files, in one of `tops` or below it. Only a root with an [`DisplacedFolders`] follows symlinks to
    /// folders, and only if no other user could have planted them and no other stored path is at their target.
    aside: Option<Arc<DisplacedFolders>>,
    tops: Vec<Vec<u8>>,
    /// By path: the metadata that proves an existing entry to be stored.
    stored: RwLock<HashMap<Vec<u8>, Meta>>,
    /// Size and mtime, by inode, of stored files with hard links of which one name was already replaced.
    shared: RwLock<HashMap<u64, (u64, Stamp)>>,
    /// Paths of old files that will not be kept, but stay for now because the new file copies content from them.
    lent: RwLock<std::collections::HashSet<Vec<u8>>>,
    indirect_dirs: indirect_dirs::IndirectDirs,
    link_policy: Arc<LinkPolicy>,
    others: names::OtherNames,
    /// Missing folders above a source are created world-traversable.
    plain_parents: bool,
    /// The folders above a source whose stored mode and owner are known, by path.
    known_parents: Vec<(Vec<u8>, ParentFolder)>,
    /// Paths that the zone uses. They and the folders above them are never replaced or moved.
    needed: Vec<PathBuf>,
    /// The canonical paths of targets. Nothing is created in them.
    targets: Vec<PathBuf>,
    /// The file systems to sync, by device number, each with a readable directory on it if there is one.
    disks: Mutex<BTreeMap<u64, Option<OwnedFd>>>,
    /// Another directory whose files have the same paths, and may have much of the content.
    pub(crate) older: Option<OwnedFd>,
}

impl ExtractRoot {
    /// Opens the destination, and creates it and its parents (0700) if they are missing. Symlinks in `dest` are
    /// followed, because the user named this path.
    pub fn open(dest: &Path) -> Result<Self, ExtractError> {
        crate::fsx::create_dir_all(dest, 0o700).map_err(ExtractError::of("create the restore destination"))?;
        Self::open_there(dest)
    }

    /// Opens the destination without creating it. `None` if it is missing.
    pub fn look(dest: &Path) -> Result<Option<Self>, ExtractError> {
        match Self::open_there(dest) {
            Err(ExtractError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
            r => r.map(Some),
        }
    }

    fn open_there(dest: &Path) -> Result<Self, ExtractError> {
        let what = "open the destination directory";
        gate(FileCall::Open).map_err(ExtractError::of(what))?;
        // A path-only descriptor would do for everything but the sync.
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Self::at(rustix::fs::open(dest, flags, Mode::empty()).map_err(ExtractError::of(what))?))
    }

    pub fn at(fd: OwnedFd) -> Self {
        let uid = rustix::process::geteuid().as_raw();
        let gid = rustix::process::getegid().as_raw();
        Self {
            fd,
            uid,
            gid,
            overwrite: Overwrite::default(),
            aside: None,
            tops: Vec::new(),
            stored: RwLock::default(),
            shared: RwLock::default(),
            lent: RwLock::default(),
            indirect_dirs: Default::default(),
            link_policy: Default::default(),
            others: Default::default(),
            plain_parents: false,
            known_parents: Vec::new(),
            needed: Vec::new(),
            targets: Vec::new(),
            disks: Mutex::default(),
            older: None,
        }
    }

    /// Missing folders above the restored entries get the owner of their parent, and everybody may traverse them.
    pub fn with_plain_parents(self) -> Self {
        Self { plain_parents: true, ..self }
    }

    /// These folders above the restored entries get their stored mode and owner, if they are missing.
    pub fn with_known_parents(self, known_parents: Vec<(Vec<u8>, ParentFolder)>) -> Self {
        Self { known_parents, ..self }
    }

    /// Content is taken from the files of this directory where they have it. They are only read.
    pub fn with_older(self, older: OwnedFd) -> Self {
        Self { older: Some(older), ..self }
    }

    pub fn with_overwrite(self, overwrite: Overwrite) -> Self {
        Self { overwrite, ..self }
    }

    pub fn overwrite(&self) -> Overwrite {
        self.overwrite
    }

    /// An extractor for one thread.
    pub fn worker(&self) -> Extractor<'_> {
        Extractor::new(self)
    }

    /// Records the file system of a directory, for [`Self::sync`].
    fn enter_disk(&self, dir: &OwnedFd, device: u64) {
        let mut disks = self.disks.lock();
        let known = disks.entry(device).or_default();
        if known.is_none() {
            // An `O_PATH` descriptor cannot be synced.
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
            *known = openat(dir, c".", flags, Mode::empty()).ok();
        }
    }

    /// Makes everything restored so far durable, on every disk.
    pub fn sync(&self) -> Result<(), ExtractError> {
        gate(FileCall::Sync).map_err(ExtractError::of("sync"))?;
        let disks = self.disks.lock();
        if disks.values().any(Option::is_none) {
            // This user can read no directory on one of the file systems, so all are synced.
            rustix::fs::sync();
            return Ok(());
        }
        for dir in disks.values().flatten().chain([&self.fd]) {
            rustix::fs::syncfs(dir).map_err(ExtractError::of("sync"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
