//! Names that a disk cannot tell apart: capitals and small letters, or two ways to write é.
//!
//! If a name is taken but no entry of the folder has exactly its bytes, it collides with another entry. The new entry
//! then gets a number, in the next run too, and is reported. A free name needs no such check.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::RwLock;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{AtFlags, Mode, OFlags, openat, statat};
use rustix::io::Errno;

use super::aside::numbered;
use super::dirs::Dir;
use super::extractor::Extractor;
use super::{ExtractError, ExtractRoot};
use crate::beneath::split;
use crate::fsx::{Call, gate};

const WHAT: &str = "look at the names that are there";
/// Numbers that are tried.
const NAMES_MAX: u32 = 10_000;

/// Entries that are called otherwise than their path says.
#[derive(Debug, Default)]
pub(super) struct OtherNames {
    any: AtomicBool,
    now: RwLock<Now>,
}

#[derive(Debug, Default)]
struct Now {
    /// By path: the name there.
    names: HashMap<Vec<u8>, Vec<u8>>,
    /// Their new paths, in small letters: no two entries may get one that the disk takes for the same.
    taken: HashSet<String>,
}

fn plain(dir: &[u8], name: &[u8]) -> String {
    String::from_utf8_lossy(&[dir, b"/", name].concat()).to_lowercase()
}

/// The other case of its letters; `None` if it has none.
fn swapped(name: &[u8]) -> Option<Vec<u8>> {
    let swap = |b: &u8| if b.is_ascii_lowercase() { b.to_ascii_uppercase() } else { b.to_ascii_lowercase() };
    let other: Vec<u8> = name.iter().map(swap).collect();
    (other != name).then_some(other)
}

impl Dir {
    /// Whether a name could be taken for another one here.
    fn may_confuse(&self, name: &[u8]) -> bool {
        // There is more than one way to write these, on any disk.
        if !name.is_ascii() {
            return true;
        }
        let Some(other) = swapped(name) else { return false };
        *self.no_case.get_or_init(|| {
            let id = |n: &[u8]| statat(&self.fd, n, AtFlags::SYMLINK_NOFOLLOW).map(|s| (s.st_dev, s.st_ino));
            matches!((id(name), id(&other)), (Ok(a), Ok(b)) if a == b)
        })
    }

    /// Whether a name with exactly these bytes is there.
    fn has(&self, name: &[u8]) -> Result<bool, ExtractError> {
        if self.names.borrow().contains(name) {
            return Ok(true);
        }
        gate(Call::List).map_err(ExtractError::of(WHAT))?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let listed = match openat(&self.fd, c".", flags, Mode::empty()) {
            // Its names cannot be read: they are taken for what they seem.
            Err(Errno::ACCESS) => return Ok(true),
            r => r.map_err(ExtractError::of(WHAT))?,
        };
        let mut names = HashSet::new();
        for entry in rustix::fs::Dir::new(listed).map_err(ExtractError::of(WHAT))? {
            names.insert(entry.map_err(ExtractError::of(WHAT))?.file_name().to_bytes().to_vec());
        }
        let has = names.contains(name);
        *self.names.borrow_mut() = names;
        Ok(has)
    }
}

impl ExtractRoot {
    /// Entries that are called otherwise than their path says, because this disk takes two names for one.
    pub fn other_names(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let now = self.others.now.read().unwrap_or_else(|e| e.into_inner());
        let mut all: Vec<_> = now.names.iter().map(|(p, n)| (p.clone(), n.clone())).collect();
        all.sort();
        all
    }

    /// The name that an entry has in its directory.
    pub(super) fn name_of<'p>(&self, path: &'p [u8]) -> Cow<'p, [u8]> {
        if self.others.any.load(Ordering::Acquire) {
            let now = self.others.now.read().unwrap_or_else(|e| e.into_inner());
            if let Some(name) = now.names.get(path) {
                return Cow::Owned(name.clone());
            }
        }
        Cow::Borrowed(split(path).1)
    }
}

impl Extractor<'_> {
    /// Something stands at `path`. If that is another entry's, because the disk takes two names for one, this entry gets a name
    /// of its own: `true`.
    pub(super) fn is_called_otherwise(&self, dir: &Dir, path: &[u8]) -> Result<bool, ExtractError> {
        let (above, name) = split(path);
        let others = &self.root.others;
        let taken = || {
            let now = others.now.read().unwrap_or_else(|e| e.into_inner());
            now.names.contains_key(path) || !now.taken.contains(&plain(above, name))
        };
        // Another entry may have got this very name.
        let own = !others.any.load(Ordering::Acquire) || taken();
        if own && (!dir.may_confuse(name) || self.root.name_of(path) != name || dir.has(name)?) {
            return Ok(false);
        }
        let mut now = others.now.write().unwrap_or_else(|e| e.into_inner());
        for n in 2..NAMES_MAX {
            let new = numbered(name, n);
            if now.taken.contains(&plain(above, &new)) {
                continue;
            }
            let free = match statat(&dir.fd, &new[..], AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => true,
                Err(e) => return Err(ExtractError::of(WHAT)(e)),
                // An earlier run gave it this name.
                Ok(_) => dir.has(&new)?,
            };
            if free {
                now.taken.insert(plain(above, &new));
                now.names.insert(path.to_vec(), new);
                others.any.store(true, Ordering::Release);
                return Ok(true);
            }
        }
        Err(ExtractError::InTheWay)
    }
}
