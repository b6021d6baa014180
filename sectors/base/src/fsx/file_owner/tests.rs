use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};

use super::*;
use crate::fsx;

const ANN: u32 = 4242;
const BEN: u32 = 4243;

/// A yard that root alone may write in; none where this user is not root.
fn yard() -> Option<tempfile::TempDir> {
    if !rustix::process::geteuid().is_root() {
        zoneward_support::skip("only root makes files for others");
        return None;
    }
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    Some(dir)
}

/// A folder of somebody, with their mark in it.
fn folder(dir: &Path, name: &str, uid: u32) -> PathBuf {
    let path = dir.join(name);
    fs::create_dir(&path).unwrap();
    fs::write(path.join("mark"), "").unwrap();
    for made in [&path, &path.join("mark")] {
        chown(made, Some(uid), Some(uid)).unwrap();
    }
    path
}

fn owner(path: &Path) -> u32 {
    fs::symlink_metadata(path).unwrap().uid()
}

#[test]
fn files_that_root_makes_in_a_followed_folder_belong_to_its_owner() {
    let Some(dir) = yard() else { return };
    let home = folder(dir.path(), "home", ANN);
    fsx::write_durably(&home.join("before"), b"", 0o600).unwrap();
    assert_eq!(owner(&home.join("before")), 0, "nobody said that root works for anybody");
    follow(&home, "mark");
    fsx::create_dir_all(&home.join("a/b"), 0o700).unwrap();
    fsx::write_durably(&home.join("a/b/durable"), b"x", 0o600).unwrap();
    fsx::write_plainly(&home.join("a/plain"), b"x", 0o600).unwrap();
    drop(fsx::create_new(&home.join("a/new"), 0o600).unwrap());
    drop(fsx::open_rw(&home.join("lock"), 0o600).unwrap());
    for name in ["a", "a/b", "a/b/durable", "a/plain", "a/new", "lock"] {
        assert_eq!(owner(&home.join(name)), ANN, "{name}");
    }
    assert_eq!(fs::metadata(home.join("a/new")).unwrap().mode() & 0o777, 0o600);
    // Once more over what is theirs, and a name that is taken.
    fsx::write_durably(&home.join("a/b/durable"), b"y", 0o600).unwrap();
    drop(fsx::open_rw(&home.join("lock"), 0o600).unwrap());
    assert_eq!((owner(&home.join("a/b/durable")), owner(&home.join("lock"))), (ANN, ANN));
    assert_eq!(fsx::create_new(&home.join("lock"), 0o600).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
}

#[test]
fn a_folder_behind_a_link_is_followed_by_both_its_names() {
    let Some(dir) = yard() else { return };
    let home = folder(dir.path(), "home", ANN);
    symlink(&home, dir.path().join("link")).unwrap();
    follow(&dir.path().join("link"), "mark");
    for (name, at) in [("one", dir.path().join("link")), ("two", home.canonicalize().unwrap())] {
        fsx::write_durably(&at.join(name), b"", 0o600).unwrap();
        assert_eq!(owner(&home.join(name)), ANN, "{name}");
    }
}

#[test]
fn files_closed_to_the_owner_stay_closed() {
    let Some(dir) = yard() else { return };
    let home = folder(dir.path(), "home", ANN);
    fsx::write_durably(&home.join("secret"), b"root's", 0o600).unwrap();
    fsx::write_durably(&home.join("cache"), b"root's", 0o600).unwrap();
    follow(&home, "mark");
    fsx::write_durably(&home.join("secret"), b"root's too", 0o600).unwrap();
    fsx::write_plainly(&home.join("cache"), b"root's too", 0o600).unwrap();
    fsx::write_own(&home.join("key"), b"root's", 0o600).unwrap();
    fsx::write_to_replace(&home.join("secret.new"), &home.join("secret"), b"root's", 0o600).unwrap();
    for name in ["secret", "secret.new", "cache", "key"] {
        assert_eq!(owner(&home.join(name)), 0, "{name}");
    }
}

#[test]
fn a_folder_that_somebody_could_have_planted_is_not_followed() {
    let Some(dir) = yard() else { return };
    let made = |home: &Path| {
        follow(home, "mark");
        fsx::write_durably(&home.join("new"), b"", 0o600).unwrap();
        owner(&home.join("new"))
    };
    // Where everybody may write, as in /tmp, and where another user may.
    let open = dir.path().join("open");
    fs::create_dir(&open).unwrap();
    fs::set_permissions(&open, Permissions::from_mode(0o1777)).unwrap();
    assert_eq!(made(&folder(&open, "home", ANN)), 0);
    assert_eq!(made(&folder(&folder(dir.path(), "ben", BEN), "home", ANN)), 0);
    // The keys in the folder do not belong to its owner.
    let other = folder(dir.path(), "other", ANN);
    chown(other.join("mark"), Some(0), Some(0)).unwrap();
    assert_eq!(made(&other), 0);
}

#[test]
fn no_link_is_followed_to_change_an_owner() {
    let Some(dir) = yard() else { return };
    let (home, roots) = (folder(dir.path(), "home", ANN), folder(dir.path(), "roots", 0));
    follow(&home, "mark");
    symlink(&roots, home.join("link")).unwrap();
    fsx::write_durably(&home.join("link/file"), b"", 0o600).unwrap();
    fsx::create_dir_all(&home.join("link/deep"), 0o700).unwrap();
    assert_eq!((owner(&roots.join("file")), owner(&roots.join("deep"))), (0, 0));
    symlink(roots.join("file"), home.join("lock")).unwrap();
    lchown(home.join("lock"), Some(ANN), Some(ANN)).unwrap();
    drop(fsx::open_rw(&home.join("lock"), 0o600).unwrap());
    assert_eq!((owner(&roots.join("file")), owner(&roots)), (0, 0));
}

#[test]
fn a_new_target_belongs_to_the_user_that_root_works_for() {
    let Some(dir) = yard() else { return };
    let (ann, ben) = (folder(dir.path(), "ann", ANN), folder(dir.path(), "ben", BEN));
    follow(&ann, "mark");
    for (target, uid) in [(ann.join("disk/target"), ANN), (ben.join("target"), 0), (dir.path().join("target"), 0)] {
        fsx::create_target_dir(&target, 0o700).unwrap();
        assert_eq!(owner(&target), uid, "{}", target.display());
    }
    // A folder that holds something already may hold what is not theirs.
    fs::create_dir(ann.join("full")).unwrap();
    fs::write(ann.join("full/file"), "").unwrap();
    NewFileOwner::of(File::open(&ann).unwrap()).unwrap().take_folder(File::open(&ann).unwrap(), OsStr::new("full"));
    assert_eq!(owner(&ann.join("full")), 0);
}
