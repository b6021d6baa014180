//! The results of a comparison besides the changes: counters, and the paths that were unreadable or skipped.
//!
//! They feed the backup's report, and the sanity checks that refuse an emptied or swapped source. Counts are complete,
//! even where only the first few paths are listed.

use crate::scan::walk::SkipReason;
use crate::tree::entry::path_cmp;

/// Maximum of Zoneward's own paths listed; all are counted.
const OWN_NAMED_MAX: usize = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiffCounts {
    pub files: u64,
    pub dirs: u64,
    /// Links, devices and fifos.
    pub others: u64,
    /// Bytes of all files, hard-linked content once.
    pub bytes: u64,
    pub new: u64,
    pub changed: u64,
    /// Changed files whose stored version was modified later than they were.
    pub older: u64,
    /// Files with another inode and a later time than the stored ones, as a copy that keeps no times makes them.
    pub remade: u64,
    /// Files that seem unchanged and are read again, for example because their sectors are lost, or because they were
    /// stored so soon after a change that a second one may have the same timestamp. Of those that lack their form,
    /// only the first bytes are read.
    pub again: u64,
    pub gone: u64,
    /// Bytes of new and changed files, which have to be read.
    pub changed_bytes: u64,
    /// Changed bytes without probable holes: the most that has to be stored.
    pub changed_data: u64,
    pub sockets: u64,
    pub excluded: u64,
    pub restricted: u64,
    pub other_file_systems: u64,
    pub kernel: u64,
    pub caches: u64,
    /// Zoneward's own folders: state directories and the files that rollbacks keep. `own_paths` lists the first ones.
    pub own: u64,
    pub own_paths: Vec<Vec<u8>>,
    /// Paths that could not be read. They keep their entries of the base.
    pub unread: u64,
    pub vanished: u64,
    /// Stored files that still exist but are now skipped, by reason.
    pub dropped: Vec<DroppedFiles>,
}

impl DiffCounts {
    pub fn skip(&mut self, path: &[u8], why: SkipReason) {
        match why {
            SkipReason::Excluded => self.excluded += 1,
            SkipReason::Restricted => self.restricted += 1,
            SkipReason::Socket => self.sockets += 1,
            SkipReason::OtherFileSystem => self.other_file_systems += 1,
            SkipReason::Kernel => self.kernel += 1,
            SkipReason::Cache => self.caches += 1,
            SkipReason::Database => {}
            SkipReason::Own => {
                self.own += 1;
                let at = self.own_paths.partition_point(|named| path_cmp(named, path).is_le());
                self.own_paths.insert(at, path.to_vec());
                self.own_paths.truncate(OWN_NAMED_MAX);
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    Skipped(SkipReason),
    /// A new mount hides them.
    Mount,
    /// A symbolic link has replaced their folder.
    Link,
}

/// Files of the base that are now skipped for one reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DroppedFiles {
    pub why: DropReason,
    pub files: u64,
    /// The first skipped paths that hold such files.
    pub paths: Vec<Vec<u8>>,
    /// There are more such paths than `paths` names.
    pub more: bool,
}

#[derive(Debug)]
pub struct UnreadablePath {
    pub path: Vec<u8>,
    pub what: &'static str,
    pub error: std::io::Error,
    pub vanished: bool,
}

/// A path that the scan could not examine, so its present state is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnseenPath {
    pub path: Vec<u8>,
    /// The entry itself was seen, and only its children were not.
    pub only_below: bool,
}
