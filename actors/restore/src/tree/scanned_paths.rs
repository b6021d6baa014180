//! A path can be missing from a catalog because it was deleted, or because the scan excluded it or could not read it.
//! Only the first may hide the file of an overlapping source, or let `--delete` move a file aside.
//!
//! Catalogs do not record the reason. This file infers it from the source's current patterns and the warnings of its
//! checkpoints, and finds when each path was last seen. Where those are inconclusive, the path counts as not scanned.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use zoneward_model::records::migrate::text_fields::UnreadPaths;
use zoneward_model::records::{Checkpoint, Source, State, Task, TaskState};
use zoneward_model::sources::exclude_filters::ExcludeFilters;
use zoneward_model::sources::names;
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::scan::walk::ExcludeFilter;
use zoneward_sources::excludes::left_out_by;
use zoneward_sources::excludes::restricted::RecordedPaths;

/// When a source was read, and the number of that checkpoint. The number breaks ties: the zone's time stands still
/// after a clock was ahead.
pub(crate) type ScanTime = (u64, Option<u64>);

/// When, on which nodes and with which exclusions a source was scanned.
pub(crate) struct ScanRecord {
    last: Reading,
    /// Earlier readings, the newest first, as long as the one after them lacks something.
    before: Vec<Reading>,
    /// The nodes that read it. Empty means all.
    nodes: Vec<NodeId>,
    /// It is under a dfs name or a node's label, so it shares no disk with a source that has a plain path.
    apart: bool,
    /// `None`: its patterns cannot be used.
    pub left_out: Option<ExcludeFilter>,
    pub caches: bool,
    pub filters: ExcludeFilters,
    /// The filters may have excluded something. A catalog cannot tell what.
    has_filtered: bool,
    pub one_file_system: bool,
    /// The scan excluded something, and none of the current patterns explains that.
    pub unknown: bool,
}

struct Reading {
    at: ScanTime,
    unread: UnreadPaths,
}

impl Reading {
    /// Whether the checkpoint names this path as unread, or a folder above it.
    fn lacks(&self, path: &[u8]) -> bool {
        !self.unread.is_empty() && self.unread.covers(&show_path(path))
    }
}

/// The number of the newest checkpoint up to this one that read a source.
fn last_read(state: &State, up_to: u64, source: SourceId) -> Option<u64> {
    let read = |c: &&Checkpoint| c.tasks.iter().any(|t| t.source == source && t.state == TaskState::Done);
    back_from(state, up_to).find(read).map(|c| c.seq)
}

/// The complete checkpoints up to this number, the newest first.
fn back_from(state: &State, up_to: u64) -> impl Iterator<Item = &Checkpoint> {
    state.checkpoints.before(up_to.saturating_add(1), CheckpointId::default())
}

impl ScanRecord {
    pub fn new(state: &State, source: &Source, task: &Task, name: &[u8], at: &[u8]) -> Self {
        let has_filters = !source.filters.is_empty();
        let has_exclusions =
            !source.excludes.is_empty() || has_filters || source.exclude_caches || source.one_file_system;
        let has_excluded = task.stats.excluded > RecordedPaths::of(task).count();
        // In earlier releases, a pattern for a folder above the source excluded everything.
        let is_root_alone = task.stats.dirs == 1 && task.stats.files + task.stats.others == 0;
        Self {
            last: Reading { at: (task.as_of_ms, None), unread: task.unread_paths() },
            before: Vec::new(),
            nodes: source.nodes.clone(),
            apart: !name.starts_with(b"/") && at == names::inside(name),
            left_out: left_out_by(state, source, task).ok(),
            caches: source.exclude_caches,
            filters: (*source.filters).clone(),
            has_filtered: has_filters && has_excluded,
            one_file_system: source.one_file_system,
            // A backup of `/` always excludes the kernel's virtual file systems.
            unknown: has_excluded && (is_root_alone || (!has_exclusions && source.path != b"/")),
        }
    }

    /// Looks up in the checkpoints up to this one when the source was read last, and when it last saw the paths that it
    /// could not read then. Its catalog holds those paths as of that time.
    pub fn recall(&mut self, state: &State, (id, up_to): (CheckpointId, u64), source: SourceId) {
        // Usually this checkpoint is enough.
        let this = state.checkpoints.get(&id).filter(|checkpoint| checkpoint.is_complete());
        let task = this.and_then(|checkpoint| checkpoint.task(source));
        self.last.at.1 = match task {
            Some(task) if task.state == TaskState::Done => Some(up_to),
            _ => last_read(state, up_to, source),
        };
        if let Some(task) = task
            && task.stats.unread == 0
        {
            return;
        }
        let mut all = back_from(state, up_to).filter_map(|checkpoint| Some((checkpoint.seq, checkpoint.task(source)?)));
        let Some((_, mut newer)) = all.next() else { return };
        for (seq, task) in all {
            if newer.stats.unread == 0 {
                break;
            }
            // A carried reading, or one that lacks the same paths, adds nothing.
            let lacks_the_same = task.stats.unread == newer.stats.unread && task.warnings == newer.warnings;
            if !lacks_the_same {
                let at = (task.as_of_ms, last_read(state, seq, source));
                self.before.push(Reading { at, unread: task.unread_paths() });
                newer = task;
            }
        }
    }

    /// When it was read last.
    pub fn last(&self) -> ScanTime {
        self.last.at
    }

    /// When it last scanned a path inside it. `None`: before the oldest remaining checkpoint.
    pub fn saw(&self, path: &[u8]) -> Option<ScanTime> {
        std::iter::once(&self.last).chain(&self.before).find(|r| !r.lacks(path)).map(|r| r.at)
    }

    pub fn is_on_same_disk(&self, other: &Self) -> bool {
        self.apart == other.apart && self.is_read_by(&other.nodes)
    }

    /// Whether one of these nodes reads it. An empty list means all nodes.
    pub fn is_read_by(&self, nodes: &[NodeId]) -> bool {
        self.nodes.is_empty() || nodes.is_empty() || self.nodes.iter().any(|n| nodes.contains(n))
    }

    /// Whether a missing path may have existed all the same. `path` is the topmost one that the catalog lacks.
    pub fn may_hide(&self, path: &[u8], is_dir: bool) -> bool {
        if self.unknown || self.has_filtered || self.could_not_read(path) {
            return true;
        }
        match &self.left_out {
            Some(is_excluded) => is_excluded(path, is_dir),
            None => true,
        }
    }

    /// Whether the last scan is known to have failed at a path, or at a folder above it.
    pub fn is_named_unread(&self, path: &[u8]) -> bool {
        self.last.lacks(path)
    }

    /// Whether the last scan skipped paths whose names are unknown.
    pub fn has_unnamed_gaps(&self) -> bool {
        self.unknown || self.last.unread.is_incomplete
    }

    /// Whether the last scan may have skipped this file for its size, whatever that is now.
    pub fn may_have_been_too_large(&self, file: &Path) -> bool {
        let scanned = UNIX_EPOCH + Duration::from_millis(self.last.at.0);
        let is_newer =
            || file.symlink_metadata().and_then(|meta| meta.created()).is_ok_and(|created| created > scanned);
        self.has_filtered && self.filters.larger_than.is_some() && !is_newer()
    }

    /// Whether a path may be one that the last scan could not read.
    pub fn could_not_read(&self, path: &[u8]) -> bool {
        self.last.unread.is_incomplete || self.last.lacks(path)
    }
}
