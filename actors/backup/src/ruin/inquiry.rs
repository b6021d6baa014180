//! Tells ruined files from a person's own work, by the lines of catalogs alone.
//!
//! A file that looks odd (empty or like noise) proves nothing, because some were always encrypted. It is ruin only if
//! it stands in the place of a sound file: under the same name, under a longer one, or in the same folder with about
//! the same size. So an inquiry collects the odd files of the present, replays the history of their folders, and pairs
//! them.
//!
//! An undo replaces the files that are found here. In doubt, a file is only named, and left alone.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use serde::Serialize;
use zoneward_sectors::beneath::split;
use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::entry::{Entry, EntryKind, Meta, path_cmp};
use zoneward_sectors::extract::{KEPT_PREFIX, UNDER_WAY};
use zoneward_sectors::form::{ContentForm, has_known_ending};

/// Fewer ruined files raise no alarm. A person empties or encrypts so few by hand.
pub const FILES_MIN: u64 = 5;
/// The odd files that are held in memory, with their earlier versions: about 200 MB.
const ODD_MAX: usize = 200_000;

/// A place in a source's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryPoint {
    /// The position of a backup among those that are searched.
    pub backup: usize,
    /// Set for a moment after that backup.
    pub moment_ms: Option<u64>,
}

impl HistoryPoint {
    /// The first backup that shows this change.
    fn shown_by(self) -> usize {
        if self.moment_ms.is_some() { self.backup + 1 } else { self.backup }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileHarm {
    Overwritten,
    Emptied,
    LongerName,
    OtherName,
}

#[derive(Clone, Debug)]
pub struct RuinedFile {
    /// Its newest good version, under its old name.
    pub good: Entry,
    pub good_at: HistoryPoint,
    /// The path of what is left of it. `None` if that is deleted, or cannot be told from the remains of another file.
    pub remains: Option<Vec<u8>>,
    pub ruined_at: HistoryPoint,
    pub harm: FileHarm,
    /// Whether it counts towards an alarm.
    pub is_evidence: bool,
}

#[derive(Debug, Default)]
pub struct Ruin {
    pub files: Vec<RuinedFile>,
    /// New or changed files that look odd, and have no known good version.
    pub unjudged: Vec<Vec<u8>>,
    /// The folders above the ruined files, and perhaps others.
    pub folders: HashMap<Vec<u8>, Entry>,
    /// There were too many odd files, and only the first ones are judged.
    pub is_cut: bool,
    /// Why some backups or moments could not be searched.
    pub doubts: Vec<String>,
    /// The sorted hashes of all present paths.
    present: Vec<u64>,
    /// The hashed sizes and times of sound files under new paths.
    moved: HashSet<u64>,
}

impl Ruin {
    pub fn evidence(&self) -> impl Iterator<Item = &RuinedFile> {
        self.files.iter().filter(|file| file.is_evidence)
    }

    /// Whether an earlier file is gone, has not only moved, and is one that a person could miss.
    pub fn misses(&self, entry: &Entry) -> bool {
        let Entry { path, meta, .. } = entry;
        if meta.kind != EntryKind::File || entry.looks_odd() || self.is_present(path) {
            return false;
        }
        let has_moved = self.moved.contains(&hash((meta.size, meta.mtime)));
        !has_moved && could_be_missed(path)
    }

    /// Whether so many files cannot be judged that they may be ruin of an unknown kind.
    pub fn has_many_unjudged(&self) -> bool {
        self.unjudged.len() as u64 >= FILES_MIN
    }

    pub fn is_present(&self, path: &[u8]) -> bool {
        self.present.binary_search(&hash(path)).is_ok()
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// Whether programs empty or replace such a file all the time: a cache, a log or a lock.
fn is_scratch(path: &[u8]) -> bool {
    let lower = path.to_ascii_lowercase();
    let (folder, name) = split(&lower);
    let is_cache = |name: &[u8]| {
        name.split(|b| !b.is_ascii_alphabetic()).any(|word| word.starts_with(b"cache") || word == b"gpucache")
            || name.starts_with(KEPT_PREFIX.as_bytes())
            || matches!(name, b"tmp" | b"log" | b"logs")
    };
    let mut words = name.split(|b| matches!(b, b'.' | b'-' | b'_'));
    let is_working_file =
        words.any(|word| matches!(word, b"log" | b"lock" | b"pid" | b"tmp" | b"wal" | b"shm" | b"journal"));
    folder.split(|b| *b == b'/').any(is_cache) || (is_working_file && !has_known_ending(name))
}

/// Whether a person could miss a file of this name. One of a known type counts even in a cache.
fn could_be_missed(path: &[u8]) -> bool {
    has_known_ending(path) || !is_scratch(path)
}

/// Whether a line can be evidence of ruin, whatever was there before.
pub fn may_be_ruin(line: &CatalogLine) -> bool {
    let CatalogLine::Entry(entry) = line else { return false };
    entry.looks_odd() && (entry.form == ContentForm::Garbled || has_known_ending(&entry.path))
}

/// A version without a form counts as sound if its name has a known ending. Only versions that were replaced before the
/// first backup at feature level 5 have none.
fn is_sound(entry: &Entry) -> bool {
    !entry.looks_odd() && (entry.form == ContentForm::Sound || has_known_ending(&entry.path))
}

/// A live file has no extents yet, and ransomware may keep a file's size and time.
fn is_unchanged(then: &Entry, now: &Entry) -> bool {
    let has_same_time = then.looks_odd() && then.meta.mtime == now.meta.mtime;
    then.meta.size == now.meta.size && (has_same_time || then.extents.has_content_of(&now.extents))
}

/// A present file that looks odd, and is new or has changed.
struct Odd {
    meta: Meta,
    form: ContentForm,
    first_seen: Option<HistoryPoint>,
}

/// The best earlier version of a path that is odd or gone now.
struct Earlier {
    entry: Entry,
    stored_at: HistoryPoint,
    last_seen: HistoryPoint,
    /// When this version was replaced or deleted.
    ended: Option<HistoryPoint>,
    /// When the path was deleted.
    gone: Option<HistoryPoint>,
}

#[derive(Default)]
pub(super) struct RuinInquiry {
    ruin: Ruin,
    odd: BTreeMap<Vec<u8>, Odd>,
    /// The folders of the odd files, and those above them.
    folders: HashSet<Vec<u8>>,
    /// Further names of odd files.
    links: Vec<Entry>,
    earlier: BTreeMap<Vec<u8>, Earlier>,
}

impl RuinInquiry {
    /// Notes the odd files of `now` that differ from `then`. Both are in path order.
    pub fn new(
        then: &mut dyn Iterator<Item = Result<Entry, CatalogError>>,
        now: &mut dyn Iterator<Item = Result<Entry, CatalogError>>,
    ) -> Result<Self, CatalogError> {
        let mut inquiry = Self::default();
        let mut next = then.next().transpose()?;
        for entry in now {
            let entry = entry?;
            while let Some(passed) = &next
                && path_cmp(&passed.path, &entry.path).is_lt()
            {
                next = then.next().transpose()?;
            }
            let old = next.as_ref().filter(|old| old.path == entry.path);
            inquiry.ruin.present.push(hash(&entry.path[..]));
            if entry.looks_odd() {
                let was_there_before = old.is_some_and(|old| is_unchanged(old, &entry));
                if !was_there_before {
                    inquiry.add_odd(entry);
                }
            } else if entry.meta.kind == EntryKind::HardLink && inquiry.odd.contains_key(&entry.link) {
                inquiry.links.push(entry);
            } else if old.is_none() {
                inquiry.ruin.moved.insert(hash((entry.meta.size, entry.meta.mtime)));
            }
        }
        for path in inquiry.odd.keys().chain(inquiry.links.iter().map(|link| &link.path)) {
            let mut folder = split(path).0;
            while inquiry.folders.insert(folder.to_vec()) {
                folder = split(folder).0;
            }
        }
        inquiry.ruin.present.sort_unstable();
        Ok(inquiry)
    }

    fn add_odd(&mut self, entry: Entry) {
        if self.odd.len() >= ODD_MAX {
            self.ruin.is_cut = true;
        } else if !entry.path.starts_with(KEPT_PREFIX.as_bytes()) {
            self.odd.insert(entry.path, Odd { meta: entry.meta, form: entry.form, first_seen: None });
        }
    }

    pub fn has_odd_files(&self) -> bool {
        !self.odd.is_empty()
    }

    /// Takes a line of the history. They must come oldest first.
    pub fn see(&mut self, at: HistoryPoint, line: CatalogLine) {
        match line {
            CatalogLine::Gone(path) => {
                if let Some(earlier) = self.earlier.get_mut(&path) {
                    earlier.ended.get_or_insert(at);
                    earlier.gone.get_or_insert(at);
                }
            }
            CatalogLine::Entry(entry) if entry.meta.kind == EntryKind::File => self.see_file(at, entry),
            CatalogLine::Entry(entry) if entry.meta.kind == EntryKind::Dir && self.folders.contains(&entry.path) => {
                self.ruin.folders.insert(entry.path.clone(), entry);
            }
            CatalogLine::Entry(_) => {}
        }
    }

    fn see_file(&mut self, at: HistoryPoint, entry: Entry) {
        if entry.meta.mode == UNDER_WAY || !self.folders.contains(split(&entry.path).0) {
            return;
        }
        if let Some(odd) = self.odd.get_mut(&entry.path) {
            odd.first_seen.get_or_insert(at);
            if entry.looks_odd() && !self.earlier.contains_key(&entry.path) {
                return;
            }
        } else if self.ruin.is_present(&entry.path) {
            return;
        }
        if let Some(earlier) = self.earlier.get_mut(&entry.path) {
            earlier.last_seen = at;
            earlier.gone = None;
            // A file that changed while it was read may be half encrypted.
            let is_doubtful = entry.looks_odd() || entry.unsteady;
            // A backup has recorded the form of the same version, which replaces the guess by its name.
            let is_same_version = earlier.entry.lacks_form() && super::is_same(&earlier.entry, &entry);
            if is_doubtful && !earlier.entry.looks_odd() && !is_same_version {
                earlier.ended.get_or_insert(at);
                return;
            }
        }
        self.earlier
            .insert(entry.path.clone(), Earlier { entry, stored_at: at, last_seen: at, ended: None, gone: None });
    }

    /// The lines at this point were a whole catalog, so all other paths are gone.
    pub fn end_whole_catalog(&mut self, at: HistoryPoint) {
        for earlier in self.earlier.values_mut().filter(|earlier| earlier.last_seen != at) {
            earlier.ended.get_or_insert(at);
            earlier.gone.get_or_insert(at);
        }
    }

    /// `now` is the point after all lines that were seen.
    pub fn finish(mut self, now: HistoryPoint) -> Ruin {
        let mut nameless = Vec::new();
        for (path, odd) in std::mem::take(&mut self.odd) {
            if let Some(earlier) = self.earlier.remove(&path) {
                self.judge_in_place(path, &odd, earlier, now);
            } else if odd.meta.size > 0 {
                let is_explained = self.judge_longer_name(&path, &odd, now);
                if !is_explained {
                    nameless.push((path, odd));
                }
            }
        }
        self.judge_other_names(nameless, now);
        self.spare_without_company(FileHarm::Emptied);
        self.spare_without_company(FileHarm::OtherName);
        self.add_links();
        self.ruin.unjudged.retain(|path| !is_scratch(path));
        self.ruin.unjudged.sort();
        self.ruin
    }

    /// Records a ruined file. It counts towards an alarm only if the case `is_clear`.
    fn add(&mut self, earlier: Earlier, remains: Option<Vec<u8>>, harm: FileHarm, is_clear: bool, now: HistoryPoint) {
        let Earlier { entry: good, stored_at: good_at, ended, .. } = earlier;
        let is_evidence = is_clear && is_sound(&good) && !is_scratch(&good.path);
        self.ruin.files.push(RuinedFile { good, good_at, remains, ruined_at: ended.unwrap_or(now), harm, is_evidence });
    }

    /// Judges an odd file that had an earlier version under the same name.
    fn judge_in_place(&mut self, path: Vec<u8>, odd: &Odd, earlier: Earlier, now: HistoryPoint) {
        if odd.meta.size == 0 && could_be_missed(&path) {
            // Python's mark of a package is empty as often as not. A source of one file has no path.
            let is_clear = path.is_empty() || (has_known_ending(&path) && !path.ends_with(b"__init__.py"));
            self.add(earlier, Some(path), FileHarm::Emptied, is_clear, now);
        } else if odd.form == ContentForm::Garbled && is_sound(&earlier.entry) {
            self.add(earlier, Some(path), FileHarm::Overwritten, true, now);
        } else {
            self.ruin.unjudged.push(path);
        }
    }

    /// Looks for `a.jpg` behind `a.jpg.locked`. Returns whether that explains the odd file.
    fn judge_longer_name(&mut self, path: &[u8], odd: &Odd, now: HistoryPoint) -> bool {
        let name_start = path.len() - split(path).1.len();
        let came = odd.first_seen.unwrap_or(now).shown_by();
        let ends = (name_start + 1..path.len()).rev().filter(|end| !path[*end].is_ascii_alphanumeric());
        let mut old = None;
        for shorter in ends.map(|end| &path[..end]) {
            let Some(earlier) = self.earlier.get(shorter) else { continue };
            // The old name must have gone at most one backup before the new one came.
            let went_in_time = earlier.gone.unwrap_or(now).shown_by() + 1 >= came;
            if old.is_some() || went_in_time {
                old = Some(shorter);
                // If that one is noise too, the file may have been encrypted twice.
                if !earlier.entry.looks_odd() {
                    break;
                }
            }
        }
        let Some(old) = old else { return false };
        let Some(earlier) = self.earlier.remove(old) else { return false };
        let was = earlier.entry.meta;
        let is_only_renamed = !is_sound(&earlier.entry) && was.size == odd.meta.size && was.mtime == odd.meta.mtime;
        if !is_only_renamed {
            self.add(earlier, Some(path.to_vec()), FileHarm::LongerName, odd.form == ContentForm::Garbled, now);
        }
        true
    }

    /// Pairs the files that went with the noise that came to their folder at that time, by size.
    fn judge_other_names(&mut self, nameless: Vec<(Vec<u8>, Odd)>, now: HistoryPoint) {
        // Sorted by folder, backup and size, so that the candidates for one file are a range.
        let mut unpaired = BTreeSet::new();
        for (path, odd) in nameless {
            unpaired.insert((hash(split(&path).0), odd.first_seen.unwrap_or(now).shown_by(), odd.meta.size, path));
        }
        let all = unpaired.clone();
        let mut gone = Vec::from_iter(std::mem::take(&mut self.earlier).into_values());
        gone.sort_by_key(|earlier| earlier.entry.meta.size);
        for earlier in gone {
            let Entry { path, meta, .. } = &earlier.entry;
            if !self.ruin.misses(&earlier.entry) {
                continue;
            }
            let folder = hash(split(path).0);
            let went = earlier.gone.unwrap_or(now).shown_by();
            // Ciphers add a key, padding, and a tag for each block.
            let too_long = meta.size.saturating_add(1025 + meta.size / 256);
            // A backup may fall between the writing of the one and the deleting of the other.
            let fitting = [went, went.saturating_sub(1)]
                .map(|came| (folder, came, meta.size, Vec::new())..(folder, came, too_long, Vec::new()));
            if let Some(noise) = fitting.iter().find_map(|sizes| unpaired.range(sizes.clone()).next()).cloned() {
                unpaired.remove(&noise);
                let (.., noise_path) = noise;
                let is_clear = has_known_ending(path);
                self.add(earlier, Some(noise_path), FileHarm::OtherName, is_clear, now);
            } else if fitting.iter().any(|sizes| all.range(sizes.clone()).next().is_some()) {
                // A file that a person has deleted may have taken its partner. One file too many is the smaller harm.
                self.add(earlier, None, FileHarm::OtherName, false, now);
            }
        }
        self.ruin.unjudged.extend(unpaired.into_iter().map(|(.., path)| path));
    }

    /// People empty and replace files too. A few such files are not undone together with ruin of another kind.
    fn spare_without_company(&mut self, harm: FileHarm) {
        let own = self.ruin.evidence().filter(|file| file.harm == harm).count();
        let is_the_only_kind = own > 0 && own == self.ruin.evidence().count();
        if (own as u64) < FILES_MIN && !is_the_only_kind {
            let spared = self.ruin.files.extract_if(.., |file| file.harm == harm);
            self.ruin.unjudged.extend(spared.filter_map(|file| file.remains));
        }
    }

    /// Adds the hard links of ruined files. A restore replaces a file, so those would keep the ruined content.
    fn add_links(&mut self) {
        self.ruin.files.sort_by(|a, b| path_cmp(&a.good.path, &b.good.path));
        let mut further = Vec::new();
        for link in std::mem::take(&mut self.links) {
            let Ok(at) = self.ruin.files.binary_search_by(|file| path_cmp(&file.good.path, &link.link)) else {
                self.ruin.unjudged.push(link.path);
                continue;
            };
            let file = &self.ruin.files[at];
            let remains = Some(link.path.clone());
            let good = Entry { meta: Meta { kind: EntryKind::HardLink, ..file.good.meta }, ..link };
            further.push(RuinedFile { good, remains, is_evidence: false, ..*file });
        }
        self.ruin.files.extend(further);
    }
}

#[cfg(test)]
mod tests;
