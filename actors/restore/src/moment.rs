//! Shows sources as they were at a point in time, so that they can be restored, listed or mounted.
//!
//! A continuous source has recovery points between its backups, but all readers know only checkpoints. So the points
//! are replayed onto their base, and the result becomes a checkpoint in a private copy of the state. The zone itself
//! does not change. A time that no recovery point covers must fail: an older state must never pass for the requested
//! one.

pub(crate) mod private;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use zoneward_backup::journal::changes::{TimelineSectors, of_catalog};
use zoneward_backup::journal::timeline::{MomentRun, Timeline};
use zoneward_model::records::{Checkpoint, Source, State, Task};
use zoneward_model::sources::continuous::TimeSpan;
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sectors::journal::RecoveryPoint;
use zoneward_sectors::restore::NoReadableCopy;
use zoneward_sectors::tree::entry::{Entry, EntryKind, path_cmp};
use zoneward_sources::source_path;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;

/// The longest wait for the journal to confirm a time that has just passed.
const CONFIRM_WAIT: Duration = Duration::from_secs(10);

/// The state that was taken of one source.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TakenState {
    pub source: SourceId,
    /// The time of the content. A database with a log is replayed up to it.
    pub at_ms: u64,
    /// The number of the backup that was taken, or of the recovery point's base.
    pub seq: u64,
    /// False if it is that backup as it was made.
    pub is_moment: bool,
    /// Nine in ten files of that backup are gone in the recovery point.
    pub is_emptied: bool,
    /// The files of that backup that look corrupted in the recovery point, if enough for an alarm.
    #[serde(default)]
    pub ruined: u64,
    /// The source had moved to another node by then. The recovery point is of the folder that stayed behind.
    #[serde(default)]
    pub is_stray: bool,
    /// Files whose last change the recovery point lacks, and the first of them, as paths inside the source.
    pub late_count: u64,
    pub late: Vec<String>,
}

/// A zone at one time. It holds the id and the number of the newest backup that it uses.
#[derive(Debug)]
pub struct ZoneAtTime {
    /// Takes no commands.
    pub zone: Zone,
    pub checkpoint: CheckpointId,
    pub taken: Vec<TakenState>,
    /// Why later, unreadable recovery points may exist.
    pub doubts: Vec<NoReadableCopy>,
}

impl ZoneAtTime {
    /// Gives the view's checkpoint a new id. The backup whose id it had comes back from the state `own`.
    pub fn beside(self, own: &State) -> Self {
        let id = CheckpointId::random();
        let mut state = self.zone.state().clone();
        if let Some(moment) = state.checkpoints.remove(&self.checkpoint) {
            state.checkpoints.insert(id, Checkpoint { id, ..Checkpoint::clone(&moment) });
        }
        if let Some(backup) = own.checkpoints.get(&self.checkpoint) {
            state.checkpoints.insert(backup.id, backup.clone());
        }
        Self { zone: self.zone.showing(state), checkpoint: id, taken: self.taken, doubts: self.doubts }
    }

    /// The time of its newest recovery point; `None` if it has only plain backups.
    pub fn moment_ms(&self) -> Option<u64> {
        self.taken.iter().filter(|taken| taken.is_moment).map(|taken| taken.at_ms).max()
    }
}

/// The backup from which a source is taken, and the run of recovery points to replay onto it.
struct Choice<'a> {
    checkpoint: &'a Checkpoint,
    task: &'a Task,
    run: Option<(&'a MomentRun, TimeSpan)>,
}

/// These sources at a time. A continuous one gives that exact time or fails; any other gives its last backup before it.
/// Sources that had no backup by then are left out, unless none had. The view holds no other source.
pub fn at(zone: &Zone, sources: &[SourceId], at_ms: u64, stop: &Arc<AtomicBool>) -> Result<ZoneAtTime, ZoneError> {
    wait_until_confirmed(zone, sources, at_ms, stop);
    view_beside_compactions(zone, |zone, changes| view_at(zone, changes, sources, at_ms, stop))
}

