//! Trees of files: making, listing and comparing them.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use zoneward_support::noise;

use crate::support::text;

/// Path, mode, size, time, and content or target.
pub type Seen = (PathBuf, u32, u64, i64, i64, Vec<u8>);

pub type Tree = Vec<Seen>;

/// A directory and all paths below it, sorted.
pub fn all_below(dir: &Path) -> Vec<PathBuf> {
    let (mut all, mut todo) = (Vec::new(), vec![dir.to_owned()]);
    while let Some(at) = todo.pop() {
        if at.symlink_metadata().unwrap().is_dir() {
            todo.extend(fs::read_dir(&at).unwrap().map(|e| e.unwrap().path()));
        }
        all.push(at);
    }
    all.sort();
    all
}

/// The files below a directory in which a process may be at work. A folder that vanishes meanwhile is skipped.
pub fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .flat_map(|e| if e.file_type().is_ok_and(|t| t.is_dir()) { files_below(&e.path()) } else { vec![e.path()] })
        .collect()
}

/// The names in a directory, sorted.
pub fn names(dir: &Path) -> Vec<String> {
    let mut all: Vec<_> = fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
    all.sort();
    all
}

/// Everything below a directory.
pub fn tree(dir: &Path) -> Vec<Seen> {
    let (mut out, mut todo) = (Vec::new(), vec![dir.to_owned()]);
    while let Some(p) = todo.pop() {
        let m = fs::symlink_metadata(&p).unwrap();
        let content = match m.file_type() {
            t if t.is_file() => fs::read(&p).unwrap(),
            t if t.is_symlink() => fs::read_link(&p).unwrap().into_os_string().into_encoded_bytes(),
            _ => Vec::new(),
        };
        if m.is_dir() {
            todo.extend(fs::read_dir(&p).unwrap().map(|e| e.unwrap().path()));
        }
        let size = if m.is_dir() { 0 } else { m.len() };
        out.push((p.strip_prefix(dir).unwrap().to_owned(), m.mode(), size, m.mtime(), m.mtime_nsec(), content));
    }
    out.sort();
    out
}

/// Writes a file, and makes the folders above it.
#[track_caller]
pub fn write_file(path: &Path, content: impl AsRef<[u8]>) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

#[track_caller]
pub fn set_mode(path: impl AsRef<Path>, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// Makes a source with large and small files, links and a closed file.
pub fn fill(src: &Path) {
    fs::create_dir_all(src.join("a/b")).unwrap();
    fs::write(src.join("a/one"), b"one").unwrap();
    fs::write(src.join("a/b/large"), noise(1, 9_000_000)).unwrap();
    fs::write(src.join("a/b/text"), b"a line that comes again\n".repeat(100_000)).unwrap();
    fs::hard_link(src.join("a/one"), src.join("hard")).unwrap();
    symlink("a/one", src.join("link")).unwrap();
    fs::write(src.join("closed"), b"secret").unwrap();
    fs::set_permissions(src.join("closed"), fs::Permissions::from_mode(0o400)).unwrap();
    for i in 0..300 {
        fs::write(src.join(format!("a/small-{i}")), noise(i, (i * 37 % 5000) as usize)).unwrap();
    }
}

/// Adds 40 files, 8 MB in all, that no other round has.
pub fn fill_round(dir: &Path, round: u8) {
    fs::create_dir_all(dir).unwrap();
    for f in 0..40 {
        fs::write(dir.join(format!("{round}-{f}")), noise(f * 251 + u64::from(round), 200_000)).unwrap();
    }
}

/// Compares names and content of two trees.
pub fn assert_same(a: &Path, b: &Path) {
    let o = Command::new("diff").arg("-r").arg(a).arg(b).output().unwrap();
    assert!(o.status.success(), "{}", text(&o));
}

/// Copies a file or a tree with its attributes. A tree at `to` is deleted first.
pub fn copy_all(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap().success());
}

pub fn xattrs(path: &Path) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut names = vec![0u8; 1 << 16];
    let n = rustix::fs::llistxattr(path, &mut names[..]).unwrap();
    let one = |name: &[u8]| {
        let mut value = vec![0u8; 1 << 16];
        let len = rustix::fs::lgetxattr(path, name, &mut value[..]).unwrap();
        (name.to_vec(), value[..len].to_vec())
    };
    names[..n].split(|b| *b == 0).filter(|n| !n.is_empty()).map(one).collect()
}

/// Folders with one file each, which holds the folder's name.
pub fn furnish(dir: &Path, names: &[&str]) {
    for name in names {
        fs::create_dir_all(dir.join(name)).unwrap();
        fs::write(dir.join(name).join("f"), name).unwrap();
    }
}

/// Puts a link where a folder was.
pub fn replace_by_link(folder: &Path, to: impl AsRef<Path>) {
    fs::remove_dir_all(folder).unwrap();
    symlink(to, folder).unwrap();
}

/// The folders in a directory that restores have put things into.
pub fn kept_folders(dir: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(dir).unwrap().map(|e| e.unwrap().path());
    let mut kept: Vec<_> =
        all.filter(|p| p.file_name().unwrap().to_string_lossy().starts_with(".zoneward-kept-")).collect();
    kept.sort();
    kept
}

/// Copies a program. Another process writes it, so that no child of this one keeps it busy (`ETXTBSY`).
pub fn install(from: &Path, to: &Path) {
    assert!(Command::new("install").args([from, to]).status().unwrap().success());
}

/// The content of the files that [`furnish`] made.
pub fn furnished<const N: usize>(dir: &Path, names: [&str; N]) -> [String; N] {
    names.map(|name| fs::read_to_string(dir.join(name).join("f")).unwrap())
}
