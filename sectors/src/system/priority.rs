//! The daemon's work must not slow down the machine's other programs.
//!
//! Linux keeps a nice value for each thread, and the disk schedulers CFQ and BFQ follow it. Threads and programs
//! inherit it, and cannot take it back. So only short-lived workers are lowered. The thread that starts them keeps its
//! priority, because it talks to raft and runs the owner's commands.

use std::cell::Cell;

use rustix::process::{getpriority_process, setpriority_process};
use rustix::thread::gettid;

/// Beside a busy program, a worker still gets a tenth of a core.
const NICE: i32 = 10;

thread_local! {
    static OF_WORKERS: Cell<WorkerPriority> = const { Cell::new(WorkerPriority::Inherited) };
}

/// The priority of the workers that a thread starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkerPriority {
    Inherited,
    Low,
}

impl WorkerPriority {
    /// Makes this the priority of all workers that the calling thread starts from now on.
    pub fn choose(self) {
        OF_WORKERS.set(self);
    }
}

/// Wraps the body of a new thread, so that it runs at the priority that the calling thread has chosen.
pub fn worker<T>(body: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let priority = OF_WORKERS.get();
    move || {
        let me = Some(gettid());
        if priority == WorkerPriority::Low && getpriority_process(me).is_ok_and(|nice| nice < NICE) {
            // If a sandbox forbids it, the work is done anyway.
            let _ = setpriority_process(me, NICE);
        }
        body()
    }
}

/// Runs `body` on one [`worker`], and waits for it.
pub fn on_worker<T: Send>(body: impl FnOnce() -> T + Send) -> T {
    let done = std::thread::scope(|scope| scope.spawn(worker(body)).join());
    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_workers_of_a_thread_that_chose_so_are_lowered() {
        let nice = || getpriority_process(Some(gettid())).unwrap();
        let usual = nice();
        on_worker(|| {
            WorkerPriority::Low.choose();
            assert_eq!((on_worker(nice), nice()), (usual.max(NICE), usual));
        });
        assert_eq!(on_worker(nice), usual);
    }
}
