//! The process of a node: it reports its start, claims planned work, does it, and reports the result. The leader also
//! ends leases of silent nodes, and does the work that follows from the state alone.
//!
//! The product's own functions choose what a node claims (`choose`) and what the leader does (`decide`). Only the work
//! with sources and targets is simulated.

use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use zoneward_model::commands::Command;
use zoneward_model::planning::choose::{ChoosingNode, WorkKind, choose_of};
use zoneward_model::planning::leader::{LeaderAction, LeaderFacts, decide};
use zoneward_model::planning::plan::{Work, plan, staged_in_vain};
use zoneward_model::records::{Lease, MemberState, State};

use super::steps;
use super::voice::{Lost, Reporter};
use crate::raft::RaftRole;

/// Begins the tasks of one start of a node. They end with the node's power.
pub fn begin(voice: &Reporter) -> Vec<JoinHandle<()>> {
    let (a, b, c, d) = (voice.clone(), voice.clone(), voice.clone(), voice.clone());
    vec![
        tokio::spawn(super::device::hear(voice.clone())),
        tokio::spawn(async move {
            start(&a).await;
            lane(a, &[WorkKind::Pack, WorkKind::Publish]).await;
        }),
        tokio::spawn(lane(b, &[WorkKind::Stage, WorkKind::Upload, WorkKind::Rebuild, WorkKind::Audit])),
        tokio::spawn(schedule(c)),
        tokio::spawn(credit(d)),
    ]
}

/// Milliseconds of the zone's grace period that pass in one simulated millisecond: a week takes half a minute.
const CREDIT_SPEED: u64 = 20_000;

/// Reports how much time has passed.
async fn credit(voice: Reporter) {
    loop {
        voice.pause(8_000 * voice.calm.min(4), 24_000 * voice.calm.min(4)).await;
        let credit_ms = voice.device.begun.elapsed().as_millis() as u64 * CREDIT_SPEED;
        if voice.state().nodes.get(&voice.me()).is_some_and(|n| n.credit_ms < credit_ms) {
            let _ = voice.say(&Command::Credit { credit_ms }).await;
        }
    }
}

/// Reports that this node started, and which targets it can use.
async fn start(voice: &Reporter) {
    loop {
        let start = Command::StartNode { incarnation: voice.life, version: "1".into() };
        if voice.insist(&start).await.is_ok() && reach(voice).await.is_ok() {
            return;
        }
        voice.pause(200, 1500).await;
    }
}

/// Reports the targets that this node can use. While there is trouble, only every third node can use the last target.
pub async fn reach(voice: &Reporter) -> Result<(), Lost> {
    let far = voice.me().0[15] % 3 != 1 && !voice.net.issue_is_over();
    let mut targets: Vec<_> = voice.state().targets.keys().copied().collect();
    targets.truncate(targets.len() - usize::from(far));
    voice.insist(&Command::Reach { targets }).await
}

/// True if this start of the node may claim work: the zone knows no later one, and the node is a member.
fn may_claim(voice: &Reporter, state: &State) -> bool {
    let node = state.nodes.get(&voice.me());
    node.is_some_and(|n| n.incarnation >= voice.life && n.standing == MemberState::Member)
}

/// Runs some of the product's claimants in turn, because a simulated node has no threads.
async fn lane(voice: Reporter, kinds: &'static [WorkKind]) {
    let (mut nothing_at, mut has_past) = (None, voice.life > 1);
    // A removed node may not have heard of its removal, so it still asks now and then.
    loop {
        let revision = voice.state().revision;
        let work = if nothing_at == Some(revision) { Vec::new() } else { next(&voice, kinds) };
        if work.is_empty() {
            nothing_at = Some(revision);
            voice.pause(500, 1500).await;
            continue;
        }
        if std::mem::take(&mut has_past) {
            // A claim of the start before arrives late.
            let _ = voice.say(&Command::Claim { incarnation: voice.life - 1, work: work.clone() }).await;
        }
        // Like the product, it leaves work that others hold. But two nodes may ask at once.
        let _ = claim_and_do(&voice, work).await;
        voice.pause(10, 200).await;
    }
}

/// The work that this node claims next. It drops the state at once: if it kept it, the next entry would have to copy
/// the state.
fn next(voice: &Reporter, kinds: &[WorkKind]) -> Vec<Work> {
    let state = voice.state();
    if !may_claim(voice, &state) {
        return impostor(voice, &state, kinds);
    }
    let reaches = |t| state.targets.get(&t).is_some_and(|t| t.reached_by.contains(&voice.me()));
    let leads = voice.node.role() == RaftRole::Leader;
    let me = ChoosingNode { id: voice.me(), reaches: &reaches, rests: &|_| false, reports_silence: &|_| leads };
    let now_ms = voice.now_ms();
    let plan = plan(&state);
    let mut chosen = kinds.iter().map(|kind| choose_of(*kind, &state, &me, now_ms, &plan));
    chosen.find(|work| !work.is_empty()).unwrap_or_default()
}

