//! Finds stored entries by a pattern or by words, in one checkpoint or in all. Merging the catalogs of each checkpoint
//! would take far too long.
//!
//! So the file names in each part's index are scanned once, however many checkpoints share the part. Only the
//! *candidates* that this finds are merged, and then tested by their whole name. The scan must miss no line that could
//! match, not even one that deletes a file. The cache of candidates is bounded.

mod series;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::channel;

use parking_lot::Mutex;
use zoneward_model::sources::path_clashes::bare;
use zoneward_sectors::catalog::{CatalogError, CatalogLine, MergedEntries};
use zoneward_sectors::ids::{CheckpointId, LayerId};
use zoneward_sectors::scan::glob::{Excludes, PatternError};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::dropped;
use zoneward_zone::util::paths::absolute;

use super::chain::LineStream;
use super::index::PartIndex;
use super::normalize::plain;
use super::parts::{IndexedParts, PartId, weight};
use super::walk::{BranchSource, BranchWalk, MergeContext, everything, merge, overlap, sides};
use super::{CheckpointRef, History, HistoryItem, LastSighting, NameFilter, aside, or_error};
use crate::HeldSource;
use crate::tree::{Branch, PlacedSource, branches, join};

/// Bytes of candidates that are remembered. Further parts are searched again for each checkpoint.
const REMEMBERED_MAX: usize = if cfg!(test) { 4 << 10 } else { 32 << 20 };
/// Candidates of a part that are decoded at once. A page of hits needs no more.
const AT_ONCE: usize = if cfg!(test) { 2 } else { 256 };
/// Folders of context at most. With more of them it is quicker to read all entries.
const CONTEXT_MAX: usize = if cfg!(test) { 8 } else { 4096 };
/// Threads at most. Each may hold one part of a catalog.
pub(super) const THREADS_MAX: usize = 8;

#[derive(Debug)]
pub enum SearchTerms {
    Patterns(Excludes),
    /// A [`plain`] pattern, for names in any case and with any accents.
    AnyCase(Excludes),
    /// The file name has each of these words. They are [`plain`].
    Words(Vec<String>),
}

impl From<Excludes> for SearchTerms {
    fn from(patterns: Excludes) -> Self {
        Self::Patterns(patterns)
    }
}

impl SearchTerms {
    /// File names that contain each word of a text. Case and accents do not matter.
    pub fn words(text: &str) -> Self {
        // A word of nothing but accents stays, or it would fit every name.
        let word = |typed: &str| {
            let folded = plain(typed.as_bytes());
            if folded.is_empty() { typed.to_owned() } else { folded }
        };
        Self::Words(text.split_whitespace().map(word).collect())
    }

    /// Paths that match a pattern. Case and accents do not matter.
    pub fn any_case(pattern: &str) -> Result<Self, PatternError> {
        Excludes::new(&[plain(pattern.as_bytes())]).map(Self::AnyCase)
    }

    /// The positions of the names that may match. A zero byte follows each name.
    pub(super) fn candidates(&self, names: &[u8]) -> Vec<usize> {
        let words = match self {
            Self::Patterns(patterns) => return patterns.candidates(names),
            Self::AnyCase(pattern) => return pattern.candidates(plain(names).as_bytes()),
            Self::Words(words) => words,
        };
        let text = plain(names);
        let has_all = |text: &str| words.iter().all(|word| text.contains(word));
        if !has_all(&text) {
            return Vec::new();
        }
        text.split_terminator('\0').enumerate().filter(|(_, name)| has_all(name)).map(|(i, _)| i).collect()
    }

    pub(super) fn fits(&self, name: &[u8], kind: EntryKind) -> bool {
        match self {
            Self::Patterns(patterns) => matches(patterns, name, kind),
            Self::AnyCase(pattern) => matches(pattern, plain(name).as_bytes(), kind),
            Self::Words(words) => {
                let name = plain(name.rsplit(|b| *b == b'/').next().unwrap_or_default());
                words.iter().all(|word| name.contains(word))
            }
        }
    }
}

