//! Whoever is root on one machine can store a set-uid program of root, or a device node that opens a disk. Restoring
//! those on another machine would give that person root there too.
//!
//! So entries from elsewhere pass this filter. It drops devices and their hard links, the set-uid and set-gid bits of
//! all but folders, and `security.*` and `trusted.*` attributes. It counts all that it removes, for the report.

use std::collections::BTreeSet;

use super::MissingPropertyGroups;
use crate::extract::MissingProperty;
use crate::tree::entry::{Entry, EntryKind};

/// The set-uid and set-gid bits. On a folder they grant no privilege.
const SET_ID: u32 = 0o6000;

/// A filter over the entries of one catalog, in its order.
#[derive(Debug, Default)]
pub struct PrivilegeFilter {
    /// The user and group that get all entries, if the stored ones mean nothing here.
    owner: Option<(u32, u32)>,
    /// The paths of dropped devices that have hard links.
    devices: BTreeSet<Vec<u8>>,
    /// The counts of removed rights.
    pub taken: MissingPropertyGroups,
}

impl PrivilegeFilter {
    /// Also gives every entry to this user and group.
    pub fn owned_by(uid: u32, gid: u32) -> Self {
        Self { owner: Some((uid, gid)), ..Self::default() }
    }

    /// Removes an entry's privileges. Returns `false` if the entry must be skipped. Reports name it below `top`.
    pub fn pass(&mut self, top: &[u8], entry: &mut Entry) -> bool {
        let is_dir = entry.meta.kind == EntryKind::Dir;
        let meta = &mut entry.meta;
        let mut note = |lack| self.taken.count(lack, &super::join(top, &entry.path), is_dir);
        let is_device = matches!(meta.kind, EntryKind::CharDevice | EntryKind::BlockDevice);
        let is_link_to_device = meta.kind == EntryKind::HardLink && self.devices.contains(&entry.link);
        if is_device || is_link_to_device {
            note(MissingProperty::Device);
            if is_device && meta.nlink > 1 {
                self.devices.insert(entry.path.clone());
            }
            return false;
        }
        let before = (meta.mode, entry.xattrs.len());
        if !is_dir {
            meta.mode &= !SET_ID;
        }
        entry.xattrs.retain(|(name, _)| !name.starts_with(b"security.") && !name.starts_with(b"trusted."));
        if before != (meta.mode, entry.xattrs.len()) {
            note(MissingProperty::Rights);
        }
        if let Some(owner) = self.owner
            && owner != (meta.uid, meta.gid)
        {
            (meta.uid, meta.gid) = owner;
            note(MissingProperty::StoredOwner);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::entry::{Meta, Stamp};

    fn entry(path: &str, kind: EntryKind, link: &str) -> Entry {
        let time = Stamp::default();
        let meta = Meta {
            kind,
            mode: 0o7755,
            uid: 7,
            gid: 8,
            mtime: time,
            ctime: time,
            ino: 1,
            nlink: 2,
            size: 0,
            rdev: (0, 0),
        };
        let names = ["security.capability", "system.posix_acl_access", "trusted.x", "user.x"];
        let xattrs = names.map(|name| (name.into(), vec![1])).to_vec();
        Entry {
            path: path.into(),
            meta,
            xattrs,
            link: link.into(),
            extents: Default::default(),
            unsteady: false,
            form: Default::default(),
        }
    }

    #[test]
    fn only_ordinary_files_folders_and_links_pass() {
        for (mut filter, owner) in [(PrivilegeFilter::default(), (7, 8)), (PrivilegeFilter::owned_by(1, 2), (1, 2))] {
            let mut all = vec![
                entry("", EntryKind::Dir, ""),
                entry("block", EntryKind::BlockDevice, ""),
                entry("block2", EntryKind::HardLink, "block"),
                entry("char", EntryKind::CharDevice, ""),
                entry("tool", EntryKind::File, ""),
                entry("tool2", EntryKind::HardLink, "tool"),
            ];
            all.retain_mut(|e| filter.pass(b"top", e));
            let left: Vec<_> = all.iter().map(|e| (&e.path[..], e.meta.mode)).collect();
            assert_eq!(left, [(&b""[..], 0o7755), (b"tool", 0o1755), (b"tool2", 0o1755)]);
            for e in &all {
                let names: Vec<_> = e.xattrs.iter().map(|x| &x.0[..]).collect();
                assert_eq!(names, [&b"system.posix_acl_access"[..], b"user.x"]);
                assert_eq!((e.meta.uid, e.meta.gid), owner);
            }
            let of = |lack| filter.taken.all().iter().find(|l| l.lack == lack);
            assert_eq!(of(MissingProperty::Rights).map(|l| (l.files, l.dirs)), Some((2, 1)));
            assert_eq!(of(MissingProperty::Device).map(|l| (l.files, &l.paths[0][..])), Some((3, &b"top/block"[..])));
            assert_eq!(of(MissingProperty::StoredOwner).is_some(), owner == (1, 2));
        }
    }
}
