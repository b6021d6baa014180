//! One adapter for each kind of target.

pub(crate) mod directory;
pub(crate) mod disk;
pub mod lent;
pub(crate) mod rclone;
pub(crate) mod s3;
pub(crate) mod server_client;
pub(crate) mod sftp;
pub(crate) mod webdav;
