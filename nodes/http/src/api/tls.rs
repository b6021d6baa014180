//! The same pages and API over TLS. It is a server of its own, so that the network cannot take this device's connections.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;

use actix_http::error::DispatchError;
use actix_http::{HttpService, Protocol};
use actix_service::{IntoServiceFactory, ServiceFactoryExt, fn_service, map_config};
use actix_web::dev::{AppConfig, Extensions, Server};
use actix_web::web::Data;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::serve::{BLOCKING_MAX, CONNECTIONS_MAX, HEAD_WAIT, IDLE, Pages, STOP_S, app};
use super::{Api, connection};
use crate::console_auth::certificate::Certificate;

/// Marks a connection that has TLS.
pub struct OverTls;

/// Who has opened the port of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opener {
    /// `up --tls`.
    Operator,
    /// "Let a phone in". Its port serves the console alone.
    Console,
}

pub fn serve(
    socket: TcpListener,
    certificate: Certificate,
    api: Data<Api>,
    pages: Pages,
    opener: Opener,
) -> io::Result<Server> {
    let builder = Server::build()
        .workers(1)
        .worker_max_blocking_threads(BLOCKING_MAX)
        .max_concurrent_connections(CONNECTIONS_MAX)
        .shutdown_timeout(STOP_S)
        .disable_signals();
    let (ending, certificate) = (builder.graceful_shutdown_signal(), Arc::new(certificate));
    let server = builder.listen("tls", socket, move || {
        let (ending, certificate) = (ending.clone(), certificate.clone());
        let app = app(api.clone(), pages).into_factory().map_err(|e| e.error_response());
        let http = HttpService::build()
            .secure()
            .graceful_shutdown_signal(move || {
                let ending = ending.clone();
                async move { ending.notified().await }
            })
            .keep_alive(IDLE)
            .client_request_timeout(HEAD_WAIT)
            .on_connect_ext(move |stream: &TlsStream<TcpStream>, data: &mut Extensions| {
                data.insert(OverTls);
                data.insert(opener);
                connection::limit(stream.get_ref().0, data, connection::PATIENCE);
            })
            .finish(map_config(app, |_| AppConfig::default()));
        fn_service(move |tcp: TcpStream| {
            let (acceptor, peer) = (TlsAcceptor::from(certificate.current()), tcp.peer_addr().ok());
            async move {
                tcp.set_nodelay(true).map_err(DispatchError::Io)?;
                let shaken = tokio::time::timeout(HEAD_WAIT, acceptor.accept(tcp)).await;
                let stream = shaken.map_err(io::Error::from).flatten().map_err(DispatchError::Io)?;
                Ok((stream, Protocol::Http1, peer))
            }
        })
        .and_then(http)
    })?;
    Ok(server.run())
}
