//! Handles the logs beside SQLite databases that are restored.
//!
//! SQLite applies any log that it finds beside a database, even one from another state. So a log that the checkpoint
//! does not hold is put aside together with its database: they are whole only as a pair. If a program has the database
//! open, it would go on writing to the moved files. Then nothing is touched, and the database is reported.

use std::collections::HashSet;
use std::fs::File;

use rustix::process::{Flock, FlockType, fcntl_getlk};

use crate::beneath::split;
use crate::database::{self, JOURNAL, SHARED, WAL};
use crate::entry::Kind;
use crate::extract::{ExtractError, Extractor};
use crate::fsx;

/// The bytes that each reader of a database locks one of, or all. With a log, as long as it has the database open.
const READERS: (u64, u64) = (0x4000_0002, 510);
/// The version of an index of a log, with which it begins, in the byte order of the machine.
const INDEX: u32 = 3_007_000;

/// The logs that a checkpoint holds, by their place.
#[derive(Debug, Default)]
pub(super) struct Logs(HashSet<Vec<u8>>);

impl Logs {
    pub fn note(&mut self, at: &[u8]) {
        if database::owner(split(at).1).is_some_and(|(_, end)| end != SHARED) {
            self.0.insert(at.to_vec());
        }
    }

    /// Whether a log of another state lies beside a database: one that says something, and that the checkpoint does not hold.
    pub fn has_other(&self, extractor: &mut Extractor<'_>, at: &[u8]) -> Result<bool, ExtractError> {
        for end in [WAL, JOURNAL] {
            let path = [at, end].concat();
            if !self.0.contains(&path)
                && let Some((meta, file)) = extractor.existing(&path)?
                && meta.kind == Kind::File
                && meta.size > 0
            {
                // A journal that is done with begins with a zero. One that cannot be read counts.
                let mut first = [1];
                let read = fsx::read_exact_at(&file, &mut first, 0);
                if end == WAL || read.is_err() || first != [0] {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Sees to it that a database which is about to stand at `at` has no log of another state beside it. `old`: what stands
    /// there now is not the new one yet.
    pub fn make_way(&self, extractor: &mut Extractor<'_>, at: &[u8], old: bool) -> Result<(), ExtractError> {
        refuse_if_used(extractor, at)?;
        if old && self.has_other(extractor, at)? {
            extractor.put_aside(at)?;
        }
        for end in [WAL, JOURNAL, SHARED] {
            let path = [at, end].concat();
            if !self.0.contains(&path)
                && matches!(extractor.existing(&path)?, Some((meta, _)) if meta.kind == Kind::File)
            {
                extractor.put_aside(&path)?;
            }
        }
        Ok(())
    }
}

/// The files of a restore whose logs may still come. Names come sorted, so each begins with those before it.
#[derive(Debug, Default)]
pub(super) struct Owners(Vec<Vec<u8>>);

impl Owners {
    /// Takes the next place. True if it is named like a log, and nothing of its database's name is restored.
    pub fn lacks_owner(&mut self, at: &[u8]) -> bool {
        self.0.retain(|file| at.starts_with(file));
        let lacks = database::owner(at).is_some_and(|(owner, _)| self.0.iter().all(|file| file != owner));
        self.0.push(at.to_vec());
        lacks
    }
}

/// A log that comes without its database must not be laid beside another one.
pub(super) fn refuse_beside_database(extractor: &mut Extractor<'_>, at: &[u8]) -> Result<(), ExtractError> {
    let Some((database, _)) = database::owner(at) else { return Ok(()) };
    match extractor.existing(database)? {
        Some((meta, file)) if meta.kind == Kind::File && database::is_one(&file).unwrap_or(true) => {
            Err(ExtractError::LoneLog)
        }
        _ => Ok(()),
    }
}

/// Whether a file is the index of a log: SQLite makes it anew, and one of another time only misleads.
pub(super) fn is_index(at: &[u8], content: &[u8]) -> bool {
    let begins =
        content.first_chunk().is_some_and(|b| [u32::from_le_bytes(*b), u32::from_be_bytes(*b)].contains(&INDEX));
    begins && database::owner(at).is_some_and(|(_, end)| end == SHARED)
}

/// A log that is restored belongs to a database that no program may have open.
pub(super) fn refuse_log_of_used(extractor: &mut Extractor<'_>, at: &[u8]) -> Result<(), ExtractError> {
    match database::owner(at) {
        Some((database, _)) => refuse_if_used(extractor, database),
        None => Ok(()),
    }
}

pub(super) fn refuse_if_used(extractor: &mut Extractor<'_>, at: &[u8]) -> Result<(), ExtractError> {
    let Some((meta, file)) = extractor.existing(at)? else { return Ok(()) };
    let is_one = meta.kind == Kind::File && database::is_one(&file).unwrap_or(false);
    match is_one.then(|| used_by(&file)).flatten() {
        Some(program) => Err(ExtractError::InUse(program)),
        None => Ok(()),
    }
}

/// The program that has a database open, as far as its locks tell.
fn used_by(file: &File) -> Option<String> {
    let asked = Flock { start: READERS.0, length: READERS.1, ..Flock::from(FlockType::WriteLock) };
    // Where a file system knows no locks, nobody holds any.
    let held = fcntl_getlk(file, &asked).ok().flatten()?;
    let Some(pid) = held.pid else { return Some("a program".into()) };
    let pid = pid.as_raw_nonzero();
    let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    Some(match name.trim() {
        "" => format!("process {pid}"),
        name => format!("{name} (process {pid})"),
    })
}
