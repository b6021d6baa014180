//! A node's record of the file systems under a source, so that it detects a disk that is not mounted.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;

use crate::limits::MOUNTS_MAX;
use crate::records::migrate::text_fields::MountTexts;

/// The file system of a source's root, and others mounted inside the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "MountTexts", into = "MountTexts")]
pub struct SourceMounts {
    /// Only a folder has one.
    pub root: Option<RootMount>,
    /// Only a folder on XFS has one.
    pub birth: Option<FolderBirthTime>,
    pub below: BTreeSet<InnerMount>,
    /// For a source that is no folder: the JSON with which the next backup detects that it was emptied or exchanged.
    pub workload_record: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RootMount {
    /// Whether a file system is mounted on the root itself.
    pub is_mount_point: bool,
    /// The file system's type and a name that outlives a restart, such as `ext4 0e1f…`.
    pub identity: Option<String>,
}

/// A folder on which another file system is mounted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InnerMount {
    /// Relative to a folder source. Absolute for a Docker source.
    pub path: String,
    /// Whether its content outlives a restart, unlike that of `tmpfs`.
    pub is_persistent: bool,
}

/// When a folder was created, and the root of its file system if that can be seen. Nanoseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FolderBirthTime {
    pub folder: Option<i128>,
    pub root: Option<i128>,
}

impl SourceMounts {
    pub fn is_mount_point(&self) -> bool {
        self.root.as_ref().is_some_and(|root| root.is_mount_point)
    }

    pub fn identity(&self) -> Option<&str> {
        self.root.as_ref()?.identity.as_deref()
    }

    /// Whether something is mounted on this folder.
    pub fn is_mounted(&self, folder: &str) -> bool {
        self.below.iter().any(|mount| mount.path == folder)
    }

    /// A copy with only some of the inner mounts.
    pub fn keeping(&self, is_kept: impl Fn(&InnerMount) -> bool) -> Self {
        let mut kept = self.clone();
        kept.below.retain(is_kept);
        kept
    }

    /// Drops the inner mounts beyond [`MOUNTS_MAX`]. A birth time counts as one.
    pub fn limited(mut self) -> Self {
        let max = MOUNTS_MAX - usize::from(self.birth.is_some());
        self.below = self.below.into_iter().take(max).collect();
        self
    }
}

impl fmt::Display for RootMount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_mount_point { "a mounted file system" } else { "a plain directory" };
        match &self.identity {
            Some(identity) => t!("{kind:t} ({identity})").fmt(f),
            None => Text::from(kind).fmt(f),
        }
    }
}

impl FolderBirthTime {
    /// Whether both are on one file system; `None` if unknown. Different folders prove nothing.
    pub fn is_same_disk(self, other: Self) -> Option<bool> {
        if let Some(root) = self.root
            && let Some(other_root) = other.root
        {
            return Some(root == other_root);
        }
        let is_same_folder = self.folder? == other.folder?;
        if is_same_folder { Some(true) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_roots_decide_and_folders_can_only_confirm() {
        let at = |folder, root| FolderBirthTime { folder, root };
        for (one, other, expected) in [
            (at(Some(1), Some(5)), at(Some(2), Some(5)), Some(true)),
            (at(Some(1), Some(5)), at(Some(1), Some(6)), Some(false)),
            (at(Some(1), Some(5)), at(Some(1), None), Some(true)),
            (at(Some(1), None), at(Some(2), Some(5)), None),
            (at(None, None), at(None, None), None),
        ] {
            assert_eq!(one.is_same_disk(other), expected, "{one:?} {other:?}");
        }
    }
}
