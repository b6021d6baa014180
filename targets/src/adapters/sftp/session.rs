//! One SFTP session over the standard input and output of `ssh -s sftp`, shared by many threads.
//!
//! Sending a request never waits, so independent requests cost one round trip together. Callers bound what they have in
//! flight. Responses may come in any order. Each has a length limit and a timeout. After a connection failure the
//! session is unusable.

use std::collections::HashMap;
use std::io::{self, BufReader, Read, Write};
use std::process::ChildStdout;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use zoneward_base::child::ProcessGroup;
use zoneward_base::message::Text;

use super::packet::{PacketReader, PacketWriter, SftpError};
use crate::limits::OPEN_TIME;
use crate::transfer::net::request_ms;
use crate::transfer::rate_limit::{Flow, POLL};

/// Bytes of one packet: servers send at most 256 KiB.
pub(super) const PACKET_LEN_MAX: usize = 300 << 10;
/// Bytes of what `ssh` says when it ends.
const WORDS_LEN_MAX: u64 = 2000;
const VERSION: u32 = 3;
const INIT: u8 = 1;
const GREETING: u8 = 2;
pub(super) const STOPPED: SftpError = SftpError::Line(io::ErrorKind::Interrupted);

/// Makes a value of an answer's kind and body.
pub(super) type AnswerParser<T> = fn(u8, Bytes) -> Result<T, SftpError>;

pub(super) struct SftpSession {
    shared: Arc<Shared>,
    outbox: Sender<Vec<u8>>,
    extensions: Vec<Vec<u8>>,
}

struct Shared {
    ssh: Mutex<ProcessGroup>,
    state: Mutex<SessionState>,
}

#[derive(Default)]
struct SessionState {
    next: u32,
    open: HashMap<u32, Request>,
    /// Bytes that the open requests move.
    load: u64,
    /// Bytes of all requests so far.
    total: u64,
    last_answer: Option<Instant>,
    /// The last answer to a request that moved content.
    last_progress: Option<Instant>,
    /// The longest chain of requests of which each was sent after the answer to the one before.
    round_trips: u64,
    broken: Option<SftpError>,
}

struct Request {
    answer: SyncSender<(u8, Bytes)>,
    answer_max: usize,
    bytes: u64,
}

/// A request that was sent. Dropping it ignores the answer.
#[must_use]
pub(super) struct SftpAnswer<T> {
    shared: Arc<Shared>,
    answer: Receiver<(u8, Bytes)>,
    parse: AnswerParser<T>,
    sent: Instant,
    silence: Duration,
    flow: Flow,
    round_trip: u64,
}

impl<T> SftpAnswer<T> {
    fn receive(&self) -> Result<(u8, Bytes), SftpError> {
        // Only the end of the session takes back what `ssh` has buffered.
        while !self.flow.must_stop() {
            match self.answer.recv_timeout(POLL) {
                Ok(answer) => return Ok(answer),
                Err(RecvTimeoutError::Timeout) if !self.is_overdue() => {}
                Err(_) => return Err(SftpError::Line(io::ErrorKind::TimedOut)),
            }
        }
        Err(STOPPED)
    }

    fn is_overdue(&self) -> bool {
        let progress = self.shared.state.lock().last_progress.unwrap_or(self.sent);
        progress.max(self.sent).elapsed() >= self.silence
    }

    pub fn wait(self) -> Result<T, SftpError> {
        let (kind, body) = self.receive().map_err(|e| self.shared.end(e))?;
        let mut state = self.shared.state.lock();
        state.round_trips = state.round_trips.max(self.round_trip);
        drop(state);
        (self.parse)(kind, body)
    }
}

fn broke(e: io::Error) -> SftpError {
    SftpError::Line(e.kind())
}

impl Shared {
    /// Ends `ssh` and fails all open requests. Returns the first reason that was given.
    fn end(&self, why: SftpError) -> SftpError {
        let why = self.state.lock().broken.get_or_insert(why).clone();
        let mut ssh = self.ssh.lock();
        // It may have ended by itself.
        let _ = ssh.kill();
        self.state.lock().open.clear();
        why
    }

    /// Hands the next answer to its request.
    fn receive(&self, output: &mut BufReader<ChildStdout>) -> Result<(), SftpError> {
        const ABSURD: SftpError = SftpError::Nonsense("a packet with an invalid length");
        let mut len = [0; 4];
        output.read_exact(&mut len).map_err(broke)?;
        let len = u32::from_be_bytes(len) as usize;
        if len == 0 || len > PACKET_LEN_MAX {
            return Err(ABSURD);
        }
        let mut packet = vec![0; len];
        output.read_exact(&mut packet).map_err(broke)?;
        let mut head = PacketReader(&packet);
        let id = match (head.u8()?, head.u32()?) {
            (GREETING, VERSION..) => VERSION,
            (GREETING, _) => return Err(OTHER_VERSION),
            (_, id) => id,
        };
        let mut state = self.state.lock();
        if len > state.open.get(&id).ok_or(SftpError::Nonsense("a response to a different request"))?.answer_max {
            return Err(ABSURD);
        }
        state.last_answer = Some(Instant::now());
        if let Some(request) = state.open.remove(&id) {
            state.load -= request.bytes;
            if request.bytes > 0 {
                state.last_progress = state.last_answer;
            }
            // Nobody may be waiting for it.
            let _ = request.answer.send((packet[0], Bytes::from(packet).slice(5..)));
        }
        Ok(())
    }

