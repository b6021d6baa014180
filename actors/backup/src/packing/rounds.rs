//! A computer that may go to sleep must send its documents before its videos, but a layer is in path order.
//!
//! So a source may split its changes into rounds. Each round has its own layer, and no path is in two of them.

use zoneward_model::commands::Command;
use zoneward_sectors::ids::{CheckpointId, LayerId};
use zoneward_sectors::pack::{PackError, PackProgress, PackReport, Packer, SectorSupply};
use zoneward_sources::ready::SourceChanges;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::SectorOpener;

use super::estimate;
use super::plan_source::PlannedSource;

pub(super) struct LaterRounds(Vec<(LayerId, SourceChanges)>);

impl LaterRounds {
    /// Opens their layers, behind that of the first round.
    pub fn open(
        zone: &mut Zone,
        opener: &SectorOpener,
        checkpoint: CheckpointId,
        planned: &mut PlannedSource,
    ) -> Result<Self, ZoneError> {
        let mut all = Vec::new();
        for round in 1..=planned.ready.later_rounds() {
            let layer = LayerId::random();
            zone.propose(Command::OpenLayer { layer, checkpoint, source: planned.source.id, full: false })?;
            let entries = zone.catalogs(opener).entries(&planned.base)?;
            let base = planned.survey_base(entries);
            all.push((layer, planned.ready.scan_later_round(round, base)));
        }
        Ok(Self(all))
    }

    pub fn layers(&self) -> impl Iterator<Item = LayerId> {
        self.0.iter().map(|(layer, _)| *layer)
    }

    /// Packs them, and adds their figures to those of the first round. `after` has the bytes of the sources that
    /// follow.
    pub fn pack<S: SectorSupply>(
        self,
        packer: &mut Packer<'_, S>,
        planned: &mut PlannedSource,
        mut total: PackReport,
        after: u64,
        progress: &PackProgress,
    ) -> Result<PackReport, PackError> {
        for (layer, changes) in self.0 {
            let left = estimate(&planned.survey).saturating_sub(total.new_bytes + total.absent_bytes);
            let round = packer.run(&planned.ready.task(&planned.source, layer, left), changes, after, progress)?;
            total.entries += round.entries;
            total.new_bytes += round.new_bytes;
            total.unsteady.extend(round.unsteady);
            total.unsteady_count += round.unsteady_count;
            total.unread.extend(round.unread);
            total.unread_count += round.unread_count;
            total.odd += round.odd;
            total.vanished += round.vanished;
            total.lacking.extend(round.lacking);
            total.absent += round.absent;
            total.absent_bytes += round.absent_bytes;
        }
        Ok(total)
    }
}
