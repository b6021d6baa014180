//! Compressed data looks like noise, so samples cannot tell whether some of it was overwritten. The checksums and the
//! structure of the most common formats can.
//!
//! A file that only ends early may still be written. It counts as broken only if its format cannot tell that from
//! damage. Padding and other data after the end of a format are no damage.

use std::io::{self, Cursor, Read};

use crc_fast::{CrcAlgorithm, Digest, checksum};
use flate2::bufread::ZlibDecoder;
use memchr::memmem;
use zip::ZipArchive;
use zip::result::ZipError;

use super::ContentKind::{self, Broken, Verified};
use super::profile::{NOISE_LEVEL, SAMPLE_LEN, TEXT_LEVEL, level_of};
use super::unpack;

/// So many bytes at the start of a file are verified.
pub const LEN_MAX: usize = 8 << 20;
/// So many bytes are decompressed at most for one file.
pub(super) const OUTPUT_MAX: u64 = 64 << 20;
pub(super) const SQLITE: &[u8] = b"SQLite format 3\0";

/// Takes the beginning of a file, and whether that is all of it. Returns `None` if it cannot tell.
type Verifier = fn(&[u8], bool) -> Option<ContentKind>;

const FORMATS: [(&[u8], Verifier); 15] = [
    (b"\xff\xd8\xff", jpeg),
    (b"\x89PNG", png),
    (b"PK\x03\x04", zip),
    (unpack::GZIP, unpack::gzip),
    (unpack::BZIP2, unpack::with_signature),
    (unpack::XZ, unpack::with_signature),
    (unpack::LZIP, unpack::with_signature),
    (unpack::ZSTD, unpack::with_signature),
    (unpack::LZ4, unpack::with_signature),
    (b"%PDF-", pdf),
    (b"OggS", ogg),
    (b"ID3", mp3),
    (b"\xff\xfb", mp3),
    (SQLITE, sqlite),
    (b"!<arch>\n", unpack::static_library),
];

pub(crate) fn is_possible(head: &[u8]) -> bool {
    FORMATS.iter().any(|(signature, _)| head.starts_with(signature))
}

/// Whether it begins like one of these formats, by a signature that noise does not have by chance.
pub(super) fn has_long_signature(head: &[u8]) -> bool {
    FORMATS.iter().any(|(signature, _)| signature.len() > 2 && head.starts_with(signature))
}

/// Returns [`Verified`] or [`Broken`], if the format and the available bytes allow a decision.
pub(super) fn verify(beginning: &[u8], is_whole: bool) -> Option<ContentKind> {
    let (_, verifier) = FORMATS.iter().find(|(signature, _)| beginning.starts_with(signature))?;
    verifier(&beginning[..beginning.len().min(LEN_MAX)], is_whole && beginning.len() <= LEN_MAX)
}

/// In the image data of a JPEG file, only a few bytes may follow 0xff (ITU T.81, annex B).
fn jpeg(content: &[u8], _: bool) -> Option<ContentKind> {
    let mut at = 2;
    let mut is_in_image = false;
    let mut has_image = false;
    loop {
        if is_in_image {
            at += memchr::memchr(0xff, content.get(at..)?)?;
        }
        match *content.get(at..)? {
            [0xff, 0xff, ..] => at += 1,
            [0xff, 0 | 0xd0..=0xd7, ..] if is_in_image => at += 2,
            // Cameras append further pictures and videos. Noise may contain this marker too, and then more noise
            // follows.
            [0xff, 0xd9, ref rest @ ..] if has_image => {
                return rest.get(..SAMPLE_LEN).is_none_or(|next| level_of(next) < NOISE_LEVEL).then_some(Verified);
            }
            [0xff, marker @ (0xc0..=0xcf | 0xda..=0xfe), high, low, ..] => {
                at += 2 + usize::from(u16::from_be_bytes([high, low]));
                // Noise has a marker every 256 bytes, and its length may lead beyond the end.
                if is_in_image && (at > content.len() || !matches!(marker, 0xc4 | 0xda..=0xdd | 0xe0..=0xef | 0xfe)) {
                    return Some(Broken);
                }
                is_in_image = marker == 0xda;
                has_image |= is_in_image;
            }
            [] | [0xff] | [0xff, 0xc0..=0xcf | 0xda..=0xfe, ..] => return None,
            _ => return Some(Broken),
        }
    }
}

