//! Invites: who can join with one, and who cannot.

use parking_lot::Mutex;

use super::*;

/// A zone that accepts each invite once.
#[derive(Default)]
struct Desk {
    used: Mutex<Vec<(TokenHash, [u8; 32])>>,
    refuse: bool,
}

impl JoinHost for Desk {
    fn consume(&self, token: TokenHash, joiner: Joiner) -> BoxFuture<'_, Result<(), CallRefusal>> {
        Box::pin(async move {
            let mut used = self.used.lock();
            if self.refuse || used.iter().any(|(t, k)| *t == token && *k != joiner.key) {
                return Err(CallRefusal::new(CallRetry::Operator, "the invite was used on another node"));
            }
            used.push((token, joiner.key));
            Ok(())
        })
    }

    fn user(&self, key: &[u8; 32]) -> Option<(String, String)> {
        (*key == joiner(8).public_key()).then(|| ("eight".into(), "noon".into()))
    }

    fn payload(&self, joiner: Joiner) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move { Ok([b"welcome ".as_slice(), &joiner.node.0, &[joiner.role as u8]].concat()) })
    }
}

fn host() -> Node {
    let a = identity(1);
    Node::start(&a, members_of(ZONE, 1, &[&a]))
}

fn invite(node: &Node) -> InviteCode {
    let fingerprint = zone_fingerprint(&owner(1).public_key());
    InviteCode::new(ZONE, fingerprint, vec![node.addr()], 2000, InviteRole::Full).unwrap()
}

/// A host with an open invite.
fn open() -> (Node, InviteCode, Arc<Desk>) {
    let (node, desk) = (host(), Arc::new(Desk::default()));
    let invite = invite(&node);
    node.endpoint.open_invite(&invite, desk.clone()).unwrap();
    (node, invite, desk)
}

fn joiner(n: u8) -> Arc<SigningKey> {
    Arc::new(owner(n))
}

