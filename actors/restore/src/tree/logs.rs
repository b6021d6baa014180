//! SQLite replays any log that it finds beside a database. With overlapping sources, a restore could take the database
//! from one reading and its log from another. That undoes commits, or corrupts the file.
//!
//! So the merge drops a log that does not fit its database. A log fits if its own source holds the same version of the
//! database. If the log and the database are each a source, one backup must have read both. A file is dropped only if
//! its first bytes show that it is a log.

use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::scan::database::{self, SHARED};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Extent};
use zoneward_zone::catalogs::Catalogs;
use zoneward_zone::storage::copy_reader::SectorOpener;

use super::BranchSource;

/// Finds the logs of a branch that do not fit their databases.
pub(super) struct LogMatcher {
    opener: SectorOpener,
    /// For each source that is a log, and whose database is a source beside it: that database.
    beside: Vec<Option<DatabaseSource>>,
    /// The files whose logs may still come, each with the sources that hold it as it is restored.
    files: Vec<(Vec<u8>, Vec<usize>)>,
}

struct DatabaseSource {
    file: Entry,
    /// One backup read both the database and the log.
    together: bool,
}

pub(super) fn database_of(path: &[u8]) -> Option<&[u8]> {
    database::owner(path).filter(|(_, end)| *end != SHARED).map(|(database, _)| database)
}

/// If this source is named like a log: the database that is a source beside it. `backup data/*` makes such pairs.
fn beside(catalogs: Catalogs<'_>, checkpoint: CheckpointId, speaker: &BranchSource) -> Option<DatabaseSource> {
    let state = catalogs.state;
    let path = database_of(&speaker.held.path)?;
    let tasks = &state.checkpoints.get(&checkpoint)?.tasks;
    let task = tasks.iter().find(|task| {
        let Some(source) = state.source_ever(task.source) else { return false };
        !task.layers.is_empty() && source.path == path && speaker.looked.is_read_by(&source.nodes)
    })?;
    // An unreadable catalog is reported when its own source is restored.
    let file = catalogs.entries(&task.layers).ok()?.next()?.ok().filter(|root| root.meta.kind == EntryKind::File)?;
    Some(DatabaseSource { file, together: task.as_of_ms == speaker.looked.last().0 })
}

impl LogMatcher {
    /// `None` if no log of these sources can meet another's database.
    pub fn of(catalogs: Catalogs<'_>, checkpoint: CheckpointId, speakers: &[BranchSource]) -> Option<Self> {
        let beside: Vec<_> = speakers.iter().map(|speaker| beside(catalogs, checkpoint, speaker)).collect();
        let may_meet = beside.len() > 1 || beside.iter().any(Option::is_some);
        if !may_meet {
            return None;
        }
        Some(Self { opener: catalogs.opener.clone(), beside, files: Vec::new() })
    }

    /// Notes the entry that a path of the tree gets, and those that the sources `hold` there.
    pub fn note<'e>(&mut self, path: &[u8], entry: &Entry, hold: impl Iterator<Item = (usize, &'e Entry)>) {
        self.files.retain(|(file, _)| path.starts_with(file));
        if matches!(entry.meta.kind, EntryKind::File | EntryKind::HardLink) {
            let facts = |e: &Entry| (e.meta.mtime, e.meta.size);
            let alike = hold.filter(|(_, own)| facts(own) == facts(entry)).map(|(by, _)| by);
            self.files.push((path.to_vec(), alike.collect()));
        }
    }

    /// Whether the entry of source `by` at this path is a log from another state than the database beside it.
    pub fn is_unfit(&self, by: usize, path: &[u8], log: &Entry) -> bool {
        let Some(database) = database_of(path) else { return false };
        let is_of_other_state = match self.beside.get(by) {
            Some(Some(source)) => {
                let stored = &source.file.meta;
                // A consistent copy needs no log. It has no inode, and the time of a commit that the file did not get.
                let is_consistent_copy = stored.ino == 0 && stored.mtime > stored.ctime;
                let is_newer_than_log = stored.mtime > log.meta.mtime;
                !source.together || is_consistent_copy || is_newer_than_log
            }
            _ => self.files.iter().any(|(file, alike)| file == database && !alike.contains(&by)),
        };
        is_of_other_state && self.begins_as_log(log)
    }

    /// People give their own files such names too. A file that cannot be read is not dropped, and the restore reports
    /// it.
    fn begins_as_log(&self, file: &Entry) -> bool {
        let Some(Extent::Data { sector, offset, len, .. }) = file.extents.first() else { return false };
        let len = len.min(4);
        let mut reader = self.opener.sector(sector);
        while let Ok(copy) = reader {
            match copy.read_tar(offset, len, len) {
                Ok(head) => return database::begins_log(&head),
                Err(e) => reader = self.opener.next_copy(sector, &copy, &e),
            }
        }
        false
    }
}
