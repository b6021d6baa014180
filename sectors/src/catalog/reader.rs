//! Parses a catalog part (`docs/dev/format.md` §5). A part may be damaged or forged, and a restore creates files from
//! it.
//!
//! So every line is checked before it is used: its length, that its path stays inside the source, the order of paths,
//! the fields that its type may have, and that a file's extents add up to its size. Extents can continue in the
//! following lines, so the reader looks one entry ahead. It returns nothing more after an error.

mod open_part;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufRead, Read};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde::Deserialize;
use serde::de::{self, Deserializer, SeqAccess, Visitor};
use zoneward_base::message::{Text, messages};

use super::SectorTable;
use crate::ids::{LayerId, SectorId, SourceId};
use crate::limits::{
    CATALOG_LINE_MAX, CATALOG_PART_MAX, EXTENTS_PER_LINE, FRAME_TAR_MAX, PATH_LEN_MAX, XATTRS_LEN_MAX,
};
use crate::ransomware::content_profile::ContentProfile;
use crate::scan::walk::PathSelection;
use crate::tree::entry::{Entry, EntryKind, Extent, Meta, Stamp, Xattrs, path_cmp};
use crate::tree::extents::{Extents, ExtentsBuilder};

pub use open_part::OpenPart;

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum CatalogError {
    #[error("a catalog cannot be read")]
    Io(#[from] io::Error),
    #[error("line {line} of a catalog part is damaged: {what}")]
    Damaged { line: u64, what: &'static str },
    #[error("line {line} of a catalog part is not the expected JSON: {detail}")]
    Json { line: u64, detail: Text },
    #[error("a catalog part belongs to a different source or layer than expected")]
    Other,
}

impl CatalogError {
    /// True if the bytes are wrong, not merely unreachable.
    pub fn is_damage(&self) -> bool {
        use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
        match self {
            Self::Io(e) => matches!(e.kind(), InvalidData | NotFound | UnexpectedEof),
            _ => true,
        }
    }
}

/// One line of a layer: an entry, or the path of a deleted one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CatalogLine {
    Entry(Entry),
    Gone(Vec<u8>),
}

impl CatalogLine {
    pub fn path(&self) -> &[u8] {
        match self {
            CatalogLine::Entry(e) => &e.path,
            CatalogLine::Gone(p) => p,
        }
    }
}

/// The first line of a part.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PartHeader {
    catalog: u32,
    source: SourceId,
    layer: LayerId,
    part: u32,
}

/// An extent as it is written: `[sector, offset, length, fingerprint]`, or `[length]` for a hole.
struct RawExtent {
    /// The sector's number within the part, or the length of a hole.
    first: u64,
    /// Offset, length and fingerprint.
    data: Option<(u64, u64, [u8; 32])>,
}

impl<'de> Deserialize<'de> for RawExtent {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        struct ExtentVisitor;
        impl<'de> Visitor<'de> for ExtentVisitor {
            type Value = RawExtent;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("[length] or [sector, offset, length, fingerprint]")
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<RawExtent, A::Error> {
                let short = || de::Error::custom("an extent is too short");
                let first: u64 = items.next_element()?.ok_or_else(short)?;
                let Some(offset) = items.next_element::<u64>()? else {
                    return Ok(RawExtent { first, data: None });
                };
                let len: u64 = items.next_element()?.ok_or_else(short)?;
                let encoded: Cow<'de, str> = items.next_element()?.ok_or_else(short)?;
                let mut fingerprint = [0u8; 32];
                match URL_SAFE_NO_PAD.decode_slice(encoded.as_bytes(), &mut fingerprint) {
                    Ok(32) => Ok(RawExtent { first, data: Some((offset, len, fingerprint)) }),
                    _ => Err(de::Error::custom("a fingerprint is not 32 bytes")),
                }
            }
        }
        d.deserialize_seq(ExtentVisitor)
    }
}

