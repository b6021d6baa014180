//! The fuzz target of NBD.
#![allow(clippy::unwrap_used)]

use std::io::Write;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use zoneward_sectors::pack::DiskBlocks;

use super::nbd::{NbdClient, TimedSocket};
use super::server::{greet, request};
use crate::kinds::shared::tool::WaitLimits;

/// A socket that yields these bytes, and its other end. That has space for all that is sent back.
fn bringing(data: &[u8]) -> (UnixStream, UnixStream) {
    let (ours, mut theirs) = UnixStream::pair().unwrap();
    theirs.write_all(&data[..data.len().min(32 << 10)]).and_then(|()| theirs.shutdown(Shutdown::Write)).unwrap();
    ours.set_nonblocking(true).unwrap();
    (ours, theirs)
}

/// All that QEMU sends, once as a server and once as a client. Each answer about a disk leads further.
pub fn nbd(data: &[u8]) {
    let (socket, _theirs) = bringing(data);
    if greet(&socket, "disk", 1 << 20).is_ok() {
        while request(&mut &socket).is_ok() {}
    }
    let (socket, _theirs) = bringing(data);
    let line = TimedSocket { socket, timeouts: WaitLimits::unstoppable(0) };
    let Ok(mut client) = NbdClient::over(line, "", Some("changes")) else { return };
    let len = client.len;
    let mut at = 0;
    while at < len {
        let Ok((is_data, end)) = client.run_at(at) else { return };
        assert!(end > at);
        if is_data && client.read_at(&mut vec![0; (len - at).min(512) as usize], at).is_err() {
            break;
        }
        at = end;
    }
    if let Ok(changed) = client.first_change(0..len) {
        assert!(changed <= len);
    }
}
