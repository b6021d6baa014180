//! Builds the next version of a mirror, and fetches as little as it can.
//!
//! A first pass reads the wanted catalog, the current tree and the next tree side by side, in path order. It deletes
//! wrong files from the next tree, and hard-links the unchanged ones from the current tree. A second pass restores the
//! rest, and reuses the parts that the old files have. The current tree must stay usable meanwhile, and a file in it
//! that differs from its entry must not reach the next one.

use std::collections::HashSet;

use rustix::fs::FileType;
use zoneward_sectors::extract::ExtractRoot;
use zoneward_sectors::restore::{RestoreProgress, RestoreReport, RestoreSettings, WantedEntry};
use zoneward_sectors::scan::walk::{ScanScope, ScannedEntry};
use zoneward_sectors::tree::accounts::has_access_list;
use zoneward_sectors::tree::attrs::read_xattrs;
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta, path_cmp};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::mirrors::MirrorContent;

use super::access::MirrorAccess;
use super::compare::{CatalogCursor, SourceCatalogs, Trust, is_same};
use super::layout::MirrorPlace;
use super::tree::{DiskTree, TreeItem, TreeWalk};
use super::{MirrorError, UpdateRequest};
use crate::pipeline::{Destination, Safeguards};
use crate::safeguards::stored_on_disk::{has_stamp, is_untouched};

/// The trees that a new one can take files from.
pub(super) struct Donors<'a> {
    /// The folder's content.
    pub held: MirrorContent,
    /// Whether its owners were matched by the same accounts as now.
    pub has_same_owners: bool,
    /// An older tree of the wanted version, whose files need no target.
    pub kept: Option<&'a DiskTree>,
}

pub(super) struct Built {
    /// The report, and the paths at which the next tree does not share the folder's files. `None` if the folder is
    /// right as it is; the next tree may then be incomplete.
    pub written: Option<(RestoreReport, ScanScope)>,
    /// What the safeguards have found, also among the files that were there already.
    pub findings: RestoreReport,
}

/// Makes the next tree complete and durable.
pub(super) fn build(
    stored: &SourceCatalogs<'_>,
    place: &MirrorPlace,
    Donors { held, has_same_owners, kept }: Donors<'_>,
    (request, access): (&UpdateRequest, &MirrorAccess),
    progress: &RestoreProgress,
) -> Result<Built, MirrorError> {
    let gone = || MirrorError::Unfit(t!("checkpoint {} no longer exists", request.version.seq));
    let wanted = || -> Result<_, MirrorError> {
        Ok(stored.entries(request.version)?.ok_or_else(gone)?.map(|entry| entry.map(WantedEntry::from)))
    };
    let current = place.current()?;
    let next = place.next()?;
    let before = if held.is_built { stored.entries(held.version)? } else { None };
    let mut linking = LinkPass {
        stored,
        before: CatalogCursor::new(before),
        in_current: current.walk(stored.focus)?,
        in_next: next.walk(stored.focus)?,
        current: &current,
        next: &next,
        kept: match kept {
            Some(tree) => Some((tree, tree.walk(stored.focus)?)),
            None => None,
        },
        safeguards: access.safeguards(stored)?,
        has_same_owners,
        taken: HashSet::new(),
        differs: false,
        apart: ScanScope::default(),
    };
    let mut safeguards = access.safeguards(stored)?;
    for wish in safeguards.pass(wanted()?) {
        stored.not_stopped()?;
        linking.entry(&wish?.entry)?;
    }
    linking.seek(None)?;
    let mut findings = RestoreReport::default();
    safeguards.report(&mut findings);
    if !linking.differs {
        return Ok(Built { written: None, findings });
    }

    // The findings have the torn files and the warnings about owners, so the report does not repeat them.
    let as_steady = |wish: WantedEntry| WantedEntry::from(Entry { unsteady: false, ..wish.entry });
    let entries = wanted()?.map(|wish| wish.map(as_steady));
    let safeguards = access.safeguards(stored)?;
    let is_linked = |entry: &Entry| {
        !matches!(entry.meta.kind, EntryKind::Dir | EntryKind::HardLink) && next.status(&entry.path).is_some()
    };
    let root = ExtractRoot::at(next.root()?).with_older(current.root()?);
    let fingerprint_key = *stored.zone.keys().fingerprint_key();
    let settings = RestoreSettings { threads: request.threads, verify: false, fresh: true, fingerprint_key };
    let to = Destination { root: &root, top: b"", settings, has: &is_linked };
    let read = || safeguards.restore(entries, to, stored.opener, progress).map_err(ZoneError::from);
    let mut report = stored.zone.stoppable_read(&progress.stop, read)?;
    report.owners.clear();
    report.bad_copies = stored.opener.take_reported();
    if report.failed_count > 0 {
        Err(MirrorError::Incomplete(report.into()))
    } else {
        Ok(Built { written: Some((report, linking.apart)), findings })
    }
}

