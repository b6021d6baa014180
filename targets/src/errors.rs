//! Errors of targets. Each names the operation, its subject, the cause, and whether to try again.

use std::fmt;
use std::io;

use rustix::io::Errno;
use serde::{Deserialize, Deserializer, Serialize};
use zoneward_base::ids::TargetId;
use zoneward_base::message::{Text, messages};

/// A fixed text. Under this name, serde does not try to borrow it from its input.
type Constant = &'static str;

/// Why a target in a bucket may not be there.
pub(crate) const NO_BUCKET: &str = "there is no such bucket";
/// The credential with an SFTP server's key.
pub(crate) const HOST_KEY: &str = "host_key";
/// Why a login ends when the server shows another key.
pub(crate) const OTHER_HOST_KEY: &str = "the server has another host key";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    CreateTarget,
    OpenTarget,
    Open,
    Write,
    Seal,
    Abandon,
    Discard,
    Read,
    List,
    Remove,
    PutObject,
    GetObject,
    Prove,
    /// Restore a removed file that is still kept.
    TakeBack,
    /// Ask the target about itself.
    Ask,
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Text::from(match self {
            Op::CreateTarget => "create the target",
            Op::OpenTarget => "open the target",
            Op::Open => "begin",
            Op::Write => "write",
            Op::Seal => "seal",
            Op::Abandon => "abandon",
            Op::Discard => "discard",
            Op::Read => "read",
            Op::List => "list",
            Op::Remove => "remove",
            Op::PutObject => "put",
            Op::GetObject => "get",
            Op::Prove => "prove",
            Op::TakeBack => "undelete",
            Op::Ask => "ask",
        })
        .fmt(f)
    }
}

/// When the same call may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetRetry {
    /// Never: the request must change.
    Never,
    /// After a while, without intervention.
    Later,
    /// After a person did what the message says.
    Operator,
}

