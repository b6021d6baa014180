//! A node's state directory: the folder that holds its state, keys and caches. [`files`] lists the content.
//!
//! Two processes that change one state would corrupt it. So one process holds the state directory's lock, and others
//! enter as guests, which leave the state to the lock's holder. A state directory is never created over an existing
//! zone, nor on a file system that lets others read its keys.

pub mod allowlist;
mod failed_init;
pub mod files;
mod json_file;
pub mod kit_proof;
pub mod kits;
pub mod mirrors;

use std::io;
use std::path::{Path, PathBuf};

use zoneward_base::message::{Text, messages};
use zoneward_sectors::fsx::{self, LockedFile};
use zoneward_sectors::ids::{CopyId, Digest, LayerId};
use zoneward_targets::Url;

use self::failed_init::{FreshHome, missing, remove_empty};
pub use self::json_file::{HomeFile, LoadError};

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum StateDirError {
    #[error("there is no zone in {0}")]
    NoZone(PathBuf),
    #[error("a zone already exists in {0}")]
    Exists(PathBuf),
    #[error("another zoneward{} is using {home}", process(pid))]
    Busy { home: PathBuf, pid: String },
    #[error("the state directory {0} was opened only for browsing and restoring: the zone cannot be changed now")]
    OnlySeen(PathBuf),
    #[error("the state directory {0} is being wiped: it no longer belongs to a zone")]
    Wiping(PathBuf),
    #[error("the state directory {0} cannot protect secrets: its file system lets other users read every file")]
    NoModes(PathBuf),
    #[error("cannot {what} {path}")]
    Io { what: &'static str, path: PathBuf, source: io::Error },
}

/// For callers whose own error names the file.
impl From<StateDirError> for io::Error {
    fn from(e: StateDirError) -> Self {
        match e {
            StateDirError::Io { source, .. } => source,
            e => Self::other(e),
        }
    }
}

/// Names the process that holds the state directory, if it is known.
fn process(pid: &str) -> Text {
    if pid.is_empty() { Text::default() } else { t!(" (process {pid})") }
}

/// Adds the operation and the path to an I/O error.
pub fn io_at(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StateDirError {
    let path = path.to_owned();
    move |source| StateDirError::Io { what, path, source }
}

/// An opened state directory. Unless this is a guest, it holds the directory's lock for as long as it lives.
#[derive(Debug)]
pub struct StateDir {
    dir: PathBuf,
    /// Set while the state directory is being created. It is dropped before the lock.
    fresh: Option<FreshHome>,
    _lock: Option<LockedFile>,
}

/// Resolves the links in a path, as far as the path exists and its file systems respond.
pub fn real(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    if let Some(unanswered) = crate::mounts::probe::behind_silence(&path) {
        return unanswered;
    }
    let nearest = path.ancestors().find_map(|ancestor| Some((ancestor, ancestor.canonicalize().ok()?)));
    let Some((existing, resolved)) = nearest else { return path };
    // Joining an empty rest would add a trailing slash.
    if existing == path {
        return resolved;
    }
    match path.strip_prefix(existing) {
        Ok(rest) => resolved.join(rest),
        Err(_) => path.clone(),
    }
}

/// The target folder that a path is in.
pub fn target_around<'u>(path: &Path, targets: &'u [Url]) -> Option<&'u Path> {
    let path = real(path);
    let mut folders = targets.iter().filter_map(|url| match url {
        Url::File(folder) => Some(folder.as_path()),
        _ => None,
    });
    folders.find(|folder| path.starts_with(real(folder)))
}

impl StateDir {
    pub fn open(dir: &Path) -> Result<Self, StateDirError> {
        let state = files::STATE.path(dir);
        if fsx::size(&state).map_err(io_at("look at", &state))?.is_none() {
            return Err(StateDirError::NoZone(dir.to_owned()));
        }
        fsx::file_owner::follow(dir, files::STATE.name());
        Self::lock(dir)
    }

    /// Enters a state directory that a daemon serves: the daemon keeps the state, a guest asks it. Several guests may
    /// write local copies of catalogs at once.
    pub fn guest(dir: &Path) -> Self {
        fsx::file_owner::follow(dir, files::STATE.name());
        Self { dir: dir.to_owned(), fresh: None, _lock: None }
    }

    /// Whether another process may be working here.
    pub fn is_guest(&self) -> bool {
        self._lock.is_none()
    }

    pub fn socket(dir: &Path) -> PathBuf {
        files::SOCKET.path(dir)
    }

