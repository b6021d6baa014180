//! Compares two lists of stored entries.

use std::cmp::Ordering;

use zoneward_restore::history::HistoryItem;
use zoneward_sectors::tree::entry::{EntryKind, path_cmp};

/// The entries that differ, each with one of the words `new`, `gone`, `content`, `metadata` and `type`. Both lists have
/// each entry with its position, and are in the order of those.
pub fn differences<E>(
    old: impl Iterator<Item = Result<(Vec<u8>, HistoryItem), E>>,
    new: impl Iterator<Item = Result<(Vec<u8>, HistoryItem), E>>,
) -> impl Iterator<Item = Result<(&'static str, HistoryItem), E>> {
    let mut old = old.peekable();
    let mut new = new.peekable();
    let mut next = move || loop {
        let order = match (old.peek(), new.peek()) {
            (Some(Ok((x, _))), Some(Ok((y, _)))) => path_cmp(x, y),
            _ => Ordering::Equal,
        };
        let x = if order.is_le() { old.next().transpose()? } else { None };
        let y = if order.is_ge() { new.next().transpose()? } else { None };
        match (x, y) {
            (Some((_, x)), None) => return Ok(Some(("gone", x))),
            (None, Some((_, y))) => return Ok(Some(("new", y))),
            (Some((_, x)), Some((_, y))) => {
                if let Some(what) = difference(&x, &y) {
                    return Ok(Some((what, y)));
                }
            }
            (None, None) => return Ok(None),
        }
    };
    std::iter::from_fn(move || next().transpose())
}

/// The difference between two entries of one path, as a word.
fn difference(a: &HistoryItem, b: &HistoryItem) -> Option<&'static str> {
    let names = |e: &HistoryItem| matches!(e.meta.kind, EntryKind::File | EntryKind::HardLink);
    if a.meta.kind != b.meta.kind && names(a) && names(b) {
        // One name of a file is stored with the content, and the others link to it. A change of that choice is no
        // change of the file.
        return Some(if (a.meta.size, a.meta.mtime) == (b.meta.size, b.meta.mtime) { "metadata" } else { "content" });
    }
    if a.meta.kind != b.meta.kind {
        return Some("type");
    }
    // A further hard link has no fingerprints, so its time decides.
    if !a.has_content_of(b) || (a.meta.kind == EntryKind::HardLink && a.meta.mtime != b.meta.mtime) {
        return Some("content");
    }
    let meta = |e: &HistoryItem| (e.meta.mode, e.meta.uid, e.meta.gid, e.own_time());
    (meta(a) != meta(b) || a.xattrs != b.xattrs).then_some("metadata")
}
