//! The SFTP requests. Those that return [`SftpAnswer`] are in flight, and the caller decides when to wait.

use std::collections::VecDeque;
use std::io;
use std::time::Instant;

use bytes::Bytes;

use super::packet::{Attrs, EOF, NO_SUCH_FILE, PacketReader, PacketWriter, SftpError};
use super::session::{AnswerParser, PACKET_LEN_MAX, STOPPED, SftpAnswer, SftpSession};
use crate::limits::{NAMES_MAX, PROGRESS_LEN};
use crate::transfer::net::request_ms;
use crate::transfer::rate_limit::Flow;

/// How files are opened: flags of the protocol.
pub(super) const READ: u32 = 1;
pub(super) const WRITE: u32 = 2;
pub(super) const CREATE: u32 = 8;
pub(super) const TRUNCATE: u32 = 16;

/// Bytes of content in one request: what every server takes.
pub(super) const PIECE_LEN: usize = 32 << 10;
/// Bytes of an answer to a read or a write, without its content.
const STATUS_LEN_MAX: usize = 8 << 10;
/// Requests that one read has in flight: more than twice the window of an SSH channel.
const READS_IN_FLIGHT: usize = 160;
/// Bytes that a listing counts as, for its deadline.
const LISTING_LEN: u64 = 1 << 20;

/// Kinds of answers.
const STATUS: u8 = 101;
const HANDLE: u8 = 102;
const DATA: u8 = 103;
const NAMES: u8 = 104;
const ATTRS: u8 = 105;
const EXTENDED: u8 = 201;

pub(super) type SftpHandle = Bytes;
pub(super) type SftpEntries = Vec<(String, Attrs)>;

fn about(kind: u8, name: impl AsRef<[u8]>) -> PacketWriter {
    PacketWriter::new(kind).string(name.as_ref())
}

/// Waits for all answers, and returns the first failure.
pub(super) fn wait_all(all: impl IntoIterator<Item = SftpAnswer<()>>) -> Result<(), SftpError> {
    all.into_iter().map(SftpAnswer::wait).fold(Ok(()), Result::and)
}

/// Turns one status into `None`.
pub(super) fn unless<T>(status: u32, answer: Result<T, SftpError>) -> Result<Option<T>, SftpError> {
    match answer {
        Err(SftpError::Status(n, _)) if n == status => Ok(None),
        other => other.map(Some),
    }
}

impl SftpSession {
    fn ask<T>(&self, packet: PacketWriter, parse: AnswerParser<T>) -> SftpAnswer<T> {
        self.send(packet, 0, PACKET_LEN_MAX, parse)
    }

    /// Ends a call of many requests that a server keeps alive with tiny answers.
    fn in_time(&self, begun: Instant, bytes: u64) -> Result<(), SftpError> {
        let late = begun.elapsed() > request_ms(bytes + self.load());
        if late { Err(SftpError::Line(io::ErrorKind::TimedOut)) } else { Ok(()) }
    }

    pub fn open(&self, path: &(impl AsRef<[u8]> + ?Sized), flags: u32) -> SftpAnswer<SftpHandle> {
        // Mode 0600 for new files.
        self.ask(about(3, path).u32(flags).u32(4).u32(0o600), handle)
    }

    pub fn close(&self, handle: &[u8]) -> SftpAnswer<()> {
        self.ask(about(4, handle), done)
    }

    /// Sends all bytes as fast as the upload limit allows, and waits for no answer.
    pub fn write(&self, handle: &[u8], offset: u64, bytes: &[u8]) -> Vec<SftpAnswer<()>> {
        let flow = Flow::current();
        let send = |(piece, at): (&[u8], u64)| {
            if flow.wait_to_send(piece.len()).is_err() {
                self.end(STOPPED);
            }
            self.send(about(6, handle).u64(at).string(piece), piece.len() as u64, STATUS_LEN_MAX, done)
        };
        bytes.chunks(PIECE_LEN).zip((offset..).step_by(PIECE_LEN)).map(send).collect()
    }

    pub fn truncate(&self, path: &str, len: u64) -> SftpAnswer<()> {
        self.ask(about(9, path).u32(1).u64(len), done)
    }

    /// Up to `len` bytes; `None` at the end of the file.
    pub fn read_piece(&self, handle: &[u8], offset: u64, len: usize) -> SftpAnswer<Option<Bytes>> {
        let data = |kind, body| unless(EOF, string(DATA, kind, body));
        self.send(about(5, handle).u64(offset).u32(len as u32), len as u64, len + STATUS_LEN_MAX, data)
    }

