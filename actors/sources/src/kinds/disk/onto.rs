//! Writes a stored image onto a disk, or into a file. A mistyped destination would destroy another disk's data.
//!
//! So all checks come before the first write. The destination must not be in use, must fit the image in size and sector
//! size, and must be blank unless the user has asked to overwrite it. The partition table is written last, so that a
//! half-written disk does not boot.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::Ordering::Relaxed;

use rustix::fs::{FallocateFlags, OFlags, fallocate};
use zoneward_base::message::Text;
use zoneward_sectors::fsx;
use zoneward_sectors::pack::is_zero;
use zoneward_sectors::restore::RestoreProgress;
use zoneward_sectors::tree::entry::Extent;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::dropped;

use super::free::FreeSpace;
use super::table::PartitionTable;
use super::{FREE, format_of, salvage};
use crate::kinds::shared::image::Result;
use crate::kinds::shared::image::about_disk::DiskAbout;
use crate::kinds::shared::image::device::BlockDevice;
use crate::kinds::shared::image::stored::StoredImages;
use crate::kinds::shared::tool::{Tool, WaitLimits, program, unexpected};

/// The bytes with the partition table.
const HEAD_LEN: u64 = 1 << 20;
/// Extents that are in memory at once.
const BATCH: usize = 32 << 10;
/// Bytes that are zeroed between two checks of the stop flag, and the unit in which a disk does that itself.
const ZEROED_MAX: u64 = 256 << 20;
const BLOCK_LEN: u64 = 4096;

/// Writes the image of this name. A path that does not exist becomes a sparse file. Returns warnings.
pub fn restore(
    stored: &StoredImages,
    name: &str,
    to: &Path,
    may_overwrite: bool,
    progress: &RestoreProgress,
) -> Result<Vec<Text>> {
    if format_of(to) != "raw" {
        return Err(WorkloadError::Unfit(t!(
            "only raw images can be written: restore to a file that ends in .raw, then use qemu-img convert -O {}",
            format_of(to)
        )));
    }
    stored.check_reach(name)?;
    let has_lost = stored.has(salvage::LIST) && stored.extents(salvage::LIST)?.sums().len > 0;
    let mut warnings = Vec::new();
    if has_lost {
        warnings.push(t!(
            "the image contains zeros where the original disk was unreadable: see {}, and check its file systems",
            salvage::LIST
        ));
    }
    // A mistyped device must not become a file in memory.
    if to.symlink_metadata().is_ok() || zoneward_zone::home::real(to).starts_with("/dev") {
        warnings.extend(onto_existing(stored, name, to, may_overwrite, progress)?);
        return Ok(warnings);
    }
    let file = File::options().write(true).create_new(true).mode(0o600).open(to).map_err(WorkloadError::at(to))?;
    let len = stored.extents(name)?.sums().len;
    let written = match file.set_len(len) {
        Ok(()) => Writer { file: &file, path: to, free: None, smaller: None, progress }.all(stored, name),
        Err(e) => Err(WorkloadError::at(to)(e)),
    };
    if let Err(e) = written {
        dropped("remove a test instance or a partly restored file", std::fs::remove_file(to));
        return Err(e);
    }
    Ok(warnings)
}

fn refused(why: Text) -> WorkloadError {
    WorkloadError::Unfit(t!("{why}; nothing was written"))
}

