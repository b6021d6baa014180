//! A file that is written while it is read gives a mix of two states. So the packer reads from a copy that cannot
//! change, where it can get one: a clone (reflink) of the file, or a consistent copy of an SQLite database in use.
//!
//! A database in use of which no such copy can be made is still stored, but must be marked as unsteady.

use std::fs::File;

use super::{PackContext, PackTask};
use crate::limits::SMALL_FILE_MAX;
use crate::scan::database::{self, NoDatabaseCopy};
use crate::scan::walk::{ScannedEntry, SqliteRole};
use crate::tree::attrs;
use crate::tree::entry::{Meta, Stamp};

/// Which files are read from a reflink copy, where their file system supports that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloneUse {
    Never,
    /// Only files that are being written. A copy flushes the file and bypasses the page cache, which would slow down
    /// the reading of all others.
    WhenWritten,
    Always,
}

/// The content to read for one file.
#[derive(Default)]
pub(super) struct FileImage {
    /// A copy with its metadata. Without one, the file itself is read.
    pub copy: Option<(File, Meta)>,
    /// It is a database that includes the changes of its log.
    pub whole: bool,
    /// It is a database in use without a consistent copy. It may be corrupt even if it does not change while it is
    /// read.
    pub doubtful: bool,
}

impl PackTask {
    /// Chooses the image to read for an open file. `again`: the file changed during the last reading.
    pub(super) fn image(
        &self,
        seen: &ScannedEntry,
        (file, now): (&File, &Meta),
        again: bool,
        shared: &PackContext<'_>,
    ) -> FileImage {
        // A file that changed just now may change again while it is read, and keep the same times.
        let may_be_written = again || shared.settings.is_racy(now);
        // Reading a small file twice is cheaper than a copy.
        let is_worth_a_clone = again || (may_be_written && now.size >= SMALL_FILE_MAX);
        let clone = || match self.clones {
            CloneUse::Always => seen.image(file),
            CloneUse::WhenWritten if is_worth_a_clone && crate::system::reflink::may_support(file) => seen.image(file),
            CloneUse::WhenWritten | CloneUse::Never => None,
        };
        let has_active_log = seen.in_use == Some(SqliteRole::Database);
        let is_database_in_use = has_active_log || (may_be_written && database::is_one(file).unwrap_or(false));
        let databases = match &self.databases {
            Some(databases) if is_database_in_use => databases,
            _ => return FileImage { copy: clone(), ..FileImage::default() },
        };
        // A commit changes the log at once, and the database later. The copy may also have commits from after this
        // time.
        let committed = seen.log_written();
        let doubtful = || FileImage { copy: clone(), whole: false, doubtful: true };
        match databases.copy(seen, file, again, &shared.progress.stop) {
            Ok(Some(copy)) => match with_meta(copy, file, committed) {
                Ok(copy) => FileImage { copy: Some(copy), whole: true, doubtful: false },
                Err(NoDatabaseCopy) => doubtful(),
            },
            // The database file has all changes by now.
            Ok(None) => FileImage { copy: clone(), whole: true, doubtful: false },
            Err(NoDatabaseCopy) => doubtful(),
        }
    }
}

/// Gives a copy the owner and mode of the database, and the time of its last commit. Size and times do not tell whether
/// the database changed since, so the inode is 0: the next backup reads it again.
fn with_meta(copy: File, file: &File, committed: Option<Stamp>) -> Result<(File, Meta), NoDatabaseCopy> {
    let size = attrs::meta_of(&copy).map_err(|_| NoDatabaseCopy)?.size;
    let live = attrs::meta_of(file).map_err(|_| NoDatabaseCopy)?;
    let mtime = match committed {
        Some(committed) => committed.max(live.mtime),
        None => live.mtime,
    };
    Ok((copy, Meta { size, mtime, ino: 0, ..live }))
}
