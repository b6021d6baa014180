//! A drive may list a new file or folder only after some seconds. These are the ones that no listing has shown yet.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// After this time, the listing counts as it is.
const LAG_MAX: Duration = Duration::from_secs(60);

/// Paths below the drive's root, each with its deadline.
#[derive(Default)]
pub(crate) struct UnlistedFiles(Mutex<BTreeMap<PathBuf, Instant>>);

impl UnlistedFiles {
    pub fn add(&self, path: &Path, now: Instant) {
        let mut all = self.0.lock();
        all.retain(|_, until| now < *until);
        all.insert(path.to_owned(), now + LAG_MAX);
    }

    pub fn remove(&self, path: &Path) {
        self.0.lock().remove(path);
    }

    pub fn has(&self, path: &Path, now: Instant) -> bool {
        self.0.lock().get(path).is_some_and(|until| now < *until)
    }

    /// Those that a request for a path depends on: the folders above it, itself, and its entries. The outermost is
    /// first.
    pub fn around(&self, path: &Path, now: Instant) -> Vec<PathBuf> {
        let mut found = Vec::new();
        for (written, until) in self.0.lock().iter() {
            if now < *until && (path.starts_with(written) || written.parent() == Some(path)) {
                found.push(written.clone());
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_waits_for_its_way_and_its_entries_but_not_for_ever() {
        let unlisted = UnlistedFiles::default();
        let now = Instant::now();
        for path in ["a/b/c", "a/b/c/d", "a/bc", "a/b", "a", "e"] {
            unlisted.add(Path::new(path), now);
        }
        assert_eq!(unlisted.around(Path::new("a/b"), now), ["a", "a/b", "a/b/c"].map(PathBuf::from));
        unlisted.remove(Path::new("a"));
        assert!(!unlisted.has(Path::new("a"), now) && unlisted.has(Path::new("e"), now));
        assert!(unlisted.around(Path::new("a/b"), now + LAG_MAX).is_empty());
        assert!(!unlisted.has(Path::new("e"), now + LAG_MAX));
    }
}
