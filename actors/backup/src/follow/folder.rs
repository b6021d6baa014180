//! Scanning a large folder every few seconds would be too slow. So this follower compares only the paths in file events
//! with the last recovery point, and records what differs. Events can be missed, so the whole folder is also scanned
//! hourly in the background. A folder that raises no events is scanned each minute instead.
//!
//! A recovery point must not claim more than was seen. Its time is taken after the read, a gap begins if the next poll
//! is late, and it counts the files whose last change it lacks (`late`). If more has changed than fits, the follower
//! records nothing and requests a backup.

mod late;
mod patched;
mod ransomware_check;
mod renamed;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::continuous::TimeSpan;
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::ids::{CheckpointId, LayerId};
use zoneward_sectors::scan::diff::EntryChange;
use zoneward_sectors::scan::walk::{SqliteRole, database_of};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta, path_cmp};
use zoneward_sources::partial_survey::{EventHints, ScanScope, look};
use zoneward_zone::Zone;
use zoneward_zone::catalogs::Catalogs;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::follow_status::FollowStatus;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;

use self::late::LateFiles;
use self::patched::PatchedFiles;
use self::ransomware_check::RansomwareSuspicion;
use super::recorder::PackedChanges;
use super::{BackupNeed, MomentRecorder, SourceFollower};
use crate::journal::changes::of_catalog;
use crate::journal::spool::COMPACT_LEN;

/// A recovery point stays valid for this long after the poll that confirmed it. Then a gap begins.
const LAG_MS: u64 = 10_000;
/// The time between two scans of a folder that raises no events.
const POLL_EVERY: Duration = Duration::from_secs(60);
/// The time between two background scans of any other folder: a write through a memory map raises no event.
const SCAN_EVERY: Duration = Duration::from_secs(3600);
/// The most paths that may differ from the base. They are held in memory.
const CHANGED_MAX: usize = 200_000;
/// Estimated journal bytes for a change, excluding its content.
const CHANGE_OVERHEAD: u64 = 1024;
/// An overloaded follower retries after this time, if there is no new base.
const SWAMPED_WAIT: Duration = Duration::from_secs(600);
const SWAMPED: &str = "too many changes to fit in the journal: recording resumes after the next backup";

/// The paths that a scan found different; `None` if they are too many.
type Scan = JoinHandle<Result<Option<Vec<Vec<u8>>>, ZoneError>>;

struct Folder {
    hints: EventHints,
    stop: Arc<AtomicBool>,
    /// The base of the last recovery point, and the differences from it, in path order.
    base: Option<CheckpointId>,
    changed: Arc<Vec<CatalogLine>>,
    /// Whether the run has changes worth compacting.
    has_news: bool,
    late: LateFiles,
    patched: PatchedFiles,
    suspicion: RansomwareSuspicion,
    /// When the last poll began.
    looked_ms: u64,
    scanned: Instant,
    scan: Option<Scan>,
    /// The base on which there were too many changes to record, and when.
    swamped: Option<(CheckpointId, Instant)>,
}

pub(super) fn follower(
    zone: &Zone,
    source: &Source,
    stop: &Arc<AtomicBool>,
) -> Result<Box<dyn SourceFollower>, ZoneError> {
    let hints = EventHints::of(zone, source, stop)?;
    Ok(Box::new(Folder {
        hints,
        stop: stop.clone(),
        base: None,
        changed: Arc::default(),
        has_news: false,
        late: LateFiles::default(),
        patched: PatchedFiles::default(),
        suspicion: RansomwareSuspicion::default(),
        looked_ms: 0,
        scanned: Instant::now(),
        scan: None,
        swamped: None,
    }))
}

impl SourceFollower for Folder {
    fn look(
        &mut self,
        zone: &Zone,
        source: &Source,
        recorder: &mut MomentRecorder,
        reported: &mut FollowStatus,
    ) -> Result<BackupNeed, ZoneError> {
        if let Some((base, since)) = self.swamped
            && base == recorder.base.id
            && since.elapsed() < SWAMPED_WAIT
        {
            return Ok(BackupNeed::Backup);
        }
        reported.polled = self.hints.blind();
        let is_polled = reported.polled.is_some();
        let awaits_next_poll = is_polled && !recorder.is_new_run() && self.scanned.elapsed() < POLL_EVERY;
        if !awaits_next_poll {
            let has_caught_up = self.catch_up(zone, source, recorder, is_polled, reported)?;
            if !has_caught_up {
                recorder.write_mark(zone)?;
                self.swamped = Some((recorder.base.id, Instant::now()));
                reported.trouble = Some(Text::from(SWAMPED));
                return Ok(BackupNeed::Backup);
            }
            self.swamped = None;
            reported.trouble = None;
        }
        if self.suspicion.is_corruption || recorder.needs_backup(zone) {
            return Ok(BackupNeed::Backup);
        }
        Ok(if self.has_news || self.late.needs_backup() { BackupNeed::Fold } else { BackupNeed::None })
    }
}

