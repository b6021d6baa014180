//! The first stage of packing turns the changes of a source into pieces of about equal work, in path order.
//!
//! Small entries go in batches, which the workers read. A large file is read and cut here, because each cut depends on
//! the one before it. This stage also chooses how a large file is stored: as one tar member, as extents, or as patches
//! to its former content.
//!
//! A file may change while it is read. Then it is read once more, and marked as unsteady if it changed again. An
//! unreadable file becomes a piece that reports the error, and the packing goes on.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::backpressure::{PieceSender, PipelineClosed};
use super::comparison::{Comparer, Comparison, FileTraits, is_read_alone};
use super::cutter::{ContentCutter, FileInput};
use super::prefetch::{DiskFetcher, PrefetchedChanges};
use super::spans::{DataSpan, DataSpans, split};
use super::stream::StreamOrigin;
use super::work::{LargeEnd, LargeFile, PieceBody, StoreMode, is_too_deep};
use super::{CloneUse, PackContext, PackError, PackTask};
use crate::catalog::CatalogError;
use crate::format::pax::{self, SparseMap};
use crate::limits::SMALL_FILE_MAX;
use crate::page_cache::DropBehind;
use crate::ransomware::content_profile::{ProfileReader, judged_name};
use crate::scan::database;
use crate::scan::diff::{EntryChange, FetchedBody, FetchedEntry, GeneratedEntry};
use crate::scan::walk::{OpenedFile, ScannedEntry, SqliteRole};
use crate::tree::attrs;
use crate::tree::entry::{EntryKind, Meta, Xattrs};

/// Bytes of small files in one batch: one frame's worth.
const BATCH_BYTES: u64 = 1 << 20;
/// Entries in one batch.
const BATCH_ENTRIES: usize = 2048;
/// Spans of a sparse file that fit the tar's own map. A file with more is stored as extents.
const SPARSE_MAP_MAX: usize = 10_000;
/// How often a large file is read again when it changed meanwhile.
const LARGE_RETRIES: u32 = 1;

struct Feed<'a> {
    shared: &'a PackContext<'a>,
    task: &'a PackTask,
    out: PieceSender<'a>,
    batch: Vec<EntryChange>,
    batch_bytes: u64,
    /// The paths of databases that were stored with their logs' changes, for as long as their logs may follow.
    whole_databases: Vec<Vec<u8>>,
}

/// A large file that is open and ready to be chunked.
struct OpenedLarge {
    file: OpenedFile,
    meta: Meta,
    xattrs: Xattrs,
    form: ProfileReader,
    /// `file` is a clone or a copy of a database, so it cannot change.
    is_copy: bool,
    /// It is a database that needs no log.
    is_whole_database: bool,
    /// It is a database in use, of which no consistent copy could be made.
    is_doubtful: bool,
    /// The first spans. Any further ones begin at `later_from`, and are found while the file is read.
    spans: Vec<DataSpan>,
    later_from: u64,
    /// The same as `spans`, split at the file's length in the previous reading.
    cut_spans: Vec<DataSpan>,
}

struct LargeReading {
    /// The file ended before its size.
    is_short: bool,
    /// See [`OpenedLarge::is_doubtful`].
    is_doubtful: bool,
    /// Its size or times changed meanwhile, or could not be checked.
    has_changed: bool,
    /// The number of readings before this one.
    tries: u32,
    error: Option<io::Error>,
}

impl LargeReading {
    /// Decides whether the content is consistent, and whether the file is read again.
    fn verdict(self) -> LargeEnd {
        let full = !self.is_short && !self.is_doubtful;
        let unsteady = !full || self.has_changed;
        let may_improve = !self.is_doubtful && self.error.is_none();
        let again = unsteady && may_improve && self.tries < LARGE_RETRIES;
        LargeEnd { unsteady, full, again, error: self.error, ..LargeEnd::default() }
    }
}

