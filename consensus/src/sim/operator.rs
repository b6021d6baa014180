//! Operators: they begin checkpoints, and add and remove nodes, one change at a time.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use zoneward_base::ids::{CheckpointId, SourceId};
use zoneward_model::RefusalCode;
use zoneward_model::commands::{Command, CommandEntry};
use zoneward_model::planning::plan::{Work, plan};
use zoneward_model::planted::{Bug, planted};
use zoneward_model::records::{Checkpoint, CheckpointKind, CheckpointState};

use super::net::{Net, n};
use super::voice::Reporter;
use super::world::World;
use super::{backups, eyes, versions, zone};
use crate::raft::{Consensus, Peer, RaftRole};

/// A change of members that is under way.
#[derive(Default)]
pub enum Change {
    #[default]
    None,
    /// A new node is being added.
    In(JoinHandle<()>),
    /// A node is being removed.
    Out(u64, JoinHandle<()>),
    /// A removed node is still running.
    Outside(u64, Instant),
}

impl Change {
    pub fn is_none(&self) -> bool {
        matches!(self, Self::None)
    }
}

/// The node that claims to lead, in the newest term.
pub fn leader(net: &Net, up: impl Iterator<Item = u64>) -> Option<Consensus> {
    let led = up.filter_map(|id| net.get(n(id))).filter(|c| c.role() == RaftRole::Leader);
    led.max_by_key(|c| c.metrics().term)
}

impl World {
    /// Lets the operators act, if it is time.
    pub async fn operate(&mut self) {
        // This runs at each look. If no checkpoint is running, one begins every 20 to 80 s. Members change about every
        // 40 s.
        if self.net().roll(400 * self.calm.idle()) == 0 {
            self.checkpoint();
        }
        match std::mem::take(&mut self.change) {
            Change::None if self.net().roll(800 * self.calm.rare()) == 0 => self.begin_change().await,
            Change::In(task) if !task.is_finished() => self.change = Change::In(task),
            Change::Out(id, task) if !task.is_finished() => self.change = Change::Out(id, task),
            Change::Out(id, _) => {
                let stays = Duration::from_millis(self.net().roll(20_000));
                self.change = Change::Outside(id, Instant::now() + stays);
            }
            Change::Outside(id, until) if Instant::now() < until => self.change = Change::Outside(id, until),
            Change::Outside(id, _) => self.lose(id).await,
            _ => {}
        }
    }

    fn any_reporter(&self) -> Option<Reporter> {
        let up = self.split().0;
        self.voice(*up.get(self.net().roll(up.len() as u64) as usize)?)
    }

    /// Asks for a backup of some sources, or a prune. Now and then it also forgets or stops a checkpoint, or changes the
    /// history of one source.
    pub fn checkpoint(&self) {
        let (net, Some(voice)) = (self.net(), self.any_reporter()) else { return };
        let kind = [CheckpointKind::Full, CheckpointKind::Incremental][net.roll(2) as usize];
        match net.roll(12) {
            0..4 => forget(voice.clone()),
            4 => stop(voice.clone()),
            5..11 => change_history(voice.clone()),
            _ => {}
        }
        if net.roll(4) == 0 {
            return prune(voice);
        }
        let all: Vec<SourceId> = voice.state().sources.keys().copied().collect();
        let sources = all.iter().copied().skip(net.roll(all.len() as u64) as usize).take(3).collect();
        tokio::spawn(backups::ask(voice, sources, kind));
    }

    /// Forgets a checkpoint, and prunes.
    pub fn tidy(&self) {
        let Some(voice) = self.any_reporter() else { return };
        forget(voice.clone());
        change_history(voice.clone());
        prune(voice);
    }

    /// Demands a backup of a shared source.
    pub async fn backs_up(&mut self, invariant: &'static str) {
        let source = SourceId(n(1 + self.net().roll(3)).0);
        self.backs_up_on(self.split().0[0], source, invariant).await;
    }

