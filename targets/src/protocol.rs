//! The target protocol, version 1: the definitions that the server and its adapter share. `docs/dev/target-protocol.md`
//! specifies it for other implementers.

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CopyId, Digest, TargetId, ZoneAlias};
use zoneward_base::message::Text;

use crate::target::RepairedFile;
pub use crate::target::{Challenge, OfferedPrice};

/// The version in a capability document, and the first part of every path.
pub const VERSION: u32 = 1;
pub(crate) const ROOT: &str = "/v1";
/// The beginning of every token.
pub(crate) const TOKEN_PREFIX: &str = "zts_";
/// The name of the one kind of proof.
pub(crate) const STRIPES: &str = "blake3-stripes";

/// Fields of draft-ietf-httpbis-resumable-upload-09.
pub(crate) const UPLOAD_OFFSET: &str = "upload-offset";
pub(crate) const UPLOAD_COMPLETE: &str = "upload-complete";
pub(crate) const UPLOAD_LIMIT: &str = "upload-limit";
pub(crate) const PARTIAL_UPLOAD: &str = "application/partial-upload";
/// 32 hex digits that a writer chose: it alone appends to the sector while its hold lasts.
pub(crate) const WRITER: &str = "zoneward-writer";
/// A number that rises each time the zone assigns a sector to a writer: a later one need not wait for an earlier one.
pub(crate) const TURN: &str = "zoneward-turn";
/// `?1`: the sector is needed before anything can be deleted, and may use the reserved space.
pub(crate) const SYSTEM: &str = "zoneward-system";
/// In the answer to a begin: appends may overlap. In an append: it waits until the server holds the bytes before it.
pub const AHEAD: &str = "zoneward-ahead";
pub(crate) const PROBLEM: &str = "application/problem+json";

/// A target server's description of itself and of the caller's account.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServerDocument {
    pub protocol: u32,
    pub target: TargetId,
    /// Every sector takes the space of its whole class.
    pub fixed_sectors: bool,
    /// Largest class, as log2 of bytes.
    pub max_class_log2: u8,
    /// Acknowledged bytes survive interruptions of either side.
    pub resume: bool,
    /// Kinds of proof that it answers: [`STRIPES`].
    pub proofs: Vec<String>,
    /// Days of the server's trusted time that a removed sector is kept.
    pub lock_days: u32,
    /// Seconds that a writer's hold lasts without a keep-alive.
    pub writer_hold_s: u64,
    /// Most bytes of one append.
    pub append_len_max: u64,
    /// Bytes that this account can still write.
    pub free_bytes: u64,
    /// Bytes that this account may keep; none: as much as the disk holds.
    #[serde(default)]
    pub quota_bytes: Option<u64>,
    /// Bytes that it keeps, removed ones within their lock included.
    pub used_bytes: u64,
    /// The price, in the operator's words.
    #[serde(default)]
    pub price: Option<OfferedPrice>,
    /// Milliseconds since 1970 at which the token ends.
    #[serde(default)]
    pub expires_ms: Option<u64>,
    /// This token's roles: `writer`, `auditor`, `marker`.
    pub roles: Vec<TokenRole>,
    /// Names of the objects that it keeps; empty: it is of the first release, which knows `pointer.json` and
    /// `owner-key.json`.
    #[serde(default)]
    pub objects: Vec<String>,
    /// It takes journals.
    #[serde(default)]
    pub journals: bool,
    /// It lists and reads removed files without restoring them.
    #[serde(default)]
    pub kept: bool,
    /// Bytes of zone metadata that this account's zones announced; none: it takes no such announcement.
    #[serde(default)]
    pub system_bytes: Option<u64>,
}

/// A right that a token grants. No role can purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenRole {
    /// Begin, append, seal, put objects, restore removed sectors.
    Writer,
    /// Read, list, prove.
    Auditor,
    /// Mark sectors for removal.
    Marker,
}

impl TokenRole {
    pub const ALL: [TokenRole; 3] = [TokenRole::Writer, TokenRole::Auditor, TokenRole::Marker];

