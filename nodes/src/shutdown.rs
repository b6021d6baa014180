//! The threads of a daemon and their end. No caller could act on a failure to stop, so it is logged.

use std::io;
use std::thread::JoinHandle;

use actix_web::dev::{Server, ServerHandle};
use tracing::{error, warn};

/// Waits for a thread to end. `None` if it panicked.
pub fn join<T>(thread: JoinHandle<T>) -> Option<T> {
    let name = thread.thread().name().unwrap_or_default().to_owned();
    thread.join().inspect_err(|_| error!("thread {name} ended with a panic")).ok()
}

/// Runs an HTTP server on a thread of its own, for [`stop_server`].
pub fn start_server(
    name: &str,
    make: impl FnOnce() -> io::Result<Server> + Send + 'static,
) -> io::Result<(ServerHandle, JoinHandle<io::Result<()>>)> {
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
        Ok(handle) => Ok((handle, thread)),
        Err(_) => match thread.join() {
            Ok(Err(e)) => Err(e),
            _ => Err(io::Error::other("the server ended at once")),
        },
    }
}

/// Stops an HTTP server and waits for its thread. Requests under way are answered first.
pub fn stop_server(handle: &ServerHandle, thread: JoinHandle<io::Result<()>>) {
    // The call sends the order. Its future would only wait, as joining the thread does.
    drop(handle.stop(true));
    if let Some(Err(e)) = join(thread) {
        warn!(error = %e, "an HTTP server ended with an error");
    }
}
