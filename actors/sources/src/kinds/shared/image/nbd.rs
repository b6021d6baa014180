//! The reading half of an NBD client: the bytes of a disk that QEMU exports, its zeros, and its bitmap of changes.

use std::io::{self, ErrorKind, Read, Write};
use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Instant;

use zoneward_sectors::pack::DiskBlocks;
use zoneward_zone::errors::WorkloadError;

use super::Result;
use super::unreadable::unreadable;
use crate::kinds::shared::tool::{LOOK, Tool, WaitLimits, program, unexpected};

pub const GREETING: &[u8; 16] = b"NBDMAGICIHAVEOPT";
pub const OPTION: &[u8; 8] = b"IHAVEOPT";
/// The flags for the fixed new style, without padding.
pub const STYLE: u16 = 3;
pub const OPTION_REPLY: u64 = 0x3_e889_0455_65a9;
pub const OPT_GO: u32 = 7;
const OPT_STRUCTURED_REPLY: u32 = 8;
const OPT_SET_META_CONTEXT: u32 = 10;
pub const REP_ACK: u32 = 1;
pub const REP_INFO: u32 = 3;
pub const REP_ERROR: u32 = 1 << 31;
pub const REQUEST: u32 = 0x2560_9513;
pub const CMD_READ: u16 = 0;
const CMD_BLOCK_STATUS: u16 = 7;
/// Asks for all bytes in one chunk.
const FLAG_DONT_FRAGMENT: u16 = 4;
const CHUNK: u64 = 0x668e_33ef;
const CHUNK_NONE: u64 = 0;
const CHUNK_DATA: u64 = 1;
const CHUNK_STATUS: u64 = 5;
const STATE_DIRTY: u64 = 1;
const STATE_ZERO: u64 = 2;
/// Bytes of the disk that one status request covers.
const STATUS_SPAN: u64 = 1 << 30;
/// Bytes of a message that holds no content. QEMU sends 1 MiB at most.
const MESSAGE_LEN_MAX: u64 = 2 << 20;
/// Chunks of one reply. QEMU sends one for each kind of status, and an error.
const CHUNKS_MAX: usize = 16;

pub fn number(from: &mut impl Read, len: usize) -> io::Result<u64> {
    let mut bytes = [0; 8];
    from.read_exact(&mut bytes[8 - len..])?;
    Ok(u64::from_be_bytes(bytes))
}

/// Reads bytes that have their length in front.
pub fn counted(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let len = number(from, 4)?;
    require(len <= MESSAGE_LEN_MAX)?;
    let mut bytes = vec![0; len as usize];
    from.read_exact(&mut bytes).map(|()| bytes)
}

pub fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

pub fn require(holds: bool) -> io::Result<()> {
    if holds { Ok(()) } else { Err(unexpected("QEMU").into()) }
}

/// A connection to QEMU with an idle timeout.
pub struct TimedSocket {
    pub socket: UnixStream,
    pub timeouts: WaitLimits,
}

impl TimedSocket {
    pub fn to(path: &Path, timeouts: &WaitLimits) -> io::Result<Self> {
        let socket = socket2::Socket::new(socket2::Domain::UNIX, socket2::Type::STREAM, None)?;
        // This also limits the wait for a listener whose queue is full.
        socket.set_write_timeout(Some(timeouts.silence))?;
        socket.set_read_timeout(Some(5 * LOOK))?;
        socket.connect(&socket2::SockAddr::unix(path)?)?;
        Ok(Self { socket: std::os::fd::OwnedFd::from(socket).into(), timeouts: timeouts.clone() })
    }
}

impl Read for TimedSocket {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let since = Instant::now();
        loop {
            match self.socket.read(buf) {
                Err(e) if e.kind() == ErrorKind::WouldBlock => self.timeouts.check("QEMU", since)?,
                Ok(0) if !buf.is_empty() => return Err(io::Error::other(t!("QEMU closed the connection"))),
                read => return read,
            }
        }
    }
}

