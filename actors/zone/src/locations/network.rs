//! Estimates how far a server is, from this machine's own addresses and routes. It sends nothing.
//!
//! Only a copy at another site survives a fire, so a wrong "elsewhere" is the dangerous mistake. An address counts as
//! elsewhere only if it is public and outside the site's own networks. A private address behind a tunnel or a gateway
//! counts as unknown.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};

use zoneward_model::health::safety_rating::{FoundLocation, PlaceDistance};
use zoneward_model::planning::failure_domains::{is_loopback, is_public, looks_public};

use super::system_text;

/// Name prefixes of tunnel interfaces.
const TUNNELS: [&str; 6] = ["tun", "tap", "wg", "ppp", "tailscale", "zt"];
/// Name prefixes of bridges to this machine's containers and virtual machines.
const GUESTS: [&str; 8] = ["docker", "podman", "cni", "virbr", "lxcbr", "lxdbr", "incusbr", "vboxnet"];
/// A route with a shorter prefix leads to the internet, even without a gateway.
const LOCAL_BITS_MIN: u32 = 8;
/// The usual length of the IPv6 prefix that a provider gives a home, and the shortest.
const HOME_BITS: u32 = 56;
const HOME_BITS_MIN: u32 = 48;
/// The most addresses of this machine in a report.
const OWN_MAX: usize = 64;

/// A network that is reached without a gateway.
#[derive(Debug)]
struct Link {
    net: IpAddr,
    bits: u32,
    interface: String,
}

/// This machine's name, addresses and links. Tunnels are not among the links.
#[derive(Debug)]
pub(super) struct Network {
    name: String,
    own: BTreeSet<IpAddr>,
    links: Vec<Link>,
}

impl Network {
    pub fn read() -> Self {
        Self::parse(&|path| system_text(path))
    }

    fn parse(text: &dyn Fn(&str) -> String) -> Self {
        let trie = text("/proc/net/fib_trie");
        let six = text("/proc/net/if_inet6");
        let local = trie.lines().zip(trie.lines().skip(1)).filter(|(_, next)| next.trim() == "/32 host LOCAL");
        let own = local.filter_map(|(line, _)| line.rsplit(' ').next()?.parse().ok());
        let own = own.chain(six.lines().filter_map(|line| v6(line.split(' ').next()?))).collect();
        let mut links: Vec<Link> = text("/proc/net/route").lines().filter_map(link_v4).collect();
        links.extend(text("/proc/net/ipv6_route").lines().filter_map(link_v6));
        // Type 1 is Ethernet, which includes wireless networks.
        let is_tunnel = |name: &str| {
            if TUNNELS.iter().any(|prefix| name.starts_with(prefix)) {
                return true;
            }
            !matches!(&*text(&format!("/sys/class/net/{name}/type")), "" | "1")
        };
        links.retain(|l| l.bits >= LOCAL_BITS_MIN && !is_tunnel(&l.interface));
        Self { name: text("/proc/sys/kernel/hostname").to_ascii_lowercase(), own, links }
    }

    /// The names and addresses by which other machines may know this one.
    pub fn own_hosts(&self) -> BTreeSet<String> {
        let addresses = self.own.iter().take(OWN_MAX).map(IpAddr::to_string);
        addresses.chain([self.name.clone(), format!("{}.local", self.name)]).filter(|h| !is_loopback(h)).collect()
    }

    /// The location of a server by its nearest address; `None` if nothing is known of it.
    pub fn server(&self, host: &str, addresses: &[IpAddr]) -> Option<FoundLocation> {
        let addresses = addresses.iter().map(IpAddr::to_canonical);
        let is_own_name = is_loopback(host) || host == self.name;
        let nearest =
            if is_own_name { PlaceDistance::Device } else { addresses.clone().map(|ip| self.distance(ip)).min()? };
        let distance = match nearest {
            PlaceDistance::Device => {
                return Some(FoundLocation { distance: PlaceDistance::Device, ..FoundLocation::default() });
            }
            // The address may be that of this site's router. Without its own addresses, this machine cannot compare.
            PlaceDistance::Elsewhere if !looks_public(host) || self.own.is_empty() => PlaceDistance::Unknown,
            distance => distance,
        };
        let hosts = addresses.map(|ip| ip.to_string()).chain([host.to_owned()]).collect();
        Some(FoundLocation { distance, hosts, ..FoundLocation::default() })
    }

    fn distance(&self, ip: IpAddr) -> PlaceDistance {
        let link = self.links.iter().filter(|l| common_bits(l.net, ip) >= l.bits).max_by_key(|l| l.bits);
        let prefixes = self.own.iter().filter(|own| own.is_ipv6() && is_public(**own));
        let common = prefixes.map(|own| common_bits(*own, ip)).max().unwrap_or(0);
        let is_own = ip.is_loopback() || self.own.contains(&ip);
        let is_guest = link.is_some_and(|link| leads_to_guests(&link.interface));
        if is_own || is_guest {
            PlaceDistance::Device
        } else if link.is_some() || common >= HOME_BITS {
            PlaceDistance::Site
        } else if is_public(ip) && common < HOME_BITS_MIN {
            PlaceDistance::Elsewhere
        } else {
            PlaceDistance::Unknown
        }
    }
}

