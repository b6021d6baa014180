//! Finds the free space of file systems.
//!
//! Only a clean file system is trusted: an unapplied journal may own blocks that look free.

mod btrfs;
pub(super) mod fat;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;
use std::path::Path;

use zoneward_sectors::fsx;
use zoneward_sectors::pack::DiskBlocks;
use zoneward_zone::errors::WorkloadError;

use crate::kinds::shared::image::Result;
use crate::kinds::shared::image::partitions::Partition;
use crate::kinds::shared::sandbox::Sandbox;
use crate::kinds::shared::tool::{Tool, WaitLimits, unexpected};

/// Bytes at each end of a partition that are always read. Boot loaders and spare headers are there.
const EDGE_LEN: u64 = 1 << 20;
/// A shorter range costs more in the catalog and in seeks than it saves, bytes.
const LEN_MIN: u64 = 32 << 10;
/// When there are so many ranges, the shorter half counts as used.
const RANGES_MAX: usize = 512 << 10;
/// Bytes of a line that a program prints. One may list each second block of a group of ext4.
const LINE_LEN_MAX: u64 = 16 << 20;

/// Takes a free range, which counts from the partition's start. It may be empty.
type FreeRangeSink<'a> = &'a mut dyn FnMut(Range<u64>);

#[derive(Clone, Copy)]
pub struct ExaminedDisk<'a> {
    pub path: &'a Path,
    /// It shows the whole disk.
    pub sandbox: &'a Sandbox,
    /// A private one, for the sandboxes of partitions.
    pub folder: &'a Path,
    pub timeouts: &'a WaitLimits,
}

impl ExaminedDisk<'_> {
    /// Has `examine` run programs that see one partition as a disk of its own.
    fn alone(self, partition: &Partition, examine: impl FnOnce(&Sandbox) -> Result<()>) -> Result<()> {
        match partition.number {
            0 => examine(self.sandbox),
            _ => examine(&Sandbox::of_range(self.path, partition.range(), self.folder)?),
        }
    }
}

/// Ascending ranges of a disk.
#[derive(Debug, Default)]
pub struct FreeSpace(Vec<Range<u64>>);

impl FreeSpace {
    /// Adds the free space of a partition, if its file system is a known one. A failure adds nothing.
    pub fn add(&mut self, disk: ExaminedDisk<'_>, partition: &Partition) -> Result<()> {
        let mut found = Self::default();
        let mut take = |range: Range<u64>| {
            let start = range.start.max(EDGE_LEN);
            let end = range.end.min(partition.size.saturating_sub(EDGE_LEN));
            if end.saturating_sub(start) >= LEN_MIN {
                found.push(partition.start + start..partition.start + end);
            }
        };
        match &*partition.content {
            _ if partition.is_ext() => of_ext(disk, partition, &mut take)?,
            "vfat" => fat::find(&File::open(disk.path)?, partition, &mut take)?,
            "btrfs" => disk.alone(partition, |sandbox| {
                btrfs::find(sandbox, &File::open(disk.path)?, partition.start, disk.timeouts, &mut take)
            })?,
            "xfs" | "ntfs" => {
                disk.alone(partition, |sandbox| by_partclone(sandbox, &partition.content, disk.timeouts, &mut take))?
            }
            _ => {}
        }
        for range in found.0 {
            self.push(range);
        }
        self.0.sort_unstable_by_key(|range| range.start);
        Ok(())
    }

    fn push(&mut self, range: Range<u64>) {
        if self.0.len() >= RANGES_MAX {
            self.0.select_nth_unstable_by_key(RANGES_MAX / 2, |range| std::cmp::Reverse(range.end - range.start));
            self.0.truncate(RANGES_MAX / 2);
        }
        match self.0.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => self.0.push(range),
        }
    }

    /// Whether an offset is free, and where that changes.
    pub fn run_at(&self, at: u64) -> (bool, u64) {
        match self.0.get(self.0.partition_point(|range| range.end <= at)) {
            Some(range) if range.start <= at => (true, range.end),
            next => (false, next.map_or(u64::MAX, |range| range.start)),
        }
    }

    pub fn text(&self) -> String {
        self.0.iter().map(|range| format!("{} {}\n", range.start, range.end - range.start)).collect()
    }

    pub fn parse(text: &str) -> Option<Self> {
        let range = |line: &str| {
            let (start, len) = line.split_once(' ')?;
            let start: u64 = start.parse().ok()?;
            Some(start..start.checked_add(len.parse().ok()?)?)
        };
        let all: Vec<_> = text.lines().map(range).collect::<Option<_>>()?;
        all.is_sorted_by(|a, b| a.end <= b.start).then_some(Self(all))
    }
}

/// A disk without its free space.
pub struct UsedBlocks {
    pub blocks: Box<dyn DiskBlocks>,
    pub free: FreeSpace,
}

impl DiskBlocks for UsedBlocks {
    fn read_at(&mut self, buf: &mut [u8], at: u64) -> io::Result<()> {
        self.blocks.read_at(buf, at)
    }

    fn run_at(&mut self, at: u64) -> io::Result<(bool, u64)> {
        match self.free.run_at(at) {
            (true, end) => Ok((false, end)),
            (false, limit) => self.blocks.run_at(at).map(|(is_data, end)| (is_data, end.min(limit))),
        }
    }
}

