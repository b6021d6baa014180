//! Garage acknowledges a write before the object's record is on any disk, so a site-wide power cut would lose the last
//! objects. This proxy serves the store's S3 port, and closes that gap.
//!
//! It forwards each connection to the engine, and delays any response that may confirm a write until enough nodes have
//! synced their records. It does not parse HTTP. Whatever is not clearly a read counts as a write.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::runtime::{Handle, Runtime};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::debug;
use zoneward_base::message::Text;
use zoneward_sectors::ids::NodeId;
use zoneward_transport::wire::CallRetry;
use zoneward_transport::{BoxFuture, CallRefusal, RpcHandler, kind};
use zoneward_zone::home::{HomeFile, files};
use zoneward_zone::util::log::chain;

use super::GarageFault;
use super::pace::TICK;
use crate::handler::alive;
use crate::node::RunningNode;
use crate::services::garage::engine::folder::{S3_SOCKET, sync_records};

const CONNECTIONS_MAX: usize = 256;
const PIECE_LEN: usize = 128 << 10;
/// A new connection waits this long for an engine that is restarting.
const RESTART: Duration = Duration::from_secs(20);
/// The timeout for a node's sync.
const SYNC: Duration = Duration::from_secs(30);
/// Once enough nodes have synced, the others get this much more.
const STRAGGLERS: Duration = Duration::from_millis(250);
const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

pub(super) struct GarageRelay {
    pub address: SocketAddr,
    runtime: Runtime,
}

impl GarageRelay {
    pub fn start(node: &Arc<RunningNode>, address: SocketAddr) -> Result<Self, GarageFault> {
        let start = || {
            let mut threads = tokio::runtime::Builder::new_multi_thread();
            let runtime = threads.worker_threads(2).thread_name("store").enable_all().build()?;
            let listener = runtime.block_on(TcpListener::bind(address))?;
            let address = listener.local_addr()?;
            node.cluster.services().serve(kind::STORE_SYNC, Arc::new(SyncHandler(Arc::downgrade(node))));
            runtime.spawn(accept(node.clone(), listener));
            Ok(Self { address, runtime })
        };
        start().map_err(|e: io::Error| GarageFault::Other(t!("--store-api {address} cannot be used: {e}")))
    }

    pub fn runtime(&self) -> Handle {
        self.runtime.handle().clone()
    }

    /// Records the store's address for this node's backups and restores.
    pub fn note_address(&self, home: &Path) -> Result<(), GarageFault> {
        HomeFile::of(&files::STORE_API, home).store(&self.address).map_err(|e| GarageFault::Other(chain(&e)))
    }
}

async fn accept(node: Arc<RunningNode>, listener: TcpListener) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(place) = places.clone().acquire_owned().await {
        let Ok((client, _)) = listener.accept().await else {
            // The process has too many open files.
            sleep(TICK).await;
            continue;
        };
        let node = node.clone();
        tokio::spawn(async move {
            if let Err(e) = serve(&node, client).await {
                debug!(error = %e, "a connection to the store has failed");
            }
            drop(place);
        });
    }
}

async fn serve(node: &Arc<RunningNode>, client: TcpStream) -> io::Result<()> {
    client.set_nodelay(true)?;
    // A client that has vanished must not keep its slot.
    socket2::SockRef::from(&client).set_keepalive(true)?;
    let is_failing = || node.store.report().is_some_and(|report| report.fault.is_some());
    // A new engine would refuse the right key until it has received it, and no client retries that.
    let is_ready = || {
        let report = node.store.report()?;
        let run = node.store.run()?;
        let cluster = report.cluster?;
        Some(!report.buckets.is_empty() || (cluster.roles.contains_key(&run.id) && !cluster.is_draining))
    };
    let started = async {
        while is_ready() != Some(true) && !is_failing() {
            sleep(TICK / 10).await;
        }
        node.store.run()
    };
    let run = timeout(RESTART, started).await?.ok_or(io::ErrorKind::NotConnected)?;
    let engine = UnixStream::connect(run.folder.socket(S3_SOCKET)).await?;
    pass(client, engine, || sync_all(node)).await
}

/// Whether a piece from a client is a complete, read-only request.
fn only_reads(piece: &[u8]) -> bool {
    let Some(headers_len) = piece.windows(4).position(|four| four == b"\r\n\r\n") else { return false };
    let is_read = piece.starts_with(b"GET ") || piece.starts_with(b"HEAD ");
    is_read && headers_len + 4 == piece.len()
}

/// Copies both ways. No answer that may confirm a write passes before `sync` has succeeded.
///
/// The content of an object may look like a request. So once a connection has carried anything but reads, each answer
/// on it begins with a sync.
async fn pass<F: Future<Output = io::Result<()>>>(
    client: impl AsyncRead + AsyncWrite,
    engine: impl AsyncRead + AsyncWrite,
    sync: impl Fn() -> F,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_engine, mut to_engine) = tokio::io::split(engine);
    let is_owed = AtomicBool::new(false);
    let is_writing = AtomicBool::new(false);
    let requests = async {
        let mut piece = vec![0; PIECE_LEN];
        let mut has_written = false;
        while let Ok(len @ 1..) = from_client.read(&mut piece).await {
            is_writing.store(!only_reads(&piece[..len]), SeqCst);
            has_written |= is_writing.load(SeqCst);
            is_owed.store(has_written, SeqCst);
            if to_engine.write_all(&piece[..len]).await.is_err() {
                // The engine may have answered before it closed the connection.
                break;
            }
        }
        let _ = to_engine.shutdown().await;
        std::future::pending().await
    };
    let answers = async {
        let mut piece = vec![0; PIECE_LEN];
        while let len @ 1.. = from_engine.read(&mut piece).await? {
            // The answer to a long write may come in pieces, of which the last confirms it.
            if &piece[..len] != CONTINUE && (is_owed.swap(false, SeqCst) || is_writing.load(SeqCst)) {
                sync().await?;
            }
            to_client.write_all(&piece[..len]).await?;
        }
        to_client.shutdown().await
    };
    tokio::select! { ended = requests => ended, ended = answers => ended }
}

