//! Linux allows names that Windows forbids, and names that differ only in case, which are one name on Windows and
//! macOS. Unpacked there, they would fail or replace each other. So each entry gets a name that is safe and unique
//! everywhere.
//!
//! Only the entries of one folder can collide. Entries come in path order, so a folder is forgotten when it ends. A
//! name depends only on the entries before it, and so it is the same in every part.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hasher};

use unicode_normalization::UnicodeNormalization;
use zoneward_sectors::beneath::split;
use zoneward_sectors::tree::entry::{Entry, EntryKind, is_below};

/// Bytes of one name, on most disks.
const NAME_LEN_MAX: usize = 255;
/// Names that are remembered: 36 MiB in one folder. Each further name gets a number, which keeps it apart without that.
const REMEMBERED_MAX: usize = if cfg!(test) { 100 } else { 3_500_000 };

/// One name, with `_` for all that has a meaning to a system or a terminal.
pub fn safe_name(name: &[u8]) -> String {
    let turns_text = |c: char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_unsafe = |c: char| c.is_control() || turns_text(c) || "/\\:*?\"<>|\u{fffd}".contains(c);
    let mut name = String::from_utf8_lossy(name).replace(is_unsafe, "_");
    if is_device(&name) {
        name.insert(0, '_');
    }
    name.truncate(name.floor_char_boundary(NAME_LEN_MAX));
    // Windows drops these at the end, which would make `.. ` the folder above.
    if name.is_empty() || name.ends_with(['.', ' ']) {
        name.truncate(name.floor_char_boundary(NAME_LEN_MAX - 1));
        name.push('_');
    }
    name
}

/// Whether Windows treats it as a device, with any extension.
fn is_device(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or_default().trim_end().to_ascii_uppercase();
    match stem.strip_prefix("COM").or(stem.strip_prefix("LPT")) {
        Some(number) => number.chars().count() == 1 && "0123456789¹²³".contains(number),
        None => ["CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$"].contains(&stem.as_str()),
    }
}

/// The same for names that differ only in case, or in how their accents are composed.
fn key(name: &str) -> u64 {
    let folded: String = if name.is_ascii() {
        name.to_ascii_uppercase()
    } else {
        name.nfd().flat_map(char::to_lowercase).flat_map(char::to_uppercase).collect()
    };
    let mut hasher = DefaultHasher::new();
    hasher.write(folded.as_bytes());
    hasher.finish()
}

/// A name with a number before its extension.
fn numbered(name: &str, number: u64) -> String {
    let dot = name.rfind('.').filter(|at| *at > 0 && name.len() - at <= 16);
    let (stem, ending) = name.split_at(dot.unwrap_or(name.len()));
    let end = format!(" ({number}){ending}");
    format!("{}{end}", &stem[..stem.floor_char_boundary(NAME_LEN_MAX - end.len())])
}

/// An entry, and its path in the archive. That of a folder ends with a slash.
#[derive(Clone)]
pub struct ArchiveEntry {
    pub entry: Entry,
    pub path: String,
    pub is_renamed: bool,
}

struct OpenFolder {
    named: ArchiveEntry,
    taken: HashSet<u64>,
    /// The last number that a name has got. It only grows, so many equal names take no more time than others.
    number: u64,
}

pub struct ArchiveNames {
    /// The stored name of the archive's top folder.
    top: Vec<u8>,
    /// The ancestors of the last entry, the outermost first.
    open: Vec<OpenFolder>,
    remembered: usize,
}

impl ArchiveNames {
    pub fn new(top: &[u8]) -> Self {
        Self { top: top.to_vec(), open: Vec::new(), remembered: 0 }
    }

    fn close_folders_before(&mut self, path: &[u8]) {
        while let Some(folder) = self.open.pop_if(|folder| !is_below(path, &folder.named.entry.path)) {
            self.remembered -= folder.taken.len();
        }
    }

    /// The ancestors of the next entry, the outermost first.
    pub fn folders_around(&mut self, path: &[u8]) -> Vec<ArchiveEntry> {
        self.close_folders_before(path);
        self.open.iter().map(|folder| folder.named.clone()).collect()
    }