/// The status of a part of the disk: where it begins, and the end and the flags of each run.
#[derive(Default)]
struct BlockStatusMap(u64, Vec<(u64, u64)>);

impl BlockStatusMap {
    fn at(&self, at: u64) -> Option<(u64, u64)> {
        if at < self.0 {
            return None;
        }
        self.1.get(self.1.partition_point(|(end, _)| *end <= at)).copied()
    }
}

pub struct NbdClient {
    line: TimedSocket,
    pub len: u64,
    /// The server's numbers for the two kinds of status.
    zeros_id: u64,
    changes_id: Option<u64>,
    /// Two answers to the same request. A guest may discard a block just while QEMU looks it up, but only once.
    zeros: [BlockStatusMap; 2],
    changes: BlockStatusMap,
}

impl NbdClient {
    pub fn connect(socket: &Path, export: &str, bitmap: Option<&str>, timeouts: &WaitLimits) -> Result<Self> {
        Self::over(TimedSocket::to(socket, timeouts).map_err(WorkloadError::at(socket))?, export, bitmap)
    }

    pub(super) fn over(mut line: TimedSocket, export: &str, bitmap: Option<&str>) -> Result<Self> {
        let mut greeting = [0; 18];
        line.read_exact(&mut greeting)?;
        require(greeting.starts_with(GREETING))?;
        line.socket.write_all(&u32::from(STYLE).to_be_bytes())?;
        option(&mut line, OPT_STRUCTURED_REPLY, &[])?;
        let export = with_length(export.as_bytes());
        let mut names = vec!["base:allocation".to_owned()];
        names.extend(bitmap.map(|name| format!("qemu:dirty-bitmap:{name}")));
        let mut question = [&export[..], &(names.len() as u32).to_be_bytes()].concat();
        question.extend(names.iter().flat_map(|name| with_length(name.as_bytes())));
        let granted = option(&mut line, OPT_SET_META_CONTEXT, &question)?;
        let id_of = |name: &String| {
            let reply = granted.iter().find(|reply| reply.get(4..) == Some(name.as_bytes()));
            number(&mut reply.ok_or_else(|| unexpected("QEMU"))?.as_slice(), 4)
        };
        let zeros_id = id_of(&names[0])?;
        let changes_id = names.get(1).map(id_of).transpose()?;
        let facts = option(&mut line, OPT_GO, &[&export[..], &[0; 2]].concat())?;
        let mut size = facts.iter().find_map(|fact| fact.strip_prefix(&[0; 2])).ok_or_else(|| unexpected("QEMU"))?;
        let len = number(&mut size, 8)?;
        require(i64::try_from(len).is_ok())?;
        let (zeros, changes) = Default::default();
        Ok(Self { line, len, zeros_id, changes_id, zeros, changes })
    }

    /// Sends a request, and gives each chunk of the `wanted` type to `take`, from its length on.
    fn ask(
        &mut self,
        (flags, command): (u16, u16),
        range: Range<u64>,
        wanted: u64,
        mut take: impl FnMut(&mut TimedSocket) -> io::Result<()>,
    ) -> io::Result<()> {
        let line = &mut self.line;
        let at = range.start.to_be_bytes();
        let len = (range.end - range.start) as u32;
        // The offset also serves as the request's cookie.
        let request =
            [&REQUEST.to_be_bytes()[..], &flags.to_be_bytes(), &command.to_be_bytes(), &at, &at, &len.to_be_bytes()];
        line.socket.write_all(&request.concat())?;
        let mut failure = None;
        for _ in 0..CHUNKS_MAX {
            require(number(line, 4)? == CHUNK)?;
            let is_last = number(line, 2)? & 1 == 1;
            let kind = number(line, 2)?;
            require(number(line, 8)? == range.start)?;
            match kind {
                CHUNK_NONE => require(counted(line)?.is_empty())?,
                _ if kind == wanted => take(line)?,
                _ => {
                    let cause = io::Error::from_raw_os_error(number(&mut &*counted(line)?, 4)? as i32);
                    // The reply is read to its end, so that the connection is clear for the next request.
                    failure = Some(unreadable(range.start, cause));
                }
            }
            if is_last {
                return failure.map_or(Ok(()), Err);
            }
        }
        require(false)
    }

