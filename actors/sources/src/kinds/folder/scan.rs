//! Scans a folder and compares it with the catalog of its last backup.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use zoneward_sectors::catalog::{CatalogError, MergedEntries};
use zoneward_sectors::scan::diff::{Differ, RelatedFiles, may_have_hashes};
use zoneward_sectors::scan::walk::WalkItem;
use zoneward_sectors::tree::entry::Entry;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::mounts::{Mount, mounts};

use super::exclude_rules::{FolderRules, WatchedWalk};
use super::mounts::mounts_of_path;
use crate::ready::SourceChanges;
use crate::survey::{CompareMode, ScanFindings, Survey, SurveyBase};

/// Changes kept from the survey; if there are more, the source is scanned a second time.
const KEEP_MAX: usize = 100_000;

fn findings(scan: &mut FolderScan<impl Iterator<Item = WalkItem>>) -> ScanFindings {
    let troubles = std::mem::take(&mut scan.troubles);
    let unseen = std::mem::take(&mut scan.unseen_paths);
    ScanFindings { counts: scan.counts.clone(), troubles, unseen, large_kept: std::mem::take(&mut scan.large_kept) }
}

/// The changes of a scan, and its findings, which are set after the last change.
pub(crate) fn with_findings(
    mut scan: FolderScan<impl Iterator<Item = WalkItem> + Send + 'static>,
) -> (SourceChanges, Arc<OnceLock<ScanFindings>>) {
    let found = Arc::new(OnceLock::new());
    let at_end = found.clone();
    let changes = std::iter::from_fn(move || {
        let next = scan.next();
        if next.is_none() {
            at_end.get_or_init(|| findings(&mut scan));
        }
        next
    });
    (Box::new(changes), found)
}

pub type FolderScan<W = WatchedWalk> = Differ<W, BaseEntries>;
pub type BaseEntries = Box<dyn Iterator<Item = Result<Entry, CatalogError>> + Send>;

/// Begins to compare a source with its base. It is read at `root`, which may be a snapshot of `live`.
pub fn scan(
    rules: &FolderRules,
    live: &Path,
    root: &Path,
    base: impl Iterator<Item = Result<Entry, CatalogError>> + Send + 'static,
    gone: &Arc<BTreeSet<u32>>,
    compare: CompareMode,
    threads: usize,
) -> Result<FolderScan, ZoneError> {
    let base: Box<dyn Iterator<Item = _> + Send> = Box::new(base);
    let walk = rules.walk(root, live == root, threads)?;
    let mut differ = Differ::new(walk, base, compare == CompareMode::All, compare == CompareMode::WholeCatalog);
    for l in rules.lost() {
        differ.keep(&l.path, "check it for changes", &l.why);
    }
    // Without the list all inode numbers count, which can only make a backup read more.
    let mounts = mounts().unwrap_or_default();
    let renumbering = mounts.iter().filter_map(Mount::renumbering_device).collect();
    Ok(differ.without(gone.clone()).with_renumbering(renumbering).with_covered(rules.covered(live, &mounts)))
}

/// Scans a source once, at `root`. Also returns a file that only the folder of a database server has, if there is one.
pub(super) fn survey(
    rules: &FolderRules,
    live: &Path,
    root: &Path,
    base: SurveyBase,
    threads: usize,
    stop: &Arc<AtomicBool>,
) -> Result<(Survey, Option<Vec<u8>>), ZoneError> {
    let mut ground = mounts_of_path(if rules.is_import { root } else { live }, rules.one_file_system())?;
    // A lost mount stays listed until the user confirms that it is permanently gone.
    ground.below.extend(rules.lost().iter().filter_map(|l| l.mount.clone()));
    let ground = ground.limited();
    let begin = |entries| {
        let scan = scan(rules, live, root, entries, &base.gone, base.compare, threads)?;
        Ok(scan.completing_forms(base.completes_forms))
    };
    let (survey, server) = survey_by(begin, base.entries, stop)?;
    Ok((Survey { live: live.to_owned(), ground, left_out: rules.weights(), ..survey }, server))
}

/// Like [`survey`], for any scan. The result says nothing of the source's location.
pub(crate) fn survey_by<W: Iterator<Item = WalkItem>>(
    begin: impl FnOnce(BaseEntries) -> Result<FolderScan<W>, ZoneError>,
    base: MergedEntries,
    stop: &Arc<AtomicBool>,
) -> Result<(Survey, Option<Vec<u8>>), ZoneError> {
    let relies_on = Arc::new(Mutex::new(BTreeSet::new()));
    let related = Arc::new(Mutex::new(RelatedFiles::default()));
    let entries = {
        let relies_on = relies_on.clone();
        let related = related.clone();
        let mut last = None;
        let stop = stop.clone();
        // A source without changes would not notice the stop otherwise.
        let until_stopped = move |entry| match stop.load(Ordering::Relaxed) {
            true => Err(CatalogError::Io(std::io::ErrorKind::Interrupted.into())),
            false => entry,
        };
        base.map(until_stopped).inspect(move |entry| {
            let Ok(entry) = entry else { return };
            if may_have_hashes(entry) {
                related.lock().note(entry);
            }
            for sector in entry.extents.sectors() {
                // Neighbours are stored together.
                if last.replace(sector) != Some(sector) {
                    relies_on.lock().insert(sector);
                }
            }
        })
    };
    let mut scan = begin(Box::new(entries))?;
    let mut kept = Vec::new();
    let mut total = 0usize;
    for change in scan.by_ref() {
        if stop.load(Ordering::Relaxed) {
            return Err(ZoneError::Interrupted);
        }
        let change = change.map_err(|e| ZoneError::Catalogs(e.into()))?;
        total += change.weight();
        if total <= KEEP_MAX {
            kept.push(change);
        } else {
            kept = Vec::new();
        }
    }
    let survey = Survey {
        scanned: findings(&mut scan),
        changes: (total <= KEEP_MAX).then_some(kept),
        any_change: total > 0,
        gone_files: std::mem::take(&mut scan.gone_files),
        related: if total > 0 { std::mem::take(&mut *related.lock()) } else { RelatedFiles::default() },
        newly_out: scan.newly_out.take(),
        relies_on: std::mem::take(&mut *relies_on.lock()),
        ..Survey::default()
    };
    Ok((survey, scan.server.take()))
}
