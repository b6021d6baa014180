//! A new file may be a deleted one that was moved or replaced. This remembers enough of the deleted files to tell, in
//! bounded memory.
//!
//! Only hashes are kept, and only up to a limit. So an answer may be a false yes, and is never a false no.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::beneath::split;
use crate::tree::entry::{Entry, EntryKind, Meta};

/// Files that are remembered, in about 2 MiB. With more, each answer is yes.
const FILES_MAX: u64 = 100_000;

#[derive(Debug, Default)]
pub struct GoneFiles {
    pub count: u64,
    /// Hashes of size and mtime, which a move keeps.
    marks: HashSet<u64>,
    /// Hashes of the files' folders.
    folders: HashSet<u64>,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn mark(meta: &Meta) -> u64 {
    hash((meta.size, meta.mtime.secs, meta.mtime.nanos))
}

impl GoneFiles {
    pub(super) fn note(&mut self, entry: &Entry) {
        if !matches!(entry.meta.kind, EntryKind::File | EntryKind::HardLink) {
            return;
        }
        self.count += 1;
        if self.count <= FILES_MAX {
            self.marks.insert(mark(&entry.meta));
            self.folders.insert(hash(split(&entry.path).0));
        }
    }

    pub fn may_have_moved_to(&self, new: &Meta) -> bool {
        self.count > FILES_MAX || self.marks.contains(&mark(new))
    }

    pub fn any_lay_beside(&self, path: &[u8]) -> bool {
        self.count > FILES_MAX || self.folders.contains(&hash(split(path).0))
    }
}
