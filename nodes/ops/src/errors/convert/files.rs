//! Help for a file that cannot be read or written, by cause.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::io::Errno;
use rustix::process::geteuid;
use zoneward_zone::home::files::{HOME_LOCK, STATE};

use crate::errors::{Failure, typed};

/// How to recover a zone whose state directory is unusable.
pub const ANEW: &str = "leave this state directory unchanged. If the zone has other nodes, join again with an empty \
     state directory, after running this on one of them: zoneward node invite. Only if no other node remains, \
     recover the zone into a new state directory from a target and the recovery kit: zoneward --home DIR recover \
     --target URL";

/// The folder to be given back: the state directory that contains a path, or the parent folder.
fn folder(path: &Path) -> &Path {
    let holds = |dir: &Path, name: &str| dir.join(name).symlink_metadata().is_ok();
    let is_home = |dir: &&Path| holds(dir, HOME_LOCK.name()) || holds(dir, STATE.name());
    path.ancestors().find(is_home).or(path.parent()).unwrap_or(path)
}

pub fn with_help(failure: Failure, path: &Path, e: &io::Error) -> Failure {
    let dir = folder(path);
    let shown = typed(&dir.display().to_string());
    let help = match e.raw_os_error().map(Errno::from_raw_os_error) {
        Some(Errno::ACCESS | Errno::PERM) if !geteuid().is_root() => {
            let roots = [path, dir].iter().any(|p| p.symlink_metadata().is_ok_and(|m| m.uid() != geteuid().as_raw()));
            let since =
                if roots { "it belongs to another user, perhaps because a command was run with sudo. " } else { "" };
            t!("{since:t}If this zone is yours: sudo chown -R \"$(id -u):$(id -g)\" {shown}")
        }
        Some(Errno::NOSPC | Errno::DQUOT) => {
            t!("free up space on the disk that holds {shown}, then try again; df -h shows how full it is")
        }
        Some(Errno::ROFS) => {
            t!("its disk is read-only, perhaps after a disk error (see dmesg). zoneward ls and zoneward restore \
                 still work; for other commands, remount it read-write")
        }
        Some(Errno::IO) => return failure.help_elsewhere(t!("its disk may be failing (see dmesg): {ANEW:t}")),
        _ => t!("fix the cause, then run it again"),
    };
    failure.help(help)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_leads_to_a_command() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(HOME_LOCK.name()), "").unwrap();
        let path = dir.path().join("secrets/zone-secret");
        let failure = || Failure::new(crate::errors::table::HOME_IO, "");
        let help = |e: Errno| with_help(failure(), &path, &e.into()).help.unwrap();
        assert!(
            help(Errno::NOSPC).english().contains("df -h")
                && help(Errno::NOSPC).english().contains(dir.path().to_str().unwrap())
        );
        assert!(help(Errno::ROFS).english().contains("zoneward restore"));
        assert!(help(Errno::IO).english().contains("recover --target"));
        if !geteuid().is_root() {
            assert!(help(Errno::ACCESS).english().ends_with(dir.path().to_str().unwrap()));
        }
        assert_eq!(folder(&path), dir.path());
        assert_eq!(folder(Path::new("/no/such/home/zone.redb")), Path::new("/no/such/home"));
    }
}
