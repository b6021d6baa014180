//! Fits the partition table at the beginning of an image to a smaller disk.

use crc_fast::{CrcAlgorithm, checksum};

/// The four entries of a master boot record, and the type of the one that protects a GPT.
const ENTRIES: std::ops::Range<usize> = 446..510;
const PROTECTIVE: u8 = 0xee;
/// Offsets in the GPT header.
const HEADER_LEN: usize = 12;
const HEADER_SUM: usize = 16;
const OWN_SECTOR: usize = 24;
const OTHER_SECTOR: usize = 32;
const LAST_USABLE: usize = 48;
const ENTRIES_SECTOR: usize = 72;
const ENTRY_COUNT: usize = 80;
const ENTRY_LEN: usize = 84;
const ENTRIES_SUM: usize = 88;

fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<u64> {
    Some(bytes.get(at..at + N)?.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

fn sum(bytes: &[u8]) -> u64 {
    checksum(CrcAlgorithm::Crc32IsoHdlc, bytes)
}

/// A header with some numbers changed, and its new checksum.
fn changed(header: &[u8], numbers: &[(usize, u64)]) -> Vec<u8> {
    let mut header = header.to_vec();
    for (at, number) in numbers {
        header[*at..at + 8].copy_from_slice(&number.to_le_bytes());
    }
    header[HEADER_SUM..HEADER_SUM + 4].fill(0);
    let sum = sum(&header) as u32;
    header[HEADER_SUM..HEADER_SUM + 4].copy_from_slice(&sum.to_le_bytes());
    header
}

pub(super) struct PartitionTable {
    sector_len: u64,
    /// The sector after the last partition.
    end: u64,
    /// The header and the entries of a GPT.
    gpt: Option<(Vec<u8>, Vec<u8>)>,
}

impl PartitionTable {
    /// `None` unless the first bytes of an image have a sound table with partitions.
    pub fn of(head: &[u8], sector_len: u64) -> Option<Self> {
        if head.get(510..512)? != b"\x55\xaa" {
            return None;
        }
        // Linux also takes a partition of type 0.
        let used = Vec::from_iter(head[ENTRIES].chunks(16).filter(|entry| entry[4] != 0 || entry[12..] != [0; 4]));
        if used.iter().all(|entry| entry[4] != PROTECTIVE) {
            // The first sector of a file system has the same signature, and code or text here.
            let end = |entry: &&[u8]| {
                let start = number::<4>(entry, 8).filter(|start| *start > 0 && entry[0] & 0x7f == 0)?;
                Some(start + number::<4>(entry, 12)?)
            };
            let end = used.iter().map(end).collect::<Option<Vec<_>>>()?.into_iter().max()?;
            return Some(Self { sector_len, end, gpt: None });
        }
        let sector = head.get(sector_len as usize..2 * sector_len as usize).filter(|s| s.starts_with(br"EFI PART"))?;
        let header = sector.get(..number::<4>(sector, HEADER_LEN).filter(|len| *len >= 92)? as usize)?;
        let entry_len = number::<4>(header, ENTRY_LEN).filter(|len| *len >= 128)?;
        // Entries in the first two sectors would change with the header.
        let start = number::<8>(header, ENTRIES_SECTOR).filter(|sector| *sector >= 2)?.checked_mul(sector_len)?;
        let entries = head.get(start as usize..)?.get(..(number::<4>(header, ENTRY_COUNT)? * entry_len) as usize)?;
        if changed(header, &[]) != header || number::<4>(header, ENTRIES_SUM)? != sum(entries) {
            return None;
        }
        let used = entries.chunks(entry_len as usize).filter(|entry| entry[..16] != [0; 16]);
        let end = used.filter_map(|entry| number::<8>(entry, 40)).max()?.checked_add(1)?;
        Some(Self { sector_len, end, gpt: Some((header.to_vec(), entries.to_vec())) })
    }

    /// The sectors that the second GPT takes at a disk's end.
    fn tail(&self) -> u64 {
        self.gpt.as_ref().map_or(0, |(_, entries)| 1 + (entries.len() as u64).div_ceil(self.sector_len))
    }

    pub fn needed_len(&self) -> u64 {
        self.end.saturating_add(self.tail()).saturating_mul(self.sector_len)
    }

    /// Changes the first bytes of the image for a disk of at least [`Self::needed_len`]. Returns the bytes that belong
    /// at its end, and their offset.
    pub fn fit(&self, head: &mut [u8], disk_len: u64) -> (u64, Vec<u8>) {
        let sectors = disk_len / self.sector_len;
        let start = sectors - self.tail();
        let Some((header, entries)) = &self.gpt else { return (0, Vec::new()) };
        let first = changed(header, &[(OTHER_SECTOR, sectors - 1), (LAST_USABLE, start - 1)]);
        let second = changed(&first, &[(OWN_SECTOR, sectors - 1), (OTHER_SECTOR, 1), (ENTRIES_SECTOR, start)]);
        head[self.sector_len as usize..][..first.len()].copy_from_slice(&first);
        let most = u32::try_from(sectors - 1).unwrap_or(u32::MAX);
        for entry in head[ENTRIES].chunks_mut(16).filter(|entry| entry[4] == PROTECTIVE) {
            let len = number::<4>(entry, 12).map_or(most, |len| most.min(len as u32));
            entry[12..].copy_from_slice(&len.to_le_bytes());
        }
        let mut tail = vec![0; (self.tail() * self.sector_len) as usize];
        let last = tail.len() - self.sector_len as usize;
        tail[..entries.len()].copy_from_slice(entries);
        tail[last..][..second.len()].copy_from_slice(&second);
        (start * self.sector_len, tail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_of_type_0_needs_its_space_too() {
        let mut head = [0; 512];
        head[510..].copy_from_slice(b"\x55\xaa");
        for (entry, (kind, start)) in head[ENTRIES].chunks_mut(16).zip([(0x83, 100u32), (0, 200)]) {
            entry[4] = kind;
            entry[8..].copy_from_slice(&[start.to_le_bytes(), 100u32.to_le_bytes()].concat());
        }
        assert_eq!(PartitionTable::of(&head, 512).unwrap().needed_len(), 300 * 512);
    }
}
