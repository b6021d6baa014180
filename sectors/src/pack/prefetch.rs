//! Files are packed in the order of their names, but are on a disk in the order in which they were created. On a
//! spinning disk that would cost a seek for each file.
//!
//! So changes are taken in windows, and each window's files are prefetched into the page cache in the order of their
//! inodes, while the window before it is packed. The changes come out as they went in. A prefetch that fails is
//! ignored: the packer opens and reads each file itself, and reports what is wrong.
//!
//! Inode order only approximates the position: a file that was rewritten on btrfs or ZFS may be far from its
//! neighbours. `FIEMAP` would tell, but needs unsafe code.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::iter::Fuse;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::catalog::CatalogError;
use crate::limits::SMALL_FILE_MAX;
use crate::medium::Medium;
use crate::page_cache;
use crate::scan::diff::EntryChange;
use crate::scan::walk::ScannedEntry;
use crate::tree::entry::EntryKind;

/// The weight of a window: bytes of its files, and [`ENTRY_WEIGHT`] for each entry.
const WINDOW_WEIGHT: u64 = 64 << 20;
/// Bounds a window to 8,192 entries.
const ENTRY_WEIGHT: u64 = 8 << 10;
/// A longer file is not prefetched: its one seek hardly counts beside reading it. Bytes.
const FILE_MAX: u64 = 8 << 20;
/// After so many cached files in a row, only one of so many is tried, until one is not cached.
const CACHED_RUN: u64 = 16;

type Item = Result<EntryChange, CatalogError>;

pub(super) trait Fetcher {
    /// Whether the file gains by a prefetch.
    fn wants(&mut self, seen: &ScannedEntry) -> bool;
    fn fetch(&mut self, seen: &mut ScannedEntry);
}

#[derive(Default)]
struct Window {
    changes: VecDeque<Item>,
    /// Device and inode, and the index in `changes`, of the files that are not prefetched yet. The last one is next.
    due: Vec<((u64, u64), usize)>,
    /// No later change may be taken before this window is packed.
    is_barrier: bool,
}

pub(super) struct PrefetchedChanges<I, F> {
    changes: Fuse<I>,
    fetcher: F,
    current: VecDeque<Item>,
    next: Window,
}

/// The weight of a change. `None` for an error, and for content that a program or a server is waiting to hand over.
fn weight(item: &Item) -> Option<u64> {
    match item.as_ref().ok()? {
        change @ EntryChange::Put(seen) => {
            Some(seen.len_to_read().saturating_add(ENTRY_WEIGHT * change.weight() as u64))
        }
        EntryChange::Keep(entry) => Some(ENTRY_WEIGHT * (1 + entry.extents.len() as u64 / 4)),
        EntryChange::Link { .. } | EntryChange::Gone(_) => Some(ENTRY_WEIGHT),
        EntryChange::Made(_) | EntryChange::Disk(_) | EntryChange::Fetched(_) => None,
    }
}

impl<I: Iterator<Item = Item>, F: Fetcher> PrefetchedChanges<I, F> {
    pub fn new(changes: I, fetcher: F) -> Self {
        Self { changes: changes.fuse(), fetcher, current: VecDeque::new(), next: Window::default() }
    }

    fn wanted_key(&mut self, item: &Item) -> Option<(u64, u64)> {
        match item {
            Ok(EntryChange::Put(seen)) if seen.meta.kind == EntryKind::File && self.fetcher.wants(seen) => {
                Some(seen.file_key())
            }
            _ => None,
        }
    }

    /// Takes the window that begins with `first`.
    fn gather(&mut self, first: Item) -> Window {
        let mut window = Window::default();
        let mut total = 0;
        let mut upcoming = Some(first);
        while let Some(item) = upcoming.take() {
            if let Some(key) = self.wanted_key(&item) {
                window.due.push((key, window.changes.len()));
            }
            match weight(&item) {
                Some(weight) if weight < WINDOW_WEIGHT => total += weight,
                _ => window.is_barrier = true,
            }
            window.changes.push_back(item);
            if total < WINDOW_WEIGHT && !window.is_barrier {
                upcoming = self.changes.next();
            }
        }
        window.due.sort_unstable_by_key(|file| Reverse(*file));
        window
    }

    /// Prefetches so many files of the next window.
    fn fetch(&mut self, count: usize) {
        for _ in 0..count {
            if let Some((_, index)) = self.next.due.pop()
                && let Some(Ok(EntryChange::Put(seen))) = self.next.changes.get_mut(index)
            {
                self.fetcher.fetch(seen);
            }
        }
    }
}

impl<I: Iterator<Item = Item>, F: Fetcher> Iterator for PrefetchedChanges<I, F> {
    type Item = Item;

    fn next(&mut self) -> Option<Item> {
        if self.current.is_empty() {
            if self.next.changes.is_empty() {
                let first = self.changes.next()?;
                if self.wanted_key(&first).is_none() {
                    return Some(first);
                }
                self.next = self.gather(first);
                self.fetch(self.next.due.len());
            }
            let window = std::mem::take(&mut self.next);
            self.current = window.changes;
            if !window.is_barrier
                && let Some(first) = self.changes.next()
            {
                self.next = self.gather(first);
            }
        }
        // Spread the prefetches, so that the next window is complete with the last change of this one.
        self.fetch(self.next.due.len().div_ceil(self.current.len()));
        self.current.pop_front()
    }
}