/// Any later line, not yet checked. The table in `docs/dev/format.md` §5 explains the keys.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawLine<'a> {
    #[serde(borrow, default)]
    p: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    p64: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    t: Option<Cow<'a, str>>,
    m: Option<u32>,
    u: Option<u32>,
    g: Option<u32>,
    mt: Option<(i64, u32)>,
    ct: Option<(i64, u32)>,
    i: Option<u64>,
    n: Option<u32>,
    x: Option<BTreeMap<String, String>>,
    x64: Option<BTreeMap<String, String>>,
    #[serde(borrow, default)]
    l: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    l64: Option<Cow<'a, str>>,
    r: Option<(u32, u32)>,
    s: Option<u64>,
    e: Option<Vec<RawExtent>>,
    w: Option<u8>,
    z: Option<u8>,
    #[serde(borrow, default)]
    y: Option<&'a str>,
    c: Option<u32>,
    k: Option<u32>,
    sector: Option<SectorId>,
    #[serde(rename = "+")]
    more: Option<Vec<RawExtent>>,
}

/// Opens the part with this number in the same layer.
pub type EarlierPartOpener<'a> = Box<dyn Fn(u32) -> Result<PartReader<'a>, CatalogError> + Send + 'a>;

/// A line whose extents may continue in the next lines.
struct OpenLine {
    line: CatalogLine,
    extents: ExtentsBuilder,
    is_split: bool,
}

pub struct PartReader<'a> {
    /// Boxed, so that the parser is compiled in this crate, which is built for speed.
    input: io::Take<Box<dyn BufRead + Send + 'a>>,
    buf: Vec<u8>,
    line: u64,
    table: SectorTable,
    /// Maps a sector's number within the part to its number in `table`.
    sectors: Vec<u32>,
    /// The line that was read ahead while looking for continuations.
    ahead: Option<OpenLine>,
    part: u32,
    earlier: Option<EarlierPartOpener<'a>>,
    last_path: Option<Vec<u8>>,
    done: bool,
    /// The wanted paths, and the reader's position among them.
    only: Option<(Arc<PathSelection>, usize)>,
}

impl fmt::Debug for PartReader<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PartReader(line {})", self.line)
    }
}

/// The bytes of a path that is given either as text or in base64.
fn bytes_of(text: Option<Cow<'_, str>>, b64: Option<Cow<'_, str>>) -> Result<Option<Vec<u8>>, &'static str> {
    let bytes = match (text, b64) {
        (Some(text), None) => text.into_owned().into_bytes(),
        (None, Some(b64)) => STANDARD.decode(b64.as_bytes()).map_err(|_| "base64")?,
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => return Err("a text is given twice"),
    };
    if bytes.len() > PATH_LEN_MAX { Err("a path is too long") } else { Ok(Some(bytes)) }
}

/// Whether a path from a catalog names something inside its source: no empty, `.` or `..` component, no NUL.
pub fn path_is_inside(path: &[u8]) -> bool {
    if path.is_empty() {
        return true;
    }
    let is_plain_name = |name: &[u8]| !matches!(name, b"" | b"." | b"..");
    !path.contains(&0) && path.split(|byte| *byte == b'/').all(is_plain_name)
}

impl<'a> PartReader<'a> {
    /// Begins to read a part of this source and layer that is in the sector `own`.
    pub fn new(
        input: impl BufRead + Send + 'a,
        table: &SectorTable,
        own: SectorId,
        source: SourceId,
        layer: LayerId,
        part: u32,
    ) -> Result<Self, CatalogError> {
        let input: Box<dyn BufRead + Send + 'a> = Box::new(input);
        let mut reader = Self {
            input: input.take(CATALOG_PART_MAX),
            buf: Vec::new(),
            line: 0,
            table: table.clone(),
            sectors: vec![table.number(own)],
            ahead: None,
            part,
            earlier: None,
            last_path: None,
            done: false,
            only: None,
        };
        if !reader.fill()? {
            return Err(CatalogError::Damaged { line: 1, what: "the part is empty" });
        }
        let first: PartHeader = serde_json::from_slice(&reader.buf).map_err(|e| reader.json(&e))?;
        if first.catalog != 1 {
            return Err(CatalogError::Damaged { line: 1, what: "unknown version of the catalog" });
        }
        if (first.source, first.layer, first.part) != (source, layer, part) {
            return Err(CatalogError::Other);
        }
        Ok(reader)
    }

