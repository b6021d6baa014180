//! Raft assumes that a node never forgets a vote or an entry. A node whose store is damaged, empty or an old copy has
//! forgotten some, so it must not take part. It first *refetches* the state from the other nodes.
//!
//! The node sends bootstrap requests until the leader offers a snapshot. That is checked against the owner's roster in
//! `known.json`, written to a new store, and renamed into place. A note in the state directory keeps the old store out
//! of use until then, also across a crash. `docs/dev/ordering.md` has the order of the writes.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::{error, info};
use zoneward_base::message::Text;
use zoneward_consensus::raft::{
    BootstrapRequest, BootstrapResponse, LogId, Peer, ResyncError, ResyncState, SnapshotMeta,
};
use zoneward_consensus::store::{Store, StoreError};
use zoneward_model::limits::NODES_MAX;
use zoneward_model::records::State;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::NodeId;
use zoneward_transport::{CallError, Endpoint, NodeIdentity};
use zoneward_zone::errors::{ClusterError, ZoneError};
use zoneward_zone::home::{HomeFile, StateDir, StateDirError, count_start, files, io_at, next_incarnation};
use zoneward_zone::keys::at_rest::identity;
use zoneward_zone::util::log::chain;

use crate::cluster::bootstrap_rpc::bootstrap_request;
use crate::cluster::known_zone::KnownZone;
use crate::cluster::{probe, raft_settings};

/// The pause between two rounds of requests doubles from the first of these to the second.
const PAUSE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(10));
/// The longest pause after a state was offered and not taken. Each offer costs the leader an entry and a snapshot.
const PAUSE_AFTER_OFFER_MAX: Duration = Duration::from_secs(600);
/// How often a second machine of a node reports that it still runs.
pub(crate) const DOUBLED_EVERY: Duration = Duration::from_secs(20);
/// How often the wait checks for shutdown.
const LOOK: Duration = Duration::from_millis(50);

/// Why a state directory does not have its new state yet. Nodes are given by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "waits", rename_all = "snake_case")]
pub enum ResyncWait {
    /// The others have not been asked yet.
    Begun,
    /// No node responds.
    Silent {
        devices: Vec<String>,
    },
    /// These nodes run a release that serves no state.
    Older {
        devices: Vec<String>,
    },
    /// These nodes do not accept this one's key.
    Refused {
        devices: Vec<String>,
    },
    /// The others have a quorum, but their leader has not sent the state.
    Leader,
    /// Those that respond have no quorum. `newest` is the one that should continue alone, if necessary.
    Majority {
        newest: Option<String>,
    },
    /// This node is in contact with another machine with this state directory's key. Nobody is asked again before the
    /// next start.
    Doubled {
        by: String,
    },
    Failed {
        why: Text,
    },
}

fn note(home: &Path) -> HomeFile<ResyncWait> {
    HomeFile::of(&files::REFETCHING, home)
}

/// `None` unless the state directory's store must not be used. A note that cannot be read still says that.
pub fn waits(home: &Path) -> Option<ResyncWait> {
    match note(home).load() {
        Ok(waits) => waits,
        Err(_) if note(home).path().exists() => Some(ResyncWait::Begun),
        Err(_) => None,
    }
}

/// Notes that the state directory's store must not be used.
pub(crate) fn begin(home: &Path) -> Result<(), StateDirError> {
    note(home).store(&ResyncWait::Begun)
}

/// Forgets the other nodes and all that they sent, because the state directory continues without them.
pub fn forget_others(home: &Path) -> Result<(), StateDirError> {
    KnownZone::file(home).remove()?;
    HomeFile::<()>::of(&files::REFUSED_BY, home).remove()?;
    end(home)
}

/// The last two times at which this state directory turned out to be an old copy, ms. Two machines that run alternately
/// do that often.
pub(crate) fn put_back(home: &Path) -> Vec<u64> {
    HomeFile::of(&files::PUT_BACK, home).load_if_readable().unwrap_or_default()
}

fn note_put_back(home: &Path) -> Result<(), StateDirError> {
    let times: Vec<u64> = put_back(home).pop().into_iter().chain([zoneward_zone::util::clock::now_ms()]).collect();
    HomeFile::of(&files::PUT_BACK, home).store(&times)
}

pub(crate) fn end(home: &Path) -> Result<(), StateDirError> {
    HomeFile::<()>::of(&files::FORKED, home).remove()?;
    note(home).remove()?;
    fsx::sync_dir(home).map_err(io_at("finish", home))
}

/// Gives a state directory an empty store if its own is gone, and other nodes can fill that.
pub fn replace_missing(home: &Path) -> Result<(), ZoneError> {
    let path = files::STATE.path(home);
    if matches!(fsx::size(&path), Ok(None)) && KnownZone::kept(home).is_some() {
        begin(home)?;
        Store::create(&path)?;
    }
    Ok(())
}

