//! The HTTP servers of a daemon, which mostly wait.
//!
//! Each worker of actix-web's `HttpServer` refreshes a cached date twice a second, for ever. Here that timer belongs to
//! a connection, so a server without connections never wakes. A worker's connections still share one application.

use std::any::Any;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::time::Duration;

use actix_http::{HttpService, Request};
use actix_service::boxed::{BoxFuture, RcService, rc_service};
use actix_service::{IntoServiceFactory, Service, ServiceExt, ServiceFactory, fn_factory, fn_service};
use actix_web::body::MessageBody;
use actix_web::dev::{AppConfig, Extensions, Server, ServiceRequest, ServiceResponse};
use actix_web::{App, Error};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsAcceptor;

use super::{RunningServer, start};
use crate::console_auth::certificate::Certificate;

/// Seconds that requests under way get when the server stops.
const STOP_S: u64 = 3;
/// The time that a client gets to close its side of a connection.
const CLOSE_WAIT: Duration = Duration::from_secs(1);

pub enum ListeningSocket {
    Unix(UnixListener),
    Tcp(TcpListener),
    Tls(TcpListener, Arc<Certificate>),
}

#[derive(Clone, Copy)]
pub struct ServerLimits {
    pub workers: usize,
    /// Requests of one worker that block at once; more queue.
    pub blocking: usize,
    /// Connections of one worker; more wait.
    pub connections: usize,
    /// The time for a TLS handshake, and for the head of the first request. Without TLS, zero is no limit.
    pub head_wait: Duration,
    /// The time for which an idle connection is kept.
    pub idle: Duration,
}

/// The application of one worker.
type Handler = RcService<Request, ServiceResponse, Error>;
type Make<T> = Box<dyn Fn() -> BoxFuture<T> + Send + Sync>;
type OnConnect = Box<dyn Fn(&dyn Any, &mut Extensions) + Send + Sync>;

/// The parts that all connections of a server share.
struct Site {
    limits: ServerLimits,
    handler: Make<Result<Handler, ()>>,
    stopping: Make<()>,
    on_connect: OnConnect,
}

/// Serves an application on threads of its own. `on_connect` gets each new stream.
pub fn serve<T, B>(
    name: &'static str,
    socket: ListeningSocket,
    limits: ServerLimits,
    app: impl Fn() -> App<T> + Send + Sync + 'static,
    on_connect: impl Fn(&dyn Any, &mut Extensions) + Send + Sync + 'static,
) -> io::Result<RunningServer>
where
    T: ServiceFactory<ServiceRequest, Config = (), Response = ServiceResponse<B>, Error = Error, InitError = ()>
        + 'static,
    B: MessageBody + 'static,
{
    let handler: Make<Result<Handler, ()>> = Box::new(move || {
        let factory = app().into_factory();
        Box::pin(async move {
            let service = factory.new_service(AppConfig::default()).await?;
            Ok(rc_service(service.map(ServiceResponse::<B>::map_into_boxed_body)))
        })
    });
    start(name, move || listen(name, socket, limits, handler, Box::new(on_connect)))
}

fn listen(
    name: &str,
    socket: ListeningSocket,
    limits: ServerLimits,
    handler: Make<Result<Handler, ()>>,
    on_connect: OnConnect,
) -> io::Result<Server> {
    let builder = Server::build()
        .workers(limits.workers)
        .worker_max_blocking_threads(limits.blocking)
        .max_concurrent_connections(limits.connections)
        .shutdown_timeout(STOP_S)
        .disable_signals();
    let signal = builder.graceful_shutdown_signal();
    let stopping: Make<()> = Box::new(move || {
        let signal = signal.clone();
        Box::pin(async move { signal.notified().await })
    });
    let site = Arc::new(Site { limits, handler, stopping, on_connect });
    let builder = match socket {
        ListeningSocket::Unix(socket) => {
            let accept = |site, handler, stream: UnixStream| converse(site, handler, stream, None);
            builder.listen_uds(name, socket, move || worker(site.clone(), accept))?
        }
        ListeningSocket::Tcp(socket) => {
            let accept = |site, handler, stream: TcpStream| {
                let peer = stream.peer_addr().ok();
                converse(site, handler, stream, peer)
            };
            builder.listen(name, socket, move || worker(site.clone(), accept))?
        }
        ListeningSocket::Tls(socket, certificate) => {
            let accept = move |site, handler, stream| {
                converse_over_tls(site, handler, stream, TlsAcceptor::from(certificate.current()))
            };
            builder.listen(name, socket, move || worker(site.clone(), accept.clone()))?
        }
    };
    Ok(builder.run())
}

/// Builds the application once, and hands it to `accept` with each connection.
fn worker<Stream, Done>(
    site: Arc<Site>,
    accept: impl Fn(Arc<Site>, Handler, Stream) -> Done + Clone,
) -> impl ServiceFactory<Stream, Config = ()>
where
    Done: Future<Output = Result<(), ()>>,
{
    fn_factory(move || {
        let site = site.clone();
        let accept = accept.clone();
        async move {
            let handler = (site.handler)().await?;
            let service = fn_service(move |stream: Stream| accept(site.clone(), handler.clone(), stream));
            service.new_service(()).await
        }
    })
}

async fn converse_over_tls(site: Arc<Site>, handler: Handler, tcp: TcpStream, tls: TlsAcceptor) -> Result<(), ()> {
    let peer = tcp.peer_addr().ok();
    tcp.set_nodelay(true).map_err(drop)?;
    let Ok(Ok(stream)) = tokio::time::timeout(site.limits.head_wait, tls.accept(tcp)).await else { return Err(()) };
    converse(site, handler, stream, peer).await
}

/// Answers the requests of one connection. A connection that breaks concerns only its client.
async fn converse<Io>(site: Arc<Site>, handler: Handler, stream: Io, peer: Option<SocketAddr>) -> Result<(), ()>
where
    Io: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let own = site.clone();
    let http = HttpService::build()
        .keep_alive(site.limits.idle)
        .client_request_timeout(site.limits.head_wait)
        .client_disconnect_timeout(CLOSE_WAIT)
        .graceful_shutdown_signal(move || (own.stopping)())
        .on_connect_ext(move |stream: &Io, data: &mut Extensions| (site.on_connect)(stream, data))
        .h1(fn_service(move |request: Request| handler.call(request)));
    let service = http.new_service(()).await?;
    service.call((stream, peer)).await.map_err(drop)
}
