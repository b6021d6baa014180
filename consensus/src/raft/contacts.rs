//! Recent contacts with other nodes, and the watchdog that replaces a pre-vote.
//!
//! openraft 0.9 begins an election by raising the term. So a partitioned node would depose a good leader when it comes
//! back. Here, a node may stand for election only after a majority of the voters report that they reach no leader
//! either. This does not change raft's safety. It only prevents needless elections.
//!
//! Among the nodes that may stand, the one with the longest log stands first, and the others wait for it. If two stand
//! at once, they split the votes. If a node with a shorter log stands, it is refused, and all have to wait. Either
//! costs another round.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::{Membership, Raft};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use zoneward_base::ids::NodeId;
use zoneward_model::limits::{
    ELECTION_MS, LEAD_KEPT_MS, NODES_MAX, REST_AFTER_MS, REST_MS, ROLL_CALL_MS, STRANDED_MS, WRITE_MS_MAX,
};
use zoneward_model::planted::{Bug, planted};

use super::fork_detection::Histories;
use super::idle_heartbeat::{HeartbeatPace, IdleSnapshot};
use super::network::{PeerNetwork, ask};
use super::node::leads_without_a_vote;
use super::storage::RaftStorage;
use super::wire::{PreVoteAnswer, RaftRequest, RaftResponse};
use crate::raft_types::{IdleTimer, LogId, Peer, RaftTypes, Vote};

/// When each node was last in contact.
#[derive(Debug)]
pub(crate) struct Contacts {
    seen: Mutex<Seen>,
    /// A leader counts as reachable for this long.
    lease: Duration,
    pub histories: Histories,
    pub doze: Arc<IdleTimer>,
}

#[derive(Debug, Default)]
struct Seen {
    /// The leader that last contacted this node, and when.
    leader: Option<(NodeId, Instant)>,
    /// When a leader last asked this node to take over.
    called: Option<Instant>,
    /// When each other node last answered this one as its leader.
    answers: BTreeMap<NodeId, Instant>,
    vouched: ReportedMembership,
    /// When each node last reported that it waits for its disk.
    writing: BTreeMap<NodeId, Instant>,
    /// True if this node has stood since its last leader contact, and met a newer log.
    outdone: bool,
    /// The last entry that each other node acknowledged to this one, and this one's vote then.
    acknowledged: BTreeMap<NodeId, (Vote, Option<LogId>)>,
    /// True once it is known that this node's store lacks something that the node promised.
    forgot: bool,
    /// True while this node is an idle leader.
    rests: bool,
    /// How often a leader was needed, here or by a node that asked this one.
    calls: u64,
    /// True from when an idle leader is needed until it responds.
    awaits_leader: bool,
    /// When a voter last answered a pre-vote request.
    voter_answered: Option<Instant>,
    /// When this node last gave up leadership for a partitioned one.
    yielded: Option<Instant>,
}

/// A newer membership than this node's log has, as other members report it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReportedMembership {
    pub nodes: BTreeMap<NodeId, Peer>,
    /// The entry that made these nodes members.
    pub since: Option<u64>,
}

impl Contacts {
    pub fn new(lease: Duration, histories: Histories) -> Self {
        Self { seen: Mutex::default(), lease, histories, doze: Arc::default() }
    }

    /// Records a message from a leader.
    pub fn led(&self, leader: NodeId) {
        self.led_for(leader, Duration::ZERO);
    }

    /// Like [`Self::led`], and extends the leader's lease by this much.
    pub fn led_for(&self, leader: NodeId, promised: Duration) {
        let mut seen = self.seen.lock();
        seen.leader = Some((leader, Instant::now() + promised));
        seen.outdone = false;
        seen.awaits_leader = false;
        if promised.is_zero() {
            self.doze.rouse();
        }
    }

    /// How long a heartbeat that this node sends now is valid.
    pub fn promised(&self) -> Duration {
        Duration::from_millis(if self.seen.lock().rests { REST_MS } else { 0 })
    }

    /// Records that a leader is needed. A leader leaves idle mode. A follower wakes an idle leader, and waits for it
    /// only as long as for an active one.
    pub fn need_leader(&self) {
        let mut seen = self.seen.lock();
        seen.calls += 1;
        let latest = Instant::now() + Duration::from_millis(ELECTION_MS.0);
        if let Some((leader, heard_until)) = seen.leader
            && heard_until > latest
        {
            seen.leader = Some((leader, latest));
            seen.awaits_leader = true;
        }
        self.doze.rouse();
    }

    /// True unless leadership has recently moved to or from this node. It then counts as moved.
    pub fn may_yield(&self) -> bool {
        let mut seen = self.seen.lock();
        let may = seen.yielded.max(seen.called).is_none_or(|at| at.elapsed() >= Duration::from_millis(LEAD_KEPT_MS));
        seen.yielded = if may { Some(Instant::now()) } else { seen.yielded };
        may
    }

