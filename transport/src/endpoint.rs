//! This node's end of all links: one UDP socket that serves members and dials them on demand. While an invite is open,
//! new nodes can join through it. Only TLS and the [`BootstrapHandler`] parse any bytes from non-members.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quinn::congestion::CubicConfig;
use quinn::{MtuDiscoveryConfig, TransportConfig, VarInt};
use socket2::{Domain, SockRef, Socket, Type};
use tokio::time::{Instant, timeout_at};
use zoneward_base::crypto::fill_random;
use zoneward_base::ids::NodeId;
use zoneward_base::message::messages;

use crate::bootstrap_rpc::{self, BootstrapHandler};
use crate::bulk::{self, BulkSender};
use crate::dial::{Dialer, PeerHints, PeerInfo};
use crate::error::CallError;
use crate::handshake_limit::HandshakeGate;
use crate::hints::HintOrigin;
use crate::identity::NodeIdentity;
use crate::invite::{InviteCode, TokenHash};
use crate::join::{JoinHost, OpenInvites, TooManyInvites};
use crate::limits::*;
use crate::members::{MemberView, close};
use crate::rpc::{BoxFuture, RpcCaller, RpcServices, check_call};
use crate::serve;
use crate::tls::{NodeKey, TlsError};
use crate::wire::BulkOpen;

/// Returns the time in seconds since 1970. Only the expiry of invites depends on it.
pub type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

pub fn system_clock() -> Clock {
    Arc::new(|| SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs()))
}

pub struct EndpointConfig {
    pub identity: Arc<NodeIdentity>,
    /// The members that may connect.
    pub members: MemberView,
    /// The number of this start. It grows with each start, and is durable before a peer sees it.
    pub incarnation: u64,
    pub services: RpcServices,
    /// The clock by which invites expire.
    pub clock: Clock,
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error("cannot listen on UDP {addr}: is the port free, and does the address belong to this machine?")]
    Socket { addr: SocketAddr, source: std::io::Error },
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("the maximum UDP payload of {UDP_PAYLOAD_MAX} bytes was not accepted: this build of zoneward is broken")]
    Payload,
}

/// Shared by all parts of an endpoint.
pub(crate) struct EndpointCore {
    pub identity: Arc<NodeIdentity>,
    pub members: MemberView,
    pub incarnation: u64,
    pub services: RpcServices,
    pub clock: Clock,
    pub gate: HandshakeGate,
    pub desk: OpenInvites,
    pub bootstrap_handler: OnceLock<Arc<dyn BootstrapHandler>>,
}

impl EndpointCore {
    pub fn key(&self) -> NodeKey {
        self.identity.clone()
    }
}

struct Inner {
    core: Arc<EndpointCore>,
    socket: quinn::Endpoint,
    local: SocketAddr,
    dialer: Arc<Dialer>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.socket.close(close::SHUTDOWN.into(), b"stopping");
    }
}

/// The endpoint. Clones share it, and dropping the last one closes it.
#[derive(Clone)]
pub struct Endpoint(Arc<Inner>);

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Endpoint({} on {})", self.0.core.identity.node(), self.0.local)
    }
}

impl Endpoint {
    /// Listens on `addr` (port 0: any free port) and serves. Must be called inside a tokio runtime.
    pub fn bind(addr: SocketAddr, config: EndpointConfig) -> Result<Self, BindError> {
        let EndpointConfig { identity, members, incarnation, services, clock } = config;
        let gate = HandshakeGate::default();
        let desk = OpenInvites::default();
        let bootstrap_handler = OnceLock::new();
        let core =
            Arc::new(EndpointCore { identity, members, incarnation, services, clock, gate, desk, bootstrap_handler });
        let configs = serve::ServerConfigs::new(&core)?;
        let socket = open_socket(addr, Some(configs.members.clone()))?;
        let local = socket.local_addr().map_err(|source| BindError::Socket { addr, source })?;
        let dialer = Arc::new(Dialer::new(core.clone(), socket.clone()));
        tokio::spawn(serve::accept(core.clone(), Arc::downgrade(&dialer), socket.clone(), configs));
        Ok(Self(Arc::new(Inner { core, socket, local, dialer })))
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.0.local
    }

    /// Replaces the hints of one origin for `node`, each `host:port`. One name and [`ADDRESSES_MAX`] addresses count.
    pub fn set_hints(&self, node: NodeId, origin: HintOrigin, places: &[String]) -> Result<(), CallError> {
        self.0.dialer.peer(node)?.set_hints(origin, places);
        Ok(())
    }

