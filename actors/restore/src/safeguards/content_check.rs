//! Reads files from their disk, and compares them with the fingerprints in a catalog.
//!
//! A disk can damage a file without changing its size, times or inode, and the page cache may still have the intact
//! bytes. So the cache is bypassed. Several threads read and hash at once, so that a check takes about as long as the
//! disk needs to deliver the data. A file that cannot be read counts as different.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, sync_channel};

use parking_lot::Mutex;
use rustix::fs::{OFlags, SeekFrom, fcntl_setfl, seek};
use rustix::io::Errno;
use zoneward_sectors::crypto::keyed_fingerprint;
use zoneward_sectors::fsx::{FileCall, gate};
use zoneward_sectors::pack::is_zero;
use zoneward_sectors::page_cache;
use zoneward_sectors::restore::RestoreProgress;
use zoneward_sectors::tree::entry::Extent;
use zoneward_sectors::tree::extents::Extents;

/// Some threads hash while others wait for the disk.
const THREADS: usize = 4;
/// The bytes of one read. The longest extent fits.
const READ_LEN: u64 = 4 << 20;
/// A hole up to this length does not end a read.
const GAP_LEN: u64 = 128 << 10;
/// Direct I/O needs offsets, lengths and buffers that are multiples of the disk's block size.
const BLOCK_LEN: u64 = 4096;
/// The kernel evicts only whole pages, and its largest have this length.
const PAGE_LEN_MAX: u64 = 2 << 20;

/// A range of a file, and what it must contain.
struct Piece {
    at: u64,
    len: u64,
    /// `None` stands for zeros.
    fingerprint: Option<[u8; 32]>,
}

/// Neighbouring pieces, which are read at once.
#[derive(Default)]
struct Batch(Vec<Piece>);

impl Batch {
    fn start(&self) -> u64 {
        self.0.first().map_or(0, |piece| piece.at)
    }

    fn end(&self) -> u64 {
        self.0.last().map_or(0, |piece| piece.at + piece.len)
    }

    fn can_take(&self, piece: &Piece) -> bool {
        self.0.is_empty() || (piece.at <= self.end() + GAP_LEN && piece.at + piece.len <= self.start() + READ_LEN)
    }

    fn is_in(&self, file: &File, key: &[u8; 32], buffer: &mut Vec<u8>) -> bool {
        let Ok(bytes) = read_from_disk(file, self.start(), self.end(), buffer) else { return false };
        self.0.iter().all(|piece| {
            let bytes = &bytes[(piece.at - self.start()) as usize..][..piece.len as usize];
            match &piece.fingerprint {
                Some(fingerprint) => keyed_fingerprint(key, bytes) == *fingerprint,
                None => is_zero(bytes),
            }
        })
    }
}

fn read_from_disk<'b>(file: &File, start: u64, end: u64, buffer: &'b mut Vec<u8>) -> io::Result<&'b [u8]> {
    gate(FileCall::Read)?;
    // Some file systems have no direct I/O, and some serve it from the cache.
    page_cache::evict(file, start / PAGE_LEN_MAX * PAGE_LEN_MAX..end.next_multiple_of(PAGE_LEN_MAX));
    let first = start / BLOCK_LEN * BLOCK_LEN;
    let len = (end.next_multiple_of(BLOCK_LEN) - first) as usize;
    if buffer.len() < len + BLOCK_LEN as usize {
        buffer.resize(len + BLOCK_LEN as usize, 0);
    }
    let padding = buffer.as_ptr().addr().wrapping_neg() % BLOCK_LEN as usize;
    let blocks = &mut buffer[padding..padding + len];
    let needed = (end - first) as usize;
    if !file.read_at(blocks, first).is_ok_and(|got| got >= needed) {
        // Direct I/O may have other rules on this disk. An ordinary read tells whether the bytes are unreadable.
        fcntl_setfl(file, OFlags::empty())?;
        file.read_exact_at(&mut blocks[..needed], first)?;
    }
    Ok(&blocks[(start - first) as usize..needed])
}

/// The first offset from `at` on that may not be in a hole.
pub(crate) fn next_data(file: &File, at: u64) -> u64 {
    match seek(file, SeekFrom::Data(at)) {
        Ok(start) => start,
        Err(Errno::NXIO) => u64::MAX,
        // Some file systems know no holes.
        Err(_) => at,
    }
}

/// Passes the content from the offset `from` on to `take`. Returns the start of the first batch that it has refused.
fn for_each_batch(
    file: &File,
    extents: &Extents,
    from: u64,
    mut take: impl FnMut(Batch) -> bool,
) -> io::Result<Option<u64>> {
    if file.metadata()?.len() != extents.sums().len {
        return Err(io::ErrorKind::InvalidData.into());
    }
    // Without direct I/O, the eviction before each read bypasses the cache.
    let _ = fcntl_setfl(file, OFlags::DIRECT);
    let mut batch = Batch::default();
    let mut end = 0;
    for extent in extents {
        let extent = extent?;
        let mut at = end;
        end += extent.len();
        while at < end && from < end {
            let piece = match extent {
                Extent::Data { len, fingerprint, .. } => Piece { at, len, fingerprint: Some(fingerprint) },
                // A stored hole may be zeros on this disk.
                Extent::Hole(_) => {
                    let start = next_data(file, at.max(from));
                    if start >= end {
                        break;
                    }
                    Piece { at: start, len: READ_LEN.min(end - start), fingerprint: None }
                }
            };
            at = piece.at + piece.len;
            let start = batch.start();
            if !batch.can_take(&piece) && !take(std::mem::take(&mut batch)) {
                return Ok(Some(start));
            }
            batch.0.push(piece);
        }
    }
    let start = batch.start();
    if batch.0.is_empty() || take(batch) { Ok(None) } else { Ok(Some(start)) }
}

