//! Renames and drains nodes.

use std::sync::Arc;

use actix_web::web;
use serde::Deserialize;
use utoipa::ToSchema;
use zoneward_model::commands::edit_conflicts;
use zoneward_model::records::{MemberState, State};
use zoneward_ops::Caller;
use zoneward_ops::nodes::{self, ChangeNode};

use super::ChangeBasis;
use crate::api::changes::operate;
use crate::api::queries::setup::known_node;
use crate::api::{Api, Problem};

/// Changes to a node. Fields that are not named stay.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NodePatch {
    #[serde(default)]
    #[schema(min_length = 1, max_length = 200)]
    pub name: Option<String>,
    #[serde(default)]
    pub standing: Option<Drain>,
    /// Its failure domain. `site` is the zone's own.
    #[serde(default)]
    pub domain: Option<String>,
}

/// Whether a node takes new work.
#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Drain {
    Member,
    /// It finishes its current work and takes nothing new.
    Draining,
    /// The same; another node replaced it, and it keeps its data until it is wiped.
    Standby,
}

pub async fn change(
    api: &web::Data<Api>,
    by: Caller,
    id: &str,
    basis: ChangeBasis<'_>,
    body: NodePatch,
) -> Result<Arc<State>, Problem> {
    let state = api.now();
    let old = known_node(&state, id)?;
    let seen = Some(basis.check(edit_conflicts::of_node(old))?);
    let standing = body.standing.map(|s| match s {
        Drain::Member => MemberState::Member,
        Drain::Draining => MemberState::Draining,
        Drain::Standby => MemberState::Standby,
    });
    let request = ChangeNode { node: old.id, name: body.name, standing, domain: body.domain, seen };
    operate(api, by, |cx| nodes::change(cx, request)).await?;
    Ok(api.now())
}
