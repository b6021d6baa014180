//! A zone that is lost comes back: from one target and the 24 words, on what counts as a new machine.

mod older_copies;
mod ruined;

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use zoneward_sectors::format::encryption::{RecordKeys, SectorLayout};
use zoneward_sectors::format::header::Header;
use zoneward_sectors::keys::keyfile::{OwnerKeyFile, Words};
use zoneward_sectors::keys::owner::OwnerKeys;

use crate::support::{
    Bench, PASSPHRASE, Terminal, copy_all, daemon, exits, file_of_copy, pointer, sector_files, text, tree, until,
};

/// A lost zone's owner: a workplace, and the words.
struct Owner {
    b: Bench,
    words: String,
}

impl Owner {
    /// A zone with two targets and one checkpoint of two sources.
    fn new() -> Self {
        let b = Bench::new();
        fs::create_dir(b.path("photos")).unwrap();
        b.write("src/a", b"first");
        b.write("src/empty", b"");
        fs::write(b.path("photos/p"), vec![7u8; 300_000]).unwrap();
        b.expect(0, &["init", "--target", "one", "--target", "two", "--sector-min", "1MiB"]);
        b.expect(0, &["backup", "src", "photos", "--copies", "2"]);
        let words = b.words();
        Self { b, words }
    }

    /// The state directory burns.
    fn lose(&self) {
        fs::remove_dir_all(self.b.path("zone")).unwrap();
    }

    fn run_with(&self, secret: &str, args: &[&str]) -> (i32, String) {
        let o = self.b.command(args).env("ZONEWARD_PASSPHRASE", secret).output().unwrap();
        let all = text(&o);
        assert!(!all.contains(&self.words), "the words are in the output of {args:?}");
        (o.status.code().unwrap(), all)
    }

    fn recover(&self, code: i32, more: &[&str]) -> String {
        let (got, all) = self.run_with(&self.words, &[&["recover"], more].concat());
        assert_eq!(got, code, "{more:?}: {all}");
        all
    }

    fn checkpoints(&self) -> usize {
        let o = self.b.run(&["--json", "checkpoints"]);
        let all: Value = serde_json::from_slice(&o.stdout).unwrap();
        all["checkpoints"].as_array().unwrap().len()
    }

    fn below(&self, to: &str, name: &str) -> PathBuf {
        self.b.path(to).join(self.b.path(name).strip_prefix("/").unwrap())
    }

    fn away(&self, target: &str) {
        fs::rename(self.b.path(target), self.b.path(&format!("{target}-away"))).unwrap();
    }

    fn back(&self, target: &str) {
        fs::rename(self.b.path(&format!("{target}-away")), self.b.path(target)).unwrap();
    }
}

#[test]
fn settings_and_targets_from_after_the_last_backup_come_back_and_a_burnt_target_stays_on_the_list() {
    let owner = Owner::new();
    owner.b.expect(0, &["schedule", "set", "weekly", "--cron", "0 3 * * 0"]);
    owner.b.expect(0, &["target", "add", "three", "--name", "three"]);
    owner.b.expect(0, &["source", "set", "src", "--before", "true ran"]);
    assert!(!owner.b.expect(0, &["status"]).contains("not stored on any target yet"));
    owner.lose();
    owner.away("three");

    let said = owner.recover(0, &["--target", "two", "--in-place"]);
    assert!(said.contains("target remove three") && !said.contains("working normally again"), "{said}");
    owner.b.says(0, &["schedule", "ls"], "weekly");
    owner.b.says(2, &["recover", "--rest", "three"], "zoneward target remove three --lose-copies");
    owner.b.says(2, &["recover", "--give-up", "four"], "ZW-1610");
    let source = owner.b.arg("src");
    owner.b.says(4, &["backup", &source], "source allow");
    owner.b.says(0, &["recover", "--rest", &source], "--before true ran");
    owner.b.says(3, &["backup", &source], "done in");
    assert_eq!(owner.b.status()["not_back"], serde_json::json!(["not-back/three#target"]));
    owner.b.says(0, &["recover", "--give-up", "three"], "nothing is left");
}

