//! The fuzz targets of partition tables and FAT.
#![allow(clippy::unwrap_used)]

use crc_fast::{CrcAlgorithm, checksum};

use super::free::fat;
use super::table::PartitionTable;
use crate::fuzz::file_of;
use crate::kinds::shared::image::partitions::Partition;

/// Makes the two checksums of a GPT right, which no mutation would.
fn with_sums(head: &mut [u8], sector_len: usize) -> Option<()> {
    let number = |at: usize| Some(u32::from_le_bytes(*head.get(sector_len + at..)?.first_chunk()?) as usize);
    let [header_len, first, count, entry_len, _] = [number(12)?, number(72)?, number(80)?, number(84)?, number(88)?];
    let sum = |bytes: &[u8]| (checksum(CrcAlgorithm::Crc32IsoHdlc, bytes) as u32).to_le_bytes();
    let of_entries = sum(head.get(first * sector_len..)?.get(..count * entry_len)?);
    let header = &mut head[sector_len..];
    header[88..92].copy_from_slice(&of_entries);
    header[16..20].fill(0);
    let of_header = sum(header.get(..header_len)?);
    header[16..20].copy_from_slice(&of_header);
    Some(())
}

/// The first bytes of a disk. A table that is fitted to the smallest disk stays sound, and keeps its partitions.
pub fn partition_table(data: &[u8]) {
    for sector_len in [512, 4096] {
        let mut head = data.to_vec();
        with_sums(&mut head, sector_len as usize);
        let Some(table) = PartitionTable::of(&head, sector_len) else { continue };
        let len = table.needed_len();
        if len == u64::MAX {
            continue;
        }
        let (at, tail) = table.fit(&mut head, len);
        assert!(tail.is_empty() || at + tail.len() as u64 == len);
        assert_eq!(PartitionTable::of(&head, sector_len).unwrap().needed_len(), len);
    }
}

/// The first bytes of a partition of 3 MiB. Its free ranges ascend, and are within it.
pub fn fat(data: &[u8]) {
    let partition = Partition { size: 3 << 20, ..Partition::default() };
    let (disk, _) = file_of(data, partition.size);
    let mut end = 0;
    let _ = fat::find(&disk, &partition, &mut |free| {
        assert!(end <= free.start && free.start <= free.end && free.end <= partition.size);
        end = free.end;
    });
}
