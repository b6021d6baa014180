//! Forks: a leader compares its log with a node's before it sends any entry.
//!
//! Raft treats two entries with one id as equal. A voter that was rolled back to an earlier state writes other entries
//! under ids that it has used. A true leader has every entry that any node applied, so comparing the log's end is
//! enough.
//!
//! If the leader's log no longer has those entries, only an unknown head on a target reveals the fork.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::EntryPayload;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};
use zoneward_base::crypto::sha256;
use zoneward_base::ids::{Digest, NodeId};
use zoneward_model::limits::ROLL_CALL_MS;
use zoneward_model::membership::fork_merge::ForkMerge;
use zoneward_model::planted::{Bug, planted};

use super::network::{RaftLinks, ask};
use super::node::{Consensus, RaftRole};
use super::storage::RaftStorage;
use super::wire::{RaftRequest, RaftResponse};
use crate::raft_types::{LogEntry, LogId, Peer, Vote};

/// Applied entries that are compared. Two histories may both end in the same blank entry or change of members.
const LOOK_BACK: u64 = 16;
/// Entries that are compared beyond those. A leader without a majority logs far fewer before its callers time out.
const LOOK_AHEAD: u64 = 1024;
/// After this long without its leader, a node has the histories compared again: the leader may have been rolled back.
const GAP: Duration = Duration::from_secs(2);
/// The interval between two comparisons with a forked node.
const AGAIN: Duration = Duration::from_secs(2);

/// One entry of a log.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct EntryDigest {
    id: LogId,
    /// `None` if a snapshot has left only the id.
    hash: Option<Digest>,
}

impl EntryDigest {
    fn of(entry: &LogEntry) -> Self {
        let hash = match &entry.payload {
            EntryPayload::Normal(e) => sha256(&[&e.time_ms.to_le_bytes(), &e.node.0, e.body.get().as_bytes()]),
            EntryPayload::Blank => sha256(&[]),
            EntryPayload::Membership(m) => {
                let voters =
                    m.get_joint_config().iter().flat_map(|set| set.iter().map(|id| &id.0[..]).chain([&b";"[..]]));
                let nodes = m.nodes().flat_map(|(id, p)| [&id.0[..], p.address.as_bytes(), p.public_key.as_bytes()]);
                sha256(&voters.chain(nodes).collect::<Vec<_>>())
            }
        };
        Self { id: entry.log_id, hash: Some(hash) }
    }

    /// True if raft would treat the two entries as equal, although they differ.
    fn is_mistaken_for(&self, other: &Self) -> bool {
        self.id == other.id && self.differs(other)
    }

    fn differs(&self, other: &Self) -> bool {
        self.id != other.id || self.hash.zip(other.hash).is_some_and(|(a, b)| a != b)
    }
}

/// The end of a node's history.
#[derive(Debug, Serialize, Deserialize)]
pub struct HistoryMarks {
    /// The last entries that it has applied.
    applied: Vec<EntryDigest>,
    /// The entries of its log that follow those.
    logged: Vec<EntryDigest>,
    /// Its vote after those were read.
    vote: Option<Vote>,
    /// An earlier comparison found a fork.
    is_forked: bool,
    reunion: Option<ForkMerge>,
}

/// How a node's history relates to its leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryVerdict {
    Same,
    /// The node has applied an entry that the leader lacks.
    Forked,
    /// Only entries differ that the node has not applied. It loses nothing by a new state.
    Diverged,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplicationMode {
    Compared,
    /// Without a comparison. Only an injected bug chooses this.
    Plain,
    Never,
}

/// The comparisons of one node, as a leader and as a follower.
#[derive(Debug, Default)]
pub(crate) struct Histories(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// The leader that has compared, and until when that counts.
    compared_by: Option<(Vote, Instant)>,
    /// The last comparison showed that this node's history is not its leader's.
    is_forked: bool,
    /// The owner has replaced this node's state.
    yields: bool,
    followers: BTreeMap<NodeId, (Vote, ReplicationMode, Instant)>,
    /// Each is held while its node is compared.
    comparing: BTreeMap<NodeId, Arc<tokio::sync::Mutex<()>>>,
    /// The nodes that had another history at their last comparison.
    others: BTreeSet<NodeId>,
}

impl Histories {
    pub fn new(is_forked: bool) -> Self {
        Self(Mutex::new(Known { is_forked, ..Known::default() }))
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock()
    }

    /// Makes the next call compare again.
    pub fn doubt(&self, node: NodeId) {
        self.known().followers.retain(|id, (_, manner, _)| *id != node || *manner == ReplicationMode::Never);
    }