#[test]
fn settings_that_no_target_could_take_are_named_until_the_next_backup() {
    let owner = Owner::new();
    ["one", "two"].iter().for_each(|target| owner.away(target));
    owner.b.expect(0, &["schedule", "set", "weekly", "--cron", "0 3 * * 0"]);
    ["one", "two"].iter().for_each(|target| owner.back(target));
    owner.b.says(0, &["status"], "settings are not stored on any target yet");
    owner.b.expect(0, &["backup"]);
    assert!(!owner.b.expect(0, &["status"]).contains("not stored on any target yet"));
}

#[test]
fn a_setting_of_the_console_is_named_before_a_daemon_has_noted_it() {
    let owner = Owner::new();
    owner.b.write("zone/secrets/console.json", br#"{"all":[],"password":"a hash"}"#);
    owner.b.says(0, &["status"], "settings are not stored on any target yet");
    owner.b.expect(0, &["backup"]);
    assert!(!owner.b.expect(0, &["status"]).contains("not stored on any target yet"));
}

#[ignore = "slow"]
#[test]
fn a_passphrase_is_asked_for_only_where_one_opens_the_keys() {
    let (o, open) = (Owner::new(), Bench::new());
    open.expect(0, &["init", "--target", "one", "--passphrase-on-targets"]);
    let unanswered = |b: &Bench, args: &[&str]| {
        let mut command = b.command(&[&["--home", "new"], args].concat());
        command.env_remove("ZONEWARD_PASSPHRASE");
        command
    };
    let asks = |b: &Bench, args: &[&str], prompt: &str| {
        assert_eq!(Terminal::start(unanswered(b, args)).between(prompt, ":"), "");
    };
    let (words_only, either) = ("24 words of the recovery kit", "24 recovery words, or passphrase");
    let recover = ["recover", "--target", "one", "--state-only"];
    asks(&o.b, &recover, words_only);
    asks(&o.b, &[&recover[..], &["--key", "zone/owner-key.json"]].concat(), either);
    asks(&open, &recover, either);
    assert!(text(&unanswered(&o.b, &recover).output().unwrap()).contains("the 24 recovery words are required"));

    let of_target = pointer(&o.b.path("one")).with_file_name("owner-key.json");
    let said = o.b.expect(12, &[&["--home", "new"], &recover[..], &["--key", of_target.to_str().unwrap()]].concat());
    assert!(said.contains("enter the 24 recovery words") && !said.contains("typo"), "{said}");

    o.recover(0, &["--home", "new", "--target", "one", "--state-only"]);
    asks(&o.b, &["key", "passphrase"], words_only);
}

#[ignore = "slow"]
#[test]
fn one_target_and_the_words_bring_all_of_it_back() {
    let o = Owner::new();
    o.b.write("src/b", b"second");
    o.b.expect(0, &["backup"]);
    copy_all(&o.b.path("zone"), &o.b.path("burnt"));
    o.lose();
    // Wrong words open nothing and leave nothing.
    let (code, all) = o.run_with(PASSPHRASE, &["recover", "--target", "one", "--to", "out"]);
    assert_eq!(code, 12, "{all}");
    assert!(all.contains("only with the 24 recovery words") && !all.contains("typo"), "{all}");
    assert!(!o.b.path("zone/zone.redb").exists());
    let all = o.recover(0, &["--target", "one", "--to", "out", "--verify"]);
    assert!(all.contains("newest checkpoint 2"), "{all}");
    for name in ["src", "photos"] {
        assert_eq!(tree(&o.below("out", name)), tree(&o.b.path(name)));
    }
    // Until its owner says that the files are back, nothing is backed up over them.
    for refused in [&["backup"][..], &["up", "--listen", "127.0.0.1:0", "--api", "off"]] {
        o.b.says(4, refused, "ZW-1612");
    }
    o.b.says(0, &["ls", "latest"], "src/b");
    let issue = |kind: &str| o.b.status()["troubles"].as_array().unwrap().iter().find(|t| t["kind"] == kind).cloned();
    assert_eq!(issue("recovery-unfinished").unwrap()["commands"][1], "zoneward recover --finish");
    o.b.says(0, &["status"], "the recovery is unfinished");
    o.b.expect(0, &["recover", "--finish"]);
    assert_eq!(issue("recovery-unfinished"), None);
    assert_eq!(issue("secret-stale").unwrap()["commands"][0], "zoneward backup");
    o.b.says(4, &["recover", "--finish"], "ZW-1613");
    // It goes on as the same zone: numbers, sources, what is stored.
    let said = o.b.run(&["--json", "backup"]);
    let said = String::from_utf8(said.stdout).unwrap();
    let summary: Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
    assert_eq!((&summary["seq"], &summary["complete"]), (&3.into(), &true.into()), "{summary}");
    for s in summary["sources"].as_array().unwrap() {
        // Files that changed just before a backup are read again by the next one; what they hold is known.
        assert_eq!((&s["new_bytes"], &s["new"], &s["gone"]), (&0.into(), &0.into(), &0.into()), "{s}");
    }
    o.b.expect(0, &["check", "--read-data"]);
    assert_eq!(o.checkpoints(), 3);
    // The old machine's home must not write as if nothing had happened.
    copy_all(&o.b.path("zone"), &o.b.path("new"));
    copy_all(&o.b.path("burnt"), &o.b.path("zone"));
    o.b.says(4, &["backup"], "ZW-1206");
    // The words still open it, and set a passphrase for this state directory.
    copy_all(&o.b.path("new"), &o.b.path("zone"));
    let mut c = o.b.command(&["key", "passphrase"]);
    exits(0, c.env("ZONEWARD_PASSPHRASE", &o.words).env("ZONEWARD_NEW_PASSPHRASE", "another one"));
}

#[test]
fn a_head_that_was_written_down_tells_an_older_state_and_another_history() {
    let o = Owner::new();
    let head = || {
        let said: Value = serde_json::from_slice(&o.b.run(&["--json", "status"]).stdout).unwrap();
        said["head"].as_str().unwrap().to_owned()
    };
    let first = head();
    assert!(o.b.expect(0, &["status"]).contains(&first));
    for target in ["one", "two"] {
        copy_all(&o.b.path(target), &o.b.path(&format!("{target}-then")));
    }
    o.b.write("src/b", b"second");
    o.b.expect(0, &["backup"]);
    let second = head();
    assert_ne!(first, second);
    o.lose();
    // Both targets are set back.
    for target in ["one", "two"] {
        copy_all(&o.b.path(target), &o.b.path(&format!("{target}-now")));
        copy_all(&o.b.path(&format!("{target}-then")), &o.b.path(target));
    }
    let recover = |code: i32, head: &str| o.recover(code, &["--target", "one", "--state-only", "--head", head]);
    let said = recover(4, &second);
    assert!(said.contains("ZW-1620") && said.contains("newer one"), "{said}");
    assert!(!o.b.path("zone/zone.redb").exists());
    let (n, words) = first.split_once('-').unwrap();
    let last = words.rsplit('-').next().unwrap();
    let other = format!("{n}-{}-{}", words.rsplit_once('-').unwrap().0, if last == "zoo" { "zone" } else { "zoo" });
    assert!(recover(4, &other).contains("ZW-1617"));
    assert!(recover(2, "12").contains("ZW-1619"));
    // The known head, or a newer one, is recovered.
    recover(0, &first.to_uppercase().replace('-', " "));
    o.lose();
    for target in ["one", "two"] {
        copy_all(&o.b.path(&format!("{target}-now")), &o.b.path(target));
    }
    recover(0, &first);
    o.lose();
    recover(0, &second);
    assert_eq!(o.checkpoints(), 2);
}

#[test]
fn recover_in_place_blocks_backups_until_all_files_are_back() {
    let o = Owner::new();
    let (src, photos) = (tree(&o.b.path("src")), tree(&o.b.path("photos")));
    o.lose();
    fs::remove_dir_all(o.b.path("src")).unwrap();
    fs::remove_dir_all(o.b.path("photos")).unwrap();
    let all = o.recover(0, &["--target", "two", "--state-only"]);
    assert!(all.contains("2 sources"), "{all}");
    assert!(o.recover(2, &[]).contains("ZW-1618"));
    let only = o.b.path("src/a");
    let all = o.recover(0, &["--in-place", "--only", only.to_str().unwrap()]);
    assert!(all.contains("part of the data was restored"), "{all}");
    assert_eq!(fs::read(&only).unwrap(), b"first");
    assert!(!o.b.path("photos").exists() && o.b.expect(4, &["backup"]).contains("ZW-1612"));
    let all = o.recover(1, &["--in-place", "--only", "/nowhere"]);
    assert!(all.contains("ZW-1602") && all.contains("is restored and will be kept"), "{all}");
    let all = o.recover(0, &["--in-place"]);
    assert!(all.contains("working normally again"), "{all}");
    assert_eq!((tree(&o.b.path("src")), tree(&o.b.path("photos"))), (src, photos));
    o.b.expect(0, &["backup"]);
    assert!(o.recover(2, &["--in-place"]).contains("ZW-1611"));
    // A state directory that has a zone is never written over.
    assert_ne!(o.run_with(&o.words, &["recover", "--target", "one", "--state-only"]).0, 0);
    assert_eq!(o.checkpoints(), 2);
}

#[test]
fn the_newest_state_of_all_targets_counts_and_older_ones_are_named() {
    let o = Owner::new();
    o.away("two");
    o.b.write("src/b", b"second");
    o.b.run(&["backup"]);
    o.back("two");
    o.lose();
    let all = o.recover(0, &["--target", "two", "--state-only"]);
    assert!(all.contains("newest checkpoint 2") && all.contains("has older zone metadata"), "{all}");
    // Of those that cannot be asked it is said that they may know more.
    o.lose();
    o.away("one");
    let all = o.recover(0, &["--target", "two", "--state-only"]);
    assert!(all.contains("newest checkpoint 1") && all.contains("cannot be reached, and may have newer"), "{all}");
    o.back("one");
    // Or the owner wants what this one shows.
    o.lose();
    let all = o.recover(0, &["--target", "two", "--state-only", "--only-this-target"]);
    assert!(all.contains("newest checkpoint 1") && !all.contains("older zone metadata"), "{all}");
}

/// Changes a sector and seals it again, as somebody with the copy's key can. zstd ignores the bit that changes.
fn forge(file: &Path, owner: &OwnerKeys) {
    let mut bytes = fs::read(file).unwrap();
    let (layout, start) = (SectorLayout::of_file(bytes.len() as u64).unwrap(), SectorLayout::segment_at(0) as usize);
    let header = Header::parse(&bytes[..start]).unwrap();
    let dek = owner.unwrap(&header.core().owner_fingerprint, header.wrapped(), &header.core().label().0).unwrap();
    let (keys, mut segment) = (RecordKeys::derive(&dek, &header), vec![0; layout.segment_len(0)]);
    let sealed = &mut bytes[start..][..segment.len() + 16];
    keys.open_segment(0, layout.is_last(0), sealed, &mut segment).unwrap();
    assert_eq!(segment[..4], 0xfd2f_b528u32.to_le_bytes());
    segment[4] ^= 0x10;
    keys.seal_segment(0, layout.is_last(0), &mut segment);
    sealed.copy_from_slice(&segment);
    crate::support::drop_parity(file);
    fs::write(file, bytes).unwrap();
}

#[test]
fn system_data_with_right_tags_and_other_bytes_is_not_believed() {
    let o = Owner::new();
    let key_file = OwnerKeyFile::from_bytes(&fs::read(o.b.path("zone/owner-key.json")).unwrap()).unwrap();
    let owner = key_file.open_with_words(&Words::parse(&o.words).unwrap()).unwrap();
    sector_files(&o.b.path("one")).iter().for_each(|file| forge(file, &owner));
    o.lose();
    let all = o.recover(5, &["--target", "one", "--state-only"]);
    assert!(all.contains("does not match its leaf hash"), "{all}");
    o.recover(0, &["--target", "two", "--state-only"]);
    assert_eq!(o.checkpoints(), 1);
}

#[test]
fn heads_that_nobody_certified_are_not_believed() {
    let o = Owner::new();
    o.lose();
    o.away("two");
    let path = pointer(&o.b.path("one"));
    let good = fs::read(&path).unwrap();
    // Gone, changed by one digit, or nonsense: every sector is looked at instead, and that is said.
    let mut forged: Value = serde_json::from_slice(&good).unwrap();
    let payload = forged["payload"].as_str().unwrap().replacen("\"n\":1", "\"n\":9", 1);
    assert_ne!(forged["payload"], payload.as_str());
    forged["payload"] = payload.into();
    for bad in [None, Some(forged.to_string().into_bytes()), Some(b"nonsense".to_vec())] {
        match bad {
            None => fs::remove_file(&path).unwrap(),
            Some(bytes) => fs::write(&path, bytes).unwrap(),
        }
        let all = o.recover(0, &["--target", "one", "--to", "out"]);
        assert!(all.contains("has no valid head record"), "{all}");
        // Who goes on is told again.
        let all = o.recover(0, &["--to", "out"]);
        assert!(all.contains("this may not be the newest zone metadata"), "{all}");
        assert_eq!(tree(&o.below("out", "src")), tree(&o.b.path("src")));
        o.b.expect(0, &["recover", "--finish"]);
        let all = o.b.expect(7, &["check"]);
        assert!(!all.contains("DAMAGED"), "{all}");
        o.lose();
        fs::remove_dir_all(o.b.path("out")).unwrap();
    }
    // A folder in the file's place cannot even be read.
    fs::remove_file(&path).unwrap();
    fs::create_dir(&path).unwrap();
    let all = o.recover(0, &["--target", "one", "--to", "out"]);
    assert!(all.contains("cannot read the head record on target"), "{all}");
    assert_eq!(tree(&o.below("out", "src")), tree(&o.b.path("src")));
    // A target that is not there is still called that.
    o.lose();
    o.away("one");
    let all = o.recover(7, &["--target", "one", "--to", "out"]);
    assert!(!all.contains("ZW-1616"), "{all}");
}

#[test]
fn a_target_that_was_set_back_is_named_before_it_gets_the_newest_head() {
    let o = Owner::new();
    let old = fs::read(pointer(&o.b.path("two"))).unwrap();
    o.b.write("src/a", b"second");
    o.b.expect(0, &["backup"]);
    fs::write(pointer(&o.b.path("two")), old).unwrap();
    o.b.write("src/a", b"third");
    o.b.says(3, &["backup"], "target-2 returned head record 1, which is older than the head record 2");
    o.b.says(0, &["target", "ls"], "it returned head record 1");
    o.b.says(0, &["status"], "the target was rolled back, or lost data");
    let shown: Value = serde_json::from_slice(&fs::read(pointer(&o.b.path("two"))).unwrap()).unwrap();
    assert!(shown["payload"].as_str().unwrap().contains("\"n\":3"), "{shown}");
    o.b.expect(0, &["backup"]);
    o.b.expect(0, &["check", "--read-data"]);
}

#[test]
fn recover_refuses_two_histories_until_the_owner_chooses_a_target() {
    let o = Owner::new();
    copy_all(&o.b.path("zone"), &o.b.path("twin"));
    for (target, home, text) in [("two", "zone", "in one"), ("one", "twin", "in two")] {
        o.away(target);
        o.b.write("src/which", text);
        let mut c = o.b.command(&["backup"]);
        c.env("ZONEWARD_HOME", o.b.path(home)).output().unwrap();
        o.back(target);
    }
    o.lose();
    let all = o.recover(4, &["--target", "one", "--state-only"]);
    assert!(all.contains("ZW-1617"), "{all}");
    assert!(!o.b.path("zone/zone.redb").exists());
    for (target, text) in [("one", "in one"), ("two", "in two")] {
        o.recover(0, &["--target", target, "--only-this-target", "--to", target.to_uppercase().as_str()]);
        assert_eq!(fs::read(o.below(&target.to_uppercase(), "src").join("which")).unwrap(), text.as_bytes());
        o.lose();
    }
}

#[test]
fn system_data_that_is_damaged_here_is_taken_from_elsewhere_or_an_older_one_is_and_that_is_said() {
    let o = Owner::new();
    o.b.write("src/b", b"second");
    o.b.expect(0, &["backup"]);
    let all: Value = serde_json::from_slice(&o.b.run(&["--json", "sector", "ls"]).stdout).unwrap();
    let newest = all["sectors"].as_array().unwrap().iter().rfind(|s| s["system"] == true).unwrap().clone();
    let mut copies = newest["copies"].as_array().unwrap().iter();
    let copy = copies.find(|c| c["target"] == "first").unwrap()["id"].as_str().unwrap().to_owned();
    let file = file_of_copy(&o.b.path("one"), &copy);
    fs::write(&file, b"cut").unwrap();
    o.lose();
    let all = o.recover(0, &["--target", "one", "--state-only"]);
    assert!(all.contains("newest checkpoint 2") && all.contains("cannot be read there"), "{all}");
    o.lose();
    o.away("two");
    let all = o.recover(3, &["--target", "one", "--to", "out"]);
    assert!(all.contains("newest checkpoint 1") && all.contains("cannot be read there"), "{all}");
    assert!(all.contains("using older zone metadata") && !all.contains("all files are restored"), "{all}");
    // So it is when it is gone on with.
    let all = o.recover(3, &["--to", "again"]);
    assert!(all.contains("using older zone metadata") && !all.contains("all files are restored"), "{all}");
    o.b.expect(0, &["recover", "--finish"]);
    o.b.says(4, &["backup"], "ZW-1206");
    // Two copies are wanted and one target is there: done, but not complete.
    o.b.expect(3, &["backup", "--allow-older-home"]);
}

#[test]
fn a_recovery_that_was_cut_before_its_state_counted_stops_nothing() {
    let o = Owner::new();
    o.lose();
    let cut = || {
        fs::create_dir_all(o.b.path("zone")).unwrap();
        let note = r#"{"format":1,"checkpoint":1,"begun_ms":1}"#;
        o.b.write("zone/recovery.json", note);
    };
    cut();
    assert!(o.recover(2, &["--in-place"]).contains("ZW-1611"));
    o.recover(0, &["--target", "one", "--state-only"]);
    o.b.says(4, &["backup"], "ZW-1612");
    // Nor does it make a new zone read-only.
    o.lose();
    cut();
    o.b.expect(0, &["init", "--target", "third", "--sector-min", "1MiB"]);
    o.b.expect(0, &["backup", "src"]);
}

#[test]
fn list_shows_what_can_be_recovered_and_writes_nothing() {
    let o = Owner::new();
    o.lose();
    let before = tree(&o.b.path("one"));
    let all = o.recover(0, &["--target", "one", "--list"]);
    for shown in ["nodes: ", "newest checkpoint 1", "1 file, 293 KiB in /", "2 files, 5 B in /", "takes about"] {
        assert!(all.contains(shown), "{shown}: {all}");
    }
    let all = o.recover(0, &["--target", "one", "--list", "--json"]);
    let summary: Value = serde_json::from_str(all.lines().find(|line| line.contains("\"summary\"")).unwrap()).unwrap();
    assert_eq!((&summary["bytes"], summary["devices"].as_array().unwrap().len()), (&300_005.into(), 1));
    assert!(summary["seconds"].as_f64().unwrap() > 0.0);
    o.recover(1, &["--target", "one", "--list", "--checkpoint", "9"]);
    assert_eq!(o.run_with("other words", &["recover", "--target", "one", "--list"]).0, 12);
    assert!(!o.b.path("zone").exists() && tree(&o.b.path("one")) == before);
}

#[test]
fn a_target_that_lacks_copies_of_the_newest_checkpoint_points_to_an_older_one() {
    let o = Owner::new();
    let before = o.b.data_sectors();
    o.b.write("src/a", b"second");
    o.b.expect(0, &["backup"]);
    let newer = o.b.data_sectors().into_iter().filter(|s| before.iter().all(|old| old["id"] != s["id"]));
    for copy in newer.flat_map(|s| s["copies"].as_array().unwrap().clone()).filter(|c| c["target"] == "first") {
        fs::remove_file(file_of_copy(&o.b.path("one"), copy["id"].as_str().unwrap())).unwrap();
    }
    o.lose();
    assert!(!o.recover(0, &["--target", "one", "--list"]).contains("is missing"), "the other target has them");
    o.away("two");
    let hint = "is complete there: run zoneward recover with --checkpoint 1";
    assert!(o.recover(0, &["--target", "one", "--list"]).contains(hint));
    let all = o.recover(5, &["--target", "one", "--to", "out"]);
    assert!(all.contains("checkpoint 2 is missing 1 sector") && all.contains(hint), "{all}");
    assert!(o.recover(0, &["--checkpoint", "1", "--to", "older"]).contains("an older checkpoint was restored"));
    assert_eq!(fs::read(o.below("older", "src").join("a")).unwrap(), b"first");
}

#[test]
fn a_target_that_was_added_after_the_last_backup_brings_all_back() {
    let b = Bench::with_zone();
    b.write("src/a", b"a");
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["target", "add", "later"]);
    b.expect(0, &["target", "evacuate", "first"]);
    let up = daemon(&b);
    until("the first target is empty", || b.run(&["target", "remove", "first"]).status.success().then_some(()));
    drop(up);
    let o = Owner { words: b.words(), b };
    o.lose();
    o.away("target");
    fs::remove_dir_all(o.b.path("src")).unwrap();
    o.recover(0, &["--target", "later", "--in-place"]);
    assert_eq!(fs::read(o.b.path("src/a")).unwrap(), b"a");
    o.b.expect(0, &["target", "remove", "first", "--lose-copies"]);
    o.b.expect(0, &["backup"]);
    o.b.expect(0, &["check"]);
}

