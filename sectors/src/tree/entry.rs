//! One entry of a file tree, as the scan finds it, the catalog stores it and a restore creates it.
//!
//! Paths are bytes, relative to the source. Scans and catalogs are compared and merged in one pass, so all of them must
//! be sorted by [`path_cmp`]. That order is part of the format (`docs/dev/format.md` §5).

use std::cmp::Ordering;

use crate::ransomware::content_profile::{ContentKind, ContentProfile};
pub use crate::tree::extents::Extent;
use crate::tree::extents::Extents;

/// A file system's timestamp: seconds since 1970 (negative before) and 0…999,999,999 nanoseconds after that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Stamp {
    pub secs: i64,
    pub nanos: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    File,
    Dir,
    Symlink,
    /// A further name of a file, link, fifo or device that another entry holds.
    HardLink,
    Fifo,
    CharDevice,
    BlockDevice,
}

/// The fixed-size part of an entry: the result of one `stat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meta {
    pub kind: EntryKind,
    /// Lower 12 bits of the mode.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub mtime: Stamp,
    pub ctime: Stamp,
    pub ino: u64,
    pub nlink: u32,
    /// Bytes of content, for files and hard links; 0 for all else.
    pub size: u64,
    /// Device numbers (major, minor), for devices.
    pub rdev: (u32, u32),
}

impl Meta {
    /// Whether two `stat` calls on one file show no sign of a write between them.
    pub(crate) fn has_size_and_times_of(&self, other: &Self) -> bool {
        self.size == other.size && self.mtime == other.mtime && self.ctime == other.ctime
    }
}

/// Names and values of extended attributes, sorted by name. ACLs are among them (`system.posix_acl_*`).
pub type Xattrs = Vec<(Vec<u8>, Vec<u8>)>;

/// One entry with its metadata and the location of its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Path inside the source, components joined by `/`; empty for the root.
    pub path: Vec<u8>,
    pub meta: Meta,
    pub xattrs: Xattrs,
    /// Target of a symbolic link, or for a hard link the path of the entry that holds the rest.
    pub link: Vec<u8>,
    pub extents: Extents,
    /// The file changed while being read, so its content may mix two versions.
    pub unsteady: bool,
    pub form: ContentProfile,
}

impl Entry {
    /// Whether it is a file that is empty, garbled, or too short to tell.
    pub fn looks_odd(&self) -> bool {
        self.meta.kind == EntryKind::File
            && (self.meta.size == 0 || matches!(self.form.kind, ContentKind::Garbled | ContentKind::Unclear))
    }

    /// Whether it is a file that ransomware may have left. Only a comparison with its former version can tell.
    pub fn may_be_damaged(&self) -> bool {
        let is_cleared = matches!(self.form.kind, ContentKind::Text | ContentKind::Verified | ContentKind::Placeholder);
        self.looks_odd() || (self.form.is_complete() && !is_cleared)
    }

    /// Whether it is a file that was stored by release 0.5.0 or an earlier one, and so has no complete form.
    pub fn lacks_form(&self) -> bool {
        self.meta.kind == EntryKind::File && self.meta.size > 0 && !self.form.is_complete()
    }

    /// The same entry with the form that the file's first bytes show. `None` if there are no bytes.
    pub fn with_form(&self, name: &[u8], beginning: &[u8]) -> Option<Entry> {
        let form = ContentProfile::of_beginning(name, beginning, self.meta.size);
        if beginning.is_empty() { None } else { Some(Entry { form, ..self.clone() }) }
    }

    /// Turns a hard link into the entry that it links to, for when `holder` is not there to be linked to.
    pub fn take_over(&mut self, holder: Entry) {
        // Every field is taken: a catalog keeps no device numbers with a hard link, and the size must be that of the
        // content.
        *self = Entry { path: std::mem::take(&mut self.path), ..holder };
    }
}

/// The order of catalogs and scans: by bytes, with `/` below every other byte, so a directory is followed by its
/// content.
pub fn path_cmp(a: &[u8], b: &[u8]) -> Ordering {
    let common_len = a.len().min(b.len());
    match a[..common_len].iter().zip(&b[..common_len]).position(|(x, y)| x != y) {
        None => a.len().cmp(&b.len()),
        Some(at) => {
            let rank = |byte: u8| if byte == b'/' { 0u16 } else { u16::from(byte) + 1 };
            rank(a[at]).cmp(&rank(b[at]))
        }
    }
}

/// Whether a relative path is below `dir`. The empty `dir` is the root: every path counts as below it, even the empty
/// one.
pub fn is_below(path: &[u8], dir: &[u8]) -> bool {
    dir.is_empty() || (path.starts_with(dir) && path.get(dir.len()) == Some(&b'/'))
}

/// Whether a relative path is `dir` or is below it.
pub fn is_at_or_below(path: &[u8], dir: &[u8]) -> bool {
    path == dir || is_below(path, dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hard_link_can_become_the_entry_that_it_links_to() {
        let meta = |kind, rdev, size| Meta {
            kind,
            mode: 0o600,
            uid: 1,
            gid: 2,
            mtime: Stamp::default(),
            ctime: Stamp::default(),
            ino: 7,
            nlink: 2,
            size,
            rdev,
        };
        let entry = |path: &[u8], meta| Entry {
            path: path.to_vec(),
            meta,
            xattrs: Vec::new(),
            link: Vec::new(),
            extents: Extents::default(),
            unsteady: false,
            form: Default::default(),
        };
        let device = entry(b"a", meta(EntryKind::CharDevice, (1, 3), 0));
        let mut name = Entry { link: b"a".to_vec(), ..entry(b"b", meta(EntryKind::HardLink, (0, 0), 9)) };
        name.take_over(device.clone());
        assert_eq!(name, Entry { path: b"b".to_vec(), ..device });
    }

    #[test]
    fn a_directory_is_followed_by_its_content() {
        let mut v: Vec<&[u8]> = vec![b"a.txt", b"a/z", b"a", b"", b"a\x01", b"a/b/c", b"a/b", b"b"];
        v.sort_by(|x, y| path_cmp(x, y));
        assert_eq!(v, vec![&b""[..], b"a", b"a/b", b"a/b/c", b"a/z", b"a\x01", b"a.txt", b"b"]);
    }
}
