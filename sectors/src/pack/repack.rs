//! A sector can be deleted only whole, and old sectors hold live content among dead. So this rewrites catalogs, and
//! copies their live content into new sectors. It also copies content from another zone.
//!
//! Content is read in the order in which it is stored, and compared with its fingerprint. A stretch that several
//! extents share has no fingerprint, and is compared with its sector's leaf hashes instead.
//!
//! An extent may get a new location only for content that passed this check, or that the index knows elsewhere.
//! Unreadable content is reported and stays in its sector, which is then kept. Content of another zone must be moved
//! completely.
//!
//! Extents must keep their boundaries and fingerprints. Joining them would invalidate the block hashes on every node.

mod live_bytes;

pub use live_bytes::{LiveContent, LiveStretch, Overlaps};

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use zoneward_base::message::Text;

use super::backpressure::{PieceSender, PipelineClosed};
use super::chunks::FRAME_LEN;
use super::unit::{HERE, MEMBER_HEAD_LEN, PackUnit, UnitEvent};
use super::work::{PackWorker, PieceBody, member_name};
use super::{ContentMove, PackContext, PackError};
use crate::catalog::{CatalogError, CatalogLine};
use crate::dedup::index::ChunkLocation;
use crate::format::pax;
use crate::limits::{CHUNK_MIN, FRAME_TAR_MAX};
use crate::restore::{NoReadableCopy, open_frames};
use crate::tree::entry::{Entry, EntryKind, Extent};

/// Bytes moved by one piece, about.
const PIECE_BYTES: u64 = 2 << 20;
/// A piece goes on up to so many bytes rather than end inside a shared stretch, which would be moved twice.
const PIECE_BYTES_MAX: u64 = 4 * PIECE_BYTES;
/// Bytes of a patched file that are read together. Piece by piece, each segment of patches would be read many times.
const WINDOW_BYTES: u64 = 32 << 20;
/// Lines in one piece.
const PIECE_LINES: usize = 2048;
/// Extents of a large file in one piece.
const PIECE_EXTENTS: usize = 4096;
/// Extents of a large file that are looked at together.
const BATCH_EXTENTS: usize = 8 * PIECE_EXTENTS;
/// Tar bytes that are read together, about.
const READ_TAR: u64 = 4 << 20;
/// Bytes between two stretches that are still read together.
const READ_GAP: u64 = 64 << 10;

#[derive(Debug)]
pub(super) struct UnmovedContent {
    pub bytes: u64,
    pub why: Text,
}

/// A stretch of a large file's content that is moved.
pub(super) struct MovedPiece {
    path: Vec<u8>,
    extents: Vec<Extent>,
    /// Their content, if the first stage has read it.
    contents: Option<Arc<Contents>>,
    /// The entry, in the last piece.
    end: Option<Box<Entry>>,
}

/// The first stage of a move: sends the lines in order, in batches or in pieces of a large file.
pub(super) fn feed<I>(shared: &PackContext<'_>, lines: I, out: PieceSender<'_>) -> Result<(), PackError>
where
    I: Iterator<Item = Result<CatalogLine, CatalogError>>,
{
    let mut feed = Feed { shared, out, batch: Vec::new(), bytes: 0 };
    for line in lines {
        if feed.out.is_stopped() {
            return Err(PackError::Interrupted);
        }
        let sent = match line? {
            CatalogLine::Entry(entry) if is_large(shared, &entry) => feed.large(entry).map_err(CatalogError::Io)?,
            line => feed.small(line),
        };
        if sent.is_err() {
            return feed.out.ended();
        }
    }
    feed.flush().or_else(|PipelineClosed| feed.out.ended())
}

struct Feed<'a> {
    shared: &'a PackContext<'a>,
    out: PieceSender<'a>,
    batch: Vec<CatalogLine>,
    bytes: u64,
}

