//! A disk: an [`Image`] in memory, mounted through FUSE, with the switches that faults turn.
//!
//! The process that serves a disk never opens a file on it. If it were killed meanwhile, it would wait for itself.

use std::ffi::OsStr;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use fuser::{
    Config, Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    InitFlags, KernelConfig, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData,
    ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyStatfs, ReplyWrite, Request, SecurityContext, Session, SessionACL,
    SetAttr, TimeOrNow, WriteFlags,
};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use super::image::{Image, Inode, ROOT, now};
use super::tripwires::{Milestone, Tripwires};
use crate::util::{lock, pause};
use zoneward_support::dice::Dice;

/// How long the kernel may remember an answer.
const TTL: Duration = Duration::from_secs(1);
/// The size that a disk claims, in blocks of 4 KiB.
const BLOCKS: u64 = 16 << 20;
/// A [`Trap`] lets so much of a sector pass. System data is smaller, and would be replaced before anybody reads it.
pub const TRAP_KIB: usize = 200;

#[derive(Default)]
pub struct State {
    pub image: Image,
    /// Syncs succeed and do nothing.
    pub lies: bool,
    pub is_full: bool,
    pub hangs: bool,
    /// Seconds that a sync takes.
    pub sync_time: f64,
    /// Calls that one of the last three has hit.
    pub hits: u64,
    /// All bytes that were written to it.
    pub written: u64,
    pub trap: Trap,
    /// No sync ends before this.
    pub held_until: Option<Instant>,
    /// The disk's name, and the tripwires that watch it.
    watchers: Option<(String, Arc<Tripwires>)>,
    /// Counts the mounts. An earlier one fails each call.
    mounts: u64,
}

/// Holds up a write in the middle of a sector, so that a fault can come at just that moment.
#[derive(Clone, Copy, Default, PartialEq)]
pub enum Trap {
    #[default]
    Off,
    Set,
    Sprung,
}

pub struct Disk {
    pub name: String,
    pub path: String,
    is_cached: bool,
    state: Arc<Mutex<State>>,
}

impl Disk {
    pub fn new(name: &str, image: Image) -> anyhow::Result<Self> {
        Self::with_cache(name, image, false)
    }

    /// With `is_cached`, the kernel keeps writes until their file is synced or closed, and a power cut loses them there.
    /// Garage's SQLite makes over a hundred writes for one object. On a busy machine, so many calls take seconds.
    pub fn with_cache(name: &str, image: Image, is_cached: bool) -> anyhow::Result<Self> {
        let path = format!("{}/disks/{name}", super::WORK);
        std::fs::create_dir_all(&path)?;
        let disk = Self {
            name: name.into(),
            path,
            is_cached,
            state: Arc::new(Mutex::new(State { image, ..State::default() })),
        };
        disk.mount().context("mounting a disk, which needs /dev/fuse")?;
        Ok(disk)
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Reports the disk's changes to the tripwires, and stops it while one has tripped.
    pub fn watch(&self, tripwires: &Arc<Tripwires>) {
        self.state().watchers = Some((self.name.clone(), tripwires.clone()));
    }

    /// Writes its files, as they are at this instant, into a new folder that is on no such disk.
    pub fn copy_to(&self, top: &Path) -> anyhow::Result<()> {
        std::fs::create_dir(top)?;
        let state = self.state();
        for entry in state.image.walk() {
            let inode = &state.image.inodes[&entry.inode];
            if inode.kind == FileType::Directory {
                std::fs::create_dir(top.join(&entry.path))?;
            } else {
                std::fs::write(top.join(&entry.path), inode.content.read(0, inode.content.len))?;
            }
        }
        Ok(())
    }

    fn mount(&self) -> anyhow::Result<()> {
        let device = File::options().read(true).write(true).open("/dev/fuse")?;
        // The tools of PostgreSQL write into a home as its user.
        let options = std::ffi::CString::new(format!(
            "fd={},rootmode=40000,user_id=0,group_id=0,allow_other",
            device.as_raw_fd()
        ))?;
        mount(&self.name, &self.path, "fuse", MountFlags::NOATIME, options.as_c_str())?;
        let served = Mount { state: self.state.clone(), number: self.state().mounts, is_cached: self.is_cached };
        let session = Session::from_fd(served, device.into(), SessionACL::All, Config::default())?;
        std::thread::spawn(|| session.run());
        Ok(())
    }

    /// Loses what is not synced, and fails each call until [`remount`](Self::remount). Returns the proof.
    pub fn cut(&self, dice: Option<&mut Dice>) -> anyhow::Result<String> {
        let mut state = self.state();
        state.mounts += 1;
        let marker = state.image.add(FileType::RegularFile, 0o600);
        state.image.name(vec![(ROOT, "unsynced".into(), Some(marker))]);
        let (files, names) = state.image.cut(dice);
        ensure!(!state.image.inodes.contains_key(&marker), "a file that was never synced survived on {}", self.name);
        Ok(format!("{} lost its marker, bytes of {files} files and {} changes of names", self.name, names - 1))
    }

    /// Leaves the kernel's cache behind.
    pub fn remount(&self) -> anyhow::Result<()> {
        unmount(&self.path, UnmountFlags::DETACH).context("unmounting a disk")?;
        self.mount()
    }
}

struct Mount {
    state: Arc<Mutex<State>>,
    number: u64,
    is_cached: bool,
}

impl State {
    fn inode(&mut self, number: u64) -> Result<&mut Inode, Errno> {
        self.image.inodes.get_mut(&number).ok_or(Errno::ENOENT)
    }

