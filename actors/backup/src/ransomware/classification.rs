//! Distinguishes corrupted files from a user's own work, by their catalog lines.
//!
//! A file that looks random proves nothing, because many always do. It is corrupted only in [comparison](compare) with
//! the file that it replaced: under the same name, under a new extension, or in the same folder with about the same
//! size. So an inquiry collects the current *candidates*, replays the history of their folders, and pairs them.
//!
//! An undo replaces the files that are found here. In doubt, a file is only reported, and left alone.

mod pairing;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use serde::Serialize;
use zoneward_base::message::Text;
use zoneward_sectors::beneath::split;
use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::extract::{KEPT_PREFIX, UNDER_WAY};
use zoneward_sectors::ransomware::content_profile::{ContentKind, has_known_ending};
use zoneward_sectors::ransomware::detection::{FileVersion, Verdict, compare, compare_renamed, needs_former_content};
use zoneward_sectors::tree::entry::{Entry, EntryKind, path_cmp};

/// Fewer corrupted files raise no alarm. A user may empty or encrypt that few manually.
pub const FILES_MIN: u64 = 5;
/// The candidates that are held in memory, with their earlier versions: about 200 MB.
const CANDIDATES_MAX: usize = 200_000;
/// New files that look intact are candidates too, because they may have had earlier versions. Few have, so this many
/// take the memory of one other.
const NEW_PER_CANDIDATE: usize = 5;

/// A point in a source's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryPoint {
    /// The position of a backup among those that are searched.
    pub backup: usize,
    /// Set for a recovery point after that backup.
    pub moment_ms: Option<u64>,
}

impl HistoryPoint {
    /// The first backup that shows this change.
    fn shown_by(self) -> usize {
        if self.moment_ms.is_some() { self.backup + 1 } else { self.backup }
    }
}

/// Describes a stored version by its content.
pub(super) trait VersionReader {
    /// `None` if it cannot be read now.
    fn read(&self, entry: &Entry, at: HistoryPoint) -> Option<FileVersion>;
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
pub struct CorruptedFile {
    /// Its newest good version, under its old name.
    pub good: Entry,
    pub good_at: HistoryPoint,
    /// The path of its leftovers. `None` if they are deleted, or indistinguishable from another file's.
    pub remains: Option<Vec<u8>>,
    pub corrupted_at: HistoryPoint,
    pub harm: FileHarm,
    /// Whether it counts towards an alarm.
    pub is_evidence: bool,
    /// The good version itself could not be judged, and may be damaged.
    pub is_doubtful: bool,
}

#[derive(Debug, Default)]
pub struct RansomwareDamage {
    pub files: Vec<CorruptedFile>,
    /// Files that may be corrupted, and are left alone.
    pub unjudged: Vec<Vec<u8>>,
    /// New files that look corrupted. No backup has another version of them, so they do not keep an alarm open.
    pub without_backup: Vec<Vec<u8>>,
    /// The paths and sizes of the other new files that look random.
    pub unrelated: Vec<(Vec<u8>, u64)>,
    /// Files that an earlier release took for corrupted, and whose content shows that they are not.
    pub cleared: HashSet<Vec<u8>>,
    /// The folders above the corrupted files, and perhaps others.
    pub folders: HashMap<Vec<u8>, Entry>,
    /// There were too many candidates, and only the first ones are judged.
    pub is_cut: bool,
    /// Why some backups or recovery points could not be searched.
    pub doubts: Vec<Text>,
    /// The sorted hashes of all present paths.
    present: Vec<u64>,
    /// The hashed sizes and times of intact files under new paths.
    moved: HashSet<u64>,
}

impl RansomwareDamage {
    pub fn evidence(&self) -> impl Iterator<Item = &CorruptedFile> {
        self.files.iter().filter(|file| file.is_evidence)
    }

    /// Whether an earlier file is gone, has not just moved, and is one that a user could miss.
    pub fn misses(&self, entry: &Entry) -> bool {
        self.is_gone(entry) && !self.moved.contains(&hash((entry.meta.size, entry.meta.mtime)))
    }

    fn is_gone(&self, entry: &Entry) -> bool {
        let Entry { path, meta, .. } = entry;
        meta.kind == EntryKind::File && !entry.looks_odd() && !self.is_present(path) && could_be_missed(path)
    }

