//! Copies a database without a write-ahead log while its program is idle. A lock would make the program's writes wait
//! or fail, so none is taken. The copy is valid only if nothing was written meanwhile.

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Flock, FlockType, fcntl_getlk};
use zoneward_sectors::fsx;
use zoneward_sectors::scan::walk::ScannedEntry;
use zoneward_sectors::tree::attrs;
use zoneward_sectors::tree::entry::Meta;

use super::{SqliteCopier, SqliteCopyError, copy_while, io_at};

/// The minimum time and number of copies spent looking for a pause.
const SEARCH: Duration = Duration::from_secs(1);
const TRIES: u32 = 3;
/// The poll interval for the end of a transaction.
const LOOK: Duration = Duration::from_millis(1);
/// The bytes that a program locks from the start of a transaction, and those that it locks to write to the database.
const RESERVED: (u64, u64) = (0x4000_0001, 1);
const EXCLUSIVE: (u64, u64) = (0x4000_0002, 510);

/// The times and the counter in the header. Each commit changes them.
type Mark = (Meta, [u8; 4]);

/// Whether a program has locked these bytes for writing. Asking takes no lock.
fn is_locked(file: &File, (start, length): (u64, u64)) -> bool {
    // On a file system without locks, nobody holds any.
    fcntl_getlk(file, &Flock { start, length, ..Flock::from(FlockType::ReadLock) }).is_ok_and(|held| held.is_some())
}

/// Whether a program may be writing to the database's own file.
pub(super) fn is_written(file: &File) -> bool {
    is_locked(file, EXCLUSIVE)
}

fn mark(file: &File) -> io::Result<Mark> {
    let mut counter = [0; 4];
    fsx::read_exact_at(file, &mut counter, 24)?;
    Ok((attrs::meta_of(file)?, counter))
}

/// Whether a transaction was interrupted: its journal exists, but its program is gone.
fn is_cut(seen: &ScannedEntry, file: &File) -> bool {
    !is_locked(file, RESERVED) && seen.log_written().is_some() && !is_locked(file, RESERVED)
}

impl SqliteCopier {
    /// `None`: no pause was long enough.
    pub(super) fn in_a_pause(
        &self,
        seen: &ScannedEntry,
        file: &File,
        stop: &AtomicBool,
    ) -> Result<Option<File>, SqliteCopyError> {
        let begun = Instant::now();
        let mut copy = None;
        for tries in 0.. {
            if tries >= TRIES && begun.elapsed() > SEARCH {
                break;
            }
            let Some(before) = between_changes(file, stop)? else { break };
            if is_cut(seen, file) {
                match self.put_in_order(seen, file, stop) {
                    Err(SqliteCopyError::Locked) => continue,
                    done => return done.map(Some),
                }
            }
            // The lock first: once it is gone, the mark shows what was written under it.
            let is_same = || !is_written(file) && mark(file).is_ok_and(|now| now == before);
            if let Some((clone, _)) = seen.image(file)
                && is_same()
            {
                return Ok(Some(clone));
            }
            // Overwriting the last attempt is quicker than a new file.
            let to = copy.take().map_or_else(|| self.nameless_file(), Ok)?;
            if copy_while(file, &to, stop, is_same)? {
                return Ok(Some(to));
            }
            copy = Some(to);
        }
        Ok(None)
    }
}

/// Waits until no program writes, and returns the mark of that moment.
fn between_changes(file: &File, stop: &AtomicBool) -> Result<Option<Mark>, SqliteCopyError> {
    let begun = Instant::now();
    while begun.elapsed() <= SEARCH {
        if stop.load(Ordering::Relaxed) {
            return Err(SqliteCopyError::Interrupted);
        }
        let mark = mark(file).map_err(io_at("read it"))?;
        if !is_written(file) {
            return Ok(Some(mark));
        }
        std::thread::sleep(LOOK);
    }
    Ok(None)
}
