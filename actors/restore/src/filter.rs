//! Picks the wanted entries out of a tree.

use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::entry::{Entry, Kind, is_below};
use zoneward_sectors::restore::Wish;
use zoneward_zone::paths::absolute;

use super::Wanted;
use super::tree::Links;

/// Lets wanted entries through, and the directories above them; and files that a wanted hard link needs.
pub struct Filter<'a, I> {
    entries: I,
    top: &'a [u8],
    wanted: Wanted<'a>,
    /// Directories above the current path that have not been let through yet.
    above: Vec<Entry>,
    ready: std::collections::VecDeque<Wish>,
    links: Links,
}

impl<'a, I> Filter<'a, I> {
    pub fn new(entries: I, top: &'a [u8], wanted: Wanted<'a>) -> Self {
        Self { entries, top, wanted, above: Vec::new(), ready: Default::default(), links: Links::default() }
    }

    fn take(&mut self, mut e: Entry) {
        while self.above.last().is_some_and(|d| !is_below(&e.path, &d.path)) {
            self.above.pop();
        }
        let is_dir = e.meta.kind == Kind::Dir;
        if !(self.wanted)(&absolute(self.top, &e.path), is_dir) {
            if is_dir {
                self.above.push(e);
            } else {
                self.links.leave(e);
            }
            return;
        }
        self.links.mend(&mut e);
        self.ready.extend(self.above.drain(..).map(|e| Wish { above: true, ..e.into() }));
        self.ready.push_back(e.into());
    }
}

impl<I: Iterator<Item = Result<Entry, CatalogError>>> Iterator for Filter<'_, I> {
    type Item = Result<Wish, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(wish) = self.ready.pop_front() {
                return Some(Ok(wish));
            }
            match self.entries.next()? {
                Ok(e) => self.take(e),
                Err(e) => return Some(Err(e)),
            }
        }
    }
}