    /// True if this leader has compared, and has not been silent since. That then holds for `promised` and a little
    /// more.
    pub fn goes_on(&self, leader: Vote, promised: Duration) -> bool {
        let mut known = self.known();
        let now = Instant::now();
        let goes_on = known.compared_by.is_some_and(|(vote, until)| vote == leader && now <= until) && !known.is_forked;
        known.compared_by = if goes_on { Some((leader, now + promised + GAP)) } else { known.compared_by };
        goes_on
    }

    pub fn is_forked(&self) -> bool {
        self.known().is_forked
    }

    fn manner(&self, node: NodeId, vote: Vote) -> Option<ReplicationMode> {
        let (then, manner, at) = *self.known().followers.get(&node)?;
        (then == vote && (manner != ReplicationMode::Never || at.elapsed() < AGAIN)).then_some(manner)
    }
}

/// The marks of the entries from one number to another, as far as the log has them. `None` if that cannot be read.
async fn marks_of(storage: &RaftStorage, from: u64, to: u64) -> Option<BTreeMap<u64, EntryDigest>> {
    let mut marks = BTreeMap::new();
    let to = to.min(from.saturating_add(LOOK_BACK + LOOK_AHEAD));
    // In batches, because commands may be long.
    for first in (from..=to).step_by(LOOK_BACK as usize) {
        let entries = storage.entries(first, to.min(first.saturating_add(LOOK_BACK - 1))).await?;
        marks.extend(entries.iter().map(|entry| (entry.log_id.index, EntryDigest::of(entry))));
    }
    Some(marks)
}

impl RaftLinks {
    /// How to send to a node. The comparison continues if the caller cancels, because openraft waits for one heartbeat
    /// only.
    pub(super) async fn manner(&self, to: NodeId, peer: &Peer, vote: Vote) -> ReplicationMode {
        let histories = &self.contacts.histories;
        if planted(Bug::HistoryUnchecked) {
            return ReplicationMode::Plain;
        }
        if let Some(manner) = histories.manner(to, vote) {
            return manner;
        }
        let turn = {
            let mut known = histories.known();
            known.comparing.retain(|_, turn| Arc::strong_count(turn) > 1);
            Arc::clone(known.comparing.entry(to).or_default())
        };
        if let Ok(held) = Arc::clone(&turn).try_lock_owned() {
            let links = self.clone();
            let peer = peer.clone();
            tokio::spawn(async move {
                let compared = timeout(Duration::from_millis(ROLL_CALL_MS), links.compare(to, &peer, vote)).await;
                if let Ok(Some(manner)) = compared {
                    links.contacts.histories.known().followers.insert(to, (vote, manner, Instant::now()));
                }
                drop(held);
            });
        }
        drop(turn.lock().await);
        histories.manner(to, vote).unwrap_or(ReplicationMode::Never)
    }

    /// `None` if the node gives no answer.
    async fn compare(&self, to: NodeId, peer: &Peer, vote: Vote) -> Option<ReplicationMode> {
        let storage = self.storage.upgrade()?;
        let zone = storage.view().zone.clone();
        let question = RaftRequest::Compare(vote, zone.as_ref().and_then(|z| z.reunion.clone()));
        let marks = match ask(self.peers.as_ref(), to, peer, &question).await {
            Ok(RaftResponse::Marks(marks)) => marks,
            _ => return None,
        };
        let own = zone.as_ref().and_then(|z| z.reunion.as_ref());
        let histories = &self.contacts.histories;
        if marks.reunion.as_ref().zip(zone.as_ref()).is_some_and(|(theirs, zone)| theirs.overrules(zone)) {
            self.contacts.yield_to_reunion();
            return Some(ReplicationMode::Never);
        }
        // A later leader has contacted it, so its log may rightly have more. It will report that.
        if marks.vote.is_some_and(|theirs| theirs > vote) {
            return Some(ReplicationMode::Compared);
        }
        let is_of_rival = marks.reunion.as_ref().is_some_and(|theirs| Some(theirs) != own);
        let verdict = if is_of_rival { HistoryVerdict::Forked } else { judge(&storage, vote, &marks).await? };
        if verdict == HistoryVerdict::Forked {
            histories.known().others.insert(to);
        } else {
            histories.known().others.remove(&to);
        }
        if verdict != HistoryVerdict::Same || marks.is_forked {
            ask(self.peers.as_ref(), to, peer, &RaftRequest::Verdict(vote, verdict)).await.ok()?;
        }
        Some(if verdict == HistoryVerdict::Same { ReplicationMode::Compared } else { ReplicationMode::Never })
    }
}

