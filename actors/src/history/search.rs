//! Finds entries by a pattern. The file names of a part are searched once, however many checkpoints share it.

use std::collections::HashMap;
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
use super::{History, Item, or_error};
use crate::restore::tree::{Branch, join, tree_of};
use crate::sync::lock;
use crate::zone::errors::ZoneError;

/// Bytes of candidates that are remembered. Further parts are searched again for each checkpoint.
const REMEMBERED_MAX: usize = if cfg!(test) { 4 << 10 } else { 32 << 20 };
/// Folders of context at most. With more of them it is quicker to read all entries.
const CONTEXT_MAX: usize = if cfg!(test) { 8 } else { 4096 };
/// Threads at most. Each may hold one part of a catalog.
const THREADS_MAX: usize = 8;

/// A search that can be put to one checkpoint after another. It is quickest in the order of their numbers.
pub struct Search<'a> {
    history: &'a History,
    threads: usize,
    scanner: Arc<Scanner>,
}

/// Finds candidates: the lines whose file name fits the pattern, and the root, whose name no catalog has.
struct Scanner {
    parts: Arc<Parts>,
    patterns: Excludes,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    lines: HashMap<PartId, Arc<Vec<Line>>>,
    weight: usize,
}

impl History {
    pub fn search(&self, patterns: Excludes, threads: usize) -> Search<'_> {
        let scanner = Arc::new(Scanner { parts: self.parts.clone(), patterns, known: Mutex::default() });
        Search { history: self, threads: threads.clamp(1, THREADS_MAX), scanner }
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
        let branches = tree_of(self.history.state(), self.history.me, checkpoint);
        let known = &mut *lock(&self.scanner.known);
        let layers: Vec<_> = branches.iter().flat_map(Branch::sources).flat_map(|held| &held.layers).collect();
        known.lines.retain(|(layer, _), _| layers.contains(&layer));
        known.weight = known.lines.values().map(|lines| weight(lines)).sum();
        branches.into_iter().flat_map(|branch| or_error(self.walk(branch)))
    }

    fn walk(&self, branch: Branch) -> Result<Walk<'_>, ZoneError> {
        let sides = sides(self.history, &branch)?;
        self.scanner.scan_ahead(&sides, self.threads)?;
        let entries = match self.context(&sides)? {
            Some(context) => merge((&branch, &sides), &branch.top, &context, |side| Ok(self.candidates(side)))?,
            None => everything(&branch, &sides)?,
        };
        Ok(Walk::new(branch, sides, entries, Box::new(|_, item| matches(&self.scanner.patterns, item))))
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
        let mut positions = self.patterns.candidates(&index.names()?);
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
    fn scan_ahead(&self, sides: &[Side], threads: usize) -> Result<(), CatalogError> {
        let layers = sides.iter().flat_map(|side| &side.chain.layers);
        let parts = layers.flat_map(|&layer| (0..self.parts.count(layer)).map(move |part| (layer, part)));
        let todo: Vec<PartId> = parts.filter(|part| !lock(&self.known).lines.contains_key(part)).collect();
        let (next, failed) = (AtomicUsize::new(0), Mutex::new(None));
        let work = || {
            while let Some(part) = todo.get(next.fetch_add(1, Ordering::Relaxed)).filter(|_| self.has_room()) {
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
