//! Our own target server: keeps the sectors of zones that it knows nothing of, behind tokens, over TLS 1.3.
//!
//! It never sees a key or a name, changes a sealed sector, or removes one before its lock ends. It uses the layout of a
//! [`DirectoryTarget`], so `file://` and the rescue script can read the disk. Its own files are in `server/`:
//!
//! ```text
//! server/certificate.pem, key.pem           what it shows in the handshake
//! server/tokens.json                        tokens (hashed) and accounts
//! server/url                                its URL at its last start
//! server/clock.json                         trusted time
//! server/notices.json                       channels for notifications to its operator; the program keeps it
//! server/scrub.json                         what the last scrub found
//! server/zones/<alias>/account.json         whose zone it is
//! server/zones/<alias>/hashes/<copy>        hashes of what was received
//! ```

mod accounts;
pub mod address;
mod append;
mod hashes;
mod identity;
mod maintenance;
mod range;
mod refusal;
mod routes;
#[cfg(test)]
pub(crate) mod tests;
mod tokens;
mod trusted_time;
mod uploads;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use actix_http::error::DispatchError;
use actix_http::{HttpService, Protocol};
use actix_service::{IntoServiceFactory, ServiceFactoryExt, fn_service, map_config};
use actix_web::body::MessageBody;
use actix_web::dev::{AppConfig, Server, ServiceFactory, ServiceRequest, ServiceResponse};
use actix_web::{App, Error};
use parking_lot::{Mutex, RwLock};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use zoneward_base::fsx;
use zoneward_base::ids::{CopyId, Digest, TargetId, ZoneAlias};
use zoneward_base::limits::CLASS_LOG2_MAX;
use zoneward_base::message::{Text, messages};

use self::accounts::ServerAccounts;
pub use self::accounts::used_by;
pub use self::identity::GivenCertificate;
use self::identity::Identity;
use self::maintenance::{MaintenanceThreads, ScrubFindings};
use self::refusal::ServerRefusal;
pub use self::tokens::{Account, NewToken, TokenError, TokenFile, TokenRecord, Tokens};
pub use self::trusted_time::ClockJump;
use self::trusted_time::TrustedClock;
use self::uploads::Uploads;
use crate::adapters::directory::DirectoryTarget;
use crate::errors::TargetError;
use crate::limits::{APPENDS_AT_ONCE, CONNECT_TIME, CONNECTIONS_MAX, KEEP_ALIVE, READ_AHEAD, REQUEST_TIME};
use crate::marker::ExistingTargetPolicy;
use crate::protocol::{OfferedPrice, ProblemCode};

/// The server's own folder in its data directory.
const OWN: &str = "server";

/// The server's own folder in a data directory. It is there once a server has started, or a token was made.
pub fn own_folder(data: &Path) -> PathBuf {
    data.join(OWN)
}

#[derive(Clone, Debug)]
pub struct ServerSettings {
    /// Days of trusted time that a removed sector is kept.
    pub lock_days: u32,
    /// Tell zones that every sector takes its whole class.
    pub fixed_sectors: bool,
    /// Largest class, as log2 of bytes.
    pub max_class_log2: u8,
    pub price: Option<OfferedPrice>,
    /// None: the data directory's own, made at the first start.
    pub certificate: Option<GivenCertificate>,
    /// Bytes a second that a scrub reads.
    pub scrub_rate: u64,
}

impl Default for ServerSettings {
    fn default() -> Self {
        Self {
            lock_days: 7,
            fixed_sectors: false,
            max_class_log2: CLASS_LOG2_MAX,
            price: None,
            certificate: None,
            scrub_rate: crate::limits::SCRUB_RATE,
        }
    }
}

/// An event that the operator should know about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerEvent {
    /// The wall clock jumped; the locks did not move.
    ClockJumped(ClockJump),
    /// A sealed sector is no longer what was received.
    Damaged(ZoneAlias, CopyId),
    /// Parity has repaired a sector, or with `None` the marker.
    Mended(ZoneAlias, crate::RepairedFile),
    /// A removed sector's lock ended and it is gone.
    Purged(ZoneAlias, CopyId),
    /// A task failed, and is retried.
    Failed(Text),
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("cannot use {path}: {source}")]
    Io { path: Text, source: std::io::Error },
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Tokens(#[from] TokenError),
    #[error("{path} cannot be used as the server's certificate: {why}")]
    Certificate { path: String, why: Text },
    #[error("TLS cannot be set up: {0}")]
    Tls(Text),
    #[error("another server already uses {0}")]
    Busy(String),
}

impl ServeError {
    fn at(path: &Path) -> impl Fn(std::io::Error) -> ServeError {
        let path = path.display().to_string();
        move |source| ServeError::Io { path: Text::plain(path.clone()), source }
    }
}

