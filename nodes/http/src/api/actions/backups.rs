//! Reads the requests that begin and stop backups.

use std::sync::Arc;

use actix_web::web;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use zoneward_model::records::{CheckpointKind, State};
use zoneward_ops::Caller;
use zoneward_ops::backups::{self, BeginBackup, StopSelection};
use zoneward_sectors::ids::{CheckpointId, SourceId};

use crate::api::changes::{ask_zone, operate};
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
    /// Accepts sources that held files and are now empty or located elsewhere.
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

pub fn companions(state: &State, first: CheckpointId) -> Vec<CompanionView> {
    backups::companions(state, first).map(|c| CompanionView { id: c.id.to_string(), seq: c.seq }).collect()
}

pub async fn begin(
    api: &web::Data<Api>,
    by: Caller,
    first: CheckpointId,
    body: &NewCheckpoint,
) -> Result<Arc<State>, Problem> {
    let sources = chosen(&api.now(), &body.sources)?;
    ask_zone(api, |node| node.need_majority()).await?;
    let recent_reports = api.reports().await?;
    let request = BeginBackup { first, kind: body.kind.into(), sources, allow_empty: body.allow_empty, recent_reports };
    operate(api, by, |cx| backups::begin(cx, request)).await?;
    Ok(api.now())
}

/// Cancels a running checkpoint, named by its id or number.
pub async fn stop(api: &web::Data<Api>, by: Caller, named: &str) -> Result<(), Problem> {
    let state = api.now();
    let found = state.checkpoints.values().find(|c| c.id.to_string() == named || c.seq.to_string() == named);
    let c = found.ok_or_else(|| Problem::not_found(&t!("no checkpoint has this id or number")))?;
    let which = StopSelection::Checkpoint { id: c.id, seq: c.seq };
    operate(api, by, |cx| backups::stop(cx, which)).await.map(drop)
}

fn chosen(state: &State, asked: &[String]) -> Result<Vec<SourceId>, Problem> {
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
