//! Merges the versions of a path in backups and in recovery points into one history.
//!
//! A file that is saved all day has thousands of versions in recovery points, which would crowd out those of the
//! backups. So only the newest saves have a step each. Older ones between the same two versions of the backups share a
//! step. Saves are grouped as they are read, so memory must not grow with their number.

use std::collections::{HashMap, VecDeque};

use zoneward_sectors::ids::SourceId;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::errors::ZoneError;

use super::saves::{NameFilter, SavedChange};
use super::versions::is_same;
use super::{CheckpointRef, History, HistoryItem, PathVersion, PathVersions};

/// The newest saves that are shown one by one.
const SINGLES: usize = 10;

/// A position in the history: a backup's number, and the time of a recovery point on it, or 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryPosition {
    pub seq: u64,
    pub at_ms: u64,
}

/// The requested part of a file's history.
#[derive(Clone, Copy, Debug)]
pub struct FileHistoryDetail {
    /// Only the steps before this. Of those, only saves right before it are single.
    pub before: Option<HistoryPosition>,
    /// Saves with a step of their own; at least one.
    pub singles: usize,
}

impl FileHistoryDetail {
    fn includes(self, position: HistoryPosition) -> bool {
        match self.before {
            Some(before) => position < before,
            None => true,
        }
    }
}

impl Default for FileHistoryDetail {
    fn default() -> Self {
        Self { before: None, singles: SINGLES }
    }
}

/// A version in a recovery point, or a deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedVersion {
    pub save: SavedChange,
    /// The versions before it that share its step.
    pub earlier: usize,
    /// The position of the first of them, or its own.
    pub since: HistoryPosition,
    /// The number of versions that the backups have before it.
    stretch: usize,
}