type WarningSink = Box<dyn Fn(ServerEvent) + Send + Sync>;

/// A data directory that is being served.
pub struct TargetServer {
    data: PathBuf,
    own: PathBuf,
    settings: ServerSettings,
    target: DirectoryTarget,
    identity: Identity,
    tokens: RwLock<Tokens>,
    /// Length and time of the token file that `tokens` came from.
    tokens_stamp: Mutex<Option<(u64, std::time::SystemTime)>>,
    accounts: ServerAccounts,
    uploads: Uploads,
    appends: tokio::sync::Semaphore,
    clock: Mutex<TrustedClock>,
    scrubbed: Mutex<ScrubFindings>,
    tell: WarningSink,
    _alone: fsx::LockedFile,
}

fn failed_thread(e: tokio::task::JoinError) -> ServerRefusal {
    if e.is_panic() {
        tracing::error!("a request panicked: report this");
    }
    ServerRefusal::new(ProblemCode::Store, "the server's store failed")
}

impl TargetServer {
    /// Opens a data directory, which is made if it is not there. One server works in it at a time.
    pub fn open(data: &Path, settings: ServerSettings, tell: WarningSink) -> Result<Arc<Self>, ServeError> {
        let target = DirectoryTarget::create(data, TargetId::random(), ExistingTargetPolicy::Adopt)?;
        fsx::file_owner::follow(data, ".");
        let own = own_folder(data);
        fsx::create_dir_all(&own, 0o700).map_err(ServeError::at(&own))?;
        let lock = own.join("serving.lock");
        let alone = fsx::open_rw(&lock, 0o600).and_then(fsx::LockedFile::take).map_err(ServeError::at(&lock))?;
        let alone = alone.ok_or_else(|| ServeError::Busy(data.display().to_string()))?;
        let identity = Identity::open(&own, settings.certificate.as_ref())?;
        let tokens = RwLock::new(TokenFile::of(data).load()?);
        let accounts = ServerAccounts::open(&own, &target).map_err(ServeError::at(&own))?;
        let clock = Mutex::new(target.urgently(|| TrustedClock::open(&own)).map_err(ServeError::at(&own))?);
        let scrubbed = Mutex::new(ScrubFindings::open(&own).map_err(ServeError::at(&own))?);
        Ok(Arc::new(Self {
            data: data.to_owned(),
            own,
            settings,
            target,
            identity,
            tokens,
            tokens_stamp: Mutex::default(),
            accounts,
            uploads: Uploads::default(),
            appends: tokio::sync::Semaphore::new(APPENDS_AT_ONCE),
            clock,
            scrubbed,
            tell,
            _alone: alone,
        }))
    }

    /// SHA-256 of the public key that the server shows: what clients pin.
    pub fn fingerprint(&self) -> Digest {
        self.identity.fingerprint
    }

    /// When each account that has a token last stored something, in ms since 1970. One that has stored nothing counts
    /// from its oldest token.
    pub fn last_stored(&self) -> Result<BTreeMap<String, u64>, TargetError> {
        let tokens = self.tokens.read().tokens.clone();
        let mut all = BTreeMap::new();
        for token in tokens {
            all.entry(token.account).and_modify(|ms| *ms = token.created_ms.min(*ms)).or_insert(token.created_ms);
        }
        for (account, ms) in &mut all {
            let times = self.accounts.zones_of(account).into_iter().map(|alias| self.target.written_ms(alias));
            *ms = times.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().max().unwrap_or(*ms);
        }
        Ok(all)
    }

    fn lock_ms(&self) -> u64 {
        u64::from(self.settings.lock_days) * 86_400_000
    }

    /// Serves on a listener until it is stopped.
    pub fn start(self: &Arc<Self>, listener: TcpListener) -> Result<RunningServer, ServeError> {
        let tls = self.identity.tls()?;
        self.run(listener, Some(tls))
    }

    /// Serves without encryption, only to measure the cost of encryption.
    #[doc(hidden)]
    pub fn start_plain_to_measure(self: &Arc<Self>, listener: TcpListener) -> Result<RunningServer, ServeError> {
        self.run(listener, None)
    }