fn onto_existing(
    stored: &StoredImages,
    name: &str,
    to: &Path,
    may_overwrite: bool,
    progress: &RestoreProgress,
) -> Result<Vec<Text>> {
    let shown = to.display();
    let timeouts = &WaitLimits::long(&progress.stop);
    let Some(device) = BlockDevice::open(to, OFlags::RDWR)? else {
        return Err(refused(t!("{shown} is mounted or in use")));
    };
    let image = stored.image(name)?;
    let about = stored.about::<DiskAbout>()?;
    let head = image.read(0, HEAD_LEN).map_err(|e| stored.cause_of(e.into()))?;

    // A GPT begins in the second sector, so its offset gives the sector size.
    let gpt_at = [512, 4096].into_iter().find(|at| has_magic(&head, *at, br"EFI PART"));
    let old = gpt_at.or(stored.sector_len(name)?).unwrap_or(512);
    let has_boot_sector = has_magic(&head, 510, b"\x55\xaa");
    if let Some(new) = device.sector_len()
        && new != old
        && has_boot_sector
    {
        return Err(refused(t!("{shown} has a sector size of {new} bytes, but the backed-up disk needs {old}")));
    }

    let mut smaller = None;
    if device.len < image.len {
        // A signature beside the table, as that of RAID, may need the disk's end.
        let has_only_partitions = about.layout.partitions.iter().all(|partition| partition.number > 0);
        let may_shrink = has_only_partitions && device.len >= 2 * HEAD_LEN;
        let table = if may_shrink { PartitionTable::of(&head, old.into()) } else { None };
        let needed = needed_len(table.as_ref(), &about, image.len);
        if device.len < needed {
            return Err(refused(t!("{shown} has {} bytes, but the backed-up disk needs {needed}", device.len)));
        }
        smaller = table.map(|table| (table, device.len));
    }
    let is_cut = smaller.is_some();
    // On a larger disk, the second GPT must move to the new end. A missing program must fail before the first write.
    let must_move_gpt = gpt_at == Some(device.sector_len().unwrap_or(512)) && device.len > image.len;
    let sfdisk = if must_move_gpt { Some(program("sfdisk")?) } else { None };

    if !may_overwrite && holds_data(&device, timeouts)? {
        return Err(refused(t!("{shown} contains data: to replace it, use --overwrite always")));
    }
    let free = if stored.has(FREE) { stored.bytes(FREE)? } else { Vec::new() };
    let free = FreeSpace::parse(&String::from_utf8_lossy(&free)).ok_or_else(|| unexpected(FREE))?;

    // The first write. Signatures of RAID and ZFS are at a disk's end, which the image may not reach.
    Tool::run(program("wipefs")?.args(["--all", "--force"]).arg(to), timeouts)?.text()?;
    Writer { file: &device.file, path: to, free: Some(free), smaller, progress }.all(stored, name)?;
    let is_disk = !device.is_file();
    drop(device);

    let mut warnings = Vec::new();
    if let Some(sfdisk) = sfdisk
        && let Err(e) = move_second_gpt(sfdisk, to, timeouts)
    {
        warnings.push(t!("the secondary partition table is not at the end of the disk: {e}"));
    }
    if is_disk {
        // Partitions and logical volumes have no table for the kernel to read.
        let _ = program("blockdev").and_then(|mut call| Tool::run(call.arg("--rereadpt").arg(to), timeouts)?.text());
    }
    if is_cut {
        warnings.push(t!("the disk is smaller than the original, so the space after the last partition was skipped"));
    }
    Ok(warnings)
}

fn has_magic(head: &[u8], at: u32, magic: &[u8]) -> bool {
    head.get(at as usize..).is_some_and(|rest| rest.starts_with(magic))
}

/// Bytes of the smallest disk that takes an image. Without a `table` that can be fitted, that is all of the image.
fn needed_len(table: Option<&PartitionTable>, about: &DiskAbout, image_len: u64) -> u64 {
    let Some(table) = table else { return image_len };
    let partitions_end = about.layout.partitions.iter().map(|partition| partition.range().end).max().unwrap_or(0);
    table.needed_len().max(partitions_end).min(image_len)
}

fn move_second_gpt(mut sfdisk: Command, disk: &Path, timeouts: &WaitLimits) -> Result<()> {
    Tool::run(sfdisk.args(["--relocate", "gpt-bak-std"]).arg(disk), timeouts)?.text()?;
    Ok(())
}

/// Whether a disk has a known signature. An encrypted disk may have none, so any byte at the beginning counts too.
fn holds_data(device: &BlockDevice, timeouts: &WaitLimits) -> Result<bool> {
    let mut head = vec![0; HEAD_LEN as usize];
    fsx::read_full_at(&device.file, &mut head, 0).map_err(WorkloadError::at(&device.path))?;
    if !is_zero(&head) {
        return Ok(true);
    }
    let signatures = Tool::run(program("wipefs")?.arg("--no-act").arg(&device.path), timeouts)?.text()?;
    Ok(!signatures.is_empty())
}

