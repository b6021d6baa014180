//! Begins the checkpoints of one request, one for each device, and stops them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::web;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use zoneward_actors::node::engine::turns::{fit_of, propose_all, separation};
use zoneward_actors::zone::Authority;
use zoneward_consensus::Refusal;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::{CheckpointKind, CheckpointState, State};
use zoneward_consensus::parallel::{Obstacle, is_needed, openings};
use zoneward_consensus::turns::{self, OFF_MS};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::{CheckpointId, SourceId};

use crate::api::changes::{ask_zone, commit};
use crate::api::{Api, Problem};

/// A backup to be made now.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewCheckpoint {
    #[serde(default)]
    pub kind: Kind,
    /// Ids of sources; all if there are none.
    #[serde(default)]
    pub sources: Vec<String>,
    /// Sources that held files and are empty now, or lie elsewhere, are taken as they are.
    #[serde(default)]
    pub allow_empty: bool,
}

/// The base that a checkpoint is compared with.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Full,
    #[default]
    Incremental,
    Differential,
}

impl From<Kind> for CheckpointKind {
    fn from(k: Kind) -> Self {
        match k {
            Kind::Full => Self::Full,
            Kind::Incremental => Self::Incremental,
            Kind::Differential => Self::Differential,
        }
    }
}

/// A checkpoint that the same request began.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Companion)]
pub struct CompanionView {
    pub id: String,
    /// The number may still rise when the checkpoint is stored. The id stays.
    pub seq: u64,
}

/// The ids of a request's further checkpoints follow from the first, so that a repeated request finds them.
fn further_ids(first: CheckpointId) -> impl Iterator<Item = CheckpointId> {
    (0u32..).filter_map(move |n| sha256(&[&first.0, &n.to_be_bytes()]).0.first_chunk().copied().map(CheckpointId))
}

pub fn companions(state: &State, first: CheckpointId) -> Vec<CompanionView> {
    let all = further_ids(first).take(state.sources_ever().count()).filter_map(|id| state.checkpoints.get(&id));
    all.map(|c| CompanionView { id: c.id.to_string(), seq: c.seq }).collect()
}

/// How often a request looks anew after another one was quicker.
const TRIES: u32 = 3;

/// Begins a backup. Sources of a busy other device are left out, unless the request names them.
pub async fn begin(api: &web::Data<Api>, first: CheckpointId, body: &NewCheckpoint) -> Result<Arc<State>, Problem> {
    let sources = &chosen(&api.now(), &body.sources)?;
    ask_zone(api, |node| node.need_majority()).await?;
    // Until the zone lets devices back up at once, any checkpoint that begins in the same moment is in the way.
    for _ in 1..TRIES {
        if let Ok(state) = try_to_begin(api, first, body, sources).await? {
            return Ok(state);
        }
    }
    try_to_begin(api, first, body, sources).await?
}

/// The inner error: the zone refused, because another checkpoint began after this request had looked.
async fn try_to_begin(
    api: &web::Data<Api>,
    first: CheckpointId,
    body: &NewCheckpoint,
    sources: &[SourceId],
) -> Result<Result<Arc<State>, Problem>, Problem> {
    let (me, mut reports) = (api.node.id(), api.reports().await?);
    let mut state = newest(api).await?;
    if is_needed(&state, sources, Some(me)) && separation(&state, &reports, sources, me).is_none() {
        // The kept reports may be older than a device that has just joined.
        reports = Arc::new(ask_zone(api, |node| Ok(node.reports())).await?);
    }
    if let Some(command) = separation(&state, &reports, sources, me) {
        state = commit(api, command).await?;
    }
    if !state.is_parallel() && state.running().is_some() {
        state = free(api, state).await?;
        reports = api.reports().await?;
    }
    let all = openings(&state, sources, me, &|id| fit_of(&state, &reports, id, OFF_MS));
    let is_mine = |id: &SourceId| state.sources.get(id).is_some_and(|s| state.can_read(me, s));
    let needed = |id: &&SourceId| all.is_empty() || !body.sources.is_empty() || is_mine(id);
    match sources.iter().filter(needed).find_map(|id| state.obstacle(*id)) {
        Some(Obstacle::Running(c)) => return Err(Problem::conflict(format!("checkpoint {} is being made", c.seq))),
        Some(Obstacle::Maintenance(_)) => {
            let failure = zoneward_ops::errors::convert::in_maintenance(Refusal::Maintenance.to_string());
            return Err(Problem::new(actix_web::http::StatusCode::CONFLICT, failure));
        }
        None => {}
    }
    let (kind, mut all): (CheckpointKind, _) = (body.kind.into(), all.into_iter());
    let own = all.next().ok_or_else(|| Problem::conflict("the sources were removed meanwhile"))?;
    let state = match commit(api, own.open(first, kind, body.allow_empty)).await {
        Ok(state) => state,
        Err(refused) => {
            let now = newest(api).await?;
            let is_overtaken = !now.checkpoints.contains_key(&first) && now.next_seq > state.next_seq;
            return if is_overtaken { Ok(Err(refused)) } else { Err(refused) };
        }
    };
    let mut rest = own.commands(first);
    rest.extend(all.zip(further_ids(first)).map(|(other, id)| other.open(id, kind, body.allow_empty)));
    Ok(Ok(if rest.is_empty() { state } else { say(api, rest).await? }))
}

