//! Calls. Each uses one stream in both directions, with a header and a body each way.
//!
//! [`RpcHandler`] serves a kind of call, and [`RpcCaller`] makes calls. Real links and the in-memory network implement
//! both. Dropping the future of a call cancels the call, and the peer drops the handler's future.

use std::collections::HashMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use quinn::{RecvStream, SendStream, VarInt};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{error, trace};
use zoneward_base::ids::NodeId;
use zoneward_base::message::Text;

use crate::bulk::BulkHandler;
use crate::error::{CallError, CallRefusal, LinkFailure};
use crate::limits::{
    BULK_PER_PEER_MAX, DEADLINE_MS_MAX, HEADER_MS_MAX, RAFT_BYTES_PER_PEER_MAX, RAFT_PER_PEER_MAX, RPC_BODY_MAX,
    RPC_BYTES_PER_PEER_MAX, RPC_PER_PEER_MAX,
};
use crate::wire::{
    CallRetry, CallStatus, LinkFrameError, MAGIC_LEN, REQUEST_LEN, RESPONSE_LEN, RequestHeader, ResponseHeader,
};

/// The numbers of all kinds of calls. A number is never used again for another kind.
pub mod kind {
    /// Messages of the consensus.
    pub const RAFT: u16 = 1;
    /// A command for the leader.
    pub const PROPOSE: u16 = 2;
    /// A node tells the leader where it can be reached.
    pub const ANNOUNCE: u16 = 3;
    /// A node's condition and current work.
    pub const REPORT: u16 = 4;
    /// A change of members, for the leader.
    pub const MEMBERS: u16 = 5;
    /// A range of a copy's stored bytes.
    pub const READ: u16 = 6;
    /// A zone secret, for a node that keeps data.
    pub const SECRET: u16 = 7;
    /// The owner's sealed keys, for a node that keeps data.
    pub const OWNER_KEY: u16 = 8;
    /// A signature of the zone's newest head.
    pub const HEAD: u16 = 9;
    /// The use of a target available on the called node.
    pub const TARGET: u16 = 10;
    /// The notification channels and what was sent to them; for a node that keeps data.
    pub const NOTICES: u16 = 11;
    /// The asked node is to propose its mandate for some voters.
    pub const MANDATE: u16 = 12;
    /// The asked node is to make durable what its part of the zone's store has taken so far.
    pub const STORE_SYNC: u16 = 13;
    /// The called node is to restore files in place, or to report its progress.
    pub const PUT_BACK: u16 = 14;
    /// The node records, both ways; for a node that keeps data.
    pub const DEVICE_RECORDS: u16 = 15;
    /// The locations of chunks in the called node's index; for a node that keeps data.
    pub const CHUNKS: u16 = 16;
}

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Serves one kind of call.
pub trait RpcHandler: Send + Sync + 'static {
    /// Answers `body`, which the member `from` sent. The future is dropped when the deadline passes, when the caller
    /// leaves, and when the member is removed.
    fn handle(&self, from: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>>;
}

pub trait RpcCaller: Send + Sync + 'static {
    /// Sends `body` to the service `kind` of the member `to`. Waits for the answer until `deadline` has passed.
    fn send(
        &self,
        to: NodeId,
        kind: u16,
        body: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>>;
}

/// The services of this node. Clones share them. More can be added while the node serves.
#[derive(Clone, Default)]
pub struct RpcServices(Arc<RwLock<Table>>);

#[derive(Default)]
struct Table {
    calls: HashMap<u16, Arc<dyn RpcHandler>>,
    bulk: HashMap<u16, Arc<dyn BulkHandler>>,
}

impl RpcServices {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn serve(&self, kind: u16, handler: Arc<dyn RpcHandler>) {
        self.0.write().calls.insert(kind, handler);
    }

    pub fn receive(&self, purpose: u16, handler: Arc<dyn BulkHandler>) {
        self.0.write().bulk.insert(purpose, handler);
    }

    pub(crate) fn handler(&self, kind: u16) -> Result<Arc<dyn RpcHandler>, CallRefusal> {
        let found = self.0.read().calls.get(&kind).cloned();
        found.ok_or_else(|| unknown("calls of type", kind))
    }

    pub(crate) fn bulk_handler(&self, purpose: u16) -> Result<Arc<dyn BulkHandler>, CallRefusal> {
        let found = self.0.read().bulk.get(&purpose).cloned();
        found.ok_or_else(|| unknown("bulk streams of type", purpose))
    }
}

