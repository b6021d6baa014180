//! Stopping the threads of a daemon. No caller could act on a failure here, so it is logged.

use std::io;
use std::thread::JoinHandle;

use actix_web::dev::ServerHandle;
use tracing::{error, warn};

/// Waits for a thread to end. `None` if it panicked.
pub fn join<T>(thread: JoinHandle<T>) -> Option<T> {
    let name = thread.thread().name().unwrap_or_default().to_owned();
    thread.join().inspect_err(|_| error!("thread {name} ended with a panic")).ok()
}

/// Stops an HTTP server and waits for its thread. Requests under way are answered first.
pub fn stop_server(handle: &ServerHandle, thread: JoinHandle<io::Result<()>>) {
    // The call sends the order. Its future would only wait, as joining the thread does.
    drop(handle.stop(true));
    if let Some(Err(e)) = join(thread) {
        warn!(error = %e, "an HTTP server ended with an error");
    }
}
