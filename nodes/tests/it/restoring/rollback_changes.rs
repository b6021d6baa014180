//! A rollback restores and swaps only the paths that differ from the checkpoint.

use std::fs;
use std::os::unix::fs::MetadataExt;

use serde_json::Value;

use super::rollback::{FOLDER, live_tree};
use crate::support::{Bench, Disk, files_below, noise, set_mode, tree};

fn inode(b: &Bench, path: &str) -> u64 {
    fs::metadata(b.path(path)).unwrap().ino()
}

fn backed_up(names: &[&str]) -> Bench {
    let b = Bench::new();
    for name in names {
        b.write(&format!("src/{name}"), name);
    }
    b.init_and_back_up();
    b
}

#[test]
fn a_rollback_leaves_unchanged_files_in_place() {
    let b = backed_up(&["a/b/edited", "a/b/same", "a/copied", "a/disguised", "a/mode", "gone/file", "quiet/file"]);
    let src = b.path("src");
    let was = tree(&src);
    let rewrite = |name: &str, content: &str| {
        let modified = fs::metadata(src.join(name)).unwrap().modified().unwrap();
        fs::write(src.join(name), content).unwrap();
        fs::File::open(src.join(name)).unwrap().set_modified(modified).unwrap();
    };
    rewrite("a/copied", "a/copied");
    rewrite("a/disguised", "A/DISGUISED");
    b.write("src/a/b/edited", "bad");
    b.write("src/a/added", "added");
    set_mode(src.join("a/mode"), 0o400);
    set_mode(src.join("quiet"), 0o711);
    fs::remove_dir_all(src.join("gone")).unwrap();
    let now = tree(&src);
    let inodes = || ["src/a/b/same", "src/a/copied", "src/quiet/file"].map(|path| inode(&b, path));
    let before = inodes();

    b.expect(0, &["rollback", "1", "--apply"]);
    assert!(live_tree(&src) == was);
    assert_eq!(inodes(), before);
    let old = src.join(FOLDER).join("old");
    let mut replaced = files_below(&old);
    replaced.sort();
    assert_eq!(replaced, ["a/added", "a/b/edited", "a/disguised", "a/mode"].map(|name| old.join(name)));
    b.expect(0, &["rollback", "--undo"]);
    assert!(live_tree(&src) == now);
    assert_eq!(inodes(), before);
}

#[test]
fn damage_that_only_the_disk_shows_is_repaired_by_a_rollback_its_undo_and_a_restore_in_place() {
    let b = Bench::new();
    let Some(disk) = Disk::image("ext4", &b.path("disk")) else { return };
    let names = ["disk/app/ledger", "disk/app/deep/index"];
    let content = |number: usize| noise(number as u64, 9 << 20);
    for (number, name) in names.iter().enumerate() {
        b.write(name, content(number));
    }
    b.init();
    // A backup doubts the times of files that have just changed.
    std::thread::sleep(std::time::Duration::from_secs(3));
    b.expect(0, &["backup", "disk/app"]);
    for (number, command) in [
        (0, &["rollback", "1", "--apply"][..]),
        (1, &["rollback", "--undo"][..]),
        (0, &["restore", "1", "--in-place"][..]),
    ] {
        let file = b.path(names[number]);
        disk.damage(&file, (8 - number as u64) << 20);
        b.expect(0, command);
        assert!(disk.read(&file) == content(number), "{command:?}");
    }
}

#[test]
fn a_rollback_needs_space_only_for_the_changed_files() {
    let b = Bench::new();
    let Some(_disk) = Disk::small(&b.path("src"), "4m") else { return };
    b.write("src/large", noise(1, 3 << 20));
    b.write("src/small", "good");
    b.init_and_back_up();
    b.write("src/small", "bad");
    b.expect(0, &["rollback", "1", "--apply"]);
    assert_eq!(fs::read(b.path("src/small")).unwrap(), b"good");
    b.expect(0, &["rollback", "--release", "--apply"]);
    b.write("src/large", noise(2, 3 << 20));
    b.says(4, &["rollback", "1", "--apply"], "ZW-1654");
}

