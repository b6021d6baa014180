//! Gives each entry of a branch an inode number, without a table that grows with the number of files.
//!
//! The number is that of the entry's row in the catalogs, so it leads back to the entry. A hard link must have the
//! number of its file. Only the folders that no catalog holds are remembered: those on the way to an inner source.

use std::collections::HashMap;
use std::io;

use parking_lot::Mutex;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::tree::entry::{Entry, EntryKind};

use crate::tree::dates::made_up_folder;
use crate::tree::{OpenBranch, Subtrees};

/// The number of a tree's root. Those of rows follow.
pub(crate) const ROOT: u64 = 0;
/// The number of the first synthetic folder.
const MADE_UP: u64 = 1 << (super::TREE_BITS - 1);

/// Gets the number of entries that are not shown because their parent is no directory.
pub(crate) type Skipped = Box<dyn Fn(usize) + Send + Sync>;

pub(crate) struct NumberedBranch {
    branch: OpenBranch,
    top: Vec<u8>,
    /// The owner of synthetic folders.
    owner: (u32, u32),
    gaps: Mutex<Gaps>,
    skipped: Skipped,
}

/// Locations that are not stored folders, though some source has entries below them.
#[derive(Default)]
struct Gaps {
    /// For each, the number of the synthetic folder there, if any.
    known: HashMap<Vec<u8>, Option<u64>>,
    made_up: Vec<Vec<u8>>,
}

/// The entry that a name leads to. It is a hard link only if the catalog lacks the link's file.
pub(crate) struct NamedEntry {
    pub place: Vec<u8>,
    /// The number of the name itself. A listing can resume from it.
    pub position: u64,
    pub number: u64,
    pub entry: Entry,
}

impl NumberedBranch {
    pub fn new(branch: OpenBranch, top: Vec<u8>, owner: (u32, u32), skipped: Skipped) -> Self {
        Self { branch, top, owner, gaps: Mutex::default(), skipped }
    }

    pub fn place(&self, number: u64) -> Result<Vec<u8>, CatalogError> {
        match number {
            ROOT => Ok(self.top.clone()),
            MADE_UP.. => self.gaps.lock().made_up.get((number - MADE_UP) as usize).cloned().ok_or(CatalogError::Other),
            _ => Ok(self.branch.place(&self.branch.numbered(number - 1)?)),
        }
    }

    /// The entry of a number, with its location as its path.
    pub fn entry(&self, number: u64) -> Result<Entry, CatalogError> {
        let no_root = || io::Error::new(io::ErrorKind::InvalidData, t!("its catalog has no root entry"));
        let found = match number {
            ROOT => self.branch.row(&self.top)?.ok_or_else(no_root)?,
            MADE_UP.. => return Ok(self.plain_dir(self.place(number)?)),
            _ => self.branch.numbered(number - 1)?,
        };
        Ok(Entry { path: self.branch.place(&found), ..self.branch.entry(&found)? })
    }

    pub fn find(&self, place: Vec<u8>) -> Result<Option<NamedEntry>, CatalogError> {
        let Some(found) = self.branch.row(&place)? else { return self.made_up(&place, None) };
        let entry = self.branch.entry(&found)?;
        if entry.meta.kind != EntryKind::Dir
            && self.branch.is_nested()
            && let Some(folder) = self.made_up(&place, Some(entry.meta.kind))?
        {
            return Ok(Some(folder));
        }
        let position = self.branch.number(&found) + 1;
        if entry.meta.kind == EntryKind::HardLink
            && let Some((holder, entry)) = self.branch.holder(&found, &entry)?
        {
            return Ok(Some(NamedEntry { place, position, number: self.branch.number(&holder) + 1, entry }));
        }
        Ok(Some(NamedEntry { place, position, number: position, entry }))
    }

    /// The first entry of a folder, or the next after a location in it.
    pub fn next_in(&self, dir: &[u8], mut after: Option<Vec<u8>>) -> Result<Option<NamedEntry>, CatalogError> {
        while let Some(place) = self.branch.next_child(dir, after.as_deref())? {
            if let Some(named) = self.find(place.clone())? {
                return Ok(Some(named));
            }
            after = Some(place);
        }
        Ok(None)
    }

    /// The synthetic folder at a location, if entries below need one. `stored` is the kind of the entry that it would
    /// hide.
    fn made_up(&self, place: &[u8], stored: Option<EntryKind>) -> Result<Option<NamedEntry>, CatalogError> {
        let known = self.gaps.lock().known.get(place).copied();
        let number = match known {
            Some(number) => number,
            None if self.branch.next_child(place, None)?.is_none() => None,
            None => {
                let is_needed = self.needs_folder(place, stored)?;
                let Gaps { known, made_up } = &mut *self.gaps.lock();
                *known.entry(place.to_vec()).or_insert_with(|| {
                    if !is_needed {
                        return None;
                    }
                    made_up.push(place.to_vec());
                    Some(MADE_UP + made_up.len() as u64 - 1)
                })
            }
        };
        let Some(number) = number else { return Ok(None) };
        Ok(Some(NamedEntry { place: place.to_vec(), position: number, number, entry: self.plain_dir(place.to_vec()) }))
    }

    /// Whether entries are below a location that has no entry, or a symlink. Those below a file are reported and not
    /// shown.
    fn needs_folder(&self, place: &[u8], stored: Option<EntryKind>) -> Result<bool, CatalogError> {
        let mut hidden = 0;
        for reported in self.branch.select(place, &Subtrees::all(), |_| false)? {
            if reported?.entry.path.is_empty() {
                continue;
            }
            match stored {
                None => return Ok(true),
                // The path to an inner source may lead through a link: its files matter more.
                Some(EntryKind::Symlink) => {
                    (self.skipped)(1);
                    return Ok(true);
                }
                Some(_) => hidden += 1,
            }
        }
        if hidden > 0 {
            (self.skipped)(hidden);
        }
        Ok(false)
    }

    fn plain_dir(&self, path: Vec<u8>) -> Entry {
        made_up_folder(path, self.owner, self.branch.read_at())
    }
}