impl Feed<'_> {
    fn flush(&mut self) -> Result<(), PipelineClosed> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let batch = std::mem::take(&mut self.batch);
        let bound = std::mem::take(&mut self.bytes) + 4096 * batch.len() as u64;
        self.out.send(PieceBody::Lines(batch), bound)
    }

    fn small(&mut self, line: CatalogLine) -> Result<(), PipelineClosed> {
        self.bytes += moving_bytes(self.shared, extents_of(&line));
        self.batch.push(line);
        if self.bytes >= PIECE_BYTES || self.batch.len() >= PIECE_LINES {
            self.flush()?;
        }
        Ok(())
    }

    /// Sends a large file in pieces. The outer error means that its list of extents cannot be read.
    fn large(&mut self, mut entry: Entry) -> io::Result<Result<(), PipelineClosed>> {
        let extents = std::mem::take(&mut entry.extents);
        let average_len = entry.meta.size / (extents.len().max(1) as u64);
        let is_patched = average_len < CHUNK_MIN as u64;
        let path = entry.path.clone();
        let mut entry = Some(Box::new(entry));
        let mut batches = extents.batches(BATCH_EXTENTS).peekable();
        let mut sent = self.flush();
        while sent.is_ok()
            && let Some(batch) = batches.next()
        {
            let batch = batch?;
            let is_last = batches.peek().is_none();
            let end = if is_last { entry.take() } else { None };
            sent = self.extents(&path, &batch, is_patched, end);
        }
        Ok(sent)
    }

    /// Sends some extents of a large file. Its entry comes with the last ones.
    fn extents(
        &mut self,
        path: &[u8],
        mut rest: &[Extent],
        is_patched: bool,
        mut end: Option<Box<Entry>>,
    ) -> Result<(), PipelineClosed> {
        while !rest.is_empty() {
            let window = rest;
            let mut pieces = Vec::new();
            let mut bytes = 0;
            loop {
                let (count, moves) = next_piece(self.shared, rest);
                pieces.push((&rest[..count], moves));
                rest = &rest[count..];
                bytes += moves;
                // Only a patched file is read ahead, in windows of several pieces.
                if !is_patched || bytes >= WINDOW_BYTES || rest.is_empty() {
                    break;
                }
            }
            let window = window[..window.len() - rest.len()].iter().copied();
            let contents = if is_patched { Some(Arc::new(read(self.shared, window))) } else { None };
            for (i, (some, moves)) in pieces.iter().enumerate() {
                let is_last = rest.is_empty() && i + 1 == pieces.len();
                let end = if is_last { end.take() } else { None };
                let piece = MovedPiece { path: path.to_vec(), extents: some.to_vec(), contents: contents.clone(), end };
                self.out.send(PieceBody::Extents(piece), moves + 4096 * some.len() as u64)?;
            }
        }
        Ok(())
    }
}

/// Whether an entry is sent in pieces of its own.
fn is_large(shared: &PackContext<'_>, entry: &Entry) -> bool {
    let Some(extents) = entry.extents.as_slice() else { return true };
    extents.len() > PIECE_EXTENTS || moving_bytes(shared, extents) > PIECE_BYTES
}

/// The extents of a line that is not large.
fn extents_of(line: &CatalogLine) -> &[Extent] {
    match line {
        CatalogLine::Entry(e) => e.extents.as_slice().unwrap_or_default(),
        CatalogLine::Gone(_) => &[],
    }
}

/// How many of these extents make a piece, and the bytes that move for them.
fn next_piece(shared: &PackContext<'_>, extents: &[Extent]) -> (usize, u64) {
    let mut seen = HashSet::new();
    let mut bytes = 0;
    let mut at = 0u64;
    let mut shared_end = 0;
    for (i, extent) in extents.iter().enumerate() {
        if let Some((stretch, inside)) = stretch_of(shared, extent)
            && seen.insert(stretch.place())
        {
            bytes += stretch.len;
            shared_end = at.saturating_add(stretch.len - inside).max(shared_end);
        }
        at = at.saturating_add(extent.len());
        let is_full = bytes >= PIECE_BYTES || i + 1 >= PIECE_EXTENTS;
        let is_between_stretches = at >= shared_end;
        if bytes >= PIECE_BYTES_MAX || (is_full && is_between_stretches) {
            return (i + 1, bytes);
        }
    }
    (extents.len(), bytes)
}

