//! The middle stage of packing does the costly work, on several threads. It reads small files, fingerprints content,
//! finds duplicates and compresses. It also seals the segments that the last stage hands back.
//!
//! Workers finish pieces in any order, so they never write to the catalog, and only read the index. A piece becomes
//! [`PackUnit`]s, which the last stage places.
//!
//! A small file that changes while it is read is read again, and in the end marked as unsteady. A failed reading must
//! leave none of its bytes in the tar.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, select_biased};

use super::chunks::HashedPart;
use super::repack::MovedPiece;
use super::tracking::BlockTracking;
use super::unit::{HERE, PackUnit, UnitEvent};
use super::{PackContext, PackError, PackTask};
use crate::catalog::CatalogLine;
use crate::dedup::blocks::BlockHash;
use crate::dedup::subchunks::SubchunkList;
use crate::format::frames::FrameWriter;
use crate::format::leaves::ChunkHash;
use crate::format::pax;
use crate::format::sector_writer::SealJob;
use crate::fsx;
use crate::limits::{PATH_LEN_MAX, SMALL_FILE_MAX, WHOLE_PATH_LEN_MAX};
use crate::page_cache::DropBehind;
use crate::ransomware::content_profile::{ContentProfile, judged_name};
use crate::scan::diff::{EntryChange, FetchedBody, FetchedEntry, GeneratedEntry};
use crate::scan::walk::{FallbackEntry, ScannedEntry};
use crate::tree::attrs;
use crate::tree::entry::{Entry, EntryKind, Extent, Meta, Xattrs};
use crate::tree::extents::Extents;

/// How often a small file is read at most, if it keeps changing.
const SMALL_RETRIES: u32 = 3;
/// A file that was small in the scan is still read into memory up to this length.
const GROWN_MAX: u64 = 8 * SMALL_FILE_MAX;

pub(super) struct WorkPiece {
    pub seq: u64,
    /// Tar bytes it makes at most.
    pub tar_bound: u64,
    pub body: PieceBody,
}

pub(super) enum PieceBody {
    /// Small entries and deletions, in path order.
    Batch(Vec<EntryChange>),
    /// A range of a large file.
    Large {
        large: Arc<LargeFile>,
        mode: StoreMode,
        /// Where it begins in the file.
        at: u64,
        /// The member's header, in the first piece of a whole member.
        head: Vec<u8>,
        buf: Vec<u8>,
        parts: Vec<PiecePart>,
        /// Zeros after the last piece of a whole member.
        pad: usize,
        end: Option<LargeEnd>,
    },
    /// Lines of a catalog that are written anew, with their content moved.
    Lines(Vec<CatalogLine>),
    /// A stretch of a large file's content that is moved.
    Extents(MovedPiece),
    /// A large file that could not be opened.
    Failed { path: Vec<u8>, error: io::Error, fallback: FallbackEntry },
}

