//! A share with access-based enumeration does not list what the account may not read. A folder that becomes
//! inaccessible then looks deleted, and would silently leave the backups.
//!
//! So on such a share, a stored path that the listing lacks is opened by its name. If that is denied, it keeps its last
//! version. A path that has never been readable cannot be found at all, so each backup warns that the share hides
//! files.
//!
//! A name that was stored with `%%` and a hash cannot be opened, and counts as deleted. This was tested against Samba;
//! for Windows it rests on Microsoft's documentation.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_sectors::catalog::MergedEntries;
use zoneward_sectors::scan::diff::{Differ, WhyUnlisted};
use zoneward_sectors::scan::walk::ExcludeFilter;
use zoneward_sectors::tree::entry::{Entry, EntryKind, is_at_or_below};
use zoneward_targets::remote::RemoteFault;

use super::connections::RemoteConnections;
use super::walk::RemoteWalk;

pub const HIDES: &str = "its share hides files that this account cannot read, so files may be missing from the \
     backup without being reported. Disable access-based enumeration on that computer (docs/sources/other-computers.md)";

/// Whether the server hides files. A failed login is for the walk to report.
pub(super) fn hides(line: &RemoteConnections) -> bool {
    line.wait(&line.begin(0, |remote, _| remote.caveats())).is_ok_and(|caveats| caveats.hides_closed)
}

/// `None` if the server lists all that it has.
pub(super) fn why_unlisted(line: &RemoteConnections, excludes: &ExcludeFilter) -> Option<WhyUnlisted> {
    if !hides(line) {
        return None;
    }
    let line = line.clone();
    let excludes = excludes.clone();
    // One request suffices for a deleted folder and all below it.
    let mut last_gone: Option<Vec<u8>> = None;
    Some(Box::new(move |stored: &Entry| {
        if last_gone.as_ref().is_some_and(|top| is_at_or_below(&stored.path, top)) {
            return None;
        }
        if !excludes(&stored.path, stored.meta.kind == EntryKind::Dir) {
            let path = stored.path.clone();
            match line.wait(&line.begin(0, move |remote, _| remote.is_closed(&path))) {
                Ok(true) => return Some(io::Error::other(RemoteFault::Denied)),
                Err(fault) => return Some(io::Error::other(fault)),
                Ok(false) => {}
            }
        }
        last_gone = Some(stored.path.clone());
        None
    }))
}

/// A stored path that the listing lacks and that may still be there, with the reason.
pub(super) type UnlistedPath = (Vec<u8>, Text);

/// The paths of the newest backup that the share hides. A full or differential backup has no base that would bring them
/// up, so this lists the folders once more.
pub(super) fn unlisted_of(
    newest: MergedEntries,
    line: &RemoteConnections,
    excludes: &ExcludeFilter,
) -> Vec<UnlistedPath> {
    let Some(mut ask) = why_unlisted(line, excludes) else { return Vec::new() };
    let found: Arc<Mutex<Vec<UnlistedPath>>> = Arc::default();
    let noted = found.clone();
    let ask_and_note: WhyUnlisted = Box::new(move |stored: &Entry| {
        let why = ask(stored)?;
        noted.lock().push((stored.path.clone(), Text::of(&why)));
        Some(why)
    });
    let walk = RemoteWalk::new(line.clone(), excludes.clone(), Arc::default());
    for change in Differ::new(walk, newest, false, false).with_why_unlisted(Some(ask_and_note)) {
        // The survey reports an unresponsive computer. A damaged catalog must not stop the backup that replaces it.
        if change.is_err() || line.seen().silence.is_some() {
            break;
        }
    }
    std::mem::take(&mut *found.lock())
}
