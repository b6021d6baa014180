//! Loads and stores the JSON files of a state directory.
//!
//! Each needs a limit on its size, private permissions and an atomic replacement. [`HomeFile`] provides them by the
//! file's row in the table, and tells a missing file from a damaged one.

use std::io;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;
use zoneward_base::message::messages;
use zoneward_sectors::fsx;

use super::files::{HomeEntry, IfUnreadable};
use super::{StateDirError, io_at};

/// A file that holds one `T` as JSON. Its buffers are cleared, because some files hold secrets.
#[derive(Clone, Debug)]
pub struct HomeFile<T> {
    entry: &'static HomeEntry,
    path: PathBuf,
    is_indented: bool,
    content: PhantomData<fn() -> T>,
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error(transparent)]
    Read(StateDirError),
    /// The parser's message may quote the content.
    #[error(transparent)]
    Damaged(serde_json::Error),
}

impl From<LoadError> for io::Error {
    fn from(e: LoadError) -> Self {
        match e {
            LoadError::Read(e) => e.into(),
            LoadError::Damaged(e) => e.into(),
        }
    }
}

impl<T> HomeFile<T> {
    pub fn of(entry: &'static HomeEntry, home: &Path) -> Self {
        Self::at(entry, entry.path(home))
    }

    /// A file with the settings of `entry` at another path, such as one file in the entry's folder.
    pub fn at(entry: &'static HomeEntry, path: PathBuf) -> Self {
        Self { entry, path, is_indented: false, content: PhantomData }
    }

    /// Stores indented JSON, for a file that a person may have to read.
    pub fn indented(self) -> Self {
        Self { is_indented: true, ..self }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Deletes the file, if it exists.
    pub fn remove(&self) -> Result<(), StateDirError> {
        fsx::remove_file(&self.path).map_err(io_at("remove", &self.path))
    }
}

impl<T: DeserializeOwned> HomeFile<T> {
    /// `None` if the file does not exist.
    pub fn load(&self) -> Result<Option<T>, LoadError> {
        match fsx::read_limited(&self.path, self.entry.len_max).map(Zeroizing::new) {
            Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(LoadError::Damaged),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(LoadError::Read(io_at("read", &self.path)(e))),
        }
    }

    /// `None` also if the file cannot be read. Its row in the table must allow that.
    pub fn load_if_readable(&self) -> Option<T> {
        debug_assert_eq!(self.entry.unreadable, Some(IfUnreadable::Empty), "{}", self.entry.name());
        self.load().ok().flatten()
    }
}

impl<T: Serialize> HomeFile<T> {
    pub fn store(&self, value: &T) -> Result<(), StateDirError> {
        let json = if self.is_indented { serde_json::to_vec_pretty(value) } else { serde_json::to_vec(value) };
        let json = Zeroizing::new(json.map_err(|e| io_at("write", &self.path)(e.into()))?);
        self.entry.write_at(&self.path, &json)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::home::files;

    #[test]
    fn a_stored_file_is_private_and_leaves_nothing_beside_it() {
        for entry in [&files::COUNTED, &files::AWAKE] {
            let home = tempfile::tempdir().unwrap();
            let file = HomeFile::of(entry, home.path());
            assert_eq!(file.load().unwrap(), None);
            file.store(&vec![1, 2]).unwrap();
            assert_eq!((fs::read(file.path()).unwrap(), file.load().unwrap()), (b"[1,2]".to_vec(), Some(vec![1, 2])));
            file.clone().indented().store(&vec![3]).unwrap();
            assert_eq!(fs::read(file.path()).unwrap(), b"[\n  3\n]");
            assert_eq!(fs::metadata(file.path()).unwrap().permissions().mode() & 0o777, 0o600);
            file.remove().unwrap();
            assert!(fsx::list(home.path()).unwrap().is_empty());
        }
    }

    #[test]
    fn a_damaged_file_differs_from_one_over_its_limit() {
        let home = tempfile::tempdir().unwrap();
        let file = HomeFile::<String>::of(&files::COUNTED, home.path());
        fs::write(file.path(), "\"cut").unwrap();
        assert!(matches!(file.load(), Err(LoadError::Damaged(_))));
        assert_eq!(file.load_if_readable(), None);
        file.store(&"x".repeat(files::COUNTED.len_max as usize)).unwrap();
        assert!(matches!(file.load(), Err(LoadError::Read(StateDirError::Io { what: "read", .. }))));
        assert_eq!(file.load_if_readable(), None);
    }
}