    /// The last output of `ssh`, without control characters.
    fn last_words(&self) -> Text {
        let mut words = Vec::new();
        if let Some(said) = self.ssh.lock().program.stderr.take() {
            // It has ended, so this does not wait.
            let _ = said.take(WORDS_LEN_MAX).read_to_end(&mut words);
        }
        let text = String::from_utf8_lossy(&words).replace(['\r', '\n'], " ");
        let text: String = text.chars().filter(|c| !c.is_control()).collect();
        match (text.trim(), &self.state.lock().broken) {
            ("", Some(SftpError::Line(io::ErrorKind::TimedOut))) => {
                t!("it took longer than {} seconds", OPEN_TIME.as_secs())
            }
            ("", _) => t!("the connection was lost"),
            (text, _) => Text::plain(text.to_owned()),
        }
    }
}

const OTHER_VERSION: SftpError = SftpError::Nonsense("it does not support SFTP version 3");

fn extensions(kind: u8, body: Bytes) -> Result<Vec<Vec<u8>>, SftpError> {
    if kind != GREETING {
        return Err(OTHER_VERSION);
    }
    let mut p = PacketReader(&body);
    let mut all = Vec::new();
    while !p.0.is_empty() {
        all.push(p.string()?.to_vec());
        p.string()?;
    }
    Ok(all)
}

impl SftpSession {
    /// Does the handshake over a started `ssh`. A failure includes `ssh` output.
    pub fn greet(ssh: ProcessGroup) -> Result<Self, (SftpError, Text)> {
        // The greeting has the version where other packets have their id.
        let state = Mutex::new(SessionState { next: VERSION, ..SessionState::default() });
        let shared = Arc::new(Shared { ssh: Mutex::new(ssh), state });
        let (outbox, packets) = channel();
        let mut session = Self { shared, outbox, extensions: Vec::new() };
        let greeting = session.send(PacketWriter::new(INIT), 0, PACKET_LEN_MAX, extensions);
        let greeted = session.start_threads(packets).map_err(broke).and_then(|()| greeting.wait());
        session.extensions = greeted.map_err(|e| (session.end(e), session.shared.last_words()))?;
        Ok(session)
    }

    /// One thread sends and one receives. Both end with the session.
    fn start_threads(&self, packets: Receiver<Vec<u8>>) -> io::Result<()> {
        let mut ssh = self.shared.ssh.lock();
        let (mut input, output) =
            ssh.program.stdin.take().zip(ssh.program.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
        let thread = |name: &str| std::thread::Builder::new().name(name.to_owned());
        // A write fails only when `ssh` ends, and the other thread sees that.
        thread("sftp-send").spawn(move || packets.iter().try_for_each(|packet| input.write_all(&packet)))?;
        let shared = self.shared.clone();
        let mut output = BufReader::new(output);
        thread("sftp-receive").spawn(move || {
            loop {
                if let Err(e) = shared.receive(&mut output) {
                    return shared.end(e);
                }
            }
        })?;
        Ok(())
    }

    /// Sends a request that transfers `bytes`. Its timeout allows for the requests before it.
    pub fn send<T>(
        &self,
        packet: PacketWriter,
        bytes: u64,
        answer_max: usize,
        parse: AnswerParser<T>,
    ) -> SftpAnswer<T> {
        let (tell, answer) = sync_channel(1);
        let mut state = self.shared.state.lock();
        if state.broken.is_none() {
            let id = state.next;
            state.next = id.wrapping_add(1);
            state.load += bytes;
            state.total += bytes;
            state.open.insert(id, Request { answer: tell, answer_max, bytes });
            // If the sending thread is gone, the session is about to end.
            let _ = self.outbox.send(packet.finish(id));
        }
        // The handshake, and the first file lookup.
        let is_opening = state.round_trips <= 1 && state.load == 0;
        let silence = if is_opening { OPEN_TIME } else { request_ms(state.load) };
        SftpAnswer {
            shared: self.shared.clone(),
            answer,
            parse,
            sent: Instant::now(),
            silence,
            flow: Flow::current(),
            round_trip: state.round_trips + 1,
        }
    }

    /// Ends the session. Returns the first reason that was given.
    pub fn end(&self, why: SftpError) -> SftpError {
        self.shared.end(why)
    }

    pub fn is_broken(&self) -> bool {
        self.shared.state.lock().broken.is_some()
    }

    pub fn knows(&self, extension: &[u8]) -> bool {
        self.extensions.iter().any(|e| e == extension)
    }

    /// Bytes in flight.
    pub fn load(&self) -> u64 {
        self.shared.state.lock().load
    }

    /// Bytes of all requests so far.
    pub fn total(&self) -> u64 {
        self.shared.state.lock().total
    }

    pub fn is_idle_for(&self, time: Duration) -> bool {
        let state = self.shared.state.lock();
        state.open.is_empty() && state.last_answer.is_some_and(|at| at.elapsed() >= time)
    }

    pub fn round_trips(&self) -> u64 {
        self.shared.state.lock().round_trips
    }
}

impl Drop for SftpSession {
    fn drop(&mut self) {
        tracing::debug!(round_trips = self.round_trips(), "an SFTP session ends");
        self.end(SftpError::Line(io::ErrorKind::NotConnected));
    }
}
