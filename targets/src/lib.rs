//! Backup Targets: stores outside the zone's trust that keep backup sectors.
//!
//! This crate never reads a sector's key, never looks inside a sector, and never decides what is stored where. A target
//! is a simple store with a few durable operations. A failed call returns a typed error that says whether to try again.
//!
//! A module uses only those above it in this table. A test reads the table and checks that.
//!
//! | module | content |
//! | --- | --- |
//! | `limits`, `errors`, `url`, `marker` | limits; errors; the URL of a target, and the file that holds its id |
//! | `target` | the trait that every store implements |
//! | `protocol`, `transfer::tls` | the messages and the TLS parts that our own server and its client share |
//! | `http_client` | the rules for proxies and certificates, for all HTTP clients of the program |
//! | `input_file`, `credentials` + `code` | files that a person names; a target's secrets; a target as a text |
//! | `transfer::rate_limit`, `named` | rate limits and cancellation; the wrapper that applies them, or adds the URL to errors |
//! | `transfer::runtime`, `transfer::xml`, `transfer::error_text`, `provider` | the tokio runtime; a store's XML and error texts; rules of hosted stores |
//! | `remote_client`, `adapters::rclone` | the trait for reading another computer's files; rclone as a child process |
//! | `transfer::net`, `transfer::read_ahead` | HTTP with retries and timeouts, and uploads in parts; prefetching |
//! | `setup` | undoes the setup of a target that is refused |
//! | `journal`, `deleted_files` | journals as files; a view of a target with the deleted files that it still keeps |
//! | `adapters::directory`, `adapters::disk`, `adapters::s3`, `adapters::webdav`, `adapters::sftp`, `adapters::server_client`, `adapters::lent` | the adapters |
//! | `server` | our own target server |
//! | `remote` | reads another computer's files, as a source |
//! | `opening` | chooses the adapter for a URL |
//! | `conformance` | the checks that every adapter passes |
//!
//! `credentials` and `code` use each other, because a code carries credentials, and a file of them may hold a code.
//!
//! Start at [`Target`] (what every store must do), then [`conformance`] (the checks that every adapter passes), then
//! [`DirectoryTarget`] (the `file://` adapter, laid out as `docs/dev/format.md` section 1 says), then [`server`] (our
//! own target server) and [`ServerTarget`] (its adapter); `docs/dev/target-protocol.md` is what those two speak.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

pub mod adapters;
pub mod code;
pub mod conformance;
mod credentials;
mod deleted_files;
mod errors;
pub mod http_client;
pub mod input_file;
mod journal;
pub mod limits;
mod marker;
mod named;
mod opening;
pub mod protocol;
mod provider;
pub mod remote;
mod remote_client;
pub mod server;
mod setup;
mod target;
mod transfer;
mod url;

pub use crate::adapters::directory::{DirectoryTarget, FAIL_POINTS, has_any_file_to_rewrite, has_files_to_rewrite};
pub use crate::adapters::s3::{S3Target, objects};
pub use crate::adapters::server_client::{ServerTarget, Timing};
pub use crate::adapters::sftp::SftpTarget;
pub use crate::adapters::webdav::WebDavTarget;
pub use crate::transfer::net::how_to_certify;
pub use crate::transfer::rate_limit::{Bandwidth, Flow, TransferRates};
pub use crate::transfer::read_ahead::{ReadAhead, ReadAheadGuard};
pub use credentials::{Credentials, CredentialsError};
pub use deleted_files::{DeletedFilesUnavailable, KeptSector, UndeletedTarget};
pub use errors::{Op, TargetError, TargetRetry};
pub use marker::{ExistingTargetPolicy, NAME as MARKER_NAME, render as marker_text};
pub use opening::{caveat, create, open, open_knowing, open_share, survey};
pub use provider::StorageProvider;
pub use setup::LocationSurvey;
pub use target::{
    BeginOptions, Capabilities, Connection, IncomingSector, JournalSupport, Journals, ObjectName, OperatorOffer,
    ParityWork, Protection, ProtectionReport, RangeStream, ReadAccess, RepairedFile, SectorListing, Target,
    TargetReader, Upkeep, Versioning,
};
pub use url::{RcloneUrl, S3Url, ServerHost, ServerUrl, SftpUrl, Url, UrlError, WebDavUrl};

#[cfg(test)]
mod tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