    /// Sectors that this node holds for another one until all their copies are made.
    pub fn spool(&self) -> PathBuf {
        files::SPOOL.path(&self.dir)
    }

    /// The stored bytes of a copy that is staged here.
    pub fn staged(&self, copy: CopyId) -> PathBuf {
        self.spool().join(format!("{copy}.zws"))
    }

    /// Snapshots of the zone's state, for nodes that were offline for long.
    pub fn snapshots(&self) -> PathBuf {
        files::STATE_SNAPSHOTS.path(&self.dir)
    }

    /// Creates a state directory for a new zone. If it is dropped before the state has its final name, it leaves
    /// nothing behind.
    pub fn create(dir: &Path) -> Result<Self, StateDirError> {
        let folders = missing(dir);
        let is_lock_new = !files::HOME_LOCK.path(dir).exists();
        fsx::create_dir_all(dir, 0o700).map_err(io_at("make", dir))?;
        for above in folders.iter().filter_map(|folder| folder.parent()) {
            // A folder that may be written and not read cannot be synced.
            crate::util::log::dropped(
                "sync the parent of the state directory",
                fsx::sync_dir(&Path::new(".").join(above)),
            );
        }
        let mut home = Self::lock(dir).inspect_err(|_| remove_empty(&folders))?;
        home.fresh = Some(FreshHome::new(dir, folders, is_lock_new));
        if !home.keeps_modes() {
            return Err(StateDirError::NoModes(dir.to_owned()));
        }
        if fsx::size(&home.state()).map_err(io_at("look at", dir))?.is_some() {
            return Err(StateDirError::Exists(dir.to_owned()));
        }
        // These notes are of an earlier state, or of a recovery that was interrupted before it had one.
        for note in [files::RECOVERY.path(dir), files::REFETCHING.path(dir)] {
            fsx::remove_file(&note).map_err(io_at("remove", &note))?;
        }
        for folder in [files::SECRETS, files::CATALOGS, files::INDEX] {
            let path = folder.path(dir);
            fsx::create_dir_all(&path, 0o700).map_err(io_at("make", &path))?;
        }
        Ok(home)
    }

    /// Cancels the clean-up of a new state directory. Its keys stay from now on, even if its state is lost meanwhile.
    pub(crate) fn keep(&self) {
        if let Some(fresh) = &self.fresh {
            fresh.keep();
        }
    }

    /// Whether the file system can keep a file private, which FAT cannot. If that is unknown, it is trusted.
    fn keeps_modes(&self) -> bool {
        use std::os::unix::fs::PermissionsExt;
        let Some(file) = &self._lock else { return true };
        // The lock file may have existed before, with any mode.
        crate::util::log::dropped(
            "restrict access to the lock file",
            file.set_permissions(std::fs::Permissions::from_mode(0o600)),
        );
        match file.metadata() {
            Ok(metadata) => metadata.permissions().mode() & 0o077 == 0,
            Err(_) => true,
        }
    }

    fn lock(dir: &Path) -> Result<Self, StateDirError> {
        if is_being_wiped(dir) {
            return Err(StateDirError::Wiping(dir.to_owned()));
        }
        Self::lock_for_wiping(dir)
    }

    pub fn lock_for_wiping(dir: &Path) -> Result<Self, StateDirError> {
        let file = Self::take(dir, &files::HOME_LOCK.path(dir))?;
        Ok(Self { dir: dir.to_owned(), fresh: None, _lock: Some(file) })
    }

    fn take(dir: &Path, path: &Path) -> Result<LockedFile, StateDirError> {
        use std::os::unix::fs::FileExt;
        let file = fsx::open_rw(path, 0o600).map_err(io_at("open", path))?;
        let Some(file) = LockedFile::take(file).map_err(io_at("lock", path))? else {
            let pid = fsx::read_limited(path, 16).unwrap_or_default();
            return Err(StateDirError::Busy {
                home: dir.to_owned(),
                pid: String::from_utf8_lossy(&pid).trim().to_owned(),
            });
        };
        // The id is for the message above only, so writing it may fail.
        let named = file.set_len(0).and_then(|()| file.write_all_at(std::process::id().to_string().as_bytes(), 0));
        crate::util::log::dropped("write the process id to the lock file", named);
        Ok(file)
    }

    /// Taken to change the owner's keys. The state directory's lock is not enough, because a daemon may have several
    /// guests.
    pub fn lock_keys(&self) -> Result<LockedFile, StateDirError> {
        Self::take(&self.dir, &files::KEYS_LOCK.path(&self.dir))
    }