#[test]
fn the_names_of_one_file_are_rolled_back_together() {
    let b = Bench::new();
    b.write("src/a/first", "linked");
    b.write("src/b/other", "other");
    fs::hard_link(b.path("src/a/first"), b.path("src/b/second")).unwrap();
    b.init_and_back_up();
    let linked = inode(&b, "src/a/first");
    b.expect(0, &["rollback", "1", "--apply"]);
    b.expect(0, &["rollback", "--release", "--apply"]);
    assert_eq!(inode(&b, "src/b/second"), linked);

    // The file itself does not change when a folder above one of its names is renamed.
    fs::rename(b.path("src/b"), b.path("src/c")).unwrap();
    b.expect(0, &["rollback", "1", "--apply"]);
    assert_eq!(inode(&b, "src/a/first"), inode(&b, "src/b/second"));
    b.expect(0, &["rollback", "--undo"]);
    assert_eq!(["src/a/first", "src/c/second"].map(|path| inode(&b, path)), [linked; 2]);
}

#[test]
fn an_undo_also_reverts_later_changes_to_files_that_stayed_in_place() {
    let b = backed_up(&["db/index", "db/table", "docs/letter", "docs/notes", "quiet/file"]);
    let src = b.path("src");
    b.write("src/db/index", "newer");
    b.write("src/docs/notes", "newer");
    let now = tree(&src);
    b.expect(0, &["rollback", "1", "--apply"]);
    b.write("src/db/table", "written after the rollback");
    b.write("src/quiet/added", "added");
    fs::remove_dir_all(src.join("docs")).unwrap();

    // Without the target, the undo changes nothing, and backups are not paused.
    let later = live_tree(&src);
    fs::rename(b.path("target"), b.path("away")).unwrap();
    assert!(!b.run(&["rollback", "--undo"]).status.success());
    assert!(live_tree(&src) == later);
    fs::rename(b.path("away"), b.path("target")).unwrap();
    assert_eq!(b.status()["maintenance"], serde_json::json!([]));

    b.expect(0, &["rollback", "--undo"]);
    assert!(live_tree(&src) == now);
    let new = src.join(FOLDER).join("new");
    assert_eq!(fs::read(new.join("db/table")).unwrap(), b"written after the rollback");
    assert!(new.join("quiet/added").exists());
}

#[test]
fn an_undo_without_the_checkpoint_puts_the_replaced_files_back_and_warns() {
    let b = backed_up(&["a/edited", "a/same"]);
    b.write("src/a/edited", "newer");
    b.expect(0, &["rollback", "1", "--apply"]);
    b.write("src/a/same", "later");
    b.expect(0, &["backup"]);
    b.expect(0, &["forget", "--keep-last", "1", "--apply", "--now"]);
    b.expect(0, &["backup"]);
    b.says(3, &["rollback", "--undo"], "Later changes to other files remain");
    assert_eq!(fs::read(b.path("src/a/edited")).unwrap(), b"newer");
    assert_eq!(fs::read(b.path("src/a/same")).unwrap(), b"later");
}

#[test]
fn a_resumed_rollback_finds_the_changes_since_its_interruption() {
    for is_of_older_release in [false, true] {
        let b = backed_up(&["a/first", "b/second"]);
        let was = tree(&b.path("src"));
        b.write("src/a/first", "bad");
        let killed = b.command(&["rollback", "1", "--apply"]).env("ZONEWARD_POINT", "rollback-staged:1").output();
        assert_eq!(killed.unwrap().status.code(), None);
        b.write("src/b/second", "bad");
        if is_of_older_release {
            let mut log: Value = serde_json::from_slice(&fs::read(b.path("zone/rollback.json")).unwrap()).unwrap();
            let swap = log["swaps"][0].as_object_mut().unwrap();
            swap.remove("changes").unwrap();
            swap.remove("unchanged_bytes").unwrap();
            b.write("zone/rollback.json", log.to_string());
        }
        b.expect(0, &["rollback", "--apply"]);
        assert!(live_tree(&b.path("src")) == was);
        b.expect(0, &["rollback", "--undo"]);
        assert_eq!(fs::read(b.path("src/b/second")).unwrap(), b"bad");
    }
}
