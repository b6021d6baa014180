//! Sources may be nested, and each is read at its own time. So one checkpoint can hold several versions of a path, or
//! hold a file that a later scan found deleted. This module merges the sources into the one tree that every command
//! shows and restores. A group of nested sources is a [`Branch`].
//!
//! The source that scanned a path last is *authoritative* for it: it decides the content, or that the path is gone
//! ([`speaks_for`]). A source did not scan a path that it excludes. For an unreadable path it holds its earlier
//! version. Catalogs do not record their patterns: a path in a catalog was scanned, and the current patterns apply to
//! the rest. In doubt, the older file is shown rather than none.

pub(crate) mod dates;
mod entries;
mod logs;
mod relink;
pub(crate) mod scanned_paths;
mod seek;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::sync::Arc;

use logs::LogMatcher;
use scanned_paths::{ScanRecord, ScanTime};
use zoneward_backup::copies::keyless::closed;
use zoneward_model::records::State;
use zoneward_model::sources::exclude_filters::ExcludeFilters;
use zoneward_model::sources::names;
use zoneward_sectors::catalog::MergedEntries;
use zoneward_sectors::ids::{CheckpointId, LayerId, NodeId, SourceId};
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::tree::entry::{is_at_or_below, path_cmp};
use zoneward_zone::Zone;
use zoneward_zone::catalogs::{Catalogs, CatalogsError};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::paths::absolute;

use crate::{HeldSource, held_by};

pub use entries::{BranchEntries, BranchEntry};
pub use seek::SelectedEntries;
pub(crate) use seek::{OpenBranch, Subtrees, ancestors, context_in, run_of};

/// A source's verdict on a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathVerdict {
    /// Its catalog has the path.
    Holds,
    /// It scanned the path, and found nothing.
    Gone,
    /// It did not scan the path, or that is unknown.
    Silent,
}

/// The index of the authoritative source for a path. `verdicts` begins with the source scanned last. The first holder
/// wins, unless a source scanned later, on `one_disk` with it, found the path gone.
pub fn speaks_for(verdicts: &[PathVerdict], one_disk: impl Fn(usize, usize) -> bool) -> Option<usize> {
    for (holder, verdict) in verdicts.iter().enumerate() {
        if *verdict != PathVerdict::Holds {
            continue;
        }
        let is_gone = (0..holder).any(|later| verdicts[later] == PathVerdict::Gone && one_disk(later, holder));
        if !is_gone {
            return Some(holder);
        }
    }
    None
}

#[derive(Clone, Debug)]
pub struct PlacedSource {
    pub held: HeldSource,
    /// Relative, as in a tar.
    pub at: Vec<u8>,
    /// The source's entries are not returned, because another key opens them. Its verdicts on paths still count.
    pub mute: bool,
}

impl PlacedSource {
    /// Places a source at its own name.
    pub fn by_name(held: HeldSource) -> Self {
        Self { at: names::inside(&held.name), held, mute: false }
    }
}

struct BranchSource {
    held: HeldSource,
    at: Vec<u8>,
    mute: bool,
    /// True for a source on another computer, and for a bucket.
    has_undated_folders: bool,
    looked: ScanRecord,
}

impl BranchSource {
    /// Whether its patterns include a path inside it, and all folders above that. False if they cannot be used.
    fn admits(&self, path: &[u8], is_dir: bool) -> bool {
        let Some(is_excluded) = &self.looked.left_out else { return false };
        let is_in_excluded_folder = (0..path.len()).any(|i| path[i] == b'/' && is_excluded(&path[..i], true));
        !is_in_excluded_folder && !is_excluded(path, is_dir)
    }

    /// The source with the highest rank scanned a path last. If two did in one checkpoint, the deeper one wins.
    fn rank(&self, saw: Option<ScanTime>) -> (Option<ScanTime>, usize, i32, SourceId) {
        (saw, self.at.len(), self.held.priority, self.held.source)
    }
}