    /// The files that an undo reports, but leaves alone.
    pub fn left_alone(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.unjudged.iter().chain(&self.without_backup)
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

/// Whether a user could miss a file of this name. One of a known type counts even in a cache.
fn could_be_missed(path: &[u8]) -> bool {
    has_known_ending(path) || !is_scratch(path)
}

/// Whether a line can be evidence of corruption, whatever was there before.
pub fn may_be_corruption(line: &CatalogLine) -> bool {
    let CatalogLine::Entry(entry) = line else { return false };
    let needs_known_name = entry.meta.size == 0 || entry.form.kind == ContentKind::Unclear;
    entry.may_be_damaged() && (!needs_known_name || has_known_ending(&entry.path))
}

/// A present file that may be damaged, and is new or has changed.
struct Candidate {
    version: FileVersion,
    first_seen: Option<HistoryPoint>,
}

/// The best earlier version of a path that is a candidate or gone now.
struct PreviousVersion {
    entry: Entry,
    version: FileVersion,
    /// The change that led to this version could not be judged.
    is_doubtful: bool,
    /// The newest version of the path, and the verdict on the change that led to it.
    newest: FileVersion,
    verdict: Verdict,
    stored_at: HistoryPoint,
    /// When the path appeared, or came back.
    first_seen: HistoryPoint,
    last_seen: HistoryPoint,
    /// When this version was replaced or deleted.
    ended: Option<HistoryPoint>,
    /// When the path was deleted.
    gone: Option<HistoryPoint>,
}

impl PreviousVersion {
    /// The verdict on the version that follows the newest one.
    fn judge(&self, next: &FileVersion, stored: &dyn VersionReader) -> Verdict {
        if next.is_same_as(&self.newest) {
            return self.verdict;
        }
        match self.compare(next, false, stored) {
            Verdict::Unsure => self.verdict.max(Verdict::Unsure),
            verdict => verdict,
        }
    }

    /// The verdict on a file that has replaced this version. Reads this version if its catalog line says too little.
    fn compare(&self, now: &FileVersion, is_renamed: bool, stored: &dyn VersionReader) -> Verdict {
        let verdict = verdict_on(&self.version, now, is_renamed);
        if needs_former_content(&self.version, now, is_renamed, verdict)
            && let Some(former) = stored.read(&self.entry, self.stored_at)
        {
            return verdict_on(&former, now, is_renamed);
        }
        verdict
    }
}

fn verdict_on(former: &FileVersion, now: &FileVersion, is_renamed: bool) -> Verdict {
    if is_renamed { compare_renamed(former, now) } else { compare(former, now, false) }
}

/// The paths from which `path` may have come by lengthening its file name, longest first.
fn shorter_paths(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let name_start = path.len() - split(path).1.len();
    (name_start + 1..path.len()).rev().filter(|end| !path[*end].is_ascii_alphanumeric()).map(|end| &path[..end])
}

pub(super) struct RansomwareInquiry<'a> {
    stored: &'a dyn VersionReader,
    ruin: RansomwareDamage,
    candidates: BTreeMap<Vec<u8>, Candidate>,
    /// Their memory, in units of a new file.
    weight: usize,
    /// The folders of the candidates, and those above them.
    folders: HashSet<Vec<u8>>,
    /// Hard links to candidates.
    links: Vec<Entry>,
    earlier: BTreeMap<Vec<u8>, PreviousVersion>,
    /// The last version of each file that is gone, in any folder, by the hash of its file name.
    missing: HashMap<u64, FileVersion>,
}

impl<'a> RansomwareInquiry<'a> {
    /// Notes the candidates of `now` that differ from `then`. Both are in path order.
    pub fn new(
        stored: &'a dyn VersionReader,
        then: &mut dyn Iterator<Item = Result<Entry, CatalogError>>,
        now: &mut dyn Iterator<Item = Result<Entry, CatalogError>>,
    ) -> Result<Self, CatalogError> {
        let mut inquiry = Self {
            stored,
            ruin: RansomwareDamage::default(),
            candidates: BTreeMap::new(),
            weight: 0,
            folders: HashSet::new(),
            links: Vec::new(),
            earlier: BTreeMap::new(),
            missing: HashMap::new(),
        };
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
            if old.is_none() && !entry.looks_odd() {
                inquiry.ruin.moved.insert(hash((entry.meta.size, entry.meta.mtime)));
            }
            if entry.may_be_damaged() {
                inquiry.add_candidate(entry, old);
            } else if entry.meta.kind == EntryKind::HardLink && inquiry.candidates.contains_key(&entry.link) {
                inquiry.links.push(entry);
            }
        }
        for path in inquiry.candidates.keys().chain(inquiry.links.iter().map(|link| &link.path)) {
            let mut folder = split(path).0;
            while inquiry.folders.insert(folder.to_vec()) {
                folder = split(folder).0;
            }
        }
        inquiry.ruin.present.sort_unstable();
        Ok(inquiry)
    }

