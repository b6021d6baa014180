//! Databases that SQLite cannot read in place. Database and log are copied as files. If nobody wrote meanwhile, the
//! copy is crash-consistent, and SQLite recovers it.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use rusqlite::{Connection, OpenFlags};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::scan::database::{JOURNAL, SHARED, WAL};
use zoneward_sectors::scan::walk::ScannedEntry;
use zoneward_sectors::tree::attrs;
use zoneward_sectors::tree::entry::Meta;

use super::{SqliteCopier, SqliteCopyError, copy_while, io_at, read};

/// Attempts to copy files that change meanwhile.
const TRIES: u32 = 4;
/// Two changes that are this far apart get different times from the file system.
const TICK: Duration = Duration::from_millis(50);
/// A journal with this ending names a super-journal, which decides the commit.
const NAMES_ANOTHER: [u8; 8] = [0xd9, 0xd5, 0x05, 0xf9, 0x20, 0xa1, 0x63, 0xd7];

/// A copy that SQLite can open by name, with its companion files. Dropping it removes them all.
struct NamedCopy(PathBuf);

impl NamedCopy {
    fn with(&self, end: &[u8]) -> PathBuf {
        let mut name = self.0.clone().into_os_string();
        name.push(std::ffi::OsStr::new(std::str::from_utf8(end).unwrap_or_default()));
        name.into()
    }
}

impl Drop for NamedCopy {
    fn drop(&mut self) {
        for end in [&b""[..], WAL, JOURNAL, SHARED] {
            // The next run removes any leftover.
            zoneward_zone::util::log::dropped("remove a copy of a database", fsx::remove_file(&self.with(end)));
        }
    }
}

/// The files' metadata. It stays equal if nobody writes to them.
type Mark = [Option<Meta>; 3];

fn mark(seen: &ScannedEntry, file: &File) -> Result<Mark, SqliteCopyError> {
    let all = || -> io::Result<Mark> { Ok([Some(attrs::meta_of(file)?), seen.beside(WAL)?, seen.beside(JOURNAL)?]) };
    all().map_err(io_at("inspect it"))
}

impl SqliteCopier {
    pub(super) fn put_in_order(
        &self,
        seen: &ScannedEntry,
        file: &File,
        stop: &AtomicBool,
    ) -> Result<File, SqliteCopyError> {
        for _ in 0..TRIES {
            let before = mark(seen, file)?;
            std::thread::sleep(TICK);
            if mark(seen, file)? != before {
                continue;
            }
            let copy = NamedCopy(self.dir.join(SourceId::random().to_string()));
            copy_all(seen, file, &copy, stop)?;
            if mark(seen, file)? == before {
                return recover(&copy.0);
            }
        }
        Err(SqliteCopyError::Locked)
    }
}

fn copy_all(seen: &ScannedEntry, file: &File, copy: &NamedCopy, stop: &AtomicBool) -> Result<(), SqliteCopyError> {
    copy_to(file, &copy.0, stop)?;
    for end in [WAL, JOURNAL] {
        match seen.open_beside(end) {
            Ok(log) if end == JOURNAL && names_another(&log).map_err(io_at("read its log"))? => {
                return Err(SqliteCopyError::Several);
            }
            Ok(log) => copy_to(&log, &copy.with(end), stop)?,
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => return Err(io_at("read its log")(e)),
        }
    }
    Ok(())
}

fn copy_to(from: &File, path: &Path, stop: &AtomicBool) -> Result<(), SqliteCopyError> {
    let to = fsx::create_new(path, 0o600).map_err(io_at("create a file for its copy"))?;
    copy_while(from, &to, stop, || true).map(drop)
}

fn names_another(journal: &File) -> io::Result<bool> {
    let len = journal.metadata()?.len();
    let mut end = [0; NAMES_ANOTHER.len()];
    let Some(at) = len.checked_sub(end.len() as u64) else { return Ok(false) };
    fsx::read_exact_at(journal, &mut end, at)?;
    Ok(end == NAMES_ANOTHER)
}

/// Rolls back an interrupted transaction, or applies the log.
fn recover(path: &Path) -> Result<File, SqliteCopyError> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let db = Connection::open_with_flags(path, flags | OpenFlags::SQLITE_OPEN_EXRESCODE)?;
    db.execute_batch("PRAGMA synchronous=OFF; PRAGMA locking_mode=EXCLUSIVE")?;
    read(&db)?;
    db.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)")?;
    db.close().map_err(|(_, e)| e)?;
    fsx::open_read(path).map_err(io_at("read its copy"))
}
