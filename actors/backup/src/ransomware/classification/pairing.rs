//! Finds the earlier file that each candidate has replaced, once the history is replayed.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use zoneward_sectors::beneath::split;
use zoneward_sectors::ransomware::content_profile::{ContentKind, has_known_ending};
use zoneward_sectors::ransomware::detection::{Verdict, compare, compare_renamed};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta, path_cmp};

use super::{
    Candidate, CorruptedFile, FILES_MIN, FileHarm, HistoryPoint, PreviousVersion, RansomwareDamage, RansomwareInquiry,
    VersionReader, could_be_missed, hash, is_scratch, shorter_paths,
};

/// So many files of a fitting size are compared with one that is gone.
const PARTNERS_MAX: usize = 64;

/// The last extension of a path, with its dot.
fn ending(path: &[u8]) -> &[u8] {
    let name = split(path).1;
    name.iter().rposition(|b| *b == b'.').map_or(&[], |dot| &name[dot..])
}

/// An earlier file that a candidate has replaced under a new extension.
struct Renamed {
    old_path: Vec<u8>,
    harm: FileHarm,
    /// [`Verdict::Ordinary`] if the content is unchanged.
    verdict: Verdict,
}

impl Candidate {
    /// The first backup that has it.
    fn came(&self, now: HistoryPoint) -> usize {
        self.first_seen.unwrap_or(now).shown_by()
    }

    /// Whether it is encrypted from its first byte, and so shows nothing of the file that it was.
    fn is_opaque(&self) -> bool {
        self.version.looks_odd() || self.version.form.kind == ContentKind::Encrypted
    }
}

impl PreviousVersion {
    /// The old name must have vanished at most one backup before the new one appeared.
    fn went_in_time_for(&self, candidate: &Candidate, now: HistoryPoint) -> bool {
        self.gone.unwrap_or(now).shown_by() + 1 >= candidate.came(now)
    }

    /// Whether this file was renamed or encrypted into one with a longer name. Two that existed together are unrelated.
    fn has_become(&self, longer: &Self, now: HistoryPoint, stored: &dyn VersionReader) -> bool {
        let has_made_way = longer.first_seen > HistoryPoint::default()
            && self.gone.unwrap_or(now).shown_by().abs_diff(longer.first_seen.shown_by()) <= 1;
        has_made_way
            && (longer.version.is_same_as(&self.version)
                || longer.version.form.kind == ContentKind::Unclear
                || self.compare(&longer.version, true, stored) == Verdict::Damaged)
    }
}

