//! The key files of `sectors/tests/golden/v2` open: whole, with one wrong bit, and from paper.
//! `sectors/tests/make/make_golden_keys.py` made them.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use zoneward_sectors::keys::keyfile::{KeyFileOpener, OwnerSecret, Words, printed};
use zoneward_sectors::keys::owner::OwnerKeys;

fn bytes(name: &str) -> Vec<u8> {
    let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden/v2");
    fs::read(dir.join(name)).unwrap_or_else(|e| panic!("{name}: {e}"))
}

fn told() -> (Value, Words, String) {
    let told: Value = serde_json::from_slice(&bytes("keys.expected.json")).unwrap();
    let words = Words::parse(told["words"].as_str().unwrap()).unwrap();
    let passphrase = told["passphrase"].as_str().unwrap().to_owned();
    (told, words, passphrase)
}

fn same(keys: &OwnerKeys, told: &Value) {
    assert_eq!(json!(keys.public().fingerprint()), told["fingerprint"]);
    assert_eq!(json!(1 + keys.previous().count()), told["keys"]);
}

#[test]
fn both_files_of_a_target_open() {
    let (told, words, passphrase) = told();
    let folder = format!("store/zones/{}", told["alias"].as_str().unwrap());
    let (one, two) = (bytes(&format!("{folder}/owner-key.json")), bytes(&format!("{folder}/owner-key.2.json")));
    assert_eq!(one, two);
    for secret in [OwnerSecret::Words(&words), OwnerSecret::Passphrase(&passphrase)] {
        same(&KeyFileOpener::new(secret).whole(&one).unwrap().keys, &told);
    }
}

#[ignore = "slow"]
#[test]
fn files_with_one_wrong_bit_open_and_those_with_two_in_the_seal_do_not() {
    let (told, words, passphrase) = told();
    for (name, opens) in told["bad"].as_object().unwrap() {
        let file = bytes(&format!("bad/{name}.json"));
        for (secret, by) in
            [(OwnerSecret::Words(&words), "words"), (OwnerSecret::Passphrase(&passphrase), "passphrase")]
        {
            let opened = KeyFileOpener::new(secret).open(&file);
            assert_eq!(opened.is_ok(), opens[by].as_bool().unwrap(), "{name} by {by}");
            opened.iter().for_each(|opened| same(&opened.keys, &told));
        }
    }
}

#[test]
fn the_printed_key_opens_scanned_and_typed() {
    let (told, words, _) = told();
    for name in ["sheet.txt", "typed.txt"] {
        same(&printed::read(&String::from_utf8(bytes(name)).unwrap(), &words).unwrap(), &told);
    }
}
