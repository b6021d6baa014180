//! Decides which catalog lines an erasure removes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::{Deserialize, Serialize};
use zoneward_model::retention::erasure::{ErasedPath, ErasedTotals};
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::ids::{LayerId, SourceId};
use zoneward_sectors::tree::entry::{Entry, EntryKind, is_at_or_below};
use zoneward_zone::catalogs::Catalogs;
use zoneward_zone::errors::ZoneError;

use super::runs::{LayerRun, LayerRuns};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ErasedPaths(pub BTreeSet<ErasedPath>);

impl ErasedPaths {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn sources(&self) -> BTreeSet<SourceId> {
        self.0.iter().map(|erased| erased.source).collect()
    }

    pub fn of(&self, source: SourceId) -> ErasedInSource {
        let own = self.0.iter().filter(|erased| erased.source == source);
        ErasedInSource(own.map(|erased| erased.path.clone()).collect())
    }
}

/// The erased paths of one source.
pub(super) struct ErasedInSource(Vec<Vec<u8>>);

/// The path in the source that a line's path stands for. The catalog of compacted journals has each below
/// `RUN/NUMBER/files` or `RUN/NUMBER/gone` (`docs/dev/journal.md`).
pub(super) fn path_in_source(path: &[u8]) -> &[u8] {
    let mut names = path.splitn(4, |byte| *byte == b'/');
    let is_run = |name: &[u8]| str::from_utf8(name).is_ok_and(|name| name.parse::<LayerId>().is_ok());
    let is_number = |name: &[u8]| name.len() == 10 && name.iter().all(u8::is_ascii_digit);
    let is_of_moment = names.next().is_some_and(is_run)
        && names.next().is_some_and(is_number)
        && matches!(names.next(), Some(b"files" | b"gone"));
    if is_of_moment { names.next().unwrap_or_default() } else { path }
}

impl ErasedInSource {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn covers(&self, path: &[u8]) -> bool {
        !self.is_empty() && self.0.iter().any(|erased| is_at_or_below(path_in_source(path), erased))
    }

    /// True for a further name of an erased file. It has no content of its own.
    pub fn is_link_to_erased(&self, entry: &Entry) -> bool {
        entry.meta.kind == EntryKind::HardLink && self.covers(&entry.link)
    }

    pub fn removes(&self, line: &CatalogLine) -> bool {
        self.covers(line.path()) || matches!(line, CatalogLine::Entry(entry) if self.is_link_to_erased(entry))
    }

    /// The line as it is after the erasure. A link that is removed must still hide an older entry of its path.
    pub fn instead_of(&self, line: CatalogLine) -> Option<CatalogLine> {
        match line {
            line if self.covers(line.path()) => None,
            CatalogLine::Entry(entry) if self.is_link_to_erased(&entry) => Some(CatalogLine::Gone(entry.path)),
            line => Some(line),
        }
    }
}

/// The lines that an erasure removes from a run, each with its share of the catalog's totals.
pub(super) type RemovedLines = HashMap<Vec<u8>, ErasedTotals>;

pub(super) fn removed_lines(
    catalogs: Catalogs<'_>,
    erased: &ErasedPaths,
    run: &LayerRun,
) -> Result<RemovedLines, ZoneError> {
    let erased = erased.of(run.source);
    let mut removed = RemovedLines::new();
    if erased.is_empty() {
        return Ok(removed);
    }
    for line in catalogs.entries(&run.layers)?.lines() {
        let line = line?;
        if !erased.removes(&line) {
            continue;
        }
        let mut share = ErasedTotals::default();
        if let CatalogLine::Entry(entry) = &line {
            match entry.meta.kind {
                EntryKind::File => share = ErasedTotals { files: 1, bytes: entry.meta.size, ..share },
                EntryKind::HardLink => share.files = 1,
                EntryKind::Dir => share.dirs = 1,
                _ => share.others = 1,
            }
        }
        removed.insert(line.path().to_vec(), share);
    }
    Ok(removed)
}

/// The totals that each chain loses, by the position of its last run. `removed` has the runs that lose lines.
pub(super) fn totals(runs: &LayerRuns, removed: &BTreeMap<usize, RemovedLines>) -> HashMap<usize, ErasedTotals> {
    let mut after_run: HashMap<usize, ErasedTotals> = HashMap::new();
    if removed.is_empty() {
        return after_run;
    }
    for (_, _, path) in &runs.chains {
        let mut sum = ErasedTotals::default();
        let mut earlier: Vec<&RemovedLines> = Vec::new();
        for at in path {
            let lines = removed.get(at);
            sum = *after_run.entry(*at).or_insert_with(|| {
                for (path, new) in lines.into_iter().flatten() {
                    let old = earlier.iter().rev().find_map(|lines| lines.get(path)).copied().unwrap_or_default();
                    sum.files = sum.files + new.files - old.files;
                    sum.dirs = sum.dirs + new.dirs - old.dirs;
                    sum.others = sum.others + new.others - old.others;
                    sum.bytes = sum.bytes + new.bytes - old.bytes;
                }
                sum
            });
            earlier.extend(lines);
        }
    }
    after_run.retain(|_, totals| *totals != ErasedTotals::default());
    after_run
}
