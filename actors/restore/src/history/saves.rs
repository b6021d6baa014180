//! Finds the *saves*: the entries that recovery points have written or deleted. A file that existed for an hour is in
//! no backup.
//!
//! The runs are read in the order of their bases, because clocks may be wrong. A save is omitted if a later run of
//! another node covers its time: a restore of that time would give the other node's state.
//!
//! Saves of a source's former node are not cut off at the time of the move, because a wrong clock would then hide real
//! work.

use std::collections::{BTreeMap, HashSet};

use zoneward_backup::journal::saves::ROOT_NAME;
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::journal::RecoveryPoint as Recorded;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::{absolute, is_within};

use super::moments::every_position;
use super::{CheckpointRef, History, HistoryItem, SearchTerms};
use crate::tree::below;

/// After this many unreadable compactions, no more are tried. Each may have waited for a target.
const FAILURES_MAX: usize = 8;

/// The change of one name in one recovery point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedChange {
    pub source: SourceId,
    pub name: Vec<u8>,
    /// `None`: it was deleted.
    pub item: Option<HistoryItem>,
    pub at_ms: u64,
    /// The backup that the recovery point builds on.
    pub base: CheckpointRef,
    /// The number of the last backup that has the same reading of the source.
    pub(super) carried_seq: u64,
    /// The time just before the recovery point is not covered.
    pub(super) follows_gap: bool,
}

impl SavedChange {
    /// Whether it is newer than the content of the backup of this number.
    pub fn is_after(&self, seq: u64) -> bool {
        seq <= self.carried_seq
    }
}

/// An entry as it was last seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastSighting {
    pub name: Vec<u8>,
    /// `None` for a folder that only led to a source.
    pub item: Option<HistoryItem>,
    /// The last checkpoint that holds it, or the base of its recovery point.
    pub last: CheckpointRef,
    /// Set if a recovery point after that checkpoint has it.
    pub moment_ms: Option<u64>,
}

impl LastSighting {
    pub fn of(last: CheckpointRef, item: HistoryItem) -> Self {
        Self { name: item.name.clone(), item: Some(item), last, moment_ms: None }
    }

    /// The later of a name's last sighting in the checkpoints, and its last save from [`History::last_saves`].
    pub(super) fn later(in_backups: Option<Self>, save: Option<SavedChange>) -> Option<Self> {
        let Some(save) = save else { return in_backups };
        if let Some(stored) = &in_backups
            && !save.is_after(stored.last.seq)
        {
            return in_backups;
        }
        let item = match save.item {
            Some(item) => item,
            // The recovery point has deleted the backup's version.
            None => in_backups?.item?,
        };
        Some(Self { name: save.name, item: Some(item), last: save.base, moment_ms: Some(save.at_ms) })
    }
}

