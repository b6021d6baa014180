//! Ctrl-C and SIGTERM: the first asks running work to stop where it loses nothing, the second ends the process at once
//! (which loses nothing either, but leaves the tidying to the next run).

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use signal_hook::low_level::pipe;

static STOP: OnceLock<Arc<AtomicBool>> = OnceLock::new();

/// Whether a signal has asked to stop. Unlike [`stop`], this leaves signals as they are.
pub fn is_set() -> bool {
    STOP.get().is_some_and(|stop| stop.load(Ordering::Relaxed))
}

/// The flag that the first signal sets. The handlers are installed at the first call.
pub fn stop() -> Arc<AtomicBool> {
    let take_over = || {
        let stop = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            // A signal whose handler cannot be installed ends the process, as usual. The order matters: the first
            // signal must find the flag unset.
            let second = flag::register_conditional_default(signal, stop.clone());
            if second.is_ok() {
                let _ = flag::register(signal, stop.clone());
            }
        }
        stop
    };
    STOP.get_or_init(take_over).clone()
}

/// Like [`stop`], and the first signal also unparks this thread.
pub fn stop_and_unpark() -> io::Result<Arc<AtomicBool>> {
    // Handlers run in the order in which they were registered, so the thread finds the flag set.
    let stop = stop();
    let (mut signals, handler) = UnixStream::pair()?;
    pipe::register(SIGINT, handler.try_clone()?)?;
    pipe::register(SIGTERM, handler)?;
    let parked = std::thread::current();
    std::thread::Builder::new().name("signals".into()).spawn(move || {
        while signals.read_exact(&mut [0]).is_ok() {
            parked.unpark();
        }
    })?;
    Ok(stop)
}