fn line_of<'l>(lines: &'l [CatalogLine], path: &[u8]) -> Option<&'l CatalogLine> {
    lines.get(lines.binary_search_by(|line| path_cmp(line.path(), path)).ok()?)
}

/// Whether a restore would give the same for both.
fn is_same(a: &Entry, b: &Entry) -> bool {
    a.meta == Meta { ino: a.meta.ino, ctime: a.meta.ctime, ..b.meta }
        && (&a.xattrs, &a.link) == (&b.xattrs, &b.link)
        && a.extents.has_content_of(&b.extents)
}

/// Whether a line repeats what the run has recorded for its path.
fn is_recorded(changed: &[CatalogLine], line: &CatalogLine) -> bool {
    match (line, line_of(changed, line.path())) {
        (CatalogLine::Entry(now), Some(CatalogLine::Entry(before))) => is_same(now, before),
        (now, Some(before)) => now == before,
        (_, None) => false,
    }
}

fn is_database_in_use(change: &EntryChange) -> bool {
    let EntryChange::Put(seen) = change else { return false };
    seen.in_use.is_some_and(|how| how != SqliteRole::Log)
}

/// Whether a base that was read from a snapshot explains a change. A btrfs snapshot moves the time of the folder that
/// it is made in, and only a snapshot's databases are stored with their logs.
fn is_trace_of_snapshot(change: &EntryChange, read_ms: u64) -> bool {
    match change {
        EntryChange::Put(top) if top.path.is_empty() && top.meta.kind == EntryKind::Dir => {
            let ctime_ms = i128::from(top.meta.ctime.secs) * 1000 + i128::from(top.meta.ctime.nanos / 1_000_000);
            ctime_ms > i128::from(read_ms)
        }
        EntryChange::Gone(path) => database_of(path).is_some(),
        _ => false,
    }
}

/// Adds the paths in which two catalogs differ to a scope.
fn add_differences(
    catalogs: Catalogs<'_>,
    old_layers: &[LayerId],
    new_layers: &[LayerId],
    scope: &mut ScanScope,
) -> Result<(), ZoneError> {
    let mut old_entries = catalogs.entries(old_layers)?.peekable();
    for new in catalogs.entries(new_layers)? {
        let new = new.map_err(of_catalog)?;
        while let Some(Ok(old)) = old_entries.peek()
            && path_cmp(&old.path, &new.path).is_lt()
        {
            scope.add(&old.path);
            old_entries.next();
        }
        let mut is_unchanged = false;
        if let Some(Ok(old)) = old_entries.peek()
            && old.path == new.path
        {
            is_unchanged = is_same(old, &new);
            old_entries.next();
        }
        if !is_unchanged {
            scope.add(&new.path);
        }
    }
    // This also returns an error of the old catalog, which the loop above never takes.
    for gone in old_entries {
        scope.add(&gone.map_err(of_catalog)?.path);
    }
    Ok(())
}

/// Compares the whole folder with the last recovery point. Returns the paths that differ; `None` if too many.
fn scan_all(
    zone: &Zone,
    source: &Source,
    base: &[LayerId],
    changed: &Arc<Vec<CatalogLine>>,
    stop: &Arc<AtomicBool>,
) -> Result<Option<Vec<Vec<u8>>>, ZoneError> {
    let survey = look(zone, source, base, changed, &ScanScope::all(), stop)?.1;
    let Some(changes) = &survey.changes else { return Ok(None) };
    let counts = &survey.scanned.counts;
    if counts.new + counts.changed + counts.gone == 0 {
        // The listed files would only be read again to be sure. A later write to them has raised an event, or changed
        // their time.
        return Ok(Some(Vec::new()));
    }
    Ok(Some(changes.iter().map(|change| change.path().to_vec()).collect()))
}