/// Opens the store for a daemon. If that is damaged, empty or old, and the zone has other nodes, this waits for their
/// state. `tell` gets each new reason for the wait.
pub fn open_store(home: &StateDir, stop: &AtomicBool, tell: impl Fn(&ResyncWait)) -> Result<Store, ZoneError> {
    let dir = home.dir();
    let opened = Store::open(&home.state());
    let is_noted = waits(dir).is_some();
    // The owner has reunited the zone, so the new state need not descend from this one.
    let yields = files::FORMER_STATE.path(dir).exists();
    let known = match &opened {
        Err(StoreError::Damaged(_)) => KnownZone::read(dir),
        Err(_) => None,
        // `recover-quorum` has made it the only voter since.
        Ok(store) if is_noted && !yields && is_only_voter(store) => {
            end(dir)?;
            None
        }
        Ok(store) if is_noted => KnownZone::read(dir).or_else(|| {
            let members = store.membership().nodes().map(|(id, peer)| (*id, peer.clone())).collect();
            KnownZone::of(store.state(), store.node()?, members)
        }),
        Ok(store) if store.is_unfinished_join() => KnownZone::read(dir),
        // A daemon has claimed the store before it writes `known.json`, so this one was emptied.
        Ok(store) if store.node().is_none() => KnownZone::kept(dir),
        Ok(_) => None,
    };
    let Some(known) = known else { return Ok(opened?) };
    let damage = opened.as_ref().err().map(|e| chain(e));
    // A node that joins has had no state yet.
    if damage.is_some() || KnownZone::kept(dir).is_some() || opened.as_ref().is_ok_and(|s| s.state().zone.is_some()) {
        error!(
            error = damage.as_ref().map(Text::english),
            "this node's state is damaged or old: it asks the other nodes for theirs"
        );
    }
    let old = match &opened {
        Ok(store) if !yields => store.view(),
        _ => Arc::default(),
    };
    // The old store is closed before a new one takes its place.
    drop(opened);
    begin(dir)?;
    tell(&ResyncWait::Begun);
    let owner = known.anchor.owner_signer().ok_or(ZoneError::State { what: "the owner's signing key" })?;
    let identity = Arc::new(identity(home, &owner)?);
    let starts = next_incarnation(dir)?;
    let mut repair_state = Repairing { home, named: BTreeMap::new(), known, old, identity, starts };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(ClusterError::Threads)?;
    runtime.block_on(async {
        let stopped = async {
            while !stop.load(Ordering::Relaxed) {
                sleep(LOOK).await;
            }
        };
        tokio::select! {
            done = repair_state.run(tell) => done,
            () = stopped => Err(ZoneError::Interrupted),
        }
    })?;
    let store = Store::open(&home.state())?;
    info!(revision = store.state().revision, "this node has the zone's state again");
    Ok(store)
}

fn is_only_voter(store: &Store) -> bool {
    let Some(me) = store.node() else { return false };
    store.membership().voter_ids().eq([me])
}

struct Repairing<'a> {
    home: &'a StateDir,
    known: KnownZone,
    /// The members that the answer with the newest log named.
    named: BTreeMap<NodeId, Peer>,
    /// Empty if the store does not open.
    old: Arc<State>,
    identity: Arc<NodeIdentity>,
    starts: u64,
}

type Answers = BTreeMap<NodeId, Result<BootstrapResponse, CallError>>;