    /// Asks a node for a backup, and demands that it is finished within two minutes.
    pub async fn backs_up_on(&mut self, id: u64, source: SourceId, invariant: &'static str) {
        let Some(voice) = self.voice(id) else { return };
        let checkpoint = CheckpointId(voice.fresh());
        let checkpoint_kind = CheckpointKind::Incremental;
        let open = Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources: vec![source], allow_empty: false };
        let asks = tokio::spawn(async move {
            while voice.insist(&open).await.is_err() {
                voice.pause(2_000, 4_000).await;
            }
        });
        let finished = |c: &Checkpoint| c.is_complete() && c.state != CheckpointState::Stored;
        let made = |world: &Self| world.newest().checkpoints.get(&checkpoint).is_some_and(finished);
        if !self.watch(Duration::from_secs(120), made).await {
            eyes::broke(invariant, format!("node {id} gets no backup: {}", self.why()));
        }
        asks.abort();
    }

    async fn begin_change(&mut self) {
        let net = self.net();
        let (up, _) = self.split();
        let all: Vec<u64> = self.nodes.iter().copied().collect();
        let grow = all.len() < 4 || (all.len() < 7 && net.roll(2) == 0);
        if grow {
            let id = self.next_node;
            self.next_node += 1;
            self.start(id).await;
            self.count("node added");
            self.change = Change::In(tokio::spawn(let_in(net, all, id)));
            return;
        }
        let id = all[net.roll(all.len() as u64) as usize];
        // Only if all other nodes are up and a majority of voters is left. Otherwise the zone would be lost in any
        // case.
        if net.roll(2) == 0 && up.len() == all.len() && can_lose(&net, &up, id) {
            self.lose(id).await;
            self.count("disk lost for good");
            if planted(Bug::WipedReturns) {
                self.start(id).await;
            }
        }
        self.count("node removed");
        let others = all.into_iter().filter(|o| *o != id).collect();
        self.change = Change::Out(id, tokio::spawn(put_out(net, others, id)));
    }
}

fn prune(voice: Reporter) {
    let open = Command::OpenRewrite { checkpoint: CheckpointId(voice.fresh()), max_waste: Some(10), owner: None };
    tokio::spawn(async move { drop(voice.insist(&open).await) });
}

/// Gives up the oldest running checkpoint.
fn stop(voice: Reporter) {
    let Some(checkpoint) = voice.state().running().map(|c| c.id) else { return };
    tokio::spawn(async move { drop(voice.insist(&Command::AbandonCheckpoint { checkpoint }).await) });
}

/// Forgets one of the older checkpoints, or removes a mark.
fn forget(voice: Reporter) {
    let state = voice.state();
    let all = state.complete();
    let Some(c) = all.get(voice.net.roll(all.len() as u64 + 1) as usize) else { return };
    let command = match c.forgotten {
        Some(_) => Command::Remember { checkpoints: vec![c.id] },
        None => Command::Forget { checkpoints: vec![c.id], now: false, owner: None },
    };
    tokio::spawn(async move { drop(voice.insist(&command).await) });
}

fn change_history(voice: Reporter) {
    let Some(command) = versions::draw(&voice.state(), &voice.net, voice.fresh()) else { return };
    tokio::spawn(async move { drop(voice.insist(&command).await) });
}

/// True if the zone can continue after losing a node for good.
fn can_lose(net: &Net, up: &[u64], id: u64) -> bool {
    let Some(leader) = leader(net, up.iter().copied()) else { return false };
    let voters = leader.metrics().voters;
    let left = up.iter().filter(|o| **o != id && voters.contains(&n(**o))).count();
    left > voters.len() / 2
}

/// Adds a node: first its record, then its membership. The leader gives it a vote.
async fn let_in(net: Arc<Net>, others: Vec<u64>, id: u64) {
    loop {
        sleep(Duration::from_millis(300)).await;
        let Some(leader) = leader(&net, others.iter().copied()) else { continue };
        let known = leader.propose(1000, &zone::add_node(id)).await;
        if known.is_ok_and(|r| r.refused.is_none_or(|r| r.code == RefusalCode::Exists))
            && leader.add_learner(n(id), Peer::default()).await.is_ok()
        {
            return;
        }
    }
}

/// Removes a node: first its vote, so that no majority needs it, then its record.
async fn put_out(net: Arc<Net>, others: Vec<u64>, id: u64) {
    loop {
        sleep(Duration::from_millis(300)).await;
        let Some(leader) = leader(&net, others.iter().copied().chain([id])) else { continue };
        let members = leader.membership();
        if members.nodes().any(|(m, _)| *m == n(id)) && leader.remove(n(id)).await.is_err() {
            continue;
        }
        let gone = leader.propose(1000, &Command::RemoveNode { node: n(id) }).await;
        if gone.is_ok_and(|r| r.refused.is_none_or(|r| r.code == RefusalCode::Unknown)) {
            tokio::spawn(claim_late(net, others, id));
            return;
        }
    }
}

/// A claim of a removed node arrives late, for the first work that is free within a minute.
async fn claim_late(net: Arc<Net>, others: Vec<u64>, id: u64) {
    for _ in 0..200 {
        sleep(Duration::from_millis(300)).await;
        let Some(leader) = leader(&net, others.iter().copied()) else { continue };
        let state = leader.view();
        let is_free = |w: &Work| matches!(w, Work::Audit { .. } | Work::Copy { .. }) && state.lease_of(w).is_none();
        if let Some(work) = plan(&state).into_iter().find(is_free) {
            let entry = CommandEntry::new(1000, n(id), &Command::Claim { incarnation: 1, work: vec![work] }).unwrap();
            return drop(leader.propose_entry(entry).await);
        }
    }
}
