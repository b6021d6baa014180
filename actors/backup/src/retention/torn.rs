//! A file that changed while it was read is *torn*, and may be useless. If the retention policy keeps such a version,
//! the last checkpoint before it with an intact one stays too.
//!
//! Retention reads no catalogs, so this goes by the warnings of each task. A checkpoint counts as intact for a file
//! only if its warnings prove that the file was read, and was not torn.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_model::records::{Checkpoint, Task};
use zoneward_model::sources::continuous::FOLD;
use zoneward_sectors::ids::SourceId;

use crate::packing::source_report::torn_path;

/// The path of a torn file. `None` stands for all those that a task counts without naming them.
type TornPath<'a> = Option<&'a str>;

#[derive(Default)]
struct Search<'a> {
    /// The files whose intact version is not found yet.
    pending: BTreeSet<TornPath<'a>>,
    /// Each file keeps one checkpoint at most, so one that is often torn cannot double the history.
    seen: BTreeSet<TornPath<'a>>,
}

/// The positions of the checkpoints with the last intact versions, each with its source. `all` has the newest first.
pub(super) fn last_intact(
    all: &[&Checkpoint],
    is_kept: impl Fn(usize, SourceId) -> bool,
) -> BTreeSet<(usize, SourceId)> {
    let mut searches: BTreeMap<SourceId, Search<'_>> = BTreeMap::new();
    let mut needed = BTreeSet::new();
    for (at, checkpoint) in all.iter().enumerate() {
        for task in checkpoint.tasks.iter().filter(|task| task.forgotten.is_none()) {
            // A compaction's figures do not show which of its files are torn.
            if let Some(search) = searches.get_mut(&task.source)
                && !search.pending.is_empty()
                && !checkpoint.tags.contains(FOLD)
            {
                let torn = torn_in(task);
                let before = search.pending.len();
                search.pending.retain(|path| !is_intact(task, &torn, *path));
                if search.pending.len() < before {
                    needed.insert((at, task.source));
                }
            }
            if task.stats.unsteady > 0 && is_kept(at, task.source) {
                let search = searches.entry(task.source).or_default();
                search.pending.extend(torn_in(task).into_iter().filter(|path| search.seen.insert(*path)));
            }
        }
    }
    needed
}

fn torn_in(task: &Task) -> BTreeSet<TornPath<'_>> {
    let mut all =
        BTreeSet::from_iter(task.warnings.iter().filter_map(|warning| torn_path(warning.english())).map(Some));
    if (all.len() as u64) < task.stats.unsteady {
        all.insert(None);
    }
    all
}

fn is_intact(task: &Task, torn: &BTreeSet<TornPath<'_>>, path: TornPath<'_>) -> bool {
    if task.layers.is_empty() || !task.stats.is_whole() || torn.contains(&None) {
        return false;
    }
    match path {
        Some(name) => !torn.contains(&path) && !may_be_unread(task, name),
        None => torn.is_empty(),
    }
}

/// An unread file keeps its previous version, which may be torn. The warnings about unread paths come first.
fn may_be_unread(task: &Task, path: &str) -> bool {
    let Some(warnings) = usize::try_from(task.stats.unread).ok().and_then(|count| task.warnings.get(..count)) else {
        return true;
    };
    let ends = path.match_indices('/').map(|(end, _)| end).chain([0, path.len()]);
    let mut starts = ends.map(|end| format!("{}: ", &path[..end]));
    starts.any(|start| warnings.iter().any(|warning| warning.english().starts_with(&start)))
}
