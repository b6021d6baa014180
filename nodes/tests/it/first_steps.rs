//! The first ten minutes, and the hour after a disaster: what goes wrong then leads to the next command that helps.

use std::fs;
use std::io::Read;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use zoneward_ops::zone::recover::STOP_OLD_NODES;

use crate::support::{ANN, Bench, Disk, Running, admit_ann, all_below, as_ann, exits, give, noise, start, text, until};

/// A workplace that belongs to a user who is not root, with the program where they can run it. None where this is not
/// root.
fn anns() -> Option<Bench> {
    let b = Bench::new();
    admit_ann(&b)?;
    fs::create_dir(b.path("disk")).unwrap();
    give(b.dir.path(), ANN);
    Some(b)
}

fn by_ann(b: &Bench, code: i32, args: &[&str]) -> String {
    exits(code, &mut as_ann(b, args))
}

#[test]
#[ignore = "slow"]
fn a_zone_that_was_used_with_sudo_is_still_its_users() {
    let Some(b) = anns() else { return };
    let ann = |args: &[&str]| by_ann(&b, 0, args);
    b.write("src/a", "1");
    ann(&["init", "--target", "target", "--sector-min", "1MiB"]);
    ann(&["backup", "src"]);
    // Each of these makes files: in the state directory, on the target, and a target.
    b.write("src/b", noise(1, 2_000_000));
    b.expect(0, &["backup"]);
    b.expect(0, &["target", "add", "disk/second"]);
    b.expect(0, &["backup", "--copies", "2", "src"]);
    b.expect(0, &["key", "show-recovery"]);
    b.expect(0, &["forget", "1", "--apply", "--now"]);
    for top in ["zone", "target", "disk"] {
        for path in all_below(&b.path(top)) {
            assert_eq!(path.symlink_metadata().unwrap().uid(), ANN, "{}", path.display());
        }
    }
    b.write("src/c", "3");
    ann(&["backup"]);
    ann(&["ls"]);
    ann(&["restore", "latest", "--to", "out"]);
    ann(&["check", "--read-data"]);
    // Files that root wrote elsewhere stay root's.
    b.expect(0, &["key", "show-recovery", "--kit", "kit.html"]);
    assert_eq!(b.path("kit.html").metadata().unwrap().uid(), 0);
    b.expect(0, &["restore", "latest", "--to", "roots"]);
    assert_eq!(b.path("roots").metadata().unwrap().uid(), 0);
}

#[test]
fn the_keys_of_a_zone_that_root_makes_in_somebodys_folder_stay_roots() {
    let Some(b) = anns() else { return };
    fs::create_dir(b.path("zone")).unwrap();
    chown(b.path("zone"), Some(ANN), Some(ANN)).unwrap();
    b.init();
    b.expect(0, &["key", "show-recovery"]);
    for name in ["secrets/zone-secret", "secrets/node-identity", "recovery-kit.html", "owner-key.json"] {
        assert_eq!(b.path("zone").join(name).metadata().unwrap().uid(), 0, "{name}");
    }
    let said = by_ann(&b, 1, &["status"]);
    assert!(said.contains("ZW-1004") && said.contains("sudo chown -R"), "{said}");
}