/// Bytes that leave their sectors for these extents, at most.
fn moving_bytes(shared: &PackContext<'_>, extents: &[Extent]) -> u64 {
    extents.iter().filter_map(|x| stretch_of(shared, x)).map(|(s, _)| s.len).sum()
}

fn is_foreign(shared: &PackContext<'_>) -> bool {
    matches!(shared.moving, Some(ContentMove { foreign: Some(_), .. }))
}

/// A stretch of content that is moved.
#[derive(Clone, Copy)]
struct Stretch {
    sector: u32,
    offset: u64,
    len: u64,
    /// Its key in the index. An overlap has no fingerprint, so its key is a hash of its location.
    fingerprint: [u8; 32],
    is_overlap: bool,
}

/// Sector, offset and length.
type Place = (u32, u64, u64);

impl Stretch {
    fn place(&self) -> Place {
        (self.sector, self.offset, self.len)
    }
}

/// The stretch that is moved for an extent, and where the extent begins in it. `None` if the extent stays.
fn stretch_of(shared: &PackContext<'_>, extent: &Extent) -> Option<(Stretch, u64)> {
    let Extent::Data { sector, offset, len, fingerprint } = *extent else { return None };
    let moving = shared.moving?;
    let must_move = moving.foreign.is_some() || moving.leaves.contains(&sector);
    if !must_move {
        return None;
    }
    if let Some(overlaps) = moving.overlaps
        && let Some((start, overlap_len)) = overlaps.around(sector, offset, len)
    {
        let fingerprint = overlaps.key(sector, start)?;
        let overlap = Stretch { sector, offset: start, len: overlap_len, fingerprint, is_overlap: true };
        return Some((overlap, offset - start));
    }
    Some((Stretch { sector, offset, len, fingerprint, is_overlap: false }, 0))
}

/// The content, or why it is unreadable, by its old location.
type Contents = HashMap<Place, Result<Vec<u8>, NoReadableCopy>>;

/// The location of a stretch that needs no move, because a sector that stays and has enough copies holds it already.
fn moved_before(shared: &PackContext<'_>, fingerprint: &[u8; 32], len: u64) -> Option<ChunkLocation> {
    // Another zone's fingerprint means nothing to this index.
    if is_foreign(shared) {
        return None;
    }
    let place = shared.index.lookup(fingerprint, len)?;
    if shared.settings.meagre.contains(&place.sector) {
        return None;
    }
    if let Some(moving) = shared.moving
        && moving.leaves.contains(&place.sector)
    {
        return None;
    }
    Some(place)
}

/// Reads the content of these extents that still has to move. Neighbouring stretches are read together.
fn read(shared: &PackContext<'_>, extents: impl Iterator<Item = Extent>) -> Contents {
    let mut wanted: Vec<Stretch> = extents.filter_map(|x| stretch_of(shared, &x)).map(|(s, _)| s).collect();
    wanted.sort_unstable_by_key(Stretch::place);
    wanted.dedup_by_key(|s| s.place());
    wanted.retain(|s| moved_before(shared, &s.fingerprint, s.len).is_none());
    let mut out = Contents::new();
    let mut rest = &wanted[..];
    while let Some(first) = rest.first() {
        let mut count: usize = 0;
        let mut end = first.offset;
        for stretch in rest {
            // They are sorted: within a sector offsets rise.
            let is_near = stretch.offset <= end.saturating_add(READ_GAP);
            let fits = stretch.offset.saturating_sub(first.offset) < READ_TAR;
            if stretch.sector != first.sector || !is_near || !fits {
                break;
            }
            end = end.max(stretch.offset.saturating_add(stretch.len));
            count += 1;
        }
        let (some, after) = rest.split_at(count.max(1));
        read_some(shared, some, end, &mut out);
        rest = after;
    }
    out
}

