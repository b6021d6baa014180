//! Keeps saved copies of the `rescue.py` of 0.5.0 reading new backups correctly.
//!
//! A source leaves out a stricter source inside it, and what its exclude filters select. That script knows neither rule.
//! If a source has exclusions and none of them explains a gap, it takes the path for deleted. But it takes nothing for
//! deleted in a source with an invalid pattern. So an exported document gives each such source an empty pattern, and
//! reading the document removes it again.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::commands::BASE_LEVEL;
use crate::records::{Source, SourceId, State};

/// The sources that need the empty pattern. At level 5 there are none, because 0.5.0 can recover such a
/// zone, and would keep the pattern.
pub(crate) fn sources_to_mark(state: &State) -> BTreeSet<SourceId> {
    if state.feature_level() <= BASE_LEVEL {
        return BTreeSet::new();
    }
    let tasks = state.checkpoints.values().flat_map(|checkpoint| &checkpoint.tasks);
    tasks.filter(|task| task.restricted_paths().next().is_some()).map(|task| task.source).collect()
}

pub(crate) fn marked<'a>(source: &'a Source, to_mark: &BTreeSet<SourceId>) -> Cow<'a, Source> {
    let mut source = Cow::Borrowed(source);
    if to_mark.contains(&source.id) || !source.filters.is_empty() {
        source.to_mut().excludes.push(String::new());
    }
    source
}

pub(crate) fn unmarked(mut sources: Vec<Source>) -> Vec<Source> {
    for source in &mut sources {
        source.excludes.retain(|pattern| !pattern.is_empty());
    }
    sources
}
