//! A mirror has the safeguards of a restore: closed parent folders, owners by name, and a notice of torn files.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt, chown};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{ATTIC, House, NAS};
use crate::support::{copy_env, ended_with, first_line, noise, set_mode};

#[test]
fn a_mirror_is_as_closed_as_the_folders_above_its_source() {
    let house = House::new(2);
    let mode = || house.folder(ATTIC).metadata().unwrap().mode() & 0o777;
    for open in [house.path(""), house.path("attic"), house.folder(NAS)] {
        set_mode(open, 0o755);
    }
    let changes = |above: u32| {
        set_mode(house.path("nas"), above);
        house.write(NAS, "book", format!("behind {above:o}"));
        house.ok(NAS, &["backup"]);
        house.catch_up(ATTIC, NAS);
    };
    changes(0o700);
    house.add(&[]);
    assert_eq!(mode(), 0o700);
    house.fails(ATTIC, &["mirror", "update"], 0, "inaccessible to other users");
    assert_eq!(house.mirror(ATTIC, &["update"])["mirrors"][0]["changed"], false);
    for (above, expected) in [(0o755, 0o755), (0o750, 0o750), (0o700, 0o700)] {
        changes(above);
        house.mirror(ATTIC, &["update"]);
        assert_eq!(mode(), expected);
    }
    // The folder above the mirror protects it now.
    set_mode(house.path("attic"), 0o700);
    house.mirror(ATTIC, &["update"]);
    assert_eq!(mode(), 0o755);
    set_mode(house.path("attic"), 0o755);
    house.mirror(ATTIC, &["update"]);
    assert_eq!(mode(), 0o700);
    house.mirror(ATTIC, &["set", &house.arg(ATTIC), "--as-stored"]);
    house.mirror(ATTIC, &["update"]);
    assert_eq!(mode(), 0o755);
}

impl House {
    /// A command on a system that has the users in the file `users-I`.
    fn among_users(&self, i: usize, args: &[&str]) -> Command {
        let inner = self.command(i, args);
        let mut outer = Command::new("unshare");
        outer.args(["-m", "sh", "-c", r#"mount --bind "$0" /etc/passwd && exec "$@""#]);
        outer.arg(self.path(&format!("users-{i}"))).arg(inner.get_program()).args(inner.get_args());
        copy_env(&inner, &mut outer);
        outer
    }
}

#[test]
fn owners_are_matched_by_name_there_and_back_also_without_the_target() {
    if !Command::new("unshare").args(["-m", "true"]).output().is_ok_and(|done| done.status.success()) {
        return zoneward_support::skip("it needs root and mount namespaces");
    }
    let mut house = House::new(2);
    for (i, users) in [(NAS, "ann:x:7001 cat:x:7003"), (ATTIC, "ann:x:7002 ben:x:7001 dan:x:7003")] {
        fs::write(house.path(&format!("users-{i}")), format!("root:x:0 {users} ").replace(' ', ":0::/:\n")).unwrap();
        house.0.kill(i);
        let up = &mut house.among_users(i, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
        house.0.up[i] = Some(first_line(up).0);
        house.catch_up(ATTIC, NAS);
    }
    let on = |i: usize, args: &[&str]| ended_with(0, &house.among_users(i, args).output().unwrap());
    let owners = |i: usize| ["ann", "cat"].map(|name| house.folder(i).join(name).metadata().unwrap().uid());
    for (name, uid) in [("ann", 7001), ("cat", 7003)] {
        house.write(NAS, name, name);
        chown(house.folder(NAS).join(name), Some(uid), None).unwrap();
    }
    on(NAS, &["backup"]);
    house.catch_up(ATTIC, NAS);
    on(ATTIC, &["mirror", "add", &house.arg(NAS), "--to", &house.arg(ATTIC), "--numeric-owners"]);
    on(ATTIC, &["mirror", "update"]);
    assert_eq!(owners(ATTIC), [7001, 7003]);

    on(ATTIC, &["mirror", "set", &house.arg(ATTIC), "--owners-by-name"]);
    assert!(on(ATTIC, &["mirror", "update"]).contains("this system has no user cat"));
    assert_eq!(owners(ATTIC), [7002, 0]);
    on(ATTIC, &["mirror", "remove", &house.arg(ATTIC)]);
    on(ATTIC, &["mirror", "add", &house.arg(NAS), "--to", &house.arg(ATTIC), "--adopt"]);
    on(ATTIC, &["mirror", "update"]);
    fs::rename(house.path("target"), house.path("away")).unwrap();
    assert!(on(ATTIC, &["mirror", "update"]).contains("is already at"));
    fs::rename(house.path("away"), house.path("target")).unwrap();
    assert_eq!(owners(ATTIC), [7002, 0]);

    let said = on(NAS, &["mirror", "switch", &house.arg(NAS), "--to", "attic"]);
    assert!(said.contains("this system has no user cat"), "{said}");
    on(ATTIC, &["backup"]);
    house.catch_up(NAS, ATTIC);
    on(NAS, &["mirror", "update"]);
    assert_eq!((owners(ATTIC)[0], owners(NAS)[0]), (7002, 7001));
}

#[test]
#[ignore = "slow"]
fn a_torn_file_is_named_although_the_daemon_has_fetched_it() {
    let house = House::new(2);
    house.write(NAS, "vault", noise(1, 4 << 20));
    house.ok(NAS, &["source", "set", &house.arg(NAS), "--snapshot", "off"]);
    house.add(&[]);
    let file = fs::File::options().write(true).open(house.folder(NAS).join("vault")).unwrap();
    let stop = AtomicBool::new(false);
    let is_torn = std::thread::scope(|scope| {
        scope.spawn(|| {
            for count in (1u64..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                file.write_all_at(&count.to_le_bytes(), 0).unwrap();
            }
        });
        // On a busy machine, the writer may not run during a reading.
        let is_torn = (0..20).any(|_| house.run(NAS, &["backup"]).status.code() == Some(3));
        stop.store(true, Ordering::Relaxed);
        is_torn
    });
    assert!(is_torn);
    house.catch_up(ATTIC, NAS);
    house.becomes(ATTIC, "current");
    house.fails(ATTIC, &["mirror", "update"], 0, "vault: this file changed during its backup");
    house.fails(ATTIC, &["mirror", "ls"], 0, "may be corrupt: 1");
}

#[test]
fn a_mirror_stays_open_to_the_group_that_the_folder_above_its_source_lets_in() {
    if !rustix::process::geteuid().is_root() {
        return zoneward_support::skip("only root can give a folder to any group");
    }
    let house = House::new(2);
    for open in [house.path(""), house.path("attic"), house.folder(NAS)] {
        set_mode(open, 0o755);
    }
    std::os::unix::fs::chown(house.path("nas"), None, Some(33)).unwrap();
    set_mode(house.path("nas"), 0o750);
    house.write(NAS, "book", "for the web server");
    house.ok(NAS, &["backup"]);
    house.catch_up(ATTIC, NAS);
    house.add(&[]);
    let top = house.folder(ATTIC).metadata().unwrap();
    assert_eq!((top.mode() & 0o777, top.gid()), (0o750, 33));
    assert_eq!(house.mirror(ATTIC, &["update"])["mirrors"][0]["changed"], false);
}
