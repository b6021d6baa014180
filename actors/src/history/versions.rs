//! The versions of one path over all checkpoints.

use std::collections::HashMap;

use zoneward_consensus::model::Checkpoint;
use zoneward_consensus::names::inside;
use zoneward_sectors::catalog::Line;
use zoneward_sectors::entry::{Kind, is_at_or_below};
use zoneward_sectors::ids::{CheckpointId, LayerId};

use super::{History, Item};
use crate::paths::is_within;
use crate::restore::tree::below;
use crate::restore::{Held, held_by};
use crate::zone::errors::ZoneError;

/// A checkpoint, as a list of versions names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    pub checkpoint: CheckpointId,
    pub seq: u64,
    pub time_ms: u64,
}

/// Checkpoints in a row that hold the same content at a path, or that all lack it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// The entry in the last of them. `None`: the path was gone.
    pub item: Option<Item>,
    pub first: Moment,
    pub last: Moment,
    /// If all of them are forgotten: the earliest time at which the last one may be deleted.
    pub kept_until_ms: Option<u64>,
}

/// The history of a path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// Oldest first, from the first checkpoint that holds the path.
    pub all: Vec<Version>,
    /// The checkpoints in which only the owner's key could tell.
    pub closed: Vec<Moment>,
}

/// The history of a path in short.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Past {
    /// Its versions in all checkpoints. One in which it was gone is not counted.
    pub versions: usize,
    /// The last checkpoint, up to the one that was asked about, that holds it.
    pub last: Option<(Moment, Item)>,
}

/// One checkpoint's word on a path.
enum Seen {
    Open(Option<Item>),
    Closed,
    /// As in the checkpoint before, which was open.
    Same,
}

/// The lines that layers have for each of the names that are followed.
type Lines = HashMap<LayerId, Vec<Option<Line>>>;

impl Moment {
    pub fn of(c: &Checkpoint) -> Self {
        Self { checkpoint: c.id, seq: c.seq, time_ms: c.started_ms }
    }
}

impl Versions {
    fn add(&mut self, now: Moment, seen: Seen, kept_until_ms: Option<u64>) {
        let go_on = |v: &mut Version| {
            (v.last, v.kept_until_ms) = (now, v.kept_until_ms.zip(kept_until_ms).map(|(a, b)| a.max(b)));
        };
        let item = match seen {
            Seen::Open(item) => item,
            Seen::Closed => return self.closed.push(now),
            Seen::Same => return self.all.last_mut().map_or((), go_on),
        };
        let is_unbroken = |v: &Version| self.closed.last().is_none_or(|closed| closed.seq < v.last.seq);
        match self.all.last_mut() {
            None if item.is_none() => {}
            Some(v) if is_same(v.item.as_ref(), item.as_ref()) && is_unbroken(v) => {
                go_on(v);
                v.item = item;
            }
            _ => self.all.push(Version { item, first: now, last: now, kept_until_ms }),
        }
    }
}

impl History {
    /// The versions of the entry of this name. A change of owner, mode or time alone makes no new one.
    pub fn versions(&self, name: &[u8]) -> Result<Versions, ZoneError> {
        let mut out = Versions::default();
        self.follow(&[name.to_vec()], |_, c, seen| out.add(Moment::of(c), seen, self.kept_until_ms(c)))?;
        Ok(out)
    }

    /// The histories of many names, in one pass over the checkpoints. `up_to` is a checkpoint's number.
    pub fn pasts(&self, names: &[Vec<u8>], up_to: u64) -> Result<Vec<Past>, ZoneError> {
        let mut all = vec![(Past::default(), Versions::default()); names.len()];
        self.follow(names, |i, c, seen| {
            let ((past, newest), now) = (&mut all[i], Moment::of(c));
            match (&seen, &mut past.last) {
                _ if c.seq > up_to => {}
                (Seen::Open(Some(item)), last) => *last = Some((now, item.clone())),
                (Seen::Same, Some((at, _))) if newest.all.last().is_some_and(|v| v.item.is_some()) => *at = now,
                _ => {}
            }
            newest.add(now, seen, None);
            past.versions += usize::from(newest.all.last().is_some_and(|v| v.first == now && v.item.is_some()));
            // The next checkpoint is compared with the last one only.
            if newest.all.len() > 1 {
                newest.all.remove(0);
            }
            if newest.closed.len() > 1 {
                newest.closed.remove(0);
            }
        })?;
        Ok(all.into_iter().map(|(past, _)| past).collect())
    }

