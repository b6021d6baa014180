//! Makes a parity file from the bytes of a sector while they are written, in any order and in bounded memory.

use std::collections::BTreeMap;
use std::io;

use super::{BLOCK, BLOCK_LEN, GROUPS_MAX, HEADER_LEN, LEN_MAX, ParityLayout, ReadAt, WriteAt, crc, xor};
use crate::ids::CopyId;

/// Windows, and ranges with gaps between them, that may be open at once.
const WINDOWS_MAX: usize = 16;
const STRETCHES_MAX: usize = 4096;
const PIECE_LEN: u64 = 1 << 20;

#[derive(Debug)]
pub struct ParityBuilder {
    /// That of a long sector, until the length is known.
    layout: ParityLayout,
    windows: BTreeMap<u64, Open>,
    /// Blocks that lack some bytes, and how many they have.
    partial: BTreeMap<u64, (Vec<u8>, usize)>,
    /// The end of each received range, by its start.
    stretches: BTreeMap<u64, u64>,
}

#[derive(Debug)]
struct Open {
    sums: Vec<u32>,
    parity: Vec<u8>,
    blocks: u64,
}

impl Open {
    fn record(&self) -> Vec<u8> {
        let sums = Vec::from_iter(self.sums.iter().flat_map(|sum| sum.to_le_bytes()));
        let mut record = [&sums[..], &self.parity, &sums].concat();
        record.extend(crc(&record).to_le_bytes());
        record
    }
}

fn unfit(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, t!("{:t}", why))
}

impl Default for ParityBuilder {
    fn default() -> Self {
        Self::of(ParityLayout { len: LEN_MAX, blocks: LEN_MAX / BLOCK, groups: GROUPS_MAX })
    }
}

impl ParityBuilder {
    fn of(layout: ParityLayout) -> Self {
        Self { layout, windows: BTreeMap::new(), partial: BTreeMap::new(), stretches: BTreeMap::new() }
    }

    fn block(&mut self, block: u64, bytes: &[u8]) {
        let span = self.layout.span();
        let groups = self.layout.groups;
        let new = || Open { sums: vec![0; span as usize], parity: vec![0; groups as usize * BLOCK_LEN], blocks: 0 };
        let open = self.windows.entry(block / span).or_insert_with(new);
        open.sums[(block % span) as usize] = crc(bytes);
        xor(&mut open.parity[(block % groups) as usize * BLOCK_LEN..], bytes);
        open.blocks += 1;
    }

    fn cover(&mut self, mut start: u64, end: u64) -> io::Result<()> {
        match self.stretches.range(..end).next_back() {
            Some((_, before)) if *before > start => return Err(unfit("overlap")),
            Some((first, before)) if *before == start => start = *first,
            _ => {}
        }
        let end = self.stretches.remove(&end).unwrap_or(end);
        self.stretches.insert(start, end);
        Ok(())
    }

    /// Takes each byte once, and writes the finished windows. After an error it is unusable.
    pub fn add(&mut self, mut bytes: &[u8], mut at: u64, write: WriteAt<'_>) -> io::Result<()> {
        if !bytes.is_empty() {
            self.cover(at, at + bytes.len() as u64)?;
        }
        while !bytes.is_empty() {
            let block = at / BLOCK;
            let inside = (at % BLOCK) as usize;
            let (part, rest) = bytes.split_at(bytes.len().min(BLOCK_LEN - inside));
            if part.len() == BLOCK_LEN {
                self.block(block, part);
            } else {
                let (mut own, had) = self.partial.remove(&block).unwrap_or_else(|| (vec![0; BLOCK_LEN], 0));
                own[inside..][..part.len()].copy_from_slice(part);
                match had + part.len() {
                    BLOCK_LEN => self.block(block, &own),
                    has => _ = self.partial.insert(block, (own, has)),
                }
            }
            bytes = rest;
            at += part.len() as u64;
        }
        // The last full window takes the blocks that are left over.
        let span = self.layout.span();
        let end = self.stretches.last_key_value().map_or(0, |(_, end)| *end);
        let is_done = |(number, open): &(&u64, &Open)| open.blocks == span && (**number + 2) * span * BLOCK <= end;
        while let Some((&number, open)) = self.windows.iter().find(is_done) {
            write(&open.record(), self.layout.window(number).at)?;
            self.windows.remove(&number);
        }
        if self.windows.len() > WINDOWS_MAX || self.stretches.len() > STRETCHES_MAX {
            return Err(unfit("disorder"));
        }
        Ok(())
    }

    /// Joins the windows that are not written yet. They are the last ones.
    fn rest(mut self, layout: ParityLayout) -> io::Result<Vec<(u64, Open)>> {
        if !self.stretches.iter().eq([(&0, &layout.len)]) {
            return Err(unfit("gap"));
        }
        if let Some((block, (own, has))) = self.partial.pop_last() {
            self.block(block, &own[..has]);
        }
        let mut all = Vec::from_iter(self.windows);
        if let Some((_, over)) = all.pop_if(|(number, _)| *number > layout.last_window())
            && let Some((_, last)) = all.last_mut()
        {
            xor(&mut last.parity, &over.parity);
            last.sums.extend(over.sums);
        }
        for (number, open) in &mut all {
            open.sums.truncate(layout.window(*number).blocks.count());
        }
        Ok(all)
    }

    /// Writes the rest of the file, its headers last. A sector below 32 MiB has fewer groups, so it is read once more,
    /// and must fit the checksums of the bytes that came.
    pub fn finish(self, copy: CopyId, len: u64, sector: ReadAt<'_>, write: WriteAt<'_>) -> io::Result<()> {
        let layout = ParityLayout::new(len).ok_or_else(|| unfit("empty"))?;
        let mut rest = self.rest(layout)?;
        if layout.groups < GROUPS_MAX {
            let mut again = Self::of(layout);
            let mut piece = vec![0; len.min(PIECE_LEN) as usize];
            for at in (0..len).step_by(piece.len()) {
                let piece = &mut piece[..(len - at).min(PIECE_LEN) as usize];
                sector(piece, at)?;
                again.add(piece, at, write)?;
            }
            let first = std::mem::replace(&mut rest, again.rest(layout)?);
            if !first.iter().map(|(_, open)| &open.sums).eq(rest.iter().map(|(_, open)| &open.sums)) {
                return Err(unfit("misread"));
            }
        }
        for (number, open) in &rest {
            write(&open.record(), layout.window(*number).at)?;
        }
        for at in [layout.file_len() - HEADER_LEN, 0] {
            write(&layout.header(copy), at)?;
        }
        Ok(())
    }
}
