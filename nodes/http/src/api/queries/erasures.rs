//! Erasures, and how far each is on each target.

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_model::retention::erasure::{Erasure, TargetFinding};
use zoneward_ops::retention::erase::{TargetStage, stages, summary};
use zoneward_ops::text::units::utc_time;

use crate::api::views::TargetView;

/// An order to remove paths from all backups.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = Erasure)]
pub struct ErasureView {
    pub id: String,
    /// The paths.
    pub names: Vec<String>,
    /// `grace`, `waiting`, `running`, `deleting` (it is in no backup, but still on a target) or `erased`
    pub state: &'static str,
    /// The same in words, with the reason for `waiting`.
    #[schema(value_type = String)]
    pub summary: Text,
    #[schema(format = DateTime)]
    pub ordered: String,
    pub grace_seconds_left: u64,
    /// When it was verified that no backup contains the paths.
    #[schema(format = DateTime)]
    pub verified: Option<String>,
    pub targets: Vec<ErasureTargetView>,
}

/// The stage of an erasure on one target.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = ErasureTarget)]
pub struct ErasureTargetView {
    pub id: String,
    pub name: String,
    /// `holds`, `unchecked`, `retained`, `journal`, `unknown_sectors`, `removed` or `erased`
    pub state: &'static str,
    /// The same in words.
    #[schema(value_type = String)]
    pub summary: Text,
    /// With `retained`: the target keeps deleted files at least until then.
    #[schema(format = DateTime)]
    pub until: Option<String>,
}

impl ErasureView {
    pub fn of(state: &State, erasure: &Erasure, known: &[TargetView]) -> Self {
        let mut targets = Vec::new();
        for (id, name, stage) in stages(state, erasure) {
            let id = id.to_string();
            let is_online = known.iter().any(|target| target.id == id && target.up);
            let until = match stage {
                TargetStage::Found(TargetFinding::Retained { until_ms }) => Some(utc_time(until_ms)),
                _ => None,
            };
            targets.push(ErasureTargetView { id, name, state: stage.name(), summary: stage.text(is_online), until });
        }
        let (stage, summary) = summary(state, erasure);
        Self {
            id: erasure.order.id.to_string(),
            names: erasure.order.names.clone(),
            state: stage,
            summary,
            ordered: utc_time(erasure.ordered_ms),
            grace_seconds_left: erasure.grace_left_ms(state) / 1000,
            verified: erasure.verified_ms.map(utc_time),
            targets,
        }
    }
}