impl Folder {
    /// Finds the paths that may have changed, and records those that have. False if that is too much for the journal.
    fn catch_up(
        &mut self,
        zone: &Zone,
        source: &Source,
        recorder: &mut MomentRecorder,
        is_polled: bool,
        reported: &mut FollowStatus,
    ) -> Result<bool, ZoneError> {
        let mut scope =
            if recorder.is_new_run() { self.begin_run(zone, source, recorder)? } else { ScanScope::default() };
        let found_by_scan = self.scan_beside(zone, source, recorder, is_polled)?;
        let begun_ms = now_ms();
        scope.merge(self.hints.take());
        // An overloaded poll has consumed its events without recording them.
        if is_polled || found_by_scan.is_none() || self.swamped.take().is_some() {
            scope = ScanScope::all();
        }
        let mut unhinted = found_by_scan.unwrap_or_default();
        unhinted.retain(|path| !scope.holds(path) && !self.late.has(path));
        for path in unhinted.iter().map(Vec::as_slice).chain(self.late.due()) {
            scope.add(path);
        }
        let lag_ms = if is_polled { LAG_MS + POLL_EVERY.as_millis() as u64 } else { LAG_MS };
        let Some(recorded) = self.record(zone, source, recorder, &scope, begun_ms, lag_ms)? else { return Ok(false) };
        let missed = unhinted.iter().filter(|path| line_of(&recorded, path).is_some()).count();
        if missed > 0 {
            tracing::info!(source = %source.id, missed, "a scan found changes that raised no event");
        }
        self.suspicion.count(&recorded);
        self.keep(recorded);
        // The next compaction checks them too.
        dropped("compare two catalogs", self.suspicion.look(zone, source, recorder.base.id, &self.changed));
        reported.late = self.late.paths().len() as u64;
        reported.missed += missed as u64;
        Ok(true)
    }

    /// The paths in which the last recovery point may differ from the new base.
    fn begin_run(&mut self, zone: &Zone, source: &Source, recorder: &MomentRecorder) -> Result<ScanScope, ZoneError> {
        let changed = std::mem::take(&mut self.changed);
        let late = std::mem::take(&mut self.late);
        let mut scope = ScanScope::default();
        self.has_news = false;
        self.patched = PatchedFiles::default();
        self.suspicion = RansomwareSuspicion::default();
        let Some(old_base) = self.base.take() else { return Ok(ScanScope::all()) };
        let old = zone.state().bases(source.id).into_iter().find(|(_, _, base)| base.id == old_base);
        let Some((_, before, _)) = old else { return Ok(ScanScope::all()) };
        for path in changed.iter().map(CatalogLine::path).chain(late.paths()) {
            scope.add(path);
        }
        let opener = zone.opener();
        let catalogs = zone.catalogs(&opener);
        if let Some(added) = recorder.layers.strip_prefix(&before.layers[..]) {
            for line in catalogs.entries(added)?.lines() {
                scope.add(line.map_err(of_catalog)?.path());
            }
        } else {
            add_differences(catalogs, &before.layers, &recorder.layers, &mut scope)?;
        }
        Ok(scope)
    }

    /// Starts the hourly scan in the background, and takes the paths that a finished one has found. `None`: they are
    /// too many, or the scan has panicked.
    fn scan_beside(
        &mut self,
        zone: &Zone,
        source: &Source,
        recorder: &MomentRecorder,
        is_polled: bool,
    ) -> Result<Option<Vec<Vec<u8>>>, ZoneError> {
        let is_due = self.scan.is_none() && self.scanned.elapsed() >= SCAN_EVERY;
        if is_due && !is_polled && !recorder.is_new_run() {
            self.scanned = Instant::now();
            let zone = zone.with_private(zone.state().clone(), Default::default())?;
            let source = source.clone();
            let layers = recorder.layers.clone();
            let changed = self.changed.clone();
            let stop = self.stop.clone();
            self.scan = Some(std::thread::spawn(move || scan_all(&zone, &source, &layers, &changed, &stop)));
        }
        match self.scan.take_if(|scan| scan.is_finished()) {
            Some(finished) => finished.join().unwrap_or(Ok(None)),
            None => Ok(Some(Vec::new())),
        }
    }