/// The state with all that other devices have begun. This node's own may be a moment behind.
async fn newest(api: &web::Data<Api>) -> Result<Arc<State>, Problem> {
    ask_zone(api, |node| Ok(node.cluster.linearizable()?)).await
}

/// Gives up a running checkpoint, named by its id or number. Earlier ones are untouched.
pub async fn stop(api: &web::Data<Api>, named: &str) -> Result<(), Problem> {
    let state = api.now();
    let found = state.checkpoints.values().find(|c| c.id.to_string() == named || c.seq.to_string() == named);
    let c = found.ok_or_else(|| Problem::not_found("no checkpoint has this id or number"))?;
    if c.state != CheckpointState::Running {
        return Err(Problem::conflict(format!("checkpoint {} is no longer being made", c.seq)));
    }
    commit(api, Command::AbandonCheckpoint { checkpoint: c.id }).await.map(drop)
}

/// How long a checkpoint may take to close that no longer waits for a device, ms.
const CLOSE_MS: u64 = 5_000;

/// How often devices that are away are asked again, ms.
const ASK_MS: u64 = 1_000;

/// Whether a checkpoint that only waits for devices that are away is given up now. Where much may be lost with it, one that was
/// not heard once is waited for.
fn is_let_go(patience_ms: u64, waited: Duration) -> bool {
    patience_ms <= OFF_MS || waited >= Duration::from_millis(patience_ms)
}

/// Refuses while a checkpoint is being made, unless all that is left of it waits for devices that are away.
async fn free(api: &web::Data<Api>, mut state: Arc<State>) -> Result<Arc<State>, Problem> {
    let Some((id, seq)) = state.running().map(|c| (c.id, c.seq)) else { return Ok(state) };
    let busy = || Problem::conflict(format!("checkpoint {seq} is being made"));
    let begun = Instant::now();
    while let Some(c) = state.running() {
        let reports = api.reports().await?;
        let patience = turns::patience_ms(&state, c);
        let commands = turns::let_go(&state, c, &|id| fit_of(&state, &reports, id, patience));
        if c.id != id || commands.is_empty() {
            return Err(busy());
        }
        if is_let_go(patience, begun.elapsed()) {
            state = say(api, commands).await?;
            break;
        }
        actix_web::rt::time::sleep(Duration::from_millis(ASK_MS)).await;
        state = api.view(None).await?;
    }
    let until = Instant::now() + Duration::from_millis(CLOSE_MS);
    while state.running().is_some_and(|r| r.id == id) {
        if Instant::now() > until {
            return Err(busy());
        }
        actix_web::rt::time::sleep(Duration::from_millis(50)).await;
        state = api.view(None).await?;
    }
    Ok(state)
}

/// Says what the zone may have moved past.
async fn say(api: &web::Data<Api>, commands: Vec<Command>) -> Result<Arc<State>, Problem> {
    ask_zone(api, |node| node.with_majority(|node| propose_all(commands, |c| node.propose(c)))).await?;
    api.view(None).await
}

fn chosen(state: &State, asked: &[String]) -> Result<Vec<SourceId>, Problem> {
    if asked.is_empty() {
        let all: Vec<SourceId> = state.sources.keys().copied().collect();
        return if all.is_empty() { Err(Problem::conflict("the zone has no source yet")) } else { Ok(all) };
    }
    let mut all = Vec::new();
    for (i, text) in asked.iter().enumerate() {
        let found = text.parse().ok().filter(|id| state.sources.contains_key(id));
        let found = found.ok_or_else(|| Problem::value(&format!("/sources/{i}"), "no source has this id"))?;
        if !all.contains(&found) {
            all.push(found);
        }
    }
    Ok(all)
}
