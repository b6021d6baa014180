//! Hints: the addresses at which a peer may be. Each link proves the peer's key, so a wrong hint costs one failed dial.
//!
//! The simulation in `consensus` compiles this file and `limits.rs` too, so they use nothing else of this crate.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::limits::{ADDRESSES_MAX, MET_ADDRESSES_MAX};

/// The origin of a hint, the likeliest first. Each has its own slots, so that none can push out the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HintOrigin {
    /// The peer called from there, or answered there.
    Met,
    /// The membership.
    Record,
    /// An answer on the local network.
    Nearby,
    /// The note on a target.
    Note,
    /// The member that let this node join.
    Introduction,
}

#[derive(Default)]
pub(crate) struct Hints(BTreeMap<HintOrigin, SettingValue>);

#[derive(Default)]
struct SettingValue {
    addresses: Vec<SocketAddr>,
    name: Option<String>,
    /// The last answer for the name. It stays while look-ups fail.
    resolved: Vec<SocketAddr>,
}

/// An IPv4 address in its own form. A socket for both families shows it inside an IPv6 address.
pub(crate) fn plain(address: SocketAddr) -> SocketAddr {
    let ip = address.ip().to_canonical();
    if ip.is_ipv4() { SocketAddr::new(ip, address.port()) } else { address }
}

fn usable(addresses: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    addresses.map(plain).filter(|a| !a.ip().is_multicast()).take(ADDRESSES_MAX).collect()
}

impl Hints {
    /// Replaces the hints of one origin, each `host:port`. Only the first name counts. True if that changed anything.
    pub fn set(&mut self, origin: HintOrigin, places: &[String]) -> bool {
        let addresses = usable(places.iter().filter_map(|p| p.parse().ok()));
        let name = places.iter().find(|p| p.parse::<SocketAddr>().is_err()).cloned();
        let given = self.0.entry(origin).or_default();
        let changed = given.addresses != addresses || given.name != name;
        if given.name != name {
            given.resolved.clear();
        }
        (given.addresses, given.name) = (addresses, name);
        changed
    }

    /// Puts an address before all others.
    pub fn met(&mut self, address: SocketAddr) {
        let met = &mut self.0.entry(HintOrigin::Met).or_default().addresses;
        let address = plain(address);
        met.retain(|a| *a != address);
        met.insert(0, address);
        met.truncate(MET_ADDRESSES_MAX);
    }

    /// Records the answer for a name. True if it is a new one.
    pub fn resolved(&mut self, name: &str, found: impl Iterator<Item = SocketAddr>) -> bool {
        let found = usable(found);
        let mut changed = false;
        for given in self.0.values_mut().filter(|g| g.name.as_deref() == Some(name)) {
            changed |= found.iter().any(|a| !given.resolved.contains(a));
            given.resolved.clone_from(&found);
        }
        changed
    }

    pub fn names(&self) -> Vec<String> {
        once_each(self.0.values().filter_map(|g| g.name.clone()))
    }

    /// All addresses, in the order in which they are tried.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        once_each(self.0.values().flat_map(|g| g.resolved.iter().chain(&g.addresses)).copied())
    }
}

fn once_each<T: PartialEq>(all: impl Iterator<Item = T>) -> Vec<T> {
    let mut out = Vec::new();
    for item in all {
        if !out.contains(&item) {
            out.push(item);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn a_flood_from_one_origin_pushes_out_no_other_hint() {
        let mut hints = Hints::default();
        hints.set(HintOrigin::Note, &[at(1).to_string(), "224.0.0.1:1".into()]);
        hints.set(HintOrigin::Nearby, &(100..200).map(|p| at(p).to_string()).collect::<Vec<_>>());
        (200..300).for_each(|p| hints.met(at(p)));
        hints.met("[::ffff:127.0.0.1]:299".parse().unwrap());
        let all = hints.addresses();
        assert_eq!((all[0], all[1], all[all.len() - 1]), (at(299), at(298), at(1)));
        assert_eq!(all.len(), MET_ADDRESSES_MAX + ADDRESSES_MAX + 1);
    }

    #[test]
    fn an_answer_counts_only_as_long_as_its_name() {
        let mut hints = Hints::default();
        hints.set(HintOrigin::Record, &["old:1".into()]);
        assert!(hints.resolved("old:1", [at(1)].into_iter()));
        assert!(!hints.set(HintOrigin::Record, &["old:1".into()]));
        assert_eq!(hints.addresses(), [at(1)]);
        assert!(hints.set(HintOrigin::Record, &["new:1".into()]));
        assert!(!hints.resolved("old:1", [at(1)].into_iter()));
        assert_eq!(hints.addresses(), []);
    }
}
