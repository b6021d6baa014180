//! One wrong bit, one lost file or one stolen token does not make the 24 words worthless.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::{Bench, PASSPHRASE, ended_with, exits, target_server, text, zone_of};

const FILES: [&str; 2] = ["owner-key.json", "owner-key.2.json"];

fn zone() -> (Bench, String, PathBuf) {
    let b = Bench::new();
    b.write("src/a", b"a");
    b.init_and_back_up();
    let (words, folder) = (b.words(), zone_of(&b.path("target")));
    (b, words, folder)
}

/// The codes of the kit's third sheet: here, their lines for typing.
fn sheets(kit: &Path) -> Vec<String> {
    let page = fs::read_to_string(kit).unwrap();
    page.split("<pre>ZWK1\n").skip(1).map(|lines| lines.split_once("</pre>").unwrap().0.to_owned()).collect()
}

fn sheet(kit: &Path) -> String {
    sheets(kit).remove(0)
}

/// Recovers into a state directory of its own.
fn recover(b: &Bench, words: &str, home: &str, more: &[&str]) -> (i32, String) {
    let mut c = b.command(&[&["recover", "--state-only"], more].concat());
    let o = c.env("ZONEWARD_HOME", b.path(home)).env("ZONEWARD_PASSPHRASE", words).output().unwrap();
    let all = text(&o);
    assert!(!all.contains(words), "the words are in the output");
    (o.status.code().unwrap(), all)
}

#[ignore = "slow"]
#[test]
fn a_key_file_that_is_lost_or_damaged_costs_nothing_and_is_put_right() {
    let (b, words, folder) = zone();
    let good = fs::read(folder.join(FILES[0])).unwrap();
    assert_eq!(fs::read(folder.join(FILES[1])).unwrap(), good);
    let mut bit = good.clone();
    bit[1000] ^= 4;
    let other = Bench::new();
    other.init();
    let strange = fs::read(zone_of(&other.path("target")).join(FILES[0])).unwrap();
    for (i, one) in [None, Some(&b""[..]), Some(&good[..500]), Some(&strange), Some(&bit)].into_iter().enumerate() {
        let two = if i % 2 == 0 { FILES } else { [FILES[1], FILES[0]] };
        match one {
            None => fs::remove_file(folder.join(two[0])).unwrap(),
            Some(bytes) => fs::write(folder.join(two[0]), bytes).unwrap(),
        }
        let (code, all) = recover(&b, &words, &format!("home-{i}"), &["--target", "target"]);
        assert_eq!(code, 0, "{i}: {all}");
        if i == 4 {
            // Both have the same wrong bit.
            fs::write(folder.join(two[1]), &bit).unwrap();
            let (code, all) = recover(&b, &words, "home-bit", &["--target", "target"]);
            assert!(code == 0 && all.contains("corrected a single-bit error"), "{all}");
        }
        // The next backup of the living zone puts both right.
        b.write("src/a", format!("{i}"));
        b.expect(0, &["backup"]);
        for file in FILES {
            assert_eq!(fs::read(folder.join(file)).unwrap(), good, "{i} {file}");
        }
    }
    // Right words are not called wrong: what was tried is shown.
    FILES.iter().for_each(|file| fs::write(folder.join(file), &strange).unwrap());
    let (code, all) = recover(&b, &words, "no", &["--target", "target"]);
    assert!(code == 12 && all.contains("tried 1 key file") && all.contains("fingerprints on the target"), "{all}");
    FILES.iter().for_each(|file| fs::write(folder.join(file), b"{}").unwrap());
    let (code, all) = recover(&b, &words, "no", &["--target", "target"]);
    assert!(code == 1 && all.contains("ZW-1615") && all.contains("third sheet"), "{all}");
}

