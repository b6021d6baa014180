//! Recognises the kind of a file by its name and its first bytes.

use file_format::FileFormat;

use super::ContentKind;
use super::names::{self, ExpectedContent};
use super::profile::{NOISE_LEVEL, SAMPLE_LEN, has_control, level_of};
use super::verify::{self, SQLITE};

/// The bytes that are tested for noise at once.
const WINDOW_LEN: usize = 512;
/// So many bytes without a control character are text. Noise has none once in 100,000 times.
const TEXT_LEN: usize = 128;
/// Fewer bytes cannot be tested for noise.
const NOISE_LEN_MIN: usize = 24;
/// The chi-squared value of noise is 255, with a standard deviation of 23.
const NOISE_CHI2_MAX: usize = 420;

const PLACEHOLDERS: [&[u8]; 3] = [b"version https://git-lfs", b"/annex/objects/", b"\0GITCRYPT\0"];
const ENCRYPTED: [&[u8]; 5] = [
    b"age-encryption.org/v1\n",
    b"-----BEGIN AGE ENCRYPTED FILE-----",
    b"-----BEGIN PGP MESSAGE-----",
    b"Salted__",
    // KeePass
    b"\x03\xd9\xa2\x9a\x67\xfb\x4b\xb5",
];
/// Formats that the library does not know: UTF-16, AppleDouble, Git's packs, Firefox's LZ4, the first format of LZ4,
/// zstd that begins with a skippable frame, and the deltas of VCDIFF and bsdiff.
const OTHERS: [&[u8]; 9] = [
    b"\xff\xfe",
    b"\xfe\xff",
    b"\0\x05\x16\x07",
    b"PACK\0",
    b"mozLz4",
    b"\x02\x21\x4c\x18",
    b"\x50\x2a\x4d\x18",
    b"\xd6\xc3\xc4\0",
    b"BSDIFF40",
];
/// Compressed formats whose header has five letters or more.
const LETTERED: [&[u8]; 4] = [b"BZh", b"BZ3v1", b"BSDIFF40", b"mozLz4"];

/// Whether the text at its start is only the signature of a compressed format.
pub(super) fn is_lettered(head: &[u8]) -> bool {
    LETTERED.iter().any(|signature| head.starts_with(signature))
}

pub(super) fn begins_as_text(head: &[u8]) -> bool {
    !has_control(&head[..head.len().min(TEXT_LEN)])
}

pub(super) fn kind_of(name: &[u8], head: &[u8]) -> ContentKind {
    let begins_with = |all: &[&[u8]]| all.iter().any(|signature| head.starts_with(signature));
    if head.is_empty() {
        return ContentKind::Unknown;
    }
    if begins_with(&PLACEHOLDERS) {
        return ContentKind::Placeholder;
    }
    if begins_with(&ENCRYPTED) || is_openpgp_message(head) {
        return ContentKind::Encrypted;
    }
    if head.starts_with(SQLITE) {
        return ContentKind::Container;
    }
    let promised = names::promised(name);
    let needs_signature = matches!(promised, Some(ExpectedContent::Signature | ExpectedContent::Vault));
    let should_be_text = matches!(promised, Some(ExpectedContent::Text | ExpectedContent::SignatureOrText));
    let is_text = begins_as_text(head);
    let is_long_enough = head.len() >= TEXT_LEN || str::from_utf8(head).is_ok();
    if is_text && is_long_enough {
        return if needs_signature && !has_text_format(head) { ContentKind::Garbled } else { ContentKind::Text };
    }
    let is_frequent_format = verify::has_long_signature(head) || head.starts_with(b"\x7fELF");
    if is_frequent_format || is_unix_compress(head) {
        return ContentKind::Known;
    }
    let looks_random = is_noise(&head[..head.len().min(WINDOW_LEN)]);
    // Two bytes are no proof that noise is UTF-16.
    if begins_with(&OTHERS) && (!looks_random || begins_with(&OTHERS[2..])) {
        return ContentKind::Known;
    }
    let format = FileFormat::from_bytes(head);
    let is_recognised = format != FileFormat::ArbitraryBinaryData;
    if names::is_named_in_place(name) && (is_recognised || !looks_random) {
        return ContentKind::Container;
    }
    // Among a million encrypted files, some begin with any two or three bytes.
    let has_long_signature = is_recognised && FileFormat::from_bytes(&head[..head.len().min(3)]) != format;
    if has_long_signature || is_wide_text(head) {
        return ContentKind::Known;
    }
    let is_media = |ending: &[u8]| ending.eq_ignore_ascii_case(format.extension().as_bytes());
    let fits_name =
        needs_signature || promised == Some(ExpectedContent::Document) || names::endings(name).any(is_media);
    let is_git_object = head[0] == 0x78 && names::is_git_object(name);
    if is_recognised && needs_signature && level_of(&head[..head.len().min(SAMPLE_LEN)]) < NOISE_LEVEL {
        return ContentKind::Known;
    }
    if (is_recognised && fits_name) || is_git_object {
        return ContentKind::Sound;
    }
    // Some ransomware begins with a header of its own.
    let ends_random = || is_noise(&head[head.len().saturating_sub(WINDOW_LEN)..]);
    let is_wiped = (needs_signature || should_be_text) && head.iter().all(|b| *b == 0);
    if looks_random || is_wiped || (should_be_text && ends_random()) {
        return ContentKind::Garbled;
    }
    if head.len() >= TEXT_LEN || str::from_utf8(head).is_ok() {
        return ContentKind::Sound;
    }
    if needs_signature || (should_be_text && !is_text) { ContentKind::Garbled } else { ContentKind::Unclear }
}

