//! SQLite applies any log (`-wal`, `-journal`) that it finds beside a database, even one from another state. A leftover
//! log would corrupt a restored database.
//!
//! So a log that the checkpoint does not hold is put aside together with its old database, because they are consistent
//! only as a pair. If a program has the database open, it would go on writing to the moved files. Then nothing is
//! touched, and the database is reported.

use std::collections::HashSet;
use std::fs::File;

use rustix::process::{Flock, FlockType, fcntl_getlk};
use zoneward_base::message::Text;

use crate::beneath::split;
use crate::extract::{ExtractError, Extractor};
use crate::fsx;
use crate::scan::database::{self, JOURNAL, SHARED, WAL};
use crate::tree::entry::EntryKind;

/// Offset and length of SQLite's shared lock. Each reader locks one or all of these bytes; in WAL mode, for as long as
/// it has the database open.
const READERS: (u64, u64) = (0x4000_0002, 510);
/// The version number with which a `-shm` file begins, in the machine's byte order.
const INDEX: u32 = 3_007_000;

/// The logs that the checkpoint holds, by their paths in the root.
#[derive(Debug, Default)]
pub(super) struct StoredLogs(HashSet<Vec<u8>>);

impl StoredLogs {
    pub fn note(&mut self, at: &[u8]) {
        if let Some((_, end)) = database::owner(split(at).1)
            && end != SHARED
        {
            self.0.insert(at.to_vec());
        }
    }

    /// Whether the database at `at` has a log from another state: one with content, which the checkpoint does not hold.
    pub fn has_other(&self, extractor: &mut Extractor<'_>, at: &[u8]) -> Result<bool, ExtractError> {
        for end in [WAL, JOURNAL] {
            let path = [at, end].concat();
            if !self.0.contains(&path)
                && let Some((meta, file)) = extractor.existing(&path)?
                && meta.kind == EntryKind::File
                && meta.size > 0
            {
                // A finished journal begins with a zero. An unreadable one counts as live.
                let mut first = [1];
                let read = fsx::read_exact_at(&file, &mut first, 0);
                if end == WAL || read.is_err() || first != [0] {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Puts aside the foreign logs at `at`, before a restored database gets that name. `old`: the old file is still
    /// there.
    pub fn make_way(&self, extractor: &mut Extractor<'_>, at: &[u8], old: bool) -> Result<(), ExtractError> {
        refuse_if_used(extractor, at)?;
        if old && self.has_other(extractor, at)? {
            extractor.put_aside(at)?;
        }
        for end in [WAL, JOURNAL, SHARED] {
            let path = [at, end].concat();
            if self.0.contains(&path) {
                continue;
            }
            // The log is closed again before it is moved.
            let is_file = matches!(extractor.existing(&path)?, Some((meta, _)) if meta.kind == EntryKind::File);
            if is_file {
                extractor.put_aside(&path)?;
            }
        }
        Ok(())
    }
}

/// The restored files whose logs may still come. Paths arrive sorted, so each one here is a prefix of the next.
#[derive(Debug, Default)]
pub(super) struct LogOwners(Vec<Vec<u8>>);

impl LogOwners {
    /// Takes the next path. Returns whether it is named like the log of a database that is not restored.
    pub fn lacks_owner(&mut self, at: &[u8]) -> bool {
        self.0.retain(|file| at.starts_with(file));
        let lacks = match database::owner(at) {
            Some((owner, _)) => self.0.iter().all(|file| file != owner),
            None => false,
        };
        self.0.push(at.to_vec());
        lacks
    }
}

/// Fails if the log at `at`, which is restored without its database, would land beside an existing one.
pub(super) fn refuse_beside_database(extractor: &mut Extractor<'_>, at: &[u8]) -> Result<(), ExtractError> {
    let Some((database, _)) = database::owner(at) else { return Ok(()) };
    match extractor.existing(database)? {
        Some((meta, file)) if meta.kind == EntryKind::File && database::is_one(&file).unwrap_or(true) => {
            Err(ExtractError::LoneLog)
        }
        _ => Ok(()),
    }
}

/// Whether a file is a `-shm` index. It is not restored: SQLite rebuilds it, and a stale one only misleads.
pub(super) fn is_index(at: &[u8], content: &[u8]) -> bool {
    let Some(version) = content.first_chunk::<4>() else { return false };
    if u32::from_le_bytes(*version) != INDEX && u32::from_be_bytes(*version) != INDEX {
        return false;
    }
    let Some((_, end)) = database::owner(at) else { return false };
    end == SHARED
}

/// Fails if `at` is named like the log of a database that a program has open.
pub(super) fn refuse_log_of_used(extractor: &mut Extractor<'_>, at: &[u8]) -> Result<(), ExtractError> {
    match database::owner(at) {
        Some((database, _)) => refuse_if_used(extractor, database),
        None => Ok(()),
    }
}

pub(super) fn refuse_if_used(extractor: &mut Extractor<'_>, at: &[u8]) -> Result<(), ExtractError> {
    let Some((meta, file)) = extractor.existing(at)? else { return Ok(()) };
    let is_database = meta.kind == EntryKind::File && database::is_one(&file).unwrap_or(false);
    if !is_database {
        return Ok(());
    }
    match used_by(&file) {
        Some(program) => Err(ExtractError::InUse(program)),
        None => Ok(()),
    }
}

/// The program that has a database open, as far as its locks tell.
fn used_by(file: &File) -> Option<Text> {
    let asked = Flock { start: READERS.0, length: READERS.1, ..Flock::from(FlockType::WriteLock) };
    // On a file system without locks, the database counts as unused.
    let held = fcntl_getlk(file, &asked).ok().flatten()?;
    let Some(pid) = held.pid else { return Some(t!("a program")) };
    let pid = pid.as_raw_nonzero();
    let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    Some(match name.trim() {
        "" => t!("process {pid}"),
        name => t!("{name} (process {pid})"),
    })
}
