//! Finds the target that a person means when they name its disk, or a folder inside it.

use std::path::{Path, PathBuf};

use super::{DirectoryTarget, marker};

/// How deep below a target's folder the given path may be: `zones/<alias>/sectors`.
const ABOVE_MAX: usize = 3;

impl DirectoryTarget {
    /// The targets that may be meant by a folder: itself, one that it is in, or those that are in it.
    pub fn near(folder: &Path) -> Vec<PathBuf> {
        let is_target = |dir: &Path| dir.join(marker::NAME).is_file();
        if let Some(found) = folder.ancestors().take(ABOVE_MAX + 1).find(|dir| is_target(dir)) {
            return vec![found.to_owned()];
        }
        let inside = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let mut found: Vec<PathBuf> = inside.filter(|dir| is_target(dir)).collect();
        found.sort();
        found
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_target_is_found_from_the_folders_around_and_in_it() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, target) = (dir.path().join("disk"), dir.path().join("disk/backup"));
        fs::create_dir_all(target.join("zones/x")).unwrap();
        assert!(DirectoryTarget::near(&disk).is_empty() && DirectoryTarget::near(&dir.path().join("none")).is_empty());
        fs::write(target.join(marker::NAME), "{}").unwrap();
        for named in [&disk, &target, &target.join("zones"), &target.join("zones/x")] {
            assert_eq!(DirectoryTarget::near(named), std::slice::from_ref(&target), "{}", named.display());
        }
        assert!(DirectoryTarget::near(dir.path()).is_empty(), "two folders down it may be anybody's");
        fs::create_dir(disk.join("other")).unwrap();
        fs::write(disk.join("other").join(marker::NAME), "{}").unwrap();
        assert_eq!(DirectoryTarget::near(&disk), [target, disk.join("other")]);
    }
}
