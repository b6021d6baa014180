//! Writes the JSON lines of one catalog part (`docs/dev/format.md` §5).
//!
//! A backup may write millions of lines, so they are appended to one buffer by hand. A part must be readable by itself:
//! it numbers the sectors that it names, and defines each number before its first use. An entry's line must begin with
//! its path and then its type, because readers find these two without parsing the line.

use std::collections::HashMap;
use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};

use super::SectorTable;
use crate::ids::{LayerId, SectorId, SourceId};
use crate::limits::EXTENTS_PER_LINE;
use crate::tree::entry::{Entry, EntryKind, Extent, Stamp};

#[derive(Debug)]
pub struct CatalogPartWriter {
    table: SectorTable,
    own: u32,
    /// Maps a sector's number in `table` to its number within this part.
    numbers: HashMap<u32, u32>,
    lines: Vec<u8>,
    entries: u64,
    is_empty: bool,
}

fn push_u64(out: &mut Vec<u8>, mut v: u64) {
    let mut buf = [0u8; 20];
    let mut at = buf.len();
    loop {
        at -= 1;
        buf[at] = b'0' + (v % 10) as u8;
        v /= 10;
        if v == 0 {
            break;
        }
    }
    out.extend_from_slice(&buf[at..]);
}

fn push_i64(out: &mut Vec<u8>, v: i64) {
    if v < 0 {
        out.push(b'-');
    }
    push_u64(out, v.unsigned_abs());
}

fn push_stamp(out: &mut Vec<u8>, key: &str, s: Stamp) {
    out.extend_from_slice(key.as_bytes());
    push_i64(out, s.secs);
    out.push(b',');
    // A damaged inode may hold more.
    push_u64(out, u64::from(s.nanos.min(999_999_999)));
    out.push(b']');
}

fn push_num(out: &mut Vec<u8>, key: &str, v: u64) {
    out.extend_from_slice(key.as_bytes());
    push_u64(out, v);
}

