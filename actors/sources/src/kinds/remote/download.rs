//! Reads one file for the packer. A large one is also written to the spool, so that a later backup can resume it.
//!
//! That backup first fetches the rest into the spool, and only then gives the packer anything. So no uptime is spent on
//! packing the same beginning again.

use std::io::{self, Cursor, Read};
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_sectors::ids::Digest;
use zoneward_sectors::ransomware::content_profile::{ContentKind, ContentProfile};
use zoneward_sectors::scan::diff::ChangedDuringRead;
use zoneward_sectors::scan::walk::ScannedEntry;
use zoneward_targets::remote::{ItemKind, ReadBookmark, RemoteFault, RemoteVersion};

use super::connections::{RemoteAnswer, RemoteConnections, RemotePiece};
use super::containers::{file_id, has_container_size, is_named_container};
use super::ledger::RemoteLedger;
use super::spool::{BLOCK_LEN, RemoteSpool, SpooledFile};

/// A shorter file is restarted after an interruption. Bytes.
pub(super) const SPOOLED_LEN_MIN: u64 = 2 << 20;

pub(super) struct RemoteDownloads {
    pub line: RemoteConnections,
    pub spool: Arc<RemoteSpool>,
    pub ledger: Mutex<RemoteLedger>,
    pub tally: Mutex<DownloadTally>,
}

#[derive(Default)]
pub(super) struct DownloadTally {
    pub fetched_len: u64,
    /// The spool files that were packed to their end.
    pub packed: Vec<Digest>,
    pub passed: SkippedSessionFiles,
    /// The paths of resumed files that may be containers, so that a use between two backups would not have shown.
    pub maybe_mixed: Vec<Vec<u8>>,
}

/// Session files that were locked. They count as skipped.
#[derive(Default)]
pub(super) struct SkippedSessionFiles {
    pub first: Option<Vec<u8>>,
    pub changed: u64,
    pub new: u64,
    pub new_len: u64,
}

pub(super) fn io_error(fault: RemoteFault) -> io::Error {
    io::Error::new(if fault == RemoteFault::Gone { io::ErrorKind::NotFound } else { io::ErrorKind::Other }, fault)
}

pub(super) struct RemoteDownload {
    all: Arc<RemoteDownloads>,
    path: Vec<u8>,
    remote_path: Vec<u8>,
    size: u64,
    answer: RemoteAnswer<RemotePiece>,
    /// `None` for a short file.
    partial: Option<SpooledFile>,
    /// It resumes from an earlier backup.
    is_resumed: bool,
    has_bytes: bool,
    /// The server gives a time of change that no program can set back.
    has_change_time: bool,
    /// The next block that the packer gets from the spool.
    replay: Option<u64>,
    /// Set after the last byte: whether the file was unchanged.
    end: Option<bool>,
    piece: Cursor<Vec<u8>>,
}

impl RemoteDownload {
    pub fn begin(all: &Arc<RemoteDownloads>, seen: &ScannedEntry, remote_path: &[u8], kind: ItemKind) -> Self {
        let size = seen.meta.size;
        let mut partial = None;
        let mut bookmark = ReadBookmark::default();
        if size >= SPOOLED_LEN_MIN {
            let id = file_id(&seen.path);
            let was_cut = all.ledger.lock().unfinished.contains_key(&id);
            let kept = partial.insert(SpooledFile::open(&all.spool, id, was_cut));
            bookmark = kept.rewind(kept.blocks());
        }
        Self {
            all: all.clone(),
            path: seen.path.clone(),
            remote_path: remote_path.to_vec(),
            size,
            is_resumed: bookmark.offset > 0,
            answer: all.line.read(remote_path.to_vec(), kind, size, bookmark),
            partial,
            has_bytes: false,
            has_change_time: false,
            replay: None,
            end: None,
            piece: Cursor::default(),
        }
    }

    /// Requests the rest after this many blocks of the spool. Returns the offset of that.
    fn rewind(&mut self, blocks: u64) -> u64 {
        let bookmark = self.partial.as_mut().map(|partial| partial.rewind(blocks)).unwrap_or_default();
        let offset = bookmark.offset;
        self.answer = self.all.line.read(self.remote_path.clone(), ItemKind::File, self.size, bookmark);
        self.is_resumed = offset > 0;
        self.replay = None;
        self.end = None;
        offset
    }

    /// Fetches the rest of a resumed file into the spool, as far as there is space. A changed file is begun anew.
    pub fn catch_up(&mut self) -> Result<(), RemoteFault> {
        if !self.is_resumed {
            return Ok(());
        }
        while self.end.is_none() && self.partial.as_ref().is_some_and(|partial| !partial.is_closed()) {
            match self.receive() {
                Ok(Some(bytes)) => self.all.line.give_back(bytes),
                Ok(None) => {}
                Err(RemoteFault::Changed) => {
                    self.rewind(0);
                    return Ok(());
                }
                Err(fault) => return Err(fault),
            }
        }
        self.replay = Some(0);
        Ok(())
    }

