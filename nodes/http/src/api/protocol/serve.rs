//! Where the API listens, and the server on a thread of its own.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actix_web::dev::{ServiceFactory, ServiceRequest, ServiceResponse};
use actix_web::middleware::from_fn;
use actix_web::{App, HttpServer, web};
use tracing::warn;
use zoneward_actors::supervisor::{ServiceHandle, Supervisor};
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::process::ports::MissedPort;

use crate::api::events::EventFeed;
use crate::api::protocol::{connection, envelope, middleware, openapi, tls};
use crate::api::watch::ActivityWatch;
use crate::api::{Api, BODY_LEN_MAX, Problem};
use crate::console_auth::certificate::Certificate;
use crate::console_auth::{ConsoleAddresses, ConsoleAuth};
use crate::server::{self, ListeningSocket, RunningServer, ServerLimits};

/// The API's default address.
const LISTEN: &str = "127.0.0.1:7440";
/// The port for phones that the console has let in, if it is free.
const PHONES_PORT: u16 = 7446;
pub(crate) const LIMITS: ServerLimits = ServerLimits {
    workers: 2,
    blocking: 16,
    connections: 128,
    head_wait: Duration::from_secs(10),
    idle: Duration::from_secs(30),
};

#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    pub address: SocketAddr,
}

impl Listener {
    fn at(address: SocketAddr) -> io::Result<Self> {
        let socket = TcpListener::bind(address)?;
        socket.set_nonblocking(true)?;
        Ok(Self { address: socket.local_addr()?, socket })
    }
}

pub struct Listeners {
    pub local: Option<Listener>,
    pub tls: Option<(Listener, Certificate)>,
    /// Names that are answered besides `localhost` and addresses.
    pub hosts: Vec<String>,
}

/// Registers the console's pages.
pub(crate) type Pages = fn(&mut web::ServiceConfig);

/// Binds the address that `choice` names; `None` if there is to be no API. An address in use is no reason to stop.
pub fn bind(choice: Option<&str>) -> Result<(Option<Listener>, Option<MissedPort>), Failure> {
    if choice.is_some_and(|c| c.eq_ignore_ascii_case("off")) {
        return Ok((None, None));
    }
    let text = choice.unwrap_or(LISTEN);
    let address: SocketAddr = text.parse().map_err(|_| {
        Failure::new(table::BAD_API_ADDRESS, t!("{text:?} is not a valid address for the API"))
            .help("an IP address and a port, as in 127.0.0.1:7440, or off")
    })?;
    if !address.ip().is_loopback() {
        return Err(Failure::new(table::API_NOT_LOCAL, t!("the API cannot listen on {address}"))
            .why("without TLS, tokens would cross the network unencrypted")
            .help("use 127.0.0.1 or [::1]; from elsewhere reach it with --tls ADDR, through SSH (ssh -L 7440:127.0.0.1:7440) or a TLS proxy on this device"));
    }
    Ok(take("api", address))
}

/// Binds the address of `--tls`, which may be open to the network.
pub fn bind_tls(choice: Option<&str>) -> Result<(Option<Listener>, Option<MissedPort>), Failure> {
    let Some(text) = choice.filter(|c| !c.is_empty() && !c.eq_ignore_ascii_case("off")) else {
        return Ok((None, None));
    };
    let address: SocketAddr = text.parse().map_err(|_| {
        Failure::new(table::BAD_API_ADDRESS, t!("{text:?} is not a valid address for --tls"))
            .help("an IP address and a port, as in 0.0.0.0:7446, or off")
    })?;
    Ok(take("tls", address))
}

fn take(option: &str, address: SocketAddr) -> (Option<Listener>, Option<MissedPort>) {
    Listener::at(address).map_or_else(|e| (None, Some(MissedPort::new(option, address, &e))), |l| (Some(l), None))
}

/// The running servers of the API and the console. Dropping it stops them.
pub struct ApiServer {
    pub places: ConsoleAddresses,
    api: web::Data<Api>,
    pages: Pages,
    running: Vec<RunningServer>,
    /// The server for phones, while they are let in. It is missing if it could not start.
    phones: Option<Option<RunningServer>>,
    services: Vec<ServiceHandle>,
}

