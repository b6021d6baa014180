//! Sets a schedule.

use std::sync::Arc;

use actix_web::web;
use serde::Deserialize;
use utoipa::ToSchema;
use zoneward_actors::clock::now_ms;
use zoneward_actors::node::engine::calendar;
use zoneward_consensus::command::Command;
use zoneward_consensus::edit_check;
use zoneward_consensus::limits::NAME_LEN_MAX;
use zoneward_consensus::model::State;
use zoneward_consensus::policy::{Schedule, Window};
use zoneward_ops::window::parse_window;

use super::Basis;
use crate::api::actions::backups::Kind;
use crate::api::changes::change;
use crate::api::{Api, Problem};

/// Minutes that a schedule waits for idle nodes at most: a week.
const IDLE_WAIT_MAX: u32 = 7 * 24 * 60;

/// A schedule as it is to be: what is not named is as for a new one.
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
}

/// Puts a schedule in the place of the one that was seen. Without a `basis` it must be new.
pub async fn put(
    api: &web::Data<Api>,
    name: &str,
    basis: Option<Basis<'_>>,
    new: NewSchedule,
) -> Result<Arc<State>, Problem> {
    if name.len() > NAME_LEN_MAX || name.chars().any(char::is_control) {
        return Err(Problem::value("name", format!("at most {NAME_LEN_MAX} bytes without control characters")));
    }
    let state = api.now();
    let old = state.policy.schedules.get(name);
    let seen = match (old, basis) {
        (Some(_), Some(basis)) => basis.check(edit_check::of_schedule(name, old))?,
        (None, None) => edit_check::of_schedule(name, None),
        _ => return Err(Problem::stale()),
    };
    change(api, seen, Command::PutSchedule { name: name.to_owned(), schedule: wanted(&state, new)? }).await
}

fn wanted(state: &State, new: NewSchedule) -> Result<Schedule, Problem> {
    calendar::parse(&new.cron, None).map_err(|why| Problem::value("/cron", why))?;
    calendar::parse(&new.cron, new.time_zone.as_deref()).map_err(|why| Problem::value("/time_zone", why))?;
    let window = new.window.as_deref().map(|t| window(t, "/window")).transpose()?;
    if new.idle_wait_minutes > IDLE_WAIT_MAX {
        return Err(Problem::value("/idle_wait_minutes", format!("0 … {IDLE_WAIT_MAX}")));
    }
    let mut sources = Vec::new();
    for (i, text) in new.sources.iter().enumerate() {
        let found = text.parse().ok().filter(|id| state.sources.contains_key(id));
        sources.push(found.ok_or_else(|| Problem::value(&format!("/sources/{i}"), "no source has this id"))?);
    }
    let wanted = Schedule {
        cron: new.cron,
        time_zone: new.time_zone,
        window,
        sources,
        checkpoint_kind: new.kind.into(),
        idle_wait_min: new.idle_wait_minutes,
        paused: new.paused,
        since_ms: 0,
        begun_ms: 0,
    };
    if !calendar::meets_window(&wanted, now_ms()) {
        return Err(Problem::value("/window", "the time of /cron never falls in this window"));
    }
    Ok(wanted)
}

pub fn window(text: &str, pointer: &str) -> Result<Window, Problem> {
    parse_window(text).map_err(|_| Problem::value(pointer, "a window of the day, as in 22:00-06:00"))
}
