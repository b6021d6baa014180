//! Read-only snapshots of btrfs subvolumes. Each is made in the root of its subvolume.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{PlannedSnapshot, SnapshotError, SnapshotRecord, io_at, tool};
use crate::excludes::own::BTRFS_PREFIX;

/// The root of every subvolume has this inode number.
const SUBVOLUME_INO: u64 = 256;

fn btrfs(args: &[&str], path: &Path) -> Command {
    let mut c = Command::new("btrfs");
    c.args(args).arg(path);
    c
}

/// The root of the subvolume that holds a path, as far as it is mounted.
fn subvolume(path: &Path) -> Result<PathBuf, SnapshotError> {
    let look = |p: &Path| std::fs::metadata(p).map(|m| (m.dev(), m.ino())).map_err(io_at("cannot inspect", p));
    let (dev, _) = look(path)?;
    for p in path.ancestors() {
        match look(p)? {
            (d, SUBVOLUME_INO) if d == dev => return Ok(p.to_owned()),
            (d, _) if d != dev => break,
            _ => {}
        }
    }
    Err(SnapshotError::Unfit(t!("the root of its subvolume is not mounted")))
}

pub fn plan(path: &Path, name: &str, apart: bool) -> Result<PlannedSnapshot, SnapshotError> {
    let root = subvolume(path)?;
    let inside = path.strip_prefix(&root).unwrap_or(Path::new("")).to_owned();
    if !apart {
        refuse_subvolumes_below(&root, &inside)?;
    }
    let snapshot = root.join(format!("{BTRFS_PREFIX}{name}"));
    let mut make = btrfs(&["subvolume", "snapshot", "-r"], &root);
    make.arg(&snapshot);
    let read = if inside.as_os_str().is_empty() { snapshot.clone() } else { snapshot.join(inside) };
    Ok(PlannedSnapshot { made: SnapshotRecord::Btrfs { path: snapshot }, read, make: vec![make] })
}

/// A snapshot ends at subvolumes below: each shows as an empty directory.
fn refuse_subvolumes_below(root: &Path, inside: &Path) -> Result<(), SnapshotError> {
    let shown = tool(&mut btrfs(&["subvolume", "show"], root))?;
    let own = Path::new(shown.lines().next().unwrap_or("/").trim());
    let own = own.strip_prefix("/").unwrap_or(own).to_owned();
    let listed = tool(&mut btrfs(&["subvolume", "list", "-o"], root))?;
    let below = listed.lines().filter_map(|l| l.split_once(" path ")).map(|(_, p)| Path::new(p));
    let below = below.filter_map(|p| p.strip_prefix(&own).ok());
    let ours = |p: &Path| p.to_str().is_some_and(|t| t.starts_with(BTRFS_PREFIX));
    match below.filter(|p| !ours(p)).find(|p| p.starts_with(inside)) {
        Some(p) => Err(SnapshotError::Unfit(t!(
            "{} is a subvolume inside it and would be missing from a snapshot: exclude it with --one-file-system, or \
             add it as a separate source",
            root.join(p).display()
        ))),
        None => Ok(()),
    }
}

pub fn remove(path: &Path) -> Result<(), SnapshotError> {
    let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
    if !name.starts_with(BTRFS_PREFIX) {
        return Err(SnapshotError::Unfit(t!("{} is not a snapshot created by Zoneward", path.display())));
    }
    match std::fs::symlink_metadata(path) {
        // It was recorded but never created, or its file system is not mounted now, and it will be found later.
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => match path.parent().map(subvolume_is_there) {
            Some(true) => Ok(()),
            _ => Err(io_at("cannot inspect", path)(e)),
        },
        Err(e) => Err(io_at("cannot inspect", path)(e)),
        // Its record may be removed only once the deletion is committed.
        Ok(_) => tool(&mut btrfs(&["subvolume", "delete", "--commit-after"], path)).map(|_| ()),
    }
}

fn subvolume_is_there(root: &Path) -> bool {
    std::fs::metadata(root).is_ok_and(|m| m.ino() == SUBVOLUME_INO)
}
