//! Merges the catalogs of nested sources. A catalog can have millions of entries, so this is a streaming merge of
//! sorted lists, and each path comes out once.
//!
//! A catalog does not list deleted paths. So a source's verdict on a path that it lacks is inferred from its previous
//! and its next entry. The path counts as gone only if no exclusion, cache tag, mount point or read error can explain
//! its absence.
//!
//! Dropping an entry must not break a hard link: the first name that remains takes the content.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use zoneward_sectors::catalog::{CatalogError, MergedEntries};
use zoneward_sectors::tree::entry::is_at_or_below;
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta, path_cmp};

use super::logs::LogMatcher;
use super::scanned_paths::ScanTime;
use super::{BranchSource, PathVerdict, below, join, speaks_for};

pub(super) const CACHE_TAG: &[u8] = b"CACHEDIR.TAG";

/// An entry, and the index of its authoritative source in the branch.
#[derive(Debug)]
pub struct BranchEntry {
    pub by: usize,
    pub entry: Entry,
}

/// Files with several names, some of which come from another source. The first remaining name takes the content.
#[derive(Debug, Default)]
struct Links(HashMap<Vec<u8>, Holder>);

#[derive(Debug)]
enum Holder {
    Skipped(Box<Entry>),
    /// Its content now is under this path.
    Moved(Vec<u8>),
}

impl Links {
    /// Notes an entry that is dropped.
    fn leave(&mut self, entry: Entry) {
        if !matches!(entry.meta.kind, EntryKind::Dir | EntryKind::HardLink) && entry.meta.nlink > 1 {
            self.0.insert(entry.path.clone(), Holder::Skipped(Box::new(entry)));
        }
    }

    /// Repairs a hard link whose first name was dropped.
    fn repair(&mut self, entry: &mut Entry) {
        if entry.meta.kind != EntryKind::HardLink {
            return;
        }
        match self.0.remove(&entry.link) {
            Some(Holder::Skipped(holder)) => {
                self.0.insert(std::mem::take(&mut entry.link), Holder::Moved(entry.path.clone()));
                entry.take_over(*holder);
            }
            Some(Holder::Moved(to)) => {
                self.0.insert(std::mem::replace(&mut entry.link, to.clone()), Holder::Moved(to));
            }
            None => {}
        }
    }
}

struct Cursor<I> {
    entries: I,
    /// Its next entry, and where that is in the tree.
    head: Option<(Vec<u8>, Entry)>,
    /// The path and kind of its previous entry.
    last: Option<(Vec<u8>, EntryKind)>,
    links: Links,
}

impl<I: Iterator<Item = Result<Entry, CatalogError>>> Cursor<I> {
    fn next_entry(&self) -> Option<&Entry> {
        self.head.as_ref().map(|(_, entry)| entry)
    }

    /// Returns the next entry, and reads the one after it. `at` is the source's location in the tree.
    fn advance(&mut self, at: &[u8]) -> Result<Option<Entry>, CatalogError> {
        let next = self.entries.next().transpose()?.map(|entry| (join(at, &entry.path), entry));
        let Some((path, entry)) = std::mem::replace(&mut self.head, next) else { return Ok(None) };
        self.last = Some((path, entry.meta.kind));
        Ok(Some(entry))
    }

    /// This source's verdict on a path at or before its next entry. `seek::context_in` must supply each entry that
    /// this looks at.
    fn verdict(&self, speaker: &BranchSource, path: &[u8], is_dir: bool) -> PathVerdict {
        let next = self.head.as_ref().map(|(place, _)| &place[..]);
        if next == Some(path) {
            return PathVerdict::Holds;
        }
        if !is_at_or_below(path, &speaker.at) {
            return PathVerdict::Silent;
        }
        let Some((last, last_kind)) = &self.last else { return PathVerdict::Silent };
        // The deepest ancestor of the path that this source holds is its previous entry, or an ancestor of that.
        let dir = common(last, path);
        let is_dir_last = dir == &last[..];
        if is_dir_last && *last_kind != EntryKind::Dir {
            return PathVerdict::Gone;
        }
        let looked = &speaker.looked;
        let tag = join(dir, CACHE_TAG);
        let has_cache_tag = *last == tag || (is_dir_last && next == Some(&tag[..]));
        if looked.caches && has_cache_tag {
            return PathVerdict::Silent;
        }
        // A scan that stays on one file system stores a mount point as an empty directory.
        let is_next_in_dir = next.is_some_and(|next| is_at_or_below(next, dir));
        let is_dir_empty = is_dir_last && !is_next_in_dir;
        if looked.one_file_system && is_dir_empty {
            return PathVerdict::Silent;
        }
        let rest = below(path, dir);
        let first_missing = rest.split(|b| *b == b'/').next().unwrap_or(rest);
        let is_missing_a_dir = is_dir || first_missing.len() < rest.len();
        if looked.may_hide(&join(below(dir, &speaker.at), first_missing), is_missing_a_dir) {
            return PathVerdict::Silent;
        }
        PathVerdict::Gone
    }
}

