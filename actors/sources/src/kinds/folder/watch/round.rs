//! One backup of a watched folder: it surveys the paths that raised events, or scans all and reports what raised none.
//!
//! A round takes the ledger of the last backup away, and only its end leaves a new one. So after a backup that failed
//! or was interrupted, the next one scans.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use zoneward_model::records::Source;
use zoneward_model::sources::consistency::SnapshotKind;
use zoneward_sectors::ids::{CheckpointId, LayerId};
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::scan::diff::{DiffCounts, EntryChange};
use zoneward_sectors::scan::walk::{ScanScope, WalkItem};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::{now_ms, steady_ms};

use super::outline::{CatalogTally, LINKED_OTHER, of_catalog};
use super::partial::{PartialSurvey, SKIPPED_MAX, SkippedPaths, StoredCatalog, note_skipped};
use super::{EventReader, FolderWatch, scheduled_ms, writers};
use crate::Pass;
use crate::kinds::folder::located;
use crate::kinds::folder::tree::FolderTree;
use crate::ready::SourceShape;
use crate::survey::{CompareMode, Survey, SurveyBase};

/// A backup scans all if the last scan is older, ms. It is half a day short of a week, so that it hits the seventh
/// night.
const SCAN_EVERY_MS: u64 = 13 * 12 * 3_600_000;
/// Paths that each backup looks at because they once changed without an event. With more, each backup scans.
const SILENT_MAX: usize = 1000;

/// The knowledge that one backup leaves to the next.
#[derive(Default)]
pub(super) struct WatchLedger {
    /// The source without the fields that backups change.
    settings: Option<Source>,
    /// Whether the live folder was read. In a snapshot, databases are stored with their logs.
    is_live: bool,
    begun_ms: u64,
    /// When the last full scan began, by the monotonic clock.
    scanned_ms: u64,
    /// The catalog that the backup has left, and its sums.
    layers: Vec<LayerId>,
    tally: CatalogTally,
    skipped: SkippedPaths,
    /// The paths that the next backup looks at without an event, so that it repeats their warnings.
    again: ScanScope,
    silent: BTreeSet<Vec<u8>>,
}

pub struct WatchRound {
    watch: Arc<FolderWatch>,
    last: Option<WatchLedger>,
    next: WatchLedger,
    /// The paths that raised events before the source was prepared.
    heard: ScanScope,
    writers: Option<writers::Writers>,
    /// Whether the daemon makes this backup automatically. A manual backup gets a scan.
    is_routine: bool,
    stop: Arc<AtomicBool>,
}

impl std::fmt::Debug for WatchRound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("WatchRound")
    }
}

impl WatchRound {
    /// Comes before the source is prepared: an event that is taken must be older than the snapshot. `None` if this
    /// process does not watch the source.
    pub fn begin(pass: Pass<'_>, source: &Source, checkpoint: CheckpointId) -> Result<Option<Self>, ZoneError> {
        let zone = pass.zone;
        let stop = pass.stop.clone();
        let fits =
            !zone.is_offline() && zone.state().is_folder(source) && source.reading.snapshot != SnapshotKind::Command;
        if !fits {
            return Ok(None);
        }
        let Some(watch) = FolderWatch::held(zone.node(), source.id) else { return Ok(None) };
        let (grounds, last_entries, drill, mirrors) = Default::default();
        let settings = Some(Source { grounds, last_entries, drill, mirrors, ..source.clone() });
        let last = watch.ledger.lock().take().filter(|last| last.settings == settings);
        let next = WatchLedger { settings, begun_ms: now_ms(), scanned_ms: steady_ms(), ..WatchLedger::default() };
        // The first backup after a schedule's due time is the one of that schedule.
        let is_scheduled = last.as_ref().is_some_and(|last| {
            scheduled_ms(zone.state(), source).is_some_and(|ms| (last.begun_ms + 1..=next.begun_ms).contains(&ms))
        });
        let is_routine = !pass.allow_empty && (is_scheduled || *watch.fold.lock() == Some(checkpoint));
        watch.aim(zone, source)?;
        let heard = watch.take(EventReader::Backups, &stop);
        let writers =
            if last.is_some() { writers::in_folder(&located(zone.state(), zone.node(), source)?) } else { None };
        Ok(Some(Self { watch, last, next, heard, writers, is_routine, stop }))
    }

