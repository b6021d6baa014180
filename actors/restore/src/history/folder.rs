//! Lists the entries directly in a folder, page by page, and on request those that are gone.
//!
//! A folder may be huge, so a page must not read all of it. Each catalog gives its next few names, the smallest of all
//! are taken, and each of those is looked up in the checkpoint. Folders that only lead to a source are listed too.

use std::borrow::Borrow;
use std::collections::HashSet;

use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::tree::entry::path_cmp;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::{absolute, is_within};

use super::{CheckpointRef, History, HistoryItem, LastSighting, NameFilter};
use crate::HeldSource;
use crate::tree::below;

/// One page of the entries directly in a folder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FolderPage {
    pub items: Vec<HistoryItem>,
    /// The names of folders that lead to a source, and are not stored themselves or cannot be read here.
    pub ways: Vec<Vec<u8>>,
    /// The name after which the next page begins, if there is one.
    pub next: Option<Vec<u8>>,
    /// Entries of earlier checkpoints and recovery points only. [`History::folder`] has none.
    pub gone: Vec<LastSighting>,
}

/// A folder's name, and the name after which a page of it begins.
type PageStart<'a> = (&'a [u8], Option<&'a [u8]>);

/// The entry of a folder that leads to a source below it. A name with a label or a scheme is directly in `/`.
fn way(folder: &[u8], source: &[u8]) -> Option<Vec<u8>> {
    if source == folder || !is_within(source, folder) {
        return None;
    }
    if folder.first() != source.first() {
        return Some(source.to_vec());
    }
    let step = below(source, folder).split(|b| *b == b'/').next().unwrap_or_default();
    Some(absolute(folder, step))
}

