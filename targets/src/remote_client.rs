//! The interface of a protocol that reads another computer's files, as a source. SMB, SFTP and rclone implement
//! [`RemoteClient`], and [`crate::remote`] chooses among them.

pub(crate) mod reach;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zoneward_base::message::{Text, messages};

/// Bytes that one piece of a file has at most.
pub const PIECE_LEN: usize = 2 << 20;

/// Why a folder or a file is unreadable. No text holds a file's name, except in rclone's messages.
#[messages]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RemoteFault {
    /// The computer is off, asleep or away.
    #[error("it does not respond ({0})")]
    Silent(Text),
    /// Wrong credentials or address.
    #[error("{0}")]
    Refused(Text),
    #[error("it is not there")]
    Gone,
    #[error("it is locked by another program")]
    Locked,
    #[error("this account has no permission to read it")]
    Denied,
    #[error("it changed during the transfer")]
    Changed,
    #[error("{0}")]
    Other(Text),
}

impl RemoteFault {
    pub(crate) fn too_many() -> Self {
        Self::Other(t!("it has more than a million entries"))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemKind {
    #[default]
    File,
    Folder,
    Link,
    Fifo,
    /// A file whose content is only in a cloud. Opening it would download it, or fail.
    Placeholder,
    /// A Windows junction or link, which may form a cycle.
    Junction,
    /// A socket or a device.
    Special,
}

/// Seconds since 1970, and nanoseconds.
pub type RemoteTime = (i64, u32);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteItem {
    /// As the server gives it, so it may be anything.
    pub name: Vec<u8>,
    pub kind: ItemKind,
    pub size: u64,
    pub modified: RemoteTime,
    pub changed: RemoteTime,
    /// Mode, user and group, where the server has them.
    pub access: Option<(u32, u32, u32)>,
}

/// The fields that tell two versions of a file apart, as its server gives them for the open file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteVersion {
    pub size: u64,
    pub modified: RemoteTime,
    pub changed: RemoteTime,
}

/// The first bytes of a file.
#[derive(Debug)]
pub struct RemoteHead {
    pub bytes: Vec<u8>,
    /// The file's modification time after they were read, if the server reported it.
    pub modified: Option<RemoteTime>,
}

/// Properties of a server that no listing shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerQuirks {
    /// Its listings lack what this account may not read: access-based enumeration.
    pub hides_closed: bool,
    pub is_unencrypted: bool,
}

/// Takes the pieces of a file in order. `false` ends the reading.
pub(crate) type PieceSink<'a> = &'a mut dyn FnMut(Bytes) -> bool;

/// Takes the version of a file that was just opened, and gives the offset to read from. `None` ends the reading.
/// A client that does not call it reads from the beginning.
pub(crate) type ReadStart<'a> = &'a mut dyn FnMut(RemoteVersion) -> Option<u64>;

/// One connection, which many threads use at once. Paths are below the address, and empty for its own folder.
pub(crate) trait RemoteClient: Send + Sync {
    fn list(&self, path: &[u8]) -> Result<Vec<RemoteItem>, RemoteFault>;

    /// Reads a file that had `size` bytes, or the target of a link. `false`: it changed while it was read.
    fn read(
        &self,
        path: &[u8],
        kind: ItemKind,
        size: u64,
        start: ReadStart<'_>,
        sink: PieceSink<'_>,
    ) -> Result<bool, RemoteFault>;

    /// Reads up to `len` bytes at the start of a file that had `size` bytes, and fetches nothing ahead.
    fn read_head(&self, path: &[u8], size: u64, len: u32) -> Result<RemoteHead, RemoteFault>;

    /// The protocol and its protection, for a report.
    fn describe(&self) -> String;

    fn caveats(&self) -> ServerQuirks {
        ServerQuirks::default()
    }

    /// See [`crate::remote::Remote::is_closed`]. Only a server that hides is asked.
    fn is_closed(&self, _path: &[u8]) -> Result<bool, RemoteFault> {
        Ok(false)
    }
}

/// `path` below `top`. Either may be empty.
pub(crate) fn below(top: &[u8], path: &[u8]) -> Vec<u8> {
    [top, if top.is_empty() || path.is_empty() { b"" } else { b"/" }, path].concat()
}