    fn run(
        self: &Arc<Self>,
        listener: TcpListener,
        tls: Option<rustls::ServerConfig>,
    ) -> Result<RunningServer, ServeError> {
        let failed = |source| ServeError::Io { path: t!("the listen address"), source };
        let address = listener.local_addr().map_err(failed)?;
        let server = self.clone();
        let (tell, reported) = std::sync::mpsc::sync_channel(1);
        let (alive, gone) = std::sync::mpsc::channel();
        let thread = std::thread::Builder::new().name("target-server".into()).spawn(move || {
            let serve = async {
                let workers = std::thread::available_parallelism().map_or(2, |n| n.get()).min(8);
                let app = move || routes::app(server.clone()).app_data(alive.clone());
                let http = match tls {
                    Some(tls) => over_tls(listener, tls, workers, SHUTDOWN_S, app),
                    None => actix_web::HttpServer::new(app)
                        .workers(workers)
                        .max_connections(CONNECTIONS_MAX.div_ceil(workers))
                        .keep_alive(KEEP_ALIVE)
                        .client_request_timeout(REQUEST_TIME)
                        .shutdown_timeout(SHUTDOWN_S)
                        .disable_signals()
                        .listen(listener)
                        .map(actix_web::HttpServer::run),
                };
                match http {
                    Ok(running) => {
                        let _ = tell.send(Ok(running.handle()));
                        running.await
                    }
                    Err(e) => {
                        let _ = tell.send(Err(e));
                        Ok(())
                    }
                }
            };
            actix_web::rt::System::new().block_on(serve)
        });
        let thread = thread.map_err(failed)?;
        let handle = reported.recv().map_err(|e| failed(std::io::Error::other(e)))?.map_err(failed)?;
        Ok(RunningServer { address, handle, thread: Some(thread), gone, chores: Some(MaintenanceThreads::start(self)) })
    }
}

/// Seconds that requests have to end when the server is stopped.
const SHUTDOWN_S: u64 = 5;
/// Longest wait for the threads that answer, once they were told to end.
const END_WAIT: Duration = Duration::from_secs(10);

/// A running server. Dropping it stops it; after that, no request is answered.
pub struct RunningServer {
    pub address: SocketAddr,
    handle: actix_web::dev::ServerHandle,
    thread: Option<std::thread::JoinHandle<std::io::Result<()>>>,
    /// Ends when no thread is left that could answer: each holds the other side, which never sends.
    gone: Receiver<Infallible>,
    chores: Option<MaintenanceThreads>,
}

impl RunningServer {
    /// Lets requests end for a few seconds, then stops.
    pub fn stop(mut self) {
        self.end(true);
    }

    fn end(&mut self, graceful: bool) {
        self.chores = None;
        let Some(thread) = self.thread.take() else { return };
        // The order is given when the future is made; awaiting it would need a runtime here.
        drop(self.handle.stop(graceful));
        let _ = thread.join();
        // That was the accept thread; the workers exit after it, on their own.
        let _ = self.gone.recv_timeout(END_WAIT);
    }
}

impl Drop for RunningServer {
    fn drop(&mut self) {
        self.end(false);
    }
}

// HTTP over TLS on connections with read-ahead.
//
// rustls asks its connection for 4 KiB at a time: each record of a sector would cost five system calls. A buffer below
// it takes what the kernel has at once, and rustls reads from that.

/// Serves what `app` makes, once for each of `workers` threads.
fn over_tls<F, T, B>(
    listener: TcpListener,
    tls: rustls::ServerConfig,
    workers: usize,
    shutdown_s: u64,
    app: F,
) -> io::Result<Server>
where
    F: Fn() -> App<T> + Send + Clone + 'static,
    T: ServiceFactory<ServiceRequest, Config = (), Response = ServiceResponse<B>, Error = Error, InitError = ()>
        + 'static,
    B: MessageBody + 'static,
{
    let acceptor = TlsAcceptor::from(Arc::new(tls));
    let builder = Server::build()
        .workers(workers)
        .max_concurrent_connections(CONNECTIONS_MAX.div_ceil(workers))
        .shutdown_timeout(shutdown_s)
        .disable_signals();
    let ending = builder.graceful_shutdown_signal();
    let server = builder.listen("target-server", listener, move || {
        let ending = ending.clone();
        let http = HttpService::build()
            .secure()
            .graceful_shutdown_signal(move || {
                let ending = ending.clone();
                async move { ending.notified().await }
            })
            .keep_alive(KEEP_ALIVE)
            .client_request_timeout(REQUEST_TIME)
            .finish(map_config(app().into_factory().map_err(|e| e.error_response()), |_| AppConfig::default()));
        let acceptor = acceptor.clone();
        fn_service(move |tcp: TcpStream| {
            let acceptor = acceptor.clone();
            async move {
                let peer = tcp.peer_addr().ok();
                tcp.set_nodelay(true).map_err(DispatchError::Io)?;
                let shaken = acceptor.accept(BufReader::with_capacity(READ_AHEAD, tcp));
                let late = |_| io::Error::from(io::ErrorKind::TimedOut);
                let stream = tokio::time::timeout(CONNECT_TIME, shaken).await.map_err(late).flatten();
                Ok((stream.map_err(DispatchError::Io)?, Protocol::Http1, peer))
            }
        })
        .and_then(http)
    })?;
    Ok(server.run())
}
