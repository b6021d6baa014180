//! Recognises the state directory of any zone. A state directory holds keys, so its content is never stored, exported
//! or overwritten.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::beneath::split;

/// Files that every state directory holds.
pub const MARKS: [&[u8]; 2] = [b"home.lock", b"zone.redb"];

/// Where a state directory keeps its keys. A folder without it opens nothing, whatever its files are called.
pub const KEYS: &[u8] = b"secrets";

/// Whether a folder may be a state directory, judged by the names in it. Code about to write there treats it as one.
pub fn is_home(holds: impl FnMut(&[u8]) -> bool) -> bool {
    MARKS.into_iter().all(holds)
}

/// Whether a folder is a state directory with its keys, so that it is not to be stored.
pub fn has_keys(holds: impl Fn(&[u8]) -> bool) -> bool {
    is_home(&holds) && holds(KEYS)
}

fn is_there(dir: &Path, name: &[u8]) -> bool {
    use std::os::unix::ffi::OsStrExt;
    dir.join(std::ffi::OsStr::from_bytes(name)).symlink_metadata().is_ok()
}

/// The state directory that a path is, or is in.
pub fn around(path: &Path) -> Option<PathBuf> {
    path.ancestors().find(|dir| is_home(|name| is_there(dir, name))).map(Path::to_owned)
}

/// The nearest folder at or above `path` that is a state directory with keys.
pub fn keys_around(path: &Path) -> Option<PathBuf> {
    path.ancestors().find(|dir| has_keys(|name| is_there(dir, name))).map(Path::to_owned)
}

/// Finds state directories with keys among paths in catalog order.
#[derive(Debug, Default)]
pub struct StateDirFinder {
    /// Folders that hold the first mark, around what came last, and whether they hold keys.
    open: Vec<(Vec<u8>, bool)>,
    found: BTreeSet<Vec<u8>>,
}

impl StateDirFinder {
    pub fn see(&mut self, path: &[u8]) {
        let (dir, name) = split(path);
        if name == MARKS[0] {
            self.open.retain(|(d, _)| is_in(dir, d));
            self.open.push((dir.to_vec(), false));
        } else if let Some((_, keys)) = self.open.iter_mut().find(|(d, _)| d == dir) {
            // Its name sorts between the marker files.
            *keys |= name == KEYS;
            if *keys && name == MARKS[1] {
                self.found.insert(dir.to_vec());
            }
        }
    }

    /// The paths of the state directories.
    pub fn found(self) -> BTreeSet<Vec<u8>> {
        self.found
    }
}

/// Whether a path is strictly inside one of these folders.
pub fn is_under(path: &[u8], homes: &BTreeSet<Vec<u8>>) -> bool {
    !homes.is_empty() && homes.iter().any(|home| path != &home[..] && is_in(path, home))
}

fn is_in(path: &[u8], dir: &[u8]) -> bool {
    dir.is_empty() || path == dir || (path.starts_with(dir) && path.get(dir.len()) == Some(&b'/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_home_is_known_by_its_files_and_its_keys_in_one_folder() {
        let mut finder = StateDirFinder::default();
        let all = [
            "",
            "a",
            "a/home.lock",
            "a/secrets",
            "a/secrets/home.lock",
            "a/secrets/key",
            "a/zone.redb",
            "b",
            "b/home.lock",
            "b/in/zone.redb",
            "c/zone.redb",
            "d",
            "d/home.lock",
            "d/zone.redb",
            "home.lock",
            "secrets",
            "x/y",
            "zone.redb",
        ];
        all.iter().for_each(|p| finder.see(p.as_bytes()));
        let found = finder.found();
        assert_eq!(found, BTreeSet::from([b"a".to_vec(), Vec::new()]));
        assert!(is_under(b"a/secrets/key", &found) && is_under(b"b", &found));
        let a = BTreeSet::from([b"a".to_vec()]);
        assert!(!is_under(b"a", &a) && !is_under(b"ab", &a) && is_under(b"a/x", &a));
    }

    #[test]
    fn a_path_beside_a_home_is_not_taken_for_one_inside_it() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("home/secrets")).unwrap();
        std::fs::write(dir.path().join("home/home.lock"), "").unwrap();
        assert_eq!(around(&dir.path().join("home/secrets")), None);
        std::fs::write(dir.path().join("home/zone.redb"), "").unwrap();
        for inside in ["home", "home/secrets", "home/not/there"] {
            assert_eq!(around(&dir.path().join(inside)), Some(dir.path().join("home")), "{inside}");
        }
        assert_eq!((around(dir.path()), keys_around(dir.path())), (None, None));
        assert_eq!(keys_around(&dir.path().join("home/secrets")), Some(dir.path().join("home")));
        std::fs::remove_dir(dir.path().join("home/secrets")).unwrap();
        assert_eq!(keys_around(&dir.path().join("home")), None, "it only looks like one");
    }
}
