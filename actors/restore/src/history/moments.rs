//! Adds the recovery points of continuous folders to the history, so that users find versions which no backup saw.
//!
//! Older points are in compactions. A compaction is a catalog, so it is read through an index like a backup. Newer ones
//! are in journals, of which only the catalog lines are read. An unreadable compaction or record must not hide the
//! other files: it becomes a *doubt*, which is shown with the answer.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use zoneward_backup::journal::changes::TimelineSectors;
use zoneward_backup::journal::saves::{folded_line, folded_moment, moment_folder};
use zoneward_backup::journal::timeline::{MomentRun, Timeline};
use zoneward_backup::ransomware::{CorruptedMoments, in_newest_moment};
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Layer, LayerPart, Source, State, TaskState};
use zoneward_sectors::catalog::{CatalogError, CatalogLine, MergedEntries};
use zoneward_sectors::ids::{CheckpointId, LayerId, NodeId, SectorId, SourceId};
use zoneward_sectors::journal::RecoveryPoint as Recorded;
use zoneward_sectors::tree::entry::path_cmp;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;
use zoneward_zone::util::paths::is_within;

use super::chain::{LayerChain, LineStream};
use super::index::{PartIndex, as_indexed};
use super::{CheckpointRef, History};

/// Doubts that are kept. More would only repeat them.
const DOUBTS_MAX: usize = 20;

/// The positions of the wanted lines of a part, from its file names. A zero byte follows each name.
pub(super) type Positions<'a> = &'a dyn Fn(&[u8]) -> Vec<usize>;

pub(super) struct HistoryMoments {
    pub changes: TimelineSectors,
    /// The folders whose recovery points count.
    pub sources: Vec<SourceId>,
    /// For each base of a source: the first checkpoint that holds it, and the number of the last.
    pub bases: HashMap<(SourceId, CheckpointId), (CheckpointRef, u64)>,
    doubts: Mutex<Vec<Text>>,
}

impl HistoryMoments {
    fn doubt(&self, why: Text) {
        let mut all = self.doubts.lock();
        if all.len() < DOUBTS_MAX && !all.contains(&why) {
            all.push(why);
        }
    }
}

/// The folders that may have recovery points, in and around a name as node `me` shows it.
pub fn followed<'s>(state: &'s State, me: NodeId, name: &[u8]) -> Vec<&'s Source> {
    if !state.has_moments() {
        return Vec::new();
    }
    let is_near = |source: &&Source| {
        let top = state.name_on(me, source);
        source.workload().is_none() && (is_within(name, &top) || is_within(&top, name))
    };
    state.sources_ever().filter(is_near).filter(|source| !state.bases(source.id).is_empty()).collect()
}

pub(super) fn every_position(names: &[u8]) -> Vec<usize> {
    (0..names.iter().filter(|b| **b == 0).count()).collect()
}

/// A handle on the timeline's state, if that is newer than the one of `zone`. Both have the same sector numbers.
fn caught_up(zone: &Zone, timeline: &Timeline) -> Result<Option<Zone>, ZoneError> {
    if timeline.state().revision <= zone.state().revision {
        return Ok(None);
    }
    let mut newer = zone.with_private(State::clone(timeline.state()), Default::default())?;
    newer.renumber(Some(zone.table().clone()));
    Ok(Some(newer))
}

impl History {
    /// Adds the recovery points of these sources, as far as the zone's targets and its state directory have them.
    /// Without a source, nothing is queried. If a backup has compacted points meanwhile, the history advances to the
    /// state that has it.
    pub fn with_moments(mut self, zone: &Zone, sources: &[SourceId]) -> Result<Self, ZoneError> {
        if sources.is_empty() {
            return Ok(self);
        }
        let (_, changes) = crate::moment::open(zone)?;
        if let Some(newer) = caught_up(zone, &changes.timeline)? {
            self = Self::watched(&newer, self.parts.watch.clone());
        }
        let mut sources = sources.to_vec();
        sources.retain(|id| self.state().source_ever(*id).is_some_and(|source| source.workload().is_none()));
        let mut bases = HashMap::new();
        for checkpoint in self.state().complete() {
            for task in &checkpoint.tasks {
                let Some(base) = &task.base else { continue };
                let (_, last_seq) =
                    bases.entry((task.source, base.id)).or_insert((CheckpointRef::of(checkpoint), checkpoint.seq));
                *last_seq = checkpoint.seq;
            }
        }
        let doubts = changes.timeline.doubts.iter().take(DOUBTS_MAX).map(|doubt| doubt.why.clone()).collect();
        let moments = HistoryMoments { changes, sources, bases, doubts: Mutex::new(doubts) };
        Ok(Self { moments: Some(Arc::new(moments)), ..self })
    }

    /// `None` without [`Self::with_moments`].
    pub fn timeline(&self) -> Option<&Timeline> {
        self.moments.as_ref().map(|moments| &moments.changes.timeline)
    }

    /// The folders whose newest recovery points have ransomware damage that no backup has checked yet.
    pub fn corrupted_moments(&self, zone: &Zone) -> Result<Vec<CorruptedMoments>, ZoneError> {
        let mut all = Vec::new();
        let Some(moments) = &self.moments else { return Ok(all) };
        let newer = caught_up(zone, &moments.changes.timeline)?;
        let zone = newer.as_ref().unwrap_or(zone);
        for source in moments.sources.iter().filter_map(|id| zone.state().source_ever(*id)) {
            match in_newest_moment(zone, &moments.changes, source) {
                Ok(found) => all.extend(found),
                Err(e) => self.tolerate(Err(e))?,
            }
        }
        Ok(all)
    }

