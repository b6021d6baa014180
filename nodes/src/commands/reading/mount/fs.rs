//! Answers the kernel's FUSE requests. The receiving thread answers for the virtual folders. Other threads read
//! catalogs and content, so that a slow target blocks no other request.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use fuser::{
    AccessFlags, CopyFileRangeFlags, Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags,
    Generation, INodeNo, InitFlags, KernelConfig, LockOwner, Mode, OpenAccMode, OpenFlags, Owner, RenameFlags,
    ReplyAttr, ReplyCopyFileRange, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry,
    ReplyLseek, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr, Request, SecurityContext, SetAttr, Whence, WriteFlags,
    XattrFlags,
};
use parking_lot::Mutex;
use zoneward_backup::repack::readers::ReaderLock;
use zoneward_base::message::Text;
use zoneward_restore::mount::{MountAttributes, MountEntry, MountFault, MountView};
use zoneward_sectors::tree::entry::{EntryKind, Stamp};

/// How long the kernel may cache an answer. Nothing in a mount ever changes.
const FOR_LONG: Duration = Duration::from_secs(24 * 3600);
/// Threads that read content, and as many that read catalogs.
const THREADS: usize = 8;
/// An error is printed at most once in this time.
const TOLD_ONCE: Duration = Duration::from_secs(60);
/// Most errors that are remembered as printed.
const REPORTED_MAX: usize = 1000;
/// The block size for `statfs`.
const BLOCK: u64 = 4096;

type Job = Box<dyn FnOnce() + Send>;

/// Threads that take jobs in order. They end when the pool is dropped and its jobs are done.
struct Pool(Mutex<Sender<Job>>);

impl Pool {
    fn new(name: &str) -> io::Result<Self> {
        let (sender, jobs) = channel::<Job>();
        let jobs: Arc<Mutex<Receiver<Job>>> = Arc::new(Mutex::new(jobs));
        for i in 0..THREADS {
            let jobs = jobs.clone();
            let work = move || {
                loop {
                    let job = jobs.lock().recv();
                    match job {
                        Ok(job) => job(),
                        Err(_) => return,
                    }
                }
            };
            std::thread::Builder::new().name(format!("{name}-{i}")).spawn(work)?;
        }
        Ok(Self(Mutex::new(sender)))
    }

    /// Queues a job. The kernel limits its open requests, so the queue is bounded too.
    fn run(&self, job: Job) {
        // Jobs are only refused when all threads are gone; a reply that is dropped answers EIO.
        let _ = self.0.lock().send(job);
    }
}

/// Prints the reason for an error number to standard error, each reason once a minute.
#[derive(Default)]
pub struct ErrorPrinter(Mutex<HashMap<Text, Instant>>);

impl ErrorPrinter {
    pub fn tell(&self, text: &Text) {
        let mut reported = self.0.lock();
        if reported.get(text).is_some_and(|t| t.elapsed() < TOLD_ONCE) {
            return;
        }
        if reported.len() >= REPORTED_MAX {
            reported.clear();
        }
        reported.insert(text.to_owned(), Instant::now());
        drop(reported);
        crate::output::tell(t!("error: {}", zoneward_ops::text::escape::on_one_line(text)));
    }
}

pub struct Fs {
    view: Arc<MountView>,
    teller: Arc<ErrorPrinter>,
    names: Pool,
    content: Pool,
    /// Bytes that the newest checkpoint holds.
    bytes: u64,
    /// Other users may look. The kernel then checks modes and ACLs.
    others: bool,
    open: Mutex<OpenFiles>,
}

/// While a file is open, as the disk of a running machine is, no prune deletes its content.
#[derive(Default)]
struct OpenFiles {
    count: u64,
    reader: Option<ReaderLock>,
}

impl Fs {
    pub fn new(view: Arc<MountView>, teller: Arc<ErrorPrinter>, bytes: u64, others: bool) -> io::Result<Self> {
        let open = Mutex::default();
        Ok(Self { view, teller, names: Pool::new("names")?, content: Pool::new("content")?, bytes, others, open })
    }

