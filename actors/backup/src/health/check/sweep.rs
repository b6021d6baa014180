//! A source with hundreds of backups has hundreds of catalogs, which share nearly all their layers. Reading each by
//! itself would read those layers hundreds of times. A *sweep* walks many chains of layers at once, and reads each
//! shared layer once.
//!
//! Sorted chains form a tree, in which each layer belongs to a range of neighbouring chains. All layers are merged in
//! path order. A line counts for the chains of its layer, except for those in which a later layer has the same path.
//! Each layer has one part in memory, reduced to the paths and to the facts that the caller keeps.
//!
//! A layer cannot be checked alone: an overridden line may point into a sector that a prune has rightly deleted.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::ops::Range;

use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::tree::entry::path_cmp;
use zoneward_zone::errors::ZoneError;

/// Lines in path order, with prefix compression: each path is stored as its difference from the one before.
pub(super) struct PrefixCompressedLines<T> {
    lines: Vec<ShortLine<T>>,
    suffixes: Vec<u8>,
    last_path: Option<Vec<u8>>,
}

struct ShortLine<T> {
    shared_len: u32,
    suffix_len: u32,
    /// `None`: the path is gone.
    facts: Option<T>,
}

impl<T> PrefixCompressedLines<T> {
    fn after(last_path: Option<Vec<u8>>) -> Self {
        Self { lines: Vec::new(), suffixes: Vec::new(), last_path }
    }

    pub fn push(&mut self, path: Vec<u8>, facts: Option<T>) -> Result<(), CatalogError> {
        let mut shared_len = 0;
        if let Some(last) = &self.last_path {
            if path_cmp(last, &path).is_ge() {
                return Err(CatalogError::Damaged { line: 0, what: "the parts of a layer are out of order" });
            }
            shared_len = last.iter().zip(&path).take_while(|(a, b)| a == b).count();
        }
        let suffix = &path[shared_len..];
        self.suffixes.extend_from_slice(suffix);
        self.lines.push(ShortLine { shared_len: shared_len as u32, suffix_len: suffix.len() as u32, facts });
        self.last_path = Some(path);
        Ok(())
    }
}

/// Supplies the layers and takes the results. Chains are named by their positions, in ascending order.
pub(super) trait SweepVisitor {
    type Facts;

    /// Reads a part of a layer. `false`: the layer has ended before it. Lines before an error count.
    fn read(
        &mut self,
        layer: LayerId,
        part: usize,
        into: &mut PrefixCompressedLines<Self::Facts>,
    ) -> Result<bool, ZoneError>;

    /// These chains have this entry. Entries come in path order.
    fn entry(&mut self, path: &[u8], facts: &Self::Facts, chains: &[usize]);

    /// These chains cannot be read any further.
    fn broken(&mut self, chains: &[usize], error: &ZoneError);
}

struct Cursor<T> {
    layer: LayerId,
    chains: Range<usize>,
    /// The layer's position in those chains.
    depth: usize,
    path: Vec<u8>,
    facts: Option<T>,
    part: PrefixCompressedLines<T>,
    next_part: usize,
    next_line: usize,
    next_suffix: usize,
    /// The failure that truncated `part`. It is returned after the lines before it.
    error: Option<ZoneError>,
}

impl<T> Cursor<T> {
    fn new(layer: LayerId, chains: Range<usize>, depth: usize) -> Self {
        Self {
            layer,
            chains,
            depth,
            path: Vec::new(),
            facts: None,
            part: PrefixCompressedLines::after(None),
            next_part: 0,
            next_line: 0,
            next_suffix: 0,
            error: None,
        }
    }

    /// `false`: the layer has ended.
    fn advance(&mut self, visitor: &mut impl SweepVisitor<Facts = T>) -> Result<bool, ZoneError> {
        while self.next_line == self.part.lines.len() {
            if let Some(e) = self.error.take() {
                return Err(e);
            }
            self.part = PrefixCompressedLines::after(self.part.last_path.take());
            match visitor.read(self.layer, self.next_part, &mut self.part) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(e) => self.error = Some(e),
            }
            self.part.lines.shrink_to_fit();
            self.part.suffixes.shrink_to_fit();
            self.next_part += 1;
            self.next_line = 0;
            self.next_suffix = 0;
        }
        let line = &mut self.part.lines[self.next_line];
        let suffix = &self.part.suffixes[self.next_suffix..][..line.suffix_len as usize];
        self.path.truncate(line.shared_len as usize);
        self.path.extend_from_slice(suffix);
        self.facts = line.facts.take();
        self.next_line += 1;
        self.next_suffix += suffix.len();
        Ok(true)
    }
}

