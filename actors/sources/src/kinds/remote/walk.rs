//! Walks the folders of a server in catalog order, and lists the next ones ahead.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_sectors::scan::database;
use zoneward_sectors::scan::walk::{ExcludeFilter, LOOK_AT, ScannedEntry, SkipReason, WalkItem, database_of};
use zoneward_sectors::tree::entry::{EntryKind, Meta, Stamp};
use zoneward_targets::remote::{ItemKind, RemoteFault, RemoteItem, RemoteTime};
use zoneward_zone::home::kits;

use super::connections::{RemoteAnswer, RemoteConnections};
use super::listing::{Listings, is_of_programs};
use crate::kinds::shared::names::escaped_bytes;

/// Folders beside each other that are listed ahead.
const AHEAD: usize = 32;
/// A server that invents folders must come to an end.
const PATH_LEN_MAX: usize = 4096;
const ENTRIES_MAX: u64 = 100_000_000;

const IN_A_CLOUD: &str =
    "it is stored only in the cloud and is not downloaded. Exclude it, and add that cloud drive as rclone://NAME";
const TWIN: &str = "another entry in its folder has the same name";

enum Listing {
    Asked(RemoteAnswer<Vec<RemoteItem>>),
    /// It is looked up among the saved ones when the folder is entered.
    Saved,
}

struct Row {
    /// Its path in the catalog, and on the server.
    path: Vec<u8>,
    remote_path: Vec<u8>,
    item: RemoteItem,
    is_twin: bool,
}

#[derive(Default)]
struct WalkLevel {
    /// The rows that were not looked at yet.
    rest: std::vec::IntoIter<Row>,
    /// The next results, each folder with its listing.
    next: VecDeque<(WalkItem, Option<Listing>)>,
    listings: usize,
    /// The saved listings lack this folder of a program, and so all below it.
    is_unsaved: bool,
}

pub(super) struct RemoteWalk {
    line: RemoteConnections,
    excludes: ExcludeFilter,
    saved: Arc<Mutex<Listings>>,
    levels: Vec<WalkLevel>,
    /// The folder that was handed out last: its two paths, and its listing.
    entered: Option<(Vec<u8>, Vec<u8>, Listing)>,
    owner: (u32, u32),
    count: u64,
}

fn joined(folder: &[u8], name: &[u8]) -> Vec<u8> {
    [folder, if folder.is_empty() { b"" } else { b"/" }, name].concat()
}

fn problem(path: Vec<u8>, what: &'static str, why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> WalkItem {
    WalkItem::Problem { path, what, error: io::Error::other(why), vanished: false }
}

/// The rows of a listing in order, each under a sound name of its own.
fn rows(folder: &[u8], remote_folder: &[u8], mut items: Vec<RemoteItem>) -> Vec<Row> {
    items.sort_by(|a, b| (&a.name, a.kind != ItemKind::Folder).cmp(&(&b.name, b.kind != ItemKind::Folder)));
    let mut all = Vec::<Row>::with_capacity(items.len());
    for item in items {
        let is_twin = all.last().is_some_and(|last| last.item.name == item.name);
        let name = escaped_bytes(&item.name, if item.kind == ItemKind::Folder { b'd' } else { b'f' }, is_twin);
        all.push(Row { path: joined(folder, &name), remote_path: joined(remote_folder, &item.name), item, is_twin });
    }
    all.sort_by(|a, b| a.path.cmp(&b.path));
    all.dedup_by(|a, b| a.path == b.path);
    all
}

impl RemoteWalk {
    pub fn new(line: RemoteConnections, excludes: ExcludeFilter, saved: Arc<Mutex<Listings>>) -> Self {
        let item = RemoteItem { kind: ItemKind::Folder, ..RemoteItem::default() };
        let top = Row { path: Vec::new(), remote_path: Vec::new(), item, is_twin: false };
        let owner = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
        let levels = vec![WalkLevel { rest: vec![top].into_iter(), ..WalkLevel::default() }];
        Self { line, excludes, saved, levels, entered: None, owner, count: 0 }
    }

