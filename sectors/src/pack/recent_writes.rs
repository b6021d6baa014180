//! A write through `mmap` may not show in a file's times, and then the next scan would miss it. The kernel updates the
//! times at the first write to a clean page, and not again until that page was written back.
//!
//! So a recently changed file is synced before it is read. Then every later write changes its times. After a few files,
//! the whole file system is synced at once, if that is cheap. Where it would cost too much, the file is marked instead,
//! and the next backup reads it again.
//!
//! This does not help on `tmpfs`, which never writes pages back, and so never shows later writes through a map.

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use crate::fsx::{FileCall, gate};
use crate::medium::is_block_device;
use crate::scan::walk::ScannedEntry;
use crate::tree::attrs;
use crate::tree::entry::{Meta, Stamp};

/// Files of a source that are synced one by one: a few milliseconds each, on several threads.
const SINGLE_MAX: u32 = 64;
/// A whole file system is synced only if the machine has no more dirty bytes than this: well below a second's work.
const WAITING_MAX: u64 = 32 << 20;
/// Marked files between two attempts to sync the file system. The kernel writes back by itself meanwhile.
const LOOK_EACH: u32 = 2048;

/// After so many marked files, a later backup syncs the file system at any cost.
const MANY: u32 = 8192;
/// The longest time that a page is assumed to stay dirty, milliseconds, unless the kernel's own limit is higher.
const WAITS_MS: u64 = 600_000;

/// Tracks which files of a source may have dirty pages.
pub(super) struct DirtyPageTracker {
    /// Files that did not change since then have none.
    since: Stamp,
    /// The source is a snapshot.
    still: bool,
    /// Files that were synced one by one.
    single: AtomicU32,
    /// Files that came after those.
    marked: AtomicU32,
    /// The device whose file system was synced since the backup began; 0 for none.
    whole: AtomicU64,
    /// A thread is trying to sync the file system.
    busy: AtomicBool,
}

impl DirtyPageTracker {
    pub fn new(since: Stamp, still: bool) -> Self {
        Self {
            since,
            still,
            single: AtomicU32::new(0),
            marked: AtomicU32::new(0),
            whole: AtomicU64::new(0),
            busy: AtomicBool::new(false),
        }
    }

    /// Like [`Self::meta_of`], but skips the sync for a file that is known to have no dirty page.
    pub fn meta_of_seen(&self, file: &File, seen: &ScannedEntry) -> io::Result<(Meta, bool)> {
        let dev = seen.file_key().0;
        // btrfs fetches checksums too, so its count proves nothing.
        if seen.prefetched > 0 && is_block_device(dev) {
            let now = attrs::meta_of(file)?;
            if is_written_out(&seen.meta, seen.prefetched, &now) {
                return Ok((now, false));
            }
        }
        self.meta_of(file, dev, seen.had_base)
    }

    /// The metadata of a file that is about to be read, and whether the next scan may miss writes to it. `dev` is the
    /// file's device. `had_base`: the file was stored before.
    fn meta_of(&self, file: &File, dev: u64, had_base: bool) -> io::Result<(Meta, bool)> {
        // This is asked first: only a sync from before the `stat` makes the times reliable.
        let is_device_synced = self.whole.load(Ordering::SeqCst) == dev;
        let meta = attrs::meta_of(file)?;
        let is_old = meta.ctime < self.since;
        if self.still || is_device_synced || is_old || meta.size == 0 {
            return Ok((meta, false));
        }
        let is_synced = if self.take_single_sync() { write_out(file) } else { self.write_out_all(file, dev, had_base) };
        if !is_synced {
            return Ok((meta, true));
        }
        Ok((attrs::meta_of(file)?, false))
    }

    /// Counts one more sync of a single file. False if they are used up.
    fn take_single_sync(&self) -> bool {
        let one_more = |count: u32| if count < SINGLE_MAX { Some(count + 1) } else { None };
        self.single.try_update(Ordering::SeqCst, Ordering::SeqCst, one_more).is_ok()
    }

    /// Syncs the whole file system, if that is cheap or saves much. True if it did.
    fn write_out_all(&self, file: &File, dev: u64, had_base: bool) -> bool {
        let marked = self.marked.fetch_add(1, Ordering::SeqCst);
        if !marked.is_multiple_of(LOOK_EACH) || self.busy.swap(true, Ordering::SeqCst) {
            return false;
        }
        // A first backup never waits for a long sync. Later ones would read all these files each time.
        let saves_much = had_base && marked >= MANY;
        let is_cheap = || waiting().is_some_and(|bytes| bytes <= WAITING_MAX);
        let is_worth_it = saves_much || is_cheap();
        let done = is_worth_it && gate(FileCall::Sync).is_ok() && rustix::fs::syncfs(file).is_ok();
        if done {
            self.whole.store(dev, Ordering::SeqCst);
        }
        self.busy.store(false, Ordering::SeqCst);
        done
    }
}

