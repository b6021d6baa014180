//! The kept catalogs say which content is needed, but not what else a sector holds. This module finds that out from the
//! sectors themselves: it reads all catalog parts that they store, those of deleted checkpoints too.
//!
//! A large file may have content in a sector whose own parts never name it. So the *gaps* between the known ranges are
//! checked as well. A gap that is longer than a tar header is read, and must hold nothing but headers. In doubt, a
//! sector counts as holding what is looked for.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::ops::Range;

use zoneward_base::message::Text;
use zoneward_model::records::{Layer, LayerPart, RawSector, State};
use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::format::frames::FrameReader;
use zoneward_sectors::format::pax::{self, TarReader};
use zoneward_sectors::format::sector_reader::{SectorReadError, SectorReader};
use zoneward_sectors::ids::{CheckpointId, LayerId, SectorId, SourceId};
use zoneward_sectors::pack::IndexJson;
use zoneward_sectors::tree::entry::Extent;
use zoneward_zone::catalogs::index_of;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use super::RepackView;
use super::erased_paths::ErasedPaths;
use super::runs::LayerRuns;

const BLOCK: u64 = 512;

#[derive(Debug, Default)]
pub(super) struct Findings {
    pub holding: BTreeSet<SectorId>,
    /// The sectors that could not be read, each with the cause.
    pub unread: BTreeMap<SectorId, Text>,
}

/// The sectors that hold an erased path's name or content, or content that no line explains.
pub(super) fn for_erasure(view: &RepackView, erased: &ErasedPaths) -> Result<Findings, ZoneError> {
    let sources = erased.sources();
    let candidates = view.state.sectors.values().filter(|sector| may_hold(&view.state, sector, &sources));
    let mut examination = Examination::of(view, &candidates.map(|sector| sector.id).collect());
    let mut holding = BTreeSet::new();
    for (sector, index) in &examination.indexes {
        for starts in &index.starts {
            let Some(source) = index.catalogs.iter().find(|part| part.layer == starts.layer).map(|p| p.source) else {
                continue;
            };
            let erased = erased.of(source);
            let last = index.catalogs.iter().filter(|part| part.layer == starts.layer).map(|part| part.part).max();
            if (0..=last.unwrap_or(0)).filter_map(|part| starts.of_part(part)).any(|path| erased.covers(&path)) {
                holding.insert(*sector);
            }
        }
    }
    let by_source = BTreeMap::from_iter(sources.iter().map(|source| (*source, erased.of(*source))));
    let mut explained = KnownRanges::default();
    examination.for_each_line(|sector, source, line| {
        if !by_source.get(&source).is_some_and(|erased| erased.removes(line)) {
            return explained.add(line);
        }
        holding.insert(sector);
        if let CatalogLine::Entry(entry) = line {
            holding.extend(entry.extents.sectors().filter_map(|number| view.opener.table().id(number)));
        }
        Ok(())
    });
    holding.retain(|sector| view.state.sectors.contains_key(sector));
    examination.findings.holding.append(&mut holding);
    Ok(examination.finish(explained))
}

/// Whether a sector can have been written with data of these sources.
fn may_hold(state: &State, sector: &RawSector, sources: &BTreeSet<SourceId>) -> bool {
    if !sector.is_sealed() || sector.system {
        return false;
    }
    let Some(writer) = state.checkpoints.get(&sector.checkpoint) else { return true };
    // A backup that is still running began after the paths were excluded.
    if writer.is_running() {
        return false;
    }
    let refused = writer.refused.iter().map(|refused| refused.source);
    let mut written = writer.reads().chain(refused).chain(writer.forgotten_sources.iter().copied());
    writer.rewrite.is_some() || written.any(|source| sources.contains(&source))
}