/// Whether text is a picture, a document or a playlist, and not a note that has replaced one.
fn has_text_format(head: &[u8]) -> bool {
    FileFormat::from_bytes(head) != FileFormat::ArbitraryBinaryData || memchr::memmem::find(head, b"%PDF").is_some()
}

fn is_noise(window: &[u8]) -> bool {
    if window.len() < NOISE_LEN_MIN || begins_as_text(window) {
        return false;
    }
    let mut counts = [0u16; 256];
    for byte in window {
        counts[usize::from(*byte)] += 1;
    }
    let squares: usize = counts.iter().map(|count| usize::from(*count).pow(2)).sum();
    256 * squares / window.len() <= NOISE_CHI2_MAX + window.len()
}

/// Whether it is UTF-16 or UTF-32 without a byte order mark. Most noise is valid UTF-16 too, so a quarter of it must be
/// ASCII.
fn is_wide_text(head: &[u8]) -> bool {
    let is_text = |width: usize, is_big_endian: bool| {
        let mut ascii = 0;
        for bytes in head.chunks_exact(width) {
            let push = |unit: u32, byte: &u8| unit << 8 | u32::from(*byte);
            let unit = if is_big_endian { bytes.iter().fold(0, push) } else { bytes.iter().rev().fold(0, push) };
            match unit {
                0x09..=0x0d | 0x20..0x7f => ascii += 1,
                0xa0..=0x10_ffff => {}
                _ => return false,
            }
        }
        head.len().is_multiple_of(width) && ascii >= (head.len() / width / 4).max(4)
    };
    is_text(2, false) || is_text(2, true) || is_text(4, false) || is_text(4, true)
}

/// `compress` has a signature of two bytes. Its first codes have nine bits, and each names a byte or an entry that the
/// codes before it have made.
fn is_unix_compress(head: &[u8]) -> bool {
    let [0x1f, 0x9d, 0x89..=0x90, codes @ ..] = head else { return false };
    (0..(codes.len() * 8 / 9).min(255)).all(|n| {
        let at = 9 * n / 8;
        let code = u16::from_le_bytes([codes[at], codes[at + 1]]) >> (9 * n % 8) & 0x1ff;
        usize::from(code) <= 256 + n
    })
}

/// OpenPGP has no signature. A message begins with a session key, and another one or the data follows (RFC 9580, 4.2).
fn is_openpgp_message(head: &[u8]) -> bool {
    let (len, body) = match head {
        [0x84 | 0x8c, len, body @ ..] | [0xc1 | 0xc3, len @ ..192, body @ ..] => (usize::from(*len), body),
        [0x85, high @ ..8, low, body @ ..] => (usize::from(u16::from_be_bytes([*high, *low])), body),
        [0xc1, high @ 192..200, low, body @ ..] => ((usize::from(*high - 192) << 8) + usize::from(*low) + 192, body),
        _ => return false,
    };
    let is_for_passphrase = matches!(head[0], 0x8c | 0xc3);
    let is_session_key = match body {
        [4, 1..=13, 0..=4, ..] | [5, 7..=13, 1..=3, ..] | [6, _, 7..=13, 1..=3, ..] if is_for_passphrase => true,
        [3, _, _, _, _, _, _, _, _, 1 | 2 | 16 | 18 | 25 | 26, ..] | [6, 0 | 21 | 33, ..] => !is_for_passphrase,
        _ => false,
    };
    is_session_key && matches!(body.get(len), Some(0x84 | 0x85 | 0x8c | 0xc1 | 0xc3 | 0xc9 | 0xd2 | 0xd4 | 0xa4..=0xa7))
}
