//! Decompresses a file, to tell compressed data from encrypted data.
//!
//! Both look like noise. Several formats have no signature either, and a name proves nothing. But noise does not
//! decompress, so each decoder that fits the first bytes is tried.

use std::io::{self, ErrorKind, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use brotli_decompressor::{BrotliDecompressStream, BrotliResult, BrotliState, StandardAlloc};
use flate2::bufread::{DeflateDecoder, GzDecoder, ZlibDecoder};
use lzma_rust2::{LzipReader, Lzma2Reader, LzmaReader, XzReader};

use super::ContentKind::{self, Broken, Known, Sound, Verified};
use super::profile::{Profile, has_control};
use super::verify::{LEN_MAX, OUTPUT_MAX, is_structured, verify};
use super::{HEAD_LEN, signature};

/// So many bytes are decompressed of a file that is too large to verify.
pub(super) const PROBE_LEN: usize = 256 << 10;
/// Noise is a valid stream of this length less than once in a million times.
const STREAM_LEN_MIN: usize = 512;

pub(super) const GZIP: &[u8] = b"\x1f\x8b\x08";
pub(super) const BZIP2: &[u8] = b"BZh";
pub(super) const XZ: &[u8] = b"\xfd7zXZ\0";
pub(super) const LZIP: &[u8] = b"LZIP\x01";
pub(super) const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";
pub(super) const LZ4: &[u8] = b"\x04\x22\x4d\x18";

/// Decompresses the stream at the start of the input. Returns the number of bytes that follow it.
type Decoder = fn(&[u8], &mut Output) -> io::Result<usize>;

/// How a format notices damage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Integrity {
    /// It has a checksum, or a coder that cannot recover from a wrong bit.
    Checked,
    /// It checks lengths, but stores some bytes as they are. Damage to those shows only in the output.
    Lengths,
    /// A damaged stream may give other bytes of the same kind.
    Unchecked,
}

/// Counts decompressed bytes, up to a limit.
struct Output {
    len: u64,
    /// The first of them, at most `kept_max`.
    beginning: Vec<u8>,
    kept_max: usize,
}

impl Output {
    fn new(integrity: Integrity) -> Self {
        let kept_max = if integrity == Integrity::Lengths { LEN_MAX } else { HEAD_LEN };
        Self { len: 0, beginning: Vec::new(), kept_max }
    }

    fn drain(&mut self, decoder: &mut dyn Read) -> io::Result<()> {
        io::copy(decoder, self).map(drop)
    }

    /// Whether a complete stream that gave this output is known to be undamaged.
    fn is_intact(&self, integrity: Integrity) -> bool {
        let is_whole = self.len == self.beginning.len() as u64;
        match integrity {
            Integrity::Checked => true,
            Integrity::Lengths => {
                is_whole && (is_structured(&self.beginning) || verify(&self.beginning, true) == Some(Verified))
            }
            Integrity::Unchecked => false,
        }
    }