    pub fn read(&self, handle: &[u8], offset: u64, buf: &mut [u8]) -> Result<(), SftpError> {
        let bytes = buf.len() as u64 + self.load();
        let mut progress = Instant::now();
        let mut pieces = buf.chunks_mut(PIECE_LEN).zip((offset..).step_by(PIECE_LEN));
        let mut asked = VecDeque::new();
        loop {
            for (space, at) in pieces.by_ref().take(READS_IN_FLIGHT - asked.len()) {
                asked.push_back((self.read_piece(handle, at, space.len()), space, at));
            }
            let Some((answer, space, at)) = asked.pop_front() else { return Ok(()) };
            let data = answer.wait()?.ok_or(SftpError::End(at))?;
            if data.is_empty() || data.len() > space.len() {
                return Err(SftpError::Nonsense("more bytes than were requested"));
            }
            let (filled, rest) = space.split_at_mut(data.len());
            filled.copy_from_slice(&data);
            if data.len() >= PROGRESS_LEN {
                progress = Instant::now();
            }
            if !rest.is_empty() {
                self.in_time(progress, bytes)?;
                let at = at + data.len() as u64;
                asked.push_back((self.read_piece(handle, at, rest.len()), rest, at));
            }
        }
    }

    /// All of an open file, or its length if that is above `limit`. A short file takes one round trip.
    pub fn read_whole(&self, handle: &[u8], limit: u64) -> Result<Result<Vec<u8>, u64>, SftpError> {
        let attrs = self.stat_open(handle);
        let first = self.read_piece(handle, 0, PIECE_LEN);
        let len = attrs.wait()?.len;
        if len > limit {
            return Ok(Err(len));
        }
        let mut bytes = first.wait()?.unwrap_or_default().to_vec();
        let have = bytes.len().min(len as usize);
        bytes.resize(len as usize, 0);
        self.read(handle, have as u64, &mut bytes[have..])?;
        Ok(Ok(bytes))
    }

    /// The attributes at a path, without following a link; `None` if it is missing.
    pub fn stat(&self, path: &str) -> SftpAnswer<Option<Attrs>> {
        self.ask(about(7, path), attrs_if_there)
    }

    /// The attributes at a path, following links; `None` if it is missing.
    pub fn find(&self, path: &str) -> SftpAnswer<Option<Attrs>> {
        self.ask(about(17, path), attrs_if_there)
    }

    pub fn stat_open(&self, handle: &[u8]) -> SftpAnswer<Attrs> {
        self.ask(about(8, handle), attrs)
    }

    pub fn make_dir(&self, path: &str) -> SftpAnswer<()> {
        self.ask(about(14, path).u32(4).u32(0o700), done)
    }

    pub fn remove(&self, path: &str) -> SftpAnswer<()> {
        self.ask(about(13, path), done)
    }

    /// Removes an empty directory.
    pub fn remove_dir(&self, path: &str) -> SftpAnswer<()> {
        self.ask(about(15, path), done)
    }

    /// Renames a file to a name that is free.
    pub fn rename_new(&self, from: &str, to: &str) -> SftpAnswer<()> {
        self.ask(about(18, from).string(to.as_bytes()), done)
    }

    /// Whether it can replace a file atomically, which writing a head requires.
    pub fn can_replace(&self) -> Result<(), SftpError> {
        let lacks =
            SftpError::Nonsense("it does not support posix-rename@openssh.com, which replaces a file atomically");
        if self.knows(b"posix-rename@openssh.com") { Ok(()) } else { Err(lacks) }
    }

    /// Whether it supports fsync.
    pub fn can_sync(&self) -> bool {
        self.knows(b"fsync@openssh.com")
    }

    /// Atomically renames a file over an existing one.
    pub fn rename_over(&self, from: &str, to: &str) -> Result<(), SftpError> {
        self.can_replace()?;
        self.ask(about(200, "posix-rename@openssh.com").string(from.as_bytes()).string(to.as_bytes()), done).wait()
    }

    /// Syncs a file of `len` bytes, if the server supports it, and closes it. `target add` warns if it does not. The
    /// protocol requires a server to execute the requests for one file in order.
    pub fn sync_and_close(&self, handle: &[u8], len: u64) -> Vec<SftpAnswer<()>> {
        let mut answers = Vec::with_capacity(2);
        if self.can_sync() {
            answers.push(self.send(about(200, "fsync@openssh.com").string(handle), len, STATUS_LEN_MAX, done));
        }
        // Some servers store a file only when it is closed.
        answers.push(self.send(about(4, handle), len, STATUS_LEN_MAX, done));
        answers
    }

    /// Free bytes at a path, if the server reports them.
    pub fn free(&self, path: &str) -> Option<SftpAnswer<u64>> {
        let request = about(200, "statvfs@openssh.com").string(path.as_bytes());
        self.knows(b"statvfs@openssh.com").then(|| self.ask(request, free_bytes))
    }

    pub fn open_dir(&self, path: &[u8]) -> SftpAnswer<SftpHandle> {
        self.ask(about(11, path), handle)
    }

    /// The next entries of an open directory, with their names as bytes. Its end is the status `EOF`.
    pub fn read_dir(&self, handle: &[u8]) -> SftpAnswer<Vec<(Vec<u8>, Attrs)>> {
        self.ask(about(12, handle), names)
    }

