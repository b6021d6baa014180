//! Renames nodes, and lets them rest.

use std::sync::Arc;

use actix_web::web;
use serde::Deserialize;
use utoipa::ToSchema;
use zoneward_consensus::command::Command;
use zoneward_consensus::edit_check;
use zoneward_consensus::model::{Standing, State};

use super::Basis;
use crate::api::queries::setup::known_node;
use crate::api::{Api, Problem, changes};

/// Changes to a node. Fields that are not named stay.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NodePatch {
    #[serde(default)]
    #[schema(min_length = 1, max_length = 200)]
    pub name: Option<String>,
    #[serde(default)]
    pub standing: Option<Drain>,
}

/// Whether a node takes new work.
#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Drain {
    Member,
    /// It ends what it holds and takes nothing new.
    Draining,
    /// The same; another took its place, and it keeps what it has until it is wiped.
    Standby,
}

pub async fn change(api: &web::Data<Api>, id: &str, basis: Basis<'_>, body: NodePatch) -> Result<Arc<State>, Problem> {
    let state = api.now();
    let old = known_node(&state, id)?;
    let seen = basis.check(edit_check::of_node(old))?;
    if body.standing.is_some() && old.standing == Standing::Witness {
        return Err(Problem::conflict("a witness holds no work"));
    }
    let standing = body.standing.map(|s| match s {
        Drain::Member => Standing::Member,
        Drain::Draining => Standing::Draining,
        Drain::Standby => Standing::Standby,
    });
    changes::change(api, seen, Command::SetNode { node: old.id, name: body.name, standing }).await
}
