//! Links over loopback: whole endpoints with each other, and hostile peers against an endpoint.

mod bootstrap;
mod bulks;
mod hostile;
mod joins;
mod links;
mod moves;
mod weather;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore};
use zoneward_base::crypto::{Secret32, Signer, SigningKey};
use zoneward_base::ids::{NodeId, ZoneId};

use crate::rpc::BoxFuture;
use crate::tls::NodeKey;
use crate::*;

pub const ZONE: ZoneId = ZoneId([1; 16]);
pub const ECHO: u16 = 100;
pub const NEVER: u16 = 101;
pub const PANIC: u16 = 102;
pub const HUGE: u16 = 103;
pub const SECOND: Duration = Duration::from_secs(1);
/// Time limit for things that must happen. A test that waits this long has failed.
pub const LONG: Duration = Duration::from_secs(30);

pub fn any_port() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

pub fn owner(n: u8) -> SigningKey {
    SigningKey::from_seed(&Secret32([n; 32]))
}

pub fn id(n: u8) -> NodeId {
    NodeId([n; 16])
}

/// An identity that the usual zone's owner certified.
pub fn identity(n: u8) -> Arc<NodeIdentity> {
    let dir = tempfile::tempdir().unwrap();
    Arc::new(NodeIdentity::create(dir.path(), id(n), 1, &owner(1)).unwrap())
}

pub fn members_of(zone: ZoneId, revision: u64, nodes: &[&NodeIdentity]) -> LinkMembers {
    let nodes = nodes.iter().map(|i| (i.node(), LinkMember { key: i.public_key(), incarnation_min: 0 }));
    LinkMembers::new(zone, revision, nodes).unwrap()
}

/// An endpoint, and the parts of it that tests use.
pub struct Node {
    pub identity: Arc<NodeIdentity>,
    pub members: MemberView,
    pub services: RpcServices,
    pub handlers: Arc<Handlers>,
    pub now: Arc<AtomicU64>,
    pub endpoint: Endpoint,
}

impl Node {
    pub fn start(identity: &Arc<NodeIdentity>, members: LinkMembers) -> Self {
        Self::start_at(identity, members, 1, any_port())
    }

    pub fn start_at(identity: &Arc<NodeIdentity>, members: LinkMembers, incarnation: u64, addr: SocketAddr) -> Self {
        let (members, services, now) = (MemberView::new(members), RpcServices::new(), Arc::new(AtomicU64::new(1000)));
        let handlers = Arc::new(Handlers::default());
        for kind in [ECHO, NEVER, PANIC, HUGE] {
            services.serve(kind, Arc::new(Kind(kind, handlers.clone())));
        }
        let shown = now.clone();
        let config = EndpointConfig {
            identity: identity.clone(),
            members: members.clone(),
            incarnation,
            services: services.clone(),
            clock: Arc::new(move || shown.load(Ordering::SeqCst)),
        };
        let endpoint = Endpoint::bind(addr, config).unwrap();
        Self { identity: identity.clone(), members, services, handlers, now, endpoint }
    }

    pub fn addr(&self) -> SocketAddr {
        self.endpoint.local_addr()
    }

    pub fn key(&self) -> NodeKey {
        self.identity.clone()
    }
}

/// Members that know no addresses.
pub fn apart<const N: usize>() -> [Node; N] {
    let all: [_; N] = std::array::from_fn(|n| identity(n as u8 + 1));
    let members = members_of(ZONE, 1, &all.each_ref().map(|identity| &**identity));
    all.map(|identity| Node::start(&identity, members.clone()))
}

/// Two members that know each other's address.
pub fn pair() -> (Node, Node) {
    let [a, b] = apart();
    a.endpoint.set_addresses(id(2), &[b.addr()]).unwrap();
    b.endpoint.set_addresses(id(1), &[a.addr()]).unwrap();
    (a, b)
}

pub struct Handlers {
    pub started: Semaphore,
    pub dropped: Notify,
}

impl Default for Handlers {
    fn default() -> Self {
        Self { started: Semaphore::new(0), dropped: Notify::new() }
    }
}

struct Kind(u16, Arc<Handlers>);

struct OnDrop(Arc<Handlers>);

impl Drop for OnDrop {
    fn drop(&mut self) {
        self.0.dropped.notify_one();
    }
}

impl RpcHandler for Kind {
    fn handle(&self, _: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            match self.0 {
                ECHO => Ok(body),
                HUGE => Ok(vec![0; limits::RPC_BODY_MAX + 1]),
                PANIC => panic!("a planted panic"),
                _ => {
                    let _dropped = OnDrop(self.1.clone());
                    self.1.started.add_permits(1);
                    std::future::pending().await
                }
            }
        })
    }
}

pub async fn within<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(4 * LONG, what).await.expect("it takes for ever")
}

/// True if a peer learned on a live connection that its key is refused: it was told so, or quinn's message was lost and
/// the connection is no longer known.
pub fn cut_off(e: &CallError) -> bool {
    matches!(e, CallError::Broken { source: LinkFailure::KeyRefused | LinkFailure::Forgotten, .. })
}

/// Calls the echo of `node`.
pub async fn echo(from: &Node, node: u8) -> Result<Vec<u8>, CallError> {
    from.endpoint.call(id(node), ECHO, b"hello", LONG).await
}

/// A connection without an endpoint, for sending invalid data.
pub async fn raw(
    key: Option<&NodeKey>,
    protocol: &[u8],
    addr: SocketAddr,
) -> Result<(quinn::Endpoint, quinn::Connection), quinn::ConnectionError> {
    let socket = endpoint::open_socket(any_port(), None).unwrap();
    let mut config = quinn::ClientConfig::new(tls::odd_client(key, &[protocol]));
    config.transport_config(endpoint::transport(endpoint::LinkSide::Dialing));
    let connection = within(socket.connect_with(config, addr, tls::SERVER_NAME).unwrap()).await?;
    Ok((socket, connection))
}

/// A socket without an endpoint that accepts connections, for giving invalid answers. Also returns its address.
fn raw_server(
    key: &NodeKey,
    members: LinkMembers,
    strangers: tls::UnauthenticatedUses,
) -> (quinn::Endpoint, SocketAddr) {
    let view = MemberView::new(members);
    let mut config = quinn::ServerConfig::with_crypto(tls::server(key, &view, strangers).unwrap());
    config.transport_config(endpoint::transport(endpoint::LinkSide::Serving));
    let socket = endpoint::open_socket(any_port(), Some(config)).unwrap();
    let addr = socket.local_addr().unwrap();
    (socket, addr)
}
