//! A backup reads and writes far more than fits into memory, and would push other programs' files out of the page
//! cache.
//!
//! So it evicts the pages that it has brought in, and leaves those that were there. The kernel counts the bytes that
//! each thread fetches from storage, which tells the two apart. Where it counts none, nothing that was read is evicted.
//!
//! All calls here are advice. They change no content, so their failures are ignored.

use std::fs::File;
use std::num::NonZeroU64;
use std::ops::Range;

use nix::sys::resource::{UsageWho, getrusage};
use rustix::fs::{Advice, fadvise};

/// The kernel limits a prefetch to the device's read-ahead; this is its default, in bytes.
const PREFETCH_STEP: u64 = 128 << 10;
/// A long file is judged and evicted in windows of so many bytes. No large page crosses their borders.
const WINDOW: u64 = 8 << 20;

/// Runs `read`. Also returns the bytes that it has requested from storage, with the kernel's read-ahead.
pub fn fetched_by<T>(read: impl FnOnce() -> T) -> (T, u64) {
    let blocks = || getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |usage| usage.block_reads() as u64);
    let before = blocks();
    let result = read();
    (result, blocks().saturating_sub(before).saturating_mul(512))
}

/// Whether the kernel was built with the counter behind [`fetched_by`].
pub fn counts_fetches() -> bool {
    std::path::Path::new("/proc/self/io").exists()
}

/// Whether content came from storage for the most part. A file system that compresses fetches less than is read.
pub fn was_cold(read: u64, fetched: u64) -> bool {
    fetched > read / 8
}

/// Queues the reads of a range at the disk, without waiting for them.
pub fn prefetch(file: &File, range: Range<u64>) {
    for at in range.clone().step_by(PREFETCH_STEP as usize) {
        let _ = fadvise(file, at, NonZeroU64::new(PREFETCH_STEP.min(range.end - at)), Advice::WillNeed);
    }
}

/// Drops the clean pages of a range, and starts to write the dirty ones, without waiting for them.
pub fn evict(file: &File, range: Range<u64>) {
    if let Some(len) = NonZeroU64::new(range.end.saturating_sub(range.start)) {
        let _ = fadvise(file, range.start, Some(len), Advice::DontNeed);
    }
}

/// Like [`evict`], up to the file's end.
pub fn evict_from(file: &File, start: u64) {
    let _ = fadvise(file, start, None, Advice::DontNeed);
}

/// Evicts behind one pass through a file.
#[derive(Debug, Default)]
pub struct DropBehind {
    /// The start of the current window, and the bytes read in it.
    start: u64,
    read: u64,
    /// Fetched bytes that no earlier window accounts for.
    fetched: u64,
}

impl DropBehind {
    /// For a file of which a prefetch has fetched so many bytes.
    pub fn after_prefetch(fetched: u64) -> Self {
        Self { fetched, ..Self::default() }
    }

    /// Runs `read`, which reads `len` bytes of the file from `at` on.
    pub fn read<T>(&mut self, file: &File, at: u64, len: usize, read: impl FnOnce() -> T) -> T {
        let start = at / WINDOW * WINDOW;
        if start != self.start {
            if was_cold(self.read, self.fetched) {
                evict(file, self.start..start);
            }
            *self = Self { start, read: 0, fetched: self.fetched.saturating_sub(self.read) };
        }
        let (result, fetched) = fetched_by(read);
        self.read += len as u64;
        self.fetched = self.fetched.saturating_add(fetched);
        result
    }

    /// The pass has reached the file's end.
    pub fn finish(&self, file: &File) {
        if was_cold(self.read, self.fetched) {
            evict_from(file, self.start);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    fn a_pass_evicts_what_it_has_fetched_and_leaves_what_was_cached() {
        // The usual folder for temporary files may be in memory.
        let file = tempfile::tempfile_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let mut buf = vec![0; WINDOW as usize];
        blake3::Hasher::new().finalize_xof().fill(&mut buf);
        for window in 0..3 {
            file.write_all_at(&buf, window * WINDOW).unwrap();
        }
        file.sync_all().unwrap();
        // Without the kernel's read-ahead, each window fetches only itself.
        fadvise(&file, 0, None, Advice::Random).unwrap();
        evict(&file, 0..WINDOW);
        evict_from(&file, 2 * WINDOW);
        let mut cold_in_a_pass = || {
            let mut behind = DropBehind::default();
            let cold = [0, WINDOW, 2 * WINDOW].map(|at| {
                let read = || behind.read(&file, at, buf.len(), || file.read_exact_at(&mut buf, at).unwrap());
                was_cold(WINDOW, fetched_by(read).1)
            });
            behind.finish(&file);
            cold
        };
        let before = cold_in_a_pass();
        if counts_fetches() && crate::medium::is_block_device(rustix::fs::fstat(&file).unwrap().st_dev) {
            assert_eq!(before, [true, false, true]);
        }
        assert_eq!(cold_in_a_pass(), before);
    }
}