    /// Compares the folder with `base`, which has these layers. The figures are those of the whole source.
    pub fn survey(
        &mut self,
        zone: &Zone,
        tree: &mut FolderTree,
        layers: &[LayerId],
        base: SurveyBase,
        must_scan: bool,
        threads: usize,
    ) -> Result<Survey, ZoneError> {
        self.next.is_live = tree.is_live();
        self.next.silent = self.last.as_ref().map(|last| last.silent.clone()).unwrap_or_default();
        let is_plain = base.compare == CompareMode::Changes && !tree.keeps_lost();
        let is_read_alike = |last: &WatchLedger| last.is_live == tree.is_live();
        let last = self.last.take().filter(|last| is_plain && last.layers == layers && is_read_alike(last));
        let trusted = last.as_ref().filter(|last| {
            let is_recent = self.next.scanned_ms.saturating_sub(last.scanned_ms) < SCAN_EVERY_MS;
            self.is_routine && !must_scan && is_recent && last.silent.len() <= SILENT_MAX
        });
        let partial = trusted.map(|last| self.partial(zone, tree, last, threads)).transpose()?.flatten();
        let (survey, server) = match partial.zip(trusted) {
            Some((partial, last)) => self.complete(partial, last),
            None => {
                let skipped = Arc::new(Mutex::default());
                let noted = skipped.clone();
                let witness = Arc::new(move |found: &WalkItem| note_skipped(&noted, found));
                let (survey, server) = tree.survey_with(None, witness, base, threads, &self.stop)?;
                self.next.skipped = std::mem::take(&mut *skipped.lock());
                if trusted.is_none()
                    && let Some(last) = &last
                {
                    self.report_missed(zone, tree, last, &survey, threads)?;
                }
                (survey, server)
            }
        };
        if let Some(path) = &server {
            self.next.again.add(path);
        }
        tree.note_server(server);
        self.last = last;
        Ok(survey)
    }

    /// Surveys all that is known to be in doubt. `None` if that is the whole source.
    fn partial(
        &mut self,
        zone: &Zone,
        tree: &FolderTree,
        last: &WatchLedger,
        threads: usize,
    ) -> Result<Option<PartialSurvey>, ZoneError> {
        let mut scope = std::mem::take(&mut self.heard);
        // These events stay for the next backup too, because a snapshot may lack their changes.
        scope.merge(self.watch.peek(&self.stop));
        let Some(mut writers) = self.writers.take() else { return Ok(None) };
        if scope.is_all() {
            return Ok(None);
        }
        scope.merge(writers.paths);
        scope.merge(last.again.clone());
        for path in &last.silent {
            scope.add(path);
        }
        let chain = self.watch.outlines.of(zone, &last.layers, &self.stop)?;
        writers.inodes.insert(LINKED_OTHER);
        chain.find(&writers.inodes, &mut scope)?;
        chain.find_unsure(|_| true, &mut scope)?;
        StoredCatalog { chain, changed: Arc::default() }.survey(tree, scope, threads, &self.stop)
    }

