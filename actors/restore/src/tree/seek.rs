//! Restoring one file, or listing one folder, must not read catalogs of millions of entries. This file seeks to the
//! wanted paths of a branch instead.
//!
//! The merge of nested sources ([`BranchEntries`]) decides whether a source found a path gone by the entries around
//! that path: the folders above it, whether they are empty, and whether they are caches. Those entries are the path's
//! *context*, and are read too. With them, the merge must give the same answer as after reading everything.

use std::collections::BTreeSet;
use std::sync::Arc;

use zoneward_model::records::State;
use zoneward_sectors::beneath::split;
use zoneward_sectors::catalog::{CatalogError, CatalogLine, MergedEntries};
use zoneward_sectors::tree::entry::{Entry, Stamp, is_at_or_below, is_below, path_cmp};
use zoneward_zone::catalogs::seek::{CatalogRow, SeekChain, Seeker};
use zoneward_zone::catalogs::{self, CatalogsError, LayerLines};

use super::entries::CACHE_TAG;
use super::logs::database_of;
use super::relink::{RelinkedEntries, holder_of};
use super::{Branch, BranchEntries, BranchSource, below, from_base, join};

pub type SelectedEntries<'a> = BranchEntries<catalogs::CatalogEntries<'a>>;

/// The roots of some subtrees, in path order. None is in another.
#[derive(Clone, Debug)]
pub(crate) struct Subtrees(Arc<[Vec<u8>]>);

impl Subtrees {
    pub fn new(tops: impl IntoIterator<Item = Vec<u8>>) -> Self {
        let mut tops = Vec::from_iter(tops);
        tops.sort_by(|a, b| path_cmp(a, b));
        tops.dedup_by(|next, kept| is_at_or_below(next, kept));
        Self(tops.into())
    }

    pub fn all() -> Self {
        Self::new([Vec::new()])
    }

    pub fn tops(&self) -> &[Vec<u8>] {
        &self.0
    }

    pub fn holds(&self, path: &[u8]) -> bool {
        let begun = self.0.partition_point(|top| path_cmp(top, path).is_le());
        self.0[..begun].last().is_some_and(|top| is_at_or_below(path, top))
    }
}

/// The folders above a path, the nearest first.
pub(crate) fn ancestors(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(Some(path), |path| if path.is_empty() { None } else { Some(split(path).0) }).skip(1)
}

/// The context that a folder gives: itself and its cache tag, both with the entry that follows. `from` reads the
/// folder's entries from a path on.
pub(crate) fn context_in<I: Iterator<Item = Result<Entry, CatalogError>>>(
    dir: &[u8],
    from: impl Fn(&[u8]) -> Result<I, CatalogError>,
) -> Result<Vec<Entry>, CatalogError> {
    from(dir)?.take(2).chain(from(&join(dir, CACHE_TAG))?.take(2)).collect()
}

/// Sorts some entries, and turns them into a catalog layer.
pub(crate) fn run_of(mut entries: Vec<Entry>) -> LayerLines {
    entries.sort_by(|a, b| path_cmp(&a.path, &b.path));
    entries.dedup_by(|a, b| a.path == b.path);
    Box::new(entries.into_iter().map(|entry| Ok(CatalogLine::Entry(entry))))
}

/// A branch whose catalogs are open for seeking. A *place* is a path in the whole tree.
pub(crate) struct OpenBranch {
    speakers: Arc<Vec<BranchSource>>,
    chains: Vec<SeekChain>,
}

/// A catalog's row, and the number of its source in the branch.
pub(crate) struct BranchRow {
    by: usize,
    pub row: CatalogRow,
}

impl Branch {
    /// Opens the branch for seeking. No catalog is read yet.
    pub(crate) fn open(&self, seeker: &Seeker, state: &State) -> Result<OpenBranch, CatalogsError> {
        let chains = self.sources().map(|held| seeker.chain(state, &held.layers)).collect::<Result<_, _>>()?;
        Ok(OpenBranch { speakers: self.speakers.clone(), chains })
    }
}

impl OpenBranch {
    fn sides(&self) -> impl Iterator<Item = (&BranchSource, &SeekChain)> {
        self.speakers.iter().zip(&self.chains)
    }

    pub fn is_nested(&self) -> bool {
        self.chains.len() > 1
    }

