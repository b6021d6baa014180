//! The command line's side of the socket in the state directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Bytes, Incoming};
use hyper::header::HeaderValue;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};
use tracing::debug;
use zoneward_actors::node::running_steps::StepReport;
use zoneward_base::message::{Text, in_english, messages};
use zoneward_consensus::raft::UpgradeObstacle;
use zoneward_consensus::store::transfer::StateReceiver;
use zoneward_model::RefusalCode;
use zoneward_model::commands::idempotency::took_effect;
use zoneward_model::commands::{BASE_LEVEL, Command, LEVEL};
use zoneward_model::limits::EXPORT_LEN_MAX;
use zoneward_model::records::State;
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::process::request_id::{REQUEST_ID, request_id};
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Authority;
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::follow_status::FollowStatus;
use zoneward_zone::home::StateDir;
use zoneward_zone::storage::borrowed_targets::Lenders;
use zoneward_zone::util::log::chain;

use super::local::DaemonRefusal;
use super::presence::is_expected;
use super::restart_wait::{ClientTimeouts, LIMIT, UNNOTICED, blink};
use super::sent_states::{CHANGES, NO_TICKET, TICKET};

/// How long the daemon may take to respond: a command waits for a quorum.
pub(super) const WAIT: Duration = Duration::from_secs(60);
/// A command is sent at most this often: it may be what ends the daemon.
const SENDS_MAX: u64 = 5;
/// After so long without an answer, the client looks for the cause.
const SLOW: Duration = Duration::from_secs(1);
const MAJORITY: &str = "/local/majority";
/// The daemon answers this one at once, from its memory.
const STEPS: &str = "/local/steps";

/// Whether the answer to a request depends on the other voters.
fn needs_voters(path: &str) -> bool {
    ["/local/commands", "/local/members", "/local/mandates", "/local/invites", MAJORITY]
        .iter()
        .any(|route| path.starts_with(route))
        || path.ends_with("confirmed=true")
}

/// Whether a connection failed because the daemon's queue is full: it runs, but accepts none.
fn is_full(e: &std::io::Error) -> bool {
    e.kind() == std::io::ErrorKind::WouldBlock
}

fn block<T>(work: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(ClientError::Broken)?.block_on(work)
}

/// Each frame is dropped before the next is read, so that the connection can use its buffer again.
async fn whole(body: Incoming) -> Result<Bytes, ClientError> {
    let mut body = Limited::new(body, EXPORT_LEN_MAX as usize);
    let mut bytes = Vec::with_capacity(body.size_hint().lower() as usize);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|e| ClientError::Broken(std::io::Error::other(e)))?;
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    Ok(bytes.into())
}

/// Applies the rows in a body to a state while they arrive.
async fn receive(mut body: Incoming, known: State) -> Result<State, ClientError> {
    let mut receiver = StateReceiver::new(known);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|e| ClientError::Broken(std::io::Error::other(e)))?;
        receiver.feed(&frame.into_data().unwrap_or_default()).map_err(|_| ClientError::Answer)?;
    }
    receiver.finish().map_err(|_| ClientError::Answer)
}

/// A state from the daemon, and its [ticket](super::sent_states).
struct Received {
    ticket: HeaderValue,
    state: State,
}

impl std::fmt::Debug for Received {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.ticket.fmt(f)
    }
}

enum DaemonAnswer {
    Empty,
    Bytes(Bytes),
    State(Arc<Received>),
}

impl DaemonAnswer {
    fn into_state(self) -> Result<Option<State>, ClientError> {
        match self {
            Self::Empty => Ok(None),
            // From 0.5.0 on, every state comes with a ticket.
            Self::Bytes(_) => Err(ClientError::Outdated),
            // Only a daemon of an earlier release sends a state that is not migrated.
            Self::State(received) if received.state.feature_level() < BASE_LEVEL => Err(ClientError::Outdated),
            Self::State(received) => Ok(Some(received.state.clone())),
        }
    }
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("no daemon is running for {0}")]
    NoDaemon(PathBuf),
    #[error("the connection to the daemon was lost")]
    Broken(#[source] std::io::Error),
    #[error("the daemon did not respond within {} s", WAIT.as_secs())]
    Late,
    #[error("cannot parse the daemon's response: is it running a different release?")]
    Answer,
    #[error("the daemon is running an older release: restart it to run this one")]
    Outdated,
    #[error("{}", .0.text)]
    Refused(DaemonRefusal),
    #[error("the daemon does not support this request")]
    NotFound,
    #[error("the daemon stopped and did not restart within {} s", LIMIT.as_secs())]
    Gone,
    #[error("the wait for the daemon was interrupted")]
    Interrupted,
}