impl SavedVersion {
    pub fn position(&self) -> HistoryPosition {
        HistoryPosition { seq: self.save.base.seq, at_ms: self.save.at_ms }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileHistoryStep {
    Stored(PathVersion),
    Saved(SavedVersion),
}

impl FileHistoryStep {
    pub fn since(&self) -> HistoryPosition {
        match self {
            Self::Stored(version) => HistoryPosition { seq: version.first.seq, at_ms: 0 },
            Self::Saved(saved) => saved.since,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileHistory {
    /// Oldest first.
    pub steps: Vec<FileHistoryStep>,
    /// All its versions, also those outside the [`FileHistoryDetail`]. A time in which it was gone is not counted.
    pub versions: usize,
    /// The checkpoints in which only the owner's key could tell.
    pub closed: Vec<CheckpointRef>,
}

/// Builds a file's history from ordered saves.
struct FileHistoryBuilder {
    stored: PathVersions,
    detail: FileHistoryDetail,
    /// The last change. It is dropped if the next backup has the same.
    last: Option<SavedVersion>,
    /// The source and the time of the last save. Nested sources report the same save twice.
    heard: Option<(SourceId, u64)>,
    singles: VecDeque<SavedVersion>,
    groups: Vec<SavedVersion>,
    count: usize,
}

/// Whether a save repeats the version before it. A hard link has no fingerprints, so its time must match too.
fn is_unchanged(before: Option<&HistoryItem>, now: Option<&HistoryItem>) -> bool {
    if !is_same(before, now) {
        return false;
    }
    match (before, now) {
        (Some(before), Some(now)) if before.meta.kind == EntryKind::HardLink => before.meta.mtime == now.meta.mtime,
        _ => true,
    }
}

impl FileHistoryBuilder {
    fn new(stored: PathVersions, detail: FileHistoryDetail) -> Self {
        Self { stored, detail, last: None, heard: None, singles: VecDeque::new(), groups: Vec::new(), count: 0 }
    }

    fn stretch_of(&self, seq: u64) -> usize {
        self.stored.all.partition_point(|version| version.first.seq <= seq)
    }

    fn add(&mut self, save: SavedChange) {
        if let Some((last_source, last_ms)) = self.heard
            && last_source != save.source
            && save.at_ms <= last_ms
        {
            return;
        }
        self.heard = Some((save.source, save.at_ms));
        let stretch = self.stretch_of(save.base.seq);
        if let Some(last) = &self.last
            && last.stretch != stretch
        {
            self.end_stretch();
        }
        let before = match &self.last {
            Some(last) => last.save.item.as_ref(),
            None => self.stored.all[..stretch].last().and_then(|version| version.item.as_ref()),
        };
        // Each start of the daemon records the changes since the last backup again.
        if is_unchanged(before, save.item.as_ref()) {
            return;
        }
        let since = HistoryPosition { seq: save.base.seq, at_ms: save.at_ms };
        if let Some(last) = self.last.replace(SavedVersion { save, earlier: 0, since, stretch }) {
            self.keep(last);
        }
    }

    fn end_stretch(&mut self) {
        let Some(last) = self.last.take() else { return };
        let is_in_next_backup = match self.stored.all.get(last.stretch) {
            Some(next) => is_same(next.item.as_ref(), last.save.item.as_ref()),
            None => false,
        };
        if !is_in_next_backup {
            self.keep(last);
        }
    }

    fn keep(&mut self, saved: SavedVersion) {
        if saved.save.item.is_some() {
            self.count += 1;
        }
        if self.detail.includes(saved.since) {
            self.singles.push_back(saved);
        }
        if self.singles.len() > self.detail.singles.max(1) {
            self.group_oldest();
        }
    }

    fn group_oldest(&mut self) {
        let Some(saved) = self.singles.pop_front() else { return };
        let is_deletion = saved.save.item.is_none();
        if is_deletion {
            return;
        }
        if let Some(group) = self.groups.last_mut()
            && group.stretch == saved.stretch
        {
            *group = SavedVersion { earlier: group.earlier + 1, since: group.since, ..saved };
        } else {
            self.groups.push(saved);
        }
    }

    fn finish(mut self) -> FileHistory {
        self.end_stretch();
        let detail = self.detail;
        if let Some(before) = detail.before {
            let opened = self.stretch_of(before.seq);
            while let Some(oldest) = self.singles.front()
                && oldest.stretch < opened
            {
                self.group_oldest();
            }
        }
        let PathVersions { all, closed, .. } = self.stored;
        let versions = self.count + all.iter().filter(|version| version.item.is_some()).count();
        let saved = self.groups.into_iter().chain(self.singles).map(FileHistoryStep::Saved);
        let mut steps: Vec<FileHistoryStep> = all.into_iter().map(FileHistoryStep::Stored).chain(saved).collect();
        steps.retain(|step| detail.includes(step.since()));
        steps.sort_by_key(FileHistoryStep::since);
        FileHistory { steps, versions, closed }
    }
}

impl History {
    /// The history of each name, from its [`Self::versions`] and one pass over the recovery points. Failures of that
    /// pass become [`Self::doubts`].
    pub fn lives(
        &self,
        names: &[Vec<u8>],
        stored: Vec<PathVersions>,
        detail: FileHistoryDetail,
    ) -> Result<Vec<FileHistory>, ZoneError> {
        let numbers: HashMap<&[u8], usize> = names.iter().map(Vec::as_slice).zip(0..).collect();
        let mut all: Vec<FileHistoryBuilder> =
            stored.into_iter().map(|versions| FileHistoryBuilder::new(versions, detail)).collect();
        let add = |save: SavedChange| {
            let number = numbers.get(save.name.as_slice()).copied();
            if let Some(grouping) = number.and_then(|number| all.get_mut(number)) {
                grouping.add(save);
            }
        };
        self.tolerate(self.each_save(NameFilter::Names(names), add))?;
        Ok(all.into_iter().map(FileHistoryBuilder::finish).collect())
    }

    pub fn life(&self, name: &[u8], stored: PathVersions, detail: FileHistoryDetail) -> Result<FileHistory, ZoneError> {
        Ok(self.lives(&[name.to_vec()], vec![stored], detail)?.pop().unwrap_or_default())
    }

    pub fn counts(&self, names: &[Vec<u8>]) -> Result<Vec<usize>, ZoneError> {
        if self.moments.is_none() {
            return Ok(self.pasts(names, 0)?.iter().map(|past| past.versions).collect());
        }
        let lives = self.lives(names, self.versions_of_each(names)?, FileHistoryDetail { before: None, singles: 1 })?;
        Ok(lives.iter().map(|life| life.versions).collect())
    }
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::ids::CheckpointId;
    use zoneward_sectors::tree::entry::{Meta, Stamp};

    use zoneward_base::message::Text;

    use super::*;
    use crate::history::Expiry;

    fn backup(seq: u64) -> CheckpointRef {
        CheckpointRef { checkpoint: CheckpointId([0; 16]), seq, time_ms: 0 }
    }

    /// Content 0 stands for a deletion.
    fn item(content: u64) -> Option<HistoryItem> {
        let time = Stamp::default();
        let meta = Meta {
            kind: EntryKind::File,
            mode: 0,
            uid: 0,
            gid: 0,
            mtime: time,
            ctime: time,
            ino: 0,
            nlink: 1,
            size: 1,
            rdev: (0, 0),
        };
        let item =
            HistoryItem { name: vec![], meta, xattrs: vec![], link: vec![], holder: None, content, unsteady: false };
        (content > 0).then_some(item)
    }

    /// `stored` has the content in backup 1, 2 and so on. A save is a source, its base, a time and a content.
    fn life(stored: &[u64], saves: &[(u8, u64, u64, u64)], detail: FileHistoryDetail) -> FileHistory {
        let version = |(content, seq): (&u64, u64)| PathVersion {
            item: item(*content),
            first: backup(seq),
            last: backup(seq),
            kept: Expiry::NoEnd,
        };
        let all = stored.iter().zip(1..).map(version).collect();
        let mut grouping = FileHistoryBuilder::new(PathVersions { all, ..PathVersions::default() }, detail);
        for &(source, seq, at_ms, content) in saves {
            grouping.add(SavedChange {
                source: SourceId([source; 16]),
                name: Vec::new(),
                item: item(content),
                at_ms,
                base: backup(seq),
                carried_seq: seq,
                follows_gap: false,
            });
        }
        grouping.finish()
    }

    /// Each step's content: `b` marks a backup, and `+` the earlier versions of a group.
    fn told(life: &FileHistory) -> Text {
        let content = |item: &Option<HistoryItem>| item.as_ref().map_or(0, |item| item.content);
        let word = |step: &FileHistoryStep| match step {
            FileHistoryStep::Stored(version) => format!("b{}", content(&version.item)),
            FileHistoryStep::Saved(saved) if saved.earlier > 0 => {
                format!("{}+{}", content(&saved.save.item), saved.earlier)
            }
            FileHistoryStep::Saved(saved) => content(&saved.save.item).to_string(),
        };
        Text::join(life.steps.iter().map(word), " ")
    }

    #[test]
    fn a_file_saved_500_times_keeps_its_backups_in_sight_and_each_save_can_be_reached() {
        let saves: Vec<_> = (2..=501).map(|n| (1, if n <= 300 { 1 } else { 2 }, n, n)).collect();
        let first = life(&[1, 300], &saves, FileHistoryDetail { before: None, singles: 2 });
        assert_eq!(told(&first), "b1 299+297 b300 499+198 500 501");
        assert_eq!(first.versions, 501);
        let before = |seq, at_ms| {
            life(&[1, 300], &saves, FileHistoryDetail { before: Some(HistoryPosition { seq, at_ms }), singles: 2 })
        };
        assert_eq!(told(&before(1, 299)), "b1 296+294 297 298");
        assert_eq!(told(&before(2, 302)), "b1 299+297 b300 301");
        assert_eq!(told(&before(2, 0)), "b1 299+297");
        assert_eq!(before(2, 0).versions, 501);
    }

    #[test]
    fn a_version_that_is_told_again_by_a_restart_a_backup_or_an_inner_source_is_one_step() {
        let all = FileHistoryDetail::default();
        assert_eq!(told(&life(&[1], &[(1, 1, 5, 1), (1, 1, 6, 2), (1, 1, 9, 2), (1, 1, 10, 0)], all)), "b1 2 0");
        assert_eq!(told(&life(&[1, 0], &[(1, 1, 6, 2), (1, 1, 7, 0)], all)), "b1 2 b0");
        assert_eq!(told(&life(&[], &[(1, 1, 6, 2), (1, 1, 8, 3), (2, 1, 7, 2), (2, 1, 9, 3)], all)), "2 3");
    }
}
