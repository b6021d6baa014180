//! Reads the state from a file that another process uses, or that is on a disk that cannot be written.
//!
//! The file is read in place, since that of an old zone has hundreds of MiB. If a commit comes between, the file is
//! copied to memory instead: that is quick enough to fit between two commits.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use redb::backends::InMemoryBackend;
use redb::{BackendError, StorageBackend};
use zoneward_base::fsx;
use zoneward_model::records::State;

use super::{Store, StoreError};

/// Bytes at the beginning of the file. Every commit changes them.
const HEADER_LEN: usize = 320;
/// How often the file may be copied again, because a commit changed it meanwhile.
const TRIES: usize = 50;
const PIECE_LEN: usize = 128 << 10;
const PAGE_LEN: u64 = 4096;

type StoreFileHeader = [u8; HEADER_LEN];

fn header_of(file: &File) -> io::Result<StoreFileHeader> {
    let mut header = [0; HEADER_LEN];
    fsx::read_exact_at(file, &mut header, 0)?;
    Ok(header)
}

/// One commit of the file, copy-on-write: redb writes even when it only opens and closes. Reads fail after the next
/// commit.
#[derive(Debug)]
struct Overlay {
    file: File,
    header: StoreFileHeader,
    written: Mutex<Written>,
}

#[derive(Debug)]
struct Written {
    /// Keyed by offset.
    pages: BTreeMap<u64, Vec<u8>>,
    len: u64,
    /// The file shows through up to here, and zeros follow.
    file_len: u64,
}

impl Overlay {
    fn new(path: &Path) -> io::Result<Self> {
        let file = fsx::open_read(path)?;
        let header = header_of(&file)?;
        let len = file.metadata()?.len();
        Ok(Self { file, header, written: Mutex::new(Written { pages: BTreeMap::new(), len, file_len: len }) })
    }

    fn read_through(&self, written: &Written, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let in_file = written.file_len.saturating_sub(offset).min(out.len() as u64);
        let (stored, beyond) = out.split_at_mut(in_file as usize);
        fsx::read_exact_at(&self.file, stored, offset)?;
        beyond.fill(0);
        // redb must never see a page of a later commit.
        if header_of(&self.file)? != self.header {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        for (start, page) in written.pages.range(offset - offset % PAGE_LEN..offset + out.len() as u64) {
            copy_overlap(page, *start, out, offset);
        }
        Ok(())
    }
}

/// Copies the bytes that two buffers have in common. Each has its offset in the file.
fn copy_overlap(from: &[u8], from_offset: u64, to: &mut [u8], to_offset: u64) {
    let from = from.iter().skip(to_offset.saturating_sub(from_offset) as usize);
    let to = to.iter_mut().skip(from_offset.saturating_sub(to_offset) as usize);
    for (to, from) in to.zip(from) {
        *to = *from;
    }
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.written.lock().len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let written = self.written.lock();
        if offset.saturating_add(out.len() as u64) > written.len {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        Ok(self.read_through(&written, offset, out)?)
    }

    /// redb's lengths are whole pages.
    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut written = self.written.lock();
        written.pages.retain(|start, _| *start < len);
        written.file_len = written.file_len.min(len);
        written.len = len;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut written = self.written.lock();
        for start in (offset - offset % PAGE_LEN..offset + data.len() as u64).step_by(PAGE_LEN as usize) {
            let mut page = vec![0; PAGE_LEN as usize];
            self.read_through(&written, start, &mut page)?;
            copy_overlap(data, offset, &mut page, start);
            written.pages.insert(start, page);
        }
        Ok(())
    }
}

/// Copies the file as the last commit left it. A commit does not change the pages of the one before, so the copy is
/// intact if no further commit came meanwhile.
fn copy(path: &Path) -> io::Result<Option<InMemoryBackend>> {
    let file = fsx::open_read(path)?;
    let memory = InMemoryBackend::new();
    let mut piece = vec![0; PIECE_LEN];
    'tries: for _ in 0..TRIES {
        let before = header_of(&file)?;
        let len = file.metadata()?.len();
        memory.set_len(len)?;
        for offset in (0..len).step_by(PIECE_LEN) {
            piece.resize((len - offset).min(PIECE_LEN as u64) as usize, 0);
            match fsx::read_exact_at(&file, &mut piece, offset) {
                // redb shortens the file after a commit.
                Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => continue 'tries,
                read => read?,
            }
            memory.write(offset, &piece)?;
        }
        let after = header_of(&file)?;
        let mut copied = [0; HEADER_LEN];
        memory.read(0, &mut copied)?;
        if before == after && before == copied {
            return Ok(Some(memory));
        }
    }
    Ok(None)
}