/// The facts of a large file, which all its pieces share.
pub(super) struct LargeFile {
    pub path: Vec<u8>,
    pub meta: Meta,
    pub xattrs: Xattrs,
    pub prefix: Vec<u8>,
    pub fallback: FallbackEntry,
    /// Bytes of its member's content, if it is stored whole.
    pub stored: u64,
    pub tracking: BlockTracking,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StoreMode {
    /// One ordinary member.
    Whole,
    /// Only chunks not stored before, as members under `.zoneward/extents/`.
    Extents,
    /// The same, but only for the runs that differ from the former content. Short ones share a member.
    Patches,
    /// Like `Extents`, for the short chunks of a stream. They share a member.
    Stream,
}

/// One run of a large file's piece. It becomes one extent.
pub(super) enum PiecePart {
    /// A chunk's length, and its hash if the first stage needed it already.
    Data(usize, Option<ChunkHash>),
    Hole(u64),
    /// An extent of the former content, and its block hashes. The buffer does not have its bytes.
    Kept(Extent, Vec<BlockHash>),
    /// Bytes inside an extent of the former content, at this location.
    Inside {
        len: usize,
        sector: u32,
        offset: u64,
    },
}

impl PiecePart {
    /// Bytes of the file that it covers.
    pub fn len(&self) -> u64 {
        match self {
            Self::Data(len, _) | Self::Inside { len, .. } => *len as u64,
            Self::Hole(len) => *len,
            Self::Kept(extent, _) => extent.len(),
        }
    }
}

#[derive(Default)]
pub(super) struct LargeEnd {
    pub unsteady: bool,
    /// The file had as many bytes as its size said, and is no database that lacks its log.
    pub full: bool,
    /// The file is read again, so this reading gets no entry.
    pub again: bool,
    pub error: Option<io::Error>,
    pub form: ContentProfile,
    pub subchunks: Option<SubchunkList>,
}

/// A finished piece. The last stage places pieces in the order of `seq`.
pub(super) struct DonePiece {
    pub seq: u64,
    pub tar_bound: u64,
    pub result: Result<Vec<PackUnit>, PackError>,
    /// The read buffer of a large file. Stored frames point into it.
    pub read: Vec<u8>,
}

/// A member's name: the source's path, then the path inside.
pub(super) fn member_name(prefix: &[u8], path: &[u8]) -> Vec<u8> {
    let mut name = prefix.to_vec();
    if !path.is_empty() {
        if !name.is_empty() {
            name.push(b'/');
        }
        name.extend_from_slice(path);
    }
    if name.is_empty() {
        name.push(b'.');
    }
    name
}

/// Whether readers would refuse the path of an entry.
pub(super) fn is_too_deep(task: &PackTask, seen: &ScannedEntry) -> bool {
    task.prefix.len() + seen.path.len() + 2 > WHOLE_PATH_LEN_MAX
}

/// Runs until both queues are closed. Segments go first: they free memory.
pub(super) fn run(
    shared: &PackContext<'_>,
    task: &PackTask,
    work: &Receiver<WorkPiece>,
    seal: &Receiver<SealJob>,
    done: Sender<DonePiece>,
) {
    let mut worker = match FrameWriter::new(shared.settings.zstd_level) {
        Ok(writer) => PackWorker { shared, task, writer, tar: Vec::new() },
        // The error ends the last stage, and with it the packing.
        Err(e) => {
            let failed = DonePiece { seq: 0, tar_bound: 0, result: Err(PackError::Compress(e)), read: Vec::new() };
            let _ = done.send(failed);
            return;
        }
    };
    // The last stage ends when all workers have dropped this sender, while segments may still wait to be sealed.
    let mut done = Some(done);
    let mut more_work = true;
    let mut more_seal = true;
    let never_work = crossbeam_channel::never();
    let never_seal = crossbeam_channel::never();
    while more_work || more_seal {
        select_biased! {
            recv(if more_seal { seal } else { &never_seal }) -> job => match job {
                Ok(job) => shared.idle.note_write(SealJob::run(job)),
                Err(_) => more_seal = false,
            },
            recv(if more_work { work } else { &never_work }) -> piece => match piece {
                Ok(piece) => {
                    let seq = piece.seq;
                    let tar_bound = piece.tar_bound;
                    let mut read = Vec::new();
                    let begun = Instant::now();
                    let result = worker.piece(piece, &mut read);
                    shared.idle.note_work(begun.elapsed());
                    let is_sent = match &done {
                        Some(sender) => sender.send(DonePiece { seq, tar_bound, result, read }).is_ok(),
                        None => false,
                    };
                    if !is_sent {
                        more_work = false;
                        done = None;
                    }
                }
                Err(_) => {
                    more_work = false;
                    done = None;
                }
            },
        }
    }
}

pub(super) struct PackWorker<'a> {
    pub(super) shared: &'a PackContext<'a>,
    pub(super) task: &'a PackTask,
    pub(super) writer: FrameWriter,
    pub(super) tar: Vec<u8>,
}

