//! Lets a state directory call the other nodes without taking part in raft: for a command that runs without a daemon,
//! or while the state is refetched. It opens a temporary endpoint that serves nothing.

use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_consensus::raft::Peer;
use zoneward_consensus::store::Store;
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::{NodeId, ZoneId};
use zoneward_transport::{
    CallError, Endpoint, EndpointConfig, HintOrigin, MemberView, NodeIdentity, RpcServices, system_clock,
};
use zoneward_zone::errors::ClusterError;

use super::peers;
use crate::cluster::introduction::Introduction;

const WAIT: Duration = Duration::from_secs(2);

pub type ProbeAnswer = (NodeId, Result<Vec<u8>, CallError>);

/// Asks the members, at the addresses that the store knows.
pub fn call(
    store: &Store,
    zone: ZoneId,
    identity: NodeIdentity,
    incarnation: u64,
    (kind, body): (u16, &[u8]),
) -> Result<Vec<ProbeAnswer>, ClusterError> {
    let me = identity.node();
    let nodes = store.membership().nodes().map(|(id, peer)| (*id, peer.clone())).collect();
    let nodes = peers::with_keys(nodes, store.state());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(ClusterError::Threads)?;
    runtime.block_on(async {
        let endpoint = endpoint(zone, Arc::new(identity), incarnation, &nodes)?;
        let mut asked = tokio::task::JoinSet::new();
        for id in nodes.keys().copied().filter(|id| *id != me) {
            let endpoint = endpoint.clone();
            let body = body.to_vec();
            asked.spawn(async move { (id, endpoint.call(id, kind, &body, WAIT).await) });
        }
        Ok(asked.join_all().await)
    })
}

/// An endpoint on any port that knows these nodes, and serves nothing. Must be called inside a tokio runtime.
pub fn endpoint(
    zone: ZoneId,
    identity: Arc<NodeIdentity>,
    incarnation: u64,
    nodes: &BTreeMap<NodeId, Peer>,
) -> Result<Endpoint, ClusterError> {
    let me = identity.node();
    let key = STANDARD.encode(identity.public_key());
    let members = MemberView::new(peers::members(zone, 0, nodes, &Default::default(), (me, &key))?);
    let config = EndpointConfig { identity, members, incarnation, services: RpcServices::new(), clock: system_clock() };
    let endpoint = Endpoint::bind(SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)), config)?;
    peers::set_addresses(&endpoint, me, nodes);
    Ok(endpoint)
}

/// Adds the addresses that another node has `named`, and those with which the state directory joined.
pub fn add_hints(endpoint: &Endpoint, home: &Path, named: &BTreeMap<NodeId, Peer>) {
    for (id, peer) in named {
        peers::hint(endpoint, HintOrigin::Note, *id, peer);
    }
    if let Ok(Some(introduction)) = Introduction::read(home) {
        peers::introduce(endpoint, &introduction.members);
    }
}