/// The first pass. Afterwards the next tree has all folders, and no wrong file.
struct LinkPass<'a> {
    stored: &'a SourceCatalogs<'a>,
    /// The catalog that the current tree was built from.
    before: CatalogCursor,
    current: &'a DiskTree,
    in_current: TreeWalk,
    next: &'a DiskTree,
    in_next: TreeWalk,
    kept: Option<(&'a DiskTree, TreeWalk)>,
    /// For the entries of `before`.
    safeguards: Safeguards<'a>,
    has_same_owners: bool,
    /// The hard-linked files whose content was found to match. Each can stand for one entry only.
    taken: HashSet<(u64, u64)>,
    /// The current tree is not the wanted one.
    differs: bool,
    /// The paths at which the two trees will not have the same file, or an equal folder.
    apart: ScanScope,
}

/// Advances a walk to a path, and returns the entry there. `extra` gets the paths before it, without the content of
/// folders. Without a path, all that are left are extra.
fn seek(
    walk: &mut TreeWalk,
    path: Option<&[u8]>,
    mut extra: impl FnMut(&[u8]) -> Result<(), MirrorError>,
) -> Result<Option<Box<ScannedEntry>>, MirrorError> {
    while let Some(upcoming) = walk.upcoming() {
        if let Some(path) = path
            && path_cmp(upcoming, path).is_gt()
        {
            break;
        }
        match walk.next() {
            Some((at, TreeItem::Entry(seen))) if Some(&at[..]) == path => return Ok(Some(seen)),
            Some((at, _)) => {
                walk.skip_below(&at);
                extra(&at)?;
            }
            None => break,
        }
    }
    Ok(None)
}

/// Whether size, mtime, mode and owner are as wanted. A symlink has no mode.
fn has_attributes(now: &Meta, wanted: &Meta) -> bool {
    let has_mode = now.mode == wanted.mode || now.kind == EntryKind::Symlink;
    has_stamp(now, wanted) && has_mode && has_owner((now.uid, now.gid), wanted)
}

/// Only root can set owners.
fn has_owner(now: (u32, u32), wanted: &Meta) -> bool {
    now == (wanted.uid, wanted.gid) || !rustix::process::geteuid().is_root()
}

/// Whether a file has the entry's extended attributes. The very file that was backed up is not read.
fn has_xattrs(tree: &DiskTree, seen: &ScannedEntry, entry: &Entry) -> bool {
    if is_untouched(&seen.meta, entry) {
        return true;
    }
    let Some(file) = tree.open(seen) else { return false };
    read_xattrs(file).is_ok_and(|all| all == entry.xattrs)
}

/// Deletes a name in the next tree. It refuses a folder whose content the focus has not covered.
fn remove(stored: &SourceCatalogs<'_>, next: &DiskTree, at: &[u8]) -> Result<(), MirrorError> {
    if !stored.may_change(at) {
        let may_be_folder = match next.status(at) {
            Some(found) => found.file_type() == FileType::Directory,
            None => true,
        };
        if may_be_folder {
            return Err(MirrorError::Unexpected);
        }
    }
    next.remove(at)
}

