//! Who may use the assistant. Its link passes through a browser's arguments, which other users can read, and browsers
//! send a cookie to every port. So the kernel must also name the right user as the owner of the connection.

use std::net::SocketAddr;

/// The state of an open connection. A socket that was closed belongs to root in the kernel's table.
const ESTABLISHED: &str = "01";
/// The table is read in pieces, and a row can be missed while others come and go.
const TRIES: usize = 3;

/// This process's user, and the one who has started it through `pkexec` or `sudo`.
pub fn users() -> Vec<u32> {
    let caller = ["PKEXEC_UID", "SUDO_UID"].into_iter().find_map(|name| std::env::var(name).ok()?.parse().ok());
    caller.into_iter().chain([rustix::process::geteuid().as_raw()]).collect()
}

/// The user whose socket at `peer` is connected to `own`.
pub fn user_of(peer: SocketAddr, own: SocketAddr) -> Option<u32> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().cycle().take(2 * TRIES);
    tables.filter_map(|table| std::fs::read_to_string(table).ok()).find_map(|table| find(&table, peer, own))
}

fn find(table: &str, peer: SocketAddr, own: SocketAddr) -> Option<u32> {
    table.lines().find_map(|row| match row.split_whitespace().collect::<Vec<_>>()[..] {
        [_, from, to, ESTABLISHED, _, _, _, user, ..] if address(from)? == peer && address(to)? == own => {
            user.parse().ok()
        }
        _ => None,
    })
}

/// The kernel prints an address as words of 32 bits, in its own byte order.
fn address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let word = |at: usize| Some(u32::from_str_radix(ip.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..ip.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let ip: std::net::IpAddr = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(four) => four.into(),
        Err(_) => <[u8; 16]>::try_from(bytes).ok()?.into(),
    };
    Some((ip.to_canonical(), u16::from_str_radix(port, 16).ok()?).into())
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_connection_has_its_user_only_while_it_is_open() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let own = listener.local_addr().unwrap();
        let client = TcpStream::connect(own).unwrap();
        let (_served, peer) = listener.accept().unwrap();
        assert_eq!(user_of(peer, own), Some(rustix::process::geteuid().as_raw()));
        assert_eq!(user_of(peer, (Ipv4Addr::new(127, 0, 0, 2), own.port()).into()), None);
        client.shutdown(std::net::Shutdown::Both).unwrap();
        assert_eq!(user_of(peer, own), None);
    }
}
