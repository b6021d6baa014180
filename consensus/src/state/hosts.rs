//! Judges the place of a target by the records alone: its URL, its failure domain, and the devices that open it.

use std::net::IpAddr;

use crate::model::{State, Target};

/// The feature level at which a device can stand in another house.
pub const DOMAIN_LEVEL: u32 = 3;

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
    let (_, rest) = url.split_once("://").filter(|_| !url.starts_with("file:"))?;
    let place = rest.split(['/', '?', '#']).next()?;
    let place = place.rsplit_once('@').map_or(place, |(_, place)| place);
    let host = match place.strip_prefix('[') {
        Some(v6) => v6.split(']').next()?,
        None => place.split(':').next()?,
    };
    Some(host.trim_end_matches('.').to_ascii_lowercase())
}

/// True if a host means the asking machine itself.
pub fn is_loopback(host: &str) -> bool {
    let own = |ip: IpAddr| ip.to_canonical().is_loopback() || ip.is_unspecified();
    host == "localhost" || host.ends_with(".localhost") || host.parse().is_ok_and(own)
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
        Err(_) => !is_loopback(host) && (!host.contains('.') || ENDS.iter().any(|end| host.ends_with(end))),
    }
}

/// True if nothing in a name or address hints at a home.
pub fn looks_public(host: &str) -> bool {
    let ends = |end: &str| host.strip_suffix(end).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    host.parse().map_or_else(|_| host.contains('.') && !HOME_NAMES.split(' ').any(ends), is_public)
}

/// The place that two targets seem to share, from the least shared to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Shared {
    Nothing,
    Site,
    Device,
}

/// A guess that is good enough to order targets. The levels do not rely on it.
pub(crate) fn shared(state: &State, a: &Target, b: &Target) -> Shared {
    if [a, b].iter().any(|t| t.domain.as_deref().is_some_and(|d| !is_site_domain(d))) {
        return Shared::Nothing;
    }
    let server = |t: &Target| host_of(&t.url).filter(|h| !is_loopback(h));
    let here = |t: &Target| t.domain.is_some() || !server(t).is_some_and(|h| looks_public(&h));
    let house = |t: &Target| {
        let opener = t.reached_by.first().filter(|_| server(t).is_none() && t.domain.is_none())?;
        state.nodes.get(opener)?.domain.as_ref()
    };
    match (server(a), server(b)) {
        _ if house(a) != house(b) => Shared::Nothing,
        (None, None) if a.reached_by == b.reached_by => Shared::Device,
        (Some(x), Some(y)) if x == y => Shared::Device,
        _ if here(a) && here(b) => Shared::Site,
        _ => Shared::Nothing,
    }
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
