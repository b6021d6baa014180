//! Files that are not stored: those that patterns exclude, and those that open a zone.

use std::fs;
use std::os::unix::fs::symlink;

use crate::support::{Bench, text, tree};

fn excludes(b: &Bench, i: usize) -> Vec<String> {
    let all = b.json(&["source", "ls"])["sources"][i]["excludes"].clone();
    serde_json::from_value(all).unwrap()
}

#[test]
fn a_malformed_pattern_is_refused_and_changes_no_setting() {
    let b = Bench::with_zone();
    b.write("src/f", "f");
    b.expect(0, &["backup", "src", "--exclude", "*.tmp"]);
    for slip in ["[old", "![old", "~/x", "a//b", "../x"] {
        for args in [
            &["source", "set", "src", "--exclude", slip][..],
            &["source", "set", "src", "--also-exclude", slip],
            &["source", "add", "src", "--exclude", slip],
            &["backup", "src", "--exclude", slip],
            &["backup", "src", "--also-exclude", slip],
        ] {
            let told = b.expect(2, args);
            assert!(told.contains("ZW-1406") && told.contains(slip), "{args:?}: {told}");
        }
    }
    b.expect(2, &["source", "set", "src", "--no-exclude", "*.other"]);
    b.expect(2, &["backup", "--exclude", "x"]);
    assert_eq!(excludes(&b, 0), ["*.tmp"]);
}

#[test]
fn patterns_are_added_taken_back_and_shown() {
    let b = Bench::with_zone();
    b.expect(0, &["source", "add", "src", "--exclude", "a", "--exclude", "b", "--exclude-caches", "--one-file-system"]);
    let told = b.expect(0, &["source", "ls"]);
    for part in ["excludes: a", "excludes: b", "--exclude-caches", "--one-file-system"] {
        assert!(told.contains(part), "{told}");
    }
    b.expect(0, &["source", "set", "src", "--also-exclude", "c", "--no-exclude", "a"]);
    assert_eq!(excludes(&b, 0), ["b", "c"]);
    b.expect(0, &["source", "set", "src", "--priority", "3", "--exclude-caches=no", "--one-file-system=no"]);
    let source = b.json(&["source", "ls"])["sources"][0].clone();
    assert_eq!((&source["exclude_caches"], &source["one_file_system"]), (&false.into(), &false.into()));
    assert_eq!(excludes(&b, 0), ["b", "c"], "what is not named stays");
    b.says(0, &["source", "set", "src", "--exclude", "c"], "no longer excluded: b");
    b.expect(0, &["source", "set", "src", "--exclude", ""]);
    assert_eq!(excludes(&b, 0), [""; 0]);
}

#[test]
fn a_dry_run_names_the_entries_that_each_pattern_excludes() {
    let b = Bench::with_zone();
    fs::create_dir_all(b.path("src/cache/in")).unwrap();
    fs::write(b.path("src/cache/in/large"), vec![1; 5000]).unwrap();
    b.write("src/a.tmp", "tmp");
    b.write("src/f", "f");
    let args = ["backup", "-n", "src", "--exclude", "cache", "--exclude", "*.tmp", "--exclude", "*.old"];
    let told = b.expect(0, &args);
    for part in ["cache excludes 3 entries, 4.88 KiB", "*.tmp excludes 1 entry, 3 B: a.tmp", "*.old matches nothing"] {
        assert!(told.contains(part), "{part}: {told}");
    }
    assert!(!told.contains("of new content"), "a dry run reads no content: {told}");
    assert!(b.json(&["source", "ls"])["sources"].as_array().unwrap().is_empty(), "a try changes nothing");
}

#[test]
fn an_absolute_pattern_means_what_the_person_saw_through_a_link() {
    let b = Bench::with_zone();
    b.write("src/docs/secret/key", "key");
    b.write("src/docs/f", "f");
    symlink("src", b.path("link")).unwrap();
    // A link in the source is stored as a link: what it leads to is another entry.
    b.write("src/docs/2026-12-17/day", "day");
    symlink("2026-12-17", b.path("src/docs/latest")).unwrap();
    let pattern = |name: &str| b.path("").join(name).to_str().unwrap().to_owned();
    let (secret, latest) = (pattern("link/docs/secret"), pattern("src/docs/latest/"));
    b.expect(0, &["backup", "link/docs", "--exclude", &secret, "--exclude", &latest]);
    let told = b.expect(0, &["ls"]);
    assert!(told.contains("docs/f") && told.contains("2026-12-17/day") && !told.contains("secret"), "{told}");
    b.expect(0, &["source", "set", "src/docs", "--no-exclude", &secret, "--no-exclude", &latest]);
    assert_eq!(excludes(&b, 0), [""; 0]);
}