    fn judge(&self, Row { path, remote_path, item, is_twin }: Row, is_unsaved: bool) -> (WalkItem, Option<Listing>) {
        let kind = match item.kind {
            _ if !path.is_empty() && (self.excludes)(&path, item.kind == ItemKind::Folder) => {
                return (WalkItem::Skipped { path, why: SkipReason::Excluded }, None);
            }
            _ if is_twin => return (problem(path, LOOK_AT, Text::from(TWIN)), None),
            _ if path.len() > PATH_LEN_MAX => return (problem(path, LOOK_AT, t!("its path is too long")), None),
            ItemKind::Placeholder => return (problem(path, LOOK_AT, Text::from(IN_A_CLOUD)), None),
            ItemKind::Junction => return (WalkItem::Skipped { path, why: SkipReason::Excluded }, None),
            ItemKind::Special => return (WalkItem::Skipped { path, why: SkipReason::Socket }, None),
            ItemKind::File => EntryKind::File,
            ItemKind::Folder => EntryKind::Dir,
            ItemKind::Link => EntryKind::Symlink,
            ItemKind::Fifo => EntryKind::Fifo,
        };
        let private = if kind == EntryKind::Dir { 0o700 } else { 0o600 };
        let (mode, uid, gid) = item.access.unwrap_or((private, self.owner.0, self.owner.1));
        let stamp = |(secs, nanos): RemoteTime| Stamp { secs, nanos };
        let mtime = stamp(item.modified);
        let ctime = stamp(item.changed);
        // No length may overflow a sum.
        let size = if kind == EntryKind::File { item.size.min(1 << 47) } else { 0 };
        // The stored length of a drive's file can differ from the listed one, which its inode number keeps.
        let ino = if self.line.is_drive { size + 1 } else { 1 };
        let meta = Meta { kind, mode, uid, gid, mtime, ctime, ino, nlink: 1, size, rdev: (0, 0) };
        let may_be_kit = kits::may_be_copy(&path, size);
        let has_excluded_database = database_of(&path).is_some_and(|database| (self.excludes)(database, false));
        if kind == EntryKind::File && (may_be_kit || has_excluded_database) {
            match self.line.wait(&self.line.read_head(remote_path.clone(), meta)) {
                Ok(head) if may_be_kit && kits::is_head_of_kit(&head) => {
                    return (WalkItem::Skipped { path, why: SkipReason::Own }, None);
                }
                Ok(head) if has_excluded_database && database::is_log(&head) => {
                    return (WalkItem::Skipped { path, why: SkipReason::Excluded }, None);
                }
                // A log in use changes all the time, and must not be fetched later.
                Err(RemoteFault::Denied | RemoteFault::Changed | RemoteFault::Gone) if has_excluded_database => {
                    return (WalkItem::Skipped { path, why: SkipReason::Excluded }, None);
                }
                // Fetching it fails in the same way, and reports that.
                Ok(_) | Err(RemoteFault::Gone | RemoteFault::Denied | RemoteFault::Silent(_)) => {}
                Err(fault) => return (problem(path, "read", fault), None),
            }
        }
        let listing = match kind {
            EntryKind::Dir if !is_unsaved && self.saved.lock().may_have(&path) => Some(Listing::Saved),
            EntryKind::Dir => Some(Listing::Asked(self.line.list(remote_path.clone()))),
            _ => None,
        };
        (WalkItem::Entry(ScannedEntry::remote(path, remote_path, meta)), listing)
    }

    fn note_database(&self, rows: &[Row]) {
        let is_log = |row: &&Row| row.item.size > 0 && !(self.excludes)(&row.path, false);
        let owners = rows.iter().filter_map(|row| {
            let owner = row.path.strip_suffix(b"-wal").or_else(|| row.path.strip_suffix(b"-journal"))?;
            (is_log(&row) && rows.binary_search_by(|other| other.path[..].cmp(owner)).is_ok()).then_some(owner)
        });
        if let Some(owner) = owners.into_iter().next() {
            self.line.observed.lock().database.get_or_insert_with(|| owner.to_vec());
        }
    }

