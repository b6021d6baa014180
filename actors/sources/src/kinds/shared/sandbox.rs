//! Runs the programs that parse a guest's disk. The guest controls every byte, so root runs them as an unused user, in
//! namespaces without a network.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Permissions};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use zoneward_sectors::child::{OF_DISK_PARSERS, inherit_only};
use zoneward_zone::errors::WorkloadError;

use super::image::slice::Slice;
use super::tool::{Tool, WaitLimits, program};

type Result<T> = std::result::Result<T, WorkloadError>;

/// User ids that neither systemd nor `useradd` gives out. A container may have only the small ones.
/// `nobody` would not do, because its other processes could read the parser's memory and descriptors.
const UNUSED_IDS: Range<u32> = 0x7000_0000..0x7ffe_0000;
const UNUSED_SMALL_IDS: Range<u32> = 60706..61184;
/// The disk's name in the namespace. Some programs resolve each link, so a descriptor would not do.
const INSIDE: &str = "/dev/shm/disk";
/// Puts the file `$0` there with the program `mount` in `$1`. `partclone` opens its output by name.
const SHOW_DISK: &str = r#"exec 3<"$0" && mkdir -p /dev/shm && "$1" -n -t tmpfs -o size=64k tmpfs /dev/shm && : >/dev/shm/disk &&
"$1" -n -c --bind /proc/self/fd/3 /dev/shm/disk && chmod 666 /proc/self/fd/1"#;

/// A user id that no account and no other program has, if we are root. Any process could read the memory and the
/// descriptors of one with the same id.
pub fn unused_id() -> Option<u32> {
    let uid_map = || std::fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    rustix::process::geteuid().is_root().then(|| unused_id_in(&uid_map()))
}

fn unused_id_in(uid_map: &str) -> u32 {
    let is_mapped = |ids: &Range<u32>, line: &str| {
        let numbers = Vec::from_iter(line.split_whitespace().flat_map(str::parse::<u64>));
        matches!(numbers[..], [first, _, count] if first <= u64::from(ids.start) && first + count >= u64::from(ids.end))
    };
    let has_all = uid_map.is_empty() || uid_map.lines().any(|line| is_mapped(&UNUSED_IDS, line));
    let ids = if has_all { UNUSED_IDS } else { UNUSED_SMALL_IDS };
    let mut random = [0; 4];
    zoneward_sectors::crypto::fill_random(&mut random);
    ids.start + u32::from_le_bytes(random) % (ids.end - ids.start)
}

pub(super) fn path_of(name: &str) -> Result<OsString> {
    Ok(program(name)?.get_program().to_owned())
}

/// The start of a call that runs as the user `id` in new namespaces. Before that, root runs `steps` there: they get
/// `file` as `$0`, and the program `mount` as `$1`. Options of `setpriv` may follow.
pub(crate) fn apart(steps: &str, file: &Path, id: u32) -> Result<Command> {
    let script = format!(r#"{steps} && shift && exec "$@" 3<&-"#);
    let mut call = Command::new(path_of("unshare")?);
    // Disks that are unmounted outside must not stay busy.
    call.args(["--mount", "--net", "--ipc", "--propagation=slave", "/bin/sh", "-c", &script]).arg(file);
    call.args([path_of("mount")?, path_of("setpriv")?]);
    call.args([&format!("--reuid={id}"), &format!("--regid={id}"), "--clear-groups", "--no-new-privs"]);
    Ok(call)
}

/// A disk or a range of one, as exposed to its parsers.
pub struct Sandbox {
    file: PathBuf,
    /// `None` if we are not root, and so cannot be another user.
    user: Option<u32>,
    _slice: Option<Slice>,
}

impl Sandbox {
    /// For a file of ours whose folder is closed to other users.
    pub fn of_window(file: &Path) -> Result<Self> {
        let user = unused_id();
        if user.is_some() {
            std::fs::set_permissions(file, Permissions::from_mode(0o666)).map_err(WorkloadError::at(file))?;
        }
        Ok(Self { file: file.to_owned(), user, _slice: None })
    }

    /// For reading a device or a file without changing its permissions. `folder` is private.
    pub fn of_disk(disk: &Path, len: u64, folder: &Path) -> Result<Self> {
        match unused_id() {
            None => Ok(Self { file: disk.to_owned(), user: None, _slice: None }),
            Some(_) => Self::of_range(disk, 0..len, folder),
        }
    }

    /// Like [`Self::of_disk`], for programs that take no offset.
    pub fn of_range(disk: &Path, range: Range<u64>, folder: &Path) -> Result<Self> {
        let slice = Slice::mount(File::open(disk).map_err(WorkloadError::at(disk))?, range, folder)?;
        Ok(Self { file: slice.path.clone(), user: unused_id(), _slice: Some(slice) })
    }

    /// The name by which its programs find the disk.
    pub fn disk(&self) -> &OsStr {
        if self.user.is_some() { INSIDE.as_ref() } else { self.file.as_ref() }
    }

    /// Runs a program without input. The disk is its last argument.
    pub fn run(&self, name: &str, options: &[&str], timeouts: &WaitLimits) -> Result<Tool> {
        Ok(Tool::start(name, self.call(name, "")?.args(options).arg(self.disk()), timeouts)?.close_input())
    }

    /// Builds a command. `harmless` are the exit codes that also count as success, as in `2|8`.
    pub fn call(&self, name: &str, harmless: &str) -> Result<Command> {
        let script = match harmless {
            "" => r#"exec "$0" "$@""#.to_owned(),
            _ => format!(r#""$0" "$@" || {{ code=$?; case $code in {harmless}) ;; *) exit $code ;; esac; }}"#),
        };
        let mut call = match self.user {
            Some(id) => apart(SHOW_DISK, &self.file, id)?,
            None => program("env")?,
        };
        bare(&mut call).args(["/bin/sh", "-c", &script]).arg(path_of(name)?);
        Ok(call)
    }

    /// A shell that may mount with FUSE. It has a user namespace for that, and all its processes end with it. Only for
    /// root.
    pub fn mounting_shell(&self) -> Result<Command> {
        let id = self.user.ok_or(std::io::Error::from(std::io::ErrorKind::PermissionDenied))?;
        // FUSE's library asks for the name of its user.
        let account = format!("parser:x:{id}:{id}::/:/bin/false");
        let steps = format!(
            r#"{SHOW_DISK} && umask 22 && echo {account} >/dev/shm/passwd && "$1" -n --bind /dev/shm/passwd /etc/passwd"#
        );
        let mut call = apart(&steps, &self.file, id)?;
        // Some systems require this capability to create a user namespace. It is dropped after that step.
        bare(&mut call).args(["--inh-caps=+sys_admin", "--ambient-caps=+sys_admin"]).arg(path_of("unshare")?);
        call.args(["--map-current-user", "--keep-caps", "--mount", "--pid", "--kill-child", "/bin/sh"]);
        Ok(call)
    }
}

/// Hides our environment from a program.
fn bare(call: &mut Command) -> &mut Command {
    inherit_only(OF_DISK_PARSERS, call);
    call.env("LC_ALL", "C.UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_parser_is_one_that_the_system_has_and_does_not_use() {
        assert!(UNUSED_IDS.contains(&unused_id_in("         0          0 4294967295\n")));
        assert!(UNUSED_SMALL_IDS.contains(&unused_id_in("0 1000 1\n1 100000 65536\n")));
    }
}
