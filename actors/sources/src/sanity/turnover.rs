//! Measures how much of one backup's content the next one still has. It reads only their catalogs.

use std::collections::{BTreeSet, HashSet};

use zoneward_consensus::model::Task;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::entry::Extent;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

/// Bytes whose chunks are all remembered. Of a longer source, a sample of about that size is.
const SAMPLE_LEN: u64 = 1 << 30;

/// Bytes without holes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turnover {
    pub before: u64,
    pub now: u64,
    /// Those that both have, if that is known.
    pub kept: Option<u64>,
}

impl Turnover {
    pub fn between(zone: &Zone, old: &Task, new: &Task) -> Result<Self, ZoneError> {
        let stride = old.stats.bytes / SAMPLE_LEN + 1;
        let mut sectors = BTreeSet::new();
        let mut sample = HashSet::new();
        let before = each_chunk(zone, old, |sector, mark, _| {
            sectors.insert(sector);
            sample.extend(mark.is_multiple_of(stride).then_some(mark));
        })?;
        let mut kept = 0;
        let now = each_chunk(zone, new, |sector, mark, len| {
            // The rest of a patched chunk has a new fingerprint, and stays in its sector.
            if sectors.contains(&sector) {
                kept += len;
            } else if sample.contains(&mark) {
                kept += len * stride;
            }
        })?;
        Ok(Self { before, now, kept: Some(kept) })
    }
}

/// Tells the sector, the start of the fingerprint, and the length of each stored extent. Returns the sum of the lengths.
fn each_chunk(zone: &Zone, task: &Task, mut tell: impl FnMut(u32, u64, u64)) -> Result<u64, ZoneError> {
    let opener = zone.opener();
    let mut sum = 0;
    for entry in zone.catalogs(&opener).entries(&task.layers)? {
        for extent in entry?.extents {
            if let Extent::Data { sector, len, fingerprint, .. } = extent.map_err(CatalogError::Io)? {
                tell(sector, u64::from_le_bytes(std::array::from_fn(|i| fingerprint[i])), len);
                sum += len;
            }
        }
    }
    Ok(sum)
}
