//! The middle stage's work on a piece of a large file: fingerprints its chunks, looks them up in the index, and
//! compresses the new ones.
//!
//! A file that is stored whole is one tar member, so that plain `tar` can extract it. It keeps even the chunks that are
//! stored already. In all other modes only new chunks are stored, as members under `.zoneward/extents/`. Either way,
//! the extents must stay in the order of the file.

use std::mem::take;

use super::tracking::{BlockHashMode, BlockTracking};
use super::unit::{BufferedChunk, HERE, MEMBER_HEAD_LEN, PackUnit, UnitEvent};
use super::work::{LargeFile, PackWorker, PiecePart, StoreMode};
use super::{PackContext, PackError};
use crate::dedup::blocks::{BlockHash, dirty_bitmap};
use crate::format::leaves::ChunkHash;
use crate::format::pax;
use crate::limits::CHUNK_MIN;
use crate::tree::entry::Extent;

/// Tar bytes in one frame of a large file, about: at least one chunk.
pub(super) const FRAME_LEN: usize = 1 << 20;

/// A part of a piece, with its fingerprint.
pub(super) enum HashedPart {
    /// A hole, or content that is stored.
    Known(Extent),
    New([u8; 32], BufferedChunk),
}

impl PackWorker<'_> {
    /// The parts of a piece that begins at `at` in its file, and their block hashes if those are wanted.
    pub(super) fn stretches(
        &self,
        buf: &[u8],
        parts: Vec<PiecePart>,
        mut at: u64,
        mode: StoreMode,
        tracking: BlockTracking,
    ) -> (Vec<HashedPart>, Vec<BlockHash>) {
        let mut stretches = Vec::with_capacity(parts.len());
        let mut hashes = Vec::new();
        let mut used = 0;
        for part in parts {
            let start = at;
            let len = part.len();
            at += len;
            let buffered_len = match part {
                PiecePart::Hole(_) | PiecePart::Kept(..) => 0,
                PiecePart::Data(..) | PiecePart::Inside { .. } => len as usize,
            };
            let range = used..used + buffered_len;
            let content = &buf[range.clone()];
            used = range.end;
            if start == 0 && tracking == BlockTracking::Grains {
                hashes.push(dirty_bitmap::SIGN);
            }
            let PackContext { hasher, fingerprint_key, .. } = self.shared;
            let mut track = |fingerprint: &[u8; 32]| match tracking {
                BlockTracking::Never => {}
                BlockTracking::Grains => {
                    hashes.extend(hasher.with_grains(fingerprint_key, fingerprint, start, content))
                }
                _ => hashes.extend(hasher.of_extent(fingerprint, start, content)),
            };
            stretches.push(match part {
                PiecePart::Hole(_) => HashedPart::Known(Extent::Hole(len)),
                PiecePart::Kept(extent, own) => {
                    if tracking != BlockTracking::Never {
                        hashes.extend(own);
                    }
                    HashedPart::Known(extent)
                }
                PiecePart::Inside { sector, offset, .. } => {
                    let fingerprint = self.fingerprint(content);
                    track(&fingerprint);
                    HashedPart::Known(Extent::Data { sector, offset, len, fingerprint })
                }
                PiecePart::Data(chunk_len, hashed) => {
                    let hash = hashed.unwrap_or_else(|| ChunkHash::of(&self.shared.fingerprint_key, content));
                    track(&hash.fingerprint);
                    let known =
                        if mode == StoreMode::Whole { None } else { self.shared.known(&hash.fingerprint, chunk_len) };
                    match known {
                        Some(extent) => HashedPart::Known(extent),
                        None => HashedPart::New(hash.fingerprint, BufferedChunk { range, values: hash.values }),
                    }
                }
            });
        }
        if mode != StoreMode::Whole {
            self.find_on_other_nodes(&mut stretches, mode);
        }
        (stretches, hashes)
    }

    fn find_on_other_nodes(&self, stretches: &mut [HashedPart], mode: StoreMode) {
        let new = stretches.iter().filter_map(|stretch| match stretch {
            // No index lists patches.
            HashedPart::New(_, chunk) if mode == StoreMode::Patches && chunk.range.len() < CHUNK_MIN => None,
            HashedPart::New(fingerprint, _) => Some(*fingerprint),
            HashedPart::Known(_) => None,
        });
        if !self.shared.ask_other_nodes(new) {
            return;
        }
        for stretch in stretches {
            if let HashedPart::New(fingerprint, chunk) = stretch
                && let Some(extent) = self.shared.known(fingerprint, chunk.range.len())
            {
                *stretch = HashedPart::Known(extent);
            }
        }
    }

    /// The unit for a piece of a file that is stored whole. `open`: more pieces follow.
    pub(super) fn whole(
        &mut self,
        large: &LargeFile,
        head: &[u8],
        buf: &[u8],
        stretches: Vec<HashedPart>,
        pad: usize,
        open: bool,
    ) -> Result<PackUnit, PackError> {
        let mut unit = PackUnit { open_end: open, raw: self.shared.raws.take(), ..PackUnit::default() };
        if !head.is_empty() {
            unit.member_len = head.len() as u64 + large.stored;
            unit.add_frame(&mut self.writer, head)?;
            unit.links.note_holder(&large.path, &large.meta);
        }
        let mut extents = Vec::with_capacity(stretches.len());
        let mut frame_from = 0;
        let mut chunks = Vec::new();
        let base = unit.tar_len();
        for stretch in stretches {
            match stretch {
                HashedPart::Known(hole) => extents.push(hole),
                HashedPart::New(fingerprint, chunk) => {
                    let offset = (base + chunk.range.start) as u64;
                    let len = chunk.range.len();
                    let end = chunk.range.end;
                    chunks.push(chunk);
                    extents.push(Extent::Data { sector: HERE, offset, len: len as u64, fingerprint });
                    if end - frame_from >= FRAME_LEN {
                        unit.add_read(&mut self.writer, buf, take(&mut chunks))?;
                        frame_from = end;
                    }
                }
            }
        }
        unit.add_read(&mut self.writer, buf, chunks)?;
        if pad > 0 {
            unit.add_frame(&mut self.writer, &[0; 512][..pad])?;
        }
        unit.news.push(UnitEvent::Extents(extents));
        Ok(unit)
    }

    /// The units for a piece of any other large file. New chunks become members of about 1 MiB each, so that a sector
    /// can end between them.
    pub(super) fn extents(
        &mut self,
        seq: u64,
        buf: &[u8],
        stretches: Vec<HashedPart>,
        mode: StoreMode,
    ) -> Result<Vec<PackUnit>, PackError> {
        let mut units = Vec::new();
        let mut extents = Vec::new();
        let mut patches = Vec::new();
        // A file that was replaced altogether is cut like a new one, and may be renamed or copied like one.
        let is_all_new = stretches.iter().all(|stretch| matches!(stretch, HashedPart::New(..)));
        for stretch in stretches {
            let (fingerprint, chunk) = match stretch {
                HashedPart::Known(extent) => {
                    extents.push(extent);
                    continue;
                }
                HashedPart::New(fingerprint, chunk) => (fingerprint, chunk),
            };
            let len = chunk.range.len() as u64;
            let shares_a_member = mode != StoreMode::Extents && len < CHUNK_MIN as u64;
            if shares_a_member {
                let offset = MEMBER_HEAD_LEN + patches.len() as u64;
                extents.push(Extent::Data { sector: HERE, offset, len, fingerprint });
                patches.extend_from_slice(&buf[chunk.range]);
                continue;
            }
            if !patches.is_empty() {
                units.push(self.patches(seq, units.len(), take(&mut patches), take(&mut extents))?);
            }
            let mut head = Vec::new();
            pax::append_simple(&mut head, &self.extents_name(seq, units.len()), len);
            extents.push(Extent::Data { sector: HERE, offset: head.len() as u64, len, fingerprint });
            let mut unit = PackUnit { raw: self.shared.raws.take(), ..PackUnit::default() };
            unit.add_frame(&mut self.writer, &head)?;
            unit.add_read(&mut self.writer, buf, vec![chunk])?;
            let pad = pax::padding(len);
            if pad > 0 {
                unit.add_frame(&mut self.writer, &[0; 512][..pad])?;
            }
            unit.news.push(UnitEvent::Extents(take(&mut extents)));
            units.push(unit);
        }
        units.push(self.patches(seq, units.len(), patches, extents)?);
        // The next dump or recovery point looks up its short chunks, so the index must list them.
        if is_all_new || mode == StoreMode::Stream || self.shared.settings.hashing != BlockHashMode::Kept {
            for unit in &mut units {
                unit.is_patches = false;
            }
        }
        Ok(units)
    }

    /// The unit of these extents. Their new content, if any, is one member.
    fn patches(&mut self, seq: u64, n: usize, content: Vec<u8>, extents: Vec<Extent>) -> Result<PackUnit, PackError> {
        let mut unit = PackUnit { is_patches: true, news: vec![UnitEvent::Extents(extents)], ..PackUnit::default() };
        if !content.is_empty() {
            let name = self.extents_name(seq, n);
            unit.add_member(&mut self.writer, &name, &[content])?;
        }
        Ok(unit)
    }

    /// The name of a piece's `n`th member.
    pub(super) fn extents_name(&self, seq: u64, n: usize) -> String {
        format!(".zoneward/extents/{:.8}-{seq:08}-{n:04}", self.task.layer.to_string())
    }
}