/// Runs until the changes or the later stages end.
pub(super) fn run<I>(
    shared: &PackContext<'_>,
    task: &PackTask,
    changes: I,
    out: PieceSender<'_>,
) -> Result<(), PackError>
where
    I: Iterator<Item = Result<EntryChange, CatalogError>>,
{
    let mut feed = Feed { shared, task, out, batch: Vec::new(), batch_bytes: 0, whole_databases: Vec::new() };
    let fetcher = DiskFetcher::new(&shared.progress.stop, task.clones == CloneUse::Always);
    for change in PrefetchedChanges::new(changes, fetcher) {
        if feed.out.is_stopped() {
            return Err(PackError::Interrupted);
        }
        if feed.add(change?).is_err() {
            return feed.out.ended();
        }
    }
    match feed.flush() {
        Ok(()) => Ok(()),
        Err(PipelineClosed) => feed.out.ended(),
    }
}

impl Feed<'_> {
    fn add(&mut self, change: EntryChange) -> Result<(), PipelineClosed> {
        match change {
            // The worker reports it as unreadable.
            EntryChange::Put(seen) if is_too_deep(self.task, &seen) => self.small(EntryChange::Put(seen)),
            EntryChange::Put(seen) if seen.in_use == Some(SqliteRole::Log) => self.log(seen),
            EntryChange::Put(seen) if seen.in_use.is_some() => self.large(seen),
            EntryChange::Made(GeneratedEntry { path, meta, content: Some(content) }) => {
                self.flush()?;
                super::stream::feed(
                    self.shared,
                    &mut self.out,
                    &path,
                    meta,
                    Default::default(),
                    StreamOrigin::Program,
                    content,
                )
            }
            EntryChange::Fetched(fetched) => self.fetched(fetched),
            EntryChange::Disk(disk) => {
                self.flush()?;
                super::disk::feed(self.shared, &mut self.out, *disk)
            }
            change => self.file(change),
        }
    }

    fn flush(&mut self) -> Result<(), PipelineClosed> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let batch = std::mem::take(&mut self.batch);
        let bound = self.batch_bytes + 4096 * batch.len() as u64;
        self.batch_bytes = 0;
        self.out.send(PieceBody::Batch(batch), bound)
    }

    fn fetched(&mut self, fetched: Box<FetchedEntry>) -> Result<(), PipelineClosed> {
        if let FetchedEntry { entry, body: FetchedBody::Long(content), fallback } = *fetched {
            self.flush()?;
            return super::stream::feed(
                self.shared,
                &mut self.out,
                &entry.path,
                entry.meta,
                (entry.xattrs, fallback),
                StreamOrigin::File,
                content,
            );
        }
        self.batch_bytes += fetched.entry.meta.size.min(SMALL_FILE_MAX);
        self.small(EntryChange::Fetched(fetched))
    }

    fn file(&mut self, change: EntryChange) -> Result<(), PipelineClosed> {
        match change {
            EntryChange::Put(seen) if seen.meta.kind == EntryKind::File && is_read_alone(self.shared, &seen) => {
                self.large(seen)
            }
            change => self.small(change),
        }
    }

    /// Stores the log of a database, unless the stored database has its changes already.
    fn log(&mut self, seen: ScannedEntry) -> Result<(), PipelineClosed> {
        // Paths are sorted, so those with a common prefix are adjacent.
        self.whole_databases.retain(|database| seen.path.starts_with(database));
        let is_covered = match database::owner(&seen.path) {
            Some((owner, _)) => self.whole_databases.iter().any(|database| database.as_slice() == owner),
            None => false,
        };
        if !is_covered {
            return self.file(EntryChange::Put(seen));
        }
        // A log of the base must not stay beside the new database. A full layer, which has `line`, just omits it.
        if seen.had_base && seen.line.is_none() {
            return self.small(EntryChange::Gone(seen.path));
        }
        Ok(())
    }

    fn small(&mut self, change: EntryChange) -> Result<(), PipelineClosed> {
        if let EntryChange::Put(seen) = &change {
            self.batch_bytes += seen.len_to_read();
        }
        self.batch.push(change);
        if self.batch_bytes >= BATCH_BYTES || self.batch.len() >= BATCH_ENTRIES {
            self.flush()?;
        }
        Ok(())
    }

    /// Whether a whole member of this many bytes surely fits the sector that is open now.
    fn fits(&self, bytes: u64) -> bool {
        let waiting = self.shared.fed.load(Ordering::SeqCst).saturating_sub(self.shared.placed.load(Ordering::SeqCst));
        let need = waiting.saturating_add(bytes);
        // Stored frames grow by 3 bytes in 128 KiB; the catalog of what waits is bounded by 1 %.
        let need = need.saturating_add(need / 64).saturating_add(256 << 10);
        need <= self.shared.free.load(Ordering::SeqCst)
    }

    fn large(&mut self, seen: ScannedEntry) -> Result<(), PipelineClosed> {
        self.flush()?;
        self.shared.progress.current.tell(&seen.path);
        let mut tries = 0;
        let mut previous_len = 0;
        while let Some(len) = self.large_once(&seen, tries, previous_len)? {
            tries += 1;
            previous_len = len;
        }
        Ok(())
    }

    /// Opens a large file, or a copy of it, and finds its spans.
    fn open_large(&self, seen: &ScannedEntry, tries: u32, previous_len: u64) -> io::Result<OpenedLarge> {
        let live = seen.open()?;
        let (mut meta, may_hide_writes) = self.shared.fresh.meta_of_seen(&live, seen)?;
        if !seen.is_still(&meta) {
            return Err(io::Error::other(t!("it was replaced by another file during the scan")));
        }
        if may_hide_writes {
            // The inode 0 makes the next backup read it again.
            meta.ino = 0;
        }
        let xattrs = self.shared.untold.take(&seen.path, attrs::told_xattrs(&live));
        self.shared.flagged.look(seen, &live);
        let image = self.task.image(seen, (&live, &meta), tries > 0, self.shared);
        let is_copy = image.copy.is_some();
        let (file, meta) = match image.copy {
            Some((copy, copy_meta)) => (OpenedFile::new(copy, seen.file_key()), copy_meta),
            None => (live, meta),
        };
        let has_changed = seen.had_base || self.shared.settings.verifies_all;
        let form = ProfileReader::of_file(judged_name(&self.task.prefix, &seen.path), &file, meta.size, has_changed)?;
        // Spans beyond the tar's map are found later.
        let spans_max = SPARSE_MAP_MAX + 1;
        let spans = DataSpans::of(&file, meta.size).take(spans_max).collect::<io::Result<Vec<DataSpan>>>()?;
        let cut_spans: Vec<DataSpan> = spans.iter().flat_map(|span| split(*span, previous_len)).collect();
        let later_from = match spans.last() {
            Some((_, end)) if spans.len() == spans_max => *end,
            _ => meta.size,
        };
        Ok(OpenedLarge {
            file,
            meta,
            xattrs,
            form,
            is_copy,
            is_whole_database: image.whole,
            is_doubtful: image.doubtful,
            spans,
            later_from,
            cut_spans,
        })
    }

    /// Reads a large file once. Returns its length if it changed meanwhile and is to be read again. That length is the
    /// `previous_len` of the next reading.
    fn large_once(
        &mut self,
        seen: &ScannedEntry,
        tries: u32,
        previous_len: u64,
    ) -> Result<Option<u64>, PipelineClosed> {
        // The note on this database applied to the previous reading only.
        self.whole_databases.retain(|database| *database != seen.path);
        let opened = match self.open_large(seen, tries, previous_len) {
            Ok(opened) => opened,
            Err(error) => {
                self.out.send(PieceBody::Failed { path: seen.path.clone(), error, fallback: seen.fallback() }, 0)?;
                return Ok(None);
            }
        };
        let OpenedLarge {
            file,
            meta,
            xattrs,
            form,
            is_copy,
            is_whole_database,
            is_doubtful,
            spans,
            later_from,
            cut_spans,
        } = opened;
        if is_whole_database {
            self.whole_databases.push(seen.path.clone());
        }

        let shared = self.shared;
        let data_len: u64 = spans.iter().map(|(start, end)| end - start).sum();
        let has_holes = data_len < meta.size;
        let fits_tar_format = spans.len() <= SPARSE_MAP_MAX;
        let sparse = if has_holes { Some(SparseMap { real_size: meta.size, spans }) } else { None };
        let stored = match &sparse {
            Some(map) => data_len + pax::sparse_map_len(map),
            None => data_len,
        };
        let is_quick = stored <= shared.whole_len.load(Ordering::SeqCst);
        let may_be_whole = !seen.had_base && fits_tar_format && is_quick && self.fits(stored + 8192);
        let traits = FileTraits { file: &file, len: meta.size, has_holes, is_text: form.begins_as_text() };
        let Comparison { comparer, tracking, lister } = Comparison::choose(shared, seen, &traits);
        let mode = match &comparer {
            Some(_) => StoreMode::Patches,
            None if may_be_whole => StoreMode::Whole,
            None => StoreMode::Extents,
        };

        let large = Arc::new(LargeFile {
            path: seen.path.clone(),
            meta,
            xattrs,
            prefix: self.task.prefix.clone(),
            fallback: seen.fallback(),
            stored,
            tracking,
        });
        let behind = DropBehind::after_prefetch(seen.prefetched);
        let input = FileInput { file: &file, behind, short: false, error: None, form, lister };
        let mut cutter = ContentCutter { shared, out: &mut self.out, input, large, mode, sparse, sent: 0 };
        let mut span_error = None;
        let later = DataSpans::of(&file, meta.size).from(later_from).map_while(|span| match span {
            Ok(span) => Some(span),
            Err(error) => {
                span_error = Some(error);
                None
            }
        });
        let spans = cut_spans.into_iter().chain(later.flat_map(|span| split(span, previous_len)));
        let cut = match comparer {
            Some(Comparer::Blocks(patcher)) => cutter.patch(spans, patcher)?,
            Some(Comparer::Subchunks(matcher, mut lister)) => {
                let cut = cutter.patch_shifted(matcher, &mut lister)?;
                cutter.input.lister = Some(lister);
                cut
            }
            None => cutter.run(spans)?,
        };
        cutter.input.behind.finish(&file);

        let error = cutter.input.error.take().or(span_error);
        let after = attrs::meta_of(&file);
        let is_same = matches!(&after, Ok(after) if after.has_size_and_times_of(&meta));
        // A copy has times of its own, and does not change.
        let has_changed = !is_copy && !is_same;
        let mut end = LargeReading { is_short: cutter.input.short, is_doubtful, has_changed, tries, error }.verdict();
        let name = judged_name(&self.task.prefix, &seen.path);
        end.form = shared.settings.form(name, || cutter.input.form.finish(meta.size));
        end.subchunks = cutter.input.lister.take().map(|lister| lister.list);
        let again = end.again;
        cutter.send(cut, Some(end))?;
        Ok(if again { Some(meta.size) } else { None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_file_that_changed_is_read_once_more_unless_that_cannot_help() {
        let clean = || LargeReading { is_short: false, is_doubtful: false, has_changed: false, tries: 0, error: None };
        let failure = Some(io::Error::other("unreadable"));
        // Unsteady, full, again.
        let cases = [
            (clean(), [false, true, false]),
            (LargeReading { has_changed: true, ..clean() }, [true, true, true]),
            (LargeReading { has_changed: true, tries: 1, ..clean() }, [true, true, false]),
            (LargeReading { is_short: true, ..clean() }, [true, false, true]),
            (LargeReading { is_short: true, error: failure, ..clean() }, [true, false, false]),
            (LargeReading { is_doubtful: true, ..clean() }, [true, false, false]),
        ];
        for (case, (reading, expected)) in cases.into_iter().enumerate() {
            let end = reading.verdict();
            assert_eq!([end.unsteady, end.full, end.again], expected, "case {case}");
        }
    }
}
