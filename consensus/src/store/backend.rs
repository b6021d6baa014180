//! The store's file. All calls go through the fault layer.

use std::fs::File;
use std::io;
use std::path::Path;

use redb::{BackendError, StorageBackend};
use zoneward_base::fsx::{self, FileCall, LockedFile};

use super::StoreError;

#[derive(Debug)]
pub struct FileBackend(LockedFile);

impl FileBackend {
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let fail = |source| StoreError::Open { path: path.to_owned(), source };
        match fsx::size(path).map_err(fail)? {
            Some(_) => Self::locked(path, fsx::open_rw(path, 0o600).map_err(fail)?),
            None => Err(fail(io::ErrorKind::NotFound.into())),
        }
    }

    /// Creates a file that only this user can read.
    pub fn create(path: &Path) -> Result<Self, StoreError> {
        let fail = |source| StoreError::Open { path: path.to_owned(), source };
        let backend = Self::locked(path, fsx::create_new(path, 0o600).map_err(fail)?)?;
        // A command is durable only if the file's name is durable too.
        let dir = path.parent().filter(|d| !d.as_os_str().is_empty()).unwrap_or(Path::new("."));
        fsx::sync_dir(dir).map_err(fail)?;
        Ok(backend)
    }

    /// Locks the file, because two writing processes would corrupt it.
    fn locked(path: &Path, file: File) -> Result<Self, StoreError> {
        let file = LockedFile::take(file).map_err(|source| StoreError::Open { path: path.to_owned(), source })?;
        file.map(Self).ok_or(StoreError::Busy)
    }
}

impl StorageBackend for FileBackend {
    fn len(&self) -> Result<u64, BackendError> {
        fsx::gate(FileCall::Stat)?;
        Ok(self.0.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(fsx::read_exact_at(&self.0, out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        fsx::gate(FileCall::Resize)?;
        Ok(self.0.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        fsx::gate(FileCall::Sync)?;
        Ok(self.0.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(fsx::write_all_at(&self.0, data, offset)?)
    }
}