#[test]
fn homes_and_kits_are_not_stored_and_a_living_home_stays_as_it_is() {
    let b = Bench::new();
    // A person's folder with the state directory of a zone in it, another zone's, and a kit elsewhere.
    let run = |home: &str, code: i32, args: &[&str]| {
        let mut c = b.command(args);
        let o = c.env("ZONEWARD_HOME", b.path(home)).output().unwrap();
        let all = text(&o);
        assert_eq!(o.status.code(), Some(code), "{args:?}: {all}");
        all
    };
    fs::create_dir_all(b.path("src/bob")).unwrap();
    run("src/bob/.zoneward", 0, &["init", "--target", "bobs", "--sector-min", "1MiB"]);
    run("src/.zoneward", 0, &["init", "--target", "target", "--sector-min", "1MiB", "--kit", "src/papers.html"]);
    b.write("src/doc", "1");
    run("src/.zoneward", 0, &["backup", "src"]);
    let told = run("src/.zoneward", 0, &["ls", "latest"]);
    assert!(told.contains("src/doc") && told.contains("src/.zoneward") && told.contains("src/bob/.zoneward"), "{told}");
    for secret in ["zone.redb", "secrets", "home.lock", "recovery-kit", "papers.html"] {
        assert!(!told.contains(secret), "{secret}: {told}");
    }
    let bobs = tree(&b.path("src/bob/.zoneward"));
    b.write("src/doc", "2");
    run("src/.zoneward", 0, &["backup"]);
    run("src/.zoneward", 0, &["restore", "1", "--in-place"]);
    assert_eq!(fs::read_to_string(b.path("src/doc")).unwrap(), "1");
    assert_eq!(tree(&b.path("src/bob/.zoneward")), bobs);
    run("src/.zoneward", 0, &["backup"]);
    let known = run("src/.zoneward", 0, &["--json", "checkpoints"]);
    assert_eq!(known.matches("\"seq\":").count(), 3, "the zone still knows all that it made: {known}");
    for own in ["src/.zoneward", "src/.zoneward/secrets", "src/bob/.zoneward/zone.redb", "src/papers.html"] {
        let told = run("src/.zoneward", 4, &["backup", own]);
        assert!(told.contains("ZW-1417"), "{told}");
        assert!(run("src/.zoneward", 4, &["source", "add", own]).contains("ZW-1417"));
    }
    // A file that has the kit's name by now is no kit.
    b.write("src/papers.html", "a recipe");
    run("src/.zoneward", 0, &["backup"]);
    assert!(run("src/.zoneward", 0, &["ls", "latest"]).contains("papers.html"));
}

#[test]
fn a_pattern_that_fits_nothing_says_how_it_would() {
    let b = Bench::with_zone();
    fs::create_dir_all(b.path("src/proj/secret")).unwrap();
    for file in ["src/proj/secret/key", "src/proj/f"] {
        b.write(file, "text");
    }
    symlink("src", b.path("lnk")).unwrap();
    let path = |name: &str| b.path(name).to_str().unwrap().to_owned();
    // From where the person is, it leads there through a link.
    let told = b.expect(0, &["backup", "lnk/proj", "--exclude", "lnk/proj/secret"]);
    assert!(told.contains(&format!("is saved as {}", path("src/proj/secret"))), "{told}");
    assert!(!b.expect(0, &["ls"]).contains("secret"));
    b.expect(0, &["source", "set", "src/proj", "--no-exclude", "lnk/proj/secret"]);
    assert_eq!(excludes(&b, 0), [""; 0]);
    let set = |pattern: &str| b.expect(0, &["source", "set", "src/proj", "--exclude", pattern]);
    let told = set("/secret");
    assert!(told.contains(&format!("would match only if written as {}", path("src/proj/secret"))), "{told}");
    let told = set(&path("src/proj/f/"));
    assert!(told.contains(&format!("would match only if written as {}", path("src/proj/f"))), "{told}");
    assert!(set("*.later").contains("these patterns currently match nothing: *.later"));
    assert_eq!(excludes(&b, 0), ["*.later"], "the file may come");
    // Once is enough, and one that fits needs no word.
    for pattern in ["*.later", "secret"] {
        let told = set(pattern);
        assert!(!told.contains("match nothing") && !told.contains("would match"), "{told}");
    }
}

