//! Links that this node opens: one for each peer. A link is opened on demand, and reopened with backoff when it breaks.
//! A dial tries all hints. A link that works is never dropped for another address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use zoneward_base::ids::NodeId;
use zoneward_base::message::Text;

use crate::endpoint::{EndpointCore, LinkSide, transport, widen};
use crate::error::{CallError, DialError, LinkFailure};
use crate::hints::{HintOrigin, Hints, plain};
use crate::limits::{BACKOFF_MS_MAX, BACKOFF_MS_MIN, DIAL_ADDRESSES_MAX, DIAL_MS_MAX, DIAL_STAGGER_MS, LOOKUPS_MAX};
use crate::members::{ConnectionEntry, LinkDirection, NotAdmitted, close};
use crate::rpc::{FrameReadError, PeerLimits, read_response};
use crate::tls::{self, ExpectedServer, SERVER_NAME};
use crate::wire::{HELLO_LEN, Hello, LinkFrameError, VERSION, VERSION_MIN};

const DIAL: Duration = Duration::from_millis(DIAL_MS_MAX);

/// A peer, as it described itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerInfo {
    pub node: NodeId,
    /// The protocol version that both sides speak.
    pub version: u16,
    /// The number of the peer's start.
    pub incarnation: u64,
    /// The revision of the peer's membership.
    pub revision: u64,
}

/// Where a peer is looked for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerHints {
    /// The names that each dial looks up.
    pub names: Vec<String>,
    /// The addresses, with those of the names.
    pub addresses: Vec<SocketAddr>,
    /// Why the last dial failed, unless a hint has come since.
    pub failure: Option<DialError>,
}

/// A connection that both sides have accepted.
pub(crate) struct Link {
    pub connection: quinn::Connection,
    pub info: PeerInfo,
    _admission: ConnectionEntry,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.connection.close(close::DONE.into(), b"no longer needed");
    }
}

/// A peer that may be dialed.
pub(crate) struct DialedPeer {
    node: NodeId,
    pub limits: PeerLimits,
    state: Mutex<PeerState>,
    /// Held while dialing, so that there is one dial at a time.
    dialing: tokio::sync::Mutex<()>,
    /// Wakes a dial when a hint comes or a look-up ends.
    news: Notify,
}

#[derive(Default)]
struct PeerState {
    hints: Hints,
    /// The names whose look-up is under way.
    lookups: BTreeSet<String>,
    link: Option<Arc<Link>>,
    failures: u32,
    wait: Option<(Instant, DialError)>,
}

impl DialedPeer {
    fn new(node: NodeId) -> Self {
        Self {
            node,
            limits: PeerLimits::new(),
            state: Mutex::default(),
            dialing: tokio::sync::Mutex::default(),
            news: Notify::new(),
        }
    }

    pub fn set_hints(&self, origin: HintOrigin, places: &[String]) {
        if self.with(|s| s.hints.set(origin, places)) {
            self.hurry();
        }
    }

    pub fn prefer_address(&self, addr: SocketAddr) {
        self.with(|s| s.hints.met(addr));
        self.hurry();
    }

    pub fn hints(&self) -> PeerHints {
        self.with(|s| PeerHints {
            names: s.hints.names(),
            addresses: s.hints.addresses(),
            failure: s.wait.as_ref().map(|(_, e)| e.clone()),
        })
    }

    pub fn linked_at(&self) -> Option<SocketAddr> {
        self.open_link().map(|link| plain(link.connection.remote_address()))
    }

    /// Ends the wait after a failed dial, because there is a new hint.
    fn hurry(&self) {
        self.with(|s| s.wait = None);
        self.news.notify_waiters();
    }

    /// Looks up the peer's names beside the dial, so that a slow name server holds up no other hint.
    fn look_up_names(self: &Arc<Self>) {
        for name in self.with(|s| s.hints.names()) {
            if !self.with(|s| s.lookups.len() < LOOKUPS_MAX && s.lookups.insert(name.clone())) {
                continue;
            }
            let peer = self.clone();
            tokio::spawn(async move {
                let found = tokio::net::lookup_host(name.clone()).await;
                let found = found.inspect_err(|e| tracing::debug!(name, error = %e, "a name was not found"));
                peer.with(|s| {
                    s.lookups.remove(&name);
                    if found.is_ok_and(|found| s.hints.resolved(&name, found)) {
                        s.wait = None;
                    }
                });
                peer.news.notify_waiters();
            });
        }
    }

    fn with<T>(&self, f: impl FnOnce(&mut PeerState) -> T) -> T {
        // Only plain assignments run under the lock, so a panic cannot leave the state half changed.
        f(&mut self.state.lock())
    }

    fn open_link(&self) -> Option<Arc<Link>> {
        self.with(|s| s.link.clone()).filter(|l| l.connection.close_reason().is_none())
    }