    /// Why the answers so far may lack versions.
    pub fn doubts(&self) -> Vec<Text> {
        let of_moments = self.moments.iter().flat_map(|moments| moments.doubts.lock().clone());
        self.loss().map(|loss| loss.why).into_iter().chain(of_moments).collect()
    }

    /// Turns a failure into a doubt: an unreadable compaction must not hide all other files.
    pub fn tolerate(&self, read: Result<(), ZoneError>) -> Result<(), ZoneError> {
        match (read, &self.moments) {
            (Err(e), Some(moments)) if !self.is_stopped() => moments.doubt(chain(&e)),
            (read, _) => read?,
        }
        Ok(())
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.parts.watch.stop.load(Ordering::Relaxed)
    }

    /// A history with one more checkpoint, in which each folder is at its newest recovery point. That one has only
    /// names: its content comes from [`crate::moment::newest`]. `None` without recovery points.
    pub fn newest(&self) -> Result<Option<(Self, CheckpointRef)>, ZoneError> {
        let Some(moments) = &self.moments else { return Ok(None) };
        let Some(last) = self.state().newest() else { return Ok(None) };
        let mut state = self.state().clone();
        let mut indexes = HashMap::new();
        let id = CheckpointId::random();
        let mut checkpoint = Checkpoint { id, seq: last.seq + 1, folds: Vec::new(), ..last.clone() };
        for task in checkpoint.tasks.iter_mut().filter(|task| moments.sources.contains(&task.source)) {
            let Some(base) = task.base.as_deref() else { continue };
            let Some(run) = moments.changes.timeline.newest_run(task.source, base) else { continue };
            let lines = self.last_lines(moments, run)?;
            task.layers.clone_from(&run.layers);
            task.state = TaskState::Done;
            if let Some(span) = run.whole.spans.last() {
                task.as_of_ms = span.until_ms;
            }
            if lines.is_empty() {
                continue;
            }
            let part =
                LayerPart { sector: SectorId::random(), part: 0, offset: 0, length: 0, entries: lines.len() as u64 };
            let layer = Layer {
                id: LayerId::random(),
                source: task.source,
                checkpoint: id,
                full: false,
                parts: vec![part],
                refs: None,
            };
            indexes.insert(layer.id, PartIndex::build("", lines.into_iter().map(Ok))?);
            task.layers.push(layer.id);
            state.layers.insert(layer.id, layer);
        }
        let on = CheckpointRef::of(&checkpoint);
        state.checkpoints.insert(id, checkpoint);
        let parts = Arc::new(self.parts.with_unstored(Arc::new(state), indexes));
        let moments = Some(moments.clone());
        Ok(Some((Self { parts, me: self.me, last: Mutex::default(), moments, lost: self.lost.clone() }, on)))
    }

    /// The difference between a run's base and its last readable recovery point, in path order.
    fn last_lines(&self, moments: &HistoryMoments, run: &MomentRun) -> Result<Vec<CatalogLine>, ZoneError> {
        let mut last: HashMap<Vec<u8>, CatalogLine> = HashMap::new();
        let mut keep = |_: &Recorded, line: CatalogLine| drop(last.insert(line.path().to_vec(), line));
        self.tolerate(self.each_line(moments, run, &every_position, &mut keep))?;
        let mut lines: Vec<CatalogLine> = last.into_values().collect();
        lines.sort_unstable_by(|a, b| path_cmp(a.path(), b.path()));
        Ok(lines)
    }

    /// Yields a run's lines in the order of its recovery points, as an index has them. `positions` narrows those of
    /// compactions only. No point after an unreadable one can be restored, so the run ends there.
    pub(super) fn each_line(
        &self,
        moments: &HistoryMoments,
        run: &MomentRun,
        positions: Positions<'_>,
        each: &mut dyn FnMut(&Recorded, CatalogLine),
    ) -> Result<(), ZoneError> {
        for layers in &run.folds {
            self.each_folded(run.whole.run, layers, positions, each)?;
        }
        for recorded in &run.unfolded {
            if self.is_stopped() {
                return Err(ZoneError::Interrupted);
            }
            match moments.changes.listed(run.source, recorded) {
                Ok(lines) => {
                    for line in lines {
                        each(&recorded.1, as_indexed(line));
                    }
                }
                Err(e) => {
                    moments.doubt(e.why);
                    break;
                }
            }
        }
        Ok(())
    }

    fn each_folded(
        &self,
        run: LayerId,
        layers: &[LayerId],
        positions: Positions<'_>,
        each: &mut dyn FnMut(&Recorded, CatalogLine),
    ) -> Result<(), ZoneError> {
        let fold = LayerChain::new(&self.parts, layers)?;
        let mut picked: Vec<LineStream> = Vec::new();
        for layer in layers {
            let mut lines = Vec::new();
            for part in 0..self.parts.count(*layer) {
                let index = self.parts.load((*layer, part))?;
                lines.extend(index.lines_at(&positions(&index.names()?))?);
            }
            picked.push(Box::new(lines.into_iter().map(Ok::<CatalogLine, CatalogError>)));
        }
        let mut known: Option<(Vec<u8>, Recorded)> = None;
        for entry in MergedEntries::new(picked)? {
            let entry = entry?;
            let folder = moment_folder(&entry.path).to_vec();
            let Some(line) = folded_line(run, entry)? else { continue };
            let moment = match known.take() {
                Some((at, moment)) if at == folder => moment,
                _ => folded_moment(run, fold.get(&folder)?.ok_or(CatalogError::Other)?.0)?,
            };
            each(&moment, line);
            known = Some((folder, moment));
        }
        Ok(())
    }
}