    fn child(&mut self, folder: INodeNo, name: &OsStr) -> Result<u64, Errno> {
        self.inode(folder.0)?.names.get(name).copied().ok_or(Errno::ENOENT)
    }

    fn attr(&mut self, number: u64) -> Result<FileAttr, Errno> {
        let inode = self.inode(number)?;
        let (size, time) = (inode.content.len as u64, inode.modified);
        Ok(FileAttr {
            ino: INodeNo(number),
            size,
            blocks: size.div_ceil(512),
            atime: time,
            mtime: time,
            ctime: time,
            crtime: time,
            kind: inode.kind,
            perm: inode.mode,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        })
    }

    fn make(&mut self, folder: INodeNo, name: &OsStr, kind: FileType, mode: Mode) -> Result<FileAttr, Errno> {
        let inode = self.image.add(kind, mode.bits());
        self.image.name(vec![(folder.0, name.into(), Some(inode))]);
        if kind == FileType::RegularFile {
            self.pass(Milestone::of_new_file(name));
        }
        self.attr(inode)
    }

    fn pass(&self, milestone: Option<Milestone>) {
        if let Some((name, tripwires)) = &self.watchers
            && let Some(milestone) = milestone
        {
            tripwires.pass(name, milestone);
        }
    }

    fn is_stopped(&self) -> bool {
        let has_tripped = self.watchers.as_ref().is_some_and(|(_, tripwires)| tripwires.stop_disks());
        self.hangs || self.trap == Trap::Sprung || has_tripped
    }

    fn need_empty(&mut self, number: u64) -> Result<(), Errno> {
        if self.inode(number)?.names.is_empty() { Ok(()) } else { Err(Errno::ENOTEMPTY) }
    }

    fn need_room(&mut self) -> Result<(), Errno> {
        self.hits += u64::from(self.is_full);
        if self.is_full { Err(Errno::ENOSPC) } else { Ok(()) }
    }
}

impl Mount {
    fn with<T>(&self, work: impl FnOnce(&mut State) -> Result<T, Errno>) -> Result<T, Errno> {
        let mut state = lock(&self.state);
        state.hits += u64::from(state.hangs);
        while state.mounts == self.number {
            if !state.is_stopped() {
                return work(&mut state);
            }
            drop(state);
            pause(0.01);
            state = lock(&self.state);
        }
        Err(Errno::EIO)
    }

