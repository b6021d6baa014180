//! Opens the sectors that no state tells of, and tells their devices apart.
//!
//! Members have only their paths, and two devices may have the same ones. A sector's header names the device that wrote it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use zoneward_sectors::ids::{CopyId, NodeId, SectorId, SourceId};
use zoneward_sectors::owner::OwnerKeys;
use zoneward_sectors::pack::IndexJson;
use zoneward_sectors::sector_reader::{Expected, Records, SectorIn, SectorReader, read_header};
use zoneward_zone::copy_reader::OnTarget;

use crate::recover::system::{Open, WASTE_MAX};

pub(super) enum Opened {
    Whole(Box<SectorReader>),
    /// Its end is destroyed, and with it its time. This device has written the copy.
    Undated(Box<Records>, NodeId),
}

/// `None` if its header is destroyed, or not this owner's.
pub(super) fn open(place: &Open, copy: CopyId, owner: &OwnerKeys) -> Option<Opened> {
    if place.wasted.get() > WASTE_MAX {
        return None;
    }
    let begun = Instant::now();
    let attempt = || {
        let input: Arc<dyn SectorIn> = Arc::new(OnTarget::new(place.target.reader(place.alias, copy).ok()?));
        let header = read_header(&*input).ok()?;
        let signer = owner.public().sign_public();
        let device = header.verify(signer).ok()?.node;
        let dek = owner.unwrap(&header.core().owner_fingerprint, header.wrapped(), &header.core().label().0).ok()?;
        Some(match SectorReader::open(input.clone(), &header, signer, &dek, &Expected::default()) {
            Ok(reader) => Opened::Whole(Box::new(reader)),
            Err(_) => Opened::Undated(Box::new(Records::without_end(input, &header, &dek).ok()?), device),
        })
    };
    let opened = attempt();
    if opened.is_none() {
        place.wasted.set(place.wasted.get() + begun.elapsed());
    }
    opened
}

/// The copies of a list, sorted by what is left of them.
#[derive(Default)]
pub(super) struct Sorted<'a> {
    /// One copy of each sector with files, by its time.
    pub dated: BTreeMap<(u64, SectorId), &'a (Open, CopyId)>,
    pub undated: Vec<&'a (Open, CopyId)>,
    pub unopened: Vec<CopyId>,
    writers: BTreeMap<NodeId, Writer>,
}

/// The sectors of one device: the first and the last time, and their sources.
#[derive(Clone, Debug, Default)]
struct Writer {
    times: Option<(u64, u64)>,
    sources: BTreeSet<SourceId>,
}

impl<'a> Sorted<'a> {
    pub fn of(copies: &'a [(Open, CopyId)], owner: &OwnerKeys, is_wanted: &dyn Fn(&SectorReader) -> bool) -> Self {
        let mut sorted = Self::default();
        for it in copies {
            match open(&it.0, it.1, owner) {
                Some(Opened::Whole(reader)) if reader.trailer().system || !is_wanted(&reader) => {}
                Some(Opened::Whole(reader)) => {
                    let trailer = reader.trailer();
                    let at_ms = trailer.created_ms;
                    sorted.dated.insert((at_ms, trailer.sector), it);
                    let writer = sorted.writers.entry(trailer.packer).or_default();
                    let (first_ms, last_ms) = writer.times.unwrap_or((at_ms, at_ms));
                    writer.times = Some((first_ms.min(at_ms), last_ms.max(at_ms)));
                    let index =
                        reader.index_json().ok().and_then(|json| serde_json::from_slice::<IndexJson>(&json).ok());
                    writer.sources.extend(index.iter().flat_map(|index| &index.catalogs).map(|part| part.source));
                }
                Some(Opened::Undated(_, device)) => {
                    sorted.writers.entry(device).or_default();
                    sorted.undated.push(it);
                }
                None => sorted.unopened.push(it.1),
            }
        }
        sorted
    }

    /// The folder of each device's files. There is none if all are of one device, or of those that took its place.
    pub fn folders(&self) -> BTreeMap<NodeId, String> {
        folders(&self.writers)
    }
}

fn folders(writers: &BTreeMap<NodeId, Writer>) -> BTreeMap<NodeId, String> {
    let mut by_time = Vec::from_iter(writers);
    by_time.sort_by_key(|(_, writer)| writer.times);
    let mut folders: BTreeMap<NodeId, String> = BTreeMap::new();
    for (at, (device, writer)) in by_time.iter().enumerate() {
        let is_predecessor = |other: &Writer| {
            let has_ended = matches!((other.times, writer.times), (Some((_, end)), Some((start, _))) if end < start);
            has_ended && !other.sources.is_disjoint(&writer.sources)
        };
        let inherited =
            by_time[..at].iter().find(|(_, other)| is_predecessor(other)).map(|(id, _)| folders[*id].clone());
        folders.insert(**device, inherited.unwrap_or_else(|| format!("device-{:.8}", device.to_string())));
    }
    if BTreeSet::from_iter(folders.values()).len() < 2 {
        folders.clear();
    }
    folders
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_successor_shares_the_folder_of_another_device() {
        let count = |all: &[(u64, u64, u8)]| {
            let writer = |(n, (first, last, source)): (usize, &(u64, u64, u8))| {
                (
                    NodeId([n as u8; 16]),
                    Writer { times: Some((*first, *last)), sources: [SourceId([*source; 16])].into() },
                )
            };
            BTreeSet::from_iter(folders(&all.iter().enumerate().map(writer).collect()).into_values()).len()
        };
        assert_eq!(count(&[(1, 2, 7), (3, 4, 7)]), 0);
        assert_eq!(count(&[(1, 2, 7), (3, 4, 8)]), 2);
        // A prune has the lists of other devices' sources.
        assert_eq!(count(&[(1, 4, 7), (2, 3, 7)]), 2);
        assert_eq!(count(&[(1, 2, 7), (3, 4, 7), (1, 4, 8)]), 2);
    }
}
