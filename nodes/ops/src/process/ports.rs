//! Ports that this process could not bind. Backups need none of them, so the node runs anyway.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;

/// A node that has just exited may hold its port briefly. Binding is tried this often, with this pause.
const TRIES: u32 = 20;
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MissedPort {
    /// The option of `up` that names it: `api`, `tls` or `listen`.
    pub option: String,
    pub address: SocketAddr,
    pub why: Text,
}

impl MissedPort {
    pub fn new(option: &str, address: SocketAddr, why: &io::Error) -> Self {
        Self { option: option.to_owned(), address, why: Text::of(why) }
    }
}

/// Those of the running node.
pub fn missed() -> MutexGuard<'static, Vec<MissedPort>> {
    static ALL: Mutex<Vec<MissedPort>> = Mutex::new(Vec::new());
    ALL.lock()
}

/// The node's own port, if another program has it. The start reports any other fault of the address.
pub fn own_is_taken(listen: SocketAddr) -> Option<MissedPort> {
    let is_taken = |e: &io::Error| e.kind() == ErrorKind::AddrInUse;
    let ask = || match UdpSocket::bind(listen) {
        // Without IPv6, `[::]` stands for all addresses of IPv4.
        Err(e) if !is_taken(&e) && listen.ip().is_unspecified() => {
            UdpSocket::bind((Ipv4Addr::UNSPECIFIED, listen.port()))
        }
        bound => bound,
    };
    let taken = || ask().err().filter(is_taken);
    for _ in 1..TRIES {
        taken()?;
        std::thread::sleep(PAUSE);
    }
    taken().map(|e| MissedPort::new("listen", listen, &e))
}
