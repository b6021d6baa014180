//! A node's daemon: its cluster membership, its actors, and its endpoints for the command line and programs.

mod borrowed_targets;
pub mod client;
pub(crate) mod day;
pub mod local;
pub(crate) mod notify;
mod outdated;
pub(crate) mod presence;
pub(crate) mod restart_wait;
pub(crate) mod resync;
mod sent_states;
mod socket;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_actors::cluster::{Cluster, ClusterSettings};
use zoneward_actors::node::join::{Introduction, identity};
use zoneward_actors::node::{RunningNode, wipe};
use zoneward_actors::services::uptime::UptimeRecord;
use zoneward_actors::supervisor::Supervisor;
use zoneward_base::message::Text;
use zoneward_http::console_auth::ConsoleAuth;
use zoneward_http::server;
use zoneward_model::commands::Command;
use zoneward_ops::errors::{Failure, table};
use zoneward_zone::ZoneParts;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{StateDir, next_incarnation};
use zoneward_zone::util::log::dropped;

/// The default address for traffic between nodes.
pub const LISTEN: &str = "[::]:7441";

/// How long a node tries to notify the zone of wiping its state directory.
const LAST_WORD: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub struct DaemonSettings {
    /// Where other nodes reach this one (UDP).
    pub listen: SocketAddr,
    /// The address announced to other nodes, `host:port`; `None`: it is detected.
    pub address: Option<String>,
    /// Whether the node may use mDNS.
    pub discovery: bool,
    /// Threads that a step may use.
    pub threads: usize,
}

/// A running daemon. Dropping it stops it.
pub struct Daemon {
    // They end in this order.
    pub supervisor: Supervisor,
    server: Option<server::RunningServer>,
    pub node: Arc<RunningNode>,
    pub console_auth: Arc<ConsoleAuth>,
    /// Held to keep other processes out.
    _home: Arc<StateDir>,
}

impl std::fmt::Debug for Daemon {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Daemon({:?})", self.node)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.supervisor.stop();
        // Closing the store would sync it, but another thread may hold the node until the process ends.
        dropped("sync the state", self.node.cluster.sync_state());
    }
}

impl Daemon {
    /// Starts the daemon of a state directory. `stop` ends the wait for a state that has to come from another node.
    pub fn start(dir: &Path, settings: &DaemonSettings, stop: &AtomicBool) -> Result<Self, Failure> {
        let home = Arc::new(StateDir::open(dir)?);
        let awake = UptimeRecord::open(home.dir(), day::length_ms(day::OF_UPTIME_CLASSES)?);
        let mut store = resync::open_store(&home, stop)?;
        if let Some(me) = store.node()
            && store.membership().voter_ids().eq([me])
            && let Some(rise) = zoneward_zone::state::feature_level::rise_alone(store.state(), me)
        {
            // The zone's own time, because this node has not checked its clock yet.
            store.propose(store.state().last_time_ms, me, rise).map_err(ZoneError::from)?;
        }
        let introduction = Introduction::read(home.dir())?;
        let (zone, owner) = match (&store.state().zone, &introduction) {
            (Some(z), _) => {
                let owner = STANDARD.decode(&z.owner_sign_public).ok().and_then(|b| b.try_into().ok());
                (z.id, owner.ok_or(ZoneError::State { what: "the owner's signing key" })?)
            }
            (None, Some(i)) => (i.zone, i.owner()?),
            (None, None) => return Err(ZoneError::Unfinished.into()),
        };
        let identity = Arc::new(identity(&home, &owner)?);
        let incarnation = next_incarnation(home.dir())?;
        let cluster = ClusterSettings {
            zone,
            listen: settings.listen,
            address: settings.address.clone().unwrap_or_default(),
            discovery: settings.discovery,
            snapshots: home.snapshots(),
            home: home.dir().to_owned(),
            incarnation,
            introduced: introduction.map(|i| i.members).unwrap_or_default(),
        };
        let cluster = Cluster::start(store, identity, cluster).map_err(ZoneError::from)?;
        let cluster = Arc::new(cluster);
        let announced = std::sync::Once::new();
        let parts = loop {
            let view = cluster.view();
            if view.zone.is_some() && view.nodes.contains_key(&cluster.node()) {
                break match ZoneParts::of(home.clone(), &view) {
                    Err(ZoneError::Witness) => None,
                    parts => Some(parts?),
                };
            }
            if cluster.gives_up_store()? {
                resync::refuse_while_noted(dir)?;
            }
            // This wait depends on other nodes, and must not delay the boot of this one.
            announced.call_once(|| notify::ready("waiting for the zone's state from another node"));
            if stop.load(Ordering::Relaxed) {
                return Err(ZoneError::Interrupted.into());
            }
            std::thread::sleep(Duration::from_millis(50));
        };
        let node = RunningNode::new(cluster, parts, incarnation, crate::version::BUILD, settings.threads, awake);
        let node = Arc::new(node);
        let console_auth = Arc::new(ConsoleAuth::open(home.dir(), node.id(), day::length_ms(day::OF_LOCK)?));
        zoneward_actors::calls::serve(&node);
        let supervisor = Supervisor::start(node.clone()).map_err(|e| {
            Failure::new(table::ACTORS_NOT_STARTED, "cannot start the worker threads").why(Text::of(&e))
        })?;
        let server = socket::serve(home.dir(), &node, console_auth.clone())
            .map_err(|e| Failure::new(table::SOCKET_FAILED, "cannot open the daemon's socket").why(Text::of(&e)))?;
        Ok(Self { node, console_auth, _home: home, supervisor, server: Some(server) })
    }

    /// Whether the zone wants this state directory wiped, or a local command has begun to wipe it.
    pub fn is_to_be_wiped(&self) -> bool {
        let state = self.node.cluster.view();
        let me = self.node.id();
        state.must_wipe(me) || (state.awaits_signature(me) && zoneward_zone::home::is_being_wiped(self._home.dir()))
    }

    /// Wipes the state directory. Returns whether the zone was notified, and what else is there. If interrupted, the
    /// next start resumes.
    pub fn wipe(mut self, dir: &Path) -> Result<(bool, Vec<PathBuf>), Failure> {
        wipe::begin(&self._home)?;
        // From here on nothing runs that could write files again.
        self.supervisor.stop();
        self.server = None;
        wipe::secrets(dir)?;
        let reported = self.node.cluster.say_last(&Command::Wiped {}, LAST_WORD).is_ok();
        drop(self);
        Ok((reported, wipe::finish(dir)?))
    }

    /// Why the node can no longer take part, if it cannot.
    pub fn ended(&self) -> Option<Text> {
        self.node.cluster.metrics().stopped.map(Text::plain).or_else(|| self.node.refused())
    }
}
