//! Tells from a file's name and first bytes whether it is what its name says, or looks encrypted (decision 0390).
//!
//! Compressed data looks like noise too, so a known signature outweighs all else. Signatures have at least four bytes, or
//! count only under a fitting name: among a million encrypted files, some begin with any two bytes.

use std::fs::File;
use std::io;

use crate::beneath::split;

/// The bytes at the start of a file that are looked at.
pub const HEAD_LEN: usize = 4096;
/// The bytes that are tested for noise at once.
const WINDOW_LEN: usize = 512;
/// So many bytes without a control character are text. Noise has none once in three million times.
const TEXT_LEN: usize = 128;
/// Fewer bytes cannot be tested for noise.
const NOISE_LEN_MIN: usize = 24;
/// The chi-squared value of noise is 255, with a standard deviation of 23.
const NOISE_CHI2_MAX: usize = 420;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ContentForm {
    /// Nobody has looked: it is no file, it is empty, or only releases before 0.5.0 have seen it.
    #[default]
    Unknown,
    /// Text, a known format, or other data with a structure.
    Sound,
    /// Noise, or not the format that its name says. Some files always look so.
    Garbled,
    /// Too short to tell.
    Unclear,
}

/// The content that the ending of a name promises.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Promise {
    Text,
    Signature,
    /// A person's file, in a format that begins in many ways.
    Document,
    /// Compressed, and without a signature.
    Noise,
}

fn promise(ending: &[u8]) -> Option<Promise> {
    let mut buffer = [0; 8];
    let lower = buffer.get_mut(..ending.len())?;
    lower.copy_from_slice(ending);
    lower.make_ascii_lowercase();
    match &*lower {
        b"jpg" | b"jpeg" | b"png" | b"gif" | b"webp" | b"heic" | b"heif" | b"avif" | b"tif" | b"tiff" | b"psd" => {}
        b"dng" | b"cr2" | b"cr3" | b"nef" | b"arw" | b"orf" | b"rw2" | b"raf" => {}
        b"pdf" | b"docx" | b"xlsx" | b"pptx" | b"docm" | b"xlsm" | b"odt" | b"ods" | b"odp" | b"odg" | b"epub" => {}
        b"zip" | b"7z" | b"rar" | b"gz" | b"tgz" | b"xz" | b"bz2" | b"zst" | b"kdbx" => {}
        b"mp4" | b"m4a" | b"m4v" | b"mov" | b"mkv" | b"webm" | b"avi" | b"wav" | b"flac" | b"ogg" | b"opus" => {}
        b"txt" | b"md" | b"csv" | b"rtf" | b"tex" | b"eml" | b"vcf" | b"ics" | b"svg" | b"html" | b"htm" | b"xml"
        | b"json" | b"yaml" | b"yml" | b"toml" | b"sql" | b"css" | b"js" | b"py" | b"rs" | b"go" | b"c" | b"h"
        | b"cpp" | b"cs" | b"java" | b"php" | b"sh" => return Some(Promise::Text),
        // Without their signature, these are RTF, HTML or CSV.
        b"doc" | b"xls" | b"ppt" | b"msg" => return Some(Promise::Text),
        b"pst" | b"mp3" | b"aac" | b"wma" | b"wmv" | b"mpg" | b"mts" | b"bmp" | b"dwg" | b"xcf" | b"tar"
        | b"sqlite" => return Some(Promise::Document),
        b"br" | b"lzma" | b"z" | b"zz" => return Some(Promise::Noise),
        _ => return None,
    }
    Some(Promise::Signature)
}

/// The endings of a path's last name, from the right.
fn endings(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let name = split(path).1;
    let first_dot = name.iter().position(|b| *b == b'.').unwrap_or(name.len());
    name[first_dot..].rsplit(|b| *b == b'.').filter(|ending| !ending.is_empty())
}

/// The name by which a file is judged. In a source of one file, the path inside is empty.
pub fn judged_name<'a>(source: &'a [u8], path: &'a [u8]) -> &'a [u8] {
    if path.is_empty() { source } else { path }
}

/// Whether a name says what its file holds, as `a.jpg` and `b.txt` do.
pub fn has_known_ending(path: &[u8]) -> bool {
    endings(path).next().and_then(promise).is_some_and(|promise| promise != Promise::Noise)
}