impl ClientError {
    fn is_restart(&self) -> bool {
        matches!(
            self,
            Self::NoDaemon(_) | Self::Broken(_) | Self::Refused(DaemonRefusal { code: RefusalCode::Stopping, .. })
        )
    }
}

impl From<ClientError> for ZoneError {
    fn from(e: ClientError) -> Self {
        match e {
            ClientError::Refused(r) if r.code == RefusalCode::Lease => ZoneError::LeaseEnded,
            ClientError::Refused(r) if r.code == RefusalCode::Forked => ZoneError::Forked,
            ClientError::Refused(r) if r.lacks_majority() => {
                CommandError::NoMajority { sent: r.code == RefusalCode::MajorityLost, text: r.text }.into()
            }
            // The daemon failed; the zone did not refuse.
            ClientError::Refused(r) if r.code == RefusalCode::Failed => CommandError::Stopped(r.text).into(),
            ClientError::Refused(r) => {
                // A daemon of 0.5.0 sends only the finished sentence.
                let of_old = || Text::words(r.text.english().trim_start_matches("the zone refuses: "));
                let text = r.text.argument("text").map_or_else(of_old, Text::clone);
                CommandError::Refused { code: r.code, text }.into()
            }
            ClientError::Interrupted => ZoneError::Interrupted,
            ClientError::Late => CommandError::Unknown.into(),
            e => CommandError::Stopped(chain(&e)).into(),
        }
    }
}

#[derive(Clone, Debug)]
pub struct DaemonClient {
    dir: PathBuf,
    /// Without it, a request fails as soon as the daemon is down.
    timeouts: Option<Arc<ClientTimeouts>>,
    last_state: Arc<Mutex<Option<Arc<Received>>>>,
}

impl DaemonClient {
    pub fn connect(dir: &Path) -> Result<Self, ClientError> {
        let client = Self { dir: dir.to_owned(), timeouts: None, last_state: Arc::default() };
        let folder = std::fs::File::open(dir).map_err(|_| ClientError::NoDaemon(dir.to_owned()))?;
        let bootstrap_request = || {
            let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
            socket.connect(&SockAddr::unix(super::socket::short(&folder))?)
        };
        match bootstrap_request() {
            Err(e) if !is_full(&e) => Err(ClientError::NoDaemon(dir.to_owned())),
            _ => Ok(client),
        }
    }

    /// Like [`connect`](Self::connect), for a user's command. It waits for a starting daemon, and the client waits
    /// through restarts.
    pub fn find(dir: &Path, quiet: bool) -> Result<Self, ClientError> {
        let timeouts = Arc::new(ClientTimeouts::new(quiet));
        loop {
            match Self::connect(dir) {
                Err(_) if is_expected(dir) => timeouts.pause()?,
                found => return found.map(|client| Self { timeouts: Some(timeouts), ..client }),
            }
        }
    }

