//! Follows names through all checkpoints, to find their versions. A lookup in each of thousands of checkpoints would be
//! slow.
//!
//! Checkpoints share most of their layers. So a layer is read once, and a name is looked at only where a new layer has
//! a line for it. Where nested sources disagree, and for hard links, the full lookup decides. The result must equal
//! that of [`History::item`] in each checkpoint.

use std::collections::HashMap;

use zoneward_model::records::Checkpoint;
use zoneward_model::sources::names::inside;
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::tree::entry::{EntryKind, is_at_or_below, path_cmp};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::is_within;

use super::chain::LayerChain;
use super::{History, HistoryItem};
use crate::tree::below;
use crate::tree::dates::is_undated;
use crate::{HeldSource, held_by};

#[derive(Clone, PartialEq)]
pub(super) enum NameVerdict {
    /// Its entry. `None`: the checkpoint lacks the name.
    Open(Option<HistoryItem>),
    /// Only the owner's key could tell.
    Closed,
    /// The catalog of a source around it is lost.
    Lost,
}

/// A source of a checkpoint, with the lines that its layers have for the names.
struct SourceLines {
    held: HeldSource,
    /// For each layer, its lines by the numbers of their names. `None` if only the owner's key opens the source.
    lines: Option<Vec<Lines>>,
}

type Lines = Vec<(usize, CatalogLine)>;

impl SourceLines {
    /// This source's entry for name number `i`, if any. The outer `None`: only a full lookup can tell.
    fn item(&self, i: usize, name: &[u8]) -> Option<Option<HistoryItem>> {
        for lines in self.lines.as_ref()?.iter().rev() {
            let Ok(at) = lines.binary_search_by_key(&i, |(number, _)| *number) else { continue };
            return match &lines[at].1 {
                CatalogLine::Entry(entry) if entry.meta.kind == EntryKind::HardLink => None,
                CatalogLine::Entry(entry) => Some(Some(HistoryItem::new(name.to_vec(), None, entry.clone()))),
                CatalogLine::Gone(_) => Some(None),
            };
        }
        Some(None)
    }
}

impl History {
    /// Calls `each` with a name's number, a series of checkpoints that agree on that name, and their verdict. The
    /// series of one name come oldest first.
    pub(super) fn follow(
        &self,
        names: &[Vec<u8>],
        mut each: impl FnMut(usize, &[&Checkpoint], NameVerdict),
    ) -> Result<(), ZoneError> {
        let all = if names.is_empty() { Vec::new() } else { self.state().complete() };
        let places: Vec<_> = names.iter().map(|name| inside(name)).collect();
        let mut paths = HashMap::new();
        let mut before = Vec::new();
        // The last verdict on each name, with the position of the first checkpoint that gave it.
        let mut runs = vec![None::<(usize, NameVerdict)>; names.len()];
        // The names whose last verdict did not come from their lines. They may change without a new line.
        let mut to_recheck: Vec<usize> = Vec::new();
        for (at, c) in all.iter().enumerate() {
            let mut now = Vec::new();
            let mut changed = Some(std::mem::take(&mut to_recheck));
            let mut lost = Vec::new();
            for held in held_by(self.state(), self.me, c.id) {
                let paths = paths.entry(held.source).or_insert_with(|| paths_in(&held, names, &places));
                if paths.is_empty() {
                    continue;
                }
                if self.passes_over(c.id, &held) {
                    lost.push(held.name);
                    changed = None;
                } else {
                    let old = before.iter().position(|old: &SourceLines| old.held.source == held.source);
                    now.push(self.ask(held, paths, old.map(|old| before.swap_remove(old)), &mut changed)?);
                }
            }
            let has_source_left = !before.is_empty();
            let mut changed: Vec<usize> = match changed {
                Some(changed) if at > 0 && !has_source_left => changed,
                _ => (0..names.len()).collect(),
            };
            changed.sort_unstable();
            changed.dedup();
            for i in changed {
                let from_lines = agreed(&now, i, &names[i]);
                let is_lost = lost.iter().any(|source| is_within(&names[i], source));
                if from_lines.is_none() || is_lost {
                    to_recheck.push(i);
                }
                let verdict = match from_lines {
                    _ if is_lost => NameVerdict::Lost,
                    Some(item) => NameVerdict::Open(item),
                    None => match self.item(c.id, &names[i]) {
                        Err(ZoneError::OwnerOnly(_)) => NameVerdict::Closed,
                        item => NameVerdict::Open(item?),
                    },
                };
                let is_as_before = matches!(&runs[i], Some((_, last)) if *last == verdict);
                if !is_as_before && let Some((from, last)) = runs[i].replace((at, verdict)) {
                    each(i, &all[from..at], self.dated(&all[from..at], last)?);
                }
            }
            before = now;
        }
        for (i, (from, last)) in runs.into_iter().enumerate().filter_map(|(i, run)| Some((i, run?))) {
            each(i, &all[from..], self.dated(&all[from..], last)?);
        }
        Ok(())
    }

