//! Finds a computer by its name and connects to its port, or tells at which step that fails. Each step has another
//! remedy.
//!
//! Windows and macOS announce themselves as `NAME.local` by mDNS. A server often has no resolver for that, and a static
//! program cannot load one. So such a name is asked for here, if the system does not know it.
//!
//! Anybody on the network can answer. They cannot pass the login, but can guess passwords offline from an NTLM
//! response.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, SocketAddrV6, ToSocketAddrs};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use mdns_sd::{HostnameResolutionEvent, ScopedIp, ServiceDaemon};
use tokio::net::TcpStream;
use zoneward_base::message::{Text, messages};

use crate::limits::CONNECT_MS;
use crate::transfer::runtime::runtime;

/// Longer than the three seconds after which Linux gives up on an address that nobody on its network has.
pub(crate) const CONNECT_TIME: Duration = Duration::from_millis(CONNECT_MS);
/// Time for three queries of mDNS, which are sent after 0, 1 and 3 seconds.
const MDNS_TIME: Duration = Duration::from_secs(4);
/// The IPv4 and IPv6 addresses of a name may come in separate packets.
const MDNS_REST_TIME: Duration = Duration::from_millis(200);
/// Addresses of one name that are tried.
const ADDRESSES_MAX: usize = 8;

/// Why a computer cannot be reached. No text holds its name or address. Of several addresses, the greatest failure
/// counts: it got furthest.
#[messages]
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum ConnectFailure {
    #[error("this node cannot search for it: {0}")]
    Failed(Text),
    #[error("its name cannot be resolved")]
    NoName,
    #[error("no computer on this network responds to its name")]
    NoLocalName,
    #[error("no computer is reachable at its address")]
    NoRoute,
    #[error("its port {0} does not respond")]
    Dropped(u16),
    #[error("its port {0} is closed")]
    Closed(u16),
    #[error("its port {0} is open, but the login attempt gets no response ({1})")]
    Mute(u16, Text),
}

fn failed(e: impl std::fmt::Display) -> ConnectFailure {
    ConnectFailure::Failed(Text::of(&e))
}

pub(crate) fn is_mdns_name(host: &str) -> bool {
    host.trim_end_matches('.').ends_with(".local")
}

fn with_port(ip: &ScopedIp, port: u16) -> SocketAddr {
    match ip {
        ScopedIp::V6(v6) if v6.addr().is_unicast_link_local() => {
            SocketAddrV6::new(*v6.addr(), port, 0, v6.scope_id().index).into()
        }
        _ => SocketAddr::new(ip.to_ip_addr(), port),
    }
}

fn ask_network(daemon: &ServiceDaemon, host: &str, port: u16) -> Result<Vec<SocketAddr>, mdns_sd::Error> {
    let events = daemon.resolve_hostname(&format!("{}.", host.trim_end_matches('.')), None)?;
    let mut deadline = Instant::now() + MDNS_TIME;
    let mut found = Vec::new();
    while Instant::now() < deadline
        && let Ok(event) = events.recv_deadline(deadline)
    {
        if let HostnameResolutionEvent::AddressesFound(_, addresses) = event {
            found.extend(addresses.iter().map(|ip| with_port(ip, port)));
            // IPv4 comes first.
            found.sort_unstable();
            found.dedup();
            found.truncate(ADDRESSES_MAX);
            deadline = deadline.min(Instant::now() + MDNS_REST_TIME);
        }
    }
    Ok(found)
}

fn look_up(host: &str, port: u16) -> Result<Vec<SocketAddr>, ConnectFailure> {
    if let Ok(known) = (host.trim_matches(['[', ']']), port).to_socket_addrs() {
        return Ok(known.take(ADDRESSES_MAX).collect());
    }
    if !is_mdns_name(host) {
        return Err(ConnectFailure::NoName);
    }
    let daemon = ServiceDaemon::new().map_err(failed)?;
    let found = ask_network(&daemon, host, port);
    if let Err(e) = daemon.shutdown() {
        tracing::debug!(error = %e, "mDNS did not end cleanly");
    }
    let found = found.map_err(failed)?;
    if found.is_empty() { Err(ConnectFailure::NoLocalName) } else { Ok(found) }
}

async fn connect(address: SocketAddr, time: Duration) -> Result<SocketAddr, ConnectFailure> {
    let connected = tokio::time::timeout(time, TcpStream::connect(address)).await;
    let Err(e) = connected.unwrap_or_else(|_| Err(io::Error::from(ErrorKind::TimedOut))) else { return Ok(address) };
    Err(match e.kind() {
        ErrorKind::ConnectionRefused => ConnectFailure::Closed(address.port()),
        ErrorKind::TimedOut => ConnectFailure::Dropped(address.port()),
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => ConnectFailure::NoRoute,
        _ => failed(e),
    })
}

/// The first address of a computer that accepts a connection. That is not a login, so it locks no account.
pub(crate) fn reach(host: &str, port: u16, time: Duration) -> Result<SocketAddr, ConnectFailure> {
    let addresses = look_up(host, port)?;
    runtime().map_err(failed)?.block_on(async {
        let mut tries: FuturesUnordered<_> = addresses.into_iter().map(|address| connect(address, time)).collect();
        let mut furthest: Option<ConnectFailure> = None;
        while let Some(tried) = tries.next().await {
            match tried {
                Ok(address) => return Ok(address),
                Err(why) => furthest = furthest.max(Some(why)),
            }
        }
        Err(furthest.unwrap_or(ConnectFailure::NoName))
    })
}
