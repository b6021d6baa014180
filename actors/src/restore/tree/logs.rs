//! Keeps the SQLite log of one source away from the database of another.
//!
//! SQLite lays any log over the database beside it. One from another reading undoes commits, or breaks the file.

use zoneward_consensus::model::Source;
use zoneward_sectors::database::{self, SHARED};
use zoneward_sectors::entry::{Entry, Extent, Kind};
use zoneward_sectors::ids::CheckpointId;

use super::Speaker;
use crate::zone::catalogs::Catalogs;
use crate::zone::copy_reader::Opener;

/// What tells the logs of a branch that do not fit their databases.
pub(super) struct Logs {
    opener: Opener,
    sides: Vec<Side>,
}

#[derive(Default)]
struct Side {
    /// Its files for which another source has another file, as long as their logs may come.
    replaced: Vec<Vec<u8>>,
    /// If the source is a log, and its database a source beside it: that database.
    beside: Option<Entry>,
}

/// The name of the database that a log of this name would belong to.
fn database_of(path: &[u8]) -> Option<&[u8]> {
    database::owner(path).filter(|(_, end)| *end != SHARED).map(|(database, _)| database)
}

/// The file of the source that is named like the database of this one. `backup data/*` makes such pairs.
fn beside(catalogs: Catalogs<'_>, checkpoint: CheckpointId, speaker: &Speaker) -> Option<Entry> {
    let (state, path) = (catalogs.state, database_of(&speaker.held.path)?);
    let is_it = |source: &Source| source.path == path && speaker.looked.is_read_by(&source.nodes);
    let tasks = &state.checkpoints.get(&checkpoint)?.tasks;
    let task = tasks.iter().find(|t| !t.layers.is_empty() && state.source_ever(t.source).is_some_and(is_it))?;
    // A catalog that cannot be read is named when its own source has its turn.
    catalogs.entries(&task.layers).ok()?.next()?.ok().filter(|root| root.meta.kind == Kind::File)
}

impl Logs {
    /// `None` if no log of these sources can meet another's database.
    pub fn of(catalogs: Catalogs<'_>, checkpoint: CheckpointId, speakers: &[Speaker]) -> Option<Self> {
        let side = |speaker| Side { beside: beside(catalogs, checkpoint, speaker), ..Side::default() };
        let sides: Vec<Side> = speakers.iter().map(side).collect();
        let may_meet = sides.len() > 1 || sides.iter().any(|side| side.beside.is_some());
        may_meet.then(|| Self { opener: catalogs.opener.clone(), sides })
    }

    /// Notes that the entry of source `by` stays behind, because another source has `instead` there.
    pub fn replace(&mut self, by: usize, own: &Entry, instead: &Entry) {
        let facts = |e: &Entry| (e.meta.mtime, e.meta.size);
        if let Some(side) =
            self.sides.get_mut(by).filter(|_| own.meta.kind != Kind::Dir && facts(own) != facts(instead))
        {
            side.replaced.retain(|path| own.path.starts_with(path));
            side.replaced.push(own.path.clone());
        }
    }

    /// Whether an entry of source `by` is a log from another state than the database beside it.
    pub fn is_unfit(&self, by: usize, log: &Entry) -> bool {
        let Some(side) = self.sides.get(by) else { return false };
        // A whole copy needs no log. It has no inode, and the time of a commit that the file itself did not get.
        let is_copy = |db: &Entry| db.meta.ino == 0 && db.meta.mtime > db.meta.ctime;
        let is_enough = |db: &Entry| is_copy(db) || db.meta.mtime > log.meta.mtime;
        let is_outlived = match database_of(&log.path) {
            Some(database) => side.replaced.iter().any(|path| path == database),
            None => log.path.is_empty() && side.beside.as_ref().is_some_and(is_enough),
        };
        is_outlived && self.begins_as_log(log)
    }

    /// People call their own files so too. One that cannot be read comes through, and the restore names it.
    fn begins_as_log(&self, file: &Entry) -> bool {
        let Some(Extent::Data { sector, offset, len, .. }) = file.extents.first() else { return false };
        let (len, mut reader) = ((*len).min(4), self.opener.sector(*sector));
        while let Ok(copy) = reader {
            match copy.read_tar(*offset, len, len) {
                Ok(head) => return database::begins_log(&head),
                Err(e) => reader = self.opener.next_copy(*sector, &copy, &e),
            }
        }
        false
    }
}