impl PackWorker<'_> {
    fn piece(&mut self, piece: WorkPiece, read: &mut Vec<u8>) -> Result<Vec<PackUnit>, PackError> {
        let level = self.shared.idle.level(self.shared.settings.zstd_level);
        self.writer.set_level(level).map_err(PackError::Compress)?;
        match piece.body {
            PieceBody::Batch(changes) => Ok(vec![self.batch(changes)?]),
            PieceBody::Large { large, mode, at, head, buf, parts, pad, end } => {
                let (stretches, hashes) = self.stretches(&buf, parts, at, mode, large.tracking);
                let shares = stretches.iter().any(|s| matches!(s, HashedPart::Known(Extent::Data { .. })));
                let mut units = match mode {
                    StoreMode::Whole => vec![self.whole(&large, &head, &buf, stretches, pad, end.is_none())?],
                    StoreMode::Extents | StoreMode::Patches | StoreMode::Stream => {
                        self.extents(piece.seq, &buf, stretches, mode)?
                    }
                };
                if !hashes.is_empty()
                    && let Some(last) = units.last_mut()
                {
                    last.news.push(UnitEvent::Hashes { hashes, shares });
                }
                *read = buf;
                if let Some(end) = end {
                    units.push(PackUnit { news: vec![UnitEvent::LargeEnd(large, end)], ..PackUnit::default() });
                }
                Ok(units)
            }
            PieceBody::Lines(lines) => Ok(vec![self.moved_lines(lines)?]),
            PieceBody::Extents(moved) => self.moved_extents(piece.seq, moved),
            PieceBody::Failed { path, error, fallback } => {
                Ok(vec![PackUnit { news: vec![UnitEvent::Failed { path, error, fallback }], ..PackUnit::default() }])
            }
        }
    }

    pub(super) fn fingerprint(&self, data: &[u8]) -> [u8; 32] {
        *blake3::keyed_hash(&self.shared.fingerprint_key, data).as_bytes()
    }

    fn batch(&mut self, changes: Vec<EntryChange>) -> Result<PackUnit, PackError> {
        let news = Vec::with_capacity(changes.len());
        let mut unit = PackUnit { news, raw: self.shared.raws.take(), ..PackUnit::default() };
        let mut tar = std::mem::take(&mut self.tar);
        tar.clear();
        let mut members = Vec::new();
        for change in changes {
            let start = tar.len();
            let news = match change {
                EntryChange::Gone(path) => UnitEvent::Gone(path),
                EntryChange::Fetched(fetched) => {
                    if fetched.entry.unsteady {
                        unit.news.push(UnitEvent::Unsteady(fetched.entry.path.clone()));
                    }
                    self.fetched(&mut tar, *fetched)
                }
                EntryChange::Keep(entry) => UnitEvent::Kept(entry),
                // The first stage reads disks, and puts none into a batch.
                EntryChange::Disk(_) => return Err(PackError::Threads),
                EntryChange::Made(GeneratedEntry { path, meta, .. }) => {
                    pax::append_header(&mut tar, &member_name(&self.task.prefix, &path), &meta, b"", &[], 0, None);
                    UnitEvent::Entry(Entry {
                        path,
                        meta,
                        xattrs: Xattrs::new(),
                        link: Vec::new(),
                        extents: Extents::default(),
                        unsteady: false,
                        form: ContentProfile::default(),
                    })
                }
                EntryChange::Put(seen) if seen.formless.is_some() => {
                    let Some(entry) = self.with_form(&seen).or_else(|| seen.line.as_deref().cloned()) else { continue };
                    UnitEvent::Kept(entry)
                }
                EntryChange::Put(seen) | EntryChange::Link { seen, .. } if is_too_deep(self.task, &seen) => {
                    failed(&seen, io::Error::other(t!("its path is longer than {WHOLE_PATH_LEN_MAX} bytes")))
                }
                EntryChange::Link { seen, holder } => self.link(&mut tar, &seen, holder),
                EntryChange::Put(seen) if seen.meta.kind == EntryKind::File => {
                    self.small(&mut tar, &seen, &mut unit.news)
                }
                EntryChange::Put(seen) => self.other(&mut tar, &seen),
            };
            members.push((unit.news.len(), start..tar.len()));
            unit.news.push(news);
        }
        self.finish_members(&mut unit, &mut tar, members);
        unit.set_members(&mut self.writer, &tar)?;
        self.tar = tar;
        Ok(unit)
    }

    fn entry(&self, seen: &ScannedEntry, meta: Meta, xattrs: Xattrs) -> Entry {
        Entry {
            path: seen.path.clone(),
            meta,
            xattrs,
            link: Vec::new(),
            extents: Extents::default(),
            unsteady: false,
            form: Default::default(),
        }
    }

    /// The stored entry of an unchanged file, with its profile. `None` if the file is unreadable, or has changed since
    /// the scan. That is no failure, because the backup has its content. The next backup tries again.
    fn with_form(&self, seen: &ScannedEntry) -> Option<Entry> {
        let stored = seen.formless.as_ref()?;
        self.shared.progress.current.tell(&seen.path);
        let file = seen.open().ok()?;
        let mut head = vec![0; seen.len_to_read() as usize];
        let len = read_small(&file, seen, &mut head).ok()?;
        // Content that was encrypted just now must not be taken for the stored one.
        if !attrs::meta_of(&file).ok()?.has_size_and_times_of(&seen.meta) {
            return None;
        }
        stored.with_form(judged_name(&self.task.prefix, &seen.path), &head[..len])
    }

    fn link(&self, tar: &mut Vec<u8>, seen: &ScannedEntry, holder: Vec<u8>) -> UnitEvent {
        let prefix = &self.task.prefix;
        let meta = Meta { kind: EntryKind::HardLink, ..seen.meta };
        let name = member_name(prefix, &seen.path);
        let target = member_name(prefix, &holder);
        pax::append_header(tar, &name, &meta, &target, &[], 0, None);
        let mut entry = self.entry(seen, meta, Vec::new());
        entry.link = holder;
        // Its bytes count with the first name.
        let FallbackEntry { lost, line } = seen.fallback();
        UnitEvent::Link(entry, FallbackEntry { lost: lost.map(|_| 0), line })
    }

    /// Directories, symbolic links, fifos and devices.
    fn other(&self, tar: &mut Vec<u8>, seen: &ScannedEntry) -> UnitEvent {
        let read = || -> io::Result<(Xattrs, Vec<u8>)> {
            let link = if seen.meta.kind == EntryKind::Symlink { seen.read_link()? } else { Vec::new() };
            if seen.meta.kind == EntryKind::Symlink && !(1..=PATH_LEN_MAX).contains(&link.len()) {
                return Err(io::Error::other(t!("the link's target is empty, or longer than {PATH_LEN_MAX} bytes")));
            }
            Ok((self.shared.untold.take(&seen.path, seen.xattrs()?), link))
        };
        if let Some(dir) = seen.open_dir() {
            self.shared.flagged.look(seen, dir);
        }
        match read() {
            Ok((xattrs, link)) => {
                let name = member_name(&self.task.prefix, &seen.path);
                pax::append_header(tar, &name, &seen.meta, &link, &xattrs, 0, None);
                let mut entry = self.entry(seen, seen.meta, xattrs);
                entry.link = link;
                UnitEvent::Entry(entry)
            }
            Err(error) => failed(seen, error),
        }
    }

    fn small(&self, tar: &mut Vec<u8>, seen: &ScannedEntry, news: &mut Vec<UnitEvent>) -> UnitEvent {
        let start = tar.len();
        self.shared.progress.current.tell(&seen.path);
        for left in (0..SMALL_RETRIES).rev() {
            tar.truncate(start);
            match self.small_once(tar, seen, left) {
                Ok((entry, true)) => return UnitEvent::Entry(entry),
                Ok((entry, false)) if left == 0 => {
                    news.push(UnitEvent::Unsteady(entry.path.clone()));
                    return UnitEvent::Entry(entry);
                }
                Ok(_) => {}
                Err(error) => {
                    tar.truncate(start);
                    return failed(seen, error);
                }
            }
        }
        failed(seen, io::Error::other(t!("it kept changing")))
    }

    /// Reads a small file into the tar. The flag tells whether the content is consistent. `left` is how often the file
    /// can be read again.
    fn small_once(&self, tar: &mut Vec<u8>, seen: &ScannedEntry, left: u32) -> io::Result<(Entry, bool)> {
        let start = tar.len();
        let file = seen.open()?;
        let (meta, may_hide_writes) = self.shared.fresh.meta_of_seen(&file, seen)?;
        if !seen.is_still(&meta) {
            return Err(io::Error::other(t!("it was replaced by another file during the scan")));
        }
        if meta.size > GROWN_MAX {
            return Err(io::Error::other(t!("it grew during the scan; the next backup will include it")));
        }
        let xattrs = self.shared.untold.take(&seen.path, attrs::told_xattrs(&file));
        self.shared.flagged.look(seen, &file);
        let is_retry = left + 1 < SMALL_RETRIES;
        let image = self.task.image(seen, (&file, &meta), is_retry, self.shared);
        let is_doubtful = image.doubtful;
        let (copy, mut meta) = match image.copy {
            Some((copy, copy_meta)) if copy_meta.size <= GROWN_MAX => (Some(copy), copy_meta),
            _ => (None, meta),
        };

        // `before` keeps the size that the file system reported.
        let before = meta;
        let input = copy.as_ref().unwrap_or(&file);
        let generated = if before.size == 0 { content_without_a_size(input)? } else { Vec::new() };
        meta.size = before.size.max(generated.len() as u64);
        pax::append_header(tar, &member_name(&self.task.prefix, &seen.path), &meta, b"", &xattrs, meta.size, None);
        let body = tar.len();
        let size = meta.size as usize;
        tar.extend_from_slice(&generated);
        tar.resize(body + size, 0);
        let got = if before.size == 0 { size } else { read_small(input, seen, &mut tar[body..])? };
        self.shared.progress.read.fetch_add(meta.size, Ordering::Relaxed);

        let after = attrs::meta_of(&file)?;
        let is_live = copy.is_none();
        let is_complete = got == size && !is_doubtful;
        let has_changed = is_live && !after.has_size_and_times_of(&before);
        let has_grown = is_live && before.size > 0 && after.size > before.size;
        // A file that was only appended to is consistent: a second read gives the same bytes. Only the last try checks
        // that.
        let was_only_appended = left == 0 && is_complete && has_grown && holds(&file, &tar[body..]).unwrap_or(false);
        let is_steady = is_complete && (!has_changed || was_only_appended);
        let mut entry = self.entry(seen, meta, xattrs);
        entry.unsteady = !is_steady;
        if (may_hide_writes && is_live) || was_only_appended {
            // The inode 0 makes the next backup read it again.
            entry.meta.ino = 0;
        }
        self.place(tar, start, body, &mut entry, seen.had_base);
        Ok((entry, is_steady))
    }

    /// Ends the member that begins at `start` and has its content from `body` on. If that content is stored already,
    /// the member is removed from the tar again.
    fn place(&self, tar: &mut Vec<u8>, start: usize, body: usize, entry: &mut Entry, had_base: bool) {
        let meta = entry.meta;
        let size = tar.len() - body;
        let name = judged_name(&self.task.prefix, &entry.path);
        let settings = self.shared.settings;
        entry.form = settings.form(name, || ContentProfile::of(name, &tar[body..], had_base || settings.verifies_all));
        if size > 0 {
            let fingerprint = self.fingerprint(&tar[body..]);
            let known = self.shared.known(&fingerprint, size);
            match known {
                Some(extent) => {
                    tar.truncate(start);
                    entry.extents.in_memory().push(extent);
                }
                None => {
                    let offset = body as u64;
                    let len = meta.size;
                    entry.extents.in_memory().push(Extent::Data { sector: HERE, offset, len, fingerprint });
                    tar.resize(tar.len() + pax::padding(meta.size), 0);
                }
            }
        }
    }

    fn fetched(&self, tar: &mut Vec<u8>, FetchedEntry { mut entry, body, fallback }: FetchedEntry) -> UnitEvent {
        let content = match body {
            FetchedBody::Short(content) => content,
            FetchedBody::Failed(error) => return UnitEvent::Failed { path: entry.path, error, fallback },
            FetchedBody::Long(_) => {
                return UnitEvent::Failed { path: entry.path, error: io::ErrorKind::FileTooLarge.into(), fallback };
            }
        };
        let start = tar.len();
        let len = content.len() as u64;
        entry.meta.size = len;
        pax::append_header(
            tar,
            &member_name(&self.task.prefix, &entry.path),
            &entry.meta,
            &entry.link,
            &entry.xattrs,
            len,
            None,
        );
        let body = tar.len();
        tar.extend_from_slice(&content);
        self.shared.progress.read.fetch_add(len, Ordering::Relaxed);
        self.place(tar, start, body, &mut entry, fallback.lost.is_none());
        UnitEvent::Entry(entry)
    }
}