    /// Tells each checkpoint's word on each name, the oldest first. A layer is asked once, however many checkpoints share it.
    fn follow(&self, names: &[Vec<u8>], mut each: impl FnMut(usize, &Checkpoint, Seen)) -> Result<(), ZoneError> {
        let (mut lines, places): (Lines, Vec<_>) = (Lines::new(), names.iter().map(|name| inside(name)).collect());
        let (mut before, mut was_agreed) = (Vec::new(), vec![false; names.len()]);
        for c in self.state().complete().into_iter().filter(|_| !names.is_empty()) {
            let mut sources = held_by(self.state(), self.me, c.id);
            sources.retain(|held| names.iter().any(|name| is_within(name, &held.name)));
            lines.retain(|layer, _| sources.iter().any(|held| held.layers.contains(layer)));
            for held in sources.iter().filter(|held| self.parts.are_open(&held.layers)) {
                let (chain, top) = (self.chain(held)?, inside(&held.name));
                let paths: Vec<_> = places.iter().map(|at| is_at_or_below(at, &top).then(|| below(at, &top))).collect();
                for layer in &held.layers {
                    if !lines.contains_key(layer) {
                        lines.insert(*layer, chain.lines_at(*layer, &paths)?);
                    }
                }
            }
            let added = added(&before, &sources, &lines);
            for (i, name) in names.iter().enumerate() {
                if was_agreed[i] && added.as_ref().is_some_and(|added| added.iter().all(|of| of[i].is_none())) {
                    each(i, c, Seen::Same);
                    continue;
                }
                let word = agreed(&sources, &lines, i, name);
                was_agreed[i] = word.is_some();
                match word.map_or_else(|| self.item(c.id, name), Ok) {
                    Err(ZoneError::OwnerOnly(_)) => each(i, c, Seen::Closed),
                    item => each(i, c, Seen::Open(item?)),
                }
            }
            before = sources;
        }
        Ok(())
    }

    fn kept_until_ms(&self, c: &Checkpoint) -> Option<u64> {
        let grace_ms = u64::from(self.state().policy.grace_s) * 1000;
        c.forgotten.map(|f| f.at_ms.saturating_add(if f.now { 0 } else { grace_ms }))
    }
}

/// The lines of the layers that a checkpoint adds to the chains of the one before; `None` if it changes more.
fn added<'a>(before: &[Held], now: &[Held], lines: &'a Lines) -> Option<Vec<&'a [Option<Line>]>> {
    let mut all = Vec::new();
    for (before, now) in before.iter().zip(now) {
        for layer in now.layers.strip_prefix(&before.layers[..]).filter(|_| before.source == now.source)? {
            all.push(lines.get(layer)?.as_slice());
        }
    }
    (before.len() == now.len()).then_some(all)
}

/// The word of all sources around name number `i`, if it is the same. Otherwise, and for a hard link, the merge decides.
fn agreed(sources: &[Held], lines: &Lines, i: usize, name: &[u8]) -> Option<Option<Item>> {
    let word = |held: &Held| {
        for layer in held.layers.iter().rev() {
            match &lines.get(layer)?[i] {
                Some(Line::Entry(entry)) if entry.meta.kind == Kind::HardLink => return None,
                Some(Line::Entry(entry)) => return Some(Some(Item::new(name.to_vec(), None, entry.clone()))),
                Some(Line::Gone(_)) => break,
                None => {}
            }
        }
        Some(None)
    };
    let mut words = sources.iter().filter(|held| is_within(name, &held.name)).map(word);
    let first = words.next().unwrap_or(Some(None))?;
    words.all(|other| other.as_ref() == Some(&first)).then_some(first)
}

fn is_same(a: Option<&Item>, b: Option<&Item>) -> bool {
    a.zip(b).map_or(a.is_none() && b.is_none(), |(a, b)| a.has_content_of(b))
}