/// Claims of a node that may not claim: now and then, anything that is free of these kinds. Another claimant of the
/// same node may ask for other kinds, and must not use this one's lease.
fn impostor(voice: &Reporter, state: &State, kinds: &[WorkKind]) -> Vec<Work> {
    if voice.net.roll(8) != 0 {
        return Vec::new();
    }
    let free: Vec<Work> = plan(state)
        .into_iter()
        .filter(|w| kinds_of(w).iter().any(|k| kinds.contains(k)) && state.lease_of(w).is_none())
        .take(6)
        .collect();
    free.get(voice.net.roll(free.len() as u64) as usize).copied().into_iter().collect()
}

/// The kinds as which a piece of work can be claimed.
fn kinds_of(work: &Work) -> &'static [WorkKind] {
    match work {
        Work::Pack { .. } => &[WorkKind::Pack],
        Work::Stage { .. } => &[WorkKind::Stage],
        Work::Audit { .. } => &[WorkKind::Audit],
        Work::Copy { .. } => &[WorkKind::Upload, WorkKind::Rebuild],
        Work::WriteSystem { .. } | Work::Publish { .. } | Work::RemoveCopy { .. } => &[WorkKind::Publish],
        // Work of the leader, or of a zone without daemons.
        Work::ResumeCheckpoint { .. } | Work::StoreCheckpoint { .. } | Work::FinishCheckpoint { .. } => &[],
    }
}

async fn claim_and_do(voice: &Reporter, work: Vec<Work>) -> Result<(), Lost> {
    voice.insist(&Command::Claim { incarnation: voice.life, work: work.clone() }).await?;
    let mine = |l: &&Lease| l.node == voice.me() && l.work == work && l.incarnation == voice.life;
    let Some(epoch) = voice.state().leases.values().find(mine).map(|l| l.epoch) else { return Ok(()) };
    let mut done = Ok(());
    for one in &work {
        done = steps::step(voice, epoch, one).await;
        if done.is_err() {
            break;
        }
    }
    let _ = voice.insist(&Command::EndLease { epoch }).await;
    done
}

/// The leader's tasks that follow from the state and from silent nodes.
async fn schedule(voice: Reporter) {
    let mut leads_since: Option<Instant> = None;
    let mut looked_at = None;
    loop {
        sleep(Duration::from_millis(400)).await;
        let leads = voice.node.role() == RaftRole::Leader;
        leads_since = leads.then(|| leads_since.unwrap_or_else(Instant::now));
        let acts = leads_since.map_or_else(Vec::new, |since| due(&voice, since.elapsed()));
        let revision = Some(voice.state().revision);
        if looked_at != revision {
            looked_at = revision;
            let holds = voice.state().sectors.values().any(|s| s.staged.contains_key(&voice.me()));
            let in_vain = if holds { staged_in_vain(&voice.state(), voice.me()) } else { Vec::new() };
            for sector in in_vain {
                let _ = voice.say(&Command::Unstaged { sector }).await;
            }
        }
        for act in acts {
            match act {
                LeaderAction::Propose(command) => drop(voice.say(&command).await),
                // If this fails, it is decided again.
                LeaderAction::Promote(id) => drop(voice.node.promote(id).await),
                LeaderAction::Move(step) => drop(voice.node.make_move(step).await),
            }
        }
    }
}

/// The leader's next steps, after it has led for this long.
fn due(voice: &Reporter, leading: Duration) -> Vec<LeaderAction> {
    let m = voice.node.metrics();
    let facts = LeaderFacts {
        me: voice.me(),
        leading,
        silence: m.voters.iter().chain(&m.learners).map(|id| (*id, voice.node.silence(*id))).collect(),
        deposed: voice.node.last_leader(),
        voters: m.voters,
        lag: m.lag,
        settled: voice.node.membership().membership().get_joint_config().len() == 1,
        uptime_classes: voice.net.uptime_classes(),
        spool_space: Default::default(),
    };
    let mut acts = decide(&voice.state(), &facts);
    let time = voice.device.clock.time(&voice.node, voice.device.here());
    let redate = time.back.then_some(Command::Redate { to_ms: time.now_ms });
    acts.extend(redate.into_iter().chain(super::backups::due(voice, &facts)).map(LeaderAction::Propose));
    acts
}
