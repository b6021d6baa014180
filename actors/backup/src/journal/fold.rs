//! The moments of one source on their way from journals into a checkpoint.

use zoneward_consensus::command::Command;
use zoneward_consensus::continuous::{FoldedRun, SPANS_MAX, Step};
use zoneward_consensus::model::Source;
use zoneward_sectors::catalog::Line;
use zoneward_sectors::entry::Entry;
use zoneward_sectors::ids::{CheckpointId, LayerId};
use zoneward_sectors::pack::{PackError, Packer, Progress, Sectors, Task};
use zoneward_sources::shared::workload;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::log::chain;

use super::changes::{Changes, of_catalog};
use super::folded::entries_of;
use super::timeline::{Run, Timeline, described, extend};

/// A backup folds no further moment once it has so many entries in memory. The next one goes on.
pub(crate) const ENTRIES_MAX: usize = 300_000;

pub(crate) struct Fold {
    task: Task,
    runs: Vec<FoldedRun>,
    entries: Vec<Entry>,
    /// Why further moments stay in their journals.
    pub failure: Option<String>,
}

impl Fold {
    /// Reads the moments that wait, as far as there is `room` for their entries, and opens a layer if there are any.
    pub fn open(
        zone: &mut Zone,
        checkpoint: CheckpointId,
        changes: &Changes,
        source: &Source,
        room: &mut usize,
    ) -> Result<Self, ZoneError> {
        let task = workload::task(source, LayerId::random(), 0);
        let mut fold = Self { task, runs: Vec::new(), entries: Vec::new(), failure: None };
        for run in waiting(zone, &changes.timeline, source) {
            if let Err(e) = fold.add(zone, changes, run, room) {
                fold.failure = Some(chain(&e));
            }
        }
        if !fold.is_empty() {
            let step = Step::OpenFold { layer: fold.task.layer };
            zone.propose(Command::Continuous { checkpoint, source: source.id, step })?;
        }
        Ok(fold)
    }

    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub fn pack<'a, S: Sectors>(
        &'a self,
        packer: &mut Packer<'a, S>,
        changes: &'a Changes,
        progress: &Progress,
    ) -> Result<(), PackError> {
        if self.is_empty() {
            return Ok(());
        }
        pack_lines(packer, changes, &self.task, &mut self.entries.iter().cloned().map(Line::Entry), progress).map(drop)
    }

    /// Records the fold, once its sectors are sealed. Returns a note if some moments stay behind.
    pub fn finish(self, zone: &mut Zone, checkpoint: CheckpointId) -> Result<Option<String>, ZoneError> {
        if !self.is_empty() {
            let step = Step::Folded { layer: self.task.layer, runs: self.runs };
            zone.propose(Command::Continuous { checkpoint, source: self.task.source, step })?;
        }
        Ok(self.failure.map(|why| format!("some of its earlier moments cannot be kept: {why}")))
    }

    /// Adds a run's moments, as far as they can be read and fit.
    fn add(&mut self, zone: &Zone, changes: &Changes, run: &Run, room: &mut usize) -> Result<(), ZoneError> {
        let spans: usize = self.runs.iter().map(|run| run.spans.len()).sum();
        let mut entries = Vec::new();
        let mut folded = None::<FoldedRun>;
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

/// Writes a layer whose content lies in records. Returns the new bytes.
pub(crate) fn pack_lines<'a, S: Sectors>(
    packer: &mut Packer<'a, S>,
    changes: &'a Changes,
    task: &'a Task,
    lines: &mut (dyn Iterator<Item = Line> + Send),
    progress: &Progress,
) -> Result<u64, PackError> {
    let report = packer.run_moving(task, lines.map(Ok), changes.moving(), 0, progress)?;
    // Each record was read a moment ago.
    report.unmoved_why.map_or(Ok(report.new_bytes), |why| Err(PackError::Provider(why, None)))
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
