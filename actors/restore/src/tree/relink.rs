//! A catalog stores a file's content under its first name, and further names as hard links to that. A restore of only
//! some paths may want a link without its first name.
//!
//! Then the first wanted link takes the content, and later links point to it. The first name is looked up only when
//! such a link comes, so other links cost no memory. An error is returned in its place in the stream, and ends the
//! stream.

use std::collections::{HashMap, VecDeque};

use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::tree::entry::{Entry, EntryKind, Extent, path_cmp};
use zoneward_zone::catalogs::CatalogEntries;
use zoneward_zone::catalogs::seek::{CatalogRow, SeekChain};

/// Bytes of entries that are read ahead. Their first names are looked up in path order, because links into a store of
/// hashed names would otherwise open a catalog part each.
const BATCH_LEN: u64 = if cfg!(test) { 1000 } else { 16 << 20 };

/// The row and the entry that a hard link points to.
pub(super) fn holder_of(chain: &SeekChain, link: &Entry) -> Result<Option<(CatalogRow, Entry)>, CatalogError> {
    let Some(row) = chain.row(&link.link)? else { return Ok(None) };
    let entry = row.entry()?;
    Ok(if matches!(entry.meta.kind, EntryKind::Dir | EntryKind::HardLink) { None } else { Some((row, entry)) })
}

/// The memory that an entry takes, roughly. A link counts with the extents that it may get.
fn weight(entry: &Entry) -> u64 {
    let xattrs: usize = entry.xattrs.iter().map(|(name, value)| name.len() + value.len()).sum();
    let own = size_of::<Entry>() + entry.path.len() + entry.link.len() + entry.extents.len() * size_of::<Extent>();
    (own + xattrs) as u64 + entry.meta.size / 8192
}

/// Entries that are not wanted still pass, for the merge of nested sources, but as files with one name.
pub(super) struct RelinkedEntries<F> {
    entries: CatalogEntries<'static>,
    chain: SeekChain,
    wanted: F,
    /// The wanted name that has replaced each first name.
    moved: HashMap<Vec<u8>, Vec<u8>>,
    batch: VecDeque<Entry>,
    /// An error that follows the batch, and ends the stream.
    failure: Option<CatalogError>,
}

impl<F: Fn(&[u8]) -> bool> RelinkedEntries<F> {
    pub fn new(entries: CatalogEntries<'static>, chain: SeekChain, wanted: F) -> Self {
        Self { entries, chain, wanted, moved: HashMap::new(), batch: VecDeque::new(), failure: None }
    }

    fn fail(&mut self, e: CatalogError) {
        self.failure = Some(e);
        self.entries = Box::new(std::iter::empty());
    }

    /// Adds an entry to the batch. True if it is a wanted link whose first name is not wanted.
    fn push(&mut self, mut entry: Entry) -> bool {
        let is_link = entry.meta.kind == EntryKind::HardLink;
        let is_first_name = entry.meta.kind != EntryKind::Dir && entry.meta.nlink > 1;
        if (is_link || is_first_name) && !(self.wanted)(&entry.path) {
            entry.meta.nlink = 1;
            entry.meta.kind = EntryKind::File;
        }
        let is_orphan = entry.meta.kind == EntryKind::HardLink && !(self.wanted)(&entry.link);
        self.batch.push_back(entry);
        is_orphan
    }

    /// Reads one entry, or a whole batch if that one needs a lookup.
    fn fill(&mut self) {
        let mut orphans = Vec::new();
        let mut len = 0;
        while let Some(entry) = self.entries.next() {
            match entry {
                Ok(entry) => {
                    len += weight(&entry);
                    let is_orphan = self.push(entry);
                    if is_orphan {
                        orphans.push(self.batch.len() - 1);
                    }
                }
                Err(e) => self.fail(e),
            }
            if orphans.is_empty() || len >= BATCH_LEN {
                break;
            }
        }
        // The sort is stable, so the first link of a file stays first.
        orphans.sort_by(|a, b| path_cmp(&self.batch[*a].link, &self.batch[*b].link));
        for at in orphans {
            // An earlier error has truncated the batch before this link.
            if at >= self.batch.len() {
                continue;
            }
            if let Err(e) = self.relink(at) {
                self.batch.truncate(at);
                self.fail(e);
            }
        }
    }

    /// A link whose file is missing stays as it is, and the restore reports it.
    fn relink(&mut self, at: usize) -> Result<(), CatalogError> {
        let link = &mut self.batch[at];
        if let Some(first) = self.moved.get(&link.link) {
            link.link.clone_from(first);
        } else if let Some((_, holder)) = holder_of(&self.chain, link)? {
            self.moved.insert(std::mem::take(&mut link.link), link.path.clone());
            link.take_over(holder);
        }
        Ok(())
    }
}

impl<F: Fn(&[u8]) -> bool> Iterator for RelinkedEntries<F> {
    type Item = Result<Entry, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.batch.is_empty() {
            self.fill();
        }
        match self.batch.pop_front() {
            Some(entry) => Some(Ok(entry)),
            None => self.failure.take().map(Err),
        }
    }
}
