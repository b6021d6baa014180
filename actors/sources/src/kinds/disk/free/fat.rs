//! The free clusters of FAT16 and FAT32. A FAT12 is small, and is read whole.

use std::fs::File;

use zoneward_sectors::fsx;

use super::{FreeRangeSink, Partition, Result, field, require_clean};

/// With fewer clusters, some systems take the entries for those of FAT12.
const FAT16_CLUSTERS_MIN: u64 = 4087;
/// Entries that are read at once.
const BATCH: u64 = 64 << 10;

pub(in crate::kinds::disk) fn find(disk: &File, partition: &Partition, take: FreeRangeSink<'_>) -> Result<()> {
    let boot = |at: u64, len| field(disk, partition.start + at, len);
    let short_or = |short, long| boot(short, 2).and_then(|n| if n == 0 { boot(long, 4) } else { Ok(n) });
    let sector = boot(11, 2)?.max(1);
    let tables = boot(16, 1)?;
    let is_wide = boot(22, 2)? == 0;
    let cluster = boot(13, 1)? * sector;
    let first_table = boot(14, 2)? * sector;
    let table_len = short_or(22, 36)? * sector;
    let len = short_or(19, 32)? * sector;
    let data = first_table + tables * table_len + (boot(17, 2)? * 32).next_multiple_of(sector);
    let clusters = len.saturating_sub(data).checked_div(cluster).unwrap_or(0);
    if clusters < FAT16_CLUSTERS_MIN {
        return Ok(());
    }
    // Linux marks a mounted volume in the boot sector, and Windows in the table's second entry.
    let (width, state, clean_bit) = if is_wide { (4, 65, 27) } else { (2, 37, 15) };
    let is_unmounted = boot(state, 1)? & 1 == 0 && (boot(first_table + width, width as usize)? >> clean_bit) & 1 == 1;
    require_clean(is_unmounted && tables > 0 && (clusters + 2) * width <= table_len && len <= partition.size)?;
    let mut free_from = data;
    for first in (0..clusters).step_by(BATCH as usize) {
        // A cluster is free only if each copy of the table says so.
        let mut merged = vec![0; (BATCH.min(clusters - first) * width) as usize];
        let mut copy = merged.clone();
        for table in 0..tables {
            fsx::read_exact_at(
                disk,
                &mut copy,
                partition.start + first_table + table * table_len + (first + 2) * width,
            )?;
            for (all, one) in merged.iter_mut().zip(&copy) {
                *all |= one;
            }
        }
        for (used, _) in (first..).zip(merged.chunks(width as usize)).filter(|(_, entry)| entry.iter().any(|b| *b != 0))
        {
            take(free_from..data + used * cluster);
            free_from = data + (used + 1) * cluster;
        }
    }
    take(free_from..data + clusters * cluster);
    Ok(())
}
