//! Bootstrap RPC: one request and response between nodes that can have no link.
//!
//! A node uses it if the other does not know it yet, or if it has lost its own state. It proves both keys, creates no
//! link, and replaces none. The [`BootstrapHandler`] decides the response.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::timeout;
use zoneward_base::ids::NodeId;

use crate::endpoint::{EndpointCore, LinkSide, widen};
use crate::error::{CallError, CallRefusal, DialError, LinkFailure};
use crate::hints::plain;
use crate::limits::{BOOTSTRAP_LEN_MAX, DEADLINE_MS_MAX, HANDSHAKE_MS_MAX, RPC_BODY_MAX};
use crate::members::close;
use crate::rpc::{BoxFuture, FrameReadError, read_response, response_bytes};

/// Timeout of a member's whole bootstrap exchange.
const BOOTSTRAP_REQUEST: Duration = Duration::from_millis(DEADLINE_MS_MAX as u64);

/// A bootstrap caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BootstrapPeer {
    /// The key that TLS proved.
    pub key: [u8; 32],
    /// The member with that key, if there is one.
    pub member: Option<NodeId>,
    pub from: SocketAddr,
}

/// Serves bootstrap calls.
pub trait BootstrapHandler: Send + Sync + 'static {
    /// Whether a stranger may finish a handshake now. Members always may.
    fn accepts_unauthenticated(&self) -> bool;

    /// Answers a request of at most [`BOOTSTRAP_LEN_MAX`] bytes, which is untrusted input.
    fn answer(&self, visitor: BootstrapPeer, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>>;
}

/// Serves one bootstrap request. A non-member gets only the handshake timeout in all.
pub(crate) async fn host(core: &EndpointCore, connection: &quinn::Connection, key: [u8; 32]) {
    let member = core.members.snapshot().node_of(&key);
    let visitor = BootstrapPeer { key, member, from: plain(connection.remote_address()) };
    let wait = if member.is_some() { BOOTSTRAP_REQUEST } else { Duration::from_millis(HANDSHAKE_MS_MAX) };
    let code = match core
        .bootstrap_handler
        .get()
        .filter(|bootstrap_handler| member.is_some() || bootstrap_handler.accepts_unauthenticated())
    {
        Some(bootstrap_handler) => match timeout(wait, answer(bootstrap_handler.as_ref(), connection, visitor)).await {
            Ok(Some(())) => close::DONE,
            _ => close::REFUSED,
        },
        None if member.is_some() => close::REFUSED,
        None => close::NOT_MEMBER,
    };
    connection.close(code.into(), b"the door is closed");
}

async fn answer(
    bootstrap_handler: &dyn BootstrapHandler,
    connection: &quinn::Connection,
    visitor: BootstrapPeer,
) -> Option<()> {
    let (mut send, mut recv) = connection.accept_bi().await.ok()?;
    let body = recv.read_to_end(BOOTSTRAP_LEN_MAX).await.ok()?;
    send.write_all(&response_bytes(&bootstrap_handler.answer(visitor, body).await)).await.ok()?;
    send.finish().ok()?;
    // The caller closes once it has the whole response.
    connection.closed().await;
    Some(())
}

/// Sends the request on a bootstrap connection to `node`, and closes that.
pub(crate) async fn bootstrap_request(
    connection: &quinn::Connection,
    node: NodeId,
    body: &[u8],
) -> Result<Vec<u8>, CallError> {
    widen(connection, LinkSide::Dialing);
    let answer = timeout(BOOTSTRAP_REQUEST, ask(connection, node, body)).await;
    connection.close(close::DONE.into(), b"done");
    answer.unwrap_or(Err(CallError::Deadline { node, after: BOOTSTRAP_REQUEST }))
}

async fn ask(connection: &quinn::Connection, node: NodeId, body: &[u8]) -> Result<Vec<u8>, CallError> {
    let broken = |e: quinn::ConnectionError| CallError::Broken { node, source: LinkFailure::from(e) };
    let (mut send, mut recv) = connection.open_bi().await.map_err(broken)?;
    // After a failed write, the answer or the end of the connection tells why.
    if send.write_all(body).await.is_ok() {
        let _ = send.finish();
    }
    match read_response(&mut recv, RPC_BODY_MAX).await {
        Ok(answer) => answer.map_err(|source| CallError::Refused { node, source }),
        Err(FrameReadError::Lost(e)) => Err(broken(e)),
        Err(FrameReadError::Frame(source)) => Err(CallError::Frame { node, source }),
    }
}

impl CallError {
    /// True if the peer's release has no bootstrap RPC.
    pub fn lacks_bootstrap(&self) -> bool {
        // TLS has one alert for every protocol that it does not offer.
        matches!(self.dial(), Some(DialError::Broken(_, LinkFailure::NoJoins)))
    }
}