#[ignore = "slow"]
#[test]
fn keys_that_were_changed_after_the_last_backup_count_in_the_recovered_zone() {
    for change in ["rotate", "show-recovery"] {
        let (b, _, folder) = zone();
        b.expect(0, &["key", change]);
        let (words, key) = (b.words(), b.status()["owner_fingerprint"].clone());
        let newest = fs::read(folder.join(FILES[0])).unwrap();
        fs::remove_dir_all(b.path("zone")).unwrap();
        let o = b.command(&["recover", "--target", "target", "--in-place"]).env("ZONEWARD_PASSPHRASE", &words).output();
        assert!(o.as_ref().unwrap().status.success(), "{}", text(&o.unwrap()));
        assert_eq!(b.status()["owner_fingerprint"], key, "{change}");
        FILES.iter().for_each(|file| fs::remove_file(folder.join(file)).unwrap());
        b.write("src/a", b"after the fire");
        b.expect(0, &["backup"]);
        assert!(FILES.iter().all(|file| fs::read(folder.join(file)).unwrap() == newest), "{change}");
        b.expect(0, &["check"]);
    }
}

#[test]
fn no_head_of_a_recovered_zone_names_an_older_backup() {
    let (b, words, _) = zone();
    b.write("src/a", b"the second");
    b.expect(0, &["backup"]);
    assert_eq!(recover(&b, &words, "new", &["--target", "target"]).0, 0);
    let mut again = b.command(&["backup", "--full"]);
    again.env("ZONEWARD_HOME", b.path("new")).env("ZONEWARD_POINT", "publish:after:1");
    exits(0, b.command(&["recover", "--in-place"]).env("ZONEWARD_HOME", b.path("new")));
    assert!(!again.output().unwrap().status.success(), "it was not cut after its first head");
    assert_eq!(recover(&b, &words, "last", &["--target", "target"]).0, 0);
    let held = b.command(&["cat", "latest", &b.arg("src/a")]).env("ZONEWARD_HOME", b.path("last")).output().unwrap();
    assert_eq!(held.stdout, b"the second", "{}", text(&held));
}

#[test]
fn without_any_key_file_the_third_sheet_and_the_words_bring_the_zone_back() {
    let (b, words, folder) = zone();
    b.write("sheet", sheet(&b.path("zone/recovery-kit.html")));
    FILES.iter().for_each(|file| fs::remove_file(folder.join(file)).unwrap());
    let (code, all) = recover(&b, &words, "no", &["--target", "target"]);
    assert!(code == 1 && all.contains("ZW-1615"), "{all}");
    let (code, all) = recover(&b, PASSPHRASE, "no", &["--target", "target", "--key", "sheet"]);
    assert!(code == 12 && all.contains("only with the 24 recovery words"), "{all}");
    let (code, all) = recover(&b, &words, "new", &["--target", "target", "--key", "sheet"]);
    assert_eq!(code, 0, "{all}");
    // From now on the words alone are enough again.
    let (code, all) = recover(&b, &words, "newer", &["--target", "target"]);
    assert_eq!(code, 0, "{all}");
}

#[test]
fn a_sheet_without_its_retired_keys_takes_no_whole_file_from_a_target() {
    let (b, _, folder) = zone();
    b.expect(0, &["key", "rotate"]);
    b.write("src/a", b"b");
    b.expect(0, &["backup"]);
    let (words, good) = (b.words(), FILES.map(|file| fs::read(folder.join(file)).unwrap()));
    let codes = sheets(&b.path("zone/recovery-kit.html"));
    assert_eq!(codes.len(), 2);
    b.write("one", &codes[0]);
    b.write("all", codes.join("\nZWK1\n"));
    let (code, all) = recover(&b, &words, "first", &["--target", "target", "--key", "one"]);
    assert!(code == 0 && all.contains("a code for each key"), "{all}");
    assert!(FILES.map(|file| fs::read(folder.join(file)).unwrap()) == good);
    let (code, all) = recover(&b, &words, "second", &["--target", "target", "--key", "all"]);
    assert!(code == 0 && !all.contains("a code for each key"), "{all}");
}