    /// Sends a request that may arrive twice. 204 is `None`.
    pub(super) fn ask(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Option<Bytes>, ClientError> {
        match self.ask_while(method, path, body.into(), ClientError::is_restart)? {
            DaemonAnswer::Bytes(bytes) => Ok(Some(bytes)),
            DaemonAnswer::Empty | DaemonAnswer::State(_) => Ok(None),
        }
    }

    fn ask_for_state(&self, path: &str) -> Result<Option<State>, ClientError> {
        self.ask_while(Method::GET, path, Bytes::new(), ClientError::is_restart)?.into_state()
    }

    /// Repeats a request after the errors that `again` accepts, and while the voter that it needs may be restarting.
    fn ask_while(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        again: fn(&ClientError) -> bool,
    ) -> Result<DaemonAnswer, ClientError> {
        let Some(timeouts) = &self.timeouts else { return self.ask_once(method, path, body) };
        loop {
            match self.ask_once(method.clone(), path, body.clone()) {
                Err(e) if again(&e) => timeouts.pause()?,
                // With this code, nothing was sent to the zone.
                Err(ClientError::Refused(DaemonRefusal { code: RefusalCode::NoLeader, text }))
                    if timeouts.needs_majority.load(Ordering::Relaxed)
                        && self.has_one_other_voter()
                        && timeouts.waits_for_voter(&text, Instant::now()) =>
                {
                    blink()?;
                }
                answer => {
                    timeouts.renew();
                    if answer.is_ok() && needs_voters(path) {
                        timeouts.renew_for_voter();
                    }
                    return answer;
                }
            }
        }
    }

    fn has_one_other_voter(&self) -> bool {
        self.status().is_ok_and(|s| s.voters.iter().filter(|id| **id != s.node).count() == 1)
    }

    /// Commits a command. If the response is lost, the state shows whether it has to be sent again.
    fn propose(&self, command: &Command) -> Result<State, ZoneError> {
        let json = || serde_json::to_vec(command);
        let last = self.last_state.lock().clone();
        let body = last.map_or_else(|| in_english(json), |last| last.state.for_all_nodes(json));
        let body = Bytes::from(body.map_err(|_| ClientError::Answer)?);
        let unsent = |e: &ClientError| matches!(e, ClientError::NoDaemon(_));
        for earlier in 0..SENDS_MAX {
            let failed = match self.ask_while(Method::POST, "/local/commands", body.clone(), unsent) {
                Ok(answer) => return Ok(answer.into_state()?.ok_or(ClientError::Answer)?),
                Err(e) if earlier == 0 && !e.is_restart() => return Err(e.into()),
                Err(e) => e,
            };
            // This follows a refusal too, because an earlier try may have committed just before this one.
            match self.state_with(command) {
                Ok(Some(state)) => return Ok(state),
                Ok(None) if failed.is_restart() => {}
                Ok(None) => return Err(failed.into()),
                Err(ClientError::Interrupted) => return Err(ZoneError::Interrupted),
                Err(e) => return Err(unknown(&chain(&e))),
            }
        }
        Err(unknown(&t!("the connection to the daemon was lost {SENDS_MAX} times")))
    }

    /// The state, if a command has taken effect in it.
    fn state_with(&self, command: &Command) -> Result<Option<State>, ClientError> {
        let state = self.confirmed_state()?;
        Ok(took_effect(&state, self.status()?.node, command).then_some(state))
    }

    /// The state with every command that is committed so far.
    pub fn confirmed_state(&self) -> Result<State, ClientError> {
        self.ask_for_state(&format!("/local/state?level={LEVEL}&confirmed=true"))?.ok_or(ClientError::Answer)
    }

    fn ask_once(&self, method: Method, path: &str, body: Bytes) -> Result<DaemonAnswer, ClientError> {
        block(async {
            tokio::select! {
                biased;
                answer = timeout(WAIT, self.exchange(method, path, body)) => answer.unwrap_or(Err(ClientError::Late)),
                never = self.explain(path) => never,
            }
        })
    }

    /// Reports what a slow request waits for: a daemon that hangs, or a voter.
    async fn explain(&self, path: &str) -> ! {
        let Some(timeouts) = &self.timeouts else { std::future::pending::<!>().await };
        loop {
            sleep(SLOW).await;
            if self.is_silent().await {
                timeouts.report_silence();
                // Each further request would only fill its queue.
                std::future::pending::<!>().await;
            } else if needs_voters(path)
                && path != MAJORITY
                && let Err(ClientError::Refused(r)) = self.exchange(Method::GET, MAJORITY, Bytes::new()).await
                && r.lacks_majority()
            {
                // The daemon enforces the timeout of a change in flight.
                timeouts.waits_for_voter(&r.text, Instant::now());
            }
        }
    }

    async fn is_silent(&self) -> bool {
        timeout(UNNOTICED, self.exchange(Method::GET, STEPS, Bytes::new())).await.is_err()
    }

    /// Whether the daemon takes connections and answers nothing.
    pub fn hangs(&self) -> bool {
        block(async { Ok(self.is_silent().await) }).unwrap_or(false)
    }

    /// The daemon's PID, if this process can see it.
    pub fn pid(&self) -> Option<u64> {
        let peer = block(async {
            let stream = timeout(SLOW, self.stream()).await.map_err(|_| ClientError::Late)??;
            stream.peer_cred().map_err(ClientError::Broken)
        });
        let peer = peer.ok()?;
        u64::try_from(peer.pid()?).ok().filter(|pid| *pid > 0)
    }

    /// Waits while the daemon's queue is full. Callers set the timeout.
    async fn stream(&self) -> Result<UnixStream, ClientError> {
        let no_daemon = |_| ClientError::NoDaemon(self.dir.clone());
        let folder = std::fs::File::open(&self.dir).map_err(no_daemon)?;
        loop {
            match UnixStream::connect(super::socket::short(&folder)).await {
                Err(e) if is_full(&e) => sleep(SLOW / 10).await,
                stream => return stream.map_err(no_daemon),
            }
        }
    }

    /// One id for all requests of this command.
    fn id() -> &'static str {
        static ID: OnceLock<String> = OnceLock::new();
        ID.get_or_init(request_id)
    }

