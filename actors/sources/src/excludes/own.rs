//! Zoneward's own files, which no backup holds. Whole names are matched, because people use similar ones.

use std::collections::BTreeSet;
use std::path::Path;

use zoneward_base::message::Text;
use zoneward_sectors::extract::NEW_PREFIX;
use zoneward_sectors::path_display::show_path;
use zoneward_zone::Zone;
use zoneward_zone::util::paths::{FOLDER_PREFIX, STAGED_PREFIX};

/// Directories of this name are snapshots of btrfs sources: they are a part of no source.
pub(crate) const BTRFS_PREFIX: &str = ".zoneward-snapshot-";
/// The prefix of the line that lists them.
pub const OWN: &str = "left out as Zoneward's own: ";

fn is_hex(text: &[u8], len: usize) -> bool {
    text.len() == len && text.iter().all(u8::is_ascii_hexdigit)
}

/// The rest of a name after `prefix`, split at each `-`.
fn parts<'n>(name: &'n [u8], prefix: &str) -> Option<Vec<&'n [u8]>> {
    Some(name.strip_prefix(prefix.as_bytes())?.split(|b| *b == b'-').collect())
}

/// Whether a folder of this name keeps what a rollback replaced.
pub fn is_of_rollback(name: &[u8]) -> bool {
    let is_number = |text: &[u8]| !text.is_empty() && text.iter().all(u8::is_ascii_digit);
    match parts(name, FOLDER_PREFIX).as_deref() {
        Some([seq]) => is_number(seq),
        Some([seq, source]) => is_number(seq) && is_hex(source, 8),
        _ => false,
    }
}

/// Backup snapshots of this or another source, files that a rollback keeps, and files that an import or a restore has
/// not moved into place yet belong to no source.
pub(crate) fn is_own(path: &[u8], is_dir: bool) -> bool {
    let name = path.rsplit(|b| *b == b'/').next().unwrap_or(path);
    if !is_dir {
        return matches!(parts(name, NEW_PREFIX).as_deref(), Some([hash]) if is_hex(hash, 16));
    }
    is_of_rollback(name)
        || matches!(parts(name, BTRFS_PREFIX).as_deref(), Some([id]) if is_hex(id, 32))
        || matches!(parts(name, STAGED_PREFIX).as_deref(), Some([zone, source]) if is_hex(zone, 8) && is_hex(source, 8))
}

/// The names of the folders in which the zone's targets keep its backups. Nothing else has such a name, so the folders
/// are known however they are reached: also in the data of a server on this machine.
pub fn stores(zone: &Zone) -> BTreeSet<Vec<u8>> {
    zone.state().targets.keys().map(|id| zone.keys().alias(*id).to_string().into_bytes()).collect()
}

/// Whether a user created a folder that has such a name: a rollback's holds the replaced or the staged files.
pub(crate) fn only_looks_so(root: &Path, path: &[u8]) -> bool {
    use std::os::unix::ffi::OsStrExt;
    let name = path.rsplit(|b| *b == b'/').next().unwrap_or(path);
    let at = root.join(std::ffi::OsStr::from_bytes(path));
    is_of_rollback(name) && !["old", "new"].iter().any(|side| at.join(side).is_dir())
}

/// The line that lists what was excluded from a source, with the count.
pub fn line(count: u64, paths: &[Vec<u8>]) -> Option<Text> {
    let name = |p: &Vec<u8>| if p.is_empty() { ".".into() } else { show_path(p) };
    let named = paths.iter().map(name).collect::<Vec<_>>().join(", ");
    let more = if count > paths.len() as u64 { ", …" } else { "" };
    (count > 0).then(|| t!("left out as Zoneward's own: {count} ({})", named + more))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_files_are_matched_by_their_whole_name() {
        let id = "0123456789abcdef0123456789abcdef";
        let own = [
            ".zoneward-rollback-12".to_owned(),
            ".zoneward-rollback-12-01234567".into(),
            ".zoneward-import-01234567-89abcdef".into(),
            format!(".zoneward-snapshot-{id}"),
        ];
        for name in own {
            let path = format!("docs/{name}");
            assert!(is_own(path.as_bytes(), true) && !is_own(path.as_bytes(), false), "{name}");
        }
        let half = b"docs/.zoneward-new-0123456789abcdef";
        assert!(is_own(half, false) && !is_own(half, true));
        for other in [
            ".zoneward-rollback-notes",
            ".zoneward-rollback-",
            ".zoneward-rollback-12-copy",
            ".zoneward-import-pictures",
            ".zoneward-snapshot-of-today",
            ".zoneward-new-ideas.txt",
            ".zoneward-new-",
            "0123456789abcdef",
        ] {
            assert!(!is_own(other.as_bytes(), true) && !is_own(other.as_bytes(), false), "{other}");
        }
    }

    #[test]
    fn a_folder_that_keeps_nothing_is_a_persons() {
        let dir = tempfile::tempdir().unwrap();
        let kept = dir.path().join("a/.zoneward-rollback-3");
        std::fs::create_dir_all(&kept).unwrap();
        assert!(only_looks_so(dir.path(), b"a/.zoneward-rollback-3"));
        std::fs::create_dir(kept.join("old")).unwrap();
        assert!(!only_looks_so(dir.path(), b"a/.zoneward-rollback-3"));
    }

    #[test]
    fn few_are_named_and_all_are_counted() {
        assert_eq!(line(0, &[]), None);
        let reported = line(3, &[b"old home".to_vec(), Vec::new()]).unwrap();
        assert_eq!(reported, "left out as Zoneward's own: 3 (old home, ., …)");
    }
}