fn failed(seen: &ScannedEntry, error: io::Error) -> UnitEvent {
    UnitEvent::Failed { path: seen.path.clone(), error, fallback: seen.fallback() }
}

/// Reads a whole file, and leaves the page cache as it was.
fn read_small(file: &File, seen: &ScannedEntry, space: &mut [u8]) -> io::Result<usize> {
    let mut behind = DropBehind::after_prefetch(seen.prefetched);
    let got = behind.read(file, 0, space.len(), || fsx::read_full_at(file, space, 0));
    behind.finish(file);
    got
}

/// Whether a file begins with this content.
fn holds(file: &File, content: &[u8]) -> io::Result<bool> {
    let mut buf = vec![0; content.len()];
    Ok(fsx::read_full_at(file, &mut buf, 0)? == content.len() && buf == content)
}

/// Reads a file that reports a size of 0. Some file systems in user space generate content while it is read.
fn content_without_a_size(file: &File) -> io::Result<Vec<u8>> {
    let mut first = [0u8; 1];
    if fsx::read_full_at(file, &mut first, 0)? == 0 {
        return Ok(Vec::new());
    }
    let mut content = vec![0; GROWN_MAX as usize + 1];
    let len = fsx::read_full_at(file, &mut content, 0)?;
    if len == content.len() {
        return Err(io::Error::other(t!("its file system reports no size for it, and it is longer than 4 MiB")));
    }
    content.truncate(len);
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_reports_no_size_is_read_up_to_a_limit() {
        let version = File::open("/proc/version").unwrap();
        assert_eq!(version.metadata().unwrap().len(), 0);
        assert_eq!(content_without_a_size(&version).unwrap(), std::fs::read("/proc/version").unwrap());
        assert!(content_without_a_size(&File::open("/dev/zero").unwrap()).is_err(), "it never ends");
        assert!(content_without_a_size(&File::open("/dev/null").unwrap()).unwrap().is_empty());
    }
}