/// Reads neighbouring stretches of one sector together. If that fails, it retries in groups that need the same frames,
/// so that one damaged frame costs no others.
fn read_some(shared: &PackContext<'_>, some: &[Stretch], end: u64, out: &mut Contents) {
    let Some(first) = some.first() else { return };
    let Some(moving) = shared.moving else { return };
    // An overlap has no fingerprint, so its frames are compared with their leaf hashes.
    let has_overlap = some.iter().any(|stretch| stretch.is_overlap);
    let key = if has_overlap { Some(&shared.fingerprint_key) } else { None };
    let opened = open_any(moving, first, end, key);
    if opened.is_err()
        && let Ok(reader) = moving.sectors.open(first.sector)
    {
        let frames = |s: &Stretch| (reader.table().find(s.offset), reader.table().find(last_byte(s)));
        let parts: Vec<&[Stretch]> = some.chunk_by(|a, b| frames(a) == frames(b)).collect();
        if parts.len() > 1 {
            let end = |part: &[Stretch]| part.iter().map(|s| last_byte(s) + 1).max().unwrap_or(0);
            for part in parts {
                read_some(shared, part, end(part), out);
            }
            return;
        }
    }
    for stretch in some {
        let content = match &opened {
            Ok((tar, start)) => checked_content(shared, stretch, tar, *start),
            Err(why) => Err(why.clone()),
        };
        out.insert(stretch.place(), content);
    }
}

fn last_byte(stretch: &Stretch) -> u64 {
    stretch.offset.saturating_add(stretch.len).saturating_sub(1)
}

/// The frames of a range, from whichever copy can be read. With a key they are compared with their leaf hashes.
fn open_any(
    moving: ContentMove<'_>,
    first: &Stretch,
    end: u64,
    key: Option<&[u8; 32]>,
) -> Result<(Vec<u8>, u64), NoReadableCopy> {
    let mut reader = match key {
        Some(key) => moving.sectors.open_comparing(first.sector, key)?,
        None => moving.sectors.open(first.sector)?,
    };
    loop {
        match open_frames(&reader, first.offset, end) {
            Ok(opened) => return Ok(opened),
            // Each failure rules out one way to read the sector, so the loop ends.
            Err(e) => reader = moving.sectors.after_failure(first.sector, &reader, &e)?,
        }
    }
}

/// Copies a stretch out of `tar`, which begins at `start` in its sector, and compares it with its fingerprint.
fn checked_content(
    shared: &PackContext<'_>,
    stretch: &Stretch,
    tar: &[u8],
    start: u64,
) -> Result<Vec<u8>, NoReadableCopy> {
    let wrong = |why: &Text| NoReadableCopy { why: why.to_owned(), damage: true, owner_only: false };
    let key = shared.moving.and_then(|moving| moving.foreign).unwrap_or(&shared.fingerprint_key);
    let range = stretch.offset.checked_sub(start).map(|from| from as usize..from as usize + stretch.len as usize);
    let content = range
        .and_then(|r| tar.get(r))
        .ok_or_else(|| wrong(&t!("the catalog refers to content beyond the end of its sector")))?;
    if !stretch.is_overlap && blake3::keyed_hash(key, content) != stretch.fingerprint {
        return Err(wrong(&t!("the content differs from its fingerprint")));
    }
    shared.progress.read.fetch_add(stretch.len, Ordering::Relaxed);
    Ok(content.to_vec())
}

/// Adds content to a tar as a member that is no file of the source. Returns the content's offset in the tar.
fn add_member(tar: &mut Vec<u8>, name: &str, content: &[u8]) -> u64 {
    pax::append_simple(tar, name, content.len() as u64);
    let at = tar.len() as u64;
    tar.extend_from_slice(content);
    tar.resize(tar.len() + pax::padding(content.len() as u64), 0);
    at
}