fn unknown(what: &'static str, number: u16) -> CallRefusal {
    let text = t!("this node does not handle {what:t} {number}: it may run an older release, or still be starting");
    CallRefusal::with(CallStatus::UnknownKind, CallRetry::Later, text)
}

/// Slots for some kinds of calls.
pub(crate) struct CallLane {
    pub calls: Arc<Semaphore>,
    body_bytes: Arc<Semaphore>,
}

impl CallLane {
    fn new(calls: usize, bytes: usize) -> Self {
        Self { calls: Arc::new(Semaphore::new(calls)), body_bytes: Arc::new(Semaphore::new(bytes)) }
    }
}

/// The work that one peer may have under way, in either direction. More has to wait. The number of streams limits how
/// much can wait.
pub(crate) struct PeerLimits {
    raft: CallLane,
    other: CallLane,
    pub bulk: Arc<Semaphore>,
}

impl PeerLimits {
    pub fn new() -> Self {
        Self {
            raft: CallLane::new(RAFT_PER_PEER_MAX, RAFT_BYTES_PER_PEER_MAX),
            other: CallLane::new(RPC_PER_PEER_MAX, RPC_BYTES_PER_PEER_MAX),
            bulk: Arc::new(Semaphore::new(BULK_PER_PEER_MAX)),
        }
    }

    pub fn lane(&self, kind: u16) -> &CallLane {
        if kind == kind::RAFT { &self.raft } else { &self.other }
    }
}

/// A stream that is reset unless it ends well. quinn itself would finish it, as if everything had been sent.
pub(crate) struct ResettingStream(Option<SendStream>);

impl ResettingStream {
    pub fn new(stream: SendStream) -> Self {
        Self(Some(stream))
    }

    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), quinn::WriteError> {
        match &mut self.0 {
            Some(s) => s.write_all(bytes).await,
            None => Err(quinn::WriteError::ClosedStream),
        }
    }

    /// Like [`Self::write`], without a copy.
    async fn hand_over(&mut self, bytes: Bytes) -> Result<(), quinn::WriteError> {
        self.0.as_mut().ok_or(quinn::WriteError::ClosedStream)?.write_chunk(bytes).await
    }

    /// Marks the end. Returns the stream, for callers that wait until everything has arrived.
    pub fn finish(mut self) -> Option<SendStream> {
        let mut stream = self.0.take()?;
        stream.finish().ok()?; // Fails only if the peer wants no more of it.
        Some(stream)
    }

    /// Resolves when the peer wants no more bytes, or is gone.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + 'static {
        let stopped = self.0.as_ref().map(SendStream::stopped);
        async move {
            if let Some(stopped) = stopped {
                let _ = stopped.await; // Either way nobody waits any more.
            }
        }
    }
}

impl Drop for ResettingStream {
    fn drop(&mut self) {
        if let Some(stream) = &mut self.0 {
            let _ = stream.reset(VarInt::from_u32(1)); // Fails only if it is closed already.
        }
    }
}

pub(crate) fn broken(node: NodeId, e: quinn::ConnectionError) -> CallError {
    CallError::Broken { node, source: LinkFailure::from(e) }
}

pub(crate) async fn read_array<const N: usize>(recv: &mut RecvStream) -> Result<[u8; N], FrameReadError> {
    let mut b = [0u8; N];
    recv.read_exact(&mut b).await?;
    Ok(b)
}

#[derive(Debug)]
pub(crate) enum FrameReadError {
    Frame(LinkFrameError),
    Lost(quinn::ConnectionError),
}

impl From<LinkFrameError> for FrameReadError {
    fn from(e: LinkFrameError) -> Self {
        Self::Frame(e)
    }
}

impl From<quinn::ReadExactError> for FrameReadError {
    fn from(e: quinn::ReadExactError) -> Self {
        match e {
            quinn::ReadExactError::ReadError(quinn::ReadError::ConnectionLost(e)) => Self::Lost(e),
            _ => Self::Frame(LinkFrameError::Cut),
        }
    }
}

/// Reads a body of the announced length, which was checked before, and the end of the stream. Pages are touched only
/// as bytes arrive, whatever length was announced.
pub(crate) async fn read_body(recv: &mut RecvStream, len: u32) -> Result<Vec<u8>, FrameReadError> {
    let len = len as usize;
    let mut body = Vec::with_capacity(len);
    loop {
        match recv.read_chunk(len + 1 - body.len(), true).await {
            Ok(Some(chunk)) => body.extend_from_slice(&chunk.bytes),
            Ok(None) if body.len() == len => return Ok(body),
            Ok(None) => return Err(LinkFrameError::Cut.into()),
            Err(quinn::ReadError::ConnectionLost(e)) => return Err(FrameReadError::Lost(e)),
            Err(_) => return Err(LinkFrameError::Cut.into()),
        }
        if body.len() > len {
            return Err(LinkFrameError::Damaged("unexpected data after the body").into());
        }
    }
}