/// Syncs the records of all engines that are up. It fails unless one of them is in each quorum that may have written.
async fn sync_all(node: &Arc<RunningNode>) -> io::Result<()> {
    let state = node.cluster.view();
    let cluster = node.store.cluster().unwrap_or_default();
    let store = state.bucket_store().ok_or(io::ErrorKind::NotConnected)?;
    let mut syncs = JoinSet::new();
    let mut up: usize = 0;
    for (&id, engine) in &store.engines {
        // One that has just come back may have taken the write, so it is asked too.
        let is_up = id == node.id() || cluster.reaches(engine);
        let own = node.clone();
        let endpoint = node.cluster.endpoint().clone();
        let sync = async move {
            let is_done = if id == own.id() {
                sync_here(own).await.is_ok()
            } else {
                endpoint.call(id, kind::STORE_SYNC, &[], SYNC).await.is_ok()
            };
            (is_up, is_done)
        };
        if is_up {
            up += 1;
        }
        syncs.spawn_on(sync, node.cluster.runtime());
    }
    let mut needed = syncs_needed(store.engines.len(), store.write_quorum(), up);
    while needed > 0 && up > 0 {
        let (is_up, is_done) = syncs.join_next().await.ok_or(io::ErrorKind::NotConnected)??;
        if is_up {
            up -= 1;
        }
        if is_done {
            needed -= 1;
        }
    }
    if needed > 0 {
        return Err(io::Error::other("too few devices have synced"));
    }
    // An object that only one node has would be briefly missing after the power is back.
    let stragglers = async {
        while up > 0 {
            match syncs.join_next().await {
                Some(Ok((true, _))) => up -= 1,
                Some(_) => {}
                None => break,
            }
        }
    };
    let _ = timeout(STRAGGLERS, stragglers).await;
    Ok(())
}

/// How many engines must sync so that each possible write quorum contains one of them. It is at most the number that
/// are `up`, but never zero.
fn syncs_needed(engines: usize, write_quorum: u8, up: usize) -> usize {
    let meets_every_quorum = (engines + 1).saturating_sub(write_quorum.into());
    meets_every_quorum.min(up).max(1)
}

async fn sync_here(node: Arc<RunningNode>) -> io::Result<()> {
    tokio::task::spawn_blocking(move || sync_records(node.cluster.home())).await?
}

struct SyncHandler(Weak<RunningNode>);

impl RpcHandler for SyncHandler {
    fn handle(&self, _: NodeId, _: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let synced = sync_here(alive(&self.0)?).await;
            synced.map(|()| Vec::new()).map_err(|e| CallRefusal::new(CallRetry::Later, Text::of(&e)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GET: &[u8] = b"GET /photos/a HTTP/1.1\r\n\r\n";
    const PUT: &[u8] = b"PUT /photos/a HTTP/1.1\r\nExpect: 100-continue\r\n\r\n";
    const OK: &[u8] = b"HTTP/1.1 200 OK\r\n\r\n";

    /// Plays requests, each with the pieces of its answer, while only so many syncs succeed. Returns the pieces that
    /// the client got.
    fn pieces_through(talk: &[(&[u8], &[&[u8]])], syncs: usize) -> usize {
        let ((mut client, client_side), (mut engine, engine_side)) = (tokio::io::duplex(999), tokio::io::duplex(999));
        let left = std::cell::Cell::new(syncs);
        let sync =
            || std::future::ready(left.get().checked_sub(1).map(|n| left.set(n)).ok_or(io::ErrorKind::Other.into()));
        let play = async move {
            let mut got = 0;
            for (request, answer) in talk {
                client.write_all(request).await.unwrap();
                engine.read_exact(&mut request.to_vec()).await.unwrap();
                for piece in *answer {
                    engine.write_all(piece).await.unwrap();
                    if client.read_exact(&mut piece.to_vec()).await.is_err() {
                        return got;
                    }
                    got += 1;
                }
            }
            got
        };
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async { tokio::join!(play, pass(client_side, engine_side, sync)).0 })
    }

    #[test]
    fn reads_need_no_sync_and_no_write_is_confirmed_without_one() {
        assert_eq!(pieces_through(&[(GET, &[OK, b"content"]), (GET, &[OK])], 0), 3);
        // The content of this object is a request to read.
        let put: [(&[u8], &[&[u8]]); 2] = [(PUT, &[CONTINUE]), (GET, &[OK])];
        assert_eq!((pieces_through(&put, 0), pieces_through(&put, 1)), (1, 2));
        let copy: [(&[u8], &[&[u8]]); 1] = [(PUT, &[OK, b"<Done/>"])];
        assert_eq!((pieces_through(&copy, 1), pieces_through(&copy, 2)), (1, 2));
        assert_eq!(pieces_through(&[(&[GET, PUT].concat(), &[OK])], 0), 0);
        assert_eq!(pieces_through(&[(PUT, &[OK]), (GET, &[OK, b"long", b"content"])], 2), 4);
    }

    #[test]
    fn enough_engines_sync_to_meet_every_write_quorum() {
        for (engines, write_quorum, up, needed) in
            [(1, 1, 1, 1), (2, 2, 2, 1), (3, 2, 3, 2), (5, 2, 5, 4), (5, 2, 3, 3), (3, 2, 0, 1)]
        {
            assert_eq!(syncs_needed(engines, write_quorum, up), needed, "{engines} engines, {up} up");
        }
    }
}
