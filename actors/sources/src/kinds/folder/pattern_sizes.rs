//! Measures how much each pattern of a source excludes, so that the user can try patterns out.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use zoneward_sectors::scan::glob::Excludes;
use zoneward_sectors::scan::walk::{Walk, WalkItem, WalkOptions};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::mounts::probe::silent_in;

use crate::survey::LeftOut;

/// Paths that are named for each pattern.
const NAMED_MAX: usize = 3;

struct Pattern {
    rule: Excludes,
    sum: LeftOut,
}

/// Measures what a scan excludes.
pub(super) struct ExcludeMeter {
    patterns: Vec<Pattern>,
    root: PathBuf,
    top: Vec<u8>,
    /// Mount points of file systems that may hang: excluded paths there are not accessed.
    silent: HashSet<Vec<u8>>,
}

impl std::fmt::Debug for ExcludeMeter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Scales({} patterns)", self.patterns.len())
    }
}

impl ExcludeMeter {
    pub fn new(patterns: &[String], root: &Path, top: &[u8]) -> Self {
        let pattern = |p: &String| {
            let rule = Excludes::new(std::slice::from_ref(p)).ok()?;
            Some(Pattern { rule, sum: LeftOut { pattern: p.clone(), ..LeftOut::default() } })
        };
        let patterns = patterns.iter().filter_map(pattern).collect();
        Self { patterns, root: root.to_owned(), top: top.to_vec(), silent: silent_in(root) }
    }

    /// Records an excluded path, with all that is in it.
    pub fn put(&mut self, path: &[u8]) {
        let place = self.root.join(OsStr::from_bytes(path));
        // An entry that is gone or may hang has no size. Patterns for folders count as matching it.
        let meta = if self.silent.contains(path) { None } else { place.symlink_metadata().ok() };
        let is_dir = meta.as_ref().is_none_or(std::fs::Metadata::is_dir);
        let is_known = meta.is_some();
        let mut entries = 1;
        let mut bytes = meta.filter(std::fs::Metadata::is_file).map_or(0, |m| m.len());
        if is_dir && is_known {
            let excludes = None;
            let silent = Arc::new(silent_in(&place));
            let options = WalkOptions {
                threads: 0,
                one_file_system: true,
                excludes,
                skip_caches: false,
                silent,
                databases: false,
            };
            for found in Walk::start(&place, options).into_iter().flatten() {
                let WalkItem::Entry(seen) = found else { continue };
                if seen.path.is_empty() {
                    continue;
                }
                entries += 1;
                bytes += if seen.meta.kind == EntryKind::File { seen.meta.size } else { 0 };
                let inner = [path, b"/", &seen.path].concat();
                for p in self.patterns.iter_mut().filter(|p| p.sum.entries == 0 && !p.sum.inside_others) {
                    let full = [&self.top[..], b"/", &inner].concat();
                    p.sum.inside_others = p.rule.matches(&inner, &full, seen.meta.kind == EntryKind::Dir);
                }
            }
        }
        let full = [&self.top[..], b"/", path].concat();
        for p in self.patterns.iter_mut().filter(|p| p.rule.matches(path, &full, is_dir)) {
            p.sum.entries += entries;
            p.sum.bytes += bytes;
            if p.sum.paths.len() < NAMED_MAX {
                p.sum.paths.push(path.to_vec());
            }
        }
    }

    /// The sums, once.
    pub fn take(&mut self) -> Vec<LeftOut> {
        std::mem::take(&mut self.patterns).into_iter().map(|p| p.sum).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pattern_weighs_what_it_leaves_out() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("cache/deep")).unwrap();
        for (name, len) in [("cache/deep/a.tmp", 10), ("cache/b.log", 20), ("x.log", 5)] {
            std::fs::write(dir.path().join(name), vec![0; len]).unwrap();
        }
        let patterns = ["cache/", "*.log", "*.tmp", "/s/cache", "*.none"].map(String::from);
        let mut scales = ExcludeMeter::new(&patterns, dir.path(), b"/s");
        scales.put(b"cache");
        scales.put(b"x.log");
        let all = scales.take();
        let sums: Vec<_> = all.iter().map(|l| (l.entries, l.bytes, l.paths.len(), l.inside_others)).collect();
        // The folder itself, the one in it, and two files.
        assert_eq!(sums, [(4, 30, 1, false), (1, 5, 1, true), (0, 0, 0, true), (4, 30, 1, false), (0, 0, 0, false)]);
    }
}