    async fn exchange(&self, method: Method, path: &str, body: Bytes) -> Result<DaemonAnswer, ClientError> {
        let broken = |e: hyper::Error| ClientError::Broken(std::io::Error::other(e));
        let stream = self.stream().await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(broken)?;
        // The rest of the path may be an invite's token.
        let route = path.split(['/', '?']).nth(2).unwrap_or_default();
        debug!(request = Self::id(), method = method.as_str(), route, "asks the daemon");
        let exchange = async move {
            let last_state = self.last_state.lock().clone();
            let ticket = last_state.as_ref().map_or(HeaderValue::from_static(NO_TICKET), |last| last.ticket.clone());
            let request = Request::builder()
                .method(method)
                .uri(path)
                .header("host", "localhost")
                .header("content-type", "application/json")
                .header(REQUEST_ID, Self::id())
                .header(TICKET, ticket)
                .body(Full::new(body))
                .map_err(|_| ClientError::Answer)?;
            let answer = sender.send_request(request).await.map_err(broken)?;
            if let Some(ticket) = answer.headers().get(TICKET).cloned() {
                let known = match last_state {
                    Some(last) if answer.headers().contains_key(CHANGES) => last.state.clone(),
                    _ => State::default(),
                };
                let received = Arc::new(Received { ticket, state: receive(answer.into_body(), known).await? });
                *self.last_state.lock() = Some(received.clone());
                return Ok(DaemonAnswer::State(received));
            }
            let status = answer.status();
            let bytes = whole(answer.into_body()).await?;
            match status {
                StatusCode::OK | StatusCode::CREATED => Ok(DaemonAnswer::Bytes(bytes)),
                StatusCode::NO_CONTENT => Ok(DaemonAnswer::Empty),
                StatusCode::NOT_FOUND => Err(ClientError::NotFound),
                _ => Err(serde_json::from_slice(&bytes).map_or(ClientError::Answer, ClientError::Refused)),
            }
        };
        tokio::pin!(exchange);
        tokio::pin!(connection);
        tokio::select! {
            answer = &mut exchange => answer,
            // The connection may end just before its last answer is read.
            _ = &mut connection => exchange.await,
        }
    }

    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, ClientError> {
        let bytes = self.ask(Method::GET, path, Vec::new())?;
        bytes.map(|b| serde_json::from_slice(&b).map_err(|_| ClientError::Answer)).transpose()
    }

    /// Sends JSON; the answer, if there is one, is dropped.
    pub fn send(&self, method: Method, path: &str, body: &impl Serialize) -> Result<Option<Bytes>, ClientError> {
        let body = serde_json::to_vec(body).map_err(|_| ClientError::Answer)?;
        self.ask(method, path, body)
    }

    pub fn delete(&self, path: &str) -> Result<(), ClientError> {
        self.ask(Method::DELETE, path, Vec::new()).map(|_| ())
    }

    /// The state, if it is newer than revision `after`.
    pub fn state(&self, after: Option<u64>) -> Result<Option<State>, ClientError> {
        self.ask_for_state(&state_path(after))
    }

    /// Fails unless a quorum responds. From now on, each request of a user's command waits a while if the restart of
    /// one other daemon would explain the silence.
    pub fn need_majority(&self) -> Result<(), ClientError> {
        if let Some(timeouts) = &self.timeouts {
            timeouts.needs_majority.store(true, Ordering::Relaxed);
        }
        self.ask(Method::GET, MAJORITY, Vec::new()).map(drop)
    }

