//! Keeps keys out of core dumps.
//!
//! `PR_SET_DUMPABLE` would do that too, but it also hides `/proc/PID/fd`, through which `ssh` gets the key of an SFTP
//! target.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Turns core dumps off for this process and the programs that it starts.
pub fn forbid() {
    let maximum = getrlimit(Resource::Core).maximum;
    // With a limit of 0 the kernel still sends dumps to a collector. A limit of 1 byte stops those too.
    let current = Some(maximum.map_or(1, |hard| hard.min(1)));
    // A process may always set a limit below its hard one.
    let _ = setrlimit(Resource::Core, Rlimit { current, maximum });
    // If the hard limit is 0, a collector gets a dump without any memory. Without /proc, the limit has to do.
    let _ = std::fs::write("/proc/self/coredump_filter", "0");
}
