//! Turns the checkpoints that hold a path into a short list of its versions.
//!
//! Consecutive checkpoints with the same content are one version. A version must not span a checkpoint that cannot be
//! read, because that one may have had other content.

use zoneward_model::records::Checkpoint;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::restore::NoReadableCopy;
use zoneward_zone::errors::ZoneError;

use super::expiry::{Expiry, RetentionOutlook};
use super::follow::NameVerdict;
use super::lost::loss;
use super::{History, HistoryItem};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointRef {
    pub checkpoint: CheckpointId,
    pub seq: u64,
    pub time_ms: u64,
}

/// Checkpoints in a row that hold the same content at a path, or that all lack it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathVersion {
    /// The entry in the last of them. `None`: the path was gone.
    pub item: Option<HistoryItem>,
    pub first: CheckpointRef,
    pub last: CheckpointRef,
    /// The longest time for which one of them is kept.
    pub kept: Expiry,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathVersions {
    /// Oldest first, from the first checkpoint that holds the path.
    pub all: Vec<PathVersion>,
    /// The checkpoints in which only the owner's key could tell.
    pub closed: Vec<CheckpointRef>,
    /// The numbers of the checkpoints whose catalog is lost.
    pub lost: Vec<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathHistorySummary {
    /// Its versions in all checkpoints. One in which it was gone is not counted.
    pub versions: usize,
    /// The last checkpoint, up to the one that was asked about, that holds it.
    pub last: Option<(CheckpointRef, HistoryItem)>,
}

impl CheckpointRef {
    pub fn of(c: &Checkpoint) -> Self {
        Self { checkpoint: c.id, seq: c.seq, time_ms: c.date_ms() }
    }
}

impl PathVersions {
    /// The error for the lost catalogs after this checkpoint number. They may have held a newer version.
    pub fn loss_after(&self, seq: u64) -> Option<NoReadableCopy> {
        loss(self.lost.iter().copied().filter(|lost| *lost > seq))
    }

    /// Adds consecutive checkpoints with one verdict.
    fn add(&mut self, run: &[&Checkpoint], verdict: NameVerdict, kept: Expiry) {
        let item = match verdict {
            NameVerdict::Open(item) => item,
            NameVerdict::Closed => return self.closed.extend(run.iter().map(|c| CheckpointRef::of(c))),
            NameVerdict::Lost => return self.lost.extend(run.iter().map(|c| c.seq)),
        };
        let Some((first, last)) = run.first().zip(run.last()) else { return };
        let first = CheckpointRef::of(first);
        let last = CheckpointRef::of(last);
        let unreadable = [self.closed.last().map(|closed| closed.seq), self.lost.last().copied()];
        let is_unbroken = |version: &PathVersion| unreadable.iter().flatten().all(|seq| *seq < version.last.seq);
        match self.all.last_mut() {
            None if item.is_none() => {}
            Some(version) if is_same(version.item.as_ref(), item.as_ref()) && is_unbroken(version) => {
                version.item = item;
                version.last = last;
                version.kept = version.kept.max(kept);
            }
            _ => self.all.push(PathVersion { item, first, last, kept }),
        }
    }
}

impl History {
    /// The versions of the entry of this name. A change of owner, mode or time alone makes no new one.
    pub fn versions(&self, name: &[u8]) -> Result<PathVersions, ZoneError> {
        Ok(self.versions_of_each(&[name.to_vec()])?.pop().unwrap_or_default())
    }

    pub(super) fn versions_of_each(&self, names: &[Vec<u8>]) -> Result<Vec<PathVersions>, ZoneError> {
        let mut all = vec![PathVersions::default(); names.len()];
        let outlook = RetentionOutlook::of_now(self.state());
        self.follow(names, |i, run, seen| {
            all[i].add(run, seen, run.iter().map(|c| outlook.of(c, &names[i])).max().unwrap_or(Expiry::NoEnd));
        })?;
        Ok(all)
    }

    /// The histories of many names, in one pass over the checkpoints. `up_to` is a checkpoint's number.
    pub fn pasts(&self, names: &[Vec<u8>], up_to: u64) -> Result<Vec<PathHistorySummary>, ZoneError> {
        let mut all = vec![(PathHistorySummary::default(), PathVersions::default()); names.len()];
        self.follow(names, |i, run, seen| {
            let (past, newest) = &mut all[i];
            if let NameVerdict::Open(Some(item)) = &seen
                && let Some(c) = run[..run.partition_point(|c| c.seq <= up_to)].last()
            {
                past.last = Some((CheckpointRef::of(c), item.clone()));
            }
            let before = newest.all.len();
            newest.add(run, seen, Expiry::NoEnd);
            past.versions += newest.all[before..].iter().filter(|v| v.item.is_some()).count();
            // The next run is compared with the last one only.
            newest.all.drain(..newest.all.len().saturating_sub(1));
            newest.lost.drain(..newest.lost.len().saturating_sub(1));
            newest.closed.drain(..newest.closed.len().saturating_sub(1));
        })?;
        Ok(all.into_iter().map(|(past, _)| past).collect())
    }
}

pub(super) fn is_same(a: Option<&HistoryItem>, b: Option<&HistoryItem>) -> bool {
    match (a, b) {
        (Some(a), Some(b)) => a.has_content_of(b),
        (None, None) => true,
        _ => false,
    }
}