    /// Has the daemon search its targets for offline backups of silent nodes. Returns the unreachable targets.
    pub fn adopt_now(&self) -> Result<Vec<String>, ClientError> {
        let answer = self.ask(Method::POST, "/local/adoptions", Vec::new())?;
        serde_json::from_slice(&answer.unwrap_or_default()).map_err(|_| ClientError::Answer)
    }

    /// Has the daemons convert the state of an earlier release.
    pub fn upgrade(&self, without_absent: bool) -> Result<Result<(), UpgradeObstacle>, ClientError> {
        let answer = self.send(Method::POST, "/local/upgrade", &without_absent)?;
        serde_json::from_slice(&answer.unwrap_or_default()).map_err(|_| ClientError::Answer)
    }

    pub fn status(&self) -> Result<NodeStatus, ClientError> {
        self.get("/local/status")?.ok_or(ClientError::Answer)
    }

    pub fn steps(&self) -> Result<Vec<StepReport>, ClientError> {
        self.get(STEPS)?.ok_or(ClientError::Answer)
    }

    /// The state directory as a guest of its daemon, and who keeps its state.
    pub fn authority(&self) -> Result<(Arc<StateDir>, Arc<dyn Authority>), ClientError> {
        let state = self.state(None)?.ok_or(ClientError::Answer)?;
        let authority = DaemonAuthority { client: self.clone(), state: Mutex::new(Arc::new(state)) };
        Ok((Arc::new(StateDir::guest(&self.dir)), Arc::new(authority)))
    }
}

fn state_path(after: Option<u64>) -> String {
    let after = after.map_or_else(String::new, |a| format!("&after={a}"));
    format!("/local/state?level={LEVEL}{after}")
}

fn unknown(why: &Text) -> ZoneError {
    CommandError::Stopped(t!("{why}; the change may have taken effect, so check before you repeat it")).into()
}

/// State access through the daemon.
struct DaemonAuthority {
    client: DaemonClient,
    state: Mutex<Arc<State>>,
}

impl DaemonAuthority {
    fn put(&self, state: State) -> Arc<State> {
        let mut kept = self.state.lock();
        if state.revision >= kept.revision {
            *kept = Arc::new(state);
        }
        kept.clone()
    }
}

impl Authority for DaemonAuthority {
    fn ways(&self) -> Option<Arc<dyn Lenders>> {
        Some(Arc::new(self.client.clone()))
    }

    fn view(&self) -> Arc<State> {
        let revision = self.state.lock().revision;
        let answer = self.client.ask_once(Method::GET, &state_path(Some(revision)), Bytes::new());
        match answer.and_then(DaemonAnswer::into_state).ok().flatten() {
            Some(newer) => self.put(newer),
            // The daemon is briefly down, or there is nothing newer: keep the known state.
            None => self.state.lock().clone(),
        }
    }

    fn propose(&self, command: Command) -> Result<Arc<State>, ZoneError> {
        Ok(self.put(self.client.propose(&command)?))
    }

    fn confirmed_view(&self) -> Result<Arc<State>, ZoneError> {
        Ok(self.put(self.client.confirmed_state()?))
    }

    fn ask_for(&self, request: zoneward_model::planning::gate::WorkRequest) -> Result<(), ZoneError> {
        self.client.send(Method::POST, "/local/requests", &request)?;
        Ok(())
    }

    fn following(&self) -> Vec<FollowStatus> {
        // Without an answer, only the recorded times count as covered.
        self.client.get("/local/following").ok().flatten().unwrap_or_default()
    }

    fn absent_nodes(&self, me: NodeId) -> BTreeSet<NodeId> {
        let asked_ms = zoneward_zone::util::clock::now_ms();
        let reports = self.client.status().map(|status| status.reports).unwrap_or_default();
        let answers = |id: &NodeId| *id == me || reports.get(id).is_some_and(|r| r.at_ms >= asked_ms);
        self.view().nodes.keys().copied().filter(|id| !answers(id)).collect()
    }

    fn members(&self) -> Result<Option<BTreeMap<NodeId, bool>>, ZoneError> {
        let NodeStatus { members, voters, .. } = self.client.status()?;
        Ok(Some(members.into_keys().map(|id| (id, voters.contains(&id))).collect()))
    }
}