/// Whether the disk has exactly this content in a file. `key` is the fingerprint key.
pub(crate) fn has_content(file: &File, extents: &Extents, key: &[u8; 32]) -> bool {
    let mut buffer = Vec::new();
    matches!(for_each_batch(file, extents, 0, |batch| batch.is_in(file, key, &mut buffer)), Ok(None))
}

struct NamedFile {
    file: File,
    name: Vec<u8>,
}

/// The queue of a running check of many files.
pub(crate) struct ContentCheck<'a> {
    queue: SyncSender<(Arc<NamedFile>, Batch)>,
    differing: &'a Mutex<BTreeSet<Vec<u8>>>,
    progress: &'a RestoreProgress,
}

impl ContentCheck<'_> {
    /// Checks the files that `feed` adds. Returns its result, and the names of the files that differ.
    pub fn run<R>(
        key: &[u8; 32],
        progress: &RestoreProgress,
        feed: impl FnOnce(&ContentCheck<'_>) -> R,
    ) -> (R, BTreeSet<Vec<u8>>) {
        let differing = Mutex::new(BTreeSet::new());
        let (queue, batches) = sync_channel::<(Arc<NamedFile>, Batch)>(4 * THREADS);
        let batches = Mutex::new(batches);
        let next = || batches.lock().recv().ok();
        let work = || {
            let mut buffer = Vec::new();
            while let Some((named, batch)) = next() {
                let is_judged = differing.lock().contains(&named.name);
                if !is_judged && !batch.is_in(&named.file, key, &mut buffer) {
                    differing.lock().insert(named.name.clone());
                }
                progress.bytes.fetch_add(batch.end() - batch.start(), Ordering::Relaxed);
            }
        };
        let fed = std::thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(work);
            }
            feed(&ContentCheck { queue, differing: &differing, progress })
        });
        (fed, differing.into_inner())
    }

    /// Adds a file from the offset `from` on. After a stop, it returns the offset from which the file stays unchecked.
    pub fn add(&self, name: &[u8], file: File, extents: &Extents, from: u64) -> Option<u64> {
        let named = Arc::new(NamedFile { file, name: name.to_vec() });
        let take = |batch| {
            let is_stopped = self.progress.stop.load(Ordering::Relaxed);
            !is_stopped && self.queue.send((named.clone(), batch)).is_ok()
        };
        for_each_batch(&named.file, extents, from, take).unwrap_or_else(|_| {
            self.add_differing(name);
            None
        })
    }

    pub fn add_differing(&self, name: &[u8]) {
        self.differing.lock().insert(name.to_vec());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: [u8; 32] = [7; 32];
    /// Lengths of data and holes in turn. No border is that of a block.
    const LENGTHS: [u64; 7] = [5, 70_000, READ_LEN, 2 * READ_LEN + 3, READ_LEN - 1, 1000, 4097];

    fn sample(is_sparse: bool) -> (File, Extents) {
        let file = tempfile::tempfile().unwrap();
        let mut extents = Vec::new();
        let mut at = 0;
        for (number, len) in LENGTHS.into_iter().enumerate() {
            let is_data = number % 2 == 0;
            let mut bytes = vec![0; len as usize];
            if is_data {
                blake3::Hasher::new().update(&[number as u8]).finalize_xof().fill(&mut bytes);
                extents.push(Extent::Data { sector: 0, offset: 0, len, fingerprint: keyed_fingerprint(&KEY, &bytes) });
            } else {
                extents.push(Extent::Hole(len));
            }
            if is_data || !is_sparse {
                file.write_all_at(&bytes, at).unwrap();
            }
            at += len;
        }
        (file, extents.into())
    }

    fn differs_from(file: &File, extents: &Extents, from: u64) -> bool {
        let add = |check: &ContentCheck<'_>| check.add(b"name", file.try_clone().unwrap(), extents, from);
        let (unchecked, differing) = ContentCheck::run(&KEY, &RestoreProgress::default(), add);
        assert_eq!(unchecked, None);
        differing.contains(&b"name"[..])
    }

    fn flip(file: &File, at: u64) {
        fcntl_setfl(file, OFlags::empty()).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[!byte[0]], at).unwrap();
    }

    #[test]
    fn one_wrong_byte_is_found_at_both_ends_of_each_extent_and_hole() {
        for is_sparse in [true, false] {
            let (file, extents) = sample(is_sparse);
            let mut start = 0;
            for len in LENGTHS {
                for at in [start, start + len - 1] {
                    flip(&file, at);
                    assert!(!has_content(&file, &extents, &KEY), "{at}");
                    assert!(differs_from(&file, &extents, 0) && differs_from(&file, &extents, at), "{at}");
                    assert!(!differs_from(&file, &extents, start + len), "{at}");
                    flip(&file, at);
                }
                start += len;
            }
            assert!(has_content(&file, &extents, &KEY) && !differs_from(&file, &extents, 0));
            file.set_len(start + 1).unwrap();
            assert!(!has_content(&file, &extents, &KEY) && differs_from(&file, &extents, 0));
        }
    }

    #[test]
    fn a_stopped_check_says_where_to_go_on() {
        let (file, extents) = sample(true);
        let progress = RestoreProgress::default();
        progress.stop.store(true, Ordering::Relaxed);
        let second = LENGTHS[0] + LENGTHS[1];
        let (unchecked, _) = ContentCheck::run(&KEY, &progress, |check| check.add(b"", file, &extents, second + 9));
        assert_eq!(unchecked, Some(second));
    }
}