/// Compares marks with this leader's log. `None` if that cannot be read.
async fn judge(storage: &RaftStorage, vote: Vote, marks: &HistoryMarks) -> Option<HistoryVerdict> {
    let last = storage.last_logged().await?.unwrap_or(0).max(storage.view().revision);
    let first = marks.applied.first().or(marks.logged.first()).map_or(last, |mark| mark.id.index);
    let theirs = marks.logged.last().or(marks.applied.last()).map_or(0, |mark| mark.id.index);
    let own = marks_of(storage, first, theirs.min(last)).await?;
    let own = |mark: &EntryDigest| own.get(&mark.id.index);
    let is_forked = match marks.applied.last() {
        Some(mark) if mark.id.index > last => true,
        // Where the log no longer has the entries, the earlier verdict stands.
        Some(mark) if own(mark).is_none() => marks.is_forked,
        _ => marks.applied.iter().any(|mark| own(mark).is_some_and(|own| own.differs(mark))),
    };
    let is_diverged = marks.logged.iter().any(|mark| match own(mark) {
        Some(own) => own.is_mistaken_for(mark),
        None => mark.id.index > last && mark.id.leader_id == *vote.leader_id(),
    });
    Some(match (is_forked, is_diverged) {
        (true, _) => HistoryVerdict::Forked,
        (false, true) => HistoryVerdict::Diverged,
        (false, false) => HistoryVerdict::Same,
    })
}

impl super::contacts::Contacts {
    pub(super) fn yield_to_reunion(&self) {
        if !planted(Bug::ReunionIgnored) {
            self.histories.known().yields = true;
            self.forgot();
        }
    }
}

impl Consensus {
    pub(super) async fn marks(&self, leader: Vote, theirs: Option<ForkMerge>) -> RaftResponse {
        let storage = &self.0.storage;
        let histories = &self.0.contacts.histories;
        let revision = self.view().revision;
        let zone = self.view().zone.clone();
        if theirs.zip(zone.as_ref()).is_some_and(|(theirs, zone)| theirs.overrules(zone)) {
            self.0.contacts.yield_to_reunion();
            return RaftResponse::Failed(t!("its state has reverted to an older version"));
        }
        let leads = self.has_own_term();
        let read = async {
            marks_of(storage, revision.saturating_sub(LOOK_BACK), storage.last_logged().await?.unwrap_or(0)).await
        };
        let Some(mut applied) = read.await else { return RaftResponse::Failed(t!("its disk does not respond")) };
        let logged = applied.split_off(&(revision + 1)).into_values().collect();
        let applied = match (&zone, applied.contains_key(&revision)) {
            (None, _) => Vec::new(),
            (_, true) => applied.into_values().collect(),
            // A snapshot leaves no entry, only its id.
            (_, false) => self
                .0
                .raft
                .metrics()
                .borrow()
                .last_applied
                .iter()
                .map(|id| EntryDigest { id: *id, hash: None })
                .collect(),
        };
        let vote = storage.writes().now().vote;
        let mut known = histories.known();
        // A deposed leader must not displace the current one.
        if !leads && known.compared_by.is_none_or(|(known, until)| leader >= known || until < Instant::now()) {
            known.compared_by = Some((leader, Instant::now() + GAP));
        }
        RaftResponse::Marks(HistoryMarks {
            applied,
            logged,
            vote,
            is_forked: known.is_forked,
            reunion: zone.and_then(|z| z.reunion),
        })
    }

    /// True while this node may add entries to its log by itself.
    pub(super) fn has_own_term(&self) -> bool {
        self.0.storage.writes().now().vote.is_some_and(|v| v.is_committed() && v.leader_id().node_id == self.0.me)
    }

    pub(super) fn take_verdict(&self, leader: Vote, verdict: HistoryVerdict) {
        if self.0.storage.writes().now().vote.is_some_and(|own| own > leader) {
            return;
        }
        self.0.contacts.histories.known().is_forked = verdict == HistoryVerdict::Forked;
        if verdict == HistoryVerdict::Diverged {
            self.doubt_store();
        }
    }

    /// True if this node's history is not its leader's. It gets no entries then.
    pub fn is_forked(&self) -> bool {
        let leads = self.leads_majority();
        let mut known = self.0.contacts.histories.known();
        // The majority has chosen this history.
        known.is_forked &= !leads;
        known.is_forked
    }

    /// On a leader: the members that have another history.
    pub fn forked_members(&self) -> BTreeSet<NodeId> {
        let members = self.membership();
        let leads = self.role() == RaftRole::Leader;
        let mut known = self.0.contacts.histories.known();
        known.others.retain(|id| leads && members.membership().get_node(id).is_some());
        known.others.clone()
    }

    /// True if the owner has replaced this node's state. [`Self::has_forgotten`] is true then too.
    pub fn yields(&self) -> bool {
        self.0.contacts.histories.known().yields
    }
}
