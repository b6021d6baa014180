//! The route that starts a backup.

use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, post, web};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use zoneward_actors::node::engine::turns::{fit_of, say_all};
use zoneward_consensus::command::Command;
use zoneward_consensus::edit_check;
use zoneward_consensus::model::{CheckpointKind, State};
use zoneward_consensus::turns::{self, OFF_MS};
use zoneward_sectors::ids::{CheckpointId, SourceId};

use super::backups;
use super::changes::{Before, Once, ask_zone};
use super::views::CheckpointView;
use super::{Api, HttpResult, Problem, reply};

/// A backup to be made now.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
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

/// What a checkpoint is compared with.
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

/// Makes a backup now. The answer comes at once; the checkpoint shows how far it is.
#[utoipa::path(tag = "checkpoints", security(("token" = ["backup:run"])), request_body = NewCheckpoint,
    params(("Idempotency-Key" = Option<String>, Header, description = "The same request sent again with the same key makes nothing new")),
    responses((status = 202, body = CheckpointView, description = "Begun; Location names it", headers(("Location" = String)))))]
#[post("/api/v1/checkpoints")]
pub async fn make_checkpoint(api: web::Data<Api>, req: HttpRequest, body: web::Json<NewCheckpoint>) -> HttpResult {
    let once = Once::of(&req, &*body)?;
    let mut state = api.view(None).await?;
    let made = CheckpointId(once.id(|| CheckpointId::random().0));
    match once.before(&state.checkpoints, CheckpointId) {
        Before::Other => return Err(Problem::key_reused()),
        Before::Same => {}
        Before::Nothing => {
            let sources = chosen(&state, &body.sources)?;
            ask_zone(&api, |node| node.need_majority()).await?;
            state = backups::begin(&api, made, &sources, &body).await?;
        }
    }
    let c = state.checkpoints.get(&made).ok_or_else(|| Problem::internal("the checkpoint is gone"))?;
    let checkpoint = CheckpointView::of(&api, &state, c, true).await?;
    let view = CheckpointView { with: Some(backups::companions(&state, made)), ..checkpoint };
    let location = Some(format!("/api/v1/checkpoints/{made}"));
    let digest = edit_check::of_checkpoint(c);
    reply::with_status(&req, StatusCode::ACCEPTED, state.revision, Some(&digest), &view, location)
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
pub(super) async fn free(api: &web::Data<Api>, mut state: Arc<State>) -> Result<Arc<State>, Problem> {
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
pub(super) async fn say(api: &web::Data<Api>, commands: Vec<Command>) -> Result<Arc<State>, Problem> {
    ask_zone(api, |node| node.with_majority(|node| say_all(node, commands))).await?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_with_stored_work_is_not_given_up_at_once() {
        let seconds = Duration::from_secs;
        assert!(is_let_go(OFF_MS, seconds(0)), "nothing is lost");
        assert!(!is_let_go(20_000, seconds(0)) && !is_let_go(20_000, seconds(19)));
        assert!(is_let_go(20_000, seconds(20)));
    }
}