    pub fn name(self) -> &'static str {
        match self {
            TokenRole::Writer => "writer",
            TokenRole::Auditor => "auditor",
            TokenRole::Marker => "marker",
        }
    }

    pub fn parse(text: &str) -> Result<TokenRole, Text> {
        let all = TokenRole::ALL.into_iter();
        all.clone().find(|r| r.name().eq_ignore_ascii_case(text)).ok_or_else(|| t!("writer, auditor or marker"))
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ZoneList {
    pub zones: Vec<ZoneAlias>,
}

/// One page of a listing, in the order of copies.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ListingPage {
    pub sectors: Vec<(CopyId, u64)>,
    pub foreign: u64,
    /// Ask again with `after` = the last copy of this page.
    pub more: bool,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct BegunUploads {
    pub incoming: Vec<CopyId>,
    pub more: bool,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct JournalPage {
    pub journals: Vec<(CopyId, u64)>,
    pub more: bool,
}

/// A sector or a journal that is kept only until its lock ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashEntry {
    pub copy: CopyId,
    pub len: u64,
    /// Seconds of trusted time until it is purged.
    pub locked_s: u64,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RemovedList {
    pub removed: Vec<TrashEntry>,
}

/// One version of a sector, of a piece of a journal, or of a key file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct KeptFile {
    /// Without its folder.
    pub name: String,
    pub version: String,
    pub len: u64,
    /// When it was written, by the target's wall clock.
    pub stored_ms: u64,
    /// It was removed or replaced.
    pub deleted: bool,
}

impl KeptFile {
    /// Its name in requests. Lists are sorted by it.
    pub fn path(&self) -> String {
        format!("{}/{}", self.name, self.version)
    }
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct KeptPage {
    pub files: Vec<KeptFile>,
    pub more: bool,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ReplacedObject {
    /// 16 hex digits: its name in requests.
    pub mark: String,
    pub len: u64,
    /// Seconds of trusted time until it is purged.
    pub locked_s: u64,
}

/// All of one name, the newest first.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ReplacedList {
    pub replaced: Vec<ReplacedObject>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ProofDigest {
    pub digest: Digest,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubReport {
    /// Seconds of trusted time since it ended; none: none has ended yet.
    pub age_s: Option<u64>,
    pub sectors: u64,
    /// Sealed sectors whose bytes are no longer those that were received.
    pub damaged: Vec<CopyId>,
    /// Sealed sectors without hashes: not uploaded through this server.
    pub unknown: u64,
    /// Files that parity has repaired since the server started. Release 0.3 does not say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mended: Vec<RepairedFile>,
}

/// A refusal: problem details (RFC 9457) with a code of ours.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ServerProblem {
    #[serde(rename = "type")]
    pub kind: String,
    pub title: Text,
    pub status: u16,
    pub code: ProblemCode,
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "expected-offset")]
    pub expected_offset: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "provided-offset")]
    pub provided_offset: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locked_s: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ProblemCode {
    /// No token, an unknown or expired one.
    Unauthorized,
    /// The token's role does not cover it, or the zone is another account's.
    Forbidden,
    NotFound,
    /// Another writer holds it, or too many are open.
    Busy,
    /// The offset is not at the sector's end.
    MismatchingOffset,
    /// The hold expired, and the upload is not this writer's.
    NotHeld,
    TooLarge,
    Quota,
    Full,
    Locked,
    /// Something that the server did not create is in its place.
    Foreign,
    /// The server's store is unavailable.
    Away,
    BadRequest,
    Store,
}

impl ProblemCode {
    pub fn status(self) -> u16 {
        match self {
            ProblemCode::Unauthorized => 401,
            ProblemCode::Forbidden => 403,
            ProblemCode::NotFound => 404,
            ProblemCode::Busy | ProblemCode::MismatchingOffset | ProblemCode::NotHeld => 409,
            ProblemCode::TooLarge => 413,
            ProblemCode::Locked => 423,
            ProblemCode::Quota | ProblemCode::Full => 507,
            ProblemCode::Away => 503,
            ProblemCode::BadRequest => 400,
            ProblemCode::Foreign | ProblemCode::Store => 500,
        }
    }
}
