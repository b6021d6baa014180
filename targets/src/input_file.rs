//! A file named on the command line is not always the user's own plain file. A secret manager writes into a pipe.
//! Docker, Kubernetes and systemd provide a file whose mode nobody can change. A typo names a device that never ends.
//!
//! Each option that reads a file does it here, so all take the same input, and none reads or waits without a bound.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags, StatVfsMountFlags, fcntl_setfl, makedev, statvfs};
use zeroize::Zeroizing;

/// How long a named pipe may be without a writer. A writer that has opened it may take any time, as to ask for a PIN.
const WRITER_WAIT: Timespec = Timespec { tv_sec: 10, tv_nsec: 0 };
/// Bytes that are reserved at once. A buffer that grows leaves copies of a secret behind.
const RESERVED_LEN: u64 = 64 << 10;
/// Where Docker, Podman, Kubernetes and systemd put secrets by default.
const SECRET_FOLDERS: [&str; 3] = ["/run/secrets", "/var/run/secrets", "/run/credentials"];

/// The device and the inode of a pipe.
pub type PipeId = (u64, u64);

/// The pipes that were read. Each gives its content once, and a command may need a secret twice.
static PIPES: Mutex<BTreeMap<PipeId, Zeroizing<Vec<u8>>>> = Mutex::new(BTreeMap::new());

/// Reads a file or a pipe of at most `len_max` bytes. `-` is standard input.
pub fn read(path: &Path, len_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let Some(pipe) = pipe_of(path) else { return read_once(path, len_max, &WRITER_WAIT) };
    let mut pipes = PIPES.lock();
    if let Some(bytes) = pipes.get(&pipe) {
        return Ok(bytes.clone());
    }
    let bytes = read_once(path, len_max, &WRITER_WAIT)?;
    pipes.insert(pipe, bytes.clone());
    Ok(bytes)
}

/// `None` unless the path names something that can be read only once.
pub fn pipe_of(path: &Path) -> Option<PipeId> {
    let meta = if is_stdin(path) { stdin().ok()?.metadata().ok()? } else { path.metadata().ok()? };
    if is_stdin(path) || is_pipe(&meta) { Some((meta.dev(), meta.ino())) } else { None }
}

fn is_pipe(meta: &Metadata) -> bool {
    meta.file_type().is_fifo() || meta.file_type().is_socket()
}

/// `/dev/stdin` cannot be opened by its name if it is a socket, or a pipe of the user before `sudo -u`.
fn is_stdin(path: &Path) -> bool {
    path == Path::new("-") || (path == Path::new("/dev/stdin") && path.metadata().is_ok_and(|meta| is_pipe(&meta)))
}

fn stdin() -> io::Result<File> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

/// Opens a named pipe without waiting for its writer.
fn open(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOCTTY | OFlags::NONBLOCK;
    let file = rustix::fs::open(path, flags, Mode::empty())?;
    fcntl_setfl(&file, OFlags::empty())?;
    Ok(file.into())
}

fn read_once(path: &Path, len_max: u64, writer_wait: &Timespec) -> io::Result<Zeroizing<Vec<u8>>> {
    let file = if is_stdin(path) { stdin()? } else { open(path)? };
    let meta = file.metadata()?;
    let is_device = meta.file_type().is_char_device() || meta.file_type().is_block_device();
    let is_null = meta.file_type().is_char_device() && meta.rdev() == makedev(1, 3);
    if is_device && !is_null && !file.is_terminal() {
        return Err(io::Error::other(t!("it is a device file: specify a regular file or a pipe")));
    }
    let mut is_silent = false;
    if meta.file_type().is_fifo() {
        is_silent =
            rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&file, PollFlags::IN)], Some(writer_wait)))? == 0;
    }
    // A pipe without a writer ends at once.
    let mut bytes = Zeroizing::new(Vec::with_capacity(len_max.min(RESERVED_LEN) as usize + 1));
    file.take(len_max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > len_max {
        return Err(io::Error::other(t!("it is longer than {len_max} bytes")));
    }
    if is_silent && bytes.is_empty() {
        return Err(io::Error::other(t!("no program is writing to this pipe")));
    }
    Ok(bytes)
}

