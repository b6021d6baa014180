//! Measures how much of one backup's content the next one still has. A sudden rewrite may be ransomware, or another
//! disk.
//!
//! [`Turnover`] compares the fingerprints of chunks, and reads only catalogs. That overstates scattered changes, so
//! [`rewritten_percent`] can check a dump by its content. Both keep only a sample in memory, so both are estimates.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use zoneward_model::records::Task;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::restore::SequentialFileReader;
use zoneward_sectors::tree::entry::Extent;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

/// Bytes whose chunks are all remembered. Of a longer source, a sample of about that size is.
const SAMPLE_LEN: u64 = 1 << 30;
/// About so many short pieces of a dump are remembered.
const PIECES_MAX: u64 = 1 << 16;
/// Bytes to prefetch.
const AHEAD_LEN: u64 = 16 << 20;

/// The stored bytes of two backups of a source, without holes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turnover {
    pub before: u64,
    pub now: u64,
    /// The bytes that both have, if that is known.
    pub kept: Option<u64>,
}

impl Turnover {
    /// Compares two backups by their catalogs.
    pub fn between(zone: &Zone, old: &Task, new: &Task) -> Result<Self, ZoneError> {
        let stride = old.stats.bytes / SAMPLE_LEN + 1;
        let mut sectors = BTreeSet::new();
        let mut sample = HashSet::new();
        let before = each_chunk(zone, old, |sector, mark, _| {
            sectors.insert(sector);
            if mark.is_multiple_of(stride) {
                sample.insert(mark);
            }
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

/// The percent of a dump's short pieces that the next one lacks. This reads both in full. One changed row in each chunk
/// makes all chunks new, but few such pieces.
pub(super) fn rewritten_percent(zone: &Zone, old: &Task, new: &Task) -> Result<u64, ZoneError> {
    let mut pieces = ContentSampler::of_len(old.stats.bytes);
    let mut sample = HashSet::new();
    each_stretch(zone, old, |bytes| pieces.take(bytes, |piece| _ = sample.insert(piece)))?;
    let all = sample.len().max(1);
    each_stretch(zone, new, |bytes| pieces.take(bytes, |piece| _ = sample.remove(&piece)))?;
    Ok((sample.len() * 100 / all) as u64)
}

/// Samples the runs of 16 bytes in a stream by their content, at any offset.
struct ContentSampler {
    last: u128,
    /// The runs with a hash up to this are in the sample.
    hash_max: u64,
}

impl ContentSampler {
    fn of_len(len: u64) -> Self {
        Self { last: 0, hash_max: u64::MAX / (len / PIECES_MAX + 1) }
    }

    fn take(&mut self, bytes: &[u8], mut tell: impl FnMut(u64)) {
        const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
        for byte in bytes {
            self.last = self.last << 8 | u128::from(*byte);
            let first = ((self.last >> 64) as u64).wrapping_mul(ODD).rotate_left(32);
            let hash = (first ^ self.last as u64).wrapping_mul(ODD);
            if hash <= self.hash_max {
                tell(hash);
            }
        }
    }
}

fn each_stretch(zone: &Zone, task: &Task, mut tell: impl FnMut(&[u8])) -> Result<(), ZoneError> {
    let opener = Arc::new(zone.opener());
    for entry in zone.catalogs(&opener).entries(&task.layers)? {
        for stretch in
            SequentialFileReader::new(opener.clone(), *zone.keys().fingerprint_key(), entry?.extents, AHEAD_LEN)
        {
            tell(&stretch?);
        }
    }
    Ok(())
}

/// Reports the sector, the start of the fingerprint, and the length of each stored extent. Returns the sum of the
/// lengths.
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The sampled pieces of a table in which every `nth` row is rewritten.
    fn pieces(nth: u32) -> HashSet<u64> {
        let row = |n: u32| {
            format!("{n}\t{}\n", zoneward_sectors::crypto::sha256(&[&[u8::from(n % nth == 1)], &n.to_le_bytes()]))
        };
        let dump = String::from_iter((0..4000).map(row));
        let mut sample = HashSet::new();
        ContentSampler::of_len(1 << 20).take(dump.as_bytes(), |piece| _ = sample.insert(piece));
        sample
    }

    #[test]
    fn scattered_changes_cost_as_many_pieces_as_they_have_bytes() {
        let before = pieces(1);
        let lost_percent = |nth| before.difference(&pieces(nth)).count() * 100 / before.len();
        assert!(before.len() > 10_000 && lost_percent(200) == 0, "{}", lost_percent(200));
        assert!((45..60).contains(&lost_percent(2)), "{}", lost_percent(2));
    }
}
