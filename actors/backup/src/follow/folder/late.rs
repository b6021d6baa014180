//! A large file that changes all the time would keep the follower reading without a pause. So a file that was slow to
//! read gets a cooldown: its changes are deferred for a multiple of that time. Files that are too large for the
//! journal, or unreadable, are skipped too.
//!
//! All of these are *late*: the recovery point lacks their last change, and says so. A file's hard links and a
//! database's logs are deferred with it, so that a recovery point never has one without the other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use zoneward_sectors::path_display::show_path;
use zoneward_sectors::scan::diff::EntryChange;
use zoneward_sectors::scan::walk::SqliteRole;
use zoneward_sources::partial_survey::ScanScope;
use zoneward_sources::ready::SourceVerdict;
use zoneward_zone::follow_status::LOOK_EVERY;

use super::to_read;
use crate::journal::spool::COMPACT_LEN;

/// A file's cooldown, as a multiple of its read time.
const REST_FACTOR: f64 = 10.0;
/// Bytes. A smaller file gets a cooldown only if it is a database in use.
const REST_LEN_MIN: u64 = 8 << 20;
/// A database's cooldown if copying it blocked its program, or gave no intact copy.
const TROUBLED_REST: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Why {
    Resting,
    TooLarge,
    Unreadable,
}

#[derive(Clone, Default)]
pub(super) struct LateFiles {
    files: BTreeMap<Vec<u8>, Why>,
    /// The end of each cooldown. It applies whether or not the file has changed again.
    resting: BTreeMap<Vec<u8>, Instant>,
}

impl LateFiles {
    pub fn paths(&self) -> Vec<&[u8]> {
        self.files.keys().map(Vec::as_slice).collect()
    }

    pub fn has(&self, path: &[u8]) -> bool {
        self.files.contains_key(path)
    }

    pub fn needs_backup(&self) -> bool {
        self.files.values().any(|why| *why == Why::TooLarge)
    }

    /// The changed files whose cooldown is over.
    pub fn due(&self) -> impl Iterator<Item = &[u8]> {
        let resting = self.files.iter().filter(|(_, why)| **why == Why::Resting).map(|(path, _)| path.as_slice());
        resting.filter(move |path| self.has_rested(path))
    }

    fn has_rested(&self, path: &[u8]) -> bool {
        self.resting.get(path).is_none_or(|until| *until <= Instant::now())
    }

    /// Takes the files that are not to be read now out of a scope's changes, with their hard links and their logs.
    pub fn hold_back(&mut self, changes: &mut Vec<EntryChange>, scope: &ScanScope, space: u64) {
        let now = Instant::now();
        let mut held: BTreeSet<Vec<u8>> = BTreeSet::new();
        self.resting.retain(|_, until| *until > now);
        self.files.retain(|path, _| !scope.holds(path));
        changes.retain(|change| {
            if let EntryChange::Put(log) = change
                && log.in_use == Some(SqliteRole::Log)
            {
                // A log's name is that of its database, a dash and a suffix.
                let Some(database) = log.path.rsplitn(2, |b| *b == b'-').nth(1) else { return true };
                return !held.contains(database);
            }
            let why = match change {
                EntryChange::Link { holder, .. } if held.contains(holder) => Some(self.files[holder]),
                _ => self.why_not_now(change, space),
            };
            let Some(why) = why else { return true };
            held.insert(change.path().to_vec());
            self.files.insert(change.path().to_vec(), why);
            false
        });
    }

    /// Why a changed file's content is not read now, given `room` in the journal.
    fn why_not_now(&self, change: &EntryChange, space: u64) -> Option<Why> {
        let (path, len) = to_read(change)?;
        if len > space.clamp(REST_LEN_MIN, COMPACT_LEN) {
            Some(Why::TooLarge)
        } else if self.resting.contains_key(&path) {
            Some(Why::Resting)
        } else {
            None
        }
    }

    /// Starts a cooldown for files that were a large share of a read.
    pub fn were_read(&mut self, sizes: Vec<(Vec<u8>, u64)>, took: Duration) {
        let all = sizes.iter().map(|(_, len)| len).sum::<u64>() as f64;
        for (path, len) in sizes.into_iter().filter(|(_, len)| *len >= REST_LEN_MIN) {
            let rest = took.mul_f64(REST_FACTOR * len as f64 / all);
            if rest > LOOK_EVERY {
                self.resting.insert(path, Instant::now() + rest);
            }
        }
    }

    /// Starts a cooldown for databases in use after a slow read, which probably waited for their locks.
    pub fn were_copied(&mut self, databases: Vec<Vec<u8>>, took: Duration, verdict: &SourceVerdict) {
        for path in databases {
            let is_doubtful = verdict.doubtful.contains_key(&path);
            let is_troubled = is_doubtful
                || verdict
                    .notes
                    .iter()
                    .any(|note| note.argument("path").is_some_and(|named| named.english() == show_path(&path)));
            if is_doubtful {
                // Its copy may be inconsistent, so it is reread after its cooldown.
                self.files.insert(path.clone(), Why::Resting);
            }
            if is_troubled {
                self.resting.insert(path, Instant::now() + TROUBLED_REST);
            } else if took > 2 * LOOK_EVERY {
                self.resting.insert(path, Instant::now() + took.mul_f64(REST_FACTOR));
            }
        }
    }

    /// Notes a file that cannot be read. The next event or scan tries it again.
    pub fn unreadable(&mut self, path: &[u8]) {
        self.files.insert(path.to_vec(), Why::Unreadable);
    }
}
