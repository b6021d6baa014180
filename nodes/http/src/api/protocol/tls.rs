//! The same pages and API over TLS. It is a server of its own, so that the network cannot exhaust the local
//! connections.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;

use actix_web::web::Data;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use crate::api::Api;
use crate::api::protocol::connection;
use crate::api::protocol::serve::{LIMITS, Pages, app};
use crate::console_auth::certificate::Certificate;
use crate::server::{self, ListeningSocket, RunningServer, ServerLimits};

pub struct OverTls;

/// Who has opened the port of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortOpener {
    /// `up --tls`.
    Operator,
    /// "Connect a phone". Its port serves the console alone.
    Console,
}

pub fn serve(
    socket: TcpListener,
    certificate: Certificate,
    api: Data<Api>,
    pages: Pages,
    opener: PortOpener,
) -> io::Result<RunningServer> {
    let socket = ListeningSocket::Tls(socket, Arc::new(certificate));
    let app = move || app(api.clone(), pages);
    server::serve("tls", socket, ServerLimits { workers: 1, ..LIMITS }, app, move |stream, data| {
        data.insert(OverTls);
        data.insert(opener);
        if let Some(stream) = stream.downcast_ref::<TlsStream<TcpStream>>() {
            connection::limit(stream.get_ref().0, data, connection::TIMEOUT);
        }
    })
}
