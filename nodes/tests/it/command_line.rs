//! The command line: wrong arguments, spellings of paths, settings, help and output.

use std::fs;
use std::process::Stdio;

use crate::support::{Bench, PASSPHRASE, set_mode};

fn sources(b: &Bench) -> serde_json::Value {
    let o = b.run(&["--json", "source", "ls"]);
    serde_json::from_slice::<serde_json::Value>(&o.stdout).unwrap()["sources"].clone()
}

#[test]
fn a_dry_run_or_refused_backup_changes_no_setting() {
    let b = Bench::new();
    b.write("src/a", b"a");
    b.init();
    b.expect(0, &["backup", "--dry-run", "src"]);
    assert_eq!(sources(&b), serde_json::json!([]), "a try made a source");
    b.expect(0, &["backup", "src"]);
    let before = sources(&b);
    b.expect(0, &["backup", "-n", "src", "--exclude", "*.tmp", "--priority", "9"]);
    assert_eq!(sources(&b), before);
    fs::rename(b.path("src/a"), b.path("a")).unwrap();
    b.expect(4, &["backup", "src", "--exclude", "*.tmp"]);
    assert_eq!(sources(&b), before, "a refused backup changed a setting");
    // One of two is refused; the other keeps what was said of it.
    b.write("other/o", b"o");
    b.expect(4, &["backup", "src", "other", "--priority", "7"]);
    let after = sources(&b);
    let of = |name: &str| {
        let mut all = after.as_array().unwrap().iter();
        all.find(|s| s["path"].as_str().unwrap().ends_with(name)).unwrap()["priority"].clone()
    };
    assert_eq!((of("src"), of("other")), (0.into(), 7.into()));
    fs::rename(b.path("a"), b.path("src/a")).unwrap();
    b.expect(0, &["backup", "src", "--exclude", "*.tmp"]);
    assert_eq!(sources(&b).to_string().matches("*.tmp").count(), 1);
}

#[test]
fn backup_refuses_source_settings_without_a_path() {
    let b = Bench::with_zone();
    b.write("src/a", b"a");
    b.expect(0, &["backup", "src"]);
    for option in [&["--exclude", "x"][..], &["--priority", "3"], &["--one-file-system"], &["--copies", "2"]] {
        b.says(2, &[&["backup"], option].concat(), "PATH");
    }
}

#[test]
fn a_usage_error_is_printed_as_json_when_asked() {
    let b = Bench::new();
    let o = b.run(&["--json", "restore"]);
    assert_eq!(o.status.code(), Some(2));
    let said: serde_json::Value = serde_json::from_slice(&o.stdout).unwrap();
    assert_eq!((&said["type"], &said["code"], &said["exit"]), (&"error".into(), &"ZW-1703".into(), &2.into()));
    b.init();
    let o = b.run(&["--json", "source", "ls"]);
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&o.stdout).unwrap()["type"], "answer");
}

#[test]
fn one_path_that_is_not_there_keeps_no_other_from_its_backup() {
    let b = Bench::with_zone();
    b.write("src/a", b"a");
    b.says_all(1, &["backup", "nowhere"], &["ZW-1403", "help:"]);
    let o = b.run(&["--json", "backup", "nowhere", "src"]);
    assert_eq!(o.status.code(), Some(3));
    let said = String::from_utf8(o.stdout).unwrap();
    let summary: serde_json::Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
    assert_eq!(summary["complete"], false);
    assert_eq!(summary["refused"][0]["code"], "ZW-1403");
    assert_eq!((&summary["seq"], &summary["sources"][0]["files"]), (&1.into(), &1.into()));
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(fs::read(b.restored("out").join("a")).unwrap(), b"a");
}