fn png(content: &[u8], _: bool) -> Option<ContentKind> {
    let Some(mut rest) = content.strip_prefix(b"\x89PNG\r\n\x1a\n") else { return Some(Broken) };
    loop {
        let (len, after) = rest.split_first_chunk()?;
        let name = after.first_chunk::<4>()?;
        if !name.iter().all(u8::is_ascii_alphabetic) {
            return Some(Broken);
        }
        let (chunk, after) = after.split_at_checked(4usize.checked_add(u32::from_be_bytes(*len) as usize)?)?;
        let (stored, after) = after.split_first_chunk()?;
        if checksum(CrcAlgorithm::Crc32IsoHdlc, chunk) != u64::from(u32::from_be_bytes(*stored)) {
            return Some(Broken);
        }
        if name == b"IEND" {
            return Some(Verified);
        }
        rest = after;
    }
}

/// Reads a decoder to its end, and takes that from `budget`. Returns whether the budget was enough.
fn drain(decoder: impl Read, budget: &mut u64) -> io::Result<bool> {
    *budget -= io::copy(&mut decoder.take(*budget), &mut io::sink())?;
    Ok(*budget > 0)
}

fn zip(content: &[u8], is_whole: bool) -> Option<ContentKind> {
    if !is_whole {
        return None;
    }
    // The library searches only near the end for the last record, which has 22 bytes and a comment of up to 64 KiB.
    let content = match memmem::rfind(content, b"PK\x05\x06") {
        Some(at) if is_structured(&content[at..]) => &content[..content.len().min(at + 22 + usize::from(u16::MAX))],
        _ => content,
    };
    let read_all = || -> Result<bool, ZipError> {
        let mut archive = ZipArchive::new(Cursor::new(content))?;
        let mut budget = OUTPUT_MAX;
        for index in 0..archive.len() {
            if !drain(archive.by_index(index)?, &mut budget)? {
                return Ok(false);
            }
        }
        Ok(true)
    };
    match read_all() {
        Ok(is_complete) => is_complete.then_some(Verified),
        Err(ZipError::InvalidArchive(_) | ZipError::Io(_)) => Some(Broken),
        // It has a password, or another method of compression.
        Err(_) => None,
    }
}

/// A PDF file is text with streams in it. Most streams are compressed by zlib, or are JPEG files.
fn pdf(content: &[u8], is_whole: bool) -> Option<ContentKind> {
    if !is_whole {
        return None;
    }
    let Some(marker) = memmem::rfind(content, b"%%EOF") else { return Some(Broken) };
    // A linearised file has a first marker after its header, and that names no table.
    let is_first_marker = content[..marker].trim_ascii_end().strip_suffix(b"0").is_some_and(|before| {
        before.last().is_some_and(u8::is_ascii_whitespace) && before.trim_ascii_end().ends_with(b"startxref")
    });
    if is_first_marker && content.len() - marker > 8192 {
        return Some(Broken);
    }
    if memmem::find(content, b"/Encrypt").is_some() {
        return None;
    }
    let mut budget = OUTPUT_MAX;
    let mut end = 0;
    let mut is_verified = true;
    for at in memmem::find_iter(content, b"stream") {
        if at < end || content[..at].ends_with(b"end") {
            continue;
        }
        let data = content[at + b"stream".len()..].trim_ascii_start();
        is_verified &= is_structured(&content[end..at]);
        end = content.len() - data.len();
        if matches!(data, [0x78, 0x01 | 0x5e | 0x9c | 0xda, ..]) {
            let mut decoder = ZlibDecoder::new(data);
            let Ok(is_complete) = drain(&mut decoder, &mut budget) else { return Some(Broken) };
            is_verified &= is_complete;
            end = content.len() - decoder.into_inner().len();
        } else if data.starts_with(b"\xff\xd8\xff") {
            let len = memmem::find(data, b"endstream").unwrap_or(data.len());
            is_verified &= jpeg(&data[..len], true) == Some(Verified);
            end += len;
        }
    }
    (is_verified && is_structured(&content[end..])).then_some(Verified)
}

/// Whether no part of it is even half noise.
pub(super) fn is_structured(bytes: &[u8]) -> bool {
    bytes.chunks(SAMPLE_LEN).all(|sample| level_of(sample) <= TEXT_LEVEL + 1)
}

