//! Some file systems treat two names as one: `README` and `readme`, or two encodings of é. Two stored files would then
//! overwrite each other.
//!
//! If a name is taken, but no entry of the directory has exactly its bytes, it collides with another entry. The new
//! entry then gets a numbered name, such as `readme (2)`, and is reported. A later run must arrive at the same name. A
//! free name needs no such check.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use rustix::fs::{AtFlags, Mode, OFlags, openat, statat};
use rustix::io::Errno;

use super::dirs::ExtractDir;
use super::extractor::Extractor;
use super::move_aside::numbered;
use super::{ExtractError, ExtractRoot};
use crate::beneath::split;
use crate::fsx::{FileCall, gate};

const WHAT: &str = "list the existing names";
/// The most numbered names that are tried.
const NAMES_MAX: u32 = 10_000;

/// The entries that got another name because of a collision.
#[derive(Debug, Default)]
pub(super) struct OtherNames {
    any: AtomicBool,
    now: RwLock<Renames>,
}

#[derive(Debug, Default)]
struct Renames {
    /// The new names, by stored path.
    names: HashMap<Vec<u8>, Vec<u8>>,
    /// The new paths in lower case, so that no two of them collide in turn.
    taken: HashSet<String>,
}

impl OtherNames {
    /// Whether the name of `path` was handed out as the numbered name of another entry.
    fn is_given_to_another(&self, path: &[u8]) -> bool {
        if !self.any.load(Ordering::Acquire) {
            return false;
        }
        let (above, name) = split(path);
        let now = self.now.read();
        !now.names.contains_key(path) && now.taken.contains(&lowercase_path(above, name))
    }
}

fn lowercase_path(dir: &[u8], name: &[u8]) -> String {
    String::from_utf8_lossy(&[dir, b"/", name].concat()).to_lowercase()
}

/// The name with the case of its ASCII letters swapped. `None` if it has none.
fn swapped(name: &[u8]) -> Option<Vec<u8>> {
    let swap = |b: &u8| if b.is_ascii_lowercase() { b.to_ascii_uppercase() } else { b.to_ascii_lowercase() };
    let other: Vec<u8> = name.iter().map(swap).collect();
    if other == name { None } else { Some(other) }
}

impl ExtractDir {
    /// Whether a name could be taken for another one here.
    fn may_confuse(&self, name: &[u8]) -> bool {
        // Unicode names may have several encodings, on any file system.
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
        gate(FileCall::List).map_err(ExtractError::of(WHAT))?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let listed = match openat(&self.fd, c".", flags, Mode::empty()) {
            // Without a listing, assume that there is no collision.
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
    /// The stored path and the new name of each entry that was renamed because of a collision.
    pub fn other_names(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let now = self.others.now.read();
        let mut all: Vec<_> = now.names.iter().map(|(p, n)| (p.clone(), n.clone())).collect();
        all.sort();
        all
    }

    /// The name that an entry has in its directory.
    pub(super) fn name_of<'p>(&self, path: &'p [u8]) -> Cow<'p, [u8]> {
        if self.others.any.load(Ordering::Acquire) {
            let now = self.others.now.read();
            if let Some(name) = now.names.get(path) {
                return Cow::Owned(name.clone());
            }
        }
        Cow::Borrowed(split(path).1)
    }
}

impl Extractor<'_> {
    /// Handles a name that is taken. If it only collides with another entry's name, `path` gets a numbered name, and
    /// the result is `true`.
    pub(super) fn rename_on_collision(&self, dir: &ExtractDir, path: &[u8]) -> Result<bool, ExtractError> {
        let (above, name) = split(path);
        let others = &self.root.others;
        if !others.is_given_to_another(path) {
            if !dir.may_confuse(name) {
                return Ok(false);
            }
            let is_renamed_already = self.root.name_of(path) != name;
            if is_renamed_already || dir.has(name)? {
                return Ok(false);
            }
        }
        let mut now = others.now.write();
        for n in 2..NAMES_MAX {
            let new = numbered(name, n);
            if now.taken.contains(&lowercase_path(above, &new)) {
                continue;
            }
            let free = match statat(&dir.fd, &new[..], AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => true,
                Err(e) => return Err(ExtractError::of(WHAT)(e)),
                // An earlier run gave it this name.
                Ok(_) => dir.has(&new)?,
            };
            if free {
                now.taken.insert(lowercase_path(above, &new));
                now.names.insert(path.to_vec(), new);
                others.any.store(true, Ordering::Release);
                return Ok(true);
            }
        }
        Err(ExtractError::InTheWay)
    }
}
