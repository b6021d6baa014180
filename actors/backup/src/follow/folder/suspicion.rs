//! Ransomware must raise an alarm quickly, but only a checkpoint can raise one: moments do not pass the zone's log. So
//! a follower watches its own moments for ruined files ([`crate::ruin`]), and asks for a backup if it finds them.

use zoneward_consensus::model::Source;
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::ruin;

/// The possibly damaged files in the moments of one run.
#[derive(Default)]
pub(super) struct RuinSuspicion {
    /// The number of such files that were recorded since the last comparison with the base.
    uncompared: u64,
    pub is_ruin: bool,
}

impl RuinSuspicion {
    pub fn count(&mut self, recorded: &[CatalogLine]) {
        self.uncompared += recorded.iter().filter(|line| ruin::may_be_ruin(line)).count() as u64;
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
        let is_due = self.uncompared > (changed.len() as u64 / 20).min(ruin::alarm_threshold(u64::MAX) - 1);
        let has_alarm = || state.alarm_records().any(|it| it.source == source.id && it.is_open() && it.is_of_ruin());
        if self.is_ruin || !is_due || has_alarm() {
            return Ok(());
        }
        self.uncompared = 0;
        if let Some((_, task, _)) = state.bases(source.id).into_iter().find(|(_, _, known)| known.id == base) {
            self.is_ruin = ruin::in_moments(zone, source, task, changed)? > 0;
        }
        Ok(())
    }
}