/// Those of these sectors that have content which none of the runs needs.
pub(super) fn for_waste(
    view: &RepackView,
    runs: &LayerRuns,
    sectors: &BTreeSet<SectorId>,
) -> Result<BTreeSet<SectorId>, ZoneError> {
    let mut live = KnownRanges::default();
    for run in runs.runs.iter().filter(|run| super::needs_any(&view.state, &run.layers, sectors)) {
        for line in view.lines(run)? {
            live.add(&line?).map_err(CatalogError::Io)?;
        }
    }
    live.join();
    let mut examination = Examination::of(view, sectors);
    let mut holding = BTreeSet::new();
    examination.for_each_line(|_, _, line| {
        let CatalogLine::Entry(entry) = line else { return Ok(()) };
        for extent in &entry.extents {
            if let Extent::Data { sector, offset, len, .. } = extent?
                && !live.covers(sector, offset..offset.saturating_add(len))
            {
                holding.extend(view.opener.table().id(sector));
            }
        }
        Ok(())
    });
    examination.findings.holding.append(&mut holding);
    Ok(&examination.finish(live).holding & sectors)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct KnownRange {
    sector: u32,
    start: u64,
    end: u64,
    /// A file begins here, so an extended header of two more blocks may come before it.
    begins_file: bool,
}

/// Ranges of tar streams, by the sector's number.
#[derive(Default)]
struct KnownRanges {
    all: Vec<KnownRange>,
    joined: usize,
}

impl KnownRanges {
    fn add(&mut self, line: &CatalogLine) -> io::Result<()> {
        let CatalogLine::Entry(entry) = line else { return Ok(()) };
        let mut begins_file = true;
        for extent in &entry.extents {
            let Extent::Data { sector, offset, len, .. } = extent? else { continue };
            self.all.push(KnownRange { sector, start: offset, end: offset.saturating_add(len), begins_file });
            begins_file = false;
            if self.all.len() >= (2 * self.joined).max(1 << 20) {
                self.join();
            }
        }
        Ok(())
    }

    /// Sorts the ranges, and joins those that touch.
    fn join(&mut self) {
        self.all.sort_unstable();
        self.all.dedup_by(|next, last| {
            let touches = next.sector == last.sector && next.start <= last.end;
            if touches {
                last.end = last.end.max(next.end);
            }
            touches
        });
        self.joined = self.all.len();
    }

    fn covers(&self, sector: u32, range: Range<u64>) -> bool {
        let after = self.all.partition_point(|known| (known.sector, known.start) <= (sector, range.start));
        self.all[..after].last().is_some_and(|known| known.sector == sector && range.end <= known.end)
    }

    fn of(&self, sector: u32) -> &[KnownRange] {
        let from = self.all.partition_point(|known| known.sector < sector);
        &self.all[from..self.all.partition_point(|known| known.sector <= sector)]
    }
}

struct Examination<'a> {
    view: &'a RepackView,
    indexes: BTreeMap<SectorId, IndexJson>,
    findings: Findings,
}

impl<'a> Examination<'a> {
    fn of(view: &'a RepackView, sectors: &BTreeSet<SectorId>) -> Self {
        let mut examination = Self { view, indexes: BTreeMap::new(), findings: Findings::default() };
        for sector in sectors {
            match index_of(&view.opener, *sector) {
                Ok(index) => {
                    drop(examination.indexes.insert(*sector, IndexJson { accounts: Default::default(), ..index }))
                }
                Err(e) => drop(examination.findings.unread.insert(*sector, chain(&e))),
            }
        }
        examination
    }

    /// The layers as far as the sectors have their parts. The place of any other part is taken by one without a sector.
    fn stored_layers(&self) -> BTreeMap<LayerId, Layer> {
        let mut layers = BTreeMap::new();
        for (sector, index) in &self.indexes {
            for stored in &index.catalogs {
                let unknown = || Layer {
                    id: stored.layer,
                    source: stored.source,
                    checkpoint: CheckpointId::default(),
                    full: false,
                    parts: Vec::new(),
                    refs: None,
                };
                let known = || self.view.state.layers.get(&stored.layer).cloned().unwrap_or_else(unknown);
                let parts = &mut layers.entry(stored.layer).or_insert_with(known).parts;
                for part in parts.len() as u32..=stored.part {
                    parts.push(LayerPart { sector: SectorId::default(), part, offset: 0, length: 0, entries: 0 });
                }
                let zoneward_sectors::pack::IndexPart { part, offset, length, entries, .. } = *stored;
                parts[part as usize] = LayerPart { sector: *sector, part, offset, length, entries };
            }
        }
        layers
    }

    /// Visits each stored line, with the sector that holds it. A part that cannot be read may hold anything.
    fn for_each_line(&mut self, mut visit: impl FnMut(SectorId, SourceId, &CatalogLine) -> io::Result<()>) {
        for layer in self.stored_layers().values() {
            for (at, part) in layer.parts.iter().enumerate().filter(|(_, p)| self.indexes.contains_key(&p.sector)) {
                let mut lines = self.view.catalogs().parts(layer, vec![at], None);
                if !lines.all(|line| line.is_ok_and(|line| visit(part.sector, layer.source, &line).is_ok())) {
                    self.findings.holding.insert(part.sector);
                }
            }
        }
    }

