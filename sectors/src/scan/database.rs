//! Consistent copies of the SQLite databases among a source's files.
//!
//! The last changes of `app.db` are in `app.db-wal` or `app.db-journal` beside it. Files that are read one after the
//! other while a program writes to them are inconsistent. So SQLite-aware code makes a complete copy
//! ([`DatabaseCopier`]), which is stored in place of them all.

use std::fs::File;
use std::sync::atomic::AtomicBool;

pub use crate::scan::database_files::{JOURNAL, SHARED, WAL, begins_log, begins_one, is_log, is_one, owner};
use crate::scan::walk::ScannedEntry;

/// There is no whole copy of a database. The implementation of [`DatabaseCopier`] reports why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoDatabaseCopy;

/// Makes whole copies of databases in use.
pub trait DatabaseCopier: Send + Sync + std::fmt::Debug {
    /// A point-in-time copy of the database `seen`, which is open as `file`, with all committed changes. `None` if it
    /// is idle, so that it can be read like any file. `again`: it changed during such a read.
    ///
    /// This process must open it only through [`ScannedEntry::open`]: closing another handle would release the locks
    /// that keep writers out meanwhile.
    fn copy(
        &self,
        seen: &ScannedEntry,
        file: &File,
        again: bool,
        stop: &AtomicBool,
    ) -> Result<Option<File>, NoDatabaseCopy>;
}
