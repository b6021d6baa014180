//! A zone hashes each byte once, and reads copies when it needs their stored ids.

use std::fs;
use std::path::Path;

use serde_json::Value;
use zoneward_consensus::store::Store;
use zoneward_model::records::{Copy, CopyState, State};

use crate::support::{Bench, copy_all, daemon, exits, file_of_copy, flip, noise, text, until};

const FILM_LEN: usize = 17 << 20;

/// A zone with the targets `one` and `two`, and a film to back up.
fn zone() -> Bench {
    let b = Bench::new();
    b.write("src/film", noise(1, FILM_LEN));
    b.expect(0, &["init", "--target", "one", "--target", "two", "--sector-min", "32MiB"]);
    b.expect(0, &["source", "add", "src", "--copies", "2"]);
    b
}

fn state(b: &Bench) -> State {
    Store::open(&b.path("zone/zone.redb")).unwrap().state().clone()
}

/// The stored copies that hold files.
fn copies(b: &Bench) -> Vec<Copy> {
    let state = state(b);
    let data = |c: &&Copy| c.is_stored() && !state.sectors[&c.sector].system;
    state.copies.values().filter(data).cloned().collect()
}

/// The copy of the only data sector on target `two`.
fn second(b: &Bench) -> Copy {
    let two = state(b).targets.into_values().find(|t| t.url.ends_with("two")).unwrap().id;
    copies(b).into_iter().find(|c| c.target == two).unwrap()
}

/// Whether a copy's sector has the raw id that plain leaves give.
fn has_plain_leaves(b: &Bench, copy: &Copy) -> bool {
    let raw = b.run(&["sector", "cat", &copy.sector.to_string()]).stdout;
    assert!(raw.len() > FILM_LEN);
    let leaves: Vec<_> = raw.chunks(1 << 20).map(|segment| *blake3::hash(segment).as_bytes()).collect();
    state(b).sectors[&copy.sector].raw_id == Some(zoneward_sectors::format::encryption::raw_id(&leaves))
}

/// Loses the state directory, and recovers the zone from one target.
fn recover(b: &Bench, target: &str) {
    let words = b.words();
    fs::rename(b.path("zone"), b.path("burnt")).unwrap();
    let mut recover = b.command(&["recover", "--target", target, "--to", "out", "--verify"]);
    exits(0, recover.env("ZONEWARD_PASSPHRASE", words));
}

#[test]
#[ignore = "slow"]
fn a_zone_spares_hashes_and_still_heals() {
    let b = zone();
    b.expect(0, &["backup"]);
    let victim = second(&b);
    assert!(!has_plain_leaves(&b, &victim));
    assert!(copies(&b).len() == 2 && copies(&b).iter().all(|c| c.stored_id.is_none()));
    b.expect(0, &["check", "--read-data"]);
    flip(&file_of_copy(&b.path("two"), &victim.id.to_string()));
    b.expect(5, &["check", "--read-data"]);
    b.expect(0, &["backup"]);
    assert_ne!(second(&b).id, victim.id);
    if b.rescue("one", "rescued") {
        assert!(fs::read(b.restored("rescued").join("film")).unwrap() == noise(1, FILM_LEN));
    }
    recover(&b, "two");
}

#[test]
fn a_write_only_source_has_its_stored_ids_at_once() {
    let b = zone();
    b.expect(0, &["source", "set", "src", "--write-only"]);
    b.expect(0, &["backup"]);
    assert!(copies(&b).iter().all(|c| c.is_keyless() && c.stored_id.is_some()));
    b.expect(0, &["check", "--read-data"]);
    b.expect(0, &["check", "--read-data", "--with-owner-key"]);
}

/// A zone whose source has become write-only after its backup.
fn turned_write_only() -> Bench {
    let b = zone();
    b.expect(0, &["backup"]);
    b.expect(0, &["source", "set", "src", "--write-only"]);
    b
}

#[test]
#[ignore = "slow"]
fn forgetting_keys_reads_each_copy_and_waits_for_a_disk_that_is_away() {
    let b = turned_write_only();
    fs::rename(b.path("two"), b.path("drawer")).unwrap();
    b.says_all(0, &["source", "forget-keys", "src"], &["target target-2 could not be read", "command again"]);
    assert!(copies(&b).iter().all(|c| !c.is_keyless()));
    fs::rename(b.path("drawer"), b.path("two")).unwrap();
    assert!(text(&b.run(&["status"])).contains("source forget-keys has read their copies"));
    b.says(0, &["source", "forget-keys", "src"], "deleted the source's keys");
    assert!(copies(&b).iter().all(Copy::is_keyless));
    // The ids alone verify the copies, and a lost one is relayed.
    fs::remove_dir_all(b.path("zone/pieces")).unwrap();
    b.expect(0, &["check", "--read-data"]);
    fs::remove_file(file_of_copy(&b.path("two"), &second(&b).id.to_string())).unwrap();
    b.expect(5, &["check"]);
    b.expect(0, &["backup"]);
    assert!(second(&b).relayed.is_some());
    b.restores("out", &["--with-owner-key"]);
}

