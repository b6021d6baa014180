//! A journal can be deleted only after a checkpoint holds its recovery points. This module does that *compaction* for
//! one source: it reads the pending points, packs them as one layer (see `folded`), and records the runs that it holds.
//!
//! A compaction takes the points of a run in order, and stops at the first that is unreadable or does not fit. So it
//! never has a gap, and the later points stay in their journals.

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::Source;
use zoneward_model::sources::continuous::{CompactedRun, ContinuousStep, SPANS_MAX};
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::ids::{CheckpointId, LayerId};
use zoneward_sectors::pack::{PackError, PackProgress, PackTask, Packer, SectorSupply};
use zoneward_sectors::tree::entry::Entry;
use zoneward_sources::kinds::shared::workload;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use super::changes::{TimelineSectors, of_catalog};
use super::compacted::entries_of;
use super::timeline::{MomentRun, Timeline, described, extend};

/// A backup stops compacting once it has this many entries in memory. The next one continues.
pub(crate) const ENTRIES_MAX: usize = 300_000;

pub(crate) struct FoldedTask {
    task: PackTask,
    runs: Vec<CompactedRun>,
    entries: Vec<Entry>,
    /// Why further recovery points stay in their journals.
    pub failure: Option<Text>,
}

impl FoldedTask {
    /// Reads the pending recovery points, as far as their entries fit in `room`, and opens a layer if there are any.
    pub fn open(
        zone: &mut Zone,
        checkpoint: CheckpointId,
        changes: &TimelineSectors,
        source: &Source,
        space: &mut usize,
    ) -> Result<Self, ZoneError> {
        let task = workload::task(source, LayerId::random(), 0);
        let mut fold = Self { task, runs: Vec::new(), entries: Vec::new(), failure: None };
        for run in waiting(zone, &changes.timeline, source) {
            if let Err(e) = fold.add(zone, changes, run, space) {
                fold.failure = Some(chain(&e));
            }
        }
        if !fold.is_empty() {
            let step = ContinuousStep::OpenFold { layer: fold.task.layer };
            zone.propose(Command::Continuous { checkpoint, source: source.id, step })?;
        }
        Ok(fold)
    }

    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub fn pack<'a, S: SectorSupply>(
        &'a self,
        packer: &mut Packer<'a, S>,
        changes: &'a TimelineSectors,
        progress: &PackProgress,
    ) -> Result<(), PackError> {
        if self.is_empty() {
            return Ok(());
        }
        pack_lines(packer, changes, &self.task, &mut self.entries.iter().cloned().map(CatalogLine::Entry), progress)
            .map(drop)
    }

    /// Records the compaction, once its sectors are sealed. Returns a note if recovery points remain.
    pub fn finish(self, zone: &mut Zone, checkpoint: CheckpointId) -> Result<Option<Text>, ZoneError> {
        if !self.is_empty() {
            let step = ContinuousStep::Folded { layer: self.task.layer, runs: self.runs };
            zone.propose(Command::Continuous { checkpoint, source: self.task.source, step })?;
        }
        Ok(self.failure.map(|why| t!("some of its earlier recovery points cannot be kept: {why}")))
    }

    /// Adds a run's recovery points, as far as they are readable and fit.
    fn add(
        &mut self,
        zone: &Zone,
        changes: &TimelineSectors,
        run: &MomentRun,
        space: &mut usize,
    ) -> Result<(), ZoneError> {
        let earlier_spans: usize = self.runs.iter().map(|run| run.spans.len()).sum();
        let mut entries = Vec::new();
        let mut folded = None::<CompactedRun>;
        for recorded @ (_, moment) in &run.unfolded {
            let own_spans = folded.as_ref().map_or(0, |so_far| so_far.spans.len());
            if entries.len() >= *space || earlier_spans + own_spans >= SPANS_MAX {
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
        *space = space.saturating_sub(entries.len());
        self.entries.extend(entries);
        if let Some(folded) = folded {
            self.runs.push(folded);
        }
        Ok(())
    }
}

/// Writes a layer whose content is in records. Returns the new bytes.
pub(crate) fn pack_lines<'a, S: SectorSupply>(
    packer: &mut Packer<'a, S>,
    changes: &'a TimelineSectors,
    task: &'a PackTask,
    lines: &mut (dyn Iterator<Item = CatalogLine> + Send),
    progress: &PackProgress,
) -> Result<u64, PackError> {
    let report = packer.run_moving(task, lines.map(Ok), changes.moving(), 0, progress)?;
    match report.unmoved_why {
        // Each record was just read in full, so content that cannot be moved is a failure.
        Some(why) => Err(PackError::Provider(why, None)),
        None => Ok(report.new_bytes),
    }
}

/// The runs with recovery points to compact, in folder order.
fn waiting<'t>(zone: &Zone, timeline: &'t Timeline, source: &Source) -> Vec<&'t MomentRun> {
    let newest_log = zone.state().bases(source.id).pop().and_then(|(_, _, newest)| newest.log);
    // While a database's history continues, each backup stores its log anyway. The start of a log identifies its
    // history.
    let is_stored_anyway = |run: &MomentRun| match (newest_log, run.base.log) {
        (Some(newest), Some(own)) => source.continuous && newest.from_ms == own.from_ms,
        _ => false,
    };
    let mut runs: Vec<&MomentRun> = timeline.runs(source.id).collect();
    runs.retain(|run| !run.unfolded.is_empty() && !is_stored_anyway(run) && !timeline.is_superseded(run));
    runs.sort_by_key(|run| run.whole.run);
    runs
}
