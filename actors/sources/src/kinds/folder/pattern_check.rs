//! Checks whether newly typed patterns match anything in a source.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use zoneward_sectors::scan::glob::{Excludes, without_negation};
use zoneward_sectors::scan::walk::{SkipReason, Walk, WalkItem, WalkOptions};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::mounts::probe::silent_in;

/// The most names that are checked. For a larger source, use `backup -n`.
const LOOKED_MAX: usize = 200_000;

fn rule(pattern: &str) -> Option<Excludes> {
    let literal_start = if pattern.starts_with('!') { "\\" } else { "" };
    Excludes::new(&[format!("{literal_start}{pattern}")]).ok()
}

/// The patterns that match nothing in the source that has this path and is at `live`. After a partial scan, only those
/// that cannot match there.
pub fn unfit(top: &[u8], live: &Path, patterns: &[String], threads: usize, stop: &AtomicBool) -> Vec<String> {
    let mut left: Vec<(&String, Excludes)> =
        patterns.iter().filter_map(|p| Some((p, rule(without_negation(p))?))).collect();
    if left.is_empty() {
        return Vec::new();
    }
    let silent = Arc::new(silent_in(live));
    let unasked = silent.clone();
    let options = WalkOptions {
        threads,
        one_file_system: false,
        excludes: Some(Arc::new(move |inside: &[u8], _| unasked.contains(inside))),
        skip_caches: false,
        silent,
        databases: false,
    };
    let mut whole = false;
    if let Ok(walk) = Walk::start(live, options) {
        whole = true;
        for (n, found) in walk.enumerate() {
            let (path, is_dir) = match found {
                _ if n >= LOOKED_MAX || stop.load(Ordering::Relaxed) => {
                    whole = false;
                    break;
                }
                WalkItem::Entry(seen) => (seen.path, seen.meta.kind == EntryKind::Dir),
                WalkItem::Skipped { path, why: SkipReason::Socket } => (path, false),
                WalkItem::Skipped { why: SkipReason::Excluded, .. } | WalkItem::Problem { .. } => {
                    whole = false;
                    continue;
                }
                WalkItem::Skipped { .. } => continue,
            };
            let full = [top, b"/", &path].concat();
            left.retain(|(_, rule)| !rule.matches(&path, &full, is_dir));
            if left.is_empty() {
                break;
            }
        }
    }
    left.into_iter().filter(|(p, _)| whole || leads_past(p, top)).map(|(p, _)| p.clone()).collect()
}

/// Whether a pattern that begins at the root of the file system can match nothing in a source of this path.
pub fn leads_past(pattern: &str, top: &[u8]) -> bool {
    let Some(body) = without_negation(pattern).strip_prefix('/') else { return false };
    let mut names = top.split(|b| *b == b'/').filter(|name| !name.is_empty());
    for part in body.trim_end_matches('/').split('/') {
        let Some(name) = names.next() else { return false };
        let fits = || rule(part).is_some_and(|rule| rule.matches(name, &[b"/", name].concat(), true));
        if part == "**" {
            return false;
        }
        if !fits() {
            return true;
        }
    }
    // It ends at the source, which is never excluded, or above it.
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_that_fit_nothing_are_told() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("proj/sub")).unwrap();
        for file in ["proj/secret", "proj/sub/a.tmp"] {
            std::fs::write(dir.path().join(file), file).unwrap();
        }
        let all = ["*.tmp", "proj/secret", "lnk/secret", "/s/proj/", "/proj", "/s/proj/secret/", "/**/sub", "*.old"];
        let unfit = |live: &Path| unfit(b"/s", live, &all.map(String::from), 0, &AtomicBool::new(false));
        assert_eq!(unfit(dir.path()), ["lnk/secret", "/proj", "/s/proj/secret/", "*.old"]);
        assert_eq!(unfit(&dir.path().join("not there")), ["/proj"], "only what can be told without looking");
    }

    #[test]
    fn an_absolute_pattern_has_to_lead_into_the_source() {
        for (pattern, past) in [
            ("/secret", true),
            ("/w", true),
            ("/w/src", true),
            ("/w/src/", true),
            ("/w/srcs/x", true),
            ("/w/src/x", false),
            ("/w/s*/x", false),
            ("/**/x", false),
            ("x/y", false),
        ] {
            assert_eq!(leads_past(pattern, b"/w/src"), past, "{pattern}");
        }
        assert!(!leads_past("/x", b"/"));
    }
}