    /// Adds the figures of all that was not looked at. The copies of its sectors need no raising: the last scan has
    /// done that, with the same settings.
    fn complete(&mut self, partial: PartialSurvey, last: &WatchLedger) -> (Survey, Option<Vec<u8>>) {
        let PartialSurvey { mut survey, only, stored, mut skipped, server } = partial;
        let counts = &mut survey.scanned.counts;
        let all = &last.tally;
        let looked_at = counts.files + counts.dirs + counts.others;
        tracing::info!(source = %self.watch.source, looked_at, "a backup relies on file events");
        counts.files = counts.files.saturating_add_signed(all.files - stored.files);
        counts.dirs = counts.dirs.saturating_add_signed(all.dirs - stored.dirs);
        counts.others = counts.others.saturating_add_signed(all.others - stored.others);
        counts.bytes = counts.bytes.wrapping_add_signed(all.bytes.wrapping_sub(stored.bytes));
        for (path, why) in last.skipped.iter().filter(|(path, _)| !only.holds(path)) {
            counts.skip(path, *why);
            skipped.push((path.clone(), *why));
        }
        let outside =
            all.large.iter().filter(|(mark, files)| stored.large.get(mark).is_none_or(|inside| inside < files));
        survey.scanned.large_kept.extend(outside.map(|(mark, _)| mark));
        (self.next.skipped, self.next.scanned_ms) = (skipped, last.scanned_ms);
        (survey, server)
    }

    /// Reports the changes of a full scan that a backup by events would not have found.
    fn report_missed(
        &mut self,
        zone: &Zone,
        tree: &mut FolderTree,
        last: &WatchLedger,
        whole: &Survey,
        threads: usize,
    ) -> Result<(), ZoneError> {
        let Some(partial) = self.partial(zone, tree, last, threads)? else { return Ok(()) };
        // The time of a known folder only follows its names, which count themselves.
        let is_time = |change: &EntryChange| matches!(change, EntryChange::Put(seen) if seen.had_base && seen.meta.kind == EntryKind::Dir);
        let is_form = |change: &EntryChange| matches!(change, EntryChange::Put(seen) if seen.formless.is_some());
        let changes = whole.changes.iter().flatten().filter(|change| !is_time(change) && !is_form(change));
        let paths: Vec<&[u8]> = changes.map(EntryChange::path).filter(|path| !partial.only.holds(path)).collect();
        let sum = |counts: &DiffCounts| counts.new + counts.changed + counts.gone;
        let missed = match whole.changes {
            Some(_) => paths.len() as u64,
            None => sum(&whole.scanned.counts).saturating_sub(sum(&partial.survey.scanned.counts)),
        };
        if self.next.silent.len() > SILENT_MAX {
            self.next.silent.clear();
        }
        self.next.silent.extend(paths.iter().take(SILENT_MAX + 1).map(|path| path.to_vec()));
        if missed > 0 {
            tracing::info!(source = %self.watch.source, missed, "a scan found changes that raised no event");
            let named: Vec<_> = paths.iter().take(3).map(|path| show_path(path)).collect();
            let named = named.into_iter().chain((missed > 3).then(|| "…".into())).collect::<Vec<_>>().join(", ");
            tree.note(&t!("changes found by this scan that raised no file event: {missed} ({named})"));
        }
        Ok(())
    }

    /// Leaves the ledger, once the source's layers are sealed. The next backup tries the `unread` paths again.
    pub fn end(self, zone: &Zone, checkpoint: CheckpointId, unread: ScanScope) -> Result<(), ZoneError> {
        let Self { watch, last, mut next, stop, .. } = self;
        let mut tasks = zone.state().checkpoints.get(&checkpoint).into_iter().flat_map(|c| &c.tasks);
        let is_useful = next.skipped.len() <= SKIPPED_MAX && watch.blind().is_none();
        if !is_useful {
            return Ok(());
        }
        let Some(task) = tasks.find(|task| task.source == watch.source) else { return Ok(()) };
        // The zone drops a layer in which nothing was stored.
        let is_filled = |id: &LayerId| zone.state().layers.get(id).is_some_and(|layer| !layer.parts.is_empty());
        next.layers = task.layers.iter().copied().filter(is_filled).collect();
        let known =
            last.filter(|last| next.layers.starts_with(&last.layers)).map(|last| (last.tally, last.layers.len()));
        next.tally = watch.outlines.of(zone, &next.layers, &stop)?.tally(known).map_err(of_catalog)?;
        next.again.merge(unread);
        *watch.ledger.lock() = Some(next);
        Ok(())
    }
}
