//! Errors between two nodes, and whether trying again helps.

use std::net::SocketAddr;
use std::time::Duration;

use zoneward_base::ids::NodeId;
use zoneward_base::message::{Text, messages};

use crate::limits::TEXT_LEN_MAX;
use crate::members::close;
use crate::tls::TlsError;
use crate::wire::{CallRetry, CallStatus, LinkFrameError};

/// A service's refusal, as it travels to the caller.
#[messages]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct CallRefusal {
    /// The reason as one word.
    pub status: CallStatus,
    pub retry: CallRetry,
    /// The text for a person: what failed, why, and what to do. It is cut at [`TEXT_LEN_MAX`] bytes, and holds no
    /// secrets.
    pub text: Text,
}

impl CallRefusal {
    pub fn new(retry: CallRetry, text: impl Into<Text>) -> Self {
        Self::with(CallStatus::Refused, retry, text)
    }

    pub(crate) fn with(status: CallStatus, retry: CallRetry, text: impl Into<Text>) -> Self {
        Self { status, retry, text: text.into().shortened(TEXT_LEN_MAX - '…'.len_utf8()) }
    }
}

impl From<LinkFrameError> for CallRefusal {
    fn from(e: LinkFrameError) -> Self {
        let status = match e {
            LinkFrameError::Version { .. } => CallStatus::WrongVersion,
            LinkFrameError::TooLarge { .. } => CallStatus::TooLarge,
            LinkFrameError::Magic { .. } | LinkFrameError::Damaged(_) | LinkFrameError::Cut => CallStatus::BadFrame,
        };
        let retry = if status == CallStatus::WrongVersion { CallRetry::Operator } else { CallRetry::Never };
        Self::with(status, retry, Text::of(&e))
    }
}

#[messages]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkFailure {
    #[error("it rejected this node's key: it does not, or no longer, recognize this node as a member")]
    KeyRefused,
    #[error("its key does not match the member list: something else is responding at this address")]
    OtherKey,
    #[error("it is not accepting new nodes: it has no open invite")]
    NoJoins,
    #[error("this node closed the connection: the peer was removed from the zone, or this node is stopping")]
    ClosedHere,
    #[error("another connection replaced this one: is another machine running with this node's identity?")]
    Replaced,
    #[error("it stopped")]
    Stopped,
    #[error("nothing was received from it")]
    Silent,
    #[error("it no longer recognizes this connection: it restarted, or closed the connection")]
    Forgotten,
    #[error("it is too busy with other nodes")]
    Crowded,
    #[error("{0}")]
    Other(Text),
}

/// TLS alert numbers as QUIC carries them (RFC 9001 §4.8).
const ALERT: u64 = 0x100;
const ACCESS_DENIED: u64 = ALERT + 49;
const NO_APPLICATION_PROTOCOL: u64 = ALERT + 120;

impl From<quinn::ConnectionError> for LinkFailure {
    fn from(e: quinn::ConnectionError) -> Self {
        use quinn::ConnectionError::*;
        match e {
            TransportError(e) if u64::from(e.code) == ACCESS_DENIED => Self::OtherKey,
            TransportError(e) => Self::Other(Text::of(&e)),
            ConnectionClosed(c) => match u64::from(c.error_code) {
                ACCESS_DENIED => Self::KeyRefused,
                NO_APPLICATION_PROTOCOL => Self::NoJoins,
                2 => Self::Crowded, // CONNECTION_REFUSED of RFC 9000.
                _ => Self::Other(Text::of(&c)),
            },
            ApplicationClosed(c) => match u32::try_from(c.error_code.into_inner()) {
                Ok(close::NOT_MEMBER) => Self::KeyRefused,
                Ok(close::REPLACED) => Self::Replaced,
                Ok(close::SHUTDOWN) => Self::Stopped,
                _ => Self::Other(Text::of(&c)),
            },
            LocallyClosed => Self::ClosedHere,
            TimedOut => Self::Silent,
            Reset => Self::Forgotten,
            e @ (VersionMismatch | CidsExhausted) => Self::Other(Text::of(&e)),
        }
    }
}

/// Why one address did not lead to the node.
#[messages]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    #[error("cannot connect to the address {0}: {1}")]
    Address(SocketAddr, Text),
    #[error("no response from {0} within {1:?}: is the node running, and does the firewall allow UDP?")]
    TimedOut(SocketAddr, Duration),
    #[error("{0} aborted the connection: {1}")]
    Broken(SocketAddr, LinkFailure),
    #[error("{0} refused the connection: {1}")]
    Refused(SocketAddr, CallRefusal),
    #[error("{0} sent something other than a handshake: {1}")]
    Frame(SocketAddr, LinkFrameError),
    #[error("the node has no known address")]
    NoAddress,
    #[error("cannot resolve the name {0}: is it spelled correctly, and does the DNS server respond?")]
    Name(String),
    #[error("the last connection attempt failed, and the next is in {0:?}: {1}")]
    Waiting(Duration, Box<DialError>),
    #[error("{0}")]
    Tls(Text),
}

