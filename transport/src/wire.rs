//! The frames, to the byte (`docs/dev/transport.md`): pure encoders and decoders, no I/O.
//!
//! All numbers are little-endian. Every frame begins with four bytes that name its kind. Reserved bytes are zero.

use zoneward_base::ids::{NodeId, ZoneId};
use zoneward_base::message::messages;

use crate::limits::{BULK_LEN_MAX, DEADLINE_MS_MAX, RPC_BODY_MAX, TEXT_LEN_MAX};

pub const VERSION: u16 = 1;
pub const VERSION_MIN: u16 = 1;

pub(crate) const HELLO_LEN: usize = 72;
pub(crate) const REQUEST_LEN: usize = 20;
pub(crate) const RESPONSE_LEN: usize = 16;
pub(crate) const BULK_OPEN_LEN: usize = 64;
pub(crate) const MAGIC_LEN: usize = 4;

pub(crate) const HELLO: [u8; MAGIC_LEN] = *b"zwhi";
pub(crate) const REQUEST: [u8; MAGIC_LEN] = *b"zwrq";
pub(crate) const RESPONSE: [u8; MAGIC_LEN] = *b"zwrs";
pub(crate) const BULK_OPEN: [u8; MAGIC_LEN] = *b"zwbo";
/// Comes after the last byte of a bulk stream, to mark its end.
pub(crate) const BULK_END: [u8; MAGIC_LEN] = *b"zwbe";

#[messages]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkFrameError {
    #[error("the frame starts with {got:02x?}, not with {want:?}: the peer does not use this protocol")]
    Magic { got: [u8; 4], want: &'static str },
    #[error("the frame has version {got}, but this node supports {VERSION_MIN} to {VERSION}: upgrade the older node")]
    Version { got: u16 },
    #[error("the {what} of {got} bytes is over the limit of {max}")]
    TooLarge { what: &'static str, got: u64, max: u64 },
    #[error("the frame is damaged: {0}")]
    Damaged(&'static str),
    #[error("the peer stopped in the middle of a frame")]
    Cut,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u16)]
pub enum CallStatus {
    /// Success. The body is the answer.
    Ok = 0,
    /// The two sides have no version in common.
    WrongVersion = 1,
    /// The bytes are no complete frame.
    BadFrame = 2,
    TooLarge = 3,
    /// No service has this kind of call or this purpose of stream.
    UnknownKind = 4,
    /// Not finished in time. It may still have happened.
    Deadline = 5,
    /// All slots are taken now.
    Busy = 6,
    Refused = 7,
    WrongZone = 8,
    /// The peer's key does not belong to the node that it claims to be, or the peer wanted another node.
    WrongNode = 9,
    /// The peer shows an earlier start than before, so it runs on an old copy of its disk.
    StaleIncarnation = 10,
    Failed = 11,
    /// No such invite is open here. It belongs to another zone, was used, or was closed.
    InviteUnknown = 12,
    InviteExpired = 13,
    /// The proof was not made with the invite's secret.
    InviteProof = 14,
    /// The zone refused the invite, because it was used.
    InviteUsed = 15,
}

impl CallStatus {
    pub(crate) fn from_u16(n: u16) -> Option<Self> {
        use CallStatus::*;
        let all = [
            Ok,
            WrongVersion,
            BadFrame,
            TooLarge,
            UnknownKind,
            Deadline,
            Busy,
            Refused,
            WrongZone,
            WrongNode,
            StaleIncarnation,
            Failed,
            InviteUnknown,
            InviteExpired,
            InviteProof,
            InviteUsed,
        ];
        all.get(usize::from(n)).copied()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u16)]
pub enum CallRetry {
    /// No: the same request gets the same answer.
    Never = 0,
    /// Yes, after a while.
    Later = 1,
    /// Only after a person has done something.
    Operator = 2,
}

/// The first frame of each side on a connection. Its layout never changes, so that any two versions understand a
/// refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hello {
    pub version_min: u16,
    pub version_max: u16,
    pub zone: ZoneId,
    pub node: NodeId,
    /// The node to which the sender wants to talk.
    pub peer: NodeId,
    pub incarnation: u64,
    pub revision: u64,
}

