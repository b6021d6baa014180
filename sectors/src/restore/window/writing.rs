//! Writes the files of a window. The ranges of one file arrive in any order, on several threads, and some may be lost.
//!
//! The first range creates the file, and a counter finds the last one, which completes it. A file of one extent is
//! written in one go. No byte is written unless it matches its fingerprint, and a file that lost a range is removed
//! instead of finished. The checks for SQLite databases run before a file is finished.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::reading::ContentStretch;
use super::{WantedFile, WindowRun};
use crate::extract::{ExtractError, ExtractResult, Extractor, Overwrite, PlacedFile};
use crate::restore::database::{is_index, refuse_beside_database, refuse_if_used, refuse_log_of_used};
use crate::scan::database;

impl WindowRun<'_, '_> {
    /// Writes consecutive ranges of one file. Returns `false`, and writes none, if one does not match its fingerprint.
    pub(super) fn write(&self, extractor: &mut Extractor<'_>, run: &[ContentStretch], data: &[u8]) -> bool {
        let Some(first) = run.first() else { return true };
        let Some(wanted) = self.window.files.get(first.file as usize) else { return true };
        if wanted.failed.load(Ordering::SeqCst) {
            self.count_down(extractor, wanted, run.len());
            return true;
        }
        let is_whole = |part: &ContentStretch| {
            let content = &data[(part.file_offset - first.file_offset) as usize..][..part.len as usize];
            *blake3::keyed_hash(&self.settings.fingerprint_key, content).as_bytes() == part.fingerprint
        };
        if !run.iter().all(is_whole) {
            return false;
        }
        self.progress.bytes.fetch_add(data.len() as u64, Ordering::Relaxed);
        self.progress.current.tell(&wanted.at);
        if first.file_offset == 0 {
            wanted.database.store(database::begins_one(data), Ordering::SeqCst);
            wanted.lone_log.fetch_and(database::begins_log(data), Ordering::SeqCst);
        }
        if wanted.wish.entry.extents.len() == 1 {
            wanted.left.store(0, Ordering::SeqCst);
            self.write_whole(extractor, wanted, data);
            return true;
        }
        let written = match self.file(extractor, wanted) {
            Ok(file) => file.write_at(data, first.file_offset),
            Err(err) => Err(err),
        };
        if let Err(err) = written {
            let is_reported = wanted.failed.swap(true, Ordering::SeqCst);
            if !is_reported {
                self.placed(&wanted.wish.entry, &wanted.at, Err(err));
            }
        }
        self.count_down(extractor, wanted, run.len());
        true
    }

    /// Writes a file of one range.
    fn write_whole(&self, extractor: &mut Extractor<'_>, wanted: &WantedFile, data: &[u8]) {
        if is_index(&wanted.at, data) {
            // The index is skipped. The flag keeps it from being verified.
            wanted.failed.store(true, Ordering::SeqCst);
            return;
        }
        let entry = &wanted.wish.entry;
        let done = match self.check_before_deleting(extractor, wanted) {
            // The logs are put aside only when the new file is complete.
            Ok(()) => extractor.write_small_with(&wanted.at, data, &entry.meta, &entry.xattrs, |extractor, old| {
                self.make_way(extractor, wanted, old)
            }),
            Err(err) => Err(err),
        };
        wanted.failed.store(done.is_err(), Ordering::SeqCst);
        self.placed(&wanted.wish.entry, &wanted.at, done);
    }

    /// The unfinished file. The first call creates it.
    fn file(&self, extractor: &mut Extractor<'_>, wanted: &WantedFile) -> Result<Arc<PlacedFile>, ExtractError> {
        let mut open = wanted.open.lock();
        if let Some(file) = &*open {
            return Ok(file.clone());
        }
        self.check_before_deleting(extractor, wanted)?;
        let new = extractor.create_file(&wanted.at, wanted.wish.entry.meta.size)?;
        let file = Arc::new(self.sharing_older(extractor, wanted, new)?);
        *open = Some(file.clone());
        Ok(file)
    }

