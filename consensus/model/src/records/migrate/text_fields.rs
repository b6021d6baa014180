//! Earlier releases put some facts into text fields. This module converts between those texts and the typed fields of
//! the model, and no other code reads or writes them.
//!
//! A zone at the previous level must store exactly these texts for its other nodes, so they are the only stored form.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;

use crate::limits::WARNING_LEN_MAX;
use crate::records::{CopyFault, FolderBirthTime, InnerMount, RootMount, SourceMounts, TaskContent};

const MOUNT_POINT: &str = "a mounted file system";
const PLAIN_DIRECTORY: &str = "a plain directory";
/// Prefix of the `below` entry with a birth time.
/// Older releases skip an entry that begins with a slash.
const BORN: &str = "/born ";
/// Ends each entry of `below` that is no persistent mount.
const NOT_PERSISTENT: char = '/';
const ARCHIVED: &str = "its store has moved it to an archive";
/// The warnings for a folder that was seen itself, and whose content is unknown.
const ONLY_CONTENT_UNREAD: [&str; 2] = [": cannot list: ", ": cannot enter: "];

/// The reason in the warning for a folder that a backup left to a stricter source.
pub const RESTRICTED_NOTE: &str = "left out, because it is write-only or restricted to other targets";

/// The stored form of [`SourceMounts`].
#[derive(Serialize, Deserialize)]
pub(crate) struct MountTexts {
    mount: String,
    /// Sorted.
    #[serde(default)]
    below: Vec<String>,
}

impl From<MountTexts> for SourceMounts {
    fn from(texts: MountTexts) -> Self {
        let mut mounts = Self { root: parse_root(&texts.mount), ..Self::default() };
        if mounts.root.is_none() && !texts.mount.is_empty() {
            mounts.workload_record = Some(texts.mount);
        }
        for text in texts.below {
            if let Some(birth) = parse_birth(&text) {
                mounts.birth = Some(birth);
            } else if let Some(path) = text.strip_suffix(NOT_PERSISTENT) {
                mounts.below.insert(InnerMount { path: path.to_owned(), is_persistent: false });
            } else {
                mounts.below.insert(InnerMount { path: text, is_persistent: true });
            }
        }
        mounts
    }
}

impl From<SourceMounts> for MountTexts {
    fn from(mounts: SourceMounts) -> Self {
        let mount = mounts.workload_record.or(mounts.root.map(root_text)).unwrap_or_default();
        let mut below = Vec::from_iter(mounts.birth.map(birth_text));
        for InnerMount { mut path, is_persistent } in mounts.below {
            if !is_persistent {
                path.push(NOT_PERSISTENT);
            }
            below.push(path);
        }
        below.sort_unstable();
        Self { mount, below }
    }
}

fn parse_root(text: &str) -> Option<RootMount> {
    let parts = text.strip_suffix(')').and_then(|text| text.split_once(" ("));
    let (kind, identity) = parts.map_or((text, None), |(kind, identity)| (kind, Some(identity.to_owned())));
    matches!(kind, MOUNT_POINT | PLAIN_DIRECTORY).then_some(RootMount { is_mount_point: kind == MOUNT_POINT, identity })
}

fn root_text(root: RootMount) -> String {
    let kind = if root.is_mount_point { MOUNT_POINT } else { PLAIN_DIRECTORY };
    root.identity.map_or_else(|| kind.to_owned(), |identity| format!("{kind} ({identity})"))
}

fn parse_birth(text: &str) -> Option<FolderBirthTime> {
    let (folder, root) = text.strip_prefix(BORN)?.strip_suffix(NOT_PERSISTENT)?.split_once(' ')?;
    Some(FolderBirthTime { folder: folder.parse().ok(), root: root.parse().ok() })
}

fn birth_text(birth: FolderBirthTime) -> String {
    let text = |time: Option<i128>| time.map_or_else(|| "-".to_owned(), |nanos| nanos.to_string());
    format!("{BORN}{} {}{NOT_PERSISTENT}", text(birth.folder), text(birth.root))
}

impl From<Text> for CopyFault {
    fn from(text: Text) -> Self {
        if text == ARCHIVED { Self::Archived } else { Self::Other(text) }
    }
}

