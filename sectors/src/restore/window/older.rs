//! Takes content from the older file that a restore replaces, so that only the difference is fetched.
//!
//! The older file is only read. Its bytes count where they have the wanted fingerprint, as those of a target do.

use std::sync::atomic::{AtomicBool, Ordering};

use super::Run;
use super::reading::Stretch;
use crate::entry::Kind;
use crate::extract::{Extractor, Overwrite};
use crate::fsx;
use crate::restore::RestoreError;

/// Files that are incomplete at once, and their bytes. Each is open, and takes room beside its older one.
const BATCH_FILES: usize = 64;
const BATCH_LEN: u64 = 1 << 30;
/// Stretches that one task looks for.
const TASK_STRETCHES: usize = 32;

impl Run<'_, '_> {
    /// Reads and writes the content of all files of the window.
    pub(super) fn all_content(&self) -> Result<(), RestoreError> {
        let (files, mut extractor) = (&self.window.files, self.root.worker());
        // With `Always`, the older file must give up its room first.
        let may_read = !self.settings.fresh && self.root.overwrite() != Overwrite::Always;
        let has_older = |i: &usize| {
            let is_file = |seen| matches!(seen, Ok(Some(Some(crate::entry::Meta { kind: Kind::File, size: 1.., .. }))));
            may_read && files[*i].wish.entry.extents.len() > 1 && is_file(extractor.seen(&files[*i].at))
        };
        let wanted = (0..files.len()).filter(|i| !files[*i].kept.load(Ordering::SeqCst));
        let (older, new): (Vec<usize>, Vec<usize>) = wanted.partition(has_older);
        self.read_content(self.stretches(&new))?;
        let (mut batch, mut len) = (Vec::new(), 0u64);
        for (n, i) in older.iter().enumerate() {
            batch.push(*i);
            len = len.saturating_add(files[*i].wish.entry.meta.size);
            if batch.len() == BATCH_FILES || len >= BATCH_LEN || n + 1 == older.len() {
                self.read_content(self.take_from_older(&std::mem::take(&mut batch))?)?;
                len = 0;
            }
        }
        Ok(())
    }

    /// Writes the stretches of these files that their older ones have. Returns the others.
    fn take_from_older(&self, files: &[usize]) -> Result<Vec<Stretch>, RestoreError> {
        let all: Vec<_> = self.stretches(files).into_iter().map(|s| (s, AtomicBool::new(false))).collect();
        let of_files = all.chunk_by(|a, b| a.0.file == b.0.file);
        let tasks: Vec<_> = of_files.flat_map(|of_one| of_one.chunks(TASK_STRETCHES)).collect();
        self.parallel(tasks.len(), |extractor, i| self.take_some(extractor, tasks[i]))?;
        Ok(all.into_iter().filter_map(|(s, is_done)| (!is_done.into_inner()).then_some(s)).collect())
    }

    fn take_some(&self, extractor: &mut Extractor<'_>, some: &[(Stretch, AtomicBool)]) {
        let wanted = &self.window.files[some[0].0.file as usize];
        // An older file that cannot be read is no failure: the target has all of it.
        let Ok(Some((meta, file))) = extractor.existing(&wanted.at) else { return };
        let mut room = Vec::new();
        for (stretch, is_done) in some {
            room.resize(stretch.len as usize, 0);
            // After an insertion or a cut, the rest of a file lies as far from its end as before.
            let from_end = meta.size.checked_sub(wanted.wish.entry.meta.size.saturating_sub(stretch.file_offset));
            let mut places =
                std::iter::once(stretch.file_offset).chain(from_end.filter(|at| *at != stretch.file_offset));
            let has = |at| fsx::read_exact_at(&file, &mut room, at).is_ok() && self.write(extractor, stretch, &room);
            is_done.store(meta.kind == Kind::File && places.any(has), Ordering::SeqCst);
        }
    }
}