impl RansomwareInquiry<'_> {
    /// `now` is the point after all lines that were seen.
    pub fn finish(mut self, now: HistoryPoint) -> RansomwareDamage {
        let mut nameless = Vec::new();
        let mut doubtful = Vec::new();
        for (path, candidate) in std::mem::take(&mut self.candidates) {
            let own = self.earlier.remove(&path);
            match (self.find_old_name(&path, &candidate, own.as_ref(), now), own) {
                (Some(renamed), _) => match renamed.verdict {
                    Verdict::Ordinary => {}
                    Verdict::Unsure => doubtful.push((path, renamed)),
                    Verdict::Damaged => {
                        self.add_renamed(path, &renamed, candidate.version.form.kind != ContentKind::Unclear, now);
                    }
                },
                (None, Some(own)) => self.judge_in_place(path, &candidate, own, now),
                (None, None) if candidate.version.size > 0 => nameless.push((path, candidate)),
                (None, None) => {}
            }
        }
        self.judge_by_company(doubtful, now);
        let unpaired = self.judge_other_names(nameless, now);
        self.spare_without_company(FileHarm::Emptied);
        self.spare_without_company(FileHarm::OtherName);
        self.sort_new_files(unpaired);
        self.add_links();
        for paths in [&mut self.ruin.unjudged, &mut self.ruin.without_backup] {
            paths.retain(|path| !is_scratch(path));
            paths.sort();
        }
        self.ruin
    }

    /// Records a corrupted file. It counts towards an alarm only if the case `is_clear`.
    fn add(
        &mut self,
        earlier: PreviousVersion,
        remains: Option<Vec<u8>>,
        harm: FileHarm,
        is_clear: bool,
        now: HistoryPoint,
    ) {
        let PreviousVersion { entry: good, version, stored_at: good_at, ended, is_doubtful, .. } = earlier;
        let is_evidence = is_clear && version.is_sound() && !is_scratch(&good.path);
        self.ruin.files.push(CorruptedFile {
            good,
            good_at,
            remains,
            corrupted_at: ended.unwrap_or(now),
            harm,
            is_evidence,
            is_doubtful,
        });
    }

    fn add_renamed(&mut self, path: Vec<u8>, renamed: &Renamed, is_clear: bool, now: HistoryPoint) {
        match self.earlier.remove(&renamed.old_path) {
            Some(earlier) => self.add(earlier, Some(path), renamed.harm, is_clear, now),
            None => self.ruin.unjudged.push(path),
        }
    }

    /// A file with a new extension may have been converted, or its content may show too little of an attack. It is
    /// undone only if files that are damaged for certain have got the same extension, or each a random one.
    fn judge_by_company(&mut self, doubtful: Vec<(Vec<u8>, Renamed)>, now: HistoryPoint) {
        let renamed =
            self.ruin.files.iter().filter(|file| matches!(file.harm, FileHarm::LongerName | FileHarm::OtherName));
        let all = Vec::from_iter(renamed.filter_map(|file| file.remains.as_deref()).map(ending));
        let endings: HashSet<Vec<u8>> = all.iter().map(|ending| ending.to_vec()).collect();
        let are_random = all.len() as u64 >= FILES_MIN && 2 * endings.len() > all.len();
        let mut counts: HashMap<Vec<u8>, usize> = HashMap::new();
        for (path, _) in &doubtful {
            *counts.entry(ending(path).to_vec()).or_default() += 1;
        }
        for (path, renamed) in doubtful {
            if endings.contains(ending(&path)) || (are_random && counts.get(ending(&path)) == Some(&1)) {
                self.add_renamed(path, &renamed, false, now);
            } else {
                self.ruin.unjudged.push(path);
            }
        }
    }

    /// Judges a candidate that had an earlier version under the same name.
    fn judge_in_place(&mut self, path: Vec<u8>, candidate: &Candidate, earlier: PreviousVersion, now: HistoryPoint) {
        if candidate.version.size == 0 {
            if could_be_missed(&path) {
                // Python's package marker is often empty. A single-file source has no path.
                let is_clear = path.is_empty() || (has_known_ending(&path) && !path.ends_with(b"__init__.py"));
                self.add(earlier, Some(path), FileHarm::Emptied, is_clear, now);
            }
            return;
        }
        match earlier.judge(&candidate.version, self.stored) {
            Verdict::Damaged => self.add(earlier, Some(path), FileHarm::Overwritten, true, now),
            Verdict::Unsure => self.ruin.unjudged.push(path),
            Verdict::Ordinary => {}
        }
    }

    /// Looks for `a.jpg` behind `a.jpg.locked` or `a.locked`. `None` if no such file explains the candidate.
    ///
    /// `own` is an earlier version under the same name: ransomware may rename a file first, and encrypt it later.
    fn find_old_name(
        &self,
        path: &[u8],
        candidate: &Candidate,
        own: Option<&PreviousVersion>,
        now: HistoryPoint,
    ) -> Option<Renamed> {
        if candidate.version.size == 0 {
            return None;
        }
        let is_gone_in_time = |earlier: &PreviousVersion| {
            !self.ruin.is_present(&earlier.entry.path)
                && earlier.went_in_time_for(candidate, now)
                && own.is_none_or(|own| own.gone.is_some() || earlier.has_become(own, now, self.stored))
        };
        let mut found: Option<&PreviousVersion> = None;
        for earlier in shorter_paths(path).filter_map(|shorter| self.earlier.get(shorter)) {
            match found {
                None if is_gone_in_time(earlier) => found = Some(earlier),
                // The file may have been encrypted twice.
                Some(longer) if earlier.has_become(longer, now, self.stored) => found = Some(earlier),
                _ => {}
            }
        }
        let mut harm = FileHarm::LongerName;
        if found.is_none() && !ending(path).is_empty() && !has_known_ending(path) {
            let stem = &path[..=path.len() - ending(path).len()];
            let with_stem = self.earlier.range(stem.to_vec()..).take_while(|(old, _)| old.starts_with(stem));
            let fitting = with_stem.take(PARTNERS_MAX).map(|(_, earlier)| earlier).filter(|earlier| {
                let old = &earlier.entry.path;
                let has_other_ending = old.len() - ending(old).len() + 1 == stem.len() && has_known_ending(old);
                let is_large_enough = candidate.version.size >= earlier.version.size;
                has_other_ending && is_large_enough && is_gone_in_time(earlier)
            });
            // The old name is a guess here, so noise alone is not enough.
            let derived = fitting.filter(|earlier| {
                !candidate.version.looks_odd()
                    || compare(&earlier.version, &candidate.version, true) == Verdict::Damaged
            });
            found = derived
                .max_by_key(|earlier| (earlier.compare(&candidate.version, true, self.stored), earlier.version.size));
            harm = FileHarm::OtherName;
        }
        let earlier = found?;
        let old_path = earlier.entry.path.clone();
        if harm == FileHarm::LongerName && candidate.version.is_same_as(&earlier.version) {
            return Some(Renamed { old_path, harm, verdict: Verdict::Ordinary });
        }
        let was_damaged = earlier.verdict == Verdict::Damaged && candidate.version.is_same_as(&earlier.newest);
        let verdict =
            if was_damaged { Verdict::Damaged } else { earlier.compare(&candidate.version, true, self.stored) };
        (verdict != Verdict::Ordinary).then_some(Renamed { old_path, harm, verdict })
    }

    /// Pairs deleted files with those that appeared in their folder at that time, by size. Returns the others.
    fn judge_other_names(
        &mut self,
        nameless: Vec<(Vec<u8>, Candidate)>,
        now: HistoryPoint,
    ) -> Vec<(Vec<u8>, Candidate)> {
        // Sorted by folder, backup and size, so that the partners for one file are a range.
        let mut all = BTreeMap::new();
        let mut unpaired = Vec::new();
        for (path, candidate) in nameless {
            if candidate.is_opaque() || !has_known_ending(&path) {
                all.insert((hash(split(&path).0), candidate.came(now), candidate.version.size, path), candidate);
            } else {
                unpaired.push((path, candidate));
            }
        }
        let mut free = BTreeSet::from_iter(all.keys());
        let mut gone = Vec::from_iter(std::mem::take(&mut self.earlier).into_values());
        gone.sort_by_key(|earlier| earlier.version.size);
        for earlier in gone {
            let Entry { path, meta, .. } = &earlier.entry;
            if !self.ruin.is_gone(&earlier.entry) {
                continue;
            }
            // Ransomware may keep the size and the time of a file, and then it only seems to have moved.
            let is_missed = self.ruin.misses(&earlier.entry);
            let folder = hash(split(path).0);
            let went = earlier.gone.unwrap_or(now).shown_by();
            // Ciphers add a key, padding, and a tag for each block.
            let too_long = meta.size.saturating_add(1025 + meta.size / 256);
            // A backup may fall between the writing of the one and the deleting of the other.
            let fitting = [went, went.saturating_sub(1)]
                .map(|came| (folder, came, meta.size, Vec::new())..(folder, came, too_long, Vec::new()));
            let fits = |key: &&(u64, usize, u64, Vec<u8>)| {
                let new = &all[*key];
                if new.version.looks_odd() {
                    return is_missed && earlier.version.form.kind != ContentKind::Encrypted;
                }
                let is_renamed = new.version.begins_like(&earlier.version) && ending(&key.3) != ending(path);
                let may_be_derived = if new.is_opaque() { is_missed } else { is_renamed };
                may_be_derived && earlier.compare(&new.version, false, self.stored) == Verdict::Damaged
            };
            let partner = fitting
                .iter()
                .find_map(|sizes| free.range::<&_, _>(&sizes.start..&sizes.end).take(PARTNERS_MAX).copied().find(fits));
            if let Some((key, _)) = partner.and_then(|key| all.get_key_value(key)) {
                free.remove(key);
                let is_clear = has_known_ending(path);
                self.add(earlier, Some(key.3.clone()), FileHarm::OtherName, is_clear, now);
            } else if fitting.iter().any(|sizes| all.range(sizes.clone()).take(PARTNERS_MAX).any(|(key, _)| fits(&key)))
            {
                // A file that a user deleted may have taken its partner. One file too many is the smaller harm.
                self.add(earlier, None, FileHarm::OtherName, false, now);
            }
        }
        let free: HashSet<Vec<u8>> = free.into_iter().map(|key| key.3.clone()).collect();
        unpaired
            .extend(all.into_iter().map(|(key, candidate)| (key.3, candidate)).filter(|(path, _)| free.contains(path)));
        unpaired
    }

    /// Users empty and replace files too. A few such files are not undone together with corruption of another kind.
    fn spare_without_company(&mut self, harm: FileHarm) {
        let own = self.ruin.evidence().filter(|file| file.harm == harm).count();
        let is_the_only_kind = own > 0 && own == self.ruin.evidence().count();
        if (own as u64) < FILES_MIN && !is_the_only_kind {
            let spared = self.ruin.files.extract_if(.., |file| file.harm == harm);
            self.ruin.unjudged.extend(spared.filter_map(|file| file.remains));
        }
    }

    /// Most new files without a former version are unrelated to an attack. Reports the others.
    fn sort_new_files(&mut self, new: Vec<(Vec<u8>, Candidate)>) {
        let renamed =
            self.ruin.evidence().filter(|file| matches!(file.harm, FileHarm::LongerName | FileHarm::OtherName));
        let remains = renamed.filter_map(|file| file.remains.as_deref());
        let endings: HashSet<Vec<u8>> = remains.map(|path| ending(path).to_vec()).filter(|it| !it.is_empty()).collect();
        for (path, Candidate { version, .. }) in new {
            let name = split(&path).1;
            let was = |name: &[u8]| self.missing.get(&hash(name));
            let has_moved = was(name).is_some_and(|old| compare(old, &version, false) == Verdict::Damaged)
                || shorter_paths(name).filter_map(was).any(|old| compare_renamed(old, &version) != Verdict::Ordinary);
            let has_ending_of_attack = endings.contains(ending(&path)) && version.form.kind != ContentKind::Encrypted;
            let is_beside_old_name = shorter_paths(&path).any(|old| self.ruin.is_present(old));
            if has_moved || (has_ending_of_attack && is_beside_old_name) {
                self.ruin.unjudged.push(path);
            } else if has_ending_of_attack || version.contradicts_name() {
                self.ruin.without_backup.push(path);
            } else if version.looks_odd() {
                self.ruin.unrelated.push((path, version.size));
            }
        }
    }

    /// Adds the hard links of corrupted files. A restore replaces a file, so those would keep the corrupted content.
    fn add_links(&mut self) {
        self.ruin.files.sort_by(|a, b| path_cmp(&a.good.path, &b.good.path));
        let unjudged: HashSet<Vec<u8>> = self.ruin.unjudged.iter().cloned().collect();
        let remains: HashSet<Vec<u8>> = self.ruin.files.iter().filter_map(|file| file.remains.clone()).collect();
        let mut further = Vec::new();
        for link in std::mem::take(&mut self.links) {
            let Ok(at) = self.ruin.files.binary_search_by(|file| path_cmp(&file.good.path, &link.link)) else {
                if unjudged.contains(&link.link) || remains.contains(&link.link) {
                    self.ruin.unjudged.push(link.path);
                }
                continue;
            };
            let file = &self.ruin.files[at];
            let remains = Some(link.path.clone());
            let good = Entry { meta: Meta { kind: EntryKind::HardLink, ..file.good.meta }, ..link };
            further.push(CorruptedFile { good, remains, is_evidence: false, ..*file });
        }
        self.ruin.files.extend(further);
    }
}
