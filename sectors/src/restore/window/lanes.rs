//! Reading remote sectors one request at a time would waste the bandwidth on round trips, and prefetching everything
//! would take too much memory.
//!
//! So the tasks are split into a few lanes of neighbours, and threads take a task from each lane in turn. Each lane
//! announces its segments, so that they are prefetched. Several long reads then fill the connection, each with a small
//! buffer, however few threads there are.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::format::sector_reader::{PrefetchGuard, SectorReader};
use crate::restore::{NoReadableCopy, OpenSectors, RestoreError};

const LANES: usize = 4;
/// Segments that are fetched ahead in each lane: a little more than one task reads.
const WINDOW: usize = 6;
/// Threads that take tasks. More would read far apart in one lane, and all segments between them would be in memory.
pub(super) const THREADS_MAX: usize = LANES;
/// Sectors that are opened in parallel. A remote one takes four or five round trips.
const OPENED_AT_ONCE: usize = 8;

type Opened = Result<Arc<SectorReader>, NoReadableCopy>;

/// Opens sectors. If they are remote or many, several threads do that.
pub(in crate::restore) fn open_all(sectors: &dyn OpenSectors, numbers: &[u32]) -> Result<Vec<Opened>, RestoreError> {
    let mut all: Vec<Opened> = Vec::with_capacity(numbers.len());
    let are_many = numbers.len() > OPENED_AT_ONCE;
    for number in numbers {
        let opened = sectors.open(*number);
        let needs_threads = match &opened {
            Ok(reader) => reader.is_distant() || are_many,
            Err(_) => false,
        };
        all.push(opened);
        if needs_threads {
            break;
        }
    }
    let rest = &numbers[all.len()..];
    std::thread::scope(|scope| {
        let threads = rest.chunks(rest.len().div_ceil(OPENED_AT_ONCE).max(1)).map(|some| {
            std::thread::Builder::new().spawn_scoped(scope, || Vec::from_iter(some.iter().map(|n| sectors.open(*n))))
        });
        for thread in threads.collect::<Result<Vec<_>, _>>().map_err(RestoreError::Resources)? {
            all.extend(thread.join().map_err(|_| RestoreError::Threads)?);
        }
        Ok(all)
    })
}

pub(super) struct Lanes<'a> {
    /// The sector and the segments of each task, in stored order.
    reads: Vec<(&'a SectorReader, Range<u64>)>,
    /// Lanes with tasks left. The first one is next.
    lanes: Mutex<VecDeque<Lane>>,
}

struct Lane {
    tasks: Range<usize>,
    /// The tasks before this one are announced.
    announced_end: usize,
    announced: Arc<PrefetchGuard>,
}

impl<'a> Lanes<'a> {
    pub fn new(reads: Vec<(&'a SectorReader, Range<u64>)>) -> Self {
        let mut all = Self { reads, lanes: Mutex::default() };
        let bound = |lane| all.reads.len() * lane / LANES;
        all.lanes = Mutex::new((0..LANES).filter_map(|lane| all.begin(bound(lane)..bound(lane + 1))).collect());
        all
    }

    /// A lane whose tasks in its first sector are announced; `None` without tasks.
    fn begin(&self, tasks: Range<usize>) -> Option<Lane> {
        let reads = self.reads[tasks.clone()].chunk_by(|a, b| std::ptr::eq(a.0, b.0)).next()?;
        let announced = reads[0].0.announce(reads.iter().flat_map(|(_, segments)| segments.clone()), WINDOW);
        Some(Lane { announced_end: tasks.start + reads.len(), tasks, announced: Arc::new(announced) })
    }

    /// The next task, and the handle that keeps its segments prefetched while it runs.
    pub fn next(&self) -> Option<(usize, Arc<PrefetchGuard>)> {
        let mut lanes = self.lanes.lock();
        let mut lane = lanes.pop_front()?;
        let next = (lane.tasks.next()?, lane.announced.clone());
        if lane.tasks.start < lane.announced_end {
            lanes.push_back(lane);
        } else if let Some(in_next_sector) = self.begin(lane.tasks) {
            lanes.push_back(in_next_sector);
        }
        Some(next)
    }
}
