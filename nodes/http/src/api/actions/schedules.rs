//! Sets a schedule.

use std::sync::Arc;

use actix_web::web;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use zoneward_model::commands::edit_conflicts;
use zoneward_model::records::State;
use zoneward_ops::Caller;
use zoneward_ops::schedules::limits::{NewLimit, SetLimits};
use zoneward_ops::schedules::{self, SetSchedule};
use zoneward_ops::text::window::parse_window;

use super::ChangeBasis;
use crate::api::actions::backups::Kind;
use crate::api::changes::operate;
use crate::api::{Api, Problem};

/// The new settings of a schedule. Omitted fields get their defaults.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSchedule {
    #[schema(min_length = 1, max_length = 200)]
    pub cron: String,
    #[serde(default)]
    pub time_zone: Option<String>,
    #[serde(default)]
    pub window: Option<String>,
    #[serde(default)]
    pub sources: Vec<String>,
    #[serde(default)]
    pub kind: Kind,
    /// 0 … 10080
    #[serde(default)]
    #[schema(minimum = 0, maximum = 10080)]
    pub idle_wait_minutes: u32,
    #[serde(default)]
    pub paused: bool,
    /// Makes it drill its databases and machines instead of backing them up.
    #[serde(default)]
    pub drill: Option<DrillPlan>,
    /// Sources with a priority below 0 get a later checkpoint of their own. Unchanged if it is not given; at first
    /// `true`.
    #[serde(default)]
    pub important_first: Option<bool>,
}

/// The settings of a schedule of drills.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrillPlan {
    /// The id of the node that drills; `null`: each source's own.
    #[serde(default)]
    pub node: Option<String>,
}

/// Replaces the schedule that was seen. Without a `basis` it must be new.
pub async fn put(
    api: &web::Data<Api>,
    by: Caller,
    name: &str,
    basis: Option<ChangeBasis<'_>>,
    new: NewSchedule,
) -> Result<Arc<State>, Problem> {
    schedules::check_name(name).map_err(|e| Problem::of_failure(api, e))?;
    let state = api.now();
    let old = state.policy.schedules.get(name);
    let seen = match (old, basis) {
        (Some(_), Some(basis)) => basis.check(edit_conflicts::of_schedule(name, old))?,
        (None, None) => edit_conflicts::of_schedule(name, None),
        _ => return Err(Problem::stale()),
    };
    let id = |(i, text): (usize, &String)| {
        text.parse().map_err(|_| Problem::value(&format!("/sources/{i}"), "no source has this id"))
    };
    let drill_node = new.drill.as_ref().and_then(|plan| plan.node.as_deref()).map(str::parse).transpose();
    let request = SetSchedule {
        name: name.to_owned(),
        cron: Some(new.cron),
        time_zone: Some(new.time_zone),
        window: Some(new.window),
        sources: Some(new.sources.iter().enumerate().map(id).collect::<Result<_, _>>()?),
        kind: Some(new.kind.into()),
        important_first: new.important_first,
        drills: Some(new.drill.is_some()),
        drill_node: Some(drill_node.map_err(|_| Problem::value("/drill/node", "no node has this id"))?),
        idle_wait_min: Some(new.idle_wait_minutes),
        paused: Some(new.paused),
        seen: Some(seen),
    };
    operate(api, by, |cx| schedules::set(cx, request)).await?;
    Ok(api.now())
}

pub async fn remove(api: &web::Data<Api>, by: Caller, name: &str, basis: ChangeBasis<'_>) -> Result<(), Problem> {
    let state = api.now();
    let old = state.policy.schedules.get(name).ok_or_else(|| Problem::not_found(&t!("no schedule has this name")))?;
    let seen = basis.check(edit_conflicts::of_schedule(name, Some(old)))?;
    let name = name.to_owned();
    operate(api, by, move |cx| schedules::remove(cx, &name, Some(seen))).await.map(drop)
}

/// Sets the speed limit of some hours, or removes it. A limit on the processor in the same hours stays.
pub async fn limit_speed(
    api: &web::Data<Api>,
    window: String,
    rates: zoneward_targets::TransferRates,
) -> Result<(), Problem> {
    let state = api.now();
    let old = state.policy.limits.iter().find(|limit| parse_window(&window).is_ok_and(|new| new == limit.window));
    let request = SetLimits::One(NewLimit {
        cpu_percent: old.and_then(|l| l.cpu_percent),
        window,
        upload_bytes_s: rates.upload,
        download_bytes_s: rates.download,
    });
    let seen = edit_conflicts::of_limits(&state.policy.limits);
    operate(api, Caller::Browser, move |cx| schedules::limits::set(cx, &request, Some(seen))).await.map(drop)
}