impl Store {
    /// The state of the last commit. This neither locks nor writes anything.
    pub fn read_only(path: &Path) -> Result<State, StoreError> {
        let fail = |source| StoreError::Open { path: path.to_owned(), source };
        let store = match Self::open_on(Overlay::new(path).map_err(fail)?) {
            Ok(store) => store,
            // A commit that is under way can look like damage. Real damage shows in the copy too.
            Err(_) => Self::open_on(copy(path).map_err(fail)?.ok_or(StoreError::Busy)?)?,
        };
        Ok(Arc::unwrap_or_clone(store.state))
    }
}

#[cfg(test)]
mod tests {
    use zoneward_base::ids::{Digest, NodeId, ZoneId};

    use super::*;
    use zoneward_model::commands::Command;

    #[test]
    fn an_overlay_keeps_its_writes_from_the_file_and_ends_with_the_next_commit() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("zone.redb");
        std::fs::write(&path, [1; 8192]).unwrap();
        let overlay = Overlay::new(&path).unwrap();
        let read = |offset: u64| {
            let mut bytes = [9; 4];
            overlay.read(offset, &mut bytes).map(|()| bytes).map_err(|e| match e {
                BackendError::Io(e) => e.kind(),
                other => panic!("{other}"),
            })
        };
        overlay.write(4095, &[2, 3]).unwrap();
        assert_eq!(read(4094), Ok([1, 2, 3, 1]));
        overlay.set_len(4096).unwrap();
        assert_eq!(read(4094), Err(io::ErrorKind::UnexpectedEof));
        overlay.set_len(16384).unwrap();
        assert_eq!(read(4094), Ok([1, 2, 0, 0]));
        assert_eq!(std::fs::read(&path).unwrap(), [1; 8192]);
        std::fs::write(&path, [4; 8192]).unwrap();
        assert_eq!(read(4094), Err(io::ErrorKind::ResourceBusy));
    }

    #[test]
    fn a_file_that_shrinks_is_copied_again() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(PAGE_LEN).unwrap();
        let path = file.path().to_owned();
        let reader = std::thread::spawn(move || {
            for _ in 0..100 {
                copy(&path).unwrap();
            }
        });
        while !reader.is_finished() {
            file.as_file().set_len(2 * PAGE_LEN).unwrap();
            file.as_file().set_len(PAGE_LEN).unwrap();
        }
        reader.join().unwrap();
    }

    #[test]
    fn a_glance_shows_the_last_commit_while_another_writes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("zone.redb");
        assert!(matches!(Store::read_only(&path), Err(StoreError::Open { .. })));
        let mut store = Store::create(&path).unwrap();
        let node = NodeId([1; 16]);
        let create = Command::CreateZone {
            zone: ZoneId([1; 16]),
            name: "home".into(),
            owner_fingerprint: Digest([0; 32]),
            owner_public: String::new(),
            owner_sign_public: String::new(),
            sector_min_log2: 20,
            sector_max_log2: 36,
            zstd_level: 3,
            secret_epoch: 1,
        };
        store.propose(1, node, create).unwrap();
        for n in 0..20 {
            let command = Command::MapName { name: "media".into(), node: None, path: Some(format!("/place/{n}")) };
            store.propose(2 + n, node, command).unwrap();
            let seen = Store::read_only(&path).unwrap();
            assert_eq!(serde_json::to_value(&seen).unwrap(), serde_json::to_value(store.state()).unwrap());
        }
        let writer = std::thread::spawn(move || {
            for n in 22..42 {
                let command = Command::MapName { name: "media".into(), node: None, path: Some(format!("/{n}")) };
                store.propose(n, node, command).unwrap();
            }
            store
        });
        let mut last_ms = 21;
        while !writer.is_finished() {
            let seen_ms = Store::read_only(&path).unwrap().last_time_ms;
            assert!(seen_ms >= last_ms);
            last_ms = seen_ms;
        }
        drop(writer.join().unwrap());
        std::fs::write(&path, "no state").unwrap();
        assert!(Store::read_only(&path).is_err());
    }
}
