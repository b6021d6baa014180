//! A block device or an image file of this machine, opened only if nothing else uses it. An image of a disk in use
//! would be torn, and a restore onto one would destroy live data.
//!
//! An exclusive open keeps mounts out. It does not notice QEMU or loop devices, so those are looked for, also under the
//! other names of the same bytes.

use std::fs::{self, File, Metadata};
use std::io::{self, Seek};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, OFlags, SeekFrom, fadvise, major, minor, seek};
use rustix::io::Errno;
use serde_json::Value;
use zoneward_sectors::fsx;
use zoneward_sectors::pack::DiskBlocks;
use zoneward_sectors::page_cache::DropBehind;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::dropped;

use super::Result;
use super::nbd::{self, NbdClient};
use super::unreadable::unreadable;
use crate::kinds::shared::on_behalf;
use crate::kinds::shared::tool::{Tool, WaitLimits, program, unexpected};

/// QEMU locks the first of these bytes in each image that it reads, and the second in each that it writes.
const QEMU_READS: u64 = 100;
const QEMU_WRITES: u64 = 101;

pub struct BlockDevice {
    pub path: PathBuf,
    pub file: File,
    pub len: u64,
    opened: Metadata,
    server: Option<Tool>,
    /// The other files that hold a part of the disk.
    parts: Vec<BlockDevice>,
}

impl BlockDevice {
    /// `None` if it is in use. A block device cannot be mounted while it is open here.
    pub fn open(path: &Path, access: OFlags) -> Result<Option<Self>> {
        let failed = WorkloadError::at(path);
        let kind = path.metadata().map_err(&failed)?.file_type();
        if !kind.is_file() && !kind.is_block_device() {
            return Err(WorkloadError::Unfit(t!("{} is neither a disk nor an image file", path.display())));
        }
        let Some(mut file) = exclusive(path, access).map_err(&failed)? else { return Ok(None) };
        rustix::fs::fcntl_setfl(&file, OFlags::empty()).map_err(|e| failed(e.into()))?;
        let len = file.seek(io::SeekFrom::End(0)).map_err(&failed)?;
        let opened = file.metadata().map_err(&failed)?;
        let device = Self { path: path.to_owned(), file, len, opened, server: None, parts: Vec::new() };
        // A reader is disturbed only by writers, and a writer by readers too.
        let will_write = access != OFlags::RDONLY;
        if device.has_users(will_write) {
            return Ok(None);
        }
        Ok(Some(device))
    }

    /// Looks for the users that an exclusive open does not keep out: QEMU, and file systems on loop devices.
    pub fn has_users(&self, with_readers: bool) -> bool {
        let others = Vec::from_iter(self.other_names().iter().flat_map(File::open));
        let all = || others.iter().chain([&self.file]);
        let ids = Vec::from_iter(all().flat_map(File::metadata).map(|m| (m.dev(), m.ino())));
        let is_own = |path: &Path| path.metadata().is_ok_and(|m| ids.contains(&(m.dev(), m.ino())));
        let is_busy = |block: PathBuf| {
            let Some(backing) = backing_file(&block) else { return false };
            let loop_device = node_of(&block);
            let is_other_view = is_own(&backing) && !is_own(&loop_device);
            is_other_view && !matches!(exclusive(&loop_device, OFlags::RDONLY), Ok(Some(_)))
        };
        let lock_byte = if with_readers { QEMU_READS } else { QEMU_WRITES };
        all().any(|file| is_locked_at(file, lock_byte)) || entries("/sys/block".as_ref()).any(is_busy)
    }

    /// Other paths to the same bytes: a disk's partitions, a partition's disk, and the file of a loop device.
    fn other_names(&self) -> Vec<PathBuf> {
        if self.is_file() {
            return Vec::new();
        }
        let Ok(own) = in_sys(&self.opened).canonicalize() else { return Vec::new() };
        let is_partition = |block: &PathBuf| block.join("partition").exists();
        let disk = if is_partition(&own) { own.parent() } else { None };
        let partitions = entries(&own).filter(is_partition).map(|block| node_of(&block));
        partitions.chain(disk.map(node_of)).chain(backing_file(disk.unwrap_or(&own))).collect()
    }

