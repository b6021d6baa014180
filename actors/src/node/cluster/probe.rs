//! One call to each other node, from a home whose daemon does not run. It takes no part in raft.

use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_consensus::store::Store;
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::{NodeId, ZoneId};
use zoneward_transport::{CallError, Config, Endpoint, MemberView, NodeIdentity, Services, system_clock};

use super::peers;
use crate::zone::errors::ClusterError;

const WAIT: Duration = Duration::from_secs(2);

pub type Answer = (NodeId, Result<Vec<u8>, CallError>);

/// Asks the members, at the addresses that the store knows.
pub fn call(
    store: &Store,
    zone: ZoneId,
    identity: NodeIdentity,
    incarnation: u64,
    (kind, body): (u16, &[u8]),
) -> Result<Vec<Answer>, ClusterError> {
    let (me, key) = (identity.node(), STANDARD.encode(identity.public_key()));
    let nodes = store.membership().nodes().map(|(id, peer)| (*id, peer.clone())).collect();
    let nodes = peers::with_keys(nodes, store.state());
    let members = MemberView::new(peers::members(zone, 0, &nodes, &Default::default(), (me, &key))?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(ClusterError::Threads)?;
    runtime.block_on(async {
        let (identity, services) = (Arc::new(identity), Services::new());
        let config = Config { identity, members, incarnation, services, clock: system_clock() };
        let endpoint = Endpoint::bind(SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)), config)?;
        peers::set_addresses(&endpoint, me, &nodes);
        let mut asked = tokio::task::JoinSet::new();
        for id in nodes.keys().copied().filter(|id| *id != me) {
            let (endpoint, body) = (endpoint.clone(), body.to_vec());
            asked.spawn(async move { (id, endpoint.call(id, kind, &body, WAIT).await) });
        }
        Ok(asked.join_all().await)
    })
}