    /// The entries in some subtrees of the place `top`, and the folders above them. All paths are relative to `top`.
    ///
    /// Hard links are right among the files of the subtrees that are `wanted`. The caller must drop all other files,
    /// and the other folders outside of the subtrees.
    pub fn select<'a>(
        &self,
        top: &[u8],
        subtrees: &Subtrees,
        wanted: impl Fn(&[u8]) -> bool + Clone + Send + 'a,
    ) -> Result<SelectedEntries<'a>, CatalogError> {
        let places = Vec::from_iter(subtrees.tops().iter().map(|path| join(top, path)));
        let mut sides: Vec<catalogs::CatalogEntries<'a>> = Vec::new();
        for (speaker, chain) in self.sides() {
            let own = Subtrees::new(places.iter().filter_map(|place| from_base(place, &speaker.at)));
            let mut entries = chain.subtrees(own.tops().to_vec())?;
            let context = self.context(chain, &speaker.at, &places)?;
            if !context.is_empty() {
                let lines: LayerLines = Box::new(entries.map(|entry| entry.map(CatalogLine::Entry)));
                entries = Box::new(MergedEntries::new(vec![run_of(context), lines])?);
            }
            let is_mute = speaker.mute;
            let at = speaker.at.clone();
            let top = top.to_vec();
            let wanted = wanted.clone();
            let comes = move |path: &[u8]| !is_mute && own.holds(path) && wanted(below(&join(&at, path), &top));
            sides.push(Box::new(RelinkedEntries::new(entries, chain.clone(), comes)));
        }
        Ok(BranchEntries::new(self.speakers.clone(), top, sides))
    }

    /// The entries of the source at `at` that the merge needs for some places: their ancestors and their context.
    fn context(&self, chain: &SeekChain, at: &[u8], places: &[Vec<u8>]) -> Result<Vec<Entry>, CatalogError> {
        let mut context = Vec::new();
        let mut seen = BTreeSet::new();
        for place in places {
            for dir in ancestors(place) {
                if !is_at_or_below(dir, at) {
                    break;
                }
                let is_new = seen.insert(dir);
                if !is_new {
                    break;
                }
                let dir = below(dir, at);
                if self.is_nested() {
                    context.extend(context_in(dir, |from| Ok(chain.range(from, dir)))?);
                } else {
                    context.extend(chain.get(dir)?);
                }
            }
            // A log of SQLite is judged by the database beside it.
            if let Some(database) = database_of(place)
                && is_at_or_below(database, at)
            {
                context.extend(chain.get(below(database, at))?);
            }
        }
        Ok(context)
    }

    /// The row at a path, from its authoritative source.
    pub fn row(&self, place: &[u8]) -> Result<Option<BranchRow>, CatalogError> {
        let mut rows = Vec::new();
        let mut sources_around = 0;
        for (by, (speaker, chain)) in self.sides().enumerate() {
            if is_at_or_below(place, &speaker.at) {
                sources_around += 1;
                if let Some(row) = chain.row(below(place, &speaker.at))? {
                    rows.push(BranchRow { by, row });
                }
            }
        }
        if sources_around == 1 || rows.is_empty() {
            return Ok(rows.pop());
        }
        let mut sides = Vec::new();
        for (by, (speaker, chain)) in self.sides().enumerate() {
            let entries = match rows.iter().find(|row| row.by == by) {
                Some(held) => vec![held.row.entry()?],
                None if is_at_or_below(place, &speaker.at) => nearest_context(chain, below(place, &speaker.at))?,
                None => Vec::new(),
            };
            sides.push(MergedEntries::new(vec![run_of(entries)])?);
        }
        Ok(match BranchEntries::new(self.speakers.clone(), place, sides).next().transpose()? {
            Some(reported) if reported.entry.path.is_empty() => rows.into_iter().find(|row| row.by == reported.by),
            _ => None,
        })
    }

    /// The entry of a row. A folder without times gets that of its backup.
    pub fn entry(&self, of: &BranchRow) -> Result<Entry, CatalogError> {
        let mut entry = of.row.entry()?;
        let stored = entry.meta.mtime;
        self.speakers[of.by].date(&mut entry.meta);
        if entry.meta.mtime != stored {
            entry.meta.ctime = entry.meta.mtime;
        }
        Ok(entry)
    }

    /// The time of its newest backup.
    pub fn read_at(&self) -> Stamp {
        self.speakers.iter().map(BranchSource::read_at).max().unwrap_or_default()
    }

    /// The file of the hard link that a row holds.
    pub fn holder(&self, of: &BranchRow, link: &Entry) -> Result<Option<(BranchRow, Entry)>, CatalogError> {
        Ok(holder_of(&self.chains[of.by], link)?.map(|(row, entry)| (BranchRow { by: of.by, row }, entry)))
    }

    /// The path of a folder's first child, or of the child after another one. A child counts if any source has an entry
    /// at or below it.
    pub fn next_child(&self, dir: &[u8], after: Option<&[u8]>) -> Result<Option<Vec<u8>>, CatalogError> {
        // A zero byte sorts right after the slash, so this skips all that is below the last child.
        let from = match after {
            Some(child) => [child, b"\0"].concat(),
            None => join(dir, b"\0"),
        };
        let mut places = Vec::new();
        for (speaker, chain) in self.sides() {
            let at = &speaker.at;
            if is_at_or_below(dir, at) {
                let next = chain.rows(below(&from, at), below(dir, at))?.next().transpose()?;
                if let Some(row) = next {
                    places.push(join(at, row.path()));
                }
            } else if is_below(at, dir) && path_cmp(at, &from).is_gt() {
                places.push(at.clone());
            }
        }
        let Some(first) = places.iter().min_by(|a, b| path_cmp(a, b)) else { return Ok(None) };
        Ok(below(first, dir).split(|b| *b == b'/').next().map(|name| join(dir, name)))
    }

    pub fn place(&self, of: &BranchRow) -> Vec<u8> {
        join(&self.speakers[of.by].at, of.row.path())
    }

    /// A number that no other row of the branch has.
    pub fn number(&self, of: &BranchRow) -> u64 {
        self.chains[..of.by].iter().map(SeekChain::row_count).sum::<u64>() + self.chains[of.by].number(&of.row)
    }

    /// The row with a [`Self::number`].
    pub fn numbered(&self, mut number: u64) -> Result<BranchRow, CatalogError> {
        for (by, chain) in self.chains.iter().enumerate() {
            if number < chain.row_count() {
                return Ok(BranchRow { by, row: chain.numbered(number)? });
            }
            number -= chain.row_count();
        }
        Err(CatalogError::Other)
    }
}

/// The context of a path that a source lacks. Only the deepest entry above it matters.
fn nearest_context(chain: &SeekChain, path: &[u8]) -> Result<Vec<Entry>, CatalogError> {
    for dir in ancestors(path) {
        if chain.row(dir)?.is_some() {
            return context_in(dir, |from| Ok(chain.range(from, dir)));
        }
    }
    Ok(Vec::new())
}
