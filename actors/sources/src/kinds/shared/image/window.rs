//! Shows a range of a disk as a plain file, for the tools of file systems. QEMU serves that file through FUSE.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use rustix::mount::UnmountFlags;
use serde_json::{Value, json};
use zoneward_zone::errors::WorkloadError;

use super::Result;
use crate::kinds::shared::tool::{LOOK, Tool, WaitLimits, program};

/// Seconds that unmounting may take.
const CLOSE_S: u64 = 30;

/// A FUSE mount, and the program that serves it. Dropping it ends that program, and QEMU unmounts then.
pub struct FuseWindow {
    pub path: PathBuf,
    server: Tool,
}

impl FuseWindow {
    /// `disk` is a block device in QEMU's terms. `path` is new, and is in a private folder.
    pub fn open(
        disk: Value,
        range: Range<u64>,
        is_writable: bool,
        path: PathBuf,
        timeouts: &WaitLimits,
    ) -> Result<Self> {
        File::options().write(true).create_new(true).mode(0o600).open(&path).map_err(WorkloadError::at(&path))?;
        let node = json!({
            "node-name": "window", "driver": "raw", "file": disk, "read-only": !is_writable,
            "offset": range.start, "size": (range.end - range.start) / 512 * 512,
        });
        let export = json!({
            "type": "fuse", "id": "window", "node-name": "window", "mountpoint": path.to_string_lossy(), "writable": is_writable,
        });
        let mut server = program("qemu-storage-daemon")?;
        Self::mount(server.args(["--blockdev", &node.to_string(), "--export", &export.to_string()]), path, timeouts)
    }

    /// Runs a program that mounts on `path`.
    pub fn mount(server: &mut Command, path: PathBuf, timeouts: &WaitLimits) -> Result<Self> {
        let before = path.metadata()?.dev();
        let server = Tool::run(server, timeouts)?.until(|| path.metadata().is_ok_and(|now| now.dev() != before))?;
        Ok(Self { path, server })
    }

    /// Unmounts, and waits for the program's end. After a signal, `guestmount` would leave its mount and its files
    /// behind.
    pub fn close(&mut self) -> Result<()> {
        unmount(&self.path)?;
        let since = Instant::now();
        while self.server.runs()? && since.elapsed().as_secs() < CLOSE_S {
            std::thread::sleep(LOOK);
        }
        Ok(())
    }
}

pub fn unmount(path: &Path) -> Result<()> {
    if rustix::process::geteuid().is_root() {
        let flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
        return rustix::mount::unmount(path, flags).map_err(|e| WorkloadError::at(path)(e.into()));
    }
    Tool::run(program("fusermount3")?.arg("-uz").arg(path), &WaitLimits::unstoppable(CLOSE_S))?.text().map(drop)
}

/// An NBD export in QEMU's terms.
pub fn served(socket: &Path, export: &str) -> Value {
    json!({"driver": "nbd", "server": {"type": "unix", "path": socket.to_string_lossy()}, "export": export})
}

/// A qcow2 file in QEMU's terms.
pub fn qcow2(file: &Path) -> Value {
    json!({"driver": "qcow2", "file": {"driver": "file", "filename": file.to_string_lossy()}})
}