    /// Runs a job on this thread, or in the pool if it must wait for a catalog.
    fn names(&self, ino: INodeNo, name: Option<&OsStr>, job: impl FnOnce(&MountView, &ErrorPrinter) + Send + 'static) {
        if self.view.is_quick(ino.0, name.map(OsStr::as_bytes)) {
            return job(&self.view, &self.teller);
        }
        let view = self.view.clone();
        let teller = self.teller.clone();
        self.names.run(Box::new(move || job(&view, &teller)));
    }
}

fn errno(t: &MountFault, teller: &ErrorPrinter) -> Errno {
    match t {
        MountFault::Missing => Errno::ENOENT,
        MountFault::NotDir => Errno::ENOTDIR,
        MountFault::Unreadable(why) => {
            teller.tell(why);
            Errno::EIO
        }
    }
}

fn moment(s: Stamp) -> SystemTime {
    let far = Duration::from_secs(s.secs.unsigned_abs());
    let whole = if s.secs < 0 { UNIX_EPOCH.checked_sub(far) } else { UNIX_EPOCH.checked_add(far) };
    whole.and_then(|t| t.checked_add(Duration::from_nanos(u64::from(s.nanos)))).unwrap_or(UNIX_EPOCH)
}

fn kind(k: EntryKind) -> FileType {
    match k {
        EntryKind::File | EntryKind::HardLink => FileType::RegularFile,
        EntryKind::Dir => FileType::Directory,
        EntryKind::Symlink => FileType::Symlink,
        EntryKind::Fifo => FileType::NamedPipe,
        EntryKind::CharDevice => FileType::CharDevice,
        EntryKind::BlockDevice => FileType::BlockDevice,
    }
}

fn attr(n: &MountAttributes) -> FileAttr {
    let (major, minor) = n.rdev;
    FileAttr {
        ino: INodeNo(n.ino),
        size: n.size,
        blocks: n.stored.div_ceil(512),
        // The access time is not stored.
        atime: moment(n.mtime),
        mtime: moment(n.mtime),
        ctime: moment(n.ctime),
        crtime: UNIX_EPOCH,
        kind: kind(n.kind),
        perm: (n.mode & 0o7777) as u16,
        nlink: n.nlink,
        uid: n.uid,
        gid: n.gid,
        // As the kernel packs device numbers into 32 bits.
        rdev: (minor & 0xff) | (major << 8) | ((minor & !0xff) << 12),
        blksize: BLOCK as u32,
        flags: 0,
    }
}

/// How long the kernel caches an answer. Incomplete answers and failed reads are not cached.
fn keep(sure: bool) -> Duration {
    if sure { FOR_LONG } else { Duration::ZERO }
}

/// Entries that come first in each directory: `.` and `..`.
const DOTS: u64 = 2;

/// Lists a directory: `put` answers true when it takes no more, as the kernel's buffers do.
fn list(
    view: &MountView,
    ino: u64,
    offset: u64,
    put: &mut dyn FnMut(u64, &MountEntry) -> bool,
) -> Result<(), MountFault> {
    let here = view.node(ino)?;
    for (i, dot) in [&b"."[..], b".."].into_iter().enumerate().skip(offset as usize) {
        if put(i as u64 + 1, &MountEntry { name: dot.to_vec(), node: here, sure: false }) {
            return Ok(());
        }
    }
    view.list(ino, offset.saturating_sub(DOTS), &mut |n, name| !put(n + DOTS + 1, name))
}

/// Answers a caller who has space for `size` bytes. A size of 0 asks for the length.
fn sized(reply: ReplyXattr, size: u32, data: &[u8]) {
    match size {
        0 => reply.size(data.len() as u32),
        n if data.len() <= n as usize => reply.data(data),
        _ => reply.error(Errno::ERANGE),
    }
}

impl Filesystem for Fs {
    fn init(&mut self, _req: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let wanted = [
            InitFlags::FUSE_DO_READDIRPLUS,
            InitFlags::FUSE_READDIRPLUS_AUTO,
            InitFlags::FUSE_PARALLEL_DIROPS,
            InitFlags::FUSE_CACHE_SYMLINKS,
        ];
        for flag in wanted {
            // An older kernel asks more often; the answers are the same.
            let _ = config.add_capabilities(flag);
        }
        if self.others && config.add_capabilities(InitFlags::FUSE_POSIX_ACL).is_err() {
            return Err(io::Error::other(t!("this kernel does not check ACLs, so other users cannot be given access")));
        }
        Ok(())
    }