impl History {
    /// Up to `limit` entries directly in a folder, in path order. Deeper entries are not read, and neither are sources
    /// that only the owner's key opens.
    pub fn folder(
        &self,
        checkpoint: CheckpointId,
        name: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<FolderPage, ZoneError> {
        let names = self.names((name, after), limit, self.sources(checkpoint).held.iter())?;
        Ok(self.page(checkpoint, name, limit, names)?.0)
    }

    /// The page of a folder that has one entry at most; `None` if it has more.
    pub fn lone(&self, checkpoint: CheckpointId, name: &[u8]) -> Result<Option<FolderPage>, ZoneError> {
        let names = self.names((name, None), 1, self.sources(checkpoint).held.iter())?;
        if names.len() > 1 {
            return Ok(None);
        }
        Ok(Some(self.page(checkpoint, name, 1, names)?.0))
    }

    /// Like [`Self::folder`], with the entries that only earlier checkpoints or the history's recovery points hold.
    pub fn folder_ever(
        &self,
        checkpoint: CheckpointId,
        name: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<FolderPage, ZoneError> {
        let past = self.back_from(checkpoint);
        let held = |at: &CheckpointRef| self.surviving(at.checkpoint);
        // Each entry that ever existed has a line in some layer.
        let mut seen = HashSet::new();
        let layers = past.iter().flat_map(held).flat_map(|source| {
            let new: Vec<_> = source.layers.iter().copied().filter(|layer| seen.insert(*layer)).collect();
            new.into_iter().map(move |layer| HeldSource { layers: vec![layer], ..source.clone() })
        });
        let mut names = self.names((name, after), limit, layers)?;
        let mut saves = self.last_saves(NameFilter::Children(name, after), limit.saturating_add(1))?;
        names.extend(saves.keys().cloned());
        names.sort_by(|a, b| path_cmp(a, b));
        names.dedup();
        let (mut page, others) = self.page(checkpoint, name, limit, names)?;
        let up_to = past.first().map_or(0, |at| at.seq);
        for (child, of_child) in others.iter().zip(self.pasts(&others, up_to)?) {
            let led_to_source =
                |at: &&CheckpointRef| held(at).iter().any(|source| way(name, &source.name).as_ref() == Some(child));
            let in_backups = match of_child.last {
                Some((last, item)) => Some((last, Some(item))),
                None => past.iter().find(led_to_source).map(|last| (*last, None)),
            };
            let sighting =
                in_backups.map(|(last, item)| LastSighting { name: child.clone(), item, last, moment_ms: None });
            page.gone.extend(LastSighting::later(sighting, saves.remove(child)));
        }
        Ok(page)
    }

    /// Like [`Self::folder_ever`], without the entries that the checkpoint holds.
    pub fn gone_from_folder(
        &self,
        checkpoint: CheckpointId,
        name: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<FolderPage, ZoneError> {
        let mut found = FolderPage { next: after.map(<[u8]>::to_vec), ..FolderPage::default() };
        while !self.is_stopped() {
            let page = self.folder_ever(checkpoint, name, found.next.as_deref(), limit.saturating_mul(10))?;
            found.gone.extend(page.gone);
            found.next = page.next;
            if found.gone.len() > limit {
                found.gone.truncate(limit);
                return Ok(FolderPage { next: found.gone.last().map(|last| last.name.clone()), ..found });
            }
            if found.next.is_none() {
                return Ok(found);
            }
        }
        Err(ZoneError::Interrupted)
    }

    /// The names that these chains have for a page, and one more if there is a next page.
    fn names(
        &self,
        from: PageStart<'_>,
        limit: usize,
        chains: impl Iterator<Item = impl Borrow<HeldSource>>,
    ) -> Result<Vec<Vec<u8>>, ZoneError> {
        let mut all = Vec::new();
        let enough = limit.saturating_add(1);
        for held in chains {
            all.extend(self.names_in(held.borrow(), from, enough)?);
            all.sort_by(|a, b| path_cmp(a, b));
            all.dedup();
            all.truncate(enough);
        }
        Ok(all)
    }

    /// The page of these names of a folder, and those of them that the checkpoint lacks.
    fn page(
        &self,
        checkpoint: CheckpointId,
        folder: &[u8],
        limit: usize,
        mut all: Vec<Vec<u8>>,
    ) -> Result<(FolderPage, Vec<Vec<u8>>), ZoneError> {
        let has_more = all.len() > limit;
        all.truncate(limit);
        let next = if has_more { all.last().cloned() } else { None };
        let mut page = FolderPage { next, ..FolderPage::default() };
        let mut others = Vec::new();
        let ways: Vec<_> = self.sources(checkpoint).held.iter().filter_map(|h| way(folder, &h.name)).collect();
        for child in all {
            match self.item(checkpoint, &child) {
                Ok(Some(item)) => page.items.push(item),
                Ok(None) | Err(ZoneError::OwnerOnly(_)) if ways.contains(&child) => page.ways.push(child),
                Ok(None) | Err(ZoneError::OwnerOnly(_)) => others.push(child),
                Err(e) => return Err(e),
            }
        }
        Ok((page, others))
    }

    /// Up to `limit` names that one source has for a page.
    fn names_in(
        &self,
        held: &HeldSource,
        (name, after): PageStart<'_>,
        limit: usize,
    ) -> Result<Vec<Vec<u8>>, ZoneError> {
        if let Some(way) = way(name, &held.name) {
            return Ok(match after {
                Some(after) if path_cmp(&way, after).is_le() => Vec::new(),
                _ => vec![way],
            });
        }
        // A name with a label comes after all paths.
        let is_alike = |other: &[u8]| other.first() == name.first();
        let holds_folder = is_within(name, &held.name) && is_alike(&held.name);
        let starts_behind_paths = after.is_some_and(|after| !is_alike(after));
        if !holds_folder || starts_behind_paths || !self.parts.are_open(&held.layers) {
            return Ok(Vec::new());
        }
        let after = after.map(|after| below(after, &held.name));
        let children = self.chain(held)?.children(below(name, &held.name), after, limit)?;
        Ok(children.iter().map(|path| absolute(&held.name, path)).collect())
    }
}
