//! The console's audit log: who did what, and who was refused. It has names of files, so only owners read it, and no
//! API token does.
//!
//! Each entry is a line of JSON. When the file is full, its oldest quarter is dropped. A line that was interrupted, by
//! that or by a crash, is skipped on reading.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zoneward_zone::home::files::AUDIT_LOG;
use zoneward_zone::home::is_being_wiped;

/// Characters of an object that are kept.
const OBJECT_LEN_MAX: usize = 300;
/// The same act again within this time gets no line.
const SAME_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConsoleAct {
    SignIn,
    SignOut,
    Open,
    Download,
    Preview,
    Restore,
    PutBack,
    StopRestore,
    BackUp,
    StopBackup,
    PutOff,
    AddSource,
    ChangeSource,
    RemoveSource,
    AddTarget,
    TestTarget,
    ChangeTarget,
    RemoveTarget,
    ChangeDevice,
    ChangeSchedule,
    AddPerson,
    ChangePerson,
    RemovePerson,
    ChangePassword,
    ChangeRules,
    ChangeBackup,
    ChangeNotices,
    TestNotices,
    Check,
    ChangeChecks,
    LetPhoneIn,
    ShutPhonesOut,
    BeginJob,
    StopJob,
    Pause,
    Resume,
    ThatWasMe,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    pub at_ms: u64,
    /// `None`: somebody with a link of `zoneward ui`, or with the node's password.
    pub person: Option<String>,
    pub act: ConsoleAct,
    /// A path or a name. It may be empty.
    pub object: String,
    /// It was tried, and not allowed.
    pub refused: bool,
}

impl AuditEntry {
    /// Whether it says the same as an entry of less than a minute ago.
    fn repeats(&self, last: &Self) -> bool {
        let is_recent = last.at_ms.abs_diff(self.at_ms) < SAME_MS;
        is_recent && Self { at_ms: self.at_ms, ..last.clone() } == *self
    }
}

pub struct AuditLog {
    home: PathBuf,
    len_max: u64,
    /// Held while the file is written.
    last: Mutex<Option<AuditEntry>>,
}

impl AuditLog {
    pub fn of(home: &Path) -> Self {
        Self { home: home.to_owned(), len_max: AUDIT_LOG.len_max / 2, last: Mutex::default() }
    }

    /// Appends an entry. It blocks on the disk.
    pub fn note(&self, mut entry: AuditEntry) -> io::Result<()> {
        entry.object = entry.object.chars().take(OBJECT_LEN_MAX).collect();
        let mut last = self.last.lock();
        let is_repeated = last.as_ref().is_some_and(|last| entry.repeats(last));
        if is_repeated || is_being_wiped(&self.home) {
            return Ok(());
        }
        let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(AUDIT_LOG.path(&self.home))?;
        // The line break comes first, so a line truncated by a crash damages no other.
        file.write_all(&[b"\n".to_vec(), serde_json::to_vec(&entry)?].concat())?;
        *last = Some(entry);
        if file.metadata()?.len() > self.len_max {
            let all = AUDIT_LOG.read(&self.home)?;
            AUDIT_LOG.write(&self.home, &all[all.len() / 4..]).map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// At most `limit` entries, the newest first. It waits for the disk.
    pub fn read(&self, skip: usize, limit: usize) -> io::Result<Vec<AuditEntry>> {
        let all = match AUDIT_LOG.read(&self.home) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Vec::new(),
            all => all?,
        };
        Ok(all
            .rsplit(|b| *b == b'\n')
            .filter_map(|line| serde_json::from_slice(line).ok())
            .skip(skip)
            .take(limit)
            .collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_stays_small_keeps_the_newest_and_has_a_repeated_deed_once() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("secrets")).unwrap();
        let audit_log = AuditLog { len_max: 1000, ..AuditLog::of(home.path()) };
        let entry = |n: u64| AuditEntry {
            at_ms: n,
            person: None,
            act: ConsoleAct::Download,
            object: format!("/{}\n", n / 2),
            refused: false,
        };
        (0..100).for_each(|n| audit_log.note(entry(n)).unwrap());
        assert_eq!(audit_log.read(1, 2).unwrap(), [entry(96), entry(94)]);
        assert!(AUDIT_LOG.path(home.path()).metadata().unwrap().len() <= 1000);
    }
}
