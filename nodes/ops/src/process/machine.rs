//! How much of this machine a command uses.

/// Threads for heavy work: as many as the machine has, bounded.
pub fn threads() -> usize {
    std::thread::available_parallelism().map_or(2, |n| n.get()).min(16)
}

pub fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { "node".into() } else { name }
}