#[test]
fn a_pattern_that_leaves_out_everything_is_named_and_changes_nothing() {
    let b = Bench::with_zone();
    for file in ["a.txt", "b.txt"] {
        fs::write(b.path("src").join(file), file).unwrap();
    }
    b.expect(0, &["backup", "src", "--exclude", "*.tmp"]);
    let told = b.says_all(4, &["backup", "src", "--exclude", "*.txt"], &["ZW-1416", "*.txt"]);
    assert!(!told.contains("--allow-empty") && !told.contains("no longer excluded"), "{told}");
    assert_eq!(excludes(&b, 0), ["*.tmp"]);
    // Set before, it is named too, with what takes it away.
    b.expect(0, &["source", "set", "src", "--exclude", "*.txt"]);
    b.says_all(4, &["backup"], &["*.txt", "--no-exclude"]);
    // Files that are gone are another matter.
    b.expect(0, &["source", "set", "src", "--exclude", "*.tmp"]);
    b.expect(0, &["backup"]);
    for file in ["a.txt", "b.txt"] {
        fs::remove_file(b.path("src").join(file)).unwrap();
    }
    b.write("src/x.tmp", "tmp");
    b.says(4, &["backup"], "ZW-1401");
}

#[test]
fn a_dropped_pattern_is_reported_by_a_backup_and_not_by_a_dry_run() {
    let b = Bench::with_zone();
    b.write("src/f", "f");
    b.expect(0, &["backup", "src", "--exclude", "a", "--exclude", "b"]);
    assert!(!b.expect(0, &["backup", "-n", "src", "--exclude", "a"]).contains("no longer excluded"));
    b.says(0, &["backup", "src", "--exclude", "a"], "no longer excluded: b");
}

#[test]
fn only_zonewards_own_is_left_out_and_it_is_named() {
    let b = Bench::with_zone();
    for dir in ["looks/like", ".zoneward-rollback-notes", ".zoneward-rollback-7"] {
        fs::create_dir_all(b.path("src").join(dir)).unwrap();
        fs::write(b.path("src").join(dir).join("text"), "mine").unwrap();
    }
    for name in ["home.lock", "zone.redb"] {
        fs::write(b.path("src/looks").join(name), "mine").unwrap();
    }
    let told = b.expect(0, &["backup", "src"]);
    assert!(!told.contains("Zoneward's own"), "{told}");
    let listed = b.expect(0, &["ls"]);
    for mine in ["looks/like/text", "looks/zone.redb", "rollback-notes/text", "rollback-7/text"] {
        assert!(listed.contains(mine), "{mine}: {listed}");
    }
    // A state directory that somebody copied, to keep it: its keys open a zone.
    let copied = std::process::Command::new("cp").arg("-r").arg(b.path("zone")).arg(b.path("src/old home")).status();
    assert!(copied.unwrap().success());
    b.says(0, &["backup"], "left out as Zoneward's own: 1 (old home)");
    assert!(!b.expect(0, &["ls"]).contains("old home/"));
}

#[test]
fn a_pattern_for_a_folder_above_the_source_excludes_nothing() {
    let b = Bench::with_zone();
    b.write("src/phones/2024/1.jpg", "photo");
    b.write("src/phones/src/old.jpg", "photo");
    let sources = b.json(&["backup", "src/phones", "--exclude", "**/src/**"])["sources"].clone();
    assert_eq!((&sources[0]["files"], &sources[0]["excluded"]), (&1.into(), &1.into()));
}

#[test]
fn a_source_without_a_stored_file_is_not_called_safe() {
    let b = Bench::with_zone();
    b.write("src/1.jpg", "photo");
    let is_reported = || b.status()["troubles"].as_array().unwrap().iter().any(|t| t["kind"] == "source-empty");
    b.expect(0, &["backup", "src", "--exclude", "*.jpg"]);
    assert!(is_reported());
    b.says(0, &["status"], "contains no files, because its settings exclude everything");
    b.expect(0, &["backup", "src", "--exclude", ""]);
    assert!(!is_reported());
}