/// True if `other` may stand for `seen`, an entry of the same path. `together`: one checkpoint read both.
fn is_same_file(other: &Entry, seen: &Entry, together: bool) -> bool {
    let has_same_times = other.meta.ctime == seen.meta.ctime && other.meta.mtime == seen.meta.mtime;
    if !has_same_times || other.unsteady {
        return false;
    }
    if other.meta.ino != 0 && seen.meta.ino != 0 {
        return other.meta.ino == seen.meta.ino;
    }
    // A fresh file is stored without its inode, because it may change again and keep its times.
    if together {
        return true;
    }
    // The entry of a hard link has no content to compare.
    if other.meta.kind == EntryKind::HardLink {
        return false;
    }
    let meta_with_same_inode = Meta { ino: seen.meta.ino, ..other.meta };
    meta_with_same_inode == seen.meta
        && other.link == seen.link
        && other.xattrs == seen.xattrs
        && other.extents.has_content_of(&seen.extents)
}

/// The deepest common ancestor of two paths. That may be one of them.
fn common<'p>(a: &[u8], b: &'p [u8]) -> &'p [u8] {
    let same = a.iter().zip(b).take_while(|(x, y)| x == y).count();
    let ends = |p: &[u8]| p.len() == same || p.get(same) == Some(&b'/');
    let head = b.get(..same).unwrap_or(b);
    if ends(a) && ends(b) {
        return head;
    }
    head.iter().rposition(|b| *b == b'/').and_then(|end| head.get(..end)).unwrap_or_default()
}

/// The entries of a branch in path order. Each path comes once, from the source that scanned it last.
pub struct BranchEntries<I = MergedEntries> {
    speakers: Arc<Vec<BranchSource>>,
    cursors: Vec<Cursor<I>>,
    /// Only entries at or below this path are returned, with paths relative to it.
    top: Vec<u8>,
    stage: Stage,
    /// The directories of mute sources above the current path. They are returned only if an entry below them is.
    above: Vec<BranchEntry>,
    ready: VecDeque<BranchEntry>,
    /// Set where the entries become files that SQLite may open.
    pub(super) logs: Option<LogMatcher>,
}

/// A source's verdict on one path, and when it last saw that path.
struct PathObservation<'a> {
    by: usize,
    speaker: &'a BranchSource,
    verdict: PathVerdict,
    saw: Option<ScanTime>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    New,
    Running,
    Failed,
}

impl<I> std::fmt::Debug for BranchEntries<I> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "BranchEntries({} sources)", self.cursors.len())
    }
}

impl<I: Iterator<Item = Result<Entry, CatalogError>>> BranchEntries<I> {
    pub(super) fn new(speakers: Arc<Vec<BranchSource>>, top: &[u8], chains: Vec<I>) -> Self {
        let cursor = |entries| Cursor { entries, head: None, last: None, links: Links::default() };
        let cursors = chains.into_iter().map(cursor).collect();
        Self {
            speakers,
            cursors,
            top: top.to_vec(),
            stage: Stage::New,
            above: Vec::new(),
            ready: VecDeque::new(),
            logs: None,
        }
    }

    /// The authoritative source for a path. One that could not read the path ranks by the time at which it last could.
    fn speaks(&self, path: &[u8], verdicts: &[PathVerdict]) -> Option<usize> {
        let mut sightings = Vec::with_capacity(verdicts.len());
        for (by, (speaker, verdict)) in self.speakers.iter().zip(verdicts).enumerate() {
            let saw = speaker.looked.saw(below(path, &speaker.at));
            sightings.push(PathObservation { by, speaker, verdict: *verdict, saw });
        }
        sightings.sort_by_key(|sighting| std::cmp::Reverse(sighting.speaker.rank(sighting.saw)));
        let latest_first: Vec<PathVerdict> = sightings.iter().map(|sighting| sighting.verdict).collect();
        let overrules = |later: usize, holder: usize| {
            let holder = &sightings[holder];
            // If it is unknown when the holder saw the path, it is also unknown whether it was gone afterwards.
            holder.saw.is_some() && sightings[later].speaker.looked.is_on_same_disk(&holder.speaker.looked)
        };
        let winner = speaks_for(&latest_first, overrules)?;
        Some(sightings[winner].by)
    }

    /// The source that is used instead of `by` for a file with hard links: the outermost of those that saw the same
    /// file, because it knows the most names.
    fn widest(&self, by: usize, path: &[u8], verdicts: &[PathVerdict]) -> usize {
        let Some(seen) = self.cursors[by].next_entry() else { return by };
        let has_other_names = match seen.meta.kind {
            EntryKind::Dir => false,
            EntryKind::HardLink => true,
            _ => seen.meta.nlink > 1,
        };
        if !has_other_names {
            return by;
        }
        let speaker = &self.speakers[by];
        let saw = |source: &BranchSource| source.looked.saw(below(path, &source.at));
        let mut widest = by;
        let mut shortest_len = usize::MAX;
        for (i, (other, verdict)) in self.speakers.iter().zip(verdicts).enumerate() {
            if *verdict != PathVerdict::Holds || other.mute {
                continue;
            }
            if i != by {
                let Some(entry) = self.cursors[i].next_entry() else { continue };
                let other_saw = saw(other);
                let is_same_time = other_saw.is_some() && other_saw == saw(speaker);
                let together = is_same_time && other.looked.is_on_same_disk(&speaker.looked);
                if !is_same_file(entry, seen, together) {
                    continue;
                }
            }
            if other.at.len() < shortest_len {
                widest = i;
                shortest_len = other.at.len();
            }
        }
        widest
    }

