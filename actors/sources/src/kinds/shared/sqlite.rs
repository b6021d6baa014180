//! Consistent copies of SQLite databases that are in use during a backup.
//!
//! SQLite's backup API reads a point-in-time snapshot. The database and its WAL index (`-shm`) are opened read-only,
//! and never if opening would create files beside them. The copy is an unnamed file in the state directory, so it
//! disappears however the process ends.
//!
//! That API blocks the writers of a database without a WAL. So such a database is copied between writes, if possible.
//!
//! A crashed program leaves a database that needs its log, and some programs keep theirs locked while they run. In
//! these cases both files are copied while they do not change, and SQLite recovers the copy.
//!
//! `VACUUM INTO` would move pages, so that each backup would store the whole database again.

mod file_copy;
mod unlocked;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Seek};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use rusqlite::backup::{Backup, StepResult};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags, ffi};
use rustix::fs::{FlockOperation, fcntl_lock};
use zoneward_base::message::{Text, messages};
use zoneward_sectors::fsx::{self, FileCall, gate};
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::scan::database::{DatabaseCopier, NoDatabaseCopy, SHARED, WAL};
use zoneward_sectors::scan::walk::{FileClaim, ScannedEntry};
use zoneward_zone::home::files;
use zoneward_zone::util::path_warnings::told;

/// How long a program may keep a database locked.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The retry delay for a locked database.
const PAUSE: Duration = Duration::from_millis(20);
/// Bytes copied between two cancellation checks.
const STEP: u64 = 8 << 20;
/// After this long without a change, the next one shows in the timestamps of any file system.
const REST: Duration = Duration::from_secs(3);
/// Bytes that stay free in the state directory: the zone's state is there too.
const SPARE: u64 = 32 << 20;

const LOCKED: &str = "this database was locked during the copy, because its application was writing continuously. \
     Writes that do not wait for a lock may have failed. To avoid this, use a snapshot, or journal_mode=wal in the \
     application";