impl Hello {
    pub fn to_bytes(self) -> [u8; HELLO_LEN] {
        let mut b = [0u8; HELLO_LEN];
        b[..4].copy_from_slice(&HELLO);
        b[4..6].copy_from_slice(&self.version_min.to_le_bytes());
        b[6..8].copy_from_slice(&self.version_max.to_le_bytes());
        b[8..24].copy_from_slice(&self.zone.0);
        b[24..40].copy_from_slice(&self.node.0);
        b[40..56].copy_from_slice(&self.peer.0);
        b[56..64].copy_from_slice(&self.incarnation.to_le_bytes());
        b[64..72].copy_from_slice(&self.revision.to_le_bytes());
        b
    }

    pub fn parse(b: &[u8; HELLO_LEN]) -> Result<Self, LinkFrameError> {
        magic(b, HELLO, "zwhi")?;
        let hello = Self {
            version_min: u16_at(b, 4),
            version_max: u16_at(b, 6),
            zone: ZoneId(array_at(b, 8)),
            node: NodeId(array_at(b, 24)),
            peer: NodeId(array_at(b, 40)),
            incarnation: u64::from_le_bytes(array_at(b, 56)),
            revision: u64::from_le_bytes(array_at(b, 64)),
        };
        if hello.version_min > hello.version_max {
            return Err(LinkFrameError::Damaged("the lowest version is above the highest"));
        }
        Ok(hello)
    }

    /// The version that both sides speak, if there is one.
    pub fn common_version(&self) -> Option<u16> {
        let v = self.version_max.min(VERSION);
        (v >= self.version_min && v >= VERSION_MIN).then_some(v)
    }
}

/// The header of a call. The body follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RequestHeader {
    pub kind: u16,
    pub deadline_ms: u32,
    pub body_len: u32,
}

impl RequestHeader {
    pub fn to_bytes(self) -> [u8; REQUEST_LEN] {
        let mut b = [0u8; REQUEST_LEN];
        b[..4].copy_from_slice(&REQUEST);
        b[4..6].copy_from_slice(&VERSION.to_le_bytes());
        b[6..8].copy_from_slice(&self.kind.to_le_bytes());
        b[12..16].copy_from_slice(&self.deadline_ms.to_le_bytes());
        b[16..20].copy_from_slice(&self.body_len.to_le_bytes());
        b
    }

    pub fn parse(b: &[u8; REQUEST_LEN]) -> Result<Self, LinkFrameError> {
        magic(b, REQUEST, "zwrq")?;
        version(b)?;
        zero(&b[8..12])?;
        let request = Self {
            kind: u16_at(b, 6),
            deadline_ms: u32::from_le_bytes(array_at(b, 12)),
            body_len: u32::from_le_bytes(array_at(b, 16)),
        };
        if request.deadline_ms == 0 || request.deadline_ms > DEADLINE_MS_MAX {
            return Err(LinkFrameError::Damaged("the deadline is zero or over the limit"));
        }
        limit("body", u64::from(request.body_len), RPC_BODY_MAX as u64)?;
        Ok(request)
    }
}

/// The header of every answer. The body follows; for a refusal, it is the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ResponseHeader {
    pub status: CallStatus,
    pub retry: CallRetry,
    pub body_len: u32,
}

impl ResponseHeader {
    pub fn to_bytes(self) -> [u8; RESPONSE_LEN] {
        let mut b = [0u8; RESPONSE_LEN];
        b[..4].copy_from_slice(&RESPONSE);
        b[4..6].copy_from_slice(&VERSION.to_le_bytes());
        b[6..8].copy_from_slice(&(self.status as u16).to_le_bytes());
        b[8..10].copy_from_slice(&(self.retry as u16).to_le_bytes());
        b[12..16].copy_from_slice(&self.body_len.to_le_bytes());
        b
    }

    /// Reads a header. `body_max` limits the body of a successful answer. The text of a refusal has a limit of its own.
    pub fn parse(b: &[u8; RESPONSE_LEN], body_max: usize) -> Result<Self, LinkFrameError> {
        magic(b, RESPONSE, "zwrs")?;
        version(b)?;
        zero(&b[10..12])?;
        let status = CallStatus::from_u16(u16_at(b, 6)).ok_or(LinkFrameError::Damaged("unknown status"))?;
        let retry = match u16_at(b, 8) {
            0 => CallRetry::Never,
            1 => CallRetry::Later,
            2 => CallRetry::Operator,
            _ => return Err(LinkFrameError::Damaged("unknown retry advice")),
        };
        let body_len = u32::from_le_bytes(array_at(b, 12));
        let max = if status == CallStatus::Ok { body_max } else { TEXT_LEN_MAX };
        limit("answer", u64::from(body_len), max as u64)?;
        Ok(Self { status, retry, body_len })
    }
}