/// A search that can run on one checkpoint after another. It is quickest in the order of their numbers.
pub struct HistorySearch<'a> {
    history: &'a History,
    threads: usize,
    /// No part is scanned ahead once so many candidates are known.
    enough: usize,
    scanner: Arc<Scanner>,
}

/// Finds candidates: the lines whose file name fits the pattern, and the root, whose name no catalog has.
struct Scanner {
    parts: Arc<IndexedParts>,
    sought: SearchTerms,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    found: HashMap<PartId, Arc<Candidates>>,
    weight: usize,
}

/// The candidates of a part: the first ones, and the positions of the others.
struct Candidates {
    lines: Vec<CatalogLine>,
    rest: Vec<usize>,
    weight: usize,
}

impl History {
    pub fn search(&self, sought: impl Into<SearchTerms>, threads: usize) -> HistorySearch<'_> {
        let scanner = Arc::new(Scanner { parts: self.parts.clone(), sought: sought.into(), known: Mutex::default() });
        HistorySearch { history: self, threads: threads.clamp(1, THREADS_MAX), enough: usize::MAX, scanner }
    }
}

/// Whether a pattern matches a name, with or without its node.
pub(super) fn matches(patterns: &Excludes, name: &[u8], kind: EntryKind) -> bool {
    let fits = |path: &[u8]| patterns.matches(path.get(1..).unwrap_or_default(), path, kind == EntryKind::Dir);
    fits(name) || (bare(name) != name && fits(bare(name)))
}