#[test]
fn usage_errors_have_a_number_and_say_what_helps() {
    let b = Bench::with_zone();
    let all = b.expect(2, &["restore", "latest", "--tp", "out"]);
    assert!(all.starts_with("error[ZW-1703] unexpected argument '--tp'"), "{all}");
    for name in ["../x", "-x", "a b", ""] {
        let name = format!("--name={name}");
        assert!(b.expect(2, &["target", "add", "second", &name]).contains("ZW-1325"), "{name}");
    }
    assert!(!b.path("second").exists());
    b.expect(0, &["target", "add", "second", "--name", "disk-2"]);
    // A passphrase file is told of where others can read it, and where it is not there.
    b.write("pass", PASSPHRASE);
    let sector = |file: &str| b.command(&["key", "show-recovery", "--passphrase-file", file]).output().unwrap();
    let told = |o: &std::process::Output| String::from_utf8_lossy(&o.stderr).contains("other users can read");
    set_mode(b.path("pass"), 0o644);
    assert!(told(&sector("pass")));
    set_mode(b.path("pass"), 0o600);
    assert!(!told(&sector("pass")));
    let gone = String::from_utf8(sector("gone").stderr).unwrap();
    assert!(gone.contains("ZW-1102") && gone.contains("help:"), "{gone}");
}

#[test]
fn names_are_found_however_they_are_spelled() {
    let b = Bench::with_zone();
    b.write("src/d/a", b"content");
    b.expect(0, &["backup", "src"]);
    for name in ["src/d/a", "./src/./d//a", "src/d/../d/a"] {
        assert!(b.expect(0, &["ls", "latest", name]).contains("src/d/a"), "{name}");
        assert_eq!(b.expect(0, &["cat", "latest", name]), "content");
    }
    b.expect(0, &["restore", "latest", "src/d/", "--to", "out"]);
    assert_eq!(fs::read(b.restored("out").join("d/a")).unwrap(), b"content");
    b.expect(0, &["source", "remove", "src/d/.."]);
}

#[test]
fn unwritable_output_causes_no_crash() {
    let b = Bench::with_zone();
    let full = || fs::File::options().write(true).open("/dev/full").unwrap();
    for args in [&[][..], &["no-such-command"], &["--json", "nonsense"], &["completions", "bash"]] {
        let code = b.command(args).stdout(Stdio::null()).stderr(full()).status().unwrap().code();
        assert!(matches!(code, Some(0 | 2)), "{args:?}: {code:?}");
    }
    let code = b.command(&["completions", "bash"]).stdout(full()).stderr(Stdio::null()).status().unwrap().code();
    assert_eq!(code, Some(1));
}

#[ignore = "slow"]
#[test]
fn a_source_that_is_no_longer_backed_up_stays_in_its_checkpoints() {
    let b = Bench::with_zone();
    for name in ["one", "two"] {
        fs::create_dir(b.path(name)).unwrap();
        fs::write(b.path(name).join("file"), name).unwrap();
    }
    b.expect(0, &["backup", "one", "two"]);
    b.expect(0, &["source", "remove", "one"]);
    assert_eq!(sources(&b).as_array().unwrap().len(), 1);
    let file = b.path("one/file");
    let file = file.to_str().unwrap();
    b.says(0, &["checkpoints"], "one");
    assert_eq!(b.expect(0, &["cat", "1", file]), "one");
    assert!(b.expect(0, &["find", "file"]).contains(file));
    fs::remove_dir_all(b.path("one")).unwrap();
    // The next checkpoint is without it; the one before still brings it back.
    b.expect(0, &["backup"]);
    b.expect(0, &["check", "--read-data"]);
    b.expect(0, &["restore", "1", "--to", "out"]);
    let back = b.path("out").join(file.trim_start_matches('/'));
    assert_eq!(fs::read(back).unwrap(), b"one");
    // A source of that name is a new one.
    b.write("one/file", b"again");
    b.expect(0, &["backup", "one"]);
    assert_eq!(b.expect(0, &["cat", "1", file]), "one");
    assert_eq!(b.expect(0, &["cat", "latest", file]), "again");
}

