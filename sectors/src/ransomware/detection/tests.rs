use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::ransomware::content_profile::ContentProfile;
use crate::ransomware::content_profile::tests::{deflate, gzip, jpeg, noise, prose, table, zip, zlib};
use crate::tree::entry::{Entry, EntryKind, Extent, Meta, Stamp};

fn video(seed: u32, len: usize) -> Vec<u8> {
    [b"\0\0\0\x10ftypisom\0\0\0\0\0\0\0\0mdat", &noise(seed, len)[..]].concat()
}

fn version(name: &str, content: &[u8], has_changed: bool) -> FileVersion {
    FileVersion::of(&entry(name, content, has_changed))
}

fn entry(name: &str, content: &[u8], has_changed: bool) -> Entry {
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
    Entry {
        path: name.into(),
        meta,
        xattrs: Vec::new(),
        link: Vec::new(),
        extents: vec![extent].into(),
        unsteady: false,
        form: ContentProfile::of(name.as_bytes(), content, has_changed),
    }
}

/// The verdict on a change of a file that was not verified when it was stored, and can be read.
fn verdict_with_ending(name: &str, former: &[u8], ending: &str, now: &[u8]) -> Verdict {
    let is_renamed = !ending.is_empty();
    let now = version(&format!("{name}{ending}"), now, !is_renamed);
    let judge =
        |former: &FileVersion| if is_renamed { compare_renamed(former, &now) } else { compare(former, &now, false) };
    let stored = entry(name, former, false);
    let verdict = judge(&FileVersion::of(&stored));
    match needs_former_content(&FileVersion::of(&stored), &now, is_renamed, verdict) {
        true => judge(&FileVersion::of_content(&stored, former)),
        false => verdict,
    }
}

fn verdict(name: &str, former: &[u8], now: &[u8]) -> Verdict {
    verdict_with_ending(name, former, "", now)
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
                assert_eq!(verdict_with_ending(name, &good, ".qepi", &now), Verdict::Damaged, "{name}, {attack}");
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
    let notebook = format!("{{\"cells\": [{{\"image/png\": \"{}\"}}]}}", encoded(1, 9000));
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
fn a_failed_verifier_counts_only_if_the_former_version_passes() {
    let good = gzip(&noise(1, 50_000));
    let broken = striped(&good, 512, usize::MAX, usize::MAX);
    assert_eq!(verdict("a.gz", &good, &broken), Verdict::Damaged);
    assert_eq!(compare(&version("a.gz", &good, true), &version("a.gz", &broken, true), false), Verdict::Damaged);
    // It was not verified, and cannot be read.
    assert_eq!(compare(&version("a.gz", &good, false), &version("a.gz", &broken, true), false), Verdict::Unsure);
    let without_checksum = |seed| {
        let whole = gzip(&noise(seed, 50_000));
        [&whole[..whole.len() - 8], &[0; 8]].concat()
    };
    assert_eq!(verdict("a.gz", &without_checksum(1), &without_checksum(2)), Verdict::Unsure);
    // The former version has passed another verifier.
    let former = version("a", &jpeg(1, 50_000), true);
    assert_eq!(compare(&former, &version("a", &without_checksum(2), true), false), Verdict::Unsure);
}

#[test]
fn a_name_proves_neither_damage_nor_compression() {
    let text = prose(1, 30_000);
    let utf16 = Vec::from_iter(str::from_utf8(&text[..]).unwrap().encode_utf16().flat_map(u16::to_le_bytes));
    for ending in ["", ".locked", ".zz"] {
        for now in [zlib(&text), deflate(&text), [gzip(&text), vec![0; 700]].concat()] {
            assert_eq!(verdict_with_ending("a.txt", &text, ending, &now), Verdict::Ordinary, "{ending}");
        }
        // No decoder knows these.
        for now in [table(1, 9000), table(1, text.len() + 100), lz4_flex::block::compress(&text), utf16.clone()] {
            assert_ne!(verdict_with_ending("a.txt", &text, ending, &now), Verdict::Damaged, "{ending}, {}", now.len());
        }
        let compressed_first = [b"LOCKED\x01\0\0\0", &[0; 90][..], &noise(2, 6000)].concat();
        for now in [noise(2, 6000), compressed_first, noise(2, text.len())] {
            assert_eq!(verdict_with_ending("a.txt", &text, ending, &now), Verdict::Damaged, "{ending}, {}", now.len());
        }
    }
    let bzip3 = [b"BZ3v1\0\0\0\x01", &noise(2, 1000)[..]].concat();
    assert_eq!(verdict_with_ending("a.txt", &prose(1, 900), ".bz3", &bzip3), Verdict::Ordinary);
    assert_eq!(verdict_with_ending("a.jpg", &jpeg(1, 9000), ".br", &noise(2, 9100)), Verdict::Damaged);
    assert_eq!(verdict_with_ending("a.txt", &text, ".pdf", &prose(2, 9000)), Verdict::Ordinary);
    assert_eq!(verdict_with_ending("a.txt", &text, ".b64", STANDARD.encode(&text).as_bytes()), Verdict::Ordinary);
    let encrypted = STANDARD.encode(noise(2, text.len()));
    assert_eq!(verdict_with_ending("a.txt", &text, ".b64", encrypted.as_bytes()), Verdict::Damaged);
}