impl From<CopyFault> for Text {
    fn from(fault: CopyFault) -> Self {
        match fault {
            CopyFault::Archived => Text::plain(ARCHIVED),
            CopyFault::Other(text) => text,
        }
    }
}

/// The paths that a backup could not read, as its first warnings name them.
#[derive(Debug)]
pub struct UnreadPaths {
    /// Paths as they are shown, and whether each was seen itself.
    paths: BTreeMap<String, bool>,
    /// Some unread paths have no warning, or a truncated one.
    pub is_incomplete: bool,
}

impl TaskContent {
    /// The folders that this backup left to stricter sources, as they are shown.
    pub fn restricted_paths(&self) -> impl Iterator<Item = &str> {
        self.warnings.iter().filter_map(|warning| warning.english().strip_suffix(RESTRICTED_NOTE)?.strip_suffix(": "))
    }

    pub fn unread_paths(&self) -> UnreadPaths {
        let count = self.stats.unread;
        let mut paths = BTreeMap::new();
        let mut is_incomplete = count > self.warnings.len() as u64 || self.stats.is_part();
        for text in self.warnings.iter().take(usize::try_from(count).unwrap_or(usize::MAX)).map(Text::english) {
            // A long path has lost its middle.
            is_incomplete |= text.len() > WARNING_LEN_MAX - 24 && text.contains('…');
            // A path may itself contain ": ", so each prefix is recorded.
            for (path, why) in text.match_indices(": ").map(|(end, _)| text.split_at(end)) {
                let was_seen = ONLY_CONTENT_UNREAD.iter().any(|what| why.starts_with(what));
                *paths.entry(path.to_owned()).or_insert(true) &= was_seen;
            }
        }
        UnreadPaths { paths, is_incomplete }
    }
}

impl UnreadPaths {
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Whether this path is unread, or a folder above it. The path is given as it is shown.
    pub fn covers(&self, path: &str) -> bool {
        let is_below_unread_root = !path.is_empty() && self.paths.contains_key("");
        self.paths.get(path) == Some(&false)
            || is_below_unread_root
            || path.match_indices('/').any(|(end, _)| self.paths.contains_key(&path[..end]))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stored_mounts_get_typed_fields_and_are_written_back_unchanged() {
        let root = |is_mount_point, identity: Option<&str>| SourceMounts {
            root: Some(RootMount { is_mount_point, identity: identity.map(String::from) }),
            ..SourceMounts::default()
        };
        let inner = |path: &str, is_persistent| InnerMount { path: path.into(), is_persistent };
        let on_xfs = SourceMounts {
            birth: Some(FolderBirthTime { folder: Some(7), root: None }),
            below: [inner("#a", true), inner("ram", false), inner("ram disk", true)].into(),
            ..root(false, None)
        };
        let docker = SourceMounts {
            below: [inner("/mnt/disk", true)].into(),
            workload_record: Some(r#"{"was_calm":true}"#.into()),
            ..SourceMounts::default()
        };
        for (mount, below, typed) in [
            ("", vec![], SourceMounts::default()),
            ("a mounted file system", vec![], root(true, None)),
            ("a plain directory (ext4 a8416ee729cedba3)", vec![], root(false, Some("ext4 a8416ee729cedba3"))),
            ("a mounted file system (cifs //nas/photos (old))", vec![], root(true, Some("cifs //nas/photos (old)"))),
            ("a plain directory", vec!["#a", "/born 7 -/", "ram disk", "ram/"], on_xfs),
            (r#"{"was_calm":true}"#, vec!["/mnt/disk"], docker),
        ] {
            let stored = json!({"mount": mount, "below": below});
            assert_eq!(serde_json::from_value::<SourceMounts>(stored.clone()).unwrap(), typed);
            assert_eq!(json!(typed), stored);
        }
    }

    #[test]
    fn an_archived_copy_is_stored_with_the_text_of_earlier_releases() {
        let stored = json!("its store has moved it to an archive");
        assert_eq!(json!(CopyFault::Archived), stored);
        assert_eq!(serde_json::from_value::<CopyFault>(stored).unwrap(), CopyFault::Archived);
    }
}
