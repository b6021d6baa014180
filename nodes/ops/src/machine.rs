//! How much of this machine a command uses.

/// Threads for heavy work: as many as the machine has, bounded.
pub fn threads() -> usize {
    std::thread::available_parallelism().map_or(2, |n| n.get()).min(16)
}