impl From<TlsError> for DialError {
    fn from(e: TlsError) -> Self {
        Self::Tls(Text::of(&e))
    }
}

#[messages]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    #[error("node {0} is not a member of this zone")]
    NotMember(NodeId),
    #[error("node {node} cannot be reached: {source}")]
    Unreachable { node: NodeId, source: DialError },
    #[error("node {node} did not respond within {after:?}; the request may still take effect")]
    Deadline { node: NodeId, after: Duration },
    #[error("the deadline of {0:?} is zero or over the limit")]
    BadDeadline(Duration),
    #[error(
        "the {what} for node {node} has {got} bytes, over the limit of {max}: send it as a bulk stream or in parts"
    )]
    TooLarge { node: NodeId, what: &'static str, got: u64, max: u64 },
    #[error("node {node} refused: {source}")]
    Refused { node: NodeId, source: CallRefusal },
    #[error("the connection to node {node} was lost: {source}; the request may still take effect")]
    Broken { node: NodeId, source: LinkFailure },
    #[error("node {node} sent an invalid response: {source}")]
    Frame { node: NodeId, source: LinkFrameError },
    #[error("{got} bytes were written to a bulk stream to node {node} that was opened for {want}")]
    Length { node: NodeId, got: u64, want: u64 },
    #[error("cannot read the data to send to node {node}: {text}")]
    Source { node: NodeId, text: Text },
    #[error("this node's connections are closed")]
    Closed,
}

impl CallError {
    pub fn retry(&self) -> CallRetry {
        match self {
            Self::Unreachable { source, .. } => source.retry(),
            Self::Refused { source, .. } => source.retry,
            Self::Broken { source, .. } => source.retry(),
            Self::Deadline { .. } | Self::Source { .. } => CallRetry::Later,
            Self::NotMember(_)
            | Self::BadDeadline(_)
            | Self::TooLarge { .. }
            | Self::Frame { .. }
            | Self::Length { .. }
            | Self::Closed => CallRetry::Never,
        }
    }

    pub fn key_refused(&self) -> bool {
        matches!(self, Self::Broken { source: LinkFailure::KeyRefused, .. })
            || self.dial().is_some_and(DialError::key_refused)
    }

    /// Why the last dial failed, if that is the reason.
    pub(crate) fn dial(&self) -> Option<&DialError> {
        let Self::Unreachable { source, .. } = self else { return None };
        let mut dial = source;
        while let DialError::Waiting(_, last) = dial {
            dial = last;
        }
        Some(dial)
    }

    /// True if the peer may have done the work in spite of the error. After a time-out, the outcome is unknown.
    pub fn outcome_unknown(&self) -> bool {
        match self {
            Self::Deadline { .. } | Self::Broken { .. } | Self::Frame { .. } => true,
            Self::Refused { source, .. } => matches!(source.status, CallStatus::Deadline | CallStatus::Failed),
            _ => false,
        }
    }
}

impl DialError {
    pub fn key_refused(&self) -> bool {
        matches!(self, Self::Broken(_, LinkFailure::KeyRefused))
    }

    /// True if the peer has seen a later start of this node.
    pub fn start_refused(&self) -> bool {
        matches!(self, Self::Refused(_, refusal) if refusal.status == CallStatus::StaleIncarnation)
    }

    fn retry(&self) -> CallRetry {
        match self {
            Self::Broken(_, b) => b.retry(),
            Self::Refused(_, r) => r.retry,
            Self::Waiting(_, e) => e.retry(),
            Self::NoAddress | Self::Tls(_) => CallRetry::Operator,
            Self::Address(..) | Self::Name(_) | Self::TimedOut(..) | Self::Frame(..) => CallRetry::Later,
        }
    }
}

impl LinkFailure {
    fn retry(&self) -> CallRetry {
        match self {
            Self::KeyRefused | Self::OtherKey | Self::ClosedHere | Self::Replaced | Self::NoJoins => {
                CallRetry::Operator
            }
            Self::Stopped | Self::Silent | Self::Forgotten | Self::Crowded | Self::Other(_) => CallRetry::Later,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_cut_between_characters() {
        let r = CallRefusal::new(CallRetry::Never, Text::plain("ä".repeat(TEXT_LEN_MAX)));
        assert!(r.text.english().len() <= TEXT_LEN_MAX && r.text.english().len() > TEXT_LEN_MAX - 4);
    }
}