impl ApiServer {
    /// Serves a node's API and these pages, and tells the daemon where.
    pub fn start(
        listeners: Listeners,
        supervisor: &Supervisor,
        console_auth: Arc<ConsoleAuth>,
        home: &Path,
        pages: Pages,
    ) -> Result<Self, Failure> {
        let failed = |e: io::Error| Failure::new(table::API_NOT_STARTED, "the API cannot be started").why(Text::of(&e));
        let api = web::Data::new(Api::new(supervisor.node.clone(), console_auth.clone(), home.to_owned()));
        let Listeners { local, tls, hosts } = listeners;
        let places = ConsoleAddresses {
            local: local.as_ref().map(|listener| listener.address),
            tls: tls.as_ref().map(|(listener, _)| listener.address),
            fingerprint: tls.as_ref().and_then(|(_, certificate)| certificate.fingerprint),
            hosts,
        };
        console_auth.places.send_replace(Some(places.clone()));
        let mut server =
            Self { places, api: api.clone(), pages, running: Vec::new(), phones: None, services: Vec::new() };
        if local.is_some() || tls.is_some() {
            server.services =
                vec![supervisor.keep(EventFeed(api.events.clone())), supervisor.keep(ActivityWatch(api.clone()))];
        }
        if let Some(Listener { socket, .. }) = local {
            server.running.push(plain(socket, api.clone(), pages).map_err(failed)?);
        }
        if let Some((Listener { socket, .. }, certificate)) = tls {
            let running = tls::serve(socket, certificate, api, pages, tls::PortOpener::Operator);
            server.running.push(running.map_err(failed)?);
        }
        server.follow_phones();
        Ok(server)
    }

    /// Listens on the network, or stops that, as an owner has asked in the console. An address of `--tls` stays as it
    /// is.
    pub fn follow_phones(&mut self) {
        let is_wanted = self.api.console_auth.browsers().lets_phones_in();
        if is_wanted && self.phones.is_none() && self.places.tls.is_none() && self.places.local.is_some() {
            let started =
                self.serve_phones().inspect_err(|e| warn!(error = %e, "the console cannot be opened to phones"));
            self.phones = Some(started.ok());
        } else if !is_wanted && self.phones.is_some() {
            self.phones = None;
            self.places.tls = None;
            self.places.fingerprint = None;
        } else {
            return;
        }
        self.api.console_auth.places.send_replace(Some(self.places.clone()));
    }

    fn serve_phones(&mut self) -> io::Result<RunningServer> {
        let certificate = Certificate::own(&self.api.home).map_err(io::Error::other)?;
        let at = |port| Listener::at((Ipv4Addr::UNSPECIFIED, port).into());
        let Listener { socket, address } = at(PHONES_PORT).or_else(|_| at(0))?;
        let api = self.api.clone();
        let pages = self.pages;
        let fingerprint = certificate.fingerprint;
        let running = tls::serve(socket, certificate, api, pages, tls::PortOpener::Console)?;
        self.places.tls = Some(address);
        self.places.fingerprint = fingerprint;
        Ok(running)
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        self.api.events.stop();
        self.api.jobs.stop_all();
        self.api.console_auth.watchers.wake_all();
        self.running.clear();
        self.phones = None;
        self.api.jobs.end();
        self.services.clear();
        self.api.console_auth.save_or_warn();
    }
}

pub(crate) fn app(
    api: web::Data<Api>,
    pages: Pages,
) -> App<
    impl ServiceFactory<ServiceRequest, Config = (), Response = ServiceResponse, Error = actix_web::Error, InitError = ()>,
> {
    App::new()
        .app_data(api)
        .app_data(json())
        .app_data(query())
        .app_data(web::PayloadConfig::new(BODY_LEN_MAX))
        .configure(pages)
        .configure(openapi::configure)
        .wrap(from_fn(envelope::envelope))
        .wrap(from_fn(middleware::front))
}

fn plain(socket: TcpListener, api: web::Data<Api>, pages: Pages) -> io::Result<RunningServer> {
    let app = move || app(api.clone(), pages);
    server::serve("api", ListeningSocket::Tcp(socket), LIMITS, app, |stream, data| {
        connection::limit(stream, data, connection::TIMEOUT)
    })
}

/// Serves a few pages to one person.
pub fn start_small<T>(
    name: &str,
    listener: Listener,
    app: impl Fn() -> App<T> + Clone + Send + 'static,
) -> io::Result<RunningServer>
where
    T: ServiceFactory<
            ServiceRequest,
            Config = (),
            Response = ServiceResponse,
            Error = actix_web::Error,
            InitError = (),
        > + 'static,
{
    server::start(name, move || {
        let small =
            HttpServer::new(app).on_connect(|stream, data| connection::limit(stream, data, connection::TIMEOUT));
        Ok(small.workers(1).max_connections(64).disable_signals().shutdown_timeout(1).listen(listener.socket)?.run())
    })
}

fn json() -> web::JsonConfig {
    use actix_web::error::JsonPayloadError as E;
    web::JsonConfig::default().limit(BODY_LEN_MAX).error_handler(|e, _| {
        let problem = match &e {
            E::OverflowKnownLength { .. } | E::Overflow { .. } => Problem::too_large(BODY_LEN_MAX),
            E::ContentType => Problem::media_type(),
            E::Deserialize(e) if e.is_data() => Problem::value("", Text::of(e)),
            e => Problem::malformed(Text::of(e)),
        };
        problem.into()
    })
}

fn query() -> web::QueryConfig {
    web::QueryConfig::default().error_handler(|e, _| Problem::malformed(Text::of(&e)).into())
}
