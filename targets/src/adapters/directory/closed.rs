//! A directory target that holds nothing open on its disk.

use std::path::PathBuf;
use std::sync::Arc;

use zoneward_base::ids::TargetId;

use super::{DirectoryState, DirectoryTarget, OpenDirectory, open_again};
use crate::errors::{Op, TargetError};
use crate::target::Capabilities;

/// How to reopen a directory, and what is known about its disk.
pub(crate) struct ClosedDirectory {
    path: PathBuf,
    pub url: String,
    pub id: TargetId,
    disk: Arc<DirectoryState>,
}

impl DirectoryTarget {
    pub(crate) fn close(self) -> ClosedDirectory {
        let OpenDirectory { path, url, id, disk, .. } = &*self.shared;
        ClosedDirectory { path: path.clone(), url: url.clone(), id: *id, disk: disk.clone() }
    }
}

impl ClosedDirectory {
    /// Opens the directory. Each call on it compares the marker.
    pub fn open(&self, op: Op) -> Result<DirectoryTarget, TargetError> {
        let root = open_again(op, &self.path, &self.url)?;
        let path = self.path.clone();
        let url = self.url.clone();
        let disk = self.disk.clone();
        Ok(DirectoryTarget { shared: Arc::new(OpenDirectory { path, url, id: self.id, root, disk }) })
    }

    /// The capabilities of an absent disk.
    pub fn capabilities(&self) -> Capabilities {
        self.disk.capabilities(None)
    }
}
