//! Notifies a service manager that the node has started or stops; see sd_notify(3).

use std::ffi::OsStr;
use std::io;
use std::num::NonZeroU64;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tracing::warn;

const VARIABLE: &str = "NOTIFY_SOCKET";
/// How long a manager with a full queue is waited for.
const WAIT: Duration = Duration::from_secs(5);

pub fn is_service() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

/// Reports the start as done, with a line for `systemctl status`.
pub fn ready(status: &str) {
    if let Some(Err(e)) = std::env::var_os(VARIABLE).map(|to| send(&to, &format!("READY=1\nSTATUS={status}\n"))) {
        warn!(error = %e, "the service manager was not told of the start: check {VARIABLE}");
    }
}

/// Sends a keep-alive, if the unit has `WatchdogSec`. The manager kills a daemon that sends none.
pub fn alive() {
    if let Some(to) = std::env::var_os("WATCHDOG_USEC").and(std::env::var_os(VARIABLE)) {
        zoneward_zone::util::log::dropped("give a sign of life", send(&to, "WATCHDOG=1\n"));
    }
}

/// The longest interval between keep-alives.
pub fn alive_every() -> Duration {
    let limit_us = std::env::var("WATCHDOG_USEC").ok().and_then(|text| text.parse::<NonZeroU64>().ok());
    limit_us.map_or(Duration::MAX, |us| Duration::from_micros(us.get()) / 8)
}

/// Extends the unit's stop timeout to this, if shorter.
pub fn stopping(time: Duration) {
    let message = format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={}\n", time.as_micros());
    if let Some(Err(e)) = std::env::var_os(VARIABLE).map(|to| send(&to, &message)) {
        warn!(error = %e, "the service manager was not told of the stop: check {VARIABLE}");
    }
}

fn send(to: &OsStr, message: &str) -> io::Result<usize> {
    let address = to
        .as_bytes()
        .strip_prefix(b"@")
        .map_or_else(|| SocketAddr::from_pathname(to), SocketAddr::from_abstract_name)?;
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(WAIT))?;
    socket.send_to_addr(message.as_bytes(), &address)
}