    /// Records that a node waits for its disk.
    pub fn writes(&self, node: NodeId) {
        let mut seen = self.seen.lock();
        seen.writing.retain(|_, at| at.elapsed() < Duration::from_millis(WRITE_MS_MAX));
        seen.writing.insert(node, Instant::now());
    }

    pub fn is_writing(&self, node: NodeId) -> bool {
        self.seen.lock().writing.get(&node).is_some_and(|at| at.elapsed() < self.lease)
    }

    /// Records that a voter has a newer log than this candidate.
    pub fn outdone(&self) {
        self.seen.lock().outdone = true;
    }

    /// True while an election may still wait for a disk. Afterwards the nodes stand in their order again. One that met
    /// a newer log comes last: otherwise its own slow attempts would block the others for ever.
    fn awaits_disk(&self, ahead: usize) -> bool {
        let seen = self.seen.lock();
        let place = if seen.outdone { NODES_MAX } else { ahead.min(NODES_MAX) };
        let wait = self.lease + self.lease / 2 * place as u32;
        seen.writing.values().any(|at| at.elapsed() < wait)
    }

    /// The leader that last contacted this node, and how long ago.
    pub fn last_leader(&self) -> Option<(NodeId, Duration)> {
        self.seen.lock().leader.map(|(id, at)| (id, at.elapsed()))
    }

    /// Records that another node answered this one as its leader.
    pub fn answered(&self, node: NodeId) {
        self.answered_for(node, Duration::ZERO);
    }

    /// Like [`Self::answered`], and the node counts as reachable for this much longer.
    pub fn answered_for(&self, node: NodeId, promised: Duration) {
        self.seen.lock().answers.insert(node, Instant::now() + promised);
    }

    /// How long ago a node last answered this one as its leader.
    pub fn silence(&self, node: NodeId) -> Option<Duration> {
        self.seen.lock().answers.get(&node).map(Instant::elapsed)
    }

    /// Records that a node has this leader's log up to an entry.
    pub fn acknowledges(&self, node: NodeId, vote: Vote, upto: Option<LogId>) {
        let mut seen = self.seen.lock();
        let known = seen.acknowledged.entry(node).or_insert((vote, upto));
        if (vote, upto) > *known {
            *known = (vote, upto);
        }
    }

    /// The last entry that a node acknowledged under this vote.
    pub fn acknowledged(&self, node: NodeId, vote: Vote) -> Option<LogId> {
        self.seen.lock().acknowledged.get(&node).filter(|(then, _)| *then == vote)?.1
    }

    pub fn forgot(&self) {
        self.seen.lock().forgot = true;
        self.doze.rouse();
    }

    pub fn has_forgotten(&self) -> bool {
        self.seen.lock().forgot
    }

    /// Records that the leader asked this node to take over.
    pub fn called(&self) {
        self.seen.lock().called = Some(Instant::now());
    }

    /// True if this node was just asked to take over. It then stands before all others.
    fn is_called(&self) -> bool {
        self.seen.lock().called.is_some_and(|at| at.elapsed() < Duration::from_millis(zoneward_model::limits::WAIT_MS))
    }

    pub fn reaches_leader(&self) -> bool {
        self.seen.lock().leader.is_some_and(|(_, at)| at.elapsed() < self.lease)
    }

    /// True if this node, as the leader, has a majority behind it.
    pub fn has_majority(&self, me: NodeId, membership: &Membership<NodeId, Peer>) -> bool {
        let seen = self.seen.lock();
        let fresh = |id: &NodeId| *id == me || seen.answers.get(id).is_some_and(|at| at.elapsed() < self.lease);
        majority(membership, fresh)
    }

    /// How long leaders must have been silent before a node may stand, if `ahead` other nodes go first. The first one
    /// stands at once. Its election has begun by the time two leases are over.
    fn turn(&self, ahead: usize) -> Duration {
        match ahead {
            0 => Duration::ZERO,
            n => self.lease * 2 + self.lease / 2 * u32::try_from(n).unwrap_or(u32::MAX),
        }
    }

    /// The membership that other members report, if it is newer than that of entry `own`. An older one would admit
    /// nodes that were removed since.
    pub fn vouched(&self, own: Option<u64>) -> Option<ReportedMembership> {
        let seen = self.seen.lock();
        (seen.vouched.since > own).then(|| seen.vouched.clone())
    }
}

/// True if a majority, including this node, reaches no leader.
fn agree(me: NodeId, membership: &Membership<NodeId, Peer>, answers: &BTreeMap<NodeId, PreVoteAnswer>) -> bool {
    majority(membership, |id| *id == me || answers.get(id).is_some_and(|h| !h.leader))
}

