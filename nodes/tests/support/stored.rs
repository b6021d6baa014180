//! Files on a directory target: finding and damaging them.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::support::files_below;

/// The zone's folder on a target.
pub fn zone_of(target: &Path) -> PathBuf {
    let zones: Vec<_> = fs::read_dir(target.join("zones")).unwrap().map(|e| e.unwrap().path()).collect();
    assert_eq!(zones.len(), 1);
    zones[0].clone()
}

/// The file with a target's head.
pub fn pointer(target: &Path) -> PathBuf {
    zone_of(target).join("pointer.json")
}

/// The files of all sealed sectors on a target.
pub fn sector_files(target: &Path) -> Vec<PathBuf> {
    let zones = fs::read_dir(target.join("zones")).unwrap();
    zones.flat_map(|zone| files_below(&zone.unwrap().path().join("sectors"))).collect()
}

pub fn largest_sector(target: &Path) -> PathBuf {
    sector_files(target).into_iter().max_by_key(|p| fs::metadata(p).unwrap().len()).unwrap()
}

/// The file of the copy with this id, anywhere below a directory.
pub fn file_of_copy(dir: &Path, id: &str) -> PathBuf {
    files_below(dir).into_iter().find(|p| p.ends_with(format!("{id}.zws"))).unwrap()
}

/// Flips a bit in the middle of a file.
pub fn flip(path: &Path) {
    flip_at(path, fs::metadata(path).unwrap().len() / 2);
}

/// The parity file of a sector's file.
pub fn parity_of(sector: &Path) -> PathBuf {
    sector.with_extension("zwp").to_str().unwrap().replace("/sectors/", "/parity/").into()
}

/// Makes any damage of a sector one that is beyond its parity.
pub fn drop_parity(sector: &Path) {
    zoneward_sectors::fsx::remove_file(&parity_of(sector)).unwrap();
}

/// Flips a bit of one byte, so that no parity repairs it.
pub fn flip_at(path: &Path, at: u64) {
    drop_parity(path);
    rot_at(path, at);
}

/// Flips a bit of one byte. The rest is not written again: a daemon may be reading it.
pub fn rot_at(path: &Path, at: u64) {
    let (file, mut byte) = (fs::File::options().read(true).write(true).open(path).unwrap(), [0]);
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}