    /// Taken to work on a rollback, for the same reason.
    pub fn lock_rollback(&self) -> Result<LockedFile, StateDirError> {
        Self::take(&self.dir, &files::ROLLBACK_LOCK.path(&self.dir))
    }

    /// Taken to work on the offline backups. [`Self::makes_offline_backup`] holds it for a moment, so this waits a
    /// little.
    pub fn lock_offline_state(&self) -> Result<LockedFile, StateDirError> {
        let take = || Self::take(&self.dir, &files::OFFLINE_LOCK.path(&self.dir));
        for _ in 0..20 {
            match take() {
                Err(StateDirError::Busy { .. }) => std::thread::sleep(std::time::Duration::from_millis(100)),
                taken => return taken,
            }
        }
        take()
    }

    pub fn makes_offline_backup(&self) -> bool {
        let shared = std::fs::File::open(files::OFFLINE_LOCK.path(&self.dir)).and_then(LockedFile::share);
        matches!(shared, Ok(None))
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn state(&self) -> PathBuf {
        files::STATE.path(&self.dir)
    }

    pub fn unfinished_state(&self) -> PathBuf {
        files::UNFINISHED_STATE.path(&self.dir)
    }

    pub fn secrets(&self) -> PathBuf {
        files::SECRETS.path(&self.dir)
    }

    pub fn zone_secret(&self) -> PathBuf {
        files::ZONE_SECRET.path(&self.dir)
    }

    /// The channels for notifications, and their delivery state. This crate only carries the file through a recovery.
    pub fn notices(&self) -> PathBuf {
        files::NOTICES.path(&self.dir)
    }

    pub fn owner_key(&self) -> PathBuf {
        files::OWNER_KEY.path(&self.dir)
    }

    pub fn recovery_kit(&self) -> PathBuf {
        files::RECOVERY_KIT.path(&self.dir)
    }

    pub fn index(&self) -> PathBuf {
        files::INDEX.path(&self.dir)
    }

    /// The cache of each bucket's S3 dialect.
    pub(crate) fn dialect(&self) -> PathBuf {
        files::S3_DIALECTS.path(&self.dir)
    }

    pub fn catalogs(&self) -> PathBuf {
        files::CATALOGS.path(&self.dir)
    }

    /// The local copy of a catalog part: its zstd frames.
    pub fn catalog_part(&self, layer: LayerId, part: u32) -> PathBuf {
        self.catalogs().join(format!("{layer}-{part:05}.zst"))
    }

    /// Hashes of the pieces of copies that the zone has no key to.
    pub fn all_pieces(&self) -> PathBuf {
        files::PIECES.path(&self.dir)
    }

    /// The hashes of the pieces of the stored bytes with this id.
    pub fn pieces(&self, id: Digest) -> PathBuf {
        self.all_pieces().join(id.to_string())
    }
}

/// The number of a node's next start in this state directory. Peers refuse a node that shows a lower one than they
/// remember: it runs on an old copy of its disk. A start counts only once it has met its zone ([`count_start`]), so
/// that a copy does not overtake its original by restarting alone.
pub fn next_incarnation(dir: &Path) -> Result<u64, StateDirError> {
    let last = last_incarnation(dir).map_err(io_at("read", &files::INCARNATION.path(dir)))?;
    Ok(last.saturating_add(1))
}

fn last_incarnation(dir: &Path) -> io::Result<u64> {
    let bytes = match files::INCARNATION.read(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(0),
        read => read?,
    };
    let number = std::str::from_utf8(&bytes).ok().and_then(|text| text.trim().parse::<u64>().ok());
    number.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, t!("it does not contain a number")))
}

/// Makes all later starts higher than this one, durably.
pub fn count_start(dir: &Path, incarnation: u64) -> Result<(), StateDirError> {
    let last = incarnation.max(next_incarnation(dir)? - 1);
    files::INCARNATION.write(dir, format!("{last}\n").as_bytes())
}

pub fn is_being_wiped(dir: &Path) -> bool {
    std::fs::symlink_metadata(files::WIPE_MARK.path(dir)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_start_has_a_higher_number() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!([(); 2].map(|()| next_incarnation(dir.path()).unwrap()), [1, 1], "a start that met nobody");
        let after = |counted| count_start(dir.path(), counted).and_then(|()| next_incarnation(dir.path())).unwrap();
        assert_eq!([1, 2, 7, 3].map(after), [2, 3, 8, 8]);
        std::fs::write(files::INCARNATION.path(dir.path()), "x").unwrap();
        // A number that is made up could be lower than one that was shown.
        assert!(matches!(next_incarnation(dir.path()), Err(StateDirError::Io { .. })));
    }
}