#[test]
fn diff_shows_new_content_under_each_name_of_a_file() {
    let b = Bench::with_zone();
    b.write("src/a", b"a");
    fs::hard_link(b.path("src/a"), b.path("src/b")).unwrap();
    b.expect(0, &["backup", "src"]);
    b.write("src/a", b"b");
    b.expect(0, &["backup"]);
    assert_eq!(b.expect(0, &["diff", "1", "2"]).matches("M content").count(), 2);
}

#[test]
fn a_path_that_neither_checkpoint_holds_is_an_error_of_diff_too() {
    let b = Bench::with_zone();
    b.write("src/a", b"a");
    b.expect(0, &["backup", "src"]);
    b.write("src/a", b"b");
    b.expect(0, &["backup"]);
    b.says(0, &["diff", "1", "2", "src/a"], "1 changed");
    b.says(0, &["diff", "1", "2", "src"], "1 changed");
    for args in [&["diff", "1", "2", "src/typo"][..], &["ls", "1", "/typo"]] {
        let o = b.run(&[&["--json"], args].concat());
        assert_eq!(o.status.code(), Some(1));
        let lines = String::from_utf8(o.stdout).unwrap();
        assert_eq!(lines.lines().count(), 1, "{lines}");
        assert!(lines.contains("ZW-1602"), "{lines}");
    }
}

#[test]
fn pages_of_the_manual_show_what_is_typed() {
    let b = Bench::new();
    b.expect(0, &["man", "--dir", "man"]);
    let page = fs::read_to_string(b.path("man/zoneward-restore.1")).unwrap();
    assert!(page.contains("zoneward restore"), "{page}");
}

#[ignore = "slow"]
#[test]
fn every_command_answers_help_and_the_pages_are_made() {
    fn walk(c: &clap::Command, path: &[String], all: &mut Vec<Vec<String>>) {
        all.push(path.to_vec());
        for s in c.get_subcommands() {
            walk(s, &[path, &[s.get_name().to_owned()]].concat(), all);
        }
    }
    let b = Bench::new();
    let mut all = Vec::new();
    walk(&zoneward::command_tree(), &[], &mut all);
    assert!(all.len() > 20);
    for path in &all {
        let mut args: Vec<&str> = path.iter().map(String::as_str).collect();
        args.push("--help");
        let said = b.expect(0, &args);
        assert!(said.contains("Usage:"), "{args:?}");
    }
    b.expect(0, &["man", "--dir", "man"]);
    assert!(fs::read_dir(b.path("man")).unwrap().count() >= all.len());
    b.says(0, &["completions", "bash"], "zoneward");
    assert!(b.expect(2, &[]).lines().count() <= 25);
}

#[test]
fn paths_that_are_not_utf8_work_and_give_valid_json() {
    use std::os::unix::ffi::OsStringExt;
    let b = Bench::new();
    b.write("src/a", b"a");
    let odd = |name: &[u8]| b.dir.path().join(std::ffi::OsString::from_vec(name.to_vec()));
    let run = |args: &[&std::ffi::OsStr]| {
        let o = b.command(&["--json", "--home"]).arg(odd(b"h\xff")).args(args).output().unwrap();
        assert_eq!(o.status.code(), Some(0), "{args:?}: {}", String::from_utf8_lossy(&o.stderr));
        for line in String::from_utf8(o.stdout).unwrap().lines() {
            serde_json::from_str::<serde_json::Value>(line).unwrap();
        }
    };
    let (kit, to) = (odd(b"kit\xff.html"), odd(b"to\xff"));
    run(&["init".as_ref(), "--target".as_ref(), "target".as_ref(), "--kit".as_ref(), kit.as_os_str()]);
    run(&["backup".as_ref(), "src".as_ref(), "--copies".as_ref(), "1".as_ref()]);
    run(&["status".as_ref()]);
    run(&["restore".as_ref(), "latest".as_ref(), "--to".as_ref(), to.as_os_str()]);
    run(&["key".as_ref(), "rotate".as_ref()]);
}
