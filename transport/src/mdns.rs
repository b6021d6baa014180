//! Finds members on the local network with mDNS. Anybody there can answer, so an answer is only a hint.

use std::net::{IpAddr, SocketAddr, SocketAddrV6};

use mdns_sd::{IfKind, Receiver, ScopedIp, ServiceDaemon, ServiceEvent, ServiceInfo};
use zoneward_base::crypto::sha256;
use zoneward_base::ids::{NodeId, ZoneId};
use zoneward_base::message::messages;

use crate::interfaces::needs_scope;
use crate::limits::NEARBY_ANSWERS_MAX;

const SERVICE: &str = "_zoneward._udp.local.";

#[messages]
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NearbyError(#[from] mdns_sd::Error);

/// Announces this node and listens for the others, until it is dropped.
pub struct MdnsDiscovery {
    zone: ZoneId,
    events: Receiver<ServiceEvent>,
    responder: Responder,
}

struct Responder(ServiceDaemon);

impl Drop for Responder {
    fn drop(&mut self) {
        if let Err(e) = self.0.shutdown() {
            tracing::debug!(error = %e, "mDNS did not end cleanly");
        }
    }
}

/// A node's name on the network. It reveals neither the zone nor the node.
fn instance(zone: ZoneId, node: NodeId) -> String {
    format!("{:.32}", sha256(&[b"zoneward/1 mdns", &zone.0, &node.0]).to_string())
}

impl MdnsDiscovery {
    /// Starts on the interfaces that have these addresses.
    pub fn start(zone: ZoneId, me: NodeId, addresses: &[IpAddr], port: u16) -> Result<Self, NearbyError> {
        let name = instance(zone, me);
        let mut service = ServiceInfo::new(SERVICE, &name, &format!("{name}.local."), addresses, port, None)?;
        // The name is unique. After a conflict it would be changed, and no member would know it.
        service.set_requires_probe(false);
        let responder = Responder(ServiceDaemon::new()?);
        responder.0.disable_interface(IfKind::All)?;
        responder.0.enable_interface(addresses.iter().copied().map(IfKind::Addr).collect::<Vec<_>>())?;
        responder.0.register(service)?;
        Ok(Self { zone, events: responder.0.browse(SERVICE)?, responder })
    }

    /// Forgets all answers and asks now. By itself, mDNS asks more and more rarely.
    pub fn ask_again(&mut self) -> Result<(), NearbyError> {
        self.responder.0.stop_browse(SERVICE)?;
        self.events = self.responder.0.browse(SERVICE)?;
        Ok(())
    }

    /// The answers about these members since the last call. It does not wait.
    pub fn answers(&self, members: &[NodeId]) -> Vec<(NodeId, Vec<String>)> {
        let of_member = |event| {
            let ServiceEvent::ServiceResolved(service) = event else { return None };
            let node = members.iter().find(|node| service.fullname.starts_with(&instance(self.zone, **node)))?;
            let mut all: Vec<_> = service.get_addresses().iter().map(|ip| dialable(ip, service.get_port())).collect();
            all.retain(|a| !a.ip().to_canonical().is_loopback());
            all.sort_unstable();
            Some((*node, all.iter().map(SocketAddr::to_string).collect()))
        };
        self.events.try_iter().take(NEARBY_ANSWERS_MAX).filter_map(of_member).collect()
    }
}

fn dialable(ip: &ScopedIp, port: u16) -> SocketAddr {
    match ip {
        ScopedIp::V6(v6) if needs_scope(ip.to_ip_addr()) => {
            SocketAddrV6::new(*v6.addr(), port, 0, v6.scope_id().index).into()
        }
        _ => SocketAddr::new(ip.to_ip_addr(), port),
    }
}
