//! A second user, for tests that run as root.

use std::fs;
use std::os::unix::fs::{PermissionsExt, lchown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::{Bench, PASSPHRASE, all_below, install, program, zoneward_at};

/// A user that is not root.
pub const ANN: u32 = 65_534;

/// Gives a tree to a user.
pub fn give(top: &Path, uid: u32) {
    for path in all_below(top) {
        lchown(path, Some(uid), Some(uid)).unwrap();
    }
}

/// Opens a workplace to [`ANN`], with a copy of the program that they can run. `None` where this is not root.
pub fn admit_ann(b: &Bench) -> Option<()> {
    if !rustix::process::geteuid().is_root() {
        zoneward_support::skip("only root can be two users");
        return None;
    }
    fs::set_permissions(b.dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    install(&program(), &b.path("zoneward"));
    Some(())
}

/// Like [`Bench::command`], run by [`ANN`] after [`admit_ann`].
pub fn as_ann(b: &Bench, args: &[&str]) -> Command {
    let mut c = zoneward_at(&b.path("zoneward"));
    c.args(args).env_remove("HOME").env("ZONEWARD_HOME", b.path("zone")).env("ZONEWARD_PASSPHRASE", PASSPHRASE);
    c.uid(ANN).gid(ANN).stdin(Stdio::null()).current_dir(b.dir.path());
    c
}
