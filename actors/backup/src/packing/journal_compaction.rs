//! The recovery points of a continuous source are in journals, which must not pile up. So each backup of that source
//! also stores the points that only journals hold. That is *compaction*; [`crate::journal`] does the work, and this
//! file fits it into the packing.
//!
//! If the backup cannot read a location, such as a failed disk, it takes that location's last changes from the recovery
//! points. A compaction is recorded only after its sectors are sealed.

use std::collections::BTreeMap;

use zoneward_model::commands::Command;
use zoneward_model::records::{CheckpointKind, Source};
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::ids::{CheckpointId, LayerId, SourceId};
use zoneward_sectors::pack::{PackError, PackProgress, PackTask, Packer, SectorSupply};
use zoneward_sectors::scan::diff::UnseenPath;
use zoneward_sectors::tree::accounts::SystemAccounts;
use zoneward_sectors::tree::entry::{EntryKind, is_below};
use zoneward_sources::kinds::shared::workload;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::{chain, dropped};

use super::SourceReport;
use super::plan_source::PlannedSource;
use crate::journal::changes::TimelineSectors;
use crate::journal::compaction::{ENTRIES_MAX, FoldedTask, pack_lines};
use crate::journal::timeline::Timeline;

/// The compactions of some sources. An unreadable journal never fails their backup.
#[derive(Default)]
pub(super) struct PendingCompactions {
    changes: Option<TimelineSectors>,
    of: BTreeMap<SourceId, FoldedTask>,
    /// Further layers of the sources themselves: see [`last_seen`].
    unseen: Vec<(PackTask, Vec<CatalogLine>)>,
}

impl PendingCompactions {
    /// Reads the pending recovery points, and opens a layer for each source that has any.
    pub fn open(
        zone: &mut Zone,
        checkpoint: CheckpointId,
        kind: CheckpointKind,
        mut sources: Vec<&PlannedSource>,
    ) -> Result<Self, ZoneError> {
        // Recovery points are recorded while no target is available, also by a state directory that did not make these
        // layers.
        for planned in sources.iter().filter(|p| p.source.continuous && !p.base.is_empty()) {
            dropped("save the catalog of a base backup", zone.catalogs(&zone.opener()).keep(&planned.base));
        }
        // A full backup relies on no other, and an offline backup's record cannot hold recovery points.
        let may_compact = kind != CheckpointKind::Full && !zone.is_offline() && zone.state().has_moments();
        if !may_compact {
            return Ok(Self::default());
        }
        sources.retain(|p| !zone.state().bases(p.source.id).is_empty());
        if sources.is_empty() {
            return Ok(Self::default());
        }
        zone.close_journals();
        let read: Vec<_> = sources.iter().map(|p| (p.source.id, p.survey.scanned.unseen.is_empty())).collect();
        let is_given_up = crate::journal::space::give_up(zone, checkpoint, &read)?;
        let changes = TimelineSectors::new(zone, Timeline::with_marks(zone, &[]));
        let mut of = BTreeMap::new();
        let mut unseen = Vec::new();
        let mut room = ENTRIES_MAX;
        for PlannedSource { source, survey, .. } in sources {
            let mut fold = FoldedTask::open(zone, checkpoint, &changes, source, &mut room)?;
            match last_seen(zone, &changes, source, &survey.scanned.unseen) {
                Ok(lines) if lines.is_empty() => {}
                Ok(lines) => {
                    let task = PackTask {
                        accounts: SystemAccounts::to_keep(),
                        ..workload::task(source, LayerId::random(), 0)
                    };
                    zone.propose(Command::OpenLayer { layer: task.layer, checkpoint, source: source.id, full: false })?;
                    unseen.push((task, lines));
                }
                Err(e) => fold.failure = Some(chain(&e)),
            }
            if is_given_up {
                fold.failure = Some(crate::journal::space::GIVEN_UP.into());
            }
            of.insert(source.id, fold);
        }
        Ok(Self { changes: Some(changes), of, unseen })
    }

    /// Runs after the sources themselves, so that their last versions are complete tar members.
    pub fn pack<'a, S: SectorSupply>(
        &'a self,
        packer: &mut Packer<'a, S>,
        progress: &PackProgress,
    ) -> Result<(), PackError> {
        let Some(changes) = &self.changes else { return Ok(()) };
        for fold in self.of.values() {
            fold.pack(packer, changes, progress)?;
        }
        for (task, lines) in &self.unseen {
            pack_lines(packer, changes, task, &mut lines.iter().cloned(), progress)?;
        }
        Ok(())
    }

    /// Records the compactions, once their sectors are sealed.
    pub fn finish(
        mut self,
        zone: &mut Zone,
        checkpoint: CheckpointId,
        reports: &mut [SourceReport],
    ) -> Result<(), ZoneError> {
        for report in reports {
            if let Some(fold) = self.of.remove(&report.source) {
                report.notes.extend(fold.finish(zone, checkpoint)?);
            }
        }
        Ok(())
    }
}

/// The changes that recovery points hold in locations which the backup cannot read, such as a disk that has failed
/// since.
fn last_seen(
    zone: &Zone,
    changes: &TimelineSectors,
    source: &Source,
    unseen: &[UnseenPath],
) -> Result<Vec<CatalogLine>, ZoneError> {
    if unseen.is_empty() {
        return Ok(Vec::new());
    }
    let task = zone.state().newest().and_then(|c| c.tasks.iter().find(|task| task.source == source.id));
    let Some(base) = task.and_then(|task| task.base.as_ref()) else { return Ok(Vec::new()) };
    // A run that began after the loss has nothing of them.
    for run in changes.timeline.runs(source.id).rev().filter(|run| run.base.id == base.id) {
        let mut lines = changes.replay(zone, run, &mut |_| true)?.lines;
        let links_to_seen_file = |line: &CatalogLine| match line {
            CatalogLine::Entry(entry) => entry.meta.kind == EntryKind::HardLink && !is_unseen(unseen, &entry.link),
            CatalogLine::Gone(_) => false,
        };
        lines.retain(|line| is_unseen(unseen, line.path()) && !links_to_seen_file(line));
        if !lines.is_empty() {
            return Ok(lines);
        }
    }
    Ok(Vec::new())
}

/// Whether a path is in a location that the scan could not read.
fn is_unseen(unseen: &[UnseenPath], path: &[u8]) -> bool {
    unseen.iter().any(|place| if place.path == path { !place.only_below } else { is_below(path, &place.path) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_fill_in_only_the_places_that_the_scan_did_not_see() {
        let unseen = [
            UnseenPath { path: b"dead".to_vec(), only_below: false },
            UnseenPath { path: b"shut".to_vec(), only_below: true },
        ];
        for (path, expected) in
            [("dead", true), ("dead/a", true), ("deadly", false), ("shut", false), ("shut/a/b", true), ("open", false)]
        {
            assert_eq!(is_unseen(&unseen, path.as_bytes()), expected, "{path}");
        }
    }
}
