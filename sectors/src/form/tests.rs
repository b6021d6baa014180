use std::io::{Cursor, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use zip::write::SimpleFileOptions;

use super::*;
use crate::entry::{Entry, EntryKind, Extent, Meta, Stamp};

fn noise(seed: u32, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

fn prose(seed: u32, len: usize) -> Vec<u8> {
    let words = ["the ", "roof ", "garden ", "tax ", "letter.\n", "屋顶 ", "Grüße ", "17.50 "];
    noise(seed, len / 6).iter().flat_map(|byte| words[usize::from(byte % 8)].bytes()).collect()
}

/// Records of numbers, as in a program or a font.
fn table(seed: u32, len: usize) -> Vec<u8> {
    let records = noise(seed, len / 8).into_iter().flat_map(|byte| [byte % 32, 0, 0, 0, byte / 64, 1, 0, 0]);
    b"TBL1".iter().copied().chain(records).collect()
}

fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

fn zip(content: &[u8]) -> Vec<u8> {
    let mut archive = ::zip::ZipWriter::new(Cursor::new(Vec::new()));
    archive.start_file("word/document.xml", SimpleFileOptions::default()).unwrap();
    archive.write_all(content).unwrap();
    archive.finish().unwrap().into_inner()
}

/// It has the markers of a JPEG file, and image data in which no 0xff occurs.
fn jpeg(seed: u32, len: usize) -> Vec<u8> {
    let image = Vec::from_iter(noise(seed, len).into_iter().map(|byte| byte.min(0xfe)));
    [b"\xff\xd8\xff\xe0\0\x07JFIF\0\xff\xda\0\x03\x01", &image[..], b"\xff\xd9"].concat()
}

fn video(seed: u32, len: usize) -> Vec<u8> {
    [b"\0\0\0\x10ftypisom\0\0\0\0\0\0\0\0mdat", &noise(seed, len)[..]].concat()
}

fn version(name: &str, content: &[u8], has_changed: bool) -> FileVersion {
    let time = Stamp::default();
    let size = content.len() as u64;
    let meta = Meta {
        kind: EntryKind::File,
        mode: 0,
        uid: 0,
        gid: 0,
        mtime: time,
        ctime: time,
        ino: 1,
        nlink: 1,
        size,
        rdev: (0, 0),
    };
    let extent = Extent::Data { sector: 0, offset: 0, len: size, fingerprint: *blake3::hash(content).as_bytes() };
    FileVersion::of(&Entry {
        path: name.into(),
        meta,
        xattrs: Vec::new(),
        link: Vec::new(),
        extents: vec![extent].into(),
        unsteady: false,
        form: ContentForm::of(name.as_bytes(), content, has_changed),
    })
}

fn verdict(name: &str, former: &[u8], now: &[u8]) -> Verdict {
    compare(&version(name, former, false), &version(name, now, true), false)
}

fn striped(content: &[u8], first: usize, len: usize, period: usize) -> Vec<u8> {
    let cipher = noise(99, content.len());
    let is_hit = |at: usize| at >= first && (at - first) % period < len;
    (0..content.len()).map(|at| if is_hit(at) { cipher[at] } else { content[at] }).collect()
}

#[test]
fn partial_encryption_is_damage_in_each_kind_of_file() {
    const ALL: usize = usize::MAX;
    let files = [
        ("letter.txt", prose(1, 30_000)),
        ("mailbox", prose(2, 900_000)),
        ("font.tbl", table(3, 70_000)),
        ("photo.jpg", jpeg(4, 200_000)),
        ("letter.docx", zip(&prose(5, 200_000))),
        ("log.gz", gzip(&prose(6, 200_000))),
    ];
    let stripes = [(5, ALL, ALL), (512, ALL, ALL), (0, 153_600, ALL), (512, 64, 192), (4096, 4096, 16_384)];
    for (name, good) in files {
        let in_base64 = STANDARD.encode(noise(7, good.len())).into_bytes();
        let attacks = stripes.map(|(first, len, period)| striped(&good, first, len, period));
        for (attack, encrypted) in attacks.iter().chain([&in_base64]).enumerate() {
            for trailer_len in [0, 334] {
                let now = [&encrypted[..], &noise(8, trailer_len)].concat();
                assert_eq!(verdict(name, &good, &now), Verdict::Damaged, "{name}, {attack}, {trailer_len}");
                let renamed = version(&format!("{name}.qepi"), &now, false);
                assert_eq!(compare(&version(name, &good, false), &renamed, true), Verdict::Damaged, "{name}, {attack}");
            }
        }
    }
}

#[test]
fn a_video_is_damaged_if_only_parts_of_its_noise_were_replaced() {
    let good = video(1, 3_000_000);
    assert_eq!(verdict("a.mp4", &good, &striped(&good, 4096, 4096, 8192)), Verdict::Damaged);
    // A new video of the same length would look the same.
    let replaced = striped(&good, 512, usize::MAX, usize::MAX);
    assert_eq!(verdict("a.mp4", &good, &replaced), Verdict::Unsure);
    assert_eq!(compare(&version("a.mp4", &good, false), &version("a.mp4.x", &replaced, false), true), Verdict::Damaged);
    // An encrypted volume changes in just this way.
    let volume = [b"LUKS\xba\xbe\0\x02", &[0; 4088][..], &noise(2, 3_000_000)].concat();
    assert_ne!(verdict("a.img", &volume, &striped(&volume, 4096, 4096, 8192)), Verdict::Damaged);
}

#[test]
fn an_attack_after_an_edit_is_not_taken_for_ordinary() {
    let files = [("a.txt", prose as fn(u32, usize) -> Vec<u8>), ("a.tbl", table), ("a.jpg", jpeg)];
    for (name, make) in files {
        for len in [20_000, 90_000] {
            let encrypted = striped(&make(2, len), 512, usize::MAX, usize::MAX);
            assert_ne!(verdict(name, &make(1, 40_000), &encrypted), Verdict::Ordinary, "{name}, {len}");
        }
    }
}

#[test]
fn stripes_that_no_sample_hits_and_base64_behind_a_header_are_not_taken_for_ordinary() {
    let good = video(1, 3_000_000);
    assert_eq!(verdict("a.mp4", &good, &striped(&good, 2_999_000, 200, usize::MAX)), Verdict::Unsure);
    let encoded = [&good[..64], STANDARD.encode(noise(2, good.len() - 64)).as_bytes()].concat();
    assert_eq!(verdict("a.mp4", &good, &encoded), Verdict::Damaged);
}

#[test]
fn filling_padding_and_brightening_a_picture_are_no_damage() {
    let song = |cover: &[u8]| {
        [b"fLaC\0\0\0\x22", &[7; 300][..], cover, &vec![0; 8192 - cover.len()], &noise(1, 90_000)].concat()
    };
    assert_ne!(verdict("a.flac", &song(b""), &song(&jpeg(2, 5000))), Verdict::Damaged);
    let picture =
        |shades: u8| [&b"II*\0"[..], &Vec::from_iter(noise(3, 90_000).iter().map(|byte| byte % shades))].concat();
    assert_ne!(verdict("a.tif", &picture(12), &picture(100)), Verdict::Damaged);
    let key = STANDARD.encode(noise(4, 48));
    assert_ne!(verdict("token.txt", b"put your API token here, see the README", key.as_bytes()), Verdict::Damaged);
}

#[test]
fn ordinary_work_is_no_damage() {
    let encoded = |seed, len| STANDARD.encode(noise(seed, len));
    let pem = |seed, len| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", encoded(seed, len));
    let age = |seed| {
        [format!("age-encryption.org/v1\n-> X25519 {}\n", encoded(seed, 90)).as_bytes(), &noise(seed, 900)].concat()
    };
    let gpg = |seed| [b"\x8c\x0d\x04\x09\x03\x02", &noise(seed, 9)[..], b"\xd2", &noise(seed, 900)].concat();
    let keepass = |seed| [b"\x03\xd9\xa2\x9a\x67\xfb\x4b\xb5", &noise(seed, 3000)[..]].concat();
    let locked = |len: usize| [b"\0GITCRYPT\0", &noise(1, len + 12)[..]].concat();
    let notebook = format!("{{\"cells\": [{{\"image/png\": \"{}\"}}]}}", encoded(1, 4500));
    let mut transport_stream = noise(3, 9400);
    for packet in transport_stream.chunks_mut(188) {
        packet[0] = 0x47;
    }
    let changes: [(&str, Vec<u8>, Vec<u8>); 15] = [
        ("example.org.crt", pem(1, 3000).into(), pem(2, 4000).into()),
        ("1.2-plots.ipynb", prose(1, 4500), notebook.into()),
        ("key.b64", encoded(1, 600).into(), encoded(2, 800).into()),
        ("notes.txt.age", age(1), age(2)),
        ("password.gpg", gpg(1), gpg(2)),
        ("vault.kdbx", keepass(1), keepass(2)),
        ("secret.yaml", prose(1, 900), locked(900)),
        ("secret.key", locked(900), noise(1, 900)),
        ("photo.jpg", jpeg(1, 9000), b"/annex/objects/SHA256E-s9018--1f3a.jpg\n".into()),
        ("film.mp4", video(1, 9000), transport_stream),
        ("photo.jpg", jpeg(1, 9000), jpeg(2, 9100)),
        ("letter.docx", zip(&prose(1, 9000)), zip(&prose(2, 9600))),
        ("log.gz", gzip(&prose(1, 9000)), gzip(&prose(2, 9600))),
        ("font.tbl", table(1, 9000), table(2, 9000)),
        ("notes.txt", prose(1, 900), [prose(1, 900), vec![0; 200]].concat()),
    ];
    for (name, former, now) in changes {
        assert_eq!(verdict(name, &former, &now), Verdict::Ordinary, "{name}");
    }
}

#[test]
fn noise_is_garbled_whatever_its_first_bytes() {
    let is_garbled = |seed: &u32| {
        let content = noise(*seed, 128 + *seed as usize % 1000);
        ContentForm::of(b"a.locked", &content, false).kind == ContentKind::Garbled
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
        ("a.js.br", after(b""), Sound),
        ("a.txt", vec![0; 900], Garbled),
        ("a.txt", b"\xc7\xd7\xb0\xae\xb5\xc4".repeat(40), Text),
        ("a.txt", utf16, Known),
        ("a.txt", b"caf\xe9".to_vec(), Unclear),
        ("a.txt", Vec::new(), Unknown),
    ] {
        assert_eq!(
            ContentForm::of(name.as_bytes(), &content, false).kind,
            kind,
            "{name}: {:?}",
            content.first_chunk::<4>()
        );
    }
}

#[test]
fn a_form_does_not_depend_on_how_the_file_is_read() {
    let content = [prose(1, 70_000), vec![0; 300_000], table(2, 200_000), noise(3, 90_000)].concat();
    let expected = ContentForm::of(b"a", &content, false);
    for piece_len in [77, 4096, 262_144] {
        let mut reader = FormReader::new(b"a", &content[..HEAD_LEN], false, false);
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
    assert_eq!(ContentForm::of_file(b"a", &file).unwrap(), expected);
}

#[test]
fn a_catalog_takes_the_longest_profile_and_no_other_text() {
    let mut reader = FormReader::new(b"a", &noise(1, 500), false, false);
    let form = reader.finish(i64::MAX as u64);
    let (code, profile) = form.fields().unwrap();
    assert_eq!(ContentForm::of_fields(Some(code), Some(profile)), Some(form.clone()));
    assert_eq!(ContentForm::of_fields(Some(code), Some("a\"b")), None);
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
