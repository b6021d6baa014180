//! A computer may fall asleep long before all is fetched, so the most valuable bytes must come first.
//!
//! A layer of a catalog is in path order. So files are ranked, and fetched in rounds, each with a layer of its own. A
//! file's round depends only on its path and listed size, so that each file is in exactly one.

use std::collections::HashMap;

use zoneward_sectors::scan::diff::EntryChange;
use zoneward_sectors::tree::entry::EntryKind;

use super::ledger::RemoteLedger;
use super::listing::is_of_programs;

/// Documents are shorter than the first, and photos than the second. Bytes.
const DOCUMENT_LEN_MAX: u64 = 2 << 20;
const LARGE_LEN: u64 = 16 << 20;
/// The requests for a file cost about so many bytes.
const REQUEST_LEN: u64 = 1 << 10;
/// A rank with fewer bytes holds up nothing, and joins the round before it.
const ROUND_LEN_MIN: u64 = 1 << 20;
/// A file that was begun so often may never finish.
const LATE_TRIES: u32 = 2;

#[derive(Clone, Copy, Debug)]
enum Rank {
    Document,
    Photo,
    OfProgram,
    LargePersonal,
    LargeOfProgram,
    /// Late files rotate: those with the fewest tries go first.
    Late,
    Last,
}

const RANKS: usize = Rank::Last as usize + 1;

#[derive(Clone, Debug, Default)]
pub(super) struct FetchOrder {
    late: HashMap<Vec<u8>, Rank>,
    /// The bytes to fetch in each rank.
    lengths: [u64; RANKS],
}

impl FetchOrder {
    pub fn new(ledger: &RemoteLedger) -> Self {
        let late = || ledger.unfinished.values().filter(|file| file.tries >= LATE_TRIES);
        let fewest = late().map(|file| file.tries).min();
        let mut order = Self::default();
        for file in late() {
            order.late.insert(file.path.clone(), if Some(file.tries) == fewest { Rank::Late } else { Rank::Last });
        }
        order
    }

    /// `None` for a change that needs no request.
    fn rank(&self, change: &EntryChange) -> Option<(Rank, u64)> {
        let EntryChange::Put(seen) = change else { return None };
        if !matches!(seen.meta.kind, EntryKind::File | EntryKind::Symlink) {
            return None;
        }
        let size = seen.len_to_read();
        // Its content is stored already, so everything else is more urgent.
        if seen.formless.is_some() {
            return Some((Rank::Last, size));
        }
        let rank = match (self.late.get(&seen.path), is_of_programs(zoneward_sectors::beneath::split(&seen.path).0)) {
            (Some(late), _) => *late,
            (None, false) if size < DOCUMENT_LEN_MAX => Rank::Document,
            (None, false) if size < LARGE_LEN => Rank::Photo,
            (None, true) if size < LARGE_LEN => Rank::OfProgram,
            (None, false) => Rank::LargePersonal,
            (None, true) => Rank::LargeOfProgram,
        };
        Some((rank, size))
    }

    /// Counts a change of the survey. Rounds are known once all are counted.
    pub fn count(&mut self, change: &EntryChange) {
        if let Some((rank, size)) = self.rank(change) {
            let length = &mut self.lengths[rank as usize];
            *length = length.saturating_add(size + REQUEST_LEN);
        }
    }

    fn round_of_rank(&self, rank: Rank) -> usize {
        let used = self.lengths[..=rank as usize].iter().filter(|length| **length > 0);
        used.skip(1).filter(|length| **length >= ROUND_LEN_MIN).count()
    }

    /// Rounds count from 0.
    pub fn round_of(&self, change: &EntryChange) -> usize {
        self.rank(change).map_or(0, |(rank, _)| self.round_of_rank(rank))
    }

    pub fn last_round(&self) -> usize {
        self.round_of_rank(Rank::Last)
    }
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::scan::walk::ScannedEntry;
    use zoneward_sectors::tree::entry::Meta;

    use super::*;
    use crate::kinds::shared::workload::meta_of;

    fn rounds(ledger: &RemoteLedger, files: &[(&str, u64)]) -> Vec<usize> {
        let put = |(path, kib): &(&str, u64)| {
            let meta = Meta { size: kib << 10, ..meta_of(EntryKind::File) };
            EntryChange::Put(ScannedEntry::remote(path.as_bytes().to_vec(), Vec::new(), meta))
        };
        let mut order = FetchOrder::new(ledger);
        for file in files {
            order.count(&put(file));
        }
        let all = Vec::from_iter(files.iter().map(|file| order.round_of(&put(file))));
        assert_eq!(all.iter().max(), Some(&order.last_round()));
        all
    }

    #[test]
    fn small_and_personal_files_go_first_and_a_few_changes_take_one_round() {
        let ledger = RemoteLedger::default();
        let profile =
            [("AppData/a.pst", 90_000), (".config/a", 1500), ("Desktop/a.mov", 90_000), ("a.jpg", 5000), ("z.doc", 1)];
        assert_eq!(rounds(&ledger, &profile), [4, 2, 3, 1, 0]);
        assert_eq!(rounds(&ledger, &[("AppData/a", 30), ("Documents/a", 30)]), [0, 0]);
        assert_eq!(rounds(&ledger, &[("AppData/a.pst", 90_000)]), [0]);
    }

    #[test]
    fn files_that_never_finish_hold_up_no_other_and_take_turns() {
        let mut ledger = RemoteLedger::default();
        for path in ["a", "a", "a", "b", "b", "c"] {
            ledger.note_try(path.as_bytes(), 1);
        }
        assert_eq!(
            rounds(&ledger, &[("a", 90_000), ("b", 90_000), ("c", 90_000), ("AppData/d", 90_000)]),
            [3, 2, 0, 1]
        );
    }
}
