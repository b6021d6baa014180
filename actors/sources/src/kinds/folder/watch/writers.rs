//! The files that running programs may change without an event: through a memory map, or by asynchronous writes.
//!
//! Closing such a file raises an event. Until then only `/proc` shows it, as far as this user has access.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::io::{BufRead, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use zoneward_sectors::scan::walk::ScanScope;
use zoneward_zone::mounts::{mount_of, mounts, parse};

/// A program that hangs on a share may keep its list of maps locked.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The thread that got no answer. No other is started while it hangs.
static HANGING: Mutex<Option<JoinHandle<bool>>> = Mutex::new(None);

#[derive(Default)]
pub(super) struct Writers {
    pub paths: ScanScope,
    /// A program in a container knows its files by other paths.
    pub inodes: HashSet<u64>,
}

/// The files at or below `root` that are open or mapped for writing. `None` if `/proc` does not answer.
pub(super) fn in_folder(root: &Path) -> Option<Writers> {
    if HANGING.lock().as_ref().is_some_and(|thread| !thread.is_finished()) {
        return None;
    }
    let (answer, asked) = std::sync::mpsc::channel();
    let root = root.to_owned();
    let thread =
        std::thread::Builder::new().name("writers".into()).spawn(move || answer.send(ask(&root)).is_ok()).ok()?;
    asked.recv_timeout(TIMEOUT).inspect_err(|_| *HANGING.lock() = Some(thread)).ok()?
}

fn lines(path: &Path) -> impl Iterator<Item = Vec<u8>> + use<> {
    std::fs::File::open(path).into_iter().flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok))
}

fn ask(root: &Path) -> Option<Writers> {
    let all = mounts().ok()?;
    let mut found = Writers::default();
    let inside = all.iter().filter(|m| m.point.starts_with(root)).cloned();
    let devices: HashSet<String> = inside.chain(mount_of(&all, root)).map(|m| m.number).collect();
    let own_view = std::fs::read_link("/proc/self/ns/mnt").ok();
    for process in std::fs::read_dir("/proc").ok()?.flatten() {
        if process.file_name().to_str().is_none_or(|name| name.parse::<u32>().is_err()) {
            continue;
        }
        let process = process.path();
        let is_apart = std::fs::read_link(process.join("ns/mnt")).ok() != own_view;
        let mut note = |path: &Path, inode: &dyn Fn() -> Option<u64>| match path.strip_prefix(root) {
            Ok(path) => found.paths.add(path.as_os_str().as_bytes()),
            Err(_) if is_apart && path.is_absolute() => found.inodes.extend(inode().filter(|inode| *inode != 0)),
            Err(_) => {}
        };
        for line in lines(&process.join("maps")) {
            if let Some((device, inode, path)) = shared_map(&line) {
                note(path, &|| devices.contains(&device).then_some(inode));
            }
        }
        let its_mounts = LazyCell::new(|| {
            let all = lines(&process.join("mountinfo")).filter_map(|line| parse(&line));
            all.filter(|m| devices.contains(&m.number)).map(|m| m.id).collect::<HashSet<_>>()
        });
        for file in std::fs::read_dir(process.join("fd")).into_iter().flatten().flatten() {
            // The link's mode is the file's open mode. The file itself is not touched: its share may hang.
            if file.metadata().is_ok_and(|link| link.mode() & 0o200 != 0)
                && let Ok(path) = std::fs::read_link(file.path())
            {
                note(&path, &|| {
                    let info = std::fs::read_to_string(process.join("fdinfo").join(file.file_name())).ok()?;
                    let number =
                        |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
                    its_mounts.contains(&number("mnt_id:")?).then(|| number("ino:"))?
                });
            }
        }
    }
    Some(found)
}

/// Device, inode and path in a line of `maps`, if writes reach the file: `range rights offset device inode path`.
fn shared_map(line: &[u8]) -> Option<(String, u64, &Path)> {
    let mut fields = line.splitn(6, |b| *b == b' ');
    fields.nth(1).filter(|rights| matches!(rights, [_, b'w', _, b's']))?;
    let (major, minor) = str::from_utf8(fields.nth(1)?).ok()?.split_once(':')?;
    let device = format!("{}:{}", u32::from_str_radix(major, 16).ok()?, u32::from_str_radix(minor, 16).ok()?);
    let inode = str::from_utf8(fields.next()?).ok()?.parse().ok()?;
    Some((device, inode, Path::new(std::ffi::OsStr::from_bytes(fields.next()?.trim_ascii_start()))))
}