/// The header of a bulk stream. `length` bytes follow, then the end mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BulkOpen {
    /// The service that receives the stream.
    pub purpose: u16,
    /// The subject of the stream, such as a copy, a sector or a snapshot. The service defines its meaning.
    pub id: [u8; 16],
    /// A second id, or zero.
    pub id2: [u8; 16],
    /// The first byte's offset in that subject.
    pub offset: u64,
    /// Number of bytes that follow.
    pub length: u64,
}

impl BulkOpen {
    pub(crate) fn to_bytes(self) -> [u8; BULK_OPEN_LEN] {
        let mut b = [0u8; BULK_OPEN_LEN];
        b[..4].copy_from_slice(&BULK_OPEN);
        b[4..6].copy_from_slice(&VERSION.to_le_bytes());
        b[6..8].copy_from_slice(&self.purpose.to_le_bytes());
        b[16..32].copy_from_slice(&self.id);
        b[32..48].copy_from_slice(&self.id2);
        b[48..56].copy_from_slice(&self.offset.to_le_bytes());
        b[56..64].copy_from_slice(&self.length.to_le_bytes());
        b
    }

    pub(crate) fn parse(b: &[u8; BULK_OPEN_LEN]) -> Result<Self, LinkFrameError> {
        magic(b, BULK_OPEN, "zwbo")?;
        version(b)?;
        zero(&b[8..16])?;
        let open = Self {
            purpose: u16_at(b, 6),
            id: array_at(b, 16),
            id2: array_at(b, 32),
            offset: u64::from_le_bytes(array_at(b, 48)),
            length: u64::from_le_bytes(array_at(b, 56)),
        };
        open.check()?;
        Ok(open)
    }

    pub(crate) fn check(&self) -> Result<(), LinkFrameError> {
        limit("bulk stream", self.length, BULK_LEN_MAX)?;
        if self.offset.checked_add(self.length).is_none() {
            return Err(LinkFrameError::Damaged("offset plus length overflows"));
        }
        Ok(())
    }
}

fn magic(b: &[u8], want: [u8; MAGIC_LEN], name: &'static str) -> Result<(), LinkFrameError> {
    let got: [u8; MAGIC_LEN] = array_at(b, 0);
    if got == want { Ok(()) } else { Err(LinkFrameError::Magic { got, want: name }) }
}

fn version(b: &[u8]) -> Result<(), LinkFrameError> {
    let got = u16_at(b, 4);
    if (VERSION_MIN..=VERSION).contains(&got) { Ok(()) } else { Err(LinkFrameError::Version { got }) }
}

fn zero(b: &[u8]) -> Result<(), LinkFrameError> {
    if b.iter().all(|b| *b == 0) { Ok(()) } else { Err(LinkFrameError::Damaged("reserved bytes are not zero")) }
}

fn limit(what: &'static str, got: u64, max: u64) -> Result<(), LinkFrameError> {
    if got <= max { Ok(()) } else { Err(LinkFrameError::TooLarge { what, got, max }) }
}

fn u16_at(b: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(array_at(b, at))
}