    /// Gives a folder without a time the one that the first of these checkpoints shows for it.
    fn dated(&self, run: &[&Checkpoint], seen: NameVerdict) -> Result<NameVerdict, ZoneError> {
        match (seen, run.first()) {
            (NameVerdict::Open(Some(mut item)), Some(first)) if is_undated(&item.meta) => {
                if let Some(shown) = self.item(first.id, &item.name)? {
                    item.meta.mtime = shown.meta.mtime;
                }
                Ok(NameVerdict::Open(Some(item)))
            }
            (seen, _) => Ok(seen),
        }
    }

    /// Reads the layers that a source did not have in the checkpoint before. `changed` gets the names that they have
    /// lines for, or becomes `None` if any name may have changed.
    fn ask(
        &self,
        held: HeldSource,
        paths: &[(&[u8], usize)],
        old: Option<SourceLines>,
        changed: &mut Option<Vec<usize>>,
    ) -> Result<SourceLines, ZoneError> {
        if !self.parts.are_open(&held.layers) {
            *changed = None;
            return Ok(SourceLines { held, lines: None });
        }
        let (old_layers, mut lines) = match old {
            Some(SourceLines { held: old, lines: Some(lines) }) => (old.layers, lines),
            _ => (Vec::new(), Vec::new()),
        };
        let shared = old_layers.iter().zip(&held.layers).take_while(|(a, b)| a == b).count();
        let only_adds_layers = !old_layers.is_empty() && shared == old_layers.len();
        if !only_adds_layers {
            *changed = None;
        }
        lines.truncate(shared);
        let new = &held.layers[shared..];
        let chain = LayerChain::new(&self.parts, new)?;
        for layer in new {
            let mut found = chain.lines_at(*layer, paths)?;
            found.sort_by_key(|(i, _)| *i);
            if let Some(changed) = changed.as_mut() {
                changed.extend(found.iter().map(|(i, _)| *i));
            }
            lines.push(found);
        }
        Ok(SourceLines { held, lines: Some(lines) })
    }
}

/// The paths of those names that are in a source, in path order, each with its name's number.
fn paths_in<'a>(held: &HeldSource, names: &[Vec<u8>], places: &'a [Vec<u8>]) -> Vec<(&'a [u8], usize)> {
    let top = inside(&held.name);
    let within =
        places.iter().enumerate().filter(|(i, at)| is_within(&names[*i], &held.name) && is_at_or_below(at, &top));
    let mut all: Vec<_> = within.map(|(i, at)| (below(at, &top), i)).collect();
    all.sort_by(|a, b| path_cmp(a.0, b.0));
    all
}

/// The entry of name number `i`, if all sources around it have the same. The outer `None`: only a full lookup can tell.
fn agreed(sources: &[SourceLines], i: usize, name: &[u8]) -> Option<Option<HistoryItem>> {
    let mut around = sources.iter().filter(|source| is_within(name, &source.held.name));
    let Some(first) = around.next() else { return Some(None) };
    let item = first.item(i, name)?;
    for other in around {
        if other.item(i, name)? != item {
            return None;
        }
    }
    Some(item)
}
