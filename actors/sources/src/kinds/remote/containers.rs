//! VeraCrypt sets a container's time back after each use, and its size never changes. So no listing shows that it has
//! changed.
//!
//! Once a week, all stored files that may be containers are read again.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_model::health::safety_rating::WEEK_MS;
use zoneward_sectors::beneath::split;
use zoneward_sectors::crypto;
use zoneward_sectors::ids::Digest;
use zoneward_sectors::ransomware::content_profile::ContentKind;
use zoneward_sectors::tree::entry::{Entry, EntryKind};

const ENDINGS: [&[u8]; 4] = [b".hc", b".tc", b".vc", b".luks"];
/// A container is made of whole sectors, and its headers alone take 256 KiB.
const SECTOR_LEN: u64 = 512;
const LEN_MIN: u64 = 256 << 10;
const OWED_MAX: usize = 10_000;

pub(super) fn file_id(path: &[u8]) -> Digest {
    crypto::sha256(&[path])
}

pub(super) fn is_named_container(path: &[u8]) -> bool {
    let path = path.to_ascii_lowercase();
    ENDINGS.iter().any(|ending| path.ends_with(ending))
}

/// People hide a container under any name. It has no signature, and looks random from its first byte.
fn may_be_container(entry: &Entry) -> bool {
    if entry.meta.kind != EntryKind::File {
        return false;
    }
    let is_noise = match entry.form.kind {
        ContentKind::Garbled => true,
        // Below feature level 5, the catalog lacks this.
        ContentKind::Unknown => !split(&entry.path).1.contains(&b'.'),
        _ => false,
    };
    (is_noise && has_container_size(entry.meta.size)) || is_named_container(&entry.path)
}

pub(super) fn has_container_size(size: u64) -> bool {
    size >= LEN_MIN && size.is_multiple_of(SECTOR_LEN)
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Containers {
    /// When they were last all due.
    due_ms: Option<u64>,
    /// Those that have not been read since.
    owed: BTreeSet<Digest>,
    #[serde(skip)]
    are_all_due: bool,
}

impl Containers {
    /// Begins a survey of a source that was added at `added_ms`.
    pub fn begin(&mut self, added_ms: u64, now_ms: u64) {
        self.are_all_due = self.due_ms.unwrap_or(added_ms).abs_diff(now_ms) >= WEEK_MS;
        if self.are_all_due {
            self.due_ms = Some(now_ms);
            self.owed.clear();
        }
    }

    /// Takes the inode from a stored entry that must be read again. Then the comparison does not trust it.
    pub fn marked(&mut self, mut stored: Entry) -> Entry {
        if (!self.are_all_due && self.owed.is_empty()) || !may_be_container(&stored) {
            return stored;
        }
        let id = file_id(&stored.path);
        if self.are_all_due && self.owed.len() < OWED_MAX {
            self.owed.insert(id);
        }
        if self.are_all_due || self.owed.contains(&id) {
            stored.meta.ino = 0;
        }
        stored
    }

    pub fn note_read(&mut self, path: &[u8]) {
        if !self.owed.is_empty() {
            self.owed.remove(&file_id(path));
        }
    }
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::tree::entry::Meta;

    use super::*;
    use crate::kinds::shared::workload::meta_of;

    fn read_again(containers: &mut Containers, now_ms: u64) -> Vec<&'static str> {
        containers.begin(0, now_ms);
        let mut all = Vec::new();
        for (name, size, form) in [
            ("Vault.HC", 1000, ContentKind::Unknown),
            ("holiday.mp4", 1 << 20, ContentKind::Garbled),
            ("film.mp4", 1 << 20, ContentKind::Sound),
            ("sealed.gpg", (1 << 20) + 7, ContentKind::Garbled),
            ("library.dll", 1 << 20, ContentKind::Unknown),
        ] {
            let (xattrs, link, extents) = Default::default();
            let meta = Meta { size, ino: 1, ..meta_of(EntryKind::File) };
            let entry = Entry { path: name.into(), meta, xattrs, link, extents, unsteady: false, form: form.into() };
            if containers.marked(entry).meta.ino == 0 {
                all.push(name);
            }
        }
        all
    }

    #[test]
    fn containers_are_due_each_week_until_they_are_read() {
        let mut containers = Containers::default();
        assert!(read_again(&mut containers, WEEK_MS - 1).is_empty());
        assert_eq!(read_again(&mut containers, WEEK_MS), ["Vault.HC", "holiday.mp4"]);
        containers.note_read(b"Vault.HC");
        assert_eq!(read_again(&mut containers, WEEK_MS + 1), ["holiday.mp4"]);
        assert_eq!(read_again(&mut containers, 2 * WEEK_MS), ["Vault.HC", "holiday.mp4"]);
    }
}
