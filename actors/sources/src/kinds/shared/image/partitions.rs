//! Finds the partitions of a disk and their file systems, with the tools of util-linux.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use serde::{Deserialize, Serialize};
use zoneward_zone::errors::WorkloadError;

use super::Result;
use crate::kinds::shared::sandbox::Sandbox;
use crate::kinds::shared::tool::{Tool, WaitLimits, unexpected};

/// `blkid` exits with 2 if it finds nothing, and with 8 if several signatures compete.
const NOTHING_KNOWN: &str = "2|8";
/// Linux takes no more. Each costs a run of `blkid`.
pub(super) const PARTITIONS_MAX: usize = 256;
/// The types of partitions that only hold others.
const EXTENDED: [&str; 3] = ["0x5", "0xf", "0x85"];

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Partition {
    /// 0 for a disk without a table.
    pub number: u32,
    pub start: u64,
    pub size: u64,
    /// The type that `blkid` names, such as `ext4`. It is empty if none is known.
    pub content: String,
    pub uuid: String,
}

impl Partition {
    pub fn range(&self) -> Range<u64> {
        self.start..self.start + self.size
    }

    pub fn is_ext(&self) -> bool {
        matches!(&*self.content, "ext2" | "ext3" | "ext4")
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionLayout {
    /// `gpt` or `dos`, or empty.
    pub table: String,
    /// A disk that has a signature of its own beside its table also has partition 0.
    pub partitions: Vec<Partition>,
}

impl PartitionLayout {
    /// `sandbox` shows all of `disk`.
    pub fn of(
        disk: &Path,
        sandbox: &Sandbox,
        len: u64,
        sector_len: Option<u32>,
        timeouts: &WaitLimits,
    ) -> Result<Self> {
        let probe = |number, start: u64, size: u64| -> Result<(Partition, String)> {
            let mut call = sandbox.call("blkid", NOTHING_KNOWN)?;
            call.args(["-p", "-o", "export", "-O", &start.to_string(), "-S", &size.to_string()]).arg(sandbox.disk());
            let text = Tool::start("blkid", &mut call, timeouts)?.close_input().text()?;
            let facts: BTreeMap<_, _> = text.lines().filter_map(|line| line.split_once('=')).collect();
            let [content, uuid, table] =
                ["TYPE", "UUID", "PTTYPE"].map(|key| facts.get(key).copied().unwrap_or("").to_owned());
            Ok((Partition { number, start, size, content, uuid }, table))
        };
        let (whole, mut table) = probe(0, 0, len)?;
        let mut partitions = Vec::new();
        if !table.is_empty() {
            // A file has no sector size, but a GPT begins in the second sector.
            let mut magic = [0; 8];
            zoneward_sectors::fsx::read_full_at(&std::fs::File::open(disk)?, &mut magic, 4096)?;
            let has_large_sectors = table == "PMBR" && magic == *br"EFI PART";
            let sector_len = sector_len.or(has_large_sectors.then_some(4096));
            if has_large_sectors {
                table = "gpt".into();
            }
            let mut list = sandbox.call("partx", "")?;
            list.args(["--noheadings", "--raw", "--output=NR,START,SECTORS,TYPE"]);
            list.args(sector_len.map(|len| format!("--sector-size={len}"))).arg("-").arg(sandbox.disk());
            let lines = Tool::start("partx", &mut list, timeouts)?.close_input().text()?;
            if lines.lines().count() > PARTITIONS_MAX {
                return Err(WorkloadError::Unfit(t!(
                    "the disk's partition table has more than {PARTITIONS_MAX} partitions"
                )));
            }
            for line in lines.lines() {
                let numbers: Vec<u64> = line.split(' ').map_while(|field| field.parse().ok()).collect();
                let [number, start, size, ..] = numbers[..] else { return Err(unexpected("partx")) };
                let start = start.saturating_mul(512);
                let size = size.saturating_mul(512);
                if start < len && size > 0 && !EXTENDED.iter().any(|kind| line.ends_with(kind)) {
                    partitions.push(probe(number as u32, start, size.min(len - start))?.0);
                }
            }
        }
        if partitions.is_empty() || !whole.content.is_empty() {
            partitions.insert(0, whole);
        }
        Ok(Self { table, partitions })
    }

    /// Whether no other partition claims bytes of this one.
    pub fn is_apart(&self, one: &Partition) -> bool {
        self.partitions.iter().filter(|other| other.start < one.range().end && one.start < other.range().end).count()
            == 1
    }
}