struct Writer<'a> {
    file: &'a File,
    path: &'a Path,
    /// The holes that may keep their old bytes. `None` for a new file, which has only zeros.
    free: Option<FreeSpace>,
    /// The image's table, and the length of a disk that is shorter than the image.
    smaller: Option<(PartitionTable, u64)>,
    progress: &'a RestoreProgress,
}

impl Writer<'_> {
    /// Zeroes the head, writes the rest of the image, and then the real head.
    fn all(&self, stored: &StoredImages, name: &str) -> Result<()> {
        let extents = stored.extents(name)?;
        let failed = WorkloadError::at(self.path);
        let mut head = vec![0; HEAD_LEN.min(extents.sums().len) as usize];
        let mut at = 0;
        fsx::write_all_at(self.file, &head, 0).map_err(&failed)?;
        for batch in extents.batches(BATCH) {
            let batch = batch?;
            let mut pieces =
                stored.in_order(batch.iter().copied().filter(|x| matches!(x, Extent::Data { .. })).collect());
            let mut piece = pieces.next().transpose()?;
            let mut used = 0;
            for extent in batch {
                let end = at + extent.len();
                if let Extent::Hole(_) = extent {
                    self.hole(at..end)?;
                    at = end;
                }
                while at < end {
                    let rest = &piece.as_deref().ok_or_else(|| unexpected(name))?[used..];
                    let is_in_head = at < HEAD_LEN;
                    let until = if is_in_head { end.min(HEAD_LEN) } else { end };
                    let len = rest.len().min((until - at) as usize);
                    if is_in_head {
                        head[at as usize..][..len].copy_from_slice(&rest[..len]);
                    } else {
                        let inside = self.end().saturating_sub(at).min(len as u64) as usize;
                        fsx::write_all_at(self.file, &rest[..inside], at).map_err(&failed)?;
                    }
                    self.advance(len as u64)?;
                    at += len as u64;
                    used += len;
                    if len == rest.len() {
                        piece = pieces.next().transpose()?;
                        used = 0;
                    }
                }
            }
        }
        if let Some((table, len)) = &self.smaller {
            let (at, tail) = table.fit(&mut head, *len);
            fsx::write_all_at(self.file, &tail, at).map_err(&failed)?;
        }
        self.file.sync_all().map_err(&failed)?;
        fsx::write_all_at(self.file, &head, 0).map_err(&failed)?;
        self.file.sync_all().map_err(failed)
    }

    fn end(&self) -> u64 {
        match &self.smaller {
            Some((_, disk_len)) => *disk_len,
            None => u64::MAX,
        }
    }

    fn advance(&self, len: u64) -> Result<()> {
        self.progress.bytes.fetch_add(len, Relaxed);
        if self.progress.stop.load(Relaxed) { Err(WorkloadError::Stopped) } else { Ok(()) }
    }

    fn hole(&self, Range { start: mut at, end }: Range<u64>) -> Result<()> {
        while at < end {
            let (is_free, until) = match &self.free {
                Some(free) => free.run_at(at),
                None => (true, end),
            };
            let until = until.min(end).min((at + 1).next_multiple_of(ZEROED_MAX));
            if !is_free && at < self.end() {
                self.zero(at..until.min(self.end())).map_err(WorkloadError::at(self.path))?;
            }
            self.advance(until - at)?;
            at = until;
        }
        Ok(())
    }

    fn zero(&self, Range { start, end }: Range<u64>) -> io::Result<()> {
        static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
        let write = |from: u64, to: u64| {
            let some = |at: u64| fsx::write_all_at(self.file, &ZEROS[..ZEROS.len().min((to - at) as usize)], at);
            (from..to).step_by(ZEROS.len()).try_for_each(some)
        };
        let first = start.next_multiple_of(BLOCK_LEN);
        let last = end - end % BLOCK_LEN;
        // A device accepts this only if the range reads as zeros afterwards.
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        if first < last && fallocate(self.file, flags, first, last - first).is_ok() {
            return write(start, first).and_then(|()| write(last, end));
        }
        write(start, end)
    }
}
