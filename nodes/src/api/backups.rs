//! Begins the checkpoints of one request: one for each device.

use std::sync::Arc;

use actix_web::web;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::node::engine::turns::{fit_of, separation};
use zoneward_consensus::Refusal;
use zoneward_consensus::model::{CheckpointKind, State};
use zoneward_consensus::parallel::{Obstacle, openings};
use zoneward_consensus::turns::OFF_MS;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::{CheckpointId, SourceId};

use super::changes::commit;
use super::writes::{NewCheckpoint, free, say};
use super::{Api, Problem};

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

/// Begins a backup of these sources. Those of a busy other device are left out, unless the request names them.
pub async fn begin(
    api: &web::Data<Api>,
    first: CheckpointId,
    sources: &[SourceId],
    body: &NewCheckpoint,
) -> Result<Arc<State>, Problem> {
    let (me, mut reports) = (api.node.id(), api.reports().await?);
    let mut state = api.view(None).await?;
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
            let failure = crate::translate::in_maintenance(Refusal::Maintenance.to_string());
            return Err(Problem::new(actix_web::http::StatusCode::CONFLICT, failure));
        }
        None => {}
    }
    let (kind, mut all): (CheckpointKind, _) = (body.kind.into(), all.into_iter());
    let own = all.next().ok_or_else(|| Problem::conflict("the sources were removed meanwhile"))?;
    let state = commit(api, own.open(first, kind, body.allow_empty)).await?;
    let mut rest = own.commands(first);
    rest.extend(all.zip(further_ids(first)).map(|(other, id)| other.open(id, kind, body.allow_empty)));
    if rest.is_empty() { Ok(state) } else { say(api, rest).await }
}