    /// Sets the addresses that the membership has for `node`.
    pub fn set_addresses(&self, node: NodeId, addresses: &[SocketAddr]) -> Result<(), CallError> {
        self.set_hints(node, HintOrigin::Record, &addresses.iter().map(SocketAddr::to_string).collect::<Vec<_>>())
    }

    /// Where `node` is looked for.
    pub fn hints(&self, node: NodeId) -> PeerHints {
        self.0.dialer.peer(node).map(|peer| peer.hints()).unwrap_or_default()
    }

    /// The address of `node`, if this node has a link to it.
    pub fn linked_at(&self, node: NodeId) -> Option<SocketAddr> {
        self.0.dialer.peer(node).ok()?.linked_at()
    }

    /// Dials a member that has no link, and does not wait. Must be called inside a tokio runtime.
    pub fn look_for(&self, node: NodeId) {
        if let Ok(peer) = self.0.dialer.peer(node) {
            self.0.dialer.look_for(peer);
        }
    }

    /// Moves to another address without notifying the peers, as after a new lease.
    #[cfg(test)]
    pub(crate) fn move_to(&self, socket: UdpSocket) {
        self.0.socket.rebind(socket).unwrap();
    }

    /// Dials `node` at `addr` now, even after failures, unless a link is open, and remembers the address. Returns only
    /// after the node itself has accepted this one, because a TLS handshake alone does not show that.
    pub async fn connect(&self, node: NodeId, addr: SocketAddr) -> Result<PeerInfo, CallError> {
        let peer = self.0.dialer.peer(node)?;
        peer.prefer_address(addr);
        let link = self.0.dialer.link(&peer, true).await;
        link.map(|l| l.info).map_err(|source| CallError::Unreachable { node, source })
    }

    /// Calls the service `kind` of `node`, and dials first if needed. During the wait after a failed dial, it fails at
    /// once.
    pub async fn call(&self, node: NodeId, kind: u16, body: &[u8], deadline: Duration) -> Result<Vec<u8>, CallError> {
        self.call_with_parts(node, kind, &[Bytes::copy_from_slice(body)], deadline).await
    }

    /// Like [`Self::call`], for a long body. Its parts are sent without a copy.
    pub async fn call_with_parts(
        &self,
        node: NodeId,
        kind: u16,
        body: &[Bytes],
        deadline: Duration,
    ) -> Result<Vec<u8>, CallError> {
        check_call(node, crate::rpc::len_of(body), deadline)?;
        let until = Instant::now() + deadline;
        let peer = self.0.dialer.peer(node)?;
        let ready = async {
            let slot = peer.limits.lane(kind).calls.clone().acquire_owned().await.map_err(|_| CallError::Closed)?;
            let link = self.0.dialer.link(&peer, false).await;
            Ok((slot, link.map_err(|source| CallError::Unreachable { node, source })?))
        };
        let (_slot, link) =
            timeout_at(until, ready).await.unwrap_or(Err(CallError::Deadline { node, after: deadline }))?;
        crate::rpc::call(&link.connection, node, kind, body, until, deadline).await
    }

    /// Opens a bulk stream to `node`. Waits while [`BULK_PER_PEER_MAX`] are open.
    pub async fn open_bulk(&self, node: NodeId, open: BulkOpen) -> Result<BulkSender, CallError> {
        bulk::check_open(node, &open)?;
        let peer = self.0.dialer.peer(node)?;
        let slot = peer.limits.bulk.clone().acquire_owned().await.map_err(|_| CallError::Closed)?;
        let link = self.0.dialer.link(&peer, false).await.map_err(|source| CallError::Unreachable { node, source })?;
        bulk::open(&link.connection, node, open, slot).await
    }

    /// Lets `bootstrap_handler` answer all bootstrap requests. Only the first one counts.
    pub fn set_bootstrap_handler(&self, bootstrap_handler: Arc<dyn BootstrapHandler>) {
        self.0.core.bootstrap_handler.get_or_init(|| bootstrap_handler);
    }

    /// Sends one bootstrap request to `node`, on its own connection. It needs no link, and creates none.
    pub async fn bootstrap_request(&self, node: NodeId, body: &[u8]) -> Result<Vec<u8>, CallError> {
        let peer = self.0.dialer.peer(node)?;
        let connection =
            self.0.dialer.bootstrap_handler(&peer).await.map_err(|source| CallError::Unreachable { node, source })?;
        bootstrap_rpc::bootstrap_request(&connection, node, body).await
    }

    /// Opens `invite` on this node, until it expires, is used, or is closed. `host` speaks for the zone.
    pub fn open_invite(&self, invite: &InviteCode, host: Arc<dyn JoinHost>) -> Result<(), TooManyInvites> {
        self.0.core.desk.open(invite, host, (self.0.core.clock)())
    }

