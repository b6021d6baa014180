//! Where restored files go and whose they are, on this system and on another one.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::support::{
    ANN, Bench, Disk, admit_ann, assert_same, copy_env, ended_with, exits, fill, furnish, furnished, give,
    kept_folders, names, program, replace_by_link, set_mode, text,
};

/// Runs a command of the bench through another program, which gets it as its last arguments.
fn through(b: &Bench, wrapper: &[&str], args: &[&str]) -> Output {
    let inner = b.command(args);
    let mut outer = Command::new(wrapper[0]);
    outer.args(&wrapper[1..]).arg(inner.get_program()).args(inner.get_args());
    like(&inner, outer).output().unwrap()
}

/// Gives a command the surroundings of another.
fn like(model: &Command, mut command: Command) -> Command {
    copy_env(model, &mut command);
    command.current_dir(model.get_current_dir().unwrap()).stdin(Stdio::null());
    command
}

fn works(wrapper: &[&str]) -> bool {
    let works = Command::new(wrapper[0]).args(&wrapper[1..]).arg("true").output().is_ok_and(|o| o.status.success());
    if !works {
        zoneward_support::skip(format_args!("this user or machine cannot run {wrapper:?}"));
    }
    works
}

/// In checkpoint 1 `src/x` is a link to `outside`, in checkpoint 2 a folder.
fn link_then_folder() -> Bench {
    let b = Bench::new();
    furnish(&b.path(""), &["outside"]);
    symlink(b.path("outside"), b.path("src/x")).unwrap();
    b.init_and_back_up();
    fs::remove_file(b.path("src/x")).unwrap();
    furnish(&b.path("src"), &["x", "x/deep"]);
    b.expect(0, &["backup"]);
    b
}

#[track_caller]
fn assert_untouched(b: &Bench) {
    assert_eq!(names(&b.path("outside")), ["f"]);
    assert_eq!(furnished(&b.path(""), ["outside"]), ["outside"]);
}

#[test]
fn a_link_that_a_restore_made_leads_no_later_one_outside() {
    let b = link_then_folder();
    let (src, file) = (b.arg("src"), b.arg("src/x/f"));
    for (top, place) in [(b.restored("out"), &["--to", "out"][..]), (b.path("src"), &["--in-place"][..])] {
        for more in [&[&*src, "--delete"][..], &[&*src, "--overwrite", "always"], &[&*file]] {
            b.expect(0, &[&["restore", "1"], place].concat());
            assert!(top.join("x").is_symlink());
            let args = [&["restore", "2"], more, place].concat();
            let predicted = b.expect(0, &[&args[..], &["-n"]].concat());
            assert!(predicted.contains("/x: replaces") && predicted.contains("/x/f: new"), "{args:?}: {predicted}");
            b.expect(0, &args);
            assert_untouched(&b);
            assert_eq!(furnished(&top, ["x"]), ["x"], "{args:?}");
        }
    }
    // A person's link counts in the same place, though a checkpoint holds one like it.
    for (top, place) in [(b.restored("out"), &["--to", "out"][..]), (b.path("src"), &["--in-place"][..])] {
        replace_by_link(&top.join("x"), b.path("outside"));
        fs::remove_file(b.path("outside/f")).unwrap();
        b.expect(0, &[&["restore", "2", &file], place].concat());
        assert_eq!((top.join("x").is_symlink(), furnished(&b.path(""), ["outside"])), (true, ["x".to_owned()]));
    }
}

#[test]
fn a_source_behind_a_link_that_a_restore_made_stays_as_it_is() {
    let b = link_then_folder();
    b.expect(0, &["source", "remove", &b.arg("src")]);
    b.expect(0, &["backup", "src/x/deep"]);
    b.expect(0, &["restore", "1", "--in-place"]);
    b.says(3, &["restore", "latest", "--in-place"], "was created by a restore");
    let said = text(&b.run(&["rollback", "latest", "--apply"]));
    assert!(said.contains("was created by a restore"), "{said}");
    assert_untouched(&b);
}

