//! Keeps recovery kits out of backups. Their words open everything, and people save them in folders that are backed up.
//!
//! A copy is recognised by its first bytes. Reading those of every file would slow each scan down, so only files with a
//! kit's name or a kit's length are opened. Kits are padded to a length that one other file in 4,096 has.
//!
//! The file `kits` in the state directory also lists each kit outside it, one path on each line, as JSON: a string, or
//! an array of bytes if the path is not text. The path is recorded before the kit is written. A damaged list is an
//! error, and a listed file on a share that does not answer counts as a kit.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use zoneward_sectors::beneath::split;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::ZoneId;

use crate::home::{StateDirError, files, io_at, real};
use crate::mounts::probe::Shares;

const KIT_LEN_MAX: u64 = 4 << 20;
/// A text that every kit contains.
const TITLE: &[u8] = b"Recovery kit";
const KIT_LEN_MIN: u64 = 32 << 10;
/// A kit's length leaves this remainder when it is divided by [`LEN_MODULUS`].
const LEN_REMAINDER: u64 = 2731;
const LEN_MODULUS: u64 = 4096;
/// A kit's title is within this many bytes of its start.
pub const HEAD_LEN: usize = 1024;

/// The number of bytes to append to a kit of this length, so that [`may_be_copy`] finds it under any name.
pub fn padding_for(len: u64) -> u64 {
    (LEN_REMAINDER + LEN_MODULUS - len % LEN_MODULUS) % LEN_MODULUS
}

/// Whether a file is worth opening to see if it is a kit. The name finds kits that a browser has saved again, and those
/// of releases that did not pad them.
pub fn may_be_copy(path: &[u8], len: u64) -> bool {
    if !(KIT_LEN_MIN..=KIT_LEN_MAX).contains(&len) {
        return false;
    }
    let name = split(path).1;
    padding_for(len) == 0 || contains(name, "kit") || contains(name, "套件")
}

/// Whether a file that begins with these bytes is a recovery kit, of any zone or user.
pub fn is_head_of_kit(head: &[u8]) -> bool {
    let head = &head[..head.len().min(HEAD_LEN)];
    let head = head.strip_prefix("\u{feff}".as_bytes()).unwrap_or(head);
    // An archive or a mailbox that begins with a kit holds other data too.
    let is_page = head.get(..15).is_some_and(|start| start.eq_ignore_ascii_case(b"<!DOCTYPE html>"));
    is_page && (contains(head, "<title>Zoneward recovery kit · ") || contains(head, "<title>Zoneward 恢复套件 · "))
}

/// Whether an open file is a recovery kit. One that cannot be read cannot be backed up either.
pub fn is_kit_file(file: &File) -> bool {
    let mut head = [0; HEAD_LEN];
    fsx::read_full_at(file, &mut head, 0).is_ok_and(|len| is_head_of_kit(&head[..len]))
}

pub fn is_copy(path: &Path) -> bool {
    let Ok(meta) = path.symlink_metadata() else { return false };
    meta.is_file()
        && may_be_copy(path.as_os_str().as_bytes(), meta.len())
        && File::open(path).is_ok_and(|file| is_kit_file(&file))
}

/// Ignores the case of ASCII letters.
fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window.eq_ignore_ascii_case(text.as_bytes()))
}

/// Whether this node still has a kit of the zone where it was written: in the state directory, or at a recorded path.
pub fn is_on_device(home: &Path, zone: ZoneId) -> Result<bool, StateDirError> {
    if files::RECOVERY_KIT.path(home).exists() {
        return Ok(true);
    }
    let id = zone.to_string();
    let mut shares = Shares::default();
    for path in read(home)? {
        // A share is another machine, and so is of no concern while it does not answer.
        if shares.answer_at(&path).unwrap_or(false)
            && let Ok(bytes) = fsx::read_limited(&path, KIT_LEN_MAX).map(zeroize::Zeroizing::new)
            && contains(&bytes, &id)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum KitPathLine {
    Text(String),
    Bytes(Vec<u8>),
}

impl KitPathLine {
    fn of(path: &Path) -> Self {
        let bytes = path.as_os_str().as_bytes();
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_) => Self::Bytes(bytes.to_vec()),
        }
    }

    fn into_path(self) -> PathBuf {
        match self {
            Self::Text(text) => text.into(),
            Self::Bytes(bytes) => OsString::from_vec(bytes).into(),
        }
    }
}

fn read(home: &Path) -> Result<Vec<PathBuf>, StateDirError> {
    let list = files::KITS.path(home);
    let bytes = match files::KITS.read(home) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        read => read.map_err(io_at("read", &list))?,
    };
    let mut paths = Vec::new();
    for line in bytes.split(|b| *b == b'\n').filter(|line| !line.is_empty()) {
        // Skipping a damaged line would let a kit into a backup.
        let line: KitPathLine = serde_json::from_slice(line).map_err(|e| io_at("read", &list)(e.into()))?;
        paths.push(line.into_path());
    }
    Ok(paths)
}