    /// The entries of a folder, and whether the computer was asked for them.
    fn items(&self, path: &[u8], remote_path: &[u8], listing: Listing) -> (Result<Vec<RemoteItem>, RemoteFault>, bool) {
        let mut saved = self.saved.lock();
        let answer = match listing {
            Listing::Asked(answer) => answer,
            Listing::Saved => match saved.take(path) {
                Some(listed) => return (listed, false),
                None => {
                    self.line.observed.lock().is_listing_lost |= saved.is_replay();
                    self.line.list(remote_path.to_vec())
                }
            },
        };
        (self.line.wait(&answer), true)
    }

    /// Enters the folder that was returned last, or reports why not. It keeps its last version then.
    fn enter(&mut self) -> Option<WalkItem> {
        let (path, remote_path, listing) = self.entered.take()?;
        let (mut listed, was_asked) = self.items(&path, &remote_path, listing);
        if listed.is_ok() && self.count > ENTRIES_MAX {
            listed = Err(RemoteFault::Other(t!("the server returns an endless listing")));
        }
        self.saved.lock().save(&path, &listed);
        match listed {
            Ok(items) => {
                let rows = rows(&path, &remote_path, items);
                self.count += rows.len() as u64;
                self.note_database(&rows);
                let is_unsaved = was_asked && is_of_programs(&path);
                self.levels.push(WalkLevel { rest: rows.into_iter(), is_unsaved, ..WalkLevel::default() });
                None
            }
            Err(RemoteFault::Gone) if !path.is_empty() => {
                Some(WalkItem::Problem { path, what: "list", error: io::ErrorKind::NotFound.into(), vanished: true })
            }
            Err(fault) => {
                if path.is_empty() {
                    self.line.observed.lock().top = Some(fault.clone());
                }
                Some(problem(path, "list", fault))
            }
        }
    }
}

impl Iterator for RemoteWalk {
    type Item = WalkItem;

    fn next(&mut self) -> Option<WalkItem> {
        if let Some(problem) = self.enter() {
            return Some(problem);
        }
        loop {
            let mut level = self.levels.pop()?;
            while level.listings < AHEAD
                && level.next.len() < 64 * AHEAD
                && let Some(row) = level.rest.next()
            {
                let (found, listing) = self.judge(row, level.is_unsaved);
                level.listings += usize::from(listing.is_some());
                level.next.push_back((found, listing));
            }
            let Some((found, listing)) = level.next.pop_front() else { continue };
            if let (WalkItem::Entry(seen), Some(listing)) = (&found, listing) {
                level.listings -= 1;
                self.entered = Some((seen.path.clone(), seen.remote_path().unwrap_or_default().to_vec(), listing));
            }
            self.levels.push(level);
            return Some(found);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_a_server_calls_its_entries_each_gets_a_sound_path_of_its_own() {
        let long = "名".repeat(255);
        let names: [&[u8]; 11] = [b"a", b"a", b"a", b"..", b".", b"", b"../x", b"/", b"n\0l", b"\xff", long.as_bytes()];
        let all =
            rows(b"top", b"far", names.map(|name| RemoteItem { name: name.into(), ..RemoteItem::default() }).into());
        assert_eq!((all.len(), all.iter().filter(|row| row.is_twin).count()), (10, 1));
        assert!(all.is_sorted_by(|a, b| a.path < b.path));
        for row in &all {
            let name = row.path.strip_prefix(b"top/").unwrap();
            assert!(
                !matches!(name, b"" | b"." | b"..") && name.len() <= 255 && !name.contains(&0) && !name.contains(&b'/')
            );
            assert_eq!(row.remote_path, [b"far/", &row.item.name[..]].concat());
        }
        assert!(all.iter().any(|row| row.path == b"top/\xff"));
    }
}
