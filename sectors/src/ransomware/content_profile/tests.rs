use std::io::{Cursor, Read, Write};

use flate2::Compression;
use flate2::write::GzEncoder;
use zip::write::SimpleFileOptions;

use super::*;

pub(crate) fn noise(seed: u32, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

pub(crate) fn prose(seed: u32, len: usize) -> Vec<u8> {
    let words = ["the ", "roof ", "garden ", "tax ", "letter.\n", "屋顶 ", "Grüße ", "17.50 "];
    noise(seed, len / 6).iter().flat_map(|byte| words[usize::from(byte % 8)].bytes()).collect()
}

/// Records of numbers, as in a program or a font.
pub(crate) fn table(seed: u32, len: usize) -> Vec<u8> {
    let records = noise(seed, len / 8).into_iter().flat_map(|byte| [byte % 32, 0, 0, 0, byte / 64, 1, 0, 0]);
    b"TBL1".iter().copied().chain(records).collect()
}

pub(crate) fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

pub(crate) fn zip(content: &[u8]) -> Vec<u8> {
    let mut archive = ::zip::ZipWriter::new(Cursor::new(Vec::new()));
    archive.start_file("word/document.xml", SimpleFileOptions::default()).unwrap();
    archive.write_all(content).unwrap();
    archive.finish().unwrap().into_inner()
}

fn read_all(mut encoder: impl Read) -> Vec<u8> {
    let mut all = Vec::new();
    encoder.read_to_end(&mut all).unwrap();
    all
}

pub(crate) fn zlib(content: &[u8]) -> Vec<u8> {
    read_all(flate2::read::ZlibEncoder::new(content, Compression::fast()))
}

pub(crate) fn deflate(content: &[u8]) -> Vec<u8> {
    read_all(flate2::read::DeflateEncoder::new(content, Compression::fast()))
}

/// The output of `seq 60 | brotli`.
const BROTLI: &[u8] =
    b"\x1f\xaa\0\xe8\x8d\x94\xacs\x8b\xdc`\xec\xfb\x96\x94\x11\n\xa5\tp\xd1\x92D\xb1T\xae\xd4\xd4\xd6\xd5\x17\
    \x1a\0!\x18\xc1`qx6AR4\xc3\xe1\xf2\xf8jA\x94dE\xa3\xd5\xe9\xdd\x86i\xd9\x8e\xc7\xeb\xf3\xa7\x830\x8a\x93L6\x17\xd3";

/// It has the markers of a JPEG file, and image data in which no 0xff occurs.
pub(crate) fn jpeg(seed: u32, len: usize) -> Vec<u8> {
    let image = Vec::from_iter(noise(seed, len).into_iter().map(|byte| byte.min(0xfe)));
    [b"\xff\xd8\xff\xe0\0\x07JFIF\0\xff\xda\0\x03\x01", &image[..], b"\xff\xd9"].concat()
}

#[test]
fn noise_is_garbled_whatever_its_first_bytes() {
    let is_garbled = |seed: &u32| {
        let content = noise(*seed, 128 + *seed as usize % 1000);
        ContentProfile::of(b"a.locked", &content, false).kind == ContentKind::Garbled
    };
    // A few formats are known by two bytes at an offset. The comparison with the former version finds those files.
    assert!((0..50_000).filter(is_garbled).count() >= 49_990);
}

#[test]
fn the_kind_follows_from_the_name_and_the_head() {
    use ContentKind::*;
    let after = |start: &[u8]| [start, &noise(1, 5000)].concat();
    let utf16 = Vec::from_iter("\u{feff}Dear Ann, the roof is fixed.".encode_utf16().flat_map(u16::to_le_bytes));
    for (name, content, kind) in [
        ("a.JPG", after(b"\xff\xd8\xff\xe1"), Known),
        ("a.jpg", b"pay us".to_vec(), Garbled),
        ("a.jpg", after(&[0; 4096]), Garbled),
        ("with-password.docx", after(b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1"), Known),
        ("a.mp3", after(b"\xff\xfb\x90"), Sound),
        ("a.mp3.bak", after(b"\xff\xfb\x90"), Sound),
        ("a.x", after(b"\xff\xfb\x90"), Garbled),
        ("a.doc", after(&[0; 40]), Garbled),
        ("a.txt.locked", b"U2FsdGVkX19k+Qz/7LmWpaB3".repeat(9), Base64),
        ("a.txt.old", b"100\n101\n".repeat(99), Text),
        ("a.js.br", after(b""), Garbled),
        ("a.Z", b"\x1f\x9d\x901\x14\xc8P0C\x01\r\x055\x14\xd8PpC\x01".to_vec(), Known),
        ("a.x", after(b"\x1f\x9d\x90"), Garbled),
        ("a.txt", vec![0; 900], Garbled),
        ("a.txt", b"\xc7\xd7\xb0\xae\xb5\xc4".repeat(40), Text),
        ("a.txt", utf16[2..].to_vec(), Known),
        ("a.txt", Vec::from_iter("Grüße vom 屋顶".chars().flat_map(|c| u32::from(c).to_be_bytes())), Known),
        ("a.txt", utf16, Known),
        ("a.txt", b"caf\xe9".to_vec(), Unclear),
        ("a.txt", Vec::new(), Unknown),
    ] {
        assert_eq!(
            ContentProfile::of(name.as_bytes(), &content, false).kind,
            kind,
            "{name}: {:?}",
            content.first_chunk::<4>()
        );
    }
}

#[test]
fn a_form_does_not_depend_on_how_the_file_is_read() {
    let content = [prose(1, 70_000), vec![0; 300_000], table(2, 200_000), noise(3, 90_000)].concat();
    let expected = ContentProfile::of(b"a", &content, false);
    for piece_len in [77, 4096, 262_144] {
        let mut reader = ProfileReader::new(b"a", &content[..HEAD_LEN], false, false);
        for (index, piece) in content.chunks(piece_len).enumerate() {
            let is_hole = piece_len == 4096 && piece.iter().all(|byte| *byte == 0);
            if !is_hole {
                reader.add((index * piece_len) as u64, piece);
            }
        }
        assert_eq!(reader.finish(content.len() as u64), expected, "{piece_len}");
    }
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&content).unwrap();
    assert_eq!(ContentProfile::of_file(b"a", &file).unwrap(), expected);
}

#[test]
fn a_catalog_takes_the_longest_profile_and_no_other_text() {
    let mut reader = ProfileReader::new(b"a", &noise(1, 500), false, false);
    let form = reader.finish(i64::MAX as u64);
    let (code, profile) = form.fields().unwrap();
    assert_eq!(ContentProfile::of_fields(Some(code), Some(profile)), Some(form.clone()));
    assert_eq!(ContentProfile::of_fields(Some(code), Some("a\"b")), None);
}

#[test]
fn a_verifier_survives_any_damage_and_any_cut() {
    let database = [b"SQLite format 3\0\x02\0\x01\x01\0", &[13; 1003][..]].concat();
    let others = [&b"\x89PNG\r\n\x1a\n\0\0\0\x02IHDR"[..], b"OggS\0\x04", b"%PDF-1.4 stream\nx\x9c%%EOF"];
    let files = [jpeg(1, 600), zip(&prose(1, 900)), gzip(&prose(1, 900)), database];
    for good in files.into_iter().chain(others.map(|start| [start, &noise(1, 300)].concat())) {
        for at in 0..good.len() {
            let mut damaged = good.clone();
            damaged[at] ^= 0xff;
            verify::verify(&damaged, true);
            assert_ne!(verify::verify(&good[..at], false), Some(ContentKind::Verified));
        }
    }
}

#[test]
fn a_jpeg_file_may_have_a_comment_after_its_image() {
    let good = jpeg(1, 600);
    let commented = [&good[..good.len() - 2], b"\xff\xfe\0\x03\0\xff\xd9"].concat();
    assert_eq!(verify::verify(&commented, true), Some(ContentKind::Verified));
}

#[test]
fn pdf_and_mp3_files_are_verified_only_without_noise() {
    let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(&prose(1, 9000)).unwrap();
    let objects = b"\nendstream\nendobj\n2 0 obj\n<< /Type /Page >>\nendobj\n".repeat(20);
    let text = encoder.finish().unwrap();
    let pdf = [&b"%PDF-1.7\nstream\n"[..], &text, &objects, b"stream\n", &jpeg(2, 3000), &objects, b"%%EOF"].concat();
    let mp3 = [b"\xff\xfb\x90\0", &noise(3, 413)[..]].concat().repeat(12);
    for good in [pdf, mp3] {
        assert_eq!(verify::verify(&good, true), Some(ContentKind::Verified));
        for at in (20..good.len() - 1500).step_by(300) {
            let damaged = [&good[..at], &noise(4, 1500), &good[at + 1500..]].concat();
            assert_ne!(verify::verify(&damaged, true), Some(ContentKind::Verified), "{at}");
        }
    }
}

#[test]
fn what_decompresses_is_sound_under_any_name_and_with_padding() {
    use ContentKind::*;
    let text = prose(1, 30_000);
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
    lz4.write_all(&text).unwrap();
    let bzip2 = read_all(bzip2::read::BzEncoder::new(&text[..], bzip2::Compression::fast()));
    for (format, good, kind) in [
        ("gzip", gzip(&text), Verified),
        ("two members of gzip", [gzip(&text), gzip(b"more")].concat(), Verified),
        ("zip", zip(&text), Verified),
        ("bzip2", bzip2, Verified),
        ("zstd", zstd::encode_all(&text[..], 3).unwrap(), Verified),
        ("lz4", lz4.finish().unwrap(), Verified),
        ("zlib", zlib(&text), Verified),
        ("brotli", BROTLI.to_vec(), Verified),
        ("deflate", deflate(&text), Known),
    ] {
        for name in ["a.txt.x", "a.txt", "a"] {
            for padding in [0, 1, 512, 70_000] {
                let padded = [good.clone(), vec![0; padding]].concat();
                assert_eq!(
                    ContentProfile::of(name.as_bytes(), &padded, true).kind,
                    kind,
                    "{format}, {name}, {padding}"
                );
            }
        }
        let mut damaged = good.clone();
        damaged[good.len() / 3..][..32].copy_from_slice(&noise(2, 32));
        assert_ne!(ContentProfile::of(b"a.txt.x", &damaged, true).kind, Verified, "{format}");
    }
}

#[test]
fn a_static_library_is_verified_if_its_compressed_code_explains_all_its_noise() {
    let header = [&b"!<arch>\n"[..], &table(1, 600)].concat();
    let code = table(2, 40_000);
    for stream in [zstd::encode_all(&code[..], 3).unwrap(), zlib(&code)] {
        let good = [&header[..], &stream, b"x\x9c is no stream", &stream, &table(3, 900)].concat();
        assert_eq!(ContentProfile::of(b"libm.a", &good, true).kind, ContentKind::Verified);
        for at in [100, header.len(), header.len() + stream.len() / 2, good.len() - 400] {
            let mut damaged = good.clone();
            damaged[at..][..256].copy_from_slice(&noise(4, 256));
            assert_eq!(ContentProfile::of(b"libm.a", &damaged, true).kind, ContentKind::Known, "{at}");
        }
    }
    assert_eq!(ContentProfile::of(b"libm.a", &header, true).kind, ContentKind::Known, "nothing in it has a check");
}

#[test]
fn data_after_the_end_of_a_format_is_no_fault() {
    let pdf = [&b"%PDF-1.7\nstream\n"[..], &zlib(&prose(1, 9000)), b"\nendstream\nstartxref\n120\n%%EOF\n"].concat();
    for good in [gzip(&prose(1, 9000)), zip(&prose(1, 9000)), jpeg(1, 9000), pdf] {
        for trailer in [vec![0; 12_000], prose(2, 12_000), noise(3, 300), noise(4, 12_000)] {
            let found = verify::verify(&[&good[..], &trailer].concat(), true);
            assert_ne!(found, Some(ContentKind::Broken), "{:?}, {:?}", &good[..4], &trailer[..4]);
        }
    }
    let linearised = [b"%PDF-1.7\nstartxref\n0\n%%EOF\n", &noise(1, 12_000)[..]].concat();
    assert_eq!(verify::verify(&linearised, true), Some(ContentKind::Broken));
}

#[test]
fn a_file_that_is_too_large_to_verify_is_known_by_its_beginning() {
    let large = zlib(&prose(1, 3_000_000));
    assert!(large.len() > unpack::PROBE_LEN);
    assert_eq!(ContentProfile::of_beginning(b"a.x", &large[..large.len() - 9], u64::MAX).kind, ContentKind::Known);
}

#[test]
fn noise_does_not_decompress() {
    for seed in 0..60_000 {
        let content = noise(seed, [24, 60, 200, 700, 5000, 70_000][seed as usize % 6]);
        for is_whole in [true, false] {
            let found = unpack::without_signature(&content, is_whole);
            assert!(matches!(found, None | Some(ContentKind::Sound)), "{seed}, {is_whole}: {found:?}");
        }
    }
}