fn view_at(
    zone: &Zone,
    changes: &TimelineSectors,
    sources: &[SourceId],
    at_ms: u64,
    stop: &Arc<AtomicBool>,
) -> Result<ZoneAtTime, ZoneError> {
    let state = zone.state();
    let timeline = &changes.timeline;
    let mut chosen = Vec::new();
    let mut too_early = None;
    for source in sources.iter().filter_map(|id| state.source_ever(*id)) {
        if let Some(choice) = covering(state, timeline, source.id, at_ms) {
            chosen.push(choice);
            continue;
        }
        let is_plain_backup = |task: &Task| task.base.is_none() && !source.continuous;
        let backups = state.readings(source.id);
        match backups.iter().rev().find(|(_, task)| task.as_of_ms <= at_ms) {
            Some(&(checkpoint, task)) if is_plain_backup(task) => chosen.push(Choice { checkpoint, task, run: None }),
            Some((checkpoint, _)) => return Err(not_covered(timeline, source, at_ms, Some(checkpoint.seq), None)),
            None => {
                let first_ms = match backups.first() {
                    Some(&(_, task)) if is_plain_backup(task) => Some(task.as_of_ms),
                    _ => None,
                };
                too_early = too_early.or(Some(not_covered(timeline, source, at_ms, None, first_ms)));
            }
        }
    }
    if chosen.is_empty()
        && let Some(e) = too_early
    {
        return Err(e);
    }
    view(zone, changes, chosen, Some(at_ms), stop)
}

/// Waits a little if `at_ms` has passed, and a journal that works has nearly reached it.
fn wait_until_confirmed(zone: &Zone, sources: &[SourceId], at_ms: u64, stop: &AtomicBool) {
    let begun = Instant::now();
    let wait_ms = CONFIRM_WAIT.as_millis() as u64;
    let is_just_behind = || {
        let working = zone.following().into_iter().filter(|f| sources.contains(&f.source) && f.trouble.is_none());
        working.filter_map(|f| f.mark).any(|mark| (1..=wait_ms).contains(&at_ms.saturating_sub(mark.span.until_ms)))
    };
    let may_wait = || at_ms <= now_ms() && begun.elapsed() < CONFIRM_WAIT && !stop.load(Ordering::Relaxed);
    while may_wait() && is_just_behind() {
        std::thread::sleep(CONFIRM_WAIT / 40);
    }
}

/// The newest checkpoint, with the newest recovery point of each of these sources. `None` if none of them has any.
pub fn newest(zone: &Zone, sources: &[SourceId], stop: &Arc<AtomicBool>) -> Result<Option<ZoneAtTime>, ZoneError> {
    let is_followed = |task: &Task| task.base.is_some() && sources.contains(&task.source);
    let Some(last_backup) = zone.state().newest() else { return Ok(None) };
    if !last_backup.tasks.iter().any(is_followed) {
        return Ok(None);
    }
    let mut view = view_beside_compactions(zone, |zone, changes| {
        let mut chosen = Vec::new();
        if let Some(checkpoint) = zone.state().newest() {
            for task in &checkpoint.tasks {
                let moment =
                    if is_followed(task) { newest_moment(zone.state(), &changes.timeline, task) } else { None };
                chosen.push(moment.unwrap_or(Choice { checkpoint, task, run: None }));
            }
        }
        view(zone, changes, chosen, None, stop)
    })?;
    view.taken.retain(|taken| sources.contains(&taken.source));
    Ok(Some(view))
}

/// The end of a source's newest run, unless the backup in `task` is newer.
fn newest_moment<'a>(state: &'a State, timeline: &'a Timeline, task: &Task) -> Option<Choice<'a>> {
    let run = timeline.newest_run(task.source, task.base.as_deref()?)?;
    of_run(state, run, *run.whole.spans.last()?)
}

/// A handle of the zone with its own table of sector numbers, and the recovery points that it can read. Its state is
/// newer than that of `zone` if a backup has compacted points meanwhile.
pub(crate) fn open(zone: &Zone) -> Result<(Zone, TimelineSectors), ZoneError> {
    let mut timeline = Timeline::read(zone);
    timeline.catch_up(zone);
    let mut own = zone.with_private(State::clone(timeline.state()), Default::default())?;
    own.renumber(None);
    let changes = TimelineSectors::new(&own, timeline);
    Ok((own, changes))
}

