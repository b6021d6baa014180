//! A node whose disk is full. A store that could not write has to be reopened: what it acknowledged is on disk, and the
//! rest is unknown until it is read back. So the whole node stops, as on every disk failure; the process stays, reports
//! why, and restarts the node when there is space.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tracing::warn;

/// Free bytes below which a disk counts as full.
const FULL: u64 = 4 << 20;
/// Free bytes at which a node restarts: its log and state can grow for a while.
const SPACE: u64 = 32 << 20;
/// The polling interval.
const LOOK: Duration = Duration::from_millis(500);
/// Bytes of a request that are read, and how long its sender may take.
const ASK_LEN: usize = 4096;
const ASK_TIME: Duration = Duration::from_secs(2);

/// Free bytes for this user on a state directory's disk.
pub(crate) fn room(dir: &Path) -> Option<u64> {
    rustix::fs::statvfs(dir).ok().map(|s| s.f_bavail.saturating_mul(s.f_frsize))
}

pub fn is_full(dir: &Path) -> bool {
    room(dir).is_some_and(|free| free < FULL)
}

/// Waits until there is space again, and meanwhile informs clients at this address. False: it was stopped.
pub fn wait(dir: &Path, address: Option<SocketAddr>, stop: &AtomicBool) -> bool {
    let _notice = address.and_then(|address| {
        DiskFullResponder::start(address)
            .inspect_err(|e| warn!(error = %e, "the API's address gives no answer while the disk is full"))
            .ok()
    });
    loop {
        if stop.load(Ordering::Relaxed) {
            return false;
        }
        if room(dir).is_some_and(|free| free >= SPACE) {
            return true;
        }
        std::thread::sleep(LOOK);
    }
}

/// Responds in place of the API.
struct DiskFullResponder {
    end: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl DiskFullResponder {
    /// Fails if another program has taken the address.
    fn start(address: SocketAddr) -> std::io::Result<Self> {
        let socket = TcpListener::bind(address)?;
        socket.set_nonblocking(true)?;
        let end = Arc::new(AtomicBool::new(false));
        let over = end.clone();
        let thread = std::thread::Builder::new().name("full".into()).spawn(move || {
            while !over.load(Ordering::Relaxed) {
                match socket.accept() {
                    // One at a time: nobody is kept waiting for long. A failed answer concerns only that client.
                    Ok((client, _)) => drop(answer(client)),
                    Err(_) => std::thread::sleep(Duration::from_millis(50)),
                }
            }
        });
        Ok(Self { end, thread: Some(thread?) })
    }
}

impl Drop for DiskFullResponder {
    fn drop(&mut self) {
        self.end.store(true, Ordering::Relaxed);
        if let Some(t) = self.thread.take() {
            zoneward_http::server::join(t);
        }
    }
}

fn answer(mut client: std::net::TcpStream) -> std::io::Result<()> {
    client.set_nonblocking(false)?;
    let begun = Instant::now();
    client.set_write_timeout(Some(ASK_TIME))?;
    let mut ask = [0u8; ASK_LEN];
    let mut have = 0;
    while let Some(rest) = ask.get_mut(have..).filter(|r| !r.is_empty()) {
        // This fails once no time is left.
        client.set_read_timeout(Some(ASK_TIME.saturating_sub(begun.elapsed())))?;
        let n = client.read(rest)?;
        have += n;
        if n == 0 || ask.get(..have).is_some_and(|a| a.windows(4).any(|w| w == b"\r\n\r\n")) {
            break;
        }
    }
    let alive = ask.starts_with(b"GET /livez ");
    let (status, body) = if alive { ("200 OK", "ok") } else { ("503 Service Unavailable", "full") };
    let text = format!(
        "HTTP/1.1 {status}\r\ncontent-type: text/plain\r\ncache-control: no-store\r\nretry-after: 30\r\nconnection: close\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    client.write_all(text.as_bytes())
}