    pub fn is_file(&self) -> bool {
        self.opened.is_file()
    }

    /// Bytes of a logical sector. A file has none.
    pub fn sector_len(&self) -> Option<u32> {
        if self.is_file() {
            return None;
        }
        rustix::fs::ioctl_blksszget(&self.file).ok()
    }

    /// The extents, data files and bases that an image names, from the top down. A base on a network has a name that is
    /// no file.
    fn other_files(&self, format: &str, timeouts: &WaitLimits) -> Result<Vec<PathBuf>> {
        let mut info = program("qemu-img")?;
        info.args(["info", "--backing-chain", "--output=json", "-f", format, "--"]).arg(&self.path);
        let chain: Vec<Value> =
            serde_json::from_slice(&Tool::run(&mut info, timeouts)?.bytes()?).map_err(|_| unexpected("qemu-img"))?;
        let mut names = Vec::new();
        for image in &chain {
            let own = &image["format-specific"]["data"];
            names.extend([&image["filename"], &own["data-file"]]);
            names.extend(own["extents"].as_array().into_iter().flatten().map(|extent| &extent["filename"]));
        }
        let mut seen = std::collections::BTreeSet::from([self.path.clone()]);
        Ok(names
            .into_iter()
            .filter_map(Value::as_str)
            .map(PathBuf::from)
            .filter(|path| seen.insert(path.clone()))
            .collect())
    }

    /// This file and its parts, as far as users own them.
    fn of_users(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.parts).filter(|file| on_behalf::is_of_user(file.opened.uid()))
    }

    /// Fails if the server has opened a file that was not checked. A user may have changed the image meanwhile.
    fn check_server(&self, pid_file: &Path) -> Result<()> {
        let identity = |m: &Metadata| (m.dev(), m.ino());
        let mut known = Vec::from_iter(self.parts.iter().map(|part| identity(&part.opened)));
        known.extend([identity(&self.opened), identity(&pid_file.metadata()?)]);
        let pid = fs::read_to_string(pid_file)?;
        for open in fs::read_dir(format!("/proc/{}/fd", pid.trim()))? {
            let is_other =
                |m: Metadata| (m.is_file() || m.file_type().is_block_device()) && !known.contains(&identity(&m));
            if open?.path().metadata().is_ok_and(is_other) {
                return Err(WorkloadError::Failed(t!("{} was used while it was being read", self.path.display())));
            }
        }
        Ok(())
    }

    /// The length and the content of the disk. QEMU reads any format but `raw`, and serves it on `socket`.
    pub fn blocks(&mut self, format: &str, socket: &Path, timeouts: &WaitLimits) -> Result<(u64, Box<dyn DiskBlocks>)> {
        if format == "raw" {
            return Ok((
                self.len,
                Box::new(Raw { file: self.file.try_clone()?, data: 0..0, behind: DropBehind::default() }),
            ));
        }
        for path in self.other_files(format, timeouts)? {
            self.of_users().try_for_each(|file| on_behalf::require(&file.path, file.opened.uid(), &path, timeouts))?;
            if !path.exists() {
                continue;
            }
            let in_use = || WorkloadError::Failed(t!("{} is mounted or in use", path.display()));
            let mut part = Self::open(&path, OFlags::RDONLY)?.ok_or_else(in_use)?;
            // Many machines may share a base on a block device, which only one program can open exclusively.
            part.file = on_behalf::open(&path, OFlags::RDONLY).map_err(WorkloadError::at(&path))?;
            self.parts.push(part);
        }
        self.server = Some(nbd::export(&self.path, &["--read-only", "--format", format], socket, timeouts)?);
        let client = NbdClient::connect(socket, "", None, timeouts)?;
        if self.of_users().next().is_some() {
            self.check_server(&socket.with_extension("pid"))?;
        }
        Ok((client.len, Box::new(client)))
    }

    /// Fails if something has used or changed the disk since it was opened.
    pub fn check(&mut self) -> Result<()> {
        let now = self.file.metadata()?;
        let facts = |m: &Metadata| (m.len(), m.mtime(), m.mtime_nsec());
        if self.has_users(false) || (self.is_file() && facts(&now) != facts(&self.opened)) {
            return Err(WorkloadError::Failed(t!("{} was used while it was being read", self.path.display())));
        }
        self.parts.iter_mut().try_for_each(Self::check)
    }
}

