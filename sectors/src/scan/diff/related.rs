//! A scan finds a file's former content by its path. After a rename or a copy there is none, and the chunk index does
//! not help with a patched file: it knows no patches. A dump whose name has the date has no former content either.
//!
//! So a survey collects such files from the base, and a new file is compared with the one that it most likely came
//! from. A wrong guess only costs space, because the packer still reads the file and compares its content.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use super::EntryChange;
use crate::beneath::split;
use crate::catalog::CatalogError;
use crate::dedup::blocks::may_be_patched;
use crate::limits::SMALL_FILE_MAX;
use crate::ransomware::content_profile::is_named_finished;
use crate::scan::walk::{PreviousContent, ScannedEntry};
use crate::tree::entry::{Entry, EntryKind, Meta, Stamp};
use crate::tree::extents::Extents;

/// Each of the two collections holds about this many extents at most: 7 MB.
const WEIGHT_MAX: usize = 128 << 10;

#[derive(Debug)]
struct StoredFile {
    meta: Meta,
    /// Hashes of its last name and of its series.
    name: u64,
    series: u64,
    extents: Extents,
}

impl StoredFile {
    fn of(entry: &Entry) -> Self {
        let path = &entry.path;
        Self { meta: entry.meta, name: name_of(path), series: series_of(path), extents: entry.extents.clone() }
    }

    /// Its memory, counted in extents.
    fn weight(&self) -> usize {
        self.extents.count_in_memory() + 8
    }
}

fn name_of(path: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(split(path).1);
    hasher.finish()
}

/// Paths are of one series if they differ only in numbers, such as `mail.log` and `mail.log.1`.
fn series_of(path: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for byte in path.iter().filter(|byte| !byte.is_ascii_digit() && !b".-_: ".contains(byte)) {
        hasher.write_u8(*byte);
    }
    hasher.finish()
}

/// The files of a base that new files may have come from.
#[derive(Debug, Default)]
pub struct RelatedFiles {
    /// The files that are recognised after a rename or a copy. The first ones make way for more.
    candidates: BTreeMap<Rank, StoredFile>,
    candidates_weight: usize,
    serial: u64,
    /// The newest file of each series.
    newest: HashMap<u64, StoredFile>,
    newest_weight: usize,
}

/// Whether a file surely has patches, its size, and a serial number.
type Rank = (bool, u64, u64);

#[derive(PartialEq, Eq, Hash)]
enum Likeness {
    Inode(u64),
    SizeAndTime(u64, Stamp),
    SizeAndName(u64, u64),
    Size(u64),
}

impl Likeness {
    /// The strongest comes first.
    fn all(meta: &Meta, name: u64) -> [Self; 4] {
        let size = meta.size;
        [Self::Inode(meta.ino), Self::SizeAndTime(size, meta.mtime), Self::SizeAndName(size, name), Self::Size(size)]
    }
}

impl RelatedFiles {
    /// Takes a file that [may have hashes](super::may_have_hashes).
    pub fn note(&mut self, entry: &Entry) {
        let has_patches = entry.extents.has_patches();
        // A file that has grown may have only long extents, but those are from several backups.
        let has_grown = entry.extents.sectors().min() != entry.extents.sectors().max();
        let is_numbered = entry.path.iter().any(u8::is_ascii_digit);
        let is_in_series = is_numbered && entry.meta.size >= SMALL_FILE_MAX && !is_named_finished(&entry.path);
        // A renamed file of a series must be compared with itself, and not with the newest one.
        if has_patches || has_grown || is_in_series {
            self.note_candidate(StoredFile::of(entry), has_patches);
        }
        if is_in_series {
            self.note_numbered(StoredFile::of(entry));
        }
    }

    fn note_candidate(&mut self, file: StoredFile, has_patches: bool) {
        self.candidates_weight += file.weight();
        self.serial += 1;
        self.candidates.insert((has_patches, file.meta.size, self.serial), file);
        while self.candidates_weight > WEIGHT_MAX
            && let Some((_, smallest)) = self.candidates.pop_first()
        {
            self.candidates_weight -= smallest.weight();
        }
    }

    fn note_numbered(&mut self, file: StoredFile) {
        match self.newest.get(&file.series) {
            Some(known) if known.meta.mtime > file.meta.mtime => return,
            Some(known) => self.newest_weight -= known.weight(),
            None if self.newest_weight > WEIGHT_MAX => return,
            None => {}
        }
        self.newest_weight += file.weight();
        self.newest.insert(file.series, file);
    }

    /// Sets the former content of the changed files that have a related one. `gone` has the numbers of lost sectors.
    pub fn offer_to(
        self,
        changes: impl Iterator<Item = Result<EntryChange, CatalogError>>,
        gone: Arc<BTreeSet<u32>>,
    ) -> impl Iterator<Item = Result<EntryChange, CatalogError>> {
        let mut alike = HashMap::new();
        for (key, file) in &self.candidates {
            alike.extend(Likeness::all(&file.meta, file.name).map(|likeness| (likeness, *key)));
        }
        changes.map(move |mut change| {
            if let Ok(EntryChange::Put(seen)) = &mut change
                && let Some(origin) = self.origin_of(seen, &alike)
            {
                seen.former = Some(Box::new(PreviousContent { extents: origin.extents.clone(), gone: gone.clone() }));
            }
            change
        })
    }

    fn origin_of(&self, seen: &ScannedEntry, alike: &HashMap<Likeness, Rank>) -> Option<&StoredFile> {
        let meta = &seen.meta;
        if meta.kind != EntryKind::File || seen.formless.is_some() || !may_be_patched(&seen.path, meta.size) {
            return None;
        }
        let find = |likeness: &Likeness| self.candidates.get(alike.get(likeness)?);
        let series = series_of(&seen.path);
        if seen.former.is_none() {
            let in_series = || if meta.size >= SMALL_FILE_MAX { self.newest.get(&series) } else { None };
            return Likeness::all(meta, name_of(&seen.path)).iter().find_map(find).or_else(in_series);
        }
        // Another file was moved over this path, as when logs rotate. The inode alone may just have been used again.
        let moved = find(&Likeness::Inode(meta.ino))?;
        let is_same_file = moved.series == series || (moved.meta.size == meta.size && moved.meta.mtime == meta.mtime);
        if is_same_file { Some(moved) } else { None }
    }
}
