//! Tests of key files with wrong bits.

use super::*;
use crate::keys::owner::tests::test_keys;

const PASS: &str = "a passphrase";

fn sealed(words: &Words, passphrase: Option<&str>) -> Vec<u8> {
    OwnerKeyFile::seal_with_cost(&test_keys(), words, passphrase, KdfCost::FLOOR).unwrap().to_bytes()
}

fn flipped(bytes: &[u8], at: usize, bit: usize) -> Vec<u8> {
    let mut out = bytes.to_vec();
    out[at] ^= 1 << bit;
    out
}

/// One place in each value, each name and the marks around them, and some anywhere: all would take hours.
fn places(bytes: &[u8], seed: u64) -> Vec<(usize, usize)> {
    let text = std::str::from_utf8(bytes).unwrap();
    let mut next = seed;
    let mut random = |below: usize| {
        next = next.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (next >> 33) as usize % below
    };
    let mut all: Vec<usize> = vec![0, bytes.len() - 1];
    let quotes: Vec<usize> = text.match_indices('"').map(|(at, _)| at).collect();
    all.extend(quotes.iter().flat_map(|at| [*at, *at + 1]).filter(|_| random(4) == 0));
    all.extend((0..8).map(|_| random(bytes.len())));
    all.into_iter().map(|at| (at, random(8))).collect()
}

fn seed() -> u64 {
    let given = std::env::var("ZONEWARD_TEST_SEED").ok().and_then(|s| s.parse().ok());
    let seed = given.unwrap_or_else(|| u64::from_le_bytes(Secret32::random().0[..8].try_into().unwrap()));
    eprintln!("ZONEWARD_TEST_SEED={seed}");
    seed
}

#[test]
#[ignore = "slow"]
fn a_file_with_one_wrong_bit_opens_with_the_words_wherever_the_bit_is() {
    let words = Words::generate();
    let good = sealed(&words, None);
    for (at, bit) in places(&good, seed()) {
        let opened = KeyFileOpener::new(OwnerSecret::Words(&words)).open(&flipped(&good, at, bit));
        let opened = opened.unwrap_or_else(|e| panic!("byte {at}, bit {bit}: {e}"));
        // In hex, a letter reads the same when this bit makes it a capital one.
        let whole = OwnerKeyFile::from_bytes(&flipped(&good, at, bit)).is_ok_and(|f| f.to_bytes() == good);
        assert!(opened.mended != whole && opened.keys.public() == test_keys().public(), "byte {at}, bit {bit}");
        assert_eq!(opened.file.to_bytes(), good, "byte {at}, bit {bit}");
    }
}

#[ignore = "slow"]
#[test]
fn a_file_with_one_wrong_bit_opens_with_the_passphrase_but_for_its_salt_and_cost() {
    let words = Words::generate();
    let good = sealed(&words, Some(PASS));
    let text = std::str::from_utf8(&good).unwrap();
    let costs = text.find("\"m_kib\"").unwrap()..text.rfind("\"nonce\"").unwrap();
    for (at, bit) in places(&good, seed()).into_iter().filter(|(at, _)| !costs.contains(at)) {
        let opened = KeyFileOpener::new(OwnerSecret::Passphrase(PASS)).open(&flipped(&good, at, bit));
        let opened = opened.unwrap_or_else(|e| panic!("byte {at}, bit {bit}: {e}"));
        assert_eq!(opened.keys.public(), test_keys().public());
        assert!(opened.words_in_doubt || !opened.mended || opened.file.to_bytes() == good, "byte {at}, bit {bit}");
    }
}

#[test]
fn a_seal_that_the_words_cannot_verify_is_left_out() {
    let words = Words::generate();
    let good = sealed(&words, Some(PASS));
    let at = std::str::from_utf8(&good).unwrap().rfind("\"sealed\"").unwrap() + 30;
    let mut bad = good.clone();
    bad[at] = b'A' ^ 0x80;
    let opened = KeyFileOpener::new(OwnerSecret::Words(&words)).open(&bad).unwrap();
    assert!(opened.mended && !opened.file.has_passphrase());
    // The other way round the words' seal has to stay, and it is said.
    let at = std::str::from_utf8(&good).unwrap().find("\"sealed\"").unwrap() + 30;
    let mut bad = good;
    bad[at] = b'A' ^ 0x80;
    assert!(KeyFileOpener::new(OwnerSecret::Passphrase(PASS)).open(&bad).unwrap().words_in_doubt);
}

#[test]
#[ignore = "slow"]
fn two_wrong_bits_in_the_seal_and_wrong_words_open_nothing() {
    let words = Words::generate();
    let good = sealed(&words, None);
    let at = std::str::from_utf8(&good).unwrap().find("\"sealed\"").unwrap() + 12;
    let bad = flipped(&flipped(&good, at, 0), at + 40, 1);
    let e = KeyFileOpener::new(OwnerSecret::Words(&words)).open(&bad).unwrap_err();
    assert!(matches!(e, KeyFileError::WrongWords(_) | KeyFileError::Json { .. }), "{e}");
    let e = KeyFileOpener::new(OwnerSecret::Words(&Words::generate())).open(&good).unwrap_err();
    assert!(matches!(e, KeyFileError::WrongWords(_)), "{e}");
}

#[test]
fn hostile_files_cost_a_bounded_effort_together() {
    let words = Words::generate();
    let good = sealed(&words, None);
    let mut opener = KeyFileOpener::new(OwnerSecret::Words(&words));
    opener.effort = 8 * (good.len() as u64).pow(2) + 1;
    let nothing = vec![b'['; good.len()];
    assert!(opener.repair(&nothing).is_none());
    assert!(opener.repair(&flipped(&good, 3, 0)).is_none(), "the effort is used up");
    assert!(opener.whole(&good).is_ok(), "what is whole is opened all the same");
    assert!(KeyFileOpener::new(OwnerSecret::Words(&words)).repair(&vec![b'x'; FILE_LEN_MAX + 1]).is_none());
}

#[test]
fn a_passphrase_is_derived_once_for_copies_of_a_file() {
    let good = sealed(&Words::generate(), Some(PASS));
    let mut opener = KeyFileOpener::new(OwnerSecret::Passphrase(PASS));
    opener.whole(&good).unwrap();
    opener.whole(&good).unwrap();
    assert_eq!(opener.derived.len(), 1);
    let at = std::str::from_utf8(&good).unwrap().rfind("\"sealed\"").unwrap() + 30;
    assert!(opener.open(&flipped(&good, at, 0)).is_ok());
    // The flipped character is random, and decides whether the other spelling is tried.
    assert!(opener.derived.len() <= opener.forms.len() && opener.guessed == 0, "at most once for each spelling");
}
