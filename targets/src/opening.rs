//! Chooses the adapter for a target's URL.

use zoneward_base::ids::TargetId;

use crate::adapters::directory::DirectoryTarget;
use crate::adapters::directory::setup::DirectorySetup;
use crate::adapters::disk::DiskTarget;
use crate::adapters::rclone;
use crate::adapters::s3::S3Target;
use crate::adapters::s3::setup::BucketSetup;
use crate::adapters::server_client::ServerTarget;
use crate::adapters::sftp::setup::SftpSetup;
use crate::adapters::sftp::{self, SftpTarget};
use crate::adapters::webdav::setup::DavSetup;
use crate::adapters::webdav::{self, WebDavTarget};
use crate::credentials::Credentials;
use crate::deleted_files::{DeletedFilesUnavailable, UndeletedTarget, VersionedStore};
use crate::errors::{Op, TargetError};
use crate::marker::ExistingTargetPolicy;
use crate::named::named;
use crate::provider::StorageProvider;
use crate::setup::LocationSurvey;
use crate::target::Target;
use crate::url::Url;

/// Opens the target that a URL names. `id` is the id that the zone knows it by; a restore that has only the URL gives
/// `None` and asks the target for its [`Target::id`]. A target over the network needs credentials.
pub fn open(
    url: &Url,
    id: Option<TargetId>,
    credentials: Option<&Credentials>,
) -> Result<Box<dyn Target>, TargetError> {
    match url {
        Url::File(path) => Ok(named(DiskTarget::from(DirectoryTarget::open(path, id)?))),
        Url::S3(url) => Ok(named(S3Target::open(url, id, credentials)?)),
        Url::WebDav(url) => Ok(named(WebDavTarget::open(url, id, credentials)?)),
        Url::Server(server) => Ok(named(ServerTarget::open(server, id, credentials)?)),
        Url::Sftp(url) => Ok(named(SftpTarget::open(url, id, credentials)?)),
        Url::Rclone(url) => Ok(named(WebDavTarget::open_with(webdav::DavClient::of_rclone(url, Op::OpenTarget)?, id)?)),
    }
}

/// Like [`open`], for a directory on a file system that may stop answering. Its calls then fail instead of hanging.
pub fn open_share(path: &std::path::Path, id: TargetId) -> Result<Box<dyn Target>, TargetError> {
    Ok(named(DiskTarget::on_share(path, id)?))
}

/// Like [`open`], with the [`dialect`](crate::Connection::dialect) of an earlier handle. Outdated ones are dropped.
pub fn open_knowing(
    url: &Url,
    id: Option<TargetId>,
    credentials: Option<&Credentials>,
    dialect: Option<&str>,
) -> Result<Box<dyn Target>, TargetError> {
    match (url, dialect) {
        (Url::S3(url), Some(dialect)) => Ok(named(S3Target::open_knowing(url, id, credentials, dialect)?)),
        _ => open(url, id, credentials),
    }
}

/// Makes the location at a URL a target. Ask the result for its [`Target::id`]: with [`ExistingTargetPolicy::Adopt`] it
/// may differ from the one offered. A target server has its id already, and is only ever adopted.
pub fn create(
    url: &Url,
    id: TargetId,
    existing: ExistingTargetPolicy,
    credentials: Option<&Credentials>,
) -> Result<Box<dyn Target>, TargetError> {
    match url {
        Url::File(path) => Ok(named(DiskTarget::from(DirectoryTarget::create(path, id, existing)?))),
        Url::S3(url) => Ok(named(S3Target::create(url, id, existing, credentials)?)),
        Url::WebDav(url) => Ok(named(WebDavTarget::create(url, id, existing, credentials)?)),
        Url::Server(server) => {
            let target = ServerTarget::open(server, None, credentials)?;
            match target.id() {
                found if found == id || existing == ExistingTargetPolicy::Adopt => Ok(named(target)),
                found => Err(TargetError::OtherTarget { op: Op::CreateTarget, what: url.to_string(), found }),
            }
        }
        Url::Sftp(url) => Ok(named(SftpTarget::create(url, id, existing, credentials)?)),
        Url::Rclone(url) => {
            Ok(named(WebDavTarget::create_with(webdav::DavClient::of_rclone(url, Op::CreateTarget)?, id, existing)?))
        }
    }
}

/// Notes what a location holds, so that a [`create`] can be undone. It writes nothing, and fails if the location cannot
/// be listed. `None` for a target server, which needs no setup and lets no client delete key files.
pub fn survey(url: &Url, credentials: Option<&Credentials>) -> Result<Option<LocationSurvey>, TargetError> {
    let survey = match url {
        Url::File(path) => LocationSurvey::of(DirectorySetup::new(path)?),
        Url::S3(url) => LocationSurvey::of(BucketSetup::new(url, credentials)?),
        Url::WebDav(url) => LocationSurvey::of(DavSetup::new(webdav::DavClient::new(url, credentials)?)?),
        Url::Sftp(url) => LocationSurvey::of(SftpSetup::new(url, credentials)?),
        Url::Rclone(url) => LocationSurvey::of(DavSetup::new(webdav::DavClient::of_rclone(url, Op::CreateTarget)?)?),
        Url::Server(_) => return Ok(None),
    };
    survey.map(Some)
}

/// A warning to show before a person relies on a target. `None` if there is none, or the target does not answer.
pub fn caveat(url: &Url, credentials: Option<&Credentials>) -> Option<&'static str> {
    match url {
        Url::Sftp(url) => sftp::caveat(url, credentials),
        Url::Rclone(_) => Some(rclone::TRASH),
        _ => StorageProvider::of(url).map(|provider| provider.caveat),
    }
}

impl UndeletedTarget {
    /// Opens a target server, the folder of one, or a bucket with versions.
    pub fn open(url: &Url, credentials: Option<&Credentials>) -> Result<Self, DeletedFilesUnavailable> {
        let store: Box<dyn VersionedStore> = match url {
            Url::File(path) => Box::new(DirectoryTarget::open(path, None)?),
            Url::S3(url) => Box::new(S3Target::open_kept(url, credentials)?),
            Url::Server(url) => {
                let server = ServerTarget::open(url, None, credentials)?;
                if !server.document()?.kept {
                    return Err(DeletedFilesUnavailable::OlderServer);
                }
                Box::new(server)
            }
            Url::WebDav(_) | Url::Sftp(_) | Url::Rclone(_) => return Err(DeletedFilesUnavailable::DeletesAtOnce),
        };
        Ok(Self::new(store))
    }
}