/// Why a target did not do what it was asked. Its names travel between nodes ([`crate::adapters::lent`]), so they stay.
#[messages]
#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
pub enum TargetError {
    /// The target works, but does not hold this.
    #[error("cannot {op} {what}: it is not on the target")]
    NotFound { op: Op, what: String },
    /// The read went past the end; no padding was returned.
    #[error("cannot {op} {wanted} bytes at {offset} of {what}: it ends at byte {have}")]
    Truncated { op: Op, what: String, offset: u64, wanted: u64, have: u64 },
    /// The sector has another length than the caller says. Nothing was changed.
    #[error("cannot {op} {what}: it should be {expected} bytes long but is {found}")]
    WrongLength { op: Op, what: String, expected: u64, found: u64 },
    /// The target is not where it was: no marker, the marker of another target, or another directory than before.
    /// Nothing was written.
    #[error("cannot {op} {what}: the target was not found ({reason}). {}, then try again", to_find(what, reason))]
    Unplugged { op: Op, what: String, reason: Text },
    /// The location is already a zone's target, under another id.
    #[error("cannot {op} {what}: it already contains backups (target {found}){}", to_share(what))]
    OtherTarget { op: Op, what: String, found: TargetId },
    /// The marker is there but cannot be understood.
    #[error("cannot {op} {what}: its zoneward-target.json is not a valid marker file for this release ({reason})")]
    BadMarker { op: Op, what: String, reason: Text },
    /// Somebody else is writing it.
    #[error("cannot {op} {what}: it is in use by another writer")]
    Busy { op: Op, what: String },
    /// No space is left, or the quota is used up.
    #[error("cannot {op} {what}: the target is full. Free some space on it, or add another target")]
    Full {
        op: Op,
        what: String,
        #[serde(with = "io_error")]
        source: io::Error,
    },
    /// The server in front of the target takes no request as long as a part of a sector.
    #[error(
        "cannot {op} {what}: the server does not accept files of 8 MiB. Raise its limit to 16 MiB \
         (client_max_body_size in nginx, LimitRequestBody in Apache)"
    )]
    TakesLess { op: Op, what: String },
    /// The sector exceeds the disk's file size limit. The target has learnt that, and takes sectors of this class from
    /// now on.
    #[error("cannot {op} {what}: files on this disk cannot reach {} bytes, so smaller files will be written from now on", beyond(*.class_log2))]
    FilesEnd { op: Op, what: String, class_log2: u8 },
    /// The target refuses: permissions, or it is mounted read-only.
    #[error("cannot {op} {what}: the target denied access ({source}). Give this user read and write permission")]
    Denied {
        op: Op,
        what: String,
        #[serde(with = "io_error")]
        source: io::Error,
    },
    /// Something that Zoneward did not create is where one of its files belongs. It was not touched or followed.
    #[error("cannot {op} {what}: found {reason:t} at that path. Find out who put it there, and remove it")]
    Foreign {
        op: Op,
        what: String,
        #[serde(deserialize_with = "foreign_reason")]
        reason: Constant,
    },
    #[error("cannot {op} {what}: {len} is more than the limit of {limit}")]
    TooLarge { op: Op, what: String, len: u64, limit: u64 },
    /// An earlier write or sync through this handle failed, so what it wrote cannot be trusted to be there.
    #[error("cannot {op} {what}: an earlier write to it failed. Start it again")]
    Poisoned { op: Op, what: String },
    /// The target rejects the credentials, or needs some that were not given. The reason contains no secret.
    #[error("cannot {op} {what}: the credentials were rejected ({reason}). Provide the correct credentials")]
    Auth { op: Op, what: String, reason: Text },
    /// The time in the signed request differs from the target's clock. The credentials may be right.
    #[error("cannot {op} {what}: the target reports that this node's clock is wrong ({reason}). Set the clock")]
    Clock { op: Op, what: String, reason: Text },
    /// The target asks to back off; the retries are used up.
    #[error("cannot {op} {what}: the target is receiving too many requests{}", wait_text(*.wait_ms))]
    Throttled { op: Op, what: String, wait_ms: Option<u64> },
    /// No response, or the connection keeps breaking.
    #[error("cannot {op} {what}: the target does not respond ({reason})")]
    Unreachable { op: Op, what: String, reason: Text },
    /// The response is invalid: it is another kind of server, or a dishonest one.
    #[error("cannot {op} {what}: the target sent an invalid response ({reason}). Check its URL and its server")]
    Protocol { op: Op, what: String, reason: Text },
    /// The target server runs a release that is only read from.
    #[error("cannot {op} {what}: its server runs a release older than 0.5.0. Update zoneward on that server")]
    Outdated { op: Op, what: String },
    /// The server does not hold the pinned key. Nothing secret was sent to it.
    #[error(
        "cannot {op} {what}: the server that responded is not the pinned one ({reason}). Ask its operator before you \
         trust it"
    )]
    Untrusted { op: Op, what: String, reason: Text },
    /// The target keeps what was removed until its lock ends.
    #[error("cannot {op} {what}: the target's retention lock protects it for {left_s} more seconds")]
    Locked { op: Op, what: String, left_s: u64 },
    /// The target accepts only appends.
    #[error("cannot {op} {what} at {offset}: the target is append-only, and the data ends at byte {end}")]
    NotAtEnd { op: Op, what: String, offset: u64, end: u64 },
    /// It is in an archive storage class that cannot be read immediately. Its bytes are not lost.
    #[error(
        "cannot {op} {what}: the storage provider has moved it to archive storage ({reason}). Restore it from the \
         archive at the provider, and remove the archiving rule. Then run: zoneward check"
    )]
    Archived { op: Op, what: String, reason: Text },
    /// The store failed.
    #[error("cannot {op} {what}: {source}")]
    Io {
        op: Op,
        what: String,
        #[serde(with = "io_error")]
        source: io::Error,
    },
}

/// Advice for a target that is missing.
fn to_find(what: &str, reason: &Text) -> Text {
    Text::from(match what.contains("://") && !what.contains("file://") {
        true if *reason == NO_BUCKET => "Create the bucket",
        true => "Check its URL, and whether its server has lost data",
        false => "Plug in or mount its disk",
    })
}

