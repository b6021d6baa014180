//! Surveys a scope of a folder with the ordinary scan and comparison, so that it finds there what a whole survey would.
//!
//! A scope may prove too small: a folder in it is another one now, or a file has further names elsewhere. Then the
//! scope grows, and the survey is repeated.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use zoneward_sectors::catalog::{CatalogLine, MergedEntries};
use zoneward_sectors::scan::walk::{PathSelection, ScanScope, SkipReason, WalkItem};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta};
use zoneward_zone::errors::ZoneError;

use super::outline::{CatalogTally, OutlinedChain, keys, link_keys, of_catalog};
use crate::kinds::folder::tree::FolderTree;
use crate::survey::{CompareMode, Survey, SurveyBase};

/// Surveys after which a scope that still grows becomes the whole source.
const ROUNDS_MAX: usize = 6;
/// Keys of files with several names in one scope.
const KEYS_MAX: usize = 100_000;
/// Paths that a source may skip if its backups are to rely on events. They are held in memory.
pub(super) const SKIPPED_MAX: usize = 200_000;

/// The paths that a scan has skipped. The list is incomplete if it is longer than [`SKIPPED_MAX`].
pub(super) type SkippedPaths = Vec<(Vec<u8>, SkipReason)>;

pub(super) fn note_skipped(all: &Mutex<SkippedPaths>, found: &WalkItem) {
    if let WalkItem::Skipped { path, why } = found {
        let mut all = all.lock();
        if all.len() <= SKIPPED_MAX {
            all.push((path.clone(), *why));
        }
    }
}

/// A catalog, and sorted lines that overlay it.
pub(crate) struct StoredCatalog<'z> {
    pub chain: OutlinedChain<'z>,
    pub changed: Arc<Vec<CatalogLine>>,
}

pub(crate) struct PartialSurvey {
    pub survey: Survey,
    pub(super) only: Arc<PathSelection>,
    /// The sums of the selected entries of the catalog.
    pub(super) stored: CatalogTally,
    pub(super) skipped: SkippedPaths,
    pub(super) server: Option<Vec<u8>>,
}

/// The facts of one survey that may widen its scope.
#[derive(Default)]
struct SurveyObservations {
    /// The folders whose content was not scanned: as they are stored, and as they are now.
    folders: BTreeMap<Vec<u8>, (Option<Meta>, Option<Meta>)>,
    /// The keys of stored entries with several names.
    keys: HashSet<u64>,
    /// For each file with several names: how many of them the scan has not met.
    unmet: HashMap<(u64, u64), u32>,
    stored: CatalogTally,
}

impl SurveyObservations {
    fn is_full(&self) -> bool {
        self.keys.len() + self.unmet.len() > KEYS_MAX
    }

    fn in_catalog(&mut self, e: &Entry, only: &PathSelection) {
        self.stored.add(e, 1);
        if e.meta.kind == EntryKind::Dir && !only.holds_below(&e.path) {
            self.folders.entry(e.path.clone()).or_default().0 = Some(e.meta);
        }
        if !self.is_full() {
            self.keys.extend(link_keys(e).into_iter().flatten());
        }
    }

    fn on_disk(&mut self, found: &WalkItem, only: &PathSelection) {
        let WalkItem::Entry(seen) = found else { return };
        if seen.meta.kind == EntryKind::Dir && !only.holds_below(&seen.path) {
            self.folders.entry(seen.path.clone()).or_default().1 = Some(seen.meta);
        }
        if seen.meta.kind != EntryKind::Dir && seen.meta.nlink > 1 && !self.is_full() {
            let unmet = self.unmet.entry(seen.file_key()).or_insert(seen.meta.nlink);
            *unmet = unmet.saturating_sub(1);
        }
    }
}

/// Whether a folder is the stored one, and as open to a scan as before.
fn is_same_folder(then: Meta, now: Meta) -> bool {
    (then.ino == now.ino || then.ino == 0) && (then.mode, then.uid, then.gid) == (now.mode, now.uid, now.gid)
}

