//! Brings a command's standard input to the packer, which may run in the daemon.
//!
//! The command listens on a socket in the state directory, and serves one packer. Each block begins with its length,
//! and an empty block marks the end. So the packer can tell a killed command from the end of its input.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use zoneward_sectors::fsx;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::home::files;
use zoneward_zone::util::log::dropped;

use crate::kinds::shared::tool::{LOOK, WaitLimits};

const SOCKET: &str = "socket";
const BLOCK_LEN: usize = 256 << 10;

fn folder_of(home: &Path, source: SourceId) -> PathBuf {
    files::INPUTS.path(home).join(source.to_string())
}

/// A socket's path has at most 107 bytes. Going through the open folder keeps it short.
fn socket_in(folder: &File) -> PathBuf {
    format!("/proc/self/fd/{}/{SOCKET}", folder.as_raw_fd()).into()
}

/// An input that waits for its packer. No other command can offer one for the source meanwhile.
#[derive(Debug)]
pub struct InputOffer {
    folder: File,
}

impl InputOffer {
    pub fn new(
        home: &Path,
        source: SourceId,
        input: impl Read + Send + 'static,
        stop: Arc<AtomicBool>,
    ) -> Result<Self, WorkloadError> {
        let dir = folder_of(home, source);
        let folder =
            fsx::create_dir_all(&dir, 0o700).and_then(|()| File::open(&dir)).map_err(WorkloadError::at(&dir))?;
        folder
            .try_lock()
            .map_err(|_| WorkloadError::Failed(t!("another command is already backing up this stream")))?;
        let socket = socket_in(&folder);
        let listener =
            fsx::remove_file(&socket).and_then(|()| UnixListener::bind(&socket)).map_err(WorkloadError::at(&dir))?;
        fsx::file_owner::take_socket(&folder, SOCKET);
        // The packer reports a failure, because it misses the end mark.
        std::thread::Builder::new().spawn(move || dropped("forward standard input", serve(listener, input, &stop)))?;
        Ok(Self { folder })
    }
}

impl Drop for InputOffer {
    fn drop(&mut self) {
        dropped("forward standard input", fsx::remove_file(&socket_in(&self.folder)));
    }
}

fn serve(listener: UnixListener, mut input: impl Read, stop: &AtomicBool) -> io::Result<()> {
    let (mut packer, _) = listener.accept()?;
    // A packer that retries must not mistake the rest for the complete input.
    drop(listener);
    let mut block = vec![0; 4 + BLOCK_LEN];
    loop {
        let len = input.read(&mut block[4..])?;
        // Ctrl-C also ends the program that writes the input.
        if stop.load(Ordering::Relaxed) {
            return Ok(());
        }
        block[..4].copy_from_slice(&(len as u32).to_le_bytes());
        packer.write_all(&block[..4 + len])?;
        if len == 0 {
            return Ok(());
        }
    }
}

/// The input that a command offers for a source.
pub(super) fn take(home: &Path, source: SourceId, timeouts: WaitLimits) -> Result<impl Read + use<>, WorkloadError> {
    let socket = File::open(folder_of(home, source)).and_then(|folder| UnixStream::connect(socket_in(&folder)));
    let none =
        |_| WorkloadError::Failed(t!("it has no --command, and no zoneward backup --stdin is supplying its content"));
    let socket = socket.map_err(none)?;
    socket.set_read_timeout(Some(LOOK))?;
    Ok(Blocks { line: InputSocket { socket, timeouts }, left: Some(0) })
}

/// The socket. EOF on it is always an error.
struct InputSocket {
    socket: UnixStream,
    timeouts: WaitLimits,
}

impl Read for InputSocket {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let since = Instant::now();
        loop {
            self.timeouts.check("--stdin", since)?;
            match self.socket.read(buf) {
                Ok(0) => return Err(io::Error::other(t!("standard input was not read to the end"))),
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                read => return read,
            }
        }
    }
}

struct Blocks {
    line: InputSocket,
    /// Bytes left of the current block; `None` after the end mark.
    left: Option<usize>,
}

impl Read for Blocks {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.left == Some(0) {
            let mut len = [0; 4];
            self.line.read_exact(&mut len)?;
            self.left = Some(u32::from_le_bytes(len) as usize).filter(|len| *len > 0);
        }
        if buf.is_empty() {
            return Ok(0);
        }
        let Some(left) = &mut self.left else { return Ok(0) };
        let len = (&mut self.line).take(*left as u64).read(buf)?;
        *left -= len;
        Ok(len)
    }
}