#[test]
fn a_damaged_copy_gets_no_id_and_is_replaced_before_the_keys_go() {
    let b = turned_write_only();
    let victim = second(&b);
    flip(&file_of_copy(&b.path("two"), &victim.id.to_string()));
    b.says_all(
        0,
        &["source", "forget-keys", "src"],
        &["on target target-2 is damaged", "until their copies are stored"],
    );
    let marked = state(&b).copies[&victim.id].clone();
    assert_eq!((marked.state, marked.stored_id), (CopyState::Damaged, None));
    b.expect(0, &["backup"]);
    assert!(copies(&b).len() == 2 && copies(&b).iter().all(Copy::is_keyless));
    b.expect(0, &["check", "--read-data"]);
}

#[test]
#[ignore = "slow"]
fn a_copy_that_was_lost_when_the_keys_went_does_not_count_again() {
    let b = turned_write_only();
    let lost = second(&b);
    let file = file_of_copy(&b.path("two"), &lost.id.to_string());
    fs::rename(&file, b.path("aside")).unwrap();
    b.expect(5, &["check"]);
    b.expect(0, &["target", "add", "three", "--name", "three"]);
    b.expect(0, &["target", "pause", "target-2"]);
    b.run(&["backup"]);
    b.says(0, &["source", "forget-keys", "src"], "deleted the source's keys");
    fs::rename(b.path("aside"), &file).unwrap();
    b.expect(0, &["target", "resume", "target-2"]);
    b.expect(0, &["check", "--read-data", "--with-owner-key"]);
    b.expect(0, &["check", "--read-data"]);
    assert_eq!(state(&b).copies[&lost.id].state, CopyState::Lost);
}

#[test]
#[ignore = "slow"]
fn a_recovery_before_all_copies_were_read_gives_their_keys_back() {
    let b = turned_write_only();
    fs::rename(b.path("two"), b.path("drawer")).unwrap();
    b.expect(0, &["source", "forget-keys", "src"]);
    b.write("src/letter", "new");
    b.expect(3, &["backup"]);
    recover(&b, "one");
    b.expect(0, &["recover", "--finish"]);
    fs::rename(b.path("drawer"), b.path("two")).unwrap();
    assert!(!copies(&b).iter().any(Copy::is_unverifiable));
    b.expect(0, &["backup"]);
    b.says(0, &["source", "forget-keys", "src"], "deleted the source's keys");
    b.expect(0, &["check", "--read-data"]);
}

#[ignore = "slow"]
#[test]
fn a_daemon_reads_the_copies_at_once() {
    let b = turned_write_only();
    let up = daemon(&b);
    b.expect(0, &["source", "forget-keys", "src"]);
    let film = b.arg("src/film");
    until("the keys are forgotten", || text(&b.run(&["cat", "latest", &film])).contains("ZW-1691").then_some(()));
    drop(up);
    b.expect(0, &["check", "--read-data"]);
}

#[test]
fn the_golden_zone_with_shared_leaves_is_recovered_and_checked() {
    recover_golden("v2/shared");
}

/// Recovers and checks a golden zone of one file. Returns what its folder says of it.
pub fn recover_golden(name: &str) -> (Bench, Value) {
    let (b, golden) = (Bench::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join("../sectors/tests/golden").join(name));
    let told: Value = serde_json::from_slice(&fs::read(golden.join("expected.json")).unwrap()).unwrap();
    let text_of = |key: &str| told[key].as_str().unwrap();
    copy_all(&golden.join("store"), &b.path("store"));
    let mut recover = b.command(&["recover", "--target", "store", "--to", "out"]);
    exits(0, recover.env("ZONEWARD_PASSPHRASE", text_of("words")));
    let content = fs::read(b.arg("out") + text_of("path")).unwrap();
    assert_eq!(zoneward_sectors::crypto::sha256(&[&content]).to_string(), text_of("sha256"));
    b.expect(0, &["recover", "--finish"]);
    b.expect(0, &["check", "--read-data"]);
    (b, told)
}
