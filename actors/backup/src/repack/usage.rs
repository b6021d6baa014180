//! Turns the live tar bytes of a sector into stored bytes.

use zoneward_model::records::RawSector;
use zoneward_sectors::ids::SectorId;

/// The overhead of every sector, in tar bytes: its index and its end.
const CLOSING: u64 = 8 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SectorUsage {
    pub sector: SectorId,
    /// Bytes of the raw sector.
    pub bytes: u64,
    /// An estimate of how many of them are dead.
    pub dead: u64,
}

impl SectorUsage {
    /// For a sector of which `used` tar bytes are alive.
    pub(super) fn of(sector: &RawSector, used: u64) -> Self {
        // The closing bytes of a sector count as dead only if all its content is.
        let live_tar_len = if used == 0 { 0 } else { (used + CLOSING).min(sector.tar_len) };
        let dead_tar_len = sector.tar_len - live_tar_len;
        let dead = u128::from(sector.raw_len) * u128::from(dead_tar_len) / u128::from(sector.tar_len.max(1));
        Self { sector: sector.id, bytes: sector.raw_len, dead: u64::try_from(dead).unwrap_or(sector.raw_len) }
    }

    pub(super) fn live(&self) -> u64 {
        self.bytes - self.dead
    }
}
