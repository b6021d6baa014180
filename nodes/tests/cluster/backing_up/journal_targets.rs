//! Journals on targets: the golden one, and one on the disk of another device.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use zoneward::daemon::client::DaemonClient;
use zoneward_sectors::crypto::sha256;
use zoneward_zone::Zone;

use crate::storage::borrowed_targets::with_one_disk;
use crate::support::{Bench, copy_all, files_below, noise, text, until, write_file};

#[test]
fn the_golden_zone_gives_its_moments_from_a_fold_and_from_a_journal() {
    let (b, golden) = (Bench::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join("../sectors/tests/golden/v3/journal"));
    let told: Value = serde_json::from_slice(&fs::read(golden.join("expected.json")).unwrap()).unwrap();
    let (text_of, moments) = (|key: &str| told[key].as_str().unwrap(), told["moments"].as_array().unwrap());
    let files = |to: &str| -> Value {
        let top = b.arg(to) + text_of("path");
        let name = |file: &Path| file.strip_prefix(&top).unwrap().display().to_string();
        files_below(top.as_ref()).iter().map(|f| (name(f), sha256(&[&fs::read(f).unwrap()]).to_string())).collect()
    };
    copy_all(&golden.join("store"), &b.path("store"));
    b.write("words", text_of("words"));
    b.expect(0, &["--passphrase-file", "words", "recover", "--target", "store", "--to", "out"]);
    assert_eq!(files("out"), moments.last().unwrap()["files"]);
    let adopted = Zone::read_only(&b.path("zone")).unwrap().shared_state();
    let writers: Vec<_> = adopted.waiting_journals().map(|journal| journal.node).collect();
    assert!(writers.len() == 1 && adopted.has_ended_journals(writers[0]), "the journal of level 3 is adopted");
    for (n, moment) in moments.iter().enumerate() {
        let to = format!("out{n}");
        b.expect(0, &["restore", "latest", "--at", moment["at"].as_str().unwrap(), "--to", &to]);
        assert_eq!(files(&to), moment["files"], "{n}");
    }
    assert!(!b.run(&["restore", "latest", "--at", text_of("gap"), "--to", "gap"]).status.success());
}

#[test]
fn files_that_are_no_journals_cost_only_their_headers() {
    let b = Bench::new();
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../sectors/tests/golden/v3/journal");
    let told: Value = serde_json::from_slice(&fs::read(golden.join("expected.json")).unwrap()).unwrap();
    copy_all(&golden.join("store"), &b.path("store"));
    b.write("words", told["words"].as_str().unwrap());
    b.expect(0, &["--passphrase-file", "words", "recover", "--target", "store", "--state-only"]);
    let journal =
        files_below(&b.path("store")).into_iter().find(|file| file.extension() == Some("zwj".as_ref())).unwrap();
    let add_junk = |numbers: std::ops::Range<u32>| {
        for n in numbers {
            fs::File::create(journal.with_file_name(format!("{n:032x}.zwj"))).unwrap().set_len(1 << 20).unwrap();
        }
    };
    let newest = told["moments"].as_array().unwrap().last().unwrap()["files"].as_object().unwrap();
    let (name, sum) = newest.iter().next().unwrap();
    let cat = || {
        let plain = b.command(&["cat", "latest", &format!("{}/{name}", told["path"].as_str().unwrap())]);
        let mut capped = Command::new("prlimit");
        capped.args(["--fsize=8000000", "--data=1000000000"]).arg(plain.get_program()).args(plain.get_args());
        capped.envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?)))).output().unwrap()
    };
    add_junk(0..150);
    let read = cat();
    assert!(read.status.code() == Some(5) && sha256(&[&read.stdout]).to_string() == *sum, "{}", text(&read));
    add_junk(150..5000);
    let read = cat();
    assert!(text(&read).contains("has 5001 journals, and only 1000 are read"), "{}", text(&read));
}

#[test]
fn a_lender_deletes_a_journal_only_after_a_backup_has_taken_its_moments() {
    let zone = with_one_disk(&["laptop"]);
    let dir = zone.path("letters");
    write_file(&dir.join("a"), "first");
    zone.ok(1, &["source", "add", dir.to_str().unwrap(), "--copies", "1", "--continuous"]);
    zone.ok(1, &["backup"]);
    let (home, authority) = DaemonClient::connect(&zone.home(1)).unwrap().authority().unwrap();
    let opened = Zone::with_authority(home, authority).unwrap();
    let usb = opened.state().targets.values().find(|t| t.name == "usb").unwrap();
    let disk = opened.target(usb.id).unwrap();
    let journals = || disk.journals().lengths(usb.alias).ok();
    until("a journal", || journals()?.pop());
    fs::write(zone.path("new"), noise(1, 1_500_000)).unwrap();
    fs::rename(zone.path("new"), dir.join("a")).unwrap();
    let (id, _) = until("the record", || journals()?.into_iter().find(|(_, len)| *len > 1_500_000));
    until("a refusal", || disk.journals().delete(usb.alias, id).unwrap_err().to_string().find("not in any checkpoint"));
    // The journal may get one more moment while a backup is made.
    until("the journal is deleted", || {
        zone.ok(1, &["backup"]);
        let is_gone = || journals().is_some_and(|all| all.iter().all(|(other, _)| *other != id));
        (disk.journals().delete(usb.alias, id).is_ok() || is_gone()).then_some(())
    });
}
