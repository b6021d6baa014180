//! A large file often differs little from the older file that it replaces, and the target may be slow. So stretches are
//! taken from the older file where it has them, and only the rest is fetched.
//!
//! A stretch is looked for at the same distance from the file's start, and from its end. The older file is only read,
//! and its bytes count only if they match the fingerprint, like those from a target. Files are restored in batches,
//! which bound the open descriptors and the extra disk space.

use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{Mode, OFlags};

use super::reading::{ContentStretch, is_spread};
use super::{WantedFile, WindowRun};
use crate::beneath::open_beneath;
use crate::extract::{ExtractError, Extractor, PlacedFile};
use crate::fsx;
use crate::restore::RestoreError;
use crate::tree::entry::EntryKind;

/// The most files, and about the most bytes, in one batch. Each file is open, and takes space beside its older one.
const BATCH_FILES: usize = 64;
const BATCH_LEN: u64 = 1 << 30;
/// New files that are open at once, because their content is scattered.
const SPREAD_FILES: usize = 256;
/// Stretches that one task looks for.
const TASK_STRETCHES: usize = 32;

impl WindowRun<'_, '_> {
    /// Reads and writes the content of all files of the window.
    pub(super) fn all_content(&self) -> Result<(), RestoreError> {
        let files = &self.window.files;
        let mut extractor = self.root.worker();
        let wanted = (0..files.len()).filter(|i| !files[*i].kept.load(Ordering::SeqCst));
        let (older, new): (Vec<usize>, Vec<usize>) = wanted.partition(|i| self.has_older(&mut extractor, &files[*i]));
        let mut start = 0;
        let spread = (0..new.len()).filter(|n| is_spread(&files[new[*n]].wish.entry.extents));
        for end in spread.step_by(SPREAD_FILES).skip(1).chain([new.len()]) {
            self.in_batches(&new[start..end], |all| self.read_content(all))?;
            start = end;
        }
        // A file of one extent is never incomplete.
        let (short, older): (Vec<usize>, Vec<usize>) =
            older.iter().partition(|i| files[**i].wish.entry.extents.len() == 1);
        self.with_older(&short)?;
        let mut batch = Vec::new();
        let mut len = 0u64;
        for (n, i) in older.iter().enumerate() {
            batch.push(*i);
            len = len.saturating_add(files[*i].wish.entry.meta.size);
            let is_full = batch.len() == BATCH_FILES || len >= BATCH_LEN;
            let is_last = n + 1 == older.len();
            if is_full || is_last {
                self.with_older(&std::mem::take(&mut batch))?;
                len = 0;
            }
        }
        Ok(())
    }

    /// Restores files that have an older version. That is read only if it can stay until the new file is complete.
    fn with_older(&self, batch: &[usize]) -> Result<(), RestoreError> {
        let mut extractor = self.root.worker();
        let mut len = 0u64;
        let mut stay = Vec::new();
        let mut go = Vec::new();
        for &i in batch {
            let wanted = &self.window.files[i];
            len = len.saturating_add(wanted.wish.entry.extents.sums().data_len);
            // A file in the older tree is never replaced.
            if self.root.older.is_some() || extractor.keep_until_replaced(&wanted.at, len) {
                stay.push(i);
            } else {
                go.push(i);
            }
        }
        self.in_batches(&stay, |all| self.read_content(self.take_from_older(all)?))?;
        self.in_batches(&go, |all| self.read_content(all))
    }

    fn has_older(&self, extractor: &mut Extractor<'_>, wanted: &WantedFile) -> bool {
        if let Some(dir) = &self.root.older {
            return is_file_in(dir, &wanted.at);
        }
        // A file of a single extent was compared already.
        if self.settings.fresh || wanted.wish.entry.extents.len() <= 1 {
            return false;
        }
        let Ok(Some(Some(now))) = extractor.seen(&wanted.at) else { return false };
        now.kind == EntryKind::File && now.size > 0
    }

    /// The older file and its size. One that cannot be read is no failure: the target has all of it.
    fn open_older(&self, extractor: &mut Extractor<'_>, at: &[u8]) -> Option<(u64, File)> {
        let file: File = match &self.root.older {
            Some(dir) => {
                let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY;
                open_beneath(dir.as_fd(), at, flags, Mode::empty()).ok()?.into()
            }
            None => extractor.existing(at).ok()??.1,
        };
        let meta = file.metadata().ok()?;
        if meta.is_file() { Some((meta.len(), file)) } else { None }
    }

    /// Lets a new file share blocks with its version in the older tree, if there is one.
    pub(super) fn sharing_older(
        &self,
        extractor: &mut Extractor<'_>,
        wanted: &WantedFile,
        new: PlacedFile,
    ) -> Result<PlacedFile, ExtractError> {
        let Some(tree) = &self.root.older else { return Ok(new) };
        if !is_file_in(tree, &wanted.at) {
            return Ok(new);
        }
        match self.open_older(extractor, &wanted.at) {
            Some((_, older)) => new.sharing(&older, &wanted.wish.entry),
            None => Ok(new),
        }
    }

    /// Writes those of these stretches that the older files have. Returns the others.
    fn take_from_older(&self, all: Vec<ContentStretch>) -> Result<Vec<ContentStretch>, RestoreError> {
        let all: Vec<_> = all.into_iter().map(|s| (s, AtomicBool::new(false))).collect();
        let of_files = all.chunk_by(|a, b| a.0.file == b.0.file);
        let tasks: Vec<_> = of_files.flat_map(|of_one| of_one.chunks(TASK_STRETCHES)).collect();
        self.parallel(tasks.len(), |extractor, i| self.take_some(extractor, tasks[i]))?;
        let missing = all.into_iter().filter(|(_, is_done)| !is_done.load(Ordering::SeqCst));
        Ok(missing.map(|(stretch, _)| stretch).collect())
    }

    fn take_some(&self, extractor: &mut Extractor<'_>, some: &[(ContentStretch, AtomicBool)]) {
        let wanted = &self.window.files[some[0].0.file as usize];
        let Some((size, file)) = self.open_older(extractor, &wanted.at) else { return };
        let mut buffer = Vec::new();
        for (stretch, is_done) in some {
            buffer.resize(stretch.len as usize, 0);
            // After an insertion or deletion, the rest of a file is as far from its end as before.
            let from_end = size.checked_sub(wanted.wish.entry.meta.size.saturating_sub(stretch.file_offset));
            let run = std::slice::from_ref(stretch);
            let mut copy_from =
                |at: u64| fsx::read_exact_at(&file, &mut buffer, at).is_ok() && self.write(extractor, run, &buffer);
            let mut is_written = copy_from(stretch.file_offset);
            if !is_written
                && let Some(at) = from_end
                && at != stretch.file_offset
            {
                is_written = copy_from(at);
            }
            is_done.store(is_written, Ordering::SeqCst);
        }
    }
}

/// Whether a regular file with content is at this path. It is opened path-only, because opening starts some devices.
fn is_file_in(dir: &OwnedFd, path: &[u8]) -> bool {
    let meta = open_beneath(dir.as_fd(), path, OFlags::PATH, Mode::empty()).and_then(|fd| File::from(fd).metadata());
    meta.is_ok_and(|meta| meta.is_file() && meta.len() > 0)
}
