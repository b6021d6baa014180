//! The free space of a btrfs on one disk: all outside its chunks, and the gaps between its extents in each copy of a
//! chunk.
//!
//! Both lists must add up to the superblock's sums, so a part of a tree that was not printed frees nothing.

use std::fs::File;
use std::ops::Range;

use zoneward_zone::errors::WorkloadError;

use super::{FreeRangeSink, Result, field, lines, require_clean};
use crate::kinds::shared::sandbox::Sandbox;
use crate::kinds::shared::tool::{WaitLimits, unexpected};

/// The superblock and its spares. They are no extents.
const SUPERBLOCKS: [u64; 3] = [64 << 10, 64 << 20, 256 << 30];
const SUPERBLOCK_LEN: u64 = 4096;
/// Offsets in a superblock.
const LOG_ROOT: u64 = 0x60;
const EXTENTS_LEN: u64 = 0x78;
const DEVICES: u64 = 0x88;
const NODE_LEN: u64 = 0x94;
const FEATURES: u64 = 0xbc;
const DEVICE_LEN: u64 = 0xd1;
const STRIPES_LEN: u64 = 0xd9;
/// The features that leave an extent where its chunk says.
const KNOWN_FEATURES: u64 = 0x1_0fff;
/// Most have 1 GiB.
const CHUNKS_MAX: usize = 1 << 20;

struct Chunk {
    addresses: Range<u64>,
    /// Where each copy begins on the disk.
    stripes: Vec<u64>,
}

/// The file system begins at `offset` of `disk`. `sandbox` shows it alone.
pub(super) fn find(
    sandbox: &Sandbox,
    disk: &File,
    offset: u64,
    timeouts: &WaitLimits,
    take: FreeRangeSink<'_>,
) -> Result<()> {
    let number = |at: u64| field(disk, offset + SUPERBLOCKS[0] + at, if at == NODE_LEN { 4 } else { 8 });
    if number(DEVICES)? != 1 || number(FEATURES)? & !KNOWN_FEATURES != 0 {
        return Err(WorkloadError::Failed(t!("its file system spans several disks, or has unknown features")));
    }
    require_clean(number(LOG_ROOT)? == 0)?;
    let mut free = |Range { mut start, end }| {
        for spare in SUPERBLOCKS {
            take(start..spare.min(end));
            start = start.max(spare + SUPERBLOCK_LEN);
        }
        take(start..end);
    };
    let chunks = chunks(sandbox, timeouts)?;
    let mut stripes = Vec::from_iter(
        chunks.iter().flat_map(|c| c.stripes.iter().map(|at| (*at, c.addresses.end - c.addresses.start))),
    );
    stripes.sort_unstable();
    let mut end = 0;
    let mut sum = 0u64;
    for (at, len) in stripes.into_iter().chain([(number(DEVICE_LEN)?, 0)]) {
        require_clean(at >= end)?;
        free(end..at);
        (end, sum) = (at.saturating_add(len), sum.saturating_add(len));
    }
    require_clean(sum == number(STRIPES_LEN)?)?;

    let mut gap = |gap: Range<u64>| {
        let later = &chunks[chunks.partition_point(|c| c.addresses.end <= gap.start)..];
        for Chunk { addresses, stripes } in later.iter().take_while(|c| c.addresses.start < gap.end) {
            let from = gap.start.saturating_sub(addresses.start);
            let to = gap.end.min(addresses.end) - addresses.start;
            for at in stripes {
                free(at.saturating_add(from)..at.saturating_add(to));
            }
        }
    };
    let node_len = number(NODE_LEN)?;
    let mut end = 0;
    let mut sum = 0u64;
    each_line(sandbox, "extent", timeouts, |words| {
        if let ["item", _, "key", at, kind @ ("EXTENT_ITEM" | "METADATA_ITEM"), len, ..] = *words {
            let at = at.parse::<u64>().ok().filter(|at| *at >= end)?;
            let len = if kind == "EXTENT_ITEM" { len.parse().ok()? } else { node_len };
            gap(end..at);
            (end, sum) = (at.checked_add(len)?, sum.checked_add(len)?);
        }
        Some(())
    })?;
    gap(end..u64::MAX);
    require_clean(sum == number(EXTENTS_LEN)?)
}

fn chunks(sandbox: &Sandbox, timeouts: &WaitLimits) -> Result<Vec<Chunk>> {
    let mut all = Vec::<Chunk>::new();
    let mut start = 0u64;
    each_line(sandbox, "chunk", timeouts, |words| {
        // One disk has at most two copies of a chunk.
        if all.len() > CHUNKS_MAX || all.last().is_some_and(|last| last.stripes.len() > 2) {
            return None;
        }
        match *words {
            ["item", _, "key", _, "CHUNK_ITEM", at, ..] => start = at.parse().ok()?,
            ["length", len, ..] => {
                all.push(Chunk { addresses: start..start.checked_add(len.parse().ok()?)?, stripes: Vec::new() })
            }
            ["stripe", _, "devid", _, "offset", at] => all.last_mut()?.stripes.push(at.parse().ok()?),
            _ => {}
        }
        Some(())
    })?;
    require_clean(all.is_sorted_by(|a, b| a.addresses.end <= b.addresses.start)).map(|()| all)
}

fn each_line(
    sandbox: &Sandbox,
    tree: &str,
    timeouts: &WaitLimits,
    mut take: impl FnMut(&[&str]) -> Option<()>,
) -> Result<()> {
    let dump = sandbox.run("btrfs", &["inspect-internal", "dump-tree", "--noscan", "--tree", tree], timeouts)?;
    lines(dump).try_for_each(|line| {
        take(&Vec::from_iter(line?.split([' ', '\t', '(', ')']).filter(|word| !word.is_empty())))
            .ok_or_else(|| unexpected("btrfs"))
    })
}
