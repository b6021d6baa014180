//! Checks whether the other nodes can find this one. It sends nothing to them.

use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};

use zoneward_model::health::safety_rating::SILENT_MS;
use zoneward_model::membership::uptime::UptimeClass;
use zoneward_ops::health::issues::{HealthIssue, HealthIssueKind, Severity, Subject};
use zoneward_ops::health::status::NodeStatus;

pub fn check(status: &NodeStatus, now_ms: u64, me: &Subject) -> Vec<HealthIssue> {
    let others: Vec<_> = status.members.iter().filter(|(id, _)| **id != status.node).collect();
    if others.is_empty() {
        return Vec::new();
    }
    let reports = || others.iter().filter_map(|(id, _)| status.reports.get(id));
    let heard = reports().filter(|r| now_ms.saturating_sub(r.at_ms) < SILENT_MS).count();
    let all_sleep = reports().filter(|r| r.habit == Some(UptimeClass::Sleeps)).count() == others.len();
    let mut all = Vec::new();
    // An address that a person gave comes first, and may have a router's port.
    let port = port_of(status.addresses.last().unwrap_or(&status.address));
    if heard == 0
        && let Some(port) = port
    {
        all.push(
            HealthIssue::new(HealthIssueKind::NobodyHeard { port }, me.clone()).rated_if(all_sleep, Severity::Info),
        );
    }
    let all_local = others.iter().all(|(_, p)| p.address.parse::<SocketAddr>().is_ok_and(|a| a.ip().is_loopback()));
    let told = status.address.to_socket_addrs().into_iter().flatten();
    if !leads_here(told, all_local, is_own) {
        let foreign = HealthIssue::new(HealthIssueKind::AddressForeign { address: status.address.clone() }, me.clone());
        all.push(foreign.rated_if(heard == others.len(), Severity::Info));
    }
    all
}

pub fn port_of(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

/// The kernel binds a socket only to an address of this machine.
fn is_own(mut address: SocketAddr) -> bool {
    address.set_port(0);
    UdpSocket::bind(address).is_ok()
}

/// Whether one of the addresses is this node's. Loopback counts only if all other nodes run on this machine too.
fn leads_here(told: impl IntoIterator<Item = SocketAddr>, all_local: bool, is_own: fn(SocketAddr) -> bool) -> bool {
    told.into_iter().any(|a| if a.ip().is_loopback() || a.ip().is_unspecified() { all_local } else { is_own(a) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_must_be_this_devices_and_of_use_to_the_others() {
        let leads = |told: &str, local| leads_here(told.parse().ok(), local, |a| a.ip().to_string() == "192.0.2.1");
        assert!(leads("192.0.2.1:7441", false) && leads("127.0.0.1:7441", true));
        for told in ["192.0.2.2:7441", "127.0.0.1:7441", "[::]:7441", ""] {
            assert!(!leads(told, false), "{told}");
        }
    }
}
