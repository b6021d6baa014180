//! Threads that each read a megabyte here and there keep a spinning disk seeking more than reading.
//!
//! So the reads of a sector are grouped into sequential runs, and each run is prefetched in growing strides. One thread
//! at a time queues its requests at a disk, so that a stride costs one seek.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::ops::Range;
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use zoneward_base::medium::Medium;
use zoneward_base::page_cache::prefetch;

use super::parity::Parity;

const MIB: u64 = 1 << 20;
/// A sector up to this length is fetched whole: opening it reads both of its ends anyway.
pub(super) const SHORT_LEN: u64 = 4 * MIB;
/// Threads read out of order. A read so near to a run belongs to it.
const SLACK: u64 = 4 * MIB;
/// A run is prefetched once it has read more than a header and one segment, as an audit's sample does.
const RUN_MIN: u64 = 3 * MIB / 2;
/// A stride is so many times as long as what its run has read.
const GROWTH: u64 = 4;
/// With this stride, seeks take a twentieth of the time.
const STRIDE_MAX: u64 = 32 * MIB;
/// Runs that are remembered for one sector: one for each thread of a restore.
const RUNS_MAX: usize = 16;
/// Bytes of parity that a long run fetches together. They have the checksums of about 250 MiB.
const PARITY_STRIDE: u64 = 8 * MIB;

/// A spinning disk.
pub(super) struct DiskScheduler(Mutex<()>);

impl DiskScheduler {
    /// Shared by all files of a file system; `None` unless it is surely rotational.
    pub fn below(file: &File) -> Option<Arc<Self>> {
        static IN_USE: Mutex<BTreeMap<u64, Weak<DiskScheduler>>> = Mutex::new(BTreeMap::new());
        if Medium::of(file) != Medium::Spinning {
            return None;
        }
        let dev = rustix::fs::fstat(file).ok()?.st_dev;
        let mut all = IN_USE.lock();
        all.retain(|_, spindle| spindle.strong_count() > 0);
        let spindle = all.get(&dev).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Self(Mutex::new(()))));
        all.insert(dev, Arc::downgrade(&spindle));
        Some(spindle)
    }

    /// The right to queue requests.
    pub fn turn(&self) -> MutexGuard<'_, ()> {
        self.0.lock()
    }
}

struct ReadRun {
    read_end: u64,
    /// Bytes that were read, without those that were skipped or read again.
    used: u64,
    fetched_end: u64,
}

/// The runs in one sector, the latest first.
#[derive(Default)]
struct ReadRuns(VecDeque<ReadRun>);

impl ReadRuns {
    /// Notes a read, and returns the range to prefetch for it, which may be empty or cross the sector's end.
    fn stride_for(&mut self, read: Range<u64>) -> Range<u64> {
        let is_near = |run: &ReadRun| run.read_end <= read.end + SLACK && read.start <= run.fetched_end + SLACK;
        let known = self.0.iter().position(is_near).and_then(|at| self.0.remove(at));
        let mut run = known.unwrap_or(ReadRun { read_end: read.start, used: 0, fetched_end: read.start });
        run.used += read.end.saturating_sub(run.read_end.max(read.start));
        run.read_end = run.read_end.max(read.end);
        let start = run.fetched_end;
        run.fetched_end = start.max(read.end);
        if run.used >= RUN_MIN && run.fetched_end < read.end + SLACK {
            run.fetched_end += STRIDE_MAX.min(run.used * GROWTH);
        }
        let stride = start..run.fetched_end;
        self.0.push_front(run);
        self.0.truncate(RUNS_MAX);
        stride
    }
}

pub(super) struct SectorPrefetch {
    spindle: Arc<DiskScheduler>,
    runs: Mutex<ReadRuns>,
}

impl SectorPrefetch {
    pub fn on(spindle: Arc<DiskScheduler>) -> Self {
        Self { spindle, runs: Mutex::default() }
    }

    /// Comes before each read of a sector that has `len` bytes.
    pub fn before(&self, read: Range<u64>, sector: &File, len: u64, parity: Option<&Parity>) {
        // Held to the end, so that no read of this sector overtakes its prefetch.
        let mut runs = self.runs.lock();
        let stride = runs.stride_for(if len <= SHORT_LEN { 0..len } else { read });
        if stride.start >= stride.end.min(len) {
            return;
        }
        let _turn = self.spindle.turn();
        // Each read is compared with checksums, which are spread evenly over the parity file.
        if let Some(Parity { file, layout, .. }) = parity
            && stride.end - stride.start >= STRIDE_MAX / 2
        {
            let parity_len = layout.file_len();
            let place = |at: u64| (u128::from(at) * u128::from(parity_len) / u128::from(len)) as u64;
            prefetch(file, place(stride.start)..parity_len.min(place(stride.end).next_multiple_of(PARITY_STRIDE)));
        }
        prefetch(sector, stride.start..stride.end.min(len));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The prefetches for reads of these megabytes.
    fn strides(reads: impl IntoIterator<Item = u64>) -> Vec<Range<u64>> {
        let mut runs = ReadRuns::default();
        let all = reads.into_iter().map(|at| runs.stride_for(at * MIB..(at + 1) * MIB));
        all.filter(|stride| !stride.is_empty()).map(|stride| stride.start / MIB..stride.end / MIB).collect()
    }

    #[test]
    fn a_run_is_fetched_without_gaps_in_strides_that_grow_to_a_bound() {
        assert_eq!(strides(0..80), [0..1, 1..10, 10..38, 38..70, 70..102]);
        let swapped = strides((0..80).map(|at| at ^ 1));
        assert!(swapped.len() <= 6 && swapped.windows(2).all(|two| two[0].end == two[1].start), "{swapped:?}");
    }

    #[test]
    fn threads_that_read_far_apart_each_have_their_run() {
        assert_eq!(strides((0..80).flat_map(|at| [at, 1000 + at, 2000 + at])).len(), 3 * strides(0..80).len());
    }

    #[test]
    fn samples_fetch_only_themselves() {
        assert_eq!(strides([7, 7, 90, 40]), [7..8, 90..91, 40..41]);
    }
}
