//! Recognises an on-site server that is reached through the router's public IPv4 address.
//!
//! By its address such a server seems to be elsewhere. So a TCP connection is tried with a small TTL, which only a near
//! server can answer. Only the target's own port is tried.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use zoneward_targets::Url;

/// Hops on the longest route within a site: through two routers to the public address, and back through the inner one.
const ROUTERS_MAX: u32 = 3;
/// The first probe waits for one retransmission. Later ones only have to detect a move.
const WAIT_FIRST: Duration = Duration::from_millis(1_300);
const WAIT_AGAIN: Duration = Duration::from_millis(200);

/// True if the server of a target answers a packet that only a few routers pass on. A distant server never sees it.
pub(super) fn is_close(url: &Url, addresses: &[IpAddr], first_look: bool) -> bool {
    let Some(ip) = addresses.iter().map(IpAddr::to_canonical).find(IpAddr::is_ipv4) else { return false };
    let Some(port) = port(url) else { return false };
    let wait = if first_look { WAIT_FIRST } else { WAIT_AGAIN };
    // If the probe fails to run, assume it is close.
    answers(SocketAddr::new(ip, port), wait).unwrap_or(true)
}

fn answers(address: SocketAddr, wait: Duration) -> io::Result<bool> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_ttl_v4(ROUTERS_MAX + 1)?;
    Ok(socket.connect_timeout(&address.into(), wait).is_ok())
}

fn port(url: &Url) -> Option<u16> {
    let server = match url {
        Url::File(_) | Url::Rclone(_) => return None,
        Url::Sftp(url) => return Some(url.port),
        Url::Server(url) => return Some(url.port),
        Url::S3(url) => &url.server,
        Url::WebDav(url) => &url.server,
    };
    let given = server.host.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    given.or(Some(if server.tls { 443 } else { 80 }))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_targets_own_port_is_tried() {
        for (url, port) in [
            ("s3://a.example/bucket", 443),
            ("s3+http://[::1]/bucket", 80),
            ("webdav://a:5006/x", 5006),
            ("sftp://a/x", 22),
        ] {
            assert_eq!(super::port(&url.parse().unwrap()), Some(port), "{url}");
        }
    }
}