/// A group of nested sources, as one tree.
pub struct Branch {
    /// The location of the outermost source.
    pub top: Vec<u8>,
    /// The folder of the whole tree from which `top` counts. Empty unless the branch is [`rebased`].
    base: Vec<u8>,
    checkpoint: CheckpointId,
    /// The one scanned last comes first.
    speakers: Arc<Vec<BranchSource>>,
}

impl std::fmt::Debug for Branch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Branch({}, {} sources)", show_path(&self.top), self.speakers.len())
    }
}

pub fn below<'p>(path: &'p [u8], top: &[u8]) -> &'p [u8] {
    let rest = path.get(top.len()..).unwrap_or_default();
    rest.strip_prefix(b"/").unwrap_or(rest)
}

pub fn join(top: &[u8], path: &[u8]) -> Vec<u8> {
    match (top.is_empty(), path.is_empty()) {
        (true, _) => path.to_vec(),
        (false, true) => top.to_vec(),
        (false, false) => [top, b"/", path].concat(),
    }
}

/// The branches of these sources of a checkpoint, the most important first.
pub fn branches(state: &State, checkpoint: CheckpointId, sources: Vec<PlacedSource>) -> Vec<Branch> {
    let Some(record) = state.checkpoints.get(&checkpoint) else { return Vec::new() };
    let mut speakers = Vec::new();
    for PlacedSource { held, at, mute } in sources {
        let Some(task) = record.task(held.source) else { continue };
        let Some(source) = state.source_ever(held.source) else { continue };
        let looked = ScanRecord::new(state, source, task, &held.name, &at);
        let has_undated_folders = source.is_remote() || state.bucket_of(&source.path).is_some();
        speakers.push(BranchSource { held, at, mute, has_undated_folders, looked });
    }
    speakers.sort_by(|a, b| path_cmp(&a.at, &b.at));
    let mut groups: Vec<(Vec<u8>, Vec<BranchSource>)> = Vec::new();
    for speaker in speakers {
        match groups.last_mut() {
            Some((top, group)) if is_at_or_below(&speaker.at, &top[..]) => group.push(speaker),
            _ => groups.push((speaker.at.clone(), vec![speaker])),
        }
    }
    // The sort is stable, so groups of equal priority stay in path order.
    groups.sort_by_key(|(_, group)| Reverse(group.iter().map(|speaker| speaker.held.priority).max()));
    let mut all = Vec::new();
    for (top, mut group) in groups {
        if group.len() > 1 {
            for speaker in &mut group {
                speaker.looked.recall(state, (checkpoint, record.seq), speaker.held.source);
            }
        }
        group.sort_by_key(|speaker| Reverse(speaker.rank(Some(speaker.looked.last()))));
        all.push(Branch { top, base: Vec::new(), checkpoint, speakers: Arc::new(group) });
    }
    all
}

/// All that a checkpoint holds, by the names that its sources have on node `me`.
pub fn tree_of(state: &State, me: NodeId, checkpoint: CheckpointId) -> Vec<Branch> {
    branches(state, checkpoint, held_by(state, me, checkpoint).into_iter().map(PlacedSource::by_name).collect())
}

fn overlap(a: &[u8], b: &[u8]) -> bool {
    is_at_or_below(a, b) || is_at_or_below(b, a)
}

/// A location relative to the folder `base`. An ancestor of that folder becomes the root; `None` if the two are
/// disjoint.
pub(crate) fn from_base(place: &[u8], base: &[u8]) -> Option<Vec<u8>> {
    if overlap(place, base) { Some(below(place, base).to_vec()) } else { None }
}

/// The parts of these branches that are in the folder `base`, with that folder as their root.
pub(crate) fn rebased(branches: Vec<Branch>, base: &[u8]) -> Vec<Branch> {
    let part = |b: Branch| Some(Branch { top: from_base(&b.top, base)?, base: base.to_vec(), ..b });
    branches.into_iter().filter_map(part).collect()
}