    fn entry(&self, reply: ReplyEntry, work: impl FnOnce(&mut State) -> Result<FileAttr, Errno>) {
        match self.with(work) {
            Ok(attr) => reply.entry(&TTL, &attr, Generation(0)),
            Err(e) => reply.error(e),
        }
    }

    fn empty(&self, reply: ReplyEmpty, work: impl FnOnce(&mut State) -> Result<(), Errno>) {
        match self.with(work) {
            Ok(()) => reply.ok(),
            Err(e) => reply.error(e),
        }
    }
}

impl Filesystem for Mount {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> std::io::Result<()> {
        let wanted = if self.is_cached { InitFlags::FUSE_WRITEBACK_CACHE } else { InitFlags::empty() };
        config.add_capabilities(wanted).map_err(|_| std::io::Error::other("the kernel's FUSE has no cache for writes"))
    }

    fn lookup(&self, _: &Request, folder: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.entry(reply, |s| s.child(folder, name).and_then(|inode| s.attr(inode)));
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.with(|s| s.attr(inode.0)) {
            Ok(attr) => reply.attr(&TTL, &attr),
            Err(e) => reply.error(e),
        }
    }

    fn setattr(
        &self,
        request: &Request,
        number: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let set = self.with(|s| {
            let inode = s.inode(number.0)?;
            inode.mode = changes.mode.map_or(inode.mode, |mode| mode.bits());
            inode.modified = match changes.mtime {
                Some(TimeOrNow::SpecificTime(time)) => time,
                Some(TimeOrNow::Now) => now(),
                None => inode.modified,
            };
            if let Some(size) = changes.size {
                inode.content.resize(size as usize);
            }
            Ok(())
        });
        match set {
            Ok(()) => self.getattr(request, number, None, reply),
            Err(e) => reply.error(e),
        }
    }

    /// The daemon's socket is the only special file.
    fn mknod(
        &self,
        _: &Request,
        folder: INodeNo,
        name: &OsStr,
        _: FileType,
        mode: Mode,
        _: Mode,
        _: u32,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.entry(reply, |s| s.make(folder, name, FileType::Socket, mode));
    }

    fn mkdir(
        &self,
        _: &Request,
        folder: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.entry(reply, |s| s.make(folder, name, FileType::Directory, mode));
    }

    fn create(
        &self,
        _: &Request,
        folder: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        match self.with(|s| s.make(folder, name, FileType::RegularFile, mode)) {
            Ok(attr) => reply.created(&TTL, &attr, Generation(0), FileHandle(0), FopenFlags::empty()),
            Err(e) => reply.error(e),
        }
    }

    fn link(&self, _: &Request, inode: INodeNo, folder: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.entry(reply, |s| {
            s.image.name(vec![(folder.0, name.into(), Some(inode.0))]);
            s.pass(Milestone::of_new_file(name));
            s.attr(inode.0)
        });
    }

    fn unlink(&self, _: &Request, folder: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.empty(reply, |s| {
            s.child(folder, name).and_then(|inode| s.need_empty(inode))?;
            s.image.name(vec![(folder.0, name.into(), None)]);
            s.pass(Milestone::of_deleted_file(name));
            Ok(())
        });
    }

    fn rmdir(&self, request: &Request, folder: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.unlink(request, folder, name, reply);
    }

    fn rename(
        &self,
        _: &Request,
        from: INodeNo,
        old: &OsStr,
        to: INodeNo,
        new: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        self.empty(reply, |s| {
            // The kernel has checked RENAME_NOREPLACE.
            let (moved, mut replaced) = (s.child(from, old)?, s.child(to, new).ok());
            if let Some(gone) = replaced.take_if(|_| !flags.contains(RenameFlags::RENAME_EXCHANGE)) {
                s.need_empty(gone)?;
            }
            s.image.name(vec![(from.0, old.into(), replaced), (to.0, new.into(), Some(moved))]);
            // A server deletes a sector by moving it aside.
            let arrival = Milestone::of_new_file(new).filter(|milestone| *milestone != Milestone::SectorBegun);
            s.pass(Milestone::of_deleted_file(old).or(arrival));
            Ok(())
        });
    }

