//! A rollback keeps the current files, so the restored versions of the changed ones need free space and inodes. This
//! file estimates that from the catalogs, and compares it per file system before anything is staged.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rustix::fs::{stat, statvfs};
use zoneward_sectors::tree::entry::{Entry, EntryKind};

use super::RollbackError;
use super::swap::failed;

/// The approximate unit in which disks allocate space.
const BLOCK: u64 = 4096;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceAndEntries {
    pub bytes: u64,
    pub entries: u64,
}

impl SpaceAndEntries {
    pub fn add(&mut self, other: Self) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.entries = self.entries.saturating_add(other.entries);
    }

    /// The space that one entry takes. Holes and hard links take none.
    pub fn of(entry: &Entry) -> Self {
        match entry.meta.kind {
            EntryKind::HardLink => Self::default(),
            EntryKind::File => {
                let content = entry.extents.sums().data_len;
                Self { bytes: content.div_ceil(BLOCK).saturating_mul(BLOCK), entries: 1 }
            }
            _ => Self { bytes: BLOCK, entries: 1 },
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpaceShortage {
    /// A source that is on it.
    pub place: PathBuf,
    pub needs: SpaceAndEntries,
    pub free: SpaceAndEntries,
}

/// Whether enough is free, with 1% more for the file system's own data.
pub(super) fn fits(needs: SpaceAndEntries, free: SpaceAndEntries) -> bool {
    needs.bytes.saturating_add(needs.bytes / 100) <= free.bytes && needs.entries <= free.entries
}

/// The space that this user has on a directory's file system.
fn free(dir: &Path) -> Result<SpaceAndEntries, RollbackError> {
    let stats = statvfs(dir).map_err(failed("check the free space in", dir))?;
    // File systems that allocate inodes on demand report 0.
    let entries = if stats.f_files == 0 { u64::MAX } else { stats.f_favail };
    Ok(SpaceAndEntries { bytes: stats.f_bavail.saturating_mul(stats.f_frsize), entries })
}

/// Sums the needs of these directories per file system, and returns the file systems that lack the space.
pub(super) fn short(all: &[(PathBuf, SpaceAndEntries)]) -> Result<Vec<SpaceShortage>, RollbackError> {
    let mut systems: BTreeMap<u64, (PathBuf, SpaceAndEntries)> = BTreeMap::new();
    for (dir, needs) in all {
        let device = stat(dir).map_err(failed("look at", dir))?.st_dev;
        systems.entry(device).or_insert_with(|| (dir.clone(), SpaceAndEntries::default())).1.add(*needs);
    }
    let mut out = Vec::new();
    for (place, needs) in systems.into_values() {
        let free = free(&place)?;
        if !fits(needs, free) {
            out.push(SpaceShortage { place, needs, free });
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use zoneward_sectors::tree::entry::{Extent, Meta, Stamp};

    fn entry(kind: EntryKind, extents: Vec<Extent>) -> Entry {
        let size = extents.iter().map(Extent::len).sum();
        let (uid, gid, rdev) = (0, 0, (0, 0));
        let times = Stamp::default();
        let meta = Meta { kind, mode: 0, uid, gid, mtime: times, ctime: times, ino: 1, nlink: 1, size, rdev };
        Entry {
            path: b"a".to_vec(),
            meta,
            xattrs: Vec::new(),
            link: Vec::new(),
            extents: extents.into(),
            unsteady: false,
            form: Default::default(),
        }
    }

    #[test]
    fn holes_and_hard_links_take_no_space() {
        let data = |len| Extent::Data { sector: 0, offset: 0, len, fingerprint: [0; 32] };
        let file = SpaceAndEntries::of(&entry(EntryKind::File, vec![data(5000), Extent::Hole(1 << 40), data(1)]));
        assert_eq!(file, SpaceAndEntries { bytes: 8192, entries: 1 });
        assert_eq!(SpaceAndEntries::of(&entry(EntryKind::HardLink, Vec::new())), SpaceAndEntries::default());
        assert_eq!(
            SpaceAndEntries::of(&entry(EntryKind::Dir, Vec::new())),
            SpaceAndEntries { bytes: BLOCK, entries: 1 }
        );
    }

    #[test]
    fn lack_of_space_is_found_before_a_rollback_starts() {
        let n = |bytes, entries| SpaceAndEntries { bytes, entries };
        assert!(fits(n(100, 1), n(101, 1)));
        assert!(!fits(n(100, 1), n(100, 1)), "a hundredth is left");
        assert!(!fits(n(0, 2), n(1 << 40, 1)), "no inode is left");
        let dir = tempfile::tempdir().unwrap();
        let sub = dir.path().join("sub");
        std::fs::create_dir(&sub).unwrap();
        let half = u64::MAX / 2 + 1;
        let all = [(dir.path().to_owned(), n(half, 1)), (sub.clone(), n(half, 1))];
        let short = short(&all).unwrap();
        assert_eq!(short.len(), 1, "both lie on one file system");
        assert_eq!((&short[0].place, short[0].needs), (&all[0].0, n(u64::MAX, 2)));
        assert_eq!(super::short(&[(sub, n(1, 1))]).unwrap(), []);
    }
}