/// Whether a file with a secret is open to other users, so that its owner should `chmod` it.
pub fn others_can_read(path: &Path) -> bool {
    path.metadata().is_ok_and(|meta| meta.is_file() && meta.mode() & 0o077 != 0) && !is_handed_over(path)
}

/// Whether that looks like an oversight. The mode of a file that nobody may write was chosen by somebody.
pub fn is_left_open(path: &Path) -> bool {
    others_can_read(path) && path.metadata().is_ok_and(|meta| !meta.permissions().readonly())
}

/// Whether Docker, Kubernetes or systemd has placed this file. They keep others out by mounts, whatever its mode says.
fn is_handed_over(path: &Path) -> bool {
    let Ok(file) = path.canonicalize() else { return false };
    let of_unit = std::env::var_os("CREDENTIALS_DIRECTORY").and_then(|folder| Path::new(&folder).canonicalize().ok());
    // The files of a volume of Kubernetes are links through `..data`.
    let is_in_volume = file.ancestors().skip(1).any(|folder| folder.join("..data").is_symlink());
    SECRET_FOLDERS.iter().any(|folder| file.starts_with(folder))
        || of_unit.is_some_and(|folder| file.starts_with(folder))
        || is_in_volume
        || is_mounted_alone(&file)
}

/// Whether the file is a read-only mount of its own, as a secret with a chosen path is in a container.
fn is_mounted_alone(file: &Path) -> bool {
    let Some(folder) = file.parent() else { return false };
    let device = |path: &Path| path.metadata().ok().map(|meta| meta.dev());
    is_read_only(file) && (!is_read_only(folder) || device(file) != device(folder))
}

pub fn is_read_only(path: &Path) -> bool {
    statvfs(path).is_ok_and(|disk| disk.f_flag.contains(StatVfsMountFlags::RDONLY))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn named_pipe(path: &Path) {
        rustix::fs::mknodat(rustix::fs::CWD, path, rustix::fs::FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
    }

    #[test]
    fn a_pipe_gives_its_content_to_each_reader() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        named_pipe(&pipe);
        std::thread::scope(|scope| {
            scope.spawn(|| fs::write(&pipe, "secret").unwrap());
            assert_eq!(*read(&pipe, 6).unwrap(), b"secret");
        });
        assert_eq!(*read(&pipe, 6).unwrap(), b"secret");
        assert!(!others_can_read(&pipe));
    }

    #[test]
    fn what_would_never_end_is_refused_with_its_cause() {
        let dir = tempfile::tempdir().unwrap();
        named_pipe(&dir.path().join("pipe"));
        fs::write(dir.path().join("long"), "1234567").unwrap();
        let no_wait = Timespec { tv_sec: 0, tv_nsec: 0 };
        for (name, cause) in
            [("pipe", "no program is writing"), ("long", "longer than 6"), ("/dev/zero", "is a device")]
        {
            let said = read_once(&dir.path().join(name), 6, &no_wait).unwrap_err().to_string();
            assert!(said.contains(cause), "{name}: {said}");
        }
        assert!(read(Path::new("/dev/null"), 6).unwrap().is_empty());
    }

    #[test]
    fn the_mode_of_a_file_counts_unless_kubernetes_has_placed_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("..2027_01_02/password");
        fs::create_dir(dir.path().join("..2027_01_02")).unwrap();
        fs::write(&file, "secret").unwrap();
        for (mode, judged) in [(0o600, [false, false]), (0o444, [true, false]), (0o644, [true, true])] {
            fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
            assert_eq!([others_can_read(&file), is_left_open(&file)], judged, "{mode:o}");
        }
        symlink("..2027_01_02", dir.path().join("..data")).unwrap();
        symlink("..data/password", dir.path().join("password")).unwrap();
        assert!(!others_can_read(&dir.path().join("password")));
    }
}