/// Builds a view. Long records are fetched only now, so a compaction may have had their journal deleted since it was
/// opened. The view is then rebuilt from that compaction.
fn view_beside_compactions(
    zone: &Zone,
    build: impl Fn(&Zone, &TimelineSectors) -> Result<ZoneAtTime, ZoneError>,
) -> Result<ZoneAtTime, ZoneError> {
    let (own, mut changes) = open(zone)?;
    let built = build(&own, &changes);
    let lacks_records = match &built {
        Ok(view) => !view.doubts.is_empty(),
        Err(e) => matches!(e, ZoneError::NoCopy(_)),
    };
    if !lacks_records || !changes.timeline.catch_up(zone) {
        return built;
    }
    let (own, changes) = open(zone)?;
    build(&own, &changes)
}

fn of_run<'a>(state: &'a State, run: &'a MomentRun, span: TimeSpan) -> Option<Choice<'a>> {
    let (checkpoint, task, _) = state.bases(run.source).into_iter().find(|found| found.2.id == run.base.id)?;
    Some(Choice { checkpoint, task, run: Some((run, span)) })
}

/// The stored log, or else the newest run, that covers a time.
fn covering<'a>(state: &'a State, timeline: &'a Timeline, source: SourceId, at_ms: u64) -> Option<Choice<'a>> {
    let logs = state.bases(source).into_iter().filter(|found| found.2.log.is_some_and(|log| log.holds(at_ms)));
    // The newest history has the least to replay, and its first backup the least to fetch.
    let stored = logs.min_by_key(|found| std::cmp::Reverse(found.2.log.map(|log| log.from_ms)));
    if let Some((checkpoint, task, _)) = stored {
        return Some(Choice { checkpoint, task, run: None });
    }
    let span = |run: &MomentRun| run.whole.spans.iter().rev().find(|span| span.holds(at_ms)).copied();
    timeline.runs(source).rev().find_map(|run| of_run(state, run, span(run)?))
}

/// The error for a time in a gap. It names the nearest covered times.
fn not_covered(timeline: &Timeline, source: &Source, at_ms: u64, seq: Option<u64>, first: Option<u64>) -> ZoneError {
    let covered = timeline.covered(source.id);
    // Whole seconds are easier to type.
    let round = |span: &TimeSpan, ms: u64, exact: u64| if span.holds(ms) { ms } else { exact };
    let before_ms =
        covered.iter().rfind(|s| s.until_ms < at_ms).map(|s| round(s, s.until_ms / 1000 * 1000, s.until_ms));
    let after =
        covered.iter().find(|s| s.from_ms > at_ms).map(|s| round(s, s.from_ms.next_multiple_of(1000), s.from_ms));
    let after_ms = first.map(|ms| ms.next_multiple_of(1000)).or(after);
    let doubts = timeline.doubts.iter().map(|doubt| doubt.why.clone()).collect();
    ZoneError::NotCovered { path: source_path(source), at_ms, before_ms, after_ms, seq, doubts }
}

/// Finds where the replay of a run ends. It is asked about each recovery point in order.
struct Cutoff {
    /// The wanted time. `None`: the whole run is wanted.
    wanted_ms: Option<u64>,
    /// The start of the gapless span that holds the wanted time.
    span_from_ms: u64,
    has_log: bool,
    has_reached_span: bool,
    is_past: bool,
}

impl Cutoff {
    fn new(wanted_ms: Option<u64>, span_from_ms: u64, has_log: bool) -> Self {
        Self { wanted_ms, span_from_ms, has_log, has_reached_span: false, is_past: false }
    }

    /// Whether the next recovery point is replayed. It was recorded at `at_ms`, in the span that starts at `from_ms`.
    fn admits(&mut self, from_ms: u64, at_ms: u64) -> bool {
        let Some(wanted_ms) = self.wanted_ms else { return true };
        let was_past = self.is_past;
        let is_in_span = from_ms == self.span_from_ms;
        self.has_reached_span |= is_in_span;
        self.is_past = self.has_reached_span && (!is_in_span || at_ms > wanted_ms);
        // A folder ends before the first later recovery point. A database needs that one too, for its log.
        if self.has_log { !was_past } else { !self.is_past }
    }
}