/// A heap yields the smallest path first, and its layers in the preorder of the tree.
impl<T> Ord for Cursor<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        // Both are reversed, because `BinaryHeap` yields the greatest first.
        let by_path = path_cmp(&other.path, &self.path);
        let by_preorder = (other.chains.start, other.depth).cmp(&(self.chains.start, self.depth));
        by_path.then(by_preorder)
    }
}

impl<T> PartialOrd for Cursor<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> PartialEq for Cursor<T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T> Eq for Cursor<T> {}

fn shared_len(a: &[LayerId], b: &[LayerId]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// How many of these sorted chains one sweep takes: the first, and more while their further layers fit the budget.
pub(super) fn batch_len(chains: &[&[LayerId]], budget: u64, cost: impl Fn(&LayerId) -> u64) -> usize {
    let mut spent = 0;
    for (i, pair) in chains.windows(2).enumerate() {
        spent += pair[1][shared_len(pair[0], pair[1])..].iter().map(&cost).sum::<u64>();
        if spent > budget {
            return i + 1;
        }
    }
    chains.len()
}

/// One cursor for each node of the tree, in preorder.
fn cursors<T>(chains: &[&[LayerId]]) -> Vec<Cursor<T>> {
    let mut all = Vec::new();
    let mut before: &[LayerId] = &[];
    for (i, chain) in chains.iter().enumerate() {
        for depth in shared_len(before, chain)..chain.len() {
            let count = chains[i..].partition_point(|other| other.starts_with(&chain[..=depth]));
            all.push(Cursor::new(chain[depth], i..i + count, depth));
        }
        before = chain;
    }
    all
}

/// The positions in `sorted` of the numbers in a range.
pub(super) fn positions(sorted: &[usize], range: &Range<usize>) -> Range<usize> {
    sorted.partition_point(|n| *n < range.start)..sorted.partition_point(|n| *n < range.end)
}

/// Visits all entries of these sorted chains. It fails only if the visitor is interrupted.
pub(super) fn sweep(chains: &[&[LayerId]], visitor: &mut impl SweepVisitor) -> Result<(), ZoneError> {
    let mut unbroken = Vec::from_iter(0..chains.len());
    let mut waiting = BinaryHeap::new();
    let mut current = cursors(chains);
    loop {
        for mut cursor in current.drain(..) {
            let own = positions(&unbroken, &cursor.chains);
            if own.is_empty() {
                continue;
            }
            match cursor.advance(visitor) {
                Ok(true) => waiting.push(cursor),
                Ok(false) => {}
                Err(ZoneError::Interrupted) => return Err(ZoneError::Interrupted),
                Err(e) => visitor.broken(unbroken.drain(own).as_slice(), &e),
            }
        }
        let Some(first) = waiting.pop() else { return Ok(()) };
        current.push(first);
        while waiting.peek().is_some_and(|next| next.path == current[0].path) {
            current.extend(waiting.pop());
        }
        visit_path(&current, &unbroken, visitor);
    }
}

/// Gives each chain the line of its latest layer among these, which are at the same path and in preorder.
fn visit_path<V: SweepVisitor>(cursors: &[Cursor<V::Facts>], unbroken: &[usize], visitor: &mut V) {
    for (i, cursor) in cursors.iter().enumerate() {
        let Some(facts) = &cursor.facts else { continue };
        let mut visit = |range: Range<usize>| {
            let own = positions(unbroken, &range);
            if !own.is_empty() {
                visitor.entry(&cursor.path, facts, &unbroken[own]);
            }
        };
        let mut from = cursor.chains.start;
        for later in cursors[i + 1..].iter().take_while(|later| later.chains.start < cursor.chains.end) {
            if later.chains.start >= from {
                visit(from..later.chains.start);
                from = later.chains.end;
            }
        }
        visit(from..cursor.chains.end);
    }
}

#[cfg(test)]
mod tests;
