//! A checkpoint can store only catalogs and sectors, so a compaction encodes its recovery points as an ordinary file
//! tree (`docs/dev/journal.md`). A point is the folder `RUN/NUMBER`, with its entries below `files`, and an empty file
//! below `gone` for each deleted path. This module converts in both directions.
//!
//! The number has ten digits, so path order is the order of the points. Stored compactions rely on this layout.

use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::journal::RecoveryPoint;
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta, Stamp};

/// The folder attribute that holds a recovery point's JSON.
const ATTRIBUTE: &[u8] = b"user.zoneward.moment";

fn empty(path: Vec<u8>, kind: EntryKind) -> Entry {
    let mtime = Stamp::default();
    let ctime = Stamp::default();
    let meta = Meta { kind, mode: 0o700, uid: 0, gid: 0, mtime, ctime, ino: 0, nlink: 1, size: 0, rdev: (0, 0) };
    Entry {
        path,
        meta,
        xattrs: Vec::new(),
        link: Vec::new(),
        extents: Default::default(),
        unsteady: false,
        form: Default::default(),
    }
}

fn renamed(mut entry: Entry, rename: impl Fn(&[u8]) -> Vec<u8>) -> Entry {
    entry.path = rename(&entry.path);
    if entry.meta.kind == EntryKind::HardLink {
        entry.link = rename(&entry.link);
    }
    entry
}

/// The entries that encode a recovery point, in path order.
pub(crate) fn entries_of(moment: &RecoveryPoint, lines: Vec<CatalogLine>) -> Result<Vec<Entry>, CatalogError> {
    let top = format!("{}/{:010}", moment.run, moment.number);
    let below = |folder: &str, path: &[u8]| {
        [format!("{top}/{folder}{}", if path.is_empty() { "" } else { "/" }).as_bytes(), path].concat()
    };
    let json =
        serde_json::to_vec(&RecoveryPoint { parts: Vec::new(), ..moment.clone() }).map_err(std::io::Error::from)?;
    let mut all = vec![Entry { xattrs: vec![(ATTRIBUTE.to_vec(), json)], ..empty(top.clone().into(), EntryKind::Dir) }];
    let mut gone = Vec::new();
    for line in lines {
        match line {
            CatalogLine::Entry(entry) => all.push(renamed(entry, |path| below("files", path))),
            CatalogLine::Gone(path) => gone.push(empty(below("gone", &path), EntryKind::File)),
        }
    }
    all.extend(gone);
    Ok(all)
}

pub(super) enum CompactedEntry {
    /// The lines up to the next recovery point belong to this one.
    Moment(RecoveryPoint),
    Line(CatalogLine),
}

/// `None` if the entry belongs to another run.
pub(super) fn item_of(run: LayerId, entry: Entry) -> Result<Option<CompactedEntry>, CatalogError> {
    // The pieces are the run, the number, `files` or `gone`, and the path in the source.
    let piece = |path: &[u8], n| path.splitn(4, |b| *b == b'/').nth(n).unwrap_or_default().to_vec();
    if piece(&entry.path, 0) != run.to_string().as_bytes() {
        return Ok(None);
    }
    Ok(Some(match &piece(&entry.path, 2)[..] {
        b"files" => CompactedEntry::Line(CatalogLine::Entry(renamed(entry, |path| piece(path, 3)))),
        b"gone" => CompactedEntry::Line(CatalogLine::Gone(piece(&entry.path, 3))),
        _ => {
            let attribute = entry.xattrs.iter().find(|(name, _)| name == ATTRIBUTE);
            let json = attribute.map(|(_, json)| json.as_slice()).unwrap_or_default();
            CompactedEntry::Moment(serde_json::from_slice(json).map_err(std::io::Error::from)?)
        }
    }))
}
