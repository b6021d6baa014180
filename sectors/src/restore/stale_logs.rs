//! A restore puts aside the SQLite logs beside a database that the checkpoint does not hold (see `database`). A dry run
//! must predict that.
//!
//! A log sorts after its database, so the dry run looks ahead in the catalog to learn whether the checkpoint holds it.
//! Entries that were read ahead are queued, and still come out in order.

use std::collections::VecDeque;

use super::database::refuse_if_used;
use super::{PlannedAction, WantedEntry};
use crate::catalog::CatalogError;
use crate::extract::{ExtractError, Extractor, Overwrite};
use crate::fsx;
use crate::scan::database::{self, JOURNAL, SHARED, WAL};
use crate::tree::entry::{EntryKind, path_cmp};

/// An iterator over wanted entries, with a queue of those read ahead.
pub(super) struct ChunkLookahead<I> {
    wishes: I,
    next: VecDeque<Result<WantedEntry, CatalogError>>,
}

impl<I: Iterator<Item = Result<WantedEntry, CatalogError>>> ChunkLookahead<I> {
    pub fn new(wishes: I) -> Self {
        Self { wishes, next: VecDeque::new() }
    }

    pub fn peek(&mut self) -> Option<&Result<WantedEntry, CatalogError>> {
        if self.next.is_empty()
            && let Some(wish) = self.wishes.next()
        {
            self.next.push_back(wish);
        }
        self.next.front()
    }

    /// Whether a later entry has this path.
    fn has(&mut self, path: &[u8]) -> bool {
        while self.ends_before(path) {
            let Some(wish) = self.wishes.next() else { break };
            self.next.push_back(wish);
        }
        self.next.iter().flatten().any(|wish| wish.entry.path == path)
    }

    /// Whether the queue must grow to reach `path`. It does not grow past an error.
    fn ends_before(&self, path: &[u8]) -> bool {
        match self.next.back() {
            None => true,
            Some(Ok(last)) => path_cmp(&last.entry.path, path).is_lt(),
            Some(Err(_)) => false,
        }
    }
}

impl<I: Iterator<Item = Result<WantedEntry, CatalogError>>> Iterator for ChunkLookahead<I> {
    type Item = Result<WantedEntry, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next.pop_front().or_else(|| self.wishes.next())
    }
}

/// The files around a possible database.
struct DatabaseFiles {
    /// The existing file is a database.
    is_database: bool,
    /// Logs that the checkpoint does not hold, by what their names end in.
    logs: Vec<&'static [u8]>,
    /// One of those logs has content that SQLite would apply to the restored database.
    has_live_log: bool,
}

/// Whether SQLite would apply a log. `end` is the suffix of its name, and `head` its first bytes. `has_magic`: those
/// are the magic number of a log.
fn is_live_log(end: &[u8], size: u64, head: [u8; 4], has_magic: bool, beside_database: bool) -> bool {
    if end == SHARED || size == 0 {
        return false;
    }
    if has_magic {
        return true;
    }
    let is_finished_journal = end != WAL && head[0] == 0;
    beside_database && !is_finished_journal
}

fn look_beside<I: Iterator<Item = Result<WantedEntry, CatalogError>>>(
    extractor: &mut Extractor<'_>,
    wishes: &mut ChunkLookahead<I>,
    path: &[u8],
    at: &[u8],
) -> Result<DatabaseFiles, ExtractError> {
    let is_database = match extractor.existing(at)? {
        Some((meta, file)) => meta.kind == EntryKind::File && database::is_one(&file).unwrap_or(false),
        None => false,
    };
    let mut found = DatabaseFiles { is_database, logs: Vec::new(), has_live_log: false };
    for end in [WAL, JOURNAL, SHARED] {
        let Some((meta, file)) = extractor.existing(&[at, end].concat())? else { continue };
        if meta.kind != EntryKind::File || wishes.has(&[path, end].concat()) {
            continue;
        }
        let mut head = [0; 4];
        let has_magic = fsx::read_exact_at(&file, &mut head, 0).is_ok() && database::begins_log(&head);
        found.has_live_log |= is_live_log(end, meta.size, head, has_magic, is_database);
        found.logs.push(end);
    }
    Ok(found)
}

/// Predicts the action for a possible database and its logs. `fate` is the prediction without logs. `each` gets the
/// files put aside with it, by their paths in the source.
pub(super) fn with_logs<I: Iterator<Item = Result<WantedEntry, CatalogError>>>(
    extractor: &mut Extractor<'_>,
    wishes: &mut ChunkLookahead<I>,
    (wish, at): (&WantedEntry, &[u8]),
    rule: Overwrite,
    planned_action: PlannedAction,
    each: &mut dyn FnMut(&[u8], PlannedAction),
) -> Result<PlannedAction, ExtractError> {
    let meta = &wish.entry.meta;
    let path = &wish.entry.path[..];
    // Databases consist of pages.
    let may_be_one = meta.kind == EntryKind::File && meta.size > 0 && meta.size.is_multiple_of(512);
    if !may_be_one
        || !matches!(planned_action, PlannedAction::New | PlannedAction::Same | PlannedAction::Replaces { .. })
    {
        return Ok(planned_action);
    }
    let beside = look_beside(extractor, wishes, path, at)?;
    let replaces_database = beside.is_database && planned_action != PlannedAction::Same;
    if !beside.has_live_log && !replaces_database {
        return Ok(planned_action);
    }
    refuse_if_used(extractor, at)?;
    for end in beside.logs {
        let kept = extractor.would_put_aside(&[at, end].concat())?.unwrap_or_default();
        each(&[path, end].concat(), PlannedAction::Goes { kept });
    }
    // The old database is consistent only together with its log, so it is kept too.
    if beside.has_live_log && beside.is_database && rule != Overwrite::Always {
        return Ok(PlannedAction::Replaces { kept: extractor.would_put_aside(at)? });
    }
    Ok(planned_action)
}

#[cfg(test)]
mod tests {
    use super::{JOURNAL, SHARED, WAL, is_live_log};

    #[test]
    fn a_log_is_live_if_it_has_the_magic_number_or_lies_unfinished_beside_a_database() {
        // Suffix, size, first byte, magic number, beside a database, and the answer.
        let cases = [
            (WAL, 32, 0x37, true, false, true),
            (WAL, 32, 0, false, true, true),
            (WAL, 32, 1, false, false, false),
            (WAL, 0, 0, false, true, false),
            (JOURNAL, 32, 0xd9, true, false, true),
            (JOURNAL, 32, 1, false, true, true),
            (JOURNAL, 32, 0, false, true, false),
            (SHARED, 32, 0x18, true, true, false),
        ];
        for (n, (end, size, first, has_magic, beside_database, expected)) in cases.into_iter().enumerate() {
            assert_eq!(is_live_log(end, size, [first, 0, 0, 0], has_magic, beside_database), expected, "case {n}");
        }
    }
}
