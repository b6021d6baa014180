//! An interruption loses the open sector, and on a slow connection that could be hours of upload. So a sector is sealed
//! early once it has been open for ten minutes.
//!
//! It must have a minimum length too, because each sector costs records in the state.

use std::time::Duration;

use zoneward_model::sources::target_choice::TargetChoice;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::millis;

use crate::copies::first_target::first_target_of;

const OPEN_MAX: Duration = Duration::from_secs(600);
/// Replaces [`OPEN_MAX`] in tests.
const TEST_MS: &str = "ZONEWARD_TEST_SECTOR_MS";
/// The bandwidth of a slow connection, in bytes a millisecond: 256 MiB in ten minutes.
const SLOW_PACE: u64 = 448;
/// The bandwidth of a slow disk: 11 GiB in ten minutes.
const DISK_PACE: u64 = 20_000;
/// A sector that ends early has at least an eighth of the zone's smallest class.
const EARLY_CLASSES: u8 = 3;

#[derive(Clone, Copy, Debug)]
pub struct SectorTime {
    open_max: Duration,
    /// No shorter sector is sealed early.
    len_min: u64,
    /// Bytes a millisecond that can be counted on before any were sent.
    pace: u64,
}

/// Whether first copies go to a folder on this node, at full speed.
fn writes_to_disk(zone: &Zone, choice: &TargetChoice) -> bool {
    let Ok(first) = first_target_of(zone, choice) else { return false };
    let Some(known) = zone.state().targets.get(&first) else { return false };
    let Some(target) = zone.target(first) else { return false };
    let is_own_folder = known.url.starts_with("file:") && target.connection().through().is_none();
    is_own_folder && zone.state().policy.limits.is_empty()
}

impl SectorTime {
    pub fn of(zone: &Zone, choice: &TargetChoice) -> Result<Self, ZoneError> {
        let open_max = match zoneward_zone::util::test_switch::read(TEST_MS).map(|text| text.to_str()?.parse().ok()) {
            None => OPEN_MAX,
            Some(Some(ms)) => Duration::from_millis(ms),
            Some(None) => return Err(ZoneError::Sector(t!("{TEST_MS} is not a number: unset it"))),
        };
        let smallest = zone.state().zone.as_ref().map_or(31, |z| z.sector_min_log2);
        let pace = if writes_to_disk(zone, choice) { DISK_PACE } else { SLOW_PACE };
        Ok(Self { open_max, len_min: 1 << smallest.saturating_sub(EARLY_CLASSES), pace })
    }

    /// The longest file that is stored in one piece before the bandwidth is known.
    /// A sector cannot end inside a tar member, so a longer one would keep it open beyond its time.
    pub fn whole_len(self) -> u64 {
        self.pace.saturating_mul(millis(self.open_max))
    }

    pub fn is_due(self, open_for: Duration, len: u64) -> bool {
        open_for >= self.open_max && len >= self.len_min
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sector_is_due_only_if_it_is_both_old_and_long_enough() {
        let time = SectorTime { open_max: OPEN_MAX, len_min: 100, pace: SLOW_PACE };
        let is_due = |(s, len)| time.is_due(Duration::from_secs(s), len);
        assert_eq!([(599, 1 << 36), (600, 100), (86_400, 99)].map(is_due), [false, true, false]);
    }
}
