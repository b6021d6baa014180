//! Reads the catalog of one source from any path on, without reading the entries before it.
//!
//! A catalog is a chain of sorted layers, in which a newer line hides an older one. Each layer is searched by its
//! parts' first paths and then by the blocks of an index, and the results are merged. Paths are relative to the source.

use std::sync::Arc;

use zoneward_sectors::catalog::{CatalogError, CatalogLine, MergedEntries};
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::tree::entry::{Entry, EntryKind, is_at_or_below, path_cmp};
use zoneward_zone::catalogs::CatalogsError;
use zoneward_zone::catalogs::seek::parts_begun;

use super::index::BlockCursor;
use super::or_error;
use super::parts::{IndexedParts, PartId};

/// Lines in path order.
pub(super) type LineStream = Box<dyn Iterator<Item = Result<CatalogLine, CatalogError>> + Send>;

pub(super) struct LayerChain {
    parts: Arc<IndexedParts>,
    /// Oldest first.
    pub layers: Vec<LayerId>,
}

impl LayerChain {
    pub fn new(parts: &Arc<IndexedParts>, layers: &[LayerId]) -> Result<Self, CatalogsError> {
        match layers.iter().find(|l| !parts.state.layers.contains_key(l)) {
            Some(unknown) => Err(CatalogsError::UnknownLayer(*unknown)),
            None => Ok(Self { parts: parts.clone(), layers: layers.to_vec() }),
        }
    }

    /// A part of a layer, and a block in it, before which all lines come before `path`.
    fn seek(&self, layer: LayerId, path: &[u8]) -> Result<(usize, usize), CatalogError> {
        let has_begun =
            |part| Ok(self.parts.start((layer, part))?.as_deref().map(|start| path_cmp(start, path).is_le()));
        let begun = parts_begun(self.parts.count(layer), path, has_begun)?;
        // The first one is right, unless a damaged copy misled the search.
        for part in (0..begun).rev() {
            if let Some(block) = self.parts.index((layer, part))?.block_of(path) {
                return Ok((part, block));
            }
        }
        Ok((0, 0))
    }

    /// The lines of a layer from `path` on.
    fn layer_from(&self, layer: LayerId, path: &[u8]) -> Result<LayerCursor, CatalogError> {
        let (part, block) = self.seek(layer, path)?;
        let parts = self.parts.clone();
        let from = path.to_vec();
        Ok(LayerCursor { parts, part: (layer, part), block, from, rows: BlockCursor::default() })
    }

    /// The entries from `path` on, as long as they are in `top`.
    pub fn range(&self, path: &[u8], top: &[u8]) -> Result<MergedEntries, CatalogError> {
        let run = |layer: &LayerId| -> LineStream {
            let lines = or_error(self.layer_from(*layer, path));
            let top = top.to_vec();
            Box::new(lines.take_while(move |line| match line {
                Ok(line) => is_at_or_below(line.path(), &top),
                Err(_) => true,
            }))
        };
        MergedEntries::new(self.layers.iter().map(run).collect())
    }

    /// The entry at a path, and the part that holds it.
    pub fn get(&self, path: &[u8]) -> Result<Option<(Entry, PartId)>, CatalogError> {
        for layer in self.layers.iter().rev() {
            let mut cursor = self.layer_from(*layer, path)?;
            match cursor.next().transpose()?.filter(|line| line.path() == path) {
                Some(CatalogLine::Entry(entry)) => return Ok(Some((entry, cursor.part))),
                Some(CatalogLine::Gone(_)) => break,
                None => {}
            }
        }
        Ok(None)
    }

    /// The lines that one layer has at these paths, each with its path's number. The paths are in path order. Both
    /// sides skip what the other lacks, so a small layer takes few steps, and so do few paths.
    pub fn lines_at(
        &self,
        layer: LayerId,
        mut paths: &[(&[u8], usize)],
    ) -> Result<Vec<(usize, CatalogLine)>, CatalogError> {
        let mut all = Vec::new();
        let mut near = None::<LayerCursor>;
        while let Some((wanted, _)) = paths.first() {
            let mut cursor = match near.take() {
                Some(cursor) => cursor,
                None => self.layer_from(layer, wanted)?,
            };
            let Some(line) = cursor.step()? else { break };
            if path_cmp(line.path(), wanted).is_lt() {
                continue;
            }
            if line.path() != *wanted {
                paths = &paths[paths.partition_point(|(path, _)| path_cmp(path, line.path()).is_lt())..];
            }
            let same = paths.iter().take_while(|(path, _)| *path == line.path()).count();
            all.extend(paths[..same].iter().map(|(_, i)| *i).zip(std::iter::repeat_n(line, same)));
            paths = &paths[same..];
            near = Some(cursor);
        }
        Ok(all)
    }

    /// The entry at a path as its catalog has it, with its extents.
    pub fn stored(&self, path: &[u8]) -> Result<Option<Entry>, CatalogError> {
        let Some((_, part)) = self.get(path)? else { return Ok(None) };
        self.parts.entry(part, path).map(Some)
    }

    /// Up to `limit` paths directly in a folder that come after the path `after`.
    pub fn children(&self, dir: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Vec<u8>>, CatalogError> {
        let mut all = Vec::<Vec<u8>>::new();
        let mut ahead: Option<MergedEntries> = None;
        while all.len() < limit {
            let mut entries = match (ahead.take(), all.last().map(Vec::as_slice).or(after)) {
                (Some(entries), _) => entries,
                // A zero byte sorts right after the slash, so this skips all that is below the last child.
                (None, Some(last_child)) => self.range(&[last_child, b"\0"].concat(), dir)?,
                (None, None) => self.range(dir, dir)?,
            };
            let next = entries.find(|entry| !matches!(entry, Ok(entry) if entry.path == dir)).transpose()?;
            let Some(Entry { mut path, meta, .. }) = next else { break };
            // A layer by itself may have a file without the folders above it.
            let slash = path.iter().skip(dir.len() + 1).position(|b| *b == b'/');
            if let Some(at) = slash {
                path.truncate(dir.len() + 1 + at);
            }
            // Files follow each other. Only the content of a folder is worth a new search in each layer.
            if slash.is_none() && meta.kind != EntryKind::Dir {
                ahead = Some(entries);
            }
            if all.last() != Some(&path) {
                all.push(path);
            }
        }
        Ok(all)
    }
}

struct LayerCursor {
    parts: Arc<IndexedParts>,
    /// The part of the last line, and its next block.
    part: PartId,
    block: usize,
    from: Vec<u8>,
    rows: BlockCursor,
}

impl LayerCursor {
    fn step(&mut self) -> Result<Option<CatalogLine>, CatalogError> {
        while self.part.1 < self.parts.count(self.part.0) {
            if let Some(line) = self.rows.next_from(&self.from)? {
                return Ok(Some(line));
            }
            if self.block == self.parts.index(self.part)?.block_count() {
                self.part.1 += 1;
                self.block = 0;
                continue;
            }
            self.rows = BlockCursor::new(self.parts.block(self.part, self.block)?, &self.from);
            self.block += 1;
        }
        Ok(None)
    }
}

impl Iterator for LayerCursor {
    type Item = Result<CatalogLine, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step().transpose()
    }
}
