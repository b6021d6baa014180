//! Serves a stored image to QEMU, read-only, over NBD on a Unix socket.

use std::io::{self, ErrorKind, Write};
use std::net::Shutdown;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::dropped;

use super::Result;
use super::nbd::{self, counted, number, require, with_length};
use super::stored::StoredImage;

const CONNECTIONS_MAX: usize = 8;
/// Requests of one connection that wait for a target at once.
const WORKERS: usize = 4;
/// QEMU splits longer reads, bytes. It would ask for 32 MiB at once.
const READ_LEN_MAX: u32 = 1 << 20;
const INFO_BLOCK_SIZE: u16 = 3;
const OPTIONS_MAX: usize = 32;
const REP_UNSUPPORTED: u32 = nbd::REP_ERROR + 1;
const REP_UNKNOWN: u32 = nbd::REP_ERROR + 6;
const READ_ONLY: u16 = 3;
const SIMPLE_REPLY: u32 = 0x6744_6698;
const EIO: u32 = 5;

pub struct NbdServer {
    pub socket: PathBuf,
    /// The name of the export. It stands for the content, so an overlay never meets another backup than its own.
    pub export: String,
    listener: Arc<UnixListener>,
}

impl NbdServer {
    /// A read waits for an unreachable target for up to `timeout`.
    pub fn start(image: Arc<StoredImage>, socket: &Path, timeout: Duration) -> Result<Self> {
        let is_socket = socket.symlink_metadata().is_ok_and(|m| m.file_type().is_socket());
        if is_socket && UnixStream::connect(socket).is_err_and(|e| e.kind() == ErrorKind::ConnectionRefused) {
            std::fs::remove_file(socket)?;
        }
        let listener = Arc::new(UnixListener::bind(socket).map_err(|e| match e.kind() {
            ErrorKind::AddrInUse => WorkloadError::Exists(socket.display().to_string()),
            _ => WorkloadError::at(socket)(e),
        })?);
        let server = Self { socket: socket.to_owned(), export: export_of(&image), listener: listener.clone() };
        std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o600))?;
        thread::Builder::new().name("nbd".into()).spawn(move || accept(&listener, &image, timeout))?;
        Ok(server)
    }
}

impl Drop for NbdServer {
    fn drop(&mut self) {
        let closed = socket2::SockRef::from(&*self.listener).shutdown(Shutdown::Both);
        dropped("terminate a program", closed.and(std::fs::remove_file(&self.socket)));
    }
}

fn export_of(image: &StoredImage) -> String {
    format!("{:016x}", image.mark)
}

fn accept(listener: &UnixListener, image: &Arc<StoredImage>, timeout: Duration) {
    let mut open: Vec<Weak<UnixStream>> = Vec::new();
    for client in listener.incoming().map_while(Result::ok).map(Arc::new) {
        open.retain(|other| other.strong_count() > 0);
        if open.len() < CONNECTIONS_MAX {
            open.push(Arc::downgrade(&client));
            let image = image.clone();
            // A client learns of each failure by the end of its connection.
            let _ = thread::Builder::new()
                .spawn(move || greet(&client, &export_of(&image), image.len).map(|()| serve(&client, &image, timeout)));
        }
    }
    for client in open.iter().filter_map(Weak::upgrade) {
        let _ = client.shutdown(Shutdown::Both);
    }
}

pub(super) fn greet(mut client: &UnixStream, export: &str, len: u64) -> io::Result<()> {
    client.write_all(&[&nbd::GREETING[..], &nbd::STYLE.to_be_bytes()].concat())?;
    number(&mut client, 4)?;
    for _ in 0..OPTIONS_MAX {
        require(number(&mut client, 8)?.to_be_bytes() == *nbd::OPTION)?;
        let option = number(&mut client, 4)? as u32;
        let data = counted(&mut client)?;
        let mut reply = |kind: u32, data: &[u8]| {
            client.write_all(
                &[&nbd::OPTION_REPLY.to_be_bytes()[..], &option.to_be_bytes(), &kind.to_be_bytes(), &with_length(data)]
                    .concat(),
            )
        };
        if option != nbd::OPT_GO {
            reply(REP_UNSUPPORTED, &[])?;
        } else if counted(&mut &*data)? != export.as_bytes() {
            reply(REP_UNKNOWN, &[])?;
        } else {
            reply(nbd::REP_INFO, &[&[0; 2][..], &len.to_be_bytes(), &READ_ONLY.to_be_bytes()].concat())?;
            let sizes = [1, 4096, READ_LEN_MAX].map(u32::to_be_bytes);
            reply(nbd::REP_INFO, &[&INFO_BLOCK_SIZE.to_be_bytes(), sizes.as_flattened()].concat())?;
            return reply(nbd::REP_ACK, &[]);
        }
    }
    require(false)
}

fn serve(client: &UnixStream, image: &StoredImage, timeout: Duration) {
    let input = Mutex::new(client);
    let output = Mutex::new(client);
    let answer = || -> io::Result<()> {
        let [cookie, at, len] = request(&mut input.lock())?;
        require(len <= u64::from(READ_LEN_MAX) && at.checked_add(len).is_some_and(|end| end <= image.len))?;
        let since = Instant::now();
        let (error, bytes) = loop {
            match image.read(at, len) {
                Ok(bytes) => break (0, bytes),
                Err(e) if e.kind() == ErrorKind::InvalidData || since.elapsed() >= timeout => break (EIO, Vec::new()),
                Err(_) => thread::sleep(Duration::from_secs(1)),
            }
        };
        let mut output = output.lock();
        output.write_all(&[&SIMPLE_REPLY.to_be_bytes()[..], &error.to_be_bytes(), &cookie.to_be_bytes()].concat())?;
        output.write_all(&bytes)
    };
    let work = || {
        while answer().is_ok() {}
        // This ends the other workers too.
        let _ = client.shutdown(Shutdown::Both);
    };
    thread::scope(|scope| {
        for _ in 1..WORKERS {
            let _ = thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
}

/// The cookie, offset and length of a read. Any other request ends the connection.
pub(super) fn request(client: &mut &UnixStream) -> io::Result<[u64; 3]> {
    require(number(client, 4)? == u64::from(nbd::REQUEST) && number(client, 4)? as u16 == nbd::CMD_READ)?;
    Ok([number(client, 8)?, number(client, 8)?, number(client, 4)?])
}
