//! Folding: a backup of a continuous source also stores the moments that only journals hold.

use std::collections::BTreeMap;

use zoneward_consensus::command::Command;
use zoneward_consensus::continuous::{FoldedRun, SPANS_MAX, Step};
use zoneward_consensus::model::{CheckpointKind, Source};
use zoneward_sectors::accounts::Accounts;
use zoneward_sectors::catalog::Line;
use zoneward_sectors::diff::Unseen;
use zoneward_sectors::entry::{Entry, Kind, is_below};
use zoneward_sectors::ids::{CheckpointId, LayerId, SourceId};
use zoneward_sectors::pack::{PackError, Packer, Progress, Sectors, Task};
use zoneward_sources::shared::workload;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::log::chain;

use super::SourceReport;
use super::plan_source::Planned;
use crate::journal::changes::{Changes, of_catalog};
use crate::journal::folded::entries_of;
use crate::journal::timeline::{Run, Timeline, described, extend};

/// A backup folds no further moment once it has so many entries in memory. The next one goes on.
const ENTRIES_MAX: usize = 300_000;

/// The moments of one source that are about to be packed.
struct Fold {
    task: Task,
    runs: Vec<FoldedRun>,
    entries: Vec<Entry>,
    /// Why further moments stay in their journals.
    failure: Option<String>,
}

/// The folds of some sources. An unreadable journal never fails their backup.
#[derive(Default)]
pub(super) struct Folds {
    changes: Option<Changes>,
    of: BTreeMap<SourceId, Fold>,
    /// Further layers of the sources themselves: see [`last_seen`].
    unseen: Vec<(Task, Vec<Line>)>,
}

impl Folds {
    /// Reads the moments that wait, and opens a layer for each source that has any.
    pub fn open(
        zone: &mut Zone,
        checkpoint: CheckpointId,
        kind: CheckpointKind,
        mut sources: Vec<&Planned>,
    ) -> Result<Self, ZoneError> {
        // A full backup relies on no other, and the record of a side backup has no place for moments.
        let may_fold = kind != CheckpointKind::Full && !zone.is_aside() && zone.state().has_moments();
        sources.retain(|p| may_fold && !zone.state().bases(p.source.id).is_empty());
        if sources.is_empty() {
            return Ok(Self::default());
        }
        zone.close_journals();
        let (changes, mut of, mut room) =
            (Changes::new(zone, Timeline::with_marks(zone, &[])), BTreeMap::new(), ENTRIES_MAX);
        let mut unseen = Vec::new();
        for Planned { source, survey, .. } in sources {
            let (runs, entries, failure) = Default::default();
            let mut fold = Fold { task: workload::task(source, LayerId::random(), 0), runs, entries, failure };
            for run in waiting(zone, &changes.timeline, source) {
                if let Err(e) = fold.add(zone, &changes, run, &mut room) {
                    fold.failure = Some(chain(&e));
                }
            }
            if !fold.runs.is_empty() {
                let step = Step::OpenFold { layer: fold.task.layer };
                zone.propose(Command::Continuous { checkpoint, source: source.id, step })?;
            }
            match last_seen(zone, &changes, source, &survey.scanned.unseen) {
                Ok(lines) if lines.is_empty() => {}
                Ok(lines) => {
                    let task = Task { accounts: Accounts::to_keep(), ..workload::task(source, LayerId::random(), 0) };
                    zone.propose(Command::OpenLayer { layer: task.layer, checkpoint, source: source.id, full: false })?;
                    unseen.push((task, lines));
                }
                Err(e) => fold.failure = Some(chain(&e)),
            }
            of.insert(source.id, fold);
        }
        Ok(Self { changes: Some(changes), of, unseen })
    }

