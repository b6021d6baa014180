//! Selects the entries that a restore was asked for.
//!
//! A request names paths and patterns. Only the subtrees of those paths and their context are read from the catalogs,
//! and each entry is tested against the patterns. A wanted entry needs its parent folders, so those are deferred until
//! something in them is wanted. The result must stay in path order.

use std::collections::VecDeque;

use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::restore::WantedEntry;
use zoneward_sectors::tree::entry::{Entry, EntryKind, is_below};
use zoneward_zone::catalogs::{CatalogEntries, Catalogs};
use zoneward_zone::errors::ZoneError;

use crate::tree::{Branch, Subtrees, join};
use crate::{EntryFilter, RestoreRequest};

/// The part of a branch that a request asks for. Paths are relative to the branch's top.
#[derive(Clone)]
pub(crate) struct RequestedPart<'a> {
    branch: &'a Branch,
    wanted: EntryFilter<'a>,
    /// No entry outside these counts as wanted.
    pub subtrees: Subtrees,
}

impl<'a> RequestedPart<'a> {
    pub fn new(request: &RestoreRequest<'a>, branch: &'a Branch) -> Self {
        let mut tops = Vec::new();
        for (held, at) in branch.sources().zip(branch.tops()) {
            tops.extend(request.subtrees_of(held).tops().iter().filter_map(|path| branch.relative(&join(&at, path))));
        }
        Self { branch, wanted: request.wanted, subtrees: Subtrees::new(tops) }
    }

    /// Whether a path is wanted under one of its names.
    pub fn wants(&self, path: &[u8], is_dir: bool) -> bool {
        let place = join(&self.branch.top, path);
        self.subtrees.holds(path) && self.branch.names(&place).any(|name| (self.wanted)(&name, is_dir))
    }

    /// All entries of the subtrees, the folders above them, and a few others.
    pub fn entries(&self, catalogs: Catalogs<'_>) -> Result<CatalogEntries<'a>, ZoneError> {
        let asked = self.clone();
        let wanted = move |path: &[u8]| asked.wants(path, false);
        let reported = self.branch.entries_to_restore(&self.branch.top, &self.subtrees, wanted, catalogs)?;
        // An outer source may hold a link at the root. That entry is dropped, because the extractor would refuse it.
        let is_root = self.branch.top.is_empty();
        let replaces_root = move |entry: &Entry| is_root && entry.path.is_empty() && entry.meta.kind != EntryKind::Dir;
        let entries = reported.map(|reported| reported.map(|t| t.entry));
        Ok(Box::new(entries.filter(move |entry| !matches!(entry, Ok(entry) if replaces_root(entry)))))
    }

    /// The wanted entries, and the folders above them.
    pub fn wishes(
        self,
        catalogs: Catalogs<'_>,
    ) -> Result<impl Iterator<Item = Result<WantedEntry, CatalogError>> + use<'a>, ZoneError> {
        let entries = self.entries(catalogs)?;
        Ok(WantedEntries::new(entries, move |path, is_dir| self.wants(path, is_dir)))
    }
}

/// Yields the wanted entries, and the directories above them. The input's hard links must already lead to wanted files.
pub(crate) struct WantedEntries<I, F> {
    entries: I,
    wanted: F,
    /// Directories above the current path that have not been let through yet.
    above: Vec<Entry>,
    ready: VecDeque<WantedEntry>,
}

impl<I, F: Fn(&[u8], bool) -> bool> WantedEntries<I, F> {
    pub fn new(entries: I, wanted: F) -> Self {
        Self { entries, wanted, above: Vec::new(), ready: VecDeque::new() }
    }

    fn take(&mut self, entry: Entry) {
        while let Some(dir) = self.above.last()
            && !is_below(&entry.path, &dir.path)
        {
            self.above.pop();
        }
        let is_dir = entry.meta.kind == EntryKind::Dir;
        if (self.wanted)(&entry.path, is_dir) {
            self.ready.extend(self.above.drain(..).map(|dir| WantedEntry { above: true, ..dir.into() }));
            self.ready.push_back(entry.into());
        } else if is_dir {
            self.above.push(entry);
        }
    }
}

impl<I: Iterator<Item = Result<Entry, CatalogError>>, F: Fn(&[u8], bool) -> bool> Iterator for WantedEntries<I, F> {
    type Item = Result<WantedEntry, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(wish) = self.ready.pop_front() {
                return Some(Ok(wish));
            }
            match self.entries.next()? {
                Ok(entry) => self.take(entry),
                Err(e) => return Some(Err(e)),
            }
        }
    }
}