/// Why there is no complete copy.
#[messages]
#[derive(Debug, thiserror::Error)]
enum SqliteCopyError {
    #[error("a program keeps it locked and writes to it")]
    Locked,
    #[error("copying it needs {needed} bytes in {home}, but only {free} are free", home = home.display())]
    NoRoom { needed: u64, free: u64, home: PathBuf },
    #[error("SQLite cannot read it: {0}")]
    Sqlite(#[from] rusqlite::Error),
    #[error("its last transaction spans several databases and was interrupted")]
    Several,
    #[error("cannot {what}: {source}")]
    Io { what: &'static str, source: io::Error },
    #[error("interrupted")]
    Interrupted,
}

fn io_at(what: &'static str) -> impl FnOnce(io::Error) -> SqliteCopyError {
    move |source| SqliteCopyError::Io { what, source }
}

#[derive(Debug)]
pub struct SqliteCopier {
    dir: PathBuf,
    spare: u64,
    /// The databases that could not be copied, and why, by path in the source.
    failed: Mutex<BTreeMap<Vec<u8>, Text>>,
    /// The databases whose writers were blocked.
    locked: Mutex<BTreeSet<Vec<u8>>>,
}

const FAILED_MAX: usize = 1000;

/// The folder for copies that need a name.
fn folder(home: &Path) -> PathBuf {
    files::DATABASES.path(home)
}

/// Removes the copies that a killed run left. Only the process that may write the local state creates any.
pub fn sweep(home: &Path) {
    let dir = folder(home);
    // A leftover only takes space, and the next run tries again.
    let Ok(Some(_alone)) = File::open(&dir).and_then(fsx::LockedFile::take) else { return };
    for name in fsx::list(&dir).unwrap_or_default() {
        zoneward_zone::util::log::dropped("remove an old copy of a database", fsx::remove_file(&dir.join(name)));
    }
}

impl SqliteCopier {
    pub fn new(home: &Path) -> Self {
        Self { dir: folder(home), spare: SPARE, failed: Mutex::default(), locked: Mutex::default() }
    }

    /// Why there is no complete copy of a database, by its path in the source.
    pub fn take_failed(&self) -> BTreeMap<Vec<u8>, Text> {
        std::mem::take(&mut self.failed.lock())
    }

    /// The warnings for databases whose writers were blocked.
    pub fn lock_notes(&self) -> Vec<Text> {
        let all = self.locked.lock();
        all.iter().map(|path| told(path, LOCKED)).collect()
    }

    /// Makes the folder, and keeps sweeps out of it. A follower makes its copies beside a backup, which sweeps.
    fn hold_folder(&self) -> io::Result<File> {
        fsx::create_dir_all(&self.dir, 0o700)?;
        let folder = File::open(&self.dir)?;
        folder.lock_shared().map(|()| folder)
    }

    fn make(&self, seen: &ScannedEntry, file: &File, stop: &AtomicBool) -> Result<File, SqliteCopyError> {
        let _claim = claim(seen.file_key(), stop)?;
        let _copying = self.hold_folder().map_err(io_at("create a folder for its copy"))?;
        self.refuse_if_full(seen, file)?;
        // No index: its program died, or uses the database exclusively. SQLite would need to create one.
        if has(seen, WAL)? && !has(seen, SHARED)? {
            match self.put_in_order(seen, file, stop) {
                // Or the program was just opening or closing it.
                Err(SqliteCopyError::Locked) => {}
                done => return done,
            }
        }
        match self.live(seen, file, stop) {
            Err(SqliteCopyError::Locked) => self.put_in_order(seen, file, stop),
            // A transaction was interrupted, and no program is there to roll it back.
            Err(SqliteCopyError::Sqlite(e)) if code(&e) == ffi::SQLITE_READONLY_ROLLBACK => {
                self.put_in_order(seen, file, stop)
            }
            done => done,
        }
    }

    fn refuse_if_full(&self, seen: &ScannedEntry, file: &File) -> Result<(), SqliteCopyError> {
        let size = |m: Option<zoneward_sectors::tree::entry::Meta>| m.map_or(0, |m| m.size);
        let log = size(seen.beside(WAL).map_err(io_at("inspect its log"))?);
        let needed = file.metadata().map_err(io_at("inspect it"))?.len().saturating_add(log);
        let space = rustix::fs::statvfs(&self.dir).map_err(|e| io_at("check the free space")(e.into()))?;
        let free = space.f_bavail.saturating_mul(space.f_frsize);
        match free >= needed.saturating_add(self.spare) {
            true => Ok(()),
            false => Err(SqliteCopyError::NoRoom { needed, free, home: self.dir.clone() }),
        }
    }

    /// Copies a database that programs may be writing to.
    fn live(&self, seen: &ScannedEntry, file: &File, stop: &AtomicBool) -> Result<File, SqliteCopyError> {
        let path = seen.place().map_err(io_at("find its folder"))?;
        if !keeps_log(file).map_err(io_at("read it"))? {
            if let Some(copy) = self.in_a_pause(seen, file, stop)? {
                return Ok(copy);
            }
            let copy = self.copy_of(&path, stop)?;
            self.locked.lock().insert(seen.path.clone());
            return Ok(copy);
        }
        // This lock blocks no program that uses a WAL. One that exits meanwhile leaves its WAL in place.
        let _held = SharedLock::take(file, stop)?;
        if !has(seen, WAL)? {
            // SQLite would make a log. As long as there is none, no program has written.
            let copy = self.nameless_file()?;
            if copy_while(file, &copy, stop, || has(seen, WAL).is_ok_and(|there| !there))? {
                return Ok(copy);
            }
        }
        // A program makes the log first, and then its index.
        patiently(stop, || if has(seen, SHARED).unwrap_or(true) { Ok(()) } else { Err(busy()) })?;
        let index = seen
            .beside(SHARED)
            .map_err(io_at("inspect the files next to it"))?
            .filter(|index| index.ino != seen.meta.ino);
        let _claim = index.map(|index| claim((seen.file_key().0, index.ino), stop)).transpose()?;
        self.copy_of(&path, stop)
    }

    fn copy_of(&self, path: &Path, stop: &AtomicBool) -> Result<File, SqliteCopyError> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let flags = flags | OpenFlags::SQLITE_OPEN_NOFOLLOW | OpenFlags::SQLITE_OPEN_EXRESCODE;
        let from = Connection::open_with_flags(address(path), flags)?;
        from.busy_timeout(Duration::ZERO)?;
        from.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        let (copy, mut to) = self.nameless()?;
        from.execute_batch("BEGIN")?;
        patiently(stop, || read(&from))?;
        let page: u32 = from.query_row("PRAGMA page_size", [], |row| row.get(0))?;
        let pages = i32::try_from(STEP / u64::from(page).max(512)).unwrap_or(i32::MAX);
        let backup = Backup::new(&from, &mut to)?;
        let step = || match backup.step(pages)? {
            StepResult::Busy | StepResult::Locked => Err(busy()),
            step => Ok(step),
        };
        while patiently(stop, step)? != StepResult::Done {}
        drop(backup);
        to.close().map_err(|(_, e)| e)?;
        Ok(copy)
    }

    fn nameless_file(&self) -> Result<File, SqliteCopyError> {
        let path = self.dir.join(SourceId::random().to_string());
        let file = fsx::create_new(&path, 0o600).map_err(io_at("create a file for its copy"))?;
        fsx::remove_file(&path).map_err(io_at("unlink its temporary copy"))?;
        Ok(file)
    }

    /// An empty database, and its unlinked file.
    fn nameless(&self) -> Result<(File, Connection), SqliteCopyError> {
        let path = self.dir.join(SourceId::random().to_string());
        let file = fsx::create_new(&path, 0o600).map_err(io_at("create a file for its copy"))?;
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let opened = Connection::open_with_flags(&path, flags);
        fsx::remove_file(&path).map_err(io_at("unlink its temporary copy"))?;
        let to = opened?;
        to.execute_batch("PRAGMA journal_mode=OFF; PRAGMA synchronous=OFF; PRAGMA locking_mode=EXCLUSIVE")?;
        Ok((file, to))
    }
}

impl DatabaseCopier for SqliteCopier {
    fn copy(
        &self,
        seen: &ScannedEntry,
        file: &File,
        again: bool,
        stop: &AtomicBool,
    ) -> Result<Option<File>, NoDatabaseCopy> {
        if !again && rests(seen, file) {
            return Ok(None);
        }
        self.make(seen, file, stop).map(Some).map_err(|e| {
            let mut failed = self.failed.lock();
            if failed.len() < FAILED_MAX {
                failed.insert(seen.path.clone(), Text::of(&e));
            }
            NoDatabaseCopy
        })
    }
}

/// Whether a database is entirely in its main file, and any further change would show in its timestamps.
fn rests(seen: &ScannedEntry, file: &File) -> bool {
    let age = || file.metadata().ok()?.modified().ok()?.elapsed().ok();
    !unlocked::is_written(file) && seen.log_written().is_none() && age().is_some_and(|age| age > REST)
}

/// Copies a file over another, sharing its blocks where the file system can. False as soon as `is_same` is.
fn copy_while(
    mut from: &File,
    mut to: &File,
    stop: &AtomicBool,
    is_same: impl Fn() -> bool,
) -> Result<bool, SqliteCopyError> {
    from.rewind().and_then(|()| to.rewind()).map_err(io_at("copy it"))?;
    let mut len = 0;
    loop {
        if stop.load(Ordering::Relaxed) {
            return Err(SqliteCopyError::Interrupted);
        }
        let piece = gate(FileCall::Write).and_then(|()| io::copy(&mut io::Read::take(from, STEP), &mut to));
        let piece = piece.map_err(io_at("copy it"))?;
        len += piece;
        if !is_same() {
            return Ok(false);
        }
        if piece < STEP {
            return to.set_len(len).and_then(|()| to.rewind()).map(|()| true).map_err(io_at("copy it"));
        }
    }
}

/// Waits until no other thread of this process copies a file.
fn claim(key: (u64, u64), stop: &AtomicBool) -> Result<FileClaim, SqliteCopyError> {
    loop {
        match FileClaim::try_take(key) {
            Some(claim) => return Ok(claim),
            None if stop.load(Ordering::Relaxed) => return Err(SqliteCopyError::Interrupted),
            None => std::thread::sleep(PAUSE),
        }
    }
}

fn has(seen: &ScannedEntry, end: &[u8]) -> Result<bool, SqliteCopyError> {
    seen.beside(end).map(|m| m.is_some()).map_err(io_at("inspect the files next to it"))
}

/// Whether a database is in WAL mode. If it is opened without a WAL file, SQLite creates one.
fn keeps_log(file: &File) -> io::Result<bool> {
    let mut versions = [0; 2];
    fsx::read_exact_at(file, &mut versions, 18)?;
    Ok(versions.contains(&2))
}

/// A shared lock on the entire database.
struct SharedLock<'a>(&'a File);

