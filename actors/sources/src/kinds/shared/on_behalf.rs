//! Root opens files that a user can redirect: by a link, by the base of an image, or through their own QEMU. That must
//! bring the user no file that they could not read themselves.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use zoneward_sectors::kernel::open_resolving;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::util::log::chain;

use super::tool::{Tool, WaitLimits, program};
use crate::link::follow;

/// Prints a line if the user `$0`, with their groups, can open the file `$2`. `$1` is `setpriv`.
const TRY_AS: &str = r#"if group=$(id -g "$0"); then groups=--init-groups; else group=65534 groups=--clear-groups; fi
"$1" --reuid="$0" --regid="$group" "$groups" /bin/sh -c 'if true <"$0"; then echo yes; fi' "$2""#;

/// Opens a file, and follows only the links that a folder source would follow.
pub(super) fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    let led = follow(&std::path::absolute(path)?).map_err(|e| match e {
        ZoneError::Source { source, .. } => source,
        e => io::Error::other(chain(&e)),
    })?;
    // A link that appears meanwhile is not followed, and a pipe does not make us wait.
    let all = flags | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let name = led.path.as_os_str().as_bytes();
    let file = match open_resolving(CWD, name, all, Mode::empty(), ResolveFlags::NO_SYMLINKS) {
        Err(Errno::NOSYS) => rustix::fs::open(&led.path, all, Mode::empty()),
        opened => opened,
    }?;
    Ok(file.into())
}

pub(crate) fn read(path: &Path, len_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match open(path, OFlags::RDONLY)?.take(len_max + 1).read_to_end(&mut bytes)? as u64 > len_max {
        true => Err(io::ErrorKind::FileTooLarge.into()),
        false => Ok(bytes),
    }
}

/// Whether a file of this owner is controlled by somebody with fewer rights than ours.
pub(super) fn is_of_user(owner: u32) -> bool {
    owner != 0 && rustix::process::geteuid().is_root()
}

/// Whether we may read a path that a file or a program of this owner has named.
pub(crate) fn may_read(owner: u32, path: &Path, timeouts: &WaitLimits) -> Result<bool, WorkloadError> {
    // libvirt gives its files to QEMU's user, also in folders that this user cannot enter.
    if !is_of_user(owner) || path.metadata().is_ok_and(|m| m.uid() == owner) {
        return Ok(true);
    }
    let mut call = Command::new("/bin/sh");
    call.args(["-c", TRY_AS, &owner.to_string()]).arg(program("setpriv")?.get_program()).arg(path);
    Ok(!Tool::start("setpriv", &mut call, timeouts)?.close_input().text()?.is_empty())
}

/// Fails unless the owner of `naming` can read the path that it names.
pub(crate) fn require(naming: &Path, owner: u32, path: &Path, timeouts: &WaitLimits) -> Result<(), WorkloadError> {
    if may_read(owner, path, timeouts)? {
        return Ok(());
    }
    Err(WorkloadError::Failed(t!(
        "{} refers to {}, but the owner of the former cannot read the latter: grant them read access, or make root \
         the owner of the former",
        naming.display(),
        path.display()
    )))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_link_that_others_may_change_is_not_opened() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("open");
        fs::create_dir(&folder).unwrap();
        fs::write(dir.path().join("secret"), "secret").unwrap();
        symlink("../secret", folder.join("link")).unwrap();
        for (mode, opens) in [(0o755, true), (0o777, false)] {
            fs::set_permissions(&folder, Permissions::from_mode(mode)).unwrap();
            assert_eq!(open(&folder.join("link"), OFlags::RDONLY).is_ok(), opens);
        }
    }

    #[test]
    fn a_user_may_name_only_what_they_can_read() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("base");
        fs::write(&file, "base").unwrap();
        let is_root = rustix::process::geteuid().is_root();
        for (folder_mode, file_mode, is_open) in [(0o755, 0o644, true), (0o755, 0o600, false), (0o700, 0o644, false)] {
            fs::set_permissions(dir.path(), Permissions::from_mode(folder_mode)).unwrap();
            fs::set_permissions(&file, Permissions::from_mode(file_mode)).unwrap();
            let may = |owner| may_read(owner, &file, &WaitLimits::unstoppable(300)).unwrap();
            assert_eq!([may(61001), may(0)], [is_open || !is_root, true]);
        }
    }
}