fn push_text(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    if text.bytes().all(|b| (0x20..0x7f).contains(&b) && b != b'"' && b != b'\\') {
        out.extend_from_slice(text.as_bytes());
    } else {
        for c in text.chars() {
            match c {
                '"' | '\\' => out.extend_from_slice(&[b'\\', c as u8]),
                c if (c as u32) < 0x20 => {
                    out.extend_from_slice(b"\\u00");
                    out.extend_from_slice(crate::ids::hex(&[c as u8]).as_bytes());
                }
                c => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
    }
    out.push(b'"');
}

/// `"key":"text"` where the bytes are UTF-8, `"key64":"base64"` where not.
fn push_bytes(out: &mut Vec<u8>, key: &str, bytes: &[u8]) {
    out.push(b'"');
    out.extend_from_slice(key.as_bytes());
    match std::str::from_utf8(bytes) {
        Ok(text) => {
            out.extend_from_slice(b"\":");
            push_text(out, text);
        }
        Err(_) => {
            out.extend_from_slice(b"64\":\"");
            out.extend_from_slice(STANDARD.encode(bytes).as_bytes());
            out.push(b'"');
        }
    }
}

/// Attributes with UTF-8 names go under the key `x`, and the others under `x64`.
fn push_xattrs(out: &mut Vec<u8>, xattrs: &[(Vec<u8>, Vec<u8>)]) {
    for (key, utf8) in [(",\"x\":{", true), (",\"x64\":{", false)] {
        let mut first = true;
        for (name, value) in xattrs {
            let text = std::str::from_utf8(name).ok();
            if text.is_some() != utf8 {
                continue;
            }
            out.extend_from_slice(if first { key.as_bytes() } else { b"," });
            first = false;
            match text {
                Some(t) => push_text(out, t),
                None => push_text(out, &STANDARD.encode(name)),
            }
            out.push(b':');
            push_text(out, &STANDARD.encode(value));
        }
        if !first {
            out.push(b'}');
        }
    }
}

fn kind_letter(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::File => b'f',
        EntryKind::Dir => b'd',
        EntryKind::Symlink => b'l',
        EntryKind::HardLink => b'h',
        EntryKind::Fifo => b'p',
        EntryKind::CharDevice => b'c',
        EntryKind::BlockDevice => b'b',
    }
}

impl CatalogPartWriter {
    /// Begins a part to be stored in the sector `own`.
    pub fn new(table: &SectorTable, own: SectorId, source: SourceId, layer: LayerId, part: u32) -> Self {
        let lines = format!("{{\"catalog\":1,\"source\":\"{source}\",\"layer\":\"{layer}\",\"part\":{part}}}\n");
        Self {
            table: table.clone(),
            own: table.number(own),
            numbers: HashMap::new(),
            lines: lines.into_bytes(),
            entries: 0,
            is_empty: true,
        }
    }

    /// The other sectors that its entries have content in.
    pub fn refs(&self) -> Vec<SectorId> {
        self.numbers.keys().filter_map(|n| self.table.id(*n)).collect()
    }

    fn number_in_part(&mut self, sector: u32) -> u32 {
        if sector == self.own {
            return 0;
        }
        if let Some(k) = self.numbers.get(&sector) {
            return *k;
        }
        let k = self.numbers.len() as u32 + 1;
        self.numbers.insert(sector, k);
        let id = self.table.id(sector).unwrap_or_default();
        self.lines.extend_from_slice(format!("{{\"k\":{k},\"sector\":\"{id}\"}}\n").as_bytes());
        k
    }

    /// The numbers of these extents' sectors in this part, with 0 for a hole. New sectors get their defining lines.
    fn numbers_of(&mut self, extents: &[Extent]) -> Vec<u32> {
        let mut numbers = Vec::with_capacity(extents.len());
        for extent in extents {
            numbers.push(match extent {
                Extent::Data { sector, .. } => self.number_in_part(*sector),
                Extent::Hole(_) => 0,
            });
        }
        numbers
    }

    /// Adds extents of an entry that follows in a later part. This part must hold nothing else.
    pub fn push_list(&mut self, extents: &[Extent]) {
        let numbers = self.numbers_of(extents);
        self.push_more(extents, &numbers);
    }

    /// Adds continuation lines for these extents.
    fn push_more(&mut self, extents: &[Extent], numbers: &[u32]) {
        for (some, numbers) in extents.chunks(EXTENTS_PER_LINE).zip(numbers.chunks(EXTENTS_PER_LINE)) {
            self.lines.extend_from_slice(b"{\"+\":[");
            push_extents(&mut self.lines, some, numbers);
            self.lines.extend_from_slice(b"]}\n");
        }
        self.is_empty = false;
    }

    /// Adds an entry with all its extents. Entries must come in the order of [`crate::tree::entry::path_cmp`] over the
    /// whole layer.
    pub fn push(&mut self, entry: &Entry) -> io::Result<()> {
        self.push_end(entry, 0, &entry.extents.to_vec()?);
        Ok(())
    }

    /// Adds an entry with its last extents. The `lists` parts before this one have the others.
    pub fn push_end(&mut self, entry: &Entry, lists: u32, extents: &[Extent]) {
        let numbers = self.numbers_of(extents);
        let out = &mut self.lines;
        out.push(b'{');
        push_bytes(out, "p", &entry.path);
        out.extend_from_slice(b",\"t\":\"");
        out.push(kind_letter(entry.meta.kind));
        push_num(out, "\",\"m\":", u64::from(entry.meta.mode));
        push_num(out, ",\"u\":", u64::from(entry.meta.uid));
        push_num(out, ",\"g\":", u64::from(entry.meta.gid));
        push_stamp(out, ",\"mt\":[", entry.meta.mtime);
        push_stamp(out, ",\"ct\":[", entry.meta.ctime);
        push_num(out, ",\"i\":", entry.meta.ino);
        if entry.meta.nlink != 1 && entry.meta.kind != EntryKind::Dir {
            push_num(out, ",\"n\":", u64::from(entry.meta.nlink));
        }
        push_xattrs(out, &entry.xattrs);
        if matches!(entry.meta.kind, EntryKind::Symlink | EntryKind::HardLink) {
            out.push(b',');
            push_bytes(out, "l", &entry.link);
        }
        if matches!(entry.meta.kind, EntryKind::CharDevice | EntryKind::BlockDevice) {
            push_num(out, ",\"r\":[", u64::from(entry.meta.rdev.0));
            push_num(out, ",", u64::from(entry.meta.rdev.1));
            out.push(b']');
        }
        if matches!(entry.meta.kind, EntryKind::File | EntryKind::HardLink) {
            push_num(out, ",\"s\":", entry.meta.size);
        }
        if entry.unsteady {
            out.extend_from_slice(b",\"w\":1");
        }
        if entry.meta.kind == EntryKind::File
            && let Some((code, profile)) = entry.form.fields()
        {
            push_num(out, ",\"z\":", u64::from(code));
            if !profile.is_empty() {
                out.extend_from_slice(b",\"y\":\"");
                out.extend_from_slice(profile.as_bytes());
                out.push(b'"');
            }
        }
        if lists > 0 {
            push_num(out, ",\"c\":", u64::from(lists));
        }
        let first_len = extents.len().min(EXTENTS_PER_LINE);
        if first_len > 0 {
            out.extend_from_slice(b",\"e\":[");
            push_extents(out, &extents[..first_len], &numbers[..first_len]);
            out.push(b']');
        }
        out.extend_from_slice(b"}\n");
        self.push_more(&extents[first_len..], &numbers[first_len..]);
        self.entries += 1;
    }

    pub fn push_gone(&mut self, path: &[u8]) {
        self.lines.push(b'{');
        push_bytes(&mut self.lines, "p", path);
        self.lines.extend_from_slice(b",\"t\":\"-\"}\n");
        self.entries += 1;
        self.is_empty = false;
    }

    /// Adds lines, unless the part would then be longer than `len_max`. In that case it is rolled back, and the error
    /// is the length that it would have had.
    pub fn try_add(&mut self, add: impl FnOnce(&mut Self), len_max: u64) -> Result<(), u64> {
        let len = self.lines.len();
        let numbers = self.numbers.len();
        let entries = self.entries;
        let was_empty = self.is_empty;
        add(self);
        let grown = self.lines.len() as u64;
        if grown <= len_max {
            return Ok(());
        }
        self.lines.truncate(len);
        self.numbers.retain(|_, k| *k as usize <= numbers);
        self.entries = entries;
        self.is_empty = was_empty;
        Err(grown)
    }

    pub fn len(&self) -> usize {
        self.lines.len()
    }

    /// True while it holds neither entries nor extents.
    pub fn is_empty(&self) -> bool {
        self.is_empty
    }

    /// The lines and the number of entries.
    pub fn finish(self) -> (Vec<u8>, u64) {
        (self.lines, self.entries)
    }
}

fn push_extents(out: &mut Vec<u8>, extents: &[Extent], numbers: &[u32]) {
    for (i, (x, k)) in extents.iter().zip(numbers).enumerate() {
        if i > 0 {
            out.push(b',');
        }
        out.push(b'[');
        match x {
            Extent::Hole(n) => push_u64(out, *n),
            Extent::Data { offset, len, fingerprint, .. } => {
                push_u64(out, u64::from(*k));
                out.push(b',');
                push_u64(out, *offset);
                out.push(b',');
                push_u64(out, *len);
                let mut fp = [0u8; 43];
                let n = URL_SAFE_NO_PAD.encode_slice(fingerprint, &mut fp).unwrap_or(0);
                out.extend_from_slice(b",\"");
                out.extend_from_slice(&fp[..n]);
                out.push(b'"');
            }
        }
        out.push(b']');
    }
}
