//! The effect that a restore would have on each path, as `restore -n` reports it.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::roles::restorer::{RestoreOrder, predict};
use zoneward_base::message::Text;
use zoneward_ops::text::units::show_path;
use zoneward_restore::history::{History, QueryProgress};
use zoneward_restore::planning::dry_run_summary::{DryRunItem, DryRunTotals};
use zoneward_sectors::restore::PlannedAction;
use zoneward_zone::errors::ZoneError;

use super::{all_held, taken};
use crate::api::file_jobs::{FileJobLane, run_job_once};
use crate::api::queries::alarms::{self, AlarmView};
use crate::api::share::SourceShare;
use crate::api::{Api, PAGE_MAX, Problem};

/// How long a request waits for the answer.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A restore that changed nothing.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = DryRun)]
pub struct DryRunView {
    /// The wanted entries, and the sizes of the files among them.
    pub entries: u64,
    pub bytes: u64,
    /// Entries that are there, in no checkpoint, and would be kept elsewhere.
    pub put_aside_count: u64,
    /// Paths that cannot be restored.
    pub impossible: u64,
    /// The number of paths for each action that occurs.
    pub actions: BTreeMap<String, u64>,
    /// At most 1,000 paths. Those that would be put aside or cannot be restored come first, then those that would be
    /// replaced or stay.
    pub items: Vec<FateView>,
    /// Folders in which a restore that was interrupted has put files aside.
    pub left_by_cut: Vec<String>,
    /// The sources that may have suspect files here.
    pub alarms: Vec<AlarmView>,
    /// Warnings of the sources here whose versions were deleted from this checkpoint.
    #[schema(value_type = Vec<String>)]
    pub deleted_versions: Vec<Text>,
}

#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Fate)]
pub struct FateView {
    /// The stored name. For an entry that the checkpoint does not hold, its path on the node.
    pub path: String,
    /// `new`, `same`, `replaces`, `stays`, `goes` or `cannot`
    pub action: &'static str,
    /// The path to which the present entry would be moved aside.
    pub kept: Option<String>,
    /// The reason for `cannot`.
    #[schema(value_type = Option<String>)]
    pub why: Option<Text>,
}

pub async fn dry_run(api: &Data<Api>, ask: RestoreOrder) -> Result<DryRunView, Problem> {
    let later = |_| Problem::too_many(&t!("the dry run is still in progress: send the same request again"), 1);
    run_job_once(api, (FileJobLane::Size, TIMEOUT), ask, compare).await?.map_err(later)?
}

fn compare(
    api: &Api,
    watch: &std::sync::Arc<QueryProgress>,
    ask: RestoreOrder,
) -> Result<Result<DryRunView, Problem>, ZoneError> {
    let view = ask.view(&api.node, &watch.stop)?;
    if let Err(lacking) =
        all_held(&view.zone, &History::watched(&view.zone, Default::default()), view.checkpoint, &ask.paths)?
    {
        return Ok(Err(lacking));
    }
    let mut sums = DryRunTotals::default();
    let mut actions = BTreeMap::<_, u64>::new();
    let mut by_weight: [Vec<FateView>; 3] = Default::default();
    let left = predict(&api.node, &view, &ask, watch.stop.clone(), &mut |path, planned_action, wish| {
        let DryRunItem { action, kept, why } = sums.add(&planned_action, wish);
        *actions.entry(action).or_default() += 1;
        let list = &mut by_weight[match planned_action {
            PlannedAction::Replaces { kept: Some(_) } | PlannedAction::Goes { .. } | PlannedAction::Cannot(_) => 0,
            PlannedAction::Replaces { kept: None } | PlannedAction::Stays => 1,
            PlannedAction::New | PlannedAction::Same => 2,
        }];
        if list.len() < PAGE_MAX {
            let why = why.map(|why| api.outside(why));
            list.push(FateView { path: show_path(path), action, kept: kept.map(show_path), why });
        }
    })?;
    let on = (ask.checkpoint, ask.when);
    Ok(Ok(DryRunView {
        deleted_versions: SourceShare::All.deleted_versions(view.zone.state(), api.node.id(), on, &ask.paths),
        alarms: alarms::around((api, &SourceShare::All), on, &taken(&view), &ask.paths),
        entries: sums.entries,
        bytes: sums.bytes,
        put_aside_count: sums.put_aside,
        impossible: sums.impossible,
        actions: actions.into_iter().map(|(action, count)| (action.to_owned(), count)).collect(),
        items: by_weight.into_iter().flatten().take(PAGE_MAX).collect(),
        left_by_cut: left.iter().map(|folder| show_path(folder)).collect(),
    }))
}