    fn lookup(&self, _req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let owned = name.as_bytes().to_vec();
        self.names(parent, Some(name), move |view, teller| match view.lookup(parent.0, &owned) {
            Ok(node) => reply.entry(&FOR_LONG, &attr(&node), Generation(0)),
            Err(e) => reply.error(errno(&e, teller)),
        });
    }

    fn getattr(&self, _req: &Request, ino: INodeNo, _fh: Option<FileHandle>, reply: ReplyAttr) {
        self.names(ino, None, move |view, teller| match view.node(ino.0) {
            Ok(node) => reply.attr(&FOR_LONG, &attr(&node)),
            Err(e) => reply.error(errno(&e, teller)),
        });
    }

    fn readlink(&self, _req: &Request, ino: INodeNo, reply: ReplyData) {
        self.names(ino, None, move |view, teller| match view.link(ino.0) {
            Ok(to) => reply.data(&to),
            Err(e) => reply.error(errno(&e, teller)),
        });
    }

    fn open(&self, _req: &Request, _ino: INodeNo, flags: OpenFlags, _kill_suid_gid: bool, reply: ReplyOpen) {
        if !matches!(flags.acc_mode(), OpenAccMode::O_RDONLY) {
            return reply.error(Errno::EROFS);
        }
        let mut open = self.open.lock();
        open.count += 1;
        if open.reader.is_none() {
            open.reader = ReaderLock::in_home(self.view.home());
        }
        reply.opened(FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE | FopenFlags::FOPEN_NOFLUSH);
    }

    fn release(
        &self,
        _req: &Request,
        _ino: INodeNo,
        _fh: FileHandle,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        let mut open = self.open.lock();
        open.count = open.count.saturating_sub(1);
        if open.count == 0 {
            open.reader = None;
        }
        reply.ok();
    }

    fn read(
        &self,
        _req: &Request,
        ino: INodeNo,
        _fh: FileHandle,
        offset: u64,
        size: u32,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let view = self.view.clone();
        let teller = self.teller.clone();
        self.content.run(Box::new(move || match view.read(ino.0, offset, u64::from(size)) {
            Ok(data) => reply.data(&data),
            Err(e) => reply.error(errno(&e, &teller)),
        }));
    }

    fn lseek(&self, _req: &Request, ino: INodeNo, _fh: FileHandle, offset: u64, whence: Whence, reply: ReplyLseek) {
        self.names(ino, None, move |view, teller| match view.seek(ino.0, offset, whence == Whence::Data) {
            Ok(Some(at)) => reply.offset(at),
            Ok(None) => reply.error(Errno::ENXIO),
            Err(e) => reply.error(errno(&e, teller)),
        });
    }