/// Prefetches from this machine's disks.
pub(super) struct DiskFetcher<'a> {
    stop: &'a AtomicBool,
    /// Files are read through clones, which share no cached pages with them.
    clones: bool,
    /// The last device that was asked about.
    medium: Option<(u64, Medium)>,
    counts_fetches: bool,
    /// Files since the last one that was not cached.
    cached: u64,
    scratch: Vec<u8>,
}

impl<'a> DiskFetcher<'a> {
    pub fn new(stop: &'a AtomicBool, clones: bool) -> Self {
        let counts_fetches = page_cache::counts_fetches();
        Self { stop, clones, medium: None, counts_fetches, cached: 0, scratch: Vec::new() }
    }

    fn medium(&mut self, seen: &ScannedEntry) -> Medium {
        let dev = seen.file_key().0;
        if let Some((known, medium)) = self.medium
            && known == dev
        {
            return medium;
        }
        let Ok(medium) = seen.medium() else { return Medium::Quick };
        self.medium = Some((dev, medium));
        medium
    }
}

impl Fetcher for DiskFetcher<'_> {
    fn wants(&mut self, seen: &ScannedEntry) -> bool {
        if self.clones || seen.in_use.is_some() || seen.data == 0 {
            return false;
        }
        match self.medium(seen) {
            Medium::Quick => false,
            // On flash, the kernel's own read-ahead is quicker for a large file.
            Medium::Unsure | Medium::Zfs => seen.len_to_read() < SMALL_FILE_MAX,
            Medium::Spinning => seen.len_to_read() <= FILE_MAX,
        }
    }

    fn fetch(&mut self, seen: &mut ScannedEntry) {
        self.cached += 1;
        let is_skipped = self.cached > CACHED_RUN && !self.cached.is_multiple_of(CACHED_RUN);
        if is_skipped || self.stop.load(Ordering::Relaxed) {
            return;
        }
        let Ok(file) = seen.open_at_once() else { return };
        if self.medium(seen) == Medium::Zfs {
            // Older versions of ZFS ignore advice.
            self.scratch.resize(SMALL_FILE_MAX as usize, 0);
            let _ = file.read_at(&mut self.scratch, 0);
            self.cached = 0;
            return;
        }
        seen.prefetched = page_cache::fetched_by(|| page_cache::prefetch(&file, 0..seen.len_to_read())).1;
        if seen.prefetched > 0 || !self.counts_fetches {
            self.cached = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::tree::entry::Meta;

    /// Notes the inodes that are fetched.
    impl Fetcher for &mut Vec<u64> {
        fn wants(&mut self, seen: &ScannedEntry) -> bool {
            seen.meta.size <= FILE_MAX
        }

        fn fetch(&mut self, seen: &mut ScannedEntry) {
            self.push(seen.meta.ino);
            seen.prefetched = 1;
        }
    }

    fn file(ino: u64, size: u64) -> EntryChange {
        let any = crate::tree::attrs::meta_of(std::fs::File::open("/").unwrap()).unwrap();
        EntryChange::Put(ScannedEntry::remote(Vec::new(), Vec::new(), Meta { kind: EntryKind::File, ino, size, ..any }))
    }

    #[test]
    fn each_window_is_fetched_by_inode_before_its_turn_and_the_order_of_changes_stays() {
        let inodes = Vec::from_iter((0..200).map(|i| i * 77 % 200));
        let mut fetched: Vec<u64> = Vec::new();
        let mut passed = Vec::new();
        for change in PrefetchedChanges::new(inodes.iter().map(|ino| Ok(file(*ino, WINDOW_WEIGHT / 64))), &mut fetched)
        {
            let Ok(EntryChange::Put(seen)) = change else { panic!("another change") };
            assert_eq!(seen.prefetched, 1);
            passed.push(seen.meta.ino);
        }
        assert_eq!(passed, inodes);
        passed.chunks_mut(64).for_each(<[u64]>::sort_unstable);
        assert_eq!(fetched, passed);
    }

    #[test]
    fn at_most_two_windows_are_taken_ahead_and_nothing_behind_a_huge_file_or_an_error() {
        let taken_for_the_first = |item: fn(u64) -> Item| {
            let taken = Cell::new(0);
            let changes = (0..100_000).map(item).inspect(|_| taken.set(taken.get() + 1));
            PrefetchedChanges::new(changes, &mut Vec::<u64>::new()).next();
            taken.get()
        };
        assert_eq!(taken_for_the_first(|i| Ok(file(i, 0))), 2 * WINDOW_WEIGHT / ENTRY_WEIGHT);
        assert_eq!(taken_for_the_first(|i| Ok(file(i, FILE_MAX + 1))), 1, "it gains nothing");
        assert_eq!(taken_for_the_first(|i| Ok(file(i, if i == 4 { u64::MAX } else { 1 }))), 5);
        let fails = |i| if i == 4 { Err(CatalogError::Io(std::io::ErrorKind::Other.into())) } else { Ok(file(i, 1)) };
        assert_eq!(taken_for_the_first(fails), 5);
    }
}
