//! Two copies protect little if they are in one machine or at one site. The planner needs to guess how far apart
//! targets are, and every node must make the same guess.
//!
//! So this module judges a target by the replicated records alone: its URL, its failure domain, and the nodes that open
//! it. It resolves no names. The [ratings](crate::health::safety_rating) also use what the nodes have measured.

use std::net::IpAddr;

use crate::records::{State, TargetRecord};

/// Endings of names that lead into a private network, or to a home router through dynamic DNS.
const HOME_NAMES: &str = "local localhost localdomain lan home home.arpa internal fritz.box ts.net asuscomm.com ddns.net \
    dedyn.io diskstation.me duckdns.org dyndns.org dynu.net dynv6.net freeboxos.fr hopto.org myds.me myfritz.net \
    myqnapcloud.com no-ip.org quickconnect.to synology.me tplinkdns.com zapto.org 3322.org f3322.net vicp.net";

/// True for the failure domains `site` and `site/NAME`.
pub fn is_site_domain(domain: &str) -> bool {
    domain == "site" || domain.starts_with("site/")
}

/// The name or address in a URL, in lower case; `None` for a folder.
pub fn host_of(url: &str) -> Option<String> {
    if url.starts_with("file:") {
        return None;
    }
    let (_, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let host_and_port = match authority.rsplit_once('@') {
        Some((_user, host_and_port)) => host_and_port,
        None => authority,
    };
    let host = match host_and_port.strip_prefix('[') {
        Some(v6) => v6.split(']').next()?,
        None => host_and_port.split(':').next()?,
    };
    Some(host.trim_end_matches('.').to_ascii_lowercase())
}

/// True if a host means the asking machine itself.
pub fn is_loopback(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().is_loopback() || ip.is_unspecified(),
        Err(_) => host == "localhost" || host.ends_with(".localhost"),
    }
}

/// True if an address is not reserved for private networks.
pub fn is_public(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        // The ranges of carrier NAT and of benchmarks serve VPNs and proxies too.
        IpAddr::V4(ip) => {
            let reserved = matches!(ip.octets(), [0 | 127 | 224.., ..] | [100, 64..=127, ..] | [198, 18 | 19, ..]);
            !(reserved || ip.is_private() || ip.is_link_local())
        }
        // NAT64 (64:ff9b::/96) leads to public addresses only.
        IpAddr::V6(ip) => matches!(ip.segments(), [0x2000..=0x3fff, ..] | [0x64, 0xff9b, 0, ..]),
    }
}

/// True for the names and addresses of a local network. The loopback is none: it is often the end of a tunnel.
pub fn is_on_lan(host: &str) -> bool {
    const ENDS: [&str; 6] = [".local", ".localdomain", ".lan", ".home", ".home.arpa", ".fritz.box"];
    match host.parse() {
        Ok(IpAddr::V4(ip)) => ip.is_private() || ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => ip.is_unique_local() || ip.is_unicast_link_local(),
        Err(_) => {
            let is_local_name = !host.contains('.') || ENDS.iter().any(|end| host.ends_with(end));
            is_local_name && !is_loopback(host)
        }
    }
}

/// True if nothing in a name or address hints at a home network.
pub fn looks_public(host: &str) -> bool {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return is_public(ip);
    }
    let is_in_domain = |domain: &str| {
        let Some(rest) = host.strip_suffix(domain) else { return false };
        rest.is_empty() || rest.ends_with('.')
    };
    host.contains('.') && !HOME_NAMES.split(' ').any(is_in_domain)
}

/// The location that two targets seem to share, from the least shared to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SharedPlace {
    Nothing,
    Site,
    Device,
}

/// A guess that is good enough to order targets. The ratings do not rely on it. `apply` assigns
/// targets by it, so changing an answer needs a new feature level.
pub(crate) fn shared(state: &State, a: &TargetRecord, b: &TargetRecord) -> SharedPlace {
    if is_declared_off_site(a) || is_declared_off_site(b) || house_of(state, a) != house_of(state, b) {
        return SharedPlace::Nothing;
    }
    let is_same_device = match (server_of(a), server_of(b)) {
        (None, None) => a.reached_by == b.reached_by,
        (Some(server_a), Some(server_b)) => server_a == server_b,
        _ => false,
    };
    if is_same_device {
        SharedPlace::Device
    } else if seems_on_site(a) && seems_on_site(b) {
        SharedPlace::Site
    } else {
        SharedPlace::Nothing
    }
}

/// True if a target seems to be far from the nodes.
pub(crate) fn is_off_site(target: &TargetRecord) -> bool {
    is_declared_off_site(target) || !seems_on_site(target)
}

fn is_declared_off_site(target: &TargetRecord) -> bool {
    target.domain.as_deref().is_some_and(|domain| !is_site_domain(domain))
}

/// The host of a target, unless it is a folder or has a loopback address.
fn server_of(target: &TargetRecord) -> Option<String> {
    host_of(&target.url).filter(|host| !is_loopback(host))
}

/// For a target that is not declared to be off the site.
fn seems_on_site(target: &TargetRecord) -> bool {
    if target.domain.is_some() {
        return true;
    }
    match server_of(target) {
        Some(host) => !looks_public(&host),
        None => true,
    }
}

/// For a target without a server or a domain: the domain of the first node that opens it.
fn house_of<'a>(state: &'a State, target: &TargetRecord) -> Option<&'a str> {
    if target.domain.is_some() || server_of(target).is_some() {
        return None;
    }
    state.nodes.get(target.reached_by.first()?)?.domain.as_deref()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_at_a_loopback_address_is_on_site() {
        let own = |url| host_of(url).is_some_and(|h| is_loopback(&h));
        for here in
            ["zoneward://127.0.0.1:7440/", "s3+http://localhost/b", "sftp://ann@[::1]:22/x", "webdav://u@127.9.0.1?x"]
        {
            assert!(own(here), "{here}");
        }
        for away in [
            "zoneward://127.example.org/",
            "https://10.0.0.1/127.0.0.1",
            "s3://localhosts/b",
            "file:///x",
            "sftp://[fe80::1]/",
        ] {
            assert!(!own(away), "{away}");
        }
    }
}