/// Records a path before a kit is written there.
pub fn note(home: &Path, kit: &Path) -> Result<(), StateDirError> {
    let kit = real(kit);
    let mut all = read(home)?;
    if kit.starts_with(real(home)) || all.contains(&kit) {
        return Ok(());
    }
    all.push(kit);
    let list = files::KITS.path(home);
    let mut text = String::new();
    for path in &all {
        let line = serde_json::to_string(&KitPathLine::of(path)).map_err(|e| io_at("write", &list)(e.into()))?;
        text.push_str(&line);
        text.push('\n');
    }
    files::KITS.write(home, text.as_bytes())
}

/// The recorded paths, each with the names of its old, new and temporary versions.
pub fn noted(home: &Path) -> Result<BTreeSet<PathBuf>, StateDirError> {
    let beside = |kit: &Path, end: &str| {
        let mut name = kit.as_os_str().to_owned();
        name.push(end);
        PathBuf::from(name)
    };
    let family = |kit: PathBuf| {
        let new = beside(&kit, ".new");
        let old = beside(&kit, ".old");
        [fsx::left_beside(&kit), fsx::left_beside(&new), new, old, kit]
    };
    Ok(read(home)?.into_iter().flat_map(family).collect())
}

/// The kits that exist at a path or below it.
pub fn there(home: &Path, place: &Path) -> Result<BTreeSet<PathBuf>, StateDirError> {
    among(home, |kit| kit.starts_with(place))
}

/// The kits that exist among the paths that `asked` picks. No other path is touched. Another file that has taken a
/// kit's name is no kit.
pub fn among(home: &Path, asked: impl Fn(&Path) -> bool) -> Result<BTreeSet<PathBuf>, StateDirError> {
    Ok(still(noted(home)?.into_iter().filter(|kit| asked(kit)), &mut Shares::default()))
}

/// The paths that still hold kits. One on a share that does not answer counts: nothing can be read there now anyway.
fn still(all: impl Iterator<Item = PathBuf>, shares: &mut Shares) -> BTreeSet<PathBuf> {
    let is_kit = |path: &PathBuf| {
        let share_answers = shares.answer_at(path).unwrap_or(false);
        if !share_answers {
            return true;
        }
        let Ok(bytes) = fsx::read_limited(path, KIT_LEN_MAX).map(zeroize::Zeroizing::new) else { return false };
        bytes.windows(TITLE.len()).any(|window| window == TITLE)
    };
    all.filter(is_kit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kits_are_remembered_as_long_as_they_are_kits() {
        let dir = tempfile::tempdir().unwrap();
        let top = real(dir.path());
        let home = top.join("home");
        std::fs::create_dir(&home).unwrap();
        let odd = top.join(OsString::from_vec(b"odd\xff\n".to_vec()));
        let kits = [top.join("kit.html"), odd];
        assert!(there(&home, &top).unwrap().is_empty());
        for kit in &kits {
            note(&home, kit).unwrap();
            note(&home, kit).unwrap();
        }
        note(&home, &home.join("recovery-kit.html")).unwrap();
        assert_eq!(read(&home).unwrap(), kits, "each once, and none in the home");
        assert!(there(&home, &top).unwrap().is_empty(), "none was written yet");
        let old = top.join("kit.html.old");
        for path in kits.iter().chain([&old]) {
            std::fs::write(path, "<h1>Recovery kit</h1>").unwrap();
        }
        assert_eq!(there(&home, &top).unwrap(), kits.iter().chain([&old]).cloned().collect());
        std::fs::write(&kits[0], "a recipe").unwrap();
        assert_eq!(there(&home, &top).unwrap(), BTreeSet::from([kits[1].clone(), old]));
        std::fs::write(home.join(files::KITS.name()), "\"/a\"\nnonsense\n").unwrap();
        assert!(there(&home, &top).is_err(), "a list that cannot be read hides no kit");
    }

    #[test]
    fn kits_on_a_dead_share_are_not_opened() {
        let dir = tempfile::tempdir().unwrap();
        let share = dir.path().join("share");
        std::fs::create_dir(&share).unwrap();
        let recipes = [dir.path().join("recipe"), share.join("recipe")];
        for path in &recipes {
            std::fs::write(path, "a recipe").unwrap();
        }
        let kits = still(recipes.iter().cloned(), &mut Shares::with_dead(&share));
        assert_eq!(kits, BTreeSet::from([recipes[1].clone()]), "what it holds now cannot be known");
    }
}