/// The names whose saves are wanted.
#[derive(Clone, Copy, Debug)]
pub enum NameFilter<'a> {
    Fitting(&'a SearchTerms),
    Names(&'a [Vec<u8>]),
    /// A name, and all below it.
    Within(&'a [u8]),
    /// The entries directly in a folder that come after a name.
    Children(&'a [u8], Option<&'a [u8]>),
}

/// The positions of the chosen names. A zero byte follows each name.
fn positions_of(names: &[u8], is_chosen: impl Fn(&[u8]) -> bool) -> Vec<usize> {
    names.split(|b| *b == 0).enumerate().filter(|(_, name)| !name.is_empty() && is_chosen(name)).map(|n| n.0).collect()
}

impl NameFilter<'_> {
    fn fits(self, name: &[u8], kind: EntryKind) -> bool {
        match self {
            Self::Fitting(sought) => sought.fits(name, kind),
            Self::Names(all) => all.iter().any(|one| one == name),
            Self::Within(top) => is_within(name, top),
            Self::Children(folder, after) => {
                let is_child = name != folder && is_within(name, folder) && !below(name, folder).contains(&b'/');
                let is_on_page = match after {
                    Some(after) => name > after,
                    None => true,
                };
                is_child && name.first() == folder.first() && is_on_page
            }
        }
    }

    /// The lines of a compaction's part that may match. `top` is the source's name.
    fn positions(self, names: &[u8], top: &[u8]) -> Vec<usize> {
        let mut all = match self {
            Self::Fitting(sought) => sought.candidates(names),
            Self::Names(all) => {
                let last: HashSet<&[u8]> = all.iter().filter_map(|name| name.rsplit(|b| *b == b'/').next()).collect();
                positions_of(names, |name| last.contains(name))
            }
            Self::Within(_) | Self::Children(..) => return every_position(names),
        };
        // A source may be a single file.
        if self.fits(top, EntryKind::File) {
            all.extend(positions_of(names, |name| name == ROOT_NAME));
            all.sort_unstable();
            all.dedup();
        }
        all
    }

    /// The name and the entry of a line, if it fits. A source's root folder never fits: it changes with every file in
    /// it.
    fn take(self, top: &[u8], line: CatalogLine) -> Option<(Vec<u8>, Option<HistoryItem>)> {
        let name = absolute(top, line.path());
        let CatalogLine::Entry(entry) = line else {
            // A deletion does not say what was there.
            let fits = self.fits(&name, EntryKind::File) || self.fits(&name, EntryKind::Dir);
            return if fits { Some((name, None)) } else { None };
        };
        let kind = entry.meta.kind;
        if (entry.path.is_empty() && kind == EntryKind::Dir) || !self.fits(&name, kind) {
            return None;
        }
        let holder = if kind == EntryKind::HardLink { Some(absolute(top, &entry.link)) } else { None };
        Some((name.clone(), Some(HistoryItem::new(name, holder, entry))))
    }
}

impl History {
    /// Calls `each` for the matching saves, in the order of their base backups. It continues after an unreadable
    /// compaction, and returns the first failure at the end.
    pub fn each_save(&self, pick: NameFilter<'_>, mut each: impl FnMut(SavedChange)) -> Result<(), ZoneError> {
        let Some(moments) = &self.moments else { return Ok(()) };
        let runs = moments.sources.iter().flat_map(|source| moments.changes.timeline.runs(*source));
        let mut runs: Vec<_> =
            runs.filter_map(|run| Some((run, *moments.bases.get(&(run.source, run.base.id))?))).collect();
        runs.sort_by_key(|(_, (base, _))| base.seq);
        let mut failures = Vec::new();
        for (run, (base, carried_seq)) in runs {
            let is_given_up = failures.len() >= FAILURES_MAX && !run.folds.is_empty();
            if is_given_up {
                continue;
            }
            let Some(source) = self.state().source_ever(run.source) else { continue };
            let top = self.state().name_on(self.me, source);
            let taken = moments.changes.timeline.taken_from(run);
            let mut tell = |moment: &Recorded, line: CatalogLine| {
                if taken.iter().any(|span| span.holds(moment.at_ms)) {
                    return;
                }
                let Some((name, item)) = pick.take(&top, line) else { return };
                let follows_gap = moment.from_ms >= moment.at_ms;
                each(SavedChange {
                    source: source.id,
                    name,
                    item,
                    at_ms: moment.at_ms,
                    base,
                    carried_seq,
                    follows_gap,
                });
            };
            let positions = |names: &[u8]| pick.positions(names, &top);
            if let Err(e) = self.each_line(moments, run, &positions, &mut tell) {
                failures.push(e);
            }
            if self.is_stopped() {
                return Err(ZoneError::Interrupted);
            }
        }
        match failures.into_iter().next() {
            Some(first) => Err(first),
            None => Ok(()),
        }
    }

    /// For the first `limit` matching names: the last time at which a recovery point is known to have the name. One
    /// that was only deleted has no item, because a backup has that. Failures become [`Self::doubts`].
    pub fn last_saves(&self, pick: NameFilter<'_>, limit: usize) -> Result<BTreeMap<Vec<u8>, SavedChange>, ZoneError> {
        let mut all = BTreeMap::<Vec<u8>, SavedChange>::new();
        let keep = |mut save: SavedChange| {
            if save.item.is_none() {
                if save.follows_gap {
                    return;
                }
                // Right before its deletion, a folder has the last version of each file in it.
                save.at_ms -= 1;
                if let Some(last) = all.remove(&save.name)
                    && last.base == save.base
                {
                    save.item = last.item;
                }
            }
            all.insert(save.name.clone(), save);
            if all.len() > limit {
                all.pop_last();
            }
        };
        self.tolerate(self.each_save(pick, keep))?;
        Ok(all)
    }
}