    /// Reports the entries at this path to `logs`. That of source `speaks` is the one that is restored.
    fn note_for_logs(&mut self, path: &[u8], speaks: usize, verdicts: &[PathVerdict]) {
        let Some(logs) = &mut self.logs else { return };
        let cursors = &self.cursors;
        let Some(entry) = cursors[speaks].next_entry() else { return };
        let holders = (0..verdicts.len()).filter(|by| verdicts[*by] == PathVerdict::Holds);
        logs.note(path, entry, holders.filter_map(|by| Some((by, cursors[by].next_entry()?))));
    }

    /// Merges the next path of all sources. Returns `false` at the end.
    fn step(&mut self) -> Result<bool, CatalogError> {
        if self.stage == Stage::New {
            self.stage = Stage::Running;
            for (cursor, speaker) in self.cursors.iter_mut().zip(self.speakers.iter()) {
                cursor.advance(&speaker.at)?;
            }
        }
        let heads = self.cursors.iter().filter_map(|cursor| cursor.head.as_ref());
        let Some((path, first)) = heads.min_by(|a, b| path_cmp(&a.0, &b.0)) else { return Ok(false) };
        let is_in_top = is_at_or_below(path, &self.top);
        if !is_in_top && path_cmp(path, &self.top).is_gt() {
            return Ok(false);
        }
        let path = path.clone();
        let is_dir = first.meta.kind == EntryKind::Dir;
        let verdicts = self.cursors.iter().zip(self.speakers.iter()).map(|(it, by)| it.verdict(by, &path, is_dir));
        let verdicts: Vec<PathVerdict> = verdicts.collect();
        let mut speaks = None;
        if let Some(by) = self.speaks(&path, &verdicts) {
            self.note_for_logs(&path, by, &verdicts);
            if is_in_top {
                speaks = Some(self.widest(by, &path, &verdicts));
            }
        }
        self.above.retain(|dir| is_at_or_below(below(&path, &self.top), &dir.entry.path));
        for (by, (cursor, speaker)) in self.cursors.iter_mut().zip(self.speakers.iter()).enumerate() {
            if verdicts.get(by) != Some(&PathVerdict::Holds) {
                continue;
            }
            let Some(mut entry) = cursor.advance(&speaker.at)? else { continue };
            let is_dir = entry.meta.kind == EntryKind::Dir;
            if speaks != Some(by) || (speaker.mute && !is_dir) {
                cursor.links.leave(entry);
                continue;
            }
            if let Some(logs) = &self.logs
                && logs.is_unfit(by, &path, &entry)
            {
                if !entry.path.is_empty() {
                    cursor.links.leave(entry);
                    continue;
                }
                // A source always has its root. An empty log does no harm.
                entry.meta.size = 0;
                entry.extents = Default::default();
            }
            cursor.links.repair(&mut entry);
            speaker.date(&mut entry.meta);
            if entry.meta.kind == EntryKind::HardLink {
                entry.link = below(&join(&speaker.at, &entry.link), &self.top).to_vec();
            }
            entry.path = below(&path, &self.top).to_vec();
            let reported = BranchEntry { by, entry };
            if speaker.mute {
                self.above.push(reported);
            } else {
                self.ready.extend(self.above.drain(..));
                self.ready.push_back(reported);
            }
        }
        Ok(true)
    }
}

impl<I: Iterator<Item = Result<Entry, CatalogError>>> Iterator for BranchEntries<I> {
    type Item = Result<BranchEntry, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        // The fast path: a single source needs no merge.
        if let ([cursor], [speaker]) = (&mut self.cursors[..], &self.speakers[..])
            && speaker.at == self.top
            && !speaker.mute
            && self.logs.is_none()
        {
            let reported = |mut entry: Entry| {
                speaker.date(&mut entry.meta);
                BranchEntry { by: 0, entry }
            };
            return cursor.entries.next().map(|entry| entry.map(reported));
        }
        loop {
            if let Some(reported) = self.ready.pop_front() {
                return Some(Ok(reported));
            }
            if self.stage == Stage::Failed {
                return None;
            }
            match self.step() {
                Ok(true) => {}
                Ok(false) => return None,
                Err(e) => {
                    // The rest of one source is unknown, so the others cannot be trusted from here on.
                    self.stage = Stage::Failed;
                    return Some(Err(e));
                }
            }
        }
    }
}
