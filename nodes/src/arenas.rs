//! Bounds the memory that a daemon keeps between backups.
//!
//! glibc spreads threads over eight malloc arenas for each core, and each arena keeps up to 64 MiB of freed memory.
//! Every backup has new threads, so a daemon would grow each night, to 1 GiB on two cores. The limit is read when a
//! program starts, and setting it later needs unsafe code. So the daemon executes itself again, with the same process
//! id.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

const VARIABLE: &str = "MALLOC_ARENA_MAX";

/// Returns only if a limit is set already, or if the program cannot be executed. Call it before any input is read.
pub fn limit() -> io::Result<()> {
    if std::env::var_os(VARIABLE).is_some() {
        return Ok(());
    }
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let count = (cores / 2).clamp(2, 4);
    Err(Command::new(std::env::current_exe()?).arg0(name).args(args).env(VARIABLE, count.to_string()).exec())
}