    pub fn close_invite(&self, token: &TokenHash) {
        self.0.core.desk.close(token, (self.0.core.clock)());
    }

    /// Unfinished handshakes with non-members.
    #[cfg(test)]
    pub(crate) fn strangers(&self) -> usize {
        self.0.core.gate.strangers()
    }

    /// Closes all links. Waits until the peers know, but at most [`LAST_WORD_MS_MAX`].
    pub async fn close(&self) {
        self.0.socket.close(close::SHUTDOWN.into(), b"stopping");
        let wait = Duration::from_millis(LAST_WORD_MS_MAX);
        let _ = tokio::time::timeout(wait, self.0.socket.wait_idle()).await; // Peers that are gone are not waited for.
    }
}

impl RpcCaller for Endpoint {
    fn send(
        &self,
        to: NodeId,
        kind: u16,
        body: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>> {
        Box::pin(async move { self.call_with_parts(to, kind, &[body.into()], deadline).await })
    }
}

/// Opens the UDP socket. Without a server configuration, it can only dial.
pub(crate) fn open_socket(addr: SocketAddr, server: Option<quinn::ServerConfig>) -> Result<quinn::Endpoint, BindError> {
    let failed = |source| BindError::Socket { addr, source };
    let mut reset_key = zeroize::Zeroizing::new([0u8; 64]);
    fill_random(&mut *reset_key);
    let reset_key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, &*reset_key);
    let mut config = quinn::EndpointConfig::new(Arc::new(reset_key));
    config.max_udp_payload_size(UDP_PAYLOAD_MAX).map_err(|_| BindError::Payload)?;
    let socket = bind_udp(addr).map_err(failed)?;
    SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER_LEN).map_err(failed)?;
    quinn::Endpoint::new(config, server, socket, Arc::new(quinn::TokioRuntime)).map_err(failed)
}

/// Binds a socket. `[::]` means both families whatever the system's default is, and IPv4 on a system without IPv6.
fn bind_udp(addr: SocketAddr) -> io::Result<UdpSocket> {
    if addr.ip() != Ipv6Addr::UNSPECIFIED {
        return UdpSocket::bind(addr);
    }
    match Socket::new(Domain::IPV6, Type::DGRAM, None) {
        Ok(socket) => {
            socket.set_only_v6(false)?;
            socket.bind(&addr.into())?;
            Ok(socket.into())
        }
        Err(e) => {
            tracing::info!(error = %e, "this system has no IPv6: only IPv4 is used");
            UdpSocket::bind((Ipv4Addr::UNSPECIFIED, addr.port()))
        }
    }
}

/// The side of a connection on which this node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkSide {
    /// This node asks. The peer may open no streams.
    Dialing,
    /// This node answers.
    Serving,
}

/// Flow control, time-outs and packet sizes. Each peer begins with a non-member's small windows; see [`widen`].
pub(crate) fn transport(side: LinkSide) -> Arc<TransportConfig> {
    let mut mtu = MtuDiscoveryConfig::default();
    mtu.upper_bound(UDP_PAYLOAD_MAX);
    let mut congestion = CubicConfig::default();
    congestion.initial_window(INITIAL_SEND_WINDOW);
    let mut t = TransportConfig::default();
    t.max_concurrent_bidi_streams(VarInt::from_u32(if side == LinkSide::Serving { 2 } else { 0 }))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(STRANGER_WINDOW))
        .send_window(SEND_WINDOW)
        .congestion_controller_factory(Arc::new(congestion))
        .initial_rtt(Duration::from_millis(INITIAL_RTT_MS))
        .initial_mtu(UDP_PAYLOAD_MIN)
        .mtu_discovery_config(Some(mtu))
        .max_idle_timeout(Some(VarInt::from_u32(IDLE_MS_MAX).into()))
        .keep_alive_interval(Some(Duration::from_millis(KEEP_ALIVE_MS)));
    Arc::new(t)
}

/// Gives a peer the windows of a member, and streams for all its calls and bulk streams, and one for the hello.
pub(crate) fn widen(connection: &quinn::Connection, side: LinkSide) {
    if side == LinkSide::Serving {
        let streams = (RAFT_PER_PEER_MAX + RPC_PER_PEER_MAX + BULK_PER_PEER_MAX + 1) as u32;
        connection.set_max_concurrent_bi_streams(VarInt::from_u32(streams));
    }
    connection.set_receive_window(VarInt::from_u32(CONNECTION_WINDOW));
}
