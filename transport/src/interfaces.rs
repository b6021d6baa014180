//! This machine's addresses, and which to advertise to other nodes.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

/// Name prefixes of tunnels. Most tunnels are also marked as point-to-point.
const TUNNELS: [&str; 7] = ["tun", "tap", "wg", "tailscale", "zt", "ppp", "vpn"];
/// Name prefixes of bridges that lead only to this machine's containers and virtual machines.
const INNER: [&str; 8] = ["docker", "br-", "virbr", "lxcbr", "lxdbr", "podman", "cni", "vboxnet"];

/// Where an interface leads, the most useful first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum InterfaceKind {
    Network,
    Tunnel,
    Inside,
    /// It is down, or the address is a loopback address.
    Nowhere,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Own {
    interface: String,
    ip: IpAddr,
    leads: InterfaceKind,
}

impl Own {
    fn new(interface: String, ip: IpAddr, up: bool, point_to_point: bool) -> Self {
        let named = |beginnings: &[&str]| beginnings.iter().any(|b| interface.starts_with(b));
        let leads = if !up || ip.is_loopback() {
            InterfaceKind::Nowhere
        } else if point_to_point || named(&TUNNELS) {
            InterfaceKind::Tunnel
        } else if named(&INNER) {
            InterfaceKind::Inside
        } else {
            InterfaceKind::Network
        };
        Self { interface, ip, leads }
    }
}

/// A snapshot of this machine's addresses, the most useful first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Interfaces(Vec<Own>);

impl Interfaces {
    /// Asks the kernel.
    pub fn now() -> io::Result<Self> {
        let all = if_addrs::get_if_addrs()?;
        Ok(Self::of(all.iter().map(|i| Own::new(i.name.clone(), i.ip(), i.is_oper_up(), i.is_p2p())).collect()))
    }

    fn of(mut all: Vec<Own>) -> Self {
        all.sort_by_key(|own| (own.leads, own.ip.is_ipv6()));
        Self(all)
    }

    /// True if a packet to `ip` stays in this machine.
    pub fn is_own(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        ip.is_loopback() || ip.is_unspecified() || self.0.iter().any(|own| own.ip == ip)
    }

    /// The addresses at which other machines reach a socket that listens on `listen`.
    pub fn serving(&self, listen: IpAddr) -> Vec<IpAddr> {
        let serves = |ip: &IpAddr| *ip == listen || (listen.is_unspecified() && (listen.is_ipv6() || ip.is_ipv4()));
        self.0.iter().filter(|own| own.leads != InterfaceKind::Nowhere).map(|own| own.ip).filter(serves).collect()
    }

    /// Those of [`Self::serving`] worth advertising: one of each IPv6 network, and none that needs a scope.
    pub fn to_report(&self, listen: IpAddr) -> Vec<IpAddr> {
        let mut all = Vec::new();
        for ip in self.serving(listen) {
            if !needs_scope(ip) && !all.iter().any(|other| same_v6_network(*other, ip)) {
                all.push(ip);
            }
        }
        all
    }

    /// The most useful address among those that face one of these peers.
    pub fn facing(&self, peers: &[SocketAddr]) -> Option<IpAddr> {
        self.best_of(&peers.iter().filter_map(|peer| Some((source_towards(*peer)?, peer.ip()))).collect::<Vec<_>>())
    }

    /// Chooses among routes, each a source and a peer. On a local network with both families it chooses IPv4, because
    /// some nodes listen only there.
    fn best_of(&self, routes: &[(IpAddr, IpAddr)]) -> Option<IpAddr> {
        let faces = |own: &Own, &(source, peer): &(IpAddr, IpAddr)| {
            let beside = self.0.iter().any(|s| s.ip == source && s.interface == own.interface);
            own.ip == source || (beside && same_v6_network(source, peer) && (own.ip.is_ipv4() || needs_scope(source)))
        };
        let mut usable = self.0.iter().filter(|own| own.leads != InterfaceKind::Nowhere && !needs_scope(own.ip));
        usable.find(|own| routes.iter().any(|route| faces(own, route))).map(|own| own.ip)
    }
}

/// True for a link-local IPv6 address. It means something only together with one of the reader's interfaces.
pub(crate) fn needs_scope(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}

fn same_v6_network(a: IpAddr, b: IpAddr) -> bool {
    matches!((a, b), (IpAddr::V6(a), IpAddr::V6(b)) if a.segments()[..4] == b.segments()[..4])
}

/// The address from which packets to `peer` leave. Nothing is sent: the kernel only chooses a route.
fn source_towards(peer: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(if peer.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect(peer).and_then(|()| socket.local_addr()).ok().map(|a| a.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn laptop() -> Interfaces {
        let all = [
            ("lo", "127.0.0.1"),
            ("docker0", "172.17.0.1"),
            ("work", "10.8.0.2"),
            ("unplugged", "10.1.0.2"),
            ("wlan0", "fe80::2"),
            ("wlan0", "fd01::2"),
            ("wlan0", "fd01::3"),
            ("wlan0", "192.168.1.2"),
        ];
        Interfaces::of(all.map(|(name, at)| Own::new(name.into(), ip(at), name != "unplugged", name == "work")).into())
    }

    #[test]
    fn the_local_network_is_told_before_tunnels_and_containers() {
        assert_eq!(laptop().to_report(ip("::")), ["192.168.1.2", "fd01::2", "10.8.0.2", "172.17.0.1"].map(ip));
        assert_eq!(laptop().to_report(ip("0.0.0.0")), ["192.168.1.2", "10.8.0.2", "172.17.0.1"].map(ip));
        assert_eq!(laptop().to_report(ip("10.8.0.2")), [ip("10.8.0.2")]);
        assert!(laptop().serving(ip("127.0.0.1")).is_empty());
    }

    #[test]
    fn the_address_that_faces_a_peer_is_ipv4_where_both_families_reach_it() {
        for (source, peer, want) in [
            ("10.8.0.2", "10.8.0.9", Some("10.8.0.2")),
            ("fd01::3", "fd01::9", Some("192.168.1.2")),
            ("fe80::2", "fe80::9", Some("192.168.1.2")),
            ("fd01::3", "fd02::9", Some("fd01::3")),
            ("127.0.0.1", "127.0.0.1", None),
        ] {
            assert_eq!(laptop().best_of(&[(ip(source), ip(peer))]), want.map(ip), "{peer}");
        }
    }
}