#[ignore = "slow"]
#[test]
fn a_daemon_writes_system_data_again_whose_only_copy_is_lost() {
    let b = Bench::with_zone();
    b.write("src/a", b"a");
    // If the daemon's start changed this setting, that would write system data already.
    b.expect(0, &["schedule", "conditions", "--battery", "run", "--metered", "run"]);
    b.expect(0, &["backup", "src"]);
    let system = b.sectors().into_iter().find(|s| s["system"] == true).unwrap();
    fs::remove_file(file_of_copy(&b.path("target"), system["copies"][0]["id"].as_str().unwrap())).unwrap();
    let _up = daemon(&b);
    let words = b.words();
    until("the zone can be recovered again", || {
        let mut list = b.command(&["recover", "--list", "--target", "target"]);
        list.env("ZONEWARD_HOME", b.path("new")).env("ZONEWARD_PASSPHRASE", &words);
        let is_written = b.json(&["checkpoints"])["checkpoints"].as_array().unwrap().len() > 1;
        (is_written && list.output().unwrap().status.success()).then_some(())
    });
}

#[test]
fn a_recovery_names_the_download_limit_and_the_advice_lifts_it() {
    let o = Owner::new();
    o.b.expect(0, &["schedule", "limit", "--window", "00:00-24:00", "--download", "10MiB"]);
    o.b.expect(0, &["backup"]);
    o.lose();
    assert!(o.recover(0, &["--target", "one", "--to", "slow"]).contains("download limit"));
    o.b.expect(0, &["schedule", "limit", "--clear"]);
    assert!(!o.recover(0, &["--to", "quick"]).contains("download limit"));
}

