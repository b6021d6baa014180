//! The input of the packer: one change for each path, in path order.
//!
//! For files on a disk, the [`Differ`](super::Differ) makes the changes and the packer reads the content itself. Other
//! sources, such as buckets, dumps and virtual machines, hand over the content with the change.

use zoneward_base::message::messages;

use super::DiskAsFile;
use crate::scan::walk::{FallbackEntry, ScannedEntry};
use crate::tree::entry::{Entry, Meta};

/// One difference, in path order.
#[derive(Debug)]
pub enum EntryChange {
    /// A new or changed entry.
    Put(ScannedEntry),
    /// A hard link to the entry `holder`, which has the content.
    Link {
        seen: ScannedEntry,
        holder: Vec<u8>,
    },
    /// An unchanged entry, for a full layer.
    Keep(Entry),
    /// A path of the base that is no longer there.
    Gone(Vec<u8>),
    Made(GeneratedEntry),
    Disk(Box<DiskAsFile>),
    Fetched(Box<FetchedEntry>),
}

/// An entry of a source that has no files, such as an object of a bucket.
pub struct FetchedEntry {
    /// Its extents are still empty.
    pub entry: Entry,
    pub body: FetchedBody,
    pub fallback: FallbackEntry,
}

/// The content of a fetched entry.
pub enum FetchedBody {
    /// Shorter than [`SMALL_FILE_MAX`](crate::limits::SMALL_FILE_MAX). Empty for a folder.
    Short(Vec<u8>),
    Long(Box<dyn std::io::Read + Send>),
    /// `NotFound` if it has vanished.
    Failed(std::io::Error),
}

/// The error that ends a [`FetchedBody::Long`] which is complete, but changed while it was read.
#[messages]
#[derive(Debug, thiserror::Error)]
#[error("changed while it was read")]
pub struct ChangedDuringRead;

impl std::fmt::Debug for FetchedEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.entry.fmt(f)
    }
}

/// An entry that is generated and exists on no disk: a folder, or a stream of unknown length that can be read once.
pub struct GeneratedEntry {
    pub path: Vec<u8>,
    pub meta: Meta,
    /// `None` for a folder. After an error, the file counts as unread.
    pub content: Option<Box<dyn std::io::Read + Send>>,
}

impl std::fmt::Debug for GeneratedEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "GeneratedEntry({:?})", String::from_utf8_lossy(&self.path))
    }
}

impl EntryChange {
    pub fn path(&self) -> &[u8] {
        match self {
            Self::Put(seen) | Self::Link { seen, .. } => &seen.path,
            Self::Disk(disk) => &disk.path,
            Self::Fetched(fetched) => &fetched.entry.path,
            Self::Keep(Entry { path, .. }) | Self::Gone(path) | Self::Made(GeneratedEntry { path, .. }) => path,
        }
    }

    /// The memory that it takes, as a multiple of a plain change.
    pub fn weight(&self) -> usize {
        match self {
            Self::Put(ScannedEntry { former: Some(former), .. }) => 1 + former.extents.len() / 4,
            Self::Put(ScannedEntry { formless: Some(stored), .. }) => 2 + stored.extents.len() / 4,
            _ => 1,
        }
    }
}