impl<'a> SharedLock<'a> {
    fn take(file: &'a File, stop: &AtomicBool) -> Result<Self, SqliteCopyError> {
        patiently(stop, || match fcntl_lock(file, FlockOperation::NonBlockingLockShared) {
            Ok(()) => Ok(()),
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS) => Err(busy()),
            // A file system without locks: SQLite fails too, with a better message.
            Err(_) => Ok(()),
        })?;
        Ok(Self(file))
    }
}

impl Drop for SharedLock<'_> {
    fn drop(&mut self) {
        // If this fails, closing the file releases the lock.
        let _ = fcntl_lock(self.0, FlockOperation::NonBlockingUnlock);
    }
}

/// Begins to read, and so takes the lock that this needs.
fn read(db: &Connection) -> rusqlite::Result<()> {
    db.query_row("PRAGMA schema_version", [], |_| Ok(()))
}

fn busy() -> rusqlite::Error {
    rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_BUSY), None)
}

fn code(e: &rusqlite::Error) -> i32 {
    match e {
        rusqlite::Error::SqliteFailure(e, _) => e.extended_code.into(),
        _ => ffi::SQLITE_ERROR,
    }
}

/// Retries while another program blocks the step, for a bounded time.
fn patiently<T>(stop: &AtomicBool, mut step: impl FnMut() -> rusqlite::Result<T>) -> Result<T, SqliteCopyError> {
    let begun = Instant::now();
    loop {
        if stop.load(Ordering::Relaxed) {
            return Err(SqliteCopyError::Interrupted);
        }
        let e = match step() {
            Ok(done) => return Ok(done),
            Err(e) => e,
        };
        let code = code(&e);
        // The last two: the index of the log is being made by another program.
        let passes = matches!(code & 0xff, ffi::SQLITE_BUSY | ffi::SQLITE_LOCKED | ffi::SQLITE_PROTOCOL)
            || matches!(code, ffi::SQLITE_READONLY_RECOVERY | ffi::SQLITE_READONLY_CANTINIT);
        if !passes {
            return Err(e.into());
        }
        if begun.elapsed() > TIMEOUT {
            return Err(SqliteCopyError::Locked);
        }
        std::thread::sleep(PAUSE);
    }
}

/// The URI that makes SQLite open a database and the index of its log read-only.
/// Without `readonly_shm`, SQLite would create a missing index even with `mode=ro`.
fn address(path: &Path) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/');
    format!("file:{}?mode=ro&readonly_shm=1", percent_encode(path.as_os_str().as_bytes(), ENCODED))
}

#[cfg(test)]
mod tests;
