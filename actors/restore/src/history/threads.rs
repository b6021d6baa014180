//! A thread pool for history queries, so that a daemon's memory does not grow with each query.
//!
//! glibc gives each new thread the next of its heaps, eight for each core, and a heap keeps most of the memory that was
//! freed in it. With a new thread for each query, all those heaps grow to the size that one query needs. So threads
//! never end, and the oldest idle one is reused.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};

use parking_lot::Mutex;

type Job = Box<dyn FnOnce() + Send>;

static IDLE: Mutex<BTreeMap<usize, Sender<Job>>> = Mutex::new(BTreeMap::new());
static STARTED: AtomicUsize = AtomicUsize::new(0);

/// Runs a job on another thread, at once. Callers bound the number of their jobs, and so that of the threads.
pub fn aside(job: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let idle = IDLE.lock().pop_first();
    if let Some((_, thread)) = idle {
        return thread.send(Box::new(job)).map_err(|_| io::ErrorKind::BrokenPipe.into());
    }
    let number = STARTED.fetch_add(1, Ordering::Relaxed);
    let (to, jobs) = channel::<Job>();
    let serve = move || {
        for job in std::iter::once(Box::new(job) as Job).chain(jobs) {
            job();
            IDLE.lock().insert(number, to.clone());
        }
    };
    std::thread::Builder::new().name("look".into()).spawn(serve).map(drop)
}