/// `N` bytes from `at`. Callers use offsets inside fixed-length frames.
fn array_at<const N: usize>(b: &[u8], at: usize) -> [u8; N] {
    let mut out = [0u8; N];
    out.copy_from_slice(&b[at..at + N]);
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_decoded_frame_encodes_to_the_same_bytes(raw in any::<[u8; HELLO_LEN]>(), fix in 0u8..16) {
            // Almost valid frames get further than noise.
            let mut b = raw;
            for (bit, m) in [(1, HELLO), (2, REQUEST), (4, RESPONSE), (8, BULK_OPEN)] {
                if fix & bit != 0 { b[..4].copy_from_slice(&m); b[4..6].copy_from_slice(&1u16.to_le_bytes()); }
            }
            if fix & 1 == 0 && fix != 0 { b[8..12].fill(0); b[12..16].fill(0); }
            if let Ok(h) = Hello::parse(&b) { prop_assert_eq!(h.to_bytes(), b); }
            let r: [u8; REQUEST_LEN] = array_at(&b, 0);
            if let Ok(h) = RequestHeader::parse(&r) { prop_assert_eq!(h.to_bytes(), r); }
            let r: [u8; RESPONSE_LEN] = array_at(&b, 0);
            if let Ok(h) = ResponseHeader::parse(&r, RPC_BODY_MAX) { prop_assert_eq!(h.to_bytes(), r); }
            let r: [u8; BULK_OPEN_LEN] = array_at(&b, 0);
            if let Ok(h) = BulkOpen::parse(&r) { prop_assert_eq!(h.to_bytes(), r); }
        }

        #[test]
        fn every_frame_is_decoded_unchanged(
            kind: u16, deadline_ms in 1..=DEADLINE_MS_MAX, body_len in 0..=RPC_BODY_MAX as u32
        ) {
            let r = RequestHeader { kind, deadline_ms, body_len };
            prop_assert_eq!(RequestHeader::parse(&r.to_bytes()), Ok(r));
        }
    }

    #[test]
    fn the_example_in_the_documentation_has_the_real_bytes() {
        let r = RequestHeader { kind: 0x0201, deadline_ms: 0x0102, body_len: 3 };
        assert_eq!(r.to_bytes(), *b"zwrq\x01\0\x01\x02\0\0\0\0\x02\x01\0\0\x03\0\0\0");
        let r = ResponseHeader { status: CallStatus::UnknownKind, retry: CallRetry::Operator, body_len: 5 };
        assert_eq!(r.to_bytes(), *b"zwrs\x01\0\x04\0\x02\0\0\0\x05\0\0\0");
        assert_eq!(ResponseHeader::parse(&r.to_bytes(), 0), Ok(r));
        // The example in `docs/dev/transport.md`.
        let page = include_str!("../../docs/dev/transport.md");
        let question = RequestHeader { kind: 1, deadline_ms: 250, body_len: 2 }.to_bytes();
        let answer = ResponseHeader { status: CallStatus::Ok, retry: CallRetry::Never, body_len: 2 }.to_bytes();
        for bytes in [[&question[..], b"hi"].concat(), [&answer[..], b"ok"].concat()] {
            let hex = zoneward_base::ids::hex(&bytes);
            assert!(page.lines().any(|l| l.replace(' ', "") == hex), "the page does not show {hex}");
        }
    }

    #[test]
    fn each_kind_of_invalid_frame_has_an_error_of_its_own() {
        let good = RequestHeader { kind: 1, deadline_ms: 1, body_len: 1 }.to_bytes();
        let bent = |at: usize, v: u8| {
            let mut b = good;
            b[at] = v;
            RequestHeader::parse(&b)
        };
        assert!(matches!(bent(0, b'x'), Err(LinkFrameError::Magic { .. })));
        assert_eq!(bent(4, 9), Err(LinkFrameError::Version { got: 9 }));
        assert_eq!(bent(4, 0), Err(LinkFrameError::Version { got: 0 }));
        assert!(matches!(bent(8, 1), Err(LinkFrameError::Damaged(_))));
        assert!(matches!(bent(15, 1), Err(LinkFrameError::Damaged(_))));
        assert!(matches!(bent(19, 1), Err(LinkFrameError::TooLarge { .. })));
        let long =
            ResponseHeader { status: CallStatus::Refused, retry: CallRetry::Never, body_len: TEXT_LEN_MAX as u32 + 1 };
        assert!(matches!(ResponseHeader::parse(&long.to_bytes(), RPC_BODY_MAX), Err(LinkFrameError::TooLarge { .. })));
        let open = BulkOpen { purpose: 1, id: [0; 16], id2: [0; 16], offset: u64::MAX, length: 1 };
        assert!(matches!(BulkOpen::parse(&open.to_bytes()), Err(LinkFrameError::Damaged(_))));
    }

    #[test]
    fn both_sides_choose_their_highest_common_version() {
        let h = |version_min, version_max| Hello {
            version_min,
            version_max,
            zone: ZoneId([1; 16]),
            node: NodeId([2; 16]),
            peer: NodeId([3; 16]),
            incarnation: 4,
            revision: 5,
        };
        assert_eq!(h(1, 7).common_version(), Some(1));
        assert_eq!(h(2, 7).common_version(), None);
        assert_eq!(h(0, 0).common_version(), None);
        assert!(Hello::parse(&h(2, 1).to_bytes()).is_err());
    }
}