/// The beginnings of the formats that [`Promise::Signature`] names, and of others that hold compressed or encrypted data.
const SIGNATURES: [&[u8]; 36] = [
    b"\x89PNG",
    b"GIF8",
    b"RIFF",
    b"RF64",
    b"II*\0",
    b"MM\0*",
    b"II+\0",
    b"MM\0+",
    b"IIRO",
    b"IIU\0",
    b"FUJI",
    b"8BPS",
    b"%PDF",
    b"PK\x03\x04",
    b"PK\x05\x06",
    b"PK\x07\x08",
    b"\xd0\xcf\x11\xe0",
    b"7z\xbc\xaf",
    b"Rar!",
    b"\xfd7zX",
    b"\x28\xb5\x2f\xfd",
    b"\x04\x22\x4d\x18",
    b"\x03\xd9\xa2\x9a",
    b"\x1a\x45\xdf\xa3",
    b"fLaC",
    b"OggS",
    b"wvpk",
    b"\x30\x26\xb2\x75",
    b"\0\0\x01\xba",
    b"wOFF",
    b"wOF2",
    b"PACK",
    b"LZIP",
    b"mozL",
    b"\x7fELF",
    // Git LFS puts such a pointer in the place of any file.
    b"version https://git-lfs",
];

fn has_signature(path: &[u8], head: &[u8]) -> bool {
    let is_named = |all: &[&str]| endings(path).any(|it| all.iter().any(|one| it.eq_ignore_ascii_case(one.as_bytes())));
    let is_git_object = || matches!(split(path).1.len(), 38 | 62) && split(split(path).0).1.len() == 2;
    match head {
        [0xff, 0xd8, 0xff, 0xc0..=0xff, ..] | [0x1f, 0x8b, 8, 0..=0x1f, ..] => true,
        [b'I', b'D', b'3', 2..=4, ..] | [b'B', b'Z', b'h', b'1'..=b'9', ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            true
        }
        [0xff, 0xe2 | 0xe3 | 0xf0..=0xf3 | 0xf8..=0xfb, 0x10..=0xef, ..] if is_named(&["mp3", "aac"]) => true,
        [0xff, 0x0a, ..] if is_named(&["jxl"]) => true,
        [0x78, 0x01 | 0x5e | 0x9c | 0xda, ..] if is_git_object() => true,
        _ => {
            matches!(head.get(4..8), Some(b"ftyp" | b"moov" | b"mdat" | b"wide" | b"free" | b"JXL "))
                || SIGNATURES.iter().any(|signature| head.starts_with(signature))
                || (is_named(&["pdf"]) && head.windows(5).take(1024).any(|part| part == b"%PDF-"))
        }
    }
}

fn has_control(bytes: &[u8]) -> bool {
    bytes.iter().any(|b| matches!(b, 0..=0x08 | 0x0e..=0x1a | 0x1c..=0x1f | 0x7f))
}

fn is_noise(window: &[u8]) -> bool {
    if window.len() < NOISE_LEN_MIN || !has_control(&window[..window.len().min(TEXT_LEN)]) {
        return false;
    }
    let mut counts = [0u16; 256];
    for byte in window {
        counts[usize::from(*byte)] += 1;
    }
    let squares: usize = counts.iter().map(|count| usize::from(*count).pow(2)).sum();
    256 * squares / window.len() <= NOISE_CHI2_MAX + window.len()
}

fn is_base64(window: &[u8]) -> bool {
    let is_of_it = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'/' | b'-' | b'_' | b'=' | b'\n' | b'\r');
    let is_frequent = |test: fn(&u8) -> bool| window.iter().filter(|b| test(b)).count() > window.len() / 4;
    window.len() >= TEXT_LEN
        && window.iter().all(is_of_it)
        && is_frequent(u8::is_ascii_uppercase)
        && is_frequent(u8::is_ascii_lowercase)
}

impl ContentForm {
    /// `content` is the whole file, or at least its first [`HEAD_LEN`] bytes.
    pub fn of(path: &[u8], content: &[u8]) -> Self {
        let head = &content[..content.len().min(HEAD_LEN)];
        let promised = endings(path).next().and_then(promise);
        if head.is_empty() {
            return Self::Unknown;
        }
        // macOS keeps the attributes of `a.jpg` in `._a.jpg`.
        if promised == Some(Promise::Noise) || has_signature(path, head) || head.starts_with(b"\0\x05\x16\x07") {
            return Self::Sound;
        }
        if promised == Some(Promise::Signature) || is_noise(&head[..head.len().min(WINDOW_LEN)]) {
            return Self::Garbled;
        }
        let is_text = promised == Some(Promise::Text);
        let is_renamed = promised.is_none() && endings(path).nth(1).is_some();
        // Some ransomware begins with a header of its own, and some writes base64.
        let last = &head[head.len().saturating_sub(WINDOW_LEN)..];
        if ((is_text || is_renamed) && is_noise(last)) || (is_renamed && is_base64(last)) {
            return Self::Garbled;
        }
        if is_text && head.iter().all(|b| *b == 0) {
            return Self::Garbled;
        }
        if head.len() >= TEXT_LEN || matches!(head, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) || str::from_utf8(head).is_ok()
        {
            return Self::Sound;
        }
        if is_text && has_control(head) { Self::Garbled } else { Self::Unclear }
    }