    /// Runs after the sources themselves, so that their last versions are whole members of the tar.
    pub fn pack<'a, S: Sectors>(&'a self, packer: &mut Packer<'a, S>, progress: &Progress) -> Result<(), PackError> {
        let Some(changes) = &self.changes else { return Ok(()) };
        let mut pack = |task, lines: &mut (dyn Iterator<Item = Line> + Send)| {
            // Each record was read a moment ago.
            let unmoved = packer.run_moving(task, lines.map(Ok), changes.moving(), 0, progress)?.unmoved_why;
            unmoved.map_or(Ok(()), |why| Err(PackError::Provider(why, None)))
        };
        for fold in self.of.values().filter(|fold| !fold.runs.is_empty()) {
            pack(&fold.task, &mut fold.entries.iter().cloned().map(Line::Entry))?;
        }
        self.unseen.iter().try_for_each(|(task, lines)| pack(task, &mut lines.iter().cloned()))
    }

    /// Records the folds, once their sectors are sealed.
    pub fn finish(
        mut self,
        zone: &mut Zone,
        checkpoint: CheckpointId,
        reports: &mut [SourceReport],
    ) -> Result<(), ZoneError> {
        for report in reports {
            let Some(Fold { task, runs, failure, .. }) = self.of.remove(&report.source) else { continue };
            report.notes.extend(failure.map(|why| format!("some of its earlier moments cannot be kept: {why}")));
            if !runs.is_empty() {
                let step = Step::Folded { layer: task.layer, runs };
                zone.propose(Command::Continuous { checkpoint, source: report.source, step })?;
            }
        }
        Ok(())
    }
}

/// The changes that moments hold in places which the backup cannot look at, such as a disk that has died since.
fn last_seen(zone: &Zone, changes: &Changes, source: &Source, unseen: &[Unseen]) -> Result<Vec<Line>, ZoneError> {
    let task = zone.state().newest().and_then(|c| c.tasks.iter().find(|task| task.source == source.id));
    let base = task.and_then(|task| task.base.as_ref()).filter(|_| !unseen.is_empty()).map(|base| base.id);
    let is_unseen =
        |path: &[u8]| unseen.iter().any(|u| if u.path == path { !u.only_below } else { is_below(path, &u.path) });
    // A run that began after the loss has nothing of them.
    for run in changes.timeline.runs(source.id).rev().filter(|run| Some(run.base.id) == base) {
        let mut lines = changes.replay(zone, run, &mut |_| true)?.lines;
        let leads_out =
            |line: &Line| matches!(line, Line::Entry(e) if e.meta.kind == Kind::HardLink && !is_unseen(&e.link));
        lines.retain(|line| is_unseen(line.path()) && !leads_out(line));
        if !lines.is_empty() {
            return Ok(lines);
        }
    }
    Ok(Vec::new())
}

/// The runs with moments to fold, in the order of their folders.
fn waiting<'t>(zone: &Zone, timeline: &'t Timeline, source: &Source) -> Vec<&'t Run> {
    // While a database's history goes on, each backup stores its log anyway.
    let history = zone.state().bases(source.id).pop().and_then(|newest| newest.2.log).filter(|_| source.continuous);
    let goes_on = |run: &Run| history.zip(run.base.log).is_some_and(|(now, then)| now.from_ms == then.from_ms);
    let mut runs: Vec<&Run> = timeline.runs(source.id).collect();
    runs.retain(|run| !run.unfolded.is_empty() && !goes_on(run) && !timeline.is_superseded(run));
    runs.sort_by_key(|run| run.whole.run);
    runs
}

impl Fold {
    /// Adds a run's moments, as far as they can be read and fit.
    fn add(&mut self, zone: &Zone, changes: &Changes, run: &Run, room: &mut usize) -> Result<(), ZoneError> {
        let spans: usize = self.runs.iter().map(|run| run.spans.len()).sum();
        let (mut entries, mut folded) = (Vec::new(), None::<FoldedRun>);
        for recorded @ (_, moment) in &run.unfolded {
            if entries.len() >= *room || spans + folded.as_ref().map_or(0, |run| run.spans.len()) >= SPANS_MAX {
                break;
            }
            match changes.lines(run.source, recorded) {
                Ok(lines) => entries.extend(entries_of(moment, lines).map_err(of_catalog)?),
                Err(e) => {
                    self.failure = Some(e.why);
                    break;
                }
            }
            extend(folded.get_or_insert_with(|| described(moment)), &described(moment));
        }
        changes.find_in_base(zone, run, entries.iter_mut().collect())?;
        *room = room.saturating_sub(entries.len());
        self.entries.extend(entries);
        self.runs.extend(folded);
        Ok(())
    }
}
