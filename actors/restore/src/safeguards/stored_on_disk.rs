//! Tells a restore which files on the disk a checkpoint holds, so that it may replace them without moving them aside.
//!
//! The disk most likely has the versions of the newest checkpoint. That catalog is read beside the restored one, in
//! path order, and each request gets the entry of its path. In doubt nothing counts as stored, so that no sole copy is
//! lost.

use std::collections::HashMap;
use std::fs::File;

use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sectors::restore::{NewestEntry, WantedEntry};
use zoneward_sectors::scan::database;
use zoneward_sectors::tree::entry::{Entry, Meta, path_cmp};
use zoneward_zone::Zone;
use zoneward_zone::catalogs::{CatalogEntries, Catalogs};
use zoneward_zone::errors::ZoneError;

use crate::RestoreRequest;
use crate::planning::filter::RequestedPart;
use crate::planning::plan::near;
use crate::planning::source_destinations::SourcePlace;
use crate::tree::{Branch, PlacedSource, branches, rebased};

/// Adds to each request the entry that the [compared checkpoint](compared_checkpoint) has at its path.
pub(crate) struct WithNewest<I> {
    wishes: I,
    newest: Newest,
}

enum Newest {
    /// The restored checkpoint itself is compared.
    This,
    Other(Box<std::iter::Peekable<CatalogEntries<'static>>>),
    /// Nothing counts as stored: the destination is empty, all is to be kept, or the catalog cannot be read.
    Unknown,
}

impl Newest {
    /// The compared checkpoint's version of an entry. Calls must come in path order.
    fn version_of(&mut self, restored: &Entry) -> NewestEntry {
        let entries = match self {
            Self::This => return NewestEntry::This,
            Self::Unknown => return NewestEntry::Nothing,
            Self::Other(entries) => entries,
        };
        while let Some(Ok(next)) = entries.peek()
            && path_cmp(&next.path, &restored.path).is_lt()
        {
            entries.next();
        }
        if let Some(Ok(next)) = entries.peek()
            && next.path != restored.path
        {
            return NewestEntry::Nothing;
        }
        match entries.next() {
            Some(Ok(entry)) if entry == *restored => NewestEntry::This,
            Some(Ok(entry)) => NewestEntry::Other(Box::new(entry)),
            Some(Err(_)) => {
                *self = Self::Unknown;
                NewestEntry::Nothing
            }
            None => NewestEntry::Nothing,
        }
    }
}

/// The checkpoint whose files the destination probably has. `None` stands for the restored one. In place, that is the
/// newest. A separate folder that is restored to again and again has the newest one of the others.
fn compared_checkpoint(
    mut newest_first: impl Iterator<Item = CheckpointId>,
    restored: CheckpointId,
    is_in_place: bool,
) -> Option<CheckpointId> {
    if is_in_place { newest_first.next().filter(|id| *id != restored) } else { newest_first.find(|id| *id != restored) }
}

impl<I> WithNewest<I> {
    pub fn new(
        wishes: I,
        zone: &Zone,
        catalogs: Catalogs<'_>,
        request: &RestoreRequest<'_>,
        branch: &Branch,
        fresh: bool,
    ) -> Self {
        if fresh || request.options.keep_replaced {
            return Self { wishes, newest: Newest::Unknown };
        }
        let newest_first = zone.state().history().rev().map(|c| c.id);
        let newest = match compared_checkpoint(newest_first, request.checkpoint, request.to.is_none()) {
            None => Newest::This,
            Some(id) => newest(zone, catalogs, request, branch, id).unwrap_or(Newest::Unknown),
        };
        Self { wishes, newest }
    }
}

/// A checkpoint's entries at a branch's location. If it has no source there, the restored state is the newest one.
fn newest(
    zone: &Zone,
    catalogs: Catalogs<'_>,
    request: &RestoreRequest<'_>,
    branch: &Branch,
    id: CheckpointId,
) -> Result<Newest, ZoneError> {
    // The branch's sources keep their locations in both, whichever links the other checkpoint holds on the path.
    let here: HashMap<SourceId, Vec<u8>> = branch.sources().map(|held| held.source).zip(branch.tops()).collect();
    let mut placed = Vec::new();
    for SourcePlace { held, at, stays, .. } in near(zone, catalogs, request, id) {
        if stays.is_some() || !catalogs.are_open(&held.layers) {
            continue;
        }
        if let Some(at) = here.get(&held.source).cloned().or(at.ok()) {
            placed.push(PlacedSource { at, held, mute: false });
        }
    }
    let mut all = rebased(branches(zone.state(), id, placed), &request.base_place());
    all.retain(|b| b.meets(branch));
    // The same catalogs in the same order give the same entries.
    let there = all.iter().flat_map(Branch::sources).map(|h| (h.source, &h.layers));
    if all.is_empty() || there.eq(branch.sources().map(|h| (h.source, &h.layers))) {
        return Ok(Newest::This);
    }
    all.sort_by(|a, b| path_cmp(&a.top, &b.top));
    let mut lines: Vec<CatalogEntries<'static>> = Vec::new();
    let subtrees = RequestedPart::new(request, branch).subtrees;
    let seeker = catalogs.seeker();
    for other in &all {
        let reported = other.open(&seeker, zone.state())?.select(&branch.in_tree(b""), &subtrees, |_| true)?;
        lines.push(Box::new(reported.map(|reported| reported.map(|t| t.entry))));
    }
    // Several branches may be inside the restored one. They are sorted, so the entries stay in path order.
    let lines: CatalogEntries<'static> = Box::new(lines.into_iter().flatten());
    Ok(Newest::Other(Box::new(lines.peekable())))
}

impl<I: Iterator<Item = Result<WantedEntry, CatalogError>>> Iterator for WithNewest<I> {
    type Item = Result<WantedEntry, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut wish = match self.wishes.next()? {
            Ok(wish) => wish,
            Err(e) => return Some(Err(e)),
        };
        wish.held = self.newest.version_of(&wish.entry);
        Some(Ok(wish))
    }
}

pub(crate) fn has_stamp(now: &Meta, then: &Meta) -> bool {
    now.size == then.size && now.mtime == then.mtime
}

/// Whether it is the very file that was backed up, and has not changed since.
pub(crate) fn is_untouched(now: &Meta, entry: &Entry) -> bool {
    let then = &entry.meta;
    let is_same_inode = then.ino != 0 && now.ino == then.ino;
    is_same_inode && now.ctime == then.ctime && has_stamp(now, then) && !entry.unsteady
}

/// Whether no program has given a file other bytes than its entry has. The disk may still have damaged it, so this
/// is no reason to make the file live, or to delete it.
pub(crate) fn is_unwritten(file: &File, now: &Meta, entry: &Entry) -> bool {
    // A backup copies a database together with its log, and so stores other bytes than the file has.
    let may_be_database = now.size.is_multiple_of(512);
    is_untouched(now, entry) && (!may_be_database || matches!(database::is_one(file), Ok(false)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_is_compared_with_the_newest_checkpoint_and_a_separate_folder_with_the_newest_other() {
        let id = |n: u8| CheckpointId([n; 16]);
        for (restored, is_in_place, compared) in
            [(3, true, None), (1, true, Some(3)), (3, false, Some(2)), (1, false, Some(3))]
        {
            let newest_first = [id(3), id(2), id(1)].into_iter();
            assert_eq!(compared_checkpoint(newest_first, id(restored), is_in_place), compared.map(id));
        }
        assert_eq!(compared_checkpoint(std::iter::once(id(1)), id(1), false), None);
    }
}
