//! A zone's state directory: where it may lie, who may use it, and what is never written over.

use std::fs;

use zoneward_actors::node::wipe;
use zoneward_zone::home::files::{self, WipeStep};

use crate::support::{Bench, Zone, copy_all, fill_round, names, pointer, program, set_mode, start, text};

#[test]
fn init_refuses_a_home_that_still_has_keys() {
    let b = Bench::with_zone();
    let (state, key) = (b.path("zone/zone.redb"), b.path("zone/owner-key.json"));
    b.write("src/a", b"a");
    b.expect(0, &["backup", "src"]);
    fs::rename(&state, b.path("moved")).unwrap();
    let before = fs::read(&key).unwrap();
    b.says(4, &["init", "--target", "other"], "ZW-1008");
    assert_eq!(fs::read(&key).unwrap(), before);
    fs::rename(b.path("moved"), &state).unwrap();
    b.expect(0, &["check"]);
}

#[test]
fn an_init_that_was_cut_can_be_run_again_on_its_target() {
    let b = Bench::with_zone();
    // As if it had been interrupted before the state got its name, with the owner's key on the target already.
    fs::rename(b.path("zone/zone.redb"), b.path("zone/zone.redb.new")).unwrap();
    let unfinished: Vec<_> = fs::read_dir(b.path("zone")).unwrap().map(|e| e.unwrap().file_name()).collect();
    fs::remove_file(b.path("zone/recovery-kit.html")).unwrap();
    b.expect(0, &["init", "--target", "target", "--sector-min", "1MiB"]);
    b.write("src/a", b"a");
    b.expect(0, &["backup", "src"]);
    // A target that holds backups is never taken for one that was not used.
    assert!(b.expect(4, &["--home", "other", "init", "--target", "target"]).contains("ZW-1315"), "{unfinished:?}");
}

#[test]
fn a_restore_into_a_target_or_the_home_is_refused() {
    let b = Bench::with_zone();
    b.write("src/a", b"a");
    b.expect(0, &["backup", "src"]);
    for to in ["target/out", "target", "zone/out"] {
        b.says(4, &["restore", "latest", "--to", to], "ZW-1605");
    }
    assert!(!b.path("target/out").exists() && !b.path("zone/out").exists());
    b.says(1, &["restore", "latest", "--to", "out", "--include", "nothing-is-called-so"], "ZW-1602");
}

#[test]
fn a_restore_whose_whole_paths_lead_into_a_target_is_refused() {
    let b = Bench::with_zone();
    b.write("src/disk/private", b"private");
    b.write("src/other", b"other");
    let inner = b.restored("out").join("disk");
    fs::create_dir_all(&inner).unwrap();
    b.expect(0, &["target", "add", inner.to_str().unwrap()]);
    b.expect(0, &["backup", "src"]);
    b.says(4, &["restore", "latest", "--to", "out"], "ZW-1605");
    b.says(4, &["restore", "latest", "--to", "out", "--dry-run"], "ZW-1605");
    // A target below the destination is no obstacle to files that are beside it, and is no stray.
    b.expect(0, &["restore", "latest", "--to", "out", "--exclude", "private", "--delete"]);
    assert!(b.restored("out").join("other").exists() && !inner.join("private").exists());
    b.restores(".", &[]);
    b.expect(0, &["check", "--read-data"]);
}

#[test]
fn a_home_that_was_put_back_does_not_write_over_what_came_after() {
    let b = Bench::with_zone();
    b.write("src/a", b"a");
    b.expect(0, &["backup", "src"]);
    let copy = |from: &str, to: &str| copy_all(&b.path(from), &b.path(to));
    copy("zone", "old");
    b.write("src/precious", b"precious");
    b.expect(0, &["backup"]);
    copy("zone", "new");
    copy("old", "zone");
    b.says(4, &["backup"], "ZW-1206");
    b.says(4, &["backup", "--dry-run"], "ZW-1206");
    // The newer home is untouched by that.
    copy("new", "zone");
    b.expect(0, &["check", "--read-data"]);
    b.expect(0, &["backup"]);
    b.says(0, &["find", "precious"], "precious");
    // The owner may go on with the older one; then the newer one is the one that is refused.
    copy("old", "zone");
    b.expect(0, &["backup", "--allow-older-home"]);
    b.expect(0, &["check", "--read-data"]);
    b.expect(0, &["backup"]);
    copy("new", "zone");
    b.says(4, &["backup"], "ZW-1206");
}

#[test]
#[ignore = "slow"]
fn a_daemon_in_an_outdated_home_says_why_the_target_is_not_updated() {
    let b = Bench::new();
    b.write("src/a", b"a");
    b.init_and_back_up();
    copy_all(&b.path("zone"), &b.path("old"));
    b.expect(0, &["backup"]);
    copy_all(&b.path("old"), &b.path("zone"));
    let _daemon = crate::support::daemon(&b);
    b.says(3, &["backup"], "zoneward zone reunite");
}

/// Makes a backup while each read of the target's head fails with an I/O error. `None` where strace is not installed.
fn back_up_with_unreadable_head(b: &Bench) -> Option<std::process::Output> {
    let mut c = std::process::Command::new("strace");
    c.args(["--seccomp-bpf", "-fo", "trace", "-e", "trace=pread64", "-e", "inject=pread64:error=EIO", "-P"]);
    c.arg(pointer(&b.path("target"))).arg(program()).args(["--home", "zone", "--lang", "en", "backup"]);
    let done = c.current_dir(b.path("")).output();
    let done = done.inspect_err(|e| zoneward_support::skip(format_args!("strace: {e}"))).ok()?;
    assert!(fs::read_to_string(b.path("trace")).unwrap().contains("INJECTED"), "{}", text(&done));
    Some(done)
}

