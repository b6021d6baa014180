//! A large file may need more time than its computer is awake. So the received part is kept in the state directory, for
//! the next backup.
//!
//! A spool file has a header with the file's version, and then blocks. Each is encrypted, and bound to that header and
//! its position. Nothing is synced: a block that a crash has damaged does not open, and is fetched again.
//!
//! That part is in a sector too, but no catalog names it there, so a prune may delete it.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_sectors::crypto::{GcmKey, Secret32, TAG_LEN, fill_random, hkdf32};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::Digest;
use zoneward_sectors::system::free_space::{DiskSpace, full};
use zoneward_targets::remote::{OVERLAP_LEN, ReadBookmark, RemoteVersion};
use zoneward_zone::util::log::dropped;

pub(super) const BLOCK_LEN: usize = 1 << 20;
const NONCE_LEN: usize = 12;
const RECORD_LEN: usize = NONCE_LEN + BLOCK_LEN + TAG_LEN;
/// The version as JSON, padded with spaces.
const HEADER_LEN: usize = 256;
/// The first bytes of a file wait in memory, so that a photo touches the disk only if it is interrupted.
const HELD_LEN: usize = 8 << 20;
/// So many damaged blocks at the end are passed over. With more, the file is abandoned.
const DAMAGED_MAX: usize = 64;
/// Beyond this, writing for files that were never interrupted takes at most a quarter of a backup's time.
const WRITING_FREE: Duration = Duration::from_secs(10);

/// All spools together take at most half of the space that would be free without them, and leave the state directory's
/// reserve.
fn has_space(used_len: u64, disk: DiskSpace) -> bool {
    disk.free >= used_len.max(disk.reserve()).saturating_add(2 * RECORD_LEN as u64)
}

fn ids_in(folder: &Path) -> Vec<Digest> {
    fsx::list(folder).unwrap_or_default().iter().filter_map(|name| name.to_str()?.parse().ok()).collect()
}

pub(super) struct RemoteSpool {
    folder: PathBuf,
    secret: Secret32,
    begun: Instant,
    writing: Mutex<Duration>,
}

impl RemoteSpool {
    pub fn new(folder: PathBuf, secret: Secret32) -> Self {
        Self { folder, secret, begun: Instant::now(), writing: Mutex::default() }
    }

    pub fn ids(&self) -> Vec<Digest> {
        ids_in(&self.folder)
    }

    fn path(&self, id: Digest) -> PathBuf {
        self.folder.join(id.to_string())
    }

    pub fn remove(&self, id: Digest) {
        dropped("remove a spool file", fsx::remove_file(&self.path(id)));
    }

    /// The bytes in the spools of all sources.
    fn used_len(&self) -> u64 {
        let top = self.folder.parent().unwrap_or(&self.folder);
        let mut len = 0;
        for folder in fsx::list(top).unwrap_or_default().iter().map(|name| top.join(name)) {
            for id in ids_in(&folder) {
                len += fsx::size(&folder.join(id.to_string())).ok().flatten().unwrap_or(0);
            }
        }
        len
    }

    /// A memory card is slower than the connection.
    fn is_slow(&self) -> bool {
        *self.writing.lock() > WRITING_FREE.max(self.begun.elapsed() / 4)
    }
}

/// The beginning of one file: whole blocks on the disk, and the rest in memory.
pub(super) struct SpooledFile {
    spool: Arc<RemoteSpool>,
    id: Digest,
    key: GcmKey,
    version: Option<RemoteVersion>,
    file: Option<File>,
    blocks: u64,
    rest: Vec<u8>,
    /// It was interrupted before, so it is kept however slow the disk is.
    was_cut: bool,
    /// It takes no more.
    is_closed: bool,
}

fn offset_of(block: u64) -> u64 {
    HEADER_LEN as u64 + block * RECORD_LEN as u64
}

impl SpooledFile {
    /// Takes up what an earlier backup has left, if anything.
    pub fn open(spool: &Arc<RemoteSpool>, id: Digest, was_cut: bool) -> Self {
        let key = GcmKey::new(&hkdf32(&spool.secret.0, &id.0, &[]));
        let rest = Vec::new();
        let mut partial = Self {
            spool: spool.clone(),
            id,
            key,
            version: None,
            file: None,
            blocks: 0,
            rest,
            was_cut,
            is_closed: false,
        };
        if partial.load().is_err() {
            partial.discard();
        }
        partial
    }

    fn load(&mut self) -> io::Result<()> {
        let path = self.spool.path(self.id);
        let Some(len) = fsx::size(&path)? else { return Ok(()) };
        let file = fsx::open_rw(&path, 0o600)?;
        let mut header = [0; HEADER_LEN];
        fsx::read_exact_at(&file, &mut header, 0)?;
        self.version = serde_json::from_slice(&header)?;
        self.blocks = len.saturating_sub(HEADER_LEN as u64) / RECORD_LEN as u64;
        self.file = Some(file);
        self.was_cut = true;
        Ok(())
    }

    fn header(&self) -> String {
        format!("{:HEADER_LEN$}", serde_json::to_string(&self.version).unwrap_or_default())
    }

    fn bound_to(&self, block: u64) -> Vec<u8> {
        [self.header().as_bytes(), &block.to_le_bytes()].concat()
    }

