//! rclone's servers answer each failure alike. Only its log has the cause, such as a full drive.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::process::Child;
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;

use crate::transfer::error_text;

/// Bytes of a line of its log.
const LINE_LEN_MAX: u64 = 4096;
/// Log lines about a full drive that are kept. Fewer uploads than this run at once.
const NO_SPACE_KEPT: usize = 64;
/// The messages of Google Drive, OneDrive, Dropbox, Box and pCloud for a full drive. Google's code may be on a later
/// line.
const NO_SPACE: [&str; 5] =
    ["drive storage quota", "quotalimitreached", "insufficient_space", "storage_limit_exceeded", "over quota"];
/// rclone's term for the temporary file that it needs for some drives. That is on this node's disk.
const OF_THIS_DEVICE: &str = "spool";

#[derive(Default)]
pub(super) struct RcloneLog {
    /// rclone's message for its last failure.
    pub last_error: String,
    /// Each begins with the file that did not fit, or with the folder in which no other could be made.
    no_room: VecDeque<String>,
}

impl RcloneLog {
    fn note(&mut self, line: &str) {
        let Some(text) = error_in(line) else { return };
        self.last_error = without_queries(text);
        let lowered = text.to_lowercase();
        let is_full = error_text::reports_no_space(text) || NO_SPACE.iter().any(|code| lowered.contains(code));
        if is_full && !lowered.contains(OF_THIS_DEVICE) {
            self.no_room.truncate(NO_SPACE_KEPT - 1);
            self.no_room.push_front(text.to_owned());
        }
    }

    pub fn take_no_space(&mut self, path: &Path) -> Option<String> {
        let subjects = [format!("{}: ", path.display()), format!("{}/: ", path.parent()?.display())];
        let mut words = None;
        self.no_room.retain(|line| {
            let Some(rest) = subjects.iter().find_map(|subject| line.strip_prefix(subject.as_str())) else {
                return true;
            };
            // The name of rclone's function comes first.
            words = Some(without_queries(rest.split_once(": ").map_or(rest, |(_, cause)| cause)));
            false
        });
        words
    }
}

/// The text of a log line, if it reports a failure.
fn error_in(line: &str) -> Option<&str> {
    let marks = ["ERROR : ", "CRITICAL: ", "Fatal error: ", "Error: "];
    let marked = marks.iter().find_map(|mark| line.split_once(mark)).map(|(_, text)| text);
    marked.or_else(|| line.find("Failed to ").map(|at| &line[at..]))
}

/// Reads a program's standard error in a thread, which ends with it.
pub(super) fn listen(program: &mut Child, log: Arc<Mutex<RcloneLog>>) -> io::Result<JoinHandle<()>> {
    let mut lines = BufReader::new(program.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?);
    std::thread::Builder::new().name("rclone-log".into()).spawn(move || {
        let mut line = Vec::new();
        while (&mut lines).take(LINE_LEN_MAX).read_until(b'\n', &mut line).is_ok_and(|len| len > 0) {
            log.lock().note(&String::from_utf8_lossy(&line));
            line.clear();
        }
    })
}

/// rclone's message, sanitised. An upload's URL may hold a token.
pub(super) fn without_queries(text: &str) -> String {
    let words =
        text.split(' ').map(|word| if word.contains("://") { word.split('?').next().unwrap_or(word) } else { word });
    error_text::plain(&Vec::from_iter(words).join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_taken_from_the_log_without_tokens() {
        let line = "2026/01/02 03:04:05 ERROR : a/b: Put \"https://x.example/up?tempauth=secret\": EOF";
        assert_eq!(error_in(line).map(without_queries).unwrap(), "a/b: Put \"https://x.example/up EOF");
        assert_eq!(error_in("2026/01/02 03:04:05 NOTICE: WebDav Server started"), None);
    }

    #[test]
    fn a_full_drive_is_told_once_and_only_of_the_file_that_did_not_fit() {
        let path = format!("Backups/{}/00000", "0".repeat(300));
        for (cause, is_full) in [
            ("unchunked simple update failed: 507 Insufficient Storage", true),
            ("googleapi: Error 403: The user's Drive storage quota has been exceeded., storageQuotaExceeded", true),
            ("googleapi: Error 403: The user has exceeded their Drive storage quota", true),
            ("quotaLimitReached: Insufficient Space Available", true),
            ("upload failed: path/insufficient_space/..", true),
            ("googleapi: Error 403: Quota exceeded for quota metric 'Queries', rateLimitExceeded", false),
            ("failed to write temporary spool file: no space left on device", false),
        ] {
            let mut log = RcloneLog::default();
            log.note(&format!("2026/01/02 03:04:05 ERROR : {path}: WriteFileHandle.New Rcat failed: {cause}\n"));
            log.note("2026/01/02 03:04:05 ERROR : other: EOF\n");
            assert_eq!(log.take_no_space(Path::new("other")), None);
            assert_eq!(log.take_no_space(Path::new(&path)).as_deref(), is_full.then_some(cause));
            assert_eq!(log.take_no_space(Path::new(&path)), None);
        }
    }
}