    /// Lets the reader open earlier parts. A long entry has most of its extents there.
    pub fn after(mut self, earlier: EarlierPartOpener<'a>) -> Self {
        self.earlier = Some(earlier);
        self
    }

    /// Gives only the selected lines. Most others are neither parsed nor checked.
    pub fn only(
        mut self,
        only: Arc<PathSelection>,
    ) -> impl Iterator<Item = Result<CatalogLine, CatalogError>> + Send + 'a {
        self.only = Some((only.clone(), 0));
        self.filter(move |line| match line {
            Ok(line) => only.holds(line.path()),
            Err(_) => true,
        })
    }

    /// Whether the line in the buffer can be skipped unparsed: its path has no escapes, and is not selected.
    fn is_unwanted(&mut self) -> bool {
        let Some((only, position)) = &mut self.only else { return false };
        let Some(rest) = self.buf.strip_prefix(b"{\"p\":\"") else { return false };
        let Some(end) = rest.iter().position(|byte| matches!(byte, b'"' | b'\\')) else { return false };
        let has_escapes = rest[end] == b'\\';
        !has_escapes && !only.holds_next(position, &rest[..end])
    }

    fn json(&self, e: &serde_json::Error) -> CatalogError {
        CatalogError::Json { line: self.line, detail: Text::of(e) }
    }

    fn bad(&self, what: &'static str) -> CatalogError {
        CatalogError::Damaged { line: self.line, what }
    }

    /// Reads the next line into the buffer; false at the end.
    fn fill(&mut self) -> Result<bool, CatalogError> {
        self.buf.clear();
        self.line += 1;
        let len = (&mut self.input).take(CATALOG_LINE_MAX as u64 + 1).read_until(b'\n', &mut self.buf)?;
        if len == 0 {
            return Ok(false);
        }
        if len > CATALOG_LINE_MAX {
            return Err(self.bad("the line is too long"));
        }
        if self.buf.last() != Some(&b'\n') {
            return Err(self.bad("the part ends in the middle of a line"));
        }
        Ok(true)
    }

    /// Checks the extents of one line, and appends them to `out`.
    fn extents(&self, raw: Vec<RawExtent>, out: &mut ExtentsBuilder) -> Result<(), CatalogError> {
        if raw.len() > EXTENTS_PER_LINE {
            return Err(self.bad("too many extents in a line"));
        }
        for RawExtent { first, data } in raw {
            let Some((offset, len, fingerprint)) = data else {
                self.add_hole(first, out)?;
                continue;
            };
            let known = usize::try_from(first).ok().and_then(|number| self.sectors.get(number));
            let sector = *known.ok_or_else(|| self.bad("an extent refers to an unknown sector"))?;
            if len == 0 || len > FRAME_TAR_MAX as u64 || offset.checked_add(len).is_none() {
                return Err(self.bad("an extent's range"));
            }
            out.push(Extent::Data { sector, offset, len, fingerprint });
        }
        Ok(())
    }

    /// Joins adjacent holes and drops empty ones. Otherwise a small part could fill the memory with one entry.
    fn add_hole(&self, len: u64, out: &mut ExtentsBuilder) -> Result<(), CatalogError> {
        if let Some(Extent::Hole(before)) = out.last_mut() {
            *before = before.checked_add(len).ok_or_else(|| self.bad("a hole's length"))?;
        } else if len > 0 {
            out.push(Extent::Hole(len));
        }
        Ok(())
    }

    /// Parses the line in the buffer. `None` if it defines a sector, or has more extents for `open`.
    fn take_line(&mut self, open: Option<&mut ExtentsBuilder>) -> Result<Option<OpenLine>, CatalogError> {
        let buf = std::mem::take(&mut self.buf);
        let raw: RawLine<'_> = serde_json::from_slice(&buf).map_err(|e| self.json(&e))?;
        let line = self.check_line(raw, open);
        self.buf = buf;
        line
    }

    /// Begins the extents of an entry with those of the `lists` parts before this one.
    fn listed(&self, lists: u32) -> Result<ExtentsBuilder, CatalogError> {
        let earlier = match &self.earlier {
            Some(earlier) if (1..=self.part).contains(&lists) => earlier,
            _ => return Err(self.bad("a part that holds extents is missing")),
        };
        let mut extents = self.table.extents();
        for part in self.part - lists..self.part {
            let mut list = earlier(part)?;
            while list.fill()? {
                if list.take_line(Some(&mut extents))?.is_some() {
                    return Err(list.bad("a part that should hold only extents contains an entry"));
                }
            }
        }
        Ok(extents)
    }

    fn check_line(
        &mut self,
        mut raw: RawLine<'_>,
        open: Option<&mut ExtentsBuilder>,
    ) -> Result<Option<OpenLine>, CatalogError> {
        if let Some(more) = raw.more.take() {
            let open = open.ok_or_else(|| self.bad("extents without a file"))?;
            self.extents(more, open)?;
            return Ok(None);
        }
        if let Some(number) = raw.k
            && let Some(sector) = raw.sector
        {
            if number as usize != self.sectors.len() {
                return Err(self.bad("sector numbers must increase by one"));
            }
            self.sectors.push(self.table.number(sector));
            return Ok(None);
        }
        if raw.c.is_some() && self.last_path.is_some() {
            return Err(self.bad("only the first entry of a part may have extents before it"));
        }
        let path = bytes_of(raw.p.take(), raw.p64.take()).map_err(|what| self.bad(what))?;
        let path = path.ok_or_else(|| self.bad("no path"))?;
        if !path_is_inside(&path) {
            return Err(self.bad("a path leads outside the source"));
        }
        if let Some(last_path) = &self.last_path
            && path_cmp(last_path, &path).is_ge()
        {
            return Err(self.bad("entries are out of order"));
        }
        self.last_path = Some(path.clone());
        self.entry_or_deletion(path, raw).map(Some)
    }

    /// Checks the fields of a line whose path is checked already.
    fn entry_or_deletion(&self, path: Vec<u8>, raw: RawLine<'_>) -> Result<OpenLine, CatalogError> {
        let kind = match raw.t.as_deref() {
            Some("-") => {
                return Ok(OpenLine {
                    line: CatalogLine::Gone(path),
                    extents: ExtentsBuilder::default(),
                    is_split: false,
                });
            }
            Some("f") => EntryKind::File,
            Some("d") => EntryKind::Dir,
            Some("l") => EntryKind::Symlink,
            Some("h") => EntryKind::HardLink,
            Some("p") => EntryKind::Fifo,
            Some("c") => EntryKind::CharDevice,
            Some("b") => EntryKind::BlockDevice,
            _ => return Err(self.bad("unknown type of entry")),
        };
        let stamp = |v: Option<(i64, u32)>| match v {
            Some((secs, nanos)) if nanos < 1_000_000_000 => Ok(Stamp { secs, nanos }),
            _ => Err(self.bad("a time")),
        };
        let meta = Meta {
            kind,
            mode: raw.m.filter(|m| *m <= 0o7777).ok_or_else(|| self.bad("the mode"))?,
            uid: raw.u.ok_or_else(|| self.bad("the owner"))?,
            gid: raw.g.ok_or_else(|| self.bad("the group"))?,
            mtime: stamp(raw.mt)?,
            ctime: stamp(raw.ct)?,
            ino: raw.i.ok_or_else(|| self.bad("the inode"))?,
            nlink: raw.n.unwrap_or(1),
            size: raw.s.unwrap_or(0),
            rdev: raw.r.unwrap_or((0, 0)),
        };
        let link = bytes_of(raw.l, raw.l64).map_err(|w| self.bad(w))?.unwrap_or_default();
        match kind {
            EntryKind::HardLink if !path_is_inside(&link) => {
                return Err(self.bad("a hard link leads outside the source"));
            }
            EntryKind::Symlink | EntryKind::HardLink if link.is_empty() => {
                return Err(self.bad("a link without a target"));
            }
            EntryKind::CharDevice | EntryKind::BlockDevice if raw.r.is_none() => {
                return Err(self.bad("a device file without device numbers"));
            }
            EntryKind::File | EntryKind::HardLink if raw.s.is_none() => return Err(self.bad("a file without a size")),
            _ => {}
        }
        let has_file_field =
            raw.e.is_some() || raw.w.is_some() || raw.z.is_some() || raw.y.is_some() || raw.c.is_some();
        let is_misplaced = [
            raw.s.is_some() && !matches!(kind, EntryKind::File | EntryKind::HardLink),
            !link.is_empty() && !matches!(kind, EntryKind::Symlink | EntryKind::HardLink),
            raw.r.is_some() && !matches!(kind, EntryKind::CharDevice | EntryKind::BlockDevice),
            raw.n.is_some() && kind == EntryKind::Dir,
            has_file_field && kind != EntryKind::File,
        ];
        if is_misplaced.contains(&true) {
            return Err(self.bad("a field that this type of entry does not have"));
        }
        let xattrs = self.xattrs(raw.x, raw.x64)?;
        let mut extents = match raw.c {
            Some(lists) => self.listed(lists)?,
            None => self.table.extents(),
        };
        self.extents(raw.e.unwrap_or_default(), &mut extents)?;
        let unsteady = raw.w.unwrap_or(0) != 0;
        let line = CatalogLine::Entry(Entry {
            path,
            meta,
            xattrs,
            link,
            extents: Extents::default(),
            unsteady,
            form: ContentProfile::of_fields(raw.z, raw.y).ok_or_else(|| self.bad("the content profile"))?,
        });
        Ok(OpenLine { line, extents, is_split: raw.c.is_some() })
    }

    fn xattrs(
        &self,
        plain_names: Option<BTreeMap<String, String>>,
        encoded_names: Option<BTreeMap<String, String>>,
    ) -> Result<Xattrs, CatalogError> {
        let mut out = Xattrs::new();
        let decode = |s: &str| STANDARD.decode(s).map_err(|_| self.bad("an extended attribute"));
        for (name, value) in plain_names.into_iter().flatten() {
            out.push((name.into_bytes(), decode(&value)?));
        }
        for (name, value) in encoded_names.into_iter().flatten() {
            out.push((decode(&name)?, decode(&value)?));
        }
        if out.iter().any(|(name, _)| name.is_empty() || name.contains(&0)) {
            return Err(self.bad("the name of an extended attribute"));
        }
        if out.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > XATTRS_LEN_MAX {
            return Err(self.bad("extended attributes are too long"));
        }
        out.sort();
        if out.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Err(self.bad("a duplicate extended attribute"));
        }
        Ok(out)
    }

    /// Checks a file that is now complete.
    fn complete(&self, OpenLine { mut line, extents, is_split }: OpenLine) -> Result<CatalogLine, CatalogError> {
        if let CatalogLine::Entry(entry) = &mut line
            && entry.meta.kind == EntryKind::File
        {
            entry.extents = extents.finish();
            entry.extents.is_split = is_split;
            // A sum that overflows saturates, so the largest size proves nothing.
            if entry.extents.sums().len != entry.meta.size || entry.meta.size == u64::MAX {
                return Err(self.bad("the extents do not add up to the file's size"));
            }
        }
        Ok(line)
    }

    fn next_line(&mut self) -> Result<Option<CatalogLine>, CatalogError> {
        let mut current = self.ahead.take();
        let mut is_skipping = false;
        loop {
            if self.done || !self.fill()? {
                self.done = true;
                return current.map(|open| self.complete(open)).transpose();
            }
            let continues_skipped = is_skipping && self.buf.starts_with(b"{\"+\":");
            is_skipping = self.is_unwanted() || continues_skipped;
            if is_skipping {
                continue;
            }
            let open_extents = match &mut current {
                Some(OpenLine { line: CatalogLine::Entry(entry), extents, .. })
                    if entry.meta.kind == EntryKind::File =>
                {
                    Some(extents)
                }
                _ => None,
            };
            let Some(next) = self.take_line(open_extents)? else { continue };
            match current {
                None => current = Some(next),
                Some(finished) => {
                    self.ahead = Some(next);
                    return self.complete(finished).map(Some);
                }
            }
        }
    }
}

impl Iterator for PartReader<'_> {
    type Item = Result<CatalogLine, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.next_line() {
            Ok(line) => line.map(Ok),
            Err(e) => {
                self.done = true;
                self.ahead = None;
                Some(Err(e))
            }
        }
    }
}