    /// Checks the gaps of the sectors in which nothing was found so far.
    fn finish(mut self, mut known: KnownRanges) -> Findings {
        known.join();
        for (sector, index) in &self.indexes {
            if self.findings.holding.contains(sector) {
                continue;
            }
            let number = self.view.opener.table().number(*sector);
            let found = match self.view.opener.sector(number) {
                Ok(reader) => has_other_content(&reader, index, known.of(number)).map_err(|e| chain(&e)),
                Err(e) => Err(chain(&e)),
            };
            match found {
                Ok(true) => drop(self.findings.holding.insert(*sector)),
                Ok(false) => {}
                Err(why) => drop(self.findings.unread.insert(*sector, why)),
            }
        }
        self.findings
    }
}

/// True if a sector has content outside these ranges, its catalog parts and its index.
fn has_other_content(
    reader: &SectorReader,
    index: &IndexJson,
    content: &[KnownRange],
) -> Result<bool, SectorReadError> {
    let parts = index.catalogs.iter().map(|part| (part.offset, part.length));
    let own = parts.chain(index.record).chain([reader.trailer().index]);
    let mut known = Vec::from_iter(own.map(|(start, len)| (start, start.saturating_add(len), BLOCK)));
    // The last 512 bytes of an aborted read could hide in a gap of this length, before a file with a short header.
    known.extend(content.iter().map(|it| (it.start, it.end, if it.begins_file { 3 * BLOCK } else { BLOCK })));
    known.sort_unstable();
    let mut tar = TarStream { reader, frames: FrameReader::new()?, frame: (0, Vec::new()), at: 0, failure: None };
    let mut end = 0;
    for (start, next_end, header_len) in known {
        let may_hide_content = start > end + pax::padding(end) as u64 + header_len;
        if may_hide_content && !tar.has_only_headers(end..start)? {
            return Ok(true);
        }
        end = end.max(next_end);
    }
    Ok(false)
}

/// Reads a sector's tar stream, and keeps the last frame.
struct TarStream<'a> {
    reader: &'a SectorReader,
    frames: FrameReader,
    /// Its offset in the stream, and its bytes.
    frame: (u64, Vec<u8>),
    at: u64,
    failure: Option<SectorReadError>,
}

impl TarStream<'_> {
    /// Whether a gap has only the padding of the member before it, members without content, and the next one's header.
    fn has_only_headers(&mut self, gap: Range<u64>) -> Result<bool, SectorReadError> {
        self.at = gap.start;
        let mut padding = vec![0; pax::padding(gap.start)];
        let len = gap.end - gap.start - padding.len() as u64;
        let is_padded = self.read_exact(&mut padding).is_ok() && padding.iter().all(|byte| *byte == 0);
        let mut members = TarReader::new(self.by_ref().take(len));
        let mut ends_with_header = false;
        while is_padded && let Ok(Some(member)) = members.next_member() {
            let has_map = member.sparse && matches!(members.sparse_map(), Ok(Some(_)));
            if member.size > 0 || member.data_offset == len {
                ends_with_header = !member.sparse || has_map;
                break;
            }
        }
        match self.failure.take() {
            Some(e) => Err(e),
            None => Ok(ends_with_header && self.at == gap.end),
        }
    }

    fn load_frame(&mut self) -> Result<(), SectorReadError> {
        let at = self.reader.table().find(self.at).ok_or(SectorReadError::Range)?;
        let (_, tar) = self.reader.table().frame(at).ok_or(SectorReadError::Range)?;
        self.frame = (tar.start, self.reader.read_frame(at, &mut self.frames)?);
        Ok(())
    }
}

impl Read for TarStream<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let is_loaded = (self.frame.0..self.frame.0 + self.frame.1.len() as u64).contains(&self.at);
        if !is_loaded && let Err(e) = self.load_frame() {
            self.failure = Some(e);
            return Err(io::ErrorKind::Other.into());
        }
        let len = (&self.frame.1[(self.at - self.frame.0) as usize..]).read(buf)?;
        self.at += len as u64;
        Ok(len)
    }
}