    pub fn read_link(&self, path: &[u8]) -> SftpAnswer<Bytes> {
        self.ask(about(19, path), |kind, body| {
            let body = expect(NAMES, kind, body)?;
            let mut p = PacketReader(&body);
            p.u32().and_then(|_| p.string()).map(|target| body.slice_ref(target))
        })
    }

    /// The entries of some directories, which are read concurrently. A missing one has none.
    pub fn list(&self, paths: &[String]) -> Result<Vec<SftpEntries>, SftpError> {
        let asked: Vec<_> = paths.iter().map(|path| self.open_dir(path.as_bytes())).collect();
        let opened: Vec<_> = asked.into_iter().map(|answer| unless(NO_SUCH_FILE, answer.wait())).collect();
        let all = opened.iter().cloned().collect::<Result<_, _>>().and_then(|handles| self.read_dirs(handles));
        for handle in opened.iter().flatten().flatten() {
            drop(self.close(handle));
        }
        all
    }

    fn read_dirs(&self, mut unread: Vec<Option<SftpHandle>>) -> Result<Vec<SftpEntries>, SftpError> {
        let begun = Instant::now();
        let mut all = vec![SftpEntries::new(); unread.len()];
        while unread.iter().any(Option::is_some) {
            self.in_time(begun, LISTING_LEN * all.len() as u64)?;
            // Two pages of each: the second one mostly says that there are no more.
            let open = unread.iter().enumerate().filter_map(|(i, handle)| Some((i, handle.as_ref()?)));
            let pages: Vec<_> = open.flat_map(|dir| [dir; 2]).map(|(i, h)| (i, self.read_dir(h))).collect();
            for (i, page) in pages {
                match page.wait() {
                    Ok(entries) => all[i].extend(
                        entries.iter().map(|(name, attrs)| (String::from_utf8_lossy(name).into_owned(), *attrs)),
                    ),
                    Err(SftpError::Status(n, _)) if n == EOF || unread[i].is_none() => unread[i] = None,
                    Err(e) => return Err(e),
                }
                if all.iter().map(Vec::len).sum::<usize>() > NAMES_MAX {
                    return Err(SftpError::TooMany);
                }
            }
        }
        Ok(all)
    }
}

fn done(kind: u8, body: Bytes) -> Result<(), SftpError> {
    expect(STATUS, kind, body).map(drop)
}

fn handle(kind: u8, body: Bytes) -> Result<SftpHandle, SftpError> {
    // The protocol allows 256 bytes. Each request in flight repeats them.
    Some(string(HANDLE, kind, body)?)
        .filter(|h| h.len() <= STATUS_LEN_MAX)
        .ok_or(SftpError::Nonsense("an invalid handle"))
}

fn string(wanted: u8, kind: u8, body: Bytes) -> Result<Bytes, SftpError> {
    let body = expect(wanted, kind, body)?;
    Ok(body.slice_ref(PacketReader(&body).string()?))
}

fn attrs(kind: u8, body: Bytes) -> Result<Attrs, SftpError> {
    PacketReader(&expect(ATTRS, kind, body)?).attrs()
}

fn attrs_if_there(kind: u8, body: Bytes) -> Result<Option<Attrs>, SftpError> {
    unless(NO_SUCH_FILE, attrs(kind, body))
}

fn free_bytes(kind: u8, body: Bytes) -> Result<u64, SftpError> {
    let body = expect(EXTENDED, kind, body)?;
    let mut p = PacketReader(&body);
    let _block_len = p.u64()?;
    let unit = p.u64()?;
    let _total = p.u64()?;
    let _free_for_root = p.u64()?;
    let free = p.u64()?;
    Ok(unit.saturating_mul(free))
}

fn names(kind: u8, body: Bytes) -> Result<Vec<(Vec<u8>, Attrs)>, SftpError> {
    let body = expect(NAMES, kind, body)?;
    let mut p = PacketReader(&body);
    let mut all = Vec::new();
    for _ in 0..p.u32()? {
        let name = p.string()?.to_vec();
        p.string()?;
        let attrs = p.attrs()?;
        if name != b"." && name != b".." {
            all.push((name, attrs));
        }
    }
    Ok(all)
}

fn expect(wanted: u8, kind: u8, body: Bytes) -> Result<Bytes, SftpError> {
    match kind {
        STATUS => match PacketReader(&body).u32()? {
            0 if wanted == STATUS => Ok(body),
            0 => Err(SftpError::Nonsense("a response of the wrong type")),
            n => {
                // Old servers send the number alone.
                let words = PacketReader(&body[4..]).string().unwrap_or_default();
                Err(SftpError::Status(n, crate::transfer::error_text::plain(&String::from_utf8_lossy(words))))
            }
        },
        kind if kind == wanted => Ok(body),
        _ => Err(SftpError::Nonsense("a response of the wrong type")),
    }
}