/// Advice for a server's account that others use.
fn to_share(what: &str) -> Text {
    Text::from(match what.contains("zoneward://") {
        true => ". Ask for a separate account for this zone: zoneward target token add --account NAME, on the server",
        false => "",
    })
}

/// Bytes that no file has where this is the largest class.
fn beyond(class_log2: u8) -> u64 {
    2u64 << class_log2
}

fn wait_text(wait_ms: Option<u64>) -> Text {
    wait_ms.map_or_else(Text::default, |ms| t!("; it asks to wait {} seconds", ms.div_ceil(1000)))
}

impl TargetError {
    /// Classifies an OS error.
    pub(crate) fn from_io(op: Op, what: impl fmt::Display, source: io::Error) -> Self {
        let what = what.to_string();
        let Some(errno) = source.raw_os_error().map(Errno::from_raw_os_error) else {
            return TargetError::Io { op, what, source };
        };
        match errno {
            Errno::NOENT => TargetError::NotFound { op, what },
            Errno::NOSPC | Errno::DQUOT => TargetError::Full { op, what, source },
            Errno::ACCESS | Errno::PERM | Errno::ROFS => TargetError::Denied { op, what, source },
            Errno::LOOP => TargetError::Foreign { op, what, reason: "a symbolic link" },
            Errno::NOTDIR => TargetError::Foreign { op, what, reason: "something that is not a directory" },
            Errno::ISDIR => TargetError::Foreign { op, what, reason: "a directory" },
            Errno::NODEV | Errno::NXIO | Errno::STALE | Errno::NOTCONN => {
                TargetError::Unplugged { op, what, reason: Text::of(&source) }
            }
            _ => TargetError::Io { op, what, source },
        }
    }

    /// Whether the server could not be told from an impostor: its certificate or host key is unknown, or another.
    pub fn is_unverified_server(&self) -> bool {
        match self {
            TargetError::Untrusted { .. } => true,
            TargetError::Auth { reason, .. } => *reason == OTHER_HOST_KEY || reason.english().contains(HOST_KEY),
            _ => false,
        }
    }

    /// Adds the target's URL to the error, unless it has one.
    pub(crate) fn on(mut self, url: &str) -> Self {
        let what = match &mut self {
            TargetError::NotFound { what, .. }
            | TargetError::Truncated { what, .. }
            | TargetError::WrongLength { what, .. }
            | TargetError::Unplugged { what, .. }
            | TargetError::OtherTarget { what, .. }
            | TargetError::BadMarker { what, .. }
            | TargetError::Busy { what, .. }
            | TargetError::Full { what, .. }
            | TargetError::TakesLess { what, .. }
            | TargetError::Outdated { what, .. }
            | TargetError::FilesEnd { what, .. }
            | TargetError::Denied { what, .. }
            | TargetError::Foreign { what, .. }
            | TargetError::TooLarge { what, .. }
            | TargetError::Poisoned { what, .. }
            | TargetError::Auth { what, .. }
            | TargetError::Clock { what, .. }
            | TargetError::Throttled { what, .. }
            | TargetError::Unreachable { what, .. }
            | TargetError::Protocol { what, .. }
            | TargetError::Untrusted { what, .. }
            | TargetError::Locked { what, .. }
            | TargetError::NotAtEnd { what, .. }
            | TargetError::Archived { what, .. }
            | TargetError::Io { what, .. } => what,
        };
        if !what.contains(url) {
            *what = format!("{what} on {url}");
        }
        self
    }

