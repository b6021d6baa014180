//! A plain copy of an SQLite database in use may lack its last commits, or be corrupt. The scan recognises such a
//! database by the files beside it: the write-ahead log, the rollback journal and the shared memory.
//!
//! The database and its log get an [`SqliteRole`] mark, so that the packer makes a consistent copy. Side files that add
//! nothing to their database are skipped. A file is taken for a log only if its first bytes allow that: an ordinary
//! file with such a name must be stored.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use rustix::fs::{AtFlags, CWD, Mode, OFlags, openat, readlinkat};

use super::{ScannedEntry, SqliteRole};
use crate::beneath::split;
use crate::fsx::{self, FileCall, gate};
use crate::kernel::status;
use crate::scan::database_files::{self, JOURNAL, SHARED, WAL};
use crate::tree::attrs;
use crate::tree::entry::{EntryKind, Meta, Stamp};

/// The databases of a directory.
pub(super) struct DirDatabases {
    /// The sorted names that have a sibling with a sidecar file's suffix.
    owners: Vec<Vec<u8>>,
    /// The databases whose side files may still follow, each with whether its log holds changes.
    databases: Vec<(Vec<u8>, bool)>,
}

impl DirDatabases {
    pub fn new(owners: Vec<Vec<u8>>) -> Self {
        Self { owners, databases: Vec::new() }
    }

    /// Takes the next file of the directory, and marks its role in a database. True if it is not to be stored: its
    /// database is complete without it.
    pub fn is_needless(&mut self, seen: &mut ScannedEntry) -> bool {
        if self.owners.is_empty() || seen.meta.kind != EntryKind::File {
            return false;
        }
        let name = split(&seen.path).1.to_vec();
        // Names are sorted, so those with a common prefix are adjacent.
        self.databases.retain(|(database, _)| name.starts_with(database));
        if let Some((owner, end)) = database_files::owner(&name)
            && let Some((_, in_use)) = self.databases.iter().find(|(database, _)| database == owner)
            && seen.may_be_log()
        {
            let holds_changes = *in_use && end != SHARED && seen.meta.size > 0;
            if !holds_changes {
                return true;
            }
            seen.in_use = Some(SqliteRole::Log);
            return false;
        }
        if self.owners.binary_search(&name).is_ok() && seen.is_database() {
            seen.detect_sqlite_log();
            self.databases.push((name, seen.in_use.is_some()));
        }
        false
    }
}

impl ScannedEntry {
    pub(super) fn is_database(&self) -> bool {
        self.meta.kind == EntryKind::File && self.open().and_then(|f| database_files::is_one(&f)).unwrap_or(false)
    }

    /// Whether a file with a log's name may be one. Ordinary files have such names too, and no database holds their
    /// content.
    pub fn may_be_log(&self) -> bool {
        let mut head = [0; 8];
        let read = self.open().and_then(|file| fsx::read_full_at(&file, &mut head, 0));
        let Ok(len) = read else { return true };
        database_files::is_log(&head[..len])
    }

    /// Marks a database as in use when the log beside it holds changes.
    pub(super) fn detect_sqlite_log(&mut self) {
        self.in_use = if self.log_written().is_some() { Some(SqliteRole::Database) } else { None };
    }

    /// When the log beside a database was last written, if there is one that holds changes.
    pub fn log_written(&self) -> Option<Stamp> {
        let written = |end: &[u8]| match self.beside(end) {
            Ok(Some(log)) if log.kind == EntryKind::File && log.size > 0 => Some(log.mtime),
            _ => None,
        };
        let wal = written(WAL);
        let mut journal = written(JOURNAL);
        // The journal of a finished transaction begins with a zero. One that cannot be read counts as unfinished.
        if journal.is_some() && matches!(self.journal_begins(), Ok(0)) {
            journal = None;
        }
        [wal, journal].into_iter().flatten().max()
    }

    /// The metadata of the sibling whose name has this suffix added.
    pub fn beside(&self, end: &[u8]) -> io::Result<Option<Meta>> {
        gate(FileCall::Stat)?;
        self.with_dir(|dir, name| match status(dir, &[name, end].concat()[..], AtFlags::SYMLINK_NOFOLLOW) {
            Ok(s) => Ok(attrs::meta_from(&s)),
            Err(rustix::io::Errno::NOENT) => Ok(None),
            Err(e) => Err(e.into()),
        })
    }

    /// Opens the sibling whose name has this suffix added, for reading.
    pub fn open_beside(&self, end: &[u8]) -> io::Result<File> {
        gate(FileCall::Open)?;
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let fd = self.with_dir(|dir, name| Ok(openat(dir, [name, end].concat(), flags, Mode::empty())?))?;
        Ok(File::from(fd))
    }

    fn journal_begins(&self) -> io::Result<u8> {
        let mut first = [0];
        fsx::read_exact_at(&self.open_beside(JOURNAL)?, &mut first, 0)?;
        Ok(first[0])
    }

    /// The entry's absolute path without symbolic links, for callers that cannot use an open file.
    pub fn place(&self) -> io::Result<PathBuf> {
        self.with_dir(|dir, name| {
            let dir = readlinkat(CWD, format!("/proc/self/fd/{}", dir.as_raw_fd()), Vec::new())?;
            let path = [dir.as_bytes(), b"/", name].concat();
            Ok(PathBuf::from(std::ffi::OsString::from_vec(path)))
        })
    }
}