/// Reads an answer: the body, or the peer's refusal.
pub(crate) async fn read_response(
    recv: &mut RecvStream,
    max: usize,
) -> Result<Result<Vec<u8>, CallRefusal>, FrameReadError> {
    let header = ResponseHeader::parse(&read_array::<RESPONSE_LEN>(recv).await?, max)?;
    let body = read_body(recv, header.body_len).await?;
    if header.status == CallStatus::Ok {
        return Ok(Ok(body));
    }
    // People will see the text, so it must not contain anything that controls a terminal.
    let text = String::from_utf8_lossy(&body).chars().map(|c| if c.is_control() { ' ' } else { c }).collect::<String>();
    // It can be translated if it is a fixed sentence, which facts in parentheses may follow.
    let parts = text.strip_suffix(')').and_then(|text| text.rsplit_once(" ("));
    let text = parts.map_or_else(|| Text::words(&text), |(words, facts)| t!("{} ({facts})", Text::words(words)));
    Ok(Err(CallRefusal::with(header.status, header.retry, text)))
}

/// The header of an answer, and its body.
fn response(answer: Result<Vec<u8>, CallRefusal>) -> ([u8; RESPONSE_LEN], Vec<u8>) {
    let (status, retry, body) = match answer {
        Ok(body) => (CallStatus::Ok, CallRetry::Never, body),
        Err(r) => (r.status, r.retry, r.text.english().into()),
    };
    // Callers keep bodies below RPC_BODY_MAX, which fits.
    let body_len = u32::try_from(body.len()).unwrap_or(u32::MAX);
    (ResponseHeader { status, retry, body_len }.to_bytes(), body)
}

pub(crate) fn response_bytes(answer: &Result<Vec<u8>, CallRefusal>) -> Vec<u8> {
    let (header, body) = response(answer.clone());
    [&header[..], &body].concat()
}

pub(crate) fn len_of(body: &[Bytes]) -> usize {
    body.iter().map(Bytes::len).sum()
}

/// Makes one call on a connection.
pub(crate) async fn call(
    connection: &quinn::Connection,
    node: NodeId,
    kind: u16,
    body: &[Bytes],
    until: Instant,
    after: Duration,
) -> Result<Vec<u8>, CallError> {
    let work = async {
        let (send, mut recv) = connection.open_bi().await.map_err(|e| broken(node, e))?;
        // Heartbeats come before other calls, and calls before bulk streams. This fails only on a closed stream, which
        // the code below notices.
        let _ = send.set_priority(if kind == kind::RAFT { 2 } else { 1 });
        let mut send = ResettingStream::new(send);
        let left = until.saturating_duration_since(Instant::now()).as_millis();
        let deadline_ms = u32::try_from(left).unwrap_or(DEADLINE_MS_MAX).clamp(1, DEADLINE_MS_MAX);
        let body_len = u32::try_from(len_of(body)).unwrap_or(u32::MAX); // The caller checked the limit.
        trace!(%node, kind, bytes = body_len, "calls");
        let header = RequestHeader { kind, deadline_ms, body_len }.to_bytes();
        let sent = async {
            send.write(&header).await?;
            for part in body {
                send.hand_over(part.clone()).await?;
            }
            Ok(())
        };
        match sent.await {
            // A peer that wants no more bytes has said why.
            Ok(()) | Err(quinn::WriteError::Stopped(_)) => {}
            Err(quinn::WriteError::ConnectionLost(e)) => return Err(broken(node, e)),
            Err(e) => return Err(CallError::Broken { node, source: LinkFailure::Other(Text::of(&e)) }),
        }
        let _ = send.finish();
        match read_response(&mut recv, RPC_BODY_MAX).await {
            Ok(answer) => answer.map_err(|source| CallError::Refused { node, source }),
            Err(FrameReadError::Frame(source)) => Err(CallError::Frame { node, source }),
            Err(FrameReadError::Lost(e)) => Err(broken(node, e)),
        }
    };
    timeout_at(until, work).await.unwrap_or(Err(CallError::Deadline { node, after }))
}