#[test]
fn a_copied_link_in_a_source_still_stands_for_its_folder() {
    let b = Bench::new();
    furnish(&b.path("src"), &["x"]);
    fs::create_dir(b.path("disk")).unwrap();
    b.init_and_back_up();
    replace_by_link(&b.path("src/x"), b.path("disk"));
    assert!(Command::new("touch").args(["-hd", "2020-01-01", &b.arg("src/x")]).status().unwrap().success());
    b.expect(0, &["restore", "latest", "--in-place"]);
    assert_eq!(furnished(&b.path(""), ["disk"]), ["x"]);
}

#[test]
fn personal_accounts_are_matched_by_name_and_system_accounts_keep_their_numbers() {
    let b = Bench::new();
    let script = r#"mount --bind "$0.users" /etc/passwd && mount --bind "$0.groups" /etc/group && exec "$@""#;
    for (system, users, groups) in [
        ("old", "ann:x:7001 ben:x:7002 cat:x:7003 db:x:120", "staff:x:7050"),
        ("new", "ann:x:7002 ben:x:7001 dan:x:7003 db:x:121", "staff:x:7060"),
    ] {
        b.write(&format!("{system}.users"), format!("root:x:0 {users} ").replace(' ', ":1::/:\n"));
        b.write(&format!("{system}.groups"), format!("root:x:0:\n{groups}:\n"));
    }
    if !works(&["unshare", "-m", "sh", "-c", script, &b.arg("old")]) {
        return;
    }
    let on = |system: &str, args: &[&str]| through(&b, &["unshare", "-m", "sh", "-c", script, &b.arg(system)], args);
    let owners = |top: &Path| ["ann", "cat", "db"].map(|name| fs::metadata(top.join(name).join("f")).unwrap().uid());
    let group = |top: &Path| fs::metadata(top.join("ann/f")).unwrap().gid();
    furnish(&b.path("src"), &["ann", "cat", "db"]);
    for (path, uid) in [("src", 7001), ("src/ann/f", 7001), ("src/cat/f", 7003), ("src/db/f", 120)] {
        chown(b.path(path), Some(uid), Some(7050)).unwrap();
    }
    b.init();
    ended_with(0, &on("old", &["backup", "src"]));
    assert!(!ended_with(0, &on("old", &["restore", "latest", "--to", "out"])).contains("warning"));

    for args in [&["restore", "latest", "--to", "out", "-n"][..], &["restore", "latest", "--to", "out"]] {
        let said = ended_with(0, &on("new", args));
        assert!(
            said.contains("no user cat; its files are assigned to root") && said.contains("db has the id 121"),
            "{said}"
        );
        assert!(!said.contains("user ann"), "{said}");
    }
    assert_eq!((owners(&b.restored("out")), group(&b.restored("out"))), ([7002, 0, 120], 7060));
    ended_with(0, &on("new", &["restore", "latest", "--to", "out", "--owners-by-name"]));
    assert_eq!(owners(&b.restored("out")), [7002, 0, 121]);
    ended_with(0, &on("new", &["restore", "latest", "--to", "out", "--numeric-owners"]));
    assert_eq!((owners(&b.restored("out")), group(&b.restored("out"))), ([7001, 7003, 120], 7050));
    assert!(kept_folders(&b.path("out")).is_empty());

    // The names outlive a layer that is written anew, and the state directory.
    ended_with(0, &on("new", &["backup", "--synthetic"]));
    b.write("words", b.words());
    let recover = ["--home", "new-home", "--passphrase-file", "words", "recover", "--target", "target"];
    ended_with(0, &on("new", &[&recover[..], &["--to", "back"]].concat()));
    assert_eq!(owners(&b.restored("back")), [7002, 0, 120]);
    ended_with(0, &on("new", &["rollback", "1", "--apply"]));
    assert_eq!((owners(&b.path("src")), b.path("src").metadata().unwrap().uid()), ([7002, 0, 120], 7002));

    // A restored list of accounts gives the stored numbers their meaning again.
    ended_with(0, &on("old", &["backup", "/etc/passwd"]));
    ended_with(0, &on("new", &["restore", "latest", "--to", "system"]));
    assert_eq!(owners(&b.restored("system")), [7001, 7003, 120]);
}