    pub fn retry(&self) -> TargetRetry {
        match self {
            TargetError::NotFound { .. }
            | TargetError::Truncated { .. }
            | TargetError::WrongLength { .. }
            | TargetError::TooLarge { .. }
            | TargetError::NotAtEnd { .. }
            | TargetError::Poisoned { .. } => TargetRetry::Never,
            TargetError::Busy { .. }
            | TargetError::FilesEnd { .. }
            | TargetError::Throttled { .. }
            | TargetError::Unreachable { .. }
            | TargetError::Locked { .. } => TargetRetry::Later,
            TargetError::Unplugged { .. }
            | TargetError::OtherTarget { .. }
            | TargetError::BadMarker { .. }
            | TargetError::Full { .. }
            | TargetError::TakesLess { .. }
            | TargetError::Outdated { .. }
            | TargetError::Denied { .. }
            | TargetError::Auth { .. }
            | TargetError::Clock { .. }
            | TargetError::Untrusted { .. }
            | TargetError::Protocol { .. }
            | TargetError::Archived { .. }
            | TargetError::Foreign { .. } => TargetRetry::Operator,
            TargetError::Io { source, .. } => match source.raw_os_error().map(Errno::from_raw_os_error) {
                Some(Errno::FBIG | Errno::INVAL | Errno::NAMETOOLONG) => TargetRetry::Never,
                _ => TargetRetry::Later,
            },
        }
    }

    pub fn is_not_found(&self) -> bool {
        matches!(self, TargetError::NotFound { .. })
    }
}

/// Reads the reason of [`TargetError::Foreign`]. It must be a constant, so it becomes a general one.
fn foreign_reason<'de, D: Deserializer<'de>>(from: D) -> Result<&'static str, D::Error> {
    String::deserialize(from).map(|_| "something that Zoneward did not create")
}

/// An OS error is serialised as its number and its text.
mod io_error {
    use std::io;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(e: &io::Error, to: S) -> Result<S::Ok, S::Error> {
        (e.raw_os_error(), e.to_string()).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<io::Error, D::Error> {
        let (number, text) = <(Option<i32>, String)>::deserialize(from)?;
        Ok(number.map_or_else(|| io::Error::other(text), io::Error::from_raw_os_error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_errors_are_classified_by_their_remedy() {
        let of = |e: Errno| TargetError::from_io(Op::Write, "sector x", io::Error::from_raw_os_error(e.raw_os_error()));
        assert!(of(Errno::NOENT).is_not_found());
        assert!(matches!(of(Errno::DQUOT), TargetError::Full { .. }));
        assert!(matches!(of(Errno::STALE), TargetError::Unplugged { .. }));
        assert!(matches!(of(Errno::LOOP), TargetError::Foreign { .. }));
        let table = [
            (Errno::NOENT, TargetRetry::Never),
            (Errno::FBIG, TargetRetry::Never),
            (Errno::IO, TargetRetry::Later),
            (Errno::NOSPC, TargetRetry::Operator),
            (Errno::ROFS, TargetRetry::Operator),
            (Errno::NODEV, TargetRetry::Operator),
        ];
        for (errno, retry) in table {
            assert_eq!(of(errno).retry(), retry, "{errno:?}");
        }
        assert_eq!(TargetError::Busy { op: Op::Open, what: String::new() }.retry(), TargetRetry::Later);
    }

    #[test]
    fn messages_say_what_was_tried_on_what_and_what_to_do() {
        let e = TargetError::from_io(Op::Seal, "sector 12", io::Error::from_raw_os_error(28));
        assert_eq!(
            e.to_string(),
            "cannot seal sector 12: the target is full. Free some space on it, or add another target"
        );
        assert!(std::error::Error::source(&e).is_some());
        let told = |e: TargetError| e.on("file:///disk").to_string();
        assert!(told(e).starts_with("cannot seal sector 12 on file:///disk: the target is full"));
        let away = |what: &str, reason: &'static str| {
            TargetError::Unplugged { op: Op::OpenTarget, what: what.into(), reason: reason.into() }.to_string()
        };
        assert!(away("file:///disk", "it is empty").ends_with("Plug in or mount its disk, then try again"));
        assert!(away("s3://host/b", NO_BUCKET).ends_with("Create the bucket, then try again"));
        assert!(!away("webdav://host/b", "it holds no marker").contains("disk"));
        let named = TargetError::NotFound { op: Op::OpenTarget, what: "file:///disk".into() };
        assert_eq!(told(named), "cannot open the target file:///disk: it is not on the target");
    }
}
