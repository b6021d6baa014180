//! The files of a directory, for undoing its setup. No link below the directory is followed.

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::FileType;
use zoneward_base::ids::TargetId;

use super::dir::TargetDir;
use super::{PARITY, marker, named, space};
use crate::errors::{Op, TargetError};
use crate::setup::{SetupEntry, SetupFiles};

const OP: Op = Op::CreateTarget;

pub(crate) struct DirectorySetup {
    path: PathBuf,
    url: String,
    /// The directory and its parents, as far as they were missing. The innermost comes first.
    new_folders: Vec<PathBuf>,
    /// The files that are written with the marker, as far as they were missing.
    new_files: Vec<String>,
    is_parity_new: bool,
}

fn is_free(path: &Path) -> bool {
    path.symlink_metadata().is_err_and(|e| e.kind() == io::ErrorKind::NotFound)
}

impl DirectorySetup {
    pub fn new(path: &Path) -> Result<Self, TargetError> {
        let (path, url) = named(OP, path)?;
        let new_folders = path.ancestors().take_while(|folder| is_free(folder)).map(Path::to_owned).collect();
        let mut new_files = vec![format!("{PARITY}/{}", marker::SPARE), space::RESERVE.into(), space::LIMITS.into()];
        new_files.retain(|name| is_free(&path.join(name)));
        Ok(Self { is_parity_new: is_free(&path.join(PARITY)), path, url, new_folders, new_files })
    }

    /// Does work in a folder. `None` if the folder or the work's subject is missing.
    fn within<T>(
        &self,
        folder: &str,
        work: impl FnOnce(&TargetDir) -> io::Result<T>,
    ) -> Result<Option<T>, TargetError> {
        if !self.path.is_dir() {
            return Ok(None);
        }
        let open = || {
            let mut dir = TargetDir::open_path(&self.path)?;
            for name in folder.split_terminator('/') {
                dir = dir.open(name)?;
            }
            Ok(dir)
        };
        match open().and_then(|dir| work(&dir)) {
            Ok(done) => Ok(Some(done)),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(TargetError::from_io(OP, format!("{}/{folder}", self.url).trim_end_matches('/'), e)),
        }
    }
}

impl SetupFiles for DirectorySetup {
    fn marker(&self) -> Result<Option<TargetId>, TargetError> {
        self.within("", |root| Ok(marker::read_repaired(root, None, OP, &self.url)))?.unwrap_or(Ok(None))
    }

    fn entries(&self, folder: &str) -> Result<Option<Vec<SetupEntry>>, TargetError> {
        self.within(folder, |dir| {
            let mut entries = Vec::new();
            for name in dir.names()?.ok_or(io::ErrorKind::FileTooLarge)? {
                let name = name.to_string_lossy().into_owned();
                let is_folder = dir.stat(&name)?.is_some_and(|st| FileType::from_raw_mode(st.st_mode).is_dir());
                entries.push(SetupEntry { name, is_folder });
            }
            Ok(entries)
        })
    }

    fn remove_file(&self, path: &str) -> Result<(), TargetError> {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        self.within(folder, |dir| dir.remove(name)).map(drop)
    }

    fn remove_folder(&self, path: &str) -> Result<(), TargetError> {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        self.within(folder, |dir| dir.remove_dir(name)).map(drop)
    }

    fn remove_marker(&self) -> Result<(), TargetError> {
        for name in &self.new_files {
            self.remove_file(name)?;
        }
        // A person may have switched parity off there meanwhile.
        if self.is_parity_new && self.entries(PARITY)?.is_some_and(|entries| entries.is_empty()) {
            self.remove_folder(PARITY)?;
        }
        self.remove_file(marker::NAME)
    }

    fn remove_new_root(&self) -> Result<(), TargetError> {
        for folder in &self.new_folders {
            match std::fs::remove_dir(folder) {
                Err(e) if e.kind() == io::ErrorKind::DirectoryNotEmpty => break,
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(TargetError::from_io(OP, &self.url, e)),
                _ => {}
            }
        }
        Ok(())
    }
}