    /// Whether it is more than noise can give. That is a copy of the noise, or repetitions of a few bytes.
    fn is_content(&self, input_len: usize) -> bool {
        if input_len < STREAM_LEN_MIN {
            return false;
        }
        let head = &self.beginning[..self.beginning.len().min(HEAD_LEN)];
        let mut is_present = [false; 256];
        for byte in head {
            is_present[usize::from(*byte)] = true;
        }
        let is_varied = is_present.iter().filter(|it| **it).count() > 4;
        is_varied && (self.len > input_len as u64 || signature::kind_of(b"", head) == Known)
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.beginning.extend_from_slice(&bytes[..bytes.len().min(self.kept_max - self.beginning.len())]);
        self.len += bytes.len() as u64;
        if self.len > OUTPUT_MAX { Err(ErrorKind::FileTooLarge.into()) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The decoders get arbitrary files. A bug in one of them must not fail every backup that has such a file.
fn decode(decoder: Decoder, input: &[u8], output: &mut Output) -> io::Result<usize> {
    catch_unwind(AssertUnwindSafe(|| decoder(input, output))).unwrap_or_else(|_| Err(ErrorKind::InvalidData.into()))
}

/// Decompresses all streams that begin with a signature. Padding or other data may follow the last one, but noise there
/// may be a further stream that was encrypted. Returns whether all of the file is known to be undamaged.
fn all_streams(mut rest: &[u8], signature: &[u8], integrity: Integrity, decoder: Decoder) -> io::Result<bool> {
    let mut output = Output::new(integrity);
    while rest.starts_with(signature) {
        let left = decode(decoder, rest, &mut output)?;
        if left >= rest.len() {
            return Ok(false);
        }
        rest = &rest[rest.len() - left..];
    }
    Ok(is_structured(rest) && output.is_intact(integrity))
}

pub(super) fn gzip(content: &[u8], is_whole: bool) -> Option<ContentKind> {
    let decoder: Decoder = |mut input, output| {
        output.drain(&mut GzDecoder::new(&mut input))?;
        Ok(input.len())
    };
    match all_streams(content, GZIP, Integrity::Checked, decoder) {
        Ok(is_intact) => (is_intact && is_whole).then_some(Verified),
        Err(e) if e.kind() == ErrorKind::FileTooLarge || (e.kind() == ErrorKind::UnexpectedEof && !is_whole) => None,
        Err(_) => Some(Broken),
    }
}

/// Verifies a file of bzip2, xz, lzip, zstd or LZ4. Their decoders also fail on dictionaries and rare options, so none
/// counts as broken.
pub(super) fn with_signature(content: &[u8], is_whole: bool) -> Option<ContentKind> {
    if !is_whole {
        return None;
    }
    let checked_by = |at: usize, bits: u8| match content.get(at) {
        Some(flags) if flags & bits != 0 => Integrity::Checked,
        _ => Integrity::Lengths,
    };
    let formats: [(&[u8], Integrity, Decoder); 5] = [
        (BZIP2, Integrity::Checked, |mut input, output| {
            output.drain(&mut bzip2::bufread::BzDecoder::new(&mut input))?;
            Ok(input.len())
        }),
        (XZ, checked_by(7, 0x0f), |mut input, output| {
            output.drain(&mut XzReader::new(&mut input, false))?;
            Ok(input.len())
        }),
        (LZIP, Integrity::Checked, |input, output| {
            let mut decoder = LzipReader::new(input);
            output.drain(&mut decoder)?;
            let (unread, buffered) = decoder.into_parts();
            Ok(unread.len() + buffered.len())
        }),
        (ZSTD, checked_by(4, 0x04), zstd_frame),
        (LZ4, checked_by(4, 0x04), |mut input, output| {
            output.drain(&mut lz4_flex::frame::FrameDecoder::new(&mut input))?;
            Ok(input.len())
        }),
    ];
    let (signature, integrity, decoder) = formats.into_iter().find(|(signature, ..)| content.starts_with(signature))?;
    all_streams(content, signature, integrity, decoder).ok()?.then_some(Verified)
}

/// Verifies a static library that was built for link-time optimisation. Its objects hold streams of zstd or zlib in
/// place of code, so it keeps its header and becomes more random, as if it had been encrypted.
pub(super) fn static_library(content: &[u8], is_whole: bool) -> Option<ContentKind> {
    if !is_whole {
        return None;
    }
    let mut output = Output::new(Integrity::Checked);
    let mut stream_end = 0;
    for at in memchr::memchr2_iter(ZSTD[0], 0x78, content) {
        let decoder: Decoder = match &content[at..] {
            _ if at < stream_end => continue,
            [0x78, 0x01 | 0x5e | 0x9c | 0xda, ..] => zlib,
            rest if rest.starts_with(ZSTD) => zstd_frame,
            _ => continue,
        };
        let left = match decode(decoder, &content[at..], &mut output) {
            Ok(left) => left,
            // The two bytes that begin a stream of zlib also occur in tables.
            Err(_) if content[at] == 0x78 && output.len <= OUTPUT_MAX => continue,
            Err(_) => return None,
        };
        if !is_structured(&content[stream_end..at]) {
            return None;
        }
        stream_end = content.len() - left;
    }
    (stream_end > 0 && is_structured(&content[stream_end..])).then_some(Verified)
}

fn zstd_frame(input: &[u8], output: &mut Output) -> io::Result<usize> {
    let mut decoder = zstd::stream::read::Decoder::with_buffer(input)?.single_frame();
    output.drain(&mut decoder)?;
    Ok(decoder.finish().len())
}

/// The formats without a signature. Each decoder fails at once if the header does not fit.
const WITHOUT_SIGNATURE: [(Decoder, Integrity); 5] = [
    (zlib, Integrity::Checked),
    (lzma, Integrity::Checked),
    (lzma2, Integrity::Lengths),
    (brotli, Integrity::Lengths),
    (deflate, Integrity::Unchecked),
];

/// Tries the formats that have no signature.
///
/// Returns [`Verified`], or [`Known`] if the file is in such a format but may be damaged inside. [`Sound`] means that
/// a decoder has found no fault and no proof either.
pub(super) fn without_signature(beginning: &[u8], is_whole: bool) -> Option<ContentKind> {
    let is_whole = is_whole && beginning.len() <= LEN_MAX;
    let input = if is_whole { beginning } else { &beginning[..beginning.len().min(PROBE_LEN)] };
    let mut found = None;
    for (decoder, integrity) in WITHOUT_SIGNATURE {
        let mut output = Output::new(integrity);
        match decode(decoder, input, &mut output) {
            Ok(left) => {
                let (stream, rest) = input.split_at(input.len().saturating_sub(left));
                let is_padding = is_whole && rest.iter().all(|byte| *byte == 0);
                let is_proven = match integrity {
                    Integrity::Checked => true,
                    Integrity::Lengths => is_padding && (output.len > 0 || input.len() == 1),
                    Integrity::Unchecked => {
                        is_padding && (stream.len() >= STREAM_LEN_MIN || is_text(&output.beginning))
                    }
                };
                if is_proven || output.is_content(stream.len()) {
                    let is_intact = is_whole && is_structured(rest) && output.is_intact(integrity);
                    return Some(if is_intact { Verified } else { Known });
                }
            }
            Err(e) if matches!(e.kind(), ErrorKind::UnexpectedEof | ErrorKind::FileTooLarge) => {
                let ends_early = is_whole && e.kind() == ErrorKind::UnexpectedEof;
                let is_content = output.is_content(input.len());
                if is_content && !ends_early {
                    return Some(Known);
                }
                if is_content || !is_whole {
                    found = Some(Sound);
                }
            }
            Err(_) => {}
        }
    }
    found
}

/// Verifies a file that is the base64 of text, or of a format that can be verified.
pub(super) fn base64(content: &[u8]) -> Option<ContentKind> {
    let digits = Vec::from_iter(content.iter().copied().filter(|byte| !byte.is_ascii_whitespace()));
    let decoded = STANDARD_PAD_INDIFFERENT.decode(digits).ok()?;
    let is_plain_text = is_text(&decoded) && Profile::of_head(&decoded).base64 == 0;
    (is_plain_text || verify(&decoded, true) == Some(Verified)).then_some(Verified)
}

fn is_text(bytes: &[u8]) -> bool {
    // The last character may be cut.
    let is_utf8 = str::from_utf8(bytes).map_or_else(|e| e.error_len().is_none() && e.valid_up_to() > 0, |_| true);
    bytes.len() >= 2 && is_utf8 && !has_control(bytes)
}

fn other_format() -> io::Result<usize> {
    Err(ErrorKind::InvalidData.into())
}

/// RFC 1950: the method is 8, and the first two bytes are a multiple of 31.
fn zlib(mut input: &[u8], output: &mut Output) -> io::Result<usize> {
    let [method, flags, ..] = *input else { return other_format() };
    if method & 0x8f != 8 || !u16::from_be_bytes([method, flags]).is_multiple_of(31) {
        return other_format();
    }
    output.drain(&mut ZlibDecoder::new(&mut input))?;
    Ok(input.len())
}

fn deflate(mut input: &[u8], output: &mut Output) -> io::Result<usize> {
    output.drain(&mut DeflateDecoder::new(&mut input))?;
    Ok(input.len())
}

/// The header has the coder's properties, the size of its dictionary, and the length. Encoders round that size to one
/// or two bits, and the coder's first byte is 0.
fn lzma(input: &[u8], output: &mut Output) -> io::Result<usize> {
    let Some(&[_, a, b, c, d, .., 0]) = input.first_chunk::<14>() else { return other_format() };
    let dictionary = u32::from_le_bytes([a, b, c, d]);
    if dictionary < 4096 || dictionary.count_ones() > 2 {
        return other_format();
    }
    // The dictionary grows with the output, which is limited.
    let mut decoder = LzmaReader::new_mem_limit(input, u32::MAX, None)?;
    decoder.set_relaxed_end_condition(false);
    output.drain(&mut decoder)?;
    if output.len == 0 && input[5..13] != [0xff; 8] {
        return other_format();
    }
    let (unread, buffered) = decoder.into_parts();
    Ok(unread.len() + buffered.len())
}

/// The first chunk resets the dictionary, and is either stored or has the coder's properties.
fn lzma2(mut input: &[u8], output: &mut Output) -> io::Result<usize> {
    if !matches!(input, [1, ..] | [0xe0..=0xff, _, _, _, _, 0..=224, 0, ..]) {
        return other_format();
    }
    output.drain(&mut Lzma2Reader::new(&mut input, OUTPUT_MAX as u32, None))?;
    Ok(input.len())
}

fn brotli(input: &[u8], output: &mut Output) -> io::Result<usize> {
    // Without large windows, which would let noise ask for a gigabyte of memory.
    let mut state =
        BrotliState::new_strict(StandardAlloc::default(), StandardAlloc::default(), StandardAlloc::default());
    let mut buffer = [0; 8192];
    let mut left = input.len();
    let mut at = 0;
    let mut total = 0;
    loop {
        let mut space = buffer.len();
        let mut len = 0;
        let step = BrotliDecompressStream(
            &mut left,
            &mut at,
            input,
            &mut space,
            &mut len,
            &mut buffer,
            &mut total,
            &mut state,
        );
        output.write_all(&buffer[..len])?;
        match step {
            BrotliResult::ResultSuccess => return Ok(left),
            BrotliResult::NeedsMoreOutput => {}
            // It asks for input even while it holds more output than the buffer has taken.
            BrotliResult::NeedsMoreInput if len > 0 => {}
            BrotliResult::NeedsMoreInput => return Err(ErrorKind::UnexpectedEof.into()),
            BrotliResult::ResultFailure => return other_format(),
        }
    }
}
