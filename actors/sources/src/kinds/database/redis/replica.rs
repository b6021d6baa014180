//! Fetches a dump as a replica does. Valkey 9 sends its newer format only to a replica that names its version, and
//! fails if the data does not fit the older one. `valkey-cli --rdb` names no version.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::time::Instant;

use zeroize::Zeroizing;
use zoneward_zone::errors::WorkloadError;

use super::{DatabaseServer, Result, encoded};
use crate::kinds::shared::server_address::ServerAddress;
use crate::kinds::shared::tool::{LOOK, Tool, WaitLimits, unexpected};
use crate::kinds::shared::workload::ContentStream;

const NAME: &str = "valkey-server";
/// Bytes of the random mark that ends a transfer of unknown length.
const MARK_LEN: usize = 40;
const LINE_LEN_MAX: u64 = 4096;
/// Connects standard input and output to the server of a container. The official images have either `nc` or `bash`.
const RELAY: &str = r#"if command -v nc >/dev/null; then exec nc 127.0.0.1 6379; fi
exec bash -c 'exec 3<>/dev/tcp/127.0.0.1/6379 || exit; cat <&3 & cat >&3; kill $! 2>/dev/null; wait'"#;

/// The version of a server that needs this method. `stored` is as in `about.json`.
pub(super) fn version_to_announce(stored: &str) -> Option<String> {
    let version = stored.strip_prefix("valkey ")?;
    let major: u32 = version.split('.').next()?.parse().ok()?;
    if major >= 9 { Some(version.to_owned()) } else { None }
}

trait Connection: Read + Send {
    fn request(&mut self, bytes: &[u8]) -> io::Result<()>;
}

impl Connection for Tool {
    fn request(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.send(bytes)
    }
}

/// A socket with a short read timeout, so that an interruption is noticed.
struct Socket<S> {
    stream: S,
    timeouts: WaitLimits,
}

impl<S: Read> Read for Socket<S> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let since = Instant::now();
        loop {
            self.timeouts.check(NAME, since)?;
            match self.stream.read(buf) {
                Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
                read => return read,
            }
        }
    }
}

impl<S: Read + Write + Send> Connection for Socket<S> {
    fn request(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }
}

fn connect(server: &DatabaseServer) -> Result<Box<dyn Connection>> {
    let timeouts = server.site.timeouts.clone();
    match &server.address {
        ServerAddress::Socket(path) => {
            let stream = UnixStream::connect(path)?;
            stream.set_read_timeout(Some(LOOK))?;
            Ok(Box::new(Socket { stream, timeouts }))
        }
        ServerAddress::Tcp(host, port) => {
            let mut connected = Err(io::ErrorKind::AddrNotAvailable.into());
            for address in (host.as_str(), *port).to_socket_addrs()? {
                connected = connected.or_else(|_| TcpStream::connect_timeout(&address, timeouts.silence));
            }
            let stream = connected?;
            stream.set_read_timeout(Some(LOOK))?;
            Ok(Box::new(Socket { stream, timeouts }))
        }
        ServerAddress::Container(_) => Ok(Box::new(server.site.call("sh").args(["-c", RELAY]).start(&timeouts)?)),
    }
}

/// Sends a command, and returns the first line of the answer. The server sends empty lines while it prepares a dump.
fn ask(connection: &mut BufReader<Box<dyn Connection>>, words: &[&str]) -> Result<String> {
    connection.get_mut().request(Zeroizing::new(encoded(words.iter().copied())).as_bytes())?;
    loop {
        let mut line = String::new();
        if connection.take(LINE_LEN_MAX).read_line(&mut line)? == 0 {
            return Err(unexpected(NAME));
        }
        if !line.trim().is_empty() {
            return Ok(line.trim_end().to_owned());
        }
    }
}

pub(super) fn dump(server: &DatabaseServer, version: &str) -> Result<ContentStream> {
    let mut connection = BufReader::new(connect(server)?);
    if let Some(password) = &server.password {
        let answer = ask(&mut connection, &["auth", server.user.as_deref().unwrap_or("default"), password])?;
        if answer.starts_with('-') {
            return Err(no_dump(&answer));
        }
    }
    // A user who may not send these options gets the older format.
    for [option, value] in [["capa", "eof"], ["rdb-only", "1"], ["version", version]] {
        ask(&mut connection, &["replconf", option, value])?;
    }
    let answer = ask(&mut connection, &["sync"])?;
    if let Some(mark) = answer.strip_prefix("$EOF:").filter(|mark| mark.len() == MARK_LEN) {
        return Ok(Box::new(UntilMark { stream: connection, mark: mark.into(), held: Vec::new() }));
    }
    match answer.strip_prefix('$').and_then(|len| len.parse().ok()) {
        Some(len) => Ok(Box::new(connection.take(len))),
        None => Err(no_dump(&answer)),
    }
}

fn no_dump(answer: &str) -> WorkloadError {
    WorkloadError::Failed(t!("the server did not send a dump: {}", answer.escape_debug()))
}

/// Reads up to a mark, after which the server sends nothing.
struct UntilMark<R> {
    stream: R,
    mark: Vec<u8>,
    /// Bytes that were read and not passed on. The last of them may be the mark.
    held: Vec<u8>,
}

impl<R: Read> Read for UntilMark<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.held.len() <= MARK_LEN && self.held != self.mark {
            let start = self.held.len();
            self.held.resize(start + buf.len().clamp(1, 64 << 10), 0);
            let read = self.stream.read(&mut self.held[start..]);
            self.held.truncate(start + read.as_ref().map_or(0, |len| *len));
            if read? == 0 {
                return Err(unexpected(NAME).into());
            }
        }
        let len = buf.len().min(self.held.len() - MARK_LEN);
        buf[..len].copy_from_slice(self.held.drain(..len).as_slice());
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_is_complete_only_with_its_mark() {
        let mark = vec![b'm'; MARK_LEN];
        let sent = [&[7; 100][..], &mark].concat();
        for cut in 0..=sent.len() {
            let mut dump = Vec::new();
            let (first, second) = sent.split_at(cut);
            UntilMark { stream: first.chain(second), mark: mark.clone(), held: Vec::new() }
                .read_to_end(&mut dump)
                .unwrap();
            assert_eq!(dump, [7; 100]);
            let truncated = UntilMark { stream: first, mark: mark.clone(), held: Vec::new() }.read_to_end(&mut dump);
            assert_eq!(truncated.is_ok(), second.is_empty());
        }
    }
}