impl LinkPass<'_> {
    /// The entries of the current and the next tree at a path. Extra names before it are deleted from the next tree.
    fn seek(&mut self, path: Option<&[u8]>) -> Result<[Option<Box<ScannedEntry>>; 2], MirrorError> {
        let differs = |at: &[u8]| {
            self.differs = true;
            self.apart.add_below(at);
            Ok(())
        };
        let current = seek(&mut self.in_current, path, differs)?;
        Ok([current, seek(&mut self.in_next, path, |at| remove(self.stored, self.next, at))?])
    }

    fn entry(&mut self, entry: &Entry) -> Result<(), MirrorError> {
        let path = &entry.path[..];
        let kind = entry.meta.kind;
        let mut kind_before = None;
        let mut is_unchanged = false;
        if let Some(before) = self.before.find(Some(path), drop)? {
            kind_before = Some(before.meta.kind);
            // The ids in an ACL do not show in a file's status.
            let may_have_other_ids = !self.has_same_owners && has_access_list(&before);
            let restored = self.safeguards.pass_one(before)?;
            is_unchanged = !may_have_other_ids && restored.is_some_and(|restored| is_same(&restored, entry));
        }
        if path.is_empty() {
            // The parent folders, on either node, may have been opened or closed since.
            let top = self.current.top()?;
            let has_access = top.mode & 0o777 == entry.meta.mode & 0o777 && has_owner((top.uid, top.gid), &entry.meta);
            self.differs |= !is_unchanged || !has_access;
            if kind != EntryKind::Dir {
                return Err(MirrorError::Unfit(t!("the source is a single file, and only folders can be mirrored")));
            }
            return Ok(());
        }

        let [in_current, in_next] = self.seek(Some(path))?;
        let stays_folder =
            kind == EntryKind::Dir && in_current.as_ref().is_some_and(|seen| seen.meta.kind == EntryKind::Dir);
        // A folder that was live is not read here, because a takeover may be waiting. Its first verification is due.
        let trust = if is_unchanged { Trust::Stamp } else { Trust::Unwritten };
        let mut reusable: Option<Box<ScannedEntry>> = None;
        if let Some(seen) = in_current
            && self.is_right(self.current, &seen, entry, trust)
            && (is_unchanged || self.claim(&seen, kind, kind_before))
        {
            reusable = Some(seen);
        }
        self.differs |= reusable.is_none();
        let stays = match &in_next {
            Some(there) => self.may_stay(there, entry, reusable.as_deref()),
            None => false,
        };
        match (&reusable, &in_next) {
            (None, _) if stays_folder => self.apart.add(path),
            (None, _) => self.apart.add_below(path),
            (Some(current), Some(there))
                if stays && kind != EntryKind::Dir && there.file_key() != current.file_key() =>
            {
                self.apart.add_below(path);
            }
            (Some(_), _) => {}
        }
        if stays {
            return Ok(());
        }

        // A focus has all that is in a new folder, but not the unchanged content of an old one.
        let is_new_folder = kind == EntryKind::Dir && kind_before != Some(EntryKind::Dir);
        if !self.stored.may_change(path) && !is_new_folder {
            return Err(MirrorError::Unexpected);
        }
        if in_next.is_some() {
            self.in_next.skip_below(path);
            remove(self.stored, self.next, path)?;
        }
        match (kind, reusable) {
            (EntryKind::Dir, _) => self.next.make_dir(path),
            (EntryKind::HardLink, _) => Ok(()),
            (_, None) => self.link_kept(entry),
            (_, Some(current)) => {
                if !self.next.link(self.current, &current)? {
                    self.apart.add_below(path);
                }
                Ok(())
            }
        }
    }

    /// Claims a file of the current tree for a changed entry. `false` if the file belongs to another entry: the names
    /// of one file may have become separate files with the same content.
    fn claim(&mut self, seen: &ScannedEntry, kind: EntryKind, kind_before: Option<EntryKind>) -> bool {
        if matches!(kind, EntryKind::Dir | EntryKind::HardLink) || seen.meta.nlink <= 1 {
            return true;
        }
        kind_before != Some(EntryKind::HardLink) && self.taken.insert(seen.file_key())
    }

    /// Whether the next tree may keep `there` for this entry. `reusable` is the current tree's file, if that is right.
    fn may_stay(&self, there: &ScannedEntry, entry: &Entry, reusable: Option<&ScannedEntry>) -> bool {
        match (entry.meta.kind, reusable) {
            (EntryKind::Dir, _) => there.meta.kind == EntryKind::Dir,
            // The restore makes sure that it is a name of the right file.
            (EntryKind::HardLink, _) => there.meta.kind != EntryKind::Dir,
            (_, Some(current)) if current.file_key() == there.file_key() => true,
            // An interrupted update may have fetched it.
            _ => there.meta.nlink == 1 && self.is_right(self.next, there, entry, Trust::Nothing),
        }
    }

    /// Takes a file from the kept tree, unless somebody has changed it there.
    fn link_kept(&mut self, entry: &Entry) -> Result<(), MirrorError> {
        let Some((tree, walk)) = &mut self.kept else { return Ok(()) };
        let tree = *tree;
        while let Some(upcoming) = walk.upcoming()
            && path_cmp(upcoming, &entry.path).is_lt()
        {
            walk.next();
        }
        if let Some(seen) = seek(walk, Some(&entry.path), |_| Ok(()))?
            && self.is_right(tree, &seen, entry, Trust::Nothing)
        {
            self.next.link(tree, &seen)?;
        }
        Ok(())
    }

    /// Whether a name on the disk equals the entry in all respects. Its stamp may be trusted only if an update
    /// made it from an equal entry.
    fn is_right(&self, tree: &DiskTree, seen: &ScannedEntry, entry: &Entry, trust: Trust) -> bool {
        let mut now = seen.meta;
        if entry.meta.kind == EntryKind::Dir {
            // A file that came and went has changed the folder's time.
            now.mtime = entry.meta.mtime;
        }
        if !has_attributes(&now, &entry.meta) {
            return false;
        }
        if trust != Trust::Stamp {
            let is_file = entry.meta.kind == EntryKind::File && seen.meta.kind == EntryKind::File;
            if !is_file || !has_xattrs(tree, seen, entry) {
                return false;
            }
        }
        self.stored.holds(tree, seen, entry, trust)
    }
}
