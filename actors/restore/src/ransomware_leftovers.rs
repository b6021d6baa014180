//! Ransomware often leaves a corrupted file under a new name. These *leftovers* would stay beside the good version that
//! an undo restores, so they are put aside.
//!
//! That must wait until the good version is on the disk: until then, they are all that is left of the file there.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use zoneward_backup::ransomware::CorruptedFile;
use zoneward_base::message::Text;
use zoneward_sectors::extract::{ExtractRoot, UNDER_WAY};
use zoneward_sectors::restore::RestoreReport;
use zoneward_sectors::tree::entry::Entry;

use crate::tree::join;

/// The present use of a corrupted file's old name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OldName {
    /// Nothing is there, or the empty or unfinished file of an interrupted restore.
    Free,
    /// An entry with the size and time of the good version.
    Restored,
    /// Anything else, or the name cannot be looked at.
    Taken,
}

impl OldName {
    /// Asks the disk, because a scan leaves excluded files out.
    pub fn of(folder: &Path, good: &Entry) -> Self {
        let meta = match folder.join(OsStr::from_bytes(&good.path)).symlink_metadata() {
            Ok(meta) => meta,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Self::Free,
            Err(_) => return Self::Taken,
        };
        let is_unfinished = meta.len() == 0 || meta.mode() & 0o7777 == UNDER_WAY;
        if meta.is_file() && is_unfinished {
            return Self::Free;
        }
        // FAT keeps only even seconds.
        let has_good_time = meta.mtime().abs_diff(good.meta.mtime.secs) <= 2;
        if meta.len() == good.meta.size && has_good_time { Self::Restored } else { Self::Taken }
    }
}

/// Puts aside the leftovers whose name differs from their good version's. `top` is the source's location below `/`.
pub(crate) fn move_leftovers_aside(
    place: &ExtractRoot,
    top: &[u8],
    files: &[CorruptedFile],
    report: &mut RestoreReport,
) {
    let mut extractor = place.worker();
    let folder = Path::new("/").join(OsStr::from_bytes(top));
    for file in files {
        let Some(remains) = &file.remains else { continue };
        if *remains == file.good.path {
            continue;
        }
        if OldName::of(&folder, &file.good) != OldName::Restored {
            continue;
        }
        let remains = join(top, remains);
        if let Err(e) = extractor.put_aside(&remains) {
            report.leave_out(&remains, Text::of(&e));
        }
    }
}