/// Serves one call whose first four bytes were read already.
pub(crate) async fn serve(
    magic: [u8; MAGIC_LEN],
    send: SendStream,
    mut recv: RecvStream,
    from: NodeId,
    services: &RpcServices,
    limits: &PeerLimits,
) {
    let mut send = ResettingStream::new(send);
    let Some(answer) = answer(magic, &mut recv, &send, from, services, limits).await else {
        return; // The caller is gone.
    };
    let (header, body) = response(answer);
    let writing = async {
        send.write(&header).await?;
        send.hand_over(body.into()).await
    };
    let written = timeout(Duration::from_millis(u64::from(DEADLINE_MS_MAX)), writing).await;
    if matches!(written, Ok(Ok(()))) {
        let _ = send.finish(); // A caller that left meanwhile misses nothing.
    }
}

/// The answer, or `None` if the caller has left.
async fn answer(
    magic: [u8; MAGIC_LEN],
    recv: &mut RecvStream,
    send: &ResettingStream,
    from: NodeId,
    services: &RpcServices,
    limits: &PeerLimits,
) -> Option<Result<Vec<u8>, CallRefusal>> {
    let header = async {
        let mut b = [0u8; REQUEST_LEN];
        b[..MAGIC_LEN].copy_from_slice(&magic);
        recv.read_exact(&mut b[MAGIC_LEN..]).await?;
        Ok::<_, FrameReadError>(RequestHeader::parse(&b)?)
    };
    let header = match timeout(Duration::from_millis(HEADER_MS_MAX), header).await {
        Err(_) => return Some(Err(LinkFrameError::Cut.into())),
        Ok(Err(FrameReadError::Lost(_))) => return None,
        Ok(Err(FrameReadError::Frame(e))) => return Some(Err(e.into())),
        Ok(Ok(header)) => header,
    };
    trace!(node = %from, kind = header.kind, bytes = header.body_len, "is called");
    let handler = match services.handler(header.kind) {
        Ok(handler) => handler,
        Err(refusal) => return Some(Err(refusal)),
    };
    let work = async {
        let lane = limits.lane(header.kind);
        let _slot = lane.calls.clone().acquire_owned().await;
        let _space = lane.body_bytes.clone().acquire_many_owned(header.body_len).await;
        let body = match read_body(recv, header.body_len).await {
            Err(FrameReadError::Lost(_)) => return None,
            Err(FrameReadError::Frame(e)) => return Some(Err(e.into())),
            Ok(body) => body,
        };
        tokio::select! {
            answer = run_handler(handler, from, body) => Some(answer),
            () = send.stopped() => None,
        }
    };
    let deadline = Duration::from_millis(u64::from(header.deadline_ms));
    timeout(deadline, work).await.unwrap_or_else(|_| {
        let text = t!("not finished within {deadline:?}; it may still take effect");
        Some(Err(CallRefusal::with(CallStatus::Deadline, CallRetry::Later, text)))
    })
}

/// Runs a handler in a task, so that a panic fails only this call.
pub(crate) async fn run_handler(
    handler: Arc<dyn RpcHandler>,
    from: NodeId,
    body: Vec<u8>,
) -> Result<Vec<u8>, CallRefusal> {
    let mut task = OwnedTask(tokio::spawn(async move { handler.handle(from, body).await }));
    let answer = (&mut task.0).await.unwrap_or_else(|e| {
        if e.is_panic() {
            error!(node = %from, "a service panicked on a call: report this");
        }
        Err(failed())
    })?;
    if answer.len() > RPC_BODY_MAX {
        let text = t!("the response has {} bytes, over the limit of {RPC_BODY_MAX}: request less", answer.len());
        return Err(CallRefusal::with(CallStatus::TooLarge, CallRetry::Never, text));
    }
    Ok(answer)
}

pub(crate) fn failed() -> CallRefusal {
    CallRefusal::with(
        CallStatus::Failed,
        CallRetry::Operator,
        "the service failed to handle the request: see that node's log",
    )
}

/// A task that ends when its handle is dropped.
pub(crate) struct OwnedTask<T>(pub tokio::task::JoinHandle<T>);

impl<T> Drop for OwnedTask<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(crate) fn check_call(node: NodeId, len: usize, deadline: Duration) -> Result<(), CallError> {
    if deadline.is_zero() || deadline.as_millis() > u128::from(DEADLINE_MS_MAX) {
        return Err(CallError::BadDeadline(deadline));
    }
    if len > RPC_BODY_MAX {
        let got = len as u64;
        let max = RPC_BODY_MAX as u64;
        return Err(CallError::TooLarge { node, what: "call", got, max });
    }
    Ok(())
}