/// Looks in the kernel's list. The `fcntl_getlk` of rustix cannot return a lock that belongs to no process.
fn is_locked_at(file: &File, byte: u64) -> bool {
    // On btrfs, that list has another device number than `stat`. A lock of our own shows the file's name there.
    // If another program's lock refuses ours, that program uses the file.
    let is_taken = matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock));
    let own = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).unwrap_or_default();
    dropped("release a lock", file.unlock());
    let name = own.lines().find(|line| line.starts_with("lock:")).and_then(|line| line.split_whitespace().nth_back(2));
    let covers = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        [_, "OFDLCK" | "POSIX", .., locked, first, last] => {
            Some(locked) == name && (first.parse().unwrap_or(0)..=last.parse().unwrap_or(u64::MAX)).contains(&byte)
        }
        _ => false,
    };
    is_taken || fs::read_to_string("/proc/locks").unwrap_or_default().lines().any(covers)
}

/// The kernel's folder for a block device.
fn in_sys(device: &Metadata) -> PathBuf {
    format!("/sys/dev/block/{}:{}", major(device.rdev()), minor(device.rdev())).into()
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn node_of(block: &Path) -> PathBuf {
    Path::new("/dev").join(block.file_name().unwrap_or_default())
}

fn backing_file(block: &Path) -> Option<PathBuf> {
    Some(fs::read_to_string(block.join("loop/backing_file")).ok()?.trim_end_matches('\n').into())
}

fn exclusive(path: &Path, access: OFlags) -> io::Result<Option<File>> {
    match on_behalf::open(path, access | OFlags::EXCL) {
        Err(e) if matches!(Errno::from_io_error(&e), Some(Errno::BUSY | Errno::TXTBSY)) => Ok(None),
        opened => opened.map(Some),
    }
}

pub fn is_logical_volume(path: &Path) -> bool {
    let id = |m: Metadata| fs::read(in_sys(&m).join("dm/uuid"));
    path.metadata().and_then(id).is_ok_and(|id| id.starts_with(b"LVM-"))
}

struct Raw {
    file: File,
    /// The last run of data that was found. Looking for its end again would take long.
    data: std::ops::Range<u64>,
    behind: DropBehind,
}

impl DiskBlocks for Raw {
    fn read_at(&mut self, buf: &mut [u8], at: u64) -> io::Result<()> {
        self.behind.read(&self.file, at, buf.len(), || fsx::read_exact_at(&self.file, buf, at)).map_err(|e| {
            // Linux reads ahead in large pages, and one bad sector fails all of such a page. From now on it reads small
            // ones.
            for advice in [Advice::Random, Advice::DontNeed] {
                dropped("read a disk in small pages", fadvise(&self.file, 0, None, advice));
            }
            unreadable(at, e)
        })
    }

    fn run_at(&mut self, at: u64) -> io::Result<(bool, u64)> {
        if !self.data.contains(&at) {
            self.data = match seek(&self.file, SeekFrom::Data(at)) {
                Ok(start) if start > at => return Ok((false, start)),
                Ok(_) => at..seek(&self.file, SeekFrom::Hole(at))?,
                Err(Errno::NXIO) if self.file.metadata()?.is_file() => return Ok((false, u64::MAX)),
                // Block devices, and some file systems, know no holes.
                Err(_) => at..u64::MAX,
            };
        }
        Ok((true, self.data.end))
    }
}