/// Counts the nodes that go first: their log is longer, or as long and their id greater.
fn ahead(me: NodeId, last: Option<u64>, answers: &BTreeMap<NodeId, PreVoteAnswer>) -> usize {
    answers.iter().filter(|(id, h)| !h.leader && (h.last, **id) > (last, me)).count()
}

/// True if `is` holds for more than half of the voters, in each configuration in force.
pub(super) fn majority(membership: &Membership<NodeId, Peer>, is: impl Fn(&NodeId) -> bool) -> bool {
    let configs = membership.get_joint_config();
    !configs.is_empty() && configs.iter().all(|c| c.iter().filter(|id| is(id)).count() * 2 > c.len())
}

pub(crate) struct ElectionWatchdog {
    pub me: NodeId,
    pub raft: Raft<RaftTypes>,
    pub peers: Arc<dyn PeerNetwork>,
    pub contacts: Arc<Contacts>,
    pub storage: RaftStorage,
    pub period: Duration,
}

impl ElectionWatchdog {
    pub async fn run(self) {
        let began = Instant::now();
        let mut rest = HeartbeatPace::default();
        let mut stranded = None;
        loop {
            // A non-voting leader stops its heartbeats, so that the voters elect another one.
            let speaks = !leads_without_a_vote(&self.raft.metrics().borrow());
            let rests = rest.look(self.scene());
            self.contacts.seen.lock().rests = rests;
            self.raft.runtime_config().heartbeat(speaks && !rests);
            if speaks && rests && rest.beats() && self.raft.trigger().heartbeat().await.is_err() {
                break;
            }
            let may = self.may_stand(began, &mut stranded).await;
            self.raft.runtime_config().elect(may);
            self.pause(&rest, began).await;
            if self.raft.metrics().borrow().running_state.is_err() {
                break;
            }
        }
        self.contacts.doze.rouse();
    }

    /// Waits for the next check. The node idles while its leader does, and while it is cut off from all voters.
    async fn pause(&self, rest: &HeartbeatPace, began: Instant) {
        let doze = &self.contacts.doze;
        if let Some(until) = rest.next_beat().or_else(|| self.promised_until()) {
            if doze.begin() {
                let _ = timeout_at(until, doze.ended()).await;
                return;
            }
        } else if self.is_cut_off(began) && doze.begin() {
            tokio::select! {
                biased;
                () = doze.ended() => {}
                () = self.await_voter() => doze.rouse(),
            }
            return;
        } else if doze.is_on() {
            doze.rouse();
        }
        sleep(self.period).await;
    }

    /// When an idle leader's next heartbeat is due, if that is in the future.
    fn promised_until(&self) -> Option<Instant> {
        let until = self.contacts.seen.lock().leader?.1;
        (until > Instant::now()).then_some(until)
    }

    /// True if this node does not lead, and has long reached neither a leader nor a voter.
    fn is_cut_off(&self, began: Instant) -> bool {
        let leads = self.raft.metrics().borrow().current_leader == Some(self.me);
        let unanswered = self.contacts.seen.lock().voter_answered.unwrap_or(began).elapsed();
        !leads && unanswered.min(self.quiet(began)) >= Duration::from_millis(REST_AFTER_MS)
    }

    /// Polls the voters at each idle tick, until one answers. They get the time that a new link needs.
    async fn await_voter(&self) {
        loop {
            self.contacts.doze.nap(self.period).await;
            let members = Arc::clone(&self.raft.metrics().borrow().membership_config);
            if !self.ask_all(members.membership(), None, Duration::from_millis(ROLL_CALL_MS)).await.is_empty() {
                return;
            }
        }
    }

    /// `None` unless this node leads, no work runs, and all responding nodes can idle.
    fn scene(&self) -> Option<IdleSnapshot> {
        let last_log =
            Some(&*self.raft.metrics().borrow()).filter(|m| m.current_leader == Some(self.me))?.last_log_index;
        let is_idle = self.storage.view().leases.is_empty();
        let seen = self.contacts.seen.lock();
        let answering = seen.answers.iter().filter(|(_, at)| at.elapsed() < self.contacts.lease).map(|(id, _)| *id);
        is_idle.then(|| IdleSnapshot { last_log, answering: answering.collect(), calls: seen.calls })
    }

