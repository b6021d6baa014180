//! The kind of source that is another program's old backup.
//!
//! Its name is only a label, and is never read or allowed. The folder is known to this node alone: the command notes it
//! in the state directory, and that note is the consent.
//!
//! rsnapshot renames its folders with each run, also during an import. So the note records which folder had the date,
//! and a backup counts only if that one is in place before and after the reading.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source, path_text};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{LayerId, SourceId};
use zoneward_sectors::pack::PackTask;
use zoneward_sectors::scan::diff::DiffCounts;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, StateDirError, files, io_at};

use crate::consent::admission::AdmissionChecks;
use crate::facts::{ComparisonKind, SourceFacts};
use crate::kind::{Cleaning, LeavingSources, SourceKind};
use crate::kinds::folder::tree::FolderTree;
use crate::ready::{ReadySource, SourceChanges, SourceShape, SourceVerdict};
use crate::survey::{ScanFindings, Survey, SurveyBase};
use crate::{Pass, ReadingDevice, source_path};

const MOVED: &str = "the old backups were renamed or changed during the import, so the backup of this date was not \
     imported. Stop the program that creates them, and run the same command again";

/// A folder as it was when its date was taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderStamp {
    #[serde(with = "path_text")]
    path: Vec<u8>,
    inode: u64,
    modified: (i64, i64),
}

impl FolderStamp {
    pub fn of(path: &Path) -> io::Result<Self> {
        let meta = path.metadata()?;
        let modified = (meta.mtime(), meta.mtime_nsec());
        Ok(Self { path: path.as_os_str().as_bytes().to_vec(), inode: meta.ino(), modified })
    }

    fn check(&self) -> Result<(), ZoneError> {
        let path = PathBuf::from(OsString::from_vec(self.path.clone()));
        let source = match Self::of(&path) {
            Ok(now) if now == *self => return Ok(()),
            Err(e) if e.kind() != io::ErrorKind::NotFound => e,
            _ => io::Error::other(t!("{:t}", MOVED)),
        };
        Err(ZoneError::Source { path, source })
    }
}

#[derive(Serialize, Deserialize)]
struct Note {
    /// No link is on the way to it.
    #[serde(with = "path_text")]
    folder: Vec<u8>,
    taken_ms: u64,
    #[serde(default)]
    stamps: Vec<FolderStamp>,
}

fn file(home: &Path, source: SourceId) -> HomeFile<Note> {
    HomeFile::at(&files::OLD_BACKUPS, files::OLD_BACKUPS.path(home).join(format!("{source}.json")))
}

/// Has the backups of a source read this folder, as long as the source has this date and the stamps hold.
pub fn point_at(
    home: &Path,
    source: SourceId,
    folder: &Path,
    taken_ms: u64,
    stamps: &[FolderStamp],
) -> Result<(), StateDirError> {
    let notes = files::OLD_BACKUPS.path(home);
    fsx::create_dir_all(&notes, 0o700).map_err(io_at("make", &notes))?;
    file(home, source).store(&Note {
        folder: folder.as_os_str().as_bytes().to_vec(),
        taken_ms,
        stamps: stamps.to_vec(),
    })
}

fn note_of(home: &Path, source: &Source) -> Result<Note, ZoneError> {
    let unreadable = |why| ZoneError::Source { path: source_path(source), source: why };
    match file(home, source.id).load().map_err(|e| unreadable(e.into()))? {
        Some(note) if Some(note.taken_ms) == source.taken_ms => Ok(note),
        _ => Err(unreadable(io::Error::other(t!("its import has not finished: run zoneward source import again")))),
    }
}

pub(crate) struct Import;

impl AdmissionChecks for Import {
    fn check_allowed(&self, here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
        note_of(here.home, source).map(drop)
    }
}

impl SourceKind for Import {
    fn prepare(&self, pass: Pass<'_>, source: &Source) -> Result<ReadySource, ZoneError> {
        let Note { folder, stamps, .. } = note_of(pass.zone.home.dir(), source)?;
        let folder = PathBuf::from(OsString::from_vec(folder));
        let unreadable = |why| ZoneError::Source { path: folder.clone(), source: why };
        // An import of many dates can take a day.
        if folder.canonicalize().map_err(unreadable)? != folder {
            return Err(unreadable(io::Error::other(t!("it has been replaced by a symlink"))));
        }
        stamps.iter().try_for_each(FolderStamp::check)?;
        Ok(Box::new(OldTree { tree: FolderTree::of_old_backup(pass, source, folder)?, stamps }))
    }

    fn nature(&self, _: &Source) -> ComparisonKind {
        ComparisonKind::Files
    }

    fn stored_facts(&self, _: &Zone, _: &Checkpoint, _: &Source) -> Result<Option<SourceFacts>, ZoneError> {
        Ok(None)
    }

    /// Each date may be on another file system, and hold far less than the one before.
    fn check_place(&self, _: &Zone, _: &Source, _: &Survey) -> Result<(), ZoneError> {
        Ok(())
    }

    fn clean_up(&self, _: Cleaning<'_>) -> Vec<ZoneError> {
        Vec::new()
    }

    fn release(&self, leaving: LeavingSources<'_>) -> Vec<ZoneError> {
        match leaving {
            LeavingSources::Source(here, before) => {
                Vec::from_iter(file(here.home, before.id).remove().err().map(Into::into))
            }
            LeavingSources::Device(..) => Vec::new(),
        }
    }
}

/// A folder whose backup counts only if the stamps still hold at its end.
struct OldTree {
    tree: FolderTree,
    stamps: Vec<FolderStamp>,
}

impl SourceShape for OldTree {
    fn note(&mut self, note: &Text) {
        self.tree.note(note);
    }

    fn survey(&mut self, base: SurveyBase, threads: usize, stop: &Arc<AtomicBool>) -> Result<Survey, ZoneError> {
        self.tree.survey(base, threads, stop)
    }

    fn facts(&self) -> Option<SourceFacts> {
        self.tree.facts()
    }

    fn scan_again(
        &mut self,
        base: SurveyBase,
        threads: usize,
    ) -> Result<(SourceChanges, Arc<OnceLock<ScanFindings>>), ZoneError> {
        self.tree.scan_again(base, threads)
    }

    fn task(&mut self, source: &Source, layer: LayerId, estimate: u64) -> PackTask {
        self.tree.task(source, layer, estimate)
    }

    fn finish(&mut self, has_failed: bool, counts: &mut DiffCounts) -> SourceVerdict {
        let verdict = self.tree.finish(has_failed, counts);
        SourceVerdict { refusal: self.stamps.iter().try_for_each(FolderStamp::check).err(), ..verdict }
    }
}
