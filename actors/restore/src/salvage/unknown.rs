//! If zone metadata is destroyed, a target holds sectors that no state knows. This file opens them with the owner's
//! key, and sorts them by the time in their trailers.
//!
//! Tar members have only their paths, and two nodes may have the same ones. A sector names the node that wrote it, so
//! each node gets its own output folder. A node that continued another one's sources shares that one's folder.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use zoneward_sectors::format::sector_reader::{ExpectedSector, SectorIn, SectorReader, SectorRecords, read_header};
use zoneward_sectors::ids::{CopyId, NodeId, SectorId, SourceId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::pack::IndexJson;
use zoneward_zone::storage::copy_reader::CopyInput;

use crate::recover::system::{OpenTarget, WASTE_MAX};

pub(super) enum OpenedCopy {
    Whole(Box<SectorReader>),
    /// Its trailer is destroyed, and with it its time. This node has written the copy.
    Undated(Box<SectorRecords>, NodeId),
}

/// `None` if its header is destroyed, or not this owner's.
pub(super) fn open(place: &OpenTarget, copy: CopyId, owner: &OwnerKeys) -> Option<OpenedCopy> {
    if place.wasted.get() > WASTE_MAX {
        return None;
    }
    let begun = Instant::now();
    let attempt = || {
        let input: Arc<dyn SectorIn> = Arc::new(CopyInput::new(place.target.reader(place.alias, copy).ok()?));
        let header = read_header(&*input).ok()?;
        let signer = owner.public().sign_public();
        let device = header.verify(signer).ok()?.node;
        let dek = owner.unwrap(&header.core().owner_fingerprint, header.wrapped(), &header.core().label().0).ok()?;
        Some(match SectorReader::open(input.clone(), &header, signer, &dek, &ExpectedSector::default()) {
            Ok(reader) => OpenedCopy::Whole(Box::new(reader)),
            Err(_) => OpenedCopy::Undated(Box::new(SectorRecords::without_end(input, &header, &dek).ok()?), device),
        })
    };
    let opened = attempt();
    if opened.is_none() {
        place.wasted.set(place.wasted.get() + begun.elapsed());
    }
    opened
}

/// Copies, sorted by how much of them can be read.
#[derive(Default)]
pub(super) struct SortedCopies<'a> {
    /// One copy of each sector with files, by its time.
    pub dated: BTreeMap<(u64, SectorId), &'a (OpenTarget, CopyId)>,
    pub undated: Vec<&'a (OpenTarget, CopyId)>,
    pub unopened: Vec<CopyId>,
    writers: BTreeMap<NodeId, Writer>,
}

/// The sectors of one node: the first and the last time, and their sources.
#[derive(Clone, Debug, Default)]
struct Writer {
    times: Option<(u64, u64)>,
    sources: BTreeSet<SourceId>,
}

impl<'a> SortedCopies<'a> {
    pub fn of(
        copies: &'a [(OpenTarget, CopyId)],
        owner: &OwnerKeys,
        is_wanted: &dyn Fn(&SectorReader) -> bool,
    ) -> Self {
        let mut sorted = Self::default();
        for listed in copies {
            let (place, copy) = listed;
            match open(place, *copy, owner) {
                Some(OpenedCopy::Whole(reader)) if reader.trailer().system || !is_wanted(&reader) => {}
                Some(OpenedCopy::Whole(reader)) => {
                    let trailer = reader.trailer();
                    let at_ms = trailer.created_ms;
                    sorted.dated.insert((at_ms, trailer.sector), listed);
                    let writer = sorted.writers.entry(trailer.packer).or_default();
                    let (first_ms, last_ms) = writer.times.unwrap_or((at_ms, at_ms));
                    writer.times = Some((first_ms.min(at_ms), last_ms.max(at_ms)));
                    let index =
                        reader.index_json().ok().and_then(|json| serde_json::from_slice::<IndexJson>(&json).ok());
                    writer.sources.extend(index.iter().flat_map(|index| &index.catalogs).map(|part| part.source));
                }
                Some(OpenedCopy::Undated(_, device)) => {
                    sorted.writers.entry(device).or_default();
                    sorted.undated.push(listed);
                }
                None => sorted.unopened.push(*copy),
            }
        }
        sorted
    }

    /// The folder of each node's files. There is none if all are from one node or its successors.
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
            let Some((_, other_end_ms)) = other.times else { return false };
            let Some((own_start_ms, _)) = writer.times else { return false };
            other_end_ms < own_start_ms && !other.sources.is_disjoint(&writer.sources)
        };
        let folder = match by_time[..at].iter().find(|(_, other)| is_predecessor(other)) {
            Some((predecessor, _)) => folders[*predecessor].clone(),
            None => format!("device-{:.8}", device.to_string()),
        };
        folders.insert(**device, folder);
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
