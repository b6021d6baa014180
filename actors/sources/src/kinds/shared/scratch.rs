//! The folders of test instances: a new one that the user names, or a temporary one.

use std::fs::{self, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::statvfs;
use rustix::io::Errno;
use rustix::process::geteuid;
use zoneward_base::message::Text;
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::dropped;

use super::abort_watch::with_lookout;
use super::image::window::unmount;

type Result<T> = std::result::Result<T, WorkloadError>;

/// Bytes of the folder's path, so that the path of a socket in it has at most 107.
const PATH_LEN_MAX: usize = 80;
const FOLDER: &str = "copy";
/// Bytes of a disk that a drill leaves free, because a live server may write there too: 5%, within these bounds.
const RESERVE_LEN_MIN: u64 = 128 << 20;
const RESERVE_LEN_MAX: u64 = 2 << 30;

/// Starts a server in a new or empty folder. After a failure the folder is as it was.
pub(crate) fn in_new_folder<T>(dir: &Path, start: impl FnOnce(&str) -> Result<T>) -> Result<T> {
    let dir = &zoneward_zone::home::real(dir);
    // Servers and their scripts split paths at spaces and commas.
    let is_plain =
        |text: &&str| text.len() <= PATH_LEN_MAX && text.chars().all(|c| c.is_alphanumeric() || "/._-+".contains(c));
    let top = dir.to_str().filter(is_plain).ok_or_else(|| {
        WorkloadError::Unfit(t!(
            "cannot use {} for a server: the path must have at most {PATH_LEN_MAX} characters, and only letters, \
             digits and /._-+",
            dir.display()
        ))
    })?;
    let before = match fs::read_dir(dir).map(|mut names| names.next()) {
        Ok(None) => Some(dir.metadata()?),
        Ok(Some(_)) => return Err(WorkloadError::Exists(top.into())),
        Err(e) if e.kind() == ErrorKind::NotFound => {
            fs::create_dir_all(dir).map(|()| None).map_err(WorkloadError::at(dir))?
        }
        Err(e) => return Err(WorkloadError::at(dir)(e)),
    };
    let lock = File::open(dir)?;
    lock.try_lock().map_err(|_| WorkloadError::Exists(top.into()))?;
    start(top).inspect_err(|_| dropped("remove a test instance or a partly restored file", put_back(dir, before)))
}

/// Empties a folder and gives it its old owner and mode, or removes one that is new.
fn put_back(dir: &Path, before: Option<fs::Metadata>) -> std::io::Result<()> {
    let Some(before) = before else { return fs::remove_dir_all(dir) };
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() { fs::remove_dir_all(entry.path()) } else { fs::remove_file(entry.path()) }?;
    }
    std::os::unix::fs::lchown(dir, Some(before.uid()), Some(before.gid()))?;
    fs::set_permissions(dir, before.permissions())
}

/// A temporary folder for a test instance. Its lock distinguishes it from that of a killed run.
pub struct Scratch {
    path: PathBuf,
    _lock: File,
}

impl Scratch {
    pub fn new(node: NodeId) -> Result<Self> {
        Self::sweep(node);
        let path = Self::parent().join(format!("{}{:.8}", Self::prefix(node), SourceId::random().to_string()));
        let make = || {
            fs::DirBuilder::new().mode(0o700).create(&path)?;
            let lock = File::open(&path)?;
            lock.lock()?;
            // The server's user must be able to traverse it.
            lock.set_permissions(Permissions::from_mode(0o711)).map(|()| lock)
        };
        let lock = make().map_err(|e| WorkloadError::Unfit(Text::of(WorkloadError::at(&path)(e))))?;
        Ok(Self { path, _lock: lock })
    }

    pub fn folder(&self) -> PathBuf {
        self.path.join(FOLDER)
    }

    /// Fails unless this many more bytes fit without using the disk's reserve.
    pub(crate) fn check_space(&self, len: u64) -> Result<()> {
        let disk = statvfs(&self.path).map_err(|e| WorkloadError::at(&self.path)(e.into()))?;
        let reserve = (disk.f_blocks.saturating_mul(disk.f_frsize) / 20).clamp(RESERVE_LEN_MIN, RESERVE_LEN_MAX);
        // Some file systems report no size.
        if disk.f_blocks == 0 || disk.f_bavail.saturating_mul(disk.f_frsize) >= reserve.saturating_add(len) {
            return Ok(());
        }
        Err(WorkloadError::Missing(t!(
            "not enough space for a drill in {}, where {} MiB must remain free. Free up space, or set TMPDIR to a \
             larger disk",
            Self::parent().display(),
            reserve >> 20
        )))
    }

    /// Runs work with a flag that cancels it on `stop`, or when the disk fills. A copy's size is not known in advance.
    pub fn watched<T>(
        &self,
        stop: &AtomicBool,
        work: impl FnOnce(&Arc<AtomicBool>) -> T,
    ) -> (T, Option<WorkloadError>) {
        let danger =
            || if stop.load(Ordering::Relaxed) { Some(WorkloadError::Stopped) } else { self.check_space(0).err() };
        with_lookout(danger, work)
    }

    pub(crate) fn private_folder(&self) -> Result<PathBuf> {
        let folder = std::path::absolute(self.folder())?;
        fs::DirBuilder::new().mode(0o700).create(&folder).map_err(WorkloadError::at(&folder))?;
        Ok(folder)
    }

    /// Not `/tmp`, which may be in memory.
    fn parent() -> PathBuf {
        std::env::var_os("TMPDIR").filter(|dir| !dir.is_empty()).map_or_else(|| "/var/tmp".into(), PathBuf::from)
    }

    fn prefix(node: NodeId) -> String {
        format!("zoneward-{:.8}-", node.to_string())
    }

    /// Removes the copies that killed runs of this node have left.
    pub fn sweep(node: NodeId) {
        let all = fs::read_dir(Self::parent()).into_iter().flatten().flatten();
        for entry in all.filter(|entry| entry.file_name().to_string_lossy().starts_with(&Self::prefix(node))) {
            // A folder gets this mode after its lock.
            let is_ours = entry
                .metadata()
                .is_ok_and(|m| m.is_dir() && m.uid() == geteuid().as_raw() && m.mode() & 0o777 == 0o711);
            if is_ours && File::open(entry.path()).is_ok_and(|folder| folder.try_lock().is_ok()) {
                dropped("remove a test instance or a partly restored file", remove(&entry.path()));
            }
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        dropped("remove a test instance or a partly restored file", remove(&self.path));
    }
}

/// Removes a temporary folder, with the mounts that killed programs have left in it.
fn remove(place: &Path) -> Result<()> {
    let all = fs::read_dir(place.join(FOLDER)).into_iter().flatten().flatten().map(|entry| entry.path());
    all.filter(|path| matches!(statvfs(path), Err(Errno::NOTCONN))).try_for_each(|dead| unmount(&dead))?;
    Ok(fs::remove_dir_all(place)?)
}