#[test]
fn the_kit_is_printed_again_with_the_same_words() {
    let (b, words, folder) = zone();
    let key = fs::read(folder.join(FILES[0])).unwrap();
    b.says(0, &["target", "add", "two"], "--same-words");
    let again = |secret: &str| {
        let args = ["key", "show-recovery", "--same-words", "--kit", "kit.html"];
        b.command(&args).env("ZONEWARD_PASSPHRASE", secret).output().unwrap()
    };
    let unasked = b.command(&["key", "show-recovery", "--same-words"]).env_remove("ZONEWARD_PASSPHRASE").output();
    assert!(String::from_utf8_lossy(&unasked.unwrap().stderr).contains("the 24 recovery words are required"));
    assert_eq!(again(PASSPHRASE).status.code(), Some(12));
    assert_eq!(again("zoo ".repeat(23).as_str()).status.code(), Some(12));
    assert!(!b.path("kit.html").exists());
    ended_with(0, &again(&words));
    let page = fs::read_to_string(b.path("kit.html")).unwrap();
    assert!(page.contains(b.path("two").to_str().unwrap()) && !sheet(&b.path("kit.html")).is_empty());
    assert_eq!(fs::read(folder.join(FILES[0])).unwrap(), key, "nothing is changed");
    let other = fs::read(zone_of(&b.path("two")).join(FILES[1])).unwrap();
    assert_eq!(other, key, "a new target has both files at once");
}

#[ignore = "slow"]
#[test]
fn keys_that_a_token_replaced_on_a_target_server_are_found_there() {
    let b = Bench::new();
    b.write("src/a", b"a");
    let (_server, url, token) = target_server(&b);
    let url = url.as_str();
    b.expect(0, &["init", "--target", url, "--credentials-file", "credentials", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", "src"]);
    let (words, folder) = (b.words(), zone_of(&b.path("server")));
    // Somebody who has the token puts a key of their own in place of both files.
    let parsed: zoneward_targets::Url = url.parse().unwrap();
    let credentials = zoneward_targets::Credentials::of([("token", token.as_str())]);
    let target = zoneward_targets::open(&parsed, None, Some(&credentials)).unwrap();
    let alias = folder.file_name().unwrap().to_str().unwrap().parse().unwrap();
    for name in zoneward_targets::ObjectName::KEYS {
        target.put_object(alias, name, b"{\"format\":1}").unwrap();
    }
    let (code, all) = recover(&b, &words, "new", &["--target", url, "--credentials-file", "credentials"]);
    assert!(code == 0 && all.contains("was replaced"), "{all}");
    // That has its price.
    b.expect(0, &["backup", "--full"]);
    b.says(0, &["key", "show-recovery"], "the old recovery words still unlock the old key");
    assert_eq!(recover(&b, &words, "old", &["--target", url, "--credentials-file", "credentials"]).0, 0);
}

#[test]
fn the_rescue_script_reads_the_third_sheet_too() {
    let python = Command::new("python3").args(["-c", "import cryptography, zstandard"]).output();
    if !python.is_ok_and(|o| o.status.success()) {
        zoneward_support::skip(
            "python3 has no cryptography or zstandard here; docs/rescue/test_keys.py tells the same",
        );
        return;
    }
    let (b, words, folder) = zone();
    b.write("sheet", sheet(&b.path("zone/recovery-kit.html")));
    FILES.iter().for_each(|file| fs::remove_file(folder.join(file)).unwrap());
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/rescue/rescue.py");
    let mut c = Command::new("python3");
    c.arg(script).args(["--target", "target", "--words", "--key", "sheet", "--list"]).current_dir(b.path(""));
    exits(0, c.env("ZONEWARD_WORDS", &words));
}

#[test]
fn recovery_dictates_the_marker_of_a_target_that_lost_it() {
    let (b, words, _) = zone();
    let marker = b.path("target/zoneward-target.json");
    let good = fs::read_to_string(&marker).unwrap();
    let other = format!(r#"{{"format":1,"target":"{}"}}"#, "7".repeat(32));
    for (i, (now, exits)) in
        [(None, &[7, 5][..]), (Some(&good[1..]), &[7, 5]), (Some(&other), &[5])].into_iter().enumerate()
    {
        zoneward_sectors::fsx::remove_file(&b.path("target/parity/marker")).unwrap();
        now.map_or_else(|| fs::remove_file(&marker), |text| fs::write(&marker, text)).unwrap();
        let run = || recover(&b, &words, &format!("home-{i}"), &["--target", "target"]);
        for exit in exits {
            let (code, all) = run();
            assert_eq!(code, *exit, "{all}");
            fs::write(&marker, all.split_once("run the command again: ").unwrap().1.lines().next().unwrap()).unwrap();
        }
        assert_eq!((fs::read_to_string(&marker).unwrap().as_str(), run().0), (good.trim_end(), 0));
    }
}
