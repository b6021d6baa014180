//! `up.lock` tells commands whether a daemon is worth waiting for.
//!
//! `up` holds the lock while it starts, serves and stops. For the gap between two processes, the file holds the time
//! until which the next one is expected.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use zoneward_actors::node::resync::{self, ResyncWait};
use zoneward_sectors::fsx::{self, LockedFile};
use zoneward_zone::home::{StateDirError, files};
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;

/// The gap after a stop, ms. It is short for a zone's only node, whose commands work without a daemon.
const STOP_GAP_MS: u64 = 3_000;
const LONE_STOP_GAP_MS: u64 = 1_000;
/// The gap after a crash of a service, ms. The units start it again after 5 s.
const CRASH_GAP_MS: u64 = 10_000;
/// The gap after any other crash, ms. It is enough for a script that starts the daemon again at once.
const SCRIPT_GAP_MS: u64 = 500;
/// The file's text while a daemon runs, with a service manager or without.
const SERVICE: &str = "service";
const RUNNING: &str = "running";

/// The lock, held by `up`.
pub struct DaemonLock(LockedFile);

impl DaemonLock {
    pub fn take(dir: &Path) -> Result<Self, StateDirError> {
        let path = files::UP_LOCK.path(dir);
        let failed = |source| StateDirError::Io { what: "lock", path: path.clone(), source };
        let file = fsx::open_rw(&path, 0o600).and_then(LockedFile::take).map_err(failed)?;
        file.map(Self).ok_or_else(|| StateDirError::Busy { home: dir.to_owned(), pid: String::new() })
    }

    /// Notes whether a service manager would start the daemon again after a crash.
    pub fn started(&self, is_service: bool) {
        write(&self.0, if is_service { SERVICE } else { RUNNING });
    }

    /// Records a clean stop, which may be the first half of a restart.
    pub fn stopped(self, is_alone: bool) {
        expect_within(&self.0, if is_alone { LONE_STOP_GAP_MS } else { STOP_GAP_MS });
    }
}

fn expect_within(file: &File, gap_ms: u64) -> bool {
    write(file, &(now_ms() + gap_ms).to_string())
}

/// Replaces the text in one write. After a failure, commands only do not wait in the gap.
fn write(file: &File, text: &str) -> bool {
    let written = file.write_all_at(format!("{text:20}").as_bytes(), 0);
    let is_written = written.is_ok();
    dropped("record when the daemon is expected to start", written);
    is_written
}

/// Whether a daemon has this state directory, or is likely to have it soon.
pub fn is_expected(dir: &Path) -> bool {
    // One that got no state from the other nodes may wait for a long time.
    if resync::waits(dir).is_some_and(|waits| waits != ResyncWait::Begun) {
        return false;
    }
    let path = files::UP_LOCK.path(dir);
    let Ok(shared) = File::open(&path).and_then(LockedFile::share) else { return false };
    if shared.is_none() {
        return true;
    }
    // The time of a crash is unknown, so its gap begins with the first command that notices it.
    let crashed = |gap_ms| fsx::open_rw(&path, 0o600).is_ok_and(|file| expect_within(&file, gap_ms));
    match String::from_utf8_lossy(&fsx::read_limited(&path, 32).unwrap_or_default()).trim() {
        SERVICE => crashed(CRASH_GAP_MS),
        RUNNING => crashed(SCRIPT_GAP_MS),
        // A time far ahead comes from a clock that was set back.
        text => text.parse::<u64>().is_ok_and(|until| (1..=CRASH_GAP_MS).contains(&until.saturating_sub(now_ms()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_is_expected_after_a_crash_but_not_for_ever() {
        let dir = tempfile::tempdir().unwrap();
        let (home, path) = (dir.path(), files::UP_LOCK.path(dir.path()));
        assert!(!is_expected(home));
        for (text, expected) in [("", false), ("1", false), ("99999999999999", false), (RUNNING, true), (SERVICE, true)]
        {
            std::fs::write(&path, text).unwrap();
            assert_eq!(is_expected(home), expected, "{text}");
        }
        let until: u64 = std::fs::read_to_string(&path).unwrap().trim().parse().unwrap();
        assert!(until <= now_ms() + CRASH_GAP_MS);
    }
}
