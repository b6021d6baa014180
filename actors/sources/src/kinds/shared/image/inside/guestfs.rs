//! Reads a file system that libguestfs shows as a folder. A small machine of its own parses the guest's bytes.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use rustix::fs::{Mode, OFlags, ResolveFlags};
use zoneward_sectors::kernel::open_resolving;
use zoneward_sectors::tree::entry::{Meta, Stamp};
use zoneward_zone::errors::WorkloadError;

use super::{FileSystem, ImageEntryHandle, NAMES_MAX, Result, meta_of, too_many_names};
use crate::kinds::shared::image::partitions::PARTITIONS_MAX;
use crate::kinds::shared::image::window::FuseWindow;
use crate::kinds::shared::tool::{Tool, WaitLimits, program};

pub struct Guestfs(FuseWindow);

fn libguestfs(name: &str, file: &Path) -> Result<Command> {
    let mut call = program(name)?;
    // Through libvirt, its QEMU would run as a user who cannot reach the file.
    call.env("LIBGUESTFS_BACKEND", "direct").args(["--ro", "--no-sync", "--format=raw", "--add"]).arg(file);
    // Its own overlay takes blocks of the guest, and must go with the private folder.
    call.envs(file.parent().map(|folder| ("LIBGUESTFS_TMPDIR", folder)));
    Ok(call)
}

pub fn logical_volumes(file: &Path, timeouts: &WaitLimits) -> Result<Vec<String>> {
    let all = Tool::run(libguestfs("guestfish", file)?.args(["run", ":", "lvs"]), timeouts)?.text()?;
    // Each costs a start of that machine.
    if all.lines().count() > PARTITIONS_MAX {
        return Err(WorkloadError::Unfit(t!("the partition has more than {PARTITIONS_MAX} logical volumes")));
    }
    Ok(all.lines().map(str::to_owned).collect())
}

impl Guestfs {
    pub fn open(file: &Path, volume: Option<&str>, timeouts: &WaitLimits) -> Result<Self> {
        let mut server = libguestfs("guestmount", file)?;
        // Inside libguestfs, the file is the first disk.
        server.args(["--no-fork", "--mount", volume.unwrap_or("/dev/sda")]);
        let folder = file.with_extension("files");
        std::fs::create_dir(&folder)?;
        FuseWindow::mount(server.arg(&folder), folder.clone(), timeouts).map(Self)
    }
}

impl Drop for Guestfs {
    fn drop(&mut self) {
        zoneward_zone::util::log::dropped("terminate a program", self.0.close());
    }
}

impl FileSystem for Guestfs {
    fn names(&mut self, dir: &ImageEntryHandle) -> Result<Vec<(Vec<u8>, ImageEntryHandle)>> {
        let child = |entry: std::fs::DirEntry| {
            (entry.file_name().into_vec(), ImageEntryHandle { inode: 0, path: dir.path.join(entry.file_name()) })
        };
        let entries = self.0.path.join(&dir.path).read_dir()?.take(NAMES_MAX + 1);
        let all: Vec<_> = entries.map(|entry| entry.map(child)).collect::<io::Result<_>>()?;
        if all.len() > NAMES_MAX { Err(too_many_names()) } else { Ok(all) }
    }

    fn describe(&mut self, entry: &ImageEntryHandle) -> Result<Option<(Meta, Vec<u8>)>> {
        let path = self.0.path.join(&entry.path);
        let m = path.symlink_metadata()?;
        let link = m.is_symlink().then(|| path.read_link()).transpose()?.unwrap_or_default();
        // Its `ntfs-3g` shows a link with this text for a file that Windows has compacted or deduplicated, or keeps in
        // a cloud.
        if link.as_os_str().as_encoded_bytes().starts_with(b"unsupported reparse ") {
            return Err(WorkloadError::Unfit(t!("only Windows can read it: use zoneward start to access the disk")));
        }
        let mtime = Stamp { secs: m.mtime(), nanos: m.mtime_nsec() as u32 };
        Ok(meta_of(m.mode(), (m.uid(), m.gid()), m.len(), mtime, m.ino())
            .map(|meta| (meta, link.into_os_string().into_vec())))
    }

    fn read(&mut self, file: &ImageEntryHandle, len: u64, to: &mut dyn Write) -> Result<()> {
        // No link of the guest may lead to a file of the host.
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
        let within = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        let opened = open_resolving(
            File::open(&self.0.path)?,
            file.path.as_os_str().as_encoded_bytes(),
            flags,
            Mode::empty(),
            within,
        )
        .map_err(io::Error::from)?;
        match io::copy(&mut io::BufReader::with_capacity(1 << 20, File::from(opened).take(len)), to)? == len {
            true => Ok(()),
            false => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
        }
    }
}