impl HistorySearch<'_> {
    /// The matches in a checkpoint, those of the most important source first.
    pub fn within(&self, checkpoint: CheckpointId) -> impl Iterator<Item = Result<HistoryItem, ZoneError>> {
        let placed = self.history.surviving(checkpoint).into_iter().map(PlacedSource::by_name).collect();
        self.among(branches(self.history.state(), checkpoint, placed))
    }

    /// The first `limit` names that match in these checkpoints, each with the first of them that holds it. Sources that
    /// only the owner's key opens are left out.
    pub fn first(
        mut self,
        checkpoints: &[CheckpointRef],
        limit: usize,
    ) -> Result<Vec<(CheckpointRef, HistoryItem)>, ZoneError> {
        self.enough = limit;
        let parts = &self.history.parts;
        let held = |at: &CheckpointRef| self.history.surviving(at.checkpoint);
        let layers = HashSet::<LayerId>::from_iter(checkpoints.iter().flat_map(held).flat_map(|source| source.layers));
        parts.watch.total.store(layers.iter().map(|layer| parts.count(*layer)).sum(), Ordering::Relaxed);
        let mut all = Vec::new();
        let mut seen = HashSet::new();
        let mut spent = HashSet::new();
        for (i, at) in checkpoints.iter().enumerate() {
            if i > 0 && !self.has_news(&held(at), &seen, &mut spent)? {
                continue;
            }
            for item in self.among(self.history.open_tree(at.checkpoint, held(at))) {
                let item = item?;
                if seen.insert(item.name.clone()) {
                    all.push((*at, item));
                }
                if all.len() >= limit {
                    return Ok(all);
                }
            }
        }
        Ok(all)
    }

    /// Like [`Self::first`], in a checkpoint, all before it, and the history's recovery points.
    pub fn first_ever(self, checkpoint: CheckpointId, limit: usize) -> Result<Vec<LastSighting>, ZoneError> {
        let history = self.history;
        // Up to `limit` of these names are hits of the checkpoints too.
        let mut saves = history.last_saves(NameFilter::Fitting(&self.scanner.sought), limit.saturating_mul(2))?;
        let mut all = Vec::new();
        for (last, item) in self.first(&history.back_from(checkpoint), limit)? {
            let save = saves.remove(&item.name);
            all.extend(LastSighting::later(Some(LastSighting::of(last, item)), save));
        }
        let space = limit.saturating_sub(all.len());
        all.extend(saves.into_values().filter_map(|save| LastSighting::later(None, Some(save))).take(space));
        Ok(all)
    }

    /// Whether these sources may have a match that was not `seen`. Most checkpoints have none, and need no merge then.
    /// `spent` gets the layers that have none.
    fn has_news(
        &self,
        all: &[HeldSource],
        seen: &HashSet<Vec<u8>>,
        spent: &mut HashSet<LayerId>,
    ) -> Result<bool, ZoneError> {
        let scanner = &self.scanner;
        let parts = &self.history.parts;
        let open = all.iter().filter(|held| parts.are_open(&held.layers));
        let layers = open.flat_map(|held| held.layers.iter().map(move |layer| (held, *layer)));
        let new: Vec<_> = layers.filter(|(_, layer)| !spent.contains(layer)).collect();
        if !new.is_empty() {
            scanner.keep_only(all.iter());
            scanner.scan_ahead(new.iter().map(|(_, layer)| *layer), self.threads, self.enough)?;
        }
        for (held, layer) in new {
            for line in scanner.candidates(layer) {
                let CatalogLine::Entry(entry) = line? else { continue };
                let name = absolute(&held.name, &entry.path);
                if !seen.contains(&name) && scanner.sought.fits(&name, entry.meta.kind) {
                    return Ok(true);
                }
            }
            spent.insert(layer);
        }
        Ok(false)
    }

    fn among(&self, branches: Vec<Branch>) -> impl Iterator<Item = Result<HistoryItem, ZoneError>> {
        self.scanner.keep_only(branches.iter().flat_map(Branch::sources));
        branches.into_iter().flat_map(|branch| or_error(self.walk(branch)))
    }

    fn walk(&self, branch: Branch) -> Result<BranchWalk<'_>, ZoneError> {
        let sides = sides(self.history, &branch)?;
        let layers = sides.iter().flat_map(|side| side.chain.layers.iter().copied());
        self.scanner.scan_ahead(layers, self.threads, self.enough)?;
        let entries = match self.context(&sides)? {
            Some(context) => merge((&branch, &sides), &branch.top, &context, |side| Ok(self.candidates(side)))?,
            None => everything(&branch, &sides)?,
        };
        Ok(BranchWalk::new(
            branch,
            sides,
            entries,
            Box::new(|_, item| self.scanner.sought.fits(&item.name, item.meta.kind)),
        ))
    }

    /// One stream for each layer.
    fn candidates(&self, side: &BranchSource) -> Vec<LineStream> {
        side.chain.layers.iter().map(|layer| self.scanner.candidates(*layer)).collect()
    }

    /// The context of the candidates that are in several sources; `None` if it is too large.
    fn context(&self, sides: &[BranchSource]) -> Result<Option<MergeContext>, ZoneError> {
        let mut context = MergeContext::default();
        if sides.len() < 2 {
            return Ok(Some(context));
        }
        for side in sides {
            for entry in MergedEntries::new(self.candidates(side))? {
                let place = join(&side.at, &entry?.path);
                if overlap(sides, &place) {
                    context.add_above(&place);
                }
                if context.0.len() > CONTEXT_MAX {
                    return Ok(None);
                }
            }
        }
        Ok(Some(context))
    }
}

impl Candidates {
    fn all(
        self: Arc<Self>,
        parts: Arc<IndexedParts>,
        part: PartId,
    ) -> impl Iterator<Item = Result<CatalogLine, CatalogError>> {
        let first = self.clone();
        let chunks = (0..self.rest.len()).step_by(AT_ONCE);
        let decode = move |from: usize| {
            let lines = parts.index(part)?.lines_at(&self.rest[from..self.rest.len().min(from + AT_ONCE)])?;
            Ok(lines.into_iter().map(Ok))
        };
        let rest = chunks.flat_map(move |from| or_error(decode(from)));
        (0..first.lines.len()).map(move |i| Ok(first.lines[i].clone())).chain(rest)
    }
}

impl Scanner {
    fn candidates(self: &Arc<Self>, layer: LayerId) -> LineStream {
        let scanner = self.clone();
        let of = move |part: PartId| scanner.scan(part).map(|found| found.all(scanner.parts.clone(), part));
        Box::new((0..self.parts.count(layer)).flat_map(move |part| or_error(of((layer, part)))))
    }

