//! Decides about an entry that already exists in the destination: is it right already, must it stay, or is it replaced?
//! And if it is replaced, does a checkpoint hold it? Restores and dry runs share these rules.
//!
//! Metadata is compared first, and content is read only if that leaves the answer open. `stored: true` allows the old
//! file's destruction, so every doubt, such as a failed read, must give `false`.

use rustix::fs::{SeekFrom, seek};

use super::{NewestEntry, WantedEntry};
use crate::extract::{ExtractError, ExtractRoot, Extractor, Overwrite};
use crate::tree::entry::{Entry, EntryKind, Extent, Meta};
use crate::{fsx, page_cache};

/// Bytes that are compared at once.
const PIECE: usize = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DestinationState {
    Nothing,
    /// The existing entry is right.
    Same,
    /// The existing entry is right, but has more hard links than the stored one. They would change with it.
    Shared,
    /// The overwrite rule leaves it alone.
    Stays,
    /// It is to be replaced. `stored`: a checkpoint holds it.
    Other {
        stored: bool,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) enum LinkTarget<'a> {
    /// It is there, at this path.
    At(&'a [u8]),
    /// It will be made, at this path.
    Coming(&'a Entry, &'a [u8]),
    Unknown,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct EntryComparer<'a> {
    pub root: &'a ExtractRoot,
    pub key: &'a [u8; 32],
    /// Skip reading a file that has the stored inode, size and times.
    pub by_time: bool,
}

impl EntryComparer<'_> {
    /// Compares the entry at `at` with a wanted one that is no directory or hard link.
    pub fn at(
        &self,
        extractor: &mut Extractor<'_>,
        wish: &WantedEntry,
        at: &[u8],
    ) -> Result<DestinationState, ExtractError> {
        let Some(now) = extractor.seen(at)? else { return Ok(DestinationState::Nothing) };
        let entry = &wish.entry;
        let rule = self.root.overwrite();
        let Some(now) = now else { return Ok(judge_socket(rule)) };
        if !self.root.allows(Some(entry.meta.mtime), &now) {
            return Ok(DestinationState::Stays);
        }
        if self.is_same(extractor, rule, entry, &now, at) {
            // The file is unreadable, but its size and time match, which is all that this rule asks for.
            if rule == Overwrite::IfChanged && now.kind == EntryKind::File && !extractor.may_read(at) {
                return Ok(DestinationState::Stays);
            }
            return Ok(if now.nlink > entry.meta.nlink.max(1) {
                DestinationState::Shared
            } else {
                DestinationState::Same
            });
        }
        Ok(DestinationState::Other { stored: self.is_stored(extractor, wish, &now, at) })
    }

    /// Judges the destination of a hard link.
    pub fn hard_link(
        &self,
        extractor: &mut Extractor<'_>,
        wish: &WantedEntry,
        at: &[u8],
        first: LinkTarget<'_>,
    ) -> Result<DestinationState, ExtractError> {
        let Some(now) = extractor.seen(at)? else { return Ok(DestinationState::Nothing) };
        let rule = self.root.overwrite();
        let Some(now) = now else { return Ok(judge_socket(rule)) };
        if !self.root.allows(Some(wish.entry.meta.mtime), &now) {
            return Ok(DestinationState::Stays);
        }
        // The existing file may be a copy of the link's target. Then replacing it loses nothing.
        let (copied, holder) = match first {
            LinkTarget::At(holder) => {
                let Some(Some(first)) = extractor.seen(holder)? else {
                    return Ok(DestinationState::Other { stored: false });
                };
                if (first.ino, first.ctime) == (now.ino, now.ctime) {
                    return Ok(DestinationState::Same);
                }
                let copied =
                    first.kind == EntryKind::File && now.kind == EntryKind::File && is_copy(extractor, at, holder);
                (copied, holder)
            }
            LinkTarget::Coming(entry, holder) => {
                (entry.meta.kind == EntryKind::File && is_right(extractor, at, entry, self.key), holder)
            }
            LinkTarget::Unknown => (false, at),
        };
        if copied {
            // Where no hard link is possible, the copy is already the best result.
            return Ok(if extractor.may_link(at, holder) {
                DestinationState::Other { stored: true }
            } else {
                DestinationState::Same
            });
        }
        Ok(DestinationState::Other { stored: self.is_stored(extractor, wish, &now, at) })
    }

    fn is_same(&self, extractor: &mut Extractor<'_>, rule: Overwrite, entry: &Entry, now: &Meta, at: &[u8]) -> bool {
        if now.kind != entry.meta.kind || now.size != entry.meta.size {
            return false;
        }
        let same_time = now.mtime == entry.meta.mtime;
        // Size and time alone fit other files too, such as another node's.
        let untouched = same_time && now.ino != 0 && (now.ino, now.ctime) == (entry.meta.ino, entry.meta.ctime);
        match now.kind {
            EntryKind::File if rule == Overwrite::IfChanged => same_time,
            EntryKind::File if self.by_time && untouched && extractor.may_read(at) => true,
            EntryKind::File => is_right_on_disk(extractor, at, entry, self.key),
            EntryKind::Symlink => links_to(extractor, at, &entry.link),
            _ => now.rdev == entry.meta.rdev,
        }
    }

    /// Whether a checkpoint holds the existing entry. If only its ctime or inode differs, as after an earlier restore,
    /// the content decides.
    pub fn is_stored(&self, extractor: &mut Extractor<'_>, wish: &WantedEntry, now: &Meta, at: &[u8]) -> bool {
        if self.root.is_stored(at, now) {
            return true;
        }
        let NewestEntry::Other(held) = &wish.held else { return false };
        if !looks_restored_from(now, &held.meta) {
            return false;
        }
        match now.kind {
            EntryKind::File => is_right(extractor, at, held, self.key),
            EntryKind::Symlink => links_to(extractor, at, &held.link),
            _ => false,
        }
    }
}