/// Gives the extents of one piece their new locations.
struct Mover<'a> {
    shared: &'a PackContext<'a>,
    contents: &'a Contents,
    /// The stretches already in this piece's tar, by their old location.
    here: HashMap<Place, Extent>,
    /// Those of them that are overlaps.
    overlaps: Vec<Extent>,
    unmoved: Option<UnmovedContent>,
}

impl<'a> Mover<'a> {
    fn new(shared: &'a PackContext<'a>, contents: &'a Contents) -> Self {
        Self { shared, contents, here: HashMap::new(), overlaps: Vec::new(), unmoved: None }
    }

    /// The extent after the move. It is the old one if the content stays. `add` puts content into the tar, and returns
    /// its offset there.
    fn extent(&mut self, path: &[u8], old: &Extent, add: &mut dyn FnMut(&[u8]) -> u64) -> Result<Extent, PackError> {
        let Some((stretch, inside)) = stretch_of(self.shared, old) else { return Ok(*old) };
        let moved = match self.stretch(&stretch, add) {
            Ok(Some(moved)) => moved,
            Ok(None) => return Ok(*old),
            Err(source) if is_foreign(self.shared) => {
                return Err(PackError::Content { path: String::from_utf8_lossy(path).into_owned(), source });
            }
            Err(NoReadableCopy { why, .. }) => {
                self.unmoved.get_or_insert(UnmovedContent { bytes: 0, why }).bytes += old.len();
                return Ok(*old);
            }
        };
        // The extent is only a part of an overlap, and keeps its own length and fingerprint.
        if stretch.is_overlap
            && let Extent::Data { sector, offset, .. } = moved
            && let Extent::Data { len, fingerprint, .. } = *old
        {
            return Ok(Extent::Data { sector, offset: offset + inside, len, fingerprint });
        }
        Ok(moved)
    }

    /// The new location of a stretch. `None` if it was not read because the index knew it, and the index no longer
    /// does.
    fn stretch(
        &mut self,
        stretch: &Stretch,
        add: &mut dyn FnMut(&[u8]) -> u64,
    ) -> Result<Option<Extent>, NoReadableCopy> {
        let len = stretch.len;
        let extent_at = |place: ChunkLocation, fingerprint| Extent::Data {
            sector: place.sector,
            offset: place.offset,
            len,
            fingerprint,
        };
        if let Some(moved) = self.here.get(&stretch.place()) {
            return Ok(Some(*moved));
        }
        if let Some(place) = moved_before(self.shared, &stretch.fingerprint, len) {
            return Ok(Some(extent_at(place, stretch.fingerprint)));
        }
        let Some(content) = self.contents.get(&stretch.place()) else { return Ok(None) };
        let content = content.as_ref().map_err(NoReadableCopy::clone)?;
        let mut fingerprint = stretch.fingerprint;
        let mut known = None;
        if is_foreign(self.shared) {
            // This zone has another key, and may hold the content already.
            fingerprint = *blake3::keyed_hash(&self.shared.fingerprint_key, content).as_bytes();
            known = self.shared.index.lookup(&fingerprint, len);
        }
        let moved = match known {
            Some(place) => extent_at(place, fingerprint),
            None => Extent::Data { sector: HERE, offset: add(content), len, fingerprint },
        };
        self.here.insert(stretch.place(), moved);
        if stretch.is_overlap {
            self.overlaps.push(moved);
        }
        Ok(Some(moved))
    }
}