impl Repairing<'_> {
    async fn run(&mut self, tell: impl Fn(&ResyncWait)) -> Result<(), ZoneError> {
        let mut reported = ResyncWait::Begun;
        let mut pause = PAUSE.0;
        loop {
            let Some(waits) = self.round().await? else { return Ok(end(self.home.dir())?) };
            if waits != reported {
                note(self.home.dir()).store(&waits)?;
                tell(&waits);
                reported = waits;
            }
            match reported {
                // Otherwise this clone would replace the other one as soon as that restarts or sleeps.
                ResyncWait::Doubled { .. } => loop {
                    sleep(DOUBLED_EVERY).await;
                    self.ask_all(&BootstrapRequest::Double).await?;
                },
                ResyncWait::Failed { .. } => pause = pause.min(PAUSE_AFTER_OFFER_MAX),
                _ => pause = pause.min(PAUSE.1),
            }
            sleep(pause).await;
            pause *= 2;
        }
    }

    async fn ask_all(&self, question: &BootstrapRequest) -> Result<(Endpoint, Answers), ZoneError> {
        let nodes = self.nodes();
        let endpoint = probe::endpoint(self.known.anchor.zone, self.identity.clone(), self.starts, &nodes)?;
        probe::add_hints(&endpoint, self.home.dir(), &self.named);
        let mut asked = JoinSet::new();
        for id in nodes.into_keys() {
            let endpoint = endpoint.clone();
            let question = question.clone();
            asked.spawn(async move { (id, bootstrap_request(&endpoint, id, &question).await) });
        }
        Ok((endpoint, asked.join_all().await.into_iter().collect()))
    }

    /// Asks all nodes once. `None`: the new store is installed.
    async fn round(&mut self) -> Result<Option<ResyncWait>, ZoneError> {
        let (endpoint, answers) = self.ask_all(&BootstrapRequest::Refetch { starts: self.starts }).await?;
        if let Some((_, _, members)) = newest(&answers) {
            self.named = members.iter().take(NODES_MAX).map(|(id, peer)| (*id, peer.clone())).collect();
        }
        let (from, meta) = match judge(&self.known, &answers) {
            Ok(offer) => offer,
            Err(waits) => return Ok(Some(waits)),
        };
        match self.take(&endpoint, from, meta).await? {
            Ok(()) => Ok(None),
            Err(e) => Ok(Some(ResyncWait::Failed { why: t!("{}: {}", self.known.name(from), chain(&e)) })),
        }
    }

    /// The nodes to ask. The leader may be one that joined since. Whoever gives a state, it is checked in the same way.
    fn nodes(&self) -> BTreeMap<NodeId, Peer> {
        let mut nodes = self.known.others.clone();
        for (id, peer) in &self.named {
            let is_new = nodes.iter().all(|(other, known)| other != id && known.public_key != peer.public_key);
            if is_new && *id != self.identity.node() && !self.known.anchor.cut_off.contains(id) {
                nodes.insert(*id, peer.clone());
            }
        }
        nodes
    }

    /// Fetches an offered state, and replaces the old store with it. The outer error is local to this state directory.
    async fn take(
        &self,
        endpoint: &Endpoint,
        from: NodeId,
        meta: &SnapshotMeta,
    ) -> Result<Result<(), ResyncError>, ZoneError> {
        let home = self.home;
        let new = self.home.unfinished_state();
        fsx::remove_file(&new).map_err(io_at("remove", &new))?;
        let settings = raft_settings(home.snapshots(), home.dir().to_owned());
        let resync =
            ResyncState { me: self.identity.node(), anchor: &self.known.anchor, old: &self.old, settings: &settings };
        let filled = resync
            .fill(Store::create(&new)?, meta, async |read| bootstrap_request(endpoint, from, &read).await.ok())
            .await;
        let starts = match filled {
            Ok(starts) => starts,
            Err(e) => {
                fsx::remove_file(&new).map_err(io_at("remove", &new))?;
                return Ok(Err(e));
            }
        };
        count_start(home.dir(), starts)?;
        if self.old.zone.is_some() {
            note_put_back(home.dir())?;
        }
        fsx::point("refetch:before");
        let done = fsx::rename(&new, &home.state()).and_then(|()| fsx::sync_dir(home.dir()));
        done.map_err(io_at("finish", &home.state()))?;
        fsx::point("refetch:after");
        Ok(Ok(()))
    }
}

/// The newest offer among the answers. Without one, the reason to wait that most needs the user's attention.
fn judge<'a>(known: &KnownZone, answers: &'a Answers) -> Result<(NodeId, &'a SnapshotMeta), ResyncWait> {
    let named = |is: fn(&Result<BootstrapResponse, CallError>) -> bool| {
        let mut names: Vec<String> = answers.iter().filter(|(_, a)| is(a)).map(|(id, _)| known.name(*id)).collect();
        names.sort();
        names
    };
    if let Some(by) = named(|a| matches!(a, Ok(BootstrapResponse::Doubled))).into_iter().next() {
        return Err(ResyncWait::Doubled { by });
    }
    let offers = answers.iter().filter_map(|(id, answer)| match answer {
        Ok(BootstrapResponse::Offer(meta)) => Some((*id, meta)),
        _ => None,
    });
    if let Some(offer) = offers.max_by_key(|(_, meta)| meta.last_log_id) {
        return Ok(offer);
    }
    let older = named(|a| a.as_ref().is_err_and(CallError::lacks_bootstrap));
    if !older.is_empty() {
        return Err(ResyncWait::Older { devices: older });
    }
    let expecting_leader =
        named(|a| matches!(a, Ok(BootstrapResponse::Later | BootstrapResponse::NoLead { has_majority: true, .. })));
    if !expecting_leader.is_empty() {
        return Err(ResyncWait::Leader);
    }
    let refusing = named(|a| match a {
        Ok(answer) => matches!(answer, BootstrapResponse::Stranger),
        Err(e) => e.key_refused(),
    });
    if !refusing.is_empty() {
        return Err(ResyncWait::Refused { devices: refusing });
    }
    if answers.values().all(Result::is_err) {
        return Err(ResyncWait::Silent { devices: named(|_| true) });
    }
    let newest = newest(answers).filter(|(last, ..)| last.is_some());
    Err(ResyncWait::Majority { newest: newest.map(|(_, id, _)| known.name(id)) })
}

/// The node with the newest log among those that do not lead: the end of that log, the node, and its members.
fn newest(answers: &Answers) -> Option<(Option<LogId>, NodeId, &BTreeMap<NodeId, Peer>)> {
    let all = answers.iter().filter_map(|(id, answer)| match answer {
        Ok(BootstrapResponse::NoLead { last, members, .. }) => Some((*last, *id, members)),
        _ => None,
    });
    all.max_by_key(|(last, ..)| *last)
}
