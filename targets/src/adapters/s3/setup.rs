//! The objects of a bucket, for undoing its setup. A bucket has no folders, but it may keep what is deleted.

use std::collections::BTreeSet;
use std::sync::Arc;

use zoneward_base::ids::TargetId;

use super::client::S3Client;
use super::old_versions::OldVersions;
use super::read_visible_marker;
use crate::credentials::Credentials;
use crate::errors::{Op, TargetError};
use crate::setup::{SetupEntry, SetupFiles};
use crate::transfer::net::object_names::ZONES;
use crate::transfer::net::run;
use crate::url::S3Url;

const OP: Op = Op::Discard;

pub(crate) struct BucketSetup(Arc<S3Client>);

impl BucketSetup {
    pub fn new(url: &S3Url, credentials: Option<&Credentials>) -> Result<Self, TargetError> {
        Ok(Self(Arc::new(S3Client::new(url, credentials)?)))
    }

    fn names(&self, folder: &str, folders: bool) -> Result<Vec<String>, TargetError> {
        let owned = folder.to_owned();
        let names = run(&self.0, Op::List, folder, |c| async move { c.names(&owned, "", folders).await });
        Ok(names.map_err(|e| e.on(self.0.url()))?.into_iter().map(|(name, _)| name).collect())
    }
}

impl SetupFiles for BucketSetup {
    fn marker(&self) -> Result<Option<TargetId>, TargetError> {
        read_visible_marker(&self.0, Op::CreateTarget)
    }

    fn entries(&self, folder: &str) -> Result<Option<Vec<SetupEntry>>, TargetError> {
        Ok(Some(self.names(folder, false)?.into_iter().map(|name| SetupEntry { name, is_folder: false }).collect()))
    }

    fn zones(&self) -> Result<Option<BTreeSet<String>>, TargetError> {
        Ok(Some(self.names(ZONES, true)?.into_iter().collect()))
    }

    /// Only the visible version is ours. If a lock or the key's permissions keep it, it is hidden.
    fn remove_file(&self, path: &str) -> Result<(), TargetError> {
        let key = path.to_owned();
        run(&self.0, OP, path, |c| async move {
            if let OldVersions::Listed(all) = c.old_versions(OP, &key, &key).await
                && let Some(visible) = all.versions.iter().find(|v| v.key == key && v.latest)
                && c.remove_version(visible).await.is_ok()
                && matches!(c.len(OP, &key, &key).await, Ok(None))
            {
                return Ok(());
            }
            c.delete(OP, &key, &key).await
        })
    }

    fn purge(&self, folder: &str) -> Result<(), TargetError> {
        let prefix = format!("{folder}/");
        run(&self.0, OP, folder, |c| async move {
            let OldVersions::Listed(all) = c.old_versions(OP, &prefix, &prefix).await else { return Ok(()) };
            // The delete markers must stay as long as they hide anything.
            for version in all.versions.iter().chain(&all.markers) {
                if c.remove_version(version).await.is_err() {
                    break;
                }
            }
            Ok(())
        })
    }

    fn remove_folder(&self, _: &str) -> Result<(), TargetError> {
        Ok(())
    }

    fn remove_new_root(&self) -> Result<(), TargetError> {
        Ok(())
    }
}
