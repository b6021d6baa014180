//! Shows a range of a disk as a file that any user can read, in a private folder. A thread of ours serves it through
//! FUSE.
//!
//! A loop device would do the same, but the system probes each new one as root.

use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    BackgroundSession, Config, Errno, FileAttr, FileHandle, FileType, Filesystem, INodeNo, LockOwner, MountOption,
    OpenFlags, ReplyAttr, ReplyData, Request, Session, SessionACL,
};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::dropped;

use super::Result;
use super::window::unmount;

/// Only other processes may touch `path`. A process that is killed while it waits for its own answer never ends.
pub struct Slice {
    pub path: PathBuf,
    _session: BackgroundSession,
}

impl Slice {
    pub fn mount(disk: File, range: Range<u64>, folder: &Path) -> Result<Self> {
        let path = folder.join(format!("{:.8}", SourceId::random().to_string()));
        File::create_new(&path).map_err(WorkloadError::at(&path))?;
        let mut config = Config::default();
        // Not read-only, because `xfs_logprint` opens its disk for writing. No write is answered.
        config.mount_options = vec![MountOption::FSName("zoneward".into())];
        if rustix::process::geteuid().is_root() {
            config.acl = SessionACL::All;
        }
        let session = Session::new(OneFile { disk, range }, &path, &config).and_then(Session::spawn);
        let _session = session.map_err(|e| {
            WorkloadError::Missing(t!(
                "disks are examined without privileges, which requires FUSE and permission to mount: {}",
                e.to_string().trim()
            ))
        })?;
        Ok(Self { path, _session })
    }
}

impl Drop for Slice {
    fn drop(&mut self) {
        dropped("terminate a program", unmount(&self.path));
    }
}

struct OneFile {
    disk: File,
    range: Range<u64>,
}

impl Filesystem for OneFile {
    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let size = self.range.end - self.range.start;
        let attributes = FileAttr {
            ino,
            size,
            blocks: size.div_ceil(512),
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: FileType::RegularFile,
            perm: 0o444,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        };
        reply.attr(&Duration::from_secs(3600), &attributes);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let at = self.range.start.saturating_add(offset);
        let mut bytes = vec![0; self.range.end.saturating_sub(at).min(size.into()) as usize];
        match fsx::read_exact_at(&self.disk, &mut bytes, at) {
            Ok(()) => reply.data(&bytes),
            Err(_) => reply.error(Errno::EIO),
        }
    }
}