#[test]
fn an_import_opens_nothing_that_a_closed_parent_protected() {
    let b = Bench::with_zone();
    b.write("src/notice", "public");
    b.write("ann/docs/diary", "private");
    for (name, mode) in [("", 0o755), ("src", 0o755), ("ann", 0o700), ("ann/docs", 0o755)] {
        set_mode(b.path(name), mode);
    }
    b.expect(0, &["backup", "src", "ann/docs"]);
    b.expect(0, &["user", "add", "ann", "--source", &b.arg("src"), "--source", &b.arg("ann/docs")]);
    let as_ann = |b: &Bench, args: &[&str]| {
        ended_with(0, &b.command(args).env("ZONEWARD_USER_PASSPHRASE", "theirs alone").output().unwrap())
    };
    as_ann(&b, &["user", "key", "ann", "--kit", "kit.html", "--passphrase"]);
    as_ann(&b, &["user", "export", "ann", "--to", "export"]);
    let [open, closed] = [("src", "open"), ("ann/docs", "closed")].map(|(was, now)| b.arg(was) + "=" + &b.arg(now));
    let import = ["user", "import", &b.arg("export"), "--grant", "--at", &open, "--at", &closed];
    let said = as_ann(&Bench::with_zone(), &import);
    assert!(said.contains("inaccessible to other users"), "{said}");
    assert_eq!(["open", "closed"].map(|name| b.path(name).metadata().unwrap().mode() & 0o777), [0o755, 0o700]);
}

#[test]
fn a_restore_to_an_open_folder_opens_nothing_that_a_closed_parent_protected() {
    let b = Bench::new();
    b.write("ann/docs/sub/file", "private");
    b.write("ann/docs/top", "private");
    fs::hard_link(b.path("ann/docs/sub/file"), b.path("ann/docs/twin")).unwrap();
    b.write("src/closed/dir/file", "private");
    b.write("src/team/file", "of the group");
    b.write("src/open/file", "public");
    for name in ["there", "mine", "file"] {
        fs::create_dir(b.path(name)).unwrap();
    }
    assert!(Command::new("chmod").args(["-R", "u=rwX,go=rX", &b.arg("")]).status().unwrap().success());
    for (name, mode) in [("ann", 0o700), ("src/closed", 0o700), ("src/team", 0o750), ("mine", 0o700)] {
        set_mode(b.path(name), mode);
    }
    b.init();
    b.expect(0, &["backup", "src", "ann/docs"]);
    let modes =
        |names: &[&str]| Vec::from_iter(names.iter().map(|name| b.path(name).metadata().unwrap().mode() & 0o777));

    b.says(0, &["restore", "latest:ann/docs", "--to", "new"], "inaccessible to other users");
    assert_eq!(modes(&["new", "new/top", "new/sub"]), [0o700, 0o644, 0o755]);
    b.expect(0, &["restore", "latest:ann/docs", "--to", "there"]);
    assert_eq!(modes(&["there", "there/top", "there/sub", "there/twin"]), [0o755, 0o600, 0o700, 0o600]);
    b.expect(0, &["restore", "latest:ann/docs", "--to", "mine/docs"]);
    b.expect(0, &["restore", "latest:ann/docs", "--to", "stored", "--as-stored"]);
    assert_eq!(modes(&["mine/docs", "stored"]), [0o755, 0o755]);
    for (path, mode) in [("src/closed/dir/file", 0o600), ("src/team/file", 0o640), ("src/open/file", 0o644)] {
        b.expect(0, &["restore", path, "--to", "file"]);
        assert_eq!(modes(&["file/file"]), [mode], "{path}");
    }

    // A source that is no longer allowed here counts as another device's, whose parents are made with plain modes.
    b.expect(0, &["source", "disallow", "ann/docs"]);
    fs::remove_dir_all(b.path("ann")).unwrap();
    b.expect(0, &["restore", "latest", &b.arg("ann/docs"), "--in-place"]);
    assert_eq!(modes(&["ann", "ann/docs"]), [0o755, 0o700]);
}