    fn read(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        at: u64,
        len: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.with(|s| Ok(s.inode(inode.0)?.content.read(at as usize, len as usize))) {
            Ok(bytes) => reply.data(&bytes),
            Err(e) => reply.error(e),
        }
    }

    fn write(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        at: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let written = self.with(|s| {
            s.need_room()?;
            let is_sector =
                |e: &super::image::Entry| e.inode == number.0 && e.path.iter().any(|part| part == "incoming");
            let is_set = s.trap == Trap::Set && bytes.len() > 1 && at as usize + bytes.len() > TRAP_KIB << 10;
            let caught = is_set.then(|| s.image.walk().into_iter().find(is_sector)).flatten();
            let len = if caught.is_some() { bytes.len() / 2 } else { bytes.len() };
            let inode = s.inode(number.0)?;
            inode.content.write(at as usize, &bytes[..len]);
            inode.modified = now();
            s.written += len as u64;
            if let Some(sector) = caught {
                s.trap = Trap::Sprung;
                // A kernel may write back at any time. Otherwise a power cut would leave nothing to resume.
                s.image.sync(sector.inode);
                s.image.sync(sector.folder);
            }
            Ok(len)
        });
        // A sprung trap holds the answer back.
        match self.with(|_| written) {
            Ok(len) => reply.written(len as u32),
            Err(e) => reply.error(e),
        }
    }

    fn fallocate(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        at: u64,
        len: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        self.empty(reply, |s| {
            if !mode.is_empty() {
                return Err(Errno::EOPNOTSUPP);
            }
            s.need_room()?;
            let content = &mut s.inode(inode.0)?.content;
            content.len = content.len.max((at + len) as usize);
            Ok(())
        });
    }

    fn fsync(&self, _: &Request, inode: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        let seconds = lock(&self.state).sync_time;
        let held = lock(&self.state).held_until.map_or(0.0, |end| (end - Instant::now()).as_secs_f64());
        pause(seconds.max(held));
        self.empty(reply, |s| {
            s.hits += u64::from(seconds > 0.0);
            if !s.lies {
                s.image.sync(inode.0);
            }
            Ok(())
        });
    }

    fn fsyncdir(&self, request: &Request, inode: INodeNo, handle: FileHandle, data: bool, reply: ReplyEmpty) {
        self.fsync(request, inode, handle, data, reply);
    }

    fn readdir(&self, _: &Request, folder: INodeNo, _: FileHandle, after: u64, mut reply: ReplyDirectory) {
        // A name's place is its hash, so a listing skips nothing while other names come and go.
        let place = |name: &OsStr| name.as_encoded_bytes().iter().fold(0, |h, b| Dice(h ^ u64::from(*b)).roll()) >> 2;
        let listed = self.with(|s| {
            let mut all: Vec<_> =
                s.inode(folder.0)?.names.iter().map(|(name, n)| (place(name), name.clone(), *n)).collect();
            all.sort();
            for (place, name, inode) in all.into_iter().filter(|entry| entry.0 > after) {
                if reply.add(INodeNo(inode), place, s.inode(inode)?.kind, name) {
                    break;
                }
            }
            Ok(())
        });
        match listed {
            Ok(()) => reply.ok(),
            Err(e) => reply.error(e),
        }
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        // A full disk shows only after a write has failed, as if another program had just taken the room.
        match self.with(|s| Ok(if s.is_full && s.hits > 0 { 0 } else { BLOCKS / 2 })) {
            Ok(free) => reply.statfs(BLOCKS, free, free, BLOCKS, BLOCKS / 2, 4096, 255, 4096),
            Err(e) => reply.error(e),
        }
    }
}
