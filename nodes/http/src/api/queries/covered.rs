//! The times at which a source can be restored, by the journals on the targets.

use std::sync::Arc;
use std::time::Duration;

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_model::sources::continuous::TimeSpan;
use zoneward_ops::moments::changes::{ChangeTally, ChangeView};
use zoneward_ops::moments::coverage::{CoveredTimes, SpanView};
use zoneward_ops::text::units::show_path;
use zoneward_restore::history::{History, QueryProgress};
use zoneward_sectors::ids::SourceId;

use crate::api::file_jobs::{FileJobLane, FileJobPending, run_job_once};
use crate::api::queries::alarms::ransomware::shared_source;
use crate::api::queries::alarms::{self, AlarmView};
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = Covered)]
pub struct CoveredView {
    /// The source's id, and its name as the answering node shows it.
    pub id: String,
    pub name: String,
    /// `folder`, or the `KIND` of a path `KIND://NAME`.
    pub kind: String,
    /// Set while the journals are read. The lists are empty then.
    pub reading: Option<FileJobPending>,
    /// The oldest first. There is a gap between any two.
    pub covered: Vec<SpanView>,
    /// Only `changes` fills it: the oldest first. Those within a 120th of the range count as one.
    pub changes: Vec<ChangeView>,
    /// Why unreadable recovery points may exist.
    #[schema(value_type = Vec<String>)]
    pub doubts: Vec<Text>,
    /// The times after its `last_good` are suspect.
    pub alarm: Option<AlarmView>,
}

/// With a range, the changes in it are read too.
pub async fn covered(
    (api, share): (&Data<Api>, &SourceShare),
    id: &str,
    stretch: Option<TimeSpan>,
    timeout: Duration,
) -> Result<CoveredView, Problem> {
    let state = api.now();
    let source = shared_source(&state, share, id)?;
    let read =
        |api: &Api, watch: &Arc<QueryProgress>, (share, id, stretch): (SourceShare, SourceId, Option<TimeSpan>)| {
            let zone = share.zone(&api.node)?;
            let history = History::watched(&zone, watch.clone()).with_moments(&zone, &[id])?;
            let recorded = history.timeline().map(|timeline| timeline.covered(id)).unwrap_or_default();
            let CoveredTimes { spans, warning } = CoveredTimes::of(zone.state(), id, recorded);
            let mut changes = Vec::new();
            if let Some((stretch, source)) = stretch.zip(zone.state().source_ever(id)) {
                let mut tally = ChangeTally::new(&spans, stretch);
                history.tolerate(tally.read(&zone, &history, source, watch))?;
                changes = tally.finish();
            }
            let alarm = alarms::of_moments(&zone, &history.corrupted_moments(&zone)?).pop();
            let doubts = history.doubts().iter().map(|why| api.outside(why)).chain(warning.map(Text::from)).collect();
            Ok(CoveredView {
                covered: spans.into_iter().map(SpanView::from).collect(),
                changes,
                doubts,
                alarm,
                ..CoveredView::default()
            })
        };
    let found = run_job_once(api, (FileJobLane::History, timeout), (share.clone(), source.id, stretch), read).await?;
    let found = found.unwrap_or_else(|reading| CoveredView { reading: Some(reading), ..CoveredView::default() });
    let name = show_path(&state.name_on(api.node.id(), source));
    let kind = state.kind_name(source).into();
    let alarm = state.alarm_of(source.id).map(|alarm| AlarmView::of(&state, api.node.id(), source, &alarm));
    Ok(CoveredView { id: source.id.to_string(), name, kind, alarm: found.alarm.or(alarm), ..found })
}