/// The entries of a part of the tree.
pub type Region<'a> = std::iter::Flatten<std::vec::IntoIter<SelectedEntries<'a>>>;

/// The checkpoint's content at and below a source's location, whichever source read it last. Paths are relative to the
/// source. Other sources count only if this node has their keys.
pub fn region_of(
    zone: &Zone,
    opener: &SectorOpener,
    checkpoint: CheckpointId,
    source: &HeldSource,
) -> Result<Region<'static>, ZoneError> {
    region(zone, opener, checkpoint, source, |held| Some(names::inside(&held.path)), |_| true)
}

/// Like [`region_of`], with the given source locations. Other sources without a location do not count. The caller drops
/// the files that are not `wanted`.
pub(crate) fn region<'a>(
    zone: &Zone,
    opener: &SectorOpener,
    checkpoint: CheckpointId,
    source: &HeldSource,
    place: impl Fn(&HeldSource) -> Option<Vec<u8>>,
    wanted: impl Fn(&[u8]) -> bool + Clone + Send + 'a,
) -> Result<Region<'a>, ZoneError> {
    let top = place(source).unwrap_or_else(|| names::inside(&source.path));
    let mut near = Vec::new();
    for held in held_by(zone.state(), zone.node(), checkpoint) {
        if !may_share_tree(zone.state(), source, &held) {
            continue;
        }
        if held.source == source.source {
            near.push(PlacedSource { at: top.clone(), held, mute: false });
        } else if let Some(at) = place(&held)
            && overlap(&at, &top)
            && closed(zone, &held.layers).is_empty()
        {
            near.push(PlacedSource { at, held, mute: false });
        }
    }
    let catalogs = zone.catalogs(opener);
    let mut all = Vec::new();
    for branch in branches(zone.state(), checkpoint, near) {
        all.push(branch.entries_to_restore(&top, &Subtrees::all(), wanted.clone(), catalogs)?);
    }
    Ok(all.into_iter().flatten())
}

/// False if the files of `other` belong to another node than those of `source`, whatever their paths are.
fn may_share_tree(state: &State, source: &HeldSource, other: &HeldSource) -> bool {
    // A shared source includes no files that are shown under another node's name.
    if source.name == source.path && other.name != other.path {
        return false;
    }
    let Some(own_record) = state.source_ever(source.source) else { return false };
    let Some(other_record) = state.source_ever(other.source) else { return false };
    !own_record.clashes(other_record)
}

impl Branch {
    /// Turns a path relative to the branch's top into a path in the whole tree.
    pub(crate) fn in_tree(&self, path: &[u8]) -> Vec<u8> {
        let place = join(&self.top, path);
        if self.base.is_empty() { place } else { join(&self.base, &place) }
    }

    /// Its sources, the most recently scanned first.
    pub fn sources(&self) -> impl Iterator<Item = &HeldSource> {
        self.speakers.iter().map(|speaker| &speaker.held)
    }

    pub fn outermost(&self) -> Option<&HeldSource> {
        self.speakers.iter().find(|speaker| speaker.at == self.top).map(|speaker| &speaker.held)
    }

    /// Whether a path can be in it.
    pub fn holds(&self, at: &[u8]) -> bool {
        is_at_or_below(at, &self.top)
    }

    pub fn is_mute(&self) -> bool {
        self.speakers.iter().all(|speaker| speaker.mute)
    }

    /// The entries at and below `top`, in path order, with paths relative to it. `open` reads a chain of layers.
    pub fn entries<E>(
        &self,
        top: &[u8],
        mut open: impl FnMut(&[LayerId]) -> Result<MergedEntries, E>,
    ) -> Result<BranchEntries, E> {
        let chains = self.speakers.iter().map(|speaker| open(&speaker.held.layers)).collect::<Result<_, E>>()?;
        Ok(BranchEntries::new(self.speakers.clone(), &join(&self.base, top), chains))
    }

