//! Links that peers open: a limited handshake, the hello, then one task for each stream.

use std::sync::{Arc, Weak};
use std::time::Duration;

use quinn::{RecvStream, SendStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::{debug, warn};
use zoneward_base::ids::NodeId;
use zoneward_base::log_throttle::{LogThrottle, count};

use crate::bootstrap_rpc;
use crate::bulk;
use crate::dial::Dialer;
use crate::endpoint::{EndpointCore, LinkSide, transport, widen};
use crate::error::CallRefusal;
use crate::handshake_limit::GateVerdict;
use crate::join;
use crate::limits::{HANDSHAKE_MS_MAX, HEADER_MS_MAX, INCOMING_BYTES_MAX, INCOMING_MAX, LAST_WORD_MS_MAX};
use crate::members::{ConnectionEntry, LinkDirection, NotAdmitted, close};
use crate::rpc::{self, FrameReadError, PeerLimits, read_array, response_bytes};
use crate::tls::{self, ALPN, ALPN_BOOTSTRAP, ALPN_JOIN, TlsError, UnauthenticatedUses};
use crate::wire::{
    BULK_OPEN, CallRetry, CallStatus, HELLO, HELLO_LEN, Hello, LinkFrameError, MAGIC_LEN, REQUEST, VERSION, VERSION_MIN,
};

/// The TLS settings for peers: for members only, for bootstrap callers too, and for joining nodes too.
pub(crate) struct ServerConfigs {
    pub members: quinn::ServerConfig,
    pub polls: quinn::ServerConfig,
    pub joins: quinn::ServerConfig,
}

impl ServerConfigs {
    pub fn new(core: &EndpointCore) -> Result<Self, TlsError> {
        let make = |strangers| {
            let tls = tls::server(&core.key(), &core.members, strangers)?;
            let mut config = quinn::ServerConfig::with_crypto(tls);
            config
                .transport_config(transport(LinkSide::Serving))
                .max_incoming(INCOMING_MAX)
                .incoming_buffer_size_total(INCOMING_BYTES_MAX);
            Ok(config)
        };
        Ok(Self {
            members: make(UnauthenticatedUses::None)?,
            polls: make(UnauthenticatedUses::Knock)?,
            joins: make(UnauthenticatedUses::KnockOrJoin)?,
        })
    }
}

/// Accepts connections until the socket is closed.
pub(crate) async fn accept(
    core: Arc<EndpointCore>,
    dialer: Weak<Dialer>,
    socket: quinn::Endpoint,
    configs: ServerConfigs,
) {
    let [members, polls, joins] = [configs.members, configs.polls, configs.joins].map(Arc::new);
    while let Some(incoming) = socket.accept().await {
        let ip = incoming.remote_address().ip().to_canonical();
        let proven = incoming.remote_address_validated() || !incoming.may_retry();
        let entered = match core.gate.enter(ip, proven) {
            GateVerdict::Enter(entered) => entered,
            GateVerdict::Prove => {
                let _ = incoming.retry(); // Fails only if it may not be asked, which was looked at.
                continue;
            }
            GateVerdict::Refuse => {
                incoming.refuse();
                continue;
            }
        };
        let config = if core.desk.any_open((core.clock)()) {
            joins.clone()
        } else if core
            .bootstrap_handler
            .get()
            .is_some_and(|bootstrap_handler| bootstrap_handler.accepts_unauthenticated())
        {
            polls.clone()
        } else {
            members.clone()
        };
        let core = core.clone();
        let dialer = dialer.clone();
        tokio::spawn(async move {
            // TLS has told the peer why the handshake failed, so the peer can report it.
            let Ok(connecting) = incoming.accept_with(config) else { return };
            let wait = Duration::from_millis(HANDSHAKE_MS_MAX);
            let connection = match timeout(wait, connecting).await {
                Ok(Ok(connection)) => connection,
                Ok(Err(e)) => return debug!(%ip, error = %e, "handshake failed"),
                Err(_) => return debug!(%ip, "handshake not done in time"),
            };
            match tls::peer(&connection) {
                Some((protocol, key)) if protocol == ALPN_JOIN => {
                    join::host(&core, &connection, key).await;
                    drop(entered);
                }
                Some((protocol, key)) if protocol == ALPN_BOOTSTRAP => {
                    bootstrap_rpc::host(&core, &connection, key).await;
                    drop(entered);
                }
                Some((protocol, key)) if protocol == ALPN => {
                    let link = timeout(wait, meet(&core, &connection, key)).await;
                    drop(entered);
                    if let Ok(Some((node, admission))) = link {
                        core.gate.met(ip);
                        serve(&core, &dialer, &connection, node, key).await;
                        drop(admission);
                    }
                    connection.close(close::REFUSED.into(), b"no hello");
                }
                _ => connection.close(close::REFUSED.into(), b"no key or protocol"),
            }
        });
    }
}

/// Reads the peer's hello and answers it. `None` means that the connection was closed and the peer knows why.
async fn meet(core: &EndpointCore, connection: &quinn::Connection, key: [u8; 32]) -> Option<(NodeId, ConnectionEntry)> {
    // While an invite or bootstrap is open, TLS admits non-members. No byte of theirs is read.
    if core.members.snapshot().node_of(&key).is_none() {
        debug!(ip = %connection.remote_address().ip(), "a stranger was refused");
        connection.close(close::NOT_MEMBER.into(), b"not a member");
        return None;
    }
    let (mut send, mut recv) = connection.accept_bi().await.ok()?;
    let result = match read_array::<HELLO_LEN>(&mut recv).await {
        Err(FrameReadError::Lost(_)) => return None,
        Err(FrameReadError::Frame(e)) => Err(e.into()),
        Ok(bytes) => Hello::parse(&bytes).map_err(CallRefusal::from).and_then(|h| judge(core, connection, key, &h)),
    };
    let answer = match &result {
        Ok((hello, ..)) => Ok(hello.to_bytes().to_vec()),
        Err(refusal) => Err(refusal.clone()),
    };
    if result.is_ok() {
        widen(connection, LinkSide::Serving);
    }
    send.write_all(&response_bytes(&answer)).await.ok()?;
    send.finish().ok()?;
    match result {
        Ok((_, node, admission)) => Some((node, admission)),
        Err(refusal) => {
            told(core, connection, "link refused", &refusal);
            last_word(&mut send).await;
            connection.close(close::REFUSED.into(), b"refused");
            None
        }
    }
}

/// Logs that a peer was refused: once, and again when the reason changes or after an hour.
pub(crate) fn told(core: &EndpointCore, connection: &quinn::Connection, what: &'static str, refusal: &CallRefusal) {
    static SAID: LogThrottle = LogThrottle::new();
    let ip = connection.remote_address().ip().to_canonical();
    if let Some(more) = SAID.say((what, ip), &refusal.text, (core.clock)().saturating_mul(1000)) {
        warn!(%ip, error = %refusal.text, more = count(more), "{what}");
    }
}

/// Waits until the peer has received the last message. Otherwise, closing the connection could lose it.
pub(crate) async fn last_word(send: &mut SendStream) {
    let _ = timeout(Duration::from_millis(LAST_WORD_MS_MAX), send.stopped()).await; // Either way it is closed next.
}

fn judge(
    core: &EndpointCore,
    connection: &quinn::Connection,
    key: [u8; 32],
    theirs: &Hello,
) -> Result<(Hello, NodeId, ConnectionEntry), CallRefusal> {
    let members = core.members.snapshot();
    let us = core.identity.node();
    let node = theirs.node;
    let refuse = |status, text| Err(CallRefusal::with(status, CallRetry::Operator, text));
    if theirs.common_version().is_none() {
        let a = theirs.version_min;
        let b = theirs.version_max;
        let text = t!(
            "this node supports protocol versions {VERSION_MIN} to {VERSION}, not {a} to {b}: upgrade the older node"
        );
        return refuse(CallStatus::WrongVersion, text);
    }
    if theirs.zone != members.zone() {
        return refuse(CallStatus::WrongZone, t!("this node belongs to zone {}, not {}", members.zone(), theirs.zone));
    }
    if theirs.peer != us {
        return refuse(CallStatus::WrongNode, t!("this is node {us}, not {}: the address is wrong", theirs.peer));
    }
    match core.members.admit(node, &key, theirs.incarnation, LinkDirection::Accepted, connection) {
        Ok(admission) => {
            let zone = members.zone();
            let revision = members.revision();
            let incarnation = core.incarnation;
            let version_min = VERSION_MIN;
            let version_max = VERSION;
            let ours = Hello { version_min, version_max, zone, node: us, peer: node, incarnation, revision };
            Ok((ours, node, admission))
        }
        Err(NotAdmitted::NotMember) => {
            refuse(CallStatus::WrongNode, t!("the presented key does not belong to node {node}"))
        }
        Err(NotAdmitted::Stale { shown, known }) => {
            let text = t!(
                "node {node} reports start counter {shown}, but {known} was seen before: its disk was reverted to an \
                 older copy; join it again as a new node"
            );
            refuse(CallStatus::StaleIncarnation, text)
        }
    }
}

/// Serves a member's streams until the connection ends. Tasks that still run then are dropped.
async fn serve(
    core: &Arc<EndpointCore>,
    dialer: &Weak<Dialer>,
    connection: &quinn::Connection,
    node: NodeId,
    key: [u8; 32],
) {
    let limits = Arc::new(PeerLimits::new());
    let mut streams = JoinSet::new();
    let mut last = None;
    loop {
        // A node dials from the port on which it listens. Its address may change while the connection lasts.
        let from = connection.remote_address();
        if last.replace(from) != Some(from)
            && let Some(peer) = dialer.upgrade().and_then(|dialer| dialer.peer(node).ok())
        {
            peer.prefer_address(from);
        }
        tokio::select! {
            accepted = connection.accept_bi() => {
                let Ok((send, recv)) = accepted else { break };
                // A closed connection may still deliver streams that arrived earlier.
                if !core.members.is_member(node, &key) {
                    break;
                }
                let core = core.clone();
                let limits = limits.clone();
                streams.spawn(async move { stream(&core, send, recv, node, &limits).await });
            }
            _ = streams.join_next(), if !streams.is_empty() => {} // A panic ended its stream only.
        }
    }
}

async fn stream(core: &EndpointCore, mut send: SendStream, mut recv: RecvStream, node: NodeId, limits: &PeerLimits) {
    let first = timeout(Duration::from_millis(HEADER_MS_MAX), read_array::<MAGIC_LEN>(&mut recv)).await;
    let refusal: CallRefusal = match first {
        Ok(Ok(magic @ REQUEST)) => return rpc::serve(magic, send, recv, node, &core.services, limits).await,
        Ok(Ok(magic @ BULK_OPEN)) => return bulk::serve(magic, send, recv, node, &core.services, limits).await,
        Ok(Err(FrameReadError::Lost(_))) => return,
        Ok(Ok(HELLO)) => LinkFrameError::Damaged("a second handshake").into(),
        Ok(Ok(got)) => LinkFrameError::Magic { got, want: "zwrq or zwbo" }.into(),
        Err(_) | Ok(Err(FrameReadError::Frame(_))) => LinkFrameError::Cut.into(),
    };
    if send.write_all(&response_bytes(&Err(refusal))).await.is_ok() {
        let _ = send.finish(); // Whoever sent this may be gone already.
    }
}
