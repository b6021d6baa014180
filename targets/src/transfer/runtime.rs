//! The tokio runtime on which the blocking calls of this crate run their network requests.

use std::io;
use std::sync::OnceLock;

use tokio::runtime::{Builder, Runtime};
use zoneward_base::message::Text;

/// The runtime of all targets of this process. Threads that wait on sockets need not be many.
pub(crate) fn runtime() -> io::Result<&'static Runtime> {
    static RUNTIME: OnceLock<io::Result<Runtime>> = OnceLock::new();
    let made = RUNTIME
        .get_or_init(|| Builder::new_multi_thread().worker_threads(2).thread_name("target-io").enable_all().build());
    made.as_ref().map_err(|e| io::Error::new(e.kind(), Text::of(e)))
}