    /// Asks a voter that reaches the leader to take over, if this has lasted for a while.
    fn ask_for_help(
        &self,
        membership: &Membership<NodeId, Peer>,
        answers: &BTreeMap<NodeId, PreVoteAnswer>,
        since: &mut Option<Instant>,
    ) {
        let helpers: Vec<NodeId> = answers.iter().filter(|(_, heard)| heard.leader).map(|(id, _)| *id).collect();
        let is_stranded = !helpers.is_empty() && !self.contacts.histories.is_forked() && !planted(Bug::NeighbourUnused);
        *since = is_stranded.then(|| since.unwrap_or_else(Instant::now));
        if since.take_if(|since| since.elapsed() >= Duration::from_millis(STRANDED_MS)).is_none() {
            return;
        }
        for (id, peer) in helpers.into_iter().filter_map(|id| Some((id, membership.get_node(&id)?.clone()))) {
            let peers = Arc::clone(&self.peers);
            let wait = Duration::from_millis(STRANDED_MS);
            // If this is lost, it is asked again.
            tokio::spawn(
                async move { drop(timeout(wait, ask(peers.as_ref(), id, &peer, &RaftRequest::Stranded)).await) },
            );
        }
    }

    /// The time since a leader last contacted this node.
    fn quiet(&self, began: Instant) -> Duration {
        self.contacts.last_leader().map_or_else(|| began.elapsed(), |(_, since)| since)
    }

    async fn may_stand(&self, began: Instant, stranded: &mut Option<Instant>) -> bool {
        let (members, leads, last) = {
            let metrics = self.raft.metrics();
            let m = metrics.borrow();
            (Arc::clone(&m.membership_config), m.current_leader == Some(self.me), m.last_log_index)
        };
        let membership = members.membership();
        if membership.voter_ids().eq([self.me]) {
            return true;
        }
        if leads || self.contacts.reaches_leader() || self.contacts.has_forgotten() {
            *stranded = None;
            let awaits_leader = self.contacts.seen.lock().awaits_leader;
            if awaits_leader && !leads {
                // The request wakes an idle leader, and makes the other voters call it too.
                self.ask_all(membership, last, self.period).await;
            }
            return false;
        }
        let answers = self.ask_all(membership, last, self.period).await;
        self.ask_for_help(membership, &answers, stranded);
        for roster in answers.values().filter_map(|h| h.roster.as_ref()) {
            self.storage.admission().hear(roster);
        }
        if let Some(newest) = answers.values().max_by_key(|h| h.since) {
            self.contacts.seen.lock().vouched =
                ReportedMembership { nodes: newest.members.clone(), since: newest.since };
        }
        let ahead = if self.contacts.is_called() { 0 } else { ahead(self.me, last, &answers) };
        // A leader may have made contact while the others answered.
        !self.contacts.reaches_leader()
            && membership.voter_ids().any(|id| id == self.me)
            && agree(self.me, membership, &answers)
            && self.quiet(began) >= self.contacts.turn(ahead)
            && !self.contacts.awaits_disk(ahead)
    }

    /// Asks all other voters. A node that does not answer within `wait` does not count.
    async fn ask_all(
        &self,
        membership: &Membership<NodeId, Peer>,
        last: Option<u64>,
        wait: Duration,
    ) -> BTreeMap<NodeId, PreVoteAnswer> {
        let mut asked = JoinSet::new();
        for id in membership.voter_ids().filter(|id| *id != self.me) {
            let Some(peer) = membership.get_node(&id).cloned() else { continue };
            let peers = Arc::clone(&self.peers);
            asked.spawn(async move {
                match timeout(wait, ask(peers.as_ref(), id, &peer, &RaftRequest::Hear)).await {
                    Ok(Ok(RaftResponse::Heard(heard))) => Some((id, heard)),
                    _ => None,
                }
            });
        }
        let mut answers = BTreeMap::new();
        while let Some(done) = asked.join_next().await {
            if let Ok(Some((id, mut heard))) = done {
                // This node led before its restart. An idle heartbeat would keep all waiting for it.
                heard.leader &= heard.follows != Some(self.me) || heard.last > last;
                answers.insert(id, heard);
                self.contacts.seen.lock().voter_answered = Some(Instant::now());
            }
            // A dead node will not answer, so there is no need to wait for it.
            if agree(self.me, membership, &answers) {
                break;
            }
        }
        answers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_log_stands_first_and_the_others_wait_in_order() {
        let id = |n: u8| NodeId([n; 16]);
        let heard = |last, leader| PreVoteAnswer { last, leader, ..PreVoteAnswer::default() };
        let answers: BTreeMap<_, _> =
            [(id(1), heard(Some(9), false)), (id(3), heard(Some(7), false)), (id(4), heard(Some(99), true))].into();
        let ahead = |n, last| ahead(id(n), last, &answers);
        assert_eq!((ahead(2, Some(10)), ahead(2, Some(8)), ahead(2, None)), (0, 1, 2));
        assert_eq!((ahead(2, Some(9)), ahead(0, Some(9)), ahead(2, Some(7))), (0, 1, 2), "the greater id goes before");
        let contacts = Contacts::new(Duration::from_millis(600), Histories::default());
        let turns: Vec<u128> = (0..3).map(|n| contacts.turn(n).as_millis()).collect();
        assert_eq!(turns, [0, 1500, 1800]);
    }
}
