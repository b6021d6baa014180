//! Ranks targets by how far bytes travel to them.
//!
//! A local disk is faster and cheaper than a provider, so first copies go to the nearest target, and reads come from
//! it. The rank follows from the state and the URL alone. Nothing is measured.

use zoneward_model::planning::failure_domains::{host_of, is_loopback, is_site_domain, looks_public};
use zoneward_model::records::{self, State};
use zoneward_sectors::ids::NodeId;
use zoneward_targets::Target;

/// The nearest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TargetDistance {
    OwnDisk,
    /// A node at the same site lends it.
    LentDisk,
    /// A server at the same site, judged by its failure domain, or without one by its address.
    HouseServer,
    Server,
    /// Through a node at another site, or through a node and then over a network.
    Detour,
}

impl TargetDistance {
    /// The distance from the node `me` to a target that it has opened.
    pub fn to(target: &dyn Target, state: &State, me: NodeId) -> Self {
        let Some(known) = state.targets.get(&target.id()) else { return Self::Detour };
        let house = state.nodes.get(&me).and_then(|node| node.domain.as_deref());
        let Some(lender) = target.connection().through() else { return Self::direct(known, house) };
        let is_in_house = state.nodes.values().any(|node| node.name == lender && node.domain.as_deref() == house);
        if known.is_disk() && is_in_house { Self::LentDisk } else { Self::Detour }
    }

    /// `house` is `None` at the main site.
    fn direct(target: &records::TargetRecord, house: Option<&str>) -> Self {
        if target.is_disk() {
            return Self::OwnDisk;
        }
        let is_in_house = match (target.domain.as_deref(), house) {
            (Some(domain), Some(house)) => domain == house,
            (Some(domain), None) => is_site_domain(domain),
            // Its URL names a remote, not a host.
            (None, _) if target.url.starts_with("rclone:") => false,
            (None, _) => has_private_host(&target.url),
        };
        if is_in_house { Self::HouseServer } else { Self::Server }
    }
}

/// Whether a URL names a host of the local network. A port of this machine does not count: it is mostly a tunnel.
fn has_private_host(url: &str) -> bool {
    let Some(host) = host_of(url) else { return false };
    !looks_public(&host) && !is_loopback(&host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_near_by_its_domain_and_else_by_its_address() {
        for (url, domain, house, wanted) in [
            ("file:///usb", Some("office"), None, TargetDistance::OwnDisk),
            ("sftp://192.168.1.9/z", None, None, TargetDistance::HouseServer),
            ("sftp://192.168.1.9/z", Some("office"), None, TargetDistance::Server),
            ("sftp://192.168.1.9/z", Some("office"), Some("office"), TargetDistance::HouseServer),
            ("s3://s3.amazonaws.com/b", Some("site/nas"), None, TargetDistance::HouseServer),
            ("s3://s3.amazonaws.com/b", None, None, TargetDistance::Server),
            ("rclone://drive/z", None, None, TargetDistance::Server),
        ] {
            let mut target =
                records::TargetRecord::new(Default::default(), Default::default(), "t".into(), url.into(), 0);
            target.domain = domain.map(str::to_owned);
            assert_eq!(TargetDistance::direct(&target, house), wanted, "{url} {domain:?}");
        }
    }
}