    pub fn of_file(path: &[u8], file: &File) -> io::Result<Self> {
        let mut head = [0; HEAD_LEN];
        let len = crate::fsx::read_full_at(file, &mut head, 0)?;
        Ok(Self::of(path, &head[..len]))
    }

    /// Its number in a catalog.
    pub(crate) fn code(self) -> Option<u8> {
        match self {
            Self::Unknown => None,
            Self::Sound => Some(0),
            Self::Garbled => Some(1),
            Self::Unclear => Some(2),
        }
    }

    pub(crate) fn of_code(code: Option<u8>) -> Self {
        [Self::Sound, Self::Garbled, Self::Unclear].into_iter().find(|form| form.code() == code).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noise(seed: u32, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
        bytes
    }

    #[test]
    fn noise_is_never_sound() {
        for seed in 0..50_000 {
            let len = 40 + seed as usize % 1000;
            let form = ContentForm::of(b"a.locked", &noise(seed, len));
            assert!(
                form == ContentForm::Garbled || (len < TEXT_LEN && form == ContentForm::Unclear),
                "{seed}: {form:?}"
            );
        }
    }

    #[test]
    fn a_file_is_judged_by_its_name_and_its_first_bytes() {
        let after = |start: &[u8]| [start, &noise(1, 5000)].concat();
        let utf16 = Vec::from_iter("\u{feff}Dear Ann, the roof is mended.".encode_utf16().flat_map(u16::to_le_bytes));
        for (name, content, form) in [
            ("a.JPG", after(b"\xff\xd8\xff\xe1"), ContentForm::Sound),
            ("a.jpg", after(b"\x89PNG"), ContentForm::Sound),
            ("a.jpg", b"pay us".to_vec(), ContentForm::Garbled),
            ("a.jpg", after(&[0; 4096]), ContentForm::Garbled),
            ("with-password.docx", after(b"\xd0\xcf\x11\xe0"), ContentForm::Sound),
            ("a.mp3", after(b"\xff\xfb\x90"), ContentForm::Sound),
            ("a.mp3.bak", after(b"\xff\xfb\x90"), ContentForm::Sound),
            ("a.pdf", after(b"\r\n%PDF-1.4"), ContentForm::Sound),
            ("a.doc", after(&[0; 40]), ContentForm::Garbled),
            ("a.gnucash.locked", after(&[0; 40]), ContentForm::Garbled),
            ("a.txt.locked", b"U2FsdGVkX19k+Qz/7LmWpaB3\n".repeat(9), ContentForm::Garbled),
            ("a.txt.old", b"100\n101\n".repeat(99), ContentForm::Sound),
            ("a.x", after(b"\xff\xfb\x90"), ContentForm::Garbled),
            ("a.log.1.gz", after(b"\x1f\x8b\x08\x08"), ContentForm::Sound),
            ("a.js.br", after(b""), ContentForm::Sound),
            ("a.txt.age", after(&[b'k'; 200]), ContentForm::Garbled),
            ("a.dat", after(&[b'k'; 200]), ContentForm::Sound),
            ("a.txt", vec![0; 900], ContentForm::Garbled),
            ("a.txt", "亲爱的安，屋顶修好了。".repeat(40).into_bytes(), ContentForm::Sound),
            ("a.txt", b"\xc7\xd7\xb0\xae\xb5\xc4".repeat(40), ContentForm::Sound),
            ("a.txt", utf16, ContentForm::Sound),
            ("a.txt", b"caf\xe9".to_vec(), ContentForm::Unclear),
            ("a.txt", Vec::new(), ContentForm::Unknown),
        ] {
            assert_eq!(ContentForm::of(name.as_bytes(), &content), form, "{name}: {:?}", content.first_chunk::<4>());
        }
    }
}