/// The header of each frame of MPEG-1 layer III gives its length. Many good files have junk between their frames, so
/// none counts as broken.
fn mp3(content: &[u8], is_whole: bool) -> Option<ContentKind> {
    const KILOBITS: [usize; 14] = [32, 40, 48, 56, 64, 80, 96, 112, 128, 160, 192, 224, 256, 320];
    const HERTZ: [usize; 3] = [44_100, 48_000, 32_000];
    let mut rest = content;
    if let [b'I', b'D', b'3', _, _, _, len @ ..] = content.first_chunk::<10>()? {
        rest = content.get(10 + len.iter().fold(0, |sum, byte| sum << 7 | usize::from(*byte))..)?;
    }
    while let [0xff, 0xfa | 0xfb, bits, ..] = *rest {
        let kilobits = KILOBITS.get(usize::from(bits >> 4).checked_sub(1)?)?;
        rest = rest.get(144_000 * kilobits / HERTZ.get(usize::from(bits >> 2 & 3))? + usize::from(bits >> 1 & 1)..)?;
    }
    (is_whole && (rest.is_empty() || (rest.len() == 128 && rest.starts_with(b"TAG")))).then_some(Verified)
}

/// Each page has a checksum, which is computed with zeros in its place (RFC 3533).
fn ogg(mut rest: &[u8], is_whole: bool) -> Option<ContentKind> {
    let mut has_ended = false;
    while rest.starts_with(b"OggS") {
        let lengths = rest.get(27..27 + usize::from(*rest.get(26)?))?;
        let len = 27 + lengths.len() + lengths.iter().map(|len| usize::from(*len)).sum::<usize>();
        let (page, after) = rest.split_at_checked(len)?;
        let mut digest = Digest::new(CrcAlgorithm::Crc32Cksum);
        for part in [&page[..22], &[0; 4], &page[26..]] {
            digest.update(part);
        }
        if (!digest.finalize() as u32).to_le_bytes() != page[22..26] {
            return Some(Broken);
        }
        has_ended = page[5] & 4 != 0;
        rest = after;
    }
    if rest.len() >= 4 && !has_ended { Some(Broken) } else { (is_whole && has_ended).then_some(Verified) }
}

/// A page begins with its type, or with the highest byte of a page number. The rows of a table are in order.
fn sqlite(content: &[u8], is_whole: bool) -> Option<ContentKind> {
    const TABLE_LEAF: u8 = 13;
    let [.., high, low, write_version, read_version, reserved] = *content.first_chunk::<21>()?;
    let page_len = usize::from(high) << 8 | usize::from(low) << 16;
    if !page_len.is_power_of_two() || !(512..=65536).contains(&page_len) || write_version.max(read_version) > 2 {
        return Some(Broken);
    }
    // Extensions that encrypt pages reserve some bytes in each.
    if reserved > 0 {
        return None;
    }
    // The header has the number of pages, which is valid if two of its counters agree.
    let header = content.first_chunk::<100>()?;
    let count = u32::from_be_bytes([header[28], header[29], header[30], header[31]]) as usize;
    let len = if count > 0 && header[24..28] == header[92..96] { count.saturating_mul(page_len) } else { usize::MAX };
    let (pages, rest) = content.split_at(len.min(content.len()));
    for (index, page) in pages.chunks_exact(page_len).enumerate() {
        let header = if index == 0 { &page[100..] } else { page };
        if header[0] > TABLE_LEAF || (header[0] == TABLE_LEAF && has_ordered_rows(page, header) != Some(true)) {
            return Some(Broken);
        }
    }
    (is_whole && pages.len().is_multiple_of(page_len) && is_structured(rest)).then_some(Verified)
}

/// `None` if a row is outside its page.
fn has_ordered_rows(page: &[u8], header: &[u8]) -> Option<bool> {
    let count = usize::from(u16::from_be_bytes([header[3], header[4]]));
    let mut last = None;
    for pointer in header.get(8..8 + 2 * count)?.as_chunks().0 {
        let mut cell = page.get(usize::from(u16::from_be_bytes(*pointer))..)?;
        let len = take_varint(&mut cell)?;
        let row = Some(take_varint(&mut cell)?);
        if row <= last || !(1..=len).contains(&take_varint(&mut cell)?) {
            return Some(false);
        }
        last = row;
    }
    Some(true)
}

/// SQLite's numbers have seven bits in each byte, and eight in a ninth.
fn take_varint(bytes: &mut &[u8]) -> Option<i64> {
    let mut value = 0;
    for _ in 0..8 {
        let byte = bytes.split_off_first()?;
        value = value << 7 | i64::from(byte & 0x7f);
        if *byte < 0x80 {
            return Some(value);
        }
    }
    Some(value << 8 | i64::from(*bytes.split_off_first()?))
}
