//! The times at which a source can be restored, by the journals on the targets.

use std::time::Duration;

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_backup::journal::timeline::Timeline;
use zoneward_ops::moments::coverage::SpanView;
use zoneward_ops::units::show_path;
use zoneward_restore::history::Watch;
use zoneward_sectors::ids::SourceId;

use crate::api::file_jobs::{Lane, Pending, run_job_once};
use crate::api::share::Share;
use crate::api::{Api, Problem, reads};

#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = Covered)]
pub struct CoveredView {
    /// The source's id, and its name as the answering node shows it.
    pub id: String,
    pub name: String,
    /// `folder`, or the `KIND` of a path `KIND://NAME`.
    pub kind: String,
    /// Set while the journals are read. The lists are empty then.
    pub reading: Option<Pending>,
    /// The oldest first. There is a gap between any two.
    pub covered: Vec<SpanView>,
    /// Why further moments may exist that cannot be read.
    pub doubts: Vec<String>,
}

pub async fn covered((api, share): (&Data<Api>, &Share), id: &str, patience: Duration) -> Result<CoveredView, Problem> {
    let state = api.now();
    let source = state.source_ever(reads::id(id)?).filter(|source| share.covers(&state, source));
    let source = source.ok_or_else(|| Problem::not_found("no source has this id"))?;
    let read = |api: &Api, _: &Watch, (share, source): (Share, SourceId)| {
        let timeline = Timeline::read(&share.zone(&api.node)?);
        let covered = timeline.covered(source).into_iter().map(SpanView::from).collect();
        let doubts = timeline.doubts.iter().map(|doubt| api.outside(&doubt.why)).collect();
        Ok(CoveredView { covered, doubts, ..CoveredView::default() })
    };
    let found = run_job_once(api, (Lane::History, patience), (share.clone(), source.id), read).await?;
    let found = found.unwrap_or_else(|reading| CoveredView { reading: Some(reading), ..CoveredView::default() });
    let (name, kind) = (show_path(&state.name_on(api.node.id(), source)), state.kind_name(source).into());
    Ok(CoveredView { id: source.id.to_string(), name, kind, ..found })
}
