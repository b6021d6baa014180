//! Skips the homes of zones that lie in the destination.

use super::join;
use crate::entry::{Entry, Kind, is_below};
use crate::extract::Extractor;

pub(super) struct Spare<'t> {
    top: &'t [u8],
    /// The home that the last entries lie in, as a path inside the source.
    home: Option<Vec<u8>>,
    /// All of it lies in a home.
    all: bool,
    /// Those in which something would have been written.
    met: Vec<Vec<u8>>,
}

impl<'t> Spare<'t> {
    /// For a restore whose root comes to lie at `top`.
    pub fn new(extractor: &mut Extractor<'_>, top: &'t [u8]) -> Self {
        let ends = top.iter().enumerate().filter(|(_, b)| **b == b'/').map(|(i, _)| i);
        let around = [0].into_iter().chain(ends).filter_map(|i| top.get(..i));
        let home = around.into_iter().find(|dir| dir.len() < top.len() && extractor.is_home(dir));
        Self { top, home: None, all: home.is_some(), met: home.map(<[u8]>::to_vec).into_iter().collect() }
    }

    pub fn is_all(&self) -> bool {
        self.all
    }

    /// Whether nothing is to be done for an entry. Where nothing was there before, there is no home either.
    pub fn spares(&mut self, extractor: &mut Extractor<'_>, entry: &Entry, fresh: bool) -> bool {
        if self.all {
            return true;
        }
        if let Some(home) = self.home.as_ref().filter(|home| is_below(&entry.path, home)) {
            let at = join(self.top, home);
            if self.met.last() != Some(&at) {
                self.met.push(at);
            }
            return true;
        }
        self.home = None;
        if !fresh && entry.meta.kind == Kind::Dir && extractor.is_home(&join(self.top, &entry.path)) {
            self.home = Some(entry.path.clone());
        }
        self.home.is_some()
    }

    /// The homes that were left alone.
    pub fn done(self) -> Vec<Vec<u8>> {
        self.met
    }
}
