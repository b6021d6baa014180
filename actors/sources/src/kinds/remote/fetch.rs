//! Fetches the changed files ahead of the packer, and hands them over in order.

use std::collections::VecDeque;
use std::sync::Arc;

use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::limits::SMALL_FILE_MAX;
use zoneward_sectors::scan::diff::{EntryChange, FetchedBody, FetchedEntry};
use zoneward_sectors::scan::walk::ScannedEntry;
use zoneward_sectors::tree::entry::{Entry, EntryKind};
use zoneward_targets::remote::{ItemKind, RemoteFault};

use super::connections::{AHEAD_LEN, RemoteAnswer, RemotePiece};
use super::download::{RemoteDownload, RemoteDownloads, io_error};
use super::patterns::is_session_file;
use crate::ready::SourceChanges;

/// Each change weighs at least so many bytes.
const WEIGHT_MIN: u64 = 16 << 10;

pub(super) struct RemoteFetcher {
    changes: std::iter::Fuse<SourceChanges>,
    downloads: Arc<RemoteDownloads>,
    /// The next change, if it did not fit beside the others.
    waiting: Option<EntryChange>,
    ahead: VecDeque<(EntryChange, Option<Request>)>,
    weight: u64,
}

enum Request {
    Content(Box<RemoteDownload>),
    /// The first bytes of an unchanged file that lacks its form.
    Head(RemoteAnswer<Vec<u8>>),
}

/// A long file is fetched alone, so that no open one waits for it.
fn weight(change: &EntryChange) -> u64 {
    if let EntryChange::Put(seen) = change { seen.len_to_read().clamp(WEIGHT_MIN, AHEAD_LEN) } else { WEIGHT_MIN }
}

fn body(entry: &mut Entry, mut download: RemoteDownload) -> Result<FetchedBody, RemoteFault> {
    download.catch_up()?;
    let mut content = Vec::new();
    while (content.len() as u64) < SMALL_FILE_MAX {
        match download.next_piece()? {
            RemotePiece::Bytes(piece, _) if content.is_empty() => content = piece,
            RemotePiece::Bytes(piece, _) => content.extend(piece),
            RemotePiece::End { .. } if entry.meta.kind == EntryKind::Symlink => {
                if content.is_empty() || content.len() >= 4096 || content.contains(&0) {
                    break;
                }
                entry.link = content;
                return Ok(FetchedBody::Short(Vec::new()));
            }
            RemotePiece::End { is_steady } => {
                entry.unsteady = !is_steady;
                return Ok(FetchedBody::Short(content));
            }
        }
    }
    if entry.meta.kind == EntryKind::Symlink {
        return Err(RemoteFault::Other(t!("it is a symlink that is not valid on any file system")));
    }
    Ok(FetchedBody::Long(Box::new(download.with_beginning(content))))
}

impl RemoteFetcher {
    pub fn new(changes: SourceChanges, downloads: Arc<RemoteDownloads>) -> Self {
        Self { changes: changes.fuse(), downloads, waiting: None, ahead: VecDeque::new(), weight: 0 }
    }

    fn ask(&self, change: &EntryChange) -> Option<Request> {
        let EntryChange::Put(seen) = change else { return None };
        if seen.formless.is_some() {
            return Some(Request::Head(self.downloads.line.read_head(seen.remote_path()?.to_vec(), seen.meta)));
        }
        let kind = match seen.meta.kind {
            EntryKind::File => ItemKind::File,
            EntryKind::Symlink => ItemKind::Link,
            _ => return None,
        };
        Some(Request::Content(Box::new(RemoteDownload::begin(&self.downloads, seen, seen.remote_path()?, kind))))
    }

    /// Repeats the entry of an unchanged file with its form. If the file cannot be read, the backup still has its
    /// content, and the next one tries again.
    fn with_form(&self, seen: ScannedEntry, head: &RemoteAnswer<Vec<u8>>) -> Option<EntryChange> {
        if let Ok(head) = self.downloads.line.wait(head)
            && let Some(entry) = seen.formless.as_ref()?.with_form(&seen.path, &head)
        {
            return Some(EntryChange::Keep(entry));
        }
        seen.line.map(|line| EntryChange::Keep(Arc::unwrap_or_clone(line)))
    }

    /// Counts a file as skipped. It keeps its last version, which a full catalog must repeat.
    fn pass_over(&self, seen: ScannedEntry) -> Option<EntryChange> {
        let passed = &mut self.downloads.tally.lock().passed;
        if seen.had_base {
            passed.changed += 1;
        } else {
            passed.new += 1;
            passed.new_len += seen.meta.size;
        }
        passed.first.get_or_insert(seen.path);
        seen.line.map(|line| EntryChange::Keep(Arc::unwrap_or_clone(line)))
    }

    /// `None` if the catalog gets no line.
    fn fetched(&self, seen: ScannedEntry, download: Option<RemoteDownload>) -> Option<EntryChange> {
        let (xattrs, link, extents) = Default::default();
        let path = seen.path.clone();
        let mut entry =
            Entry { path, meta: seen.meta, xattrs, link, extents, unsteady: false, form: Default::default() };
        let body = match download.map_or(Ok(FetchedBody::Short(Vec::new())), |download| body(&mut entry, download)) {
            Ok(body) => body,
            // The listing fully describes an empty file, such as a browser's lock.
            Err(RemoteFault::Locked) if seen.meta.size == 0 => FetchedBody::Short(Vec::new()),
            Err(RemoteFault::Locked) if is_session_file(&seen.path) => return self.pass_over(seen),
            Err(fault) => FetchedBody::Failed(io_error(fault)),
        };
        Some(EntryChange::Fetched(FetchedEntry { entry, body, fallback: seen.fallback() }.into()))
    }

    fn ask_ahead(&mut self) -> Result<(), CatalogError> {
        while let Some(change) = self.waiting.take().map(Ok).or_else(|| self.changes.next()).transpose()? {
            if self.weight >= self.downloads.line.busy_len || self.weight + weight(&change) > AHEAD_LEN {
                self.waiting = Some(change);
                break;
            }
            self.weight += weight(&change);
            let request = self.ask(&change);
            self.ahead.push_back((change, request));
        }
        Ok(())
    }
}

impl Iterator for RemoteFetcher {
    type Item = Result<EntryChange, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Err(e) = self.ask_ahead() {
                return Some(Err(e));
            }
            let (change, request) = self.ahead.pop_front()?;
            self.weight -= weight(&change);
            let EntryChange::Put(seen) = change else { return Some(Ok(change)) };
            let fetched = match request {
                Some(Request::Head(head)) => self.with_form(seen, &head),
                Some(Request::Content(download)) => self.fetched(seen, Some(*download)),
                None => self.fetched(seen, None),
            };
            if let Some(fetched) = fetched {
                return Some(Ok(fetched));
            }
        }
    }
}