    fn status(&mut self, id: u64, at: u64) -> io::Result<BlockStatusMap> {
        // Some disks answer only for whole blocks.
        let mut map = BlockStatusMap(at - at % 512, Vec::new());
        self.ask((0, CMD_BLOCK_STATUS), map.0..self.len.min(map.0 + STATUS_SPAN), CHUNK_STATUS, |line| {
            let bytes = counted(line)?;
            let mut end = map.0;
            let mut rest = &bytes[..];
            let is_wanted = number(&mut rest, 4)? == id;
            // A second list would not go on where the first one ends.
            require(!is_wanted || map.1.is_empty())?;
            while is_wanted && !rest.is_empty() {
                end += number(&mut rest, 4)?;
                map.1.push((end, number(&mut rest, 4)?));
            }
            Ok(())
        })?;
        require(map.at(at).is_some()).map(|()| map)
    }
}

/// Sets an option, and returns the replies before the last one.
fn option(line: &mut TimedSocket, option: u32, data: &[u8]) -> io::Result<Vec<Vec<u8>>> {
    line.socket.write_all(&[&OPTION[..], &option.to_be_bytes(), &with_length(data)].concat())?;
    let mut replies = Vec::new();
    loop {
        require(number(line, 8)? == OPTION_REPLY && number(line, 4)? == u64::from(option) && replies.len() < 16)?;
        match (number(line, 4)? as u32, counted(line)?) {
            (REP_ACK, _) => return Ok(replies),
            (REP_ERROR.., why) => return Err(io::Error::other(format!(r"QEMU: {}", why.escape_ascii()))),
            (_, reply) => replies.push(reply),
        }
    }
}

impl DiskBlocks for NbdClient {
    fn read_at(&mut self, buf: &mut [u8], at: u64) -> io::Result<()> {
        let len = buf.len() as u64;
        let mut is_filled = false;
        self.ask((FLAG_DONT_FRAGMENT, CMD_READ), at..at + len, CHUNK_DATA, |line| {
            require(number(line, 4)? == 8 + len && number(line, 8)? == at)?;
            is_filled = true;
            line.read_exact(buf)
        })?;
        require(is_filled)
    }

    fn run_at(&mut self, at: u64) -> io::Result<(bool, u64)> {
        loop {
            if let Some((first, second)) = self.zeros[0].at(at).zip(self.zeros[1].at(at)) {
                return Ok((first.1 & second.1 & STATE_ZERO == 0, first.0.min(second.0)));
            }
            self.zeros = [self.status(self.zeros_id, at)?, self.status(self.zeros_id, at)?];
        }
    }

    fn first_change(&mut self, Range { start: mut at, end }: Range<u64>) -> io::Result<u64> {
        let Some(id) = self.changes_id else { return Ok(at) };
        while at < end {
            match self.changes.at(at) {
                Some((_, flags)) if flags & STATE_DIRTY != 0 => break,
                Some((until, _)) => at = until.min(end),
                None => self.changes = self.status(id, at)?,
            }
        }
        Ok(at)
    }
}

/// Has `qemu-nbd` serve an image file on a new socket.
pub fn export(file: &Path, options: &[&str], socket: &Path, timeouts: &WaitLimits) -> Result<Tool> {
    // The socket comes before the image is opened, and this file after that.
    let mut server = program("qemu-nbd")?;
    let ready = socket.with_extension("pid");
    zoneward_sectors::fsx::remove_file(&ready)?;
    server.args(options).args(["--persistent", "--shared=8", "--socket"]).arg(socket).arg("--pid-file").arg(&ready);
    Tool::run(server.arg("--").arg(file), timeouts)?.until(|| ready.exists())
}