    /// Forgets the candidates of all other layers.
    fn keep_only<'a>(&self, sources: impl Iterator<Item = &'a HeldSource>) {
        let layers: HashSet<_> = sources.flat_map(|held| &held.layers).collect();
        let known = &mut *self.known.lock();
        known.found.retain(|(layer, _), _| layers.contains(layer));
        known.weight = known.found.values().map(|found| found.weight).sum();
    }

    fn has_space(&self) -> bool {
        self.known.lock().weight < REMEMBERED_MAX
    }

    fn has_enough(&self, enough: usize) -> bool {
        if enough == usize::MAX {
            return false;
        }
        self.known.lock().found.values().map(|found| found.lines.len()).sum::<usize>() >= enough
    }

    fn scan(&self, part: PartId) -> Result<Arc<Candidates>, CatalogError> {
        if let Some(found) = self.known.lock().found.get(&part) {
            return Ok(found.clone());
        }
        let found = Arc::new(match self.parts.short_lines(part)? {
            Some(lines) => self.among_lines(lines),
            None => self.in_index(&self.parts.load(part)?)?,
        });
        self.parts.watch.done.fetch_add(1, Ordering::Relaxed);
        if self.has_space() {
            let mut known = self.known.lock();
            known.weight += found.weight;
            known.found.insert(part, found.clone());
        }
        Ok(found)
    }

    fn among_lines(&self, mut lines: Vec<CatalogLine>) -> Candidates {
        lines.retain(|line| {
            let name = line.path().rsplit(|b| *b == b'/').next().unwrap_or_default();
            name.is_empty() || !self.sought.candidates(&[name, b"\0"].concat()).is_empty()
        });
        lines.shrink_to_fit();
        Candidates { weight: weight(&lines), lines, rest: Vec::new() }
    }

    fn in_index(&self, index: &PartIndex) -> Result<Candidates, CatalogError> {
        let mut positions = self.sought.candidates(&index.names()?);
        let has_root = matches!(index.first_path(), Some([]));
        if has_root && positions.first() != Some(&0) {
            positions.insert(0, 0);
        }
        let rest = positions.split_off(positions.len().min(AT_ONCE));
        let lines = index.lines_at(&positions)?;
        Ok(Candidates { weight: weight(&lines) + size_of_val(&rest[..]), lines, rest })
    }

    /// Scans new parts in parallel, as long as the cache has space for their candidates.
    fn scan_ahead(
        self: &Arc<Self>,
        layers: impl Iterator<Item = LayerId>,
        threads: usize,
        enough: usize,
    ) -> Result<(), CatalogError> {
        let parts = layers.flat_map(|layer| (0..self.parts.count(layer)).map(move |part| (layer, part)));
        let todo: Vec<PartId> = parts.filter(|part| !self.known.lock().found.contains_key(part)).collect();
        let helpers = threads.min(todo.len()).saturating_sub(1);
        let (tell, reported) = channel();
        let shared = Arc::new((todo, AtomicUsize::new(0)));
        for _ in 0..helpers {
            let scanner = self.clone();
            let shared = shared.clone();
            let tell = tell.clone();
            let help = move || drop(tell.send(scanner.scan_some(&shared, enough)));
            // Without it the others do its share.
            dropped("start a thread for a search", aside(help));
        }
        drop(tell);
        let own = self.scan_some(&shared, enough);
        let others: Vec<_> = reported.into_iter().collect();
        own.and(others.into_iter().collect())
    }

    /// Takes parts from a list that other threads take from too. A failure ends the list for all.
    fn scan_some(&self, (todo, next): &(Vec<PartId>, AtomicUsize), enough: usize) -> Result<(), CatalogError> {
        while let Some(part) = todo.get(next.fetch_add(1, Ordering::Relaxed)) {
            if !self.has_space() || self.has_enough(enough) {
                break;
            }
            if let Err(e) = self.scan(*part) {
                next.store(todo.len(), Ordering::Relaxed);
                return Err(e);
            }
        }
        Ok(())
    }
}
