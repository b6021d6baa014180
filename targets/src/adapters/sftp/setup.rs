//! The files of a directory on an SSH server, for undoing its setup.

use zoneward_base::ids::TargetId;

use super::folder::RemoteFolder;
use super::packet::NO_SUCH_FILE;
use super::wire::unless;
use crate::credentials::Credentials;
use crate::errors::{Op, TargetError};
use crate::setup::{SetupEntry, SetupFiles};
use crate::url::SftpUrl;

const OP: Op = Op::Discard;

pub(crate) struct SftpSetup {
    place: RemoteFolder,
    /// The directories of the target's path that were missing, the outermost first.
    new_folders: Vec<String>,
}

impl SftpSetup {
    pub fn new(url: &SftpUrl, credentials: Option<&Credentials>) -> Result<Self, TargetError> {
        let place = RemoteFolder::new(url, credentials)?;
        let new_folders = place.line.with(Op::CreateTarget, place.line.url(), |s| place.missing_root(s))?;
        Ok(Self { place, new_folders })
    }

    /// The server refuses if the directory is not empty.
    fn remove_dir(&self, path: &str) -> Result<(), TargetError> {
        self.place.line.with(OP, path, |s| unless(NO_SUCH_FILE, s.remove_dir(path).wait())).map(drop)
    }
}

impl SetupFiles for SftpSetup {
    fn marker(&self) -> Result<Option<TargetId>, TargetError> {
        self.place.read_marker(Op::CreateTarget)
    }

    fn entries(&self, folder: &str) -> Result<Option<Vec<SetupEntry>>, TargetError> {
        let path = self.place.path(folder);
        let listed = self.place.line.with(Op::List, folder, |s| {
            if s.stat(&path).wait()?.is_none() {
                return Ok(None);
            }
            Ok(s.list(std::slice::from_ref(&path))?.pop())
        });
        let Some(listed) = listed.map_err(|e| e.on(self.place.line.url()))? else { return Ok(None) };
        Ok(Some(listed.into_iter().map(|(name, attrs)| SetupEntry { name, is_folder: attrs.is_dir() }).collect()))
    }

    fn remove_file(&self, path: &str) -> Result<(), TargetError> {
        self.place.remove(OP, path, &self.place.path(path))
    }

    fn remove_folder(&self, path: &str) -> Result<(), TargetError> {
        self.remove_dir(&self.place.path(path))
    }

    fn remove_new_root(&self) -> Result<(), TargetError> {
        self.new_folders.iter().rev().try_for_each(|folder| self.remove_dir(folder))
    }
}
