//! Mode and owner of the folders above a source (`docs/format.md` §4.1). No catalog has an entry for them.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// Folders that are kept for one source.
pub const FOLDERS_MAX: usize = 64;

/// One folder above a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Above {
    #[serde(rename = "m")]
    pub mode: u32,
    #[serde(rename = "u")]
    pub uid: u32,
    #[serde(rename = "g")]
    pub gid: u32,
}

impl Above {
    /// The most bytes of one in JSON, with its comma.
    pub(crate) const JSON_LEN_MAX: u64 = 48;
}

/// The folders above an absolute path, the nearest first, without `/`. The list ends before one that cannot be looked at.
pub fn read(source: &Path) -> Vec<Above> {
    let folders = source.ancestors().skip(1).filter(|folder| folder.parent().is_some()).take(FOLDERS_MAX);
    let found = folders.map_while(|folder| folder.metadata().ok());
    found.map(|m| Above { mode: m.mode() & 0o7777, uid: m.uid(), gid: m.gid() }).collect()
}

/// The folders above `place` that stand for those above the source `name`. Both paths are relative. They differ where a
/// link above the source is followed, and then only the folders below that link have their names.
pub fn placed(name: &[u8], place: &[u8], all: &[Above]) -> Vec<(Vec<u8>, Above)> {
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
    fn folders_are_matched_from_the_source_upwards_while_their_names_agree() {
        let all = [1, 2, 3].map(|mode| Above { mode, uid: 0, gid: 0 });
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
