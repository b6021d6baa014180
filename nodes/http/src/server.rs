//! Starts and stops HTTP servers. No caller could act on a failure to stop, so it is logged.

mod idle_servers;

use std::io;
use std::thread::JoinHandle;

use actix_web::dev::{Server, ServerHandle};
use tracing::{error, warn};

pub use self::idle_servers::{ListeningSocket, ServerLimits, serve};

/// Waits for a thread to end. `None` if it panicked.
pub fn join<T>(thread: JoinHandle<T>) -> Option<T> {
    let name = thread.thread().name().unwrap_or_default().to_owned();
    thread.join().inspect_err(|_| error!("thread {name} ended with a panic")).ok()
}

/// Dropping it stops it, and waits until the requests in progress are answered.
pub struct RunningServer(ServerHandle, Option<JoinHandle<io::Result<()>>>);

impl Drop for RunningServer {
    fn drop(&mut self) {
        // The call sends the order. Its future would only wait, as joining the thread does.
        drop(self.0.stop(true));
        if let Some(Err(e)) = self.1.take().and_then(join) {
            warn!(error = %e, "an HTTP server ended with an error");
        }
    }
}

/// Runs an HTTP server on a thread of its own.
pub(crate) fn start(
    name: &str,
    make: impl FnOnce() -> io::Result<Server> + Send + 'static,
) -> io::Result<RunningServer> {
    let (ready, is_ready) = std::sync::mpsc::channel();
    let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
        actix_web::rt::System::new().block_on(async move {
            let server = make()?;
            // If nobody waits for it any more, the server is dropped with this.
            let _ = ready.send(server.handle());
            server.await
        })
    })?;
    match is_ready.recv() {
        Ok(handle) => Ok(RunningServer(handle, Some(thread))),
        Err(_) => match thread.join() {
            Ok(Err(e)) => Err(e),
            _ => Err(io::Error::other(t!("the server exited immediately after starting"))),
        },
    }
}
