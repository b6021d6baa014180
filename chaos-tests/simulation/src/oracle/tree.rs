//! File trees as they are on a disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Result;

use crate::world::MARKER_PREFIX;

/// The number that follows [`MARKER_PREFIX`] at the start of some content.
pub type Marker = u32;

/// Files and folders by their absolute paths.
pub type Tree = BTreeMap<PathBuf, Entry>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    Folder,
    File(File),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    pub hash: blake3::Hash,
    pub len: u64,
    pub modified: SystemTime,
    pub inode: u64,
    pub markers: BTreeSet<Marker>,
}

impl Entry {
    pub fn file(&self) -> Option<&File> {
        match self {
            Self::Folder => None,
            Self::File(file) => Some(file),
        }
    }

    /// Whether this is what a restore of `other` should give.
    pub fn is_copy_of(&self, other: &Self) -> bool {
        self.file().map(|file| (file.hash, file.modified)) == other.file().map(|file| (file.hash, file.modified))
    }
}

/// Adds a folder and all that is in it to a tree, under the path `name`. A missing folder adds nothing.
pub fn read(folder: &Path, name: &Path, tree: &mut Tree) -> Result<()> {
    if !folder.exists() {
        return Ok(());
    }
    tree.insert(name.to_owned(), Entry::Folder);
    for child in fs::read_dir(folder)? {
        let child = child?;
        let name = name.join(child.file_name());
        let metadata = child.metadata()?;
        if metadata.is_dir() {
            read(&child.path(), &name, tree)?;
            continue;
        }
        let content = fs::read(child.path())?;
        let file = File {
            hash: blake3::hash(&content),
            len: metadata.len(),
            modified: metadata.modified()?,
            inode: metadata.ino(),
            markers: markers_in(&content),
        };
        tree.insert(name, Entry::File(file));
    }
    Ok(())
}

pub fn files(tree: &Tree) -> impl Iterator<Item = (&Path, &File)> {
    tree.iter().filter_map(|(path, entry)| Some((path.as_path(), entry.file()?)))
}

pub fn markers_in(bytes: &[u8]) -> BTreeSet<Marker> {
    let number_at = |at: usize| str::from_utf8(bytes.get(at + MARKER_PREFIX.len()..)?.get(..6)?).ok()?.parse().ok();
    memchr::memmem::find_iter(bytes, MARKER_PREFIX).filter_map(number_at).collect()
}

/// A path after the folder `from` has moved to `to`.
pub fn moved(path: &Path, from: &Path, to: &Path) -> PathBuf {
    path.strip_prefix(from).map_or_else(|_| path.to_owned(), |inside| to.iter().chain(inside).collect())
}
