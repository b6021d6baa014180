//! The backups of a database server, and the databases and tables in one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_model::records::{Source, State};
use zoneward_ops::moments::RestoreTime;
use zoneward_ops::text::units::{show_path, utc_time};
use zoneward_restore::history::History;
use zoneward_restore::moment::ZoneAtTime;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sources::kinds::database::stored::StoredDump;

use super::files::chosen;
use super::setup::known_source;
use crate::api::file_jobs::{FileJobLane, FileJobPending, run_job_at};
use crate::api::queries::alarms::{self, AlarmView};
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = Databases)]
pub struct DatabasesView {
    /// The time of the data.
    #[schema(format = DateTime)]
    pub as_of: Option<String>,
    /// Set while the backup is read. `databases` is empty then.
    pub reading: Option<FileJobPending>,
    /// The tables of each database. A continuous source has no list of tables, and names the databases of its last
    /// backup.
    pub databases: BTreeMap<String, BTreeSet<String>>,
    /// Not empty if this state is suspect.
    pub alarms: Vec<AlarmView>,
}

pub fn no_database() -> Problem {
    Problem::value("/action", "this source is not a database server")
}

/// The state of a database server that `on` means; the newest one without it.
pub fn state_of(state: &State, source: &Source, on: Option<&str>) -> Result<(CheckpointId, RestoreTime), Problem> {
    if !source.is_database() {
        return Err(no_database());
    }
    let (checkpoint, when) = chosen(state, on.or(Some("latest")))?;
    if when.at_ms().is_none() && checkpoint.content_of(source.id).is_none() {
        return Err(Problem::value(
            "on",
            t!("checkpoint {} does not contain {}", checkpoint.seq, show_path(&source.path)),
        ));
    }
    Ok((checkpoint.id, when))
}

/// The number and the time of each backup that has read a source, the newest first.
pub fn backups(api: &Api, source: &str) -> Result<Vec<(u64, u64)>, Problem> {
    let state = api.now();
    let id = known_source(&state, source)?.id;
    let kept = state.complete().into_iter().rev().filter(|c| c.forgotten.is_none());
    let mut all = Vec::from_iter(kept.filter_map(|c| Some((c.seq, c.content_of(id)?.as_of_ms))));
    all.dedup_by_key(|(_, as_of_ms)| *as_of_ms);
    Ok(all)
}

pub async fn databases(
    api: &Data<Api>,
    source: &str,
    on: Option<&str>,
    timeout: Duration,
) -> Result<DatabasesView, Problem> {
    let state = api.now();
    let source = known_source(&state, source)?;
    let (checkpoint, when) = state_of(&state, source, on)?;
    let read = |view: &ZoneAtTime, _: &History, id| {
        let state = view.zone.state();
        let Some((checkpoint, source)) = state.checkpoints.get(&view.checkpoint).zip(state.source_ever(id)) else {
            return Ok(DatabasesView::default());
        };
        let stored = StoredDump::open(&view.zone, checkpoint, source, Default::default())?;
        let as_of = checkpoint.content_of(id).map(|task| utc_time(task.as_of_ms));
        let databases = stored.databases().map_err(|e| e.of(&source.path))?;
        Ok(DatabasesView { as_of, databases, ..DatabasesView::default() })
    };
    let names = vec![state.name_on(api.node.id(), source)];
    let alarms = alarms::around((api, &SourceShare::All), (checkpoint, when), &[], &names);
    let found = run_job_at(
        (api, &SourceShare::All),
        (FileJobLane::Folder, timeout),
        (checkpoint, when, names),
        source.id,
        read,
    )
    .await?;
    let found = found.unwrap_or_else(|reading| DatabasesView { reading: Some(reading), ..DatabasesView::default() });
    Ok(DatabasesView { alarms, ..found })
}