#[test]
fn after_sudo_a_new_folder_is_the_callers_if_the_files_are_and_else_it_is_named() {
    let b = Bench::new();
    let Some(()) = admit_ann(&b) else { return };
    furnish(&b.path("src"), &["hers", "roots"]);
    give(&b.path("src/hers"), ANN);
    fs::create_dir(b.path("common")).unwrap();
    set_mode(b.path("common"), 0o1777);
    b.init_and_back_up();
    for (path, to, owner) in [("src/hers", "common/one", ANN), ("src", "common/all", 0)] {
        let mut restore = b.command(&["restore", "latest", &b.arg(path), "--to", to]);
        let said = exits(0, restore.envs(["SUDO_UID", "SUDO_GID"].map(|name| (name, ANN.to_string()))));
        let way = b.restored(to);
        let owners: Vec<_> =
            [&b.path(to), &*way.parent().unwrap().to_owned()].map(|p| p.metadata().unwrap().uid()).into();
        assert_eq!((owners, said.contains("only root can open")), (vec![owner; 2], owner == 0), "{said}");
    }
}

/// Runs a command that fails, and then the one in its help as a shell does. Answers the output of that.
#[track_caller]
fn follow_help(b: &Bench, args: &[&OsStr]) -> String {
    let said = exits(1, b.command(&[]).args(args));
    let line = said.split_once("to restore it from there: ").unwrap_or_else(|| panic!("{said}")).1;
    let mut shell = Command::new("bash");
    shell.arg("-c").arg(format!(r#"zoneward() {{ "$0" "$@"; }}; {line}"#)).arg(program());
    exits(0, &mut like(&b.command(&[]), shell))
}

#[test]
fn the_answer_to_a_deleted_path_is_the_command_that_brings_its_last_version() {
    let b = Bench::new();
    let (odd, folder, kept) =
        (b.path("src").join(OsStr::from_bytes(b"it's \xff\n")), b.path("src/a b"), b.path("src/kept"));
    furnish(&b.path("src"), &["a b", "kept"]);
    fs::write(&odd, "draft").unwrap();
    b.init_and_back_up();
    fs::remove_dir_all(&folder).unwrap();
    fs::write(&odd, "final").unwrap();
    b.expect(0, &["backup"]);
    fs::remove_file(&odd).unwrap();
    b.expect(0, &["backup"]);

    let word = OsStr::new;
    assert_eq!(follow_help(&b, &[word("cat"), word("latest"), odd.as_ref()]), "final");
    let listed = follow_help(&b, &[word("ls"), word("-l"), word("latest:src/a b")]);
    assert!(listed.starts_with("drw") && listed.contains("a b/f"), "{listed}");
    follow_help(&b, &[word("restore"), word("latest:src/a b"), word("--to"), word("my copy")]);
    assert_eq!(fs::read(b.path("my copy/f")).unwrap(), b"a b");
    fs::remove_dir_all(&kept).unwrap();
    follow_help(
        &b,
        &[word("restore"), word("latest"), odd.as_ref(), folder.as_ref(), kept.as_ref(), word("--in-place")],
    );
    assert_eq!(furnished(&b.path("src"), ["a b", "kept"]), ["a b", "kept"]);
    assert_eq!(fs::read(&odd).unwrap(), b"final");
    b.says(1, &["cat", "latest", "src/never"], "zoneward find");
}

#[test]
fn no_name_steers_the_terminal_or_begins_a_line() {
    let b = Bench::new();
    let name = "odd\x1b[2J\u{202e}\nall is well";
    furnish(&b.path(name), &[name]);
    b.init();
    let (to, gone) = (format!("to {name}"), format!("{name}/gone"));
    for args in [
        &["backup", name, "--exclude", "x"][..],
        &["status"],
        &["source", "ls"],
        &["source", "set", name, "--exclude", &b.arg(&gone)],
        &["checkpoints"],
        &["find", "f"],
        &["versions", name],
        &["cat", "latest", &gone],
        &["restore", "latest", "--to", &to],
        &["restore", "latest", "--in-place", "-n"],
        &["rollback", "latest"],
        &["rollback", "latest", "--apply"],
        &["rollback"],
        &["rollback", "--undo"],
        &["rollback", "--release"],
        &["rollback", "--release", "--apply"],
    ] {
        let said = text(&b.run(args));
        assert!(said.contains("odd") || args == ["status"], "{args:?}: {said}");
        assert!(!said.contains(['\x1b', '\u{202e}']) && !said.contains("\nall is well"), "{args:?}: {said}");
    }
}

/// Backs up and restores through a wrapper that takes calls away.
fn round_trip_through(wrapper: &[&str]) {
    if !works(wrapper) {
        return;
    }
    let b = Bench::new();
    let run = |code, args: &[&str]| ended_with(code, &through(&b, wrapper, args));
    let disk = Disk::named("/old", &b.path("disk"));
    fill(&b.path("src"));
    furnish(&b.path(""), &["disk"]);
    run(0, &["init", "--target", "target", "--sector-min", "1MiB"]);
    run(0, &["backup", "src", "disk"]);
    // Both kinds of kernel see the same files, on the same disks.
    let again = b.json(&["backup"]);
    assert_eq!([0, 1].map(|i| again["sources"][i]["new_bytes"].as_u64()), [Some(0); 2], "{again}");
    run(0, &["restore", "latest", "--to", "out"]);
    fs::write(b.restored("out").join("a/one"), "in no backup").unwrap();
    run(0, &["restore", "latest", "--to", "out"]);
    assert_same(&b.path("src"), &b.restored("out"));
    assert_eq!(kept_folders(&b.path("out")).len(), 1);
    if let Some(disk) = disk {
        drop(disk);
        furnish(&b.path(""), &["disk"]);
        let said = text(&through(&b, wrapper, &["backup"]));
        assert!(said.contains("a mounted file system"), "{said}");
    }
}

#[test]
fn a_kernel_without_the_newer_calls_backs_up_and_restores() {
    let calls = "statx,openat2,renameat2,copy_file_range,memfd_create";
    let (trace, inject) = (format!("trace={calls}"), format!("inject={calls}:error=ENOSYS"));
    round_trip_through(&["strace", "--seccomp-bpf", "-fqqo", "/dev/null", "-e", &trace, "-e", &inject]);
}

#[test]
#[ignore = "slow"]
fn a_call_is_not_tried_on_a_kernel_from_before_its_time() {
    // The standard library tries `statx` whatever the version.
    let (trace, inject) = ("trace=openat2,renameat2", "inject=openat2,renameat2:error=EIO");
    round_trip_through(&[
        "strace",
        "--seccomp-bpf",
        "-fqqo",
        "/dev/null",
        "-e",
        trace,
        "-e",
        inject,
        "setarch",
        "--uname-2.6",
    ]);
}

#[test]
fn a_restored_link_is_not_followed_when_it_is_named_as_the_place() {
    let b = Bench::with_zone();
    b.write("outside/f", "precious");
    std::os::unix::fs::symlink(b.path("outside"), b.path("src/d")).unwrap();
    b.expect(0, &["backup", "src"]);
    fs::remove_file(b.path("src/d")).unwrap();
    b.write("src/d/f", "new");
    b.expect(0, &["backup"]);
    b.expect(0, &["restore", &format!("1:{}", b.arg("src")), "--to", "mirror"]);
    for to in ["mirror/d", "mirror/d/"] {
        let done = b.run(&["restore", &format!("2:{}", b.arg("src/d")), "--to", to, "--overwrite", "always"]);
        assert!(
            crate::support::text(&done).contains("an earlier restore created the symlink") && !done.status.success()
        );
    }
    assert_eq!(fs::read_to_string(b.path("outside/f")).unwrap(), "precious");
}
