//! What takes the space. The first measurement reads all catalogs, so it runs as a job.

use std::time::Duration;

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_ops::health::quotas;
use zoneward_ops::stats::{PathStats, ZoneStats, of_path, of_sources};
use zoneward_zone::util::clock::now_ms;

use crate::api::file_jobs::{FileJobLane, FileJobPending, run_job_once};
use crate::api::protocol::names::unescaped;
use crate::api::{Api, Problem};

#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct StatsView {
    /// Set while the zone is being measured. The other fields are empty then.
    pub reading: Option<FileJobPending>,
    #[serde(flatten)]
    pub stats: ZoneStats,
}

#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct PathStatsView {
    /// Set while the path is being measured. The other fields are empty then.
    pub reading: Option<FileJobPending>,
    #[serde(flatten)]
    pub stats: PathStats,
}

pub async fn zone(api: &Data<Api>, timeout: Duration) -> Result<StatsView, Problem> {
    let measured = run_job_once(api, (FileJobLane::Size, timeout), "stats", |api, _, _| {
        Ok(of_sources(&api.node.zone(None)?, now_ms()).answer())
    });
    let measured = match measured.await? {
        Ok(measured) => measured,
        Err(pending) => return Ok(StatsView { reading: Some(pending), ..StatsView::default() }),
    };
    let state = api.now();
    let targets = quotas::of_reports(&state, &*api.reports().await?, now_ms());
    Ok(StatsView { reading: None, stats: ZoneStats::of(&state, api.node.id(), &measured, &targets, now_ms()) })
}

/// `at` is a name as answers show it. The answer has names of files of any source.
pub async fn path(api: &Data<Api>, at: &str, timeout: Duration) -> Result<PathStatsView, Problem> {
    let at = match at.trim_end_matches('/') {
        "" => "/",
        trimmed => trimmed,
    };
    let name = unescaped(at).unwrap_or_else(|| at.into());
    let stats = run_job_once(api, (FileJobLane::Size, timeout), name, |api, _, name| {
        let zone = api.node.zone(None)?;
        Ok(PathStats::of(zone.state(), zone.node(), &name, &of_path(&zone, &name).answer()))
    });
    match stats.await? {
        Ok(Some(stats)) => Ok(PathStatsView { reading: None, stats }),
        Ok(None) => Err(Problem::not_found(&t!("no checkpoint contains {}", at))),
        Err(pending) => Ok(PathStatsView { reading: Some(pending), ..PathStatsView::default() }),
    }
}