/// No checkpoint holds a socket, and it has no time to compare.
fn judge_socket(rule: Overwrite) -> DestinationState {
    if rule == Overwrite::Never { DestinationState::Stays } else { DestinationState::Other { stored: false } }
}

/// Whether `now` has the kind, size, mtime, mode and owner that a restore of `stored` would give it.
fn looks_restored_from(now: &Meta, stored: &Meta) -> bool {
    (now.kind, now.size, now.mtime) == (stored.kind, stored.size, stored.mtime)
        && (now.mode, now.uid, now.gid) == (stored.mode, stored.uid, stored.gid)
}

fn links_to(extractor: &mut Extractor<'_>, at: &[u8], target: &[u8]) -> bool {
    extractor.link_at(at).is_some_and(|found| found == target)
}

/// Whether two files have the same content.
pub(super) fn is_copy(extractor: &mut Extractor<'_>, one: &[u8], other: &[u8]) -> bool {
    let one = extractor.existing(one);
    let other = extractor.existing(other);
    let Ok(Some((one_meta, one))) = one else { return false };
    let Ok(Some((other_meta, other))) = other else { return false };
    if one_meta.size != other_meta.size {
        return false;
    }
    let mut one_buf = vec![0; PIECE];
    let mut other_buf = vec![0; PIECE];
    let mut at = 0;
    while at < one_meta.size {
        let len = (one_meta.size - at).min(PIECE as u64) as usize;
        let read = |f: &std::fs::File, buf: &mut [u8]| fsx::read_exact_at(f, buf, at).is_ok();
        let are_read = read(&one, &mut one_buf[..len]) && read(&other, &mut other_buf[..len]);
        if !are_read || one_buf[..len] != other_buf[..len] {
            return false;
        }
        at += len as u64;
    }
    true
}

/// Whether the file at `at` has exactly the entry's content.
pub(super) fn is_right(extractor: &mut Extractor<'_>, at: &[u8], entry: &Entry, key: &[u8; 32]) -> bool {
    let Ok(Some((meta, file))) = extractor.existing(at) else { return false };
    meta.kind == EntryKind::File && meta.size == entry.meta.size && has_content(&file, entry, key)
}

/// Like [`is_right`], for a file that is to stay. The page cache may hide that the disk has damaged it.
fn is_right_on_disk(extractor: &mut Extractor<'_>, at: &[u8], entry: &Entry, key: &[u8; 32]) -> bool {
    if let Ok(Some((_, file))) = extractor.existing(at) {
        page_cache::evict_from(&file, 0);
    }
    is_right(extractor, at, entry, key)
}

/// Whether a file of the entry's size has the entry's content. `key` is the fingerprint key.
fn has_content(file: &std::fs::File, entry: &Entry, key: &[u8; 32]) -> bool {
    let mut at = 0;
    let mut buf = Vec::new();
    for extent in &entry.extents {
        let Ok(extent) = extent else { return false };
        let right = match &extent {
            Extent::Hole(n) => is_hole(file, at, *n),
            Extent::Data { len, fingerprint, .. } => {
                buf.resize(*len as usize, 0);
                fsx::read_exact_at(file, &mut buf, at).is_ok()
                    && blake3::keyed_hash(key, &buf).as_bytes() == fingerprint
            }
        };
        if !right {
            return false;
        }
        at += extent.len();
    }
    true
}

fn is_hole(file: &std::fs::File, at: u64, len: u64) -> bool {
    match seek(file, SeekFrom::Data(at)) {
        Ok(data) => data >= at + len,
        Err(rustix::io::Errno::NXIO) => true,
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::looks_restored_from;
    use crate::tree::entry::{EntryKind, Meta, Stamp};

    #[test]
    fn a_restored_file_may_differ_only_in_its_inode_ctime_and_links() {
        let time = Stamp::default();
        let later = Stamp { secs: 0, nanos: 1 };
        let stored = Meta {
            kind: EntryKind::File,
            mode: 0o644,
            uid: 1,
            gid: 2,
            mtime: time,
            ctime: time,
            ino: 3,
            nlink: 1,
            size: 4,
            rdev: (0, 0),
        };
        let cases = [
            (stored, true),
            (Meta { ino: 9, ctime: later, nlink: 2, ..stored }, true),
            (Meta { kind: EntryKind::Symlink, ..stored }, false),
            (Meta { size: 5, ..stored }, false),
            (Meta { mtime: later, ..stored }, false),
            (Meta { mode: 0o600, ..stored }, false),
            (Meta { uid: 9, ..stored }, false),
            (Meta { gid: 9, ..stored }, false),
        ];
        for (now, expected) in cases {
            assert_eq!(looks_restored_from(&now, &stored), expected, "{now:?}");
        }
    }
}
