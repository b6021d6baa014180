//! The destination may contain a zone's live state directory, and the checkpoint may hold older files at the same
//! paths. This filter skips every entry in such directories, and lists them for the report. Entries must come in path
//! order.

use super::join;
use crate::extract::Extractor;
use crate::tree::entry::{Entry, EntryKind, is_below};

pub(super) struct HomeFilter<'t> {
    top: &'t [u8],
    /// The state directory that the last entries are in, as a path inside the source.
    home: Option<Vec<u8>>,
    /// The whole source is inside a state directory.
    all: bool,
    /// State directories that it would have written to.
    met: Vec<Vec<u8>>,
}

impl<'t> HomeFilter<'t> {
    /// For a source that is restored to `top`.
    pub fn new(extractor: &mut Extractor<'_>, top: &'t [u8]) -> Self {
        let ends = top.iter().enumerate().filter(|(_, b)| **b == b'/').map(|(i, _)| i);
        let around = [0].into_iter().chain(ends).filter_map(|i| top.get(..i));
        for dir in around {
            if dir.len() < top.len() && extractor.is_home(dir) {
                return Self { top, home: None, all: true, met: vec![dir.to_vec()] };
            }
        }
        Self { top, home: None, all: false, met: Vec::new() }
    }

    pub fn is_all(&self) -> bool {
        self.all
    }

    /// Whether an entry must be skipped. A `fresh` destination was empty, so it contains no state directory.
    pub fn spares(&mut self, extractor: &mut Extractor<'_>, entry: &Entry, fresh: bool) -> bool {
        if self.all {
            return true;
        }
        if let Some(home) = &self.home
            && is_below(&entry.path, home)
        {
            let at = join(self.top, home);
            if self.met.last() != Some(&at) {
                self.met.push(at);
            }
            return true;
        }
        self.home = None;
        if !fresh && entry.meta.kind == EntryKind::Dir && extractor.is_home(&join(self.top, &entry.path)) {
            self.home = Some(entry.path.clone());
        }
        self.home.is_some()
    }

    /// The skipped state directories.
    pub fn done(self) -> Vec<Vec<u8>> {
        self.met
    }
}