    /// A container keeps its size and its time. Only a separate change time would reveal another version.
    fn is_trusted(&self, version: &RemoteVersion) -> bool {
        version.changed != version.modified || !is_named_container(&self.path)
    }

    /// Whether the file may be a container under another name. Refusing to resume those would keep out every encrypted
    /// archive.
    fn may_be_mixed(&self, partial: &SpooledFile) -> bool {
        if self.has_change_time || !has_container_size(self.size) {
            return false;
        }
        let Some(head) = partial.block(0) else { return false };
        ContentProfile::of_beginning(&self.path, &head, self.size).kind == ContentKind::Garbled
    }

    /// The next bytes from the connection. `None` at the end.
    fn receive(&mut self) -> Result<Option<Vec<u8>>, RemoteFault> {
        match self.all.line.wait(&self.answer) {
            Ok(RemotePiece::Bytes(bytes, version)) => {
                self.has_bytes = true;
                self.all.tally.lock().fetched_len += bytes.len() as u64;
                if let Some(version) = &version {
                    self.has_change_time = version.changed != version.modified;
                }
                let version = version.filter(|version| self.is_trusted(version));
                if let Some(partial) = &mut self.partial {
                    partial.push(&bytes, version);
                }
                Ok(Some(bytes))
            }
            Ok(RemotePiece::End { is_steady }) => {
                self.end = Some(is_steady);
                Ok(None)
            }
            Err(fault) => {
                self.note_failure(&fault);
                Err(fault)
            }
        }
    }

    fn note_failure(&mut self, fault: &RemoteFault) {
        let Some(partial) = &mut self.partial else { return };
        let is_lost = matches!(fault, RemoteFault::Changed | RemoteFault::Gone);
        if is_lost {
            partial.discard();
        } else {
            partial.flush();
        }
        let has_gained = self.is_resumed && !is_lost && !partial.is_closed();
        if std::mem::take(&mut self.has_bytes) && !has_gained && !self.all.line.is_stopped() {
            self.all.ledger.lock().note_try(&self.path, self.size);
        }
    }

    /// The next bytes from the spool. `None` if they must come from the connection.
    fn replayed(&mut self) -> Result<Option<Vec<u8>>, RemoteFault> {
        let Some(block) = self.replay else { return Ok(None) };
        let Some(partial) = &self.partial else { return Ok(None) };
        if block == partial.blocks() {
            self.replay = None;
            return Ok(Some(partial.rest().to_vec()));
        }
        if let Some(bytes) = partial.block(block) {
            self.replay = Some(block + 1);
            return Ok(Some(bytes));
        }
        if self.rewind(block) == block * BLOCK_LEN as u64 {
            return Ok(None);
        }
        Err(RemoteFault::Other(t!("the part already downloaded was corrupted on the disk of the state directory")))
    }

    pub fn next_piece(&mut self) -> Result<RemotePiece, RemoteFault> {
        if let Some(bytes) = self.replayed()? {
            return Ok(RemotePiece::Bytes(bytes, None));
        }
        if self.end.is_none()
            && let Some(bytes) = self.receive()?
        {
            return Ok(RemotePiece::Bytes(bytes, None));
        }
        let is_steady = self.end == Some(true);
        self.all.ledger.lock().note_read(&self.path);
        if let Some(mut partial) = self.partial.take() {
            if self.is_resumed && is_steady {
                if self.may_be_mixed(&partial) {
                    self.all.tally.lock().maybe_mixed.push(self.path.clone());
                }
                // The work of several attempts stays until the backup has stored it.
                self.all.tally.lock().packed.push(file_id(&self.path));
            } else {
                partial.discard();
            }
        }
        Ok(RemotePiece::End { is_steady })
    }

    /// A reader of the file, whose first bytes were taken already.
    pub fn with_beginning(self, beginning: Vec<u8>) -> Self {
        Self { piece: Cursor::new(beginning), ..self }
    }
}

impl Read for RemoteDownload {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let len = self.piece.read(buf)?;
            if len > 0 || buf.is_empty() {
                return Ok(len);
            }
            match self.next_piece().map_err(io_error)? {
                RemotePiece::Bytes(piece, _) => {
                    self.all.line.give_back(std::mem::replace(&mut self.piece, Cursor::new(piece)).into_inner())
                }
                RemotePiece::End { is_steady: true } => return Ok(0),
                RemotePiece::End { is_steady: false } => return Err(io::Error::other(ChangedDuringRead)),
            }
        }
    }
}
