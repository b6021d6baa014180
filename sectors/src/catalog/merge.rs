//! Reads a chain of layers as one tree, holding one line of each layer in memory.
//!
//! This is a k-way merge by path. Where several layers have a path, the newest line wins, and a deletion hides the
//! older entries. The merge relies on each layer being sorted, also across its parts. So it checks that order, and ends
//! after the first error.

use super::{CatalogError, CatalogLine};
use crate::tree::entry::{Entry, path_cmp};

/// One layer: a sorted run of lines.
type LayerLines = Box<dyn Iterator<Item = Result<CatalogLine, CatalogError>> + Send>;

struct Cursor {
    lines: LayerLines,
    head: Option<CatalogLine>,
}

impl Cursor {
    fn advance(&mut self) -> Result<(), CatalogError> {
        let previous = self.head.take();
        self.read_after(previous.as_ref())
    }

    /// Reads the next line into `head`. Its path must come after that of `previous`.
    fn read_after(&mut self, previous: Option<&CatalogLine>) -> Result<(), CatalogError> {
        let next = self.lines.next().transpose()?;
        if let Some(previous) = previous
            && let Some(next) = &next
            && path_cmp(previous.path(), next.path()).is_ge()
        {
            return Err(CatalogError::Damaged { line: 0, what: "the parts of a layer are out of order" });
        }
        self.head = next;
        Ok(())
    }
}

/// The entries of a chain of layers in path order; later layers override earlier ones.
pub struct MergedEntries {
    /// Newest first, so that the first cursor with the smallest path wins.
    cursors: Vec<Cursor>,
    failed: bool,
}

impl std::fmt::Debug for MergedEntries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MergedEntries({} layers)", self.cursors.len())
    }
}

impl MergedEntries {
    /// `layers` in the order of the chain: oldest first.
    pub fn new(layers: Vec<LayerLines>) -> Result<Self, CatalogError> {
        let mut cursors = Vec::with_capacity(layers.len());
        for lines in layers.into_iter().rev() {
            let mut cursor = Cursor { lines, head: None };
            cursor.advance()?;
            cursors.push(cursor);
        }
        Ok(Self { cursors, failed: false })
    }

    /// The index of the newest cursor among those with the smallest path. `None` if all layers have ended.
    fn winner(&self) -> Option<usize> {
        let mut best: Option<(usize, &[u8])> = None;
        for (index, cursor) in self.cursors.iter().enumerate() {
            let Some(head) = &cursor.head else { continue };
            let is_smaller = match best {
                Some((_, smallest)) => path_cmp(head.path(), smallest).is_lt(),
                None => true,
            };
            if is_smaller {
                best = Some((index, head.path()));
            }
        }
        best.map(|(index, _)| index)
    }

    fn step(&mut self) -> Result<Option<CatalogLine>, CatalogError> {
        let Some(winner) = self.winner() else { return Ok(None) };
        let Some(line) = self.cursors[winner].head.take() else { return Ok(None) };
        for (index, cursor) in self.cursors.iter_mut().enumerate() {
            if index == winner {
                cursor.read_after(Some(&line))?;
            } else if let Some(overridden) = &cursor.head
                && overridden.path() == line.path()
            {
                cursor.advance()?;
            }
        }
        Ok(Some(line))
    }
}

impl MergedEntries {
    /// The merged lines with the deletions among them: one layer that can replace the merged ones.
    pub fn lines(self) -> MergedLines {
        MergedLines(self)
    }

    fn next_line(&mut self) -> Option<Result<CatalogLine, CatalogError>> {
        if self.failed {
            return None;
        }
        let line = self.step();
        self.failed = line.is_err();
        line.transpose()
    }
}

impl Iterator for MergedEntries {
    type Item = Result<Entry, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.next_line()? {
                Ok(CatalogLine::Entry(e)) => return Some(Ok(e)),
                Ok(CatalogLine::Gone(_)) => {}
                Err(e) => return Some(Err(e)),
            }
        }
    }
}

#[derive(Debug)]
pub struct MergedLines(MergedEntries);

impl Iterator for MergedLines {
    type Item = Result<CatalogLine, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next_line()
    }
}