/// Builds the private checkpoint of these choices. With a time, an unreadable recovery point is an error. Without one,
/// the last readable point is taken, and the failure becomes a doubt.
fn view(
    zone: &Zone,
    changes: &TimelineSectors,
    chosen: Vec<Choice<'_>>,
    at_ms: Option<u64>,
    stop: &Arc<AtomicBool>,
) -> Result<ZoneAtTime, ZoneError> {
    let mut used: Vec<&Checkpoint> = chosen.iter().map(|choice| choice.checkpoint).collect();
    if at_ms.is_none() {
        used.extend(zone.state().newest());
    }
    let Some(newest) = used.into_iter().max_by_key(|c| c.seq) else {
        return Err(ZoneError::Sector(t!("there is no completed checkpoint yet")));
    };
    let mut private = private::PrivateState::new(zone, newest.id);
    let mut tasks = Vec::new();
    let mut taken = Vec::new();
    let mut doubts = if at_ms.is_none() { changes.timeline.doubts.clone() } else { Vec::new() };
    for Choice { checkpoint, task, run } in chosen {
        let mut task = task.clone();
        let mut moment = None;
        let mut is_emptied = false;
        let mut ruined = 0;
        let log = task.base.as_ref().and_then(|base| base.log);
        let mut until_ms = log.map(|log| log.until_ms);
        if let Some((run, span)) = run {
            let mut cutoff = Cutoff::new(at_ms, span.from_ms, log.is_some());
            let replayed =
                changes.replay(zone, run, &mut |next: &RecoveryPoint| cutoff.admits(next.from_ms, next.at_ms))?;
            moment = replayed.moment;
            match replayed.failure {
                None => until_ms = Some(span.until_ms),
                Some(failure) if at_ms.is_some() => return Err(ZoneError::NoCopy(failure)),
                Some(failure) => {
                    doubts.push(failure);
                    if let Some(last_readable) = &moment {
                        until_ms = Some(last_readable.at_ms);
                    }
                }
            }
            let gone = replayed.lines.iter().filter(|line| matches!(line, CatalogLine::Gone(_))).count() as u64;
            is_emptied = gone > task.stats.files / 2 && is_mostly_gone(zone, &task, &replayed.lines)?;
            if let Some(source) = zone.state().source_ever(task.source) {
                ruined = zoneward_backup::ransomware::in_moments(zone, source, &task, &replayed.lines)?;
            }
            private.add_layer(&mut task, changes, replayed.lines, stop)?;
        }
        if let Some(until_ms) = until_ms {
            task.as_of_ms = at_ms.unwrap_or(until_ms);
        }
        let as_of_ms = task.as_of_ms;
        // A database is replayed to the end of its log.
        if let Some(base) = &mut task.base
            && let Some(log) = &mut base.log
        {
            log.until_ms = as_of_ms;
        }
        let (late_count, late) = moment.map(|moment| (moment.late_count, moment.late)).unwrap_or_default();
        count_as_unread(&mut task, late_count, &late);
        taken.push(TakenState {
            source: task.source,
            at_ms: task.as_of_ms,
            seq: checkpoint.seq,
            is_moment: until_ms.is_some(),
            is_emptied,
            ruined,
            is_stray: run.is_some_and(|(run, _)| changes.timeline.is_stray(run, task.as_of_ms)),
            late_count,
            late,
        });
        tasks.push(task);
    }
    tasks.sort_by_key(|task| task.source);
    let zone = private.finish(Checkpoint { tasks, ..newest.clone() })?;
    Ok(ZoneAtTime { zone, checkpoint: newest.id, taken, doubts })
}

/// Marks the files whose last change the recovery point lacks as unread. Otherwise `--delete` would treat them as
/// extra.
fn count_as_unread(task: &mut Task, late_count: u64, late: &[String]) {
    task.warnings = late.iter().map(|path| t!("{path}: ")).chain(task.warnings.iter().cloned()).collect();
    task.stats.unread = task.stats.unread.saturating_add(late_count);
    let is_list_cut = late_count > late.len() as u64;
    let is_path_cut = late.iter().any(|path| path.ends_with('…'));
    if is_list_cut || is_path_cut {
        // With more unread files than warnings, readers take any path for possibly unread.
        task.stats.unread = task.stats.unread.max(task.warnings.len() as u64 + 1);
    }
}