    /// Like [`OpenBranch::select`], without the SQLite logs that do not fit the database beside them.
    pub(crate) fn entries_to_restore<'a>(
        &self,
        top: &[u8],
        subtrees: &Subtrees,
        wanted: impl Fn(&[u8]) -> bool + Clone + Send + 'a,
        catalogs: Catalogs<'_>,
    ) -> Result<SelectedEntries<'a>, CatalogsError> {
        let open = self.open(&catalogs.seeker(), catalogs.state)?;
        let mut entries = open.select(&join(&self.base, top), subtrees, wanted)?;
        entries.logs = LogMatcher::of(catalogs, self.checkpoint, &self.speakers);
        Ok(entries)
    }

    /// A path relative to the branch's top, as the user knows it: under the name of the source with index `by`.
    pub fn shown(&self, by: usize, path: &[u8]) -> Vec<u8> {
        let Some(speaker) = self.speakers.get(by) else { return Vec::new() };
        absolute(&speaker.held.name, below(&self.in_tree(path), &speaker.at))
    }

    /// A path relative to the branch's top, under the name of the source that scanned it last.
    pub fn name(&self, path: &[u8]) -> Vec<u8> {
        self.names(&join(&self.top, path)).next().unwrap_or_default()
    }

    /// Whether one of the two is in the other.
    pub fn meets(&self, other: &Self) -> bool {
        overlap(&self.top, &other.top)
    }

    /// Whether no source scanned a path, so that its absence from the checkpoint proves nothing. The path is relative
    /// to the branch's top, and is in a stored folder. `in_cache` tells whether that folder is marked as a cache.
    pub fn leaves_out(&self, path: &[u8], is_dir: bool, in_cache: &dyn Fn() -> bool) -> bool {
        let path = self.in_tree(path);
        for speaker in self.speakers.iter() {
            if !is_at_or_below(&path, &speaker.at) {
                continue;
            }
            let inside = below(&path, &speaker.at);
            let looked = &speaker.looked;
            if looked.unknown || !speaker.admits(inside, is_dir) || looked.could_not_read(inside) {
                continue;
            }
            let is_skipped_cache = looked.caches && in_cache();
            if !is_skipped_cache {
                return false;
            }
        }
        true
    }

    /// The exclude filters of its sources, each with the source's path relative to the branch's top.
    pub(crate) fn filters(&self) -> impl Iterator<Item = (Vec<u8>, &ExcludeFilters)> {
        self.speakers.iter().filter_map(|speaker| Some((self.relative(&speaker.at)?, &speaker.looked.filters)))
    }

    /// Whether a path of the whole tree is in one of the sources, and that one's patterns include it.
    pub(crate) fn covers(&self, at: &[u8], is_dir: bool) -> bool {
        self.speakers
            .iter()
            .any(|speaker| is_at_or_below(at, &speaker.at) && speaker.admits(below(at, &speaker.at), is_dir))
    }

    /// Where its sources are in the whole tree.
    pub fn tops(&self) -> Vec<Vec<u8>> {
        self.speakers.iter().map(|speaker| speaker.at.clone()).collect()
    }

    /// A path of the whole tree, relative to the branch's top. An ancestor of the top is empty; `None` if the two are
    /// disjoint.
    pub(crate) fn relative(&self, at: &[u8]) -> Option<Vec<u8>> {
        from_base(at, &self.in_tree(b""))
    }

    /// The names of a location in the tree. It has two where a source with a dfs name is restored inside another one.
    pub fn names<'a>(&'a self, path: &'a [u8]) -> impl Iterator<Item = Vec<u8>> + 'a {
        let path = if self.base.is_empty() { Cow::Borrowed(path) } else { Cow::Owned(join(&self.base, path)) };
        self.speakers.iter().filter_map(move |speaker| {
            if !is_at_or_below(&path, &speaker.at) {
                return None;
            }
            Some(absolute(&speaker.held.name, below(&path, &speaker.at)))
        })
    }
}