    fn dialed(&self, result: &Result<Arc<Link>, DialError>) {
        self.with(|s| match result {
            Ok(link) => {
                (s.failures, s.wait) = (0, None);
                s.hints.met(link.connection.remote_address());
                s.link = Some(link.clone());
            }
            Err(e) => {
                tracing::debug!(node = %self.node, error = %e, "no link");
                let wait = BACKOFF_MS_MIN.saturating_mul(1 << s.failures.min(20)).min(BACKOFF_MS_MAX);
                s.failures = s.failures.saturating_add(1);
                s.wait = Some((Instant::now() + Duration::from_millis(wait), e.clone()));
                s.link = None;
            }
        });
    }
}

pub(crate) struct Dialer {
    core: Arc<EndpointCore>,
    socket: quinn::Endpoint,
    peers: Mutex<BTreeMap<NodeId, Arc<DialedPeer>>>,
}

impl Dialer {
    pub fn new(core: Arc<EndpointCore>, socket: quinn::Endpoint) -> Self {
        Self { core, socket, peers: Mutex::default() }
    }

    /// The peer, if it is a member now. Nothing is stored for other nodes.
    pub fn peer(&self, node: NodeId) -> Result<Arc<DialedPeer>, CallError> {
        let members = self.core.members.snapshot();
        let mut peers = self.peers.lock();
        peers.retain(|node, _| members.get(*node).is_some());
        if members.get(node).is_none() {
            return Err(CallError::NotMember(node));
        }
        Ok(peers.entry(node).or_insert_with(|| Arc::new(DialedPeer::new(node))).clone())
    }

    /// Begins a dial, unless one is under way.
    pub fn look_for(self: &Arc<Self>, peer: Arc<DialedPeer>) {
        if peer.dialing.try_lock().is_ok() {
            let dialer = self.clone();
            // The peer's state keeps the result.
            tokio::spawn(async move { drop(dialer.link(&peer, false).await) });
        }
    }

    /// A bootstrap connection to a peer.
    pub async fn bootstrap_handler(&self, peer: &Arc<DialedPeer>) -> Result<quinn::Connection, DialError> {
        let key = self.core.members.snapshot().get(peer.node).ok_or(DialError::NoAddress)?.key;
        race(&self.core, &self.socket, peer, ExpectedServer::Door(key)).await
    }

    /// The link to a peer. Dials if there is none. If the caller stops waiting, the dial continues, and the next caller
    /// can use it.
    ///
    /// During the wait after a failed dial this fails at once, unless `now` is set.
    pub async fn link(&self, peer: &Arc<DialedPeer>, now: bool) -> Result<Arc<Link>, DialError> {
        if let Some(link) = peer.open_link() {
            return Ok(link);
        }
        let core = self.core.clone();
        let socket = self.socket.clone();
        let peer = peer.clone();
        let dial = tokio::spawn(async move {
            let _one = peer.dialing.lock().await;
            if let Some(link) = peer.open_link() {
                return Ok(link);
            }
            let wait = peer.with(|s| s.wait.clone());
            if !now && let Some((until, last)) = wait {
                let left = until.saturating_duration_since(Instant::now());
                if !left.is_zero() {
                    return Err(DialError::Waiting(left, Box::new(last)));
                }
            }
            let result = dial(&core, &socket, &peer).await.map(Arc::new);
            peer.dialed(&result);
            result
        });
        dial.await.unwrap_or_else(|e| Err(DialError::Tls(t!("the connection attempt ended early: {e}"))))
    }
}

/// Shakes hands at all hints, each a little after the one before. The first that proves the expected key wins.
async fn race(
    core: &EndpointCore,
    socket: &quinn::Endpoint,
    peer: &Arc<DialedPeer>,
    expect: ExpectedServer,
) -> Result<quinn::Connection, DialError> {
    let mut config = quinn::ClientConfig::new(tls::client(&core.key(), expect)?);
    config.transport_config(transport(LinkSide::Dialing));
    peer.look_up_names();
    let begun = Instant::now();
    let mut tried = Vec::new();
    let mut running = JoinSet::new();
    let mut failures = BTreeMap::new();
    loop {
        let news = peer.news.notified();
        let (addresses, looking_up) = peer.with(|s| (s.hints.addresses(), !s.lookups.is_empty()));
        let next = addresses.into_iter().find(|a| !tried.contains(a));
        if let Some(addr) = next
            && tried.len() < DIAL_ADDRESSES_MAX
        {
            let rank = tried.len();
            let shaking = handshake(socket.clone(), config.clone(), addr);
            tried.push(addr);
            running.spawn(async move { (rank, shaking.await) });
        }
        if running.is_empty() && !(looking_up && begun.elapsed() < DIAL) {
            // The failure at the likeliest address says the most.
            let nowhere = || peer.with(|s| s.hints.names()).pop().map_or(DialError::NoAddress, DialError::Name);
            return Err(failures.into_values().next().unwrap_or_else(nowhere));
        }
        tokio::select! {
            Some(shaken) = running.join_next() => match shaken {
                Ok((_, Ok(connection))) => return Ok(connection),
                Ok((rank, Err(e))) => drop(failures.insert(rank, e)),
                // A panicked handshake has already reported it.
                Err(_) => {}
            },
            () = news => {}
            () = sleep(Duration::from_millis(DIAL_STAGGER_MS)), if next.is_some() || looking_up => {}
        }
    }
}