#[test]
fn a_folder_that_was_disallowed_stays_closed_after_a_fire() {
    let o = Owner::new();
    o.b.expect(0, &["source", "disallow", "photos"]);
    o.b.write("src/a", "second");
    o.b.says(4, &["backup"], "ZW-1418");
    o.lose();
    o.recover(0, &["--target", "one", "--in-place"]);
    o.b.write("photos/private", "text");
    o.b.write("src/a", "third");
    o.b.says(4, &["backup"], "ZW-1418");
}

#[test]
fn a_person_is_asked_also_when_the_output_goes_into_a_pipe() {
    let o = Owner::new();
    o.b.expect(0, &["source", "set", "src", "--before", "true"]);
    o.b.write("src/a", "second");
    o.b.expect(0, &["backup"]);
    o.lose();
    o.recover(0, &["--target", "one", "--in-place"]);
    for way in ["2>&1 | tee log", "--quiet", "--json"] {
        let recover = o.b.command(&[]);
        let mut piped = std::process::Command::new("sh");
        piped.args(["-c", &format!(r#""$0" recover --rest {way}"#)]);
        piped.arg(recover.get_program()).current_dir(o.b.path(""));
        piped.envs(recover.get_envs().filter_map(|(name, value)| Some((name, value?))));
        piped.env("ZONEWARD_PASSPHRASE", &o.words);
        let mut terminal = Terminal::start(piped);
        assert!(terminal.between("this node will:", "[y/N]").contains("--before true"));
        terminal.type_line("n");
        terminal.exit_code();
    }
    o.b.write("photos/new", "text");
    o.b.says(4, &["backup"], "ZW-1412");
}