    fn opendir(&self, _req: &Request, _ino: INodeNo, _flags: OpenFlags, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE | FopenFlags::FOPEN_CACHE_DIR);
    }

    fn readdir(&self, _req: &Request, ino: INodeNo, _fh: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        self.names(ino, None, move |view, teller| {
            let mut put = |next: u64, n: &MountEntry| {
                reply.add(INodeNo(n.node.ino), next, kind(n.node.kind), OsStr::from_bytes(&n.name))
            };
            match list(view, ino.0, offset, &mut put) {
                Ok(()) => reply.ok(),
                Err(e) => reply.error(errno(&e, teller)),
            }
        });
    }

    fn readdirplus(&self, _req: &Request, ino: INodeNo, _fh: FileHandle, offset: u64, mut reply: ReplyDirectoryPlus) {
        self.names(ino, None, move |view, teller| {
            let mut put = |next: u64, n: &MountEntry| {
                let name = OsStr::from_bytes(&n.name);
                reply.add(next, name, &keep(n.sure), &attr(&n.node), Generation(0))
            };
            match list(view, ino.0, offset, &mut put) {
                Ok(()) => reply.ok(),
                Err(e) => reply.error(errno(&e, teller)),
            }
        });
    }

    fn statfs(&self, _req: &Request, _ino: INodeNo, reply: ReplyStatfs) {
        reply.statfs(self.bytes.div_ceil(BLOCK), 0, 0, 0, 0, BLOCK as u32, 255, BLOCK as u32);
    }

    fn getxattr(&self, _req: &Request, ino: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        let name = name.as_bytes().to_vec();
        self.names(ino, None, move |view, teller| match view.xattrs(ino.0) {
            Ok(all) => match all.iter().find(|(n, _)| *n == name) {
                Some((_, value)) => sized(reply, size, value),
                None => reply.error(Errno::NO_XATTR),
            },
            Err(e) => reply.error(errno(&e, teller)),
        });
    }

    fn listxattr(&self, _req: &Request, ino: INodeNo, size: u32, reply: ReplyXattr) {
        self.names(ino, None, move |view, teller| match view.xattrs(ino.0) {
            Ok(all) => {
                let names: Vec<u8> = all.into_iter().flat_map(|(n, _)| n.into_iter().chain([0])).collect();
                sized(reply, size, &names);
            }
            Err(e) => reply.error(errno(&e, teller)),
        });
    }

    fn access(&self, _req: &Request, _ino: INodeNo, mask: AccessFlags, reply: ReplyEmpty) {
        if mask.contains(AccessFlags::W_OK) { reply.error(Errno::EROFS) } else { reply.ok() }
    }

    fn flush(&self, _req: &Request, _ino: INodeNo, _fh: FileHandle, _lock: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _req: &Request, _ino: INodeNo, _fh: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsyncdir(&self, _req: &Request, _ino: INodeNo, _fh: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        reply.ok();
    }

    // The kernel refuses all that follows by itself, as the mount is read-only, unless somebody mounts it again.

    fn setattr(&self, _: &Request, _: INodeNo, _: SetAttr, _: Option<FileHandle>, _: bool, reply: ReplyAttr) {
        reply.error(Errno::EROFS);
    }

    fn mknod(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: FileType,
        _: Mode,
        _: Mode,
        _: u32,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        reply.error(Errno::EROFS);
    }

    fn mkdir(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        reply.error(Errno::EROFS);
    }

    fn unlink(&self, _req: &Request, _parent: INodeNo, _name: &OsStr, reply: ReplyEmpty) {
        reply.error(Errno::EROFS);
    }

    fn rmdir(&self, _req: &Request, _parent: INodeNo, _name: &OsStr, reply: ReplyEmpty) {
        reply.error(Errno::EROFS);
    }

    fn symlink(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: &Path,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        reply.error(Errno::EROFS);
    }

    fn rename(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: INodeNo,
        _: &OsStr,
        _: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        reply.error(Errno::EROFS);
    }

    fn link(&self, _req: &Request, _ino: INodeNo, _newparent: INodeNo, _newname: &OsStr, reply: ReplyEntry) {
        reply.error(Errno::EROFS);
    }

    fn create(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        reply.error(Errno::EROFS);
    }

    fn write(
        &self,
        _req: &Request,
        _ino: INodeNo,
        _fh: FileHandle,
        _offset: u64,
        _data: &[u8],
        _write_flags: WriteFlags,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        reply.error(Errno::EROFS);
    }

    fn fallocate(&self, _: &Request, _: INodeNo, _: FileHandle, _: u64, _: u64, _: FallocateFlags, reply: ReplyEmpty) {
        reply.error(Errno::EROFS);
    }

    fn copy_file_range(
        &self,
        _req: &Request,
        _ino_in: INodeNo,
        _fh_in: FileHandle,
        _offset_in: u64,
        _ino_out: INodeNo,
        _fh_out: FileHandle,
        _offset_out: u64,
        _len: u64,
        _flags: CopyFileRangeFlags,
        reply: ReplyCopyFileRange,
    ) {
        reply.error(Errno::EROFS);
    }

    fn setxattr(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: &[u8],
        _: XattrFlags,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        reply.error(Errno::EROFS);
    }

    fn removexattr(&self, _req: &Request, _ino: INodeNo, _name: &OsStr, reply: ReplyEmpty) {
        reply.error(Errno::EROFS);
    }
}
