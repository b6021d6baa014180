//! Tells XFS file systems apart where their UUID cannot be had.
//!
//! XFS makes its `f_fsid` of the device's number, and services and containers may see no `/dev/disk`. But everybody sees
//! when a folder was made, to the nanosecond, and no call can set that time. The root folder is as old as its file system.

use std::path::Path;

use rustix::fs::AtFlags;
use zoneward_sectors::kernel::{birth, mount_id};

use super::Mount;

/// Begins a birth among the folders of a ground. No folder in a source begins with a slash, and older releases pass over
/// one that does not exist.
const BORN: &str = "/born ";

/// When a folder was made, and the root of its file system if that can be seen. Nanoseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Birth {
    folder: Option<i128>,
    root: Option<i128>,
}

/// `None` if another mount hides the path, or the kernel or the file system is too old to know.
fn born(path: &Path, mount: &Mount) -> Option<i128> {
    mount_id(path, AtFlags::NO_AUTOMOUNT).ok()?.filter(|id| *id == mount.id)?;
    birth(path, AtFlags::NO_AUTOMOUNT).map(|(secs, nanos)| i128::from(secs) * 1_000_000_000 + i128::from(nanos))
}

impl Birth {
    /// The birth of a path in a mount; `None` on other file systems than XFS.
    pub fn of(path: &Path, mount: &Mount, all: &[Mount]) -> Option<Self> {
        if mount.fs_type != "xfs" {
            return None;
        }
        // Only a root on the way to the path is asked: another one may lie behind a share that never answers.
        let is_root = |m: &&Mount| m.number == mount.number && m.root == Path::new("/") && path.starts_with(&m.point);
        Some(Self { folder: born(path, mount), root: all.iter().filter(is_root).find_map(|m| born(&m.point, m)) })
    }

    /// The last slash marks an entry that need not last.
    pub fn to_text(self) -> String {
        let [folder, root] = [self.folder, self.root].map(|t| t.map_or_else(|| "-".into(), |t| t.to_string()));
        format!("{BORN}{folder} {root}/")
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (folder, root) = text.strip_prefix(BORN)?.strip_suffix('/')?.split_once(' ')?;
        Some(Self { folder: folder.parse().ok(), root: root.parse().ok() })
    }

    /// Whether both lie on one file system; `None` if nothing tells. A younger folder may be on the same one.
    pub fn is_same_disk(self, other: Self) -> Option<bool> {
        let same = |a: Option<i128>, b: Option<i128>| Some(a? == b?);
        same(self.root, other.root).or(same(self.folder, other.folder).filter(|same| *same))
    }
}