impl PackWorker<'_> {
    /// Moves a batch of lines that are not large, into one unit.
    pub(super) fn moved_lines(&mut self, lines: Vec<CatalogLine>) -> Result<PackUnit, PackError> {
        let contents = read(self.shared, lines.iter().flat_map(extents_of).copied());
        let mut mover = Mover::new(self.shared, &contents);
        let mut unit = PackUnit { news: Vec::with_capacity(lines.len()), ..PackUnit::default() };
        let mut tar = std::mem::take(&mut self.tar);
        tar.clear();
        // Numbers the members, for their names.
        let mut n = 0;
        for line in lines {
            let mut entry = match line {
                CatalogLine::Gone(path) => {
                    unit.news.push(UnitEvent::Gone(path));
                    continue;
                }
                CatalogLine::Entry(entry) => entry,
            };
            let old = std::mem::take(entry.extents.in_memory());
            if old.is_empty() && is_foreign(self.shared) {
                let start = tar.len();
                self.bare_member(&mut tar, &entry);
                unit.links.note(&entry, start..tar.len());
            }
            // A file of one extent becomes an ordinary member again.
            let whole = entry.meta.kind == EntryKind::File && old.len() == 1;
            let mut new = Vec::with_capacity(old.len());
            for extent in &old {
                let mut add = |content: &[u8]| {
                    n += 1;
                    if whole && content.len() as u64 == entry.meta.size {
                        let name = member_name(&self.task.prefix, &entry.path);
                        pax::append_header(&mut tar, &name, &entry.meta, b"", &entry.xattrs, entry.meta.size, None);
                        unit.links.note_holder(&entry.path, &entry.meta);
                        let at = tar.len() as u64;
                        tar.extend_from_slice(content);
                        tar.resize(tar.len() + pax::padding(entry.meta.size), 0);
                        return at;
                    }
                    let name =
                        format!(".zoneward/extents/{:.8}-m-{:08}-{n:06}", self.task.layer.to_string(), tar.len());
                    add_member(&mut tar, &name, content)
                };
                new.push(mover.extent(&entry.path, extent, &mut add)?);
            }
            entry.extents = new.into();
            unit.news.push(UnitEvent::Moved(entry, mover.unmoved.take()));
        }
        unit.news.push(UnitEvent::Overlaps(mover.overlaps));
        unit.set_members(&mut self.writer, &tar)?;
        self.tar = tar;
        Ok(unit)
    }

    /// Adds the member of an entry without content: a directory, a link, an empty file.
    fn bare_member(&self, tar: &mut Vec<u8>, entry: &Entry) {
        let name = member_name(&self.task.prefix, &entry.path);
        match entry.meta.kind {
            EntryKind::HardLink => {
                let holder = member_name(&self.task.prefix, &entry.link);
                pax::append_header(tar, &name, &entry.meta, &holder, &[], 0, None);
            }
            _ => pax::append_header(tar, &name, &entry.meta, &entry.link, &entry.xattrs, 0, None),
        }
    }

    /// Moves a piece of a large file. Its content becomes one member, in the order of the file.
    pub(super) fn moved_extents(&mut self, seq: u64, piece: MovedPiece) -> Result<Vec<PackUnit>, PackError> {
        let MovedPiece { path, extents, contents, end } = piece;
        let contents = contents.unwrap_or_else(|| Arc::new(read(self.shared, extents.iter().copied())));
        let mut mover = Mover::new(self.shared, &contents);
        let mut runs = Vec::<Vec<u8>>::new();
        let mut at = MEMBER_HEAD_LEN;
        let mut add = |content: &[u8]| {
            match runs.last_mut() {
                Some(run) if run.len() < FRAME_LEN / 2 && run.len() + content.len() <= FRAME_TAR_MAX => {
                    run.extend_from_slice(content)
                }
                _ => runs.push(content.to_vec()),
            }
            at += content.len() as u64;
            at - content.len() as u64
        };
        let mut moved = Vec::with_capacity(extents.len());
        for old in &extents {
            moved.push(mover.extent(&path, old, &mut add)?);
        }
        let mut unit = PackUnit {
            news: vec![UnitEvent::Extents(moved), UnitEvent::Overlaps(mover.overlaps)],
            ..PackUnit::default()
        };
        if !runs.is_empty() {
            let name = self.extents_name(seq, 0);
            unit.add_member(&mut self.writer, &name, &runs)?;
        }
        match (end, mover.unmoved) {
            (Some(entry), unmoved) => unit.news.push(UnitEvent::MovedLarge(*entry, unmoved)),
            (None, Some(unmoved)) => unit.news.push(UnitEvent::Unmoved(unmoved)),
            (None, None) => {}
        }
        Ok(vec![unit])
    }
}
