//! The kind of source that is another program's old backup (decision 0353).
//!
//! Its name is only a label, and is never read or allowed. The folder is known to this device alone: the command notes it in
//! the home, and that note is the consent.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use zoneward_consensus::model::{Checkpoint, Source, path_text};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeError, HomeFile, files, io_at};

use crate::facts::{Facts, Nature};
use crate::folder::tree::Tree;
use crate::ready::Ready;
use crate::survey::Survey;
use crate::{Cleaning, Here, Leaving, Pass, Reviver, SourceKind, source_path};

#[derive(Serialize, Deserialize)]
struct Note {
    /// No link is on the way to it.
    #[serde(with = "path_text")]
    folder: Vec<u8>,
    taken_ms: u64,
}

fn file(home: &Path, source: SourceId) -> HomeFile<Note> {
    HomeFile::at(&files::OLD_BACKUPS, files::OLD_BACKUPS.path(home).join(format!("{source}.json")))
}

/// Has the backups of a source read this folder, as long as the source has this date.
pub fn point_at(home: &Path, source: SourceId, folder: &Path, taken_ms: u64) -> Result<(), HomeError> {
    let notes = files::OLD_BACKUPS.path(home);
    fsx::create_dir_all(&notes, 0o700).map_err(io_at("make", &notes))?;
    file(home, source).store(&Note { folder: folder.as_os_str().as_bytes().to_vec(), taken_ms })
}

fn folder_of(home: &Path, source: &Source) -> Result<PathBuf, ZoneError> {
    let unreadable = |why| ZoneError::Source { path: source_path(source), source: why };
    match file(home, source.id).load().map_err(|e| unreadable(e.into()))? {
        Some(note) if Some(note.taken_ms) == source.taken_ms => Ok(OsString::from_vec(note.folder).into()),
        _ => Err(unreadable(io::Error::other("its import has not ended: run zoneward source import again"))),
    }
}

pub(super) struct Import;

impl SourceKind for Import {
    fn check_allowed(&self, here: Here<'_>, source: &Source) -> Result<(), ZoneError> {
        folder_of(here.home, source).map(drop)
    }

    fn prepare(&self, pass: Pass<'_>, source: &Source) -> Result<Ready, ZoneError> {
        let folder = folder_of(pass.zone.home.dir(), source)?;
        let unreadable = |why| ZoneError::Source { path: folder.clone(), source: why };
        // An import of many dates can take a day.
        if folder.canonicalize().map_err(unreadable)? != folder {
            return Err(unreadable(io::Error::other("a link has taken its place")));
        }
        Ok(Box::new(Tree::of_old_backup(pass, source, folder)?))
    }

    fn nature(&self, _: &Source) -> Nature {
        Nature::Files
    }

    fn stored_facts(&self, _: &Zone, _: &Checkpoint, _: &Source) -> Result<Option<Facts>, ZoneError> {
        Ok(None)
    }

    /// Each date may lie on another file system, and hold far less than the one before.
    fn check_place(&self, _: &Zone, _: &Source, _: &Survey) -> Result<(), ZoneError> {
        Ok(())
    }

    fn clean_up(&self, _: Cleaning<'_>) -> Vec<ZoneError> {
        Vec::new()
    }

    fn release(&self, leaving: Leaving<'_>) -> Vec<ZoneError> {
        match leaving {
            Leaving::Source(here, before) => Vec::from_iter(file(here.home, before.id).remove().err().map(Into::into)),
            Leaving::Device(..) => Vec::new(),
        }
    }
}

impl Reviver for Import {}