fn base(entries: MergedEntries) -> SurveyBase {
    SurveyBase::for_comparison(entries, CompareMode::Changes)
}

impl StoredCatalog<'_> {
    fn entries(&self, only: Option<Arc<PathSelection>>) -> Result<MergedEntries, ZoneError> {
        let mut layers = self.chain.lines(only.as_ref());
        let changed = self.changed.clone();
        let is_wanted = move |line: &&CatalogLine| only.as_ref().is_none_or(|only| only.holds(line.path()));
        layers.push(Box::new(
            (0..changed.len()).filter_map(move |at| changed.get(at).filter(&is_wanted).cloned().map(Ok)),
        ));
        MergedEntries::new(layers).map_err(of_catalog)
    }

    pub fn whole(&self) -> Result<SurveyBase, ZoneError> {
        self.entries(None).map(base)
    }

    /// `None` if the whole source has to be surveyed.
    pub fn survey(
        &self,
        tree: &FolderTree,
        mut scope: ScanScope,
        threads: usize,
        stop: &Arc<AtomicBool>,
    ) -> Result<Option<PartialSurvey>, ZoneError> {
        let mut searched = HashSet::new();
        for _ in 0..ROUNDS_MAX {
            if scope.is_all() {
                break;
            }
            let shared =
                Arc::new((Arc::new(scope.selection()), Mutex::<SurveyObservations>::default(), Mutex::default()));
            let (only, met, skipped) = &*shared;
            let of_base = shared.clone();
            let of_scan = shared.clone();
            let lines = self.entries(Some(only.clone()))?.map(move |entry| {
                entry.inspect(|e| of_base.1.lock().in_catalog(e, &of_base.0)).map(CatalogLine::Entry)
            });
            let witness = Arc::new(move |found: &WalkItem| {
                of_scan.1.lock().on_disk(found, &of_scan.0);
                note_skipped(&of_scan.2, found);
            });
            let entries = MergedEntries::new(vec![Box::new(lines)]).map_err(of_catalog)?;
            let (survey, server) = tree.survey_with(Some(only.clone()), witness, base(entries), threads, stop)?;
            let met = std::mem::take(&mut *met.lock());
            let before = scope.clone();
            if met.is_full() {
                break;
            }
            self.widen(tree, &met, &mut searched, &mut scope)?;
            if scope == before {
                let skipped = std::mem::take(&mut *skipped.lock());
                return Ok(Some(PartialSurvey { survey, only: only.clone(), stored: met.stored, skipped, server }));
            }
        }
        Ok(None)
    }

    fn widen(
        &self,
        tree: &FolderTree,
        met: &SurveyObservations,
        searched: &mut HashSet<u64>,
        scope: &mut ScanScope,
    ) -> Result<(), ZoneError> {
        for (path, (then, now)) in &met.folders {
            if !then.zip(*now).is_some_and(|(then, now)| is_same_folder(then, now)) {
                scope.add_below(path);
            }
        }
        // A new name of a file raises no event for its other names.
        let inodes = met.unmet.iter().filter(|(_, unmet)| **unmet > 0).map(|((_, inode), _)| inode);
        let wanted: HashSet<u64> = inodes.chain(&met.keys).copied().filter(|key| searched.insert(*key)).collect();
        if wanted.is_empty() {
            return Ok(());
        }
        let has_inode = |e: &Entry| {
            e.meta.kind != EntryKind::Dir && tree.inode_at(&e.path).is_some_and(|inode| wanted.contains(&inode))
        };
        for line in self.changed.iter() {
            if matches!(line, CatalogLine::Entry(e) if keys(e).any(|key| wanted.contains(&key)) || (e.meta.ino == 0 && has_inode(e)))
            {
                scope.add(line.path());
            }
        }
        self.chain.find(&wanted, scope)?;
        self.chain.find_unsure(has_inode, scope)
    }
}