    /// Records the changes in a scope, and returns their lines. `None` if they are too much.
    fn record(
        &mut self,
        zone: &Zone,
        source: &Source,
        recorder: &mut MomentRecorder,
        scope: &ScanScope,
        begun_ms: u64,
        lag_ms: u64,
    ) -> Result<Option<Vec<CatalogLine>>, ZoneError> {
        let mut packed: Option<PackedChanges> = None;
        let late_before = self.late.clone();
        if scope.is_all() {
            self.scanned = Instant::now();
        }
        if !scope.is_empty() {
            let (mut ready, mut survey) = look(zone, source, &recorder.layers, &self.changed, scope, &self.stop)?;
            let Some(mut changes) = survey.changes.take() else { return Ok(None) };
            if self.changed.len() >= CHANGED_MAX {
                return Ok(None);
            }
            let room = recorder.room();
            let changed_bytes: u64 = changes.iter().filter_map(to_read).map(|(_, len)| len).sum();
            if changed_bytes > room.min(COMPACT_LEN) {
                renamed::take_from_base(zone, &recorder.layers, &mut changes)?;
            }
            self.late.hold_back(&mut changes, scope, room);
            let sizes: Vec<(Vec<u8>, u64)> = changes.iter().filter_map(to_read).collect();
            let bytes = sizes.iter().map(|(_, len)| len).sum::<u64>();
            if bytes + CHANGE_OVERHEAD * changes.len() as u64 > room {
                return Ok(None);
            }
            for unseen in &survey.scanned.unseen {
                self.late.unreadable(&unseen.path);
            }
            let counts = &mut survey.scanned.counts;
            let begun = Instant::now();
            let databases = changes
                .iter()
                .filter(|change| is_database_in_use(change))
                .map(|change| change.path().to_vec())
                .collect();
            if !changes.is_empty() {
                let traces =
                    changes.iter().filter(|change| is_trace_of_snapshot(change, recorder.base.read_ms)).count() as u64;
                let task = ready.task(source, LayerId::random(), bytes);
                self.patched.set_formers(zone, &recorder.layers, &self.changed, &mut changes);
                let done = recorder.pack(zone, task, Box::new(changes.into_iter().map(Ok)))?;
                self.late.were_read(sizes, begun.elapsed());
                for (path, _) in &done.report.unread {
                    self.late.unreadable(path);
                }
                // Reading a database in use raises events, so an unchanged one must not count.
                let is_repeat =
                    done.report.new_bytes == 0 && done.lines.iter().all(|line| is_recorded(&self.changed, line));
                if !is_repeat {
                    packed = Some(done);
                    // A run's first poll also rereads what was uncertain in the base. That needs no compaction.
                    let has_real_changes = counts.new + counts.changed + counts.gone > traces;
                    if has_real_changes || !recorder.is_new_run() {
                        self.has_news = true;
                    }
                }
            }
            self.late.were_copied(databases, begun.elapsed(), &ready.finish(false, counts));
        }
        let is_news = packed.is_some() || recorder.is_new_run() || self.late.paths() != late_before.paths();
        let lines = match &mut packed {
            Some(packed) => std::mem::take(&mut packed.lines),
            None => Vec::new(),
        };
        if let Some(span) = self.confirm_last(recorder, is_news, begun_ms, lag_ms) {
            recorder.record(zone, packed, span, &self.late.paths())?;
        }
        self.base = Some(recorder.base.id);
        self.looked_ms = begun_ms;
        Ok(Some(lines))
    }

    /// Extends the time that the last recovery point covers, after a poll that began at `begun_ms`. Returns the span of
    /// a new point, if changes or a gap require one.
    fn confirm_last(
        &self,
        recorder: &mut MomentRecorder,
        is_news: bool,
        begun_ms: u64,
        lag_ms: u64,
    ) -> Option<TimeSpan> {
        // The time is taken after the read, so a recovery point never holds anything later than its time.
        let at_ms = now_ms();
        let gap_from_ms = self.looked_ms + lag_ms;
        if let Some(last) = recorder.mark()
            && (last.span.until_ms..=gap_from_ms).contains(&at_ms)
        {
            if !is_news {
                recorder.confirm(begun_ms);
                return None;
            }
            recorder.confirm(at_ms);
            let from_ms = if recorder.is_new_run() { at_ms } else { last.span.from_ms };
            return Some(TimeSpan { from_ms, until_ms: at_ms });
        }
        // No recovery point yet, this poll was too late, or the clock went back.
        if at_ms > gap_from_ms {
            recorder.confirm(gap_from_ms);
        }
        Some(TimeSpan { from_ms: at_ms, until_ms: at_ms })
    }

    /// Merges a new recovery point's lines into the difference from the base.
    fn keep(&mut self, lines: Vec<CatalogLine>) {
        if !lines.is_empty() {
            let all = Arc::make_mut(&mut self.changed);
            all.retain(|line| line_of(&lines, line.path()).is_none());
            all.extend(lines);
            // This merges two sorted runs.
            all.sort_by(|a, b| path_cmp(a.path(), b.path()));
        }
    }
}

/// The path of a file that has to be read, and its bytes without holes.
fn to_read(change: &EntryChange) -> Option<(Vec<u8>, u64)> {
    let EntryChange::Put(seen) = change else { return None };
    if seen.meta.kind == EntryKind::File { Some((seen.path.clone(), seen.data)) } else { None }
}