    fn add_candidate(&mut self, entry: Entry, old: Option<&Entry>) {
        let version = FileVersion::of(&entry);
        let is_unchanged = old.is_some_and(|old| version.is_same_as(&FileVersion::of(old)));
        if is_unchanged || entry.path.starts_with(KEPT_PREFIX.as_bytes()) {
            return;
        }
        let is_new_and_sound = old.is_none() && !entry.looks_odd() && has_known_ending(&entry.path);
        // New photos must not crowd out the files that have changed.
        let limit = CANDIDATES_MAX * NEW_PER_CANDIDATE * if is_new_and_sound { 1 } else { 2 };
        if self.weight >= limit {
            self.ruin.is_cut = true;
            return;
        }
        self.weight += if is_new_and_sound { 1 } else { NEW_PER_CANDIDATE };
        self.candidates.insert(entry.path, Candidate { version, first_seen: None });
    }

    pub fn has_candidates(&self) -> bool {
        !self.candidates.is_empty()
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

    /// The right description of a stored version, if an earlier release has recorded one that makes it look damaged.
    fn corrected(&self, at: HistoryPoint, entry: &Entry, recorded: &FileVersion) -> Option<FileVersion> {
        let paths = std::iter::once(&entry.path[..]).chain(shorter_paths(&entry.path));
        let is_suspect = paths.filter_map(|path| self.earlier.get(path)).any(|earlier| {
            let is_renamed = earlier.entry.path != entry.path;
            let is_replaced = !is_renamed || !self.ruin.is_present(&earlier.entry.path);
            is_replaced
                && recorded.may_be_misdescribed(&earlier.version)
                && verdict_on(&earlier.version, recorded, is_renamed) != Verdict::Ordinary
        });
        if !is_suspect {
            return None;
        }
        let read = self.stored.read(entry, at)?;
        let is_better = match recorded.form.kind {
            ContentKind::Broken => read.form.kind != ContentKind::Broken,
            _ => matches!(read.form.kind, ContentKind::Verified | ContentKind::Known),
        };
        is_better.then_some(read)
    }

    fn see_file(&mut self, at: HistoryPoint, mut entry: Entry) {
        if entry.meta.mode == UNDER_WAY
            || (!self.candidates.contains_key(&entry.path) && self.ruin.is_present(&entry.path))
        {
            return;
        }
        let mut version = FileVersion::of(&entry);
        if let Some(corrected) = self.corrected(at, &entry, &version) {
            if let Some(candidate) = self.candidates.get_mut(&entry.path)
                && candidate.version.is_same_as(&version)
            {
                candidate.version.form = corrected.form.clone();
                self.ruin.cleared.insert(entry.path.clone());
            }
            entry.form = corrected.form.clone();
            version = corrected;
        }
        let (folder, name) = split(&entry.path);
        if let Some(candidate) = self.candidates.get_mut(&entry.path) {
            candidate.first_seen.get_or_insert(at);
            let has_no_past = version.size == 0 || version.is_same_as(&candidate.version);
            if has_no_past && !self.earlier.contains_key(&entry.path) {
                return;
            }
        } else if self.missing.len() < CANDIDATES_MAX && !entry.looks_odd() {
            self.missing.insert(hash(name), version.clone());
        }
        if !self.folders.contains(folder) {
            return;
        }
        let mut verdict = Verdict::Ordinary;
        let mut first_seen = at;
        if let Some(earlier) = self.earlier.get_mut(&entry.path) {
            if earlier.gone.is_none() {
                first_seen = earlier.first_seen;
            }
            earlier.last_seen = at;
            earlier.gone = None;
            verdict = earlier.judge(&version, self.stored);
            // A file that changed while it was read may be half encrypted.
            let is_doubtful =
                entry.unsteady || (entry.looks_odd() && (verdict != Verdict::Ordinary || version.size == 0));
            // The same version recurs with its complete profile, which replaces the guess from its name.
            let is_same_version = version.is_same_as(&earlier.version);
            if !is_same_version && (verdict == Verdict::Damaged || (is_doubtful && !earlier.entry.looks_odd())) {
                earlier.ended.get_or_insert(at);
                earlier.newest = version;
                earlier.verdict = verdict;
                return;
            }
        }
        let newest = version.clone();
        let earlier = PreviousVersion {
            entry,
            version,
            is_doubtful: verdict == Verdict::Unsure,
            newest,
            verdict,
            stored_at: at,
            first_seen,
            last_seen: at,
            ended: None,
            gone: None,
        };
        self.earlier.insert(earlier.entry.path.clone(), earlier);
    }

    /// The lines at this point were a full catalog, so all other paths are gone.
    pub fn end_whole_catalog(&mut self, at: HistoryPoint) {
        for earlier in self.earlier.values_mut().filter(|earlier| earlier.last_seen != at) {
            earlier.ended.get_or_insert(at);
            earlier.gone.get_or_insert(at);
        }
    }
}

#[cfg(test)]
mod tests;
