//! Finds entries by a pattern. The file names of a part are searched once, however many checkpoints share it.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use zoneward_consensus::devices::bare;
use zoneward_sectors::catalog::{CatalogError, Line, Merge};
use zoneward_sectors::entry::Kind;
use zoneward_sectors::glob::Excludes;
use zoneward_sectors::ids::{CheckpointId, LayerId};

use super::chain::Run;
use super::parts::{PartId, Parts, weight};
use super::walk::{Context, Side, Walk, everything, merge, overlap, sides};
use super::{History, Item, Moment, or_error};
use crate::restore::held_by;
use crate::restore::tree::{Branch, join, tree_of};
use crate::sync::lock;
use crate::zone::errors::ZoneError;

/// Bytes of candidates that are remembered. Further parts are searched again for each checkpoint.
const REMEMBERED_MAX: usize = if cfg!(test) { 4 << 10 } else { 32 << 20 };
/// Folders of context at most. With more of them it is quicker to read all entries.
const CONTEXT_MAX: usize = if cfg!(test) { 8 } else { 4096 };
/// Threads at most. Each may hold one part of a catalog.
const THREADS_MAX: usize = 8;

/// The entries that a search looks for.
#[derive(Debug)]
pub enum Sought {
    Patterns(Excludes),
    /// The file name has each of these words. They are in lower case.
    Words(Vec<String>),
}

impl From<Excludes> for Sought {
    fn from(patterns: Excludes) -> Self {
        Self::Patterns(patterns)
    }
}

/// Bytes that are not UTF-8 match no letter. Zero bytes stay.
fn lower_case(name: &[u8]) -> String {
    // A sigma at the end of a word has its own form.
    let text = String::from_utf8_lossy(name).to_lowercase();
    if text.contains('ς') { text.replace('ς', "σ") } else { text }
}

impl Sought {
    /// File names that contain each word of a text, in any case.
    pub fn words(text: &str) -> Self {
        Self::Words(lower_case(text.as_bytes()).split_whitespace().map(str::to_owned).collect())
    }

    /// The positions of the names that may match. A zero byte follows each name.
    fn candidates(&self, names: &[u8]) -> Vec<usize> {
        let words = match self {
            Self::Patterns(patterns) => return patterns.candidates(names),
            Self::Words(words) => words,
        };
        let (text, has_all) = (lower_case(names), |text: &str| words.iter().all(|word| text.contains(word)));
        if !has_all(&text) {
            return Vec::new();
        }
        text.split_terminator('\0').enumerate().filter(|(_, name)| has_all(name)).map(|(i, _)| i).collect()
    }

    fn fits(&self, item: &Item) -> bool {
        match self {
            Self::Patterns(patterns) => matches(patterns, item),
            Self::Words(words) => {
                let name = lower_case(item.name.rsplit(|b| *b == b'/').next().unwrap_or_default());
                words.iter().all(|word| name.contains(word))
            }
        }
    }
}

/// A search that can be put to one checkpoint after another. It is quickest in the order of their numbers.
pub struct Search<'a> {
    history: &'a History,
    threads: usize,
    /// No part is scanned ahead once so many candidates are known.
    enough: usize,
    scanner: Arc<Scanner>,
}

/// Finds candidates: the lines whose file name fits the pattern, and the root, whose name no catalog has.
struct Scanner {
    parts: Arc<Parts>,
    sought: Sought,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    lines: HashMap<PartId, Arc<Vec<Line>>>,
    weight: usize,
}

impl History {
    pub fn search(&self, sought: impl Into<Sought>, threads: usize) -> Search<'_> {
        let scanner = Arc::new(Scanner { parts: self.parts.clone(), sought: sought.into(), known: Mutex::default() });
        Search { history: self, threads: threads.clamp(1, THREADS_MAX), enough: usize::MAX, scanner }
    }
}

/// Whether a pattern matches an item's name, with or without its device.
pub(super) fn matches(patterns: &Excludes, item: &Item) -> bool {
    let fits = |path: &[u8]| patterns.matches(path.get(1..).unwrap_or_default(), path, item.meta.kind == Kind::Dir);
    fits(&item.name) || (bare(&item.name) != item.name && fits(bare(&item.name)))
}