#[test]
fn an_unreadable_head_is_written_anew_but_not_by_a_home_that_was_put_back() {
    let b = Bench::with_zone();
    let head = || fs::read(pointer(&b.path("target"))).unwrap();
    b.write("src/a", b"a");
    b.expect(0, &["backup", "src"]);
    copy_all(&b.path("zone"), &b.path("old"));
    let first = head();
    b.write("src/precious", b"precious");
    let Some(healed) = back_up_with_unreadable_head(&b) else { return };
    assert!(healed.status.success() && head() != first, "{}", text(&healed));

    let newest = head();
    copy_all(&b.path("old"), &b.path("zone"));
    let refused = back_up_with_unreadable_head(&b).unwrap();
    assert!(head() == newest, "the newer head is gone: {}", text(&refused));
    assert!(
        refused.status.code() == Some(3) && text(&refused).contains("may hold newer checkpoints"),
        "{}",
        text(&refused)
    );
    b.says(4, &["backup"], "ZW-1206");
    // The message's advice lets this state directory go on.
    fs::remove_file(pointer(&b.path("target"))).unwrap();
    b.run(&["backup"]);
    b.expect(0, &["check", "--read-data"]);
}

#[test]
fn a_target_that_overlaps_the_home_or_another_target_is_refused() {
    let b = Bench::new();
    b.says(4, &["init", "--target", "zone/target"], "ZW-1007");
    b.says(4, &["init", "--target", "t", "--target", "t/inner"], "ZW-1324");
    assert!(!b.path("t").exists());
    b.init();
    for url in ["target/zones", "."] {
        let said = b.expect(4, &["target", "add", url]);
        assert!(said.contains("ZW-1324") || said.contains("ZW-1007"), "{said}");
    }
    b.expect(0, &["target", "add", "second"]);
}

#[test]
fn a_second_process_is_refused_and_told_who_works() {
    let b = Bench::with_zone();
    let lock = fs::OpenOptions::new().read(true).write(true).open(b.path("zone/home.lock")).unwrap();
    lock.lock().unwrap();
    b.says(11, &["check"], "ZW-1003");
    lock.unlock().unwrap();
    b.expect(0, &["status"]);
}

#[test]
fn a_home_on_a_disk_without_modes_is_refused_before_any_key_is_made() {
    let b = Bench::new();
    // As on FAT: the file is open to all, and that cannot be changed.
    b.write("zone/home.lock", "");
    set_mode(b.path("zone/home.lock"), 0o755);
    let mut init = std::process::Command::new("strace");
    init.args(["-fo", "trace", "-e", "inject=fchmod:error=EPERM"]).arg(program());
    init.args(["--home", "zone", "--lang", "en", "init", "--target", "target"]).current_dir(b.path(""));
    let Ok(done) = init.env("ZONEWARD_PASSPHRASE", crate::support::PASSPHRASE).output() else {
        return zoneward_support::skip("there is no strace");
    };
    assert!(!done.status.success() && crate::support::text(&done).contains("FAT"), "{done:?}");
    assert_eq!((fs::read_dir(b.path("zone")).unwrap().count(), b.path("target").exists()), (1, false));
}

#[ignore = "slow"]
#[test]
fn every_file_of_a_well_used_home_is_in_the_table_and_is_wiped() {
    let mut zone = Zone::two("second");
    let source = zone.filled_source();
    let (path, kit) = (source.to_str().unwrap(), zone.path("kit.html"));
    zone.ok(0, &["source", "add", path, "--before", "true"]);
    zone.ok(0, &["backup"]);
    fill_round(&source, 2);
    zone.ok(0, &["backup"]);
    zone.ok(0, &["notify", "add", "command", "/bin/true"]);
    zone.ok(0, &["token", "create", "--label", "test"]);
    zone.ok(0, &["key", "show-recovery", "--kit", kit.to_str().unwrap()]);
    zone.ok(0, &["rollback", "1", "--apply"]);
    zone.ok(0, &["check"]);
    zone.kill(0);
    let up = start(zone.command(0, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"])).0;
    zone.ok(0, &["ui"]);
    drop(up);
    zone.kill(1);

    let mut seen = std::collections::BTreeSet::new();
    for home in [zone.home(0), zone.home(1)] {
        let secrets = names(&files::SECRETS.path(&home)).into_iter().map(|name| format!("secrets/{name}"));
        for name in names(&home).into_iter().chain(secrets) {
            // A killed daemon may leave a file that it was replacing.
            let name = name.replace(".new-", "");
            let entry = files::ALL.iter().find(|entry| entry.name() == name);
            let entry = entry.unwrap_or_else(|| panic!("{name} needs a row in actors/zone/src/home/files.rs"));
            assert!(entry.wipe != WipeStep::WithFolder || name.starts_with("secrets/"), "{name} would survive a wipe");
            seen.insert(name);
        }
        assert_eq!(wipe::finish(&home).unwrap(), [] as [std::path::PathBuf; 0]);
    }
    for used in [files::INTRODUCTION, files::ROLLBACK, files::NOTICES, files::KITS, files::FORMER_KEYS] {
        assert!(seen.contains(used.name()), "the homes were not used enough: {seen:?}");
    }
}