async fn handshake(
    socket: quinn::Endpoint,
    config: quinn::ClientConfig,
    addr: SocketAddr,
) -> Result<quinn::Connection, DialError> {
    let connecting =
        socket.connect_with(config, addr, SERVER_NAME).map_err(|e| DialError::Address(addr, Text::of(&e)))?;
    let shaken = timeout(DIAL, connecting).await.map_err(|_| DialError::TimedOut(addr, DIAL))?;
    shaken.map_err(|e| match LinkFailure::from(e) {
        // A member refuses a key only after it has proved its own. Nobody else may tell this node that it was removed.
        LinkFailure::KeyRefused => DialError::Broken(addr, LinkFailure::OtherKey),
        broken => DialError::Broken(addr, broken),
    })
}

/// Makes a link. Only the winner of the race gets a hello, because the peer keeps only the last link that said one.
async fn dial(core: &Arc<EndpointCore>, socket: &quinn::Endpoint, peer: &Arc<DialedPeer>) -> Result<Link, DialError> {
    let node = peer.node;
    let members = core.members.snapshot();
    let Some(member) = members.get(node) else { return Err(DialError::NoAddress) };
    let connection = race(core, socket, peer, ExpectedServer::Key(member.key)).await?;
    let addr = plain(connection.remote_address());
    let gone = DialError::Broken(addr, LinkFailure::ClosedHere);
    let refuse = |e: DialError| {
        connection.close(close::REFUSED.into(), b"refused");
        e
    };
    let theirs = timeout(DIAL, hello(core, &connection, node, addr)).await;
    let theirs = theirs.unwrap_or(Err(DialError::TimedOut(addr, DIAL))).map_err(refuse)?;
    let damaged = |what| refuse(DialError::Frame(addr, LinkFrameError::Damaged(what)));
    let us = core.identity.node();
    if (theirs.zone, theirs.node, theirs.peer) != (members.zone(), node, us) {
        return Err(damaged("the handshake comes from another zone or node, or is meant for another node"));
    }
    let Some(version) = theirs.common_version() else {
        return Err(refuse(DialError::Frame(addr, LinkFrameError::Version { got: theirs.version_max })));
    };
    let incarnation = theirs.incarnation;
    let admitted = core.members.admit(node, &member.key, incarnation, LinkDirection::Dialed, &connection);
    let admission = admitted.map_err(|e| match e {
        NotAdmitted::NotMember => refuse(gone.clone()),
        NotAdmitted::Stale { .. } => {
            damaged("the node's start counter is lower than before: its disk was reverted to an older copy")
        }
    })?;
    widen(&connection, LinkSide::Dialing);
    core.gate.met(addr.ip());
    let info = PeerInfo { node, version, incarnation, revision: theirs.revision };
    Ok(Link { connection, info, _admission: admission })
}

/// Exchanges hellos. Only the peer's answer shows that it has accepted this node.
async fn hello(
    core: &EndpointCore,
    connection: &quinn::Connection,
    node: NodeId,
    addr: SocketAddr,
) -> Result<Hello, DialError> {
    let broken = |e: quinn::ConnectionError| DialError::Broken(addr, LinkFailure::from(e));
    let cut = |_| DialError::Frame(addr, LinkFrameError::Cut);
    let members = core.members.snapshot();
    let ours = Hello {
        version_min: VERSION_MIN,
        version_max: VERSION,
        zone: members.zone(),
        node: core.identity.node(),
        peer: node,
        incarnation: core.incarnation,
        revision: members.revision(),
    };
    let (mut send, mut recv) = connection.open_bi().await.map_err(broken)?;
    match send.write_all(&ours.to_bytes()).await {
        Err(quinn::WriteError::ConnectionLost(e)) => return Err(broken(e)),
        Err(quinn::WriteError::Stopped(_)) => {} // It has said why.
        written => written.map_err(cut)?,
    }
    let _ = send.finish(); // Fails only if the peer wants no more of it.
    match read_response(&mut recv, HELLO_LEN).await {
        Err(FrameReadError::Lost(e)) => Err(broken(e)),
        Err(FrameReadError::Frame(e)) => Err(DialError::Frame(addr, e)),
        Ok(Err(refusal)) => Err(DialError::Refused(addr, refusal)),
        Ok(Ok(body)) => {
            let body: &[u8; HELLO_LEN] =
                body.as_slice().try_into().map_err(|_| DialError::Frame(addr, LinkFrameError::Cut))?;
            Hello::parse(body).map_err(|e| DialError::Frame(addr, e))
        }
    }
}
