//! The files of a WebDAV folder or a cloud drive, for undoing its setup.

use std::sync::Arc;

use zoneward_base::ids::TargetId;

use super::{DavClient, read_marker};
use crate::errors::{Op, TargetError};
use crate::setup::{SetupEntry, SetupFiles};
use crate::transfer::net::run;

const OP: Op = Op::Discard;

pub(crate) struct DavSetup {
    client: Arc<DavClient>,
    /// As [`DavClient::missing_root_folders`] before the setup.
    new_folders: Option<usize>,
}

impl DavSetup {
    pub fn new(client: DavClient) -> Result<Self, TargetError> {
        let op = Op::CreateTarget;
        let client = Arc::new(client);
        let new_folders = run(&client, op, client.url(), |c| async move {
            c.must_list(op, c.url()).await?;
            Ok(c.missing_root_folders(op).await)
        })?;
        Ok(Self { client, new_folders })
    }
}

impl SetupFiles for DavSetup {
    fn marker(&self) -> Result<Option<TargetId>, TargetError> {
        read_marker(&self.client, Op::CreateTarget)
    }

    fn entries(&self, folder: &str) -> Result<Option<Vec<SetupEntry>>, TargetError> {
        let owned = folder.to_owned();
        let entries = match run(&self.client, Op::List, folder, |c| async move { c.try_list(Op::List, &owned).await }) {
            Ok(entries) => entries,
            // Servers answer in many ways about a folder that is not there yet. Without a marker, that may be the case.
            Err(_) if self.new_folders != Some(0) && matches!(self.marker(), Ok(None)) => None,
            Err(e) => return Err(e.on(self.client.url())),
        };
        Ok(entries.map(|all| all.into_iter().map(|e| SetupEntry { name: e.name, is_folder: e.folder }).collect()))
    }

    fn remove_file(&self, path: &str) -> Result<(), TargetError> {
        let owned = path.to_owned();
        run(&self.client, OP, path, |c| async move { c.delete(OP, &owned, &owned).await })
    }

    fn remove_folder(&self, path: &str) -> Result<(), TargetError> {
        // WebDAV removes a folder with all its content.
        if self.entries(path)?.is_none_or(|entries| !entries.is_empty()) {
            return Ok(());
        }
        let owned = path.to_owned();
        run(&self.client, OP, path, |c| async move { c.delete_folder(OP, &owned, &owned).await })
    }

    fn remove_new_root(&self) -> Result<(), TargetError> {
        let count = self.new_folders.unwrap_or(0);
        run(&self.client, OP, self.client.url(), |c| async move {
            for up in 0..count {
                if !c.remove_empty_root_folder(OP, up).await? {
                    break;
                }
            }
            Ok(())
        })
    }
}