/// Whether a file needs no sync. If a prefetch had to fetch every page, none was dirty. A write since then has changed
/// its ctime.
fn is_written_out(scanned: &Meta, prefetched: u64, now: &Meta) -> bool {
    let is_unchanged = scanned.ino == now.ino && scanned.size == now.size && scanned.ctime == now.ctime;
    is_unchanged && prefetched == now.size.next_multiple_of(rustix::param::page_size() as u64)
}

/// Syncs a file's data. A failure hits the writing program too, and the file is read anyway.
fn write_out(file: &File) -> bool {
    gate(FileCall::Sync).is_ok() && rustix::fs::fdatasync(file).is_ok()
}

/// How long pages may stay dirty on this machine, milliseconds, with a margin.
pub(super) fn waits_ms() -> u64 {
    let limit = |name: &str| {
        let text = std::fs::read_to_string(format!("/proc/sys/vm/{name}")).ok()?;
        text.trim().parse::<u64>().ok().map(|centisecs| centisecs.saturating_mul(10))
    };
    waits(limit("dirty_expire_centisecs"), limit("dirty_writeback_centisecs"))
}

fn waits(old_ms: Option<u64>, look_each_ms: Option<u64>) -> u64 {
    match (old_ms, look_each_ms) {
        // Periodic writeback is switched off.
        (_, Some(0)) => u64::MAX,
        (Some(old), Some(each)) => old.saturating_add(each).saturating_mul(4).max(WAITS_MS),
        _ => WAITS_MS,
    }
}

/// Bytes that are dirty or under writeback, on all file systems.
fn waiting() -> Option<u64> {
    let text = std::fs::read("/proc/meminfo").ok()?;
    waiting_in(&String::from_utf8_lossy(&text))
}

fn waiting_in(text: &str) -> Option<u64> {
    let kib = |name: &str| {
        let line = text.lines().find_map(|l| l.strip_prefix(name))?;
        line.trim_start_matches(':').split_whitespace().next()?.parse::<u64>().ok()
    };
    Some((kib("Dirty")? + kib("Writeback")?) << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_changed_lately_are_written_out_or_read_again_and_old_ones_are_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let (ages, now) = (Stamp { secs: 0, nanos: 0 }, Stamp { secs: i64::MAX, nanos: 0 });
        let files: Vec<File> = (0..SINGLE_MAX + 50)
            .map(|i| {
                let path = dir.path().join(i.to_string());
                std::fs::write(&path, "x").unwrap();
                File::open(path).unwrap()
            })
            .collect();
        let marked =
            |fresh: &DirtyPageTracker| files.iter().map(|f| fresh.meta_of(f, 7, false).unwrap().1).collect::<Vec<_>>();
        let fresh = DirtyPageTracker::new(ages, false);
        let all = marked(&fresh);
        assert!(!all[..SINGLE_MAX as usize].contains(&true));
        let whole = fresh.whole.load(Ordering::SeqCst) == 7;
        assert!(all[SINGLE_MAX as usize..].iter().all(|m| *m != whole), "all others are marked, or none is");
        assert!(!marked(&DirtyPageTracker::new(now, false)).contains(&true), "they are older");
        let still = DirtyPageTracker::new(ages, true);
        assert!(!marked(&still).contains(&true) && still.single.load(Ordering::SeqCst) == 0);
    }

    #[test]
    fn only_a_file_that_was_fetched_whole_and_has_not_changed_since_needs_no_flush() {
        let page = rustix::param::page_size() as u64;
        let scanned = Meta { size: page + 1, ..attrs::meta_of(tempfile::tempfile().unwrap()).unwrap() };
        assert_eq!([1, 2, 3].map(|pages| is_written_out(&scanned, pages * page, &scanned)), [false, true, false]);
        assert!(!is_written_out(&scanned, 2 * page, &Meta { ctime: Stamp { secs: 1, nanos: 0 }, ..scanned }));
        assert!(!is_written_out(&scanned, 2 * page, &Meta { ino: scanned.ino + 1, ..scanned }));
    }

    #[test]
    fn pages_wait_as_long_as_the_kernel_says() {
        assert_eq!(waits(Some(30_000), Some(5000)), WAITS_MS);
        assert_eq!(waits(Some(600_000), Some(5000)), 2_420_000);
        assert_eq!((waits(Some(30_000), Some(0)), waits(None, None)), (u64::MAX, WAITS_MS));
    }

    #[test]
    fn bytes_that_wait_are_read_from_the_kernels_list() {
        let text = "MemFree: 5 kB\nDirty:             12 kB\nWriteback:          3 kB\nWritebackTmp:       9 kB\n";
        assert_eq!(waiting_in(text), Some(15 << 10));
        assert_eq!(waiting_in("MemFree: 5 kB\n"), None);
        assert!(waiting().is_some());
    }
}