    /// Whether a file consists only of holes, and has to be created.
    pub(super) fn is_unwritten_sparse(&self, wanted: &WantedFile) -> bool {
        wanted.wish.entry.extents.sectors().next().is_none() && !wanted.kept.load(Ordering::SeqCst)
    }

    /// Counts ranges as written or lost. A file's last range completes it.
    pub(super) fn count_down(&self, extractor: &mut Extractor<'_>, wanted: &WantedFile, stretches: usize) {
        for _ in 0..stretches {
            if wanted.left.fetch_sub(1, Ordering::SeqCst) == 1 {
                self.complete(extractor, wanted);
            }
        }
    }

    /// Removes all half-written files.
    pub(super) fn give_up(&self) {
        let mut extractor = self.root.worker();
        for wanted in &self.window.files {
            if let Some(file) = wanted.open.lock().take() {
                // Best effort: the next run knows it by its mode.
                let _ = extractor.give_up(&wanted.at, &file);
            }
        }
    }

    /// Finishes a file whose ranges are all written. If one failed, removes the file.
    pub(super) fn complete(&self, extractor: &mut Extractor<'_>, wanted: &WantedFile) {
        if wanted.failed.load(Ordering::SeqCst) {
            let open = wanted.open.lock().take();
            if let Some(file) = open
                && let Err(e) = extractor.give_up(&wanted.at, &file)
            {
                self.with_report(|r| r.warn(&wanted.at, t!("its incomplete file is still there: {e}")));
            }
            return;
        }
        let done = self.finish_and_land(extractor, wanted);
        wanted.failed.store(done.is_err(), Ordering::SeqCst);
        wanted.open.lock().take();
        self.placed(&wanted.wish.entry, &wanted.at, done);
    }

    fn finish_and_land(&self, extractor: &mut Extractor<'_>, wanted: &WantedFile) -> ExtractResult {
        let file = self.file(extractor, wanted)?;
        let keeps_old = file.is_beside() && !self.root.is_lent(&wanted.at);
        let mut ready = extractor.is_under_way(&wanted.at, &file);
        if ready.is_ok() {
            ready = self.make_way(extractor, wanted, keeps_old);
        }
        if let Err(err) = ready {
            // The first error is the one to report.
            let _ = extractor.give_up(&wanted.at, &file);
            return Err(err);
        }
        let lacks = file.finish(&wanted.wish.entry.meta, &wanted.wish.entry.xattrs)?;
        extractor.land_file(&wanted.at, &file)?;
        Ok(lacks)
    }

    /// [`Overwrite::Always`] may delete the old file before the new one is begun, so its checks for databases must come
    /// first.
    fn check_before_deleting(&self, extractor: &mut Extractor<'_>, wanted: &WantedFile) -> Result<(), ExtractError> {
        if self.settings.fresh || self.root.overwrite() != Overwrite::Always {
            return Ok(());
        }
        refuse_if_used(extractor, &wanted.at)?;
        if wanted.lone_log.load(Ordering::SeqCst) {
            refuse_beside_database(extractor, &wanted.at)?;
        }
        refuse_log_of_used(extractor, &wanted.at)
    }

    /// Runs just before a file is finished. A database has its foreign logs put aside. A log is refused if it would
    /// damage a database. `old`: the old file is still there.
    fn make_way(&self, extractor: &mut Extractor<'_>, wanted: &WantedFile, old: bool) -> Result<(), ExtractError> {
        if self.settings.fresh {
            return Ok(());
        }
        if wanted.database.load(Ordering::SeqCst) {
            self.window.logs.make_way(extractor, &wanted.at, old)
        } else if wanted.lone_log.load(Ordering::SeqCst) {
            refuse_beside_database(extractor, &wanted.at)
        } else {
            refuse_log_of_used(extractor, &wanted.at)
        }
    }
}