impl Search<'_> {
    /// The matches in a checkpoint, those of the most important source first.
    pub fn within(&self, checkpoint: CheckpointId) -> impl Iterator<Item = Result<Item, ZoneError>> {
        self.among(tree_of(self.history.state(), self.history.me, checkpoint))
    }

    /// The first `limit` names that match in these checkpoints, each with the first of them that holds it. Sources that
    /// only the owner's key opens are left out.
    pub fn first(mut self, checkpoints: &[Moment], limit: usize) -> Result<Vec<(Moment, Item)>, ZoneError> {
        self.enough = limit;
        let (parts, held) =
            (&self.history.parts, |at: &Moment| held_by(self.history.state(), self.history.me, at.checkpoint));
        let layers: BTreeSet<LayerId> = checkpoints.iter().flat_map(held).flat_map(|source| source.layers).collect();
        parts.watch.total.store(layers.iter().map(|layer| parts.count(*layer)).sum(), Ordering::Relaxed);
        let (mut all, mut seen) = (Vec::new(), HashSet::new());
        for at in checkpoints {
            for item in self.among(self.history.open_tree(at.checkpoint)) {
                let item = item?;
                all.extend(seen.insert(item.name.clone()).then_some((*at, item)));
                if all.len() >= limit {
                    return Ok(all);
                }
            }
        }
        Ok(all)
    }

    fn among(&self, branches: Vec<Branch>) -> impl Iterator<Item = Result<Item, ZoneError>> {
        let known = &mut *lock(&self.scanner.known);
        let layers: Vec<_> = branches.iter().flat_map(Branch::sources).flat_map(|held| &held.layers).collect();
        known.lines.retain(|(layer, _), _| layers.contains(&layer));
        known.weight = known.lines.values().map(|lines| weight(lines)).sum();
        branches.into_iter().flat_map(|branch| or_error(self.walk(branch)))
    }

    fn walk(&self, branch: Branch) -> Result<Walk<'_>, ZoneError> {
        let sides = sides(self.history, &branch)?;
        self.scanner.scan_ahead(&sides, self.threads, self.enough)?;
        let entries = match self.context(&sides)? {
            Some(context) => merge((&branch, &sides), &branch.top, &context, |side| Ok(self.candidates(side)))?,
            None => everything(&branch, &sides)?,
        };
        Ok(Walk::new(branch, sides, entries, Box::new(|_, item| self.scanner.sought.fits(item))))
    }

    /// One run for each layer.
    fn candidates(&self, side: &Side) -> Vec<Run> {
        let run = |&layer: &LayerId| -> Run {
            let scanner = self.scanner.clone();
            let parts = 0..scanner.parts.count(layer);
            Box::new(parts.flat_map(move |part| or_error(scanner.scan((layer, part)).map(copies))))
        };
        side.chain.layers.iter().map(run).collect()
    }

    /// The context of the candidates that lie in several sources; `None` if it is too large.
    fn context(&self, sides: &[Side]) -> Result<Option<Context>, ZoneError> {
        let mut context = Context::default();
        for side in sides.iter().filter(|_| sides.len() > 1) {
            for entry in Merge::new(self.candidates(side))? {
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

fn copies(lines: Arc<Vec<Line>>) -> impl Iterator<Item = Result<Line, CatalogError>> {
    (0..lines.len()).map(move |i| Ok(lines[i].clone()))
}

impl Scanner {
    fn has_room(&self) -> bool {
        lock(&self.known).weight < REMEMBERED_MAX
    }

    fn scan(&self, part: PartId) -> Result<Arc<Vec<Line>>, CatalogError> {
        if let Some(lines) = lock(&self.known).lines.get(&part) {
            return Ok(lines.clone());
        }
        let index = self.parts.load(part)?;
        let mut positions = self.sought.candidates(&index.names()?);
        self.parts.watch.done.fetch_add(1, Ordering::Relaxed);
        if index.first_path().is_some_and(<[u8]>::is_empty) && positions.first() != Some(&0) {
            positions.insert(0, 0);
        }
        let lines = Arc::new(index.lines_at(&positions)?);
        if self.has_room() {
            let mut known = lock(&self.known);
            known.weight += weight(&lines);
            known.lines.insert(part, lines.clone());
        }
        Ok(lines)
    }

    /// Scans new parts side by side, as long as their candidates can be remembered.
    fn scan_ahead(&self, sides: &[Side], threads: usize, enough: usize) -> Result<(), CatalogError> {
        let layers = sides.iter().flat_map(|side| &side.chain.layers);
        let parts = layers.flat_map(|&layer| (0..self.parts.count(layer)).map(move |part| (layer, part)));
        let todo: Vec<PartId> = parts.filter(|part| !lock(&self.known).lines.contains_key(part)).collect();
        let (next, failed) = (AtomicUsize::new(0), Mutex::new(None));
        let wants_more = || lock(&self.known).lines.values().map(|lines| lines.len()).sum::<usize>() < enough;
        let work = || {
            while let Some(part) =
                todo.get(next.fetch_add(1, Ordering::Relaxed)).filter(|_| self.has_room() && wants_more())
            {
                if let Err(e) = self.scan(*part) {
                    next.store(todo.len(), Ordering::Relaxed);
                    lock(&failed).get_or_insert(e);
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..threads.min(todo.len()) {
                scope.spawn(work);
            }
            work();
        });
        lock(&failed).take().map_or(Ok(()), Err)
    }
}
