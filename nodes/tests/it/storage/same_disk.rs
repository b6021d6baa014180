//! One XFS disk, as a person, a service and a container see it.

use std::fs;
use std::process::Command;

use crate::support::{Bench, Disk, copy_env};

/// The exit code and the words of a backup that sees no `/dev/disk`, after `mounts`.
fn backup_after(b: &Bench, mounts: &str) -> (Option<i32>, String) {
    let plain = b.command(&["backup", "disk/data"]);
    let script = format!(r#"if [ -d /dev/disk ]; then mount -t tmpfs none /dev/disk; fi; {mounts}; exec "$@""#);
    let mut c = Command::new("unshare");
    c.args(["-m", "sh", "-ec", &script, "sh"]).arg(plain.get_program()).args(plain.get_args()).current_dir(b.path(""));
    copy_env(&plain, &mut c);
    let out = c.output().unwrap();
    (out.status.code(), String::from_utf8_lossy(&out.stderr).into_owned())
}

#[test]
fn an_xfs_disk_is_the_same_in_a_container_and_another_one_is_not_without_dev_disk() {
    let b = Bench::new();
    let disks = ["disk", "other"].map(|name| Disk::image("xfs", &b.path(name)));
    let [Some(disk), Some(other)] = &disks else { return };
    for disk in [disk, other] {
        fs::create_dir(disk.path().join("data")).unwrap();
        fs::write(disk.path().join("data/file"), b"one").unwrap();
    }
    fs::create_dir(b.path("held")).unwrap();
    b.init();
    b.expect(0, &["backup", "disk/data"]);
    let container =
        "mount --bind disk/data held; mount -t tmpfs none disk; mkdir disk/data; mount --bind held disk/data";
    for (mounts, code) in [(container, 0), ("true", 0), ("mount --bind other disk", 4)] {
        let (ended, said) = backup_after(&b, mounts);
        assert_eq!((ended, said.contains("ZW-1402")), (Some(code), code == 4), "{mounts}: {said}");
    }
    // A restore makes the folder anew, on the same disk.
    fs::remove_dir_all(b.path("disk/data")).unwrap();
    b.expect(0, &["restore", "latest", &b.arg("disk/data"), "--in-place"]);
    assert_eq!(backup_after(&b, "true").0, Some(0));
}