/// Whether these lines remove nine in ten files of a task. A renamed file stays, unless it has other content too: that
/// is what ransomware leaves.
fn is_mostly_gone(zone: &Zone, task: &Task, lines: &[CatalogLine]) -> Result<bool, ZoneError> {
    let content = |entry: &Entry| (entry.meta.size, entry.extents.mark());
    let written = lines.iter().filter_map(|line| match line {
        CatalogLine::Entry(entry) if entry.meta.kind == EntryKind::File => Some(content(entry)),
        _ => None,
    });
    let written: HashSet<_> = written.collect();
    let mut files = 0u64;
    let mut kept = 0u64;
    for entry in zone.catalogs(&zone.opener()).entries(&task.layers)? {
        let entry = entry.map_err(of_catalog)?;
        if entry.meta.kind != EntryKind::File {
            continue;
        }
        files += 1;
        let line = lines.binary_search_by(|line| path_cmp(line.path(), &entry.path)).map(|at| &lines[at]);
        let is_deleted = matches!(line, Ok(CatalogLine::Gone(_)));
        if !is_deleted || written.contains(&content(&entry)) {
            kept += 1;
        }
    }
    Ok(files > 0 && kept <= files / 10)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};
    use zoneward_model::records::TaskState;
    use zoneward_model::sources::continuous::{CompactedRun, RecoveryPointBase, RunEnd, SourceCompaction};
    use zoneward_sectors::ids::{LayerId, NodeId};
    use zoneward_sectors::keys::owner::RsaSize;
    use zoneward_targets::Url;
    use zoneward_zone::init::{NewZone, TargetAccess, init};

    use super::*;

    const SOURCE: SourceId = SourceId([1; 16]);

    fn empty_zone(dir: &std::path::Path) -> Zone {
        let new = NewZone {
            name: "home".into(),
            node_name: "node".into(),
            targets: vec![TargetAccess { url: Url::from_path(&dir.join("target")).unwrap(), credentials: None }],
            sector_min_log2: 20,
            zstd_level: 3,
            rsa: RsaSize::Rsa3072,
            passphrase_on_targets: false,
        };
        init(&dir.join("zone"), &new, "correct horse battery staple", |_, _| Ok::<_, ZoneError>(())).unwrap()
    }

    /// The checkpoint that made a base.
    fn backup(seq: u64, base: RecoveryPointBase) -> Checkpoint {
        let record = json!({
            "id": base.id, "seq": seq, "kind": "full", "state": "published", "node": base.node,
            "started_ms": base.read_ms, "tasks": [],
        });
        let mut task = Task::new(SOURCE, TaskState::Done, Vec::new(), base.read_ms);
        task.base = Some(Box::new(base));
        let mut checkpoint: Checkpoint = from_value(record).unwrap();
        checkpoint.tasks.push(task);
        checkpoint
    }

    #[test]
    fn moments_after_a_fold_by_another_device_are_the_newest_whatever_their_clock_says() {
        let dir = tempfile::tempdir().unwrap();
        let zone = empty_zone(dir.path());
        let laptop = NodeId([2; 16]);
        let read = RecoveryPointBase { id: CheckpointId([3; 16]), node: laptop, read_ms: 1000, log: None, taken: None };
        // Another device has made a backup of the laptop's first three moments.
        let end = RunEnd { base: read.id, rank: 0, next: 3 };
        let taken = RecoveryPointBase { id: CheckpointId([4; 16]), read_ms: 5000, taken: Some(end), ..read };
        for (moments, changed_ms, is_newer) in [(4, 2000, true), (4, 6000, true), (3, 5000, false), (3, 6000, false)] {
            let id = LayerId([5; 16]);
            let spans = vec![TimeSpan { from_ms: 1000, until_ms: changed_ms }];
            let run =
                CompactedRun { run: id, base: read.id, rank: 0, first: 0, next: moments, last: id, changed_ms, spans };
            // A timeline joins the moments of folds and of journals alike.
            let mut newest = backup(2, taken);
            newest.folds.push(SourceCompaction { source: SOURCE, layers: Vec::new(), runs: vec![run] });
            let task = newest.tasks[0].clone();
            let mut state = zone.state().clone();
            state.sources.insert(SOURCE, Source::new(SOURCE, b"/notes".to_vec(), vec![laptop]));
            state.checkpoints.insert(read.id, backup(1, read));
            state.checkpoints.insert(taken.id, newest);
            let zone = zone.with_private(state, Default::default()).unwrap();
            let timeline = Timeline::read(&zone);
            assert_eq!(timeline.runs(SOURCE).count(), 1);
            let moment = newest_moment(zone.state(), &timeline, &task);
            assert_eq!(moment.is_some(), is_newer, "{moments} moments, the last at {changed_ms}");
        }
    }

    /// A zone that goes on while a command works.
    struct Daemon(parking_lot::Mutex<Arc<State>>);

    impl zoneward_zone::Authority for Daemon {
        fn view(&self) -> Arc<State> {
            self.0.lock().clone()
        }

        fn propose(&self, _: zoneward_model::commands::Command) -> Result<Arc<State>, ZoneError> {
            unreachable!("a reader changes nothing")
        }
    }

    #[test]
    fn a_reader_gets_the_moments_that_were_folded_after_it_had_loaded_the_state() {
        let dir = tempfile::tempdir().unwrap();
        let zone = empty_zone(dir.path());
        let first =
            RecoveryPointBase { id: CheckpointId([3; 16]), node: zone.node(), read_ms: 1000, log: None, taken: None };
        let mut state = zone.state().clone();
        state.sources.insert(SOURCE, Source::new(SOURCE, b"/notes".to_vec(), vec![zone.node()]));
        state.checkpoints.insert(first.id, backup(1, first));
        let daemon = Arc::new(Daemon(Arc::new(state.clone()).into()));
        let stale = Zone::with_authority(zone.home.clone(), daemon.clone()).unwrap();

        // The next backup folds a run, and no journal of it is left.
        let second = RecoveryPointBase { id: CheckpointId([4; 16]), read_ms: 5000, ..first };
        let id = LayerId([5; 16]);
        let span = TimeSpan { from_ms: 1000, until_ms: 4000 };
        let spans = vec![span];
        let run =
            CompactedRun { run: id, base: first.id, rank: 0, first: 0, next: 3, last: id, changed_ms: 3000, spans };
        let mut folding = backup(2, second);
        folding.folds.push(SourceCompaction { source: SOURCE, layers: Vec::new(), runs: vec![run] });
        state.checkpoints.insert(second.id, folding);
        state.revision += 1;
        *daemon.0.lock() = Arc::new(state);

        let stop = Arc::default();
        assert_eq!(newest(&stale, &[SOURCE], &stop).unwrap().unwrap().checkpoint, second.id);
        assert_eq!(at(&stale, &[SOURCE], 3000, &stop).unwrap().taken[0].at_ms, 3000);
        let history = crate::history::History::new(&stale).with_moments(&stale, &[SOURCE]).unwrap();
        assert_eq!(history.timeline().unwrap().covered(SOURCE), [span]);
        let (_, after_backups) = history.newest().unwrap().unwrap();
        assert_eq!(after_backups.seq, 3);
        assert!(history.doubts().is_empty());
    }

    #[test]
    fn a_folder_is_replayed_up_to_the_time_and_a_database_one_moment_further() {
        // The start of each moment's span, and its time. The clock was set back after the first.
        let moments = [(90, 95), (10, 10), (10, 20), (10, 30), (50, 50), (50, 60)];
        for (wanted_ms, has_log, replayed) in [
            (None, false, 6),
            (Some(20), false, 3),
            (Some(25), false, 3),
            (Some(25), true, 4),
            (Some(35), false, 4),
            (Some(35), true, 5),
        ] {
            let mut cutoff = Cutoff::new(wanted_ms, 10, has_log);
            let count = moments.iter().take_while(|(from_ms, at_ms)| cutoff.admits(*from_ms, *at_ms)).count();
            assert_eq!(count, replayed, "{wanted_ms:?} {has_log}");
        }
    }
}