    /// Names the next file or folder. Its own folder must have come before it.
    pub fn give(&mut self, entry: Entry) -> ArchiveEntry {
        self.close_folders_before(&entry.path);
        let stored = if entry.path.is_empty() { &self.top[..] } else { split(&entry.path).1 };
        let safe = safe_name(stored);
        let mut name = safe.clone();
        let mut path = String::new();
        if let Some(folder) = self.open.last_mut() {
            let is_full = self.remembered >= REMEMBERED_MAX;
            let mut needs_number = is_full || folder.taken.contains(&key(&name));
            while needs_number {
                folder.number += 1;
                name = numbered(&safe, folder.number);
                needs_number = folder.taken.contains(&key(&name));
            }
            if !is_full {
                folder.taken.insert(key(&name));
                self.remembered += 1;
            }
            path.clone_from(&folder.named.path);
        }
        path += &name;
        let mut named = ArchiveEntry { is_renamed: name.as_bytes() != stored, entry, path };
        if named.entry.meta.kind == EntryKind::Dir {
            named.path.push('/');
            self.open.push(OpenFolder { named: named.clone(), taken: HashSet::new(), number: 1 });
        }
        named
    }
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::tree::entry::{Meta, Stamp};

    use super::*;

    /// The paths that these get. One that ends with a slash is a folder.
    fn given(paths: &[&str]) -> Vec<String> {
        let mut names = ArchiveNames::new(b"top");
        let mut give = |path: &str| {
            let kind = if path.ends_with('/') { EntryKind::Dir } else { EntryKind::File };
            let time = Stamp::default();
            let meta = Meta {
                kind,
                mode: 0,
                uid: 0,
                gid: 0,
                mtime: time,
                ctime: time,
                ino: 0,
                nlink: 1,
                size: 0,
                rdev: (0, 0),
            };
            let entry = Entry {
                path: path.trim_end_matches('/').into(),
                meta,
                xattrs: Vec::new(),
                link: Vec::new(),
                extents: Default::default(),
                unsteady: false,
                form: Default::default(),
            };
            names.give(entry).path.replacen("top/", "", 1)
        };
        give("/");
        paths.iter().map(|path| give(path)).collect()
    }

    #[test]
    fn no_name_leaves_its_folder_or_means_a_device() {
        for (stored, safe) in [
            (&br"..\..\x"[..], ".._.._x"),
            (b".. ", ".. _"),
            (b"C:", "C_"),
            (b"nul.txt", "_nul.txt"),
            (b"com1", "_com1"),
            (b"com12", "com12"),
            ("LPT².a".as_bytes(), "_LPT².a"),
            (b"a\x1b[2J\xff", "a_[2J_"),
            ("照片 1.jpg".as_bytes(), "照片 1.jpg"),
        ] {
            assert_eq!(safe_name(stored), safe);
        }
        assert_eq!(safe_name(&[b'.'; 255]).len(), 255);
    }

    #[test]
    fn no_name_replaces_another_and_no_folders_are_mixed() {
        assert_eq!(given(&["A_.TXT", "a*.txt", "a?.txt"]), ["A_.TXT", "a_ (2).txt", "a_ (3).txt"]);
        assert_eq!(given(&["B/", "B/c", "b/", "b/c"]), ["B/", "B/c", "b (2)/", "b (2)/c"]);
        assert_eq!(given(&["e\u{301}", "É"]), ["e\u{301}", "É (2)"]);
        assert_eq!(given(&["A", "A (2)", "a"]), ["A", "A (2)", "a (3)"]);
        let long = "名".repeat(84);
        assert!(given(&[&format!("{long}.A"), &format!("{long}.a")])[1].len() <= 255);
    }

    #[test]
    fn names_beyond_those_that_are_remembered_stay_apart() {
        let stored: Vec<String> = (0..150).flat_map(|n| [format!("N{n}"), format!("n{n}")]).collect();
        let all = given(&stored.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(all.iter().map(|name| name.to_lowercase()).collect::<HashSet<_>>().len(), 300);
    }
}
