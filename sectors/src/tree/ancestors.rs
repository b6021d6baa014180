//! Mode and owner of the folders above a source (`docs/dev/format.md` §4.1). No catalog has an entry for them.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// Folders that are kept for one source.
pub const FOLDERS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentFolder {
    #[serde(rename = "m")]
    pub mode: u32,
    #[serde(rename = "u")]
    pub uid: u32,
    #[serde(rename = "g")]
    pub gid: u32,
}

impl ParentFolder {
    /// The most bytes of one in JSON, with its comma.
    pub(crate) const JSON_LEN_MAX: u64 = 48;
}

/// The folders above an absolute path, the nearest first, without `/`. The list ends before one whose stat fails.
pub fn read(source: &Path) -> Vec<ParentFolder> {
    let folders = source.ancestors().skip(1).filter(|folder| folder.parent().is_some()).take(FOLDERS_MAX);
    let of = |folder: &Path| {
        let meta = folder.metadata().ok()?;
        let group = group_by_acl(folder).map_or(0o7777, |rights| 0o7707 | rights << 3);
        Some(ParentFolder { mode: meta.mode() & group, uid: meta.uid(), gid: meta.gid() })
    };
    folders.map_while(of).collect()
}

/// The permissions of a folder's owning group, if it has an ACL. Its mode then shows the ACL mask.
fn group_by_acl(folder: &Path) -> Option<u32> {
    const OWN_GROUP: [u8; 2] = [4, 0];
    let mut acl = vec![0; 64 << 10];
    let len = rustix::fs::getxattr(folder, "system.posix_acl_access", &mut acl[..]).ok()?;
    acl.get(4..len)?
        .as_chunks::<8>()
        .0
        .iter()
        .find(|entry| entry[..2] == OWN_GROUP)
        .map(|entry| u32::from(entry[2] & 7))
}

/// The folders above `place` that stand for those above the source `name`. Both paths are relative. They differ where a
/// link above the source is followed, and then only the folders below that link have their names.
pub fn placed(name: &[u8], place: &[u8], all: &[ParentFolder]) -> Vec<(Vec<u8>, ParentFolder)> {
    let folders = |path: &[u8]| -> Vec<Vec<u8>> {
        let ends = path.iter().enumerate().rev().filter(|(_, b)| **b == b'/');
        ends.map(|(end, _)| path[..end].to_vec()).collect()
    };
    let is_same = |(was, is): &(Vec<u8>, Vec<u8>)| crate::beneath::split(was).1 == crate::beneath::split(is).1;
    let pairs = folders(name).into_iter().zip(folders(place)).take_while(is_same);
    pairs.map(|(_, is)| is).zip(all.iter().copied()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_gets_no_rights_that_an_acl_gave_to_somebody_else() {
        let folder = tempfile::tempdir().unwrap();
        // The owner and user 7 may do all, the group may pass.
        let entries = [(1u16, 7u16, u32::MAX), (2, 7, 7), (4, 1, u32::MAX), (0x10, 7, u32::MAX), (0x20, 0, u32::MAX)];
        let bytes = |(tag, rights, id): (u16, u16, u32)| {
            [&tag.to_le_bytes()[..], &rights.to_le_bytes(), &id.to_le_bytes()].concat()
        };
        let acl = [vec![2, 0, 0, 0], entries.map(bytes).concat()].concat();
        match rustix::fs::setxattr(folder.path(), "system.posix_acl_access", &acl, rustix::fs::XattrFlags::empty()) {
            Err(rustix::io::Errno::OPNOTSUPP) => return zoneward_support::skip("this disk knows no ACLs"),
            set => set.unwrap(),
        }
        assert_eq!(folder.path().metadata().unwrap().mode() & 0o777, 0o770);
        assert_eq!(read(&folder.path().join("source"))[0].mode, 0o710);
    }

    #[test]
    fn folders_are_matched_from_the_source_upwards_while_their_names_agree() {
        let all = [1, 2, 3].map(|mode| ParentFolder { mode, uid: 0, gid: 0 });
        let modes = |name: &str, place: &str| -> Vec<String> {
            let found = placed(name.as_bytes(), place.as_bytes(), &all).into_iter();
            found.map(|(path, above)| format!("{} {}", String::from_utf8_lossy(&path), above.mode)).collect()
        };
        assert_eq!(modes("srv/data/www/site", "srv/data/www/site"), ["srv/data/www 1", "srv/data 2", "srv 3"]);
        assert_eq!(modes("srv/data/www/site", "mnt/big/www/site"), ["mnt/big/www 1"]);
        assert_eq!(modes("home/ann/mail", "var/home/ann/mail"), ["var/home/ann 1", "var/home 2"]);
        assert!(modes("etc", "etc").is_empty());
    }
}