fn leads_to_guests(interface: &str) -> bool {
    // Docker names further bridges by twelve hex digits.
    let is_docker_bridge = interface.strip_prefix("br-").is_some_and(|id| id.len() == 12);
    is_docker_bridge || GUESTS.iter().any(|prefix| interface.starts_with(prefix))
}

fn common_bits(a: IpAddr, b: IpAddr) -> u32 {
    match (a, b) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => 0,
    }
}

fn v6(hex: &str) -> Option<IpAddr> {
    Some(Ipv6Addr::from_bits(u128::from_str_radix(hex, 16).ok()?).into())
}

fn link_v4(line: &str) -> Option<Link> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [interface, net, "00000000", _, _, _, _, mask, ..] = fields[..] else { return None };
    let number = |hex| u32::from_str_radix(hex, 16).ok();
    Some(Link { net: number(net)?.to_ne_bytes().into(), bits: number(mask)?.count_ones(), interface: interface.into() })
}

fn link_v6(line: &str) -> Option<Link> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [net, bits, _, _, gateway, .., interface] = fields[..] else { return None };
    let link = Link { net: v6(net)?, bits: u32::from_str_radix(bits, 16).ok()?, interface: interface.into() };
    let has_gateway = !v6(gateway)?.is_unspecified();
    if has_gateway { None } else { Some(link) }
}

#[cfg(test)]
mod tests {
    use zoneward_model::health::safety_rating::PlaceDistance::{Device, Elsewhere, Site, Unknown};

    use super::*;

    /// A desktop with two local networks, two tunnels and containers.
    fn desktop(path: &str) -> String {
        let route = |(name, net, gateway, bits): (&str, [u8; 4], [u8; 4], u32)| {
            let [net, gateway, mask] = [net, gateway, (!(u32::MAX >> bits)).to_be_bytes()].map(u32::from_ne_bytes);
            format!("{name}\t{net:08X}\t{gateway:08X}\t0001\t0\t0\t0\t{mask:08X}\t0\t0\t0\n")
        };
        let routes = [
            ("eth1", [0; 4], [0; 4], 0),
            ("eth0", [192, 168, 1, 0], [0; 4], 24),
            ("eth0", [192, 168, 2, 0], [192, 168, 1, 1], 24),
            ("eth1", [198, 51, 100, 0], [0; 4], 28),
            ("wg0", [10, 8, 0, 0], [0; 4], 24),
            ("office", [10, 9, 0, 0], [0; 4], 24),
            ("docker0", [172, 17, 0, 0], [0; 4], 16),
        ];
        match path {
            "/proc/sys/kernel/hostname" => "Desktop".into(),
            "/proc/net/fib_trie" => " |-- 192.168.1.0\n  /24 link UNICAST\n |-- 192.168.1.2\n  /32 host LOCAL".into(),
            "/proc/net/if_inet6" => "20010db8000101000000000000000002 02 40 00 00     eth0".into(),
            "/proc/net/route" => routes.map(route).concat(),
            "/proc/net/ipv6_route" => format!("{:0<32} 40 {z} 00 {z} 0 0 0 1   eth0", "fd01", z = "0".repeat(32)),
            "/sys/class/net/office/type" => "65534".into(),
            _ => String::new(),
        }
    }

    #[test]
    fn each_name_and_address_has_the_distance_of_the_table() {
        let (network, name) = (Network::parse(&desktop), "store.example.org");
        for (host, addresses, wanted) in [
            ("desktop", "", Device),
            (name, "127.0.1.1", Device),
            (name, "192.168.1.2", Device),
            (name, "::ffff:192.168.1.2", Device),
            (name, "2001:db8:1:100::2", Device),
            (name, "172.17.0.5", Device),
            (name, "192.168.1.9", Site),
            (name, "198.51.100.9", Site),
            (name, "fd01::9", Site),
            (name, "203.0.113.9 2001:db8:1:1ff::9", Site),
            (name, "2001:db8:1:200::9", Unknown),
            (name, "192.168.2.9", Unknown),
            (name, "10.8.0.9", Unknown),
            (name, "10.9.0.9", Unknown),
            (name, "100.101.0.9", Unknown),
            (name, "198.18.0.9", Unknown),
            (name, "fd02::9", Unknown),
            ("nas", "203.0.113.9", Unknown),
            ("nas.local", "2001:db8:2::9", Unknown),
            ("ann.duckdns.org", "203.0.113.9", Unknown),
            ("203.0.113.9", "203.0.113.9", Elsewhere),
            (name, "198.51.100.99 2001:db8:2::9", Elsewhere),
            (name, "64:ff9b::203.0.113.9", Elsewhere),
        ] {
            let addresses: Vec<IpAddr> = addresses.split_whitespace().map(|a| a.parse().unwrap()).collect();
            assert_eq!(network.server(host, &addresses).unwrap().distance, wanted, "{host} {addresses:?}");
        }
        assert_eq!(network.server(name, &[]), None);
        let blind = Network::parse(&|_| String::new());
        assert_eq!(blind.server(name, &[[203, 0, 113, 9].into()]).unwrap().distance, Unknown);
    }
}