    pub fn blocks(&self) -> u64 {
        self.blocks
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// `None` if it is damaged.
    pub fn block(&self, block: u64) -> Option<Vec<u8>> {
        let mut record = vec![0; RECORD_LEN];
        fsx::read_exact_at(self.file.as_ref()?, &mut record, offset_of(block)).ok()?;
        let (nonce, sealed) = record.split_first_chunk::<NONCE_LEN>()?;
        self.key.open(*nonce, &self.bound_to(block), sealed).ok()
    }

    /// The bytes after the last block.
    pub fn rest(&self) -> &[u8] {
        &self.rest
    }

    /// Keeps at most this many blocks, and returns where reading resumes.
    pub fn rewind(&mut self, blocks: u64) -> ReadBookmark {
        self.rest.clear();
        self.is_closed = false;
        for last in (0..blocks).rev().take(DAMAGED_MAX) {
            if let Some(block) = self.block(last)
                && self.file.as_ref().is_some_and(|file| file.set_len(offset_of(last + 1)).is_ok())
            {
                self.blocks = last + 1;
                let tail = block[BLOCK_LEN - OVERLAP_LEN..].to_vec().into();
                return ReadBookmark { version: self.version, offset: self.blocks * BLOCK_LEN as u64, tail };
            }
        }
        self.discard();
        ReadBookmark::default()
    }

    pub fn discard(&mut self) {
        if self.file.take().is_some() {
            self.spool.remove(self.id);
        }
        self.version = None;
        self.blocks = 0;
        self.rest.clear();
    }

    /// Adds the next bytes. Without a version, nothing could prove later that they are still valid.
    pub fn push(&mut self, bytes: &[u8], version: Option<RemoteVersion>) {
        self.is_closed |= version.is_none() || (!self.was_cut && self.spool.is_slow());
        if self.is_closed {
            return;
        }
        self.version = version;
        self.rest.extend_from_slice(bytes);
        if self.blocks > 0 || self.rest.len() >= HELD_LEN {
            self.flush();
        }
    }

    /// Writes the whole blocks that wait in memory. What finds no space stays there, and closes it.
    pub fn flush(&mut self) {
        if self.is_closed || self.rest.len() < BLOCK_LEN {
            return;
        }
        let begun = Instant::now();
        let before = self.blocks;
        let written = self.write_blocks();
        self.rest.drain(..(self.blocks - before) as usize * BLOCK_LEN);
        self.is_closed = written.is_err();
        dropped("save a partly downloaded file", written);
        *self.spool.writing.lock() += begun.elapsed();
    }

    fn write_blocks(&mut self) -> io::Result<()> {
        if self.file.is_none() {
            self.spool.remove(self.id);
            let file = fsx::create_new(&self.spool.path(self.id), 0o600)?;
            fsx::write_all_at(&file, self.header().as_bytes(), 0)?;
            self.file = Some(file);
        }
        let Some(file) = &self.file else { return Ok(()) };
        let mut used_len = self.spool.used_len();
        let mut record = Vec::with_capacity(RECORD_LEN);
        for block in self.rest.as_chunks::<BLOCK_LEN>().0 {
            if !has_space(used_len, DiskSpace::at(&self.spool.folder)) {
                return Err(full());
            }
            let mut nonce = [0; NONCE_LEN];
            fill_random(&mut nonce);
            record.clear();
            record.extend_from_slice(&nonce);
            record.extend_from_slice(block);
            let tag = self.key.seal(nonce, &self.bound_to(self.blocks), &mut record[NONCE_LEN..]);
            record.extend_from_slice(&tag);
            fsx::write_all_at(file, &record, offset_of(self.blocks))?;
            self.blocks += 1;
            used_len += RECORD_LEN as u64;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spools_take_half_of_the_free_space_and_never_the_reserve() {
        let has_space_in_gib = |used: u64, free: u64| has_space(used << 30, DiskSpace::new(100 << 30, free << 30));
        assert!(has_space_in_gib(10, 11) && !has_space_in_gib(10, 10));
        assert!(has_space_in_gib(0, 3) && !has_space_in_gib(0, 2));
    }

    #[test]
    fn whole_blocks_outlast_a_backup_unreadable_to_others_and_damaged_ones_are_not_taken() {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join("source");
        std::fs::create_dir(&folder).unwrap();
        let spool = Arc::new(RemoteSpool::new(folder, Secret32::random()));
        let id = Digest::default();
        let version = Some(RemoteVersion { size: 1 << 30, ..RemoteVersion::default() });
        let content = Vec::from_iter((0..3 * BLOCK_LEN + 5).map(|at| b'a' + (at / BLOCK_LEN) as u8));
        let mut first = SpooledFile::open(&spool, id, false);
        first.push(&content, version);
        assert!(spool.ids().is_empty());
        first.flush();
        let mut stored = std::fs::read(spool.path(id)).unwrap();
        assert!(!stored.windows(16).any(|window| window == [b'a'; 16]));

        *stored.last_mut().unwrap() ^= 1;
        std::fs::write(spool.path(id), &stored).unwrap();
        let mut second = SpooledFile::open(&spool, id, false);
        let bookmark = second.rewind(second.blocks());
        assert_eq!((bookmark.version, bookmark.offset), (version, 2 * BLOCK_LEN as u64));
        assert!(bookmark.tail.iter().eq(&[b'b'; OVERLAP_LEN]));
        assert!(second.block(0).unwrap() == content[..BLOCK_LEN]);

        // The header names another version.
        let at = stored.iter().position(|byte| *byte == b'1').unwrap();
        stored[at] = b'2';
        std::fs::write(spool.path(id), &stored).unwrap();
        let mut third = SpooledFile::open(&spool, id, false);
        assert_eq!(third.rewind(third.blocks()).offset, 0);
        assert!(spool.ids().is_empty());
    }
}
