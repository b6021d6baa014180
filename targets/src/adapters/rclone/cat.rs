//! rclone's server truncates a file to its listed size. `rclone cat` does not, but costs a process and a sign-in per
//! file.

use std::io::{self, Read, Write};
use std::process::{ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use zoneward_base::child::{ChildRole, ProcessGroup};
use zoneward_base::message::Text;

use super::log::{self, RcloneLog};
use super::{make_child, unstarted};
use crate::limits::OPEN_TIME;
use crate::remote_client::PIECE_LEN;
use crate::url::RcloneUrl;

/// The bytes of one file. Its errors are rclone's messages. rclone's own timeout handles a hung drive.
pub(super) struct Cat {
    group: ProcessGroup,
    output: ChildStdout,
    log: Arc<Mutex<RcloneLog>>,
    listener: Option<JoinHandle<()>>,
}

impl Cat {
    /// `path` is below the drive's top. It is no argument, because other users can read those.
    pub fn start(url: &RcloneUrl, path: &str) -> Result<Self, Text> {
        Self::try_start(url, path).map_err(|e| unstarted(&e))
    }

    fn try_start(url: &RcloneUrl, path: &str) -> io::Result<Self> {
        let mut command = Command::new("rclone");
        command.args(["cat", &url.top(), "--files-from-raw=-", "--no-traverse", "--progress=false"]);
        // After a broken connection, it may go on only up to the listed size, and succeed.
        command.arg("--low-level-retries=1");
        let mut group = ProcessGroup::start(ChildRole::Tool, make_child(&mut command).stdout(Stdio::piped()))?;
        let log = Arc::<Mutex<RcloneLog>>::default();
        let listener = log::listen(&mut group.program, log.clone())?;
        let output = group.program.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut input = group.program.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        writeln!(input, "{path}")?;
        Ok(Self { group, output, log, listener: Some(listener) })
    }

    pub fn skip(&mut self, len: u64) -> Result<(), Text> {
        io::copy(&mut (&mut self.output).take(len), &mut io::sink()).map(drop).map_err(|e| Text::of(&e))
    }

    /// Empty after the end. The last piece is given only if rclone has succeeded.
    pub fn next_piece(&mut self) -> Result<Vec<u8>, Text> {
        let mut piece = Vec::new();
        (&mut self.output).take(PIECE_LEN as u64).read_to_end(&mut piece).map_err(|e| Text::of(&e))?;
        if piece.len() == PIECE_LEN {
            return Ok(piece);
        }
        match self.group.wait(OPEN_TIME).map_err(|e| Text::of(&e))? {
            Some(status) if status.success() => return Ok(piece),
            Some(_) => {}
            None => return Err(t!("it took longer than {} seconds", OPEN_TIME.as_secs())),
        }
        if let Some(listener) = self.listener.take() {
            // Without it, only rclone's message is lost.
            let _ = listener.join();
        }
        Err(Text::plain(self.log.lock().last_error.clone()))
    }
}