#[test]
fn a_second_daemon_is_told_who_serves_the_zone() {
    let b = Bench::with_zone();
    let mut c = b.command(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"]);
    c.stderr(Stdio::null());
    let (up, ready) = start(c);
    let api = ready["api"].as_str().unwrap();
    let said = b.expect(11, &["up", "--listen", "127.0.0.1:0", "--api", api]);
    let pid = up.0.id().to_string();
    for part in ["ZW-1003", "a daemon is already running", &pid, "zoneward status"] {
        assert!(said.contains(part), "{part}: {said}");
    }
}

#[test]
fn a_failed_init_leaves_nothing_and_the_next_one_works() {
    let b = Bench::with_zone();
    b.write("src/a", "a");
    b.expect(0, &["backup", "src"]);
    fs::rename(b.path("zone"), b.path("burnt")).unwrap();
    // The old zone's target: its owner is told how to get it back.
    let before = all_below(&b.path("target"));
    let said = b.expect(4, &["init", "--target", "new/inner", "--target", "target"]);
    let url = format!("zoneward recover --target file://{}", b.path("target").display());
    assert!(said.contains("ZW-1315") && said.contains(&url), "{said}");
    assert!(!b.path("zone").exists() && !b.path("new").exists(), "a refused init left something");
    assert_eq!(all_below(&b.path("target")), before);
    // A kit that cannot be written comes last, when all else is made.
    b.write("mine/letter", "stays");
    b.expect(1, &["init", "--target", "mine", "--kit", "no/such/folder/kit.html"]);
    assert!(!b.path("zone").exists());
    assert_eq!(all_below(&b.path("mine")).len(), 2, "{:?}", all_below(&b.path("mine")));
    b.expect(0, &["init", "--target", "mine", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", "src"]);
}

#[test]
fn a_home_that_is_gone_leads_to_recover() {
    let b = Bench::with_zone();
    b.write("src/a", "a");
    b.expect(0, &["backup", "src"]);
    let words = b.words();
    fs::remove_dir_all(b.path("zone")).unwrap();
    for args in
        [&["restore", "latest", "--to", "out"][..], &["status"], &["up", "--listen", "127.0.0.1:0", "--api", "off"]]
    {
        b.says(10, args, "zoneward recover --target");
    }
    // The disk is named, and the target is a folder on it; or a folder in the target is.
    fs::create_dir_all(b.path("disk/photos")).unwrap();
    fs::rename(b.path("target"), b.path("disk/backup")).unwrap();
    for (home, named) in [("one", "disk"), ("two", "disk/backup/zones")] {
        let mut c = b.command(&["--home", home, "recover", "--target", named, "--to", &format!("out-{home}")]);
        exits(0, c.env("ZONEWARD_PASSPHRASE", &words));
        assert_eq!(fs::read(b.restored(&format!("out-{home}")).join("a")).unwrap(), b"a");
        // From then on it knows where its target lies.
        b.expect(0, &["--home", home, "recover", "--finish"]);
        b.expect(0, &["--home", home, "restore", "latest", "--to", &format!("again-{home}")]);
    }
    let said = b.expect(7, &["recover", "--target", "disk/photos", "--to", "out"]);
    assert!(said.contains("ZW-1311") && said.contains("zoneward-target.json and zones/"), "{said}");
    b.expect(0, &["--home", "other", "init", "--target", "disk/other", "--sector-min", "1MiB"]);
    b.says_all(2, &["recover", "--target", "disk", "--to", "out"], &["disk/backup", "disk/other"]);
}

#[ignore = "slow"]
#[test]
fn the_error_for_a_missing_or_wrong_passphrase_names_its_variable() {
    let b = Bench::new();
    let o = b.command(&["init", "--target", "target"]).env_remove("ZONEWARD_PASSPHRASE").output().unwrap();
    assert_eq!(o.status.code(), Some(2));
    assert!(text(&o).contains("ZW-1101") && text(&o).contains("ZONEWARD_PASSPHRASE"), "{}", text(&o));
    b.init();
    let o = b.command(&["key", "show-recovery"]).env("ZONEWARD_PASSPHRASE", "wrong").output().unwrap();
    assert_eq!(o.status.code(), Some(12));
    assert!(text(&o).contains("ZW-1107") && text(&o).contains("came from ZONEWARD_PASSPHRASE"), "{}", text(&o));
}

#[test]
fn files_come_back_while_a_backup_runs() {
    let b = Bench::with_zone();
    b.write("src/a", "a");
    b.expect(0, &["backup", "src"]);
    // The backup waits until it is let go on.
    let gate = b.path("gate");
    let before =
        format!("touch {0}.there; while [ ! -e {0} ] && [ -e {0}.there ]; do sleep 0.05; done", gate.display());
    b.expect(0, &["source", "set", "src", "--before", &before]);
    b.write("src/b", "b");
    let mut running = Running(b.command(&["-q", "backup"]).stdout(Stdio::null()).spawn().unwrap());
    until("the backup is under way", || b.path("gate.there").exists().then_some(()));
    b.says(0, &["ls"], "src/a");
    assert_eq!(b.expect(0, &["cat", "latest", "src/a"]), "a");
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(fs::read(b.restored("out").join("a")).unwrap(), b"a");
    assert!(b.expect(0, &["status"]).contains(&running.id().to_string()), "it names the process that works");
    assert_eq!(b.status()["checkpoints"], 1);
    b.says(11, &["source", "remove", "src"], "ZW-1003");
    fs::write(&gate, "").unwrap();
    assert!(running.0.wait().unwrap().success());
    b.says(0, &["ls"], "src/b");
}

#[test]
fn files_come_back_from_a_home_that_can_only_be_read() {
    let b = Bench::with_zone();
    b.write("src/a", "a");
    b.expect(0, &["backup", "src"]);
    let home = b.path("zone");
    let Some(_again) = Disk::bind(&home, &home) else { return };
    assert!(Command::new("mount").args(["-o", "remount,bind,ro"]).arg(&home).status().unwrap().success());
    b.expect(0, &["checkpoints"]);
    b.says(0, &["ls"], "src/a");
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(fs::read(b.restored("out").join("a")).unwrap(), b"a");
    b.says_all(1, &["backup"], &["ZW-1004", "zoneward restore"]);
}

#[test]
fn ls_shows_dates_before_1970_and_a_closed_pipe_is_no_error() {
    let b = Bench::with_zone();
    let old = fs::File::create(b.path("src/old")).unwrap();
    let time = std::time::SystemTime::UNIX_EPOCH - std::time::Duration::from_secs(157_766_400);
    old.set_modified(time).unwrap();
    b.write("src/big", noise(1, 3_000_000));
    b.expect(0, &["backup", "src"]);
    let o = b.command(&["ls", "-l"]).env("TZ", "UTC").output().unwrap();
    assert!(text(&o).lines().any(|l| l.contains(" 1965-01-01 00:00:00 ") && l.ends_with("src/old")), "{}", text(&o));
    for args in [&["cat", "latest", "src/big"][..], &["man"]] {
        let mut c = b.command(args);
        let mut child = c.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut first = [0];
        child.stdout.take().unwrap().read_exact(&mut first).unwrap();
        let o = child.wait_with_output().unwrap();
        assert!(o.status.success() && o.stderr.is_empty(), "{args:?}: {}", text(&o));
    }
}

#[test]
fn a_person_can_read_their_own_files_that_root_restored_into_their_folder_and_no_others() {
    let b = Bench::new();
    let Some(()) = admit_ann(&b) else { return };
    for folder in ["src/ann/letters", "ann/there", "second"] {
        fs::create_dir_all(b.path(folder)).unwrap();
    }
    for file in ["src/ann/letters/one", "src/roots", "second/two"] {
        b.write(file, "dear");
    }
    ["src/ann", "ann", "second"].iter().for_each(|folder| give(&b.path(folder), ANN));
    b.init();
    b.expect(0, &["backup", "src", "second"]);
    let (one, two, roots) = (b.arg("src/ann/letters/one"), b.arg("second/two"), b.arg("src/roots"));
    let (file, folder) = (format!("latest:{one}"), format!("latest:{}", b.arg("src/ann/letters")));
    let whole = |path: &str| path[1..].to_owned();
    for (what, to, path, may) in [
        (&[&*file][..], "ann/new", "one".to_owned(), true),
        (&[&*file], "ann/deep/er", "one".into(), true),
        (&[&*folder], "ann/other/letters", "one".into(), true),
        (&["latest", &one], "ann/whole", whole(&one), true),
        (&["latest", &one, &two], "ann/there", whole(&two), true),
        (&["latest", &one, &two], "ann/both", whole(&one), true),
        (&[&*format!("latest:{roots}")], "ann/roots", "roots".into(), false),
        (&["latest"], "ann/all", whole(&roots), false),
        (&[&*file], "elsewhere", "one".into(), false),
    ] {
        b.expect(0, &[&["restore", "--to", to], what].concat());
        let path = b.path(to).join(path);
        let read = Command::new("cat").arg(&path).uid(ANN).gid(ANN).output().unwrap();
        assert_eq!((path.exists(), read.status.success()), (true, may), "{what:?} to {to}");
    }
}

#[test]
fn init_names_its_node() {
    let b = Bench::new();
    assert!(!b.run(&["init", "--target", "target", "--node-name", ""]).status.success());
    b.expect(0, &["init", "--target", "target", "--node-name", "nas"]);
    assert_eq!(b.json(&["node", "ls"])["nodes"][0]["name"], "nas");
}

#[test]
fn init_ends_with_two_steps() {
    for (args, first, second) in [
        (&["init", "--target", "target"][..], "key show-recovery", "zoneward backup"),
        (&["init"], "zoneward target add", "key show-recovery"),
    ] {
        let said = Bench::new().expect(0, args);
        let [.., one, two] = Vec::from_iter(said.lines())[..] else { panic!("{said}") };
        assert!(one.starts_with("  1. ") && one.contains(first), "{said}");
        assert!(two.starts_with("  2. ") && two.contains(second), "{said}");
    }
}

#[test]
fn status_shows_each_problem_and_each_command_once() {
    let b = Bench::new();
    b.write("src/a", b"a");
    b.init_and_back_up();
    let (said, status) = (b.expect(0, &["status", "--all"]), b.status());
    let issues = status["troubles"].as_array().unwrap();
    assert!(issues.len() > 2, "{status}");
    for text in issues.iter().map(|issue| issue["text"].as_str().unwrap()) {
        assert_eq!(said.matches(text).count(), 1, "{text}\n{said}");
    }
    assert_eq!(said.matches(status["reliability"]["reason"].as_str().unwrap()).count(), 1, "{said}");
    assert_eq!(said.matches("zoneward target add URL").count(), 1, "{said}");
}

#[test]
fn a_practice_recovery_does_not_tell_the_user_to_stop_the_original_zone() {
    let b = Bench::new();
    b.write("src/a", b"a");
    b.init_and_back_up();
    b.write("words", b.words());
    let recover = ["--home", "new", "--passphrase-file", "words", "recover"];
    let said = b.expect(0, &[&recover[..], &["--target", "target", "--to", "out"]].concat());
    assert!(!said.contains(STOP_OLD_NODES), "{said}");
    b.expect(0, &["backup"]);
    b.says(0, &[&recover[..], &["--finish"]].concat(), STOP_OLD_NODES);
}