fn require_clean(is_clean: bool) -> Result<()> {
    if !is_clean {
        return Err(WorkloadError::Failed(t!("its file system was not unmounted cleanly, or has errors")));
    }
    Ok(())
}

fn field(disk: &File, at: u64, len: usize) -> io::Result<u64> {
    let mut bytes = [0; 8];
    fsx::read_exact_at(disk, &mut bytes[..len], at).map(|()| u64::from_le_bytes(bytes))
}

fn of_ext(disk: ExaminedDisk<'_>, partition: &Partition, take: FreeRangeSink<'_>) -> Result<()> {
    let mut name = disk.sandbox.disk().to_owned();
    name.push(format!("?offset={}", partition.start));
    let mut block_len = 0u64;
    let mut is_clean = false;
    let number = |text: &str| text.parse::<u64>().map_err(|_| unexpected("dumpe2fs"));
    let dump = Tool::start("dumpe2fs", disk.sandbox.call("dumpe2fs", "")?.arg(name), disk.timeouts)?;
    for line in lines(dump.close_input()) {
        match line?.split_once(':').map(|(key, value)| (key, value.trim())) {
            Some((r"Filesystem features", all)) => require_clean(!all.contains("needs_recovery"))?,
            Some((r"Filesystem state", state)) => is_clean = state == "clean",
            Some((r"Journal start", block)) => require_clean(block == "0")?,
            Some((r"Block size", len)) => block_len = number(len)?,
            Some((r"  Free blocks", list)) => {
                for blocks in list.split_terminator(", ") {
                    let (first, last) = blocks.split_once('-').unwrap_or((blocks, blocks));
                    take(
                        number(first)?.saturating_mul(block_len)
                            ..number(last)?.saturating_add(1).saturating_mul(block_len),
                    );
                }
            }
            _ => {}
        }
    }
    require_clean(is_clean)
}

/// Not for FAT and btrfs: `partclone` takes used clusters of FAT12 for free, and the second copies of btrfs.
fn by_partclone(sandbox: &Sandbox, content: &str, timeouts: &WaitLimits, take: FreeRangeSink<'_>) -> Result<()> {
    let name = format!("partclone.{content}");
    let mut map = sandbox.call(&name, "")?;
    require_clean(match content {
        "xfs" => head(sandbox.run("xfs_logprint", &["-t"], timeouts)?)?.windows(7).any(|word| word == b"<CLEAN>"),
        _ => is_clean_ntfs(sandbox, timeouts)?,
    })?;
    map.args(["--domain", "--quiet", "--logfile=/dev/null", "--overwrite=/proc/self/fd/1", "--source"])
        .arg(sandbox.disk());
    let number =
        |text: &str| u64::from_str_radix(text.trim_start_matches("0x"), 16).map_err(|_| unexpected("partclone"));
    for line in lines(Tool::start(&name, &mut map, timeouts)?.close_input()) {
        if let [start, len, "?"] = line?.split_whitespace().collect::<Vec<_>>()[..] {
            take(number(start)?..number(start)?.saturating_add(number(len)?));
        }
    }
    Ok(())
}

/// The lines of a program's output. One that has no end is an error.
fn lines(tool: Tool) -> impl Iterator<Item = Result<String>> {
    let mut output = BufReader::new(tool);
    let mut next = move || -> Result<Option<String>> {
        let mut line = Vec::new();
        match (&mut output).take(LINE_LEN_MAX).read_until(b'\n', &mut line)? as u64 {
            0 => Ok(None),
            LINE_LEN_MAX => Err(io::Error::from(io::ErrorKind::FileTooLarge).into()),
            _ => Ok(Some(String::from_utf8_lossy(&line).trim_end_matches('\n').to_owned())),
        }
    };
    std::iter::from_fn(move || next().transpose())
}

fn head(tool: Tool) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    tool.take(8192).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Whether the log is empty or closed, and Windows is not hibernated.
fn is_clean_ntfs(sandbox: &Sandbox, timeouts: &WaitLimits) -> Result<bool> {
    let read = |name: &str| {
        let mut call = sandbox.call("ntfscat", "")?;
        head(Tool::start("ntfscat", call.arg(sandbox.disk()).arg(name), timeouts)?.close_input())
    };
    let log = read("$LogFile")?;
    // Most volumes have no such file.
    let memory = read("hiberfil.sys").unwrap_or_default();
    let sleeps = memory.get(..4).is_some_and(|magic| magic.eq_ignore_ascii_case(b"hibr"));
    Ok(!sleeps && log.len() == 8192 && log.chunks(4096).all(is_closed_ntfs_log))
}

/// Checks a restart page. Windows leaves one of version 2 after a crash, and for its fast startup.
fn is_closed_ntfs_log(page: &[u8]) -> bool {
    let word = |at: usize| Some(usize::from(u16::from_le_bytes(*page.get(at..)?.first_chunk()?)));
    let is_closed = || {
        let area = word(24)?;
        let version = word(28)?;
        let clients = word(area + 12)?;
        let flags = word(area + 14)?;
        Some(page.starts_with(b"RSTR") && version == 1 && (clients == 0xffff || flags & 2 != 0))
    };
    page.iter().all(|byte| *byte == 0xff) || is_closed() == Some(true)
}
