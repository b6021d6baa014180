//! A qcow2 file over a stored image. It takes all writes, and reads the rest from the backup.

use std::fs::File;
use std::io::{Cursor, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::dropped;

use super::Result;
use super::server::NbdServer;
use super::stored::StoredImage;
use crate::kinds::shared::tool::{Tool, WaitLimits, program, unexpected};

/// How long a guest's read waits for an unreachable target.
pub const GUEST_WAIT: Duration = Duration::from_secs(120);
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_');
/// Bytes of a qcow2 cluster, of the shortest hole that is worth a mark, and of the longest mark.
const CLUSTER_LEN: u64 = 64 << 10;
const HOLE_LEN_MIN: u64 = 16 << 20;
const MARK_LEN_MAX: u64 = 1 << 30;

pub struct ImageOverlay {
    pub path: PathBuf,
    pub image: Arc<StoredImage>,
    server: NbdServer,
}

impl ImageOverlay {
    /// Serves the image on a socket beside `path`. The file itself is not touched.
    pub fn serve(image: Arc<StoredImage>, path: PathBuf, wait: Duration) -> Result<Self> {
        Ok(Self { server: NbdServer::start(image.clone(), &path.with_extension("base"), wait)?, path, image })
    }

    pub fn socket(&self) -> &Path {
        &self.server.socket
    }

    fn url(&self) -> String {
        format!(
            "nbd+unix:///{}?socket={}",
            self.server.export,
            percent_encode(self.socket().as_os_str().as_bytes(), ESCAPED)
        )
    }

    fn exists(&self) -> WorkloadError {
        WorkloadError::Exists(self.path.display().to_string())
    }

    pub fn create(&self, timeouts: &WaitLimits) -> Result<()> {
        let mut create = program("qemu-img")?;
        create.args(["create", "-q", "-f", "qcow2", "-u", "-F", "raw", "-b", &self.url()]);
        create.arg(&self.path).arg(self.image.len.to_string());
        File::options().write(true).create_new(true).mode(0o600).open(&self.path).map_err(|e| match e.kind() {
            ErrorKind::AlreadyExists => self.exists(),
            _ => WorkloadError::at(&self.path)(e),
        })?;
        let made = Tool::run(&mut create, timeouts).and_then(Tool::text);
        made.map(drop).inspect_err(|_| {
            dropped("remove a test instance or a partly restored file", std::fs::remove_file(&self.path))
        })
    }

    /// Whether the existing file still reads from the backup. Fails if it has any other backing file.
    pub fn needs_backup(&self, timeouts: &WaitLimits) -> Result<bool> {
        let mut info = program("qemu-img")?;
        info.args(["info", "-U", "-f", "qcow2", "--output=json"]).arg(&self.path);
        let info: serde_json::Value =
            serde_json::from_slice(&Tool::run(&mut info, timeouts)?.bytes()?).map_err(|_| unexpected("qemu-img"))?;
        match info["backing-filename"].as_str() {
            Some(url) if url != self.url() => Err(self.exists()),
            url => Ok(url.is_some()),
        }
    }

    /// Marks the image's long holes as zeros in a new file, so that filling it does not read them.
    pub fn mark_holes(&self, timeouts: &WaitLimits) -> Result<()> {
        let mut script = String::new();
        for hole in self.image.holes(HOLE_LEN_MIN)? {
            let start = hole.start.next_multiple_of(CLUSTER_LEN);
            let end = hole.end - hole.end % CLUSTER_LEN;
            for at in (start..end).step_by(MARK_LEN_MAX as usize) {
                script += &format!(r"write -q -z {at} {}{}", MARK_LEN_MAX.min(end - at), '\n');
            }
        }
        let mut write = program("qemu-io")?;
        write.args(["-f", "qcow2", "-t", "writeback"]).arg(&self.path);
        Tool::start("qemu-io", &mut write, timeouts)?.feed(Cursor::new(script)).map(drop)
    }

    /// Copies the rest of the image into a file that no machine has open.
    pub fn fill(&self, timeouts: &WaitLimits) -> Result<()> {
        let mut rebase = program("qemu-img")?;
        rebase.args(["rebase", "-f", "qcow2", "-t", "writeback", "-b", ""]).arg(&self.path);
        Tool::run(&mut rebase, &WaitLimits::long(&timeouts.stop))?.text().map(drop)
    }
}