async fn status(invite: &InviteCode, n: u8) -> CallStatus {
    match within(join(invite, id(n), joiner(n), drop)).await.unwrap_err() {
        JoinError::Refused { source, .. } => source.status,
        e => panic!("{e}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invite_lets_one_node_in_and_no_second() {
    let (node, invite, desk) = open();
    let text = invite.to_text();
    let invite = InviteCode::parse(&text).unwrap();
    let joined = within(join(&invite, id(8), joiner(8), drop)).await.unwrap();
    assert_eq!(joined.payload, [b"welcome ".as_slice(), &[8; 16], &[1]].concat());
    assert_eq!((joined.host.node, joined.addr), (id(1), node.addr()));
    assert_eq!(*desk.used.lock(), [(invite.token_hash(), joiner(8).public_key())]);
    assert_eq!(status(&invite, 9).await, CallStatus::InviteUsed);
    // The same node may come back for data that it did not receive.
    assert_eq!(within(join(&invite, id(8), joiner(8), drop)).await.unwrap().payload, joined.payload);
    node.now.store(2000, Ordering::SeqCst);
    let late = within(join(&invite, id(9), joiner(9), drop)).await.unwrap_err();
    assert!(late.to_string().contains("(eight, noon)"), "{late}");
    assert_eq!(status(&invite, 8).await, CallStatus::InviteExpired);
    assert_eq!(status(&InviteCode { role: InviteRole::Witness, ..invite }, 9).await, CallStatus::InviteProof);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_gets_nothing_if_the_zone_refuses_its_invite() {
    let node = host();
    let invite = invite(&node);
    node.endpoint.open_invite(&invite, Arc::new(Desk { refuse: true, ..Desk::default() })).unwrap();
    assert_eq!(status(&invite, 8).await, CallStatus::InviteUsed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_proofs_are_refused_and_too_many_close_the_invite() {
    let (node, good, desk) = open();
    // An invite with another secret is another invite.
    assert_eq!(status(&invite(&node), 8).await, CallStatus::InviteUnknown);
    // The right invite with another role: its hash is known, but the proof covers other bytes.
    let bent = InviteCode { role: InviteRole::Witness, ..good.clone() };
    for _ in 0..limits::JOIN_FAILED_MAX {
        assert_eq!(status(&bent, 8).await, CallStatus::InviteProof);
    }
    let e = within(join(&good, id(8), joiner(8), drop)).await.unwrap_err();
    assert!(matches!(e, JoinError::Broken { source: LinkFailure::NoJoins, .. }), "{e}");
    assert!(desk.used.lock().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_and_withdrawn_invites_are_refused() {
    let (node, invite, desk) = open();
    let mut longer = invite_until(&node, 3000);
    node.endpoint.open_invite(&longer, desk.clone()).unwrap();
    node.now.store(2000, Ordering::SeqCst);
    assert_eq!(status(&invite, 8).await, CallStatus::InviteExpired);
    longer.expires_unix += 1; // A guest cannot extend an invite.
    assert_eq!(status(&longer, 8).await, CallStatus::InviteProof);
    node.endpoint.close_invite(&longer.token_hash());
    assert_eq!(status(&longer, 8).await, CallStatus::InviteUnknown);
    node.endpoint.close_invite(&invite.token_hash());
    for now in [2000, 1000] {
        node.now.store(now, Ordering::SeqCst);
        assert_eq!(status(&invite, 8).await, CallStatus::InviteExpired);
    }
    node.now.store(2000 + limits::INVITE_REMEMBERED_S, Ordering::SeqCst);
    // No invite is known any more, so the protocol itself is refused.
    let e = within(join(&invite, id(8), joiner(8), drop)).await.unwrap_err();
    assert!(matches!(e, JoinError::Broken { source: LinkFailure::NoJoins, .. }), "{e}");
    assert!(desk.used.lock().is_empty());
}

fn invite_until(node: &Node, expires_unix: u64) -> InviteCode {
    InviteCode { expires_unix, ..invite(node) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_of_another_zone_gets_no_proof() {
    let (_node, good, desk) = open();
    let other = InviteCode { fingerprint: zone_fingerprint(&owner(2).public_key()), ..good.clone() };
    let e = within(join(&other, id(8), joiner(8), drop)).await.unwrap_err();
    assert!(matches!(e, JoinError::OtherZone { .. }), "{e}");
    let other = InviteCode { zone: ZoneId([9; 16]), ..good };
    let e = within(join(&other, id(8), joiner(8), drop)).await.unwrap_err();
    assert!(matches!(e, JoinError::OtherZone { .. }), "{e}");
    assert!(desk.used.lock().is_empty());
}

/// A relay with a key of its own, between the new node and the member. It passes on everything that both send.
async fn relay(key: NodeKey, member: SocketAddr) -> SocketAddr {
    let (socket, addr) = raw_server(&key, members_of(ZONE, 1, &[]), tls::UnauthenticatedUses::KnockOrJoin);
    tokio::spawn(async move {
        let victim = socket.accept().await.unwrap().await.unwrap();
        let (_socket, onward) = raw(Some(&key), tls::ALPN_JOIN, member).await.unwrap();
        while let Ok((mut to_victim, mut from_victim)) = victim.accept_bi().await {
            let (mut send, mut recv) = onward.open_bi().await.unwrap();
            send.write_all(&from_victim.read_to_end(4096).await.unwrap()).await.unwrap();
            send.finish().unwrap();
            let Ok(answer) = recv.read_to_end(1 << 20).await else { break };
            to_victim.write_all(&answer).await.unwrap();
            to_victim.finish().unwrap();
        }
    });
    addr
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_with_its_own_key_is_refused_by_the_new_node() {
    let (node, good, desk) = open();
    let addr = relay(joiner(66), node.addr()).await;
    let through = InviteCode { addresses: vec![addr], ..good.clone() };
    let e = within(join(&through, id(8), joiner(8), drop)).await.unwrap_err();
    assert!(matches!(e, JoinError::OtherKey { .. }), "{e}");
    assert!(desk.used.lock().is_empty());
    assert!(within(join(&good, id(8), joiner(8), drop)).await.is_ok());
}

/// Sends a request to `node` with `key`, as a new node would. `prove` makes its bytes for this session.
async fn ask_with(
    node: &Node,
    key: &NodeKey,
    prove: impl FnOnce(&quinn::Connection) -> Vec<u8>,
) -> Result<Vec<u8>, CallRefusal> {
    let (_socket, connection) = raw(Some(key), tls::ALPN_JOIN, node.addr()).await.unwrap();
    let mut last = None;
    for question in [b"zwjh\x01\0\x01\0".to_vec(), prove(&connection)] {
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        send.write_all(&question).await.unwrap();
        send.finish().unwrap();
        last = Some(within(rpc::read_response(&mut recv, 1 << 21)).await.unwrap());
    }
    last.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proof_counts_only_for_its_session_key_and_node() {
    let (node, good, desk) = open();
    let (key, other): (NodeKey, NodeKey) = (joiner(8), joiner(9));
    let session = |c: &quinn::Connection| join::JoinSession {
        exported: join::exported(c).unwrap(),
        joiner_key: key.public_key(),
        host_key: node.key().public_key(),
        zone: ZONE,
        joiner: id(8),
        host: id(1),
        token: good.token_hash(),
    };
    // The proof was recorded in one session and is replayed in another, by somebody who even has the new node's key.
    let (_socket, first) = raw(Some(&key), tls::ALPN_JOIN, node.addr()).await.unwrap();
    let recorded = session(&first).prove(&good);
    let e = ask_with(&node, &key, |_| recorded).await.unwrap_err();
    assert_eq!(e.status, CallStatus::InviteProof);
    let e = ask_with(&node, &other, |c| session(c).prove(&good)).await.unwrap_err();
    assert_eq!(e.status, CallStatus::InviteProof);
    let as_another = |c: &quinn::Connection| {
        let mut bytes = session(c).prove(&good);
        bytes[40..56].fill(7);
        bytes
    };
    assert_eq!(ask_with(&node, &key, as_another).await.unwrap_err().status, CallStatus::InviteProof);
    for (at, value, want) in
        [(0, b'x', CallStatus::BadFrame), (4, 2, CallStatus::WrongVersion), (7, 1, CallStatus::BadFrame)]
    {
        let bent = |c: &quinn::Connection| {
            let mut bytes = session(c).prove(&good);
            bytes[at] = value;
            bytes
        };
        assert_eq!(ask_with(&node, &key, bent).await.unwrap_err().status, want);
    }
    assert!(desk.used.lock().is_empty());
    assert!(ask_with(&node, &key, |c| session(c).prove(&good)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_bytes_of_joiners_do_not_disturb_the_host() {
    let (node, good, desk) = open();
    let mut random = crate::memory::Seeded(7);
    for n in 0..10u8 {
        let key: NodeKey = joiner(100 + n);
        let (_socket, connection) = raw(Some(&key), tls::ALPN_JOIN, node.addr()).await.unwrap();
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        let noise: Vec<u8> = (0..8 + n).map(|_| random.next() as u8).collect();
        let _ = send.write_all(&noise).await; // The member may have heard enough.
        let _ = send.finish();
        let answer = within(rpc::read_response(&mut recv, 1 << 21)).await;
        assert!(!matches!(answer, Ok(Ok(_))));
        within(connection.closed()).await;
    }
    assert!(desk.used.lock().is_empty());
    assert!(within(join(&good, id(8), joiner(8), drop)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_without_the_secret_is_refused() {
    // A removed node answers "welcome" to everybody. The owner's certificate is valid, but the proof is not.
    let removed = identity(5);
    let key: NodeKey = removed.clone();
    let (socket, addr) = raw_server(&key, members_of(ZONE, 1, &[]), tls::UnauthenticatedUses::KnockOrJoin);
    tokio::spawn(async move {
        let victim = socket.accept().await.unwrap().await.unwrap();
        let show = [&removed.certificate().to_bytes()[..], &ZONE.0].concat();
        for answer in [show, vec![0xab; 40]] {
            let (mut send, _recv) = victim.accept_bi().await.unwrap();
            send.write_all(&rpc::response_bytes(&Ok(answer))).await.unwrap();
            send.finish().unwrap();
        }
        victim.closed().await;
    });
    let fingerprint = zone_fingerprint(&owner(1).public_key());
    let invite = InviteCode::new(ZONE, fingerprint, vec![addr], 2000, InviteRole::Full).unwrap();
    let e = within(join(&invite, id(8), joiner(8), drop)).await.unwrap_err();
    assert!(matches!(e, JoinError::HostProof { .. }), "{e}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_invite_does_not_let_strangers_in_as_members() {
    let (node, _invite, _desk) = open();
    let (_socket, connection) = raw(Some(&(joiner(66) as NodeKey)), tls::ALPN, node.addr()).await.unwrap();
    let e = LinkFailure::from(within(connection.closed()).await);
    assert_eq!(e, LinkFailure::KeyRefused);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_many_open_invites_are_refused() {
    let node = host();
    for _ in 0..limits::INVITES_MAX {
        node.endpoint.open_invite(&invite(&node), Arc::new(Desk::default())).unwrap();
    }
    assert_eq!(node.endpoint.open_invite(&invite(&node), Arc::new(Desk::default())), Err(TooManyInvites));
    node.now.store(2000, Ordering::SeqCst);
    node.endpoint.open_invite(&invite_until(&node, 3000), Arc::new(Desk::default())).unwrap();
}
