//! Knocks: who is answered, and that no link comes of them.

use std::sync::atomic::AtomicBool;

use super::*;

/// Answers with the visitor's number, or 0 for a stranger, and then the question.
#[derive(Default)]
struct BootstrapService {
    is_open: AtomicBool,
    visits: AtomicU64,
}

impl BootstrapHandler for BootstrapService {
    fn accepts_unauthenticated(&self) -> bool {
        self.is_open.load(Ordering::SeqCst)
    }

    fn answer(&self, visitor: BootstrapPeer, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        self.visits.fetch_add(1, Ordering::SeqCst);
        Box::pin(async move { Ok([vec![visitor.member.map_or(0, |id| id.0[0])], body].concat()) })
    }
}

fn porter(node: &Node) -> Arc<BootstrapService> {
    let porter = Arc::new(BootstrapService::default());
    node.endpoint.set_bootstrap_handler(porter.clone());
    porter
}

/// A node that knows `host` and where it is.
fn visitor(identity: &Arc<NodeIdentity>, incarnation: u64, host: &Node) -> Node {
    let node = Node::start_at(identity, members_of(ZONE, 1, &[identity, &host.identity]), incarnation, any_port());
    node.endpoint.set_addresses(id(1), &[host.addr()]).unwrap();
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_is_heard_only_at_an_open_door_and_gets_no_link() {
    let (a, _b) = pair();
    let (porter, stranger) = (porter(&a), visitor(&identity(3), 1, &a));
    let e = stranger.endpoint.bootstrap_request(id(1), b"hi").await.unwrap_err();
    assert!(e.key_refused(), "{e}");
    porter.is_open.store(true, Ordering::SeqCst);
    assert_eq!(stranger.endpoint.bootstrap_request(id(1), b"hi").await.unwrap(), b"\0hi");
    let e = echo(&stranger, 1).await.unwrap_err();
    assert!(e.key_refused(), "{e}");
    let Ok((_socket, joins)) = raw(Some(&stranger.key()), tls::ALPN_JOIN, a.addr()).await else { return };
    assert_eq!(LinkFailure::from(within(joins.closed()).await), LinkFailure::NoJoins);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_question_never_reaches_the_door() {
    let (a, b) = pair();
    let porter = porter(&a);
    let (_socket, connection) = raw(Some(&b.key()), tls::ALPN_BOOTSTRAP, a.addr()).await.unwrap();
    assert!(bootstrap_rpc::bootstrap_request(&connection, id(1), &[0; limits::BOOTSTRAP_LEN_MAX + 1]).await.is_err());
    assert_eq!(porter.visits.load(Ordering::SeqCst), 0);
    assert!(b.endpoint.bootstrap_request(id(1), &[0; limits::BOOTSTRAP_LEN_MAX]).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_start_of_a_member_may_knock_and_pushes_out_no_link() {
    let (a, b) = pair();
    porter(&a);
    let endpoint = b.endpoint.clone();
    let call = tokio::spawn(async move { endpoint.call(id(1), NEVER, b"", LONG).await });
    within(a.handlers.started.acquire()).await.unwrap().forget();
    let (earlier, later) = (visitor(&b.identity, 0, &a), visitor(&b.identity, 9, &a));
    assert!(echo(&earlier, 1).await.unwrap_err().dial().unwrap().start_refused());
    for copy in [earlier, later] {
        assert_eq!(copy.endpoint.bootstrap_request(id(1), b"hi").await.unwrap(), b"\x02hi");
    }
    assert_eq!(echo(&b, 1).await.unwrap(), b"hello");
    assert!(!call.is_finished());
}
