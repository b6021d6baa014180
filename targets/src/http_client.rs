//! The rules for proxies, certificates and redirects that all HTTP clients follow.
//!
//! | server | proxy | trusted certificates |
//! | --- | --- | --- |
//! | `https://` | `https_proxy` or `all_proxy`, and `no_proxy` | the system's, and the user's `ca` |
//! | `http://` | `http_proxy` or `all_proxy`, and `no_proxy` | none are needed |
//! | on this computer, or behind a socket | never | as above |
//! | a target server | never | only its pinned key |
//!
//! No client follows a redirect by itself, because credentials must not reach another server.

use std::net::IpAddr;
use std::path::PathBuf;

use reqwest::{Certificate, ClientBuilder, Url, redirect};

/// The properties of a URL that decide how it is reached. URLs with the same route can share a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HttpRoute {
    has_tls: bool,
    is_local: bool,
}

impl HttpRoute {
    pub fn to(url: &Url) -> Self {
        let host = url.host_str().unwrap_or_default().trim_end_matches('.');
        let is_local = is_loopback(host) || host.ends_with(".localhost") || matches!(host, "0.0.0.0" | "[::]");
        Self { has_tls: url.scheme() == "https", is_local }
    }

    /// A client that also trusts the certificates `ca`.
    pub fn client(self, ca: Vec<Certificate>) -> ClientBuilder {
        let client = if self.is_local { common().no_proxy() } else { common() };
        if self.has_tls || (!self.is_local && proxy_has_tls()) {
            return client.tls_certs_merge(ca);
        }
        // Loading the system's certificates fails if it has none.
        client.tls_certs_only(ca)
    }
}

/// A client of a server behind a Unix socket.
pub fn socket_client(socket: PathBuf) -> ClientBuilder {
    common().unix_socket(socket).no_proxy().tls_certs_only([])
}

/// A client of a target server, whose key `tls` verifies.
pub(crate) fn pinned_client(tls: rustls::ClientConfig) -> ClientBuilder {
    common().tls_backend_preconfigured(tls).no_proxy()
}

/// Whether a host is this node itself, without a DNS lookup.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
}

#[allow(clippy::disallowed_methods, reason = "this is the one place that creates clients")]
fn common() -> ClientBuilder {
    let name = concat!("zoneward/", env!("CARGO_PKG_VERSION"));
    reqwest::Client::builder().user_agent(name).redirect(redirect::Policy::none())
}

/// Whether the proxy for plain HTTP is itself reached with TLS.
fn proxy_has_tls() -> bool {
    let has_tls = |name: &str| std::env::var(name).is_ok_and(|proxy| proxy.starts_with("https://"));
    ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"].into_iter().any(has_tls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_of_this_computer_bypass_the_proxy() {
        let is_local = |host: &str| HttpRoute::to(&format!("http://{host}:9000/x").parse().unwrap()).is_local;
        for host in ["127.0.0.1", "127.8.9.1", "[::1]", "[::ffff:127.0.0.1]", "LocalHost.", "b.localhost", "0.0.0.0"] {
            assert!(is_local(host), "{host}");
        }
        for host in ["192.0.2.1", "[2001:db8::1]", "localhost.example", "notlocalhost", "127.0.0.1.example"] {
            assert!(!is_local(host), "{host}");
        }
    }
}
