//! Ransomware must raise an alarm quickly, but only a checkpoint can raise one: recovery points bypass the zone's log.
//! So a follower checks its own points for corrupted files ([`crate::ransomware`]), and requests a backup if it finds
//! any.

use zoneward_model::records::Source;
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::ransomware;

/// Possibly damaged files in one run's recovery points.
#[derive(Default)]
pub(super) struct RansomwareSuspicion {
    /// The number of such files that were recorded since the last comparison with the base.
    uncompared: u64,
    pub is_corruption: bool,
}

impl RansomwareSuspicion {
    pub fn count(&mut self, recorded: &[CatalogLine]) {
        self.uncompared += recorded.iter().filter(|line| ransomware::may_be_corruption(line)).count() as u64;
    }

    /// `changed` is the difference to the base. The longer it is, the more files must be recorded before it is
    /// compared again, but never more than raise an alarm.
    pub fn look(
        &mut self,
        zone: &Zone,
        source: &Source,
        base: CheckpointId,
        changed: &[CatalogLine],
    ) -> Result<(), ZoneError> {
        let state = zone.state();
        let is_due = self.uncompared > (changed.len() as u64 / 20).min(ransomware::alarm_threshold(u64::MAX) - 1);
        let has_alarm =
            || state.alarm_records().any(|it| it.source == source.id && it.is_open() && it.is_of_corruption());
        if self.is_corruption || !is_due || has_alarm() {
            return Ok(());
        }
        self.uncompared = 0;
        if let Some((_, task, _)) = state.bases(source.id).into_iter().find(|(_, _, known)| known.id == base) {
            self.is_corruption = ransomware::in_moments(zone, source, task, changed)? > 0;
        }
        Ok(())
    }
}
